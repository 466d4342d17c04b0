//! Creation and removal of overlay networks by operators.

use core::net::Ipv4Addr;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::AgentId;
use model::networks::{AddressRange, Subnet, check_name};
use model::overview::NamedNetwork;

use super::table::{Network, NetworkChange, NetworkTable};
use crate::logic::call_error::CallError;

/// Maximum number of overlay networks.
pub(crate) const MAX_NETWORKS: usize = 1000;
/// Maximum number of labels of a network, and bytes of each key and value.
const MAX_LABELS: usize = 16;
const MAX_LABEL_BYTES: usize = 256;
/// The first automatically assigned VNI.
const FIRST_VNI: u32 = 7_700_000;
/// The largest VXLAN network identifier (VNI).
const MAX_VNI: u32 = (1 << 24) - 1;
/// Prefix lengths of the largest and the smallest subnet.
const PREFIXES: (u8, u8) = (8, 29);

/// A network that an operator creates, validated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewNetwork {
    pub name: String,
    /// None: the smallest free number.
    pub vni: Option<u32>,
    pub subnet: Subnet,
    pub gateway: Ipv4Addr,
    /// Addresses of which agents get blocks.
    pub range: AddressRange,
    /// Labels, which the master only stores.
    pub labels: BTreeMap<String, String>,
}

impl NewNetwork {
    /// Validates a request. Empty settings get their default: the first usable address is the gateway, and agents get
    /// blocks of the whole subnet.
    ///
    /// # Errors
    /// The reason, for users.
    pub fn parse(request: &NamedNetwork) -> Result<NewNetwork, String> {
        check_name(&request.name)?;
        if request.subnet.is_empty() {
            return Err("the subnet is missing; give one such as 10.0.0.0/24".to_owned());
        }
        let subnet: Subnet = request.subnet.parse()?;
        check_subnet(subnet)?;
        let usable = AddressRange { first: subnet.first(), last: subnet.last() };
        let gateway = match request.gateway.as_str() {
            "" => usable.first,
            text => text.parse::<Ipv4Addr>().ok().filter(|gateway| usable.contains(*gateway)).ok_or_else(
                || format!("the gateway '{}' is none of the addresses {usable}", text.escape_default()),
            )?,
        };
        let range = match request.range.as_str() {
            "" => usable,
            text => {
                let range: AddressRange = text.parse()?;
                if !subnet.contains(range.first) || !subnet.contains(range.last) {
                    return Err(format!("the range {range} is not within the subnet {subnet}"));
                }
                // No container gets the network or the broadcast address.
                AddressRange { first: range.first.max(usable.first), last: range.last.min(usable.last) }
            }
        };
        if range.first > range.last || range == (AddressRange { first: gateway, last: gateway }) {
            return Err("the range has no address for containers; make it larger".to_owned());
        }
        if request.vni > MAX_VNI {
            return Err(format!("the vni {} is larger than {MAX_VNI}", request.vni));
        }
        let labels = request.labels.clone();
        let is_long = |(key, value): (&String, &String)| key.len().max(value.len()) > MAX_LABEL_BYTES;
        if labels.len() > MAX_LABELS || labels.iter().any(is_long) {
            return Err(format!(
                "a network has at most {MAX_LABELS} labels, with keys and values of at most {MAX_LABEL_BYTES} bytes"
            ));
        }
        let vni = Some(request.vni).filter(|vni| *vni > 0);
        Ok(NewNetwork { name: request.name.clone(), vni, subnet, gateway, range, labels })
    }

    /// Decides on the creation. None if the network exists with these settings.
    pub(super) fn create(&self, networks: &NetworkTable) -> Result<Option<NetworkChange>, CallError> {
        let name = &self.name;
        if let Some(known) = networks.get(name) {
            if self.labels.iter().any(|(key, value)| known.labels.get(key) != Some(value)) {
                return Err(CallError::Conflict(format!(
                    "network '{name}' exists with other labels. Remove it first, or choose another name"
                )));
            }
            let is_same = (known.subnet, known.gateway, known.range)
                == (self.subnet, self.gateway, self.range)
                && self.vni.is_none_or(|vni| vni == known.vni);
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
            return Err(CallError::Conflict(format!(
                "there are {MAX_NETWORKS} networks, which is the maximum"
            )));
        }
        let used: BTreeMap<u32, &String> =
            networks.iter().map(|(name, network)| (network.vni, name)).collect();
        if let Some((vni, other)) = self.vni.and_then(|vni| used.get_key_value(&vni)) {
            return Err(CallError::Conflict(format!(
                "network '{other}' has the vni {vni}; choose another one"
            )));
        }
        // More numbers than networks are possible.
        let free = (FIRST_VNI..=MAX_VNI).find(|vni| !used.contains_key(vni));
        let network = Network {
            vni: self.vni.or(free).unwrap_or(FIRST_VNI),
            subnet: self.subnet,
            gateway: self.gateway,
            range: self.range,
            labels: self.labels.clone(),
            agents: BTreeMap::new(),
        };
        Ok(Some(NetworkChange::Create(name.clone(), Arc::new(network))))
    }
}

/// Refuses subnets in which containers can't have addresses.
pub(crate) fn check_subnet(subnet: Subnet) -> Result<(), String> {
    let (largest, smallest) = PREFIXES;
    if !(largest..=smallest).contains(&subnet.prefix()) {
        return Err(format!("the subnet {subnet} must have a prefix length from /{largest} to /{smallest}"));
    }
    for (address, prefix, purpose) in [
        (Ipv4Addr::new(10, 215, 0, 0), 16, "has the addresses of the bridge network"),
        (Ipv4Addr::new(127, 0, 0, 0), 8, "is for loopback addresses"),
        (Ipv4Addr::new(224, 0, 0, 0), 3, "is for multicast and reserved addresses"),
        (Ipv4Addr::new(0, 0, 0, 0), 8, "has no addresses of hosts"),
    ] {
        let other = Subnet::around(address, prefix);
        if subnet.overlaps(other) {
            return Err(format!("the subnet {subnet} overlaps {other}, which {purpose}; choose another one"));
        }
    }
    Ok(())
}

/// Decides on the removal of a network. `hostname` looks up an agent's hostname.
pub(super) fn remove(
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
        "tasks use network '{name}' on {}; end them first. Agents that are away keep their addresses until they come \
         back or are marked gone",
        users.join(", ")
    )))
}
