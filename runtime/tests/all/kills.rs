//! Tests of kills: the grace period, processes that ignore SIGTERM, and that no process survives.
use std::time::{Duration, Instant};

use runtime::protocol::{Command, Report};
use runtime::{ContainerSpec, Exit, KillReason};
use rustix::process::{Signal, kill_process};

use crate::world::{eventually, keeper_pid, wait_for, world};

/// A default grace period that outlasts the test, so that only the one of the kill request can stop the container.
const ENDLESS_GRACE: Duration = Duration::from_secs(86_400);

#[test]
#[ignore = "needs root"]
fn a_command_that_handles_sigterm_is_not_killed() {
    let world = world();
    let spec =
        world.script("polite", "trap 'echo bye; exit 5' TERM; echo ready; while :; do sleep 0.05; done");
    let keeper = world.start(&spec);
    eventually("the trap is set", || world.stdout("polite") == "ready\n");
    let record = world.kill(keeper, Some(600_000));
    assert_eq!((record.status, record.forced), (Exit::Code(5), false));
    assert_eq!(record.killed_by_us, Some(KillReason::Requested));
    assert_eq!(world.stdout("polite"), "ready\nbye\n");
}

/// Mesos' command executor: the whole process tree receives SIGTERM, but not the processes that a signal handler starts
/// for the shutdown.
#[test]
#[ignore = "needs root"]
fn all_processes_receive_sigterm_and_are_waited_for() {
    let world = world();
    // The outer shell exits at once. Its children take longer, one of them in its own session.
    let app = "trap \"sleep 0.3 && echo saved; exit 0\" TERM; echo ready; while :; do sleep 0.02; done";
    let script = format!("sh -c '{app}' & setsid sh -c '{app}' & wait; true");
    for own_ids in [true, false] {
        let id = format!("asked-{own_ids}");
        let mut spec = world.script(&id, &script);
        spec.isolation.pid = own_ids;
        let keeper = world.start(&spec);
        eventually("the traps are set", || world.stdout(&id) == "ready\nready\n");
        let record = world.kill(keeper, Some(600_000));
        assert_eq!(world.stdout(&id), "ready\nready\nsaved\nsaved\n", "{}", world.stderr(&id));
        assert_eq!((record.status, record.forced), (Exit::Signal(libc::SIGTERM), false));
    }
}

#[test]
#[ignore = "needs root"]
fn processes_that_outlive_the_command_have_the_same_grace_period() {
    let world = world();
    let script = "sh -c 'trap \"\" TERM; echo ready; while :; do sleep 100; done' & wait";
    let spec = ContainerSpec { kill_grace: ENDLESS_GRACE, ..world.script("outlived", script) };
    let keeper = world.start(&spec);
    eventually("the trap is set", || world.stdout("outlived") == "ready\n");
    let begin = Instant::now();
    let record = world.kill(keeper, Some(400));
    let took = begin.elapsed();
    assert!(took >= Duration::from_millis(400), "{took:?}");
    assert_eq!((record.status, record.forced), (Exit::Signal(libc::SIGTERM), true));
}

#[test]
#[ignore = "needs root"]
fn a_plain_program_dies_of_sigterm() {
    let world = world();
    let record = world.kill(world.start(&world.spec("plain", &["sleep", "100"])), None);
    assert_eq!((record.status, record.forced), (Exit::Signal(libc::SIGTERM), false));
}

#[test]
#[ignore = "needs root"]
fn a_command_that_ignores_sigterm_is_killed_after_the_grace_period() {
    let world = world();
    let script = "trap '' TERM; echo ready; while :; do sleep 100; done";
    let spec = ContainerSpec { kill_grace: ENDLESS_GRACE, ..world.script("deaf", script) };
    let keeper = world.start(&spec);
    eventually("the trap is set", || world.stdout("deaf") == "ready\n");
    let begin = Instant::now();
    let record = world.kill(keeper, Some(400));
    let took = begin.elapsed();
    assert!(took >= Duration::from_millis(400), "{took:?}");
    assert_eq!((record.status, record.forced), (Exit::Signal(libc::SIGKILL), true));
    assert_eq!((record.killed_by_us, record.oom_kills), (Some(KillReason::Requested), 0));
}

#[test]
#[ignore = "needs root"]
fn signals_reach_the_command_itself() {
    let world = world();
    let script = "trap 'echo hello' USR1; trap 'exit 5' USR2; echo ready; while :; do sleep 0.02; done";
    let mut keeper = world.start(&world.script("signalled", script));
    eventually("the traps are set", || world.stdout("signalled") == "ready\n");
    let mut send = |signal| {
        keeper.send(&Command::Signal { signal }).unwrap();
        wait_for(&mut keeper, |report| matches!(report, Report::Signalled {} | Report::Refused(_)))
    };
    // Signal 0 only checks that it is there; 64 belongs to the keeper.
    assert_eq!([0, libc::SIGUSR1].map(&mut send), [Report::Signalled {}, Report::Signalled {}]);
    eventually("it has handled the signal", || world.stdout("signalled") == "ready\nhello\n");
    for invalid in [-3, 64, 99] {
        assert!(matches!(send(invalid), Report::Refused(_)), "{invalid}");
    }
    assert_eq!(send(libc::SIGUSR2), Report::Signalled {});
    let record = keeper.wait_exit().unwrap();
    assert_eq!((record.status, record.killed_by_us), (Exit::Code(5), None));
    let id = keeper.id().clone();
    world.clean_up(keeper, &id);
}

#[test]
#[ignore = "needs root"]
fn a_second_kill_shortens_the_grace_period() {
    let world = world();
    let spec = world.script("twice", "trap '' TERM; echo ready; while :; do sleep 100; done");
    let mut keeper = world.start(&spec);
    eventually("the trap is set", || world.stdout("twice") == "ready\n");
    keeper.send(&Command::Kill { grace_ms: Some(600_000), why: None }).unwrap();
    wait_for(&mut keeper, |report| matches!(report, Report::Killing { grace_ms: 600_000, .. }));
    let record = world.kill(keeper, Some(100));
    assert!(record.forced);
}

#[test]
#[ignore = "needs root"]
fn children_in_other_sessions_are_killed() {
    let world = world();
    let script = "for i in 1 2 3; do setsid sh -c 'trap \"\" TERM HUP; sleep 1000' & done; echo ready; wait";
    let keeper = world.start(&world.script("sessions", script));
    eventually("they run", || world.processes().iter().filter(|line| line.starts_with("sleep")).count() == 3);
    world.kill(keeper, Some(50));
    // The same if the command ends by itself.
    world.run(&world.script("left", "setsid sh -c 'trap \"\" TERM HUP; sleep 1000' & sleep 0.1"));
}

#[test]
#[ignore = "needs root"]
fn processes_without_a_pid_namespace_are_killed() {
    let world = world();
    let mut spec =
        world.script("shared", "setsid sh -c 'trap \"\" TERM HUP; sleep 1000' & sleep 0.1; exit 6");
    spec.isolation.pid = false;
    assert_eq!(world.run(&spec).status, Exit::Code(6));
    let mut spec =
        world.script("shared2", "trap '' TERM; setsid sleep 1000 & echo ready; while :; do sleep 100; done");
    spec.isolation.pid = false;
    let keeper = world.start(&spec);
    eventually("the trap is set", || world.stdout("shared2") == "ready\n");
    assert!(world.kill(keeper, Some(100)).forced);
}

#[test]
#[ignore = "needs root"]
fn k25_a_fork_bomb_is_killed() {
    let world = world();
    let mut spec = world
        .script("bomb", "trap '' TERM; bomb() { while :; do bomb & done; }; bomb & while :; do wait; done");
    spec.limits.pids_max = Some(100);
    let keeper = world.start(&spec);
    eventually("it is at its limit", || world.stderr("bomb").contains("can't fork"));
    assert!(world.kill(keeper, Some(100)).forced);
}

#[test]
#[ignore = "needs root"]
fn command_is_killed_at_its_time_limit() {
    let world = world();
    let mut spec = world.spec("long", &["sleep", "100"]);
    spec.max_completion = Some(Duration::from_millis(200));
    let record = world.run(&spec);
    assert_eq!(record.killed_by_us, Some(KillReason::CompletionTime));
    assert_eq!(record.status, Exit::Signal(libc::SIGTERM));
}

#[test]
#[ignore = "needs root"]
fn keeper_stops_its_container_on_sigterm() {
    let world = world();
    let spec = world.spec("stopped", &["sleep", "100"]);
    let mut keeper = world.runtime.launch(&spec).unwrap();
    let pid = keeper_pid(&mut keeper);
    keeper.wait_started().unwrap();
    for signal in [Signal::HUP, Signal::INT, Signal::TERM] {
        kill_process(pid, signal).unwrap();
    }
    let record = keeper.wait_exit().unwrap();
    assert_eq!(record.killed_by_us, Some(KillReason::Requested));
    world.clean_up(keeper, &spec.id);
}

#[test]
#[ignore = "needs root"]
fn a_pause_ends_at_its_deadline_and_with_a_kill() {
    let world = world();
    let script = "trap 'echo hello' USR1; trap 'exit 5' TERM; echo ready; while :; do sleep 0.02; done";
    let mut keeper = world.start(&world.script("paused", script));
    eventually("the traps are set", || world.stdout("paused") == "ready\n");
    let mut send = |command: Command| {
        keeper.send(&command).unwrap();
        wait_for(&mut keeper, |report| {
            matches!(
                report,
                Report::Paused {} | Report::Resumed { .. } | Report::Signalled {} | Report::Refused(_)
            )
        })
    };
    assert_eq!(send(Command::Pause { limit_ms: 600_000 }), Report::Paused {});
    assert_eq!(send(Command::Resume {}), Report::Resumed { was_paused: true });
    assert_eq!(send(Command::Pause { limit_ms: 1000 }), Report::Paused {});
    send(Command::Signal { signal: libc::SIGUSR1 });
    eventually("it runs again", || world.stdout("paused") == "ready\nhello\n");
    assert_eq!(send(Command::Resume {}), Report::Resumed { was_paused: false });
    assert_eq!(send(Command::Pause { limit_ms: 600_000 }), Report::Paused {});
    assert_eq!(world.kill(keeper, Some(600_000)).status, Exit::Code(5));
}
