//! Simulates containers in overlay networks: some ask for an address, their agents state what they need, and operators
//! create and remove networks.
//!
//! Invariants: no address ever belongs to running containers on two hosts, until the agent of one of them is removed or
//! marked gone. A running container keeps its address. Without faults each container has an address, or there is a
//! reason why not.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use agent::logic::Event as AgentEvent;
use master::logic::{CallId, Event, NetworkAction, NewNetwork, OperatorAction, RegistryState};
use model::overview::OverlayNetwork;
use model::{AgentId, ContainerId, Instant};
use wire::link::{NetworkAssignment, NetworkAssignments, NetworkNeed, NetworkNeeds};

use crate::agent_node::AgentNode;
use crate::host::{Container, Host};
use crate::world::World;

/// Networks that operators create. They are small, so that some needs can't be met.
const NETWORKS: [(&str, &str); 3] =
    [("tiny", "10.0.0.0/29"), ("small", "10.0.0.0/28"), ("wide", "10.0.0.0/26")];
/// Chance in percent that a task asks for a network, and that it then chooses its address.
const JOINS: u64 = 20;
const CHOOSES: u64 = 40;
/// The last number of the highest address that tasks choose. Some of them aren't in each subnet.
const MAX_CHOSEN: u64 = 14;

/// The address of a container.
#[derive(Clone, PartialEq, Eq, Debug)]
struct ContainerAddress {
    /// The agent that assigned it.
    agent: AgentId,
    network: String,
    address: String,
}

/// What a container asks for.
#[derive(Clone, Debug)]
struct NetworkRequest {
    network: String,
    /// The address that its task chose.
    chosen: Option<String>,
}

/// The overlay networks of a host.
#[derive(Debug, Default)]
pub struct HostNetworks {
    requests: BTreeMap<ContainerId, NetworkRequest>,
    addresses: BTreeMap<ContainerId, ContainerAddress>,
    /// The last needs of the agent's process; none before the first ones.
    needs: Option<NetworkNeeds>,
    is_answered: bool,
    assignments: Vec<NetworkAssignment>,
}

impl HostNetworks {
    /// The agent's process has ended. Containers and their addresses stay.
    pub fn restart(&mut self) {
        (self.needs, self.is_answered) = (None, true);
        self.assignments.clear();
    }

    /// Handles a message of the master. Earlier ones may have addresses that were given back.
    pub fn assign(&mut self, message: NetworkAssignments) {
        if self.needs.as_ref().is_some_and(|needs| needs.sequence <= message.sequence) {
            self.assignments = message.networks;
            self.is_answered = true;
        }
    }

    fn assignment(&self, network: &str) -> Option<&NetworkAssignment> {
        self.assignments.iter().find(|assignment| assignment.network == network)
    }

    /// Whether the agent has an address in a block.
    fn is_in_block(&self, network: &str, address: &str) -> bool {
        self.assignment(network)
            .is_some_and(|assignment| addresses_in(assignment).any(|assigned| assigned == address))
    }

    /// Whether the agent has an address, and hasn't given it back since.
    fn owns(&self, network: &str, address: &str) -> bool {
        let mut needs = self.needs.iter().flat_map(|needs| &needs.networks);
        let Some(need) = needs.find(|need| need.network == network) else { return false };
        let is_chosen =
            |assignment: &NetworkAssignment| assignment.chosen.iter().any(|chosen| chosen == address);
        let is_needed = need.chosen.iter().any(|chosen| chosen == address);
        self.is_in_block(network, address) || is_needed && self.assignment(network).is_some_and(is_chosen)
    }

    fn is_used(&self, network: &str, address: &str) -> bool {
        self.addresses.values().any(|used| used.network == network && used.address == address)
    }

    /// Forgets containers that have ended.
    fn clean(&mut self, host: &Host) {
        let is_live = |id: &ContainerId| host.containers.get(id).is_some_and(Container::is_live);
        self.requests.retain(|id, _| is_live(id));
        self.addresses.retain(|id, _| is_live(id));
    }

    /// Containers that `agent` has started, with their requests.
    fn requests_of<'a>(
        &'a self,
        host: &'a Host,
        agent: &'a AgentId,
    ) -> impl Iterator<Item = (&'a ContainerId, &'a NetworkRequest)> {
        let is_own = move |id: &ContainerId| {
            host.containers.get(id).is_some_and(|container| container.run.agent == *agent)
        };
        self.requests.iter().filter(move |(id, _)| is_own(id))
    }

    /// Gives containers that wait an address, if there is one. Returns these addresses.
    fn use_addresses(&mut self, host: &Host, agent: &AgentId) -> Vec<ContainerAddress> {
        let waiting = self.requests_of(host, agent).filter(|(id, _)| !self.addresses.contains_key(*id));
        let waiting: Vec<_> = waiting.map(|(id, request)| (id.clone(), request.clone())).collect();
        let mut taken = Vec::new();
        for (id, NetworkRequest { network, chosen }) in waiting {
            let free = |address: &String| self.owns(&network, address) && !self.is_used(&network, address);
            let address = match chosen {
                Some(chosen) => Some(chosen).filter(free),
                None => self.assignment(&network).and_then(|assignment| addresses_in(assignment).find(free)),
            };
            if let Some(address) = address {
                let used = ContainerAddress { agent: agent.clone(), network, address };
                self.addresses.insert(id, used.clone());
                taken.push(used);
            }
        }
        taken
    }

    /// The needs of all containers that an agent has started.
    fn current_needs(&self, host: &Host, agent: &AgentId) -> Vec<NetworkNeed> {
        let mut needs: BTreeMap<&str, (u32, BTreeSet<&String>)> = BTreeMap::new();
        for (_, NetworkRequest { network, chosen }) in self.requests_of(host, agent) {
            let (addresses, outside) = needs.entry(network).or_default();
            match chosen {
                Some(chosen) if !self.is_in_block(network, chosen) => {
                    outside.insert(chosen);
                }
                _ => *addresses += 1,
            }
        }
        let need = |(network, (addresses, chosen)): (&str, (u32, BTreeSet<&String>))| NetworkNeed {
            network: network.to_owned(),
            addresses,
            chosen: chosen.into_iter().cloned().collect(),
        };
        needs.into_iter().map(need).collect()
    }

    /// The next message about the agent's needs, if they have changed and the last one was answered.
    fn next_needs(&mut self, index: usize, networks: Vec<NetworkNeed>) -> Option<NetworkNeeds> {
        if !self.is_answered || self.needs.as_ref().is_some_and(|needs| needs.networks == networks) {
            return None;
        }
        let sequence = self.needs.as_ref().map_or(1, |needs| needs.sequence + 1);
        let endpoint = format!("10.9.0.{index}:4789");
        self.is_answered = false;
        self.needs = Some(NetworkNeeds { sequence, networks, endpoint, ..NetworkNeeds::default() });
        self.needs.clone()
    }

    /// The address of a running container that its agent hasn't any more.
    fn lost_address(&self, agent: &AgentId) -> Option<ContainerAddress> {
        // Before the first answer the agent doesn't know its addresses.
        if !self.is_answered || self.needs.is_none() {
            return None;
        }
        let mut agent_addresses = self.addresses.values().filter(|used| used.agent == *agent);
        agent_addresses.find(|used| !self.owns(&used.network, &used.address)).cloned()
    }

    /// Whether the master has refused an address, or another container on the host has it.
    fn is_refused(&self, request: &NetworkRequest) -> bool {
        let chosen = request.chosen.as_deref().unwrap_or_default();
        let refusals = self.assignment(&request.network).map(|assignment| &assignment.refusals);
        refusals.into_iter().flatten().any(|refusal| refusal.address == chosen)
            || self.is_used(&request.network, chosen)
    }
}

/// All addresses in an agent's blocks.
fn addresses_in(assignment: &NetworkAssignment) -> impl Iterator<Item = String> {
    assignment.blocks.iter().flat_map(|block| {
        let bits = |address: &str| address.parse::<Ipv4Addr>().expect("the master sends addresses").to_bits();
        (bits(&block.first)..=bits(&block.last)).map(|bits| Ipv4Addr::from_bits(bits).to_string())
    })
}

impl World {
    /// Lets some tasks ask for a network.
    pub(crate) fn request_network(&mut self, index: usize, container: &ContainerId) {
        if !self.percent(JOINS) {
            return;
        }
        let network = NETWORKS[self.pick(NETWORKS.len())].0.to_owned();
        let chosen = self.percent(CHOOSES).then(|| format!("10.0.0.{}", self.random.below(MAX_CHOSEN) + 1));
        let request = NetworkRequest { network, chosen };
        self.agents[index].networks.requests.insert(container.clone(), request);
    }

    /// Lets an agent use the addresses that it has, and state what else it needs.
    pub(crate) fn update_networks(&mut self, index: usize) {
        if self.has_framework() {
            return;
        }
        let AgentNode { networks, host, state, .. } = &mut self.agents[index];
        let Some(state) = state else { return };
        networks.clean(host);
        // An agent without an id has started nothing.
        let agent = state.agent_id().cloned().unwrap_or_else(|| AgentId::new(""));
        let taken = networks.use_addresses(host, &agent);
        let needs = networks.current_needs(host, &agent);
        let lost = networks.lost_address(&agent);
        let needs = networks.next_needs(index, needs);
        if let Some(lost) = lost {
            self.report_violation(format!("a container on host {index} has lost its address: {lost:?}"));
        }
        taken.iter().for_each(|address| self.check_address(index, address));
        if let Some(needs) = needs {
            self.step_agent(index, AgentEvent::NetworksNeeded(Box::new(needs)));
        }
    }

    /// The registry, as a new master would find it.
    fn registry_contents(&self) -> &RegistryState {
        self.multi_master.as_ref().map_or(&self.registry.contents, |masters| masters.election.registry())
    }

    /// Checks that no container on another host has an address that a container gets now.
    fn check_address(&mut self, index: usize, new: &ContainerAddress) {
        let registry = self.registry_contents();
        // Marking an agent as gone frees its addresses at once, even if it is still starting a container.
        if registry.gone.contains_key(&new.agent) {
            return;
        }
        let is_member = |agent: &AgentId| {
            registry.admitted.contains_key(agent) || registry.unreachable.contains_key(agent)
        };
        let has_address = |node: &&AgentNode| {
            let mut others = node.networks.addresses.iter();
            others.any(|(id, other)| {
                let is_live = node.host.containers.get(id).is_some_and(Container::is_live);
                let is_same = (&other.network, &other.address) == (&new.network, &new.address);
                is_same && is_live && is_member(&other.agent)
            })
        };
        let other = self.agents.iter().filter(|node| node.index != index).find(has_address);
        if let Some(other) = other.map(|node| node.index) {
            self.report_violation(format!(
                "containers on hosts {index} and {other} have the address {new:?}"
            ));
        }
    }

    /// An operator creates a network, or removes one.
    pub(crate) fn change_networks(&mut self) {
        let (name, subnet) = NETWORKS[self.pick(NETWORKS.len())];
        let action = if self.percent(85) {
            let network =
                OverlayNetwork { name: name.to_owned(), subnet: subnet.to_owned(), ..Default::default() };
            NetworkAction::Create(Box::new(NewNetwork::parse(&network).expect("a valid network")))
        } else {
            NetworkAction::Remove(name.to_owned())
        };
        self.note(|| format!("operator: {action:?}"));
        self.last_call += 1;
        let (call, caller) = (CallId(self.last_call), Default::default());
        self.pass_to_leader(Event::Operator { call, caller, action: OperatorAction::Network(action) });
    }

    /// Checks that each container that was launched before this time has an address, or that there is a reason why not.
    pub(crate) fn check_waiting_containers(&self, before: Instant) -> Result<(), String> {
        for node in &self.agents {
            let Some(agent) = node.state.as_ref().and_then(|state| state.agent_id()) else { continue };
            let is_old =
                |id: &ContainerId| self.launches.get(id).is_some_and(|launched| launched.sent < before);
            let requests = node.networks.requests_of(&node.host, agent);
            let mut waiting =
                requests.filter(|(id, _)| !node.networks.addresses.contains_key(*id) && is_old(id));
            if let Some((id, request)) = waiting.find(|(_, request)| !node.networks.is_refused(request)) {
                let index = node.index;
                return Err(format!(
                    "container {id} on host {index} has no address, without a reason: {request:?}"
                ));
            }
        }
        Ok(())
    }
}
