//! Makes the backup schedules of a stack's volumes those of its `x-tepui-backup` keys.

use std::time::Duration;

use compose::stack::Stack;
use model::time::format_duration;
use model::volumes::backups::{BackupOverview, Schedule};

use crate::logic::planner::findings::Findings;

#[derive(Debug)]
pub struct ScheduleChange {
    pub path: String,
    old: Option<Schedule>,
    pub new: Option<Schedule>,
}

/// The changes of the backup schedules. A schedule that was set by hand is replaced only by one from the files, and never
/// removed. `overview` is `None` if the master is too old for backups.
pub fn plan(
    stack: &Stack,
    overview: Option<&BackupOverview>,
    findings: &mut Findings,
) -> Vec<ScheduleChange> {
    let first_location =
        stack.volumes.values().find(|volume| volume.backup.is_some()).map(|volume| &volume.location);
    let Some(overview) = overview else {
        let why = "x-tepui-backup needs a newer master; upgrade the cluster";
        findings.errors.extend(first_location.map(|at| at.problem(why.to_owned())));
        return Vec::new();
    };
    if overview.target.is_none() {
        findings.warnings.extend(first_location.map(|at| at.problem(NO_TARGET.to_owned())));
    }
    let changes = stack.volumes.values().map(|volume| ScheduleChange {
        path: volume.path.clone(),
        old: overview.schedules.get(&volume.path).copied(),
        new: volume.backup,
    });
    changes.filter(|change| change.old.filter(|old| old.is_from_stack) != change.new).collect()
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
    use compose::stack::Volume;

    use super::*;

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
            plan(&stack, Some(&known), &mut Findings::default())
                .pop()
                .map(|change| change.describe().remove(0))
        });
        assert_eq!(signs, [Some('+'), Some('~'), Some('-'), None, None]);
    }
}
