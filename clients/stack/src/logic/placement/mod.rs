//! Chooses the agent of each placement set. No I/O.
//!
//! Schedulers follow the volumes by the rule of [`model::volumes`]. Only what that can't express is pinned to a host name:
//! the use of a host, a shared network namespace, and the choice among several copies.
//!
//! A set stays where its data is, or where it runs. A new one that uses its host goes to the stack's home agent: that of
//! the other such sets, unless another agent has more of its host paths. If the stack [gathers its data](Stack::gathers_data), all
//! sets go there while it has room.

pub mod capacity;
pub mod hosts;
pub mod requirements;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use api::definition::Definition;
use api::labels::EXISTING_PATHS_LABEL;
use client::Agent;
use client::room::{self, AgentRoom, Amounts, milli};
use compose::stack::{Object, PlacementSet, Stack};
use model::overview::FieldChange;
use model::replicas::replica_of;
use model::stacks::HostPath;
use model::volumes::{self, Obstacle, Terms, VolumeMap, VolumeRecord};

use self::hosts::{Hosts, joins_network};
use self::requirements::host_paths;
use super::planner::agents::AgentState;
use super::planner::findings::Findings;
use super::planner::losses::LossKind;
use super::planner::snapshot::Snapshot;
use super::volumes::records::Records;
use super::volumes::replica_volumes;

/// A named volume on an agent.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PlacedVolume {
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
        "the external volume {0} is on no reachable agent; bring its data with `tepui volume import {0}`, or create it \
         empty with `tepui volume create {0} AGENT`"
    )]
    MissingExternal(String),
    #[error(transparent)]
    Obstacle(#[from] Obstacle),
    #[error(
        "services that share a volume run on one agent, but their volumes are on different agents: {0}. Bring them \
         together with `tepui volume move VOLUME AGENT`; `tepui compose -p STACK down SERVICE` instead moves a service's \
         anonymous volumes to the trash"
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
    #[error(
        "{id} has its data in {path} on {host}, where it can't run now; bring that agent back, or give --force to start \
         on another one without that data"
    )]
    HostData { id: String, path: String, host: String },
    #[error(
        "{id} mounts {path}, which has its data on {host}, but its volumes are on another agent. Bring them together \
         with `tepui volume move VOLUME {host}`, or give --force to start without that data"
    )]
    HostApart { id: String, path: String, host: String },
}

impl PlacementError {
    /// The message. It doesn't advise creating an empty external volume if another project has one of that name.
    fn describe(&self, records: &Records) -> String {
        if let PlacementError::MissingExternal(path) = self
            && let Some(text) = super::volumes::namesakes::explain_missing(path, records)
        {
            return text;
        }
        self.to_string()
    }
}

/// What is known about the cluster.
#[derive(Clone, Copy)]
pub struct Cluster<'a> {
    pub snapshot: &'a Snapshot,
    pub agents: &'a [AgentState],
    pub records: &'a Records,
    pub hosts: &'a Hosts,
}

struct Placer<'a> {
    agents: &'a [AgentState],
    hosts: &'a Hosts,
    /// The agent of the sets that use their host, once one is known.
    home: Option<&'a str>,
    gathers_data: bool,
    /// The host paths of those sets, and the CPUs and memory that they request together.
    at_home: (Vec<String>, [f64; 2]),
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
    /// The host that its members have, or had before they were deleted.
    pinned: Option<&'a str>,
    uses_host: bool,
    /// The volumes that its deployed members mount.
    mounted: Vec<String>,
}

/// The result of [`place`].
#[derive(Default)]
pub struct Placed {
    /// The volumes to create.
    pub volumes: Vec<PlacedVolume>,
    /// The volumes of replicas that `--force` gives up.
    pub given_up: Vec<VolumeRecord>,
    /// See [`model::stacks::StackSettings::hosts`].
    pub hosts: BTreeMap<String, String>,
    /// Whether no agent suits all members of a set.
    pub lacks_agent: bool,
    /// The objects that are pinned only because they were deployed so, each with its definition without the pin.
    needless_pins: Vec<(usize, Definition)>,
}

impl Placed {
    /// Removes the needless pins of the objects that are replaced anyway. Returns whether there were any.
    pub fn unpin_changed(&self, stack: &mut Stack, changes: &[Vec<FieldChange>]) -> bool {
        let is_replaced = |index: usize| changes[index].iter().any(|change| change.field != "instances");
        let pins: Vec<_> = self.needless_pins.iter().filter(|(index, _)| is_replaced(*index)).collect();
        for (index, unpinned) in &pins {
            copy_constraints(unpinned, &mut stack.objects[*index].definition);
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

impl<'a> Cluster<'a> {
    fn deployed_pin(self, object: &Object) -> Option<&'a str> {
        self.snapshot.find(object)?.definition.pinned_host()
    }

    /// The host with the data that a service has written to a host path.
    fn host_with_data(self, object: &Object) -> Option<&'a str> {
        let deployed = self.snapshot.find(object).map(|deployed| &deployed.definition);
        let deployed_host =
            deployed.filter(|definition| definition.writes_to_host()).and_then(Definition::pinned_host);
        let mut written = object.definition.written_host_paths();
        written.find_map(|path| deployed_host.or(self.hosts.last_host_of(path)))
    }

    /// The host that a service is tied to: its deployed pin, else the host with its written data, else where it runs.
    fn host_of(self, object: &Object) -> Option<&'a str> {
        self.deployed_pin(object).or(self.host_with_data(object)).or(self
            .hosts
            .running
            .get(&object.id)
            .map(String::as_str))
    }

    /// Whether a service is deployed without a pin, and a volume of the set keeps it on this agent. A pin for the sake of
    /// another member's host path would only restart it.
    fn follows_volume(self, object: &Object, set: &PlacementSet, state: &AgentState) -> bool {
        let is_anchor =
            |path: &String| state.has_volume(path) && set.volumes.iter().any(|volume| volume.path == *path);
        self.snapshot.find(object).is_some_and(|deployed| deployed.definition.pinned_host().is_none())
            && object.definition.host_paths().next().is_none()
            && object.definition.named_volumes().iter().any(is_anchor)
    }

    /// The home agent, if a service of the stack or its data has decided that.
    fn find_home(self, stack: &Stack, map: &VolumeMap) -> Option<&'a str> {
        let mut indexes = stack.host_users.clone();
        if stack.gathers_data {
            indexes.extend(stack.placement_sets.iter().flat_map(|set| &set.members));
        }

        let users = || indexes.iter().map(|index| &stack.objects[*index]);
        let paths: Vec<String> = users().flat_map(|object| object.definition.named_volumes()).collect();
        let holders = paths.iter().flat_map(|path| map.copies(path)).map(|copy| copy.host.as_str());
        let user_hosts = users()
            .filter_map(|object| self.host_of(object))
            .chain(self.hosts.kept.values().map(String::as_str));
        let find = |host: &str| self.agents.iter().find(|state| state.agent.hostname == host);
        user_hosts
            .filter_map(find)
            .chain(holders.filter_map(find))
            .next()
            .map(|state| state.agent.hostname.as_str())
    }
}

/// Finds the agent of each placement set, pins the members that need it, and lists the volumes to create.
/// A set that can't be placed adds an error to `findings`, or a note if all its members are `skipped`.
pub fn place(
    stack: &mut Stack,
    skipped: &BTreeSet<usize>,
    cluster: Cluster<'_>,
    force: bool,
    findings: &mut Findings,
) -> Placed {
    let Cluster { snapshot, agents, records, hosts } = cluster;
    let sets = stack.placement_sets.clone();
    let users = stack.host_users.clone();
    let uses_host = |set: &PlacementSet| set.members.iter().any(|member| users.contains(member));
    let host_sets = || sets.iter().filter(|set| uses_host(set));
    let paths =
        host_sets().flat_map(|set| &set.members).flat_map(|member| host_paths(&stack.objects[*member]));
    let at_home = (
        paths.map(str::to_owned).collect(),
        [host_sets().map(|set| set.cpus).sum(), host_sets().map(|set| set.mem).sum()],
    );

    let map = records.to_map();
    let home = cluster.find_home(stack, &map);
    let mut placer = Placer {
        agents,
        hosts,
        home,
        gathers_data: stack.gathers_data,
        at_home,
        map,
        force,
        promised: BTreeMap::new(),
    };
    let given_up = replica_volumes::check(stack, snapshot, agents, &mut placer.map, force, findings);
    let mut placed = Placed { given_up, ..Placed::default() };
    let has_errors = !findings.errors.is_empty();

    for (index, set) in sets.iter().enumerate() {
        let members: Vec<&Object> = set.members.iter().map(|member| &stack.objects[*member]).collect();
        let pinned = members.iter().find_map(|member| cluster.host_of(member));
        let given_up = placer.give_up(set, members.iter().any(|member| snapshot.find(member).is_some()));
        let needs_pin = placer.needs_pin(set, &members);
        let deployed = members.iter().filter_map(|member| snapshot.find(member));
        let mounted = deployed.flat_map(|old| old.definition.named_volumes()).collect();
        let demand = Demand { set, members, mounted, pinned, uses_host: uses_host(set) };

        let state = match placer
            .choose(&demand)
            .and_then(|state| placer.check_host(&demand, state, cluster, findings))
        {
            Ok(state) => state,
            // An error about a port or a host path names the cause more precisely.
            Err(PlacementError::NoAgent { .. }) if has_errors => continue,
            Err(PlacementError::Obstacle(Obstacle::Lost(copy)))
                if has_errors && replica_of(&copy.path).is_some() =>
            {
                continue;
            }
            Err(error) if set.members.iter().all(|member| skipped.contains(member)) => {
                findings.notes.push(set.location.problem(error.describe(records)));
                continue;
            }
            Err(error) => {
                placed.lacks_agent |= matches!(
                    error,
                    PlacementError::Scattered(_)
                        | PlacementError::Excluded(_)
                        | PlacementError::NoAgent { .. }
                );
                findings.errors.push(set.location.problem(error.describe(records)));
                continue;
            }
        };

        let host = &state.agent.hostname;
        let written = demand.members.iter().flat_map(|member| member.definition.written_host_paths());
        placed.hosts.extend(written.map(|path| (path.to_owned(), host.clone())));
        // `volumes` is `None` for an unreachable agent.
        if state.volumes.is_none() {
            let has_data = !set.volumes.is_empty()
                || demand.members.iter().any(|member| member.definition.writes_to_host());
            let relation = if has_data { "has its data" } else { "is its host" };
            findings.notes.push(set.location.problem(format!("{host}, which {relation}, is unreachable")));
        } else {
            for volume in &set.volumes {
                let replaces: Vec<_> =
                    given_up.iter().filter(|copy| copy.path == volume.path).cloned().collect();
                if !state.has_volume(&volume.path) || !replaces.is_empty() {
                    placed.volumes.push(PlacedVolume { replaces, ..PlacedVolume::new(&volume.path, state) });
                }
            }
        }

        // All members are pinned. Of those that need no pin, only the ones that were deployed with it keep it.
        let writes_to_host = demand.members.iter().any(|member| member.definition.writes_to_host());
        let needs_no_pin =
            |member: &Object| !needs_pin && (!writes_to_host || cluster.follows_volume(member, set, state));
        let members = set.members.iter().map(|member| (*member, &stack.objects[*member]));
        let unpinned: Vec<(usize, Definition)> = members
            .filter(|(_, object)| needs_no_pin(object))
            .map(|(member, object)| (member, object.definition.clone()))
            .collect();
        stack.pin(index, host);
        for (member, unpinned_definition) in unpinned {
            if cluster.deployed_pin(&stack.objects[member]) == Some(host) {
                placed.needless_pins.push((member, unpinned_definition));
            } else {
                stack.objects[member].definition = unpinned_definition;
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
                copies.partition(|copy| copy.is_lost() || (!is_deployed && is_away(copy)));
            given_up.extend(lost);
            self.map.set(volume.path.clone(), kept);
        }
        given_up
    }

    /// Whether the volumes alone don't lead all members to one agent. Host paths are left to the caller.
    fn needs_pin(&self, set: &PlacementSet, members: &[&Object]) -> bool {
        let is_ambiguous = |copies: &[VolumeRecord]| {
            copies.len() > 1 && copies.iter().filter(|copy| !copy.workloads.is_empty()).count() != 1
        };
        set.volumes.is_empty()
            || members.iter().any(|member| joins_network(member))
            || set.volumes.iter().any(|volume| is_ambiguous(self.map.copies(&volume.path)))
    }

    /// Chooses a set's agent: the one with its volumes, else the host that it is pinned to, else a new one.
    fn choose(&mut self, demand: &Demand<'_>) -> Result<&'a AgentState, PlacementError> {
        let Demand { set, pinned, .. } = *demand;
        // A host that has registered again under a new id comes before its lost predecessor.
        let pinned_agent = self.agents.iter().find(|state| Some(state.agent.hostname.as_str()) == pinned);
        let unlisted = self.map.context.unlisted.as_deref();
        // A pinned agent that is unreachable may have unlisted volumes of the set, so the set stays there.
        if let Some(pinned_agent) = pinned_agent.filter(|pinned_agent| {
            pinned_agent.volumes.is_none() && unlisted.is_some() && !set.volumes.is_empty()
        }) {
            return if accepts(set, pinned_agent) { Ok(pinned_agent) } else { Err(excluded(pinned_agent)) };
        }

        let volume_holder = self.find_holder(demand)?;
        let new_volumes: Vec<_> =
            set.volumes.iter().filter(|volume| self.map.copies(&volume.path).is_empty()).collect();
        if let Some(volume) = new_volumes.iter().find(|volume| volume.external) {
            return Err(PlacementError::MissingExternal(volume.path.clone()));
        }
        let unreachable_host =
            if pinned_agent.is_none() && volume_holder.is_none() { pinned.or(unlisted) } else { unlisted };
        if !self.force
            && let Some(volume) = new_volumes.first()
            && let Some(host) = unreachable_host
        {
            return Err(PlacementError::Unreachable { volume: volume.path.clone(), host: host.to_owned() });
        }
        if self.map.context.awaits_scan
            && let Some(volume) = new_volumes.first()
        {
            return Err(Obstacle::Unscanned { path: volume.path.clone() }.into());
        }

        let pinned_agent = pinned_agent.filter(|pinned_agent| {
            accepts(set, pinned_agent) && (pinned_agent.volumes.is_some() || new_volumes.is_empty())
        });
        volume_holder.or(pinned_agent).map_or_else(|| self.choose_new(demand), Ok)
    }

    /// Refuses an agent that lacks the data of a host path, and tells what else a member will miss there.
    fn check_host(
        &mut self,
        demand: &Demand<'_>,
        state: &'a AgentState,
        cluster: Cluster<'_>,
        findings: &mut Findings,
    ) -> Result<&'a AgentState, PlacementError> {
        let host = state.agent.hostname.as_str();
        if demand.uses_host || self.gathers_data {
            self.home.get_or_insert(host);
        }
        let home = if demand.uses_host { self.home.unwrap_or(host) } else { host };
        for member in &demand.members {
            let id = &member.id;
            let problem = |text: String| member.location.problem(text);
            let last_host = cluster.host_with_data(member);
            let written = member.definition.written_host_paths().next();
            if let Some((path, data_host)) =
                written.zip(last_host).filter(|(_, data_host)| *data_host != host)
            {
                let former = self.agents.iter().find(|state| state.agent.hostname == data_host);
                // A host that has the volumes under another name was renamed.
                let has_volumes = demand.set.volumes.iter().any(|volume| state.has_volume(&volume.path));
                let is_renamed = former.is_none() && has_volumes;
                let is_moved_by_file =
                    !Agent { hostname: data_host.to_owned(), ..former.unwrap_or(state).agent.clone() }
                        .meets_all(&demand.set.constraints);
                let may_leave_data = self.force || is_renamed || is_moved_by_file;
                if !may_leave_data {
                    let (id, path, host) = (id.clone(), path.to_owned(), data_host.to_owned());
                    return Err(if has_volumes && former.is_some_and(|former| former.volumes.is_some()) {
                        PlacementError::HostApart { id, path, host }
                    } else {
                        PlacementError::HostData { id, path, host }
                    });
                }
                if self.force || is_renamed {
                    findings.notes.push(problem(format!(
                        "{id} now runs on {host}; what it has written to {path} stays on {data_host}"
                    )));
                } else {
                    let text = format!(
                        "{id}: its placement moves it to {host}, but what it has written to {path} stays on {data_host}; \
                         stop it and copy the files first, or let it stay"
                    );
                    findings.add_loss(LossKind::Data, path, problem(text));
                }
            }

            for (path, _) in member.definition.host_paths().filter(|(_, is_writable)| !is_writable) {
                if self.hosts.find(state, path) == Some(HostPath::Missing)
                    && !matches!(path, "/etc/localtime" | "/etc/timezone")
                {
                    findings.notes.push(problem(format!(
                        "{id}: {host} has no {path}, so {}",
                        effect_of_missing(member, path)
                    )));
                }
            }

            for path in member.definition.written_host_paths() {
                let has_files = |agent: &&AgentState| self.hosts.find(agent, path) == Some(HostPath::Present);
                if matches!(self.hosts.find(state, path), Some(HostPath::Missing | HostPath::Empty))
                    && let Some(other) = self.agents.iter().find(has_files)
                {
                    let text = format!(
                        "{id}: {path} is empty on {host}, where it runs, but has files on {}",
                        other.agent.hostname
                    );
                    // A placement that excludes the other agent says that those files aren't meant.
                    if last_host.is_none() && accepts(demand.set, other) {
                        let text = format!("{text}; copy them, or choose the agent with deploy.placement");
                        findings.add_loss(LossKind::Data, path, problem(text));
                    } else {
                        findings.notes.push(problem(text));
                    }
                }
            }

            if home != host && cluster.snapshot.find(member).is_none() {
                findings.notes.push(problem(format!(
                    "{id} runs on {host}, apart from the services that use the host {home}"
                )));
            }
        }
        Ok(state)
    }

    /// The agent with the existing volumes of a set; `None` if there are none.
    fn find_holder(&self, demand: &Demand<'_>) -> Result<Option<&'a AgentState>, PlacementError> {
        let set = demand.set;
        let mut volume_demand = volumes::Demand {
            workload: demand
                .members
                .iter()
                .map(|member| &member.id)
                .find(|id| id.starts_with('/'))
                .cloned()
                .unwrap_or_default(),
            mounts: set.volumes.iter().map(|volume| (volume.path.clone(), false)).collect(),
            terms: Terms::single(),
        };

        // New shared volumes must be where the replicas have their own.
        for member in &demand.members {
            volume_demand
                .mounts
                .extend(replica_volumes::in_use(member, &self.map).into_iter().map(|path| (path, false)));
            // They must also be where the member has changed project files.
            let member_path = member.definition.path().to_string();
            let is_changed = |path: &String| {
                self.map.copies(path).iter().any(|copy| copy.workloads.contains(&member_path))
            };
            volume_demand.mounts.extend(
                member
                    .definition
                    .provisional_volumes()
                    .into_iter()
                    .filter(is_changed)
                    .map(|path| (path, false)),
            );
        }

        let is_accepted =
            |copy: &VolumeRecord| self.agent(&copy.agent_id).is_none_or(|state| accepts(set, state));
        let is_pinned = |copy: &VolumeRecord| Some(copy.host.as_str()) == demand.pinned && is_accepted(copy);
        // Excludes the copies that the constraints rule out, and the other copies of a volume that the pinned host has.
        self.map.exclude(&mut volume_demand, |copy| {
            !is_accepted(copy) || (!is_pinned(copy) && self.map.copies(&copy.path).iter().any(is_pinned))
        });

        let placement = self.map.place(&volume_demand).map_err(|obstacle| match obstacle {
            Obstacle::Scattered(places) => PlacementError::Scattered(places),
            other => PlacementError::Obstacle(other),
        })?;
        match placement.only.iter().flat_map(BTreeMap::keys).collect::<Vec<_>>()[..] {
            [] => Ok(None),
            [only] if self.agent(only).is_some() => Ok(self.agent(only)),
            _ => Err(Obstacle::Ambiguous {
                path: volume_demand.mounts.into_keys().next().unwrap_or_default(),
                hosts: placement.to_string(),
            }
            .into()),
        }
    }

    /// Chooses an agent for a set that has none yet. It prefers the agent with the members' host paths, the home agent,
    /// and the agent with their former volumes, so that their data can be copied. Otherwise it takes the agent with the
    /// most free memory; an agent that is full for now is taken only if no other has room.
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
                && total.amount("gpus") >= set.gpus
                && set.ports.iter().all(|port| total.has_port(*port))
                && paths.all(|path| state.allows_host_path(path) != Some(false))
        };

        let top = demand.members[0].definition.path().top();
        let role = top.as_ref().map_or("", |top| top.as_str().trim_start_matches('/'));
        let rank = |state: &AgentState| {
            let promised = self.promised.get(state.agent.id.as_str()).map_or(&[][..], Vec::as_slice);
            let mut room = AgentRoom::new(&state.agent);
            let held =
                |name| demand.members.iter().map(|member| state.agent.held_for(&member.id, name)).sum();
            room.release(role, Amounts::from_fn(held));
            let free = room.free_for(&room::Demand::of_role(role));
            let cpus = free.get("cpus") - milli(promised.iter().map(|other| other.cpus).sum());
            let mem = free.get("mem") - milli(promised.iter().map(|other| other.mem).sum());
            let is_taken = |port: &u16| {
                state.agent.used_resources.has_port(*port)
                    || promised.iter().any(|other| other.ports.contains(port))
            };
            let (all_paths, home_needs) = &self.at_home;
            let needs = if demand.uses_host { *home_needs } else { [set.cpus, set.mem] };
            let has_room =
                cpus >= milli(needs[0]) && mem >= milli(needs[1]) && !set.ports.iter().any(is_taken);

            let has_content = |path: &&str| self.hosts.find(state, path) == Some(HostPath::Present);
            let is_empty_path = |path: &&str| self.hosts.find(state, path) == Some(HostPath::Empty);
            let member_paths = || demand.members.iter().flat_map(|member| host_paths(member));
            let shared_paths =
                if demand.uses_host || (self.gathers_data && has_room) { all_paths.as_slice() } else { &[] };
            let shared = || shared_paths.iter().map(String::as_str);
            // In place, any service may later mount a path of the project beside its volumes.
            let is_in_place = demand.members[0].definition.label(api::labels::IN_PLACE_LABEL).is_some();
            let prefers_home = demand.uses_host || ((is_in_place || self.gathers_data) && has_room);
            // The criteria are compared in this order; free memory breaks ties.
            let order = [
                member_paths().filter(has_content).count(),
                usize::from(prefers_home && self.home == Some(state.agent.hostname.as_str())),
                shared().filter(has_content).count(),
                member_paths().filter(is_empty_path).count(),
                shared().filter(is_empty_path).count(),
                usize::from(demand.mounted.iter().any(|path| state.has_volume(path))),
                usize::from(has_room),
            ];
            (order, mem)
        };

        // The last of equal agents wins, so the list is reversed.
        let best = self.agents.iter().rev().filter(fits).max_by_key(|state| rank(state));
        let best = best.ok_or_else(|| PlacementError::NoAgent {
            cpus: client::text::plain(set.cpus),
            mem: client::text::plain(set.mem),
            members: demand.members.iter().map(|member| member.id.as_str()).collect::<Vec<_>>().join(", "),
        })?;

        self.promised.entry(&best.agent.id).or_default().push(set.clone());
        Ok(best)
    }
}

/// Whether the agent meets the set's placement constraints.
fn accepts(set: &PlacementSet, state: &AgentState) -> bool {
    state.agent.meets_all(&set.constraints)
}

/// What happens at a launch while this read-only host path is missing.
fn effect_of_missing(Object { definition, .. }: &Object, path: &str) -> &'static str {
    let label = definition.label(EXISTING_PATHS_LABEL).unwrap_or_default();
    let targets: Vec<String> = serde_json::from_str(label).unwrap_or_default();
    let mut mounts = definition.volumes().iter().filter(|volume| volume.host_path.as_str() == path);
    if mounts.any(|volume| targets.contains(&volume.container_path.text())) {
        "it can't start"
    } else {
        "an empty directory is mounted"
    }
}

fn excluded(state: &AgentState) -> PlacementError {
    PlacementError::Excluded(state.agent.hostname.clone())
}
