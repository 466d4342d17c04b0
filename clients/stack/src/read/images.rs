//! Finds out which images a stack runs, and which ones its registries have.

use std::collections::BTreeMap;
use std::time::Duration;

use client::Master;
use futures_util::future::join_all;
use model::image_pull::Resolution;

use super::feed::Feed;
use super::image_lookup::{insist, resolve_all};
use crate::Clients;
use crate::logic::images::Lookups;
use crate::logic::images::kept_images::{PinnedNames, Running};
use crate::logic::planner::snapshot::Snapshot;

/// Enough for a nearby registry, or to find that it is down.
const OPTIONAL_WAIT: Duration = Duration::from_millis(80);

/// What the apps of a stack run.
pub async fn running(
    clients: &Clients,
    stack: &str,
    snapshot: &Snapshot,
    secret: Option<&String>,
) -> anyhow::Result<PinnedNames> {
    let apps = Feed::new(&clients.marathon, stack).next().await?.apps;
    let running = Running::new(stack, snapshot, &apps, secret);
    let stored = resolve_all(&clients.master, &running.requests).await;
    Ok(running.complete(&stored))
}

/// The results by image name; `None` if the lookups are optional and take too long.
pub(super) async fn look_up(master: &Master, lookups: &Lookups) -> Option<BTreeMap<String, Resolution>> {
    let limit = if lookups.is_optional { OPTIONAL_WAIT } else { Duration::MAX };
    let resolved = tokio::time::timeout(limit, resolve_all(master, &lookups.requests)).await.ok()?;

    let results = lookups.requests.iter().zip(resolved).map(|(request, mut resolved)| async move {
        if lookups.insists_on(&request.image, &resolved) {
            resolved = Box::pin(insist(master, request, &lookups.agents, resolved)).await;
        }
        (request.image.clone(), resolved)
    });
    Some(join_all(results).await.into_iter().collect())
}
