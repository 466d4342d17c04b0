//! Launches replicas on their recorded agents, ahead of all other instances.
//!
//! Offers don't contain the resources that the master holds for a replica. Its launch may use them in addition to any
//! offer of that agent and role, even an empty one.

use std::collections::BTreeMap;

use api::PathId;
use model::{AgentId, Moment};

use super::{Allocation, Candidate, avoids_gpus, choose_resources, mismatch};
use crate::logic::Effect;
use crate::logic::constraints::Spread;
use crate::logic::replicas::{Route, Vacancy};
use crate::logic::state::{PendingLaunch, State};

impl State {
    pub(super) fn return_replicas(
        &mut self,
        now: Moment,
        candidates: &mut [Candidate],
        out: &mut Vec<Effect>,
    ) {
        if self.replicas.vacancies.is_empty() {
            return;
        }
        let mut by_agent: BTreeMap<AgentId, Vec<&mut Candidate>> = BTreeMap::new();
        for candidate in candidates {
            by_agent.entry(candidate.offer.agent.id.clone()).or_default().push(candidate);
        }

        for (id, vacancies) in self.replicas.vacancies.clone().iter() {
            let Some(app) = self.apps.get(id) else { continue };
            let Some(mut launch) = self.pending.remove(id) else { continue };
            let goal = launch.goal.clone();
            let mut spread = Spread::new(&self.instances, &self.reservations, id, &app.record, &goal);

            for vacancy in vacancies
                .iter()
                .filter(|vacancy| matches!(vacancy.route, Route::Returns | Route::PrefersAgent))
            {
                for candidate in by_agent.get_mut(&vacancy.agent).into_iter().flatten() {
                    if launch.count > 0
                        && let Some(allocation) =
                            self.allocate_return(now, id, &launch, vacancy, &spread, candidate)
                    {
                        let instance = self.new_instance_id(id, allocation.replica);
                        candidate.launches.push(self.launch(
                            now,
                            instance,
                            &goal,
                            &candidate.offer,
                            allocation,
                            out,
                        ));
                        spread.add(&goal.spec, &candidate.offer.agent, true);
                        launch.count -= 1;
                        break;
                    }
                }
            }

            if launch.count > 0 {
                self.pending.insert(id.clone(), launch);
            }
        }
    }

    /// Takes a replica's resources from its hold, and the rest from an offer of its agent.
    fn allocate_return(
        &mut self,
        now: Moment,
        id: &PathId,
        launch: &PendingLaunch,
        vacancy: &Vacancy,
        spread: &Spread,
        candidate: &mut Candidate,
    ) -> Option<Allocation> {
        let spec = &*launch.goal.spec;
        let known = self.replicas.get(id, &vacancy.slot)?.clone();
        let held = &known.state.held;
        let record = &known.state.record;
        let mut offer = candidate.offer.clone();
        offer.resources.add(held);
        // An agent that is being vacated takes back its numbered replicas. That of an app on all agents only stops.
        if vacancy.number().is_some() {
            offer.maintenance = None;
        }

        let places = self.volumes.places_of(&self.settings, id, &launch.goal, vacancy.number().unwrap_or(1));
        if candidate.is_full(spec)
            || (candidate.has_gpus && avoids_gpus(&self.settings, spec))
            || !places.admits(record, record.root.is_none() || launch.goal.reuses_root(record))
            || self.awaits_writer(id, &launch.goal.spec, &offer.agent.id)
            || mismatch(now, &self.settings, spec, spread, &offer).is_some()
        {
            return None;
        }

        let addresses = self.next_addresses(spec, launch.instances)?;
        // A held port may have been published since, and then only the offer has another.
        let usable = held.filter(|resource| !self.published_ports.has_any_of(resource));
        let (resources, ports) = [&usable, &offer.resources].into_iter().find_map(|available| {
            choose_resources(available, spec, &self.settings, &self.published_ports, &mut self.random)
        })?;
        let mut offered = resources.clone();
        offered.subtract_up_to(held);
        candidate.take(&offered)?;
        Some(Allocation {
            resources,
            ports,
            addresses,
            reservation: None,
            replica: vacancy.number(),
            stand_in: None,
        })
    }

    /// Counts the replicas that wait for their own agents as if they ran there. Returns their number.
    pub(super) fn count_awaited(&self, id: &PathId, launch: &PendingLaunch, spread: &mut Spread) -> u32 {
        let mut count = 0;
        for vacancy in self.replicas.vacancies_of(id).iter().filter(|vacancy| vacancy.is_awaited()) {
            count += 1;
            if let Some(last) = self.last_offers.get(&vacancy.agent) {
                spread.add(&launch.goal.spec, &last.offer.agent, true);
            }
        }
        count
    }
}
