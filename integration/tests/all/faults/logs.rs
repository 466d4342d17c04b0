//! Master and agent keep running when they can't write their logs.

use std::fs::OpenOptions;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::PathBuf;
use std::process::Command;

use integration::{Cluster, Options, OrFail, needs};
use rustix::fs::OFlags;

/// Runs a task in a cluster that logs into this directory.
fn start_with_log(logs: PathBuf) -> Cluster {
    let mut cluster = Cluster::start_with(Options { logs: Some(logs), ..Options::default() });
    assert_runs(&mut cluster);
    cluster
}

#[track_caller]
fn assert_runs(cluster: &mut Cluster) {
    cluster.run(&["--command", "true"]).expect(0);
    assert!(cluster.master_process().runs(), "the master ended");
    assert!(cluster.agent_process().runs(), "the agent ended");
}

#[test]
#[ignore = "needs root"]
fn log_on_a_full_disk_does_not_affect_operation() {
    needs!();
    start_with_log("/dev/full".into());
}

#[test]
#[ignore = "needs root"]
fn log_pipe_without_a_reader_does_not_affect_operation() {
    needs!("mkfifo");
    let directory = tempfile::tempdir().or_fail("a directory");
    let pipe = directory.path().join("pipe");
    let made = Command::new("mkfifo").arg(&pipe).status().or_fail("mkfifo");
    assert!(made.success());
    let nonblocking = i32::try_from(OFlags::NONBLOCK.bits()).or_fail("a flag");
    let reader = OpenOptions::new().read(true).custom_flags(nonblocking).open(&pipe).or_fail("the pipe");
    let mut cluster = start_with_log(pipe);
    drop(reader);
    assert_runs(&mut cluster);
}
