//! A seeded simulation of the switch of encryption, with the leader's real logic and the hosts' real rule. Commands,
//! failovers, lost hosts, joins, removals, blocked pairs and restores happen in every stage.
//! `SIM_SEEDS` sets the number of seeds, and `SIM_SEED` selects one.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use authority::encryption::{EncryptionStatus, HostEncryption, Stage, Stamp};
use model::problems::PathFault;
use model::random::SeededRng;

use super::*;

const DEFAULT_SEEDS: u64 = 60;
const STEPS: usize = 600;
const SERVER: u8 = 1;
const HOSTS: u8 = 5;
const EVENTS: [&str; 10] =
    ["on", "off", "cancel", "failover", "outage", "join", "removal", "firewall", "backup", "restore"];

struct SimulatedHost {
    key: HostKey,
    tunnel_key: String,
    state: HostEncryption,
    generation: u64,
    is_up: bool,
}

struct World {
    store: Cluster,
    leader: State,
    backup: BTreeMap<String, Vec<u8>>,
    hosts: BTreeMap<u8, SimulatedHost>,
    /// A host whose UDP port is blocked.
    blocked: Option<u8>,
    /// The hosts that must keep encrypting, since nobody has said `off` after they began.
    bound: BTreeSet<u8>,
    /// The pairs that have heard each other since encryption was last off.
    heard: BTreeSet<(u8, u8)>,
    /// Whether all hosts have been up and known since encryption was last off on all of them.
    is_calm: bool,
    joins: u32,
}

fn address(host: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 0, 0, host)
}

impl World {
    fn new() -> World {
        let store = Cluster::new();
        let mut world = World {
            leader: store.state(),
            backup: store.records.clone(),
            store,
            hosts: BTreeMap::new(),
            blocked: None,
            bound: BTreeSet::new(),
            heard: BTreeSet::new(),
            is_calm: true,
            joins: 0,
        };
        world.boot(SERVER, key());
        world.join(2);
        world.join(3);
        world
    }

    fn stage(&self) -> Stage {
        self.leader.view.encryption.stage
    }

    fn commit(&mut self) {
        self.store.write(self.leader.take_changes());
    }

    fn call(&mut self, call: Call) -> Result<Value, Refusal> {
        let before = self.leader.view.encryption.clone();
        let result = self.leader.apply(call, self.store.now);
        self.commit();
        if before.stage == Stage::Preparing && self.stage().is_committed() && before.restored_at.is_none() {
            let peers =
                self.leader.view.encryption.peers.iter().filter(|(_, peer)| peer.removed_at.is_none());
            let members: Vec<u8> = peers.map(|(address, _)| address.octets()[3]).collect();
            for host in &members {
                assert!(
                    members.iter().all(|peer| peer == host || self.heard.contains(&(*host, *peer))),
                    "an untried pair"
                );
            }
        }
        if self.stage() == Stage::Off {
            self.heard.clear();
        }
        result
    }

    fn switch(&mut self, switch: Switch) {
        if self.call(Call::Encryption(Some(switch))).is_ok() && switch == Switch::Off {
            self.bound.clear();
        }
    }

    fn boot(&mut self, number: u8, key: HostKey) {
        self.joins += 1;
        let view = &self.leader.view;
        let state = HostEncryption::default().follow(view, self.store.now);
        let tunnel_key = format!("{:042}A=", self.joins);
        self.hosts.insert(
            number,
            SimulatedHost { key, tunnel_key, state, generation: view.generation, is_up: true },
        );
        self.bound.remove(&number);
        self.heard.retain(|(host, peer)| *host != number && *peer != number);
    }

    fn join(&mut self, number: u8) {
        let token = format!("{:012}", self.joins);
        let key = key();
        self.remove(number);
        self.call(Call::CreateToken {
            hash: token.clone(),
            token: NewToken::agent(),
            origin: Origin::default(),
        })
        .unwrap();
        self.call(Call::Join {
            token,
            host: host(number, HostKind::Agent, &key),
            dead_server: None,
            probe: None,
        })
        .unwrap();
        self.boot(number, key);
        let peer = self.leader.view.encryption.peers.get(&address(number));
        assert!(
            peer.is_none_or(|peer| !peer.is_ready && peer.key.is_none()),
            "a new host gets tasks at once"
        );
    }

    fn remove(&mut self, number: u8) {
        self.hosts.remove(&number);
        self.bound.remove(&number);
        if self.call(Call::RemoveHost { address: ip(number), kind: None, seen: None }).is_ok() {
            assert!(
                self.leader.view.encryption.peers.get(&address(number)).is_none_or(|peer| peer.key.is_none())
            );
        }
    }

    fn has_tunnel(&self, pair: [u8; 2]) -> bool {
        let knows = |host: u8, peer: u8| {
            let listed = self.hosts[&host].state.peers.get(&address(peer));
            listed.is_some_and(|listed| listed.key.as_ref() == Some(&self.hosts[&peer].tunnel_key))
        };
        pair.iter().all(|host| self.hosts[host].is_up && self.blocked != Some(*host))
            && knows(pair[0], pair[1])
            && knows(pair[1], pair[0])
    }

    /// A host follows the view, and reports.
    fn round(&mut self, number: u8) {
        let view = self.leader.view.clone();
        let Some(host) = self.hosts.get_mut(&number).filter(|host| host.is_up) else { return };
        let former = std::mem::take(&mut host.state);
        host.state = former.follow(&view, self.store.now);
        let HostEncryption { stage, committed_at, .. } = host.state;
        if self.bound.contains(&number) {
            assert!(stage == Stage::On || stage == former.stage, "{number} falls back to {stage:?}");
            let mut peers = former.peers.iter().filter(|(_, peer)| peer.key.is_some());
            assert!(
                peers.all(|(peer, _)| host.state.peers.contains_key(peer)),
                "{number} sends to a peer in clear"
            );
        }
        if view.encryption.stage.is_committed() {
            self.bound.insert(number);
        }
        let key = Some(host.tunnel_key.clone());
        if std::mem::replace(&mut host.generation, view.generation) != view.generation {
            let signature = host.key.sign(&renew_message(&ip(number).to_string())).unwrap();
            let renewal = Call::Renew {
                address: ip(number),
                signature,
                certified: Some(host.key.public()),
                issued: self.store.now,
            };
            if self.call(renewal).is_err() {
                return self.remove(number);
            }
        }
        let mut report = HostReport {
            view: view.stamp(),
            stage,
            committed_at,
            key,
            is_settled: true,
            ..HostReport::default()
        };
        for peer in self.hosts.keys().copied().filter(|peer| *peer != number && stage != Stage::Off) {
            if self.has_tunnel([number, peer]) {
                self.heard.insert((number, peer));
                report.heard.insert(address(peer));
            } else {
                report.unheard.insert(address(peer));
            }
        }
        self.report(number, report).unwrap();
    }

    fn report(&mut self, number: u8, report: HostReport) -> Result<Value, Refusal> {
        self.call(Call::TunnelReport { host: address(number), source: ip(number), report: report.into() })
    }

    fn restore(&mut self) {
        let key = key();
        self.store.now += 1;
        self.store.records = self.backup.clone();
        self.leader = self.store.state();
        self.leader.restore(host(SERVER, HostKind::Server, &key), self.store.now);
        self.commit();
        self.boot(SERVER, key);
    }

    fn happen(&mut self, event: &str, agent: u8) {
        self.is_calm &= !["outage", "restore"].contains(&event);
        match event {
            "on" => self.switch(Switch::On),
            "off" => self.switch(Switch::Off),
            "cancel" => self.switch(Switch::Cancel),
            "failover" => self.leader = self.store.state(),
            "outage" => self.hosts.get_mut(&agent).into_iter().for_each(|host| host.is_up = !host.is_up),
            "join" => self.join(agent),
            "removal" => self.remove(agent),
            "firewall" => self.blocked = self.blocked.xor(Some(agent)),
            "backup" => self.backup = self.store.records.clone(),
            _ => self.restore(),
        }
    }

    /// No host drops what another one sends, or sends into a tunnel that the other has removed.
    fn check_neighbouring_stages(&mut self) {
        let stages = || self.hosts.values().map(|host| host.state.stage);
        self.is_calm |= self.stage() == Stage::Off
            && self.leader.view.encryption.restored_at.is_none()
            && self.hosts.values().all(|host| {
                host.is_up && host.state.stage == Stage::Off && host.generation == self.leader.view.generation
            });
        if self.is_calm {
            assert!(!stages().any(|stage| stage == Stage::On) || stages().all(Stage::sends_through_tunnel));
            assert!(!stages().any(Stage::sends_through_tunnel) || stages().all(|stage| stage != Stage::Off));
        }
    }

    fn pass(&mut self, rounds: usize) {
        for _ in 0..rounds {
            self.store.now += 3;
            (1..=HOSTS).for_each(|host| self.round(host));
        }
    }

    fn status(&mut self) -> EncryptionStatus {
        serde_json::from_value(self.call(Call::Encryption(None)).unwrap()).unwrap()
    }

    #[track_caller]
    fn assert_all_are(&self, stage: Stage) {
        assert_eq!(self.stage(), stage);
        assert!(self.hosts.values().all(|host| !host.is_up || host.state.stage == stage));
    }

    /// From any state, a repaired cluster can turn it on, and a broken one can turn it off.
    fn check_ways_out(&mut self) {
        self.blocked = None;
        self.hosts.values_mut().for_each(|host| host.is_up = true);
        for number in 2..=HOSTS {
            if !self.hosts.contains_key(&number) {
                self.join(number);
            }
        }
        self.pass(8);
        assert!(self.bound.is_empty() || self.stage() == Stage::On, "the record doesn't follow the hosts");
        self.switch(Switch::On);
        self.pass(6);
        self.assert_all_are(Stage::On);
        assert_eq!(self.status().problems, []);
        assert!(self.hosts.keys().all(|host| self.leader.view.encryption.peers[&address(*host)].is_ready));
        self.blocked = Some(SERVER);
        self.happen("outage", 2);
        self.switch(Switch::Off);
        self.pass(14);
        self.assert_all_are(Stage::Off);
        self.happen("outage", 2);
        self.pass(1);
        self.assert_all_are(Stage::Off);
    }
}

#[test]
fn the_switch_never_falls_back_or_gets_stuck() {
    let number = |name: &str| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let seeds =
        number("SIM_SEED").map_or(0..number("SIM_SEEDS").unwrap_or(DEFAULT_SEEDS), |seed| seed..seed + 1);
    let mut covered = BTreeSet::new();
    for seed in seeds.clone() {
        println!("SIM_SEED={seed}");
        let mut random = SeededRng::new(seed);
        let mut world = World::new();
        for _ in 0..STEPS {
            let number = 1 + random.below(HOSTS.into()) as u8;
            match random.below(100) as usize {
                index @ 0..10 => {
                    covered.insert((index, world.stage() as u8));
                    world.happen(EVENTS[index], number.max(2));
                }
                10..13 => world.switch(Switch::On),
                13..16 => {
                    world.blocked = None;
                    world.hosts.values_mut().for_each(|host| host.is_up = true);
                }
                16..26 => world.pass(1),
                _ => world.round(number),
            }
            world.check_neighbouring_stages();
        }
        world.check_ways_out();
    }
    assert!(
        covered.len() == EVENTS.len() * 6 || seeds.count() == 1,
        "not each event met each stage: {covered:?}"
    );
}

#[test]
fn a_blocked_host_is_named_and_holds_up_only_itself() {
    let mut world = World::new();
    world.blocked = Some(3);
    world.switch(Switch::On);
    world.pass(10);
    world.assert_all_are(Stage::Preparing);
    let pairs: Vec<String> =
        world.status().problems.into_iter().map(|problem| problem.subject.name).collect();
    assert_eq!(pairs, ["h1 (10.0.0.1) to h3 (10.0.0.3)", "h2 (10.0.0.2) to h3 (10.0.0.3)"]);
    world.blocked = Some(4);
    world.pass(4);
    world.join(4);
    world.join(5);
    world.pass(10);
    assert_eq!([4, 5].map(|host| world.leader.view.encryption.peers[&address(host)].is_ready), [false, true]);
    assert!(world.status().problems[0].is_critical());
    world.remove(4);
    world.pass(1);
    assert_eq!(world.hosts[&2].state.peers[&address(4)].key, None);
    world.store.now += 3600;
    world.pass(2);
    assert!(!world.hosts[&2].state.peers.contains_key(&address(4)));
}

#[test]
fn a_restore_keeps_the_tunnels_of_hosts_that_were_replaced_or_moved() {
    let mut world = World::new();
    world.switch(Switch::On);
    world.pass(6);
    world.happen("backup", 2);
    world.join(2);
    world.join(4);
    world.pass(6);
    let moved_key = world.hosts[&3].tunnel_key.clone();
    world.remove(3);
    world.hosts.get_mut(&4).unwrap().tunnel_key = moved_key;
    world.pass(6);

    world.restore();
    for host in [2, 4, SERVER, 2, 4, SERVER] {
        world.round(host);
        assert!(world.has_tunnel([2, 4]), "after a round of {host}");
    }
    world.pass(2);
    assert!(world.has_tunnel([SERVER, 2]) && world.has_tunnel([SERVER, 4]) && world.has_tunnel([2, 4]));
}

#[test]
fn an_agent_can_neither_switch_nor_take_the_key_of_another() {
    let mut world = World::new();
    let committed_at = Stamp { generation: 1, version: 1 };
    world.report(2, HostReport { stage: Stage::On, committed_at, ..HostReport::default() }).unwrap();
    assert_eq!(world.stage(), Stage::Off);
    world.switch(Switch::On);
    world.pass(6);
    let before = world.leader.view.clone();
    let with_key = |key: &str| HostReport { key: Some(key.to_owned()), ..HostReport::default() };
    assert_refused(world.report(2, with_key("x\nAllowedIPs=0.0.0.0/0")), "invalid key");
    world.report(2, with_key(&world.hosts[&3].tunnel_key)).unwrap();
    assert_eq!(world.leader.view, before);
    assert!(
        serde_json::from_slice::<ClusterView>(&world.store.records[VIEW_KEY]).is_err(),
        "earlier versions would read it"
    );
}

#[test]
fn the_switch_is_confirmed_once_the_overlay_has_been_probed() {
    let mut world = World::new();
    world.switch(Switch::On);
    world.pass(6);
    let mut report = |host, peer, fault| {
        let view = world.leader.view.stamp();
        let overlay = [(address(peer), fault)].into();
        world.report(host, HostReport { view, stage: Stage::On, overlay, ..HostReport::default() }).unwrap();
        let status = world.status();
        (status.unconfirmed.len(), status.problems.len())
    };

    assert_eq!(report(2, 3, Some(PathFault::DropsLarge)), (0, 0), "its peer has not reported yet");
    assert_eq!(report(3, 2, None), (2, 0));
    assert_eq!(report(3, 2, Some(PathFault::DropsLarge)), (0, 1));
}
