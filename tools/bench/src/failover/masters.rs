//! Three masters with default flags, of which one leads. Their logs show when.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result};
use coordination::Leader;
use tokio::sync::watch;

use crate::cluster::{Process, free_port, tepui_binary, wait_until};

const MASTERS: usize = 3;

/// Masters that take part in the election.
pub struct Masters {
    dir: PathBuf,
    url: String,
    ports: Vec<u16>,
    running: Vec<Option<Process>>,
}

impl Masters {
    /// Starts the masters, and waits until they take part in the election.
    pub fn start(dir: &Path, url: &str) -> Result<Masters> {
        let ports = (0..MASTERS).map(|_| free_port()).collect::<Result<Vec<u16>>>()?;
        let running = ports.iter().map(|_| None).collect();
        let mut masters = Masters { dir: dir.to_owned(), url: url.to_owned(), ports, running };
        (0..MASTERS).try_for_each(|master| masters.start_master(master))?;
        Ok(masters)
    }

    /// Starts one master, and waits until it takes part in the election.
    pub fn start_master(&mut self, master: usize) -> Result<()> {
        let mut command = Command::new(tepui_binary()?);
        command.args(["master", "--ip=127.0.0.1"]);
        command.arg(format!("--port={}", self.ports[master])).arg(format!("--zk={}", self.url));
        self.running[master] = Some(Process::start(&mut command, &self.log(master))?);
        wait_until("a master to contend", || self.logged(master).contains("contending for leadership"))
    }

    fn log(&self, master: usize) -> PathBuf {
        self.dir.join(format!("master{master}.log"))
    }

    fn logged(&self, master: usize) -> String {
        fs::read_to_string(self.log(master)).unwrap_or_default()
    }

    /// Sends SIGKILL.
    pub fn kill(&mut self, master: usize) {
        self.running[master] = None;
    }

    /// When a master began to lead.
    pub fn leading_since(&self, master: usize) -> Result<LogTime> {
        let log = self.logged(master);
        let line = log.lines().rev().find(|line| line.contains(": leading epoch="));
        line.and_then(LogTime::of_line)
            .with_context(|| format!("master {master} doesn't log that it leads:\n{log}"))
    }

    /// The master that a detector has found as the leader.
    pub fn leader_index(&self, leader: &watch::Receiver<Option<Leader>>) -> Result<usize> {
        let port = leader.borrow().as_ref().map(|leader| leader.address.port);
        self.ports
            .iter()
            .position(|master_port| Some(*master_port) == port)
            .context("there is no leading master")
    }
}

/// A time of day from a log. Two of them are less than a day apart.
#[derive(Clone, Copy)]
pub struct LogTime(Duration);

const DAY: Duration = Duration::from_secs(24 * 3600);

impl LogTime {
    pub fn now() -> Result<LogTime> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH)?;
        Ok(LogTime(Duration::new(now.as_secs() % DAY.as_secs(), now.subsec_nanos())))
    }

    /// Parses a line that begins with `2026-11-27T17:15:04.123456Z`.
    fn of_line(line: &str) -> Option<LogTime> {
        let (_, time) = line.split_once('T')?;
        let (time, _) = time.split_once('Z')?;
        let mut parts = time.splitn(3, ':');
        let mut part = || parts.next()?.parse::<f64>().ok();
        let (hours, minutes, seconds) = (part()?, part()?, part()?);
        Duration::try_from_secs_f64(hours * 3600.0 + minutes * 60.0 + seconds).ok().map(LogTime)
    }

    pub fn since(self, earlier: LogTime) -> Duration {
        self.0.checked_sub(earlier.0).unwrap_or_else(|| self.0 + DAY - earlier.0)
    }
}
