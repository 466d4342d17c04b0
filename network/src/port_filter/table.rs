//! The nftables tables that filter new connections from other hosts to the ports of containers, before any DNAT.
//!
//! ```text
//! chain arriving     @internal jump outsiders; @mapped jump denials-0
//! chain outsiders    @hosts and the operator's ranges return; the rest is dropped
//! chain by-default   a firewall's default denial, which applies only to @unpublished and @published
//! chain denials-0    the port rules of a forward chain
//! ```
//!
//! The main table also has the chains of [`senders`].
//! Each [`Mirror`] of an input chain has a table of its own, since iptables' matches work only in their address family.
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use model::networks::Subnet;
use rustix::io::Errno;

use super::{forwarded, senders};
use crate::firewall::{self, BY_DEFAULT, Condition, Decision, Mirror, Outcome};
use crate::kernel::netlink::Netlink;
use crate::kernel::nftables::{self, Hook, INET, IPV4, IPV6, Part, Transaction, Verdict, port_key};
use crate::ports::{PortMapping, Protocol};

/// After connection tracking, and before DNAT. The mirrors follow.
const PRIORITY: i32 = -140;
const LAST_PRIORITY: i32 = -110;
/// Most rules into which one rule with several sets is expanded.
const MAX_COMBINATIONS: usize = 1024;

pub(crate) type Ports = BTreeSet<(Protocol, u16)>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Rules {
    pub mapped: Ports,
    /// Ports behind the ingress on which tasks listen in the host's network. The host's firewall sees them.
    pub direct: Ports,
    pub internal: Ports,
    pub unpublished: Ports,
    /// The published ports of services.
    pub published: Ports,
    /// Ports that accept no other host.
    pub local: Ports,
    pub hosts: BTreeSet<Ipv4Addr>,
    pub ranges: Vec<Subnet>,
}

#[derive(PartialEq)]
enum Content {
    Main(Vec<Vec<Decision>>),
    Mirror { mirror: Mirror, priority: i32 },
}

struct Written {
    rules: Rules,
    content: Content,
    handle: Option<u64>,
}

/// What an update has gathered from the host's firewalls.
#[derive(Default)]
struct Findings {
    /// The tables that stay, by family and name.
    wanted_tables: BTreeSet<(u8, String)>,
    /// The chains of the main table.
    denials: Vec<Vec<Decision>>,
    /// A sentence for each rule that doesn't apply as it is written.
    flaws: Vec<String>,
}

impl Findings {
    fn add_forward_rules(
        &mut self,
        filter: &Netlink,
        rules: &Rules,
        targets: &[PortMapping],
    ) -> Result<(), Errno> {
        for chain in firewall::forward_decisions(filter)? {
            let chain = forwarded::before_nat(&chain, targets);
            if chain.iter().any(|decision| decision.is_partial && decision.outcome == Outcome::Denied) {
                let flaw = "a forward rule denies a container's port under conditions that can't be applied in overlay networks";
                self.flaws.push(flaw.to_owned());
            }
            self.denials.extend(rules.select(chain));
        }
        Ok(())
    }
}

/// The tables in the kernel, by family and name.
#[derive(Default)]
pub(super) struct Tables(BTreeMap<(u8, String), Written>);

impl Tables {
    /// Brings the tables in line with the host's firewalls. `targets` are the public mappings. Returns a sentence for
    /// each of the operator's rules that doesn't apply as it is written.
    pub(super) fn update(
        &mut self,
        name: &str,
        rules: &Rules,
        targets: &[PortMapping],
    ) -> Result<Vec<String>, Errno> {
        let filter = &Netlink::netfilter()?;
        let mut findings = Findings::default();
        if !rules.mapped.is_empty() {
            self.write_mirrors(filter, name, rules, &mut findings)?;
            findings.add_forward_rules(filter, rules, targets)?;
        }
        let Findings { mut wanted_tables, denials, flaws } = findings;
        let needs_main_table = !rules.mapped.is_empty() || !rules.direct.is_empty();
        if needs_main_table {
            let table = (INET, name.to_owned());
            self.write(filter, &table, rules, Content::Main(denials))?;
            wanted_tables.insert(table);
        }
        // Internal ports get no default routes.
        if !rules.direct.is_subset(&rules.internal) {
            senders::add_route()?;
        }
        self.delete_others(filter, name, &wanted_tables)?;
        Ok(flaws)
    }

    /// Writes a table `name-N` for each input chain that affects the mapped ports.
    fn write_mirrors(
        &mut self,
        filter: &Netlink,
        name: &str,
        rules: &Rules,
        findings: &mut Findings,
    ) -> Result<(), Errno> {
        // A firewall's default denial applies only to these ports; other mapped ports need an explicit one.
        let obeys_default = !rules.unpublished.is_empty() || !rules.published.is_empty();
        let fails_closed = |what: &str| {
            format!("{what} can't be applied to the ports of containers, so it counts as a denial")
        };

        for (index, mirror) in (1..).zip(Mirror::read_all(filter, &rules.mapped)?) {
            let is_relevant = mirror.affects_all_ports || (mirror.denies_by_default && obeys_default);
            if !is_relevant {
                continue;
            }

            findings.flaws.extend(mirror.unsupported.iter().map(|rule| fails_closed(rule)));
            let table = (mirror.family, format!("{name}-{index}"));
            let content =
                Content::Mirror { mirror: mirror.clone(), priority: LAST_PRIORITY.min(PRIORITY + index) };
            if let Err(errno) = self.write(filter, &table, rules, content) {
                findings
                    .flaws
                    .push(fails_closed(&format!("the firewall chain '{}' ({errno})", mirror.place)));
                // The kernel refused the copy. Fail closed: apply the default denial, and the rules that are understood.
                let deny_all =
                    Decision { conditions: Vec::new(), is_partial: false, outcome: Outcome::DeniedByDefault };
                findings.denials.push(vec![deny_all]);
                findings.denials.extend(rules.select(mirror.decisions(filter)?));
            } else {
                findings.wanted_tables.insert(table);
            }
        }
        Ok(())
    }

    /// Deletes this agent's tables that are no longer needed: `name` itself, and `name-N` of the mirrors.
    fn delete_others(
        &mut self,
        filter: &Netlink,
        name: &str,
        wanted_tables: &BTreeSet<(u8, String)>,
    ) -> Result<(), Errno> {
        self.0.retain(|table, _| wanted_tables.contains(table));
        for family in [INET, IPV4, IPV6] {
            for table in nftables::tables(filter, family)? {
                let is_agent_table =
                    table.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with('-'));
                if is_agent_table && !wanted_tables.contains(&(family, table.clone())) {
                    nftables::delete_table(filter, family, &table)?;
                }
            }
        }
        Ok(())
    }

    /// Writes what has changed, or what another program has removed.
    fn write(
        &mut self,
        filter: &Netlink,
        table: &(u8, String),
        rules: &Rules,
        content: Content,
    ) -> Result<(), Errno> {
        let (family, name) = table;
        let current_handle = nftables::table_handle(filter, *family, name)?;
        // Update only the sets if the kernel still has the table that was written, and its chains stay the same.
        let is_reusable = |old: &Written| {
            current_handle.is_some()
                && old.handle == current_handle
                && old.content == content
                && old.rules.ranges == rules.ranges
        };
        let before = self.0.remove(table).filter(is_reusable).map(|old| old.rules);

        if before.as_ref() != Some(rules) {
            let mut transaction = Transaction::new(*family, name);
            if before.is_none() {
                rules.create(&mut transaction, *family, &content);
            }
            rules.update_sets(&mut transaction, &before.unwrap_or_default());
            transaction.commit(filter)?;
        }

        let handle = nftables::table_handle(filter, *family, name)?;
        self.0.insert(table.clone(), Written { rules: rules.clone(), content, handle });
        Ok(())
    }
}

impl Rules {
    /// The fully understood decisions of a chain, up to its last explicit denial of a mapped port.
    fn select(&self, mut decisions: Vec<Decision>) -> Option<Vec<Decision>> {
        decisions.retain(|decision| {
            !decision.is_partial && firewall::concerns_any(&decision.conditions, &self.mapped)
        });
        let last = decisions.iter().rposition(|decision| decision.outcome == Outcome::Denied)?;
        decisions.truncate(last + 1);
        Some(decisions)
    }

    fn update_sets(&self, transaction: &mut Transaction<'_>, before: &Rules) {
        let key = |(protocol, port): (Protocol, u16)| port_key(protocol, port);
        transaction.update_set("mapped", &before.mapped, &self.mapped, key);
        transaction.update_set("direct", &before.direct, &self.direct, key);
        transaction.update_set("internal", &before.internal, &self.internal, key);
        transaction.update_set("unpublished", &before.unpublished, &self.unpublished, key);
        transaction.update_set("published", &before.published, &self.published, key);
        transaction.update_set("own-host", &before.local, &self.local, key);
        transaction.update_set("hosts", &before.hosts, &self.hosts, |host| host.octets());
    }

    /// Creates a table's chains and empty sets. `ports` passes new connections to mapped ports on to `arriving`, which
    /// ends with the rules of `content`.
    fn create(&self, transaction: &mut Transaction<'_>, family: u8, content: &Content) {
        transaction.create_table();
        for set in ["mapped", "direct", "internal", "unpublished", "published", "own-host"] {
            transaction.set(set, &[Part::Protocol, Part::Port], &[]);
        }
        transaction.set("hosts", &[Part::Ipv4Address], &[]);

        transaction.chain("outsiders");
        if family != IPV6 {
            transaction
                .rule("outsiders", |rule| rule.ipv4_sender(family).lookup("hosts").end(Verdict::Return));
            for range in &self.ranges {
                transaction
                    .rule("outsiders", |rule| rule.ipv4_sender(family).in_range(*range).end(Verdict::Return));
            }
        }
        if matches!(content, Content::Main(_)) {
            // Hosts are known by their IPv4 addresses. One that tries IPv6 first falls back at once.
            transaction.rule("outsiders", |rule| rule.family(IPV6).count().prohibit());
        }
        transaction.rule("outsiders", |rule| rule.count().end(Verdict::Drop));

        transaction.chain(BY_DEFAULT);
        transaction.rule(BY_DEFAULT, |rule| rule.sent_to_any_port("published").end(Verdict::Drop));
        transaction
            .rule(BY_DEFAULT, |rule| rule.sent_to_any_port("unpublished").end(Verdict::Jump("outsiders")));

        transaction.chain("arriving");
        transaction.rule("arriving", |rule| rule.received_by("lo").end(Verdict::Return));
        transaction.rule("arriving", |rule| rule.sent_to_any_port("own-host").end(Verdict::Drop));
        transaction.rule("arriving", |rule| rule.sent_by_container().end(Verdict::Return));
        let priority = match content {
            Content::Main(denials) => {
                transaction.rule("arriving", |rule| {
                    rule.sent_to_any_port("internal").end(Verdict::Jump("outsiders"));
                });
                for (index, decisions) in denials.iter().enumerate() {
                    let chain = format!("denials-{index}");
                    transaction.chain(&chain);
                    decisions.iter().for_each(|decision| copy(transaction, &chain, decision));
                    transaction.rule("arriving", |rule| rule.end(Verdict::Jump(&chain)));
                }
                senders::translate(transaction);
                PRIORITY
            }
            Content::Mirror { mirror, priority } => {
                mirror.write(transaction, "arriving");
                *priority
            }
        };

        transaction.base_chain("ports", "filter", Hook::Prerouting, priority);
        let sets: &[&str] =
            if matches!(content, Content::Main(_)) { &["mapped", "direct"] } else { &["mapped"] };
        for set in sets {
            transaction.rule("ports", |rule| {
                rule.begins_connection().sent_to_any_port(set).sent_to_host().end(Verdict::Goto("arriving"));
            });
        }
    }
}

/// Adds a rule for each combination of the decision's ranges.
fn copy(transaction: &mut Transaction<'_>, chain: &str, decision: &Decision) {
    let verdict = match decision.outcome {
        Outcome::Accepted => Verdict::Return,
        Outcome::Denied => Verdict::Drop,
        Outcome::DeniedByDefault => Verdict::Goto(BY_DEFAULT),
    };

    let choices = decision
        .conditions
        .iter()
        .filter(|condition| !condition.is_negated)
        .map(|condition| condition.ranges.len());
    // `combination` is a mixed-radix number: each condition that isn't negated takes a digit, which selects its range.
    for mut combination in 0..choices.fold(1, usize::saturating_mul).min(MAX_COMBINATIONS) {
        transaction.rule(chain, |rule| {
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
