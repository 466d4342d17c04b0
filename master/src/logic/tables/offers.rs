//! The offer table.

use std::ops::Deref;
use std::sync::Arc;

use model::{AgentId, CowMap, FrameworkId, Instant, OfferId, Resources, Role};

use super::indexed::{IndexedMap, Row};
use super::{Agent, Agents};

/// An outstanding offer.
#[derive(Clone, Debug, PartialEq)]
pub struct Offer {
    pub id: OfferId,
    pub framework: FrameworkId,
    pub agent: AgentId,
    /// The role of the framework that the offer is for.
    pub role: Role,
    /// Offered resources, allocated to that role.
    pub resources: Resources,
    /// Set if the offer is for a team's own framework.
    pub lease: Option<OfferLease>,
}

impl Row for Offer {
    type Key = OfferId;
    type Owner = FrameworkId;

    fn owner<'a>(&'a self, _: &'a OfferId) -> &'a FrameworkId {
        &self.framework
    }
}

/// The time for which a team's framework may hold an offer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OfferLease {
    pub start: Instant,
    pub deadline: Instant,
}

/// Outstanding offers. Their index by agent is [`Agent::offers`], so that snapshots of agents include it.
#[derive(Debug, Default)]
pub struct Offers {
    rows: IndexedMap<Offer>,
}

impl Deref for Offers {
    type Target = CowMap<OfferId, Offer>;

    fn deref(&self) -> &Self::Target {
        self.rows.rows()
    }
}

impl Offers {
    pub fn on<'a>(&'a self, agent: &'a Agent) -> impl Iterator<Item = &'a Arc<Offer>> {
        agent.offers.keys().filter_map(|id| self.get(id))
    }

    pub fn ids_of(&self, framework: &FrameworkId) -> Vec<OfferId> {
        self.rows.keys_of(framework).cloned().collect()
    }

    pub fn insert(&mut self, offer: Offer, agents: &mut Agents) {
        if let Some(offers) = agents.offers_mut(&offer.agent) {
            offers.insert(offer.id.clone(), offer.resources.clone());
        }
        self.rows.insert(offer.id.clone(), offer);
    }

    pub fn remove(&mut self, id: &OfferId, agents: &mut Agents) -> Option<Offer> {
        let offer = self.rows.remove(id)?;
        if let Some(offers) = agents.offers_mut(&offer.agent) {
            offers.remove(id);
        }
        Some(offer)
    }

    /// Checks that the index by framework agrees with the rows, and that the agents have as many offers.
    pub fn check(&self, agents: &Agents) -> Result<(), String> {
        let agent_offers: usize = agents.values().map(|agent| agent.offers.len()).sum();
        if agent_offers != self.len() {
            return Err(format!("agents have {agent_offers} offers, and the table has {}", self.len()));
        }
        self.rows.check("offers")
    }
}
