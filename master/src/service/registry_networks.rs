//! Records of overlay networks in the registry's store.
//!
//! They are beside those of agents, under keys that no agent id can have. Earlier versions read each record as one of
//! an agent, ignore the field that they don't know, and keep the record.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

use coordination::RecordChange;
use model::AgentId;
use model::networks::{AddressRange, Subnet};

use super::registry_store::{Record, record_change};
use crate::logic::{Network, NetworkMember, NetworkTable};

/// Start of the key of a network's record. Agent ids have no slash.
const PREFIX: &str = "network/";

/// Record of an overlay network. Addresses are numbers. Later versions may only add fields.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct NetworkRecord {
    #[prost(uint32, tag = "1")]
    vni: u32,
    /// The network address of the subnet.
    #[prost(fixed32, tag = "2")]
    subnet: u32,
    #[prost(uint32, tag = "3")]
    prefix: u32,
    #[prost(fixed32, tag = "4")]
    gateway: u32,
    /// Addresses of which agents get blocks.
    #[prost(message, optional, tag = "5")]
    range: Option<RangeRecord>,
    #[prost(message, repeated, tag = "6")]
    agents: Vec<MemberRecord>,
    #[prost(btree_map = "string, string", tag = "7")]
    labels: BTreeMap<String, String>,
}

/// Addresses from first to last.
#[derive(Clone, PartialEq, prost::Message)]
struct RangeRecord {
    #[prost(fixed32, tag = "1")]
    first: u32,
    #[prost(fixed32, tag = "2")]
    last: u32,
}

/// The addresses of an agent in a network.
#[derive(Clone, PartialEq, prost::Message)]
struct MemberRecord {
    #[prost(string, tag = "1")]
    agent: String,
    /// `ip:port` of its VXLAN devices.
    #[prost(string, tag = "2")]
    endpoint: String,
    #[prost(message, repeated, tag = "3")]
    blocks: Vec<RangeRecord>,
    /// Addresses that tasks chose.
    #[prost(fixed32, repeated, tag = "4")]
    chosen: Vec<u32>,
}

/// The name of a network from the key of its record; none for the key of an agent.
pub(super) fn name_in(key: &str) -> Option<&str> {
    key.strip_prefix(PREFIX)
}

/// Writes the networks that were changed, also those that an operation has set to what they were.
pub(super) fn changes<'a>(
    old_table: &'a NetworkTable,
    new_table: &'a NetworkTable,
) -> impl Iterator<Item = RecordChange> + 'a {
    // Any change replaces the `Arc`, so an identical one needs no write.
    let is_written = move |name: &String, network: &Arc<Network>| {
        old_table.get(name).is_some_and(|old| Arc::ptr_eq(old, network))
    };
    let removed = old_table.keys().filter(move |name| !new_table.contains_key(*name));
    let removed = removed.map(|name| change_of(name, None));
    let changed = new_table.iter().filter(move |(name, network)| !is_written(name, network));
    changed.map(|(name, network)| change_of(name, Some(network))).chain(removed)
}

fn change_of(name: &str, network: Option<&Network>) -> RecordChange {
    let record = network.map(|network| Record { network: Some(record_of(network)), ..Record::default() });
    record_change(format!("{PREFIX}{name}"), record)
}

fn record_of(network: &Network) -> NetworkRecord {
    let range =
        |range: &AddressRange| RangeRecord { first: range.first.to_bits(), last: range.last.to_bits() };
    let member = |(agent, member): (&AgentId, &NetworkMember)| MemberRecord {
        agent: agent.to_string(),
        endpoint: member.endpoint.clone(),
        blocks: member.blocks.iter().map(range).collect(),
        chosen: member.chosen.iter().map(|address| address.to_bits()).collect(),
    };
    NetworkRecord {
        vni: network.vni,
        subnet: network.subnet.network().to_bits(),
        prefix: network.subnet.prefix().into(),
        gateway: network.gateway.to_bits(),
        range: Some(range(&network.range)),
        labels: network.labels.clone(),
        agents: network.agents.iter().map(member).collect(),
    }
}

impl From<NetworkRecord> for Network {
    fn from(record: NetworkRecord) -> Network {
        let address = Ipv4Addr::from_bits;
        let range =
            |range: RangeRecord| AddressRange { first: address(range.first), last: address(range.last) };
        let member = |member: MemberRecord| {
            let blocks = member.blocks.into_iter().map(range).collect();
            let chosen = member.chosen.into_iter().map(address).collect();
            (AgentId::new(member.agent), NetworkMember { endpoint: member.endpoint, blocks, chosen })
        };
        Network {
            vni: record.vni,
            subnet: Subnet::around(address(record.subnet), u8::try_from(record.prefix).unwrap_or(32)),
            gateway: address(record.gateway),
            range: range(record.range.unwrap_or_default()),
            labels: record.labels,
            agents: record.agents.into_iter().map(member).collect(),
        }
    }
}
