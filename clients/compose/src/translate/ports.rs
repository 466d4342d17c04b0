//! Translates published ports, and maps the ports to which Traefik's labels route.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use api::definition::{AppDefinition, Definition, Port, Scalars};
use api::published::{self, INGRESS_ONLY_LABEL, PUBLISH_LABEL, Publication};

use super::network::Network;
use super::separation::gateway_network;
use super::service::{Service, quoted, texts};
use crate::{Location, Node};

/// Maximum number of published ports of a service.
const MAX_PORTS: usize = 1000;
/// The port for ingress if nothing names one.
const DEFAULT_INGRESS_PORT: u16 = 80;
/// The first port for entries that name an address and no port.
const FIRST_ANY_PORT: u16 = 20_000;

/// The option of a network with the address of the entries that name none.
pub(super) const HOST_BINDING: &str = "com.docker.network.bridge.host_binding_ipv4";

/// What a fixed port becomes.
#[derive(Clone, Copy)]
enum Form {
    Published,
    /// A resource of the instance's agent.
    HostPort,
}

struct Mapping {
    container: u16,
    /// 0 for any. Marathon gives one to a port that is published or for ingress.
    host: Option<u16>,
    published: Option<Publication>,
    /// `tcp`, `udp` or `udp,tcp`.
    protocol: &'static str,
    at: Location,
}

impl Mapping {
    fn labels(&self, network: &Network) -> Option<Scalars> {
        let (key, value) = match self.published {
            Some(published) => (PUBLISH_LABEL, published.to_string()),
            None if self.host.is_none() && *network == Network::Bridge => {
                (INGRESS_ONLY_LABEL, "true".to_owned())
            }
            None => return None,
        };
        Some(Scalars::from([(key.to_owned(), value.into())]))
    }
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
                service.warn(list, "ports has no effect for a job");
            } else if matches!(network, Network::Host | Network::None) {
                service.warn(list, "ports has no effect in this network_mode");
            } else if service.node.map("networks").next().is_some() && gateway_network(service).is_none() {
                service.note(list, "its ports are not published, since all its networks are internal");
            } else if list.items().len() > MAX_PORTS {
                service.refuse(
                    list,
                    &format!("it publishes more than {MAX_PORTS} ports; use network_mode: host"),
                );
            } else {
                let (translated, warnings) = Ports::in_form(service, list, Ports::choose_form(service, list));
                warnings.iter().for_each(|(port, message)| service.warn(port, message));
                ports = translated;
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

    /// Translates `ports` in one form. The warnings are returned, not reported, since `choose_form` only tries a form out.
    fn in_form<'n>(service: &Service<'_>, list: &'n Node, form: Form) -> (Ports, Vec<(&'n Node, String)>) {
        let mut ports = Ports::default();
        let warnings = list
            .items()
            .iter()
            .filter_map(|port| Some((port, ports.publish(service, port, form)?)))
            .collect();
        (ports, warnings)
    }

    /// A service with the host ports of an earlier version keeps that exposure until its ports change.
    fn choose_form(service: &Service<'_>, list: &Node) -> Form {
        let deployed = service.deployed().map_or(&[][..], Definition::port_mappings);
        if deployed.iter().any(|mapping| mapping.label(PUBLISH_LABEL).is_some()) {
            return Form::Published;
        }
        let mut app = AppDefinition::default();
        Ports::in_form(service, list, Form::HostPort).0.add_to(&mut app, &Network::Bridge);
        let [deployed_ports, new_ports] = [deployed, app.port_mappings()]
            .map(|mappings| BTreeSet::from_iter(published::of_mappings(mappings)));
        let is_unchanged = !deployed_ports.is_empty() && deployed_ports == new_ports;
        if is_unchanged { Form::HostPort } else { Form::Published }
    }

    /// Adds an entry of `ports`, merging TCP and UDP entries of the same port. Returns a warning if it can't be followed exactly.
    fn publish(&mut self, service: &Service<'_>, port: &Node, form: Form) -> Option<String> {
        let options = service.context.options;
        let container = target(port).unwrap_or_default();
        let protocol = match port.text("protocol").unwrap_or("tcp") {
            "tcp" => "tcp",
            "udp" => "udp",
            other => {
                service.refuse(port, &format!("the protocol {} is not tcp or udp", quoted(other)));
                return None;
            }
        };
        let address = match host_address(service, port, form) {
            Ok(address) => address,
            Err(warning) => return Some(warning),
        };

        let requested = if options.dynamic_ports { "" } else { port.text("published").unwrap_or_default() };
        // 0 stands for any port.
        let first_port =
            requested.split('-').next().and_then(|first_port| first_port.parse().ok()).unwrap_or(0);
        let published = match (form, first_port) {
            (Form::HostPort, _) => None,
            // A dynamic host port would be open on all addresses.
            (Form::Published, 0) => {
                address.map(|_| Publication { port: FIRST_ANY_PORT + container % 10_000, address })
            }
            (Form::Published, _) => {
                let all_addresses = (port.text("mode") == Some("host")).then_some(Ipv4Addr::UNSPECIFIED);
                Some(Publication { port: first_port, address: address.or(all_addresses) })
            }
        };

        let host = published.is_none().then_some(first_port);
        self.merge(Mapping { container, host, published, protocol, at: port.at.clone() });

        if published.is_some() && host_ip(service, port) == Some("::") {
            return Some(format!(
                "port {container} is published on all IPv4 addresses instead of [::], since only IPv4 is supported"
            ));
        }
        if requested.contains('-') {
            return Some(format!("port {container} is published on {first_port}, the first of its range"));
        }
        None
    }

    /// Adds a mapping, or only its protocol if there is one with the same ports.
    fn merge(&mut self, new: Mapping) {
        let has_same_ports = |mapping: &Mapping| {
            mapping.container == new.container
                && mapping.host == new.host
                && mapping.published == new.published
        };
        match self.0.iter_mut().find(|mapping| has_same_ports(mapping)) {
            Some(mapping) if mapping.protocol != new.protocol => mapping.protocol = "udp,tcp",
            Some(_) => {}
            None => self.0.push(new),
        }
    }

    /// Moves the ports to which Traefik's HTTP labels route to the front, and adds mappings for those that have none.
    fn add_ingress(&mut self, service: &Service<'_>, labels: &Labels<'_>) {
        // Traefik ignores the case of keys.
        let lowercased = labels.iter().map(|(key, value)| (key.to_ascii_lowercase(), *value));
        let traefik_labels: BTreeMap<String, &Node> =
            lowercased.filter(|(key, _)| key.starts_with("traefik.")).collect();
        if !is_traefik_enabled(labels) {
            return;
        }

        let is_stream = |key: &str| key.starts_with("traefik.tcp.") || key.starts_with("traefik.udp.");
        if let Some((_, label)) = traefik_labels.iter().find(|(key, _)| is_stream(key)) {
            service.warn(label, "Traefik's TCP and UDP routers have no effect; publish the port instead");
        }

        let http_labels = || traefik_labels.iter().filter(|(key, _)| !is_stream(key));
        let Some((_, rule)) = http_labels().find(|(key, _)| key.ends_with(".rule")) else { return };
        let port_labels = || http_labels().filter(|(key, _)| key.ends_with(".port"));
        let number = |value: &Node| value.as_str()?.trim().parse::<u16>().ok();

        // The port of a `redirectscheme` is not the container's. Beside a service's port it keeps its unused mapping,
        // so that deployed services stay unchanged.
        let names_port = port_labels()
            .any(|(key, value)| !key.starts_with("traefik.http.middlewares.") && number(value).is_some());
        let ingress_ports: Vec<u16> = if names_port {
            port_labels().filter_map(|(_, value)| number(value)).collect()
        } else if only_redirects(&traefik_labels) {
            // This mapping is unused too.
            vec![lowest_port(service.node).unwrap_or(DEFAULT_INGRESS_PORT)]
        } else {
            vec![implied_ingress_port(service, rule)]
        };

        // Each port is inserted at the front, so going backwards keeps their order.
        for container in ingress_ports.into_iter().take(MAX_PORTS).rev() {
            self.move_to_front(container, rule);
        }
    }

    /// Makes the mapping of an ingress port the first, and creates it if there is none.
    fn move_to_front(&mut self, container: u16, rule: &Node) {
        // Gateways don't reach a port that only its own host publishes.
        let is_usable = |existing: &Mapping| {
            existing.protocol != "udp"
                && existing.published.is_none_or(|publication| publication.address.is_none())
        };
        let existing =
            self.0.iter().position(|existing| existing.container == container && is_usable(existing));
        let mapping = match existing {
            Some(index) => self.0.remove(index),
            None => Mapping { container, host: None, published: None, protocol: "tcp", at: rule.at.clone() },
        };
        self.0.insert(0, mapping);
    }

    /// Whether a port is published only on its own host's loopback address.
    pub fn has_loopback(&self) -> bool {
        self.0.iter().filter_map(|mapping| mapping.published?.address).any(|address| address.is_loopback())
    }

    /// The distinct fixed host ports.
    pub fn fixed(&self) -> impl Iterator<Item = (u16, &Location)> {
        // Port 0 means any port, so it is skipped like a duplicate.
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
            labels: mapping.labels(network).into(),
            ..Port::mapped(mapping.host, mapping.container, network.names())
        };
        app.container.edit().port_mappings = self.0.iter().map(port).collect();
    }
}

/// Whether Traefik's labels count. They do unless `traefik.enable` says otherwise.
pub(super) fn is_traefik_enabled(labels: &Labels<'_>) -> bool {
    let enable = labels.iter().rfind(|(key, _)| key.eq_ignore_ascii_case("traefik.enable"));
    enable.and_then(|(_, value)| value.as_str()).is_none_or(|value| value.trim().eq_ignore_ascii_case("true"))
}

/// Whether all routers have the service `noop@internal`, which gets no requests. The keys are in lower case.
fn only_redirects(labels: &BTreeMap<String, &Node>) -> bool {
    labels.keys().filter_map(|key| key.strip_suffix(".rule")).all(|router| {
        let service = labels.get(&format!("{router}.service")).and_then(|value| value.as_str());
        service.is_some_and(|service| service.trim().eq_ignore_ascii_case("noop@internal"))
    })
}

/// The container's port in an item of `ports`.
fn target(port: &Node) -> Option<u16> {
    u16::try_from(port.get("target")?.as_i64()?).ok()
}

/// The `host_ip` of an entry of `ports`, or else the default of the service's network.
fn host_ip<'a>(service: &Service<'a>, port: &'a Node) -> Option<&'a str> {
    port.text("host_ip").or_else(|| {
        let network = service.context.project.networks.get(gateway_network(service)?);
        network.filter(|network| !network.flag("external"))?.get("driver_opts")?.text(HOST_BINDING)
    })
}

/// The address of an entry of `ports`; `None` for all addresses. The error is the warning that the port isn't published.
fn host_address(service: &Service<'_>, port: &Node, form: Form) -> Result<Option<Ipv4Addr>, String> {
    let text = host_ip(service, port).unwrap_or_default();
    if matches!(text, "" | "0.0.0.0" | "::") {
        return Ok(None);
    }
    let why = match (text.parse::<Ipv4Addr>(), form) {
        (Err(_), _) => "only IPv4 is supported",
        _ if service.context.options.is_host_forbidden => "the workload policy forbids addresses of the host",
        (Ok(_), Form::HostPort) => "the service has the host ports of an earlier version",
        (Ok(address), Form::Published) => return Ok(Some(address)),
    };
    let container = target(port).unwrap_or_default();
    let text = quoted(text);
    Err(format!("port {container} is not published on {text}, since {why}; use `tepui port-forward`"))
}

/// The port to which a router's `rule` leads if no label names one.
fn implied_ingress_port(service: &Service<'_>, rule: &Node) -> u16 {
    if let Some(port) = lowest_port(service.node) {
        return port;
    }

    // Traefik: EXPOSE doesn't count on the host's network.
    let exposed = match service.context.options.images.get(service.name) {
        Some(image) if service.node.text("network_mode") != Some("host") => image.ports.as_slice(),
        _ => &[],
    };
    let mapping = service.deployed().and_then(|deployed| deployed.port_mappings().first());
    let port = choose_exposed(exposed, mapping.and_then(|mapping| mapping.container_port.get().copied()));

    if !exposed.contains(&port) {
        let message = format!(
            "ingress goes to port {port}; name the port in expose or in the label \
             traefik.http.services.NAME.loadbalancer.server.port"
        );
        service.warn(rule, &message);
    }
    port
}

/// Traefik takes the image's lowest port. Deployed services may have port 80 instead, so that stays wherever it may work.
fn choose_exposed(exposed: &[u16], deployed: Option<u16>) -> u16 {
    if deployed == Some(DEFAULT_INGRESS_PORT) || exposed.contains(&DEFAULT_INGRESS_PORT) {
        return DEFAULT_INGRESS_PORT;
    }
    exposed.first().copied().or(deployed).unwrap_or(DEFAULT_INGRESS_PORT)
}

/// Traefik: without a label it routes to the lowest TCP port of the container.
fn lowest_port(service: &Node) -> Option<u16> {
    let published = service.list("ports").iter().filter(|port| port.text("protocol") != Some("udp"));
    let exposed = texts(service, "expose").filter_map(|(port, _)| port.trim_end_matches("/tcp").parse().ok());
    published.filter_map(target).chain(exposed).min()
}

#[cfg(test)]
mod tests {
    use model::image_pull::ImageInfo;

    use super::*;
    use crate::translate::Options;
    use crate::translate::tests::{Shop, stack, web};

    /// What `web` publishes, and the messages about it.
    fn publications(keys: &str) -> (Vec<String>, Vec<String>) {
        let networks = format!(
            "networks: {{back: {{internal: true}}, front: ~, local: {{driver_opts: {{{HOST_BINDING}: 127.0.0.1}}}}}}"
        );
        let stack = stack(&(web(keys) + &networks));
        let mappings = stack.objects[0].definition.port_mappings().iter();
        let ports = mappings.map(|mapping| mapping.label(PUBLISH_LABEL).unwrap_or("route").to_owned());
        let messages = stack.warnings.iter().chain(&stack.notes).map(|problem| problem.message.clone());
        (ports.collect(), messages.collect())
    }

    #[test]
    fn only_internal_networks_publish_no_port_but_keep_routes() {
        let (ports, messages) = publications("ports: ['81:80'], networks: [back]");
        assert!(ports.is_empty());
        assert_eq!(
            messages,
            ["service web: its ports are not published, since all its networks are internal"]
        );

        assert_eq!(publications("ports: ['81:80'], networks: [back, front]").0, ["81"]);
        assert_eq!(publications("ports: ['81:80'], network_mode: bridge").0, ["81"]);
        let routed = "ports: ['81:80'], networks: [back], labels: ['traefik.http.routers.a.rule=Host(`a`)']";
        assert_eq!(publications(routed).0, ["route"]);
    }

    #[test]
    fn host_binding_is_the_address_of_entries_without_one() {
        let (ports, messages) =
            publications("ports: ['81:80', '0.0.0.0:82:80', '10.0.0.1:83:80'], networks: [back, local]");
        assert_eq!(ports, ["127.0.0.1:81", "82", "10.0.0.1:83"]);
        assert!(messages.is_empty(), "{messages:?}");

        assert_eq!(publications("ports: ['81:80'], networks: [front, local]").0, ["81"]);
        let preferred = "ports: ['81:80'], networks: {front: ~, local: {gw_priority: 1}}";
        assert_eq!(publications(preferred).0, ["127.0.0.1:81"]);
    }

    #[test]
    fn route_without_a_port_takes_the_images_unless_it_is_deployed_on_port_80() {
        let translate = |ports: &[u16], deployed: Option<&Definition>| {
            let image = ImageInfo { ports: ports.to_vec(), ..ImageInfo::default() };
            let options = Options {
                images: [("web".to_owned(), image)].into(),
                deployed: deployed.into_iter().map(|app| ("web".to_owned(), app.clone())).collect(),
                ..Options::default()
            };
            let yaml = web("labels: ['traefik.http.routers.a.rule=Host(`a`)']");
            Shop::with(&[]).translate(&yaml, &options).unwrap().objects.remove(0).definition
        };
        let port = |app: &Definition| *app.port_mappings()[0].container_port.get().unwrap();

        let earlier = translate(&[], None);
        let current = translate(&[3000, 9229], None);
        assert_eq!([port(&earlier), port(&current)], [80, 3000]);
        assert_eq!(port(&translate(&[22, 80], None)), 80);
        assert_eq!(port(&translate(&[3000], Some(&earlier))), 80);
        assert_eq!(port(&translate(&[], Some(&current))), 3000);
        assert_eq!(port(&translate(&[4000], Some(&current))), 4000);
    }
}
