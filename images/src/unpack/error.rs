//! Why a layer could not be unpacked.

use std::io;
use std::path::{Path, PathBuf};

/// A refused tar or a failed write.
#[derive(Debug, thiserror::Error)]
pub enum UnpackError {
    /// The tar's structure is broken or ambiguous.
    #[error("the layer's tar is malformed: {0}")]
    Malformed(String),
    /// An entry is not allowed in a layer.
    #[error("the layer has an entry {path:?} that is refused: {reason}")]
    Refused {
        /// The entry's path, shortened.
        path: String,
        /// The rule that forbids it.
        reason: &'static str,
    },
    #[error("the layer has more than {limit} {what}")]
    TooMuch { what: &'static str, limit: u64 },
    #[error("the layer's tar could not be read")]
    Read(#[source] io::Error),
    /// The file system reported an error.
    #[error("cannot {operation} {path:?} of the layer in {into}", into = .into.display())]
    Write {
        /// The system call's purpose.
        operation: &'static str,
        /// The entry's path, shortened.
        path: String,
        /// The directory to which the layer is unpacked.
        into: PathBuf,
        source: io::Error,
    },
}

impl UnpackError {
    pub(crate) fn refuse(path: &[u8], reason: &'static str) -> Self {
        Self::Refused { path: shorten(path), reason }
    }

    pub(crate) fn malformed(why: impl Into<String>) -> Self {
        Self::Malformed(why.into())
    }

    /// A failed file system operation. The target directory is filled in later by [`Self::unpacking_to`].
    pub(super) fn write(operation: &'static str, path: &str, source: impl Into<io::Error>) -> Self {
        let (path, into) = (shorten(path.as_bytes()), PathBuf::new());
        Self::Write { operation, path, into, source: source.into() }
    }

    /// Adds the target directory to the error; code that writes below it by descriptors doesn't know the path.
    pub(crate) fn unpacking_to(mut self, directory: &Path) -> Self {
        if let Self::Write { into, .. } = &mut self {
            directory.clone_into(into);
        }
        self
    }

    /// Whether the disk is full or the quota used up.
    pub(crate) fn is_no_space(&self) -> bool {
        matches!(self, Self::Write { source, .. } if crate::store::is_no_space(source))
    }

    /// Whether the tar ended early because the previous stage failed.
    pub(crate) fn is_aborted(&self) -> bool {
        matches!(self, Self::Read(source) if source.kind() == io::ErrorKind::BrokenPipe)
    }
}

/// Refuses a count that exceeds its limit.
pub(crate) fn check_limit(count: u64, limit: u64, unit: &'static str) -> Result<(), UnpackError> {
    if count > limit { Err(UnpackError::TooMuch { what: unit, limit }) } else { Ok(()) }
}

fn shorten(path: &[u8]) -> String {
    String::from_utf8_lossy(path).chars().take(200).collect()
}
