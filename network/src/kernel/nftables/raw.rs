//! Expressions and sets as the kernel lists them, so that they can be written to another table without being understood.

use rustix::io::Errno;

use super::{Expressions, Transaction, Verdict, read_set};
use crate::kernel::netfilter::*;
use crate::kernel::netlink::{APPEND, Attributes, CREATE, Netlink, attributes, find, text};

/// The attribute that names the set of a `lookup` or `dynset`, or the extension of a `match` or `target`.
const SUBJECT: u16 = NFTA_LOOKUP_SET;
/// The attributes of a set without its names, handle and statistics.
const SET_DEFINITION: [u16; 12] = [
    NFTA_SET_FLAGS,
    NFTA_SET_KEY_TYPE,
    NFTA_SET_KEY_LEN,
    NFTA_SET_DATA_TYPE,
    NFTA_SET_DATA_LEN,
    NFTA_SET_POLICY,
    NFTA_SET_DESC,
    NFTA_SET_TIMEOUT,
    NFTA_SET_GC_INTERVAL,
    NFTA_SET_USERDATA,
    NFTA_SET_EXPR,
    NFTA_SET_EXPRESSIONS,
];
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

fn owned(encoded: &[u8]) -> Vec<(u16, Vec<u8>)> {
    attributes(encoded).map(|(kind, value)| (kind, value.to_vec())).collect()
}

impl RawVerdict {
    /// Decodes the data of an expression or a map element. `None` if it holds a value instead of a verdict.
    pub(crate) fn read(data: &[u8]) -> Option<RawVerdict> {
        let verdict = find(data, NFTA_DATA_VERDICT)?;
        Some(match number(find(verdict, NFTA_VERDICT_CODE)?)?.cast_signed() {
            NF_ACCEPT => RawVerdict::Accept,
            NFT_BREAK | NFT_CONTINUE => RawVerdict::Continue,
            NFT_JUMP => RawVerdict::Jump(text(find(verdict, NFTA_VERDICT_CHAIN)?)),
            NFT_GOTO => RawVerdict::Goto(text(find(verdict, NFTA_VERDICT_CHAIN)?)),
            NFT_RETURN => RawVerdict::Return,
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
        self.get(SUBJECT).map(text).unwrap_or_default()
    }

    /// The same `lookup` or `dynset` for another set.
    pub(crate) fn with_set(&self, set: &str) -> RawExpression {
        let mut copy = self.clone();
        // The kernel lists a timeout of 0, but refuses it for a set without timeouts.
        copy.attributes.retain(|(kind, value)| {
            *kind != SUBJECT && (*kind != NFTA_DYNSET_TIMEOUT || value[..] != [0; 8])
        });
        copy.attributes.push((SUBJECT, format!("{set}\0").into_bytes()));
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
        let mut elements = read_set(filter, family, table, set, |element| {
            let value = |kind| Some(find(find(element, kind)?, NFTA_DATA_VALUE)?.to_vec());
            Some(RawElement {
                key: value(NFTA_SET_ELEM_KEY).unwrap_or_default(),
                is_member: find(element, NFTA_SET_ELEM_FLAGS).and_then(number).unwrap_or(0)
                    & NFT_SET_ELEM_INTERVAL_END
                    == 0,
                last_key: value(NFTA_SET_ELEM_KEY_END),
                value: value(NFTA_SET_ELEM_DATA),
                verdict: find(element, NFTA_SET_ELEM_DATA).and_then(RawVerdict::read),
            })
        })?;
        elements.sort_unstable();
        elements.dedup();
        Ok(elements)
    }

    fn write(&self, to: &mut Attributes<'_>, has_timeout: bool) {
        let key = Some(&self.key).filter(|key| !key.is_empty());
        for (kind, value) in [
            (NFTA_SET_ELEM_KEY, key),
            (NFTA_SET_ELEM_DATA, self.value.as_ref()),
            (NFTA_SET_ELEM_KEY_END, self.last_key.as_ref()),
        ] {
            if let Some(value) = value {
                to.nest(kind, |data| _ = data.bytes(NFTA_DATA_VALUE, value));
            }
        }
        if let Some(verdict) = &self.verdict {
            to.nest(NFTA_SET_ELEM_DATA, |data| verdict.as_verdict().write(data));
        }
        let end = if self.is_member { 0 } else { NFT_SET_ELEM_INTERVAL_END };
        let flags = end | if key.is_none() { NFT_SET_ELEM_CATCHALL } else { 0 };
        if flags != 0 {
            to.big(NFTA_SET_ELEM_FLAGS, flags);
        }
        if has_timeout && self.is_member {
            to.bytes(NFTA_SET_ELEM_TIMEOUT, &ELEMENT_TIMEOUT.to_be_bytes());
        }
    }
}

impl RawSet {
    /// Reads a set without its elements.
    pub(crate) fn read(filter: &Netlink, family: u8, table: &str, set: &str) -> Result<RawSet, Errno> {
        let message = filter.request_one(nftables_message(NFT_MSG_GETSET), 0, &header(family), |to| {
            to.text(NFTA_SET_TABLE, table).text(NFTA_SET_NAME, set);
        })?;
        let body = body_of(&message).unwrap_or_default();
        let mut definition = owned(body);
        definition.retain(|(kind, _)| SET_DEFINITION.contains(kind));
        Ok(RawSet {
            flags: find(body, NFTA_SET_FLAGS).and_then(number).unwrap_or(0),
            definition,
            elements: Vec::new(),
        })
    }

    /// Whether it belongs to one rule.
    pub(crate) fn is_anonymous(&self) -> bool {
        self.flags & NFT_SET_ANONYMOUS != 0
    }
}

/// Re-encodes `NFTA_SET_DESC`: the kernel lists a concatenation's fields without `NLA_F_NESTED`, but requires it on input.
fn write_description(to: &mut Attributes<'_>, description: &[u8]) {
    if let Some(size) = find(description, NFTA_SET_DESC_SIZE) {
        to.bytes(NFTA_SET_DESC_SIZE, size);
    }
    if let Some(fields) = find(description, NFTA_SET_DESC_CONCAT) {
        to.nest(NFTA_SET_DESC_CONCAT, |list| {
            for (kind, field) in attributes(fields) {
                list.nest(kind, |entry| _ = entry.header(field));
            }
        });
    }
}

impl Transaction<'_> {
    /// Adds a copy of a set under this name, with its elements.
    pub(crate) fn raw_set(&mut self, name: &str, set: &RawSet) {
        self.message(NFT_MSG_NEWSET, CREATE, |to| {
            to.text(NFTA_SET_NAME, name).big(NFTA_SET_ID, 0);
            for (kind, value) in &set.definition {
                match *kind {
                    NFTA_SET_DESC => {
                        to.nest(NFTA_SET_DESC, |description| write_description(description, value))
                    }
                    _ => to.bytes(*kind, value),
                };
            }
        });
        for chunk in set.elements.chunks(MAX_ELEMENTS) {
            self.message(NFT_MSG_NEWSETELEM, CREATE, |to| {
                to.text(NFTA_SET_ELEM_LIST_SET, name).nest(NFTA_SET_ELEM_LIST_ELEMENTS, |list| {
                    for element in chunk {
                        list.nest(NFTA_LIST_ELEM, |entry| {
                            element.write(entry, set.flags & NFT_SET_TIMEOUT != 0);
                        });
                    }
                });
            });
        }
    }

    /// Appends a copied rule to a chain.
    pub(crate) fn raw_rule(&mut self, chain: &str, rule: &RawRule) {
        self.message(NFT_MSG_NEWRULE, CREATE | APPEND, |to| {
            if let Some(protocol) = rule.protocol {
                to.nest(NFTA_RULE_COMPAT, |compat| {
                    compat.big(NFTA_RULE_COMPAT_PROTO, protocol).big(NFTA_RULE_COMPAT_FLAGS, 0);
                });
            }
            to.text(NFTA_RULE_CHAIN, chain).nest(NFTA_RULE_EXPRESSIONS, |list| {
                let mut list = Expressions(list);
                for expression in &rule.expressions {
                    list.push(&expression.name, |data| {
                        for (kind, value) in &expression.attributes {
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
