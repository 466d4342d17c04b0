//! The agent's port: listens, and serves the HTTP API until the agent stops.

use std::net::SocketAddr;
use std::sync::Arc;

use background::{JoinSet, Loops};
use security::{AuthHeader, ClientTls, GuardError, RequestGuard, ServerTls};
use serving::address;
use serving::server::{self, ServerLimits};
use tokio::net::TcpListener;
use tokio::sync::oneshot;

use super::context::AgentContext;
use super::executors::{serve_containers, serve_sockets};
use super::master_link::ConnectOptions;
use super::tunnels::Tunnels;
use crate::AgentError;
use crate::api::{Api, ServerInfo};
use crate::config::Config;

pub(super) struct OpenedApi {
    pub(super) server: HttpServer,
    /// Options of the link to the master, through which the API is served, too.
    pub(super) link_options: ConnectOptions,
    /// Watch certificates and credentials, and serve executors in containers.
    pub(super) helpers: Loops,
}

/// The task that serves the agent's port. Dropping it stops the server at once.
pub(super) struct HttpServer {
    task: JoinSet<()>,
    stop: oneshot::Sender<()>,
}

impl HttpServer {
    /// Signals the server to stop, by dropping the sender, and waits for its task.
    pub(super) async fn stop(mut self) {
        drop(self.stop);
        self.task.join_next().await;
    }
}

/// Binds the address, and returns it with its real port. Completes the configured addresses.
pub(super) fn listen(config: &mut Config) -> Result<(TcpListener, SocketAddr), AgentError> {
    let address = SocketAddr::new(config.listen.ip, config.listen.port);
    let refused = |source| AgentError::Listen { address, source };
    let listener = server::listen(config.listen.ip, config.listen.port).map_err(refused)?;
    let bound = listener.local_addr().map_err(refused)?;
    config.listen.port = bound.port();
    config.listen.advertise_ip.get_or_insert_with(|| address::advertised_ip(bound.ip()));
    config.listen.advertise_port.get_or_insert(bound.port());
    Ok((listener, bound))
}

/// Loads credentials and TLS, creates the API, and starts serving it with its background tasks.
pub(super) fn open_api(
    config: &Config,
    listener: TcpListener,
    about: ServerInfo,
    context: AgentContext,
) -> Result<OpenedApi, AgentError> {
    let guard = RequestGuard::load(&config.guard)?;
    let policy = context.policy.clone();
    guard.authenticator().follow_record(move || Some(policy.now().grants));
    guard.warn_of_listeners(config.listen.ip, config.tls.as_ref());

    let tls = config.tls.clone().map(ServerTls::load).transpose()?;
    let mut link_options = link_options(config)?;
    link_options.tracker = context.image_sharing.as_ref().map(|sharing| sharing.tracker.clone());
    let mut helpers = watch_files(&guard, tls.as_ref(), &link_options);

    let network = context.containers.network().cloned();
    let access = context.executor_access.clone();
    helpers.start_finite("copy of the grants", context.policy.save_changes());
    let api = Arc::new(Api::new(config, about, context, guard)?);
    helpers.start_finite("executor drivers", api.clone().reconnect_drivers());
    helpers.start("usage history", api.clone().record_usage());
    link_options.tunnels = Some(Tunnels::new(api.clone()));

    if let Some(network) = network {
        if config.listen.ip.is_loopback() {
            let serving = serve_containers(api.clone(), tls.clone(), config.listen.port, network.gateway());
            helpers.start_finite("executor API", serving);
        }
        let serving = serve_sockets(api.clone(), access, tls.clone(), network.executor_sockets());
        helpers.start_finite("executor API", serving);
    }

    Ok(OpenedApi { server: serve(listener, tls, api), link_options, helpers })
}

fn serve(listener: TcpListener, tls: Option<ServerTls>, api: Arc<Api>) -> HttpServer {
    let handler = move |request, connection| {
        api.handle_on_port(request, connection, |api, request, connection| async move {
            api.handle(request, connection, None).await
        })
    };
    let (stop, stopped) = oneshot::channel();
    let stopped = async { drop(stopped.await) };
    let mut task = JoinSet::new();
    task.spawn(server::serve(listener, tls, ServerLimits::default(), handler, stopped));
    HttpServer { task, stop }
}

/// Loads TLS and credentials for the link to the master.
fn link_options(config: &Config) -> Result<ConnectOptions, AgentError> {
    let tls = config.tls.clone().map(ClientTls::load).transpose()?;
    let auth_header = config.credential.clone().map(|path| AuthHeader::of_credential("credential", path));
    let auth_header = auth_header.transpose().map_err(GuardError::Secret)?;
    if auth_header.is_some() && tls.is_none() {
        tracing::warn!("--credential without --ssl_enabled: the secret is sent to the master in plain text");
    }
    Ok(ConnectOptions {
        tls,
        auth_header,
        spread: config.registration_backoff,
        tunnels: None,
        tracker: None,
        prepuller: None,
        volumes: None,
    })
}

/// Reloads certificates and credentials when their files change.
fn watch_files(guard: &RequestGuard, server_tls: Option<&ServerTls>, link_options: &ConnectOptions) -> Loops {
    let mut loops = Loops::default();
    loops.start_finite("credential reload", guard.watch_files());
    if let Some(header) = &link_options.auth_header {
        loops.start_finite("credential reload", header.watch_files());
    }
    if let Some(tls) = server_tls {
        loops.start_finite("certificate reload", tls.watch_files());
    }
    if let Some(tls) = &link_options.tls {
        loops.start_finite("certificate reload", tls.watch_files());
    }
    loops
}
