//! Adopts the networks and addresses that an agent got after the backup from which the registry was restored, or from a
//! registry that was lost.
//!
//! What an agent holds outranks a record, unless another agent vouches for that record. In that case the later agent is
//! refused: its containers keep what they have, it starts no others in the network, and it reports the problem.

use std::sync::Arc;

use model::AgentId;
use model::networks::AddressRange;
use model::overview::OverlayNetwork;
use wire::link::{AddressBlock, NetworkAssignment};

use super::table::{Network, NetworkChange, NetworkMember, NetworkTable};
use super::{AgentNeeds, MAX_NETWORKS, NetworkRound, NewNetwork, settings};
use crate::logic::state::State;

/// Maximum number of blocks, and of chosen addresses, that are adopted from an agent in one network.
const MAX_RANGES: usize = 4096;

/// The agent has another network under this name or VNI than other agents.
pub(super) struct Conflict;

impl AgentNeeds {
    /// The assignment that the agent reports to hold in a network.
    fn held(&self, name: &str) -> Option<&NetworkAssignment> {
        self.message.held.iter().find(|held| held.network == name)
    }
}

/// Adopts what an agent holds in a network, unless this registry has assigned it.
pub(super) fn adopt(
    state: &State,
    networks: &mut Arc<NetworkTable>,
    round: &mut NetworkRound,
    agent: &AgentId,
    name: &str,
) -> Result<(), Conflict> {
    let Some(needs) = state.networks.needs.get(agent) else { return Ok(()) };
    // An assignment is foreign if it has another restore time than this registry, or its network is unknown here.
    let is_foreign =
        |held: &&NetworkAssignment| held.restored_at != state.restored_at() || !networks.contains_key(name);
    let Some(held) = needs.held(name).filter(is_foreign) else { return Ok(()) };
    let Some(reported) = read_network(held) else { return Ok(()) };

    let is_known = networks.get(name).is_some_and(|known| has_settings_of(known, &reported));
    if is_known && needs.is_confirmed {
        return Ok(());
    }
    if !is_known {
        adopt_network(state, networks, round, name, reported)?;
    }

    let Some(network) = networks.get(name).cloned() else { return Ok(()) };
    let mut adopted = read_member(held, &network, &needs.message.endpoint);
    // On an overlap, a record that its agent has confirmed wins over this report, which wins over a stale record.
    let others = network.agents.iter().filter(|(other, _)| *other != agent);
    let (confirmed, stale): (Vec<_>, Vec<_>) = others.partition(|(other, _)| is_decided(state, round, other));
    for (_, member) in confirmed {
        adopted = without(&adopted, member);
    }
    for (other, member) in stale {
        let rest = without(member, &adopted);
        if rest != *member {
            round.add(networks, assignment(name, other, rest));
        }
    }

    round.add(networks, assignment(name, agent, adopted));
    Ok(())
}

/// Records a reported network. A stored network with the same name or VNI was deleted after the backup, and gives it up,
/// unless an agent has confirmed that network.
fn adopt_network(
    state: &State,
    networks: &mut Arc<NetworkTable>,
    round: &mut NetworkRound,
    name: &str,
    reported: Network,
) -> Result<(), Conflict> {
    let rivals =
        networks.iter().filter(|(rival_name, network)| *rival_name == name || network.vni == reported.vni);
    let rivals: Vec<_> = rivals.map(|(rival_name, network)| (rival_name.clone(), network.clone())).collect();
    let mut members = rivals.iter().flat_map(|(_, network)| network.agents.keys());
    if networks.len() >= MAX_NETWORKS || members.any(|member| is_decided(state, round, member)) {
        return Err(Conflict);
    }
    for (rival_name, network) in rivals.into_iter().filter(|(rival_name, _)| rival_name != name) {
        let vni = settings::free_vni(state, networks);
        let renumbered = Network { vni, agents: Default::default(), ..Network::clone(&network) };
        round.add(networks, NetworkChange::Create(rival_name, renumbered.into()));
    }
    tracing::warn!("adopting network '{name}', which an agent uses and the registry lacks");
    round.add(networks, NetworkChange::Create(name.to_owned(), reported.into()));
    Ok(())
}

/// Whether this leader has compared an agent's records with its report.
fn is_decided(state: &State, round: &NetworkRound, agent: &AgentId) -> bool {
    state.networks.needs.get(agent).is_some_and(|needs| needs.is_confirmed)
        || round.decisions.iter().any(|decision| decision.agent == *agent)
}

fn has_settings_of(network: &Network, other: &Network) -> bool {
    network.vni == other.vni && network.subnet == other.subnet && network.gateway == other.gateway
}

/// The change that gives an agent these addresses. Without any, it removes the agent from the network.
fn assignment(name: &str, agent: &AgentId, member: NetworkMember) -> NetworkChange {
    let member = Some(member).filter(|member| member.ranges().next().is_some());
    NetworkChange::Assign { network: name.to_owned(), agent: agent.clone(), member }
}

/// The blocks and addresses of `member` that overlap none of `other`.
fn without(member: &NetworkMember, other: &NetworkMember) -> NetworkMember {
    let mut rest = member.clone();
    rest.blocks.retain(|block| !other.ranges().any(|range| range.overlaps(*block)));
    rest.chosen.retain(|address| !other.ranges().any(|range| range.contains(*address)));
    rest
}

/// Parses a reported network, with the same validation as for an operator's. None if it is invalid or has no VNI.
fn read_network(held: &NetworkAssignment) -> Option<Network> {
    let described = OverlayNetwork {
        name: held.network.clone(),
        subnet: held.subnet.clone(),
        gateway: held.gateway.clone(),
        range: held.range.clone(),
        vni: held.vni,
        labels: held.labels.clone(),
        agents: Vec::new(),
    };
    let NewNetwork { vni, subnet, gateway, range, labels, .. } = NewNetwork::parse(&described).ok()?;
    Some(Network { vni: vni?, subnet, gateway, range, labels, agents: Default::default() })
}

/// Parses the blocks and addresses that an agent holds. Drops invalid or oversized ones, and any with the gateway.
fn read_member(held: &NetworkAssignment, network: &Network, endpoint: &str) -> NetworkMember {
    let is_usable = |range: &AddressRange| {
        // Sorted bounds mean that the range is not reversed and lies within the subnet.
        [network.subnet.first(), range.first, range.last, network.subnet.last()].is_sorted()
            && !range.contains(network.gateway)
    };
    let block = |block: &AddressBlock| {
        Some(AddressRange { first: block.first.parse().ok()?, last: block.last.parse().ok()? })
    };
    let blocks = held.blocks.iter().take(MAX_RANGES).filter_map(block).filter(is_usable);
    let chosen = held.chosen.iter().take(MAX_RANGES).filter_map(|text| text.parse().ok());
    NetworkMember {
        endpoint: endpoint.to_owned(),
        blocks: blocks.filter(|block| block.size() <= super::addresses::BLOCK_SIZE).collect(),
        chosen: chosen
            .filter(|address| is_usable(&AddressRange { first: *address, last: *address }))
            .collect(),
    }
}
