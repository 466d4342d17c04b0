//! Requests to the servers' registry.

use std::time::Duration;

use client::text::visible;
use client::{json_request, send_with_retry};
use coordination::HostPort;
use http::{Method, StatusCode};
use http_client::{HttpClient, HttpError, HttpRequest, HttpResponse};
use model::cluster_images::{
    ImageList, LIST_PATH, MISSING_PATH, NewQuota, PRUNE_PATH, Prune, Pruned, QUOTA_PATH, QuotaUse, Repository,
};
use serde_json::{Value, json};

pub const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How often a request is repeated because of a rate limit.
const MAX_THROTTLED: usize = 120;

#[derive(Debug, thiserror::Error)]
#[error("{message}")]
struct Refusal {
    status: StatusCode,
    /// The error code of the distribution API.
    code: String,
    message: String,
}

/// Whether the connection or the server was lost. Another server knows nothing of the earlier uploads.
pub fn is_interruption(error: &anyhow::Error) -> bool {
    error.is::<HttpError>()
        || error.downcast_ref::<Refusal>().is_some_and(|refusal| {
            refusal.status == StatusCode::BAD_GATEWAY
                || matches!(refusal.code.as_str(), "BLOB_UPLOAD_UNKNOWN" | "MANIFEST_BLOB_UNKNOWN")
        })
}

/// Whether the server has answered that it lacks something, or hides it from this user.
fn is_denial(error: &anyhow::Error) -> bool {
    error.downcast_ref::<Refusal>().is_some_and(|refusal| matches!(refusal.status.as_u16(), 400..=405))
}

pub struct Registry {
    http: HttpClient,
    address: HostPort,
}

pub fn request(method: Method, path: String) -> HttpRequest {
    HttpRequest { method, ..HttpRequest::get(path) }
}

impl Registry {
    pub fn new(http: HttpClient, address: HostPort) -> Registry {
        Registry { http, address }
    }

    /// The registry at a master's address, if it has one.
    pub async fn probe(http: HttpClient, address: HostPort) -> anyhow::Result<Option<Registry>> {
        let registry = Registry { http, address };
        match registry.ping().await {
            Ok(()) => Ok(Some(registry)),
            Err(error)
                if is_denial(&error) || matches!(error.downcast_ref(), Some(HttpError::Connect { .. })) =>
            {
                Ok(None)
            }
            Err(error) => Err(error.context("failed to ask the master whether it keeps images")),
        }
    }

    /// Sends a request, and retries while it is rate-limited. Any status other than a success becomes a [`Refusal`].
    pub async fn send(&self, request: &HttpRequest) -> anyhow::Result<HttpResponse> {
        let mut throttled = 0;
        let response = loop {
            let response = send_with_retry(&self.http, &self.address, request).await?;
            if response.status != StatusCode::TOO_MANY_REQUESTS || throttled == MAX_THROTTLED {
                break response;
            }
            throttled += 1;
            tokio::time::sleep(RETRY_PAUSE).await;
        };

        let status = response.status;
        if status.is_success() {
            return Ok(response);
        }

        let body: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        let error = &body["errors"][0];
        let message = match error["message"].as_str().or(body["message"].as_str()) {
            Some(message) => visible(message),
            None => format!("{} responded with {status}", response.from),
        };
        Err(Refusal { status, code: error["code"].as_str().unwrap_or_default().to_owned(), message }.into())
    }

    /// Whether a blob or a whole image is stored. `item` is its path below the repository, such as `blobs/DIGEST`.
    pub async fn has(&self, repository: &Repository, item: String) -> anyhow::Result<bool> {
        Ok(self.head(repository, item).await?.is_some())
    }

    /// The size of what [is stored](Registry::has).
    pub async fn size(&self, repository: &Repository, item: String) -> anyhow::Result<Option<u64>> {
        let headers = self.head(repository, item).await?;
        Ok(headers.and_then(|headers| headers.get(http::header::CONTENT_LENGTH)?.to_str().ok()?.parse().ok()))
    }

    async fn head(&self, repository: &Repository, item: String) -> anyhow::Result<Option<http::HeaderMap>> {
        match self.send(&request(Method::HEAD, format!("/v2/{repository}/{item}"))).await {
            // A response to HEAD has no error message, so a denial counts as "not stored". The upload then reports it.
            Err(error) if is_denial(&error) => Ok(None),
            other => other.map(|response| Some(response.headers)),
        }
    }

    /// Fails unless the servers keep images.
    pub async fn ping(&self) -> anyhow::Result<()> {
        self.send(&HttpRequest::get("/v2/")).await.map(drop)
    }

    pub async fn list(&self) -> anyhow::Result<ImageList> {
        Ok(serde_json::from_slice(&self.send(&HttpRequest::get(LIST_PATH)).await?.body)?)
    }

    /// The needed images that the server lacks.
    pub async fn missing(&self) -> anyhow::Result<Vec<String>> {
        Ok(serde_json::from_slice(&self.send(&HttpRequest::get(MISSING_PATH)).await?.body)?)
    }

    /// None if the caller may not view the path.
    pub async fn quota(&self, path: &str) -> anyhow::Result<Option<QuotaUse>> {
        let response = self.send(&HttpRequest::get(format!("{LIST_PATH}?path={path}"))).await?;
        Ok(serde_json::from_slice::<ImageList>(&response.body)?.quotas.remove(path))
    }

    pub async fn tags(&self, repository: &Repository) -> anyhow::Result<Vec<String>> {
        let response = self.send(&HttpRequest::get(format!("/v2/{repository}/tags/list"))).await?;
        Ok(serde_json::from_value(serde_json::from_slice::<Value>(&response.body)?["tags"].clone())?)
    }

    pub async fn prune(&self, request: &Prune) -> anyhow::Result<Pruned> {
        Ok(serde_json::from_slice(&self.send(&json_request(PRUNE_PATH, &json!(request))).await?.body)?)
    }

    pub async fn delete(&self, repository: &Repository, target: &str) -> anyhow::Result<()> {
        self.send(&request(Method::DELETE, format!("/v2/{repository}/manifests/{target}"))).await.map(drop)
    }

    pub async fn set_quota(&self, quota: &NewQuota) -> anyhow::Result<()> {
        self.send(&json_request(QUOTA_PATH, &json!(quota))).await.map(drop)
    }
}
