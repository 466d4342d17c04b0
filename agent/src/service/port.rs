//! The agent's port: listens, and serves the HTTP API until the agent ends.

use std::net::SocketAddr;
use std::sync::Arc;

use security::{AuthHeader, ClientTls, GuardError, RequestGuard, ServerTls};
use serving::address;
use serving::audit::AuditLog;
use serving::client_limits::ClientLimits;
use serving::metrics::RateLimiter;
use serving::server::{self, ServerLimits};
use tokio::net::TcpListener;
use tokio::sync::oneshot;

use super::executors::{serve_containers, serve_sockets};
use super::master_link::ConnectOptions;
use super::tunnels::Tunnels;
use crate::AgentError;
use crate::api::{AgentContext, Api, Drivers, ServerInfo};
use crate::config::Config;

/// The HTTP API, and what belongs to it.
pub(super) struct OpenedApi {
    /// Serves the port.
    pub(super) serving: Background,
    /// Options of the link to the master, through which the API is served, too.
    pub(super) link_options: ConnectOptions,
    /// Watch certificates and credentials, and serve executors in containers.
    pub(super) helpers: Vec<Background>,
}

/// A task that is aborted when this is dropped.
pub(super) struct Background(pub(super) tokio::task::JoinHandle<()>);

impl Drop for Background {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Binds the address, and returns it with its real port. Completes the configured addresses.
pub(super) fn listen(config: &mut Config) -> Result<(TcpListener, SocketAddr), AgentError> {
    let address = SocketAddr::new(config.ip, config.port);
    let refused = |source| AgentError::Listen { address, source };
    let listener = server::listen(config.ip, config.port).map_err(refused)?;
    let bound = listener.local_addr().map_err(refused)?;
    config.port = bound.port();
    config.advertise_ip.get_or_insert_with(|| address::advertised_ip(bound.ip()));
    config.advertise_port.get_or_insert(bound.port());
    Ok((listener, bound))
}

/// Starts the HTTP API. It ends with `ended`.
pub(super) fn open_api(
    config: &Config,
    listener: TcpListener,
    about: ServerInfo,
    context: AgentContext,
    ended: oneshot::Receiver<()>,
) -> Result<OpenedApi, AgentError> {
    let pace = RateLimiter::from_environment().map_err(AgentError::Environment)?;
    let guard = RequestGuard::load(&config.guard)?;
    guard.warn_of_listeners(config.ip, config.tls.as_ref());
    let tls = config.tls.clone().map(ServerTls::load).transpose()?;
    let mut link_options = link_options(config)?;
    let mut helpers = watch_files(&guard, tls.as_ref(), &link_options);
    let (gateway, sockets) = (context.containers.gateway(), context.containers.executor_sockets());
    let access = context.executor_access.clone();
    helpers.push(Background(tokio::spawn(context.policy.save_changes())));
    let (audit, limits) = (AuditLog::open(&config.audit)?, ClientLimits::new(config.http_rate_limit));
    let api = Arc::new(Api::new(about, context, pace, (guard, audit, limits), Drivers::load(config)?));
    helpers.push(Background(tokio::spawn(api.clone().reconnect_drivers())));
    link_options.tunnels = Some(Tunnels::new(api.clone()));
    if config.ip.is_loopback() {
        let serving = serve_containers(api.clone(), tls.clone(), config.port, gateway);
        helpers.push(Background(tokio::spawn(serving)));
    }
    let serving = serve_sockets(api.clone(), access, tls.clone(), sockets);
    helpers.push(Background(tokio::spawn(serving)));
    Ok(OpenedApi { serving: serve(listener, tls, api, ended), link_options, helpers })
}

fn serve(
    listener: TcpListener,
    tls: Option<ServerTls>,
    api: Arc<Api>,
    ended: oneshot::Receiver<()>,
) -> Background {
    let handler = move |request, connection| {
        api.handle_on_port(request, connection, |api, request, connection| async move {
            api.handle(request, connection, None).await
        })
    };
    let ended = async {
        // A dropped sender also means that the agent has ended.
        let _ = ended.await;
    };
    Background(tokio::spawn(server::serve(listener, tls, ServerLimits::default(), handler, ended)))
}

/// Loads TLS and credentials for the link to the master.
fn link_options(config: &Config) -> Result<ConnectOptions, AgentError> {
    let tls = config.tls.clone().map(ClientTls::load).transpose()?;
    let login = config.credential.clone().map(|path| AuthHeader::of_credential("credential", path));
    let login = login.transpose().map_err(GuardError::Secret)?;
    if login.is_some() && tls.is_none() {
        tracing::warn!("--credential without --ssl_enabled: the secret is sent to the master in plain text");
    }
    Ok(ConnectOptions { tls, login, spread: config.registration_backoff, tunnels: None })
}

/// Reloads certificates and credentials when their files change.
fn watch_files(
    guard: &RequestGuard,
    port: Option<&ServerTls>,
    link_options: &ConnectOptions,
) -> Vec<Background> {
    let port = port.map(|tls| tokio::spawn(tls.watch_files()));
    let link = link_options.tls.as_ref().map(|tls| tokio::spawn(tls.watch_files()));
    let login = link_options.login.as_ref().map(|login| tokio::spawn(login.watch_files()));
    let all = [Some(tokio::spawn(guard.watch_files())), port, link, login];
    all.into_iter().flatten().map(Background).collect()
}
