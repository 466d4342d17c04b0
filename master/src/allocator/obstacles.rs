//! Finds the first thing that prevents an offer of an agent to a framework, with the selection that rounds use.

use model::{AgentId, FrameworkId, Instant, Milli, Resource, Resources, Role};

use super::Allocator;
use super::accounts::AgentSlot;
use super::quantities::Quantities;
use super::requirements::Minimum;
use super::roles::MemberId;
use super::selection::{Refusal, is_for, missing_capability};

/// The first thing that prevents an offer. Later variants are closer to one.
#[derive(Clone, PartialEq, Debug)]
pub enum Obstacle {
    /// The agent has no free resources.
    NothingFree,
    Disconnected,
    Suppressed,
    /// The agent has GPUs, and the framework lacks GPU_RESOURCES.
    Gpus,
    /// The agent is in another region, and the framework lacks REGION_AWARE.
    Region,
    /// The agent is low on disk space, and has no volume for the framework.
    DiskFull,
    /// Describes a constraint of each group that the agent doesn't meet.
    Constraints(String),
    /// The free resources are reserved for these other roles.
    Reserved(Vec<Role>),
    /// The free resources need this capability.
    Capability(&'static str),
    /// The free resources that the framework may have are less than its minimum.
    Minimum(Resources, Minimum),
    /// The limit of the framework's role, or of a parent, leaves too little of a resource.
    Limit {
        role: Role,
        name: String,
        limit: Milli,
        /// Used, reserved and offered.
        consumed: Milli,
        /// The part of the rest that is kept for guarantees of subroles.
        promised: Milli,
        /// Resources of agents that haven't registered with this master.
        missing: Milli,
    },
    /// This amount of a resource is kept free for guarantees of other roles.
    Guarantees(String, Milli),
    /// A filter hides the resources until then.
    Declined(Instant),
    /// Nothing: the framework is offered these resources unless another one comes first.
    None(Resources),
}

impl Allocator {
    /// The first thing that prevents an offer of an agent that may be offered, to a framework for one of its roles.
    pub fn obstacle(&self, agent: &AgentId, framework: &FrameworkId, role: &Role, now: Instant) -> Obstacle {
        let Some(member) = self.roles.find_member(framework, role) else { return Obstacle::Disconnected };
        let row = &self.roles.members[member];
        if let Err(refusal) = super::selection::wanted(row) {
            return if refusal == Refusal::Suppressed {
                Obstacle::Suppressed
            } else {
                Obstacle::Disconnected
            };
        }

        let has_free = |agent: &AgentSlot| !self.agents.rows[*agent].free.is_empty();
        let Some(agent) = self.agents.ids.get(agent).copied().filter(has_free) else {
            return Obstacle::NothingFree;
        };

        let allowance = self.roles.allowance(row.role, &self.agents.available).scalars;
        let refusal = match self.select(agent, member, &allowance, now) {
            Ok(selection) => return Obstacle::None(selection.exclusive.into_owned()),
            Err(refusal) => refusal,
        };

        // Quota is the obstacle if there would be an offer without it.
        let refusal = match self.select(agent, member, &Quantities::unlimited(), now) {
            Ok(_) => return self.quota_obstacle(agent, member, &allowance),
            Err(Refusal::Declined(_)) if refusal == Refusal::TooLittle => {
                return self.quota_obstacle(agent, member, &allowance);
            }
            Err(refusal) => refusal,
        };

        match refusal {
            Refusal::Disconnected => Obstacle::Disconnected,
            Refusal::Suppressed => Obstacle::Suppressed,
            Refusal::Gpus => Obstacle::Gpus,
            Refusal::Region => Obstacle::Region,
            Refusal::DiskFull => Obstacle::DiskFull,
            Refusal::Constraints => {
                let constraints = row.requirements.as_ref().and_then(|wanted| wanted.constraints.as_ref());
                let info = self.agents.rows[agent].described.info();
                Obstacle::Constraints(constraints.map(|wanted| wanted.unmet_by(info)).unwrap_or_default())
            }
            Refusal::TooLittle => self.size_obstacle(agent, member),
            Refusal::Declined(until) => Obstacle::Declined(until),
        }
    }

    /// Names the cause if a member can use too little of an agent, whatever its quota.
    fn size_obstacle(&self, agent: AgentSlot, member: MemberId) -> Obstacle {
        let free = &self.agents.rows[agent].free;
        let row = &self.roles.members[member];
        let Some(requirements) = &row.requirements else { return Obstacle::Disconnected };
        let minimum = requirements.minimum.as_ref().unwrap_or(&self.roles.settings.minimum);
        let is_enough = |resources: &Resources| minimum.is_met(resources, &Quantities::of(resources));

        let role = &self.roles.rows[row.role].name;
        let usable = free.filter(|resource| is_for(resource, role));
        let lacking =
            usable.iter().find_map(|resource| missing_capability(resource, requirements.capabilities));
        if let Some(capability) = lacking
            && is_enough(&usable)
        {
            return Obstacle::Capability(capability);
        }

        let other_roles = free.iter().filter(|resource| !is_for(resource, role));
        let mut other_roles: Vec<Role> = other_roles.map(Resource::reserved_for).collect();
        other_roles.sort();
        other_roles.dedup();
        if is_enough(free) {
            Obstacle::Reserved(other_roles)
        } else {
            Obstacle::Minimum(usable, minimum.clone())
        }
    }

    /// Names the limit or the guarantees that leave a member less than the agent has.
    fn quota_obstacle(&self, agent: AgentSlot, member: MemberId, allowance: &Quantities) -> Obstacle {
        let excess = self.agents.rows[agent].unreserved.clone().minus(allowance);
        let names = excess.positive();
        // The resource of which the least is allowed explains most.
        let name =
            names.iter().map(|(name, _)| *name).min_by_key(|name| allowance.get(name)).unwrap_or("cpus");

        let mut limit_obstacle = None;
        let missing = self.roles.missing.get(name);
        let to_others = self.roles.visit_quotas(self.roles.members[member].role, |row, quota, to_others| {
            let limit = quota.limit.get(name);
            let consumed = row.consumed.get(name);
            let promised = to_others.get(name);
            // The innermost role whose limit leaves no more than the allowance is the cause. Without one, guarantees are.
            if limit - consumed - promised - missing <= allowance.get(name) {
                let role = row.name.clone();
                let name = name.to_owned();
                limit_obstacle.get_or_insert(Obstacle::Limit {
                    role,
                    name,
                    limit,
                    consumed,
                    promised,
                    missing,
                });
            }
        });
        limit_obstacle.unwrap_or_else(|| Obstacle::Guarantees(name.to_owned(), to_others.get(name)))
    }
}
