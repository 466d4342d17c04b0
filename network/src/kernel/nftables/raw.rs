//! Expressions and sets as the kernel lists them, so that they can be written to another table without being understood.

use rustix::io::Errno;

use super::{Expressions, NEW_ELEMENT, NEW_RULE, NEW_SET, SUBSYSTEM, Transaction, Verdict, read_set};
use crate::kernel::netlink::{APPEND, Attributes, CREATE, Netlink, attributes, find, text};

const GET_SET: u16 = SUBSYSTEM | 10;
/// Number of elements in one message, which may have long keys and chain names.
const MAX_ELEMENTS: usize = 128;
/// The timeout of copied elements in milliseconds, a year: they are removed with their originals.
const ELEMENT_TIMEOUT: u64 = 365 * 24 * 3600 * 1000;

/// A [`Verdict`] that owns the name of its chain.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RawVerdict {
    Continue,
    Drop,
    Accept,
    Return,
    Jump(String),
    Goto(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RawExpression {
    pub name: String,
    pub attributes: Vec<(u16, Vec<u8>)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RawRule {
    /// The protocol that iptables' matches require. The kernel doesn't list it.
    pub protocol: Option<u32>,
    pub expressions: Vec<RawExpression>,
    pub verdict: Option<RawVerdict>,
}

/// Sorts in the order in which the kernel expects intervals.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RawElement {
    /// Empty for the catch-all element.
    pub key: Vec<u8>,
    /// False if it ends an interval.
    pub is_member: bool,
    last_key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    pub verdict: Option<RawVerdict>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RawSet {
    flags: u32,
    definition: Vec<(u16, Vec<u8>)>,
    pub elements: Vec<RawElement>,
}

fn number(bytes: &[u8]) -> Option<u32> {
    bytes.first_chunk().copied().map(u32::from_be_bytes)
}

fn owned(all: &[u8]) -> Vec<(u16, Vec<u8>)> {
    attributes(all).map(|(kind, value)| (kind, value.to_vec())).collect()
}

impl RawVerdict {
    /// None if the data is a value.
    pub(crate) fn read(data: &[u8]) -> Option<RawVerdict> {
        let verdict = find(data, 2)?;
        Some(match number(find(verdict, 1)?)?.cast_signed() {
            1 => RawVerdict::Accept,
            -2 | -1 => RawVerdict::Continue,
            -3 => RawVerdict::Jump(text(find(verdict, 2)?)),
            -4 => RawVerdict::Goto(text(find(verdict, 2)?)),
            -5 => RawVerdict::Return,
            _ => RawVerdict::Drop,
        })
    }

    fn as_verdict(&self) -> Verdict<'_> {
        match self {
            RawVerdict::Continue => Verdict::Continue,
            RawVerdict::Drop => Verdict::Drop,
            RawVerdict::Accept => Verdict::Accept,
            RawVerdict::Return => Verdict::Return,
            RawVerdict::Jump(chain) => Verdict::Jump(chain),
            RawVerdict::Goto(chain) => Verdict::Goto(chain),
        }
    }
}

impl RawExpression {
    pub(crate) fn new(name: String, data: &[u8]) -> RawExpression {
        RawExpression { name, attributes: owned(data) }
    }

    pub(crate) fn get(&self, kind: u16) -> Option<&[u8]> {
        self.attributes.iter().find(|(found, _)| *found == kind).map(|(_, value)| value.as_slice())
    }

    pub(crate) fn number(&self, kind: u16) -> Option<u32> {
        number(self.get(kind)?)
    }

    /// The name of its set, or of its extension of iptables.
    pub(crate) fn subject(&self) -> String {
        self.get(1).map(text).unwrap_or_default()
    }

    /// The same `lookup` or `dynset` for another set.
    pub(crate) fn with_set(&self, set: &str) -> RawExpression {
        let mut copy = self.clone();
        // The kernel lists a timeout of 0, but refuses it for a set without timeouts.
        copy.attributes.retain(|(kind, value)| *kind != 1 && (*kind != 6 || value[..] != [0; 8]));
        copy.attributes.push((1, format!("{set}\0").into_bytes()));
        copy
    }
}

impl RawElement {
    /// The sorted elements of a set, without their counters and timeouts. Empty if the set doesn't exist.
    pub(crate) fn read_all(
        filter: &Netlink,
        family: u8,
        table: &str,
        set: &str,
    ) -> Result<Vec<RawElement>, Errno> {
        let mut all = read_set(filter, family, table, set, |element| {
            let value = |kind| Some(find(find(element, kind)?, 1)?.to_vec());
            Some(RawElement {
                key: value(1).unwrap_or_default(),
                is_member: find(element, 3).and_then(number).unwrap_or(0) & 1 == 0,
                last_key: value(10),
                value: value(2),
                verdict: find(element, 2).and_then(RawVerdict::read),
            })
        })?;
        all.sort_unstable();
        all.dedup();
        Ok(all)
    }

    fn write(&self, to: &mut Attributes<'_>, has_timeout: bool) {
        let key = Some(&self.key).filter(|key| !key.is_empty());
        for (kind, value) in [(1, key), (2, self.value.as_ref()), (10, self.last_key.as_ref())] {
            if let Some(value) = value {
                to.nest(kind, |data| _ = data.bytes(1, value));
            }
        }
        if let Some(verdict) = &self.verdict {
            to.nest(2, |data| verdict.as_verdict().write(data));
        }
        // `NFT_SET_ELEM_INTERVAL_END` and `NFT_SET_ELEM_CATCHALL`
        let flags = u32::from(!self.is_member) | (u32::from(key.is_none()) << 1);
        if flags != 0 {
            to.big(3, flags);
        }
        if has_timeout && self.is_member {
            to.bytes(4, &ELEMENT_TIMEOUT.to_be_bytes());
        }
    }
}

impl RawSet {
    /// Reads a set without its elements.
    pub(crate) fn read(filter: &Netlink, family: u8, table: &str, set: &str) -> Result<RawSet, Errno> {
        let message =
            filter.request_one(GET_SET, 0, &[family, 0, 0, 0], |to| _ = to.text(1, table).text(2, set))?;
        let all = message.get(4..).unwrap_or_default();
        let mut definition = owned(all);
        // Not its names, handle and statistics.
        definition.retain(|(kind, _)| matches!(kind, 3..=9 | 11..=13 | 17 | 18));
        Ok(RawSet { flags: find(all, 3).and_then(number).unwrap_or(0), definition, elements: Vec::new() })
    }

    /// Whether it belongs to one rule.
    pub(crate) fn is_anonymous(&self) -> bool {
        self.flags & 1 != 0
    }
}

/// The kernel lists the fields of a concatenation without `NLA_F_NESTED`, but requires that flag.
fn write_description(to: &mut Attributes<'_>, description: &[u8]) {
    if let Some(size) = find(description, 1) {
        to.bytes(1, size);
    }
    if let Some(fields) = find(description, 2) {
        to.nest(2, |list| {
            for (kind, field) in attributes(fields) {
                list.nest(kind, |one| _ = one.header(field));
            }
        });
    }
}

impl Transaction<'_> {
    pub(crate) fn raw_set(&mut self, name: &str, set: &RawSet) {
        const HAS_TIMEOUT: u32 = 0x10;
        self.message(NEW_SET, CREATE, |to| {
            to.text(2, name).big(10, 0);
            for (kind, value) in &set.definition {
                match kind {
                    9 => to.nest(9, |description| write_description(description, value)),
                    _ => to.bytes(*kind, value),
                };
            }
        });
        for part in set.elements.chunks(MAX_ELEMENTS) {
            self.message(NEW_ELEMENT, CREATE, |to| {
                to.text(2, name).nest(3, |list| {
                    for element in part {
                        list.nest(1, |one| element.write(one, set.flags & HAS_TIMEOUT != 0));
                    }
                });
            });
        }
    }

    pub(crate) fn raw_rule(&mut self, chain: &str, rule: &RawRule) {
        self.message(NEW_RULE, CREATE | APPEND, |to| {
            if let Some(protocol) = rule.protocol {
                to.nest(5, |compat| _ = compat.big(1, protocol).big(2, 0));
            }
            to.text(2, chain).nest(4, |list| {
                let mut list = Expressions(list);
                for one in &rule.expressions {
                    list.push(&one.name, |data| {
                        for (kind, value) in &one.attributes {
                            data.bytes(*kind, value);
                        }
                    });
                }
                if let Some(verdict) = &rule.verdict {
                    list.end(verdict.as_verdict());
                }
            });
        });
    }
}
