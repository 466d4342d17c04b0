//! Reads images from files on this host: OCI layouts in directories, and archives of `docker save`.

mod archive;
mod body;
mod compressed;
mod directory;
mod docker;
mod error;
pub mod host_files;
mod layout;
mod members;

pub use error::{LocalError, LocalPath};

pub(crate) use archive::{ArchiveSource, DecompressOptions};
pub(crate) use compressed::FileIdentity;
pub(crate) use directory::LayoutSource;
pub(crate) use docker::entries;
