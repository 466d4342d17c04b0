//! Decides which offers of a round suit an app's next instance, and which of them is the best.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::Arc;

use api::PathId;
use model::{Milli, Moment};
use scheduling::MAX_LAUNCHES;

use super::{Candidate, avoids_gpus, max_launches, mismatch};
use crate::logic::constraints::{Spread, share_value};
use crate::logic::event::Agent;
use crate::logic::failing_agents::{AvoidedAgents, FailingAgents};
use crate::logic::named_volumes::VolumePlaces;
use crate::logic::pulls::AppPulls;
use crate::logic::settings::Settings;
use crate::logic::spec::Spec;
use crate::logic::state::{Goal, State};

/// The best offer has the smallest rank. Ranks are compared field by field, in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    /// Failed launches on the agent after the first. A single failure must not bring all instances to one agent.
    repeated_failures: u32,
    /// Instances with the same GROUP_BY values as the agent.
    instances_in_group: u32,
    /// The first instance of a CLUSTER constraint goes where the most CPUs are left for the others.
    cluster_cpus: Reverse<Milli>,
    current_instances_on_agent: u32,
    instances_on_agent: u32,
    failures: u32,
    missing_images: usize,
    free_cpus: Reverse<Milli>,
    /// The offer's index in its round.
    pub(super) index: usize,
}

/// Judges offers for one app. It holds the facts that launches in the round don't change.
pub(super) struct Matcher<'a> {
    now: Moment,
    id: &'a PathId,
    goal: &'a Goal,
    settings: Arc<Settings>,
    /// How many instances fit into one ACCEPT.
    launch_limit: usize,
    avoided: &'a AvoidedAgents,
    failing_agents: FailingAgents,
    pulls: Option<Arc<AppPulls>>,
}

impl<'a> Matcher<'a> {
    pub(super) fn new(
        state: &State,
        now: Moment,
        id: &'a PathId,
        goal: &'a Goal,
        avoided: &'a AvoidedAgents,
    ) -> Matcher<'a> {
        Matcher {
            now,
            id,
            goal,
            settings: state.settings.clone(),
            launch_limit: max_launches(&goal.spec),
            avoided,
            failing_agents: state.failing_agents.clone(),
            pulls: state.pulls.apps.get(id).cloned(),
        }
    }

    /// The number of the app's images that an agent would have to pull.
    pub(super) fn missing_images(&self, agent: &Agent) -> usize {
        self.pulls.as_ref().map_or(0, |pulls| pulls.lacked_by(&agent.id))
    }

    /// Whether the next instance can be launched on what is left of an offer.
    pub(super) fn accepts(&self, spread: &Spread, places: &VolumePlaces, candidate: &Candidate) -> bool {
        let spec: &Spec = &self.goal.spec;
        candidate.launches.len() < self.launch_limit
            && candidate.operations.len() < MAX_LAUNCHES
            && !(candidate.has_gpus && avoids_gpus(&self.settings, spec))
            && places.allows(&candidate.offer.agent)
            && candidate.free.mismatch(spec).is_none()
            && mismatch(self.now, &self.settings, spec, spread, &candidate.offer).is_none()
            && (places.is_bound() || !self.avoided.has(&candidate.offer.agent.id, self.id))
    }

    /// Ranks the first `limit` acceptable offers from the index `start` on. Agents that have the images and those that
    /// don't each get that limit, since the former may have instances already.
    pub(super) fn shortlist(
        &self,
        spread: &Spread,
        places: &VolumePlaces,
        offers: &[Candidate],
        start: usize,
        limit: usize,
    ) -> BinaryHeap<Reverse<Rank>> {
        let mut ranks: BinaryHeap<Reverse<Rank>> = BinaryHeap::new();
        for has_images in [true, false] {
            let is_listed = |index: &usize| {
                let candidate = &offers[*index];
                let is_in_this_pass = (self.missing_images(&candidate.offer.agent) == 0) == has_images;
                is_in_this_pass && self.accepts(spread, places, candidate)
            };
            let order = (start..start + offers.len()).map(|index| index % offers.len());
            ranks.extend(
                order.filter(is_listed).take(limit).map(|index| Reverse(self.rank(spread, offers, index))),
            );

            // Without pulls no agent lacks an image.
            if self.pulls.is_none() {
                break;
            }
        }
        ranks
    }

    /// The rank of `offers[index]`.
    pub(super) fn rank(&self, spread: &Spread, offers: &[Candidate], index: usize) -> Rank {
        let spec: &Spec = &self.goal.spec;
        let agent = &offers[index].offer.agent;
        let cluster_cpus = spread.open_cluster(spec).map_or(Milli::ZERO, |field| {
            let same_value = offers.iter().filter(|other| share_value(field, agent, &other.offer.agent));
            same_value.fold(Milli::ZERO, |sum, other| sum + other.free.cpus)
        });
        let failures = self.failing_agents.failures(&agent.id, self.id, self.goal.config);
        Rank {
            repeated_failures: failures.saturating_sub(1),
            instances_in_group: spread.sharing(spec, agent),
            cluster_cpus: Reverse(cluster_cpus),
            current_instances_on_agent: spread.current_on(agent),
            instances_on_agent: spread.on_agent(agent),
            failures,
            missing_images: self.missing_images(agent),
            free_cpus: Reverse(offers[index].free.cpus),
            index,
        }
    }
}
