//! The agent's copy of the instances of services, and what each container sees of them. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use model::endpoints::EndpointStatus;
use model::networks::Subnet;
use model::services::Publication;
use model::stack_networks::StackNetworks;
use wire::link::{self, ServiceInstance};

use super::docker_names::{ContainerName, split_network};
use super::member::Member;
use crate::ports::{Protocol, TransportAddress};

/// How long the names of a service without instances resolve, so that no client caches their absence during a restart.
const NAME_RETENTION: Duration = Duration::from_secs(10);
/// How long a new instance without a health check gets to open its ports, if others can serve meanwhile.
const WARM_UP: Duration = Duration::from_secs(2);

/// The range of service addresses. It is reserved, so it hides no real host.
pub(super) fn address_range() -> Subnet {
    Subnet::around(Ipv4Addr::new(240, 0, 0, 0), 5)
}

/// The addresses for a service, in order of preference. They follow from its path (FNV-1a), and must never change.
fn addresses_for(path: &str) -> impl Iterator<Item = Ipv4Addr> + use<> {
    let hash = const_fnv1a_hash::fnv1a_hash_str_32(path);
    let range = address_range();
    // Linear probing: the hash plus 0, 1, 2, … gives the host bits.
    let candidates = (0..u32::MAX)
        .map(move |step| range.network() | (Ipv4Addr::from_bits(hash.wrapping_add(step)) & !range.netmask()));
    candidates.filter(|address| !matches!(address.octets()[3], 0 | 255))
}

#[derive(Debug, Default)]
pub(super) struct Directory {
    instances: BTreeMap<String, ServiceInstance>,
    /// The instances that warm up or have stopped, each with the end of that phase.
    warming: BTreeMap<String, Instant>,
    stopped: BTreeMap<String, Instant>,
}

/// The receivers behind an address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Backends<T> {
    /// Those that get new connections.
    pub serving: Vec<T>,
    /// Those that keep theirs.
    pub connected: BTreeSet<T>,
}

/// A service as one container sees it.
#[derive(Clone, Debug)]
pub(super) struct Visible<'a> {
    pub address: Ipv4Addr,
    /// Each with its address in a common network.
    pub instances: Vec<(&'a ServiceInstance, Ipv4Addr)>,
    /// With one instance: its usual address, to which the names resolve instead.
    pub named: Option<Ipv4Addr>,
}

impl Visible<'_> {
    fn is_in(&self, network: &str) -> bool {
        self.instances
            .iter()
            .filter_map(|(instance, _)| stack_networks(instance))
            .any(|joined| joined.names().any(|name| name == network))
    }

    /// The named address while the instance has another one, because a lost agent holds it. Clients may have cached it.
    pub(super) fn moved(&self) -> Option<Ipv4Addr> {
        let serving = serving(&self.instances);
        self.named.filter(|named| serving.iter().all(|(_, address)| address != named))
    }
}

/// The Compose networks of an instance, if its task has them in a label.
fn stack_networks(instance: &ServiceInstance) -> Option<StackNetworks> {
    if instance.stack_networks.is_empty() {
        return None;
    }
    StackNetworks::parse(&instance.stack_networks).ok()
}

/// Whether a container and an instance belong to one stack, but share none of its Compose networks.
fn is_separated(member: &Member, instance: &ServiceInstance) -> bool {
    let Some(separation) = &member.separation else { return false };
    // Most labels are a single common network. They aren't parsed, since each query checks every instance.
    if instance.stack != member.stack
        || separation.networks.names().any(|name| name == instance.stack_networks)
    {
        return false;
    }
    stack_networks(instance).is_some_and(|other| !separation.networks.shares_network_with(&other))
}

/// The interface by which a container reaches an instance. Across stacks, one side must have the network as external.
fn common_interface<'a>(
    member: &Member,
    instance: &'a ServiceInstance,
) -> Option<&'a link::ServiceInterface> {
    if is_separated(member, instance) {
        return None;
    }
    let is_same_stack = instance.stack == member.stack;
    instance.interfaces.iter().find(|interface| {
        member
            .networks
            .get(&interface.network)
            .is_some_and(|is_external| is_same_stack || *is_external || interface.is_external)
    })
}

/// The `named_address` on which the running instances of a service agree, or all instances if none runs. 0 means unset.
fn named_address(member: &Member, instances: &[(&ServiceInstance, Ipv4Addr)]) -> Option<Ipv4Addr> {
    let has_running = instances.iter().any(|(instance, _)| status(instance) != EndpointStatus::Down);
    let deciding =
        instances.iter().filter(|(instance, _)| !has_running || status(instance) != EndpointStatus::Down);
    let mut addresses = deciding
        .map(|(instance, _)| common_interface(member, instance).map_or(0, |common| common.named_address));
    let first = addresses.next()?;
    (first != 0 && addresses.all(|other| other == first)).then(|| Ipv4Addr::from_bits(first))
}

fn status(instance: &ServiceInstance) -> EndpointStatus {
    EndpointStatus::from_rank(instance.rank)
}

/// The instances that get new connections: the best-rated ones, even if none is healthy.
fn serving<'a, T: Copy>(instances: &[(&'a ServiceInstance, T)]) -> Vec<(&'a ServiceInstance, T)> {
    // The lowest status is the best. If all instances are down, none serves.
    let best = instances
        .iter()
        .map(|(instance, _)| status(instance))
        .min()
        .filter(|best| *best != EndpointStatus::Down);
    instances.iter().copied().filter(|(instance, _)| Some(status(instance)) == best).collect()
}

impl Directory {
    pub(super) fn from_snapshot(snapshot: link::Services) -> Directory {
        let instances =
            snapshot.instances.into_iter().map(|instance| (instance.id.clone(), instance)).collect();
        Directory { instances, ..Directory::default() }
    }

    pub(super) fn snapshot(&self) -> link::Services {
        link::Services { instances: self.instances().cloned().collect(), ..link::Services::default() }
    }

    /// A copy with the instances that have published ports.
    pub(super) fn with_ports(&self) -> Directory {
        let instances = self.instances().filter(|instance| !instance.ports.is_empty());
        let instances = instances.map(|instance| (instance.id.clone(), instance.clone())).collect();
        Directory { instances, warming: self.warming.clone(), stopped: BTreeMap::new() }
    }

    pub(super) fn instances(&self) -> impl Iterator<Item = &ServiceInstance> {
        self.instances.values()
    }

    /// The distinct sets of Compose networks among the labelled instances of a stack.
    pub(super) fn networks_in(&self, stack: &str) -> impl Iterator<Item = StackNetworks> {
        let mut by_label = BTreeMap::new();
        for instance in self.instances().filter(|instance| instance.stack == stack) {
            by_label.insert(instance.stack_networks.as_str(), instance);
        }
        by_label.into_values().filter_map(stack_networks)
    }

    /// The Compose networks of the running instance with an address in an overlay network.
    pub(super) fn networks_at(&self, network: &str, address: Ipv4Addr) -> Option<StackNetworks> {
        let is_at_address = |interface: &link::ServiceInterface| {
            interface.address == address.to_bits() && interface.network == network
        };
        let mut running = self.instances().filter(|instance| status(instance) != EndpointStatus::Down);
        running.find(|instance| instance.interfaces.iter().any(is_at_address)).and_then(stack_networks)
    }

    /// Whether a name belongs to a service of a container's stack that it shares no Compose network with.
    pub(super) fn hides(&self, member: &Member, name: &str) -> bool {
        let mut named = self.instances().filter(|instance| instance.names.iter().any(|alias| alias == name));
        named.any(|instance| is_separated(member, instance))
    }

    /// Whether a port is published only by earlier instances of the service at `path`, and by those of its stack that
    /// stop or are lost. Instances outlive their app while they stop, on a dead host, and after a restore.
    pub(super) fn is_held_for(&self, port: TransportAddress, path: &str) -> bool {
        use EndpointStatus::{Draining, Silent, Unreachable};
        let publication = Publication { port: port.port, address: Some(port.address) };
        let overlaps = |published: &link::ServicePort| {
            published.port == u32::from(port.port)
                && published.udp == (port.protocol == Protocol::Udp)
                && publication.overlaps(Publication {
                    address: published.address.map(Ipv4Addr::from_bits),
                    ..publication
                })
        };
        let stack = path.trim_start_matches('/').rsplit_once('/').map(|(stack, _)| stack);
        let yields = |instance: &ServiceInstance| {
            let is_in_stack = stack == Some(instance.stack.as_str());
            let is_stopping_or_lost = matches!(status(instance), Draining | Silent | Unreachable);
            instance.path == path || (is_in_stack && is_stopping_or_lost)
        };
        let mut holders = self.instances().filter(|instance| instance.ports.iter().any(overlaps)).peekable();
        holders.peek().is_some() && holders.all(yields)
    }

    /// Applies a snapshot or a delta from the master. A removed instance stays for a while as down, so that its names resolve.
    pub(super) fn apply(&mut self, mut message: link::Services, now: Instant) {
        for instance in message.instances.iter_mut().filter(|instance| instance.is_rank_assumed) {
            if let Some(former) = self.instances.get(&instance.id) {
                instance.rank = status(instance).assumed_after(status(former)).rank();
            }
        }

        let removed =
            if message.replaces { self.instances.keys().cloned().collect() } else { message.removed };
        for id in removed {
            if let Some(instance) = self.instances.get_mut(&id) {
                instance.rank = EndpointStatus::Down.rank();
                instance.ports.clear();
                self.stopped.entry(id).or_insert(now + NAME_RETENTION);
            }
        }

        for instance in message.instances {
            let was_down =
                self.instances.get(&instance.id).is_none_or(|before| status(before) == EndpointStatus::Down);
            if was_down && !instance.has_health_check && !message.replaces {
                self.warming.insert(instance.id.clone(), now + WARM_UP);
            }
            self.stopped.remove(&instance.id);
            self.instances.insert(instance.id.clone(), instance);
        }
    }

    /// When [`Directory::expire`] has something to do.
    pub(super) fn next_expiry(&self) -> Option<Instant> {
        self.warming.values().chain(self.stopped.values()).min().copied()
    }

    /// Ends warm-ups that are over, and forgets stopped instances whose names need not resolve any longer.
    pub(super) fn expire(&mut self, now: Instant) {
        self.warming.retain(|_, end| *end > now);
        for (id, _) in self.stopped.extract_if(.., |_, end| *end <= now) {
            self.instances.remove(&id);
        }
    }

    /// Chooses the receivers of new and of open connections. Instances that warm up get new ones only if no other can.
    pub(super) fn backends<T: Copy + Ord>(&self, instances: &[(&ServiceInstance, T)]) -> Backends<T> {
        let mut best = serving(instances);
        if best.iter().any(|(instance, _)| !self.warming.contains_key(&instance.id)) {
            best.retain(|(instance, _)| !self.warming.contains_key(&instance.id));
        }
        let reached = instances.iter().filter(|(instance, _)| {
            !matches!(status(instance), EndpointStatus::Down | EndpointStatus::Unreachable)
        });
        Backends {
            serving: best.iter().map(|(_, receiver)| *receiver).collect(),
            connected: reached.chain(&best).map(|(_, receiver)| *receiver).collect(),
        }
    }

    /// The services of a container's stack, and those of other stacks in a network that either side has as external.
    pub(super) fn visible_to(&self, member: &Member) -> Vec<Visible<'_>> {
        // Keyed by whether the service is in another stack, and by its path.
        let mut services: BTreeMap<(bool, &str), Vec<_>> = BTreeMap::new();
        for instance in self.instances().filter(|instance| !instance.names.is_empty()) {
            let Some(common) = common_interface(member, instance) else { continue };
            if common.address != 0 || status(instance) == EndpointStatus::Down {
                let is_in_other_stack = instance.stack != member.stack;
                let instances = services.entry((is_in_other_stack, instance.path.as_str())).or_default();
                instances.push((instance, Ipv4Addr::from_bits(common.address)));
            }
        }

        let running =
            services.values().flatten().filter(|(instance, _)| status(instance) != EndpointStatus::Down);
        let holders: BTreeMap<Ipv4Addr, &str> =
            running.map(|(instance, address)| (*address, instance.path.as_str())).collect();

        // The own stack comes first, so that no other one can take an address from it.
        let mut taken = BTreeSet::new();
        let mut visible = Vec::new();
        for ((_, path), instances) in services {
            // A usual address is dropped if a running instance of another service has it.
            let named = named_address(member, &instances)
                .filter(|named| holders.get(named).is_none_or(|holder| *holder == path));
            if let Some(address) = addresses_for(path).find(|address| taken.insert(*address)) {
                visible.push(Visible { address, instances, named });
            }
        }
        visible
    }

    /// The name of the service that has an address, or whose instance has it.
    pub(super) fn find_name(&self, member: &Member, address: Ipv4Addr) -> Option<String> {
        let has_address = |instance: &ServiceInstance| {
            let mut shared = instance
                .interfaces
                .iter()
                .filter(|interface| member.networks.contains_key(&interface.network));
            status(instance) != EndpointStatus::Down
                && shared.any(|interface| interface.address == address.to_bits())
        };
        let visible = self.visible_to(member);
        let service = visible.iter().find(|service| {
            [Some(service.address), service.named].contains(&Some(address))
                || service.instances.iter().any(|(instance, _)| has_address(instance))
        })?;
        service.instances.first()?.0.names.first().cloned()
    }

    /// The addresses of a lower-case name without the final dot; none if it isn't that of a service.
    /// `tasks.NAME` yields the addresses of the instances instead of the service's.
    pub(super) fn resolve(&self, member: &Member, name: &str) -> Option<Vec<Ipv4Addr>> {
        let visible = self.visible_to(member);
        resolve_among(&visible, member, name).or_else(|| {
            // Docker: `NAME.NETWORK` selects among the members of that network.
            split_network(member, name).into_iter().find_map(|(name, network)| {
                let members: Vec<_> =
                    visible.iter().filter(|service| service.is_in(network)).cloned().collect();
                resolve_among(&members, member, name)
            })
        })
    }
}

fn resolve_among(visible: &[Visible<'_>], member: &Member, name: &str) -> Option<Vec<Ipv4Addr>> {
    find_addresses(visible, member, name, Lookup::Service)
        .or_else(|| find_addresses(visible, member, name.strip_prefix("tasks.")?, Lookup::Instances))
        .or_else(|| Some(vec![find_container(visible, &ContainerName::parse(name)?)?]))
}

/// The address of a replica. The service stands in for its only one, and for a number that a rolling update has left out.
fn find_container(visible: &[Visible<'_>], name: &ContainerName) -> Option<Ipv4Addr> {
    let service = visible
        .iter()
        .find(|service| service.instances.iter().any(|(instance, _)| name.has_service_of(instance)))?;
    let mut running = service.instances.clone();
    running.retain(|(instance, _)| status(instance) != EndpointStatus::Down);
    let count = u32::try_from(running.len()).ok()?;
    let service_address = service.named.unwrap_or(service.address);
    if name.number == 1 && count <= 1 {
        return Some(service_address);
    }

    running.retain(|(instance, _)| instance.replica == name.number);
    match serving(&running).first() {
        Some((_, address)) => Some(*address),
        None => (name.number <= count).then_some(service_address),
    }
}

/// Whose addresses a query asks for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Lookup {
    Service,
    Instances,
}

/// Ranks the services that share a name. Lower is better: the container's own stack wins, and then a running instance.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Distance {
    is_in_other_stack: bool,
    is_down: bool,
}

/// The distance of a service's nearest instance with this name; `None` if no instance has it.
fn distance(service: &Visible<'_>, member: &Member, name: &str) -> Option<Distance> {
    service
        .instances
        .iter()
        .map(|(instance, _)| *instance)
        .filter(|instance| instance.names.iter().any(|alias| alias == name))
        .map(|instance| Distance {
            is_in_other_stack: instance.stack != member.stack,
            is_down: status(instance) == EndpointStatus::Down,
        })
        .min()
}

/// The addresses of the nearest services with this name; `None` if no service has it.
fn find_addresses(
    visible: &[Visible<'_>],
    member: &Member,
    name: &str,
    lookup: Lookup,
) -> Option<Vec<Ipv4Addr>> {
    let nearest = visible.iter().filter_map(|service| distance(service, member, name)).min()?;

    let mut addresses = Vec::new();
    for service in visible.iter().filter(|service| distance(service, member, name) == Some(nearest)) {
        let serving = serving(&service.instances);
        let deciding = if serving.is_empty() { &service.instances } else { &serving };
        if lookup == Lookup::Instances || deciding.iter().any(|(instance, _)| instance.is_round_robin) {
            addresses.extend(serving.iter().map(|(_, address)| *address));
        } else {
            addresses.push(service.named.unwrap_or(service.address));
        }
    }
    Some(addresses)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::separation::Separation;

    /// An instance at 10.0.0.NUMBER in each network. All but the first are external.
    fn instance(number: u8, path: &str, networks: &[&str], status: EndpointStatus) -> ServiceInstance {
        let (stack, name) = path[1..].rsplit_once('/').unwrap();
        let interfaces = networks.iter().enumerate().map(|(index, network)| link::ServiceInterface {
            network: (*network).to_owned(),
            address: Ipv4Addr::new(10, 0, 0, number).to_bits(),
            is_external: index > 0,
            named_address: 0,
        });
        ServiceInstance {
            id: number.to_string(),
            path: path.to_owned(),
            stack: stack.to_owned(),
            names: vec![name.to_owned()],
            interfaces: interfaces.collect(),
            rank: status.rank(),
            ..ServiceInstance::default()
        }
    }

    fn member() -> Member {
        let networks = [("team".to_owned(), false), ("edge".to_owned(), true)].into();
        Member { stack: "shop".to_owned(), networks, ..Member::default() }
    }

    fn message(instances: Vec<ServiceInstance>) -> link::Services {
        link::Services { instances, ..link::Services::default() }
    }

    #[test]
    fn names_reach_the_own_stack_first_and_others_only_through_external_networks() {
        let ready = |number, path, networks: &[&str]| instance(number, path, networks, EndpointStatus::Ready);
        let directory = Directory::from_snapshot(message(vec![
            ready(1, "/shop/web", &["team"]),
            ready(2, "/blog/web", &["blog", "edge"]),
            ready(3, "/blog/api", &["blog", "edge"]),
            ready(4, "/staging/db", &["team"]),
            ServiceInstance { is_round_robin: true, ..ready(5, "/shop/peer", &["team"]) },
        ]));
        let resolve = |name| directory.resolve(&member(), name).map(|all| format!("{all:?}"));
        assert_eq!(resolve("web").unwrap(), "[243.167.143.167]", "running containers remember this address");
        assert_eq!(resolve("tasks.web").unwrap(), "[10.0.0.1]");
        assert_eq!(resolve("tasks.api").unwrap(), "[10.0.0.3]");
        assert_eq!(resolve("peer").unwrap(), "[10.0.0.5]");
        assert_eq!(resolve("db"), None);
    }

    #[test]
    fn names_of_a_stack_resolve_only_in_a_common_compose_network() {
        let joining = |number, path, networks: &str| ServiceInstance {
            stack_networks: networks.to_owned(),
            ..instance(number, path, &["team", "edge"], EndpointStatus::Ready)
        };
        let directory = Directory::from_snapshot(message(vec![
            joining(1, "/shop/app", "back,front"),
            joining(2, "/shop/db", "back;internal"),
            joining(3, "/shop/old", ""),
            joining(4, "/blog/api", "back"),
            joining(5, "/shop/web", "front"),
            joining(6, "/shop/web", "front"),
        ]));
        let separation = Separation::new("shop", StackNetworks::parse("front").unwrap());
        let proxy = Member { separation: Some(separation), ..member() };
        for (name, is_visible) in [("app", true), ("db", false), ("old", true), ("api", true), ("web", true)]
        {
            assert_eq!(directory.resolve(&proxy, name).is_some(), is_visible, "{name}");
            assert_eq!(directory.hides(&proxy, name), !is_visible, "{name}");
            assert!(
                directory.resolve(&member(), name).is_some(),
                "a container without the label sees {name}"
            );
        }
        assert_eq!(directory.find_name(&proxy, Ipv4Addr::new(10, 0, 0, 2)), None);
        assert_eq!(directory.networks_in("shop").count(), 3);
    }

    #[test]
    fn docker_names_select_a_replica_or_a_network() {
        let replica = |number, path, replica, networks: &str| ServiceInstance {
            replica,
            stack_networks: networks.to_owned(),
            ..instance(number, path, &["team", "edge"], EndpointStatus::Ready)
        };
        let directory = Directory::from_snapshot(message(vec![
            replica(1, "/shop/web", 2, "shop_default"),
            replica(2, "/shop/db", 1, "shop_back"),
            replica(3, "/my-blog/web", 1, "Edge"),
            replica(4, "/my-blog/web", 3, "Edge"),
        ]));
        let separation = Separation::new("shop", StackNetworks::parse("Edge,shop_default").unwrap());
        let proxy = Member { separation: Some(separation), ..member() };
        let resolve = |name| directory.resolve(&proxy, name).map(|addresses| addresses[0]);

        for name in ["shop-web-1", "shop_web_1", "web.shop_default", "shop-web-1.shop_default"] {
            assert_eq!(resolve(name), addresses_for("/shop/web").next(), "{name}");
        }
        for name in ["web.edge", "my_blog-web-2"] {
            assert_eq!(resolve(name), addresses_for("/my-blog/web").next(), "{name}");
        }
        assert_eq!(resolve("my_blog-web-1"), Some(Ipv4Addr::new(10, 0, 0, 3)));
        for name in ["shop-web-0", "shop-web-3", "shop-db-1", "db.shop_back", "shop-web-1.edge", "web.com"] {
            assert_eq!(resolve(name), None, "{name}");
        }
    }

    #[test]
    fn address_leads_to_the_best_instances_and_outlasts_them() {
        use EndpointStatus::{Draining, NotReady, Ready};
        let mut directory = Directory::default();
        let mut now = Instant::now();
        for (number, status, expected) in [
            (1, NotReady, &[1][..]),
            (2, Ready, &[2]),
            (3, Ready, &[2]),
            (3, Ready, &[2, 3]),
            (2, Draining, &[3]),
        ] {
            directory.apply(message(vec![instance(number, "/shop/web", &["team"], status)]), now);
            let serving = directory.backends(&directory.visible_to(&member())[0].instances).serving;
            assert_eq!(serving.iter().map(|address| address.octets()[3]).collect::<Vec<_>>(), expected);
            now += WARM_UP;
            directory.expire(now);
        }
        let address = directory.resolve(&member(), "web");
        directory.apply(link::Services { replaces: true, ..message(Vec::new()) }, now);
        assert_eq!(directory.resolve(&member(), "web"), address);
        assert_eq!(directory.resolve(&member(), "tasks.web"), Some(Vec::new()));
        directory.expire(now + NAME_RETENTION);
        assert_eq!(directory.resolve(&member(), "web"), None);
    }

    #[test]
    fn instance_that_was_not_ready_gets_no_connections_after_a_failover() {
        use EndpointStatus::{NotReady, Ready};
        let web = |number, status| instance(number, "/shop/web", &["team"], status);
        let mut directory = Directory::from_snapshot(message(vec![web(1, Ready), web(2, NotReady)]));
        for (is_rank_assumed, expected) in [(true, 1), (true, 1), (false, 2)] {
            let instances = [1, 2].map(|number| ServiceInstance { is_rank_assumed, ..web(number, Ready) });
            directory.apply(link::Services { replaces: true, ..message(instances.into()) }, Instant::now());
            let serving = directory.backends(&directory.visible_to(&member())[0].instances).serving;
            assert_eq!(serving.len(), expected);
        }
    }

    #[test]
    fn name_of_a_sole_instance_is_its_address_and_follows_it_to_another_one() {
        use EndpointStatus::{Down, Ready, Unreachable};
        let usual = Ipv4Addr::new(10, 0, 0, 1);
        let sole = |number, status| {
            let mut sole_instance = instance(number, "/shop/web", &["team"], status);
            sole_instance.interfaces[0].named_address = usual.to_bits();
            sole_instance
        };
        let seen = |instances| {
            let directory = Directory::from_snapshot(message(instances));
            let visible = directory.visible_to(&member());
            let is_moved = visible.last().unwrap().moved().is_some();
            (
                directory.resolve(&member(), "web") == Some(vec![usual]),
                is_moved,
                directory.find_name(&member(), usual),
            )
        };
        let web = Some("web".to_owned());
        assert_eq!(seen(vec![sole(1, Ready)]), (true, false, web.clone()));
        assert!(seen(vec![sole(0, Down)]).0, "peers that start together resolve each other");
        assert_eq!(seen(vec![sole(1, Unreachable), sole(2, Ready)]), (true, true, web.clone()));
        assert_eq!(
            seen(vec![sole(1, Ready), instance(2, "/shop/web", &["team"], Ready)]),
            (false, false, web)
        );
        let other = instance(1, "/shop/db", &["team"], Ready);
        assert_eq!(seen(vec![other, sole(2, Ready)]), (false, false, Some("db".to_owned())));
    }

    #[test]
    fn port_passes_to_its_own_service_and_to_the_successor_of_a_stopping_one() {
        use EndpointStatus::{Draining, Ready};
        for (status, port, path, expected) in [
            (Ready, 5432, "/shop/db", true),
            (Ready, 5433, "/shop/db", false),
            (Ready, 5432, "/shop/pg", false),
            (Draining, 5432, "/shop/pg", true),
            (Draining, 5432, "/blog/db", false),
        ] {
            let ports = vec![link::ServicePort { port: 5432, ..link::ServicePort::default() }];
            let holder = ServiceInstance { ports, ..instance(1, "/shop/db", &[], status) };
            let port = TransportAddress { address: Ipv4Addr::LOCALHOST, protocol: Protocol::Tcp, port };
            assert_eq!(
                Directory::from_snapshot(message(vec![holder])).is_held_for(port, path),
                expected,
                "{path}"
            );
        }
    }

    #[test]
    fn addresses_of_services_never_change() {
        assert_eq!(addresses_for("/shop/db").next(), Some(Ipv4Addr::new(244, 142, 57, 81)));
    }
}
