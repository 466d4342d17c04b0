//! Runs an agent's logic with a fake clock, disk and master, and records each effect as one line.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use model::{ContainerId, FrameworkId, Moment, Resources, Role};
use wire::link::from_agent;
use wire::link::from_master::Body;
use wire::{link, v1};

use super::describe::{describe_event, describe_message, describe_write};
use crate::logic::{
    ContainerExit, ContainerState, Effect, Event, ExitStatus, KillCause, LinkId, Recovered,
    RecoveredFramework, RunId, Settings, State, Ticket, Write,
};
use crate::service::MemoryStore;

/// The agent, its clock, and its effects.
pub(crate) struct World {
    pub(crate) state: State,
    pub(crate) now: Moment,
    pub(crate) link: LinkId,
    /// Requested checkpoint writes without a result yet.
    pub(crate) writes: Vec<(Ticket, Write)>,
    /// Launched runs, in order.
    pub(crate) launched: Vec<Arc<RunId>>,
    /// Sent status updates, in order.
    pub(crate) sent: Vec<link::Status>,
    /// The last registration message.
    pub(crate) hello: Option<from_agent::Body>,
    /// Complete checkpoint writes at once.
    pub(crate) disk: bool,
    /// What a restarted agent finds on disk.
    pub(crate) written: BTreeMap<FrameworkId, RecoveredFramework>,
    /// Containers that run, or of which the exit record is left.
    pub(crate) containers: BTreeMap<ContainerId, ContainerState>,
    /// Executors for which the master has set resources aside.
    pub(crate) counted: BTreeSet<String>,
    /// Number of restarts, launches and connections so far, for new ids.
    pub(crate) last_id: u64,
    log: String,
}

pub(crate) fn settings() -> Settings {
    let total = model::resources::parse("cpus:4;mem:1024;ports:[31000-31009]", &Role::star()).unwrap();
    Settings {
        info: v1::AgentInfo {
            hostname: "a1".to_owned(),
            port: Some(5051),
            resources: total.to_wire(),
            ..Default::default()
        },
        total,
        address: "10.0.0.1:5051".to_owned(),
        host_ip: "10.0.0.1".to_owned(),
        version: "1.0.0".to_owned(),
        release: String::new(),
        capabilities: vec!["MULTI_ROLE".to_owned()],
        incarnation: "i1".to_owned(),
        reconfiguration: crate::logic::Reconfiguration::Equal,
        has_host_id: false,
        registration_backoff: Duration::from_secs(1),
        executor_registration_timeout: Duration::from_secs(60),
        executor_reregistration_timeout: Duration::from_secs(2),
        shutdown_grace: Duration::from_secs(5),
        docker_stop_timeout: Duration::ZERO,
        last_acknowledgements: Duration::from_secs(5),
        gc_delay: Duration::from_secs(1000),
        gc_disk_headroom: 0.1,
        max_completed_frameworks: 2,
        max_completed_executors: 2,
    }
}

pub(crate) fn framework(id: &str, checkpoint: bool) -> v1::FrameworkInfo {
    v1::FrameworkInfo {
        user: "u".to_owned(),
        name: id.to_owned(),
        id: Some(v1::FrameworkId { value: id.to_owned() }),
        checkpoint: Some(checkpoint),
        ..Default::default()
    }
}

pub(crate) fn with_killing(mut info: v1::FrameworkInfo) -> v1::FrameworkInfo {
    let mut capability = v1::framework_info::Capability::default();
    capability.set_type(v1::framework_info::capability::Type::TaskKillingState);
    info.capabilities.push(capability);
    info
}

pub(crate) fn task(id: &str) -> v1::TaskInfo {
    let resources: Resources = model::resources::parse("cpus:1;mem:64", &Role::star()).unwrap();
    v1::TaskInfo {
        name: id.to_owned(),
        task_id: v1::TaskId { value: id.to_owned() },
        agent_id: v1::AgentId { value: "A-S0".to_owned() },
        resources: resources.to_wire(),
        command: Some(v1::CommandInfo { value: Some("true".to_owned()), ..Default::default() }),
        ..Default::default()
    }
}

pub(crate) const FINISHED: ContainerExit =
    ContainerExit { status: ExitStatus::Code(0), shortage: None, killed: None };
pub(crate) const TERMINATED: ContainerExit =
    ContainerExit { status: ExitStatus::Signal(15), shortage: None, killed: Some(KillCause::Requested) };

impl World {
    /// An agent that has recovered `found`.
    pub(crate) fn recovered(found: Recovered) -> World {
        World::with(settings(), found)
    }

    /// The same, with other settings.
    pub(crate) fn with(settings: Settings, found: Recovered) -> World {
        let mut world = World {
            state: State::new(settings, 1),
            now: Moment::from_micros(1_000_000_000),
            link: LinkId(0),
            writes: Vec::new(),
            launched: Vec::new(),
            sent: Vec::new(),
            hello: None,
            disk: true,
            written: BTreeMap::new(),
            containers: BTreeMap::new(),
            counted: BTreeSet::new(),
            last_id: 0,
            log: String::new(),
        };
        world.step(Event::Recovered(Box::new(found)));
        world
    }

    /// A new agent that has registered as A-S0.
    pub(crate) fn registered() -> World {
        let mut world = World::recovered(Recovered::default());
        world.join();
        world.take_log();
        world
    }

    /// Establishes a link and registers.
    pub(crate) fn join(&mut self) {
        self.link = LinkId(self.link.0 + 1);
        self.step(Event::LinkUp { link: self.link });
        assert!(self.hello.is_some(), "it registers at once");
        self.accept_registration();
    }

    pub(crate) fn accept_registration(&mut self) {
        self.receive(link::Registered {
            agent_id: "A-S0".to_owned(),
            master_id: "M".to_owned(),
            ping_timeout_seconds: 75.0,
            protocol: link::PROTOCOL_VERSION,
            level: link::LEVEL,
            kept_roots: None,
        });
    }

    pub(crate) fn receive(&mut self, body: impl Into<Body>) {
        self.receive_at(1, body);
    }

    pub(crate) fn receive_at(&mut self, epoch: u64, body: impl Into<Body>) {
        let body = Box::new(body.into());
        self.step(Event::MasterMessage { link: self.link, epoch, body });
    }

    pub(crate) fn run(&mut self, framework: &v1::FrameworkInfo, task: v1::TaskInfo) {
        let (framework, task) = (Some(framework.clone()), Some(task));
        self.receive(link::RunTask { framework, task, ..Default::default() });
    }

    pub(crate) fn kill(&mut self, task: &str, grace: Option<f64>) {
        self.receive(link::KillTask {
            framework_id: "F".to_owned(),
            task_id: task.to_owned(),
            grace_period_seconds: grace,
            ..Default::default()
        });
    }

    /// Acknowledges the last sent status.
    pub(crate) fn acknowledge(&mut self) {
        let last = self.sent.last().expect("something was sent").clone();
        self.acknowledge_status(last);
    }

    pub(crate) fn acknowledge_status(&mut self, sent: link::Status) {
        let status = sent.status.expect("a status");
        self.receive(link::Acknowledge {
            framework_id: sent.framework_id,
            task_id: status.task_id.value,
            uuid: status.uuid.unwrap_or_default(),
            launch_id: sent.launch_id,
        });
    }

    pub(crate) fn container(&self) -> ContainerId {
        self.launched.last().expect("something was launched").container.clone()
    }

    pub(crate) fn prepared(&mut self) {
        let container = self.container();
        self.step(Event::ContainerPrepared { container });
    }

    pub(crate) fn started(&mut self) {
        let container = self.container();
        self.step(Event::ContainerStarted { container, pid: 42 });
    }

    pub(crate) fn exited(&mut self, exit: ContainerExit) {
        let container = self.container();
        self.step(Event::ContainerExited { container, exit });
    }

    /// A running task t of framework F whose updates are all acknowledged.
    pub(crate) fn running(checkpoint: bool) -> World {
        let mut world = World::registered();
        world.run(&framework("F", checkpoint), task("t"));
        world.started();
        world.acknowledge();
        world.acknowledge();
        world.take_log();
        world
    }

    /// Completes the oldest checkpoint write.
    pub(crate) fn saved(&mut self, outcome: Result<(), String>) {
        let (ticket, write) = self.writes.remove(0);
        if outcome.is_ok() {
            MemoryStore::apply(&mut self.written, self.now.wall, &write);
        }
        self.step(Event::Checkpointed { ticket, outcome });
    }

    /// Advances the clock, and sends a tick whenever one is due.
    pub(crate) fn pass(&mut self, seconds: f64) {
        let end = self.now.after(Duration::from_secs_f64(seconds));
        while let Some(due) = self.state.next_wakeup().filter(|due| *due <= end) {
            self.now = self.now.after(due.since(self.now));
            self.step(Event::Tick);
            assert!(self.state.next_wakeup() != Some(due), "it does not ask for the same moment again");
        }
        self.now = end;
    }

    pub(crate) fn step(&mut self, event: Event) {
        let mut effects = Vec::new();
        self.state.step(self.now, event, &mut effects);
        for effect in effects {
            self.note(&effect);
            match effect {
                Effect::Checkpoint { ticket, write } if !self.disk => self.writes.push((ticket, write)),
                Effect::Checkpoint { ticket, write } => {
                    MemoryStore::apply(&mut self.written, self.now.wall, &write);
                    self.step(Event::Checkpointed { ticket, outcome: Ok(()) });
                }
                Effect::Launch(launch) => {
                    self.containers.insert(launch.run.container.clone(), ContainerState::Running);
                    self.launched.push(launch.run.clone());
                }
                Effect::Destroy { container } => drop(self.containers.remove(&container)),
                Effect::ToMaster { body, .. } => match *body {
                    from_agent::Body::Status(status) => self.sent.push(status),
                    from_agent::Body::ExecutorEnded(ended) => {
                        self.counted.remove(&ended.executor_id);
                    }
                    from_agent::Body::NetworkNeeds(_) => {}
                    other => self.hello = Some(other),
                },
                _ => {}
            }
        }
    }

    fn note(&mut self, effect: &Effect) {
        let line = match effect {
            Effect::ToMaster { body, .. } => describe_message(body),
            Effect::Checkpoint { write, .. } => format!("write {}", describe_write(write)),
            Effect::Launch(launch) => format!("launch {} grace {:?}", launch.run.task, launch.grace),
            Effect::Reattach { run, .. } => format!("reattach {}", run.task),
            Effect::Kill { container, grace } => format!("kill {} grace {grace:?}", self.name(container)),
            Effect::Evict { container, grace } => format!("evict {} {grace:?}", self.name(container)),
            Effect::Destroy { container } => format!("destroy {}", self.name(container)),
            Effect::Release { container } => format!("release {}", self.name(container)),
            Effect::DeleteSandbox { container } => format!("delete sandbox of {}", self.name(container)),
            Effect::Collect { run } => format!("collect {}", run.task),
            Effect::Resize { container, resources, .. } => {
                format!("resize {} {resources}", self.name(container))
            }
            Effect::ToExecutor { connection, event } => {
                format!("to executor {}: {}", connection.0, describe_event(event))
            }
            Effect::CloseExecutor { connection } => format!("close executor {}", connection.0),
            Effect::AssignNetworks(message) => format!("assign networks {}", message.sequence),
            Effect::SetVirtualAddresses(message) => {
                format!("set {} virtual addresses in {}", message.addresses.len(), message.range)
            }
            Effect::Warn(text) => format!("warn {text}"),
            Effect::Exit { clean, why } => format!("exit clean={clean} {why}"),
            other => format!("{other:?}"),
        };
        writeln!(self.log, "{line}").expect("a string takes all");
    }

    /// The name of a container's task, since container ids are random.
    fn name(&self, container: &ContainerId) -> String {
        let run = self.launched.iter().find(|run| run.container == *container);
        run.map_or_else(|| container.to_string(), |run| run.task.to_string())
    }

    /// Takes the recorded effects since the last call.
    pub(crate) fn take_log(&mut self) -> String {
        std::mem::take(&mut self.log)
    }

    pub(crate) fn log(&self) -> &str {
        &self.log
    }

    pub(crate) fn framework_is_live(&self, id: &str) -> bool {
        self.state.view().frameworks.contains_key(&FrameworkId::new(id))
    }
}
