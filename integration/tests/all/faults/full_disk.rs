//! The agent's disk is full: at each file that a launch creates, at each page that it fills, and while an image is
//! pulled.

use integration::images::{Layer, busybox};
use integration::{Cluster, Disk, Options, Registry, needs};
use serde_json::Value;

use super::{assert_disk_error, assert_no_panic, assert_works, run_to_end};

/// More files or pages than a launch needs.
const MAX_ROOM: u64 = 60;
const NO_SPACE: &str = "No space left on device";

/// Launches tasks with more and more room until it is enough, and returns how many failed.
#[track_caller]
fn launch_until_enough_room(cluster: &Cluster, what: &str, leave: impl Fn(&Disk, u64)) -> u64 {
    let mut scheduler = cluster.scheduler();
    assert_works(&mut scheduler, &format!("{what}-first"));
    let before = cluster.inventory();
    for room in 0..MAX_ROOM {
        leave(cluster.disk(), room);
        let end = run_to_end(&mut scheduler, &format!("{what}-{room}"), "true");
        cluster.disk().remove_limits();
        cluster.assert_nothing_left(&before);
        match end["state"].as_str() {
            Some("TASK_FINISHED") => {
                assert_works(&mut scheduler, &format!("{what}-last"));
                return room;
            }
            Some("TASK_FAILED" | "TASK_ERROR" | "TASK_DROPPED") => assert_disk_error(cluster, &end, NO_SPACE),
            _ => panic!("{end}"),
        }
        if room % 4 == 0 {
            assert_works(&mut scheduler, &format!("{what}-after-{room}"));
        }
    }
    panic!("room for {MAX_ROOM} {what} is not enough for one task");
}

/// Restarts the agent: the files that it wrote on the failing disk are valid.
#[track_caller]
fn check_restart(cluster: &mut Cluster) {
    let agent = cluster.agent_id();
    let completed = |cluster: &Cluster| -> usize {
        let state = cluster.agent_state("/state");
        let frameworks = ["frameworks", "completed_frameworks"].map(|name| state[name].as_array().cloned());
        let frameworks: Vec<Value> = frameworks.into_iter().flatten().flatten().collect();
        frameworks.iter().filter_map(|f| f["completed_executors"].as_array()).map(Vec::len).sum()
    };
    cluster.kill_agent();
    cluster.start_agent();
    assert_eq!(cluster.agent_id(), agent);
    assert!(completed(cluster) > 0);
    let mut scheduler = cluster.scheduler();
    assert_works(&mut scheduler, "after-restart");
    assert_no_panic(cluster);
}

#[test]
#[ignore = "needs root"]
fn launch_fails_cleanly_when_out_of_inodes() {
    needs!("nsenter", "unshare");
    let mut cluster = Cluster::start_with(Options { disk_mb: Some(16), ..Options::default() });
    let failed = launch_until_enough_room(&cluster, "files", |disk, room| disk.leave_files(room));
    assert!(failed >= 5, "only {failed} launches failed");
    check_restart(&mut cluster);
}

#[test]
#[ignore = "needs root"]
fn launch_fails_cleanly_when_out_of_disk_blocks() {
    needs!("nsenter", "unshare");
    let mut cluster = Cluster::start_with(Options { disk_mb: Some(16), ..Options::default() });
    let failed = launch_until_enough_room(&cluster, "pages", |disk, room| disk.leave_pages(room));
    assert!(failed >= 3, "only {failed} launches failed");
    check_restart(&mut cluster);
}

/// Runs `tepui image pull` into the store of a cluster that has no agent.
fn pull(cluster: &Cluster, image: &str) -> (i32, String) {
    let mut command = cluster.disk().command(integration::cluster::binary());
    command.args(["image", "pull", image]).arg(format!("--store={}", cluster.work_dir().display()));
    let result = integration::TestCommand::start(&mut command, &cluster.path("")).wait();
    (result.code, result.stderr)
}

#[test]
#[ignore = "needs root"]
fn task_exits_are_reported_on_a_read_only_disk() {
    needs!("nsenter", "unshare");
    let mut cluster = Cluster::start_with(Options { disk_mb: Some(16), ..Options::default() });
    let mut scheduler = cluster.scheduler();
    assert_works(&mut scheduler, "before");
    let before = cluster.inventory();
    let go = cluster.path("go");
    let line = format!("until test -e {}; do sleep 0.05; done; exit 3", go.display());
    for id in ["ends", "killed", "stays"] {
        let command = if id == "ends" { line.as_str() } else { "exec sleep 1000" };
        scheduler.start(|offer| integration::task::task(id, offer, integration::task::shell(command)));
        scheduler.wait_for(id, "TASK_RUNNING");
    }
    cluster.disk().read_only();
    std::fs::write(&go, "").unwrap();
    let end = scheduler.wait_for_end("ends");
    assert_eq!((end["state"].as_str(), scheduler.count_ends("ends")), (Some("TASK_FAILED"), 1), "{end}");
    scheduler.kill("killed");
    assert_eq!(scheduler.wait_for_end("killed")["state"], "TASK_KILLED");
    let end = run_to_end(&mut scheduler, "refused", "true");
    assert_eq!(end["state"], "TASK_FAILED", "{end}");
    assert_disk_error(&cluster, &end, "Read-only file system");
    cluster.disk().writable();
    assert_works(&mut scheduler, "after");
    scheduler.kill("stays");
    assert_eq!(scheduler.wait_for_end("stays")["state"], "TASK_KILLED");
    cluster.assert_nothing_left(&before);
    // The restarted agent doesn't find the state that could not be written, and reports no second end of any task.
    cluster.kill_agent();
    cluster.start_agent();
    cluster.agent_id();
    assert_works(&mut scheduler, "after-restart");
    for id in ["ends", "killed", "stays", "refused"] {
        assert_eq!(scheduler.count_ends(id), 1, "{id}: {:?}", scheduler.states(id));
    }
    cluster.assert_nothing_left(&before);
    assert_no_panic(&cluster);
}

/// The keeper writes a task's exit status into space that it has reserved at the start (Mesos: the executor reports it
/// itself).
#[test]
#[ignore = "needs root"]
fn exit_status_survives_a_full_disk_and_agent_kill() {
    needs!("nsenter", "unshare");
    let options = Options { disk_mb: Some(16), runtime_on_disk: true, ..Options::default() };
    let mut cluster = Cluster::empty(options);
    let runtime_dir = cluster.work_dir().join("run");
    cluster.start_master();
    cluster.start_agent();
    cluster.agent_id();
    let mut scheduler = cluster.scheduler();
    assert_works(&mut scheduler, "before");
    let go = cluster.path("go");
    let line = format!("until test -e {}; do sleep 0.05; done; exit 7", go.display());
    scheduler.start(|offer| integration::task::task("ends", offer, integration::task::shell(&line)));
    scheduler.wait_for("ends", "TASK_RUNNING");
    cluster.kill_agent();
    cluster.disk().leave_pages(0);
    std::fs::write(&go, "").unwrap();
    let containers = cluster.disk().host_path(&runtime_dir.join("containers"));
    integration::eventually("the keeper has written the record", || {
        let directories = std::fs::read_dir(&containers).ok()?.flatten();
        let written = directories.filter_map(|directory| directory.path().join("exit.json").metadata().ok());
        written.into_iter().find(|record| record.len() > 0).map(|_| ())
    });
    cluster.disk().remove_limits();
    cluster.start_agent();
    let end = scheduler.wait_for_end("ends");
    let message = end["message"].as_str().unwrap_or_default();
    assert!(end["state"] == "TASK_FAILED" && message.contains("status 7"), "{end}");
    assert_works(&mut scheduler, "after");
    assert_no_panic(&cluster);
}

mod system {
    use super::*;

    #[test]
    #[ignore = "needs root"]
    fn pull_fails_cleanly_when_out_of_inodes_or_blocks() {
        needs!("docker-registry", "skopeo", "nsenter", "unshare");
        let registry = Registry::start();
        let image = busybox().layer(Layer::new().file("a/b/c", "text".repeat(10_000)).dir("d").file("e", ""));
        let image = registry.push("image", &image).name;
        type Leave = fn(&Disk, u64);
        let kinds: [(&str, Leave); 2] = [("files", Disk::leave_files), ("pages", Disk::leave_pages)];
        for (what, leave) in kinds {
            let cluster = Cluster::empty(Options { disk_mb: Some(16), ..Options::default() });
            let mut failed = 0;
            let mut room = 0;
            loop {
                leave(cluster.disk(), room);
                let (code, error) = pull(&cluster, &image);
                cluster.disk().remove_limits();
                if code == 0 {
                    break;
                }
                failed += 1;
                assert!(
                    error.contains(NO_SPACE) && error.contains(cluster.work_dir().to_str().unwrap()),
                    "{error}"
                );
                assert!(!error.contains("panicked"), "{error}");
                // One more file at a time at first, then larger steps: a store has hundreds of files.
                room += 1 + room / 6;
                assert!(room < 10_000, "room for {room} {what} is not enough: {error}");
            }
            assert!(failed > 8, "only {failed} pulls failed for want of {what}");
            // Leftovers of failed pulls don't accumulate.
            let used = cluster.disk().used();
            let fresh = Cluster::empty(Options { disk_mb: Some(16), ..Options::default() });
            assert_eq!(pull(&fresh, &image).0, 0);
            let expected = fresh.disk().used();
            assert!(
                used <= expected + (64 << 10),
                "{used} bytes instead of {expected} after {failed} failed pulls"
            );
        }
    }
}
