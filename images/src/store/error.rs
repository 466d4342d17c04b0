//! Errors of the image store, with advice for the operator.

use std::io;
use std::path::{Path, PathBuf};

use crate::snapshot::SnapshotError;

/// A failed operation on the store.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// A file or directory of the store can't be read or written.
    #[error("cannot {operation} {path}")]
    Io { operation: &'static str, path: PathBuf, source: io::Error },
    /// The disk is full or a quota is used up.
    #[error("no space left for {path}; free some space, e.g. with `tepui image prune`")]
    NoSpace {
        /// The file that was being written.
        path: PathBuf,
        source: io::Error,
    },
    #[error("there is no image {name} in the store; `tepui image list` lists the images")]
    NotFound { name: String },
    /// Layers that the removal would delete are in use.
    #[error("image {name} is in use ({by}); stop what uses it first")]
    InUse {
        name: String,
        /// The root file system or process that uses it.
        by: String,
    },
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    #[error("{dir} already holds a snapshot; remove it first")]
    SnapshotExists { dir: PathBuf },
    #[error(
        "no TLS provider is installed in this process; install rustls' ring provider at the start of main"
    )]
    NoCryptoProvider,
}

impl StoreError {
    pub(crate) fn io(operation: &'static str, path: &Path, source: impl Into<io::Error>) -> Self {
        let (path, source) = (path.to_path_buf(), source.into());
        if is_no_space(&source) {
            Self::NoSpace { path, source }
        } else {
            Self::Io { operation, path, source }
        }
    }
}

/// Whether the disk is full or the quota used up.
pub(crate) fn is_no_space(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
