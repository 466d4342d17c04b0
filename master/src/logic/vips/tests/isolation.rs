//! Tests of what agents with isolated containers learn about hosts, VIPs and mapped ports.

use core::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use model::networks::IngressPorts;
use model::virtual_addresses::SHARED_LABEL;
use security::access::{Path, WorkloadPolicy};

use super::*;
use crate::logic::{ClusterServers, GatewayPorts, OperatorAction};

const MASTER: Ipv4Addr = Ipv4Addr::new(10, 9, 0, 100);

impl Cluster {
    /// Sets a policy, and reports a master with a gateway.
    fn isolate(&mut self) {
        let grants = Arc::make_mut(&mut self.state.policy.grants);
        grants.policies.insert(Path::of("shop"), WorkloadPolicy::default());
        self.announce([MASTER].into(), None);
    }

    fn announce(&mut self, addresses: BTreeSet<Ipv4Addr>, sender: Option<IpAddr>) {
        let ingress = IngressPorts { host: MASTER, addresses, ports: [443].into() };
        let gateways = vec![GatewayPorts { ingress, sender }];
        let servers = ClusterServers { hosts: [MASTER].into(), local_addresses: [MASTER].into(), gateways };
        self.step(Event::ClusterServers(Box::new(servers)));
    }

    /// An agent states its teams, and the last byte of a second address.
    fn subscribe(&mut self, link: u64, teams: &[&str], second: u8) {
        let isolation = link::IsolationNeeds {
            wants_hosts: false,
            addresses: [[10, 9, 0, u8::try_from(link % 100).unwrap()], [10, 8, 0, second]]
                .map(u32::from_be_bytes)
                .into(),
            teams: teams.iter().map(|team| (*team).to_owned()).collect(),
            generation: 1,
        };
        let needs = link::NetworkNeeds { isolation: Some(Box::new(isolation)), ..Default::default() };
        self.step(Event::NetworkNeeds { link: LinkId(link), needs: Box::new(needs) });
    }

    /// The messages of the next second, each with its link.
    fn told(&mut self) -> Vec<String> {
        self.pass(SECOND);
        let describe = |(link, message): (LinkId, link::Isolation)| {
            let host = |verb, bits: &u32| format!("{verb} {}", Ipv4Addr::from_bits(*bits));
            let port = |verb, port: &link::OpenPort| {
                format!("{}:{}{}", host(verb, &port.address), port.port, port.team)
            };
            let mut words: Vec<String> = message.blocked.iter().map(|bits| host("block", bits)).collect();
            words.extend(message.unblocked.iter().map(|bits| host("unblock", bits)));
            words.extend(message.opened.iter().map(|opened| port("open", opened)));
            words.extend(message.closed.iter().map(|closed| port("close", closed)));
            if message.replaces_ports {
                words.push("close others".to_owned());
            }
            format!("{}: {}", link.0, words.join(", "))
        };
        take(&mut self.isolation).into_iter().map(describe).collect()
    }
}

/// A task in an overlay network whose VIP leads to `port` of the host. It maps port 31000.
fn in_overlay(team: &str, port: u32, labels: &[(&str, &str)]) -> v1::Task {
    let mut task = task(team, "t1", port, "/web:80");
    let discovery_port = &mut task.discovery.as_mut().unwrap().ports.as_mut().unwrap().ports[0];
    let labels = [("network-scope", "host")].iter().chain(labels);
    let labels =
        labels.map(|(key, value)| v1::Label { key: (*key).to_owned(), value: Some((*value).to_owned()) });
    discovery_port.labels.as_mut().unwrap().labels.extend(labels);
    let port_mappings = vec![PortMapping { host_port: 31_000, container_port: 80, protocol: None }];
    let network_infos =
        vec![v1::NetworkInfo { name: Some(team.to_owned()), port_mappings, ..Default::default() }];
    v1::Task { container: Some(Box::new(v1::ContainerInfo { network_infos, ..Default::default() })), ..task }
}

#[test]
fn only_agents_with_isolated_containers_get_host_updates() {
    let mut cluster = Cluster::new(2);
    cluster.pass(SECOND * 10);
    cluster.subscribe(1, &["/shop"], 1);
    assert!(cluster.told().is_empty(), "there is no policy");
    cluster.isolate();
    let snapshot = "1: block 10.8.0.1, block 10.9.0.1, block 10.9.0.2, block 10.9.0.100, open 10.9.0.100:443, close others";
    assert_eq!(cluster.told(), [snapshot]);

    cluster.step(Event::AgentRegisters { link: LinkId(3), registration: Box::new(registration(3)) });
    assert_eq!(cluster.told(), ["1: block 10.9.0.3"]);
    cluster.subscribe(3, &[], 3);
    assert_eq!(cluster.told(), ["1: block 10.8.0.3"]);
    cluster.subscribe(3, &[], 4);
    assert_eq!(cluster.told(), ["1: block 10.8.0.4, unblock 10.8.0.3"]);

    crate::logic::agent_removal::mark_unreachable(&mut cluster.state, &agent_id(3));
    cluster.step(Event::Tick);
    assert!(cluster.told().is_empty(), "its host may still run containers");
    let action = OperatorAction::MarkAgentGone { agent: agent_id(3) };
    cluster.step(Event::Operator { call: CallId(1), caller: Caller::default(), action });
    assert_eq!(cluster.told(), ["1: unblock 10.8.0.4, unblock 10.9.0.3"]);
}

#[test]
fn ports_are_open_to_their_team_and_shared_vips_to_all() {
    let mut cluster = Cluster::new(4);
    cluster.pass(SECOND * 10);
    cluster.isolate();
    cluster.subscribe(1, &["/shop"], 1);
    cluster.subscribe(2, &["/marathon"], 2);
    cluster.told();
    cluster.report(103, &[in_overlay("marathon", 31_000, &[])]);
    let told = cluster.told().concat();
    assert!(
        told.contains("open 10.9.0.3:31000/marathon") && told.contains("open 11.0.0.1:80/marathon"),
        "{told}"
    );
    assert!(!told.contains("1: "), "{told}");
    cluster.report(104, &[in_overlay("mail", 31_000, &[(SHARED_LABEL, "true")])]);
    assert_eq!(cluster.told(), ["1: open 11.0.0.2:80", "2: open 11.0.0.2:80"]);
    cluster.status(103, "t1", TaskFinished, None);
    assert_eq!(cluster.told(), ["2: close 10.9.0.3:31000/marathon, close 11.0.0.1:80/marathon"]);
}

#[test]
fn vip_never_routes_to_an_unmapped_host_port() {
    let mut cluster = Cluster::new(1);
    cluster.report(101, &[in_overlay("shop", 5051, &[])]);
    assert_eq!(cluster.table(1), "");
}

#[test]
fn a_new_leader_closes_ports_only_after_its_recovery() {
    let mut cluster = Cluster::new(2);
    cluster.fail_over();
    cluster.report(101, &[]);
    cluster.subscribe(101, &["/shop"], 1);
    let grants = Arc::make_mut(&mut cluster.state.policy.grants);
    grants.policies.insert(Path::of("shop"), WorkloadPolicy::default());
    assert!(cluster.told().is_empty(), "the masters aren't known");
    cluster.isolate();
    let snapshot = "101: block 10.8.0.1, block 10.9.0.1, block 10.9.0.100, open 10.9.0.100:443";
    assert_eq!(cluster.told(), [snapshot]);
    cluster.pass(RECOVERY_PAUSE);
    assert_eq!(cluster.told(), ["101: open 10.9.0.100:443, close others"], "it has the hosts already");
}

#[test]
fn viewer_gateway_can_open_only_its_own_hosts_ports() {
    let mut cluster = Cluster::new(2);
    cluster.pass(SECOND * 10);
    cluster.isolate();
    cluster.subscribe(1, &["/shop"], 1);
    cluster.told();
    let addresses =
        BTreeSet::from([MASTER, [10, 9, 0, 1].into(), [10, 9, 0, 2].into(), [10, 8, 0, 2].into()]);
    cluster.announce(addresses.clone(), Some([10, 9, 0, 2].into()));
    assert_eq!(cluster.told(), ["1: open 10.9.0.2:443, close 10.9.0.100:443"]);
    cluster.subscribe(2, &[], 2);
    assert_eq!(cluster.told(), ["1: block 10.8.0.2, open 10.8.0.2:443"]);
    cluster.announce(addresses, Some(Ipv4Addr::LOCALHOST.into()));
    assert_eq!(cluster.told(), ["1: open 10.9.0.100:443, close 10.8.0.2:443, close 10.9.0.2:443"]);
}

#[test]
fn agents_with_internal_ports_follow_the_clusters_hosts() {
    let mut cluster = Cluster::new(2);
    let told = |cluster: &mut Cluster| -> Vec<_> {
        cluster.pass(SECOND);
        take(&mut cluster.isolation)
            .into_iter()
            .map(|(link, message)| (link.0, message.hosts.unwrap()))
            .collect()
    };
    let [first, second, other] = [[10, 9, 0, 1], [10, 9, 0, 2], [10, 8, 0, 2]].map(u32::from_be_bytes);
    let isolation = Some(Box::new(link::IsolationNeeds { wants_hosts: true, ..Default::default() }));
    let needs = Box::new(link::NetworkNeeds { isolation, ..Default::default() });
    cluster.step(Event::NetworkNeeds { link: LinkId(1), needs });
    cluster.subscribe(2, &[], 2);
    let snapshot = link::ClusterHosts { added: vec![first, second], removed: Vec::new(), replaces: true };
    let change = link::ClusterHosts { added: vec![other], ..Default::default() };
    assert_eq!(told(&mut cluster), [(1, snapshot), (1, change)]);
    let action = OperatorAction::MarkAgentGone { agent: agent_id(2) };
    cluster.step(Event::Operator { call: CallId(1), caller: Caller::default(), action });
    assert_eq!(
        told(&mut cluster),
        [(1, link::ClusterHosts { removed: vec![other, second], ..Default::default() })]
    );
}
