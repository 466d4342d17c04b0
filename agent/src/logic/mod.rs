//! The agent's decisions, without any I/O: a state, events that change it, and the resulting effects.
//!
//! The service passes each [`Event`] with the current time to [`State::step`] and executes the [`Effect`]s in order.
//! Steps that have to wait for the disk are kept in the state, keyed by a [`Ticket`].

mod checks;
mod clients;
mod containers;
mod counts;
mod deliveries;
pub(crate) mod disk_guard;
pub mod effect;
pub mod event;
mod executor;
mod executor_updates;
mod executors;
mod garbage;
mod held_tasks;
mod history;
mod hooks;
pub(crate) mod host_share;
mod identity;
mod kept_roots;
mod kills;
mod leftovers;
mod limits;
mod networks;
pub(crate) mod oom_order;
pub(crate) mod oom_policy;
mod operations;
mod pending_write;
mod permissions;
mod problem;
mod reclaim;
mod reconfiguration;
mod recovery;
pub mod registration;
mod report;
mod shared_networks;
pub mod shortages;
mod shutdown;
pub mod state;
mod status;
pub(crate) mod stopwatch;
mod stored_logs;
mod subscriptions;
mod tables;
mod tasks;
pub mod updates;
mod view;
mod writers;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use model::random::SeededRng;
use model::{Instant, Moment};
use wire::link::from_agent;

pub use clients::{ClientLaunch, ClientLaunchError};
pub use containers::{Container, Ending, nested_id};
pub use counts::Counts;
pub use effect::{Effect, JoinedNetwork, Launch, Program, RunId, RunName, RunningTask, SandboxName, Write};
pub use event::{
    ConnectionId, ContainerExit, ContainerState, Event, ExitStatus, KillCause, LaunchFailure,
    LaunchFailureKind, LinkId, Recovered, RecoveredFramework, RecoveredRun, RecoveredTask, RecoveredUpdate,
    Shortage, Ticket,
};
pub use kept_roots::{KeptRoot, RootStamp, RootVerdict};
pub use kills::DEFAULT_GRACE;
pub use limits::{disk_quota, to_bytes, volume_quota};
pub use operations::{SavedResources, VolumeChange};
pub(crate) use pending_write::{PendingWrite, WRITE_TIMEOUT};
pub use permissions::{ContainerOwner, Workload};
pub(crate) use reclaim::{FinishedSandbox, Spared, deletion_order};
pub use reconfiguration::Reconfiguration;
pub use state::{
    Executor, ExecutorKind, ExecutorStage, Framework, LaunchId, LaunchKey, Settings, Stage, State, Task,
    TaskKey,
};
pub(crate) use status::wait_response;
pub use stored_logs::{RunLogs, SelectedLogs};
pub use subscriptions::ExecutorCallError;
pub use tables::FoundSandbox;
pub use view::View;

use state::{AfterCheckpoint, RegistrationState};

impl State {
    /// A new agent before its recovery: the first event must be [`Event::Recovered`].
    pub fn new(settings: Settings, seed: u64) -> State {
        State {
            now: Moment::ZERO,
            effects: Vec::new(),
            operations: operations::Operations::new(settings.total.clone()),
            held: Default::default(),
            stopping_owners: BTreeMap::new(),
            settings: Arc::new(settings),
            acls: None,
            random: SeededRng::new(seed),
            agent: None,
            epoch: 0,
            registration: RegistrationState::Disconnected,
            recovered: false,
            frameworks: BTreeMap::new(),
            completed_frameworks: VecDeque::new(),
            recently_completed: Default::default(),
            containers: BTreeMap::new(),
            forgotten: BTreeMap::new(),
            ended_clients: VecDeque::new(),
            deadlines: Default::default(),
            leftovers: None,
            unsent_ends: Vec::new(),
            streams: BTreeMap::new(),
            tickets: BTreeMap::new(),
            next_ticket: 0,
            garbage: garbage::GarbageQueues::default(),
            roots: Default::default(),
            unsaved_completions: VecDeque::new(),
            completion_retry_due: None,
            disk_used: 0.0,
            problem: None,
            reported_problem: None,
            network_needs: None,
            counts: Counts::default(),
            drain: None,
            shutdown: None,
            has_exited: false,
        }
    }

    /// Applies one event, and appends the resulting effects to `out`.
    pub fn step(&mut self, now: Moment, event: Event, out: &mut Vec<Effect>) {
        if self.has_exited {
            return;
        }

        self.now = now;
        // Removed containers are kept for one step only, for the clients that wait for them.
        self.forgotten.clear();

        match event {
            Event::Recovered(recovered) => self.recover(*recovered),
            Event::LinkUp { link } => self.link_up(link),
            Event::MasterMessage { link, epoch, body } => self.on_master_message(link, epoch, *body),
            Event::LinkLost { link } => self.link_lost(link),
            Event::Checkpointed { ticket, outcome } => self.checkpointed(ticket, outcome),
            Event::NetworksNeeded(needs) => self.networks_needed(*needs),
            Event::ContainerConnected { container, networks } => {
                self.container_connected(&container, networks);
            }
            Event::ContainerPrepared { container } => self.container_prepared(&container),
            Event::ContainerStarted { container, pid } => self.container_started(&container, pid),
            Event::ContainerChecked { container, results } => self.container_checked(&container, results),
            Event::ContainerFailed { container, failure } => {
                self.container_ended(&container, ContainerState::Failed(failure));
            }
            Event::ContainerExited { container, exit } => {
                self.container_ended(&container, ContainerState::Exited(exit));
            }
            Event::ContainerLost { container, why } => {
                self.container_ended(&container, ContainerState::Lost(why));
            }
            Event::SessionStarted { container, pid } => self.session_started(&container, pid),
            Event::LaunchContainer(launch) => self.launch_client_container(*launch),
            Event::RemoveContainer { container } => self.remove_container(&container),
            Event::ExitReported { container } => self.exit_reported(&container),
            Event::DiskUsage { used } => self.disk_used = used,
            Event::SpaceNeeded { sandboxes } => self.collect_early(&sandboxes.into_iter().collect()),
            Event::ProblemChanged { problem } => self.set_problem(problem),
            Event::Collected { removed: true } => self.counts.removals += 1,
            Event::Collected { removed: false } => self.counts.failed_removals += 1,
            Event::DiskQuotaExceeded { container, why } => self.over_disk_quota(&container, why),
            Event::DiskFilled { container, why } => self.stop_disk_writer(&container, &why),
            Event::KillContainer { container, grace, caller } => {
                self.kill_container(&container, grace, caller);
            }
            Event::ExecutorSubscribed { connection, framework, executor, unacknowledged } => {
                self.executor_subscribed(connection, &framework, &executor, *unacknowledged);
            }
            Event::ExecutorDisconnected { connection } => self.executor_disconnected(connection),
            Event::ExecutorUpdate { framework, executor, status } => {
                self.executor_update(&framework, &executor, *status);
            }
            Event::ExecutorMessage { framework, executor, data } => {
                self.executor_message(&framework, &executor, data);
            }
            Event::ShutdownRequested => self.shutdown_requested(),
            Event::Tick => {}
        }

        if !self.has_exited {
            self.tick();
        }
        out.append(&mut self.effects);
    }

    /// Runs all timers that are due.
    fn tick(&mut self) {
        self.check_registration();
        self.resume_kills_of_owners();
        self.resume_held_tasks();
        self.check_deadlines();
        self.check_leftovers();
        self.retry_updates();
        self.collect();
        self.collect_roots();
        self.retry_completions();
        self.finish_shutdown();
    }

    /// When the next [`Event::Tick`] is due, if any timer is running.
    pub fn next_wakeup(&self) -> Option<Instant> {
        if self.has_exited {
            return None;
        }
        let updates = self.streams.values().filter_map(updates::UpdateStream::due).min();
        let shutdown = self.shutdown.as_ref().map(|l| l.deadline);
        let executors = self.deadlines.first().map(|(at, _)| *at);
        let leftovers = self.leftovers.as_ref().map(|leftovers| leftovers.due);
        let others =
            [self.registration_due(), self.garbage_due(), self.roots_due(), self.completion_retry_due];
        others.into_iter().chain([updates, shutdown, executors, leftovers]).flatten().min()
    }

    /// The agent's id, once a master has assigned one.
    pub fn agent_id(&self) -> Option<&model::AgentId> {
        self.agent.as_ref()
    }

    pub fn is_registered(&self) -> bool {
        self.registered_link().is_some()
    }

    /// The highest epoch of a master from which it has accepted a message.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Live containers that a restart can't recover: those of frameworks without checkpointing, and leftovers.
    pub fn unsaved_containers(&self) -> Vec<model::ContainerId> {
        let unsaved = self.frameworks.values().filter(|f| !f.checkpoints());
        let executors = unsaved.flat_map(|framework| framework.executors.values());
        let executors = executors.filter(|executor| executor.stage != ExecutorStage::Ended);
        let unsaved_ids =
            executors.flat_map(|executor| containers::within(&self.containers, &executor.run.container));
        let unsaved_ids =
            unsaved_ids.filter(|container| !container.is_session()).map(|container| container.id.clone());
        let leftover_ids = self.leftovers.iter().flat_map(|leftovers| leftovers.containers.iter().cloned());
        unsaved_ids.chain(leftover_ids).collect()
    }

    /// Requests a write to disk. `checkpointed` takes the `next_step` when the write has finished.
    fn checkpoint(&mut self, next_step: AfterCheckpoint, write: Write) {
        let ticket = Ticket(self.next_ticket);
        self.next_ticket += 1;
        self.tickets.insert(ticket, next_step);
        self.effects.push(Effect::Checkpoint { ticket, write });
    }

    /// Takes the step that waited for a finished write, successful or not.
    fn checkpointed(&mut self, ticket: Ticket, outcome: Result<(), String>) {
        match self.tickets.remove(&ticket) {
            Some(AfterCheckpoint::Agent) => self.agent_checkpointed(outcome),
            Some(AfterCheckpoint::Task(key)) => self.task_checkpointed(&key, outcome),
            Some(AfterCheckpoint::Update(key, uuid)) => self.update_checkpointed(&key, &uuid, outcome),
            Some(AfterCheckpoint::Acknowledged(key, uuid)) => {
                self.warn_of(outcome);
                self.acknowledged(&key, &uuid);
            }
            Some(AfterCheckpoint::LateUpdate(task, uuid)) => {
                self.warn_of(outcome);
                self.late_update_saved(&task, uuid);
            }
            Some(AfterCheckpoint::Done(run)) => {
                self.completion_checkpointed(run, outcome.is_ok());
                self.warn_of(outcome);
            }
            Some(AfterCheckpoint::Resources(applied)) => {
                self.resources_checkpointed(applied.map(|applied| *applied), outcome);
            }
            Some(AfterCheckpoint::Nothing) => self.warn_of(outcome),
            None => {}
        }
    }

    /// Exits the process. The state ignores all further events.
    fn exit(&mut self, clean: bool, why: String) {
        self.has_exited = true;
        self.effects.push(Effect::Exit { clean, why });
    }

    fn warn(&mut self, text: String) {
        self.effects.push(Effect::Warn(text));
    }

    fn send_to_master(&mut self, link: LinkId, message: impl Into<from_agent::Body>) {
        self.effects.push(Effect::ToMaster { link, body: Box::new(message.into()) });
    }

    /// Logs a warning if a checkpoint write has failed.
    fn warn_of(&mut self, outcome: Result<(), String>) {
        if let Err(why) = outcome {
            self.warn(format!("Could not write a checkpoint: {why}"));
        }
    }
}
