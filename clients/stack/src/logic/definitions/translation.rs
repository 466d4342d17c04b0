//! Selects the flags and the facts about the cluster with which a Compose project is translated.

use std::collections::{BTreeMap, BTreeSet};

use compose::build::BuildOptions;
use compose::translate::{self, MountFacts, SharedNetwork};
use model::stacks::{HostPath, MAX_LOCATED_PATHS};
use security::access::{PathPolicy, Restrictions, Rule, TIME_ZONE_FILES};

use crate::logic::planner::agents::AgentState;
use crate::logic::planner::facts::{Facts, Step};
use crate::logic::planner::options::Options;
use crate::logic::planner::snapshot::Snapshot;

/// What an agent has at the paths that the stack may mount there; `None` if it didn't answer.
type Answer = Option<BTreeMap<String, HostPath>>;

/// The options of the translation, before its images are known.
pub fn options(facts: &Facts, options: &Options, agents: &[AgentState]) -> Step<translate::Options> {
    let restrictions = facts.permissions()?.policy.as_ref().map(PathPolicy::restrictions);
    let defaults = policy_options(restrictions, &facts.snapshot);
    let mounts = mount_facts(facts, options, agents, defaults.are_host_paths_forbidden)?;

    let mut allowed =
        agents.iter().flat_map(|state| TIME_ZONE_FILES.map(|path| state.allows_host_path(path)));
    // At least one agent's settings are known, and none forbids the time zone files.
    let has_time_zones = allowed.clone().any(|is_allowed| is_allowed.is_some())
        && allowed.all(|is_allowed| is_allowed != Some(false));

    let networks = &facts.snapshot.networks;
    Ok(translate::Options {
        default_memory_limit: options.settings.default_memory_limit,
        keeps_deployed: options.selection.no_recreate && !options.is_one_off,
        is_for_removal: options.is_for_removal,
        with_deployed_networks: options.with_deployed_networks.clone(),
        dynamic_ports: options.settings.dynamic_ports,
        networks: networks
            .networks
            .iter()
            .map(|network| &network.name)
            .chain(&networks.cni)
            .cloned()
            .collect(),
        mounts,
        time_zone_files: has_time_zones,
        build: BuildOptions {
            builds_all: options.building.is_wanted == Some(true),
            prebuilt: options.building.prebuilt.keys().cloned().collect(),
            pulls: options.pull,
            reuses: options.is_one_off && options.building.is_wanted != Some(true),
            registry: options.settings.build_registry.clone(),
            has_cluster_registry: facts.has_registry,
            kept: options.settings.images.clone(),
            made: options.building.made.clone().unwrap_or_default(),
            ..BuildOptions::default()
        },
        ..defaults
    })
}

/// The options that a workload policy decides, with the shared networks that it takes the place of.
pub fn policy_options(restrictions: Option<Restrictions<'_>>, snapshot: &Snapshot) -> translate::Options {
    let forbids = |rule| restrictions.is_some_and(|restrictions| !restrictions.allows(rule));
    let definitions = snapshot.objects.values().map(|deployed| &deployed.definition);
    translate::Options {
        network: restrictions.and_then(|restrictions| restrictions.policy.networks.first().cloned()),
        shared_networks: definitions.filter_map(SharedNetwork::read).collect(),
        is_host_forbidden: forbids(Rule::HostNetwork),
        are_host_paths_forbidden: forbids(Rule::HostPaths),
        limits_are_requests: forbids(Rule::BeyondQuota),
        ..translate::Options::default()
    }
}

/// Asks the agents only if an absolute source is in the project or has files on this machine, and the stack's policy
/// allows host paths.
fn mount_facts(
    facts: &Facts,
    options: &Options,
    agents: &[AgentState],
    forbids_host_paths: bool,
) -> Step<MountFacts> {
    let paths: BTreeSet<&str> =
        facts.paths_to_locate.iter().take(MAX_LOCATED_PATHS).map(String::as_str).collect();
    let mut answers = Vec::new();
    if forbids_host_paths {
        // Every agent would give this answer.
        answers.push(Some(BTreeMap::new()));
    } else if !paths.is_empty() && !agents.is_empty() {
        let located = facts.located(&paths)?;
        answers.extend(agents.iter().map(|state| located.get(&state.agent.id).cloned()));
    }

    let on_agents: BTreeMap<String, HostPath> =
        paths.iter().filter_map(|path| Some(((*path).to_owned(), find_most(path, &answers)?))).collect();
    let has_data =
        |state: &AgentState| options.settings.hosts.values().any(|host| *host == state.agent.hostname);
    let relevant = agents.iter().zip(answers).filter(|(state, _)| state.volumes.is_some() || has_data(state));
    let relevant: Vec<Answer> = relevant.map(|(_, answer)| answer).collect();
    let unknown = paths.into_iter().filter(|path| !on_agents.contains_key(*path));
    let not_on_reachable_agents =
        unknown.filter(|path| find_most(path, &relevant).is_some()).map(str::to_owned).collect();

    Ok(MountFacts {
        recorded: options.settings.mounts.clone(),
        volumes: &facts.snapshot.volumes | &options.settings.volumes,
        written_host_paths: options.settings.hosts.keys().cloned().collect(),
        on_agents,
        not_on_reachable_agents,
        is_literal: options.has_literal_mounts,
        is_remote_client: facts.is_remote_client,
        in_place: crate::logic::files::in_place::stored(&options.settings),
    })
}

/// The most that an agent has at a path. `None` if one that didn't answer may have more.
fn find_most(path: &str, answers: &[Answer]) -> Option<HostPath> {
    // An agent leaves out the paths that it doesn't let the stack mount.
    let most =
        answers.iter().flatten().map(|found| found.get(path).copied().unwrap_or(HostPath::Missing)).max()?;
    (most == HostPath::Present || answers.iter().all(Option::is_some)).then_some(most)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_is_on_no_agent_only_if_all_have_answered() {
        let has = |found: HostPath| Some(BTreeMap::from([("/x".to_owned(), found)]));
        let forbids = || Some(BTreeMap::new());
        for (answers, expected) in [
            (vec![], None),
            (vec![has(HostPath::Missing), None], None),
            (vec![has(HostPath::Empty), None], None),
            (vec![None, has(HostPath::Present)], Some(HostPath::Present)),
            (vec![forbids(), has(HostPath::Empty)], Some(HostPath::Empty)),
            (vec![forbids()], Some(HostPath::Missing)),
        ] {
            assert_eq!(find_most("/x", &answers), expected, "{answers:?}");
        }
    }
}
