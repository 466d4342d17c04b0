//! `/network`: the network of a container, with tests of its published ports and of its ways to the gateway, the host,
//! the leading master and other apps.
//!
//! The tests run side by side in the container's network namespace. They connect only to servers of the cluster, unless
//! a client of `/api/network` names one. Such clients need the same right as those that run commands in the container.

mod kernel_tables;
mod named_server;
mod probe;
mod resolver;

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use http::{Response, StatusCode};
use model::ContainerId;
use model::overview::{ContainerInterface, ContainerNetwork, PublishedPort};
use runtime::protocol::JoinRequest;
use runtime::{Ipv4Range, NetworkNamespace, copy};
use security::Caller;
use tokio::net::lookup_host;
use tokio::time::timeout;
use wire::media;
use wire::query::Query;

use super::checks::network_actions;
use super::{Api, Body, ErrorResponse, bad_request, blocking, containers, required, with_type};
use crate::containerizer::{ConnectedInterface, Containerizer};
use crate::joined::Joined;
use crate::logic::View;
use kernel_tables::{Listeners, has_answered};
use named_server::NamedServer;
use probe::{Finding, Outcome, Probe, reach_host, reach_server, side_by_side};

/// Most containers that are tested at the same time. Each takes several threads for seconds.
pub(super) const MAX_CONCURRENT: usize = 4;
/// Timeout for the address of the master, and for the container's `/etc/resolv.conf`.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(2);
/// Longest `/etc/resolv.conf` in bytes that is read.
const MAX_RESOLV_CONF: u64 = 64 << 10;
/// Why the ways to host and master are not tested.
const ISOLATED: &str = "it blocks the hosts of agents and masters, and other teams (rule cluster-access)";
/// Default of `--vxlan_port`.
const VXLAN_PORT: u16 = 4789;

/// Tests the network of a container. Only with `takes_name` the client may name a server.
pub(super) async fn handle(
    api: &Api,
    query: &Query,
    takes_name: bool,
    caller: &Caller,
) -> Result<Response<Body>, ErrorResponse> {
    let id = required(query.get("container_id"), "container_id")?;
    let server = query.get("name").map(NamedServer::parse).transpose().map_err(bad_request)?;
    if server.is_some() && !takes_name {
        let why = "A 'name' is tested only by POST /api/network, which needs the right to run commands";
        return Err(bad_request(why));
    }
    api.check_container(caller, &ContainerId::new(id), network_actions(takes_name), None).await?;
    let view = api.view(caller).await?;
    let container = view.resolve(&ContainerId::new(id));
    if !view.is_live(&container) {
        return Err(containers::unknown(&container));
    }
    let pid = view.containers.get(&container).and_then(|found| found.pid);
    let not_running = || {
        let why = format!("Container {container} does not run now");
        ErrorResponse::new(StatusCode::SERVICE_UNAVAILABLE, &why)
    };
    let pid = pid.ok_or_else(not_running)?;
    let permit = api.network_tests.clone().acquire_owned().await.map_err(|_| containers::agent_ending())?;
    let owner = network_owner(&view, &container);
    let containerizer = &*api.context.containers;
    let interfaces = containerizer.interfaces(&owner).await;
    let namespace = containerizer.network_namespace(&owner).await;
    let isolation = containerizer.isolation(&owner).await.filter(|_| !interfaces.is_empty());
    let mut probes = Vec::new();
    if let Some(isolation) = &isolation {
        let target = format!("workload policy of {}", isolation.policy);
        probes.push(Probe::untested("host", target, ISOLATED));
    } else if !interfaces.is_empty() {
        probes.extend(gateways(&view, &interfaces));
        probes.push(host(api, &view));
        probes.push(master(api).await);
    }
    if let Some(server) = server {
        let resolv_conf = read_resolv_conf(containerizer, &container).await;
        let ranges = flag(api, "container_network_ranges").unwrap_or_default().split(',');
        let built_in: Vec<Ipv4Range> = ranges.filter_map(|range| range.trim().parse().ok()).collect();
        probes.push(Probe::new("name", server.to_string(), move || {
            server.test(resolv_conf, &built_in, isolation.as_ref())
        }));
    }
    let vxlan_port = flag(api, "vxlan_port").and_then(|port| port.parse().ok()).unwrap_or(VXLAN_PORT);
    let tested = blocking(move || {
        // Kept until the threads have ended, also if the client leaves.
        let _permit = permit;
        test(pid, namespace, &interfaces, probes, vxlan_port)
    });
    let failed = |why: String| ErrorResponse::new(StatusCode::INTERNAL_SERVER_ERROR, &why);
    let network = tested.await?.map_err(|error| failed(format!("The network can't be tested: {error}")))?;
    let json = serde_json::to_vec(&network).map_err(|error| failed(error.to_string()))?;
    Ok(with_type(StatusCode::OK, media::JSON, json.into()))
}

/// The value of one of the agent's flags.
fn flag<'a>(api: &'a Api, name: &str) -> Option<&'a str> {
    api.about.flags.iter().find(|(flag, _)| flag == name).map(|(_, value)| value.as_str())
}

/// The container whose network a container uses: the outermost one around it, or itself.
fn network_owner(view: &View, container: &ContainerId) -> ContainerId {
    let mut owner = container;
    while let Some(parent) = view.containers.get(owner).and_then(|found| found.parent.as_ref()) {
        owner = parent;
    }
    owner.clone()
}

/// The agent's own address, and so the port to which tests connect that need only a host.
fn agent_address(view: &View) -> Option<SocketAddr> {
    view.settings.address.parse().ok()
}

/// Tests of the ways to all gateways.
fn gateways(view: &View, interfaces: &[ConnectedInterface]) -> Vec<Probe> {
    let port = agent_address(view).map_or(0, |own| own.port());
    let probe = |interface: &ConnectedInterface| {
        let gateway = interface.gateway?;
        let target = format!("{gateway} ({})", interface.network);
        Some(Probe::new("gateway", target, move || match reach_host(SocketAddr::new(gateway, port)) {
            // Many routers drop packets to their own ports.
            Outcome::Lost(_) if has_answered(gateway) => Outcome::Works(String::new()),
            outcome => outcome,
        }))
    };
    interfaces.iter().filter_map(probe).collect()
}

/// The test of the way to the host.
fn host(api: &Api, view: &View) -> Probe {
    let own = agent_address(view);
    let gateway = *api.context.containers.gateway().borrow();
    let address = match (own, gateway) {
        // The host's address in the built-in network, at which the agent listens for executors.
        (Some(own), Some(gateway)) if own.ip().is_loopback() => {
            Some(SocketAddr::new(gateway.into(), own.port()))
        }
        _ => own.filter(|own| !own.ip().is_loopback()),
    };
    match address {
        Some(address) => Probe::new("host", address.ip().to_string(), move || reach_host(address)),
        None => {
            Probe::untested("host", "this agent", "it listens only on the loopback interface of its host")
        }
    }
}

/// The test of the way to other hosts: to the leading master.
async fn master(api: &Api) -> Probe {
    const KIND: &str = "outside";
    let master = api.context.master.borrow().clone();
    let Some(master) = master else {
        return Probe::untested(KIND, "leading master", "this agent is not connected to a master now");
    };
    let target = format!("leading master {master}");
    let found = timeout(PREPARE_TIMEOUT, lookup_host((master.host.as_str(), master.port))).await;
    let addresses: Vec<SocketAddr> = found.ok().and_then(Result::ok).into_iter().flatten().collect();
    let address = addresses.iter().find(|address| address.is_ipv4()).or(addresses.first()).copied();
    match address {
        None => Probe::untested(KIND, target, "the agent's host can't resolve the name of the master"),
        Some(address) if address.ip().is_loopback() => Probe::untested(
            KIND,
            target,
            "the master listens on a loopback address, which no container reaches",
        ),
        Some(address) => {
            let place = if serving::address::is_own(address.ip()) { ", on the same host" } else { "" };
            Probe::new(KIND, format!("{target}{place}"), move || reach_server(address))
        }
    }
}

/// Reads `/etc/resolv.conf` as the container's command sees it, or returns why it can't be read.
async fn read_resolv_conf(
    containerizer: &dyn Containerizer,
    container: &ContainerId,
) -> Result<String, String> {
    let request = JoinRequest {
        argv: [copy::PROGRAM, copy::GET, "/etc/resolv.conf"].map(str::to_owned).into(),
        cwd: Some("/".into()),
        ..JoinRequest::default()
    };
    let reading = async {
        // The process is killed when it is dropped.
        let Joined { ends, process: _process, .. } =
            containerizer.join(container, request).await.map_err(|error| error.to_string())?;
        let mut ends = ends.into_iter();
        let output = ends.nth(1).ok_or("it can't be joined without a terminal")?;
        let read = blocking(move || {
            let mut text = Vec::new();
            copy::receive_content(&mut File::from(output).take(MAX_RESOLV_CONF), &mut text).map(|()| text)
        });
        let text = read.await.map_err(|_| "the agent is ending")?.map_err(|error| error.to_string())?;
        Ok::<String, String>(String::from_utf8_lossy(&text).into_owned())
    };
    timeout(PREPARE_TIMEOUT, reading)
        .await
        .unwrap_or_else(|_| Err("the container does not answer".to_owned()))
}

/// Makes the tests in the network namespace of the container with this process. Blocks for seconds.
fn test(
    pid: u32,
    namespace: Option<NetworkNamespace>,
    interfaces: &[ConnectedInterface],
    probes: Vec<Probe>,
    vxlan_port: u16,
) -> io::Result<ContainerNetwork> {
    let gone = || io::Error::other("the container does not run now");
    let is_of_host = namespace_of(&pid.to_string()).map_err(|_| gone())? == namespace_of("self")?;
    let (kind, headline) = match interfaces {
        _ if is_of_host => {
            ("host", "It uses the network of its host: its addresses and ports are those of the host")
        }
        [] => ("none", "It has no network, only a loopback interface: it reaches no other container or host"),
        _ => ("own", ""),
    };
    let is_here = is_of_host || interfaces.is_empty() && probes.is_empty();
    let make = || {
        let mut findings = side_by_side(probes, Probe::run);
        findings.extend(check_ports(interfaces));
        findings
    };
    let findings = if is_here { make() } else { namespace.ok_or_else(gone)?.run(make)? };
    let advice = if findings.iter().any(Finding::is_lost) { firewall_advice(vxlan_port) } else { Vec::new() };
    Ok(ContainerNetwork {
        kind: kind.to_owned(),
        headline: headline.to_owned(),
        interfaces: interfaces.iter().map(describe).collect(),
        tests: findings.into_iter().map(|finding| finding.into_answer(&advice)).collect(),
    })
}

/// Identifies the network namespace of a process.
fn namespace_of(process: &str) -> io::Result<PathBuf> {
    fs::read_link(format!("/proc/{process}/ns/net"))
}

/// Checks in the container's network namespace whether servers listen on the published ports.
fn check_ports(interfaces: &[ConnectedInterface]) -> Vec<Finding> {
    if interfaces.iter().all(|interface| interface.ports.is_empty()) {
        return Vec::new();
    }
    let listeners = Listeners::read();
    let ports =
        interfaces.iter().flat_map(|interface| interface.ports.iter().map(move |port| (interface, port)));
    let finding = |(interface, port): (&ConnectedInterface, &runtime::PortMapping)| {
        let (host_port, container_port) = (port.host_port, port.container_port);
        let target = format!("{host_port} -> {container_port}/{}", port.protocol.as_str());
        Finding::new("port", target, listeners.check(port, &interface.addresses))
    };
    ports.map(finding).collect()
}

/// Instructions about firewalls of this host.
fn firewall_advice(vxlan_port: u16) -> Vec<String> {
    runtime::firewall_advice(vxlan_port).unwrap_or_else(|error| {
        tracing::debug!("can't read the firewalls of this host: {}", model::error_chain(&error));
        Vec::new()
    })
}

fn describe(interface: &ConnectedInterface) -> ContainerInterface {
    let port = |port: &runtime::PortMapping| PublishedPort {
        protocol: port.protocol.as_str().to_owned(),
        host_port: port.host_port,
        container_port: port.container_port,
    };
    ContainerInterface {
        name: interface.interface.clone(),
        network: interface.network.clone(),
        addresses: interface.addresses.iter().map(ToString::to_string).collect(),
        gateway: interface.gateway.map(|gateway| gateway.to_string()),
        ports: interface.ports.iter().map(port).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_in_the_network_of_its_host_is_recognised() {
        let probe = || Probe::untested("name", "web", "no test");
        let network = test(std::process::id(), None, &[], vec![probe()], VXLAN_PORT).unwrap();
        assert_eq!((network.kind.as_str(), network.tests.len()), ("host", 1));
        assert!(network.headline.contains("the network of its host"), "{}", network.headline);
        // No process has this id.
        let why = test(u32::MAX, None, &[], vec![probe()], VXLAN_PORT).unwrap_err();
        assert_eq!(why.to_string(), "the container does not run now");
    }

    #[test]
    fn published_ports_are_checked_at_the_address_of_their_interface() {
        let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = server.local_addr().unwrap();
        let port = runtime::PortMapping {
            protocol: runtime::Protocol::Tcp,
            host_port: 31_000,
            container_port: address.port(),
        };
        let interface = |address: std::net::IpAddr| ConnectedInterface {
            network: "vnet1".to_owned(),
            interface: "eth0".to_owned(),
            addresses: vec![address],
            gateway: None,
            ports: vec![port],
        };
        let interfaces = [interface(address.ip()), interface([10, 0, 0, 2].into())];
        let answers = check_ports(&interfaces).into_iter().map(|finding| finding.into_answer(&[]));
        let states: Vec<(String, String)> = answers.map(|test| (test.target, test.state)).collect();
        let target = format!("31000 -> {}/tcp", address.port());
        assert_eq!(states, [(target.clone(), "ok".to_owned()), (target, "failed".to_owned())]);
        assert_eq!(describe(&interfaces[1]).addresses, ["10.0.0.2"]);
    }
}
