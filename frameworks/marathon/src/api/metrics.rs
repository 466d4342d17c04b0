//! Metrics under the names of Marathon 1.7 and later, as JSON and for Prometheus.

use model::Moment;
use scheduling::LeadershipState;
use serving::clock;

use super::server::Api;
use crate::logic::{InstanceState, PathId, Phase, View};
use crate::service::LeaderHandle;

impl Api {
    /// All gauges; those of the apps only on the leader.
    pub(super) fn gauges(&self) -> Vec<(&'static str, f64)> {
        let now = clock::now();
        let mut values = vec![("marathon.uptime.gauge.seconds", now.since(self.started).as_secs_f64())];
        if let LeadershipState::Leading(leader) = self.context.leadership.state() {
            values.extend(gauges(&leader, &leader.event_loop.view(), now));
        }
        values
    }
}

fn gauges(leader: &LeaderHandle, view: &View, now: Moment) -> [(&'static str, f64); 14] {
    let count = |number: usize| u32::try_from(number).map_or(f64::MAX, f64::from);
    let root = PathId::root();
    let waiting = view.apps.values().filter_map(|app| app.missing);
    let waiting: usize = waiting.map(|(missing, _)| missing as usize).sum();
    let counted = || {
        view.instances
            .values()
            .filter(|instance| !instance.is_given_up() && instance.record.stand_in.is_none())
    };
    let started = counted().filter(|instance| instance.has_started()).count();
    let count_with_health = |alive| counted().filter(|i| i.is_alive() == Some(alive)).count();
    let looping = view.apps.values().filter(|app| app.keeps_failing(now)).count();
    let restarts: usize = view.apps.values().map(|app| app.restarts.count as usize).sum();

    [
        ("marathon.apps.active.gauge", count(view.apps_below(&root).count())),
        ("marathon.apps.unavailable.gauge", count(count_unavailable(view))),
        ("marathon.apps.crash-looping.gauge", count(looping)),
        ("marathon.pods.active.gauge", count(view.pods_below(&root).count())),
        ("marathon.deployments.active.gauge", count(view.deployments.len())),
        ("marathon.http.event-streams.active.gauge", count(leader.events.clients())),
        ("marathon.instances.launch-waiting.gauge", count(waiting)),
        ("marathon.instances.restarts.gauge", count(restarts)),
        ("marathon.instances.running.gauge", count(started)),
        ("marathon.instances.staged.gauge", count(counted().count() - started)),
        ("marathon.instances.healthy.gauge", count(count_with_health(true))),
        ("marathon.instances.unhealthy.gauge", count(count_with_health(false))),
        ("marathon.leadership.duration.gauge.seconds", now.since(leader.since).as_secs_f64()),
        ("marathon.master.connected.gauge", if leader.event_loop.problem().is_none() { 1.0 } else { 0.0 }),
    ]
}

/// Counts the apps and pods that have or need instances, of which none can take traffic.
fn count_unavailable(view: &View) -> usize {
    let is_available = |instance: &InstanceState| {
        matches!(instance.phase, Phase::Running)
            && instance.has_started()
            && instance.is_alive() != Some(false)
    };
    let unavailable = view.run_specs_below(&PathId::root()).filter(|(id, app, _)| {
        let is_wanted = app.missing.is_some() || view.counted_instances(id).next().is_some();
        is_wanted && !view.instances_of(id).any(|(_, instance)| is_available(instance))
    });
    unavailable.count()
}
