//! The flags that move a server's ports, and their check before any component starts. The components' own errors would
//! name flags that `tepui server` doesn't have.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};

use anyhow::anyhow;
use cluster::{Defaults, Membership, Ports, Storage};
use command_line::invocation::{CommandError, failed, usage};
use model::flags::{BadFlag, FlagValues, Setting};

use super::flags::ServerFlags;
use crate::commands::install::Settings;
use crate::settings::catalog::GATEWAY;

const FIXED: &str = "all servers use the same ports, which can change only on a cluster's single server, before the \
                     move to ZooKeeper (see `tepui servers remove` and `tepui recover`)";

model::flags! {
    pub struct PortFlags {
        /// Port of the gateway, for users and the console. Default: the cluster's, at first 8000.
        gateway_port: Option<u16>,
        /// Port of the cluster service, at which hosts join. Default: the cluster's, at first 5055.
        cluster_port: Option<u16>,
        /// Port of the master. Default: the cluster's, at first 5050.
        master_port: Option<u16>,
        /// Port of Marathon. Default: the cluster's, at first 8080.
        marathon_port: Option<u16>,
        /// Port of Chronos. Default: the cluster's, at first 4400.
        chronos_port: Option<u16>,
        /// Port of the DNS server. Default: the cluster's, at first 53.
        dns_port: Option<u16>,
        /// ZooKeeper's port for clients. Default: the cluster's, at first 2181.
        zookeeper_port: Option<u16>,
        /// ZooKeeper's port for followers. Default: the cluster's, at first 2888.
        zookeeper_quorum_port: Option<u16>,
        /// ZooKeeper's port for leader election. Default: the cluster's, at first 3888.
        zookeeper_election_port: Option<u16>,
        /// Loopback port of the DNS server's API on this host.
        dns_http_port: u16 = "8123",
        /// Port of the agent on this host.
        agent_port: u16 = "5051",
    }
}

fn parse_port(text: &str) -> Result<u16, &'static str> {
    text.parse().ok().filter(|port| *port > 0).ok_or("expected a port from 1 to 65535")
}

impl PortFlags {
    /// Pairs the flag of each cluster-wide port with its field in `ports`. The last three are ZooKeeper's.
    fn pair<'a>(&self, ports: &'a mut Ports) -> [(&Setting<Option<u16>>, &'a mut u16); 9] {
        [
            (&self.cluster_port, &mut ports.cluster),
            (&self.master_port, &mut ports.master),
            (&self.marathon_port, &mut ports.marathon),
            (&self.chronos_port, &mut ports.chronos),
            (&self.gateway_port, &mut ports.gateway),
            (&self.dns_port, &mut ports.dns),
            (&self.zookeeper_port, &mut ports.zookeeper),
            (&self.zookeeper_quorum_port, &mut ports.zookeeper_quorum),
            (&self.zookeeper_election_port, &mut ports.zookeeper_election),
        ]
    }

    /// Overrides the cluster's `ports` with the given flags. Unless `can_change`, a flag that differs is an error.
    pub(super) fn apply(&self, mut ports: Ports, can_change: bool) -> Result<Ports, BadFlag> {
        // These two ports belong to this host, not to the cluster, so they are only validated.
        self.dns_http_port.parse(parse_port)?;
        self.agent_port.parse(parse_port)?;
        for (flag, port) in self.pair(&mut ports) {
            let requested_port = flag.parse(parse_port)?.unwrap_or(*port);
            if requested_port != *port && !can_change {
                return Err(flag.invalid(format!("the cluster uses {port}, so leave the flag out; {FIXED}")));
            }
            *port = requested_port;
        }
        Ok(ports)
    }
}

#[derive(Debug, thiserror::Error)]
#[error("failed to listen on {address}: {cause}; {}", remedy(.cause.kind(), .flag))]
pub struct PortError {
    address: SocketAddr,
    flag: &'static str,
    cause: io::Error,
}

fn remedy(kind: ErrorKind, flag: &str) -> String {
    match kind {
        ErrorKind::PermissionDenied => format!("run this command as root, or give another --{flag}"),
        ErrorKind::AddrNotAvailable => {
            "a server can't change its address, so assign this address to the host again".to_owned()
        }
        _ => format!(
            "stop the program that uses the port (`ss -lntup` shows it), which may be another tepui, or give another --{flag}"
        ),
    }
}

/// The flags and addresses of the ports that concern only this host.
fn host_ports(
    ip: IpAddr,
    flags: &ServerFlags,
    ingress: &gateway::IngressFlags,
) -> Result<Vec<(&'static str, SocketAddr)>, BadFlag> {
    let PortFlags { dns_http_port, agent_port, .. } = &flags.ports;
    let mut ports =
        vec![(dns_http_port.name(), SocketAddr::from((Ipv4Addr::LOCALHOST, dns_http_port.get()?)))];
    if flags.agent.get()? {
        ports.push((agent_port.name(), SocketAddr::new(ip, agent_port.get()?)));
    }
    let ingress_ip = ingress.ingress_address.get()?;
    for flag in [&ingress.ingress_http_port, &ingress.ingress_https_port] {
        ports.extend(
            flag.get()?.filter(|port| *port > 0).map(|port| (flag.name(), SocketAddr::new(ingress_ip, port))),
        );
    }
    Ok(ports)
}

fn ingress_flags(values: &FlagValues) -> gateway::IngressFlags {
    gateway::Flags::from(&GATEWAY.values(values, Defaults::Legacy)).ingress
}

/// The ports of a server that is running with these flags.
pub(super) fn in_use(member: &Membership, values: &FlagValues) -> Vec<u16> {
    let flags = ServerFlags::from(values);
    let mut ports = member.view.settings.ports;
    let shared_ports = flags.ports.pair(&mut ports).map(|(_, port)| *port);
    let local_ports = host_ports(member.address, &flags, &ingress_flags(values)).unwrap_or_default();
    local_ports.iter().map(|(_, address)| address.port()).chain(shared_ports).collect()
}

/// The flags of the ports that differ, with their `former` values.
pub(super) fn changed(mut former: Ports, mut new: Ports) -> Settings {
    let flags = PortFlags::default();
    let pairs = flags.pair(&mut former).into_iter().zip(flags.pair(&mut new));
    let changed = pairs.filter(|((_, former), (_, new))| former != new);
    changed.map(|((flag, former), _)| (flag.name(), former.to_string())).collect()
}

/// Checks that the server's ports are distinct and can be bound. `in_use` are the ports of the service that this server
/// replaces, which are not probed.
pub(super) fn check(
    member: &Membership,
    mut ports: Ports,
    values: &FlagValues,
    in_use: &[u16],
) -> Result<(), CommandError> {
    let flags = &ServerFlags::from(values);
    let ingress = &ingress_flags(values);
    let ingress_ip: IpAddr = ingress.ingress_address.get()?;
    // Binding any free port shows whether the address belongs to this host.
    if UdpSocket::bind((ingress_ip, 0)).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable) {
        // Not a usage error: at boot the address may be late, and systemd then tries again.
        return Err(failed(anyhow!(
            "--ingress_address={ingress_ip}: this host doesn't have that address; give one that `ip address` shows"
        )));
    }

    gateway::sockets::close_obsolete(ingress);
    let check_tcp = |address: SocketAddr, flag: &'static str| {
        if in_use.contains(&address.port()) { Ok(()) } else { check_tcp(address, flag) }
    };
    let shared_ports = flags
        .ports
        .pair(&mut ports)
        .map(|(flag, port)| (flag.name(), SocketAddr::new(member.address, *port)));
    let local_ports = host_ports(member.address, flags, ingress)?;
    check_distinct(&[&shared_ports[..], &local_ports].concat())?;

    // The last three are ZooKeeper's ports.
    let [required @ .., client, quorum, election] = shared_ports;
    let explain =
        |error| if member.view.is_standalone() { failed(error) } else { failed(anyhow!("{error}; {FIXED}")) };
    for (flag, address) in required {
        check_tcp(address, flag).map_err(explain)?;
    }
    let gateway = flags.gateway_address(member.address, ports.gateway)?;
    check_tcp(gateway, flags.ports.gateway_port.name()).map_err(explain)?;
    let address = SocketAddr::new(member.address, ports.dns);
    if !in_use.contains(&ports.dns) {
        UdpSocket::bind(address)
            .map_err(|cause| explain(PortError { address, flag: flags.ports.dns_port.name(), cause }))?;
    }
    for (flag, address) in local_ports {
        check_tcp(address, flag).map_err(failed)?;
    }

    // ZooKeeper starts with the third server, when it is too late to move its ports.
    if matches!(member.view.storage, Storage::Embedded { .. }) && flags.ensemble.zk.trimmed().is_none() {
        for (flag, address) in [client, quorum, election] {
            if let Err(error) = check_tcp(address, flag) {
                tracing::warn!("ZooKeeper won't start here when the cluster gets three servers: {error}");
            }
        }
    }
    Ok(())
}

fn check_distinct(listeners: &[(&str, SocketAddr)]) -> Result<(), CommandError> {
    for (index, (flag, address)) in listeners.iter().enumerate() {
        let port = address.port();
        // Only the ingress ports, which are last, can have the unspecified address.
        let overlaps =
            |other: &SocketAddr| other == address || (other.port() == port && address.ip().is_unspecified());
        if let Some((other, _)) = listeners[..index].iter().find(|(_, other)| overlaps(other)) {
            return Err(usage(format!(
                "--{other} and --{flag} are both {port}; give one of them another port"
            )));
        }
    }
    Ok(())
}

/// Checks that `address` can be bound. The error suggests changing `flag`.
pub fn check_tcp(address: SocketAddr, flag: &'static str) -> Result<(), PortError> {
    gateway::sockets::check(address).map_err(|cause| PortError { address, flag, cause })
}
