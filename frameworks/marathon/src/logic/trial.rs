//! Trial period: new instances that replace others count as serving only after some time. Until then no old instance is
//! killed for them.
//!
//! Marathon counts an instance without health checks as soon as it is running, so a program in a crash loop would
//! replace every healthy instance.
//!
//! A program that has passed on a host is trusted there, so later instances on that host follow as soon as they are ready.
//! That and a [faster pace](super::pace) end with the first failure, and never shorten a delay that a user has chosen.

use std::collections::BTreeMap;
use std::time::Duration;

use api::{InstanceId, PathId};
use model::{AgentId, CowMap, Instant};

use super::losses::counted_instances;
use super::settings::Settings;
use super::spec::Count;
use super::state::{AppState, ConfigId, Goal, InstanceState, Phase, State};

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
    /// The trial period of each config.
    delays: BTreeMap<ConfigId, Duration>,
    /// When the first instance of the active goal has passed on each agent, if later ones need no trial.
    passes: BTreeMap<&'a AgentId, Instant>,
}

impl<'a> Trial<'a> {
    /// `None` if no deployment changes the app.
    pub(super) fn of(
        settings: &Settings,
        instances: &'a CowMap<InstanceId, InstanceState>,
        id: &PathId,
        app: &'a AppState,
    ) -> Option<Trial<'a>> {
        let rollout = app.record.rollout.as_ref()?;
        // All instances that have ever started count: a new leader doesn't know yet which of them still run.
        let started = || {
            counted_instances(instances, id)
                .map(|(_, instance)| instance)
                .filter(|instance| instance.has_started())
        };
        let oldest = started().min_by_key(|instance| instance.record.launched);

        let mut delays = BTreeMap::new();
        for instance in started() {
            delays
                .entry(instance.record.config)
                .or_insert_with(|| ready_delay(instance, settings.ready_delay));
        }

        let mut passes = BTreeMap::new();
        if let Some(goal) = &app.record.active
            && let Some(delay) = delays.get_mut(&goal.config)
            && !settings.is_ready_delay_chosen
            && goal.spec.options().ready_delay.is_none()
            && !app.has_failed()
        {
            *delay = rollout.pace.max_trial.map_or(*delay, |limit| limit.min(*delay));
            for instance in started().filter(|instance| works(instance, goal)) {
                let Some(started) = instance.started_at else { continue };
                let pass = passes.entry(&instance.record.agent.id).or_insert(started + *delay);
                *pass = (started + *delay).min(*pass);
            }
        }

        Some(Trial {
            app,
            proven: rollout.proven(),
            oldest: oldest.map(|instance| instance.record.config),
            delays,
            passes,
        })
    }

    /// When a running instance begins to count as serving. First starts and scaling replace nothing, so they have no
    /// trial: `None`.
    pub(super) fn end(&self, instance: &InstanceState) -> Option<Instant> {
        let config = instance.record.config;
        if self.proven.is_some_and(|proven| proven.config == config) {
            return None;
        }
        let replaces_proven = self.proven.is_some_and(|proven| proven.count != Count::Number(0));
        if !replaces_proven && self.oldest.is_none_or(|oldest| oldest == config) {
            return None;
        }
        if self.passes.get(&instance.record.agent.id).is_some_and(|pass| *pass <= instance.launched_at) {
            return None;
        }

        let delay = *self.delays.get(&config)?;
        let started = instance.started_at?;
        // After a failure, all young instances of the same config are on trial again.
        let failure = self.app.last_failure.as_ref().filter(|failure| failure.config == config);
        let from =
            failure.map_or(started, |failure| failure.at.instant.max(started).min(started + MAX_EXTENSION));
        (!delay.is_zero()).then(|| from + delay)
    }
}

/// Whether an instance runs the goal, and has passed all its checks.
fn works(instance: &InstanceState, goal: &Goal) -> bool {
    instance.record.config == goal.config
        && instance.phase == Phase::Running
        && !instance.record.awaits_readiness
        && !instance.awaits_ports()
        && instance.record.healthy.unwrap_or(instance.spec.health_checks.is_empty())
}

impl State {
    /// Before the next update, counts a goal as reached if only its instances run and none has failed. A rollback must
    /// not skip it, since it may have migrated the data.
    pub(super) fn end_trial_early(&mut self, id: &PathId) {
        let Some(app) = self.apps.get_mut(id) else { return };
        let Some(goal) = &app.record.active else { return };
        let staying =
            || counted_instances(&self.instances, id).filter(|(_, instance)| !instance.record.is_stopping());
        let count = goal.count.number().unwrap_or(app.agents).max(1);
        if staying().count() >= count as usize
            && staying().all(|(_, instance)| works(instance, goal))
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
