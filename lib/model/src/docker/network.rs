//! Resolves the network of a container of type DOCKER.
//!
//! A task can name its network in `docker.network`, `network_infos` and the parameter `network`, and these may
//! contradict each other. The master rewrites them once, before it checks the launch. So policies, VIPs and agents of
//! any version all see the same network.

use wire::v1;
use wire::v1::container_info::docker_info::Network;
use wire::v1::container_info::{DockerInfo, Type};
use wire::v1::network_info::IpAddress;

use super::{ParameterError, Parameters, option_name};
use crate::networks::BUILT_IN_NETWORK;

/// Error: the network settings of a container are invalid.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NetworkError {
    /// The parameter `network` or `ip` is invalid.
    #[error("The task's docker.parameters can't be used: {0}")]
    Parameter(#[from] ParameterError),
    /// Mesos' message.
    #[error("Port mappings are only supported for bridge and user-defined networks")]
    PortMappings,
    /// `ip` is given on the host's network or the bridge.
    #[error("The Docker parameter 'ip' needs an overlay or CNI network")]
    AddressWithoutNetwork,
}

/// Makes `docker.network` and `network_infos` agree, and moves the parameters `network` and `ip` into them. `network_exists`
/// tells whether there is an overlay or CNI network with a name: such a network hides Docker's built-in one.
///
/// # Errors
/// The settings don't fit the network.
pub fn resolve_network(
    container: &mut v1::ContainerInfo,
    network_exists: impl Fn(&str) -> bool,
) -> Result<(), NetworkError> {
    if container.r#type() != Type::Docker {
        return Ok(());
    }
    let Some(docker) = &mut container.docker else { return Ok(()) };
    let network_options = take_network_options(docker)?;

    let infos = &mut container.network_infos;
    if let Some(name) = network_options.network {
        docker.set_network(Network::User);
        let first = infos.drain(..).next().unwrap_or_default();
        infos.push(v1::NetworkInfo { name: Some(name), ..first });
    }

    // Mesos uses a network's name only in mode USER. Here the name also applies if no mode is set.
    let uses_names = docker.network.is_none() || docker.network() == Network::User;
    if uses_names
        && let [only] = infos.as_slice()
        && let Some(mode) = built_in(only.name())
        && !network_exists(only.name())
    {
        docker.set_network(mode);
    }

    // Remove the network names that the mode doesn't use. `None` means that no mode is set.
    match docker.network.map(|_| docker.network()) {
        None | Some(Network::User) => {}
        Some(Network::Bridge) => {
            for info in infos.iter_mut().filter(|info| info.name() != BUILT_IN_NETWORK) {
                info.name = None;
            }
        }
        Some(Network::Host | Network::None) if docker.port_mappings.is_empty() => infos.clear(),
        Some(Network::Host | Network::None) => return Err(NetworkError::PortMappings),
    }

    if let Some(address) = network_options.ip {
        let named_network = infos.iter_mut().find(|info| !matches!(info.name(), "" | BUILT_IN_NETWORK));
        named_network.ok_or(NetworkError::AddressWithoutNetwork)?.ip_addresses =
            vec![IpAddress { protocol: None, ip_address: Some(address.to_string()) }];
    }
    Ok(())
}

/// Removes the parameters `network` and `ip`, and returns them parsed.
fn take_network_options(docker: &mut DockerInfo) -> Result<Parameters, NetworkError> {
    let is_for_master =
        |parameter: &v1::Parameter| matches!(option_name(&parameter.key).as_str(), "network" | "net" | "ip");
    let mut network_options = Parameters::default();
    for parameter in docker.parameters.iter().filter(|parameter| is_for_master(parameter)) {
        network_options.add(&parameter.key, &parameter.value)?;
    }
    docker.parameters.retain(|parameter| !is_for_master(parameter));
    Ok(network_options)
}

/// Docker's built-in network with this name.
pub fn built_in(name: &str) -> Option<Network> {
    match name {
        "host" => Some(Network::Host),
        "bridge" | "default" => Some(Network::Bridge),
        "none" => Some(Network::None),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// The mode, then the names and addresses of the networks.
    fn resolved(mut docker: Value, name: &str, existing: &str) -> Result<String, NetworkError> {
        docker["image"] = json!("busybox");
        let container = json!({"type": "DOCKER", "docker": docker, "network_infos": [{"name": name}]});
        let mut container: v1::ContainerInfo =
            wire::json::from_slice(container.to_string().as_bytes()).unwrap();
        resolve_network(&mut container, |name| name == existing)?;
        let docker = container.docker.unwrap();
        assert!(docker.parameters.is_empty());
        let mut words = vec![docker.network.map_or("unset", |_| docker.network().as_str_name())];
        for info in &container.network_infos {
            words.extend(info.name.as_deref());
            words.extend(info.ip_addresses.iter().map(IpAddress::ip_address));
        }
        Ok(words.join(" "))
    }

    #[test]
    fn explicit_network_mode_overrides_network_names() {
        for (mode, name, existing, expected) in [
            (json!("NONE"), "web", "web", "NONE"),
            (json!("HOST"), "default", "", "HOST"),
            (json!("BRIDGE"), "web", "web", "BRIDGE"),
            (json!("BRIDGE"), "mesos-bridge", "", "BRIDGE mesos-bridge"),
            (json!("USER"), "web", "web", "USER web"),
            (json!("USER"), "default", "", "BRIDGE"),
            (json!("USER"), "default", "default", "USER default"),
            (json!("USER"), "host", "", "HOST"),
            (Value::Null, "web", "web", "unset web"),
        ] {
            assert_eq!(resolved(json!({"network": mode}), name, existing).unwrap(), expected);
        }
        let mapped = json!({"network": "NONE", "port_mappings": [{"host_port": 1, "container_port": 1}]});
        assert_eq!(resolved(mapped, "web", "web"), Err(NetworkError::PortMappings));
    }

    #[test]
    fn docker_parameters_override_the_network_mode() {
        let with = |network: &str| {
            let parameters = json!([{"key": "--net", "value": network}, {"key": "ip", "value": "10.0.0.5"}]);
            resolved(json!({"network": "HOST", "parameters": parameters}), "default", "web")
        };
        assert_eq!(with("web").unwrap(), "USER web 10.0.0.5");
        assert_eq!(with("bridge"), Err(NetworkError::AddressWithoutNetwork));
    }
}
