//! Transactions for nftables in the kernel's netlink format, without an external program or library. `nft list ruleset`
//! shows the result.
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};

use rustix::io::Errno;

use super::netfilter::*;
use super::netlink::{APPEND, Attributes, Batch, CREATE, Netlink, attributes, find, ignore, text};
use crate::ports::{Protocol, TransportAddress};

mod expressions;
mod field;
pub(crate) mod payload;
mod raw;

use expressions::Expressions;
pub(crate) use field::Field;
pub(crate) use raw::{RawElement, RawExpression, RawRule, RawSet, RawVerdict};

/// IPv4 and IPv6.
pub(crate) const INET: u8 = NFPROTO_INET;
pub(crate) const IPV4: u8 = NFPROTO_IPV4;
pub(crate) const IPV6: u8 = NFPROTO_IPV6;
/// Frames on a bridge.
pub(crate) const BRIDGE: u8 = NFPROTO_BRIDGE;

/// `nft` concatenates the types of a key's parts with this many bits each.
const TYPE_BITS: u32 = 6;
/// Number of elements in one message. An attribute has at most 64 KiB.
const MAX_ELEMENTS: usize = 1000;

/// Data type of a part of a set's key or data, with the number that `nft` uses.
#[derive(Clone, Copy, Debug)]
#[repr(u32)]
pub(crate) enum Part {
    /// In native byte order, and the only part of its key.
    Number = 4,
    Ipv4Address = 7,
    Ipv6Address = 8,
    MacAddress = 9,
    Protocol = 12,
    Port = 13,
    InterfaceName = 41,
    /// Only as data, and without other parts.
    Verdict = libc::NFT_DATA_VERDICT,
}

/// Hook of a base chain.
#[derive(Clone, Copy, Debug)]
#[repr(u32)]
pub(crate) enum Hook {
    Prerouting = NF_INET_PRE_ROUTING,
    Input = NF_INET_LOCAL_IN,
    Forward = NF_INET_FORWARD,
    Output = NF_INET_LOCAL_OUT,
    Postrouting = NF_INET_POST_ROUTING,
}

/// Verdict of a rule.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Verdict<'a> {
    Continue,
    Drop,
    Accept,
    Return,
    Jump(&'a str),
    /// Like `Jump`, but never comes back to the chain.
    Goto(&'a str),
}

impl Verdict<'_> {
    fn write(self, data: &mut Attributes<'_>) {
        let (code, chain) = match self {
            Verdict::Continue => (NFT_CONTINUE, None),
            Verdict::Drop => (NF_DROP, None),
            Verdict::Accept => (NF_ACCEPT, None),
            Verdict::Return => (NFT_RETURN, None),
            Verdict::Jump(chain) => (NFT_JUMP, Some(chain)),
            Verdict::Goto(chain) => (NFT_GOTO, Some(chain)),
        };
        data.nest(NFTA_DATA_VERDICT, |verdict| {
            verdict.big(NFTA_VERDICT_CODE, code.cast_unsigned());
            if let Some(chain) = chain {
                verdict.text(NFTA_VERDICT_CHAIN, chain);
            }
        });
    }
}

/// Whether a table exists.
pub(crate) fn has_table(filter: &Netlink, family: u8, table: &str) -> Result<bool, Errno> {
    Ok(table_handle(filter, family, table)?.is_some())
}

/// The kernel's number of a table, if it exists. It changes when the table is replaced, as by loading a saved ruleset.
pub(crate) fn table_handle(filter: &Netlink, family: u8, table: &str) -> Result<Option<u64>, Errno> {
    let handle = |message: &[u8]| {
        find(body_of(message)?, NFTA_TABLE_HANDLE)?.first_chunk().copied().map(u64::from_be_bytes)
    };
    match filter.request_one(nftables_message(NFT_MSG_GETTABLE), 0, &header(family), |to| {
        to.text(NFTA_TABLE_NAME, table);
    }) {
        Ok(message) => Ok(Some(handle(&message).unwrap_or_default())),
        Err(Errno::NOENT) => Ok(None),
        Err(errno) => Err(errno),
    }
}

/// Removes a table with its content, if it exists.
pub(crate) fn delete_table(filter: &Netlink, family: u8, table: &str) -> Result<(), Errno> {
    // Check first: deleting a missing table aborts the transaction, which takes the kernel milliseconds.
    if !has_table(filter, family, table)? {
        return Ok(());
    }
    let mut transaction = Transaction::new(family, table);
    transaction.message(NFT_MSG_DELTABLE, 0, |_| ());
    ignore(Errno::NOENT, transaction.commit(filter))
}

/// The names of all tables of a family.
pub(crate) fn tables(filter: &Netlink, family: u8) -> Result<Vec<String>, Errno> {
    let name = |message: &[u8]| find(body_of(message)?, NFTA_TABLE_NAME).map(text);
    filter.dump(nftables_message(NFT_MSG_GETTABLE), &header(family), |_| (), name)
}

/// Key and data of an element; in a set the data is empty.
pub(crate) type Element = (Vec<u8>, Vec<u8>);

/// The elements of a set. Empty if the set doesn't exist.
pub(crate) fn elements(filter: &Netlink, family: u8, table: &str, set: &str) -> Result<Vec<Element>, Errno> {
    read_set(filter, family, table, set, read_element)
}

/// Lists a set, and decodes each element with `read`. Empty if the set doesn't exist.
fn read_set<T: Clone>(
    filter: &Netlink,
    family: u8,
    table: &str,
    set: &str,
    read: fn(&[u8]) -> Option<T>,
) -> Result<Vec<T>, Errno> {
    let dumped = filter.dump(
        nftables_message(NFT_MSG_GETSETELEM),
        &header(family),
        |to| _ = to.text(NFTA_SET_ELEM_LIST_TABLE, table).text(NFTA_SET_ELEM_LIST_SET, set),
        |message| {
            let list = find(body_of(message)?, NFTA_SET_ELEM_LIST_ELEMENTS)?;
            Some(attributes(list).filter_map(|(_, element)| read(element)).collect::<Vec<_>>())
        },
    );
    match dumped {
        Ok(lists) => Ok(lists.concat()),
        Err(Errno::NOENT) => Ok(Vec::new()),
        Err(errno) => Err(errno),
    }
}

/// The elements of a set of IPv4 addresses.
pub(crate) fn addresses(
    filter: &Netlink,
    family: u8,
    table: &str,
    set: &str,
) -> Result<BTreeSet<Ipv4Addr>, Errno> {
    let members = elements(filter, family, table, set)?;
    Ok(members.iter().filter_map(|(key, _)| key.first_chunk::<4>().copied().map(Ipv4Addr::from)).collect())
}

fn read_element(element: &[u8]) -> Option<Element> {
    let value = |kind| Some(find(find(element, kind)?, NFTA_DATA_VALUE)?.to_vec());
    Some((value(NFTA_SET_ELEM_KEY)?, value(NFTA_SET_ELEM_DATA).unwrap_or_default()))
}

/// Changes of one table, applied completely or not at all.
#[derive(Debug)]
pub(crate) struct Transaction<'a> {
    family: u8,
    table: &'a str,
    batch: Batch,
    /// Number of maps without a name so far.
    anonymous_maps: u32,
}

impl<'a> Transaction<'a> {
    pub(crate) fn new(family: u8, table: &'a str) -> Self {
        let mut batch = Batch::default();
        batch.add(NFNL_MSG_BATCH_BEGIN, 0, &BATCH_HEADER, |_| ());
        Self { family, table, batch, anonymous_maps: 0 }
    }

    pub(crate) fn commit(mut self, filter: &Netlink) -> Result<(), Errno> {
        self.batch.add(NFNL_MSG_BATCH_END, 0, &BATCH_HEADER, |_| ());
        filter.commit(self.batch)
    }

    fn message(&mut self, kind: u16, flags: u16, body: impl FnOnce(&mut Attributes<'_>)) {
        let table = self.table;
        self.batch.add(nftables_message(kind), flags, &header(self.family), |to| {
            // The table attribute has the same number in all kinds of messages.
            to.text(NFTA_TABLE_NAME, table);
            body(to);
        });
    }

    /// Creates an empty table, replacing an existing one.
    pub(crate) fn create_table(&mut self) {
        // The first message makes sure that there is a table to delete.
        self.message(NFT_MSG_NEWTABLE, CREATE, |_| ());
        self.message(NFT_MSG_DELTABLE, 0, |_| ());
        self.message(NFT_MSG_NEWTABLE, CREATE, |_| ());
    }

    /// Creates the table unless it exists.
    pub(crate) fn add_table(&mut self) {
        self.message(NFT_MSG_NEWTABLE, CREATE, |_| ());
    }

    /// Adds a regular chain unless it exists.
    pub(crate) fn chain(&mut self, name: &str) {
        self.message(NFT_MSG_NEWCHAIN, CREATE, |chain| _ = chain.text(NFTA_CHAIN_NAME, name));
    }

    /// Removes a chain without rules.
    pub(crate) fn delete_chain(&mut self, name: &str) {
        self.message(NFT_MSG_DELCHAIN, 0, |chain| _ = chain.text(NFTA_CHAIN_NAME, name));
    }

    /// Adds a base chain; `kind` is "filter" or "nat".
    pub(crate) fn base_chain(&mut self, name: &str, kind: &str, hook: Hook, priority: i32) {
        self.message(NFT_MSG_NEWCHAIN, CREATE, |chain| {
            chain.text(NFTA_CHAIN_NAME, name).text(NFTA_CHAIN_TYPE, kind).nest(NFTA_CHAIN_HOOK, |to| {
                to.big(NFTA_HOOK_HOOKNUM, hook as u32).big(NFTA_HOOK_PRIORITY, priority.cast_unsigned());
            });
        });
    }

    /// Removes the rules of a chain.
    pub(crate) fn flush(&mut self, chain: &str) {
        self.message(NFT_MSG_DELRULE, 0, |rules| _ = rules.text(NFTA_RULE_CHAIN, chain));
    }

    /// Appends a rule to a chain.
    pub(crate) fn rule(&mut self, chain: &str, body: impl FnOnce(&mut Expressions<'_, '_>)) {
        self.place_rule(chain, CREATE | APPEND, body);
    }

    /// Inserts a rule at the start of a chain.
    pub(crate) fn first_rule(&mut self, chain: &str, body: impl FnOnce(&mut Expressions<'_, '_>)) {
        self.place_rule(chain, CREATE, body);
    }

    /// Inserts a rule before the one with the handle `next`, or else at the end of the chain.
    pub(crate) fn rule_before(
        &mut self,
        chain: &str,
        next: Option<u64>,
        body: impl FnOnce(&mut Expressions<'_, '_>),
    ) {
        let Some(next) = next else { return self.rule(chain, body) };
        self.message(NFT_MSG_NEWRULE, CREATE, |rule| {
            rule.text(NFTA_RULE_CHAIN, chain)
                .bytes(NFTA_RULE_POSITION, &next.to_be_bytes())
                .nest(NFTA_RULE_EXPRESSIONS, |list| body(&mut Expressions(list)));
        });
    }

    pub(crate) fn delete_rule(&mut self, chain: &str, handle: u64) {
        self.message(NFT_MSG_DELRULE, 0, |rule| {
            rule.text(NFTA_RULE_CHAIN, chain).bytes(NFTA_RULE_HANDLE, &handle.to_be_bytes());
        });
    }

    fn place_rule(&mut self, chain: &str, flags: u16, body: impl FnOnce(&mut Expressions<'_, '_>)) {
        self.message(NFT_MSG_NEWRULE, flags, |rule| {
            rule.text(NFTA_RULE_CHAIN, chain)
                .nest(NFTA_RULE_EXPRESSIONS, |list| body(&mut Expressions(list)));
        });
    }

    /// Adds a set, or a map if it has data.
    pub(crate) fn set(&mut self, name: &str, key: &[Part], data: &[Part]) {
        self.message(NFT_MSG_NEWSET, CREATE, |set| {
            set.text(NFTA_SET_NAME, name).big(NFTA_SET_FLAGS, if data.is_empty() { 0 } else { NFT_SET_MAP });
            set.big(NFTA_SET_KEY_TYPE, joined(key)).big(NFTA_SET_KEY_LEN, length(key)).big(NFTA_SET_ID, 0);
            if !data.is_empty() {
                set.big(NFTA_SET_DATA_TYPE, joined(data)).big(NFTA_SET_DATA_LEN, length(data));
            }
            if matches!(key, [Part::InterfaceName]) {
                set.bytes(NFTA_SET_USERDATA, &native_keys());
            }
        });
    }

    /// Replaces the rules of a chain by one that redirects each connection (DNAT) to a random one of these receivers.
    pub(crate) fn distribute(&mut self, chain: &str, protocol: Protocol, receivers: &[SocketAddrV4]) {
        // The kernel replaces `%d` by a number.
        const NAME: &str = "__map%d";
        self.flush(chain);

        self.anonymous_maps += 1;
        let id = self.anonymous_maps;
        let data = [Part::Ipv4Address, Part::Port];
        self.message(NFT_MSG_NEWSET, CREATE, |set| {
            set.text(NFTA_SET_NAME, NAME)
                .big(NFTA_SET_FLAGS, NFT_SET_ANONYMOUS | NFT_SET_CONSTANT | NFT_SET_MAP)
                .big(NFTA_SET_ID, id);
            set.big(NFTA_SET_KEY_TYPE, joined(&[Part::Number]))
                .big(NFTA_SET_KEY_LEN, length(&[Part::Number]));
            set.big(NFTA_SET_DATA_TYPE, joined(&data)).big(NFTA_SET_DATA_LEN, length(&data));
            set.bytes(NFTA_SET_USERDATA, &native_keys());
        });

        // An anonymous map numbers the receivers from 0, and the rule looks up a random number in it.
        let numbered: Vec<(u32, &SocketAddrV4)> = (0..).zip(receivers).collect();
        for chunk in numbered.chunks(MAX_ELEMENTS) {
            self.message(NFT_MSG_NEWSETELEM, CREATE, |to| {
                to.text(NFTA_SET_ELEM_LIST_SET, NAME).big(NFTA_SET_ELEM_LIST_SET_ID, id).nest(
                    NFTA_SET_ELEM_LIST_ELEMENTS,
                    |list| {
                        for (number, receiver) in chunk {
                            let data = endpoint((*receiver.ip()).into(), receiver.port());
                            write_element(list, &number.to_ne_bytes(), |value| {
                                value.bytes(NFTA_DATA_VALUE, &data);
                            });
                        }
                    },
                );
            });
        }

        let count = u32::try_from(receivers.len()).unwrap_or(u32::MAX);
        self.rule(chain, |rule| rule.uses(protocol).translate_randomly(NAME, id, count));
    }

    pub(crate) fn add_element(&mut self, set: &str, key: &[u8], data: &[u8]) {
        self.element(NFT_MSG_NEWSETELEM, set, key, data);
    }

    /// Adds an element to a map of verdicts.
    pub(crate) fn add_verdict(&mut self, map: &str, key: &[u8], verdict: Verdict<'_>) {
        self.message(NFT_MSG_NEWSETELEM, CREATE, |to| {
            to.text(NFTA_SET_ELEM_LIST_SET, map).nest(NFTA_SET_ELEM_LIST_ELEMENTS, |list| {
                write_element(list, key, |value| verdict.write(value));
            });
        });
    }

    pub(crate) fn delete_element(&mut self, set: &str, key: &[u8]) {
        self.element(NFT_MSG_DELSETELEM, set, key, &[]);
    }

    /// Changes the elements of a set from `before` to `after`.
    pub(crate) fn update_set<T: Copy + Ord, K: AsRef<[u8]>>(
        &mut self,
        set: &str,
        before: &BTreeSet<T>,
        after: &BTreeSet<T>,
        key: impl Fn(T) -> K,
    ) {
        before.difference(after).for_each(|old| self.delete_element(set, key(*old).as_ref()));
        after.difference(before).for_each(|new| self.add_element(set, key(*new).as_ref(), &[]));
    }

    /// Adds or deletes an element, depending on the message type `kind`. `data` is empty except when adding to a map.
    fn element(&mut self, kind: u16, set: &str, key: &[u8], data: &[u8]) {
        self.message(kind, CREATE, |to| {
            to.text(NFTA_SET_ELEM_LIST_SET, set).nest(NFTA_SET_ELEM_LIST_ELEMENTS, |list| {
                list.nest(NFTA_LIST_ELEM, |element| {
                    element.nest(NFTA_SET_ELEM_KEY, |value| _ = value.bytes(NFTA_DATA_VALUE, key));
                    if !data.is_empty() {
                        element.nest(NFTA_SET_ELEM_DATA, |value| _ = value.bytes(NFTA_DATA_VALUE, data));
                    }
                });
            });
        });
    }
}

/// Writes an element of a map.
fn write_element(list: &mut Attributes<'_>, key: &[u8], data: impl FnOnce(&mut Attributes<'_>)) {
    list.nest(NFTA_LIST_ELEM, |element| {
        element
            .nest(NFTA_SET_ELEM_KEY, |value| _ = value.bytes(NFTA_DATA_VALUE, key))
            .nest(NFTA_SET_ELEM_DATA, data);
    });
}

/// User data of a set that lets `nft list` read its keys in native byte order.
fn native_keys() -> Vec<u8> {
    // libnftnl's type, length and value.
    const KEY_BYTE_ORDER: u8 = 0;
    const HOST_ENDIAN: u32 = 1;
    [&[KEY_BYTE_ORDER, size_of::<u32>() as u8][..], &HOST_ENDIAN.to_ne_bytes()].concat()
}

/// The type number by which `nft` knows the concatenation of these parts.
fn joined(parts: &[Part]) -> u32 {
    parts.iter().fold(0, |combined, part| (combined << TYPE_BITS) | *part as u32)
}

/// The size in bytes of a key or value with these parts, each padded to whole 32-bit registers.
fn length(parts: &[Part]) -> u32 {
    // A MAC address by itself is not padded.
    if matches!(parts, [Part::MacAddress]) {
        return 6;
    }
    let padded = |part: &Part| match part {
        Part::Ipv6Address | Part::InterfaceName => NFT_REG_SIZE,
        Part::MacAddress => 2 * NFT_REG32_SIZE,
        _ => NFT_REG32_SIZE,
    };
    parts.iter().map(padded).sum()
}

/// An address with a port, each padded to a multiple of four bytes.
pub(crate) fn endpoint(address: IpAddr, port: u16) -> Vec<u8> {
    let mut bytes = octets(address);
    bytes.extend(port.to_be_bytes());
    bytes.extend([0, 0]);
    bytes
}

/// The type of the keys of [`service_key`].
pub(crate) const SERVICE: [Part; 3] = [Part::Ipv4Address, Part::Protocol, Part::Port];

pub(crate) fn service_key(service: TransportAddress) -> Vec<u8> {
    [&service.address.octets()[..], &port_key(service.protocol, service.port)].concat()
}

/// A protocol with a port, each padded to four bytes.
pub(crate) fn port_key(protocol: Protocol, port: u16) -> [u8; 8] {
    let [high, low] = port.to_be_bytes();
    [protocol.number(), 0, 0, 0, high, low, 0, 0]
}

pub(crate) fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    }
}
