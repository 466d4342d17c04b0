//! Agents that take no new tasks: deactivated, drained, incompatible, nearly full or lost.

use wire::link::LEVEL;

use super::*;

#[test]
fn only_the_replica_starts_on_its_deactivated_agent() {
    let mut cluster = Cluster::new();
    cluster.operate(OperatorAction::Maintenance(MaintenanceAction::Deactivate(AGENT.into())));
    cluster.wait(1);
    assert!(!cluster.has_offer(MARATHON));

    cluster.crash(MARATHON, "db1");
    assert!(cluster.db().may_return && !cluster.has_offer(RIVAL));
    assert!(!cluster.launch(MARATHON, "other", DB, replica(2, "v1")));
    assert!(cluster.launch(MARATHON, "db2", DB, replica(1, "v1")));
}

impl Cluster {
    /// The agent reregisters with its tasks, as after a change of its release.
    fn restart_agent(&mut self, link: u64, level: u32) {
        let mut report = self.report(TOTAL);
        report.registration.level = level;
        self.step(Event::AgentReregisters { link: LinkId(link), agent: AGENT.into(), report: report.into() });
        self.wait(1);
    }
}

#[test]
fn only_agents_of_neighbouring_levels_are_offered_and_the_others_are_named() {
    let remedies = [Some("upgrade tepui on that host"), None, None, None, Some("upgrade the servers")];
    for (level, remedy) in (LEVEL - 2..).zip(remedies) {
        let mut cluster = Cluster::new();

        cluster.restart_agent(2, level);

        let standing = if remedy.is_some() { AgentStanding::Closed } else { AgentStanding::Open };
        assert_eq!(cluster.db().standing, standing, "level {level}");
        assert_eq!(cluster.state.offers.is_empty(), remedy.is_some(), "level {level}");
        assert!(cluster.state.tasks.contains(&TaskKey::new(&MARATHON.into(), "db1")));
        assert!(cluster.killed.is_empty() && cluster.released.is_empty());

        let problems = cluster.state.problems();
        assert_eq!(problems.len(), usize::from(remedy.is_some()), "{problems:?}");
        if let Some(remedy) = remedy {
            assert_eq!(problems[0].kind, ProblemKind::AgentIncompatible);
            assert_eq!(problems[0].subject, Subject::new("agent", "a1"));
            assert!(problems[0].remedy.starts_with(remedy), "{problems:?}");
        }
    }
}

#[test]
fn replica_on_an_incompatible_agent_keeps_its_room_and_root_until_the_upgrade() {
    let mut cluster = Cluster::new();
    let root = cluster.db().record.root.clone();
    cluster.restart_agent(2, LEVEL - 2);

    cluster.crash(MARATHON, "db1");
    cluster.wait(3000);
    assert!(!cluster.db().may_return && cluster.state.offers.is_empty() && !cluster.held().is_empty());

    cluster.restart_agent(3, LEVEL);
    assert!(cluster.launch(MARATHON, "db2", DB, replica(1, "v1")));
    assert!(root.is_some() && cluster.db().record.root == root && cluster.released.is_empty());
}

#[test]
fn only_the_replica_starts_on_its_nearly_full_disk_even_without_its_root() {
    let mut cluster = Cluster::new();
    let unreadiness = Unreadiness { text: "the disk is full".to_owned(), is_disk_full: true };
    cluster.step(Event::Pong { link: LinkId(1), problem: Some(unreadiness) });
    let problem = Problem::warning(ProblemKind::DiskBelowMinimum, Subject::this_host(), "full", "free space");
    cluster.step(Event::HostProblems { link: LinkId(1), problems: vec![problem] });

    cluster.crash(MARATHON, "db1");
    assert!(!cluster.launch(MARATHON, "other", "mem:32", replica(2, "v1")));
    assert!(cluster.launch(MARATHON, "db2", DB, replica(1, "v2")));
}

#[test]
fn returning_agent_gets_the_kill_of_an_apps_unreachable_task() {
    let mut cluster = Cluster::new();
    let key = TaskKey::new(&MARATHON.into(), "db1");
    let report = cluster.report(TOTAL).into();
    cluster.step(Event::LinkLost { link: LinkId(1) });
    cluster.wait(601);
    assert!(!cluster.state.tasks.contains(&key));

    cluster.call(MARATHON, SchedulerAction::Kill { task: key.id, agent: None, grace: None });
    cluster.step(Event::AgentReregisters { link: LinkId(2), agent: AGENT.into(), report });
    assert_eq!(cluster.killed, ["db1"]);
}

#[test]
fn crashed_replica_holds_a_drain_back_until_it_gives_up_its_room() {
    let mut cluster = Cluster::new();
    cluster.crash(MARATHON, "db1");
    cluster.drain(true);
    cluster.wait(60);
    assert_eq!(cluster.drain_phase(), DrainPhase::Moving);
    assert!(cluster.launch(MARATHON, "db2", DB, replica(1, "v1")));

    cluster.crash(MARATHON, "db2");
    let registry = cluster.registry.clone();
    let mut cluster = cluster.fail_over(&registry, TOTAL);
    cluster.wait(60);
    assert_eq!(cluster.drain_phase(), DrainPhase::Moving);

    cluster.subscribe(MARATHON, true);
    cluster.declare("db2", Want::Files);
    cluster.wait(1);
    assert_eq!(cluster.drain_phase(), DrainPhase::Drained);

    cluster.declare("db2", Want::Room(Need::default()));
    assert!(!cluster.db().may_return && !cluster.has_offer(MARATHON));
}

#[test]
fn replica_does_not_return_once_the_drain_kills() {
    let mut cluster = Cluster::new();
    cluster.drain(true);
    cluster.crash(MARATHON, "db1");
    assert!(cluster.has_offer(MARATHON));

    cluster.drain(false);
    cluster.wait(1);
    assert!(!cluster.db().may_return && !cluster.has_offer(MARATHON));
}

#[test]
fn replica_of_an_app_on_all_agents_neither_returns_to_a_draining_agent_nor_holds_it_back() {
    let mut cluster = Cluster::new();
    let key = ReplicaKey { slot: Slot::Agent(AGENT.into()), ..key(1) };
    cluster.declare("db1", Want::Released);
    cluster.crash(MARATHON, "db1");
    cluster.call(RIVAL, SchedulerAction::Teardown);
    assert!(cluster.launch(MARATHON, "log", DB, Replica { key: key.clone(), definition: None }.to_label()));
    cluster.crash(MARATHON, "log");

    cluster.drain(true);
    assert!(!cluster.known[&key].may_return);
    cluster.wait(1);
    assert_ne!(cluster.drain_phase(), DrainPhase::Moving);
}
