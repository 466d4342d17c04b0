//! The container of a service: its resolver settings, and the nftables table in its network namespace.
//!
//! Service addresses are translated there, before a packet leaves. So instances see their client's address, and a
//! container reaches nothing that it couldn't reach directly.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::{Arc, Weak};

use model::docker::{NameResolution, Parameters};
use model::networks::wanted;
use model::services::{RESOLVER, is_external_network, stack_domain, stack_of};
use runtime::{Network, NetworkNamespace};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use super::directory::{Backends, Directory, address_range};
use crate::dns::{self, DNS_PORT, forwarder::open_sockets};
use crate::kernel::conntrack;
use crate::kernel::netlink::Netlink;
use crate::kernel::nftables::{self, Hook, IPV4, Transaction, Verdict};
use crate::ports::Protocol;
use crate::request::Request;
use crate::separation::Separation;

const TABLE: &str = "tepui-services";
/// Queries are redirected here, so that the container can run a DNS server of its own.
const LISTENER: SocketAddrV4 = SocketAddrV4::new(RESOLVER, 54);
/// The number of name servers that libc uses.
const MAX_UPSTREAMS: usize = 3;

/// Stored as JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Member {
    pub stack: String,
    /// Its networks, each with whether it is external.
    pub networks: BTreeMap<String, bool>,
    /// The name servers for all other names.
    pub upstreams: Vec<IpAddr>,
    /// The name servers that its network provides, which know the cluster's names.
    pub cluster_servers: Vec<IpAddr>,
    /// Set if its task has its Compose networks in a label.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub separation: Option<Separation>,
}

/// Whether a container's `resolv.conf` names the embedded resolver, and has its DNS parameters already.
#[must_use]
pub fn has_resolver(network: &Network) -> bool {
    matches!(network, Network::Attached(network) if network.resolv_conf.starts_with(&format!("nameserver {RESOLVER}\n")))
}

impl Member {
    /// Whether all of its networks are internal.
    pub(super) fn is_internal(&self) -> bool {
        self.separation.as_ref().is_some_and(|separation| separation.networks.is_internal())
    }

    /// The member and its `resolv.conf`, given that of its network; none unless the container is a service's.
    pub(crate) fn of(
        request: &Request<'_>,
        separation: Option<Separation>,
        resolv_conf: &str,
    ) -> Option<(Member, String)> {
        let stack = stack_of(request.labels, request.info)?;
        // The task's `dns*` parameters take precedence over the network's resolv.conf.
        let requested = dns_parameters(request)?;
        let search = search_domains(requested.search, stack, resolv_conf);
        let options = resolver_options(requested.options, resolv_conf);
        let cluster_servers: Vec<IpAddr> =
            values_of("nameserver", resolv_conf).iter().filter_map(|text| text.parse().ok()).collect();
        let upstreams = upstream_servers(requested.servers, &cluster_servers);
        let mut networks = BTreeMap::new();
        for (index, interface) in wanted(request.info).into_iter().enumerate() {
            networks.insert(interface.network, is_external_network(request.labels, index));
        }
        let member = Member { stack: stack.to_owned(), networks, upstreams, cluster_servers, separation };
        Some((member, dns::resolv_conf(&[RESOLVER], &[("search", &search), ("options", &options)])))
    }
}

/// Parses a task's `dns*` parameters; `None` if one is invalid, or the container has no Docker settings.
fn dns_parameters(request: &Request<'_>) -> Option<NameResolution> {
    let docker = request.info?.docker.as_ref()?;
    let mut parameters = Parameters::default();
    for parameter in docker.parameters.iter().filter(|parameter| parameter.key.contains("dns")) {
        parameters.add(&parameter.key, &parameter.value).ok()?;
    }
    Some(parameters.names)
}

/// The words after a keyword, in all lines that begin with it.
fn values_of(keyword: &str, resolv_conf: &str) -> Vec<String> {
    let lines = resolv_conf.lines().filter_map(|line| line.strip_prefix(keyword));
    lines.flat_map(str::split_whitespace).map(str::to_owned).collect()
}

/// The requested `domains` except that of the stack, or else those in `resolv_conf`.
fn search_domains(mut domains: Vec<String>, stack: &str, resolv_conf: &str) -> Vec<String> {
    domains.retain(|domain| *domain != stack_domain(stack));
    if domains.is_empty() {
        // Docker: the host's domains are the default. Of several lines the last counts.
        let last = resolv_conf.lines().rfind(|line| line.starts_with("search") || line.starts_with("domain"));
        domains = last.unwrap_or_default().split_whitespace().skip(1).map(str::to_owned).collect();
    }
    domains.retain(|domain| domain != ".");
    domains
}

/// The requested `options`, or else those in `resolv_conf`.
fn resolver_options(mut options: Vec<String>, resolv_conf: &str) -> Vec<String> {
    if options.is_empty() {
        options = values_of("options", resolv_conf);
        options.retain(|option| !option.starts_with("ndots:"));
    }
    // Docker: bare names are tried before the search domains.
    if !options.iter().any(|option| option.starts_with("ndots:")) {
        options.push("ndots:0".to_owned());
    }
    options
}

/// The requested `servers` except the embedded resolver, or else those of the cluster.
fn upstream_servers(mut servers: Vec<IpAddr>, cluster_servers: &[IpAddr]) -> Vec<IpAddr> {
    servers.retain(|server| *server != IpAddr::V4(RESOLVER));
    servers.truncate(MAX_UPSTREAMS);
    if servers.is_empty() { cluster_servers.to_vec() } else { servers }
}

type Addresses = BTreeMap<Ipv4Addr, Backends<Ipv4Addr>>;

/// A member with sockets in its namespace.
pub(super) struct OpenMember {
    pub member: Member,
    namespace: NetworkNamespace,
    udp: OwnedFd,
    tcp: OwnedFd,
    filter: Arc<Netlink>,
    /// The rules in the kernel; unknown after a restart or an error.
    written: Option<Addresses>,
}

impl OpenMember {
    pub(super) fn open(member: Member, namespace: &NetworkNamespace) -> io::Result<OpenMember> {
        namespace.run(|| -> io::Result<OpenMember> {
            let (udp, tcp) = open_sockets(LISTENER.into())?;
            let namespace = NetworkNamespace::current()?;
            Ok(OpenMember {
                member,
                namespace,
                udp,
                tcp,
                filter: Arc::new(Netlink::netfilter()?),
                written: None,
            })
        })?
    }

    /// What the resolver needs.
    pub(super) fn descriptors(&self) -> [BorrowedFd<'_>; 3] {
        [self.namespace.as_fd(), self.udp.as_fd(), self.tcp.as_fd()]
    }

    /// Writes the DNAT rules of service addresses if they have changed, or the container has removed them. Returns the
    /// connections to reset if an instance may be gone.
    pub(super) fn write(&mut self, directory: &Directory) -> Result<Option<StaleConnections>, Errno> {
        let wanted = self.served_addresses(directory);
        let exists = nftables::has_table(&self.filter, IPV4, TABLE)?;
        if exists && self.written.as_ref() == Some(&wanted) {
            return Ok(None);
        }

        let before = self.written.take();
        let mut transaction = Transaction::new(IPV4, TABLE);
        if !exists {
            create(&mut transaction, self.member.networks.len() > 1);
        }

        // Each start of a service adds an address in all containers of its stack, so the other rules stay if they can.
        let is_subset =
            |before: &&Addresses| before.iter().all(|(address, old)| wanted.get(address) == Some(old));
        let kept = if exists { before.as_ref().filter(is_subset) } else { None };
        if kept.is_none() {
            transaction.flush("services");
        }

        let mut moved_now_or_before = moved_addresses(&wanted);
        if let Some(before) = &before {
            moved_now_or_before.extend(moved_addresses(before));
        }
        let has_unknown_rules = exists && before.is_none();
        if !moved_now_or_before.is_empty() || has_unknown_rules {
            write_moved(&mut transaction, &wanted);
        }
        for (address, backends) in &wanted {
            if !kept.is_some_and(|kept| kept.contains_key(address)) {
                distribute(&mut transaction, *address, &backends.serving);
            }
        }
        transaction.commit(&self.filter)?;

        let keeps_instances = before.is_some_and(|before| keeps_all_instances(&before, &wanted));
        let may_have_lost_instances = exists && (!moved_now_or_before.is_empty() || !keeps_instances);
        let stale = may_have_lost_instances.then(|| StaleConnections {
            filter: Arc::downgrade(&self.filter),
            kept: wanted.clone(),
            moved: moved_now_or_before,
        });
        self.written = Some(wanted);
        Ok(stale)
    }

    /// The addresses of the visible services that have a serving instance.
    fn served_addresses(&self, directory: &Directory) -> Addresses {
        let mut addresses = Addresses::new();
        for service in directory.visible_to(&self.member) {
            addresses.insert(service.address, directory.backends(&service.instances));
            if let Some(moved) = service.moved() {
                addresses.insert(moved, directory.backends(&service.instances));
            }
        }
        addresses.retain(|_, backends| !backends.serving.is_empty());
        addresses
    }
}

/// Those of the addresses that are the usual ones of instances, and so are outside of the range of services.
fn moved_addresses(addresses: &Addresses) -> BTreeSet<Ipv4Addr> {
    addresses.keys().copied().filter(|address| !address_range().contains(*address)).collect()
}

/// Writes the chain `moved`. Few containers ever need it, so it is added on demand. Adding it again has no effect.
fn write_moved(transaction: &mut Transaction<'_>, addresses: &Addresses) {
    transaction.base_chain("moved", "nat", Hook::Output, -104);
    transaction.flush("moved");
    for address in moved_addresses(addresses) {
        transaction.rule("moved", |rule| rule.sent_to(address).end(Verdict::Goto("services")));
    }
}

/// Adds an address to the chain `services`. The rules match with probability 1/n, 1/(n-1), … 1, so each instance gets an
/// equal share.
fn distribute(transaction: &mut Transaction<'_>, address: Ipv4Addr, instances: &[Ipv4Addr]) {
    for (index, instance) in instances.iter().enumerate() {
        transaction.rule("services", |rule| {
            rule.sent_to(address).one_in(instances.len() - index).translate_address(*instance);
        });
    }
}

fn keeps_all_instances(before: &Addresses, after: &Addresses) -> bool {
    before
        .iter()
        .all(|(address, old)| old.connected.iter().all(|backend| leads_to(after, *address, *backend)))
}

/// Whether an instance keeps its open connections to a service address.
fn leads_to(addresses: &Addresses, address: Ipv4Addr, instance: Ipv4Addr) -> bool {
    addresses.get(&address).is_some_and(|backends| backends.connected.contains(&instance))
}

/// A container's connections to instances that are gone.
pub(super) struct StaleConnections {
    filter: Weak<Netlink>,
    kept: Addresses,
    /// The usual addresses of instances that have, or just had, another one.
    moved: BTreeSet<Ipv4Addr>,
}

impl StaleConnections {
    /// Deletes their conntrack entries, so that UDP clients get another instance, and TCP clients a reset instead of silence.
    /// Takes milliseconds. Does nothing if the container is gone.
    pub(super) fn forget(&self) -> Result<(), Errno> {
        let Some(filter) = self.filter.upgrade() else { return Ok(()) };
        conntrack::forget_stale(&filter, self.moved.is_empty(), |addressed, reached| {
            let (IpAddr::V4(address), IpAddr::V4(instance)) = (addressed.address, reached.address) else {
                return false;
            };
            match self.kept.get(&address) {
                // A connection to a moved address that isn't translated yet leads to the lost instance.
                Some(backends) => instance == address || !backends.connected.contains(&instance),
                None => {
                    address_range().contains(address)
                        || (self.moved.contains(&address) && instance != address)
                }
            }
        })
    }
}

/// Creates the fixed rules: service addresses go to the chain `services`, and DNS queries to the resolver's listener.
fn create(transaction: &mut Transaction<'_>, has_several_networks: bool) {
    transaction.add_table();
    transaction.chain("services");
    // A container may route for others, as a VPN server does.
    for (chain, hook) in [("local", Hook::Output), ("arriving", Hook::Prerouting)] {
        transaction.base_chain(chain, "nat", hook, -105);
        transaction.rule(chain, |rule| rule.sent_to_range(address_range()).end(Verdict::Goto("services")));
    }
    for protocol in [Protocol::Udp, Protocol::Tcp] {
        transaction.rule("local", |rule| {
            rule.sent_to(RESOLVER).sent_to_port(protocol, DNS_PORT).translate_to(LISTENER);
        });
    }
    // A service address that no DNAT rule has replaced has no instance.
    transaction.base_chain("refuse", "filter", Hook::Output, 0);
    transaction.rule("refuse", |rule| rule.sent_to_range(address_range()).begins_connection().reset());
    transaction.rule("refuse", |rule| rule.sent_to_range(address_range()).begins_connection().reject());
    if has_several_networks {
        // Masquerade, because the kernel chose the source address for the default route, before the DNAT.
        transaction.base_chain("leaving", "nat", Hook::Postrouting, 95);
        transaction.rule("leaving", |rule| rule.sent_by("lo").end(Verdict::Return));
        transaction.rule("leaving", |rule| rule.translated().masquerade());
    }
}
