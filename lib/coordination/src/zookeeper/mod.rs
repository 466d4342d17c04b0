//! Leader detection and election in a real ZooKeeper ensemble: one task keeps a session, watches the masters' nodes,
//! keeps a node of its own while this process contends, and publishes the result of
//! [`Election`](crate::election::Election).
//!
//! The ensemble alone decides; there is no other consensus protocol here. When a session expires, a new one follows, in
//! which this process is a new candidate.

mod group;
mod protect;
mod status;
pub mod store;

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use background::JoinHandle;
use tokio::sync::{Notify, OnceCell, watch};
use zookeeper_client::{Client, Connector, CreateMode, Error};

use crate::lease::BootInstant;
use crate::url::ZooKeeperUrl;
use crate::{CandidateInfo, Eligibility, Leader, LeaderContender, LeaderDetector, Leadership, StoreGuard};
use group::Group;
use status::SessionStatus;

pub use status::is_zookeeper_connected;

/// Pause between attempts to open a session; each attempt tries all servers once.
const RECONNECT_PAUSE: Duration = Duration::from_secs(1);
/// Pause between connection attempts of a command. It is shorter, because a user is waiting.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// Minimum time after which a silent server is given up, unless a session is short.
const MIN_CONNECTION_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for removing this process's node when it withdraws.
const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(2);

/// The oldest supported version of ZooKeeper servers, which is the one in Mesos. Features of later versions are
/// detected.
const OLDEST_SERVER: (u32, u32, u32) = (3, 4, 0);

/// Maximum number of failed requests before a connection that a server closed is open again.
const MAX_RECONNECT_REQUESTS: usize = 5;

/// A ZooKeeper session, and the path of the masters' nodes. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Session {
    client: Client,
    url: ZooKeeperUrl,
    /// Path of this process's candidate node; none if it doesn't contend.
    own_node: Option<String>,
    /// Set if the servers are too old to create nodes in a transaction.
    makes_nodes_apart: Arc<AtomicBool>,
    /// Whether the servers can read several nodes in one request; detected on first use.
    reads_together: Arc<OnceCell<bool>>,
}

impl Session {
    fn new(client: Client, url: &ZooKeeperUrl) -> Session {
        Session {
            client,
            url: url.clone(),
            own_node: None,
            makes_nodes_apart: Arc::default(),
            reads_together: Arc::default(),
        }
    }

    /// Whether the servers can read several nodes in one request; tested with the node at `path`. Servers before 3.6
    /// close the connection instead.
    async fn reads_together(&self, path: &str) -> bool {
        let attempt = || async {
            let mut reader = self.client.new_multi_reader();
            if reader.add_get_data(path).is_ok() && reader.commit().await.is_ok() {
                return true;
            }
            tracing::info!(ensemble = %self.url, "the ZooKeeper servers are older than 3.6; reading records one by one");
            // A successful request shows that the connection is open again.
            for _ in 0..MAX_RECONNECT_REQUESTS {
                if self.client.get_data(path).await.is_ok() {
                    break;
                }
            }
            false
        };
        *self.reads_together.get_or_init(attempt).await
    }

    /// Opens a session without taking part in the election, for commands that read or move records. Retries until
    /// `timeout`.
    pub async fn open(url: &ZooKeeperUrl, timeout: Duration) -> Result<Session, NoSession> {
        Session::open_within(url, timeout, timeout).await
    }

    /// Like [`Session::open`], but tries each server once: for probes, and for callers that have an older copy.
    pub async fn try_open(url: &ZooKeeperUrl, timeout: Duration) -> Result<Session, NoSession> {
        Session::open_within(url, timeout, Duration::ZERO).await
    }

    async fn open_within(
        url: &ZooKeeperUrl,
        timeout: Duration,
        retry_for: Duration,
    ) -> Result<Session, NoSession> {
        let client = connect_to_zookeeper(connector(url, timeout), url.servers(), retry_for).await;
        Ok(Session::new(client.map_err(|source| NoSession { url: url.clone(), source })?, url))
    }

    /// Path of the node that contains the masters' nodes.
    pub fn path(&self) -> &str {
        self.url.path()
    }

    /// Creates the node that contains the masters' nodes, if it doesn't exist.
    async fn make_node(&self) -> Result<(), Error> {
        if self.client.check_stat(self.path()).await?.is_some() {
            return Ok(());
        }
        self.client.mkdir(self.path(), &CreateMode::Persistent.with_acls(self.election_acls())).await
    }

    /// The names of the candidates' nodes, the leader's first.
    pub async fn candidates(&self) -> Result<Vec<String>, NoSession> {
        let failed = |source| NoSession { url: self.url.clone(), source };
        // ZooKeeper: without a `sync`, a server answers from its own copy, which may be behind.
        self.client.sync(self.path()).await.map_err(failed)?;
        let nodes = match self.client.list_children(self.path()).await {
            Err(Error::NoNode) => Vec::new(),
            other => other.map_err(failed)?,
        };
        let mut candidates: Vec<_> =
            nodes.iter().filter_map(|name| crate::election::Candidate::parse(name)).collect();
        candidates.sort_unstable();
        Ok(candidates.iter().map(|candidate| candidate.name().to_owned()).collect())
    }

    /// The addresses of all candidates.
    pub async fn candidate_addresses(&self) -> Result<Vec<crate::Leader>, NoSession> {
        let mut addresses = Vec::new();
        for node in self.candidates().await? {
            match self.client.get_data(&format!("{}/{node}", self.path())).await {
                Ok((content, _)) => addresses.extend(crate::election::parse_candidate(&node, &content)),
                Err(Error::NoNode) => {}
                Err(source) => return Err(NoSession { url: self.url.clone(), source }),
            }
        }
        Ok(addresses)
    }
}

/// The ensemble can't be reached, or refused a request.
#[derive(Debug, thiserror::Error)]
#[error("ZooKeeper at {url} is unavailable; check that it has a quorum and is reachable from here")]
pub struct NoSession {
    url: ZooKeeperUrl,
    source: Error,
}

fn connector(url: &ZooKeeperUrl, timeout: Duration) -> Connector {
    let connector = Client::connector().with_session_timeout(timeout);
    let connector = connector.with_connection_timeout(connection_timeout(timeout));
    let connector = connector.with_server_version(OLDEST_SERVER.0, OLDEST_SERVER.1, OLDEST_SERVER.2);
    let with_credentials =
        |connector: Connector, login: &String| connector.with_auth("digest", login.as_bytes());
    url.logins().iter().fold(connector, with_credentials)
}

/// Tries each server once, and repeats that for `retry_for`: a server closes connections while it starts or elects a
/// leader. The client's own retries back off so far that none falls into the last third of the time.
pub fn connect_to_zookeeper(
    connector: Connector,
    servers: String,
    retry_for: Duration,
) -> Pin<Box<dyn Future<Output = Result<Client, Error>> + Send>> {
    Box::pin(async move {
        let connector = connector.with_fail_eagerly();
        let start = tokio::time::Instant::now();
        loop {
            match connector.clone().connect(&servers).await {
                Err(error @ (Error::AuthFailed | Error::BadArguments(_))) => return Err(error),
                Err(_) if start.elapsed() < retry_for => tokio::time::sleep(RETRY_PAUSE).await,
                outcome => return outcome,
            }
        }
    })
}

/// How long a server may be silent before another one is tried. A leader must reach one within two thirds of its
/// session timeout, and the next server may be silent as well. The client's default is two fifths.
fn connection_timeout(session_timeout: Duration) -> Duration {
    (session_timeout / 5).max(MIN_CONNECTION_TIMEOUT.min(session_timeout * 2 / 5))
}

/// Request to the election task.
#[derive(Debug, Default)]
enum ElectionRequest {
    /// Only detect the leader.
    #[default]
    Watch,
    Contend(CandidateInfo),
    Withdraw(Arc<Notify>),
}

/// Detects and elects the leader in a ZooKeeper ensemble, until it is dropped.
#[derive(Debug)]
pub struct ZooKeeper {
    request: watch::Sender<ElectionRequest>,
    publisher: LeadershipPublisher,
    task: JoinHandle<()>,
}

impl ZooKeeper {
    /// Starts to detect the leader. Must be called within a tokio runtime.
    pub fn start(url: ZooKeeperUrl, session_timeout: Duration) -> ZooKeeper {
        ZooKeeper::start_guarded(url, session_timeout, None)
    }

    /// Like [`ZooKeeper::start`]. While the guard misses its store, this process neither leads nor knows a leader.
    pub fn start_guarded(
        url: ZooKeeperUrl,
        session_timeout: Duration,
        guard: Option<StoreGuard>,
    ) -> ZooKeeper {
        let (request, requests) = watch::channel(ElectionRequest::Watch);
        let (leader, leadership) = (watch::Sender::new(None), watch::Sender::new(Leadership::Standby));
        let publisher = LeadershipPublisher {
            leader,
            candidates: watch::Sender::default(),
            leadership,
            eligibility: watch::Sender::default(),
        };
        let task = background::spawn(run_sessions(url, session_timeout, requests, publisher.clone(), guard));
        ZooKeeper { request, publisher, task }
    }
}

impl Drop for ZooKeeper {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl LeaderDetector for ZooKeeper {
    fn leader(&self) -> watch::Receiver<Option<Leader>> {
        self.publisher.leader.subscribe()
    }

    fn candidates(&self) -> watch::Receiver<Vec<Leader>> {
        self.publisher.candidates.subscribe()
    }
}

impl LeaderContender for ZooKeeper {
    fn contend(&self, candidate: CandidateInfo) -> watch::Receiver<Leadership> {
        self.request.send_replace(ElectionRequest::Contend(candidate));
        self.publisher.leadership.subscribe()
    }

    fn eligibility(&self) -> watch::Receiver<Eligibility> {
        self.publisher.eligibility.subscribe()
    }

    fn withdraw(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        let done = Arc::new(Notify::new());
        self.request.send_replace(ElectionRequest::Withdraw(done.clone()));
        Box::pin(async move {
            // After the timeout, the node still disappears with the session.
            let _ = tokio::time::timeout(WITHDRAW_TIMEOUT, done.notified()).await;
        })
    }
}

/// Publishes the election result.
#[derive(Clone, Debug)]
struct LeadershipPublisher {
    leader: watch::Sender<Option<Leader>>,
    candidates: watch::Sender<Vec<Leader>>,
    leadership: watch::Sender<Leadership>,
    eligibility: watch::Sender<Eligibility>,
}

impl LeadershipPublisher {
    fn leader(&self, leader: Option<&Leader>) {
        self.leader.send_if_modified(|current| {
            if current.as_ref() == leader {
                return false;
            }
            match leader {
                Some(leader) => tracing::info!(leader = %leader.address, hostname = leader.hostname, "detected the leading master"),
                None => tracing::info!("no leading master is known"),
            }
            *current = leader.cloned();
            true
        });
    }

    /// Whether a Mesos master keeps this process from leading.
    fn is_blocked(&self) -> bool {
        matches!(*self.eligibility.borrow(), Eligibility::Refused(_) | Eligibility::Suspended(_))
    }

    /// Revokes the lease and publishes that this process doesn't lead.
    fn stand_by(&self) {
        self.leadership.send_if_modified(|leadership| match leadership.term() {
            None => false,
            Some(term) => {
                term.lease.end();
                *leadership = Leadership::Standby;
                true
            }
        });
    }
}

/// Opens one session after another, until the [`ZooKeeper`] handle is dropped.
async fn run_sessions(
    url: ZooKeeperUrl,
    timeout: Duration,
    mut requests: watch::Receiver<ElectionRequest>,
    publisher: LeadershipPublisher,
    mut guard: Option<StoreGuard>,
) {
    let (mut last_contact, mut last_error, mut former_node) = (BootInstant::now(), None, None);
    let status = SessionStatus::new();
    loop {
        // This loop retries, and meanwhile publishes that no leader is known.
        match connect_to_zookeeper(connector(&url, timeout), url.servers(), Duration::ZERO).await {
            Ok(client) => {
                last_error = None;
                tracing::info!(ensemble = %url, session = %client.session_id(), "opened a ZooKeeper session");
                status.set(Some(client.state_watcher()));

                let session = Session::new(client, &url);
                let ended = Group::new(session, &mut requests, &publisher, &mut former_node, guard.as_mut())
                    .run()
                    .await;

                publisher.stand_by();
                status.set(None);
                let Some(error) = ended else { return };
                tracing::warn!(ensemble = %url, %error, "the ZooKeeper session was lost; opening a new one");
                last_contact = BootInstant::now();
            }
            Err(error) => {
                // Logged once for each outage and reason, not for each attempt.
                if last_error.as_ref() != Some(&error) {
                    tracing::warn!(ensemble = %url, %error, "no ZooKeeper server answers; retrying");
                    last_error = Some(error);
                }
                if BootInstant::now().since(last_contact) > timeout {
                    publisher.leader(None);
                }
            }
        }

        tokio::select! {
            () = tokio::time::sleep(RECONNECT_PAUSE) => {}
            // The [`ZooKeeper`] handle was dropped.
            changed = requests.changed() => if changed.is_err() { return },
        }
    }
}
