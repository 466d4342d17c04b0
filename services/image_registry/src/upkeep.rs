//! The background work of each server: catches up with the others, reports missing images, and collects unused ones.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use background::JoinSet;
use images::Digest;
use locking::lock;
use model::cluster_images::{Repository, split};
use serving::problems::{self, Problem, ProblemKind, Subject};

use crate::blobs::{BlobState, Blobs};
use crate::catalog::{Catalog, Image};
use crate::error::{Error, Result};
use crate::manifests::full_name;
use crate::warnings::{QuotaWatch, disk_problem};
use crate::{DAY, Registry, Scope, Uses, now};

const INTERVAL: Duration = Duration::from_secs(10);
const COLLECTION_INTERVAL: Duration = Duration::from_secs(24 * 3600);
/// Maximum number of images that a problem names.
const MAX_NAMED: usize = 3;
/// The images that no server had are looked for again in every so many rounds.
const RETRY_ROUNDS: u64 = 6;
/// A server without images asks the others only in every so many rounds, since they tell it of each push.
const IDLE_ROUNDS: u64 = 30;

/// An image of which this server lacks a blob.
#[derive(PartialEq)]
pub(crate) struct Gap {
    pub repository: Repository,
    pub digest: Digest,
    pub image: Image,
}

impl Registry {
    /// Runs the background rounds: syncs the catalog, fetches missing blobs, collects garbage, checks quotas.
    pub async fn keep(self: Arc<Self>) -> Infallible {
        let mut catching_up = JoinSet::new();
        catching_up.spawn(self.clone().catch_up());

        let mut next_collection = Instant::now();
        let mut pause = None;
        let mut quotas = QuotaWatch::default();
        let mut remaining_gaps = Vec::new();
        let mut is_current = false;

        let mut rounds = tokio::time::interval(INTERVAL);
        rounds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut next_round = 0_u64;
        loop {
            rounds.tick().await;
            let round = next_round;
            next_round += 1;
            if let Err(error) = self.store_uptime(&mut pause).await {
                tracing::warn!("failed to store the uptime of the image registry: {error}");
            }
            problems::set("image disk", self.check_disk().await);
            self.expire_uploads(Instant::now());

            if is_current && self.catalog().repositories.is_empty() && !round.is_multiple_of(IDLE_ROUNDS) {
                continue;
            }

            is_current = self.refresh().await.is_ok();
            if round.is_multiple_of(RETRY_ROUNDS) || self.gaps().await != remaining_gaps {
                let failure = self.repair().await;
                remaining_gaps = self.gaps().await;
                // Gaps without a failure are pushes that have arrived meanwhile.
                let missing = if failure.is_some() { self.missing().await } else { Vec::new() };
                problems::set(
                    "image registry",
                    failure.map(|why| describe(&missing, &why)).unwrap_or_default(),
                );
            }

            if is_current && Instant::now() >= next_collection && self.collect(now()).await {
                next_collection = Instant::now() + COLLECTION_INTERVAL;
            }
            if is_current && let Err(error) = self.sweep(now(), None).await {
                tracing::warn!("failed to delete unused blobs: {error}");
            }

            quotas.update(&self, round).await;
            problems::set("image quotas", quotas.problems.values().cloned());
        }
    }

    /// Reports low disk space, but only once there are images or a blob was refused.
    async fn check_disk(self: &Arc<Self>) -> Option<Problem> {
        if !self.has_images() && !self.blobs.has_refused() {
            return None;
        }
        disk_problem(self.blocking(|registry| Ok(registry.blobs.space()?)).await.ok()?)
    }

    /// The images of which this server lacks a blob, except those of deleted teams.
    pub(crate) async fn gaps(self: &Arc<Self>) -> Vec<Gap> {
        let find = |registry: &Registry| {
            let mut gaps = Vec::new();
            for (repository, records) in &registry.catalog().repositories {
                for (digest, entry) in records.live() {
                    if !entry
                        .value
                        .blobs
                        .iter()
                        .all(|(blob, size)| registry.blobs.has(repository, blob, *size))
                        && !registry.is_orphan(&repository.directory(), entry.stamp)
                    {
                        gaps.push(Gap {
                            repository: repository.clone(),
                            digest: digest.clone(),
                            image: entry.value.clone(),
                        });
                    }
                }
            }
            Ok(gaps)
        };
        self.blocking(find).await.unwrap_or_default()
    }

    /// Fetches what this server lacks. Returns the last failure.
    pub(crate) async fn repair(self: &Arc<Self>) -> Option<Error> {
        let mut failure = None;
        for gap in self.gaps().await {
            failure = self.complete(&gap.repository, &gap.image).await.err().or(failure);
        }
        failure
    }

    /// The images that this server lacks, and that have a tag or are in use.
    pub(crate) async fn missing(self: &Arc<Self>) -> Vec<String> {
        let gaps = self.gaps().await;
        let uses = if gaps.is_empty() { None } else { self.cluster.uses(Scope::Active).await };
        let catalog = self.catalog();
        let name = |Gap { repository, digest, .. }: Gap| {
            let is_used =
                uses.as_ref().is_none_or(|uses| uses.user(&repository, &digest.to_string()).is_some());
            let tag = catalog.records(&repository).tags_of(&digest).pop();
            Some(full_name(&repository, &tag.or_else(|| is_used.then(|| digest.to_string()))?))
        };
        gaps.into_iter().filter_map(name).collect()
    }

    /// Removes unused images from the catalog. Returns false if it must be repeated.
    pub(crate) async fn collect(self: &Arc<Self>, now: i64) -> bool {
        let garbage =
            |uses: &Uses| self.catalog().garbage(uses, now, |path, time| self.is_orphan(path, time));
        // Skip reading the uses if there is no garbage even with no image in use.
        if garbage(&Uses::default()) == Catalog::default() {
            return true;
        }
        let Some(uses) = self.stored_uses().await else { return false };
        self.commit(garbage(&uses)).await.is_ok()
    }

    /// The files of all images.
    pub(crate) fn listed_files(&self, catalog: &Catalog) -> BTreeSet<PathBuf> {
        let mut files = BTreeSet::new();
        for (repository, records) in &catalog.repositories {
            let blobs = records.live().flat_map(|(_, entry)| entry.value.blobs.keys());
            files.extend(blobs.map(|digest| self.blobs.path(repository, digest)));
        }
        files
    }

    /// Deletes the blobs of no image: those that no push has needed for a day, or since their image was deleted or
    /// evicted. Below the path `pruned` their age doesn't matter; a push that needs one fails, and the client repeats it.
    pub(crate) async fn sweep(self: &Arc<Self>, now: i64, pruned: Option<String>) -> Result<()> {
        self.blocking(move |registry| {
            // Block catalog writes: the blobs of an image listed during the sweep would look unlisted and not awaited.
            let _writing = lock(&registry.writing);
            let catalog = registry.catalog();

            // For each blob's file, the latest removal of an image that had it.
            let mut removals: BTreeMap<PathBuf, Option<i64>> = BTreeMap::new();
            for (repository, records) in &catalog.repositories {
                for entry in records.images.values().filter(|entry| !entry.is_live()) {
                    for digest in entry.value.blobs.keys() {
                        let last = removals.entry(registry.blobs.path(repository, digest)).or_default();
                        *last = entry.removed.max(*last);
                    }
                }
            }

            let is_expired = |file: &Path, BlobState { modified, is_awaited }| {
                if pruned.as_ref().is_some_and(|path| Blobs::is_below(file, path)) {
                    return modified <= now;
                }
                let is_removed = removals.get(file).copied().flatten().is_some_and(|removed| {
                    // After the wall clock has stepped back, the two times can't be compared.
                    if removed.max(modified) > crate::now() { !is_awaited } else { modified <= removed }
                });
                is_removed || (!is_awaited && !catalog.is_paused(now) && modified <= now - DAY)
            };
            Ok(registry.blobs.sweep(&registry.listed_files(&catalog), is_expired)?)
        })
        .await
    }
}

/// One problem for each directory, which its members see too: only they can push the images again.
pub(crate) fn describe(missing: &[String], why: &Error) -> Vec<Problem> {
    let remedy = match why {
        Error::NoBlob(_) => {
            "start the other servers, push the images again with `tepui apply`, or delete them with \
             `tepui image delete --cluster`"
                .to_owned()
        }
        Error::DiskLow => "free space on its disk".to_owned(),
        other => format!("repair its disk ({other})"),
    };
    let mut by_directory = BTreeMap::<&str, Vec<&str>>::new();
    for name in missing {
        let (directory, _) = split(name).unwrap_or_default().0.rsplit_once('/').unwrap_or_default();
        by_directory.entry(directory).or_default().push(name);
    }
    let problem = |(directory, names): (&str, Vec<&str>)| {
        let examples = names[..names.len().min(MAX_NAMED)].join(", ");
        let cause =
            format!("it has no copy of {} of the images of /{directory}, such as {examples}", names.len());
        Problem::warning(ProblemKind::ImagesMissing, Subject::this_host(), cause, &remedy).owned_by(directory)
    };
    by_directory.into_iter().map(problem).collect()
}
