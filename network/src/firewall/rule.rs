//! Decodes a rule of nftables or iptables-nft, as far as it concerns the first packet of a connection. Does no I/O.

use super::xtables::{conntrack, multiport, tcp_udp};
use crate::kernel::netfilter::*;
use crate::kernel::netlink::{attributes, find, native, text};
use crate::kernel::nftables::{Field, IPV4, IPV6, RawElement, RawExpression, RawVerdict, payload};

/// The index of the loopback interface.
const LOOPBACK_INDEX: u32 = 1;
const TCP_SYN: u8 = 0x02;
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
    /// `None` for `continue`, which decides nothing. A `goto` is treated as a jump.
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
        let handle = find(message, NFTA_RULE_HANDLE).and_then(|bytes| bytes.first_chunk::<8>().copied());
        let rule = Rule { handle: handle.map_or(0, u64::from_be_bytes), ..Rule::default() };
        let mut decoder = Decoder { family, read_set, loaded: Loaded::Unknown, can_match: true, rule };
        for (_, expression) in attributes(find(message, NFTA_RULE_EXPRESSIONS).unwrap_or_default()) {
            let name = find(expression, NFTA_EXPR_NAME).map(text).unwrap_or_default();
            let data = find(expression, NFTA_EXPR_DATA).unwrap_or_default();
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
        self.names_port || (only_denies && self.names_client)
    }

    pub(super) fn is_unconditional(&self) -> bool {
        self.conditions.is_empty() && !self.is_partial
    }
}

/// Reads the attribute `kind` as a big-endian number.
fn number(data: &[u8], kind: u16) -> Option<u32> {
    find(data, kind)?.first_chunk().copied().map(u32::from_be_bytes)
}

/// The bytes of the `NFTA_DATA_VALUE` nested in the attribute `kind`.
fn value(data: &[u8], kind: u16) -> Option<&[u8]> {
    find(find(data, kind)?, NFTA_DATA_VALUE)
}

/// The header and the offset in it from which a `payload` expression loads.
fn payload_start(data: &[u8]) -> Option<(u32, u32)> {
    number(data, NFTA_PAYLOAD_BASE).zip(number(data, NFTA_PAYLOAD_OFFSET))
}

/// Its methods return `None` for what isn't understood.
impl Decoder<'_> {
    /// Decodes one expression into the rule. Returns `None` if it isn't understood, which makes the rule partial.
    fn read(&mut self, name: &str, data: &[u8]) -> Option<()> {
        match name {
            "counter" | "log" => {}
            "meta" | "payload" | "ct" => self.loaded = self.load(name, data)?,
            "bitwise" => {
                let mask = value(data, NFTA_BITWISE_MASK)?;
                // Only a plain mask is understood, which has an XOR of zero.
                value(data, NFTA_BITWISE_XOR).filter(|xor| xor.iter().all(|byte| *byte == 0))?;
                match &mut self.loaded {
                    Loaded::Field(field, bits) => {
                        *bits &= field.pad(mask, 0);
                        // Only a prefix mask gives a range: the cleared bits must be the lowest ones, a number 2^n - 1.
                        let cleared_bits = field.pad(&[], 0xff) & !*bits;
                        (cleared_bits & cleared_bits.wrapping_add(1) == 0).then_some(())?;
                    }
                    Loaded::State(bits) => *bits &= native(mask)?,
                    _ => {}
                }
            }
            "cmp" => self.compare(number(data, NFTA_CMP_OP)?, value(data, NFTA_CMP_DATA)?)?,
            "range" => {
                let Loaded::Field(field, _) = self.loaded else { return None };
                let range = (
                    field.pad(value(data, NFTA_RANGE_FROM_DATA)?, 0),
                    field.pad(value(data, NFTA_RANGE_TO_DATA)?, 0xff),
                );
                self.require(field, vec![range], number(data, NFTA_RANGE_OP)? == NFT_RANGE_NEQ);
            }
            "lookup" => self.look_up(data)?,
            "match" => {
                self.read_extension(&text(find(data, NFTA_MATCH_NAME)?), find(data, NFTA_MATCH_INFO)?)?;
            }
            "reject" => self.rule.action = Some(Action::Deny),
            "target" => {
                self.rule.action = (text(find(data, NFTA_TARGET_NAME)?) == "REJECT").then_some(Action::Deny);
            }
            "immediate" => self.rule.action = Action::of(RawVerdict::read(find(data, NFTA_IMMEDIATE_DATA)?)?),
            _ => return None,
        }
        Some(())
    }

    /// Decodes an expression that loads a register, and notes whether it concerns the port or the client.
    /// Returns the new content of register 1, or `None` for an unknown value or another register.
    fn load(&mut self, name: &str, data: &[u8]) -> Option<Loaded> {
        let loaded = self.identify(name, data);
        let is_mac = name == "payload" && payload_start(data) == Some(payload::MAC_SOURCE.start());
        self.rule.names_port |= matches!(loaded, Some(Loaded::Field(Field::Port, _)));
        self.rule.names_client |=
            is_mac || matches!(loaded, Some(Loaded::Field(Field::Source4 | Field::Source6, _)));
        let register = match name {
            "ct" => NFTA_CT_DREG,
            "meta" => NFTA_META_DREG,
            _ => NFTA_PAYLOAD_DREG,
        };
        // Other registers hold parts of concatenations.
        if number(data, register) == Some(NFT_REG_1) { loaded } else { None }
    }

    /// What a `ct`, `meta` or `payload` expression loads, if that is understood. A field starts with all its bits unmasked.
    fn identify(&self, name: &str, data: &[u8]) -> Option<Loaded> {
        let field = match name {
            "ct" => match number(data, NFTA_CT_KEY)? {
                NFT_CT_STATE => return Some(Loaded::State(u32::MAX)),
                NFT_CT_STATUS => return Some(Loaded::Status),
                _ => return None,
            },
            "meta" => match number(data, NFTA_META_KEY)? {
                NFT_META_IIF => return Some(Loaded::InterfaceIndex),
                NFT_META_IIFNAME => Field::Interface,
                NFT_META_OIFNAME => Field::OutputInterface,
                NFT_META_NFPROTO => Field::Family,
                NFT_META_L4PROTO => Field::Protocol,
                _ => return None,
            },
            "payload" => {
                let start = payload_start(data)?;
                match self.family {
                    IPV4 if start == payload::IPV4_PROTOCOL.start() => Field::Protocol,
                    IPV6 if start == payload::IPV6_NEXT_HEADER.start() => Field::Protocol,
                    IPV4 if start == payload::IPV4_SOURCE.start() => Field::Source4,
                    IPV4 if start == payload::IPV4_DESTINATION.start() => Field::Destination4,
                    IPV6 if start == payload::IPV6_SOURCE.start() => Field::Source6,
                    IPV6 if start == payload::IPV6_DESTINATION.start() => Field::Destination6,
                    _ if start == payload::SOURCE_PORT.start() => return Some(Loaded::Ports),
                    _ if start == payload::DESTINATION_PORT.start() => Field::Port,
                    _ => return None,
                }
            }
            _ => return None,
        };
        Some(Loaded::Field(field, field.pad(&[], 0xff)))
    }

    /// Decodes a `cmp` of the loaded value: adds a condition, or notes that no new connection can match.
    fn compare(&mut self, operator: u32, bytes: &[u8]) -> Option<()> {
        match self.loaded {
            Loaded::Field(field, bits) if bytes.len() <= field.width() => {
                let max = field.pad(&[], 0xff);
                let first = field.pad(bytes, 0);
                let last = field.pad(bytes, 0xff) | (max & !bits);
                // `!=`, `<` and `>` are stored as the negations of `==`, `>=` and `<=`.
                let range = match operator {
                    NFT_CMP_EQ | NFT_CMP_NEQ => (first, last),
                    NFT_CMP_LT | NFT_CMP_GTE => (first, max),
                    _ => (0, last),
                };

                // In an `inet` table, this tells how to read the payload offsets that follow.
                if field == Field::Family && operator == NFT_CMP_EQ {
                    self.family = *bytes.first()?;
                }
                self.require(field, vec![range], matches!(operator, NFT_CMP_NEQ | NFT_CMP_LT | NFT_CMP_GT));
            }
            // nft and iptables merge the comparisons of adjacent fields.
            Loaded::Field(Field::Source4, _) if operator == NFT_CMP_EQ => {
                self.rule.conditions.push(Condition::prefix(Field::Source4, &bytes[..4]));
                self.rule.conditions.push(Condition::prefix(Field::Destination4, &bytes[4..]));
            }
            Loaded::Ports if operator == NFT_CMP_EQ && bytes.len() == 4 => {
                self.rule.conditions.push(Condition::prefix(Field::Port, &bytes[2..]));
                self.rule.names_port = true;
                self.rule.is_partial = true;
            }
            Loaded::State(bits) => {
                self.can_match &= (CT_STATE_NEW & bits == native(bytes)?) == (operator == NFT_CMP_EQ);
            }
            Loaded::Status => self.can_match &= (native(bytes)? == 0) == (operator == NFT_CMP_EQ),
            Loaded::InterfaceIndex if native(bytes)? == LOOPBACK_INDEX => {
                self.can_match &= operator != NFT_CMP_EQ;
            }
            _ => return None,
        }
        Some(())
    }

    /// Decodes a `lookup` in a set or in a verdict map.
    fn look_up(&mut self, data: &[u8]) -> Option<()> {
        let is_map = number(data, NFTA_LOOKUP_DREG) == Some(NFT_REG_VERDICT);
        if !is_map && (find(data, NFTA_LOOKUP_DREG).is_some() || matches!(self.loaded, Loaded::Unknown)) {
            return None;
        }
        let elements = (self.read_set)(&text(find(data, NFTA_LOOKUP_SET)?));
        if is_map {
            // The branches carry the conditions. The rule itself counts as partial, hence `None`.
            self.rule.action = Some(Action::Map(self.branches(&elements)));
            return None;
        }
        let is_negated = number(data, NFTA_LOOKUP_FLAGS) == Some(NFT_LOOKUP_F_INV);
        if let Loaded::State(_) = self.loaded {
            self.can_match &=
                elements.iter().any(|element| native(&element.key) == Some(CT_STATE_NEW)) != is_negated;
            return Some(());
        }
        let field = self.key_field(&elements)?;
        let members = elements.iter().filter(|element| element.is_member);
        self.require(field, members.map(|element| range_of(field, element, &elements)).collect(), is_negated);
        Some(())
    }

    /// The field that is looked up among these elements, if that is understood.
    fn key_field(&self, elements: &[RawElement]) -> Option<Field> {
        let Loaded::Field(field, bits) = self.loaded else { return None };
        (bits == field.pad(&[], 0xff) && elements.len() <= MAX_SET_SIZE).then_some(field)
    }

    /// One rule for each element of a verdict map.
    fn branches(&self, elements: &[RawElement]) -> Vec<Rule> {
        let branch = |element: &RawElement| {
            let action = Action::of(element.verdict.clone()?);
            let mut rule = Rule { action, expressions: Vec::new(), ..self.rule.clone() };
            // The catch-all element has an empty key.
            match (self.loaded, self.key_field(elements)) {
                _ if element.key.is_empty() => {
                    rule.names_port = false;
                    rule.names_client = false;
                }
                (Loaded::State(_), _) => return (native(&element.key) == Some(CT_STATE_NEW)).then_some(rule),
                (_, Some(field)) => {
                    let ranges = vec![range_of(field, element, elements)];
                    rule.conditions.push(Condition { field, ranges, is_negated: false });
                }
                _ => rule.is_partial = true,
            }
            Some(rule)
        };
        // The catch-all element sorts first, and applies last.
        let mut rules: Vec<Rule> = elements.iter().rev().filter_map(branch).collect();
        rules.dedup();
        rules
    }

    /// Reads a match of iptables. `info` is its C struct, such as `xt_tcp`.
    fn read_extension(&mut self, name: &str, info: &[u8]) -> Option<()> {
        // `list` is the byte offset of an array of ports; a range is an array of two.
        let u16_at = |at: usize| Some(u128::from(u16::from_ne_bytes(*info.get(at..)?.first_chunk()?)));
        let port = |list: usize, index: usize| u16_at(list + index * size_of::<u16>());
        let range = |list: usize| port(list, 0).zip(port(list, 1));

        self.rule.names_client |= matches!(name, "geoip" | "iprange" | "mac" | "recent" | "set");
        match name {
            "comment" => {}
            "tcp" | "udp" => {
                let all_ports = (0, u16::MAX.into());
                let inverted =
                    *info.get(if name == "tcp" { tcp_udp::TCP_INVERTED } else { tcp_udp::UDP_INVERTED })?;
                let ports = range(tcp_udp::DESTINATION_PORTS)?;
                if ports != all_ports {
                    self.require(Field::Port, vec![ports], inverted & XT_TCP_INV_DSTPT != 0);
                }

                if name == "tcp" {
                    // The first packet has only the flag SYN.
                    self.can_match &= (info[tcp_udp::FLAG_MASK] & TCP_SYN == info[tcp_udp::FLAGS])
                        == (inverted & XT_TCP_INV_FLAGS == 0);
                }
                self.rule.is_partial |= range(tcp_udp::SOURCE_PORTS)? != all_ports;
            }
            "multiport" if info.get(multiport::DIRECTION) == Some(&XT_MULTIPORT_DESTINATION) => {
                let mut ranges = Vec::new();
                let mut index = 0;
                while index < usize::from(*info.get(multiport::COUNT)?) {
                    // The flag is 1 if the next port ends a range, and 0 for a single port.
                    let last = index + usize::from(*info.get(multiport::STARTS_RANGE + index)?);
                    ranges.push((port(multiport::PORTS, index)?, port(multiport::PORTS, last)?));
                    index = last + 1;
                }
                self.require(Field::Port, ranges, *info.get(multiport::INVERTED)? != 0);
            }
            // Only `--ctstate`, or its alias `--state`.
            "conntrack"
                if u16_at(conntrack::MATCHED)? & !u128::from(XT_CONNTRACK_STATE_ALIAS)
                    == u128::from(XT_CONNTRACK_STATE) =>
            {
                self.can_match &= (u16_at(conntrack::STATES)? & u128::from(CT_STATE_NEW) != 0)
                    == (u16_at(conntrack::INVERTED)? & u128::from(XT_CONNTRACK_STATE) == 0);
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

/// The inclusive range of values that a set element matches. In an interval set, it ends before the next key.
fn range_of(field: Field, element: &RawElement, sorted: &[RawElement]) -> (u128, u128) {
    let first = field.pad(&element.key, 0);
    // A set without interval ends has single values, and the catch-all's empty key pads to the full range.
    if element.key.is_empty() || sorted.iter().all(|other| other.is_member) {
        return (first, field.pad(&element.key, 0xff));
    }
    let next = sorted.iter().map(|other| field.pad(&other.key, 0)).find(|bound| *bound > first);
    (first, next.map_or(field.pad(&[], 0xff), |end| end - 1))
}
