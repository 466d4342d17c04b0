//! The host's side of the networks of an agent's containers: a range of addresses, and an nftables table that maps
//! ports.
use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::os::fd::AsFd;
use std::sync::{Mutex, PoisonError};

use rustix::io::Errno;

use super::access::VxlanAccess;
use super::devices::Device;
use super::error::{NetworkError, lacks_nftables};
use super::forwarding::{self, Forwarding};
use super::isolation::{IsolationRules, IsolationTable};
use super::namespace::NetworkNamespace;
use super::netlink::Netlink;
use super::nftables::{self, INET};
use super::range::Ipv4Range;
use super::{firewalls, links, routes, table};
use crate::spec::{PortMapping, Published, PublishedPorts, VethNetwork};

/// Default MTU of network interfaces.
const DEFAULT_MTU: u32 = 1500;

/// The network of an agent's containers on their host. All methods block for some microseconds, or for milliseconds
/// when they change something.
#[derive(Debug)]
pub struct HostNetwork {
    range: Ipv4Range,
    mtu: u32,
    /// Handle of the table that this agent has created. Any other one of its name is from a saved ruleset.
    handle: Mutex<Option<u64>>,
    /// The forwarding for which the table's rules were last written.
    separated: Mutex<Option<Forwarding>>,
    /// The agents that may send VXLAN packets, if that is restricted.
    access: Mutex<Option<VxlanAccess>>,
    isolation: Mutex<IsolationTable>,
}

/// For messages.
const FORWARD: &str = "turn on forwarding";

/// Name prefix of the tables of all agents.
pub(super) const TABLES: &str = "tepui-";
/// Name suffix of their tables for isolation.
pub(super) const ISOLATION: &str = "-isolation";

/// State of a host's network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostState {
    pub ipv6: bool,
    /// Instructions for the operator, so that other firewalls accept the containers' packets; one line each.
    pub advice: Vec<String>,
}

impl HostNetwork {
    fn new(range: Ipv4Range, mtu: u32) -> Self {
        Self {
            range,
            mtu,
            handle: Mutex::new(None),
            separated: Mutex::new(None),
            access: Mutex::new(None),
            isolation: Mutex::new(IsolationTable::new(format!("{TABLES}{}{ISOLATION}", range.address(0)))),
        }
    }

    /// Reserves a free part of these ranges. `mtu` is the maximum packet size; by default that of the external
    /// interface.
    ///
    /// # Errors
    /// No part is free, or the process lacks the privilege.
    pub fn claim(ranges: &[Ipv4Range], mtu: Option<u32>) -> Result<Self, NetworkError> {
        let failed = NetworkError::of("look at the routes of the host");
        let socket = Netlink::route().map_err(NetworkError::of("open a netlink socket"))?;
        let routes = routes::all(&socket).map_err(failed)?;
        let parts = ranges.iter().flat_map(|range| range.parts().map(|part| (*range, part)));
        for (_, range) in parts.filter(|(range, part)| !routes::is_used(*range, *part, &routes)) {
            match routes::reserve(&socket, range, false) {
                Ok(()) => return Ok(Self::new(range, mtu_of(mtu, &socket, &routes))),
                // Another agent has reserved it meanwhile.
                Err(Errno::EXIST) => {}
                Err(errno) => return Err(NetworkError::of("make a route")(errno)),
            }
        }
        let all: Vec<String> = ranges.iter().map(ToString::to_string).collect();
        Err(NetworkError::NoAddresses(all.join(", ")))
    }

    /// Continues with a range that was reserved before a restart.
    #[must_use]
    pub fn resume(range: Ipv4Range, mtu: Option<u32>) -> Self {
        let found = Netlink::route().ok().and_then(|socket| Some((routes::all(&socket).ok()?, socket)));
        let found = found.map(|(routes, socket)| mtu_of(mtu, &socket, &routes));
        let network = Self::new(range, found.or(mtu).unwrap_or(DEFAULT_MTU));
        let handle =
            Netlink::netfilter().and_then(|filter| nftables::table_handle(&filter, INET, &network.table()));
        Self { handle: Mutex::new(handle.ok().flatten()), ..network }
    }

    #[must_use]
    pub fn range(&self) -> Ipv4Range {
        self.range
    }

    /// Longest packet of containers in bytes.
    #[must_use]
    pub fn mtu(&self) -> u32 {
        self.mtu
    }

    /// Name of the nftables table that maps ports.
    #[must_use]
    pub fn table(&self) -> String {
        format!("{TABLES}{}", self.range.address(0))
    }

    /// Creates missing parts, at first or after another program has removed them: the table with the ports of these
    /// containers, and of others in prepared networks, routes, forwarding, and rules in other firewalls.
    pub fn maintain<'a>(
        &self,
        containers: impl IntoIterator<Item = &'a VethNetwork>,
        published: impl IntoIterator<Item = &'a PublishedPorts>,
    ) -> Result<HostState, NetworkError> {
        let forwarding = Forwarding::needed().map_err(NetworkError::of(FORWARD))?;
        let ipv6 = forwarding.has_ipv6;
        let socket = Netlink::route().map_err(NetworkError::of("open a netlink socket"))?;
        for family in [false, true].into_iter().filter(|family| ipv6 || !family) {
            match routes::reserve(&socket, self.range, family) {
                Ok(()) | Err(Errno::EXIST) => {}
                Err(errno) => return Err(NetworkError::of("make a route")(errno)),
            }
        }
        let filter = Netlink::netfilter().map_err(NetworkError::of_nftables)?;
        let name = self.table();
        let present = || nftables::table_handle(&filter, INET, &name).map_err(NetworkError::of_nftables);
        let mut handle = self.handle.lock().unwrap_or_else(PoisonError::into_inner);
        let has_table = handle.is_some() && *handle == present()?;
        let mut mapped: Result<(), Errno> = Ok(());
        if !has_table {
            table::create(&filter, &name).map_err(NetworkError::of_nftables)?;
            *handle = present()?;
            let containers = containers.into_iter().map(VethNetwork::published);
            let all = containers.chain(published.into_iter().map(PublishedPorts::published));
            // An error of one container must not prevent the others: this only runs when the table is new.
            let all: Vec<_> = all.map(|published| table::publish(&filter, &published)).collect();
            mapped = all.into_iter().collect();
            if let Some(access) = &*self.access.lock().unwrap_or_else(PoisonError::into_inner) {
                access.apply(&filter, &name, false).map_err(NetworkError::of_nftables)?;
            }
        }
        self.forward(&filter, &forwarding, has_table)?;
        mapped.map_err(NetworkError::of("map the ports of a container"))?;
        let access = self.access.lock().unwrap_or_else(PoisonError::into_inner);
        // Without other agents no packets are expected.
        let vxlan_port = access.as_ref().filter(|access| !access.agents.is_empty()).map(|access| access.port);
        let advice = firewalls::let_through(&filter, vxlan_port)
            .unwrap_or_else(|errno| vec![format!("can't look at other firewalls of this host: {errno}")]);
        Ok(HostState { ipv6, advice })
    }

    /// Enables forwarding for containers, but not between external interfaces. The rules are only written if they have
    /// changed.
    fn forward(&self, filter: &Netlink, needed: &Forwarding, has_table: bool) -> Result<(), NetworkError> {
        let mut separated = self.separated.lock().unwrap_or_else(PoisonError::into_inner);
        if !has_table || separated.as_ref() != Some(needed) {
            table::separate(filter, &self.table(), needed).map_err(NetworkError::of_nftables)?;
            *separated = Some(needed.clone());
        }
        needed.turn_on().map_err(NetworkError::of(FORWARD))
    }

    /// Lets only these agents send VXLAN packets to the port. Without a table, that begins with the next
    /// [`HostNetwork::maintain`]. Packets of other programs that use VXLAN on the same port are dropped as well.
    pub fn restrict_vxlan(&self, port: u16, peers: &BTreeSet<Ipv4Addr>) -> Result<(), NetworkError> {
        let mut access = self.access.lock().unwrap_or_else(PoisonError::into_inner);
        let has_rule = access.as_ref().is_some_and(|access| access.port == port);
        let wanted = access.insert(VxlanAccess { port, agents: peers.clone() });
        let applied = Netlink::netfilter().and_then(|filter| wanted.apply(&filter, &self.table(), has_rule));
        match applied {
            Ok(()) | Err(Errno::NOENT) => Ok(()),
            Err(errno) => {
                // The next call writes the rule again.
                *access = None;
                Err(NetworkError::of("restrict who sends VXLAN packets")(errno))
            }
        }
    }

    /// Sets what the isolated containers of this network may reach. Their interfaces need not exist yet.
    pub fn isolate(&self, rules: IsolationRules) -> Result<(), NetworkError> {
        let open = || Netlink::netfilter().map_err(NetworkError::of_nftables);
        self.isolation.lock().unwrap_or_else(PoisonError::into_inner).write(open, None, rules)
    }

    /// A network for one more container, without IPv6 and name servers. `None` if all addresses are `taken`. `last` is
    /// the most recently assigned address.
    #[must_use]
    pub fn veth(
        &self,
        last: Option<Ipv4Addr>,
        taken: impl Fn(Ipv4Addr) -> bool,
        ports: Vec<PortMapping>,
    ) -> Option<VethNetwork> {
        Some(VethNetwork {
            address: self.range.next_free(last, taken)?,
            gateway: self.range.address(1),
            ipv6: false,
            mtu: self.mtu,
            table: self.table(),
            ports,
            resolv_conf: String::new(),
        })
    }

    /// Whether the host's interface of a container exists.
    #[must_use]
    pub fn has_interface(&self, container: &VethNetwork) -> bool {
        Netlink::route().is_ok_and(|socket| matches!(Device::find(&socket, &container.device()), Ok(Some(_))))
    }

    /// Connects a running container again if another program has removed the host's interface, and with it the
    /// container's. `about` is its id. Returns whether the interface was missing.
    pub fn repair_interface(
        &self,
        container: &VethNetwork,
        namespace: &NetworkNamespace,
        about: &str,
    ) -> Result<bool, NetworkError> {
        if self.has_interface(container) {
            return Ok(false);
        }
        let socket = Netlink::route().map_err(NetworkError::of("open a netlink socket"))?;
        links::make_pair(&socket, container, namespace.as_fd(), about)
            .and_then(|()| namespace.run(|| links::set_up_inside(Some(container)))?)
            .map_err(NetworkError::of("restore the interface of a container"))?;
        Ok(true)
    }

    /// Removes a container's port mappings, in case its keeper has not done it. Its interfaces disappear with its
    /// processes.
    pub fn disconnect(&self, container: &VethNetwork) -> Result<(), NetworkError> {
        withdraw(&container.published())
    }

    /// The same for a container in a prepared network.
    pub fn withdraw(&self, published: &PublishedPorts) -> Result<(), NetworkError> {
        withdraw(&published.published())
    }

    /// Removes table and routes, when no container is left.
    pub fn release(&self) -> Result<(), NetworkError> {
        let deleted = Netlink::netfilter().and_then(|filter| {
            let isolation = self.table() + ISOLATION;
            if nftables::has_table(&filter, INET, &isolation)? {
                table::delete(&filter, &isolation)?;
            }
            table::delete(&filter, &self.table())
        });
        match deleted {
            Err(errno) if !lacks_nftables(errno) => {
                return Err(NetworkError::of("remove a table of nftables")(errno));
            }
            // Without nftables there is no table, but the routes exist, as they were created first.
            _ => {}
        }
        let socket = Netlink::route().map_err(NetworkError::of("open a netlink socket"))?;
        let others = Netlink::netfilter().and_then(|filter| nftables::tables(&filter, INET));
        if others.is_ok_and(|tables| !tables.iter().any(|table| table.starts_with(TABLES))) {
            forwarding::turn_off().map_err(NetworkError::of("turn off forwarding"))?;
        }
        // Without IPv6 this route doesn't exist.
        let _ = routes::release(&socket, self.range, true);
        routes::release(&socket, self.range, false).map_err(NetworkError::of("remove a route"))
    }
}

fn withdraw(published: &Published<'_>) -> Result<(), NetworkError> {
    super::withdraw(published).map_err(NetworkError::of("take back the ports of a container"))
}

/// The MTU of the interface that has this address; none for the loopback interface.
#[must_use]
pub fn interface_mtu(address: Ipv4Addr) -> Option<u32> {
    let socket = Netlink::route().ok()?;
    let index = links::interface_of(&socket, address).ok()?.filter(|index| *index != links::LOOPBACK)?;
    routes::mtu(&socket, index)
}

fn mtu_of(configured: Option<u32>, socket: &Netlink, routes: &[routes::Route]) -> u32 {
    configured.or_else(|| routes::outside_mtu(socket, routes)).unwrap_or(DEFAULT_MTU)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::tests::on_another_host;

    fn claim(ranges: &[&str]) -> Result<HostNetwork, NetworkError> {
        let ranges: Vec<Ipv4Range> = ranges.iter().map(|range| range.parse().unwrap()).collect();
        HostNetwork::claim(&ranges, None)
    }

    #[test]
    #[ignore = "needs root"]
    fn agents_on_one_host_have_ranges_and_tables_of_their_own() {
        on_another_host(|| {
            let ranges = ["10.215.0.0/19", "10.216.0.0/29"];
            let agents: Vec<HostNetwork> = (0..3).map(|_| claim(&ranges).unwrap()).collect();
            let taken: Vec<String> = agents.iter().map(|agent| agent.range().to_string()).collect();
            assert_eq!(taken, ["10.215.0.0/20", "10.215.16.0/20", "10.216.0.0/29"]);
            let why = claim(&ranges).unwrap_err().to_string();
            assert!(why.contains("10.215.0.0/19, 10.216.0.0/29"), "{why}");
            for agent in &agents {
                let state = agent.maintain([], []).unwrap();
                assert_eq!(state, HostState { ipv6: false, advice: Vec::new() });
            }
            // One agent releases its range and claims it again.
            agents[1].release().unwrap();
            agents[1].release().unwrap();
            assert_eq!(claim(&ranges).unwrap().range(), agents[1].range());
        });
    }

    #[test]
    #[ignore = "needs root"]
    fn a_route_to_more_addresses_than_a_range_leaves_it_free() {
        on_another_host(|| {
            let ip = |arguments: &str| {
                let done = std::process::Command::new("ip").args(arguments.split(' ')).status().unwrap();
                assert!(done.success(), "{arguments}");
            };
            // A route like that of a VPN.
            ip("route add 10.0.0.0/8 dev lo");
            assert_eq!(claim(&["10.215.0.0/16"]).unwrap().range().to_string(), "10.215.0.0/20");
            ip("route add 10.216.0.0/16 dev lo");
            assert!(claim(&["10.216.0.0/16"]).is_err(), "that is just as specific");
            ip("address add 10.217.32.9/8 dev lo");
            ip("route add 11.0.0.0/8 via 10.217.0.1");
            let ranges: Vec<String> =
                (0..2).map(|_| claim(&["10.217.0.0/16"]).unwrap().range().to_string()).collect();
            assert_eq!(ranges, ["10.217.16.0/20", "10.217.48.0/20"], "neither router nor own address");
        });
    }

    #[test]
    #[ignore = "needs root"]
    fn flushed_tables_are_restored_with_the_ports_of_running_containers() {
        on_another_host(|| {
            let host = claim(&["10.215.0.0/16"]).unwrap();
            host.maintain([], []).unwrap();
            let port =
                PortMapping { protocol: crate::spec::Protocol::Tcp, host_port: 80, container_port: 8080 };
            let container = host.veth(None, |_| false, vec![port]).unwrap();
            assert_eq!((container.address, container.mtu), (Ipv4Addr::new(10, 215, 0, 2), 1500));
            let filter = Netlink::netfilter().unwrap();
            table::publish(&filter, &container.published()).unwrap();
            let ports = || nftables::elements(&filter, &container.table, "ports4").unwrap();
            let before = ports();
            assert_eq!(before.len(), 1);
            table::delete(&filter, &container.table).unwrap();
            assert!(ports().is_empty());
            HostNetwork::resume(host.range(), None).maintain([&container], []).unwrap();
            assert_eq!(ports(), before);
            // One container has lost its port to another; that must not affect the others.
            let other = VethNetwork { address: Ipv4Addr::new(10, 215, 0, 3), ..container.clone() };
            let port = PortMapping { host_port: 81, ..port };
            let third =
                VethNetwork { address: Ipv4Addr::new(10, 215, 0, 4), ports: vec![port], ..container.clone() };
            table::delete(&filter, &container.table).unwrap();
            assert!(host.maintain([&container, &other, &third], []).is_err());
            assert_eq!(ports().len(), 2);
            for container in [&container, &third] {
                host.disconnect(container).unwrap();
            }
            assert!(ports().is_empty());
        });
    }

    #[test]
    #[ignore = "needs root"]
    fn a_new_table_has_the_ports_and_agents_of_named_networks() {
        on_another_host(|| {
            let host = claim(&["10.215.0.0/16"]).unwrap();
            let agents = BTreeSet::from([Ipv4Addr::new(192, 0, 2, 7)]);
            // Without a table, it is only remembered.
            host.restrict_vxlan(4789, &agents).unwrap();
            let port =
                PortMapping { protocol: crate::spec::Protocol::Tcp, host_port: 80, container_port: 80 };
            let address = Ipv4Addr::new(10, 215, 0, 2);
            let published = PublishedPorts { table: host.table(), address, ports: vec![port] };
            let filter = Netlink::netfilter().unwrap();
            let count = |set: &str| nftables::elements(&filter, &host.table(), set).unwrap().len();
            for _ in 0..2 {
                host.maintain([], [&published]).unwrap();
                assert_eq!([count("ports4"), count("agents4")], [1, 1]);
                table::delete(&filter, &host.table()).unwrap();
            }
            host.maintain([], [&published]).unwrap();
            host.restrict_vxlan(4789, &BTreeSet::new()).unwrap();
            host.withdraw(&published).unwrap();
            assert_eq!([count("ports4"), count("agents4")], [0, 0]);
        });
    }

    #[test]
    #[ignore = "needs root"]
    fn removed_interfaces_are_restored() {
        on_another_host(|| {
            let host = claim(&["10.215.0.0/16"]).unwrap();
            host.maintain([], []).unwrap();
            let network = host.veth(None, |_| false, Vec::new()).unwrap();
            let container = NetworkNamespace::create().unwrap();
            let server = container.run(|| std::net::TcpListener::bind("0.0.0.0:80")).unwrap().unwrap();
            for _ in 0..2 {
                assert!(!host.has_interface(&network));
                assert!(host.repair_interface(&network, &container, "c").unwrap());
                assert!(!host.repair_interface(&network, &container, "c").unwrap());
                std::net::TcpStream::connect((network.address, 80)).unwrap();
                assert_eq!(server.accept().unwrap().1.ip(), network.gateway);
                links::remove(&Netlink::route().unwrap(), &network.device()).unwrap();
            }
        });
    }

    #[test]
    #[ignore = "needs root"]
    fn an_address_has_the_mtu_of_its_interface() {
        on_another_host(|| {
            for arguments in ["link add lan mtu 1400 type veth", "address add 192.0.2.1/24 dev lan"] {
                let done = std::process::Command::new("ip").args(arguments.split(' ')).status().unwrap();
                assert!(done.success(), "{arguments}");
            }
            let found = [[192, 0, 2, 1], [192, 0, 2, 2], [127, 0, 0, 1]].map(|ip| interface_mtu(ip.into()));
            assert_eq!(found, [Some(1400), None, None]);
        });
    }
}
