//! Saves the registry's directory to the backup target with restic, and restores the blobs that no server has. Only the
//! server with the leading master knows the target; the others get restored blobs from that one.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};

use images::Digest;
use model::cluster_images::Repository;
use model::volumes::backups::{ClusterTarget, ROOT_REPOSITORY, Target};
use model::volumes::lines::{IMAGE_REPOSITORY, Line, Listing, Retention, Snapshot};
use serde::Deserialize;
use serving::problems::{self, Problem, ProblemKind, Subject};
use tokio::sync::{oneshot, watch};

use crate::blobs::{PARTIAL_PREFIX, create_private};
use crate::uploads::WRITE_BYTES;
use crate::{CATALOG_FILE, Catalog, Registry, now};

/// Runs restic on a repository of the target, in a directory, and returns its output. Blocks.
pub type Restic = fn(&Target, &str, &Path, &[&str]) -> io::Result<String>;

const PROBLEM_SOURCE: &str = "image backup";
const INTERVAL: Duration = Duration::from_secs(2);
/// The pause after a failure, and between two checks for lost blobs.
const PAUSE: Duration = Duration::from_secs(30);
/// Old snapshots are deleted after this delay, and then at this interval.
const FIRST_EXPIRY_DELAY: Duration = Duration::from_secs(3600);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(24 * 3600);
const RETENTION: Retention = Retention { last: 1, daily: 30, within_ms: 86_400_000 };
/// How often the target is searched for a blob that it lacks.
const SEARCH_INTERVAL: Duration = Duration::from_secs(3600);
/// Number of blobs that are restored at once.
const BATCH: usize = 200;

/// An entry in the output of `restic find`.
#[derive(Deserialize)]
struct Found {
    snapshot: String,
    matches: Vec<FoundFile>,
}

#[derive(Deserialize)]
struct FoundFile {
    path: String,
}

struct LostBlob {
    repository: Repository,
    digest: Digest,
    size: u64,
}

/// The work with one target.
struct Backups {
    registry: Arc<Registry>,
    restic: Restic,
    target: Target,
    /// Selects this cluster's snapshots.
    host: String,
    line: Line,
    /// Whether the cluster is a rehearsal, which only restores.
    is_read_only: bool,
    is_open: bool,
    /// The catalog of the last backup.
    saved: Arc<Catalog>,
    /// The blobs that the target lacks too, each with the time of the search.
    searched: BTreeMap<String, Instant>,
    next_expiry: Instant,
    paused_until: Instant,
    has_failed: bool,
}

impl Registry {
    /// Keeps backing up the images to the current target, and restoring lost blobs from it. Never returns.
    pub async fn keep_backups(
        self: Arc<Self>,
        cluster_id: String,
        targets: watch::Receiver<Option<ClusterTarget>>,
        restic: Restic,
    ) -> Infallible {
        let mut current: Option<Backups> = None;
        loop {
            tokio::time::sleep(INTERVAL).await;

            let published = targets.borrow().clone();
            let wanted = published.as_ref().map(|published| (&published.target, &published.line));
            if wanted != current.as_ref().map(|backups| (&backups.target, &backups.line)) {
                problems::clear(PROBLEM_SOURCE);
                current = published.map(|ClusterTarget { target, line, is_read_only, .. }| Backups {
                    line,
                    is_read_only,
                    registry: self.clone(),
                    restic,
                    target,
                    host: format!("--host={cluster_id}"),
                    is_open: false,
                    saved: Arc::default(),
                    searched: BTreeMap::new(),
                    next_expiry: Instant::now() + FIRST_EXPIRY_DELAY,
                    paused_until: Instant::now(),
                    has_failed: false,
                });
            }

            let Some(backups) = current.as_mut().filter(|backups| backups.is_due()) else {
                continue;
            };
            let failure = Box::pin(backups.advance()).await.err();
            backups.has_failed = failure.is_some();

            let has_images = self.has_images();
            if failure.is_some() || has_images {
                backups.paused_until = Instant::now() + if has_images { PAUSE } else { 20 * PAUSE };
            }
            let problem = if has_images { failure.as_ref().map(describe) } else { None };
            problems::set(PROBLEM_SOURCE, problem);
        }
    }

    pub(crate) fn has_images(&self) -> bool {
        self.catalog().repositories.values().any(|records| records.live().next().is_some())
    }
}

fn now_ms() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_millis().try_into().unwrap_or(u64::MAX)
}

fn describe(error: &io::Error) -> Problem {
    let cause = format!("it can't back up or restore the cluster's images: {error}");
    let remedy = "each server needs restic, and access to the backup target of the volumes";
    Problem::warning(ProblemKind::ImageBackupFailed, Subject::this_host(), cause, remedy)
}

impl Backups {
    /// Whether the pause is over. A changed catalog cuts it short, unless the last round has failed.
    fn is_due(&self) -> bool {
        self.paused_until <= Instant::now()
            || (!self.has_failed && self.registry.catalog().repositories != self.saved.repositories)
    }

    async fn run_on(&self, repository: &'static str, arguments: &[&str]) -> io::Result<String> {
        let restic = self.restic;
        let target = self.target.clone();
        let dir = self.registry.dir.clone();
        let arguments: Vec<String> = arguments.iter().copied().map(str::to_owned).collect();
        let (sender, output) = oneshot::channel();
        // A blocking task of the runtime would delay the server's shutdown.
        std::thread::Builder::new().spawn(move || {
            let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
            drop(sender.send(restic(&target, repository, &dir, &arguments)));
        })?;
        output.await.map_err(io::Error::other)?
    }

    async fn run(&self, arguments: &[&str]) -> io::Result<String> {
        self.run_on(IMAGE_REPOSITORY, arguments).await
    }

    /// This cluster's snapshots, of all lines.
    async fn listing(&self) -> io::Result<Listing<'_>> {
        let snapshots =
            Snapshot::parse_list(&self.run(&["snapshots", "--json", "--no-lock", &self.host]).await?)?;
        Ok(Listing::new(IMAGE_REPOSITORY, Some(&self.line), snapshots))
    }

    async fn expire(&self) -> io::Result<()> {
        let listing = self.listing().await?;
        let deletion = listing.deletion(&listing.expired(RETENTION, now_ms()));
        for ids in deletion.ids.chunks(1000) {
            let mut arguments = vec!["forget", "--prune"];
            arguments.extend(ids.iter().map(String::as_str));
            self.run(&arguments).await?;
        }
        Ok(())
    }

    /// Runs one round: opens the repository, restores lost blobs, saves changes, and expires old snapshots when due.
    async fn advance(&mut self) -> io::Result<()> {
        let is_restored = self.registry.catalog().is_paused(now());
        if !is_restored && !self.registry.has_images() {
            return Ok(());
        }
        if !self.is_open {
            self.open(is_restored).await?;
            self.is_open = true;
        }
        let restored = self.restore().await;
        if self.is_read_only {
            self.saved = self.registry.catalog();
            return restored;
        }
        let saved = self.save().await;
        // After a failed save, open the repository again, since it may have been deleted.
        self.is_open = saved.is_ok();
        restored.and(saved)?;
        if !is_restored && Instant::now() >= self.next_expiry {
            self.expire().await?;
            self.next_expiry = Instant::now() + EXPIRY_INTERVAL;
        }
        Ok(())
    }

    /// Creates the repository, or adds the images that were pushed after the restored backup of the cluster.
    async fn open(&self, is_restored: bool) -> io::Result<()> {
        let Ok(listing) = self.listing().await else {
            // Without the root repository, the target is not mounted here.
            self.run_on(ROOT_REPOSITORY, &["cat", "config", "--no-lock"]).await?;
            return if self.is_read_only { Ok(()) } else { self.run(&["init"]).await.map(drop) };
        };
        if !is_restored {
            return Ok(());
        }
        let Some(last_id) = listing.seen().next_back().map(|snapshot| snapshot.backup.id.clone()) else {
            return Ok(());
        };
        let json = self.run(&["dump", "--no-lock", &last_id, &format!("/{CATALOG_FILE}")]).await?;
        let mut saved: Catalog = serde_json::from_str(&json)?;
        // Restored apps may use images that were deleted later.
        for records in saved.repositories.values_mut() {
            records.images.retain(|_, entry| entry.is_live());
            records.tags.retain(|_, entry| entry.is_live());
        }
        self.registry.merge(saved).await.map_err(io::Error::other)
    }

    /// Backs up the blobs and the catalog if the images have changed, and records the newest stamp that the backup covers.
    async fn save(&mut self) -> io::Result<()> {
        let catalog = self.registry.catalog();
        if catalog.repositories == self.saved.repositories {
            return Ok(());
        }
        self.registry.repair().await;
        create_private(&self.registry.dir.join("blobs"))?;
        let exclude = format!("--exclude={PARTIAL_PREFIX}*");
        let tag_flag = self.listing().await?.next("", now_ms()).tag_flag();
        self.run(&["backup", "--json", &self.host, &tag_flag, &exclude, "blobs", CATALOG_FILE]).await?;
        let stamps =
            catalog.repositories.values().flat_map(|records| records.live().map(|(_, entry)| entry.stamp));
        let backed_up = stamps.max().unwrap_or_default();
        self.registry.commit(Catalog { backed_up, ..Catalog::default() }).await.map_err(io::Error::other)?;
        self.saved = catalog;
        Ok(())
    }

    /// The blobs that no server sends, by their paths in a snapshot.
    async fn lost_blobs(&self) -> BTreeMap<String, LostBlob> {
        let registry = &self.registry;
        let mut lost = BTreeMap::new();
        for gap in registry.gaps().await {
            for (digest, size) in gap.image.blobs {
                let file = registry.blobs.path(&gap.repository, &digest);
                let path = format!("/{}", file.strip_prefix(&registry.dir).unwrap_or(&file).display());
                if !self.searched.contains_key(&path)
                    && registry.ensure(&gap.repository, &digest, size).await.is_err()
                {
                    lost.insert(path, LostBlob { repository: gap.repository.clone(), digest, size });
                }
            }
        }
        lost
    }

    /// Restores lost blobs in batches: first from the latest snapshot, then from the older ones that have the rest. Any
    /// line will do, since a blob is checked against its digest.
    async fn restore(&mut self) -> io::Result<()> {
        self.searched.retain(|_, time| time.elapsed() < SEARCH_INTERVAL);
        let lost = self.lost_blobs().await;
        let paths: Vec<&str> = lost.keys().map(String::as_str).collect();
        let staging = self.registry.dir.join("restoring");

        for batch in paths.chunks(BATCH) {
            let bytes = batch.iter().map(|path| lost[*path].size).sum();
            self.registry.blobs.require_room(bytes).map_err(io::Error::other)?;

            let mut remaining: BTreeSet<&str> = batch.iter().copied().collect();
            let mut snapshots = vec!["latest".to_owned()];
            while !remaining.is_empty()
                && let Some(snapshot) = snapshots.pop()
            {
                let mut arguments = vec!["restore", &snapshot, &self.host, "--no-lock", "--target=restoring"];
                arguments.extend(remaining.iter().flat_map(|path| ["--include", *path]));
                let restored = self.run(&arguments).await;

                for path in remaining.clone() {
                    if self.adopt(staging.join(&path[1..]), &lost[path]).await.is_ok() {
                        remaining.remove(path);
                    }
                }
                // Only empty directories are left, if any.
                let _ = fs::remove_dir_all(&staging);

                if snapshot == "latest" && !remaining.is_empty() {
                    snapshots = self.find(&remaining).await?;
                } else {
                    restored?;
                }
            }

            self.searched.extend(remaining.into_iter().map(|path| (path.to_owned(), Instant::now())));
        }
        Ok(())
    }

    /// Picks snapshots that together cover all of these blobs that exist in any snapshot.
    async fn find(&self, paths: &BTreeSet<&str>) -> io::Result<Vec<String>> {
        let mut arguments = vec!["find", "--json", "--no-lock", &self.host];
        arguments.extend(paths.iter().copied());
        let found: Vec<Found> = serde_json::from_str(&self.run(&arguments).await?)?;
        let mut uncovered = paths.clone();
        // Unlike `any`, `count` visits every file, so that all of them are marked as covered.
        let useful = found.into_iter().filter(|found| {
            found.matches.iter().filter(|file| uncovered.remove(file.path.as_str())).count() > 0
        });
        Ok(useful.map(|found| found.snapshot).collect())
    }

    /// Verifies and stores a restored file.
    async fn adopt(&self, path: PathBuf, blob: &LostBlob) -> crate::Result<()> {
        let repository = blob.repository.clone();
        let copy = move |registry: &Registry| {
            let mut file = File::open(&path)?;
            fs::remove_file(&path)?;
            let mut partial = registry.blobs.begin(repository)?;
            let mut buffer = vec![0; WRITE_BYTES];
            while let length @ 1.. = file.read(&mut buffer)? {
                registry.blobs.require_room(0)?;
                partial.write(&buffer[..length])?;
            }
            Ok(partial)
        };
        let partial = self.registry.blocking(copy).await?;
        self.registry.finish_copy(partial, blob.digest.clone()).await
    }
}
