//! What is left for users to decide after a restore.

use std::collections::BTreeSet;

use api::PathId;
use model::Moment;
use model::problems::{Problem, ProblemKind, Subject};

use super::explanation::instances;
use crate::logic::state::{Phase, View};
use crate::logic::survivors::RestorePause;

impl View {
    pub(super) fn restore_problems(&self, _: Moment) -> Vec<Problem> {
        let adopted = self.instances.iter().filter(|(_, instance)| instance.record.adopted);
        let mut affected: BTreeSet<&PathId> = adopted.map(|(id, _)| &id.app).collect();
        affected.extend(self.survivors.holds.keys().chain(self.survivors.tasks.keys()));

        let (known, unknown): (Vec<_>, Vec<_>) = affected.into_iter().partition(|id| self.apps.contains(*id));
        known.into_iter().chain(unknown).filter_map(|id| self.restore_problem(id)).collect()
    }

    /// Whether the restore keeps an app from launching instances.
    pub(super) fn is_held(&self, id: &PathId) -> bool {
        self.survivors.holds.contains(id) || self.survivors.tasks.contains(id)
    }

    /// The number of an app's instances that are newer than the restored backup, and may run another definition than the
    /// stored one. Those that a deployment replaces count only with `includes_replaced`.
    pub fn count_unrecognized(&self, id: &PathId, includes_replaced: bool) -> u32 {
        let Some((app, goal)) = self.run_spec(id) else { return 0 };
        let records = self.instances_of(id).map(|(_, instance)| &instance.record);
        let unrecognized = records.filter(|record| {
            let stays = app.record.any_config || record.config == goal.config;
            record.adopted && !record.is_recognized && !record.is_stopping() && (stays || includes_replaced)
        });
        u32::try_from(unrecognized.count()).unwrap_or(u32::MAX).saturating_add(self.survivors.count(id))
    }

    /// The number of an app's instances, if it keeps more than its goal has because some are adopted.
    fn count_with_surplus(&self, id: &PathId) -> Option<u32> {
        let (app, goal) = self.run_spec(id)?;
        let live = || self.instances_of(id).filter(|(_, instance)| !instance.record.is_stopping());
        if app.record.rollout.is_some() || !live().any(|(_, instance)| instance.record.adopted) {
            return None;
        }
        let staying = live().filter(|(_, instance)| instance.phase == Phase::Running && !instance.is_leaving);
        let count = u32::try_from(staying.count()).ok()?;
        (count > goal.count.number()?).then_some(count)
    }

    /// The first that applies: the app is held, has unmanaged survivors, has adopted instances that may run another
    /// definition, or was scaled up after the backup.
    pub(super) fn restore_problem(&self, id: &PathId) -> Option<Problem> {
        let subject = Subject::new("app", id);
        let problem = if let Some(hold) = self.survivors.holds.get(id) {
            self.run_spec(id).filter(|(_, goal)| goal.count.number() != Some(0))?;
            Problem::critical(ProblemKind::AppHeld, subject, hold.cause(), RestorePause::remedy(id))
        } else if let Some(task) = self.survivors.tasks.get(id).and_then(|tasks| tasks.keys().next()) {
            let counted = instances(self.survivors.count(id), "runs", "run");
            let cause = format!("{counted} unmanaged, because the restored backup lacks its definition");
            let remedy = format!(
                "deploy it again with `tepui apply` or `tepui app create`, or stop it with `tepui task kill {task}`"
            );
            Problem::warning(ProblemKind::UnknownTasks, subject, cause, remedy)
        } else if let count @ 1.. = self.count_unrecognized(id, true) {
            let counted = instances(count, "is", "are");
            let cause = format!("{counted} newer than the restored backup, and may have another definition");
            let remedy =
                format!("deploy the latest definition or, if it is unchanged, run `tepui app restart {id}`");
            Problem::warning(ProblemKind::InstancesAdopted, subject, cause, remedy)
        } else {
            let count = self.count_with_surplus(id)?;
            let cause =
                format!("{}, which is more than in the restored backup", instances(count, "runs", "run"));
            let remedy = format!("deploy the latest definition, or run `tepui app scale {id} {count}`");
            Problem::warning(ProblemKind::InstancesAdopted, subject, cause, remedy)
        };
        Some(problem.owned_by(id.as_str()))
    }
}
