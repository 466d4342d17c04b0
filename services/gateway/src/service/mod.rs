//! Starts and stops the gateway: its ports, its view of the cluster, and its proxies.

mod traffic;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::available_parallelism;
use std::time::{Duration, Instant};

use background::{JoinSet, Loops};
use discovery::{DirectoryWatch, Masters};
use http::Request;
use sdk::grants::GrantsCopy;
use security::credentials::SecretError;
use security::{AuthHeader, ClientTls, RequestGuard, ServerTls, TlsSettings, TokenKey, await_optional};
use serving::ServerError;
use serving::address::advertised_ip;
use serving::server::{
    Clients, ConnectionHandle, RequestBody, ServerLimits, Workers, listen_for_browsers, serve_on,
};
use tokio::sync::oneshot;

use crate::config::Config;
use crate::ingress::{
    ChallengeRelay, HoldSources, Ingress, IngressError, MarathonAddress, NameSources, report_lost_master,
};
use crate::metrics::Metrics;
use crate::operators::{Operators, Parts};
use crate::proxy::{ProxySettings, ReverseProxy};

/// Interval at which the master is asked for VIPs.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum connections on the operators' port.
const MAX_CONNECTIONS: usize = 10_000;
/// Timeout for masters and schedulers. Some calls wait until a container exits.
const CALL_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// Why the gateway failed to start or has stopped.
#[derive(Debug, thiserror::Error)]
pub enum GatewayError {
    /// Its port for operators can't be opened.
    #[error(transparent)]
    Server(#[from] ServerError),
    /// The key of its tokens can't be used.
    #[error(transparent)]
    Secret(#[from] SecretError),
    #[error("can't start threads for connections")]
    Threads(#[source] io::Error),
    #[error(transparent)]
    Ingress(#[from] IngressError),
    /// A background task exited unexpectedly.
    #[error("a component of the gateway stopped unexpectedly; restart this process")]
    Ended,
}

/// A running gateway. Dropping it stops it at once.
#[derive(Debug)]
pub struct Gateway {
    address: SocketAddr,
    /// Dropping it closes the operators' port.
    end: oneshot::Sender<()>,
    server: JoinSet<()>,
    ingress: Option<Ingress>,
    _directory: Arc<DirectoryWatch>,
    _loops: Loops,
}

impl Gateway {
    /// Starts a gateway within a tokio runtime. When this returns, its ports are open. Until a master has sent its state,
    /// requests for masters and apps are answered with 503.
    pub fn start(mut config: Config) -> Result<Gateway, GatewayError> {
        let workers =
            Workers::start(available_parallelism().map_or(2, usize::from)).map_err(GatewayError::Threads)?;
        let mut tls = config.tls.clone().map(ServerTls::load).transpose().map_err(ServerError::from)?;
        let guard = Arc::new(RequestGuard::load(&config.guard).map_err(ServerError::from)?);
        warn_of_passwords(&config, &guard);
        let tokens = match &config.token_key {
            Some(path) => TokenKey::of_file("token_key", path)?,
            None => TokenKey::random()?,
        };

        let refused = |source| ServerError::Listen { address: (config.ip, config.port).into(), source };
        let listener = listen_for_browsers(config.ip, config.port).map_err(refused)?;
        let address = listener.local_addr().map_err(refused)?;

        let client_tls = config.tls.clone().map(ClientTls::load).transpose().map_err(ServerError::from)?;
        let mut loops = watch_files(&config, &guard, tls.as_ref(), client_tls.as_ref());
        let masters = match &config.cluster_server {
            Some(server) => {
                Masters::Detected { leader: server.masters.leader(), detector: server.masters.clone() }
            }
            None => Masters::detected(&config.master),
        };

        let grants = GrantsCopy::default();
        let grants_copy = grants.clone();
        let stored = config.cluster_server.as_ref().and_then(|server| server.stored_grants.clone());
        let access_record = move || {
            grants_copy.current_access_policy().ok().map(|policy| policy.grants).or_else(|| stored.clone())
        };
        guard.authenticator().follow_record(access_record);

        let mut relay = None;
        if let Masters::Detected { leader, .. } = &masters {
            relay = Some(ChallengeRelay { client: config.client.clone(), leader: leader.clone() });
            let following = grants.clone().follow(config.client.clone(), leader.clone());
            loops.start("copy of the grants", following);
        }

        let directory = Arc::new(DirectoryWatch::start(
            masters,
            config.client.clone(),
            REFRESH_INTERVAL,
            config.state_file.clone(),
        ));

        let [servers, services, apps] = start_proxies(&config, &workers, client_tls)?;
        let mut proxies = vec![("servers", servers.clone()), ("services", services.clone())];
        let mut ingress = None;
        if let Some(settings) = config.ingress.take() {
            proxies.push(("apps", apps.clone()));
            let group = settings.group.clone();
            let holds = hold_sources(&config);
            let started = Ingress::start(settings, apps, relay.clone(), directory.directory(), holds)?;
            follow_names(&config, &started, group, relay.as_ref(), &mut loops);
            if let Some(relay) = relay.clone() {
                follow_leader(&started, advertised_address(&config, address), relay, &grants, &mut loops);
            }
            if let Some(certificates) = started.console_certificates.clone() {
                tls = tls.map(|tls| tls.preferring(certificates));
            }
            loops.start("gateway's master check", report_lost_master(directory.clone()));
            ingress = Some(started);
        }
        loops.start_finite("traffic reports", report_traffic(&config, address, ingress.as_ref(), relay));

        let metrics = Metrics {
            started: Instant::now(),
            directory: directory.clone(),
            proxies,
            ingress: ingress.as_ref().map(|ingress| ingress.metrics.clone()),
        };
        let parts = Parts {
            guard,
            tokens,
            audit: serving::audit::AuditLog::open(&config.audit).map_err(ServerError::from)?,
            grants,
            directory: directory.directory(),
            servers,
            services,
            metrics,
            route_checker: ingress.as_ref().map(|ingress| ingress.route_checker.clone()),
            address: advertised_address(&config, address).ip().to_string(),
        };
        let operators = Arc::new(Operators::new(config, parts));

        // Boxed: otherwise idle connections would reserve memory for the future of a request.
        let handler = move |request: Request<RequestBody>, connection: ConnectionHandle| {
            let operators = operators.clone();
            let finish = crate::omit_body_for_head(&request);
            Box::pin(async move { finish(operators.handle(request, &connection).await) })
        };
        let limits = ServerLimits {
            connections: MAX_CONNECTIONS,
            clients: Clients::Browsers,
            ..ServerLimits::default()
        };

        let (end, ended) = oneshot::channel::<()>();
        let mut server = JoinSet::new();
        server.spawn(serve_on(workers, listener, tls, limits, handler, async { _ = ended.await }));
        tracing::info!(%address, "listening");
        Ok(Gateway { address, end, server, ingress, _directory: directory, _loops: loops })
    }

    /// Address for operators, with the actual port.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Ingress addresses, for HTTP and HTTPS.
    pub fn ingress_addresses(&self) -> [Option<SocketAddr>; 2] {
        self.ingress.as_ref().map(Ingress::addresses).unwrap_or_default()
    }

    /// Waits until a background task fails. Returns the reason.
    pub async fn ended(&mut self) -> GatewayError {
        let ingress = async {
            match &mut self.ingress {
                Some(ingress) => ingress.ended().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = ingress => {}
            _ = self.server.join_next() => {}
        }
        GatewayError::Ended
    }

    /// The first part of [`Gateway::stop`], during which all ports keep serving.
    pub async fn drain(&mut self) {
        if let Some(ingress) = &mut self.ingress {
            ingress.drain().await;
        }
    }

    /// Stops the gateway. In-flight ingress requests get `--ingress_drain_timeout` to finish.
    pub async fn stop(mut self) {
        drop(self.end);
        if let Some(ingress) = self.ingress {
            ingress.stop().await;
        }
        while self.server.join_next().await.is_some() {}
    }
}

/// A server is known by its address in the cluster, which need not be that of the default route.
fn advertised_address(config: &Config, bound: SocketAddr) -> SocketAddr {
    let server = config.cluster_server.as_ref();
    SocketAddr::new(
        server.map_or_else(|| advertised_ip(bound.ip()), |server| server.service.ip()),
        bound.port(),
    )
}

/// The task that reports the requests of apps. The master also expects reports from servers without an ingress.
fn report_traffic(
    config: &Config,
    address: SocketAddr,
    ingress: Option<&Ingress>,
    relay: Option<ChallengeRelay>,
) -> impl Future<Output = ()> + use<> {
    let is_expected = ingress.is_some() || config.cluster_server.is_some();
    let gateway = advertised_address(config, address);
    let outcomes = ingress.map(|ingress| ingress.metrics.outcomes.clone()).unwrap_or_default();
    async move {
        if is_expected && let Some(ChallengeRelay { client, leader }) = relay {
            traffic::report(gateway, outcomes, client, leader).await;
        }
    }
}

/// Starts the tasks that announce the ingress to the leading master, and carry out its drains.
fn follow_leader(
    ingress: &Ingress,
    address: SocketAddr,
    ChallengeRelay { client, leader }: ChallengeRelay,
    grants: &GrantsCopy,
    loops: &mut Loops,
) {
    if let Some(drains) = ingress.request_drains.clone() {
        loops.start("request drains", drains.follow(address, client.clone(), leader.clone()));
    }
    loops.start("ingress announcement", ingress.listeners.clone().announce(client, leader, grants.clone()));
}

/// Starts the tasks that poll for host names without a route.
fn follow_names(
    config: &Config,
    ingress: &Ingress,
    group: String,
    relay: Option<&ChallengeRelay>,
    loops: &mut Loops,
) {
    if let Some(marathon) = marathon_address(config) {
        loops.start(
            "stopped host names",
            ingress.stopped_hosts.clone().follow(config.client.clone(), marathon, group),
        );
    }
    if let Some(relay) = relay {
        let sources = NameSources {
            client: config.client.clone(),
            leader: relay.leader.clone(),
            marathon: marathon_address(config),
            server_names: config.server_names.clone(),
            file: config.state_file.as_ref().map(|file| file.with_added_extension("reserved")),
        };
        loops.start_finite("reserved host names", sources.follow(ingress.default_router.clone()));
    }
}

fn hold_sources(config: &Config) -> HoldSources {
    HoldSources {
        marathon: marathon_address(config).map(|address| (config.client.clone(), address)),
        file: config.state_file.as_ref().map(|file| file.with_added_extension("holds")),
    }
}

fn marathon_address(config: &Config) -> Option<MarathonAddress> {
    let Some(server) = &config.cluster_server else {
        return Some(MarathonAddress::Fixed(config.marathon.as_ref()?.address.clone()));
    };
    Some(MarathonAddress::WithMaster { leader: server.masters.leader(), port: server.marathon_port })
}

/// Creates the proxies for masters and schedulers, for services, and for ingress.
fn start_proxies(
    config: &Config,
    workers: &Workers,
    tls: Option<ClientTls>,
) -> Result<[ReverseProxy; 3], ServerError> {
    let apps = ProxySettings {
        workers: workers.clone(),
        // Apps may have any certificate, since they get no cluster credentials.
        tls: Some(ClientTls::unverified()?),
        response_timeout: config.response_timeout,
        trusted_proxies: config.trusted_proxies.clone(),
        ..ProxySettings::default()
    };
    let servers = ProxySettings { tls, keeps_host: false, response_timeout: CALL_TIMEOUT, ..apps.clone() };
    Ok([servers, apps.clone(), apps].map(ReverseProxy::new))
}

/// Reloads certificates and credentials when their files change.
fn watch_files(
    config: &Config,
    guard: &RequestGuard,
    tls: Option<&ServerTls>,
    client_tls: Option<&ClientTls>,
) -> Loops {
    let mut loops = Loops::default();
    loops.start_finite("credential reload", guard.watch_files());
    loops.start_finite("certificate reload", config.client.follow_files());
    loops.start_finite("certificate reload", await_optional(tls.map(ServerTls::watch_files)));
    loops.start_finite("certificate reload", await_optional(client_tls.map(ClientTls::watch_files)));
    loops.start_finite(
        "credential reload",
        await_optional(config.login.as_ref().map(AuthHeader::watch_files)),
    );
    loops
}

/// Warns if the masters' passwords reach this gateway unencrypted. The guard does the same for those in a
/// credentials file.
fn warn_of_passwords(config: &Config, guard: &RequestGuard) {
    guard.warn_of_listeners(config.ip, config.tls.as_ref());
    let is_private =
        config.ip.is_loopback() || config.tls.as_ref().is_some_and(TlsSettings::is_encryption_required);
    if config.needs_login && !config.guard.has_logins() && !is_private {
        tracing::warn!(
            "users send their passwords to {} unencrypted; turn on TLS (--ssl_enabled, without --ssl_support_downgrade)",
            config.ip
        );
    }
}
