//! Keeps masqueraded connections alive when their route moves into the tunnel, or out of it.
//!
//! The kernel forgets such a connection once it leaves by another interface, and a VIP would then pick another backend
//! for it. An entry that netlink has created is not tied to an interface, so each is replaced by an equal one.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use rustix::io::Errno;

use super::table;
use crate::kernel::conntrack::{End, receiver, sender};
use crate::kernel::netfilter::*;
use crate::kernel::netlink::{Attributes, CREATE, EXCLUSIVE, Netlink, find, ignore};
use crate::kernel::nftables::IPV4;
use crate::ports::Protocol;

/// From `TCP_CONNTRACK_ESTABLISHED` to `TCP_CONNTRACK_CLOSE_WAIT`: the states in which data flows.
const OPEN_STATES: std::ops::RangeInclusive<u8> = 3..=5;
/// `IP_CT_TCP_FLAG_BE_LIBERAL`, since the new entry doesn't know the windows.
const LIBERAL: u8 = 0x08;

struct Connection {
    client: End,
    /// What the client has addressed, such as a VIP.
    service: End,
    /// The client as the peer sees it.
    masked_client: End,
    peer: End,
    state: u8,
    /// All attributes of its entry.
    attributes: Vec<u8>,
}

impl Connection {
    /// Parses the entry of an open TCP connection with SNAT.
    fn read(message: &[u8]) -> Option<Connection> {
        let attributes = body_of(message)?;
        let status = u32::from_be_bytes(*find(attributes, CTA_STATUS)?.first_chunk()?);
        let tcp = find(find(attributes, CTA_PROTOINFO)?, CTA_PROTOINFO_TCP)?;
        let state = *find(tcp, CTA_PROTOINFO_TCP_STATE)?.first()?;
        if status & IPS_SRC_NAT == 0 || !OPEN_STATES.contains(&state) || find(attributes, CTA_ZONE).is_some()
        {
            return None;
        }
        let original = find(attributes, CTA_TUPLE_ORIG)?;
        let reply = find(attributes, CTA_TUPLE_REPLY)?;
        Some(Connection {
            client: sender(original)?,
            service: receiver(original)?,
            masked_client: receiver(reply)?,
            peer: sender(reply)?,
            state,
            attributes: attributes.to_vec(),
        })
    }

    fn replace(&self, filter: &Netlink) -> Result<(), Errno> {
        let deleted =
            filter.request_one(conntrack_message(IPCTNL_MSG_CT_DELETE), 0, &header(IPV4), |entry| {
                write_tuple(entry, CTA_TUPLE_ORIG, self.client, self.service);
            });
        if deleted.is_err() {
            // The connection may have expired meanwhile.
            return ignore(Errno::NOENT, deleted);
        }

        let created = filter.request_one(
            conntrack_message(IPCTNL_MSG_CT_NEW),
            CREATE | EXCLUSIVE,
            &header(IPV4),
            |entry| {
                write_tuple(entry, CTA_TUPLE_ORIG, self.client, self.service);
                write_tuple(entry, CTA_TUPLE_REPLY, self.service, self.client);
                write_translation(entry, CTA_NAT_SRC, self.masked_client);
                write_translation(entry, CTA_NAT_DST, self.peer);
                for kind in [CTA_STATUS, CTA_TIMEOUT, CTA_MARK] {
                    if let Some(value) = find(&self.attributes, kind) {
                        entry.bytes(kind, value);
                    }
                }
                entry.nest(CTA_PROTOINFO, |info| {
                    info.nest(CTA_PROTOINFO_TCP, |tcp| {
                        // Flags come with a mask.
                        tcp.bytes(CTA_PROTOINFO_TCP_STATE, &[self.state])
                            .bytes(CTA_PROTOINFO_TCP_FLAGS_ORIGINAL, &[LIBERAL; 2])
                            .bytes(CTA_PROTOINFO_TCP_FLAGS_REPLY, &[LIBERAL; 2]);
                    });
                });
            },
        );
        ignore(Errno::EXIST, created)
    }
}

fn write_tuple(entry: &mut Attributes<'_>, kind: u16, from: End, to: End) {
    entry.nest(kind, |tuple| {
        tuple.nest(CTA_TUPLE_IP, |ip| {
            _ = ip.address(CTA_IP_V4_SRC, from.address).address(CTA_IP_V4_DST, to.address);
        });
        tuple.nest(CTA_TUPLE_PROTO, |ports| {
            ports
                .bytes(CTA_PROTO_NUM, &[Protocol::Tcp.number()])
                .bytes(CTA_PROTO_SRC_PORT, &from.port.to_be_bytes())
                .bytes(CTA_PROTO_DST_PORT, &to.port.to_be_bytes());
        });
    });
}

fn write_translation(entry: &mut Attributes<'_>, kind: u16, to: End) {
    entry.nest(kind, |nat| {
        nat.address(CTA_NAT_V4_MINIP, to.address)
            .nest(CTA_NAT_PROTO, |ports| _ = ports.bytes(CTA_PROTONAT_PORT_MIN, &to.port.to_be_bytes()));
    });
}

/// Replaces the entries of all open, translated connections to these hosts.
pub(super) fn pin_translations(peers: &BTreeSet<Ipv4Addr>) -> Result<(), Errno> {
    let filter = Netlink::netfilter()?;
    let is_to_peer = |connection: &Connection| matches!(connection.peer.address, IpAddr::V4(peer) if peers.contains(&peer));
    let read = |message: &[u8]| Connection::read(message).filter(is_to_peer);
    let connections = filter.dump(conntrack_message(IPCTNL_MSG_CT_GET), &header(IPV4), |_| (), read)?;
    if connections.is_empty() {
        return Ok(());
    }
    // A packet between an entry's removal and its return would reset the connection. If it is dropped, TCP repeats it.
    table::drop_untracked(&filter, true)?;
    let replaced = connections.iter().try_for_each(|connection| connection.replace(&filter));
    replaced.and(table::drop_untracked(&filter, false))
}
