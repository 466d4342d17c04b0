//! Overlay networks in an exported registry.

use std::sync::Arc;

use model::AgentId;
use serde_json::{Value, json};

use crate::logic::{Network, NetworkMember, NetworkTable};

pub(super) fn to_json(networks: &NetworkTable) -> Vec<Value> {
    networks.iter().map(|(name, network)| network_json(name, network)).collect()
}

fn network_json(name: &str, network: &Network) -> Value {
    let agent = |(agent, member): (&AgentId, &NetworkMember)| {
        json!({
            "id": agent.as_str(),
            "endpoint": member.endpoint,
            "blocks": texts(&member.blocks),
            "chosen": texts(&member.chosen),
        })
    };
    let mut entry = json!({
        "name": name,
        "vni": network.vni,
        "subnet": network.subnet.to_string(),
        "gateway": network.gateway.to_string(),
        "range": network.range.to_string(),
        "agents": network.agents.iter().map(agent).collect::<Vec<_>>(),
    });
    if !network.labels.is_empty() {
        entry["labels"] = json!(network.labels);
    }
    entry
}

fn texts<T: ToString>(values: impl IntoIterator<Item = T>) -> Vec<String> {
    values.into_iter().map(|value| value.to_string()).collect()
}

/// Reads the networks of an export. Exports of earlier versions have none.
pub(super) fn from_json(list: &Value) -> Result<NetworkTable, String> {
    let mut networks = NetworkTable::new();
    for entry in list.as_array().into_iter().flatten() {
        let name = entry["name"].as_str().ok_or("a network has no name")?;
        model::networks::check_name(name)?;
        let network = network(entry).map_err(|why| format!("network '{name}': {why}"))?;
        network.check().map_err(|why| format!("network '{name}': {why}"))?;
        if networks.insert(name.to_owned(), Arc::new(network)).is_some() {
            return Err(format!("the network '{name}' is listed twice"));
        }
    }
    Ok(networks)
}

fn network(entry: &Value) -> Result<Network, String> {
    let text = |key: &str| entry[key].as_str().ok_or_else(|| format!("it has no {key}"));
    let vni = entry["vni"].as_u64().and_then(|vni| u32::try_from(vni).ok());
    let agents = entry["agents"].as_array().into_iter().flatten();
    let labels: Option<_> =
        serde_json::from_value(entry["labels"].clone()).map_err(|_| "its labels are invalid")?;
    Ok(Network {
        vni: vni.ok_or("it has no vni")?,
        subnet: text("subnet")?.parse()?,
        gateway: text("gateway")?.parse().map_err(|_| "its gateway is not a valid address")?,
        range: text("range")?.parse()?,
        labels: labels.unwrap_or_default(),
        agents: agents.map(member).collect::<Result<_, _>>()?,
    })
}

fn member(entry: &Value) -> Result<(AgentId, NetworkMember), String> {
    let id = super::checked(entry["id"].as_str().ok_or("an agent has no id")?)?;
    let endpoint = entry["endpoint"].as_str().unwrap_or_default().to_owned();
    let member =
        NetworkMember { endpoint, blocks: parsed(&entry["blocks"])?, chosen: parsed(&entry["chosen"])? };
    Ok((id, member))
}

/// Parses a list of addresses or ranges.
fn parsed<T: std::str::FromStr, C: FromIterator<T>>(list: &Value) -> Result<C, String> {
    let parse = |element: &Value| {
        let text = element.as_str().unwrap_or_default();
        text.parse::<T>().map_err(|_| format!("'{}' is not a valid address or range", text.escape_default()))
    };
    list.as_array().into_iter().flatten().map(parse).collect()
}
