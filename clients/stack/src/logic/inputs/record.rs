//! Decides what the stack's record says about the inputs.

use std::collections::BTreeSet;

use compose::{Project, VariableUse};
use model::stack_inputs::StackInputs;

use super::{Service, effects, guards};
use crate::logic::planner::losses::{Accepted, LossKind};

/// Limit of the inputs as JSON, which leaves most of the record to the other settings.
const MAX_BYTES: usize = 24 << 10;

/// The inputs once the plan is carried out. What it leaves alone keeps those of the `last` deploy.
pub(super) fn after_deploy(
    project: &Project,
    services: &[Service<'_>],
    last: &StackInputs,
    accepted: &Accepted,
) -> StackInputs {
    let mut next = StackInputs { files: project.inputs.files.clone(), ..StackInputs::default() };
    let applied = || services.iter().filter(|service| service.is_applied);
    let names = applied().map(|service| service.name);
    let stand_in = project.stand_in.iter().map(|stand_in| stand_in.service.as_str());
    let uses: Vec<&VariableUse> =
        names.chain(stand_in).flat_map(|name| project.variable_uses(name)).collect();
    add_variables(&mut next, &uses, last);

    for file in &project.inputs.optional_env_files {
        if applied().any(|service| service.name == file.service) {
            let variables = file.variables.iter().flatten();
            let passwords =
                variables.filter(|(name, value)| !value.is_empty() && effects::is_password(name, value));
            for (name, _) in passwords {
                next.optional_passwords.entry(file.name.clone()).or_default().insert(name.clone());
            }
        }
    }

    for service in applied() {
        let guards = guards::count(&service.object.definition);
        if [guards.password, guards.allow_list, guards.address].iter().any(|count| count.guarded > 0) {
            next.guards.insert(service.object.id.clone(), guards);
        }
    }

    next.complete(&remainder(project, services, last, accepted));
    next
}

/// Adds the variables without which the project would differ.
fn add_variables(next: &mut StackInputs, uses: &[&VariableUse], last: &StackInputs) {
    // A variable of an `env_file` is set only in that file.
    let unset: BTreeSet<String> =
        uses.iter().filter(|found| found.value.is_none()).map(|found| found.id()).collect();
    for found in uses {
        let id = found.id();
        let Some(value) = found.value.as_ref().filter(|value| !value.is_empty()) else { continue };
        if found.value == found.default || unset.contains(&id) {
            continue;
        }

        // A pipeline that has the variable in its shell must not hide that other checkouts need the file.
        let env_file = match last.variables.get(&id) {
            Some(earlier) if found.env_file.is_empty() => earlier,
            _ => &found.env_file,
        };
        if effects::is_password(&found.name, value) {
            next.passwords.insert(id.clone());
        }
        next.variables.insert(id, env_file.clone());
    }
}

/// The part of the `last` inputs that belongs to the services and builds which the plan leaves alone.
fn remainder(
    project: &Project,
    services: &[Service<'_>],
    last: &StackInputs,
    accepted: &Accepted,
) -> StackInputs {
    let mut settled = BTreeSet::new();
    let mut pending = BTreeSet::new();
    for service in services {
        for found in project.variable_uses(service.name) {
            let is_settled =
                if found.key == "build" { !service.build_uses.is_empty() } else { service.is_applied };
            if is_settled {
                settled.insert(found.id());
            } else if !accepted.contains(LossKind::Unset, &found.name) {
                pending.insert(found.id());
            }
        }
    }
    let inactive = project.disabled.iter().flat_map(|name| project.variable_uses(name));
    pending.extend(
        inactive.filter(|found| !accepted.contains(LossKind::Unset, &found.name)).map(VariableUse::id),
    );

    // The services of a missing file go on running.
    let lacks_file = !last.files.is_subset(&project.inputs.files);
    let is_kept = |id: &String| pending.contains(id) || (lacks_file && !settled.contains(id));
    let is_skipped = |name: &str| services.iter().any(|service| service.name == name && !service.is_applied);
    let optional_files = &project.inputs.optional_env_files;

    let mut rest = last.clone();
    rest.variables.retain(|id, _| is_kept(id));
    rest.passwords.retain(is_kept);
    rest.optional_passwords.retain(|name, passwords| {
        passwords.retain(|password| !accepted.contains(LossKind::Unset, password));
        optional_files.iter().any(|file| file.name == *name && is_skipped(&file.service))
    });
    rest.guards
        .retain(|id, _| services.iter().any(|service| service.object.id == *id && !service.is_applied));
    if services.iter().all(|service| service.is_applied) {
        rest.files.clear();
    }
    rest
}

/// What the deployed definitions show of the unset variables, for a stack whose record has no inputs.
pub(super) fn infer(project: &Project, services: &[Service<'_>]) -> StackInputs {
    let env_file = if project.inputs.env_files.is_empty() { ".env" } else { "" };
    let mut last = StackInputs::default();
    for service in services {
        let Some(deployed) = service.deployed else { continue };
        for found in service.uses.iter().filter(|found| found.value.is_none()) {
            if effects::shows_value(found, deployed, &service.object.definition) {
                let source = if found.default.is_some() { env_file } else { "" };
                last.variables.insert(found.id(), source.to_owned());
            }
        }

        let optional_files = project.inputs.optional_env_files.iter();
        for file in optional_files.filter(|file| file.service == service.name && file.variables.is_none()) {
            let mut variables = effects::environment(deployed);
            variables.retain(|name, value| !value.is_empty() && effects::is_password(name, value));
            last.optional_passwords.entry(file.name.clone()).or_default().extend(variables.into_keys());
        }
    }
    last
}

/// The inputs of both deploys, for the stack's record.
pub fn merge(preferred: &StackInputs, other: &StackInputs) -> Option<Box<StackInputs>> {
    let mut both = preferred.clone();
    both.complete(other);
    fit(both)
}

/// The inputs that fit into a record: those of a huge project lack the variables other than passwords.
pub(super) fn fit(mut inputs: StackInputs) -> Option<Box<StackInputs>> {
    let fits = |inputs: &StackInputs| serde_json::json!(inputs).to_string().len() <= MAX_BYTES;
    if !fits(&inputs) {
        inputs.variables.retain(|id, _| inputs.passwords.contains(id));
    }
    fits(&inputs).then(|| Box::new(inputs))
}
