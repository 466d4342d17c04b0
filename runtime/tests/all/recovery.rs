//! Keepers survive the death of their callers; and when a keeper dies too, cleanup removes everything of its container.
use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Command as Process, Stdio};
use std::time::Duration;

use runtime::protocol::{Command, Report};
use runtime::{ContainerId, ContainerOutcome, ContainerState, Exit, Isolation, KeeperHandle, Runtime};
use rustix::process::{Pid, Signal, kill_process};

use crate::world::{PROBE, World, eventually, keeper_pid, wait_for, world};

/// Launches a container through another process, which is killed once the command runs.
fn orphan(world: &World, spec: &runtime::ContainerSpec) {
    let mut caller = world.spawn_launcher(spec);
    eventually("the command runs", || world.stdout(spec.id.as_str()).contains("ready"));
    caller.kill().unwrap();
    caller.wait().unwrap();
}

#[test]
#[ignore = "needs root"]
fn a_container_outlives_its_caller_and_is_found_again() {
    let world = world();
    let spec = world
        .script("orphan", "echo ready; while [ ! -e /mnt/mesos/sandbox/go ]; do sleep 0.05; done; exit 9");
    orphan(&world, &spec);
    let mut found = world.runtime.recover();
    assert_eq!(found.len(), 1);
    let ContainerState::Running(stream) = found.remove(0).state else { panic!("it must be running") };
    let mut keeper = KeeperHandle::new(spec.id.clone(), stream);
    let started = keeper.wait_started().unwrap();
    // Any number of callers receive the same reports.
    for _ in 0..20 {
        assert_eq!(world.connect(&spec.id).wait_started().unwrap(), started);
    }
    fs::write(world.sandbox("orphan").join("go"), "").unwrap();
    let mut last = world.connect(&spec.id);
    let record = last.wait_exit().unwrap();
    assert_eq!((record.status, record.killed_by_us), (Exit::Code(9), None));
    while last.report().is_ok() {}
    // Later callers find the exit record.
    assert!(world.runtime.connect(&spec.id).is_err());
    let found = world.runtime.recover();
    assert!(
        matches!(&found[..], [container] if matches!(&container.state, ContainerState::Ended(ContainerOutcome::Exited(r)) if *r == record))
    );
    world.clean_up(last, &spec.id);
    assert!(world.runtime.recover().is_empty());
}

#[test]
#[ignore = "needs root"]
fn container_that_exits_unobserved_leaves_an_exit_record() {
    let world = world();
    let spec = world
        .script("alone", "echo ready; while [ ! -e /mnt/mesos/sandbox/go ]; do sleep 0.05; done; kill -9 $$");
    orphan(&world, &spec);
    fs::write(world.sandbox("alone").join("go"), "").unwrap();
    eventually("the record is there", || world.runtime.outcome(&spec.id).is_some());
    eventually("all is gone", || world.processes().is_empty() && world.cgroups().is_empty());
    let Some(ContainerOutcome::Exited(record)) = world.runtime.outcome(&spec.id) else { panic!("no record") };
    assert_eq!((record.status, record.oom_kills), (Exit::Signal(9), 0));
    world.runtime.cleanup(&spec.id).unwrap();
}

#[test]
#[ignore = "needs root"]
fn killed_keeper_is_reported_as_lost_and_cleaned_up() {
    let world = world();
    let spec = world.script("lost", "trap '' TERM HUP; echo ready; while :; do sleep 100; done");
    let mut keeper = world.runtime.launch(&spec).unwrap();
    let pid = keeper_pid(&mut keeper);
    keeper.wait_started().unwrap();
    // Without its keeper the command has no reader for its output, and would be ended by SIGPIPE.
    eventually("the trap is set", || world.stdout("lost") == "ready\n");
    kill_process(pid, Signal::KILL).unwrap();
    assert!(keeper.wait_exit().is_err());
    assert!(
        matches!(&world.runtime.recover()[..], [container] if matches!(container.state, ContainerState::Lost))
    );
    assert!(!world.processes().is_empty());
    world.runtime.cleanup(&spec.id).unwrap();
    world.assert_gone();
    assert!(world.runtime.recover().is_empty());
}

#[test]
#[ignore = "needs root"]
fn containers_are_found_after_the_cgroups_root_was_changed() {
    let world = world();
    let spec = world.spec("moved", &["sleep", "100"]);
    let mut keeper = world.runtime.launch(&spec).unwrap();
    let pid = keeper_pid(&mut keeper);
    keeper.wait_started().unwrap();
    let mut config = world.config.clone();
    config.earlier_cgroups_roots = vec![std::mem::replace(&mut config.cgroups_root, "tepui-none".to_owned())];
    let host = Runtime::probe(&Isolation::default()).unwrap();
    let later = Runtime::new(config, host).unwrap();
    assert!(later.statistics(&spec.id).unwrap().memory_current_bytes.is_some_and(|bytes| bytes > 0));
    kill_process(pid, Signal::KILL).unwrap();
    drop(keeper);
    eventually("the keeper is gone", || !later.has_keeper(&spec.id));
    later.cleanup(&spec.id).unwrap();
    world.assert_gone();
}

#[test]
#[ignore = "needs root"]
fn stopping_the_cgroup_holder_gives_containers_their_grace_period() {
    let world = world();
    let mut holder =
        Process::new(PROBE).args(["hold-containers", &world.marker]).stdout(Stdio::piped()).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(holder.stdout.take().unwrap()).read_line(&mut line).unwrap();
    assert_eq!(line, "ready\n");
    let trap = "trap 'echo asked; exit 5' TERM; echo up; while :; do sleep 0.05; done";
    let polite = world.start(&world.script("polite", trap));
    let mut stubborn = world.script("stubborn", "trap '' TERM; echo up; while :; do sleep 0.05; done");
    stubborn.kill_grace = Duration::from_millis(300);
    let stubborn = world.start(&stubborn);
    eventually("traps are set", || ["polite", "stubborn"].iter().all(|id| world.stdout(id) == "up\n"));
    kill_process(Pid::from_child(&holder), Signal::TERM).unwrap();
    assert!(holder.wait().unwrap().success());
    assert_eq!(world.stdout("polite"), "up\nasked\n");
    for (mut keeper, id, status) in
        [(polite, "polite", Exit::Code(5)), (stubborn, "stubborn", Exit::Signal(9))]
    {
        assert_eq!(keeper.wait_exit().unwrap().status, status);
        world.clean_up(keeper, &ContainerId::new(id).unwrap());
    }
}

#[test]
#[ignore = "needs root"]
fn a_keeper_killed_at_any_moment_of_the_start_leaves_nothing_after_cleanup() {
    let world = world();
    for step in 0..25u32 {
        let spec = world.spec(&format!("early{step}"), &["sleep", "100"]);
        let mut keeper = world.runtime.launch(&spec).unwrap();
        let pid = keeper_pid(&mut keeper);
        let pause = rustix::event::Timespec { tv_sec: 0, tv_nsec: i64::from(step) * 1_000_000 };
        let _ = rustix::event::poll(&mut [], Some(&pause));
        kill_process(pid, Signal::KILL).unwrap();
        while keeper.report().is_ok() {}
        world.runtime.cleanup(&spec.id).unwrap();
        eventually("nothing is left", || world.processes().is_empty() && world.cgroups().is_empty());
        assert_eq!(world.mounts(), Vec::<String>::new());
    }
}

#[test]
#[ignore = "needs root"]
fn slow_caller_cannot_block_a_keeper() {
    let world = world();
    let spec = world.spec("slow", &["sleep", "100"]);
    let mut keeper = world.start(&spec);
    let mut slow = world.connect(&spec.id);
    for _ in 0..2000 {
        if slow.send(&Command::Statistics {}).is_err() {
            break;
        }
    }
    keeper.send(&Command::Statistics {}).unwrap();
    wait_for(&mut keeper, |report| matches!(report, Report::Statistics { .. }));
    world.kill(keeper, Some(0));
}
