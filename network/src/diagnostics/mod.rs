//! Diagnoses the network of a container: tests its published ports, and whether it reaches its gateway, the host, the
//! leading master and a server that the client names.
//!
//! The tests run in parallel in the container's network namespace.

mod listeners;
pub(crate) mod open_ports;
mod overlay;
mod probe;
mod proc_net;
mod resolver;
mod server;

use std::fs;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use coordination::HostPort;
use model::ContainerId;
use model::overview::{ContainerInterface, ContainerNetwork, PublishedPort};
use runtime::NetworkNamespace;
use security::access::Path;
use tokio::net::lookup_host;
use tokio::time::timeout;

use crate::connections::Interface;
use crate::error::{Context as _, Error};
use crate::firewall;
use crate::isolation::EgressFilter;
use crate::manager::NetworkManager;
use crate::ports::{PortMapping, Protocol};
use probe::{Finding, Outcome, Probe, in_parallel, reach_host, reach_server};
use proc_net::{Listeners, has_answered};
pub use server::Server;

/// Timeout for the address of the master.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// Why the ways to host and master are not tested.
const ISOLATED: &str = "it blocks the hosts of agents and masters, and other teams (rule cluster-access)";

/// A container to diagnose, and the servers that it should reach.
#[derive(Debug)]
pub struct Target {
    /// The container that owns the network: for a nested one its outermost parent.
    pub owner: ContainerId,
    /// A process of the container.
    pub pid: u32,
    /// The agent's own address. Tests that need only a host connect to its port.
    pub agent: Option<SocketAddr>,
    /// The leading master, while the agent is connected to one.
    pub master: Option<HostPort>,
    pub server: Option<Server>,
}

impl NetworkManager {
    /// Tests the network of a running container, which takes seconds. `hosts` and `resolv_conf` yield the container's
    /// files, or why they can't be read; they are awaited only for [`Target::server`].
    pub async fn diagnose(
        &self,
        target: Target,
        hosts: impl Future<Output = Result<String, String>>,
        resolv_conf: impl Future<Output = Result<String, String>>,
    ) -> Result<ContainerNetwork, Error> {
        let Target { owner, pid, agent, master, server } = target;
        let permit = self.0.diagnoses.clone().acquire_owned().await.expect("the semaphore is never closed");
        let (interfaces, _) = self.interfaces(&owner).await;
        let namespace = self.namespace(&owner).await;
        let isolation = self.blocking(move |networks| networks.isolation.filter_of(&owner)).await?;
        // Isolation applies only to a container with interfaces of its own.
        let isolation = if interfaces.is_empty() { None } else { isolation };

        let mut probes = Vec::new();
        if let Some((policy, _)) = &isolation {
            probes.push(Probe::untested("host", format!("workload policy of {policy}"), ISOLATED));
        } else if !interfaces.is_empty() {
            probes.extend(probe_gateways(&interfaces, agent.map_or(0, |address| address.port())));
            probes.extend(self.host_and_master_probes(agent, master).await?);
        }
        if let Some(server) = server {
            let resolv_conf = resolv_conf.await;
            let hosts = hosts.await.unwrap_or_default();
            probes.push(self.server_probe(server, &hosts, resolv_conf, isolation).await?);
        }

        let tested = self.blocking(move |networks| {
            // Kept until the threads have finished, also if the client disconnects.
            let _permit = permit;
            probes.extend(overlay::results(networks, &interfaces));
            test(pid, namespace, &interfaces, probes, || firewall::advice(&networks.config))
        });
        tested.await?.context("The network can't be tested")
    }

    async fn host_and_master_probes(
        &self,
        agent: Option<SocketAddr>,
        master: Option<HostPort>,
    ) -> Result<[Probe; 2], Error> {
        let gateway = *self.gateway().borrow();
        let master_address = master.as_ref().and_then(|master| master.to_string().parse::<SocketAddr>().ok());
        let closed = self
            .blocking(move |_| [agent, master_address].map(|at| at.is_some_and(|at| is_closed(at, gateway))));
        let [is_agent_closed, is_master_closed] = closed.await?;
        let host_probe = probe_host(agent, gateway).unless_closed(is_agent_closed);
        let master_probe = probe_master(master).await.unless_closed(is_master_closed);
        Ok([host_probe, master_probe])
    }

    /// The probe of a server that the client names. `hosts` and `resolv_conf` are the container's files.
    async fn server_probe(
        &self,
        server: Server,
        hosts: &str,
        resolv_conf: Result<String, String>,
        isolation: Option<(Path, EgressFilter)>,
    ) -> Result<Probe, Error> {
        let hosts_addresses = server.addresses_in(hosts);
        let gateway = *self.gateway().borrow();
        // If `/etc/hosts` leads to a port that this host's firewall closes, that explains a failure of the probe.
        let socket = match (hosts_addresses.first(), server.port) {
            (Some(address), Some(port)) if isolation.is_none() => Some(SocketAddr::new(*address, port)),
            _ => None,
        };
        let closed = self.blocking(move |_| socket.filter(|at| is_closed(*at, gateway))).await?;

        let ranges = self.0.config.settings.ranges.clone();
        Ok(Probe::new("name", server.to_string(), move || {
            let outcome = server.test(hosts_addresses, resolv_conf, &ranges, isolation.as_ref());
            let range = ranges.iter().find(|range| gateway.is_some_and(|gateway| range.contains(gateway)));
            if matches!(outcome, Outcome::Failed { .. } | Outcome::Lost(_))
                && let Some(at) = closed
                && let Some(range) = range
            {
                let port = at.port();
                let remedy =
                    format!("Open it, as with `ufw allow from {range} to any port {port} proto tcp`");
                return Outcome::failed("the host's firewall closes this port to containers", remedy);
            }
            outcome
        }))
    }
}

/// Whether this is a port of the host that its input rules close to the bridge network, which has this gateway.
fn is_closed(address: SocketAddr, gateway: Option<Ipv4Addr>) -> bool {
    let port = address.port();
    let needed = firewall::NeededPorts {
        protocol: Protocol::Tcp,
        first: port,
        last: port,
        client: gateway,
        effect: "",
    };
    serving::address::is_own(address.ip()) && !firewall::blocked_ports(None, &[needed]).is_empty()
}

/// Probes the connection to the gateway of each interface.
/// `port` need not be open: a refused connection also shows that the gateway is reachable.
fn probe_gateways(interfaces: &[Interface], port: u16) -> Vec<Probe> {
    let probe = |interface: &Interface| {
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

/// Probes the connection from the container to its agent's host.
fn probe_host(agent: Option<SocketAddr>, gateway: Option<Ipv4Addr>) -> Probe {
    let address = match (agent, gateway) {
        // The host's address in the bridge network, at which the agent listens for executors.
        (Some(agent), Some(gateway)) if agent.ip().is_loopback() => {
            Some(SocketAddr::new(gateway.into(), agent.port()))
        }
        _ => agent.filter(|agent| !agent.ip().is_loopback()),
    };
    match address {
        Some(address) => Probe::new("host", address.ip().to_string(), move || reach_host(address)),
        None => {
            Probe::untested("host", "this agent", "it listens only on the loopback interface of its host")
        }
    }
}

/// Probes connectivity to other hosts by connecting to the leading master.
async fn probe_master(master: Option<HostPort>) -> Probe {
    const KIND: &str = "outside";
    let Some(master) = master else {
        return Probe::untested(KIND, "leading master", "this agent is not connected to a master now");
    };
    let target = format!("leading master {master}");
    let lookup = timeout(LOOKUP_TIMEOUT, lookup_host((master.host.as_str(), master.port))).await;
    let addresses: Vec<SocketAddr> = lookup.ok().and_then(Result::ok).into_iter().flatten().collect();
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

/// Runs the probes and port checks in the network namespace of the container that has process `pid`. Blocks for seconds.
fn test(
    pid: u32,
    namespace: Option<NetworkNamespace>,
    interfaces: &[Interface],
    probes: Vec<Probe>,
    firewall_advice: impl Fn() -> Vec<String>,
) -> io::Result<ContainerNetwork> {
    let on_host_network = is_on_host_network(pid)?;
    let (kind, headline) = match interfaces {
        _ if on_host_network => {
            ("host", "It uses the network of its host: its addresses and ports are those of the host")
        }
        [] => ("none", "It has no network, only a loopback interface: it reaches no other container or host"),
        _ => ("own", ""),
    };

    let has_nothing_to_test = interfaces.is_empty() && probes.is_empty();
    let can_skip_namespace = on_host_network || has_nothing_to_test;
    let run_probes = || {
        let mut findings = in_parallel(probes, Probe::run);
        findings.extend(check_ports(interfaces));
        findings
    };
    let findings =
        if can_skip_namespace { run_probes() } else { namespace.ok_or_else(not_running)?.run(run_probes)? };

    let mut advice = if findings.iter().any(Finding::is_lost) { firewall_advice() } else { Vec::new() };
    // Only the named server can be behind the overlay.
    if advice.is_empty() && findings.iter().all(|finding| !finding.is_lost() || finding.kind == "name") {
        advice.extend(findings.iter().find_map(Finding::overlay_remedy));
    }
    Ok(ContainerNetwork {
        kind: kind.to_owned(),
        headline: headline.to_owned(),
        interfaces: interfaces.iter().map(describe).collect(),
        tests: findings.into_iter().map(|finding| finding.into_answer(&advice)).collect(),
    })
}

fn not_running() -> io::Error {
    io::Error::other("the container is not running")
}

/// Whether a container's process is in the network namespace of this agent.
fn is_on_host_network(pid: u32) -> io::Result<bool> {
    let namespace = |process: &str| fs::read_link(format!("/proc/{process}/ns/net"));
    Ok(namespace(&pid.to_string()).map_err(|_| not_running())? == namespace("self")?)
}

/// Checks in the container's network namespace whether servers listen on the published ports.
fn check_ports(interfaces: &[Interface]) -> Vec<Finding> {
    if interfaces.iter().all(|interface| interface.ports.is_empty()) {
        return Vec::new();
    }
    let listeners = Listeners::read();
    let ports =
        interfaces.iter().flat_map(|interface| interface.ports.iter().map(move |port| (interface, port)));
    let finding = |(interface, port): (&Interface, &PortMapping)| {
        let PortMapping { host_port, container_port, .. } = port;
        let target = format!("{host_port} -> {container_port}/{}", port.protocol.as_str());
        Finding::new("port", target, listeners.check(port, &interface.addresses))
    };
    ports.map(finding).collect()
}

fn describe(interface: &Interface) -> ContainerInterface {
    let port = |port: &PortMapping| PublishedPort {
        protocol: port.protocol.as_str().to_owned(),
        host_port: port.host_port,
        container_port: port.container_port,
    };
    ContainerInterface {
        name: interface.name.clone(),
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
        let network = test(std::process::id(), None, &[], vec![probe()], Default::default).unwrap();
        assert_eq!((network.kind.as_str(), network.tests.len()), ("host", 1));
        assert!(network.headline.contains("the network of its host"), "{}", network.headline);
        // No process has this id.
        let why = test(u32::MAX, None, &[], vec![probe()], Default::default).unwrap_err();
        assert_eq!(why.to_string(), "the container is not running");
    }

    #[test]
    fn published_ports_are_checked_at_the_address_of_their_interface() {
        let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = server.local_addr().unwrap();
        let port = PortMapping {
            protocol: crate::ports::Protocol::Tcp,
            host_port: 31_000,
            container_port: address.port(),
        };
        let interface = |address: std::net::IpAddr| Interface {
            network: "vnet1".to_owned(),
            vni: None,
            name: "eth0".to_owned(),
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
