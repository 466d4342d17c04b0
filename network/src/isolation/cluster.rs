//! The agent's copy of the addresses that the master has blocked and the ports that it has opened. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use wire::link;

use super::table::{IsolatedTeam, IsolationRules};
use crate::ports::{Protocol, TransportAddress};
use crate::range::parse_range;

/// The key of ports that all teams reach.
const ALL_TEAMS: &str = "";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ClusterAddresses {
    /// The teams of the last snapshot.
    teams: BTreeSet<String>,
    hosts: BTreeSet<Ipv4Addr>,
    vip_range: String,
    /// By team.
    ports: BTreeMap<String, BTreeSet<OpenPort>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct OpenPort {
    service: TransportAddress,
    /// As in [`link::OpenPort`].
    gateway: u32,
}

impl OpenPort {
    fn read(message: &link::OpenPort) -> OpenPort {
        let service = TransportAddress {
            address: Ipv4Addr::from_bits(message.address),
            protocol: if message.udp { Protocol::Udp } else { Protocol::Tcp },
            port: u16::try_from(message.port).unwrap_or_default(),
        };
        OpenPort { service, gateway: message.gateway }
    }

    fn write(self, team: &str) -> link::OpenPort {
        link::OpenPort {
            address: self.service.address.to_bits(),
            port: self.service.port.into(),
            udp: self.service.protocol == Protocol::Udp,
            team: team.to_owned(),
            gateway: self.gateway,
        }
    }

    /// Whether it is an ingress port of another host, at an address that this host has as well.
    fn is_shadowed(self, local_addresses: &BTreeSet<Ipv4Addr>) -> bool {
        self.gateway != 0
            && local_addresses.contains(&self.service.address)
            && !local_addresses.contains(&self.gateway.into())
    }
}

impl ClusterAddresses {
    /// Merges a snapshot or a delta from the master. Teams and VIP range change only with a message that lists teams.
    pub(super) fn apply(&mut self, message: link::Isolation) {
        if !message.teams.is_empty() {
            self.teams = message.teams.into_iter().collect();
            self.vip_range = message.vip_range;
        }
        if message.replaces_ports {
            self.ports.clear();
        }
        self.hosts.extend(message.blocked.into_iter().map(Ipv4Addr::from_bits));
        for address in message.unblocked {
            self.hosts.remove(&address.into());
        }
        for port in message.opened {
            self.ports.entry(port.team.clone()).or_default().insert(OpenPort::read(&port));
        }
        for port in message.closed {
            self.ports.entry(port.team.clone()).or_default().remove(&OpenPort::read(&port));
        }
    }

    /// A message that restores this copy.
    pub(super) fn snapshot(&self) -> link::Isolation {
        let opened = self.ports.iter().flat_map(|(team, ports)| ports.iter().map(|port| port.write(team)));
        link::Isolation {
            blocked: self.hosts.iter().map(|address| address.to_bits()).collect(),
            opened: opened.collect(),
            teams: self.teams.iter().cloned().collect(),
            vip_range: self.vip_range.clone(),
            ..link::Isolation::default()
        }
    }

    /// Whether the master has sent a snapshot for a team.
    pub(super) fn has_team(&self, team: &str) -> bool {
        self.teams.contains(team)
    }

    /// Forgets what the master no longer keeps up to date for an agent with these teams.
    pub(super) fn retain(&mut self, teams: &BTreeSet<String>) {
        if teams.is_empty() {
            *self = ClusterAddresses::default();
        }
        self.teams.retain(|team| teams.contains(team));
        self.ports.retain(|team, _| team == ALL_TEAMS || teams.contains(team));
    }

    /// The rules for the containers of some teams, on a host with `local_addresses`.
    pub(super) fn rules(
        &self,
        containers: BTreeMap<String, BTreeSet<Ipv4Addr>>,
        local_addresses: &BTreeSet<Ipv4Addr>,
    ) -> IsolationRules {
        let open = |team: &str| {
            let ports = self.ports.get(team).into_iter().flatten();
            ports.filter(|port| !port.is_shadowed(local_addresses)).map(|port| port.service).collect()
        };
        let teams = containers.into_iter().map(|(name, containers)| {
            let team = IsolatedTeam { containers, open: open(&name), reaches_outside: self.has_team(&name) };
            (name, team)
        });
        IsolationRules {
            teams: teams.collect(),
            open: open(ALL_TEAMS),
            hosts: self.hosts.clone(),
            ranges: parse_range(&self.vip_range).into_iter().collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: [u8; 4] = [192, 0, 2, 1];
    const OTHER: [u8; 4] = [192, 0, 2, 2];
    /// An address that both hosts have.
    const BRIDGE: [u8; 4] = [172, 17, 0, 1];

    fn port(address: [u8; 4], team: &str, gateway: [u8; 4]) -> link::OpenPort {
        let [address, gateway] = [address, gateway].map(u32::from_be_bytes);
        link::OpenPort { address, port: 80, udp: false, team: team.to_owned(), gateway }
    }

    fn snapshot(opened: Vec<link::OpenPort>) -> link::Isolation {
        link::Isolation {
            blocked: [OWN, OTHER, BRIDGE].map(u32::from_be_bytes).into(),
            opened,
            teams: vec!["/shop".to_owned(), "/bank".to_owned()],
            vip_range: "11.0.0.0/8".to_owned(),
            ..link::Isolation::default()
        }
    }

    fn blocks(cluster: &ClusterAddresses, team: &str, address: [u8; 4]) -> bool {
        let containers = [(team.to_owned(), BTreeSet::new())].into();
        let rules = cluster.rules(containers, &[OWN.into(), BRIDGE.into()].into());
        rules.blocks(team, TransportAddress { address: address.into(), protocol: Protocol::Tcp, port: 80 })
    }

    #[test]
    fn team_traffic_is_blocked_until_its_first_snapshot() {
        let outside = [198, 51, 100, 1];
        let mut cluster = ClusterAddresses::default();
        assert!(blocks(&cluster, "/shop", outside));
        cluster.apply(snapshot(vec![port([11, 0, 0, 1], "/shop", [0; 4])]));
        assert!(!blocks(&cluster, "/shop", outside) && blocks(&cluster, "/mail", outside));
        assert!(!blocks(&cluster, "/shop", [11, 0, 0, 1]) && blocks(&cluster, "/bank", [11, 0, 0, 1]));
        let mut restored = ClusterAddresses::default();
        restored.apply(cluster.snapshot());
        assert_eq!(restored, cluster);
        cluster.retain(&["/bank".to_owned()].into());
        assert!(blocks(&cluster, "/shop", outside) && blocks(&cluster, "/shop", [11, 0, 0, 1]));
    }

    #[test]
    fn partial_snapshot_from_a_new_leader_unblocks_no_host() {
        let mut cluster = ClusterAddresses::default();
        cluster.apply(snapshot(vec![port([11, 0, 0, 1], "", [0; 4])]));
        let empty = link::Isolation { blocked: Vec::new(), ..snapshot(Vec::new()) };
        cluster.apply(empty.clone());
        assert!(blocks(&cluster, "/shop", OTHER) && !blocks(&cluster, "/shop", [11, 0, 0, 1]));
        cluster.apply(link::Isolation { replaces_ports: true, ..empty });
        assert!(blocks(&cluster, "/shop", OTHER) && blocks(&cluster, "/shop", [11, 0, 0, 1]));
        cluster.apply(link::Isolation { unblocked: vec![u32::from_be_bytes(OTHER)], ..Default::default() });
        assert!(!blocks(&cluster, "/shop", OTHER));
    }

    #[test]
    fn remote_gateway_opens_no_local_port() {
        let mut cluster = ClusterAddresses::default();
        cluster.apply(snapshot(vec![port(OTHER, "", OTHER), port(BRIDGE, "", OTHER)]));
        assert!(!blocks(&cluster, "/shop", OTHER) && blocks(&cluster, "/shop", BRIDGE));
        cluster.apply(snapshot(vec![port(BRIDGE, "", OWN)]));
        assert!(!blocks(&cluster, "/shop", BRIDGE));
    }
}
