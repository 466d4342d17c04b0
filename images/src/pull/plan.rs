//! Resolves an image name to the exact list of blobs: index, manifest and configuration, each verified before it is
//! used.

use std::sync::Arc;

use bytes::Bytes;

use super::error::PullError;
use crate::digest::{Algorithm, Digest};
use crate::limits::Limits;
use crate::manifest::{
    ConfigFile, Descriptor, Document, ImageConfig, Manifest, ManifestError, Platform, essence, is_generic,
};
use crate::source::{BlobSource, RawDocument, read_whole};
use crate::store::StoreState;

/// Maximum nesting: an index may refer to an index, and that to a manifest.
const MAX_NESTED_INDEXES: usize = 2;

/// The blobs that make up an image.
pub(super) struct Plan {
    /// Digest of the document that the name refers to.
    pub(super) top: Digest,
    pub(super) manifest: Digest,
    pub(super) media_type: Option<String>,
    pub(super) config: Digest,
    pub(super) manifest_bytes: Bytes,
    pub(super) config_bytes: Bytes,
    pub(super) image_config: ImageConfig,
    /// Lowest first.
    pub(super) layers: Vec<PlannedLayer>,
}

/// A layer by both of its digests.
#[derive(Clone)]
pub(super) struct PlannedLayer {
    pub(super) blob: Descriptor,
    pub(super) diff_id: Digest,
}

/// A manifest and its digests.
struct ResolvedManifest {
    top: Digest,
    digest: Digest,
    raw: RawDocument,
    manifest: Manifest,
}

pub(super) async fn resolve<S: BlobSource>(
    source: &S,
    name: &str,
    store: &Arc<StoreState>,
) -> Result<Plan, PullError> {
    let (host, limits) = (Platform::host(), &store.limits);
    let ResolvedManifest { top, digest, raw, manifest } = find_manifest(source, name, store, &host).await?;
    let config_bytes = match stored_document(store, source, "configs", &manifest.config.digest).await {
        Some(bytes) => bytes,
        None => fetch_config(source, name, limits, &manifest.config).await?,
    };
    let refuse = |source| PullError::Config { name: name.to_owned(), source };
    let config = ConfigFile::parse(&config_bytes).map_err(refuse)?;
    config.check_platform(&host).map_err(refuse)?;
    let image_config = config.image_config().map_err(refuse)?;
    let (layers, diff_ids) = (manifest.layers.len(), config.diff_ids().len());
    if layers != diff_ids {
        return Err(manifest_error(name, ManifestError::LayerCount { layers, diff_ids }));
    }
    if let Some(blob) = manifest.layers.iter().find(|blob| blob.size > limits.layer_bytes) {
        let (expected, actual) = (limits.layer_bytes, blob.size);
        return Err(PullError::WrongSize { name: name.to_owned(), what: "layer", expected, actual });
    }
    let layers = manifest.layers.into_iter().zip(config.diff_ids());
    let layers = layers.map(|(blob, diff_id)| PlannedLayer { blob, diff_id: diff_id.clone() });
    Ok(Plan {
        top,
        manifest: digest,
        media_type: raw.content_type,
        config: manifest.config.digest,
        manifest_bytes: raw.bytes,
        config_bytes,
        image_config,
        layers: layers.collect(),
    })
}

async fn find_manifest<S: BlobSource>(
    source: &S,
    name: &str,
    store: &Arc<StoreState>,
    host: &Platform,
) -> Result<ResolvedManifest, PullError> {
    let limits = &store.limits;
    let failed = |source| PullError::Source { name: name.to_owned(), source };
    if let Some(found) = unchanged_manifest(source, name, store).await {
        return Ok(found);
    }
    let mut raw = source.root_document().await.map_err(failed)?;
    let demanded = source.expected_digest().cloned();
    let top = verify(name, "manifest", &raw.bytes, demanded)?;
    let mut digest = top.clone();
    for _ in 0..=MAX_NESTED_INDEXES {
        let document = Document::parse(&raw.bytes, raw.content_type.as_deref(), limits);
        let index = match document.map_err(|e| manifest_error(name, e))? {
            Document::Manifest(manifest) => return Ok(ResolvedManifest { top, digest, raw, manifest }),
            Document::Index(index) => index,
        };
        let entry = index.choose(host).map_err(|e| manifest_error(name, e))?;
        check_size(name, "manifest", entry.size, limits)?;
        raw = match stored_document(store, source, "manifests", &entry.digest).await {
            Some(bytes) => RawDocument { bytes, content_type: Some(entry.media_type.clone()) },
            None => source.manifest(entry).await.map_err(failed)?,
        };
        same_size(name, "manifest", entry.size, &raw.bytes)?;
        digest = verify(name, "manifest", &raw.bytes, Some(entry.digest.clone()))?;
        check_media_type(name, entry, &mut raw)?;
    }
    Err(manifest_error(name, ManifestError::TooDeep))
}

/// The stored manifest, if the source confirms that the name still refers to it. Registries count how often manifests
/// are fetched, but not how often their digests are requested.
async fn unchanged_manifest<S: BlobSource>(
    source: &S,
    name: &str,
    store: &Arc<StoreState>,
) -> Option<ResolvedManifest> {
    let (shared, own) = (store.clone(), name.to_owned());
    let record = super::blocking(move || shared.read_image_record(&own)).await.ok().flatten()?;
    let shared = store.clone();
    let digest = record.manifest.clone();
    let bytes = Bytes::from(super::blocking(move || shared.document("manifests", &digest)).await.ok()??);
    let document = Document::parse(&bytes, record.media_type.as_deref(), &store.limits);
    let Ok(Document::Manifest(manifest)) = document else { return None };
    if source.root_digest().await? != record.top {
        return None;
    }
    let raw = RawDocument { bytes, content_type: record.media_type };
    Some(ResolvedManifest { top: record.top, digest: record.manifest, raw, manifest })
}

/// A document that is already in the store, and that this source may use. It needs no request.
async fn stored_document(
    store: &Arc<StoreState>,
    source: &impl BlobSource,
    kind: &'static str,
    digest: &Digest,
) -> Option<Bytes> {
    let origin = source.repository();
    let (store, digest) = (store.clone(), digest.clone());
    let read = super::blocking(move || store.document_for(&origin, kind, &digest)).await;
    read.ok().flatten().map(Bytes::from)
}

/// Requires the index and the transport to state the same media type.
fn check_media_type(name: &str, entry: &Descriptor, raw: &mut RawDocument) -> Result<(), PullError> {
    let stated = raw.content_type.as_deref().map(essence);
    if let Some(stated) = stated.filter(|stated| !is_generic(stated) && *stated != entry.media_type) {
        let why = format!("the index calls it {:?}, it is sent as {stated:.200?}", entry.media_type);
        return Err(manifest_error(name, ManifestError::Ambiguous(why)));
    }
    raw.content_type = Some(entry.media_type.clone());
    Ok(())
}

async fn fetch_config<S: BlobSource>(
    source: &S,
    name: &str,
    limits: &Limits,
    config: &Descriptor,
) -> Result<Bytes, PullError> {
    check_size(name, "configuration", config.size, limits)?;
    let bytes = read_whole(source, config)
        .await
        .map_err(|source| PullError::Source { name: name.to_owned(), source })?;
    same_size(name, "configuration", config.size, &bytes)?;
    verify(name, "configuration", &bytes, Some(config.digest.clone()))?;
    Ok(bytes)
}

/// Computes the digest of the bytes and compares it with the expected one, if there is one.
fn verify(
    name: &str,
    what: &'static str,
    bytes: &[u8],
    expected: Option<Digest>,
) -> Result<Digest, PullError> {
    let algorithm = expected.as_ref().map_or(Algorithm::Sha256, Digest::algorithm);
    let actual = Digest::of(algorithm, bytes);
    match expected {
        Some(expected) if expected != actual => {
            Err(PullError::WrongDigest { name: name.to_owned(), what, expected, actual })
        }
        _ => Ok(actual),
    }
}

fn check_size(name: &str, what: &'static str, size: u64, limits: &Limits) -> Result<(), PullError> {
    if size <= limits.manifest_bytes {
        return Ok(());
    }
    Err(PullError::WrongSize { name: name.to_owned(), what, expected: limits.manifest_bytes, actual: size })
}

fn same_size(name: &str, what: &'static str, expected: u64, bytes: &[u8]) -> Result<(), PullError> {
    let actual = bytes.len() as u64;
    if actual == expected {
        Ok(())
    } else {
        Err(PullError::WrongSize { name: name.to_owned(), what, expected, actual })
    }
}

fn manifest_error(name: &str, source: ManifestError) -> PullError {
    PullError::Manifest { name: name.to_owned(), source }
}
