//! Metrics, as JSON in the format of Chronos' metrics library, and for Prometheus.

use scheduling::LeadershipState;
use serving::clock;

use super::server::Api;
use crate::logic::{Time, View};

impl Api {
    /// All gauges; those of the jobs only on the leader.
    pub(super) fn gauges(&self) -> Vec<(&'static str, f64)> {
        let now = clock::now();
        let mut values = vec![("chronos.uptime.seconds", now.since(self.started).as_secs_f64())];
        let LeadershipState::Leading(leader) = self.context.leadership.state() else {
            values.push(("chronos.leading", 0.0));
            return values;
        };
        values.push(("chronos.leading", 1.0));
        values.push(("chronos.master.connected", if leader.problem().is_none() { 1.0 } else { 0.0 }));
        values.extend(gauges(&leader.view(), now.wall.into()));
        values
    }
}

fn gauges(view: &View, now: Time) -> [(&'static str, f64); 6] {
    let count = |number: usize| u32::try_from(number).map_or(f64::MAX, f64::from);
    let runs = view.jobs.values().flat_map(|job| &job.record.runs);
    let failing = view.jobs.values().filter(|job| job.record.errors_since_success > 0).count();
    let missed = view.jobs.values().filter(|job| job.has_missed()).count();
    let longest_wait =
        view.waiting.values().map(|waiting| now.since(waiting.since)).max().unwrap_or_default();
    [
        ("chronos.jobs", count(view.jobs.len())),
        ("chronos.jobs.failing", count(failing)),
        ("chronos.jobs.last-run-missed", count(missed)),
        ("chronos.jobs.waiting", count(view.waiting.len())),
        // Grows while a due run can't start.
        ("chronos.jobs.waiting.longest-seconds", longest_wait.as_secs_f64()),
        ("chronos.runs.running", count(runs.filter(|run| run.task.is_some()).count())),
    ]
}
