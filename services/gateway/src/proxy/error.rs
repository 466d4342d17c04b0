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
pub(crate) struct FailureCause(pub String);

impl ProxyError {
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
        response.extensions_mut().insert(FailureCause(cause));
        response
    }
}
