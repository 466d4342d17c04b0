//! Pulls images: resolves the name to a list of blobs, downloads, verifies and unpacks them, and only then adds the
//! image to the store.
//!
//! Layers are unpacked while they arrive, and a resumed pull hashes again what it has kept. The tar is not stored: a
//! digest over the unpacked files shows later whether they have changed. Only agents keep blobs, for each other.

mod error;
mod flight;
pub(crate) mod fuzzing;
mod inflate;
mod layer;
mod pipe;
mod plan;
mod reserve;
mod resolve;

pub use error::PullError;
pub(crate) use flight::InFlightPulls;
pub use resolve::Resolved;
pub(crate) use resolve::resolve;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use locking::lock;
use tokio::sync::mpsc;

use crate::fence::Fence;
use crate::local::host_files::AllowedDirs;
use crate::local::{ArchiveSource, DecompressOptions, FileIdentity, LayoutSource, LocalError};
use crate::peer::{Offer, PeerSource, signature_blob};
use crate::progress::{Fanout, LayerEvent, Progress};
use crate::reference::{ArchiveRef, ImageName, RegistryRef};
use crate::registry::{DockerConfig, RegistrySource};
use crate::signature::{Refusal, SignatureVerifier, TrustedKeys};
use crate::source::{BlobSource, RetryListener, SourceError};
use crate::store::{
    AppGrant, CredentialFingerprint, Image, ImageRecord, Layer, LayerLease, LayerOrigin, StoreState,
};

use error::PullFailure;
use flight::{ImageKey, LayerKey};
use plan::{Plan, PlannedLayer};

/// Maximum number of compressed archives that are remembered.
const MAX_KNOWN_ARCHIVES: usize = 1000;

/// Options of a pull.
#[derive(Debug, Clone, Default)]
pub struct PullOptions {
    /// Look the name up again even if the image is in the store (Mesos: `cached=false`).
    pub force: bool,
    /// Credentials for this pull only, in the form of Docker's `config.json` (Mesos: `Image.Docker.config`). They take
    /// precedence over those of the store; credential helpers named in it are not run. An image that a registry gave
    /// for such credentials is served from the store only to pulls with the same credentials; other pulls must be
    /// authorized by the registry again.
    pub secret: Option<DockerConfig>,
    /// Limits the addresses of registries that the operator hasn't configured, also if the image is in the store.
    pub fence: Option<Fence>,
    /// Directories that a local image must not be in, even if they are below the allowed ones.
    pub excluded_dirs: Vec<std::path::PathBuf>,
    /// For an image of the cluster's servers: tells apart the successive owners of its repository's name. It takes the
    /// place of credentials, so what was stored for one owner is closed to the next.
    pub owner: i64,
    /// Identifies the app that the image is for. Once it has pulled an image, its unforced pulls of that digest are served
    /// by this store and by other agents as long as they have credentials, even ones that the registry refuses.
    pub app: Option<String>,
}

impl PullOptions {
    /// Identifies the credentials of this pull, if any. For the cluster's registry, the repository's owner takes their place.
    fn grant(&self, store: &StoreState, name: &ImageName) -> Option<CredentialFingerprint> {
        match name {
            ImageName::Registry(reference) if reference.registry == crate::CLUSTER_REGISTRY => {
                Some(CredentialFingerprint::of_owner(self.owner))
            }
            _ => self.secret.as_ref().map(|secret| store.fingerprint(secret)),
        }
    }

    /// None without an app or without credentials.
    async fn app_grant(&self, store: &StoreState, name: &ImageName) -> Option<AppGrant> {
        let (Some(app), ImageName::Registry(reference)) = (&self.app, name) else { return None };
        let source = store.registries.credential_source(reference, self.secret.as_ref()).await?;
        Some(AppGrant::new(app, source))
    }
}

/// Runs blocking or CPU-intensive work on a thread that may block.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match background::spawn_blocking(work).await {
        Ok(outcome) => outcome,
        Err(error) => match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            // The runtime is shutting down and drops this task too.
            Err(_) => std::future::pending().await,
        },
    }
}

/// Pulls an image, or joins a running pull with the same name and options.
pub(crate) async fn pull(
    store: Arc<StoreState>,
    name: ImageName,
    options: PullOptions,
    progress: Arc<dyn Progress>,
) -> Result<Image, PullError> {
    let trusted =
        required_keys(&store, &name).await.map_err(|refusal| PullError::new(&name, refusal.into()))?;
    let grant = options.grant(&store, &name);
    let app_grant = options.app_grant(&store, &name).await;
    let key = ImageKey {
        name: name.clone(),
        force: options.force,
        grant: grant.clone(),
        app_grant: app_grant.clone(),
        fence: options.fence.as_ref().map(|fence| fence.name().to_owned()),
        excluded_dirs: options.excluded_dirs.clone(),
        trusted: trusted.clone(),
    };
    let start = |fanout| {
        run_with_timeout(Pull { store: store.clone(), name, options, grant, app_grant, trusted, fanout })
            .boxed()
    };
    store.flights.images.join(key, progress, start).await
}

/// The keys of which one must have signed the image under the current policy; `None` if it needs no signature.
async fn required_keys(store: &StoreState, name: &ImageName) -> Result<Option<TrustedKeys>, Refusal> {
    let Some(policy) = store.policy.clone() else { return Ok(None) };
    let name = name.clone();
    blocking(move || policy.required_keys(&name)).await
}

/// A pull, with the options of its first caller.
struct Pull {
    store: Arc<StoreState>,
    name: ImageName,
    options: PullOptions,
    /// Identifies the credentials of this pull.
    grant: Option<CredentialFingerprint>,
    /// The grant that this pull earns if it succeeds.
    app_grant: Option<AppGrant>,
    /// One of these keys must have signed the image.
    trusted: Option<TrustedKeys>,
    fanout: Arc<Fanout>,
}

impl Pull {
    async fn source(&self, reference: &RegistryRef) -> Result<RegistrySource, PullFailure> {
        let Pull { store, options, .. } = self;
        let tokens =
            options.secret.as_ref().map(|secret| store.registries.tokens.with_secret(secret.clone()));
        let tokens = tokens.map(Arc::new);
        let fanout = self.fanout.clone();
        let waiting: RetryListener = Arc::new(move |why, pause| fanout.waiting(why, pause));
        let source = store.registries.source(reference, tokens, options.fence.as_ref(), waiting);
        let source = source.map_err(SourceError::from)?.with_owner(options.owner);
        source.check_fence().await.map_err(SourceError::from)?;
        Ok(source)
    }

    /// The grant that may take the place of the registry's consent. It doesn't for tags and forced pulls.
    fn usable_app_grant(&self) -> Option<AppGrant> {
        match &self.name {
            ImageName::Registry(name) if name.digest.is_some() && !self.options.force => {
                self.app_grant.clone()
            }
            _ => None,
        }
    }

    /// Grants the image to the app. A failure is only logged, so that a stored image also starts on a full disk.
    async fn save_app_grant(&self, image: &Image) {
        let Some(grant) = self.app_grant.clone() else { return };
        let name = self.name.to_string();
        let top = image.top.clone();

        if let Err(error) = self.store.blocking(move |store| store.add_app_grant(&name, &top, grant)).await {
            tracing::warn!(image = %self.name, %error, "failed to record that the app may start this image again");
        }
    }

    fn allowed_dirs(&self) -> AllowedDirs {
        AllowedDirs { included: self.store.local_dirs.clone(), excluded: self.options.excluded_dirs.clone() }
    }
}

async fn run_with_timeout(pull: Pull) -> Result<Image, PullError> {
    let limit = pull.store.limits.pull_timeout;
    let outcome = tokio::time::timeout(limit, run(&pull)).await;
    let outcome = outcome.unwrap_or(Err(PullFailure::TimedOut { seconds: limit.as_secs() }));
    let image = outcome.map_err(|failure| PullError::new(&pull.name, failure))?;

    pull.save_app_grant(&image).await;
    Ok(image)
}

/// Returns the stored image if this pull may use it, and otherwise fetches it from its registry, layout or archive.
async fn run(pull: &Pull) -> Result<Image, PullFailure> {
    let Pull { store, name, options, .. } = pull;
    match name {
        ImageName::Registry(reference) => {
            let source = pull.source(reference).await?;
            let stored = if options.force { None } else { cached(pull).await? };
            let Some(image) = stored else { return fetch_remote(pull, source).await };
            let Err(refusal) = check_stored(pull, &image) else { return Ok(image) };
            // The policy refuses the stored image, but the registry may have a signature or a newer image by now.
            fetch_remote(pull, source).await.map_err(|failure| match failure {
                PullFailure::Source(source) => PullFailure::StoredRefused { refusal: refusal.into(), source },
                other => other,
            })
        }
        // A local layout is cheap to read, so its present content counts.
        ImageName::Layout(layout) => {
            let layout = layout.clone();
            let dirs = pull.allowed_dirs();
            let source = store.blocking(move |store| LayoutSource::open(&layout, &store.limits, &dirs)).await;
            fetch(pull, Arc::new(source.map_err(SourceError::from)?)).await
        }
        ImageName::Archive(archive) => {
            let mut known_identity = if options.force {
                None
            } else {
                lock(&store.known_archives).get(&name.to_string()).copied()
            };
            loop {
                // `None` means that the archive is unchanged since it was last stored.
                let opened = open_archive(pull, archive, known_identity.take()).await;
                if let Some(source) = opened.map_err(SourceError::from)? {
                    return fetch_archive(pull, source).await;
                }
                // If the image was removed from the store meanwhile, the archive is opened again.
                if let Some(image) = cached(pull).await? {
                    return Ok(image);
                }
            }
        }
    }
}

/// Verifies the signature that is stored with an image, if the policy requires one.
fn check_stored(pull: &Pull, image: &Image) -> Result<(), Refusal> {
    let Some(trusted) = &pull.trusted else { return Ok(()) };
    let mut verifier = SignatureVerifier::new(trusted, &image.top, &image.manifest_digest);
    let is_accepted = image.signature.as_ref().is_some_and(|signature| verifier.accepts(signature));
    if is_accepted { Ok(()) } else { Err(verifier.refusal()) }
}

/// Fetches an image from its registry, or through other agents if peer downloads are set up.
async fn fetch_remote(pull: &Pull, mut source: RegistrySource) -> Result<Image, PullFailure> {
    Box::pin(source.confirm_tag()).await;
    let pinned =
        Some(source.name().clone()).filter(|name| name.digest.is_some() && source.resolved_tag().is_some());
    let source: Arc<dyn BlobSource> = match PeerSource::resolver(&pull.store, pull.usable_app_grant()) {
        Some(resolver) => Arc::new(resolver.resolve(source, pull.options.force).await?),
        None => Arc::new(source),
    };
    let image = fetch(pull, source).await?;
    if let Some(pinned) = pinned {
        pull.store.blocking(move |store| store.add_tag(pinned)).await?;
    }
    Ok(image)
}

/// Returns `None`, without decompressing, if the file still has the identity `known`.
async fn open_archive(
    pull: &Pull,
    archive: &ArchiveRef,
    known: Option<FileIdentity>,
) -> Result<Option<ArchiveSource>, LocalError> {
    let dirs = pull.allowed_dirs();
    let archive = archive.clone();
    let open = move |store: &StoreState| {
        let options = DecompressOptions { scratch: &|| store.staging.scratch(), known };
        ArchiveSource::open(&archive, &store.limits, &dirs, &options)
    };
    pull.store.blocking(open).await
}

/// Stores the image and remembers the compressed archive, which would otherwise be decompressed for each container.
async fn fetch_archive(pull: &Pull, source: ArchiveSource) -> Result<Image, PullFailure> {
    let compressed = source.compressed;
    let image = fetch(pull, Arc::new(source)).await?;
    if let Some(identity) = compressed {
        let mut known = lock(&pull.store.known_archives);
        if known.len() >= MAX_KNOWN_ARCHIVES {
            known.clear();
        }
        known.insert(pull.name.to_string(), identity);
    }
    Ok(image)
}

/// The image from the store, if it is complete and this pull may use it.
async fn cached(pull: &Pull) -> Result<Option<Image>, PullFailure> {
    let name = pull.name.clone();
    let grant = pull.grant.clone();
    let app_grant = pull.usable_app_grant();
    let stored =
        pull.store.blocking(move |store| store.load(&name, grant.as_ref(), app_grant.as_ref())).await?;
    for layer in stored.iter().flat_map(|image| &image.layers) {
        pull.fanout.layer(&layer.digest, LayerEvent::Cached);
    }
    Ok(stored)
}

/// Resolves the name, pulls the missing layers, and only then records the image in the store.
async fn fetch(pull: &Pull, source: Arc<dyn BlobSource>) -> Result<Image, PullFailure> {
    let Pull { store, name, fanout, .. } = pull;
    let plan = plan::resolve(&*source, &name.to_string(), store, pull.trusted.as_ref()).await?;
    for layer in &plan.layers {
        fanout.layer(&layer.blob.digest, LayerEvent::Planned { total: layer.blob.size });
    }
    if let Some(offer) = source.offer() {
        plan.publish(&offer);
    }

    let leases = fetch_layers(store, source.clone(), &plan.layers, fanout).await?;
    let image = plan.image(name, leases);

    let (store, canonical) = (store.clone(), name.to_string());
    // Images that the registry gave without credentials of this pull are available to every pull.
    let is_private = matches!(name, ImageName::Registry(_)) && source.is_private();
    let grant = if source.is_for_app_only() {
        Some(CredentialFingerprint::nobody())
    } else if is_private {
        pull.grant.clone()
    } else {
        None
    };
    let layers = image.leases.clone();
    let resolutions = source.resolution().into_iter().collect();

    blocking(move || {
        store.check_layers(&layers)?;
        let Plan { top, manifest, media_type, config, index_bytes, manifest_bytes, config_bytes, .. } = plan;
        let pulled_at = ImageRecord::now();
        let record = ImageRecord {
            name: canonical,
            top,
            manifest,
            media_type,
            config,
            pulled_at,
            grants: None,
            app_grants: Vec::new(),
            pinned: false,
            resolutions,
            signature: plan.signature,
        };
        store.save_image(record, grant, index_bytes.as_deref(), &manifest_bytes, &config_bytes)
    })
    .await?;

    tracing::info!(image = %name, manifest = %image.manifest_digest, layers = image.layers.len(), "image pulled");
    Ok(image)
}

/// Pulls all layers, several at a time. After a failure the others are stopped, and their files are removed before the
/// error is reported.
async fn fetch_layers(
    store: &Arc<StoreState>,
    source: Arc<dyn BlobSource>,
    layers: &[PlannedLayer],
    fanout: &Arc<Fanout>,
) -> Result<Vec<Arc<LayerLease>>, PullFailure> {
    let budget = Arc::new(AtomicU64::new(store.limits.image_bytes));
    let (working, mut ended) = mpsc::channel::<()>(1);

    let fetch_layer = |layer: &PlannedLayer| {
        let digest = layer.blob.digest.clone();
        let job = |fanout| layer::LayerPull {
            store: store.clone(),
            layer: layer.clone(),
            origin: LayerOrigin { origin: source.repository(), blob: digest.clone() },
            offer: source.offer(),
            budget: budget.clone(),
            fanout,
            _working: working.clone(),
        };
        let key = LayerKey {
            diff_id: layer.diff_id.clone(),
            blob: digest.clone(),
            registry: source.repository().registry,
        };

        // Stays `Some` if this pull joins a download that another pull has started.
        let mut unstarted_job = Some(job(fanout.clone()));
        let flight = store.flights.layers.join(key, fanout.clone(), |fanout| {
            unstarted_job = None;
            layer::pull_layer(job(fanout), source.clone()).boxed()
        });

        let source = source.clone();
        async move {
            let mut outcome = flight.await;
            // The result of another pull says nothing about this pull's access to the layer.
            if let Some(unstarted_job) = unstarted_job {
                // The other pull's lease keeps the layer in the store meanwhile.
                outcome = Box::pin(layer::pull_layer(unstarted_job, source)).await;
            }
            outcome.map_err(|source| PullFailure::Layer { digest, source })
        }
    };

    let jobs: Vec<_> = layers.iter().map(fetch_layer).collect();
    drop(working);
    let outcome = stream::iter(jobs).buffered(store.limits.parallel_layers.max(1)).try_collect().await;

    if outcome.is_err() {
        // Nothing is ever sent: the channel closes when the last layer job has been dropped.
        let _ = tokio::time::timeout(store.limits.idle_timeout, ended.recv()).await;
    }
    outcome
}

impl Plan {
    /// Offers the image's documents and its list of layers to other agents.
    fn publish(&self, offer: &Offer) {
        let mut documents = vec![
            (self.manifest.clone(), self.manifest_bytes.clone()),
            (self.config.clone(), self.config_bytes.clone()),
        ];
        documents.extend(self.index_bytes.clone().map(|index| (self.top.clone(), index)));
        documents
            .extend(self.signature.as_ref().map(|signature| (signature_blob(), signature.encode().into())));
        offer.publish(documents, self.layers.iter().map(|layer| layer.blob.digest.clone()).collect());
    }

    fn image(&self, name: &ImageName, leases: Vec<Arc<LayerLease>>) -> Image {
        let layers = self.layers.iter().map(|layer| Layer {
            digest: layer.blob.digest.clone(),
            diff_id: layer.diff_id.clone(),
            size: layer.blob.size,
        });
        Image {
            name: name.clone(),
            manifest_digest: self.manifest.clone(),
            config: self.image_config.clone(),
            layers: layers.collect(),
            leases: leases.into(),
            top: self.top.clone(),
            signature: self.signature.clone(),
        }
    }
}
