//! Overlay and CNI networks: the interfaces that a container requests, and their validation.

mod address;
pub mod clients;

use core::net::Ipv4Addr;
use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use wire::InvalidInput;
use wire::v1;
use wire::v1::container_info::docker_info::Network as DockerNetwork;

pub use address::{AddressRange, ReplicaAddresses, Subnet};

use crate::overview::{Networks, OverlayNetwork};

/// Label of a NetworkInfo with the name of the interface in the container.
pub const INTERFACE_NAME: &str = "interfaceName";
/// Label of an app's network with the address of its first instance. Further instances get the next addresses.
pub const IP_ADDRESS: &str = "ipAddress";
/// Label of an app's network with its [`ReplicaAddresses`].
pub const REPLICA_ADDRESSES: &str = "tepui.addresses";
/// Label of a NetworkInfo with [`WantedInterface::usual`].
pub const USUAL_ADDRESS: &str = "tepui.usual_address";
/// Label of a NetworkInfo with [`WantedInterface::lost`].
pub const LOST_ADDRESS: &str = "tepui.lost_address";
/// Name of the bridge network, which every agent has by default. Mesos: that of its example for CNI.
pub const BUILT_IN_NETWORK: &str = "mesos-bridge";
/// Maximum number of interfaces of one container.
pub const MAX_INTERFACES: usize = 8;

/// Names with another meaning in Docker's options or Mesos' messages.
const RESERVED_NAMES: [&str; 4] = [BUILT_IN_NETWORK, "bridge", "host", "none"];
/// Maximum length of the name of a network.
const MAX_NAME: usize = 63;
/// Maximum length of the name of an interface in bytes. Linux: IFNAMSIZ without the last byte.
const MAX_INTERFACE_NAME: usize = 15;
/// Interface names that the kernel refuses or has already.
const RESERVED_INTERFACES: [&str; 5] = [".", "..", "all", "default", "lo"];
/// Maximum number of existing networks that an error lists.
const MAX_LISTED: usize = 10;

/// Route of the master that takes [`IngressPorts`].
pub const INGRESS_PATH: &str = "/isolation/ingress";
/// Maximum number of addresses of one host that network isolation takes into account.
pub const MAX_HOST_ADDRESSES: usize = 256;

/// The TCP ports at which a gateway serves apps. Isolated containers may reach them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IngressPorts {
    /// The main address of the gateway's host.
    pub host: Ipv4Addr,
    /// The addresses at which it listens.
    pub addresses: BTreeSet<Ipv4Addr>,
    /// The ports that it has opened at each of them.
    pub ports: BTreeSet<u16>,
}

/// An interface that a task asks for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WantedInterface {
    /// Name of the network; empty if the task asks for an overlay network without naming one.
    pub network: String,
    /// Name of the interface in the container, if the task chose one.
    pub interface: Option<String>,
    /// The address that the task chose, not checked yet.
    pub address: Option<String>,
    /// The address that the container gets unless another one still has it.
    pub usual: Option<Ipv4Addr>,
    /// In its place, if an instance on a dead host has that: the container gets another, and clients are redirected.
    pub lost: Option<Ipv4Addr>,
}

impl WantedInterface {
    fn new(network: &str, info: &v1::NetworkInfo) -> WantedInterface {
        let mut labels = info.labels.iter().flat_map(|labels| &labels.labels);
        let interface = labels.find(|label| label.key == INTERFACE_NAME);
        let address_in = |key| crate::services::label(info.labels.as_ref(), key)?.parse().ok();
        WantedInterface {
            network: network.to_owned(),
            interface: interface.map(|label| label.value.clone().unwrap_or_default()),
            address: info.ip_addresses.first().and_then(|address| address.ip_address.clone()),
            usual: address_in(USUAL_ADDRESS),
            lost: address_in(LOST_ADDRESS),
        }
    }
}

/// The overlay and CNI networks that a container asks for, in order; empty if it asks for none (host, none, bridge
/// network).
pub fn wanted(container: Option<&v1::ContainerInfo>) -> Vec<WantedInterface> {
    let Some(container) = container else { return Vec::new() };
    let infos = container.network_infos.iter();
    let wanted: Vec<WantedInterface> =
        infos.filter_map(|info| Some(WantedInterface::new(info.name.as_deref()?, info))).collect();
    let is_user_mode =
        container.docker.as_ref().is_some_and(|docker| docker.network() == DockerNetwork::User);
    match wanted.as_slice() {
        // Mode USER without a name gives an unnamed request, which `check` refuses.
        [] if is_user_mode => vec![WantedInterface::default()],
        [only] if only.network == BUILT_IN_NETWORK => Vec::new(),
        _ => wanted,
    }
}

/// Interface names, with the default ones filled in: eth0, eth1 ... by position.
pub fn interface_names(interfaces: &[WantedInterface]) -> Vec<String> {
    let names = interfaces.iter().enumerate();
    names.map(|(index, request)| request.interface.clone().unwrap_or_else(|| format!("eth{index}"))).collect()
}

/// Checks the name of a network that an operator creates.
///
/// # Errors
/// The reason, for users.
pub fn check_name(name: &str) -> Result<(), InvalidInput> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    let begins_well = name.starts_with(|c: char| c.is_ascii_alphanumeric());
    if !begins_well || name.len() > MAX_NAME || !name.chars().all(is_allowed) {
        return Err(format!(
            "'{}' is not a valid network name: use up to {MAX_NAME} letters, digits, '-', '_' and '.', a \
             letter or digit first",
            name.escape_default()
        )
        .into());
    }
    if RESERVED_NAMES.contains(&name) {
        return Err(format!("the network name '{name}' is reserved; choose another one").into());
    }
    Ok(())
}

/// Refuses requests that can't work on any agent: unknown networks, invalid names of interfaces, overlapping subnets,
/// and chosen addresses that no container can have. Addresses in CNI networks are left to their plugins.
///
/// # Errors
/// The reason, for users.
pub fn check(interfaces: &[WantedInterface], existing: &Networks) -> Result<(), InvalidInput> {
    if interfaces.len() > MAX_INTERFACES {
        return Err(format!(
            "{} networks exceed the limit of {MAX_INTERFACES} per container",
            interfaces.len()
        )
        .into());
    }
    check_interfaces(&interface_names(interfaces))?;

    let mut joined: Vec<(&str, Option<Subnet>)> = Vec::new();
    for interface in interfaces {
        let name = interface.network.as_str();
        let network = existing.networks.iter().find(|network| network.name == name);
        if network.is_none() && !existing.cni.contains(&interface.network) {
            return Err(unknown(name, existing).into());
        }
        if joined.iter().any(|(other, _)| *other == name) {
            return Err(format!("a container can have only one interface in network '{name}'").into());
        }

        let subnet = network.map(|network| network.subnet.parse::<Subnet>()).transpose()?;
        let overlaps = |other: &Option<Subnet>| subnet.zip(*other).is_some_and(|(a, b)| a.overlaps(b));
        if let Some((other, _)) = joined.iter().find(|(_, other)| overlaps(other)) {
            return Err(format!(
                "the subnets of networks '{other}' and '{name}' overlap, so one container can't be in both"
            )
            .into());
        }

        if let (Some(network), Some(subnet), Some(address)) = (network, subnet, &interface.address) {
            check_address(address, network, subnet)?;
        }
        joined.push((name, subnet));
    }
    Ok(())
}

/// Checks that the interface names are valid in Linux and distinct.
fn check_interfaces(names: &[String]) -> Result<(), String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    for (index, name) in names.iter().enumerate() {
        let shown = name.escape_default();
        if name.is_empty() {
            return Err(format!("the label {INTERFACE_NAME} is empty; give a name such as eth0"));
        }
        if name.len() > MAX_INTERFACE_NAME {
            return Err(format!(
                "the interface name '{shown}' has {} bytes; Linux allows {MAX_INTERFACE_NAME}",
                name.len()
            ));
        }
        if !name.chars().all(is_allowed) || RESERVED_INTERFACES.contains(&name.as_str()) {
            return Err(format!("'{shown}' is not a valid interface name; choose one such as eth0"));
        }
        if names.iter().take(index).any(|other| other == name) {
            return Err(format!(
                "two interfaces have the name '{shown}'; unnamed interfaces default to eth0, eth1 ..."
            ));
        }
    }
    Ok(())
}

/// Checks that a container of the network can have an address.
fn check_address(text: &str, network: &OverlayNetwork, subnet: Subnet) -> Result<(), String> {
    let name = &network.name;
    let address: Ipv4Addr = text.parse().map_err(|_| {
        format!(
            "'{}' is not a valid IPv4 address; choose one in network '{name}' ({subnet})",
            text.escape_default()
        )
    })?;
    if !subnet.contains(address) {
        return Err(format!("{address} is not in the subnet {subnet} of network '{name}'"));
    }
    let purpose = match address {
        _ if network.gateway == address.to_string() => "gateway",
        _ if address < subnet.first() => "network",
        _ if address > subnet.last() => "broadcast",
        _ => return Ok(()),
    };
    Err(format!("{address} is the {purpose} address of network '{name}'; choose another one"))
}

/// Explains that a network doesn't exist, and lists those that do.
fn unknown(name: &str, existing: &Networks) -> String {
    if name.is_empty() {
        return "docker.network USER needs the name of a network in network_infos".to_owned();
    }
    if name == BUILT_IN_NETWORK {
        return format!("a container in '{name}', the bridge network, can't join other networks");
    }
    let names = existing.networks.iter().map(|network| &network.name).chain(&existing.cni);
    let listed: Vec<&str> = names.clone().take(MAX_LISTED).map(String::as_str).collect();
    let existing_text = match names.count() {
        0 => "none exists yet".to_owned(),
        count if count > listed.len() => {
            format!("there are {} and {} more", listed.join(", "), count - listed.len())
        }
        _ => format!("existing ones: {}", listed.join(", ")),
    };
    let shown = name.escape_default();
    match check_name(name) {
        Ok(()) => format!(
            "unknown network '{shown}' ({existing_text}); `tepui network create {shown} --subnet=CIDR` creates it"
        ),
        Err(_) => format!("unknown network '{shown}' ({existing_text})"),
    }
}

#[cfg(test)]
mod tests;
