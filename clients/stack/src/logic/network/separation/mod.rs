//! Separates the services of a Compose stack by their networks, with a [label](model::stack_networks). No I/O.
//!
//! A new stack is separated. One that was deployed without the label may rely on being open, so it stays so until
//! `--force_recreate` replaces all of its services. Once an app has the label, all services get it.

#[cfg(test)]
mod tests;
pub mod widening;

use std::collections::{BTreeMap, BTreeSet};

use api::definition::Definition;
use compose::stack::{Kind, Stack};
use compose::translate::ids;
use compose::{Location, Project};
use model::stack_networks::{NETWORKS_LABEL, StackNetworks};
use model::stacks::Separation;
use widening::Widening;

use crate::logic::planner::agents::AgentState;
use crate::logic::planner::findings::Findings;
use crate::logic::planner::losses::LossKind;
use crate::logic::planner::plan::Plan;
use crate::logic::planner::services::ServiceSelection;
use crate::logic::planner::snapshot::{Key, Snapshot};

/// Maximum number of agents or apps that a message names.
const MAX_NAMED: usize = 5;

/// What a plan does about separation, apart from its labels.
#[derive(Debug, Default)]
pub struct Transition {
    pub widenings: Vec<Widening>,
    /// For the stack's record, once the plan has succeeded.
    pub result: Option<Separation>,
}

/// The services that a command is about, by the ids of their apps and jobs.
#[derive(Default)]
struct Scope {
    /// They get their new definition.
    updated: BTreeSet<String>,
    recreated: BTreeSet<String>,
}

fn networks_of(definition: &Definition) -> Option<StackNetworks> {
    StackNetworks::parse(definition.label(NETWORKS_LABEL)?).ok()
}

fn is_on_overlay(definition: &Definition) -> bool {
    definition.networks().iter().any(|network| !network.name.as_str().is_empty())
}

/// The deployed workloads of a stack that are on an overlay network, with their labels.
fn deployed_networks(stack: &str, snapshot: &Snapshot) -> BTreeMap<Key, Option<StackNetworks>> {
    let members = snapshot.owned_by(stack).map(|key| (key, &snapshot.objects[key].definition));
    let members = members.filter(|(_, definition)| is_on_overlay(definition));
    members.map(|(key, definition)| (key.clone(), networks_of(definition))).collect()
}

/// Whether a stack is deployed without labels. Jobs count only without apps, since a rollback leaves them as they are.
fn is_open(deployed: &BTreeMap<Key, Option<StackNetworks>>) -> bool {
    let has_apps = deployed.keys().any(|key| key.kind == Kind::App);
    let mut deciding = deployed.iter().filter(|(key, _)| key.kind == Kind::App || !has_apps);
    !deployed.is_empty() && deciding.all(|(_, networks)| networks.is_none())
}

/// Gives the services of a project their labels, unless the stack stays open.
pub fn assign(
    stack: &mut Stack,
    snapshot: &Snapshot,
    project: &Project,
    selection: &ServiceSelection,
) -> anyhow::Result<()> {
    let mut scope = Scope::default();
    for name in selection.resolve(project)? {
        if !selection.no_recreate {
            scope.updated.extend(ids(&stack.name, name));
        }
        if selection.recreates(name) {
            scope.recreated.extend(ids(&stack.name, name));
        }
    }
    set_labels(stack, snapshot, &scope);
    Ok(())
}

fn set_labels(stack: &mut Stack, snapshot: &Snapshot, scope: &Scope) {
    let deployed = deployed_networks(&stack.name, snapshot);
    let is_recreated = |key: &Key| scope.recreated.contains(&key.id) || !stack.networks.contains_key(&key.id);
    if is_open(&deployed) && (scope.recreated.is_empty() || !deployed.keys().all(is_recreated)) {
        return;
    }

    let lagging: Vec<(&StackNetworks, &StackNetworks)> = deployed
        .iter()
        .filter(|(key, _)| !scope.updated.contains(&key.id))
        .filter_map(|(key, old)| old.as_ref().zip(stack.networks.get(&key.id)))
        .collect();

    for object in stack.objects.iter_mut().filter(|object| object.kind != Kind::Network) {
        let Some(wanted) = stack.networks.get(&object.id) else { continue };
        let mut networks = wanted.clone();
        // It stays in its former networks for a peer that this command leaves there.
        if let Some(Some(old)) = deployed.get(&Key::of(object)) {
            for (peer_old, peer_wanted) in &lagging {
                if old.shares_network_with(peer_old)
                    && wanted.shares_network_with(peer_wanted)
                    && !networks.shares_network_with(peer_old)
                {
                    networks = widening::join(&networks, old);
                }
            }
        }
        object.definition.set_label(NETWORKS_LABEL, &networks.to_string());
    }
}

/// Gives the services of a release from before the separation their present labels. If the separation has never been
/// completed, it may be what the rollback is to undo, so they get none.
pub fn keep_deployed(stack: &mut Stack, snapshot: &Snapshot, recorded: Option<Separation>) {
    for object in stack.objects.iter_mut().filter(|object| is_on_overlay(&object.definition)) {
        if recorded != Some(Separation::Open)
            && object.definition.label(NETWORKS_LABEL).is_none()
            && let Some(label) =
                snapshot.find(object).and_then(|deployed| deployed.definition.label(NETWORKS_LABEL))
        {
            object.definition.set_label(NETWORKS_LABEL, label);
        }
        if let Some(networks) = networks_of(&object.definition) {
            stack.networks.insert(object.id.clone(), networks);
        }
    }
}

/// What these networks forbid first, as a clause about an open stack; `None` if they forbid nothing.
fn first_restriction(networks: &BTreeMap<String, StackNetworks>) -> Option<String> {
    for (id, first) in networks {
        if let Some((other, _)) = networks.iter().find(|(_, second)| !first.shares_network_with(second)) {
            return Some(format!("{id} reaches {other}"));
        }
    }
    let (id, _) = networks.iter().find(|(_, networks)| networks.is_internal())?;
    Some(format!("{id} reaches the outside"))
}

/// The labels of the stack's apps on overlay networks, by id, once the plan has succeeded.
fn resulting_networks(plan: &Plan, snapshot: &Snapshot) -> BTreeMap<String, Option<StackNetworks>> {
    let mut apps = BTreeMap::new();
    for (key, networks) in deployed_networks(&plan.stack.name, snapshot) {
        let is_removed = plan.removal.deleted.contains(&key) || plan.former_kinds.contains(&key);
        if key.kind == Kind::App && !is_removed && !snapshot.objects[&key].is_stopped() {
            apps.insert(key.id, networks);
        }
    }
    for (app, _) in plan.steps().filter(|(object, action)| object.kind == Kind::App && action.is_change()) {
        apps.remove(&app.id);
        if is_on_overlay(&app.definition) {
            apps.insert(app.id.clone(), networks_of(&app.definition));
        }
    }
    apps
}

/// The state of a stack after a plan, and a message unless it is as the files say.
fn judge(plan: &Plan, snapshot: &Snapshot) -> (Option<Separation>, Option<String>) {
    let stack = &plan.stack;
    let name = &stack.name;
    let resulting = resulting_networks(plan, snapshot);
    let mut networks: BTreeMap<String, StackNetworks> =
        resulting.iter().filter_map(|(id, networks)| Some((id.clone(), networks.clone()?))).collect();
    networks.extend(stack.networks.clone());
    let recreate = format!("`tepui compose -p {name} up -d --force_recreate`");

    // A release without labels doesn't say what its files wanted.
    if stack.networks.is_empty() && resulting.values().any(Option::is_none) {
        return match plan.settings.separation {
            None | Some(Separation::Unneeded) => (plan.settings.separation, None),
            Some(_) => {
                let message =
                    format!("{name}: networks don't separate its services; {recreate} separates them");
                (Some(Separation::Open), Some(message))
            }
        };
    }

    let Some(restriction) = first_restriction(&networks) else { return (Some(Separation::Unneeded), None) };
    if stack.objects.iter().all(|object| object.definition.label(NETWORKS_LABEL).is_none()) {
        let message = format!(
            "{name}: it was deployed before networks separated services, so {restriction}, unlike on Docker; \
             {recreate} restarts all services and separates them"
        );
        return (Some(Separation::Open), Some(message));
    }

    let mut lagging = Vec::new();
    for (id, networks) in &resulting {
        if networks.is_none()
            || stack.networks.get(id).is_some_and(|wanted| networks.as_ref() != Some(wanted))
        {
            lagging.push(id.clone());
        }
    }
    if lagging.is_empty() {
        return (Some(Separation::Complete), None);
    }

    let message = format!(
        "{name}: the networks in the files don't yet apply to {}; run `tepui compose -p {name} up -d` for all \
         services and profiles, with --prune for removed ones",
        compose::first_few(&lagging, MAX_NAMED)
    );
    (Some(Separation::Partial), Some(message))
}

/// Completes a plan with its [`Transition`], and with the state that the record has while it runs. Reports what stays
/// open.
pub fn complete(plan: &mut Plan, snapshot: &Snapshot, agents: &[AgentState], findings: &mut Findings) {
    if !plan.is_compose {
        plan.settings.separation = Some(Separation::Unneeded);
        plan.separation.result = plan.settings.separation;
        return;
    }

    let (result, message) = judge(plan, snapshot);
    findings.notes.extend(message.map(|message| Location::default().problem(message)));
    let deployed = deployed_networks(&plan.stack.name, snapshot);
    plan.separation = Transition { widenings: widening::plan(plan, &deployed, snapshot), result };
    plan.settings.separation = result;
    if !matches!(result, Some(Separation::Complete | Separation::Partial)) {
        return;
    }

    let is_relabelled = plan.steps().any(|(object, action)| {
        action.is_change()
            && deployed.get(&Key::of(object)).is_some_and(|old| *old != networks_of(&object.definition))
    });
    if is_open(&deployed) {
        plan.settings.separation = Some(Separation::Open);
    } else if is_relabelled {
        plan.settings.separation = Some(Separation::Partial);
    }

    let mut hosts_by_cause: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for state in agents {
        if let Some(cause) = &state.separation_problem {
            hosts_by_cause.entry(cause).or_default().push(state.agent.hostname.clone());
        }
    }
    let labelled = deployed.into_iter().filter_map(|(key, networks)| Some((key.id, networks?))).collect();
    let is_new = first_restriction(&labelled).is_none();
    for (cause, hosts) in hosts_by_cause {
        let problem = Location::default().problem(format!(
            "{}: networks may not separate the instances on {}, where the agent can't enforce them: {cause}",
            plan.stack.name,
            compose::first_few(&hosts, MAX_NAMED)
        ));
        if is_new {
            findings.add_loss(LossKind::Ignored, "networks", problem);
        } else {
            findings.notes.push(problem);
        }
    }
}
