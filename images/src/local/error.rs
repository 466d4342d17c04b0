//! Errors of reading local images.

use std::io;
use std::path::PathBuf;

use crate::manifest::ManifestError;
use crate::unpack::UnpackError;

/// Why a local image layout could not be read.
#[derive(Debug, thiserror::Error)]
pub enum LayoutError {
    /// The directory, or a file in it, can't be read.
    #[error(
        "cannot read {path} of the image layout; is it a directory written by `skopeo copy … oci:DIR:TAG`?"
    )]
    Read {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// The layout is outside the directories that may hold local images.
    #[error(
        "the image layout {path} lies outside of the directories that local images may be in (--local_image_dirs)"
    )]
    Outside { path: PathBuf },
    /// A device, pipe or directory instead of a file.
    #[error("{path} of the image layout is not a regular file")]
    NotAFile { path: PathBuf },
    /// A file has the wrong size or exceeds a limit.
    #[error("{path} of the image layout has {size} bytes, {expected} are expected")]
    WrongLength {
        path: PathBuf,
        /// Its size in bytes.
        size: u64,
        /// Its expected or maximum size.
        expected: u64,
    },
    /// `index.json` can't be used.
    #[error("the image layout {dir} has an unusable index.json")]
    Index {
        dir: PathBuf,
        #[source]
        source: ManifestError,
    },
    /// `index.json` has no entry for the tag, or several entries and no tag was given.
    #[error("the image layout {dir} has no image {wanted}; it has {available}")]
    NoImage { dir: PathBuf, wanted: String, available: String },
}

/// Why an archive of `docker save` could not be read.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// The file can't be read.
    #[error("cannot read the image archive {path}")]
    Read {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// The archive is outside the directories that may hold local images.
    #[error(
        "the image archive {path} lies outside of the directories that local images may be in (--local_image_dirs)"
    )]
    Outside { path: PathBuf },
    /// The path leads to a device, pipe or directory.
    #[error("{path} is not a regular file, so it is no image archive")]
    NotAFile { path: PathBuf },
    /// The archive is compressed and can't be decompressed.
    #[error("cannot decompress the image archive {path}")]
    Decompress {
        path: PathBuf,
        /// The fault of the archive, or of the disk that it is decompressed to.
        #[source]
        source: io::Error,
    },
    /// The tar is malformed.
    #[error("cannot read the image archive {path}")]
    Tar {
        path: PathBuf,
        #[source]
        source: UnpackError,
    },
    /// `manifest.json` or `index.json` is missing or malformed.
    #[error(
        "the image archive {path} cannot be used: {why}; write it with `docker save` or `skopeo copy … docker-archive:FILE`"
    )]
    Unusable { path: PathBuf, why: String },
    /// The manifest or index is malformed.
    #[error("the image archive {path} cannot be used")]
    Manifest {
        path: PathBuf,
        #[source]
        source: ManifestError,
    },
    /// No image has this name, or there are several and no name was given.
    #[error("the image archive {path} has no image {wanted}; it has {available}")]
    NoImage { path: PathBuf, wanted: String, available: String },
}
