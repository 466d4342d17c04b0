//! A real ZooKeeper ensemble for tests: Debian's package, one Java process for each server, each with its own address.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::eventually::pause;
use crate::network::Host;
use crate::process::{Daemon, pdeathsig_command};
use crate::proxy::Proxy;
use crate::test_env::TestEnv;
use crate::zookeeper::{Client, Transaction, transactions};
use crate::{OrFail, within};

/// ZooKeeper's program, unless `ZOOKEEPER_CLASSPATH` names another version.
const JAR: &str = "/usr/share/java/zookeeper.jar";
const CONFIGURATION: &str = "/etc/zookeeper/conf";
/// Logging library, so that the servers write logs.
const LOGGER: &str = "/usr/share/java/slf4j-simple.jar";
/// ZooKeeper's tickTime in milliseconds. A session timeout is 2 to 20 ticks.
const TICK: u32 = 500;
const MAX_SESSION_TIMEOUT: Duration = Duration::from_millis(20 * TICK as u64);
/// Maximum interval in milliseconds between two votes of a server that finds no majority. ZooKeeper's default is a
/// minute: after a long loss of the majority an ensemble may stay unavailable for another minute.
const MAX_VOTE_INTERVAL: u32 = 2000;
/// How long an ensemble may stay unavailable before its leader is restarted.
const MAX_OUTAGE: Duration = Duration::from_secs(15);
/// Timeout for the election of the ensemble's leader.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(60);

/// Environment variable with the servers of a shared ensemble, `host:port,…`; the program `ensemble` runs one.
const SHARED: &str = "SHARED_ENSEMBLE";

/// The flag for a session that expires soon after its process is killed, but survives the pauses of a busy machine.
#[must_use]
pub fn session_timeout_flag() -> String {
    format!("--zk_session_timeout={}secs", testkit::timeout_secs(4).min(MAX_SESSION_TIMEOUT).as_secs())
}

/// The servers of one ensemble. They end when this is dropped, unless it is the shared one.
#[derive(Debug)]
pub struct Ensemble {
    servers: Vec<Option<Daemon>>,
    /// The hosts of the servers. Empty if they run on the loopback interface.
    hosts: Vec<Host>,
    /// Addresses of the shared servers.
    shared: Vec<SocketAddr>,
    /// The node that contains all nodes of this test. Empty if the test has the whole ensemble.
    root: String,
    env: TestEnv,
}

impl Ensemble {
    /// Starts an ensemble of 1 to 3 servers and waits until it has a leader.
    #[track_caller]
    pub fn start(servers: u16) -> Ensemble {
        assert!((1..=3).contains(&servers), "an address has ports for three servers");
        Ensemble::start_on(servers, Vec::new())
    }

    /// A separate path in the shared ensemble, or an ensemble of one server if there is no shared one. For tests that
    /// neither end nor stop a server.
    #[track_caller]
    pub fn shared() -> Ensemble {
        let Ok(servers) = std::env::var(SHARED) else { return Ensemble::start(1) };
        let shared = servers.split(',').map(|server| server.parse().or_fail(server)).collect();
        let mut ensemble = Ensemble {
            servers: Vec::new(),
            hosts: Vec::new(),
            shared,
            root: String::new(),
            env: TestEnv::new(),
        };
        let created = ensemble.with_client(|client| client.create_sequential("/test"));
        ensemble.root = created.or_fail("a path of the test's own");
        ensemble
    }

    /// Starts an ensemble with one server on each host.
    #[track_caller]
    pub fn on(hosts: Vec<Host>) -> Ensemble {
        Ensemble::start_on(u16::try_from(hosts.len()).or_fail("not too many hosts"), hosts)
    }

    #[track_caller]
    fn start_on(servers: u16, hosts: Vec<Host>) -> Ensemble {
        let mut ensemble = Ensemble {
            servers: Vec::new(),
            hosts,
            shared: Vec::new(),
            root: String::new(),
            env: TestEnv::new(),
        };
        for server in 0..servers {
            ensemble.servers.push(None);
            let dir = ensemble.dir(server);
            fs::create_dir_all(&dir).or_fail(dir.display());
            fs::write(dir.join("myid"), format!("{}\n", server + 1)).or_fail("writing myid");
            fs::write(dir.join("zoo.cfg"), ensemble.configuration(server, servers))
                .or_fail("writing zoo.cfg");
        }
        (0..servers).for_each(|server| ensemble.resume(server));
        ensemble.wait();
        ensemble
    }

    /// A server's data directory.
    pub fn dir(&self, server: u16) -> PathBuf {
        self.env.dir().join(format!("zk{}", server + 1))
    }

    fn configuration(&self, server: u16, servers: u16) -> String {
        let mut text = format!(
            "tickTime={TICK}\ninitLimit=10\nsyncLimit=5\ndataDir={}\nclientPort={}\nclientPortAddress={}\n\
             admin.enableServer=false\n4lw.commands.whitelist=*\nmaxClientCnxns=0\nforceSync=no\n",
            self.dir(server).display(),
            self.address(server).port(),
            self.address(server).ip(),
        );
        if servers > 1 {
            for peer in 0..servers {
                let (quorum, election) = self.peer_addresses(peer);
                text += &format!("server.{}={quorum}:{}\n", peer + 1, election.port());
            }
        }
        text
    }

    /// The addresses for traffic between servers.
    fn peer_addresses(&self, server: u16) -> (SocketAddr, SocketAddr) {
        match self.hosts.get(usize::from(server)) {
            Some(host) => (host.socket(2888), host.socket(3888)),
            None => (self.env.socket(3 + server), self.env.socket(6 + server)),
        }
    }

    /// A server's address for clients.
    pub fn address(&self, server: u16) -> SocketAddr {
        if let Some(address) = self.shared.get(usize::from(server)) {
            return *address;
        }
        match self.hosts.get(usize::from(server)) {
            Some(host) => host.socket(2181),
            None => self.env.socket(server),
        }
    }

    /// The URL `zk://…` of all servers with that path.
    pub fn url(&self, path: &str) -> String {
        format!("zk://{}{path}", self.connect_string())
    }

    /// `host:port,…` of all servers, followed by the path that contains all nodes of this test.
    pub fn connect_string(&self) -> String {
        let all: Vec<String> = (0..self.count()).map(|n| self.address(n).to_string()).collect();
        all.join(",") + &self.root
    }

    /// The URL `zk://…` with that path of a server behind a proxy.
    pub fn url_through(&self, proxy: &Proxy, path: &str) -> String {
        format!("zk://{}{}{path}", proxy.address(), self.root)
    }

    /// Number of servers, whether they run or not.
    fn count(&self) -> u16 {
        u16::try_from(self.servers.len().max(self.shared.len())).unwrap_or(0)
    }

    /// Kills a server, as a crash does.
    pub fn kill(&mut self, server: u16) {
        self.servers[usize::from(server)] = None;
    }

    /// Starts a killed server again with the data that it had written.
    #[track_caller]
    pub fn resume(&mut self, server: u16) {
        let dir = self.dir(server);
        let host = self.hosts.get(usize::from(server));
        let mut command = host.map_or_else(|| pdeathsig_command("java"), |host| host.command("java"));
        command.args(["-Xmx192m", "-Xshare:auto", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp"]);
        let program = std::env::var("ZOOKEEPER_CLASSPATH").unwrap_or_else(|_| JAR.to_owned());
        command.arg(format!("{CONFIGURATION}:{program}:{LOGGER}"));
        command.args([
            "-Dorg.slf4j.simpleLogger.showDateTime=true",
            "-Dorg.slf4j.simpleLogger.showShortLogName=true",
        ]);
        command.arg("-Dorg.slf4j.simpleLogger.dateTimeFormat=HH:mm:ss.SSS");
        command.arg(format!("-Dzookeeper.fastleader.maxNotificationInterval={MAX_VOTE_INTERVAL}"));
        command.arg("org.apache.zookeeper.server.quorum.QuorumPeerMain").arg(dir.join("zoo.cfg"));
        let daemon = Daemon::start("zookeeper", &mut command, &dir.join("log"));
        self.servers[usize::from(server)] = Some(daemon);
    }

    /// Sends a signal to a server's process, to stop or continue it, for example.
    pub fn signal(&self, server: u16, with: Signal) {
        if let Some(daemon) = &self.servers[usize::from(server)] {
            daemon.signal(with);
        }
    }

    /// Waits until all running servers accept clients.
    #[track_caller]
    pub fn wait(&self) {
        for server in 0..self.servers.len() {
            let server_number = u16::try_from(server).unwrap_or(0);
            if self.servers[server].is_some() {
                within(ELECTION_TIMEOUT, format!("server {} of the ensemble serves", server + 1), || {
                    self.mode(server_number)
                });
            }
        }
    }

    /// Makes sure that an ensemble accepts clients after all of its servers run again. Returns whether the leader had
    /// to be restarted.
    ///
    /// ZooKeeper 3.8.0 (Debian 12) may stay unavailable after its leader was stopped together with a follower: its
    /// proposals from before both are back are never acknowledged, and so no later ones are either. All of its servers
    /// report that they are healthy. 3.9.6 doesn't have this problem.
    #[track_caller]
    pub fn ensure_available(&mut self) -> bool {
        let start = Instant::now();
        while self.with_client(|client| client.children("/")).is_err() {
            if start.elapsed() > testkit::timeout(MAX_OUTAGE) {
                let leader = self.leader();
                self.kill(leader);
                self.resume(leader);
                self.wait();
                return true;
            }
            pause(start);
        }
        false
    }

    /// A server's mode: `leader`, `follower` or `standalone`; none while it is unavailable.
    pub fn mode(&self, server: u16) -> Option<String> {
        let answer = self.query(server, "srvr")?;
        Some(answer.lines().find_map(|line| line.strip_prefix("Mode: "))?.to_owned())
    }

    /// The leader of the ensemble.
    #[track_caller]
    pub fn leader(&self) -> u16 {
        let all = 0..self.count();
        within(ELECTION_TIMEOUT, "a server leads the ensemble", || {
            all.clone().find(|server| self.mode(*server).is_some_and(|mode| mode != "follower"))
        })
    }

    /// Runs an operation in a session with the first server that accepts it.
    ///
    /// # Errors
    /// The error of the last server, if all fail.
    pub fn with_client<T>(&self, mut work: impl FnMut(&mut Client) -> io::Result<T>) -> io::Result<T> {
        let mut last = Err(io::Error::other("an ensemble without servers"));
        for server in 0..self.count() {
            last = Client::connect(self.address(server)).and_then(|mut client| work(&mut client));
            if last.is_ok() {
                break;
            }
        }
        last
    }

    /// All transactions that were ever written: those that a majority of the servers has on disk. A single server may
    /// lack some, where it received a snapshot, and may have others that were never accepted.
    #[track_caller]
    pub fn history(&self) -> Vec<Transaction> {
        let mut all: BTreeMap<i64, (usize, Transaction)> = BTreeMap::new();
        for server in 0..self.servers.len() {
            let dir = self.dir(u16::try_from(server).or_fail("a server's number"));
            for done in transactions(&dir).or_fail(dir.display()) {
                all.entry(done.zxid).or_insert((0, done)).0 += 1;
            }
        }
        let half = self.servers.len() / 2;
        all.into_values().filter(|(disks, _)| *disks > half).map(|(_, done)| done).collect()
    }

    /// A server's response to one of ZooKeeper's four-letter commands.
    fn query(&self, server: u16, word: &str) -> Option<String> {
        let limit = Some(testkit::timeout_secs(2));
        let mut stream = TcpStream::connect(self.address(server)).ok()?;
        stream.set_read_timeout(limit).ok()?;
        stream.write_all(word.as_bytes()).ok()?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).ok()?;
        Some(answer).filter(|answer| answer.contains("Mode: "))
    }
}
