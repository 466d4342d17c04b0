//! Test environment: each test has its own runtime, and checks that nothing of its containers is left.
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Child, Command as Process, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use runtime::protocol::{Command, Report};
use runtime::{
    ContainerId, ContainerSpec, ContainerState, Controller, ExitRecord, Failure, Isolation, KeeperHandle,
    LaunchError, Rootfs, Runtime, RuntimeConfig, SandboxMount,
};
use rustix::process::Pid;

/// The test program whose `supervise` command runs keepers.
pub const PROBE: &str = env!("CARGO_BIN_EXE_keeper-probe");

/// Time limit of each wait in a test.
pub fn wait_timeout() -> Duration {
    testkit::timeout_secs(60)
}

/// Programs of busybox that tests use.
const APPLETS: &[&str] = &[
    "sh", "true", "false", "sleep", "ls", "cat", "echo", "id", "mount", "readlink", "grep", "env", "kill",
    "tail", "yes", "head", "setsid", "mknod", "unshare", "mkdir", "touch", "pwd", "hostname", "rm", "ln",
    "dd", "wc", "chroot", "stat", "find", "nc",
];

/// A runtime with directories and cgroups of its own.
pub struct World {
    pub dir: tempfile::TempDir,
    pub runtime: Runtime,
    pub config: RuntimeConfig,
    /// An environment variable in every process of this test's containers.
    pub marker: String,
}

/// Creates a test environment.
pub fn world() -> World {
    testkit::require_root();
    testkit::require_programs(&["busybox"]);
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let marker = format!("tepui-test-{}-{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
    let dir = tempfile::Builder::new().prefix("tepui-runtime-").tempdir().unwrap();
    make_rootfs(&dir.path().join("busybox"));
    fs::create_dir(dir.path().join("sandbox")).unwrap();
    let mut config = RuntimeConfig::new(dir.path().join("run"));
    config.cgroups_root = marker.clone();
    config.executable = PathBuf::from(PROBE);
    let host = Runtime::probe(&Isolation::default()).unwrap();
    let runtime = Runtime::new(config.clone(), host).unwrap();
    World { dir, runtime, config, marker }
}

fn make_rootfs(root: &Path) {
    for directory in ["bin", "etc", "tmp", "root", "sbin"] {
        fs::create_dir_all(root.join(directory)).unwrap();
    }
    fs::copy("/bin/busybox", root.join("bin/busybox"))
        .expect("the Debian package busybox-static is installed");
    for applet in APPLETS {
        symlink("busybox", root.join("bin").join(applet)).unwrap();
    }
    fs::write(root.join("etc/passwd"), "root:x:0:0:root:/root:/bin/sh\nweb:x:33:34:web:/var/www:/bin/sh\n")
        .unwrap();
    fs::write(root.join("etc/group"), "root:x:0:\nwww:x:34:\nextra:x:77:web\n").unwrap();
}

impl World {
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// A container with an overlay on busybox, a sandbox and output files.
    pub fn spec(&self, id: &str, argv: &[&str]) -> ContainerSpec {
        let argv = argv.iter().map(ToString::to_string).collect();
        let mut spec = ContainerSpec::new(ContainerId::new(id).unwrap(), argv);
        let make = |name: &str| {
            let path = self.path(&format!("{id}-{name}"));
            fs::create_dir_all(&path).unwrap();
            path
        };
        spec.rootfs =
            Rootfs::Overlay { lower: vec![self.path("busybox")], upper: make("upper"), work: make("work") };
        let sandbox = make("sandbox");
        spec.stdout = Some(sandbox.join("stdout"));
        spec.stderr = Some(sandbox.join("stderr"));
        spec.sandbox = Some(SandboxMount { source: sandbox, target: "/mnt/mesos/sandbox".into() });
        spec.env = vec![("TEPUI_TEST".into(), self.marker.clone())];
        spec.isolation.controllers.remove(&Controller::Hugetlb);
        spec
    }

    /// A container that runs a shell script.
    pub fn script(&self, id: &str, script: &str) -> ContainerSpec {
        self.spec(id, &["sh", "-c", script])
    }

    /// Adds a layer on top of busybox.
    pub fn add_layer(&self, spec: &mut ContainerSpec, fill: impl FnOnce(&Path)) {
        let layer = self.path(&format!("{}-layer", spec.id));
        fs::create_dir(&layer).unwrap();
        fill(&layer);
        let Rootfs::Overlay { lower, .. } = &mut spec.rootfs else { unreachable!() };
        lower.insert(0, layer);
    }

    pub fn sandbox(&self, id: &str) -> PathBuf {
        self.path(&format!("{id}-sandbox"))
    }

    pub fn stdout(&self, id: &str) -> String {
        fs::read_to_string(self.sandbox(id).join("stdout")).unwrap_or_default()
    }

    pub fn stderr(&self, id: &str) -> String {
        fs::read_to_string(self.sandbox(id).join("stderr")).unwrap_or_default()
    }

    /// Runs a container to its end, checks that nothing is left, and returns the record.
    pub fn run(&self, spec: &ContainerSpec) -> ExitRecord {
        let mut keeper = self.runtime.launch(spec).unwrap();
        let record = keeper.wait_exit().unwrap_or_else(|error| panic!("{error}\n{}", self.log(&spec.id)));
        self.clean_up(keeper, &spec.id);
        assert_eq!(record.left_behind, Vec::<String>::new());
        record
    }

    /// Runs a script to its end and returns its output.
    pub fn output(&self, id: &str, script: &str) -> String {
        let record = self.run(&self.script(id, script));
        assert_eq!(record.status, runtime::Exit::Code(0), "{}{}", self.stdout(id), self.stderr(id));
        self.stdout(id)
    }

    /// Runs a container whose start must fail, checks that nothing is left, and returns the failure.
    pub fn refused(&self, spec: &ContainerSpec) -> Failure {
        match self.runtime.launch(spec) {
            Err(LaunchError::Failed { failure, .. }) => failure,
            Err(error) => panic!("{error}"),
            Ok(mut keeper) => {
                let error = keeper.wait_exit().expect_err("it must not start");
                let LaunchError::Failed { failure, .. } = error else { panic!("{error}") };
                self.clean_up(keeper, &spec.id);
                failure
            }
        }
    }

    /// Launches a container and waits until its command runs.
    pub fn start(&self, spec: &ContainerSpec) -> KeeperHandle {
        let mut keeper = self.runtime.launch(spec).unwrap();
        keeper.wait_started().unwrap_or_else(|error| panic!("{error}\n{}", self.log(&spec.id)));
        keeper
    }

    /// Starts another process that launches a container, as an agent does.
    pub fn spawn_launcher(&self, spec: &ContainerSpec) -> Child {
        let file = self.path(&format!("{}.json", spec.id));
        fs::write(&file, serde_json::to_vec(spec).unwrap()).unwrap();
        Process::new(PROBE)
            .args([
                "run".as_ref(),
                file.as_os_str(),
                self.config.runtime_dir.as_os_str(),
                self.marker.as_ref(),
            ])
            .stdout(Stdio::null())
            .spawn()
            .unwrap()
    }

    /// A new connection to a container's keeper.
    pub fn connect(&self, id: &ContainerId) -> KeeperHandle {
        KeeperHandle::new(id.clone(), self.runtime.connect(id).unwrap())
    }

    /// Kills a container and waits for its end.
    pub fn kill(&self, mut keeper: KeeperHandle, grace_ms: Option<u64>) -> ExitRecord {
        keeper.send(&Command::Kill { grace_ms, why: None }).unwrap();
        let record = keeper.wait_exit().unwrap();
        let id = keeper.id().clone();
        self.clean_up(keeper, &id);
        record
    }

    /// Waits until the keeper has exited, and checks that nothing of the container is left.
    pub fn clean_up(&self, mut keeper: KeeperHandle, id: &ContainerId) {
        while keeper.report().is_ok() {}
        self.assert_gone();
        self.runtime.cleanup(id).unwrap();
        let directory = self.config.runtime_dir.join("containers").join(id.as_str());
        assert!(!directory.exists());
    }

    /// Checks that no process, cgroup or mount of this test's containers is left.
    pub fn assert_gone(&self) {
        eventually("the processes are gone", || self.processes().is_empty());
        assert_eq!(self.cgroups(), BTreeSet::new());
        assert_eq!(self.mounts(), Vec::<String>::new());
    }

    /// The command lines of processes with this test's marker.
    pub fn processes(&self) -> Vec<String> {
        let needle = format!("TEPUI_TEST={}", self.marker);
        let mut found = Vec::new();
        for entry in fs::read_dir("/proc").unwrap().flatten() {
            let Ok(environment) = fs::read(entry.path().join("environ")) else { continue };
            if String::from_utf8_lossy(&environment).contains(&needle) {
                let line = fs::read(entry.path().join("cmdline")).unwrap_or_default();
                found.push(String::from_utf8_lossy(&line).replace('\0', " "));
            }
        }
        found
    }

    /// Cgroups below this test's root, in any hierarchy, except for the keepers'.
    pub fn cgroups(&self) -> BTreeSet<PathBuf> {
        let mut found = BTreeSet::new();
        for top in self.cgroup_roots() {
            for entry in fs::read_dir(&top).into_iter().flatten().flatten() {
                if entry.path().is_dir() && entry.file_name() != "keepers" {
                    found.insert(entry.path());
                }
            }
        }
        found
    }

    fn cgroup_roots(&self) -> Vec<PathBuf> {
        let base = Path::new("/sys/fs/cgroup");
        let tops = fs::read_dir(base).unwrap().flatten().map(|entry| entry.path());
        tops.chain([base.to_owned()]).map(|top| top.join(&self.marker)).filter(|top| top.is_dir()).collect()
    }

    /// Mounts below this test's directory that are visible on the host.
    pub fn mounts(&self) -> Vec<String> {
        let all = fs::read_to_string("/proc/self/mountinfo").unwrap();
        let below = self.dir.path().to_str().unwrap();
        all.lines().filter(|line| line.contains(below)).map(str::to_owned).collect()
    }

    /// A keeper's log, for messages of failed tests.
    pub fn log(&self, id: &ContainerId) -> String {
        let directory = self.config.runtime_dir.join("containers").join(id.as_str());
        fs::read_to_string(directory.join("keeper.log")).unwrap_or_default()
    }
}

impl Drop for World {
    fn drop(&mut self) {
        // Only failed tests leave containers behind.
        for found in self.runtime.recover() {
            if let ContainerState::Running(stream) = found.state {
                let mut keeper = KeeperHandle::new(found.id.clone(), stream);
                let _ = keeper.send(&Command::Kill { grace_ms: Some(0), why: None });
                while keeper.report().is_ok() {}
            }
            let _ = self.runtime.cleanup(&found.id);
        }
        let layout = &self.runtime.host().layout;
        let _ = layout.remove_root(&self.marker);
    }
}

/// The pid of a keeper, from its greeting on a new connection.
pub fn keeper_pid(keeper: &mut KeeperHandle) -> Pid {
    let Report::Hello { keeper_pid, .. } = keeper.report().unwrap() else { panic!("no greeting") };
    Pid::from_raw(keeper_pid.cast_signed()).unwrap()
}

/// Number of descriptors that a process has open.
pub fn open_descriptors(pid: Pid) -> usize {
    fs::read_dir(format!("/proc/{}/fd", pid.as_raw_nonzero())).unwrap().count()
}

/// Resident memory of a process in kilobytes.
pub fn resident_kilobytes(pid: Pid) -> usize {
    let text = fs::read_to_string(format!("/proc/{}/statm", pid.as_raw_nonzero())).unwrap();
    text.split(' ').nth(1).unwrap().parse::<usize>().unwrap() * 4
}

/// Waits for a condition, at most [`wait_timeout`]. Polls less often during long waits.
pub fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    let begin = Instant::now();
    while !condition() {
        let waited = begin.elapsed();
        assert!(waited < wait_timeout(), "timed out: {what}");
        let pause = (waited / 16).clamp(Duration::from_millis(5), Duration::from_millis(50));
        let pause = rustix::event::Timespec { tv_sec: 0, tv_nsec: i64::from(pause.subsec_nanos()) };
        let _ = rustix::event::poll(&mut [], Some(&pause));
    }
}

/// Reads reports until the wanted one comes.
pub fn wait_for(keeper: &mut KeeperHandle, wanted: impl Fn(&Report) -> bool) -> Report {
    loop {
        let report = keeper.report().unwrap();
        if wanted(&report) {
            return report;
        }
    }
}
