//! Allocates ports of hosts.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use api::PathId;
use model::random::SeededRng;
use model::resources::{Amount, Ranges, Resource};
use model::services::{PUBLISH_LABEL, Publication};

use super::spec::{PodContainer, Spec, exposes};

/// The host port that a port definition, a mapping or an endpoint requests.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum PortRequest {
    None,
    Any,
    Fixed(u16),
}

impl Spec {
    /// The ports that an instance needs on its host, one for each port definition or mapping, or for each endpoint of a
    /// pod. Exposed ports always have one.
    pub fn host_ports(&self) -> impl Iterator<Item = PortRequest> + '_ {
        let request = |port| if port == 0 { PortRequest::Any } else { PortRequest::Fixed(port) };
        let definitions = self.port_definitions.iter().flatten();
        let definitions =
            definitions.map(move |d| if self.require_ports { request(d.port) } else { PortRequest::Any });
        let mapped = self.port_mappings().iter().enumerate().map(move |(i, mapping)| {
            mapping.host_port.or_else(|| exposes(&self.labels, &mapping.labels, i).then_some(0))
        });
        let containers = self.pod.iter().flat_map(|pod| &pod.containers);
        let endpoints = containers.flat_map(endpoint_ports);
        definitions.chain(mapped.chain(endpoints).map(move |port| port.map_or(PortRequest::None, request)))
    }

    /// The ports that an instance needs on its host and that can't be chosen. Two protocols may share one.
    pub(super) fn fixed_ports(&self) -> impl Iterator<Item = u16> + '_ {
        self.host_ports().filter_map(|request| match request {
            PortRequest::Fixed(port) => Some(port),
            PortRequest::None | PortRequest::Any => None,
        })
    }
}

/// The host port that each endpoint of a container requests: `None` for no port, 0 for any.
fn endpoint_ports(container: &PodContainer) -> impl Iterator<Item = Option<u16>> + '_ {
    container.endpoints.iter().enumerate().map(move |(i, endpoint)| {
        endpoint.host_port.or_else(|| exposes(&container.labels, &endpoint.labels, i).then_some(0))
    })
}

pub(super) fn fixed_ports(spec: &Spec) -> Ranges {
    Ranges::from_pairs(spec.fixed_ports().map(|port| (port.into(), port.into())).collect())
}

/// Whether these free ports suffice for an instance.
pub(super) fn fit(spec: &Spec, free: &Ranges) -> bool {
    let fixed = fixed_ports(spec);
    let dynamic_count = spec.host_ports().filter(|request| *request == PortRequest::Any).count();
    let needed = number_of(&fixed) + dynamic_count as u64;
    free.contains(&fixed) && (needed == 0 || number_of(free) >= needed)
}

/// The ports that apps publish. Agents hold them, but may still offer them.
#[derive(Clone, Debug, Default)]
pub(super) struct PublishedPorts(BTreeMap<PathId, Ranges>);

impl PublishedPorts {
    pub(super) fn update(&mut self, app: &PathId, spec: Option<&Spec>) {
        let labels = spec
            .into_iter()
            .flat_map(Spec::port_mappings)
            .filter_map(|mapping| mapping.labels.get(PUBLISH_LABEL));
        let ports = labels
            .filter_map(|text| Publication::parse(text))
            .map(|published| (published.port.into(), published.port.into()));
        let ports = Ranges::from_pairs(ports.collect());
        if ports.is_empty() {
            self.0.remove(app);
        } else {
            self.0.insert(app.clone(), ports);
        }
    }

    /// Whether a resource has a published port.
    pub(super) fn has_any_of(&self, resource: &Resource) -> bool {
        let Amount::Ranges(ports) = &resource.amount else { return false };
        let mut rest = ports.clone();
        self.0.values().for_each(|published| rest.subtract(published));
        rest != *ports
    }

    /// The offered ports without the published ones, if the rest suffices. Otherwise the launch fails, and its status says why.
    pub(super) fn avoid(&self, spec: &Spec, offered: Ranges) -> Ranges {
        let mut rest = offered.clone();
        self.0.values().for_each(|ports| rest.subtract(ports));
        if fit(spec, &rest) { rest } else { offered }
    }
}

/// Chooses the ports of an instance: 0 for definitions that need none. Other ports are random, so that a freed port
/// doesn't soon belong to another app; those in `preferred` are used first.
pub(super) fn choose(
    spec: &Spec,
    free: &Ranges,
    preferred: Option<&RangeInclusive<u16>>,
    random: &mut SeededRng,
) -> Option<Vec<u16>> {
    let fixed = fixed_ports(spec);
    if !free.contains(&fixed) {
        return None;
    }

    let mut rest = free.clone();
    rest.subtract(&fixed);
    let mut choose_one = || {
        let preferred = preferred.map(|bounds| within(&rest, bounds)).filter(|ports| !ports.is_empty());
        let from = preferred.as_ref().unwrap_or(&rest);
        let port = nth(from, random.below(number_of(from)))?;
        rest.subtract(&Ranges::one(port, port));
        u16::try_from(port).ok()
    };
    let choose = |request| match request {
        PortRequest::None => Some(0),
        PortRequest::Any => choose_one(),
        PortRequest::Fixed(port) => Some(port),
    };
    spec.host_ports().map(choose).collect()
}

/// The part of `ranges` that lies in `bounds`.
fn within(ranges: &Ranges, bounds: &RangeInclusive<u16>) -> Ranges {
    let (first, last) = (u64::from(*bounds.start()), u64::from(*bounds.end()));
    let pairs = ranges.pairs().iter().map(|&(begin, end)| (begin.max(first), end.min(last)));
    Ranges::from_pairs(pairs.collect())
}

fn number_of(ranges: &Ranges) -> u64 {
    ranges.pairs().iter().map(|(begin, end)| end - begin + 1).sum()
}

/// The port at position `n` in the ranges, counted from 0.
fn nth(ranges: &Ranges, mut n: u64) -> Option<u64> {
    for (begin, end) in ranges.pairs() {
        let length = end - begin + 1;
        if n < length {
            return Some(begin + n);
        }
        n -= length;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::logic::spec::{Container, PortDefinition, PortMapping};

    fn mapped(host_ports: &[Option<u16>]) -> Spec {
        let mapping =
            |host_port: &Option<u16>| PortMapping { host_port: *host_port, ..PortMapping::default() };
        let port_mappings = Some(host_ports.iter().map(mapping).collect());
        Spec { container: Some(Container { port_mappings, ..Container::default() }), ..Spec::default() }
    }

    fn choose_from(spec: &Spec, free: &[(u64, u64)]) -> Option<Vec<u16>> {
        let free = Ranges::from_pairs(free.to_vec());
        let chosen = choose(spec, &free, None, &mut SeededRng::new(1));
        assert_eq!(chosen.is_some(), fit(spec, &free));
        chosen
    }

    #[test]
    fn published_ports_are_not_chosen_as_host_ports() {
        let labels = [(PUBLISH_LABEL.to_owned(), "31000".to_owned())].into();
        let port_mappings = Some(vec![PortMapping { labels, ..PortMapping::default() }]);
        let spec =
            Spec { container: Some(Container { port_mappings, ..Container::default() }), ..Spec::default() };
        let mut published = PublishedPorts::default();
        for (deployed, first) in [(Some(&spec), 31_001), (None, 31_000)] {
            published.update(&PathId::new("/web"), deployed);
            assert_eq!(published.avoid(&spec, Ranges::one(31_000, 31_001)), Ranges::one(first, 31_001));
        }
    }

    #[test]
    fn fixed_ports_are_allocated_before_dynamic_ones() {
        let spec = mapped(&[Some(0), Some(81), None]);
        assert_eq!(choose_from(&spec, &[(80, 81)]), Some(vec![80, 81, 0]));
        assert_eq!(choose_from(&spec, &[(80, 80), (90, 99)]), None);
        assert_eq!(choose_from(&spec, &[(81, 81)]), None);
        assert_eq!(choose_from(&mapped(&[Some(53), Some(53)]), &[(53, 53)]), Some(vec![53, 53]));
        assert_eq!(choose_from(&mapped(&[None]), &[]), Some(vec![0]));
    }

    #[test]
    fn exposed_ports_get_a_host_port() {
        let mut spec = mapped(&[None, None]);
        spec.labels.insert("HAPROXY_1_VHOST".to_owned(), "shop.example".to_owned());
        assert_eq!(choose_from(&spec, &[(90, 90)]), Some(vec![0, 90]));
        let container = spec.container.as_mut().unwrap();
        let mappings = container.port_mappings.as_mut().unwrap();
        mappings[0].labels.insert("VIP_0".to_owned(), "/web:80".to_owned());
        assert_eq!(choose_from(&spec, &[(90, 90)]), None);
    }

    #[test]
    fn dynamic_ports_come_from_the_preferred_range_first() {
        let free = Ranges::from_pairs(vec![(1, 30_999), (31_000, 31_001)]);
        let spec = mapped(&[Some(0), Some(80), Some(0), Some(0)]);
        let chosen = choose(&spec, &free, Some(&(31_000..=32_000)), &mut SeededRng::new(1)).unwrap();
        let mut preferred = [chosen[0], chosen[2]];
        preferred.sort_unstable();
        assert_eq!((preferred, chosen[1]), ([31_000, 31_001], 80));
        assert!(chosen[3] < 31_000);
    }

    #[test]
    fn service_ports_equal_host_ports_only_with_require_ports() {
        let definitions = vec![PortDefinition { port: 8080, ..PortDefinition::default() }];
        let mut spec = Spec { port_definitions: Some(definitions), ..Spec::default() };
        assert_eq!(choose_from(&spec, &[(31000, 31000)]), Some(vec![31000]));
        spec.require_ports = true;
        assert_eq!(choose_from(&spec, &[(31000, 31000)]), None);
        assert_eq!(choose_from(&spec, &[(8000, 9000)]), Some(vec![8080]));
    }
}
