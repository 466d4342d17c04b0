//! Debian's Docker Engine with Docker Compose, which tests and benchmarks compare tepui with, and a current one
//! for builds.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use crate::images::target_dir;
use crate::test_env::TestEnv;
use crate::{CommandOutput, Host, OrFail, eventually};

/// Runs its arguments in the sandbox of the script `$0`, but in the caller's network.
const SANDBOX: &str = r#"exec bash "$0" nsenter --net=/proc/self/fd/9 "$@" 9</proc/self/ns/net"#;

/// A running daemon. Dropping it ends its sandbox, with all containers.
#[derive(Debug)]
pub struct Docker {
    sandbox: Child,
    /// Starts the sandbox.
    command: Command,
    env: TestEnv,
    programs: PathBuf,
}

/// The directory of the scripts and the scenarios.
pub fn scripts() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("docker")
}

fn programs() -> PathBuf {
    target_dir().join("clients/docker/bin")
}

/// The directory of `default.json`, the seccomp profile that is built into the daemon of [`Docker::start`].
pub fn seccomp_profiles() -> PathBuf {
    programs().with_file_name("engine/usr/share/gocode/src/github.com/docker/docker/profiles/seccomp")
}

pub fn is_installed() -> bool {
    programs().with_file_name("stamp").exists()
}

impl Docker {
    /// Starts the daemon in the network of a test host, and waits until it answers.
    #[track_caller]
    pub fn start(host: &Host, flags: &[&str]) -> Docker {
        assert!(is_installed(), "{} lacks Docker; `make deps` installs it", programs().display());
        Docker::launch(host, TestEnv::new(), programs(), flags)
    }

    /// Starts Debian 13's daemon with the containerd image store, the default since Docker 29. Its client has buildx.
    #[track_caller]
    pub fn start_current(host: &Host, flags: &[&str]) -> Docker {
        let root = target_dir().join("clients/current-docker");
        assert!(root.join("stamp").exists(), "{} lacks Docker; `make deps` installs it", root.display());
        let env = TestEnv::new();
        let settings = env.dir().join("daemon.json");
        fs::write(&settings, r#"{"features": {"containerd-snapshotter": true}}"#).or_fail("daemon.json");
        fs::create_dir(env.dir().join("client")).or_fail("the client's directory");
        symlink(root.join("cli-plugins"), env.dir().join("client/cli-plugins")).or_fail("linking buildx");
        let settings = format!("--config-file={}", settings.display());
        Docker::launch(host, env, root.join("bin"), &[flags, &[&settings]].concat())
    }

    #[track_caller]
    fn launch(host: &Host, env: TestEnv, programs: PathBuf, flags: &[&str]) -> Docker {
        let log = env.dir().join("log");
        let mut command = host.command("bash");
        command.args(["-c", SANDBOX]).arg(scripts().join("../../tools/bench/src/peers/confine.sh"));
        command.arg(scripts().join("daemon.sh")).arg(env.dir()).args(flags);
        command.env("PATH", format!("{}:{}", programs.display(), std::env::var("PATH").unwrap_or_default()));
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(File::create(&log).or_fail(log.display()));
        let docker = Docker { sandbox: command.spawn().or_fail("starting Docker"), command, env, programs };
        docker.wait_until_ready();
        docker
    }

    /// Ends the sandbox with all containers, and starts another one with the same data.
    #[track_caller]
    pub fn reboot(&mut self) {
        self.sandbox.wait().or_fail("ending Docker");
        self.sandbox = self.command.spawn().or_fail("starting Docker");
        self.wait_until_ready();
    }

    #[track_caller]
    fn wait_until_ready(&self) {
        eventually("Docker answers", || {
            let [env, host, config, _] = self.compose_words();
            let mut client = Command::new(env);
            client.args([host, config]).arg(self.programs.join("docker")).env_remove("DOCKER_CONTEXT");
            client.arg("version").output().ok()?.status.success().then_some(())
        });
    }

    /// Starts a command in the daemon's sandbox, which is the host of its containers.
    #[track_caller]
    pub fn start_on_host(&self, command: &str) {
        let mut input = self.sandbox.stdin.as_ref().or_fail("the sandbox's input");
        writeln!(input, "{command} &").or_fail(command);
    }

    /// The URL of the daemon's API.
    pub fn endpoint(&self) -> String {
        format!("unix://{}/socket", self.env.dir().display())
    }

    /// The words of a command that runs Docker Compose with this daemon.
    pub fn compose_words(&self) -> [String; 4] {
        let directory = self.env.dir().display();
        [
            "env".to_owned(),
            format!("DOCKER_HOST={}", self.endpoint()),
            format!("DOCKER_CONFIG={directory}/client"),
            programs().join("docker-compose").display().to_string(),
        ]
    }

    /// Assignments for a shell line, with which `docker` is the client of this daemon.
    pub fn variables(&self) -> String {
        let [_, host, config, _] = self.compose_words();
        format!("{host} {config} PATH={}:$PATH", self.programs.display())
    }

    /// Adds the subcommand `docker compose` to the client of [`Docker::variables`].
    #[track_caller]
    pub fn install_compose_plugin(&self) {
        let plugins = self.env.dir().join("client/cli-plugins");
        fs::create_dir_all(&plugins).or_fail(plugins.display());
        symlink(programs().join("docker-compose"), plugins.join("docker-compose")).or_fail("linking Compose");
    }

    pub fn compose(&self) -> Command {
        let [program, arguments @ ..] = self.compose_words();
        let mut command = Command::new(program);
        command.args(arguments).env_remove("DOCKER_CONTEXT");
        command
    }
}

impl Drop for Docker {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = fs::read_to_string(self.env.dir().join("log")).unwrap_or_default();
            let errors: Vec<&str> = log.lines().filter(|line| !line.contains("level=info")).collect();
            eprintln!("--- dockerd\n{}", errors[errors.len().saturating_sub(10)..].join("\n"));
        }
        // This closes the standard input first.
        let _ = self.sandbox.wait();
    }
}

/// The text of `differences.txt`.
#[track_caller]
pub fn deliberate_differences() -> String {
    fs::read_to_string(scripts().join("differences.txt")).or_fail("differences.txt")
}

/// Compares the output of a scenario's steps on Docker and on tepui. Only what `differences.txt` lists may differ.
#[track_caller]
pub fn assert_same_observations(scenario: &str, theirs: CommandOutput, ours: &CommandOutput) {
    println!("--- steps on tepui\n{}--- observed on Docker\n{}", ours.stderr, theirs.stdout);
    let theirs = theirs.expect(0);
    let timeouts: Vec<&str> = theirs.stdout.lines().filter(|line| line.contains("TIMEOUT")).collect();
    assert!(timeouts.is_empty(), "the scenario is wrong about Docker: {timeouts:?}\n{}", theirs.stderr);
    let found = differences(scenario, &theirs, ours);
    let listed = deliberate_differences();
    let observations = listed.lines().filter_map(|line| line.strip_prefix("    "));
    let deliberate: BTreeSet<String> =
        observations.filter(|line| line.starts_with(scenario)).map(str::to_owned).collect();
    let unexpected: Vec<_> = found.difference(&deliberate).collect();
    let gone: Vec<_> = deliberate.difference(&found).collect();
    assert!(found == deliberate, "unexpected differences: {unexpected:#?}\nlisted, but not found: {gone:#?}");
    assert_eq!(ours.code, 0);
}

/// The observations that differ, as lines of `differences.txt`.
fn differences(scenario: &str, docker: &CommandOutput, tepui: &CommandOutput) -> BTreeSet<String> {
    let mut observations = BTreeMap::<&str, [Vec<&str>; 2]>::new();
    for (side, output) in [docker, tepui].into_iter().enumerate() {
        for line in output.stdout.lines() {
            let (name, value) = line.split_once(": ").unwrap_or((line, ""));
            observations.entry(name).or_default()[side].push(value);
        }
    }
    observations.retain(|_, [theirs, ours]| theirs != ours);
    let lines = observations.iter().map(|(name, [theirs, ours])| {
        format!("{scenario} | {name} | {} | {}", theirs.join("; "), ours.join("; ")).trim_end().to_owned()
    });
    lines.collect()
}
