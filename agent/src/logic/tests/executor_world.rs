//! Executors in [`World`]: the master launches tasks in them, their containers start and end, and their programs make
//! calls. The agent's process can be restarted.

use bytes::Bytes;
use model::{ContainerId, ExecutorId, FrameworkId, Role};
use wire::link;
use wire::link::from_master::Body;
use wire::v1;

use super::world::{World, settings, task};
use crate::logic::{
    ConnectionId, ContainerExit, ContainerState, Event, ExecutorCallError, ExitStatus, KillCause, Recovered,
    State,
};

/// A custom executor.
pub(crate) fn custom(id: &str) -> v1::ExecutorInfo {
    let resources = model::resources::parse("cpus:0.1;mem:128", &Role::star()).unwrap();
    v1::ExecutorInfo {
        executor_id: v1::ExecutorId { value: id.to_owned() },
        framework_id: Some(v1::FrameworkId { value: "F".to_owned() }),
        command: Some(v1::CommandInfo { value: Some("executor".to_owned()), ..Default::default() }),
        resources: resources.to_wire(),
        name: Some(id.to_owned()),
        ..Default::default()
    }
}

/// A default executor.
pub(crate) fn default(id: &str) -> v1::ExecutorInfo {
    let mut info = v1::ExecutorInfo { command: None, name: None, ..custom(id) };
    info.set_type(v1::executor_info::Type::Default);
    info
}

/// The end of a process that was not killed.
pub(crate) fn exit(code: i32) -> ContainerExit {
    ContainerExit { status: ExitStatus::Code(code), shortage: None, killed: None }
}

/// The end of a process by a signal, which the agent has sent or not.
pub(crate) fn signal(number: i32, is_requested: bool) -> ContainerExit {
    let killed = is_requested.then_some(KillCause::Requested);
    ContainerExit { status: ExitStatus::Signal(number), shortage: None, killed }
}

impl World {
    /// A new number for an id.
    pub(crate) fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// Launches tasks in an executor, as a group or one after the other.
    pub(crate) fn launch(
        &mut self,
        framework: &v1::FrameworkInfo,
        executor: &v1::ExecutorInfo,
        tasks: &[&str],
        group: bool,
    ) {
        let batches: Vec<&[&str]> = if group { vec![tasks] } else { tasks.chunks(1).collect() };
        for batch in batches {
            let new_executor = self.counted.insert(executor.executor_id.value.clone());
            let launch_ids = batch.iter().map(|task| format!("l{}-{task}", self.next_id())).collect();
            let message = link::RunTasks {
                framework: Some(framework.clone()),
                executor: Some(executor.clone()),
                new_executor,
                tasks: batch.iter().map(|id| task(id)).collect(),
                launch_ids,
                group,
            };
            self.receive(Body::RunTasks(Box::new(message)));
        }
    }

    pub(crate) fn shut_down(&mut self, executor: &str) {
        let (framework_id, executor_id) = ("F".to_owned(), executor.to_owned());
        self.receive(Body::ShutdownExecutor(link::ShutdownExecutor { framework_id, executor_id }));
    }

    pub(crate) fn send_message(&mut self, executor: &str, data: &'static str) {
        let (framework_id, executor_id) = ("F".to_owned(), executor.to_owned());
        let data = Bytes::from_static(data.as_bytes());
        self.receive(Body::ExecutorMessage(link::ExecutorMessage { framework_id, executor_id, data }));
    }

    /// Sends a message of an executor to its scheduler.
    pub(crate) fn answer(&mut self, executor: &str, data: &'static str) {
        let data = Bytes::from_static(data.as_bytes());
        self.step(Event::ExecutorMessage { framework: "F".into(), executor: executor.into(), data });
    }

    /// The latest container of a task or an executor.
    pub(crate) fn container_of(&self, name: &str) -> ContainerId {
        let launched = self.launched.iter().rfind(|run| run.task.as_str() == name);
        launched.unwrap_or_else(|| panic!("{name} was not launched")).container.clone()
    }

    pub(crate) fn start(&mut self, name: &str) {
        let container = self.container_of(name);
        self.step(Event::ContainerStarted { container, pid: 7 });
    }

    /// Ends a container while the agent runs.
    pub(crate) fn end(&mut self, name: &str, exit: ContainerExit) {
        let container = self.end_unseen(name, exit);
        self.step(Event::ContainerExited { container, exit });
    }

    /// Ends a container while the agent is down.
    pub(crate) fn end_unseen(&mut self, name: &str, exit: ContainerExit) -> ContainerId {
        let container = self.container_of(name);
        self.containers.insert(container.clone(), ContainerState::Exited(exit));
        container
    }

    /// Checks a call of an executor, as the service does before it passes the call on.
    pub(crate) fn check(&self, executor: &str, is_subscribe: bool) -> Result<(), ExecutorCallError> {
        let (framework, executor) = (FrameworkId::new("F"), ExecutorId::new(executor));
        self.state.check_executor_call(&framework, &executor, None, is_subscribe)
    }

    /// Opens an event stream of an executor, which names these tasks and repeats these updates.
    pub(crate) fn subscribe(
        &mut self,
        executor: &str,
        tasks: &[&str],
        updates: Vec<v1::TaskStatus>,
    ) -> ConnectionId {
        assert_eq!(self.check(executor, true), Ok(()));
        let connection = ConnectionId(self.next_id());
        let unacknowledged = v1::executor::call::Subscribe {
            unacknowledged_tasks: tasks.iter().map(|id| task(id)).collect(),
            unacknowledged_updates: updates
                .into_iter()
                .map(|status| v1::executor::call::Update { status })
                .collect(),
        };
        self.step(Event::ExecutorSubscribed {
            connection,
            framework: "F".into(),
            executor: executor.into(),
            unacknowledged: Box::new(unacknowledged),
        });
        connection
    }

    /// Sends a status update of an executor; returns it.
    pub(crate) fn update(&mut self, executor: &str, task: &str, state: v1::TaskState) -> v1::TaskStatus {
        let uuid = u128::from(self.next_id()).to_be_bytes().to_vec();
        let mut status = v1::TaskStatus {
            task_id: v1::TaskId { value: task.to_owned() },
            uuid: Some(uuid.into()),
            ..Default::default()
        };
        status.set_state(state);
        status.set_source(v1::task_status::Source::Executor);
        self.send_update(executor, status.clone());
        status
    }

    pub(crate) fn send_update(&mut self, executor: &str, status: v1::TaskStatus) {
        assert_eq!(self.check(executor, false), Ok(()));
        let (framework, executor, status) = ("F".into(), executor.into(), Box::new(status));
        self.step(Event::ExecutorUpdate { framework, executor, status });
    }

    /// Acknowledges all status updates, as a scheduler does.
    pub(crate) fn acknowledge_all(&mut self) {
        let mut acknowledged = 0;
        while acknowledged < self.sent.len() {
            let status = self.sent[acknowledged].clone();
            acknowledged += 1;
            self.acknowledge_status(status);
        }
    }

    /// Kills the agent's process, and starts it again. Containers go on, and writes that wait are lost.
    pub(crate) fn restart(&mut self, rebooted: bool) {
        let mut agent = settings().info;
        agent.id = Some(v1::AgentId { value: "A-S0".to_owned() });
        if rebooted {
            self.containers.clear();
        }
        let client_runs = self.launched.iter().filter(|run| run.is_of_client());
        let found = Recovered {
            agent: Some(agent),
            rebooted,
            frameworks: self.written.clone(),
            containers: self.containers.clone(),
            strays: client_runs.map(|run| (self.now.wall, run.clone())).collect(),
            ..Default::default()
        };
        self.writes.clear();
        self.state = State::new(settings(), self.next_id());
        self.step(Event::Recovered(Box::new(found)));
        self.join();
    }
}
