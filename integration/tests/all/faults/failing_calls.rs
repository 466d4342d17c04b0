//! Makes system calls fail in the agent, in keepers and in processes that start containers: each kind of call, at
//! different times.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use integration::client::Next;
use integration::eventually::default_timeout;
use integration::leftovers::parent;
use integration::task::{framework, shell, task};
use integration::{Cluster, Fault, Options, Scheduler, eventually, needs};
use serde_json::json;

use super::{active, assert_no_panic, assert_works, run_to_end};

/// The kernel's message for an error.
fn error_message(error: &str) -> &'static str {
    match error {
        "EIO" => "Input/output error",
        "ENOSPC" => "No space left on device",
        "EROFS" => "Read-only file system",
        other => panic!("{other}"),
    }
}

/// The keeper of a cluster that has only one.
#[track_caller]
fn keeper(cluster: &Cluster) -> u32 {
    eventually("one keeper", || {
        let processes = cluster.scope().processes();
        let mut keepers = processes.iter().filter(|(_, line)| line.contains("supervise"));
        let (pid, _) = keepers.next()?;
        keepers.next().is_none().then_some(*pid)
    })
}

/// System calls and errors for a launch that fails.
const LAUNCH_FAULTS: [(&str, &str, &str); 16] = [
    ("fsync,fdatasync", "EIO", "1"),
    ("fsync,fdatasync", "EIO", "2+"),
    ("rename,renameat,renameat2", "EIO", "1"),
    ("rename,renameat,renameat2", "ENOSPC", "2+"),
    ("mkdir,mkdirat", "ENOSPC", "1"),
    ("mkdir,mkdirat", "EROFS", "2+"),
    ("symlink,symlinkat", "ENOSPC", "1"),
    ("fallocate", "ENOSPC", "1+"),
    ("ftruncate", "EIO", "1+"),
    ("chmod,fchmod,fchmodat", "EROFS", "1+"),
    ("chown,fchown,fchownat", "EROFS", "1+"),
    ("openat,open", "EIO", "1"),
    ("openat,open", "ENOSPC", "4"),
    ("openat,open", "EROFS", "9"),
    ("openat,open", "EIO", "20"),
    ("unlink,unlinkat,rmdir", "EIO", "1"),
];

#[test]
#[ignore = "needs root"]
fn syscall_failures_during_launch_leak_nothing() {
    needs!("strace");
    let mut cluster = Cluster::start();
    let mut scheduler = cluster.scheduler();
    // The same without checkpoints, since otherwise writing those fails first.
    let mut info = framework();
    info["checkpoint"] = false.into();
    let mut without_checkpoints = Scheduler::subscribe(cluster.master(), info);
    without_checkpoints.send(json!({"type": "SUPPRESS"}));
    assert_works(&mut scheduler, "before");
    let before = cluster.inventory();
    let (failed, _) = run_failing_launches(&mut cluster, &mut scheduler);
    assert!(failed >= 8, "only {failed} launches failed");
    pass_offers(&mut scheduler, &mut without_checkpoints);
    let (failed, by_keepers) = run_failing_launches(&mut cluster, &mut without_checkpoints);
    assert!(failed >= 5 && by_keepers >= 2, "only {failed} launches failed, {by_keepers} of them in keepers");
    // Leftovers that could not be removed are removed at the next start at the latest.
    cluster.kill_agent();
    cluster.start_agent();
    cluster.agent_id();
    assert_works(&mut without_checkpoints, "after-restart");
    cluster.assert_nothing_left(&before);
    assert_no_panic(&cluster);
}

/// Suppresses the offers of one scheduler and returns those that it holds, until another one has an offer.
#[track_caller]
fn pass_offers(from: &mut Scheduler, to: &mut Scheduler) {
    from.send(json!({"type": "SUPPRESS"}));
    to.send(json!({"type": "REVIVE"}));
    let until = Instant::now() + default_timeout();
    while to.offers() == 0 {
        assert!(Instant::now() < until, "no offer for the other scheduler");
        while let Next::Record(_) = from.next(Duration::ZERO) {}
        while let Some(offer) = from.take_offer() {
            let decline = json!({"offer_ids": [offer["id"]], "filters": {"refuse_seconds": 0.0}});
            from.send(json!({"type": "DECLINE", "decline": decline}));
        }
        to.next(Duration::from_millis(100));
    }
}

/// Makes calls fail while tasks are launched. Returns how many tasks failed, and how many of them because of an error
/// that a keeper reported.
#[track_caller]
fn run_failing_launches(cluster: &mut Cluster, scheduler: &mut Scheduler) -> (usize, usize) {
    let (mut failed, mut by_keepers) = (0, 0);
    for (number, (calls, error, when)) in LAUNCH_FAULTS.into_iter().enumerate() {
        let fault = Fault { calls, error, when, path: None };
        let agent = cluster.agent_process().pid();
        let fault_guard = fault.inject_all(&[agent, zygote(agent)], &cluster.path("strace.log"));
        let end = run_to_end(scheduler, &format!("faulty-{number}"), "exit 0");
        drop(fault_guard);
        let (state, message) =
            (end["state"].as_str().unwrap_or_default(), end["message"].as_str().unwrap_or_default());
        println!("{calls} {error} {when}: {state} {message}");
        if state != "TASK_FINISHED" {
            failed += 1;
            by_keepers += usize::from(message.starts_with("Can't start the container"));
            assert!(state == "TASK_FAILED" || state == "TASK_DROPPED", "{calls} {when}: {end}");
            // A program that can't open its own files shows that by its exit code.
            let ran = message.contains("exited with") || message.contains("terminated");
            assert!(ran || message.contains(error_message(error)), "{calls} {when}: {end}");
        }
        assert_works(scheduler, &format!("after-{number}"));
    }
    (failed, by_keepers)
}

/// The process from which an agent's keepers are forked.
#[track_caller]
fn zygote(agent: u32) -> u32 {
    eventually("what keepers are forked from", || {
        let entries = std::fs::read_dir("/proc").ok()?.flatten();
        let mut pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
        let name = |pid: u32| std::fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
        pids.find(|pid| parent(*pid) == Some(agent) && name(*pid) == "tepui-zygote\n")
    })
}

#[test]
#[ignore = "needs root"]
fn task_exit_is_reported_despite_syscall_failures_in_the_keeper() {
    needs!("strace");
    let mut cluster = Cluster::start();
    let mut scheduler = cluster.scheduler();
    assert_works(&mut scheduler, "before");
    let before = cluster.inventory();
    let faults = [
        ("openat,open", "ENOSPC", "1+"),
        ("write,pwrite64", "ENOSPC", "1+"),
        ("ftruncate", "EIO", "1+"),
        ("rename,renameat,renameat2", "EIO", "1+"),
        ("unlink,unlinkat,rmdir", "EIO", "1+"),
    ];
    for (number, (calls, error, when)) in faults.into_iter().enumerate() {
        let (id, go) = (format!("faulty-{number}"), cluster.path(&format!("go-{number}")));
        let line = format!("until test -e {}; do sleep 0.05; done; exit 7", go.display());
        scheduler.start(|offer| task(&id, offer, shell(&line)));
        scheduler.wait_for(&id, "TASK_RUNNING");
        let fault = Fault { calls, error, when, path: None };
        let fault_guard = fault.inject(keeper(&cluster), &cluster.path("strace.log"));
        std::fs::write(&go, "").unwrap();
        let end = scheduler.wait_for_end(&id);
        // The end is reported as long as a process knows it, whether it is on disk or not.
        assert_eq!(end["state"], "TASK_FAILED", "{calls}: {end}");
        assert!(
            end["message"].as_str().is_some_and(|m| m.contains("exited with status 7")),
            "{calls}: {end}"
        );
        drop(fault_guard);
        assert_works(&mut scheduler, &format!("after-{number}"));
    }
    cluster.kill_agent();
    cluster.start_agent();
    cluster.agent_id();
    cluster.assert_nothing_left(&before);
    assert_no_panic(&cluster);
}

#[test]
#[ignore = "needs root"]
fn task_exit_is_reported_once_despite_checkpoint_failures() {
    needs!("strace");
    let mut cluster = Cluster::start();
    let mut scheduler = cluster.scheduler();
    assert_works(&mut scheduler, "before");
    let before = cluster.inventory();
    let faults = [("write", "ENOSPC"), ("fdatasync", "EIO"), ("openat", "EIO"), ("ftruncate,write", "EIO")];
    for (number, (calls, error)) in faults.into_iter().enumerate() {
        let id = format!("task-{number}");
        scheduler.start(|offer| task(&id, offer, shell("exec sleep 1000")));
        scheduler.wait_for(&id, "TASK_RUNNING");
        let sandbox = std::fs::canonicalize(cluster.sandbox(scheduler.id(), &id)).unwrap();
        let below = sandbox.strip_prefix(cluster.work_dir()).unwrap();
        let updates: PathBuf =
            cluster.work_dir().join("meta").join(below).join("tasks").join(&id).join("task.updates");
        assert!(updates.is_file(), "{}", updates.display());
        let fault = Fault { calls, error, when: "1+", path: Some(&updates) };
        let fault_guard = fault.inject(cluster.agent_process().pid(), &cluster.path("strace.log"));
        scheduler.kill(&id);
        assert_eq!(scheduler.wait_for_end(&id)["state"], "TASK_KILLED");
        drop(fault_guard);
        // It is written as soon as the disk accepts it.
        eventually("the end is on disk", || {
            let run = updates.ancestors().nth(3)?;
            run.join("executor.sentinel").exists().then_some(())
        });
    }
    cluster.kill_agent();
    cluster.start_agent();
    cluster.agent_id();
    assert_works(&mut scheduler, "after-restart");
    for number in 0..faults.len() {
        let id = format!("task-{number}");
        assert_eq!(scheduler.count_ends(&id), 1, "{:?}", scheduler.states(&id));
    }
    cluster.assert_nothing_left(&before);
    assert_no_panic(&cluster);
}

#[test]
#[ignore = "needs root"]
fn syscall_failures_at_agent_startup_are_reported() {
    needs!("strace");
    // These faults last for the whole run of an agent: on every path, from its first call on.
    let faults = [
        ("mkdir,mkdirat", "ENOSPC", "1"),
        ("mkdir,mkdirat", "EROFS", "3"),
        ("fsync,fdatasync", "EIO", "1"),
        ("fsync,fdatasync", "EIO", "2+"),
        ("rename,renameat,renameat2", "EIO", "1"),
        ("rename,renameat,renameat2", "ENOSPC", "2+"),
    ];
    let mut cluster = Cluster::empty(Options::default());
    cluster.start_master();
    let mut exited = 0;
    for (calls, error, when) in faults {
        cluster.options().agent_prefix = Fault { calls, error, when, path: None }.command_prefix();
        cluster.launch_agent();
        let is_registered = eventually("it registers or ends", || {
            let active = active(&cluster)? > 0;
            (active || !cluster.agent_process().runs()).then_some(active)
        });
        let log = cluster.agent_process().log();
        if !is_registered {
            exited += 1;
            assert!(!cluster.agent_process().wait().success());
            let last = log.lines().last().unwrap_or_default();
            assert!(
                last.contains(error_message(error)) && last.contains(cluster.path("").to_str().unwrap()),
                "{log}"
            );
        }
        println!("{calls} {error} {when}: {}", if is_registered { "registered" } else { "ended" });
        cluster.kill_agent();
        eventually("the master knows that it is gone", || (active(&cluster)? == 0).then_some(()));
    }
    assert!(exited >= 3, "only {exited} agents ended");
    cluster.options().agent_prefix.clear();
    cluster.start_agent();
    cluster.agent_id();
    assert_works(&mut cluster.scheduler(), "afterwards");
    assert_no_panic(&cluster);
}
