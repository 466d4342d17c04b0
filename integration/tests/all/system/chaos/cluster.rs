//! The cluster under test: three masters, three ZooKeeper servers and five agents, each on its own host, with the test
//! on another. One more agent runs on the test's host and doesn't use the ensemble: it reaches the master through a
//! proxy that the test controls.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use integration::client::Request;
use integration::leftovers::Inventory;
use integration::masters::leads;
use integration::{Cluster, Ensemble, Host, Masters, Network, Options, OrFail, Proxy, within};
use serde_json::Value;

use super::short_lived_agents::{NAME_PREFIX, ShortLivedAgents};

pub const SERVERS: u16 = 3;
pub const MASTERS: u16 = 3;
/// Number of agents with a host of their own.
const AGENTS: u16 = 5;
/// Flags of the masters: a session expires, and an agent that is cut off is marked unreachable, before a fault ends.
const FLAGS: [&str; 4] =
    ["--insecure", "--zk_session_timeout=2secs", "--agent_ping_timeout=1secs", "--max_agent_ping_timeouts=3"];
/// Timeout until everything has recovered after the last fault.
pub const RECOVERY: Duration = Duration::from_secs(120);
/// Interval between checks of which master leads.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// All parts of the cluster, in the order in which they are dropped: agents first, the network last.
pub struct ChaosCluster {
    pub leader_monitor: LeaderMonitor,
    _short_lived_agents: ShortLivedAgents,
    /// The last one is the agent behind the proxy.
    pub agents: Vec<Cluster>,
    /// The proxy between that agent and the master.
    pub agent_proxy: Proxy,
    pub masters: Masters,
    pub network: Network,
    /// The agents' ids.
    pub ids: BTreeSet<String>,
}

impl ChaosCluster {
    pub fn build() -> ChaosCluster {
        let network =
            Network::with_hosts(u8::try_from(1 + SERVERS + MASTERS + AGENTS).or_fail("not too many hosts"));
        let ensemble = Ensemble::on(hosts(&network, 1, SERVERS));
        let masters = Masters::on(hosts(&network, 1 + SERVERS, MASTERS), ensemble, &FLAGS);
        let agent_proxy = Proxy::to(masters.address(masters.leader()));
        let proxied = Options { agent_master: Some(agent_proxy.address()), ..Options::default() };
        let detecting =
            |host| Options { host: Some(host), master_flag: Some(masters.url()), ..Options::default() };
        let detecting = hosts(&network, 1 + SERVERS + MASTERS, AGENTS).into_iter().map(detecting);
        let agents = detecting.chain([proxied]).map(|options| {
            // Enough for the long-running tasks of an hour.
            let resources = Some("cpus:64;mem:65536;disk:10240;ports:[31000-32000]".to_owned());
            let mut agent = Cluster::empty(Options { resources, ..options.agent("--insecure") });
            agent.start_agent();
            agent
        });
        let agents = agents.collect();
        let leader_monitor =
            LeaderMonitor::start((0..MASTERS).map(|master| masters.address(master)).collect());
        let _short_lived_agents = ShortLivedAgents::start(leader_monitor.shared.clone());
        let mut cluster = ChaosCluster {
            leader_monitor,
            _short_lived_agents,
            agents,
            agent_proxy,
            masters,
            network,
            ids: BTreeSet::new(),
        };
        cluster.ids = cluster.wait_all_registered();
        cluster
    }

    /// The hosts of the ensemble's servers.
    pub fn servers(&self) -> Vec<Host> {
        hosts(&self.network, 1, SERVERS)
    }

    pub fn masters(&self) -> Vec<Host> {
        hosts(&self.network, 1 + SERVERS, MASTERS)
    }

    pub fn agents(&self) -> Vec<Host> {
        hosts(&self.network, 1 + SERVERS + MASTERS, AGENTS)
    }

    /// The leading master, as far as it can be determined.
    pub fn leader(&self) -> Option<u16> {
        let at = self.leader_monitor.leader()?;
        (0..MASTERS).find(|master| self.masters.address(*master) == at)
    }

    /// Points the proxy of the agent without the ensemble to the leading master.
    pub fn follow(&self) {
        if let Some(leader) =
            self.leader_monitor.leader().filter(|leader| *leader != self.agent_proxy.target())
        {
            self.agent_proxy.redirect(leader);
        }
    }

    /// The log of the agent behind the proxy.
    pub fn log_behind_proxy(&self) -> PathBuf {
        self.agents[usize::from(AGENTS)].path("agent.log")
    }

    /// Waits until all agents are registered, and returns their ids.
    #[track_caller]
    pub fn wait_all_registered(&self) -> BTreeSet<String> {
        within(RECOVERY, "all agents are registered with the leader", || {
            self.follow();
            Some(self.active("/slaves", "slaves")?).filter(|ids| ids.len() == self.agents.len())
        })
    }

    /// Whether all agents are registered with the current leader.
    pub fn all_registered(&self) -> bool {
        self.active("/slaves", "slaves").is_some_and(|ids| ids.is_superset(&self.ids))
    }

    /// The ids of all frameworks. They must be active.
    #[track_caller]
    pub fn frameworks(&self) -> BTreeSet<String> {
        within(RECOVERY, "all frameworks are subscribed", || self.active("/frameworks", "frameworks"))
    }

    /// The ids in a list on one of the leader's pages, without short-lived agents; none unless all of them are active.
    fn active(&self, page: &str, list: &str) -> Option<BTreeSet<String>> {
        let request = Request::new("GET", page).timeout(testkit::timeout_secs(2));
        let reply =
            request.send(self.leader_monitor.leader()?).ok().filter(|reply| reply.status == 200)?.json();
        let all = reply[list].as_array()?;
        let is_short_lived =
            |entry: &&Value| entry["hostname"].as_str().is_some_and(|name| name.starts_with(NAME_PREFIX));
        let persistent = all.iter().filter(|entry| !is_short_lived(entry));
        let active_id = |entry: &Value| {
            if entry["active"] == true { entry["id"].as_str().map(str::to_owned) } else { None }
        };
        persistent.map(active_id).collect()
    }

    /// Inventories of the agents' hosts.
    pub fn inventories(&self) -> Vec<Inventory> {
        self.agents.iter().map(Cluster::inventory).collect()
    }

    /// How often each task's command was started, counted in the sandboxes of all agents.
    pub fn count_starts(&self) -> BTreeMap<(String, String), usize> {
        let mut starts = BTreeMap::new();
        let frameworks = self.agents.iter().flat_map(|agent| {
            subdirectories(&agent.work_dir().join("slaves"))
                .into_iter()
                .flat_map(|(_, dir)| subdirectories(&dir.join("frameworks")))
        });
        for (framework, dir) in frameworks {
            for (task, dir) in subdirectories(&dir.join("executors")) {
                let runs = subdirectories(&dir.join("runs"));
                let output = |dir: &Path| fs::read_to_string(dir.join("stdout")).unwrap_or_default();
                let times = runs.iter().map(|(_, run)| output(run).matches("begun").count()).sum::<usize>();
                *starts.entry((framework.clone(), task)).or_default() += times;
            }
        }
        starts
    }
}

fn hosts(network: &Network, first: u16, count: u16) -> Vec<Host> {
    (first..first + count).map(|number| network.host(usize::from(number))).collect()
}

/// The directories in a directory, without symbolic links.
fn subdirectories(dir: &Path) -> Vec<(String, PathBuf)> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let directories = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    directories.map(|entry| (entry.file_name().to_string_lossy().into_owned(), entry.path())).collect()
}

/// The leading master, as far as it can be determined; shared between threads.
#[derive(Clone, Default)]
pub struct SharedLeader(Arc<Mutex<Option<SocketAddr>>>);

impl SharedLeader {
    pub fn get(&self) -> Option<SocketAddr> {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn set(&self, leader: Option<SocketAddr>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = leader;
    }
}

/// Checks on its own thread which master leads, because a stopped master blocks every client that connects to it.
pub struct LeaderMonitor {
    shared: SharedLeader,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl LeaderMonitor {
    fn start(masters: Vec<SocketAddr>) -> LeaderMonitor {
        let (shared, stop) = (SharedLeader::default(), Arc::new(AtomicBool::new(false)));
        let (leader, is_stopped) = (shared.clone(), stop.clone());
        let thread = std::thread::spawn(move || {
            while !is_stopped.load(Ordering::SeqCst) {
                leader.set(leader_among(&masters, leader.get()));
                std::thread::park_timeout(LEADER_CHECK_INTERVAL);
            }
        });
        LeaderMonitor { shared, stop, thread: Some(thread) }
    }

    pub fn leader(&self) -> Option<SocketAddr> {
        self.shared.get()
    }
}

impl Drop for LeaderMonitor {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::SeqCst);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// The master that reports that it leads. If two do, the previous leader.
fn leader_among(masters: &[SocketAddr], before: Option<SocketAddr>) -> Option<SocketAddr> {
    let leading = |master: &SocketAddr| leads(*master).then_some(*master);
    let all: Vec<SocketAddr> = std::thread::scope(|scope| {
        let checks: Vec<_> = masters.iter().map(|master| scope.spawn(move || leading(master))).collect();
        checks.into_iter().filter_map(|check| check.join().ok().flatten()).collect()
    });
    before.filter(|before| all.contains(before)).or(all.first().copied())
}
