//! The charts on an app's page: CPU and memory of all its instances over the last hour, from their agents.

use std::collections::BTreeSet;
use std::time::Duration;

use client::App;
use futures_util::future::join_all;
use model::overview::{HISTORY_POINTS, HISTORY_STEP, Tasks, UsageHistory, UsagePoint};
use wire::query::encode;

use super::link;
use super::task::STATISTICS_TIMEOUT;
use crate::amounts::{counted, megabytes, number};
use crate::session::PageRequest;
use crate::time;

/// Maximum number of agents that are asked.
const MAX_AGENTS: usize = 50;
/// Timeout for an agent's history. Measuring a container whose keeper hangs takes a second.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Size of a chart in the units of its `viewBox`.
const WIDTH: f64 = 300.0;
const HEIGHT: f64 = 100.0;
/// The highest value reaches this share of the height.
const FILL: f64 = 0.9;

#[derive(Default)]
pub struct Usage {
    /// Empty if there are no measurements.
    pub charts: Vec<Chart>,
    /// What is missing, and why.
    pub notes: Vec<String>,
}

pub struct Chart {
    pub name: &'static str,
    pub current: String,
    pub peak: String,
    /// What all instances request together, and the height of its line.
    pub requested: String,
    pub requested_at: String,
    /// SVG paths.
    pub line: String,
    pub area: String,
}

/// The agents on which instances run, followed by those on which some exited in the last hour.
async fn agents(request: &PageRequest, framework: &str, app: &App, flat_id: &str) -> Vec<String> {
    let filter = [("framework_id", framework), ("state", "ended"), ("q", &format!("{flat_id}."))];
    let path = link("/overview/tasks", &filter);
    // Without this list, only instances that moved to another agent are missing.
    let ended = request.master().get_within::<Tasks>(&path, STATISTICS_TIMEOUT).await.unwrap_or_default();
    let since = time::now() - f64::from(HISTORY_POINTS * HISTORY_STEP);
    let ended = ended.tasks.into_iter().filter(|task| task.changed > since).map(|task| task.agent_id);
    let mut seen = BTreeSet::new();
    let running = app.tasks.iter().map(|instance| instance.slave_id.clone());
    running.chain(ended).filter(|agent| seen.insert(agent.clone())).collect()
}

/// Asks the app's agents for the usage history of its executors, and sums it up into charts.
pub async fn read(request: &PageRequest, framework: &str, app: &App) -> Usage {
    // Executor IDs begin with the app's ID with underscores for slashes, and for pods with `instance-` before that.
    let flat_id = app.id.trim_start_matches('/').replace('/', "_");
    let prefix = format!("{}{flat_id}.", if app.pod.is_some() { "instance-" } else { "" });

    let mut agents = agents(request, framework, app, &flat_id).await;
    let mut notes = Vec::new();
    if agents.len() > MAX_AGENTS {
        notes.push(format!("The charts cover {MAX_AGENTS} of {}.", counted(agents.len(), "agent", "agents")));
        agents.truncate(MAX_AGENTS);
    }

    let master = request.master();
    let filter = [("framework_id", framework), ("executor_prefix", &prefix)];
    let path = |agent: &String| link(&format!("/agent/{}/monitor/history", encode(agent)), &filter);
    let paths: Vec<String> = agents.iter().map(path).collect();
    let requests: Vec<_> =
        paths.iter().map(|path| master.get_within::<UsageHistory>(path, TIMEOUT)).collect();
    let answers = join_all(requests).await;

    let failed: Vec<_> = answers.iter().filter_map(|answer| answer.as_ref().err()).collect();
    if let Some(why) = failed.first() {
        notes.push(format!(
            "The charts have no data for {}. {}",
            counted(failed.len(), "agent", "agents"),
            super::task::agent_failure(why)
        ));
    }

    let executors = answers.iter().flatten().flat_map(|history| &history.executors);
    // The prefix of `/web` also matches the executors of `/web.v2`.
    let app_executors = executors.filter(|executor| {
        executor.executor_id.strip_prefix(&prefix).is_some_and(|rest| !rest.contains('.'))
    });
    let points: Vec<&UsagePoint> = app_executors.flat_map(|executor| &executor.points).collect();
    Usage { charts: charts(app, &points), notes }
}

fn charts(app: &App, points: &[&UsagePoint]) -> Vec<Chart> {
    if points.is_empty() {
        return Vec::new();
    }
    let instances = app.instances as f64;
    vec![
        Chart::new("CPU", &sums(points, |point| point.cpus), app.cpus * instances, number),
        Chart::new("Memory", &sums(points, |point| point.mem), app.mem * instances, megabytes),
    ]
}

/// The sum over all instances for each step, oldest first; none where no instance was measured.
fn sums(points: &[&UsagePoint], value: fn(&UsagePoint) -> f64) -> Vec<Option<f64>> {
    // Indexed by age, so the newest step comes first until the final reversal.
    let mut sums = vec![None; HISTORY_POINTS as usize];
    for point in points {
        if let Some(sum) = sums.get_mut((point.age / HISTORY_STEP) as usize) {
            *sum.get_or_insert(0.0) += value(point);
        }
    }
    sums.reverse();
    sums
}

impl Chart {
    fn new(name: &'static str, values: &[Option<f64>], requested: f64, format: fn(f64) -> String) -> Chart {
        let peak = values.iter().flatten().fold(0.0, |peak, value| value.max(peak));
        // The positive minimum avoids a division by zero.
        let scale_max = peak.max(requested).max(f64::MIN_POSITIVE);
        let y = |value: f64| format!("{:.1}", HEIGHT * (1.0 - FILL * value / scale_max));
        let x = |step: usize| WIDTH * step as f64 / values.len() as f64;

        let mut line = String::new();
        let mut area = String::new();
        let mut first_step = 0;
        // Each run of measured steps becomes its own path segment, so steps without data show as gaps.
        for run in values.chunk_by(|a, b| a.is_some() == b.is_some()) {
            // A value is the usage in the step before its time.
            if let Some(first) = run[0] {
                let ends = run
                    .iter()
                    .flatten()
                    .zip(first_step + 1..)
                    .map(|(value, end)| format!(" {} {}", x(end), y(*value)));
                let points = format!("{} {}{}", x(first_step), y(first), ends.collect::<Vec<_>>().concat());
                line += &format!("M{points}");
                area += &format!("M{} {HEIGHT} {points}V{HEIGHT}z", x(first_step));
            }
            first_step += run.len();
        }

        Chart {
            name,
            current: values.last().copied().flatten().map_or_else(|| "none".to_owned(), format),
            peak: format(peak),
            requested: format(requested),
            requested_at: y(requested),
            line,
            area,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_is_summed_over_instances_and_gaps_stay_empty() {
        let point = |age, mem| UsagePoint { age, cpus: 0.0, mem };
        let points = [point(0, 10.0), point(0, 20.0), point(30, 60.0), point(3570, 0.0), point(9000, 999.0)];
        let app = App { instances: 2, mem: 15.0, ..App::default() };
        let charts = charts(&app, &points.each_ref());
        let memory = &charts[1];
        assert_eq!(memory.line, "M0 100.0 2.5 100.0M295 10.0 297.5 10.0 300 55.0");
        let texts = [&memory.current, &memory.peak, &memory.requested, &memory.requested_at];
        assert_eq!(texts, ["30 MiB", "60 MiB", "30 MiB", "55.0"]);
        assert_eq!(charts[0].requested_at, "100.0");
    }
}
