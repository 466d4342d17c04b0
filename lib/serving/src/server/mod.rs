//! Accepts connections on a server's port, with or without TLS, and serves HTTP/1.1 and HTTP/2.

mod client_socket;
mod connection;
mod diversion;
mod http2;
mod listener;
mod proxy_protocol;
mod public_client;
mod request_body;
mod table;
mod workers;

use std::error::Error;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use background::JoinSet;
use bytes::Bytes;
use http::{Request, Response};
use http_body::Body;
use hyper_util::server::graceful::GracefulShutdown;
use security::{ServerTls, Stream, TlsPeer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::time::Instant;

use crate::{body, level};
use connection::{ConnectionSettings, serve_connection};
use table::ConnectionTable;
use workers::{Accepted, spawn};

pub use connection::ConnectionHandle;
pub use diversion::Diversion;
pub use listener::{Listener, listen, listen_for_browsers, notice_lost_peer};
pub use proxy_protocol::ProxyProtocol;
pub use request_body::{BodyError, RequestBody};
pub use workers::Workers;

/// Time for a public client that connected just before a shutdown to send its request. hyper closes a connection
/// without one, and clients retry only on reused connections.
const NEW_CLIENT_GRACE: Duration = Duration::from_secs(1);

/// Limit and timeouts of a server's connections.
#[derive(Clone, Copy, Debug)]
pub struct ServerLimits {
    /// Maximum number of connections at a time. Beyond that, the connections that have been idle for longest are
    /// closed. If none is idle, further clients wait in the kernel's queue.
    pub connections: usize,
    /// Timeout for the first request of a connection. Later it may be idle without limit: Mesos' scheduler library
    /// treats the end of either of its two connections as the end of the master.
    pub first_request: Duration,
    /// Timeout for running requests after the shutdown has begun.
    pub last_requests: Duration,
    pub clients: Clients,
}

/// The clients for which the HTTP settings of a server are tuned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Clients {
    /// Agents, schedulers and commands: many connections with short round trips.
    Cluster,
    /// Browsers, with long round trips and large cookies.
    Browsers,
    /// Any client of an app. Unlike the others it may pause a download for any time, and gets a prompt response even
    /// after it has closed its sending side.
    Public,
}

impl Default for ServerLimits {
    fn default() -> Self {
        ServerLimits {
            connections: 4096,
            first_request: Duration::from_secs(15),
            last_requests: Duration::from_secs(2),
            clients: Clients::Cluster,
        }
    }
}

type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;
type BoxHandler =
    Box<dyn Fn(Request<RequestBody>, ConnectionHandle) -> BoxFuture<Response<body::Body>> + Send + Sync>;

/// Erases a handler's type, so that hyper's server is compiled once for all handlers. Boxing also keeps idle connections
/// from reserving memory for the future of a request.
fn boxed<H, F>(handler: H) -> BoxHandler
where
    H: Fn(Request<RequestBody>, ConnectionHandle) -> F + Send + Sync + 'static,
    F: Future<Output = Response<body::Body>> + Send + 'static,
{
    Box::new(move |request, connection| match level::refusal(request.headers()) {
        Some(refusal) => Box::pin(std::future::ready(refusal)),
        None => Box::pin(handler(request, connection)),
    })
}

/// Serves requests with `handler` until `end` is ready, then lets running requests finish for some seconds. Commands
/// of a distant [protocol level](level) are refused.
pub async fn serve<H, F>(
    listener: TcpListener,
    tls: Option<ServerTls>,
    limits: ServerLimits,
    handler: H,
    end: impl Future<Output = ()> + Send + 'static,
) where
    H: Fn(Request<RequestBody>, ConnectionHandle) -> F + Send + Sync + 'static,
    F: Future<Output = Response<body::Body>> + Send + 'static,
{
    serve_boxed(listener, tls, limits, boxed(handler), Box::pin(end)).await;
}

#[inline(never)]
fn serve_boxed(
    listener: TcpListener,
    tls: Option<ServerTls>,
    limits: ServerLimits,
    handler: BoxHandler,
    end: BoxFuture<()>,
) -> BoxFuture<()> {
    Box::pin(serve_on(Workers::default(), listener, tls, limits, handler, end))
}

/// As [`serve`], for servers with many requests: nothing is boxed, and the connections run on the threads of `workers`.
/// TLS handshakes run in the caller's runtime.
pub async fn serve_on<H, F, B>(
    workers: Workers,
    listener: impl Into<Listener>,
    tls: Option<ServerTls>,
    limits: ServerLimits,
    handler: H,
    end: impl Future<Output = ()>,
) where
    H: Fn(Request<RequestBody>, ConnectionHandle) -> F + Send + Sync + 'static,
    F: Future<Output = Response<B>> + Send + 'static,
    B: Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    let Listener { socket: listener, proxy_protocol, diversion } = listener.into();
    let table = ConnectionTable::new(limits.connections);
    let handler = Arc::new(handler);
    let graceful = GracefulShutdown::new();
    let mut connections = JoinSet::new();
    let mut end = pin!(end);
    let mut last_accept = Instant::now();

    loop {
        let (stream, peer) = tokio::select! {
            biased;
            () = &mut end => break,
            Some(_) = connections.join_next() => continue,
            accepted = listener::accept(&listener, &table, limits.clients) => accepted,
        };
        let permit = tokio::select! {
            biased;
            permit = table.permit() => permit,
            () = &mut end => break,
        };
        last_accept = Instant::now();

        // Both are `None` without workers. `place` counts the connection for its worker until the task drops it.
        let (runtime, place) = workers.least_busy().unzip();
        let Ok(accepted) = Accepted::new(stream, runtime.is_some()) else { continue };
        let table = table.clone();
        let handler = handler.clone();
        let watcher = graceful.watcher();
        let settings = ConnectionSettings::from(limits);
        let proxy_protocol = proxy_protocol.clone();
        let handshake_runtime = runtime.map(|_| Handle::current());

        // Plain and TLS connections have separate futures, so that plain ones take as little memory as possible.
        match tls.clone().map(|tls| (tls, diversion.clone())) {
            None => spawn(&mut connections, runtime, async move {
                let _place = place;
                let Ok(mut stream) = accepted.attach() else { return };
                let Some(peer) = proxy_protocol.read_client(&mut stream, peer).await else { return };
                let connection = table.open(permit, peer, TlsPeer::Unknown);
                serve_connection(Stream::Plain(stream), connection, handler, watcher, settings).await;
            }),
            Some((tls, diversion)) => spawn(&mut connections, runtime, async move {
                let _place = place;
                let Ok(mut stream) = accepted.attach() else { return };
                let Some(peer) = proxy_protocol.read_client(&mut stream, peer).await else { return };
                let Some(stream) = diversion.offer(stream, peer).await else { return };
                if let Some((stream, tls_peer)) = accept_tls(tls, stream, peer, handshake_runtime).await {
                    let connection = table.open(permit, peer, tls_peer);
                    serve_connection(stream, connection, handler, watcher, settings).await;
                }
            }),
        }
    }

    // Shut down: stop accepting, give new public clients a moment to send a request, then let running requests finish.
    drop(listener);
    if limits.clients == Clients::Public {
        let closed = async { while connections.join_next().await.is_some() {} };
        let _ = tokio::time::timeout_at(last_accept + NEW_CLIENT_GRACE, closed).await;
    }

    table.end();
    let finished = async {
        graceful.shutdown().await;
        while connections.join_next().await.is_some() {}
    };
    let last_requests = limits.last_requests;
    if tokio::time::timeout(last_requests, finished).await.is_err() {
        tracing::warn!("some requests did not finish within {last_requests:?}; their connections are closed");
    }
}

/// Performs a TLS handshake, in another runtime if one is given. A handshake computes for up to milliseconds, which would
/// delay all other connections of a worker.
async fn accept_tls(
    tls: ServerTls,
    stream: TcpStream,
    peer: SocketAddr,
    runtime: Option<Handle>,
) -> Option<(Stream, TlsPeer)> {
    let Some(runtime) = runtime else { return tls.accept(stream, peer).await };
    // Dropping the set cancels the handshake.
    let mut handshake = JoinSet::new();
    handshake.spawn_on(async move { tls.accept(stream, peer).await }, &runtime);
    handshake.join_next().await?.ok()?
}

/// Serves the requests of a connection that was not accepted on a port, until it ends. `peer` is the client's address.
pub async fn serve_stream<S, H, F, B>(stream: S, peer: SocketAddr, handler: H)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    H: Fn(Request<RequestBody>, ConnectionHandle) -> F + Send + Sync + 'static,
    F: Future<Output = Response<B>> + Send + 'static,
    B: Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    let table = ConnectionTable::new(1);
    let connection = table.open(table.permit().await, peer, TlsPeer::Unknown);
    // This shutdown is never triggered, but it must stay alive: dropping it would close the connection.
    let graceful = GracefulShutdown::new();
    let settings = ServerLimits::default().into();
    serve_connection(stream, connection, Arc::new(handler), graceful.watcher(), settings).await;
    drop(graceful);
}
