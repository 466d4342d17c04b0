//! After a restore, warns before instances lose the value of a secret that is newer than the stored one.

use compose::Location;
use compose::stack::Object;
use model::secrets::copies::without_digest;

use crate::logic::planner::facts::{Facts, Step};
use crate::logic::planner::findings::Findings;
use crate::logic::planner::plan::{Action, Plan};

/// Whether an app or a pod declares a secret that isn't the copy of a mounted file. Those never change.
pub fn has_changeable_secret(object: &Object) -> bool {
    let definition = object.definition.to_json();
    let declared = definition["secrets"].as_object().into_iter().flat_map(|secrets| secrets.values());
    declared.filter_map(|secret| secret["source"].as_str()).any(|source| without_digest(source).is_none())
}

/// Warns if the plan replaces instances that have a newer value than the restored backup.
pub fn check_newer(facts: &Facts, plan: &Plan, findings: &mut Findings) -> Step<()> {
    let replaced = plan.steps().filter(|(object, action)| {
        matches!(action, Action::Update(_)) && action.replaces() && has_changeable_secret(object)
    });
    let objects: Vec<&Object> = replaced.map(|(object, _)| object).collect();
    if objects.is_empty() {
        return Ok(());
    }

    let users = facts.secret_users()?;
    if !users.unknown.is_empty() {
        let text = format!(
            "it is unknown which values of secrets the replaced instances have: {}",
            users.unknown.join("; ")
        );
        findings.notes.push(Location::default().problem(text));
    }

    for outdated in users.outdated().iter().filter(|outdated| outdated.is_newer) {
        if let Some(object) = objects.iter().find(|object| object.id == outdated.workload.name) {
            findings.warnings.push(object.location.problem(outdated.problem().to_string()));
        }
    }
    Ok(())
}
