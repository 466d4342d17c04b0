//! Decodes a rule of nftables or iptables-nft, as far as it concerns the first packet of a connection. Does no I/O.

use crate::kernel::netlink::{attributes, find, native, text};
use crate::kernel::nftables::{Field, IPV4, IPV6, RawElement, RawExpression, RawVerdict};

/// The bit of new connections in a conntrack state.
const NEW: u32 = 8;
/// A condition on a larger set, such as a block list, counts as unknown.
const MAX_SET_SIZE: usize = 256;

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
    /// A map of verdicts, with a rule for each element.
    Map(Vec<Rule>),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Rule {
    pub handle: u64,
    pub conditions: Vec<Condition>,
    /// Whether it has further conditions, which aren't understood.
    pub is_partial: bool,
    /// None if it has no verdict, or matches no new connection from another host.
    pub action: Option<Action>,
    pub skips_new_connections: bool,
    /// Whether a condition, understood or not, is about the destination port.
    pub names_port: bool,
    /// The same for the sender.
    pub names_client: bool,
    pub expressions: Vec<RawExpression>,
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
    read_set: &'a dyn Fn(&str) -> Vec<RawElement>,
    loaded: Loaded,
    can_match: bool,
    rule: Rule,
}

impl Condition {
    pub(crate) fn equal(field: Field, value: u128) -> Condition {
        Condition { field, ranges: vec![(value, value)], is_negated: false }
    }

    /// The field begins with these bytes.
    pub(super) fn prefix(field: Field, bytes: &[u8]) -> Condition {
        Condition { field, ranges: vec![(field.pad(bytes, 0), field.pad(bytes, 0xff))], is_negated: false }
    }

    pub(super) fn matches(&self, value: u128) -> bool {
        self.ranges.iter().any(|(first, last)| (*first..=*last).contains(&value)) != self.is_negated
    }
}

impl Action {
    fn of(verdict: RawVerdict) -> Option<Action> {
        match verdict {
            RawVerdict::Continue => None,
            RawVerdict::Drop => Some(Action::Deny),
            RawVerdict::Accept => Some(Action::Accept),
            RawVerdict::Return => Some(Action::Return),
            RawVerdict::Jump(chain) | RawVerdict::Goto(chain) => Some(Action::Jump(chain)),
        }
    }
}

impl Rule {
    /// Decodes the attributes of a rule in a table of this family.
    pub(super) fn decode(family: u8, message: &[u8], read_set: &dyn Fn(&str) -> Vec<RawElement>) -> Rule {
        let handle = find(message, 3).and_then(|bytes| bytes.first_chunk::<8>().copied());
        let rule = Rule { handle: handle.map_or(0, u64::from_be_bytes), ..Rule::default() };
        let mut decoder = Decoder { family, read_set, loaded: Loaded::Unknown, can_match: true, rule };
        for (_, expression) in attributes(find(message, 4).unwrap_or_default()) {
            let name = find(expression, 1).map(text).unwrap_or_default();
            let data = find(expression, 2).unwrap_or_default();
            if decoder.read(&name, data).is_none() {
                decoder.loaded = Loaded::Unknown;
                decoder.rule.is_partial = true;
            }
            decoder.rule.expressions.push(RawExpression::new(name, data));
        }
        if !decoder.can_match {
            decoder.rule.skips_new_connections = true;
            decoder.rule.action = None;
        }
        decoder.rule
    }

    /// The rule itself, or those of its map of verdicts.
    pub(super) fn branches(&self) -> &[Rule] {
        match &self.action {
            Some(Action::Map(rules)) => rules,
            _ => std::slice::from_ref(self),
        }
    }

    /// Whether the denials that it leads to are explicit. A jump by source to a chain that also accepts selects a
    /// zone, which has its own default.
    pub(super) fn is_explicit(&self, only_denies: bool) -> bool {
        self.names_port || only_denies && self.names_client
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
                value(data, 5).filter(|xor| xor.iter().all(|byte| *byte == 0))?;
                match &mut self.loaded {
                    Loaded::Field(field, bits) => {
                        *bits &= field.pad(mask, 0);
                        // Only a prefix gives a range.
                        let rest = field.pad(&[], 0xff) & !*bits;
                        (rest & rest.wrapping_add(1) == 0).then_some(())?;
                    }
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
            "immediate" => self.rule.action = Action::of(RawVerdict::read(find(data, 2)?)?),
            _ => return None,
        }
        Some(())
    }

    fn load(&mut self, name: &str, data: &[u8]) -> Option<Loaded> {
        let loaded = self.identify(name, data);
        let is_mac = name == "payload" && number(data, 2) == Some(0) && number(data, 3) == Some(6);
        self.rule.names_port |= matches!(loaded, Some(Loaded::Field(Field::Port, _)));
        self.rule.names_client |=
            is_mac || matches!(loaded, Some(Loaded::Field(Field::Source4 | Field::Source6, _)));
        // Other registers hold parts of concatenations.
        loaded.filter(|_| number(data, 1) == Some(1))
    }

    fn identify(&self, name: &str, data: &[u8]) -> Option<Loaded> {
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
                self.rule.names_port = true;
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
        let is_map = number(data, 3) == Some(0);
        if !is_map && (find(data, 3).is_some() || matches!(self.loaded, Loaded::Unknown)) {
            return None;
        }
        let elements = (self.read_set)(&text(find(data, 1)?));
        if is_map {
            self.rule.action = Some(Action::Map(self.branches(&elements)));
            return None;
        }
        let is_negated = number(data, 5) == Some(1);
        if let Loaded::State(_) = self.loaded {
            self.can_match &= elements.iter().any(|one| native(&one.key) == Some(NEW)) != is_negated;
            return Some(());
        }
        let field = self.key_field(&elements)?;
        let members = elements.iter().filter(|one| one.is_member);
        self.require(field, members.map(|one| range_of(field, one, &elements)).collect(), is_negated);
        Some(())
    }

    /// The field that is looked up among these elements, if that is understood.
    fn key_field(&self, elements: &[RawElement]) -> Option<Field> {
        let Loaded::Field(field, bits) = self.loaded else { return None };
        (bits == field.pad(&[], 0xff) && elements.len() <= MAX_SET_SIZE).then_some(field)
    }

    fn branches(&self, elements: &[RawElement]) -> Vec<Rule> {
        let branch = |element: &RawElement| {
            let action = Action::of(element.verdict.clone()?);
            let mut rule = Rule { action, expressions: Vec::new(), ..self.rule.clone() };
            match (self.loaded, self.key_field(elements)) {
                _ if element.key.is_empty() => {
                    rule.names_port = false;
                    rule.names_client = false;
                }
                (Loaded::State(_), _) => return (native(&element.key) == Some(NEW)).then_some(rule),
                (_, Some(field)) => {
                    let ranges = vec![range_of(field, element, elements)];
                    rule.conditions.push(Condition { field, ranges, is_negated: false });
                }
                _ => rule.is_partial = true,
            }
            Some(rule)
        };
        // The catch-all element sorts first, and applies last.
        let mut all: Vec<Rule> = elements.iter().rev().filter_map(branch).collect();
        all.dedup();
        all
    }

    /// Reads a match of iptables. `info` is its C struct, such as `xt_tcp`.
    fn read_extension(&mut self, name: &str, info: &[u8]) -> Option<()> {
        let short = |at: usize| Some(u128::from(u16::from_ne_bytes(*info.get(at..)?.first_chunk()?)));
        self.rule.names_client |= matches!(name, "geoip" | "iprange" | "mac" | "recent" | "set");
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
        self.rule.names_port |= field == Field::Port;
        self.rule.conditions.push(Condition { field, ranges, is_negated });
    }
}

/// In a set of intervals, each lasts until the next key.
fn range_of(field: Field, element: &RawElement, sorted: &[RawElement]) -> (u128, u128) {
    let first = field.pad(&element.key, 0);
    if element.key.is_empty() || sorted.iter().all(|one| one.is_member) {
        return (first, field.pad(&element.key, 0xff));
    }
    let next = sorted.iter().map(|one| field.pad(&one.key, 0)).find(|bound| *bound > first);
    (first, next.map_or(field.pad(&[], 0xff), |end| end - 1))
}
