//! Tests with real cgroups on this host: created, limited, entered, killed, removed. Each test has a root of its own,
//! `tepui-test-PID-NAME`, and removes it.

use std::fs;
use std::io::{Read, Write};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::event::{Timespec, poll};

use super::*;

fn wait_timeout() -> Duration {
    testkit::timeout_secs(60)
}

/// A cgroups root for one test, removed at its end.
struct Root {
    layout: Layout,
    name: String,
}

impl Root {
    fn new(test: &str) -> Self {
        testkit::require_root();
        Self { layout: Layout::host().unwrap(), name: format!("tepui-test-{}-{test}", std::process::id()) }
    }

    fn create(&self, id: &str, limits: &Limits) -> Result<Cgroups, Error> {
        let id = ContainerId::new(id).unwrap();
        Cgroups::create(&self.layout, &self.name, &id, limits, &Isolation::default(), &[])
    }

    /// All cgroups below the root, in any hierarchy.
    fn left(&self) -> Vec<PathBuf> {
        let below = |mount: &Path| files::tree(&mount.join(&self.name)).unwrap().into_iter().skip(1);
        self.layout.mounts().flat_map(below).collect()
    }
}

impl Drop for Root {
    fn drop(&mut self) {
        // Searches the file system instead of using Cgroups: a failed test may leave anything.
        for mount in self.layout.mounts() {
            let top = mount.join(&self.name);
            let _ = files::write(&top.join("cgroup.kill"), "1");
            for path in files::tree(&top).unwrap_or_default().into_iter().rev() {
                eventually("a test's cgroup is empty", || {
                    fs::remove_dir(&path).is_ok_and(|()| true) || !path.exists()
                });
            }
        }
    }
}

fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + wait_timeout();
    while !condition() {
        assert!(Instant::now() < deadline, "timed out: {what}");
        let _ = poll(&mut [], Some(&Timespec { tv_sec: 0, tv_nsec: 5_000_000 }));
    }
}

fn limits(memory: u64, pids: u64) -> Limits {
    Limits {
        cpu_request_milli: Some(500),
        cpu_limit_milli: Some(1000),
        memory_request_bytes: Some(memory),
        memory_limit_bytes: Some(memory),
        pids_max: Some(pids),
        ..Limits::default()
    }
}

/// A shell that enters the container's cgroups before it executes anything, and then waits for a line on its input.
fn shell(cgroups: &Cgroups, script: &str) -> Child {
    let procs: Vec<PathBuf> = if cgroups.layout.is_hybrid() {
        cgroups
            .paths()
            .into_iter()
            .filter(|path| path.exists())
            .map(|path| path.join("cgroup.procs"))
            .collect()
    } else {
        vec![cgroups.v2_path().join(LEAF).join("cgroup.procs")]
    };
    let mut child = Command::new("sh")
        .args(["-c", &format!("read go; {script}")])
        .process_group(0)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    for path in procs {
        files::write(&path, &child.id().to_string()).unwrap();
    }
    child.stdin.as_mut().unwrap().write_all(b"go\n").unwrap();
    child
}

fn output(mut child: Child) -> (String, std::process::ExitStatus) {
    let mut text = String::new();
    child.stdout.take().unwrap().read_to_string(&mut text).unwrap();
    (text, child.wait().unwrap())
}

#[test]
#[ignore = "needs root"]
fn fork_refused_at_the_common_limit_is_not_blamed_on_the_container() {
    let root = Root::new("blame");
    let cgroups = root.create("victim", &limits(64 << 20, 10)).unwrap();
    root.layout.common_limit(&root.name, Supply::Processes).unwrap().set(1).unwrap();

    let (_, status) = output(shell(&cgroups, "true | true"));
    assert!(!status.success());

    let has_peak = cgroups.controller_path("pids").unwrap().join("pids.peak").exists();
    assert_eq!(cgroups.refused_threads().unwrap() == 0, has_peak);
}

#[test]
#[ignore = "needs root"]
fn common_limit_is_raised_unless_an_admin_has_set_it() {
    let root = Root::new("common");
    let cgroups = root.create("first", &limits(64 << 20, 10)).unwrap();
    let set = |supply, value| {
        let limit = root.layout.common_limit(&root.name, supply).unwrap();
        limit.set(value).unwrap();
        limit.current().unwrap()
    };

    assert_eq!(set(Supply::Memory, (100 << 20) + 1), Some(100 << 20));
    assert_eq!(set(Supply::Memory, 200 << 20), Some(200 << 20));
    assert_eq!(set(Supply::Processes, 100), Some(100));

    files::write(&cgroups.controller_path("pids").unwrap().with_file_name("pids.max"), "50").unwrap();
    assert_eq!(set(Supply::Processes, 100), Some(50));
}

#[test]
#[ignore = "needs root"]
fn limits_are_written_and_cgroups_are_removed() {
    let root = Root::new("limits");
    let cgroups = root.create("c1", &limits(64 << 20, 10)).unwrap();
    assert!(cgroups.exists());
    let shown = |controller: &str, file: &str| {
        files::read(&cgroups.controller_path(controller).unwrap().join(file)).unwrap().trim().to_owned()
    };
    if root.layout.is_hybrid() {
        assert_eq!(shown("cpu", "cpu.shares"), "512");
        assert_eq!(shown("cpu", "cpu.cfs_quota_us"), "100000");
        let (file, wanted) = ("memory.soft_limit_in_bytes", (64u64 << 20).to_string());
        let soft_limit = shown("memory", file);
        // Newer kernels ignore what is written there.
        files::write(&cgroups.controller_path("memory").unwrap().join(file), &wanted).unwrap();
        assert_eq!(soft_limit, shown("memory", file));
        assert!(!shown("devices", "devices.list").contains("a *:*"));
    } else {
        assert_eq!(shown("cpu", "cpu.weight"), "50");
        assert_eq!(shown("cpu", "cpu.max"), "100000 100000");
        assert_eq!(shown("memory", "memory.oom.group"), "1");
        cgroups.disable_group_kill().unwrap();
        assert_eq!(shown("memory", "memory.oom.group"), "0");
    }
    let statistics = cgroups.statistics().unwrap();
    assert_eq!(statistics.memory_limit_bytes, Some(64 << 20));
    assert_eq!(statistics.pids_limit, Some(10));
    assert_eq!(statistics.pids_current, Some(0));
    assert_eq!(statistics.oom_kills, Some(0));

    cgroups.remove(wait_timeout()).unwrap();
    assert!(!cgroups.exists());
    assert_eq!(root.left(), Vec::<PathBuf>::new());
    cgroups.remove(wait_timeout()).unwrap();
    cgroups.kill().unwrap();
}

#[test]
#[ignore = "needs root"]
fn duplicate_container_name_is_rejected_without_side_effects() {
    let root = Root::new("twice");
    let first = root.create("c1", &limits(64 << 20, 10)).unwrap();
    assert!(matches!(root.create("c1", &limits(64 << 20, 20)), Err(Error::Exists { .. })));
    assert_eq!(first.statistics().unwrap().pids_limit, Some(10));
    for reserved in RESERVED {
        assert!(matches!(root.create(reserved, &Limits::default()), Err(Error::Name { .. })));
    }
    first.remove(wait_timeout()).unwrap();
}

#[test]
#[ignore = "needs root"]
fn only_empty_cgroups_are_removed_at_once() {
    let root = Root::new("empty");
    assert!(root.create("c1", &limits(64 << 20, 10)).unwrap().remove_empty());
    assert_eq!(root.left(), Vec::<PathBuf>::new());
    let cgroups = root.create("c1", &limits(64 << 20, 10)).unwrap();
    let mut child = shell(&cgroups, "read again");
    assert!(!cgroups.remove_empty() && cgroups.is_populated().unwrap());
    cgroups.kill().unwrap();
    assert_eq!(child.wait().unwrap().signal(), Some(9));
    cgroups.remove(wait_timeout()).unwrap();
}

#[test]
#[ignore = "needs root"]
fn a_refused_limit_leaves_no_cgroups() {
    let root = Root::new("between");
    // The kernel refuses a limit above what it supports, after the cgroups were created.
    let refused = Limits { pids_max: Some(u64::MAX), ..limits(64 << 20, 10) };
    let error = root.create("c1", &refused).unwrap_err();
    assert!(matches!(&error, Error::Write { value, .. } if *value == i64::MAX.to_string()), "{error}");
    assert_eq!(root.left(), Vec::<PathBuf>::new());
}

#[test]
#[ignore = "needs root"]
fn a_fork_bomb_is_bounded_and_killed() {
    let root = Root::new("bomb");
    let cgroups = root.create("c1", &limits(256 << 20, 20)).unwrap();
    // The outer shell only waits: a shell that can't fork would exit.
    let mut child = shell(&cgroups, "sh -c 'bomb() { bomb | bomb & }; bomb' & read again");
    let hits = |cgroups: &Cgroups| {
        files::read_table(&cgroups.controller_path("pids").unwrap().join("pids.events")).unwrap()["max"]
    };
    eventually("the limit is reached", || hits(&cgroups) > 0);
    assert!(cgroups.is_populated().unwrap());
    cgroups.kill().unwrap();
    assert_eq!(child.wait().unwrap().signal(), Some(9));
    cgroups.remove(wait_timeout()).unwrap();
    assert_eq!(root.left(), Vec::<PathBuf>::new());
}

#[test]
#[ignore = "needs root"]
fn all_processes_are_killed_while_they_fork() {
    let root = Root::new("frozen");
    let cgroups = root.create("c1", &limits(256 << 20, 40)).unwrap();
    let mut child =
        shell(&cgroups, "while :; do sh -c 'while :; do sleep 100 & sleep 0.01; done' & sleep 0.01; done");
    eventually("there are some", || cgroups.statistics().unwrap().pids_current > Some(10));
    cgroups.kill().unwrap();
    assert_eq!(child.wait().unwrap().signal(), Some(9));
    eventually("nobody is left", || !cgroups.is_populated().unwrap());
    cgroups.remove(wait_timeout()).unwrap();
}

#[test]
#[ignore = "needs root, hybrid cgroups"]
fn processes_outside_the_tracking_cgroup_are_killed() {
    let root = Root::new("stray");
    assert!(root.layout.is_hybrid(), "this test needs hybrid cgroups");
    let cgroups = root.create("c1", &limits(256 << 20, 40)).unwrap();
    let mut child = shell(&cgroups, "exec sleep 1000");
    files::write(&root.layout.unified.join("cgroup.procs"), &child.id().to_string()).unwrap();
    assert!(cgroups.is_populated().unwrap(), "the v1 cgroups still have it");
    cgroups.kill().unwrap();
    assert_eq!(child.wait().unwrap().signal(), Some(9));
    cgroups.remove(wait_timeout()).unwrap();
}

#[test]
#[ignore = "needs root"]
fn cgroup_watch_fires_when_the_last_process_exits() {
    let root = Root::new("watch");
    let cgroups = root.create("c1", &limits(64 << 20, 10)).unwrap();
    let mut child = shell(&cgroups, "read again; exit 0");
    assert!(cgroups.is_populated().unwrap());
    let mut watch = cgroups.watch_events().unwrap();
    assert!(!watch.wait(Duration::ZERO));
    child.stdin.as_mut().unwrap().write_all(b"now\n").unwrap();
    assert!(watch.wait(wait_timeout()));
    assert!(child.wait().unwrap().success());
    eventually("nobody is left", || !cgroups.is_populated().unwrap());
    watch.wait(Duration::ZERO);
    assert!(!watch.wait(Duration::ZERO));
    cgroups.remove(wait_timeout()).unwrap();
}

#[test]
#[ignore = "needs root"]
fn oom_events_are_counted() {
    let root = Root::new("oom");
    let cgroups = root.create("c1", &limits(32 << 20, 10)).unwrap();
    // tail buffers a line that doesn't end. exec: the process itself is killed, so that v1 and v2 end the same way.
    let mut child = shell(&cgroups, "exec tail -n 1 /dev/zero");
    assert_eq!(child.wait().unwrap().signal(), Some(9));
    assert!(cgroups.oom_kills().unwrap() >= 1);
    assert!(cgroups.statistics().unwrap().oom_kills >= Some(1));
    assert!(!cgroups.statistics().unwrap().has_host_oom_kills);
    cgroups.remove(wait_timeout()).unwrap();
}

#[test]
#[ignore = "needs root"]
fn cpu_quota_throttles_and_usage_is_counted() {
    let root = Root::new("quota");
    let tight = Limits { cpu_limit_milli: Some(100), ..limits(64 << 20, 10) };
    let cgroups = root.create("c1", &tight).unwrap();
    // exec: memory is charged to the cgroup that first touched it.
    let mut child = shell(&cgroups, "exec sh -c 'while :; do :; done'");
    eventually("it was throttled", || {
        let statistics = cgroups.statistics().unwrap();
        statistics.cpu_throttled_periods > Some(2)
            && statistics.cpu_throttled_us > Some(0)
            && statistics
                .cpu_user_us
                .zip(statistics.cpu_system_us)
                .is_some_and(|(user, system)| user + system > 0)
            && statistics.memory_current_bytes > Some(0)
    });
    cgroups.kill().unwrap();
    child.wait().unwrap();
    cgroups.remove(wait_timeout()).unwrap();
}

#[test]
#[ignore = "needs root"]
fn an_update_raises_memory_but_never_lowers_it() {
    let root = Root::new("update");
    let cgroups = root.create("c1", &limits(64 << 20, 10)).unwrap();
    let controllers = Isolation::default().controllers;
    let update = |new: Limits| {
        cgroups.update(&new, &controllers).unwrap();
        assert_eq!(cgroups.memory_limit().unwrap(), cgroups.statistics().unwrap().memory_limit_bytes);
        cgroups.memory_limit().unwrap()
    };
    assert_eq!(update(limits(128 << 20, 30)), Some(128 << 20));
    assert_eq!(update(limits(96 << 20, 15)), Some(128 << 20));
    assert_eq!(cgroups.statistics().unwrap().pids_limit, Some(15));
    // Without a limit, and with a first one again.
    assert_eq!(update(Limits { memory_limit_bytes: None, ..limits(96 << 20, 15) }), None);
    assert_eq!(update(limits(64 << 20, 15)), Some(64 << 20));
    cgroups.remove(wait_timeout()).unwrap();
}

#[test]
#[ignore = "needs root"]
fn a_busy_cgroup_is_not_removed_but_its_nested_ones_are() {
    let root = Root::new("busy");
    let cgroups = root.create("c1", &limits(64 << 20, 10)).unwrap();
    fs::create_dir_all(cgroups.v2_path().join("nested/deeper")).unwrap();
    let mut child = shell(&cgroups, "exec sleep 1000");
    let error = cgroups.remove(Duration::from_millis(50)).unwrap_err();
    let Error::Busy { processes, .. } = &error else { panic!("{error}") };
    assert!(processes.contains(&i32::try_from(child.id()).unwrap()), "{error}");
    cgroups.kill().unwrap();
    child.wait().unwrap();
    cgroups.remove(wait_timeout()).unwrap();
    assert_eq!(root.left(), Vec::<PathBuf>::new());
}

/// Tries to open devices inside the container, against v1's list or v2's program.
const OPEN_DEVICES: &str = "
    for node in null zero full urandom tty0 kmsg sda; do
        if head -c 0 $DIRECTORY/$node 2>/dev/null; then echo $node yes; else echo $node no; fi
    done
    if mknod $DIRECTORY/made b 8 1 2>/dev/null; then echo mknod yes; else echo mknod no; fi";

/// Nodes of the tested devices, in a temporary directory.
fn nodes() -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    let list = [("null", 'c', 1, 3), ("zero", 'c', 1, 5), ("full", 'c', 1, 7), ("urandom", 'c', 1, 9)];
    for (name, kind, major, minor) in list.into_iter().chain([("kmsg", 'c', 1, 11), ("sda", 'b', 7, 200)]) {
        let numbers = [kind.to_string(), major.to_string(), minor.to_string()];
        assert!(
            Command::new("mknod").arg(directory.path().join(name)).args(numbers).status().unwrap().success()
        );
    }
    directory
}

fn devices_seen(cgroups: &Cgroups, directory: &Path) -> Vec<String> {
    let script = OPEN_DEVICES.replace("$DIRECTORY", directory.to_str().unwrap()).replace("tty0 ", "");
    let (text, _) = output(shell(cgroups, &script));
    text.lines().map(str::to_owned).collect()
}

const SEEN: [&str; 7] = ["null yes", "zero yes", "full yes", "urandom yes", "kmsg no", "sda no", "mknod yes"];

#[test]
#[ignore = "needs root"]
fn devices_outside_the_list_cannot_be_opened() {
    let root = Root::new("devices");
    let directory = nodes();
    let cgroups = root.create("c1", &limits(64 << 20, 10)).unwrap();
    assert_eq!(devices_seen(&cgroups, directory.path()), SEEN);
    cgroups.remove(wait_timeout()).unwrap();
}

#[test]
#[ignore = "needs root"]
fn kernel_enforces_the_v2_device_program() {
    let root = Root::new("program");
    let directory = nodes();
    // The v2 tree is there on a hybrid host too; without its v1 mounts the layout is that of a pure v2 host.
    let layout = Layout { v1: Vec::new(), ..root.layout.clone() };
    let bare = Isolation { controllers: [Controller::Devices].into(), ..Isolation::default() };
    let id = ContainerId::new("c1").unwrap();
    let cgroups = Cgroups::create(&layout, &root.name, &id, &Limits::default(), &bare, &[]).unwrap();
    let cgroup = cgroups.v2_path();
    assert_eq!(cgroups.shown_dirs(false), [("", cgroup.clone())]);
    assert_eq!(cgroups.shown_dirs(true), [("", cgroup.join("leaf"))]);
    assert_eq!(devices_seen(&cgroups, directory.path()), SEEN);
    // A nested cgroup doesn't escape the policy.
    fs::create_dir(cgroups.v2_path().join("leaf/below")).unwrap();
    let mut child = shell(&cgroups, &format!("read again; head -c 0 {}/kmsg", directory.path().display()));
    files::write(&cgroups.v2_path().join("leaf/below/cgroup.procs"), &child.id().to_string()).unwrap();
    child.stdin.as_mut().unwrap().write_all(b"now\n").unwrap();
    assert!(!child.wait().unwrap().success());
    cgroups.remove(wait_timeout()).unwrap();
}

#[test]
#[ignore = "needs root"]
fn a_keeper_leaves_its_callers_cgroups() {
    let root = Root::new("keeper");
    let cgroups = root.create("c1", &limits(64 << 20, 10)).unwrap();
    let unified = || {
        let all = fs::read_to_string("/proc/self/cgroup").unwrap();
        all.lines().find_map(|line| line.strip_prefix("0::")).unwrap().to_owned()
    };
    // This test moves its own process; nextest runs each test in a process of its own.
    let before = unified();
    root.layout.join_keepers_cgroup(&root.name).unwrap();
    assert_eq!(unified(), format!("/{}/keepers", root.name));
    if let Some(pids) = root.layout.v1_mount("pids") {
        let members = fs::read_to_string(pids.join(&root.name).join("keepers/tasks")).unwrap();
        assert_eq!(members.lines().count(), 1, "this thread alone: {members}");
    }
    // Moves the process back in every hierarchy, so that the test can clean up.
    for mount in root.layout.mounts() {
        let _ = files::write(&mount.join(before.trim_start_matches('/')).join("cgroup.procs"), "0");
    }
    let mount = &root.layout.unified;
    root.layout.remove_root(&root.name).unwrap();
    assert!(cgroups.exists(), "a container's cgroup is not touched");
    assert!(!mount.join(&root.name).join(KEEPERS).exists());
    cgroups.remove(wait_timeout()).unwrap();
    root.layout.remove_root(&root.name).unwrap();
    assert!(!mount.join(&root.name).exists());
}

#[test]
fn invalid_cgroups_roots_are_rejected() {
    for bad in ["", "/", "..", "a/../b", "a//b", "./a", "a\0b"] {
        assert!(matches!(relative(bad), Err(Error::Name { .. })), "{bad:?}");
    }
    assert_eq!(relative("/mesos/").unwrap(), Path::new("mesos"));
    assert_eq!(relative("a/b").unwrap(), Path::new("a/b"));
}

#[test]
#[ignore = "needs root, hybrid cgroups"]
fn a_controller_that_the_host_lacks_is_reported() {
    let root = Root::new("lacking");
    assert!(root.layout.is_hybrid(), "this test needs hybrid cgroups");
    // The v1 hierarchies of a hybrid host hold the controllers, so its v2 tree alone has none.
    let layout = Layout { v1: Vec::new(), ..root.layout.clone() };
    let id = ContainerId::new("c1").unwrap();
    let error = Cgroups::create(&layout, &root.name, &id, &Limits::default(), &Isolation::default(), &[])
        .unwrap_err();
    assert!(matches!(error, Error::Missing { controller: Controller::Cpu, .. }), "{error}");
    assert!(error.to_string().contains("cgroup_enable=cpu"), "{error}");
    assert_eq!(root.left(), Vec::<PathBuf>::new());
}
