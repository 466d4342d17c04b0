//! Launches [stand-ins](crate::logic::stand_ins) with what the counted instances have left of a round's offers.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use api::PathId;
use model::Moment;

use super::matcher::Matcher;
use super::{Allocation, Round, choose_resources};
use crate::logic::Effect;
use crate::logic::constraints::Spread;
use crate::logic::stand_ins::stand_ins_of;
use crate::logic::state::State;

impl State {
    pub(super) fn place_stand_ins(&mut self, now: Moment, round: &mut Round, out: &mut Vec<Effect>) {
        for (id, mut count) in std::mem::take(&mut self.stand_ins.wanted) {
            while count > 0 && self.place_stand_in(now, &id, round, out).is_some() {
                count -= 1;
            }
            if count > 0 {
                self.stand_ins.wanted.insert(id, count);
            }
        }
    }

    fn place_stand_in(
        &mut self,
        now: Moment,
        id: &PathId,
        round: &mut Round,
        out: &mut Vec<Effect>,
    ) -> Option<()> {
        let goal = self.apps.get(id)?.record.active.clone()?;
        let kind = goal.stand_in()?;

        // As for their replacements, the instances on dead hosts don't count for constraints.
        let mut spread = Spread::empty(&goal);
        for (_, other) in stand_ins_of(&self.instances, id).filter(|(_, other)| !other.record.is_stopping()) {
            spread.add(&goal.spec, &other.record.agent, true);
        }
        let places = self.volumes.places(&self.settings, &self.apps, &self.instances, id, &goal);
        let offers = &round.candidates;
        let matcher = Matcher::new(self, now, id, &goal, &round.avoided);
        let ranks = matcher
            .shortlist(&spread, &places, offers, 0, offers.len())
            .into_iter()
            .map(|Reverse(rank)| rank);
        let best = ranks
            .filter(|rank| !self.stand_ins.dead_hosts.contains(&offers[rank.index].offer.agent.id))
            .min()?;

        let candidate = &mut round.candidates[best.index];
        let available = &candidate.offer.resources;
        let (resources, ports) =
            choose_resources(available, &goal.spec, &self.settings, &self.published_ports, &mut self.random)?;
        candidate.take(&resources)?;

        tracing::info!(app = %id, host = candidate.offer.agent.host, "starting a stand-in for a dead host");
        let addresses = BTreeMap::new();
        let allocation = Allocation {
            resources,
            ports,
            addresses,
            reservation: None,
            replica: None,
            stand_in: Some(kind),
        };
        let instance = self.new_instance_id(id, None);
        let launch = self.launch(now, instance, &goal, &candidate.offer, allocation, out);
        candidate.launches.push(launch);
        Some(())
    }
}
