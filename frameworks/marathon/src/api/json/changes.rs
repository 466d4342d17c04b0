//! The JSON of differences between definitions of an app or a pod: each field with its old and new value.

use model::image_pull::RESOLVED_FIELD;
use model::overview::{FieldChange, VersionChanges};
use scheduling::json::field_changes;
use serde_json::json;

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
fn changes(old: (&Spec, Count), new: (&Spec, Count)) -> Vec<FieldChange> {
    let fields = |(spec, count): (&Spec, Count)| {
        if spec.is_pod() {
            return pod_fields(spec, count);
        }
        let mut fields = serde_json::to_value(spec).unwrap_or_default();
        fields["instances"] = json!(count);
        // Pinned images are compared separately below.
        fields[RESOLVED_FIELD].take();
        fields
    };
    let mut changes = field_changes(&fields(old), &fields(new));
    let (old_digests, new_digests) = (old.0.digests(), new.0.digests());
    // Digests are compared only for image names that both definitions have.
    for name in new.0.pins.images.keys().filter(|name| old.0.images().any(|old_name| old_name == *name)) {
        let (old, new) = (json!(old_digests.get(name)), json!(new_digests.get(name)));
        if old != new {
            changes.push(FieldChange { field: format!("digest of {name}"), old, new });
        }
    }
    changes
}
