//! Statistics of the duration of runs.

use std::cmp::Reverse;
use std::time::Duration;

use serde_json::{Value, json};

use crate::logic::{HistoryEntry, JobName, JobState, Outcome, Task, Time, View};

/// One of Chronos' statistics of durations.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Figure {
    /// The duration that this percentage of runs didn't exceed.
    Percentile(u32),
    Mean,
}

const FIGURES: [(&str, Figure); 6] = [
    ("99thPercentile", Figure::Percentile(99)),
    ("98thPercentile", Figure::Percentile(98)),
    ("95thPercentile", Figure::Percentile(95)),
    ("75thPercentile", Figure::Percentile(75)),
    ("median", Figure::Percentile(50)),
    ("mean", Figure::Mean),
];

impl Figure {
    pub fn named(name: &str) -> Option<Figure> {
        FIGURES.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, figure)| *figure)
    }

    /// The value in milliseconds; 0 without any run.
    pub(super) fn of(self, sorted: &[Duration]) -> u64 {
        let duration = match self {
            Figure::Percentile(percent) => {
                // The nearest-rank method.
                let index = (sorted.len() * percent as usize).div_ceil(100).saturating_sub(1);
                sorted.get(index).copied().unwrap_or_default()
            }
            Figure::Mean => {
                let count = u32::try_from(sorted.len()).unwrap_or(u32::MAX);
                sorted.iter().sum::<Duration>().checked_div(count).unwrap_or_default()
            }
        };
        u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
    }
}

impl JobState {
    /// The durations of its last runs, in ascending order.
    pub(super) fn durations(&self) -> Vec<Duration> {
        let is_known = |entry: &&HistoryEntry| matches!(entry.outcome, Outcome::Succeeded | Outcome::Failed);
        let ended = self.outcomes().filter(is_known);
        let mut times: Vec<Duration> =
            ended.filter_map(|entry| Some(entry.at.since(entry.task.as_ref()?.launched))).collect();
        times.sort_unstable();
        times
    }

    /// `GET /job/stat/{name}`
    pub fn stat_json(&self, name: &JobName) -> Value {
        let times = self.durations();
        let mut histogram = json!({"count": times.len()});
        for (figure_name, statistic) in FIGURES {
            histogram[figure_name] = statistic.of(&times).into();
        }

        let row = |task: &Task, end: Option<Time>, status: &str| {
            json!({
                "taskId": task.id,
                "jobName": name.as_str(),
                "slaveId": task.agent.as_str(),
                "startTime": old_time(task.launched),
                "endTime": end.map_or_else(|| "N/A".to_owned(), old_time),
                "duration": end.map_or_else(|| "N/A".to_owned(), |end| duration_text(end.since(task.launched))),
                "status": status,
            })
        };

        let running = self.record.runs.iter().filter_map(|run| run.task.as_ref());
        let running = running.map(|task| row(task, None, "Running"));
        let ended = self.outcomes().filter_map(|entry| {
            let status = if entry.outcome == Outcome::Succeeded { "Success" } else { "Fail" };
            Some(row(entry.task.as_ref()?, Some(entry.at), status))
        });
        json!({"histogram": histogram, "taskStatHistory": running.chain(ended).collect::<Vec<_>>()})
    }
}

impl View {
    /// `GET /stats/{figure}`: the slowest jobs first, in seconds.
    pub fn stats_json(&self, figure: Figure) -> Value {
        let mut values: Vec<(u64, &JobName)> = Vec::new();
        for (name, job) in self.jobs.iter() {
            let times = job.durations();
            if !times.is_empty() {
                values.push((figure.of(&times), name));
            }
        }
        values.sort_unstable_by_key(|&(millis, name)| (Reverse(millis), name));
        let shown = values.iter().map(|(millis, name)| {
            let time = Duration::from_millis(*millis).as_secs_f64();
            json!({"jobNameLabel": name.as_str(), "time": time})
        });
        shown.collect::<Vec<_>>().into()
    }
}

/// Chronos: `06/30/26 09:00:00`, in UTC.
fn old_time(time: Time) -> String {
    let time = jiff::Timestamp::from_millisecond(time.millis());
    time.map(|time| time.strftime("%m/%d/%y %H:%M:%S").to_string()).unwrap_or_default()
}

/// `1h5s`. Chronos: always with seconds, and never with days.
fn duration_text(time: Duration) -> String {
    let seconds = time.as_secs();
    let parts = [(seconds / 3600, "h"), (seconds / 60 % 60, "m")];
    let larger = parts.iter().filter(|(count, _)| *count > 0);
    larger.map(|(count, unit)| format!("{count}{unit}")).chain([format!("{}s", seconds % 60)]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statistics_are_computed_from_run_durations() {
        let times: Vec<Duration> = (1..=100).map(Duration::from_secs).collect();
        let of = |name: &str, times: &[Duration]| Figure::named(name).unwrap().of(times);
        assert_eq!([of("99thPercentile", &times), of("median", &times)], [99_000, 50_000]);
        assert_eq!([of("mean", &times[..4]), of("mean", &[]), of("median", &[])], [2500, 0, 0]);
        assert_eq!(Figure::named("1stPercentile"), None);
    }

    #[test]
    fn times_are_written_as_in_chronos() {
        let time = Time::from_millis(1_782_900_000_000);
        assert_eq!(old_time(time), "07/01/26 10:00:00");
        for (seconds, text) in [(3605, "1h5s"), (90_061, "25h1m1s"), (120, "2m0s"), (0, "0s")] {
            assert_eq!(duration_text(Duration::from_secs(seconds)), text);
        }
    }
}
