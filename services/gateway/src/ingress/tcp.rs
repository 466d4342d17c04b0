//! Ports that belong to a single app: service ports, and ports in labels. In TCP mode, connections are
//! proxied at layer 4.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use background::JoinSet;
use model::networks::clients::StandIn;
use serving::problems::{self, Problem, ProblemKind};
use serving::server::ProxyProtocol;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

use super::routes::{Route, RoutingTable};
use super::servers::Servers;
use super::sockets;
use crate::proxy::{Origin, connect_from};

/// Maximum concurrent connections, and the length of the accept queue.
const MAX_CONNECTIONS: usize = 10_000;
const QUEUE_SIZE: usize = 64;
/// Timeout for the connection to an instance.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Retry interval for a port that is in use.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Pause after `accept` has failed for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Ports that are open for apps.
pub(super) struct TcpPorts {
    ip: IpAddr,
    servers: Servers,
    open: BTreeMap<u16, OpenPort>,
    /// Ports that can't be opened. Each is logged once.
    refused: BTreeMap<u16, Problem>,
    listeners: JoinSet<()>,
    /// The keys of `open`.
    numbers: watch::Sender<BTreeSet<u16>>,
}

struct OpenPort {
    is_tcp: bool,
    socket: Arc<TcpListener>,
    /// Dropping it stops the accepting.
    stop: watch::Sender<()>,
}

/// An accepted connection with its port and peer.
type Accepted = (u16, TcpStream, SocketAddr);

impl TcpPorts {
    pub(super) fn new(ip: IpAddr, servers: Servers) -> TcpPorts {
        TcpPorts {
            ip,
            servers,
            open: BTreeMap::new(),
            refused: BTreeMap::new(),
            listeners: JoinSet::new(),
            numbers: watch::Sender::default(),
        }
    }

    pub(super) fn open_ports(&self) -> watch::Receiver<BTreeSet<u16>> {
        self.numbers.subscribe()
    }

    /// Opens and closes ports as apps come and go, until the sender of `stop` is dropped. Connections outlive
    /// their port.
    pub(super) async fn run(mut self, mut stop: watch::Receiver<()>) {
        let (sender, mut accepted) = mpsc::channel::<Accepted>(QUEUE_SIZE);
        let mut routes = self.servers.handler.routes.clone();
        let mut connections = JoinSet::new();
        let mut retries = tokio::time::interval(RETRY_INTERVAL);
        retries.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        routes.mark_changed();

        loop {
            tokio::select! {
                _ = stop.changed() => break,
                Ok(()) = routes.changed() => {}
                _ = retries.tick(), if !self.refused.is_empty() => {}
                Some((port, stream, peer)) = accepted.recv() => {
                    // In HTTP mode the route may have restrictions, which a raw connection would bypass.
                    let route = routes.borrow().tcp.get(&port).filter(|route| route.options.is_tcp).cloned();
                    if let Some(route) = route
                        && connections.len() < MAX_CONNECTIONS
                    {
                        let generation = self.servers.generation.borrow().clone();
                        let passing = pass_on(stream, peer, self.servers.proxy_protocol.clone(), route);
                        connections.spawn(async move {
                            passing.await;
                            drop(generation);
                        });
                    }
                    continue;
                }
                Some(_) = connections.join_next() => continue,
                Some(_) = self.listeners.join_next() => continue,
            }

            // Reached only after a change of the routes, or for a retry of the refused ports.
            let table = routes.borrow_and_update().clone();
            self.update(&table, &sender);
            problems::set(&format!("ingress ports on {}", self.ip), self.refused.values().cloned());

            if table.is_known {
                // Inherited sockets that are still unused belong to apps that were removed during the restart.
                sockets::close_inherited(|_| true);
            }
            if !self.numbers.borrow().iter().eq(self.open.keys()) {
                self.numbers.send_replace(self.open.keys().copied().collect());
            }
        }

        self.open.clear();
        drop(accepted);
        while self.listeners.join_next().await.is_some() {}
        while connections.join_next().await.is_some() {}
    }

    /// Closes the ports that have lost their route or changed their mode, then opens the missing ones.
    fn update(&mut self, table: &RoutingTable, accepted: &mpsc::Sender<Accepted>) {
        for (port, open) in std::mem::take(&mut self.open) {
            if table.tcp.get(&port).is_some_and(|route| route.options.is_tcp == open.is_tcp) {
                self.open.insert(port, open);
            } else {
                drop(open.stop);
                sockets::close(open.socket);
            }
        }
        self.refused.retain(|port, _| table.tcp.contains_key(port));

        for (&port, route) in &table.tcp {
            let Entry::Vacant(entry) = self.open.entry(port) else { continue };
            let listener = match sockets::open(self.ip, port) {
                Ok(listener) => Arc::new(listener),
                Err(error) => {
                    let cause = format!("the ingress can't open port {port} for it: {error}");
                    let remedy = "choose another port, or stop the program that listens there";
                    self.refused
                        .insert(port, route.workload.problem(ProblemKind::RouteClosed, cause, remedy));
                    continue;
                }
            };

            tracing::info!(port, app = route.app, "opened a port for an app");
            self.refused.remove(&port);
            let (stop, mut stopped) = watch::channel(());
            entry.insert(OpenPort { is_tcp: route.options.is_tcp, socket: listener.clone(), stop });

            if route.options.is_tcp {
                let accepting = accept(port, listener, accepted.clone());
                self.listeners.spawn(async move {
                    tokio::select! {
                        biased;
                        _ = stopped.changed() => {}
                        () = accepting => {}
                    }
                });
            } else {
                self.listeners.spawn(self.servers.clone().serve(listener, None, Some(port), stopped));
            }
        }
    }
}

async fn accept(port: u16, listener: Arc<TcpListener>, accepted: mpsc::Sender<Accepted>) {
    loop {
        match listener.accept().await {
            Ok((stream, peer)) => {
                if accepted.send((port, stream, peer)).await.is_err() {
                    return;
                }
            }
            Err(error) => {
                tracing::warn!(port, %error, "failed to accept a connection; if this repeats, raise the limit of open files");
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Reads the PROXY header of a connection, if it needs one, and relays the rest.
async fn pass_on(mut client: TcpStream, peer: SocketAddr, proxy_protocol: ProxyProtocol, route: Arc<Route>) {
    if proxy_protocol.read_client(&mut client, peer).await.is_some() {
        relay(client, &route, None).await;
    }
}

/// Proxies a connection to an instance until both sides have closed it. With a `public_address`, the instance doesn't
/// see the gateway's.
pub(super) async fn relay(mut client: TcpStream, route: &Route, public_address: Option<IpAddr>) {
    for instance in route.instances.choose(std::iter::empty()) {
        let open = instance.load.begin();
        open.set_endless();
        let origin = public_address.map(|address| instance.origin(address, StandIn::CONNECTIONS));
        match connect(origin, instance.address).await {
            Ok(mut app) => {
                // Without this option the connection is only slower.
                let _ = client.set_nodelay(true);
                if let Err(error) = tokio::io::copy_bidirectional(&mut client, &mut app).await {
                    tracing::debug!(app = route.app, %error, "a connection broke");
                }
                return;
            }
            Err(error) => {
                instance.load.connection_failed();
                tracing::debug!(app = route.app, address = %instance.address, %error, "failed to connect to an instance");
            }
        }
    }
}

async fn connect(origin: Option<Origin>, address: SocketAddr) -> io::Result<TcpStream> {
    let stream = timeout(CONNECT_TIMEOUT, connect_from(origin, address)).await??;
    stream.set_nodelay(true)?;
    serving::server::notice_lost_peer(&stream);
    Ok(stream)
}
