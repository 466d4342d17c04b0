//! The nftables table of published ports, on the host and in the relay's namespace.
//!
//! ```text
//! chain ports    tcp dport 3000 numgen random mod 2 0 dnat to 10.215.0.2:31005
//!                tcp dport 3000 dnat to 10.215.0.3:3000
//! ```
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};

use model::networks::Subnet;
use model::networks::clients::{StandIn, private_ranges};
use rustix::io::Errno;

use super::directory::Backends;
use crate::kernel::conntrack;
use crate::kernel::netlink::Netlink;
use crate::kernel::nftables::{self, Hook, IPV4, SERVICE, Transaction, Verdict, service_key};
use crate::ports::{Protocol, TransportAddress};
use crate::vip::rules::read_key;

/// Name prefix of the tables of all agents.
const TABLES: &str = "tepui-published-";
/// The set of the table's ports, for other agents of the host and for the next process.
const HELD: &str = "held";

/// The address 0.0.0.0 stands for all of the namespace's.
pub(super) type Routes = BTreeMap<TransportAddress, Backends<SocketAddrV4>>;

pub(super) struct PortTable {
    name: String,
    is_relay: bool,
    /// The rules in the kernel, and the handle of their table; unknown after a restart or an error.
    written: Option<(Routes, Option<u64>)>,
}

/// The ports that a table publishes; none if it doesn't exist.
fn held_in(filter: &Netlink, table: &str) -> Result<BTreeSet<TransportAddress>, Errno> {
    Ok(nftables::elements(filter, IPV4, table, HELD)?.iter().filter_map(|(key, _)| read_key(key)).collect())
}

impl PortTable {
    pub(super) fn new(suffix: &str, is_relay: bool) -> PortTable {
        PortTable { name: format!("{TABLES}{suffix}"), is_relay, written: None }
    }

    /// Whether another agent of this host publishes a port.
    pub(super) fn is_held_by_peer(&self, filter: &Netlink, port: TransportAddress) -> bool {
        let tables = nftables::tables(filter, IPV4).unwrap_or_default();
        let mut peers = tables.iter().filter(|name| name.starts_with(TABLES) && **name != self.name);
        peers.any(|name| held_in(filter, name).is_ok_and(|held| held.contains(&port)))
    }

    /// Writes what has changed, or what another program has removed.
    pub(super) fn write(&mut self, filter: &Netlink, mut routes: Routes) -> Result<(), Errno> {
        if self.is_relay {
            self.keep_last_receivers(&mut routes);
        }

        let handle = nftables::table_handle(filter, IPV4, &self.name)?;
        // Another program may have removed the table just after it was written, so that its handle was never known.
        let is_missing = handle.is_none() && !routes.is_empty();
        let is_unchanged = self
            .written
            .as_ref()
            .is_some_and(|(before, known_handle)| *before == routes && *known_handle == handle);
        if is_unchanged && !is_missing {
            return Ok(());
        }

        self.written = None;
        let before = held_in(filter, &self.name)?;
        if routes.is_empty() {
            nftables::delete_table(filter, IPV4, &self.name)?;
        } else {
            let mut transaction = Transaction::new(IPV4, &self.name);
            if handle.is_none() {
                self.create(&mut transaction);
            }
            // The relay's table may be older than this process.
            if self.is_relay {
                mark_public_clients(&mut transaction);
            }
            transaction.update_set(HELD, &before, &routes.keys().copied().collect(), service_key);
            transaction.flush("ports");
            routes.iter().for_each(|(port, backends)| distribute(&mut transaction, *port, &backends.serving));
            transaction.commit(filter)?;
        }

        if !before.is_empty() || !routes.is_empty() {
            drop_stale_connections(filter, &before, &routes)?;
        }
        self.written = Some((routes, nftables::table_handle(filter, IPV4, &self.name)?));
        Ok(())
    }

    /// Lets a port without serving receivers keep its previous ones while they drain. The host's rules are written after the
    /// relay's, and lead to it until then, so the port must not close here.
    fn keep_last_receivers(&self, routes: &mut Routes) {
        let Some((before, _)) = &self.written else { return };
        for (port, backends) in routes.iter_mut().filter(|(_, backends)| backends.serving.is_empty()) {
            let last = before.get(port).into_iter().flat_map(|before| &before.serving);
            backends.serving = last.filter(|backend| backends.connected.contains(backend)).copied().collect();
        }
    }

    /// Creates the fixed rules, which pass packets for this namespace to `ports`. A relay forwards only what `ports` redirects.
    fn create(&self, transaction: &mut Transaction<'_>) {
        transaction.add_table();
        transaction.set(HELD, &SERVICE, &[]);
        transaction.chain("ports");
        transaction.base_chain("arriving", "nat", Hook::Prerouting, -102);
        // A neighbour can address packets to 127.0.0.1, and the kernel would drop them only after the translation.
        transaction.rule("arriving", |rule| {
            rule.sent_to_range(Subnet::around(Ipv4Addr::LOCALHOST, 8)).end(Verdict::Return);
        });
        transaction.base_chain("local", "nat", Hook::Output, -102);
        for chain in ["arriving", "local"] {
            transaction.rule(chain, |rule| rule.sent_to_host().end(Verdict::Goto("ports")));
        }
        if self.is_relay {
            transaction.base_chain("leaving", "nat", Hook::Postrouting, 100);
            transaction.rule("leaving", |rule| rule.translated().masquerade());
            transaction.base_chain("forward", "filter", Hook::Forward, 0);
            transaction.rule("forward", |rule| rule.translated().end(Verdict::Accept));
            transaction.rule("forward", |rule| rule.end(Verdict::Drop));
        }
    }
}

/// Tells the instance's host which of the connections that a relay masquerades are those of public clients.
fn mark_public_clients(transaction: &mut Transaction<'_>) {
    transaction.base_chain("clients", "filter", Hook::Forward, 1);
    transaction.flush("clients");
    transaction.rule("clients", |rule| rule.replies().end(Verdict::Return));
    for range in private_ranges() {
        transaction.rule("clients", |rule| rule.ipv4_sender(IPV4).in_range(range).end(Verdict::Return));
    }
    transaction.rule("clients", |rule| rule.set_ttl(StandIn::CONNECTIONS.ttl));
}

/// Adds a DNAT rule for each receiver. They match with probability 1/n, 1/(n-1), … 1, so each gets an equal share.
fn distribute(transaction: &mut Transaction<'_>, port: TransportAddress, receivers: &[SocketAddrV4]) {
    for (index, receiver) in receivers.iter().enumerate() {
        transaction.rule("ports", |rule| {
            if !port.address.is_unspecified() {
                rule.sent_to(port.address);
            }
            rule.sent_to_port(port.protocol, port.port)
                .one_in(receivers.len() - index)
                .translate_to(*receiver);
        });
    }
}

/// Drops the connections to receivers that are gone, and the UDP flows that began without a rule.
fn drop_stale_connections(
    filter: &Netlink,
    previous_ports: &BTreeSet<TransportAddress>,
    routes: &Routes,
) -> Result<(), Errno> {
    let only_redirected = routes.keys().all(|port| port.protocol == Protocol::Tcp);
    conntrack::forget_stale(filter, only_redirected, |addressed, reached| {
        let (IpAddr::V4(address), IpAddr::V4(receiver)) = (addressed.address, reached.address) else {
            return false;
        };
        // The port may be published on this address, or on all.
        let ports = [address, Ipv4Addr::UNSPECIFIED].map(|address| TransportAddress {
            address,
            protocol: addressed.protocol,
            port: addressed.port,
        });
        let is_stale = match ports.iter().find_map(|port| routes.get(port)) {
            Some(backends) => !backends.connected.contains(&SocketAddrV4::new(receiver, reached.port)),
            None => ports.iter().any(|port| previous_ports.contains(port)),
        };
        is_stale && conntrack::is_own(addressed.address)
    })
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;
    use crate::kernel::links;
    use crate::kernel::netlink::Batch;
    use crate::testing::on_another_host;

    #[test]
    #[ignore = "needs root"]
    fn relay_keeps_its_last_receivers_as_long_as_they_run() {
        on_another_host(|| {
            let filter = Netlink::netfilter().unwrap();
            let local_address = Ipv4Addr::new(192, 0, 2, 1);
            let mut batch = Batch::default();
            links::add_address(&mut batch, links::LOOPBACK, local_address.into());
            Netlink::route().unwrap().request(batch).unwrap();
            let [first, second] = [8001, 8002].map(|port| SocketAddrV4::new(local_address, port));
            let _listener = TcpListener::bind(first).unwrap();
            let port =
                TransportAddress { address: Ipv4Addr::UNSPECIFIED, protocol: Protocol::Tcp, port: 3000 };
            for is_relay in [true, false] {
                let mut table = PortTable::new("test", is_relay);
                let mut is_open = |serving: &[SocketAddrV4], connected: &[SocketAddrV4]| {
                    let backends = Backends {
                        serving: serving.to_vec(),
                        connected: connected.iter().copied().collect(),
                    };
                    table.write(&filter, [(port, backends)].into()).unwrap();
                    TcpStream::connect((local_address, port.port)).is_ok()
                };
                assert!(is_open(&[first], &[first]));
                assert_eq!(is_open(&[], &[first, second]), is_relay);
                assert_eq!(is_open(&[], &[first]), is_relay);
                assert!(!is_open(&[], &[second]));
                assert!(!is_open(&[], &[first]), "only those that have just served");
                assert!(is_open(&[first], &[first, second]));
                assert!(!is_open(&[second], &[first, second]));
            }

            // A flush between writing the table and reading its handle.
            let routes = Routes::from([(port, Backends { serving: vec![first], connected: [first].into() })]);
            nftables::delete_table(&filter, IPV4, &format!("{TABLES}test")).unwrap();
            let mut table =
                PortTable { written: Some((routes.clone(), None)), ..PortTable::new("test", false) };
            table.write(&filter, routes).unwrap();
            assert!(TcpStream::connect((local_address, port.port)).is_ok());
        });
    }
}
