//! Tests of the bookkeeping of addresses, with a master that answers by hand.

use super::*;

const ENDPOINT: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(192, 0, 2, 1), 4789);

/// The agent's bookkeeping, its containers and the time.
struct Agent {
    networks: Ipam,
    now: Instant,
}

impl Agent {
    fn new() -> Agent {
        let mut agent = Agent { networks: Ipam::new(ENDPOINT), now: Instant::now() };
        assert_eq!(agent.needs().as_deref(), Some(""), "the first message comes without any need");
        agent.answer(&[]);
        agent
    }

    fn request(&mut self, container: &str, network: &str, chosen: Option<&str>) {
        let chosen = chosen.map(|address| address.parse().unwrap());
        self.networks.request(&container.into(), network, chosen);
    }

    /// The addresses of a container in all networks, if none is missing.
    fn addresses(&mut self, container: &str) -> Option<String> {
        let leases = self.networks.assign_addresses(&container.into())?;
        let all = leases.iter().map(|(network, lease)| format!("{network}:{}", lease.address));
        Some(all.collect::<Vec<_>>().join(" "))
    }

    fn release(&mut self, container: &str) {
        assert!(self.networks.release(&container.into(), self.now), "{container}");
    }

    /// The next message to the master: each network with its number of addresses and the chosen ones.
    fn needs(&mut self) -> Option<String> {
        let needs = self.networks.next_needs(self.now)?;
        assert_eq!(needs.endpoint, "192.0.2.1:4789");
        let describe = |need: &link::NetworkNeed| {
            format!("{}:{} {}", need.network, need.addresses, need.chosen.join(" ")).trim().to_owned()
        };
        Some(needs.networks.iter().map(describe).collect::<Vec<_>>().join(", "))
    }

    /// Answers the last message.
    fn answer(&mut self, networks: &[link::NetworkAssignment]) {
        let sequence = self.networks.sent.sequence;
        let networks = networks.to_vec();
        let change =
            self.networks.apply(&link::NetworkAssignments { sequence, networks, ..Default::default() });
        assert_ne!(change, Change::Nothing);
    }
}

/// Blocks such as `8-15` of the subnet 10.0.0.0/24, and chosen addresses.
fn assigned(network: &str, blocks: &[&str], chosen: &[&str]) -> link::NetworkAssignment {
    let block = |block: &&str| {
        let (first, last) = block.split_once('-').unwrap();
        link::AddressBlock { first: format!("10.0.0.{first}"), last: format!("10.0.0.{last}") }
    };
    link::NetworkAssignment {
        network: network.to_owned(),
        vni: 7,
        subnet: "10.0.0.0/24".to_owned(),
        gateway: "10.0.0.1".to_owned(),
        blocks: blocks.iter().map(block).collect(),
        chosen: chosen.iter().map(|address| (*address).to_owned()).collect(),
        peers: vec!["192.0.2.2:4789".to_owned()],
        ..Default::default()
    }
}

fn refused(network: &str, address: &str, reason: &str) -> link::NetworkAssignment {
    let refusal = link::NetworkRefusal { address: address.to_owned(), reason: reason.to_owned() };
    link::NetworkAssignment { refusals: vec![refusal], ..assigned(network, &[], &[]) }
}

#[test]
fn addresses_are_assigned_round_robin() {
    let mut agent = Agent::new();
    agent.request("a", "web", None);
    assert_eq!(agent.addresses("a"), None);
    assert_eq!(agent.needs().as_deref(), Some("web:1"));
    agent.answer(&[assigned("web", &["8-9", "4-5"], &[])]);
    assert_eq!(agent.addresses("a").as_deref(), Some("web:10.0.0.4"));
    assert_eq!(agent.addresses("a").as_deref(), Some("web:10.0.0.4"), "it keeps its address");
    agent.release("a");
    let mut next = |container: &str| {
        agent.request(container, "web", None);
        agent.addresses(container)
    };
    for (container, address) in [("b", 5), ("c", 8), ("d", 9), ("e", 4)] {
        assert_eq!(next(container), Some(format!("web:10.0.0.{address}")));
    }
    assert_eq!(next("f"), None);
    assert_eq!(agent.needs().as_deref(), Some("web:5"));
    agent.release("c");
    assert_eq!(agent.addresses("f").as_deref(), Some("web:10.0.0.8"), "it still belongs to the agent");
}

#[test]
fn address_requests_are_sent_singly_and_only_on_change() {
    let mut agent = Agent::new();
    assert_eq!(agent.needs(), None);
    agent.request("a", "web", None);
    agent.request("a", "db", Some("10.0.0.77"));
    assert_eq!(agent.needs().as_deref(), Some("db:0 10.0.0.77, web:1"));
    agent.request("b", "web", None);
    assert_eq!(agent.needs(), None, "the last message is not answered yet");
    let former = link::NetworkAssignments {
        sequence: 1,
        networks: vec![assigned("web", &["4-5"], &[])],
        ..Default::default()
    };
    assert_eq!(agent.networks.apply(&former), Change::Nothing, "it may name addresses that were given back");
    assert_eq!(agent.networks.apply(&link::NetworkAssignments::default()), Change::Nothing);
    let answer = [assigned("web", &["4-5"], &[]), assigned("db", &[], &["10.0.0.77"])];
    agent.answer(&answer);
    assert_eq!(agent.addresses("a").as_deref(), Some("db:10.0.0.77 web:10.0.0.4"));
    assert_eq!(agent.needs().as_deref(), Some("db:0 10.0.0.77, web:2"));
    agent.answer(&answer);
    assert_eq!(agent.needs(), None);
    // Without a message of its own the master reports other agents.
    agent.answer(&answer);
    assert_eq!(agent.networks.networks(agent.now).map(|network| network.peers.len()).sum::<usize>(), 2);
}

#[test]
fn static_address_in_a_local_block_needs_no_master() {
    let mut agent = Agent::new();
    agent.request("a", "web", None);
    assert_eq!(agent.needs().as_deref(), Some("web:1"));
    agent.answer(&[assigned("web", &["4-9"], &[])]);
    agent.request("b", "web", Some("10.0.0.4"));
    assert_eq!(agent.addresses("a").as_deref(), Some("web:10.0.0.5"), "the other one is spoken for");
    assert_eq!(agent.addresses("b").as_deref(), Some("web:10.0.0.4"));
    assert_eq!(agent.needs().as_deref(), Some("web:2"));
    agent.request("c", "web", Some("10.0.0.4"));
    assert_eq!(agent.addresses("c"), None);
    assert!(agent.networks.explain(&"c".into()).contains("10.0.0.4 of web is in use by another container"));
    agent.release("b");
    assert_eq!(agent.addresses("c").as_deref(), Some("web:10.0.0.4"));
}

#[test]
fn released_address_is_requested_again() {
    let mut agent = Agent::new();
    agent.request("a", "web", Some("10.0.0.77"));
    assert_eq!(agent.needs().as_deref(), Some("web:0 10.0.0.77"));
    agent.answer(&[assigned("web", &[], &["10.0.0.77"])]);
    assert!(agent.addresses("a").is_some());
    agent.release("a");
    assert_eq!(agent.needs().as_deref(), Some("web:0"));
    agent.request("b", "web", Some("10.0.0.77"));
    assert_eq!(agent.addresses("b"), None, "the master may have given it to another agent");
    agent.answer(&[assigned("web", &[], &[])]);
    assert_eq!(agent.needs().as_deref(), Some("web:0 10.0.0.77"));
    agent.answer(&[refused("web", "10.0.0.77", "address 10.0.0.77 of web is in use on host-2")]);
    assert_eq!(agent.addresses("b"), None);
    assert_eq!(agent.networks.explain(&"b".into()), "address 10.0.0.77 of web is in use on host-2");
    // The master tries again by itself.
    agent.answer(&[assigned("web", &[], &["10.0.0.77"])]);
    assert_eq!(agent.addresses("b").as_deref(), Some("web:10.0.0.77"));
}

#[test]
fn unused_network_is_retained_for_a_while() {
    let mut agent = Agent::new();
    agent.request("a", "web", None);
    agent.request("b", "nonsense", None);
    assert_eq!(agent.needs().as_deref(), Some("nonsense:1, web:1"));
    let unknown = link::NetworkAssignment { subnet: String::new(), ..refused("nonsense", "", "unknown") };
    agent.answer(&[assigned("web", &["4-9"], &[]), unknown]);
    assert!(agent.addresses("a").is_some());
    assert_eq!(agent.networks.explain(&"b".into()), "unknown");
    agent.release("a");
    agent.release("b");
    assert_eq!(agent.needs().as_deref(), Some("web:0"), "only the unknown network is left at once");
    agent.answer(&[assigned("web", &["4-9"], &[])]);
    agent.now += ADDRESS_TIMEOUT - Duration::from_secs(1);
    assert_eq!(agent.needs(), None);
    agent.request("c", "web", None);
    assert_eq!(agent.addresses("c").as_deref(), Some("web:10.0.0.5"));
    agent.release("c");
    agent.now += ADDRESS_TIMEOUT;
    assert_eq!(agent.needs().as_deref(), Some(""));
    agent.request("d", "web", None);
    assert_eq!(agent.addresses("d"), None, "the block is given back");
    agent.answer(&[]);
    assert_eq!(agent.needs().as_deref(), Some("web:1"));
    agent.answer(&[assigned("web", &["14-15"], &[])]);
    assert_eq!(agent.addresses("d").as_deref(), Some("web:10.0.0.14"));
    agent.release("d");
    agent.now += IDLE_TIMEOUT - Duration::from_secs(1);
    assert_eq!(agent.networks.networks(agent.now).count(), 1, "its devices are still there");
    agent.now += Duration::from_secs(1);
    assert_eq!(agent.networks.networks(agent.now).count(), 0);
}

#[test]
fn operator_network_shadows_a_cni_network() {
    let mut agent = Agent::new();
    agent.networks.set_cni_networks(vec!["bridged".to_owned(), "web".to_owned()]);
    assert_eq!(agent.needs().as_deref(), Some("bridged:0, web:0"));
    agent.answer(&[link::NetworkAssignment::default(), assigned("web", &[], &[])]);
    let is_cni = |agent: &Agent| ["bridged", "web", "db"].map(|name| agent.networks.is_cni_network(name));
    assert_eq!(is_cni(&agent), [true, false, false]);
    assert_eq!(agent.networks.networks(agent.now).count(), 0);
    agent.request("a", "web", None);
    assert_eq!(agent.needs().as_deref(), Some("bridged:0, web:1"));
    agent.answer(&[]);
    assert_eq!(is_cni(&agent), [true, true, false], "it was removed");
}

#[test]
fn restarted_agent_requests_its_containers_addresses() {
    let mut networks = Ipam::new(ENDPOINT);
    networks.restore(&"a".into(), "web", Ipv4Addr::new(10, 0, 0, 5));
    networks.restore(&"b".into(), "web", Ipv4Addr::new(10, 0, 0, 77));
    let before = [assigned("web", &["4-9"], &["10.0.0.77"]), assigned("left", &["4-9"], &[])];
    networks.restore_assignments(&link::NetworkAssignments {
        sequence: 9,
        networks: before.to_vec(),
        ..Default::default()
    });
    let mut agent = Agent { networks, now: Instant::now() };
    assert_eq!(agent.networks.networks(agent.now).count(), 1);
    agent.request("c", "web", None);
    assert_eq!(agent.addresses("c").as_deref(), Some("web:10.0.0.4"));
    assert_eq!(agent.needs().as_deref(), Some("web:2 10.0.0.77"));
    agent.answer(&before);
    ["a", "b"].iter().for_each(|container| agent.release(container));
    agent.networks.forget_idle();
    assert_eq!(agent.networks.networks(agent.now).count(), 1);
    agent.release("c");
    agent.networks.forget_idle();
    assert_eq!(agent.networks.networks(agent.now).count(), 0);
}

#[test]
fn idle_network_gives_its_devices_up_to_a_successor_with_its_vni() {
    let mut agent = Agent::new();
    for name in ["deleted", "successor"] {
        agent.request("c", name, None);
        agent.needs().unwrap();
        agent.answer(&[assigned(name, &["8-15"], &[])]);
        agent.addresses("c").unwrap();
        agent.release("c");
        agent.now += ADDRESS_TIMEOUT;
    }
    let names: Vec<_> = agent.networks.networks(agent.now).map(|network| network.name.as_str()).collect();
    assert_eq!(names, ["successor"]);
}

#[test]
fn recalled_addresses_are_given_back_only_without_containers() {
    let mut agent = Agent::new();
    let recalled = [link::NetworkAssignment { is_recalled: true, ..assigned("web", &["4-9"], &[]) }];
    agent.request("a", "web", None);
    agent.needs().unwrap();
    agent.answer(&recalled);
    assert_eq!(agent.needs(), None);
    agent.release("a");
    assert_eq!(agent.needs().as_deref(), Some("web:0"));
    agent.answer(&recalled);
    assert_eq!(agent.needs().as_deref(), Some(""));
    agent.request("b", "web", None);
    assert_eq!(agent.addresses("b"), None);
}

#[test]
fn usual_address_is_waived_only_if_another_has_it() {
    let mut agent = Agent::new();
    let waived = |agent: &mut Agent, container: &str| {
        agent.networks.waive(&container.into(), "web");
        agent.needs()
    };
    agent.request("a", "web", Some("10.0.0.77"));
    assert_eq!(waived(&mut agent, "a").as_deref(), Some("web:0 10.0.0.77"), "the master is only slow");
    agent.answer(&[refused("web", "10.0.0.77", "another agent has it")]);
    assert_eq!(waived(&mut agent, "a").as_deref(), Some("web:1"));
    agent.answer(&[assigned("web", &["4-5"], &["10.0.0.78"])]);
    assert_eq!(agent.addresses("a").as_deref(), Some("web:10.0.0.4"));

    agent.request("b", "web", Some("10.0.0.78"));
    assert_eq!(agent.addresses("b").as_deref(), Some("web:10.0.0.78"));
    agent.request("c", "web", Some("10.0.0.78"));
    assert_eq!(agent.addresses("c"), None);
    waived(&mut agent, "c");
    assert_eq!(agent.addresses("c").as_deref(), Some("web:10.0.0.5"));
}
