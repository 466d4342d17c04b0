//! Starts the HTTP servers of the ingress ports, and drains them.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use http::Request;
use security::ServerTls;
use serving::server::{
    Clients, ConnectionHandle, Listener, ProxyProtocol, RequestBody, ServerLimits, serve_on,
};
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::handler::Handler;

/// Maximum connections per port.
const MAX_CONNECTIONS: usize = 16_384;

/// State shared by the servers of all ports.
#[derive(Clone)]
pub(super) struct Servers {
    pub(super) handler: Arc<Handler>,
    pub(super) proxy_protocol: ProxyProtocol,
    pub(super) drain_timeout: Duration,
}

impl Servers {
    /// Serves a port until the sender of `stop` is dropped, then drains it. `own_port` is its number if it
    /// belongs to a single app.
    pub(super) async fn serve(
        self,
        socket: TcpListener,
        tls: Option<ServerTls>,
        own_port: Option<u16>,
        mut stop: watch::Receiver<()>,
    ) {
        let Servers { handler, proxy_protocol, drain_timeout } = self;
        let limits = ServerLimits {
            connections: MAX_CONNECTIONS,
            last_requests: drain_timeout,
            clients: Clients::Public,
            ..ServerLimits::default()
        };
        let workers = handler.proxy.settings().workers.clone();
        // Boxed: otherwise idle connections would reserve memory for the future of a request.
        let answer = move |request: Request<RequestBody>, connection: ConnectionHandle| {
            let handler = handler.clone();
            Box::pin(async move {
                let response = handler.answer(request, &connection, own_port).await;
                if response.status().is_server_error() {
                    handler.counters.server_errors.fetch_add(1, Ordering::Relaxed);
                }
                response
            })
        };
        let stopped = async move { _ = stop.changed().await };
        serve_on(workers, Listener { socket, proxy_protocol }, tls, limits, answer, stopped).await;
    }
}
