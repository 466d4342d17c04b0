//! Starts the processes that a benchmark needs: the binaries under test, a registry, a master and an agent. All of them
//! end with the benchmark.

use std::fs;
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};

/// The `tepui` to measure: `TEPUI_BIN`, or the one that was built beside this program.
pub fn tepui_binary() -> Result<PathBuf> {
    fs::canonicalize(integration::cluster::binary()).context("finding tepui")
}

/// A binary that was built beside this one.
pub fn sibling(name: &str) -> Result<PathBuf> {
    let this_program = std::env::current_exe().context("finding this program")?;
    let path = this_program.with_file_name(name);
    ensure!(
        path.exists(),
        "{} is missing; build it with: cargo build --release --workspace --bins",
        path.display()
    );
    Ok(path)
}

/// Runs a command, requires success, and reports its output in the error.
pub fn run_command(command: &mut Command) -> Result<()> {
    let what = format!("{command:?}");
    // With a user namespace crun changes the owner of its input, even if that is the host's /dev/null.
    let output = command.stdin(Stdio::piped()).output().with_context(|| format!("starting {what}"))?;
    if !output.status.success() {
        bail!("{what} ended with {}: {}", output.status, String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(())
}

/// Runs a command like [`run_command`], and returns how long it took.
pub fn timed(command: &mut Command) -> Result<Duration> {
    let start = Instant::now();
    run_command(command)?;
    Ok(start.elapsed())
}

/// A process that is killed when this is dropped.
pub struct Process(pub Child);

impl Process {
    /// Starts a command whose output goes to `log`.
    pub fn start(command: &mut Command, log: &Path) -> Result<Process> {
        let out = fs::File::create(log).with_context(|| format!("creating {}", log.display()))?;
        let err = out.try_clone()?;
        let what = format!("{command:?}");
        let child = command.stdin(Stdio::null()).stdout(out).stderr(err).spawn();
        Ok(Process(child.with_context(|| format!("starting {what}"))?))
    }

    /// Resident memory in MB.
    pub fn resident_mb(&self) -> Result<f64> {
        self.status_mb("VmRSS:")
    }

    /// Anonymous memory in MB. The rest is mostly code, of which the kernel maps as much as it has cached.
    pub fn anonymous_mb(&self) -> Result<f64> {
        self.status_mb("RssAnon:")
    }

    fn status_mb(&self, key: &str) -> Result<f64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.0.id()))?;
        let line =
            status.lines().find_map(|line| line.strip_prefix(key)).with_context(|| format!("no {key}"))?;
        let kb: f64 = line.trim().trim_end_matches(" kB").trim().parse()?;
        Ok(kb / 1024.0)
    }

    /// Waits until the process has used no processor time for a while, so that it has handled all messages.
    pub fn wait_until_idle(&self) -> Result<()> {
        let mut last = self.ticks()?;
        let (mut since, deadline) = (Instant::now(), Instant::now() + WAIT_TIMEOUT);
        while since.elapsed() < IDLE_TIME {
            ensure!(Instant::now() < deadline, "waited {WAIT_TIMEOUT:?} in vain for a process to be idle");
            std::thread::park_timeout(Duration::from_millis(20));
            let now = self.ticks()?;
            if now != last {
                (last, since) = (now, Instant::now());
            }
        }
        Ok(())
    }

    /// Processor time of all its threads so far: user time and system time.
    pub fn processor_times(&self) -> Result<[Duration; 2]> {
        let [user, kernel] = self.times()?;
        Ok([TICK.saturating_mul(user), TICK.saturating_mul(kernel)])
    }

    fn ticks(&self) -> Result<u32> {
        Ok(self.times()?.iter().sum())
    }

    /// The same in clock ticks, the kernel's unit.
    fn times(&self) -> Result<[u32; 2]> {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.0.id()))?;
        // The name in parentheses may contain anything, so fields are counted after it: 14 and 15.
        let fields = stat.rsplit_once(')').context("no name in /proc/PID/stat")?.1;
        let mut times = fields.split_whitespace().skip(11).map(str::parse);
        let mut next = || times.next().context("no times in /proc/PID/stat");
        Ok([next()??, next()??])
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A free port.
pub fn free_port() -> Result<u16> {
    Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?.port())
}

/// Waits until a process listens on a port.
pub fn wait_for_port(port: u16) -> Result<()> {
    wait_until(&format!("a listener on 127.0.0.1:{port}"), || TcpStream::connect(("127.0.0.1", port)).is_ok())
}

/// Timeout of [`wait_until`].
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);
/// A process that used no processor time for this long is idle.
const IDLE_TIME: Duration = Duration::from_millis(300);

/// Linux reports processor times in hundredths of a second, whatever its own unit is.
const TICK: Duration = Duration::from_millis(10);

/// Waits up to 30 seconds for a condition.
pub fn wait_until(what: &str, mut holds: impl FnMut() -> bool) -> Result<()> {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !holds() {
        ensure!(Instant::now() < deadline, "waited {WAIT_TIMEOUT:?} in vain for {what}");
        std::thread::park_timeout(Duration::from_millis(20));
    }
    Ok(())
}

/// Debian's docker-registry on a free port of the loopback.
pub struct Registry {
    pub port: u16,
    _process: Process,
}

impl Registry {
    /// Starts a registry that keeps its images below `dir`.
    pub fn start(dir: &Path) -> Result<Registry> {
        let port = free_port()?;
        let config = dir.join("registry.yml");
        let text = format!(
            "version: 0.1\nstorage:\n  filesystem:\n    rootdirectory: {}\nhttp:\n  addr: 127.0.0.1:{port}\n",
            dir.join("registry").display()
        );
        fs::write(&config, text)?;
        let mut command = Command::new("docker-registry");
        let process = Process::start(command.arg("serve").arg(&config), &dir.join("registry.log"))?;
        wait_for_port(port)?;
        Ok(Registry { port, _process: process })
    }

    /// Pushes an image (`oci:DIRECTORY:TAG`) to a repository, and returns its name there.
    pub fn push(&self, source: &str, repository: &str) -> Result<String> {
        let image = format!("127.0.0.1:{}/{repository}:latest", self.port);
        let target = format!("docker://{image}");
        run_command(Command::new("skopeo").args([
            "copy",
            "--quiet",
            "--dest-tls-verify=false",
            source,
            &target,
        ]))?;
        Ok(image)
    }
}

/// A master and an agent with work directories of their own.
pub struct Cluster {
    pub master_port: u16,
    pub master: Process,
    pub agent: Process,
}

impl Cluster {
    /// Starts both from release binaries and waits until the agent is registered.
    pub fn start(dir: &Path) -> Result<Cluster> {
        Cluster::start_with(dir, &[])
    }

    /// Like [`Cluster::start`], with additional flags for both.
    pub fn start_with(dir: &Path, flags: &[String]) -> Result<Cluster> {
        let with = |flag: &str| [&[flag.to_owned()], flags].concat();
        Cluster::start_with_flags(
            dir,
            &with("--allocation_interval=50ms"),
            &with("--resources=cpus:16;mem:8192"),
        )
    }

    /// Starts both with only these flags beside addresses and directories.
    pub fn start_with_flags(dir: &Path, master_flags: &[String], agent_flags: &[String]) -> Result<Cluster> {
        let (master_port, agent_port) = (free_port()?, free_port()?);
        let tepui = tepui_binary()?;
        let mut command = Command::new(&tepui);
        command
            .args(["master", "--ip=127.0.0.1"])
            .args(master_flags)
            .arg(format!("--port={master_port}"))
            .arg(format!("--work_dir={}", dir.join("master").display()));
        let master = Process::start(&mut command, &dir.join("master.log"))?;
        wait_for_port(master_port)?;
        let mut command = Command::new(&tepui);
        command
            .args(["agent", "--ip=127.0.0.1"])
            .args(agent_flags)
            .arg(format!("--port={agent_port}"))
            .arg(format!("--master=127.0.0.1:{master_port}"))
            .arg(format!("--work_dir={}", dir.join("agent").display()))
            .arg(format!("--runtime_dir={}", dir.join("run").display()));
        let agent = Process::start(&mut command, &dir.join("agent.log"))?;
        Ok(Cluster { master_port, master, agent })
    }

    /// Process ids of the agent's keepers, which are forked from its zygote. This host may have keepers of other
    /// agents, and one that has outlived its agent shares no memory with other processes.
    pub fn keepers(&self) -> Vec<u32> {
        let Ok(entries) = fs::read_dir("/proc") else { return Vec::new() };
        let pids = entries.flatten().filter_map(|e| e.file_name().to_str()?.parse::<u32>().ok());
        let agent = Some(self.agent.0.id());
        pids.filter(|&pid| is_keeper(pid) && parent(pid).and_then(parent) == agent).collect()
    }
}

fn is_keeper(pid: u32) -> bool {
    fs::read(format!("/proc/{pid}/comm")).is_ok_and(|name| name == b"tepui-keeper\n")
}

fn parent(pid: u32) -> Option<u32> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The name in parentheses may contain anything. After it come the state and the parent.
    stat.rsplit_once(')')?.1.split_whitespace().nth(1)?.parse().ok()
}

/// Private memory of a process in MB.
pub fn private_mb(pid: u32) -> Result<f64> {
    let text = fs::read_to_string(format!("/proc/{pid}/smaps_rollup"))?;
    let sum: f64 = text
        .lines()
        .filter(|l| l.starts_with("Private_Clean:") || l.starts_with("Private_Dirty:"))
        .filter_map(|l| l.split_whitespace().nth(1)?.parse::<f64>().ok())
        .sum();
    Ok(sum / 1024.0)
}

/// Proportional set size (PSS) of a process in MB.
pub fn proportional_mb(pid: u32) -> Result<f64> {
    let text = fs::read_to_string(format!("/proc/{pid}/smaps_rollup"))?;
    let line = text.lines().find_map(|line| line.strip_prefix("Pss:")).context("no Pss in smaps_rollup")?;
    Ok(line.trim_end_matches("kB").trim().parse::<f64>()? / 1024.0)
}

/// The last lines of a cluster's logs, for an error message.
pub fn tail_logs(dir: &Path) -> String {
    let tail = |name: &str| {
        let text = fs::read_to_string(dir.join(name)).unwrap_or_default();
        let lines: Vec<&str> = text.lines().rev().take(15).collect();
        lines.into_iter().rev().collect::<Vec<_>>().join("\n")
    };
    format!("master:\n{}\nagent:\n{}", tail("master.log"), tail("agent.log"))
}

/// An OCI layout with busybox alone.
pub fn busybox_layout(dir: &Path) -> Result<String> {
    let tree = dir.join("tree/bin");
    fs::create_dir_all(&tree)?;
    fs::copy("/bin/busybox", tree.join("busybox"))
        .context("copying /bin/busybox (package busybox-static)")?;
    for name in ["sh", "sleep", "true"] {
        fs::hard_link(tree.join("busybox"), tree.join(name))?;
    }
    let layout = dir.join("busybox");
    let tagged = format!("{}:latest", layout.display());
    run_command(Command::new("umoci").args(["init", "--layout"]).arg(&layout))?;
    run_command(Command::new("umoci").args(["new", "--image", &tagged]))?;
    run_command(Command::new("umoci").args(["insert", "--image", &tagged]).arg(&tree).arg("/bin"))?;
    Ok(format!("oci:{tagged}"))
}

/// Whether this is the state of an ended task.
pub fn is_terminal(state: i32) -> bool {
    wire::v1::TaskState::try_from(state).is_ok_and(|state| model::TaskState::from(state).is_terminal())
}

/// For the pace of a load, and for time that must pass.
#[allow(clippy::disallowed_methods)]
pub fn pause(duration: Duration) {
    std::thread::sleep(duration);
}
