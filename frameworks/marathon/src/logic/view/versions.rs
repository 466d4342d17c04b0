//! Earlier versions of apps and pods.

use api::{PathId, Version};

use crate::logic::spec::{Count, SharedSpec};
use crate::logic::state::{AppState, View};

impl View {
    /// The versions of an app, the newest first.
    pub fn app_versions(&self, id: &PathId) -> Option<Vec<Version>> {
        let (app, _) = self.run_spec(id)?;
        Some(app.record.versions.iter().map(|past| past.version).collect())
    }

    pub fn past_app(&self, id: &PathId, version: Version) -> Option<(SharedSpec, Count)> {
        let (app, _) = self.run_spec(id)?;
        let past = app.record.versions.iter().find(|past| past.version == version)?;
        Some((app.specs.get(&past.config)?.clone(), past.count))
    }

    /// The version that a rollback of an app returns to. During a deployment it is the last one that the app reached,
    /// and after it the newest one with another definition that the app reached.
    pub fn rollback_version(&self, id: &PathId) -> Option<Version> {
        let (app, goal) = self.run_spec(id)?;
        let versions = &app.record.versions;
        if let Some(rollout) = app.record.rollout.as_ref().filter(|rollout| !rollout.cancelled) {
            let version = rollout.earlier_goals().next()?.version;
            return versions.iter().any(|past| past.version == version).then_some(version);
        }
        let differs = |app: &AppState, config| app.specs.get(&config).is_some_and(|spec| *spec != goal.spec);
        let earlier = versions.iter().find(|past| !past.unfinished && differs(app, past.config));
        earlier.map(|past| past.version)
    }
}
