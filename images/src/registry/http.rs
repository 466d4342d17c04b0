//! Sends requests to registries: checks redirects, retries with back-off, limits the size of responses.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use reqwest::header::{ACCEPT, AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, LOCATION, RANGE, RETRY_AFTER};
use reqwest::{Method, Response, StatusCode, Url};
use tokio::time::Instant;

use super::certificates::CertificateFiles;
use super::clients::Clients;
use super::error::RegistryError;
use super::host::{RegistryHost, refused};
use super::retries::{self, Retries};
use crate::fence::Fence;
use crate::limits::Limits;
use crate::source::RetryListener;

const MAX_REDIRECTS: usize = 5;

/// Checks the rate at which the bytes of a response arrive.
#[derive(Debug, Default)]
pub(crate) struct RateWindow {
    /// Time spent waiting for the server, and bytes received in it, since the last check.
    waited: Duration,
    bytes: u64,
}

impl RateWindow {
    /// The next bytes of a response. `None` if the server stalls: nothing arrives within `limit`, or fewer than
    /// `min_rate` bytes per second.
    pub(crate) async fn receive(
        &mut self,
        response: &mut Response,
        limit: Duration,
        min_rate: u64,
    ) -> Option<reqwest::Result<Option<Bytes>>> {
        let started = Instant::now();
        let chunk = match tokio::time::timeout(limit, response.chunk()).await.ok()? {
            Ok(chunk) => chunk,
            Err(error) => return Some(Err(error)),
        };
        self.waited += started.elapsed();
        self.bytes += chunk.as_ref().map_or(0, |bytes| bytes.len() as u64);
        if self.waited >= limit {
            if self.bytes < min_rate.saturating_mul(limit.as_secs()) {
                return None;
            }
            *self = Self::default();
        }
        Some(Ok(chunk))
    }
}

/// A request to a registry or its token service.
#[derive(Clone)]
pub(super) struct HttpRequest {
    pub(super) method: Method,
    pub(super) url: Url,
    /// Description for messages: `the manifest of a/b:latest`.
    pub(super) what: String,
    pub(super) accept: Option<&'static str>,
    pub(super) authorization: Option<String>,
    /// Offset of the first byte to request.
    pub(super) from: u64,
    /// An urlencoded form to send.
    pub(super) form: Option<String>,
    /// The digest of the content is known.
    pub(super) has_digest: bool,
    /// Receives pauses.
    pub(super) waiting: RetryListener,
}

/// HTTP requests to all registries of one store.
pub(crate) struct Http {
    pub(super) limits: Limits,
    pub(super) clients: Clients,
}

impl Http {
    pub(crate) fn new(limits: Limits, certificates: CertificateFiles) -> Self {
        Self { limits, clients: Clients::new(certificates, None) }
    }

    /// Clients that connect only within a fence. They share no connections with the clients of `self`.
    pub(super) fn within(&self, fence: Fence) -> Self {
        Self {
            limits: self.limits.clone(),
            clients: Clients::new(self.clients.certificates.clone(), Some(fence)),
        }
    }

    pub(super) async fn check_fence(&self, peer: &RegistryHost, url: &Url) -> Result<(), RegistryError> {
        let Some(fence) = &self.clients.fence else { return Ok(()) };
        fence
            .check(url)
            .await
            .map_err(|source| RegistryError::Fenced { registry: peer.registry.clone(), source })
    }

    /// Sends the request until the response is final or the retries are used up. The caller passes `retries`, because
    /// reading the response uses up retries too.
    pub(super) async fn send(
        &self,
        peer: &RegistryHost,
        request: &HttpRequest,
        retries: &mut Retries,
    ) -> Result<Response, RegistryError> {
        loop {
            let response = match self.follow_redirects(peer, request).await {
                Ok(response) if is_temporary(response.status()) => response,
                Ok(response) => return Ok(response),
                Err(error) if retries.wait_for_retry(&error, &request.waiting).await => continue,
                Err(error) => return Err(error),
            };
            let Some(pause) = retries.pause(1, retry_after(&response)) else { return Ok(response) };
            let why = format!("registry {} returned {}", peer.registry, response.status().as_u16());
            drop(response);
            retries::sleep(pause, &why, &request.waiting).await;
        }
    }

    /// One attempt, following redirects. `Authorization` is sent to the first origin only.
    async fn follow_redirects(
        &self,
        peer: &RegistryHost,
        request: &HttpRequest,
    ) -> Result<Response, RegistryError> {
        let mut url = request.url.clone();
        for _ in 0..=MAX_REDIRECTS {
            self.check_fence(peer, &url).await?;
            peer.check(&url, request.has_digest)?;

            let client = self.clients.of(&self.limits, peer, &url)?;
            let mut builder = client.request(request.method.clone(), url.clone());
            if let Some(form) = &request.form {
                builder =
                    builder.header(CONTENT_TYPE, "application/x-www-form-urlencoded").body(form.clone());
            } else if request.method == Method::POST {
                builder = builder.header(CONTENT_LENGTH, 0);
            }
            if let Some(accept) = request.accept {
                builder = builder.header(ACCEPT, accept);
            }
            if let Some(authorization) = &request.authorization
                && url.origin() == request.url.origin()
            {
                builder = builder.header(AUTHORIZATION, authorization);
            }
            if request.from > 0 {
                builder = builder.header(RANGE, format!("bytes={}-", request.from));
            }

            let response = self.send_once(peer, request, builder).await?;
            match redirect_target(peer, &url, &response)? {
                Some(next) if request.form.is_some() => {
                    return Err(refused(
                        peer,
                        &next,
                        "a token request with credentials must not be redirected",
                    ));
                }
                Some(next) => url = next,
                None => return Ok(response),
            }
        }

        Err(refused(peer, &url, "it redirects more than 5 times"))
    }

    async fn send_once(
        &self,
        peer: &RegistryHost,
        request: &HttpRequest,
        builder: reqwest::RequestBuilder,
    ) -> Result<Response, RegistryError> {
        let limit = self.limits.connect_timeout + self.limits.idle_timeout;
        match tokio::time::timeout(limit, builder.send()).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(error)) => Err(RegistryError::Unreachable {
                registry: peer.registry.clone(),
                what: request.what.clone(),
                proxy: if peer.loopback || peer.cluster_client.is_some() {
                    None
                } else {
                    error.url().and_then(super::clients::proxy_for)
                },
                source: Arc::new(error.without_url()),
            }),
            Err(_) => Err(self.stalled(peer, &request.what, 0, 0)),
        }
    }

    /// The error for a server that sends too slowly or not at all. `total` is 0 if the size is unknown.
    pub(super) fn stalled(&self, peer: &RegistryHost, what: &str, got: u64, total: u64) -> RegistryError {
        let seconds = self.limits.idle_timeout.as_secs();
        let least = (self.limits.min_rate * seconds).max(1);
        RegistryError::Stalled {
            registry: peer.registry.clone(),
            what: what.into(),
            got,
            total,
            least,
            seconds,
        }
    }

    /// Reads a document of at most `limit` bytes.
    pub(super) async fn read(
        &self,
        peer: &RegistryHost,
        what: &str,
        mut response: Response,
        limit: u64,
    ) -> Result<Bytes, RegistryError> {
        let too_large =
            || RegistryError::TooLarge { registry: peer.registry.clone(), what: what.into(), limit };
        if response.content_length().is_some_and(|length| length > limit) {
            return Err(too_large());
        }

        let mut body = Vec::new();
        let started = Instant::now();
        loop {
            let received = body.len() as u64;
            let chunk = tokio::time::timeout(self.limits.idle_timeout, response.chunk()).await;
            let chunk = chunk.map_err(|_| self.stalled(peer, what, received, 0))?;
            let chunk = chunk.map_err(|error| RegistryError::Broken {
                registry: peer.registry.clone(),
                what: what.into(),
                got: received,
                total: response.content_length().unwrap_or(0),
                source: Arc::new(error.without_url()),
            })?;

            let Some(chunk) = chunk else { return Ok(body.into()) };
            if received + chunk.len() as u64 > limit {
                return Err(too_large());
            }
            body.extend_from_slice(&chunk);

            // A server that trickles bytes never hits the idle timeout, so the total time is limited too.
            if started.elapsed() > self.limits.idle_timeout * 4 {
                return Err(self.stalled(peer, what, body.len() as u64, 0));
            }
        }
    }
}

/// The target of a redirect; none if the response is not a redirect, `Some(None)` if it is one without a valid target.
pub(crate) fn next_url(url: &Url, response: &Response) -> Option<Option<Url>> {
    let is_redirect = matches!(response.status().as_u16(), 301 | 302 | 303 | 307 | 308);
    is_redirect.then(|| url.join(response.headers().get(LOCATION)?.to_str().ok()?).ok())
}

/// The target if the response is a redirect. Refuses one that is missing or contains credentials.
fn redirect_target(
    peer: &RegistryHost,
    url: &Url,
    response: &Response,
) -> Result<Option<Url>, RegistryError> {
    let Some(next) = next_url(url, response) else { return Ok(None) };
    let next = next.ok_or_else(|| refused(peer, url, "the redirect has no valid Location header"))?;
    if !next.username().is_empty() || next.password().is_some() {
        return Err(refused(peer, &next, "the redirect URL contains credentials"));
    }
    Ok(Some(next))
}

/// Whether a retry may succeed. 501 and 505 are permanent.
pub(crate) fn is_temporary(status: StatusCode) -> bool {
    let code = status.as_u16();
    matches!(code, 408 | 429) || (code >= 500 && !matches!(code, 501 | 505))
}

/// The pause requested by `Retry-After`.
pub(crate) fn retry_after(response: &Response) -> Option<Duration> {
    parse_retry_after(response.headers().get(RETRY_AFTER)?.to_str().ok()?, SystemTime::now())
}

/// Parses `Retry-After`: seconds, or a date. A date in the past means no pause.
pub(super) fn parse_retry_after(value: &str, now: SystemTime) -> Option<Duration> {
    let value = value.trim();
    if let Ok(seconds) = value.parse() {
        return Some(Duration::from_secs(seconds));
    }
    let date = httpdate::parse_http_date(value).ok()?;
    Some(date.duration_since(now).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_accepts_seconds_or_a_date() {
        let now = httpdate::parse_http_date("Sun, 06 Nov 1994 08:49:37 GMT").unwrap();
        for (value, seconds) in [
            ("17", Some(17)),
            (" 0 ", Some(0)),
            ("Sun, 06 Nov 1994 08:50:07 GMT", Some(30)),
            ("Sunday, 06-Nov-94 08:50:07 GMT", Some(30)),
            ("Sun, 06 Nov 1994 08:00:00 GMT", Some(0)),
            ("soon", None),
            ("-1", None),
        ] {
            assert_eq!(parse_retry_after(value, now), seconds.map(Duration::from_secs), "{value}");
        }
    }
}
