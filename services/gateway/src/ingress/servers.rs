//! Starts the HTTP servers of the ingress ports, and drains them.

use std::sync::Arc;
use std::time::Duration;

use http::Request;
use security::ServerTls;
use serving::server::{
    Clients, ConnectionHandle, Listener, ProxyProtocol, RequestBody, ServerLimits, serve_on,
};
use tokio::net::TcpListener;
use tokio::sync::oneshot;

use super::handler::Handler;

/// Most connections of a port.
const MAX_CONNECTIONS: usize = 16_384;

/// What the servers of all ports share.
#[derive(Clone)]
pub(super) struct Servers {
    pub(super) handler: Arc<Handler>,
    pub(super) proxy_protocol: ProxyProtocol,
    pub(super) drain_timeout: Duration,
}

impl Servers {
    /// Serves a port until the sender of `end` is dropped, and then drains it. `own_port` is its number if it belongs to one
    /// app.
    pub(super) async fn serve(
        self,
        socket: TcpListener,
        tls: Option<ServerTls>,
        own_port: Option<u16>,
        end: oneshot::Receiver<()>,
    ) {
        let Servers { handler, proxy_protocol, drain_timeout } = self;
        let limits = ServerLimits {
            connections: MAX_CONNECTIONS,
            last_requests: drain_timeout,
            clients: Clients::Public,
            ..ServerLimits::default()
        };
        let workers = handler.proxy.workers().clone();
        // Boxed: otherwise idle connections would reserve memory for the future of a request.
        let answer = move |request: Request<RequestBody>, connection: ConnectionHandle| {
            let handler = handler.clone();
            Box::pin(async move { handler.answer(request, &connection, own_port).await })
        };
        serve_on(workers, Listener { socket, proxy_protocol }, tls, limits, answer, async { _ = end.await })
            .await;
    }
}
