//! Finds the [pace](crate::logic::Pace) of each app of a change.

use std::collections::BTreeMap;
use std::time::Duration;

use api::secret_users::{INVENTORY_PATH, Inventory};
use serving::clock;

use super::server::{Api, ApiRequest};
use crate::logic::{Change, Pace, PathId, View};

impl Api {
    pub(super) async fn find_paces(&self, request: &ApiRequest, change: &Change) -> BTreeMap<PathId, Pace> {
        let mut paces = BTreeMap::<PathId, Pace>::new();
        for id in request.parameters.all("overlap") {
            paces.entry(PathId::new(id)).or_default().overlaps_drains = true;
        }
        for id in request.parameters.all("skipTrial") {
            paces.entry(PathId::new(id)).or_default().max_trial = Some(Duration::ZERO);
        }

        let view = request.view();
        for (id, app) in &change.apps {
            if let Some(target) = &app.target
                && target.restart
                && view.repeats_running(clock::now(), id, &target.spec)
                && (target.spec.secrets.is_empty() || self.has_current_secrets(&view, id).await)
            {
                paces.entry(id.clone()).or_default().max_trial.get_or_insert(Pace::REPEATED_TRIAL);
            }
        }
        paces
    }

    /// Whether the master confirms that all instances of an app have the stored values.
    async fn has_current_secrets(&self, view: &View, id: &PathId) -> bool {
        let answer = self.fetch_from_master(INVENTORY_PATH).await;
        let Some(Ok(Inventory { tasks, .. })) = answer.map(serde_json::from_value) else { return false };

        view.counted_instances(id).all(|(instance, _)| {
            let task = tasks.users.iter().find(|task| task.id == instance.task_id().as_str());
            task.is_some_and(|task| task.outdated.is_empty() && !task.is_unlabelled)
        })
    }
}
