//! The network step: a container uses the host's network, none, the built-in one with an address of its own, named ones
//! with an interface for each, or that of the container around it.
//!
//! For overlay and CNI networks, the agent creates and connects the task's network namespace before its keeper starts.

mod addresses;
mod built_in;
mod cni;
mod devices;
mod dns;
mod isolation;
mod named;
mod ports;
mod prepared;
mod records;
mod virtual_addresses;

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use model::ContainerId;
use model::networks::{WantedInterface, interface_names, wanted};
use model::overview::Networks;
use runtime::{Network, VethNetwork};
use wire::v1;
use wire::v1::container_info::docker_info::Network as DockerNetwork;
use wire::v1::network_info::{IpAddress, PortMapping, Protocol};

use super::process::is_docker;
use super::steps::{Start, Step};
use super::{RuntimeContainerizer, Shared, failed, invalid, killed};
use crate::config::BUILT_IN_NETWORK;
use crate::containerizer::{ConnectedInterface, EventSink, Pending};
use crate::logic::{Event, LaunchFailure, Program};

pub(crate) use built_in::BuiltInNetwork;
use built_in::Member;
pub(crate) use cni::CniNetworks;
pub(super) use devices::is_of_network;
pub(super) use isolation::IsolationStep;
pub(crate) use isolation::NetworkIsolation;
pub(crate) use named::NamedNetworks;
use ports::{ports_by_network, wanted_ports};
pub(super) use prepared::HeldNetwork;
use prepared::{Request, RequestedInterface, RequestedNetwork};
use records::Connection;
pub(crate) use virtual_addresses::VirtualAddresses;

/// Time between two repairs of the host's networks.
const REPAIR_INTERVAL: Duration = Duration::from_secs(3);
/// Name of the interface in the built-in network.
const BUILT_IN_INTERFACE: &str = "eth0";

/// The network that a task requests.
#[derive(Clone, PartialEq, Eq, Debug)]
enum WantedNetwork {
    Host,
    /// Only a loopback interface.
    None,
    /// The agent's built-in network, with ports mapped from the host. Mesos: BRIDGE, or port mappings without a name.
    BuiltIn,
    /// Networks with names, one interface each. Mesos: USER, or `network_infos` with names.
    Named(Vec<WantedInterface>),
}

impl WantedNetwork {
    fn of(task: &v1::TaskInfo) -> WantedNetwork {
        let Some(container) = &task.container else { return WantedNetwork::Host };
        let named = wanted(Some(container));
        if !named.is_empty() {
            return WantedNetwork::Named(named);
        }
        let infos = &container.network_infos;
        let docker = container.docker.as_ref();
        let maps_ports = infos.iter().any(|info| !info.port_mappings.is_empty())
            || docker.is_some_and(|docker| !docker.port_mappings.is_empty());
        match docker.map(v1::container_info::DockerInfo::network) {
            _ if maps_ports || names_built_in(container) => WantedNetwork::BuiltIn,
            Some(DockerNetwork::Bridge | DockerNetwork::User) => WantedNetwork::BuiltIn,
            Some(DockerNetwork::None) => WantedNetwork::None,
            Some(DockerNetwork::Host) | None => WantedNetwork::Host,
        }
    }

    /// Refuses what can't work on any agent. The master has checked it for tasks, but not for API calls. It also knows
    /// which networks exist.
    fn check(&self) -> Result<(), String> {
        let WantedNetwork::Named(wanted) = self else { return Ok(()) };
        let names = wanted.iter().map(|one| &one.network);
        let cni = names.filter(|name| !name.is_empty() && *name != BUILT_IN_NETWORK).cloned().collect();
        let checked = model::networks::check(wanted, &Networks { cni, ..Networks::default() });
        checked.map_err(|why| format!("The task asks for networks that it can't have: {why}"))
    }
}

/// Whether a container asks for the built-in network by its name.
fn names_built_in(container: &v1::ContainerInfo) -> bool {
    container.network_infos.iter().any(|info| info.name.as_deref() == Some(BUILT_IN_NETWORK))
}

pub(super) struct NetworkStep;

impl Step for NetworkStep {
    fn name(&self) -> &'static str {
        "network"
    }

    fn check(&self, start: &Start) -> Result<(), String> {
        let wanted = WantedNetwork::of(&start.task);
        wanted.check()?;
        if wanted != WantedNetwork::Host && start.launch.program.is_nested() {
            return Err("A task in a group or a nested container can't have a network or ports of its own: it uses those \
                of the container around it"
                .to_owned());
        }
        match wanted {
            WantedNetwork::BuiltIn | WantedNetwork::Named(_) => {
                wanted_ports(start.task.container.as_ref(), &start.launch.resources).map(drop)
            }
            WantedNetwork::Host | WantedNetwork::None => Ok(()),
        }
    }

    fn run<'a>(&'a self, start: &'a mut Start) -> Pending<'a, Result<(), LaunchFailure>> {
        Box::pin(async move {
            // A task can't override the operator's isolation.
            let is_isolated = start.containerizer.0.config.isolation.network != Network::Host;
            if let Some(parent) = start.launch.parent() {
                return share(start, parent.container(), is_isolated).await;
            }
            match WantedNetwork::of(&start.task) {
                WantedNetwork::BuiltIn | WantedNetwork::Named(_) if is_isolated => {
                    return Err(invalid(
                        "The task asks for a network with other containers or ports of the host, but this agent gives its \
                         tasks no network (namespaces/net in --isolation)",
                    ));
                }
                WantedNetwork::BuiltIn => start.network = Network::Veth(connect(start).await?),
                WantedNetwork::Named(wanted) => join(start, &wanted).await?,
                WantedNetwork::Host if !is_isolated => start.network = Network::Host,
                WantedNetwork::Host | WantedNetwork::None => start.network = Network::None,
            }
            Ok(())
        })
    }

    /// Releases addresses and ports. Most interfaces were removed with the container's processes.
    fn undo(&self, shared: &Shared, container: &ContainerId) -> Result<(), String> {
        let released = shared.network.disconnect(container);
        shared.named.disconnect(shared, container).and(released)
    }

    fn leftovers(&self, shared: &Shared) -> Vec<ContainerId> {
        let mut all = shared.network.containers();
        all.extend(shared.named.containers().keys().cloned());
        all.extend(shared.cni.iter().flat_map(CniNetworks::containers));
        all
    }
}

/// Gives the container an address in the built-in network, and reports it for the task's status.
async fn connect(start: &mut Start) -> Result<VethNetwork, LaunchFailure> {
    let (task, container) = (start.task.clone(), start.container().clone());
    let resources = start.launch.resources.clone();
    let is_named = task.container.as_ref().is_some_and(names_built_in);
    let connected = start.containerizer.blocking(move |shared| {
        let wanted = task.container.as_ref();
        let ports = wanted_ports(wanted, &resources)?;
        let network = shared.network.connect(&shared.runtime, &container, ports, is_docker(wanted), is_named);
        network.and_then(|network| shared.network.isolate(shared).map(|()| network)).map_err(|why| {
            format!("This agent can't give the task a network of its own (docker.network BRIDGE, port mappings): {why}")
        })
    });
    let network = connected.await?.map_err(failed)?;
    use_addresses(start, &Connected { interfaces: vec![describe(&network)], is_named });
    Ok(network)
}

/// Connects the container with named networks, and reports its addresses for the task's status.
async fn join(start: &mut Start, wanted: &[WantedInterface]) -> Result<(), LaunchFailure> {
    let (containerizer, container) = (start.containerizer.clone(), start.container().clone());
    let task = start.task.clone();
    let (info, named) = (task.container.as_ref(), &containerizer.0.named);
    let ports = ports_by_network(info, wanted, &start.launch.resources).map_err(invalid)?;
    let own = wanted.iter().filter(|one| !named.is_cni_network(&one.network));
    let own: Vec<WantedInterface> = own.cloned().collect();
    let refused = |why: String| failed(format!("Can't connect the task with its networks: {why}"));
    let mut leases = tokio::select! {
        leases = named.lease(&container, &own) => leases.map_err(refused)?,
        _ = start.kill.wait_for(Option::is_some) => return Err(killed()),
    };
    let interfaces = wanted.iter().zip(interface_names(wanted)).zip(ports).map(|((one, name), ports)| {
        let network = match leases.remove(&one.network) {
            Some(lease) => RequestedNetwork::Named(lease),
            None => RequestedNetwork::Cni(Box::new(network_info(info, &one.network))),
        };
        RequestedInterface { name, ports, network }
    });
    let request = Request {
        container,
        interfaces: interfaces.collect(),
        is_docker: is_docker(info),
        needs_socket: needs_socket(start),
    };
    let connected = containerizer.blocking(move |shared| shared.named.connect(shared, request));
    let prepared = connected.await?.map_err(refused)?;
    start.agent_port = prepared.connection.agent_port;
    use_addresses(start, &prepared.connection.into());
    (start.network, start.held) = (Network::Prepared(prepared.network), Some(prepared.held));
    Ok(())
}

/// The network as a task describes it.
fn network_info(container: Option<&v1::ContainerInfo>, name: &str) -> v1::NetworkInfo {
    let mut infos = container.into_iter().flat_map(|container| &container.network_infos);
    infos.find(|info| info.name() == name).cloned().unwrap_or_default()
}

/// Whether an executor needs a socket in its own network to reach the agent. Containers in a named network have the
/// same address for the agent, so without tokens it could not tell one from the other. A workload policy may
/// block the agent's port, now or later.
fn needs_socket(start: &Start) -> bool {
    let config = &start.containerizer.0.config;
    let has_policy = start.confinement.restrictions().is_some();
    matches!(start.launch.program, Program::Executor(_))
        && (!config.executors.needs_token || config.ip.is_loopback() || has_policy)
}

/// Lets a container use the network of the one around it.
async fn share(start: &mut Start, parent: &ContainerId, is_isolated: bool) -> Result<(), LaunchFailure> {
    let id = runtime::ContainerId::new(parent.as_str()).map_err(|error| invalid(error.to_string()))?;
    start.network = Network::Container(id);
    match start.containerizer.connected(parent).await {
        Some(connected) => use_addresses(start, &connected),
        None => start.address = is_isolated.then_some(IpAddr::V4(Ipv4Addr::LOCALHOST)),
    }
    Ok(())
}

/// The interfaces of a container that doesn't use the host's network.
struct Connected {
    interfaces: Vec<ConnectedInterface>,
    /// Whether its task named the networks.
    is_named: bool,
}

impl From<Connection> for Connected {
    fn from(connection: Connection) -> Connected {
        let interfaces = connection.interfaces.into_iter().map(|interface| interface.about).collect();
        Connected { interfaces, is_named: true }
    }
}

/// The interface of a container in the built-in network.
fn describe(network: &VethNetwork) -> ConnectedInterface {
    ConnectedInterface {
        network: BUILT_IN_NETWORK.to_owned(),
        interface: BUILT_IN_INTERFACE.to_owned(),
        addresses: network.addresses(),
        gateway: Some(network.gateway.into()),
        ports: network.ports.clone(),
    }
}

/// Records a container's first address, and reports all of them for the task's status.
fn use_addresses(start: &mut Start, connected: &Connected) {
    start.address = connected.interfaces.iter().flat_map(|interface| &interface.addresses).next().copied();
    start.reports.send(connected_event(start.container(), connected));
}

fn connected_event(container: &ContainerId, connected: &Connected) -> Event {
    let networks = connected.interfaces.iter().map(|interface| {
        let addresses = interface.addresses.iter().map(|address| {
            let protocol = if address.is_ipv4() { Protocol::IPv4 } else { Protocol::IPv6 };
            IpAddress { protocol: Some(protocol.into()), ip_address: Some(address.to_string()) }
        });
        let ports = interface.ports.iter().map(|port| PortMapping {
            host_port: port.host_port.into(),
            container_port: port.container_port.into(),
            protocol: Some(port.protocol.as_str().to_owned()),
        });
        v1::NetworkInfo {
            name: connected.is_named.then(|| interface.network.clone()),
            ip_addresses: addresses.collect(),
            port_mappings: ports.collect(),
            ..Default::default()
        }
    });
    Event::ContainerConnected { container: container.clone(), networks: networks.collect() }
}

impl RuntimeContainerizer {
    /// The network of a container, unless it uses that of the host or of another container.
    async fn connected(&self, container: &ContainerId) -> Option<Connected> {
        if let Some(connection) = self.0.named.of(container) {
            return Some(connection.into());
        }
        let Member { network, is_named } = self.0.network.of(container).await?;
        Some(Connected { interfaces: vec![describe(&network)], is_named })
    }

    pub(super) async fn interfaces_of(&self, container: ContainerId) -> Vec<ConnectedInterface> {
        self.connected(&container).await.map(|connected| connected.interfaces).unwrap_or_default()
    }

    /// Reports the addresses of a container that an earlier agent process started. Its executor is served until the
    /// returned value is dropped.
    pub(super) async fn resume_network(
        &self,
        container: &ContainerId,
        reports: &EventSink,
    ) -> Option<HeldNetwork> {
        reports.send(connected_event(container, &self.connected(container).await?));
        self.0.named.of(container)?;
        let id = container.clone();
        let resumed = self.blocking(move |shared| shared.named.resume(shared, &id)).await.ok()?;
        resumed.inspect_err(|why| tracing::debug!(%container, "can't open its network: {why}")).ok()
    }

    /// Repairs the host's networks for containers until the agent ends: a firewall removes rules of other programs when
    /// it is restarted. Also applies changes of named networks and virtual addresses.
    pub(crate) async fn maintain_network(self) {
        // None of them waits for another one, which may take long.
        tokio::select! {
            () = self.repair_networks() => {}
            () = self.maintain_virtual_addresses() => {}
            () = self.maintain_isolation() => {}
            () = self.clean_up_cni(), if self.0.cni.is_some() => {}
        }
    }

    async fn clean_up_cni(&self) {
        loop {
            tokio::time::sleep(REPAIR_INTERVAL).await;
            if self.blocking(|shared| shared.cni.iter().for_each(CniNetworks::clean_up)).await.is_err() {
                return;
            }
        }
    }

    async fn repair_networks(&self) {
        loop {
            tokio::select! {
                () = tokio::time::sleep(REPAIR_INTERVAL) => {}
                () = self.0.named.wait_for_repairs() => {}
            }
            if self.blocking(Shared::maintain_networks).await.is_err() {
                return;
            }
            self.0.virtual_addresses.request_repair();
        }
    }
}

impl Shared {
    /// Restores what other programs have removed from the networks of containers. Blocks.
    pub(super) fn maintain_networks(&self) {
        self.network.maintain(&self.runtime);
        self.named.maintain(self);
        self.isolation.maintain(self);
    }
}

#[cfg(test)]
mod tests {
    use wire::v1::container_info::DockerInfo;

    use super::*;

    fn docker(network: DockerNetwork) -> v1::ContainerInfo {
        let mut docker = DockerInfo { image: "busybox".to_owned(), ..Default::default() };
        docker.set_network(network);
        v1::ContainerInfo { docker: Some(docker), ..Default::default() }
    }

    fn wanted_by(container: v1::ContainerInfo) -> WantedNetwork {
        WantedNetwork::of(&v1::TaskInfo { container: Some(container), ..Default::default() })
    }

    fn infos(name: Option<&str>, port: bool) -> Vec<v1::NetworkInfo> {
        let mapping = PortMapping { host_port: 31_000, container_port: 80, protocol: None };
        let port_mappings = port.then_some(mapping).into_iter().collect();
        vec![v1::NetworkInfo { name: name.map(str::to_owned), port_mappings, ..Default::default() }]
    }

    fn named(name: &str) -> WantedNetwork {
        WantedNetwork::Named(vec![WantedInterface { network: name.to_owned(), ..Default::default() }])
    }

    #[test]
    fn every_way_to_ask_for_a_network() {
        let with = |infos| v1::ContainerInfo { network_infos: infos, ..Default::default() };
        let user = |infos| v1::ContainerInfo { network_infos: infos, ..docker(DockerNetwork::User) };
        assert_eq!(WantedNetwork::of(&v1::TaskInfo::default()), WantedNetwork::Host);
        for (container, expected) in [
            (docker(DockerNetwork::Host), WantedNetwork::Host),
            (docker(DockerNetwork::None), WantedNetwork::None),
            (docker(DockerNetwork::Bridge), WantedNetwork::BuiltIn),
            (docker(DockerNetwork::User), named("")),
            (with(infos(None, false)), WantedNetwork::Host),
            (with(infos(None, true)), WantedNetwork::BuiltIn),
            (with(infos(Some("web"), true)), named("web")),
            (with(infos(Some("mesos-bridge"), false)), WantedNetwork::BuiltIn),
            (user(infos(Some("mesos-bridge"), false)), WantedNetwork::BuiltIn),
            (user(infos(Some("web"), false)), named("web")),
        ] {
            assert_eq!(wanted_by(container), expected);
        }
    }

    #[test]
    fn what_no_agent_can_do_is_refused() {
        for wanted in [WantedNetwork::Host, WantedNetwork::None, WantedNetwork::BuiltIn, named("web")] {
            assert_eq!(wanted.check(), Ok(()));
        }
        let both = |one: WantedNetwork, other: WantedNetwork| match (one, other) {
            (WantedNetwork::Named(one), WantedNetwork::Named(other)) => {
                WantedNetwork::Named([one, other].concat())
            }
            _ => WantedNetwork::Host,
        };
        for (wanted, words) in [
            (named(""), "docker.network USER"),
            (both(named("web"), named("web")), "'web'"),
            (both(named("web"), named("mesos-bridge")), "'mesos-bridge'"),
        ] {
            let why = wanted.check().unwrap_err();
            assert!(why.contains(words), "{why}");
        }
    }

    #[test]
    fn addresses_are_reported_as_mesos_does() {
        let port =
            runtime::PortMapping { protocol: runtime::Protocol::Udp, host_port: 31_000, container_port: 53 };
        let interface = ConnectedInterface {
            network: "web".to_owned(),
            interface: "eth0".to_owned(),
            addresses: vec![[10, 0, 0, 4].into(), "fd00::4".parse().unwrap()],
            gateway: None,
            ports: vec![port],
        };
        let report = |is_named| {
            let connected = Connected { interfaces: vec![interface.clone()], is_named };
            let Event::ContainerConnected { networks, .. } = connected_event(&"c".into(), &connected) else {
                panic!("another event")
            };
            networks
        };
        let info = report(true).remove(0);
        assert_eq!((info.name.as_deref(), info.ip_addresses.len()), (Some("web"), 2));
        assert_eq!(info.ip_addresses[1].protocol(), Protocol::IPv6);
        assert_eq!(info.port_mappings[0].protocol.as_deref(), Some("udp"));
        assert_eq!(report(false)[0].name, None);
    }
}
