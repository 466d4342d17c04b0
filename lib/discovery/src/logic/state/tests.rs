//! Tests that the tables follow the events of masters.

use model::CowMap;
use model::endpoints::Endpoint;
use proptest::prelude::*;

use super::*;

const LEADER: &str = "10.0.0.100:5050";

fn at(seconds: i64) -> Instant {
    Instant::from_micros(seconds * 1_000_000)
}

fn agent(number: u8) -> (AgentId, Agent) {
    (format!("M-S{number}").as_str().into(), Agent { address: ([10, 0, 0, number], 5051).into() })
}

fn framework(name: &str) -> (FrameworkId, Framework) {
    ("marathon".into(), Framework { name: name.to_owned(), ..Framework::default() })
}

fn task(id: &str, on: u8) -> (TaskKey, Task) {
    let task = Task {
        name: id.split('.').next().unwrap_or_default().to_owned(),
        agent: agent(on).0,
        published: None,
        is_running: true,
        is_ending: false,
        requests_host_network: false,
        is_healthy: None,
        host_ports: Default::default(),
        discovery: None,
        addresses: TaskAddresses::default(),
        labels: BTreeMap::new(),
    };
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

fn reported(task: (TaskKey, Task)) -> Event {
    Event::TaskAdded(task.0, task.1)
}

fn changed(id: &str, state: TaskState) -> Event {
    Event::TaskUpdated { task: ("marathon".into(), id.into()), state, addresses: None, is_healthy: None }
}

/// The tasks that run or are being killed, each with the number of its agent.
fn tasks(state: &State) -> String {
    let shown = state.directory().tasks().map(|(key, task)| {
        let number = task.agent.as_str().trim_start_matches("M-S");
        format!("{}@{number}{}", key.1, if task.is_ending { " ends" } else { "" })
    });
    shown.collect::<Vec<_>>().join(", ")
}

#[test]
fn tables_track_task_changes() {
    let mut state = State::default();
    assert!(!state.directory().is_known() && state.directory().leader().is_none());
    state.step(at(0), snapshot(&[1, 2], &[("web.1", 1)], &[]));
    assert_eq!(state.directory().leader(), Some(LEADER.parse().unwrap()));
    assert!(state.take_changes().is_everything);
    let (key, second) = task("web.2", 2);
    state.step(at(1), Event::TaskAdded(key.clone(), Task { is_running: false, ..second }));
    assert_eq!(tasks(&state), "web.1@1");
    assert!(state.directory().task(&key).is_none());
    for (state_of_task, expected) in [
        (TaskState::Running, "web.1@1, web.2@2"),
        (TaskState::Killing, "web.1@1, web.2@2 ends"),
        (TaskState::Running, "web.1@1, web.2@2"),
        (TaskState::Unreachable, "web.1@1"),
        (TaskState::Running, "web.1@1, web.2@2"),
        (TaskState::Lost, "web.1@1"),
        (TaskState::Running, "web.1@1, web.2@2"),
        (TaskState::Finished, "web.1@1"),
        // The task has ended; later states don't bring it back.
        (TaskState::Running, "web.1@1"),
    ] {
        state.step(at(1), changed("web.2", state_of_task));
        assert_eq!(tasks(&state), expected, "{state_of_task:?}");
    }
    let id = FrameworkId::from("marathon");
    assert_eq!(state.directory().tasks_of(&id).count(), 1);
    state.step(at(2), Event::FrameworkRemoved(id.clone()));
    assert!(tasks(&state).is_empty() && state.directory().framework(&id).is_none());
    assert_eq!((state.directory().agents().count(), state.next_wakeup()), (2, None));
}

#[test]
fn task_that_was_not_ready_is_a_fallback_while_a_new_leader_assumes_its_readiness() {
    use EndpointStatus::{NotReady, Ready, Silent};
    let (key, row) = task("web.1", 1);
    let published = |status, is_assumed| {
        let endpoint = Endpoint { is_assumed, ..Endpoint::new(status, [10, 0, 0, 1].into()) };
        (key.clone(), Task { published: Some(endpoint), ..row.clone() })
    };
    let status = |state: &State| state.directory().task(&key).unwrap().published.unwrap().status;
    for (former, expected) in [(Ready, Ready), (NotReady, Silent)] {
        let mut state = State::default();
        state.step(at(0), snapshot(&[1], &[], &[]));
        state.step(at(0), reported(published(former, false)));
        state.step(at(1), snapshot(&[], &[], &[1]));
        state.step(at(2), added(agent(1)));
        state.step(at(2), reported(published(Ready, true)));
        assert_eq!(status(&state), expected);
        let again =
            Snapshot { agents: vec![agent(1)], tasks: vec![published(Ready, true)], ..Snapshot::default() };
        state.step(at(3), Event::Subscribed { leader: LEADER.parse().unwrap(), state: Box::new(again) });
        assert_eq!(status(&state), expected);
        state.step(at(4), reported(published(Ready, false)));
        assert_eq!(status(&state), Ready);
    }
}

#[test]
fn health_status_is_kept_until_the_next_result() {
    let mut state = State::default();
    state.step(at(0), snapshot(&[1], &[("web.1", 1)], &[]));
    let key = task("web.1", 1).0;
    let ip: IpAddr = [10, 215, 0, 2].into();
    for (is_healthy, netinfo, expected) in [
        (None, Some(vec![ip]), None),
        (Some(false), None, Some(false)),
        (None, None, Some(false)),
        (Some(true), None, Some(true)),
    ] {
        let addresses = netinfo.map(|netinfo| TaskAddresses { netinfo, ..TaskAddresses::default() });
        let state_of_task = TaskState::Running;
        state.step(
            at(0),
            Event::TaskUpdated { task: key.clone(), state: state_of_task, addresses, is_healthy },
        );
        let found = state.directory().task(&key).unwrap();
        assert_eq!((found.is_healthy, found.addresses.first()), (expected, Some(ip)));
    }
}

#[test]
fn only_real_changes_are_reported() {
    let mut state = State::default();
    state.step(at(0), snapshot(&[1], &[("web.1", 1)], &[]));
    let names = |ip: u8| BTreeMap::from([("web.marathon".to_owned(), IpAddr::from([11, 0, 0, ip]))]);
    let (id, marathon) = framework("marathon");
    for (event, is_change) in [
        (added(agent(1)), false),
        (Event::FrameworkAdded(id.clone(), marathon), false),
        (Event::FrameworkAdded(id, framework("other").1), true),
        (reported(task("web.1", 1)), false),
        (changed("web.1", TaskState::Running), false),
        (changed("web.9", TaskState::Running), false),
        (Event::VirtualAddresses(names(1)), true),
        (Event::VirtualAddresses(names(1)), false),
        (Event::VirtualAddresses(names(2)), true),
        (Event::AgentsRecovered(BTreeSet::new()), false),
        (Event::AgentRemoved(agent(9).0), false),
        (Event::Timer, false),
    ] {
        state.take_changes();
        let shown = format!("{event:?}");
        state.step(at(1), event);
        assert_eq!(!state.take_changes().is_empty(), is_change, "{shown}");
    }
    assert_eq!(*state.directory().virtual_addresses(), names(2));
    state.step(at(2), snapshot(&[], &[], &[]));
    assert_eq!(*state.directory().virtual_addresses(), names(2), "names stay until the next leader answers");
}

/// A new leader knows at first only the ids of the agents.
#[test]
fn tasks_stay_while_a_new_leader_waits_for_agents() {
    let mut state = State::default();
    state.step(at(0), snapshot(&[1, 2, 3], &[("web.1", 1), ("web.2", 2), ("web.3", 3)], &[]));
    state.step(at(1), snapshot(&[], &[], &[1, 2]));
    assert_eq!((tasks(&state).as_str(), state.directory().agents().count()), ("web.1@1, web.2@2", 2));
    assert_eq!(state.next_wakeup(), None);
    // The event for an agent comes before those for its tasks.
    state.step(at(10), added(agent(1)));
    let (id, marathon) = framework("marathon");
    state.step(at(10), Event::FrameworkAdded(id, marathon));
    state.step(at(10), reported(task("web.1", 1)));
    assert_eq!(state.next_wakeup(), Some(at(13)));
    state.step(at(13), Event::Timer);
    assert_eq!((tasks(&state).as_str(), state.next_wakeup()), ("web.1@1, web.2@2", None));
    // The other agent never came back, so the leader has given it up.
    state.step(at(600), Event::AgentsRecovered(BTreeSet::new()));
    assert_eq!(tasks(&state), "web.1@1, web.2@2");
    state.step(at(603), Event::Timer);
    assert_eq!((tasks(&state).as_str(), state.directory().agents().count()), ("web.1@1", 1));
}

#[test]
fn a_task_that_ended_without_a_leader_is_removed() {
    let mut state = State::default();
    state.step(at(0), snapshot(&[1], &[("web.1", 1)], &[]));
    state.step(at(1), snapshot(&[], &[], &[1]));
    state.step(at(2), added(agent(1)));
    state.step(at(5), Event::Timer);
    let directory = state.directory();
    assert_eq!(
        (directory.tasks().count(), directory.frameworks().count(), directory.agents().count()),
        (0, 0, 1)
    );
}

/// A framework may reuse the id of an ended task.
#[test]
fn removing_an_agent_keeps_a_task_whose_id_moved_elsewhere() {
    for event in [Event::AgentRemoved(agent(1).0), Event::AgentsRecovered(BTreeSet::new()), added(agent(1))] {
        let mut state = State::default();
        state.step(at(0), snapshot(&[1, 2], &[("web.1", 1)], &[]));
        state.step(at(1), snapshot(&[2], &[], &[1]));
        state.step(at(2), reported(task("web.1", 2)));
        state.step(at(3), event);
        state.step(at(6), Event::Timer);
        assert_eq!((tasks(&state).as_str(), state.next_wakeup()), ("web.1@2", None));
    }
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
        4 => (ids.clone(), 1..4_u8).prop_map(|(id, on)| reported(task(id, on))),
        4 => (ids, states).prop_map(|(id, state)| changed(id, state)),
        1 => prop::collection::btree_set((1..4_u8).prop_map(|number| agent(number).0), 0..3)
            .prop_map(Event::AgentsRecovered),
        2 => Just(Event::Timer),
    ]
}

/// Keys of the rows that only one of two tables has, or that differ.
fn differences<K: Ord + Clone, V: PartialEq>(table: &CowMap<K, V>, other: &CowMap<K, V>) -> BTreeSet<K> {
    let differs = |key: &&K| table.get(*key) != other.get(*key);
    table.keys().chain(other.keys()).filter(differs).cloned().collect()
}

proptest! {
    /// After any sequence of events, the changes name each row that differs, and the index matches the tasks.
    #[test]
    fn every_state_change_is_reported(events in prop::collection::vec(event(), 0..60)) {
        let mut state = State::default();
        for (second, event) in (0..).zip(events) {
            let before = state.directory().clone();
            state.step(at(second), event);
            let (now, changes) = (state.directory().clone(), state.take_changes());
            if !changes.is_everything {
                prop_assert!(differences(&before.agents, &now.agents).is_subset(&changes.agents));
                prop_assert!(differences(&before.frameworks, &now.frameworks).is_subset(&changes.frameworks));
                prop_assert!(differences(&before.tasks, &now.tasks).is_subset(&changes.tasks));
            }
            for id in (1..4).map(|number| agent(number).0) {
                let indexed: Vec<&TaskKey> = now.tasks_on(&id).collect();
                let there = now.tasks.iter().filter(|(_, task)| task.agent == id).map(|(key, _)| key);
                prop_assert_eq!(indexed, there.collect::<Vec<_>>());
            }
            prop_assert_eq!(now.tasks_by_agent.len(), now.tasks.len());
        }
    }
}
