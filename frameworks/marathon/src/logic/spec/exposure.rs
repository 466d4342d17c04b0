//! Ports that are exposed through a VIP or the ingress gateway, as configured by labels of the app or the port.
//!
//! Both route to a host port, and only to instances whose task status is healthy. So an exposed port gets a host port
//! even if the definition requests none, and the agent runs the app's first health check.

use std::collections::{BTreeMap, BTreeSet};

use model::services::{PUBLISH_LABEL, STACK_LABEL, searches_stack};
use model::virtual_addresses;
use routing::default_route::DefaultRoutes;
use routing::labels::{self, Exposures, PortChoice, TaskPort, TaskPorts};
use serde::{Deserialize, Serialize};

use super::{HealthCheck, Spec};

/// The service ports of an app that Marathon has chosen. All values are equal, since a definition is the same one
/// whether or not it repeats these numbers.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct AssignedPorts(pub(crate) BTreeSet<u16>);

impl AssignedPorts {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl PartialEq for AssignedPorts {
    fn eq(&self, _: &AssignedPorts) -> bool {
        true
    }
}

impl Eq for AssignedPorts {}

impl Spec {
    /// Whether the app is a Compose service with a service address or a published port.
    pub(crate) fn is_balanced_service(&self) -> bool {
        let Some(stack) = self.labels.get(STACK_LABEL) else { return false };
        let mut parameters = self
            .container
            .iter()
            .flat_map(|container| &container.docker)
            .flat_map(|docker| &docker.parameters);
        parameters.any(|parameter| searches_stack(stack, &parameter.key, &parameter.value))
            || self.port_mappings().iter().any(|mapping| mapping.labels.contains_key(PUBLISH_LABEL))
    }

    /// Whether any gateway proxies HTTP requests to the app.
    pub(crate) fn has_http_route(&self) -> bool {
        let is_routed = || !labels::read(&self.labels, "*").http.is_empty();
        !self.is_pod() && (is_routed() || routing::default_route::is_requested(&self.labels))
    }

    /// Whether a VIP or the gateway leads to a port of the app.
    pub(crate) fn is_exposed(&self) -> bool {
        let definitions = self.port_definitions.iter().flatten().map(|definition| &definition.labels);
        let ports = definitions.chain(self.port_mappings().iter().map(|mapping| &mapping.labels));
        ports.enumerate().any(|(index, port)| exposes(&self.labels, port, index))
    }

    /// The TCP ports on which an instance with these host ports should listen, in its own network. Marathon gives each
    /// app a port by default, so a port counts only if it is fixed or exposed.
    pub(crate) fn served_ports(&self, host_ports: &[u16]) -> Vec<u16> {
        // On the host's network, the gateway uses a port in Traefik's labels instead of the allocated ones.
        let routes = labels::read(&self.labels, "").http.into_iter();
        let fixed = routes.filter_map(|route| match route.port {
            PortChoice::Number(number) if self.is_on_host_network() && !self.is_pod() => Some(number),
            _ => None,
        });
        let fixed: BTreeSet<u16> = fixed.collect();
        if !fixed.is_empty() {
            return fixed.into_iter().collect();
        }

        // Each port yields `None` if it isn't served, or else its number in the container, with 0 for "same as on the host".
        let definitions = self.port_definitions.iter().flatten().enumerate().map(|(index, definition)| {
            let is_served = (self.require_ports && definition.port > 0)
                || exposes(&self.labels, &definition.labels, index);
            (is_served && definition.protocol.contains("tcp")).then_some(0)
        });
        let mappings = self.port_mappings().iter().enumerate().map(|(index, mapping)| {
            let is_fixed = mapping.container_port > 0 || mapping.host_port.is_some_and(|port| port > 0);
            let is_served = is_fixed || exposes(&self.labels, &mapping.labels, index);
            (is_served && mapping.protocol.contains("tcp")).then_some(mapping.container_port)
        });
        let endpoints = self.pod.iter().flat_map(|pod| pod.endpoints()).map(|endpoint| {
            let is_tcp =
                endpoint.protocol.is_empty() || endpoint.protocol.iter().any(|protocol| protocol != "udp");
            is_tcp.then_some(endpoint.container_port.unwrap_or(0))
        });

        let candidates = definitions.chain(mappings).chain(endpoints).enumerate();
        // 0 stands for the host port.
        let numbers = candidates.filter_map(|(index, port)| match port? {
            0 => host_ports.get(index).copied().filter(|port| *port > 0),
            port => Some(port),
        });
        numbers.collect()
    }

    /// The ports of the app's task, or of the pod's container with this index, in an instance with these host ports.
    /// Without host ports, those that an agent would choose are 0.
    pub(crate) fn gateway_ports(&self, task: usize, host_ports: &[u16]) -> TaskPorts<'_> {
        let definitions = self.port_definitions.iter().flatten().map(|definition| TaskPort {
            name: definition.name.as_deref().unwrap_or_default(),
            ..TaskPort::default()
        });
        let mappings = self.port_mappings().iter().map(|mapping| TaskPort {
            name: mapping.name.as_deref().unwrap_or_default(),
            number: mapping.host_port.unwrap_or(0),
            container: Some(mapping.container_port),
        });
        let endpoints = self.pod.iter().flat_map(|pod| pod.endpoints()).map(|endpoint| TaskPort {
            name: &endpoint.name,
            number: endpoint.host_port.unwrap_or(0),
            container: if self.is_on_host_network() { None } else { endpoint.container_port },
        });

        let mut ports: Vec<TaskPort<'_>> = definitions.chain(mappings).chain(endpoints).collect();
        for (index, port) in ports.iter_mut().enumerate() {
            port.number = host_ports.get(index).copied().unwrap_or(port.number);
            // 0 stands for the host port.
            port.container = port.container.filter(|number| *number > 0);
        }

        if let Some(pod) = &self.pod {
            ports = ports.get(pod.endpoints_of(task)).unwrap_or_default().to_vec();
        }
        TaskPorts { ports, is_on_host_network: self.is_on_host_network() && !self.is_pod() }
    }

    /// The routes of the app's task, or of each container of a pod, at gateways of this group.
    pub(crate) fn gateway_routes(&self, group: &str) -> Vec<Exposures> {
        let mut all = Vec::new();
        for (index, task) in self.named_tasks().iter().enumerate() {
            let mut routes = labels::read(&task.labels, group);
            routes.close_missing_ports(&self.gateway_ports(index, &[]));
            all.push(routes);
        }
        all
    }

    /// The indexes of the ports to which only routes with a password or an allow list lead, at any gateway.
    pub(crate) fn restricted_ports(&self) -> BTreeSet<usize> {
        let mut restricted = BTreeSet::new();
        for (index, task) in self.named_tasks().iter().enumerate() {
            let first = self.pod.as_ref().map_or(0, |pod| pod.endpoints_of(index).start);
            let positions = labels::read(&task.labels, "*").restricted_ports(&self.gateway_ports(index, &[]));
            restricted.extend(positions.into_iter().map(|position| first + position));
        }
        &restricted - &self.default_route_ports()
    }

    /// Whether any route has a password or an allow list.
    pub(crate) fn has_restricted_route(&self) -> bool {
        self.named_tasks().iter().any(|task| labels::read(&task.labels, "*").controls_access())
    }

    /// The indexes of the ports to which default routes lead.
    pub(crate) fn default_route_ports(&self) -> BTreeSet<usize> {
        let mut indexes = BTreeSet::new();
        for (index, task) in self.tasks().enumerate() {
            let first = self.pod.as_ref().map_or(0, |pod| pod.endpoints_of(index).start);
            let routes = DefaultRoutes::read(task.map_or(&self.labels, |container| &container.labels));
            indexes.extend(routes.indexes.into_values().map(|position| first.saturating_add(position)));
        }
        indexes
    }

    /// The TCP ports on which an instance should listen for clients of the host ports that its definition asks for.
    pub(crate) fn published_ports(&self, host_ports: &[u16]) -> Vec<u16> {
        let definitions = self.port_definitions.iter().flatten().map(|_| true);
        let mappings = self.port_mappings().iter().map(|mapping| mapping.host_port.is_some());
        let endpoints =
            self.pod.iter().flat_map(|pod| pod.endpoints()).map(|endpoint| endpoint.host_port.is_some());
        let ports = (0..self.tasks().count()).flat_map(|task| self.gateway_ports(task, host_ports).ports);
        let served = self.served_ports(host_ports);
        let mut published = Vec::new();
        for (port, has_host_port) in ports.zip(definitions.chain(mappings).chain(endpoints)) {
            let number = port.container.unwrap_or(port.number);
            if has_host_port && served.contains(&number) {
                published.push(number);
            }
        }
        published
    }

    /// The index of the health check that is delegated from Marathon to the agent. Mesos: an agent runs only one health
    /// check per task.
    pub(crate) fn delegated_check(&self) -> Option<usize> {
        if !self.is_exposed() || self.health_checks.iter().any(|check| self.is_checked_by_agent(check)) {
            return None;
        }
        // Behind a bridge, a check's `port` is a host port, which has another number in the container.
        let is_possible = |check: &HealthCheck| check.port.is_none() || self.is_on_host_network();
        self.health_checks.iter().position(is_possible)
    }
}

/// Whether the labels of a task or of its port with this index expose the port.
pub(crate) fn exposes(
    task_labels: &BTreeMap<String, String>,
    port_labels: &BTreeMap<String, String>,
    index: usize,
) -> bool {
    port_labels.keys().any(|key| virtual_addresses::is_label(key) || key == PUBLISH_LABEL)
        || task_labels.keys().any(|key| names_port(key, index))
        || service_port(task_labels) == Some(index)
        || is_in_gateway_group(task_labels, index)
}

/// marathon-lb: `HAPROXY_{index}_GROUP` exposes its port. `HAPROXY_GROUP` exposes all ports, but once any port has a
/// `_VHOST` or `_PORT` label, only those with a `_MODE` label.
fn is_in_gateway_group(task_labels: &BTreeMap<String, String>, index: usize) -> bool {
    let has_port_label = |name: &str| task_labels.contains_key(&format!("HAPROXY_{index}_{name}"));
    let configures_a_port =
        |key: &String| key.starts_with("HAPROXY_") && (key.ends_with("_VHOST") || key.ends_with("_PORT"));
    if has_port_label("GROUP") {
        return true;
    }
    let is_selected = has_port_label("MODE") || !task_labels.keys().any(configures_a_port);
    task_labels.contains_key("HAPROXY_GROUP") && is_selected
}

/// DC/OS: the port behind `/service/NAME/` at the gateway, by its index.
fn service_port(task_labels: &BTreeMap<String, String>) -> Option<usize> {
    task_labels.get("DCOS_SERVICE_NAME")?;
    task_labels.get("DCOS_SERVICE_PORT_INDEX").map_or(Some(0), |index| index.trim().parse().ok())
}

/// Whether the key of a task's label names a port: `HAPROXY_0_VHOST` and `HAPROXY_0_PORT` as for marathon-lb, or
/// `vip_PORT0`, the old form of VIPs. A rule of traefik can mean any port.
fn names_port(key: &str, index: usize) -> bool {
    let is_index = |text: &str| text.parse::<usize>() == Ok(index);
    let gateway = key
        .strip_prefix("HAPROXY_")
        .and_then(|rest| ["_VHOST", "_PORT"].iter().find_map(|suffix| rest.strip_suffix(suffix)));
    let vip = key.split_at_checked(8).filter(|(prefix, _)| prefix.eq_ignore_ascii_case("vip_port"));
    let is_traefik_rule = key.starts_with("traefik.") && key.ends_with(".rule");
    gateway.or(vip.map(|(_, rest)| rest)).is_some_and(is_index) || is_traefik_rule
}

#[cfg(test)]
mod tests {
    use std::slice::from_ref;

    use super::*;
    use crate::logic::spec::{HealthProtocol, Network, NetworkMode, PortDefinition};

    fn labels(keys: &[&str]) -> BTreeMap<String, String> {
        keys.iter().map(|key| ((*key).to_owned(), "shop.example".to_owned())).collect()
    }

    #[test]
    fn labels_expose_ports() {
        for (task, port, expected) in [
            (&["team"][..], &["web"][..], [false, false]),
            (&["HAPROXY_0_MODE", "traefik.enable", "vip", "ünïcödé"], &["web"], [false, false]),
            (&["HAPROXY_1_VHOST"], &[], [false, true]),
            (&["HAPROXY_0_PORT"], &[], [true, false]),
            (&["HAPROXY_GROUP"], &[], [true, true]),
            (&["HAPROXY_1_GROUP"], &[], [false, true]),
            (&["HAPROXY_GROUP", "HAPROXY_0_VHOST"], &[], [true, false]),
            (&["HAPROXY_GROUP", "HAPROXY_0_VHOST", "HAPROXY_1_MODE"], &[], [true, true]),
            (&["vip_PORT0"], &[], [true, false]),
            (&["traefik.frontend.rule"], &[], [true, true]),
            (&["traefik.http.routers.shop.rule"], &[], [true, true]),
            (&["DCOS_SERVICE_NAME"], &[], [true, false]),
            (&[], &["VIP_0"], [true, true]),
        ] {
            let found = [0, 1].map(|index| exposes(&labels(task), &labels(port), index));
            assert_eq!(found, expected, "{task:?} {port:?}");
        }
    }

    #[test]
    fn only_exposed_ports_need_a_listener() {
        let definitions = Some(vec![PortDefinition::default(); 2]);
        let worker = Spec { port_definitions: definitions, ..Spec::default() };
        assert!(worker.served_ports(&[31_000, 31_001]).is_empty());
        let exposed = Spec { labels: labels(&["HAPROXY_1_VHOST"]), ..worker };
        assert_eq!(exposed.served_ports(&[31_000, 31_001]), [31_001]);
    }

    #[test]
    fn one_health_check_is_delegated_to_the_agent() {
        let definition = PortDefinition { labels: labels(&["VIP_0"]), ..PortDefinition::default() };
        let of = |health_checks: &[HealthCheck], mode: NetworkMode| {
            let (port_definitions, networks) =
                (Some(vec![definition.clone()]), vec![Network { mode, ..Network::host() }]);
            let health_checks = health_checks.to_vec();
            Spec { port_definitions, networks, health_checks, ..Spec::default() }.delegated_check()
        };
        let (host, bridge) = (NetworkMode::Host, NetworkMode::Bridge);
        let (http, port) = (HealthCheck::default(), HealthCheck { port: Some(80), ..HealthCheck::default() });
        let command = HealthCheck { protocol: HealthProtocol::Command, ..HealthCheck::default() };
        assert_eq!(of(&[], host), None);
        assert_eq!(of(&[http.clone(), http.clone()], host), Some(0));
        assert_eq!([host, bridge].map(|mode| of(from_ref(&port), mode)), [Some(0), None]);
        assert_eq!(of(&[port, http.clone()], bridge), Some(1));
        assert_eq!(of(&[http.clone(), command], host), None, "the agent makes another one");
        let plain = Spec { port_definitions: Some(vec![PortDefinition::default()]), ..Spec::default() };
        assert_eq!(Spec { health_checks: vec![http], ..plain }.delegated_check(), None);
    }
}
