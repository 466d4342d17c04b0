//! Container images: pulls them from a registry or reads local files, and unpacks them to a root file system on disk.
//!
//! An [`ImageStore`] pulls images by name, verifies every byte by size and digest while it streams, unpacks
//! layers into a content-addressed store and returns [`Snapshot`]s: the directories that overlayfs needs.
//! It knows nothing of tasks, containers or mounts.
//!
//! With a [`Tracker`], the stores of a cluster get blobs from each other.
//!
//! [`push`] and [`list_tags`] talk to a registry without a store.
//!
//! A [`Downloader`] downloads other files over HTTP, and [`unpack_files`] unpacks archives among them with the same
//! checks as for layers. [`unpack_volume`] does so for the archive of a volume.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use std::{path::Path, sync::Arc};
//! use images::{ImageStore, NoProgress, PullOptions, StoreConfig};
//!
//! let store = ImageStore::open(StoreConfig::at("/var/lib/tepui/images")).await?;
//! let name = store.name("127.0.0.1:5000/busybox")?;
//! let image = store.pull(&name, PullOptions::default(), Arc::new(NoProgress)).await?;
//! let snapshot = store.snapshot(&image, Path::new("/var/lib/tepui/containers/c1"))?;
//! println!("lowerdir={:?} upperdir={:?}", snapshot.lower, snapshot.upper);
//! # Ok(()) }
//! ```
#![forbid(unsafe_code)]

mod compression;
mod digest;
mod download;
mod fence;
#[doc(hidden)]
pub mod fuzzing;
mod limits;
mod local;
mod manifest;
mod peer;
mod progress;
mod pull;
mod push;
mod reference;
mod registry;
mod signature;
mod snapshot;
mod source;
mod store;
mod tree;
mod unpack;

pub use digest::{Algorithm, Digest, DigestError, Hasher};
pub use download::{DownloadError, DownloadEvent, DownloadListener, Downloader};
pub use fence::{Fence, Fenced, is_host_address};
pub use limits::{DiskReserve, Limits};
pub use local::{LocalError, LocalPath, host_files};
pub use manifest::{ConfigError, HistoryEntry, ImageConfig, ManifestError};
pub use peer::{
    ImageId, KnownName, NameLookup, Parent, ParentRequest, Resolution, Served, SharedImage, TICKET_HEADER,
    Tracker, Traffic, host_platform,
};
pub use progress::{LayerEvent, NoProgress, Progress};
pub use pull::{PullError, PullOptions, Resolved};
pub use push::{PushError, Pushed, push};
pub use reference::{ArchiveRef, DEFAULT_REGISTRY, ImageName, LayoutRef, NameError, RegistryRef};
pub use registry::{
    CLUSTER_REGISTRY, ClusterServers, DockerConfig, DockerConfigError, Mirrors, MirrorsError, RegistryError,
    find_token_service, list_tags,
};
pub use signature::{ImagePolicy, PolicyError};
pub use snapshot::{
    CopySnapshotter, LayerDir, OverlaySnapshotter, Snapshot, SnapshotError, Snapshotter, extract_directory,
};
pub use source::SourceError;
pub use store::{
    Image, ImageStore, ImageSummary, Inspection, Layer, LayerInspection, Problem, PrunePolicy, PruneReport,
    Removed, StoreConfig, StoreError, Verification,
};
pub use tree::remove_tree;
pub use unpack::{
    UnpackError, UnpackLimits, Unpacked, VolumeArchiveError, VolumeRules, open_dir_below, unpack_files,
    unpack_gzip, unpack_tar, unpack_volume,
};

/// Size of buffers for files and streams, in bytes.
const BUFFER_SIZE: usize = 256 << 10;

/// Shortens untrusted text and removes its control characters, for messages.
fn printable(text: &str, limit: usize) -> String {
    text.chars().filter(|c| !c.is_control()).take(limit).collect()
}
