//! Deletes the entries of the trash that have expired, or whose disk needs their space.
//!
//! The age of an entry is time that the agent has measured on its monotonic clock. So neither a jump of the wall clock,
//! nor a start with a wrong one, nor an outage makes it expire.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;

use locking::lock;
use model::{Moment, Timestamp};
use serving::clock;

use super::{LOCK, Trash, TrashEntry, read_record};
use crate::config::MinFreeDisk;
use crate::logic::stopwatch::Stopwatch;
use crate::service::disk::{is_short_of_space, measure};

const SWEEP_INTERVAL: Duration = Duration::from_secs(2);
/// How long an assigned entry waits for its CREATE, whatever the retention and the free space are.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
/// How long a named volume stays although the disk is short of space, so that a mistaken deletion can be undone.
pub(super) const MIN_RETENTION: Duration = Duration::from_secs(15 * 60);
/// How often the age of an entry is stored. A restart loses what was counted since.
const SAVE_INTERVAL: Duration = Duration::from_secs(3600);
/// Maximum size of one entry, and of all entries, that stay although the disk is short of space.
const MAX_SPARED_ENTRY: u64 = 1 << 20;
const MAX_SPARED_TOTAL: u64 = 16 << 20;
/// The free space that the trash leaves if `--min_free_disk` is off.
const DEFAULT_MIN_FREE: MinFreeDisk = MinFreeDisk { percent: Some(5.0), bytes: Some(1 << 30) };

/// The time since an entry was destroyed, and since it was assigned.
#[derive(Clone, Copy)]
pub(super) struct Ages {
    destroyed: Stopwatch,
    assigned: Stopwatch,
}

impl TrashEntry {
    /// Continues the entry's stopwatches from the last sweep, or else from the ages in its record.
    fn ages(&self, now: Moment, previous: Option<&Ages>) -> Ages {
        let resume =
            |running, date, age| Stopwatch::resume(now, running, Timestamp::from_secs_f64(date), age);
        Ages {
            destroyed: resume(previous.map(|ages| ages.destroyed), self.destroyed, self.age),
            assigned: resume(previous.map(|ages| ages.assigned), self.assigned_at, self.assigned_age),
        }
    }

    /// Whether this is the same entry as `earlier`, and hasn't been assigned since.
    fn is_same_assignment(&self, earlier: &TrashEntry) -> bool {
        self.id == earlier.id && self.assigned_at.total_cmp(&earlier.assigned_at).is_eq()
    }
}

impl Trash {
    /// Deletes expired entries, and the oldest ones while their disk is short of space. Those that are being restored stay.
    pub(super) fn sweep(
        &self,
        now: Moment,
        ages: &mut BTreeMap<String, Ages>,
        retention: Duration,
        is_short: impl Fn(&Path) -> bool,
    ) {
        let mut spared = Spared::default();
        let previous_ages = std::mem::take(ages);
        for entry in self.read_records().into_iter().filter(|entry| !entry.is_kept || entry.is_restored) {
            let entry_ages = entry.ages(now, previous_ages.get(&entry.id));
            ages.insert(entry.id.clone(), entry_ages);

            let age = entry_ages.destroyed.age(now);
            let is_fresh = entry.is_named && age < MIN_RETENTION;
            // No restore is pending. An entry that was never assigned counts as assigned at the epoch.
            let is_idle = entry_ages.assigned.age(now) >= RESTORE_TIMEOUT;
            let why = if is_idle && age >= retention {
                "--volume_trash_retention has expired"
            } else if is_idle
                && !is_fresh
                && entry.path.exists()
                && is_short(&entry.path)
                && !spared.admits(&entry.path)
            {
                "its disk is short of space"
            } else {
                if entry.age.is_none_or(|stored| age.as_secs_f64() >= stored + SAVE_INTERVAL.as_secs_f64()) {
                    self.store_ages(now, &entry, entry_ages);
                }
                continue;
            };

            // Decided under the lock, since an operator may assign the entry at any moment.
            if let Err(error) = self.purge_matching(|current| current.is_same_assignment(&entry), why) {
                tracing::warn!("{}; the agent tries again later", error.chain());
            }
        }
    }

    /// Writes the current ages to an entry's record, unless it was removed or assigned since it was read.
    fn store_ages(&self, now: Moment, entry: &TrashEntry, ages: Ages) {
        let _guard = lock(&LOCK);
        let Some(mut current) =
            read_record(&self.record_file(entry)).filter(|current| current.is_same_assignment(entry))
        else {
            return;
        };
        current.age = Some(ages.destroyed.age(now).as_secs_f64());
        current.assigned_age = Some(ages.assigned.age(now).as_secs_f64());
        if let Err(error) = self.store(&current) {
            tracing::debug!("a restart will keep a volume in the trash for longer: {}", error.chain());
        }
    }

    /// Sweeps periodically, until the future is dropped.
    pub(crate) async fn run(self, retention: Duration, min_free: MinFreeDisk) -> Infallible {
        let limit = if min_free.is_off() { DEFAULT_MIN_FREE } else { min_free };
        let mut ages = BTreeMap::new();
        loop {
            tokio::time::sleep(SWEEP_INTERVAL).await;
            let trash = self.clone();
            let sweep = move || {
                trash.sweep(clock::now(), &mut ages, retention, |path| is_short_of_space(limit, path));
                ages
            };
            ages = background::run_blocking(sweep).await;
        }
    }
}

/// The small entries that a sweep keeps on a full disk, because deleting them would free next to nothing.
#[derive(Default)]
struct Spared {
    bytes: u64,
}

impl Spared {
    /// Whether an entry is small enough to keep. If so, its size counts towards the total.
    fn admits(&mut self, data: &Path) -> bool {
        let size = measure(data)
            .ok()
            .filter(|size| *size <= MAX_SPARED_ENTRY && self.bytes + size <= MAX_SPARED_TOTAL);
        self.bytes += size.unwrap_or_default();
        size.is_some()
    }
}
