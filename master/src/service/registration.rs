//! Validation of an agent's registration, the first message of its link. An agent with an invalid description is
//! refused.

use std::iter::repeat;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
use model::problems::Unreadiness;
use model::{AgentId, ExecutorId, FrameworkId, Resources, TaskState};
use security::Certificate;
use wire::link::from_agent::Body;
use wire::link::{self, ProtocolVersionError, Register, Reregister};
use wire::v1;

use super::shared_descriptions::{decode_first, decode_task};
use crate::logic::{
    AgentRegistration, AgentReport, LaunchId, PeerAuthentication, ReportedExecutor, ReportedTask,
};

const MAX_TEXT: usize = 255;
const MAX_PROBLEM: usize = 1000;
const MAX_ATTRIBUTES: usize = 1000;
const MAX_CAPABILITIES: usize = 100;
/// Maximum size of an agent's info. It must fit into one record of the registry, which may be in ZooKeeper.
const MAX_INFO: usize = 256 << 10;

/// Registration of an agent, validated.
#[derive(Debug)]
pub struct RegistrationMessage {
    pub agent: Option<AgentId>,
    pub report: Box<AgentReport>,
    /// Highest epoch of the masters that the agent has followed.
    pub epoch: u64,
}

#[derive(Debug, thiserror::Error)]
pub enum RegistrationError {
    #[error("the first message must be a registration")]
    NoRegistration,
    #[error("the registration is malformed: {0}")]
    Malformed(#[from] prost::DecodeError),
    /// The agent's protocol version is not supported.
    #[error(transparent)]
    Protocol(#[from] ProtocolVersionError),
    #[error("the registration has no {0}")]
    Missing(&'static str),
    #[error("the registration's {what}: {why}")]
    Invalid { what: &'static str, why: String },
}

fn invalid(what: &'static str, why: impl ToString) -> RegistrationError {
    RegistrationError::Invalid { what, why: why.to_string() }
}

/// Decodes and validates the first message of a link.
pub fn parse(bytes: &[u8]) -> Result<RegistrationMessage, RegistrationError> {
    let (body, tasks) = decode_first(bytes)?;
    match body {
        Some(Body::Register(message)) => register(message),
        Some(Body::Reregister(message)) => reregister(message, &tasks),
        _ => Err(RegistrationError::NoRegistration),
    }
}

/// Returns the names in an agent's certificate. The certificate must be valid for the address that the agent reports,
/// unless the agent connects from there. Otherwise an agent could report the address of another one and keep that one
/// out (threats M5).
pub fn certificate_names(
    certificate: &Certificate,
    from: IpAddr,
    address: &str,
) -> Result<Vec<String>, RegistrationError> {
    let address = address.parse::<SocketAddr>().map_err(|why| invalid("address", why))?.ip();
    if from.to_canonical() != address.to_canonical() && !certificate.is_for(address) {
        let why = format!("the agent connects from {from}, and its certificate is not valid for {address}");
        return Err(invalid("address", why));
    }
    Ok(certificate.names(address))
}

/// Replaces a loopback address, which is useless for other hosts and the same on each of them, with the address that
/// the agent connects `from`, unless that belongs to this host.
pub fn locate(registration: &mut AgentRegistration, from: IpAddr, is_local: impl Fn(IpAddr) -> bool) {
    let Ok(reported) = registration.address.parse::<SocketAddr>() else { return };
    let from = from.to_canonical();
    if !(reported.ip().is_loopback() || reported.ip().is_unspecified()) || is_local(from) {
        return;
    }
    registration.address = SocketAddr::new(from, reported.port()).to_string();
    registration.is_located = true;
    let name = &mut registration.info.hostname;
    if *name == "localhost" || *name == reported.ip().to_string() {
        *name = from.to_string();
    }
}

fn register(message: Register) -> Result<RegistrationMessage, RegistrationError> {
    link::check_protocol(message.protocol)?;
    let report = AgentReport::new(new_registration(message)?).into();
    Ok(RegistrationMessage { agent: None, report, epoch: 0 })
}

/// Validates a re-registration. `tasks` are its tasks, still encoded, in the order of its launch ids.
fn reregister(message: Reregister, tasks: &[&[u8]]) -> Result<RegistrationMessage, RegistrationError> {
    link::check_protocol(message.protocol)?;
    let info = message.agent.as_ref().ok_or(RegistrationError::Missing("agent info"))?;
    let id: AgentId = info.id.as_ref().ok_or(RegistrationError::Missing("agent id"))?.into();
    id.check().map_err(|why| invalid("agent id", why))?;

    let registration = new_registration(Register {
        version: message.version,
        release: message.release,
        agent: message.agent,
        address: message.address,
        capabilities: message.capabilities,
        checkpointed_resources: message.checkpointed_resources,
        incarnation: message.incarnation,
        protocol: message.protocol,
        problem: message.problem,
        is_disk_full: message.is_disk_full,
        level: message.level,
        ..Register::default()
    })?;

    let launches = launch_ids(message.launch_ids);
    let tasks = tasks.iter().zip(launches).map(|(task, launch)| {
        let (instance_fields, info) = decode_task(task)?;
        reported(instance_fields, launch, &id).map(|task| ReportedTask { info, ..task })
    });
    let report = AgentReport {
        registration,
        tasks: tasks.collect::<Result<_, _>>()?,
        executors: message.executors.into_iter().map(executor).collect::<Result<_, _>>()?,
        frameworks: message.frameworks.into_iter().map(framework).collect::<Result<_, _>>()?,
        completed: ended(message.completed, message.completed_launch_ids, &id),
        operations: message
            .operations
            .into_iter()
            .map(|finished| operation(finished, &id))
            .collect::<Result<_, _>>()?,
    };
    Ok(RegistrationMessage { agent: Some(id), report: report.into(), epoch: message.epoch })
}

/// Parses the launch ids of a list of tasks. Agents of level 0 may send none.
fn launch_ids(texts: Vec<String>) -> impl Iterator<Item = Option<LaunchId>> {
    texts.into_iter().map(|text| LaunchId::parse(&text)).chain(repeat(None))
}

pub(super) fn history(message: link::History) -> Result<(AgentId, Vec<ReportedTask>), RegistrationError> {
    let agent = AgentId::from(message.agent_id.as_str());
    agent.check().map_err(|why| invalid("agent id", why))?;
    // The master identifies these tasks by the UUIDs of their statuses.
    let completed = ended(message.completed, Vec::new(), &agent);
    Ok((agent, completed))
}

/// Validates terminal tasks. They are only displayed, so invalid ones are skipped and the agent is not refused.
fn ended(tasks: Vec<v1::Task>, launches: Vec<String>, agent: &AgentId) -> Vec<ReportedTask> {
    let tasks = tasks.into_iter().take(link::MAX_COMPLETED).zip(launch_ids(launches));
    tasks.filter_map(|(task, launch)| reported(task, launch, agent).ok()).collect()
}

/// Gives the total of an agent its dynamic reservations and persistent volumes.
fn with_checkpointed(total: &Resources, messages: &[v1::Resource]) -> Result<Resources, RegistrationError> {
    let what = "checkpointed resources";
    let checkpointed = Resources::from_wire(messages).map_err(|why| invalid(what, why))?;
    total.with_checkpointed(&checkpointed).map_err(|resource| {
        let resource = resource.mesos_text();
        invalid(what, format!("{resource} is not a reservation or volume within the agent's resources"))
    })
}

/// Validates a finished operation, and copies it out of the received message.
fn operation(message: v1::Operation, agent: &AgentId) -> Result<v1::Operation, RegistrationError> {
    let what = "operation";
    if message.uuid.value.len() != 16 || message.agent_id.as_ref().map(AgentId::from).as_ref() != Some(agent)
    {
        return Err(invalid(what, "it has no UUID of 16 bytes, or names another agent"));
    }
    let status = operation_status(message.latest_status).map_err(|why| invalid(what, why))?;
    let uuid = v1::Uuid { value: Bytes::copy_from_slice(&message.uuid.value) };
    Ok(v1::Operation { uuid, statuses: vec![status.clone()], latest_status: status, ..message })
}

/// Validates the status with which an operation has finished on its agent.
pub(super) fn operation_status(mut status: v1::OperationStatus) -> Result<v1::OperationStatus, &'static str> {
    use v1::OperationState::{OperationFailed, OperationFinished};
    let has_ended = matches!(status.state(), OperationFinished | OperationFailed);
    let uuid = status.uuid.as_mut().filter(|uuid| has_ended && uuid.value.len() == 16);
    let uuid = uuid.ok_or("a status of an operation that has not finished, or without a UUID of 16 bytes")?;
    uuid.value = Bytes::copy_from_slice(&uuid.value);
    status.message = status.message.map(shorten);
    Ok(status)
}

/// Validates an agent's description. `proof` and `is_located` are set later, from its connection.
fn new_registration(message: Register) -> Result<AgentRegistration, RegistrationError> {
    let Register { version, agent, address, capabilities, incarnation, .. } = message;
    let info = agent.ok_or(RegistrationError::Missing("agent info"))?;
    for (what, text) in [("version", &version), ("hostname", &info.hostname), ("incarnation", &incarnation)] {
        if text.is_empty() || text.len() > MAX_TEXT || text.chars().any(char::is_control) {
            return Err(invalid(what, "empty, too long or with control characters"));
        }
    }
    address.parse::<SocketAddr>().map_err(|_| invalid("address", "expected ip:port"))?;
    if capabilities.len() > MAX_CAPABILITIES || capabilities.iter().any(|name| name.len() > MAX_TEXT) {
        return Err(invalid("capabilities", "too many or too long"));
    }
    if info.attributes.len() > MAX_ATTRIBUTES || info.attributes.iter().any(|a| a.name.len() > MAX_TEXT) {
        return Err(invalid("attributes", "too many or too long"));
    }
    let length = prost::Message::encoded_len(&info);
    if length > MAX_INFO {
        let why = format!("{length} bytes exceed the registry's limit of {MAX_INFO}");
        return Err(invalid("description", why));
    }

    let total = Resources::from_wire(&info.resources).map_err(|why| invalid("resources", why))?;
    if total.iter().any(|resource| resource.kind.allocated_to.is_some()) {
        return Err(invalid("resources", "total resources must not be allocated to a role"));
    }

    Ok(AgentRegistration {
        version,
        level: link::agent_level(message.level, &message.release),
        release: shorten(message.release),
        info,
        total: with_checkpointed(&total, &message.checkpointed_resources)?,
        address,
        is_located: false,
        capabilities,
        incarnation,
        proof: PeerAuthentication::default(),
        problem: Unreadiness::from_link(message.problem.map(shorten), message.is_disk_full),
    })
}

/// Shortens a text from an agent for pages and logs.
pub(super) fn shorten(mut text: String) -> String {
    text.truncate(text.floor_char_boundary(MAX_PROBLEM));
    text
}

/// Copies the UUID of a status. After decoding it is a slice of the received message, and would keep all of that in
/// memory.
pub(super) fn detach(status: &mut v1::TaskStatus) {
    if let Some(uuid) = &mut status.uuid {
        *uuid = Bytes::copy_from_slice(uuid);
    }
}

/// Validates a task that an agent reports, and strips its secrets and the data of its statuses.
fn reported(
    mut task: v1::Task,
    launch: Option<LaunchId>,
    agent: &AgentId,
) -> Result<ReportedTask, RegistrationError> {
    let what = "task";
    model::ids::check(&task.task_id.value).map_err(|why| invalid(what, why))?;
    model::ids::check(&task.framework_id.value).map_err(|why| invalid(what, why))?;
    let id = task.task_id.value.as_str();
    if task.agent_id.value != agent.as_str() {
        return Err(invalid(what, format!("'{id}' names another agent")));
    }
    let state = |number: i32| v1::TaskState::try_from(number).map(TaskState::from);
    state(task.state).map_err(|_| invalid(what, format!("'{id}' has an unknown state")))?;
    let resources = allocated(what, id, &task.resources)?;

    for status in &mut task.statuses {
        detach(status);
        // Mesos: the master keeps statuses without their data.
        status.data = None;
    }
    // Agents redact secrets before they send tasks. The master doesn't rely on that.
    model::secrets::redact_task(&mut task);

    let unacknowledged = task.status_update_state.and_then(|number| state(number).ok());
    Ok(ReportedTask::new(task, launch, resources, unacknowledged))
}

/// Parses the resources of a task or executor, which must be allocated to one role.
fn allocated(
    what: &'static str,
    id: &str,
    resources: &[v1::Resource],
) -> Result<Resources, RegistrationError> {
    let resources = Resources::from_wire(resources).map_err(|why| invalid(what, format!("'{id}': {why}")))?;
    let mut roles = resources.iter().map(|resource| &resource.kind.allocated_to);
    let first = roles.next();
    // The first resource must have a role, and all others the same one.
    if first.is_some_and(|role| role.is_none()) || !roles.all(|role| Some(role) == first) {
        return Err(invalid(what, format!("'{id}' has resources that are not allocated to one role")));
    }
    Ok(resources)
}

fn executor(message: link::Executor) -> Result<ReportedExecutor, RegistrationError> {
    let what = "executor";
    let info = message.executor.ok_or(RegistrationError::Missing("executor info"))?;
    let framework = FrameworkId::from(&*message.framework_id);
    let id = ExecutorId::from(&info.executor_id);
    framework.check().and_then(|()| id.check()).map_err(|why| invalid(what, why))?;
    let resources = allocated(what, id.as_str(), &info.resources)?;
    Ok(ReportedExecutor { framework, id, info, resources })
}

fn framework(info: v1::FrameworkInfo) -> Result<Arc<v1::FrameworkInfo>, RegistrationError> {
    let id = info.id.as_ref().ok_or(RegistrationError::Missing("framework id"))?;
    model::ids::check(&id.value).map_err(|why| invalid("framework", why))?;
    Ok(Arc::new(info))
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use wire::link::FromAgent;

    use super::*;

    fn decoded(body: Body) -> (Bytes, Option<Body>) {
        let bytes: Bytes = FromAgent { body: Some(body) }.encode_to_vec().into();
        let message = FromAgent::decode(bytes.clone()).unwrap();
        (bytes, message.body)
    }

    #[test]
    fn loopback_addresses_are_replaced() {
        let located = |address: &str, hostname: &str, from: &str| {
            let agent = v1::AgentInfo { hostname: hostname.to_owned(), ..Default::default() };
            let register = Register {
                version: "1.12.0".to_owned(),
                agent: Some(agent),
                address: address.to_owned(),
                incarnation: "i".to_owned(),
                protocol: link::PROTOCOL_VERSION,
                ..Default::default()
            };
            let mut registration =
                parse(&FromAgent::from(register).encode_to_vec()).unwrap().report.registration;
            let is_local = |ip: IpAddr| ip.is_loopback() || ip.to_string() == "10.0.0.1";
            locate(&mut registration, from.parse().unwrap(), is_local);
            format!("{} {}", registration.address, registration.info.hostname)
        };
        for (address, hostname, from, expected) in [
            ("127.0.0.1:5051", "localhost", "10.0.0.2", "10.0.0.2:5051 10.0.0.2"),
            ("0.0.0.0:5051", "0.0.0.0", "::ffff:10.0.0.2", "10.0.0.2:5051 10.0.0.2"),
            ("127.0.0.1:5051", "web", "10.0.0.2", "10.0.0.2:5051 web"),
            ("10.0.0.9:5051", "localhost", "10.0.0.2", "10.0.0.9:5051 localhost"),
            ("127.0.0.1:5051", "localhost", "127.0.0.1", "127.0.0.1:5051 localhost"),
            ("127.0.0.1:5051", "localhost", "10.0.0.1", "127.0.0.1:5051 localhost"),
        ] {
            assert_eq!(located(address, hostname, from), expected);
        }
    }

    #[test]
    fn stored_statuses_do_not_keep_the_message_in_memory() {
        let status = v1::TaskStatus {
            uuid: Some(vec![7; 16].into()),
            data: Some(vec![0; 1 << 20].into()),
            ..Default::default()
        };
        let task = v1::Task {
            task_id: v1::TaskId { value: "t".to_owned() },
            framework_id: v1::FrameworkId { value: "f".to_owned() },
            agent_id: v1::AgentId { value: "a".to_owned() },
            statuses: vec![status.clone()],
            ..Default::default()
        };
        let agent =
            v1::AgentInfo { hostname: "h".to_owned(), id: Some(task.agent_id.clone()), ..Default::default() };
        let (bytes, _) = decoded(Body::Reregister(Reregister {
            version: "1.12.0".to_owned(),
            agent: Some(agent),
            address: "10.0.0.1:5051".to_owned(),
            incarnation: "i".to_owned(),
            tasks: vec![task],
            ..Default::default()
        }));
        let message = parse(&bytes).unwrap();
        assert_eq!(message.report.tasks[0].statuses[0].uuid.as_deref(), Some(&[7; 16][..]));
        assert!(bytes.is_unique(), "a row keeps the message in which it came");

        let (bytes, body) =
            decoded(Body::Status(link::Status { status: Some(status), ..Default::default() }));
        let Some(Body::Status(link::Status { status: Some(mut status), .. })) = body else { panic!() };
        detach(&mut status);
        status.data = None;
        assert!(bytes.is_unique(), "a status without its data keeps the message in which it came");
    }
}
