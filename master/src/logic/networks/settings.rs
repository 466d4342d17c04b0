//! Creation and removal of overlay networks by operators.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::networks::{MAX_VNI, NewNetwork};
use model::AgentId;

use super::table::{Network, NetworkChange, NetworkTable};
use crate::logic::call_error::CallError;

/// Maximum number of overlay networks.
pub(crate) const MAX_NETWORKS: usize = 1000;
/// The first automatically assigned VNI.
const FIRST_VNI: u32 = 7_700_000;

/// Decides on the creation. None if the network exists with these settings.
pub(in crate::logic) fn create(
    new: &NewNetwork,
    networks: &NetworkTable,
) -> Result<Option<NetworkChange>, CallError> {
    let name = &new.name;
    if let Some(known) = networks.get(name) {
        if new.labels.iter().any(|(key, value)| known.labels.get(key) != Some(value)) {
            return Err(CallError::Conflict(format!(
                "network '{name}' exists with other labels. Remove it first, or choose another name"
            )));
        }
        let is_same = (known.subnet, known.gateway, known.range) == (new.subnet, new.gateway, new.range)
            && new.vni.is_none_or(|vni| vni == known.vni);
        let Network { vni, subnet, gateway, range, .. } = &**known;
        return if is_same {
            Ok(None)
        } else {
            Err(CallError::Conflict(format!(
                "network '{name}' exists with other settings: subnet {subnet}, gateway {gateway}, range {range}, \
                     vni {vni}. Remove it first, or choose another name"
            )))
        };
    }
    if networks.len() >= MAX_NETWORKS {
        return Err(CallError::Conflict(format!("there are {MAX_NETWORKS} networks, which is the maximum")));
    }
    let used: BTreeMap<u32, &String> = networks.iter().map(|(name, network)| (network.vni, name)).collect();
    if let Some((vni, other)) = new.vni.and_then(|vni| used.get_key_value(&vni)) {
        return Err(CallError::Conflict(format!("network '{other}' has the vni {vni}; choose another one")));
    }
    // More numbers than networks are possible.
    let free = (FIRST_VNI..=MAX_VNI).find(|vni| !used.contains_key(vni));
    let network = Network {
        vni: new.vni.or(free).unwrap_or(FIRST_VNI),
        subnet: new.subnet,
        gateway: new.gateway,
        range: new.range,
        labels: new.labels.clone(),
        agents: BTreeMap::new(),
    };
    Ok(Some(NetworkChange::Create(name.clone(), Arc::new(network))))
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
