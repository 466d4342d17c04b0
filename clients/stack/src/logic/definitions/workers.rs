//! Names the services that stay down once they exit by themselves.

use std::collections::BTreeSet;

use api::labels::WORKER_LABEL;
use client::stack_apps::service_name;
use compose::stack::Object;

use crate::logic::planner::findings::Findings;
use crate::logic::planner::options::Options;
use crate::logic::planner::plan::Plan;

/// Maximum number of services that the note names.
const MAX_NAMED: usize = 10;

/// Adds one note about the workers that the plan creates or changes.
pub fn note(plan: &Plan, options: &Options, findings: &mut Findings) {
    let apps = plan.stack.objects.iter().filter_map(|object| object.definition.app());
    let needed: BTreeSet<&String> = apps.flat_map(|app| app.dependencies.items()).collect();
    let is_worker =
        |object: &&Object| object.definition.label(WORKER_LABEL).is_some() && !needed.contains(&object.id);
    let changed = plan.steps().filter(|(_, action)| action.replaces()).map(|(object, _)| object);
    let workers: Vec<&Object> = changed.filter(is_worker).collect();

    if let Some(first) = workers.first()
        && !options.is_one_off
    {
        let names = workers.iter().map(|worker| service_name(&plan.stack.name, &worker.id));
        let names = compose::first_few(names, MAX_NAMED);
        // The Marathon of 74e92c32f restarts them after a failure.
        let message = format!("no restart policy for {names}: each may stay down once it exits; set restart");
        findings.notes.push(first.location.problem(message));
    }
}
