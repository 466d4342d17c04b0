//! Collects what the cluster knows about the sources of a Compose project's mounts.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, UdpSocket};

use client::Master;
use compose::Project;
use compose::translate::{MountFacts, paths_to_locate, stack_name};
use futures_util::future::join_all;
use model::stacks::{HostPath, MAX_LOCATED_PATHS};

use super::agents::AgentState;
use crate::stack::MAX_PARALLEL;
use crate::stack::logic::hosts::locate;
use crate::stack::logic::prepare::Options;
use crate::stack::logic::snapshot::Snapshot;

/// What an agent has at the paths that the stack may mount there; `None` if it didn't answer.
type Answer = Option<BTreeMap<String, HostPath>>;

/// Asks the agents only if an absolute source is in the project or has files on this machine, and the stack's policy
/// allows host paths.
pub(crate) async fn fetch_facts(
    master: &Master,
    project: &Project,
    snapshot: &Snapshot,
    options: &Options,
    agents: &[AgentState],
    forbids_host_paths: bool,
) -> MountFacts {
    let stack = stack_name(&project.name);
    let open_paths = paths_to_locate(project);
    let paths: BTreeSet<&str> = open_paths.iter().take(MAX_LOCATED_PATHS).map(String::as_str).collect();
    let mut answers = Vec::new();
    if forbids_host_paths {
        // Every agent would give this answer.
        answers.push(Some(BTreeMap::new()));
    } else if !paths.is_empty() {
        for agents in agents.chunks(MAX_PARALLEL) {
            let located = join_all(agents.iter().map(|state| locate(master, state, &stack, &paths))).await;
            answers.extend(located.into_iter().map(|answer| answer.map(|(_, found)| found)));
        }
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

    MountFacts {
        recorded: options.settings.mounts.clone(),
        volumes: &snapshot.volumes | &options.settings.volumes,
        written_host_paths: options.settings.hosts.keys().cloned().collect(),
        on_agents,
        not_on_reachable_agents,
        lacks_subpaths: options.lacks_subpaths,
        is_literal: options.has_literal_mounts,
        is_remote_client: !agents.iter().any(|state| is_this_machine(&state.agent.hostname)),
    }
}

/// Whether an agent's name is this machine's host name, or one of its addresses.
fn is_this_machine(hostname: &str) -> bool {
    match hostname.parse::<IpAddr>() {
        Ok(address) => UdpSocket::bind((address, 0)).is_ok(),
        Err(_) => {
            let short_name = |name: &str| name.split('.').next().unwrap_or_default().to_ascii_lowercase();
            let name = short_name(hostname);
            name == "localhost" || name == short_name(&rustix::system::uname().nodename().to_string_lossy())
        }
    }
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
    fn this_machine_is_known_by_name_and_by_address() {
        let name = rustix::system::uname().nodename().to_string_lossy().to_uppercase();
        assert!(is_this_machine(&format!("{name}.example")) && is_this_machine("127.0.0.1"));
        assert!(!is_this_machine(&format!("other-{name}")) && !is_this_machine("203.0.113.9"));
    }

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
