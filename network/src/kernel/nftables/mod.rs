//! Transactions for nftables in the kernel's netlink format, without an external program or library. `nft list ruleset`
//! shows the result.
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};

use model::CollectTree as _;
use rustix::io::Errno;

use super::netlink::{APPEND, Attributes, Batch, CREATE, Netlink, attributes, find, ignore, text};
use crate::ports::{Protocol, Service};

mod expressions;
mod field;
mod raw;

use expressions::Expressions;
pub(crate) use field::Field;
pub(crate) use raw::{RawElement, RawExpression, RawRule, RawSet, RawVerdict};

const SUBSYSTEM: u16 = 10 << 8;
const NEW_TABLE: u16 = 0;
const GET_TABLE: u16 = 1;
const DELETE_TABLE: u16 = 2;
const NEW_CHAIN: u16 = 3;
pub(crate) const GET_CHAIN: u16 = SUBSYSTEM | 4;
const DELETE_CHAIN: u16 = 5;
const NEW_RULE: u16 = 6;
const DELETE_RULE: u16 = 8;
pub(crate) const GET_RULE: u16 = SUBSYSTEM | 7;
const NEW_SET: u16 = 9;
const NEW_ELEMENT: u16 = 12;
const GET_ELEMENT: u16 = 13;
const DELETE_ELEMENT: u16 = 14;
/// `NFNL_MSG_BATCH_BEGIN` and `NFNL_MSG_BATCH_END`.
const BEGIN: u16 = 16;
const END: u16 = 17;

/// `NFPROTO_INET`: IPv4 and IPv6.
pub(crate) const INET: u8 = 1;
pub(crate) const IPV4: u8 = 2;
pub(crate) const IPV6: u8 = 10;
/// `NFPROTO_BRIDGE`: frames on a bridge.
pub(crate) const BRIDGE: u8 = 7;

/// Flags of sets: `NFT_SET_ANONYMOUS | NFT_SET_CONSTANT`, and `NFT_SET_MAP`.
const ANONYMOUS: u32 = 3;
const MAP: u32 = 8;
/// Number of elements in one message. An attribute has at most 64 KiB.
const MAX_ELEMENTS: usize = 1000;

/// Data type of a part of a set's key or data, with the number that `nft` uses; types are concatenated with six bits
/// each.
#[derive(Clone, Copy, Debug)]
#[repr(u32)]
pub(crate) enum Part {
    /// In native byte order, and the only part of its key.
    Number = 4,
    Ipv4Address = 7,
    Ipv6Address = 8,
    Protocol = 12,
    Port = 13,
    InterfaceName = 41,
    /// Only as data, and without other parts.
    Verdict = 0xffff_ff00,
}

/// Hook of a base chain.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Hook {
    Prerouting = 0,
    Input = 1,
    Forward = 2,
    Output = 3,
    Postrouting = 4,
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
            Verdict::Continue => (-1, None),
            Verdict::Drop => (0, None),
            Verdict::Accept => (1, None),
            Verdict::Return => (-5, None),
            Verdict::Jump(chain) => (-3, Some(chain)),
            Verdict::Goto(chain) => (-4_i32, Some(chain)),
        };
        data.nest(2, |verdict| {
            verdict.big(1, code.cast_unsigned());
            if let Some(chain) = chain {
                verdict.text(2, chain);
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
    let handle = |message: &[u8]| find(message.get(4..)?, 4)?.first_chunk().copied().map(u64::from_be_bytes);
    match filter.request_one(SUBSYSTEM | GET_TABLE, 0, &[family, 0, 0, 0], |to| _ = to.text(1, table)) {
        Ok(message) => Ok(Some(handle(&message).unwrap_or_default())),
        Err(Errno::NOENT) => Ok(None),
        Err(errno) => Err(errno),
    }
}

/// Removes a table with its content, if it exists.
pub(crate) fn delete_table(filter: &Netlink, family: u8, table: &str) -> Result<(), Errno> {
    // The kernel takes milliseconds to abort a transaction.
    if !has_table(filter, family, table)? {
        return Ok(());
    }
    let mut all = Transaction::new(family, table);
    all.message(DELETE_TABLE, 0, |_| ());
    ignore(Errno::NOENT, all.commit(filter))
}

/// The names of all tables of a family.
pub(crate) fn tables(filter: &Netlink, family: u8) -> Result<Vec<String>, Errno> {
    let name = |message: &[u8]| find(message.get(4..)?, 1).map(text);
    filter.dump(SUBSYSTEM | GET_TABLE, &[family, 0, 0, 0], |_| (), name)
}

/// Key and data of an element; in a set the data is empty.
pub(crate) type Element = (Vec<u8>, Vec<u8>);

/// The elements of a set. Empty if the set doesn't exist.
pub(crate) fn elements(filter: &Netlink, family: u8, table: &str, set: &str) -> Result<Vec<Element>, Errno> {
    read_set(filter, family, table, set, read_element)
}

fn read_set<T: Clone>(
    filter: &Netlink,
    family: u8,
    table: &str,
    set: &str,
    read: fn(&[u8]) -> Option<T>,
) -> Result<Vec<T>, Errno> {
    let found = filter.dump(
        SUBSYSTEM | GET_ELEMENT,
        &[family, 0, 0, 0],
        |to| _ = to.text(1, table).text(2, set),
        |message| {
            let list = find(message.get(4..)?, 3)?;
            Some(attributes(list).filter_map(|(_, element)| read(element)).collect::<Vec<_>>())
        },
    );
    match found {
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
    let all = elements(filter, family, table, set)?;
    Ok(all.iter().filter_map(|(key, _)| key.first_chunk::<4>().copied().map(Ipv4Addr::from)).collect_tree())
}

fn read_element(element: &[u8]) -> Option<Element> {
    let value = |kind| Some(find(find(element, kind)?, 1)?.to_vec());
    Some((value(1)?, value(2).unwrap_or_default()))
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
        batch.add(BEGIN, 0, &[0, 0, 0, 10], |_| ());
        Self { family, table, batch, anonymous_maps: 0 }
    }

    pub(crate) fn commit(mut self, to: &Netlink) -> Result<(), Errno> {
        self.batch.add(END, 0, &[0, 0, 0, 10], |_| ());
        to.commit(self.batch)
    }

    fn message(&mut self, kind: u16, flags: u16, body: impl FnOnce(&mut Attributes<'_>)) {
        let table = self.table;
        self.batch.add(SUBSYSTEM | kind, flags, &[self.family, 0, 0, 0], |to| {
            to.text(1, table);
            body(to);
        });
    }

    /// Creates an empty table, replacing an existing one.
    pub(crate) fn create_table(&mut self) {
        self.message(NEW_TABLE, CREATE, |_| ());
        self.message(DELETE_TABLE, 0, |_| ());
        self.message(NEW_TABLE, CREATE, |_| ());
    }

    /// Creates the table unless it exists.
    pub(crate) fn add_table(&mut self) {
        self.message(NEW_TABLE, CREATE, |_| ());
    }

    pub(crate) fn chain(&mut self, name: &str) {
        self.message(NEW_CHAIN, CREATE, |chain| _ = chain.text(3, name));
    }

    /// Removes a chain without rules.
    pub(crate) fn delete_chain(&mut self, name: &str) {
        self.message(DELETE_CHAIN, 0, |chain| _ = chain.text(3, name));
    }

    /// Adds a base chain; `kind` is "filter" or "nat".
    pub(crate) fn base_chain(&mut self, name: &str, kind: &str, hook: Hook, priority: i32) {
        self.message(NEW_CHAIN, CREATE, |chain| {
            chain.text(3, name).text(7, kind).nest(4, |to| {
                to.big(1, hook as u32).big(2, priority.cast_unsigned());
            });
        });
    }

    /// Removes the rules of a chain.
    pub(crate) fn flush(&mut self, chain: &str) {
        self.message(DELETE_RULE, 0, |rules| _ = rules.text(2, chain));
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
        self.message(NEW_RULE, CREATE, |rule| {
            rule.text(2, chain).bytes(6, &next.to_be_bytes()).nest(4, |list| body(&mut Expressions(list)));
        });
    }

    pub(crate) fn delete_rule(&mut self, chain: &str, handle: u64) {
        self.message(DELETE_RULE, 0, |rule| _ = rule.text(2, chain).bytes(3, &handle.to_be_bytes()));
    }

    fn place_rule(&mut self, chain: &str, flags: u16, body: impl FnOnce(&mut Expressions<'_, '_>)) {
        self.message(NEW_RULE, flags, |rule| {
            rule.text(2, chain).nest(4, |list| body(&mut Expressions(list)));
        });
    }

    /// Adds a set, or a map if it has data.
    pub(crate) fn set(&mut self, name: &str, key: &[Part], data: &[Part]) {
        self.message(NEW_SET, CREATE, |set| {
            set.text(2, name).big(3, if data.is_empty() { 0 } else { MAP });
            set.big(4, joined(key)).big(5, length(key)).big(10, 0);
            if !data.is_empty() {
                set.big(6, joined(data)).big(7, length(data));
            }
            if matches!(key, [Part::InterfaceName]) {
                set.bytes(13, &native_keys());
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
        self.message(NEW_SET, CREATE, |set| {
            set.text(2, NAME).big(3, ANONYMOUS | MAP).big(10, id);
            set.big(4, joined(&[Part::Number])).big(5, length(&[Part::Number]));
            set.big(6, joined(&data)).big(7, length(&data));
            set.bytes(13, &native_keys());
        });
        let numbered: Vec<(u32, &SocketAddrV4)> = (0..).zip(receivers).collect();
        for part in numbered.chunks(MAX_ELEMENTS) {
            self.message(NEW_ELEMENT, CREATE, |to| {
                to.text(2, NAME).big(4, id).nest(3, |list| {
                    for (number, receiver) in part {
                        let data = endpoint((*receiver.ip()).into(), receiver.port());
                        write_element(list, &number.to_ne_bytes(), |value| _ = value.bytes(1, &data));
                    }
                });
            });
        }
        let count = u32::try_from(receivers.len()).unwrap_or(u32::MAX);
        self.rule(chain, |rule| rule.uses(protocol).translate_randomly(NAME, id, count));
    }

    pub(crate) fn add_element(&mut self, set: &str, key: &[u8], data: &[u8]) {
        self.element(NEW_ELEMENT, set, key, data);
    }

    /// Adds an element to a map of verdicts.
    pub(crate) fn add_verdict(&mut self, map: &str, key: &[u8], verdict: Verdict<'_>) {
        self.message(NEW_ELEMENT, CREATE, |to| {
            to.text(2, map).nest(3, |list| write_element(list, key, |value| verdict.write(value)));
        });
    }

    pub(crate) fn delete_element(&mut self, set: &str, key: &[u8]) {
        self.element(DELETE_ELEMENT, set, key, &[]);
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

    fn element(&mut self, kind: u16, set: &str, key: &[u8], data: &[u8]) {
        self.message(kind, CREATE, |to| {
            to.text(2, set).nest(3, |list| {
                list.nest(1, |element| {
                    element.nest(1, |value| _ = value.bytes(1, key));
                    if !data.is_empty() {
                        element.nest(2, |value| _ = value.bytes(1, data));
                    }
                });
            });
        });
    }
}

/// Writes an element of a map.
fn write_element(list: &mut Attributes<'_>, key: &[u8], data: impl FnOnce(&mut Attributes<'_>)) {
    list.nest(1, |element| {
        element.nest(1, |value| _ = value.bytes(1, key)).nest(2, data);
    });
}

/// User data of a set that lets `nft list` read its keys in native byte order.
fn native_keys() -> Vec<u8> {
    [&[0, 4_u8][..], &1_u32.to_ne_bytes()].concat()
}

fn joined(parts: &[Part]) -> u32 {
    parts.iter().fold(0, |all, part| (all << 6) | *part as u32)
}

fn length(parts: &[Part]) -> u32 {
    parts
        .iter()
        .map(|part| if matches!(part, Part::Ipv6Address | Part::InterfaceName) { 16 } else { 4 })
        .sum()
}

/// An address with a port, each padded to a multiple of four bytes.
pub(crate) fn endpoint(address: IpAddr, port: u16) -> Vec<u8> {
    let mut all = octets(address);
    all.extend(port.to_be_bytes());
    all.extend([0, 0]);
    all
}

/// The type of the keys of [`service_key`].
pub(crate) const SERVICE: [Part; 3] = [Part::Ipv4Address, Part::Protocol, Part::Port];

pub(crate) fn service_key(service: Service) -> Vec<u8> {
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
