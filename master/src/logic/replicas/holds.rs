//! Derives what the replicas of an agent hold: the part of their room that no task uses.
//!
//! A replica's room is its base, the resources of its last task, and the growth that its scheduler has declared. Each is
//! held whole or not at all. No offer contains a hold: the replica's launch adds it to any offer of its agent.

use std::collections::{BTreeMap, BTreeSet};

use model::replicas::{AgentStanding, Need};
use model::volumes::VolumeRecord;
use model::{AgentId, FrameworkId, Resources, Role};

use super::moves::{self, Rooms};
use super::standing::{may_return, standing_of};
use super::table::{self, Row};
use super::{growth, has_live_task, keeps_replicas};
use crate::allocator::{Grant, Quantities};
use crate::logic::offers;
use crate::logic::state::State;
use crate::logic::tables::ReplicaId;
use crate::logic::timers::Timer;

/// What a replica gets of its agent.
struct Share {
    is_live: bool,
    has_base: bool,
    has_room: bool,
    held: Resources,
}

/// Whether a replica had the resources that it asks for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Tenure {
    Kept,
    New,
}

/// What an agent and quota leave for holds. Offers count as free, since they are rescinded for a hold.
struct Budget<'a> {
    state: &'a State,
    agent: &'a AgentId,
    /// `None` while the agent isn't registered. Its replicas then only keep their quota.
    unused: Option<Resources>,
    /// The rest of each limit that was needed so far.
    limits: BTreeMap<Role, Quantities>,
    is_short_of_quota: bool,
}

impl Budget<'_> {
    /// Takes allocated resources. Returns whether there was room and quota for them.
    fn take(&mut self, resources: &Resources, tenure: Tenure) -> bool {
        let Some(role) = resources.allocated_role() else { return resources.is_empty() };
        let unallocated = resources.allocated_to(None);
        if !self.unused.as_ref().map_or(tenure == Tenure::Kept, |unused| unused.contains(&unallocated)) {
            return false;
        }

        let scalars = Quantities::of(&resources.unreserved());
        if !scalars.fits_in(&self.allowance(role, tenure)) {
            self.is_short_of_quota = true;
            return false;
        }

        for (limited, rest) in &mut self.limits {
            if role.is_within(limited) {
                rest.subtract(&scalars);
            }
        }
        if let Some(unused) = &mut self.unused {
            unused.subtract_up_to(&unallocated);
        }
        true
    }

    /// The unreserved scalars that a role may still hold. Like an offer, a new hold also leaves room for agents that
    /// aren't back after a failover, and for the guarantees of other roles.
    fn allowance(&mut self, role: &Role, tenure: Tenure) -> Quantities {
        let state = self.state;
        let mut allowance = Quantities::unlimited();
        for ancestor in std::iter::successors(Some(role.clone()), Role::parent) {
            let rest =
                self.limits.entry(ancestor).or_insert_with_key(|role| rest_of_limit(state, self.agent, role));
            allowance = allowance.at_most(rest);
        }

        if let (Tenure::New, Some(unused)) = (tenure, &self.unused) {
            allowance.subtract(state.allocator.missing());
            allowance = allowance.at_most(&state.allocator.unpromised(role, self.agent, unused));
        }
        allowance.or_zero()
    }

    fn add_base(&mut self, row: &Row, share: &mut Share, tenure: Tenure) {
        if share.has_base {
            return;
        }

        let resources = growth::base(&row.state.record);
        if self.take(&resources, tenure) {
            share.has_base = true;
            share.held.add(&resources);
        }
    }

    fn add_growth(&mut self, row: &Row, share: &mut Share, tenure: Tenure) {
        let record = &row.state.record;
        let Some(need) = record.need.as_ref().filter(|need| **need != Need::default()) else {
            share.has_room = share.has_base;
            return;
        };
        let (Some(role), Some(unused)) = (record.resources.allocated_role(), &self.unused) else { return };

        // The scheduler may be launching with what is held already, so the choice stays the same if it can.
        let present = if share.is_live { record.resources.clone() } else { share.held.clone() };
        let mut previous = row.state.held.clone();
        previous.subtract_up_to(&share.held);
        let chosen = growth::choose(need, role, &present, &previous.allocated_to(None))
            .filter(|chosen| unused.contains(chosen))
            .or_else(|| growth::choose(need, role, &present, unused));

        if let Some(chosen) = chosen.map(|chosen| chosen.allocate(role))
            && self.take(&chosen, tenure)
        {
            share.has_room = true;
            share.held.add(&chosen);
        }
    }
}

/// What a role's limit leaves if neither offers nor the holds on one agent count.
fn rest_of_limit(state: &State, agent: &AgentId, role: &Role) -> Quantities {
    let Some(quota) = state.roles.stored.get(role).and_then(|config| config.quota.as_ref()) else {
        return Quantities::unlimited();
    };

    let mut rest = quota.quantities().limit.minus(&state.allocator.consumed(role));
    let held = state.replicas.on(agent).map(|(_, row)| &row.state.held);
    for resources in held.chain(state.offers.values().map(|offer| &offer.resources)) {
        if resources.allocated_role().is_some_and(|allocated| allocated.is_within(role)) {
            rest.add(&Quantities::of(&resources.unreserved()));
        }
    }
    rest
}

/// Whether a framework can use holds, or may still return after a failover.
pub(super) fn may_hold(state: &State, framework: &FrameworkId) -> bool {
    match state.frameworks.get(framework) {
        Some(row) => row.recovered || keeps_replicas(state, row),
        None => state.now.since(state.elected) < state.settings.agent_reregister_timeout,
    }
}

/// The paths of the apps that have named volumes on an agent.
fn apps_with_volumes<'a>(state: &'a State, agent: &AgentId) -> BTreeSet<&'a String> {
    let paths = state.volume_work.paths_on(agent).into_iter().flatten();
    let copies = paths.flat_map(|path| state.volumes.map.copies(path));
    copies.filter(|copy| copy.agent_id == agent.as_str()).flat_map(VolumeRecord::tied_workloads).collect()
}

/// The shares of an agent's replicas, and the rooms of its followers. Each replica first keeps what it had. Within a pass,
/// those with volumes on the agent come first, since they can't leave it, and then the oldest.
fn share_out(budget: &mut Budget<'_>) -> (Vec<(ReplicaId, Share)>, Rooms) {
    let state = budget.state;
    let mut frameworks = BTreeMap::new();
    let mut shares = Vec::new();
    let mut claimants = Vec::new();
    for (id, row) in state.replicas.on(budget.agent) {
        let is_live = has_live_task(state, &id.framework, &row.state.record);
        let share = Share { is_live, has_base: is_live, has_room: false, held: Resources::none() };
        let is_entitled = *frameworks.entry(&id.framework).or_insert_with(|| may_hold(state, &id.framework));
        if is_entitled && row.state.record.need.is_some() {
            claimants.push((id, row, share));
        } else {
            shares.push((id.clone(), share));
        }
    }

    if claimants.iter().any(|(_, _, share)| !share.is_live) {
        let tied = apps_with_volumes(state, budget.agent);
        claimants.sort_by_key(|(id, ..)| !tied.contains(&id.key.app));
    }

    for (_, row, share) in claimants.iter_mut().filter(|(_, row, _)| row.has_base) {
        budget.add_base(row, share, Tenure::Kept);
    }
    for (_, row, share) in claimants.iter_mut().filter(|(_, row, _)| row.state.has_room) {
        budget.add_growth(row, share, Tenure::Kept);
    }
    let rooms = moves::choose_rooms(state, budget.agent, budget.unused.as_mut());
    for (id, row, mut share) in claimants {
        if !share.has_room {
            budget.add_base(row, &mut share, Tenure::New);
            budget.add_growth(row, &mut share, Tenure::New);
        }
        shares.push((id.clone(), share));
    }
    (shares, rooms)
}

/// Brings the holds of an agent up to date.
pub(super) fn settle(state: &mut State, agent: &AgentId) {
    state.replicas.short_of_quota.remove(agent);
    if state.replicas.by_agent.contains_key(agent) || state.replicas.followers.contains_key(agent) {
        let unused = state.agents.get(agent).map(|row| row.unused());
        let mut budget = Budget { state, agent, unused, limits: BTreeMap::new(), is_short_of_quota: false };
        let (shares, rooms) = share_out(&mut budget);
        if budget.is_short_of_quota {
            state.replicas.short_of_quota.insert(agent.clone());
            set_timer(state);
        }
        if let Some(followers) = state.replicas.followers.get_mut(agent) {
            *followers = rooms;
        }

        let standing = standing_of(state, agent);
        for (id, share) in shares {
            apply(state, id, share, standing);
        }
    }

    let holds = holds_on(state, agent);
    if state.agents.get(agent).is_none() && !holds.is_empty() {
        state.replicas.absent_holds.insert(agent.clone(), holds.clone());
    } else if state.replicas.absent_holds.contains(agent) {
        state.replicas.absent_holds.remove(agent);
    }
    if state.agents.get(agent).is_some_and(|row| row.holds != holds) {
        state.agents.update(agent, |row| row.holds = holds);
        state.changed_agents.insert(agent.clone());
    }
    rescind_held(state, agent);
}

fn apply(state: &mut State, id: ReplicaId, share: Share, standing: AgentStanding) {
    let may_return =
        state.replicas.get(&id).is_some_and(|replica| may_return(state, &replica.record.agent, &id));
    let Some(row) = state.replicas.rows.get_mut(&id) else { return };
    let is_idle = !share.is_live && !share.held.is_empty() && (standing == AgentStanding::Open || may_return);
    let has_grown = !row.state.held.contains(&share.held);

    if row.state.has_room != share.has_room
        || row.state.standing != standing
        || row.state.may_return != may_return
    {
        state.replicas.unpublished.insert(id.clone());
    }
    row.has_base = share.has_base;
    row.state.has_room = share.has_room;
    row.state.standing = standing;
    row.state.may_return = may_return;
    table::set_held(state, &id, share.held);

    // The round offers the agent to the replica's scheduler, and rescinds offers that now exceed a limit.
    if has_grown || (is_idle && !state.replicas.idle.contains(&id)) {
        state.allocator.request_round();
    }
    if is_idle {
        state.replicas.idle.insert(id);
    } else {
        state.replicas.idle.remove(&id);
    }
}

pub(super) fn holds_on(state: &State, agent: &AgentId) -> BTreeMap<ReplicaId, Resources> {
    let shares = state.replicas.on(agent).map(|(id, row)| (id, &row.state.held));
    let followers = state.replicas.followers.get(agent).into_iter().flatten();
    let rooms = followers.filter_map(|(id, room)| Some((id, room.as_ref()?)));

    let holds = shares.chain(rooms).filter(|(_, held)| !held.is_empty());
    holds.map(|(id, held)| (id.clone(), held.clone())).collect()
}

/// Rescinds the offers of an agent that don't fit beside its holds.
fn rescind_held(state: &mut State, agent: &AgentId) {
    let Some(row) = state.agents.get(agent).filter(|row| !row.holds.is_empty()).cloned() else { return };

    let mut room = row.unused();
    room.subtract_up_to(&row.held().allocated_to(None));
    for (id, offered) in &row.offers {
        if !room.try_subtract(&offered.filter(|resource| !resource.kind.shared).allocated_to(None)) {
            offers::rescind(state, id);
        }
    }
}

/// Gives quota that was freed anywhere in the cluster to replicas, before a round can offer it.
pub(super) fn retry_before_round(state: &mut State) {
    if state.allocator.is_urgent() || state.allocator.next_early_round().is_some_and(|due| due <= state.now) {
        for agent in state.replicas.short_of_quota.clone() {
            settle(state, &agent);
        }
    }
}

/// Adds a grant without resources for each idle replica whose scheduler wants offers, and has none of its agent. A launch
/// needs an offer, and a full or closed agent would never have one.
pub(in crate::logic) fn add_empty_grants(state: &mut State, grants: &mut Vec<Grant>) {
    // Whether the agent can be offered now. If not, the timer tries again.
    let mut wanted: BTreeMap<_, bool> = BTreeMap::new();
    for id in &state.replicas.idle {
        let replica = &state.replicas.rows[id].state;
        let agent = &replica.record.agent;
        if let Some(role) = replica.held.allocated_role()
            && state.allocator.wants_offers(&id.framework, role)
        {
            let is_admitted = may_return(state, agent, id) || state.available_on(agent).is_ok();
            *wanted.entry((agent.clone(), id.framework.clone(), role.clone())).or_default() |= is_admitted;
        }
    }
    if wanted.is_empty() {
        return;
    }

    for grant in &*grants {
        wanted.remove(&(grant.agent.clone(), grant.framework.clone(), grant.role.clone()));
    }
    for ((agent, framework, role), is_admitted) in wanted {
        let Some(row) = state.agents.get(&agent) else { continue };
        let has_offer = state.offers.on(row).any(|offer| offer.framework == framework && offer.role == role);
        if is_admitted && !has_offer {
            grants.push(Grant { agent, framework, role, resources: Resources::none() });
        }
    }
    set_timer(state);
}

/// Plans another round. The allocator plans one only for free resources.
fn set_timer(state: &mut State) {
    if !std::mem::replace(&mut state.replicas.is_timer_set, true) {
        state.timers.set(state.now + state.settings.allocation_interval, Timer::Holds);
    }
}

pub(in crate::logic) fn on_timer(state: &mut State) {
    state.replicas.is_timer_set = false;
    state.allocator.request_round();
}
