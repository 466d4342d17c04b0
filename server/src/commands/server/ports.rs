//! The flags that move a server's ports, and their check before any component starts. The components' own errors would
//! name flags that `tepui server` doesn't have.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};

use anyhow::anyhow;
use cluster::{Defaults, Membership, Ports, Settings, Storage};
use command_line::invocation::{CommandError, failed, usage};
use model::flags::{BadFlag, FlagValues, Setting};
use model::resources::Ranges;

use super::flags::ServerFlags;
use crate::commands::install;
use crate::settings::catalog::{AGENT, GATEWAY};

const FIXED: &str = "all servers use the same ports, which can change only on a cluster's single server, before the \
                     move to ZooKeeper (see `tepui servers remove` and `tepui recover`)";

model::flags! {
    pub struct PortFlags {
        /// Add this number, such as 20000, to all of the server's ports but those of the ingress, so that apps can have
        /// 8080, 8000 and 53. The flags of single ports win. Default: the cluster's, at first 0.
        port_offset: Option<u16>,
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
        /// Loopback port of the DNS server's API on this host. Default: 8123 plus the offset.
        dns_http_port: Option<u16>,
        /// Port of the agent on this host. Default: 5051 plus the offset.
        agent_port: Option<u16>,
    }
}

fn parse_port(text: &str) -> Result<u16, &'static str> {
    text.parse().ok().filter(|port| *port > 0).ok_or("expected a port from 1 to 65535")
}

fn parse_offset(text: &str) -> Result<u16, String> {
    let offset = text.parse::<u16>().ok().filter(|offset| *offset <= Settings::MAX_PORT_OFFSET);
    offset.ok_or_else(|| format!("expected a number from 0 to {}, such as 20000", Settings::MAX_PORT_OFFSET))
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

    pub(super) fn dns_http(&self, settings: Settings) -> Result<u16, BadFlag> {
        Ok(self.dns_http_port.parse(parse_port)?.unwrap_or(settings.dns_http_port()))
    }

    pub(super) fn agent(&self, settings: Settings) -> Result<u16, BadFlag> {
        Ok(self.agent_port.parse(parse_port)?.unwrap_or(settings.agent_port()))
    }

    /// Overrides the cluster's ports with the given flags. Unless `can_change`, a flag that moves one is an error.
    pub(super) fn apply(&self, stored: Settings, can_change: bool) -> Result<Settings, BadFlag> {
        let conflict = |value: u16| format!("the cluster uses {value}, so leave the flag out; {FIXED}");

        let offset = self.port_offset.parse(parse_offset)?.unwrap_or(stored.port_offset);
        let mut settings = stored.with_port_offset(offset);
        if settings.ports != stored.ports && !can_change {
            return Err(self.port_offset.invalid(conflict(stored.port_offset)));
        }

        for (flag, port) in self.pair(&mut settings.ports) {
            let requested_port = flag.parse(parse_port)?.unwrap_or(*port);
            if requested_port != *port && !can_change {
                return Err(flag.invalid(conflict(*port)));
            }
            *port = requested_port;
        }
        Ok(if can_change { settings } else { stored })
    }

    /// Refuses an offset with which a task could be given one of the server's ports.
    fn check_offset(&self, mut settings: Settings, task_ports: &Ranges) -> Result<(), BadFlag> {
        let local_ports =
            [(&self.dns_http_port, self.dns_http(settings)?), (&self.agent_port, self.agent(settings)?)];
        if settings.port_offset == 0 {
            return Ok(());
        }

        let shared_ports = self.pair(&mut settings.ports).map(|(flag, port)| (flag, *port));
        for (flag, port) in shared_ports.into_iter().chain(local_ports) {
            if task_ports.contains(&Ranges::one(port.into(), port.into())) {
                let why = format!(
                    "--{} would be {port}, but tasks get the ports {task_ports}; change that flag or the offset",
                    flag.name()
                );
                return Err(self.port_offset.invalid_value(&settings.port_offset.to_string(), why));
            }
        }
        Ok(())
    }
}

/// Checks the numbers of the ports, without binding any.
pub(super) fn validate(settings: Settings, values: &FlagValues) -> Result<(), BadFlag> {
    let flags = ServerFlags::from(values);

    // The default range counts in any case, since the offset also applies to servers that join later.
    let (first, last) = agent::TASK_PORTS;
    let mut task_ports = Ranges::one(first.into(), last.into());
    if flags.agent.get()? {
        let agent_flags = agent::Flags::from(&AGENT.values(values, Defaults::Legacy));
        task_ports.add(&agent::configured_ports(&agent_flags)?);
    }
    flags.ports.check_offset(settings, &task_ports)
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
    settings: Settings,
    flags: &ServerFlags,
    ingress: &gateway::IngressFlags,
) -> Result<Vec<(&'static str, SocketAddr)>, BadFlag> {
    let PortFlags { dns_http_port, agent_port, .. } = &flags.ports;
    let mut ports = vec![(
        dns_http_port.name(),
        SocketAddr::from((Ipv4Addr::LOCALHOST, flags.ports.dns_http(settings)?)),
    )];
    if flags.agent.get()? {
        ports.push((agent_port.name(), SocketAddr::new(ip, flags.ports.agent(settings)?)));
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
    let local_ports =
        host_ports(member.address, member.view.settings, &flags, &ingress_flags(values)).unwrap_or_default();
    local_ports.iter().map(|(_, address)| address.port()).chain(shared_ports).collect()
}

/// The flags that lead from the `new` ports back to the `former` ones. A port that follows the offset gets no flag of its
/// own, which would keep a later offset from moving it.
pub(super) fn changed(mut former: Settings, new: Settings) -> install::Settings {
    let flags = PortFlags::default();
    let mut changed = install::Settings::new();
    if former.port_offset != new.port_offset {
        changed.insert(flags.port_offset.name(), former.port_offset.to_string());
    }

    let mut reverted = new.with_port_offset(former.port_offset).ports;
    let pairs = flags.pair(&mut former.ports).into_iter().zip(flags.pair(&mut reverted));
    for ((flag, former_port), (_, port)) in pairs {
        if former_port != port {
            changed.insert(flag.name(), former_port.to_string());
        }
    }
    changed
}

/// Checks that the server's ports are distinct and can be bound. `in_use` are the ports of the service that this server
/// replaces, which are not probed.
pub(super) fn check(
    member: &Membership,
    settings: Settings,
    values: &FlagValues,
    in_use: &[u16],
) -> Result<(), CommandError> {
    validate(settings, values)?;

    let mut ports = settings.ports;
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
    let local_ports = host_ports(member.address, settings, flags, ingress)?;
    check_distinct(&[&shared_ports[..], &local_ports].concat())?;

    // The last three are ZooKeeper's ports.
    let [required @ .., client, quorum, election] = shared_ports;
    let explain = |error: PortError| {
        if !member.view.is_standalone() {
            failed(anyhow!("{error}; {FIXED}"))
        } else if settings.port_offset == 0 && error.cause.kind() == ErrorKind::AddrInUse {
            failed(anyhow!("{error}; --port_offset=20000 moves all of the server's own ports"))
        } else {
            failed(error)
        }
    };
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

#[cfg(test)]
mod tests {
    use super::*;

    fn values(line: &'static str) -> FlagValues {
        let mut values = FlagValues::default();
        for (name, value) in line.split(' ').filter_map(|flag| flag.split_once('=')) {
            values.set(name, value);
        }
        values
    }

    fn flags(line: &'static str) -> PortFlags {
        PortFlags::from(&values(line))
    }

    fn start(stored: Settings, line: &'static str) -> Result<Settings, BadFlag> {
        let settings = flags(line).apply(stored, true)?;
        validate(settings, &values(line))?;
        Ok(settings)
    }

    #[test]
    fn offset_moves_every_port_and_is_stored() {
        let moved = start(Settings::default(), "port_offset=20000").unwrap();
        let defaults: Vec<u16> = moved.moved_ports().iter().map(|port| port - 20_000).collect();
        assert_eq!(defaults, [53, 2181, 2888, 3888, 4400, 5050, 5051, 5055, 8000, 8080, 8123]);

        assert_eq!(start(moved, "").unwrap(), moved);
        assert_eq!(flags("").agent(moved).unwrap(), 25_051);
        assert_eq!(start(moved, "port_offset=0").unwrap(), Settings::default());
    }

    #[test]
    fn given_and_stored_single_ports_win() {
        let stored = start(Settings::default(), "dns_port=5353").unwrap();
        assert!(stored.moved_ports().is_empty());

        let moved = start(stored, "port_offset=20000 gateway_port=8000").unwrap();
        assert_eq!([moved.ports.dns, moved.ports.gateway, moved.ports.master], [5353, 8000, 25_050]);
        assert_eq!(start(moved, "port_offset=20000").unwrap(), moved);
        assert_eq!(flags("dns_http_port=8123").dns_http(moved).unwrap(), 8123);
    }

    #[test]
    fn further_server_may_only_repeat_the_offset() {
        let moved = start(Settings::default(), "port_offset=20000 dns_port=53").unwrap();
        assert_eq!(flags("port_offset=20000").apply(moved, false).unwrap(), moved);

        let error = flags("port_offset=100").apply(moved, false).unwrap_err().to_string();
        assert!(error.contains("the cluster uses 20000"), "{error}");
    }

    #[test]
    fn moved_ports_must_exist_and_be_outside_the_range_of_tasks() {
        for (line, expected) in [
            ("port_offset=57413", "from 0 to 57412"),
            ("port_offset=-1", "from 0 to 57412"),
            ("port_offset=24000", "--gateway_port would be 32000"),
            ("port_offset=22877", "--dns_http_port would be 31000"),
            ("port_offset=20000 agent=true resources=ports:[20000-21000]", "--dns_port would be 20053"),
            ("agent_port=0", "expected a port"),
        ] {
            let error = start(Settings::default(), line).unwrap_err().to_string();
            assert!(error.contains(expected), "{line}: {error}");
        }
        for line in ["port_offset=57412", "port_offset=24000 gateway_port=9000", "gateway_port=31000"] {
            start(Settings::default(), line).unwrap();
        }
    }

    #[test]
    fn failed_installation_pins_no_port_that_followed_the_offset() {
        let new = start(Settings::default(), "port_offset=20000 dns_port=5353").unwrap();
        let expected = [("port_offset", "0".to_owned()), ("dns_port", "53".to_owned())];
        assert_eq!(changed(Settings::default(), new), install::Settings::from(expected));
    }
}
