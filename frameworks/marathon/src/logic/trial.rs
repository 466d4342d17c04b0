//! Trial period: new instances that replace others count as serving only after some time. Until then no old instance is
//! killed for them.
//!
//! Marathon counts an instance without health checks as soon as it is running, so a program in a crash loop would
//! replace every healthy instance.

use std::collections::BTreeMap;
use std::time::Duration;

use api::{InstanceId, PathId};
use model::{CowMap, Instant};

use super::losses::counted_instances;
use super::spec::Count;
use super::state::{AppState, ConfigId, Goal, InstanceState, Phase, Settings, State};

/// The longest trial of apps with health or readiness checks. Programs that crash after a few seconds pass these, too.
const MAX_TRIAL_WITH_CHECKS: Duration = Duration::from_secs(5);
/// Failures of other instances extend a trial by at most this time. In a large app some instance may always be failing,
/// and its deployment must end nevertheless.
const MAX_EXTENSION: Duration = Duration::from_secs(60);

/// Determines which instances of an app are on trial.
pub(super) struct Trial<'a> {
    app: &'a AppState,
    /// The last goal that the app reached. Its definition is known to work.
    proven: Option<&'a Goal>,
    /// The config of the app's oldest instance that has started.
    oldest: Option<ConfigId>,
    /// Cached trial period of each config.
    delays: BTreeMap<ConfigId, Duration>,
    default_delay: Duration,
}

impl<'a> Trial<'a> {
    /// `None` if no deployment changes the app.
    pub(super) fn of(
        settings: &Settings,
        instances: &CowMap<InstanceId, InstanceState>,
        id: &PathId,
        app: &'a AppState,
    ) -> Option<Trial<'a>> {
        let rollout = app.record.rollout.as_ref()?;
        // All instances that have ever started count: a new leader doesn't know yet which of them still run.
        let started = counted_instances(instances, id).filter(|(_, instance)| instance.has_started());
        let oldest = started.min_by_key(|(_, instance)| instance.record.launched);
        Some(Trial {
            app,
            proven: rollout.proven(),
            oldest: oldest.map(|(_, instance)| instance.record.config),
            delays: BTreeMap::new(),
            default_delay: settings.ready_delay,
        })
    }

    /// When a running instance begins to count as serving. First starts and scaling replace nothing, so they have no
    /// trial: `None`.
    pub(super) fn end(&mut self, instance: &InstanceState) -> Option<Instant> {
        let config = instance.record.config;
        if self.proven.is_some_and(|proven| proven.config == config) {
            return None;
        }
        let replaces_proven = self.proven.is_some_and(|proven| proven.count != Count::Number(0));
        if !replaces_proven && self.oldest.is_none_or(|oldest| oldest == config) {
            return None;
        }
        let default_delay = self.default_delay;
        let delay = *self.delays.entry(config).or_insert_with(|| ready_delay(instance, default_delay));
        let started = instance.started_at?;
        // After a failure, all young instances of the same config are on trial again.
        let failure = self.app.last_failure.as_ref().filter(|failure| failure.config == config);
        let from =
            failure.map_or(started, |failure| failure.at.instant.max(started).min(started + MAX_EXTENSION));
        (!delay.is_zero()).then(|| from + delay)
    }
}

impl State {
    /// Before the next update, counts a goal as reached if only its instances run and none has failed. A rollback must
    /// not skip it, since it may have migrated the data.
    pub(super) fn end_trial_early(&mut self, id: &PathId) {
        let Some(app) = self.apps.get_mut(id) else { return };
        let Some(goal) = &app.record.active else { return };
        let serves = |instance: &InstanceState| {
            instance.record.config == goal.config
                && instance.phase == Phase::Running
                && !instance.record.awaits_readiness
                && !instance.awaits_ports()
                && instance.record.healthy.unwrap_or(instance.spec.health_checks.is_empty())
        };
        let staying =
            || counted_instances(&self.instances, id).filter(|(_, instance)| !instance.record.is_stopping());
        let count = goal.count.number().unwrap_or(app.agents).max(1);
        if staying().count() >= count as usize
            && staying().all(|(_, instance)| serves(instance))
            && app.last_failure.as_ref().is_none_or(|failure| failure.config != goal.config)
            && let Some(rollout) = &mut app.record.rollout
        {
            rollout.previous = Some(goal.clone());
            rollout.cancelled = false;
        }
    }
}

/// The length of an instance's trial: its label's or the default, and at most [`MAX_TRIAL_WITH_CHECKS`] if it has checks.
fn ready_delay(instance: &InstanceState, default_delay: Duration) -> Duration {
    let spec = &instance.spec;
    let delay = spec.options().ready_delay.unwrap_or(default_delay);
    let is_checked = spec.health_checks.iter().any(|check| spec.has_port_of(check));
    let has_checks = is_checked || !spec.readiness_checks.is_empty();
    if has_checks { delay.min(MAX_TRIAL_WITH_CHECKS) } else { delay }
}
