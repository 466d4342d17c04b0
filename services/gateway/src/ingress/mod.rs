//! Ingress: requests reach apps by host name and path.
//!
//! ```text
//!   live view ──▶ routes (labels of tasks ──▶ routing table) ──┐
//!                                                              ▼
//!   clients ───▶ certificates (TLS) ──▶ handler ──▶ instances ──▶ proxy ──▶ apps
//!                     ▲
//!   ACME server ──▶ acme
//! ```
//!
//! The labels are those of marathon-lb and Traefik ([`labels`]). An instance that is unhealthy or being killed gets
//! no new requests, but finishes those in flight. While an app has no instance, its requests may wait ([`waiting`]).

mod acme;
mod announce;
mod certificates;
mod compression;
mod cors;
mod default_route;
mod fair_queue;
mod flags;
mod forwarding;
mod handler;
#[cfg(test)]
mod handover_tests;
mod instances;
mod load;
mod login;
#[cfg(test)]
mod middleware_tests;
mod middlewares;
pub(crate) mod outcomes;
mod problems;
#[cfg(test)]
mod protocol_tests;
mod request_drains;
mod route_check;
mod routes;
mod servers;
mod settings;
pub mod sockets;
mod sticky;
mod stopped;
mod tcp;
#[cfg(test)]
mod tests;
mod waiting;
#[cfg(test)]
mod waiting_tests;
mod wanted;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use background::JoinSet;
use discovery::Directory;
use instant_acme::ChallengeType;
use routing::labels;
use rustls::server::ResolvesServerCert;
use security::ServerTls;
use serving::metrics::{Descriptions, Snapshot};
use serving::server::ProxyProtocol;
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::proxy::ReverseProxy;
use acme::{AcmeClient, AcmeSettings, Challenges};
use certificates::{CertificateStore, ConsoleCertificates, DirError, Issuer, server_config};
use compression::Compressor;
use default_route::DefaultRouter;
use handler::{Counters, Handler};
use middlewares::Middlewares;
use outcomes::{AccessLog, Monitor, Outcomes};
use request_drains::RequestDrains;
use routes::{RouteHold, RoutingTable, TableBuilder, Wanted};
use servers::{Generation, Servers};
use stopped::StoppedHosts;
use tcp::TcpPorts;
use waiting::WaitingRoom;

pub(crate) use acme::ChallengeRelay;
pub use acme::ClusterStore;
pub(crate) use announce::Listeners;
pub(crate) use default_route::NameSources;
pub use flags::IngressFlags;
pub(crate) use labels::AllowedNetwork;
pub(crate) use load::{OpenRequest, UpstreamLoad};
pub(crate) use middlewares::RouteHeaders;
pub(crate) use problems::report_lost_master;
pub(crate) use route_check::RouteChecker;
pub use settings::{IngressSettings, check_dns_hook};
pub(crate) use stopped::MarathonAddress;
pub(crate) use wanted::HoldSources;

/// Descriptions of [`IngressMetrics`].
pub(crate) const METRICS: &Descriptions = &[
    ("gateway/visitors/routes", "Combinations of host names and paths that are routed to apps."),
    ("gateway/visitors/unknown_hosts", "Ingress requests for which there is no route."),
    ("gateway/visitors/unavailable", "Ingress requests whose app had no healthy instance."),
    ("gateway/visitors/server_errors", "Ingress responses with a 5xx status, from apps or from the gateway."),
    ("gateway/ingress/access_log_dropped_total", "Lines of the access log that were lost."),
];

/// Interval at which a drain checks for open connections.
const DRAIN_CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// Time for the last requests, during which no connection is accepted.
const LAST_REQUESTS_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval at which the routing table is rebuilt even without a change, to expire the routes of removed
/// apps.
const REBUILD_INTERVAL: Duration = Duration::from_secs(60);
/// Rebuilding tables may use at most one part in this many of a CPU.
const BUILD_SHARE: u32 = 5;

/// Why the ingress ports can't be opened.
#[derive(Debug, thiserror::Error)]
pub enum IngressError {
    /// The address is taken, not of this host, or not allowed.
    #[error(
        "can't listen on {address} for ingress; choose another --{flag}, or stop the program that listens there; ports \
         below 1024 need root or CAP_NET_BIND_SERVICE"
    )]
    Listen { flag: &'static str, address: SocketAddr, source: io::Error },
    #[error(transparent)]
    Certificates(#[from] DirError),
    #[error("--acme_dir={}: can't be written; give a directory for account and certificates", .dir.display())]
    AcmeDir { dir: PathBuf, source: io::Error },
    #[error(transparent)]
    Authority(#[from] authority::CaError),
    #[error("TLS for ingress can't be set up")]
    Tls(#[from] rustls::Error),
}

/// The open ingress ports. Dropping it closes them at once.
#[derive(Debug)]
pub(crate) struct Ingress {
    /// For HTTP and HTTPS.
    addresses: [Option<SocketAddr>; 2],
    /// The ports that containers can reach.
    pub(crate) listeners: Listeners,
    pub(crate) metrics: IngressMetrics,
    pub(crate) route_checker: RouteChecker,
    /// None if requests can't wait.
    pub(crate) request_drains: Option<RequestDrains>,
    pub(crate) stopped_hosts: StoppedHosts,
    pub(crate) default_router: Arc<DefaultRouter>,
    /// For the operators' port; none without HTTPS.
    pub(crate) console_certificates: Option<Arc<dyn ResolvesServerCert>>,
    /// Dropping it makes all servers stop accepting.
    stop: watch::Sender<()>,
    generation: watch::Sender<Generation>,
    is_drained: bool,
    servers: JoinSet<()>,
    parts: JoinSet<()>,
    proxy: ReverseProxy,
    drain_timeout: Duration,
}

#[derive(Clone, Debug)]
pub(crate) struct IngressMetrics {
    routes: watch::Receiver<Arc<RoutingTable>>,
    counters: Arc<Counters>,
    pub(crate) outcomes: Outcomes,
    access_log: Option<Arc<AccessLog>>,
}

impl IngressMetrics {
    pub(crate) fn add_to(&self, metrics: &mut Snapshot) {
        metrics.gauge_count("gateway/visitors/routes", self.routes.borrow().len());
        metrics.counter("gateway/visitors/unknown_hosts", self.counters.unknown.load(Ordering::Relaxed));
        metrics.counter("gateway/visitors/unavailable", self.counters.unavailable.load(Ordering::Relaxed));
        metrics
            .counter("gateway/visitors/server_errors", self.counters.server_errors.load(Ordering::Relaxed));
        if let Some(log) = &self.access_log {
            metrics.counter("gateway/ingress/access_log_dropped_total", log.dropped());
        }
    }
}

/// The TLS configuration, and the responses to ACME challenges.
struct Tls {
    server: ServerTls,
    challenges: Challenges,
    console: Arc<dyn ResolvesServerCert>,
    store: CertificateStore,
}

impl Ingress {
    /// Opens the ports. Must be called within a tokio runtime. Until a master has sent its state, clients get 503.
    pub(crate) fn start(
        settings: IngressSettings,
        proxy: ReverseProxy,
        relay: Option<ChallengeRelay>,
        directory: watch::Receiver<Directory>,
        hold_sources: HoldSources,
    ) -> Result<Ingress, IngressError> {
        let is_restart = sockets::has_inherited();
        let http = settings.http_port.map(|port| open("ingress_http_port", settings.ip, port)).transpose()?;
        let https =
            settings.https_port.map(|port| open("ingress_https_port", settings.ip, port)).transpose()?;

        let (tables, routes) = watch::channel(Arc::new(RoutingTable::default()));
        let mut parts = JoinSet::new();
        let tls = https.is_some().then(|| start_tls(&settings, relay, &routes, &mut parts)).transpose()?;
        let console_certificates = tls.as_ref().map(|tls| tls.console.clone());
        let certificates = tls.as_ref().map(|tls| tls.store.clone());

        let mut builder = TableBuilder::new(settings.group.clone());
        let outcomes = builder.outcomes.clone();
        parts.spawn(problems::report_failing_apps(routes.clone(), Monitor::new(outcomes.clone())));
        let access_log = settings.access_log.map(AccessLog::new);
        if let Some(log) = &access_log {
            parts.spawn(log.clone().run());
        }

        builder.allowed_ports = settings.tcp_ports.clone();
        let local_addresses = serving::address::own_addresses();
        let ports = settings.http_port.into_iter().chain(settings.https_port);
        builder.own_listeners = ports
            .flat_map(|port| local_addresses.iter().map(move |ip| SocketAddr::from((*ip, port))))
            .collect();
        let (wanted, holds) = start_holds(hold_sources, &mut builder, &mut parts);
        parts.spawn(follow_directory(directory, wanted, builder, tables, holds));

        let addresses = [&http, &https].map(|port| port.as_ref().map(|(_, address)| *address));
        let counters = Arc::new(Counters::default());
        let stopped_hosts = StoppedHosts::default();
        let default_router = Arc::new(DefaultRouter::new(routes.clone(), addresses));
        let handler = Arc::new(Handler {
            routes: routes.clone(),
            stopped_hosts: stopped_hosts.clone(),
            default_router: default_router.clone(),
            proxy: proxy.clone(),
            challenges: tls.as_ref().map(|tls| tls.challenges.clone()).unwrap_or_default(),
            middlewares: Middlewares::new(),
            compressor: Compressor::new(),
            waiting_room: WaitingRoom::new(settings.wait),
            https_port: addresses[1].map(|address| address.port()),
            counters: counters.clone(),
            access_log: access_log.clone(),
        });

        let trusted = proxy.settings().trusted_proxies.clone();
        let proxy_protocol = if settings.has_proxy_protocol {
            ProxyProtocol::required_from(move |peer| trusted.contains(peer))
        } else {
            ProxyProtocol::default()
        };
        let drain_timeout = settings.drain_timeout;
        let (generation, current) = watch::channel(Generation::default());
        let shared = Servers { handler, proxy_protocol, drain_timeout, generation: current, is_restart };

        let mut servers = JoinSet::new();
        let (stop, stopped) = watch::channel(());
        let tcp = TcpPorts::new(settings.ip, shared.clone());
        let fixed = addresses.iter().flatten().map(SocketAddr::port).collect();
        let mut listeners = Listeners { ip: settings.ip, fixed, app_ports: tcp.open_ports() };
        let route_checker = RouteChecker {
            routes: routes.clone(),
            group: settings.group,
            ip: settings.ip,
            addresses,
            certificates,
            allowed_ports: settings.tcp_ports,
            open_ports: tcp.open_ports(),
        };
        servers.spawn(tcp.run(stopped.clone()));

        // Containers can't reach a loopback address, so HTTP and the apps' ports are also opened at a second one.
        let mut second_http = None;
        if let Some(ip) = settings.second_ip {
            second_http =
                addresses[0].map(|first| open("ingress_http_port", ip, first.port())).transpose()?;
            let tcp = TcpPorts::new(ip, shared.clone());
            let fixed = second_http.iter().map(|(_, address)| address.port()).collect();
            listeners = Listeners { ip, fixed, app_ports: tcp.open_ports() };
            servers.spawn(tcp.run(stopped.clone()));
        }

        let ports = [(http, None), (second_http, None), (https, tls.map(|tls| tls.server))];
        for (listener, tls) in ports.into_iter().filter_map(|(port, tls)| Some((port?.0, tls))) {
            servers.spawn(shared.clone().serve(Arc::new(listener), tls, None, stopped.clone()));
        }

        let request_drains = (!settings.wait.is_zero()).then(|| RequestDrains(routes.clone()));
        let metrics = IngressMetrics { routes, counters, outcomes, access_log };
        Ok(Ingress {
            addresses,
            listeners,
            metrics,
            route_checker,
            request_drains,
            stopped_hosts,
            default_router,
            console_certificates,
            stop,
            generation,
            is_drained: false,
            servers,
            parts,
            proxy,
            drain_timeout,
        })
    }

    /// The bound addresses for HTTP and HTTPS, with their actual ports.
    pub(crate) fn addresses(&self) -> [Option<SocketAddr>; 2] {
        self.addresses
    }

    /// Waits until a background task fails.
    pub(crate) async fn ended(&mut self) {
        tokio::select! {
            Some(_) = self.parts.join_next() => {}
            Some(_) = self.servers.join_next() => {}
            else => {}
        }
    }

    /// Gives open requests, WebSockets and TCP connections the drain timeout to finish. New clients are served
    /// meanwhile, so it waits for those too, until only short requests are left.
    pub(crate) async fn drain(&mut self) {
        let start = Instant::now();
        while !self.is_drained {
            let round_start = Instant::now();
            let former = self.generation.send_replace(Generation::default());
            // Each server and TCP connection of the former generation holds a reference to it.
            while (Arc::strong_count(&former) > 1 || self.proxy.statistics().upgrades > 0)
                && start.elapsed() < self.drain_timeout
            {
                tokio::time::sleep(DRAIN_CHECK_INTERVAL).await;
            }
            // A round that ends quickly shows that only short requests are left.
            self.is_drained = round_start.elapsed() < LAST_REQUESTS_TIMEOUT / 2;
        }
    }

    /// Drains the ports, and closes them unless systemd holds them.
    pub(crate) async fn stop(mut self) {
        self.drain().await;
        drop(self.stop);
        let drained = async { while self.servers.join_next().await.is_some() {} };
        if tokio::time::timeout(LAST_REQUESTS_TIMEOUT.min(self.drain_timeout), drained).await.is_err() {
            tracing::warn!("closing the connections that did not finish within --ingress_drain_timeout");
        }
        if let Some(log) = self.metrics.access_log {
            log.flush().await;
        }
    }
}

fn open(flag: &'static str, ip: IpAddr, port: u16) -> Result<(TcpListener, SocketAddr), IngressError> {
    let refused = |source| IngressError::Listen { flag, address: (ip, port).into(), source };
    let listener = sockets::open(ip, port).map_err(refused)?;
    let address = listener.local_addr().map_err(refused)?;
    tracing::info!(%address, "listening for ingress traffic (--{flag})");
    Ok((listener, address))
}

/// Reads certificates, and starts to watch their files and to order new ones.
fn start_tls(
    settings: &IngressSettings,
    relay: Option<ChallengeRelay>,
    routes: &watch::Receiver<Arc<RoutingTable>>,
    parts: &mut JoinSet<()>,
) -> Result<Tls, IngressError> {
    let open = |acme: &AcmeSettings| {
        let dir = acme.dir.clone();
        AcmeClient::open(acme.clone(), relay.clone(), settings.cluster_store.clone())
            .map_err(|source| IngressError::AcmeDir { dir, source })
    };
    let acme = settings.acme.as_ref().map(open).transpose()?;

    let configured = settings.certificates.iter().map(|dir| ("certificates", dir.clone()));
    let ordered = acme.iter().map(|acme| ("acme_dir", acme.certificates()));
    let store = CertificateStore::load(configured.chain(ordered).collect())?;
    let challenges = acme.as_ref().map(|acme| acme.challenges.clone()).unwrap_or_default();
    let issuer = settings.ca_key.as_deref().map(|key| Issuer::load(key, routes.clone())).transpose()?;
    let server = ServerTls::with_config(server_config(store.clone(), challenges.clone(), issuer)?);

    parts.spawn(store.clone().watch_files());
    let names = settings.console_names.clone();
    parts.spawn(problems::report_expiring_certificates(store.clone(), routes.clone(), names.clone()));
    if let Some(acme) = settings.acme.clone() {
        parts.spawn(problems::report_uncovered_wildcards(store.clone(), routes.clone(), acme));
    }

    let console = Arc::new(ConsoleCertificates { store: store.clone(), names: names.clone() });
    if let Some(acme) = acme {
        if let Some(shared) = acme.shared.clone() {
            parts.spawn(shared.follow());
        }
        if let Some(relay) = relay {
            parts.spawn(relay.follow(challenges.clone()));
        }
        let http = settings.http_port.map(|_| ChallengeType::Http01);
        let kinds = http.into_iter().chain([ChallengeType::TlsAlpn01]).collect();
        parts.spawn(acme.run(store.clone(), routes.clone(), names, kinds));
    } else if let Some(cluster) = settings.cluster_store.clone() {
        parts.spawn(cluster.report_missing_flag());
    }

    Ok(Tls { server, challenges, console, store })
}

/// Restores the saved holds, and starts the tasks that poll Marathon and save them.
fn start_holds(
    sources: HoldSources,
    builder: &mut TableBuilder,
    parts: &mut JoinSet<()>,
) -> (watch::Receiver<Wanted>, watch::Sender<Vec<RouteHold>>) {
    let saved = sources.file.as_deref().map(wanted::load).unwrap_or_default();
    builder.restore(&saved, Instant::now());
    let holds = watch::Sender::new(saved);
    if let Some(file) = sources.file {
        parts.spawn(wanted::keep_saved(file, holds.subscribe()));
    }

    let (sender, receiver) = watch::channel(Wanted::Unknown);
    match sources.marathon {
        Some((client, marathon)) => _ = parts.spawn(wanted::follow(client, marathon, sender)),
        None => _ = sender.send_replace(Wanted::Unavailable),
    }
    (receiver, holds)
}

/// Rebuilds the routing table after each change in the cluster.
async fn follow_directory(
    mut directory: watch::Receiver<Directory>,
    mut wanted: watch::Receiver<Wanted>,
    mut builder: TableBuilder,
    tables: watch::Sender<Arc<RoutingTable>>,
    holds: watch::Sender<Vec<RouteHold>>,
) {
    loop {
        let current = directory.borrow_and_update().clone();
        builder.set_wanted(&wanted.borrow_and_update());
        if current.is_known() {
            let started = Instant::now();
            // In a large cluster this takes a while, so it runs on a thread of its own.
            let build = move || {
                let table = builder.build(&current, started);
                (builder, table)
            };
            let Ok((returned_builder, table)) = background::spawn_blocking(build).await else { return };
            builder = returned_builder;

            if let Some(table) = table {
                serving::problems::set("ingress routes", builder.problems.clone());
                tables.send_replace(Arc::new(table));
                if *holds.borrow() != builder.holds {
                    holds.send_replace(builder.holds.clone());
                }
            }

            // Pause in proportion to the build time, which limits the share of a CPU that rebuilding takes.
            tokio::time::sleep(started.elapsed() * (BUILD_SHARE - 1)).await;
        }

        tokio::select! {
            changed = directory.changed() => {
                if changed.is_err() {
                    return;
                }
            }
            Ok(()) = wanted.changed() => {}
            () = tokio::time::sleep(REBUILD_INTERVAL) => {}
        }
    }
}
