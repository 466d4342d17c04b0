//! Upgraded connections such as WebSockets: once both sides agree, bytes are copied in both directions.

use bytes::Bytes;
use http::header::{CONNECTION, HeaderValue, UPGRADE};
use http::{HeaderMap, Request, Response, StatusCode};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use serving::Revocation;
use serving::body::Body;
use tokio::io::{AsyncWriteExt as _, copy_bidirectional};

use super::answer::{Answer, Received};
use super::error::ProxyError;
use super::pool::Pool;

/// A client's request for another protocol.
pub(super) struct Upgrade {
    protocol: HeaderValue,
    connection: OnUpgrade,
    revocation: Revocation,
}

/// Takes the upgrade request, if any, out of a client's request.
pub(super) fn take<B>(request: &mut Request<B>) -> Option<Upgrade> {
    let client = request.extensions_mut().remove::<OnUpgrade>()?;
    let connection = request.headers().get_all(CONNECTION).iter().filter_map(|value| value.to_str().ok());
    let requests_upgrade =
        connection.flat_map(|value| value.split(',')).any(|name| name.trim().eq_ignore_ascii_case("upgrade"));
    if !requests_upgrade {
        return None;
    }
    let protocol = request.headers().get(UPGRADE)?.clone();
    // Upgrading to HTTP/2 would bypass all per-request rules.
    let is_http2 = protocol.as_bytes().to_ascii_lowercase().starts_with(b"h2");
    let revocation = request.extensions_mut().remove().unwrap_or_default();
    (!is_http2).then_some(Upgrade { protocol, connection: client, revocation })
}

/// Whether the upstream server has switched protocols.
pub(super) fn is_accepted<B>(response: &Response<B>) -> bool {
    response.status() == StatusCode::SWITCHING_PROTOCOLS
}

impl Upgrade {
    /// Adds the upgrade headers to the upstream request.
    pub(super) fn announce(&self, headers: &mut HeaderMap) {
        headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(UPGRADE, self.protocol.clone());
    }

    /// Passes bytes in both directions after the client has received the response.
    pub(super) fn connect(self, answer: Answer, pool: &Pool) -> Result<Response<Body>, ProxyError> {
        let permit = pool.upgrade_permit().ok_or(ProxyError::TooManyUpgrades)?;
        let (head, received) = answer.response.into_parts();
        // Requests for an upgrade are always sent by HTTP/1.1.
        let Received::Http1 { connection, open, .. } = received else { return Err(ProxyError::NoUpstream) };

        background::spawn(async move {
            let _counted = (permit, open);
            let Some((mut upstream, received)) = connection.into_stream().await else { return };
            let Ok(client) = self.connection.await else { return };
            let mut client = TokioIo::new(client);

            let exchange = async {
                client.write_all(&received).await?;
                copy_bidirectional(&mut client, &mut upstream).await
            };
            tokio::select! {
                ended = exchange => {
                    if let Err(error) = ended {
                        tracing::debug!(%error, "an upgraded connection broke");
                    }
                }
                () = self.revocation.revoked() => {}
            }
        });

        Ok(Response::from_parts(head, Body::from(Bytes::new())))
    }
}
