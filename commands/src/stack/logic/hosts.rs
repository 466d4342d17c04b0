//! Finds out what [placement](super::placement) needs to know about the hosts of a stack's services.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use client::{Agent, Master, escape, json_request, parse};
use compose::stack::{Object, Stack};
use futures_util::future::join_all;
use model::stacks::{HostPath, MAX_LOCATED_PATHS};
use serde_json::json;

use super::snapshot::Snapshot;
use crate::stack::read::agents::AgentState;
use crate::stack::rollout::watch::Feed;
use crate::stack::{Clients, MAX_PARALLEL};

#[derive(Debug, Default)]
pub(crate) struct Hosts {
    /// See [`model::stacks::StackSettings::hosts`].
    pub kept: BTreeMap<String, String>,
    /// Where the services run that use their host and aren't pinned to it, by their ids.
    pub running: BTreeMap<String, String>,
    /// What each agent has at the stack's host paths, by its id. Empty unless a service mounts a new one.
    pub paths: BTreeMap<String, BTreeMap<String, HostPath>>,
}

impl Hosts {
    /// Adds the deployed services' hosts to `kept`, those of the stack's record. Asks Marathon only if a service that uses its
    /// host isn't pinned, and the agents only if a host path is new.
    pub async fn fetch(
        clients: &Clients,
        stack: &Stack,
        snapshot: &Snapshot,
        agents: &[AgentState],
        kept: BTreeMap<String, String>,
    ) -> anyhow::Result<Hosts> {
        let mut hosts = Hosts { kept, ..Hosts::default() };
        hosts.kept.extend(of_deployed(&stack.name, snapshot));

        let users = || stack.host_users.iter().map(|index| &stack.objects[*index]);
        if users()
            .filter_map(|object| snapshot.find(object))
            .any(|deployed| deployed.definition.pinned_host().is_none())
        {
            let apps = Feed::new(&clients.marathon, &stack.name).next().await?.apps;
            let user_apps = apps.into_iter().filter(|app| users().any(|object| object.id == app.id));
            hosts.running =
                user_apps.filter_map(|app| Some((app.id, app.tasks.first()?.host.clone()))).collect();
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
            for agents in agents.chunks(MAX_PARALLEL) {
                let located =
                    join_all(agents.iter().map(|state| locate(&clients.master, state, &stack.name, &paths)))
                        .await;
                hosts.paths.extend(located.into_iter().flatten());
            }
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

/// Asks an agent what it has at these host paths, and returns that with its id. `None` if it is away or too old.
pub(crate) async fn locate(
    master: &Master,
    state: &AgentState,
    stack: &str,
    paths: &BTreeSet<&str>,
) -> Option<(String, BTreeMap<String, HostPath>)> {
    if state.keeps_files != Some(true) {
        return None;
    }
    Some((state.agent.id.clone(), locate_on(master, &state.agent, stack, paths, "entries").await.ok()?))
}

/// What an agent has at those of these host paths that the `stack` may mount. `count` is `entries` or `files`: what a
/// directory must have to be present.
pub(crate) async fn locate_on(
    master: &Master,
    agent: &Agent,
    stack: &str,
    paths: &BTreeSet<&str>,
    count: &str,
) -> anyhow::Result<BTreeMap<String, HostPath>> {
    let request = json_request(
        &format!("/api/volumes?action=locate&count={count}&stack={}", escape(stack)),
        &json!(paths),
    );
    let reply = master.client_for(agent)?.send(&request).await?;
    anyhow::ensure!(reply.status.is_success(), "{} {}", reply.status, reply.message());
    Ok(parse(&reply.body)?)
}

/// The hosts of the paths to which the deployed services write, by path.
pub(crate) fn of_deployed(stack: &str, snapshot: &Snapshot) -> BTreeMap<String, String> {
    let mut hosts = BTreeMap::new();
    for definition in snapshot.owned_by(stack).map(|key| &snapshot.objects[key].definition) {
        if let Some(host) = definition.pinned_host() {
            hosts.extend(definition.written_host_paths().map(|path| (path.to_owned(), host.to_owned())));
        }
    }
    hosts
}
