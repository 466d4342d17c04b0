//! Reports the passwords, the routes and the data that services would lose because a Compose file is left out.

use std::collections::BTreeSet;

use api::definition::Definition;
use client::masking::has_password_argument;
use compose::{Location, Project};
use model::project_files::is_project_volume;
use model::replicas::replica_of;
use model::stack_inputs::StackInputs;

use super::variables::is_lost;
use super::{Service, effects};
use crate::logic::network::routes::routes_of;
use crate::logic::planner::findings::Findings;
use crate::logic::planner::losses::LossKind;

/// Compose reads such a file unless the command has `-f`.
pub fn is_override(file: &str) -> bool {
    file.contains(".override.")
}

/// The files of the last deploy that are missing, unless the command names others in their place.
pub fn forgotten<'a>(project: &Project, last: &'a StackInputs) -> Vec<&'a str> {
    let files = &project.inputs.files;
    if !files.difference(&last.files).all(|file| is_override(file)) {
        return Vec::new();
    }
    last.files.iter().filter(|file| !files.contains(*file)).map(String::as_str).collect()
}

/// The end of a refusal, if there are [`forgotten`] files.
fn describe_forgotten(project: &Project, last: &StackInputs) -> Option<String> {
    let files = forgotten(project, last);
    let list = files.join(" and ");
    (!files.is_empty())
        .then(|| format!("and the command lacks {list} of the last deploy; give all files with -f"))
}

pub(super) fn check(
    project: &Project,
    services: &[Service<'_>],
    last: &StackInputs,
    findings: &mut Findings,
) {
    let Some(cause) = describe_forgotten(project, last) else { return };

    for service in services.iter().filter(|service| service.is_replaced) {
        let Some(old) = service.deployed else { continue };
        let new = &service.object.definition;
        let problem = |what: String| {
            let message = format!("{} would lose {what}, {cause}", service.name);
            service.object.location.problem(message)
        };

        let variables = effects::environment(new);
        let mut old_variables = effects::environment(old);
        // These have a loss of their own.
        for found in
            service.uses.iter().filter(|found| is_lost(found, project, last, service.is_same_checkout))
        {
            old_variables.remove(&found.entry);
        }
        for (name, value) in old_variables {
            if !value.is_empty()
                && effects::is_password(&name, &value)
                && variables.get(&name) != Some(&value)
            {
                findings.add_loss(LossKind::Unset, &name, problem(format!("the value of {name}")));
            }
        }

        let has_password = |definition: &Definition| has_password_argument(&definition.to_json()["args"]);
        if has_password(old) && !has_password(new) {
            findings.add_loss(
                LossKind::Open,
                service.name,
                problem("the password in its command".to_owned()),
            );
        }

        let has_route = |definition| routes_of(definition).iter().any(|task| !task.http.is_empty());
        if has_route(old) && !has_route(new) {
            findings.add_loss(LossKind::Host, service.name, problem("its routes".to_owned()));
        }

        // A project's directory is often mounted only for development.
        let mut lost: BTreeSet<String> = &effects::data(old) - &effects::data(new);
        lost.retain(|path| !is_project_volume(path));
        for path in lost {
            findings.add_loss(LossKind::Volume, &path, problem(format!("its data in {path}")));
        }
    }
}

/// After `down` or a rename there is no definition to compare with. `volumes` are those of the stack that no deployed app
/// goes on mounting.
pub(super) fn check_new_services(
    project: &Project,
    services: &[Service<'_>],
    volumes: &BTreeSet<String>,
    last: &StackInputs,
    findings: &mut Findings,
) {
    let Some(cause) = describe_forgotten(project, last) else { return };
    if !services.iter().any(|service| service.is_replaced && service.deployed.is_none()) {
        return;
    }

    let mounted: BTreeSet<String> =
        services.iter().flat_map(|service| service.object.definition.named_volumes()).collect();
    for path in
        volumes.difference(&mounted).filter(|path| !is_project_volume(path) && replica_of(path).is_none())
    {
        let message = format!("no service would mount the volume {path}, {cause}");
        findings.add_loss(LossKind::Volume, path, Location::default().problem(message));
    }
}
