//! A sorted set of the places of roles or frameworks.

use std::collections::BTreeSet;
use std::ops::Bound;

/// Position of a role among its siblings, or of a member in its role. The smallest is served first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Place {
    /// The bits of the share, which have the same order as the share itself.
    pub(super) share: u64,
    pub(super) last_grant: u64,
    /// Position by name. Zero for the own frameworks of a role.
    pub(super) rank: usize,
    /// The role or member.
    pub(super) id: usize,
}

/// A sorted set of places. Most roles have a single one, which is kept inline: a round mostly waits for memory.
#[derive(Clone, Debug, Default)]
pub(super) enum Places {
    #[default]
    Empty,
    One(Place),
    /// At least two.
    Many(BTreeSet<Place>),
}

impl Places {
    pub(super) fn is_empty(&self) -> bool {
        matches!(self, Places::Empty)
    }

    /// The place after `last`, or the first one.
    pub(super) fn after(&self, last: Option<Place>) -> Option<Place> {
        match (self, last) {
            (Places::Empty, _) => None,
            // `None` is less than any `Some`, so without `last` this is the first place.
            (Places::One(only), _) => (Some(*only) > last).then_some(*only),
            (Places::Many(places), None) => places.first().copied(),
            (Places::Many(places), Some(last)) => {
                places.range((Bound::Excluded(last), Bound::Unbounded)).next().copied()
            }
        }
    }

    /// Removes the place `before`, which must be in the set, and adds `place`.
    pub(super) fn replace(&mut self, before: Option<Place>, place: Option<Place>) {
        if before == place {
            return;
        }
        match (&mut *self, before) {
            (Places::Empty, _) | (Places::One(_), Some(_)) => {
                *self = place.map_or(Places::Empty, Places::One);
            }
            (Places::One(only), None) => {
                *self = Places::Many(place.into_iter().chain([*only]).collect());
            }
            (Places::Many(places), _) => {
                places.extend(place);
                if let Some(before) = before {
                    places.remove(&before);
                }
                if places.len() < 2 {
                    *self = places.pop_first().map_or(Places::Empty, Places::One);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::iter::successors;

    use model::random::SeededRng;

    use super::*;

    #[test]
    fn sort_order_is_maintained_through_random_changes() {
        let (mut random, mut places, mut places_by_id) = (SeededRng::new(1), Places::default(), [None; 3]);
        for step in 0..1000 {
            let id = usize::try_from(random.next_u64() % 3).unwrap();
            let share = random.next_u64() % 8;
            let place = (share < 4).then_some(Place { share, last_grant: 0, rank: id, id });
            places.replace(std::mem::replace(&mut places_by_id[id], place), place);
            let expected: BTreeSet<Place> = places_by_id.into_iter().flatten().collect();
            let walked = successors(places.after(None), |last| places.after(Some(*last)));
            assert!(walked.eq(expected.iter().copied()), "step {step}: {places:?}, not {expected:?}");
            assert_eq!(places.is_empty(), expected.is_empty());
        }
    }
}
