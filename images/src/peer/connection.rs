//! HTTP requests to one parent: `GET /images/DIGEST/blobs/BLOB?repository=NAME`, with the ticket in a header.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use reqwest::header::RANGE;
use reqwest::{Client, Method, RequestBuilder, Response, StatusCode};
use tokio::time::Instant;

use super::{ImageId, Parent, TICKET_HEADER};
use crate::digest::Digest;
use crate::limits::Limits;
use crate::registry::{client_builder, tls_config};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout while a parent sends nothing. One that is waiting for bytes itself says so earlier.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum time for which a parent may postpone a request. This also breaks cycles of agents that wait for each other,
/// which a new master can create because it doesn't know the assignments of the former one.
const MAX_POSTPONEMENT: Duration = Duration::from_secs(60);
/// Pause before a postponed request is repeated. It is short, because the parent has already held the request.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Why a parent didn't deliver a blob.
#[derive(Debug, thiserror::Error)]
pub(super) enum ParentError {
    #[error("it doesn't have the blob")]
    Missing,
    #[error("it returned {0}")]
    Status(StatusCode),
    #[error("it sent nothing for {0:?}")]
    Silent(Duration),
    #[error("the connection failed: {}", root_cause(.0))]
    Connection(#[from] reqwest::Error),
    #[error("it sent wrong content")]
    WrongContent,
}

fn root_cause(error: &reqwest::Error) -> String {
    let first: &(dyn std::error::Error + 'static) = error;
    let causes = std::iter::successors(Some(first), |&error| error.source());
    causes.last().map(ToString::to_string).unwrap_or_default()
}

/// A client for one image at one parent.
pub(super) struct Connection {
    pub(super) parent: Parent,
    client: Client,
    image: ImageId,
    /// Scheme, host and port.
    origin: String,
}

impl Connection {
    pub(super) fn new(parent: Parent, image: ImageId, limits: &Limits) -> Result<Arc<Self>, ParentError> {
        let builder = client_builder(limits).no_proxy().connect_timeout(CONNECT_TIMEOUT);
        let (builder, origin) = match &parent.tls {
            // Without a configuration, reqwest would load the host's CA certificates for each client.
            None => (builder.tls_backend_preconfigured(tls_config()), format!("http://{}", parent.address)),
            Some(tls) => {
                let builder = builder.tls_backend_preconfigured(rustls::ClientConfig::clone(tls));
                if parent.is_certified_by_name {
                    let origin = format!("https://{}:{}", parent.hostname, parent.address.port());
                    (builder.resolve(&parent.hostname, parent.address), origin)
                } else {
                    (builder, format!("https://{}", parent.address))
                }
            }
        };
        Ok(Arc::new(Self { client: builder.build()?, parent, image, origin }))
    }

    fn request(&self, method: Method, blob: &Digest) -> RequestBuilder {
        let ImageId { repository, digest } = &self.image;
        let repository: String = form_urlencoded::byte_serialize(repository.as_bytes()).collect();
        let url = format!("{}/images/{digest}/blobs/{blob}?repository={repository}", self.origin);
        self.client.request(method, url).header(TICKET_HEADER, &self.parent.ticket)
    }

    /// Requests a blob from an offset on, and repeats the request while the parent is waiting for these bytes. The
    /// response ends early if the parent has to wait again.
    pub(super) async fn get(&self, blob: &Digest, from: u64) -> Result<Response, ParentError> {
        let deadline = Instant::now() + MAX_POSTPONEMENT;
        while Instant::now() < deadline {
            let mut request = self.request(Method::GET, blob);
            let mut expected = StatusCode::OK;
            if from > 0 {
                request = request.header(RANGE, format!("bytes={from}-"));
                expected = StatusCode::PARTIAL_CONTENT;
            }
            let response = within_silence(request.send()).await?;
            match response.status() {
                status if status == expected => return Ok(response),
                StatusCode::SERVICE_UNAVAILABLE => tokio::time::sleep(RETRY_PAUSE).await,
                StatusCode::NOT_FOUND => return Err(ParentError::Missing),
                other => return Err(ParentError::Status(other)),
            }
        }
        Err(ParentError::Silent(MAX_POSTPONEMENT))
    }

    /// Downloads and verifies an index, manifest or configuration of at most `limit` bytes.
    pub(super) async fn document(&self, digest: &Digest, limit: u64) -> Result<Bytes, ParentError> {
        let bytes = self.read_whole(digest, limit).await?;
        if digest.matches(&bytes) { Ok(bytes) } else { Err(ParentError::WrongContent) }
    }

    /// Downloads a blob of at most `limit` bytes, without verifying it.
    pub(super) async fn read_whole(&self, blob: &Digest, limit: u64) -> Result<Bytes, ParentError> {
        let mut response = self.get(blob, 0).await?;
        let mut whole = Vec::new();
        while let Some(piece) = next_piece(&mut response).await? {
            whole.extend_from_slice(&piece);
            if whole.len() as u64 > limit {
                return Err(ParentError::WrongContent);
            }
        }
        Ok(whole.into())
    }

    /// Asks the parent to verify its copy of a blob, so that it doesn't send a damaged one to further agents.
    pub(super) fn request_recheck(&self, blob: &Digest) {
        background::spawn(self.request(Method::POST, blob).timeout(MAX_POSTPONEMENT).send());
    }
}

pub(super) async fn next_piece(response: &mut Response) -> Result<Option<Bytes>, ParentError> {
    within_silence(response.chunk()).await
}

/// Fails with [`ParentError::Silent`] if `work` takes longer than [`SILENCE_TIMEOUT`].
async fn within_silence<T>(work: impl Future<Output = reqwest::Result<T>>) -> Result<T, ParentError> {
    let outcome = tokio::time::timeout(SILENCE_TIMEOUT, work).await;
    Ok(outcome.map_err(|_| ParentError::Silent(SILENCE_TIMEOUT))??)
}
