//! Translates between a container's start and the `network` crate.

use std::net::IpAddr;
use std::sync::Arc;

use model::docker::NetworkOwner;
use model::{ContainerId, error_chain};
use network::{Error, NetworkManager, Request};
use runtime::Runtime;
use wire::v1;
use wire::v1::container_info::docker_info::Network as DockerNetwork;

use super::outcome::{failed, invalid, killed};
use super::start::Start;
use crate::AgentError;
use crate::config::Config;
use crate::containerizer::EventSink;
use crate::logic::{Event, LaunchFailure, Program};
use crate::service::grants::AgentPolicy;
use crate::service::paths::Paths;

pub(super) fn manager(
    runtime: Arc<Runtime>,
    config: &Config,
    paths: &Paths,
    policy: &AgentPolicy,
) -> Result<NetworkManager, AgentError> {
    let config = network::Config {
        settings: config.networks.clone(),
        runtime_dir: config.runtime_dir.clone(),
        work_dir: config.work_dir.clone(),
        address: match config.endpoint().ip() {
            IpAddr::V4(address) => Some(address),
            IpAddr::V6(_) => None,
        },
        isolation: config.isolation.clone(),
        sandboxes: paths.sandboxes(),
    };
    NetworkManager::new(config, runtime, policy.subscribe())
        .map_err(|error| AgentError::Networks(error_chain(&error)))
}

/// Describes a starting container to the network manager, including whether its executor needs a socket to the agent.
pub(super) fn request<'a>(config: &Config, start: &'a Start) -> Request<'a> {
    let restrictions = start.confinement.restrictions();
    let has_executor = matches!(start.launch.program, Program::Executor(_));
    // All containers of an overlay network reach the agent from one address, so without tokens it could not tell their
    // executors apart. And a workload policy may block the agent's port, now or later.
    let needs_socket =
        !config.executors.needs_token || config.listen.ip.is_loopback() || restrictions.is_some();
    let owner = start.launch.joined_network.as_ref().map(|joined| joined.container.clone());
    Request {
        container: start.container(),
        info: if owner.is_some() { None } else { start.task.container.as_ref() },
        parent: owner.or_else(|| start.launch.parent().map(|parent| parent.container().clone())),
        labels: start.task.labels.as_ref(),
        resources: &start.launch.resources,
        path: &start.confinement.path,
        restrictions,
        has_executor,
        needs_socket: has_executor && needs_socket,
    }
}

/// Refuses the parameter `network-of` unless the container gets that network, and no other. The task that has the network
/// must satisfy this container's policy too: it may be older than that policy, or have another one.
pub(super) fn check_joined(start: &Start) -> Result<(), String> {
    let container = start.task.container.as_ref();
    let Some(NetworkOwner { app, .. }) = NetworkOwner::of(container) else { return Ok(()) };
    let Some(joined) = &start.launch.joined_network else {
        return Err(format!(
            "Only a command task below the same top-level path can use the network of {app}"
        ));
    };

    let has_no_network = container.is_some_and(|container| {
        let mode = container.docker.as_ref().map(v1::container_info::DockerInfo::network);
        mode == Some(DockerNetwork::None) && container.network_infos.is_empty()
    });
    if !has_no_network {
        return Err(format!("A task in the network of {app} needs the Docker parameter network=none"));
    }

    let Some(restrictions) = start.confinement.restrictions() else { return Ok(()) };
    let checked = restrictions.check_container(joined.task.container.as_ref(), None);
    checked.map_err(|why| format!("The task can't use the network of {app}: {why}"))
}

pub(super) fn failure(error: Error) -> LaunchFailure {
    match error {
        Error::Invalid(why) => invalid(why),
        Error::Cancelled => killed(),
        other => failed(error_chain(&other)),
    }
}

/// Reports a container's addresses for its task's status, unless it uses the host's network.
pub(super) fn report_addresses(container: &ContainerId, networks: Vec<v1::NetworkInfo>, reports: &EventSink) {
    if !networks.is_empty() {
        reports.send(Event::ContainerConnected { container: container.clone(), networks });
    }
}
