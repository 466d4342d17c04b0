//! The port gate: the new instances of an update must listen where their predecessors did. A health check may pass
//! although the routed port is closed, or bound to loopback.
//!
//! A client asks for the gate with its change, so definitions don't differ.
//!
//! 1. **Survey.** The agents of a few old instances are asked which routed ports are open. No old instance is killed
//!    meanwhile. Ports for which no answer arrives in time count as closed, so they are not awaited.
//! 2. **Wait.** A new instance is launched with the ports that it must open. Until then the master withholds its traffic,
//!    and it replaces no old instance. One that is launched during the survey awaits all routed ports at first.
//! 3. **Timeout.** The update fails, and is rolled back if its limits say so. Otherwise the instance keeps running and
//!    waiting: a kill would only restart a slow start, or interrupt a migration.
//!
//! The gate belongs to the app's record and applies until the app reaches a goal, so it also covers an update that follows
//! a failed or cancelled one. Then it is idle, and keeps the open ports for the next update, which may find the app stopped
//! or crashed. A stop has a survey too. A start of the same definition is not an update, and leaves the gate idle. A change
//! that doesn't ask for the gate removes it.
//!
//! The service sends the [`PortProbe`]s of a view, and returns each answer as an event.

use std::collections::BTreeSet;
use std::time::Duration;

use api::{InstanceId, PathId};
use model::listeners::Listeners;
use model::{AgentId, Instant, Moment, TaskState};
use serde::{Deserialize, Serialize};

use super::Effect;
use super::health::Health;
use super::losses::counted_instances;
use super::plan::InstanceView;
use super::settings::Settings;
use super::spec::Spec;
use super::state::{Failure, Goal, InstanceState, Phase, State, Timer, instances_of};

/// Most old instances that a survey asks about.
const MAX_SURVEYED: usize = 3;
/// How long a survey waits for answers.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(5);
/// The same after an election, when agents may still be reconnecting.
const SURVEY_TIMEOUT_AFTER_ELECTION: Duration = Duration::from_secs(15);
/// The shortest time that an instance has to open its ports after its health check has passed.
const MIN_PORT_TIMEOUT: Duration = Duration::from_secs(20);
/// How long all probes of an instance may fail. It outlasts the restart of an agent, and a failover.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(120);

/// The stored gate of an app.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PortGate {
    /// The keys of the routed ports that were open on old instances.
    pub open: BTreeSet<String>,
    /// Whether old instances are still being asked.
    pub is_surveying: bool,
    /// The app has reached its goal, so nothing is awaited until the next update.
    pub is_idle: bool,
    /// Compose's `start_period` in seconds, if the client has named it. A check's grace period may be longer.
    pub start_period: Option<u64>,
}

/// A request to an agent for the ports on which an instance listens.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PortProbe {
    pub instance: InstanceId,
    pub agent: AgentId,
}

/// What this leader has learned about the ports of an instance.
#[derive(Clone, Debug, Default)]
pub(super) struct PortStatus {
    /// Its agent has answered in the current survey.
    is_surveyed: bool,
    /// The first time that an awaited port was closed although the instance was healthy.
    closed_since: Option<Instant>,
    /// The time of the first failed probe since the last answer.
    unanswered_since: Option<Instant>,
    /// The port that was closed at the last answer, and where the instance listened.
    pub cause: Option<String>,
    /// The timeout has expired.
    pub is_overdue: bool,
}

impl PortGate {
    /// The ports that an instance with these host ports must open.
    fn awaited_ports(&self, spec: &Spec, host_ports: &[u16]) -> Vec<u16> {
        let routed = spec.routed_ports(host_ports).into_iter();
        let awaited = routed.filter(|(_, keys)| self.is_surveying || !keys.is_disjoint(&self.open));
        awaited.map(|(port, _)| port).collect()
    }
}

impl InstanceState {
    /// Whether the instance has yet to open ports, and is not being stopped.
    pub(super) fn awaits_ports(&self) -> bool {
        !self.record.awaited_ports.is_empty() && !self.record.is_stopping()
    }

    /// How long a healthy instance may keep a port closed. Without a health check nothing tells when its program has
    /// started, so it has as long as a launch may take.
    pub(super) fn port_timeout(&self, settings: &Settings, start_period: Option<u64>) -> Duration {
        let checks = self.spec.health_checks.iter().filter(|check| self.spec.has_port_of(check));
        let timeout = match checks.map(|check| check.grace_period_seconds).max() {
            Some(grace) => {
                let seconds = start_period.map_or(grace, |seconds| seconds.min(grace));
                Duration::from_secs(seconds).max(MIN_PORT_TIMEOUT)
            }
            None => settings.launch_timeout,
        };
        timeout.max(self.spec.options().ready_delay.unwrap_or_default())
    }
}

impl State {
    /// An app's gate, unless it is idle.
    fn port_gate(&self, id: &PathId) -> Option<&PortGate> {
        self.apps.get(id)?.record.port_gate.as_ref().filter(|gate| !gate.is_idle)
    }

    fn is_surveying(&self, id: &PathId) -> bool {
        self.port_gate(id).is_some_and(|gate| gate.is_surveying)
    }

    /// Begins a survey or removes the gate, before an app gets a new goal. Scaling changes nothing. The caller stores the app.
    pub(super) fn set_port_gate(
        &mut self,
        id: &PathId,
        goal: Option<&Goal>,
        is_requested: bool,
        start_period: Option<u64>,
        out: &mut Vec<Effect>,
    ) {
        let Some(current) = self.desired(id) else { return };
        if goal.is_some_and(|goal| goal.config == current.config) {
            return;
        }
        if !is_requested || goal.is_none() {
            return self.remove_port_gate(id, out);
        }
        // A plain start replaces nothing, and may listen only after a long recovery or a command of the user.
        if self.port_gate(id).is_none()
            && counted_instances(&self.instances, id).next().is_none()
            && goal.is_some_and(|goal| goal.spec.without_marks() == current.spec.without_marks())
        {
            return;
        }

        let surveyed =
            instances_of(&self.instances, id).filter(|(_, instance)| instance.port_status.is_surveyed);
        for instance in surveyed.map(|(instance, _)| instance.clone()).collect::<Vec<_>>() {
            if let Some(instance) = self.instances.get_mut(&instance) {
                instance.port_status.is_surveyed = false;
            }
        }

        if let Some(app) = self.apps.get_mut(id) {
            let gate = app.record.port_gate.get_or_insert_default();
            gate.is_surveying = true;
            gate.is_idle = false;
            gate.start_period = start_period;
            app.survey_deadline = None;
        }
    }

    /// Removes an app's gate. Instances that still await ports keep doing so.
    fn remove_port_gate(&mut self, id: &PathId, out: &mut Vec<Effect>) {
        self.end_survey(id, out);
        if self.apps.get(id).is_some_and(|app| app.record.port_gate.is_some()) {
            self.store_port_gate(id, None, out);
        }
    }

    /// Makes the gate idle when its app has reached a goal. The keys become those of the new instances, if there are any,
    /// so a port that the update has removed is forgotten.
    pub(super) fn idle_port_gate(&mut self, id: &PathId, out: &mut Vec<Effect>) {
        self.end_survey(id, out);
        let Some(gate) = self.port_gate(id) else { return };
        let config = self.desired(id).map(|goal| goal.config);
        let current =
            instances_of(&self.instances, id).find(|(_, instance)| Some(instance.record.config) == config);
        let open: BTreeSet<String> = match current {
            Some((_, instance)) => {
                let routed = instance.spec.routed_ports(&instance.record.ports);
                routed.into_values().filter(|keys| !keys.is_disjoint(&gate.open)).flatten().collect()
            }
            None => gate.open.clone(),
        };
        self.store_port_gate(id, Some(PortGate { open, is_idle: true, ..PortGate::default() }), out);
    }

    /// Stores a gate whose survey is over. One without open ports is dropped.
    fn store_port_gate(&mut self, id: &PathId, gate: Option<PortGate>, out: &mut Vec<Effect>) {
        if let Some(app) = self.apps.get_mut(id) {
            app.record.port_gate = gate.filter(|gate| !gate.open.is_empty());
        }
        self.store_app(id, out);
    }

    /// The ports that an instance must open if it is launched now.
    pub(super) fn ports_to_await(&self, id: &PathId, spec: &Spec, host_ports: &[u16]) -> Vec<u16> {
        self.port_gate(id).map(|gate| gate.awaited_ports(spec, host_ports)).unwrap_or_default()
    }

    /// The old instances whose agents have yet to answer the survey. A new leader doesn't know yet which of them still run.
    fn unsurveyed(&self, id: &PathId) -> Vec<(&InstanceId, &InstanceState)> {
        if !self.is_surveying(id) {
            return Vec::new();
        }
        let config = self.desired(id).map(|goal| goal.config);
        let may_serve = |instance: &InstanceState| {
            let record = &instance.record;
            Some(record.config) != config
                && instance.has_started()
                && !instance.is_unreachable()
                && !record.is_stopping()
                && !instance.awaits_ports()
                && !instance.spec.routed_ports(&record.ports).is_empty()
        };
        instances_of(&self.instances, id)
            .map(|(id, instance)| (id, &**instance))
            .filter(|(_, instance)| may_serve(instance))
            .take(MAX_SURVEYED)
            .filter(|(_, instance)| !instance.port_status.is_surveyed)
            .collect()
    }

    /// Ends an app's survey if all agents have answered, or its time is up.
    pub(super) fn advance_survey(&mut self, now: Moment, id: &PathId, out: &mut Vec<Effect>) {
        if !self.is_surveying(id) {
            return;
        }
        let unsurveyed = self.unsurveyed(id);
        let is_complete = unsurveyed.is_empty();
        let are_confirmed = unsurveyed.iter().all(|(_, instance)| instance.is_confirmed(self.session));
        let timeout = if are_confirmed { SURVEY_TIMEOUT } else { SURVEY_TIMEOUT_AFTER_ELECTION };
        let Some(app) = self.apps.get_mut(id) else { return };
        let deadline = *app.survey_deadline.get_or_insert(now + timeout);
        if is_complete || deadline <= now {
            self.end_survey(id, out);
        } else {
            self.timers.insert((deadline, Timer::ReconcileApp(id.clone())));
        }
    }

    /// Keeps the outdated instances of an app during its survey.
    pub(super) fn keep_surveyed(&self, id: &PathId, views: &mut [InstanceView]) {
        if self.is_surveying(id) {
            views.iter_mut().filter(|view| !view.up_to_date).for_each(|view| view.is_kept = true);
        }
    }

    /// Stores the result of a survey, and limits the instances that were launched meanwhile to the ports that were open.
    fn end_survey(&mut self, id: &PathId, out: &mut Vec<Effect>) {
        let Some(gate) = self.port_gate(id).filter(|gate| gate.is_surveying) else { return };
        let gate = PortGate { is_surveying: false, ..gate.clone() };
        // The instances are stored first. Otherwise the next leader might leave them waiting for all ports.
        let waiting = instances_of(&self.instances, id).filter(|(_, instance)| instance.awaits_ports());
        for instance_id in waiting.map(|(instance_id, _)| instance_id.clone()).collect::<Vec<_>>() {
            let Some(instance) = self.instances.get(&instance_id) else { continue };
            let mut ports = gate.awaited_ports(&instance.spec, &instance.record.ports);
            ports.retain(|port| instance.record.awaited_ports.contains(port));
            self.set_awaited_ports(&instance_id, ports, out);
        }
        self.store_port_gate(id, Some(gate), out);
    }

    fn set_awaited_ports(&mut self, id: &InstanceId, ports: Vec<u16>, out: &mut Vec<Effect>) {
        let Some(instance) = self.instances.get_mut(id) else { return };
        if instance.record.awaited_ports == ports {
            return;
        }
        instance.record.awaited_ports = ports;
        instance.port_status = PortStatus::default();
        instance.save(id, out);
        self.report_readiness(id, out);
        self.dirty.insert(id.app.clone());
    }

    /// Updates the probes that the service must send for an app's instances.
    pub(super) fn update_port_probes(&mut self, id: &PathId) {
        let waiting = instances_of(&self.instances, id)
            .map(|(id, instance)| (id, &**instance))
            .filter(|(_, instance)| instance.awaits_ports() && instance.phase == Phase::Running);
        let probes: Vec<PortProbe> = waiting
            .chain(self.unsurveyed(id))
            .map(|(id, instance)| PortProbe { instance: id.clone(), agent: instance.record.agent.id.clone() })
            .collect();
        if self.port_probes.get(id).map_or(probes.is_empty(), |current| **current == probes) {
            return;
        }
        if probes.is_empty() {
            self.port_probes.remove(id);
        } else {
            self.port_probes.insert(id.clone(), probes);
        }
    }

    /// Handles an agent's answer. `None` means that it can't list ports, for example because it runs Apache Mesos.
    pub(super) fn on_listeners(
        &mut self,
        now: Moment,
        id: &InstanceId,
        listeners: Option<&Listeners>,
        out: &mut Vec<Effect>,
    ) {
        let Some(instance) = self.instances.get(id) else { return };
        if !instance.awaits_ports() {
            return self.on_survey_answer(id, listeners, out);
        }
        if let Some(listeners) = listeners
            && let Some(port) =
                instance.record.awaited_ports.iter().copied().find(|port| !listeners.is_open(*port))
        {
            self.on_closed_port(now, id, port, listeners, out);
        } else {
            self.set_awaited_ports(id, Vec::new(), out);
        }
    }

    fn on_survey_answer(&mut self, id: &InstanceId, listeners: Option<&Listeners>, out: &mut Vec<Effect>) {
        if !self.unsurveyed(&id.app).iter().any(|(asked, _)| *asked == id) {
            return;
        }
        let Some(instance) = self.instances.get_mut(id) else { return };
        instance.port_status.is_surveyed = true;
        let mut open = instance.spec.routed_ports(&instance.record.ports);
        open.retain(|port, _| listeners.is_some_and(|listeners| listeners.is_open(*port)));
        self.dirty.insert(id.app.clone());
        // One instance that serves is enough, so a slow agent doesn't delay the update.
        if !open.is_empty()
            && let Some(gate) = self.apps.get_mut(&id.app).and_then(|app| app.record.port_gate.as_mut())
        {
            gate.open.extend(open.into_values().flatten());
            self.end_survey(&id.app, out);
        }
    }

    /// Records that an awaited port is closed, and fails the update once the instance's time is up.
    fn on_closed_port(
        &mut self,
        now: Moment,
        id: &InstanceId,
        port: u16,
        listeners: &Listeners,
        out: &mut Vec<Effect>,
    ) {
        let is_surveying = self.is_surveying(&id.app);
        let start_period = self.port_gate(&id.app).and_then(|gate| gate.start_period);
        let Some(instance) = self.instances.get_mut(id) else { return };
        let timeout = instance.port_timeout(&self.settings, start_period);

        if instance.health() == Health::Healthy {
            instance.port_status.closed_since.get_or_insert(now.instant);
        }
        let status = &mut instance.port_status;
        status.unanswered_since = None;
        let has_just_expired = !status.is_overdue
            && !is_surveying
            && status.closed_since.is_some_and(|since| now >= since + timeout);
        status.is_overdue |= has_just_expired;

        let after = if status.is_overdue { format!(" after {} s", timeout.as_secs()) } else { String::new() };
        let cause = format!("port {port} is not open to clients{after}; {}", listeners.describe());
        status.cause = Some(cause);

        if has_just_expired {
            self.fail_for_port(now, id, out);
        }
    }

    /// Fails the update if an instance's agent has given no answer for [`ANSWER_TIMEOUT`]. A status restarts that time,
    /// since it follows a failover or the agent's return.
    pub(super) fn on_listeners_failed(
        &mut self,
        now: Moment,
        id: &InstanceId,
        error: &str,
        out: &mut Vec<Effect>,
    ) {
        let Some(instance) = self.instances.get_mut(id).filter(|instance| instance.awaits_ports()) else {
            return;
        };
        let since =
            (*instance.port_status.unanswered_since.get_or_insert(now.instant)).max(instance.last_status);
        let status = &mut instance.port_status;
        if status.is_overdue || now < since + ANSWER_TIMEOUT {
            return;
        }
        status.is_overdue = true;
        let seconds = ANSWER_TIMEOUT.as_secs();
        status.cause = Some(format!("its agent has not said for {seconds} s where it listens: {error}"));
        self.fail_for_port(now, id, out);
    }

    /// Records the failure of an instance whose time is up, and fails its update.
    fn fail_for_port(&mut self, now: Moment, id: &InstanceId, out: &mut Vec<Effect>) {
        let Some(instance) = self.instances.get(id) else { return };
        let cause = instance.port_status.cause.clone().unwrap_or_default();
        let record = &instance.record;
        let failure = Failure {
            instance: Some(id.clone()),
            container: None,
            config: record.config,
            agent: record.agent.clone(),
            started: record.started.unwrap_or(record.launched),
            run_time: now.since(instance.started_at.unwrap_or(instance.launched_at)),
            state: TaskState::Running,
            message: cause.clone(),
            at: now,
        };
        let Some(app) = self.apps.get_mut(&id.app) else { return };
        if app.record.desired.as_ref().is_some_and(|goal| goal.config == failure.config) {
            app.last_failure = Some(failure);
            self.fail_update(now, &id.app, &cause, out);
        }
    }
}
