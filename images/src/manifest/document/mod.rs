//! Parses manifests and indexes of Docker and OCI, and refuses documents that could be read as both.

use std::collections::{BTreeMap, HashMap};

use oci_spec::image as oci;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Map, Value};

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
    #[error("the manifest has {count} {what}, more than the {limit} allowed")]
    TooMany { what: &'static str, count: usize, limit: usize },
    /// No entry of the index fits this host.
    #[error("the image has no variant for {host}; it has {available}")]
    NoPlatform { host: String, available: String },
    /// An index inside an index inside an index.
    #[error("indexes are nested deeper than 2")]
    TooDeep,
    #[error("the manifest has {layers} layers, but the configuration lists {diff_ids}")]
    LayerCount {
        layers: usize,
        /// `rootfs.diff_ids` of the configuration.
        diff_ids: usize,
    },
}

/// A reference to a blob. `urls` and `data` are ignored: content always comes from the registry itself.
#[derive(Debug, Clone)]
pub(crate) struct Descriptor {
    pub(crate) media_type: String,
    pub(crate) digest: Digest,
    pub(crate) size: u64,
    pub(crate) platform: Option<Platform>,
    annotations: Option<HashMap<String, String>>,
}

impl TryFrom<&oci::Descriptor> for Descriptor {
    type Error = ManifestError;

    fn try_from(descriptor: &oci::Descriptor) -> Result<Self, ManifestError> {
        Ok(Self {
            media_type: descriptor.media_type().to_string(),
            digest: descriptor.digest().as_ref().parse().map_err(malformed)?,
            size: descriptor.size(),
            platform: descriptor.platform().as_ref().map(|platform| Platform {
                os: platform.os().to_string(),
                architecture: platform.architecture().to_string(),
                variant: platform.variant().clone(),
            }),
            annotations: descriptor.annotations().clone(),
        })
    }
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

    pub(crate) fn annotation(&self, key: &str) -> Option<&str> {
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

/// The keys that decide a document's type, and the lengths of its lists.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Outline {
    schema_version: u32,
    media_type: Option<String>,
    config: Option<DescriptorOutline>,
    layers: Option<Vec<DescriptorOutline>>,
    manifests: Option<Vec<DescriptorOutline>>,
    #[serde(flatten)]
    other_keys: BTreeMap<String, IgnoredAny>,
}

/// Rejects a descriptor with two digests, of which a [`Value`] would keep the last.
#[derive(Deserialize)]
struct DescriptorOutline {
    #[serde(rename = "digest")]
    _digest: IgnoredAny,
}

impl Document {
    /// Like [`Document::parse_any`], but a manifest must be that of a container image.
    pub(crate) fn parse(
        bytes: &[u8],
        content_type: Option<&str>,
        limits: &Limits,
    ) -> Result<Self, ManifestError> {
        let (document, _) = Self::parse_any(bytes, content_type, limits)?;
        if let Self::Manifest(Manifest { config, layers }) = &document {
            if !media::is_config(&config.media_type) {
                return Err(unsupported("an image configuration", &config.media_type));
            }
            if let Some(other) = layers.iter().find(|layer| !media::is_layer(&layer.media_type)) {
                return Err(unsupported("a layer", &other.media_type));
            }
        }
        Ok(document)
    }

    /// Parses a document that came with `content_type`, from the transport or the parent's descriptor, and returns it
    /// with its media type. Every statement about the type must agree with the others and with the document's fields
    /// (CVE-2021-41190).
    pub(crate) fn parse_any(
        bytes: &[u8],
        content_type: Option<&str>,
        limits: &Limits,
    ) -> Result<(Self, String), ManifestError> {
        let outline: Outline = serde_json::from_slice(bytes).map_err(malformed)?;
        if outline.schema_version != 2 {
            return Err(unsupported("a manifest", &format!("schema version {}", outline.schema_version)));
        }
        refuse_lookalikes(&outline.other_keys)?;
        let media_type = agreed_type(content_type, outline.media_type.as_deref())?;

        let descriptors =
            |list: &[oci::Descriptor]| list.iter().map(Descriptor::try_from).collect::<Result<_, _>>();
        let document = match media::document(&media_type) {
            None => return Err(unsupported("a manifest", &media_type)),
            Some(DocumentKind::Manifest) => {
                if outline.manifests.is_some() {
                    return Err(ambiguous("an image manifest with a list of manifests"));
                }
                check_count("layers", outline.layers.unwrap_or_default().len(), limits.layers)?;
                let manifest: oci::ImageManifest = parse_leniently(bytes).map_err(malformed)?;
                let config = manifest.config().try_into()?;
                Self::Manifest(Manifest { config, layers: descriptors(manifest.layers())? })
            }
            Some(DocumentKind::Index) => {
                if outline.config.is_some() || outline.layers.is_some() {
                    return Err(ambiguous("an index with layers or a configuration"));
                }
                check_count("entries", outline.manifests.unwrap_or_default().len(), limits.index_entries)?;
                let index: oci::ImageIndex = parse_leniently(bytes).map_err(malformed)?;
                Self::Index(Index { manifests: descriptors(index.manifests())? })
            }
        };
        Ok((document, media_type))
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

/// Parses a type of oci-spec, which is stricter than registries and image builders are. Keys that tepui doesn't use are
/// dropped first, so that they can't make an image invalid, and missing media types and platform names become empty.
fn parse_leniently<T: DeserializeOwned>(bytes: &[u8]) -> serde_json::Result<T> {
    let mut document: Map<String, Value> = serde_json::from_slice(bytes)?;
    normalize(&mut document, &[], &["schemaVersion", "config", "layers", "manifests"]);
    let descriptors = document.values_mut().flat_map(|value| match value {
        Value::Array(list) => list.as_mut_slice(),
        single => std::slice::from_mut(single),
    });
    for descriptor in descriptors.filter_map(Value::as_object_mut) {
        normalize(descriptor, &["mediaType"], &["digest", "size", "platform", "annotations"]);
        if let Some(Value::Object(platform)) = descriptor.get_mut("platform") {
            normalize(platform, &["os", "architecture"], &["variant"]);
        }
    }
    serde_json::from_value(Value::Object(document))
}

/// Keeps only the named keys; those in `defaulted` are added as empty strings if they are missing.
fn normalize(object: &mut Map<String, Value>, defaulted: &[&str], kept: &[&str]) {
    object.retain(|key, _| defaulted.contains(&key.as_str()) || kept.contains(&key.as_str()));
    for key in defaulted {
        object.entry(*key).or_insert_with(|| Value::from(""));
    }
}

/// The type that the header and the body agree on. A header that names no manifest type is ignored.
fn agreed_type(content_type: Option<&str>, in_body: Option<&str>) -> Result<String, ManifestError> {
    let header = content_type.map(media::essence).filter(|t| !media::is_generic(t));
    match (header, in_body) {
        (Some(header), Some(body)) if header != body => {
            Err(ambiguous(&format!("served as {:?}, but its mediaType is {:?}", short(header), short(body))))
        }
        (Some(stated), _) | (None, Some(stated)) => Ok(stated.to_owned()),
        (None, None) => Err(ambiguous("it has neither a known Content-Type nor a mediaType")),
    }
}

/// Refuses keys that differ from known ones only in case: readers that ignore case would see another document.
fn refuse_lookalikes(other_keys: &BTreeMap<String, IgnoredAny>) -> Result<(), ManifestError> {
    const KNOWN_KEYS: [&str; 5] = ["schemaVersion", "mediaType", "config", "layers", "manifests"];
    const SCHEMA_1: [&str; 2] = ["fsLayers", "signatures"];
    for key in other_keys.keys() {
        if KNOWN_KEYS.iter().any(|known| known.eq_ignore_ascii_case(key)) {
            return Err(ambiguous(&format!("it has a key {:?}", short(key))));
        }
        if SCHEMA_1.contains(&key.as_str()) {
            return Err(ambiguous("it has parts of Docker's schema 1"));
        }
    }
    Ok(())
}

fn check_count(what: &'static str, count: usize, limit: usize) -> Result<(), ManifestError> {
    if count > limit { Err(ManifestError::TooMany { what, count, limit }) } else { Ok(()) }
}

fn malformed(error: impl std::fmt::Display) -> ManifestError {
    ManifestError::Malformed(short(&error.to_string()))
}

fn unsupported(what: &'static str, media_type: &str) -> ManifestError {
    ManifestError::Unsupported { what, media_type: short(media_type) }
}

fn ambiguous(why: &str) -> ManifestError {
    ManifestError::Ambiguous(why.to_owned())
}

fn short(text: &str) -> String {
    crate::printable(text, 200)
}

#[cfg(test)]
mod tests;
