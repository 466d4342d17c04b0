//! The JSON of groups.

use std::collections::BTreeSet;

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
        let direct = self.apps_below(id).filter(|(app, ..)| app.parent().as_ref() == Some(id));
        let apps = embed.apps.map(|embed| direct.filter_map(move |(app, ..)| self.app_json(now, app, embed)));
        let pods = self.pods_below(id).filter(|(pod, ..)| embed.pods && pod.parent().as_ref() == Some(id));
        let pods = pods.map(|(pod, app, goal)| self.pod_status_of(now, pod, app, goal));
        let children = if embed.groups { self.child_groups(id) } else { BTreeSet::new() };
        let groups = children.iter().map(|child| self.group_tree(now, child, embed, version));
        let settings = self.groups.get(id).map(|group| Group::clone(group)).unwrap_or_default();
        let mut group = json!({
            "id": id,
            "apps": apps.into_iter().flatten().collect::<Vec<_>>(),
            "groups": groups.collect::<Vec<_>>(),
            "pods": pods.collect::<Vec<_>>(),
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
