//! The master's disk fails: it never acts on a change that it could not write, exits with an error message, and after a
//! restart knows exactly what it had confirmed.

use std::collections::BTreeSet;

use integration::client::Request;
use integration::{Cluster, Fault, Options, eventually, needs};

use super::{assert_no_panic, assert_works};

fn on_own_disk() -> Options {
    Options { master_disk_mb: Some(16), ..Options::default() }
}

/// The agents that the master knows, connected or not; none if it doesn't respond.
fn known_agents(cluster: &Cluster) -> Option<BTreeSet<String>> {
    let reply =
        Request::new("GET", "/slaves").send(cluster.master()).ok().filter(|r| r.status == 200)?.json();
    let ids = |name: &str| reply[name].as_array().cloned().unwrap_or_default();
    let all = ids("slaves").into_iter().chain(ids("recovered_slaves"));
    Some(all.filter_map(|agent| Some(agent["id"].as_str()?.to_owned())).collect())
}

/// What happens when a new agent registers with a master whose disk fails.
#[derive(Debug, PartialEq)]
enum Outcome {
    Registered(String),
    Exited,
}

#[track_caller]
fn register_or_exit(cluster: &mut Cluster) -> Outcome {
    eventually("the agent is registered, or the master has ended", || {
        if !cluster.master_process().runs() {
            return Some(Outcome::Exited);
        }
        known_agents(cluster)?.pop_first().map(Outcome::Registered)
    })
}

/// Checks that the master exited with an error and named the reason.
#[track_caller]
fn assert_exit_reason(cluster: &mut Cluster, reason: &str) {
    let status = cluster.master_process().wait();
    let log = cluster.master_process().log();
    assert!(!status.success(), "{log}");
    let path = cluster.path("master").to_string_lossy().into_owned();
    assert!(log.contains(reason) && log.contains(&path), "{log}");
}

/// Repairs the disk: the master knows the agents that were registered, and everything works again.
#[track_caller]
fn repair_and_check(cluster: &mut Cluster, before: &Outcome) {
    if let Outcome::Registered(agent) = before {
        // The master lists an agent before the agent has received its id.
        eventually("the agent knows its id", || {
            (cluster.agent_state("/state")["id"] == *agent).then_some(())
        });
    }
    cluster.kill_master();
    cluster.start_master();
    if let Outcome::Registered(agent) = before {
        let after = eventually("the master leads", || known_agents(cluster));
        assert!(after.contains(agent), "{agent} is forgotten: {after:?}");
    }
    let agent = cluster.agent_id();
    if let Outcome::Registered(before) = before {
        assert_eq!(*before, agent);
    }
    assert_works(&mut cluster.scheduler(), "afterwards");
    assert_no_panic(cluster);
}

#[test]
#[ignore = "needs root"]
fn master_reports_a_full_disk_at_startup() {
    needs!("nsenter", "unshare");
    let mut cluster = Cluster::empty(on_own_disk());
    let mut failed = 0;
    for pages in (0..).map(|step: u64| step * step) {
        assert!(pages < 4000, "room for {pages} pages is not enough");
        cluster.master_disk().leave_pages(pages);
        cluster.launch_master();
        let leads = eventually("the master leads or ends", || {
            let up = known_agents(&cluster).is_some();
            (up || !cluster.master_process().runs()).then_some(up)
        });
        if leads {
            break;
        }
        assert_exit_reason(&mut cluster, "No space left on device");
        failed += 1;
    }
    assert!(failed > 0);
    cluster.master_disk().remove_limits();
    cluster.start_agent();
    let agent = cluster.agent_id();
    repair_and_check(&mut cluster, &Outcome::Registered(agent));
}

#[test]
#[ignore = "needs root"]
fn registration_on_a_full_disk_succeeds_or_stops_the_master() {
    needs!("nsenter", "unshare");
    let mut exited = 0;
    for pages in [0, 1, 2, 4] {
        let mut cluster = Cluster::empty(on_own_disk());
        cluster.start_master();
        cluster.master_disk().leave_pages(pages);
        cluster.launch_agent();
        let outcome = register_or_exit(&mut cluster);
        if outcome == Outcome::Exited {
            assert_exit_reason(&mut cluster, "No space left on device");
            exited += 1;
        }
        cluster.master_disk().remove_limits();
        repair_and_check(&mut cluster, &outcome);
    }
    println!("{exited} of 4 masters ended");
}

#[test]
#[ignore = "needs root"]
fn write_failure_during_registration_stops_the_master_cleanly() {
    needs!("strace");
    let mut exited = 0;
    let faults = [
        ("pwrite64", "EIO", "1"),
        ("pwrite64", "ENOSPC", "2"),
        ("pwrite64", "EIO", "3+"),
        ("fdatasync,fsync", "EIO", "1"),
        ("fdatasync,fsync", "EIO", "2+"),
    ];
    for (calls, error, when) in faults {
        let mut cluster = Cluster::empty(Options::default());
        cluster.start_master();
        let registry = cluster.path("master").join("registry.redb");
        let log = cluster.path("strace.log");
        let fault = Fault { calls, error, when, path: Some(&registry) };
        let fault_guard = fault.inject(cluster.master_process().pid(), &log);
        cluster.launch_agent();
        let outcome = register_or_exit(&mut cluster);
        if outcome == Outcome::Exited {
            assert_exit_reason(
                &mut cluster,
                if error == "EIO" { "Input/output error" } else { "No space left on device" },
            );
            exited += 1;
        }
        drop(fault_guard);
        repair_and_check(&mut cluster, &outcome);
    }
    assert!(exited > 0, "no fault was noticed");
}
