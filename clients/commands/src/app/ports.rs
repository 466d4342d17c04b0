//! `--ports` of app commands: host ports, or mappings of host ports to container ports. `--network`: the networks that
//! have the container ports.

use api::definition::{AppDefinition, Field, Network, Port};
use client::Marathon;
use model::flags::{BadFlag, invalid_flag};

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Ports {
    /// Host ports; 0 means any.
    Host(Vec<u16>),
    /// Pairs of a host port and the container port that it leads to.
    Mapped(Vec<(u16, u16)>),
}

impl Ports {
    pub fn parse(text: &str) -> Result<Ports, BadFlag> {
        let port = |text: &str| text.trim().parse::<u16>().ok();
        let pair = |item: &&str| {
            item.split_once(':').and_then(|(host, container_port)| Some((port(host)?, port(container_port)?)))
        };
        let items: Vec<&str> = text.split(',').map(str::trim).filter(|item| !item.is_empty()).collect();
        let parsed = if text.contains(':') {
            items.iter().map(pair).collect::<Option<_>>().map(Ports::Mapped)
        } else {
            items.iter().map(|item| port(item)).collect::<Option<_>>().map(Ports::Host)
        };
        let expected = "expected ports such as 8080 or 8080,0, or pairs such as 8080:80";
        parsed.ok_or_else(|| invalid_flag("ports", text, expected))
    }

    /// Writes the ports into a definition, and removes ports and networks in older and newer formats. An app in overlay
    /// networks stays there if its ports are mapped. `current` is the app as it is.
    pub fn apply(&self, definition: &mut AppDefinition, current: &AppDefinition) {
        let network_names = definition.networks.or(&current.networks).names();
        definition.clear_host_ports();
        definition.ports.clear();
        definition.ip_address.clear();
        if definition.container.or(&current.container).is_set() {
            definition.container.edit_from(&current.container).port_mappings.clear();
        }
        if let Some(docker) = definition.docker_mut() {
            docker.network.clear();
            docker.port_mappings.clear();
        }

        match self {
            Ports::Host(ports) => {
                definition.port_definitions = ports
                    .iter()
                    .map(|port| Port { protocol: "tcp".into(), ..Port::on_host(*port) })
                    .collect();
                definition.require_ports = ports.iter().any(|port| *port > 0).into();
                definition.set_networks(vec![Network::host()]);
            }
            Ports::Mapped(ports) => {
                let container = definition.container.edit();
                if !container.docker.is_set() {
                    container.kind = "MESOS".into();
                }
                container.port_mappings = ports
                    .iter()
                    .map(|(host, inside)| Port::mapped(Some(*host), *inside, &network_names))
                    .collect();
                if network_names.is_empty() {
                    definition.set_networks(vec![Network::bridge()]);
                }
            }
        }
    }
}

/// The host or bridge network that `--ports` or `--expose` wrote into a definition without being asked for it.
#[derive(Debug)]
pub struct ImpliedNetwork {
    /// The networks that the definition had before.
    pub named: Field<Vec<Network>>,
}

impl ImpliedNetwork {
    /// Removes the implied network if the app's workload policy sets a network, so that Marathon applies the policy's.
    pub async fn defer_to_policy(
        self,
        marathon: &Marathon,
        definition: &mut AppDefinition,
        id: &str,
    ) -> client::Result<()> {
        if marathon.has_policy_network(id).await? {
            definition.networks = self.named;
        }
        Ok(())
    }
}

/// Parses the comma-separated value of `--network`. Any name but `host` and `bridge` is an overlay network.
pub fn networks(text: &str) -> Vec<Network> {
    let names = text.split(',').map(str::trim).filter(|name| !name.is_empty());
    let network = |name: &str| match name {
        "host" => Network::host(),
        "bridge" => Network::bridge(),
        name => Network::overlay(name),
    };
    names.map(network).collect()
}

/// Whether a container in these networks has ports of its own.
pub fn are_own(networks: &[Network]) -> bool {
    !networks.first().is_some_and(Network::is_host)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn applied(text: &str, definition: Value) -> Value {
        let mut definition = AppDefinition::from_json(&definition);
        Ports::parse(text).unwrap().apply(&mut definition, &AppDefinition::from_json(&Value::Null));
        definition.to_json()
    }

    #[test]
    fn host_ports_become_port_definitions() {
        let definitions = json!([{"port": 8080, "protocol": "tcp"}, {"port": 0, "protocol": "tcp"}]);
        assert_eq!(
            applied("8080, 0", json!({"ports": [1]})),
            json!({"portDefinitions": definitions, "requirePorts": true, "networks": [{"mode": "host"}]})
        );
        assert_eq!(
            applied("", json!({})),
            json!({"portDefinitions": [], "requirePorts": false, "networks": [{"mode": "host"}]})
        );
    }

    #[test]
    fn mapped_ports_select_bridge_networking() {
        let docker = json!({"image": "web", "network": "HOST"});
        let mappings = json!([{"hostPort": 8080, "containerPort": 80}]);
        assert_eq!(
            applied("8080:80", json!({"container": {"docker": docker}})),
            json!({
                "container": {"docker": {"image": "web"}, "portMappings": mappings},
                "networks": [{"mode": "container/bridge"}],
            })
        );
        assert_eq!(
            applied("8080:80", json!({}))["container"],
            json!({"type": "MESOS", "portMappings": mappings})
        );
    }

    #[test]
    fn port_mappings_apply_to_overlay_networks() {
        let mut definition = AppDefinition::from_json(&json!({"ipAddress": {}}));
        definition.set_networks(networks("a, b"));
        let both = json!([{"mode": "container", "name": "a"}, {"mode": "container", "name": "b"}]);
        assert_eq!(definition.to_json(), json!({"networks": both}));
        let changed = applied("0:80", definition.to_json());
        assert_eq!(changed["networks"], both);
        assert_eq!(changed["container"]["portMappings"][0]["networkNames"], json!(["a"]));
        let current = json!({"networks": [{"mode": "container", "name": "a"}]});
        let mut change = AppDefinition::default();
        Ports::parse("0:80").unwrap().apply(&mut change, &AppDefinition::from_json(&current));
        let mapping = json!({"hostPort": 0, "containerPort": 80});
        let container = json!({"type": "MESOS", "portMappings": [mapping]});
        assert_eq!(change.to_json(), json!({"container": container}));
        assert!(are_own(&networks("bridge")) && !are_own(&networks("host")));
    }

    #[test]
    fn invalid_port_values_are_rejected() {
        for wrong in ["x", "70000", "80:x", "80:80,81", "80-81"] {
            assert!(Ports::parse(wrong).unwrap_err().to_string().contains("--ports"), "{wrong}");
        }
    }
}
