//! Resolves an image name to the exact list of blobs: index, manifest and configuration, each verified before it is
//! used. If the policy requires a signature, nothing below the manifest is read without one.

use std::sync::Arc;

use bytes::Bytes;

use super::error::PullFailure;
use crate::digest::{Algorithm, Digest};
use crate::limits::Limits;
use crate::manifest::{
    ConfigFile, Descriptor, Document, ImageConfig, Manifest, ManifestError, Platform, essence, is_generic,
};
use crate::signature::{Signature, SignatureVerifier, TrustedKeys};
use crate::source::{BlobSource, RawDocument};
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
    /// The document `top`, if it is an index that this pull has read.
    pub(super) index_bytes: Option<Bytes>,
    pub(super) manifest_bytes: Bytes,
    pub(super) config_bytes: Bytes,
    pub(super) image_config: ImageConfig,
    pub(super) signature: Option<Signature>,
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
    index_bytes: Option<Bytes>,
    digest: Digest,
    raw: RawDocument,
    manifest: Manifest,
}

pub(super) async fn resolve(
    source: &dyn BlobSource,
    name: &str,
    store: &Arc<StoreState>,
    trusted: Option<&TrustedKeys>,
) -> Result<Plan, PullFailure> {
    let (host, limits) = (Platform::host(), &store.limits);
    let ResolvedManifest { top, index_bytes, digest, raw, manifest } =
        find_manifest(source, name, store, &host).await?;
    let signature = match trusted.map(|trusted| SignatureVerifier::new(trusted, &top, &digest)) {
        Some(verifier) => Some(require_signature(source, name, store, verifier).await?),
        None => None,
    };

    let config_bytes = match stored_document(store, source, "configs", &manifest.config.digest).await {
        Some(bytes) => bytes,
        None => fetch_config(source, limits, &manifest.config).await?,
    };
    let config = ConfigFile::parse(&config_bytes)?;
    config.check_platform(&host)?;
    let image_config = config.image_config()?;

    let (layers, diff_ids) = (manifest.layers.len(), config.diff_ids().len());
    if layers != diff_ids {
        return Err(ManifestError::LayerCount { layers, diff_ids }.into());
    }
    if let Some(blob) = manifest.layers.iter().find(|blob| blob.size > limits.layer_bytes) {
        let (expected, actual) = (limits.layer_bytes, blob.size);
        return Err(PullFailure::WrongSize { what: "layer", expected, actual });
    }

    let layers = manifest.layers.into_iter().zip(config.diff_ids());
    let layers = layers.map(|(blob, diff_id)| PlannedLayer { blob, diff_id: diff_id.clone() });
    Ok(Plan {
        top,
        manifest: digest,
        media_type: raw.content_type,
        config: manifest.config.digest,
        index_bytes,
        manifest_bytes: raw.bytes,
        config_bytes,
        image_config,
        signature,
        layers: layers.collect(),
    })
}

/// The stored signature if it is accepted, which saves requests; otherwise one from the source.
async fn require_signature(
    source: &dyn BlobSource,
    name: &str,
    store: &Arc<StoreState>,
    mut verifier: SignatureVerifier,
) -> Result<Signature, PullFailure> {
    let name = name.to_owned();
    let record = store.blocking(move |store| store.read_image_record(&name)).await?;
    if let Some(stored) =
        record.and_then(|record| record.signature).filter(|signature| verifier.accepts(signature))
    {
        return Ok(stored);
    }
    let signature = source.find_signature(&mut verifier).await?;
    signature.ok_or_else(|| verifier.refusal().into())
}

/// Follows the indexes from the root document down to the manifest for `host`, and verifies each digest.
async fn find_manifest(
    source: &dyn BlobSource,
    name: &str,
    store: &Arc<StoreState>,
    host: &Platform,
) -> Result<ResolvedManifest, PullFailure> {
    let limits = &store.limits;
    if let Some(unchanged) = unchanged_manifest(source, name, store).await {
        return Ok(unchanged);
    }

    let mut raw = source.root_document().await?;
    let expected_digest = source.expected_digest().cloned();
    let top = verify("manifest", &raw.bytes, expected_digest)?;
    let mut digest = top.clone();
    let mut index_bytes = None;

    for _ in 0..=MAX_NESTED_INDEXES {
        let document = Document::parse(&raw.bytes, raw.content_type.as_deref(), limits);
        let index = match document? {
            Document::Manifest(manifest) => {
                return Ok(ResolvedManifest { top, index_bytes, digest, raw, manifest });
            }
            Document::Index(index) => index,
        };

        index_bytes.get_or_insert_with(|| raw.bytes.clone());
        let entry = index.choose(host)?;
        check_size("manifest", entry.size, limits)?;
        raw = match stored_document(store, source, "manifests", &entry.digest).await {
            Some(bytes) => RawDocument { bytes, content_type: Some(entry.media_type.clone()) },
            None => source.manifest(entry).await?,
        };
        same_size("manifest", entry.size, &raw.bytes)?;
        digest = verify("manifest", &raw.bytes, Some(entry.digest.clone()))?;
        check_media_type(entry, &mut raw)?;
    }

    Err(ManifestError::TooDeep.into())
}

/// The stored manifest, if the source confirms that the name still refers to it. Registries count how often manifests
/// are fetched, but not how often their digests are requested.
async fn unchanged_manifest(
    source: &dyn BlobSource,
    name: &str,
    store: &Arc<StoreState>,
) -> Option<ResolvedManifest> {
    let name = name.to_owned();
    let record = store.blocking(move |store| store.read_image_record(&name)).await.ok()??;
    let digest = record.manifest.clone();
    let bytes = Bytes::from(store.blocking(move |store| store.document("manifests", &digest)).await.ok()??);
    let document = Document::parse(&bytes, record.media_type.as_deref(), &store.limits);
    let Ok(Document::Manifest(manifest)) = document else { return None };
    if source.root_digest().await? != record.top {
        return None;
    }
    let raw = RawDocument { bytes, content_type: record.media_type };
    Some(ResolvedManifest { top: record.top, index_bytes: None, digest: record.manifest, raw, manifest })
}

/// A document that is already in the store, and that this source may use. It needs no request.
async fn stored_document(
    store: &Arc<StoreState>,
    source: &dyn BlobSource,
    kind: &'static str,
    digest: &Digest,
) -> Option<Bytes> {
    let origin = source.repository();
    let digest = digest.clone();
    let read = store.blocking(move |store| store.document_for(&origin, kind, &digest)).await;
    read.ok().flatten().map(Bytes::from)
}

/// Requires the index and the transport to state the same media type, then sets that of the index in `raw`.
fn check_media_type(entry: &Descriptor, raw: &mut RawDocument) -> Result<(), PullFailure> {
    let stated = raw.content_type.as_deref().map(essence);
    if let Some(stated) = stated.filter(|stated| !is_generic(stated) && *stated != entry.media_type) {
        let why = format!("the index lists it as {:?}, but it is served as {stated:.200?}", entry.media_type);
        return Err(ManifestError::Ambiguous(why).into());
    }
    raw.content_type = Some(entry.media_type.clone());
    Ok(())
}

async fn fetch_config(
    source: &dyn BlobSource,
    limits: &Limits,
    config: &Descriptor,
) -> Result<Bytes, PullFailure> {
    check_size("configuration", config.size, limits)?;
    let bytes = source.config(config).await?;
    same_size("configuration", config.size, &bytes)?;
    verify("configuration", &bytes, Some(config.digest.clone()))?;
    Ok(bytes)
}

/// Computes the digest of the bytes and compares it with the expected one, if there is one.
fn verify(what: &'static str, bytes: &[u8], expected: Option<Digest>) -> Result<Digest, PullFailure> {
    let algorithm = expected.as_ref().map_or(Algorithm::Sha256, Digest::algorithm);
    let actual = Digest::of(algorithm, bytes);
    match expected {
        Some(expected) if expected != actual => Err(PullFailure::WrongDigest { what, expected, actual }),
        _ => Ok(actual),
    }
}

/// Refuses a document that exceeds the size limit of manifests.
fn check_size(what: &'static str, size: u64, limits: &Limits) -> Result<(), PullFailure> {
    if size <= limits.manifest_bytes {
        return Ok(());
    }
    Err(PullFailure::WrongSize { what, expected: limits.manifest_bytes, actual: size })
}

fn same_size(what: &'static str, expected: u64, bytes: &[u8]) -> Result<(), PullFailure> {
    let actual = bytes.len() as u64;
    if actual == expected { Ok(()) } else { Err(PullFailure::WrongSize { what, expected, actual }) }
}
