//! Connections to masters and agents, with or without TLS.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use coordination::HostPort;
use http::Uri;
use hyper_util::rt::TokioIo;
use security::{ClientTls, Stream, await_optional};
use tokio::net::TcpStream;

use crate::gateways::Gateways;
use crate::http::CONNECT_TIMEOUT;

/// Opens connections; cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Connector {
    tls: Option<ClientTls>,
    pub(crate) gateways: Arc<Gateways>,
}

impl Connector {
    pub(crate) fn new(tls: Option<ClientTls>) -> Connector {
        Connector { tls, gateways: Arc::default() }
    }

    /// Reloads changed certificate files; never returns.
    pub(crate) fn follow(&self) -> impl Future<Output = ()> + Send + use<> {
        await_optional(self.tls.as_ref().map(ClientTls::watch_files))
    }

    /// Scheme of URLs: `http` or `https`.
    pub(crate) fn scheme(&self) -> &'static str {
        if self.tls.is_some() { "https" } else { "http" }
    }

    /// Opens a connection, with the TLS handshake done.
    pub(crate) async fn connect(&self, host: &str, port: u16) -> io::Result<Stream> {
        let to = HostPort { host: host.to_owned(), port };
        // The first gateway's address stands for all gateways, so that the connection can fail over.
        if self.gateways.first() == Some(&to) {
            return self.gateways.connect(|gateway| self.connect_to(gateway)).await;
        }
        self.connect_to(to).await
    }

    async fn connect_to(&self, to: HostPort) -> io::Result<Stream> {
        let host = to.host.as_str();
        let connect = async {
            let stream = TcpStream::connect((host, to.port)).await?;
            stream.set_nodelay(true)?;
            match &self.tls {
                None => Ok(Stream::Plain(stream)),
                Some(tls) => tls.connect(host, stream).await,
            }
        };
        tokio::time::timeout(CONNECT_TIMEOUT, connect).await?
    }
}

type Connecting = Pin<Box<dyn Future<Output = io::Result<TokioIo<Stream>>> + Send>>;

impl tower::Service<Uri> for Connector {
    type Response = TokioIo<Stream>;
    type Error = io::Error;
    type Future = Connecting;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Connecting {
        let connector = self.clone();
        Box::pin(async move {
            // A URI has brackets around an IPv6 address.
            let host = uri.host().unwrap_or_default().trim_start_matches('[').trim_end_matches(']');
            let port = uri.port_u16().unwrap_or_default();
            connector.connect(host, port).await.map(TokioIo::new)
        })
    }
}
