//! The nftables table that filters new connections from other hosts to the ports of containers, before any DNAT.
//!
//! ```text
//! chain arriving     @internal jump outsiders; @mapped jump input-0
//! chain outsiders    @hosts and the operator's ranges return; the rest is dropped
//! chain input-0      a copy of an input chain, whose default denial applies only to @unpublished
//! ```
use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use model::networks::Subnet;
use rustix::io::Errno;

use crate::firewall::{Condition, Decision, Outcome};
use crate::kernel::netlink::Netlink;
use crate::kernel::nftables::{Field, Hook, INET, Part, Transaction, Verdict, port_key};
use crate::ports::Protocol;

/// After connection tracking, and before DNAT.
const PRIORITY: i32 = -140;
/// Most rules into which one rule with several sets is expanded.
const MAX_COMBINATIONS: usize = 1024;

pub(crate) type Ports = BTreeSet<(Protocol, u16)>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Rules {
    pub mapped: Ports,
    pub internal: Ports,
    pub unpublished: Ports,
    pub hosts: BTreeSet<Ipv4Addr>,
    pub ranges: Vec<Subnet>,
    /// The input chains of other firewalls.
    pub firewalls: Vec<Vec<Decision>>,
}

impl Rules {
    /// Copies what is understood of an input chain, up to its last denial that concerns a mapped port.
    pub(super) fn add_firewall(&mut self, mut decisions: Vec<Decision>) {
        decisions.retain(|decision| {
            let is_specific = decision.conditions.iter().any(Condition::is_specific);
            let concerns = |&(protocol, port): &(Protocol, u16)| {
                decision.matches(&[(Field::Protocol, protocol.number().into()), (Field::Port, port.into())])
                    != Some(false)
            };
            (!decision.is_partial || is_specific && decision.outcome == Outcome::Accepted)
                && self.mapped.iter().any(concerns)
        });
        let has_effect = |decision: &Decision| match decision.outcome {
            Outcome::Accepted => false,
            Outcome::Denied => true,
            Outcome::DeniedByDefault => !self.unpublished.is_empty(),
        };
        if let Some(last) = decisions.iter().rposition(has_effect) {
            decisions.truncate(last + 1);
            self.firewalls.push(decisions);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.internal.is_empty() && self.firewalls.is_empty()
    }

    /// `before` is the table's content, if that is known.
    pub(super) fn write(&self, filter: &Netlink, table: &str, before: Option<&Rules>) -> Result<(), Errno> {
        let mut all = Transaction::new(INET, table);
        let before =
            before.filter(|before| before.firewalls == self.firewalls && before.ranges == self.ranges);
        if before.is_none() {
            self.create(&mut all);
        }
        let empty = Rules::default();
        let before = before.unwrap_or(&empty);
        let key = |(protocol, port): (Protocol, u16)| port_key(protocol, port);
        all.update_set("mapped", &before.mapped, &self.mapped, key);
        all.update_set("internal", &before.internal, &self.internal, key);
        all.update_set("unpublished", &before.unpublished, &self.unpublished, key);
        all.update_set("hosts", &before.hosts, &self.hosts, |host| host.octets());
        all.commit(filter)
    }

    fn create(&self, all: &mut Transaction<'_>) {
        all.create_table();
        for set in ["mapped", "internal", "unpublished"] {
            all.set(set, &[Part::Protocol, Part::Port], &[]);
        }
        all.set("hosts", &[Part::Ipv4Address], &[]);
        all.chain("outsiders");
        all.rule("outsiders", |rule| rule.sent_by_any("hosts").end(Verdict::Return));
        for range in &self.ranges {
            let range = (u128::from(range.network().to_bits()), u128::from(range.broadcast().to_bits()));
            all.rule("outsiders", |rule| rule.has(Field::Source4, range, false).end(Verdict::Return));
        }
        all.rule("outsiders", |rule| rule.count().end(Verdict::Drop));
        all.chain("by-default");
        all.rule("by-default", |rule| rule.sent_to_any_port("unpublished").end(Verdict::Jump("outsiders")));
        all.chain("arriving");
        all.rule("arriving", |rule| rule.received_by("lo").end(Verdict::Return));
        all.rule("arriving", |rule| rule.sent_by_container().end(Verdict::Return));
        all.rule("arriving", |rule| rule.sent_to_any_port("internal").end(Verdict::Jump("outsiders")));
        for (index, decisions) in self.firewalls.iter().enumerate() {
            let chain = format!("input-{index}");
            all.chain(&chain);
            decisions.iter().for_each(|decision| copy(all, &chain, decision));
            all.rule("arriving", |rule| rule.sent_to_any_port("mapped").end(Verdict::Jump(&chain)));
        }
        all.base_chain("ports", "filter", Hook::Prerouting, PRIORITY);
        all.rule("ports", |rule| rule.begins_connection().sent_to_host().end(Verdict::Jump("arriving")));
    }
}

/// Adds a rule for each combination of the decision's ranges.
fn copy(all: &mut Transaction<'_>, chain: &str, decision: &Decision) {
    let verdict = match decision.outcome {
        Outcome::Accepted => Verdict::Return,
        Outcome::Denied => Verdict::Drop,
        Outcome::DeniedByDefault => Verdict::Goto("by-default"),
    };
    let choices = decision.conditions.iter().filter(|one| !one.is_negated).map(|one| one.ranges.len());
    for mut combination in 0..choices.fold(1, usize::saturating_mul).min(MAX_COMBINATIONS) {
        all.rule(chain, |rule| {
            for Condition { field, ranges, is_negated } in &decision.conditions {
                if *is_negated {
                    ranges.iter().for_each(|range| _ = rule.has(*field, *range, true));
                } else {
                    rule.has(*field, ranges[combination % ranges.len()], false);
                    combination /= ranges.len();
                }
            }
            rule.end(verdict);
        });
    }
}
