//! The registry `tepui.internal`: every server keeps the pushed images, and serves the OCI distribution API.
//!
//! ```text
//!   user ──▶ gateway ──▶ /v2/ ──▶ any server ◀──blobs, catalog──▶ other servers
//!   agent ───────▶ /hosts/v2/ ──▶ any server
//! ```
//!
//! It has no leader. The [`Catalog`] lists manifests, tags and quotas; two copies merge entry by entry, and the later
//! entry wins. A change first reads a majority of the servers and then writes to one, so it follows every acknowledged
//! change. A manifest enters the catalog only when a majority has all its blobs. Pulls by digest need only one server.
//! A new server counts for the majority of a read only once it has caught up.

#![forbid(unsafe_code)]

mod admin_api;
mod backup;
mod blobs;
mod buffer;
mod catalog;
mod catch_up;
mod distribution_api;
mod error;
mod eviction;
mod manifests;
mod peers;
mod removal;
mod room;
#[cfg(test)]
mod tests;
mod upkeep;
mod uploads;
mod uptime;
mod uses;
mod warnings;

use std::borrow::Cow;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{fs, io};

use axum::Router;
use coordination::HostPort;
pub use futures_util::future::BoxFuture;
use http_client::HttpClient;
use images::{Algorithm, Digest};
use locking::lock;
use model::cluster_images::Repository;
use security::Caller;
use security::access::{self, AccessPolicy, Action, Object, SERVER_PRINCIPAL};

pub use backup::Restic;
use blobs::Blobs;
pub use catalog::Catalog;
use catalog::Records;
pub use catch_up::mark_new;
use error::{Error, Result};
pub use uses::{Scope, Uses};

const CATALOG_FILE: &str = "catalog.json";
/// Times are microseconds since 1970.
const SECOND: i64 = 1_000_000;
const HOUR: i64 = 3600 * SECOND;
const DAY: i64 = 24 * HOUR;
/// A request waits this many pauses for the grants, which a server gets shortly after its start.
const POLICY_ATTEMPTS: usize = 30;
const POLICY_PAUSE: Duration = Duration::from_millis(100);

/// What the registry needs from its server.
pub trait Cluster: Send + Sync {
    /// The registries of the other servers.
    fn peers(&self) -> Vec<HostPort>;
    /// A client that authenticates as this server.
    fn client(&self) -> &HttpClient;
    /// None until a master has sent the grants.
    fn policy(&self) -> Option<AccessPolicy>;
    /// When a team of this name was last deleted: 0 if never, none if that is unknown.
    fn team_deleted_at(&self, name: &str) -> Option<i64>;
    /// None unless all sources have answered.
    fn uses(&self, scope: Scope) -> BoxFuture<'_, Option<Uses>>;
}

/// The registry of one server.
pub struct Registry {
    cluster: Arc<dyn Cluster>,
    dir: PathBuf,
    blobs: Blobs,
    /// The catalog that is on disk, and the digest of its JSON.
    stored: Mutex<(Arc<Catalog>, Digest)>,
    /// False until a new server has read the catalogs of the others.
    has_caught_up: AtomicBool,
    /// Held while the catalog is written.
    writing: Mutex<()>,
    /// Held from the check of a quota until the room is taken.
    admitting: Mutex<()>,
    /// Held while room is made.
    evicting: tokio::sync::Mutex<()>,
    stopwatch: Mutex<uptime::Stopwatch>,
    uploads: uploads::Sessions,
    fetches: peers::Fetches,
}

impl Registry {
    /// The directory is created with the first push. Blocks.
    pub fn open(dir: &Path, cluster: Arc<dyn Cluster>) -> io::Result<Arc<Registry>> {
        let blobs = Blobs::open(dir.join("blobs"))?;
        let intact = read_intact_catalog(dir)?;
        let has_caught_up = intact.is_some() && !catch_up::is_marked_new(dir)?;

        // The next merge overwrites a damaged catalog, so a restart needs the mark.
        if intact.is_none()
            && let Err(error) = mark_new(dir)
        {
            tracing::warn!("failed to record that the image catalog is incomplete: {error}");
        }

        let catalog = intact.unwrap_or_else(restored_catalog);
        let digest = Digest::of(Algorithm::Sha256, &serde_json::to_vec(&catalog)?);
        Ok(Arc::new(Registry {
            cluster,
            dir: dir.to_owned(),
            blobs,
            stopwatch: Mutex::new(uptime::Stopwatch::starting_at(catalog.uptime)),
            stored: Mutex::new((Arc::new(catalog), digest)),
            has_caught_up: AtomicBool::new(has_caught_up),
            writing: Mutex::default(),
            admitting: Mutex::default(),
            evicting: tokio::sync::Mutex::default(),
            uploads: Mutex::default(),
            fetches: Mutex::default(),
        }))
    }

    /// The routes expect the [`Caller`] in the request's extensions. Those below `/hosts/v2/` check the client's
    /// certificate instead, so no gateway may forward them.
    pub fn routes(self: &Arc<Self>) -> Router {
        distribution_api::routes().merge(admin_api::routes()).merge(peers::routes()).with_state(self.clone())
    }

    /// Whether a majority of the servers has no image with this tag or digest. False if that is unknown.
    pub fn lacks<'a>(
        self: &'a Arc<Self>,
        repository: &'a Repository,
        target: &'a str,
    ) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            // This server may have missed an eviction.
            self.refresh().await.is_ok() && self.known_image(repository, target).is_none()
        })
    }

    fn catalog(&self) -> Arc<Catalog> {
        lock(&self.stored).0.clone()
    }

    /// Adds entries to this server's catalog.
    async fn merge(self: &Arc<Self>, other: Catalog) -> Result<()> {
        self.blocking(move |registry| {
            let _writing = lock(&registry.writing);
            let before = registry.catalog();
            let mut catalog = Catalog::clone(&before);
            catalog.merge(other, now());
            if catalog != *before {
                let json = serde_json::to_vec(&catalog).map_err(io::Error::from)?;
                blobs::create_private(&registry.dir)?;
                atomic_file::write(&registry.dir.join(CATALOG_FILE), &json)?;
                let catalog = Arc::new(catalog);
                *lock(&registry.stored) = (catalog.clone(), Digest::of(Algorithm::Sha256, &json));
                registry.end_pushes(&before, &catalog);
            }
            Ok(())
        })
        .await
    }

    /// The blobs of newly listed images are no longer awaited.
    fn end_pushes(&self, before: &Catalog, after: &Catalog) {
        for (repository, records) in &after.repositories {
            for (digest, entry) in records.live() {
                if before.records(repository).images.get(digest) != Some(entry) {
                    self.blobs.release(repository, entry.value.blobs.keys());
                }
            }
        }
    }

    async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Registry) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let registry = self.clone();
        background::spawn_blocking(move || work(&registry)).await.map_err(io::Error::other)?
    }

    /// Requires that the caller may do `action` at `path`, waiting briefly for the grants. A refusal names `attempt`.
    async fn require(
        &self,
        caller: &Caller,
        action: Action,
        path: &str,
        attempt: &'static str,
    ) -> Result<()> {
        if is_server(caller) {
            return Ok(());
        }
        for _ in 0..POLICY_ATTEMPTS {
            if let Some(policy) = self.cluster.policy() {
                let allowed = policy.require(&caller.subject(), action, &Object::at(access::Path::of(path)));
                return allowed.map_err(|denied| Error::Denied(denied.attempting(attempt).to_string()));
            }
            tokio::time::sleep(POLICY_PAUSE).await;
        }
        Err(Error::Unavailable("no master has sent the permissions".to_owned()))
    }

    /// Whether something was stored by a deleted team. A new team of that name must not get it.
    fn is_orphan(&self, path: &str, stored_at: i64) -> bool {
        stored_at < self.owned_since(path)
    }

    /// When the team at the top of `path` was last deleted; 0 if never, or if that is unknown.
    fn owned_since(&self, path: &str) -> i64 {
        self.cluster.team_deleted_at(path.split('/').nth(1).unwrap_or_default()).unwrap_or_default()
    }

    /// A repository's entries, without those of deleted teams.
    fn visible<'a>(&self, catalog: &'a Catalog, repository: &Repository) -> Cow<'a, Records> {
        let mut records = Cow::Borrowed(catalog.records(repository));
        let since = self.owned_since(&repository.top_level());
        if since > 0 {
            records.to_mut().images.retain(|_, entry| entry.stamp >= since);
            records.to_mut().tags.retain(|_, entry| entry.stamp >= since);
        }
        records
    }
}

/// The catalog in a registry's directory. A damaged one counts as empty and restored, which pauses the collection. Blocks.
pub fn read_catalog(dir: &Path) -> io::Result<Catalog> {
    Ok(read_intact_catalog(dir)?.unwrap_or_else(restored_catalog))
}

/// The catalog in a registry's directory; `None` if it is damaged. Blocks.
fn read_intact_catalog(dir: &Path) -> io::Result<Option<Catalog>> {
    let file = dir.join(CATALOG_FILE);
    let json = match fs::read(&file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Some(Catalog::default())),
        read => read?,
    };
    let catalog = serde_json::from_slice::<Catalog>(&json).inspect_err(|error| {
        tracing::error!(
            "{} is damaged: {error}; images that no other server lists must be pushed again",
            file.display()
        );
    });
    Ok(catalog.ok())
}

/// The empty catalog that replaces a damaged one.
fn restored_catalog() -> Catalog {
    let mut catalog = Catalog::default();
    catalog.mark_restored(now());
    catalog
}

/// Adds the catalog of a backup to the directory of a stopped registry, and pauses the collection. Blocks.
pub fn restore(dir: &Path, saved: Catalog) -> io::Result<()> {
    let mut catalog = read_catalog(dir)?;
    catalog.merge(saved, now());
    catalog.mark_restored(now());
    blobs::create_private(dir)?;
    atomic_file::write(&dir.join(CATALOG_FILE), serde_json::to_vec(&catalog)?)
}

fn is_server(caller: &Caller) -> bool {
    caller.principal.as_deref() == Some(SERVER_PRINCIPAL)
}

fn micros(time: SystemTime) -> i64 {
    i64::try_from(time.duration_since(UNIX_EPOCH).unwrap_or_default().as_micros()).unwrap_or_default()
}

fn now() -> i64 {
    micros(SystemTime::now())
}
