//! A hook that can take a connection away from a TLS server before its handshake.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use tokio::net::TcpStream;

use super::BoxFuture;

/// Sees each new connection of a TLS server, and its client, after the PROXY header. By default it takes none.
#[derive(Clone, Default)]
pub struct Diversion(Option<Arc<Hook>>);

type Hook = dyn Fn(TcpStream, SocketAddr) -> BoxFuture<Option<TcpStream>> + Send + Sync;

impl fmt::Debug for Diversion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Diversion")
    }
}

impl Diversion {
    /// `hook` returns the stream unread, or `None` when it is done with it. Meanwhile the connection counts towards the
    /// server's limit, and a shutdown waits for it like for a request.
    pub fn new<F>(hook: impl Fn(TcpStream, SocketAddr) -> F + Send + Sync + 'static) -> Diversion
    where
        F: Future<Output = Option<TcpStream>> + Send + 'static,
    {
        let boxed = move |stream: TcpStream, client: SocketAddr| -> BoxFuture<Option<TcpStream>> {
            Box::pin(hook(stream, client))
        };
        Diversion(Some(Arc::new(boxed)))
    }

    pub(super) async fn offer(self, stream: TcpStream, client: SocketAddr) -> Option<TcpStream> {
        match self.0 {
            Some(hook) => hook(stream, client).await,
            None => Some(stream),
        }
    }
}
