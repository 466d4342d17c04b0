//! After a restore, keeps instances from losing the value of a secret that is newer than the stored one.

use compose::Location;
use compose::stack::Object;
use model::secrets::copies::without_digest;

use crate::logic::planner::facts::{Facts, Step};
use crate::logic::planner::findings::Findings;
use crate::logic::planner::losses::LossKind;
use crate::logic::planner::plan::{Action, Plan};

/// Whether an app or a pod declares a secret that isn't the copy of a mounted file. Those never change.
pub fn has_changeable_secret(object: &Object) -> bool {
    let definition = object.definition.to_json();
    let declared = definition["secrets"].as_object().into_iter().flat_map(|secrets| secrets.values());
    declared.filter_map(|secret| secret["source"].as_str()).any(|source| without_digest(source).is_none())
}

/// Reports a loss if the plan replaces instances that have a newer value than the restored backup.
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
            let problem = object.location.problem(outdated.problem().to_string());
            findings.add_loss(LossKind::Secret, outdated.secret, problem);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use api::secret_users::SecretUsers;
    use client::view;
    use model::overview::FieldChange;
    use serde_json::json;

    use super::*;
    use crate::fixtures::stack;

    #[test]
    fn replacing_the_only_holder_of_a_newer_value_is_a_loss() {
        for (field, newer, count) in
            [("mem", &["/shop/db"][..], 1), ("instances", &["/shop/db"], 0), ("mem", &[], 0)]
        {
            let sources = json!({"delivered": ["/shop/db"]});
            let task = json!({
                "id": "1", "origin": {"framework": "m", "path": "/shop/web"},
                "sources": sources, "outdated": ["/shop/db"], "newer": newer,
            });
            let inventory = json!({"secrets": [{"path": "/shop/db"}], "tasks": {"users": [task]}});
            let workload = json!({"kind": "app", "name": "/shop/web", "path": "/shop/web"});
            let marathon = json!({"framework": "m", "runs_apps": true, "workloads": [{"workload": workload, "sources": sources}]});
            let mut facts = Facts::default();
            facts.probes.secret_users = Some(SecretUsers::new(&view(&inventory), &[view(&marathon)]));

            let change = FieldChange { field: field.to_owned(), old: json!(1), new: json!(2) };
            let stack = stack(json!([{"id": "/shop/web", "secrets": {"db": {"source": "/shop/db"}}}]));
            let plan = Plan { stack, actions: vec![Action::Update(vec![change])], ..Plan::default() };
            let mut findings = Findings::default();
            check_newer(&facts, &plan, &mut findings).unwrap();
            assert_eq!(findings.losses.len(), count, "{field} {newer:?}");
        }
    }
}
