//! Results of health and readiness checks.

use std::time::Duration;

use api::InstanceId;
use model::{Moment, TaskState, Timestamp};

use super::Effect;
use super::event::Status;
use super::notice::NoticeKind;
use super::spec::{HealthCheck, Spec};
use super::state::{Instance, InstanceState, State};

/// The health is `Failing` after this many failures in a row if the app's instances aren't killed for them.
const DEFAULT_MAX_FAILURES: u32 = 3;

/// An instance's health according to its checks. With several checks the worst result counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Health {
    /// The instance will be replaced.
    Unhealthy,
    /// The checks fail, but the app's instances aren't killed for that.
    Failing,
    /// No check has passed since the instance started or since this process became leader.
    #[default]
    Unknown,
    /// The instance has no checks, or they pass.
    Healthy,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CheckResponse {
    pub status: u16,
    pub content_type: String,
    /// The beginning of the body.
    pub body: String,
}

#[derive(Clone, Debug, Default)]
pub struct CheckState {
    pub health: Health,
    /// Failures in a row; those in the grace period don't count.
    pub failures: u32,
    pub first_success: Option<Timestamp>,
    pub last_success: Option<Timestamp>,
    pub last_failure: Option<Timestamp>,
    pub last_failure_cause: Option<String>,
}

impl CheckState {
    pub fn has_result(&self) -> bool {
        self.last_success.is_some() || self.last_failure.is_some()
    }

    pub fn is_alive(&self) -> bool {
        self.failures == 0 && self.last_success.is_some()
    }

    fn pass(&mut self, now: Timestamp) {
        (self.health, self.failures, self.last_success) = (Health::Healthy, 0, Some(now));
        self.first_success.get_or_insert(now);
    }

    /// Records a failure. `retries` is the failure limit for checks that never kill (`max_consecutive_failures` is 0).
    /// Marathon: failures in the grace period count neither then nor later, until a check has passed.
    fn fail(
        &mut self,
        now: Timestamp,
        why: String,
        check: &HealthCheck,
        retries: u32,
        in_grace_period: bool,
    ) {
        (self.last_failure, self.last_failure_cause) = (Some(now), Some(why));
        if in_grace_period && self.first_success.is_none() {
            return;
        }
        self.failures += 1;
        let kills = check.max_consecutive_failures > 0;
        let failure_limit = if kills { check.max_consecutive_failures } else { retries };
        if self.failures >= failure_limit {
            self.health = if kills { Health::Unhealthy } else { Health::Failing };
        }
    }
}

impl State {
    /// Records the result of the health check with the index `check`, and publishes the events that follow from it.
    pub(super) fn on_health_check(
        &mut self,
        now: Moment,
        id: &InstanceId,
        check: usize,
        result: Result<(), String>,
        out: &mut Vec<Effect>,
    ) {
        let Some(instance) = self.instances.get_mut(id) else { return };
        let Some(definition) = instance.spec.health_checks.get(check).cloned() else { return };
        // An adopted instance may not have been launched with this check, so its failures don't count before it has passed.
        if result.is_err() && instance.is_unproven(check) && !instance.is_checked_by_agent(check) {
            return;
        }

        let (old_health, was_alive) = (instance.health(), instance.is_alive());
        instance.take_result(now, check, result);
        let failed = instance.checks.get(check).is_some_and(|check| check.failures > 0);
        let (health, is_alive) = (instance.health(), instance.is_alive());
        if instance.record.healthy != is_alive {
            (instance.record.healthy, instance.unsaved) = (is_alive, true);
        }
        let info = instance.info(id);
        if health != old_health {
            self.dirty.insert(id.app.clone());
        }

        // Marathon: there are events about the checks of apps only.
        if failed && definition.container.is_none() {
            self.publish(now, NoticeKind::HealthCheckFailed(info.clone(), Box::new(definition)), out);
        }
        // Marathon: an instance isn't alive before its checks pass, so failures until then change nothing.
        if let Some(is_alive) = is_alive.filter(|is_alive| *is_alive != was_alive.unwrap_or_default()) {
            self.publish(now, NoticeKind::HealthChanged(info, is_alive), out);
        }
    }

    /// Applies the result of an agent's check, which is part of a task's status update. Marathon: that counts for all
    /// checks of the task that agents run.
    pub(super) fn on_agents_check(
        &mut self,
        now: Moment,
        id: &InstanceId,
        task: usize,
        status: &Status,
        out: &mut Vec<Effect>,
    ) {
        if status.state != TaskState::Running {
            return;
        }
        let Some(healthy) = status.healthy else { return };
        let Some(instance) = self.instances.get(id) else { return };

        // A status without an id comes from the master, which repeats the last known state.
        let is_repeated = status.acknowledge.is_empty();
        let container = instance.container_of(task);
        let mut reported_checks = Vec::new();
        for (index, definition) in instance.spec.health_checks.iter().enumerate() {
            if definition.container.as_deref() != container || !instance.is_checked_by_agent(index) {
                continue;
            }
            let is_known = is_repeated
                && instance
                    .checks
                    .get(index)
                    .is_some_and(|check| check.has_result() && check.is_alive() == healthy);
            if !is_known {
                reported_checks.push(index);
            }
        }

        for check in reported_checks {
            let message = status.message.as_str();
            let why = if message.is_empty() { "the agent's check failed" } else { message };
            let result = if healthy { Ok(()) } else { Err(why.to_owned()) };
            self.on_health_check(now, id, check, result, out);
        }
    }

    pub(super) fn on_readiness_check(&mut self, id: &InstanceId, ready: bool) {
        let Some(instance) = self.instances.get_mut(id).filter(|i| i.record.awaits_readiness) else { return };
        if ready {
            (instance.record.awaits_readiness, instance.unsaved) = (false, true);
        }
        // The instance's readiness is known from now on.
        instance.readiness_observed = true;
        self.dirty.insert(id.app.clone());
    }
}

impl Instance {
    /// Whether the agent runs the health check with this index.
    pub fn is_checked_by_agent(&self, spec: &Spec, index: usize) -> bool {
        let check = spec.health_checks.get(index);
        self.delegated_check == Some(index) || check.is_some_and(|check| spec.is_checked_by_agent(check))
    }
}

impl InstanceState {
    /// Whether the agent runs the health check with this index.
    pub fn is_checked_by_agent(&self, index: usize) -> bool {
        self.record.is_checked_by_agent(&self.spec, index)
    }

    /// Whether a check runs: it doesn't if it has no port, or if its container has finished.
    fn is_check_active(&self, check: &HealthCheck) -> bool {
        let container = check.container.as_ref();
        self.spec.has_port_of(check) && !container.is_some_and(|name| self.record.finished.contains(name))
    }

    /// Whether a check may be one that an adopted instance was not launched with.
    fn is_unproven(&self, index: usize) -> bool {
        let is_recorded = self.record.healthy.is_some() && self.spec.health_checks.len() == 1;
        self.record.adopted && !is_recorded && !self.checks.get(index).is_some_and(CheckState::has_result)
    }

    /// The worst health of all checks.
    pub fn health(&self) -> Health {
        let active_checks =
            self.spec.health_checks.iter().enumerate().filter(|(_, check)| self.is_check_active(check));
        let health_at = |i| self.checks.get(i).map_or(Health::Unknown, |check: &CheckState| check.health);
        active_checks
            .filter(|(i, _)| !self.is_unproven(*i))
            .map(|(i, _)| health_at(i))
            .min()
            .unwrap_or(Health::Healthy)
    }

    /// Whether all last checks passed. None without checks, or before their first results.
    pub fn is_alive(&self) -> Option<bool> {
        if !self.checks.iter().any(CheckState::has_result) {
            return self.record.healthy;
        }
        Some(self.checks.iter().filter(|check| check.has_result()).all(CheckState::is_alive))
    }

    /// Whether all its checks have passed at some time, as far as this process knows.
    pub(super) fn was_healthy(&self) -> bool {
        let mut active_checks =
            self.checks.iter().zip(&self.spec.health_checks).filter(|(_, check)| self.is_check_active(check));
        self.record.healthy == Some(true) || active_checks.all(|(state, _)| state.first_success.is_some())
    }

    /// Updates the state of the health check with the index `check`.
    fn take_result(&mut self, now: Moment, check: usize, result: Result<(), String>) {
        self.checks.resize_with(self.spec.health_checks.len(), CheckState::default);
        let (Some(state), Some(definition)) =
            (self.checks.get_mut(check), self.spec.health_checks.get(check))
        else {
            return;
        };
        let start = self.started_at.unwrap_or(self.launched_at);
        let in_grace_period = now < start + Duration::from_secs(definition.grace_period_seconds);
        match result {
            Ok(()) => state.pass(now.wall),
            Err(why) => {
                let retries = self.spec.options().health_retries.unwrap_or(DEFAULT_MAX_FAILURES);
                state.fail(now.wall, why, definition, retries, in_grace_period);
            }
        }
    }

    /// The index of the task whose check is unhealthy; 0 if there is none.
    pub(super) fn unhealthy_task(&self) -> usize {
        let mut checks = self.checks.iter().zip(&self.spec.health_checks);
        let failed = checks.find(|(state, _)| state.health == Health::Unhealthy);
        failed.and_then(|(_, check)| self.spec.task_index(check.container.as_deref())).unwrap_or_default()
    }

    /// Why the instance is unhealthy.
    pub(super) fn failed_check(&self) -> String {
        let failed = self.checks.iter().find(|check| check.health == Health::Unhealthy);
        failed.and_then(|check| check.last_failure_cause.clone()).unwrap_or_default()
    }
}
