//! Which backups, and which maintenance of repositories, are due. Times are seconds on the wall clock.

use model::volumes::transfers::{Step, VolumeRef};

use super::VolumeTable;
use super::entries::BackupEntry;
use super::sources::BackupSource;

const MAINTENANCE_INTERVAL: u64 = 86_400;

impl VolumeTable {
    /// The sources whose scheduled backup is due, the one that has waited longest first.
    pub fn due_backups<'a>(&self, sources: &'a [BackupSource], now: u64) -> Vec<&'a BackupSource> {
        let timed = sources.iter().filter_map(|source| {
            let every = source.member.schedule?.every_secs;
            // A volume that has come into use is due at once, so that the target shows it as a live one.
            let history = self.history(&source.member);
            let history = history.filter(|last| !last.was_idle || source.member.is_idle || last.failures > 0);
            // Without a history, the time 0 makes it due first.
            Some((history.map_or(0, |history| history.due(now, every)), source))
        });
        let mut waiting: Vec<_> = timed.filter(|(due, _)| *due <= now).collect();
        waiting.sort_by_key(|(due, _)| *due);
        waiting.into_iter().map(|(_, source)| source).collect()
    }

    /// A volume of each repository that is due, with its step and the number of its last runs that have failed.
    pub fn due_maintenance(&self, now: u64) -> impl Iterator<Item = (&VolumeRef, Step, u32)> {
        self.entries_of("repository").filter_map(move |entry| {
            let BackupEntry::Repository { volume, history } = entry else { return None };
            if self.is_damaged(volume) {
                // A damaged repository is verified instead of pruned. That reads all data, so failures aren't retried early.
                let is_recent = (history.ended..history.ended + MAINTENANCE_INTERVAL).contains(&now);
                return (!is_recent).then_some((volume, Step::Verify, history.failures));
            }
            (history.due(now, MAINTENANCE_INTERVAL) <= now).then_some((
                volume,
                Step::Maintain,
                history.failures,
            ))
        })
    }
}
