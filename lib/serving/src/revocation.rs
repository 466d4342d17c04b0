//! Aborts running requests whose client has lost its credentials: shells, event streams and subscriptions outlive the
//! check at their start.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::header::AUTHORIZATION;
use http::{HeaderMap, Response, StatusCode};
use http_body::{Frame, SizeHint};
use security::authenticator::Authenticator;

use crate::body::{Body, BodyError};
use crate::responses::ErrorResponse;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const REVOKED: &str = "The credentials of this request were removed, or have expired";

/// Detects that the client of a request would no longer be admitted. The default never does. Handlers that take over a
/// connection, as for WebSockets, find it in the extensions of the request.
#[derive(Clone, Default)]
pub struct Revocation(Option<Arc<dyn Fn() -> bool + Send + Sync>>);

impl std::fmt::Debug for Revocation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Revocation")
    }
}

impl Revocation {
    /// Revokes when `is_valid` returns false. It is called every second while the request runs.
    pub fn new(is_valid: impl Fn() -> bool + Send + Sync + 'static) -> Revocation {
        Revocation(Some(Arc::new(is_valid)))
    }

    /// Watches the credentials or the token of a request, if it has valid ones.
    pub fn of_credentials(authenticator: &Authenticator, headers: &HeaderMap) -> Revocation {
        let header = headers.get(AUTHORIZATION).and_then(|header| header.to_str().ok());
        let Some(header) = header else { return Revocation::default() };
        let Some(admitted) = authenticator.principal(header) else { return Revocation::default() };
        let header = header.to_owned();
        let authenticator = authenticator.clone();
        // A token's limits shrink with its maker's rights. The request keeps its original limits, so it is aborted then.
        Revocation::new(move || {
            authenticator.principal(&header).is_some_and(|current| current.is_as_wide_as(&admitted))
        })
    }

    pub fn is_revoked(&self) -> bool {
        self.0.as_ref().is_some_and(|is_valid| !is_valid())
    }

    /// Waits until the request is revoked.
    pub async fn revoked(self) {
        let Some(is_valid) = self.0 else { return std::future::pending().await };
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if !is_valid() {
                return tracing::info!(
                    "aborting a request whose client has lost its credentials or its role"
                );
            }
        }
    }

    /// Runs a handler, and cancels the handler or its streaming response when the request is revoked.
    pub async fn guard(self, handler: Pin<&mut impl Future<Output = Response<Body>>>) -> Response<Body> {
        if self.0.is_none() {
            return handler.await;
        }
        let mut revoked = Box::pin(self.revoked());
        let response = tokio::select! {
            biased;
            response = handler => response,
            () = &mut revoked => return ErrorResponse::new(StatusCode::UNAUTHORIZED, REVOKED).into(),
        };
        break_off(response, revoked)
    }
}

/// Makes a streaming response fail as soon as `revoked` is ready.
pub fn break_off(
    response: Response<Body>,
    revoked: impl Future<Output = ()> + Send + 'static,
) -> Response<Body> {
    response.map(|body| match body {
        Body::Stream(_) => Body::new(RevocableBody { body, revoked: Some(Box::pin(revoked)) }),
        complete => complete,
    })
}

struct RevocableBody {
    body: Body,
    /// None after the error.
    revoked: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

impl http_body::Body for RevocableBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let Some(revoked) = &mut self.revoked else { return Poll::Ready(None) };
        if revoked.as_mut().poll(cx).is_ready() {
            self.revoked = None;
            return Poll::Ready(Some(Err("the request is no longer allowed".into())));
        }
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
