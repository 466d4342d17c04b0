//! Finds the digest and the configuration that a name refers to, without downloading layers.
//!
//! A user waits for this, so a registry that can't be reached gets no retries.

use std::sync::Arc;
use std::time::{Duration, Instant};

use locking::lock;

use super::error::PullFailure;
use super::{Pull, PullError, PullOptions, check_stored, plan, required_keys, run};
use crate::digest::Digest;
use crate::manifest::ImageConfig;
use crate::peer::PeerSource;
use crate::reference::{ImageName, RegistryRef};
use crate::registry::{RegistryError, RegistrySource};
use crate::source::{BlobSource, SourceError};
use crate::store::StoreState;

const TIMEOUT: Duration = Duration::from_secs(7);
/// For the retries after a 5xx or 429.
const RETRY_TIME: Duration = Duration::from_secs(3);
/// For this time, a registry that hasn't responded at all gets only the short timeout.
const SILENCE_MEMORY: Duration = Duration::from_secs(60);
const SHORT_TIMEOUT: Duration = Duration::from_secs(1);

/// The image that a name refers to.
#[derive(Debug, Clone)]
pub struct Resolved {
    /// Digest of the image's index, or of its manifest if there is no index.
    pub digest: Digest,
    pub config: ImageConfig,
    /// The registry's error, if the result comes from an agent's copy instead.
    pub failure: Option<PullError>,
}

/// Looks the name up in its registry. If that fails, falls back to other agents and then to the local store.
pub(crate) async fn resolve(
    store: Arc<StoreState>,
    name: ImageName,
    options: PullOptions,
    prefer_stored: bool,
) -> Result<Resolved, PullError> {
    let trusted = required_keys(&store, &name).await.map_err(|why| PullError::new(&name, why.into()))?;
    let grant = options.grant(&store, &name);
    let app_grant = options.app_grant(&store, &name).await;
    let pull = Pull { store, name, options, grant, app_grant, trusted, fanout: Arc::default() };
    let to_pull_error = |failure| PullError::new(&pull.name, failure);

    let ImageName::Registry(reference) = &pull.name else {
        let image = Box::pin(run(&pull)).await.map_err(to_pull_error)?;
        return Ok(Resolved { digest: image.top, config: image.config, failure: None });
    };

    let source = pull.source(reference).await.map_err(to_pull_error)?;
    if (prefer_stored || reference.digest.is_some())
        && let Some(resolved) = stored(&pull, pull.name.clone()).await
    {
        return Ok(resolved);
    }

    let error = match Box::pin(ask_registry(&pull, reference, &source)).await {
        Ok(resolved) => return Ok(resolved),
        Err(failure) => to_pull_error(failure),
    };

    let mut resolved = None;
    if let Some(outage) = error.outage() {
        let from_peers = Box::pin(ask_peers(&pull, reference, &source, outage));
        resolved = tokio::time::timeout(SHORT_TIMEOUT, from_peers).await.ok().flatten();
    }

    // As at a launch, an unforced name that is in the store needs no registry.
    let may_use_store = error.is_outage() || !pull.options.force;
    if resolved.is_none() && may_use_store {
        resolved = last_resolved(&pull, reference).await;
    }

    match resolved {
        Some(resolved) => Ok(Resolved { failure: Some(error), ..resolved }),
        None => Err(error),
    }
}

/// Looks the name up in its registry. A `HEAD` request first shows whether that responds at all.
async fn ask_registry(
    pull: &Pull,
    reference: &RegistryRef,
    source: &RegistrySource,
) -> Result<Resolved, PullFailure> {
    let registry = &reference.registry;
    let no_response = || RegistryError::Silent { registry: registry.clone() };
    // The cluster's registry has several servers, and the short timeout would expire before failing over from a dead one.
    let is_impatient = was_silent(&pull.store, registry) && registry != crate::CLUSTER_REGISTRY;
    let head_timeout = if is_impatient { SHORT_TIMEOUT } else { TIMEOUT };
    let mut deadline = tokio::time::Instant::now() + TIMEOUT;

    let head_error = match tokio::time::timeout(head_timeout, source.head()).await {
        Err(_) => {
            lock(&pull.store.silent_registries).entry(registry.clone()).or_insert_with(Instant::now);
            return Err(SourceError::from(no_response()).into());
        }
        Ok(Err(error)) if error.is_connect() => return Err(SourceError::from(error).into()),
        Ok(response) => response.err(),
    };

    let is_overloaded = head_error.as_ref().is_some_and(RegistryError::is_outage);
    if is_overloaded {
        deadline = deadline.min(tokio::time::Instant::now() + RETRY_TIME);
    }
    // The registry is reachable, so the full lookup is tried even if the `HEAD` request failed.
    match tokio::time::timeout_at(deadline, Box::pin(describe(pull, source))).await {
        Ok(result) => result,
        Err(_) => Err(SourceError::from(head_error.unwrap_or_else(no_response)).into()),
    }
}

/// Whether a registry has failed to respond within [`SILENCE_MEMORY`]. Forgets older silences.
fn was_silent(store: &StoreState, registry: &str) -> bool {
    let mut silent = lock(&store.silent_registries);
    silent.retain(|_, since| since.elapsed() < SILENCE_MEMORY);
    silent.contains_key(registry)
}

/// Asks other agents what the name refers to, during an outage of its registry.
async fn ask_peers(
    pull: &Pull,
    reference: &RegistryRef,
    source: &RegistrySource,
    outage: &RegistryError,
) -> Option<Resolved> {
    let resolver = PeerSource::resolver(&pull.store, pull.usable_app_grant())?;
    let peers = resolver.look_up(source, outage).await?;
    let pinned = RegistryRef { digest: peers.expected_digest().cloned(), ..reference.clone() };
    if let Some(resolved) = stored(pull, ImageName::Registry(pinned)).await {
        return Some(resolved);
    }
    describe(pull, &peers).await.ok()
}

/// Reads the manifest and the configuration, but no layers.
async fn describe(pull: &Pull, source: &dyn BlobSource) -> Result<Resolved, PullFailure> {
    let plan = plan::resolve(source, &pull.name.to_string(), &pull.store, pull.trusted.as_ref()).await?;
    Ok(Resolved { digest: plan.top, config: plan.image_config, failure: None })
}

/// The stored image that the tag was last resolved to, or else the one stored under the pull's name.
async fn last_resolved(pull: &Pull, reference: &RegistryRef) -> Option<Resolved> {
    let reference = reference.clone();
    let newest = pull.store.blocking(move |store| store.last_resolved(&reference)).await;
    stored(pull, newest.unwrap_or_else(|| pull.name.clone())).await
}

/// The image in the store, if this pull's credentials and the policy allow it.
async fn stored(pull: &Pull, name: ImageName) -> Option<Resolved> {
    let grant = pull.grant.clone();
    let app_grant = pull.usable_app_grant();
    let image = pull
        .store
        .blocking(move |store| store.load(&name, grant.as_ref(), app_grant.as_ref()))
        .await
        .ok()??;
    check_stored(pull, &image).ok()?;
    Some(Resolved { digest: image.top, config: image.config, failure: None })
}
