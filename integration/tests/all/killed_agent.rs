//! The agent is killed at random moments, again and again, while it fetches files, runs checks and serves shells.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use integration::files::{gzip, tar};
use integration::leftovers::processes_with;
use integration::task::{is_terminal, shell, task};
use integration::{Cluster, FileServer, OrFail, Scheduler, eventually, needs};
use model::random::SeededRng;
use serde_json::{Value, json};

/// How often the agent is killed.
const KILLS: usize = 20;
/// The same for a long run (`SOAK=1`).
const SOAK_KILLS: usize = 100;
/// Maximum number of milliseconds between a launch and the kill. By then the tasks usually run.
const MAX_KILL_DELAY_MS: u64 = 800;

/// Launches tasks that fetch an archive, record their start, and have a health check.
#[track_caller]
fn launch(scheduler: &mut Scheduler, archive: &str, starts: &Path, tasks: &[(String, &str)]) {
    let offer = scheduler.offer();
    let make = |(name, command): &(String, &str)| {
        let line = format!("echo {name} >>{}; [ -e kit/healthy ] || exit 99; {command}", starts.display());
        let mut task = task(name, &offer, shell(&line));
        task["command"]["uris"] = json!([{"value": archive}]);
        task["health_check"] = json!({
            "type": "COMMAND", "command": shell("[ -e kit/healthy ]"), "delay_seconds": 0.0, "interval_seconds": 0.2,
        });
        task
    };
    let tasks = tasks.iter().map(make).collect();
    scheduler.launch(&offer, tasks);
}

/// A generator whose seed is printed. `SEED` repeats the random moments of a run.
pub fn seeded_rng() -> SeededRng {
    let given = std::env::var("SEED").ok().map(|seed| seed.parse::<u64>().or_fail("SEED is a number"));
    let seed = given.unwrap_or_else(|| std::process::id().into());
    println!("SEED={seed}");
    SeededRng::new(seed)
}

/// Handles events, as a scheduler does, for this time.
pub fn handle_events(scheduler: &mut Scheduler, span: Duration) {
    let start = Instant::now();
    while start.elapsed() < span {
        scheduler.next(span.saturating_sub(start.elapsed()));
    }
}

/// Waits until a task runs or has ended.
#[track_caller]
pub fn wait_until_started(scheduler: &mut Scheduler, name: &str) {
    let status_of = |event: &Value| {
        let status = &event["update"]["status"];
        if status["task_id"]["value"] != name {
            return None;
        }
        let state = status["state"].as_str()?;
        (state == "TASK_RUNNING" || is_terminal(state)).then_some(())
    };
    if !scheduler.seen.iter().any(|event| status_of(event).is_some()) {
        scheduler.wait(&format!("{name} to run or to end"), status_of);
    }
}

/// The reported ends of a task, each once however often it arrived.
pub fn final_states(scheduler: &Scheduler, name: &str) -> BTreeSet<(String, String)> {
    let statuses = scheduler.seen.iter().map(|event| &event["update"]["status"]);
    let task_statuses = statuses.filter(|status| status["task_id"]["value"] == name);
    let status_of =
        task_statuses.filter_map(|status| Some((status["state"].as_str()?, status["uuid"].to_string())));
    status_of.filter(|(state, _)| is_terminal(state)).map(|(state, uuid)| (state.to_owned(), uuid)).collect()
}

/// Each task was started at most once and has one end: its own, or TASK_DROPPED or TASK_FAILED if the agent was killed
/// before the start.
#[track_caller]
fn check_tasks(scheduler: &Scheduler, starts: &str, tasks: &[(String, &str)]) {
    for (name, expected_state) in tasks {
        let times = starts.lines().filter(|line| line == name).count();
        let final_states = final_states(scheduler, name);
        println!("{name} has begun {times} times and ended as {final_states:?}");
        assert!(
            times <= 1 && final_states.len() == 1,
            "{name} has begun {times} times and ended as {final_states:?}"
        );
        let unbegun = ["TASK_DROPPED", "TASK_FAILED"];
        let is_right = |state: &str| state == *expected_state || (times == 0 && unbegun.contains(&state));
        assert!(
            final_states.iter().all(|(state, _)| is_right(state)),
            "{name} has begun {times} times: {final_states:?}"
        );
    }
}

#[test]
#[ignore = "needs root"]
fn no_task_is_lost_or_started_twice_when_its_agent_is_killed() {
    needs!();
    let kills = testkit::rounds(KILLS, SOAK_KILLS);
    let (mut random, server) = (seeded_rng(), FileServer::start());
    // So large that the agent may be killed while it downloads or unpacks the file.
    let noise: String = (0..1_000_000).map(|number| format!("{number}\n")).collect();
    let archive = server.put("kit.tgz", gzip(&tar(&[("kit/noise", &noise), ("kit/healthy", "")])));
    let mut cluster = Cluster::start();
    cluster.run(&["--uri", &archive, "--", "true"]).expect(0);
    let before = cluster.inventory();
    let (mut scheduler, starts) = (cluster.scheduler(), cluster.path("begun"));

    // Each task with its final state, if it was started.
    let mut tasks = vec![("first".to_owned(), "TASK_KILLED")];
    launch(&mut scheduler, &archive, &starts, &[("first".to_owned(), "exec sleep 1000")]);
    scheduler.wait("a healthy task", |event| (event["update"]["status"]["healthy"] == true).then_some(()));
    for round in 0..kills {
        let variable = format!("SESSION={}-{round}", scheduler.id());
        let session = || processes_with(&variable);
        let option = format!("--env={variable}");
        let client = cluster.cli(&["task", "exec", "first", &option, "--", "sleep", "1000"]);
        eventually("a session is open", || (!session().is_empty()).then_some(()));
        let (long, short) = (format!("long-{round}"), format!("short-{round}"));
        let (command, end) = [("exit 0", "TASK_FINISHED"), ("exit 3", "TASK_FAILED")][round % 2];
        let both = [(long.clone(), "exec sleep 1000"), (short.clone(), command)];
        launch(&mut scheduler, &archive, &starts, &both);
        tasks.extend([(long, "TASK_KILLED"), (short, end)]);
        handle_events(&mut scheduler, Duration::from_millis(random.below(MAX_KILL_DELAY_MS)));
        cluster.kill_agent();
        client.wait().expect(1);
        cluster.start_agent();
        cluster.agent_id();
        eventually("the session has ended", || session().is_empty().then_some(()));
    }

    for (name, _) in &tasks {
        wait_until_started(&mut scheduler, name);
    }
    for (name, expected_state) in &tasks {
        if *expected_state == "TASK_KILLED" && final_states(&scheduler, name).is_empty() {
            scheduler.kill(name);
        }
    }
    for (name, _) in &tasks {
        scheduler.wait_for_end(name);
    }
    eventually("each end is acknowledged", || {
        cluster.state("/state")["frameworks"][0]["tasks"].as_array()?.is_empty().then_some(())
    });
    check_tasks(&scheduler, &fs::read_to_string(&starts).or_fail(starts.display()), &tasks);
    let unhealthy = scheduler.seen.iter().find(|event| event["update"]["status"]["healthy"] == false);
    assert_eq!(unhealthy, None, "a check failed that should not");
    cluster.assert_nothing_left(&before);
}
