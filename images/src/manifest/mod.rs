//! Parses and checks manifests, indexes and image configurations.
//!
//! `oci-spec` parses manifests and indexes. A first pass checks what it doesn't: that a document has exactly one type
//! (CVE-2021-41190), and that its lists are within the limits. Configurations have a parser of their own, because
//! `oci_spec::image::ImageConfiguration` rejects forms that real images have.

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
pub(crate) use media::{ACCEPT, OCI_INDEX, OCI_MANIFEST, essence, is_config, is_foreign_layer, is_generic};
pub(crate) use platform::Platform;
