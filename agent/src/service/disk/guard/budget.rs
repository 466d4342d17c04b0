//! Decides whether a team uses too much of an agent's disk, and what is stopped for it. Does no I/O.
//!
//! The kept files of a stopped service stay until a person discards them. So that the team's other workloads aren't
//! stopped next, these may then grow by half the quota, after a second such stop by a quarter, and so on.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use model::ContainerId;
use wire::link::TeamDiskQuota;

/// Growth of a sandbox or volume that stops no task, so that a few log lines don't make one an offender.
pub(super) const TOLERANCE: u64 = 1 << 20;
/// Spare space below which a team may take only half of what is left.
pub(super) const SCARCE: u64 = 4 << 30;
/// Number of offenders from which no volume counts as quiet, since each has passed the limit further.
const MAX_OFFENDERS: usize = 3;

/// A measured sandbox or volume.
pub(super) struct Item {
    pub(super) directory: PathBuf,
    pub(super) bytes: u64,
    /// The running containers that can write there.
    pub(super) writers: Vec<ContainerId>,
    /// Whether it is the sandbox of a finished task, which garbage collection may delete early.
    pub(super) is_garbage: bool,
    pub(super) is_kept_root: bool,
}

/// A file system, in bytes.
#[derive(Clone, Copy, Debug)]
pub(in super::super) struct Space {
    pub(in super::super) total: u64,
    /// Free space above `--min_free_disk`.
    pub(in super::super) spare: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Limit {
    /// The team's quota for all agents.
    Quota { limit: u64, used_elsewhere: u64 },
    /// The team's share of a disk that is nearly full.
    Share(u64),
}

impl Limit {
    fn on_this_agent(self) -> u64 {
        match self {
            Limit::Quota { limit, used_elsewhere } => limit.saturating_sub(used_elsewhere),
            Limit::Share(bytes) => bytes,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Verdict {
    /// Bytes without garbage.
    pub(super) used: u64,
    /// The part of `used` that stops no other workload, on any agent.
    pub(super) excused: u64,
    /// Bytes that the team may still write; none without a limit.
    pub(super) room: Option<u64>,
    /// The limit that `used` exceeds.
    pub(super) exceeded: Option<Limit>,
    /// While the limit is exceeded, the items that haven't caused it.
    pub(super) quiet: BTreeSet<PathBuf>,
    /// Garbage to delete.
    pub(super) collect: Vec<PathBuf>,
    pub(super) stop: Vec<ContainerId>,
}

#[derive(Default)]
pub(super) struct Budget {
    /// The size of each item when the team was last within its limit, or its last offender was stopped.
    marks: Option<BTreeMap<PathBuf, u64>>,
    /// The team's lowest usage since space became scarce. Only growth counts, so a large, quiet database is safe.
    baseline: Option<u64>,
    /// The items that have grown beyond the limit since the team was last within it.
    offenders: BTreeSet<PathBuf>,
    /// How far the team may exceed its limit for the kept roots among them.
    excused: u64,
    has_quota: bool,
}

impl Budget {
    /// Compares a team's usage with the lower of its quota and its share of the disk. If the team has grown beyond that,
    /// garbage is deleted; if it exceeds the limit even without garbage, the writers of the item that grew most are stopped.
    ///
    /// Garbage is in `items` oldest first. `space` is none if `--min_free_disk` is off.
    pub(super) fn judge(&mut self, items: &[Item], quota: TeamDiskQuota, space: Option<Space>) -> Verdict {
        let mut total: u64 = items.iter().map(|item| item.bytes).sum();
        let used: u64 = items.iter().filter(|item| !item.is_garbage).map(|item| item.bytes).sum();

        let quota = quota.limit.map(|limit| Limit::Quota { limit, used_elsewhere: quota.used_elsewhere });
        let limit = quota
            .into_iter()
            .chain(self.share(total, space))
            .min_by_key(|candidate| candidate.on_this_agent());
        let allowed = limit.map_or(u64::MAX, Limit::on_this_agent);
        let exceeded = if used > allowed { limit } else { None };
        let mut verdict = Verdict { used, exceeded, ..Verdict::default() };

        let offender = if total > allowed { self.find_offender(items) } else { None };
        // A restart of the agent forgets the offenders. A root with over half the quota must have been one.
        if !std::mem::replace(&mut self.has_quota, quota.is_some())
            && let Some(exceeded @ Limit::Quota { limit, .. }) = exceeded
            && let Some(root) = items.iter().find(|item| item.is_kept_root && item.bytes > limit / 2)
        {
            self.add_offender(root, used, exceeded, space);
        }
        // The marks stay while the team is over its limit without an offender, so that slow growth adds up.
        if total <= allowed || offender.is_some() || self.marks.is_none() {
            self.marks = Some(items.iter().map(|item| (item.directory.clone(), item.bytes)).collect());
        }

        if let Some(offender) = offender {
            // Small sandboxes stay if deleting them doesn't help: their logs show why tasks have failed.
            let goal = allowed.max(used + TOLERANCE);
            for item in garbage_in_deletion_order(items) {
                if total <= goal {
                    break;
                }
                total -= item.bytes;
                verdict.collect.push(item.directory.clone());
            }
            if let Some(exceeded) = exceeded
                && (used - self.excused_of(items) > allowed || self.offenders.contains(&offender.directory))
            {
                verdict.stop.clone_from(&offender.writers);
                self.add_offender(offender, used, exceeded, space);
            }
        }

        if exceeded.is_some() {
            verdict.quiet = self.separate_quiet_items(items);
            verdict.excused = self.excused_of(items);
        } else {
            self.offenders.clear();
        }
        if limit.is_some() {
            verdict.room = Some(allowed.saturating_sub(total));
        }
        verdict
    }

    fn add_offender(&mut self, item: &Item, used: u64, exceeded: Limit, space: Option<Space>) {
        self.offenders.insert(item.directory.clone());
        if item.is_kept_root {
            let base = match exceeded {
                Limit::Quota { limit, .. } => limit,
                Limit::Share(_) => space.map_or(0, |space| space.spare),
            };
            self.excused = used - exceeded.on_this_agent() + (base >> self.offenders.len().min(63));
        }
    }

    /// No more is excused than the offending roots still hold.
    fn excused_of(&self, items: &[Item]) -> u64 {
        let roots = items.iter().filter(|item| item.is_kept_root && self.offenders.contains(&item.directory));
        self.excused.min(roots.map(|item| item.bytes).sum())
    }

    /// Forgets the offenders that are gone or garbage, and returns the other items. With too many offenders none is quiet.
    fn separate_quiet_items(&mut self, items: &[Item]) -> BTreeSet<PathBuf> {
        let directories = items.iter().filter(|item| !item.is_garbage).map(|item| item.directory.clone());
        let (offenders, quiet) = directories.partition(|directory| self.offenders.contains(directory));
        self.offenders = offenders;
        if self.offenders.len() < MAX_OFFENDERS { quiet } else { BTreeSet::new() }
    }

    /// The team's limit while disk space is scarce: its baseline plus half of the space that is left for growth.
    fn share(&mut self, total: u64, space: Option<Space>) -> Option<Limit> {
        let previous_baseline = self.baseline.take();
        let space = space.filter(|space| space.spare < SCARCE)?;
        let baseline = *self.baseline.insert(previous_baseline.unwrap_or(total).min(total));
        // The minimum protects a team that grows slowly on a disk that others have filled.
        let growth = ((total - baseline + space.spare) / 2).max(space.total.min(SCARCE) / 16);
        Some(Limit::Share(baseline + growth))
    }

    /// The item that has grown most, if the items together have grown beyond the tolerance.
    fn find_offender<'a>(&self, items: &'a [Item]) -> Option<&'a Item> {
        let marks = self.marks.as_ref()?;
        let growth =
            |item: &Item| item.bytes.saturating_sub(marks.get(&item.directory).copied().unwrap_or(0));
        if items.iter().map(growth).sum::<u64>() <= TOLERANCE {
            return None;
        }
        items.iter().max_by_key(|item| growth(item))
    }
}

/// The large sandboxes among the garbage, then the small ones; each oldest first.
fn garbage_in_deletion_order(items: &[Item]) -> impl Iterator<Item = &Item> {
    let large = items.iter().filter(|item| item.is_garbage && item.bytes > TOLERANCE);
    let small = items.iter().filter(|item| item.is_garbage && item.bytes <= TOLERANCE);
    large.chain(small)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1 << 20;

    /// Items by name and size in MB. Names that start with `old` are garbage, and those with `root` kept roots.
    fn items(sizes: &[(&str, u64)]) -> Vec<Item> {
        let item = |&(name, size): &(&str, u64)| Item {
            directory: name.into(),
            bytes: size * MB,
            writers: vec![ContainerId::new(name)],
            is_garbage: name.starts_with("old"),
            is_kept_root: name.starts_with("root"),
        };
        sizes.iter().map(item).collect()
    }

    #[test]
    fn garbage_goes_first_and_then_only_the_task_that_grew() {
        let quota = TeamDiskQuota { limit: Some(150 * MB), used_elsewhere: 50 * MB };
        let mut budget = Budget::default();
        let mut judge = |sizes: &[(&str, u64)]| budget.judge(&items(sizes), quota, None);
        assert_eq!(judge(&[("db", 60), ("old log", 1), ("older", 14), ("old", 20)]).room, Some(5 * MB));
        let verdict = judge(&[("db", 60), ("old log", 1), ("older", 14), ("old", 20), ("noisy", 15)]);
        assert!(verdict.collect == [PathBuf::from("older")] && verdict.stop.is_empty(), "{verdict:?}");
        assert_eq!(judge(&[("db", 62), ("noisy", 45)]).stop, [ContainerId::new("noisy")]);
        let verdict = judge(&[("db", 62), ("noisy", 45)]);
        assert!(verdict.exceeded.is_some() && verdict.stop.is_empty(), "{verdict:?}");
        assert_eq!(verdict.quiet, BTreeSet::from(["db".into()]));
    }

    const QUOTA: TeamDiskQuota = TeamDiskQuota { limit: Some(100 * MB), used_elsewhere: 0 };

    #[test]
    fn kept_files_stop_only_their_service_and_the_team_stays_bounded() {
        let mut budget = Budget::default();
        let mut judge = |db, first, second| {
            budget.judge(&items(&[("db", db), ("root 1", first), ("root 2", second)]), QUOTA, None)
        };
        judge(10, 0, 0);

        assert_eq!(judge(10, 120, 0).stop, [ContainerId::new("root 1")]);
        let verdict = judge(30, 120, 0);
        assert!(verdict.stop.is_empty() && verdict.exceeded.is_some(), "{verdict:?}");
        assert!(
            verdict.quiet.contains(&PathBuf::from("db")) && !verdict.quiet.contains(&PathBuf::from("root 1"))
        );
        assert_eq!(verdict.used - verdict.excused, 70 * MB, "what other agents count");

        assert_eq!(judge(30, 120, 32).stop, [ContainerId::new("root 2")]);
        assert_eq!(judge(55, 120, 32).stop, []);
        assert_eq!(judge(58, 120, 32).stop, [ContainerId::new("db")]);
    }

    #[test]
    fn a_full_volume_excuses_nothing() {
        let mut budget = Budget::default();
        let mut judge = |db, uploads| budget.judge(&items(&[("db", db), ("uploads", uploads)]), QUOTA, None);
        judge(10, 0);

        assert_eq!(judge(10, 95).stop, [ContainerId::new("uploads")]);
        assert_eq!(judge(12, 95).stop, [ContainerId::new("db")]);
    }

    #[test]
    fn kept_files_stay_excused_after_a_restart_of_the_agent() {
        let mut budget = Budget::default();
        budget.judge(&items(&[("db", 10), ("root", 95)]), TeamDiskQuota::default(), None);
        let mut judge = |db, root| budget.judge(&items(&[("db", db), ("root", root)]), QUOTA, None);
        judge(10, 95);

        assert_eq!(judge(20, 95).stop, []);
        assert_eq!(judge(20, 97).stop, [ContainerId::new("root")]);
    }

    #[test]
    fn a_team_takes_half_of_what_is_left_of_a_scarce_disk() {
        let judge = |budget: &mut Budget, size, spare: u64| {
            let space = Space { total: 100_000 * MB, spare: spare * MB };
            budget.judge(&items(&[("db", size)]), TeamDiskQuota::default(), Some(space))
        };
        let mut noisy = Budget::default();
        assert_eq!(judge(&mut noisy, 10, 9000).room, None);
        assert_eq!(judge(&mut noisy, 5000, 4000).room, Some(2000 * MB));
        assert_eq!(judge(&mut noisy, 7100, 1900).stop.len(), 1);
        assert_eq!(judge(&mut noisy, 7100, 9000).exceeded, None);
        let mut quiet = Budget::default();
        judge(&mut quiet, 80_000, 4000);
        assert_eq!(judge(&mut quiet, 80_100, 0).exceeded, None);
    }
}
