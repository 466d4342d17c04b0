//! Default routes: what no route matches goes to the app that publishes the port of the ingress.
//!
//! On the HTTP port that is decided for each request. On the HTTPS port it is decided for each connection, by its SNI,
//! and the connection is passed through at layer 4, so that the app uses its own certificates.
//!
//! The decision is about whole host names. An app that got any path of a name, on either port, could read its cookies or
//! get a certificate for it. So a name falls through only if it has no route at all and isn't [`reserved`].
//! The routes that a deleted app leaves behind don't count, nor do the claims of the default route's own stack.

mod client_hello;
mod reserved;
#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use locking::lock;
use model::networks::clients::is_private;
use plain_text::without_port;
use serving::problems::{Problem, ProblemKind};
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;

use super::routes::{Route, RoutingTable};
use super::tcp;
use client_hello::{Destination, peek_destination};
use reserved::ReservedNames;

pub(crate) use reserved::NameSources;

/// How long clients wait for the first list of reserved names, as after a restart.
const NAMES_TIMEOUT: Duration = Duration::from_secs(10);
/// How much later than the gateway Marathon may learn that an app has lost its last task.
const MARATHON_LAG: Duration = Duration::from_secs(2);
/// Maximum connections that are passed through. Idle ones can't be closed to make room, so they get half of the port's.
const MAX_CONNECTIONS: usize = super::servers::MAX_CONNECTIONS / 2;

/// What happens to a request or connection without a route.
pub(super) enum Fallback {
    /// The ingress answers: there is no default route, or the name belongs to something else.
    Refused,
    /// The name has no route, but someone else has claimed it.
    Claimed,
    /// The reserved names aren't known yet.
    Unknown,
    Route(Arc<Route>),
}

/// Decides what falls through to the default routes.
#[derive(Debug)]
pub(crate) struct DefaultRouter {
    routes: watch::Receiver<Arc<RoutingTable>>,
    http_port: Option<u16>,
    https_port: Option<u16>,
    /// `None` while they are unknown.
    reserved: watch::Sender<Option<ReservedNames>>,
    /// When the stopped apps in `reserved` were requested. It is set after them, and read before them.
    listed_at: Mutex<Option<Instant>>,
    connections: Semaphore,
}

impl DefaultRouter {
    /// `addresses` are those of the ingress for HTTP and HTTPS.
    pub(super) fn new(
        routes: watch::Receiver<Arc<RoutingTable>>,
        addresses: [Option<SocketAddr>; 2],
    ) -> DefaultRouter {
        let [http_port, https_port] = addresses.map(|address| address.as_ref().map(SocketAddr::port));
        let connections = Semaphore::new(MAX_CONNECTIONS);
        DefaultRouter {
            routes,
            http_port,
            https_port,
            reserved: watch::Sender::new(None),
            listed_at: Mutex::new(None),
            connections,
        }
    }

    /// Decides about a host on the HTTP port, or with `is_tls` on the HTTPS port. `host` may be empty or have a port.
    pub(super) async fn find(&self, is_tls: bool, host: &str) -> Fallback {
        let fallback = self.decide(is_tls, host);
        if !matches!(fallback, Fallback::Unknown) {
            return fallback;
        }
        let mut reserved = self.reserved.subscribe();
        let _ = timeout(NAMES_TIMEOUT, async { _ = reserved.wait_for(Option::is_some).await }).await;
        self.decide(is_tls, host)
    }

    /// Like [`DefaultRouter::find`], but without waiting.
    pub(super) fn decide(&self, is_tls: bool, host: &str) -> Fallback {
        let table = self.routes.borrow().clone();
        self.decide_in(&table, is_tls, host)
    }

    /// Like [`DefaultRouter::find`], but with a given table and without waiting.
    pub(super) fn decide_in(&self, table: &RoutingTable, is_tls: bool, host: &str) -> Fallback {
        let Some(route) = self.route_in(table, is_tls) else { return Fallback::Refused };
        let name = normalize(host);
        if self.is_routed(table, &name) {
            return Fallback::Refused;
        }
        match self.reserved.borrow().as_ref() {
            None => Fallback::Unknown,
            Some(reserved) if reserved.is_in_use(&name) => Fallback::Refused,
            Some(reserved) if reserved.is_claimed_by_other(&name, &route.workload) => Fallback::Claimed,
            Some(_) => Fallback::Route(route.clone()),
        }
    }

    fn is_routed(&self, table: &RoutingTable, name: &str) -> bool {
        table.routes_for(name).any(|route| !self.is_leftover(route))
    }

    /// Whether the app of a route has been absent for so long that its names are reserved, unless it was deleted.
    /// Marathon doesn't list the workloads of other schedulers.
    pub(super) fn is_leftover(&self, route: &Route) -> bool {
        let Some(since) = route.absent_since else { return false };
        route.workload.path.is_some() && lock(&self.listed_at).is_some_and(|at| at > since + MARATHON_LAG)
    }

    fn route_in<'a>(&self, table: &'a RoutingTable, is_tls: bool) -> Option<&'a Arc<Route>> {
        // A route for all hosts may match any name, which shows only after TLS is terminated.
        if is_tls && table.has_https_catch_all() {
            return None;
        }
        let port = if is_tls { self.https_port } else { self.http_port };
        table.defaults.get(&port?)
    }

    /// The problem of a default route on the HTTPS port that a route for all hosts keeps from getting connections.
    fn conflict(&self) -> Option<Problem> {
        let table = self.routes.borrow().clone();
        let port = self.https_port?;
        let route = table.defaults.get(&port)?;
        if !route.has_tasks || !table.has_https_catch_all() {
            return None;
        }
        let cause =
            format!("it gets no connections on port {port}, because an HTTPS route matches all host names");
        Some(route.workload.problem(ProblemKind::RouteConflict, cause, "give that route a host name"))
    }

    /// Passes a new connection of the HTTPS port through to the default route, or else returns it unread.
    pub(super) async fn divert(self: Arc<Self>, client: TcpStream, peer: SocketAddr) -> Option<TcpStream> {
        let has_route = self.route_in(&self.routes.borrow(), true).is_some();
        if !has_route {
            return Some(client);
        }
        let name = match peek_destination(&client).await.ok()? {
            Destination::Name(name) => name,
            Destination::Unnamed => String::new(),
            Destination::Unreadable => return Some(client),
        };
        let Fallback::Route(route) = self.find(true, &name).await else { return Some(client) };
        // Without an instance, the ingress terminates TLS and answers 503.
        if route.instances.is_empty() {
            return Some(client);
        }
        let _permit = self.connections.try_acquire().ok()?;
        let public_address = (!is_private(peer.ip())).then_some(peer.ip());
        // A browser would otherwise keep using this connection after the name has got a route.
        tokio::select! {
            () = tcp::relay(client, &route, public_address) => {}
            () = self.wait_until_taken(&name, &route) => {}
        }
        None
    }

    /// Returns when a host has a route or is reserved for something other than `route`.
    async fn wait_until_taken(&self, host: &str, route: &Route) {
        let name = normalize(host);
        let mut routes = self.routes.clone();
        let mut reserved = self.reserved.subscribe();
        let is_reserved = |names: &Option<ReservedNames>| {
            names.as_ref().is_some_and(|names| {
                names.is_in_use(&name) || names.is_claimed_by_other(&name, &route.workload)
            })
        };
        tokio::select! {
            () = async { _ = routes.wait_for(|table| self.is_routed(table, &name)).await } => {}
            () = async { _ = reserved.wait_for(is_reserved).await } => {}
        }
    }
}

/// The name of a host in lower case, without its port and trailing dots.
fn normalize(host: &str) -> String {
    without_port(host).trim_end_matches('.').to_ascii_lowercase()
}
