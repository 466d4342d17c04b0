//! Simulates one large cluster in one process: 50,000 agents and 500,000 tasks that run at the same time. The master
//! and each agent run their real logic through a failover, restarts, losses and the ends of all tasks.
//!
//! `SIM_AGENTS` sets the number of agents, with ten tasks each; `SOAK=1` selects all of them.

mod cluster;
mod fleet;
mod framework;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use master::logic::SchedulerAction;
use model::{AgentId, Resources, TaskState};

use crate::host_comparison::compare_used;
use crate::messages::resources;
use cluster::Cluster;

/// Number of agents for `make soak`.
const SOAK_AGENTS: usize = 50_000;
/// Number of agents for normal test runs.
const DEFAULT_AGENTS: usize = 1_000;
const TASKS_PER_AGENT: usize = 10;
const FRAMEWORKS: usize = 20;
/// Ten tasks fill a host.
const HOST_RESOURCES: &str = "cpus:10;mem:10240;disk:100000;ports:[31000-32000]";

/// Limit of virtual time for each step.
const STEP_TIMEOUT: Duration = Duration::from_secs(600);

fn agents() -> usize {
    let asked = std::env::var("SIM_AGENTS").ok().and_then(|text| text.parse().ok());
    asked.unwrap_or(if testkit::is_soak() { SOAK_AGENTS } else { DEFAULT_AGENTS })
}

/// Resident memory of this process in MB.
fn resident_mb() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap_or("0 kB");
    line.trim().trim_end_matches(" kB").parse().unwrap_or(0) / 1024
}

/// A cluster with its size and start time.
struct LargeTest {
    cluster: Cluster,
    agents: usize,
    tasks: usize,
    began: Instant,
}

impl LargeTest {
    fn print_progress(&mut self, what: &str) {
        let longest = self.cluster.longest();
        println!(
            "{:6.1} s, {:5} MB: {what}; {} steps of the master, the longest {longest:.1?}",
            self.began.elapsed().as_secs_f64(),
            resident_mb(),
            self.cluster.steps,
        );
    }

    fn until(&mut self, what: &str, holds: impl Fn(&Cluster) -> bool) {
        self.cluster.until(what, STEP_TIMEOUT, holds);
        self.print_progress(what);
    }

    /// Runs the master's own audit, and checks that the resources used on each host are those of its running tasks.
    fn audit(&self) {
        let master = self.cluster.master.as_ref().expect("a master");
        if let Err(why) = master.check_invariants() {
            panic!("{why}");
        }
        let total = resources(HOST_RESOURCES);
        let mut seen = 0;
        for (id, row) in master.agents.iter() {
            let index: usize = row.facts.info.hostname["host".len()..].parse().expect("a number");
            let host = &self.cluster.fleet.members[index].host;
            seen += host.running_containers().count();
            let mut all = Resources::none();
            row.used.values().chain(row.offers.values()).for_each(|part| all.add(&part.allocated_to(None)));
            assert!(row.total == total && total.contains(&all), "agent {id} gives {all} of {}", row.total);
            if let Err(why) = compare_used(&row.used, &host.used_resources()) {
                panic!("agent {id}: {why}");
            }
        }
        assert_eq!(seen, master.tasks.values().filter(|task| !task.latest_state.is_terminal()).count());
    }

    /// The agent ids of these hosts.
    fn ids(&self, hosts: &[usize]) -> BTreeMap<usize, AgentId> {
        let of = |index: &usize| {
            let state = self.cluster.fleet.members[*index].state.as_ref()?;
            Some((*index, state.agent_id()?.clone()))
        };
        hosts.iter().filter_map(of).collect()
    }
}

fn everything_starts(test: &mut LargeTest) {
    let (agents, tasks) = (test.agents, test.tasks);
    test.print_progress("nothing runs");
    test.cluster.elect();
    (0..agents).for_each(|index| test.cluster.start(index));
    test.until("all agents are registered", |cluster| {
        cluster.master.as_ref().is_some_and(|master| master.agents.len() == agents)
    });
    test.until("all tasks run", |cluster| cluster.count(TaskState::Running) == tasks);
    // Nothing but pings happens, and no offers are sent, because ten tasks fill a host.
    test.cluster.pass(Duration::from_secs(20));
    test.audit();
    test.print_progress("audited");
}

fn the_master_fails_over(test: &mut LargeTest) {
    let (agents, tasks) = (test.agents, test.tasks);
    test.cluster.lose_master();
    test.cluster.pass(Duration::from_secs(1));
    test.cluster.elect();
    test.until("another master leads and all agents are back", |cluster| {
        let master = cluster.master.as_ref().expect("a master");
        master.agents.len() == agents && master.tasks.len() == tasks
    });
    // Each framework reconciles all its tasks, one after another.
    for at in 0..FRAMEWORKS {
        let before = test.cluster.frameworks[at].received_updates;
        test.cluster.call(at, SchedulerAction::Reconcile { tasks: Vec::new() });
        let framework = &test.cluster.frameworks[at];
        assert_eq!(framework.received_updates - before, framework.tasks.len() as u64);
    }
    assert_eq!(test.cluster.count(TaskState::Running), tasks);
    test.audit();
    test.print_progress("reconciled and audited");
}

/// Restarts one agent in a hundred. Its tasks aren't affected.
fn some_agents_restart(test: &mut LargeTest) {
    let (agents, tasks) = (test.agents, test.tasks);
    let hosts: Vec<usize> = (0..agents).step_by(100).collect();
    let before = test.ids(&hosts);
    hosts.iter().for_each(|index| test.cluster.kill(*index));
    test.cluster.pass(Duration::from_secs(2));
    hosts.iter().for_each(|index| test.cluster.start(*index));
    let back = hosts.clone();
    test.until("agents that were restarted are back", move |cluster| {
        let registered = |index: &usize| {
            let state = cluster.fleet.members[*index].state.as_ref();
            state.is_some_and(agent::logic::State::is_registered)
        };
        back.iter().all(registered)
    });
    assert_eq!(test.ids(&hosts), before, "an agent keeps its id");
    assert_eq!(test.cluster.count(TaskState::Running), tasks);
    test.audit();
    test.print_progress("audited");
}

/// Partitions one host in twenty, half of them without a closed connection. Every second of them never returns.
fn some_agents_are_lost(test: &mut LargeTest) {
    let (agents, tasks) = (test.agents, test.tasks);
    let lost: Vec<usize> = (7..agents).step_by(20).collect();
    let ids = test.ids(&lost);
    for (number, index) in lost.iter().enumerate() {
        test.cluster.partition(*index, number % 4 < 2);
    }
    let (count, lost_tasks) = (lost.len(), lost.len() * TASKS_PER_AGENT);
    test.until("lost agents are unreachable", |cluster| {
        cluster.master.as_ref().is_some_and(|master| master.agents.unreachable().len() == count)
    });
    assert_eq!(test.cluster.count(TaskState::Running), tasks - lost_tasks, "{}", test.cluster.describe());
    test.audit();
    let (back, gone): (Vec<usize>, Vec<usize>) = lost.iter().copied().partition(|index| index % 40 == 7);
    back.iter().for_each(|index| test.cluster.end_partition(*index));
    test.until("half of them are back", |cluster| {
        let master = cluster.master.as_ref().expect("a master");
        master.agents.unreachable().len() == gone.len()
            && cluster.count(TaskState::Running) == master.tasks.len()
    });
    gone.iter().for_each(|index| test.cluster.mark_gone(ids[index].clone()));
    reconcile_lost_tasks(test);
    let ended = test.cluster.count(TaskState::GoneByOperator) + test.cluster.count(TaskState::Lost);
    assert_eq!(ended, gone.len() * TASKS_PER_AGENT, "{}", test.cluster.describe());
    test.audit();
    test.print_progress("the others are given up; audited");
    // An agent that was marked gone is shut down when it reconnects.
    let index = gone[0];
    test.cluster.end_partition(index);
    test.until("an agent that was given up ends", |cluster| cluster.exited == 1);
    assert_eq!(test.cluster.fleet.members[index].host.running_containers().count(), 0);
}

/// Frameworks reconcile tasks that the master no longer lists as unreachable.
fn reconcile_lost_tasks(test: &mut LargeTest) {
    for at in 0..FRAMEWORKS {
        let framework = &test.cluster.frameworks[at];
        let tasks: Vec<_> = framework
            .in_state(TaskState::Unreachable)
            .map(|(number, known)| (framework.task_id(number), Some(known.agent.clone())))
            .collect();
        if !tasks.is_empty() {
            test.cluster.call(at, SchedulerAction::Reconcile { tasks });
        }
    }
}

fn everything_ends(test: &mut LargeTest) {
    let (agents, tasks) = (test.agents, test.tasks);
    let alive: Vec<usize> = (0..agents).filter(|index| !test.cluster.partitioned.contains(index)).collect();
    let running = test.cluster.count(TaskState::Running);
    let now = test.cluster.now;
    test.cluster.fleet.end_all(now, Duration::from_secs(60), alive.iter().copied());
    test.until("all tasks have ended", move |cluster| {
        cluster.count(TaskState::Finished) + cluster.count(TaskState::Failed) == running
    });
    test.cluster.pass(Duration::from_secs(5));
    let failed = test.cluster.count(TaskState::Failed);
    assert!(failed > running / 20 && failed < running / 5, "{failed} of {running} failed");
    let known = test.cluster.frameworks.iter().flat_map(|framework| &framework.tasks);
    assert_eq!(known.filter(|task| task.end.is_reported()).count(), tasks);
    for index in alive {
        let member = &test.cluster.fleet.members[index];
        assert!(member.host.containers.is_empty(), "host {index} has {:?}", member.host.containers);
        let left = member.state.as_ref().is_some_and(|state| !state.view().frameworks.is_empty());
        assert!(!left, "agent {index} has tasks");
    }
    let launched: u64 = test.cluster.fleet.members.iter().map(|member| member.launched).sum();
    assert_eq!(launched, tasks as u64, "each task is started once");
    let master = test.cluster.master.as_ref().expect("a master");
    assert!(master.tasks.is_empty() && master.tasks.unreachable().is_empty());
    test.audit();
    test.print_progress("audited");
}

mod system {
    use super::*;

    #[test]
    #[ignore = "needs time"]
    fn cluster_scales_to_many_agents_with_ten_tasks_each() {
        let agents = agents();
        let tasks = agents * TASKS_PER_AGENT;
        let cluster = Cluster::new(agents, &resources(HOST_RESOURCES), FRAMEWORKS, tasks);
        let mut test = LargeTest { cluster, agents, tasks, began: Instant::now() };
        everything_starts(&mut test);
        the_master_fails_over(&mut test);
        some_agents_restart(&mut test);
        some_agents_are_lost(&mut test);
        everything_ends(&mut test);
    }
}
