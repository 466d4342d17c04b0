//! The JSON of differences between definitions of an app or a pod: each field with its old and new value.

use model::image_pull::RESOLVED_FIELD;
use model::overview::{FieldChange, VersionChanges};
use scheduling::json::field_changes;
use serde_json::{Value, json};

use super::pods::pod_fields;
use crate::logic::spec::Pod;
use crate::logic::{Count, Goal, PastGoal, PathId, Spec, View};

/// The fields that differ between two goals of an app, or from the defaults if `old` is `None`.
pub(in crate::api) fn goal_changes(old: Option<&Goal>, new: &Goal) -> Vec<FieldChange> {
    let no_spec = Spec { pod: new.spec.is_pod().then(Pod::default), ..Spec::default() };
    changes(old.map_or((&no_spec, Count::Number(1)), |old| (&old.spec, old.count)), (&new.spec, new.count))
}

impl View {
    /// The versions of an app with their changes, the newest first. The oldest stored version has no changes.
    pub fn version_changes(&self, id: &PathId) -> Option<Vec<VersionChanges>> {
        let (app, _) = self.run_spec(id)?;
        let versions = &app.record.versions;
        // Each version is paired with its predecessor; the oldest has none.
        let older = versions.iter().skip(1).map(Some).chain([None]);
        let compare = |(new, old): (&PastGoal, Option<&PastGoal>)| {
            let definition = |past: &PastGoal| Some((&**app.specs.get(&past.config)?, past.count));
            let pair = old.and_then(|old| Some((definition(old)?, definition(new)?)));
            VersionChanges {
                version: new.version.to_string(),
                changes: pair.map_or_else(Vec::new, |(old, new)| changes(old, new)),
                replaces_instances: old.is_some_and(|old| old.config != new.config),
                finished: !new.unfinished,
                failure: new.failure.clone(),
                author: new.author.clone(),
            }
        };
        Some(versions.iter().zip(older).map(compare).collect())
    }
}

/// The fields that differ between two definitions, and the images whose digests differ.
fn changes((old_spec, old_count): (&Spec, Count), (new_spec, new_count): (&Spec, Count)) -> Vec<FieldChange> {
    // Most apps in the dry run of a stack are unchanged, and their JSON is costly.
    let mut changes = if old_spec == new_spec && old_count == new_count {
        Vec::new()
    } else {
        field_changes(&compared_fields(old_spec, old_count), &compared_fields(new_spec, new_count))
    };

    let old_digests = old_spec.digests();
    let new_digests = new_spec.digests();
    for name in new_spec.pins.images.keys() {
        let is_in_both = old_spec.images().any(|old_name| old_name == name);
        let old = json!(old_digests.get(name));
        let new = json!(new_digests.get(name));
        if is_in_both && old != new {
            changes.push(FieldChange { field: format!("digest of {name}"), old, new });
        }
    }
    changes
}

/// The JSON of a definition with its number of instances. Pinned images are compared separately.
fn compared_fields(spec: &Spec, count: Count) -> Value {
    if spec.is_pod() {
        return pod_fields(spec, count);
    }
    let mut fields = serde_json::to_value(spec).unwrap_or_default();
    fields["instances"] = json!(count);
    fields[RESOLVED_FIELD].take();
    fields["assignedPorts"].take();
    fields
}
