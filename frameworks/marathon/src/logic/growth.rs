//! Decides which changes a full disk refuses. It goes by their effect, because many requests can stop an app.

use api::PathId;
use api::labels::{STOPPED_FOR_VOLUME_LABEL, STOPPED_LABEL};

use super::event::{Change, Target};
use super::spec::Count;
use super::state::{Goal, Group, View};

impl Goal {
    /// Whether it was scaled to 0 in order to be started again.
    pub(super) fn is_stopped(&self) -> bool {
        self.count == Count::Number(0)
            && [STOPPED_LABEL, STOPPED_FOR_VOLUME_LABEL]
                .iter()
                .any(|label| self.spec.labels.contains_key(*label))
    }
}

impl View {
    /// Whether a change adds a definition or instances to an app or a group that it doesn't reduce.
    pub fn needs_room(&self, change: &Change) -> bool {
        let mut targets = change.apps.iter().filter_map(|(id, app)| Some((id, app.target.as_ref()?)));
        let mut groups = change.groups.iter().filter_map(|(id, group)| Some((id, group.as_ref()?)));

        targets.any(|(id, target)| self.is_app_growing(id, target))
            || groups.any(|(id, group)| self.is_group_growing(id, group))
    }

    fn is_app_growing(&self, id: &PathId, target: &Target) -> bool {
        let Some((app, goal)) = self.run_spec(id) else { return true };
        let instances = |count: Count| count.number().unwrap_or(app.agents.max(1));
        if instances(target.count) < instances(goal.count) {
            return false;
        }

        // New containers of the same definition free the files of the old ones, also those of a stopped app.
        let mut spec = target.spec.without_marks();
        spec.pins.clone_from(&goal.spec.pins);
        !spec.repeats(&goal.spec.without_marks()) || (target.count != goal.count && !goal.is_stopped())
    }

    fn is_group_growing(&self, id: &PathId, group: &Group) -> bool {
        let stored = self.groups.get(id).map(|stored| Group::clone(stored));
        !self.has_group(id) || *group != stored.unwrap_or_default()
    }
}
