//! Starts the HTTP servers of the ingress ports, and drains them.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use background::JoinSet;
use http::Request;
use security::ServerTls;
use serving::server::{
    Clients, ConnectionHandle, Diversion, Listener, ProxyProtocol, RequestBody, ServerLimits, serve_on,
};
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::handler::Handler;
use super::outcomes::Recording;

/// Maximum connections per port.
pub(super) const MAX_CONNECTIONS: usize = 16_384;
/// Maximum time for which clients that connected during a restart wait for the first routing table.
const ROUTES_TIMEOUT: Duration = Duration::from_secs(10);

/// Held by the connections that were accepted in one period. A drain waits for them while the next ones are served.
pub(super) type Generation = Arc<()>;

/// State shared by the servers of all ports.
#[derive(Clone)]
pub(super) struct Servers {
    pub(super) handler: Arc<Handler>,
    pub(super) proxy_protocol: ProxyProtocol,
    pub(super) drain_timeout: Duration,
    pub(super) generation: watch::Receiver<Generation>,
    /// Whether the sockets are those of a previous process.
    pub(super) is_restart: bool,
}

impl Servers {
    /// Serves a port until the sender of `stop` is dropped, then drains it. `app_port` is its number if it
    /// belongs to a single app.
    pub(super) async fn serve(
        mut self,
        socket: Arc<TcpListener>,
        tls: Option<ServerTls>,
        app_port: Option<u16>,
        mut stop: watch::Receiver<()>,
    ) {
        if self.is_restart {
            let mut routes = self.handler.routes.clone();
            let routes_known = async { _ = routes.wait_for(|table| table.is_known).await };
            let _ = tokio::time::timeout(ROUTES_TIMEOUT, routes_known).await;
        }

        let mut generations = JoinSet::new();
        loop {
            let generation = self.generation.borrow_and_update().clone();
            let serving = self.clone().serve_generation(socket.clone(), tls.clone(), app_port, stop.clone());
            generations.spawn(async move {
                serving.await;
                drop(generation);
            });

            tokio::select! {
                _ = stop.changed() => break,
                Some(Err(_)) = generations.join_next() => break,
                Ok(()) = self.generation.changed() => {}
            }
        }

        drop(socket);
        while generations.join_next().await.is_some() {}
    }

    /// Accepts connections until a stop or the next generation, then lets the open ones finish.
    async fn serve_generation(
        self,
        socket: Arc<TcpListener>,
        tls: Option<ServerTls>,
        app_port: Option<u16>,
        mut stop: watch::Receiver<()>,
    ) {
        let Servers { handler, proxy_protocol, drain_timeout, mut generation, .. } = self;
        let limits = ServerLimits {
            connections: MAX_CONNECTIONS,
            last_requests: drain_timeout,
            clients: Clients::Public,
            ..ServerLimits::default()
        };

        let router = handler.default_router.clone();
        let diversion = Diversion::new(move |stream, peer| router.clone().divert(stream, peer));
        let workers = handler.proxy.settings().workers.clone();

        // Boxed: otherwise idle connections would reserve memory for the future of a request.
        let answer = move |request: Request<RequestBody>, connection: ConnectionHandle| {
            let handler = handler.clone();
            let finish = crate::omit_body_for_head(&request);
            let request = Box::new(request);
            Box::pin(async move {
                let mut recording = Recording::start();
                let response = handler.answer(request, &connection, app_port, &mut recording).await;
                if response.status().is_server_error() {
                    handler.counters.server_errors.fetch_add(1, Ordering::Relaxed);
                }
                recording.finish(finish(response))
            })
        };

        let stopped = async move {
            tokio::select! {
                _ = stop.changed() => {}
                _ = generation.changed() => {}
            }
        };
        serve_on(workers, Listener { socket, proxy_protocol, diversion }, tls, limits, answer, stopped).await;
    }
}
