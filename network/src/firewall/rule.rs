//! Decodes a rule of nftables or iptables-nft, as far as it concerns the first packet of a connection. Does no I/O.

use crate::kernel::netlink::{attributes, find, native, text};
use crate::kernel::nftables::{Field, IPV4, IPV6};

/// The bit of new connections in a conntrack state.
const NEW: u32 = 8;
/// A condition on a larger set, such as a block list, counts as unknown.
const MAX_SET_SIZE: usize = 256;

/// The keys of a set, each with whether it ends an interval.
pub(super) type SetKeys = Vec<(Vec<u8>, bool)>;

/// A field of a packet is in one of these inclusive ranges, or in none of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Condition {
    pub field: Field,
    pub ranges: Vec<(u128, u128)>,
    pub is_negated: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Accept,
    Deny,
    Return,
    Jump(String),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Rule {
    pub handle: u64,
    pub conditions: Vec<Condition>,
    /// Whether it has further conditions, which aren't understood.
    pub is_partial: bool,
    /// None if it has no verdict, or matches no new connection from another host.
    pub action: Option<Action>,
}

/// The content of register 1.
#[derive(Clone, Copy)]
enum Loaded {
    /// A field, with the bits that are compared.
    Field(Field, u128),
    /// The conntrack state, with the bits that are compared.
    State(u32),
    Status,
    /// The source port, which may be followed by the destination port.
    Ports,
    InterfaceIndex,
    Unknown,
}

struct Decoder<'a> {
    family: u8,
    read_set: &'a dyn Fn(&str) -> SetKeys,
    loaded: Loaded,
    can_match: bool,
    rule: Rule,
}

impl Condition {
    pub(super) fn equal(field: Field, value: u128) -> Condition {
        Condition { field, ranges: vec![(value, value)], is_negated: false }
    }

    /// The field begins with these bytes.
    pub(super) fn prefix(field: Field, bytes: &[u8]) -> Condition {
        Condition { field, ranges: vec![(field.pad(bytes, 0), field.pad(bytes, 0xff))], is_negated: false }
    }

    pub(super) fn matches(&self, value: u128) -> bool {
        self.ranges.iter().any(|(first, last)| (*first..=*last).contains(&value)) != self.is_negated
    }

    /// Whether it names ports or clients.
    pub(crate) fn is_specific(&self) -> bool {
        matches!(self.field, Field::Port | Field::Source4 | Field::Source6)
    }
}

impl Rule {
    /// Decodes the attributes of a rule in a table of this family.
    pub(super) fn decode(family: u8, message: &[u8], read_set: &dyn Fn(&str) -> SetKeys) -> Rule {
        let handle = find(message, 3).and_then(|bytes| bytes.first_chunk::<8>().copied());
        let rule = Rule { handle: handle.map_or(0, u64::from_be_bytes), ..Rule::default() };
        let mut decoder = Decoder { family, read_set, loaded: Loaded::Unknown, can_match: true, rule };
        for (_, expression) in attributes(find(message, 4).unwrap_or_default()) {
            let name = find(expression, 1).map(text).unwrap_or_default();
            if decoder.read(&name, find(expression, 2).unwrap_or_default()).is_none() {
                decoder.loaded = Loaded::Unknown;
                decoder.rule.is_partial = true;
            }
        }
        if !decoder.can_match {
            decoder.rule.action = None;
        }
        decoder.rule
    }

    pub(super) fn is_unconditional(&self) -> bool {
        self.conditions.is_empty() && !self.is_partial
    }
}

fn number(data: &[u8], kind: u16) -> Option<u32> {
    find(data, kind)?.first_chunk().copied().map(u32::from_be_bytes)
}

fn value(data: &[u8], kind: u16) -> Option<&[u8]> {
    find(find(data, kind)?, 1)
}

/// Its methods return `None` for what isn't understood.
impl Decoder<'_> {
    fn read(&mut self, name: &str, data: &[u8]) -> Option<()> {
        match name {
            "counter" | "log" => {}
            "meta" | "payload" | "ct" => self.loaded = self.load(name, data)?,
            "bitwise" => {
                let mask = value(data, 4)?;
                match &mut self.loaded {
                    Loaded::Field(field, bits) => *bits &= field.pad(mask, 0),
                    Loaded::State(bits) => *bits &= native(mask)?,
                    _ => {}
                }
            }
            "cmp" => self.compare(number(data, 2)?, value(data, 3)?)?,
            "range" => {
                let Loaded::Field(field, _) = self.loaded else { return None };
                let range = (field.pad(value(data, 3)?, 0), field.pad(value(data, 4)?, 0xff));
                self.require(field, vec![range], number(data, 2)? == 1);
            }
            "lookup" => self.look_up(data)?,
            "match" => self.read_extension(&text(find(data, 1)?), find(data, 3)?)?,
            "reject" => self.rule.action = Some(Action::Deny),
            "target" => self.rule.action = (text(find(data, 1)?) == "REJECT").then_some(Action::Deny),
            "immediate" => {
                let verdict = find(find(data, 2)?, 2)?;
                self.rule.action = match number(verdict, 1)?.cast_signed() {
                    0 => Some(Action::Deny),
                    1 => Some(Action::Accept),
                    -5 => Some(Action::Return),
                    _ => find(verdict, 2).map(|chain| Action::Jump(text(chain))),
                };
            }
            _ => return None,
        }
        Some(())
    }

    fn load(&self, name: &str, data: &[u8]) -> Option<Loaded> {
        // Other registers hold parts of concatenations.
        number(data, 1).filter(|register| *register == 1)?;
        let field = match (name, number(data, 2)?) {
            ("ct", 0) => return Some(Loaded::State(u32::MAX)),
            ("ct", 2) => return Some(Loaded::Status),
            ("meta", 4) => return Some(Loaded::InterfaceIndex),
            ("meta", 6) => Field::Interface,
            ("meta", 7) => Field::OutputInterface,
            ("meta", 15) => Field::Family,
            ("meta", 16) => Field::Protocol,
            ("payload", base) => match (base, self.family, number(data, 3)?) {
                (1, IPV4, 9) | (1, IPV6, 6) => Field::Protocol,
                (1, IPV4, 12) => Field::Source4,
                (1, IPV4, 16) => Field::Destination4,
                (1, IPV6, 8) => Field::Source6,
                (1, IPV6, 24) => Field::Destination6,
                (2, _, 0) => return Some(Loaded::Ports),
                (2, _, 2) => Field::Port,
                _ => return None,
            },
            _ => return None,
        };
        Some(Loaded::Field(field, field.pad(&[], 0xff)))
    }

    /// `operator` is an `nft_cmp_ops`: ==, !=, <, <=, > or >=.
    fn compare(&mut self, operator: u32, bytes: &[u8]) -> Option<()> {
        match self.loaded {
            Loaded::Field(field, bits) if bytes.len() <= field.width() => {
                let max = field.pad(&[], 0xff);
                let first = field.pad(bytes, 0);
                let last = field.pad(bytes, 0xff) | (max & !bits);
                let range = match operator {
                    0 | 1 => (first, last),
                    2 | 5 => (first, max),
                    _ => (0, last),
                };
                if field == Field::Family && operator == 0 {
                    self.family = *bytes.first()?;
                }
                self.require(field, vec![range], matches!(operator, 1 | 2 | 4));
            }
            // nft and iptables merge the comparisons of adjacent fields.
            Loaded::Field(Field::Source4, _) if operator == 0 => {
                self.rule.conditions.push(Condition::prefix(Field::Source4, &bytes[..4]));
                self.rule.conditions.push(Condition::prefix(Field::Destination4, &bytes[4..]));
            }
            Loaded::Ports if operator == 0 && bytes.len() == 4 => {
                self.rule.conditions.push(Condition::prefix(Field::Port, &bytes[2..]));
                self.rule.is_partial = true;
            }
            Loaded::State(bits) => self.can_match &= (NEW & bits == native(bytes)?) == (operator == 0),
            Loaded::Status => self.can_match &= (native(bytes)? == 0) == (operator == 0),
            // The loopback interface.
            Loaded::InterfaceIndex if native(bytes)? == 1 => self.can_match &= operator != 0,
            _ => return None,
        }
        Some(())
    }

    fn look_up(&mut self, data: &[u8]) -> Option<()> {
        if find(data, 3).is_some() {
            // A map of verdicts may accept anything, except the usual one for established connections.
            self.rule.action = (!matches!(self.loaded, Loaded::State(_))).then_some(Action::Accept);
            return None;
        }
        let is_negated = number(data, 5) == Some(1);
        let keys = (self.read_set)(&text(find(data, 1)?));
        match self.loaded {
            Loaded::State(_) => {
                self.can_match &= keys.iter().any(|(key, _)| native(key) == Some(NEW)) != is_negated;
            }
            Loaded::Field(field, _) if keys.len() <= MAX_SET_SIZE => {
                self.require(field, ranges_of(field, &keys), is_negated);
            }
            _ => return None,
        }
        Some(())
    }

    /// Reads a match of iptables. `info` is its C struct, such as `xt_tcp`.
    fn read_extension(&mut self, name: &str, info: &[u8]) -> Option<()> {
        let short = |at: usize| Some(u128::from(u16::from_ne_bytes(*info.get(at..)?.first_chunk()?)));
        match name {
            "comment" => {}
            "tcp" | "udp" => {
                let all = (0, 0xffff);
                let inverted = *info.get(if name == "tcp" { 11 } else { 8 })?;
                let ports = (short(4)?, short(6)?);
                if ports != all {
                    self.require(Field::Port, vec![ports], inverted & 2 != 0);
                }
                if name == "tcp" {
                    // The first packet has only the flag SYN.
                    self.can_match &= (info[9] & 2 == info[10]) == (inverted & 4 == 0);
                }
                self.rule.is_partial |= (short(0)?, short(2)?) != all;
            }
            // `--dports`
            "multiport" if info.first() == Some(&1) => {
                let mut ranges = Vec::new();
                let mut index = 0;
                while index < usize::from(*info.get(1)?) {
                    let last = index + usize::from(*info.get(32 + index)?);
                    ranges.push((short(2 + 2 * index)?, short(2 + 2 * last)?));
                    index = last + 1;
                }
                self.require(Field::Port, ranges, *info.get(47)? != 0);
            }
            // Only `--ctstate`, or its alias `--state`.
            "conntrack" if short(146)? & !0x2000 == 1 => {
                self.can_match &= (short(150)? & u128::from(NEW) != 0) == (short(148)? & 1 == 0);
            }
            _ => return None,
        }
        Some(())
    }

    fn require(&mut self, field: Field, ranges: Vec<(u128, u128)>, is_negated: bool) {
        self.rule.conditions.push(Condition { field, ranges, is_negated });
    }
}

/// In a set of intervals, each lasts until the next key.
fn ranges_of(field: Field, keys: &[(Vec<u8>, bool)]) -> Vec<(u128, u128)> {
    let has_intervals = keys.iter().any(|(_, is_end)| *is_end);
    let bounds = keys.iter().map(|(key, _)| field.pad(key, 0));
    let last = |first: u128| {
        bounds.clone().filter(|bound| *bound > first).min().map_or(field.pad(&[], 0xff), |end| end - 1)
    };
    let starts = keys.iter().filter(|(_, is_end)| !is_end).map(|(key, _)| field.pad(key, 0));
    let mut ranges: Vec<_> =
        starts.map(|first| (first, if has_intervals { last(first) } else { first })).collect();
    ranges.sort_unstable();
    ranges
}
