//! Tests of the short-lived processes that create a container.
use std::fs;
use std::time::{Duration, Instant};

use runtime::protocol::Command;
use runtime::{Exit, LaunchError};
use rustix::process::{Pid, Signal, kill_process};
use testkit::rounds;

use crate::starting::pause;
use crate::volumes::output;
use crate::world::{eventually, keeper_pid, wait_timeout, world};

const BUILDER: &str = "tepui-builder";
const INTERMEDIATE: &str = "youki:[1:INTER]";
const INIT: &str = "youki:[2:INIT]";

/// A process' name, unless it has exited.
fn name_of(pid: Pid) -> Option<String> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let (name, state) = stat.split_once('(')?.1.rsplit_once(") ")?;
    (!state.starts_with('Z')).then(|| name.to_owned())
}

/// Waits for a keeper's child of this name. `None` if the start has passed it.
fn catch(keeper: Pid, name: &str) -> Option<Pid> {
    let begin = Instant::now();
    while begin.elapsed() < wait_timeout() {
        let children = fs::read_to_string(format!("/proc/{keeper}/task/{keeper}/children")).unwrap();
        for child in children.split_whitespace().filter_map(|pid| Pid::from_raw(pid.parse().unwrap())) {
            match name_of(child).as_deref() {
                Some(found) if found == name => return Some(child),
                None | Some("tepui-keeper" | BUILDER | INTERMEDIATE | INIT) => {}
                Some(_) => return None,
            }
        }
        pause(Duration::from_micros(50));
    }
    panic!("the start hangs")
}

#[test]
#[ignore = "needs root"]
fn a_start_that_is_killed_anywhere_names_the_cause_and_leaves_nothing() {
    let world = world();
    let mut round = 0;
    for (name, step) in [(BUILDER, 1500), (INTERMEDIATE, 0), (INIT, 500)] {
        let mut failures = 0;
        eventually(name, || {
            round += 1;
            let mut spec = world.spec(&format!("killed{round}"), &["sleep", "1000"]);
            spec.isolation.pid = round % 3 != 0;
            let mut keeper = world.runtime.launch(&spec).unwrap();
            if let Some(victim) = catch(keeper_pid(&mut keeper), name) {
                pause(Duration::from_micros(round % 16 * step));
                let _ = kill_process(victim, Signal::KILL);
            }

            if let Err(error) = keeper.wait_started() {
                let LaunchError::Failed { failure, .. } = error else { panic!("{error}") };
                assert!(failure.message.ends_with("was it killed?"), "{name}: {failure}");
                failures += 1;
            } else {
                let _ = keeper.send(&Command::Kill { grace_ms: Some(0), why: None });
                assert_eq!(keeper.wait_exit().unwrap().status, Exit::Signal(libc::SIGKILL));
            }
            world.clean_up(keeper, &spec.id);
            failures >= if step == 0 { 1 } else { rounds(12, 100) }
        });
    }
}

/// libcontainer's init waits for the builder, which dies with the keeper.
#[test]
#[ignore = "needs root"]
fn a_half_built_container_does_not_outlive_its_keeper() {
    let world = world();
    let mut round = 0;
    eventually("an init is caught", || {
        round += 1;
        let spec = world.spec(&format!("orphan{round}"), &["sleep", "1000"]);
        let keeper = keeper_pid(&mut world.runtime.launch(&spec).unwrap());
        let init = catch(keeper, INIT);
        kill_process(keeper, Signal::KILL).unwrap();

        eventually("the init doesn't wait", || init.and_then(name_of).as_deref() != Some(INIT));
        eventually("the keeper is gone", || !world.runtime.has_keeper(&spec.id));
        world.runtime.cleanup(&spec.id).unwrap();
        world.assert_gone();
        init.is_some()
    });
}

#[test]
#[ignore = "needs root"]
fn the_command_has_its_whole_limit_of_processes_at_once() {
    let world = world();
    for round in 0..rounds(5, 200) {
        let mut spec = world.script(&format!("few{round}"), "/bin/echo forked; exit");
        spec.limits.pids_max = Some(3);
        assert_eq!(output(&world, &spec), "forked\n");
    }
}
