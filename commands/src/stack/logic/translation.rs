//! Collects the flags and the facts about the cluster with which a Compose project is translated.

use client::Permissions;
use compose::build::BuildOptions;
use compose::{Project, translate};
use security::access::Rule;

use super::earlier_rules;
use super::prepare::Options;
use super::snapshot::Snapshot;
use crate::stack::Clients;
use crate::stack::read::agents::AgentState;
use crate::stack::read::host_paths;

const TIME_ZONE_FILES: [&str; 2] = ["/etc/localtime", "/etc/timezone"];

/// What the command has read so far.
pub(crate) struct Inputs<'a> {
    pub project: &'a Project,
    pub snapshot: &'a Snapshot,
    pub options: &'a Options,
    pub agents: &'a [AgentState],
    /// Those at the stack's path.
    pub permissions: &'a Permissions,
}

/// The options of the translation, before its images are known.
pub(crate) async fn options(clients: &Clients, inputs: Inputs<'_>) -> translate::Options {
    let Inputs { project, snapshot, options, agents, permissions } = inputs;
    let policy = &permissions.policy;
    let forbids = |rule| policy.as_ref().is_some_and(|policy| !policy.restrictions().allows(rule));
    let mounts = host_paths::fetch_facts(
        &clients.master,
        project,
        snapshot,
        options,
        agents,
        forbids(Rule::HostPaths),
    )
    .await;

    let mut allowed =
        agents.iter().flat_map(|state| TIME_ZONE_FILES.map(|path| state.allows_host_path(path)));
    // At least one agent's settings are known, and none forbids the time zone files.
    let has_time_zones = allowed.clone().any(|is_allowed| is_allowed.is_some())
        && allowed.all(|is_allowed| is_allowed != Some(false));

    let networks = &snapshot.networks;
    translate::Options {
        default_memory_limit: options.settings.default_memory_limit,
        earlier: options.earlier.clone(),
        lacking: options.lacking.clone(),
        deployed: earlier_rules::deployed(project, snapshot),
        dynamic_ports: options.settings.dynamic_ports,
        has_old_agents: agents.iter().any(|state| state.is_old),
        is_host_forbidden: forbids(Rule::HostNetwork),
        networks: networks
            .networks
            .iter()
            .map(|network| &network.name)
            .chain(&networks.cni)
            .cloned()
            .collect(),
        images: Default::default(),
        mounts,
        time_zone_files: has_time_zones && !forbids(Rule::HostPaths),
        network: policy.as_ref().and_then(|policy| policy.policy.networks.first().cloned()),
        limits_are_requests: forbids(Rule::BeyondQuota),
        build: BuildOptions {
            builds_all: options.building.is_wanted == Some(true),
            pulls: options.pull,
            registry: options.settings.build_registry.clone(),
            has_cluster_registry: clients.registry.is_some(),
            kept: options.settings.images.clone(),
            made: options.building.made.clone().unwrap_or_default(),
            ..BuildOptions::default()
        },
    }
}
