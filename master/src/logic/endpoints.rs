//! Endpoints of tasks: collects the facts for [`Endpoint::of`], and passes changes on to VIPs and subscribers.
//!
//! Mesos' events don't carry all of these facts, so a view built from them drifts from the state. Subscribers that ask
//! for endpoints get the whole row of each task that a step has touched instead, exactly as a snapshot has it.

use std::mem::take;
use std::time::Duration;

use model::endpoints::{
    Endpoint, READINESS_GATE, Reachability, ReadinessReport, StandIn, TaskFacts, host_address,
};
use model::{AgentId, CowMap, FrameworkId, Moment, TaskState};
use wire::v1;

use super::networks::isolation::Source;
use super::state::State;
use super::tables::{Agent, LostAgent, Task, TaskKey};
use super::watch::OperatorEvent;

/// How long the tasks of a disconnected agent stay in rotation. They keep running while it restarts.
pub(super) const DISCONNECT_GRACE: Duration = Duration::from_secs(7);

impl Task {
    /// The task's endpoint, given the registered and the unreachable agents.
    pub fn endpoint(&self, agents: &CowMap<AgentId, Agent>, lost: &CowMap<AgentId, LostAgent>) -> Endpoint {
        let Some(facts) = self.facts(agents, lost) else { return Endpoint::DOWN };
        let endpoint = Endpoint { is_assumed: self.is_readiness_assumed, ..Endpoint::of(&facts) };
        if self.stand_in() == Some(StandIn::Reads) { endpoint.for_reads() } else { endpoint }
    }

    pub(super) fn stand_in(&self) -> Option<StandIn> {
        StandIn::from_labels(self.info.labels.as_ref())
    }

    /// The facts that decide the endpoint. None if the task has statuses but no RUNNING yet, or its agent's address is unknown.
    fn facts(&self, agents: &CowMap<AgentId, Agent>, lost: &CowMap<AgentId, LostAgent>) -> Option<TaskFacts> {
        let running = self.statuses.iter().rfind(|status| status.state() == v1::TaskState::TaskRunning);
        // The container's address comes with TASK_RUNNING, which may wait behind an unacknowledged update.
        if running.is_none() && !self.statuses.is_empty() {
            return None;
        }

        let (state, agent, address, hostname) = if self.unreachable_since.is_some() {
            let row = lost.get(&self.agent)?;
            // Running is safe to assume: `withhold_unless_running` has withheld a task that was in any other state.
            (TaskState::Running, Reachability::Unreachable, &row.address, &row.hostname)
        } else {
            let row = agents.get(&self.agent)?;
            let is_silent = row.is_cut_off || row.is_host_dead;
            let agent = if is_silent { Reachability::Silent } else { Reachability::Responding };
            (self.latest_state, agent, &row.facts.address, &row.facts.info.hostname)
        };

        // DC/OS: a task with a health check gets traffic only after its first success.
        let is_healthy =
            running.and_then(|status| status.healthy).unwrap_or(self.info.health_check.is_none());
        Some(TaskFacts {
            state,
            is_being_killed: self.kill.is_some(),
            is_healthy,
            is_ready: !self.is_withheld,
            agent,
            host: host_address(address.parse().ok()?, hostname),
        })
    }

    /// Keeps a task whose agent was lost from becoming a fallback, unless it was running.
    pub(super) fn withhold_unless_running(&mut self) {
        self.is_withheld |= self.latest_state != TaskState::Running;
    }
}

/// Whether a task gets traffic only while its scheduler reports it as ready.
pub(super) fn has_readiness_gate(task: &v1::Task) -> bool {
    task.labels.iter().flat_map(|labels| &labels.labels).any(|label| label.key == READINESS_GATE)
}

impl State {
    /// Schedules a task's endpoint for re-evaluation at the end of this step.
    pub(super) fn touch_endpoint(&mut self, key: &TaskKey) {
        self.update_virtual_ports(key);
        self.networks.services.touch(key);
        self.networks.isolation.touch(|| Source::Task(key.clone()));
        if !self.subscribers.streams.is_empty() {
            self.subscribers.touched_endpoints.insert(key.clone());
        }
    }

    /// Schedules the endpoints of all tasks of an agent for re-evaluation.
    pub(super) fn touch_endpoints_on(&mut self, agent: &AgentId) {
        self.tasks.keys_on(agent).iter().for_each(|key| self.touch_endpoint(key));
    }
}

/// Takes an agent's tasks out of rotation, or puts them back.
pub(super) fn set_cut_off(state: &mut State, agent: &AgentId, is_cut_off: bool) {
    if state.agents.get(agent).is_some_and(|row| row.is_cut_off != is_cut_off) {
        state.agents.update(agent, |row| row.is_cut_off = is_cut_off);
        state.touch_endpoints_on(agent);
    }
}

/// Handles the expiry of [`DISCONNECT_GRACE`] for an agent that lost its link at this time.
pub(super) fn on_grace_over(state: &mut State, agent: &AgentId, disconnected_at: Moment) {
    if state.agents.get(agent).is_some_and(|row| row.disconnected == Some(disconnected_at)) {
        set_cut_off(state, agent, true);
    }
}

/// Handles a scheduler's report about one of its tasks.
pub(super) fn on_readiness_report(state: &mut State, framework: &FrameworkId, data: &[u8]) {
    let Some(report) = ReadinessReport::from_message(data) else {
        return tracing::warn!(
            framework_id = %framework,
            "MESSAGE for {READINESS_GATE} dropped: expected a JSON object with task_id and ready"
        );
    };
    let key = TaskKey::new(framework, report.task_id);
    let task = state.tasks.get(&key);
    let is_service = state.networks.services.contains(&key);
    // `is_withheld` is the opposite of ready, so equal values mean a change.
    let changes_readiness = task.is_some_and(|task| {
        (task.is_withheld == report.ready || task.is_readiness_assumed)
            && (is_service || has_readiness_gate(&task.info) || task.stand_in().is_some())
    });
    if changes_readiness {
        state.tasks.update(&key, |task| {
            task.is_withheld = !report.ready;
            task.is_readiness_assumed = false;
        });
        state.touch_endpoint(&key);
    }
}

/// Handles a KILL of an unreachable task. It can't be delivered, but the task must no longer serve as a fallback.
pub(super) fn withhold_unreachable(state: &mut State, key: &TaskKey) {
    if state.tasks.unreachable().get(key).is_some_and(|task| !task.is_withheld) {
        state.tasks.withhold_unreachable(key);
        state.touch_endpoint(key);
    }
}

/// Sends subscribers the tasks that this step has touched.
pub(super) fn finish_step(state: &mut State) {
    for key in take(&mut state.subscribers.touched_endpoints) {
        state.publish(|state| {
            Some(match state.tasks.find(&key) {
                Some(task) => OperatorEvent::EndpointChanged(
                    task.clone(),
                    task.endpoint(&state.agents, state.agents.unreachable()),
                    state
                        .frameworks
                        .get(&key.framework)
                        .and_then(|row| state.claims.table.standing_of(row, task)),
                ),
                None => OperatorEvent::EndpointRemoved(key.framework.clone(), key.id.clone()),
            })
        });
    }
}
