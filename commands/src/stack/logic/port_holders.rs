//! Says who has a port that a service wants to publish, and how to free it. No I/O.

use core::net::IpAddr;

use api::published::Published;
use authority::{ClusterView, Ports};

/// Why a service can't have a port.
#[derive(Clone, Debug)]
pub(crate) struct Obstacle {
    /// Continues "port 53 ".
    pub cause: String,
    /// An imperative clause that frees the port.
    pub remedy: Option<String>,
}

impl Obstacle {
    pub fn reserved() -> Obstacle {
        Obstacle { cause: "is reserved for administrators".to_owned(), remedy: None }
    }

    pub fn app(id: &str) -> Obstacle {
        let remedy = format!("remove it from {id}");
        Obstacle { cause: format!("is taken by {id}"), remedy: Some(remedy) }
    }
}

/// The cluster's servers, as far as the command knows them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Servers {
    addresses: Vec<IpAddr>,
    ports: Ports,
    /// Whether the ports can still be changed.
    is_standalone: bool,
}

impl Servers {
    pub fn of(view: &ClusterView) -> Servers {
        Servers {
            addresses: view.addresses(),
            ports: view.settings.ports,
            is_standalone: view.is_standalone(),
        }
    }

    /// The obstacle for a port that is in use on a host. The agent of a server is named after its address.
    pub fn obstacle(&self, port: Published, host: &str) -> Obstacle {
        let is_server = host.parse().is_ok_and(|address: IpAddr| self.addresses.contains(&address));
        if is_server && let Some(Component { name, flag }) = self.component(port) {
            let condition =
                if self.is_standalone { "" } else { ", which needs a cluster with a single server" };
            return Obstacle {
                cause: format!("is taken by the cluster's {name} on {host}, which answers in its place"),
                remedy: Some(format!("restart `tepui server` with another {flag}{condition}")),
            };
        }
        let remedy = "stop the program that `ss -lntup` shows there".to_owned();
        Obstacle { cause: format!("is in use on {host}"), remedy: Some(remedy) }
    }

    fn component(&self, port: Published) -> Option<Component> {
        let Ports { cluster, master, marathon, chronos, gateway, dns, .. } = self.ports;
        if port.is_udp && port.port != dns {
            return None;
        }
        let mut components = vec![
            (dns, "DNS resolver", "--dns_port"),
            (gateway, "console and API", "--gateway_port"),
            (master, "master", "--master_port"),
            (cluster, "join service", "--cluster_port"),
            (marathon, "Marathon", "--marathon_port"),
            (chronos, "Chronos", "--chronos_port"),
        ];
        if !self.is_standalone {
            components.extend([
                (self.ports.zookeeper, "ZooKeeper", "--zookeeper_port"),
                (self.ports.zookeeper_quorum, "ZooKeeper", "--zookeeper_quorum_port"),
                (self.ports.zookeeper_election, "ZooKeeper", "--zookeeper_election_port"),
            ]);
        }
        let (_, name, flag) = components.into_iter().find(|(number, ..)| *number == port.port)?;
        Some(Component { name, flag })
    }
}

/// A part of `tepui server`, with the flag that moves its port.
struct Component {
    name: &'static str,
    flag: &'static str,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn describe(servers: &Servers, port: u16, is_udp: bool, host: &str) -> String {
        let port = Published { port, requested: port, target: 80, address: None, is_udp };
        let Obstacle { cause, remedy } = servers.obstacle(port, host);
        format!("{cause}; {}", remedy.unwrap())
    }

    #[test]
    fn ports_of_a_server_are_named_with_their_flags() {
        let addresses = vec!["10.0.0.1".parse().unwrap()];
        let mut servers = Servers { addresses, is_standalone: true, ..Servers::default() };
        let resolver = describe(&servers, 53, true, "10.0.0.1");
        assert!(resolver.contains("DNS resolver") && resolver.ends_with("--dns_port"), "{resolver}");
        let console = describe(&servers, 8000, false, "10.0.0.1");
        assert!(console.contains("console") && console.ends_with("--gateway_port"), "{console}");
        assert!(describe(&servers, 8000, true, "10.0.0.1").starts_with("is in use on"));
        assert!(describe(&servers, 53, true, "10.0.0.2").starts_with("is in use on"));
        servers.is_standalone = false;
        assert!(describe(&servers, 53, false, "10.0.0.1").ends_with("single server"));
        servers.ports.dns = 5353;
        assert!(describe(&servers, 53, true, "10.0.0.1").starts_with("is in use on"));
    }
}
