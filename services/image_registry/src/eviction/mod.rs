//! Decides which images of a top-level path make room for a push. No I/O.
//!
//! An image stays if it has a tag, a workload needs it, or it may be about to be deployed. So do its parts. The others
//! go in the order of their [`Rank`], and only if that frees enough.

#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use images::Digest;
use model::cluster_images::Repository;

use crate::blobs::MIN_FILE_BYTES;
use crate::catalog::{Catalog, Entry, Image, Records};
use crate::{HOUR, Uses};

/// What a push needs, or what is missing for it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Room {
    pub bytes: u64,
    pub images: usize,
}

/// The images of a top-level path, without those of a deleted team.
#[derive(Debug)]
pub(crate) struct Inventory {
    pub repositories: BTreeMap<Repository, Records>,
    pub uptime: i64,
    /// After a restore, the schedulers don't know the latest versions.
    pub is_paused: bool,
}

/// The lowest goes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Rank {
    Unused,
    /// The last version that has used it.
    History(i64),
    /// Pushed in the last hour, and after all images that are in use. Its index may still follow.
    Recent,
    Stays,
}

struct Candidate<'a> {
    repository: &'a Repository,
    digest: &'a Digest,
    entry: &'a Entry<Image>,
}

impl Inventory {
    /// The rank and push order of each image. A part gets the highest of the indexes that have it.
    fn ranks<'a>(
        &self,
        repository: &Repository,
        records: &'a Records,
        uses: &Uses,
    ) -> BTreeMap<&'a Digest, (Rank, (i64, i64))> {
        let tagged: BTreeSet<&Digest> =
            records.tags.values().filter(|tag| tag.is_live()).map(|tag| &tag.value).collect();
        let newest = records.live().map(|(_, entry)| entry.push_order()).max();
        let newest_used = records
            .live()
            .filter(|(digest, _)| tagged.contains(digest) || uses.has_digest(digest))
            .map(|(_, entry)| entry.push_order())
            .max();
        let is_applying = uses.is_applying(&repository.directory());

        let mut ranks = BTreeMap::new();
        for (digest, entry) in records.live() {
            let order = entry.push_order();
            let is_young = self.uptime - entry.value.uptime < HOUR;
            let is_pending = Some(order) == newest && (is_young || is_applying);
            let rank = if self.is_paused || is_pending || tagged.contains(digest) || uses.needs(digest) {
                Rank::Stays
            } else if let Some(version) = uses.last_version(digest) {
                Rank::History(version)
            } else if is_young && Some(order) > newest_used {
                Rank::Recent
            } else {
                Rank::Unused
            };

            for part in entry.value.blobs.keys() {
                let highest = ranks.entry(part).or_insert((rank, order));
                *highest = (rank, order).max(*highest);
            }
        }
        ranks
    }

    /// The images that may go, in that order. An index precedes its parts.
    fn candidates(&self, uses: &Uses) -> Vec<Candidate<'_>> {
        let mut candidates = Vec::new();
        for (repository, records) in &self.repositories {
            let ranks = self.ranks(repository, records, uses);
            for (digest, entry) in records.live() {
                if let Some(&(rank, order)) = ranks.get(digest)
                    && rank != Rank::Stays
                {
                    let key = (rank, order, Reverse(entry.value.blobs.len()));
                    candidates.push((key, Candidate { repository, digest, entry }));
                }
            }
        }
        candidates.sort_by_key(|(key, _)| *key);
        candidates.into_iter().map(|(_, candidate)| candidate).collect()
    }

    fn images(&self) -> impl Iterator<Item = (&Repository, &Entry<Image>)> {
        self.repositories
            .iter()
            .flat_map(|(repository, records)| records.live().map(move |(_, entry)| (repository, entry)))
    }

    /// The size of each blob, and the number of images that have it. The repositories of a directory share their blobs.
    fn blobs(&self) -> BTreeMap<(String, &Digest), (u64, usize)> {
        let mut blobs = BTreeMap::new();
        for (repository, entry) in self.images() {
            for (digest, size) in &entry.value.blobs {
                let (_, users) =
                    blobs.entry((repository.directory(), digest)).or_insert((MIN_FILE_BYTES.max(*size), 0));
                *users += 1;
            }
        }
        blobs
    }

    pub fn count(&self) -> usize {
        self.images().count()
    }

    pub fn total(&self) -> Room {
        Room { bytes: self.blobs().values().map(|(size, _)| size).sum(), images: self.count() }
    }

    /// The change that frees `shortage`; none if all candidates together are too few. Blobs for which `is_awaited`
    /// holds outlive their images, since a push has found them and won't upload them.
    pub fn evict(
        &self,
        uses: &Uses,
        shortage: Room,
        is_awaited: impl Fn(&Repository, &Digest) -> bool,
        now: i64,
    ) -> Option<Catalog> {
        let mut blobs = self.blobs();
        let mut missing = shortage;
        let mut change = Catalog::default();
        let mut candidates = self.candidates(uses).into_iter();

        while missing != Room::default() {
            let Candidate { repository, digest, entry } = candidates.next()?;
            let mut freed = Image::default();
            for blob in entry.value.blobs.keys() {
                let (size, users) = blobs.get_mut(&(repository.directory(), blob))?;
                *users -= 1;
                if *users == 0 && !is_awaited(repository, blob) {
                    freed.blobs.insert(blob.clone(), *size);
                    missing.bytes = missing.bytes.saturating_sub(*size);
                }
            }

            missing.images = missing.images.saturating_sub(1);
            let records = change.repositories.entry(repository.clone()).or_default();
            records.images.insert(digest.clone(), Entry { value: freed, ..entry.removal(now) });
        }
        Some(change)
    }

    /// What remains when all candidates have gone.
    pub fn kept(&self, uses: &Uses) -> Room {
        let mut blobs = self.blobs();
        let candidates = self.candidates(uses);
        for Candidate { repository, entry, .. } in &candidates {
            for blob in entry.value.blobs.keys() {
                blobs.entry((repository.directory(), blob)).and_modify(|(_, users)| *users -= 1);
            }
        }
        let bytes = blobs.values().filter(|(_, users)| *users > 0).map(|(size, _)| size).sum();
        Room { bytes, images: self.count() - candidates.len() }
    }

    /// The bytes that only the last pushed image has.
    pub fn last_growth(&self) -> u64 {
        let Some((repository, entry)) = self.images().max_by_key(|(_, entry)| entry.push_order()) else {
            return 0;
        };
        let blobs = self.blobs();
        let parts = entry.value.blobs.keys().filter_map(|blob| blobs.get(&(repository.directory(), blob)));
        parts.filter(|(_, users)| *users == 1).map(|(size, _)| size).sum()
    }
}
