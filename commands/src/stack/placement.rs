//! Chooses the agent for the new volumes of each placement set, and checks that the agents can run a Compose project. No I/O.
//!
//! Schedulers follow the volumes by the rule of [`model::volumes`]. Only what that can't express is pinned to a host name:
//! host paths, the choice among several copies, and everything under an older master.

use std::collections::BTreeMap;

use api::definition::Definition;
use compose::Location;
use compose::stack::{Object, PlacementSet, Stack};
use model::CollectTree as _;
use model::overview::FieldChange;
use model::replicas::replica_of;
use model::volumes::{self, Obstacle, Terms, VolumeMap, VolumeRecord};

use super::agents::AgentState;
use super::snapshot::Snapshot;
use super::{Findings, replica_volumes};
use crate::volume::named::Records;

/// A named volume on an agent.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct PlacedVolume {
    pub path: String,
    pub agent_id: String,
    pub host: String,
    /// The lost copies that `--force` gives up for a new one.
    pub replaces: Vec<VolumeRecord>,
}

impl PlacedVolume {
    pub fn new(path: &str, state: &AgentState) -> PlacedVolume {
        PlacedVolume {
            path: path.to_owned(),
            agent_id: state.agent.id.clone(),
            host: state.agent.hostname.clone(),
            replaces: Vec::new(),
        }
    }
}

#[derive(Debug, thiserror::Error)]
enum PlacementError {
    #[error(
        "the external volume {0} is on no reachable agent; create it with `tepui volume create {0} AGENT`"
    )]
    MissingExternal(String),
    #[error(transparent)]
    Obstacle(#[from] Obstacle),
    #[error(
        "services that share a volume run on one agent, but their volumes are on different agents: {0}. Fetch what you \
         need with `tepui cp`; then `tepui compose down SERVICE` moves a service's anonymous volumes to the trash, and \
         `tepui volume delete` a named one"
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
    map: VolumeMap,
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
    /// The volumes that its deployed members mount.
    mounted: Vec<String>,
}

/// The result of [`place`].
#[derive(Default)]
pub(super) struct Placed {
    /// The volumes to create.
    pub volumes: Vec<PlacedVolume>,
    /// The volumes of replicas that `--force` gives up.
    pub given_up: Vec<VolumeRecord>,
    /// The objects that are pinned only because they were deployed so, each with its definition without the pin.
    needless_pins: Vec<(usize, Definition)>,
}

impl Placed {
    /// Removes the needless pins of the objects that are replaced anyway. Returns whether there were any.
    pub fn unpin_changed(&self, stack: &mut Stack, changes: &[Vec<FieldChange>]) -> bool {
        let is_replaced = |index: usize| changes[index].iter().any(|change| change.field != "instances");
        let pins: Vec<_> = self.needless_pins.iter().filter(|(index, _)| is_replaced(*index)).collect();
        for (index, own) in &pins {
            copy_constraints(own, &mut stack.objects[*index].definition);
        }
        !pins.is_empty()
    }
}

fn copy_constraints(from: &Definition, to: &mut Definition) {
    match (from, to) {
        (Definition::App(from), Definition::App(to)) => to.constraints.clone_from(&from.constraints),
        (Definition::Job(from), Definition::Job(to)) => to.constraints.clone_from(&from.constraints),
        _ => {}
    }
}

/// Finds the agent of each placement set.
pub(super) fn place(
    stack: &mut Stack,
    snapshot: &Snapshot,
    agents: &[AgentState],
    records: &Records,
    force: bool,
    findings: &mut Findings,
) -> Placed {
    let mut placer = Placer { agents, map: records.to_map(), force, promised: BTreeMap::new() };
    let given_up = replica_volumes::check(stack, snapshot, agents, &mut placer.map, force, findings);
    let mut placed = Placed { given_up, ..Placed::default() };
    let has_errors = !findings.errors.is_empty();
    let deployed_pin = |object: &Object| snapshot.find(object)?.definition.pinned_host().map(str::to_owned);
    for (index, set) in stack.placement_sets.clone().iter().enumerate() {
        let members: Vec<&Object> = set.members.iter().map(|member| &stack.objects[*member]).collect();
        let pinned = members.iter().find_map(|member| deployed_pin(member));
        let given_up = placer.give_up(set, members.iter().any(|member| snapshot.find(member).is_some()));
        let needs_pin = !records.is_tracked || placer.needs_pin(set, &members);
        let deployed = members.iter().filter_map(|member| snapshot.find(member));
        let mounted = deployed.flat_map(|old| old.definition.named_volumes()).collect();
        let state = match placer.choose(&Demand { set, members, mounted, pinned: pinned.as_deref() }) {
            Ok(state) => state,
            // An error about a port or a host path names the cause more precisely.
            Err(PlacementError::NoAgent { .. }) if has_errors => continue,
            Err(PlacementError::Obstacle(Obstacle::Lost(copy)))
                if has_errors && replica_of(&copy.path).is_some() =>
            {
                continue;
            }
            Err(error) => {
                findings.errors.push(set.location.problem(error.to_string()));
                continue;
            }
        };
        let host = &state.agent.hostname;
        if state.volumes.is_none() {
            findings.notes.push(set.location.problem(format!("{host}, which has its data, is unreachable")));
        }
        for volume in set.volumes.iter().filter(|_| state.volumes.is_some()) {
            let replaces: Vec<_> = given_up.iter().filter(|copy| copy.path == volume.path).cloned().collect();
            if !state.has_volume(&volume.path) || !replaces.is_empty() {
                placed.volumes.push(PlacedVolume { replaces, ..PlacedVolume::new(&volume.path, state) });
            }
        }
        let own = set.members.iter().map(|member| (*member, stack.objects[*member].definition.clone()));
        let own: Vec<_> = own.filter(|_| !needs_pin).collect();
        stack.pin(index, host);
        for (member, constraints) in own {
            if deployed_pin(&stack.objects[member]).as_ref() == Some(host) {
                placed.needless_pins.push((member, constraints));
            } else {
                stack.objects[member].definition = constraints;
            }
        }
    }
    placed
}

impl<'a> Placer<'a> {
    fn agent(&self, id: &str) -> Option<&'a AgentState> {
        self.agents.iter().find(|state| state.agent.id == id)
    }

    /// With `--force`, removes the lost volumes of a set from the map, and the unreachable ones unless it is deployed.
    fn give_up(&mut self, set: &PlacementSet, is_deployed: bool) -> Vec<VolumeRecord> {
        let mut given_up = Vec::new();
        let force = self.force;
        for volume in set.volumes.iter().filter(|volume| force && !volume.external) {
            let is_away =
                |copy: &VolumeRecord| self.agent(&copy.agent_id).is_none_or(|state| state.volumes.is_none());
            let copies = self.map.copies(&volume.path).iter().cloned();
            let (lost, kept): (Vec<_>, Vec<_>) =
                copies.partition(|copy| copy.is_lost() || !is_deployed && is_away(copy));
            given_up.extend(lost);
            self.map.set(volume.path.clone(), kept);
        }
        given_up
    }

    /// Whether the volumes alone don't lead all members to one agent.
    fn needs_pin(&self, set: &PlacementSet, members: &[&Object]) -> bool {
        let is_ambiguous = |copies: &[VolumeRecord]| {
            copies.len() > 1 && copies.iter().filter(|copy| !copy.workloads.is_empty()).count() != 1
        };
        set.volumes.is_empty()
            || members.iter().any(|member| member.definition.writes_to_host())
            || set.volumes.iter().any(|volume| is_ambiguous(self.map.copies(&volume.path)))
    }

    fn choose(&mut self, demand: &Demand<'_>) -> Result<&'a AgentState, PlacementError> {
        let Demand { set, pinned, .. } = *demand;
        // A host that has registered again under a new id comes before its lost predecessor.
        let home = self.agents.iter().find(|state| Some(state.agent.hostname.as_str()) == pinned);
        let unlisted = self.map.context.unlisted.as_deref();
        if let Some(home) =
            home.filter(|home| home.volumes.is_none() && unlisted.is_some() && !set.volumes.is_empty())
        {
            return if accepts(set, home) { Ok(home) } else { Err(excluded(home)) };
        }
        let found = self.find_holder(demand)?;
        let new: Vec<_> =
            set.volumes.iter().filter(|volume| self.map.copies(&volume.path).is_empty()).collect();
        if let Some(volume) = new.iter().find(|volume| volume.external) {
            return Err(PlacementError::MissingExternal(volume.path.clone()));
        }
        let away = pinned.filter(|_| home.is_none() && found.is_none()).or(unlisted);
        if let (Some(volume), Some(host), false) = (new.first(), away, self.force) {
            return Err(PlacementError::Unreachable { volume: volume.path.clone(), host: host.to_owned() });
        }
        let home = home.filter(|home| accepts(set, home) && (home.volumes.is_some() || new.is_empty()));
        found.or(home).map_or_else(|| self.choose_new(demand), Ok)
    }

    /// The agent with the existing volumes of a set; `None` if there are none.
    fn find_holder(&self, demand: &Demand<'_>) -> Result<Option<&'a AgentState>, PlacementError> {
        let set = demand.set;
        let mut wanted = volumes::Demand {
            workload: demand
                .members
                .iter()
                .map(|member| &member.id)
                .find(|id| id.starts_with('/'))
                .cloned()
                .unwrap_or_default(),
            mounts: set.volumes.iter().map(|volume| (volume.path.clone(), false)).collect_tree(),
            terms: Terms::single(),
        };
        // New shared volumes must be where the replicas have their own.
        for member in &demand.members {
            wanted
                .mounts
                .extend(replica_volumes::in_use(member, &self.map).into_iter().map(|path| (path, false)));
        }
        let is_accepted =
            |copy: &VolumeRecord| self.agent(&copy.agent_id).is_none_or(|state| accepts(set, state));
        let is_pinned = |copy: &VolumeRecord| Some(copy.host.as_str()) == demand.pinned && is_accepted(copy);
        self.map.exclude(&mut wanted, |copy| {
            !is_accepted(copy) || !is_pinned(copy) && self.map.copies(&copy.path).iter().any(is_pinned)
        });
        let placement = self.map.place(&wanted).map_err(|obstacle| match obstacle {
            Obstacle::Scattered(places) => PlacementError::Scattered(places),
            other => PlacementError::Obstacle(other),
        })?;
        match placement.only.iter().flat_map(BTreeMap::keys).collect::<Vec<_>>()[..] {
            [] => Ok(None),
            [only] if self.agent(only).is_some() => Ok(self.agent(only)),
            _ => Err(Obstacle::Ambiguous {
                path: wanted.mounts.into_keys().next().unwrap_or_default(),
                hosts: placement.to_string(),
            }
            .into()),
        }
    }

    /// The agent with the members' former volumes, so that their data can be copied. Otherwise that with the most free
    /// memory; one that is full for now is taken only if no other has room.
    fn choose_new(&mut self, demand: &Demand<'_>) -> Result<&'a AgentState, PlacementError> {
        let set = demand.set;
        let fits = |state: &&AgentState| {
            let total = &state.agent.resources;
            let mut paths = demand.members.iter().flat_map(|member| host_paths(member));
            state.agent.active
                && state.volumes.is_some()
                && accepts(set, state)
                && total.amount("cpus") >= set.cpus
                && total.amount("mem") >= set.mem
                && set.ports.iter().all(|port| total.has_port(*port))
                && paths.all(|path| state.allows_host_path(path) != Some(false))
        };
        let top = demand.members[0].definition.path().top();
        let role = top.as_ref().map_or("", |top| top.as_str().trim_start_matches('/'));
        let rank = |state: &AgentState| {
            let promised = self.promised.get(state.agent.id.as_str()).map_or(&[][..], Vec::as_slice);
            let used = &state.agent.used_resources;
            let free = |name| state.agent.room(name, &[role]);
            let cpus = free("cpus") - promised.iter().map(|other| other.cpus).sum::<f64>();
            let mem = free("mem") - promised.iter().map(|other| other.mem).sum::<f64>();
            let is_taken =
                |port: &u16| used.has_port(*port) || promised.iter().any(|other| other.ports.contains(port));
            let has_room = cpus >= set.cpus && mem >= set.mem && !set.ports.iter().any(is_taken);
            ([demand.mounted.iter().any(|path| state.has_volume(path)), has_room], mem)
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

fn accepts(set: &PlacementSet, state: &AgentState) -> bool {
    state.agent.meets_all(&set.constraints)
}

fn excluded(state: &AgentState) -> PlacementError {
    PlacementError::Excluded(state.agent.hostname.clone())
}

fn host_paths(object: &Object) -> impl Iterator<Item = &str> {
    object.definition.host_paths().map(|(path, _)| path)
}

/// Reports the ports, host paths and DNS that the stack needs and no agent has.
pub(super) fn check_agents(stack: &Stack, agents: &[AgentState], checks_dns: bool, findings: &mut Findings) {
    // An agent that is away may have what the others lack.
    let is_complete = !agents.is_empty() && agents.iter().all(|state| state.volumes.is_some());
    let problems = if is_complete { &mut findings.errors } else { &mut findings.notes };
    for published in &stack.fixed_host_ports {
        let port = published.port;
        if !agents.iter().any(|state| state.agent.resources.has_port(port)) {
            let is_mapped = stack.objects[published.object]
                .definition
                .app()
                .is_none_or(|app| app.require_ports.get() != Some(&true));
            let otherwise = if is_mapped {
                "give --dynamic_ports to take any free port"
            } else {
                "remove network_mode: host"
            };
            problems.push(published.location.problem(format!(
                "no agent offers the port {port}; add it to an agent's --resources, as in \
                 'ports:[{port}-{port},31000-32000]', or {otherwise}"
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
    use compose::stack::{FixedHostPort, Volume};
    use model::volumes::{ListedVolume, Presence};
    use serde_json::json;

    use super::*;
    use crate::stack::fixtures::{agent, snapshot, stack};

    fn unreachable(host: &str) -> AgentState {
        AgentState { volumes: None, ..agent(host, 1024, &[]) }
    }

    /// The records as the agents of an older master give them.
    fn records(agents: &[AgentState]) -> Records {
        let mut records = Records::default();
        for state in agents {
            let host = &state.agent.hostname;
            records.list.unlisted.extend(state.volumes.is_none().then(|| (host.clone(), host.clone())));
            for path in state.volumes.iter().flatten().cloned() {
                let record = VolumeRecord {
                    path,
                    agent_id: host.clone(),
                    host: host.clone(),
                    ..VolumeRecord::default()
                };
                records.list.volumes.push(ListedVolume { record, ..ListedVolume::default() });
            }
        }
        records
    }

    fn placed(agents: &[AgentState], pinned: Option<&str>, force: bool) -> String {
        placed_by(&records(agents), agents, pinned, force)
    }

    /// Places `/db` with two volumes. Returns its pin and the number of new volumes, or the error.
    fn placed_by(records: &Records, agents: &[AgentState], pinned: Option<&str>, force: bool) -> String {
        let mut stack = stack(json!([{"id": "/db"}]));
        let volume = |path: &str| Volume {
            path: path.to_owned(),
            external: false,
            backup: None,
            location: Location::default(),
        };
        let volumes = vec![volume("/a"), volume("/b")];
        stack.placement_sets.push(PlacementSet {
            members: vec![0],
            volumes,
            mem: 128.0,
            ..PlacementSet::default()
        });
        let deployed = pinned.map(|host| json!({"id": "/db", "constraints": [["hostname", "IS", host]]}));
        let mut findings = Findings::default();
        let new = place(
            &mut stack,
            &snapshot(json!(Vec::from_iter(deployed))),
            agents,
            records,
            force,
            &mut findings,
        )
        .volumes;
        match findings.errors.first() {
            Some(error) => error.message.clone(),
            None => format!("{} +{}", stack.objects[0].definition.pinned_host().unwrap_or("-"), new.len()),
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
    fn replacement_of_a_volume_is_created_beside_it() {
        let agents = [agent("a1", 256, &["/shop/old"]), agent("a2", 512, &[])];
        let deployed =
            snapshot(json!([{"id": "/shop/db", "container": {"volumes": [{"external": {"name": "old"}}]}}]));
        let mut stack = stack(json!([{"id": "/shop/db"}]));
        let volumes = vec![Volume {
            path: "/shop/new".to_owned(),
            external: false,
            backup: None,
            location: Location::default(),
        }];
        stack.placement_sets.push(PlacementSet { members: vec![0], volumes, ..PlacementSet::default() });
        let placed =
            place(&mut stack, &deployed, &agents, &records(&agents), false, &mut Findings::default());
        assert_eq!(placed.volumes, [PlacedVolume::new("/shop/new", &agents[0])]);
    }

    #[test]
    fn colocated_services_are_placed_with_their_volumes() {
        let agents = [agent("a1", 256, &["/a"]), agent("a2", 512, &[])];
        assert_eq!(placed(&agents, None, false), "a1 +1");
        assert_eq!(placed(&agents, Some("a2"), false), "a1 +1");
        let copies = [agent("a1", 256, &["/a", "/b"]), agent("a2", 512, &["/a", "/b"])];
        assert_eq!(placed(&copies, Some("a2"), false), "a2 +0");
        assert!(placed(&copies, None, true).contains("a1, a2 each have a volume /a"));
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
    fn recorded_volumes_need_no_pin_and_are_not_replaced_without_force() {
        let agents = [agent("a1", 256, &["/a", "/b"]), unreachable("a2")];
        let mut records = Records { is_tracked: true, ..records(&agents[..1]) };
        for (deployed, expected) in [(None, "- +0"), (Some("a1"), "a1 +0"), (Some("former-name"), "- +0")] {
            assert_eq!(placed_by(&records, &agents, deployed, false), expected);
        }
        records.list.volumes[0].record.state = Presence::Missing;
        assert!(placed_by(&records, &agents, None, false).starts_with("the volume /a is missing on a1"));
        assert_eq!(placed_by(&records, &agents, None, true), "- +1");
    }

    #[test]
    fn missing_ports_paths_and_dns_are_errors() {
        let mut stack = stack(json!([{"id": "/web", "container": {"volumes": [{"hostPath": "/srv2/x"}]}}]));
        stack.needs_dns = true;
        let published = |port| FixedHostPort { port, object: 0, location: Location::default() };
        stack.fixed_host_ports = vec![published(80), published(31_005)];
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
