//! Finds out what [placement](crate::logic::placement) needs to know about the hosts of a stack's services.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use compose::stack::{Object, Stack};
use model::docker::NetworkOwner;
use model::stacks::{HostPath, MAX_LOCATED_PATHS};

use crate::logic::planner::agents::AgentState;
use crate::logic::planner::facts::{Facts, Step};
use crate::logic::planner::snapshot::Snapshot;

#[derive(Debug, Default)]
pub struct Hosts {
    /// See [`model::stacks::StackSettings::hosts`].
    pub kept: BTreeMap<String, String>,
    /// Where the services run that use their host or share a network, and aren't pinned to it, by their ids.
    pub running: BTreeMap<String, String>,
    /// What each agent has at the stack's host paths, by its id. Empty unless a service mounts a new one.
    pub paths: BTreeMap<String, BTreeMap<String, HostPath>>,
}

impl Hosts {
    /// Adds the deployed services' hosts to `kept`, those of the stack's record. Asks Marathon only if a service that uses its
    /// host isn't pinned, and the agents only if a host path is new.
    pub fn new(facts: &Facts, stack: &Stack, kept: BTreeMap<String, String>) -> Step<Hosts> {
        let snapshot = &facts.snapshot;
        let mut hosts = Hosts { kept, ..Hosts::default() };
        hosts.kept.extend(of_deployed(&stack.name, snapshot));

        let sets = stack.placement_sets.iter().map(|set| &set.members);
        let in_shared_networks = sets
            .filter(|members| members.iter().any(|index| joins_network(&stack.objects[*index])))
            .flatten();
        let users =
            || stack.host_users.iter().chain(in_shared_networks.clone()).map(|index| &stack.objects[*index]);
        if users()
            .filter_map(|object| snapshot.find(object))
            .any(|deployed| deployed.definition.pinned_host().is_none())
        {
            let user_apps = facts.live_apps()?.iter().filter(|app| users().any(|object| object.id == app.id));
            hosts.running =
                user_apps.filter_map(|app| Some((app.id.clone(), app.tasks.first()?.host.clone()))).collect();
        }

        let members =
            || stack.placement_sets.iter().flat_map(|set| &set.members).map(|index| &stack.objects[*index]);
        let has_new_path = |object: &Object| {
            let old_paths =
                snapshot.find(object).map(|deployed| Vec::from_iter(deployed.definition.host_paths()));
            object
                .definition
                .host_paths()
                .any(|path| old_paths.as_ref().is_none_or(|old_paths| !old_paths.contains(&path)))
        };
        if members().any(has_new_path) {
            let paths = members().flat_map(|object| object.definition.host_paths()).map(|(path, _)| path);
            let paths: BTreeSet<&str> = paths.take(MAX_LOCATED_PATHS).collect();
            hosts.paths.clone_from(facts.located(&paths)?);
        }
        Ok(hosts)
    }

    /// Where a service of the stack has written to this path, or else above or below it.
    pub fn last_host_of(&self, path: &str) -> Option<&str> {
        let overlaps = |kept_path: &str| {
            Path::new(path).starts_with(kept_path) || Path::new(kept_path).starts_with(path)
        };
        let overlapping =
            || self.kept.iter().find(|(kept_path, _)| overlaps(kept_path)).map(|(_, host)| host);
        self.kept.get(path).or_else(overlapping).map(String::as_str)
    }

    /// What the agent has at this host path; `None` if it wasn't asked or didn't answer.
    pub fn find(&self, agent: &AgentState, path: &str) -> Option<HostPath> {
        self.paths.get(&agent.agent.id)?.get(path).copied()
    }
}

/// Whether a service runs in the network namespace of another one.
pub fn joins_network(service: &Object) -> bool {
    service.definition.parameters().iter().any(|parameter| parameter.key.as_str() == NetworkOwner::PARAMETER)
}

/// The hosts of the paths to which the deployed services write, by path.
pub fn of_deployed(stack: &str, snapshot: &Snapshot) -> BTreeMap<String, String> {
    let mut hosts = BTreeMap::new();
    for definition in snapshot.owned_by(stack).map(|key| &snapshot.objects[key].definition) {
        if let Some(host) = definition.pinned_host() {
            hosts.extend(definition.written_host_paths().map(|path| (path.to_owned(), host.to_owned())));
        }
    }
    hosts
}
