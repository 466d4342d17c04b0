//! Translates published ports, and maps the ports to which Traefik's labels route.

use std::collections::{BTreeMap, BTreeSet};

use api::definition::{AppDefinition, Port};

use super::network::Network;
use super::service::{Service, quoted, texts};
use crate::{Location, Node};

/// Maximum number of published ports of a service.
const MAX_PORTS: usize = 1000;
/// The port for ingress if nothing names one.
const DEFAULT_INGRESS_PORT: u16 = 80;

struct Mapping {
    container: u16,
    /// 0 for any. Marathon gives one to a port that is only for ingress.
    host: Option<u16>,
    /// `tcp`, `udp` or `udp,tcp`.
    protocol: &'static str,
    at: Location,
}

/// The ports of a service. Ingress labels without a port mean the first one.
#[derive(Default)]
pub(super) struct Ports(Vec<Mapping>);

/// The labels of a service.
pub(super) type Labels<'a> = BTreeMap<&'a str, &'a Node>;

impl Ports {
    pub fn read(service: &Service<'_>, network: &Network, labels: &Labels<'_>) -> Ports {
        let mut ports = Ports::default();
        if let Some(list) = service.node.get("ports").filter(|list| !list.items().is_empty()) {
            if service.is_job {
                service.warn(list, "ports has no effect for a one-shot job");
            } else if matches!(network, Network::Host | Network::None) {
                service.warn(list, "ports has no effect in this network_mode");
            } else if list.items().len() > MAX_PORTS {
                service.refuse(
                    list,
                    &format!("it publishes more than {MAX_PORTS} ports; use network_mode: host"),
                );
            } else {
                list.items().iter().for_each(|port| ports.publish(service, port));
            }
        }
        if !service.is_job && *network != Network::None {
            ports.add_ingress(service, labels);
        }
        if *network == Network::Host {
            ports.0.iter_mut().for_each(|mapping| mapping.host = Some(mapping.container));
        }
        ports
    }

    fn publish(&mut self, service: &Service<'_>, port: &Node) {
        let container = target(port).unwrap_or_default();
        let protocol = match port.text("protocol").unwrap_or("tcp") {
            "tcp" => "tcp",
            "udp" => "udp",
            other => {
                return service.refuse(port, &format!("the protocol {} is not tcp or udp", quoted(other)));
            }
        };
        if let Some(address) =
            port.text("host_ip").filter(|address| !matches!(*address, "" | "0.0.0.0" | "::"))
        {
            let message = format!(
                "port {container} is not published, since it would be open on all addresses instead of {}; use \
                 `tepui port-forward`",
                quoted(address)
            );
            return service.warn(port, &message);
        }
        let published = port.text("published").filter(|_| !service.context.options.dynamic_ports);
        let published = published.unwrap_or_default();
        let first = published.split('-').next().and_then(|first| first.parse().ok()).unwrap_or(0);
        if published.contains('-') {
            service.warn(port, &format!("port {container} is published on {first}, the first of its range"));
        }
        match self.0.iter_mut().find(|known| known.container == container && known.host == Some(first)) {
            Some(known) if known.protocol != protocol => known.protocol = "udp,tcp",
            Some(_) => {}
            None => self.0.push(Mapping { container, host: Some(first), protocol, at: port.at.clone() }),
        }
    }

    fn add_ingress(&mut self, service: &Service<'_>, labels: &Labels<'_>) {
        // Traefik ignores the case of keys.
        let own = labels.iter().map(|(key, value)| (key.to_ascii_lowercase(), *value));
        let own: BTreeMap<String, &Node> = own.filter(|(key, _)| key.starts_with("traefik.")).collect();
        let enable = own.get("traefik.enable").and_then(|value| value.as_str());
        if enable.is_some_and(|value| !value.trim().eq_ignore_ascii_case("true")) {
            return;
        }
        let is_stream = |key: &str| key.starts_with("traefik.tcp.") || key.starts_with("traefik.udp.");
        if let Some((_, label)) = own.iter().find(|(key, _)| is_stream(key)) {
            service.warn(label, "Traefik's TCP and UDP routers have no effect; publish the port instead");
        }
        let http = || own.iter().filter(|(key, _)| !is_stream(key));
        let Some((_, rule)) = http().find(|(key, _)| key.ends_with(".rule")) else { return };
        let named = http().filter(|(key, _)| key.ends_with(".port"));
        let mut wanted: Vec<u16> =
            named.filter_map(|(_, value)| value.as_str()?.trim().parse().ok()).collect();
        if wanted.is_empty() {
            wanted.push(lowest_port(service.node).unwrap_or_else(|| {
                let message = format!(
                    "ingress goes to port {DEFAULT_INGRESS_PORT}, since an image's EXPOSE isn't used; name the port in \
                     expose or in the label traefik.http.services.NAME.loadbalancer.server.port"
                );
                service.warn(rule, &message);
                DEFAULT_INGRESS_PORT
            }));
        }
        for container in wanted.into_iter().take(MAX_PORTS).rev() {
            let known =
                self.0.iter().position(|known| known.container == container && known.protocol != "udp");
            let mapping = match known {
                Some(index) => self.0.remove(index),
                None => Mapping { container, host: None, protocol: "tcp", at: rule.at.clone() },
            };
            self.0.insert(0, mapping);
        }
    }

    /// The distinct fixed host ports.
    pub fn fixed(&self) -> impl Iterator<Item = (u16, &Location)> {
        let mut seen = BTreeSet::from([0]);
        let on_host = self.0.iter().filter_map(|mapping| Some((mapping.host?, &mapping.at)));
        on_host.filter(move |(port, _)| seen.insert(*port))
    }

    /// Sets the fields of an app that describe its ports.
    pub fn add_to(&self, app: &mut AppDefinition, network: &Network) {
        if matches!(network, Network::Host | Network::None) {
            app.port_definitions = self.0.iter().map(|mapping| Port::on_host(mapping.container)).collect();
            app.require_ports = (!self.0.is_empty()).into();
            return;
        }
        let port = |mapping: &Mapping| Port {
            protocol: mapping.protocol.into(),
            ..Port::mapped(mapping.host, mapping.container, network.names())
        };
        app.container.edit().port_mappings = self.0.iter().map(port).collect();
    }
}

fn target(port: &Node) -> Option<u16> {
    u16::try_from(port.get("target")?.as_i64()?).ok()
}

/// Traefik: without a label it routes to the lowest TCP port of the container.
fn lowest_port(service: &Node) -> Option<u16> {
    let published = service.list("ports").iter().filter(|port| port.text("protocol") != Some("udp"));
    let exposed = texts(service, "expose").filter_map(|(port, _)| port.trim_end_matches("/tcp").parse().ok());
    published.filter_map(target).chain(exposed).min()
}
