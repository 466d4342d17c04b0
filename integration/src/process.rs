//! Starts processes for tests: servers, which run until the test ends them, and commands, which end by themselves.

use std::fs::{self, File, OpenOptions};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use crate::eventually::{default_timeout, pause};
use crate::{OrFail, eventually};

/// A command that is killed when the thread that started it ends, even if a whole test run is killed.
pub fn pdeathsig_command(program: impl AsRef<Path>) -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL", "--"]).arg(program.as_ref());
    for (name, _) in std::env::vars_os() {
        // Flags can also come from environment variables.
        if ["TEPUI_", "MESOS_", "LIBPROCESS_"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix))
        {
            command.env_remove(name);
        }
    }
    // Cargo sets it, and each program would search all its directories for each library.
    command.env_remove("LD_LIBRARY_PATH");
    // Without it, as on a CI runner, nothing is drawn on the tests' terminals.
    command.env("TERM", "xterm");
    // A test must never reach a cluster that the developer has logged in to.
    command.env("TEPUI_CONTEXT", "local");
    command
}

/// Runs a command, requires success and returns its output.
#[track_caller]
pub fn check_output(command: &mut Command) -> String {
    let output = command.stdin(Stdio::null()).output().or_fail(format!("starting {command:?}"));
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    assert!(
        output.status.success(),
        "{command:?}: {}\n{}{}",
        output.status,
        text(&output.stdout),
        text(&output.stderr)
    );
    text(&output.stdout)
}

/// Sends a signal to a child process that wasn't waited for yet.
fn signal(child: &Child, signal: Signal) {
    let pid = i32::try_from(child.id()).ok().and_then(Pid::from_raw).or_fail("the id of a child");
    // The process may just have ended.
    let _ = kill_process(pid, signal);
}

/// A server process. Killed when dropped.
#[derive(Debug)]
pub struct Daemon {
    child: Child,
    name: String,
    log: PathBuf,
}

impl Daemon {
    /// Starts the server. Its output is appended to `log`.
    pub fn start(name: &str, command: &mut Command, log: &Path) -> Daemon {
        let out = OpenOptions::new().append(true).create(true).open(log).or_fail(log.display());
        let err = out.try_clone().or_fail("duplicating a descriptor");
        let child = command.stdin(Stdio::null()).stdout(out).stderr(err).spawn();
        let child = child.or_fail(format!("starting {command:?}"));
        Daemon { child, name: name.to_owned(), log: log.to_owned() }
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    pub fn signal(&self, with: Signal) {
        signal(&self.child, with);
    }

    /// Waits until it exits by itself.
    #[track_caller]
    pub fn wait(&mut self) -> ExitStatus {
        eventually(format!("{} ends", self.name), || self.child.try_wait().or_fail("waiting for a child"))
    }

    /// Waits until it accepts connections at an address of the calling thread's host, or has exited.
    #[track_caller]
    pub fn wait_until_listening(&mut self, address: SocketAddr) {
        eventually(format!("{} listens on {address}", self.name), || {
            (TcpStream::connect(address).is_ok() || !self.runs()).then_some(())
        });
    }

    /// Sends SIGKILL and waits for the exit.
    pub fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    pub fn runs(&mut self) -> bool {
        self.child.try_wait().or_fail("waiting for a child").is_none()
    }

    /// The log of this process and of earlier ones with the same file.
    pub fn log(&self) -> String {
        // Reading a device or a pipe might never end.
        let is_file = fs::metadata(&self.log).is_ok_and(|log| log.is_file());
        is_file.then(|| fs::read_to_string(&self.log).ok()).flatten().unwrap_or_default()
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        self.kill();
    }
}

#[derive(Clone, Debug)]
pub struct CommandOutput {
    /// The exit code; 128 + n after signal n.
    pub code: i32,
    /// Its standard output.
    pub stdout: String,
    /// Its standard error.
    pub stderr: String,
}

impl CommandOutput {
    /// Fails the test unless the exit code is this one.
    #[track_caller]
    pub fn expect(self, code: i32) -> CommandOutput {
        assert_eq!(self.code, code, "stdout:\n{}\nstderr:\n{}", self.stdout, self.stderr);
        self
    }
}

/// A command that ends by itself. Killed when dropped.
#[derive(Debug)]
pub struct TestCommand {
    child: Child,
    what: String,
    stdout: PathBuf,
    stderr: PathBuf,
}

impl TestCommand {
    /// Starts the command. Its output goes into files in `dir`.
    pub fn start(command: &mut Command, dir: &Path) -> TestCommand {
        TestCommand::start_reading(command, dir, Stdio::null())
    }

    /// Like [`TestCommand::start`], with a standard input.
    pub fn start_reading(command: &mut Command, dir: &Path, stdin: impl Into<Stdio>) -> TestCommand {
        let file = |name: &str| {
            let file = tempfile::Builder::new().prefix(name).tempfile_in(dir).or_fail("making a file");
            file.keep().or_fail("keeping a file")
        };
        let (out, err): ((File, PathBuf), (File, PathBuf)) = (file("stdout-"), file("stderr-"));
        let child = command.stdin(stdin).stdout(out.0).stderr(err.0).spawn();
        let what = format!("{command:?}");
        TestCommand { child: child.or_fail(format!("starting {what}")), what, stdout: out.1, stderr: err.1 }
    }

    /// Its standard output so far.
    pub fn stdout(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.stdout).unwrap_or_default()).into_owned()
    }

    /// Its standard error so far.
    pub fn stderr(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.stderr).unwrap_or_default()).into_owned()
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    pub fn signal(&self, with: Signal) {
        signal(&self.child, with);
    }

    pub fn runs(&mut self) -> bool {
        self.child.try_wait().or_fail("waiting for a child").is_none()
    }

    /// Waits until it exits, at most twice the default timeout.
    #[track_caller]
    pub fn wait(self) -> CommandOutput {
        self.wait_within(2 * default_timeout())
    }

    /// Waits until it exits, at most this long.
    #[track_caller]
    pub fn wait_within(mut self, timeout: Duration) -> CommandOutput {
        let start = Instant::now();
        let status = loop {
            if let Some(status) = self.child.try_wait().or_fail("waiting for a child") {
                break status;
            }
            let (out, err) = (self.stdout(), self.stderr());
            assert!(start.elapsed() < timeout, "{} doesn't end; it printed:\n{out}{err}", self.what);
            pause(start);
        };
        let code = status.code().or_else(|| status.signal().map(|n| 128 + n)).or_fail("an exit code");
        CommandOutput { code, stdout: self.stdout(), stderr: self.stderr() }
    }
}

impl Drop for TestCommand {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
