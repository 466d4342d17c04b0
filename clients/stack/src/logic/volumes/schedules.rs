//! Makes the backup schedules of a stack's volumes those of its `x-tepui-backup` keys.

use std::time::Duration;

use compose::stack::{Stack, Volume};
use model::time::format_duration;
use model::volumes::backups::{BackupOverview, Schedule};

use crate::logic::planner::findings::Findings;
use crate::logic::planner::losses::LossKind;

#[derive(Debug)]
pub struct ScheduleChange {
    pub path: String,
    old: Option<Schedule>,
    pub new: Option<Schedule>,
}

/// The changes of the backup schedules. A schedule that was set by hand is replaced only by one from the files, and never
/// removed.
pub fn plan(stack: &Stack, overview: &BackupOverview, findings: &mut Findings) -> Vec<ScheduleChange> {
    if overview.target.is_none() {
        report_missing_target(stack, overview, findings);
    }

    let changes = stack.volumes.values().map(|volume| ScheduleChange {
        path: volume.path.clone(),
        old: overview.schedules.get(&volume.path).copied(),
        new: volume.backup,
    });
    changes.filter(|change| change.old.filter(|old| old.is_from_stack) != change.new).collect()
}

/// A new schedule would back up nothing. For those that exist, `tepui status` reports that.
fn report_missing_target(stack: &Stack, overview: &BackupOverview, findings: &mut Findings) {
    let is_new = |volume: &&Volume| volume.backup.is_some() && !overview.schedules.contains_key(&volume.path);
    if let Some(volume) = stack.volumes.values().find(is_new) {
        let why = format!("x-tepui-backup has no effect: {NO_TARGET}");
        findings.add_loss(LossKind::Ignored, "x-tepui-backup", volume.location.problem(why));
    }
}

fn summarize(schedule: Schedule) -> String {
    let Schedule { every_secs, keep, keep_daily, max_pause, .. } = schedule;
    let [every, pause] = [Duration::from_secs(every_secs), max_pause].map(format_duration);
    format!("every {every}, keep {keep}, keep_daily {keep_daily}, max_pause {pause}")
}

impl ScheduleChange {
    pub fn describe(&self) -> String {
        let path = &self.path;
        match (self.old.map(summarize), self.new.map(summarize)) {
            (None, Some(new)) => format!("+ backup schedule {path}: {new}"),
            (Some(old), Some(new)) => format!("~ backup schedule {path}: {old} -> {new}"),
            (_, None) => format!("- backup schedule {path}"),
        }
    }
}

pub const NO_TARGET: &str = "no volume is backed up until an admin runs `tepui volume target set`";

#[cfg(test)]
mod tests {
    use compose::Location;

    use super::*;

    #[test]
    fn only_a_new_schedule_needs_a_target() {
        let schedule = Schedule::default();
        let volume = Volume {
            path: "/a".to_owned(),
            backup: Some(schedule),
            external: false,
            location: Location::default(),
        };
        let stack = Stack { volumes: [("/a".to_owned(), volume)].into(), ..Stack::default() };
        let losses = |overview: &BackupOverview| {
            let mut findings = Findings::default();
            plan(&stack, overview, &mut findings);
            findings.losses.len()
        };

        let mut overview = BackupOverview::default();
        assert_eq!(losses(&overview), 1);
        overview.schedules.insert("/a".to_owned(), schedule);
        assert_eq!(losses(&overview), 0);
    }

    #[test]
    fn only_schedules_from_the_files_are_removed() {
        let manual = Some(Schedule::default());
        let from_stack = Some(Schedule { is_from_stack: true, ..Schedule::default() });
        let signs = [
            (None, from_stack),
            (manual, from_stack),
            (from_stack, None),
            (from_stack, from_stack),
            (manual, None),
        ]
        .map(|(old, backup)| {
            let volume =
                Volume { path: "/a".to_owned(), backup, external: false, location: Location::default() };
            let mut stack = Stack::default();
            stack.volumes.insert("/a".to_owned(), volume);
            let mut known = BackupOverview::default();
            known.schedules.extend(old.map(|old| ("/a".to_owned(), old)));
            plan(&stack, &known, &mut Findings::default()).pop().map(|change| change.describe().remove(0))
        });
        assert_eq!(signs, [Some('+'), Some('~'), Some('-'), None, None]);
    }
}
