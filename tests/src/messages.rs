//! Converts between link messages and the events of the master's logic, as the services do, and builds messages for
//! tests.

use std::iter::repeat;
use std::sync::Arc;

use master::logic::{
    AgentRegistration, AgentReport, Event, LaunchId, LinkId, ReportedExecutor, ReportedTask,
};
use model::problems::Unreadiness;
use model::{AgentId, ExecutorId, FrameworkId, Milli, Resource, Resources, TaskState};
use wire::link::from_agent::Body;
use wire::{link, v1};

/// Converts an agent's message to an event of the master.
pub fn event_of(link: LinkId, body: Body) -> Event {
    match body {
        Body::Register(m) => {
            let info = m.agent.expect("agents send their description");
            let mut registration = registration(info, m.version, m.address, m.capabilities, m.incarnation);
            registration.problem = Unreadiness::from_link(m.problem, m.is_disk_full);
            registration.level = link::agent_level(m.level, &m.release);
            add_checkpointed(&mut registration, &m.checkpointed_resources);
            Event::AgentRegisters { link, registration: registration.into() }
        }
        Body::Reregister(m) => {
            let info = m.agent.expect("agents send their description");
            let agent = AgentId::from(info.id.as_ref().expect("an agent that comes back has an id"));
            let mut registration = registration(info, m.version, m.address, m.capabilities, m.incarnation);
            registration.problem = Unreadiness::from_link(m.problem, m.is_disk_full);
            registration.level = link::agent_level(m.level, &m.release);
            add_checkpointed(&mut registration, &m.checkpointed_resources);
            let report = AgentReport {
                registration,
                tasks: reported(m.tasks, m.launch_ids),
                executors: m.executors.into_iter().map(reported_executor).collect(),
                frameworks: m.frameworks.into_iter().map(Arc::new).collect(),
                completed: reported(m.completed, m.completed_launch_ids),
                operations: m.operations,
            };
            Event::AgentReregisters { link, agent, report: report.into() }
        }
        Body::Status(m) => {
            let latest_state = m.latest_state().into();
            let status = Box::new(m.status.expect("a status update has a status"));
            let (framework, end_reason) = (FrameworkId::new(m.framework_id), m.end_reason);
            let launch = LaunchId::parse(&m.launch_id);
            Event::TaskUpdate { link, framework, launch, status, latest_state, end_reason }
        }
        Body::ExecutorEnded(m) => {
            let (framework, executor) = (FrameworkId::new(m.framework_id), ExecutorId::new(m.executor_id));
            Event::ExecutorEnded { link, framework, executor, status: m.status }
        }
        Body::ExecutorMessage(m) => {
            let (framework, executor) = (FrameworkId::new(m.framework_id), ExecutorId::new(m.executor_id));
            Event::ExecutorMessage { link, framework, executor, data: m.data }
        }
        Body::History(m) => {
            let completed = reported(m.completed, Vec::new());
            Event::AgentHistory { link, agent: AgentId::new(m.agent_id), completed }
        }
        Body::NetworkNeeds(m) => Event::NetworkNeeds { link, needs: m.into() },
        Body::Pong(m) => Event::Pong { link, problem: Unreadiness::from_link(m.problem, m.is_disk_full) },
        Body::OperationDone(m) => {
            let uuid = (*m.operation_uuid).try_into().expect("a uuid has 16 bytes");
            Event::OperationDone {
                link,
                uuid,
                status: Box::new(m.status.expect("an operation ends with a status")),
            }
        }
        Body::Heartbeat(_) | Body::Grants(_) => Event::LinkSilence { link, since: None },
        Body::ImageStatus(m) => Event::ImageStatus { link, status: m.into() },
        Body::HeldVolumes(m) => Event::VolumesHeld { link, report: Box::new(m) },
        Body::HeldImages(m) => Event::ImagesHeld { link, images: master::logic::HeldImages::new(&m.names) },
        Body::ToTracker(m) => {
            Event::ToTracker { link, message: m.body.expect("a message has a body").into() }
        }
        Body::TeamDiskUsage(m) => Event::TeamDiskUsage { link, usage: m.into() },
        Body::Unregister(_) => Event::AgentUnregisters { link },
    }
}

fn registration(
    mut info: v1::AgentInfo,
    version: String,
    address: String,
    capabilities: Vec<String>,
    incarnation: String,
) -> AgentRegistration {
    let total = Resources::from_wire(&info.resources).expect("agents have valid resources");
    info.id = None;
    AgentRegistration {
        version,
        info,
        total,
        address,
        is_located: false,
        capabilities,
        level: link::LEVEL,
        release: String::new(),
        incarnation,
        proof: Default::default(),
        problem: None,
    }
}

fn add_checkpointed(registration: &mut AgentRegistration, messages: &[v1::Resource]) {
    let checkpointed = Resources::from_wire(messages).expect("agents have valid resources");
    registration.total =
        registration.total.with_checkpointed(&checkpointed).expect("they fit into the total");
}

/// Converts tasks with their launch ids, which agents of level 0 may not send.
fn reported(tasks: Vec<v1::Task>, launches: Vec<String>) -> Vec<ReportedTask> {
    let launches = launches.iter().map(|launch| LaunchId::parse(launch)).chain(repeat(None));
    let convert = |(task, launch): (v1::Task, Option<LaunchId>)| {
        let resources = Resources::from_wire(&task.resources).expect("tasks have valid resources");
        let unacknowledged =
            task.status_update_state.is_some().then(|| TaskState::from(task.status_update_state()));
        ReportedTask::new(task, launch, resources, unacknowledged)
    };
    tasks.into_iter().zip(launches).map(convert).collect()
}

fn reported_executor(message: link::Executor) -> ReportedExecutor {
    let info = message.executor.expect("agents describe their executors");
    ReportedExecutor {
        framework: FrameworkId::new(message.framework_id),
        id: ExecutorId::from(&info.executor_id),
        resources: Resources::from_wire(&info.resources).expect("executors have valid resources"),
        info,
    }
}

/// Parses resources.
pub fn resources(text: &str) -> Resources {
    model::resources::parse(text, &model::Role::star()).expect("tests write valid resources")
}

/// A command task.
pub fn task(id: &str, agent: &AgentId, cpus: i64, mem: i64) -> v1::TaskInfo {
    let resources: Resources = [
        Resource::scalar("cpus", Milli::from_millis(cpus)),
        Resource::scalar("mem", Milli::from_millis(mem * 1000)),
    ]
    .into_iter()
    .collect();
    v1::TaskInfo {
        name: id.to_owned(),
        task_id: v1::TaskId { value: id.to_owned() },
        agent_id: agent.into(),
        resources: resources.to_wire(),
        command: Some(v1::CommandInfo { value: Some("true".to_owned()), ..Default::default() }),
        ..Default::default()
    }
}

/// The description of a port of a task, with a label that asks for a VIP, such as `/web:80`.
pub fn discovery(label: &str, number: u32) -> v1::DiscoveryInfo {
    let label = v1::Label { key: "VIP_0".to_owned(), value: Some(label.to_owned()) };
    let labels = Some(v1::Labels { labels: vec![label] });
    let port = v1::Port { number, protocol: Some("tcp".to_owned()), labels, ..Default::default() };
    v1::DiscoveryInfo { ports: Some(v1::Ports { ports: vec![port] }), ..Default::default() }
}

/// A LAUNCH of these tasks.
pub fn launch(task_infos: Vec<v1::TaskInfo>) -> v1::offer::Operation {
    let mut operation = v1::offer::Operation::default();
    operation.set_type(v1::offer::operation::Type::Launch);
    operation.launch = Some(v1::offer::operation::Launch { task_infos });
    operation
}

/// A LAUNCH_GROUP of these tasks.
pub fn launch_group(executor: v1::ExecutorInfo, tasks: Vec<v1::TaskInfo>) -> v1::offer::Operation {
    let mut operation = v1::offer::Operation::default();
    operation.set_type(v1::offer::operation::Type::LaunchGroup);
    let task_group = v1::TaskGroupInfo { tasks };
    operation.launch_group = Some(v1::offer::operation::LaunchGroup { executor, task_group });
    operation
}

/// A framework with these capabilities.
pub fn framework_info(
    name: &str,
    capabilities: &[v1::framework_info::capability::Type],
) -> v1::FrameworkInfo {
    v1::FrameworkInfo {
        user: "nobody".to_owned(),
        name: name.to_owned(),
        checkpoint: Some(true),
        capabilities: capabilities
            .iter()
            .map(|&c| v1::framework_info::Capability { r#type: Some(c.into()) })
            .collect(),
        ..Default::default()
    }
}
