//! Makes the configurations that plugins read from standard input. Does no I/O.

use serde_json::{Map, Value, json};
use wire::v1;

use super::config::NetworkConfig;
use crate::ports::PortMapping;

/// Capabilities of plugins, with the arguments that the CNI conventions define.
const PORT_MAPPINGS: &str = "portMappings";
const IPS: &str = "ips";

/// The configurations of all plugins of a network for one interface, without the result of the plugin before.
///
/// Mesos: they contain the task's `NetworkInfo` in `args`.
pub(super) fn requests(
    network: &NetworkConfig,
    version: Option<&str>,
    info: &v1::NetworkInfo,
    ports: &[PortMapping],
) -> Vec<Value> {
    let info_json: Value = serde_json::from_slice(&wire::json::to_vec(info)).unwrap_or_default();
    let addresses = chosen_addresses(info);
    let mappings = ports.iter().map(|port| {
        json!({"hostPort": port.host_port, "containerPort": port.container_port, "protocol": port.protocol.as_str()})
    });
    let capability_args: [(&str, Value); 2] = [(PORT_MAPPINGS, mappings.collect()), (IPS, json!(addresses))];

    let mut requests = Vec::new();
    for plugin in &network.plugins {
        let mut request = base(network, version, plugin);

        // A plugin gets only the non-empty arguments for which it declares the capability.
        let mut runtime_config = Map::new();
        for (name, value) in &capability_args {
            if *value != json!([]) && has_capability(plugin, name) {
                runtime_config.insert((*name).to_owned(), value.clone());
            }
        }
        if !runtime_config.is_empty() {
            request["runtimeConfig"] = Value::Object(runtime_config);
        }

        let args = as_object(&mut request["args"]);
        args["org.apache.mesos"] = json!({"network_info": info_json});
        // The older way to choose an address, which `host-local` and others understand without a capability.
        if !addresses.is_empty() && !any_has_capability(network, IPS) {
            as_object(&mut args["cni"])[IPS] = json!(addresses);
        }
        requests.push(request);
    }
    requests
}

/// The part of a plugin's configuration that all commands have.
pub(super) fn base(network: &NetworkConfig, version: Option<&str>, plugin: &Value) -> Value {
    let mut request = plugin.clone();
    request["name"] = json!(network.name);
    if let Some(version) = version {
        request["cniVersion"] = json!(version);
    }
    if let Some(keys) = request.as_object_mut() {
        // `capabilities` is meant for the container runtime, not for the plugin.
        keys.remove("capabilities");
    }
    request
}

/// Whether the plugins map ports themselves.
pub(super) fn maps_ports(network: &NetworkConfig) -> bool {
    any_has_capability(network, PORT_MAPPINGS)
}

/// The addresses that the task asks for.
pub(super) fn chosen_addresses(info: &v1::NetworkInfo) -> Vec<&str> {
    let addresses = info.ip_addresses.iter().filter_map(|address| address.ip_address.as_deref());
    addresses.map(str::trim).filter(|address| !address.is_empty()).collect()
}

fn any_has_capability(network: &NetworkConfig, name: &str) -> bool {
    network.plugins.iter().any(|plugin| has_capability(plugin, name))
}

fn has_capability(plugin: &Value, name: &str) -> bool {
    plugin["capabilities"][name] == true
}

/// Replaces any other value by an empty object.
fn as_object(value: &mut Value) -> &mut Value {
    if !value.is_object() {
        *value = json!({});
    }
    value
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use wire::v1::network_info::IpAddress;

    use super::*;
    use crate::ports::Protocol;

    fn network(plugins: Value) -> NetworkConfig {
        let Value::Array(plugins) = plugins else { panic!("{plugins}") };
        NetworkConfig {
            name: "web".to_owned(),
            file: PathBuf::new(),
            versions: Vec::new(),
            is_gc_disabled: false,
            plugins,
        }
    }

    fn info(address: Option<&str>) -> v1::NetworkInfo {
        let address = IpAddress { ip_address: address.map(str::to_owned), ..Default::default() };
        v1::NetworkInfo { name: Some("web".to_owned()), ip_addresses: vec![address], ..Default::default() }
    }

    const PORT: PortMapping = PortMapping { protocol: Protocol::Udp, host_port: 31_000, container_port: 53 };

    #[test]
    fn plugins_get_runtime_config_for_their_capabilities() {
        let plugins = json!([
            {"type": "bridge", "name": "other", "cniVersion": "0.1.0",
                "capabilities": {"ips": true, "portMappings": false}},
            {"type": "portmap", "capabilities": {"portMappings": true}},
            {"type": "tuning"},
        ]);
        let network = network(plugins);
        let found = requests(&network, Some("0.4.0"), &info(Some("10.0.0.7")), &[PORT]);
        assert!(maps_ports(&network));
        for request in &found {
            assert_eq!((&request["name"], &request["cniVersion"]), (&json!("web"), &json!("0.4.0")));
            let message = &request["args"]["org.apache.mesos"]["network_info"];
            assert_eq!(
                (&message["name"], &message["ip_addresses"][0]["ip_address"]),
                (&json!("web"), &json!("10.0.0.7"))
            );
            assert_eq!(request["args"]["cni"], Value::Null);
            assert_eq!(request.get("capabilities"), None);
        }
        assert_eq!(found[0]["runtimeConfig"], json!({"ips": ["10.0.0.7"]}));
        let ports = json!({"portMappings": [{"hostPort": 31_000, "containerPort": 53, "protocol": "udp"}]});
        assert_eq!(found[1]["runtimeConfig"], ports);
        assert_eq!(found[2].get("runtimeConfig"), None);
    }

    #[test]
    fn static_address_is_passed_as_an_argument_without_capabilities() {
        let network = network(json!([{"type": "bridge", "args": {"cni": {"labels": []}, "mine": 1}}]));
        let found = requests(&network, None, &info(Some(" 10.0.0.7 ")), &[PORT]);
        let args = &found[0]["args"];
        assert_eq!((&args["cni"], &args["mine"]), (&json!({"labels": [], "ips": ["10.0.0.7"]}), &json!(1)));
        assert_eq!((found[0].get("cniVersion"), found[0].get("runtimeConfig")), (None, None));
        assert!(!maps_ports(&network));
        // Marathon sends an entry without an address.
        for none in [info(None), info(Some("")), v1::NetworkInfo::default()] {
            assert_eq!(requests(&network, None, &none, &[])[0]["args"]["cni"], json!({"labels": []}));
        }
    }
}
