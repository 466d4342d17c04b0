//! Parses and checks manifests, indexes and image configurations.
//!
//! The parser is our own, because `oci-spec` accepts documents of mixed type.

mod config;
mod document;
mod history;
mod media;
mod platform;

pub use config::{ConfigError, ImageConfig};
pub use document::ManifestError;
pub use history::HistoryEntry;

pub(crate) use config::ConfigFile;
pub(crate) use document::{Descriptor, Document, Manifest};
pub(crate) use history::ConfigMetadata;
pub(crate) use media::{ACCEPT, essence, is_generic};
pub(crate) use platform::Platform;
