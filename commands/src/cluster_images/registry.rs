//! Requests to the servers' registry. Blobs are sent in chunks, which bounds the memory of client and gateway.

use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow};
use client::{Master, json_request, send_with_retry};
use command_line::connection::Connection;
use command_line::flags::Flags;
use command_line::invocation::{CommandError, failed};
use command_line::print::{self, visible};
use coordination::HostPort;
use futures_util::future::try_join_all;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE, LOCATION};
use http::{Method, StatusCode};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use model::cluster_images::{
    CHUNK_ENCODING, HOST, ImageList, LIST_PATH, MISSING_PATH, NewQuota, PRUNE_PATH, Prune, Pruned,
    QUOTA_PATH, QuotaUse, Repository,
};
use sdk::http::{HttpClient, HttpError, HttpRequest, HttpResponse};
use serde_json::{Value, json};

use super::chunks::{Chunks, Link};
use super::local::{Blob, Document, LocalImage};

/// For one chunk on a slow link.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(300);
/// The servers copy the blobs before they accept a manifest.
const MANIFEST_TIMEOUT: Duration = Duration::from_secs(1800);
const MAX_ATTEMPTS: usize = 3;
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How often a request is repeated because of a rate limit.
const MAX_THROTTLED: usize = 120;
/// Number of blobs that are looked up at once.
const MAX_LOOKUPS: usize = 4;
/// Interval of the progress lines without a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(3);

#[derive(Debug, thiserror::Error)]
#[error("{message}")]
struct Refusal {
    status: StatusCode,
    /// The error code of the distribution API.
    code: String,
    message: String,
}

/// Whether the connection or the server was lost. Another server knows nothing of the earlier uploads.
fn is_interruption(error: &anyhow::Error) -> bool {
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

/// What a push has uploaded.
#[derive(Default)]
pub(crate) struct Sent {
    pub blobs: usize,
    pub bytes: u64,
}

pub(crate) struct Registry {
    http: HttpClient,
    address: HostPort,
}

fn request(method: Method, path: String) -> HttpRequest {
    HttpRequest { method, ..HttpRequest::get(path) }
}

impl Registry {
    /// None unless the cluster is one of `tepui server` or `tepui dev`.
    pub async fn find(flags: &Flags, master: &Master) -> Result<Option<Registry>, CommandError> {
        let connection = Connection::new(flags);
        if let Some((http, address)) = connection.cluster_service()? {
            return Ok(Some(Registry { http, address }));
        }
        let at_master = Registry { http: connection.http()?, address: master.address.clone() };
        match at_master.ping().await {
            Ok(()) => Ok(Some(at_master)),
            Err(error)
                if is_denial(&error) || matches!(error.downcast_ref(), Some(HttpError::Connect { .. })) =>
            {
                Ok(None)
            }
            Err(error) => Err(failed(error.context("failed to ask the master whether it keeps images"))),
        }
    }

    pub async fn require(flags: &Flags) -> Result<Registry, CommandError> {
        let master = Connection::new(flags).masters()?.leader().await.map_err(failed)?;
        Registry::find(flags, &master).await?.ok_or_else(|| {
            failed(anyhow!(
                "found no cluster that keeps images; log in to one with `tepui login --join=TOKEN`, or start `tepui dev`"
            ))
        })
    }

    /// Sends a request, and retries while it is rate-limited. Any status other than a success becomes a [`Refusal`].
    async fn send(&self, request: &HttpRequest) -> anyhow::Result<HttpResponse> {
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
            _ if status == StatusCode::NOT_FOUND && error.is_null() => {
                "this server is too old to keep images; upgrade the servers".to_owned()
            }
            Some(message) => visible(message),
            None => format!("{} responded with {status}", response.from),
        };
        Err(Refusal { status, code: error["code"].as_str().unwrap_or_default().to_owned(), message }.into())
    }

    /// Whether a blob or a whole image is stored. `item` is its path below the repository, such as `blobs/DIGEST`.
    pub async fn has(&self, repository: &Repository, item: String) -> anyhow::Result<bool> {
        match self.send(&request(Method::HEAD, format!("/v2/{repository}/{item}"))).await {
            // A response to HEAD has no error message, so a denial counts as "not stored". The upload then reports it.
            Err(error) if is_denial(&error) => Ok(false),
            other => other.map(|_| true),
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

    /// Pushes an image under a tag or its digest.
    pub async fn push(
        &self,
        image: &LocalImage,
        repository: &Repository,
        target: &str,
    ) -> anyhow::Result<Sent> {
        let mut sent = Sent::default();
        let mut attempts = 1;
        while let Err(error) = Box::pin(self.push_once(image, repository, target, &mut sent)).await {
            if !is_interruption(&error) {
                return Err(error);
            }
            if attempts == MAX_ATTEMPTS {
                return Err(error.context("the upload was interrupted, and the same command resumes it"));
            }
            attempts += 1;
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        Ok(sent)
    }

    /// Uploads the blobs that the registry lacks, and then the manifests, children first.
    async fn push_once(
        &self,
        image: &LocalImage,
        repository: &Repository,
        target: &str,
        sent: &mut Sent,
    ) -> anyhow::Result<()> {
        let blobs: Vec<(&String, &Blob)> = image.blobs.iter().collect();
        let mut missing = Vec::new();
        for batch in blobs.chunks(MAX_LOOKUPS) {
            let lookups = batch.iter().map(|(digest, _)| self.has(repository, format!("blobs/{digest}")));
            let stored = try_join_all(lookups).await?;
            for (blob, is_stored) in batch.iter().zip(stored) {
                if !is_stored {
                    missing.push(*blob);
                }
            }
        }

        let mut progress = Progress::new(repository, missing.iter().map(|(_, blob)| blob.size).sum());
        let mut link = Link::default();
        for (digest, blob) in missing {
            self.upload(repository, digest, blob, &mut link, &mut progress).await?;
            sent.blobs += 1;
            sent.bytes += blob.size;
        }

        for child in &image.children {
            self.put_manifest(repository, child, &child.digest).await?;
        }
        self.put_manifest(repository, &image.root, target).await
    }

    async fn put_manifest(
        &self,
        repository: &Repository,
        document: &Document,
        target: &str,
    ) -> anyhow::Result<()> {
        let put = request(Method::PUT, format!("/v2/{repository}/manifests/{target}"));
        let put = HttpRequest { body: document.bytes.clone().into(), timeout: MANIFEST_TIMEOUT, ..put };
        self.send(&put.header(CONTENT_TYPE, &document.media_type)).await?;
        Ok(())
    }

    /// Uploads a blob in chunks: PATCH for all but the last, whose PUT with the digest completes the upload.
    async fn upload(
        &self,
        repository: &Repository,
        digest: &str,
        blob: &Blob,
        link: &mut Link,
        progress: &mut Progress,
    ) -> anyhow::Result<()> {
        // With `size`, a full quota is reported before anything is sent.
        let start_path =
            format!("/v2/{repository}/blobs/uploads/?size={}", progress.total - progress.bar.position());
        let started = self.send(&request(Method::POST, start_path)).await?;
        let location = started.headers.get(LOCATION).context("the server has named no upload")?.to_str()?;
        let mut chunks = Chunks::new(blob, &started.headers).context("failed to read the image")?;

        loop {
            let chunk = chunks.next_chunk(link).await.context("failed to read the image")?;
            let mut chunk_request = if chunks.is_finished() {
                request(Method::PUT, format!("{location}?digest={digest}"))
            } else {
                request(Method::PATCH, location.to_owned())
            };
            if chunk.is_compressed {
                chunk_request = chunk_request.header(CONTENT_ENCODING, CHUNK_ENCODING);
            }

            let body_bytes = chunk.body.len() as u64;
            let began = Instant::now();
            self.send(&HttpRequest { body: chunk.body.into(), timeout: CHUNK_TIMEOUT, ..chunk_request })
                .await?;
            link.record(body_bytes, began.elapsed());
            progress.advance(chunk.length);
            if chunks.is_finished() {
                return Ok(());
            }
        }
    }
}

/// A bar on a terminal, and otherwise a line every few seconds.
struct Progress {
    bar: ProgressBar,
    total: u64,
    last_line: Option<Instant>,
}

impl Progress {
    fn new(repository: &Repository, total: u64) -> Progress {
        let style = ProgressStyle::with_template("{msg} {wide_bar} {bytes} of {total_bytes}");
        let bar = ProgressBar::new(total)
            .with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
            .with_message(format!("{HOST}/{repository}"))
            .with_finish(ProgressFinish::AndClear);
        bar.tick();
        Progress { bar, total, last_line: None }
    }

    fn advance(&mut self, bytes: u64) {
        self.bar.inc(bytes);
        let done = self.bar.position();
        // The first line is printed after 8 MiB, so small uploads get none.
        let is_due = self.last_line.map_or(done >= 8 << 20, |last| last.elapsed() >= LINE_INTERVAL);
        if self.bar.is_hidden() && is_due {
            self.last_line = Some(Instant::now());
            print::note(format_args!(
                "{}: uploaded {} of {}",
                self.bar.message(),
                print::bytes(done),
                print::bytes(self.total)
            ));
        }
    }
}
