//! The tunnel's nftables table. It drops cleartext from and to peers, and adapts forwarded connections to the tunnel.

use std::net::Ipv4Addr;

use rustix::io::Errno;

use super::{BYPASS_MARK, Settings};
use crate::error::{Error, lacks_nftables};
use crate::kernel::links::TUNNEL_DEVICE;
use crate::kernel::netlink::{Netlink, filter_socket};
use crate::kernel::nftables::{self, Hook, IPV4, Part, Transaction, Verdict, port_key};
use crate::ports::Protocol;

const TABLE: &str = "tepui-encryption";
const PEERS: &str = "peers";
/// This host's address in the cluster.
const HOST: &str = "host";
/// The exempt TCP ports of all hosts, each with its address.
const EXEMPT: &str = "exempt";
/// The headers of IPv4 and TCP.
const TCP_OVERHEAD: u32 = 40;
const WEB_PORTS: [u16; 2] = [80, 443];

#[derive(Default)]
pub(super) struct Table(Option<Written>);

#[derive(PartialEq)]
struct Written {
    settings: Settings,
    mtu: Option<u32>,
    handle: Option<u64>,
}

impl Table {
    /// Writes the table if it has changed, or another program has removed or replaced it.
    pub fn maintain(&mut self, settings: &Settings, mtu: Option<u32>) -> Result<(), Error> {
        let filter = filter_socket()?;
        let handle = || nftables::table_handle(&filter, IPV4, TABLE).map_err(Error::of_nftables);
        let wanted = Written { settings: settings.clone(), mtu, handle: handle()? };
        if wanted.handle.is_none() || self.0.as_ref() != Some(&wanted) {
            write(&filter, settings, mtu).map_err(Error::of_nftables)?;
            self.0 = Some(Written { handle: handle()?, ..wanted });
        }
        Ok(())
    }
}

fn write(filter: &Netlink, settings: &Settings, mtu: Option<u32>) -> Result<(), Errno> {
    let mut transaction = Transaction::new(IPV4, TABLE);
    transaction.create_table();
    transaction.set(HOST, &[Part::Ipv4Address], &[]);
    transaction.add_element(HOST, &settings.address.octets(), &[]);

    transaction.set(PEERS, &[Part::Ipv4Address], &[]);
    transaction.set(EXEMPT, &[Part::Ipv4Address, Part::Protocol, Part::Port], &[]);
    let key =
        |address: Ipv4Addr, port: u16| [&address.octets()[..], &port_key(Protocol::Tcp, port)[..]].concat();
    for port in &settings.exempt_ports {
        transaction.add_element(EXEMPT, &key(settings.address, *port), &[]);
    }
    for (address, peer) in &settings.peers {
        transaction.add_element(PEERS, &address.octets(), &[]);
        for port in &peer.exempt_ports {
            transaction.add_element(EXEMPT, &key(*address, *port), &[]);
        }
    }

    // Between connection tracking and NAT.
    transaction.base_chain("switching", "filter", Hook::Prerouting, -190);
    // Unlike the agent's masquerading, which follows, this survives a change of the interface.
    transaction.base_chain("senders", "nat", Hook::Postrouting, 90);
    transaction.rule("senders", |rule| {
        rule.sent_by_container().ipv4_receiver().lookup(PEERS).send_from(settings.address);
    });

    // Clients outside the cluster may never get the ICMP message about the smaller MTU.
    if let Some(size) = mtu.and_then(|mtu| u16::try_from(mtu.checked_sub(TCP_OVERHEAD)?).ok()) {
        transaction.base_chain("segments", "filter", Hook::Forward, -150);
        transaction.rule("segments", |rule| rule.sent_by(TUNNEL_DEVICE).limit_segment_size(size));
        transaction.rule("segments", |rule| rule.received_by(TUNNEL_DEVICE).limit_segment_size(size));
    }

    bypass_for_other_addresses(&mut transaction);
    if settings.drops_cleartext {
        drop_arriving(&mut transaction, settings);
        drop_leaving(&mut transaction);
    }
    transaction.commit(filter)
}

/// A peer may use this host as its router, or call a site at a floating IP. It doesn't send that through the tunnel, and
/// wouldn't accept the responses there.
fn bypass_for_other_addresses(transaction: &mut Transaction<'_>) {
    transaction.chain("responses");
    transaction.rule("responses", |rule| rule.addressed_to_any(HOST).end(Verdict::Return));
    transaction.rule("responses", |rule| rule.set_mark(BYPASS_MARK));
    for (chain, kind, hook) in [("forwarded", "filter", Hook::Prerouting), ("sent", "route", Hook::Output)] {
        // After NAT, which restores the receiver.
        transaction.base_chain(chain, kind, hook, -90);
        transaction
            .rule(chain, |rule| rule.ipv4_receiver().lookup(PEERS).replies().end(Verdict::Jump("responses")));
    }
}

fn drop_arriving(transaction: &mut Transaction<'_>, settings: &Settings) {
    let chain = "clear-in";
    transaction.chain(chain);
    transaction.rule(chain, |rule| rule.sent_to_udp_port(settings.port).end(Verdict::Accept));
    for port in &settings.exempt_ports {
        transaction.rule(chain, |rule| rule.sent_to_port(Protocol::Tcp, *port).end(Verdict::Accept));
    }
    // An exempt source port lets responses pass, but opens no connection.
    transaction.rule(chain, |rule| rule.opens_tcp(true).sent_by_service(EXEMPT).end(Verdict::Accept));
    transaction.rule(chain, |rule| rule.ipv4_receiver().lookup(HOST).count().end(Verdict::Drop));
    for port in WEB_PORTS {
        transaction.rule(chain, |rule| rule.sent_to_port(Protocol::Tcp, port).end(Verdict::Accept));
    }
    transaction.rule(chain, |rule| rule.sent_to_host().count().end(Verdict::Drop));
    // After defragmentation, and before connection tracking.
    transaction.base_chain("arriving", "filter", Hook::Prerouting, -310);
    // The resets of a removed host's fence have that host's address, and arrive on the loopback interface.
    for device in [TUNNEL_DEVICE, "lo"] {
        transaction.rule("arriving", |rule| rule.received_by(device).end(Verdict::Accept));
    }
    transaction.rule("arriving", |rule| rule.ipv4_sender(IPV4).lookup(PEERS).end(Verdict::Goto(chain)));
}

/// Catches what the routing rules miss, such as a socket that is bound to an interface.
fn drop_leaving(transaction: &mut Transaction<'_>) {
    let chain = "to-peers";
    transaction.chain(chain);
    transaction.rule(chain, |rule| rule.has_mark(BYPASS_MARK).end(Verdict::Accept));
    // A container may happen to connect from an exempt port, and the peer would respond in clear.
    transaction.rule(chain, |rule| rule.opens_tcp(false).sent_by_service(EXEMPT).end(Verdict::Drop));
    for device in [TUNNEL_DEVICE, "lo"] {
        transaction.rule(chain, |rule| rule.sent_by(device).end(Verdict::Accept));
    }
    transaction.rule(chain, |rule| rule.sent_to_service(EXEMPT).end(Verdict::Accept));
    transaction.rule(chain, |rule| rule.sent_by_service(EXEMPT).end(Verdict::Accept));
    transaction.rule(chain, |rule| rule.count().end(Verdict::Drop));
    // After SNAT.
    transaction.base_chain("leaving", "filter", Hook::Postrouting, 200);
    transaction.rule("leaving", |rule| rule.ipv4_receiver().lookup(PEERS).end(Verdict::Goto(chain)));
}

/// Starts or stops dropping the TCP packets of connections that the kernel doesn't know.
pub(super) fn drop_untracked(filter: &Netlink, is_dropping: bool) -> Result<(), Errno> {
    let mut transaction = Transaction::new(IPV4, TABLE);
    transaction.flush("switching");
    if is_dropping {
        transaction.rule("switching", |rule| rule.opens_tcp(true).lacks_connection().end(Verdict::Drop));
    }
    transaction.commit(filter)
}

pub(super) fn remove() -> Result<(), Error> {
    match Netlink::netfilter().and_then(|filter| nftables::delete_table(&filter, IPV4, TABLE)) {
        Err(errno) if lacks_nftables(errno) => Ok(()),
        removed => removed.map_err(Error::of("remove an nftables table")),
    }
}
