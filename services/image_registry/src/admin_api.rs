//! `/cluster/images`: the list of images, those that this server lacks, quotas and pruning.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::routing::{get, post};
use axum::{Extension, Router};
use model::cluster_images::{
    HOST, ImageList, LIST_PATH, MISSING_PATH, NewQuota, PRUNE_PATH, Prune, Pruned, QUOTA_PATH, Repository,
    StoredImage, split,
};
use security::Caller;
use security::access::{Action, Path};
use serving::Json;
use wire::query::Query;

use crate::catalog::{Catalog, Entry};
use crate::error::{Error, Result, invalid};
use crate::{Registry, now};

/// How long a list waits for a majority. After that it shows what this server knows.
const LIST_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) fn routes() -> Router<Arc<Registry>> {
    Router::new()
        .route(LIST_PATH, get(list))
        .route(MISSING_PATH, get(missing))
        .route(QUOTA_PATH, post(set_quota))
        .route(PRUNE_PATH, post(prune))
}

/// Lists the images and quotas that the caller may view. With `?path=/shop`, that quota is included even if it is unused.
async fn list(
    State(registry): State<Arc<Registry>>,
    Extension(caller): Extension<Caller>,
    uri: http::Uri,
) -> Result<Json<ImageList>> {
    registry.require(&caller, Action::ViewCluster, "/", "list images").await?;
    let _ = tokio::time::timeout(LIST_TIMEOUT, registry.refresh()).await;
    if !registry.has_caught_up() {
        return Err(Error::Unavailable(
            "this server has not caught up with the images of the others".to_owned(),
        ));
    }

    let catalog = registry.catalog();
    let gaps = registry.gaps().await;
    let mut list = ImageList::default();
    let mut paths: BTreeSet<String> = catalog.quotas.keys().cloned().collect();
    let query = Query::parse(uri.query().unwrap_or_default());
    paths.extend(query.get("path").map(|path| Path::of(path).top_level().to_string()));

    for repository in catalog.repositories.keys() {
        let directory = repository.directory();
        if registry.require(&caller, Action::ViewApp, &directory, "list images").await.is_err() {
            continue;
        }

        paths.insert(repository.top_level());
        let records = registry.visible(&catalog, repository);
        list.images.extend(records.live().map(|(digest, entry)| StoredImage {
            name: format!("{HOST}/{repository}"),
            digest: digest.to_string(),
            tags: records.tags_of(digest),
            bytes: entry.value.blobs.values().sum(),
            pushed: entry.stamp.unsigned_abs() / 1_000_000,
            is_backed_up: entry.stamp <= catalog.backed_up
                && !gaps.iter().any(|gap| gap.digest == *digest && gap.repository == *repository),
        }));
    }
    list.images.sort_by(|a, b| (&a.name, a.pushed).cmp(&(&b.name, b.pushed)));

    for path in paths {
        if registry.require(&caller, Action::ViewApp, &path, "list images").await.is_ok() {
            list.quotas.insert(path.clone(), registry.blocking(move |registry| registry.quota(&path)).await?);
        }
    }
    Ok(Json(list))
}

/// Lists the tagged or used images that this server lacks, as far as the caller may view them.
async fn missing(
    State(registry): State<Arc<Registry>>,
    Extension(caller): Extension<Caller>,
) -> Result<Json<Vec<String>>> {
    registry.require(&caller, Action::ViewCluster, "/", "list images").await?;
    // A failed refresh is ignored: one of two servers can be removed without a majority.
    let _ = tokio::time::timeout(LIST_TIMEOUT, registry.refresh()).await;
    let mut visible = Vec::new();
    // This entry keeps `tepui servers remove` from removing the last copy.
    if !registry.has_caught_up() {
        visible.push("images that are not yet in this server's catalog".to_owned());
    }
    for name in registry.missing().await {
        let repository: Repository = split(&name).unwrap_or_default().0.parse().map_err(invalid)?;
        if registry.require(&caller, Action::ViewApp, &repository.directory(), "list images").await.is_ok() {
            visible.push(name);
        }
    }
    Ok(Json(visible))
}

async fn prune(
    State(registry): State<Arc<Registry>>,
    Extension(caller): Extension<Caller>,
    Json(request): Json<Prune>,
) -> Result<Json<Pruned>> {
    let path = Path::parse(&request.path).map_err(invalid)?.to_string();
    serving::audit::set_target([&path]);
    serving::audit::add_paths([Path::of(&path)]);
    serving::audit::set_is_change(!request.dry_run);
    registry.require(&caller, Action::EditApp, &path, "prune these images").await?;
    Ok(Json(registry.prune(Prune { path, ..request }).await?))
}

async fn set_quota(
    State(registry): State<Arc<Registry>>,
    Extension(caller): Extension<Caller>,
    Json(quota): Json<NewQuota>,
) -> Result<()> {
    registry.require(&caller, Action::ManageServers, "/", "change image quotas").await?;
    let path = Path::parse(&quota.path).map_err(invalid)?;
    serving::audit::set_target([&path]);
    serving::audit::add_paths([path.clone()]);
    if path != path.top_level() {
        return Err(invalid("only a top-level path, such as /shop, has a quota for images"));
    }
    registry.refresh().await?;
    let entry = Entry::after(registry.catalog().quotas.get(path.as_str()), quota.bytes, now());
    registry.commit(Catalog { quotas: [(path.to_string(), entry)].into(), ..Catalog::default() }).await
}
