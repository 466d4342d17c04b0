//! Errors of the proxy, and the responses that tell clients about them.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use http::{Response, StatusCode};
use model::error_chain;
use serving::body::Body;
use serving::responses::text;

/// Why a request could not be proxied.
#[derive(Debug, thiserror::Error)]
pub(super) enum ProxyError {
    #[error("CONNECT is only for forward proxies")]
    Connect,
    #[error("the host name is not valid in HTTP/2")]
    InvalidHost,
    #[error("there is no upstream server")]
    NoUpstream,
    #[error("too many WebSockets are open")]
    TooManyUpgrades,
    #[error("no answer from {0}")]
    Upstream(SocketAddr, #[source] UpstreamError),
}

/// Why an upstream server has not answered.
#[derive(Debug, thiserror::Error)]
pub(super) enum UpstreamError {
    #[error("can't connect")]
    Unreachable(#[source] io::Error),
    #[error("the connection broke")]
    Broken(#[source] hyper::Error),
    #[error("timed out after {} seconds", .0.as_secs())]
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
    /// The connection or stream ended before the response.
    Broken,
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
            ProxyError::Connect | ProxyError::InvalidHost => FailureKind::BadRequest,
            ProxyError::NoUpstream => FailureKind::NoUpstream,
            ProxyError::TooManyUpgrades => FailureKind::TooManyUpgrades,
            ProxyError::Upstream(_, UpstreamError::Unreachable(_)) => FailureKind::Unreachable,
            ProxyError::Upstream(_, UpstreamError::Broken(error)) if error.is_parse() => {
                FailureKind::InvalidResponse
            }
            ProxyError::Upstream(_, UpstreamError::Broken(_)) => FailureKind::Broken,
            ProxyError::Upstream(_, UpstreamError::Late(_)) => FailureKind::TimedOut,
        }
    }

    /// The response to the client.
    pub(super) fn into_response(self) -> Response<Body> {
        let (status, message) = match &self {
            ProxyError::Connect => (StatusCode::METHOD_NOT_ALLOWED, "CONNECT is not supported"),
            ProxyError::InvalidHost => (StatusCode::BAD_REQUEST, "The Host header is not valid"),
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
