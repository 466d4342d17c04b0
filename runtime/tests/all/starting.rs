//! Callers that die while a keeper is being started: recovery must never miss a keeper that starts later.
use std::fs;
use std::process::{Command as Process, Stdio};
use std::time::Duration;

use runtime::protocol::Command;
use runtime::{ContainerState, KeeperHandle};
use rustix::process::{Pid, Signal, kill_process};

use crate::world::{PROBE, eventually, keeper_pid, world};

pub fn pause(time: Duration) {
    let pause = rustix::event::Timespec::try_from(time).unwrap();
    let _ = rustix::event::poll(&mut [], Some(&pause));
}

#[test]
#[ignore = "needs root"]
fn caller_crash_during_launch_leaves_no_partial_container() {
    let world = world();
    let mut kinds = [0; 3];
    for step in 0..60u32 {
        let spec = world.spec(&format!("half{step}"), &["sleep", "1000"]);
        let mut caller = world.spawn_launcher(&spec);
        let directory = world.config.runtime_dir.join("containers").join(spec.id.as_str());
        if step % 3 != 0 {
            // Kills the caller in steps of a fifth of a millisecond from the creation of the directory on.
            eventually("the launch begins", || directory.exists() || caller.try_wait().unwrap().is_some());
        }
        // The last steps are long enough for the slowest machine.
        let late = u64::from(step.saturating_sub(54)) * 100_000;
        pause(Duration::from_micros(u64::from(step) * 200 + late));
        caller.kill().unwrap();
        caller.wait().unwrap();
        let found = world.runtime.recover();
        match found.into_iter().next().map(|container| container.state) {
            None => kinds[0] += 1,
            Some(ContainerState::Lost) => panic!("step {step}: a keeper ended with its caller"),
            Some(ContainerState::NeverStarted) => {
                kinds[1] += 1;
                // No keeper may start later.
                assert!(!world.runtime.has_keeper(&spec.id));
                world.runtime.cleanup(&spec.id).unwrap();
                pause(Duration::from_millis(30));
                assert!(
                    !directory.exists() && world.processes().is_empty(),
                    "step {step}: {:?}",
                    world.processes()
                );
            }
            Some(ContainerState::Running(stream)) => {
                kinds[2] += 1;
                let mut keeper = KeeperHandle::new(spec.id.clone(), stream);
                keeper.wait_started().unwrap_or_else(|error| panic!("{error}\n{}", world.log(&spec.id)));
                world.kill(keeper, Some(0));
            }
            Some(ContainerState::Ended(ending)) => panic!("step {step}: it ended: {ending:?}"),
        }
        if directory.exists() {
            world.runtime.cleanup(&spec.id).unwrap();
        }
        assert_eq!(world.cgroups().len(), 0, "step {step}");
    }
    println!("not there, never started, running: {kinds:?}");
    assert!(kinds[2] > 0, "{kinds:?}");
}

#[test]
#[ignore = "needs root"]
fn recovery_waits_for_a_starting_keeper() {
    let world = world();
    // The state during a launch: a directory, and a log with the caller's lock, held by a process that is not yet a
    // keeper.
    let spec = world.spec("slow", &["true"]);
    let directory = world.config.runtime_dir.join("containers/slow");
    fs::create_dir(&directory).unwrap();
    let mut holder = Process::new(PROBE)
        .arg("hold-start")
        .arg(directory.join("keeper.log"))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut ready = [0; 1];
    std::io::Read::read_exact(holder.stdout.as_mut().unwrap(), &mut ready).unwrap();
    assert!(world.runtime.has_keeper(&spec.id));
    let error = world.runtime.connect(&spec.id).unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::NotFound);
    assert!(world.runtime.cleanup(&spec.id).is_err(), "what is being started is not removed");
    std::thread::scope(|scope| {
        let found = scope.spawn(|| world.runtime.recover());
        pause(Duration::from_millis(200));
        assert!(!found.is_finished(), "it must be waited for");
        holder.kill().unwrap();
        holder.wait().unwrap();
        let found = found.join().unwrap();
        assert!(matches!(found[0].state, ContainerState::NeverStarted));
    });
    world.runtime.cleanup(&spec.id).unwrap();
}

#[test]
#[ignore = "needs root"]
fn container_of_an_unresponsive_keeper_is_recovered_as_running() {
    let world = world();
    let spec = world.spec("stopped", &["sleep", "1000"]);
    let mut keeper = world.start(&spec);
    // The kernel accepts the connection for the stopped keeper. So the container counts as running, and the keeper
    // handles the command once it continues.
    let pid = keeper_pid(&mut world.connect(&spec.id));
    kill_process(pid, Signal::STOP).unwrap();
    let found = world.runtime.recover();
    assert!(matches!(found[0].state, ContainerState::Running(_)));
    keeper.send(&Command::Kill { grace_ms: Some(0), why: None }).unwrap();
    kill_process(pid, Signal::CONT).unwrap();
    keeper.wait_exit().unwrap();
    world.clean_up(keeper, &spec.id);
}

/// The child processes with this name.
fn children(parent: u32, name: &str) -> Vec<u32> {
    let all = fs::read_dir("/proc").unwrap().flatten();
    let pids = all.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    let of = |pid: &u32| {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        let Some((head, tail)) = stat.rsplit_once(") ") else { return false };
        // Zombies don't count.
        head.ends_with(&format!("({name}"))
            && !tail.starts_with('Z')
            && tail.split(' ').nth(1) == Some(&parent.to_string())
    };
    pids.filter(of).collect()
}

fn send_signal(pid: u32, signal: Signal) {
    kill_process(Pid::from_raw(pid.cast_signed()).unwrap(), signal).unwrap();
}

#[test]
#[ignore = "needs root"]
fn keepers_survive_the_end_of_their_zygote() {
    let world = world();
    let me = std::process::id();
    let first = world.start(&world.spec("first", &["sleep", "1000"]));
    let second = world.start(&world.spec("second", &["sleep", "1000"]));
    let zygotes = children(me, "tepui-zygote");
    assert_eq!(zygotes.len(), 1, "{zygotes:?}");
    let keepers = children(zygotes[0], "tepui-keeper");
    assert_eq!(keepers.len(), 2, "{keepers:?}");
    for keeper in &keepers {
        // The keeper has its own session, and nothing of the caller's.
        let stat = fs::read_to_string(format!("/proc/{keeper}/stat")).unwrap();
        let session = stat.rsplit_once(") ").unwrap().1.split(' ').nth(3).unwrap();
        assert_eq!(session, keeper.to_string());
    }
    // The zygote is killed before or during a launch, which starts another one.
    send_signal(zygotes[0], Signal::KILL);
    let third = world.start(&world.spec("third", &["sleep", "1000"]));
    let later = children(me, "tepui-zygote");
    assert!(later.len() == 1 && later != zygotes, "{later:?}");
    // The zygote ends on SIGTERM, and no launch fails because of it.
    send_signal(later[0], Signal::TERM);
    let fourth = world.start(&world.spec("fourth", &["sleep", "1000"]));
    for mut keeper in [first, second, third, fourth] {
        keeper.send(&Command::Kill { grace_ms: Some(0), why: None }).unwrap();
        keeper.wait_exit().unwrap();
        while keeper.report().is_ok() {}
        world.runtime.cleanup(keeper.id()).unwrap();
    }
    world.assert_gone();
}

#[test]
#[ignore = "needs root"]
fn keepers_survive_their_caller_but_the_zygote_does_not() {
    let world = world();
    let spec = world.spec("stays", &["sleep", "1000"]);
    let mut caller = world.spawn_launcher(&spec);
    eventually("the container runs", || !world.processes().is_empty());
    let zygote = children(caller.id(), "tepui-zygote")[0];
    assert_eq!(children(zygote, "tepui-keeper").len(), 1);
    caller.kill().unwrap();
    caller.wait().unwrap();
    eventually("what it came from has ended", || {
        let name = fs::read_to_string(format!("/proc/{zygote}/comm")).unwrap_or_default();
        name != "tepui-zygote\n"
    });
    let found = world.runtime.recover();
    let [container] = &found[..] else { panic!("{found:?}") };
    assert!(matches!(container.state, ContainerState::Running(_)), "{container:?}");
    world.kill(world.connect(&spec.id), Some(0));
}

#[test]
#[ignore = "needs root"]
fn an_executable_that_starts_no_zygote_is_reported_with_its_exit_status() {
    let world = world();
    let mut config = world.config.clone();
    config.executable = "/bin/false".into();
    let host = runtime::Runtime::probe(&runtime::Isolation::default()).unwrap();
    let wrong = runtime::Runtime::new(config, host).unwrap();
    let spec = world.spec("never", &["true"]);
    let error = wrong.launch(&spec).unwrap_err();
    let source = std::error::Error::source(&error).unwrap().to_string();
    assert!(source.contains("exit status: 1"), "{error}: {source}");
    assert!(!world.config.runtime_dir.join("containers/never").exists());
    world.assert_gone();
}

/// A small replacement for the zygote: it notes the request, optionally lets a keeper send its greeting, and exits
/// without a response, like a zygote that is killed at that moment.
const KILLED: &str = r#"
import os, socket, sys
runtime = socket.socket(fileno=0)
fds = socket.recv_fds(runtime, 1, 3)[1]
os.write(os.open(sys.argv[1], os.O_WRONLY | os.O_APPEND | os.O_CREAT), b"x")
os.write(fds[1], sys.argv[2].encode())
"#;

#[test]
#[ignore = "needs root"]
fn a_command_never_runs_twice_after_a_lost_response() {
    let world = world();
    for (greeting, launches) in [("", 3), ("hello", 1)] {
        let note = world.path(&format!("requests-{launches}"));
        let mut config = world.config.clone();
        config.executable = fs::canonicalize("/usr/bin/python3").unwrap();
        config.supervise_args = ["-c", KILLED, note.to_str().unwrap(), greeting].map(str::to_owned).into();
        let host = runtime::Runtime::probe(&runtime::Isolation::default()).unwrap();
        let killed = runtime::Runtime::new(config, host).unwrap();
        let launched = killed.launch(&world.spec(&format!("once{launches}"), &["true"]));
        assert_eq!(launched.is_ok(), launches == 1, "{launched:?}");
        assert_eq!(fs::read(&note).unwrap().len(), launches, "keepers that were asked for");
    }
}
