//! The master's disk fails later than at its start: while an agent is marked unreachable or gone, while it is
//! forgotten, or when the disk becomes read-only. Everything that the master has confirmed is still true after a
//! restart.

use integration::client::Request;
use integration::task::{shell, task};
use integration::{Cluster, Fault, Options, OrFail, Scheduler, eventually, needs};
use serde_json::{Value, json};

use super::{active, assert_no_panic, assert_works};

fn short_timeouts() -> Options {
    Options::default().master("--agent_ping_timeout=1secs").master("--max_agent_ping_timeouts=2")
}

fn slaves(cluster: &Cluster) -> Option<Value> {
    let reply = Request::new("GET", "/slaves").send(cluster.master()).ok()?;
    (reply.status == 200).then(|| reply.json())
}

/// Whether the master expects the agent to come back.
fn is_expected(cluster: &Cluster, agent: &str) -> bool {
    let slaves = eventually("the master leads", || slaves(cluster));
    let lists = ["slaves", "recovered_slaves"].map(|name| slaves[name].as_array().cloned());
    lists.into_iter().flatten().flatten().any(|known| known["id"] == agent)
}

/// Checks that the master exited and named the reason.
#[track_caller]
fn assert_exit_reason(cluster: &mut Cluster, reasons: &[&str]) {
    let status = cluster.master_process().wait();
    let (log, path) = (cluster.master_process().log(), cluster.path("master").to_string_lossy().into_owned());
    let last: Vec<&str> = log.lines().rev().take(3).collect();
    assert!(!status.success(), "{last:?}");
    assert!(
        reasons.iter().any(|why| last.join(" ").contains(why)) && last.join(" ").contains(&path),
        "{last:?}"
    );
}

/// Result of removing an agent, which the master must write into the registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    /// The change was written and confirmed.
    Confirmed,
    /// The master exited instead.
    Exited,
}

/// How an agent is removed.
#[derive(Clone, Copy, Debug)]
enum Removal {
    Unreachable,
    Gone,
}

impl Removal {
    /// Removes the agent this way and waits for the result.
    #[track_caller]
    fn execute(self, cluster: &mut Cluster, agent: &str) -> Outcome {
        match self {
            Removal::Unreachable => cluster.kill_agent(),
            Removal::Gone => {
                let call =
                    json!({"type": "MARK_AGENT_GONE", "mark_agent_gone": {"agent_id": {"value": agent}}});
                // A master that exits doesn't respond.
                if Request::post("/api/v1", &call)
                    .send(cluster.master())
                    .is_ok_and(|reply| reply.status == 200)
                {
                    return Outcome::Confirmed;
                }
            }
        }
        eventually("the removal is confirmed, or the master exits", || {
            if !cluster.master_process().runs() {
                return Some(Outcome::Exited);
            }
            let slaves = slaves(cluster)?;
            let is_listed = slaves["slaves"].as_array()?.iter().any(|known| known["id"] == agent);
            (!is_listed).then_some(Outcome::Confirmed)
        })
    }
}

/// Repairs the disk. Confirmed changes are still there, and everything works again, whatever id the agent has now.
#[track_caller]
fn repair_and_check(
    cluster: &mut Cluster,
    removal: Removal,
    agent: &str,
    outcome: Outcome,
    scheduler: &mut Scheduler,
    id: &str,
) {
    cluster.kill_agent();
    cluster.kill_master();
    cluster.start_master();
    if outcome == Outcome::Confirmed {
        assert!(
            !is_expected(cluster, agent),
            "the removal of {agent} was confirmed, but the master still expects it"
        );
    }
    cluster.launch_agent();
    let is_registered = eventually("the agent is registered, or refused", || {
        let is_listed = active(cluster)? > 0;
        (is_listed || !cluster.agent_process().runs()).then_some(is_listed)
    });
    if !is_registered {
        // The agent was marked gone and has been informed, so it can only register as a new one.
        assert!(matches!(removal, Removal::Gone), "{}", cluster.agent_process().log());
        cluster.kill_agent();
        std::fs::remove_file(cluster.work_dir().join("meta/slaves/latest")).or_fail("remove the id");
        cluster.start_agent();
    }
    let now = cluster.agent_id();
    match (removal, outcome) {
        (Removal::Unreachable, _) => assert_eq!(now, agent),
        (Removal::Gone, Outcome::Confirmed) => assert_ne!(now, agent),
        // The change was never confirmed, so either result is right.
        (Removal::Gone, Outcome::Exited) => {}
    }
    scheduler.resubscribe();
    assert_works(scheduler, id);
}

/// Makes the n-th call on the registry fail while an agent is removed, for each n until there are no more calls.
#[track_caller]
fn fail_each_call(removal: Removal, calls: &str, error: &str, reason: &str) {
    let mut cluster = Cluster::start_with(short_timeouts());
    let mut scheduler = cluster.scheduler();
    let registry = cluster.path("master").join("registry.redb");
    let mut exited = 0;
    for number in 1..=12 {
        let agent = cluster.agent_id();
        let when = number.to_string();
        let fault = Fault { calls, error, when: &when, path: Some(&registry) };
        let fault_guard = fault.inject(cluster.master_process().pid(), &cluster.path("strace.log"));
        let outcome = removal.execute(&mut cluster, &agent);
        if outcome == Outcome::Exited {
            assert_exit_reason(&mut cluster, &[reason]);
            exited += 1;
        }
        drop(fault_guard);
        repair_and_check(&mut cluster, removal, &agent, outcome, &mut scheduler, &format!("after-{number}"));
        if outcome == Outcome::Confirmed && number > 1 {
            break;
        }
    }
    assert!(exited > 0, "no {calls} was noticed");
    println!("{removal:?} {calls}: {exited} masters ended");
    assert_no_panic(&cluster);
}

#[test]
#[ignore = "needs root"]
fn registry_survives_write_failures_when_marking_unreachable() {
    needs!("strace");
    fail_each_call(Removal::Unreachable, "pwrite64", "ENOSPC", "No space left on device");
}

#[test]
#[ignore = "needs root"]
fn registry_survives_write_failures_when_marking_gone() {
    needs!("strace");
    fail_each_call(Removal::Gone, "pwrite64", "EIO", "Input/output error");
}

#[test]
#[ignore = "needs root"]
fn registry_survives_sync_failures_when_marking_gone() {
    needs!("strace");
    fail_each_call(Removal::Gone, "fdatasync,fsync", "EIO", "Input/output error");
}

#[test]
#[ignore = "needs root"]
fn registry_survives_a_full_disk_when_removing_agents() {
    needs!("nsenter", "unshare");
    for removal in [Removal::Unreachable, Removal::Gone] {
        for pages in [0, 2] {
            let mut cluster = Cluster::start_with(Options { master_disk_mb: Some(16), ..short_timeouts() });
            let mut scheduler = cluster.scheduler();
            let agent = cluster.agent_id();
            cluster.master_disk().leave_pages(pages);
            let outcome = removal.execute(&mut cluster, &agent);
            if outcome == Outcome::Exited {
                assert_exit_reason(&mut cluster, &["No space left on device"]);
            }
            println!("{removal:?} with {pages} pages: {outcome:?}");
            cluster.master_disk().remove_limits();
            repair_and_check(&mut cluster, removal, &agent, outcome, &mut scheduler, "after");
            assert_no_panic(&cluster);
        }
    }
}

/// Agents that are gone are forgotten after a while. That is also written to the registry.
#[test]
#[ignore = "needs root"]
fn registry_gc_survives_a_full_disk_and_write_failures() {
    needs!("nsenter", "unshare", "strace");
    for fault in [None, Some(("pwrite64", "1+")), Some(("fdatasync,fsync", "1+"))] {
        let options = Options { master_disk_mb: Some(16), ..short_timeouts() };
        let mut cluster = Cluster::start_with(
            options.master("--registry_gc_interval=3secs").master("--registry_max_agent_age=1secs"),
        );
        let agent = cluster.agent_id();
        assert_eq!(Removal::Unreachable.execute(&mut cluster, &agent), Outcome::Confirmed);
        let registry = cluster.path("master").join("registry.redb");
        let fault_guard = fault.map(|(calls, when)| {
            let fault = Fault { calls, error: "ENOSPC", when, path: Some(&registry) };
            fault.inject(cluster.master_process().pid(), &cluster.path("strace.log"))
        });
        if fault_guard.is_none() {
            cluster.master_disk().leave_pages(0);
        }
        // The master either continues without these agents, or exits and names the reason.
        let exited = eventually("they are forgotten, or the master ends", || {
            if !cluster.master_process().runs() {
                return Some(true);
            }
            let reply = Request::new("GET", "/state").send(cluster.master()).ok()?;
            // A master that is about to exit may respond with 503.
            (reply.status == 200 && reply.json()["unreachable_slaves"] == 0).then_some(false)
        });
        if exited {
            assert_exit_reason(&mut cluster, &["No space left on device"]);
        }
        assert!(exited || fault.is_none(), "{fault:?} was not noticed");
        drop(fault_guard);
        cluster.master_disk().remove_limits();
        cluster.kill_master();
        cluster.start_master();
        cluster.start_agent();
        cluster.agent_id();
        assert_works(&mut cluster.scheduler(), "after");
        assert_no_panic(&cluster);
    }
}

#[test]
#[ignore = "needs root"]
fn master_recovers_after_its_disk_was_read_only() {
    needs!("nsenter", "unshare");
    let mut cluster = Cluster::start_with(Options { master_disk_mb: Some(16), ..short_timeouts() });
    let agent = cluster.agent_id();
    let mut scheduler = cluster.scheduler();
    scheduler.start(|offer| task("stays", offer, shell("exec sleep 1000")));
    scheduler.wait_for("stays", "TASK_RUNNING");
    // The running master no longer opens any of its files by path.
    cluster.master_disk().read_only();
    assert_works(&mut scheduler, "read-only");
    cluster.kill_agent();
    scheduler.wait_for("stays", "TASK_UNREACHABLE");
    cluster.start_agent();
    scheduler.wait_for("stays", "TASK_RUNNING");
    cluster.kill_master();
    cluster.launch_master();
    assert_exit_reason(&mut cluster, &["Read-only file system"]);
    cluster.master_disk().writable();
    cluster.start_master();
    assert!(is_expected(&cluster, &agent), "{agent} is forgotten");
    scheduler.resubscribe();
    assert_eq!(cluster.agent_id(), agent);
    assert_works(&mut scheduler, "after");
    scheduler.kill("stays");
    assert_eq!(scheduler.wait_for_end("stays")["state"], "TASK_KILLED");
    assert_no_panic(&cluster);
}

#[test]
#[ignore = "needs root"]
fn new_master_reports_a_read_only_disk() {
    needs!("nsenter", "unshare");
    let mut cluster = Cluster::empty(Options { master_disk_mb: Some(16), ..Options::default() });
    cluster.master_disk().read_only();
    cluster.launch_master();
    assert_exit_reason(&mut cluster, &["Read-only file system"]);
    cluster.master_disk().writable();
    cluster.start_master();
    cluster.start_agent();
    cluster.agent_id();
    assert_works(&mut cluster.scheduler(), "after");
    assert_no_panic(&cluster);
}
