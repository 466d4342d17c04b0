//! Clients that request large responses and don't read them: they use a limited amount of memory, are disconnected in
//! time, and don't block others.

use std::fs::File;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use integration::client::{JSON, Request, get, post};
use integration::eventually::default_timeout;
use integration::health::{memory, open_files, send_without_reading, wait_fds_closed};
use integration::leftovers::descriptors;
use integration::scheduler::Scheduler;
use integration::task::{shell, task};
use integration::{Cluster, Options, OrFail, eventually, needs, within};
use serde_json::json;

/// Number of such clients at the same time.
const CLIENTS: usize = 100;
/// How many MB a server may grow by for them: a budget of 256, buffers that are larger than their content, and the
/// memory to make a few responses. Without a budget it would be three times as much.
const MAX_GROWTH_MB: u64 = 640;
/// Number of parallel downloads: more than there are threads that may wait for the disk.
const DOWNLOADS: usize = 600;
/// Size of a downloaded file in MB: larger than all buffers between server and client.
const FILE_MB: u64 = 8;

/// Starts a task whose description makes every response that contains it larger by some MB.
#[track_caller]
fn start_large_task(scheduler: &mut Scheduler, id: &str, line: &str) {
    scheduler.start(|offer| {
        let mut task = task(id, offer, shell(line));
        task["labels"] = json!({"labels": [{"key": "k", "value": "v".repeat(3 << 20)}]});
        task
    });
    scheduler.wait_for(id, "TASK_RUNNING");
}

/// Other clients get their responses, large and small, while these clients read nothing.
#[track_caller]
fn assert_served(to: SocketAddr) {
    // A large response waits until clients that read nothing are disconnected to make room for it.
    let start_large_task =
        Request::new("GET", "/state").timeout(2 * default_timeout()).send(to).or_fail("a large answer");
    start_large_task.expect(200);
    for path in ["/health", "/version", "/metrics/snapshot", "/files/debug"] {
        get(to, path).expect(200);
    }
}

#[test]
#[ignore = "needs root"]
fn unread_large_responses_do_not_block_other_clients() {
    needs!();
    let mut cluster = Cluster::start();
    let mut scheduler = cluster.scheduler();
    for number in 0..2 {
        start_large_task(&mut scheduler, &format!("large-{number}"), "exec sleep 1000");
    }
    let (to, pid, many) = (cluster.master(), cluster.master_process().pid(), CLIENTS);
    let size = get(to, "/state").expect(200).body.len();
    assert!(size > 6 << 20, "/state of {to} has {size} bytes");
    let (before, open) = (memory(pid), descriptors(pid));
    let get_state = json!({"type": "GET_STATE"}).to_string();
    let mut stalled = Vec::new();
    for number in 0..many {
        // Only one in five requests this page, which a debug build writes ten times slower.
        stalled.push(match number % 5 {
            0 => send_without_reading(to, "GET", "/state", JSON, ""),
            _ => send_without_reading(to, "POST", "/api/v1", JSON, &get_state),
        });
        // Checks other clients when half of these clients are connected, and again at the end.
        if number == many / 2 || number == many - 1 {
            assert_served(to);
            let grown = memory(pid).saturating_sub(before);
            assert!(grown < MAX_GROWTH_MB, "{number} clients of {to} cost {grown} MB");
        }
    }
    // Each client is disconnected soon after it has stopped reading.
    within(Duration::from_secs(60), format!("{to} has cut them all"), || {
        let grown = memory(pid).saturating_sub(before);
        assert!(grown < MAX_GROWTH_MB, "{to} has grown by {grown} MB");
        (descriptors(pid) <= open + 8).then_some(())
    });
    // The response is larger than all buffers, so a disconnected client can't have received all of it.
    drop(stalled);
    assert_served(to);
    for number in 0..2 {
        scheduler.kill(&format!("large-{number}"));
        assert_eq!(scheduler.wait_for_end(&format!("large-{number}"))["state"], "TASK_KILLED");
    }
}

mod system {
    use super::*;

    #[test]
    #[ignore = "needs root"]
    fn unread_downloads_use_bounded_memory() {
        needs!();
        let mut cluster = Cluster::empty(Options::default());
        let log = cluster.path("large.log");
        File::create(&log).and_then(|file| file.set_len(FILE_MB << 20)).or_fail(log.display());
        cluster.options().master.push(format!("--external_log_file={}", log.display()));
        cluster.start_master();
        cluster.start_agent();
        cluster.agent_id();
        let mut scheduler = cluster.scheduler();
        let line = format!("truncate -s {FILE_MB}M large.bin; exec sleep 1000");
        scheduler.start(|offer| task("large", offer, shell(&line)));
        scheduler.wait_for("large", "TASK_RUNNING");
        let sandbox = format!("/frameworks/{}/executors/large/runs/latest/large.bin", scheduler.id());
        let (master, agent) = (cluster.master(), cluster.agent());
        let sides = [
            (master, cluster.master_process().pid(), "/master/log".to_owned()),
            (agent, cluster.agent_process().pid(), sandbox),
        ];
        let mut all = Vec::new();
        for (to, pid, path) in &sides {
            let path = format!("/files/download?path={path}");
            eventually("the whole file", || {
                (get(*to, &path).body.len() == (FILE_MB as usize) << 20).then_some(())
            });
            let (before, open) = (memory(*pid), descriptors(*pid));
            let stalled: Vec<TcpStream> =
                (0..DOWNLOADS).map(|_| send_without_reading(*to, "GET", &path, JSON, "")).collect();
            eventually("all files are open", || (open_files(*pid, "/large.") >= DOWNLOADS).then_some(()));
            assert_served(*to);
            let grown = memory(*pid).saturating_sub(before);
            assert!(grown < MAX_GROWTH_MB, "downloads from {to} cost {grown} MB");
            println!("{to}: all stall");
            all.push((stalled, *pid, open));
        }
        scheduler.start(|offer| task("meanwhile", offer, shell("true")));
        assert_eq!(scheduler.wait_for_end("meanwhile")["state"], "TASK_FINISHED");
        for (stalled, pid, open) in all {
            within(Duration::from_secs(60), "they are cut", || (descriptors(pid) <= open + 8).then_some(()));
            drop(stalled);
            wait_fds_closed(pid, open);
        }
        scheduler.kill("large");
        scheduler.wait_for_end("large");
        post(agent, "/api/v1", &json!({"type": "GET_HEALTH"})).expect(200);
    }
}
