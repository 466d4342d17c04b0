//! Overlay networks of apps and pods: the requested interfaces, and the reachability of ports.

use core::net::Ipv4Addr;

pub(crate) use model::networks::IP_ADDRESS;
use model::networks::{INTERFACE_NAME, REPLICA_ADDRESSES, ReplicaAddresses, WantedInterface};

use super::{HealthCheck, Network, NetworkMode, Spec};
use crate::logic::ports::PortRequest;

/// Marathon's name for the network of `container/bridge` (`--mesos_bridge_name`).
pub(crate) const BRIDGE_NAME: &str = "mesos-bridge";

impl Network {
    /// The address that the app chooses for its first instance, as it was written.
    fn address_text(&self) -> Option<&str> {
        self.labels.get(IP_ADDRESS).map(|text| text.trim()).filter(|text| !text.is_empty())
    }

    /// The interface that an instance wants, with the address of the first instance.
    pub(crate) fn wanted(&self) -> Option<WantedInterface> {
        if self.mode != NetworkMode::Container {
            return None;
        }
        let network = self.name.clone()?;
        let interface = self.labels.get(INTERFACE_NAME).cloned();
        Some(WantedInterface {
            network,
            interface,
            address: self.address_text().map(str::to_owned),
            usual: None,
            lost: None,
        })
    }

    /// The addresses to which the replicas of a Compose service return.
    pub(crate) fn replica_addresses(&self) -> Option<ReplicaAddresses> {
        ReplicaAddresses::parse(self.labels.get(REPLICA_ADDRESSES)?)
    }
}

impl Spec {
    /// Whether instances have addresses in overlay networks.
    pub fn has_overlay_networks(&self) -> bool {
        self.networks.iter().any(|network| network.mode == NetworkMode::Container)
    }

    /// The names of networks with the address that the app chooses there for its first instance.
    pub fn chosen_addresses(&self) -> impl Iterator<Item = (&str, Ipv4Addr)> {
        let overlays = self.networks.iter().filter(|network| network.mode == NetworkMode::Container);
        overlays.filter_map(|network| {
            // The address was validated when the app was accepted.
            Some((network.name.as_deref()?, network.address_text()?.parse().ok()?))
        })
    }

    /// Whether its instances have chosen addresses. If so, an old instance must stop before a new one starts.
    pub fn has_chosen_addresses(&self) -> bool {
        self.chosen_addresses().next().is_some()
    }

    /// Whether its replicas return to their addresses after a restart.
    pub fn has_replica_addresses(&self) -> bool {
        self.networks.iter().any(|network| network.replica_addresses().is_some())
    }

    /// Whether the port with this index has a port on the host.
    pub fn is_port_on_host(&self, index: usize) -> bool {
        self.host_ports().nth(index).is_some_and(|port| port != PortRequest::None)
    }

    /// Whether the agent runs a health check. In overlay networks it checks every port without a host port, whatever
    /// the protocol, because only processes in the network can reach those.
    pub fn is_checked_by_agent(&self, check: &HealthCheck) -> bool {
        let is_on_host =
            || check.port.is_none() && self.is_port_on_host(check.port_index.unwrap_or_default() as usize);
        check.protocol.is_run_by_agent() || (self.has_overlay_networks() && !is_on_host())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::logic::spec::{Container, HealthProtocol, PortMapping};

    fn named(name: &str, labels: &[(&str, &str)]) -> Network {
        let labels = labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        Network { mode: NetworkMode::Container, name: Some(name.to_owned()), labels: labels.collect() }
    }

    #[test]
    fn labels_set_interface_name_and_address() {
        let blue = named("blue", &[(INTERFACE_NAME, "eth1"), (IP_ADDRESS, " 10.0.0.5 ")]);
        let wanted = WantedInterface {
            network: "blue".to_owned(),
            interface: Some("eth1".to_owned()),
            address: Some("10.0.0.5".to_owned()),
            usual: None,
            lost: None,
        };
        assert_eq!(blue.wanted(), Some(wanted));
        assert_eq!(Network { mode: NetworkMode::Bridge, ..blue.clone() }.wanted(), None);
        let spec = Spec { networks: vec![blue, named("green", &[(IP_ADDRESS, "")])], ..Spec::default() };
        assert_eq!(spec.chosen_addresses().collect::<Vec<_>>(), [("blue", Ipv4Addr::new(10, 0, 0, 5))]);
        assert!(spec.has_chosen_addresses() && !Spec::default().has_chosen_addresses());
    }

    #[test]
    fn agents_check_ports_that_are_only_on_the_container_network() {
        let mapping = |host_port| PortMapping { host_port, ..PortMapping::default() };
        let port_mappings = Some(vec![mapping(None), mapping(Some(0))]);
        let container = Some(Container { port_mappings, ..Container::default() });
        let bridge = Network { mode: NetworkMode::Bridge, name: None, labels: Default::default() };
        let of = |network: &Network, check: HealthCheck| {
            let networks = vec![network.clone()];
            Spec { networks, container: container.clone(), ..Spec::default() }.is_checked_by_agent(&check)
        };
        let index = |index| HealthCheck { port_index: Some(index), ..HealthCheck::default() };
        let port = || HealthCheck { port: Some(80), ..HealthCheck::default() };
        let blue = named("blue", &[]);
        assert_eq!([of(&blue, index(0)), of(&blue, index(1)), of(&blue, port())], [true, false, true]);
        assert_eq!([of(&bridge, index(0)), of(&bridge, port())], [false, false]);
        let by_agent = HealthCheck { protocol: HealthProtocol::MesosTcp, ..index(1) };
        assert!(of(&blue, by_agent.clone()) && of(&bridge, by_agent));
    }
}
