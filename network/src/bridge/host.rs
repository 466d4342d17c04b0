//! The host's side of the networks of an agent's containers: a range of addresses, and an nftables table that maps
//! ports.
use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use model::networks::Subnet;
use rustix::io::Errno;
use serving::logging::warn_once;

use super::forwarding::{self, Forwarding};
use super::veth::VethNetwork;
use super::vxlan_access::VxlanAccess;
use crate::dns::redirect;
use crate::error::{Error, lacks_nftables};
use crate::isolation::{IsolationRules, IsolationTable};
use crate::kernel::netlink::{Netlink, filter_socket, ignore, route_socket};
use crate::kernel::nftables::{self, INET};
use crate::kernel::routes;
use crate::nat::{self, TABLES};
use crate::ports::{PortMapping, Published};
use crate::{firewall, range};

/// Default MTU of network interfaces.
const DEFAULT_MTU: u32 = 1500;

/// The network of an agent's containers on their host. All methods block for some microseconds, or for milliseconds
/// when they change something.
#[derive(Debug)]
pub(crate) struct HostNetwork {
    range: Subnet,
    mtu: u32,
    /// Handle of the table that this agent has created. Any other one of its name is from a saved ruleset.
    handle: Option<u64>,
    /// The forwarding for which the table's rules were last written.
    separated: Option<Forwarding>,
    /// The agents that may send VXLAN packets, if that is restricted.
    access: Option<VxlanAccess>,
    isolation: IsolationTable,
}

/// The action that an error names when forwarding can't be enabled.
const FORWARD: &str = "turn on forwarding";
/// Name suffix of the agents' tables for isolation.
pub(crate) const ISOLATION: &str = "-isolation";

impl HostNetwork {
    fn new(range: Subnet, mtu: u32) -> Self {
        Self {
            range,
            mtu,
            handle: None,
            separated: None,
            access: None,
            isolation: IsolationTable::new(format!("{TABLES}{}{ISOLATION}", range.network())),
        }
    }

    /// Reserves a free part of these ranges. `mtu` is the maximum packet size; by default that of the external
    /// interface.
    ///
    /// # Errors
    /// No part is free, or the process lacks the privilege.
    pub(crate) fn claim(ranges: &[Subnet], mtu: Option<u32>) -> Result<Self, Error> {
        let socket = route_socket()?;
        let routes = routes::all(&socket).map_err(Error::of("read the host's routes"))?;
        let parts = ranges.iter().flat_map(|range| range::parts(*range).map(|part| (*range, part)));
        for (_, range) in parts.filter(|(range, part)| !routes::is_used(*range, *part, &routes)) {
            match routes::reserve(&socket, range, false) {
                Ok(()) => return Ok(Self::new(range, mtu_of(mtu, &socket, &routes))),
                // Another agent has reserved it meanwhile.
                Err(Errno::EXIST) => {}
                Err(errno) => return Err(Error::of("add a route")(errno)),
            }
        }
        let range_names: Vec<String> = ranges.iter().map(ToString::to_string).collect();
        Err(Error::NoAddresses(range_names.join(", ")))
    }

    /// Continues with a range that was reserved before a restart.
    pub(crate) fn resume(range: Subnet, mtu: Option<u32>) -> Self {
        let found = Netlink::route().ok().and_then(|socket| Some((routes::all(&socket).ok()?, socket)));
        let found = found.map(|(routes, socket)| mtu_of(mtu, &socket, &routes));
        let network = Self::new(range, found.or(mtu).unwrap_or(DEFAULT_MTU));
        // Adopt the existing table, so that `maintain` doesn't create it again.
        let handle =
            Netlink::netfilter().and_then(|filter| nftables::table_handle(&filter, INET, &network.table()));
        Self { handle: handle.ok().flatten(), ..network }
    }

    pub(crate) fn range(&self) -> Subnet {
        self.range
    }

    /// Name of the nftables table that maps ports.
    pub(crate) fn table(&self) -> String {
        format!("{TABLES}{}", self.range.network())
    }

    /// Creates missing parts, at first or after another program has removed them: the table with these port mappings,
    /// routes, forwarding, and rules in other firewalls. Returns whether containers can have IPv6.
    pub(crate) fn maintain<'a>(
        &mut self,
        ports: impl IntoIterator<Item = Published<'a>>,
    ) -> Result<bool, Error> {
        let forwarding = Forwarding::needed().map_err(Error::of(FORWARD))?;
        let has_ipv6 = forwarding.has_ipv6;
        let socket = route_socket()?;
        // Reserve the IPv4 range, and the IPv6 range if containers can have IPv6.
        for is_ipv6 in [false, true].into_iter().filter(|is_ipv6| has_ipv6 || !is_ipv6) {
            ignore(Errno::EXIST, routes::reserve(&socket, self.range, is_ipv6))
                .map_err(Error::of("add a route"))?;
        }

        let filter = filter_socket()?;
        let table = self.table();
        let current_handle = || nftables::table_handle(&filter, INET, &table).map_err(Error::of_nftables);
        // A table with another handle is not the one that this agent created, so it counts as missing.
        let has_table = self.handle.is_some() && self.handle == current_handle()?;

        let mut mapping_result = Ok(());
        if !has_table {
            nat::create(&filter, &table).map_err(Error::of_nftables)?;
            self.handle = current_handle()?;
            // Map the remaining containers' ports even after an error: this runs only once for each new table.
            for published in ports {
                mapping_result = mapping_result.and(nat::add_ports(&filter, &published));
            }
            if let Some(access) = &self.access {
                access.apply(&filter, &table, false).map_err(Error::of_nftables)?;
            }
        }

        // The rules that keep the host from routing between external interfaces come first.
        if !has_table || self.separated.as_ref() != Some(&forwarding) {
            forwarding::separate(&filter, &table, &forwarding).map_err(Error::of_nftables)?;
            self.separated = Some(forwarding.clone());
        }
        forwarding.turn_on().map_err(Error::of(FORWARD))?;

        mapping_result.map_err(Error::of("map the ports of a container"))?;
        if let Err(errno) = firewall::admit_containers(&filter) {
            warn_once(&format!("can't admit containers in the FORWARD chain of iptables: {errno}"));
        }
        Ok(has_ipv6)
    }

    /// Lets only these agents send VXLAN packets to the port. Without a table, that begins with the next
    /// [`HostNetwork::maintain`]. Packets of other programs that use VXLAN on the same port are dropped as well.
    pub(crate) fn restrict_vxlan(&mut self, port: u16, agents: BTreeSet<Ipv4Addr>) -> Result<(), Error> {
        // After an error the next call writes the rule again.
        let has_rule = self.access.take().is_some_and(|access| access.port == port);
        let access = VxlanAccess { port, agents };
        let applied = Netlink::netfilter().and_then(|filter| access.apply(&filter, &self.table(), has_rule));
        ignore(Errno::NOENT, applied).map_err(Error::of("restrict who sends VXLAN packets"))?;
        self.access = Some(access);
        Ok(())
    }

    /// Sets what the isolated containers of this network may reach. Their interfaces need not exist yet.
    pub(crate) fn isolate(&mut self, rules: IsolationRules) -> Result<(), Error> {
        self.isolation.write(filter_socket, None, rules)
    }

    /// A network for one more container, without IPv6 and name servers. `None` if all addresses are `taken`. `last` is
    /// the most recently assigned address.
    pub(crate) fn veth(
        &self,
        last: Option<Ipv4Addr>,
        taken: impl Fn(Ipv4Addr) -> bool,
        ports: Vec<PortMapping>,
    ) -> Option<VethNetwork> {
        Some(VethNetwork {
            address: range::next_free(self.range, last, taken)?,
            gateway: self.range.first(),
            ipv6: false,
            mtu: self.mtu,
            table: self.table(),
            ports,
            resolv_conf: String::new(),
        })
    }

    /// Removes table and routes, when no container is left.
    pub(crate) fn release(&self) -> Result<(), Error> {
        let deleted = Netlink::netfilter().and_then(|filter| {
            nftables::delete_table(&filter, INET, &redirect::table(self.range.first()))?;
            nftables::delete_table(&filter, INET, &(self.table() + ISOLATION))?;
            nftables::delete_table(&filter, INET, &self.table())
        });
        match deleted {
            Err(errno) if !lacks_nftables(errno) => {
                return Err(Error::of("remove an nftables table")(errno));
            }
            // Without nftables there is no table, but the routes exist, as they were created first.
            _ => {}
        }
        let socket = route_socket()?;
        // The last agent on the host also undoes the settings that all agents share.
        let remaining_tables = Netlink::netfilter().and_then(|filter| nftables::tables(&filter, INET));
        if remaining_tables.is_ok_and(|tables| !tables.iter().any(|table| table.starts_with(TABLES))) {
            forwarding::turn_off().map_err(Error::of("turn off forwarding"))?;
            firewall::remove_exceptions(&filter_socket()?).map_err(Error::of("remove firewall rules"))?;
        }
        // Without IPv6 this route doesn't exist.
        let _ = routes::release(&socket, self.range, true);
        routes::release(&socket, self.range, false).map_err(Error::of("remove a route"))
    }
}

fn mtu_of(configured: Option<u32>, socket: &Netlink, routes: &[routes::Route]) -> u32 {
    configured.or_else(|| routes::outside_mtu(socket, routes)).unwrap_or(DEFAULT_MTU)
}

#[cfg(test)]
mod tests {
    use runtime::NetworkNamespace;

    use super::*;
    use crate::kernel::links::{self, device_name, interface_mtu};
    use crate::ports::{Protocol, PublishedPorts};
    use crate::testing::on_another_host;

    fn claim(ranges: &[&str]) -> Result<HostNetwork, Error> {
        let ranges: Vec<Subnet> = ranges.iter().map(|range| range.parse().unwrap()).collect();
        HostNetwork::claim(&ranges, None)
    }

    #[test]
    #[ignore = "needs root"]
    fn agents_on_one_host_have_ranges_and_tables_of_their_own() {
        on_another_host(|| {
            let ranges = ["10.215.0.0/19", "10.216.0.0/29"];
            let mut agents: Vec<HostNetwork> = (0..3).map(|_| claim(&ranges).unwrap()).collect();
            let taken: Vec<String> = agents.iter().map(|agent| agent.range().to_string()).collect();
            assert_eq!(taken, ["10.215.0.0/20", "10.215.16.0/20", "10.216.0.0/29"]);
            let why = claim(&ranges).unwrap_err().to_string();
            assert!(why.contains("10.215.0.0/19, 10.216.0.0/29"), "{why}");
            for agent in &mut agents {
                assert!(!agent.maintain([]).unwrap(), "the host has no IPv6");
            }
            // One agent releases its range and claims it again.
            agents[1].release().unwrap();
            agents[1].release().unwrap();
            assert_eq!(claim(&ranges).unwrap().range(), agents[1].range());
        });
    }

    #[test]
    #[ignore = "needs root"]
    fn broader_route_does_not_conflict_with_a_range() {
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
            let mut host = claim(&["10.215.0.0/16"]).unwrap();
            host.maintain([]).unwrap();
            let port = PortMapping { protocol: Protocol::Tcp, host_port: 80, container_port: 8080 };
            let container = host.veth(None, |_| false, vec![port]).unwrap();
            assert_eq!((container.address, container.mtu), (Ipv4Addr::new(10, 215, 0, 2), 1500));
            let filter = Netlink::netfilter().unwrap();
            nat::add_ports(&filter, &container.published()).unwrap();
            let ports = || nftables::elements(&filter, INET, &container.table, "ports4").unwrap();
            let before = ports();
            assert_eq!(before.len(), 1);
            nftables::delete_table(&filter, INET, &container.table).unwrap();
            assert!(ports().is_empty());
            HostNetwork::resume(host.range(), None).maintain([container.published()]).unwrap();
            assert_eq!(ports(), before);
            // One container has lost its port to another; that must not affect the others.
            let other = VethNetwork { address: Ipv4Addr::new(10, 215, 0, 3), ..container.clone() };
            let port = PortMapping { host_port: 81, ..port };
            let third =
                VethNetwork { address: Ipv4Addr::new(10, 215, 0, 4), ports: vec![port], ..container.clone() };
            nftables::delete_table(&filter, INET, &container.table).unwrap();
            assert!(host.maintain([&container, &other, &third].map(VethNetwork::published)).is_err());
            assert_eq!(ports().len(), 2);
            for container in [&container, &third] {
                nat::withdraw(&container.published()).unwrap();
            }
            assert!(ports().is_empty());
        });
    }

    #[test]
    #[ignore = "needs root"]
    fn a_new_table_has_the_ports_and_agents_of_overlay_networks() {
        on_another_host(|| {
            let mut host = claim(&["10.215.0.0/16"]).unwrap();
            let agents = BTreeSet::from([Ipv4Addr::new(192, 0, 2, 7)]);
            // Without a table, it is only remembered.
            host.restrict_vxlan(4789, agents).unwrap();
            let port = PortMapping { protocol: Protocol::Tcp, host_port: 80, container_port: 80 };
            let address = Ipv4Addr::new(10, 215, 0, 2);
            let published = PublishedPorts { table: host.table(), address, ports: vec![port] };
            let filter = Netlink::netfilter().unwrap();
            let count = |set: &str| nftables::elements(&filter, INET, &published.table, set).unwrap().len();
            for _ in 0..2 {
                host.maintain([published.published()]).unwrap();
                assert_eq!([count("ports4"), count("agents4")], [1, 1]);
                nftables::delete_table(&filter, INET, &host.table()).unwrap();
            }
            host.maintain([published.published()]).unwrap();
            host.restrict_vxlan(4789, BTreeSet::new()).unwrap();
            nat::withdraw(&published.published()).unwrap();
            assert_eq!([count("ports4"), count("agents4")], [0, 0]);
        });
    }

    #[test]
    #[ignore = "needs root"]
    fn removed_interfaces_are_restored() {
        on_another_host(|| {
            let mut host = claim(&["10.215.0.0/16"]).unwrap();
            host.maintain([]).unwrap();
            let network = host.veth(None, |_| false, Vec::new()).unwrap();
            let container = NetworkNamespace::create().unwrap();
            let server = container.run(|| std::net::TcpListener::bind("0.0.0.0:80")).unwrap().unwrap();
            for _ in 0..2 {
                assert!(!network.has_interface());
                network.reconnect(&container, "c").unwrap();
                assert!(network.has_interface());
                std::net::TcpStream::connect((network.address, 80)).unwrap();
                assert_eq!(server.accept().unwrap().1.ip(), network.gateway);
                links::remove(&Netlink::route().unwrap(), &device_name(network.address)).unwrap();
            }
        });
    }

    #[test]
    #[ignore = "needs root"]
    fn mtu_is_looked_up_by_interface_address() {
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
