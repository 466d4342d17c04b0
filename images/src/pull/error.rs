//! Why a pull failed.

use std::io;
use std::sync::Arc;

use crate::digest::Digest;
use crate::manifest::{ConfigError, ManifestError};
use crate::reference::ImageName;
use crate::registry::RegistryError;
use crate::signature::Refusal;
use crate::source::SourceError;
use crate::store::StoreError;
use crate::unpack::UnpackError;

/// A failed pull of the image with this canonical name. Cheap to clone, because callers of a merged pull all get it.
#[derive(Debug, Clone, thiserror::Error)]
#[error("cannot pull {name}")]
pub struct PullError {
    name: String,
    source: Arc<PullFailure>,
}

/// The cause of a [`PullError`].
#[derive(Debug, thiserror::Error)]
pub(super) enum PullFailure {
    #[error(transparent)]
    Source(#[from] SourceError),
    #[error(transparent)]
    Manifest(#[from] ManifestError),
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The policy refuses the stored image, and the registry can't tell whether it has been signed since.
    #[error("{refusal}; the search for newer signatures failed")]
    StoredRefused { refusal: Box<Refusal>, source: SourceError },
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(
        "its {what} has digest {actual} instead of {expected}, so the data is damaged or forged; \
         push the image again, or pull it from elsewhere"
    )]
    WrongDigest { what: &'static str, expected: Digest, actual: Digest },
    /// A document has another size than its descriptor says, or a descriptor exceeds the limit.
    #[error("its {what} has {actual} bytes, {expected} were expected")]
    WrongSize { what: &'static str, expected: u64, actual: u64 },
    /// `digest` is that of the compressed blob.
    #[error("layer {digest}")]
    Layer { digest: Digest, source: Arc<LayerError> },
    #[error("it did not finish within {seconds} s; partial downloads are kept, so the next pull resumes")]
    TimedOut { seconds: u64 },
}

/// Why a layer was not stored.
#[derive(Debug, thiserror::Error)]
pub(super) enum LayerError {
    #[error(transparent)]
    Source(#[from] SourceError),
    #[error(
        "its content has digest {actual}, so the data is damaged or forged; push the image again, or pull it from elsewhere"
    )]
    WrongDigest { actual: Digest },
    /// The tar does not have the digest in the configuration.
    #[error(
        "its uncompressed content has digest {actual}, the image configuration says {expected}; the image \
         was built incorrectly: build and push it again"
    )]
    WrongDiffId {
        /// `rootfs.diff_ids` of the configuration.
        expected: Digest,
        actual: Digest,
    },
    #[error("it could not be decompressed; the blob is damaged: push the image again")]
    Decompress(#[source] io::Error),
    /// The uncompressed layer exceeds a limit.
    #[error("it has more than {limit} bytes uncompressed{why}")]
    TooLarge {
        limit: u64,
        /// Which limit, if not the layer's own.
        why: &'static str,
    },
    /// The tar is refused or can't be unpacked.
    #[error(transparent)]
    Unpack(UnpackError),
    #[error("no space left while unpacking it; free some space, e.g. with `tepui image prune`")]
    NoSpace(#[source] UnpackError),
    #[error(
        "it would leave less than {amount} {unit} free on the disk; use a smaller image, free some space, or lower the \
         agent's --min_free_disk"
    )]
    BelowReserve { amount: u64, unit: &'static str },
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("the unpacker panicked; please report this bug")]
    Panicked,
    /// A later stage stopped; its own error is reported.
    #[error("it was aborted")]
    Aborted,
}

impl PullError {
    pub(super) fn new(name: &ImageName, failure: PullFailure) -> Self {
        Self { name: name.to_string(), source: Arc::new(failure) }
    }

    /// Whether the disk is full, or a layer would have used the space of [`Limits::reserve`](crate::Limits::reserve).
    pub fn is_no_space(&self) -> bool {
        match &*self.source {
            PullFailure::Layer { source, .. } => source.is_no_space(),
            PullFailure::Store(error) => matches!(error, StoreError::NoSpace { .. }),
            _ => false,
        }
    }

    /// Whether the registry is down or overloaded.
    pub fn is_outage(&self) -> bool {
        self.outage().is_some()
    }

    /// Whether the registry was too slow for a lookup.
    pub fn is_timeout(&self) -> bool {
        matches!(self.outage(), Some(RegistryError::Silent { .. }))
    }

    /// Whether the registry requires other credentials.
    pub fn is_unauthorized(&self) -> bool {
        let PullFailure::Source(SourceError::Registry(error)) = &*self.source else { return false };
        matches!(**error, RegistryError::Unauthorized { .. })
    }

    /// The registry's error if it is an outage. Failures of a single layer don't count.
    pub(super) fn outage(&self) -> Option<&RegistryError> {
        let PullFailure::Source(SourceError::Registry(error)) = &*self.source else { return None };
        error.is_outage().then_some(&**error)
    }
}

impl LayerError {
    pub(super) fn is_no_space(&self) -> bool {
        matches!(self, Self::NoSpace(_) | Self::BelowReserve { .. } | Self::Store(StoreError::NoSpace { .. }))
    }

    /// Whether the received content is wrong, rather than missing.
    pub(super) fn is_content_error(&self) -> bool {
        match self {
            Self::WrongDigest { .. }
            | Self::WrongDiffId { .. }
            | Self::Decompress(_)
            | Self::TooLarge { .. } => true,
            Self::Unpack(error) => !matches!(error, UnpackError::Write { .. }),
            Self::Source(error) => error.is_content_error(),
            Self::NoSpace(_)
            | Self::BelowReserve { .. }
            | Self::Store(_)
            | Self::Panicked
            | Self::Aborted => false,
        }
    }

    /// Whether the saved part of the blob must be discarded.
    pub(super) fn invalidates_partial(&self) -> bool {
        self.is_content_error() || self.is_no_space() || matches!(self, Self::Panicked)
    }
}

impl From<UnpackError> for LayerError {
    fn from(error: UnpackError) -> Self {
        match error {
            aborted if aborted.is_aborted() => Self::Aborted,
            full if full.is_no_space() => Self::NoSpace(full),
            other => Self::Unpack(other),
        }
    }
}
