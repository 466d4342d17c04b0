//! The expressions of a rule: its conditions, and what it does with packets.
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddrV4};

use model::networks::Subnet;

use super::{Field, INET, IPV4, IPV6, Verdict};
use crate::kernel::links::DEVICES;
use crate::kernel::netlink::Attributes;
use crate::ports::Protocol;

/// The expressions of a rule. Register 1 has 16 bytes; register 9 is its second quarter, and register 2 follows it.
#[derive(Debug)]
pub(crate) struct Expressions<'l, 'b>(pub(super) &'l mut Attributes<'b>);

impl Expressions<'_, '_> {
    pub(super) fn push(&mut self, name: &str, data: impl FnOnce(&mut Attributes<'_>)) -> &mut Self {
        self.0.nest(1, |one| _ = one.text(1, name).nest(2, data));
        self
    }

    fn meta(&mut self, key: u32, register: u32) -> &mut Self {
        self.push("meta", |to| _ = to.big(1, register).big(2, key))
    }

    fn payload(&mut self, base: u32, offset: u32, length: u32, register: u32) -> &mut Self {
        self.push("payload", |to| _ = to.big(1, register).big(2, base).big(3, offset).big(4, length))
    }

    fn compare(&mut self, different: bool, value: &[u8]) -> &mut Self {
        self.push("cmp", |to| {
            _ = to.big(1, 1).big(2, different.into()).nest(3, |data| _ = data.bytes(1, value));
        })
    }

    /// Matches if the value in register 1 is an element of a set.
    pub(crate) fn lookup(&mut self, set: &str) -> &mut Self {
        self.push("lookup", |to| _ = to.text(1, set).big(2, 1))
    }

    /// Matches packets with a field in an inclusive range, or outside of it. A range of interface names is a prefix.
    pub(crate) fn has(&mut self, field: Field, range: (u128, u128), is_negated: bool) -> &mut Self {
        match field {
            Field::Family => self.meta(15, 1),
            Field::Protocol => self.meta(16, 1),
            Field::Source4 => self.family(IPV4).payload(1, 12, 4, 1),
            Field::Destination4 => self.family(IPV4).payload(1, 16, 4, 1),
            Field::Source6 => self.family(IPV6).payload(1, 8, 16, 1),
            Field::Destination6 => self.family(IPV6).payload(1, 24, 16, 1),
            Field::Port => self.payload(2, 2, 2, 1),
            Field::Interface => self.meta(6, 1),
            Field::OutputInterface => self.meta(7, 1),
        };
        let first = field.bytes(range.0);
        let last = field.bytes(range.1);
        if first == last || matches!(field, Field::Interface | Field::OutputInterface) {
            let common = first.iter().zip(&last).take_while(|(one, other)| one == other).count();
            return self.compare(is_negated, &first[..common.max(1)]);
        }
        self.push("range", |to| {
            to.big(1, 1).big(2, is_negated.into());
            to.nest(3, |data| _ = data.bytes(1, &first)).nest(4, |data| _ = data.bytes(1, &last));
        })
    }

    /// Matches packets to a /16 network. Only for IPv4 packets.
    pub(crate) fn sent_to_prefix(&mut self, prefix: &[u8; 2]) -> &mut Self {
        self.sent_to_range(Subnet::around([prefix[0], prefix[1], 0, 0].into(), 16))
    }

    /// Matches packets whose protocol and port are in a set.
    pub(crate) fn sent_to_any_port(&mut self, set: &str) -> &mut Self {
        self.meta(16, 1).payload(2, 2, 2, 9).lookup(set)
    }

    /// Redirects IPv4 packets (DNAT).
    pub(crate) fn translate_to(&mut self, receiver: SocketAddrV4) {
        for (register, value) in [(1, &receiver.ip().octets()[..]), (2, &receiver.port().to_be_bytes()[..])] {
            self.push("immediate", |to| _ = to.big(1, register).nest(2, |data| _ = data.bytes(1, value)));
        }
        self.push("nat", |to| _ = to.big(1, 1).big(2, IPV4.into()).big(3, 1).big(5, 2));
    }

    /// Redirects IPv4 packets to the same port of another address (DNAT).
    pub(crate) fn translate_address(&mut self, receiver: Ipv4Addr) {
        self.push("immediate", |to| _ = to.big(1, 1).nest(2, |data| _ = data.bytes(1, &receiver.octets())));
        self.push("nat", |to| _ = to.big(1, 1).big(2, IPV4.into()).big(3, 1));
    }

    /// Matches a random one of `count` packets.
    pub(crate) fn one_in(&mut self, count: usize) -> &mut Self {
        if count <= 1 {
            return self;
        }
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        self.push("numgen", |to| _ = to.big(1, 1).big(2, count).big(3, 1)).compare(false, &[0; 4])
    }

    /// Matches packets to an address. Only for IPv4 packets.
    pub(crate) fn sent_to(&mut self, address: Ipv4Addr) -> &mut Self {
        self.payload(1, 16, 4, 1).compare(false, &address.octets())
    }

    /// Matches packets to a port.
    pub(crate) fn sent_to_port(&mut self, protocol: Protocol, port: u16) -> &mut Self {
        self.uses(protocol).payload(2, 2, 2, 1).compare(false, &port.to_be_bytes())
    }

    /// Matches packets from a port.
    pub(crate) fn sent_from_port(&mut self, protocol: Protocol, port: u16) -> &mut Self {
        self.uses(protocol).payload(2, 0, 2, 1).compare(false, &port.to_be_bytes())
    }

    /// Matches TCP packets with exactly these flags.
    pub(crate) fn has_tcp_flags(&mut self, flags: u8) -> &mut Self {
        self.uses(Protocol::Tcp).payload(2, 13, 1, 1).compare(false, &[flags])
    }

    /// Matches packets from a container.
    pub(crate) fn sent_by_container(&mut self) -> &mut Self {
        self.meta(6, 1).compare(false, DEVICES.as_bytes())
    }

    /// Matches packets to a container.
    pub(crate) fn sent_to_container(&mut self) -> &mut Self {
        self.meta(7, 1).compare(false, DEVICES.as_bytes())
    }

    /// Matches packets to other interfaces than those of containers.
    pub(crate) fn sent_to_others(&mut self) -> &mut Self {
        self.meta(7, 1).compare(true, DEVICES.as_bytes())
    }

    /// Matches packets that came in through this interface.
    pub(crate) fn received_by(&mut self, device: &str) -> &mut Self {
        self.meta(6, 1).compare(false, format!("{device}\0").as_bytes())
    }

    /// Matches packets that came in through an interface in a set of names.
    pub(crate) fn received_by_any(&mut self, set: &str) -> &mut Self {
        self.meta(6, 1).lookup(set)
    }

    /// Matches IPv4 packets whose incoming interface and sender are an element of a set.
    pub(crate) fn has_interface_and_sender(&mut self, set: &str) -> &mut Self {
        self.meta(6, 1).payload(1, 12, 4, 2).lookup(set)
    }

    /// Matches frames with this EtherType.
    pub(crate) fn carries(&mut self, ethertype: u16) -> &mut Self {
        self.meta(1, 1).compare(false, &ethertype.to_be_bytes())
    }

    /// Matches frames to a MAC address.
    pub(crate) fn sent_to_mac(&mut self, mac: [u8; 6]) -> &mut Self {
        self.payload(0, 0, 6, 1).compare(false, &mac)
    }

    /// Matches broadcast and multicast frames.
    pub(crate) fn sent_to_mac_group(&mut self) -> &mut Self {
        self.payload(0, 0, 6, 1).mask(&[1, 0, 0, 0, 0, 0]).compare(true, &[0; 6])
    }

    /// Matches IPv4 packets whose header has options.
    pub(crate) fn has_ip_options(&mut self) -> &mut Self {
        self.family(IPV4).payload(1, 0, 1, 1).mask(&[0x0f]).compare(true, &[5])
    }

    /// Matches packets that go out through this interface.
    pub(crate) fn sent_by(&mut self, device: &str) -> &mut Self {
        self.meta(7, 1).compare(false, format!("{device}\0").as_bytes())
    }

    /// Matches `IPV4` or `IPV6` packets.
    pub(crate) fn family(&mut self, family: u8) -> &mut Self {
        self.meta(15, 1).compare(false, &[family])
    }

    /// Matches packets from 127.0.0.0/8.
    pub(crate) fn sent_by_loopback(&mut self) -> &mut Self {
        self.family(IPV4).payload(1, 12, 1, 1).compare(false, &[127])
    }

    /// Matches packets to 127.0.0.0/8.
    pub(crate) fn sent_to_loopback(&mut self) -> &mut Self {
        self.family(IPV4).payload(1, 16, 1, 1).compare(false, &[127])
    }

    /// Matches packets to ::1.
    pub(crate) fn sent_to_loopback6(&mut self) -> &mut Self {
        self.family(IPV6).payload(1, 24, 16, 1).compare(false, &Ipv6Addr::LOCALHOST.octets())
    }

    /// Matches packets to an address of the host.
    pub(crate) fn sent_to_host(&mut self) -> &mut Self {
        self.push("fib", |to| _ = to.big(1, 1).big(2, 3).big(3, 2)).compare(false, &2_u32.to_ne_bytes())
    }

    /// Matches packets with a forged sender: its route doesn't lead to the interface that they came from.
    pub(crate) fn forged(&mut self) -> &mut Self {
        self.push("fib", |to| _ = to.big(1, 1).big(2, 1).big(3, 1 | 8)).compare(false, &[0; 4])
    }

    /// Redirects packets (DNAT) to the address that a map has for their protocol and port.
    pub(crate) fn translate(&mut self, family: u8, map: &str) {
        self.family(family).meta(16, 1).payload(2, 2, 2, 9);
        self.push("lookup", |to| _ = to.text(1, map).big(2, 1).big(3, 1));
        // The register of the port, which follows the address.
        let port = if family == IPV4 { 9 } else { 2 };
        self.push("nat", |to| _ = to.big(1, 1).big(2, family.into()).big(3, 1).big(5, port));
    }

    /// Matches packets whose sender and receiver are an element of a set.
    pub(crate) fn between(&mut self, family: u8, set: &str) -> &mut Self {
        let (offset, length, second_register) = if family == IPV4 { (12, 4, 9) } else { (8, 16, 2) };
        // `nft` lists a single load of both addresses in a form that it can't read again.
        self.family(family).payload(1, offset, length, 1);
        self.payload(1, offset + length, length, second_register).lookup(set)
    }

    /// Matches packets whose receiver is in a set of IPv4 addresses.
    pub(crate) fn sent_to_any(&mut self, set: &str) -> &mut Self {
        self.family(IPV4).payload(1, 16, 4, 1).lookup(set)
    }

    /// Matches packets whose sender and receiver are both in a set of addresses. Only in tables of IPv4.
    pub(crate) fn within(&mut self, set: &str) -> &mut Self {
        for offset in [12, 16] {
            self.payload(1, offset, 4, 1).lookup(set);
        }
        self
    }

    /// Matches connections whose client has addressed an element of a set, before any DNAT. Only in tables of IPv4.
    pub(crate) fn addressed_to_any(&mut self, set: &str) -> &mut Self {
        // `ct original ip daddr`
        self.push("ct", |to| _ = to.big(1, 1).big(2, 20).bytes(3, &[0])).lookup(set)
    }

    /// Matches packets whose sender is in a set of IPv4 addresses.
    pub(crate) fn sent_by_any(&mut self, set: &str) -> &mut Self {
        self.family(IPV4).payload(1, 12, 4, 1).lookup(set)
    }

    /// Matches packets whose sender isn't in a set of IPv4 addresses.
    pub(crate) fn sent_by_none(&mut self, set: &str) -> &mut Self {
        self.family(IPV4).payload(1, 12, 4, 1);
        // `NFT_LOOKUP_F_INV`
        self.push("lookup", |to| _ = to.text(1, set).big(2, 1).big(5, 1))
    }

    /// Matches packets to a range of addresses. Only for IPv4 packets.
    pub(crate) fn sent_to_range(&mut self, range: Subnet) -> &mut Self {
        self.payload(1, 16, 4, 1).in_range(range)
    }

    /// Matches if the IPv4 address in register 1 is in a range.
    pub(crate) fn in_range(&mut self, range: Subnet) -> &mut Self {
        self.mask(&range.netmask().octets()).compare(false, &range.network().octets())
    }

    /// Loads the sender of IPv4 packets into register 1, in a table of this family.
    pub(crate) fn ipv4_sender(&mut self, table_family: u8) -> &mut Self {
        if table_family == INET {
            self.family(IPV4);
        }
        self.payload(1, 12, 4, 1)
    }

    /// Matches packets of a transport protocol.
    pub(crate) fn uses(&mut self, protocol: Protocol) -> &mut Self {
        self.meta(16, 1).compare(false, &[protocol.number()])
    }

    /// Matches UDP packets to this port.
    pub(crate) fn sent_to_udp_port(&mut self, port: u16) -> &mut Self {
        self.sent_to_port(Protocol::Udp, port)
    }

    /// Loads the receiver's address, protocol and port into register 1. Only for IPv4 packets.
    fn receiver(&mut self) -> &mut Self {
        self.payload(1, 16, 4, 1).meta(16, 9).payload(2, 2, 2, 10)
    }

    /// Matches packets whose receiver's address, protocol and port are in a set. Only for IPv4 packets.
    pub(crate) fn sent_to_service(&mut self, set: &str) -> &mut Self {
        self.receiver().lookup(set)
    }

    /// Applies the verdict that a map has for the receiver's address, protocol and port. Only in tables of IPv4.
    pub(crate) fn verdict_by_service(&mut self, map: &str) {
        self.receiver().push("lookup", |to| _ = to.text(1, map).big(2, 1).big(3, 0));
    }

    /// Redirects packets (DNAT) to a random one of the `count` IPv4 addresses and ports in a map, which are numbered from
    /// 0. `id` is that of the map in its transaction.
    pub(super) fn translate_randomly(&mut self, map: &str, id: u32, count: u32) {
        self.push("numgen", |to| _ = to.big(1, 1).big(2, count).big(3, 1));
        self.push("lookup", |to| _ = to.text(1, map).big(2, 1).big(3, 1).big(4, id));
        self.push("nat", |to| _ = to.big(1, 1).big(2, IPV4.into()).big(3, 1).big(5, 9));
    }

    /// Refuses TCP connections.
    pub(crate) fn reset(&mut self) {
        self.uses(Protocol::Tcp).push("reject", |to| _ = to.big(1, 1).bytes(2, &[0]));
    }

    /// Refuses packets of any protocol, as if no program used the port. Only in tables of IPv4.
    pub(crate) fn reject(&mut self) {
        self.push("reject", |to| _ = to.big(1, 0).bytes(2, &[3]));
    }

    /// Refuses packets of any protocol as administratively prohibited. Only in tables of both families.
    pub(crate) fn prohibit(&mut self) {
        self.push("reject", |to| _ = to.big(1, 2).bytes(2, &[3]));
    }

    /// Replaces the sender by an address of the host.
    pub(crate) fn masquerade(&mut self) {
        self.push("masq", |_| ());
    }

    /// Replaces the sender's address by that of the receiver (SNAT). Only in tables of IPv4.
    pub(crate) fn send_from_receiver(&mut self) {
        self.payload(1, 16, 4, 1).push("nat", |to| _ = to.big(1, 0).big(2, IPV4.into()).big(3, 1));
    }

    /// Matches packets of connections that were accepted before.
    pub(crate) fn established(&mut self) -> &mut Self {
        // `ct state`: established or related.
        self.connection(0, 2 | 4)
    }

    /// Matches packets of connections that have had no reply.
    pub(crate) fn begins_connection(&mut self) -> &mut Self {
        // `ct state`: new.
        self.connection(0, 8)
    }

    /// Matches packets to the side that began their connection.
    pub(crate) fn replies(&mut self) -> &mut Self {
        // `ct direction`: reply.
        self.push("ct", |to| _ = to.big(1, 1).big(2, 1)).compare(false, &[1])
    }

    /// Matches packets of connections that were redirected to another receiver (DNAT).
    pub(crate) fn translated(&mut self) -> &mut Self {
        // `ct status`: dnat.
        self.connection(2, 0x20)
    }

    fn connection(&mut self, key: u32, bits: u32) -> &mut Self {
        self.push("ct", |to| _ = to.big(1, 1).big(2, key)).mask(&bits.to_ne_bytes()).compare(true, &[0; 4])
    }

    /// Clears the other bits of register 1.
    fn mask(&mut self, bits: &[u8]) -> &mut Self {
        let zeros = vec![0; bits.len()];
        self.push("bitwise", |to| {
            to.big(1, 1).big(2, 1).big(3, u32::try_from(bits.len()).unwrap_or(u32::MAX));
            to.nest(4, |mask| _ = mask.bytes(1, bits)).nest(5, |xor| _ = xor.bytes(1, &zeros));
        })
    }

    /// Excludes packets from connection tracking.
    pub(crate) fn untracked(&mut self) {
        self.push("notrack", |_| ());
    }

    /// Adds a counter, which rules of `iptables` always have.
    pub(crate) fn count(&mut self) -> &mut Self {
        self.push("counter", |_| ())
    }

    pub(crate) fn end(&mut self, verdict: Verdict<'_>) {
        self.push("immediate", |to| _ = to.big(1, 0).nest(2, |data| verdict.write(data)));
    }
}
