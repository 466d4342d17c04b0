//! The reverse proxy: streams requests to upstream servers over HTTP/1.1 (or `http2`), and their responses
//! back.
//!
//! `attempts` is the loop for both protocols, and `retry` decides what it repeats. `connection` is one HTTP/1.1
//! connection, `pool` keeps idle ones (`private` those of a single client), `headers` rewrites headers in both directions,
//! and `upgrade` passes WebSockets through. An HTTP/1.1 request needs no second task: the task that serves the client also
//! drives the upstream connection. Requests are boxed, since each nested future would otherwise hold two copies.

mod answer;
mod attempts;
mod body;
mod client;
mod connection;
mod error;
mod failover;
mod headers;
mod http2;
mod lost_host;
mod origin;
mod pool;
mod private;
mod retry;
#[cfg(test)]
mod tests;
mod upgrade;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use http::header::{EXPECT, HOST, HeaderValue};
use http::{HeaderMap, Method, Request, Response};
use http_body::Body as _;
use security::ClientTls;
use serving::body::Body;
use serving::server::{ConnectionHandle, RequestBody, Workers};

use crate::ingress::UpstreamLoad;
use attempts::{Delivery, Failure, Repeatable};
use body::OutgoingBody;
use error::ProxyError;
use pool::Pool;
use private::PrivatePool;
use upgrade::Upgrade;

pub(crate) use client::{ClientInfo, TrustedProxies};
pub(crate) use error::{FailureCause, FailureKind};
pub(crate) use failover::Failover;
pub(crate) use lost_host::Standing;
pub(crate) use origin::{Origin, connect_from};
pub(crate) use pool::Statistics;
pub(crate) use routing::labels::{MAX_RESPONSE_TIMEOUT, UpstreamOptions};

/// An address to which requests are sent.
#[derive(Clone, Debug)]
pub(crate) struct Upstream {
    pub address: SocketAddr,
    /// Name in the server's certificate if the connection is encrypted.
    pub tls: Option<String>,
    /// Counts open requests and failed connections.
    pub load: Option<Arc<UpstreamLoad>>,
    pub options: UpstreamOptions,
    /// Set if the server must not see the gateway's address. Only for HTTP/1.1.
    pub origin: Option<Origin>,
}

/// In a response's extensions: the index of the upstream server that has sent it, if there were several.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct UsedUpstream(pub usize);

/// A request that has reached no upstream server, or may be repeated since its server is gone. Its body is unread.
pub(crate) enum Unsent {
    New(Box<Request<RequestBody>>),
    /// No connection could be opened. It may only go to upstream servers with the same options.
    Returned(Box<Returned>),
}

pub(crate) struct Returned {
    prepared: Prepared,
    error: ProxyError,
}

/// A request whose head is rewritten for upstream servers.
struct Prepared {
    request: Box<Request<OutgoingBody>>,
    upgrade: Option<Upgrade>,
    is_http2: bool,
    private: Option<Arc<PrivatePool>>,
    failover: Option<Failover>,
    /// Whether a server has exited while it had the request. That may be the cause, so it is then handed back only once.
    has_broken: bool,
}

impl Unsent {
    /// The length of the body, if it is known.
    pub fn body_length(&self) -> Option<u64> {
        match self {
            Unsent::New(request) => request.body().size_hint().exact(),
            Unsent::Returned(returned) => returned.prepared.request.body().size_hint().exact(),
        }
    }
}

/// Settings of a [`ReverseProxy`].
#[derive(Clone, Debug)]
pub(crate) struct ProxySettings {
    /// The threads that serve requests. Each keeps its own upstream connections.
    pub workers: Workers,
    /// TLS for encrypted upstream servers; without it they can't be reached.
    pub tls: Option<ClientTls>,
    /// Whether upstream servers get the `Host` of the client's request instead of their own address.
    pub keeps_host: bool,
    /// Timeout for opening a connection.
    pub connect_timeout: Duration,
    /// Timeout for the response head, counted from the last part of the request. Bodies and WebSockets have
    /// no timeout.
    pub response_timeout: Duration,
    pub trusted_proxies: TrustedProxies,
}

impl Default for ProxySettings {
    fn default() -> Self {
        ProxySettings {
            workers: Workers::default(),
            tls: None,
            keeps_host: true,
            connect_timeout: Duration::from_secs(3),
            response_timeout: Duration::from_secs(60),
            trusted_proxies: TrustedProxies::default(),
        }
    }
}

/// A reverse proxy with its connections to upstream servers. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct ReverseProxy {
    settings: Arc<ProxySettings>,
    pool: Arc<Pool>,
}

impl ReverseProxy {
    /// Creates a proxy. Must be called within a tokio runtime.
    pub fn new(settings: ProxySettings) -> ReverseProxy {
        let pool = Arc::new(Pool::default());
        background::Loops::start_detached("idle connections", Pool::close_idle(Arc::downgrade(&pool)));
        ReverseProxy { settings: Arc::new(settings), pool }
    }

    pub fn settings(&self) -> &ProxySettings {
        &self.settings
    }

    /// The client of a request with these headers.
    pub fn client(&self, connection: &ConnectionHandle, headers: &HeaderMap) -> ClientInfo {
        self.settings.trusted_proxies.identify(connection.into(), headers)
    }

    fn response_timeout(&self, upstream: &Upstream) -> Duration {
        upstream.options.response_timeout.unwrap_or(self.settings.response_timeout)
    }

    /// The upstream servers with which a client has authenticated a connection.
    pub fn pinned(&self, connection: &ConnectionHandle, client: &ClientInfo) -> Vec<SocketAddr> {
        let private = self.pool.private.existing(connection, client);
        private.map(|private| private.http1.addresses()).unwrap_or_default()
    }

    /// Counters since the start.
    pub fn statistics(&self) -> Statistics {
        self.pool.statistics()
    }

    /// Proxies a request to the first upstream server that accepts it, including streams and WebSockets. Path
    /// and headers are sent unchanged, except for hop-by-hop headers. The request is repeated, also on the next
    /// server, if it wasn't processed or is safe to retry.
    ///
    /// Failures are answered with an error status, and have a [`FailureCause`] in their extensions.
    pub async fn forward(
        &self,
        request: Box<Request<RequestBody>>,
        upstreams: &[Upstream],
        connection: &ConnectionHandle,
        client: &ClientInfo,
    ) -> Response<Body> {
        let sent = self
            .try_forward(Unsent::New(request), upstreams, &|_| Standing::Needed, connection, client)
            .await;
        sent.unwrap_or_else(|unsent| self.give_up(unsent))
    }

    /// Like [`Self::forward`], but hands the request back if it is [`Unsent`]. `standing` tells what has become of the
    /// upstream server with an index.
    pub async fn try_forward(
        &self,
        unsent: Unsent,
        upstreams: &[Upstream],
        standing: &(dyn Fn(usize) -> Standing + Sync),
        connection: &ConnectionHandle,
        client: &ClientInfo,
    ) -> Result<Response<Body>, Unsent> {
        let Some(first) = upstreams.first() else { return Err(unsent) };
        let prepared = match unsent {
            Unsent::New(request) => self.prepare(request, first, connection, client),
            Unsent::Returned(returned) => Ok(returned.prepared),
        };
        let Prepared { request, upgrade, is_http2, private, failover, has_broken } = match prepared {
            Ok(prepared) => prepared,
            Err(error) => return Ok(self.fail(error)),
        };

        let answered = if let Some(failover) = failover {
            Box::pin(self.send_to_leader(request, first.clone(), failover)).await
        } else {
            let repeatable = Repeatable::copy_if(&request, request.method().is_idempotent());
            let delivery = Delivery {
                is_http2,
                repeatable: repeatable.as_ref(),
                private: private.as_deref(),
                standing: Some(standing),
            };
            match self.send_to_any(request, upstreams, delivery).await {
                Err(failure) if failure.is_server_gone() && !(has_broken && failure.has_broken) => {
                    let has_broken = has_broken || failure.has_broken;
                    let Failure { error, request: Some(request), .. } = failure else {
                        return Ok(self.fail(failure.error));
                    };
                    let prepared =
                        Prepared { request, upgrade, is_http2, private, failover: None, has_broken };
                    return Err(Unsent::Returned(Box::new(Returned { prepared, error })));
                }
                sent => sent.map_err(|failure| failure.error),
            }
        };
        let mut answer = match answered {
            Ok(answer) => answer,
            Err(error) => return Ok(self.fail(error)),
        };

        headers::prepare_response(&mut answer.response);
        answer.mark_if_endless();
        if upstreams.len() > 1 {
            answer.response.extensions_mut().insert(UsedUpstream(answer.upstream));
        }

        let response = match upgrade {
            Some(upgrade) if upgrade::is_accepted(&answer.response) => upgrade.connect(answer, &self.pool),
            _ if answer.is_early_error() => Box::pin(answer.into_whole_response()).await,
            _ => Ok(answer.into_response()),
        };
        Ok(response.unwrap_or_else(|error| self.fail(error)))
    }

    /// The response to a request that won't be tried again.
    pub fn give_up(&self, unsent: Unsent) -> Response<Body> {
        match unsent {
            Unsent::New(_) => {
                self.pool.own_shard().requests.fetch_add(1, Ordering::Relaxed);
                self.fail(ProxyError::NoUpstream)
            }
            Unsent::Returned(returned) => self.fail(returned.error),
        }
    }

    /// Whether a connection to an upstream server can be opened. Nothing is sent on it.
    pub async fn can_connect(&self, upstream: &Upstream) -> bool {
        connection::connect(upstream, &self.settings).await.is_ok()
    }

    fn fail(&self, error: ProxyError) -> Response<Body> {
        self.pool.own_shard().failures.fetch_add(1, Ordering::Relaxed);
        error.into_response()
    }

    /// Counts a request, and rewrites its head for upstream servers like `first`.
    fn prepare(
        &self,
        mut request: Box<Request<RequestBody>>,
        first: &Upstream,
        connection: &ConnectionHandle,
        client: &ClientInfo,
    ) -> Result<Prepared, ProxyError> {
        self.pool.own_shard().requests.fetch_add(1, Ordering::Relaxed);
        if *request.method() == Method::CONNECT {
            return Err(ProxyError::Connect);
        }

        let private = self.pool.private.get(request.headers(), connection, client);
        let upgrade = upgrade::take(&mut request);
        let (mut head, body) = request.into_parts();
        let is_http2 = first.options.is_http2 && upgrade.is_none();
        let expects_continue = headers::take_expect(&mut head, &body) && !is_http2;

        headers::prepare_request(&mut head, &body, client);
        // HTTP/1.0 needs no host.
        if !self.settings.keeps_host || !head.headers.contains_key(HOST) {
            headers::set_host(&mut head.headers, first);
        }
        if let Some(upgrade) = &upgrade {
            upgrade.announce(&mut head.headers);
        }

        let mut request = Box::new(Request::new(OutgoingBody::new(body)));
        (*request.method_mut(), *request.uri_mut(), *request.headers_mut()) =
            (head.method, head.uri, head.headers);
        if upgrade.is_some() {
            headers::spell_websocket_names(request.extensions_mut());
        }
        if is_http2 {
            http2::convert(&mut request, first.tls.is_some())?;
        }
        if expects_continue {
            request.headers_mut().insert(EXPECT, HeaderValue::from_static("100-continue"));
            body::hold_until_continue(&mut request);
        }

        let failover = head.extensions.remove();
        Ok(Prepared { request, upgrade, is_http2, private, failover, has_broken: false })
    }
}
