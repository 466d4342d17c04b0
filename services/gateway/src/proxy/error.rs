//! Errors of the proxy, and the responses that tell clients about them.

use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::{Request, Response, StatusCode};
use model::error_chain;
use serving::body::Body;
use serving::responses::text;

use super::body::OutgoingBody;

/// Why a request could not be proxied.
#[derive(Debug, thiserror::Error)]
pub(super) enum ProxyError {
    #[error("CONNECT is only for forward proxies")]
    Connect,
    #[error("the host name is not valid in HTTP/2")]
    InvalidHost,
    #[error("the body of the client's request ended early or is malformed")]
    BrokenRequest,
    #[error("the client stopped sending its request, and the timeout expired")]
    StalledRequest,
    #[error("there is no upstream server")]
    NoUpstream,
    #[error("too many WebSockets are open")]
    TooManyUpgrades,
    #[error("no answer from {0}")]
    Upstream(SocketAddr, #[source] UpstreamError),
}

/// Shared, because all requests that wait for a connection get its error.
type Source = Arc<dyn Error + Send + Sync>;

/// Why an upstream server has not answered.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum UpstreamError {
    #[error("can't connect")]
    Unreachable(#[source] Source),
    #[error("the connection broke")]
    Broken(#[source] Source),
    #[error("the stream was reset")]
    Reset(#[source] Source),
    #[error("the request was refused")]
    Refused(#[source] Source),
    #[error("the response is not valid")]
    Invalid(#[source] Source),
    #[error("timed out after {} seconds", .0.as_secs())]
    Late(Duration),
}

impl From<io::Error> for UpstreamError {
    fn from(error: io::Error) -> UpstreamError {
        UpstreamError::Unreachable(Arc::new(error))
    }
}

impl From<hyper::Error> for UpstreamError {
    fn from(error: hyper::Error) -> UpstreamError {
        if error.is_parse() {
            UpstreamError::Invalid(Arc::new(error))
        } else {
            UpstreamError::Broken(Arc::new(error))
        }
    }
}

impl From<h2::Error> for UpstreamError {
    fn from(error: h2::Error) -> UpstreamError {
        // h2 itself ends a stream or connection only if the server violates the protocol or a limit.
        if error.is_library() {
            UpstreamError::Invalid(Arc::new(error))
        } else if error.is_reset() && error.is_remote() {
            UpstreamError::Reset(Arc::new(error))
        } else {
            UpstreamError::Broken(Arc::new(error))
        }
    }
}

/// Why a request got no response on a connection.
pub(super) enum SendError {
    /// The HTTP/1.1 connection was closed before it. Nothing of the request was sent.
    Unsent(Box<Request<OutgoingBody>>, UpstreamError),
    /// The HTTP/2 server hasn't processed the request. It is returned unless too much of its body was sent.
    Refused(Option<Box<Request<OutgoingBody>>>, UpstreamError),
    /// The connection or stream broke, or the response isn't valid.
    Broken(UpstreamError),
    /// The timeout expired.
    Late(Duration),
}

/// A response extension with the cause of a proxy error. It contains addresses that clients must not see.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FailureCause {
    pub kind: FailureKind,
    pub text: String,
}

/// The class of a proxy error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FailureKind {
    /// No connection could be opened.
    Unreachable,
    /// The connection ended before the response.
    Broken,
    /// The HTTP/2 server reset the stream before the response, or kept refusing it.
    StreamReset,
    /// The upstream server's answer isn't valid HTTP, or its head is too large.
    InvalidResponse,
    TimedOut,
    NoUpstream,
    TooManyUpgrades,
    /// The client caused the error. It says nothing about the upstream server.
    BadRequest,
}

impl ProxyError {
    fn kind(&self) -> FailureKind {
        match self {
            ProxyError::Connect
            | ProxyError::InvalidHost
            | ProxyError::BrokenRequest
            | ProxyError::StalledRequest => FailureKind::BadRequest,
            ProxyError::NoUpstream => FailureKind::NoUpstream,
            ProxyError::TooManyUpgrades => FailureKind::TooManyUpgrades,
            ProxyError::Upstream(_, UpstreamError::Unreachable(_)) => FailureKind::Unreachable,
            ProxyError::Upstream(_, UpstreamError::Invalid(_)) => FailureKind::InvalidResponse,
            ProxyError::Upstream(_, UpstreamError::Broken(_)) => FailureKind::Broken,
            ProxyError::Upstream(_, UpstreamError::Reset(_) | UpstreamError::Refused(_)) => {
                FailureKind::StreamReset
            }
            ProxyError::Upstream(_, UpstreamError::Late(_)) => FailureKind::TimedOut,
        }
    }

    /// The response to the client.
    pub(super) fn into_response(self) -> Response<Body> {
        let (status, message) = match &self {
            ProxyError::Connect => (StatusCode::METHOD_NOT_ALLOWED, "CONNECT is not supported"),
            ProxyError::InvalidHost => (StatusCode::BAD_REQUEST, "The Host header is not valid"),
            ProxyError::BrokenRequest => (StatusCode::BAD_REQUEST, "The body ended early or is malformed"),
            // Not 408, after which browsers repeat a POST.
            ProxyError::StalledRequest => (StatusCode::GATEWAY_TIMEOUT, "The body took too long to arrive"),
            ProxyError::NoUpstream => (StatusCode::SERVICE_UNAVAILABLE, "No upstream server is available"),
            ProxyError::TooManyUpgrades => {
                (StatusCode::SERVICE_UNAVAILABLE, "Too many WebSockets are open; try again later")
            }
            ProxyError::Upstream(_, UpstreamError::Late(_)) => {
                (StatusCode::GATEWAY_TIMEOUT, "The upstream server timed out")
            }
            ProxyError::Upstream(..) => (StatusCode::BAD_GATEWAY, "The upstream server is not responding"),
        };
        let cause = error_chain(&self);
        tracing::debug!(cause, "failed to proxy a request");
        let mut response = text(status, message);
        response.extensions_mut().insert(FailureCause { kind: self.kind(), text: cause });
        response
    }
}
