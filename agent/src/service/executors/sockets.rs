//! The way from custom executors in named networks to the agent: a socket in the network of each.
//!
//! All containers in a named network have the same address for the agent. At such a socket it knows which container a
//! request comes from, so that no task can act for another one.

use std::io;
use std::sync::Arc;

use http::Request;
use security::ServerTls;
use serving::server::{self, RequestBody, ServerLimits};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::access::ExecutorAccess;
use crate::api::{Api, NetworkPort};
use crate::containerizer::ExecutorSocket;

/// Serves `/api/v1/executor` at these sockets, each until its container has ended.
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

async fn serve(api: Arc<Api>, access: ExecutorAccess, tls: Option<ServerTls>, socket: ExecutorSocket) {
    let ExecutorSocket { container, listener, ended } = socket;
    let listener = match to_async(listener) {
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
    let ended = async {
        // A dropped sender means the end, too.
        let _ = ended.await;
    };
    server::serve(listener, tls, ServerLimits::default(), handler, ended).await;
}

fn to_async(listener: std::net::TcpListener) -> io::Result<TcpListener> {
    listener.set_nonblocking(true)?;
    TcpListener::from_std(listener)
}
