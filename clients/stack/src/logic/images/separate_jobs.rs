//! Names the jobs that use a stack's images without being part of it, so that its deploys and rollbacks pass them by.

use std::collections::{BTreeMap, BTreeSet};

use api::definition::Definition;
use compose::Location;
use compose::stack::Kind;
use model::image_pull::{is_local, unpinned};

use crate::logic::planner::findings::Findings;
use crate::logic::planner::plan::Plan;
use crate::logic::planner::snapshot::{Key, Snapshot};

/// An image's name without its tag and digest.
fn repository(image: &str) -> &str {
    let name = unpinned(image);
    match name.rsplit_once(':') {
        Some((repository, tag)) if !tag.contains('/') && !is_local(name) => repository,
        _ => name,
    }
}

/// Whether a repository is one to which the stack's builds are pushed.
fn is_built(repository: &str, stack: &str) -> bool {
    repository.rsplit_once('/').is_some_and(|(directory, _)| directory.ends_with(&format!("/{stack}")))
}

/// Whether a job is in the stack's team, or in none.
fn is_nearby(job: &Definition, stack: &str) -> bool {
    let group = job.job().map_or("", |job| job.group.as_str()).trim_start_matches('/');
    group.is_empty() || group.split('/').next() == stack.split('/').next()
}

/// Adds a note for each such job. Unrelated jobs may use an image that the stack doesn't build, so that counts only when
/// it changes, and only for nearby jobs without a stack.
pub fn note(plan: &Plan, snapshot: &Snapshot, findings: &mut Findings) {
    let stack = plan.stack.name.as_str();
    let mut users = BTreeMap::new();
    for (object, action) in plan.steps() {
        let repository = repository(object.definition.image());
        if !repository.is_empty()
            && (action.changes_image() || (action.replaces() && is_built(repository, stack)))
        {
            users.insert(repository, &object.id);
        }
    }

    let advice = if plan.is_compose {
        "make it a service with x-tepui-schedule"
    } else {
        "add it to the stack's files"
    };
    for (key, job) in snapshot.objects.iter().filter(|(key, _)| key.kind == Kind::Job) {
        let repository = repository(job.definition.image());
        let Some(user) = users.get(repository) else { continue };
        let is_member =
            job.owner() == Some(stack) || plan.stack.objects.iter().any(|object| object.id == key.id);
        let is_related =
            is_built(repository, stack) || (job.owner().is_none() && is_nearby(&job.definition, stack));
        if is_related && !is_member {
            findings.notes.push(Location::default().problem(format!(
                "{key} uses the image of {user}, but doesn't follow this stack's deploys and rollbacks; {advice}"
            )));
        }
    }
}

/// Adds a note for each deployed scheduled service that is `disabled`, as by an inactive profile.
pub fn note_left_out(plan: &Plan, snapshot: &Snapshot, disabled: &BTreeSet<Key>, findings: &mut Findings) {
    for key in snapshot.owned_by(&plan.stack.name).filter(|key| disabled.contains(key)) {
        let job = &snapshot.objects[key].definition;
        if job.is_scheduled_service() && !plan.former_kinds.contains(key) {
            let state =
                if job.is_stopped() { "stays stopped" } else { "keeps its schedule and its old code" };
            findings.notes.push(
                Location::default()
                    .problem(format!("{key} is not among the enabled services, so it {state}")),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use model::overview::FieldChange;
    use serde_json::json;

    use super::*;
    use crate::fixtures::{snapshot, stack};
    use crate::logic::planner::plan::Action;

    #[test]
    fn a_scheduled_service_is_named_only_while_it_is_disabled() {
        let jobs =
            json!([{"name": "report", "labels": {"tepui.stack": "shop", "tepui.stack.scheduled": "true"}}]);
        for disabled in [BTreeSet::new(), [Key::new(Kind::Job, "report")].into()] {
            let mut findings = Findings::default();
            note_left_out(
                &Plan { stack: stack(json!([{"id": "/shop/web"}])), ..Plan::default() },
                &snapshot(jobs.clone()),
                &disabled,
                &mut findings,
            );
            assert_eq!(findings.notes.len(), disabled.len());
        }
    }

    #[test]
    fn only_related_jobs_outside_the_stack_are_named() {
        let built = "tepui.internal/shop/web";
        for (image, field, group, owner, count) in [
            (built, "env.A", "/shop", None, 1),
            (built, "instances", "/shop", None, 0),
            (built, "container.docker.image", "/shop", Some("shop"), 0),
            (built, "container.docker.image", "/shop", Some("shop/jobs"), 1),
            ("host:5000/app", "container.docker.image", "/shop", None, 1),
            ("host:5000/app", "env.A", "/shop", None, 0),
            ("host:5000/app", "container.docker.image", "/blog", None, 0),
            ("host:5000/app", "container.docker.image", "/shop", Some("shop/staging"), 0),
        ] {
            let web =
                json!({"id": "/shop/web", "container": {"docker": {"image": format!("{image}:2@sha256:2")}}});
            let change = FieldChange { field: field.to_owned(), old: json!(1), new: json!(2) };
            let plan = Plan {
                stack: stack(json!([web])),
                actions: vec![Action::Update(vec![change])],
                ..Plan::default()
            };
            let job = json!({
                "name": "nightly", "group": group, "container": {"image": image}, "labels": {"tepui.stack": owner},
            });

            let mut findings = Findings::default();
            note(&plan, &snapshot(json!([job])), &mut findings);
            assert_eq!(findings.notes.len(), count, "{image} {field} {group} {owner:?}");
        }
    }
}
