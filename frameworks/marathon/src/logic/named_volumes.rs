//! Derives from an app's definition what the placement rule of [`model::volumes`] needs to know.
//!
//! The scheduler also stores the hosts of each app's volumes. They count until the master knows which copy an app uses:
//! Apache Mesos never does, and a master that has lost its registry doesn't at first.

use std::collections::{BTreeMap, BTreeSet};

use api::constraints::is_hostname;
use api::labels::PROJECT_PATHS_LABEL;
use api::{InstanceId, PathId};
use model::named_volumes::{NamedVolume, VolumePath};
use model::replicas::{ReplicaRecord, mounted_volume};
use model::volumes::{Demand, Obstacle, Placement, Terms, VolumeUpdate, named_in_parameters};
use model::{AgentId, CowMap, Moment};
use scheduling::container::Parameter;
use scheduling::{Agent, ExternalVolume, KnownVolumes};

use super::records::RecordChange;
use super::replicas::free_replicas;
use super::settings::Settings;
use super::spec::{Operator, SharedSpec, Spec};
use super::state::{AppState, Goal, Instance, InstanceState, State, View};
use super::{Effect, Target};

/// Stored record of the hosts where an app has used each of its named volumes, by the volume's path.
pub type VolumeHosts = BTreeMap<String, BTreeSet<String>>;

/// What the scheduler knows about named volumes. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct NamedVolumes {
    pub known: KnownVolumes,
    pub last_hosts: CowMap<PathId, VolumeHosts>,
}

/// Where an app's named volumes let it run.
pub(super) struct VolumePlaces {
    pub placement: Result<Placement, Obstacle>,
    /// A volume that doesn't exist and may not be created. A launch would only fail, and count against its agent.
    pub absent: Option<String>,
    /// The hosts of the volumes without a record, because the master is Apache Mesos or has lost its registry.
    pub last_hosts: VolumeHosts,
    /// The replica that these fields describe.
    replica: u32,
    /// The places of further replicas that wait for a launch.
    others: Vec<VolumePlaces>,
}

impl VolumePlaces {
    pub fn allows(&self, agent: &Agent) -> bool {
        self.replica_on(agent).is_some()
    }

    /// The replica to launch on an agent. One whose volumes are there goes first.
    pub fn replica_on(&self, agent: &Agent) -> Option<u32> {
        let possible = std::iter::once(self).chain(&self.others).filter(|places| places.allows_own(agent));
        possible.min_by_key(|places| !places.is_bound()).map(|places| places.replica)
    }

    /// Whether this entry's own replica can run on the agent, regardless of `others`.
    fn allows_own(&self, agent: &Agent) -> bool {
        self.absent.is_none()
            && self.placement.as_ref().is_ok_and(|placement| placement.allows(agent.id.as_str()))
            && self.last_hosts.values().all(|hosts| hosts.contains(&agent.host))
    }

    /// Whether a replica can run on its recorded agent now.
    pub fn admits(&self, record: &ReplicaRecord, accepts_full_disk: bool) -> bool {
        let Ok(placement) = &self.placement else { return false };
        let obstacle = placement.except.get(record.agent.as_str());

        self.absent.is_none()
            && !self.are_elsewhere(record)
            && obstacle.is_none_or(|obstacle| accepts_full_disk && *obstacle == Obstacle::DiskFull)
    }

    /// Whether the volumes are on other agents than a replica's recorded one.
    pub fn are_elsewhere(&self, record: &ReplicaRecord) -> bool {
        let only = self.placement.as_ref().ok().and_then(|placement| placement.only.as_ref());
        only.is_some_and(|only| !only.contains_key(record.agent.as_str()))
            || self.last_hosts.values().any(|hosts| !hosts.contains(&record.host))
    }

    /// Why no agent will do, with the remedy.
    pub fn obstacle(&self) -> Option<String> {
        let absent = |path| {
            format!(
                "the volume {path} doesn't exist; if it is still in the trash, run `tepui volume restore {path}`, or \
                 else start over with `tepui volume create {path} AGENT`"
            )
        };
        self.placement.as_ref().err().map(Obstacle::to_string).or_else(|| self.absent.as_ref().map(absent))
    }

    /// Whether the app can't turn to other agents, so that it must also try those where launches fail.
    pub fn is_bound(&self) -> bool {
        // Any limit at all on the agents counts.
        self.has_at_most(usize::MAX)
    }

    /// Whether at most this many agents can run the app.
    pub fn has_at_most(&self, agents: usize) -> bool {
        let Ok(placement) = &self.placement else { return true };
        let counts = placement.only.iter().map(BTreeMap::len);
        counts.chain(self.last_hosts.values().map(BTreeSet::len)).any(|count| count <= agents)
    }
}

/// Whether a hostname constraint of the definition rules out this host.
pub(super) fn excludes(spec: &Spec, host: &str) -> bool {
    spec.constraints
        .iter()
        .any(|constraint| is_hostname(&constraint.field) && !constraint.rule.allows(Some(host)))
}

/// The least number of hosts on which the definition allows `count` instances.
fn hosts_needed(spec: &Spec, count: u32) -> usize {
    let needed = spec.constraints.iter().map(|constraint| match constraint.operator {
        Operator::Unique => count,
        Operator::MaxPer(limit) => count.div_ceil(limit.max(1)),
        Operator::GroupBy(Some(groups)) => count.div_ceil(count.div_ceil(groups.max(1)).max(1)),
        _ => 1,
    });
    // Reservations are made before any volume exists, and keep their agents.
    let is_spread = spec.fixed_ports().next().is_some() || spec.is_resident();
    needed.fold(if is_spread { count } else { 1 }, u32::max).max(1) as usize
}

fn named_volumes(spec: &Spec) -> Vec<NamedVolume> {
    let parameters = spec.docker().into_iter().flat_map(|docker| &docker.parameters);
    let mut volumes = named_in_parameters(parameters.map(Parameter::as_pair));
    volumes.extend(spec.external_volumes().filter_map(ExternalVolume::named));
    volumes
}

impl Spec {
    pub(super) fn has_named_volumes(&self) -> bool {
        !named_volumes(self).is_empty()
    }
}

impl View {
    /// Whether an agent takes at most the tasks whose volumes it has.
    pub fn is_low_on_disk(&self, agent: &AgentId) -> bool {
        self.volumes.is_low_on_disk(agent)
    }

    /// See [`model::volumes::VolumeMap::beyond_reach`].
    pub fn volumes_beyond_reach(
        &self,
        id: &PathId,
        spec: &Spec,
        may_edit: &dyn Fn(&str) -> bool,
    ) -> Vec<VolumePath> {
        self.volumes.known.map.beyond_reach(
            id.as_str(),
            self.settings.role_of(spec),
            &named_volumes(spec),
            may_edit,
        )
    }
}

impl NamedVolumes {
    pub(super) fn is_low_on_disk(&self, agent: &AgentId) -> bool {
        self.known.map.context.low_on_disk.contains(agent.as_str())
    }

    /// The named volumes of a definition by path, before replicas and placement terms are applied.
    pub(super) fn resolve(&self, settings: &Settings, id: &PathId, spec: &Spec) -> Demand {
        let terms = Terms { is_in_place: spec.labels.contains_key(PROJECT_PATHS_LABEL), ..Terms::default() };
        self.known.map.demand(id.as_str(), settings.role_of(spec), &named_volumes(spec), terms)
    }

    /// The named volumes that one replica needs, without the copies that its constraints or recorded hosts rule out.
    pub fn demand(&self, settings: &Settings, id: &PathId, goal: &Goal, replica: u32) -> Demand {
        let mut demand = self.resolve(settings, id, &goal.spec);
        demand.mounts = demand
            .mounts
            .iter()
            .map(|(path, creates)| (mounted_volume(path, id.as_str(), replica), *creates))
            .collect();
        if demand.mounts.is_empty() {
            return demand;
        }

        let Some(count) = goal.count.number() else { return demand };
        demand.terms.copies =
            Some(if goal.spec.has_replica_volumes(id) { 1 } else { hosts_needed(&goal.spec, count) });
        demand.terms.never_guesses = true;

        let map = &self.known.map;
        let mut recorded_hosts = self.usable_last_hosts(id, &goal.spec, &demand);
        recorded_hosts.retain(|path, hosts| {
            let copies = map.copies(path);
            let may_be_there =
                map.context.unlisted.is_some() || copies.iter().any(|copy| hosts.contains(&copy.host));
            may_be_there && !copies.iter().any(|copy| demand.has_used(copy))
        });
        map.exclude(&mut demand, |copy| {
            excludes(&goal.spec, &copy.host)
                || recorded_hosts.get(&copy.path).is_some_and(|hosts| !hosts.contains(&copy.host))
        });
        demand
    }

    /// The recorded hosts of those volumes for which they suffice.
    fn usable_last_hosts(&self, id: &PathId, spec: &Spec, demand: &Demand) -> VolumeHosts {
        let mut last = self.last_hosts.get(id).map(|hosts| VolumeHosts::clone(hosts)).unwrap_or_default();
        last.retain(|path, hosts| {
            hosts.retain(|host| !excludes(spec, host));
            demand.mounts.contains_key(path)
                && demand.terms.copies.is_some_and(|needed| hosts.len() >= needed)
        });
        last
    }

    /// Where the next instance of an app may run.
    pub fn places(
        &self,
        settings: &Settings,
        apps: &CowMap<PathId, AppState>,
        instances: &CowMap<InstanceId, InstanceState>,
        id: &PathId,
        goal: &Goal,
    ) -> VolumePlaces {
        let mut free = free_replicas(apps, instances, id, goal).into_iter().flatten();
        let first = self.places_of(settings, id, goal, free.next().unwrap_or(1));
        VolumePlaces {
            others: free.map(|replica| self.places_of(settings, id, goal, replica)).collect(),
            ..first
        }
    }

    /// Where one replica of an app may run.
    pub(super) fn places_of(
        &self,
        settings: &Settings,
        id: &PathId,
        goal: &Goal,
        replica: u32,
    ) -> VolumePlaces {
        let demand = self.demand(settings, id, goal, replica);
        let mut last_hosts = self.usable_last_hosts(id, &goal.spec, &demand);
        last_hosts.retain(|path, _| !self.known.is_tracked || self.known.map.copies(path).is_empty());
        let mut required = demand.mounts.iter().filter(|(_, creates)| self.known.is_tracked && !**creates);
        let absent =
            required.find(|(path, _)| self.known.map.copies(path).is_empty()).map(|(path, _)| path.clone());
        VolumePlaces {
            absent,
            placement: self.known.map.place(&demand),
            last_hosts,
            replica,
            others: Vec::new(),
        }
    }
}

impl View {
    /// The agents with running instances of an app to which named volumes tie their successors. Fails if the volumes let
    /// those run nowhere.
    pub fn bound_agents(
        &self,
        id: &PathId,
        goal: &Goal,
        target: &Target,
    ) -> Result<BTreeSet<AgentId>, Obstacle> {
        let running = self
            .instances_of(id)
            .filter(|(_, instance)| instance.has_started() && !instance.is_unreachable());
        let mut agents: BTreeSet<AgentId> =
            running.map(|(_, instance)| instance.record.agent.id.clone()).collect();
        if !agents.is_empty() {
            let new_goal =
                Goal { spec: SharedSpec::new(target.spec.clone()), count: target.count, ..goal.clone() };
            let allowed_agents =
                self.volumes.places_of(&self.settings, id, &new_goal, 1).placement?.only.unwrap_or_default();
            agents.retain(|agent| allowed_agents.contains_key(agent.as_str()));
        }
        Ok(agents)
    }
}

impl State {
    /// The paths of an app's named volumes.
    pub(super) fn volume_paths(&self, id: &PathId, spec: &Spec) -> BTreeSet<String> {
        self.volumes.resolve(&self.settings, id, spec).mounts.into_keys().collect()
    }

    pub(super) fn on_volumes(&mut self, now: Moment, update: VolumeUpdate, out: &mut Vec<Effect>) {
        // A path without copies no longer exists, so the hosts recorded for it are forgotten.
        for (removed, _) in update.paths.iter().filter(|(_, copies)| copies.is_empty()) {
            for (id, record) in
                self.volumes.last_hosts.clone().iter().filter(|(_, hosts)| hosts.contains_key(removed))
            {
                let mut record = VolumeHosts::clone(record);
                record.remove(removed);
                out.push(Effect::Store(RecordChange::VolumeHosts(id.clone(), record.clone())));
                self.volumes.last_hosts.insert(id.clone(), record);
            }
        }

        let has_takeover = update.paths.values().flatten().any(|copy| !copy.taken_over_by.is_empty());
        let old_context = self.volumes.known.map.context.clone();
        if update.context.held != old_context.held
            || update.context.backed_up != old_context.backed_up
            || update.context.awaits_scan != old_context.awaits_scan
        {
            let resident =
                self.apps.keys().filter(|id| self.desired(id).is_some_and(|goal| goal.spec.is_resident()));
            self.dirty.extend(Vec::from_iter(resident.cloned()));
        }

        self.volumes.known.apply(update);
        self.dirty.extend(self.replicas.waiting_apps().cloned());
        self.follow_arrivals(now, out);
        if has_takeover {
            self.hold_displaced_apps(out);
        }

        // An offer that was declined may fit now.
        if self.pending.iter().any(|(id, launch)| !self.volume_paths(id, &launch.goal.spec).is_empty()) {
            self.offer_demand.requests.increase();
        }
    }

    /// Notes that an instance is launched on an agent. Returns the label for its tasks.
    pub(super) fn use_volumes(
        &mut self,
        now: Moment,
        id: &PathId,
        goal: &Goal,
        instance: &Instance,
        out: &mut Vec<Effect>,
    ) -> Option<(String, String)> {
        let demand = self.volumes.demand(&self.settings, id, goal, instance.replica.unwrap_or(1));
        let label = demand.label()?;
        let known_volumes = &mut self.volumes.known;
        known_volumes.assume(now.instant, &demand, &instance.agent);

        // The rest keeps the record of hosts up to date.
        let old_record = self.volumes.last_hosts.get(id).cloned().unwrap_or_default();
        let mut record = VolumeHosts::clone(&old_record);
        for path in demand.mounts.keys().filter(|path| demand.terms.copies.is_some() && demand.mounts[*path])
        {
            let hosts = record.entry(path.clone()).or_default();
            hosts.retain(|host| !known_volumes.is_tracked && !excludes(&goal.spec, host));
            let used_copies = known_volumes.map.copies(path).iter().filter(|copy| demand.has_used(copy));
            hosts.extend(used_copies.map(|copy| copy.host.clone()));
        }

        if record != *old_record {
            out.push(Effect::Store(RecordChange::VolumeHosts(id.clone(), record.clone())));
            self.volumes.last_hosts.insert(id.clone(), record);
        }
        Some(label)
    }
}
