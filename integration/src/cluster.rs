//! A cluster of real processes for tests: a master and an agent of the built binary, with their own address, directories
//! and cgroups.

use std::fs;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::process::{Command, ExitStatus, Stdio};

use rustix::process::Signal;
use serde_json::Value;
use testkit::PortBlock;

use crate::client::{self, Request};
use crate::disk::Disk;
use crate::images::target_dir;
use crate::leftovers::{Inventory, Scope};
use crate::network::{Host, is_on_test_host};
use crate::process::{CommandOutput, Daemon, TestCommand, pdeathsig_command};
use crate::scheduler::Scheduler;
use crate::terminal::Terminal;
use crate::test_env::TestEnv;
use crate::{OrFail, eventually};

/// Number of lines of each log that a failed test prints.
const LOG_LINES: usize = 120;

/// Options of a test cluster.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Additional flags of the master.
    pub master: Vec<String>,
    /// Additional flags of the agent.
    pub agent: Vec<String>,
    /// The agent's `--resources`, if not the default of the tests.
    pub resources: Option<String>,
    /// A fixed port for the agent.
    pub agent_port: Option<u16>,
    /// Puts the agent's work directory on a separate disk with this many MB. Only the agent and its containers see it.
    pub disk_mb: Option<u32>,
    /// Puts the agent's runtime directory on that disk, too.
    pub runtime_on_disk: bool,
    /// Puts the master's work directory on a separate disk with this many MB.
    pub master_disk_mb: Option<u32>,
    /// The master's address that the agent gets, if not the real one: a proxy, for example.
    pub agent_master: Option<SocketAddr>,
    /// The value of `--master` for the agent and for commands, if not an address.
    pub master_flag: Option<String>,
    /// The address of the leading master, if it isn't this cluster's own.
    pub leader_address: Option<SocketAddr>,
    /// The host that the agent runs on, if not the test's own.
    pub host: Option<Host>,
    /// A command prefix (program and arguments) that starts the agent.
    pub agent_prefix: Vec<String>,
    /// Directory for the logs of master and agent, if not their own.
    pub logs: Option<PathBuf>,
    /// Additional environment variables of the master.
    pub master_env: Vec<(String, String)>,
    /// Additional environment variables of the agent.
    pub agent_env: Vec<(String, String)>,
}

impl Options {
    /// Adds a flag of the agent.
    #[must_use]
    pub fn agent(mut self, flag: &str) -> Options {
        self.agent.push(flag.to_owned());
        self
    }

    /// Adds a flag of the master.
    #[must_use]
    pub fn master(mut self, flag: &str) -> Options {
        self.master.push(flag.to_owned());
        self
    }

    /// Makes master and agent give each other up after about five seconds of silence, scaled like a timeout: a busy
    /// machine must not cause that much.
    #[must_use]
    pub fn short_ping_timeout(self) -> Options {
        let interval = testkit::timeout_secs(1).as_secs();
        self.master(&format!("--agent_ping_timeout={interval}secs")).master("--max_agent_ping_timeouts=4")
    }
}

/// A master, an agent and everything that they start. All of it ends when this is dropped.
#[derive(Debug)]
pub struct Cluster {
    options: Options,
    master: Option<Daemon>,
    agent: Option<Daemon>,
    disk: Option<Disk>,
    master_disk: Option<Disk>,
    /// The ports of an agent in the machine's own network, which all tests share.
    reserved_ports: Option<PortBlock>,
    env: TestEnv,
}

/// The binary under test: `TEPUI_BIN`, or the one that cargo built beside the tests.
pub fn binary() -> PathBuf {
    if let Some(path) = std::env::var_os("TEPUI_BIN") {
        return path.into();
    }
    let program = std::env::current_exe().or_fail("the tests' own program");
    let found = program.ancestors().skip(1).map(|dir| dir.join("tepui")).find(|path| path.is_file());
    found.or_fail(format!("tepui in {}; build it with: cargo build -p tepui", target_dir().display()))
}

impl Cluster {
    /// Starts a cluster and waits until its agent is registered.
    #[track_caller]
    pub fn start() -> Cluster {
        Cluster::start_with(Options::default())
    }

    /// Starts a cluster with options.
    #[track_caller]
    pub fn start_with(options: Options) -> Cluster {
        let mut cluster = Cluster::empty(options);
        cluster.start_master();
        cluster.start_agent();
        cluster.agent_id();
        // The master lists the agent first. One that is killed before it has stored its id comes back with another.
        if cluster.disk.is_none() {
            let stored = cluster.work_dir().join("meta/slaves/latest/slave.info");
            eventually("the agent has stored its id", || stored.exists().then_some(()));
        }
        cluster
    }

    /// Prepares a cluster without starting anything.
    #[track_caller]
    pub fn empty(options: Options) -> Cluster {
        let env = TestEnv::new();
        let disk = |name: &str, megabytes: Option<u32>| {
            let dir = env.dir().join(name);
            let log = env.dir().join(format!("{name}-disk.log"));
            fs::create_dir_all(&dir).or_fail(dir.display());
            megabytes.map(|megabytes| Disk::mount(&dir, megabytes, &log))
        };
        let (disk, master_disk) = (disk("agent", options.disk_mb), disk("master", options.master_disk_mb));
        let reserved_ports = (options.host.is_none() && !is_on_test_host()).then(PortBlock::reserve);
        Cluster { options, master: None, agent: None, disk, master_disk, reserved_ports, env }
    }

    /// The ports that the agent offers, unless [`Options::resources`] names some. On a test host they are Mesos' default.
    pub fn ports(&self) -> RangeInclusive<u16> {
        self.reserved_ports.as_ref().map_or(31_000..=32_000, PortBlock::range)
    }

    fn resources(&self) -> String {
        let resources = self.options.resources.as_deref().unwrap_or("cpus:16;mem:8192;disk:10240");
        if resources.contains("ports") {
            return resources.to_owned();
        }
        format!("{resources};ports:[{}-{}]", self.ports().start(), self.ports().end())
    }

    /// The cluster's options. A change takes effect when master or agent is started again.
    pub fn options(&mut self) -> &mut Options {
        &mut self.options
    }

    /// The disk of the agent's work directory. Needs [`Options::disk_mb`].
    pub fn disk(&self) -> &Disk {
        self.disk.as_ref().or_fail("a disk of the agent's own")
    }

    /// The disk of the master's work directory. Needs [`Options::master_disk_mb`].
    pub fn master_disk(&self) -> &Disk {
        self.master_disk.as_ref().or_fail("a disk of the master's own")
    }

    /// The master's address.
    pub fn master(&self) -> SocketAddr {
        self.options.leader_address.unwrap_or_else(|| self.env.socket(0))
    }

    /// The value for `--master`.
    fn master_flag(&self, default: SocketAddr) -> String {
        self.options.master_flag.clone().unwrap_or_else(|| default.to_string())
    }

    /// The agent's address.
    pub fn agent(&self) -> SocketAddr {
        let host = self.options.host.as_ref();
        let mut address = host.map_or_else(|| self.env.socket(1), |host| host.socket(5051));
        address.set_port(self.options.agent_port.unwrap_or(address.port()));
        address
    }

    /// A path in the cluster's directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.env.dir().join(name)
    }

    pub fn work_dir(&self) -> PathBuf {
        self.path("agent")
    }

    pub fn runtime_dir(&self) -> PathBuf {
        self.path("run")
    }

    /// The cgroup that contains the cgroups of its containers.
    pub fn cgroups_root(&self) -> &str {
        self.env.name()
    }

    /// Starts the master and waits until it responds.
    #[track_caller]
    pub fn start_master(&mut self) {
        self.launch_master();
        self.wait_until_healthy(self.master(), true);
    }

    /// Starts the master, and waits only until it listens or has exited.
    #[track_caller]
    pub fn launch_master(&mut self) {
        let mut command = self.program(self.master_disk.as_ref());
        command.args(["master", "--allocation_interval=50ms"]).envs(self.options.master_env.clone());
        command.args(flags_of(self.master()));
        command.arg(format!("--work_dir={}", self.path("master").display())).args(&self.options.master);
        let mut daemon = Daemon::start("tepui master", &mut command, &self.log("master.log"));
        daemon.wait_until_listening(self.master());
        self.master = Some(daemon);
    }

    fn log(&self, name: &str) -> PathBuf {
        self.options.logs.clone().unwrap_or_else(|| self.path(name))
    }

    fn program(&self, disk: Option<&Disk>) -> Command {
        disk.map_or_else(|| pdeathsig_command(binary()), |disk| disk.command(binary()))
    }

    /// Starts the agent and waits until it responds. It may not be registered yet.
    #[track_caller]
    pub fn start_agent(&mut self) {
        self.launch_agent();
        self.wait_until_healthy(self.agent(), false);
    }

    /// Starts the agent without waiting.
    #[track_caller]
    pub fn launch_agent(&mut self) {
        let mut command = match self.options.agent_prefix.split_first() {
            None if let Some(host) = &self.options.host => host.command(binary()),
            None => self.program(self.disk.as_ref()),
            Some((program, arguments)) => {
                let mut command = pdeathsig_command(program);
                command.args(arguments).arg(binary());
                command
            }
        };
        command.arg("agent").args(flags_of(self.agent())).envs(self.options.agent_env.clone());
        command.arg(format!(
            "--master={}",
            self.master_flag(self.options.agent_master.unwrap_or_else(|| self.master()))
        ));
        command.arg(format!("--work_dir={}", self.work_dir().display()));
        let runtime_dir =
            if self.options.runtime_on_disk { self.work_dir().join("run") } else { self.runtime_dir() };
        command.arg(format!("--runtime_dir={}", runtime_dir.display()));
        command.arg(format!("--cgroups_root={}", self.cgroups_root()));
        command.arg(format!("--resources={}", self.resources()));
        command.arg("--registration_backoff_factor=10ms").args(&self.options.agent);
        if self.disk.is_some() && !self.options.agent.iter().any(|flag| flag.starts_with("--min_free_disk")) {
            // Tests that fill a disk want the agent to keep running tasks there.
            command.arg("--min_free_disk=0");
        }
        self.agent = Some(Daemon::start("tepui agent", &mut command, &self.log("agent.log")));
    }

    #[track_caller]
    fn wait_until_healthy(&mut self, at: SocketAddr, master: bool) {
        let daemon = if master { &mut self.master } else { &mut self.agent };
        let daemon = daemon.as_mut().or_fail("a daemon");
        // An agent is healthy before it has recovered.
        let page = if master { "/health" } else { "/state" };
        eventually(format!("http://{at}{page} answers"), || {
            assert!(daemon.runs(), "it ended at once; its log:\n{}", tail(&daemon.log()));
            let reply = Request::new("GET", page).send(at).ok()?;
            (reply.status == 200).then_some(())
        });
    }

    /// Waits until the agent is registered and active, and returns its id.
    #[track_caller]
    pub fn agent_id(&self) -> String {
        eventually("the agent is registered", || {
            let reply = Request::new("GET", "/slaves")
                .send(self.master())
                .ok()
                .filter(|reply| reply.status == 200)?;
            let agent =
                reply.json()["slaves"].as_array()?.iter().find(|agent| agent["active"] == true)?.clone();
            Some(agent["id"].as_str()?.to_owned())
        })
    }

    /// The master's process. Fails if it isn't running.
    pub fn master_process(&mut self) -> &mut Daemon {
        self.master.as_mut().or_fail("a master that runs")
    }

    /// The agent's process. Fails if it isn't running.
    pub fn agent_process(&mut self) -> &mut Daemon {
        self.agent.as_mut().or_fail("an agent that runs")
    }

    /// Sends SIGKILL to the agent alone. Keepers and containers go on.
    pub fn kill_agent(&mut self) {
        self.agent = None;
    }

    /// Sends SIGKILL to the master.
    pub fn kill_master(&mut self) {
        self.master = None;
    }

    /// Ends the agent with a signal and waits for its exit.
    #[track_caller]
    pub fn end_agent(&mut self, with: Signal) -> ExitStatus {
        let mut agent = self.agent.take().or_fail("an agent that runs");
        agent.signal(with);
        agent.wait()
    }

    /// Starts a command of the binary without adding flags.
    #[track_caller]
    pub fn tepui<S: AsRef<str>>(&self, arguments: &[S]) -> TestCommand {
        self.command(pdeathsig_command(binary()), arguments, Stdio::null())
    }

    fn command<S: AsRef<str>>(
        &self,
        mut command: Command,
        arguments: &[S],
        stdin: impl Into<Stdio>,
    ) -> TestCommand {
        command.args(arguments.iter().map(AsRef::as_ref)).current_dir(self.env.dir());
        TestCommand::start_reading(&mut command, self.env.dir(), stdin)
    }

    /// The arguments of a command with `--master` of this cluster added.
    fn with_master_flag<S: AsRef<str>>(&self, arguments: &[S]) -> Vec<String> {
        let words = arguments.iter().map(|word| word.as_ref().to_owned());
        let mut words: Vec<String> = words.collect();
        // Later arguments may belong to the task.
        let is_one_word = ["run", "ps", "logs", "exec", "stop", "top"].contains(&words[0].as_str());
        let before_argv = words.iter().position(|word| word == "--").unwrap_or(words.len());
        let place = if is_one_word { 1 } else { before_argv };
        words.insert(place, format!("--master={}", self.master_flag(self.master())));
        words
    }

    /// Starts a command against this cluster's master, such as `cli(&["task", "list"])`.
    #[track_caller]
    pub fn cli<S: AsRef<str>>(&self, arguments: &[S]) -> TestCommand {
        self.tepui(&self.with_master_flag(arguments))
    }

    /// Like [`Cluster::cli`], with a standard input.
    #[track_caller]
    pub fn cli_with_stdin<S: AsRef<str>>(&self, arguments: &[S], stdin: impl Into<Stdio>) -> TestCommand {
        self.command(pdeathsig_command(binary()), &self.with_master_flag(arguments), stdin)
    }

    /// Like [`Cluster::cli`], at a terminal of 40 lines with 100 columns.
    #[track_caller]
    pub fn cli_at_terminal<S: AsRef<str>>(&self, arguments: &[S]) -> Terminal {
        let mut command = pdeathsig_command("setsid");
        command
            .arg("--ctty")
            .arg(binary())
            .args(self.with_master_flag(arguments))
            .current_dir(self.env.dir());
        Terminal::start(&mut command, 40, 100)
    }

    #[track_caller]
    pub fn run<S: AsRef<str>>(&self, arguments: &[S]) -> CommandOutput {
        let words = arguments.iter().map(AsRef::as_ref);
        let words: Vec<&str> = ["run"].into_iter().chain(words).collect();
        self.cli(&words).wait()
    }

    /// Runs a shell script in a container of an image and returns its output. Fails unless it succeeds.
    #[track_caller]
    pub fn run_in_image(&self, image: &str, script: &str) -> String {
        self.run(&[&format!("--image={image}"), "--quiet", "--", "sh", "-c", script]).expect(0).stdout
    }

    /// Subscribes a scheduler with all capabilities.
    #[track_caller]
    pub fn scheduler(&self) -> Scheduler {
        Scheduler::subscribe(self.master(), crate::task::framework())
    }

    /// GET of a JSON page of the master.
    #[track_caller]
    pub fn state(&self, path: &str) -> Value {
        client::get(self.master(), path).expect(200).json()
    }

    /// GET of a JSON page of the agent.
    #[track_caller]
    pub fn agent_state(&self, path: &str) -> Value {
        client::get(self.agent(), path).expect(200).json()
    }

    /// The newest sandbox of a task.
    #[track_caller]
    pub fn sandbox(&self, framework: &str, task: &str) -> PathBuf {
        let agent = self.agent_id();
        let slaves = self.work_dir().join("slaves").join(agent);
        slaves.join("frameworks").join(framework).join("executors").join(task).join("runs/latest")
    }

    /// The places that are searched for leftovers of this cluster.
    pub fn scope(&self) -> Scope {
        let daemons = [&self.master, &self.agent].into_iter().flatten().map(Daemon::pid);
        let disks = [&self.disk, &self.master_disk].into_iter().flatten().map(Disk::pid);
        let known = daemons.chain(disks).collect();
        let work = self.work_dir();
        Scope {
            cgroups_root: self.cgroups_root().to_owned(),
            dir: self.env.dir().to_owned(),
            directories: vec![work.clone(), self.runtime_dir()],
            // Sandboxes are kept for a week, checkpoints as long as their sandbox.
            expected_files: vec![work.join("slaves"), work.join("meta"), work.join("audit.log")],
            known,
            mount_ns_pid: self.disk.as_ref().map(Disk::pid),
        }
    }

    /// Everything that the cluster has on its host now.
    pub fn inventory(&self) -> Inventory {
        self.scope().take_inventory()
    }

    /// Waits until nothing is left that wasn't in the earlier inventory.
    #[track_caller]
    pub fn assert_nothing_left(&self, before: &Inventory) {
        self.scope().assert_nothing_left(before);
    }

    fn print_logs(&self) {
        let mut logs = vec![self.path("master.log"), self.path("agent.log")];
        let containers = fs::read_dir(self.runtime_dir().join("containers")).into_iter().flatten().flatten();
        logs.extend(containers.map(|entry| entry.path().join("keeper.log")));
        for log in logs {
            let text = fs::read_to_string(&log).unwrap_or_default();
            eprintln!("----- {}\n{}", log.display(), tail(&text));
        }
    }
}

fn flags_of(address: SocketAddr) -> [String; 2] {
    [format!("--ip={}", address.ip()), format!("--port={}", address.port())]
}

fn tail(text: &str) -> String {
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(LOG_LINES)..].join("\n")
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.print_logs();
        }
        self.agent = None;
        self.master = None;
        self.scope().clear();
    }
}
