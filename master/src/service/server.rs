//! Server of the master's port: dispatches requests to the HTTP API, the agents' links or the tunnels.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::Either;
use http::{Request, Response, Version};
use libmesos::Envelope;
use security::ServerTls;
use serving::body::Body;
use serving::server::{ConnectionHandle, RequestBody, ServerLimits};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tower::Service as _;
use wire::link::agent_tunnel_server::SERVICE_NAME as TUNNELS;

use super::links::LinkServer;
use super::tunnels::TunnelServer;
use crate::api::{Api, Drivers};

/// Maximum number of connections: 50,000 agents with a connection each, and all other clients.
const MAX_CONNECTIONS: usize = 100_000;
/// Time that running requests have to finish when the master stops.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for the first request of a connection, in effect unlimited. Mesos' scheduler library opens its connection
/// for calls when it subscribes, and sends nothing there until the first offer. If that connection is closed, it
/// assumes that the master has stopped. Idle connections are closed when there are too many.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 3600);

/// Prefix of the content types of gRPC requests.
const GRPC: &[u8] = b"application/grpc";

/// Services of the master's port.
pub struct Server {
    /// All requests except gRPC.
    pub api: Arc<Api>,
    /// Messages of schedulers on libmesos.
    pub drivers: Arc<Drivers>,
    pub links: LinkServer,
    /// Connections to the agents' HTTP APIs.
    pub tunnels: TunnelServer,
}

pub fn limits() -> ServerLimits {
    ServerLimits {
        connections: MAX_CONNECTIONS,
        first_request: FIRST_REQUEST_TIMEOUT,
        last_requests: SHUTDOWN_TIMEOUT,
        ..ServerLimits::default()
    }
}

/// Serves requests until `ends` is true. Then running requests get some seconds to finish.
pub async fn serve(
    listener: TcpListener,
    server: Server,
    tls: Option<ServerTls>,
    limits: ServerLimits,
    mut ends: watch::Receiver<bool>,
) {
    let server = Arc::new(server);
    let handler = move |request: Request<RequestBody>, connection: ConnectionHandle| {
        // Only messages of schedulers on libmesos have an envelope.
        let Some(envelope) = Envelope::receive(&request, &connection) else {
            return Either::Left(dispatch(request, connection, server.clone()));
        };
        let drivers = server.drivers.clone();
        Either::Right(Box::pin(async move { drivers.handle(envelope, request, connection).await }))
    };
    let end = async move {
        // A dropped sender means that the master has stopped, too.
        let _ = ends.wait_for(|end| *end).await;
    };
    serving::server::serve_on(serving::server::Workers::default(), listener, tls, limits, handler, end).await;
}

async fn dispatch(
    request: Request<RequestBody>,
    connection: ConnectionHandle,
    server: Arc<Server>,
) -> Response<Body> {
    let content_type = request.headers().get(http::header::CONTENT_TYPE);
    let is_grpc = content_type.is_some_and(|value| value.as_bytes().starts_with(GRPC));
    // A link is authenticated by the certificate of its connection. Gateways forward requests over HTTP/1.1 with their
    // own certificate, with which their users must not register agents.
    if is_grpc && request.version() == Version::HTTP_2 {
        if request.uri().path().trim_start_matches('/').starts_with(TUNNELS) {
            return Box::pin(open_tunnel(request, server)).await;
        }
        return Box::pin(server.links.call(request, connection)).await;
    }
    if let Some(refusal) = serving::level::refusal(request.headers()) {
        return refusal;
    }
    // Boxed to keep this future small: it also serves the agents' links, which stay open for years.
    Box::pin(server.api.handle(request, connection)).await
}

async fn open_tunnel(request: Request<RequestBody>, server: Arc<Server>) -> Response<Body> {
    let Ok(response) = server.tunnels.clone().call(request).await;
    response.map(Body::new)
}

#[cfg(test)]
mod tests {
    fn size<A, B, C, F>(_: impl Fn(A, B, C) -> F) -> usize {
        size_of::<F>()
    }

    #[test]
    fn agent_link_request_uses_little_memory() {
        let size = size(super::dispatch);
        assert!(size <= 1024, "{size} bytes");
    }
}
