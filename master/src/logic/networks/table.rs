//! Overlay networks as the registry keeps them, and their changes.

use core::net::Ipv4Addr;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::AgentId;
use model::networks::{AddressRange, Subnet};
use model::overview::OverlayNetwork;
use wire::link::{AddressBlock, NetworkAssignment};

/// All overlay networks by name.
pub type NetworkTable = BTreeMap<String, Arc<Network>>;

/// An overlay network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Network {
    /// VXLAN network identifier.
    pub vni: u32,
    pub subnet: Subnet,
    /// Address of the gateway, the same on all agents.
    pub gateway: Ipv4Addr,
    /// Addresses of which agents get blocks.
    pub range: AddressRange,
    /// The labels that it was created with.
    pub labels: BTreeMap<String, String>,
    /// The addresses of each agent.
    pub agents: BTreeMap<AgentId, NetworkMember>,
}

/// The addresses of an agent in an overlay network.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NetworkMember {
    /// `ip:port` at which other agents reach its VXLAN devices.
    pub endpoint: String,
    /// Addresses that the agent assigns to containers.
    pub blocks: BTreeSet<AddressRange>,
    /// Addresses that tasks on the agent chose.
    pub chosen: BTreeSet<Ipv4Addr>,
}

impl NetworkMember {
    /// Whether an address is in one of the agent's blocks.
    pub fn has_in_block(&self, address: Ipv4Addr) -> bool {
        self.blocks.iter().any(|block| block.contains(address))
    }

    /// All addresses of the agent. A chosen one may be in a block of the same agent.
    pub fn ranges(&self) -> impl Iterator<Item = AddressRange> {
        let single = |address: &Ipv4Addr| AddressRange { first: *address, last: *address };
        self.blocks.iter().copied().chain(self.chosen.iter().map(single))
    }

    /// Whether it has all blocks and chosen addresses of another member.
    pub(super) fn has_all_of(&self, other: &NetworkMember) -> bool {
        other.blocks.is_subset(&self.blocks) && other.chosen.is_subset(&self.chosen)
    }
}

impl Network {
    /// Describes the network without its agents.
    pub fn overview(&self, name: &str) -> OverlayNetwork {
        OverlayNetwork {
            name: name.to_owned(),
            subnet: self.subnet.to_string(),
            gateway: self.gateway.to_string(),
            range: self.range.to_string(),
            vni: self.vni,
            labels: self.labels.clone(),
            agents: Vec::new(),
        }
    }

    /// The message with an agent's assignment, without the network's name and refusals.
    pub(super) fn assignment(&self, agent: &AgentId) -> NetworkAssignment {
        let mut assignment = NetworkAssignment {
            vni: self.vni,
            subnet: self.subnet.to_string(),
            gateway: self.gateway.to_string(),
            range: self.range.to_string(),
            labels: self.labels.clone(),
            ..NetworkAssignment::default()
        };
        if let Some(member) = self.agents.get(agent) {
            let others = self.agents.values().filter(|other| other.endpoint != member.endpoint);
            assignment.blocks = member.blocks.iter().map(block_message).collect();
            assignment.chosen = member.chosen.iter().map(ToString::to_string).collect();
            assignment.peers = others.map(|other| other.endpoint.clone()).collect();
        }
        assignment
    }

    /// Checks that no address belongs to two agents, and that all of them can belong to containers.
    ///
    /// # Errors
    /// The first address for which that doesn't hold.
    pub fn check(&self) -> Result<(), String> {
        let members = self.agents.iter();
        let mut owned: Vec<(AddressRange, &AgentId)> =
            members.flat_map(|(agent, member)| member.ranges().map(move |range| (range, agent))).collect();
        owned.sort_unstable();
        // The range so far that ends last, with its owner.
        let mut furthest: Option<(AddressRange, &AgentId)> = None;
        for (range, agent) in owned {
            let is_usable = self.subnet.first() <= range.first && range.last <= self.subnet.last();
            if !is_usable || range.contains(self.gateway) {
                return Err(format!("{range} belongs to agent {agent}, but not to containers"));
            }
            match furthest {
                Some((earlier, owner)) if earlier.overlaps(range) && owner != agent => {
                    return Err(format!("{range} belongs to agents {owner} and {agent}"));
                }
                Some((earlier, _)) if earlier.last >= range.last => {}
                _ => furthest = Some((range, agent)),
            }
        }
        Ok(())
    }
}

fn block_message(block: &AddressRange) -> AddressBlock {
    AddressBlock { first: block.first.to_string(), last: block.last.to_string() }
}

/// A change of the networks in the registry.
#[derive(Clone, Debug, PartialEq)]
pub enum NetworkChange {
    Create(String, Arc<Network>),
    Remove(String),
    /// Sets the addresses of an agent in a network.
    Assign {
        network: String,
        agent: AgentId,
        /// None: the agent leaves the network.
        member: Option<NetworkMember>,
    },
}

impl NetworkChange {
    /// Applies the change. An agent that has left the cluster meanwhile gets nothing.
    pub(in crate::logic) fn apply(&self, networks: &mut NetworkTable, is_known: impl Fn(&AgentId) -> bool) {
        match self {
            NetworkChange::Create(name, network) => drop(networks.insert(name.clone(), network.clone())),
            NetworkChange::Remove(name) => drop(networks.remove(name)),
            NetworkChange::Assign { network, agent, member } => {
                let Some(network) = networks.get_mut(network) else { return };
                let agents = &mut Arc::make_mut(network).agents;
                match member {
                    Some(member) if is_known(agent) => drop(agents.insert(agent.clone(), member.clone())),
                    _ => drop(agents.remove(agent)),
                }
            }
        }
    }
}

/// Releases all overlay addresses of removed agents.
pub(crate) fn remove_agents(networks: &mut NetworkTable, is_removed: impl Fn(&AgentId) -> bool) {
    for network in networks.values_mut() {
        if network.agents.keys().any(&is_removed) {
            Arc::make_mut(network).agents.retain(|agent, _| !is_removed(agent));
        }
    }
}
