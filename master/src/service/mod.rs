//! Service of the master: starts its parts, runs the leader election and the event loop, and stops the parts in order.

mod agent_messages;
mod backup_timer;
mod cluster_servers;
mod event_loop;
mod handle;
mod host_probes;
mod idle_tunnels;
mod launch_log;
mod leader_election;
mod link_reader;
mod link_watch;
mod links;
pub mod mesos_masters;
mod moments;
mod operations;
mod operator_stream;
mod outbox;
mod registrar;
mod registration;
mod registry_claims;
mod registry_format1;
mod registry_grants;
mod registry_maintenance;
mod registry_networks;
mod registry_replicas;
mod registry_roles;
mod registry_secrets;
mod registry_stacks;
pub mod registry_store;
mod registry_vips;
mod registry_volumes;
mod resolutions;
mod server;
mod service_metrics;
pub(crate) mod shared_descriptions;
mod standby_grants;
mod standby_secrets;
mod transfers;
mod tunnels;
mod view_reclaimer;
mod wakeups;
mod whitelist_watch;

use std::sync::Arc;

use background::{JoinSet, Loops};
use futures_util::future::BoxFuture;
use model::MasterId;
use model::random::{uuid_text, uuid_v4};
use rustix::process::{getpriority_process, setpriority_process};
use security::{RequestGuard, ServerTls, await_optional};
use serving::clock;
use serving::metrics::RateLimiter;
use tokio::sync::{oneshot, watch};

pub use cluster_servers::Gateways;
pub use handle::{Handle, LINK_LIMITS, STREAM_LIMITS, Stopped, StreamReceiver, WATCH_LIMITS};
pub use moments::ManualBackups;
pub use operations::OperationBoard;
pub use operator_stream::OperatorStreamItem;
pub use outbox::Limits;
pub use server::limits as server_limits;
pub use service_metrics::ServiceMetrics;
pub use standby_grants::StandbyGrants;
pub(crate) use transfers::seal_target;
pub use transfers::{TransferError, Transfers};
pub use tunnels::{TunnelError, Tunnels};
pub use view_reclaimer::SharedView;

use crate::api::{Api, Drivers};
use crate::config::Config;
use crate::server_info::ServerInfo;
use crate::{Coordination, MasterError, RunningMaster};
use handle::EventSources;
use leader_election::LeaderContext;
use links::AgentAuthenticator;
use server::Server;

/// Difference by which the nice value of the event loop's thread is lower than that of others, if it can't have
/// real-time priority.
const NICE_DIFFERENCE: i32 = 10;

/// Starts a master: binds its port, opens its registry, and contends for leadership.
///
/// The future is boxed so that the master's servers are compiled in this crate, which is optimised for speed, and not in
/// the crate that awaits it.
pub fn start(
    config: Config,
    coordination: Arc<dyn Coordination>,
) -> BoxFuture<'static, Result<RunningMaster, MasterError>> {
    Box::pin(async move {
        let started = clock::now();
        let listen_error =
            |source| MasterError::Listen { address: (config.listen.ip, config.listen.port).into(), source };
        let listener = serving::server::listen(config.listen.ip, config.listen.port).map_err(listen_error)?;
        let address = listener.local_addr().map_err(listen_error)?;

        let tls = config.tls.clone().map(ServerTls::load).transpose()?;
        let guard = Arc::new(RequestGuard::load(&config.guard)?);
        guard.warn_of_listeners(config.listen.ip, config.tls.as_ref());
        registry_secrets::check_keys(&config).map_err(security::GuardError::Secret)?;
        let store = leader_election::open_store(&config).await?;

        let id = MasterId::new(uuid()?);
        let about = Arc::new(ServerInfo::new(config, id.clone(), address, started).await);
        let config = &about.config;
        let (handle, sources) = handle::channel(config);
        let (leading, is_leading) = watch::channel(false);
        let metrics_rate =
            RateLimiter::from_environment().map_err(|why| MasterError::Environment(why.to_string()))?;
        let leader = coordination.leader();
        let agents = AgentAuthenticator::of(config, guard.clone())?;

        let mut loops = Loops::default();
        loops.start_finite("credential reload", agents.watch_files());
        loops.start_finite("agent revocation", agents.watch_links(tls.clone(), &handle));
        let links =
            links::LinkServer::new(handle.clone(), agents, about.clone(), is_leading.clone(), leader.clone());
        loops.start_finite("credential reload", guard.watch_files());
        loops.start_finite(
            "secrets key check",
            standby_secrets::watch_key(about.clone(), is_leading.clone(), handle.service_metrics().clone()),
        );
        loops.start_finite("certificate reload", await_optional(tls.as_ref().map(ServerTls::watch_files)));

        let api = Arc::new(Api::new(
            about.clone(),
            handle.clone(),
            leader,
            is_leading.clone(),
            metrics_rate,
            guard,
        )?);
        let drivers = Arc::new(Drivers::load(api.clone())?);
        loops.start_finite("credential reload", drivers.watch_files());

        let transfers = Transfers { handle: handle.clone(), tunnels: api.tunnels.clone() };
        loops.start("volume operations", operations::run(transfers.clone(), api.operations.clone()));
        loops.start("backup timer", backup_timer::run(transfers, config.backup_target.clone()));
        if let Some(file) = &config.whitelist {
            loops.start("whitelist reload", whitelist_watch::run(file.clone(), handle.clone()));
        }

        let (stop, stopped) = oneshot::channel();
        let service_metrics = handle.service_metrics().clone();
        tracing::info!(%address, master_id=%id, "listening");
        let context = LeaderContext {
            audit: api.audit.clone(),
            gateways: api.gateways.clone(),
            coordination,
            about: about.clone(),
            store,
            handle,
            leading,
        };
        let daemon = background::Daemon::spawn(stop, async move {
            // Moved here, so that the loops stop when this task finishes.
            let _loops = loops;
            let tunnels = api.tunnels.server();
            let serving = Server { api, drivers, links, tunnels };
            Box::pin(supervise(context, sources, listener, tls, serving, stopped)).await
        });

        let advertised = about.address.clone();
        Ok(RunningMaster { address, advertised, id, leading: is_leading, service_metrics, daemon })
    })
}

/// Runs the server beside the leader election and event loop, and stops the server once those have stopped.
async fn supervise(
    context: LeaderContext,
    sources: EventSources,
    listener: tokio::net::TcpListener,
    tls: Option<ServerTls>,
    serving: Server,
    stop: oneshot::Receiver<()>,
) -> Result<(), MasterError> {
    let (end_server, server_ends) = watch::channel(false);
    // If this task is aborted, the set is dropped and aborts the server.
    let mut server = JoinSet::new();
    server.spawn(server::serve(listener, serving, tls, context.about.config.server_limits, server_ends));
    // The event loop stops first. That closes the outboxes, and every peer still gets the messages in them.
    let result = on_own_thread(
        context.about.config.raise_loop_priority,
        leader_election::lead(context, sources, stop),
    )
    .await;
    end_server.send_replace(true);
    while server.join_next().await.is_some() {}
    result
}

/// Runs the event loop on its own thread, with a higher priority than all others if the host allows that. Otherwise the
/// loop would wait for a CPU while many states are encoded or agents send many messages.
async fn on_own_thread(
    raise_priority: Option<fn() -> std::io::Result<()>>,
    work: impl Future<Output = Result<(), MasterError>> + Send + 'static,
) -> Result<(), MasterError> {
    let (done, result) = oneshot::channel();
    let runtime = tokio::runtime::Handle::current();
    let thread = std::thread::Builder::new().name("loop".to_owned()).spawn(move || {
        let lower_nice =
            || getpriority_process(None).and_then(|nice| setpriority_process(None, nice - NICE_DIFFERENCE));
        let raised = raise_priority.is_some_and(|raise| raise().is_ok());
        if !raised && let Err(error) = lower_nice() {
            tracing::debug!(%error, "failed to raise the priority of the event loop");
        }
        // There is no receiver if the master was dropped.
        let _ = done.send(runtime.block_on(work));
    });
    match thread {
        Ok(_) => result.await.unwrap_or(Err(MasterError::Ended("loop"))),
        Err(error) => Err(MasterError::Thread(error)),
    }
}

pub fn uuid() -> Result<String, MasterError> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(|error| MasterError::Random(error.to_string()))?;
    Ok(uuid_text(&uuid_v4(bytes)))
}

fn random() -> Result<u64, MasterError> {
    getrandom::u64().map_err(|error| MasterError::Random(error.to_string()))
}
