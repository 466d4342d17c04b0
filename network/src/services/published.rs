//! Published ports. The agent binds each one before it redirects it, so that it never hides a server of the host.
//!
//! ```text
//! client -- host:3000 --+-- an instance on this host
//!                       +-- relay:3000 -- the mapped port of an instance on another host
//! ```
//!
//! The relay is an empty container in the bridge network. With it the host forwards only to and from containers, which
//! its firewall admits already, and never between its external interfaces.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt as _;

use model::problems::{Problem, ProblemKind, Subject};
use model::services::{MAX_CHECKED_PORTS, PortReport, Publication};
use wire::link::ServiceInstance;

use super::directory::{Backends, Directory};
use super::port_table::{PortTable, Routes};
use crate::config::Config;
use crate::error::{Context as _, Error};
use crate::firewall::{self, NeededPorts, Obstacle, Outcome};
use crate::kernel::netlink::{Netlink, filter_socket, route_socket};
use crate::manager::Networks;
use crate::plugin::hold;
use crate::ports::{PortMapping, Protocol, TransportAddress};
use crate::vip::host_ports::HostPorts;

pub(super) struct Publisher {
    held: BTreeMap<TransportAddress, OwnedFd>,
    table: PortTable,
    relay_table: PortTable,
}

/// The instances behind each port that this host publishes, with their mapped ports.
type Wanted<'a> = BTreeMap<TransportAddress, Vec<(&'a ServiceInstance, SocketAddrV4)>>;

fn wanted<'a>(directory: &'a Directory, host: &HostPorts) -> Wanted<'a> {
    let mut by_port = Wanted::new();
    for instance in directory.instances() {
        let address = Ipv4Addr::from_bits(instance.host);
        for published in &instance.ports {
            // A port on a specific address is published only by the instance's own host.
            if published.address.is_some() && !host.is_here(address) {
                continue;
            }
            let (Ok(port), Ok(mapped)) = (u16::try_from(published.port), u16::try_from(published.host_port))
            else {
                continue;
            };
            let protocol = if published.udp { Protocol::Udp } else { Protocol::Tcp };
            let service = TransportAddress {
                address: Ipv4Addr::from_bits(published.address.unwrap_or(0)),
                protocol,
                port,
            };
            by_port.entry(service).or_default().push((instance, SocketAddrV4::new(address, mapped)));
        }
    }
    by_port
}

/// The routes with only their instances on other hosts.
fn remote_routes(routes: &Routes, host: &HostPorts) -> Routes {
    let mut remote = Routes::new();
    for (port, backends) in routes {
        let backends = backends.filter_map(|backend| (!host.is_here(*backend.ip())).then_some(backend));
        if !backends.connected.is_empty() {
            remote.insert(*port, backends);
        }
    }
    remote
}

/// Where a published port leads for one instance: to the relay if that is remote, or else to its container's address.
fn next_hop(
    host: &HostPorts,
    relay: Option<Ipv4Addr>,
    port: TransportAddress,
    backend: SocketAddrV4,
) -> Option<SocketAddrV4> {
    if !host.is_here(*backend.ip()) {
        return Some(SocketAddrV4::new(relay?, port.port));
    }
    let inside = host.locate(port.protocol, backend);
    // Without its mapping the instance has exited.
    (inside != backend).then_some(inside)
}

/// The container ports to which a published port leads.
fn targets(port: TransportAddress, wanted: &Wanted<'_>) -> Vec<PortMapping> {
    let publications = wanted.get(&port).into_iter().flatten().flat_map(|(instance, _)| &instance.ports);
    let is_udp = port.protocol == Protocol::Udp;
    publications
        .filter(|published| published.port == u32::from(port.port) && published.udp == is_udp)
        .map(|published| u16::try_from(published.container_port).unwrap_or(port.port))
        .map(|container_port| PortMapping { protocol: port.protocol, host_port: port.port, container_port })
        .collect()
}

impl Backends<SocketAddrV4> {
    /// Replaces each receiver in both lists, or drops it.
    fn filter_map(&self, change: impl Fn(SocketAddrV4) -> Option<SocketAddrV4>) -> Self {
        Backends {
            serving: self.serving.iter().copied().filter_map(&change).collect(),
            connected: self.connected.iter().copied().filter_map(&change).collect(),
        }
    }
}

impl Publisher {
    pub(super) fn new(config: &Config) -> Publisher {
        // The name survives a reboot, so that a copy in a saved ruleset is replaced.
        let name = format!("{:x}", config.work_dir.metadata().map_or(0, |directory| directory.ino()));
        Publisher {
            held: BTreeMap::new(),
            table: PortTable::new(&name, false),
            relay_table: PortTable::new("relay", true),
        }
    }

    /// Brings the host in line with the instances. Returns the ports that it can't have. Blocks.
    pub(super) fn maintain(
        &mut self,
        networks: &Networks,
        directory: &Directory,
    ) -> Result<Vec<Problem>, Error> {
        if directory.instances().all(|instance| instance.ports.is_empty()) {
            return self.withdraw(networks).map(|()| Vec::new());
        }

        let filter = filter_socket()?;
        let host = HostPorts::read(
            &filter,
            &route_socket()?,
            networks.config.address,
            &networks.connections.cni_ports(),
        );
        let host = host.map_err(Error::of("read the mapped ports of this host"))?;

        let wanted = wanted(directory, &host);
        self.held.retain(|port, _| wanted.contains_key(port));
        let mut problems = Vec::new();
        let mut routes = Routes::new();
        for (port, instances) in &wanted {
            let socket = match self.held.remove(port) {
                Some(socket) => Ok(socket),
                None => hold(*port),
            };
            match socket {
                Ok(socket) => {
                    self.held.insert(*port, socket);
                    routes.insert(*port, directory.backends(instances));
                }
                Err(_) if self.table.is_held_by_peer(&filter, *port) => {}
                Err(error) => problems.push(problem(*port, &instances[0].0.path, &error)),
            }
        }

        // Ports are filtered before they are redirected, also after a flush of the ruleset.
        networks.ports.set_published(self.held.keys().flat_map(|port| targets(*port, &wanted)).collect());
        networks.filter_ports()?;

        let remote = remote_routes(&routes, &host);
        // `None` if no relay is needed. If it fails, the local instances are still published, and the error is returned last.
        let relay = (!remote.is_empty()).then(|| self.write_relay(networks, remote));
        let relay_address = match &relay {
            Some(Ok(address)) => Some(*address),
            _ => None,
        };

        for (port, backends) in &mut routes {
            *backends = backends.filter_map(|backend| next_hop(&host, relay_address, *port, backend));
        }
        self.table.write(&filter, routes).map_err(Error::of_nftables)?;

        match relay {
            Some(written) => written.map(|_| problems),
            // Remove the relay only now: until the write above, the host's rules led to it.
            None => networks.overlay.remove_relay().map(|()| problems),
        }
    }

    /// Starts the relay if necessary, and returns its address.
    fn write_relay(&mut self, networks: &Networks, routes: Routes) -> Result<Ipv4Addr, Error> {
        let (namespace, address) = networks.overlay.open_relay().context("the relay to other agents")?;
        let written = namespace.run(|| -> io::Result<()> {
            self.relay_table.write(&Netlink::netfilter()?, routes)?;
            std::fs::write("/proc/sys/net/ipv4/ip_forward", "1")
        });
        written.and_then(|written| written).map_err(Error::of("write the rules of the relay"))?;
        Ok(address)
    }

    /// Removes everything from the host. Blocks.
    pub(super) fn withdraw(&mut self, networks: &Networks) -> Result<(), Error> {
        let removed = Netlink::netfilter().and_then(|filter| self.table.write(&filter, Routes::new()));
        // An agent without published ports needs neither nftables nor the privilege for it.
        if !self.held.is_empty() {
            removed.map_err(Error::of_nftables)?;
            self.held.clear();
            networks.ports.set_published(Default::default());
            networks.maintain_port_filter();
        }
        networks.overlay.remove_relay()
    }
}

fn problem(port: TransportAddress, path: &str, error: &io::Error) -> Problem {
    let name = format!("{}/{}", port.port, port.protocol.as_str());
    let why = match error.kind() {
        io::ErrorKind::AddrInUse => "another program uses it".to_owned(),
        io::ErrorKind::AddrNotAvailable => format!("the host doesn't have the address {}", port.address),
        _ => error.to_string(),
    };
    let cause = format!("{path} is not published on this host: {why}");
    let remedy = match error.kind() {
        io::ErrorKind::AddrNotAvailable => {
            "check the address in the service's `ports`; `tepui apply` moves it to the host that has it"
        }
        _ => "change the service's `ports`, or stop the program that `ss -tulpn` shows",
    };
    Problem::warning(ProblemKind::PortNotPublished, Subject::new("port", name), cause, remedy).owned_by(path)
}

/// Tries a list of ports such as `3000/tcp,127.0.0.1:53/udp@/shop/dns`. The path is that of the service that wants
/// the port. Blocks.
pub(super) fn check(config: &Config, directory: &Directory, list: &str) -> Result<PortReport, Error> {
    let parse = |text: &str| {
        let (published, name) = text.trim().split_once('/')?;
        let protocol = [Protocol::Tcp, Protocol::Udp]
            .into_iter()
            .find(|protocol| name.eq_ignore_ascii_case(protocol.as_str()))?;
        let socket = Publication::parse(published)?.socket();
        Some(TransportAddress { address: *socket.ip(), protocol, port: socket.port() })
    };

    let own_addresses = serving::address::own_addresses();
    let mut report = PortReport::default();
    let mut needed = Vec::new();
    for (index, text) in list.split_terminator(',').enumerate() {
        let (port_text, path) = text.split_once('@').unwrap_or((text, ""));
        let service = match parse(port_text) {
            Some(service) if index < MAX_CHECKED_PORTS => service,
            _ => {
                return Err(Error::Invalid(format!(
                    "Expecting up to {MAX_CHECKED_PORTS} ports such as 80/tcp in 'ports', separated by commas"
                )));
            }
        };

        let TransportAddress { address, protocol, port } = service;
        // VXLAN binds its port only with the first overlay network.
        let is_vxlan = protocol == Protocol::Udp && port == config.settings.vxlan_port;
        let is_bound = hold(service).is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse);
        let is_taken_by_other = is_bound && !directory.is_held_for(service, path);
        if is_vxlan || is_taken_by_other {
            report.taken.push(text.to_owned());
        }
        if own_addresses.contains(&address) {
            report.local.push(text.to_owned());
        }
        if !address.is_loopback() {
            needed.push(NeededPorts {
                protocol,
                first: port,
                last: port,
                client: None,
                effect: "clients can't connect",
            });
        }
    }

    let obstacles = firewall::closed_ports(config.address, &needed);
    for (name, outcome) in obstacles.iter().flat_map(|obstacle| &obstacle.ports) {
        report.closed.push(name.clone());
        if *outcome == Outcome::Denied {
            report.denied.push(name.clone());
        }
    }
    report.remedies = obstacles.iter().map(Obstacle::remedy).collect();
    Ok(report)
}
