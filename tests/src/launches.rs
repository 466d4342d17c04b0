//! Records launches of tasks, as masters send them to agents, and what really becomes of them on the hosts. Agents must
//! act and report accordingly.
//!
//! Each launch starts at most once, and gets exactly one final status, which is true. An agent kills no container
//! without a reason: a request, the end of its executor, a task of its group that didn't succeed, or the removal of
//! the agent while its machine was down.

use std::collections::BTreeMap;
use std::sync::Arc;

use agent::logic::Program;
use bytes::Bytes;
use master::logic::{ExecutorKey, SchedulerAction, SchedulerEvent, State as MasterState, TaskKey};
use model::{AgentId, ContainerId, FrameworkId, Instant, TaskId, TaskState};
use wire::link::{from_agent, from_master};
use wire::{link, v1};

use crate::host::{Container, Host};
use crate::scheduler::Scheduler;
use crate::world::World;

/// One launch of a task.
#[derive(Debug)]
pub struct Launched {
    framework: FrameworkId,
    task: TaskId,
    agent: AgentId,
    /// Whether it survives a restart of its agent.
    pub is_checkpointed: bool,
    /// The launches of its group, its own included; none without a group.
    pub group: Arc<[ContainerId]>,
    /// Its place among all launches and messages for executors.
    pub number: u64,
    pub sent: Instant,
    /// Time at which a master last accepted a request to kill it.
    pub kill_requested: Option<Instant>,
    /// Whether a master has removed its agent since the launch, because the machine was down.
    was_machine_down: bool,
    /// Whether its agent has killed its container, or reported that it does.
    is_killed: bool,
    has_started: bool,
    /// Its real end, with the time.
    pub end: Option<(TaskState, Instant)>,
    /// Whether its container has a record of the end. What an executor reports may be lost.
    is_recorded: bool,
    /// The final status that its agent has sent.
    pub reported: Option<FinalStatus>,
}

/// A final status of a task.
#[derive(Debug)]
pub struct FinalStatus {
    uuid: Bytes,
    pub state: TaskState,
    /// Time at which it was sent first.
    pub sent: Instant,
}

/// All launches, by their ids, which are also those of the containers of command tasks and of tasks in groups.
#[derive(Default)]
pub struct Launches {
    rows: BTreeMap<ContainerId, Launched>,
    /// Launches by the name of the task. Schedulers with executors use a name only once.
    names: BTreeMap<String, ContainerId>,
    /// Launches by the uuids of their updates.
    updates: BTreeMap<Bytes, ContainerId>,
    /// Executors whose shutdown was requested since they were launched, with the time.
    pub shut_down: BTreeMap<ExecutorKey, Instant>,
    /// Numbers of the messages for executors, by their data.
    messages: BTreeMap<Bytes, u64>,
    last_number: u64,
}

impl Launches {
    pub fn get(&self, launch: &ContainerId) -> Option<&Launched> {
        self.rows.get(launch)
    }

    /// The launch of the task with this name.
    pub fn of_name(&self, name: &str) -> Option<ContainerId> {
        self.names.get(name).cloned()
    }

    /// The launch to which an update belongs.
    pub fn of_update(&self, status: &v1::TaskStatus) -> Option<&ContainerId> {
        self.updates.get(status.uuid.as_ref()?)
    }

    /// The place of a message for an executor among all launches and messages.
    pub fn number_of_message(&self, data: &Bytes) -> u64 {
        self.messages.get(data).copied().unwrap_or_default()
    }

    /// Records a message that a master sends to an agent.
    pub fn on_sent(&mut self, now: Instant, body: &from_master::Body) {
        self.last_number += 1;
        match body {
            from_master::Body::RunTask(message) => {
                if let (Some(framework), Some(task)) = (&message.framework, &message.task) {
                    let launch = ContainerId::new(message.launch_id.as_str());
                    self.add(now, framework, (task, launch), Arc::default());
                }
            }
            from_master::Body::RunTasks(message) => {
                let Some(framework) = &message.framework else { return };
                let launches: Vec<ContainerId> =
                    message.launch_ids.iter().map(|id| ContainerId::new(id.as_str())).collect();
                let group: Arc<[ContainerId]> =
                    if message.group { launches.as_slice().into() } else { Arc::default() };
                for launch in message.tasks.iter().zip(launches) {
                    self.add(now, framework, launch, group.clone());
                }
                if message.new_executor
                    && let Some(executor) = executor_of(message)
                {
                    self.shut_down.remove(&executor);
                }
            }
            from_master::Body::ExecutorMessage(message) => {
                self.messages.entry(message.data.clone()).or_insert(self.last_number);
            }
            _ => {}
        }
    }

    fn add(
        &mut self,
        now: Instant,
        framework: &v1::FrameworkInfo,
        (task, launch): (&v1::TaskInfo, ContainerId),
        group: Arc<[ContainerId]>,
    ) {
        let Some(id) = &framework.id else { return };
        self.names.insert(task.name.clone(), launch.clone());
        let launched = Launched {
            framework: id.into(),
            task: (&task.task_id).into(),
            agent: (&task.agent_id).into(),
            is_checkpointed: framework.checkpoint(),
            group,
            number: self.last_number,
            sent: now,
            kill_requested: None,
            was_machine_down: false,
            is_killed: false,
            has_started: false,
            end: None,
            is_recorded: false,
            reported: None,
        };
        self.rows.insert(launch, launched);
    }

    /// Records what a scheduler's call has requested from a master, which has executed it.
    pub fn on_call(
        &mut self,
        now: Instant,
        master: &MasterState,
        framework: &FrameworkId,
        action: &SchedulerAction,
    ) {
        match action {
            SchedulerAction::Kill { task, .. } => {
                let row = master.tasks.find(&TaskKey::new(framework, task.clone()));
                let launch = row.filter(|row| row.kill.is_some()).and_then(|row| row.launch);
                let launch = launch.map(|launch| ContainerId::new(launch.to_string()));
                if let Some(launched) = launch.and_then(|launch| self.rows.get_mut(&launch)) {
                    launched.kill_requested = Some(now);
                }
            }
            SchedulerAction::Shutdown { agent, executor } => {
                let key = ExecutorKey::new(framework, agent, executor.clone());
                if master.executors.get(&key).is_some_and(|row| row.is_shut_down) {
                    self.shut_down.insert(key, now);
                }
            }
            _ => {}
        }
    }

    /// A master removes an agent whose machine is down. Its tasks are lost, and are killed if it returns with them.
    pub fn on_machine_down(&mut self, agent: &AgentId) {
        for launched in self.rows.values_mut().filter(|launched| launched.agent == *agent) {
            launched.was_machine_down = true;
        }
    }

    /// A master kills a launch without a request of its scheduler.
    pub fn request_kill(&mut self, now: Instant, launch: &ContainerId) {
        if let Some(launched) = self.rows.get_mut(launch) {
            launched.kill_requested = Some(now);
        }
    }

    /// An agent kills the container of a launch.
    pub fn kill(&mut self, launch: &ContainerId) {
        if let Some(launched) = self.rows.get_mut(launch) {
            launched.is_killed = true;
        }
    }

    /// A task starts: its command, or its work in a custom executor.
    fn start(&mut self, launch: &ContainerId, host: &Host) -> Result<(), String> {
        let Some(launched) = self.rows.get_mut(launch) else {
            return Err(format!("{launch} starts, and no master has launched it"));
        };
        if std::mem::replace(&mut launched.has_started, true) {
            return Err(format!("{launch} starts twice: {launched:?}"));
        }
        let key = (launched.framework.clone(), launched.task.clone());
        let is_final = launched.is_checkpointed && !host.may_repeat(&key, TaskState::Running);
        if is_final && launched.reported.is_some() {
            return Err(format!("{launch} starts after its end: {launched:?}"));
        }
        Ok(())
    }

    /// A task has terminated.
    pub fn end(&mut self, now: Instant, launch: &ContainerId, state: TaskState, is_recorded: bool) {
        if let Some(launched) = self.rows.get_mut(launch).filter(|launched| launched.end.is_none()) {
            (launched.end, launched.is_recorded) = (Some((state, now)), is_recorded);
        }
    }

    /// Nothing is left of a task on its host, not even a record of its end.
    pub fn lose(&mut self, now: Instant, launch: &ContainerId) {
        let Some(launched) = self.rows.get_mut(launch) else { return };
        launched.is_recorded = false;
        if launched.has_started {
            launched.end.get_or_insert((TaskState::Failed, now));
        }
    }

    /// Records an update that an agent sends, and checks it if it is final.
    fn report(&mut self, now: Instant, message: &link::Status, host: &Host) -> Result<(), String> {
        let launch = ContainerId::new(message.launch_id.as_str());
        let (Some(launched), Some(status)) = (self.rows.get_mut(&launch), &message.status) else {
            return Ok(());
        };
        let (state, uuid) = (TaskState::from(status.state()), status.uuid.clone().unwrap_or_default());
        self.updates.insert(uuid.clone(), launch);
        // If the agent died before it could carry out the kill, the task still counts as killed when it ends by itself.
        launched.is_killed |= state == TaskState::Killing;
        let is_same = launched.reported.as_ref().is_some_and(|before| before.uuid == uuid);
        if !state.is_terminal() || is_same {
            return Ok(());
        }
        // Mesos: the tasks that a leaving agent kills are LOST, even if they exit with 0.
        let is_leaving = state == TaskState::Lost && status.reason() == v1::task_status::Reason::AgentRemoved;
        let meaning = if is_leaving && launched.is_killed { TaskState::Killed } else { state };
        // An agent whose disk has refused an end may find another one after a restart.
        let key = (launched.framework.clone(), launched.task.clone());
        let is_true = launched.is_truth(meaning) || host.may_repeat(&key, state);
        launched.reported.get_or_insert(FinalStatus { uuid, state, sent: now });
        if is_true { Ok(()) } else { Err(format!("{state:?} is reported of {launched:?}")) }
    }

    /// Whether the rest of a group ends because of this task's group: another task of it was killed, has not succeeded,
    /// or was lost before its start.
    fn has_failed_group(&self, launch: &ContainerId, host: &Host) -> bool {
        let group = self.rows.get(launch).map(|launched| launched.group.clone()).unwrap_or_default();
        group.iter().filter(|other| *other != launch).any(|other| {
            let Some(launched) = self.rows.get(other) else { return true };
            let is_lost = !launched.has_started && !host.containers.contains_key(other);
            let ends = [launched.end.map(|(end, _)| end), launched.reported.as_ref().map(|end| end.state)];
            launched.is_killed || is_lost || ends.into_iter().flatten().any(|end| end != TaskState::Finished)
        })
    }
}

impl Launched {
    /// Whether a final status is true.
    fn is_truth(&self, state: TaskState) -> bool {
        let end = self.end.map(|(end, _)| end);
        match state {
            // Also of a task whose end was acknowledged, after which the agent doesn't know it any more.
            TaskState::Dropped => !self.has_started || !self.is_checkpointed || self.reported.is_some(),
            _ if self.reported.is_some() => false,
            TaskState::Finished => end == Some(TaskState::Finished),
            TaskState::Killed => end == Some(TaskState::Killed) || self.is_killed || !self.has_started,
            _ => end != Some(TaskState::Finished) || !self.is_recorded,
        }
    }
}

/// The executor that gets the tasks of a message.
fn executor_of(message: &link::RunTasks) -> Option<ExecutorKey> {
    let framework = message.framework.as_ref()?.id.as_ref()?;
    let (task, executor) = (message.tasks.first()?, message.executor.as_ref()?);
    Some(ExecutorKey::new(&framework.into(), &(&task.agent_id).into(), &executor.executor_id))
}

impl World {
    pub(crate) fn start_task(&mut self, index: usize, launch: &ContainerId) {
        if let Err(why) = self.launches.start(launch, &self.agents[index].host) {
            self.report_violation(format!("host {index}: {why}"));
        }
    }

    /// Checks a message that an agent sends to a master.
    pub(crate) fn check_agent_message(&mut self, index: usize, body: &from_agent::Body) {
        if let from_agent::Body::Status(message) = body
            && let Err(why) = self.launches.report(self.now, message, &self.agents[index].host)
        {
            self.report_violation(format!("agent {index}: {why}"));
        }
    }

    /// Checks that no framework gets an update of a launch after its master has launched another task with the same id.
    pub(crate) fn check_framework_event(&mut self, instance: u64, event: &SchedulerEvent) {
        let SchedulerEvent::Update(status, _) = event else { return };
        let Some(launch) = self.launches.of_update(status) else { return };
        let Some(launched) = self.launches.get(launch) else { return };
        let key = TaskKey::new(&launched.framework, launched.task.clone());
        let row = self.masters.get(&instance).and_then(|master| master.state.tasks.get(&key));
        let current = row.and_then(|row| row.launch).map(|launch| ContainerId::new(launch.to_string()));
        if current.is_some_and(|current| current != *launch) {
            self.report_violation(format!("a framework gets an update of an earlier launch of {key:?}"));
        }
    }

    /// Whether an agent has no reason to kill a container: the framework's scheduler wants it and has a long failover
    /// timeout, and the agent neither leaves nor has forgotten the container.
    pub(crate) fn is_wanted(&self, index: usize, id: &ContainerId) -> bool {
        let node = &self.agents[index];
        let Some(container) = node.host.containers.get(id).filter(|container| container.is_live()) else {
            return false;
        };
        let run = &container.run;
        let owner = self.schedulers.iter().find(|scheduler| scheduler.id.as_ref() == Some(&run.framework));
        let is_lasting = owner.map_or(self.has_framework(), Scheduler::never_times_out);
        if !is_lasting || node.leaving || !node.host.has_run(run) {
            return false;
        }
        let executor = ExecutorKey::new(&run.framework, &run.agent, run.executor.clone());
        let is_shut_down = self.launches.shut_down.contains_key(&executor);
        let launched = self.launches.get(id);
        let is_kill_requested = self.unwanted.contains(&run.task)
            || launched
                .is_some_and(|launched| launched.kill_requested.is_some() || launched.was_machine_down);
        match &container.program {
            Program::Task(_) => !is_kill_requested,
            Program::GroupTask { parent, .. } => {
                let outer = node.host.containers.get(&parent.container);
                let has_failed = self.launches.has_failed_group(id, &node.host);
                outer.is_some_and(Container::is_live) && !(is_kill_requested || is_shut_down || has_failed)
            }
            Program::Executor(_) => {
                !is_shut_down && node.host.processes.get(id).is_some_and(|process| process.is_reliable())
            }
            // No operator launches containers here.
            Program::Client { .. } => false,
            // It ends with the last of its tasks.
            Program::Shared(_) => {
                let mut others = node.host.containers.values();
                !is_shut_down && others.any(|other| other.is_live() && other.is_within(id))
            }
        }
    }
}
