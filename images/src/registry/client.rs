//! Reads manifests and blobs from one repository of a registry and its mirrors.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

use futures_util::future::BoxFuture;
use reqwest::{Method, StatusCode};

use super::blob::RegistryBody;
use super::certificates::CertificateFiles;
use super::cluster::{self, CLUSTER_REGISTRY, ClusterServers};
use super::docker_config::DockerConfig;
use super::endpoint::Endpoint;
use super::error::RegistryError;
use super::host::{RegistryHost, TrustedHosts};
use super::http::Http;
use super::manifest_cache::ManifestCache;
use super::mirrors::Mirrors;
use super::token::{Access, TokenCache};
use crate::digest::Digest;
use crate::fence::Fence;
use crate::manifest::Descriptor;
use crate::reference::{RegistryRef, canonical_registry};
use crate::signature::{Signature, SignatureVerifier};
use crate::source::{BlobSource, FetchOptions, OpeningBlob, Origin, RawDocument, RetryListener, SourceError};
use crate::store::StoreConfig;

/// Whose credentials a pull has.
#[derive(Clone, Copy)]
pub(crate) enum CredentialSource {
    Task,
    Agent,
}

/// State shared by all registries of one store.
pub(crate) struct Registries {
    http: Arc<Http>,
    pub(crate) tokens: Arc<TokenCache>,
    manifests: Arc<Mutex<ManifestCache>>,
    trust: TrustedHosts,
    mirrors: Mirrors,
    cluster: Option<Arc<dyn ClusterServers>>,
    /// The registry of names without one, in its canonical form.
    pub(crate) default: String,
}

/// A repository that images are pulled from. Cheap to clone.
#[derive(Clone)]
pub(crate) struct RegistrySource {
    /// Mirrors in their order, then the registry itself.
    pub(super) endpoints: Arc<[Arc<Endpoint>]>,
    digest: Option<Digest>,
    /// Whether the registry has confirmed that the tag beside that digest refers to it.
    is_tag_confirmed: bool,
    /// Only for the cluster's servers; see [`crate::PullOptions::owner`].
    owner: Option<i64>,
    /// Receives pauses until the layers are known.
    waiting: RetryListener,
}

impl Registries {
    pub(crate) fn new(config: StoreConfig, access: Access) -> Self {
        let config = config.with_plain_default();
        let certificates =
            CertificateFiles { dir: config.registry_certs_dir, authorities: config.registry_ca_file };
        Self {
            http: Arc::new(Http::new(config.limits, certificates)),
            tokens: Arc::new(TokenCache::new(config.docker_config, access)),
            manifests: Arc::default(),
            trust: TrustedHosts {
                insecure: config.insecure_registries,
                token_services: config.token_services,
            },
            mirrors: config.mirrors,
            cluster: config.cluster,
            default: canonical_registry(&config.default_registry),
        }
    }

    /// Who has credentials for the repository or a mirror of it, valid or not. Runs no credential helper.
    pub(crate) async fn credential_source(
        &self,
        image: &RegistryRef,
        secret: Option<&DockerConfig>,
    ) -> Option<CredentialSource> {
        if image.registry == CLUSTER_REGISTRY {
            return None;
        }

        let mut repositories = vec![image.clone()];
        repositories.extend(self.mirrors.of(&image.registry).iter().map(|mirror| mirror.reference(image)));
        if secret.is_some_and(|secret| repositories.iter().any(|name| secret.stored(name).is_some())) {
            return Some(CredentialSource::Task);
        }

        let config = self.tokens.reload_docker_config().await?;
        let is_configured =
            |name: &RegistryRef| config.stored(name).is_some() || config.helper_program(name).is_some();
        repositories.iter().any(is_configured).then_some(CredentialSource::Agent)
    }

    /// The source for one image. `tokens` are set if the pull has credentials of its own. The fence doesn't apply to
    /// servers that the operator has configured.
    pub(crate) fn source(
        &self,
        reference: &RegistryRef,
        tokens: Option<Arc<TokenCache>>,
        fence: Option<&Fence>,
        waiting: RetryListener,
    ) -> Result<RegistrySource, RegistryError> {
        let tokens = tokens.unwrap_or_else(|| self.tokens.clone());
        let endpoint = |reference: RegistryRef, peer: RegistryHost, is_mirror| {
            let is_configured = peer.listed
                || peer.cluster_client.is_some()
                || peer.registry == self.default
                || self.mirrors.includes(&peer.registry);
            let http = match fence {
                Some(fence) if !is_configured => Arc::new(self.http.within(fence.clone())),
                _ => self.http.clone(),
            };
            let down = AtomicBool::new(false);
            Arc::new(Endpoint {
                http,
                tokens: tokens.clone(),
                manifests: self.manifests.clone(),
                peer,
                reference,
                is_mirror,
                down,
            })
        };

        let mut endpoints = Vec::new();
        if reference.registry == CLUSTER_REGISTRY {
            // All servers but the last take the place of mirrors.
            let mut hosts =
                cluster::hosts(self.cluster.as_deref(), &self.http.limits)?.into_iter().peekable();
            while let Some(host) = hosts.next() {
                endpoints.push(endpoint(reference.clone(), host, hosts.peek().is_some()));
            }
        } else {
            for mirror in self.mirrors.of(&reference.registry) {
                let mut trust = self.trust.clone();
                if mirror.uses_http {
                    trust.insecure.push(mirror.host.clone());
                }
                let host = RegistryHost::new(&mirror.host, &trust)?;
                endpoints.push(endpoint(mirror.reference(reference), host, true));
            }
            let host = RegistryHost::new(&reference.registry, &self.trust)?;
            endpoints.push(endpoint(reference.clone(), host, false));
        }

        Ok(RegistrySource {
            endpoints: endpoints.into(),
            digest: reference.digest.clone(),
            is_tag_confirmed: false,
            owner: None,
            waiting,
        })
    }
}

impl RegistrySource {
    /// The registry itself.
    pub(super) fn origin(&self) -> &Arc<Endpoint> {
        self.endpoints.last().expect("the registry is always there")
    }

    pub(crate) fn with_owner(self, owner: i64) -> Self {
        Self { owner: self.is_of_cluster().then_some(owner), ..self }
    }

    /// Stands in for a credential. The value is the same on all hosts, so that they share an owner's images.
    pub(crate) fn owner_login(&self) -> Option<String> {
        self.owner.map(|owner| format!("{CLUSTER_REGISTRY} {owner}"))
    }

    /// Whether the image comes from the cluster's own servers.
    fn is_of_cluster(&self) -> bool {
        self.origin().peer.cluster_client.is_some()
    }

    /// The name of the image.
    pub(crate) fn name(&self) -> &RegistryRef {
        &self.origin().reference
    }

    /// Requests the digest of the image from the mirrors in their order, then from the registry itself, without retries.
    /// None if the server that has the image doesn't state it.
    pub(crate) async fn head(&self) -> Result<Option<Digest>, RegistryError> {
        if self.is_tag_confirmed {
            Ok(self.digest.clone())
        } else {
            self.head_of(&self.name().target()).await
        }
    }

    /// For a name with both a tag and a digest, asks the registry whether the tag refers to the digest.
    pub(crate) async fn confirm_tag(&mut self) {
        if let (Some(tag), Some(_)) = (&self.name().tag, &self.digest) {
            self.is_tag_confirmed = self.head_of(tag).await.is_ok_and(|digest| digest == self.digest);
        }
    }

    /// The tag that the registry resolves to this image. Beside a digest, an unconfirmed one is only a comment.
    pub(crate) fn resolved_tag(&self) -> Option<String> {
        if self.digest.is_some() && !self.is_tag_confirmed {
            return None;
        }
        self.name().tag.clone()
    }

    /// As [`Self::head`], for the tag or digest `target`.
    async fn head_of(&self, target: &str) -> Result<Option<Digest>, RegistryError> {
        for mirror in self.endpoints.iter().filter(|endpoint| endpoint.is_mirror) {
            if self.is_of_cluster() && !mirror.is_up() {
                continue;
            }
            match mirror.digest_of(target, &self.waiting).await {
                Ok(digest) => return Ok(digest),
                Err(error) if self.is_of_cluster() && error.is_transport() => mirror.record_failure(&error),
                Err(_) => {}
            }
        }
        self.origin().digest_of(target, &self.waiting).await
    }

    /// The credential that the registry or else a mirror has required, if any. Holds the secret.
    pub(crate) async fn used_credentials(&self) -> Option<String> {
        for endpoint in self.endpoints.iter().rev() {
            if let Some(credential) = endpoint.tokens.used_credential(&endpoint.reference).await {
                return Some(endpoint.login(&credential));
            }
        }
        self.owner_login()
    }

    /// The credentials that the registry and its mirrors would get, in the same form.
    pub(crate) async fn available_credentials(&self) -> Vec<String> {
        let mut logins = Vec::from_iter(self.owner_login());
        for endpoint in self.endpoints.iter().rev() {
            let credential = endpoint.tokens.credential(&endpoint.reference).await.ok().flatten();
            logins.extend(credential.map(|credential| endpoint.login(&credential)));
        }
        logins
    }

    /// Requires that the registry itself is within the fence of the pull.
    pub(crate) async fn check_fence(&self) -> Result<(), RegistryError> {
        let Endpoint { http, peer, .. } = &**self.origin();
        http.check_fence(peer, &peer.base).await
    }

    /// Requests a document from the mirrors in their order, then from the registry itself. If the digest is known, a
    /// mirror's response with another one is skipped.
    pub(crate) async fn document(
        &self,
        target: &str,
        limit: u64,
        digest: Option<&Digest>,
    ) -> Result<RawDocument, RegistryError> {
        let (origin, mirrors) = (self.origin(), &self.endpoints[..self.endpoints.len() - 1]);
        let mut mirror_errors = Vec::new();
        for mirror in mirrors.iter().filter(|mirror| mirror.is_up()) {
            let error = match mirror.document(target, limit, &self.waiting).await {
                Ok(document) => match digest.filter(|digest| !digest.matches(&document.bytes)) {
                    None => return Ok(document),
                    Some(digest) => RegistryError::WrongDigestHeader {
                        registry: mirror.peer.registry.clone(),
                        what: format!("the manifest {target}"),
                        stated: digest.to_string(),
                        actual: Digest::of(digest.algorithm(), &document.bytes).to_string(),
                    },
                },
                // A cluster server answers for a majority of the servers, so its 404 is final.
                Err(error @ RegistryError::UnknownImage { .. }) if self.is_of_cluster() => return Err(error),
                Err(error) => error,
            };
            mirror.record_failure(&error);
            mirror_errors.push(error.to_string());
        }

        let document = origin.document(target, limit, &self.waiting).await;
        document.map_err(|error| with_mirrors(origin, &mirror_errors, error))
    }

    /// The same source with only the registry itself, if it has mirrors.
    pub(crate) fn without_mirrors(&self) -> Option<Self> {
        (self.endpoints.len() > 1)
            .then(|| Self { endpoints: Arc::new([self.origin().clone()]), ..self.clone() })
    }
}

/// The registry's own error, preceded by those of its mirrors.
pub(super) fn with_mirrors(
    origin: &Endpoint,
    mirror_errors: &[String],
    error: RegistryError,
) -> RegistryError {
    if mirror_errors.is_empty() {
        return error;
    }
    let (registry, mirrors) = (origin.peer.registry.clone(), mirror_errors.join("; "));
    RegistryError::Mirrors { registry, mirrors, source: Box::new(error) }
}

impl BlobSource for RegistrySource {
    fn is_resumable(&self) -> bool {
        true
    }

    fn repository(&self) -> Origin {
        let RegistryRef { registry, repository, .. } = self.origin().reference.clone();
        let owner = self.owner.map(|owner| format!("#{owner}")).unwrap_or_default();
        Origin { registry: Some(registry), repository: repository + &owner }
    }

    fn is_private(&self) -> bool {
        self.is_of_cluster() || self.origin().tokens.is_secret_used()
    }

    fn has_blob<'a>(&'a self, descriptor: &'a Descriptor) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            // Mirrors are not asked, but any reachable server of the cluster may answer for its registry.
            let server = self.endpoints.iter().find(|endpoint| self.is_of_cluster() && endpoint.is_up());
            let origin = server.unwrap_or(self.origin());
            // No retries: if this check fails, the blob is downloaded, and the download has its own.
            let mut retries = origin.retries().at_most(0);
            let path = format!("blobs/{}", descriptor.digest);
            let response = origin
                .request(
                    Method::HEAD,
                    &path,
                    format!("the blob {}", descriptor.digest),
                    &self.start(),
                    &mut retries,
                )
                .await;
            response.is_ok_and(|response| response.status() == StatusCode::OK)
        })
    }

    fn root_document(&self) -> BoxFuture<'_, Result<RawDocument, SourceError>> {
        Box::pin(async move {
            let origin = self.origin();
            let limit = origin.http.limits.manifest_bytes;
            Ok(self.document(&origin.reference.target(), limit, self.digest.as_ref()).await?)
        })
    }

    fn root_digest(&self) -> BoxFuture<'_, Option<Digest>> {
        Box::pin(async move {
            let server = self.endpoints.iter().find(|endpoint| endpoint.is_up())?;
            server.digest_of(&self.origin().reference.target(), &self.waiting).await.ok()?
        })
    }

    fn manifest<'a>(&'a self, descriptor: &'a Descriptor) -> BoxFuture<'a, Result<RawDocument, SourceError>> {
        Box::pin(async move {
            Ok(self
                .document(&descriptor.digest.to_string(), descriptor.size, Some(&descriptor.digest))
                .await?)
        })
    }

    fn blob<'a>(&'a self, descriptor: &'a Descriptor, options: FetchOptions) -> OpeningBlob<'a> {
        Box::pin(
            async move { Ok(Box::new(RegistryBody::open(self.clone(), descriptor, options).await?) as _) },
        )
    }

    fn find_signature<'a>(
        &'a self,
        verifier: &'a mut SignatureVerifier,
    ) -> BoxFuture<'a, Result<Option<Signature>, SourceError>> {
        Box::pin(async move { Ok(self.search_signatures(verifier).await?) })
    }

    fn expected_digest(&self) -> Option<&Digest> {
        self.digest.as_ref()
    }

    fn start(&self) -> FetchOptions {
        FetchOptions { from: 0, waiting: self.waiting.clone() }
    }

    fn without_senders_of(&self, _: &Digest) -> Option<Arc<dyn BlobSource>> {
        Some(Arc::new(self.without_mirrors()?))
    }
}
