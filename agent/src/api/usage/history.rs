//! `/monitor/history`: CPU and memory of each executor over the last hour, for the console's charts.
//!
//! The samples are only in memory: at most 4 KB for each running or completed executor that the agent lists.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::future::pending;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use model::ContainerId;
use model::overview::{ExecutorHistory, HISTORY_POINTS, HISTORY_STEP, UsageHistory, UsagePoint};
use runtime::Statistics;
use security::Caller;
use serde_json::json;
use wire::query::Query;

use super::super::{Api, ErrorResponse};
use super::measure::{Measured, measure};
use super::shortages::ShortageWatch;
use super::statistics::seconds;
use crate::logic::{RunId, View};

/// Seconds between samples, and the length of a history.
const STEP: f64 = HISTORY_STEP as f64;
const SPAN: f64 = (HISTORY_STEP * HISTORY_POINTS) as f64;
/// Minimum seconds between two samples. Over a shorter time the CPU usage is mostly noise.
const MIN_INTERVAL: f64 = 1.0;

#[derive(Clone, Copy)]
struct Sample {
    /// Seconds since the start of the agent.
    at: f64,
    cpu_seconds: f64,
    /// In MB.
    mem: f64,
}

impl Sample {
    #[allow(clippy::cast_precision_loss)]
    fn new(at: f64, measured: &Statistics) -> Option<Sample> {
        let cpu_seconds = seconds(measured.cpu_user_us)? + seconds(measured.cpu_system_us)?;
        Some(Sample { at, cpu_seconds, mem: measured.memory_current_bytes? as f64 / f64::from(1 << 20) })
    }
}

/// The samples of one executor, oldest first. All but the newest are at least a step apart.
#[derive(Default)]
struct Series(VecDeque<Sample>);

impl Series {
    /// Appends a sample. It replaces the newest one if that is less than a step after its predecessor.
    fn add(&mut self, sample: Sample) {
        let mut times_newest_first = self.0.iter().rev().map(|earlier| earlier.at);
        let newest = times_newest_first.next();
        let previous = times_newest_first.next();
        if newest.is_some_and(|newest| sample.at - newest < MIN_INTERVAL) {
            return;
        }
        if let (Some(newest), Some(previous)) = (newest, previous)
            && newest - previous < STEP
        {
            self.0.pop_back();
        }
        if self.0.len() > HISTORY_POINTS as usize + 1 {
            self.0.pop_front();
        }
        self.0.push_back(sample);
    }

    /// The usage at each step before `now`.
    fn points(&self, now: f64) -> Vec<UsagePoint> {
        (0..HISTORY_POINTS).filter_map(|step| self.point(now, step * HISTORY_STEP)).collect()
    }

    /// The usage `age` seconds before `now`, from the two samples around that time.
    fn point(&self, now: f64, age: u32) -> Option<UsagePoint> {
        let end_index = if age == 0 {
            // A running executor's newest sample may be slightly older than `now`.
            let has_stopped = self.0.back()?.at < now - 2.0 * MIN_INTERVAL;
            if has_stopped {
                return None;
            }
            self.0.len() - 1
        } else {
            self.0.partition_point(|sample| sample.at < now - f64::from(age))
        };
        let end = self.0.get(end_index)?;
        let start = self.0.get(end_index.checked_sub(1)?)?;
        // The CPU time of a pod shrinks when one of its containers exits.
        let cpus = (end.cpu_seconds - start.cpu_seconds).max(0.0) / (end.at - start.at);
        let rounded = |value: f64| (value * 1000.0).round() / 1000.0;
        Some(UsagePoint { age, cpus: rounded(cpus), mem: rounded(end.mem) })
    }
}

/// The samples of all executors, by their containers.
#[derive(Default)]
pub(in crate::api) struct History(Mutex<BTreeMap<ContainerId, Series>>);

impl History {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<ContainerId, Series>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The runs of all running and completed executors.
fn runs(view: &View) -> impl Iterator<Item = &RunId> {
    let frameworks = view.frameworks.values().chain(&view.completed_frameworks);
    let executors = frameworks.flat_map(|framework| framework.executors.values().chain(&framework.completed));
    executors.map(|executor| &*executor.run)
}

/// Adds a sample of each executor to the history. Returns the time of sampling, in seconds since the agent started.
fn sample(api: &Api, measurements: &[Measured]) -> f64 {
    let now = api.about.since.elapsed().as_secs_f64();
    let mut history = api.history.lock();
    for measured in measurements {
        if let Some(sample) = measured.total().and_then(|total| Sample::new(now, &total)) {
            history.entry(measured.executor.run.container.clone()).or_default().add(sample);
        }
    }
    now
}

impl Api {
    /// Samples all executors at each step, and at once after a kill for the host's memory. Forgets those that are no
    /// longer listed or exited an hour ago.
    pub(crate) async fn record_usage(self: Arc<Self>) -> Infallible {
        let mut shortages = ShortageWatch::new(&self);
        // The first sample follows the recovery, and tells earlier OOM kills from new ones.
        let mut pause = Duration::ZERO;
        loop {
            let exit = tokio::time::timeout(pause, shortages.next_exit()).await.ok();
            pause = Duration::from_secs(HISTORY_STEP.into());

            let Some(view) = self.context.reader.view().await else { return pending().await };
            let measurements = measure(&self, &view, |_| true).await;
            shortages.report(&self, &view, &measurements, exit);

            let now = sample(&self, &measurements);
            let mut history = self.history.lock();
            let listed = runs(&view).filter_map(|run| history.remove_entry(&run.container));
            let recent =
                listed.filter(|(_, series)| series.0.back().is_some_and(|last| now - last.at < SPAN));
            *history = recent.collect();
        }
    }
}

/// The histories of the executors that match `framework_id` and `executor_prefix`, up to the present moment.
pub(in crate::api) async fn history(
    api: &Api,
    query: &Query,
    caller: &Caller,
) -> Result<Vec<u8>, ErrorResponse> {
    let view = api.view(caller).await?.visible(View::containers_visible_to);
    let is_wanted = |run: &RunId| {
        query.get("framework_id").is_none_or(|id| run.framework.as_str() == id)
            && run.executor.as_str().starts_with(query.get("executor_prefix").unwrap_or_default())
    };
    let now = sample(api, &measure(api, &view, is_wanted).await);
    let history = api.history.lock();
    let executors = runs(&view).filter(|run| is_wanted(run)).filter_map(|run| {
        let points = history.get(&run.container)?.points(now);
        Some(ExecutorHistory { executor_id: run.executor.as_str().to_owned(), points })
    });
    Ok(json!(UsageHistory { executors: executors.collect() }).to_string().into_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An executor that uses half a CPU, and 1 MB more each second.
    fn series(seconds: impl Iterator<Item = u32>) -> Series {
        let mut series = Series::default();
        seconds.map(f64::from).for_each(|at| series.add(Sample { at, cpu_seconds: at / 2.0, mem: at }));
        series
    }

    #[test]
    fn frequent_requests_neither_grow_nor_shorten_the_history() {
        let series = series(0..=10_000);
        assert!(series.0.len() <= HISTORY_POINTS as usize + 2);
        let points = series.points(10_000.5);
        assert_eq!(points.len(), HISTORY_POINTS as usize);
        assert_eq!(points[0], UsagePoint { age: 0, cpus: 0.5, mem: 10_000.0 });
        assert_eq!(points[119], UsagePoint { age: 3570, cpus: 0.5, mem: 6450.0 });
    }

    #[test]
    fn usage_samples_cover_only_the_executors_lifetime() {
        let ages = |series: Series, now| series.points(now).iter().map(|point| point.age).collect::<Vec<_>>();
        assert_eq!(ages(series([100, 130, 160].into_iter()), 235.0), [90, 120]);
        assert_eq!(ages(series([100, 101].into_iter()), 101.0), [0]);
        assert!(ages(series([100, 100].into_iter()), 100.0).is_empty());
    }
}
