//! The wall clock jumps while masters and agents run: timers follow the monotonic clock and expire neither sooner nor
//! later, and dates follow the wall clock.

use std::path::Path;
use std::time::{Duration, Instant, UNIX_EPOCH};

use integration::process::check_output;
use integration::task::{shell, task};
use integration::{Cluster, Options, OrFail, WallClock, eventually, needs};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::{assert_no_panic, assert_works, run_to_end};

/// The time after which an agent repeats an update that wasn't acknowledged.
const UPDATE_RETRY: Duration = Duration::from_secs(10);

/// A cluster whose wall clock the test controls.
fn start_with_clock(options: Options) -> (Cluster, WallClock) {
    let mut cluster = Cluster::empty(options);
    let clock = WallClock::new(cluster.path("clock"));
    cluster.options().master_env = clock.environment();
    cluster.options().agent_env = clock.environment();
    cluster.start_master();
    cluster.start_agent();
    cluster.agent_id();
    (cluster, clock)
}

#[track_caller]
fn last_log_year(log: &str) -> u32 {
    let last = log.lines().last().unwrap_or_default();
    last.get(..4).and_then(|year| year.parse().ok()).unwrap_or_else(|| panic!("a line with its time: {last}"))
}

/// The whole years by which the date of a status is ahead of the real time.
fn years_ahead(status: &Value) -> f64 {
    let seconds = status["timestamp"].as_f64().or_fail("a date")
        - UNIX_EPOCH.elapsed().or_fail("the time").as_secs_f64();
    (seconds / (365.0 * 86_400.0)).round()
}

#[test]
#[ignore = "needs root"]
fn timers_expire_neither_early_nor_late() {
    needs!("faketime");
    let options = Options::default().short_ping_timeout().agent("--gc_delay=1hrs");
    let (mut cluster, clock) = start_with_clock(options);
    let agent = cluster.agent_id();
    let mut scheduler = cluster.scheduler();
    assert_works(&mut scheduler, "before");
    let sandbox = std::fs::canonicalize(cluster.sandbox(scheduler.id(), "before")).unwrap();
    scheduler.start(|offer| task("survives", offer, shell("exec sleep 1000")));
    scheduler.wait_for("survives", "TASK_RUNNING");
    let mut years = Vec::new();
    let mut dates = Vec::new();
    for (number, by) in ["+10y", "-10y", "+1d", "-1d", "+0"].into_iter().enumerate() {
        clock.jump(by);
        assert_works(&mut scheduler, &format!("task-{number}"));
        years.push(last_log_year(&cluster.master_process().log()));
        // An update without an acknowledgement is repeated after ten seconds, not at once.
        scheduler.acknowledging = false;
        let launched = Instant::now();
        scheduler.start(|offer| task(&format!("repeated-{number}"), offer, shell("exit 0")));
        let first = scheduler.wait_for(&format!("repeated-{number}"), "TASK_STARTING");
        dates.push(years_ahead(&first));
        scheduler.acknowledging = true;
        let quiet = Instant::now();
        while quiet.elapsed() < Duration::from_secs(1) {
            scheduler.next(Duration::from_millis(100));
        }
        let again = scheduler.seen.iter().filter(|e| e["update"]["status"]["uuid"] == first["uuid"]).count();
        assert!(again == 1 || launched.elapsed() >= UPDATE_RETRY, "{by}: sent {again} times");
        scheduler.acknowledge(&first);
        assert_eq!(scheduler.wait_for_end(&format!("repeated-{number}"))["state"], "TASK_FINISHED", "{by}");
    }
    // The processes saw the jumps, in both directions.
    assert!(years[0] > years[4] + 8 && years[1] + 8 < years[4], "{years:?}");
    assert_eq!(dates, [10.0, -10.0, 0.0, 0.0, 0.0], "the agent dates its updates");
    let lost_states = ["TASK_UNREACHABLE", "TASK_LOST"];
    assert!(scheduler.states("survives").iter().all(|state| !lost_states.contains(&state.as_str())));
    assert_eq!(cluster.agent_id(), agent);
    assert!(sandbox.exists(), "{} was deleted early", sandbox.display());
    // An agent that is really gone is noticed, even if the clock jumps back by ten years.
    clock.jump("-10y");
    cluster.agent_process().signal(Signal::STOP);
    assert_eq!(years_ahead(&scheduler.wait_for("survives", "TASK_UNREACHABLE")), -10.0, "the master's date");
    clock.jump("+1d");
    cluster.agent_process().signal(Signal::CONT);
    scheduler.wait_for("survives", "TASK_RUNNING");
    scheduler.kill("survives");
    assert_eq!(scheduler.wait_for_end("survives")["state"], "TASK_KILLED");
    assert_no_panic(&cluster);
}

#[test]
#[ignore = "needs root"]
fn an_agent_with_a_wrong_clock_is_a_problem() {
    needs!("faketime");
    let mut cluster = Cluster::empty(Options::default().short_ping_timeout());
    let clock = WallClock::new(cluster.path("clock"));
    cluster.options().agent_env = clock.environment();
    cluster.start_master();
    cluster.start_agent();
    cluster.agent_id();
    let problems = || cluster.state("/overview/problems").to_string();
    clock.jump("-3d");
    eventually("the clock is reported", || problems().contains("its clock is 3 days behind").then_some(()));
    clock.jump("+0");
    eventually("the problem is gone", || (!problems().contains("clock_skew")).then_some(()));
}

#[test]
#[ignore = "needs root"]
fn an_unused_offer_is_rescinded_when_the_clock_jumps() {
    needs!("faketime");
    let (cluster, clock) = start_with_clock(Options::default().master("--offer_timeout=1secs"));
    let mut scheduler = cluster.scheduler();
    for by in ["+10y", "-10y", "+1d", "-1d", "+0"] {
        let offer = scheduler.offer();
        clock.jump(by);
        scheduler.wait("its end", |event| (event["rescind"]["offer_id"] == offer["id"]).then_some(()));
    }
    assert_no_panic(&cluster);
}

#[test]
#[ignore = "needs root"]
fn an_update_is_repeated_on_time_when_the_clock_jumps() {
    needs!("faketime");
    let (cluster, clock) = start_with_clock(Options::default());
    let mut scheduler = cluster.scheduler();
    scheduler.acknowledging = false;
    let launched = Instant::now();
    scheduler.start(|offer| task("repeated", offer, shell("exit 0")));
    let first = scheduler.wait_for("repeated", "TASK_STARTING");
    clock.jump("-10y");
    // An offer that was declined for a time stays away for that time.
    let offer = scheduler.offer();
    let declined = Instant::now();
    scheduler.send(json!({"type": "DECLINE", "decline": {
        "offer_ids": [offer["id"]], "filters": {"refuse_seconds": 3.0}}}));
    clock.jump("+1d");
    // Gives the master time to see the jump. An offer that arrives meanwhile is kept.
    scheduler.next(Duration::from_secs(1));
    clock.jump("-1d");
    let _ = scheduler.offer();
    assert!(declined.elapsed() >= Duration::from_secs(3), "offered again after {:?}", declined.elapsed());
    let again = scheduler.wait_for("repeated", "TASK_STARTING");
    let took = launched.elapsed();
    assert_eq!(first["uuid"], again["uuid"]);
    assert!(took >= UPDATE_RETRY, "repeated after {took:?}");
    scheduler.acknowledging = true;
    scheduler.acknowledge(&again);
    assert_eq!(scheduler.wait_for_end("repeated")["state"], "TASK_FINISHED");
    assert_no_panic(&cluster);
}

#[test]
#[ignore = "needs root"]
fn sandboxes_with_future_dates_are_removed_on_time() {
    needs!("faketime", "nsenter", "unshare");
    let (mut cluster, clock) = start_with_clock(
        // On an empty disk of its own, since the age at which sandboxes are removed depends on the disk usage.
        Options { disk_mb: Some(64), ..Options::default() }
            .agent("--gc_delay=4secs")
            .agent("--gc_disk_headroom=0"),
    );
    let mut scheduler = cluster.scheduler();
    // Jumps while the agent runs don't affect this.
    let start = Instant::now();
    assert_works(&mut scheduler, "first");
    let real = |cluster: &Cluster, id: &str, task: &str| {
        let latest = cluster.sandbox(id, task);
        // The link contains an absolute path.
        std::fs::read_link(cluster.disk().host_path(&latest)).or_fail(latest.display())
    };
    let exists = |cluster: &Cluster, path: &Path| cluster.disk().host_path(path).exists();
    let first = real(&cluster, scheduler.id(), "first");
    clock.jump("-10y");
    eventually("the sandbox is deleted", || (!exists(&cluster, &first)).then_some(()));
    assert!(start.elapsed() > Duration::from_secs(2), "after {:?}", start.elapsed());
    // The restarted agent finds files that seem to be written ten years in the future.
    let end = run_to_end(&mut scheduler, "second", "exit 0");
    assert_eq!(end["state"], "TASK_FINISHED");
    let second = real(&cluster, scheduler.id(), "second");
    let meta = cluster.work_dir().join("meta").join(second.strip_prefix(cluster.work_dir()).unwrap());
    let updates = meta.join("tasks/second/task.updates");
    eventually("its end is on disk", || exists(&cluster, &meta.join("executor.sentinel")).then_some(()));
    cluster.kill_agent();
    let mut touch = cluster.disk().command("touch");
    check_output(touch.args(["--no-create", "--date=now + 10 years"]).args([&updates, &second]));
    clock.jump("+0");
    cluster.start_agent();
    cluster.agent_id();
    assert_works(&mut scheduler, "third");
    let third = real(&cluster, scheduler.id(), "third");
    for sandbox in [second, third] {
        eventually("the sandbox is deleted", || (!exists(&cluster, &sandbox)).then_some(()));
    }
    assert_no_panic(&cluster);
}
