//! Takes part in the election within one ZooKeeper session: reads the masters' nodes when they change and, as a leader,
//! often enough to renew its lease.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::watch;
use zookeeper_client::{Client, CreateMode, Error, Permission, WatchedEvent};

use super::{ElectionRequest, LeadershipPublisher, Session};
use crate::election::{Candidate, Election, ElectionResult, LABEL, parse_candidate};
use crate::lease::{BootInstant, Lease};
use crate::mesos_masters::MesosMasters;
use crate::store_guard::StoreLoss;
use crate::{CandidateInfo, Eligibility, Leader, LeaderTerm, Leadership, StoreGuard, ZooKeeperStore};

/// Pause after a failed reading.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// Consecutive failures after which a new connection no longer triggers a reading at once: the reading itself may be
/// what breaks the connection.
const MAX_QUICK_RETRIES: u32 = 3;
/// Interval between readings without a lease. A watch reports changes earlier.
const IDLE_READ_INTERVAL: Duration = Duration::from_secs(60);
/// Interval between readings while the store is lost. The watch misses an import into an existing store.
const LOST_STORE_READ_INTERVAL: Duration = Duration::from_secs(1);
/// Number of readings within one session timeout while leading.
const READS_PER_TIMEOUT: u32 = 8;
const MIN_READ_INTERVAL: Duration = Duration::from_millis(50);
/// ZooKeeper: matches any version of a node.
const ANY_VERSION: i32 = -1;

/// A request that was sent and whose response is awaited.
type PendingRequest<'c> = std::pin::Pin<Box<dyn Future<Output = Result<(), Error>> + Send + 'c>>;

/// A watch of the masters' nodes, ready when they change.
type NodeWatch = std::pin::Pin<Box<dyn Future<Output = WatchedEvent> + Send>>;

/// Takes part in the election within one session.
pub(super) struct Group<'a> {
    session: Session,
    /// Node of the previous session, which the ensemble may keep until that session would have timed out.
    former_node: &'a mut Option<String>,
    election: Election,
    addresses: BTreeMap<Candidate, Leader>,
    mesos_masters: MesosMasters,
    guard: Option<&'a mut StoreGuard>,
    requests: &'a mut watch::Receiver<ElectionRequest>,
    publisher: &'a LeadershipPublisher,
    watch: Option<NodeWatch>,
    lease: Option<Lease>,
    /// Time of the first failure since the last successful reading.
    failing_since: Option<BootInstant>,
    /// Number of failures since the last successful reading.
    failures: u32,
    timeout: Duration,
    last_warning: Option<String>,
}

impl<'a> Group<'a> {
    pub(super) fn new(
        session: Session,
        requests: &'a mut watch::Receiver<ElectionRequest>,
        publisher: &'a LeadershipPublisher,
        former_node: &'a mut Option<String>,
        guard: Option<&'a mut StoreGuard>,
    ) -> Group<'a> {
        let timeout = session.client.session_timeout();
        Group {
            session,
            former_node,
            election: Election::new(timeout),
            addresses: BTreeMap::new(),
            mesos_masters: MesosMasters::default(),
            guard,
            requests,
            publisher,
            watch: None,
            lease: None,
            failing_since: None,
            failures: 0,
            timeout,
            last_warning: None,
        }
    }

    /// Takes part until the session expires, and returns the reason. Returns none if the
    /// [`ZooKeeper`](super::ZooKeeper) handle was dropped.
    pub(super) async fn run(mut self) -> Option<Error> {
        loop {
            let pause = match self.read_within_lease().await {
                Ok(()) => match self.lease {
                    Some(_) => (self.timeout / READS_PER_TIMEOUT).max(MIN_READ_INTERVAL),
                    None if self.store_loss().is_some() => LOST_STORE_READ_INTERVAL,
                    None => IDLE_READ_INTERVAL,
                },
                Err(error) => {
                    if self.session.client.state().is_terminated() {
                        return Some(error);
                    }
                    self.failures = self.failures.saturating_add(1);
                    self.handle_failure(&error);
                    RETRY_PAUSE
                }
            };
            if !self.wait(pause).await {
                return None;
            }
        }
    }

    /// Reads the nodes, but steps down on time if the lease expires meanwhile.
    async fn read_within_lease(&mut self) -> Result<(), Error> {
        let Some(lease) = self.lease.clone() else { return self.read_nodes().await };
        let remaining = lease.left(BootInstant::now());
        let result = tokio::time::timeout(remaining, self.read_nodes()).await;
        // A response just after the lease's expiry may have started a new lease, which must not be given up.
        let is_same_lease = self.lease.as_ref().is_some_and(|current| current.is(&lease));
        if is_same_lease && !lease.holds() {
            self.step_down("the ensemble did not confirm it in time");
            return Err(Error::Timeout);
        }
        result.unwrap_or(Err(Error::Timeout))
    }

    /// Waits for the next reason to read the nodes, and handles requests. Returns `false` if the
    /// [`ZooKeeper`](super::ZooKeeper) handle was dropped.
    async fn wait(&mut self, pause: Duration) -> bool {
        let pause = self.lease.as_ref().map_or(pause, |lease| pause.min(lease.left(BootInstant::now())));
        let mut state = self.session.client.state_watcher();
        // Only changes from now on count.
        let reads_on_change = !state.state().is_terminated() && self.failures <= MAX_QUICK_RETRIES;
        let changed = async { Some(self.watch.as_mut()?.await) };
        tokio::select! {
            request = self.requests.changed() => {
                if request.is_err() {
                    return false;
                }
                self.handle_request().await;
            }
            Some(_) = changed => self.watch = None,
            _ = state.changed(), if reads_on_change => {}
            () = tokio::time::sleep(pause) => {}
        }
        true
    }

    /// Reads the nodes and acts on the result.
    async fn read_nodes(&mut self) -> Result<(), Error> {
        let contender = match &*self.requests.borrow() {
            ElectionRequest::Contend(contender) => Some(contender.clone()),
            _ => None,
        };
        if contender.is_some() && self.election.own().is_none() {
            self.make_path().await?;
        }
        let result = self.list_candidates().await?;
        match (result, contender) {
            (result, Some(contender)) => self.contend(result, &contender).await?,
            // This process has withdrawn, but its node still exists: the response to the deletion was lost.
            (ElectionResult::Leads { .. } | ElectionResult::Standby, None) => self.leave().await,
            (ElectionResult::Absent, None) => {}
        }
        self.read_leader().await?;
        self.last_warning = None;
        self.failing_since = None;
        self.failures = 0;
        Ok(())
    }

    /// Joins the election if necessary and acts on its result, unless a Mesos master is a candidate or the store is lost.
    async fn contend(&mut self, mut result: ElectionResult, contender: &CandidateInfo) -> Result<(), Error> {
        let is_refused = matches!(*self.publisher.eligibility.borrow(), Eligibility::Refused(_));
        let may_join = !is_refused && self.mesos_masters.first().is_none();
        if result == ElectionResult::Absent {
            self.step_down("its znode was deleted");
        }

        if may_join {
            self.check_store().await?;
            if matches!(self.store_loss(), Some(StoreLoss::Replaced { .. })) {
                if result != ElectionResult::Absent {
                    self.leave().await;
                }
            } else if result == ElectionResult::Absent {
                self.join(contender).await?;
                result = self.list_candidates().await?;
            }
        }

        let mesos_master = self.mesos_masters.first();
        let is_behind = mesos_master
            .zip(self.election.own())
            .is_some_and(|(mesos_master, own_node)| mesos_master.is_ahead_of(own_node));
        self.publisher.eligibility.send_if_modified(|eligibility| {
            let previous = std::mem::replace(eligibility, eligibility.after(mesos_master));
            if let (Eligibility::Unknown, Some(mesos_master)) = (&previous, mesos_master) {
                tracing::error!(ensemble = %self.session.url, "{mesos_master} uses this path; not joining its election");
            }
            previous != *eligibility
        });

        if !self.publisher.is_blocked() {
            if self.store_loss().is_none() {
                self.apply_result(result);
            }
            return Ok(());
        }

        self.step_down("a Mesos master is a candidate");
        // A node behind the Mesos master's means that both joined at the same time. Remove it, so that it doesn't become the
        // first when the Mesos master fails over.
        if is_behind || matches!(*self.publisher.eligibility.borrow(), Eligibility::Refused(_)) {
            self.leave().await;
        }
        Ok(())
    }

    /// Steps down if the store is lost.
    async fn check_store(&mut self) -> Result<(), Error> {
        let Some(guard) = &mut self.guard else { return Ok(()) };
        ZooKeeperStore::new(self.session.clone(), &guard.node()).show_to(guard).await?;
        if self.store_loss().is_some() {
            self.step_down("its records are gone");
        }
        Ok(())
    }

    fn store_loss(&self) -> Option<&StoreLoss> {
        self.guard.as_ref()?.loss()
    }

    /// Reads the nodes of new candidates, to find those of Mesos and to publish the addresses of all.
    async fn read_candidates(&mut self, nodes: &[String]) -> Result<(), Error> {
        for node in self.mesos_masters.update(nodes) {
            match self.session.client.get_data(&format!("{}/{node}", self.session.path())).await {
                Ok((content, _)) => {
                    self.mesos_masters.read(node, &content);
                    self.addresses.extend(Candidate::parse(node).zip(parse_candidate(node, &content)));
                }
                // Mesos: its nodes are readable for all.
                Err(Error::NoNode | Error::NoAuth) => {}
                Err(error) => return Err(error),
            }
        }

        self.addresses.retain(|candidate, _| nodes.iter().any(|node| node == candidate.name()));
        let addresses: Vec<Leader> = self.addresses.values().cloned().collect();
        self.publisher.candidates.send_if_modified(|known| std::mem::replace(known, addresses) != *known);
        Ok(())
    }

    /// Reads the names of the nodes and evaluates them.
    async fn list_candidates(&mut self) -> Result<ElectionResult, Error> {
        let requested = BootInstant::now();
        let nodes = loop {
            match self.list_nodes().await {
                // No master was ever there, so the path doesn't exist yet; its creation is watched.
                Err(Error::NoNode) if self.watch_for_path().await? => break Vec::new(),
                // The path was created just now.
                Err(Error::NoNode) => {}
                other => break other?,
            }
        };
        self.read_candidates(&nodes).await?;
        Ok(self.election.update(requested, nodes.iter().map(String::as_str)))
    }

    async fn list_nodes(&mut self) -> Result<Vec<String>, Error> {
        let (client, path) = (self.session.client.clone(), self.session.path().to_owned());
        // Requested in this order, so that the names are at least as new as the majority's state at the first request.
        let synced = self.sync_with_quorum(&client, &path)?;
        // A watch fires only once, so a new one is set only if none is pending.
        if self.watch.is_some() {
            let (synced, nodes) = tokio::join!(synced, client.list_children(&path));
            synced?;
            return nodes;
        }
        let (synced, nodes) = tokio::join!(synced, client.list_and_watch_children(&path));
        synced?;
        let (nodes, watcher) = nodes?;
        self.watch = Some(Box::pin(watcher.changed()));
        Ok(nodes)
    }

    /// Makes sure that the next reading is as new as the state that a majority of the servers has. ZooKeeper: only the
    /// ensemble's leader answers a `sync`, and one that has lost the other servers still believes that it leads until
    /// it notices; they may have expired this session by then. A transaction needs a majority, so a candidate sends one
    /// that only checks that the masters' path exists. Without a candidate, `sync` is enough.
    fn sync_with_quorum<'c>(&self, client: &'c Client, path: &'c str) -> Result<PendingRequest<'c>, Error> {
        if !matches!(&*self.requests.borrow(), ElectionRequest::Contend(_)) {
            return Ok(Box::pin(client.sync(path)));
        }
        let mut transaction = client.new_multi_writer();
        transaction.add_check_version(path, ANY_VERSION)?;
        let committed = transaction.commit();
        Ok(Box::pin(async move { committed.await.map(drop).map_err(Error::from) }))
    }

    /// Watches for the creation of the masters' path. Returns `false` if it exists by now, because then its children
    /// must be watched.
    async fn watch_for_path(&mut self) -> Result<bool, Error> {
        let (stat, watcher) = self.session.client.check_and_watch_stat(self.session.path()).await?;
        self.watch = stat.is_none().then(|| Box::pin(watcher.changed()) as NodeWatch);
        Ok(stat.is_none())
    }

    /// Renews or starts the lease if this process is first, and steps down otherwise. An expired lease starts a new term.
    fn apply_result(&mut self, result: ElectionResult) {
        match result {
            ElectionResult::Leads { until } => {
                if !self.lease.as_ref().is_some_and(|lease| lease.renew(until)) {
                    self.step_down("the ensemble confirmed it too late");
                    self.lead(until);
                }
            }
            ElectionResult::Standby => self.step_down("another candidate is the leader"),
            ElectionResult::Absent => self.step_down("its znode was deleted"),
        }
    }

    /// Starts a term with a lease that lasts until `until`, and publishes it.
    fn lead(&mut self, until: BootInstant) {
        let lease = Lease::until(until);
        let own_node = self.election.own().map(|name| format!("{}/{name}", self.session.path()));
        tracing::info!(node = own_node.as_deref().unwrap_or_default(), "elected as the leading master");
        self.lease = Some(lease.clone());
        let session = Some(Session { own_node, ..self.session.clone() });
        self.publisher.leadership.send_replace(Leadership::Leading(Box::new(LeaderTerm { lease, session })));
    }

    /// Revokes the lease and publishes the standby state. Does nothing if this process doesn't lead.
    fn step_down(&mut self, why: &str) {
        if let Some(lease) = self.lease.take() {
            tracing::warn!(why, "this master is no longer the leader");
            lease.end();
            self.publisher.stand_by();
        }
    }

    /// Reads the first candidate's node unless it is known, and publishes the leader.
    async fn read_leader(&mut self) -> Result<(), Error> {
        while let Some(node) = self.election.unread().map(str::to_owned) {
            match self.session.client.get_data(&format!("{}/{node}", self.session.path())).await {
                Ok((content, _)) => {
                    if let Err(bad) = self.election.read(&node, &content) {
                        tracing::warn!(ensemble = %self.session.url, "{bad}");
                    }
                }
                // The leader's node was removed after the listing, so list the candidates again.
                Err(Error::NoNode) => {
                    self.list_candidates().await?;
                }
                Err(error) => return Err(error),
            }
        }
        // A blocked master must redirect its clients neither to Mesos nor to another blocked one.
        let is_blocked = self.publisher.is_blocked() || self.store_loss().is_some();
        self.publisher.leader(if is_blocked { None } else { self.election.leader() });
        Ok(())
    }

    /// Creates the masters' path, and warns if any client can create nodes there despite the credentials.
    async fn make_path(&mut self) -> Result<(), Error> {
        let session = self.session.clone();
        session.make_node().await?;
        if !session.has_credentials() {
            return Ok(());
        }
        let (acls, _) = session.client.get_acl(session.path()).await?;
        if acls.iter().any(|acl| acl.scheme() == "world" && acl.permission().has(Permission::CREATE)) {
            tracing::warn!(
                ensemble = %session.url,
                "anyone can create nodes in {} and pose as the leading master; remove CREATE from world:anyone there",
                session.path()
            );
        }
        Ok(())
    }

    /// Creates this process's node, unless there is one from a request whose response was lost.
    async fn join(&mut self, contender: &CandidateInfo) -> Result<(), Error> {
        let client = self.session.client.clone();
        self.remove_former_node().await?;
        let name = match self.find_own().await? {
            Some(name) => name,
            None => {
                let options = CreateMode::EphemeralSequential.with_acls(self.session.election_acls());
                let prefix = format!("{}/{LABEL}", self.session.path());
                let (_, number) = client.create(&prefix, contender.info.as_bytes(), &options).await?;
                format!("{LABEL}{number}")
            }
        };
        tracing::info!(node = name, "contending for leadership");
        let node_path = format!("{}/{name}", self.session.path());
        // Set first: if the session expires now, the next one removes the node.
        *self.former_node = Some(node_path.clone());
        if self.session.has_credentials() {
            self.session.share_path(&node_path).await?;
        }
        self.election.set_own(&name);
        Ok(())
    }

    /// Removes the node of the previous session. That session has ended for this process, but an ensemble that lost its
    /// majority restarts the timeouts of all sessions when it has one again, and until then the old node would keep
    /// every other candidate from leading.
    async fn remove_former_node(&mut self) -> Result<(), Error> {
        let Some(former) = self.former_node.take() else { return Ok(()) };
        match self.session.client.delete(&former, None).await {
            Ok(()) | Err(Error::NoNode) => Ok(()),
            Err(error) => {
                *self.former_node = Some(former);
                Err(error)
            }
        }
    }

    /// The candidate node that belongs to this session, if there is one.
    async fn find_own(&mut self) -> Result<Option<String>, Error> {
        let (client, path) = (self.session.client.clone(), self.session.path().to_owned());
        let session_id = client.session_id().0;
        for name in client.list_children(&path).await? {
            if Candidate::parse(&name).is_some()
                && client
                    .check_stat(&format!("{path}/{name}"))
                    .await?
                    .is_some_and(|stat| stat.ephemeral_owner == session_id)
            {
                return Ok(Some(name));
            }
        }
        Ok(None)
    }

    /// Handles a new request of this process. A new candidate joins with the next reading of the nodes.
    async fn handle_request(&mut self) {
        let done = match &*self.requests.borrow() {
            ElectionRequest::Withdraw(done) => done.clone(),
            _ => return,
        };
        self.step_down("it withdraws");
        self.leave().await;
        done.notify_one();
    }

    /// Removes this process's node.
    async fn leave(&mut self) {
        if let Some(name) = self.election.own() {
            let node = format!("{}/{name}", self.session.path());
            if let Err(error) = self.session.client.delete(&node, None).await {
                tracing::warn!(node, %error, "failed to remove this candidate's node; it expires with the session");
            }
        }
    }

    /// Logs a failed reading, once for each reason. After a session timeout of failures, the leader becomes unknown.
    fn handle_failure(&mut self, error: &Error) {
        let now = BootInstant::now();
        // The failure of a single server doesn't make the leader unknown.
        if now.since(*self.failing_since.get_or_insert(now)) > self.timeout {
            // Mesos: the leader is unknown once the ensemble was unavailable for a session timeout.
            self.publisher.leader(None);
        }
        let text = error.to_string();
        if self.last_warning.as_ref() != Some(&text) {
            let advice = match error {
                Error::NoAuth if self.session.has_credentials() => {
                    "; the user or password in the URL is wrong for its nodes"
                }
                Error::NoAuth => "; its nodes belong to another user: give user and password in the URL",
                _ => "",
            };
            tracing::warn!(ensemble = %self.session.url, "the ZooKeeper ensemble is unavailable: {text}{advice}");
            self.last_warning = Some(text);
        }
    }
}
