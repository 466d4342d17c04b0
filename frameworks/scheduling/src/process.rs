//! A scheduler as a process: it serves its API, takes part in the leader election, and leads if elected.

use std::fmt;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;

use axum::Router;
use background::JoinSet;
use coordination::{
    CandidateInfo, FileStore, HostPort, Leader, LeaderContender, LeaderDetector, Standalone, StoreGuard,
    ZooKeeper,
};
use http::HeaderName;
use sdk::grants::GrantsCopy;
use serde_json::json;
use serving::HttpServer;
use serving::responses::Encoders;
use tokio::sync::{oneshot, watch};

use crate::change_log::log_change;
use crate::handover::{Handover, MasterProbe, answer_survey};
use crate::leader::{LeaderContext, lead};
use crate::leader_proxy::LeaderProxy;
use crate::{
    ApiContext, Event, LeadershipHandle, LeadershipState, MasterClient, Permissions, SchedulerError, Service,
    ServiceConfig,
};

/// Maximum number of large responses that are built in parallel. Each can take a lot of memory.
const MAX_ENCODERS: usize = 4;

/// Informs the logic of this process, if it leads, that the cluster is shutting down.
type EndOfCluster = Box<dyn Fn() -> Pin<Box<dyn Future<Output = ()> + Send>> + Send + Sync>;

/// A running scheduler. Dropping it stops it immediately, [`SchedulerProcess::stop`] cleanly. The framework's tasks
/// keep running.
pub struct SchedulerProcess {
    server: HttpServer,
    cluster_ends: EndOfCluster,
    stop: oneshot::Sender<()>,
    leading: JoinSet<Result<(), SchedulerError>>,
    _probing: background::Loops,
}

impl fmt::Debug for SchedulerProcess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SchedulerProcess").field("server", &self.server).finish_non_exhaustive()
    }
}

impl SchedulerProcess {
    /// Starts a scheduler. When this returns, its address is bound; it answers requests as soon as a leader is elected.
    pub async fn start<S: Service>(
        config: &ServiceConfig,
        service: S,
        router: impl FnOnce(ApiContext<S::Handle>) -> Router + Send,
    ) -> Result<SchedulerProcess, SchedulerError> {
        let (contender, leader) = election(config, S::NAME);
        let (state, current_state) = watch::channel(LeadershipState::Standby);
        let detector = config.master.detector(config.zk_session_timeout);
        let leadership = LeadershipHandle::new(current_state.clone(), leader);
        let grants = GrantsCopy::default();

        let master = MasterClient { client: config.client.clone(), leader: detector.leader() };
        let probe = Arc::new(MasterProbe::default());
        let mut probing = background::Loops::default();
        probing.start_finite("master probe", probe.clone().run(master.clone()));

        let requires_authentication = config.http.guard.protects(config.http.realm);
        let via =
            HeaderName::try_from(format!("x-{}-via", S::NAME)).expect("scheduler names are lower-case words");
        let api = ApiContext {
            store: S::NAME,
            leadership: leadership.clone(),
            permissions: Permissions { grants: grants.clone(), requires_authentication },
            master: master.clone(),
            proxy: LeaderProxy { client: config.client.clone(), via },
            encoders: Encoders::new(MAX_ENCODERS),
        };

        let router = config.console.clone().unwrap_or_default().merge(router(api));
        let router = router.layer(axum::middleware::from_fn_with_state(probe, answer_survey));
        let router = router.layer(axum::middleware::from_fn(log_change));
        let copy = grants.clone();
        let policy = move || copy.current_access_policy().unwrap_or_default();
        let server = HttpServer::start_with_policy(config.http.clone(), router, policy)?;
        let local_address = own_address(config, server.address());
        leadership.set_own_address(local_address.clone());
        tracing::info!(address = %server.address(), master = %config.master, "listening");

        let context = LeaderContext {
            service,
            client: config.client.clone(),
            grants,
            candidate: candidate(local_address.clone()),
            handover: Handover {
                master,
                own_address: local_address,
                session_timeout: config.zk_session_timeout,
            },
            store: open_store::<S>(config).await?,
            detector,
            contender,
            state,
        };
        let (stop, stopped) = oneshot::channel();
        let mut leading = JoinSet::new();
        leading.spawn(lead(context, stopped));

        let cluster_ends: EndOfCluster = Box::new(move || {
            let state = current_state.borrow().clone();
            Box::pin(async move {
                if let LeadershipState::Leading(leader) = state {
                    S::event_loop(&leader).send_event(Event::ClusterEnds).await;
                }
            })
        });
        Ok(SchedulerProcess { server, cluster_ends, stop, leading, _probing: probing })
    }

    pub fn address(&self) -> SocketAddr {
        self.server.address()
    }

    /// Waits until the scheduler fails, and returns the error.
    pub async fn ended(&mut self) -> Result<(), SchedulerError> {
        match self.leading.join_next().await {
            Some(Ok(result)) => result,
            _ => Err(SchedulerError::Stopped("scheduler")),
        }
    }

    /// Informs the scheduler that the whole cluster is shutting down: it stops launching, but still records terminal
    /// statuses. The next start launches the tasks again.
    pub async fn cluster_ends(&self) {
        (self.cluster_ends)().await;
    }

    /// Stops the scheduler: another process can lead at once, and running requests have some seconds to finish. Returns
    /// the error if it had failed before.
    pub async fn stop(mut self) -> Result<(), SchedulerError> {
        // The leader task may have stopped already.
        let _ = self.stop.send(());
        let ended = match self.leading.join_next().await {
            Some(Ok(result)) => result,
            _ => Ok(()),
        };
        self.server.stop().await;
        ended
    }
}

/// Joins the leader election, and watches for the current leader.
fn election(
    config: &ServiceConfig,
    store: &str,
) -> (Arc<dyn LeaderContender>, watch::Receiver<Option<Leader>>) {
    match config.zk.clone() {
        None => {
            let alone = Arc::new(Standalone::new());
            let leader = alone.leader();
            (alone, leader)
        }
        Some(url) => {
            let guard =
                StoreGuard::new(store, config.store_expectation.clone(), serving::problems::set_empty_store);
            let ensemble = Arc::new(ZooKeeper::start_guarded(url, config.zk_session_timeout, Some(guard)));
            let leader = ensemble.leader();
            (ensemble, leader)
        }
    }
}

/// The address of this process for clients and other processes.
fn own_address(config: &ServiceConfig, bound: SocketAddr) -> Leader {
    let ip = serving::address::advertised_ip(bound.ip()).to_string();
    let hostname = config.hostname.clone().unwrap_or_else(|| ip.clone());
    Leader { address: HostPort { host: ip, port: bound.port() }, hostname }
}

/// The entry for the leader election, in the same form as a master's.
fn candidate(local_address: Leader) -> CandidateInfo {
    let Leader { address: HostPort { host, port }, hostname } = &local_address;
    let address = json!({"hostname": hostname, "ip": host, "port": port});
    let info = json!({"address": address, "hostname": hostname, "port": port}).to_string();
    CandidateInfo { leader: local_address, info }
}

/// Opens the store of a process without ZooKeeper. With ZooKeeper, the records are stored there instead.
async fn open_store<S: Service>(config: &ServiceConfig) -> Result<Option<FileStore>, SchedulerError> {
    if let Some(file) = &config.open_store {
        return Ok(Some(file.share()));
    }
    if config.zk.is_some() {
        return Ok(None);
    }
    let Some(directory) = &config.work_dir else { return Ok(None) };
    let file = directory.join(format!("{}.redb", S::NAME));
    let opened = background::spawn_blocking(move || FileStore::open(&file)).await;
    Ok(Some(opened.map_err(|_| SchedulerError::Stopped("opening of the records"))??))
}
