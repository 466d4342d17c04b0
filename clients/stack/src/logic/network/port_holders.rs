//! Says who has a port that a service wants to publish, and how to free it. No I/O.

use std::collections::BTreeMap;

use api::published::Published;
use authority::{ClusterView, Ports, Settings};
use client::Agent;
use core::net::IpAddr;

/// The flags of the ports that each server may choose for itself.
const HOST_FLAGS: [&str; 2] = ["--agent_port", "--dns_http_port"];

/// Why a service can't have a port.
#[derive(Clone, Debug)]
pub struct Obstacle {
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

    /// An app of the same stack that the files don't have, as after a rename.
    pub fn leftover(id: &str) -> Obstacle {
        let remedy = format!("deploy with --prune, or stop publishing it in {id}");
        Obstacle { remedy: Some(remedy), ..Obstacle::app(id) }
    }
}

/// The cluster's servers, as far as the command knows them.
#[derive(Clone, Debug, Default)]
pub struct Servers {
    addresses: Vec<IpAddr>,
    pub settings: Settings,
    /// The ports of the servers' agents, by host name.
    agents: BTreeMap<String, u16>,
    /// Whether the ports can still be changed.
    is_standalone: bool,
}

impl Servers {
    pub fn of(view: &ClusterView) -> Servers {
        Servers {
            addresses: view.addresses(),
            settings: view.settings,
            agents: BTreeMap::new(),
            is_standalone: view.is_standalone(),
        }
    }

    /// Records those of the agents that have a server's address.
    pub fn with_agents<'a>(mut self, agents: impl Iterator<Item = &'a Agent>) -> Servers {
        for agent in agents {
            if let Ok(endpoint) = agent.endpoint()
                && endpoint.host.parse().is_ok_and(|address: IpAddr| self.addresses.contains(&address))
            {
                self.agents.insert(agent.hostname.clone(), endpoint.port);
            }
        }
        self
    }

    /// The obstacle for a port that is in use on a host.
    pub fn obstacle(&self, port: Published, host: &str) -> Obstacle {
        if let Some(Component { name, flag }) = self.component(port, host) {
            let flags = if !self.is_standalone && HOST_FLAGS.contains(&flag) {
                format!("another {flag}")
            } else if !self.is_standalone {
                format!("another --port_offset or {flag}, which needs a cluster with a single server")
            } else if self.settings.port_offset == 0 {
                format!("--port_offset=20000, which moves all its ports, or with another {flag}")
            } else {
                format!("another --port_offset or {flag}")
            };
            return Obstacle {
                cause: format!("is taken by the cluster's {name} on {host}, which answers in its place"),
                remedy: Some(format!("restart `tepui server` with {flags}")),
            };
        }

        let remedy = "stop the program that `ss -lntup` shows there".to_owned();
        Obstacle { cause: format!("is in use on {host}"), remedy: Some(remedy) }
    }

    fn component(&self, port: Published, host: &str) -> Option<Component> {
        let agent = *self.agents.get(host)?;
        let Ports { cluster, master, marathon, chronos, gateway, dns, .. } = self.settings.ports;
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
            (agent, "agent", "--agent_port"),
            (self.settings.dns_http_port(), "DNS API", "--dns_http_port"),
        ];
        if !self.is_standalone {
            components.extend([
                (self.settings.ports.zookeeper, "ZooKeeper", "--zookeeper_port"),
                (self.settings.ports.zookeeper_quorum, "ZooKeeper", "--zookeeper_quorum_port"),
                (self.settings.ports.zookeeper_election, "ZooKeeper", "--zookeeper_election_port"),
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
        let agents = [("m1", "10.0.0.1"), ("a1", "10.0.0.2")].map(|(hostname, ip)| Agent {
            hostname: hostname.to_owned(),
            pid: format!("slave(1)@{ip}:5051"),
            ..Agent::default()
        });
        let mut servers =
            Servers { addresses, is_standalone: true, ..Servers::default() }.with_agents(agents.iter());

        for (port, is_udp, name, flag) in [
            (53, true, "DNS resolver", "--dns_port"),
            (8000, false, "console", "--gateway_port"),
            (8123, false, "DNS API", "--dns_http_port"),
            (5051, false, "agent on m1", "--agent_port"),
        ] {
            let text = describe(&servers, port, is_udp, "m1");
            assert!(text.contains(name) && text.contains("--port_offset=") && text.ends_with(flag), "{text}");
        }
        assert!(describe(&servers, 8000, true, "m1").starts_with("is in use on"));
        assert!(describe(&servers, 53, true, "a1").starts_with("is in use on"));

        servers.is_standalone = false;
        assert!(describe(&servers, 53, false, "m1").ends_with("single server"));
        assert!(describe(&servers, 8123, false, "m1").ends_with("with another --dns_http_port"));

        servers.settings = servers.settings.with_port_offset(20_000);
        assert!(describe(&servers, 53, true, "m1").starts_with("is in use on"));
        assert!(describe(&servers, 28_123, false, "m1").contains("DNS API"));
    }
}
