//! Accepts WebSocket connections (RFC 6455) from scripts of the console.
//!
//! The handshake is our own, because that of `tokio-tungstenite` would add crates for hashing.

use axum::extract::FromRequestParts;
use axum::response::{IntoResponse as _, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::StatusCode;
use http::header::{
    CONNECTION, HeaderValue, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_VERSION, UPGRADE,
};
use http::request::Parts;
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use serving::ErrorResponse;
use tokio::sync::Semaphore;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};

/// Largest message from a script in bytes; the longest are pasted texts.
const MAX_MESSAGE: usize = 1 << 20;
/// Limits the open WebSockets, which the server's connection limit doesn't count.
static FREE_SOCKETS: Semaphore = Semaphore::const_new(500);
/// Constant of RFC 6455 that is hashed with the key of the request.
const GUID: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

pub type WebSocket = WebSocketStream<TokioIo<Upgraded>>;

/// A request to open a WebSocket.
pub struct WebSocketRequest {
    key: HeaderValue,
    upgrade: OnUpgrade,
    revocation: serving::Revocation,
}

impl<S: Sync> FromRequestParts<S> for WebSocketRequest {
    type Rejection = ErrorResponse;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<WebSocketRequest, ErrorResponse> {
        let has = |name, value: &str| {
            let header = parts.headers.get(name).map(HeaderValue::as_bytes).unwrap_or_default();
            String::from_utf8_lossy(header).to_ascii_lowercase().contains(value)
        };
        let is_upgrade =
            has(UPGRADE, "websocket") && has(CONNECTION, "upgrade") && has(SEC_WEBSOCKET_VERSION, "13");
        let key = parts.headers.get(SEC_WEBSOCKET_KEY).cloned();
        let revocation = parts.extensions.remove().unwrap_or_default();
        match (key, parts.extensions.remove::<OnUpgrade>()) {
            (Some(key), Some(upgrade)) if is_upgrade => Ok(WebSocketRequest { key, upgrade, revocation }),
            _ => Err(ErrorResponse::new(StatusCode::UPGRADE_REQUIRED, "This path is for WebSockets")),
        }
    }
}

impl WebSocketRequest {
    /// Accepts the request, and runs `exchange` with the WebSocket.
    pub fn accept<F>(self, exchange: impl FnOnce(WebSocket) -> F + Send + 'static) -> Response
    where
        F: Future<Output = ()> + Send,
    {
        let Ok(permit) = FREE_SOCKETS.try_acquire() else {
            let why = "Too many WebSockets are open";
            return ErrorResponse::new(StatusCode::SERVICE_UNAVAILABLE, why).into_response();
        };

        background::spawn(async move {
            let _permit = permit;
            match self.upgrade.await {
                Ok(upgraded) => {
                    let config = WebSocketConfig::default().max_message_size(Some(MAX_MESSAGE));
                    let io = TokioIo::new(upgraded);
                    let socket = WebSocket::from_raw_socket(io, Role::Server, Some(config)).await;
                    tokio::select! {
                        () = exchange(socket) => {}
                        () = self.revocation.revoked() => {}
                    }
                }
                Err(error) => tracing::debug!(%error, "a WebSocket could not be opened"),
            }
        });

        let headers = [
            (CONNECTION, HeaderValue::from_static("upgrade")),
            (UPGRADE, HeaderValue::from_static("websocket")),
            (SEC_WEBSOCKET_ACCEPT, accepted(self.key.as_bytes())),
        ];
        (StatusCode::SWITCHING_PROTOCOLS, headers).into_response()
    }
}

/// Value of `Sec-WebSocket-Accept` for the key of a request.
fn accepted(key: &[u8]) -> HeaderValue {
    let hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, &[key, GUID.as_bytes()].concat());
    HeaderValue::try_from(STANDARD.encode(hash)).expect("base64 fits into a header")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn websocket_accept_key_matches_rfc_6455() {
        assert_eq!(accepted(b"dGhlIHNhbXBsZSBub25jZQ=="), "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
    }
}
