//! Errors of reading local images.

use std::path::{Path, PathBuf};
use std::{fmt, io};

use crate::manifest::ManifestError;
use crate::unpack::UnpackError;

/// An OCI layout or image archive on this host, or a file of a layout.
#[derive(Debug, Clone)]
pub enum LocalPath {
    Layout(PathBuf),
    Archive(PathBuf),
}

impl LocalPath {
    pub(super) fn path(&self) -> &Path {
        let (Self::Layout(path) | Self::Archive(path)) = self;
        path
    }

    pub(super) fn read_error(&self, source: io::Error) -> LocalError {
        match self {
            Self::Layout(path) => LocalError::ReadLayout(path.clone(), source),
            Self::Archive(path) => LocalError::ReadArchive(path.clone(), source),
        }
    }
}

impl fmt::Display for LocalPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if matches!(self, Self::Layout(_)) { "layout" } else { "archive" };
        write!(f, "the image {kind} {}", self.path().display())
    }
}

/// Why an OCI layout or an image archive could not be read.
#[derive(Debug, thiserror::Error)]
pub enum LocalError {
    #[error("cannot read {0} of the image layout; is it a directory written by `skopeo copy … oci:DIR:TAG`?")]
    ReadLayout(PathBuf, #[source] io::Error),
    #[error("cannot read the image archive {0}")]
    ReadArchive(PathBuf, #[source] io::Error),
    #[error("{0} is outside the directories allowed for local images (--local_image_dirs)")]
    Outside(LocalPath),
    #[error("{0} is not a regular file")]
    NotAFile(PathBuf),
    /// A file of a layout has the wrong size or exceeds a limit.
    #[error("{path} of the image layout has {size} bytes, {expected} are expected")]
    WrongLength { path: PathBuf, size: u64, expected: u64 },
    /// The source is a fault of the archive, or of the disk that it is decompressed to.
    #[error("cannot decompress the image archive {0}")]
    Decompress(PathBuf, #[source] io::Error),
    #[error("cannot read the image archive {0}")]
    Tar(PathBuf, #[source] UnpackError),
    /// A part of an archive is missing or malformed.
    #[error(
        "the image archive {path} cannot be used: {why}; write it with `docker save` or `skopeo copy … docker-archive:FILE`"
    )]
    Unusable { path: PathBuf, why: String },
    #[error("{0} has an unusable index.json")]
    Index(LocalPath, #[source] ManifestError),
    #[error("the image archive {0} cannot be used")]
    Manifest(PathBuf, #[source] ManifestError),
    /// No image has this name, or there are several and no name was given.
    #[error("{at} has no image {wanted}; it has {available}")]
    NoImage { at: LocalPath, wanted: String, available: String },
}

impl LocalError {
    pub(super) fn no_image(at: &LocalPath, wanted: Option<&str>, tags: &[&str]) -> Self {
        Self::NoImage {
            at: at.clone(),
            wanted: wanted
                .map_or("to use by default (no tag was given)".to_owned(), |tag| format!("tagged {tag}")),
            available: if tags.is_empty() {
                "no tags".to_owned()
            } else {
                crate::printable(&tags.join(", "), 500)
            },
        }
    }
}
