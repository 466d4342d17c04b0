//! Proxies requests over HTTP/2, as gRPC requires. All requests to a server share one connection.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Mutex;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use background::Executor;
use http::header::{HOST, HeaderValue, TE, TRANSFER_ENCODING};
use http::{Request, Response, Uri, Version};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::TokioIo;
use locking::lock;
use security::ClientTls;
use serving::body::Body;
use tokio::time::timeout;

use super::body::OutgoingBody;
use super::connection::{SendError, connect};
use super::error::{ProxyError, UpstreamError};
use super::{ReverseProxy, Upstream, UsedUpstream};

/// A connection is retired after this long without a new request, and closes after its last stream.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Flow-control windows in bytes. The connection window has room for many streams whose clients don't read.
const STREAM_WINDOW_SIZE: u32 = 256 << 10;
const CONNECTION_WINDOW_SIZE: u32 = 1 << 30;

/// Connections by address and encryption, with the time of their last request.
type Senders = HashMap<(SocketAddr, bool), (SendRequest<OutgoingBody>, Instant)>;

#[derive(Debug, Default)]
pub(super) struct Http2Pool(Mutex<Senders>);

impl Http2Pool {
    fn get(&self, upstream: &Upstream) -> Option<SendRequest<OutgoingBody>> {
        let mut senders = lock(&self.0);
        let (sender, last_use) = senders.get_mut(&(upstream.address, upstream.tls.is_some()))?;
        *last_use = Instant::now();
        Some(sender.clone())
    }

    fn put(&self, upstream: &Upstream, sender: SendRequest<OutgoingBody>) {
        lock(&self.0).insert((upstream.address, upstream.tls.is_some()), (sender, Instant::now()));
    }

    pub(super) fn close_idle(&self) {
        lock(&self.0)
            .retain(|_, (sender, last_use)| !sender.is_closed() && last_use.elapsed() < IDLE_TIMEOUT);
    }
}

impl ReverseProxy {
    /// Sends a request that is prepared for HTTP/1.1 to the first upstream server that accepts a connection.
    pub(super) async fn exchange_http2(
        &self,
        mut request: Request<OutgoingBody>,
        upstreams: &[Upstream],
        pool: &Http2Pool,
    ) -> Result<Response<Body>, ProxyError> {
        let mut failure = ProxyError::NoUpstream;
        convert(&mut request, upstreams.first().is_some_and(|first| first.tls.is_some()))?;
        for (index, upstream) in upstreams.iter().enumerate() {
            let open = upstream.load.as_ref().map(|load| load.begin());
            let failed = |error| ProxyError::Upstream(upstream.address, error);
            let sender = match pool.get(upstream).filter(|sender| !sender.is_closed()) {
                Some(sender) => Ok(sender),
                None => self.open_http2(upstream).await.inspect(|new| pool.put(upstream, new.clone())),
            };
            let sender = match sender {
                Ok(sender) => sender,
                Err(error) => {
                    upstream.load.iter().for_each(|load| load.connection_failed());
                    failure = failed(error);
                    continue;
                }
            };
            match send(sender, request, self.response_timeout(upstream)).await {
                Ok(mut response) => {
                    response.extensions_mut().insert(UsedUpstream(index));
                    *response.version_mut() = Version::default();
                    let counted = move |frame| {
                        // The request counts as open until the body is dropped.
                        let _open = &open;
                        frame
                    };
                    return Ok(response.map(|body| Body::new(body.map_frame(counted))));
                }
                Err(SendError::Unsent(unsent, error)) => {
                    request = *unsent;
                    failure = failed(UpstreamError::Broken(error));
                }
                Err(error) => return Err(failed(error.into())),
            }
        }
        Err(failure)
    }

    async fn open_http2(&self, upstream: &Upstream) -> Result<SendRequest<OutgoingBody>, UpstreamError> {
        let mut settings = (*self.settings).clone();
        settings.tls = settings.tls.as_ref().map(ClientTls::for_http2);
        let stream = connect(upstream, &settings).await?;
        let mut builder = http2::Builder::new(Executor);
        builder
            .initial_stream_window_size(STREAM_WINDOW_SIZE)
            .initial_connection_window_size(CONNECTION_WINDOW_SIZE);
        let handshake = builder.handshake(TokioIo::new(stream)).await;
        let (sender, driver) =
            handshake.map_err(|error| UpstreamError::Unreachable(io::Error::other(error)))?;
        // The driver's errors surface in the responses.
        background::spawn(driver);
        Ok(sender)
    }
}

/// Moves the host into the URI, and removes the framing of HTTP/1.1.
fn convert(request: &mut Request<OutgoingBody>, is_encrypted: bool) -> Result<(), ProxyError> {
    let host = request.headers_mut().remove(HOST).ok_or(ProxyError::InvalidHost)?;
    let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
    let uri = Uri::builder().scheme(if is_encrypted { "https" } else { "http" });
    *request.uri_mut() =
        uri.authority(host.as_bytes()).path_and_query(path).build().map_err(|_| ProxyError::InvalidHost)?;
    request.headers_mut().remove(TRANSFER_ENCODING);
    // gRPC servers refuse requests without it.
    request.headers_mut().insert(TE, HeaderValue::from_static("trailers"));
    Ok(())
}

/// Waits for the head of the response, as long as the request's body makes progress within each `limit`.
async fn send(
    mut sender: SendRequest<OutgoingBody>,
    request: Request<OutgoingBody>,
    limit: Duration,
) -> Result<Response<Incoming>, SendError> {
    let progress = request.body().progress();
    let mut response = pin!(sender.try_send_request(request));
    loop {
        match timeout(limit, &mut response).await {
            Ok(answer) => return answer.map_err(SendError::from),
            Err(_) if progress.as_ref().is_some_and(|progress| progress.swap(false, Ordering::Relaxed)) => {}
            Err(_) => return Err(SendError::Late(limit)),
        }
    }
}
