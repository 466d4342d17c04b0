//! Lets custom executors in overlay and CNI networks reach the agent, through a socket in each container's network.
//!
//! All containers in an overlay network have the same address for the agent. At such a socket it knows which container
//! a request comes from, so that no task can act for another one.

use std::sync::Arc;

use background::JoinSet;
use http::Request;
use network::ExecutorSocket;
use security::ServerTls;
use serving::server::{self, RequestBody, ServerLimits};
use tokio::net::TcpListener;
use tokio::sync::mpsc;

use super::access::ExecutorAccess;
use crate::api::{Api, NetworkPort};

/// Serves `/api/v1/executor` at these sockets, each until its container has exited.
pub(crate) async fn serve_sockets(
    api: Arc<Api>,
    access: ExecutorAccess,
    tls: Option<ServerTls>,
    mut sockets: mpsc::UnboundedReceiver<ExecutorSocket>,
) {
    let mut serving = JoinSet::new();
    loop {
        tokio::select! {
            Some(socket) = sockets.recv() => {
                serving.spawn(serve(api.clone(), access.clone(), tls.clone(), socket));
            }
            Some(_) = serving.join_next() => {}
            else => return,
        }
    }
}

/// Serves one container's socket until the container exits, and marks each request as coming from it.
async fn serve(api: Arc<Api>, access: ExecutorAccess, tls: Option<ServerTls>, socket: ExecutorSocket) {
    let ExecutorSocket { container, listener, ended } = socket;
    let listener = match listener.set_nonblocking(true).and_then(|()| TcpListener::from_std(listener)) {
        Ok(listener) => listener,
        Err(error) => {
            return tracing::warn!(%container, "its executor can't reach the agent: {error}");
        }
    };
    let port = listener.local_addr().map_or(0, |address| address.port());
    let handler = move |mut request: Request<RequestBody>, connection| {
        access.identify(request.headers_mut(), &container);
        request.extensions_mut().insert(NetworkPort(container.clone(), port));
        api.handle_on_port(request, connection, Api::handle_executor)
    };
    // The sender is dropped when the container exits.
    let ended = async { drop(ended.await) };
    server::serve(listener, tls, ServerLimits::default(), handler, ended).await;
}
