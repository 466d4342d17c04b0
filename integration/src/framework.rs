//! Runs `tepui marathon` and `tepui chronos` as processes.

use std::fs;
use std::marker::PhantomData;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::client::{Reply, Request};
use crate::cluster::{Cluster, binary};
use crate::process::{Daemon, check_output, pdeathsig_command};
use crate::test_env::TestEnv;
use crate::{OrFail, eventually};

/// Number of log lines that a failed test prints.
const LOG_LINES: usize = 80;

/// The command of `tepui` that starts a scheduler.
pub trait SchedulerCommand {
    const NAME: &'static str;
    /// The route that names the leader.
    const LEADER_PATH: &'static str;
}

/// A scheduler process with its own address and directory. Ends when dropped.
#[derive(Debug)]
pub struct SchedulerProcess<C: SchedulerCommand> {
    command: PhantomData<C>,
    daemon: Option<Daemon>,
    flags: Vec<String>,
    env: TestEnv,
}

impl<C: SchedulerCommand> SchedulerProcess<C> {
    /// Starts a scheduler for a cluster, with additional flags, and waits until it responds.
    #[track_caller]
    pub fn start(cluster: &Cluster, flags: &[String]) -> SchedulerProcess<C> {
        SchedulerProcess::start_with(cluster, flags, None)
    }

    /// Like [`SchedulerProcess::start`], with a copy of the records that another process left.
    #[track_caller]
    pub fn start_with(cluster: &Cluster, flags: &[String], records: Option<PathBuf>) -> SchedulerProcess<C> {
        let env = TestEnv::new();
        let at = env.socket(0);
        let address_flags = [format!("--http_address={}", at.ip()), format!("--http_port={}", at.port())];
        let mut flags = [&address_flags, flags].concat();
        if !flags.iter().any(|flag| flag.starts_with("--master=")) {
            flags.push(format!("--master={}", cluster.master()));
        }
        let mut process = SchedulerProcess { command: PhantomData, daemon: None, flags, env };
        if let Some(records) = records {
            check_output(Command::new("cp").arg("-r").arg(records).arg(process.records()));
        }
        process.resume();
        process
    }

    /// Starts its process again, with the same records.
    #[track_caller]
    pub fn resume(&mut self) {
        let mut command = pdeathsig_command(binary());
        command.arg(C::NAME).args(&self.flags);
        command.arg(format!("--work_dir={}", self.records().display()));
        let name = format!("tepui {}", C::NAME);
        let mut daemon = Daemon::start(&name, &mut command, &self.env.dir().join("log"));
        eventually(format!("{name} answers"), || {
            assert!(daemon.runs(), "{}", daemon.log());
            Request::new("GET", "/ping").send(self.address()).ok().filter(|reply| reply.text() == "pong")
        });
        self.daemon = Some(daemon);
    }

    /// The address of the leader that it knows.
    pub fn leader(&self) -> Option<String> {
        let reply = Request::new("GET", C::LEADER_PATH).send(self.address()).ok()?;
        Some(reply.json()["leader"].as_str()?.to_owned())
    }

    /// Waits until it has won the election in ZooKeeper.
    #[track_caller]
    pub fn wait_until_it_leads(&self) {
        let address = self.address().to_string();
        eventually(format!("{address} leads"), || (self.leader()? == address).then_some(()));
    }

    /// Sends SIGKILL to its process.
    pub fn kill(&mut self) {
        self.daemon = None;
    }

    /// Its process. Fails if it isn't running.
    pub fn process(&mut self) -> &mut Daemon {
        self.daemon.as_mut().or_fail("a scheduler that runs")
    }

    /// Its address.
    pub fn address(&self) -> SocketAddr {
        self.env.socket(0)
    }

    /// The directory of its records.
    pub fn records(&self) -> PathBuf {
        self.env.dir().join("records")
    }

    pub fn dir(&self) -> &Path {
        self.env.dir()
    }

    /// Sends a request. Null means no body.
    #[track_caller]
    pub fn send(&self, method: &str, path: &str, body: &Value) -> Reply {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        Request::new(method, path).body(body).send(self.address()).or_fail(format!("{method} {path}"))
    }

    /// Its log.
    pub fn log(&self) -> String {
        fs::read_to_string(self.env.dir().join("log")).unwrap_or_default()
    }
}

impl<C: SchedulerCommand> Drop for SchedulerProcess<C> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<&str> = log.lines().collect();
            let last = lines[lines.len().saturating_sub(LOG_LINES)..].join("\n");
            eprintln!("----- {}\n{last}", C::NAME);
        }
    }
}
