//! `--ports` of app commands: host ports, or mappings of host ports to container ports. `--network`: the networks that
//! have the container ports.

use client::Marathon;
use model::flags::{BadFlag, invalid_flag};
use serde_json::{Map, Value, json};

use super::definition::object;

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
        let pair =
            |item: &&str| item.split_once(':').and_then(|(host, inside)| Some((port(host)?, port(inside)?)));
        let items: Vec<&str> = text.split(',').map(str::trim).filter(|item| !item.is_empty()).collect();
        let read = if text.contains(':') {
            items.iter().map(pair).collect::<Option<_>>().map(Ports::Mapped)
        } else {
            items.iter().map(|item| port(item)).collect::<Option<_>>().map(Ports::Host)
        };
        let expected = "expected ports such as 8080 or 8080,0, or pairs such as 8080:80";
        read.ok_or_else(|| invalid_flag("ports", text, expected))
    }

    /// Writes the ports into a definition, and removes ports and networks in older and newer formats. An app in overlay
    /// networks stays there if its ports are mapped. `current` is the app as it is.
    pub fn apply(&self, definition: &mut Map<String, Value>, current: &Value) {
        let named = named_networks(definition, current);
        for name in ["ports", "portDefinitions", "requirePorts", "ipAddress"] {
            definition.remove(name);
        }
        let has_container = current.get("container").is_some_and(Value::is_object);
        if definition.contains_key("container") || has_container {
            let container = object(definition, current, "container");
            container.remove("portMappings");
            if let Some(docker) = container.get_mut("docker").and_then(Value::as_object_mut) {
                docker.remove("network");
                docker.remove("portMappings");
            }
        }
        let mode = match self {
            Ports::Host(ports) => {
                let definitions = ports.iter().map(|port| json!({"port": port, "protocol": "tcp"}));
                definition.insert("portDefinitions".to_owned(), definitions.collect());
                let is_fixed = ports.iter().any(|port| *port > 0);
                definition.insert("requirePorts".to_owned(), json!(is_fixed));
                "host"
            }
            Ports::Mapped(ports) => {
                let container = object(definition, current, "container");
                if !container.contains_key("docker") {
                    container.insert("type".to_owned(), json!("MESOS"));
                }
                let mappings = ports.iter().map(|(host, inside)| {
                    let mut mapping = json!({"hostPort": host, "containerPort": inside});
                    // Marathon: where there are several networks, the mapping names one of them.
                    if let [first, _, ..] = &named[..] {
                        mapping["networkNames"] = json!([first]);
                    }
                    mapping
                });
                container.insert("portMappings".to_owned(), mappings.collect());
                if !named.is_empty() {
                    return;
                }
                "container/bridge"
            }
        };
        definition.insert("networks".to_owned(), json!([{"mode": mode}]));
    }
}

/// The host or bridge network that `--ports` or `--expose` wrote into a definition without being asked for it.
#[derive(Debug)]
pub struct ImpliedNetwork {
    /// The networks that the definition had before.
    pub named: Option<Value>,
}

impl ImpliedNetwork {
    /// Takes the network out again if the app's workload policy has one, which Marathon then gives it.
    pub async fn defer_to_policy(self, marathon: &Marathon, definition: &mut Map<String, Value>, id: &str) {
        // The request that follows reports a failure.
        if marathon.has_policy_network(id).await {
            definition.remove("networks");
            definition.extend(self.named.map(|named| ("networks".to_owned(), named)));
        }
    }
}

pub fn networks(text: &str) -> Value {
    let names = text.split(',').map(str::trim).filter(|name| !name.is_empty());
    let network = |name: &str| match name {
        "host" => json!({"mode": "host"}),
        "bridge" => json!({"mode": "container/bridge"}),
        name => json!({"mode": "container", "name": name}),
    };
    names.map(network).collect()
}

/// Whether a container in these networks has ports of its own.
pub fn are_own(networks: &Value) -> bool {
    networks[0]["mode"] != "host"
}

/// Writes the networks into a definition, and removes those in older formats.
pub fn join(definition: &mut Map<String, Value>, networks: &Value) {
    definition.remove("ipAddress");
    let docker = definition.get_mut("container").and_then(|container| container.get_mut("docker"));
    if let Some(docker) = docker.and_then(Value::as_object_mut) {
        docker.remove("network");
    }
    definition.insert("networks".to_owned(), networks.clone());
}

/// Names of an app's networks. The host and bridge networks have none.
fn named_networks(definition: &Map<String, Value>, current: &Value) -> Vec<String> {
    let networks = definition.get("networks").or_else(|| current.get("networks"));
    let networks = networks.and_then(Value::as_array).into_iter().flatten();
    networks.filter_map(|network| Some(network.get("name")?.as_str()?.to_owned())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn applied(text: &str, definition: Value) -> Value {
        let Value::Object(mut definition) = definition else { panic!("{definition}") };
        Ports::parse(text).unwrap().apply(&mut definition, &Value::Null);
        Value::Object(definition)
    }

    #[test]
    fn ports_of_the_host() {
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
    fn mapped_ports() {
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
    fn mapped_ports_lead_to_named_networks() {
        let mut definition = Map::from_iter([("ipAddress".to_owned(), json!({}))]);
        join(&mut definition, &networks("a, b"));
        let both = json!([{"mode": "container", "name": "a"}, {"mode": "container", "name": "b"}]);
        assert_eq!(Value::Object(definition.clone()), json!({"networks": both}));
        let changed = applied("0:80", Value::Object(definition));
        assert_eq!(changed["networks"], both);
        assert_eq!(changed["container"]["portMappings"][0]["networkNames"], json!(["a"]));
        let current = json!({"networks": [{"mode": "container", "name": "a"}]});
        let mut change = Map::new();
        Ports::parse("0:80").unwrap().apply(&mut change, &current);
        let mapping = json!({"hostPort": 0, "containerPort": 80});
        let container = json!({"type": "MESOS", "portMappings": [mapping]});
        assert_eq!(Value::Object(change), json!({"container": container}));
        assert!(are_own(&networks("bridge")) && !are_own(&networks("host")));
    }

    #[test]
    fn other_texts_are_refused() {
        for wrong in ["x", "70000", "80:x", "80:80,81", "80-81"] {
            assert!(Ports::parse(wrong).unwrap_err().to_string().contains("--ports"), "{wrong}");
        }
    }
}
