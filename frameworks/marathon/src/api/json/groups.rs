//! The JSON of groups.

use model::Moment;
use serde_json::{Value, json};

use super::Embed;
use crate::logic::{Group, PathId, Version, View};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct GroupEmbed {
    pub groups: bool,
    /// Its apps, and which parts of them.
    pub apps: Option<Embed>,
    pub pods: bool,
}

impl View {
    pub fn group_json(&self, now: Moment, id: &PathId, embed: GroupEmbed) -> Option<Value> {
        let version = self.run_specs_below(id).map(|(_, _, goal)| goal.version).max().unwrap_or_default();
        self.has_group(id).then(|| self.group_tree(now, id, embed, version))
    }

    /// The JSON of a group and, if embedded, its subgroups. All of them show the same `version`.
    fn group_tree(&self, now: Moment, id: &PathId, embed: GroupEmbed, version: Version) -> Value {
        let is_child = |path: &PathId| path.parent().as_ref() == Some(id);
        let mut apps = Vec::new();
        if let Some(app_embed) = embed.apps {
            let children = self.apps_below(id).filter(|(app, ..)| is_child(app));
            apps = children.filter_map(|(app, ..)| self.app_json(now, app, app_embed)).collect();
        }

        let mut pods = Vec::new();
        if embed.pods {
            let children = self.pods_below(id).filter(|(pod, ..)| is_child(pod));
            pods = children.map(|(pod, app, goal)| self.pod_status_of(now, pod, app, goal)).collect();
        }

        let mut groups = Vec::new();
        if embed.groups {
            groups = self
                .child_groups(id)
                .iter()
                .map(|child| self.group_tree(now, child, embed, version))
                .collect();
        }

        let settings = self.groups.get(id).map(|group| Group::clone(group)).unwrap_or_default();
        let mut group = json!({
            "id": id,
            "apps": apps,
            "groups": groups,
            "pods": pods,
            "dependencies": settings.dependencies,
            "version": version,
        });
        // Older clients fail on the key.
        if settings.enforce_role {
            group["enforceRole"] = json!(true);
        }
        group
    }
}
