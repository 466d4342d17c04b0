//! Tests that names follow the events of masters.

use std::collections::BTreeMap;

use discovery::logic::Snapshot;
use discovery::{Agent, Discovery, DiscoveryPort, Framework, Task, TaskKey};
use model::endpoints::{Endpoint, EndpointStatus};
use model::{AgentId, FrameworkId, TaskState};
use proptest::prelude::*;

use super::*;
use crate::logic::fixture;
use crate::logic::zone::Data;

const LEADER: &str = "10.0.0.100:5050";

fn at(seconds: i64) -> Moment {
    Moment::from_micros(seconds * 1_000_000)
}

fn new() -> State {
    with_masters(&[])
}

fn with_masters(masters: &[&str]) -> State {
    State::new(Rules { masters: masters.iter().map(|host| (*host).to_owned()).collect(), ..fixture::rules() })
}

fn agent(number: u8) -> (AgentId, Agent) {
    (format!("M-S{number}").as_str().into(), Agent { address: ([10, 0, 0, number], 5051).into() })
}

fn framework(name: &str) -> (FrameworkId, Framework) {
    let host = "10.0.0.200".to_owned();
    (name.into(), Framework { name: name.to_owned(), host, port: Some(8080), ..Framework::default() })
}

fn task(id: &str, on: u8) -> (TaskKey, Task) {
    let task = Task { agent: agent(on).0, ..fixture::task(id.split('.').next().unwrap_or_default()) };
    (("marathon".into(), id.into()), task)
}

fn snapshot(agents: &[u8], tasks: &[(&str, u8)], recovered: &[u8]) -> Event {
    let state = Snapshot {
        agents: agents.iter().map(|number| agent(*number)).collect(),
        frameworks: if tasks.is_empty() { Vec::new() } else { vec![framework("marathon")] },
        tasks: tasks.iter().map(|(id, on)| task(id, *on)).collect(),
        recovered: recovered.iter().map(|number| agent(*number).0).collect(),
    };
    Event::Subscribed { leader: LEADER.parse().unwrap(), state: Box::new(state) }
}

fn added(agent: (AgentId, Agent)) -> Event {
    Event::AgentAdded(agent.0, agent.1)
}

fn changed(id: &str, state: TaskState) -> Event {
    Event::TaskUpdated { task: ("marathon".into(), id.into()), state, addresses: None, is_healthy: None }
}

/// The last bytes of a name's addresses.
fn ips(state: &State, name: &str) -> Vec<u8> {
    let node = state.directory().zone().get(name);
    let last = |data: &Data| match data {
        Data::Address(IpAddr::V4(address)) => Some(address.octets()[3]),
        _ => None,
    };
    node.into_iter().flat_map(|node| node.records().filter_map(last).collect::<Vec<_>>()).collect()
}

const WEB: &str = "web.marathon.mesos.";

#[test]
fn dns_records_track_task_changes() {
    let mut state = new();
    assert_eq!((state.directory().is_known(), ips(&state, "ns1.mesos.")), (false, vec![53]));
    state.step(at(9), snapshot(&[1, 2], &[("web.1", 1)], &[]));
    assert!(state.directory().is_known());
    assert_eq!((ips(&state, "leader.mesos."), ips(&state, "slave.mesos.")), (vec![100], vec![1, 2]));
    assert_eq!((ips(&state, "marathon.mesos."), ips(&state, WEB)), (vec![200], vec![1]));
    let (key, second) = task("web.2", 2);
    state.step(at(10), Event::TaskAdded(key, Task { is_running: false, ..second }));
    assert_eq!(ips(&state, WEB), [1]);
    for (state_of_task, expected) in [
        (TaskState::Running, &[1, 2][..]),
        (TaskState::Killing, &[1]),
        (TaskState::Running, &[1, 2]),
        (TaskState::Unreachable, &[1]),
        (TaskState::Running, &[1, 2]),
        (TaskState::Lost, &[1]),
        (TaskState::Running, &[1, 2]),
        (TaskState::Finished, &[1]),
        // The task has ended; later states don't bring it back.
        (TaskState::Running, &[1]),
    ] {
        state.step(at(11), changed("web.2", state_of_task));
        assert_eq!(ips(&state, WEB), expected, "{state_of_task:?}");
    }
    state.step(at(12), Event::FrameworkRemoved("marathon".into()));
    assert!(ips(&state, WEB).is_empty() && ips(&state, "marathon.mesos.").is_empty());
    assert_eq!((state.directory().serial(), state.next_wakeup()), (12, None));
}

fn published(number: u8, status: EndpointStatus) -> Event {
    let (key, task) = task(&format!("web.{number}"), number);
    let published = Some(Endpoint::new(status, [10, 0, 0, number].into()));
    Event::TaskAdded(key, Task { published, ..task })
}

#[test]
fn names_resolve_to_the_best_endpoints() {
    use EndpointStatus::{Down, Draining, NotReady, Ready, Silent, Unreachable};
    let mut state = new();
    state.step(at(0), snapshot(&[], &[("web.1", 1)], &[]));
    for (first, second, expected) in [
        (Ready, Ready, &[1, 2][..]),
        (Ready, NotReady, &[1]),
        (Silent, Ready, &[2]),
        (Silent, Silent, &[1, 2]),
        (Unreachable, Unreachable, &[1, 2]),
        (NotReady, Draining, &[1]),
        (Down, Draining, &[]),
    ] {
        state.apply(at(1), [published(1, first), published(2, second)]);
        assert_eq!(ips(&state, WEB), expected, "{first:?} {second:?}");
    }
}

#[test]
fn host_that_fails_during_failover_is_removed_from_answers() {
    let mut state = new();
    state.step(at(0), snapshot(&[1, 2], &[("web.1", 1)], &[]));
    state.apply(at(0), [published(1, EndpointStatus::Ready), published(2, EndpointStatus::Ready)]);
    state.apply(at(1), [snapshot(&[], &[], &[1, 2]), added(agent(1)), published(1, EndpointStatus::Ready)]);
    state.step(at(5), Event::Timer);
    assert_eq!((ips(&state, WEB), state.next_wakeup()), (vec![1, 2], Some(at(9).instant)));
    state.step(at(9), Event::Timer);
    assert_eq!(ips(&state, WEB), [1]);
}

#[test]
fn task_records_require_their_agent_and_framework() {
    let mut state = new();
    state.step(at(0), snapshot(&[1], &[("web.1", 1)], &[]));
    state.step(at(0), Event::AgentRemoved(agent(1).0));
    assert!(ips(&state, WEB).is_empty() && ips(&state, "slave.mesos.").is_empty());
    let moved = Agent { address: "10.0.0.7:5051".parse().unwrap() };
    state.step(at(0), Event::AgentAdded(agent(1).0, moved));
    assert_eq!(ips(&state, WEB), [7]);
    let renamed = Framework { name: "other".to_owned(), ..framework("marathon").1 };
    state.step(at(0), Event::FrameworkAdded("marathon".into(), renamed));
    assert_eq!((ips(&state, WEB), ips(&state, "web.other.mesos.")), (Vec::new(), vec![7]));
}

/// All tasks of Marathon's pods have the name of their pod, and each has the ports of its own endpoints.
#[test]
fn containers_of_a_pod_share_its_name() {
    let mut state = new();
    state.step(at(0), snapshot(&[1], &[("other.1", 1)], &[]));
    let (name, protocol) = ("http".to_owned(), "tcp".to_owned());
    let port = DiscoveryPort { name, number: 31_000, protocol, is_on_host: true, labels: BTreeMap::new() };
    for (container, ports) in [("server", vec![port]), ("writer", Vec::new())] {
        let (key, plain) = task(&format!("web.instance-1.{container}"), 1);
        let discovery = Some(Discovery { name: "web".to_owned(), ports });
        state.step(at(0), Event::TaskAdded(key, Task { name: container.to_owned(), discovery, ..plain }));
    }
    let endpoints = |state: &State| {
        let node = state.directory().zone().get("_http._web._tcp.marathon.mesos.");
        node.map_or(0, |node| node.srv().len())
    };
    assert_eq!((ips(&state, WEB), endpoints(&state)), (vec![1], 1));
    state.step(at(1), changed("web.instance-1.writer", TaskState::Finished));
    assert_eq!((ips(&state, WEB), endpoints(&state)), (vec![1], 1));
    state.step(at(1), changed("web.instance-1.server", TaskState::Failed));
    assert_eq!((ips(&state, WEB), endpoints(&state)), (Vec::new(), 0));
}

#[test]
fn framework_hosts_can_be_given_by_hostname() {
    let mut state = new();
    state.step(at(0), snapshot(&[], &[], &[]));
    let (name, host) = ("a".to_owned(), "m1.example".to_owned());
    let framework = Framework { name, host, ..Framework::default() };
    state.step(at(0), Event::FrameworkAdded("A".into(), framework));
    assert!(state.hosts().into_iter().eq(["m1.example"]) && ips(&state, "a.mesos.").is_empty());
    state.set_host(at(0), "m1.example".to_owned(), vec![[10, 0, 0, 8].into()]);
    assert_eq!(ips(&state, "a.mesos."), [8]);
}

#[test]
fn masters_can_be_given_by_hostname() {
    let mut state = with_masters(&["m1.example", "10.0.0.100"]);
    assert!(state.hosts().into_iter().eq(["m1.example"]));
    state.step(at(0), snapshot(&[], &[], &[]));
    assert_eq!((ips(&state, "master0.mesos."), ips(&state, "master1.mesos.")), (vec![], vec![100]));
    state.set_host(at(0), "m1.example".to_owned(), vec![[10, 0, 0, 8].into()]);
    assert_eq!((ips(&state, "master0.mesos."), ips(&state, "master1.mesos.")), (vec![8], vec![100]));
}

#[test]
fn masters_in_the_election_are_numbered_after_the_listed_ones() {
    let numbered = |state: &State| [0, 1, 2].map(|number| ips(state, &format!("master{number}.mesos.")));
    let mut state = with_masters(&["10.0.0.8"]);
    state.set_candidates(at(0), ["10.0.0.100", "10.0.0.8", "m3.example"].map(str::to_owned).into());
    state.step(at(0), snapshot(&[], &[], &[]));
    assert!(state.hosts().into_iter().eq(["m3.example"]));
    state.set_host(at(0), "m3.example".to_owned(), vec![[10, 0, 0, 9].into()]);
    assert_eq!(numbered(&state), [vec![8], vec![100], vec![9]]);
    assert_eq!(ips(&state, "master.mesos."), [8, 9, 100]);

    state.set_candidates(at(1), vec!["10.0.0.100".to_owned()]);
    assert_eq!(numbered(&state), [vec![8], vec![100], vec![]]);
    assert_eq!(ips(&state, "master.mesos."), [8, 100]);
}

/// A new leader knows at first only the ids of the agents.
#[test]
fn records_are_kept_while_a_new_leader_waits_for_agents() {
    let mut state = new();
    state.step(at(0), snapshot(&[1, 2, 3], &[("web.1", 1), ("web.2", 2), ("web.3", 3)], &[]));
    state.step(at(1), snapshot(&[], &[], &[1, 2]));
    assert_eq!((ips(&state, WEB), ips(&state, "slave.mesos.")), (vec![1, 2], vec![1, 2]));
    assert_eq!(state.next_wakeup(), None);
    // The event for an agent comes before those for its tasks.
    state.step(at(10), added(agent(1)));
    assert_eq!(ips(&state, WEB), [1, 2]);
    let (id, framework) = framework("marathon");
    state.step(at(10), Event::FrameworkAdded(id, framework));
    let (key, first) = task("web.1", 1);
    state.step(at(10), Event::TaskAdded(key, first));
    assert_eq!(state.next_wakeup(), Some(at(13).instant));
    state.step(at(13), Event::Timer);
    assert_eq!((ips(&state, WEB), state.next_wakeup()), (vec![1, 2], None));
    // The other agent never came back, so the leader has given it up.
    state.step(at(600), Event::AgentsRecovered(BTreeSet::new()));
    assert_eq!(ips(&state, WEB), [1, 2]);
    state.step(at(603), Event::Timer);
    assert_eq!((ips(&state, WEB), ips(&state, "slave.mesos.")), (vec![1], vec![1]));
}

#[test]
fn task_that_exited_during_failover_loses_its_records() {
    let mut state = new();
    state.step(at(0), snapshot(&[1], &[("web.1", 1)], &[]));
    state.step(at(1), snapshot(&[], &[], &[1]));
    state.step(at(2), added(agent(1)));
    state.step(at(5), Event::Timer);
    assert!(ips(&state, WEB).is_empty() && ips(&state, "marathon.mesos.").is_empty());
    assert_eq!(ips(&state, "slave.mesos."), [1]);
}

/// A framework may reuse the id of an ended task.
#[test]
fn removing_an_agent_keeps_a_task_whose_id_moved_elsewhere() {
    for event in [Event::AgentRemoved(agent(1).0), Event::AgentsRecovered(BTreeSet::new()), added(agent(1))] {
        let mut state = new();
        state.step(at(0), snapshot(&[1, 2], &[("web.1", 1)], &[]));
        state.step(at(1), snapshot(&[2], &[], &[1]));
        let (key, elsewhere) = task("web.1", 2);
        state.step(at(2), Event::TaskAdded(key, elsewhere));
        state.step(at(3), event);
        state.step(at(6), Event::Timer);
        assert_eq!((ips(&state, WEB), state.next_wakeup()), (vec![2], None));
        state.step(at(7), changed("web.1", TaskState::Finished));
        assert!(ips(&state, WEB).is_empty());
    }
}

#[test]
fn vips_get_dns_records() {
    let mut state = new();
    let names = |ip: u8| {
        let named = |name: &str, ip: u8| (name.to_owned(), IpAddr::from([11, 0, 0, ip]));
        Event::VirtualAddresses([named("web.marathon", ip), named("db.marathon", 9)].into())
    };
    let found = |state: &State| {
        let node = state.directory().virtual_zone.get("web.marathon.l4lb.thisdcos.directory.").cloned();
        node.map(|node| format!("{:?}", node.records().collect::<Vec<_>>()))
    };
    // The answer about names may come in the same batch as the state.
    state.apply(at(0), [names(1), snapshot(&[1], &[], &[])]);
    assert_eq!(found(&state).as_deref(), Some("[Address(11.0.0.1)]"));
    state.step(at(1), names(2));
    assert_eq!(found(&state).as_deref(), Some("[Address(11.0.0.2)]"));
    state.step(at(2), Event::VirtualAddresses(BTreeMap::new()));
    assert_eq!(found(&state), None);
    assert!(state.directory().zone().iter().all(|(name, _)| name.ends_with(".mesos.")));
}

fn event() -> impl Strategy<Value = Event> {
    let ids = prop::sample::select(vec!["web.1", "web.2", "db.1"]);
    let states = prop::sample::select(TaskState::ALL.to_vec());
    let some = prop::collection::vec(1..4_u8, 0..3);
    prop_oneof![
        1 => (some.clone(), some, prop::collection::vec((ids.clone(), 1..4_u8), 0..3))
            .prop_map(|(agents, recovered, tasks)| snapshot(&agents, &tasks, &recovered)),
        3 => (1..4_u8).prop_map(|number| added(agent(number))),
        1 => (1..4_u8).prop_map(|number| Event::AgentRemoved(agent(number).0)),
        3 => prop::sample::select(vec!["marathon", "other"]).prop_map(|name| {
            Event::FrameworkAdded("marathon".into(), framework(name).1)
        }),
        1 => Just(Event::FrameworkRemoved("marathon".into())),
        4 => (ids.clone(), 1..4_u8).prop_map(|(id, on)| {
            let (key, task) = task(id, on);
            Event::TaskAdded(key, task)
        }),
        4 => (ids, states).prop_map(|(id, state)| changed(id, state)),
        1 => prop::collection::btree_set((1..4_u8).prop_map(|number| agent(number).0), 0..3)
            .prop_map(Event::AgentsRecovered),
        4 => (1..4_u8, prop::sample::select(vec![EndpointStatus::Ready, EndpointStatus::Silent, EndpointStatus::NotReady]))
            .prop_map(|(number, status)| published(number, status)),
        2 => Just(Event::Timer),
    ]
}

proptest! {
    /// After any sequence of events, the records match the tables.
    #[test]
    fn records_match_the_state_tables(
        batches in prop::collection::vec(prop::collection::vec(event(), 1..4), 0..40)
    ) {
        let mut state = new();
        for (second, batch) in (0..).zip(batches) {
            state.apply(at(second), batch);
            let directory = state.directory();
            let expected = directory.whole_zone();
            let names = |zone: &Zone| -> BTreeMap<String, String> {
                zone.iter().map(|(name, node)| (name.to_owned(), format!("{node:?}"))).collect()
            };
            prop_assert_eq!(names(&directory.zone), names(&expected));
        }
    }
}

#[test]
fn names_resolve_only_to_their_owners() {
    let mut state = new();
    state.step(at(9), snapshot(&[1, 2], &[("web.1", 1)], &[]));
    let (key, mut other) = task("web.2", 2);
    other.labels.insert("tepui.claims".to_owned(), r#"{"unowned": ["dns:web.marathon"]}"#.to_owned());
    state.step(at(9), Event::TaskAdded(key, other));
    let (_, mut namesake) = framework("marathon");
    namesake.host = "10.0.0.66".to_owned();
    namesake.standing.unowned.insert("framework:marathon".to_owned());
    state.step(at(9), Event::FrameworkAdded("other".into(), namesake));
    state.step(at(9), Event::TaskAdded(("other".into(), "web.3".into()), task("web.3", 2).1));
    for name in ["Leader", "master0", "slave"] {
        let (id, framework) = framework(name);
        state.step(at(9), Event::FrameworkAdded(id, framework));
    }
    let names = [WEB, "marathon.mesos.", "leader.mesos.", "master0.mesos.", "slave.mesos."];
    assert_eq!(names.map(|name| ips(&state, name)), [&[1][..], &[200], &[100], &[100], &[1, 2]]);
}
