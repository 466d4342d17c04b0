//! Which backups, and which maintenance of repositories, are due. Times are seconds on the wall clock.

use std::collections::BTreeSet;

use model::volumes::operations::Phase;
use model::volumes::transfers::{Step, VolumeRef};
use model::volumes::{Origin, VolumeRecord};

use super::VolumeTable;
use super::entries::BackupEntry;
use super::sources::BackupSource;

const MAINTENANCE_INTERVAL: u64 = 86_400;

impl VolumeTable {
    /// The sources whose scheduled backup is due, the one that has waited longest first.
    pub fn due_backups<'a>(&self, sources: &'a [BackupSource], now: u64) -> Vec<&'a BackupSource> {
        let timed = sources.iter().filter_map(|source| Some((self.due_time(source, now)?, source)));
        let mut waiting: Vec<_> = timed.filter(|(due, _)| *due <= now).collect();
        waiting.sort_by_key(|(due, _)| *due);
        let mut due = waiting.into_iter().map(|(_, source)| source).collect();
        self.retain_whole_sets(&mut due, sources);
        due
    }

    /// When the next scheduled backup of a source is due; `None` without a schedule.
    pub(super) fn due_time(&self, source: &BackupSource, now: u64) -> Option<u64> {
        let every = source.member.schedule?.every_secs;
        // A volume that has come into use is due at once, so that the target shows it as a live one.
        let history = self.history(&source.member);
        let history = history.filter(|last| !last.was_idle || source.member.is_idle || last.failures > 0);
        // Without a history, the time 0 makes it due first.
        Some(history.map_or(0, |history| history.due(now, every)))
    }

    /// Drops the sources whose set is only partly restored. Their backup would pass for a complete set, and `latest` would
    /// then mix two moments.
    fn retain_whole_sets(&self, due: &mut Vec<&BackupSource>, sources: &[BackupSource]) {
        let operations: Vec<_> = self.operations().filter(|operation| operation.is_running()).collect();
        let absent = self.absent_volumes(sources);
        if operations.is_empty() && absent.is_empty() {
            return;
        }

        // New copies are put in place one by one, and get their workloads only with the switch.
        let is_switching = |source: &&BackupSource| {
            operations.iter().any(|operation| {
                (Phase::Install..=Phase::Switch).contains(&operation.phase)
                    && operation.concerns(&source.member.volume.name)
            })
        };

        due.retain(|source| {
            let set = source.tied_sources(sources);
            // Data that is being written must not go without backups for a restore that may never come.
            let is_idle = set.iter().all(|tied| !tied.is_in_use);
            let is_awaited = |record: &&VolumeRecord| {
                set.iter().all(|tied| tied.member.volume.name != record.path)
                    && record
                        .tied_workloads()
                        .any(|workload| set.iter().any(|tied| tied.users.contains(workload)))
                    && (is_idle || operations.iter().any(|operation| operation.concerns(&record.path)))
            };
            !set.iter().any(is_switching) && !absent.iter().any(is_awaited)
        });
    }

    /// The named volumes that have a schedule, but can't be backed up now.
    fn absent_volumes(&self, sources: &[BackupSource]) -> Vec<&VolumeRecord> {
        let present: BTreeSet<_> =
            sources.iter().map(|source| (&source.member.volume.name, &source.member.copy)).collect();
        let is_absent = |record: &&VolumeRecord| {
            record.origin != Origin::PerHost
                && !present.contains(&(&record.path, &record.id))
                && self.schedule_at(&record.path).is_some()
        };
        self.map.all().filter(is_absent).collect()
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

#[cfg(test)]
mod tests {
    use model::volumes::backups::Schedule;
    use model::volumes::operations::{Operation, Part, Plan, Source};
    use model::volumes::{MapContext, Presence, VolumeMap};

    use super::*;

    const DATA: &str = "/shop/data";
    const FILES: &str = "/shop/files";
    const WAL: &str = "/shop/wal";

    fn restore_of_wal(phase: Phase) -> BackupEntry {
        let volume = VolumeRef { role: "shop".to_owned(), name: WAL.to_owned() };
        let source = Source::Backup { from: volume.clone(), id: String::new() };
        let parts = vec![Part { volume, source, old: None, successor: None }];
        BackupEntry::Operation(Box::new(Operation {
            plan: Plan { id: "1".to_owned(), agent_id: String::new(), parts, handover: None },
            host: String::new(),
            author: String::new(),
            phase,
            since: 0,
            step: 0,
            states: Vec::new(),
            stopped: Vec::new(),
            failure: None,
        }))
    }

    /// `containers` mount `DATA`, which shares its workload with the copies of `WAL`.
    fn due_paths(wal: &[Presence], restore: Option<Phase>, containers: u32) -> Vec<String> {
        let record = |path: &str, workload: &str| VolumeRecord {
            path: path.to_owned(),
            workloads: [workload.to_owned()].into(),
            ..VolumeRecord::default()
        };
        let mut records =
            vec![VolumeRecord { containers, ..record(DATA, "/shop/db") }, record(FILES, "/shop/web")];
        for (id, state) in wal.iter().enumerate() {
            records.push(VolumeRecord { id: id.to_string(), state: *state, ..record(WAL, "/shop/db") });
        }
        let mut table =
            VolumeTable { map: VolumeMap::of(records, MapContext::default()), ..VolumeTable::default() };
        let schedule =
            BackupEntry::Schedule { path: "/".to_owned(), schedule: Schedule::default(), since: 0 };
        for entry in restore.map(restore_of_wal).into_iter().chain([schedule]) {
            table.backups.insert(entry.key(), entry);
        }

        let sources = table.sources(std::iter::empty());
        table.due_backups(&sources, 1).iter().map(|source| source.member.volume.name.clone()).collect()
    }

    #[test]
    fn a_set_is_not_due_until_all_of_it_is_restored() {
        assert_eq!(due_paths(&[Presence::Stranded], None, 0), [FILES]);
        assert_eq!(due_paths(&[Presence::Present], Some(Phase::Install), 0), [FILES]);
        assert_eq!(due_paths(&[Presence::Present], Some(Phase::Copy), 0), [DATA, FILES, WAL]);
        assert_eq!(due_paths(&[Presence::Present], Some(Phase::Ended), 0), [DATA, FILES, WAL]);
    }

    #[test]
    fn a_lost_copy_beside_a_present_one_holds_no_backup() {
        assert_eq!(due_paths(&[Presence::Stranded, Presence::Present], None, 0), [DATA, FILES, WAL]);
    }

    #[test]
    fn a_volume_in_use_waits_only_for_a_restore_that_has_begun() {
        assert_eq!(due_paths(&[Presence::Stranded], None, 1), [DATA, FILES]);
        assert_eq!(due_paths(&[Presence::Stranded], Some(Phase::Copy), 1), [FILES]);
    }
}
