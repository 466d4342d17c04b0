//! Pushes an image to the servers' registry. Blobs are sent in chunks, which bounds the memory of client and gateway.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use command_line::print;
use futures_util::future::try_join_all;
use http::Method;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE, LOCATION};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use model::cluster_images::{CHUNK_ENCODING, HOST, Repository};
use sdk::http::HttpRequest;
use stack::registry::{RETRY_PAUSE, Registry, is_interruption, request};

use super::chunks::{Chunks, Link};
use super::local::{Blob, Document, LocalImage};

/// For one chunk on a slow link.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(300);
/// The servers copy the blobs before they accept a manifest.
const MANIFEST_TIMEOUT: Duration = Duration::from_secs(1800);
const MAX_ATTEMPTS: usize = 3;
/// Number of blobs that are looked up at once.
const MAX_LOOKUPS: usize = 4;
/// Interval of the progress lines without a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(3);

/// What a push has uploaded.
#[derive(Default)]
pub(crate) struct Sent {
    pub blobs: usize,
    pub bytes: u64,
}

/// Pushes an image under a tag or its digest.
pub(crate) async fn push(
    registry: &Registry,
    image: &LocalImage,
    repository: &Repository,
    target: &str,
) -> anyhow::Result<Sent> {
    let mut sent = Sent::default();
    let mut attempts = 1;
    while let Err(error) = Box::pin(push_once(registry, image, repository, target, &mut sent)).await {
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
    registry: &Registry,
    image: &LocalImage,
    repository: &Repository,
    target: &str,
    sent: &mut Sent,
) -> anyhow::Result<()> {
    let blobs: Vec<(&String, &Blob)> = image.blobs.iter().collect();
    let mut missing = Vec::new();
    for batch in blobs.chunks(MAX_LOOKUPS) {
        let lookups = batch.iter().map(|(digest, _)| registry.has(repository, format!("blobs/{digest}")));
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
        upload(registry, repository, digest, blob, &mut link, &mut progress).await?;
        sent.blobs += 1;
        sent.bytes += blob.size;
    }

    for child in &image.children {
        put_manifest(registry, repository, child, &child.digest).await?;
    }
    put_manifest(registry, repository, &image.root, target).await
}

async fn put_manifest(
    registry: &Registry,
    repository: &Repository,
    document: &Document,
    target: &str,
) -> anyhow::Result<()> {
    let put = request(Method::PUT, format!("/v2/{repository}/manifests/{target}"));
    let put = HttpRequest { body: document.bytes.clone().into(), timeout: MANIFEST_TIMEOUT, ..put };
    registry.send(&put.header(CONTENT_TYPE, &document.media_type)).await?;
    Ok(())
}

/// Uploads a blob in chunks: PATCH for all but the last, whose PUT with the digest completes the upload.
async fn upload(
    registry: &Registry,
    repository: &Repository,
    digest: &str,
    blob: &Blob,
    link: &mut Link,
    progress: &mut Progress,
) -> anyhow::Result<()> {
    // With `size`, a full quota is reported before anything is sent.
    let start_path =
        format!("/v2/{repository}/blobs/uploads/?size={}", progress.total - progress.bar.position());
    let started = registry.send(&request(Method::POST, start_path)).await?;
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
        registry
            .send(&HttpRequest { body: chunk.body.into(), timeout: CHUNK_TIMEOUT, ..chunk_request })
            .await?;
        link.record(body_bytes, began.elapsed());
        progress.advance(chunk.length);
        if chunks.is_finished() {
            return Ok(());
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
