//! The manifests, tags and quotas of the registry, and the decision what to collect. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use images::Digest;
use model::cluster_images::Repository;
use serde::{Deserialize, Serialize};

use crate::{DAY, Uses};

/// How long an unused image is kept, and how long the collection pauses after a restore.
const WEEK: i64 = 7 * DAY;
/// How long a removal is remembered. A server that was away for longer brings the entry back.
const REMOVAL_MEMORY: i64 = 30 * DAY;

/// Of two entries with the same key, the greater one wins.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) struct Entry<T> {
    /// The time of the change. It exceeds that of the entry before, whatever the clocks say.
    pub stamp: i64,
    /// When it was removed.
    pub removed: Option<i64>,
    pub value: T,
}

impl<T: Clone> Entry<T> {
    /// A live entry that wins over `previous`, even if the clock is behind its stamp.
    pub fn after(previous: Option<&Entry<T>>, value: T, now: i64) -> Entry<T> {
        Entry { stamp: previous.map_or(now, |previous| now.max(previous.stamp + 1)), removed: None, value }
    }

    /// The tombstone of this entry. It keeps the stamp, so a concurrent push wins.
    pub fn removal(&self, now: i64) -> Entry<T> {
        Entry { removed: Some(now), ..self.clone() }
    }

    pub fn is_live(&self) -> bool {
        self.removed.is_none()
    }
}

/// A manifest or an index.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Image {
    pub media_type: String,
    /// The sizes of all its parts, including itself. After a user's removal, these may be deleted at once.
    pub blobs: BTreeMap<Digest, u64>,
    /// The registry's uptime at its last push.
    #[serde(default)]
    pub uptime: i64,
}

impl Entry<Image> {
    /// Orders images by their last push, even if the wall clock has stepped back.
    pub fn push_order(&self) -> (i64, i64) {
        (self.value.uptime, self.stamp)
    }
}

/// The running time since a restore. Of two, the greater one wins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) struct Pause {
    pub restored: i64,
    pub elapsed: i64,
}

/// The entries of one repository.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Records {
    pub images: BTreeMap<Digest, Entry<Image>>,
    pub tags: BTreeMap<String, Entry<Digest>>,
}

impl Records {
    pub fn live(&self) -> impl Iterator<Item = (&Digest, &Entry<Image>)> {
        self.images.iter().filter(|(_, entry)| entry.is_live())
    }

    pub fn tags_of(&self, digest: &Digest) -> Vec<String> {
        let tags = self.tags.iter().filter(|(_, tag)| tag.is_live() && tag.value == *digest);
        tags.map(|(name, _)| name.clone()).collect()
    }

    /// The image with this tag or digest.
    pub fn find(&self, target: &str) -> Option<(&Digest, &Entry<Image>)> {
        let tagged = self.tags.get(target).filter(|tag| tag.is_live()).map(|tag| tag.value.clone());
        let digest: Digest = tagged.or_else(|| target.parse().ok())?;
        self.images.get_key_value(&digest).filter(|(_, entry)| entry.is_live())
    }
}

/// All entries, or those of one change. It is stored and in backups, so later versions may only add fields.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Catalog {
    pub(crate) repositories: BTreeMap<Repository, Records>,
    /// Bytes by top-level path.
    pub(crate) quotas: BTreeMap<String, Entry<u64>>,
    /// The time of the last restore.
    pub(crate) restored: i64,
    /// The stamp of the newest image in the last backup.
    pub(crate) backed_up: i64,
    /// How long servers have run with this catalog.
    pub(crate) uptime: i64,
    /// A stored catalog may lack it.
    pub(crate) pause: Option<Pause>,
}

fn merge<K: Ord, T: Ord>(entries: &mut BTreeMap<K, Entry<T>>, other: BTreeMap<K, Entry<T>>) {
    for (key, entry) in other {
        if entries.get(&key).is_none_or(|current| *current < entry) {
            entries.insert(key, entry);
        }
    }
}

impl Catalog {
    /// A change with only these entries of one repository.
    pub(crate) fn of(repository: &Repository, records: Records) -> Catalog {
        Catalog { repositories: [(repository.clone(), records)].into(), ..Catalog::default() }
    }

    pub(crate) fn records(&self, repository: &Repository) -> &Records {
        static NONE: Records = Records { images: BTreeMap::new(), tags: BTreeMap::new() };
        self.repositories.get(repository).unwrap_or(&NONE)
    }

    /// Merges another catalog entry by entry, and forgets the removals that are older than `REMOVAL_MEMORY`.
    pub(crate) fn merge(&mut self, other: Catalog, now: i64) {
        self.restored = self.restored.max(other.restored);
        self.backed_up = self.backed_up.max(other.backed_up);
        self.uptime = self.uptime.max(other.uptime);
        self.pause = self.pause.max(other.pause);
        merge(&mut self.quotas, other.quotas);
        for (repository, records) in other.repositories {
            let current = self.repositories.entry(repository).or_default();
            merge(&mut current.images, records.images);
            merge(&mut current.tags, records.tags);
        }
        let is_kept = |removed: Option<i64>| removed.is_none_or(|time| now - time < REMOVAL_MEMORY);
        self.repositories.retain(|_, records| {
            records.images.retain(|_, entry| is_kept(entry.removed));
            records.tags.retain(|_, entry| is_kept(entry.removed));
            *records != Records::default()
        });
    }

    /// The size of the blobs of the live images that `counts` selects.
    pub(crate) fn bytes(&self, counts: impl Fn(&Repository, &Entry<Image>) -> bool) -> u64 {
        // The repositories of a directory share their blobs, so each counts once per directory.
        let mut directories: BTreeMap<String, BTreeMap<&Digest, &u64>> = BTreeMap::new();
        for (repository, records) in &self.repositories {
            let images = records.live().filter(|(_, entry)| counts(repository, entry));
            directories
                .entry(repository.directory())
                .or_default()
                .extend(images.flat_map(|(_, entry)| &entry.value.blobs));
        }
        directories.into_values().flat_map(BTreeMap::into_values).sum()
    }

    /// Whether garbage collection is paused after a restore: the schedulers don't know the versions after their backup.
    pub(crate) fn is_paused(&self, now: i64) -> bool {
        match self.pause {
            Some(pause) if pause.restored == self.restored => pause.elapsed < WEEK,
            _ => self.restored > 0 && now - self.restored < WEEK,
        }
    }

    /// Begins the pause after a restore.
    pub(crate) fn mark_restored(&mut self, now: i64) {
        self.restored = now.max(self.restored + 1);
        self.pause = Some(Pause { restored: self.restored, elapsed: 0 });
    }

    /// The change that removes the images which are old, unused, and without a tag of a living team.
    pub(crate) fn garbage(&self, uses: &Uses, now: i64, is_orphan: impl Fn(&str, i64) -> bool) -> Catalog {
        let mut change = Catalog::default();
        if self.is_paused(now) {
            return change;
        }

        for (repository, records) in &self.repositories {
            let mut removed = Records::default();
            let mut tagged = BTreeSet::new();
            for (name, tag) in records.tags.iter().filter(|(_, tag)| tag.is_live()) {
                if is_orphan(&repository.directory(), tag.stamp) {
                    removed.tags.insert(name.clone(), tag.removal(now));
                } else {
                    tagged.insert(&tag.value);
                }
            }

            let roots = records.live().filter(|&(digest, entry)| {
                // Both clocks must agree: the wall clock may have jumped, and a stored catalog may have no uptime.
                let is_young = now - entry.stamp < WEEK || self.uptime - entry.value.uptime < WEEK;
                is_young || tagged.contains(digest) || uses.has_digest(digest)
            });
            let kept: BTreeSet<&Digest> = roots.flat_map(|(_, entry)| entry.value.blobs.keys()).collect();
            for (digest, entry) in records.live().filter(|&(digest, _)| !kept.contains(digest)) {
                // The tombstone lists no blobs. They expire by their own age, since a push may just have found them.
                removed
                    .images
                    .insert(digest.clone(), Entry { value: Image::default(), ..entry.removal(now) });
            }

            if removed != Records::default() {
                change.repositories.insert(repository.clone(), removed);
            }
        }
        change
    }
}
