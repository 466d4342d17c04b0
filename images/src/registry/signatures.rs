//! Searches a repository for cosign's signatures of an image.
//!
//! cosign 2 keeps them as the layers of the tag `sha256-HEX.sig`, or of a referrer. cosign 3 attaches bundles as
//! referrers, which a registry without the referrers API lists under the tag `sha256-HEX`. The search stops at the
//! first signature that is accepted. Digests are not checked on the way,
//! because only the signature's own verification counts.

use bytes::Bytes;
use reqwest::Method;
use reqwest::header::CONTENT_TYPE;

use super::client::RegistrySource;
use super::endpoint::{Endpoint, Missing};
use super::error::RegistryError;
use super::retries::Retries;
use crate::digest::Digest;
use crate::manifest::{Descriptor, Document};
use crate::signature::{BUNDLE_TYPE, SIGNATURE_PREDICATE, Signature, SignatureVerifier};
use crate::source::{BlobSource as _, FetchOptions, RawDocument};

/// Limit of the referrers, and of the layers of a signature tag, that are read for one digest.
const MAX_CANDIDATES: usize = 32;
/// Limit of each list, manifest and layer, in bytes.
const MAX_DOCUMENT_SIZE: u64 = 1 << 20;
const SIGNATURE_ANNOTATION: &str = "dev.cosignproject.cosign/signature";
const PREDICATE_ANNOTATION: &str = "dev.sigstore.bundle.predicateType";

impl RegistrySource {
    /// The first signature that the verifier accepts, from the mirrors or the registry.
    ///
    /// # Errors
    /// The registry is down, so it is unknown whether the image is signed.
    pub(super) async fn search_signatures(
        &self,
        verifier: &mut SignatureVerifier,
    ) -> Result<Option<Signature>, RegistryError> {
        for endpoint in self.endpoints.iter() {
            if !endpoint.is_up() {
                continue;
            }
            let mut search = Search { endpoint, start: self.start(), verifier };
            match search.run().await {
                Ok(None) => {}
                Err(error) if endpoint.is_mirror => endpoint.record_failure(&error),
                outcome => return outcome,
            }
        }
        Ok(None)
    }
}

/// A search on one server.
struct Search<'a> {
    endpoint: &'a Endpoint,
    start: FetchOptions,
    verifier: &'a mut SignatureVerifier,
}

impl Search<'_> {
    async fn run(&mut self) -> Result<Option<Signature>, RegistryError> {
        for digest in self.verifier.digests().to_vec() {
            if let Some(signature) = self.find_in_referrers(&digest).await? {
                return Ok(Some(signature));
            }
            if let Some(signature) = self.find_in_tag(&digest).await? {
                return Ok(Some(signature));
            }
        }
        Ok(None)
    }

    async fn find_in_referrers(&mut self, digest: &Digest) -> Result<Option<Signature>, RegistryError> {
        let mut listed = self.document(&format!("referrers/{digest}")).await?;
        if listed.is_none() {
            listed = self.document(&format!("manifests/{}", tag_of(digest))).await?;
        }
        let Some(Document::Index(index)) = listed else { return Ok(None) };

        // `artifactType` can't be used: under the tag, cosign 3.0 gives that of the empty configuration.
        let mut referrers = index.manifests;
        referrers.retain(|entry| {
            entry.annotation(PREDICATE_ANNOTATION).is_none_or(|predicate| predicate == SIGNATURE_PREDICATE)
        });
        // Referrers that are annotated as signatures go last, because `limit` begins at the end.
        referrers.sort_by_key(|entry| entry.annotation(PREDICATE_ANNOTATION).is_some());

        for referrer in self.limit(referrers) {
            let document = self.document(&format!("manifests/{}", referrer.digest)).await?;
            let Some(Document::Manifest(manifest)) = document else { continue };
            let bundle = manifest.layers.iter().find(|layer| layer.media_type == BUNDLE_TYPE).cloned();
            // Without a bundle, the referrer may have the signatures of cosign 2 as its layers.
            let Some(bundle) = bundle else {
                match self.find_in_layers(manifest.layers).await? {
                    None => continue,
                    found => return Ok(found),
                }
            };

            let signature = self.layer(&bundle).await?.and_then(|bytes| Signature::from_bundle(&bytes));
            if let Some(signature) = signature.filter(|signature| self.verifier.accepts(signature)) {
                return Ok(Some(signature));
            }
        }
        Ok(None)
    }

    async fn find_in_tag(&mut self, digest: &Digest) -> Result<Option<Signature>, RegistryError> {
        let document = self.document(&format!("manifests/{}.sig", tag_of(digest))).await?;
        let Some(Document::Manifest(manifest)) = document else { return Ok(None) };
        self.find_in_layers(manifest.layers).await
    }

    async fn find_in_layers(&mut self, layers: Vec<Descriptor>) -> Result<Option<Signature>, RegistryError> {
        for layer in self.limit(layers) {
            let Some(encoded) = layer.annotation(SIGNATURE_ANNOTATION) else { continue };
            let Some(payload) = self.layer(&layer).await? else { continue };
            let signature = Signature::from_simple_signing(&payload, encoded);
            if self.verifier.accepts(&signature) {
                return Ok(Some(signature));
            }
        }
        Ok(None)
    }

    /// The candidates that are read, beginning with the last: cosign appends new ones.
    fn limit(&mut self, candidates: Vec<Descriptor>) -> Vec<Descriptor> {
        let count = candidates.len();
        if count > MAX_CANDIDATES {
            self.verifier.note_problem(format!("only {MAX_CANDIDATES} of its {count} attachments were read"));
        }
        candidates.into_iter().rev().take(MAX_CANDIDATES).collect()
    }

    /// Reads a manifest or index; `None` if it is missing, refused or malformed.
    async fn document(&mut self, path: &str) -> Result<Option<Document>, RegistryError> {
        let Some(raw) = self.get(path).await? else { return Ok(None) };
        match Document::parse_any(&raw.bytes, raw.content_type.as_deref(), &self.endpoint.http.limits) {
            Ok((document, _)) => Ok(Some(document)),
            Err(error) => {
                self.verifier.note_problem(format!("{path} was skipped: {error}"));
                Ok(None)
            }
        }
    }

    async fn layer(&mut self, layer: &Descriptor) -> Result<Option<Bytes>, RegistryError> {
        // Large layers are attestations, such as SBOMs.
        if layer.size > MAX_DOCUMENT_SIZE {
            return Ok(None);
        }
        Ok(self.get(&format!("blobs/{}", layer.digest)).await?.map(|raw| raw.bytes))
    }

    /// Reads a path of the repository. Only an outage is an error: after a refusal the signature may be in another place.
    async fn get(&mut self, path: &str) -> Result<Option<RawDocument>, RegistryError> {
        let mut retries = self.endpoint.retries();
        loop {
            let error = match self.get_once(path, &mut retries).await {
                Ok(document) => return Ok(document),
                Err(error) => error,
            };
            if retries.wait_for_retry(&error, &self.start.waiting).await {
                continue;
            }
            if error.is_outage() {
                return Err(error);
            }
            self.verifier.note_problem(error.to_string());
            return Ok(None);
        }
    }

    async fn get_once(
        &self,
        path: &str,
        retries: &mut Retries,
    ) -> Result<Option<RawDocument>, RegistryError> {
        let endpoint = self.endpoint;
        let target = path.strip_prefix("manifests/");
        if let Some(target) = target
            && let Some(cached) =
                Box::pin(endpoint.cached(target, MAX_DOCUMENT_SIZE, &self.start.waiting)).await
        {
            return Ok(Some(cached));
        }

        let what = format!("the signatures of {}", endpoint.reference.repository);
        let response = endpoint.request(Method::GET, path, what.clone(), &self.start, retries).await?;
        // Not all registries without the referrers API answer 404.
        if matches!(response.status().as_u16(), 400 | 404..=406 | 501) {
            return Ok(None);
        }
        if !response.status().is_success() {
            return Err(endpoint.refusal(response, what, Missing::Image(path)).await);
        }

        let content_type = response.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
        let content_type = content_type.map(str::to_owned);
        let bytes = endpoint.http.read(&endpoint.peer, &what, response, MAX_DOCUMENT_SIZE).await?;
        let document = RawDocument { bytes, content_type };
        if let Some(target) = target {
            locking::lock(&endpoint.manifests).insert(&endpoint.reference, target, &document);
        }
        Ok(Some(document))
    }
}

/// The digest in the form of a tag: `sha256-HEX`.
fn tag_of(digest: &Digest) -> String {
    format!("{}-{}", digest.algorithm().as_str(), digest.hex())
}
