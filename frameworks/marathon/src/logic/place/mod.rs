//! Matches offers with pending launches. The same checks explain why an instance is still waiting.

mod matcher;
mod returns;
mod stand_ins;

use api::{InstanceId, PathId, Uuid, Version};
use core::net::Ipv4Addr;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use model::endpoints::StandIn;
use model::replicas::is_per_replica;
use model::resources::{Amount, Ranges};
use model::{Milli, Moment, Resource, Resources};
use scheduling::reservation::Operation;
use scheduling::{MAX_ACCEPT_SIZE, MAX_LAUNCHES};
pub use sdk::explanation::Mismatch;

use super::amounts::{Amounts, whole};
use super::constraints::Spread;
use super::event::{Agent, Offer};
use super::failing_agents::AvoidedAgents;
use super::ports;
use super::quota_spread::AgentSearch;
use super::records::RecordChange;
use super::reserved_offers::{Reserved, pick_disks};
use super::settings::Settings;
use super::spec::{Environment, plain_variables};
use super::spec::{PodContainer, Spec};
use super::state::{Goal, Instance, InstanceState, LastOffer, PendingLaunch, State, instances_of};
use super::{Effect, Launch};
use matcher::Matcher;

/// Matching offers that are compared for each app: enough for a good spread at a cost that doesn't grow with the
/// cluster.
const MAX_CANDIDATES: usize = 16;
/// How long an app waits for offers of other agents before one agent may get more than its share.
const SPREAD_TIME: Duration = Duration::from_secs(2);
/// Declined resources are offered again within this time. Until then an empty offer doesn't mean that its agent is full.
const REOFFER_TIME: Duration = Duration::from_secs(10);

/// Whether an offer is made to an app's role.
pub(super) fn has_role(offer: &Offer, settings: &Settings, spec: &Spec) -> bool {
    offer.role == *settings.role_of(spec)
}

/// Whether an app leaves the CPUs and memory of agents with GPUs to others.
pub(super) fn avoids_gpus(settings: &Settings, spec: &Spec) -> bool {
    settings.restricts_gpu_agents && spec.gpus == 0
}

/// The roles whose resources an app may use; `None` means all that are offered.
pub(super) fn accepted_roles<'a>(settings: &'a Settings, spec: &'a Spec) -> Option<Vec<&'a str>> {
    // Marathon: reservations are made of unreserved resources.
    if spec.is_resident() {
        return Some(vec!["*"]);
    }
    if let Some(roles) = &spec.accepted_resource_roles {
        return Some(roles.iter().map(String::as_str).collect());
    }
    // The default contains the scheduler's role. For an app with a role of its own this stands for that role.
    let resolve_role = |role: &'a String| match &spec.role {
        Some(app_role) if *role == settings.role && role != "*" => app_role.as_str(),
        _ => role.as_str(),
    };
    Some(settings.accepted_roles.as_ref()?.iter().map(resolve_role).collect())
}

/// The part of an offer that an app may use; `None` if it may use all of it.
pub(super) fn accepted(resources: &Resources, spec: &Spec, settings: &Settings) -> Option<Resources> {
    let roles = accepted_roles(settings, spec)?;
    Some(resources.filter(|resource| roles.contains(&resource.reserved_for().as_str())))
}

/// The amounts in the part of an offer that an app may use.
pub(super) fn accepted_amounts(settings: &Settings, spec: &Spec, offer: &Offer) -> Amounts {
    Amounts::of(accepted(&offer.resources, spec, settings).as_ref().unwrap_or(&offer.resources))
}

/// Why an app's next instance can't use an offer; `None` if it can.
pub(super) fn mismatch(
    now: Moment,
    settings: &Settings,
    spec: &Spec,
    spread: &Spread,
    offer: &Offer,
) -> Option<Mismatch> {
    let accepted = accepted(&offer.resources, spec, settings);
    if !has_role(offer, settings, spec) || accepted.as_ref().is_some_and(Resources::is_empty) {
        return Some(Mismatch::Role);
    }
    if spread.is_taken(&offer.agent) {
        return Some(Mismatch::Taken);
    }
    if let Some(constraint) = spread.mismatch(spec, &offer.agent) {
        return Some(Mismatch::Constraint(constraint));
    }
    if offer.maintenance.is_some_and(|start| start <= now.wall) {
        return Some(Mismatch::Maintenance);
    }
    let usable = accepted.as_ref().unwrap_or(&offer.resources);
    let lacks_disks = || (spec.is_resident() && pick_disks(usable, spec).is_none()).then_some(Mismatch::Disk);
    Amounts::of(usable).mismatch(spec).or_else(lacks_disks)
}

/// Bytes that the reference to a secret takes in a task, with long names.
const SECRET_USE_SIZE: usize = 1024;

/// How many instances of an app fit into one ACCEPT.
fn max_launches(spec: &Spec) -> usize {
    let map_size = |map: &BTreeMap<String, String>| -> usize {
        map.iter().map(|(name, value)| name.len() + value.len()).sum()
    };
    let variables = |environment: &Environment| -> usize {
        plain_variables(environment).map(|(name, value)| name.len() + value.len()).sum()
    };
    let secrets = |container: Option<&PodContainer>| spec.secret_uses(container).len() * SECRET_USE_SIZE;
    let command = spec.cmd.iter().chain(&spec.args).map(String::len).sum::<usize>();
    // Labels become environment variables, too. The rest of a task is short.
    let shared = command + variables(&spec.env) + 2 * map_size(&spec.labels) + 2000;
    let container_length = |container: Option<&PodContainer>| {
        container.map_or(0, |container| {
            container.exec_length() + variables(&container.environment) + 2 * map_size(&container.labels)
        })
    };
    let length: usize =
        spec.tasks().map(|container| shared + container_length(container) + secrets(container)).sum();
    (MAX_ACCEPT_SIZE / length.max(1)).clamp(1, MAX_LAUNCHES)
}

/// The resources and addresses that an instance gets.
pub(super) struct Allocation {
    pub resources: Resources,
    pub ports: Vec<u16>,
    /// Its chosen addresses, by network.
    pub addresses: BTreeMap<String, Ipv4Addr>,
    pub reservation: Option<Uuid>,
    pub replica: Option<u32>,
    pub stand_in: Option<StandIn>,
}

/// Picks the resources of an instance with these ports, without its volumes.
pub(super) fn pick_resources(available: &Resources, spec: &Spec, ports: &[u16]) -> Option<Resources> {
    let scalars = [("cpus", spec.cpus), ("mem", spec.mem), ("disk", spec.disk), ("gpus", whole(spec.gpus))];
    let needed: Resources =
        scalars.into_iter().map(|(name, amount)| Resource::scalar(name, amount)).collect();
    let mut picked = sdk::fit::pick(available, &needed)?;
    // Ports are picked one by one, since some may be reserved and others not.
    for port in ports.iter().filter(|port| **port > 0).map(|port| u64::from(*port)) {
        let amount = Amount::Ranges(Ranges::one(port, port));
        let needed = Resource { name: "ports".into(), amount, kind: Default::default() };
        picked.add(&sdk::fit::pick(available, &std::iter::once(needed).collect())?);
    }
    Some(picked)
}

/// An offer from which instances are being launched.
pub(super) struct Candidate {
    /// The offer without the resources of reservations.
    pub offer: Offer,
    pub reserved: Reserved,
    free: Amounts,
    /// Whether its agent has GPUs, free or not.
    has_gpus: bool,
    /// Whether it came without resources, only to let replicas use their holds.
    is_for_holds: bool,
    pub operations: Vec<Operation>,
    pub launches: Vec<Launch>,
}

impl Candidate {
    fn new(offer: Offer, reserved: Reserved) -> Candidate {
        let free = Amounts::of(&offer.resources);
        Candidate {
            offer,
            reserved,
            free,
            has_gpus: false,
            is_for_holds: false,
            operations: Vec::new(),
            launches: Vec::new(),
        }
    }

    /// Whether its ACCEPT has no room for another instance of an app.
    pub(super) fn is_full(&self, spec: &Spec) -> bool {
        self.launches.len() >= max_launches(spec)
    }

    /// Takes resources from the offer; `None` if it doesn't have them.
    pub(super) fn take(&mut self, resources: &Resources) -> Option<()> {
        self.offer.resources.try_subtract(resources).then(|| self.free = Amounts::of(&self.offer.resources))
    }
}

/// Chooses an instance's resources among the available ones, and returns them with its ports.
fn choose_resources(
    available: &Resources,
    spec: &Spec,
    settings: &Settings,
    published: &ports::PublishedPorts,
    random: &mut model::random::SeededRng,
) -> Option<(Resources, Vec<u16>)> {
    let accepted = accepted(available, spec, settings);
    let usable = accepted.as_ref().unwrap_or(available);
    let preferred = settings.random_ports.as_ref();
    let ports = ports::choose(spec, &published.avoid(spec, Amounts::of(usable).ports), preferred, random)?;
    Some((pick_resources(usable, spec, &ports)?, ports))
}

/// Free CPUs and memory.
#[derive(Clone, Copy)]
struct Room {
    cpus: Milli,
    mem: Milli,
}

impl Room {
    /// The most CPUs and the most memory that any of the offers has.
    fn largest(offers: &[Candidate]) -> Room {
        let mut largest = Room { cpus: Milli::ZERO, mem: Milli::ZERO };
        for offer in offers {
            largest.cpus = largest.cpus.max(offer.free.cpus);
            largest.mem = largest.mem.max(offer.free.mem);
        }
        largest
    }

    fn fits(self, launch: &PendingLaunch) -> bool {
        launch.cpus <= self.cpus && launch.mem <= self.mem
    }
}

/// Offers that are matched together.
struct Round {
    candidates: Vec<Candidate>,
    /// Index of the first offer to try for the next app.
    start: usize,
    /// Free CPUs and memory of all known agents, if only some of them are offered.
    known: Vec<Room>,
    avoided: AvoidedAgents,
}

impl Round {
    /// The most instances of an app that an agent gets while others may still send offers.
    fn share(&self, launch: &PendingLaunch) -> u32 {
        let agents = self.known.iter().filter(|room| room.fits(launch)).count();
        let agents = u32::try_from(agents).unwrap_or(u32::MAX);
        match launch.goal.count.number() {
            Some(count) if agents > 0 => count.div_ceil(agents),
            _ => u32::MAX,
        }
    }
}

/// The reasons to leave a matching offer unused, because a better one may follow.
struct Patience {
    /// The most instances that an agent gets.
    share: u32,
    /// Replaces `share` for roles with a quota limit.
    search: Option<AgentSearch>,
    /// An agent has just pulled the images and made room, and its offer is not in this round.
    awaits_holder: bool,
}

impl Patience {
    /// Whether an agent has its share of the instances.
    fn skips(&self, spec: &Spec, spread: &Spread, agent: &Agent) -> bool {
        self.search
            .as_ref()
            .map_or(spread.current_on(agent) >= self.share, |search| search.skips(spec, spread, agent))
    }
}

impl State {
    pub(super) fn on_offers(&mut self, now: Moment, offers: Vec<Offer>, out: &mut Vec<Effect>) {
        let candidate = |mut offer: Offer| {
            self.set_maintenance(&mut offer);
            let is_for_holds = offer.resources.is_empty();
            let reserved = self.take_reserved(&mut offer);
            Candidate { is_for_holds, ..Candidate::new(offer, reserved) }
        };
        let mut candidates: Vec<Candidate> = offers.into_iter().map(candidate).collect();
        self.offer_demand.on_offers();
        self.volumes.known.expire(now.instant);
        self.learn_agents(now, candidates.iter().map(|candidate| &candidate.offer));
        for candidate in &mut candidates {
            let last_offer = self.last_offers.get(&candidate.offer.agent.id);
            candidate.has_gpus = last_offer.is_some_and(|last_offer| last_offer.size.has_gpus());
        }
        self.observe_reservations(now, &candidates, out);
        // Earlier events may have changed the pending launches.
        self.reconcile_dirty(now, out);
        candidates.iter_mut().for_each(|candidate| self.use_reservations(now, candidate, out));
        self.return_replicas(now, &mut candidates, out);

        let (for_holds, candidates) = candidates.into_iter().partition(|candidate| candidate.is_for_holds);
        self.answer_offers(now, for_holds, out);
        self.match_offers(now, candidates, out);
        self.dirty.extend(self.replicas.waiting_apps().cloned());
        self.dirty.extend(self.moves.awaiting_room.iter().cloned());
    }

    /// Launches pending instances on the best of some matching offers, and declines unused offers.
    fn match_offers(&mut self, now: Moment, candidates: Vec<Candidate>, out: &mut Vec<Effect>) {
        let mut round = self.begin_round(now, candidates);
        let yielding = self.find_yielding_apps(now);
        let mut pending = std::mem::take(&mut self.pending);
        let mut largest_room = Room::largest(&round.candidates);
        let mut has_launched = false;
        for (app, launch) in &mut pending {
            // Skip apps that are too large for every offer. This takes only nanoseconds per app.
            if round.candidates.is_empty() || !largest_room.fits(launch) || yielding.contains(app) {
                continue;
            }
            if self.place(now, app, launch, &mut round, out) {
                has_launched = true;
                largest_room = Room::largest(&round.candidates);
            }
            round.start = (round.start + MAX_CANDIDATES) % round.candidates.len();
        }
        if has_launched {
            pending.retain(|_, launch| launch.count > 0);
        }
        self.pending = pending;
        self.place_stand_ins(now, &mut round, out);
        self.answer_offers(now, round.candidates, out);
    }

    fn begin_round(&self, now: Moment, candidates: Vec<Candidate>) -> Round {
        let has_other_roles =
            || candidates.iter().any(|candidate| candidate.offer.role != candidates[0].offer.role);
        // The round is partial if some known agents have no offer in it, or if its offers are for different roles.
        let is_partial =
            !self.pending.is_empty() && (candidates.len() < self.last_offers.len() || has_other_roles());
        let room = |last: &Arc<LastOffer>| Room {
            cpus: last.offer.resources.cpus(),
            mem: last.offer.resources.mem(),
        };
        let known = if is_partial { self.last_offers.values().map(room).collect() } else { Vec::new() };
        Round { candidates, start: 0, known, avoided: self.failing_agents.avoided(now, &self.instances) }
    }

    /// Accepts the offers that were used and declines the others. What is left of each becomes its agent's last offer.
    fn answer_offers(&mut self, now: Moment, candidates: Vec<Candidate>, out: &mut Vec<Effect>) {
        let mut unused = Vec::new();
        for Candidate { offer, operations, launches, is_for_holds, .. } in candidates {
            if operations.is_empty() && launches.is_empty() {
                unused.push(offer.id.clone());
            } else {
                out.push(Effect::Accept { offer: offer.id.clone(), operations, launches });
            }
            let id = offer.agent.id.clone();
            if is_for_holds && self.last_offers.get(&id).is_some_and(|last| now.since(last.at) < REOFFER_TIME)
            {
                continue;
            }
            let size = self.last_offers.get(&id).map(|known| known.size.clone()).unwrap_or_default();
            self.last_offers.insert(id, LastOffer { offer, at: now, size });
        }
        out.extend(Effect::decline(unused, !self.awaits_offers()));
    }

    /// Launches instances of one app, or makes their reservations. Returns whether there were any.
    fn place(
        &mut self,
        now: Moment,
        id: &PathId,
        launch: &mut PendingLaunch,
        round: &mut Round,
        out: &mut Vec<Effect>,
    ) -> bool {
        let Some(app) = self.apps.get(id) else { return false };
        let goal = launch.goal.clone();
        let spec = &*goal.spec;
        if !round.candidates.iter().any(|offer| offer.free.mismatch(spec).is_none()) {
            return false;
        }

        let mut spread = Spread::new(&self.instances, &self.reservations, id, &app.record, &goal);
        let awaited = self.count_awaited(id, launch, &mut spread);
        let mut places = self.volumes.places(&self.settings, &self.apps, &self.instances, id, &goal);
        let patience = self.patience(now, id, launch, round, &spread);
        let matcher = Matcher::new(self, now, id, &goal, &round.avoided);
        let offers: &mut [Candidate] = &mut round.candidates;
        // A choice that depends on the values of all agents must compare all offers. So must a move, to find its agent.
        let limit = if spec.constraints.is_empty() && self.destination(now, id).is_none() {
            MAX_CANDIDATES.max(launch.count as usize)
        } else {
            offers.len()
        };

        // Greedy placement: take the best-ranked offer, launch one instance on it, and queue it again with its new rank.
        let mut best = matcher.shortlist(&spread, &places, offers, round.start, limit);
        let initial_count = launch.count;
        while launch.count > awaited
            && let Some(Reverse(queued_rank)) = best.pop()
        {
            let index = queued_rank.index;
            let agent = &offers[index].offer.agent;
            if !matcher.accepts(&spread, &places, &offers[index])
                || self.awaits_writer(id, &goal.spec, &agent.id)
            {
                continue;
            }
            let awaits_other_agent = match self.destination(now, id) {
                Some(destination) => *destination != agent.id,
                None => {
                    patience.skips(spec, &spread, agent)
                        || (patience.awaits_holder && matcher.missing_images(agent) > 0)
                }
            };
            if awaits_other_agent {
                self.request_other_agents(spec);
                continue;
            }

            // Earlier launches may have worsened this offer's rank.
            let current_rank = matcher.rank(&spread, offers, index);
            if current_rank > queued_rank {
                best.push(Reverse(current_rank));
                continue;
            }

            let Some(addresses) = self.next_addresses(spec, launch.instances) else {
                // An earlier app in this round took the last address.
                self.dirty.insert(id.clone());
                break;
            };
            let placed = if spec.is_resident() {
                self.reserve(now, id, &goal, &mut offers[index], out)
            } else {
                self.launch_on_offer(now, id, &goal, addresses, &mut offers[index], out)
            };
            if placed.is_none() {
                continue;
            }

            self.moves.destinations.remove(id);
            spread.add(spec, &offers[index].offer.agent, true);
            places = self.volumes.places(&self.settings, &self.apps, &self.instances, id, &goal);
            launch.count -= 1;
            best.push(Reverse(matcher.rank(&spread, offers, index)));
        }

        launch.count < initial_count
    }

    /// Launches one instance with resources of an offer. `None` if the offer lacks some.
    fn launch_on_offer(
        &mut self,
        now: Moment,
        id: &PathId,
        goal: &Goal,
        addresses: BTreeMap<String, Ipv4Addr>,
        candidate: &mut Candidate,
        out: &mut Vec<Effect>,
    ) -> Option<()> {
        let (resources, ports) = choose_resources(
            &candidate.offer.resources,
            &goal.spec,
            &self.settings,
            &self.published_ports,
            &mut self.random,
        )?;
        candidate.take(&resources)?;

        let replica = self.next_replica(id, goal, &candidate.offer.agent);
        let instance = self.new_instance_id(id, replica);
        let allocation =
            Allocation { resources, ports, addresses, reservation: None, replica, stand_in: None };
        let launch = self.launch(now, instance, goal, &candidate.offer, allocation, out);
        candidate.launches.push(launch);
        Some(())
    }

    /// Decides for which offers an app waits, instead of using those of a round.
    fn patience(
        &self,
        now: Moment,
        id: &PathId,
        launch: &PendingLaunch,
        round: &Round,
        spread: &Spread,
    ) -> Patience {
        let Goal { config, spec, .. } = &launch.goal;
        let is_new = self.apps.get(id).is_some_and(|app| now < launch.search_start(app) + SPREAD_TIME);
        let offered = || round.candidates.iter().map(|candidate| &candidate.offer.agent.id);
        // Don't wait for an agent where launches fail.
        let has_failed = offered().any(|agent| self.failing_agents.failures(agent, id, *config) > 0);

        // A resident instance stays where it is placed, so even a single one waits. So does the last instance of a role
        // that may have a quota limit, since its offers come one by one, and each step of a rolling update.
        let is_step = spec.constraints.is_empty() && self.deployment_of(id).is_some();
        let waits = launch.count > 1 || is_step || spec.is_resident() || self.settings.role_of(spec) != "*";
        // Named volumes keep instances together.
        let spreads =
            !has_failed && self.volume_paths(id, spec).iter().all(|path| is_per_replica(path, id.as_str()));

        let mut vacated = self.pulls.apps.get(id).into_iter().flat_map(|pulls| pulls.vacated.values());
        let is_awaited = |agent: &Arc<Agent>| {
            let is_free = spread.on_agent(agent) == 0 && spread.mismatch(spec, agent).is_none();
            is_free && offered().all(|offered| *offered != agent.id)
        };

        Patience {
            share: if is_new && waits && spreads { round.share(launch) } else { u32::MAX },
            search: if spreads { self.agent_search(now, id, launch) } else { None },
            awaits_holder: is_new && !has_failed && vacated.any(is_awaited),
        }
    }

    /// The id ends with the leader's epoch, so that two leaders never create the same one. That of a replica begins
    /// with its number, so that lists by id agree with the host names and volumes.
    pub(super) fn new_instance_id(&mut self, app: &PathId, replica: Option<u32>) -> InstanceId {
        let mut uuid = self.random.uuid();
        if let Some(number) = replica {
            uuid[0] = u8::try_from(number).unwrap_or(u8::MAX);
        }
        uuid[12..].copy_from_slice(&self.epoch.to_be_bytes()[4..]);
        InstanceId { app: app.clone(), uuid: Uuid::from_bytes(uuid) }
    }

    /// Creates an instance and stores its record. The caller adds it to the ACCEPT.
    pub(super) fn launch(
        &mut self,
        now: Moment,
        id: InstanceId,
        goal: &Goal,
        offer: &Offer,
        allocation: Allocation,
        out: &mut Vec<Effect>,
    ) -> Launch {
        let app = &id.app;
        let spec = goal.spec.clone();
        let in_deployment = self.deployment_of(app).is_some() || self.moves.apps.contains(app);
        let Allocation { resources, ports, addresses, reservation, replica, stand_in } = allocation;
        let awaited_ports =
            if stand_in.is_some() { Vec::new() } else { self.ports_to_await(app, &spec, &ports) };
        let lost_replica = instances_of(&self.instances, app)
            .find(|(_, other)| stand_in.is_some() || (other.is_given_up() && other.record.replica == replica))
            .and_then(|(_, other)| other.record.replica);
        let record = Instance {
            config: goal.config,
            agent: offer.agent.clone(),
            ports,
            launched: Version::default().next(now.wall),
            started: None,
            healthy: None,
            awaits_readiness: (in_deployment && !spec.readiness_checks.is_empty())
                || (spec.is_gated_by_readiness() && spec.is_exposed()),
            has_port_gate: !awaited_ports.is_empty(),
            awaited_ports,
            stopping: None,
            finished: Vec::new(),
            chosen_addresses: addresses,
            delegated_check: spec.delegated_check(),
            adopted: false,
            is_recognized: false,
            replica,
            reservation,
            loss: None,
            stand_in,
            peers: Default::default(),
        };

        let volume_label = self.use_volumes(now, app, goal, &record, out);
        out.push(Effect::Store(RecordChange::Instance(id.clone(), Some(Box::new(record.clone())))));
        self.dirty.insert(app.clone());
        let mut instance = InstanceState::new(now, record.clone(), spec.clone(), self.session, false);
        instance.is_leaving = self.moves.is_leaving(&offer.agent.id);
        self.add_writer(&id, &instance);
        self.instances.insert(id.clone(), instance);
        self.note_peers(&id);
        self.hold_addresses(&id, &record);
        self.replicas.fill(app, &record);

        let enforces_role =
            app.top().and_then(|group| self.groups.get(&group)).is_some_and(|g| g.enforce_role);
        let oldest = self.apps.get(app).and_then(|app| app.record.versions.last());
        let first_version = oldest.map_or(record.config, |past| past.version);
        let first_config = self.apps.get(app).map_or(goal.config, |app| app.first_config_like(goal));
        Launch {
            replica: goal.recorded_replica(app, &record),
            added_routes: self.apps.get(app).map(|app| app.added_routes(&spec)).unwrap_or_default(),
            id,
            instance: record,
            spec,
            resources,
            enforces_role,
            lost_replica,
            has_peers: goal.count.number() != Some(1),
            first_version,
            first_config,
            volume_label,
            settings: self.settings.clone(),
        }
    }
}
