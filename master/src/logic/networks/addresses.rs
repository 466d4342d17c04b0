//! Decides which addresses of an overlay network an agent gets.

use core::net::Ipv4Addr;
use std::cmp::Reverse;

use model::AgentId;
use model::networks::AddressRange;
use wire::link::{NetworkNeed, NetworkRefusal};

use super::table::{Network, NetworkMember};
use crate::logic::state::State;

/// Number of addresses in a block. Blocks are smaller only when no others are free.
pub(super) const BLOCK_SIZE: u32 = 8;
/// Maximum number of addresses in blocks that one agent gets, so that a wrong number doesn't use up a large subnet.
const MAX_ADDRESSES: u32 = 16 << 10;

/// Assigns addresses for an agent's needs in a network, and lists the needs that can't be met. The agent keeps its
/// blocks as long as it needs the network, because only the agent knows which of their addresses are in use.
pub(super) fn assign(
    state: &State,
    network: &Network,
    agent: &AgentId,
    endpoint: &str,
    need: &NetworkNeed,
) -> (Option<NetworkMember>, Vec<NetworkRefusal>) {
    let blocks = network.agents.get(agent).map(|member| member.blocks.clone()).unwrap_or_default();
    let mut member = NetworkMember { endpoint: endpoint.to_owned(), blocks, ..NetworkMember::default() };
    let mut refusals = Vec::new();
    for text in &need.chosen {
        match choose(state, network, agent, &need.network, text) {
            Ok(address) => {
                member.chosen.insert(address);
            }
            Err(reason) => refusals.push(NetworkRefusal { address: text.clone(), reason }),
        }
    }

    let chosen_in_blocks = member.chosen.iter().filter(|address| member.has_in_block(**address)).count();
    let block_addresses: u32 = member.blocks.iter().map(|block| block.size()).sum();
    let free = block_addresses.saturating_sub(u32::try_from(chosen_in_blocks).unwrap_or(u32::MAX));
    let missing = need.addresses.min(MAX_ADDRESSES).saturating_sub(free);
    if missing > 0 {
        let blocks = new_blocks(state, network.range, taken(network, agent, &member), missing);
        // The refusal for a full network names no address.
        if blocks.iter().map(|block| block.size()).sum::<u32>() < missing {
            refusals
                .push(NetworkRefusal { address: String::new(), reason: full(state, network, &need.network) });
        }
        member.blocks.extend(blocks);
    }

    let has_addresses = !member.blocks.is_empty() || !member.chosen.is_empty();
    (has_addresses.then_some(member), refusals)
}

/// Parses an address that a task chose, and checks that it is in the subnet and that no other agent has it.
fn choose(
    state: &State,
    network: &Network,
    agent: &AgentId,
    network_name: &str,
    text: &str,
) -> Result<Ipv4Addr, String> {
    let subnet = network.subnet;
    let address = text
        .parse::<Ipv4Addr>()
        .ok()
        .filter(|address| (subnet.first()..=subnet.last()).contains(address) && *address != network.gateway);
    let address = address.ok_or_else(|| {
        format!(
            "'{}' can't be assigned to a container in network '{network_name}' ({subnet})",
            text.escape_default()
        )
    })?;

    let mut others = network.agents.iter().filter(|(other, _)| *other != agent);
    let owner = others.find(|(_, member)| member.chosen.contains(&address) || member.has_in_block(address));
    let Some((owner, member)) = owner else { return Ok(address) };

    let hostname = state.agents.display_name(owner);
    let conflict = if member.chosen.contains(&address) {
        format!("{address} of network '{network_name}' belongs to a task on agent {hostname}")
    } else {
        format!("{address} of network '{network_name}' is in an address block of agent {hostname}")
    };
    Err(format!("{conflict}; choose another one{}", advice(state, owner)))
}

/// Explains that a network has no free addresses.
fn full(state: &State, network: &Network, name: &str) -> String {
    let disconnected = network.agents.keys().find(|agent| !state.agents.is_connected(agent));
    let advice = disconnected.map(|agent| advice(state, agent)).unwrap_or_default();
    let range = network.range;
    format!(
        "network '{name}' has no free address left in {range}; stop tasks in it, or create a larger \
         network{advice}"
    )
}

/// Advice on how to free the addresses of a disconnected agent; empty if it is connected.
fn advice(state: &State, agent: &AgentId) -> String {
    if state.agents.is_connected(agent) {
        return String::new();
    }
    format!(
        ". Agent {} is disconnected. If its host is gone for good, an operator frees its addresses with \
         the call MARK_AGENT_GONE for agent {agent}",
        state.agents.display_name(agent)
    )
}

/// All addresses of a network that can't be in a new block of an agent, which has `member` already.
fn taken(network: &Network, agent: &AgentId, member: &NetworkMember) -> Vec<AddressRange> {
    let others = network.agents.iter().filter(|(other, _)| *other != agent);
    let gateway = AddressRange { first: network.gateway, last: network.gateway };
    others.flat_map(|(_, other)| other.ranges()).chain(member.ranges()).chain([gateway]).collect()
}

/// Chooses free blocks. After a restore, absent agents may hold the next ones from the end of the range, so the search
/// starts in its middle.
fn new_blocks(
    state: &State,
    range: AddressRange,
    taken: Vec<AddressRange>,
    needed: u32,
) -> Vec<AddressRange> {
    if state.is_recently_restored() {
        let middle = Ipv4Addr::from_bits(range.first.to_bits() + range.size() / 2);
        let blocks = free_blocks(AddressRange { last: middle, ..range }, taken.clone(), needed);
        if blocks.iter().map(|block| block.size()).sum::<u32>() >= needed {
            return blocks;
        }
    }
    free_blocks(range, taken, needed)
}

/// Finds free blocks with at least `count` addresses, or with all that are free: whole ones from the end of the range
/// downwards, then smaller ones, the largest first.
fn free_blocks(range: AddressRange, mut taken: Vec<AddressRange>, needed: u32) -> Vec<AddressRange> {
    taken.sort_unstable_by_key(|taken| Reverse(taken.last));
    let mut blocks = Vec::new();
    let mut found_count = 0;
    let mut partial_blocks = Vec::new();
    let start = range.first.to_bits();

    // Walks the gaps between taken ranges from the top down. Each gap is `begin..end`.
    let mut end = range.last.to_bits().saturating_add(1);
    // Each taken range gives the beginning of the gap above it, and the end of the next gap below.
    let borders = taken.iter().map(|taken| (taken.last.to_bits().saturating_add(1), taken.first.to_bits()));
    for (begin, next_end) in borders.chain([(start, start)]) {
        let begin = begin.max(start);
        while end.saturating_sub(begin) >= BLOCK_SIZE {
            if found_count >= needed {
                return blocks;
            }
            blocks.push(block(end - BLOCK_SIZE, end));
            end -= BLOCK_SIZE;
            found_count += BLOCK_SIZE;
        }
        if begin < end {
            partial_blocks.push(block(begin, end));
        }
        end = end.min(next_end);
    }

    partial_blocks.sort_by_key(|block| Reverse(block.size()));
    for block in partial_blocks {
        if found_count >= needed {
            break;
        }
        found_count += block.size();
        blocks.push(block);
    }
    blocks
}

/// The addresses `begin..end`, without `end`.
fn block(begin: u32, end: u32) -> AddressRange {
    AddressRange { first: Ipv4Addr::from_bits(begin), last: Ipv4Addr::from_bits(end.saturating_sub(1)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn blocks(range: &str, taken: &[&str], count: u32) -> Vec<String> {
        let range: AddressRange = range.parse().unwrap();
        let taken = taken.iter().map(|taken| taken.parse().unwrap()).collect();
        free_blocks(range, taken, count).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn blocks_come_from_the_end_of_the_range() {
        let range = "10.0.0.1-10.0.0.254";
        assert_eq!(blocks(range, &[], 1), ["10.0.0.247-10.0.0.254"]);
        assert_eq!(blocks(range, &[], 9), ["10.0.0.247-10.0.0.254", "10.0.0.239-10.0.0.246"]);
        // A chosen address shifts the blocks below it.
        let taken = ["10.0.0.247-10.0.0.254", "10.0.0.240-10.0.0.240"];
        assert_eq!(blocks(range, &taken, 8), ["10.0.0.232-10.0.0.239"]);
        // An address within a taken block, and addresses outside of the range.
        let taken =
            ["10.0.0.250-10.0.0.250", "10.0.0.247-10.0.0.254", "10.0.1.0-10.0.1.9", "9.0.0.0-9.0.0.1"];
        assert_eq!(blocks(range, &taken, 8), ["10.0.0.239-10.0.0.246"]);
    }

    #[test]
    fn smaller_blocks_are_used_when_no_others_are_free() {
        let range = "10.0.0.1-10.0.0.20";
        let taken = ["10.0.0.1-10.0.0.1", "10.0.0.5-10.0.0.5", "10.0.0.12-10.0.0.12"];
        assert_eq!(blocks(range, &taken, 8), ["10.0.0.13-10.0.0.20"]);
        assert_eq!(blocks(range, &taken, 9), ["10.0.0.13-10.0.0.20", "10.0.0.6-10.0.0.11"]);
        let all = ["10.0.0.13-10.0.0.20", "10.0.0.6-10.0.0.11", "10.0.0.2-10.0.0.4"];
        assert_eq!(blocks(range, &taken, 15), all);
        assert_eq!(blocks(range, &taken, 100), all);
        assert!(blocks(range, &["10.0.0.0-10.0.0.255"], 1).is_empty());
    }
}
