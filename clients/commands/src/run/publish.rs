//! `--publish`: maps host ports to ports of the task's container.

use std::collections::BTreeMap;

use api::definition::Port;
use api::published::{PUBLISH_LABEL, Publication};
use model::endpoints::{FIREWALLED_PORTS_LABEL, INTERNAL_PORTS_LABEL, LOCAL_PORTS_LABEL};
use model::flags::{BadFlag, invalid_flag};
use model::random::SeededRng;
use model::resources::{Amount, Ranges};
use model::{Resource, Resources};
use sdk::launch::TaskDescription;
use wire::v1::network_info::PortMapping;
use wire::v1::{self, NetworkInfo};

/// Random host ports are chosen from this many ports with the highest numbers, because users pick low numbers
/// themselves.
const MAX_CANDIDATES: usize = 1000;

/// A port of the container to publish on its host.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PublishedPort {
    /// The host port; none means any.
    host: Option<u16>,
    container: u16,
    protocol: &'static str,
    exposure: Exposure,
}

/// Who reaches a host port.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Exposure {
    Open,
    /// The clients that the host's firewall accepts.
    Firewalled,
    /// Only the agents, which forward this port of a Compose service to it.
    Behind(Publication),
}

impl Exposure {
    /// The labels of the task that list such a port, as for an instance of Marathon.
    fn labels(self) -> &'static [&'static str] {
        match self {
            Exposure::Open => &[],
            Exposure::Firewalled => &[FIREWALLED_PORTS_LABEL],
            Exposure::Behind(Publication { address: None, .. }) => &[INTERNAL_PORTS_LABEL],
            Exposure::Behind(_) => &[INTERNAL_PORTS_LABEL, LOCAL_PORTS_LABEL],
        }
    }
}

impl PublishedPort {
    /// Reads `80`, `8000:80` or `8000:53/udp`.
    pub fn read(text: &str) -> Result<PublishedPort, BadFlag> {
        let invalid = |why: &str| invalid_flag("publish", text, why);
        let expected = || invalid("expected a port of the container such as 80, or HOST:CONTAINER");
        let (ports, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
        let protocol = match protocol.trim().to_ascii_lowercase().as_str() {
            "tcp" => "tcp",
            "udp" => "udp",
            _ => return Err(invalid("expected tcp or udp after the '/'")),
        };
        let parts: Vec<&str> = ports.split(':').map(str::trim).collect();
        let (host, container) = match parts[..] {
            [container] => ("", container),
            [host, container] | ["" | "0.0.0.0", host, container] => (host, container),
            [_, _, _] => return Err(invalid("ports are published on all addresses; omit the address")),
            _ => return Err(expected()),
        };
        let port = |text: &str| text.parse::<u16>().ok().filter(|port| *port > 0);
        let is_any = ["", "0"].contains(&host);
        let host = if is_any { None } else { Some(port(host).ok_or_else(expected)?) };
        Ok(PublishedPort {
            host,
            container: port(container).ok_or_else(expected)?,
            protocol,
            exposure: Exposure::Open,
        })
    }

    /// Whether the host port is chosen at random, so that the user has to be informed.
    pub fn is_random(&self) -> bool {
        self.host.is_none() && !matches!(self.exposure, Exposure::Behind(_))
    }

    fn at(&self, host: u16) -> PortMapping {
        PortMapping {
            host_port: host.into(),
            container_port: self.container.into(),
            protocol: Some(self.protocol.to_owned()),
        }
    }
}

/// The `ports` of a Compose service, from the mappings of its app. Those that exist only for ingress are left out.
pub fn of_service(mappings: &[Port]) -> Vec<PublishedPort> {
    let mut ports = Vec::new();
    for mapping in mappings {
        let Some(&container) = mapping.container_port.get() else { continue };
        let publication = mapping.label(PUBLISH_LABEL).and_then(Publication::parse);
        let (host, exposure) = match (publication, mapping.host_port.get().copied()) {
            (Some(publication), _) => (None, Exposure::Behind(publication)),
            (None, Some(0)) => (None, Exposure::Firewalled),
            (None, Some(host)) => (Some(host), Exposure::Open),
            (None, None) => continue,
        };

        for name in mapping.protocol.as_str().split(',') {
            let protocol = if name == "udp" { "udp" } else { "tcp" };
            ports.push(PublishedPort { host, container, protocol, exposure });
        }
    }
    ports
}

/// The `ports` resource with exactly these port numbers.
fn resources(ports: impl IntoIterator<Item = u16>) -> Resources {
    let pairs = ports.into_iter().map(|port| (port.into(), port.into())).collect();
    let amount = Amount::Ranges(Ranges::from_pairs(pairs));
    let mut resources = Resources::none();
    resources.add_one(&Resource { name: "ports".into(), amount, kind: Default::default() });
    resources
}

/// The host ports that users requested by number.
pub fn fixed(ports: &[PublishedPort]) -> Resources {
    resources(ports.iter().filter_map(|port| port.host))
}

/// Assigns a host port to each published port, taking random ones from `unused`, the rest of an offer.
/// Returns the resources of the random ports, and all mappings. `None` if the offer has too few ports.
pub fn assign(
    ports: &[PublishedPort],
    unused: &Resources,
    random: &mut SeededRng,
) -> Option<(Resources, Vec<PortMapping>)> {
    let mut free = highest(&unused.ports());
    let (mut taken, mut mappings) = (Resources::none(), Vec::new());
    for port in ports {
        let host = match port.host {
            Some(host) => host,
            None if free.is_empty() => return None,
            None => {
                let index = random.below(free.len() as u64);
                let host = free.swap_remove(usize::try_from(index).ok()?);
                taken.add(&sdk::fit::pick(unused, &resources([host]))?);
                host
            }
        };
        mappings.push(port.at(host));
    }
    Some((taken, mappings))
}

/// Up to `MAX_CANDIDATES` valid port numbers from the ranges, highest first.
fn highest(ports: &Ranges) -> Vec<u16> {
    let last = u64::from(u16::MAX);
    let descending =
        ports.pairs().iter().rev().flat_map(|&(begin, end)| (begin.max(1)..=end.min(last)).rev());
    descending.filter_map(|port| u16::try_from(port).ok()).take(MAX_CANDIDATES).collect()
}

/// Maps the ports into the task's container, which gets a network of its own. Each port has one of the `mappings`.
pub fn apply(ports: &[PublishedPort], mappings: &[PortMapping], task: &mut TaskDescription) {
    if mappings.is_empty() {
        return;
    }
    let networks = &mut task.container_mut().network_infos;
    if networks.is_empty() {
        networks.push(NetworkInfo::default());
    }
    networks[0].port_mappings.extend(mappings.iter().cloned());

    let mut lists = BTreeMap::<&str, Vec<String>>::new();
    for (port, mapping) in ports.iter().zip(mappings) {
        for &key in port.exposure.labels() {
            lists.entry(key).or_default().push(mapping.host_port.to_string());
        }
        if let Exposure::Behind(publication) = port.exposure {
            let label = v1::Label { key: PUBLISH_LABEL.to_owned(), value: Some(publication.to_string()) };
            task.discovery.get_or_insert_default().ports.get_or_insert_default().ports.push(v1::Port {
                number: mapping.host_port,
                protocol: mapping.protocol.clone(),
                labels: Some(v1::Labels { labels: vec![label] }),
                ..v1::Port::default()
            });
        }
    }
    task.labels.extend(lists.into_iter().map(|(key, numbers)| (key.to_owned(), numbers.join(","))));
}

#[cfg(test)]
mod tests {
    use model::Role;
    use model::resources::parse;

    use super::*;

    #[test]
    fn ports_use_docker_syntax() {
        for (text, expected) in [
            ("80", Ok((None, 80, "tcp"))),
            ("8000:80", Ok((Some(8000), 80, "tcp"))),
            (" 8000 : 53/UDP", Ok((Some(8000), 53, "udp"))),
            (":80", Ok((None, 80, "tcp"))),
            ("0:80", Ok((None, 80, "tcp"))),
            ("0.0.0.0:8000:80", Ok((Some(8000), 80, "tcp"))),
            ("127.0.0.1:8000:80", Err("omit the address")),
            ("80/sctp", Err("tcp or udp")),
            ("8000-8010:80", Err("HOST:CONTAINER")),
            ("8000:0", Err("HOST:CONTAINER")),
            ("a:b:c:d", Err("HOST:CONTAINER")),
            ("", Err("HOST:CONTAINER")),
        ] {
            match (PublishedPort::read(text), expected) {
                (Ok(port), Ok(expected)) => {
                    assert_eq!((port.host, port.container, port.protocol), expected, "{text}");
                }
                (Err(error), Err(words)) => assert!(error.to_string().contains(words), "{error}"),
                (read, _) => panic!("{text}: {read:?}"),
            }
        }
    }

    #[test]
    fn ports_of_the_host_come_from_the_offer() {
        let offered = |text: &str| parse(text, &Role::star()).unwrap();
        let ports = ["8000:80", "81", "82"].map(|text| PublishedPort::read(text).unwrap());
        assert_eq!(fixed(&ports).to_string(), "ports:[8000-8000]");
        let mut random = SeededRng::new(1);
        let (taken, mappings) = assign(&ports, &offered("ports:[1-1,31000-32000]"), &mut random).unwrap();
        let chosen: Vec<u32> = mappings.iter().map(|mapping| mapping.host_port).collect();
        assert!(chosen[0] == 8000 && chosen[1] != chosen[2], "{chosen:?}");
        assert!(chosen[1..].iter().all(|port| (31_000..=32_000).contains(port)), "{chosen:?}");
        assert_eq!(taken.ports().numbers().count(), 2);
        assert_eq!(assign(&ports, &offered("ports:[5-5]"), &mut random), None);
        assert!(assign(&ports[..1], &Resources::none(), &mut random).is_some());
    }

    #[test]
    fn ports_of_a_service_are_no_more_open_than_for_its_instances() {
        let mappings: Vec<Port> = client::view(&serde_json::json!([
            {"containerPort": 1, "labels": {PUBLISH_LABEL: "3000"}},
            {"containerPort": 2, "labels": {PUBLISH_LABEL: "127.0.0.1:5432"}},
            {"containerPort": 3, "hostPort": 0},
            {"containerPort": 4},
        ]));
        let ports = of_service(&mappings);
        let assigned: Vec<_> = ports.iter().map(|port| port.at(port.container)).collect();
        let mut task = TaskDescription::default();
        apply(&ports, &assigned, &mut task);

        assert_eq!(ports.len(), 3);
        assert_eq!(Publication::of_task(task.discovery.as_ref()).count(), 2);
        let expected =
            [(INTERNAL_PORTS_LABEL, "1,2"), (LOCAL_PORTS_LABEL, "2"), (FIREWALLED_PORTS_LABEL, "3")];
        assert_eq!(task.labels, expected.map(|(key, list)| (key.to_owned(), list.to_owned())));
    }

    #[test]
    fn only_a_task_with_ports_gets_a_network() {
        let mut task = TaskDescription::default();
        apply(&[], &[], &mut task);
        assert_eq!(task.container, None);
        let port = PublishedPort::read("80").unwrap();
        apply(&[port], &[port.at(31_000)], &mut task);
        let networks = task.container.unwrap().network_infos;
        assert_eq!((networks.len(), networks[0].port_mappings[0].host_port), (1, 31_000));
    }
}
