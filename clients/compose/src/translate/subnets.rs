//! Translates `ipam` and `ipv4_address`. A network with a subnet becomes an overlay network of its own, which its services
//! join before the stack's. So a subnet can be added to a running stack, and all services still reach each other.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use api::definition::NetworkDefinition;
use api::networks::NewNetwork;
use model::networks::{AddressRange, Subnet};
use model::overview::OverlayNetwork;

use super::service::{Context, id_segment, quoted};
use crate::Node;

/// The overlay network for a network of the project; `None` if that has no IPv4 subnet. The error says why the subnet
/// can't be used.
pub(super) fn network(context: &Context<'_>, key: &str) -> Option<Result<NewNetwork, String>> {
    let node = context.project.networks.get(key).filter(|node| !node.flag("external"))?;
    let mut configs = node.find(&["ipam", "config"])?.items().iter();
    // The first IPv4 subnet; those of IPv6 have colons.
    let config = configs.find(|config| config.text("subnet").is_some_and(|text| !text.contains(':')))?;
    if matches!(node.text("driver"), Some("macvlan" | "ipvlan")) {
        return Some(Err("containers can't have addresses in the hosts' own network".to_owned()));
    }
    if context.options.network.is_some() {
        return Some(Err("the workload policy decides the network".to_owned()));
    }
    let name = format!("{}_{}", context.network(), id_segment(key).replace('.', "-"));
    let request = network_request(name, config);
    let attachments =
        context.project.services.values().filter_map(|service| service.find(&["networks", key]));
    let static_addresses =
        attachments.filter_map(|attachment| attachment.text("ipv4_address")?.trim().parse().ok()).collect();
    let parsed = NewNetwork::parse(&request).map_err(|why| why.to_string());
    Some(parsed.map(|network| NewNetwork { range: largest_gap(network.range, &static_addresses), ..network }))
}

/// Translates an item of `ipam.config`. An invalid subnet is passed on as it is, so that the error names it.
fn network_request(name: String, config: &Node) -> OverlayNetwork {
    let text = |field| config.text(field).unwrap_or_default().trim();
    let subnet = match parse_subnet(text("subnet")) {
        Some(subnet) => subnet.to_string(),
        None => text("subnet").to_owned(),
    };
    let range = match parse_subnet(text("ip_range")) {
        Some(range) => AddressRange { first: range.network(), last: range.broadcast() }.to_string(),
        None => String::new(),
    };
    OverlayNetwork { name, subnet, gateway: text("gateway").to_owned(), range, ..OverlayNetwork::default() }
}

/// Docker accepts any address of the subnet before the slash.
fn parse_subnet(text: &str) -> Option<Subnet> {
    let (address, prefix) = text.split_once('/')?;
    Some(Subnet::around(address.parse().ok()?, prefix.parse().ok().filter(|prefix| *prefix <= 32)?))
}

/// The largest part of a range without static addresses, from which the other containers get theirs.
fn largest_gap(range: AddressRange, taken: &BTreeSet<Ipv4Addr>) -> AddressRange {
    let ends = taken.range(range.first..=range.last).map(|address| address.to_bits());
    let mut first = range.first.to_bits();
    let mut gaps = Vec::new();
    // Each taken address ends a gap, and the address after the range ends the last one.
    for end in ends.chain([range.last.to_bits() + 1]) {
        if first < end {
            gaps.push(AddressRange { first: first.into(), last: (end - 1).into() });
        }
        first = end + 1;
    }
    gaps.into_iter().max_by_key(|gap| gap.size()).unwrap_or(range)
}

pub(super) fn definition(network: &NewNetwork) -> NetworkDefinition {
    NetworkDefinition {
        name: network.name.as_str().into(),
        subnet: network.subnet.to_string().into(),
        gateway: network.gateway.to_string().into(),
        range: network.range.to_string().into(),
        ..NetworkDefinition::default()
    }
}

/// Reads an `ipv4_address`. `subnet` is its network's subnet, if the stack defines that network.
pub(super) fn address(node: &Node, subnet: Option<Subnet>) -> Result<Ipv4Addr, String> {
    let text = node.as_str().unwrap_or_default().trim();
    match text.parse::<Ipv4Addr>() {
        Ok(address) if subnet.is_none_or(|subnet| subnet.contains(address)) => Ok(address),
        Ok(address) => Err(format!("{address} is outside the subnet of its network")),
        Err(_) => Err(format!("{} is not a valid IPv4 address", quoted(text))),
    }
}
