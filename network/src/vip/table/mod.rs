//! The nftables table of VIPs: each connection to a port of one leads to one of several instances, on any host.
//!
//! Each agent has its own table, in which the kernel chooses among the instances:
//!
//! ```text
//! map services { type ipv4_addr . inet_proto . inet_service : verdict }       11.0.0.1 . tcp . 80 : goto tcp-11.0.0.1-80
//! chain tcp-11.0.0.1-80            dnat ip to numgen random mod 2 map { 0 : 10.215.0.2 . 80, 1 : 192.0.2.7 . 31005 }
//! set idle { type ipv4_addr . inet_proto . inet_service }                     11.0.0.2 . tcp . 80
//! ```
//!
//! The table goes on without the agent. If several agents of a host have the same service, the newest table decides.
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};

use model::networks::Subnet;
use rustix::io::Errno;

use super::host_ports::HostPorts;
use super::rules;
use crate::error::{Error, lacks_nftables};
use crate::kernel::conntrack::{self, End};
use crate::kernel::netlink::{Netlink, filter_socket, route_socket};
use crate::kernel::nftables::{self, IPV4};
use crate::kernel::routes;
use crate::ports::{Protocol, PublishedPorts, TransportAddress};

/// Name prefix of the tables of all agents.
pub(crate) const TABLES: &str = "tepui-virtual-";

/// The instances behind a port of a VIP.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Instances {
    /// Instances that get new connections. Without any, connections are refused.
    pub backends: BTreeSet<SocketAddrV4>,
    /// Instances that keep their connections but get no new ones.
    pub draining: BTreeSet<SocketAddrV4>,
}

impl Instances {
    fn contains(&self, instance: &SocketAddrV4) -> bool {
        self.backends.contains(instance) || self.draining.contains(instance)
    }

    /// Whether one of these instances is missing in `later`, where `None` stands for a removed service.
    fn has_more_than(&self, later: Option<&Self>) -> bool {
        let mut instances = self.backends.iter().chain(&self.draining);
        instances.any(|instance| later.is_none_or(|later| !later.contains(instance)))
    }
}

/// Changes of a cluster's VIPs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct VipChanges {
    /// Range of the addresses; none if the cluster has no VIPs.
    pub range: Option<Subnet>,
    /// Whether all other services are removed.
    pub is_complete: bool,
    /// The services that have changed. Those without a value are removed.
    pub services: BTreeMap<TransportAddress, Option<Instances>>,
}

pub(super) type Services = BTreeMap<TransportAddress, Instances>;

/// VIPs of a cluster in this host's nftables. Methods block for milliseconds when they change something,
/// and must be called in the host's network namespace.
#[derive(Debug)]
pub(crate) struct VipTable {
    /// Name of the nftables table.
    pub(crate) name: String,
    /// The address at which other hosts reach instances on this one.
    advertised_address: Option<Ipv4Addr>,
    /// Services as others name their instances; none before the first changes.
    wanted: Option<(Option<Subnet>, Services)>,
    written: Written,
    /// Services whose connections may lead to no instance: theirs is gone, or they began before there was one.
    stale: BTreeSet<TransportAddress>,
    /// Whether this process has made the route.
    is_routed: bool,
}

/// The content of the nftables table.
#[derive(Debug, PartialEq, Eq)]
enum Written {
    /// An earlier process may have left a table, or a change has failed.
    Unknown,
    /// There is no table.
    Nothing,
    /// The services with their instances as this host reaches them.
    Table { range: Subnet, services: Services, handle: Option<u64> },
}

impl VipTable {
    /// Takes over the table of an earlier process with the same `name`, which no other agent of the host may use.
    /// `advertised_address` is the address at which other hosts reach instances on this one.
    pub(crate) fn new(name: &str, advertised_address: Option<Ipv4Addr>) -> Self {
        Self {
            name: format!("{TABLES}{name}"),
            advertised_address,
            wanted: None,
            written: Written::Unknown,
            stale: BTreeSet::new(),
            is_routed: false,
        }
    }

    /// Applies changes. [`VipTable::maintain`] writes them.
    pub(crate) fn apply(&mut self, changes: VipChanges) {
        let (range, services) = self.wanted.get_or_insert_default();
        *range = changes.range;
        if changes.is_complete {
            services.clear();
        }
        for (service, instances) in changes.services {
            match instances {
                Some(instances) => _ = services.insert(service, instances),
                None => _ = services.remove(&service),
            }
        }
    }

    /// Writes all changes, also those of mapped ports to which instances on this host belong, and restores what other
    /// programs have removed. Without services nothing stays on the host. Before the first changes it keeps what an
    /// earlier process has left.
    ///
    /// `published` are mapped ports that are in no table of [`crate::nat`].
    ///
    /// # Errors
    /// After [`Error::VipRangeInUse`] containers can reach VIPs. The next call tries again.
    pub(crate) fn maintain(&mut self, published: &[PublishedPorts]) -> Result<(), Error> {
        let Some((range, services)) = &self.wanted else { return Ok(()) };
        let range = match *range {
            Some(range) if !services.is_empty() => range,
            _ if self.written == Written::Nothing => return Ok(()),
            _ => return self.remove_all(),
        };
        if matches!(&self.written, Written::Table { range: before, .. } if *before != range) {
            self.remove_all()?;
        }

        let filter = filter_socket()?;
        let socket = route_socket()?;
        let ports = HostPorts::read(&filter, &socket, self.advertised_address, published)
            .map_err(Error::of("read the mapped ports of this host"))?;
        let services = self.wanted.iter().flat_map(|(_, services)| services);
        let services: Services = services
            .map(|(service, instances)| (*service, ports.locate_all(service.protocol, instances)))
            .collect();

        self.write(&filter, range, services).map_err(Error::of_nftables)?;
        let containers = published.iter().map(|ports| ports.address).collect();
        rules::set_cni_containers(&filter, &self.name, &containers).map_err(Error::of_nftables)?;
        self.drop_stale_connections(&filter).map_err(Error::of("drop connections to former instances"))?;

        let source = self.advertised_address.filter(|address| ports.is_of_interface(*address));
        self.restore_route(&socket, range, source)
    }

    /// Updates the table, or creates it anew, and notes in `stale` the services whose connections have to be checked.
    fn write(&mut self, filter: &Netlink, range: Subnet, services: Services) -> Result<(), Errno> {
        let current_handle = nftables::table_handle(filter, IPV4, &self.name)?;
        // `self.written` stays `Unknown` if a step below fails.
        let current = match std::mem::replace(&mut self.written, Written::Unknown) {
            Written::Table { services: before, handle, .. } => {
                let lost = before.iter().filter(|(service, all)| all.has_more_than(services.get(*service)));
                self.stale.extend(lost.map(|(service, _)| *service));
                // Without a handle, another program removed the table just after it was written.
                (handle.is_some() && handle == current_handle).then_some(before)
            }
            Written::Unknown | Written::Nothing => None,
        };

        // Try an incremental update; if that fails, the table is created anew.
        let before = match current {
            Some(before) if rules::update(filter, &self.name, &before, &services).is_ok() => before,
            _ => {
                // Instances may have stopped while there was no agent.
                self.stale.extend(rules::services(filter, &self.name)?);
                rules::create(filter, &self.name, range, &services)?;
                Services::default()
            }
        };

        self.note_new_udp_services(&before, &services);
        let handle = nftables::table_handle(filter, IPV4, &self.name)?;
        self.written = Written::Table { range, services, handle };
        Ok(())
    }

    /// A UDP flow that began without a rule would bypass the new one for as long as its client keeps sending.
    fn note_new_udp_services(&mut self, before: &Services, after: &Services) {
        let is_served = |all: &Services, service: &TransportAddress| {
            all.get(service).is_some_and(|entry| !entry.backends.is_empty())
        };
        let udp = after.keys().filter(|service| service.protocol == Protocol::Udp);
        self.stale.extend(udp.filter(|service| is_served(after, service) && !is_served(before, service)));
    }

    /// Drops the connections to instances that are gone: UDP clients get another instance, and TCP clients a reset
    /// instead of silence.
    fn drop_stale_connections(&mut self, filter: &Netlink) -> Result<(), Errno> {
        if self.stale.is_empty() {
            return Ok(());
        }

        let services = match &self.written {
            Written::Table { services, .. } => Some(services),
            _ => None,
        };
        let only_redirected = self.stale.iter().all(|service| service.protocol == Protocol::Tcp);
        conntrack::forget_stale(filter, only_redirected, |receiver, instance| {
            let (IpAddr::V4(address), IpAddr::V4(instance_ip)) = (receiver.address, instance.address) else {
                return false;
            };
            let End { protocol, port, .. } = receiver;
            let service = TransportAddress { address, protocol, port };
            let instance = SocketAddrV4::new(instance_ip, instance.port);
            if protocol == Protocol::Tcp && instance == SocketAddrV4::new(address, port) {
                // It wasn't redirected, and leads to a server that has this address.
                return false;
            }

            let present = services.and_then(|services| services.get(&service));
            self.stale.contains(&service) && present.is_none_or(|instances| !instances.contains(&instance))
        })?;
        self.stale.clear();
        Ok(())
    }

    /// Adds the route to the VIP range. The first time, refuses a range that the host's network uses.
    fn restore_route(
        &mut self,
        socket: &Netlink,
        range: Subnet,
        source: Option<Ipv4Addr>,
    ) -> Result<(), Error> {
        if !self.is_routed {
            let is_used = routes::is_used_elsewhere(socket, range);
            if is_used.map_err(Error::of("read the host's routes"))? {
                return Err(Error::VipRangeInUse(range));
            }
        }
        routes::add_vip_route(socket, range, source).map_err(Error::of("add a route"))?;
        self.is_routed = true;
        Ok(())
    }

    /// Drops all connections to VIPs, and removes everything.
    fn remove_all(&mut self) -> Result<(), Error> {
        if let Written::Table { services, .. } = &self.written {
            self.stale.extend(services.keys().copied());
        }
        self.release()
    }

    /// Removes the table, and the route unless other agents of the host need it. Open connections go on.
    pub(crate) fn release(&mut self) -> Result<(), Error> {
        self.is_routed = false;
        // Yields whether another agent of this host still has a VIP table.
        let has_other_tables = Netlink::netfilter().and_then(|filter| {
            nftables::delete_table(&filter, IPV4, &self.name)?;
            self.written = Written::Nothing;
            self.drop_stale_connections(&filter)?;
            Ok(nftables::tables(&filter, IPV4)?.iter().any(|table| table.starts_with(TABLES)))
        });
        match has_other_tables {
            Ok(true) => {}
            Ok(false) => routes::remove_vip_routes(&route_socket()?).map_err(Error::of("remove a route"))?,
            // Without nftables or the privilege, no table can have been created.
            Err(errno) if errno == Errno::PERM || lacks_nftables(errno) => {}
            Err(errno) => return Err(Error::of("remove an nftables table")(errno)),
        }
        self.written = Written::Nothing;
        Ok(())
    }
}

#[cfg(test)]
mod tests;
