//! Texts of the master's effects in scenarios.

use std::time::Duration;

use master::logic::{
    Framework, NetworkChange, OfferOut, OperatorEvent, RegistryOperation, SchedulerEvent, VipChange,
};
use model::Resources;
use wire::link::from_master::Body;
use wire::link::{NetworkAssignment, VirtualAddress};
use wire::v1;

pub fn seconds(time: Duration) -> String {
    format!("{:.3}", time.as_secs_f64()).trim_end_matches('0').trim_end_matches('.').to_owned() + "s"
}

pub fn change_text(change: &RegistryOperation) -> String {
    match change {
        RegistryOperation::Admit(agent, _, _) => format!("admit {agent}"),
        RegistryOperation::Remove(agent) => format!("remove {agent}"),
        RegistryOperation::MarkUnreachable(agent, _) => format!("mark {agent} unreachable"),
        RegistryOperation::MarkGone(agent, _) => format!("mark {agent} gone"),
        RegistryOperation::Prune { unreachable, gone } => {
            format!("prune unreachable {unreachable:?} gone {gone:?}")
        }
        RegistryOperation::ChangeMaintenance(change) => crate::maintenance::change_text(change),
        RegistryOperation::ChangeRoles(changes) => changes
            .iter()
            .map(|(role, config)| format!("role {role}: {config}"))
            .collect::<Vec<_>>()
            .join("; "),
        RegistryOperation::ChangeNetworks(changes) => {
            changes.iter().map(network_change_text).collect::<Vec<_>>().join(", ")
        }
        RegistryOperation::ChangeSecret(change) => format!("change secret {}", change.path),
        RegistryOperation::ChangeVolumes(changes) => format!("change {} volumes", changes.records.len()),
        RegistryOperation::ChangeReplicas(changes) => format!("change {} replicas", changes.len()),
        RegistryOperation::SetStack(name, _) => format!("change the stack {name}"),
        RegistryOperation::SetRelease(key, _) => format!("change a release of the stack {}", key.stack),
        RegistryOperation::ChangeClaims(changes) => format!("change {} claims", changes.len()),
        RegistryOperation::SetGrants(grants) => format!("set grants {}", grants.version),
        RegistryOperation::ChangeVips(changes) => {
            changes.iter().map(address_change_text).collect::<Vec<_>>().join(", ")
        }
    }
}

fn address_change_text(change: &VipChange) -> String {
    let name = &change.name;
    let Some(kept) = &change.kept else { return format!("forget virtual address {name}") };
    let owner = kept.owner.as_ref().map(|owner| format!(" of {} with role {}", owner.framework, owner.role));
    let unused = if kept.unused_since.is_some() { ", unused" } else { "" };
    format!("virtual address {name}: {}{}{unused}", kept.address, owner.unwrap_or_default())
}

fn network_change_text(change: &NetworkChange) -> String {
    match change {
        NetworkChange::Create(name, network) => {
            format!("create network {name} {} vni {}", network.subnet, network.vni)
        }
        NetworkChange::Remove(name) => format!("remove network {name}"),
        NetworkChange::Assign { network, agent, member: None } => format!("{agent} leaves network {network}"),
        NetworkChange::Assign { network, agent, member: Some(member) } => {
            let blocks = member.blocks.iter().map(|block| format!(" {block}"));
            let chosen = member.chosen.iter().map(|address| format!(" {address}"));
            format!("{agent} in network {network}:{}", blocks.chain(chosen).collect::<String>())
        }
    }
}

fn assignment_text(assignment: &NetworkAssignment) -> String {
    let blocks = assignment.blocks.iter().map(|block| format!(" {}-{}", block.first, block.last));
    let chosen = assignment.chosen.iter().map(|address| format!(" {address}"));
    let peers = assignment.peers.iter().map(|peer| format!(" peer {peer}"));
    let refusals = assignment.refusals.iter().map(|refusal| {
        let address = if refusal.address.is_empty() { "a block" } else { &refusal.address };
        format!(" no {address} ({})", refusal.reason)
    });
    let all: String = blocks.chain(chosen).chain(peers).chain(refusals).collect();
    format!("{}:{all}", assignment.network)
}

fn virtual_address_text(entry: &VirtualAddress) -> String {
    let backends = entry.backends.iter().map(|backend| format!(" {backend}"));
    let draining = entry.draining.iter().map(|backend| format!(" draining {backend}"));
    let removed = entry.removed.then(|| " removed".to_owned());
    let all: String = backends.chain(draining).chain(removed).collect();
    format!("{}:{}/{}{all}", entry.address, entry.port, entry.protocol)
}

pub fn message_text(message: &Body) -> String {
    match message {
        Body::Registered(m) => format!("Registered {} ping timeout {} s", m.agent_id, m.ping_timeout_seconds),
        Body::Refused(m) => format!("Refused: {}", m.message),
        Body::RunTask(m) => {
            let task = m.task.as_ref().expect("a task");
            let uses = resources_text(&task.resources);
            format!("RunTask {} of {} {uses}", task.task_id.value, id_of(m.framework.as_ref()))
        }
        Body::RunTasks(m) => {
            let task_text =
                |task: &v1::TaskInfo| format!("{} {}", task.task_id.value, resources_text(&task.resources));
            let tasks = m.tasks.iter().map(task_text).collect::<Vec<_>>().join(" + ");
            let kind = if m.group { "group " } else { "" };
            let executor = m.executor.as_ref().expect("an executor");
            let id = &executor.executor_id.value;
            let executor = if m.new_executor {
                format!("new executor {id} {}", resources_text(&executor.resources))
            } else {
                format!("executor {id}")
            };
            format!("RunTasks {kind}{tasks} of {} in {executor}", id_of(m.framework.as_ref()))
        }
        Body::ShutdownExecutor(m) => format!("ShutdownExecutor {} of {}", m.executor_id, m.framework_id),
        Body::ExecutorMessage(m) => {
            let data = String::from_utf8_lossy(&m.data);
            format!("ExecutorMessage for {} of {}: {data}", m.executor_id, m.framework_id)
        }
        Body::KillTask(m) => {
            let grace = m.grace_period_seconds.map(|s| format!(" grace {s} s")).unwrap_or_default();
            format!("KillTask {} of {}{grace}", m.task_id, m.framework_id)
        }
        Body::Acknowledge(m) => format!("Acknowledge {} of {}", m.task_id, m.framework_id),
        Body::Ping(_) => "Ping".to_owned(),
        Body::UpdateFramework(m) => {
            format!("UpdateFramework {}", id_of(m.framework.as_ref()))
        }
        Body::ShutdownFramework(m) => format!("ShutdownFramework {}", m.framework_id),
        Body::ReconcileTasks(m) => format!("ReconcileTasks {} of {}", m.task_ids.join(" "), m.framework_id),
        Body::Shutdown(m) => format!("Shutdown: {}", m.message),
        Body::NetworkAssignments(m) => {
            let networks: Vec<String> = m.networks.iter().map(assignment_text).collect();
            format!("NetworkAssignments {} {}", m.sequence, networks.join(", "))
        }
        Body::VirtualAddresses(m) => {
            let kind = if m.complete { "all" } else { "changes" };
            let addresses: Vec<String> = m.addresses.iter().map(virtual_address_text).collect();
            format!("VirtualAddresses {kind} in {}: {}", m.range, addresses.join(", "))
        }
        Body::ApplyOperation(m) => {
            let operation = m.operation.as_ref().expect("an operation");
            format!("ApplyOperation {}", operation.info.r#type().as_str_name())
        }
        Body::AcknowledgeOperation(_) => "AcknowledgeOperation".to_owned(),
        Body::Drain(m) => if m.config.is_some() { "Drain" } else { "Drain is over" }.to_owned(),
        Body::Grants(_) => "Grants".to_owned(),
        Body::Services(_) => "Services".to_owned(),
        Body::Isolation(_) => "Isolation".to_owned(),
        Body::PullImage(m) => format!("PullImage {}", m.image),
        Body::WatchImages(_) => "WatchImages".to_owned(),
        Body::FromTracker(_) => "FromTracker".to_owned(),
        Body::KeptRoots(_) => "KeptRoots".to_owned(),
        Body::TeamDiskQuotas(_) => "TeamDiskQuotas".to_owned(),
        Body::TellHistory(_) => "TellHistory".to_owned(),
        Body::OpenTunnel(_) => "OpenTunnel".to_owned(),
    }
}

fn id_of(framework: Option<&v1::FrameworkInfo>) -> &str {
    framework.and_then(|framework| framework.id.as_ref()).map(|id| id.value.as_str()).expect("an id")
}

fn resources_text(resources: &[v1::Resource]) -> String {
    Resources::from_wire(resources).expect("valid").to_string()
}

pub fn operator_event_text(event: &OperatorEvent) -> String {
    match event {
        OperatorEvent::Subscribed => "SUBSCRIBED".to_owned(),
        OperatorEvent::Heartbeat => "HEARTBEAT".to_owned(),
        OperatorEvent::TaskAdded(task) => {
            format!(
                "TASK_ADDED {} of {} on {} {}",
                task.id,
                task.framework,
                task.agent,
                task.latest_state.name()
            )
        }
        OperatorEvent::TaskUpdated { framework, state, status } => {
            format!("TASK_UPDATED of {framework} to {}: {}", state.name(), status_text(status))
        }
        OperatorEvent::AgentAdded(agent) => format!("AGENT_ADDED {}", agent.facts.id),
        OperatorEvent::AgentChanged(_)
        | OperatorEvent::EndpointChanged(..)
        | OperatorEvent::EndpointRemoved(..) => "endpoints changed".to_owned(),
        OperatorEvent::AgentRemoved(agent) => format!("AGENT_REMOVED {agent}"),
        OperatorEvent::AgentLost(agent) => format!("AGENT_REMOVED {agent}, if they ask for lost agents"),
        OperatorEvent::FrameworkAdded(row) => format!("FRAMEWORK_ADDED {}", framework_text(row)),
        OperatorEvent::FrameworkUpdated(row) => format!("FRAMEWORK_UPDATED {}", framework_text(row)),
        OperatorEvent::FrameworkRemoved(row) => format!("FRAMEWORK_REMOVED {}", row.id),
    }
}

fn framework_text(row: &Framework) -> String {
    let connected = if row.stream.is_some() { "connected" } else { "not connected" };
    let roles: Vec<String> = row.roles.iter().map(ToString::to_string).collect();
    format!("{} {} roles {}, {connected}", row.id, row.info.name, roles.join(" "))
}

pub fn event_text(event: &SchedulerEvent) -> String {
    match event {
        SchedulerEvent::Subscribed { framework } => format!("SUBSCRIBED {framework}"),
        SchedulerEvent::Offers(offers) => {
            let offer_text = |o: &OfferOut| {
                let offer = &o.offer;
                let ids: Vec<_> = o.executors.iter().map(|id| id.as_str()).collect();
                let executors =
                    if ids.is_empty() { String::new() } else { format!(" with executors {}", ids.join(" ")) };
                let resources = offer.resources.allocated_to(None);
                let executors =
                    executors + if o.unavailability.is_some() { " with unavailability" } else { "" };
                format!("{} of {} for {}{executors}: {resources}", offer.id, offer.agent, offer.role)
            };
            format!("OFFERS {}", offers.iter().map(offer_text).collect::<Vec<_>>().join(" | "))
        }
        SchedulerEvent::Rescind(offer) => format!("RESCIND {offer}"),
        SchedulerEvent::InverseOffers(offers) => {
            let all: Vec<String> =
                offers.iter().map(|offer| format!("{} of {}", offer.id, offer.agent.id)).collect();
            format!("INVERSE_OFFERS {}", all.join(" | "))
        }
        SchedulerEvent::RescindInverseOffer(offer) => format!("RESCIND_INVERSE_OFFER {offer}"),
        SchedulerEvent::Update(status, _) => format!("UPDATE {}", status_text(status)),
        SchedulerEvent::UpdateOperation(status) => {
            let id = status.operation_id.as_ref().map_or("-", |id| id.value.as_str());
            format!("UPDATE_OPERATION_STATUS {id} {:?}: {}", status.state(), status.message())
        }
        SchedulerEvent::Message(message) => {
            let data = String::from_utf8_lossy(&message.data);
            format!("MESSAGE of {} on {}: {data}", message.executor_id.value, message.agent_id.value)
        }
        SchedulerEvent::Failure { agent, executor: None } => format!("FAILURE {agent}"),
        SchedulerEvent::Failure { agent, executor: Some((executor, status)) } => {
            format!("FAILURE of {executor} on {agent}: status {status}")
        }
        SchedulerEvent::Error(message) => format!("ERROR {message}"),
        SchedulerEvent::Heartbeat => "HEARTBEAT".to_owned(),
    }
}

fn status_text(status: &v1::TaskStatus) -> String {
    let mut text = format!("{} {}", status.task_id.value, status.state().as_str_name());
    if let Some(agent) = &status.agent_id {
        text += &format!(" on {}", agent.value);
    }
    if status.uuid.is_some() {
        text += " to be acknowledged";
    }
    if status.reason.is_some() {
        text += &format!(" {}", status.reason().as_str_name());
    }
    if status.source.is_some() {
        text += &format!(" {}", status.source().as_str_name());
    }
    if status.healthy == Some(true) {
        text += " healthy";
    }
    if status.unreachable_time.is_some() {
        text += " with unreachable_time";
    }
    if let Some(message) = &status.message {
        text += &format!(": {message}");
    }
    text
}
