//! The order in which frameworks are served (dominant resource fairness).
//!
//! On each level of the tree, the smallest dominant share divided by the weight comes first. A role's own frameworks
//! are one more entry among its subroles, with weight 1. The order is kept between rounds, and rebuilt only after the
//! cluster's total or the set of roles and frameworks has changed.

use std::collections::BTreeSet;
use std::ops::Bound;

use super::roles::{Held, MemberId, ROOT, RoleId, RoleTree};

/// Position of a role among its siblings, or of a member in its role. The smallest is served first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Place {
    /// The bits of the share, which have the same order as the share itself.
    share: u64,
    last_grant: u64,
    /// Position by name. Zero for the own frameworks of a role.
    rank: usize,
    /// The role or member.
    pub(super) id: usize,
}

/// Lists of a role with the places of its subroles and its own frameworks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum List {
    /// Those that want offers and may take unreserved resources.
    Ready,
    /// Those of `Ready` with an unmet guarantee at or below them.
    Claims,
    /// Those that want offers, but whose limits leave less than the usual minimum.
    AtLimit,
}

#[derive(Clone, Debug, Default)]
pub(super) struct MemberOrder {
    /// Whether the member wants offers.
    pub(super) is_open: bool,
    rank: usize,
    place: Option<Place>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct RoleOrder {
    rank: usize,
    /// Places of the open members.
    members: BTreeSet<Place>,
    /// Places by [`List`].
    lists: [BTreeSet<Place>; 3],
    /// The place of the own frameworks in this role's `Ready` list.
    own_place: Option<Place>,
    /// The place in the parent's lists. `Claims` stands for `Ready` as well.
    place: Option<(Place, List)>,
}

impl RoleOrder {
    fn has(&self, list: List) -> bool {
        !self.lists[list as usize].is_empty()
    }

    fn edit(&mut self, (place, list): (Place, List), edit: fn(&mut BTreeSet<Place>, Place) -> bool) {
        edit(&mut self.lists[list as usize], place);
        if list == List::Claims {
            edit(&mut self.lists[List::Ready as usize], place);
        }
    }
}

impl RoleTree {
    fn place_of(&self, held: &Held, weight: f64, rank: usize, id: usize) -> Place {
        let share = (held.scalars.share_of(&self.total) / weight).to_bits();
        Place { share, last_grant: held.last_grant, rank, id }
    }

    /// Updates the place of a member, and that of its role's own frameworks.
    pub(super) fn place_member(&mut self, member: MemberId) {
        if self.is_order_outdated {
            return;
        }
        let row = &self.members[member];
        let role = row.role;
        let place = row.order.is_open.then(|| self.place_of(&row.held, 1.0, row.order.rank, member));
        let before = std::mem::replace(&mut self.members[member].order.place, place);
        replace(&mut self.rows[role].order.members, before, place);
        let row = &self.rows[role];
        let place = (!row.order.members.is_empty()).then(|| self.place_of(&row.own, 1.0, 0, role));
        let order = &mut self.rows[role].order;
        let before = std::mem::replace(&mut order.own_place, place);
        replace(&mut order.lists[List::Ready as usize], before, place);
    }

    /// Updates the place of a role in the lists of its parent.
    pub(super) fn place_role(&mut self, role: RoleId) {
        if self.is_order_outdated {
            return;
        }
        let row = &self.rows[role];
        let order = &row.order;
        let place = (order.has(List::Ready) || order.has(List::AtLimit)).then(|| {
            let is_enough = |room: super::Quantities| {
                self.settings.minimum.may_be_met(&room.minus(&self.missing).or_zero())
            };
            let list = if !order.has(List::Ready) || !row.room().is_none_or(is_enough) {
                List::AtLimit
            } else if row.has_unmet_guarantee() || order.has(List::Claims) {
                List::Claims
            } else {
                List::Ready
            };
            (self.place_of(&row.held, row.weight, order.rank, role), list)
        });
        let parent = row.parent;
        let before = std::mem::replace(&mut self.rows[role].order.place, place);
        if before == place {
            return;
        }
        if let Some(before) = before {
            self.left_out -= usize::from(before.1 == List::AtLimit);
            self.rows[parent].order.edit(before, |places, place| places.remove(&place));
        }
        if let Some(place) = place {
            self.left_out += usize::from(place.1 == List::AtLimit);
            self.rows[parent].order.edit(place, BTreeSet::insert);
        }
    }

    /// Rebuilds the order if it is outdated.
    pub(super) fn sort(&mut self) {
        if !std::mem::take(&mut self.is_order_outdated) {
            return;
        }
        self.left_out = 0;
        self.rows[ROOT].order = RoleOrder::default();
        let roles: Vec<RoleId> = self.names.values().copied().collect();
        for (rank, role) in roles.iter().enumerate() {
            self.rows[*role].order = RoleOrder { rank: rank + 1, ..RoleOrder::default() };
        }
        let members: Vec<MemberId> =
            self.frameworks.values().flat_map(|roles| roles.values().copied()).collect();
        for (rank, member) in members.into_iter().enumerate() {
            let order = &mut self.members[member].order;
            (order.rank, order.place) = (rank, None);
            self.place_member(member);
        }
        // The name of a parent sorts before those of its subroles.
        roles.into_iter().rev().for_each(|role| self.place_role(role));
    }

    pub(super) fn has_claims(&self) -> bool {
        self.rows[ROOT].order.has(List::Claims)
    }

    /// The place after `last` in a list of a role. If its id is the role's, it is that of the own frameworks.
    pub(super) fn next_in(&self, role: RoleId, list: List, last: Option<Place>) -> Option<Place> {
        after(&self.rows[role].order.lists[list as usize], last)
    }

    /// The place after `last` among the open members of a role.
    pub(super) fn next_member(&self, role: RoleId, last: Option<Place>) -> Option<Place> {
        after(&self.rows[role].order.members, last)
    }

    /// The places of a role and its parents, from the top. Paths are ordered as a walk through the tree meets them.
    pub(super) fn path_of_role(&self, role: RoleId) -> Vec<Place> {
        let mut path: Vec<Place> = self.chain(role).filter_map(|row| Some(row.order.place?.0)).collect();
        path.reverse();
        path
    }

    /// The same for a member.
    pub(super) fn path_of_member(&self, member: MemberId) -> Vec<Place> {
        let member = &self.members[member];
        let mut path = self.path_of_role(member.role);
        path.extend(self.rows[member.role].order.own_place.into_iter().chain(member.order.place));
        path
    }
}

fn replace(places: &mut BTreeSet<Place>, before: Option<Place>, place: Option<Place>) {
    if before != place {
        // In this order the set never becomes empty in between, which would free its node.
        places.extend(place);
        if let Some(before) = before {
            places.remove(&before);
        }
    }
}

fn after(places: &BTreeSet<Place>, last: Option<Place>) -> Option<Place> {
    match last {
        None => places.first().copied(),
        Some(last) => places.range((Bound::Excluded(last), Bound::Unbounded)).next().copied(),
    }
}
