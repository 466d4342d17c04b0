//! Warns about accepted apps whose instances would wait forever.

use std::collections::BTreeMap;

use api::PathId;
use model::Moment;

use crate::logic::agents::places;
use crate::logic::constraints::Spread;
use crate::logic::place::Mismatch;
use crate::logic::plan::update_bounds;
use crate::logic::spec::Operator;
use crate::logic::state::{LastOffer, View};
use crate::logic::unfit::Unfit;

impl View {
    /// Why the known agents can't run all instances of an app, or can't replace them. Tasks that run there now don't
    /// matter.
    pub fn placement_warning(&self, now: Moment, id: &PathId) -> Option<String> {
        self.find_obstacle(now, id, true)
    }

    /// Like [`View::placement_warning`], without the obstacles to a later update.
    pub fn start_obstacle(&self, now: Moment, id: &PathId) -> Option<String> {
        self.find_obstacle(now, id, false)
    }

    /// Why not all instances fit on the known agents, even if these were empty. `includes_updates` also reports an app that
    /// fits but could never be updated.
    fn find_obstacle(&self, now: Moment, id: &PathId, includes_updates: bool) -> Option<String> {
        let (_, goal) = self.run_spec(id)?;
        let spec = &*goal.spec;
        let empty_spread = Spread::empty(goal);
        let count = goal.count.number().unwrap_or(1);
        let reserved =
            self.reservations_of(id).filter(|(_, reservation)| reservation.is_usable(spec)).count();
        // Offers don't exceed the limits of a role, so they may be much smaller than their agents.
        let has_limits = self.quotas.contains_key(self.settings.role_of(spec));
        if self.last_offers.is_empty() || count as usize <= reserved || has_limits {
            return None;
        }

        let unfit_reason = |last: &LastOffer| {
            let constraint = || {
                empty_spread.mismatch(spec, &last.offer.agent).map(Mismatch::Constraint).map(Unfit::Mismatch)
            };
            last.unfit(now, &self.settings, spec).or_else(constraint)
        };
        let mut fitting = Vec::new();
        let mut faults = BTreeMap::new();
        for last in self.last_offers.values() {
            match unfit_reason(last) {
                None => fitting.push(&last.offer.agent),
                Some(mismatch) => *faults.entry(mismatch.general_text()).or_insert(0_usize) += 1,
            }
        }

        if fitting.is_empty() {
            let faults: Vec<String> =
                faults.iter().map(|(fault, agents)| format!("{fault} on {agents}")).collect();
            return Some(format!("No known agent can run it: {}", faults.join(", ")));
        }

        let is_unique = spec.constraints.iter().any(|c| matches!(c.operator, Operator::Unique));
        let has_fixed_ports = spec.fixed_ports().next().is_some();
        if !is_unique && !has_fixed_ports {
            return None;
        }

        let places = places(goal, fitting.into_iter());
        let (floor, _) = update_bounds(count, spec);
        if count > places {
            return Some(format!(
                "Only {places} of its {count} instances can run on the known agents, one on each"
            ));
        }

        let is_stuck =
            count == places && floor == count && !spec.has_chosen_addresses() && !spec.has_exclusive_volume();
        (includes_updates && is_stuck && has_fixed_ports).then(|| {
            "Its instances can't be replaced: there is one on each agent that has its ports, and minimumHealthCapacity lets \
             none stop before another one runs"
                .to_owned()
        })
    }
}
