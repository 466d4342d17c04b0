//! A round: shares out the free resources of the agents that may have something to offer.

use std::borrow::Cow;
use std::hint::black_box;
use std::ops::ControlFlow;
use std::time::Duration;

use model::random::SeededRng;
use model::{Instant, Resources};

use super::accounts::{AgentSlot, is_unreserved, set_contains, unreserved_scalars};
use super::order::List;
use super::quantities::Quantities;
use super::roles::{Allowance, MemberId, ROOT, RoleId};
use super::selection::{Selection, is_for};
use super::{Allocator, Grant};

/// If more members than this want offers anew, a round asks all members: the walk is cheaper than sorting so many.
const MAX_REVIVED: usize = 16;

/// Agents come in random order, so their accounts are not in the processor's cache. This many are read at once.
const PREFETCHED_AGENTS: usize = 16;

/// The passes over the frameworks for one agent, in their order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Pass {
    /// Roles with an unmet guarantee, while the agent has some of the promised resources.
    Claims,
    /// All roles below their limits, while the agent has enough unreserved resources.
    Everybody,
    /// A role and those below it, also at their limits, while the agent has reservations for them.
    Reserved(RoleId),
}

struct Round<'a> {
    allocator: &'a mut Allocator,
    now: Instant,
    grants: Vec<Grant>,
    /// No role may take more than this. Allowances only shrink during a round.
    ceiling: Quantities,
    /// The largest allowances that the current pass has met.
    largest: Quantities,
    /// The agent that is being shared out.
    agent: AgentSlot,
    /// Whether quota has kept a framework from some of its resources.
    is_cut: bool,
    /// Members that are asked last for this agent, with the time until which they yield. None while they are asked.
    yielding: Option<Vec<(Instant, MemberId)>>,
}

impl Allocator {
    /// Runs a round, and returns its decisions. They count as offered from now on.
    ///
    /// Mesos: agents in random order; for each the roles by their share, then the frameworks of the role by theirs.
    pub fn round(&mut self, now: Instant, random: &mut SeededRng) -> Vec<Grant> {
        self.urgent = false;
        self.batch = None;
        self.early = None;
        self.latency = self.waits_since.take().map_or(Duration::ZERO, |since| now.since(since));
        while let Some(agent) = self.filters.expire_next(now) {
            self.reconsider(agent);
        }
        let revived: Vec<MemberId> = std::mem::take(&mut self.revived).into_iter().collect();
        let agents = self.agents_to_visit(&revived);
        let grants = self.visit(agents, &revived, now, random);
        self.roles.has_eased = false;
        grants
    }

    /// Runs the early round, which looks only at the agents that it was planned for.
    pub fn early_round(&mut self, now: Instant, random: &mut SeededRng) -> Vec<Grant> {
        let planned = self.early.take().into_iter().flat_map(|(_, agents)| agents);
        let agents =
            planned.filter(|agent| self.agents.candidates.remove(agent)).map(|agent| (agent, true)).collect();
        self.latency = super::EARLY_ROUND_DELAY;
        // Other agents that quota held back wait for the batch.
        self.roles.has_eased |= self.has_eased();
        self.visit(agents, &[], now, random)
    }

    /// Shares out the agents in random order. An agent paired with `false` is offered only to the `revived` members.
    fn visit(
        &mut self,
        mut agents: Vec<(AgentSlot, bool)>,
        revived: &[MemberId],
        now: Instant,
        random: &mut SeededRng,
    ) -> Vec<Grant> {
        self.visited_agents = agents.len();
        let mut grants = Vec::new();
        if !agents.is_empty() {
            self.roles.sort();
            random.shuffle(&mut agents);
            let ceiling = Quantities::unlimited();
            let largest = Quantities::default();
            let mut round = Round {
                allocator: self,
                now,
                grants,
                ceiling,
                largest,
                agent: 0,
                is_cut: false,
                yielding: None,
            };

            round.grants.reserve(agents.len());
            for group in agents.chunks(PREFETCHED_AGENTS) {
                round.allocator.prefetch(group.iter().map(|(agent, _)| *agent));
                for (agent, is_for_all) in group {
                    round.share_out(*agent, (!is_for_all).then_some(revived));
                }
            }
            grants = round.grants;
        }

        self.last_spare = self.spare();
        // What was granted while the shortage was smaller must be checked when it grows again.
        self.checked_shortage = self.shortage().at_most(&self.checked_shortage);
        grants
    }

    /// Reads the memory that a round needs for these agents. The processor waits for several reads at the same time if
    /// none depends on another, so each level of pointers has a loop of its own.
    fn prefetch(&self, agents: impl Iterator<Item = AgentSlot> + Clone) {
        let accounts = || agents.clone().map(|agent| &self.agents.rows[agent]);
        for account in accounts() {
            black_box((account.free.is_empty(), account.unreserved.is_zero(), account.has_gpus));
        }
        for account in accounts() {
            black_box(account.id.as_str().bytes().next());
            for resource in &account.free {
                black_box((resource.name.bytes().next(), resource.kind.revocable));
            }
        }
        for agent in agents {
            black_box(self.filters.of(agent, 0));
        }
    }

    /// The agents of a round, each with `true` if all members are asked, or `false` for only the revived ones. On an unchanged
    /// agent the other members have already declined all that is free, unless quota kept them from it.
    fn agents_to_visit(&mut self, revived: &[MemberId]) -> Vec<(AgentSlot, bool)> {
        let candidates = std::mem::take(&mut self.agents.candidates);
        if self.open_members == 0 {
            return Vec::new();
        }
        let mut agents: Vec<_> = candidates.into_iter().map(|agent| (agent, true)).collect();
        if self.has_eased() {
            agents.extend(self.agents.held_back.iter().map(|agent| (*agent, true)));
        }
        if !revived.is_empty() {
            let remnants = self.agents.remnants.iter();
            let has_modest = revived.iter().any(|member| self.modest.contains(member));
            let with_free_resources = self.agents.idle.iter().chain(remnants.take_while(|_| has_modest));
            agents.extend(with_free_resources.map(|agent| (agent, revived.len() > MAX_REVIVED)));
        }
        // The sort is stable, so an agent's first entry survives, and entries that ask all members were added first.
        agents.sort_by_key(|(agent, _)| *agent);
        agents.dedup_by_key(|(agent, _)| *agent);
        agents
    }

    /// Whether agents that quota held back may be offered now.
    pub(super) fn has_eased(&self) -> bool {
        !self.agents.held_back.is_empty() && (self.roles.has_eased || !self.spare().fits_in(&self.last_spare))
    }

    /// Free unreserved resources beyond all promises.
    fn spare(&self) -> Quantities {
        self.agents.available.clone().minus(self.roles.all_promised()).or_zero()
    }
}

impl Round<'_> {
    /// Offers the free resources of an agent to all members, or to those in `only`, and records whether quota held some back.
    fn share_out(&mut self, agent: AgentSlot, only: Option<&[MemberId]>) {
        self.agent = agent;
        self.is_cut = false;
        let grants_before = self.grants.len();
        self.yielding = Some(Vec::new());
        match only {
            Some(members) => self.ask_some(members),
            None => self.ask_all(),
        }
        self.ask_yielding();

        let allocator = &mut *self.allocator;
        if self.grants.len() > grants_before {
            allocator.index_agent(agent);
        }

        let unreserved = &allocator.agents.rows[agent].unreserved;
        // An agent is held back if quota may have kept a framework from its remaining unreserved resources.
        let is_held_back = !unreserved.is_zero()
            && (self.is_cut
                || allocator.roles.left_out > 0
                || !unreserved.fits_in(&allocator.spare().at_most(&self.ceiling)));
        // The mark is cleared only after all members were asked.
        if is_held_back || only.is_none() {
            set_contains(&mut allocator.agents.held_back, agent, is_held_back);
        }
    }

    /// Runs each [`Pass`] for the current agent, then offers what is left to members with a smaller minimum.
    fn ask_all(&mut self) {
        if self.allocator.roles.has_claims() && self.is_worthwhile(Pass::Claims) {
            let _ = self.walk(ROOT, List::Claims, Pass::Claims);
        }

        if self.is_worthwhile(Pass::Everybody) {
            self.largest = Quantities::default();
            // A complete walk has seen every ready role, so its largest allowance bounds the rest of the round.
            if self.walk(ROOT, List::Ready, Pass::Everybody).is_continue() {
                self.ceiling = std::mem::take(&mut self.largest);
            }
        }

        let roles = &self.allocator.roles;
        // Then the roles that have free reservations on this agent, in DRF order.
        let reservations = self.free().iter().filter_map(|resource| resource.kind.reservations.last());
        let mut reserved: Vec<RoleId> =
            reservations.filter_map(|reservation| roles.names.get(&reservation.role).copied()).collect();
        reserved.sort_unstable();
        reserved.dedup();
        reserved.sort_by_cached_key(|role| roles.path_of_role(*role));
        for role in reserved {
            let _ = self.walk_all(role, Pass::Reserved(role));
        }

        if !self.allocator.modest.is_empty() && !self.free().is_empty() {
            self.ask_some(&self.allocator.modest.iter().copied().collect::<Vec<_>>());
        }
    }

    /// Asks the teams that had to yield, first the one that has held the least.
    fn ask_yielding(&mut self) {
        let mut yielding = self.yielding.take().unwrap_or_default();
        yielding.sort_unstable();
        yielding.dedup();
        // The members of a team share the time until which they yield.
        for team in yielding.chunk_by(|a, b| a.0 == b.0) {
            self.ask_some(&team.iter().map(|(_, member)| *member).collect::<Vec<_>>());
        }
    }

    fn free(&self) -> &Resources {
        &self.allocator.agents.rows[self.agent].free
    }

    /// Whether the agent still has resources for a pass.
    fn is_worthwhile(&self, pass: Pass) -> bool {
        let roles = &self.allocator.roles;
        let account = &self.allocator.agents.rows[self.agent];
        match pass {
            Pass::Claims => account.unreserved.overlaps(roles.all_promised()),
            Pass::Everybody => {
                if !account.free.iter().any(is_unreserved) {
                    return false;
                }
                let largest_offer =
                    self.allocator.spare().at_most(&self.ceiling).at_most(&account.unreserved);
                roles.settings.minimum.may_be_met(&largest_offer)
            }
            Pass::Reserved(role) => {
                let name = &roles.rows[role].name;
                account.free.iter().any(|resource| !is_unreserved(resource) && is_for(resource, name))
            }
        }
    }

    /// Asks the members at and below a role in their order. A role or member that got an offer moves on in the order,
    /// and may come up again. It then gets nothing, because it has all that it may have.
    fn walk(&mut self, role: RoleId, list: List, pass: Pass) -> ControlFlow<()> {
        let mut last = None;
        while let Some(place) = self.allocator.roles.next_in(role, list, last) {
            last = Some(place);
            // A role's own frameworks appear among its subroles under the role's id.
            if place.id == role {
                self.walk_members(role, pass)?;
            } else if matches!(pass, Pass::Reserved(_)) {
                self.walk_all(place.id, pass)?;
            } else if self.allocator.roles.rows[place.id].has_unmet_guarantee() {
                // An unmet guarantee covers all roles below it, so they are asked even if they have no claim of their own.
                self.walk(place.id, List::Ready, pass)?;
            } else {
                self.walk(place.id, list, pass)?;
            }
        }
        ControlFlow::Continue(())
    }

    /// Walks the ready members, and then the members at their limits.
    fn walk_all(&mut self, role: RoleId, pass: Pass) -> ControlFlow<()> {
        self.walk(role, List::Ready, pass)?;
        self.walk(role, List::AtLimit, pass)
    }

    /// Asks a role's own frameworks in DRF order. Breaks once the agent has nothing left for this pass.
    fn walk_members(&mut self, role: RoleId, pass: Pass) -> ControlFlow<()> {
        let mut allowance = self.allowance(role);
        if pass == Pass::Everybody {
            self.largest = std::mem::take(&mut self.largest).at_least(&allowance.scalars);
        }
        let mut last = None;
        while let Some(place) = self.allocator.roles.next_member(role, last) {
            last = Some(place);
            if pass == Pass::Claims && !self.has_claim(&allowance) {
                break;
            }
            if self.ask(place.id, &allowance) {
                if !self.is_worthwhile(pass) {
                    return ControlFlow::Break(());
                }
                allowance = self.allowance(role);
            }
        }
        ControlFlow::Continue(())
    }

    /// Asks some members in the order in which the passes would meet them.
    fn ask_some(&mut self, members: &[MemberId]) {
        // A single member needs no sorting.
        if let [member] = members {
            return self.ask_if_free(*member);
        }

        // Members with an unmet guarantee sort first, then by DRF order.
        let mut sorted = Vec::new();
        for &member in members {
            let allowance = self.member_allowance(member);
            if self.allocator.select(self.agent, member, &allowance.scalars, self.now).is_ok() {
                let path = self.allocator.roles.path_of_member(member);
                sorted.push((!self.has_claim(&allowance), path, member));
            }
        }
        sorted.sort_unstable();

        for (.., member) in sorted {
            self.ask_if_free(member);
        }
    }

    /// Asks a member if the agent still has free resources. The allowance is computed anew, since each grant may shrink it.
    fn ask_if_free(&mut self, member: MemberId) {
        if !self.free().is_empty() {
            let allowance = self.member_allowance(member);
            self.ask(member, &allowance);
        }
    }

    fn member_allowance(&mut self, member: MemberId) -> Allowance {
        let role = self.allocator.roles.members[member].role;
        self.allowance(role)
    }

    /// The allowance of a role. Notes whether it is less than the agent has.
    fn allowance(&mut self, role: RoleId) -> Allowance {
        let agents = &self.allocator.agents;
        let allowance = self.allocator.roles.allowance(role, &agents.available);
        self.is_cut |= !agents.rows[self.agent].unreserved.fits_in(&allowance.scalars);
        allowance
    }

    /// Whether the current agent has unreserved resources that an unmet guarantee of this allowance covers.
    fn has_claim(&self, allowance: &Allowance) -> bool {
        self.allocator.agents.rows[self.agent].unreserved.overlaps(&allowance.claim)
    }

    /// Grants a member all that it may have of the agent, and returns whether it got an offer. A member whose team must yield
    /// gets none now, and is queued to be asked last.
    fn ask(&mut self, member: MemberId, allowance: &Allowance) -> bool {
        let selected = self.allocator.select(self.agent, member, &allowance.scalars, self.now);
        let Ok(Selection { exclusive, shared, scalars }) = selected else { return false };

        let row = &self.allocator.roles.members[member];
        let team = row.requirements.as_ref().and_then(|requirements| requirements.team.clone());
        if let Some(team) = &team
            && let Some(yielding) = &mut self.yielding
            && let Some(until) = self.allocator.turns.yields_until(self.agent, team, self.now)
        {
            yielding.push((until, member));
            return false;
        }

        let framework = row.framework.clone();
        let role = self.allocator.roles.rows[row.role].name.clone();
        // `None` means that the member gets all free resources.
        let part = match exclusive {
            Cow::Borrowed(_) => None,
            Cow::Owned(part) => Some(part),
        };

        let Allocator { agents, roles, turns, .. } = &mut *self.allocator;
        if let Some(team) = &team {
            turns.count_offer(self.agent, team, self.now);
        }

        let account = &mut agents.rows[self.agent];
        let (exclusive, unreserved) = match part {
            None => (std::mem::take(&mut account.free), account.unreserved.clone()),
            Some(part) => {
                account.free.subtract_up_to(&part);
                let unreserved = unreserved_scalars(&part);
                (part, unreserved)
            }
        };

        let mut resources = exclusive.allocate(&role);
        if !shared.is_empty() {
            resources.add(&shared.allocate(&role));
        }

        account.unreserved.subtract(&unreserved);
        agents.available.subtract(&unreserved);
        roles.grant(member, &scalars, &unreserved);
        self.grants.push(Grant { agent: account.id.clone(), framework, role, resources });
        true
    }
}
