//! Streams a blob from a registry: checks its length and rate, resumes when the connection breaks, and continues with
//! the next server when one fails.

use std::sync::Arc;

use bytes::{Buf, Bytes};
use futures_util::future::BoxFuture;
use reqwest::header::CONTENT_RANGE;
use reqwest::{Method, Response, StatusCode};

use super::client::{RegistrySource, with_mirrors};
use super::endpoint::{Endpoint, Missing};
use super::error::RegistryError;
use super::http::RateWindow;
use super::retries::{RETRY_RESET_BYTES, Retries};
use crate::digest::Digest;
use crate::manifest::Descriptor;
use crate::source::{BlobBody, FetchOptions, RetryListener, SourceError};

/// The body of one blob. A resumed body continues the same stream, so the caller's hash covers every byte. For the same
/// reason `ETag`s are ignored: servers behind one name may have different ones for the same blob.
pub(crate) struct RegistryBody {
    source: RegistrySource,
    /// Index of the server that sends it.
    server: usize,
    blob: Blob,
    /// Offset in the blob, including bytes from an earlier pull.
    got: u64,
    current: BlobResponse,
    is_resumed: bool,
    retries: Retries,
    /// Offset at which the retries were last reset.
    retries_reset_at: u64,
    window: RateWindow,
    waiting: RetryListener,
}

/// The requested blob.
#[derive(Clone)]
struct Blob {
    digest: Digest,
    size: u64,
}

/// A server's response.
struct BlobResponse {
    response: Response,
    /// Bytes to skip, because a server without range support sends them again.
    skip: u64,
}

impl RegistryBody {
    /// Requests the blob from the servers in their order.
    pub(super) async fn open(
        source: RegistrySource,
        descriptor: &Descriptor,
        options: FetchOptions,
    ) -> Result<Self, RegistryError> {
        let blob = Blob { digest: descriptor.digest.clone(), size: descriptor.size };
        let (last_server, mut mirror_errors) = (source.endpoints.len() - 1, Vec::new());
        for server in 0..=last_server {
            let endpoint = source.endpoints[server].clone();
            if !endpoint.is_up() {
                continue;
            }

            let mut retries = endpoint.retries();
            match blob.request(&endpoint, &options, &mut retries).await {
                Ok(current) => {
                    return Ok(Self {
                        source,
                        server,
                        blob,
                        got: options.from,
                        current,
                        is_resumed: options.from > 0,
                        retries: endpoint.retries(),
                        retries_reset_at: options.from,
                        window: RateWindow::default(),
                        waiting: options.waiting,
                    });
                }
                Err(error) if server == last_server => {
                    return Err(with_mirrors(&endpoint, &mirror_errors, error));
                }
                Err(error) => {
                    endpoint.record_failure(&error);
                    mirror_errors.push(error.to_string());
                }
            }
        }
        unreachable!("the registry itself is never left out")
    }

    /// The next new bytes of the blob, or `None` at its end. Resumes the download if the connection breaks.
    async fn advance(&mut self) -> Result<Option<Bytes>, RegistryError> {
        loop {
            let error = match self.receive().await {
                Ok(Some(bytes)) => match self.accept(bytes)? {
                    Some(fresh) => return Ok(Some(fresh)),
                    None => continue,
                },
                Ok(None) if self.got == self.blob.size => return Ok(None),
                // A body without a length ends when the connection does, even if it is incomplete.
                Ok(None) => self.ended_early(),
                // Every byte has arrived, so an error at the end of the connection doesn't matter.
                Err(_) if self.got == self.blob.size => return Ok(None),
                Err(error) => error,
            };
            self.resume(error).await?;
        }
    }

    fn endpoint(&self) -> &Endpoint {
        &self.source.endpoints[self.server]
    }

    /// Continues a broken stream: at the same server until its retries are used up, then at the next one.
    async fn resume(&mut self, mut error: RegistryError) -> Result<(), RegistryError> {
        self.is_resumed = true;
        self.window = RateWindow::default();
        if self.got - self.retries_reset_at >= RETRY_RESET_BYTES {
            self.retries_reset_at = self.got;
            self.retries = self.endpoint().retries();
        }

        let options = FetchOptions { from: self.got, waiting: self.waiting.clone() };
        loop {
            let endpoint = self.source.endpoints[self.server].clone();
            tracing::debug!(registry = %endpoint.peer.registry, digest = %self.blob.digest, got = self.got, %error, "resuming");
            if !self.retries.wait_for_retry(&error, &self.waiting).await {
                let Some(next) = self.next_server() else { return Err(error) };
                endpoint.record_failure(&error);
                self.server = next;
                self.retries = self.endpoint().retries();
            }

            let endpoint = self.source.endpoints[self.server].clone();
            match self.blob.request(&endpoint, &options, &mut self.retries).await {
                Ok(current) => {
                    self.current = current;
                    return Ok(());
                }
                Err(next) => error = next,
            }
        }
    }

    /// The next available server; the registry itself comes last.
    fn next_server(&self) -> Option<usize> {
        (self.server + 1..self.source.endpoints.len()).find(|server| self.source.endpoints[*server].is_up())
    }

    /// Reads one chunk of the current response; fails if the server is idle or too slow.
    async fn receive(&mut self) -> Result<Option<Bytes>, RegistryError> {
        let endpoint = self.source.endpoints[self.server].clone();
        let limits = &endpoint.http.limits;
        let (what, got, total) = (self.blob.digest.to_string(), self.got, self.blob.size);
        let response = &mut self.current.response;
        let chunk = self.window.receive(response, limits.idle_timeout, limits.min_rate).await;
        let chunk = chunk.ok_or_else(|| endpoint.http.stalled(&endpoint.peer, &what, got, total))?;
        let registry = endpoint.peer.registry.clone();
        chunk.map_err(|error| {
            let source = Arc::new(error.without_url());
            RegistryError::Broken { registry, what, got, total, source }
        })
    }

    /// Skips bytes received before, and returns the rest, if any. Refuses bytes beyond the expected length.
    fn accept(&mut self, mut bytes: Bytes) -> Result<Option<Bytes>, RegistryError> {
        let repeated_bytes = usize::try_from(self.current.skip).unwrap_or(usize::MAX).min(bytes.len());
        bytes.advance(repeated_bytes);
        self.current.skip -= repeated_bytes as u64;
        let total = self.got + bytes.len() as u64;
        if total > self.blob.size {
            return Err(self.blob.wrong_length(self.endpoint(), total));
        }
        self.got = total;
        Ok((!bytes.is_empty()).then_some(bytes))
    }

    fn ended_early(&self) -> RegistryError {
        RegistryError::Short {
            registry: self.endpoint().peer.registry.clone(),
            what: self.blob.digest.to_string(),
            got: self.got,
            expected: self.blob.size,
        }
    }
}

impl Blob {
    /// Requests the blob from `options.from` on. If the server doesn't serve the range correctly, the whole blob is requested
    /// and the bytes received before are skipped.
    async fn request(
        &self,
        endpoint: &Endpoint,
        options: &FetchOptions,
        retries: &mut Retries,
    ) -> Result<BlobResponse, RegistryError> {
        let response = self.get(endpoint, options, retries).await?;
        let is_ranged = options.from > 0;
        let (response, skip) = match response.status() {
            StatusCode::PARTIAL_CONTENT if is_ranged && self.is_rest(&response, options.from) => {
                (response, 0)
            }
            StatusCode::PARTIAL_CONTENT | StatusCode::RANGE_NOT_SATISFIABLE if is_ranged => {
                drop(response);
                let from_start = FetchOptions { from: 0, waiting: options.waiting.clone() };
                (self.get(endpoint, &from_start, retries).await?, options.from)
            }
            _ => (response, options.from),
        };

        let is_rest = is_ranged && skip == 0;
        if response.status() != StatusCode::OK && !is_rest {
            let missing = Missing::Blob(&self.digest);
            return Err(endpoint.refusal(response, self.digest.to_string(), missing).await);
        }

        let expected = if is_rest { self.size - options.from } else { self.size };
        match response.content_length() {
            Some(length) if length != expected => {
                // The error states the size of the whole blob, including the part before the range.
                Err(self.wrong_length(endpoint, (self.size - expected).saturating_add(length)))
            }
            _ => Ok(BlobResponse { response, skip }),
        }
    }

    async fn get(
        &self,
        endpoint: &Endpoint,
        options: &FetchOptions,
        retries: &mut Retries,
    ) -> Result<Response, RegistryError> {
        endpoint
            .request(
                Method::GET,
                &format!("blobs/{}", self.digest),
                self.digest.to_string(),
                options,
                retries,
            )
            .await
    }

    /// Whether the response has exactly the rest of this blob, from `from` on.
    fn is_rest(&self, response: &Response, from: u64) -> bool {
        let range = response.headers().get(CONTENT_RANGE).and_then(|value| value.to_str().ok());
        range.is_some_and(|range| is_rest(range, from, self.size))
    }

    fn wrong_length(&self, endpoint: &Endpoint, actual_size: u64) -> RegistryError {
        RegistryError::WrongLength {
            registry: endpoint.peer.registry.clone(),
            what: self.digest.to_string(),
            got: actual_size,
            expected: self.size,
        }
    }
}

/// Whether a `Content-Range` covers everything from `from` to the end of a blob of this size.
pub(crate) fn is_rest(range: &str, from: u64, size: u64) -> bool {
    let Some((span, total)) = range.strip_prefix("bytes ").and_then(|range| range.split_once('/')) else {
        return false;
    };
    let has_right_total = total == "*" || total.parse() == Ok(size);
    let is_last_byte =
        |last: &str| last.parse::<u64>().ok().and_then(|last| last.checked_add(1)) == Some(size);
    has_right_total
        && span.split_once('-').is_some_and(|(first, last)| first.parse() == Ok(from) && is_last_byte(last))
}

impl BlobBody for RegistryBody {
    fn next(&mut self) -> BoxFuture<'_, Result<Option<Bytes>, SourceError>> {
        Box::pin(async move { Ok(self.advance().await?) })
    }

    fn is_resumed(&self) -> bool {
        self.is_resumed
    }
}
