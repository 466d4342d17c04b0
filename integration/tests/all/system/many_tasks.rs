//! Runs hundreds of tasks through one agent, with restarts of agent and master in between: each ends exactly once,
//! nothing is left behind, and no process grows (master, agent, or keepers). Master and agent remember few ended tasks,
//! so that a leak soon shows. `TASKS=10000` runs more of them (`make soak`).

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::{Duration, Instant};

use integration::client::Next;
use integration::images::busybox;
use integration::leftovers::{descriptors, parent};
use integration::task::{is_terminal, program, scalar, task_in};
use integration::{Cluster, Options, OrFail, Registry, Scheduler, eventually, needs};
use serde_json::{Value, json};

/// Number of tasks that run at the same time.
const CONCURRENT_TASKS: usize = 20;
/// CPUs of each task.
const CPUS: f64 = 0.1;
/// Memory of each task in MB.
const MEM: f64 = 32.0;
/// After this time without the end of a task the test reconciles the running ones.
const RECONCILE_AFTER: Duration = Duration::from_secs(5);
/// The test fails after this time without the end of a task, so that lost tasks are noticed early.
const STALL_TIMEOUT: Duration = Duration::from_secs(90);
/// The agent's message for a task that it was about to start before its restart.
const INTERRUPTED: &str = "The agent was restarted before it could start the task";
/// Allowed growth of resident memory in MB after the lists of ended tasks are full: 20 KB for each of the last tasks of
/// a short run.
const MAX_GROWTH_MB: u64 = 4;
/// Allowed growth of the number of open descriptors, since connections come and go.
const MAX_GROWTH_FDS: usize = 16;
/// Allowed growth of a keeper's memory in KB. It has only one task.
const MAX_KEEPER_GROWTH_KB: u64 = 1024;
const MAX_KEEPER_GROWTH_FDS: usize = 2;
/// Number of ended tasks between two checks of the processes.
const CHECK_INTERVAL: usize = 25;
/// The task that runs during the whole test, and its command.
const LONG_TASK: &str = "long-running";
const LONG_COMMAND: [&str; 2] = ["sleep", "86400"];
/// A keeper, the builder of its container, PID 1, and a shell with a child process.
const PROCESSES_PER_TASK: usize = 5;
/// Number of ended tasks that master and agent remember for a framework.
const HISTORY: usize = 50;
/// Numbers of ended tasks at which the agent is killed, then the master, then both.
const AGENT_KILLS: [usize; 2] = [100, 130];
const MASTER_KILL: usize = 160;
const KILL_OF_BOTH: usize = 190;
/// Number of ended tasks at which all lists are full. Until then memory must grow.
const LISTS_FULL: usize = KILL_OF_BOTH + 2 * HISTORY;

fn task_count() -> usize {
    std::env::var("TASKS").ok().and_then(|text| text.parse().ok()).unwrap_or(500)
}

/// The command of the task with this number, and its expected final state.
fn plan(number: usize) -> (&'static [&'static str], &'static str) {
    match number % 10 {
        3 => (&["sh", "-c", "exit 3"], "TASK_FAILED"),
        7 => (&["sh", "-c", "kill -9 $$"], "TASK_FAILED"),
        _ => (&["true"], "TASK_FINISHED"),
    }
}

/// The scheduler's record of its tasks and offers.
struct SchedulerView {
    image: String,
    /// The id of the only agent.
    agent: String,
    task_count: usize,
    launched: usize,
    running: BTreeSet<usize>,
    /// Offers that are kept until more tasks may run.
    offers: Vec<Value>,
    /// The final state of each task and the UUID of its update.
    ends: BTreeMap<usize, (String, Value)>,
    /// Number of ended tasks that were never started.
    never_started: usize,
    started: Instant,
    /// The largest values among the keepers of short tasks since the last reset.
    keepers: KeeperUsage,
}

/// Measurements of keepers: maximum private memory in KB, and maximum number of descriptors.
#[derive(Clone, Copy, Default, Debug)]
struct KeeperUsage {
    seen: usize,
    kb: u64,
    descriptors: usize,
}

impl SchedulerView {
    fn new(image: &str, agent: String, task_count: usize) -> SchedulerView {
        SchedulerView {
            image: image.to_owned(),
            agent,
            task_count,
            launched: 0,
            running: BTreeSet::new(),
            offers: Vec::new(),
            ends: BTreeMap::new(),
            never_started: 0,
            started: Instant::now(),
            keepers: KeeperUsage::default(),
        }
    }

    /// Starts the task that runs during the whole test.
    fn start_long_task(&self, scheduler: &mut Scheduler) {
        let offer = scheduler.offer();
        scheduler.seen.clear();
        scheduler.launch(&offer, vec![task_in(LONG_TASK, &offer, program(&LONG_COMMAND), &self.image)]);
    }

    /// Handles offers and rescinded offers, and launches as many tasks as may run.
    fn handle_offers(&mut self, scheduler: &mut Scheduler, event: &Value) {
        self.offers.extend(event["offers"]["offers"].as_array().into_iter().flatten().cloned());
        if let Some(rescind) = event.get("rescind") {
            self.offers.retain(|offer| offer["id"] != rescind["offer_id"]);
        }
        while self.free_slots() > 0 {
            let Some(offer) = self.offers.pop() else { return };
            self.launch_on(scheduler, &offer);
        }
    }

    fn free_slots(&self) -> usize {
        CONCURRENT_TASKS.saturating_sub(self.running.len()).min(self.task_count - self.launched)
    }

    fn launch_on(&mut self, scheduler: &mut Scheduler, offer: &Value) {
        let amount = |name: &str| {
            let resources = offer["resources"].as_array().into_iter().flatten();
            resources
                .filter(|resource| resource["name"] == name)
                .filter_map(|resource| resource["scalar"]["value"].as_f64())
                .sum()
        };
        let (cpus, mem): (f64, f64) = (amount("cpus"), amount("mem"));
        // The tolerance allows for rounding errors of floating-point numbers.
        let fits =
            |tasks: usize| tasks as f64 * CPUS < cpus + CPUS / 2.0 && tasks as f64 * MEM < mem + MEM / 2.0;
        let count = (0..=self.free_slots()).rev().find(|count| fits(*count)).unwrap_or_default();
        let tasks: Vec<Value> = (self.launched..self.launched + count)
            .map(|number| {
                let command = program(plan(number).0);
                let mut task = task_in(&format!("t{number}"), offer, command, &self.image);
                task["resources"] = json!([scalar("cpus", CPUS), scalar("mem", MEM)]);
                task
            })
            .collect();
        self.running.extend(self.launched..self.launched + count);
        self.launched += count;
        scheduler.launch(offer, tasks);
    }

    fn handle_update(&mut self, status: &Value) {
        let (Some(name), Some(state)) = (status["task_id"]["value"].as_str(), status["state"].as_str())
        else {
            return;
        };
        if !is_terminal(state) {
            return;
        }
        assert_ne!(name, LONG_TASK, "{status}");
        let number: usize = name[1..].parse().or_fail("a number");
        let uuid = status["uuid"].clone();
        match self.ends.get(&number) {
            // A repeated update, or an answer to a reconciliation.
            Some((_, known)) if *known == uuid || uuid.is_null() => {}
            Some((known, _)) => panic!("{name} ended as {known} and then again: {status}"),
            None => {
                // A started task must end as planned. TASK_LOST stands for a launch that its master never handled. If
                // the agent died when it was about to start a task, the restarted agent reports that.
                let was_never_started =
                    matches!(state, "TASK_LOST" | "TASK_DROPPED") || status["message"] == INTERRUPTED;
                assert!(was_never_started || uuid.is_null() || state == plan(number).1, "{status}");
                self.never_started += usize::from(was_never_started);
                self.running.remove(&number);
                self.ends.insert(number, (state.to_owned(), uuid));
            }
        }
    }

    /// Reconciles all running tasks. Mesos: the answer is final only for a task that should be on a registered agent
    /// and is unknown there; if the call doesn't name the agent, the task could still be anywhere.
    fn reconcile(&self, scheduler: &Scheduler) {
        let agent = &self.agent;
        let ids = self
            .running
            .iter()
            .map(|number| json!({"task_id": {"value": format!("t{number}")}, "agent_id": {"value": agent}}));
        scheduler.send(json!({"type": "RECONCILE", "reconcile": {"tasks": ids.collect::<Vec<_>>()}}));
    }

    /// Continues until this many tasks have ended, and checks the processes on the way.
    fn run_until(&mut self, cluster: &Cluster, scheduler: &mut Scheduler, ended: usize) {
        let (mut last_reconciliation, mut last, mut known) =
            (Instant::now(), Instant::now(), self.ends.len());
        while self.ends.len() < ended {
            let has_stalled = last.elapsed() > testkit::timeout(STALL_TIMEOUT);
            assert!(
                !has_stalled,
                "{} of {ended} ended in {:?}, the last one {:?} ago; open: {:?}",
                self.ends.len(),
                self.started.elapsed(),
                last.elapsed(),
                self.running
            );
            match scheduler.next(RECONCILE_AFTER) {
                Next::Record(event) => {
                    self.handle_update(&event["update"]["status"]);
                    self.handle_offers(scheduler, &event);
                }
                Next::Timeout => {}
                Next::End => panic!("the stream ended after {} of {ended}", self.ends.len()),
            }
            scheduler.seen.clear();
            if self.ends.len() > known {
                if self.ends.len() / CHECK_INTERVAL > known / CHECK_INTERVAL {
                    self.check_processes(cluster);
                }
                (last_reconciliation, last, known) = (Instant::now(), Instant::now(), self.ends.len());
            } else if last_reconciliation.elapsed() >= RECONCILE_AFTER {
                self.reconcile(scheduler);
                last_reconciliation = Instant::now();
            }
        }
    }

    /// Checks all processes of the cluster except master and agent.
    fn check_processes(&mut self, cluster: &Cluster) {
        let all = cluster.scope().processes();
        let max = PROCESSES_PER_TASK * (2 * CONCURRENT_TASKS + 1);
        assert!(all.len() <= max, "{} processes for {CONCURRENT_TASKS} tasks at a time: {all:#?}", all.len());
        let is_keeper = |line: &str| line.split(' ').nth(1) == Some("supervise");
        let pids: BTreeSet<u32> =
            all.iter().filter(|(_, line)| is_keeper(line)).map(|(pid, _)| *pid).collect();
        // A builder is forked from its keeper, so its parent is in the list.
        for pid in pids.iter().filter(|pid| parent(**pid).is_none_or(|parent| !pids.contains(&parent))) {
            // A process that has just ended has no memory any more.
            let Some(kb) = private_kb(*pid).filter(|kb| *kb > 0) else { continue };
            self.keepers.seen += 1;
            self.keepers.kb = self.keepers.kb.max(kb);
            self.keepers.descriptors = self.keepers.descriptors.max(descriptors(*pid));
        }
    }

    /// Subscribes to a new master, whose offers are all new.
    fn subscribe_again(&mut self, scheduler: &mut Scheduler) {
        self.offers.clear();
        scheduler.resubscribe();
    }
}

/// Resident memory in MB and open descriptors of a process.
fn memory_and_fds(pid: u32) -> (u64, usize) {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).or_fail("its status");
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).or_fail("VmRSS");
    let kb: u64 = line.trim().trim_end_matches(" kB").trim().parse().or_fail("a number");
    (kb / 1024, descriptors(pid))
}

fn assert_no_growth(process: &str, before: (u64, usize), after: (u64, usize)) {
    println!("{process}: {} MB and {} descriptors, then {} MB and {}", before.0, before.1, after.0, after.1);
    assert!(after.0 <= before.0 + MAX_GROWTH_MB, "{process} grew from {} to {} MB", before.0, after.0);
    assert!(after.1 <= before.1 + MAX_GROWTH_FDS, "{process} had {} descriptors, now {}", before.1, after.1);
}

/// Private memory of a process in KB.
fn private_kb(pid: u32) -> Option<u64> {
    let text = fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).ok()?;
    let lines =
        text.lines().filter(|line| line.starts_with("Private_Clean:") || line.starts_with("Private_Dirty:"));
    Some(lines.filter_map(|line| line.split_whitespace().nth(1)?.parse::<u64>().ok()).sum())
}

/// The keeper of the long-running task: its command is the child of PID 1, which is the child of the keeper.
fn keeper_of_long_task(cluster: &Cluster) -> u32 {
    let line = LONG_COMMAND.join(" ");
    eventually("the keeper of the task that stays", || {
        let all = cluster.scope().processes();
        let (pid, _) = all.iter().find(|(_, command)| command.trim_end() == line)?;
        let keeper = parent(parent(*pid)?)?;
        all.iter().any(|(pid, line)| *pid == keeper && line.contains("supervise")).then_some(keeper)
    })
}

fn assert_no_keeper_growth(before: KeeperUsage, after: KeeperUsage) {
    println!("keepers that came and went: {before:?}, then {after:?}");
    assert!(before.seen > 0 && after.seen > 0, "no keeper was seen alive");
    assert!(after.kb <= before.kb + MAX_KEEPER_GROWTH_KB, "later keepers are larger: {before:?}, {after:?}");
    assert!(
        after.descriptors <= before.descriptors + MAX_KEEPER_GROWTH_FDS,
        "later keepers have more open: {before:?}, {after:?}"
    );
}

/// Waits until only the long-running task is left, and ends it.
fn end_long_task(cluster: &Cluster, scheduler: &mut Scheduler) {
    let keeper = keeper_of_long_task(cluster);
    let is_of_long_task = |pid: u32| {
        let ancestors = std::iter::successors(Some(pid), |pid| parent(*pid));
        ancestors.take(4).any(|pid| pid == keeper)
    };
    eventually("the processes of all tasks but one have ended", || {
        let left = cluster.scope().processes();
        left.iter().all(|(pid, _)| is_of_long_task(*pid)).then_some(())
    });
    scheduler.kill(LONG_TASK);
    scheduler.wait_for_end(LONG_TASK);
}

#[test]
#[ignore = "needs root"]
fn many_tasks_finish_once_across_restarts_without_leaks() {
    needs!("docker-registry", "skopeo");
    let registry = Registry::start();
    let image = registry.push("busybox", &busybox()).name;
    let options = Options::default().master(&format!("--max_completed_tasks_per_framework={HISTORY}"));
    let mut cluster =
        Cluster::start_with(options.agent(&format!("--max_completed_executors_per_framework={HISTORY}")));
    cluster.run(&["--image", &image, "--", "true"]).expect(0);
    let before = cluster.inventory();
    let mut scheduler = cluster.scheduler();
    let task_count = task_count();
    let mut view = SchedulerView::new(&image, cluster.agent_id(), task_count);
    view.start_long_task(&mut scheduler);
    // Each process is killed while twenty tasks run.
    for at in AGENT_KILLS {
        view.run_until(&cluster, &mut scheduler, at);
        cluster.kill_agent();
        cluster.start_agent();
    }
    view.run_until(&cluster, &mut scheduler, MASTER_KILL);
    cluster.kill_master();
    cluster.start_master();
    view.subscribe_again(&mut scheduler);
    view.run_until(&cluster, &mut scheduler, KILL_OF_BOTH);
    cluster.kill_master();
    cluster.kill_agent();
    cluster.launch_agent();
    cluster.start_master();
    view.subscribe_again(&mut scheduler);
    view.run_until(&cluster, &mut scheduler, LISTS_FULL);
    let keeper = keeper_of_long_task(&cluster);
    let sizes = |cluster: &mut Cluster| {
        let pids = [cluster.master_process().pid(), cluster.agent_process().pid(), keeper];
        pids.map(memory_and_fds)
    };
    let keepers = std::mem::take(&mut view.keepers);
    let before_the_rest = sizes(&mut cluster);
    view.run_until(&cluster, &mut scheduler, task_count);
    println!("{task_count} tasks, {CONCURRENT_TASKS} at a time, in {:?}", view.started.elapsed());
    let after = sizes(&mut cluster);
    for (process, (before, after)) in
        ["master", "agent", "keeper"].into_iter().zip(before_the_rest.into_iter().zip(after))
    {
        assert_no_growth(process, before, after);
    }
    assert_no_keeper_growth(keepers, view.keepers);
    assert_eq!(view.ends.len(), task_count);
    let lost = view.never_started;
    println!("{lost} never began, as they were on their way to a master or an agent that died, or within it");
    assert!(lost <= 4 * CONCURRENT_TASKS, "{lost} tasks were lost in four restarts");
    end_long_task(&cluster, &mut scheduler);
    cluster.assert_nothing_left(&before);
}
