//! `/network`: describes the network of a container, and tests its connectivity.
//!
//! The tests connect only to servers of the cluster, unless a client of `/api/network` names one. Such clients need the
//! same permission as those that run commands in the container.

use std::fs::File;
use std::io::Read as _;
use std::time::Duration;

use http::{Response, StatusCode};
use model::endpoints::host_address;
use model::{ContainerId, error_chain};
use network::{Server, Target};
use runtime::copy;
use runtime::protocol::JoinRequest;
use security::Caller;
use security::access::Action;
use tokio::time::timeout;
use wire::media;
use wire::query::Query;

use super::checks::network_actions;
use super::{Api, Body, ErrorResponse, bad_request, blocking, containers, required, with_type};
use crate::containerizer::Containerizer;
use crate::joined::Joined;
use crate::logic::View;

/// Timeout for reading a file of the container.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of bytes that are read from a file of the container.
const MAX_FILE_SIZE: u64 = 64 << 10;
/// Maximum number of ports that one request may test.
const MAX_PORTS: usize = 100;

/// Tests the network of a container. If the query has `ports`, it only tests whether servers listen on these ports.
/// The client may name a server to probe only if `takes_name` is set.
pub(super) async fn handle(
    api: &Api,
    query: &Query,
    takes_name: bool,
    caller: &Caller,
) -> Result<Response<Body>, ErrorResponse> {
    let id = required(query.get("container_id"), "container_id")?;
    let server =
        query.get("name").map(Server::parse).transpose().map_err(|error| bad_request(error.to_string()))?;
    if server.is_some() && !takes_name {
        let why = "Testing a 'name' requires POST /api/network, which needs permission to run commands";
        return Err(bad_request(why));
    }

    api.check_container(caller, &ContainerId::new(id), network_actions(takes_name), None).await?;
    let (container, target) = find_target(api, &*api.view(caller).await?, id)?;
    let containerizer = &*api.context.containers;
    let network = containerizer.network().ok_or_else(|| not_running(&container))?;

    let internal_error = |why: String| ErrorResponse::new(StatusCode::INTERNAL_SERVER_ERROR, &why);
    let report = match query.get("ports").map(parse_ports).transpose()? {
        Some(ports) => network.check_listeners(target, ports).await,
        None => {
            let read = |path| Box::pin(read_file(containerizer, &container, path));
            network.diagnose(Target { server, ..target }, read("/etc/hosts"), read("/etc/resolv.conf")).await
        }
    };

    let report = report.map_err(|error| internal_error(error_chain(&error)))?;
    let json = serde_json::to_vec(&report).map_err(|error| internal_error(error.to_string()))?;
    Ok(with_type(StatusCode::OK, media::JSON, json.into()))
}

/// `/listeners`: the TCP ports on which a running task listens. The containers of a pod share theirs.
pub(super) async fn listeners(
    api: &Api,
    query: &Query,
    caller: &Caller,
) -> Result<Response<Body>, ErrorResponse> {
    let id = required(query.get("task_id"), "task_id")?;
    let view = api.view(caller).await?;
    // The task of a custom executor has no container of its own.
    let container = view
        .tasks()
        .filter(|task| task.run.task.as_str() == id)
        .map(|task| task.container.clone().unwrap_or_else(|| task.run.container.clone()))
        .find(|container| view.is_live(container));
    let container =
        container.ok_or_else(|| ErrorResponse::new(StatusCode::CONFLICT, "The task is not running"))?;

    api.check_container(caller, &container, &[Action::ViewContainer], None).await?;
    let (_, target) = find_target(api, &view, container.as_str())?;

    let unknown =
        || ErrorResponse::new(StatusCode::NOT_IMPLEMENTED, "This host can't list the sockets of the task");
    let network = api.context.containers.network().ok_or_else(unknown)?;
    let host = host_address(target.agent.ok_or_else(unknown)?, &view.settings.info.hostname);
    let processes: Vec<u32> = view
        .within(&target.owner)
        .into_iter()
        .filter(|row| row.is_running())
        .filter_map(|row| row.pid)
        .collect();

    let listeners = network.listeners(target, processes, host).await;
    let listeners = listeners
        .map_err(|error| ErrorResponse::new(StatusCode::SERVICE_UNAVAILABLE, &error_chain(&error)))?;
    let json = serde_json::json!(listeners.ok_or_else(unknown)?);
    Ok(with_type(StatusCode::OK, media::JSON, json.to_string().into_bytes().into()))
}

/// `/ports`: whether ports can be published on this host.
pub(super) async fn check_ports(api: &Api, query: &Query) -> Result<Response<Body>, ErrorResponse> {
    let ports = query.get("ports").unwrap_or_default();
    let mut report = match api.context.containers.network() {
        Some(network) => {
            network.check_ports(ports).await.map_err(|error| bad_request(error_chain(&error)))?
        }
        None => model::services::PortReport::default(),
    };

    // Capability flags for commands of level 1.
    report.keeps_files = true;
    report.mounts_subpaths = true;
    report.creates_dockerenv = true;
    report.platform = images::host_platform();
    Ok(with_type(StatusCode::OK, media::JSON, serde_json::json!(report).to_string().into_bytes().into()))
}

fn parse_ports(text: &str) -> Result<Vec<u16>, ErrorResponse> {
    let ports: Option<Vec<u16>> = text.split(',').map(|port| port.trim().parse().ok()).collect();
    let ports = ports.filter(|ports| ports.len() <= MAX_PORTS);
    ports.ok_or_else(|| {
        bad_request(format!("Expecting up to {MAX_PORTS} port numbers in 'ports', separated by commas"))
    })
}

/// Finds a running container by the id in a request, with its network.
pub(super) fn find_target(api: &Api, view: &View, id: &str) -> Result<(ContainerId, Target), ErrorResponse> {
    let container = view.resolve(&ContainerId::new(id));
    if !view.is_live(&container) {
        return Err(containers::unknown(&container));
    }
    let pid = view.containers.get(&container).and_then(|row| row.pid);
    let target = Target {
        owner: network_owner(view, &container),
        pid: pid.ok_or_else(|| not_running(&container))?,
        agent: view.settings.address.parse().ok(),
        master: api.context.master.borrow().clone(),
        server: None,
    };
    Ok((container, target))
}

pub(super) fn not_running(container: &ContainerId) -> ErrorResponse {
    ErrorResponse::new(StatusCode::SERVICE_UNAVAILABLE, &format!("Container {container} is not running"))
}

/// The container whose network a container uses: the outermost one around it, or itself.
fn network_owner(view: &View, container: &ContainerId) -> ContainerId {
    let mut owner = container;
    while let Some(parent) = view.containers.get(owner).and_then(|row| row.parent.as_ref()) {
        owner = parent;
    }
    owner.clone()
}

/// Reads a file as the container's command sees it, or returns why it can't be read.
async fn read_file(
    containerizer: &dyn Containerizer,
    container: &ContainerId,
    path: &str,
) -> Result<String, String> {
    let request = JoinRequest {
        argv: [copy::PROGRAM, copy::GET, path].map(str::to_owned).into(),
        cwd: Some("/".into()),
        ..JoinRequest::default()
    };

    let reading = async {
        // The process is killed when it is dropped.
        let Joined { ends, process: _process, .. } =
            containerizer.join(container, request).await.map_err(|error| error.to_string())?;
        let mut ends = ends.into_iter();
        // Without a terminal, the ends are stdin, stdout and stderr, in this order.
        let output = ends.nth(1).ok_or("it can't be joined without a terminal")?;

        let receiving = blocking(move || {
            let mut text = Vec::new();
            copy::receive_content(&mut File::from(output).take(MAX_FILE_SIZE), &mut text).map(|()| text)
        });
        let text =
            receiving.await.map_err(|_| "the agent is shutting down")?.map_err(|error| error.to_string())?;
        Ok::<String, String>(String::from_utf8_lossy(&text).into_owned())
    };

    timeout(READ_TIMEOUT, reading).await.unwrap_or_else(|_| Err("the container is not responding".to_owned()))
}
