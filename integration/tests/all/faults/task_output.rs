//! Full and read-only disks under the output of tasks and under the image store.

use std::path::{Path, PathBuf};

use integration::images::{Layer, busybox};
use integration::task::{shell, task, task_in};
use integration::{Cluster, Options, OrFail, Registry, Scheduler, TestCommand, eventually, needs};

use super::{assert_disk_error, assert_no_panic, assert_works};

const ROTATED: &str = "--container_logger=org_apache_mesos_LogrotateContainerLogger";

/// The sandbox of a task on the agent's own disk, as a path that works outside of its mount namespace.
#[track_caller]
fn sandbox(cluster: &Cluster, scheduler: &Scheduler, id: &str) -> PathBuf {
    let latest = cluster.disk().host_path(&cluster.sandbox(scheduler.id(), id));
    // The link contains an absolute path.
    cluster.disk().host_path(&std::fs::read_link(&latest).or_fail(latest.display()))
}

/// All remaining output of a task, oldest first.
fn read_output(sandbox: &Path) -> String {
    let read = |name: &str| std::fs::read_to_string(sandbox.join(name)).unwrap_or_default();
    ["stdout.3", "stdout.2", "stdout.1", "stdout"].map(read).concat()
}

/// A task that prints the files that the test provides, one after another, and continues even if that fails.
fn print_script(go: &Path) -> String {
    let go = go.display();
    format!(
        "n=0; while test $n -lt 3; do until test -e {go}-$n; do sleep 0.02; done; cat {go}-$n || true; : >{go}-done-$n; n=$((n+1)); done"
    )
}

/// Lets such a task print three times, the second time on a full disk, and returns what is left of its output.
#[track_caller]
fn print_with_full_disk(cluster: &mut Cluster, id: &str, leave: impl Fn(&Cluster)) -> String {
    let mut scheduler = cluster.scheduler();
    assert_works(&mut scheduler, &format!("{id}-before"));
    let before = cluster.inventory();
    let go = cluster.path(id);
    scheduler.start(|offer| task(id, offer, shell(&print_script(&go))));
    scheduler.wait_for(id, "TASK_RUNNING");
    let sandbox = sandbox(cluster, &scheduler, id);
    for number in 0..3 {
        let line = format!("{number}{}\n", "x".repeat(99));
        if number == 1 {
            leave(cluster);
        }
        let (new, file) = (cluster.path("new"), format!("{}-{number}", go.display()));
        std::fs::write(&new, line.repeat(100)).or_fail("a text");
        std::fs::rename(&new, &file).or_fail("a text");
        // A task never blocks because of its disk.
        let done = format!("{}-done-{number}", go.display());
        eventually("it has printed", || Path::new(&done).exists().then_some(()));
        if number == 1 {
            assert_works_or_disk_error(cluster, &mut scheduler, &format!("{id}-full"));
            cluster.disk().remove_limits();
        }
    }
    assert_eq!(scheduler.wait_for_end(id)["state"], "TASK_FINISHED");
    let text = read_output(&sandbox);
    assert_works(&mut scheduler, &format!("{id}-after"));
    cluster.assert_nothing_left(&before);
    text
}

/// Runs another task on the same disk: it ends, and reports a reason if it failed.
#[track_caller]
fn assert_works_or_disk_error(cluster: &Cluster, scheduler: &mut Scheduler, id: &str) {
    let end = super::run_to_end(scheduler, id, "true");
    if end["state"] != "TASK_FINISHED" {
        assert_disk_error(cluster, &end, "No space left on device");
    }
}

#[test]
#[ignore = "needs root"]
fn output_is_lost_only_while_the_disk_is_full() {
    needs!("nsenter", "unshare");
    for rotated in [false, true] {
        let mut options = Options { disk_mb: Some(16), ..Options::default() };
        if rotated {
            options = options
                .agent(ROTATED)
                .agent("--max_stdout_size=8KB")
                .agent("--logrotate_stdout_options=rotate 3");
        }
        let mut cluster = Cluster::start_with(options);
        // Without a free page; with one, so that a line is truncated; without a free file when the log is rotated.
        type Leave = fn(&Cluster);
        let cases: [(&str, Leave); 3] = [
            ("pages", |cluster| cluster.disk().leave_pages(0)),
            ("page", |cluster| cluster.disk().leave_pages(1)),
            ("files", |cluster| cluster.disk().leave_files(0)),
        ];
        for (id, leave) in cases {
            let text = print_with_full_disk(&mut cluster, id, leave);
            let lines = |first: char| {
                text.lines().filter(|line| line.starts_with(first) && line.len() == 100).count()
            };
            println!("{id}, rotated {rotated}: {} {} {}", lines('0'), lines('1'), lines('2'));
            // Of ten thousand bytes the last eight thousand are in the newest files, rotated or not.
            assert!(lines('2') >= 80, "{id}, rotated {rotated}: {text}");
            assert!(rotated || lines('0') == 100, "{id}: {text}");
        }
        assert_no_panic(&cluster);
    }
}

/// Runs a command of `tepui image` on the store of a cluster without an agent.
fn image(cluster: &Cluster, arguments: &[&str]) -> (i32, String) {
    let mut command = cluster.disk().command(integration::cluster::binary());
    command.arg("image").args(arguments).arg(format!("--store={}", cluster.work_dir().display()));
    let result = TestCommand::start(&mut command, &cluster.path("")).wait();
    assert!(!result.stderr.contains("panicked"), "{}", result.stderr);
    (result.code, result.stderr)
}

#[test]
#[ignore = "needs root"]
fn pull_into_a_read_only_store_fails_cleanly() {
    needs!("docker-registry", "skopeo", "nsenter", "unshare");
    let registry = Registry::start();
    let first = registry.push("first", &busybox()).name;
    let second = registry.push("second", &busybox().layer(Layer::new().file("a/b", "text"))).name;
    let cluster = Cluster::empty(Options { disk_mb: Some(32), ..Options::default() });
    // A store that doesn't exist yet, and one with content.
    for _ in 0..2 {
        cluster.disk().read_only();
        let (code, error) = image(&cluster, &["pull", &second]);
        let path = cluster.work_dir();
        assert!(code == 1 && error.contains("Read-only file system"), "{error}");
        assert!(error.contains(path.to_str().unwrap()), "{error}");
        cluster.disk().writable();
        assert_eq!(image(&cluster, &["pull", &first]).0, 0);
    }
    for name in [&first, &second] {
        assert_eq!(image(&cluster, &["pull", name]).0, 0);
    }
    assert_eq!(image(&cluster, &["verify"]).0, 0);
}

#[test]
#[ignore = "needs root"]
fn launch_from_a_read_only_store_fails_cleanly() {
    needs!("docker-registry", "skopeo", "nsenter", "unshare");
    let registry = Registry::start();
    let name = registry.push("image", &busybox()).name;
    let mut cluster = Cluster::start_with(Options { disk_mb: Some(32), ..Options::default() });
    let mut scheduler = cluster.scheduler();
    assert_works(&mut scheduler, "before");
    for id in ["absent", "cached"] {
        cluster.disk().read_only();
        scheduler.start(|offer| task_in(id, offer, shell("true"), &name));
        let end = scheduler.wait_for_end(id);
        assert_eq!((end["state"].as_str(), scheduler.count_ends(id)), (Some("TASK_FAILED"), 1), "{end}");
        assert_disk_error(&cluster, &end, "Read-only file system");
        cluster.disk().writable();
        let again = format!("{id}-again");
        scheduler.start(|offer| task_in(&again, offer, shell("true"), &name));
        assert_eq!(scheduler.wait_for_end(&again)["state"], "TASK_FINISHED");
    }
    cluster.kill_agent();
    cluster.start_agent();
    cluster.agent_id();
    assert_works(&mut scheduler, "after-restart");
    assert_no_panic(&cluster);
}
