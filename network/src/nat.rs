//! The nftables table that maps ports of the host into containers. Each agent has its own. Starting and stopping
//! containers only changes its sets.
//!
//! ```text
//! map ports4 { type inet_proto . inet_service : ipv4_addr . inet_service }       tcp . 8080 : 10.215.0.2 . 80
//! set selves4 { type ipv4_addr . ipv4_addr }                                     10.215.0.2 . 10.215.0.2
//! ```
//!
//! The namespace of an overlay network has the same table, with some more rules ([`create_for_bridge`]).
use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr};

use rustix::io::Errno;

use crate::kernel::conntrack;
use crate::kernel::netlink::{Netlink, ignore};
use crate::kernel::nftables::{
    self, Hook, INET, IPV4, IPV6, Part, Transaction, Verdict, endpoint, octets, port_key,
};
use crate::ports::{Protocol, Published};

/// Name prefix of the tables of all agents on a host.
pub(crate) const TABLES: &str = "tepui-";

/// Creates the table without containers, replacing an existing one.
pub(crate) fn create(filter: &Netlink, name: &str) -> Result<(), Errno> {
    let mut transaction = Transaction::new(INET, name);
    fill(&mut transaction);
    transaction.commit(filter)
}

/// Creates the table of a namespace whose containers are on one bridge. As they respond to each other directly, a
/// connection among them through a mapped port must come from the gateway. The same holds for all connections to mapped
/// ports of containers whose default route leads through another network: the set `masked4`.
pub(crate) fn create_for_bridge(filter: &Netlink, name: &str) -> Result<(), Errno> {
    let mut transaction = Transaction::new(INET, name);
    fill(&mut transaction);
    transaction.set("masked4", &[Part::Ipv4Address], &[]);
    transaction
        .rule("leaving", |rule| rule.sent_by_container().sent_to_container().translated().masquerade());
    transaction.rule("leaving", |rule| rule.translated().sent_to_any("masked4").masquerade());
    transaction.commit(filter)
}

/// Adds the table with its empty sets, and the chains that all of these tables have.
fn fill(transaction: &mut Transaction<'_>) {
    transaction.create_table();
    transaction.set("ports4", &[Part::Protocol, Part::Port], &[Part::Ipv4Address, Part::Port]);
    transaction.set("ports6", &[Part::Protocol, Part::Port], &[Part::Ipv6Address, Part::Port]);
    transaction.set("selves4", &[Part::Ipv4Address; 2], &[]);
    transaction.set("selves6", &[Part::Ipv6Address; 2], &[]);
    drop_forbidden(transaction);
    map_ports(transaction);
    masquerade(transaction);
    forward(transaction);
}

/// Drops packets that containers must not send.
fn drop_forbidden(transaction: &mut Transaction<'_>) {
    transaction.base_chain("guard", "filter", Hook::Prerouting, -300);
    // `route_localnet` would let them reach servers on the host's 127.0.0.1.
    transaction.rule("guard", |rule| rule.sent_by_container().sent_to_loopback().end(Verdict::Drop));
    transaction.rule("guard", |rule| rule.sent_by_container().forged().end(Verdict::Drop));
}

/// Redirects connections to mapped ports of the host.
fn map_ports(transaction: &mut Transaction<'_>) {
    transaction.chain("ports");
    // The kernel accepts no response for ::1 from another interface. As the connection is refused at once, clients try
    // 127.0.0.1 next.
    transaction.rule("ports", |rule| rule.sent_to_loopback6().end(Verdict::Return));
    transaction.rule("ports", |rule| rule.translate(IPV4, "ports4"));
    transaction.rule("ports", |rule| rule.translate(IPV6, "ports6"));
    for (chain, hook) in [("arriving", Hook::Prerouting), ("local", Hook::Output)] {
        transaction.base_chain(chain, "nat", hook, -100);
        transaction.rule(chain, |rule| rule.sent_to_host().end(Verdict::Jump("ports")));
    }
}

/// Masquerades senders to which responses would not find their way back.
pub(crate) fn masquerade(transaction: &mut Transaction<'_>) {
    transaction.base_chain("leaving", "nat", Hook::Postrouting, 100);
    transaction.flush("leaving");
    transaction.rule("leaving", |rule| rule.sent_by_container().sent_to_others().masquerade());
    transaction.rule("leaving", |rule| rule.sent_to_container().sent_by_loopback().masquerade());
    transaction.rule("leaving", |rule| rule.between(IPV4, "selves4").masquerade());
    transaction.rule("leaving", |rule| rule.between(IPV6, "selves6").masquerade());
}

/// Containers can reach all addresses; others only reach mapped ports of containers.
fn forward(transaction: &mut Transaction<'_>) {
    transaction.base_chain("forward", "filter", Hook::Forward, 0);
    transaction.rule("forward", |rule| rule.established().end(Verdict::Accept));
    transaction.rule("forward", |rule| rule.sent_by_container().end(Verdict::Accept));
    transaction.rule("forward", |rule| rule.sent_to_container().translated().end(Verdict::Accept));
    transaction.rule("forward", |rule| rule.sent_to_container().end(Verdict::Drop));
}

/// Names of the sets for an address family: mapped ports, and containers that connect to themselves.
fn sets(address: IpAddr) -> [&'static str; 2] {
    if address.is_ipv4() { ["ports4", "selves4"] } else { ["ports6", "selves6"] }
}

/// Maps ports of the calling thread's namespace into a container, also for UDP clients that have used them before.
pub(crate) fn publish(published: &Published<'_>) -> io::Result<()> {
    let filter = Netlink::netfilter()?;
    add_ports(&filter, published).map_err(|errno| match errno {
        Errno::NOENT => io::Error::other(format!(
            "the nftables table {} is gone, as after `nft flush ruleset`; the agent creates it again",
            published.table
        )),
        Errno::EXIST => io::Error::other("one of the host's ports is mapped to another container already"),
        errno => errno.into(),
    })?;
    let udp = published.ports.iter().filter(|port| port.protocol == Protocol::Udp);
    let udp: Vec<u16> = udp.map(|port| port.host_port).collect();
    if let Err(errno) = conntrack::forget_udp(&filter, &udp) {
        tracing::warn!(%errno, "clients that sent to these UDP ports before may not reach the container");
    }
    Ok(())
}

/// Adds the port mappings into a container. Repeated calls change nothing.
///
/// # Errors
/// `NOENT` without a table; `EXIST` when a port leads elsewhere.
pub(crate) fn add_ports(filter: &Netlink, published: &Published<'_>) -> Result<(), Errno> {
    let mut transaction = Transaction::new(INET, published.table);
    for &address in &published.addresses {
        // The pair (address, address) masquerades a container's connections to its own mapped ports (hairpin NAT).
        let [ports, selves] = sets(address);
        transaction.add_element(selves, &octets(address).repeat(2), &[]);
        for port in published.ports {
            let key = port_key(port.protocol, port.host_port);
            transaction.add_element(ports, &key, &endpoint(address, port.container_port));
        }
    }
    transaction.commit(filter)
}

/// Removes the port mappings into a container. Ports that are mapped to another address by now stay.
pub(crate) fn withdraw(published: &Published<'_>) -> Result<(), Errno> {
    let filter = &Netlink::netfilter()?;
    let keys: Vec<_> = published.ports.iter().map(|port| port_key(port.protocol, port.host_port)).collect();

    let mut transaction = Transaction::new(INET, published.table);
    let mut is_changed = false;
    for &address in &published.addresses {
        let [ports, selves] = sets(address);
        let mapped = mapped_to(filter, published.table, address)?;
        let (withdrawn, remaining): (Vec<_>, Vec<_>) =
            mapped.into_iter().partition(|port| keys.iter().any(|key| key[..] == port[..]));
        withdrawn.iter().for_each(|port| transaction.delete_element(ports, port));
        is_changed |= !withdrawn.is_empty();

        // The hairpin entry in `selves` is removed with the last port that is mapped to the address.
        let pair = octets(address).repeat(2);
        let pairs = nftables::elements(filter, INET, published.table, selves)?;
        if remaining.is_empty() && pairs.iter().any(|(found, _)| *found == pair) {
            transaction.delete_element(selves, &pair);
            is_changed = true;
        }
    }

    if is_changed {
        transaction.commit(filter)?;
    }
    if published.is_shared { keep_selves(filter, published) } else { Ok(()) }
}

/// Removes the port mappings and masks of all other containers. Only in a table of [`create_for_bridge`].
pub(crate) fn withdraw_others(filter: &Netlink, name: &str, kept: &[Published<'_>]) -> Result<(), Errno> {
    let mut wanted = BTreeSet::new();
    for published in kept {
        wanted.extend(published.ports.iter().map(|port| port_key(port.protocol, port.host_port).to_vec()));
    }
    let mut ports = nftables::elements(filter, INET, name, "ports4")?;
    ports.retain(|(port, _)| !wanted.contains(port));
    if ports.is_empty() {
        return Ok(());
    }
    let mut transaction = Transaction::new(INET, name);
    for (port, _) in &ports {
        transaction.delete_element("ports4", port);
    }
    for address in nftables::addresses(filter, INET, name, "masked4")? {
        if kept.iter().all(|published| !published.addresses.contains(&address.into())) {
            transaction.delete_element("masked4", &address.octets());
        }
    }
    transaction.commit(filter)
}

/// Restores the elements of `selves` that other ports need, in case another keeper has published them meanwhile.
fn keep_selves(filter: &Netlink, published: &Published<'_>) -> Result<(), Errno> {
    for &address in &published.addresses {
        if !mapped_to(filter, published.table, address)?.is_empty() {
            let mut transaction = Transaction::new(INET, published.table);
            transaction.add_element(sets(address)[1], &octets(address).repeat(2), &[]);
            transaction.commit(filter)?;
        }
    }
    Ok(())
}

/// The ports that are mapped to an address, as keys of their set.
fn mapped_to(filter: &Netlink, table: &str, address: IpAddr) -> Result<Vec<Vec<u8>>, Errno> {
    let address_bytes = octets(address);
    let mut mapped = nftables::elements(filter, INET, table, sets(address)[0])?;
    mapped.retain(|(_, receiver)| receiver.starts_with(&address_bytes));
    Ok(mapped.into_iter().map(|(port, _)| port).collect())
}

/// Sets whether a container sees the gateway as the sender of all connections to its mapped ports. Only in a table of
/// [`create_for_bridge`].
pub(crate) fn mask_senders(
    filter: &Netlink,
    name: &str,
    container: Ipv4Addr,
    is_masked: bool,
) -> Result<(), Errno> {
    let mut transaction = Transaction::new(INET, name);
    if is_masked {
        transaction.add_element("masked4", &container.octets(), &[]);
        return transaction.commit(filter);
    }
    transaction.delete_element("masked4", &container.octets());
    ignore(Errno::NOENT, transaction.commit(filter))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bridge::VethNetwork;
    use crate::ports::{PortMapping, PublishedPorts};
    use crate::testing::on_another_host;

    fn container(last: u8, host_port: u16) -> VethNetwork {
        let tcp = PortMapping { protocol: Protocol::Tcp, host_port, container_port: 80 };
        VethNetwork {
            address: Ipv4Addr::new(10, 215, 0, last),
            gateway: Ipv4Addr::new(10, 215, 0, 1),
            ipv6: true,
            mtu: 1500,
            table: "tepui-test".to_owned(),
            ports: vec![tcp, PortMapping { protocol: Protocol::Udp, ..tcp }],
            resolv_conf: String::new(),
        }
    }

    fn ports(filter: &Netlink) -> Vec<Vec<u8>> {
        let mut keys: Vec<Vec<u8>> = ["ports4", "ports6", "selves4", "selves6"]
            .iter()
            .flat_map(|set| nftables::elements(filter, INET, "tepui-test", set).unwrap())
            .map(|(key, _)| key)
            .collect();
        keys.sort();
        keys
    }

    #[test]
    #[ignore = "needs root"]
    fn port_mappings_are_added_and_removed_with_their_container() {
        on_another_host(|| {
            let filter = Netlink::netfilter().unwrap();
            let (first, second) = (container(2, 8080), container(3, 8081));
            assert_eq!(add_ports(&filter, &first.published()), Err(Errno::NOENT));
            assert_eq!(withdraw(&first.published()), Ok(()));
            create(&filter, "tepui-test").unwrap();
            assert_eq!(nftables::has_table(&filter, INET, "tepui-test"), Ok(true));
            for _ in 0..2 {
                add_ports(&filter, &first.published()).unwrap();
            }
            let alone = ports(&filter);
            // Two protocols and the container itself, in two families.
            assert_eq!(alone.len(), 6);
            add_ports(&filter, &second.published()).unwrap();
            assert_eq!(ports(&filter).len(), 12);
            assert_eq!(
                add_ports(&filter, &container(4, 8080).published()),
                Err(Errno::EXIST),
                "the port is taken"
            );
            assert_eq!(ports(&filter).len(), 12, "a transaction is done whole or not at all");
            withdraw(&second.published()).unwrap();
            assert_eq!(ports(&filter), alone);
            // The port is mapped to another container by now.
            withdraw(&first.published()).unwrap();
            add_ports(&filter, &container(4, 8080).published()).unwrap();
            withdraw(&first.published()).unwrap();
            assert_eq!(ports(&filter).len(), 6);
            nftables::delete_table(&filter, INET, "tepui-test").unwrap();
            nftables::delete_table(&filter, INET, "tepui-test").unwrap();
            assert_eq!(nftables::has_table(&filter, INET, "tepui-test"), Ok(false));
        });
    }

    #[test]
    #[ignore = "needs root"]
    fn containers_of_one_network_share_its_address() {
        on_another_host(|| {
            let filter = Netlink::netfilter().unwrap();
            create(&filter, "tepui-test").unwrap();
            let [first, second] = [8080, 8081].map(|port| PublishedPorts {
                table: "tepui-test".to_owned(),
                address: Ipv4Addr::new(10, 215, 0, 2),
                ports: vec![PortMapping { protocol: Protocol::Tcp, host_port: port, container_port: port }],
            });
            add_ports(&filter, &first.published()).unwrap();
            add_ports(&filter, &second.published()).unwrap();
            assert_eq!(ports(&filter).len(), 3);
            withdraw(&first.published()).unwrap();
            assert_eq!(ports(&filter).len(), 2, "the other port, and the address itself");
            for _ in 0..2 {
                withdraw(&second.published()).unwrap();
                assert!(ports(&filter).is_empty());
            }
        });
    }
}
