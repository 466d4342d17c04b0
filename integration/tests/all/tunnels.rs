//! Requests that reach an agent through the master: they share one connection, and clients that stop reading don't
//! block the others.

use std::time::Duration;

use integration::client::{JSON, get};
use integration::health::{open_files, send_without_reading};
use integration::task::{shell, task};
use integration::{Cluster, Options, OrFail, Proxy, Scheduler, eventually, needs};

/// Size of the task's large file: more than all buffers between the agent and a client.
const FILE_SIZE: usize = 8 << 20;
/// Number of clients that stop reading.
const STALLED_CLIENTS: usize = 20;

/// Starts a cluster whose agent connects to the master through a proxy, and a task with an output and a large file.
#[track_caller]
fn start() -> (Proxy, Cluster, Scheduler) {
    let mut cluster = Cluster::empty(Options::default());
    cluster.start_master();
    let proxy = Proxy::to(cluster.master());
    cluster.options().agent_master = Some(proxy.address());
    cluster.start_agent();
    let mut scheduler = cluster.scheduler();
    let line = format!("echo hello; truncate -s {FILE_SIZE} large; exec sleep 1000");
    scheduler.start(|offer| task("writer", offer, shell(&line)));
    scheduler.wait_for_running("writer");
    (proxy, cluster, scheduler)
}

#[test]
#[ignore = "needs root"]
fn following_a_log_opens_no_new_connections() {
    needs!();
    let (proxy, cluster, scheduler) = start();
    let to = cluster.master();
    let page = get(to, &format!("/ui/task/{}/writer", scheduler.id())).expect(200).text();
    let log = page.split("data-log=\"").nth(1).and_then(|rest| rest.split('"').next());
    let log = format!("{}&offset=0", log.or_fail("the address of the log").replace("&#38;", "&"));
    let read = || get(to, &log).expect(200).json();
    eventually("the log has the output", || (read()["data"] == "hello\n").then_some(()));
    let before = proxy.accepted();
    for _ in 0..100 {
        assert_eq!(read()["end"], 6);
    }
    std::thread::scope(|threads| {
        for _ in 0..8 {
            threads.spawn(|| (0..25).for_each(|_| assert_eq!(read()["end"], 6)));
        }
    });
    // The agent closes the connection after some seconds without requests, which may happen on a busy machine.
    let opened = proxy.accepted() - before;
    assert!(opened <= 2, "the agent has opened {opened} connections");
}

#[test]
#[ignore = "needs root"]
fn clients_that_stop_reading_do_not_block_others() {
    needs!();
    let (proxy, mut cluster, scheduler) = start();
    let (to, agent) = (cluster.master(), format!("/agent/{}", cluster.agent_id()));
    let sandbox = format!("/frameworks/{}/executors/writer/runs/latest", scheduler.id());
    let large = format!("{agent}/files/download?path={sandbox}/large");
    let is_whole = || get(to, &large).body.len() == FILE_SIZE;
    eventually("the whole file", || is_whole().then_some(()));
    let before = proxy.passed();
    let stalled: Vec<_> =
        (0..STALLED_CLIENTS).map(|_| send_without_reading(to, "GET", &large, JSON, "")).collect();
    eventually("all buffers are full", || {
        let passed = proxy.passed();
        std::thread::park_timeout(Duration::from_millis(300));
        let has_begun = passed - before > (STALLED_CLIENTS as u64) << 16;
        (has_begun && proxy.passed() - passed < 10_000).then_some(())
    });
    for _ in 0..20 {
        get(to, &format!("{agent}/files/browse?path={sandbox}")).expect(200);
    }
    let downloads = open_files(cluster.agent_process().pid(), "/large");
    assert!(downloads >= STALLED_CLIENTS, "small responses waited until stalled clients were disconnected");
    assert!(is_whole(), "another download is complete");
    drop(stalled);
}
