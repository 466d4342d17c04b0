//! What lets an app's update go faster than its definition says. A request asks for it, so no definition changes.

use std::time::Duration;

use api::PathId;
use model::Moment;
use serde::{Deserialize, Serialize};

use super::spec::Spec;
use super::state::{AppState, View};

/// The most instances above an app's count while drains overlap.
const MAX_EXTRA_INSTANCES: u32 = 3;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Pace {
    /// The next instance may start while an old one drains. The parallelism in the labels is only a default then.
    pub overlaps_drains: bool,
    /// The longest [trial](super::trial), unless the user has chosen one.
    pub max_trial: Option<Duration>,
}

impl Pace {
    /// For a restart that [repeats](View::repeats_running) what runs. A file that was edited inside the containers is
    /// not known, but it usually ends a program at once.
    pub const REPEATED_TRIAL: Duration = Duration::from_millis(500);

    pub(super) fn is_usual(&self) -> bool {
        *self == Pace::default()
    }
}

impl AppState {
    /// Whether an instance of the active goal has failed.
    pub(super) fn has_failed(&self) -> bool {
        let config = self.record.active.as_ref().map(|goal| goal.config);
        self.restarts.count > 0
            || self.last_failure.as_ref().is_some_and(|failure| Some(failure.config) == config)
    }

    /// The most instances above the count, including those that drain. 0 if only the definition decides that.
    pub(super) fn overlap(&self) -> u32 {
        let overlaps = self.record.rollout.as_ref().is_some_and(|rollout| rollout.pace.overlaps_drains);
        if overlaps && !self.has_failed() { MAX_EXTRA_INSTANCES } else { 0 }
    }
}

impl Spec {
    /// Whether the definition alone tells which files a launch gets, apart from the values of secrets.
    fn fixes_files(&self) -> bool {
        let Some(container) = &self.container else { return false };
        let is_pinned =
            |name: &String| self.pins.images.get(name).is_some_and(|image| !image.digest.is_empty());

        self.fetch.is_empty()
            && container.docker.as_ref().is_some_and(|docker| is_pinned(&docker.image))
            && container
                .volumes
                .iter()
                .all(|volume| volume.secret.is_some() || volume.image.as_ref().is_some_and(is_pinned))
    }
}

impl View {
    /// Whether an app works, and new instances of `spec` would get the image and the files of those that run.
    pub fn repeats_running(&self, now: Moment, id: &PathId, spec: &Spec) -> bool {
        let Some(app) = self.apps.get(id) else { return false };
        let mut instances = self.counted_instances(id).map(|(_, instance)| instance).peekable();

        spec.fixes_files()
            && app.record.rollout.is_none()
            && !app.restarts.is_recent(now)
            && instances.peek().is_some()
            && instances
                .all(|instance| instance.is_serving() && !instance.record.adopted && *instance.spec == *spec)
    }
}
