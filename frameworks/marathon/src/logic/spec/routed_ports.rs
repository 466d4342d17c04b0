//! The TCP ports of an app to which clients are sent: by the ingress, as a published or mapped port, or behind a VIP.
//!
//! An update may move a route to another port, and a port to another host name. So each port has several keys, and is the
//! successor of any port of an earlier definition that shares one. Keys are stored while an update runs.

use std::collections::{BTreeMap, BTreeSet};

use model::services::PUBLISH_LABEL;
use model::virtual_addresses;
use routing::labels;

use super::Spec;

/// Most combinations of host name and path of one route that become keys.
const MAX_ROUTE_KEYS: usize = 16;
/// This many consecutive ports are a range. Servers open those only at times, as FTP does for each transfer.
const MIN_RANGE: usize = 3;
/// The key of an app's only routed port.
const ONLY_PORT: &str = "only";

/// The keys of each routed port, by its number in the instance's own network.
pub(crate) type RoutedPorts = BTreeMap<u16, BTreeSet<String>>;

/// A port definition or mapping of an instance.
struct Port<'a> {
    /// The number in the instance's own network.
    number: u16,
    /// The definition leaves that number open, so it differs between instances.
    is_dynamic: bool,
    is_tcp: bool,
    /// The host port that the definition requests for its clients; 0 for any.
    requested: Option<u16>,
    labels: &'a BTreeMap<String, String>,
}

impl Spec {
    /// The routed ports of an instance with these host ports. Pods have none, since their tasks have no readiness gate.
    pub(crate) fn routed_ports(&self, host_ports: &[u16]) -> RoutedPorts {
        let mut routed = RoutedPorts::new();
        if self.is_pod() {
            return routed;
        }

        let ports = self.instance_ports(host_ports);
        let mut add = |number: u16, keys: Vec<String>| {
            let index = ports.iter().position(|port| port.is_dynamic && port.number == number);
            let port_key = index.map_or_else(|| format!("port {number}"), |index| format!("index {index}"));
            if number > 0 {
                routed.entry(number).or_default().extend(keys.into_iter().chain([port_key]));
            }
        };

        let gateway_ports = self.gateway_ports(0, host_ports);
        let exposures = labels::read(&self.labels_with_service_ports(), "*");
        for route in &exposures.http {
            let Some(number) = gateway_ports.listening_port(&route.port) else { continue };
            let keys = route
                .hosts
                .iter()
                .flat_map(|host| route.paths.iter().map(move |path| format!("http {host} {}", path.text())));
            add(number, keys.take(MAX_ROUTE_KEYS).collect());
        }
        for route in &exposures.tcp {
            let Some(number) = gateway_ports.listening_port(&route.port) else { continue };
            add(number, vec![format!("tcp {}", route.listen)]);
        }

        let numbers: BTreeSet<u16> =
            ports.iter().filter(|port| !port.is_dynamic).map(|port| port.number).collect();
        for port in &ports {
            let is_address = |key: &str| key == PUBLISH_LABEL || virtual_addresses::is_label(key);
            let addresses = port.labels.iter().filter(|(key, _)| is_address(key));
            let mut keys: Vec<String> = addresses.map(|(_, address)| format!("address {address}")).collect();
            if let Some(number @ 1..) = port.requested {
                keys.push(format!("host port {number}"));
            }

            let has_clients = port.requested.is_some() || !keys.is_empty();
            if port.is_tcp && has_clients && !is_in_range(&numbers, port.number) {
                add(port.number, keys);
            }
        }

        if routed.len() == 1 {
            routed.values_mut().for_each(|keys| keys.extend([ONLY_PORT.to_owned()]));
        }
        routed
    }

    fn instance_ports(&self, host_ports: &[u16]) -> Vec<Port<'_>> {
        let host_port = |index: usize| host_ports.get(index).copied().unwrap_or_default();
        let definitions =
            self.port_definitions.iter().flatten().enumerate().map(|(index, definition)| Port {
                number: host_port(index),
                is_tcp: definition.protocol.contains("tcp"),
                is_dynamic: !self.require_ports || definition.port == 0,
                requested: self.require_ports.then_some(definition.port),
                labels: &definition.labels,
            });
        let mappings = self.port_mappings().iter().enumerate().map(|(index, mapping)| Port {
            number: if mapping.container_port > 0 { mapping.container_port } else { host_port(index) },
            is_tcp: mapping.protocol.contains("tcp"),
            is_dynamic: mapping.container_port == 0,
            requested: mapping.host_port,
            labels: &mapping.labels,
        });
        definitions.chain(mappings).collect()
    }
}

/// Whether a port is one of [`MIN_RANGE`] or more consecutive ones.
fn is_in_range(numbers: &BTreeSet<u16>, port: u16) -> bool {
    let below = (0..port).rev().take(MIN_RANGE).take_while(|number| numbers.contains(number));
    let from_port = (port..=u16::MAX).take(MIN_RANGE).take_while(|number| numbers.contains(number));
    below.count() + from_port.count() >= MIN_RANGE
}
