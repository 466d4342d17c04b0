//! The agent table: registered, recovered, unreachable and gone agents.

use core::net::{IpAddr, SocketAddr};
use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

use model::{AgentId, CowMap, Moment, OfferId, Resources, Timestamp};
use wire::v1;

use super::{Agent, AgentFacts, LostAgent};
use crate::logic::identity::Identity;
use crate::logic::ids::LinkId;

/// All agents that the registry knows. Dereferences to the registered ones.
#[derive(Debug, Default)]
pub struct Agents {
    registered: CowMap<AgentId, Agent>,
    by_link: BTreeMap<LinkId, AgentId>,
    /// If two agents share an address, the one that registered last.
    by_address: BTreeMap<String, AgentId>,
    recovered: CowMap<AgentId, v1::AgentInfo>,
    unreachable: CowMap<AgentId, LostAgent>,
    gone: BTreeMap<AgentId, Timestamp>,
    owners: BTreeMap<AgentId, Arc<Identity>>,
}

impl Deref for Agents {
    type Target = CowMap<AgentId, Agent>;

    fn deref(&self) -> &Self::Target {
        &self.registered
    }
}

impl Agents {
    /// The table of a new leader, from the contents of the registry.
    pub fn load(
        admitted: BTreeMap<AgentId, Arc<v1::AgentInfo>>,
        unreachable: BTreeMap<AgentId, Arc<LostAgent>>,
        gone: BTreeMap<AgentId, Timestamp>,
        owners: BTreeMap<AgentId, Arc<Identity>>,
    ) -> Agents {
        let recovered = admitted.into_iter().collect();
        Agents {
            recovered,
            unreachable: unreachable.into_iter().collect(),
            gone,
            owners,
            ..Agents::default()
        }
    }

    /// Agents from the registry that have not re-registered with this leader.
    pub fn recovered(&self) -> &CowMap<AgentId, v1::AgentInfo> {
        &self.recovered
    }

    pub fn unreachable(&self) -> &CowMap<AgentId, LostAgent> {
        &self.unreachable
    }

    /// Agents that were marked gone, with the time.
    pub fn gone(&self) -> &BTreeMap<AgentId, Timestamp> {
        &self.gone
    }

    /// The verified identities that registered the agents.
    pub fn owners(&self) -> &BTreeMap<AgentId, Arc<Identity>> {
        &self.owners
    }

    /// Whether the registry has an agent as admitted or unreachable.
    pub fn is_member(&self, id: &AgentId) -> bool {
        self.registered.contains(id) || self.recovered.contains(id) || self.unreachable.contains(id)
    }

    pub fn link_of(&self, id: &AgentId) -> Option<LinkId> {
        self.registered.get(id)?.link
    }

    pub fn is_connected(&self, id: &AgentId) -> bool {
        self.link_of(id).is_some()
    }

    pub fn on_link(&self, link: LinkId) -> Option<&AgentId> {
        self.by_link.get(&link)
    }

    /// The registered agent at an `ip:port`.
    pub fn at_address(&self, address: &str) -> Option<&AgentId> {
        self.by_address.get(address)
    }

    /// A registered agent at an IP address, with any port.
    pub fn at_ip(&self, ip: IpAddr) -> Option<&AgentId> {
        // Formatting with port 0 and trimming it gives `ip:`, with brackets for IPv6.
        let with_port = SocketAddr::new(ip, 0).to_string();
        let prefix = with_port.trim_end_matches('0');
        let (address, agent) = self.by_address.range(prefix.to_owned()..).next()?;
        address.starts_with(prefix).then_some(agent)
    }

    /// The hostname of a member, or its id if none is known.
    pub fn display_name(&self, id: &AgentId) -> String {
        let registered = self.registered.get(id).map(|row| &row.facts.info.hostname);
        let recovered = || self.recovered.get(id).map(|info| &info.hostname);
        let lost = || self.unreachable.get(id).map(|lost| &lost.hostname);
        let hostname = registered.or_else(recovered).or_else(lost).filter(|hostname| !hostname.is_empty());
        hostname.cloned().unwrap_or_else(|| id.to_string())
    }

    /// Adds a registered agent, which may have been recovered or unreachable.
    pub fn insert(&mut self, agent: Agent) {
        let id = agent.facts.id.clone();
        self.remove(&id);
        self.unreachable.remove(&id);
        self.by_address.insert(agent.facts.address.clone(), id.clone());
        self.by_link.extend(agent.link.map(|link| (link, id.clone())));
        self.registered.insert(id, agent);
    }

    /// Removes a registered or recovered agent. Returns the row of a registered one.
    pub fn remove(&mut self, id: &AgentId) -> Option<Arc<Agent>> {
        self.recovered.remove(id);
        let agent = self.registered.remove(id)?;
        self.release_address(&agent.facts);
        if let Some(link) = agent.link {
            self.by_link.remove(&link);
        }
        Some(agent)
    }

    /// Lists an agent as unreachable. The caller removes its registered or recovered row.
    pub fn mark_unreachable(&mut self, id: &AgentId, lost: Arc<LostAgent>) {
        self.unreachable.insert_arc(id.clone(), lost);
    }

    pub fn mark_gone(&mut self, id: &AgentId, at: Timestamp) {
        self.forget(id);
        self.gone.insert(id.clone(), at);
    }

    /// Forgets the owner of an agent that won't come back. Returns whether the agent was unreachable.
    pub fn forget(&mut self, id: &AgentId) -> bool {
        self.owners.remove(id);
        self.unreachable.remove(id).is_some()
    }

    pub fn forget_gone(&mut self, id: &AgentId) {
        self.gone.remove(id);
    }

    pub fn set_owner(&mut self, id: &AgentId, owner: Identity) {
        self.owners.insert(id.clone(), owner.into());
    }

    /// Gives an agent a link. Returns its previous link, if that is another one.
    pub fn connect(&mut self, id: &AgentId, link: LinkId) -> Option<LinkId> {
        let row = self.registered.get_mut(id)?;
        row.disconnected = None;
        self.by_link.insert(link, id.clone());
        let previous = row.link.replace(link).filter(|previous| *previous != link)?;
        self.by_link.remove(&previous);
        Some(previous)
    }

    pub fn disconnect(&mut self, id: &AgentId, now: Moment) {
        let Some(row) = self.registered.get_mut(id) else { return };
        row.silent_since = None;
        row.disconnected = Some(now);
        if let Some(link) = row.link.take() {
            self.by_link.remove(&link);
        }
    }

    /// Replaces the description of an agent that re-registers. Returns whether its facts have changed.
    pub fn describe(&mut self, facts: AgentFacts, incarnation: &str) -> bool {
        let Some(row) = self.registered.get_mut(&facts.id) else { return false };
        incarnation.clone_into(&mut row.incarnation);
        let address = facts.address.clone();
        let previous = row.facts.clone();
        let has_changed = *previous != facts;
        if has_changed {
            row.facts = facts.into();
            self.release_address(&previous);
        }
        self.by_address.insert(address, previous.id.clone());
        has_changed
    }

    /// Changes an agent's fields other than `facts`, `link` and `offers`, which are indexed. Returns whether the agent is
    /// registered.
    pub fn update(&mut self, id: &AgentId, change: impl FnOnce(&mut Agent)) -> bool {
        self.registered.get_mut(id).map(change).is_some()
    }

    /// Checks that the index of links agrees with the rows, and that no registered agent is in another list.
    pub fn check(&self) -> Result<(), String> {
        let links = &self.by_link;
        let linked = self.registered.values().filter(|agent| agent.link.is_some()).count();
        if linked != links.len() || links.iter().any(|(link, id)| self.link_of(id) != Some(*link)) {
            return Err(format!("the index of links disagrees: {links:?}, {linked} agents have one"));
        }
        for id in self.registered.keys() {
            if self.recovered.contains(id) || self.unreachable.contains(id) || self.gone.contains_key(id) {
                return Err(format!("agent {id} is both registered and unregistered"));
            }
        }
        Ok(())
    }

    /// The offers of an agent, which are an index of the offer table.
    pub(super) fn offers_mut(&mut self, id: &AgentId) -> Option<&mut BTreeMap<OfferId, Resources>> {
        Some(&mut self.registered.get_mut(id)?.offers)
    }

    /// Removes an address from the index, unless another agent has taken it over.
    fn release_address(&mut self, facts: &AgentFacts) {
        if self.by_address.get(&facts.address) == Some(&facts.id) {
            self.by_address.remove(&facts.address);
        }
    }
}
