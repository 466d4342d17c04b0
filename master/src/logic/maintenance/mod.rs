//! Maintenance of agents: the schedule of machines, deactivated and draining agents, and inverse offers.
//!
//! Changes are written to the registry one at a time, and take effect when they are stored. Calls wait in a queue, and
//! are validated when their turn has come.
//!
//! The master stores each phase of a drain and kills the tasks itself, so agents of all versions can be drained. A
//! drain may begin with a phase that kills nothing: frameworks get inverse offers, and the master waits for those with
//! the label `TEPUI_MOVES_TASKS`, such as Marathon.

mod drain;
mod inverse_offers;
mod schedule;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use model::{AgentId, CowMap, FrameworkId, OfferId};
use wire::v1;

use super::call_error::CallError;
use super::calls::OperatorCall;
use super::effect::Effect;
use super::ids::CallId;
use super::pending_writes::PendingWrite;
use super::registry::RegistryOperation;
use super::state::State;
use super::tables::{AgentFacts, Deactivation, DrainPhase};
use super::timers::Timer;
use super::{agent_removal, offers};
pub use drain::MOVES_TASKS_LABEL;
pub(super) use drain::mark_drained_status;
pub use inverse_offers::{InverseOffer, InverseOfferState};
pub(super) use inverse_offers::{answer_inverse_offers, revive_inverse_offers};
use schedule::MachineKey;
pub use schedule::{Machine, Schedule};

/// Maximum number of calls that wait for the registry.
const MAX_QUEUED_CALLS: usize = 10_000;
/// Maximum interval between two reviews of the agents that are scheduled or being drained.
const MAX_REVIEW_INTERVAL: Duration = Duration::from_secs(1);

/// Calls of an operator about maintenance.
#[derive(Clone, Debug)]
pub enum MaintenanceAction {
    /// Replace the schedule.
    UpdateSchedule(v1::maintenance::Schedule),
    /// Bring scheduled machines down: their agents are shut down and removed.
    MachinesDown(Vec<v1::MachineId>),
    /// Bring machines up again, and remove them from the schedule.
    MachinesUp(Vec<v1::MachineId>),
    /// Deactivate an agent and kill its tasks.
    Drain {
        agent: AgentId,
        config: v1::DrainConfig,
        /// Whether frameworks with [`MOVES_TASKS_LABEL`] move their tasks away before the others are killed.
        moves_first: bool,
    },
    /// Stop offers of an agent. Its tasks go on, and its replicas may restart.
    Deactivate(AgentId),
    /// Offer an agent again.
    Reactivate(AgentId),
}

/// One change of the registry.
#[derive(Clone, Debug, PartialEq)]
pub enum MaintenanceChange {
    Schedule(Arc<Schedule>),
    /// Deactivates an agent, changes its drain, or reactivates it. Ignored if the agent was removed before.
    Agent(AgentId, Option<Arc<Deactivation>>),
}

/// Maintenance as the registry stores it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MaintenanceRecords {
    pub schedule: Arc<Schedule>,
    /// Deactivated agents, admitted or unreachable.
    pub deactivated: BTreeMap<AgentId, Arc<Deactivation>>,
}

impl MaintenanceRecords {
    pub(super) fn apply(&mut self, change: &MaintenanceChange, is_known: impl Fn(&AgentId) -> bool) {
        match change {
            MaintenanceChange::Schedule(schedule) => self.schedule = schedule.clone(),
            MaintenanceChange::Agent(agent, Some(deactivation)) if is_known(agent) => {
                self.deactivated.insert(agent.clone(), deactivation.clone());
            }
            MaintenanceChange::Agent(agent, _) => drop(self.deactivated.remove(agent)),
        }
    }
}

/// The schedule and deactivated agents as the registry has them, inverse offers, and queued work.
#[derive(Debug, Default)]
pub struct MaintenanceState {
    pub schedule: Arc<Schedule>,
    /// Deactivated agents, also recovered and unreachable ones.
    pub deactivated: CowMap<AgentId, Deactivation>,
    /// Inverse offers and their answers.
    pub inverse_offers: CowMap<(FrameworkId, AgentId), InverseOfferState>,
    queue: MaintenanceQueue,
}

/// Work on maintenance that waits.
#[derive(Clone, Debug, Default)]
struct MaintenanceQueue {
    calls: VecDeque<(CallId, String, MaintenanceAction)>,
    is_writing: bool,
    /// Agents whose drain can go on to its next phase.
    advancing: BTreeSet<AgentId>,
    /// Agents to review at the end of this step.
    changed: BTreeSet<AgentId>,
    /// Registered agents that are scheduled or being drained. A timer reviews them.
    watched: BTreeSet<AgentId>,
    is_timer_set: bool,
    /// Machines that were removed from the schedule under this leader.
    unscheduled: BTreeSet<MachineKey>,
    /// Agents of the outstanding inverse offers.
    inverse_offers: BTreeMap<OfferId, AgentId>,
}

impl MaintenanceState {
    /// Queues a draining agent for review after one of its tasks was removed.
    pub(super) fn on_task_removed(&mut self, agent: &AgentId) {
        if self.queue.watched.contains(agent) {
            self.queue.changed.insert(agent.clone());
        }
    }
}

/// Loads the contents of the registry after the election.
pub(super) fn on_elected(state: &mut State, records: MaintenanceRecords) {
    state.maintenance.schedule = records.schedule;
    state.maintenance.deactivated = records.deactivated.into_iter().collect();
}

/// Queues a call. [`finish_step`] validates and writes it when its turn has come.
pub(super) fn on_call(state: &mut State, call: OperatorCall<'_>, action: MaintenanceAction) {
    if state.maintenance.queue.calls.len() >= MAX_QUEUED_CALLS {
        let why = format!("{MAX_QUEUED_CALLS} maintenance calls are waiting for the registry; try again");
        return state.answer(call.id, Err(CallError::Conflict(why)));
    }
    state.maintenance.queue.calls.push_back((call.id, call.caller.name.clone(), action));
}

/// Reviews the agents that changed in this step, and starts the next write.
pub(super) fn finish_step(state: &mut State) {
    if state.has_stepped_down() {
        return;
    }

    for agent in std::mem::take(&mut state.maintenance.queue.changed) {
        review(state, &agent);
    }

    while !state.maintenance.queue.is_writing {
        if let Some(agent) = state.maintenance.queue.advancing.pop_first() {
            if let Some(change) = drain::advance(state, &agent) {
                write(state, change, None);
            }
        } else if let Some((call, caller, action)) = state.maintenance.queue.calls.pop_front() {
            match plan(state, &caller, action) {
                Ok(change) => write(state, change, Some(call)),
                Err(why) => state.effects.push(Effect::Answer { call, outcome: Err(why) }),
            }
        } else {
            break;
        }
    }

    let queue = &mut state.maintenance.queue;
    if !queue.is_timer_set && !queue.watched.is_empty() {
        queue.is_timer_set = true;
        let interval = state.settings.allocation_interval.min(MAX_REVIEW_INTERVAL);
        state.timers.set(state.now + interval, Timer::Maintenance);
    }
}

/// Validates a call, and returns its change of the registry.
fn plan(state: &State, caller: &str, action: MaintenanceAction) -> Result<MaintenanceChange, CallError> {
    let schedule = &state.maintenance.schedule;
    // Only decides which error a machine outside of the schedule gets.
    let is_known = |key: &MachineKey| {
        state.maintenance.queue.unscheduled.contains(key)
            || state.agents.values().any(|agent| MachineKey::of_agent(&agent.facts) == *key)
    };
    let (new_schedule, summary) = match action {
        MaintenanceAction::UpdateSchedule(new) => (schedule.replaced(new), "maintenance schedule replaced"),
        MaintenanceAction::MachinesDown(ids) => (schedule.with_down(&ids, is_known), "machines brought down"),
        MaintenanceAction::MachinesUp(ids) => (schedule.with_up(&ids, is_known), "machines brought up"),
        MaintenanceAction::Drain { agent, config, moves_first } => {
            return drain::plan_drain(state, caller, agent, config, moves_first);
        }
        MaintenanceAction::Deactivate(agent) => return drain::plan_deactivation(state, caller, agent),
        MaintenanceAction::Reactivate(agent) => return drain::plan_reactivation(state, caller, agent),
    };
    let new_schedule = new_schedule.map_err(CallError::Invalid)?;
    let down = new_schedule.machines().filter(|machine| machine.is_down).count();
    tracing::info!(scheduled = new_schedule.machines().count(), down, "{summary} by {caller}");
    Ok(MaintenanceChange::Schedule(Arc::new(new_schedule)))
}

fn write(state: &mut State, change: MaintenanceChange, call: Option<CallId>) {
    state.maintenance.queue.is_writing = true;
    state.persist(
        RegistryOperation::ChangeMaintenance(change.clone()),
        PendingWrite::Maintenance { change, call },
    );
}

/// Continues when the registry has stored a change.
pub(super) fn on_written(state: &mut State, change: MaintenanceChange, call: Option<CallId>) {
    state.maintenance.queue.is_writing = false;
    let outcome = match &change {
        // Mesos: reactivating an agent that is not registered returns this error, although the change takes effect.
        MaintenanceChange::Agent(agent, None) if !state.agents.contains(agent) => {
            Err(CallError::Conflict("Agent removed while processing the call".to_owned()))
        }
        _ => Ok(()),
    };
    state.effects.extend(call.map(|call| Effect::Answer { call, outcome }));
    match change {
        MaintenanceChange::Schedule(schedule) => set_schedule(state, schedule),
        MaintenanceChange::Agent(agent, deactivation) => drain::set_deactivation(state, &agent, deactivation),
    }
}

/// Applies a schedule that the registry has stored, and queues all agents for review.
fn set_schedule(state: &mut State, schedule: Arc<Schedule>) {
    let old_schedule = std::mem::replace(&mut state.maintenance.schedule, schedule.clone());
    let unscheduled = &mut state.maintenance.queue.unscheduled;
    // Bounds the set. It only selects an error message, so it may forget machines.
    if unscheduled.len() > schedule::MAX_MACHINES {
        unscheduled.clear();
    }
    unscheduled.extend(old_schedule.keys().filter(|key| schedule.get(key).is_none()).cloned());
    // Mesos: posting a schedule rescinds the offers of all agents, even if it is unchanged; bringing machines down or up
    // doesn't. Only the latter changes the set of down machines.
    let is_replaced = old_schedule.down().eq(schedule.down());
    for agent in state.agents.keys().cloned().collect::<Vec<_>>() {
        if is_replaced {
            offers::rescind_of_agent(state, &agent);
            if !drain::is_moving(state, &agent) {
                inverse_offers::withdraw(state, &agent);
            }
        }
        state.maintenance.queue.changed.insert(agent);
    }
    state.allocator.request_round();
}

/// Handles the registration of an agent, before its tasks are added.
pub(super) fn on_registered(state: &mut State, agent: &AgentId) {
    if state.is_draining(agent) {
        drain::report_to_agent(state, agent);
    }
    if !state.maintenance.schedule.is_empty() || state.maintenance.deactivated.contains(agent) {
        state.maintenance.queue.changed.insert(agent.clone());
    }
}

/// Handles the removal of an agent from the tables. An unreachable one stays deactivated.
pub(super) fn on_agent_removed(state: &mut State, agent: &AgentId) {
    inverse_offers::withdraw(state, agent);
    state.maintenance.queue.watched.remove(agent);
    if !state.agents.unreachable().contains(agent) {
        state.maintenance.deactivated.remove(agent);
    }
}

/// Handles the removal of an unreachable agent from the registry.
pub(super) fn on_agent_pruned(state: &mut State, agent: &AgentId) {
    if state.maintenance.deactivated.contains(agent) {
        drain::set_deactivation(state, agent, None);
    }
}

/// Reviews all agents that are scheduled or being drained, and sends their inverse offers.
pub(super) fn on_timer(state: &mut State) {
    state.maintenance.queue.is_timer_set = false;
    let watched = state.maintenance.queue.watched.clone();
    inverse_offers::send(state, &watched);
    state.maintenance.queue.changed.extend(watched);
}

/// Removes an agent whose machine is down, and continues its drain.
fn review(state: &mut State, agent: &AgentId) {
    let Some(row) = state.agents.get(agent) else { return };
    // `None` if the agent's machine is not in the schedule.
    let is_down = state.machine_of(&row.facts).map(|machine| machine.is_down);
    if is_down == Some(true) {
        agent_removal::remove_from_down_machine(state, agent);
    }
    let is_scheduled = is_down.is_some();
    if drain::review(state, agent) || is_scheduled {
        state.maintenance.queue.watched.insert(agent.clone());
    } else if state.maintenance.queue.watched.remove(agent) {
        inverse_offers::withdraw(state, agent);
    }
}

impl State {
    fn machine_of(&self, agent: &AgentFacts) -> Option<&Machine> {
        self.maintenance.schedule.machine_of(agent)
    }

    /// The scheduled maintenance of an agent's machine.
    pub(super) fn unavailability_of(&self, agent: &AgentFacts) -> Option<v1::Unavailability> {
        self.machine_of(agent).map(|machine| machine.unavailability)
    }

    /// Whether the machine of an agent with this hostname and `ip:port` is down.
    pub(super) fn is_machine_down(&self, hostname: &str, address: &str) -> bool {
        self.maintenance
            .schedule
            .get(&MachineKey::at(hostname, address))
            .is_some_and(|machine| machine.is_down)
    }

    /// Whether the drain of an agent kills its tasks.
    pub(super) fn is_draining(&self, agent: &AgentId) -> bool {
        drain::killing_drain_of(self, agent).is_some()
    }

    /// The reason why maintenance keeps an agent from being offered, if it does.
    pub fn maintenance_obstacle(&self, id: &AgentId) -> Option<&'static str> {
        Some(match self.maintenance.deactivated.get(id)?.drain.as_ref().map(|drain| drain.phase) {
            None => "the agent is deactivated",
            Some(DrainPhase::Moving | DrainPhase::Draining) => "the agent is being drained",
            Some(DrainPhase::Drained) => "the agent is drained",
        })
    }

    /// Checks that rows of agents agree with the table of deactivated ones, and the index of inverse offers with theirs.
    pub(super) fn check_maintenance(&self, have_agents_changed: bool) -> Result<(), String> {
        let tables = &self.maintenance;
        if let Some(agent) = tables.deactivated.keys().find(|agent| !self.agents.is_member(agent)) {
            return Err(format!("agent {agent} is deactivated and removed"));
        }
        if have_agents_changed {
            for (id, agent) in self.agents.iter() {
                if agent.deactivation.as_ref() != tables.deactivated.get(id) {
                    return Err(format!("agent {id} disagrees with the table of deactivated agents"));
                }
            }
        }
        let outstanding = tables.inverse_offers.values().filter_map(|row| row.outstanding.as_ref());
        let outstanding: BTreeMap<_, _> =
            outstanding.map(|offer| (offer.id.clone(), offer.agent.id.clone())).collect();
        if outstanding != self.maintenance.queue.inverse_offers {
            return Err("the index of inverse offers disagrees".to_owned());
        }
        match tables.inverse_offers.keys().find(|key| !self.agents.contains(&key.1)) {
            Some(key) => Err(format!("the inverse offer {key:?} has no agent")),
            None => Ok(()),
        }
    }
}
