//! Several masters that elect their leader in a real ZooKeeper ensemble.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use rustix::process::Signal;

use crate::client::Request;
use crate::cluster::{Cluster, Options, binary};
use crate::ensemble::{Ensemble, session_timeout_flag};
use crate::network::Host;
use crate::process::{Daemon, pdeathsig_command};
use crate::test_env::TestEnv;
use crate::{OrFail, eventually};

/// ZooKeeper path of the masters' nodes.
pub const PATH: &str = "/test/mesos";

/// Timeout for asking a master whether it leads.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The masters of one cluster and their ensemble. They end when this is dropped.
#[derive(Debug)]
pub struct Masters {
    pub ensemble: Ensemble,
    masters: Vec<Option<Daemon>>,
    flags: Vec<String>,
    /// The hosts of the masters. Empty if they run on the loopback interface.
    hosts: Vec<Host>,
    env: TestEnv,
}

impl Masters {
    /// Starts up to ten masters, with additional flags, on the shared ensemble, and waits until one leads.
    #[track_caller]
    pub fn start(masters: u16, flags: &[&str]) -> Masters {
        Masters::start_on(masters, Vec::new(), Ensemble::shared(), flags)
    }

    /// Starts up to ten masters with an ensemble of their own, and waits until one leads.
    #[track_caller]
    pub fn start_with(masters: u16, ensemble: Ensemble) -> Masters {
        Masters::start_on(masters, Vec::new(), ensemble, &[])
    }

    /// Starts a master on each host with an existing ensemble, and waits until one leads.
    #[track_caller]
    pub fn on(hosts: Vec<Host>, ensemble: Ensemble, flags: &[&str]) -> Masters {
        let masters = u16::try_from(hosts.len()).or_fail("not too many hosts");
        Masters::start_on(masters, hosts, ensemble, flags)
    }

    #[track_caller]
    fn start_on(masters: u16, hosts: Vec<Host>, ensemble: Ensemble, flags: &[&str]) -> Masters {
        let flags = flags.iter().map(|flag| (*flag).to_owned()).collect();
        let masters = (0..masters).map(|_| None).collect();
        let mut masters = Masters { ensemble, masters, flags, hosts, env: TestEnv::new() };
        (0..masters.count()).for_each(|master| masters.resume(master));
        masters.leader();
        masters
    }

    pub fn count(&self) -> u16 {
        u16::try_from(self.masters.len()).unwrap_or(0)
    }

    /// The URL `zk://…` that agents, schedulers and masters get.
    pub fn url(&self) -> String {
        self.ensemble.url(PATH)
    }

    /// A master's address.
    pub fn address(&self, master: u16) -> SocketAddr {
        match self.hosts.get(usize::from(master)) {
            Some(host) => host.socket(5050),
            None => self.env.socket(master),
        }
    }

    pub fn log(&self, master: u16) -> PathBuf {
        self.env.dir().join(format!("master{master}.log"))
    }

    /// Starts a master that isn't running, and waits until it listens.
    #[track_caller]
    pub fn resume(&mut self, master: u16) {
        let host = self.hosts.get(usize::from(master));
        let mut command = host.map_or_else(|| pdeathsig_command(binary()), |host| host.command(binary()));
        let address = self.address(master);
        command.args(["master", "--allocation_interval=50ms"]);
        if !self.flags.iter().any(|flag| flag.starts_with("--zk_session_timeout")) {
            command.arg(session_timeout_flag());
        }
        command.arg(format!("--ip={}", address.ip())).arg(format!("--port={}", address.port()));
        command.arg(format!("--zk={}", self.url())).args(&self.flags);
        let mut daemon = Daemon::start("tepui master", &mut command, &self.log(master));
        match host {
            Some(host) => host.run(|| daemon.wait_until_listening(address)),
            None => daemon.wait_until_listening(address),
        }
        self.masters[usize::from(master)] = Some(daemon);
    }

    /// Process id of a master that was started and not killed.
    pub fn pid(&self, master: u16) -> Option<u32> {
        self.masters[usize::from(master)].as_ref().map(Daemon::pid)
    }

    /// Whether a master was started and not killed.
    pub fn is_started(&self, master: u16) -> bool {
        self.masters[usize::from(master)].is_some()
    }

    pub fn kill(&mut self, master: u16) {
        self.masters[usize::from(master)] = None;
    }

    /// Sends a signal to a master's process.
    pub fn signal(&self, master: u16, with: Signal) {
        if let Some(daemon) = &self.masters[usize::from(master)] {
            daemon.signal(with);
        }
    }

    /// Waits until a master exits by itself.
    #[track_caller]
    pub fn wait(&mut self, master: u16) {
        let mut daemon = self.masters[usize::from(master)].take().or_fail("a master that runs");
        daemon.wait();
    }

    /// Whether a master leads and has read its registry.
    pub fn leads(&self, master: u16) -> bool {
        leads(self.address(master))
    }

    /// Waits until a master leads, and returns it.
    #[track_caller]
    pub fn leader(&self) -> u16 {
        eventually("a master leads", || (0..self.count()).find(|master| self.leads(*master)))
    }

    /// Waits until another master than this one leads, and returns it.
    #[track_caller]
    pub fn successor(&self, of: u16) -> u16 {
        eventually("another master leads", || {
            (0..self.count()).find(|master| *master != of && self.leads(*master))
        })
    }

    /// Starts an agent that finds its master in the ensemble, and waits until it is registered.
    #[track_caller]
    pub fn agent(&self, options: Options) -> Cluster {
        let leader_address = Some(self.address(self.leader()));
        let mut cluster =
            Cluster::empty(Options { master_flag: Some(self.url()), leader_address, ..options });
        cluster.start_agent();
        cluster.agent_id();
        cluster
    }
}

/// Whether the master at this address reports that it leads and has read its registry.
pub fn leads(master: SocketAddr) -> bool {
    let reply =
        Request::new("GET", "/metrics/snapshot").timeout(testkit::timeout(RESPONSE_TIMEOUT)).send(master);
    reply.is_ok_and(|reply| reply.status == 200 && reply.json()["master/elected"] == 1.0)
}

impl Drop for Masters {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for master in 0..self.count() {
                let text = std::fs::read_to_string(self.log(master)).unwrap_or_default();
                let lines: Vec<&str> = text.lines().collect();
                eprintln!("----- master {master}\n{}", lines[lines.len().saturating_sub(80)..].join("\n"));
            }
        }
    }
}
