//! Earlier versions of apps and pods.

use api::labels::{GENERATION_LABEL, IN_PLACE_LABEL, STOPPED_FOR_VOLUME_LABEL, STOPPED_LABEL};
use api::{PathId, Version};

use crate::logic::spec::{Count, SharedSpec, Spec};
use crate::logic::state::{PastGoal, View};

impl Spec {
    /// The definition without the labels that stops and restarts of a stack change.
    pub(in crate::logic) fn without_marks(&self) -> Spec {
        let mut spec = self.clone();
        spec.labels.remove(STOPPED_LABEL);
        spec.labels.remove(STOPPED_FOR_VOLUME_LABEL);
        spec.labels.remove(GENERATION_LABEL);
        spec.labels.remove(model::replicas::RESTARTS_LABEL);
        spec
    }

    /// Whether a rollback keeps the service with its data. A definition from before `--in_place` mounts a copy of it,
    /// and one from before a move another directory.
    pub(crate) fn may_return_to(&self, earlier: &Spec) -> bool {
        self.labels.get(IN_PLACE_LABEL) == earlier.labels.get(IN_PLACE_LABEL)
    }
}

impl View {
    /// The versions of an app, the newest first.
    pub fn app_versions(&self, id: &PathId) -> Option<Vec<Version>> {
        let (app, _) = self.run_spec(id)?;
        Some(app.record.versions.iter().map(|past| past.version).collect())
    }

    /// The definition and instance count of an app or a pod at exactly this version.
    pub fn past_app(&self, id: &PathId, version: Version) -> Option<(SharedSpec, Count)> {
        let (app, _) = self.run_spec(id)?;
        let past = app.record.versions.iter().find(|past| past.version == version)?;
        Some((app.specs.get(&past.config)?.clone(), past.count))
    }

    /// The version that a rollback of an app returns to. During a deployment it is the last one that the app reached,
    /// and after it the newest one with another definition that the app reached. Starts and restarts of a Compose service
    /// are skipped.
    pub fn rollback_version(&self, id: &PathId) -> Option<Version> {
        let (app, goal) = self.run_spec(id)?;
        let versions = &app.record.versions;
        let current = goal.spec.without_marks();
        let is_stopped = |spec: &Spec| spec.labels.contains_key(STOPPED_LABEL);

        if let Some(rollout) = app.record.rollout.as_ref().filter(|rollout| !rollout.cancelled) {
            let previous = rollout.earlier_goals().next()?;
            let is_restart = previous.config != goal.config
                && previous.count == goal.count
                && previous.spec.without_marks() == current;
            let is_skipped = goal.spec.is_compose_service() && (is_restart || is_stopped(&previous.spec));
            if !is_skipped && current.may_return_to(&previous.spec) {
                return versions
                    .iter()
                    .any(|past| past.version == previous.version)
                    .then_some(previous.version);
            }
        }

        let differs = |past: &PastGoal| {
            app.specs.get(&past.config).is_some_and(|spec| {
                !is_stopped(spec) && current.may_return_to(spec) && spec.without_marks() != current
            })
        };
        let earlier = versions.iter().find(|past| !past.unfinished && differs(past));
        earlier.map(|past| past.version)
    }
}
