//! Environment of a test: an agent of its own, and a check for leftovers at the end.

use std::collections::BTreeSet;
use std::fs;
use std::future::Future;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::process::{Child, Command};
use std::sync::Arc;

use agent::{Agent, Config, Running};
use model::flags::FlagGroup as _;

use crate::common::{TestMaster, eventually};
use crate::image;

/// A test that runs in a [`World`].
pub type Scenario = for<'a> fn(&'a mut World) -> Pin<Box<dyn Future<Output = ()> + 'a>>;

/// The test's directories, cgroup, image and master.
pub struct World {
    pub dir: tempfile::TempDir,
    pub master: TestMaster,
    pub agent: Option<Running>,
    /// Additional flags for its agents.
    pub flags: Vec<(&'static str, &'static str)>,
    pub cgroups_root: String,
    before: BTreeSet<String>,
}

fn config(given: impl IntoIterator<Item = (String, String)>) -> Config {
    let mut flags = agent::Flags::defaults();
    given.into_iter().for_each(|(name, value)| flags.set(&name, value));
    Config::from_flags(&flags).unwrap()
}

/// Runs the agent process of [`World::start_process`]. Arguments are the master's address, and flags as `name=value`.
pub fn agent(args: &[String]) {
    let flags = args[1..].iter().map(|flag| flag.split_once('=').unwrap());
    let config = config(flags.map(|(name, value)| (name.to_owned(), value.to_owned())));
    let detector = Arc::new(coordination::Standalone::at(args[0].parse().unwrap()));
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    runtime.block_on(async { Agent::start(config, detector).await.unwrap().ended().await }).unwrap();
}

/// Runs a test and checks for leftovers.
pub fn run_scenario(name: &str, scenario: Scenario) {
    testkit::require_root();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    runtime.block_on(async {
        let mut world = World::new(name).await;
        scenario(&mut world).await;
        world.nothing_is_left().await;
    });
}

impl World {
    async fn new(name: &str) -> World {
        let dir = tempfile::Builder::new().prefix("tepui-agent-").tempdir().unwrap();
        image::busybox(&dir.path().join("image"));
        let cgroups_root = format!("tepui-agent-{}-{name}", std::process::id());
        let master = TestMaster::start().await;
        let before = leftovers(dir.path(), &cgroups_root);
        World { dir, master, agent: None, flags: Vec::new(), cgroups_root, before }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// The name of the image.
    pub fn image(&self) -> String {
        format!("oci:{}", self.path("image").display())
    }

    /// The flags of its agents.
    fn flags(&self) -> Vec<(String, String)> {
        let (work, run) = (self.path("work"), self.path("run"));
        let usual = [
            ("work_dir", work.to_str().unwrap()),
            ("runtime_dir", run.to_str().unwrap()),
            ("cgroups_root", &self.cgroups_root),
            ("port", "0"),
            ("advertise_port", "5051"),
            ("registration_backoff_factor", "10ms"),
            ("resources", "cpus:4;mem:1024;disk:100"),
            // The test must not depend on the free space of the machine's disk.
            ("gc_disk_headroom", "0"),
        ];
        let all = usual.into_iter().chain(self.flags.iter().copied());
        all.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    fn config(&self) -> Config {
        config(self.flags())
    }

    /// Starts the agent as a separate process, which can be killed, and registers it.
    pub async fn start_process(&mut self) -> Child {
        self.master.forget();
        let flags = self.flags().into_iter().map(|(name, value)| format!("{name}={value}"));
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.arg("agent").arg(self.master.address.to_string()).args(flags);
        let agent = command.spawn().unwrap();
        self.master.register().await;
        agent
    }

    /// Starts an agent with these flags, which must fail, and returns the reason.
    pub async fn refusal(&mut self, flags: &[(&'static str, &'static str)]) -> String {
        self.flags = flags.to_vec();
        self.start_or_refusal().await.expect_err("it must not start")
    }

    /// Starts the agent and registers it, or returns the reason why it doesn't start.
    pub async fn start_or_refusal(&mut self) -> Result<(), String> {
        self.master.forget();
        match Agent::start(self.config(), self.master.detector()).await {
            Ok(agent) => self.agent = Some(agent),
            Err(error) => return Err(format!("{error}: {:?}", std::error::Error::source(&error))),
        }
        self.master.register().await;
        Ok(())
    }

    /// Starts the agent and registers it.
    pub async fn start(&mut self) {
        self.start_or_refusal().await.unwrap();
    }

    pub async fn stop(&mut self) {
        self.agent.take().expect("it runs").stop().await.unwrap();
    }

    /// The sandbox of a task that ran once.
    pub fn sandbox(&self, task: &str) -> PathBuf {
        let runs = self.path("work/slaves/A-S0/frameworks/F/executors").join(task).join("runs");
        fs::canonicalize(runs.join("latest")).unwrap()
    }

    pub fn output(&self, task: &str, name: &str) -> String {
        fs::read_to_string(self.sandbox(task).join(name)).unwrap()
    }

    async fn nothing_is_left(&mut self) {
        if let Some(agent) = self.agent.take() {
            agent.stop().await.unwrap();
        }
        let (path, root, before) =
            (self.dir.path().to_owned(), self.cgroups_root.clone(), self.before.clone());
        eventually("no mount, cgroup, process or directory of a container is left", async || {
            let left: Vec<String> = leftovers(&path, &root).difference(&before).cloned().collect();
            if !left.is_empty() {
                eprintln!("left: {left:?}");
            }
            left.is_empty()
        })
        .await;
        eventually("the cgroups of the story can be removed", async || remove_cgroups(&root)).await;
    }
}

/// Removes the test's cgroup and that of its keepers, which an agent leaves in place.
fn remove_cgroups(root: &str) -> bool {
    let hierarchies = fs::read_dir("/sys/fs/cgroup").unwrap().flatten();
    let directories: Vec<PathBuf> = hierarchies.map(|hierarchy| hierarchy.path().join(root)).collect();
    for directory in &directories {
        // A keeper may end a moment after its container.
        let _ = fs::remove_dir(directory.join("keepers"));
        let _ = fs::remove_dir(directory);
    }
    directories.iter().all(|directory| !directory.exists())
}

/// Finds mounts below the directory, cgroups below the root, keepers and tasks that name the directory, and directories of
/// containers.
fn leftovers(dir: &Path, cgroups_root: &str) -> BTreeSet<String> {
    let text = dir.to_str().unwrap();
    let mut all = BTreeSet::new();
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap();
    all.extend(mounts.lines().filter(|line| line.contains(text)).map(|line| format!("mount {line}")));
    for hierarchy in fs::read_dir("/sys/fs/cgroup").unwrap().flatten() {
        // Only the keepers' own cgroup stays below the root.
        let Ok(entries) = fs::read_dir(hierarchy.path().join(cgroups_root)) else { continue };
        let directories = entries.flatten().filter(|e| e.path().is_dir() && e.file_name() != "keepers");
        all.extend(directories.map(|entry| format!("cgroup {}", entry.path().display())));
    }
    for process in fs::read_dir("/proc").unwrap().flatten() {
        let Ok(environ) = fs::read(process.path().join("environ")) else { continue };
        if String::from_utf8_lossy(&environ).contains(text) {
            all.insert(format!("process {}", process.path().display()));
        }
    }
    for directory in ["run/containers", "work/provisioner/containers", "work/fetcher/containers"] {
        let Ok(entries) = fs::read_dir(dir.join(directory)) else { continue };
        all.extend(entries.flatten().map(|entry| format!("directory {}", entry.path().display())));
    }
    all
}
