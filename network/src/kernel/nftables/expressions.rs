//! The expressions of a rule: its conditions, and what it does with packets.
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddrV4};

use model::networks::Subnet;

use super::payload::{self, Payload};
use super::{Field, INET, IPV4, IPV6, Verdict};
use crate::kernel::links::DEVICES;
use crate::kernel::netfilter::*;
use crate::kernel::netlink::Attributes;
use crate::ports::Protocol;

const TCP_SYN: u8 = 0x02;
const TCP_ACK: u8 = 0x10;
/// The first byte of 127.0.0.0/8.
const LOOPBACK_NETWORK: u8 = 127;
/// The bits of an IPv4 header's first byte that hold its length in words, and that length without options.
const HEADER_LENGTH_MASK: u8 = 0x0f;
const PLAIN_HEADER_WORDS: u8 = 5;
/// The bit of a MAC address that marks broadcasts and multicasts.
const GROUP_BIT: [u8; 6] = [1, 0, 0, 0, 0, 0];

/// The expressions of a rule. `NFT_REG_1` has 16 bytes, and `NFT_REG_2` follows it. `NFT_REG32_01` and `NFT_REG32_02`
/// are its second and third quarter.
#[derive(Debug)]
pub(crate) struct Expressions<'l, 'b>(pub(super) &'l mut Attributes<'b>);

impl Expressions<'_, '_> {
    pub(super) fn push(&mut self, name: &str, data: impl FnOnce(&mut Attributes<'_>)) -> &mut Self {
        self.0.nest(NFTA_LIST_ELEM, |element| {
            element.text(NFTA_EXPR_NAME, name).nest(NFTA_EXPR_DATA, data);
        });
        self
    }

    /// Loads packet metadata, such as an interface name, into a register.
    fn meta(&mut self, key: u32, register: u32) -> &mut Self {
        self.push("meta", |to| _ = to.big(NFTA_META_DREG, register).big(NFTA_META_KEY, key))
    }

    /// Loads a header field into a register.
    fn payload(&mut self, part: Payload, register: u32) -> &mut Self {
        let Payload { base, offset, length } = part;
        self.push("payload", |to| {
            to.big(NFTA_PAYLOAD_DREG, register)
                .big(NFTA_PAYLOAD_BASE, base)
                .big(NFTA_PAYLOAD_OFFSET, offset)
                .big(NFTA_PAYLOAD_LEN, length);
        })
    }

    /// Matches if register 1 begins with `value`, or, with `is_negated`, if it doesn't.
    fn compare(&mut self, is_negated: bool, value: &[u8]) -> &mut Self {
        let operator = if is_negated { NFT_CMP_NEQ } else { NFT_CMP_EQ };
        self.push("cmp", |to| {
            _ = to
                .big(NFTA_CMP_SREG, NFT_REG_1)
                .big(NFTA_CMP_OP, operator)
                .nest(NFTA_CMP_DATA, |data| _ = data.bytes(NFTA_DATA_VALUE, value));
        })
    }

    fn immediate(&mut self, register: u32, value: &[u8]) -> &mut Self {
        self.push("immediate", |to| {
            to.big(NFTA_IMMEDIATE_DREG, register)
                .nest(NFTA_IMMEDIATE_DATA, |data| _ = data.bytes(NFTA_DATA_VALUE, value));
        })
    }

    /// Loads a random number below `count` into register 1.
    fn random(&mut self, count: u32) -> &mut Self {
        self.push("numgen", |to| {
            to.big(NFTA_NG_DREG, NFT_REG_1).big(NFTA_NG_MODULUS, count).big(NFTA_NG_TYPE, NFT_NG_RANDOM);
        })
    }

    /// Loads the result of a route lookup into register 1.
    fn route(&mut self, result: u32, flags: u32) -> &mut Self {
        self.push("fib", |to| {
            to.big(NFTA_FIB_DREG, NFT_REG_1).big(NFTA_FIB_RESULT, result).big(NFTA_FIB_FLAGS, flags);
        })
    }

    /// Translates to the address in register 1, and to the port in another register.
    fn nat(&mut self, kind: u32, family: u8, port_register: Option<u32>) {
        self.push("nat", |to| {
            to.big(NFTA_NAT_TYPE, kind)
                .big(NFTA_NAT_FAMILY, family.into())
                .big(NFTA_NAT_REG_ADDR_MIN, NFT_REG_1);
            if let Some(register) = port_register {
                to.big(NFTA_NAT_REG_PROTO_MIN, register);
            }
        });
    }

    fn refuse(&mut self, kind: u32, icmp_code: u8) {
        self.push("reject", |to| {
            to.big(NFTA_REJECT_TYPE, kind).bytes(NFTA_REJECT_ICMP_CODE, &[icmp_code]);
        });
    }

    /// Matches if the value in register 1 is an element of a set.
    pub(crate) fn lookup(&mut self, set: &str) -> &mut Self {
        self.push("lookup", |to| _ = to.text(NFTA_LOOKUP_SET, set).big(NFTA_LOOKUP_SREG, NFT_REG_1))
    }

    /// Matches packets with a field in an inclusive range, or outside of it. A range of interface names is a prefix.
    pub(crate) fn has(&mut self, field: Field, range: (u128, u128), is_negated: bool) -> &mut Self {
        match field {
            Field::Family => self.meta(NFT_META_NFPROTO, NFT_REG_1),
            Field::Protocol => self.meta(NFT_META_L4PROTO, NFT_REG_1),
            Field::Source4 => self.family(IPV4).payload(payload::IPV4_SOURCE, NFT_REG_1),
            Field::Destination4 => self.family(IPV4).payload(payload::IPV4_DESTINATION, NFT_REG_1),
            Field::Source6 => self.family(IPV6).payload(payload::IPV6_SOURCE, NFT_REG_1),
            Field::Destination6 => self.family(IPV6).payload(payload::IPV6_DESTINATION, NFT_REG_1),
            Field::Port => self.payload(payload::DESTINATION_PORT, NFT_REG_1),
            Field::Interface => self.meta(NFT_META_IIFNAME, NFT_REG_1),
            Field::OutputInterface => self.meta(NFT_META_OIFNAME, NFT_REG_1),
        };

        let first = field.bytes(range.0);
        let last = field.bytes(range.1);
        if first == last || matches!(field, Field::Interface | Field::OutputInterface) {
            // Compare only the bytes that both bounds share: the whole value, or the prefix of a name.
            let common = first.iter().zip(&last).take_while(|(byte, other)| byte == other).count();
            return self.compare(is_negated, &first[..common.max(1)]);
        }

        self.compare_range(is_negated, &first, &last)
    }

    /// Matches if register 1 is in an inclusive range, or, with `is_negated`, if it isn't.
    fn compare_range(&mut self, is_negated: bool, first: &[u8], last: &[u8]) -> &mut Self {
        let operator = if is_negated { NFT_RANGE_NEQ } else { NFT_RANGE_EQ };
        self.push("range", |to| {
            to.big(NFTA_RANGE_SREG, NFT_REG_1).big(NFTA_RANGE_OP, operator);
            to.nest(NFTA_RANGE_FROM_DATA, |data| _ = data.bytes(NFTA_DATA_VALUE, first))
                .nest(NFTA_RANGE_TO_DATA, |data| _ = data.bytes(NFTA_DATA_VALUE, last));
        })
    }

    /// Matches packets to a /16 network. Only for IPv4 packets.
    pub(crate) fn sent_to_prefix(&mut self, prefix: &[u8; 2]) -> &mut Self {
        self.sent_to_range(Subnet::around([prefix[0], prefix[1], 0, 0].into(), 16))
    }

    /// Matches packets whose protocol and port are in a set.
    pub(crate) fn sent_to_any_port(&mut self, set: &str) -> &mut Self {
        self.meta(NFT_META_L4PROTO, NFT_REG_1).payload(payload::DESTINATION_PORT, NFT_REG32_01).lookup(set)
    }

    /// Redirects IPv4 packets (DNAT).
    pub(crate) fn translate_to(&mut self, receiver: SocketAddrV4) {
        self.immediate(NFT_REG_1, &receiver.ip().octets())
            .immediate(NFT_REG_2, &receiver.port().to_be_bytes());
        self.nat(NFT_NAT_DNAT, IPV4, Some(NFT_REG_2));
    }

    /// Redirects IPv4 packets to the same port of another address (DNAT).
    pub(crate) fn translate_address(&mut self, receiver: Ipv4Addr) {
        self.immediate(NFT_REG_1, &receiver.octets()).nat(NFT_NAT_DNAT, IPV4, None);
    }

    /// Matches a random one of `count` packets.
    pub(crate) fn one_in(&mut self, count: usize) -> &mut Self {
        if count <= 1 {
            return self;
        }
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        self.random(count).compare(false, &[0; 4])
    }

    /// Matches packets to an address. Only for IPv4 packets.
    pub(crate) fn sent_to(&mut self, address: Ipv4Addr) -> &mut Self {
        self.payload(payload::IPV4_DESTINATION, NFT_REG_1).compare(false, &address.octets())
    }

    /// Matches packets to a port.
    pub(crate) fn sent_to_port(&mut self, protocol: Protocol, port: u16) -> &mut Self {
        self.uses(protocol).payload(payload::DESTINATION_PORT, NFT_REG_1).compare(false, &port.to_be_bytes())
    }

    /// Matches packets from a port.
    pub(crate) fn sent_from_port(&mut self, protocol: Protocol, port: u16) -> &mut Self {
        self.uses(protocol).payload(payload::SOURCE_PORT, NFT_REG_1).compare(false, &port.to_be_bytes())
    }

    /// Matches TCP packets with exactly these flags.
    pub(crate) fn has_tcp_flags(&mut self, flags: u8) -> &mut Self {
        self.uses(Protocol::Tcp).payload(payload::TCP_FLAGS, NFT_REG_1).compare(false, &[flags])
    }

    /// Matches packets from a container.
    pub(crate) fn sent_by_container(&mut self) -> &mut Self {
        self.meta(NFT_META_IIFNAME, NFT_REG_1).compare(false, DEVICES.as_bytes())
    }

    /// Matches packets from a socket of this host whose v2 cgroup has the one with this id as its ancestor at `level`.
    pub(crate) fn sent_by_cgroup(&mut self, level: u32, id: u64) -> &mut Self {
        self.push("socket", |to| {
            to.big(NFTA_SOCKET_KEY, NFT_SOCKET_CGROUPV2)
                .big(NFTA_SOCKET_DREG, NFT_REG_1)
                .big(NFTA_SOCKET_LEVEL, level);
        })
        .compare(false, &id.to_ne_bytes())
    }

    /// Matches packets to a container.
    pub(crate) fn sent_to_container(&mut self) -> &mut Self {
        self.meta(NFT_META_OIFNAME, NFT_REG_1).compare(false, DEVICES.as_bytes())
    }

    /// Matches packets to other interfaces than those of containers.
    pub(crate) fn sent_to_others(&mut self) -> &mut Self {
        self.meta(NFT_META_OIFNAME, NFT_REG_1).compare(true, DEVICES.as_bytes())
    }

    /// Matches packets that came in through this interface.
    pub(crate) fn received_by(&mut self, device: &str) -> &mut Self {
        self.meta(NFT_META_IIFNAME, NFT_REG_1).compare(false, format!("{device}\0").as_bytes())
    }

    /// Matches packets that came in through an interface in a set of names.
    pub(crate) fn received_by_any(&mut self, set: &str) -> &mut Self {
        self.meta(NFT_META_IIFNAME, NFT_REG_1).lookup(set)
    }

    /// Matches IPv4 packets whose incoming interface and sender are an element of a set.
    pub(crate) fn has_interface_and_sender(&mut self, set: &str) -> &mut Self {
        self.meta(NFT_META_IIFNAME, NFT_REG_1).payload(payload::IPV4_SOURCE, NFT_REG_2).lookup(set)
    }

    /// Matches frames with this EtherType.
    pub(crate) fn carries(&mut self, ethertype: u16) -> &mut Self {
        self.meta(NFT_META_PROTOCOL, NFT_REG_1).compare(false, &ethertype.to_be_bytes())
    }

    /// Matches frames to a MAC address.
    pub(crate) fn sent_to_mac(&mut self, mac: [u8; 6]) -> &mut Self {
        self.payload(payload::MAC_DESTINATION, NFT_REG_1).compare(false, &mac)
    }

    /// Loads the sender's MAC address into register 1.
    pub(crate) fn source_mac(&mut self) -> &mut Self {
        self.payload(payload::MAC_SOURCE, NFT_REG_1)
    }

    /// Loads the receiver's MAC address into register 1.
    pub(crate) fn destination_mac(&mut self) -> &mut Self {
        self.payload(payload::MAC_DESTINATION, NFT_REG_1)
    }

    /// Matches if the MAC address in register 1 and the incoming interface are an element of a set.
    pub(crate) fn with_input_in(&mut self, set: &str) -> &mut Self {
        self.meta(NFT_META_IIFNAME, NFT_REG32_02).lookup(set)
    }

    /// Matches if the MAC address in register 1 and the outgoing interface are an element of a set.
    pub(crate) fn with_output_in(&mut self, set: &str) -> &mut Self {
        self.meta(NFT_META_OIFNAME, NFT_REG32_02).lookup(set)
    }

    /// Matches broadcast and multicast frames.
    pub(crate) fn sent_to_mac_group(&mut self) -> &mut Self {
        self.payload(payload::MAC_DESTINATION, NFT_REG_1).mask(&GROUP_BIT).compare(true, &[0; 6])
    }

    /// Matches IPv4 packets whose header has options.
    pub(crate) fn has_ip_options(&mut self) -> &mut Self {
        self.family(IPV4)
            .payload(payload::IPV4_VERSION_AND_LENGTH, NFT_REG_1)
            .mask(&[HEADER_LENGTH_MASK])
            .compare(true, &[PLAIN_HEADER_WORDS])
    }

    /// Matches packets that go out through this interface.
    pub(crate) fn sent_by(&mut self, device: &str) -> &mut Self {
        self.meta(NFT_META_OIFNAME, NFT_REG_1).compare(false, format!("{device}\0").as_bytes())
    }

    /// Matches `IPV4` or `IPV6` packets.
    pub(crate) fn family(&mut self, family: u8) -> &mut Self {
        self.meta(NFT_META_NFPROTO, NFT_REG_1).compare(false, &[family])
    }

    /// Matches packets from 127.0.0.0/8.
    pub(crate) fn sent_by_loopback(&mut self) -> &mut Self {
        self.family(IPV4)
            .payload(payload::IPV4_SOURCE.first_byte(), NFT_REG_1)
            .compare(false, &[LOOPBACK_NETWORK])
    }

    /// Matches packets to 127.0.0.0/8.
    pub(crate) fn sent_to_loopback(&mut self) -> &mut Self {
        self.family(IPV4)
            .payload(payload::IPV4_DESTINATION.first_byte(), NFT_REG_1)
            .compare(false, &[LOOPBACK_NETWORK])
    }

    /// Matches packets to ::1.
    pub(crate) fn sent_to_loopback6(&mut self) -> &mut Self {
        self.family(IPV6)
            .payload(payload::IPV6_DESTINATION, NFT_REG_1)
            .compare(false, &Ipv6Addr::LOCALHOST.octets())
    }

    /// Matches packets to an address of the host.
    pub(crate) fn sent_to_host(&mut self) -> &mut Self {
        self.route(NFT_FIB_RESULT_ADDRTYPE, NFTA_FIB_F_DADDR)
            .compare(false, &u32::from(libc::RTN_LOCAL).to_ne_bytes())
    }

    /// Matches packets with a forged sender: its route doesn't lead to the interface that they came from.
    pub(crate) fn forged(&mut self) -> &mut Self {
        // The reverse path lookup yields interface 0 if it finds no such route.
        self.route(NFT_FIB_RESULT_OIF, NFTA_FIB_F_SADDR | NFTA_FIB_F_IIF).compare(false, &[0; 4])
    }

    /// Redirects packets (DNAT) to the address that a map has for their protocol and port.
    pub(crate) fn translate(&mut self, family: u8, map: &str) {
        self.family(family)
            .meta(NFT_META_L4PROTO, NFT_REG_1)
            .payload(payload::DESTINATION_PORT, NFT_REG32_01);
        self.push("lookup", |to| {
            to.text(NFTA_LOOKUP_SET, map).big(NFTA_LOOKUP_SREG, NFT_REG_1).big(NFTA_LOOKUP_DREG, NFT_REG_1);
        });
        // The register of the port, which follows the address.
        let port = if family == IPV4 { NFT_REG32_01 } else { NFT_REG_2 };
        self.nat(NFT_NAT_DNAT, family, Some(port));
    }

    /// Matches packets whose sender and receiver are an element of a set.
    pub(crate) fn between(&mut self, family: u8, set: &str) -> &mut Self {
        let (sender, receiver, second_register) = match family {
            IPV4 => (payload::IPV4_SOURCE, payload::IPV4_DESTINATION, NFT_REG32_01),
            _ => (payload::IPV6_SOURCE, payload::IPV6_DESTINATION, NFT_REG_2),
        };
        // `nft` lists a single load of both addresses in a form that it can't read again.
        self.family(family).payload(sender, NFT_REG_1).payload(receiver, second_register).lookup(set)
    }

    /// Matches packets whose receiver is in a set of IPv4 addresses.
    pub(crate) fn sent_to_any(&mut self, set: &str) -> &mut Self {
        self.family(IPV4).payload(payload::IPV4_DESTINATION, NFT_REG_1).lookup(set)
    }

    /// Matches packets whose sender and receiver are both in a set of addresses. Only in tables of IPv4.
    pub(crate) fn within(&mut self, set: &str) -> &mut Self {
        for address in [payload::IPV4_SOURCE, payload::IPV4_DESTINATION] {
            self.payload(address, NFT_REG_1).lookup(set);
        }
        self
    }

    /// Matches connections whose client has addressed an element of a set, before any DNAT. Only in tables of IPv4.
    pub(crate) fn addressed_to_any(&mut self, set: &str) -> &mut Self {
        self.push("ct", |to| {
            to.big(NFTA_CT_DREG, NFT_REG_1)
                .big(NFTA_CT_KEY, NFT_CT_DST_IP)
                .bytes(NFTA_CT_DIRECTION, &[CT_DIRECTION_ORIGINAL]);
        })
        .lookup(set)
    }

    /// Matches packets whose sender is in a set of IPv4 addresses.
    pub(crate) fn sent_by_any(&mut self, set: &str) -> &mut Self {
        self.family(IPV4).payload(payload::IPV4_SOURCE, NFT_REG_1).lookup(set)
    }

    /// Matches packets whose sender isn't in a set of IPv4 addresses.
    pub(crate) fn sent_by_none(&mut self, set: &str) -> &mut Self {
        self.family(IPV4).payload(payload::IPV4_SOURCE, NFT_REG_1);
        self.push("lookup", |to| {
            to.text(NFTA_LOOKUP_SET, set)
                .big(NFTA_LOOKUP_SREG, NFT_REG_1)
                .big(NFTA_LOOKUP_FLAGS, NFT_LOOKUP_F_INV);
        })
    }

    /// Matches packets to a range of addresses. Only for IPv4 packets.
    pub(crate) fn sent_to_range(&mut self, range: Subnet) -> &mut Self {
        self.payload(payload::IPV4_DESTINATION, NFT_REG_1).in_range(range)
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
        self.payload(payload::IPV4_SOURCE, NFT_REG_1)
    }

    /// Loads the receiver into register 1. Only in tables of IPv4, where `nft list` aborts on a match of the family.
    pub(crate) fn ipv4_receiver(&mut self) -> &mut Self {
        self.payload(payload::IPV4_DESTINATION, NFT_REG_1)
    }

    /// Matches packets of a transport protocol.
    pub(crate) fn uses(&mut self, protocol: Protocol) -> &mut Self {
        self.meta(NFT_META_L4PROTO, NFT_REG_1).compare(false, &[protocol.number()])
    }

    /// Matches UDP packets to this port.
    pub(crate) fn sent_to_udp_port(&mut self, port: u16) -> &mut Self {
        self.sent_to_port(Protocol::Udp, port)
    }

    /// Loads the receiver's address, protocol and port into register 1. Only for IPv4 packets.
    fn receiver(&mut self) -> &mut Self {
        self.payload(payload::IPV4_DESTINATION, NFT_REG_1)
            .meta(NFT_META_L4PROTO, NFT_REG32_01)
            .payload(payload::DESTINATION_PORT, NFT_REG32_02)
    }

    /// Matches packets whose receiver's address, protocol and port are in a set. Only for IPv4 packets.
    pub(crate) fn sent_to_service(&mut self, set: &str) -> &mut Self {
        self.receiver().lookup(set)
    }

    /// Applies the verdict that a map has for the receiver's address, protocol and port. Only in tables of IPv4.
    pub(crate) fn verdict_by_service(&mut self, map: &str) {
        self.receiver().push("lookup", |to| {
            to.text(NFTA_LOOKUP_SET, map)
                .big(NFTA_LOOKUP_SREG, NFT_REG_1)
                .big(NFTA_LOOKUP_DREG, NFT_REG_VERDICT);
        });
    }

    /// Redirects packets (DNAT) to a random one of the `count` IPv4 addresses and ports in a map, which are numbered from
    /// 0. `id` is that of the map in its transaction.
    pub(super) fn translate_randomly(&mut self, map: &str, id: u32, count: u32) {
        self.random(count);
        self.push("lookup", |to| {
            to.text(NFTA_LOOKUP_SET, map)
                .big(NFTA_LOOKUP_SREG, NFT_REG_1)
                .big(NFTA_LOOKUP_DREG, NFT_REG_1)
                .big(NFTA_LOOKUP_SET_ID, id);
        });
        self.nat(NFT_NAT_DNAT, IPV4, Some(NFT_REG32_01));
    }

    /// Refuses TCP connections.
    pub(crate) fn reset(&mut self) {
        self.uses(Protocol::Tcp).refuse(NFT_REJECT_TCP_RST, 0);
    }

    /// Refuses packets of any protocol, as if no program used the port. Only in tables of IPv4.
    pub(crate) fn reject(&mut self) {
        self.refuse(NFT_REJECT_ICMP_UNREACH, ICMP_PORT_UNREACH);
    }

    /// Refuses packets of any protocol as administratively prohibited. Only in tables of both families.
    pub(crate) fn prohibit(&mut self) {
        self.refuse(NFT_REJECT_ICMPX_UNREACH, NFT_REJECT_ICMPX_ADMIN_PROHIBITED);
    }

    /// Replaces the sender by an address of the host.
    pub(crate) fn masquerade(&mut self) {
        self.push("masq", |_| ());
    }

    /// Replaces the sender's address by that of the receiver (SNAT). Only in tables of IPv4.
    pub(crate) fn send_from_receiver(&mut self) {
        self.payload(payload::IPV4_DESTINATION, NFT_REG_1).nat(NFT_NAT_SNAT, IPV4, None);
    }

    /// Matches packets of connections that were accepted before.
    pub(crate) fn established(&mut self) -> &mut Self {
        self.connection(NFT_CT_STATE, CT_STATE_ESTABLISHED | CT_STATE_RELATED)
    }

    /// Matches packets of connections that have had no reply.
    pub(crate) fn begins_connection(&mut self) -> &mut Self {
        self.connection(NFT_CT_STATE, CT_STATE_NEW)
    }

    /// Matches packets to the side that began their connection.
    pub(crate) fn replies(&mut self) -> &mut Self {
        self.push("ct", |to| _ = to.big(NFTA_CT_DREG, NFT_REG_1).big(NFTA_CT_KEY, NFT_CT_DIRECTION))
            .compare(false, &[CT_DIRECTION_REPLY])
    }

    /// Matches packets of connections that were redirected to another receiver (DNAT).
    pub(crate) fn translated(&mut self) -> &mut Self {
        self.connection(NFT_CT_STATUS, IPS_DST_NAT)
    }

    /// Matches if any of `bits` is set in the conntrack state or status, whichever `key` names.
    fn connection(&mut self, key: u32, bits: u32) -> &mut Self {
        self.push("ct", |to| _ = to.big(NFTA_CT_DREG, NFT_REG_1).big(NFTA_CT_KEY, key))
            .mask(&bits.to_ne_bytes())
            .compare(true, &[0; 4])
    }

    /// Clears the other bits of register 1.
    pub(crate) fn mask(&mut self, bits: &[u8]) -> &mut Self {
        self.mask_and_flip(bits, &vec![0; bits.len()])
    }

    /// Clears the other bits of register 1, and then inverts those in `flipped`.
    fn mask_and_flip(&mut self, bits: &[u8], flipped: &[u8]) -> &mut Self {
        self.push("bitwise", |to| {
            to.big(NFTA_BITWISE_SREG, NFT_REG_1)
                .big(NFTA_BITWISE_DREG, NFT_REG_1)
                .big(NFTA_BITWISE_LEN, u32::try_from(bits.len()).unwrap_or(u32::MAX));
            to.nest(NFTA_BITWISE_MASK, |mask| _ = mask.bytes(NFTA_DATA_VALUE, bits))
                .nest(NFTA_BITWISE_XOR, |xor| _ = xor.bytes(NFTA_DATA_VALUE, flipped));
        })
    }

    /// Matches packets that belong to no tracked connection.
    pub(crate) fn lacks_connection(&mut self) -> &mut Self {
        self.connection(NFT_CT_STATE, CT_STATE_INVALID | CT_STATE_NEW)
    }

    /// Matches the TCP packets that open a connection, or with `is_negated` all others.
    pub(crate) fn opens_tcp(&mut self, is_negated: bool) -> &mut Self {
        self.uses(Protocol::Tcp)
            .payload(payload::TCP_FLAGS, NFT_REG_1)
            .mask(&[TCP_SYN | TCP_ACK])
            .compare(is_negated, &[TCP_SYN])
    }

    /// Matches packets whose sender's address, protocol and port are in a set. Only for IPv4 packets.
    pub(crate) fn sent_by_service(&mut self, set: &str) -> &mut Self {
        self.payload(payload::IPV4_SOURCE, NFT_REG_1)
            .meta(NFT_META_L4PROTO, NFT_REG32_01)
            .payload(payload::SOURCE_PORT, NFT_REG32_02)
            .lookup(set)
    }

    pub(crate) fn has_mark(&mut self, mark: u32) -> &mut Self {
        self.meta(NFT_META_MARK, NFT_REG_1).compare(false, &mark.to_ne_bytes())
    }

    pub(crate) fn set_mark(&mut self, mark: u32) {
        self.immediate(NFT_REG_1, &mark.to_ne_bytes())
            .push("meta", |to| _ = to.big(NFTA_META_KEY, NFT_META_MARK).big(NFTA_META_SREG, NFT_REG_1));
    }

    /// Replaces the sender's address (SNAT). Only for IPv4 packets.
    pub(crate) fn send_from(&mut self, address: Ipv4Addr) {
        self.immediate(NFT_REG_1, &address.octets()).nat(NFT_NAT_SNAT, IPV4, None);
    }

    /// Matches IPv4 packets whose TTL is in an inclusive range. Only in tables of both families.
    pub(crate) fn has_ttl(&mut self, range: (u8, u8)) -> &mut Self {
        self.family(IPV4).payload(payload::IPV4_TTL, NFT_REG_1).compare_range(false, &[range.0], &[range.1])
    }

    /// Matches packets whose priority has any of these bits.
    pub(crate) fn has_priority_bits(&mut self, bits: u32) -> &mut Self {
        self.meta(NFT_META_PRIORITY, NFT_REG_1).mask(&bits.to_ne_bytes()).compare(true, &[0; 4])
    }

    /// Writes register 1 to the IPv4 header, and updates the checksums. `flags` says whether TCP's and UDP's cover it.
    fn write_header(&mut self, part: Payload, flags: u32) {
        self.push("payload", |to| {
            to.big(NFTA_PAYLOAD_SREG, NFT_REG_1)
                .big(NFTA_PAYLOAD_BASE, part.base)
                .big(NFTA_PAYLOAD_OFFSET, part.offset)
                .big(NFTA_PAYLOAD_LEN, part.length)
                .big(NFTA_PAYLOAD_CSUM_TYPE, NFT_PAYLOAD_CSUM_INET)
                .big(NFTA_PAYLOAD_CSUM_OFFSET, payload::IPV4_CHECKSUM.offset)
                .big(NFTA_PAYLOAD_CSUM_FLAGS, flags);
        });
    }

    /// Sets the TTL. Only in tables of IPv4.
    pub(crate) fn set_ttl(&mut self, ttl: u8) {
        // Checksums are updated in words of two bytes.
        let word = Payload { length: 2, ..payload::IPV4_TTL };
        self.payload(word, NFT_REG_1).mask_and_flip(&[0, 0xff], &[ttl, 0]).write_header(word, 0);
    }

    /// Writes 0.0.0.0 as the sender of one IPv4 packet. Only in tables of both families.
    pub(crate) fn clear_sender(&mut self) {
        self.family(IPV4)
            .immediate(NFT_REG_1, &[0; 4])
            .write_header(payload::IPV4_SOURCE, NFT_PAYLOAD_L4CSUM_PSEUDOHDR);
    }

    /// Sets bits in the sender of one IPv4 packet. Only in tables of both families.
    pub(crate) fn set_sender_bits(&mut self, bits: u32) {
        self.ipv4_sender(INET)
            .mask_and_flip(&(!bits).to_be_bytes(), &bits.to_be_bytes())
            .write_header(payload::IPV4_SOURCE, NFT_PAYLOAD_L4CSUM_PSEUDOHDR);
    }

    /// Gives a whole connection the sender that was written to its first packet (SNAT). Only in tables of both families.
    pub(crate) fn keep_written_sender(&mut self) {
        self.ipv4_sender(INET).nat(NFT_NAT_SNAT, IPV4, None);
    }

    /// Lowers the maximum segment size that a TCP handshake announces.
    pub(crate) fn limit_segment_size(&mut self, size: u16) {
        self.uses(Protocol::Tcp).payload(payload::TCP_FLAGS, NFT_REG_1).mask(&[TCP_SYN]).compare(true, &[0]);
        // The option has the kind 2, and its value follows the kind and the length.
        self.immediate(NFT_REG_1, &size.to_be_bytes()).push("exthdr", |to| {
            to.big(NFTA_EXTHDR_SREG, NFT_REG_1).big(NFTA_EXTHDR_OP, NFT_EXTHDR_OP_TCPOPT);
            to.bytes(NFTA_EXTHDR_TYPE, &[2]).big(NFTA_EXTHDR_OFFSET, 2).big(NFTA_EXTHDR_LEN, 2);
        });
    }

    /// Excludes packets from connection tracking.
    pub(crate) fn untracked(&mut self) {
        self.push("notrack", |_| ());
    }

    /// Adds a counter, which rules of `iptables` always have.
    pub(crate) fn count(&mut self) -> &mut Self {
        self.push("counter", |_| ())
    }

    /// Ends the rule with a verdict.
    pub(crate) fn end(&mut self, verdict: Verdict<'_>) {
        self.push("immediate", |to| {
            to.big(NFTA_IMMEDIATE_DREG, NFT_REG_VERDICT)
                .nest(NFTA_IMMEDIATE_DATA, |data| verdict.write(data));
        });
    }
}
