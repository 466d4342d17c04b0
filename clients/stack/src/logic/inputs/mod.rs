//! Finds what a Compose project would lose because it is deployed without a variable or a file of its last deploy, as from
//! a checkout without `.env`. No I/O.
//!
//! The stack's record tells what that deploy had. For example, it says that `DB_PASSWORD` came from `.env`. If the files
//! still use that variable and it is unset, [`variables`] reports the loss. If `-f prod.yaml` is missing and a route would
//! lose its allow list, [`guards`] does, and [`files`] if a service would lose a password or a volume. An edit of the files is never a loss.

mod effects;
mod files;
mod guards;
mod record;
#[cfg(test)]
mod tests;
mod variables;

use api::definition::Definition;
use compose::stack::Object;
use compose::translate::ids;
use compose::{Project, VariableUse};
use model::stack_inputs::StackInputs;
use model::stacks::find_other;

pub use guards::{count as count_guards, has_opened};
pub use record::merge;
pub use variables::find_unset_in_files;

use crate::logic::planner::facts::Facts;
use crate::logic::planner::findings::Findings;
use crate::logic::planner::options::Options;
use crate::logic::planner::plan::Plan;

/// A service of the project, and what the plan does with it.
struct Service<'a> {
    name: &'a str,
    object: &'a Object,
    deployed: Option<&'a Definition>,
    /// Whether it runs as the files say once the plan is carried out.
    is_applied: bool,
    /// Whether containers start with its new definition.
    is_replaced: bool,
    /// Whether it is the service of `compose run`, whose container gets no ports and routes.
    is_one_off: bool,
    /// Whether the last deploy came from this directory, and so had these env files.
    is_same_checkout: bool,
    /// The variables of its definition.
    uses: Vec<&'a VariableUse>,
    /// The variables of the build that the command runs for it.
    build_uses: Vec<&'a VariableUse>,
}

/// Reports the losses, and gives the plan the inputs for the stack's record.
pub fn check(
    facts: &Facts,
    project: Option<&Project>,
    plan: &mut Plan,
    options: &Options,
    findings: &mut Findings,
) {
    let Some(project) = project else {
        plan.inputs.clone_from(&plan.settings.inputs);
        return;
    };

    let services = services(facts, project, plan, options);
    let last = recorded(facts).cloned().unwrap_or_else(|| record::infer(project, &services));
    variables::check(project, &services, &last, findings);
    variables::check_env_file(project, &services, &last, findings);
    files::check(project, &services, &last, findings);

    let mut volumes = &facts.record.settings.volumes & &facts.snapshot.volumes;
    let staying = facts.snapshot.objects.iter().filter(|(key, _)| !plan.removal.deleted.contains(*key));
    for path in staying.flat_map(|(_, deployed)| deployed.definition.named_volumes()) {
        volumes.remove(&path);
    }
    files::check_new_services(project, &services, &volumes, &last, findings);
    guards::check(project, &services, &last, findings);

    let next = record::after_deploy(project, &services, &last, &options.accepted);
    // Until the deploy has succeeded, the services may run with either.
    plan.settings.inputs = merge(&next, &last);
    plan.inputs = record::fit(next);
}

/// The inputs in the stack's record, unless they are those of another project.
fn recorded(facts: &Facts) -> Option<&StackInputs> {
    let record = &facts.record;
    let origin = record.deleted_origin.as_deref().unwrap_or(&record.origin);
    if find_other(origin, &facts.origin).is_some() { None } else { record.settings.inputs.as_deref() }
}

fn services<'a>(
    facts: &'a Facts,
    project: &'a Project,
    plan: &'a Plan,
    options: &Options,
) -> Vec<Service<'a>> {
    let building = &options.building;
    let is_same_checkout = facts.record.origin.directory == facts.origin.directory;
    let mut services = Vec::new();
    for name in project.services.keys() {
        let ids = ids(&plan.stack.name, name);
        let Some((object, action)) = plan.steps().find(|(object, _)| ids.contains(&object.id)) else {
            continue;
        };
        let deployed = facts.snapshot.find(object);
        let is_one_off = options.is_one_off && options.selection.named.contains(name);
        let is_kept = options.selection.no_recreate && deployed.is_some() && !action.replaces();
        let is_applied = is_one_off || (!plan.skipped.contains(&object.id) && !is_kept);

        let builds = plan.stack.builds.iter().filter(|build| {
            let is_run = !building.skips(&build.service) && !building.prebuilt.contains_key(&build.service);
            is_applied && is_run && build.users.contains(name)
        });
        let build_uses = builds.flat_map(|build| project.variable_uses(&build.service));
        services.push(Service {
            name,
            object,
            deployed: deployed.map(|deployed| &deployed.definition),
            is_applied,
            is_replaced: is_one_off || action.replaces(),
            is_one_off,
            is_same_checkout,
            uses: project.variable_uses(name).into_iter().filter(|found| found.key != "build").collect(),
            build_uses: build_uses.filter(|found| found.key == "build").collect(),
        });
    }
    services
}
