//! Replaces the instances that are newer than a restored backup, unless Marathon knows that they run the stored
//! definition. That definition may equal the files while something else runs. No I/O.

use api::labels::GENERATION_LABEL;
use compose::stack::{Object, Stack};
use model::overview::FieldChange;
use serde_json::Value;

use super::restarts::{RESTART_FIELD, keeps_root, raise_generation};
use crate::logic::planner::plan::Plan;
use crate::logic::planner::snapshot::Snapshot;

/// The artificial change of an app or a pod with `count` such instances.
pub fn change(object: &Object, count: u32, snapshot: &Snapshot) -> Option<FieldChange> {
    let deployed = snapshot.find(object)?;
    let counted = match count {
        0 => return None,
        1 => "1 instance is".to_owned(),
        _ => format!("{count} instances are"),
    };
    let has_data = deployed.volumes.is_some()
        || deployed.definition.writes_to_host()
        || !snapshot.data_of(&deployed.definition).is_empty();
    let risk = if has_data {
        "; a later version may have migrated the data, which this one must be able to read"
    } else {
        ""
    };
    let loss = if keeps_root(&deployed.definition) {
        "; its files outside volumes may be lost, unless `tepui compose cp` saves them first"
    } else {
        ""
    };
    let reason = format!(
        "because {counted} newer than the restored backup, and may run another definition{risk}{loss}"
    );
    Some(FieldChange { field: RESTART_FIELD.to_owned(), old: Value::Null, new: reason.into() })
}

/// Raises the generation of each object whose dry run has such a [`change`], and returns their indexes. Other changes
/// are not enough: they may return to the definition that these instances are recorded with.
pub fn restart(stack: &mut Stack, changes: &[Vec<FieldChange>]) -> Vec<usize> {
    let mut indexes = Vec::new();
    for (index, (object, changes)) in stack.objects.iter_mut().zip(changes).enumerate() {
        if changes.iter().any(|change| change.field == RESTART_FIELD) {
            raise_generation(&mut object.definition);
            indexes.push(index);
        }
    }
    indexes
}

/// Copies the deployed generation labels to native definitions, so that the next apply doesn't undo a [`restart`].
pub fn keep_generations(stack: &mut Stack, snapshot: &Snapshot) {
    for object in &mut stack.objects {
        if object.definition.label(GENERATION_LABEL).is_none()
            && let Some(generation) =
                snapshot.find(object).and_then(|deployed| deployed.definition.label(GENERATION_LABEL))
        {
            object.definition.set_label(GENERATION_LABEL, generation);
        }
    }
}

impl Plan {
    /// Whether such instances run on, because their service isn't selected or because of `--no-recreate`.
    pub fn keeps_unrecognized(&self) -> bool {
        self.unrecognized.iter().any(|index| !self.actions[*index].replaces())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixtures::{snapshot, stack};
    use crate::logic::planner::snapshot::Key;

    #[test]
    fn unrecognized_instances_are_replaced_and_a_risk_to_data_is_named() {
        let apps = json!([{"id": "/a"}, {"id": "/b"}, {"id": "/db"}]);
        let mut stack = stack(apps.clone());
        let mut snapshot = snapshot(apps);
        snapshot.objects.get_mut(&Key::of(&stack.objects[2])).unwrap().volumes = Some(Vec::new());
        let changes: Vec<Vec<FieldChange>> = stack
            .objects
            .iter()
            .zip([0, 2, 1])
            .map(|(object, count)| Vec::from_iter(change(object, count, &snapshot)))
            .collect();
        let names_data = |index: usize| changes[index][0].new.to_string().contains("migrated the data");
        assert_eq!([names_data(1), names_data(2)], [false, true]);
        assert_eq!(restart(&mut stack, &changes), [1, 2]);
        assert_eq!(stack.objects[1].definition.label(GENERATION_LABEL), Some("1"));
    }

    #[test]
    fn native_definitions_keep_their_generation() {
        let mut stack = stack(json!([{"id": "/a"}]));
        keep_generations(&mut stack, &snapshot(json!([{"id": "/a", "labels": {GENERATION_LABEL: "2"}}])));
        assert_eq!(stack.objects[0].definition.label(GENERATION_LABEL), Some("2"));
    }
}
