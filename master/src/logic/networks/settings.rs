//! Creation and removal of overlay networks by operators.

use core::net::SocketAddrV4;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::networks::{MAX_VNI, NewNetwork};
use model::AgentId;

use super::table::{Network, NetworkChange, NetworkTable};
use crate::logic::call_error::CallError;
use crate::logic::state::State;

/// Maximum number of overlay networks.
pub(crate) const MAX_NETWORKS: usize = 1000;
/// The first automatically assigned VNI.
const FIRST_VNI: u32 = 7_700_000;

/// Decides on the creation. None if the network exists with these settings.
pub(in crate::logic) fn create(
    state: &State,
    new: &NewNetwork,
    networks: &NetworkTable,
) -> Result<Option<NetworkChange>, CallError> {
    let name = &new.name;
    if let Some(existing) = networks.get(name) {
        if new.labels.iter().any(|(key, value)| existing.labels.get(key) != Some(value)) {
            return Err(CallError::Conflict(format!(
                "network '{name}' exists with other labels. Remove it first, or choose another name"
            )));
        }

        let is_same = (existing.subnet, existing.gateway, existing.range)
            == (new.subnet, new.gateway, new.range)
            && new.vni.is_none_or(|vni| vni == existing.vni);
        let Network { vni, subnet, gateway, range, .. } = &**existing;
        return if is_same {
            Ok(None)
        } else {
            Err(CallError::Conflict(format!(
                "network '{name}' exists with other settings: subnet {subnet}, gateway {gateway}, range {range}, \
                     vni {vni}. Remove it first, or choose another name"
            )))
        };
    }

    // Containers would take the host for a member of the network, and not reach it.
    let agents = state.agents.values().filter_map(|agent| agent.facts.address.parse::<SocketAddrV4>().ok());
    let mut hosts = agents.map(|address| *address.ip()).chain(state.networks.isolation.server_hosts());
    if let Some(host) = hosts.find(|host| (new.subnet.first()..=new.subnet.last()).contains(host)) {
        return Err(CallError::Conflict(format!(
            "the subnet {} contains {host}, the address of a host of the cluster; choose another subnet",
            new.subnet
        )));
    }

    if networks.len() >= MAX_NETWORKS {
        return Err(CallError::Conflict(format!("there are {MAX_NETWORKS} networks, which is the maximum")));
    }
    let names_by_vni: BTreeMap<u32, &String> =
        networks.iter().map(|(name, network)| (network.vni, name)).collect();
    if let Some((vni, other)) = new.vni.and_then(|vni| names_by_vni.get_key_value(&vni)) {
        return Err(CallError::Conflict(format!("network '{other}' has the vni {vni}; choose another one")));
    }

    let network = Network {
        vni: new.vni.unwrap_or_else(|| free_vni(state, networks)),
        subnet: new.subnet,
        gateway: new.gateway,
        range: new.range,
        labels: new.labels.clone(),
        agents: BTreeMap::new(),
    };
    Ok(Some(NetworkChange::Create(name.clone(), Arc::new(network))))
}

/// The first unused VNI. Each restore starts another series, since absent agents may use numbers that the backup lacks.
pub(super) fn free_vni(state: &State, networks: &NetworkTable) -> u32 {
    const SERIES: u64 = 8000;
    // Series 0 is for a registry that was never restored. Each series has room for all networks.
    let series = state.policy.grants.restored_at.map_or(0, |seconds| 1 + seconds % SERIES);
    let first = FIRST_VNI + u32::try_from(series * MAX_NETWORKS as u64).unwrap_or(0);
    let used: BTreeSet<u32> = networks.values().map(|network| network.vni).collect();
    // There are more VNIs than networks, so the search always succeeds.
    (first..=MAX_VNI).find(|vni| !used.contains(vni)).unwrap_or(first)
}

/// Decides on the removal of a network. `hostname` looks up an agent's hostname.
pub(in crate::logic) fn remove(
    networks: &NetworkTable,
    name: &str,
    hostname: impl Fn(&AgentId) -> String,
) -> Result<NetworkChange, CallError> {
    let network = networks.get(name).ok_or_else(|| CallError::UnknownNetwork(name.to_owned()))?;
    let users: BTreeSet<String> = network.agents.keys().map(hostname).collect();
    if users.is_empty() {
        return Ok(NetworkChange::Remove(name.to_owned()));
    }
    let users: Vec<String> = users.into_iter().collect();
    Err(CallError::Conflict(format!(
        "tasks use network '{name}' on {}; stop them first. Disconnected agents keep their addresses until \
         they reconnect or are marked gone",
        users.join(", ")
    )))
}
