//! Simulates custom executors: programs of frameworks that use the executor API, well or badly.
//!
//! An executor repeats all updates without ACKNOWLEDGED when it subscribes again. It must get a task only after that is
//! on disk, after its container has grown, and before the messages that were sent later.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use agent::logic::{ConnectionId, ContainerExit, ExitStatus, Program, RunId};
use bytes::Bytes;
use model::{ContainerId, Instant, Resources, TaskId, TaskState};
use wire::v1;
use wire::v1::executor::call::{Subscribe, Update};
use wire::v1::executor::event::Type;
use wire::v1::task_status::Source;

use crate::clocks::steady;
use crate::containers::ContainerEvent;
use crate::world::{SimEvent, World};

/// How a program uses the API.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Behaviour {
    Good,
    /// It exits after a while.
    Crashes,
    /// It never subscribes.
    Silent,
    /// It doesn't subscribe again after a restart of the agent.
    Forgets,
    /// It sends each update twice, and sometimes a second end of a task.
    Repeats,
    /// It ignores SHUTDOWN.
    Stubborn,
}

const BEHAVIOURS: [Behaviour; 9] = [
    Behaviour::Good,
    Behaviour::Good,
    Behaviour::Good,
    Behaviour::Crashes,
    Behaviour::Silent,
    Behaviour::Forgets,
    Behaviour::Repeats,
    Behaviour::Repeats,
    Behaviour::Stubborn,
];

/// An event of an executor's program.
#[derive(Clone, Debug)]
pub enum ExecutorEvent {
    /// It subscribes, unless it has an event stream.
    Subscribes,
    /// Its event stream breaks.
    StreamBreaks,
    /// The agent has closed this stream.
    StreamEnds(ConnectionId),
    /// An event of the agent arrives.
    Receives(ConnectionId, Box<v1::executor::Event>),
    /// One of its tasks ends.
    TaskEnds(ContainerId, TaskState),
    /// It sends an update again.
    Repeats(Box<v1::TaskStatus>),
}

/// The running program of a custom executor.
#[derive(Clone, Debug)]
pub struct Process {
    pub run: Arc<RunId>,
    /// Its own resources.
    resources: Resources,
    pub behaviour: Behaviour,
    /// Its event stream, as far as it knows.
    pub connection: Option<ConnectionId>,
    /// Its tasks, by launch.
    tasks: BTreeMap<ContainerId, Work>,
    /// Whether it ever got a task.
    has_worked: bool,
    /// Updates without ACKNOWLEDGED, oldest first.
    updates: Vec<v1::TaskStatus>,
    /// Place of the latest message among all launches and messages.
    last_message: u64,
    /// Arrival times of the last call and the last event.
    pub last_call: Instant,
    pub last_event: Instant,
}

/// A task of a custom executor.
#[derive(Clone, Debug)]
struct Work {
    info: v1::TaskInfo,
    resources: Resources,
    /// Whether an update of it was acknowledged.
    is_known: bool,
    has_ended: bool,
}

impl Process {
    fn new(run: Arc<RunId>, resources: Resources, behaviour: Behaviour) -> Process {
        Process {
            run,
            resources,
            behaviour,
            connection: None,
            tasks: BTreeMap::new(),
            has_worked: false,
            updates: Vec::new(),
            last_message: 0,
            last_call: Instant::ZERO,
            last_event: Instant::ZERO,
        }
    }

    /// Whether it has work and subscribes in time, so that its agent has no reason to kill it.
    pub fn is_reliable(&self) -> bool {
        self.has_worked && !matches!(self.behaviour, Behaviour::Silent | Behaviour::Forgets)
    }

    /// Its own resources and those of its tasks that have not ended.
    pub fn used_resources(&self) -> Resources {
        let mut used = self.resources.clone();
        self.tasks.values().filter(|task| !task.has_ended).for_each(|task| used.add(&task.resources));
        used
    }

    /// The content of its SUBSCRIBE.
    pub fn unacknowledged(&self) -> Subscribe {
        let unknown = self.tasks.values().filter(|task| !task.is_known && !task.has_ended);
        Subscribe {
            unacknowledged_tasks: unknown.map(|task| task.info.clone()).collect(),
            unacknowledged_updates: self
                .updates
                .iter()
                .map(|status| Update { status: status.clone() })
                .collect(),
        }
    }

    fn on_acknowledged(&mut self, id: &v1::TaskId, uuid: &Bytes) {
        self.updates.retain(|status| status.uuid.as_ref() != Some(uuid));
        self.tasks.values_mut().filter(|task| task.info.task_id == *id).for_each(|task| task.is_known = true);
        self.tasks.retain(|_, task| !task.has_ended || task.info.task_id != *id);
    }
}

impl World {
    /// Starts the program of a custom executor, whose container runs now.
    pub(crate) fn start_executor(&mut self, index: usize, id: &ContainerId) {
        let behaviour = BEHAVIOURS[self.pick(BEHAVIOURS.len())];
        let host = &mut self.agents[index].host;
        let Some(container) = host.containers.get(id) else { return };
        let Program::Executor(info) = &container.program else { return };
        let resources = Resources::from_wire(&info.resources).unwrap_or_default();
        let process = Process::new(container.run.clone(), resources, behaviour);
        host.processes.insert(id.clone(), process);
        self.note(|| format!("the executor in {id} on host {index}: {behaviour:?}"));
        if behaviour != Behaviour::Silent {
            let pause = self.within(2);
            self.after(pause, SimEvent::Executor(index, id.clone(), ExecutorEvent::Subscribes));
        }
        if behaviour == Behaviour::Crashes {
            let pause = self.within(60);
            let status = ExitStatus::Code(i32::from(self.percent(75)));
            self.exit_executor(index, id, pause, status);
        }
        let pause = self.within(200);
        self.after(pause, SimEvent::Executor(index, id.clone(), ExecutorEvent::StreamBreaks));
    }

    fn exit_executor(&mut self, index: usize, id: &ContainerId, pause: Duration, status: ExitStatus) {
        let exit = ContainerExit { status, shortage: None, killed: None };
        self.after(pause, SimEvent::Container(index, id.clone(), ContainerEvent::Exited(exit)));
    }

    /// The program of a custom executor has ended, if it ever ran, and its tasks with it.
    pub(crate) fn end_executor(&mut self, index: usize, id: &ContainerId) {
        let Some(process) = self.agents[index].host.processes.remove(id) else { return };
        for launch in process.tasks.keys() {
            self.launches.end(self.now, launch, TaskState::Failed, false);
        }
    }

    pub(crate) fn on_executor_event(&mut self, index: usize, id: &ContainerId, event: ExecutorEvent) {
        match event {
            ExecutorEvent::Subscribes => self.subscribe_executor(index, id),
            ExecutorEvent::StreamBreaks => self.break_executor_stream(index, id),
            ExecutorEvent::StreamEnds(connection) => {
                let process = self.agents[index].host.processes.get_mut(id);
                if let Some(process) = process.filter(|process| process.connection == Some(connection)) {
                    process.connection = None;
                    self.subscribe_executor_soon(index, id);
                }
            }
            ExecutorEvent::Receives(connection, event) => {
                let process = self.agents[index].host.processes.get(id);
                if process.is_some_and(|process| process.connection == Some(connection)) {
                    self.note(|| format!("the executor in {id} <- {:?}", event.r#type()));
                    self.receive_in_executor(index, id, *event);
                }
            }
            ExecutorEvent::TaskEnds(launch, state) => self.end_work(index, id, &launch, state),
            ExecutorEvent::Repeats(status) => self.send_executor_update(index, id, *status),
        }
    }

    fn receive_in_executor(&mut self, index: usize, id: &ContainerId, event: v1::executor::Event) {
        let Some(process) = self.agents[index].host.processes.get_mut(id) else { return };
        let kind = event.r#type();
        match kind {
            Type::Launch | Type::LaunchGroup => {
                let group = event.launch_group.into_iter().flat_map(|launch| launch.task_group.tasks);
                let tasks = event.launch.into_iter().map(|launch| launch.task).chain(group);
                tasks.for_each(|task| self.start_work(index, id, task));
            }
            Type::Kill => {
                let killed = event.kill.map(|kill| kill.task_id);
                let is_killed = |work: &Work| !work.has_ended && Some(&work.info.task_id) == killed.as_ref();
                let found = process.tasks.iter().find(|(_, work)| is_killed(work));
                let launches: Vec<ContainerId> = found.into_iter().map(|(id, _)| id.clone()).collect();
                self.kill_work(index, id, launches);
            }
            Type::Acknowledged => {
                let acknowledged = event.acknowledged.into_iter();
                acknowledged.for_each(|event| process.on_acknowledged(&event.task_id, &event.uuid));
            }
            Type::Message => {
                let data = event.message.map(|message| message.data).unwrap_or_default();
                let number = self.launches.number_of_message(&data);
                process.last_message = process.last_message.max(number);
            }
            Type::Shutdown if process.behaviour != Behaviour::Stubborn => {
                let launches = process.tasks.keys().cloned().collect();
                self.kill_work(index, id, launches);
                self.exit_executor(index, id, Duration::from_secs(1), ExitStatus::Code(0));
            }
            _ => {}
        }
    }

    fn kill_work(&mut self, index: usize, id: &ContainerId, launches: Vec<ContainerId>) {
        for launch in launches {
            let pause = self.within(1) / 2;
            let ends = ExecutorEvent::TaskEnds(launch, TaskState::Killed);
            self.after(pause, SimEvent::Executor(index, id.clone(), ends));
        }
    }

    /// An executor starts a task that it got.
    fn start_work(&mut self, index: usize, id: &ContainerId, info: v1::TaskInfo) {
        let name = info.name.clone();
        let Some(launch) = self.launches.of_name(&name) else {
            return self.report_violation(format!("an executor gets {name}, which no master has launched"));
        };
        self.start_task(index, &launch);
        let launched = self.launches.get(&launch);
        let (number, is_checkpointed) =
            launched.map(|launched| (launched.number, launched.is_checkpointed)).unwrap_or_default();
        let host = &mut self.agents[index].host;
        let Some(process) = host.processes.get_mut(id) else { return };
        let key = (process.run.framework.clone(), TaskId::from(&info.task_id), name.clone());
        let is_late = number < process.last_message;
        process.has_worked = true;
        let resources = Resources::from_wire(&info.resources).unwrap_or_default();
        let work = Work { info, resources, is_known: false, has_ended: false };
        process.tasks.insert(launch.clone(), work);
        let used = process.used_resources();
        let has_room = host.containers.get(id).is_some_and(|container| container.resources.contains(&used));
        let is_saved = !is_checkpointed || host.has_launch(&key.0, &launch);
        self.started.insert(key);
        let problems = [
            (is_late, "after a later message"),
            (!has_room, "although its container has no room for it"),
            (!is_saved, "before it is on disk"),
        ];
        for (_, problem) in problems.into_iter().filter(|(is_violated, _)| *is_violated) {
            self.report_violation(format!("the executor in {id} gets {name} {problem}"));
        }
        self.update_work(index, id, &launch, TaskState::Running);
        if self.percent(70) {
            let state = if self.percent(70) { TaskState::Finished } else { TaskState::Failed };
            let limit = if self.percent(50) { 20 } else { 300 };
            let pause = self.within(limit);
            let ends = ExecutorEvent::TaskEnds(launch, state);
            self.after(pause, SimEvent::Executor(index, id.clone(), ends));
        }
    }

    fn end_work(&mut self, index: usize, id: &ContainerId, launch: &ContainerId, state: TaskState) {
        let Some(process) = self.agents[index].host.processes.get_mut(id) else { return };
        let Some(work) = process.tasks.get_mut(launch).filter(|work| !work.has_ended) else { return };
        work.has_ended = true;
        let repeats = process.behaviour == Behaviour::Repeats;
        self.launches.end(self.now, launch, state, false);
        self.update_work(index, id, launch, state);
        if repeats && self.percent(30) {
            self.update_work(index, id, launch, TaskState::Failed);
        }
    }

    /// An executor sends the state of a task.
    fn update_work(&mut self, index: usize, id: &ContainerId, launch: &ContainerId, state: TaskState) {
        let uuid = Bytes::copy_from_slice(&self.random.uuid());
        let timestamp = Some(steady(self.now).wall.as_secs_f64());
        let Some(process) = self.agents[index].host.processes.get_mut(id) else { return };
        let Some(work) = process.tasks.get(launch) else { return };
        let mut status = v1::TaskStatus {
            task_id: work.info.task_id.clone(),
            executor_id: Some((&process.run.executor).into()),
            uuid: Some(uuid),
            timestamp,
            ..Default::default()
        };
        status.set_state(state.into());
        status.set_source(Source::Executor);
        process.updates.push(status.clone());
        if process.connection.is_none() {
            // Its next SUBSCRIBE names all of them in order.
            return;
        }
        if process.behaviour == Behaviour::Repeats {
            // Perhaps so late that the task's id is used again.
            let pause = self.within(8);
            let again = ExecutorEvent::Repeats(Box::new(status.clone()));
            self.after(pause, SimEvent::Executor(index, id.clone(), again));
        }
        self.send_executor_update(index, id, status);
    }
}
