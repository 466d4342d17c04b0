//! The chains and sets in the table of VIPs. A change of services is one transaction.
use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddrV4};

use model::networks::Subnet;
use rustix::io::Errno;

use super::table::Services;
use crate::kernel::netlink::Netlink;
use crate::kernel::nftables::{self, Hook, IPV4, Part, SERVICE, Transaction, Verdict, service_key};
use crate::ports::{Protocol, TransportAddress};

/// The map from services to their chains, and the set of services without instances.
const SERVICES: &str = "services";
const IDLE: &str = "idle";
/// The set of the addresses of all services.
const ADDRESSES: &str = "addresses";
/// The set of this host's containers in CNI networks.
const CNI_CONTAINERS: &str = "cni";

/// Creates the table, replacing an existing one.
pub(super) fn create(filter: &Netlink, table: &str, range: Subnet, services: &Services) -> Result<(), Errno> {
    let mut transaction = Transaction::new(IPV4, table);
    transaction.create_table();
    transaction.set(SERVICES, &SERVICE, &[Part::Verdict]);
    transaction.set(IDLE, &SERVICE, &[]);
    redirect(&mut transaction);
    refuse(&mut transaction, range);
    translate_senders(&mut transaction);
    addresses(services).iter().for_each(|address| transaction.add_element(ADDRESSES, &address.octets(), &[]));
    for (service, instances) in services {
        add(&mut transaction, *service, &instances.backends);
    }
    transaction.commit(filter)
}

/// Redirects connections, before the tables that map ports do.
fn redirect(transaction: &mut Transaction<'_>) {
    for (chain, hook) in [("arriving", Hook::Prerouting), ("local", Hook::Output)] {
        transaction.base_chain(chain, "nat", hook, -105);
        // Tasks can choose addresses. They must not take over those of the host.
        transaction.rule(chain, |rule| rule.sent_to_host().end(Verdict::Return));
        transaction.rule(chain, |rule| rule.verdict_by_service(SERVICES));
    }
}

/// Replaces the sender of redirected connections whose responses would not be translated back otherwise.
fn translate_senders(transaction: &mut Transaction<'_>) {
    transaction.set(ADDRESSES, &[Part::Ipv4Address], &[]);
    transaction.set(CNI_CONTAINERS, &[Part::Ipv4Address], &[]);
    transaction.base_chain("leaving", "nat", Hook::Postrouting, 95);
    transaction.base_chain("received", "nat", Hook::Input, 95);
    // Responses of a CNI container to itself or to a neighbour would bypass the host. Plugins masquerade only what their
    // own rules redirect.
    transaction.rule("leaving", |rule| {
        rule.translated().addressed_to_any(ADDRESSES).within(CNI_CONTAINERS).masquerade();
    });
    // A UDP server that listens on all addresses of this host responds from the one that is closest to its client, which
    // has to be the one that it was reached at.
    transaction.rule("leaving", |rule| {
        rule.sent_by("lo").uses(Protocol::Udp).translated().addressed_to_any(ADDRESSES).send_from_receiver();
    });
    transaction.rule("received", |rule| {
        rule.sent_by_container()
            .uses(Protocol::Udp)
            .translated()
            .addressed_to_any(ADDRESSES)
            .send_from_receiver();
    });
}

fn addresses(services: &Services) -> BTreeSet<Ipv4Addr> {
    services.keys().map(|service| service.address).collect()
}

/// Writes the addresses of this host's containers in CNI networks, if they have changed.
pub(super) fn set_cni_containers(
    filter: &Netlink,
    table: &str,
    containers: &BTreeSet<Ipv4Addr>,
) -> Result<(), Errno> {
    let present = nftables::addresses(filter, IPV4, table, CNI_CONTAINERS)?;
    if present == *containers {
        return Ok(());
    }
    let mut transaction = Transaction::new(IPV4, table);
    transaction.update_set(CNI_CONTAINERS, &present, containers, |address| address.octets());
    transaction.commit(filter)
}

/// Refuses connections that were not redirected. Those of instances that get no new ones go on: here they already have
/// another receiver.
fn refuse(transaction: &mut Transaction<'_>, range: Subnet) {
    transaction.chain("refuse");
    transaction.rule("refuse", |rule| rule.reset());
    transaction.rule("refuse", |rule| rule.reject());
    for (chain, hook) in [("forwarded", Hook::Forward), ("sent", Hook::Output)] {
        transaction.base_chain(chain, "filter", hook, -10);
        transaction.rule(chain, |rule| rule.established().end(Verdict::Accept));
        transaction.rule(chain, |rule| rule.sent_to_host().end(Verdict::Accept));
        transaction.rule(chain, |rule| rule.sent_to_service(IDLE).end(Verdict::Goto("refuse")));
        // Unknown ports: the host itself would answer, as the route leads to its loopback interface.
        transaction.rule(chain, |rule| rule.sent_by("lo").sent_to_range(range).end(Verdict::Goto("refuse")));
    }
}

/// Writes the services that have changed.
pub(super) fn update(
    filter: &Netlink,
    table: &str,
    before: &Services,
    after: &Services,
) -> Result<(), Errno> {
    let services: BTreeSet<&TransportAddress> = before.keys().chain(after.keys()).collect();
    let mut changes = Vec::new();
    for service in services {
        let old = before.get(service).map(|entry| &entry.backends);
        let new = after.get(service).map(|entry| &entry.backends);
        if old != new {
            changes.push((*service, old, new));
        }
    }
    if changes.is_empty() {
        return Ok(());
    }

    let mut all = Transaction::new(IPV4, table);
    all.update_set(ADDRESSES, &addresses(before), &addresses(after), |address| address.octets());
    for (service, old, new) in changes {
        // With backends before and after, only the chain's rule changes. Otherwise the service is removed and added anew.
        if let (Some(old), Some(new)) = (old, new)
            && !old.is_empty()
            && !new.is_empty()
        {
            distribute(&mut all, service, new);
            continue;
        }

        if let Some(old) = old {
            remove(&mut all, service, old);
        }
        if let Some(new) = new {
            add(&mut all, service, new);
        }
    }
    all.commit(filter)
}

/// Adds a service with a chain of its own, or to the set `idle` if it has no backends.
fn add(transaction: &mut Transaction<'_>, service: TransportAddress, backends: &BTreeSet<SocketAddrV4>) {
    if backends.is_empty() {
        return transaction.add_element(IDLE, &service_key(service), &[]);
    }
    let chain = chain_name(service);
    transaction.chain(&chain);
    distribute(transaction, service, backends);
    transaction.add_verdict(SERVICES, &service_key(service), Verdict::Goto(&chain));
}

fn distribute(
    transaction: &mut Transaction<'_>,
    service: TransportAddress,
    backends: &BTreeSet<SocketAddrV4>,
) {
    let backends: Vec<SocketAddrV4> = backends.iter().copied().collect();
    transaction.distribute(&chain_name(service), service.protocol, &backends);
}

/// Undoes [`add`]. `backends` are those that the service had.
fn remove(transaction: &mut Transaction<'_>, service: TransportAddress, backends: &BTreeSet<SocketAddrV4>) {
    if backends.is_empty() {
        return transaction.delete_element(IDLE, &service_key(service));
    }
    let chain = chain_name(service);
    transaction.delete_element(SERVICES, &service_key(service));
    transaction.flush(&chain);
    transaction.delete_chain(&chain);
}

fn chain_name(service: TransportAddress) -> String {
    format!("{}-{}-{}", service.protocol.as_str(), service.address, service.port)
}

/// The services in a table; none if it doesn't exist.
pub(super) fn services(filter: &Netlink, table: &str) -> Result<Vec<TransportAddress>, Errno> {
    let mut elements = nftables::elements(filter, IPV4, table, SERVICES)?;
    elements.extend(nftables::elements(filter, IPV4, table, IDLE)?);
    Ok(elements.iter().filter_map(|(key, _)| read_key(key)).collect())
}

/// Decodes a [`service_key`]: address, protocol and port, each padded to four bytes.
pub(crate) fn read_key(key: &[u8]) -> Option<TransportAddress> {
    let address = Ipv4Addr::from(*key.first_chunk::<4>()?);
    let protocol = Protocol::from_number(*key.get(4)?)?;
    let port = u16::from_be_bytes(*key.get(8..)?.first_chunk()?);
    Some(TransportAddress { address, protocol, port })
}
