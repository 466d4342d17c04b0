//! The launch queue: apps whose instances wait for their launch, and why agents can't run them.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;

use api::PathId;
use api::reasons::NO_RESERVATION;
use model::{AgentId, Milli, Moment, Timestamp};

use crate::logic::constraints::Spread;
use crate::logic::event::Offer;
use crate::logic::place::{Mismatch, mismatch};
use crate::logic::ports::PortRequest;
use crate::logic::state::{Goal, LastOffer, View};
use crate::logic::unfit::Unfit;

/// The last offer of an agent, and why the next instance of an app can't be launched there; `None` if it can.
pub type CheckedOffer<'a> = (&'a LastOffer, Option<Unfit>);

/// An app with pending launches.
pub struct QueuedApp<'a> {
    pub id: &'a PathId,
    pub goal: &'a Goal,
    pub count: u32,
    pub since: Timestamp,
    /// The remaining launch delay after failures.
    pub delay: Duration,
    pub unused: UnusedOffers,
    /// The last offer of each agent. May be empty unless it was requested.
    pub offers: Vec<CheckedOffer<'a>>,
}

/// The number of agents where the next instance of an app can't be launched.
#[derive(Clone, Default)]
pub struct UnusedOffers {
    pub agents: usize,
    /// The number of agents by Marathon's name of the reason.
    pub reasons: BTreeMap<&'static str, usize>,
    pub last: Option<Timestamp>,
}

impl UnusedOffers {
    fn of(offers: &[CheckedOffer<'_>]) -> UnusedOffers {
        let mut unused = UnusedOffers { agents: offers.len(), ..UnusedOffers::default() };
        for (last, why) in offers.iter().filter_map(|(last, why)| Some((last, (*why)?))) {
            *unused.reasons.entry(why.name()).or_default() += 1;
            unused.last = unused.last.max(Some(last.at.wall));
        }
        unused
    }
}

/// The requirements that determine which agents fit an instance, for apps whose placement doesn't depend on other
/// instances.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Needs<'a> {
    role: Option<&'a str>,
    accepted_roles: Option<&'a [String]>,
    amounts: [Milli; 3],
    gpus: u32,
    ports: Vec<PortRequest>,
    /// Agents that the app avoids because launches fail there.
    avoided: Vec<AgentId>,
}

impl<'a> Needs<'a> {
    /// `None` if the app's placement depends on its other instances: it has constraints, is resident, or runs on all agents.
    fn of(goal: &'a Goal, avoided: Vec<AgentId>) -> Option<Needs<'a>> {
        let spec = &*goal.spec;
        (spec.constraints.is_empty() && !spec.is_resident() && goal.count.number().is_some()).then(|| Needs {
            role: spec.role.as_deref(),
            accepted_roles: spec.accepted_resource_roles.as_deref(),
            amounts: [spec.cpus, spec.mem, spec.disk],
            gpus: spec.gpus,
            ports: spec.host_ports().collect(),
            avoided,
        })
    }
}

impl View {
    /// Checks the last offer of each agent for the next instance of an app.
    pub fn check_offers(&self, now: Moment, id: &PathId) -> Vec<CheckedOffer<'_>> {
        let Some(app) = self.apps.get(id) else { return Vec::new() };
        let Some(goal) = &app.record.active else { return Vec::new() };

        let spread = Spread::new(&self.instances, &self.reservations, id, &app.record, goal);
        let avoided = self.failing_agents.avoided(now, &self.instances);
        let places = self.volumes.places(&self.settings, &self.apps, &self.instances, id, goal);

        let offer_mismatch = |offer: &Offer| {
            let is_avoided = !places.is_bound() && avoided.has(&offer.agent.id, id);
            let usable = self.with_own_hold(id, offer);
            let expected_offer = expected_offer(&usable, self.settings.role_of(&goal.spec));
            let checked_offer = expected_offer.as_ref().unwrap_or(&usable);
            mismatch(now, &self.settings, &goal.spec, &spread, checked_offer)
                .or(is_avoided.then_some(Mismatch::LaunchesFail))
        };

        let unfit_reason = |last: &LastOffer| {
            let agent = &last.offer.agent;
            if !places.allows(agent) {
                let is_full = places
                    .placement
                    .as_ref()
                    .is_ok_and(|placement| placement.is_disk_full(agent.id.as_str()));
                return Some(if is_full { Unfit::DiskFull } else { Unfit::LacksVolumes });
            }
            last.kept_for_gpus(&self.settings, &goal.spec)
                .or_else(|| offer_mismatch(&last.offer).map(Unfit::Mismatch))
        };

        self.last_offers.values().map(|last| (&**last, unfit_reason(last))).collect()
    }

    /// An offer together with what its agent holds for an app's next instance.
    pub(super) fn with_own_hold<'a>(&self, id: &PathId, offer: &'a Offer) -> Cow<'a, Offer> {
        let mut usable = Cow::Borrowed(offer);
        if let Some(held) = self.replicas.own_hold(id, &offer.agent.id) {
            usable.to_mut().resources.add(held);
        }
        usable
    }

    /// The offers for an app that only waits for its reservations.
    fn without_reservation(&self) -> UnusedOffers {
        let (agents, last) = (self.last_offers.len(), self.last_offers.values().map(|last| last.at).max());
        UnusedOffers { agents, reasons: [(NO_RESERVATION, agents)].into(), last: last.map(|at| at.wall) }
    }

    /// Apps with pending launches whose ids contain `id_part`, which is in lower case. `with_offers` requests the last
    /// offer of each agent.
    pub fn queued_apps<'a>(
        &'a self,
        now: Moment,
        id_part: &'a str,
        with_offers: bool,
    ) -> impl Iterator<Item = QueuedApp<'a>> {
        // Apps with the same needs are compared with all agents only once.
        let mut by_needs: BTreeMap<Needs<'a>, UnusedOffers> = BTreeMap::new();
        let avoided = self.failing_agents.avoided(now, &self.instances);

        let apps = self.apps.iter().filter(move |(id, _)| id.as_str().to_lowercase().contains(id_part));
        apps.filter_map(move |(id, app)| {
            let ((count, since), goal) = (app.missing?, app.record.active.as_ref()?);
            let awaits_reservations = self.awaited_reservations(id, &goal.spec).count() >= count as usize;
            let (unused, offers) = if awaits_reservations {
                (self.without_reservation(), Vec::new())
            } else if !with_offers
                && self.replicas.vacancies_of(id).is_empty()
                && let Some(needs) = Needs::of(goal, avoided.agents(id))
            {
                let unused = || UnusedOffers::of(&self.check_offers(now, id));
                (by_needs.entry(needs).or_insert_with(unused).clone(), Vec::new())
            } else {
                let offers = self.check_offers(now, id);
                (UnusedOffers::of(&offers), offers)
            };

            Some(QueuedApp {
                id,
                goal,
                count,
                since: since.wall,
                delay: app.backoff.until.since(now),
                unused,
                offers,
            })
        })
    }
}

/// The offer that `role` can expect after one for another role of this scheduler: its unreserved resources, if any.
fn expected_offer(last: &Offer, role: &str) -> Option<Offer> {
    if last.role == role {
        return None;
    }
    let resources = last.resources.unreserved();
    if resources.is_empty() {
        return None;
    }
    Some(Offer { role: role.to_owned(), resources, ..last.clone() })
}
