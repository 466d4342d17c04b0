//! The tree of roles: the resources that each role holds, and what quota leaves to it.
//!
//! Quota of a role covers the roles below it. It counts their reservations, whether in use or not, and the unreserved
//! resources that are offered to them or used by them.

use std::collections::BTreeMap;

use model::{FrameworkId, Role};

use super::order::{MemberOrder, RoleOrder};
use super::quantities::Quantities;
use super::requirements::{AllocatorSettings, RoleRequirements};
use super::slots::Slots;

/// Number of a role in [`RoleTree`].
pub(super) type RoleId = usize;
/// Number of a [`Member`] in [`RoleTree`].
pub(super) type MemberId = usize;
/// The parent of the roles of the top level.
pub(super) const ROOT: RoleId = 0;

/// Guarantee and limit of a role.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Quota {
    pub guarantee: Quantities,
    pub limit: Quantities,
}

impl Default for Quota {
    fn default() -> Quota {
        Quota { guarantee: Quantities::default(), limit: Quantities::unlimited() }
    }
}

/// Resources that count in a share.
#[derive(Clone, Default, Debug)]
pub(super) struct Held {
    /// Offered and used.
    pub(super) scalars: Quantities,
    /// Number of the last grant. Of two equal shares, the one that has waited longer comes first. Mesos compares the
    /// number of grants, so a new framework wins every tie there until it has caught up.
    pub(super) last_grant: u64,
}

/// A framework in one role.
#[derive(Clone, Debug)]
pub(super) struct Member {
    pub(super) framework: FrameworkId,
    pub(super) role: RoleId,
    pub(super) held: Held,
    /// None unless the framework is connected and has the role.
    pub(super) requirements: Option<RoleRequirements>,
    pub(super) order: MemberOrder,
}

#[derive(Clone, Debug)]
pub(super) struct RoleRow {
    pub(super) name: Role,
    pub(super) parent: RoleId,
    /// Number of subroles and members.
    children: usize,
    pub(super) weight: f64,
    /// None without a guarantee and a limit.
    quota: Option<Box<Quota>>,
    /// Resources that count against the quota.
    pub(super) consumed: Quantities,
    /// Held by this role and those below it.
    pub(super) held: Held,
    /// Held by the role's own frameworks.
    pub(super) held_directly: Held,
    /// Unreserved resources that must stay free for unmet guarantees of this role and those below it.
    promised: Quantities,
    /// The sum of the subroles' `promised`.
    promised_below: Quantities,
    pub(super) order: RoleOrder,
}

impl RoleRow {
    fn new(name: Role, parent: RoleId) -> RoleRow {
        RoleRow {
            name,
            parent,
            children: 0,
            weight: 1.0,
            quota: None,
            consumed: Quantities::default(),
            held: Held::default(),
            held_directly: Held::default(),
            promised: Quantities::default(),
            promised_below: Quantities::default(),
            order: RoleOrder::default(),
        }
    }

    pub(super) fn quota(&self) -> Option<&Quota> {
        self.quota.as_deref()
    }

    pub(super) fn has_unmet_guarantee(&self) -> bool {
        self.quota().is_some_and(|quota| !quota.guarantee.fits_in(&self.consumed))
    }

    /// The rest of the limit, if the role has quota.
    pub(super) fn room(&self) -> Option<Quantities> {
        self.quota().map(|quota| quota.limit.clone().minus(&self.consumed))
    }
}

/// Unreserved resources that the frameworks of a role may be offered.
#[derive(Clone, Debug)]
pub(super) struct Allowance {
    pub(super) scalars: Quantities,
    /// The part that an unmet guarantee covers.
    pub(super) claim: Quantities,
}

/// Roles and their frameworks. A role is in it while it has members, subroles, reservations, quota or a weight.
#[derive(Clone, Debug)]
pub(super) struct RoleTree {
    pub(super) settings: AllocatorSettings,
    pub(super) rows: Slots<RoleRow>,
    pub(super) names: BTreeMap<Role, RoleId>,
    pub(super) members: Slots<Member>,
    pub(super) frameworks: BTreeMap<FrameworkId, BTreeMap<Role, MemberId>>,
    /// The resources of the cluster by which shares are measured.
    pub(super) total: Quantities,
    /// Resources of agents that are in the registry and haven't registered with this master. Any role may use them.
    pub(super) missing: Quantities,
    /// Whether the order must be rebuilt before the next round.
    pub(super) is_order_outdated: bool,
    /// Number of roles that want offers and are at their limits.
    pub(super) left_out: usize,
    grants: u64,
    /// Whether a limited role gave something back, or less is promised, since the last round.
    pub(super) has_eased: bool,
    /// Whether offers may exceed a limit since the last round.
    pub(super) has_tightened: bool,
}

impl RoleTree {
    pub(super) fn new(settings: AllocatorSettings) -> RoleTree {
        let mut rows = Slots::default();
        rows.insert(RoleRow::new(Role::star(), ROOT));
        RoleTree {
            settings,
            rows,
            names: BTreeMap::new(),
            members: Slots::default(),
            frameworks: BTreeMap::new(),
            total: Quantities::default(),
            missing: Quantities::default(),
            is_order_outdated: false,
            left_out: 0,
            grants: 0,
            has_eased: false,
            has_tightened: false,
        }
    }

    /// The row of a role, which is added with its parents if it is new.
    fn row(&mut self, name: &Role) -> RoleId {
        if let Some(role) = self.names.get(name) {
            return *role;
        }
        let parent = name.parent().map_or(ROOT, |parent| self.row(&parent));
        let role = self.rows.insert(RoleRow::new(name.clone(), parent));
        self.rows[parent].children += 1;
        self.names.insert(name.clone(), role);
        self.is_order_outdated = true;
        role
    }

    /// Removes a role and its parents as far as nothing needs them. Such roles have no place in the order.
    fn prune(&mut self, mut role: RoleId) {
        while role != ROOT {
            let row = &self.rows[role];
            if row.children > 0 || row.quota.is_some() || row.weight != 1.0 || !row.consumed.is_zero() {
                return;
            }
            let row = self.rows.remove(role);
            self.names.remove(&row.name);
            role = row.parent;
            self.rows[role].children -= 1;
        }
    }

    pub(super) fn find_member(&self, framework: &FrameworkId, role: &Role) -> Option<MemberId> {
        self.frameworks.get(framework)?.get(role).copied()
    }

    pub(super) fn members_of(&self, framework: &FrameworkId) -> Vec<MemberId> {
        self.frameworks.get(framework).into_iter().flat_map(|roles| roles.values().copied()).collect()
    }

    /// The member for a framework and a role, which is added if it is new.
    pub(super) fn member(&mut self, framework: &FrameworkId, name: &Role) -> MemberId {
        if let Some(member) = self.find_member(framework, name) {
            return member;
        }
        let role = self.row(name);
        self.rows[role].children += 1;
        let (held, order) = Default::default();
        let member = self.members.insert(Member {
            framework: framework.clone(),
            role,
            held,
            requirements: None,
            order,
        });
        self.frameworks.entry(framework.clone()).or_default().insert(name.clone(), member);
        self.is_order_outdated = true;
        member
    }

    /// Removes a member that holds nothing and gets no offers any more.
    pub(super) fn prune_member(&mut self, member: MemberId) {
        let row = &self.members[member];
        if row.requirements.is_some() || !row.held.scalars.is_zero() {
            return;
        }
        let Member { framework, role, .. } = self.members.remove(member);
        if let Some(roles) = self.frameworks.get_mut(&framework) {
            roles.remove(&self.rows[role].name);
            if roles.is_empty() {
                self.frameworks.remove(&framework);
            }
        }
        self.rows[role].children -= 1;
        self.prune(role);
    }

    pub(super) fn configure(&mut self, name: &Role, weight: f64, quota: Quota) {
        let role = self.row(name);
        let row = &mut self.rows[role];
        row.weight = weight;
        row.quota = (quota != Quota::default()).then(|| Box::new(quota));
        self.has_eased = true;
        self.has_tightened = true;
        self.update(role);
        self.prune(role);
    }

    /// Adds `change` to a role's reservations. It is negative for reservations that are gone.
    pub(super) fn change_reserved(&mut self, name: &Role, change: &Quantities) {
        let role = self.row(name);
        self.consume(role, change);
        self.update(role);
        self.prune(role);
    }

    /// Adds to the resources that a member holds. The amounts are negative for resources that it has released.
    pub(super) fn change_held(&mut self, member: MemberId, scalars: &Quantities, unreserved: &Quantities) {
        self.hold(member, scalars, unreserved, None);
        // Tasks of an agent that comes back can bring a role above its limit.
        let is_beyond = |row: &RoleRow| {
            row.quota().is_some_and(|quota| unreserved.overlaps(&row.consumed.clone().minus(&quota.limit)))
        };
        let is_beyond = self.chain(self.members[member].role).any(is_beyond);
        self.has_tightened |= is_beyond;
    }

    /// Counts resources that a round offers to a member.
    pub(super) fn grant(&mut self, member: MemberId, scalars: &Quantities, unreserved: &Quantities) {
        self.grants += 1;
        self.hold(member, scalars, unreserved, Some(self.grants));
    }

    /// Adds resources to a member, its role and that role's parents, and updates their quota usage and DRF order.
    fn hold(&mut self, member: MemberId, scalars: &Quantities, unreserved: &Quantities, grant: Option<u64>) {
        let change = |held: &mut Held| {
            held.scalars.add(scalars);
            held.last_grant = grant.unwrap_or(held.last_grant);
        };
        let role = self.members[member].role;
        change(&mut self.members[member].held);
        change(&mut self.rows[role].held_directly);
        let mut ancestor = role;
        while ancestor != ROOT {
            change(&mut self.rows[ancestor].held);
            ancestor = self.rows[ancestor].parent;
        }

        self.consume(role, unreserved);
        self.place_member(member);
        if self.chain(role).any(|row| row.quota.is_some()) {
            return self.update(role);
        }

        // Without quota no promised amount changes, so only the order needs an update.
        let mut ancestor = role;
        while ancestor != ROOT {
            self.place_role(ancestor);
            ancestor = self.rows[ancestor].parent;
        }
    }

    /// Adds `change` to the quota usage of a role and its parents. A negative amount in a role with quota sets `has_eased`.
    fn consume(&mut self, mut role: RoleId, change: &Quantities) {
        let is_release = !Quantities::default().fits_in(change);
        while role != ROOT {
            let row = &mut self.rows[role];
            row.consumed.add(change);
            self.has_eased |= is_release && row.quota.is_some();
            role = row.parent;
        }
    }

    /// Recomputes, for a role and its parents, the resources that must stay free for unmet guarantees, and their DRF order.
    pub(super) fn update(&mut self, mut role: RoleId) {
        while role != ROOT {
            let row = &mut self.rows[role];
            let promised = match row.quota() {
                None => row.promised_below.clone(),
                Some(quota) => {
                    let unmet = quota.guarantee.clone().minus(&row.consumed).at_least(&row.promised_below);
                    // Nothing is kept free that the role's own limit forbids.
                    unmet.at_most(&quota.limit.clone().minus(&row.consumed)).or_zero()
                }
            };
            let parent = row.parent;
            if promised != row.promised {
                self.has_eased |= !row.promised.fits_in(&promised);
                let change = promised.clone().minus(&row.promised);
                row.promised = promised;
                self.rows[parent].promised_below.add(&change);
            }
            self.place_role(role);
            role = parent;
        }
    }

    /// A role and its parents, without the root.
    pub(super) fn chain(&self, role: RoleId) -> impl Iterator<Item = &RoleRow> {
        let roles = std::iter::successors(Some(role), |role| Some(self.rows[*role].parent));
        roles.take_while(|role| *role != ROOT).map(|role| &self.rows[role])
    }

    /// Unreserved resources that must stay free for all unmet guarantees.
    pub(super) fn all_promised(&self) -> &Quantities {
        &self.rows[ROOT].promised_below
    }

    /// Calls `visit` for each role with quota, from `role` upwards. Its last argument is what unmet guarantees of other roles
    /// below the visited one need; those of `role`'s subroles count as such. Returns that amount for the whole cluster.
    pub(super) fn visit_quotas<'a>(
        &'a self,
        role: RoleId,
        mut visit: impl FnMut(&'a RoleRow, &'a Quota, &Quantities),
    ) -> Quantities {
        let mut to_others = self.rows[role].promised_below.clone();
        for row in self.chain(role) {
            if let Some(quota) = row.quota() {
                visit(row, quota, &to_others);
            }
            to_others.add(&self.rows[row.parent].promised_below);
            to_others.subtract(&row.promised);
        }
        to_others
    }

    /// The part of `available`, the free unreserved resources of the cluster, that a role's frameworks may be offered.
    ///
    /// A role may take what is promised to it or a parent, less the promises to that parent's other subroles. Beyond
    /// that it may take what is left when all promises to others are kept. The limits of all parents apply, and leave
    /// room for the promises to others below them.
    pub(super) fn allowance(&self, role: RoleId, available: &Quantities) -> Allowance {
        if self.all_promised().is_zero() && self.chain(role).all(|row| row.quota.is_none()) {
            return Allowance { scalars: available.clone(), claim: Quantities::default() };
        }
        let mut limit = Quantities::unlimited();
        let mut claim = Quantities::default();
        let to_others = self.visit_quotas(role, |row, quota, to_others| {
            let taken = row.consumed.clone().plus(to_others);
            limit = quota.limit.clone().minus(&taken).minus(&self.missing).at_most(&limit);
            claim = quota.guarantee.clone().minus(&taken).at_least(&claim);
        });
        let scalars = available.clone().minus(&to_others).at_least(&claim).at_most(&limit).or_zero();
        Allowance { scalars, claim }
    }

    /// Whether an offer with these unreserved resources must be rescinded: its role is above a limit, or has more than
    /// its guarantee of resources that are promised to others and not free.
    pub(super) fn is_excess(&self, role: RoleId, offered: &Quantities, available: &Quantities) -> bool {
        // `surplus` shrinks to the part of the offer that no guarantee of the role or its parents covers.
        let mut surplus = offered.clone();
        for row in self.chain(role) {
            let mut needed = row.consumed.clone().plus(&row.promised_below);
            if let Some(quota) = row.quota() {
                if offered.overlaps(&row.consumed.clone().minus(&quota.limit))
                    || surplus.overlaps(&needed.clone().minus(&quota.limit))
                {
                    return true;
                }
                needed.subtract(&quota.guarantee);
            }
            surplus = surplus.at_most(&needed);
        }
        surplus.overlaps(&self.all_promised().clone().minus(available))
    }
}
