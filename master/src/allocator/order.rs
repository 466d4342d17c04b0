//! The order in which frameworks are served (dominant resource fairness).
//!
//! On each level of the tree, the smallest dominant share divided by the weight comes first. A role's own frameworks
//! are one more entry among its subroles, with weight 1. The order is kept between rounds, and rebuilt only after the
//! cluster's total or the set of roles and frameworks has changed.

use super::places::{Place, Places};
use super::roles::{Held, MemberId, ROOT, RoleId, RoleTree};

/// Lists of a role with the places of its subroles and its own frameworks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum List {
    /// Entries that want offers and may take unreserved resources.
    Ready,
    /// Entries of `Ready` with an unmet guarantee at or below them.
    Claims,
    /// Entries that want offers, but whose limits leave less than the usual minimum.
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
    members: Places,
    /// Places by [`List`].
    lists: [Places; 3],
    /// The place of the own frameworks in this role's `Ready` list.
    own_place: Option<Place>,
    /// The place in the parent's lists. `Claims` stands for `Ready` as well.
    place: Option<(Place, List)>,
}

impl RoleOrder {
    fn has(&self, list: List) -> bool {
        !self.lists[list as usize].is_empty()
    }

    /// Moves a subrole from its old place and list to the new ones; `None` means unlisted. `Claims` entries are in `Ready` too.
    fn replace(&mut self, old_place: Option<(Place, List)>, place: Option<(Place, List)>) {
        for list in [List::Ready, List::Claims, List::AtLimit] {
            let is_in = |assigned: List| assigned == list || (assigned, list) == (List::Claims, List::Ready);
            let place_in_list = |entry: Option<(Place, List)>| {
                let (place, assigned) = entry?;
                is_in(assigned).then_some(place)
            };
            let [old_place, place] = [old_place, place].map(place_in_list);
            self.lists[list as usize].replace(old_place, place);
        }
    }
}

impl RoleTree {
    /// The sort key of a role or member, by its dominant share divided by `weight`.
    fn place_of(&self, held: &Held, weight: f64, rank: usize, id: usize) -> Place {
        let share = (held.scalars.share_of(&self.total) / weight).to_bits();
        Place { share, last_grant: held.last_grant, rank, id }
    }

    /// Updates a member's place in the DRF order, and the entry that stands for all frameworks of its role. Does nothing while
    /// the order is outdated, since `sort` then rebuilds it.
    pub(super) fn place_member(&mut self, member: MemberId) {
        if self.is_order_outdated {
            return;
        }
        let row = &self.members[member];
        let role = row.role;
        let place = row.order.is_open.then(|| self.place_of(&row.held, 1.0, row.order.rank, member));
        let old_place = std::mem::replace(&mut self.members[member].order.place, place);
        self.rows[role].order.members.replace(old_place, place);
        let row = &self.rows[role];
        let place = (!row.order.members.is_empty()).then(|| self.place_of(&row.held_directly, 1.0, 0, role));
        let order = &mut self.rows[role].order;
        let old_place = std::mem::replace(&mut order.own_place, place);
        order.lists[List::Ready as usize].replace(old_place, place);
    }

    /// Updates the place of a role in the lists of its parent.
    pub(super) fn place_role(&mut self, role: RoleId) {
        if self.is_order_outdated {
            return;
        }

        let row = &self.rows[role];
        let order = &row.order;
        // A role has a place only while some framework at or below it wants offers.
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
        let old_place = std::mem::replace(&mut self.rows[role].order.place, place);
        // `left_out` counts the roles that are listed as `AtLimit`.
        let left_out = |place: Option<(Place, List)>| usize::from(matches!(place, Some((_, List::AtLimit))));
        self.left_out = self.left_out + left_out(place) - left_out(old_place);
        self.rows[parent].order.replace(old_place, place);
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
            order.rank = rank;
            order.place = None;
            self.place_member(member);
        }
        // A parent's place depends on its subroles, whose names sort after its own. So roles are placed in reverse.
        roles.into_iter().rev().for_each(|role| self.place_role(role));
    }

    pub(super) fn has_claims(&self) -> bool {
        self.rows[ROOT].order.has(List::Claims)
    }

    /// The place after `last` in a list of a role. If its id is the role's, it is the place of the role's own
    /// frameworks.
    pub(super) fn next_in(&self, role: RoleId, list: List, last: Option<Place>) -> Option<Place> {
        self.rows[role].order.lists[list as usize].after(last)
    }

    /// The place after `last` among the open members of a role.
    pub(super) fn next_member(&self, role: RoleId, last: Option<Place>) -> Option<Place> {
        self.rows[role].order.members.after(last)
    }

    /// The places of a role and its parents, from the top. Paths are ordered as a walk through the tree meets them.
    pub(super) fn path_of_role(&self, role: RoleId) -> Vec<Place> {
        let mut path: Vec<Place> = self.chain(role).filter_map(|row| Some(row.order.place?.0)).collect();
        path.reverse();
        path
    }

    /// The path of a member's role, followed by the member's own places.
    pub(super) fn path_of_member(&self, member: MemberId) -> Vec<Place> {
        let member = &self.members[member];
        let mut path = self.path_of_role(member.role);
        path.extend(self.rows[member.role].order.own_place.into_iter().chain(member.order.place));
        path
    }
}
