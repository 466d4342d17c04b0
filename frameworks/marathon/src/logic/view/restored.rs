//! What is left for users to decide after a restore.

use api::PathId;
use model::Moment;
use model::problems::{Problem, ProblemKind, Subject};

use super::explanation::instances;
use crate::logic::state::View;
use crate::logic::survivors::Hold;

impl View {
    pub(super) fn restore_problems(&self, _: Moment) -> Vec<Problem> {
        let unknown = self.survivors.tasks.keys().filter(|id| !self.apps.contains(*id));
        self.apps.keys().chain(unknown).filter_map(|id| self.restore_problem(id)).collect()
    }

    /// Whether the restore keeps an app from launching instances.
    pub(super) fn is_held(&self, id: &PathId) -> bool {
        self.survivors.holds.contains(id) || self.survivors.tasks.contains(id)
    }

    /// The first that applies: the app is held, has unmanaged survivors, or has adopted instances.
    pub(super) fn restore_problem(&self, id: &PathId) -> Option<Problem> {
        let subject = Subject::new("app", id);
        let problem = if let Some(hold) = self.survivors.holds.get(id) {
            self.run_spec(id).filter(|(_, goal)| goal.count.number() != Some(0))?;
            Problem::critical(ProblemKind::AppHeld, subject, hold.cause(), Hold::remedy(id))
        } else if let Some(task) = self.survivors.tasks.get(id).and_then(|tasks| tasks.keys().next()) {
            let counted = instances(self.survivors.count(id), "runs", "run");
            let cause = format!("{counted} unmanaged, because the restored backup lacks its definition");
            let remedy = format!(
                "deploy it again with `tepui apply` or `tepui app create`, or stop it with `tepui task kill {task}`"
            );
            Problem::warning(ProblemKind::UnknownTasks, subject, cause, remedy)
        } else {
            let adopted = self
                .instances_of(id)
                .filter(|(_, instance)| instance.record.adopted && !instance.record.is_stopping());
            let counted =
                instances(u32::try_from(adopted.count()).ok().filter(|count| *count > 0)?, "is", "are");
            let cause = format!("{counted} newer than the restored backup, and may have another definition");
            let remedy =
                format!("deploy the latest definition or, if it is unchanged, run `tepui app restart {id}`");
            Problem::warning(ProblemKind::InstancesAdopted, subject, cause, remedy)
        };
        Some(problem.owned_by(id.as_str()))
    }
}
