//! The components that each server is expected to run, and where their metrics are.

use std::net::{IpAddr, SocketAddr};

use cluster::{ClusterView, Ports, Server};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Component {
    Cluster,
    Master,
    Marathon,
    Chronos,
    Dns,
    Gateway,
}

impl Component {
    /// The components of which one leads. They run where the cluster's state is accessible.
    pub(super) const ELECTED: [Component; 3] = [Component::Master, Component::Marathon, Component::Chronos];

    pub(super) fn name(self) -> &'static str {
        match self {
            Component::Cluster => "cluster",
            Component::Master => "master",
            Component::Marathon => "marathon",
            Component::Chronos => "chronos",
            Component::Dns => "dns",
            Component::Gateway => "gateway",
        }
    }

    pub(super) fn address(self, server: IpAddr, ports: Ports) -> SocketAddr {
        let port = match self {
            Component::Cluster => ports.cluster,
            Component::Master => ports.master,
            Component::Marathon => ports.marathon,
            Component::Chronos => ports.chronos,
            // The API of the DNS server listens on loopback, behind the gateway.
            Component::Dns | Component::Gateway => ports.gateway,
        };
        SocketAddr::new(server, port)
    }

    /// The path of its metrics in Prometheus' format.
    pub(super) fn metrics_path(self) -> &'static str {
        match self {
            Component::Cluster => "/cluster/metrics",
            Component::Marathon | Component::Chronos => "/metrics/prometheus",
            Component::Dns => "/mesos_dns/metrics",
            Component::Master | Component::Gateway => "/metrics",
        }
    }

    /// The path that a server probes. The gateway accepts only users, so its metrics and those of DNS are out of reach.
    /// The metrics of the cluster service would wait for dead members of the ensemble.
    pub(super) fn probe_path(self) -> Option<&'static str> {
        match self {
            Component::Dns => None,
            Component::Gateway => Some("/health"),
            Component::Cluster => Some("/cluster/view"),
            _ => Some(self.metrics_path()),
        }
    }

    /// The components that a server runs in the current phase of the storage.
    pub(super) fn on(server: &Server, view: &ClusterView) -> Vec<Component> {
        let mut components = vec![Component::Cluster, Component::Dns, Component::Gateway];
        if view.storage.embedded_server().is_none_or(|holder| holder == server.address) {
            components.extend(Component::ELECTED);
        }
        components
    }
}
