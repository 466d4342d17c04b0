//! Tests of complete allocator rounds.

use std::sync::Arc;

use model::Milli;
use model::random::SeededRng;
use wire::v1;

use super::*;

const INTERVAL: Duration = Duration::from_secs(1);
const TEN: &str = "cpus:10;mem:10000";

fn at(millis: i64) -> Instant {
    Instant::from_micros(millis * 1000)
}

fn of(text: &str) -> Resources {
    model::resources::parse(text, &Role::star()).unwrap()
}

fn role(name: &str) -> Role {
    Role::new(name).unwrap()
}

fn amounts(text: &str) -> Vec<(&str, Milli)> {
    let parts = text.split(';').filter_map(|part| part.split_once(':'));
    parts.map(|(name, value)| (name, Milli::from_f64(value.parse().unwrap()).unwrap())).collect()
}

/// An allocator with the agents' resources. Each framework has the name of its role, unless the test gives one.
struct Cluster {
    allocator: Allocator,
    /// Description, total and free resources.
    agents: BTreeMap<AgentId, (Arc<v1::AgentInfo>, Resources, Resources)>,
    offers: Vec<Grant>,
    random: SeededRng,
    now: Instant,
}

impl Cluster {
    fn new(agents: &[(&str, &str)]) -> Cluster {
        Cluster::with(AllocatorSettings::default(), agents)
    }

    fn with(settings: AllocatorSettings, agents: &[(&str, &str)]) -> Cluster {
        let (allocator, random) = (Allocator::new(at(0), INTERVAL, settings), SeededRng::new(1));
        let mut cluster =
            Cluster { allocator, agents: BTreeMap::new(), offers: Vec::new(), random, now: at(0) };
        agents.iter().for_each(|(name, total)| cluster.add_agent(name, total, ""));
        cluster
    }

    fn add_agent(&mut self, name: &str, total: &str, attributes: &str) {
        let attributes = model::attributes::parse(attributes).unwrap();
        let info = v1::AgentInfo { hostname: name.to_owned(), attributes, ..Default::default() };
        self.agents.insert(name.into(), (Arc::new(info), of(total), of(total)));
        self.update(&name.into());
    }

    fn update(&mut self, agent: &AgentId) {
        let (info, total, free) = &self.agents[agent];
        self.allocator.set_agent(AgentState {
            id: agent,
            info: info.clone(),
            total,
            free: Some(free.clone()),
            is_remote: false,
            is_low_on_disk: false,
        });
    }

    fn open(&mut self, roles: &[&str]) {
        roles.iter().for_each(|name| self.open_with(name, name, &OfferRequirements::default()));
    }

    fn open_with(&mut self, framework: &str, name: &str, requirements: &OfferRequirements) {
        self.allocator.set_framework(&framework.into(), requirements, &[role(name)], &[]);
    }

    fn quota(&mut self, name: &str, guarantee: &str, limit: &str) {
        let guarantee = Quantities::default().with(amounts(guarantee));
        let quota = Quota { guarantee, limit: Quantities::unlimited().with(amounts(limit)) };
        self.allocator.configure_role(&role(name), 1.0, quota);
    }

    /// Runs a round, and returns its offers.
    fn round(&mut self) -> Vec<String> {
        let mut texts = Vec::new();
        for grant in self.allocator.round(self.now, &mut self.random) {
            let resources = grant.resources.allocated_to(None);
            assert!(self.agents.get_mut(&grant.agent).unwrap().2.try_subtract(&resources), "{grant:?}");
            texts.push(format!("{} {} {resources}", grant.agent, grant.framework));
            self.offers.push(grant);
        }
        texts.sort();
        texts
    }

    /// Returns the offers of a framework, with a filter if `until` is given.
    fn decline(&mut self, framework: &str, until: Option<Instant>) {
        let (declined, others) =
            self.offers.drain(..).partition(|offer| offer.framework.as_str() == framework);
        self.offers = others;
        for offer in declined as Vec<Grant> {
            self.allocator.release(&offer.framework, &offer.resources);
            until.into_iter().for_each(|until| self.allocator.refuse(&offer, until));
            self.agents.get_mut(&offer.agent).unwrap().2.add(&offer.resources.allocated_to(None));
            self.update(&offer.agent);
        }
    }

    fn count(&self, framework: &str) -> usize {
        self.offers.iter().filter(|offer| offer.framework.as_str() == framework).count()
    }

    fn obstacle(&self, agent: &str, name: &str) -> Obstacle {
        self.allocator.obstacle(&agent.into(), &name.into(), &role(name), self.now)
    }
}

fn many(count: usize, total: &str) -> Cluster {
    let mut cluster = Cluster::new(&[]);
    (0..count).for_each(|number| cluster.add_agent(&format!("a{number}"), total, ""));
    cluster
}

#[test]
fn the_smallest_dominant_share_comes_first() {
    for (excluded, first) in [("", "g"), ("cpus", "f")] {
        let settings =
            AllocatorSettings { excluded_from_shares: vec![excluded.to_owned()], ..Default::default() };
        let mut cluster = Cluster::with(settings, &[("a", "cpus:12;mem:300")]);
        for (framework, held) in [("f", "cpus:4;mem:1"), ("g", "cpus:0.5;mem:50")] {
            cluster.allocator.hold(&framework.into(), &of(held).allocated_to(Some(&Role::star())));
            cluster.open_with(framework, "*", &OfferRequirements::default());
        }
        assert_eq!(cluster.round(), [format!("a {first} cpus:12; mem:300")]);
    }
}

#[test]
fn frameworks_with_equal_shares_alternate_including_new_ones() {
    let mut cluster = many(1, TEN);
    cluster.open(&["f"]);
    let mut turns = String::new();
    for turn in 0..7 {
        if turn == 3 {
            cluster.open(&["g"]);
        }
        cluster.round();
        let framework = cluster.offers[0].framework.to_string();
        cluster.decline(&framework, None);
        turns += &framework;
    }
    assert_eq!(turns, "fffgfgf");
}

#[test]
fn role_tree_is_weighted_at_each_level() {
    let mut cluster = many(24, TEN);
    cluster.allocator.configure_role(&role("eng"), 2.0, Quota::default());
    cluster.allocator.configure_role(&role("eng/b"), 2.0, Quota::default());
    cluster.open(&["eng", "eng/a", "eng/b", "ops"]);
    cluster.round();
    assert_eq!(["eng", "eng/a", "eng/b", "ops"].map(|name| cluster.count(name)), [4, 4, 8, 8]);
}

#[test]
fn unsuitable_resources_go_to_the_next_framework() {
    let mut cluster =
        Cluster::new(&[("a", "cpus:1;cpus(web):2;mem:64;gpus:1"), ("b", "cpus(ads):1;mem(ads):64")]);
    cluster.open(&["ads", "web"]);
    assert_eq!(
        [cluster.obstacle("a", "ads"), cluster.obstacle("b", "web")],
        [Obstacle::Gpus, Obstacle::Reserved(vec![role("ads")])]
    );
    let capabilities = Capabilities { gpus: true, ..Capabilities::default() };
    cluster.open_with("f", "web/shop", &OfferRequirements { capabilities, ..Default::default() });
    assert_eq!(
        cluster.round(),
        ["a f cpus:1; cpus(web):2; mem:64; gpus:1", "b ads cpus(ads):1; mem(ads):64"]
    );
}

#[test]
fn allocation_considers_only_changed_agents() {
    let mut cluster = many(200, "cpus:4");
    assert!(cluster.round().is_empty());
    cluster.open(&["f"]);
    assert!(cluster.allocator.is_urgent());
    assert_eq!(cluster.round().len(), 200);
    cluster.decline("f", Some(at(9000)));
    assert!(cluster.round().is_empty());
    cluster.add_agent("new", "cpus:4", "");
    cluster.allocator.plan_batch(at(1500));
    assert_eq!(cluster.allocator.next_batch(), Some(at(2000)));
    assert_eq!((cluster.round().len(), cluster.allocator.visited_agents), (1, 1));
    assert_eq!((cluster.round().len(), cluster.allocator.visited_agents), (0, 0));
}

#[test]
fn declined_resources_are_reoffered_on_filter_expiry_or_growth() {
    let mut cluster = Cluster::new(&[("a", "cpus:4"), ("b", "cpus:4"), ("c", "cpus:4")]);
    cluster.open(&["f"]);
    cluster.round();
    cluster.decline("f", Some(at(2500)));
    cluster.add_agent("b", "cpus:5", "");
    cluster.add_agent("c", "cpus:3", "");
    assert_eq!(cluster.round(), ["b f cpus:5"]);
    assert_eq!(cluster.obstacle("a", "f"), Obstacle::Declined(at(2500)));
    assert_eq!(cluster.allocator.next_batch(), Some(at(3000)));
    cluster.now = at(3000);
    assert_eq!(cluster.round(), ["a f cpus:4", "c f cpus:3"]);
}

#[test]
fn lower_minimums_apply_only_to_their_framework() {
    let mut cluster = Cluster::new(&[("a", "cpus:0.001;disk:500"), ("b", "disk:50"), ("c", "ports:[1-3]")]);
    cluster.open(&["f"]);
    assert!(cluster.round().is_empty());
    assert!(matches!(cluster.obstacle("a", "f"), Obstacle::Minimum(..)));
    let minimums = [(role("g"), Minimum::new([amounts("disk:100"), amounts("ports:3")]))].into();
    cluster.open_with("g", "g", &OfferRequirements { minimums, ..Default::default() });
    assert_eq!(cluster.round(), ["a g cpus:0.001; disk:500", "c g ports:[1-3]"]);
    cluster.decline("g", None);
    assert_eq!(cluster.round().len(), 2);
}

/// The offers of one agent with these quotas, as role, guarantee and limit, to frameworks of these roles.
fn offers(total: &str, quotas: &[(&str, &str, &str)], roles: &[&str]) -> Vec<String> {
    let mut cluster = Cluster::new(&[("a", total)]);
    quotas.iter().for_each(|(name, guarantee, limit)| cluster.quota(name, guarantee, limit));
    cluster.open(roles);
    cluster.round().into_iter().map(|offer| offer[2..].to_owned()).collect()
}

#[test]
fn quota_guarantees_withhold_resources() {
    let both = ["r1", "r2"];
    assert_eq!(
        offers(TEN, &[("r1", "cpus:3", ""), ("r2", "cpus:3", "")], &both),
        ["r1 cpus:7; mem:10000", "r2 cpus:3"]
    );
    assert_eq!(
        offers(TEN, &[("r1", "cpus:3", ""), ("r2", "mem:4000", "")], &both),
        ["r1 cpus:10; mem:6000", "r2 mem:4000"]
    );
    assert_eq!(offers("cpus:4", &[("r2", "cpus:3", "")], &["r1"]), ["r1 cpus:1"]);
    assert_eq!(
        offers("cpus:10", &[("r1", "cpus:8", ""), ("r2", "cpus:8", "")], &["r1", "r3"]),
        ["r1 cpus:8"]
    );
    assert_eq!(offers(TEN, &[("r1", "gpus:1", "")], &["r0", "r1"]), ["r0 cpus:10; mem:10000"]);
    assert_eq!(offers("cpus:1;fpga:4", &[("r2", "fpga:3", "")], &["r1"]), ["r1 cpus:1; fpga:1"]);
}

#[test]
fn quota_limits_are_enforced_including_reservations() {
    assert_eq!(
        offers(TEN, &[("r1", "cpus:3", "cpus:3")], &["r1", "r2"]),
        ["r1 cpus:3; mem:10000", "r2 cpus:7"]
    );
    assert_eq!(offers("cpus:7;cpus(r1):3", &[("r1", "", "cpus:4")], &["r1"]), ["r1 cpus:1; cpus(r1):3"]);
    assert_eq!(offers("cpus:7;cpus(r2):3", &[("r2", "cpus:4", "")], &["r1"]), ["r1 cpus:6"]);
    assert_eq!(
        offers("cpus:2;mem:64;cpus(r1):2", &[("r1", "", "cpus:1;mem:0")], &["r1/a"]),
        ["r1/a cpus(r1):2"]
    );
}

#[test]
fn quota_covers_subroles_and_guarantees_nest() {
    assert_eq!(offers("cpus:10", &[("eng", "", "cpus:4")], &["eng/a", "eng/b"]), ["eng/a cpus:4"]);
    let nested = [("eng", "cpus:6", "cpus:8"), ("eng/b", "cpus:4", "")];
    assert_eq!(offers("cpus:10", &nested, &["eng/a", "ops"]), ["eng/a cpus:4", "ops cpus:2"]);
}

#[test]
fn agents_withheld_by_quota_are_offered_when_it_is_relaxed() {
    let mut cluster = many(3, "cpus:4");
    cluster.quota("f", "", "cpus:1;mem:0");
    cluster.open(&["f"]);
    assert_eq!(cluster.round().len(), 1);
    assert_eq!((cluster.round().len(), cluster.allocator.visited_agents), (0, 0));
    assert!(matches!(cluster.obstacle("a1", "f"), Obstacle::Limit { name, .. } if name == "cpus"));
    for _ in 0..3 {
        cluster.decline("f", Some(at(60_000)));
        cluster.round();
    }
    // The framework has declined the little that its limit allowed, and not the whole agents.
    assert!(cluster.offers.is_empty());
    cluster.quota("f", "", "");
    assert_eq!(cluster.round(), ["a0 f cpus:4", "a1 f cpus:4", "a2 f cpus:4"]);
}

#[test]
fn unrecovered_agents_count_against_quota_limits() {
    let mut cluster = many(1, "cpus:10");
    cluster.allocator.add_missing_agent(&"away".into(), &of("cpus:4"));
    cluster.quota("f", "", "cpus:5");
    cluster.open(&["f"]);
    assert_eq!(cluster.round(), ["a0 f cpus:1"]);
    cluster.allocator.remove_missing_agent(&"away".into());
    assert_eq!(cluster.round(), ["a0 f cpus:4"]);
}

#[test]
fn offers_exceeding_a_new_quota_are_detected() {
    for (quotas, is_excess) in [
        (vec![("ops", "cpus:1", "")], true),
        (vec![("ops", "gpus:1", ""), ("eng", "", "cpus:4")], false),
        (vec![("eng", "", "cpus:3")], true),
        (vec![("eng", "cpus:4", ""), ("ops", "cpus:4", "")], false),
        (vec![("eng", "cpus:4", "cpus:4"), ("eng/b", "cpus:1", "")], true),
    ] {
        let mut cluster = many(1, "cpus:4");
        cluster.open(&["eng/a"]);
        cluster.round();
        assert!(!cluster.allocator.must_check_offers());
        quotas.iter().for_each(|(name, guarantee, limit)| cluster.quota(name, guarantee, limit));
        assert!(cluster.allocator.must_check_offers());
        assert_eq!(
            cluster.allocator.is_excess(&role("eng/a"), &cluster.offers[0].resources),
            is_excess,
            "{quotas:?}"
        );
    }
}

#[test]
fn unused_roles_are_removed() {
    let mut cluster = Cluster::new(&[("a", "cpus:4;cpus(db/x):1")]);
    cluster.quota("q/r", "", "cpus:1");
    cluster.open(&["eng/a/b"]);
    cluster.round();
    cluster.allocator.deactivate_framework(&"eng/a/b".into());
    assert_eq!(cluster.allocator.roles.names.len(), 7);
    cluster.decline("eng/a/b", Some(at(5000)));
    cluster.quota("q/r", "", "");
    cluster.allocator.remove_agent(&"a".into());
    assert!(cluster.allocator.roles.names.is_empty() && cluster.allocator.roles.frameworks.is_empty());
}

#[test]
fn constraints_select_agents() {
    let constraint = |selector: &str, predicate: &str| {
        format!(r#"{{"selector":{{{selector}}},"predicate":{{{predicate}}}}}"#)
    };
    let rack = |predicate: &str| constraint(r#""attribute_name":"rack""#, predicate);
    let host = constraint(r#""pseudoattribute_type":"HOSTNAME""#, r#""text_matches":{"regex":"[ac]"}"#);
    for (groups, expected) in [
        (vec![rack(r#""exists":{}"#)], "abd"),
        (vec![rack(r#""not_exists":{}"#)], "c"),
        (vec![rack(r#""text_equals":{"value":"r1"}"#)], "ad"),
        (vec![rack(r#""text_not_equals":{"value":"r1"}"#)], "bcd"),
        (vec![rack(r#""text_matches":{"regex":"r"}"#)], "d"),
        (vec![rack(r#""text_not_matches":{"regex":"r."}"#)], "cd"),
        (vec![constraint(r#""pseudoattribute_type":"ZONE""#, r#""exists":{}"#)], ""),
        (vec![format!("{},{host}", rack(r#""exists":{}"#))], "a"),
        (vec![rack(r#""text_equals":{"value":"r2"}"#), host], "abcd"),
    ] {
        let mut cluster = Cluster::new(&[]);
        for (name, attributes) in [("a", "rack:r1"), ("b", "rack:r2;rack:r1"), ("c", ""), ("d", "rack:7")] {
            cluster.add_agent(name, "cpus:1", attributes);
        }
        let groups: Vec<String> =
            groups.iter().map(|all| format!(r#"{{"attribute_constraints":[{all}]}}"#)).collect();
        let json = format!(r#"{{"role_constraints":{{"f":{{"groups":[{}]}}}}}}"#, groups.join(","));
        let constraints = parse_constraints(&wire::json::from_slice(json.as_bytes()).unwrap(), 100).unwrap();
        let requirements = OfferRequirements { constraints, ..Default::default() };
        cluster.open_with("f", "f", &requirements);
        assert_eq!(cluster.round().iter().map(|offer| &offer[..1]).collect::<String>(), expected, "{json}");
        // They don't apply to other roles.
        cluster.open_with("f", "other", &requirements);
        assert_eq!(cluster.round().len(), 4 - expected.len());
    }
}

mod properties {
    use proptest::prelude::*;

    use super::*;

    const ROLES: [&str; 6] = ["a", "a/x", "a/y", "b", "b/x/y", "c"];

    proptest! {
        /// After any history, a round passes no limit and leaves nothing that a framework could be offered.
        #[test]
        fn allocation_rounds_miss_no_possible_offer(steps in proptest::collection::vec((0u8..9, 0usize..6, 0u32..8, 0u32..8), 1..60)) {
            let mut cluster = Cluster::new(&[]);
            let mut limits = BTreeMap::new();
            for (number, (kind, which, first, second)) in steps.into_iter().enumerate() {
                let name = ROLES[which];
                match kind {
                    0 => cluster.add_agent(&format!("n{number}"), &format!("cpus:{first};mem:{};disk:9", second * 20), ""),
                    1 => cluster.add_agent(&format!("n{number}"), &format!("cpus:{first};cpus({name}):{second}"), ""),
                    2 => cluster.open(&[name]),
                    3 => {
                        let minimums = [(role(name), Minimum::new([amounts(["disk:1", "cpus:3"][first as usize % 2])]))].into();
                        cluster.open_with(name, name, &OfferRequirements { minimums, ..Default::default() });
                    }
                    4 => {
                        let limit = [format!("cpus:{}", first + second), format!("cpus:{};mem:40", first + second), String::new()];
                        let limit = &limit[number % 3];
                        cluster.quota(name, &format!("cpus:{first}"), limit);
                        limits.insert(name, Quantities::unlimited().with(amounts(limit)));
                    }
                    5 => cluster.decline(name, None),
                    6 => cluster.decline(name, Some(cluster.now + INTERVAL * first)),
                    7 => cluster.allocator.suppress_role(&name.into(), &role(name)),
                    _ => cluster.allocator.revive_role(&name.into(), &role(name)),
                }
                if second % 3 == 0 {
                    continue;
                }
                cluster.now = cluster.now + INTERVAL;
                let before = ROLES.map(|name| cluster.allocator.consumed(&role(name)));
                cluster.round();
                for (name, before) in ROLES.into_iter().zip(before) {
                    let most = limits.get(name).cloned().unwrap_or_else(Quantities::unlimited).at_least(&before);
                    prop_assert!(cluster.allocator.consumed(&role(name)).fits_in(&most), "{name}");
                    for agent in cluster.agents.keys() {
                        let obstacle = cluster.obstacle(agent.as_str(), name);
                        prop_assert!(!matches!(obstacle, Obstacle::None(_)), "{name} on {agent}: {obstacle:?}");
                    }
                }
            }
        }
    }
}

#[test]
fn early_allocation_covers_only_agents_with_finished_tasks() {
    let mut cluster = Cluster::new(&[("ended", TEN), ("declined", TEN)]);
    cluster.open(&["a"]);
    assert_eq!(cluster.round().len(), 2);
    cluster.decline("a", None);
    cluster.allocator.plan_early_round(&"ended".into(), at(100));
    cluster.allocator.plan_early_round(&"ended".into(), at(105));
    cluster.allocator.plan_batch(at(105));
    assert_eq!(cluster.allocator.next_early_round(), Some(at(110)));
    let early = cluster.allocator.early_round(at(110), &mut cluster.random);
    assert_eq!(early.iter().map(|grant| grant.agent.as_str()).collect::<Vec<_>>(), ["ended"]);
    assert_eq!(
        (cluster.allocator.next_early_round(), cluster.allocator.next_batch()),
        (None, Some(at(1000)))
    );
    assert_eq!(cluster.round(), ["declined a cpus:10; mem:10000"]);
}
