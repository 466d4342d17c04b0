//! Copies an input chain with its sets and the chains that it jumps to, so that the kernel evaluates the operator's
//! conditions for forwarded packets too.
//!
//! Only verdicts change: a denial that names neither a port nor a client leads to [`BY_DEFAULT`]. A rule that can't be
//! copied fails closed: it allows nothing, and denies whatever reaches its unsupported part.

use std::collections::BTreeMap;

use rustix::io::Errno;

use super::chain::{Chain, Decision};
use super::rule::Rule;
use crate::kernel::netfilter::*;
use crate::kernel::netlink::Netlink;
use crate::kernel::nftables::{
    Field, Hook, RawElement, RawExpression, RawRule, RawSet, RawVerdict, Transaction, Verdict,
};
use crate::port_filter::Ports;

/// The caller's chain that drops what a default denial applies to.
pub(crate) const BY_DEFAULT: &str = "by-default";
/// The chain that applies the default denial, and accepts the rest.
const FINALLY: &str = "finally";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Mirror {
    pub family: u8,
    /// The original's family, table and name.
    pub place: String,
    /// The rules that fail closed.
    pub unsupported: Vec<String>,
    /// Whether it denies explicitly, or sets a mark for another chain.
    pub affects_all_ports: bool,
    pub denies_by_default: bool,
    entry: String,
    chains: BTreeMap<String, Vec<RawRule>>,
    sets: BTreeMap<String, RawSet>,
    has_drop_policy: bool,
}

/// What an expression means for the copy.
#[derive(PartialEq)]
enum Role {
    Condition,
    /// It changes a mark or a list that other rules may match.
    Update,
    VerdictMap,
    Verdict(RawVerdict),
    /// It has no influence on verdicts.
    Ignored,
    Unsupported,
}

fn role(expression: &RawExpression) -> Role {
    match expression.name.as_str() {
        "counter" | "log" | "last" => Role::Ignored,
        "objref"
            if matches!(
                expression.number(NFTA_OBJREF_IMM_TYPE),
                Some(NFT_OBJECT_COUNTER | NFT_OBJECT_CT_HELPER)
            ) =>
        {
            Role::Ignored
        }
        "reject" => Role::Verdict(RawVerdict::Drop),
        "immediate" => expression
            .get(NFTA_IMMEDIATE_DATA)
            .and_then(RawVerdict::read)
            .map_or(Role::Condition, Role::Verdict),
        "lookup" if expression.number(NFTA_LOOKUP_DREG) == Some(NFT_REG_VERDICT) => Role::VerdictMap,
        "dynset" => Role::Update,
        // Without a destination register, they set their key.
        "meta" if expression.get(NFTA_META_DREG).is_none() => Role::Update,
        "ct" if expression.get(NFTA_CT_DREG).is_none() => Role::Update,
        "bitwise" | "byteorder" | "cmp" | "connlimit" | "ct" | "exthdr" | "fib" | "hash" | "limit"
        | "lookup" | "meta" | "numgen" | "osf" | "payload" | "range" | "xfrm" => Role::Condition,
        "match" => match expression.subject().as_str() {
            "comment" => Role::Ignored,
            "recent" => Role::Update,
            // They need a local socket.
            "cgroup" | "owner" | "socket" => Role::Unsupported,
            _ => Role::Condition,
        },
        "target" => match expression.subject().as_str() {
            "REJECT" => Role::Verdict(RawVerdict::Drop),
            "CONNMARK" | "MARK" | "SET" => Role::Update,
            "AUDIT" | "CHECKSUM" | "CONNSECMARK" | "DSCP" | "LOG" | "NFLOG" | "SECMARK" | "TCPMSS"
            | "TOS" => Role::Ignored,
            _ => Role::Unsupported,
        },
        _ => Role::Unsupported,
    }
}

/// The number of the transport protocol to which a rule is limited.
fn required_protocol(rule: &Rule) -> Option<u32> {
    let condition = rule
        .conditions
        .iter()
        .find(|condition| condition.field == Field::Protocol && !condition.is_negated)?;
    let (first, _) = condition.ranges.first()?;
    u32::try_from(*first).ok()
}

impl Mirror {
    /// Copies the rules of all input chains that may concern these ports, in the order in which the chains run.
    pub(crate) fn read_all(filter: &Netlink, ports: &Ports) -> Result<Vec<Mirror>, Errno> {
        let read = || -> Result<Vec<Mirror>, Errno> {
            let mut chains = Chain::read_all(filter, Hook::Input)?;
            chains.sort_by_key(|chain| chain.priority);
            chains.iter().map(|chain| Mirror::read(filter, chain, ports)).collect()
        };
        // A reload of the firewall may have removed a set meanwhile.
        read().or_else(|_| read())
    }

    fn read(filter: &Netlink, original: &Chain, ports: &Ports) -> Result<Mirror, Errno> {
        let mirror = Mirror {
            family: original.family,
            place: original.place(),
            denies_by_default: original.drops_by_default,
            has_drop_policy: original.drops_by_default,
            ..Mirror::default()
        };
        let mut copier = Copier { filter, original, ports, mirror };
        let entry = copier.copy_chain(&original.name, false)?;
        Ok(Mirror { entry, ..copier.mirror })
    }

    /// Adds the copy to a table that has [`BY_DEFAULT`], and continues the chain `from` with it.
    pub(crate) fn write(&self, transaction: &mut Transaction<'_>, from: &str) {
        transaction.chain(FINALLY);
        transaction.rule(FINALLY, |rule| rule.end(Verdict::Jump(BY_DEFAULT)));
        transaction.rule(FINALLY, |rule| rule.end(Verdict::Accept));
        self.chains.keys().for_each(|name| transaction.chain(name));
        self.sets.iter().for_each(|(name, set)| transaction.raw_set(name, set));
        for (name, rules) in &self.chains {
            rules.iter().for_each(|rule| transaction.raw_rule(name, rule));
        }
        transaction.rule(from, |rule| rule.end(Verdict::Jump(&self.entry)));
        if self.has_drop_policy {
            transaction.rule(from, |rule| rule.end(Verdict::Goto(BY_DEFAULT)));
        }
    }

    /// What is understood of the original, in case the kernel refuses the copy.
    pub(crate) fn decisions(&self, filter: &Netlink) -> Result<Vec<Decision>, Errno> {
        let chains = Chain::read_all(filter, Hook::Input)?;
        Ok(chains.iter().filter(|chain| chain.place() == self.place).flat_map(Chain::decisions).collect())
    }
}

struct Copier<'a> {
    filter: &'a Netlink,
    original: &'a Chain,
    ports: &'a Ports,
    mirror: Mirror,
}

impl Copier<'_> {
    /// Copies a chain's rules that may concern the ports, and returns the name of the copy. `is_explicit`: the jump to it
    /// names a port or a client, so all its denials are explicit.
    fn copy_chain(&mut self, name: &str, is_explicit: bool) -> Result<String, Errno> {
        let copy = format!("{}-{name}", if is_explicit { "explicit" } else { "copy" });
        if self.mirror.chains.contains_key(&copy) {
            return Ok(copy);
        }
        // The placeholder keeps the recursion from copying this chain again.
        self.mirror.chains.insert(copy.clone(), Vec::new());
        let original = self.original;
        let mut rules = Vec::new();
        for rule in original.rules_of(name) {
            if super::concerns_any(&rule.conditions, self.ports) {
                rules.extend(self.copy_rule(name, rule, is_explicit)?);
            }
        }
        self.mirror.chains.insert(copy.clone(), rules);
        Ok(copy)
    }

    /// Copies a rule, or returns `None` if the copy can do without it.
    fn copy_rule(&mut self, chain: &str, rule: &Rule, is_explicit: bool) -> Result<Option<RawRule>, Errno> {
        let roles: Vec<Role> = rule.expressions.iter().map(role).collect();
        if roles.iter().all(|role| matches!(role, Role::Condition | Role::Ignored)) {
            return Ok(None);
        }

        if roles.contains(&Role::Unsupported) {
            if rule.skips_new_connections {
                return Ok(None);
            }
            let name = format!(
                "the firewall rule with handle {} in chain '{}'",
                rule.handle,
                self.original.place_of(chain)
            );
            self.mirror.unsupported.push(name);
            // Fail closed: an unsupported rule that would let packets pass is left out.
            if matches!(roles.last(), Some(Role::Verdict(RawVerdict::Accept | RawVerdict::Return))) {
                return Ok(None);
            }
        }

        let mut copy = RawRule { protocol: required_protocol(rule), expressions: Vec::new(), verdict: None };
        for (index, (expression, role)) in rule.expressions.iter().zip(roles).enumerate() {
            self.mirror.affects_all_ports |= role == Role::Update;
            match role {
                Role::Ignored => {}
                Role::Verdict(verdict) => {
                    copy.verdict = Some(self.copy_verdict(rule, verdict, is_explicit)?);
                }
                Role::Unsupported => {
                    // The copy ends here. If conditions are cut off, the rule's port or client may be among them.
                    let has_all_conditions =
                        rule.expressions[index + 1..].iter().all(|rest| self::role(rest) != Role::Condition);
                    let is_explicit = is_explicit || (has_all_conditions && rule.is_explicit(true));
                    copy.verdict = Some(self.deny(is_explicit, true));
                    break;
                }
                _ if matches!(expression.name.as_str(), "lookup" | "dynset") => {
                    let set = self.copy_set(rule, expression, is_explicit)?;
                    copy.expressions.push(expression.with_set(&set));
                }
                _ => copy.expressions.push(expression.clone()),
            }
        }
        Ok(Some(copy))
    }

    /// Translates a verdict for the copy, and copies the chain that it leads to. `is_explicit`: an earlier jump was explicit.
    fn copy_verdict(
        &mut self,
        rule: &Rule,
        verdict: RawVerdict,
        is_explicit: bool,
    ) -> Result<RawVerdict, Errno> {
        let original = self.original;
        let is_explicit_in = |target: &str| is_explicit || original.is_explicit_jump(rule, target);
        Ok(match verdict {
            RawVerdict::Drop => self
                .deny(is_explicit || rule.is_explicit(true), rule.is_partial || rule.skips_new_connections),
            RawVerdict::Jump(target) => RawVerdict::Jump(self.copy_chain(&target, is_explicit_in(&target))?),
            RawVerdict::Goto(target) => RawVerdict::Goto(self.copy_chain(&target, is_explicit_in(&target))?),
            other => other,
        })
    }

    /// The verdict that replaces a denial in the copy. With `continues`, as for a rate limit, a packet that the default denial
    /// spares goes on to the explicit denials after the rule.
    fn deny(&mut self, is_explicit: bool, continues: bool) -> RawVerdict {
        if is_explicit {
            self.mirror.affects_all_ports = true;
            return RawVerdict::Drop;
        }
        self.mirror.denies_by_default = true;
        RawVerdict::Jump(if continues { BY_DEFAULT } else { FINALLY }.to_owned())
    }

    /// Copies the set of an expression, and returns the name of the copy.
    fn copy_set(
        &mut self,
        rule: &Rule,
        expression: &RawExpression,
        is_explicit: bool,
    ) -> Result<String, Errno> {
        let Chain { family, table, .. } = self.original;
        let name = expression.subject();
        let mut set = RawSet::read(self.filter, *family, table, &name)?;
        // The elements of a meter change all the time, and its copy collects its own.
        if expression.name == "lookup" {
            set.elements = RawElement::read_all(self.filter, *family, table, &name)?;
        }

        for element in &mut set.elements {
            if let Some(verdict) = element.verdict.take() {
                // The catch-all element names no port or client.
                let rule = if element.key.is_empty() { &Rule::default() } else { rule };
                element.verdict = Some(self.copy_verdict(rule, verdict, is_explicit)?);
            }
        }

        // Rules share the copy of a named set. A verdict map is copied for each use, as its verdicts depend on the rule.
        let is_shared = !set.is_anonymous() && role(expression) != Role::VerdictMap;
        let copy = if is_shared { format!("copy-{name}") } else { format!("set-{}", self.mirror.sets.len()) };
        if expression.name == "lookup" || !self.mirror.sets.contains_key(&copy) {
            self.mirror.sets.insert(copy.clone(), set);
        }
        Ok(copy)
    }
}
