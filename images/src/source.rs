//! Interface between pulls and the sources of manifests and blobs: registries, other agents, directories and archives.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use crate::digest::Digest;
use crate::local::LocalError;
use crate::manifest::Descriptor;
use crate::peer::{Offer, Resolution};
use crate::registry::RegistryError;
use crate::signature::{Signature, SignatureVerifier};

/// Why a source could not provide a document or blob.
#[derive(Debug, Clone, thiserror::Error)]
pub enum SourceError {
    #[error(transparent)]
    Registry(Arc<RegistryError>),
    /// An OCI layout or image archive on this host can't be used.
    #[error(transparent)]
    Local(Arc<LocalError>),
}

impl SourceError {
    /// Whether the received bytes can't belong to the blob, so that those received before are not trusted either.
    pub(crate) fn is_content_error(&self) -> bool {
        match self {
            Self::Registry(error) => matches!(**error, RegistryError::WrongLength { .. }),
            Self::Local(_) => true,
        }
    }
}

impl From<RegistryError> for SourceError {
    fn from(error: RegistryError) -> Self {
        Self::Registry(Arc::new(error))
    }
}

impl From<LocalError> for SourceError {
    fn from(error: LocalError) -> Self {
        Self::Local(Arc::new(error))
    }
}

/// An unparsed document.
#[derive(Debug, Clone)]
pub(crate) struct RawDocument {
    pub(crate) bytes: Bytes,
    /// The media type from the transport.
    pub(crate) content_type: Option<String>,
}

/// Receives the reason and length of each pause before a retry.
pub(crate) type RetryListener = Arc<dyn Fn(&str, Duration) + Send + Sync>;

/// Where to start reading a blob, and a listener for pauses.
#[derive(Clone)]
pub(crate) struct FetchOptions {
    /// Offset of the first byte to read; those before it are already there.
    pub(crate) from: u64,
    pub(crate) waiting: RetryListener,
}

/// A repository of a registry, or a local image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Origin {
    /// None for a local image.
    pub(crate) registry: Option<String>,
    /// For a local image its path.
    pub(crate) repository: String,
}

impl Origin {
    pub(crate) fn local(path: &std::path::Path) -> Origin {
        Origin { registry: None, repository: path.to_string_lossy().into_owned() }
    }
}

/// Provides documents and blobs of one repository. The caller verifies digests.
pub(crate) trait BlobSource: Send + Sync + 'static {
    /// Whether a partly received blob is saved for a later pull.
    fn is_resumable(&self) -> bool {
        false
    }

    fn repository(&self) -> Origin;

    /// Whether other tasks may lack access to what it has sent so far: it is local, or needed the task's credentials.
    fn is_private(&self) -> bool {
        true
    }

    /// Whether only the app's grant allows this pull, so that its credentials may be anything.
    fn is_for_app_only(&self) -> bool {
        false
    }

    /// Whether the registry confirms that the repository has a blob.
    fn has_blob<'a>(&'a self, _: &'a Descriptor) -> BoxFuture<'a, bool> {
        Box::pin(std::future::ready(false))
    }

    /// The document that the image's name refers to.
    fn root_document(&self) -> BoxFuture<'_, Result<RawDocument, SourceError>>;

    /// The digest of that document, if the source can provide it more cheaply than the document itself.
    fn root_digest(&self) -> BoxFuture<'_, Option<Digest>> {
        Box::pin(std::future::ready(None))
    }

    /// All entries of a layout's `index.json` that have the image's name; the root document is the one for this host.
    fn root_entries(&self) -> &[Descriptor] {
        &[]
    }

    /// A manifest from an index.
    fn manifest<'a>(&'a self, of: &'a Descriptor) -> BoxFuture<'a, Result<RawDocument, SourceError>>;

    /// The configuration of an image.
    fn config<'a>(&'a self, descriptor: &'a Descriptor) -> BoxFuture<'a, Result<Bytes, SourceError>> {
        Box::pin(read_whole(self.blob(descriptor, self.start())))
    }

    /// A configuration or layer.
    fn blob<'a>(&'a self, of: &'a Descriptor, start: FetchOptions) -> OpeningBlob<'a>;

    /// The first signature that the verifier accepts.
    fn find_signature<'a>(
        &'a self,
        _verifier: &'a mut SignatureVerifier,
    ) -> BoxFuture<'a, Result<Option<Signature>, SourceError>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    /// The digest in the image's name, if any.
    fn expected_digest(&self) -> Option<&Digest>;

    /// Options for reading a blob before the layers of the image are known.
    fn start(&self) -> FetchOptions {
        FetchOptions { from: 0, waiting: Arc::new(|_, _| {}) }
    }

    /// The same source without the mirrors or agents that may have sent wrong content for a blob, if there are any.
    fn without_senders_of(&self, _blob: &Digest) -> Option<Arc<dyn BlobSource>> {
        None
    }

    /// Where the pull offers its blobs to other agents, if it does.
    fn offer(&self) -> Option<Arc<Offer>> {
        None
    }

    /// How the name was resolved, for the tracker.
    fn resolution(&self) -> Option<Resolution> {
        None
    }
}

pub(crate) type OpeningBlob<'a> = BoxFuture<'a, Result<Box<dyn BlobBody>, SourceError>>;

/// A blob that arrives in pieces and is never longer than its descriptor says.
pub(crate) trait BlobBody: Send + 'static {
    /// The next bytes, `None` after the last.
    fn next(&mut self) -> BoxFuture<'_, Result<Option<Bytes>, SourceError>>;

    /// Whether it was put together from several responses.
    fn is_resumed(&self) -> bool {
        false
    }

    /// Host name of the agent that sent the last bytes; none for other sources.
    fn agent(&self) -> Option<&str> {
        None
    }
}

/// Reads a small blob as a whole. The source limits it to the descriptor's size, which the caller has checked.
async fn read_whole(blob: OpeningBlob<'_>) -> Result<Bytes, SourceError> {
    let mut body = blob.await?;
    let mut bytes = Vec::new();
    while let Some(piece) = body.next().await? {
        bytes.extend_from_slice(&piece);
    }
    Ok(bytes.into())
}
