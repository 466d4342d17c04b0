//! Sends a request upstream, with retries and failover to other servers.

use std::io::ErrorKind;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{Request, Response, request};
use http_body::Body as _;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use serving::body::Body;

use super::body::{OutgoingBody, UpstreamBody};
use super::connection::{Connection, SendError};
use super::error::{ProxyError, UpstreamError};
use super::private::PrivatePool;
use super::{ReverseProxy, Upstream, lost_host};
use crate::ingress::OpenRequest;

/// After this time no further upstream server is tried.
const MAX_SEARCH: Duration = Duration::from_secs(10);
/// Maximum size of an error response that is buffered because it arrived before the request was fully sent.
const MAX_EARLY_ERROR: u64 = 64 << 10;

/// The head of a response, and the connection that has its body.
pub(super) struct Answer {
    pub response: Response<Incoming>,
    pub connection: Box<Connection>,
    /// Index of the upstream server.
    pub upstream: usize,
    /// Counts the request as open.
    pub open: Option<OpenRequest>,
}

impl Answer {
    /// The response to the client, whose body is received while it is sent.
    pub(super) fn into_response(self) -> Response<Body> {
        let Answer { response, connection, open, .. } = self;
        response.map(|incoming| {
            if incoming.is_end_stream() {
                // If the connection isn't idle now, it can't be used again.
                drop(connection.keep_if_idle());
                Body::from(Bytes::new())
            } else {
                Body::new(UpstreamBody::new(incoming, connection, open))
            }
        })
    }

    /// Whether this is a short error that came before the end of the request, such as 413 for a large body.
    pub(super) fn is_early_error(&self) -> bool {
        let (status, body) = (self.response.status(), self.response.body());
        let is_error = status.is_client_error() || status.is_server_error();
        is_error
            && !self.connection.is_idle()
            && body.size_hint().exact().is_some_and(|size| size <= MAX_EARLY_ERROR)
    }

    /// Buffers the whole response and releases the request body. The gateway's server then drains that body
    /// before it responds, because many clients don't read a response while they are still sending.
    pub(super) async fn into_whole_response(self) -> Result<Response<Body>, ProxyError> {
        let Answer { response, connection, open, .. } = self;
        let address = connection.address();
        let (head, incoming) = response.into_parts();
        let body = UpstreamBody::new(incoming, connection, open).collect().await;
        let broken = |error| ProxyError::Upstream(address, UpstreamError::Broken(error));
        Ok(Response::from_parts(head, Body::from(body.map_err(broken)?.to_bytes())))
    }
}

/// An upstream server has not answered.
pub(super) struct Failure {
    pub error: ProxyError,
    /// The request, if it may be sent to another server.
    pub request: Option<Box<Request<OutgoingBody>>>,
}

/// The head of a request that may be retried. Only idempotent requests without a body qualify, because the server
/// may have handled the first attempt.
pub(super) struct Repeatable(pub request::Parts);

impl Repeatable {
    pub(super) fn request(&self) -> Request<OutgoingBody> {
        Request::from_parts(self.0.clone(), OutgoingBody::default())
    }
}

fn has_failed(upstream: &Upstream) -> bool {
    upstream.load.as_ref().is_some_and(|load| load.has_failed())
}

impl ReverseProxy {
    /// Sends a request to the first upstream server that accepts it. Servers with a recent connection failure
    /// come last.
    pub(super) async fn send_to_any(
        &self,
        request: Request<OutgoingBody>,
        upstreams: &[Upstream],
        private_pool: Option<&PrivatePool>,
    ) -> Result<Answer, ProxyError> {
        let started = Instant::now();
        let (head, body) = request.into_parts();
        let repeatable = (head.method.is_idempotent() && body.is_empty()).then(|| Repeatable(head.clone()));
        let request = Request::from_parts(head, body);
        let indexed = || upstreams.iter().enumerate();
        let first = indexed().find(|(_, upstream)| !has_failed(upstream)).or_else(|| indexed().next());
        let (first, upstream) = first.ok_or(ProxyError::NoUpstream)?;
        // Giving up on a lost host only helps if another server can take the request.
        let spare = if upstreams.len() > 1 { repeatable.as_ref() } else { None };
        let sending = self.send(first, upstream, request, repeatable.as_ref(), private_pool);
        let sent = self.unless_host_is_lost(pin!(sending), upstream, spare).await;
        let mut failure = match sent {
            Ok(answer) => return Ok(answer),
            Err(failure) => failure,
        };
        let mut fallbacks: Vec<_> = indexed().filter(|(index, _)| *index != first).collect();
        fallbacks.sort_by_key(|(_, upstream)| has_failed(upstream));
        for (index, upstream) in fallbacks {
            let Some(request) = failure.request else { break };
            if started.elapsed() >= MAX_SEARCH {
                break;
            }
            let sending = pin!(self.send(index, upstream, *request, repeatable.as_ref(), private_pool));
            failure = match self.unless_host_is_lost(sending, upstream, spare).await {
                Ok(answer) => return Ok(answer),
                Err(failure) => failure,
            };
        }
        Err(failure.error)
    }

    /// Waits for a response. With a `spare` copy of the request, it gives up when the upstream's host is gone.
    async fn unless_host_is_lost(
        &self,
        sending: impl Future<Output = Result<Answer, Failure>>,
        upstream: &Upstream,
        spare: Option<&Repeatable>,
    ) -> Result<Answer, Failure> {
        let Some(spare) = spare else { return sending.await };
        tokio::select! {
            biased;
            sent = sending => sent,
            () = lost_host::detect(upstream, self.settings.connect_timeout) => {
                let error = UpstreamError::Unreachable(ErrorKind::HostUnreachable.into());
                let request = Some(spare.request().into());
                Err(Failure { error: ProxyError::Upstream(upstream.address, error), request })
            }
        }
    }

    /// Sends a request to one upstream server, first over idle connections. `index` is its position, for the answer.
    pub(super) async fn send(
        &self,
        index: usize,
        upstream: &Upstream,
        mut request: Request<OutgoingBody>,
        repeatable: Option<&Repeatable>,
        private: Option<&PrivatePool>,
    ) -> Result<Answer, Failure> {
        let open = upstream.load.as_ref().map(|load| load.begin());
        let shard = private.map_or_else(|| self.pool.own_shard(), |private| &private.http1);
        let timeout = self.response_timeout(upstream);
        // A long-idle connection will do if the request can be retried, or if a new one would lack the client's authentication.
        let takes_any = repeatable.is_some() || private.is_some();
        let answer = |(response, connection)| Answer { response, connection, upstream: index, open };
        let failed = |error| ProxyError::Upstream(upstream.address, error);
        // The server may close an idle connection at any time.
        while let Some(connection) = shard.take(upstream, takes_any) {
            match (connection.send(request, timeout).await, repeatable) {
                (Ok(answered), _) => return Ok(answer(answered)),
                (Err(SendError::Unsent(unsent, _)), _) => request = *unsent,
                (Err(SendError::Broken(_)), Some(repeatable)) => request = repeatable.request(),
                (Err(error), _) => return Err(Failure { error: failed(error.into()), request: None }),
            }
        }
        // Boxed: otherwise the future of each request would have room for a TLS handshake, and be copied with it.
        let opening = Box::pin(Connection::open(upstream, &self.settings, Arc::downgrade(shard)));
        let connection = match opening.await {
            Ok(connection) => connection,
            Err(error) => {
                if let Some(load) = &upstream.load {
                    load.connection_failed();
                }
                return Err(Failure { error: failed(error), request: Some(request.into()) });
            }
        };
        let (error, request) = match connection.send(request, timeout).await {
            Ok(answered) => return Ok(answer(answered)),
            Err(SendError::Unsent(unsent, error)) => (SendError::Broken(error), Some(unsent)),
            Err(SendError::Late(limit)) => (SendError::Late(limit), None),
            Err(broken) => (broken, repeatable.map(|repeatable| repeatable.request().into())),
        };
        Err(Failure { error: failed(error.into()), request })
    }
}
