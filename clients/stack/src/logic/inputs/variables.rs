//! Reports the variables that would lose their values.

use std::collections::BTreeMap;

use compose::{Problem, Project, VariableUse};
use model::stack_inputs::StackInputs;

use super::Service;
use super::effects::{self, MOUNT_KEYS};
use crate::logic::planner::findings::Findings;
use crate::logic::planner::losses::LossKind;

/// Reports each variable once, at its first use.
pub(super) fn check(
    project: &Project,
    services: &[Service<'_>],
    last: &StackInputs,
    findings: &mut Findings,
) {
    let mut losses = BTreeMap::<&str, Problem>::new();
    for service in services {
        let is_affected = |found: &&VariableUse| {
            let is_unused = service.is_one_off && (found.key == "ports" || found.is_for_ingress());
            service.is_replaced
                && !is_unused
                && !effects::is_harmless(found, service.deployed, &service.object.definition)
        };
        let lost = service
            .uses
            .iter()
            .copied()
            .filter(|found| is_lost(found, project, last, service.is_same_checkout));
        let lost_in_build = service
            .build_uses
            .iter()
            .copied()
            .filter(|found| is_lost(found, project, last, service.is_same_checkout));
        for found in lost.filter(is_affected).chain(lost_in_build) {
            let message = describe(&found.name, &last.variables[&found.id()]);
            losses.entry(&found.name).or_insert_with(|| found.at.problem(message));
        }

        for found in service.uses.iter().filter(|found| empties_password(found, service)) {
            let VariableUse { name, entry, .. } = found;
            let message =
                format!("the variable {name} is not set, so {} would lose its {entry}; set it", service.name);
            losses.entry(name).or_insert_with(|| found.at.problem(message));
        }

        for file in project.inputs.optional_env_files.iter().filter(|file| file.service == service.name) {
            if file.variables.is_none() && service.is_replaced {
                let names = last.optional_passwords.get(&file.name).into_iter().flatten();
                for name in names.filter(|name| is_dropped(name, service)) {
                    let message = format!(
                        "{} is missing, which had {name} at the last deploy; supply that file",
                        file.name
                    );
                    losses.entry(name).or_insert_with(|| file.at.problem(message));
                }
            }
        }
    }

    for (name, problem) in losses {
        findings.add_loss(LossKind::Unset, name, problem);
    }
}

/// Reports the critical variables that would come from `.env`, because `--env_file` is forgotten. Another checkout may
/// well have the same values in that file, so there only a change of what is deployed counts.
pub(super) fn check_env_file(
    project: &Project,
    services: &[Service<'_>],
    last: &StackInputs,
    findings: &mut Findings,
) {
    let is_missing = |file: &&String| !file.is_empty() && !project.inputs.env_files.contains(*file);
    let is_judged = |service: &&Service<'_>| {
        service.is_replaced && (service.is_same_checkout || service.deployed.is_some())
    };
    for service in services.iter().filter(is_judged) {
        for found in service.uses.iter().filter(|found| found.env_file == ".env") {
            if let Some(file) = last.variables.get(&found.id()).filter(is_missing)
                && effects::is_critical(found, last.passwords.contains(&found.id()))
                && !effects::is_harmless(found, service.deployed, &service.object.definition)
            {
                let name = &found.name;
                let message = format!(
                    "the variable {name} would come from .env instead of {file}; give that with --env_file"
                );
                findings.add_loss(LossKind::Unset, name, found.at.problem(message));
            }
        }
    }
}

/// A variable of a service's mounted files that has lost its value, such as one in the `content` of a config.
pub fn find_unset_in_files<'a>(
    project: &'a Project,
    service: &str,
    last: Option<&StackInputs>,
) -> Option<&'a str> {
    let may_be_lost = |found: &VariableUse| match last {
        Some(last) => is_lost(found, project, last, true),
        None => found.value.is_none() && found.default.is_none(),
    };
    let mut uses = project.variable_uses(service).into_iter();
    let lost = uses.find(|found| MOUNT_KEYS.contains(&found.key.as_str()) && may_be_lost(found))?;
    Some(lost.name.as_str())
}

/// Whether a variable had a value, and nothing safe stands in for it. A default does for a variable of the shell, since
/// those differ from one command to the next, and where the user has removed it from the very env file of the last deploy.
/// A password is given up in neither way: its line may be misspelt, or a pipeline may have lost its secret.
pub(super) fn is_lost(
    found: &VariableUse,
    project: &Project,
    last: &StackInputs,
    is_same_checkout: bool,
) -> bool {
    let id = found.id();
    let (None, Some(env_file)) = (&found.value, last.variables.get(&id)) else { return false };
    if found.default.is_none() {
        return true;
    }

    let had_password = last.passwords.contains(&id);
    if env_file.is_empty() {
        // Other names, such as GIT_AUTHOR, only resemble those of passwords.
        return ["PASSWORD", "SECRET"].iter().any(|word| found.name.to_ascii_uppercase().contains(word));
    }

    let is_removed = is_same_checkout && project.inputs.env_files.contains(env_file) && !had_password;
    !is_removed && effects::is_critical(found, had_password)
}

/// Whether an unset variable empties a deployed password. It need not have had a value: its name may be misspelt.
fn empties_password(found: &VariableUse, service: &Service<'_>) -> bool {
    let is_unset = found.value.is_none() && found.default.is_none();
    if !is_unset || found.key != "environment" || !service.is_replaced {
        return false;
    }

    let value = |definition| effects::environment(definition).remove(&found.entry).unwrap_or_default();
    let old = service.deployed.map(value).unwrap_or_default();
    !old.is_empty()
        && effects::is_password(&found.entry, &old)
        && value(&service.object.definition).is_empty()
}

/// Whether a service would lack a variable that it has, or may have had before `down`.
fn is_dropped(name: &str, service: &Service<'_>) -> bool {
    let has_it = |definition| effects::environment(definition).contains_key(name);
    service.deployed.is_none_or(has_it) && !has_it(&service.object.definition)
}

fn describe(name: &str, env_file: &str) -> String {
    if env_file.is_empty() {
        format!("the variable {name} is not set, but had a value at the last deploy; set it")
    } else {
        format!("the variable {name} is not set, but had a value from {env_file} at the last deploy; set it")
    }
}
