//! Starts and stops the DNS server: its sockets, event loop, HTTP API and subscription to the master.

mod datagrams;
mod event_loop;
mod forwarder;
mod host_names;
mod host_resolvers;
mod query_server;
mod sockets;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use background::JoinSet;
use coordination::LeaderDetector;
use discovery::{MasterLink, Masters, state_file};
use sdk::grants::GrantsCopy;
use serving::{HttpServer, ServerError};
use tokio::sync::{mpsc, watch};

use crate::api::Api;
use crate::config::Config;
use crate::logic::{Directory, Responder, State};
use crate::metrics::Counters;
use event_loop::EventLoop;
use forwarder::Forwarder;
use query_server::QueryServer;

/// Capacity of the event queue.
const EVENT_QUEUE_SIZE: usize = 1024;

/// Why the DNS server failed to start or has stopped.
#[derive(Debug, thiserror::Error)]
pub enum DnsError {
    /// The address is taken, not of this host, or not allowed.
    #[error(
        "can't answer queries on {address}; choose another address or port, or stop the program that listens there; ports \
         below 1024 need root"
    )]
    Listen { address: SocketAddr, source: io::Error },
    /// The HTTP API can't be started.
    #[error(transparent)]
    Server(#[from] ServerError),
    /// A background task exited unexpectedly.
    #[error("a component of the name server stopped unexpectedly; restart this process")]
    Ended,
}

/// A running DNS server. Dropping it stops it immediately.
#[derive(Debug)]
pub struct NameServer {
    address: Option<SocketAddr>,
    http: Option<HttpServer>,
    parts: JoinSet<()>,
    _watched_files: background::Loops,
}

impl NameServer {
    /// Starts a DNS server within a tokio runtime, and returns once its addresses are bound. Queries for the
    /// cluster's domain get SERVFAIL until a master has sent its state.
    pub fn start(config: Config) -> Result<NameServer, DnsError> {
        NameServer::follow(masters(&config), config)
    }

    /// Like [`NameServer::start`], but `detector` finds the leading master.
    pub fn start_with(config: Config, detector: Arc<dyn LeaderDetector>) -> Result<NameServer, DnsError> {
        NameServer::follow(Masters::Detected { leader: detector.leader(), detector }, config)
    }

    /// Binds the sockets and spawns all parts of the server, which gets its tables from `masters`.
    fn follow(masters: Masters, config: Config) -> Result<NameServer, DnsError> {
        let local_addresses = sockets::own_addresses();
        let bind = |address| {
            sockets::open(address, &local_addresses).map_err(|source| DnsError::Listen { address, source })
        };
        let sockets = config.listener.map(bind).transpose()?;

        let mut rules = config.rules.clone();
        rules.own_addresses = match config.listener {
            Some(listener) if !listener.ip().is_unspecified() => vec![listener.ip()],
            Some(SocketAddr::V4(_)) => {
                local_addresses.into_iter().filter(|address| address.is_ipv4()).collect()
            }
            _ => local_addresses,
        };

        let state = State::new(rules);
        let (publisher, directory) = watch::channel(state.directory().clone());
        let (sender, events) = mpsc::channel(EVENT_QUEUE_SIZE);
        let counters = Arc::new(Counters::new());
        let grants = GrantsCopy::default();
        let (leader, known_leader) = watch::channel(None);

        let api = Api::new(&config, directory.clone(), counters.clone(), grants.clone());
        let http =
            config.http.clone().map(|settings| HttpServer::start(settings, api.router())).transpose()?;
        if let Some(http) = &http {
            tracing::info!(address = %http.address(), "listening");
        }

        let mut parts = JoinSet::new();
        if let Some(file) = config.state_file.clone() {
            // The queue is still empty, so there is room for the saved events.
            state_file::load(&file).into_iter().for_each(|event| _ = sender.try_send(event));
            parts.spawn(state_file::keep_saved(file, directory.clone(), Directory::tables));
        }

        let address = sockets.as_ref().map(|sockets| sockets.address);
        if let Some(sockets) = sockets {
            tracing::info!(address = %sockets.address, domain = config.rules.domain, "answering queries");
            let truncates = config.authority.sets_truncated;
            let forwarded = config.resolvers.zones.iter().map(|(domain, _)| domain);
            let mut responder = Responder::new(config.authority.clone()).with_forwarded(forwarded.clone());
            let mut forwarder = Forwarder::new(config.resolvers.clone(), sockets.address, truncates);
            forwarder.peers.clone_from(&config.peers);
            let forwarder = Arc::new(forwarder);
            if config.peers.is_some() {
                responder.list_zones(forwarded, config.resolvers.others.is_some());
                parts.spawn(forwarder.clone().report_problems());
            }

            let query_server = QueryServer {
                is_internal: config.is_internal,
                responder: Arc::new(responder),
                forwarder,
                directory,
                counters: counters.clone(),
            };
            for socket in sockets.udp {
                parts.spawn(query_server.clone().serve_udp(socket));
            }
            parts.spawn(query_server.serve_tcp(sockets.tcp));
        }

        let candidates = masters.candidates();
        parts.spawn(
            EventLoop { state, events, candidates, directory: publisher, refresh: config.refresh }.run(),
        );
        let mut watched_files = background::Loops::default();
        watched_files.start_finite("certificate reload", config.client.follow_files());
        if config.http.is_some() {
            let following = grants.follow(config.client.clone(), known_leader);
            parts.spawn(async { match following.await {} });
        }

        let link = MasterLink {
            masters,
            client: config.client,
            events: sender,
            refresh: config.refresh,
            is_connected: counters.is_connected.clone(),
            leader,
        };
        parts.spawn(link.run());
        Ok(NameServer { address, http, parts, _watched_files: watched_files })
    }

    /// Address for DNS queries; none if DNS is off.
    pub fn address(&self) -> Option<SocketAddr> {
        self.address
    }

    /// Waits until a background task fails. Returns the reason.
    pub async fn ended(&mut self) -> DnsError {
        self.parts.join_next().await;
        DnsError::Ended
    }

    /// Stops the server. In-flight HTTP requests get a few seconds to finish.
    pub async fn stop(self) {
        drop(self.parts);
        if let Some(http) = self.http {
            http.stop().await;
        }
    }
}

fn masters(config: &Config) -> Masters {
    match &config.master {
        Some(master) => Masters::detected(master),
        None => Masters::Listed(config.masters.clone()),
    }
}
