//! The response of an upstream server, and its conversion to the client's.

use bytes::Bytes;
use http::Response;
use http::header::CONTENT_TYPE;
use http_body::Body as _;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use serving::body::Body;

use super::body::UpstreamBody;
use super::connection::Connection;
use super::error::ProxyError;
use super::http2::StreamBody;
use crate::ingress::OpenRequest;

/// Maximum size of an error response that is buffered because it arrived before the request was fully sent.
const MAX_EARLY_ERROR: u64 = 64 << 10;

/// A response whose head has arrived.
pub(super) struct Answer {
    pub response: Response<Received>,
    /// Index of the upstream server.
    pub upstream: usize,
}

/// The source of a response's body. It counts the request as open.
pub(super) enum Received {
    Http1 { incoming: Incoming, connection: Box<Connection>, open: Option<OpenRequest> },
    Http2(Box<StreamBody>),
}

impl Received {
    /// The body for the client, which is received while it is sent.
    fn into_body(self) -> Body {
        match self {
            Received::Http1 { incoming, connection, open } if incoming.is_end_stream() => {
                connection.release(open);
                Body::from(Bytes::new())
            }
            Received::Http1 { incoming, connection, open } => {
                Body::new(UpstreamBody::new(incoming, connection, open))
            }
            Received::Http2(body) if body.is_end_stream() => Body::from(Bytes::new()),
            Received::Http2(body) => Body::new(*body),
        }
    }
}

impl Answer {
    pub(super) fn into_response(self) -> Response<Body> {
        self.response.map(Received::into_body)
    }

    /// Keeps a drain from waiting for a WebSocket or an event stream.
    pub(super) fn mark_if_endless(&self) {
        let kind = self.response.headers().get(CONTENT_TYPE);
        let is_event_stream = kind.is_some_and(|kind| kind.as_bytes().starts_with(b"text/event-stream"));
        if !is_event_stream && !super::upgrade::is_accepted(&self.response) {
            return;
        }

        let open = match self.response.body() {
            Received::Http1 { open, .. } => open.as_ref(),
            Received::Http2(body) => body.open_request(),
        };
        if let Some(open) = open {
            open.set_endless();
        }
    }

    /// Whether this is a short error that came before the end of the request, such as 413 for a large body. With HTTP/2
    /// the upload's task discards the rest of the request instead.
    pub(super) fn is_early_error(&self) -> bool {
        let Received::Http1 { incoming, connection, .. } = self.response.body() else { return false };
        let status = self.response.status();
        (status.is_client_error() || status.is_server_error())
            && !connection.is_idle()
            && incoming.size_hint().exact().is_some_and(|size| size <= MAX_EARLY_ERROR)
    }

    /// Buffers an early error and releases the request body. The gateway's server then drains that body
    /// before it responds, because many clients don't read a response while they are still sending.
    pub(super) async fn into_whole_response(self) -> Result<Response<Body>, ProxyError> {
        let (head, received) = self.response.into_parts();
        let Received::Http1 { incoming, connection, open } = received else {
            return Ok(Response::from_parts(head, received.into_body()));
        };
        let address = connection.address();
        let progress = connection.progress();
        match UpstreamBody::new(incoming, connection, open).collect().await {
            Ok(body) => Ok(Response::from_parts(head, Body::from(body.to_bytes()))),
            Err(_) if progress.is_some_and(|progress| progress.has_failed()) => {
                Err(ProxyError::BrokenRequest)
            }
            Err(error) => Err(ProxyError::Upstream(address, error.into())),
        }
    }
}
