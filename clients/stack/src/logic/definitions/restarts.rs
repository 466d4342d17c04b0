//! Replaces the instances of an unchanged service, by raising a counter in its definition. No I/O.
//!
//! As in Docker, a *restart* keeps the containers' files, and a *recreation* discards them. Marathon keeps the files
//! across a change that raises [`RESTARTS_LABEL`], so that must never come with an edit of the service.

use api::definition::Definition;
use api::labels::{
    GENERATION_LABEL, INSTANCES_LABEL, STARTED_LABEL, STOPPED_FOR_VOLUME_LABEL, STOPPED_LABEL,
};
use model::overview::FieldChange;
use model::replicas::{KEPT_ROOT_LABEL, RESTARTS_LABEL};
use serde_json::Value;

use super::mount_diff::edited_fields;
use crate::logic::planner::plan::{Action, Plan};

/// The field name of the artificial change that a restart or a recreation adds to a plan.
pub const RESTART_FIELD: &str = "restarts";
/// The counters belong to the deployed service, not to its files or releases.
pub const COUNTER_LABELS: [&str; 3] = [GENERATION_LABEL, RESTARTS_LABEL, api::labels::FILL_TIME_LABEL];

/// Whether a change only scales, stops or starts an app.
pub fn is_scaling(FieldChange { field, .. }: &FieldChange) -> bool {
    field == "instances"
        || [INSTANCES_LABEL, STOPPED_LABEL, STOPPED_FOR_VOLUME_LABEL]
            .iter()
            .any(|label| field.contains(label))
}

pub fn keeps_root(definition: &Definition) -> bool {
    definition.label(KEPT_ROOT_LABEL) == Some("true")
}

fn raise(definition: &mut Definition, label: &str) {
    let count = definition.label(label).and_then(|text| text.parse::<u64>().ok()).unwrap_or_default();
    definition.set_label(label, &count.wrapping_add(1).to_string());
}

/// Makes a definition differ from the earlier ones, so that all its instances get new containers.
pub fn raise_generation(definition: &mut Definition) {
    raise(definition, GENERATION_LABEL);
}

/// Like [`raise_generation`], but keeps the files. Without kept roots there are none, so it raises the generation.
pub fn raise_restarts(definition: &mut Definition) {
    let label = if keeps_root(definition) { RESTARTS_LABEL } else { GENERATION_LABEL };
    raise(definition, label);
}

/// Makes the plan restart an object's instances, unless it replaces them anyway.
pub fn restart(plan: &mut Plan, index: usize, reason: &str) {
    if !plan.actions[index].replaces() {
        raise_restarts(&mut plan.stack.objects[index].definition);
        add_reason(&mut plan.actions[index], reason);
    }
}

/// Makes the plan give an object new containers. Its other changes may not do that, such as the start after a stop.
pub fn recreate(plan: &mut Plan, index: usize) {
    let action = &mut plan.actions[index];
    if !matches!(action, Action::Create) {
        raise_generation(&mut plan.stack.objects[index].definition);
    }
    if !action.replaces() {
        add_reason(action, "on request");
    }
}

/// Lets the next launch of each service that the plan creates or changes fill its empty volumes with `o: bind`.
pub fn allow_filling(plan: &mut Plan, snapshot: &crate::logic::planner::snapshot::Snapshot, seconds: f64) {
    for (object, action) in plan.stack.objects.iter_mut().zip(&plan.actions) {
        let is_changed = match (action, snapshot.find(object)) {
            (Action::Update(changes), Some(old)) => {
                changes.iter().any(|change| !is_scaling(change) && change.field != RESTART_FIELD)
                    && !keeps_files(action, &old.definition, &object.definition)
            }
            _ => action.is_change(),
        };
        if is_changed && object.definition.label(api::labels::FILLED_PATHS_LABEL).is_some() {
            object.definition.set_label(api::labels::FILL_TIME_LABEL, &format!("{seconds:.3}"));
        }
    }
}

/// Makes an update a restart if Docker would keep the container: it only brings edits of mounted files, a pin, or another
/// `depends_on`, which Docker Compose leaves out of a service's hash. Placement pins unchanged services too, and one with
/// kept roots has no `deploy.placement` of its own.
///
/// That includes the replacement of [unrecognized](super::unrecognized) instances, since Marathon never reuses the root of
/// another definition.
pub fn restart_if_unchanged(plan: &mut Plan, index: usize, deployed: &Definition) {
    let Action::Update(changes) = &plan.actions[index] else { return };
    let definition = &mut plan.stack.objects[index].definition;
    if !keeps_root(definition) || changes.iter().all(is_scaling) {
        return;
    }

    let edited = edited_fields(deployed, definition);
    let keeps_container = |change: &FieldChange| {
        let field = &change.field;
        is_scaling(change)
            || ["constraints", "dependencies"].iter().any(|list| field.starts_with(list))
            || field.contains(STARTED_LABEL)
            || field == RESTART_FIELD
            || edited.contains(field)
    };
    if changes.iter().all(keeps_container) {
        raise_only_restarts(definition, deployed);
    }
}

/// Makes an update of a service with kept roots a restart, whatever it changes.
pub fn turn_into_restart(plan: &mut Plan, index: usize, deployed: &Definition, reason: Option<&str>) {
    raise_only_restarts(&mut plan.stack.objects[index].definition, deployed);
    if let Some(reason) = reason {
        add_reason(&mut plan.actions[index], reason);
    }
}

fn raise_only_restarts(definition: &mut Definition, deployed: &Definition) {
    definition.labels_mut().remove(GENERATION_LABEL);
    if let Some(generation) = deployed.label(GENERATION_LABEL) {
        definition.set_label(GENERATION_LABEL, generation);
    }
    raise_restarts(definition);
}

/// Whether a planned update leaves a service the files of its containers.
pub fn keeps_files(action: &Action, deployed: &Definition, planned: &Definition) -> bool {
    let Action::Update(changes) = action else { return false };
    let is_raised = |label: &str| planned.label(label) != deployed.label(label);

    keeps_root(planned)
        && !is_raised(GENERATION_LABEL)
        && (is_raised(RESTARTS_LABEL) || changes.iter().all(is_scaling))
}

fn add_reason(action: &mut Action, reason: &str) {
    let change = FieldChange { field: RESTART_FIELD.to_owned(), old: Value::Null, new: reason.into() };
    match action {
        Action::Update(changes) => changes.push(change),
        other => *other = Action::Update(vec![change]),
    }
}

#[cfg(test)]
mod tests {
    use api::definition::SecretFile;
    use serde_json::json;

    use super::*;
    use crate::fixtures::stack;

    const STARTED: &str = "labels.tepui.stack.stopped";

    /// The counters that a step raises in a plan that changes these fields of a service with kept roots.
    fn raised(fields: &[&str], step: fn(&mut Plan, usize)) -> Vec<&'static str> {
        let change =
            |field: &&str| FieldChange { field: (*field).to_owned(), old: Value::Null, new: Value::Null };
        let mut plan = Plan {
            stack: stack(json!([{"id": "/web", "labels": {KEPT_ROOT_LABEL: "true"}}])),
            actions: vec![Action::Update(fields.iter().map(change).collect())],
            ..Plan::default()
        };
        step(&mut plan, 0);

        let definition = &plan.stack.objects[0].definition;
        COUNTER_LABELS.into_iter().filter(|label| definition.label(label).is_some()).collect()
    }

    #[test]
    fn a_restart_keeps_the_roots_of_an_unchanged_service_only() {
        let after_db = |plan: &mut Plan, index| restart(plan, index, "after db");
        assert_eq!(raised(&["instances"], after_db), [RESTARTS_LABEL]);
        assert!(raised(&["env.A"], after_db).is_empty());
    }

    #[test]
    fn a_recreation_discards_the_roots_of_a_stopped_service_too() {
        assert_eq!(raised(&[], recreate), [GENERATION_LABEL]);
        assert_eq!(raised(&["instances", STARTED], recreate), [GENERATION_LABEL]);
    }

    #[test]
    fn a_new_pin_or_dependency_or_an_edited_file_alone_keeps_the_roots() {
        let update = |plan: &mut Plan, index: usize| {
            let file = |path: &str, digit: &str| {
                let source = format!("/shop/stack-file-{}", digit.repeat(16));
                (path.to_owned(), SecretFile { source, mode: "0444".to_owned() })
            };
            let definition = &mut plan.stack.objects[index].definition;
            let mut deployed = definition.clone();
            deployed.set_secret_files(&[file("/edited", "1")].into());
            definition.set_secret_files(&[file("/edited", "2"), file("/added", "2")].into());
            restart_if_unchanged(plan, index, &deployed);
        };
        assert_eq!(raised(&["mount /edited"], update), [RESTARTS_LABEL]);
        assert!(raised(&["mount /edited", "mount /added"], update).is_empty());
        assert_eq!(raised(&["constraints", "instances", STARTED], update), [RESTARTS_LABEL]);
        assert_eq!(raised(&["dependencies", "labels.tepui.stack.after-start"], update), [RESTARTS_LABEL]);
        for fields in [&["constraints", "env.A"][..], &["instances"]] {
            assert!(raised(fields, update).is_empty(), "{fields:?}");
        }
    }

    #[test]
    fn unrecognized_instances_of_an_unchanged_service_are_only_restarted() {
        let update = |plan: &mut Plan, index: usize| {
            let deployed = plan.stack.objects[index].definition.clone();
            raise_generation(&mut plan.stack.objects[index].definition);
            restart_if_unchanged(plan, index, &deployed);
        };
        assert_eq!(raised(&[RESTART_FIELD], update), [RESTARTS_LABEL]);
        assert_eq!(raised(&["env.A", RESTART_FIELD], update), [GENERATION_LABEL]);
    }

    #[test]
    fn a_service_without_kept_roots_restarts_by_its_generation() {
        let mut app = Definition::of_app(&json!({"labels": {GENERATION_LABEL: "2"}}));
        raise_restarts(&mut app);
        assert_eq!(COUNTER_LABELS.map(|label| app.label(label)), [Some("3"), None, None]);
    }
}
