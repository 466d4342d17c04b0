//! Tests of overlay networks with a whole master, its registry, and agents that state their needs.

use model::overview::OverlayNetwork;
use model::{Moment, Timestamp};
use security::Caller;
use wire::link::{NetworkNeed, NetworkNeeds};

use super::*;
use crate::logic::fixture::{self, registration};
use crate::logic::tables::{LaunchKey, Task, TaskKey};
use crate::logic::{AgentReport, Event, OperatorAction, RegistryState, WriteId};

/// A master with its registry. The agent with number N has link N at first, and the hostname aN.
struct Cluster {
    state: State,
    now: Moment,
    registry: RegistryState,
    /// Whether writes to the registry wait.
    is_held: bool,
    writes: VecDeque<(WriteId, RegistryOperation)>,
    /// The last assignments on each link.
    assignments: BTreeMap<LinkId, link::NetworkAssignments>,
    /// Number of messages with assignments.
    sent: usize,
    answers: Vec<Result<(), CallError>>,
}

fn agent_id(number: u64) -> AgentId {
    AgentId::new(format!("m-S{}", number - 1))
}

fn need(network: &str, addresses: u32, chosen: &[&str]) -> NetworkNeed {
    let chosen = chosen.iter().map(|address| (*address).to_owned()).collect();
    NetworkNeed { network: network.to_owned(), addresses, chosen }
}

fn new_network(name: &str, subnet: &str) -> OverlayNetwork {
    OverlayNetwork { name: name.to_owned(), subnet: subnet.to_owned(), ..Default::default() }
}

impl Cluster {
    /// A cluster with this many agents and a network.
    fn new(agents: u64, subnet: &str) -> Cluster {
        let now = Moment::ZERO;
        let mut cluster = Cluster {
            state: State::new(fixture::settings(), 1, now),
            now,
            registry: RegistryState::default(),
            is_held: false,
            writes: VecDeque::new(),
            assignments: BTreeMap::new(),
            sent: 0,
            answers: Vec::new(),
        };
        cluster.step(Event::Elected(Box::default()));
        for number in 1..=agents {
            let registration = Box::new(registration(number));
            cluster.step(Event::AgentRegisters { link: LinkId(number), registration });
        }
        assert_eq!(cluster.create(&new_network("vnet1", subnet)), Ok(()));
        cluster
    }

    fn step(&mut self, event: Event) {
        let mut out = Vec::new();
        self.state.step(self.now, event, &mut out);
        self.state.check_invariants().unwrap();
        for effect in out {
            match effect {
                Effect::Persist { write_id, change } => self.writes.push_back((write_id, change)),
                Effect::Answer { outcome, .. } => self.answers.push(outcome),
                Effect::ToAgent { link, message } => {
                    if let Body::NetworkAssignments(message) = *message {
                        self.sent += 1;
                        self.assignments.insert(link, message);
                    }
                }
                _ => {}
            }
        }
        if !self.is_held {
            self.write();
        }
    }

    /// Completes all writes to the registry.
    fn write(&mut self) {
        while let Some((write_id, change)) = self.writes.pop_front() {
            self.registry.apply(&change);
            self.step(Event::Persisted { write_id, done: true });
        }
        assert_eq!(*self.state.networks.table, self.registry.networks);
    }

    fn call(&mut self, action: OperatorAction) -> Result<(), CallError> {
        self.step(Event::Operator { call: CallId(1), caller: Caller::default(), action });
        self.answers.pop().expect("an answer")
    }

    fn create(&mut self, network: &OverlayNetwork) -> Result<(), CallError> {
        let new = Box::new(NewNetwork::parse(network).unwrap());
        self.call(OperatorAction::Network(NetworkAction::Create(new)))
    }

    fn remove(&mut self, name: &str) -> Result<(), CallError> {
        self.call(OperatorAction::Network(NetworkAction::Remove(name.to_owned())))
    }

    /// The agent on this link states its needs.
    fn needs(&mut self, link: u64, sequence: u64, networks: Vec<NetworkNeed>) {
        let endpoint = format!("10.9.0.{}:4789", link % 100);
        let needs = NetworkNeeds { sequence, networks, endpoint, ..NetworkNeeds::default() }.into();
        self.step(Event::NetworkNeeds { link: LinkId(link), needs });
    }

    /// Describes what the agent on this link got last: blocks, chosen addresses, peers and refusals of each network.
    fn assigned(&self, link: u64) -> String {
        let Some(message) = self.assignments.get(&LinkId(link)) else { return "nothing".to_owned() };
        let describe = |network: &link::NetworkAssignment| {
            let blocks = network.blocks.iter().map(|block| format!(" {}-{}", block.first, block.last));
            let chosen = network.chosen.iter().map(|address| format!(" +{address}"));
            let peers = network.peers.iter().map(|peer| format!(" peer {peer}"));
            let refusals = network.refusals.iter().map(|refusal| format!(" no {}", refusal.address));
            let all: Vec<String> = blocks.chain(chosen).chain(peers).chain(refusals).collect();
            format!("{}{}", network.network, all.concat())
        };
        let networks: Vec<String> = message.networks.iter().map(describe).collect();
        format!("{}: {}", message.sequence, networks.join(", "))
    }

    /// The reason of the first refusal that the agent on this link got last.
    fn reason(&self, link: u64) -> &str {
        let networks = &self.assignments[&LinkId(link)].networks;
        &networks.iter().flat_map(|network| &network.refusals).next().expect("a refusal").reason
    }

    /// Elects another master, which reads the registry.
    fn fail_over(&mut self) {
        self.state = State::new(fixture::settings(), 1, self.now);
        self.assignments.clear();
        self.step(Event::Elected(Box::new(self.registry.clone())));
    }

    /// Restores a backup, and returns what the agents hold.
    fn restore(&mut self, backup: RegistryState) -> BTreeMap<LinkId, link::NetworkAssignments> {
        let held = self.assignments.clone();
        self.registry = backup;
        self.registry.prepare_restore(Timestamp::from_micros(1_000_000));
        self.fail_over();
        held
    }

    /// An agent returns on its first link, with one container in each network that it holds.
    fn report_held(&mut self, number: u64, all: &BTreeMap<LinkId, link::NetworkAssignments>) {
        self.reregister(number, number);
        let held = all[&LinkId(number)].networks.clone();
        let networks = held.iter().map(|held| need(&held.network, 1, &[])).collect();
        let endpoint = format!("10.9.0.{number}:4789");
        let needs = NetworkNeeds { sequence: 9, networks, endpoint, held, ..NetworkNeeds::default() }.into();
        self.step(Event::NetworkNeeds { link: LinkId(number), needs });
    }

    /// An agent comes back with a new link.
    fn reregister(&mut self, number: u64, link: u64) {
        let mut registration = registration(number);
        registration.incarnation = link.to_string();
        let report = Box::new(AgentReport::new(registration));
        self.step(Event::AgentReregisters { link: LinkId(link), agent: agent_id(number), report });
    }
}

#[test]
fn agents_get_address_blocks_and_peer_lists() {
    let mut cluster = Cluster::new(2, "10.0.0.0/24");
    cluster.needs(1, 1, vec![need("vnet1", 1, &[])]);
    assert_eq!(cluster.assigned(1), "1: vnet1 10.0.0.247-10.0.0.254");
    cluster.needs(2, 1, vec![need("vnet1", 9, &["10.0.0.5"])]);
    let blocks = "10.0.0.231-10.0.0.238 10.0.0.239-10.0.0.246";
    assert_eq!(cluster.assigned(2), format!("1: vnet1 {blocks} +10.0.0.5 peer 10.9.0.1:4789"));
    assert_eq!(cluster.assigned(1), "1: vnet1 10.0.0.247-10.0.0.254 peer 10.9.0.2:4789");
    // More of the same agent doesn't concern the other one.
    let sent = cluster.sent;
    cluster.needs(1, 2, vec![need("vnet1", 8, &[])]);
    assert_eq!(
        (cluster.sent, &*cluster.assigned(1)),
        (sent + 1, "2: vnet1 10.0.0.247-10.0.0.254 peer 10.9.0.2:4789")
    );
    cluster.needs(2, 2, Vec::new());
    assert_eq!(
        (cluster.assigned(2), &*cluster.assigned(1)),
        ("2: ".to_owned(), "2: vnet1 10.0.0.247-10.0.0.254")
    );
    assert_eq!(cluster.registry.networks["vnet1"].agents.len(), 1);
}

#[test]
fn nothing_is_assigned_before_it_is_in_the_registry() {
    let mut cluster = Cluster::new(3, "10.0.0.0/24");
    cluster.is_held = true;
    cluster.needs(1, 1, vec![need("vnet1", 1, &[])]);
    // These wait for the write, and need only one more.
    cluster.needs(2, 1, vec![need("vnet1", 1, &["10.0.0.250", "10.0.0.9"])]);
    cluster.needs(3, 1, vec![need("vnet1", 0, &["10.0.0.9"])]);
    assert_eq!((cluster.writes.len(), cluster.sent), (1, 0));
    cluster.is_held = false;
    cluster.write();
    assert_eq!(cluster.assigned(1), "1: vnet1 10.0.0.247-10.0.0.254 peer 10.9.0.2:4789");
    assert!(
        cluster.assigned(2).ends_with("+10.0.0.9 peer 10.9.0.1:4789 no 10.0.0.250"),
        "{}",
        cluster.assigned(2)
    );
    assert_eq!(cluster.assigned(3), "1: vnet1 no 10.0.0.9");
}

#[test]
fn denied_addresses_are_assigned_once_free() {
    let mut cluster = Cluster::new(3, "10.0.0.0/24");
    cluster.needs(1, 1, vec![need("vnet1", 1, &["10.0.0.5"])]);
    cluster.needs(2, 1, vec![need("vnet1", 0, &["10.0.0.5", "10.0.0.250", "10.0.0.1", "x"])]);
    assert_eq!(cluster.assigned(2), "1: vnet1 no 10.0.0.5 no 10.0.0.250 no 10.0.0.1 no x");
    let reason = "10.0.0.5 of network 'vnet1' belongs to a task on agent a1; choose another one";
    assert_eq!(cluster.reason(2), reason);
    // An agent whose needs can't be met is not in the network.
    assert_eq!(cluster.registry.networks["vnet1"].agents.len(), 1);
    cluster.needs(1, 2, vec![need("vnet1", 1, &[])]);
    assert_eq!(cluster.assigned(2), "1: vnet1 +10.0.0.5 peer 10.9.0.1:4789 no 10.0.0.250 no 10.0.0.1 no x");
    let reason = "10.0.0.250 of network 'vnet1' is in an address block of agent a1; choose another one";
    assert_eq!(cluster.reason(2), reason);
    // What helps if the other agent is lost.
    cluster.step(Event::LinkLost { link: LinkId(1) });
    while !cluster.state.agents.unreachable().contains(&agent_id(1)) {
        cluster.now = cluster.now.after(Duration::from_secs(1));
        for number in [2, 3] {
            cluster.step(Event::Pong { link: LinkId(number), problem: None });
        }
        cluster.step(Event::Tick);
    }
    assert!(
        cluster.reason(2).ends_with("with the call MARK_AGENT_GONE for agent m-S0"),
        "{}",
        cluster.reason(2)
    );
    assert_eq!(cluster.call(OperatorAction::MarkAgentGone { agent: agent_id(1) }), Ok(()));
    assert_eq!(cluster.assigned(2), "1: vnet1 +10.0.0.5 +10.0.0.250 no 10.0.0.1 no x");
}

#[test]
fn filling_network_assigns_smaller_blocks_until_exhausted() {
    let mut cluster = Cluster::new(2, "10.0.0.0/29");
    cluster.needs(1, 1, vec![need("vnet1", 2, &["10.0.0.3"])]);
    assert_eq!(cluster.assigned(1), "1: vnet1 10.0.0.4-10.0.0.6 +10.0.0.3");
    cluster.needs(2, 1, vec![need("vnet1", 2, &[])]);
    assert_eq!(cluster.assigned(2), "1: vnet1 10.0.0.2-10.0.0.2 peer 10.9.0.1:4789 no ");
    assert!(cluster.reason(2).starts_with("network 'vnet1' has no free address left in 10.0.0.1-10.0.0.6"));
    cluster.needs(1, 2, Vec::new());
    assert_eq!(cluster.assigned(2), "1: vnet1 10.0.0.2-10.0.0.2 10.0.0.3-10.0.0.6");
}

#[test]
fn agents_keep_their_stored_blocks_after_failover() {
    let mut cluster = Cluster::new(2, "10.0.0.0/24");
    cluster.needs(1, 1, vec![need("vnet1", 1, &["10.0.0.5"])]);
    cluster.fail_over();
    cluster.reregister(2, 12);
    cluster.needs(12, 1, vec![need("vnet1", 1, &["10.0.0.5"])]);
    assert_eq!(cluster.assigned(12), "1: vnet1 10.0.0.239-10.0.0.246 peer 10.9.0.1:4789 no 10.0.0.5");
    assert!(
        cluster.reason(12).contains("on agent a1;")
            && cluster.reason(12).contains("Agent a1 is disconnected")
    );
    // The agent has registered, but its needs aren't known yet.
    cluster.reregister(1, 11);
    assert_eq!(cluster.assigned(11), "nothing");
    cluster.needs(12, 2, vec![need("vnet1", 9, &["10.0.0.5"])]);
    assert!(cluster.assigned(12).ends_with("no 10.0.0.5"), "{}", cluster.assigned(12));
    cluster.needs(11, 1, vec![need("vnet1", 1, &[])]);
    assert_eq!(cluster.assigned(11), "1: vnet1 10.0.0.247-10.0.0.254 peer 10.9.0.12:4789");
    assert!(cluster.assigned(12).contains("+10.0.0.5"), "{}", cluster.assigned(12));
}

#[test]
fn first_reply_on_a_link_waits_for_a_registry_write() {
    let mut cluster = Cluster::new(1, "10.0.0.0/24");
    cluster.needs(1, 7, vec![need("vnet1", 1, &[])]);
    cluster.is_held = true;
    // Nothing changes, and the agent knows that.
    cluster.needs(1, 7, vec![need("vnet1", 1, &[])]);
    assert_eq!((cluster.writes.len(), cluster.sent), (0, 2));
    cluster.reregister(1, 101);
    cluster.write();
    cluster.needs(101, 1, vec![need("vnet1", 1, &[])]);
    assert_eq!((cluster.writes.len(), cluster.sent), (1, 2));
    cluster.write();
    assert_eq!(cluster.assigned(101), "1: vnet1 10.0.0.247-10.0.0.254");
    // Messages on an old link, and earlier ones, have no effect.
    cluster.needs(1, 8, Vec::new());
    cluster.needs(101, 0, Vec::new());
    assert_eq!((cluster.writes.len(), cluster.sent), (0, 3));
}

#[test]
fn updates_to_many_agents_are_batched() {
    let count = 40;
    let mut cluster = Cluster::new(count, "10.0.0.0/16");
    for number in 1..=count {
        cluster.needs(number, 1, vec![need("vnet1", 1, &[])]);
    }
    let others = |cluster: &Cluster, link| cluster.assigned(link).matches("peer").count() as u64;
    assert!((1..=count).any(|link| others(&cluster, link) < count - 1));
    while let Some(due) =
        cluster.state.next_wakeup().filter(|due| due.since(Moment::ZERO) < Duration::from_secs(1))
    {
        cluster.now = cluster.now.after(due.since(cluster.now));
        let sent = cluster.sent;
        cluster.step(Event::Tick);
        assert!(cluster.sent <= sent + MAX_AGENTS);
    }
    assert!((1..=count).all(|link| others(&cluster, link) == count - 1));
}

#[test]
fn operators_create_and_remove_networks() {
    let mut cluster = Cluster::new(2, "10.0.0.0/24");
    let conflict = |outcome: Result<(), CallError>, words: &str| {
        let why = outcome.unwrap_err();
        assert!(why.status() == 409 && why.to_string().contains(words), "{why:?}");
    };
    // Again with the same settings, and others with the same subnet.
    assert_eq!(cluster.create(&new_network("vnet1", "10.0.0.0/24")), Ok(()));
    assert_eq!(cluster.create(&new_network("vnet2", "10.0.0.0/24")), Ok(()));
    let numbers: Vec<u32> = cluster.state.networks.table.values().map(|network| network.vni).collect();
    assert_eq!(numbers, [7_700_000, 7_700_001]);
    conflict(
        cluster.create(&new_network("vnet1", "10.0.1.0/24")),
        "exists with other settings: subnet 10.0.0.0/24",
    );
    let taken = OverlayNetwork { vni: 7_700_001, ..new_network("vnet3", "10.0.0.0/24") };
    conflict(cluster.create(&taken), "network 'vnet2' has the vni 7700001");
    // The smallest free number.
    assert_eq!(cluster.remove("vnet1"), Ok(()));
    assert_eq!(cluster.create(&new_network("vnet3", "10.0.0.0/24")), Ok(()));
    assert_eq!(cluster.state.networks.table["vnet3"].vni, 7_700_000);
    let unknown = cluster.remove("vnet1").unwrap_err();
    assert_eq!((unknown.status(), unknown.to_string().as_str()), (404, "there is no network 'vnet1'"));
    // An agent waits for a network, and then uses it.
    cluster.needs(2, 1, vec![need("vnet1", 1, &["10.0.0.9"])]);
    assert_eq!(cluster.assigned(2), "1: vnet1 no 10.0.0.9 no ");
    assert!(cluster.reason(2).contains("`tepui network create vnet1"), "{}", cluster.reason(2));
    assert_eq!(cluster.create(&new_network("vnet1", "10.0.0.0/24")), Ok(()));
    assert_eq!(cluster.assigned(2), "1: vnet1 10.0.0.247-10.0.0.254 +10.0.0.9");
    let action = OperatorAction::Network(NetworkAction::Remove("vnet1".to_owned()));
    cluster.step(Event::Operator { call: CallId(1), caller: Caller::default(), action });
    cluster.now = cluster.now.after(RECALL_TIMEOUT);
    cluster.step(Event::Tick);
    conflict(cluster.answers.pop().unwrap(), "tasks use network 'vnet1' on a2");
}

#[test]
fn agents_learn_whether_a_network_exists() {
    let mut cluster = Cluster::new(1, "10.0.0.0/24");
    let subnet = |cluster: &Cluster| cluster.assignments[&LinkId(1)].networks[0].subnet.clone();
    // The name of a network in the agent's CNI configuration.
    cluster.needs(1, 1, vec![need("calico", 0, &[])]);
    assert_eq!(subnet(&cluster), "");
    assert_eq!(cluster.create(&new_network("calico", "10.0.1.0/24")), Ok(()));
    assert_eq!(subnet(&cluster), "10.0.1.0/24");
    assert_eq!(cluster.remove("calico"), Ok(()));
    assert_eq!((subnet(&cluster).as_str(), cluster.sent), ("", 3));
}

#[test]
fn new_network_settings_are_defaulted_and_validated() {
    let valid = NewNetwork::parse(&new_network("vnet1", "10.0.0.0/24")).unwrap();
    assert_eq!((valid.gateway.to_string().as_str(), valid.vni), ("10.0.0.1", None));
    assert_eq!(valid.range.to_string(), "10.0.0.1-10.0.0.254");
    let with = |gateway: &str, range: &str, vni| {
        let (gateway, range) = (gateway.to_owned(), range.to_owned());
        NewNetwork::parse(&OverlayNetwork { gateway, range, vni, ..new_network("vnet1", "10.0.0.0/24") })
    };
    let valid = with("10.0.0.254", "10.0.0.128/25", 5).unwrap();
    assert_eq!((valid.range.to_string().as_str(), valid.vni), ("10.0.0.128-10.0.0.254", Some(5)));
    let labels = [("a".to_owned(), "b".repeat(257))].into();
    for (refused, words) in [
        (with("10.0.1.1", "", 0), "the gateway '10.0.1.1' is outside the usable range"),
        (with("10.0.0.255", "", 0), "the gateway '10.0.0.255'"),
        (with("", "10.0.1.0-10.0.1.9", 0), "is not within the subnet 10.0.0.0/24"),
        (with("", "10.0.0.1-10.0.0.1", 0), "the range has no address for containers"),
        (with("", "10.0.0.0-10.0.0.0", 0), "the range has no address for containers"),
        (
            NewNetwork::parse(&OverlayNetwork { labels, ..new_network("a", "10.0.0.0/24") }),
            "at most 256 bytes",
        ),
        (with("", "", 1 << 24), "the vni 16777216 is larger"),
        (NewNetwork::parse(&new_network("a/b", "10.0.0.0/24")), "is not a valid network name"),
        (NewNetwork::parse(&new_network("a", "")), "the subnet is missing"),
        (NewNetwork::parse(&new_network("a", "10.0.0.0/30")), "from /8 to /29"),
        (NewNetwork::parse(&new_network("a", "10.0.0.0/8")), "overlaps 10.215.0.0/16"),
        (NewNetwork::parse(&new_network("a", "127.1.0.0/16")), "loopback"),
        (NewNetwork::parse(&new_network("a", "239.0.0.0/8")), "multicast"),
    ] {
        let why = refused.unwrap_err().to_string();
        assert!(why.contains(words), "{why}");
    }
}

#[test]
fn restored_master_adopts_blocks_and_avoids_those_of_absent_agents() {
    let mut cluster = Cluster::new(3, "10.0.0.0/24");
    cluster.needs(1, 1, vec![need("vnet1", 1, &[])]);
    let backup = cluster.registry.clone();
    cluster.needs(1, 2, Vec::new());
    cluster.needs(2, 1, vec![need("vnet1", 1, &[])]);
    cluster.needs(1, 3, vec![need("vnet1", 1, &[])]);
    let held = cluster.restore(backup);
    cluster.reregister(3, 3);
    cluster.needs(3, 1, vec![need("vnet1", 1, &[])]);
    for number in [2, 1] {
        cluster.report_held(number, &held);
        let link = LinkId(number);
        assert_eq!(cluster.assignments[&link].networks[0].blocks, held[&link].networks[0].blocks);
    }
}

#[test]
fn restored_master_adopts_networks_unless_their_name_is_in_use_again() {
    let mut cluster = Cluster::new(2, "10.0.0.0/24");
    let backup = cluster.registry.clone();
    cluster.remove("vnet1").unwrap();
    let labels = [("tepui.stack".to_owned(), "shop".to_owned())].into();
    cluster.create(&OverlayNetwork { labels, ..new_network("shop", "10.1.0.0/24") }).unwrap();
    cluster.create(&new_network("bank", "10.2.0.0/24")).unwrap();
    cluster.needs(1, 1, vec![need("shop", 1, &[])]);
    cluster.needs(2, 1, vec![need("bank", 1, &[])]);
    let lost = cluster.registry.networks.clone();
    let held = cluster.restore(backup);
    cluster.report_held(1, &held);
    assert_eq!(cluster.registry.networks["shop"], lost["shop"]);
    assert_ne!(cluster.registry.networks["vnet1"].vni, lost["shop"].vni);

    cluster.create(&new_network("bank", "10.3.0.0/24")).unwrap();
    assert_ne!(cluster.registry.networks["bank"].vni, lost["bank"].vni);
    cluster.needs(1, 10, vec![need("bank", 1, &[])]);
    cluster.report_held(2, &held);
    assert!(cluster.reason(2).contains("former network 'bank'"));
    assert_eq!(cluster.assignments[&LinkId(2)].networks[0].subnet, "", "its containers keep their settings");
}

#[test]
fn removal_recalls_addresses_and_waits_for_them() {
    let mut cluster = Cluster::new(1, "10.0.0.0/24");
    let needs = |sequence, networks| Event::NetworkNeeds {
        link: LinkId(1),
        needs: NetworkNeeds { sequence, networks, ..NetworkNeeds::default() }.into(),
    };
    let removal = |call| Event::Operator {
        call: CallId(call),
        caller: Caller::default(),
        action: OperatorAction::Network(NetworkAction::Remove("vnet1".to_owned())),
    };
    cluster.step(needs(1, vec![need("vnet1", 1, &[])]));
    cluster.step(removal(2));
    assert!(cluster.answers.is_empty() && cluster.assignments[&LinkId(1)].networks[0].is_recalled);
    cluster.now = Moment::ZERO.after(RECALL_TIMEOUT);
    cluster.step(Event::Tick);
    assert!(matches!(cluster.answers.pop(), Some(Err(CallError::Conflict(_)))));
    cluster.step(removal(3));
    cluster.step(needs(2, Vec::new()));
    assert_eq!(cluster.answers, [Ok(())]);
}

#[test]
fn a_path_is_broken_only_while_both_ends_say_so() {
    let endpoint = |number: u64| format!("10.9.0.{number}:4789");
    let report = |cluster: &mut Cluster, number: u64, peers: &[u64], answers_small| {
        let probe =
            |peer: &u64| link::FailedProbe { peer: endpoint(*peer), answers_small, is_encrypted: false };
        let failed_probes = peers.iter().map(probe).collect();
        let needs = NetworkNeeds { endpoint: endpoint(number), failed_probes, ..NetworkNeeds::default() };
        cluster.step(Event::NetworkNeeds { link: LinkId(number), needs: needs.into() });
        paths::problems(&cluster.state)
    };
    let mut cluster = Cluster::new(3, "10.0.0.0/24");

    // Agent 3 reports nothing, as when it restarts.
    assert_eq!(report(&mut cluster, 1, &[2, 3], false), []);
    assert_eq!(report(&mut cluster, 2, &[3], false), []);
    assert_eq!(report(&mut cluster, 2, &[1], true), []);

    let problems = report(&mut cluster, 2, &[1, 3], false);
    assert_eq!(problems.len(), 1);
    assert_eq!(problems[0].subject.name, "a1 (10.9.0.1) to a2 (10.9.0.2)");
    assert!(problems[0].remedy.contains("port 4789/udp"));
    assert_eq!(cluster.assignments[&LinkId(1)].broken_paths, [endpoint(2)]);

    assert_eq!(report(&mut cluster, 2, &[], false), []);
    assert!(cluster.assignments[&LinkId(1)].broken_paths.is_empty());

    report(&mut cluster, 1, &[2], true);
    assert!(report(&mut cluster, 2, &[1], true)[0].remedy.contains("MTU"));
    cluster.reregister(2, 12);
    assert_eq!(paths::problems(&cluster.state), []);
}

#[test]
fn a_stack_is_warned_only_if_its_overlay_crosses_a_broken_path() {
    let mut cluster = Cluster::new(3, "10.0.0.0/24");
    let endpoint = |number: u64| format!("10.9.0.{number}:4789");
    for (number, peer) in [(1, 2), (2, 1)] {
        let failed_probes =
            vec![link::FailedProbe { peer: endpoint(peer), answers_small: false, is_encrypted: false }];
        let needs = NetworkNeeds { endpoint: endpoint(number), failed_probes, ..NetworkNeeds::default() };
        cluster.step(Event::NetworkNeeds { link: LinkId(number), needs: needs.into() });
    }

    for (stack, network, agents) in
        [("shop", "vnet1", [1, 2]), ("blog", "vnet1", [1, 3]), ("wiki", "cni", [1, 2])]
    {
        let label =
            wire::v1::Label { key: model::services::STACK_LABEL.to_owned(), value: Some(stack.to_owned()) };
        let network_infos =
            vec![wire::v1::NetworkInfo { name: Some(network.to_owned()), ..Default::default() }];
        let info = Arc::new(wire::v1::Task {
            labels: Some(wire::v1::Labels { labels: vec![label] }),
            container: Some(Box::new(wire::v1::ContainerInfo { network_infos, ..Default::default() })),
            ..Default::default()
        });
        for number in agents {
            let key =
                TaskKey::new(&model::FrameworkId::new("f"), model::TaskId::new(format!("{stack}{number}")));
            let vacant = cluster.state.tasks.look_up(&key).unwrap_err();
            let launch = LaunchKey { task: key, id: None };
            let task = Task::new(launch, agent_id(number), info.clone(), model::Resources::default());
            cluster.state.tasks.insert_at(vacant, task);
        }
    }

    let problems = paths::problems(&cluster.state);
    let owners: Vec<_> = problems.iter().map(|problem| problem.path.as_deref()).collect();
    assert_eq!(owners, [None, Some("/shop")]);
    assert_eq!(problems[1].cause, "its containers on a1 and a2 can't reach each other");
    assert!(problems[1].addresses.is_empty(), "a cause that the team can't see would hide it");
}
