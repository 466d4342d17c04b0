//! Pushes a local image to a registry, byte for byte, so that its digest is preserved.
//!
//! Blobs go first, then the manifests of an index, and the tag last: an interrupted push changes no tag, and the next
//! one skips the blobs that have arrived.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::json;
use tokio::sync::mpsc::{self, error::SendTimeoutError};

use crate::digest::{Algorithm, Digest, Hasher};
use crate::limits::Limits;
use crate::local::host_files::AllowedDirs;
use crate::local::{ArchiveSource, DecompressOptions, LayoutSource};
use crate::manifest::{Descriptor, Document, ManifestError, OCI_INDEX, is_config, is_foreign_layer};
use crate::progress::{LayerEvent, NoProgress, Progress};
use crate::pull::blocking;
use crate::reference::{ImageName, RegistryRef};
use crate::registry::{Access, RegistryError, Repository};
use crate::source::{BlobSource, RawDocument, SourceError};
use crate::store::StoreConfig;

/// An index may refer to an index, and that to a manifest.
const MAX_DEPTH: usize = 2;

/// The result of a push.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pushed {
    /// Digest of the manifest or index.
    pub digest: Digest,
    /// Number of blobs that were uploaded.
    pub uploaded: usize,
    /// Number of blobs that the registry already had.
    pub skipped: usize,
}

/// Why a push failed.
#[derive(Debug, thiserror::Error)]
pub enum PushError {
    #[error("the source must be a local image: oci:DIR[:TAG], oci-archive:FILE or docker-archive:FILE")]
    NotLocal,
    #[error(transparent)]
    Source(#[from] SourceError),
    #[error(transparent)]
    Manifest(#[from] ManifestError),
    #[error(
        "the local blob {expected} is damaged: its content has digest {actual}; build or export the image again"
    )]
    Damaged { expected: Digest, actual: Digest },
    #[error("the destination names a digest, but the image has digest {0}")]
    OtherDigest(Digest),
    #[error(transparent)]
    Registry(#[from] RegistryError),
}

/// Pushes an OCI layout or an archive with all its platforms. Only the registry settings and limits of `config` are
/// used; the store is not opened.
pub async fn push(
    config: StoreConfig,
    source: &ImageName,
    destination: &RegistryRef,
    progress: Arc<dyn Progress>,
) -> Result<Pushed, PushError> {
    let limits = config.limits.clone();
    let repository = Repository::new(config, destination, Access::Push, progress.clone())?;
    let push = Push { repository, destination, limits: limits.clone(), progress };

    let anywhere = AllowedDirs::default();
    match source.clone() {
        ImageName::Registry(_) => Err(PushError::NotLocal),
        ImageName::Layout(layout) => {
            let source = blocking(move || LayoutSource::open(&layout, &limits, &anywhere)).await;
            push.run(&source.map_err(SourceError::from)?).await
        }
        ImageName::Archive(archive) => {
            let source = blocking(move || {
                let options = DecompressOptions { scratch: &tempfile::tempfile, known: None };
                ArchiveSource::open(&archive, &limits, &anywhere, &options)
            });
            let source = source.await.map_err(SourceError::from)?;
            push.run(&source.expect("only a known archive is skipped")).await
        }
    }
}

struct Push<'a> {
    repository: Repository,
    destination: &'a RegistryRef,
    limits: Limits,
    progress: Arc<dyn Progress>,
}

/// A verified manifest or index.
struct PlannedDocument {
    digest: Digest,
    media_type: String,
    bytes: Bytes,
}

/// Everything that an image consists of.
#[derive(Default)]
struct Plan {
    /// The root comes first, and each index before its entries.
    documents: Vec<PlannedDocument>,
    blobs: BTreeMap<Digest, Descriptor>,
}

impl Push<'_> {
    async fn run(&self, source: &dyn BlobSource) -> Result<Pushed, PushError> {
        let Plan { mut documents, blobs } = self.plan(source).await?;
        let root = documents.remove(0);
        if self.destination.digest.as_ref().is_some_and(|expected| *expected != root.digest) {
            return Err(PushError::OtherDigest(root.digest));
        }
        let uploads = stream::iter(blobs.values()).map(|blob| self.push_blob(source, blob));
        let outcomes: Vec<bool> = uploads.buffer_unordered(self.limits.parallel_layers).try_collect().await?;
        // In reverse, the entries of an index are uploaded before the index.
        for child in documents.into_iter().rev() {
            self.repository
                .upload_manifest(&child.digest.to_string(), &child.media_type, child.bytes)
                .await?;
        }
        let target = self.destination.tag.clone().unwrap_or_else(|| root.digest.to_string());
        self.repository.upload_manifest(&target, &root.media_type, root.bytes).await?;
        let uploaded = outcomes.iter().filter(|was_uploaded| **was_uploaded).count();
        Ok(Pushed { digest: root.digest, uploaded, skipped: outcomes.len() - uploaded })
    }

    /// Reads and verifies all manifests, level by level.
    async fn plan(&self, source: &dyn BlobSource) -> Result<Plan, PushError> {
        let mut plan = Plan::default();
        // The documents at the current depth, each with its expected digest, if known.
        let mut level = vec![match index_of_platforms(source.root_entries()) {
            Some(index) => (index, None),
            None => (source.root_document().await?, source.expected_digest().cloned()),
        }];

        for _ in 0..=MAX_DEPTH {
            for (raw, expected) in std::mem::take(&mut level) {
                let algorithm = expected.as_ref().map_or(Algorithm::Sha256, Digest::algorithm);
                let digest = Digest::of(algorithm, &raw.bytes);
                if let Some(expected) = expected.filter(|expected| *expected != digest) {
                    return Err(PushError::Damaged { expected, actual: digest });
                }

                // An index may also list attestations, which aren't images.
                let (document, media_type) =
                    Document::parse_any(&raw.bytes, raw.content_type.as_deref(), &self.limits)?;
                plan.documents.push(PlannedDocument { digest, media_type, bytes: raw.bytes });
                match document {
                    Document::Manifest(manifest) => {
                        let layers =
                            manifest.layers.into_iter().filter(|layer| !is_foreign_layer(&layer.media_type));
                        plan.blobs
                            .extend(layers.chain([manifest.config]).map(|blob| (blob.digest.clone(), blob)));
                    }
                    Document::Index(index) => {
                        for entry in index.manifests {
                            if entry.size > self.limits.manifest_bytes {
                                return Err(
                                    ManifestError::Malformed(format!("it has {} bytes", entry.size)).into()
                                );
                            }
                            level.push((source.manifest(&entry).await?, Some(entry.digest)));
                        }
                    }
                }
            }
        }

        if level.is_empty() { Ok(plan) } else { Err(ManifestError::TooDeep.into()) }
    }

    /// Uploads a blob unless the registry has it; returns whether it was uploaded.
    async fn push_blob(&self, source: &dyn BlobSource, blob: &Descriptor) -> Result<bool, PushError> {
        let progress: &dyn Progress = if is_config(&blob.media_type) { &NoProgress } else { &*self.progress };
        progress.layer(&blob.digest, LayerEvent::Planned { total: blob.size });
        let mut attempts = self.repository.attempts();
        loop {
            match self.push_blob_once(source, blob, progress).await {
                Err(PushError::Registry(error)) => {
                    Box::pin(self.repository.recover(error, &mut attempts)).await?;
                }
                outcome => return outcome,
            }
        }
    }

    /// One attempt to upload a blob; `false` if the registry has it already.
    async fn push_blob_once(
        &self,
        source: &dyn BlobSource,
        blob: &Descriptor,
        progress: &dyn Progress,
    ) -> Result<bool, PushError> {
        if self.repository.has_blob(blob).await? {
            progress.layer(&blob.digest, LayerEvent::Cached);
            return Ok(false);
        }

        // The bounded channel limits memory to a few buffers per blob.
        let (sender, mut receiver) = mpsc::channel(2);
        let upload =
            self.repository.upload_blob(blob, stream::poll_fn(move |context| receiver.poll_recv(context)));
        let read = async {
            self.read_blob(source, blob, progress, sender).await?;
            tokio::time::sleep(self.repository.timeout()).await;
            Ok::<_, PushError>(())
        };

        tokio::select! {
                    // A local error also breaks the upload, and is the one to report.
                    biased;
                    // `read` succeeds only after its final sleep, which means that the upload has timed out.
        outcome = read => return outcome.and(Err(self.timed_out(blob))),
                    outcome = upload => outcome?,
                }

        progress.layer(&blob.digest, LayerEvent::Done);
        Ok(true)
    }

    /// Feeds a blob to its upload. The last piece is held back unless the digest is right, so that not even a registry
    /// without verification stores a damaged blob.
    async fn read_blob(
        &self,
        source: &dyn BlobSource,
        blob: &Descriptor,
        progress: &dyn Progress,
        sender: mpsc::Sender<Bytes>,
    ) -> Result<(), PushError> {
        let mut body = source.blob(blob, source.start()).await?;
        let mut hasher = Hasher::new(blob.digest.algorithm());
        let mut held_back = Bytes::new();
        while let Some(piece) = body.next().await? {
            let done = hasher.bytes();
            hasher.update(&piece);
            match sender
                .send_timeout(std::mem::replace(&mut held_back, piece), self.repository.timeout())
                .await
            {
                Ok(()) => progress.layer(&blob.digest, LayerEvent::Fetching { done, total: blob.size }),
                Err(SendTimeoutError::Timeout(_)) => return Err(self.timed_out(blob)),
                // The upload has failed, and reports why.
                Err(SendTimeoutError::Closed(_)) => return Ok(()),
            }
        }

        let actual = hasher.finish();
        if actual != blob.digest {
            return Err(PushError::Damaged { expected: blob.digest.clone(), actual });
        }

        // If this fails, so does the upload.
        let _ = sender.send_timeout(held_back, self.repository.timeout()).await;
        Ok(())
    }

    fn timed_out(&self, blob: &Descriptor) -> PushError {
        self.repository.timed_out(&format!("the blob {}", blob.digest)).into()
    }
}

/// Creates an index if a layout lists the platforms of one image directly in `index.json`.
fn index_of_platforms(entries: &[Descriptor]) -> Option<RawDocument> {
    if entries.iter().all(|entry| entry.digest == entries[0].digest) {
        return None;
    }
    let describe = |entry: &Descriptor| {
        let platform = entry.platform.as_ref()?;
        let mut fields = json!({"os": platform.os, "architecture": platform.architecture});
        if let Some(variant) = &platform.variant {
            fields["variant"] = json!(variant);
        }
        Some(
            json!({"mediaType": entry.media_type, "digest": entry.digest, "size": entry.size, "platform": fields}),
        )
    };
    let manifests = entries.iter().map(describe).collect::<Option<Vec<_>>>()?;
    let index = json!({"schemaVersion": 2, "mediaType": OCI_INDEX, "manifests": manifests});
    Some(RawDocument { bytes: index.to_string().into(), content_type: None })
}
