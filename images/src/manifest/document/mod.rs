//! Parses manifests and indexes of Docker and OCI, and refuses documents that could be read as both.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::IgnoredAny;

use super::media::{self, DocumentKind};
use super::platform::Platform;
use crate::digest::Digest;
use crate::limits::Limits;

/// Why a manifest or index is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ManifestError {
    /// Not JSON, or without the fields that the image specification requires.
    #[error("the manifest is malformed: {0}")]
    Malformed(String),
    /// The transport, the parent and the document state different types.
    #[error("the manifest's type is ambiguous: {0}")]
    Ambiguous(String),
    /// An unsupported type, such as Docker's schema 1 or an artifact.
    #[error("{what} of type {media_type:?} is not supported; push the image again with a current tool")]
    Unsupported {
        /// The part of the image with this type.
        what: &'static str,
        media_type: String,
    },
    /// A list is longer than allowed.
    #[error("the manifest has {count} {what}, more than the {limit} allowed")]
    TooMany { what: &'static str, count: usize, limit: usize },
    /// No entry of the index fits this host.
    #[error("the image has no variant for {host}; it has {available}")]
    NoPlatform { host: String, available: String },
    /// An index inside an index inside an index.
    #[error("indexes are nested deeper than 2")]
    TooDeep,
    /// The manifest and the configuration have different numbers of layers.
    #[error("the manifest has {layers} layers, the configuration names {diff_ids}")]
    LayerCount {
        layers: usize,
        /// `rootfs.diff_ids` of the configuration.
        diff_ids: usize,
    },
}

/// A reference to a blob. `urls` and `data` are ignored: content always comes from the registry itself.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Descriptor {
    #[serde(default)]
    pub(crate) media_type: String,
    pub(crate) digest: Digest,
    pub(crate) size: u64,
    #[serde(default)]
    pub(crate) platform: Option<Platform>,
    #[serde(default)]
    annotations: Option<BTreeMap<String, String>>,
}

impl Descriptor {
    /// The tag of an entry of a local layout's index.
    pub(crate) fn ref_name(&self) -> Option<&str> {
        self.annotation("org.opencontainers.image.ref.name")
    }

    /// The image's whole name, which Docker writes beside the tag.
    pub(crate) fn image_name(&self) -> Option<&str> {
        self.annotation("io.containerd.image.name")
    }

    fn annotation(&self, key: &str) -> Option<&str> {
        self.annotations.as_ref()?.get(key).map(String::as_str)
    }

    #[cfg(test)]
    pub(crate) fn for_test(size: u64, platform: Option<Platform>) -> Self {
        let digest = Digest::of(crate::digest::Algorithm::Sha256, b"");
        Self { media_type: String::new(), digest, size, platform, annotations: None }
    }
}

/// One image for one platform.
#[derive(Debug, Clone)]
pub(crate) struct Manifest {
    pub(crate) config: Descriptor,
    pub(crate) layers: Vec<Descriptor>,
}

/// Images for several platforms.
#[derive(Debug, Clone)]
pub(crate) struct Index {
    pub(crate) manifests: Vec<Descriptor>,
}

/// A parsed manifest or index.
#[derive(Debug, Clone)]
pub(crate) enum Document {
    Manifest(Manifest),
    Index(Index),
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct RawManifest {
    schema_version: u32,
    #[serde(default)]
    media_type: Option<String>,
    #[serde(default)]
    config: Option<Descriptor>,
    #[serde(default)]
    layers: Option<Vec<Descriptor>>,
    #[serde(default)]
    manifests: Option<Vec<Descriptor>>,
    #[serde(flatten)]
    other_keys: BTreeMap<String, IgnoredAny>,
}

impl Document {
    /// Parses a document that came with `content_type`, from the transport or the parent's descriptor. Every statement
    /// about its type must agree with the others and with its fields (CVE-2021-41190).
    pub(crate) fn parse(
        bytes: &[u8],
        content_type: Option<&str>,
        limits: &Limits,
    ) -> Result<Self, ManifestError> {
        let raw: RawManifest = serde_json::from_slice(bytes).map_err(|e| parse_error(bytes, &e))?;
        if raw.schema_version != 2 {
            let media_type = format!("schema version {}", raw.schema_version);
            return Err(ManifestError::Unsupported { what: "a manifest", media_type });
        }
        refuse_lookalikes(&raw.other_keys)?;
        let stated = agreed_type(content_type, raw.media_type.as_deref())?;
        let kind = media::document(&stated)
            .ok_or_else(|| ManifestError::Unsupported { what: "a manifest", media_type: short(&stated) })?;
        match kind {
            DocumentKind::Manifest => raw.manifest(limits).map(Self::Manifest),
            DocumentKind::Index => raw.index(limits).map(Self::Index),
        }
    }
}

impl RawManifest {
    fn manifest(self, limits: &Limits) -> Result<Manifest, ManifestError> {
        if self.manifests.is_some() {
            return Err(ambiguous("an image manifest with a list of manifests"));
        }
        let missing = |field| ManifestError::Malformed(format!("an image manifest without {field:?}"));
        let config = self.config.ok_or_else(|| missing("config"))?;
        let layers = self.layers.ok_or_else(|| missing("layers"))?;
        check_count("layers", layers.len(), limits.layers)?;
        if !media::is_config(&config.media_type) {
            let media_type = short(&config.media_type);
            return Err(ManifestError::Unsupported { what: "an image configuration", media_type });
        }
        if let Some(other) = layers.iter().find(|layer| !media::is_layer(&layer.media_type)) {
            return Err(ManifestError::Unsupported { what: "a layer", media_type: short(&other.media_type) });
        }
        Ok(Manifest { config, layers })
    }

    fn index(self, limits: &Limits) -> Result<Index, ManifestError> {
        if self.config.is_some() || self.layers.is_some() {
            return Err(ambiguous("an index with layers or a configuration"));
        }
        let missing = || ManifestError::Malformed("an index without \"manifests\"".into());
        let manifests = self.manifests.ok_or_else(missing)?;
        check_count("entries", manifests.len(), limits.index_entries)?;
        Ok(Index { manifests })
    }
}

impl Index {
    /// The entry for this host.
    pub(crate) fn choose(&self, host: &Platform) -> Result<&Descriptor, ManifestError> {
        host.choose(&self.manifests).ok_or_else(|| {
            let mut names: Vec<String> =
                self.manifests.iter().filter_map(|m| m.platform.as_ref()).map(Platform::to_string).collect();
            names.sort();
            names.dedup();
            names.truncate(20);
            ManifestError::NoPlatform { host: host.to_string(), available: short(&names.join(", ")) }
        })
    }
}

/// The type that the header and the body agree on. A header that names no manifest type is ignored.
fn agreed_type(content_type: Option<&str>, in_body: Option<&str>) -> Result<String, ManifestError> {
    let header = content_type.map(media::essence).filter(|t| !media::is_generic(t));
    match (header, in_body) {
        (Some(header), Some(body)) if header != body => {
            Err(ambiguous(&format!("sent as {:?}, it calls itself {:?}", short(header), short(body))))
        }
        (Some(stated), _) | (None, Some(stated)) => Ok(stated.to_owned()),
        (None, None) => Err(ambiguous("neither the sender nor the document says what it is")),
    }
}

/// Refuses keys that differ from known ones only in case: readers that ignore case would see another document.
fn refuse_lookalikes(other_keys: &BTreeMap<String, IgnoredAny>) -> Result<(), ManifestError> {
    const KNOWN_KEYS: [&str; 5] = ["schemaVersion", "mediaType", "config", "layers", "manifests"];
    const SCHEMA_1: [&str; 2] = ["fsLayers", "signatures"];
    for key in other_keys.keys() {
        if KNOWN_KEYS.iter().any(|own| own.eq_ignore_ascii_case(key)) {
            return Err(ambiguous(&format!("it has a key {:?}", short(key))));
        }
        if SCHEMA_1.contains(&key.as_str()) {
            return Err(ambiguous("it has parts of Docker's schema 1"));
        }
    }
    Ok(())
}

/// The error for a document that can't be parsed. Schema 1 has other fields and gets its own message.
fn parse_error(bytes: &[u8], error: &serde_json::Error) -> ManifestError {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Version {
        schema_version: u32,
    }
    match serde_json::from_slice::<Version>(bytes) {
        Ok(Version { schema_version: 1 }) => {
            ManifestError::Unsupported { what: "a manifest", media_type: "schema version 1".into() }
        }
        _ => ManifestError::Malformed(short(&error.to_string())),
    }
}

fn check_count(what: &'static str, count: usize, limit: usize) -> Result<(), ManifestError> {
    if count > limit { Err(ManifestError::TooMany { what, count, limit }) } else { Ok(()) }
}

fn ambiguous(why: &str) -> ManifestError {
    ManifestError::Ambiguous(why.to_owned())
}

fn short(text: &str) -> String {
    crate::printable(text, 200)
}

#[cfg(test)]
mod tests;
