//! How a server's components reach the ensemble, and the copy of the embedded stores into it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ::ensemble::{EnsembleStatus, EnsembleTls, Tunnel, status_of};
use cluster::{ClusterView, Ensemble, EnsembleMember, Handle, KeyFile, Keys, Storage};
use coordination::store::replace_contents;
use coordination::{FencedStore as _, HostPort, Session, ZooKeeperStore, ZooKeeperUrl};
use tokio::time::sleep;

use super::super::stores::{Component, Files, SESSION_TIMEOUT};
use super::{EnsembleError, Options, RetryLog, membership, plan};

/// The cluster's node in its own ensemble.
pub const ROOT: &str = "/tepui";
/// Interval between checks whether a new ensemble serves.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Pause after a failed copy. Each attempt interrupts the control plane.
const RETRY_PAUSE: Duration = Duration::from_secs(30);

/// The cluster's `user:password` in ZooKeeper.
pub fn credentials(keys: &Keys) -> String {
    format!("tepui:{}", keys.get(KeyFile::ZooKeeper))
}

/// Access to the cluster's ensemble. It is unconnected until [`Manager`](super::Manager) has started. Cheap to clone.
#[derive(Clone, Default)]
pub struct Access(Arc<OnceLock<Arc<Shared>>>);

pub(super) struct Shared {
    pub(super) handle: Handle,
    pub(super) options: Options,
    pub(super) tls: EnsembleTls,
    /// One for each position in the list of members.
    tunnels: Vec<Tunnel>,
    credentials: String,
    has_copy_failed: AtomicBool,
}

impl Access {
    /// Issues this server's ensemble certificate and opens a loopback tunnel for each member. All clones share the result.
    pub(super) fn connect(&self, handle: Handle, options: Options) -> Result<Arc<Shared>, EnsembleError> {
        let keys = Keys::read(handle.layout())?;
        let directory = handle.layout().ensemble().join("tls");
        let tls = EnsembleTls::issue(&directory, keys.ensemble_key(), handle.address())?;
        let open_tunnel = |position: usize| {
            let view = handle.view();
            let port = handle.ports().zookeeper;
            Tunnel::open(tls.clone(), move || {
                let address = plan::members(&view.borrow().storage).get(position)?.address;
                Some(HostPort { host: address.to_string(), port })
            })
        };
        let tunnels =
            (0..plan::SIZE).map(open_tunnel).collect::<Result<_, _>>().map_err(EnsembleError::Tunnel)?;
        let credentials = credentials(&keys);
        let shared =
            Shared { handle, options, tls, tunnels, credentials, has_copy_failed: AtomicBool::new(false) };
        Ok(self.0.get_or_init(|| Arc::new(shared)).clone())
    }

    /// The URL of a component's election and store, with the password; none while the cluster has no ensemble. It stays
    /// valid when members are replaced, but only in this process.
    pub fn url_text(&self, component: Component) -> Option<String> {
        let shared = self.0.get()?;
        shared.url_text(shared.view().storage.ensemble()?, component)
    }

    pub fn url(&self, component: Component) -> Option<ZooKeeperUrl> {
        self.url_text(component)?.parse().ok()
    }

    /// Whether the servers run the ensemble, so that its URL has the loopback ports of tunnels.
    pub fn is_tunnelled(&self) -> bool {
        self.0
            .get()
            .is_some_and(|shared| matches!(shared.view().storage.ensemble(), Some(Ensemble::Own { .. })))
    }

    /// Probes all members; none unless the servers run the ensemble.
    pub async fn status(&self) -> Option<EnsembleStatus> {
        let shared = self.0.get()?;
        let members = membership(plan::members(&shared.view().storage), shared.handle.ports());
        if members.servers.is_empty() {
            return None;
        }
        Some(status_of(&members, &shared.tls).await)
    }

    /// Waits until this server should stop its components and call [`Access::copy_stores`]. Cancel-safe.
    pub async fn move_is_due(&self) {
        let Some(shared) = self.0.get() else { return std::future::pending().await };
        if shared.has_copy_failed.load(Ordering::Relaxed) {
            sleep(RETRY_PAUSE).await;
        }
        let mut log = RetryLog::default();
        loop {
            let is_ready = Box::pin(shared.is_ready()).await;
            log.record("prepare the move to ZooKeeper", &is_ready);
            if is_ready.is_ok_and(|is_ready| is_ready) {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Copies all embedded stores to ZooKeeper, and leaves their records in the files. Can be repeated until the view
    /// says that the move is complete.
    pub async fn copy_stores(&self, files: &Files) -> Result<(), EnsembleError> {
        let shared = self.0.get().ok_or(EnsembleError::Cancelled)?;
        let copied = Box::pin(shared.copy_stores(files)).await;
        shared.has_copy_failed.store(copied.is_err(), Ordering::Relaxed);
        copied
    }
}

impl Shared {
    fn view(&self) -> ClusterView {
        self.handle.view().borrow().clone()
    }

    /// The URL of a component's node in `ensemble`. An external ensemble gets one line for each set of credentials.
    fn url_text(&self, ensemble: &Ensemble, component: Component) -> Option<String> {
        let name = component.name();
        let Ensemble::External { url } = ensemble else {
            let servers: Vec<_> = self.tunnels.iter().map(|tunnel| tunnel.address().to_string()).collect();
            return Some(format!("zk://{}@{}{ROOT}/{name}", self.credentials, servers.join(",")));
        };
        let url = self.options.given_for(url).cloned().or_else(|| url.parse().ok())?;
        // The credentials in `--zk` may be needed to create the nodes. The cluster's credentials give all servers access.
        let logins = [&self.credentials].into_iter().chain(url.logins());
        Some(logins.map(|login| format!("zk://{login}@{}{}/{name}\n", url.servers(), url.path())).collect())
    }

    /// Whether each of these members is part of a quorum.
    pub(super) async fn are_serving(&self, members: &[EnsembleMember]) -> bool {
        let status = status_of(&membership(members, self.handle.ports()), &self.tls).await;
        status.servers.iter().all(|server| matches!(server.state, "leader" | "follower"))
    }

    /// The ensemble that this server is to copy its stores to.
    fn target<'v>(&self, view: &'v ClusterView) -> Option<&'v Ensemble> {
        match &view.storage {
            Storage::Moving { from, to } if *from == self.handle.address() => Some(to),
            _ => None,
        }
    }

    /// Whether this server can copy its stores to the target ensemble now. Fails if the target holds foreign records.
    async fn is_ready(&self) -> Result<bool, EnsembleError> {
        let view = self.view();
        // All members must serve, or the cluster would depend on two servers instead of one.
        if self.target(&view).is_none() || !self.are_serving(plan::members(&view.storage)).await {
            return Ok(false);
        }
        self.check_target(&view).await.map(|()| true)
    }

    async fn open_target(
        &self,
        view: &ClusterView,
        component: Component,
    ) -> Result<ZooKeeperStore, EnsembleError> {
        let url = self.target(view).and_then(|ensemble| self.url_text(ensemble, component)?.parse().ok());
        let session = Session::open(&url.ok_or(EnsembleError::Cancelled)?, SESSION_TIMEOUT).await?;
        Ok(ZooKeeperStore::new(session, &component.node()))
    }

    /// Refuses to overwrite anything but an earlier attempt of this move. The cluster's store shows whose records these
    /// are, because it is copied first.
    async fn check_target(&self, view: &ClusterView) -> Result<(), EnsembleError> {
        for component in Component::ALL {
            let mut store = self.open_target(view, component).await?;
            let records = store.read().await?.unwrap_or_default().records;
            if records.is_empty() {
                continue;
            }
            // An attempt may have recorded the end of the move without publishing it.
            let is_attempt = |stored: ClusterView| {
                stored.id == view.id
                    && stored.generation == view.generation
                    && stored.version <= view.version + 1
            };
            if component == Component::Cluster && cluster::stored_view(&records).is_some_and(is_attempt) {
                return Ok(());
            }
            return Err(EnsembleError::Occupied(format!("{} in ZooKeeper", store.root())));
        }
        Ok(())
    }

    async fn copy_stores(&self, files: &Files) -> Result<(), EnsembleError> {
        let view = self.view();
        self.check_target(&view).await?;
        for component in Component::ALL {
            // Taking over fences off late writes of the stopped component.
            let contents = files.share(component).lead(0).await?;
            let records = contents.records.len();
            replace_contents(&mut self.open_target(&view, component).await?, contents).await?;
            tracing::info!(store = component.name(), records, "copied a store to ZooKeeper");
        }
        Ok(())
    }
}
