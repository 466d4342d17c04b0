//! How far the instances of an app's current definition have come, for commands that wait until it works.

use std::time::Duration;

use api::PathId;
use api::responses::AppProgress;
use model::Moment;

use crate::logic::Health;
use crate::logic::state::{AppState, Goal, View};
use crate::logic::trial::Trial;

/// A broken program without health checks usually fails within this time.
const MIN_UPTIME: Duration = Duration::from_millis(500);
/// If an instance failed sooner than this, its successor works only once it has outlasted it.
const SHORT_RUN: Duration = Duration::from_secs(30);
const RECOVERY_MARGIN: Duration = Duration::from_secs(2);

impl View {
    pub fn progress(&self, now: Moment, id: &PathId) -> Option<AppProgress> {
        let (app, goal) = self.run_spec(id)?;
        let is_held = app.record.active.as_ref().is_none_or(|active| active.version != goal.version);
        let exits = if is_held { Default::default() } else { app.record.exits.clone() };

        let uptime = required_uptime(now, app, goal);
        let trial = Trial::of(&self.settings, &self.instances, id, app);
        let mut watched_until = now.instant;
        let mut is_unhealthy = false;
        for (_, instance) in self.counted_instances(id) {
            let record = &instance.record;
            let Some(started) = instance.started_at else { continue };
            if record.config != goal.config || record.is_stopping() {
                continue;
            }
            is_unhealthy |= instance.health() == Health::Failing;
            let trial_end = trial.as_ref().and_then(|trial| trial.end(instance));
            watched_until = watched_until.max(started + uptime).max(trial_end.unwrap_or(now.instant));
        }

        // The last instance that finished; a failed one if any has failed.
        let last = app
            .ended_instances()
            .find(|ended| exits.finished() > 0 && ended.is_failure == (exits.failed() > 0));
        let awaiting_ports = self.counted_instances(id).filter(|(_, instance)| instance.awaits_ports());
        Some(AppProgress {
            state: self.app_state(now, id, app, goal, &self.task_counts(now, id)).to_owned(),
            is_held,
            is_unhealthy,
            is_server: goal.spec.is_server(),
            rolled_back: app.record.rolled_back.clone(),
            awaited_port: self.awaiting_ports(id).first().map(|instance| instance.describe_awaited_port()),
            is_port_overdue: self.has_overdue_port(id),
            port_timeout_seconds: self.port_timeout_seconds(id),
            awaiting_ports: awaiting_ports
                .map(|(instance, _)| instance.task_id().as_str().to_owned())
                .collect(),
            post_start: self
                .counted_instances(id)
                .filter_map(|(id, instance)| {
                    Some((id.task_id().as_str().to_owned(), instance.post_start.clone()?))
                })
                .collect(),
            stand_ins: self.progress_of_stand_ins(id),
            has_exited: !is_held && app.restarts.has_exited,
            finished: exits.finished().into(),
            failed: exits.failed() as u64,
            exit_message: last.map(|ended| ended.message.clone()).unwrap_or_default(),
            watch_millis: u64::try_from(watched_until.since(now).as_millis()).unwrap_or(u64::MAX),
        })
    }

    pub(super) fn progress_of_stand_ins(&self, id: &PathId) -> Vec<api::responses::StandIn> {
        let stand_ins = self.stand_ins_of(id).map(|(id, instance)| api::responses::StandIn {
            id: id.task_id().as_str().to_owned(),
            host: instance.record.agent.host.clone(),
            is_serving: instance.is_serving(),
            takes_writes: instance.record.stand_in == Some(model::endpoints::StandIn::All),
        });
        stand_ins.collect()
    }
}

/// How long an instance must have run before it counts as working.
fn required_uptime(now: Moment, app: &AppState, goal: &Goal) -> Duration {
    let has_checks = !goal.spec.health_checks.is_empty();
    let mut uptime = if has_checks { Duration::ZERO } else { MIN_UPTIME };
    if let Some(failure) = &app.last_failure
        && failure.config == goal.config
        && failure.run_time < SHORT_RUN
        && app.restarts.is_recent(now)
    {
        uptime = failure.run_time + RECOVERY_MARGIN;
    }
    // Swarm: `update_config.monitor` covers first starts, too.
    if goal.spec.is_compose_service()
        && !has_checks
        && let Some(monitor) = goal.spec.options().ready_delay
    {
        uptime = uptime.max(monitor);
    }
    uptime
}
