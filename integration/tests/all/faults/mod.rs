//! Fault tests: disks that fail, clocks that jump, peers that stall or die. No process panics or waits for ever, errors
//! name what failed and where, and everything works again afterwards.

mod clocks;
mod connections;
mod failing_calls;
mod full_disk;
mod image_space;
mod keeper_clock;
mod logs;
mod registry;
mod registry_changes;
mod run_output;
mod stopped_processes;
mod task_output;

use integration::client::Request;
use integration::task::{shell, task};
use integration::{Cluster, Scheduler, eventually};
use serde_json::Value;

/// Runs a shell command to its end without an image, and returns the last status.
#[track_caller]
fn run_to_end(scheduler: &mut Scheduler, id: &str, line: &str) -> Value {
    scheduler.start(|offer| task(id, offer, shell(line)));
    let end = scheduler.wait_for_end(id);
    assert_eq!(scheduler.count_ends(id), 1, "{:?}", scheduler.states(id));
    end
}

/// Checks that a task runs normally.
#[track_caller]
fn assert_works(scheduler: &mut Scheduler, id: &str) {
    let end = run_to_end(scheduler, id, "echo works");
    assert_eq!(end["state"], "TASK_FINISHED", "{end}");
}

/// The end of a task that a failing disk has caused. Its message names the operation, the path below the work directory,
/// and the reason.
#[track_caller]
fn assert_disk_error(cluster: &Cluster, end: &Value, reason: &str) {
    let message = end["message"].as_str().unwrap_or_default();
    let dir = cluster.path("");
    let place = dir.to_string_lossy();
    assert!(message.contains(reason) && message.contains(place.as_ref()), "{end}");
}

/// Number of connected agents; none while the master doesn't know.
fn active(cluster: &Cluster) -> Option<usize> {
    let reply =
        Request::new("GET", "/slaves").send(cluster.master()).ok().filter(|r| r.status == 200)?.json();
    Some(reply["slaves"].as_array()?.iter().filter(|slave| slave["active"] == true).count())
}

/// Checks that some task runs, whichever scheduler launched it.
#[track_caller]
fn wait_for_running(cluster: &Cluster) {
    eventually("it runs", || {
        let frameworks = cluster.state("/state")["frameworks"].as_array()?.clone();
        let mut tasks = frameworks.iter().filter_map(|f| f["tasks"].as_array()).flatten();
        tasks.any(|task| task["state"] == "TASK_RUNNING").then_some(())
    });
}

/// Checks that no log of the cluster contains a panic.
#[track_caller]
fn assert_no_panic(cluster: &Cluster) {
    for name in ["master.log", "agent.log"] {
        let log = std::fs::read_to_string(cluster.path(name)).unwrap_or_default();
        if let Some(at) = log.find("panicked") {
            panic!("{name}: {}", &log[at.saturating_sub(200)..(at + 800).min(log.len())]);
        }
    }
}
