//! Chooses the agent of each placement set, and checks that the agents can run a Compose project. No I/O.
//!
//! A set follows its data. It never moves to an agent with empty volumes while its own may still exist.

use std::collections::BTreeMap;

use client::ResourceSummary;
use compose::Location;
use compose::stack::{Object, PlacementSet, Stack, Volume, pinned_host};

use super::Findings;
use super::agents::AgentState;
use super::snapshot::Snapshot;

/// A named volume on an agent.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct PlacedVolume {
    pub path: String,
    pub agent_id: String,
    pub host: String,
}

impl PlacedVolume {
    pub fn new(path: &str, state: &AgentState) -> PlacedVolume {
        PlacedVolume {
            path: path.to_owned(),
            agent_id: state.agent.id.clone(),
            host: state.agent.hostname.clone(),
        }
    }
}

#[derive(Debug, thiserror::Error)]
enum PlacementError {
    #[error(
        "the external volume {0} is on no reachable agent; create it with `tepui volume create {0} AGENT`"
    )]
    MissingExternal(String),
    #[error(
        "volumes that must share an agent are on different agents: {0}; move the data, or delete the \
         copies that aren't needed"
    )]
    Scattered(String),
    #[error("the volumes are on {0}, which the placement constraints exclude")]
    Excluded(String),
    #[error(
        "the volume {volume} may be on {host}, which is unreachable or gone; bring that agent back, or give --force to \
         create an empty volume"
    )]
    Unreachable { volume: String, host: String },
    #[error(
        "no active agent has {cpus} CPUs and {mem} MB with the constraints, ports and host paths of {members}"
    )]
    NoAgent { cpus: String, mem: String, members: String },
}

struct Placer<'a> {
    agents: &'a [AgentState],
    /// Create volumes even if an agent that may have them is away.
    force: bool,
    /// The sets that were placed on each agent, and don't run there yet.
    promised: BTreeMap<&'a str, Vec<PlacementSet>>,
}

/// A placement set with what the cluster knows about it.
struct Demand<'a> {
    set: &'a PlacementSet,
    members: Vec<&'a Object>,
    /// The host to which its deployed members are pinned.
    pinned: Option<&'a str>,
}

/// Pins all placement sets, and returns the volumes to create.
pub(super) fn place(
    stack: &mut Stack,
    snapshot: &Snapshot,
    agents: &[AgentState],
    force: bool,
    findings: &mut Findings,
) -> Vec<PlacedVolume> {
    let mut placer = Placer { agents, force, promised: BTreeMap::new() };
    let mut missing = Vec::new();
    let has_errors = !findings.errors.is_empty();
    for (index, set) in stack.placement_sets.clone().iter().enumerate() {
        let members: Vec<&Object> = set.members.iter().map(|member| &stack.objects[*member]).collect();
        let pinned = members.iter().find_map(|member| pinned_host(&snapshot.find(member)?.json));
        match placer.choose(&Demand { set, members, pinned }) {
            Ok(state) => {
                let host = &state.agent.hostname;
                if state.volumes.is_some() {
                    let new = set.volumes.iter().filter(|volume| !state.has_volume(&volume.path));
                    missing.extend(new.map(|volume| PlacedVolume::new(&volume.path, state)));
                } else {
                    findings
                        .notes
                        .push(set.location.problem(format!("{host}, which has its data, is unreachable")));
                }
                stack.pin(index, host);
            }
            // An error about a port or a host path names the cause more precisely.
            Err(PlacementError::NoAgent { .. }) if has_errors => {}
            Err(error) => findings.errors.push(set.location.problem(error.to_string())),
        }
    }
    missing
}

impl<'a> Placer<'a> {
    fn choose(&mut self, demand: &Demand<'_>) -> Result<&'a AgentState, PlacementError> {
        let Demand { set, pinned, .. } = *demand;
        let is_pinned = |state: &&AgentState| Some(state.agent.hostname.as_str()) == pinned;
        // A host that has registered again under a new id comes before its lost predecessor.
        let home = self.agents.iter().find(is_pinned);
        let (existing, missing): (Vec<&Volume>, Vec<&Volume>) = set
            .volumes
            .iter()
            .partition(|volume| self.agents.iter().any(|state| state.has_volume(&volume.path)));
        let holds_all = |state: &&AgentState| existing.iter().all(|volume| state.has_volume(&volume.path));
        let found = match home {
            Some(home) if home.volumes.is_none() && !set.volumes.is_empty() => {
                return if accepts(set, home) { Ok(home) } else { Err(excluded(home)) };
            }
            _ if existing.is_empty() => home.filter(|home| accepts(set, home)),
            Some(home) if holds_all(&home) => Some(home),
            _ => match self.agents.iter().filter(holds_all).collect::<Vec<_>>()[..] {
                [only] => Some(only),
                ref several => {
                    match several.iter().filter(|state| accepts(set, state)).collect::<Vec<_>>()[..] {
                        [only] => Some(*only),
                        _ => return Err(PlacementError::Scattered(self.describe(&existing))),
                    }
                }
            },
        };
        if let Some(state) = found.filter(|state| !accepts(set, state)) {
            return Err(excluded(state));
        }
        if let Some(volume) = missing.iter().find(|volume| volume.external) {
            return Err(PlacementError::MissingExternal(volume.path.clone()));
        }
        let unreachable = self.agents.iter().find(|state| state.volumes.is_none());
        let away =
            pinned.filter(|_| home.is_none()).or(unreachable.map(|state| state.agent.hostname.as_str()));
        if let (Some(volume), Some(host), false) = (missing.first(), away, self.force) {
            return Err(PlacementError::Unreachable { volume: volume.path.clone(), host: host.to_owned() });
        }
        found.map_or_else(|| self.choose_new(demand), Ok)
    }

    fn describe(&self, volumes: &[&Volume]) -> String {
        let places = volumes.iter().flat_map(|volume| {
            let holders = self.agents.iter().filter(|state| state.has_volume(&volume.path));
            holders.map(|state| format!("{} on {}", volume.path, state.agent.hostname))
        });
        places.collect::<Vec<_>>().join(", ")
    }

    /// The agent with the most free memory. One that is full for now is taken only if no other has room.
    fn choose_new(&mut self, demand: &Demand<'_>) -> Result<&'a AgentState, PlacementError> {
        let set = demand.set;
        let fits = |state: &&AgentState| {
            let total = &state.agent.resources;
            let mut paths = demand.members.iter().flat_map(|member| host_paths(member));
            state.agent.active
                && state.volumes.is_some()
                && accepts(set, state)
                && amount(total, "cpus") >= set.cpus
                && amount(total, "mem") >= set.mem
                && set.ports.iter().all(|port| total.has_port(*port))
                && paths.all(|path| state.allows_host_path(path) != Some(false))
        };
        let rank = |state: &AgentState| {
            let promised = self.promised.get(state.agent.id.as_str()).map_or(&[][..], Vec::as_slice);
            let used = &state.agent.used_resources;
            let free = |name| amount(&state.agent.resources, name) - amount(used, name);
            let cpus = free("cpus") - promised.iter().map(|other| other.cpus).sum::<f64>();
            let mem = free("mem") - promised.iter().map(|other| other.mem).sum::<f64>();
            let is_taken =
                |port: &u16| used.has_port(*port) || promised.iter().any(|other| other.ports.contains(port));
            (cpus >= set.cpus && mem >= set.mem && !set.ports.iter().any(is_taken), mem)
        };
        // The last of equal agents wins, so the list is reversed.
        let best = self.agents.iter().rev().filter(fits).max_by(|a, b| {
            let (a, b) = (rank(a), rank(b));
            a.0.cmp(&b.0).then(a.1.total_cmp(&b.1))
        });
        let best = best.ok_or_else(|| PlacementError::NoAgent {
            cpus: command_line::print::plain(set.cpus),
            mem: command_line::print::plain(set.mem),
            members: demand.members.iter().map(|member| member.id.as_str()).collect::<Vec<_>>().join(", "),
        })?;
        self.promised.entry(&best.agent.id).or_default().push(set.clone());
        Ok(best)
    }
}

fn amount(resources: &ResourceSummary, name: &str) -> f64 {
    resources.scalar(name).unwrap_or_default()
}

/// The master doesn't keep the attributes of a lost agent.
fn accepts(set: &PlacementSet, state: &AgentState) -> bool {
    let is_lost = !state.agent.address.is_empty();
    is_lost || set.accepts(&state.agent.hostname, |name| state.attribute(name))
}

fn excluded(state: &AgentState) -> PlacementError {
    PlacementError::Excluded(state.agent.hostname.clone())
}

fn host_paths(object: &Object) -> impl Iterator<Item = &str> {
    let volumes = object.definition["container"]["volumes"].as_array().into_iter().flatten();
    volumes.filter_map(|volume| volume["hostPath"].as_str()).filter(|path| path.starts_with('/'))
}

/// Reports the ports, host paths and DNS that the stack needs and no agent has.
pub(super) fn check_agents(stack: &Stack, agents: &[AgentState], checks_dns: bool, findings: &mut Findings) {
    // An agent that is away may have what the others lack.
    let is_complete = !agents.is_empty() && agents.iter().all(|state| state.volumes.is_some());
    let problems = if is_complete { &mut findings.errors } else { &mut findings.notes };
    for published in &stack.published_ports {
        let port = published.port;
        if !agents.iter().any(|state| state.agent.resources.has_port(port)) {
            problems.push(published.location.problem(format!(
                "no agent offers the port {port}; add it to an agent's --resources, as in \
                 'ports:[{port}-{port},31000-32000]', or give --dynamic_ports to take any free port"
            )));
        }
    }
    let none_has = |has: &dyn Fn(&AgentState) -> Option<bool>| {
        !agents.is_empty() && agents.iter().all(|state| has(state) == Some(false))
    };
    for object in &stack.objects {
        for path in host_paths(object).filter(|path| none_has(&|state| state.allows_host_path(path))) {
            problems.push(object.location.problem(format!(
                "no agent allows the host path {path}; add it to an agent's --host_path_volume_dirs, or use a named \
                 volume"
            )));
        }
    }
    let lacking = agents.iter().find(|state| state.has_dns() == Some(false));
    if let Some(state) = lacking.filter(|_| checks_dns && stack.needs_dns) {
        let host = &state.agent.hostname;
        let problem = Location::default().problem(format!(
            "services can't resolve each other's names on agents without --dns, such as {host}; start `tepui dns`, and \
             the agents with --dns=ADDRESS"
        ));
        if none_has(&AgentState::has_dns) { problems.push(problem) } else { findings.warnings.push(problem) }
    }
}

#[cfg(test)]
mod tests {
    use client::view;
    use compose::stack::PublishedPort;
    use serde_json::json;

    use super::*;
    use crate::stack::fixtures::{agent, snapshot, stack};

    fn unreachable(host: &str) -> AgentState {
        AgentState { volumes: None, ..agent(host, 1024, &[]) }
    }

    /// Places `/db` with two volumes. Returns its host and the number of new volumes, or the error.
    fn placed(agents: &[AgentState], pinned: Option<&str>, force: bool) -> String {
        let mut stack = stack(json!([{"id": "/db"}]));
        let volume =
            |path: &str| Volume { path: path.to_owned(), external: false, location: Location::default() };
        let volumes = vec![volume("/a"), volume("/b")];
        stack.placement_sets.push(PlacementSet {
            members: vec![0],
            volumes,
            mem: 128.0,
            ..PlacementSet::default()
        });
        let deployed = pinned.map(|host| json!({"id": "/db", "constraints": [["hostname", "IS", host]]}));
        let mut findings = Findings::default();
        let new = place(&mut stack, &snapshot(json!(Vec::from_iter(deployed))), agents, force, &mut findings);
        match findings.errors.first() {
            Some(error) => error.message.clone(),
            None => format!("{} +{}", pinned_host(&stack.objects[0].definition).unwrap(), new.len()),
        }
    }

    #[test]
    fn new_volumes_go_to_the_agent_with_the_most_room() {
        assert_eq!(placed(&[agent("a1", 256, &[]), agent("a2", 512, &[])], None, false), "a2 +2");
        assert_eq!(placed(&[agent("a1", 256, &[]), agent("a2", 512, &[])], Some("a1"), false), "a1 +2");
        assert!(
            placed(&[agent("a1", 64, &[])], None, false).starts_with("no active agent has 0 CPUs and 128 MB")
        );
    }

    #[test]
    fn colocated_services_are_placed_with_their_volumes() {
        let agents = [agent("a1", 256, &["/a"]), agent("a2", 512, &[])];
        assert_eq!(placed(&agents, None, false), "a1 +1");
        assert_eq!(placed(&agents, Some("a2"), false), "a1 +1");
        let copies = [agent("a1", 256, &["/a", "/b"]), agent("a2", 512, &["/a", "/b"])];
        assert_eq!(placed(&copies, Some("a2"), false), "a2 +0");
        assert!(placed(&copies, None, true).contains("/a on a1, /a on a2"));
        let split = [agent("a1", 256, &["/a"]), agent("a2", 512, &["/b"])];
        assert!(placed(&split, Some("a1"), true).contains("/a on a1, /b on a2"));
    }

    #[test]
    fn volume_on_an_unreachable_agent_is_not_recreated_empty() {
        let agents = [unreachable("a1"), agent("a2", 512, &[])];
        assert!(placed(&agents, None, false).contains("/a may be on a1"));
        assert_eq!(placed(&agents, None, true), "a2 +2");
        let stale = [unreachable("a1"), agent("a2", 512, &["/a", "/b"])];
        assert_eq!(placed(&stale, Some("a1"), true), "a1 +0");
        assert!(placed(&agents[1..], Some("removed"), false).contains("/a may be on removed"));
        assert_eq!(placed(&agents[1..], Some("removed"), true), "a2 +2");
    }

    #[test]
    fn missing_ports_paths_and_dns_are_errors() {
        let mut stack = stack(json!([{"id": "/web", "container": {"volumes": [{"hostPath": "/srv2/x"}]}}]));
        stack.needs_dns = true;
        let published = |port| PublishedPort { port, object: 0, location: Location::default() };
        stack.published_ports = vec![published(80), published(31_005)];
        let errors = |settings| {
            let agents = [AgentState { settings, ..agent("a1", 256, &[]) }];
            let mut findings = Findings::default();
            check_agents(&stack, &agents, true, &mut findings);
            findings
                .errors
                .iter()
                .map(|error| error.message.split(';').next().unwrap().to_owned())
                .collect::<Vec<_>>()
        };
        assert_eq!(errors(None), ["no agent offers the port 80"]);
        assert_eq!(
            errors(Some(view(&json!({"dns": "10.0.0.1", "host_path_volume_dirs": "/a, /srv2"})))).len(),
            1
        );
        let all = errors(Some(view(&json!({"host_path_volume_dirs": "/srv"}))));
        assert_eq!(all[1], "no agent allows the host path /srv2/x");
        assert!(all[2].contains("without --dns, such as a1"));
    }
}
