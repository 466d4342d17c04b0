//! Finds the firewall rules that the tunnel between hosts upsets. The packets of peers then take another interface, so
//! a rule that names the former one no longer applies to them.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use super::advice::{
    NeededPorts, Obstacle, blocked_ports, describe, device_with, read_chains, sample_packet,
};
use super::chain::{Chain, Decision, Outcome, Program};
use crate::kernel::links::{TUNNEL_DEVICE, device_name};
use crate::kernel::nftables::{Field, Hook};
use crate::ports::Protocol;
use crate::tunnel::Settings;

/// The most port ranges of one chain that are compared.
const MAX_RANGES: usize = 200;
/// No rule names this port, so it stands for all that have no rule of their own.
const OTHER_PORTS: (u16, u16) = (0, 0);

#[derive(Clone, Debug)]
pub struct Finding {
    pub cause: String,
    pub remedy: String,
}

impl From<Obstacle> for Finding {
    fn from(obstacle: Obstacle) -> Finding {
        Finding { remedy: obstacle.remedy(), cause: obstacle.cause }
    }
}

#[derive(Clone, Debug, Default)]
pub struct TunnelFindings {
    /// A firewall drops WireGuard's packets.
    pub closed_port: Option<Finding>,
    /// It drops traffic in the tunnel that it accepts outside.
    pub blocked: Option<Finding>,
    /// It accepts traffic in the tunnel that it explicitly denies outside.
    pub bypassed: Option<Finding>,
}

/// Reads the host's firewalls. Blocks.
#[must_use]
pub fn inspect_tunnel(settings: &Settings) -> TunnelFindings {
    let port = settings.port;
    let wireguard = NeededPorts {
        protocol: Protocol::Udp,
        first: port,
        last: port,
        client: None,
        effect: "its tunnels fail",
    };
    let closed_port = blocked_ports(Some(settings.address), &[wireguard]).pop().map(Finding::from);
    let mut findings = TunnelFindings { closed_port, ..TunnelFindings::default() };

    let Some(device) = device_with(settings.address) else { return findings };
    for (hook, is_outgoing) in
        [(Hook::Input, false), (Hook::Forward, false), (Hook::Output, true), (Hook::Forward, true)]
    {
        for chain in read_chains(hook) {
            let comparison = Comparison {
                decisions: chain.decisions(),
                chain: &chain,
                hook,
                is_outgoing,
                device: &device,
                settings,
            };
            findings.blocked = findings.blocked.or_else(|| comparison.find_lost(Outcome::Accepted));
            findings.bypassed = findings.bypassed.or_else(|| comparison.find_lost(Outcome::Denied));
        }
    }
    findings
}

struct Comparison<'a> {
    chain: &'a Chain,
    decisions: Vec<Decision>,
    hook: Hook,
    /// Whether the packets go to the peers.
    is_outgoing: bool,
    /// The interface with the host's address.
    device: &'a str,
    settings: &'a Settings,
}

impl Comparison<'_> {
    /// The traffic of peers that has this outcome outside the tunnel, and the opposite one inside.
    fn find_lost(&self, outcome: Outcome) -> Option<Finding> {
        let accepts = outcome == Outcome::Accepted;
        let mut lost = self.samples();
        lost.retain(|ports| {
            self.predict(ports, self.device) == outcome
                && (self.predict(ports, TUNNEL_DEVICE) == Outcome::Accepted) != accepts
        });
        // One command for all ports makes the others needless.
        if lost.first()?.first == OTHER_PORTS.0 {
            lost.truncate(1);
        }
        let commands: BTreeSet<String> = lost.iter().map(|ports| self.command(ports, accepts)).collect();
        let cause = format!(
            "{} {} traffic {} the cluster's hosts on {}, but not on {TUNNEL_DEVICE}, which encrypts it",
            describe(self.chain),
            if accepts { "accepts" } else { "denies" },
            if self.is_outgoing { "to" } else { "from" },
            self.device
        );
        let command = Vec::from_iter(commands).join("; ");
        Some(Obstacle { cause, ports: Vec::new(), command, program: self.chain.program() }.into())
    }

    /// A packet for each port range in the rules, and for each kind of peer that they tell apart.
    fn samples(&self) -> Vec<NeededPorts> {
        let peers = self.distinct_peers();

        let mut samples = Vec::new();
        for (first, last) in self.port_ranges().into_iter().take(MAX_RANGES) {
            for protocol in [Protocol::Tcp, Protocol::Udp] {
                if first != last || !self.is_exempt(first) {
                    samples.extend(peers.iter().map(|peer| NeededPorts {
                        protocol,
                        first,
                        last,
                        client: Some(*peer),
                        effect: "",
                    }));
                }
            }
        }
        samples
    }

    /// The port ranges that the rules name, and one that stands for all other ports.
    fn port_ranges(&self) -> BTreeSet<(u16, u16)> {
        let mut ranges = BTreeSet::from([OTHER_PORTS]);
        let conditions = self.decisions.iter().flat_map(|decision| &decision.conditions);
        for condition in conditions.filter(|condition| condition.field == Field::Port) {
            for (first, last) in &condition.ranges {
                ranges.extend(u16::try_from(*first).ok().zip(u16::try_from(*last).ok()));
            }
        }
        ranges
    }

    /// The first peer of each group that the rules with an interface condition treat alike.
    fn distinct_peers(&self) -> Vec<Ipv4Addr> {
        let interface = self.directed(Field::Interface);
        let interface_rules: Vec<&Decision> = self
            .decisions
            .iter()
            .filter(|decision| decision.conditions.iter().any(|condition| condition.field == interface))
            .collect();

        let mut seen = BTreeSet::new();
        let mut peers = Vec::new();
        for peer in self.settings.peers.keys() {
            let packet = [(self.directed(Field::Source4), u128::from(peer.to_bits()))];
            let matches: Vec<_> = interface_rules.iter().map(|decision| decision.matches(&packet)).collect();
            if seen.insert(matches) {
                peers.push(*peer);
            }
        }
        peers
    }

    fn is_exempt(&self, port: u16) -> bool {
        let Settings { peers, exempt_ports, .. } = self.settings;
        if port == self.settings.port {
            true
        } else if self.is_outgoing {
            peers.values().any(|peer| peer.exempt_ports.contains(&port))
        } else {
            exempt_ports.contains(&port)
        }
    }

    /// The field that has, in this direction, what `field` has in a packet from a peer.
    fn directed(&self, field: Field) -> Field {
        match field {
            _ if !self.is_outgoing => field,
            Field::Interface => Field::OutputInterface,
            Field::OutputInterface => Field::Interface,
            Field::Source4 => Field::Destination4,
            Field::Destination4 => Field::Source4,
            other => other,
        }
    }

    fn predict(&self, ports: &NeededPorts, device: &str) -> Outcome {
        let mut packet = sample_packet(ports, Some(self.settings.address), device);
        packet.push((
            Field::OutputInterface,
            Field::OutputInterface.pad(device_name(Ipv4Addr::UNSPECIFIED).as_bytes(), 0),
        ));
        for (field, _) in &mut packet {
            *field = self.directed(*field);
        }
        let decision = self.decisions.iter().find(|decision| decision.matches(&packet) == Some(true));
        decision.map_or(Outcome::Accepted, |decision| decision.outcome)
    }

    /// The command that accepts or denies these ports on the tunnel's interface.
    fn command(&self, ports: &NeededPorts, accepts: bool) -> String {
        let protocol = ports.protocol.as_str();
        let program = self.chain.program();
        let selector = match program {
            _ if ports.first == OTHER_PORTS.0 => String::new(),
            Program::Ufw => format!(" to any port {} proto {protocol}", ports.range(':')),
            Program::Iptables => format!(" -p {protocol} --dport {}", ports.range(':')),
            Program::Nftables | Program::Firewalld => format!(" {protocol} dport {}", ports.range('-')),
        };
        let verdict = if accepts { "accept" } else { "drop" };
        let (direction, letter) = if self.is_outgoing { ("out", 'o') } else { ("in", 'i') };

        match program {
            Program::Ufw => {
                let route = if matches!(self.hook, Hook::Forward) { "route " } else { "" };
                format!(
                    "ufw {route}prepend {} {direction} on {TUNNEL_DEVICE}{selector}",
                    if accepts { "allow" } else { "deny" }
                )
            }
            Program::Firewalld => format!(
                "firewall-cmd --permanent --zone=$(firewall-cmd --get-zone-of-interface={}) --add-interface={TUNNEL_DEVICE}; \
                 firewall-cmd --reload",
                self.device
            ),
            Program::Iptables => {
                format!(
                    "iptables -I {} -{letter} {TUNNEL_DEVICE}{selector} -j {}",
                    self.chain.name,
                    verdict.to_uppercase()
                )
            }
            Program::Nftables => {
                format!(
                    "nft insert rule {} {letter}ifname {TUNNEL_DEVICE}{selector} {verdict}",
                    self.chain.place()
                )
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{on_another_host, shell};
    use crate::tunnel::Peer;

    #[test]
    #[ignore = "needs root"]
    fn the_printed_commands_carry_rules_for_an_interface_over_to_the_tunnel() {
        on_another_host(|| {
            shell("ip link add lan type veth; ip address add 192.0.2.1/24 dev lan");
            let peer = Peer { key: None, endpoints: Vec::new(), exempt_ports: BTreeSet::new() };
            let settings = Settings {
                address: [192, 0, 2, 1].into(),
                port: 51871,
                exempt_ports: [22].into(),
                peers: [([192, 0, 2, 2].into(), peer)].into(),
                smallest_mtu: None,
                routes_traffic: false,
                drops_cleartext: false,
            };
            let nft = |rules: &str| {
                format!(
                    "nft 'table inet filter {{ chain input {{ type filter hook input priority 0; policy drop; {rules}; }}; }}'"
                )
            };
            for (firewall, commands) in [
                (nft("iifname lan tcp dport 22 accept; udp dport 51871 accept"), 0),
                (nft("iifname lan tcp dport 31000-32000 accept"), 2),
                (nft("iifname lan tcp dport 5432 drop; iifname lan accept"), 2),
                ("iptables -P INPUT DROP; iptables -A INPUT -i lan -s 192.0.2.0/24 -j ACCEPT".to_owned(), 1),
                ("iptables -A FORWARD -i lan -p tcp --dport 5432 -j DROP".to_owned(), 1),
                ("iptables -P OUTPUT DROP; iptables -A OUTPUT -o lan -d 192.0.2.2 -j ACCEPT".to_owned(), 1),
                ("iptables -P OUTPUT DROP; iptables -A OUTPUT -o lan -d 192.0.2.9 -j ACCEPT".to_owned(), 0),
                (nft("oifname lan accept").replace("input", "forward"), 1),
            ] {
                shell(&format!("nft flush ruleset; {firewall}"));
                let next = || {
                    let findings = inspect_tunnel(&settings);
                    findings.closed_port.or(findings.blocked).or(findings.bypassed)
                };
                for _ in 0..commands {
                    shell(next().expect(&firewall).remedy.split('`').nth(1).unwrap());
                }
                assert!(next().is_none(), "{firewall}: {:?}", next());
            }
        });
    }
}
