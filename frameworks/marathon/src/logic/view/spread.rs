//! Advice about apps whose instances all run on one host, as after a failover. Nothing moves them back by itself.

use std::sync::Arc;

use api::PathId;
use model::problems::{Problem, ProblemKind, Subject};
use model::{Moment, OfferId, Resources};

use super::problems::written_host_paths;
use crate::logic::constraints::Spread;
use crate::logic::event::{Agent, Offer};
use crate::logic::place::{avoids_gpus, mismatch};
use crate::logic::state::{AppState, Goal, View};

/// Most apps that get this advice.
const MAX_ADVISED: usize = 20;

/// An agent that takes new tasks, as the master describes it. The last offers are outdated while no app waits.
pub struct OpenAgent {
    pub agent: Arc<Agent>,
    pub free: Resources,
    pub has_gpus: bool,
}

/// A settled app with several instances, which all run on one host.
struct CrowdedApp<'a> {
    id: &'a PathId,
    app: &'a AppState,
    goal: &'a Goal,
    count: u32,
    host: &'a str,
}

impl View {
    /// Whether [`View::spread_advice`] has anything to check.
    pub fn has_crowded_apps(&self) -> bool {
        self.crowded_apps().next().is_some()
    }

    /// The advice for each app on one host, if one of `agents` on another host could take an instance.
    pub fn spread_advice(&self, now: Moment, agents: &[OpenAgent]) -> Vec<Problem> {
        let advise = |CrowdedApp { id, count, host, .. }: CrowdedApp<'_>| {
            let cause = format!("all {count} instances run on {host}, so it is down if that host fails");
            // A restart would return recorded replicas to their agent.
            let kept = count.div_ceil(2);
            let remedy =
                format!("spread them with `tepui app scale {id} {kept} && tepui app scale {id} {count}`");
            Problem::advice(ProblemKind::ReplicasShareHost, Subject::new("app", id), cause, remedy)
                .owned_by(id)
        };

        let movable = self.crowded_apps().filter(|crowded| self.fits_elsewhere(now, crowded, agents));
        movable.take(MAX_ADVISED).map(advise).collect()
    }

    fn crowded_apps(&self) -> impl Iterator<Item = CrowdedApp<'_>> {
        self.apps_below(&PathId::root()).filter_map(|(id, app, goal)| {
            let count = goal.count.number().filter(|count| *count > 1)?;
            let serving = self.instances_of(id).filter(|(_, instance)| instance.can_serve());
            let hosts: Vec<&str> = serving.map(|(_, instance)| instance.record.agent.host.as_str()).collect();
            let host = *hosts.first()?;

            let is_settled = app.record.rollout.is_none() && hosts.len() == count as usize;
            let is_crowded = is_settled && hosts.iter().all(|other| *other == host);
            is_crowded.then(|| CrowdedApp { id, app, goal, count, host })
        })
    }

    /// Whether the last replica could start on another host, without leaving data behind.
    fn fits_elsewhere(&self, now: Moment, crowded: &CrowdedApp<'_>, agents: &[OpenAgent]) -> bool {
        let CrowdedApp { id, app, goal, count, host } = *crowded;
        let spec = &*goal.spec;
        if spec.is_resident() || !written_host_paths(spec).is_empty() {
            return false;
        }

        let spread = Spread::new(&self.instances, &self.reservations, id, &app.record, goal);
        let places = self.volumes.places_of(&self.settings, id, goal, count);
        let offer = |open: &OpenAgent| Offer {
            id: OfferId::new(""),
            agent: open.agent.clone(),
            role: self.settings.role_of(spec).clone(),
            resources: open.free.clone(),
            maintenance: self.last_offers.get(&open.agent.id).and_then(|last| last.offer.maintenance),
        };

        agents.iter().any(|open| {
            open.agent.host != host
                && places.allows(&open.agent)
                && !(open.has_gpus && avoids_gpus(&self.settings, spec))
                && mismatch(now, &self.settings, spec, &spread, &offer(open)).is_none()
        })
    }
}
