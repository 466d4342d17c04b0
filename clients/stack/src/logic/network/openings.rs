//! Reports the plans that lift a restriction although the user hasn't edited it. No I/O.

use api::definition::Definition;
use compose::stack::Object;

use crate::logic::inputs::{count_guards, has_opened};
use crate::logic::planner::findings::Findings;
use crate::logic::planner::losses::LossKind;
use crate::logic::planner::plan::Plan;
use crate::logic::planner::snapshot::Snapshot;

const GROUP_LABEL: &str = "HAPROXY_DEPLOYMENT_GROUP";

pub fn check(plan: &Plan, snapshot: &Snapshot, is_rollback: bool, findings: &mut Findings) {
    for (object, _) in plan.steps().filter(|(_, action)| action.replaces()) {
        let id = &object.id;
        let mut report = |message: String| {
            findings.add_loss(
                LossKind::Open,
                id.rsplit('/').next().unwrap_or(id),
                object.location.problem(message),
            );
        };

        if is_rollback
            && let Some(deployed) = snapshot.find(object)
            && let Some(restriction) = find_lifted(&deployed.definition, &object.definition)
        {
            report(format!(
                "{id} would lose {restriction}, which this release doesn't have; choose a later release"
            ));
        }

        // marathon-lb: the settings of the newest member apply to the whole group.
        for member in group_members(plan, snapshot, object) {
            if let Some(restriction) = find_lifted(member, &object.definition) {
                report(format!(
                    "{} would lose {restriction}, since {id} of its deployment group has none; give both the same labels",
                    member.id()
                ));
            }
        }
    }
}

fn find_lifted(old: &Definition, new: &Definition) -> Option<&'static str> {
    let [old, new] = [old, new].map(count_guards);
    if has_opened(old.password, new.password) {
        Some("the password of a route")
    } else if has_opened(old.allow_list, new.allow_list) {
        Some("the allow list of a route")
    } else {
        None
    }
}

/// The other apps of an object's deployment group that run once the plan is carried out.
fn group_members<'a>(plan: &'a Plan, snapshot: &'a Snapshot, object: &Object) -> Vec<&'a Definition> {
    let Some(group) = object.definition.label(GROUP_LABEL) else { return Vec::new() };
    let applied = || plan.stack.objects.iter().filter(|other| !plan.skipped.contains(&other.id));
    let staying = snapshot.objects.iter().filter(|(key, deployed)| {
        !deployed.is_stopped()
            && !plan.removal.deleted.contains(*key)
            && applied().all(|other| other.id != key.id)
    });

    let definitions =
        applied().map(|other| &other.definition).chain(staying.map(|(_, deployed)| &deployed.definition));
    definitions.filter(|other| other.id() != object.id && other.label(GROUP_LABEL) == Some(group)).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::fixtures::{snapshot, stack};
    use crate::logic::planner::plan::Action;

    fn site(id: &str, is_guarded: bool) -> Value {
        let mut labels = json!({
            "tepui.stack": "shop",
            GROUP_LABEL: "shop",
            "traefik.http.routers.a.rule": "Host(`shop.example`)",
            "traefik.http.middlewares.office.ipallowlist.sourcerange": "10.0.0.0/8",
        });
        if is_guarded {
            labels["traefik.http.routers.a.middlewares"] = "office".into();
        }
        json!({"id": id, "labels": labels, "container": {"portMappings": [{"containerPort": 80}]}})
    }

    fn losses(planned: Value, deployed: Value, is_rollback: bool) -> Vec<String> {
        let stack = stack(planned);
        let actions = stack.objects.iter().map(|_| Action::Create).collect();
        let mut findings = Findings::default();

        check(&Plan { stack, actions, ..Plan::default() }, &snapshot(deployed), is_rollback, &mut findings);
        findings.losses.into_iter().map(|loss| loss.subject).collect()
    }

    #[test]
    fn canary_needs_the_restrictions_of_its_group() {
        let running = json!([site("/shop/web", true)]);

        assert_eq!(losses(json!([site("/shop/canary", false)]), running.clone(), false), ["canary"]);
        assert!(losses(json!([site("/shop/canary", true)]), running.clone(), false).is_empty());
        assert!(
            losses(json!([site("/shop/canary", false), site("/shop/web", false)]), running, false).is_empty()
        );
    }

    #[test]
    fn an_edit_may_lift_a_restriction_but_a_rollback_may_not() {
        let refused = |is_rollback| {
            losses(json!([site("/shop/web", false)]), json!([site("/shop/web", true)]), is_rollback)
        };

        assert!(refused(false).is_empty());
        assert_eq!(refused(true), ["web"]);
    }
}
