//! The source of a pull in a cluster: the registry resolves the name, and parents or the registry send the blobs.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Either, select};

use super::body::PeerBody;
use super::transfer::Transfer;
use super::{ImageId, NameLookup, Offer, Resolution, Tracker, repository_of};
use crate::digest::{Algorithm, Digest};
use crate::limits::Limits;
use crate::manifest::{Descriptor, Document, OCI_INDEX, OCI_MANIFEST};
use crate::registry::{RegistryError, RegistrySource};
use crate::signature::{Signature, SignatureVerifier};
use crate::source::{BlobSource, FetchOptions, OpeningBlob, Origin, RawDocument, SourceError};
use crate::store::{AppGrant, ImageRecord, StoreState};

/// How often the tracker is asked while the registry is down.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(1);

/// What allows a pull to have its image.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Authority {
    Registry,
    /// The registry's answer to an earlier pull, which was anonymous or had the same credentials.
    Resolution,
    AppGrant,
}

/// One image whose digest is known, and that this pull may have.
#[derive(Clone)]
pub(crate) struct PeerSource {
    registry: RegistrySource,
    transfer: Arc<Transfer>,
    resolution: Resolution,
    /// The root document, if the registry has already sent it.
    root: Option<RawDocument>,
    authority: Authority,
    limits: Limits,
}

/// Resolves the name of one pull.
pub(crate) struct Resolver<'a> {
    store: &'a StoreState,
    tracker: Arc<dyn Tracker>,
    login_key: Bytes,
    app_grant: Option<AppGrant>,
}

impl PeerSource {
    /// The resolver for a new pull; none if the store has no tracker now.
    pub(crate) fn resolver(store: &StoreState, app_grant: Option<AppGrant>) -> Option<Resolver<'_>> {
        let tracker = store.peers.tracker.get()?.clone();
        Some(Resolver { store, login_key: tracker.login_key()?, tracker, app_grant })
    }

    /// Whether other agents may get the image from this one. They prove access only to the manifest, which is not enough if
    /// the manifest is public and the blobs are not.
    fn is_shareable(&self) -> bool {
        self.authority != Authority::Registry
            || !self.resolution.login.is_empty()
            || !self.registry.is_private()
    }
}

impl<'a> Resolver<'a> {
    /// Gets the image's digest from the registry. If that is down or refuses a digest, the tracker is asked, unless
    /// `force` is set.
    pub(crate) fn resolve(
        self,
        registry: RegistrySource,
        force: bool,
    ) -> BoxFuture<'a, Result<PeerSource, SourceError>> {
        async move {
            let expected = registry.expected_digest().cloned();
            let is_expected = |digest: &Digest| expected.as_ref().is_none_or(|expected| expected == digest);
            let outage = match registry.head().await {
                Ok(Some(digest)) if is_expected(&digest) => {
                    return Ok(self.confirmed(registry, digest, None).await);
                }
                Ok(_) => None,
                Err(error) => Some(error).filter(|error| error.is_outage() && !force),
            };

            if let Some(outage) = &outage
                && let Some(source) = self.look_up(&registry, outage).await
            {
                return Ok(source);
            }

            // An agent with the image may register during the retries, after its reboot or with a new leader.
            let from_peer = async {
                let Some(outage) = &outage else { return std::future::pending().await };
                loop {
                    tokio::time::sleep(LOOKUP_INTERVAL).await;
                    if let Some(source) = self.look_up(&registry, outage).await {
                        return source;
                    }
                }
            };

            // GET is retried, and its errors have the registry's message.
            let root = match select(Box::pin(registry.root_document()), Box::pin(from_peer)).await {
                Either::Left((root, _)) => root,
                Either::Right((source, _)) => return Ok(source),
            };
            if let Err(refusal) = &root
                && expected.is_some()
                && !force
            {
                // Refused credentials prove nothing, even if they were valid once.
                let logins = Vec::from_iter(registry.owner_login());
                if let Some(source) = self.ask_tracker(&registry, logins, &refusal.to_string()).await {
                    return Ok(source);
                }
            }

            let root = root?;
            let digest = expected.clone().unwrap_or_else(|| Digest::of(Algorithm::Sha256, &root.bytes));
            Ok(self.confirmed(registry, digest, Some(root)).await)
        }
        .boxed()
    }

    /// The source for a digest that the registry itself has just confirmed. `root` is the document, if it was fetched.
    async fn confirmed(
        &self,
        registry: RegistrySource,
        digest: Digest,
        root: Option<RawDocument>,
    ) -> PeerSource {
        let login = registry.used_credentials().await.map(|login| self.fingerprint(&login));
        let resolution = Resolution {
            tag: registry.resolved_tag().unwrap_or_default(),
            login: login.unwrap_or_default(),
            resolved_at: ImageRecord::now(),
        };
        PeerSource { root, ..self.source(registry, digest, resolution) }
    }

    /// The image to which another agent has resolved the name.
    pub(crate) async fn look_up(
        &self,
        registry: &RegistrySource,
        outage: &RegistryError,
    ) -> Option<PeerSource> {
        let logins = registry.available_credentials().await;
        self.ask_tracker(registry, logins, &outage.summary()).await
    }

    /// The image that an agent has got anonymously, with one of `logins`, or for this pull's app.
    async fn ask_tracker(
        &self,
        registry: &RegistrySource,
        logins: Vec<String>,
        failure: &str,
    ) -> Option<PeerSource> {
        let app_grant = self.app_grant.as_ref().map(|grant| &grant.0);
        let lookup = NameLookup {
            repository: repository_of(registry.name()),
            tag: registry.resolved_tag().unwrap_or_default(),
            digest: registry.expected_digest().cloned(),
            logins: logins.iter().map(|login| self.fingerprint(login)).chain(app_grant.cloned()).collect(),
        };
        let known = self.tracker.look_up(lookup).await?;
        if registry.expected_digest().is_some_and(|expected| *expected != known.digest) {
            return None;
        }

        let (authority, reason) = if app_grant == Some(&known.resolution.login) {
            (Authority::AppGrant, "the app has pulled before".to_owned())
        } else {
            let age = ImageRecord::now().saturating_sub(known.resolution.resolved_at);
            (Authority::Resolution, format!("agent {} resolved {age} s ago", known.agent))
        };
        tracing::warn!(image = %registry.name(), digest = %known.digest, "{failure}; using the digest that {reason}");

        Some(PeerSource { authority, ..self.source(registry.clone(), known.digest, known.resolution) })
    }

    fn source(&self, registry: RegistrySource, digest: Digest, resolution: Resolution) -> PeerSource {
        let image = ImageId { repository: repository_of(registry.name()), digest };
        let transfer = Transfer::join(self.store, self.tracker.clone(), image, !resolution.login.is_empty());
        let limits = self.store.limits.clone();
        PeerSource { registry, transfer, resolution, root: None, authority: Authority::Registry, limits }
    }

    /// An HMAC of the credentials. If the cluster has no key, the store's key is used, so it matches on no other agent.
    fn fingerprint(&self, login: &str) -> String {
        let key =
            if self.login_key.is_empty() { &self.store.fingerprint_key[..] } else { &self.login_key[..] };
        let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, key);
        hex::encode(ring::hmac::sign(&key, login.as_bytes()))
    }
}

/// The media type of a document that doesn't state its own, which only OCI allows. At most one type fits, since the
/// parser refuses documents that could be read as both.
fn implied_type(bytes: &[u8], limits: &Limits) -> Option<String> {
    let fits = |media_type: &&str| Document::parse_any(bytes, Some(media_type), limits).is_ok();
    [OCI_MANIFEST, OCI_INDEX].into_iter().find(fits).map(str::to_owned)
}

impl BlobSource for PeerSource {
    fn is_resumable(&self) -> bool {
        true
    }

    fn repository(&self) -> Origin {
        self.registry.repository()
    }

    fn is_private(&self) -> bool {
        self.is_for_app_only() || self.registry.is_private()
    }

    fn is_for_app_only(&self) -> bool {
        self.authority == Authority::AppGrant
    }

    fn has_blob<'a>(&'a self, descriptor: &'a Descriptor) -> BoxFuture<'a, bool> {
        Box::pin(
            async move { self.authority == Authority::Registry && self.registry.has_blob(descriptor).await },
        )
    }

    fn root_document(&self) -> BoxFuture<'_, Result<RawDocument, SourceError>> {
        Box::pin(async move {
            if let Some(root) = &self.root {
                return Ok(root.clone());
            }
            let digest = &self.transfer.image.digest;
            if let Some(bytes) = self.transfer.document(digest).await {
                return Ok(RawDocument { content_type: implied_type(&bytes, &self.limits), bytes });
            }
            // By digest, since the tag may have moved meanwhile.
            Ok(self.registry.document(&digest.to_string(), self.limits.manifest_bytes, Some(digest)).await?)
        })
    }

    fn root_digest(&self) -> BoxFuture<'_, Option<Digest>> {
        Box::pin(async move { self.expected_digest().cloned() })
    }

    fn manifest<'a>(&'a self, descriptor: &'a Descriptor) -> BoxFuture<'a, Result<RawDocument, SourceError>> {
        Box::pin(async move {
            match self.transfer.document(&descriptor.digest).await {
                Some(bytes) => Ok(RawDocument { bytes, content_type: None }),
                None => self.registry.manifest(descriptor).await,
            }
        })
    }

    fn config<'a>(&'a self, descriptor: &'a Descriptor) -> BoxFuture<'a, Result<Bytes, SourceError>> {
        Box::pin(async move {
            match self.transfer.document(&descriptor.digest).await {
                Some(bytes) => Ok(bytes),
                None => self.registry.config(descriptor).await,
            }
        })
    }

    fn blob<'a>(&'a self, descriptor: &'a Descriptor, options: FetchOptions) -> OpeningBlob<'a> {
        Box::pin(async move {
            let body =
                PeerBody::new(self.transfer.clone(), self.registry.clone(), descriptor.clone(), options);
            Ok(Box::new(body) as _)
        })
    }

    fn find_signature<'a>(
        &'a self,
        verifier: &'a mut SignatureVerifier,
    ) -> BoxFuture<'a, Result<Option<Signature>, SourceError>> {
        Box::pin(async move {
            match self.transfer.signature(verifier).await {
                Some(signature) => Ok(Some(signature)),
                None => self.registry.find_signature(verifier).await,
            }
        })
    }

    fn expected_digest(&self) -> Option<&Digest> {
        Some(&self.transfer.image.digest)
    }

    fn start(&self) -> FetchOptions {
        self.registry.start()
    }

    fn without_senders_of(&self, blob: &Digest) -> Option<Arc<dyn BlobSource>> {
        if self.transfer.blame_senders(blob) {
            return Some(Arc::new(self.clone()));
        }
        let registry = self.registry.without_mirrors()?;
        Some(Arc::new(Self { registry, ..self.clone() }))
    }

    fn offer(&self) -> Option<Arc<Offer>> {
        let offer = self.transfer.offer.as_ref()?;
        self.is_shareable().then(|| offer.clone())
    }

    fn resolution(&self) -> Option<Resolution> {
        self.is_shareable().then(|| self.resolution.clone())
    }
}
