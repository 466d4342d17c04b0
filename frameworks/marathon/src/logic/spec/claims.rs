//! The names that the tasks of an app claim.

use std::collections::{BTreeMap, BTreeSet};

use routing::claims::{self, Claim, TaskClaims};
use routing::dns_labels::ALIASES_LABEL;
use routing::labels::SERVICE_PORTS;
use sdk::launch;
use wire::v1;

use super::Spec;
use crate::logic::PathId;

type Labels = BTreeMap<String, String>;

/// The labels and ports of a task, from which its claims are derived.
pub(crate) struct NamedTask {
    pub labels: Labels,
    ports: Vec<v1::Port>,
}

impl NamedTask {
    pub(crate) fn discovery(&self) -> v1::DiscoveryInfo {
        v1::DiscoveryInfo {
            ports: Some(v1::Ports { ports: self.ports.clone() }),
            ..v1::DiscoveryInfo::default()
        }
    }
}

impl Spec {
    /// The labels of an app's task. Gateways see only tasks, so those with marathon-lb's labels get a list of the service
    /// ports.
    pub(crate) fn labels_with_service_ports(&self) -> Labels {
        let mut labels = self.labels.clone();
        if labels.keys().any(|key| key.starts_with("HAPROXY_")) {
            // A port without TCP is listed as 0, so that the others keep their positions.
            let number = |(number, port): (u16, v1::Port)| {
                let has_tcp = port.protocol().split(',').any(|protocol| protocol == "tcp");
                if has_tcp { number } else { 0 }
            };
            let mut numbers: Vec<u16> = self.service_ports().zip(self.app_ports()).map(number).collect();
            labels.insert(SERVICE_PORTS.to_owned(), list(&numbers));

            // Traefik's restrictions don't apply to a service port, so an assigned one stays closed.
            let routes = routing::labels::read(&labels, "*");
            let mut bypasses = routes.bypassing_service_ports(&self.gateway_ports(0, &[]));
            bypasses.retain(|port| self.assigned_ports.0.contains(port));
            numbers.iter_mut().filter(|number| bypasses.contains(number)).for_each(|number| *number = 0);
            labels.insert(SERVICE_PORTS.to_owned(), list(&numbers));
        }
        labels
    }

    fn app_ports(&self) -> impl Iterator<Item = v1::Port> {
        let definitions = self
            .port_definitions
            .iter()
            .flatten()
            .map(|definition| port(&definition.protocol, &definition.labels));
        definitions.chain(self.port_mappings().iter().map(|mapping| port(&mapping.protocol, &mapping.labels)))
    }

    /// The labels and ports of the app's task, or of each container of a pod.
    pub(crate) fn named_tasks(&self) -> Vec<NamedTask> {
        let Some(pod) = &self.pod else {
            return vec![NamedTask {
                labels: self.labels_with_service_ports(),
                ports: self.app_ports().collect(),
            }];
        };
        let containers = pod.containers.iter().map(|container| {
            let ports = container
                .endpoints
                .iter()
                .map(|endpoint| port(&endpoint.protocol.join(","), &endpoint.labels));
            NamedTask { labels: container.labels.clone(), ports: ports.collect() }
        });
        containers.collect()
    }

    /// The claims in the labels of all tasks. `framework` is the name of this scheduler.
    pub(crate) fn label_claims(&self, framework: &str) -> TaskClaims {
        let task_claims = |task: NamedTask| {
            TaskClaims::of(framework, launch::labels(&task.labels).as_ref(), Some(&task.discovery()))
        };
        self.named_tasks().into_iter().map(task_claims).fold(TaskClaims::default(), TaskClaims::merge)
    }

    /// All claims of the app with this id, including its DNS names.
    pub(crate) fn claims(&self, id: &PathId, framework: &str) -> BTreeSet<Claim> {
        let name = id.task_name();
        let mut claimed = self.label_claims(framework).into_all();
        claimed.extend(claims::of_dns_names(framework, &name, Some(&name)));
        for task in self.tasks() {
            let aliases = task.map_or(&self.labels, |container| &container.labels).get(ALIASES_LABEL);
            claimed.extend(
                aliases.into_iter().flat_map(|aliases| claims::of_aliases(framework, id.as_str(), aliases)),
            );
        }
        claimed
    }
}

fn list(ports: &[u16]) -> String {
    ports.iter().map(u16::to_string).collect::<Vec<_>>().join(",")
}

fn port(protocol: &str, labels: &Labels) -> v1::Port {
    v1::Port { protocol: Some(protocol.to_owned()), labels: launch::labels(labels), ..v1::Port::default() }
}
