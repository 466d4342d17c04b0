//! The chaos test: masters, servers of the ensemble, and all connections between them and the agents fail in turn; the
//! main faults once, or all of them for an hour (`SOAK=1`). Tasks keep running, no task or update is lost or
//! duplicated, and two leaders never act at the same time.

mod checker;
mod cluster;
mod drills;
mod faults;
mod logs;
mod registry;
mod scheduler;
mod short_lived_agents;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use integration::leftovers::processes_with;
use integration::{OrFail, needs};
use model::random::SeededRng;

use cluster::{ChaosCluster, MASTERS, RECOVERY};
use faults::{ActiveFaults, Fault, Step};
use scheduler::{ChaosScheduler, Kind};

/// Pause between two rounds of all schedulers.
const ROUND_PAUSE: Duration = Duration::from_millis(20);
/// Timeout until all agents are registered with a leader, before they are cut off.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the ensemble has no majority in a long run.
const LONG_QUORUM_LOSS: Duration = Duration::from_secs(60);
/// Maximum number of additional partitions in a run that had too few events.
const MAX_EXTRA_PARTITIONS: usize = 10;

/// Lets every scheduler do one round of work. A scheduler that waits for a dead master doesn't block the others.
#[track_caller]
fn run_round(cluster: &ChaosCluster, schedulers: &mut [ChaosScheduler]) {
    cluster.follow();
    let (leader_monitor, busy) = (&cluster.leader_monitor, &Arc::new(()));
    std::thread::scope(|scope| {
        for scheduler in schedulers {
            let is_busy = busy.clone();
            scope.spawn(move || {
                scheduler.drive(leader_monitor.leader());
                drop(is_busy);
                while Arc::strong_count(busy) > 1 {
                    std::thread::park_timeout(ROUND_PAUSE);
                    scheduler.drive(leader_monitor.leader());
                }
            });
        }
    });
}

/// Keeps the schedulers working until nothing is missing, or fails with the list of what is.
#[track_caller]
fn drive_until(
    cluster: &ChaosCluster,
    schedulers: &mut [ChaosScheduler],
    limit: Duration,
    missing: impl Fn(&[ChaosScheduler]) -> Vec<String>,
) {
    let limit = testkit::timeout(limit);
    let start = Instant::now();
    loop {
        run_round(cluster, schedulers);
        let left = missing(schedulers);
        if left.is_empty() {
            return;
        }
        assert!(start.elapsed() < limit, "not within {limit:?}:\n{}", left.join("\n"));
        std::thread::park_timeout(ROUND_PAUSE);
    }
}

fn all_of(schedulers: &[ChaosScheduler], what: fn(&ChaosScheduler) -> Vec<String>) -> Vec<String> {
    schedulers.iter().flat_map(what).collect()
}

/// The processes of the tasks that must run during the whole test.
fn persistent_processes(scheduler: &ChaosScheduler) -> BTreeMap<String, BTreeSet<(u32, u64)>> {
    let framework_processes = processes_with(&format!("MESOS_FRAMEWORK_ID={}", scheduler.id()));
    let of = |task: &String| {
        processes_with(&format!("MESOS_EXECUTOR_ID={task}"))
            .intersection(&framework_processes)
            .copied()
            .collect()
    };
    scheduler.persistent_tasks().into_iter().map(|task| (task.clone(), of(&task))).collect()
}

/// Waits, up to a limit, until all agents are registered with the leader: cutting them off earlier would test nothing.
#[track_caller]
fn wait_until_all_registered(cluster: &ChaosCluster, schedulers: &mut [ChaosScheduler]) {
    let start = Instant::now();
    while start.elapsed() < testkit::timeout(REGISTRATION_TIMEOUT) && !cluster.all_registered() {
        run_round(cluster, schedulers);
        std::thread::park_timeout(ROUND_PAUSE);
    }
}

/// Executes a plan while the schedulers keep working.
fn execute_plan(
    cluster: &mut ChaosCluster,
    schedulers: &mut [ChaosScheduler],
    random: &mut SeededRng,
    plan: &[(Duration, Step)],
) {
    let (start, mut delay, mut active) = (Instant::now(), Duration::ZERO, ActiveFaults::default());
    for (at, step) in plan {
        if matches!(step, Step::Begin(fault) if fault.disconnects_agents()) {
            wait_until_all_registered(cluster, schedulers);
        }
        // A step that took long doesn't shorten the following ones.
        delay = delay.max(start.elapsed().saturating_sub(*at));
        while start.elapsed() < *at + delay {
            run_round(cluster, schedulers);
            std::thread::park_timeout(ROUND_PAUSE);
        }
        let leader = cluster.leader().unwrap_or_else(|| faults::random_below(random, MASTERS));
        println!("{:7.1} s  {step:?}, master {leader} leads", start.elapsed().as_secs_f64());
        match step {
            Step::Kill => active.kill(cluster, leader),
            Step::Start => active.start(cluster),
            Step::Hold => schedulers.iter_mut().for_each(|scheduler| scheduler.holding = true),
            Step::Begin(Fault::Drill(drill)) => {
                drill.run(cluster, schedulers);
                schedulers.iter_mut().for_each(|scheduler| scheduler.holding = false);
            }
            Step::Begin(fault) => {
                active.begin(cluster, random, *fault, leader);
                for scheduler in schedulers.iter_mut() {
                    scheduler.launch_without_waiting();
                    scheduler.kill_one();
                    scheduler.holding = false;
                }
            }
            Step::End => active.end(cluster),
        }
    }
}

/// How often each task's command was started.
type StartCounts = BTreeMap<(String, String), usize>;

/// Tasks that were started and whose end was not delivered in an update. An end that was only reported by a
/// reconciliation doesn't count, since lost updates are sent again.
fn tasks_without_final_update(schedulers: &[ChaosScheduler], starts: &StartCounts) -> Vec<String> {
    let of = |scheduler: &ChaosScheduler| {
        let id = scheduler.id();
        let open = scheduler.records.iter().filter(|(_, record)| record.final_updates.is_empty());
        let open =
            open.filter(|(task, _)| starts.get(&(id.clone(), (*task).clone())).is_some_and(|n| *n > 0));
        open.map(|(task, record)| format!("{task} {record:?}")).collect::<Vec<_>>()
    };
    schedulers.iter().flat_map(of).collect()
}

/// Every task has ended once, with the expected state if it was started, and none was started twice.
#[track_caller]
fn check_task_records(starts: &StartCounts, schedulers: &[ChaosScheduler]) {
    let times = |framework: &String, task: &String| {
        starts.get(&(framework.clone(), task.clone())).copied().unwrap_or_default()
    };
    for scheduler in schedulers {
        let id = scheduler.id();
        for (task, record) in &scheduler.records {
            let times = times(&id, task);
            assert!(times <= 1, "{task} has begun {times} times: {record:?}");
            assert_eq!(record.final_states.len(), 1, "{task} has other than one end: {record:?}");
            if times == 1 {
                assert!(
                    record.final_states.contains(record.kind.end()),
                    "{task} has begun and ended otherwise: {record:?}"
                );
                assert_eq!(record.final_updates.len(), 1, "{task}'s end was not delivered once: {record:?}");
            }
            let ended_unbegun = ["TASK_GONE", "TASK_LOST", "TASK_DROPPED", "TASK_KILLED"];
            let ended = record.final_states.iter().all(|end| ended_unbegun.contains(&end.as_str()));
            assert!(times == 1 || ended, "{task} has not begun: {record:?}");
        }
        for task in &scheduler.refused {
            assert_eq!(times(&id, task), 0, "{task} was refused and has begun");
        }
    }
    let known =
        |(framework, _): &&(String, String)| schedulers.iter().any(|scheduler| scheduler.id() == *framework);
    assert!(starts.keys().all(|key| known(&key)), "tasks of an unknown framework");
}

/// Cuts off the agents again while the run has too few events: on a busy machine a fault may have no effect.
fn partition_until_enough_happened(
    cluster: &mut ChaosCluster,
    schedulers: &mut [ChaosScheduler],
    random: &mut SeededRng,
) {
    let plan =
        [(Duration::ZERO, Step::Begin(Fault::LeaderWithoutAgents)), (2 * faults::FAULT_DURATION, Step::End)];
    for _ in 0..MAX_EXTRA_PARTITIONS {
        wait_until_all_registered(cluster, schedulers);
        if checker::has_enough_happened(cluster) {
            break;
        }
        execute_plan(cluster, schedulers, random, &plan);
    }
}

/// Checks that the leader makes offers. The benchmark `kills` measures how soon after an election it does.
#[track_caller]
fn wait_for_new_offer(cluster: &ChaosCluster, schedulers: &mut [ChaosScheduler]) {
    let count = |schedulers: &[ChaosScheduler]| {
        schedulers.iter().map(|scheduler| scheduler.offer_events).sum::<usize>()
    };
    let before = count(schedulers);
    drive_until(cluster, schedulers, RECOVERY, |schedulers| {
        Vec::from_iter((count(schedulers) == before).then(|| "an offer after the faults".to_owned()))
    });
}

/// A number from an environment variable.
fn number_from_env(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().or_fail(format!("{variable} is a number")))
}

#[test]
#[ignore = "needs root, cgroup2"]
fn no_work_is_lost_or_duplicated_under_random_faults() {
    needs!("java", "ip", "nft", "nsenter", "unshare");
    let soak = testkit::is_soak();
    let seed = number_from_env("SEED").unwrap_or_else(|| scheduler::now_micros() % 1_000_000);
    println!("SEED={seed}");
    let mut random = SeededRng::new(seed);
    let mut cluster = ChaosCluster::build();
    let leader = cluster.leader_monitor.leader().or_fail("a leader");
    let (ids, before) = (cluster.ids.clone(), cluster.inventories());
    let mut schedulers = vec![ChaosScheduler::subscribe(leader), ChaosScheduler::subscribe(leader)];
    let not_running = |schedulers: &[ChaosScheduler]| all_of(schedulers, ChaosScheduler::not_running);
    drive_until(&cluster, &mut schedulers, RECOVERY, not_running);
    let processes: Vec<_> = schedulers.iter().map(persistent_processes).collect();
    assert!(
        processes.iter().all(|tasks| tasks.values().all(|processes| !processes.is_empty())),
        "{processes:?}"
    );

    let kills = number_from_env("KILLS").and_then(|kills| usize::try_from(kills).ok());
    let kills = kills.unwrap_or(testkit::rounds(faults::KILLS, 160));
    let quorum_lost = number_from_env("QUORUM_LOST").map(Duration::from_secs);
    let quorum_lost = quorum_lost.unwrap_or(if soak { LONG_QUORUM_LOSS } else { faults::FAULT_DURATION });
    let selected = if soak { &faults::ALL[..] } else { &faults::MAIN };
    let plan = faults::plan(&mut random, selected, kills, quorum_lost);
    schedulers.iter_mut().for_each(ChaosScheduler::expect_faults);
    execute_plan(&mut cluster, &mut schedulers, &mut random, &plan);
    partition_until_enough_happened(&mut cluster, &mut schedulers, &mut random);

    // All faults are over: all agents are back with their ids, and the first tasks are still the same processes.
    assert_eq!(cluster.wait_all_registered(), ids);
    wait_for_new_offer(&cluster, &mut schedulers);
    schedulers.iter_mut().for_each(ChaosScheduler::finish);
    drive_until(&cluster, &mut schedulers, RECOVERY, |schedulers| {
        all_of(schedulers, ChaosScheduler::unfinished)
    });
    assert_eq!(
        schedulers.iter().map(persistent_processes).collect::<Vec<_>>(),
        processes,
        "tasks that did not keep running"
    );
    assert_eq!(cluster.frameworks(), schedulers.iter().map(ChaosScheduler::id).collect());
    schedulers.iter_mut().for_each(ChaosScheduler::kill_all);
    drive_until(&cluster, &mut schedulers, RECOVERY, |schedulers| {
        all_of(schedulers, ChaosScheduler::without_end)
    });

    let starts = cluster.count_starts();
    drive_until(&cluster, &mut schedulers, RECOVERY, |schedulers| {
        tasks_without_final_update(schedulers, &starts)
    });
    check_task_records(&starts, &schedulers);
    let terms = checker::check(&cluster);
    drills::check_all_seen(&cluster);
    let count = |kind| {
        schedulers.iter().flat_map(|w| w.records.values()).filter(|record| record.kind == kind).count()
    };
    let kinds = [Kind::Finishes, Kind::Fails, Kind::Lasts].map(count);
    println!(
        "{} tasks (finish, fail, last: {kinds:?}), {} leaderships",
        kinds.iter().sum::<usize>(),
        terms.len()
    );
    for (agent, before) in cluster.agents.iter().zip(&before) {
        agent.assert_nothing_left(before);
    }
}
