//! Garbage collection: removes names that were not used for long, and layers and documents that nothing needs.
//!
//! It never removes what a starting container needs: a pull holds a lease (a shared lock) of every layer from before
//! the layer is visible until the image's handle is dropped, and the record of a root file system is written before
//! that. Both work across processes, and a lock is released when its process exits.

use std::collections::BTreeSet;
use std::time::Duration;

use super::StoreState;
use super::collect::{self, GcCandidate, GcInput, GcPlan, GcTarget};
use super::error::StoreError;
use super::layers::{self, LayerRecord};
use super::{ImageRecord, blobs, files, partial};
use crate::digest::Digest;
use crate::reference::ImageName;

/// Minimum age of partial blobs that are removed; pulls may still resume younger ones.
const MIN_PARTIAL_AGE: Duration = Duration::from_secs(86_400);

/// The names that pruning removes. The default keeps every name.
#[derive(Debug, Clone, Default)]
pub struct PrunePolicy {
    /// Remove names that were last used at least this long ago; zero removes all that aren't in use.
    pub unused_for: Option<Duration>,
    /// The share of the file system (0 to 1) that should be free: the least recently used names are removed until it
    /// is. Mesos: `image_disk_headroom`, which removes everything unused at once.
    pub headroom: Option<f64>,
    /// Bytes to free in any case, from cached blobs and then from the least recently used names.
    pub bytes: u64,
    /// Names to keep, besides pinned ones. One with a digest also keeps the tags of that image. Mesos: `excluded_images`.
    pub keep: Vec<ImageName>,
    /// Keep the images from local files, which may be gone by now.
    pub keeps_local: bool,
    /// Keep all names but these.
    pub only: Option<Vec<ImageName>>,
    /// Only report what would be removed.
    pub dry_run: bool,
}

impl PrunePolicy {
    /// Whether the record is exempt from pruning, whatever its age.
    fn keeps(&self, record: &ImageRecord) -> bool {
        let Some(name) = record.image_name() else { return record.pinned || self.only.is_some() };
        let matches = |listed: &ImageName| match (listed, &name) {
            (ImageName::Registry(listed), ImageName::Registry(stored)) if listed.same_repository(stored) => {
                let digest = listed.digest.as_ref();
                listed == stored || digest == Some(&record.top) || digest == Some(&record.manifest)
            }
            (ImageName::Registry(_), _) | (_, ImageName::Registry(_)) => false,
            _ => listed.to_string() == record.name,
        };
        record.pinned
            || (self.keeps_local && !matches!(name, ImageName::Registry(_)))
            || self.keep.iter().any(matches)
            || self.only.as_ref().is_some_and(|only| !only.iter().any(matches))
    }
}

/// The result of pruning, or of a dry run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PruneReport {
    /// Names removed, least recently used first.
    pub names: Vec<String>,
    /// Names that match the policy but are in use.
    pub in_use: Vec<String>,
    pub layers: usize,
    /// Bytes of files in them.
    pub bytes: u64,
    /// Bytes of partial blobs, and of cached blobs that were evicted to free space.
    pub partial_bytes: u64,
}

impl StoreState {
    pub(super) fn prune(&self, policy: &PrunePolicy) -> Result<PruneReport, StoreError> {
        let locked = self.root.lock()?;
        let records = self.image_records()?;

        let headroom_deficit = self.bytes_to_free(policy.headroom)?;
        // Cached blobs go first: no task on this host needs them.
        let spared = self.layers_for_peers(&records, policy)?;
        let evicted = self.evict_blobs(headroom_deficit.max(policy.bytes), &spared, policy.dry_run)?;
        let mut bytes = headroom_deficit.saturating_sub(evicted);

        let input = self.gc_input(&records, policy)?;
        let unused_for = policy.unused_for.map(|time| time.as_secs());
        let now = ImageRecord::now();
        if policy.bytes > evicted {
            // Layers without a name don't count: a pull that has failed for lack of space needs them again.
            let orphan_bytes = collect::choose(&input, GcTarget::default(), now).bytes;
            bytes = bytes.max(orphan_bytes.saturating_add(policy.bytes - evicted));
        }
        let plan = collect::choose(&input, GcTarget { unused_for, bytes }, now);

        // Recent partial blobs go too if space is needed, or if everything unused is to be removed.
        let removes_all = bytes > 0 || unused_for == Some(0);
        let min_age = if removes_all { Duration::ZERO } else { MIN_PARTIAL_AGE };
        let partial_bytes = evicted + partial::sweep(&self.root, min_age, policy.dry_run)?;

        let GcPlan { names, layers, bytes, in_use } = plan;
        if policy.dry_run {
            return Ok(PruneReport { names, in_use, layers: layers.len(), bytes, partial_bytes });
        }

        for name in &names {
            files::remove_file(&self.root.by_name("names", name.as_bytes()))?;
        }

        let removed_names: BTreeSet<&String> = names.iter().collect();
        // Names last used in the future, because the clock was wrong: they are marked as used now, so that they age
        // like all others.
        for candidate in &input.names {
            if candidate.used_at > now && !removed_names.contains(&candidate.name) {
                self.touch(&candidate.name);
            }
        }

        let kept_records: Vec<ImageRecord> =
            records.into_iter().filter(|record| !removed_names.contains(&record.name)).collect();
        let needed = self.needed(&kept_records)?;
        let (removed, moved) = self.sweep(&needed)?;
        drop(locked);

        for layer in &moved {
            layers::remove(layer)?;
        }

        if !names.is_empty() || removed.layers > 0 {
            tracing::info!(
                names = names.len(),
                layers = removed.layers,
                bytes = removed.bytes,
                "images pruned"
            );
        }
        Ok(PruneReport { names, in_use, layers: removed.layers, bytes: removed.bytes, partial_bytes })
    }

    /// The layers whose blobs stay. A kept image may have no other source for peers, as after its token has expired, so
    /// its blobs go only when space is needed, and not for the headroom.
    fn layers_for_peers(
        &self,
        records: &[ImageRecord],
        policy: &PrunePolicy,
    ) -> Result<BTreeSet<Digest>, StoreError> {
        let mut layers = BTreeSet::new();
        if policy.bytes == 0 {
            for record in records.iter().filter(|record| policy.keeps(record)) {
                layers.extend(self.diff_ids(record)?);
            }
        }
        Ok(layers)
    }

    /// Collects the names and layers in the store, and which layers are in use.
    fn gc_input(&self, records: &[ImageRecord], policy: &PrunePolicy) -> Result<GcInput, StoreError> {
        let mut input = GcInput::default();
        for record in records {
            input.names.push(GcCandidate {
                name: record.name.clone(),
                used_at: self.used_at(record),
                kept: policy.keeps(record),
                layers: self.diff_ids(record)?,
            });
        }

        input.uses =
            self.snapshots()?.into_iter().map(|record| record.layers.into_iter().collect()).collect();
        let mut leased = BTreeSet::<Digest>::new();
        for diff_id in self.root.digests("layers")? {
            let dir = self.root.by_digest("layers", &diff_id);
            if layers::try_lock_unused(&dir)?.is_none() {
                leased.insert(diff_id.clone());
            }
            let record = LayerRecord::read(&dir)?;
            input
                .layers
                .insert(diff_id, record.map_or(0, |record| record.unpacked.bytes) + blobs::bytes_in(&dir));
        }
        input.uses.push(leased);
        Ok(input)
    }

    /// Bytes to free for the headroom.
    fn bytes_to_free(&self, headroom: Option<f64>) -> Result<u64, StoreError> {
        let Some(headroom) = headroom else { return Ok(0) };
        let space = self.space()?;
        Ok(blocks_to_free(space.f_blocks, space.f_bavail, headroom).saturating_mul(space.f_frsize))
    }

    pub(crate) fn space(&self) -> Result<rustix::fs::StatVfs, StoreError> {
        let path = self.root.path();
        rustix::fs::statvfs(path).map_err(|e| StoreError::io("measure the file system of", path, e))
    }

    /// Protects a name from pruning, or removes that protection.
    pub(super) fn pin(&self, name: &ImageName, pinned: bool) -> Result<(), StoreError> {
        let _locked = self.root.lock()?;
        let name = name.to_string();
        let record = self.read_image_record(&name)?.ok_or(StoreError::NotFound { name })?;
        self.write_image_record(&ImageRecord { pinned, ..record })
    }
}

/// Blocks to free. Counted in thousandths, to avoid rounding errors of floating point numbers.
fn blocks_to_free(blocks: u64, available: u64, headroom: f64) -> u64 {
    // Rounds the headroom up to whole thousandths.
    let thousandths = (0..=1000u64).find(|n| *n as f64 >= headroom * 1000.0).unwrap_or(1000);
    let required_free = u128::from(blocks) * u128::from(thousandths) / 1000;
    u64::try_from(required_free).unwrap_or(u64::MAX).saturating_sub(available)
}

#[cfg(test)]
mod tests {
    use super::blocks_to_free;

    #[test]
    fn headroom_is_a_share_of_the_whole_file_system() {
        assert_eq!(blocks_to_free(1000, 200, 0.1), 0);
        assert_eq!(blocks_to_free(1000, 200, 0.25), 50);
        assert_eq!(blocks_to_free(1000, 0, 7.0), 1000);
        assert_eq!(blocks_to_free(1000, 0, -1.0), 0);
        assert_eq!(blocks_to_free(1000, 0, f64::NAN), 1000);
        assert_eq!(blocks_to_free(u64::MAX, 0, 1.0), u64::MAX);
    }
}
