//! Converts the messages of registered agents into events, after validating them.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use model::named_volumes::{VolumePath, is_volume_id};
use model::networks::MAX_HOST_ADDRESSES;
use model::problems::{MAX_FAILED_PROBES, Unreadiness};
use model::{AgentId, ExecutorId, FrameworkId, TaskState};
use security::access::AccessRecord;
use wire::link::from_agent::Body;
use wire::{InvalidInput, link};

use super::registration;
use crate::logic::{Event, HeldImages, LaunchId, LinkId, MAX_NETWORKS, check_tracker_message};

/// Maximum length of the name of a network, also of one in a CNI configuration.
const MAX_NAME: usize = 255;
/// Maximum number of chosen addresses of an agent in one network.
const MAX_CHOSEN: usize = 10_000;
/// Maximum number of teams with isolated containers on one agent.
const MAX_TEAMS: usize = 10_000;
/// Maximum number of named volumes of one agent.
const MAX_VOLUMES: usize = 100_000;

/// Converts a message. None if it needs no event; the error says why the message is invalid.
pub fn event(link: LinkId, body: Option<Body>) -> Result<Option<Event>, InvalidInput> {
    Ok(Some(match body {
        Some(Body::Pong(pong)) => Event::Pong {
            link,
            problem: Unreadiness::from_link(pong.problem.map(registration::shorten), pong.is_disk_full),
        },
        Some(Body::Unregister(_)) => Event::AgentUnregisters { link },
        Some(Body::Status(status)) => update(link, status)?,
        Some(Body::ExecutorEnded(message)) => {
            let (framework, executor) = executor(&message.framework_id, &message.executor_id)?;
            Event::ExecutorEnded { link, framework, executor, status: message.status }
        }
        Some(Body::ExecutorMessage(message)) => {
            let (framework, executor) = executor(&message.framework_id, &message.executor_id)?;
            Event::ExecutorMessage { link, framework, executor, data: message.data }
        }
        Some(Body::History(message)) => {
            let (agent, completed) = registration::history(message).map_err(|bad| bad.to_string())?;
            Event::AgentHistory { link, agent, completed }
        }
        Some(Body::NetworkNeeds(needs)) => {
            check_needs(&needs).map_err(|why| format!("the agent's network requests: {why}"))?;
            Event::NetworkNeeds { link, needs: needs.into() }
        }
        Some(Body::OperationDone(done)) => {
            let uuid =
                (*done.operation_uuid).try_into().map_err(|_| "an operation without a UUID of 16 bytes")?;
            let status = registration::operation_status(done.status.unwrap_or_default())?;
            Event::OperationDone { link, uuid, status: Box::new(status) }
        }
        Some(Body::Grants(copy)) => {
            let copy = AccessRecord::from_json(&copy.json)
                .map_err(|why| format!("its copy of the grants: {why}"))?;
            Event::GrantsCopy { link, copy: copy.into() }
        }
        Some(Body::TeamDiskUsage(usage)) => Event::TeamDiskUsage { link, usage: usage.into() },
        Some(Body::ImageStatus(mut status)) => {
            status.failure = status.failure.map(registration::shorten);
            status.source = registration::shorten(status.source);
            Event::ImageStatus { link, status: status.into() }
        }
        Some(Body::HeldVolumes(held)) => Event::VolumesHeld { link, report: valid_volumes(held) },
        Some(Body::HeldImages(held)) => Event::ImagesHeld { link, images: HeldImages::new(&held.names) },
        Some(Body::ToTracker(message)) => {
            let message =
                check_tracker_message(message).ok_or("an incomplete or oversized image sharing message")?;
            Event::ToTracker { link, message: message.into() }
        }
        Some(Body::Register(_) | Body::Reregister(_) | Body::Heartbeat(_)) => return Ok(None),
        None => return Err("a message of an unknown kind".into()),
    }))
}

/// An agent's list of named volumes without the invalid ones.
fn valid_volumes(mut held: link::HeldVolumes) -> Box<link::HeldVolumes> {
    held.volumes.truncate(MAX_VOLUMES);
    held.persistent_marks.truncate(MAX_VOLUMES);
    held.volumes.retain(|volume| {
        let has_path = volume.path.starts_with('/') && volume.path.parse::<VolumePath>().is_ok();
        has_path && (volume.id.is_empty() || is_volume_id(&volume.id))
    });
    Box::new(held)
}

/// Validates an agent's needs in overlay networks. The logic refuses invalid addresses one by one, with the reason.
fn check_needs(needs: &link::NetworkNeeds) -> Result<(), String> {
    let names = needs.networks.iter().map(|need| &need.network);
    if names.clone().collect::<BTreeSet<_>>().len() < needs.networks.len() {
        return Err("a network is listed twice".to_owned());
    }
    if needs.networks.len().max(needs.cni_networks.len()).max(needs.held.len()) > MAX_NETWORKS {
        return Err(format!("more than {MAX_NETWORKS} networks"));
    }
    if names.chain(&needs.cni_networks).any(|name| name.is_empty() || name.len() > MAX_NAME) {
        return Err("a network without a name, or with one that is too long".to_owned());
    }
    if needs.networks.iter().any(|need| need.chosen.len() > MAX_CHOSEN) {
        return Err(format!("more than {MAX_CHOSEN} static addresses in a network"));
    }
    if needs.failed_probes.len() > MAX_FAILED_PROBES {
        return Err(format!("more than {MAX_FAILED_PROBES} failed probes"));
    }

    if let Some(isolation) = &needs.isolation {
        if isolation.addresses.len() > MAX_HOST_ADDRESSES || isolation.teams.len() > MAX_TEAMS {
            return Err(format!("more than {MAX_HOST_ADDRESSES} addresses or {MAX_TEAMS} teams"));
        }
        if !isolation.teams.iter().all(|team| team.starts_with('/')) {
            return Err("a team with an invalid path".to_owned());
        }
    }

    if !needs.networks.is_empty() && needs.endpoint.parse::<SocketAddr>().is_err() {
        return Err(format!("'{}' is not a valid ip:port", needs.endpoint.escape_default()));
    }
    Ok(())
}

/// Validates the ids in a message about an executor.
fn executor(framework: &str, executor: &str) -> Result<(FrameworkId, ExecutorId), String> {
    let framework = FrameworkId::from(framework);
    let executor = ExecutorId::from(executor);
    let checked = framework.check().and_then(|()| executor.check());
    checked.map_err(|bad| format!("an executor message with an invalid id: {bad}"))?;
    Ok((framework, executor))
}

/// Validates a task's status update, and converts it into an event.
fn update(link: LinkId, message: link::Status) -> Result<Event, String> {
    let framework = FrameworkId::from(message.framework_id.as_str());
    framework.check().map_err(|bad| format!("a status with a bad framework id: {bad}"))?;
    let mut status = message.status.ok_or("a status without its update")?;
    registration::detach(&mut status);
    model::ids::check(&status.task_id.value).map_err(|bad| format!("a status with a bad task id: {bad}"))?;
    if let Some(agent) = &status.agent_id {
        AgentId::from(agent).check().map_err(|bad| format!("a status with a bad agent id: {bad}"))?;
    }
    if status.uuid.as_ref().is_none_or(|uuid| uuid.len() != 16) {
        return Err("a status without a UUID of 16 bytes".to_owned());
    }
    let parse_state = |state: i32| wire::v1::TaskState::try_from(state).map(TaskState::from).ok();
    if parse_state(status.state).is_none() || status.timestamp.is_some_and(|at| !at.is_finite()) {
        return Err("a status of an unknown state, or with an invalid timestamp".to_owned());
    }
    let latest_state = parse_state(message.latest_state).ok_or("a status with an unknown latest state")?;
    let end_reason = message.end_reason.map(registration::shorten);
    let launch = LaunchId::parse(&message.launch_id);
    Ok(Event::TaskUpdate { link, framework, launch, status: Box::new(status), latest_state, end_reason })
}

/// The report in a heartbeat, if it has a valid one.
pub fn host_problems(link: LinkId, heartbeat: &wire::link::Heartbeat) -> Option<Event> {
    const MAX_REPORT_BYTES: usize = 256 << 10;
    let json = heartbeat.problems.as_ref().filter(|json| json.len() <= MAX_REPORT_BYTES)?;
    let report: model::problems::ProblemList = serde_json::from_str(json).ok()?;
    Some(Event::HostProblems { link, problems: report.problems })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn network_requests_from_agents_are_validated() {
        let need =
            |name: &str| link::NetworkNeed { network: name.to_owned(), addresses: 1, ..Default::default() };
        let needs = |networks, endpoint: &str| link::NetworkNeeds {
            networks,
            endpoint: endpoint.to_owned(),
            ..Default::default()
        };
        let many = (0..=MAX_NETWORKS).map(|number| need(&number.to_string())).collect();
        let chosen = link::NetworkNeed { chosen: vec![String::new(); MAX_CHOSEN + 1], ..need("a") };
        for (needs, problem) in [
            (needs(Vec::new(), ""), None),
            (needs(vec![need("a"), need("b")], "10.0.0.1:4789"), None),
            (needs(vec![need("a")], "10.0.0.1"), Some("is not a valid ip:port")),
            (needs(vec![need("a"), need("a")], "10.0.0.1:4789"), Some("twice")),
            (needs(vec![need("")], "10.0.0.1:4789"), Some("without a name")),
            (needs(many, "10.0.0.1:4789"), Some("more than 1000 networks")),
            (needs(vec![chosen], "10.0.0.1:4789"), Some("static addresses")),
        ] {
            let event = event(LinkId(1), Some(Body::NetworkNeeds(needs)));
            match problem {
                None => assert!(matches!(event, Ok(Some(Event::NetworkNeeds { .. }))), "{event:?}"),
                Some(words) => {
                    let why = event.unwrap_err();
                    assert!(why.to_string().contains(words), "{why}");
                }
            }
        }
    }
}
