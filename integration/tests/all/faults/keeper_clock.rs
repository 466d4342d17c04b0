//! The wall clock jumps by an hour while keepers of containers run. Their empty environment rules out libfaketime. The
//! grace period of a kill and the maximum run time of a task must keep their length, and the recorded end must be after
//! the start.

use std::time::{Duration, Instant};

use integration::task::{shell, task};
use integration::{Cluster, HostClock, Options, OrFail, Scheduler, eventually, needs};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::assert_no_panic;

const HOUR: i64 = 3600;

fn start_with_clock() -> (Cluster, HostClock) {
    let mut cluster = Cluster::empty(Options::default());
    let clock = HostClock::new(cluster.path("clock"));
    cluster.options().agent_prefix = clock.command_prefix();
    cluster.start_master();
    cluster.start_agent();
    cluster.agent_id();
    (cluster, clock)
}

/// Launches a shell command that ignores SIGTERM, with additional fields of the task. Returns the launch time.
#[track_caller]
fn start_stubborn_task(scheduler: &mut Scheduler, id: &str, fields: &Value) -> Instant {
    let start = Instant::now();
    scheduler.start(|offer| {
        let mut task = task(id, offer, shell("trap '' TERM; date +%s > now; while :; do sleep 0.1; done"));
        for (name, value) in fields.as_object().into_iter().flatten() {
            task[name] = value.clone();
        }
        task
    });
    scheduler.wait_for(id, "TASK_RUNNING");
    start
}

/// A timer that a jump has lengthened by an hour needs no check: the wait for its effect times out.
#[track_caller]
fn assert_not_shortened(what: &str, since: Instant, min: Duration) {
    let elapsed = since.elapsed();
    assert!(elapsed >= min, "{what}: {elapsed:?}");
}

/// Seconds since 1970 by the real clock.
fn now() -> i64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).or_fail("the time");
    i64::try_from(since.as_secs()).or_fail("seconds")
}

#[test]
#[ignore = "needs root"]
fn a_grace_period_keeps_its_length_when_the_clock_jumps() {
    needs!("unshare", "cc");
    let (cluster, clock) = start_with_clock();
    let mut scheduler = cluster.scheduler();
    let grace = Duration::from_secs(3);
    let fields = json!({"kill_policy": {"grace_period": {"nanoseconds": 3_000_000_000_u64}}});
    for (number, by) in [HOUR, -HOUR, 0].into_iter().enumerate() {
        let id = format!("killed-{number}");
        start_stubborn_task(&mut scheduler, &id, &fields);
        let mark = cluster.sandbox(scheduler.id(), &id).join("now");
        eventually("the task ignores SIGTERM", || mark.exists().then_some(()));
        let start = Instant::now();
        scheduler.kill(&id);
        scheduler.wait_for(&id, "TASK_KILLING");
        clock.jump(by);
        assert_eq!(scheduler.wait_for_end(&id)["state"], "TASK_KILLED");
        assert_not_shortened(&id, start, grace);
    }
    assert_no_panic(&cluster);
}

#[test]
#[ignore = "needs root"]
fn a_maximum_run_time_keeps_its_length_when_the_clock_jumps() {
    needs!("unshare", "cc");
    let (mut cluster, clock) = start_with_clock();
    let mut scheduler = cluster.scheduler();
    // The clock must jump and the agent must be stopped within this time.
    let longest = testkit::timeout_secs(6);
    let fields = json!({
        "max_completion_time": {"nanoseconds": longest.as_secs() * 1_000_000_000},
        "kill_policy": {"grace_period": {"nanoseconds": 0}},
    });
    let mut before = 0;
    for (number, by) in [HOUR, -HOUR].into_iter().enumerate() {
        let id = format!("limited-{number}");
        let start = start_stubborn_task(&mut scheduler, &id, &fields);
        // This shows that the task's own clock jumps.
        let sandbox = std::fs::canonicalize(cluster.sandbox(scheduler.id(), &id)).unwrap();
        let task_time = eventually("its own time", || {
            std::fs::read_to_string(sandbox.join("now")).ok()?.trim().parse::<i64>().ok()
        });
        assert!((task_time - now() - before).abs() < 60, "{task_time} when it is {} off by {before}", now());
        clock.jump(by);
        before = by;
        // The running agent would remove the record.
        cluster.agent_process().signal(Signal::STOP);
        let (from, to) = eventually("the record of its exit", || exit_record(&cluster));
        assert_not_shortened(&id, start, longest);
        cluster.agent_process().signal(Signal::CONT);
        let end = scheduler.wait_for_end(&id);
        assert_eq!(end["reason"], "REASON_MAX_COMPLETION_TIME_REACHED", "{end}");
        let ran = Duration::from_millis(to.saturating_sub(from));
        assert!(from < to && ran >= longest - Duration::from_millis(500), "from {from} to {to}");
        assert!(ran <= start.elapsed(), "the record includes the jump: from {from} to {to}");
        // The times of statuses are in order, by any clock.
        let times: Vec<f64> = scheduler
            .seen
            .iter()
            .map(|event| &event["update"]["status"])
            .filter(|status| status["task_id"]["value"] == id.as_str() && status.get("uuid").is_some())
            .filter_map(|status| status["timestamp"].as_f64())
            .collect();
        assert!(times.len() >= 3 && times.is_sorted(), "{times:?}");
    }
    assert_no_panic(&cluster);
}

/// Start and finish time in the record of a container's exit. The record is removed together with the container.
fn exit_record(cluster: &Cluster) -> Option<(u64, u64)> {
    let directories = std::fs::read_dir(cluster.runtime_dir().join("containers")).ok()?.flatten();
    let files =
        directories.flat_map(|directory| std::fs::read_dir(directory.path()).into_iter().flatten().flatten());
    files.into_iter().find_map(|file| {
        let exit_record: Value = serde_json::from_str(&std::fs::read_to_string(file.path()).ok()?).ok()?;
        let time = |name: &str| exit_record["exited"][name].as_u64();
        Some((time("started_at_ms")?, time("finished_at_ms")?))
    })
}
