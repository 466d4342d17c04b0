//! Finds firewalls that block the cluster's traffic, and the commands that open them. The agent opens no port of its
//! host to other hosts.

use std::fmt;
use std::net::Ipv4Addr;

use rustix::net::netdevice::index_to_name;

use super::chain::{Chain, Outcome, Packet, Program};
use crate::config::Config;
use crate::kernel::links::{self, DEVICES};
use crate::kernel::netlink::Netlink;
use crate::kernel::nftables::{Field, Hook, IPV4, IPV6};
use crate::ports::Protocol;

/// Most clients that one remedy names. The next one names the others.
const MAX_COMMANDS: usize = 5;

/// A firewall that is in the way.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Obstacle {
    pub cause: String,
    /// The first of each range of ports that it blocks, such as `80/tcp`.
    pub ports: Vec<(String, Outcome)>,
    pub(super) command: String,
    pub(super) program: Program,
}

/// Ports of a host that other hosts have to reach.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NeededPorts {
    pub protocol: Protocol,
    pub first: u16,
    pub last: u16,
    /// None for any host.
    pub client: Option<Ipv4Addr>,
    /// What fails without them.
    pub effect: &'static str,
}

impl Obstacle {
    pub(crate) fn remedy(&self) -> String {
        let persistence = match self.program {
            Program::Ufw | Program::Firewalld => "",
            Program::Iptables => ", and add the same to the saved rules",
            Program::Nftables => ", and add the same to /etc/nftables.conf",
        };
        format!("run `{}`{persistence}", self.command)
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}. To let them pass, run: {}", self.cause, self.command)
    }
}

impl NeededPorts {
    pub(crate) fn vxlan(port: u16, client: Option<Ipv4Addr>) -> NeededPorts {
        let effect = "overlay traffic can't reach this host";
        NeededPorts { protocol: Protocol::Udp, first: port, last: port, client, effect }
    }

    /// Formats the ports as `80`, or as a range such as `80-90`.
    pub(super) fn range(self, separator: char) -> String {
        let NeededPorts { first, last, .. } = self;
        if first == last { first.to_string() } else { format!("{first}{separator}{last}") }
    }

    /// The commands for another host, whose firewall is unknown.
    pub(crate) fn any_command(self, protocols: &[Protocol]) -> String {
        let [ufw, firewalld, nftables] =
            [Program::Ufw, Program::Firewalld, Program::Nftables].map(|program| {
                let command = |&protocol: &Protocol| {
                    NeededPorts { protocol, ..self }.command(program, "inet filter input")
                };
                protocols.iter().map(command).collect::<Vec<_>>().join("; ")
            });
        format!("`{ufw}`, `{firewalld}` or `{nftables}`")
    }

    /// The command that opens these ports. `place` is the family, table and chain, which only `nft` needs.
    fn command(self, program: Program, place: &str) -> String {
        let protocol = self.protocol.as_str();
        let ports = self.range(if matches!(program, Program::Ufw | Program::Iptables) { ':' } else { '-' });
        let from = |word: &str| self.client.map(|client| format!("{word} {client} ")).unwrap_or_default();
        match (program, self.client) {
            (Program::Ufw, None) => format!("ufw allow {ports}/{protocol}"),
            (Program::Ufw, Some(client)) => {
                format!("ufw prepend allow from {client} to any port {ports} proto {protocol}")
            }
            (Program::Firewalld, None) => {
                format!("firewall-cmd --permanent --add-port={ports}/{protocol}; firewall-cmd --reload")
            }
            (Program::Firewalld, Some(client)) => format!(
                "firewall-cmd --permanent --add-rich-rule='rule priority=-1 family=ipv4 source address={client} port \
                 port={ports} protocol={protocol} accept'; firewall-cmd --reload"
            ),
            (Program::Iptables, _) => {
                format!("iptables -I INPUT {}-p {protocol} --dport {ports} -j ACCEPT", from("-s"))
            }
            (Program::Nftables, _) => {
                format!("nft insert rule {place} {}{protocol} dport {ports} accept", from("ip saddr"))
            }
        }
    }
}

/// The filter chains at a hook, or none on errors: reading needs privileges that an agent without container networks may lack.
pub(super) fn read_chains(hook: Hook) -> Vec<Chain> {
    let chains = Netlink::netfilter().and_then(|filter| Chain::read_all(&filter, hook));
    chains
        .inspect_err(|errno| tracing::debug!("can't read the host's firewalls: {errno}"))
        .unwrap_or_default()
}

pub(super) fn describe(chain: &Chain) -> String {
    match chain.program() {
        Program::Ufw => "the firewall (ufw)".to_owned(),
        Program::Firewalld => "the firewall (firewalld)".to_owned(),
        Program::Iptables | Program::Nftables => format!("the firewall (chain '{}')", chain.place()),
    }
}

/// The firewalls that block these ports at an address of this host. Each has one obstacle for all clients.
pub(crate) fn blocked_ports(address: Option<Ipv4Addr>, needed: &[NeededPorts]) -> Vec<Obstacle> {
    obstacles(address, needed, &[Outcome::Denied, Outcome::DeniedByDefault], Chain::best_outcome)
}

/// Like [`blocked_ports`] for public ports, which a rule for some clients doesn't open.
pub(crate) fn closed_ports(address: Option<Ipv4Addr>, needed: &[NeededPorts]) -> Vec<Obstacle> {
    obstacles(address, needed, &[Outcome::Denied, Outcome::DeniedByDefault], Chain::likely_outcome)
}

/// Like [`blocked_ports`] for mapped ports, which only an explicit denial closes to the cluster's hosts.
pub(crate) fn denied_ports(address: Ipv4Addr, needed: &[NeededPorts]) -> Vec<Obstacle> {
    obstacles(Some(address), needed, &[Outcome::Denied], Chain::best_outcome)
}

/// One obstacle for each input chain for which `predict` gives a `blocking` outcome on some of the `needed` ports.
fn obstacles(
    address: Option<Ipv4Addr>,
    needed: &[NeededPorts],
    blocking: &[Outcome],
    predict: fn(&Chain, Packet<'_>) -> Outcome,
) -> Vec<Obstacle> {
    if needed.is_empty() {
        return Vec::new();
    }

    let device = address.and_then(device_with).unwrap_or_default();
    let mut obstacles = Vec::new();
    for chain in &read_chains(Hook::Input) {
        let mut blocked = Vec::new();
        for ports in needed {
            let outcome = predict(chain, &sample_packet(ports, address, &device));
            if blocking.contains(&outcome) {
                blocked.push((*ports, outcome));
            }
        }
        obstacles.extend(explain_blocked(chain, &blocked, address));
    }
    obstacles
}

/// Describes the ports that a chain blocks, with the commands that open them; `None` if it blocks none.
fn explain_blocked(
    chain: &Chain,
    blocked: &[(NeededPorts, Outcome)],
    address: Option<Ipv4Addr>,
) -> Option<Obstacle> {
    let (first, _) = blocked.first()?;

    let mut commands = Vec::new();
    for (ports, outcome) in blocked.iter().take(MAX_COMMANDS) {
        commands.push(opening_command(chain, ports, *outcome, address));
    }

    let cause = format!(
        "{} drops packets of the cluster's hosts to port {}/{}, so {}",
        describe(chain),
        first.range('-'),
        first.protocol.as_str(),
        first.effect
    );
    let ports = blocked
        .iter()
        .map(|(ports, outcome)| (format!("{}/{}", ports.first, ports.protocol.as_str()), *outcome))
        .collect();
    Some(Obstacle { cause, ports, command: commands.join("; "), program: chain.program() })
}

/// The name of the interface that has an address; `None` for a loopback address.
pub(super) fn device_with(address: Ipv4Addr) -> Option<String> {
    if address.is_loopback() {
        return None;
    }
    let socket = Netlink::route().ok()?;
    index_to_name(&socket, links::interface_of(&socket, address).ok()??).ok()
}

/// A packet to the first port, which stands for the whole range.
pub(super) fn sample_packet(
    ports: &NeededPorts,
    address: Option<Ipv4Addr>,
    device: &str,
) -> Vec<(Field, u128)> {
    let mut packet: Vec<(Field, u128)> = vec![
        (Field::Family, IPV4.into()),
        (Field::Interface, Field::Interface.pad(device.as_bytes(), 0)),
        (Field::Protocol, ports.protocol.number().into()),
        (Field::Port, ports.first.into()),
    ];
    if let Some(address) = address {
        packet.push((Field::Destination4, u128::from(address.to_bits())));
    }
    if let Some(client) = ports.client {
        packet.push((Field::Source4, u128::from(client.to_bits())));
    }
    packet
}

/// The command that opens ports which a chain blocks with `outcome`.
fn opening_command(
    chain: &Chain,
    ports: &NeededPorts,
    outcome: Outcome,
    address: Option<Ipv4Addr>,
) -> String {
    // `ufw allow` appends behind the denial, and `prepend` skips a rule that differs only in its action.
    let is_denied_by_ufw = matches!(chain.program(), Program::Ufw) && outcome == Outcome::Denied;
    if is_denied_by_ufw
        && ports.client.is_none()
        && let Some(address) = address
    {
        return format!(
            "ufw prepend allow to {address} port {} proto {}",
            ports.range(':'),
            ports.protocol.as_str()
        );
    }
    ports.command(chain.program(), &chain.place())
}

/// The firewalls that drop forwarded packets of containers, except those that the agent opens itself.
pub(crate) fn blocked_forwarding() -> Vec<Obstacle> {
    // Any name with the prefix of the containers' interfaces will do for the sample packet.
    let device = Field::Interface.pad(links::device_name(Ipv4Addr::UNSPECIFIED).as_bytes(), 0);
    let mut chains = read_chains(Hook::Forward);
    chains.retain(|chain| {
        let family = if chain.family == IPV6 { IPV6 } else { IPV4 };
        let packet = [(Field::Family, u128::from(family)), (Field::Interface, device)];
        !chain.is_of_iptables() && chain.likely_outcome(&packet) != Outcome::Accepted
    });

    let obstacle = |chain: &Chain| {
        let place = chain.place();
        let command = match chain.program() {
            Program::Firewalld => {
                format!(
                    "firewall-cmd --permanent --zone=trusted --add-interface={DEVICES}+; firewall-cmd --reload"
                )
            }
            _ => format!(
                "nft insert rule {place} iifname '{DEVICES}*' accept; nft insert rule {place} oifname '{DEVICES}*' accept"
            ),
        };
        let cause = format!("{} drops the packets of containers", describe(chain));
        Obstacle { cause, ports: Vec::new(), command, program: chain.program() }
    };
    chains.iter().map(obstacle).collect()
}

/// The firewalls that explain why these peers don't answer the overlay's probes.
pub(crate) fn blocked_overlay(config: &Config, silent: &[Ipv4Addr]) -> Vec<Obstacle> {
    let port = config.settings.vxlan_port;
    let from_peers: Vec<_> = silent.iter().map(|peer| NeededPorts::vxlan(port, Some(*peer))).collect();
    let for_peers = blocked_ports(config.address, &from_peers);
    if for_peers.is_empty() {
        return for_peers;
    }

    // The agent itself accepts VXLAN packets only from its peers, so a closed port may be opened to all.
    let for_all = blocked_ports(config.address, &[NeededPorts::vxlan(port, None)]);
    if for_all.is_empty() { for_peers } else { for_all }
}

/// Instructions for the operator about forwarding, and about the VXLAN port if probes fail; one line each.
pub(crate) fn advice(config: &Config) -> Vec<String> {
    let vxlan = blocked_overlay(config, &config.settings.paths.silent());
    blocked_forwarding().iter().chain(&vxlan).map(ToString::to_string).collect()
}
