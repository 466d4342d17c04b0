//! The background work of each server: catches up with the others, reports missing images, and collects unused ones.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use images::Digest;
use model::cluster_images::{Repository, split};
use serving::problems::{self, Problem, Subject};

use crate::blobs::Blobs;
use crate::catalog::{Catalog, Image};
use crate::error::{Error, Result};
use crate::manifests::full_name;
use crate::{DAY, Registry, Scope, Uses, now};

const INTERVAL: Duration = Duration::from_secs(10);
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
    /// Never returns.
    pub async fn keep(self: Arc<Self>) {
        let mut collected = 0;
        let mut left = Vec::new();
        let mut is_current = false;
        let mut rounds = tokio::time::interval(INTERVAL);
        rounds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        for round in 0_u64.. {
            rounds.tick().await;
            if is_current && self.catalog().repositories.is_empty() && !round.is_multiple_of(IDLE_ROUNDS) {
                continue;
            }
            self.expire_uploads(now());
            is_current = self.refresh().await.is_ok();
            if round.is_multiple_of(RETRY_ROUNDS) || self.gaps().await != left {
                let failure = self.repair().await;
                left = self.gaps().await;
                // Gaps without a failure are pushes that have arrived meanwhile.
                let missing = if failure.is_some() { self.missing().await } else { Vec::new() };
                problems::set(
                    "image registry",
                    failure.map(|why| describe(&missing, &why)).unwrap_or_default(),
                );
            }
            if is_current && now() - collected > DAY && self.collect(now()).await {
                collected = now();
            }
            if is_current && let Err(error) = self.sweep(now(), None).await {
                tracing::warn!("failed to delete unused blobs: {error}");
            }
        }
    }

    pub(crate) async fn gaps(self: &Arc<Self>) -> Vec<Gap> {
        let find = |own: &Registry| {
            let mut gaps = Vec::new();
            for (repository, records) in &own.catalog().repositories {
                for (digest, entry) in records.live() {
                    if !entry.value.blobs.iter().all(|(blob, size)| own.blobs.has(repository, blob, *size))
                        && !own.is_orphan(&repository.directory(), entry.stamp)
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
        if garbage(&Uses::default()) == Catalog::default() {
            return true;
        }
        let Some(uses) = self.cluster.uses(Scope::Stored).await else { return false };
        self.commit(garbage(&uses)).await.is_ok()
    }

    /// Deletes the blobs of no image: those that no push has needed for a day, or since a user has removed their image.
    /// Below the path `pruned` their age doesn't matter; a push that needs one fails, and the client repeats it.
    pub(crate) async fn sweep(self: &Arc<Self>, now: i64, pruned: Option<String>) -> Result<()> {
        self.blocking(move |own| {
            let catalog = own.catalog();
            let expiry = (!catalog.is_paused(now)).then_some(now - DAY);
            // None for the blobs that stay.
            let mut limits: BTreeMap<PathBuf, Option<i64>> = BTreeMap::new();
            for (repository, records) in &catalog.repositories {
                for entry in records.images.values() {
                    for digest in entry.value.blobs.keys() {
                        let limit =
                            limits.entry(own.blobs.path(repository, digest)).or_insert(expiry.or(Some(0)));
                        *limit = limit.zip(entry.removed).map(|(limit, removed)| limit.max(removed));
                    }
                }
            }
            let is_pruned = |file: &Path| pruned.as_ref().is_some_and(|path| Blobs::is_below(file, path));
            Ok(own.blobs.sweep(|file| match limits.get(file) {
                Some(None) => None,
                _ if is_pruned(file) => Some(now),
                limit => limit.copied().unwrap_or(expiry),
            })?)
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
        let named = names[..names.len().min(MAX_NAMED)].join(", ");
        let cause =
            format!("it has no copy of {} of the images of /{directory}, such as {named}", names.len());
        Problem::warning("images_missing", Subject::this_host(), cause, &remedy).owned_by(directory)
    };
    by_directory.into_iter().map(problem).collect()
}
