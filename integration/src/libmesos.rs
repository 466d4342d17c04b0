//! Runs programs on the real libmesos: scheduler drivers, and Mesos itself. `integration/clients/libmesos` has them.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::time::Instant;

use serde_json::json;

use crate::client::{Request, post};
use crate::eventually::default_timeout;
use crate::images::target_dir;
use crate::process::pdeathsig_command;
use crate::test_env::TestEnv;
use crate::third_party::script;
use crate::{Daemon, OrFail, eventually};

fn directory() -> PathBuf {
    target_dir().join("clients/libmesos")
}

#[track_caller]
fn python(name: &str) -> Command {
    assert!(
        directory().join("stamp").is_file(),
        "{} lacks libmesos; `make deps` installs it on x86-64 hosts that have Python 2.7",
        directory().display()
    );
    let mut command = pdeathsig_command(directory().join("python"));
    command.arg(script("libmesos").join(name));
    command
}

/// The command line of an executor for the old protocol. `LIBMESOS_EXECUTOR` may name one that does the same on the real
/// executor driver, which has to be built from Mesos' sources.
pub fn executor() -> String {
    let default_command = || format!("exec /usr/bin/python3 {}", script("libmesos/executor.py").display());
    std::env::var("LIBMESOS_EXECUTOR").unwrap_or_else(|_| default_command())
}

/// A process with real scheduler drivers: commands go in, callbacks come out. Killed when dropped.
#[derive(Debug)]
pub struct Driver {
    child: Child,
    output: Receiver<String>,
    /// All lines so far, without their times.
    pub lines: Vec<String>,
    /// Lines that no wait has returned yet.
    unread: Vec<String>,
    env: TestEnv,
}

impl Driver {
    /// Starts `v0fw.py` with a master's address or URL, and further options.
    #[track_caller]
    pub fn start(master: impl ToString, options: &[&str]) -> Driver {
        Driver::spawn(python("v0fw.py").arg(master.to_string()).args(options))
    }

    /// Starts `many_drivers.py`.
    #[track_caller]
    pub fn many(master: SocketAddr, count: usize) -> Driver {
        Driver::spawn(python("many_drivers.py").args([master.to_string(), count.to_string()]))
    }

    /// Starts `reservations.py`.
    #[track_caller]
    pub fn reserving(master: SocketAddr) -> Driver {
        Driver::spawn(python("reservations.py").arg(master.to_string()))
    }

    #[track_caller]
    fn spawn(command: &mut Command) -> Driver {
        let env = TestEnv::new();
        let log = File::create(env.dir().join("log")).or_fail("the driver's log");
        command.env("LIBPROCESS_IP", "127.0.0.1").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log);
        let mut child = command.spawn().or_fail(format!("starting {command:?}"));
        let stdout = BufReader::new(child.stdout.take().or_fail("a pipe"));
        let (lines, output) = mpsc::channel();
        std::thread::spawn(move || {
            let without_time =
                |line: String| line.trim().split_once(' ').unwrap_or_default().1.trim().to_owned();
            stdout.lines().map_while(Result::ok).try_for_each(|line| lines.send(without_time(line)))
        });
        Driver { child, output, lines: Vec::new(), unread: Vec::new(), env }
    }

    #[track_caller]
    pub fn send(&mut self, command: &str) {
        writeln!(self.child.stdin.as_mut().or_fail("a pipe"), "{command}")
            .or_fail(format!("sending {command}"));
    }

    /// Waits for a line that begins with `start`, and that no earlier wait has returned.
    #[track_caller]
    pub fn wait_for(&mut self, start: &str) -> String {
        let began = Instant::now();
        loop {
            if let Some(at) = self.unread.iter().position(|line| line.starts_with(start)) {
                return self.unread.remove(at);
            }
            match self.output.recv_timeout(default_timeout().saturating_sub(began.elapsed())) {
                Ok(line) => {
                    self.lines.push(line.clone());
                    self.unread.push(line);
                }
                Err(end) => {
                    let lines = self.lines.iter().filter(|line| !line.starts_with("resourceOffers"));
                    panic!(
                        "waiting for {start}: {end:?} after {:#?}\n{}",
                        lines.collect::<Vec<_>>(),
                        self.log()
                    )
                }
            }
        }
    }

    /// Sends a command, and waits for a status update with each of these states. Returns the last one.
    #[track_caller]
    pub fn expect_states(&mut self, command: &str, states: &[&str]) -> String {
        self.send(command);
        let mut last = String::new();
        for state in states {
            last = self.wait_for(&format!("statusUpdate TASK_{state}"));
        }
        last
    }

    /// Waits for the callback `registered`, and returns the framework's id.
    #[track_caller]
    pub fn registered(&mut self) -> String {
        self.wait_for("registered").split('"').nth(1).or_fail("an id").to_owned()
    }

    /// Sends `stop` or `failover`, and waits for the end of the process. Returns all its lines.
    #[track_caller]
    pub fn end(mut self, command: &str) -> Vec<String> {
        self.send(command);
        self.wait_for("=> join");
        eventually("the driver ends", || self.child.try_wait().or_fail("waiting for a child"));
        std::mem::take(&mut self.lines)
    }

    /// What libmesos has logged.
    pub fn log(&self) -> String {
        fs::read_to_string(self.env.dir().join("log")).unwrap_or_default()
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Master and agent of Mesos 1.11 in one process. Killed when dropped; its tasks must have ended by then.
#[derive(Debug)]
pub struct RealMesos {
    _process: Daemon,
    env: TestEnv,
}

impl RealMesos {
    /// Starts it with further flags (`name=value`), and waits for its agent.
    #[track_caller]
    pub fn start(flags: &[&str]) -> RealMesos {
        let env = TestEnv::new();
        let mut command = python("local.py");
        command.arg(env.socket(0).to_string()).arg(env.dir().join("mesos")).args(flags);
        let mut process = Daemon::start("Mesos", &mut command, &env.dir().join("log"));
        eventually("Mesos has an agent", || {
            assert!(process.runs(), "{}", process.log());
            let reply = Request::new("GET", "/master/slaves").send(env.socket(0)).ok()?;
            (reply.status == 200 && reply.json()["slaves"][0]["active"] == true).then_some(())
        });
        RealMesos { _process: process, env }
    }

    pub fn master(&self) -> SocketAddr {
        self.env.socket(0)
    }

    /// Its MasterInfo in JSON, as a leader publishes it in ZooKeeper.
    pub fn master_info(&self) -> String {
        let reply = post(self.master(), "/master/api/v1", &json!({"type": "GET_MASTER"})).expect(200);
        reply.json()["get_master"]["master_info"].to_string()
    }
}
