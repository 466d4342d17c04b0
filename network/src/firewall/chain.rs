//! Reads the filter chains of other programs, and predicts what they do with a new connection.

use std::cell::Cell;
use std::collections::BTreeMap;

use rustix::io::Errno;

use super::rule::{Action, Condition, Rule};
use crate::kernel::links::DEVICES;
use crate::kernel::netfilter::*;
use crate::kernel::netlink::{Netlink, find, text};
use crate::kernel::nftables::{Field, Hook, INET, IPV4, IPV6, RawElement};

/// The kernel's limit of nested jumps.
const MAX_DEPTH: usize = 16;
/// With such chains ufw applies its policy early to some noisy ports, to keep them out of its log.
const UFW_POLICY: &str = "-skip-to-policy-";

/// A base chain of another program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Chain {
    pub family: u8,
    pub table: String,
    pub name: String,
    pub priority: i32,
    pub drops_by_default: bool,
    /// Its rules and those of the chains that it jumps to, by chain.
    rules: BTreeMap<String, Vec<Rule>>,
}

/// A rule with a final verdict, and with the conditions of the jumps that lead to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Decision {
    pub conditions: Vec<Condition>,
    /// Whether it has further conditions, which aren't understood.
    pub is_partial: bool,
    pub outcome: Outcome,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Accepted,
    /// By a rule that names the port or the client.
    Denied,
    DeniedByDefault,
}

/// The program whose commands change a chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Program {
    Ufw,
    Firewalld,
    Iptables,
    Nftables,
}

/// The known fields of a packet.
pub(super) type Packet<'a> = &'a [(Field, u128)];

impl Chain {
    /// Reads the base chains of type `filter` that other programs have at a hook, with their rules.
    pub(super) fn read_all(filter: &Netlink, hook: Hook) -> Result<Vec<Chain>, Errno> {
        const DROP: &[u8] = &NF_DROP.to_be_bytes();
        let read = |message: &[u8]| {
            // The first byte of a message is its address family.
            let attributes = body_of(message)?;
            let is_filter = find(find(attributes, NFTA_CHAIN_HOOK)?, NFTA_HOOK_HOOKNUM)?
                == (hook as u32).to_be_bytes()
                && text(find(attributes, NFTA_CHAIN_TYPE)?) == "filter"
                && [INET, IPV4, IPV6].contains(&message[0]);
            let chain = Chain {
                family: message[0],
                table: text(find(attributes, NFTA_CHAIN_TABLE)?),
                name: text(find(attributes, NFTA_CHAIN_NAME)?),
                priority: i32::from_be_bytes(
                    *find(find(attributes, NFTA_CHAIN_HOOK)?, NFTA_HOOK_PRIORITY)?.first_chunk()?,
                ),
                drops_by_default: find(attributes, NFTA_CHAIN_POLICY) == Some(DROP),
                rules: BTreeMap::new(),
            };
            // Skip tepui's own tables, and the one that firewalld has only during a reload.
            (is_filter && !chain.table.starts_with(DEVICES) && chain.table != "firewalld_policy_drop")
                .then_some(chain)
        };

        let mut chains =
            filter.dump(nftables_message(NFT_MSG_GETCHAIN), &header(NFPROTO_UNSPEC), |_| (), read)?;
        chains.iter_mut().try_for_each(|chain| chain.read_rules(filter))?;
        Ok(chains)
    }

    /// Reads the rules of the base chain, and of all chains that can be reached from it.
    fn read_rules(&mut self, filter: &Netlink) -> Result<(), Errno> {
        let mut unread = vec![self.name.clone()];
        while let Some(name) = unread.pop() {
            if self.rules.contains_key(&name) {
                continue;
            }

            let messages = filter.dump(
                nftables_message(NFT_MSG_GETRULE),
                &header(self.family),
                |to| _ = to.text(NFTA_RULE_TABLE, &self.table).text(NFTA_RULE_CHAIN, &name),
                |message| Some(body_of(message)?.to_vec()),
            )?;
            // A set that was deleted meanwhile reads as empty. After an error, its rule would seem to match nothing.
            let failure = Cell::new(None);
            let read_set = |set: &str| {
                let elements = RawElement::read_all(filter, self.family, &self.table, set);
                elements.inspect_err(|errno| failure.set(Some(*errno))).unwrap_or_default()
            };
            let rules: Vec<Rule> =
                messages.iter().map(|message| Rule::decode(self.family, message, &read_set)).collect();
            if let Some(errno) = failure.get() {
                return Err(errno);
            }

            for rule in rules.iter().flat_map(Rule::branches) {
                if let Some(Action::Jump(target)) = &rule.action {
                    unread.push(target.clone());
                }
            }
            self.rules.insert(name, rules);
        }
        Ok(())
    }

    /// The rules of the base chain itself.
    pub(super) fn rules(&self) -> &[Rule] {
        self.rules_of(&self.name)
    }

    pub(super) fn rules_of(&self, chain: &str) -> &[Rule] {
        self.rules.get(chain).map(Vec::as_slice).unwrap_or_default()
    }

    /// Family, table and name, as commands of `nft` expect them.
    pub(super) fn place(&self) -> String {
        self.place_of(&self.name)
    }

    pub(super) fn place_of(&self, chain: &str) -> String {
        let family = match self.family {
            INET => "inet",
            IPV6 => "ip6",
            _ => "ip",
        };
        format!("{family} {} {chain}", self.table)
    }

    /// Whether this is INPUT or FORWARD in the `filter` table of iptables-nft.
    pub(super) fn is_of_iptables(&self) -> bool {
        self.family != INET && self.table == "filter" && ["INPUT", "FORWARD"].contains(&self.name.as_str())
    }

    /// Guesses the program that manages the chain from the names of its table and its subchains.
    pub(super) fn program(&self) -> Program {
        let has_chain = |prefix: &str| self.rules.keys().any(|name| name.starts_with(prefix));
        // Older versions of firewalld use iptables.
        if self.table == "firewalld" || has_chain("INPUT_ZONES") {
            Program::Firewalld
        } else if has_chain("ufw") {
            Program::Ufw
        } else if self.is_of_iptables() {
            Program::Iptables
        } else {
            Program::Nftables
        }
    }

    /// The index of the rule with which the default denial begins; none if the chain accepts by default.
    pub(super) fn default_denial(&self) -> Option<usize> {
        let rules = self.rules();
        let denial_index = rules.iter().position(|rule| self.denies_rest(rule, 0));
        let denial_index = denial_index.or(self.drops_by_default.then_some(rules.len()))?;
        // From there on, ufw logs packets as blocked.
        let logs_as_blocked = |rule: &Rule| matches!(&rule.action, Some(Action::Jump(name)) if name.contains("-after-logging-"));
        Some(rules[..denial_index].iter().position(logs_as_blocked).unwrap_or(denial_index))
    }

    /// Whether a rule denies every packet that reaches it, directly or in a chain that it jumps to.
    fn denies_rest(&self, rule: &Rule, depth: usize) -> bool {
        rule.is_unconditional()
            && match &rule.action {
                Some(Action::Deny) => true,
                Some(Action::Jump(name)) if depth < MAX_DEPTH => {
                    let rules = self.rules.get(name).into_iter().flatten();
                    let mut reached = rules.take_while(|rule| rule.action != Some(Action::Return));
                    reached.any(|rule| self.denies_rest(rule, depth + 1))
                }
                _ => false,
            }
    }

    /// All verdicts in their order, ending with the policy.
    pub(super) fn decisions(&self) -> Vec<Decision> {
        let mut decisions = self.flatten(&self.name, 0);
        if self.drops_by_default {
            decisions.push(Decision {
                conditions: Vec::new(),
                is_partial: false,
                outcome: Outcome::DeniedByDefault,
            });
        }
        // An `ip` or `ip6` chain sees only packets of its family.
        if self.family != INET {
            for decision in &mut decisions {
                decision.conditions.insert(0, Condition::equal(Field::Family, self.family.into()));
            }
        }
        decisions
    }

    /// Whether the denials behind a rule's jump are explicit: aimed at a port or a client, not part of the default policy.
    pub(super) fn is_explicit_jump(&self, rule: &Rule, target: &str) -> bool {
        !target.contains(UFW_POLICY)
            && rule.is_explicit(rule.names_client && only_denies(&self.flatten(target, 1)))
    }

    /// The verdicts of a chain in order, with the chains that it jumps to inlined.
    fn flatten(&self, name: &str, depth: usize) -> Vec<Decision> {
        let mut decisions = Vec::new();
        // The conditions under which no earlier rule has returned.
        let mut path_conditions = Rule::default();
        for rule in self.rules_of(name).iter().flat_map(Rule::branches) {
            let only = |outcome| vec![Decision { conditions: Vec::new(), is_partial: false, outcome }];
            let inner = match &rule.action {
                Some(Action::Accept) => only(Outcome::Accepted),
                Some(Action::Deny) => only(Outcome::DeniedByDefault),
                Some(Action::Jump(target)) if depth < MAX_DEPTH && !target.contains(UFW_POLICY) => {
                    self.flatten(target, depth + 1)
                }
                Some(Action::Return) if rule.is_unconditional() => break,
                Some(Action::Return) => {
                    // Later rules see only packets that didn't return. That can be expressed only for a single condition.
                    match &rule.conditions[..] {
                        [condition] if !rule.is_partial => {
                            path_conditions
                                .conditions
                                .push(Condition { is_negated: !condition.is_negated, ..condition.clone() });
                        }
                        _ => path_conditions.is_partial = true,
                    }
                    continue;
                }
                _ => continue,
            };

            let is_explicit = rule.is_explicit(only_denies(&inner));
            decisions.extend(
                inner.into_iter().map(|decision| Decision {
                    conditions: [
                        &path_conditions.conditions[..],
                        &rule.conditions[..],
                        &decision.conditions[..],
                    ]
                    .concat(),
                    is_partial: path_conditions.is_partial || rule.is_partial || decision.is_partial,
                    outcome: match decision.outcome {
                        Outcome::DeniedByDefault if is_explicit => Outcome::Denied,
                        other => other,
                    },
                }),
            );
        }
        decisions
    }

    /// What happens to a packet at best: unknown conditions hold for rules that accept, but not for those that deny.
    pub(super) fn best_outcome(&self, packet: Packet<'_>) -> Outcome {
        self.first_outcome(|decision| {
            decision.matches(packet).unwrap_or(decision.outcome == Outcome::Accepted)
        })
    }

    /// What happens to a packet if no unknown condition holds.
    pub(super) fn likely_outcome(&self, packet: Packet<'_>) -> Outcome {
        self.first_outcome(|decision| decision.matches(packet) == Some(true))
    }

    /// Whether a packet is denied for some value of its unknown fields. Rules that aren't understood don't count.
    pub(super) fn may_deny(&self, packet: Packet<'_>) -> bool {
        let applies = |decision: &Decision| {
            decision.matches(packet).unwrap_or(decision.outcome != Outcome::Accepted && !decision.is_partial)
        };
        self.first_outcome(applies) != Outcome::Accepted
    }

    /// The outcome of the first decision that applies. Without one, the packet is accepted.
    fn first_outcome(&self, applies: impl Fn(&Decision) -> bool) -> Outcome {
        self.decisions().into_iter().find(applies).map_or(Outcome::Accepted, |decision| decision.outcome)
    }
}

fn only_denies(decisions: &[Decision]) -> bool {
    decisions.iter().all(|decision| decision.outcome != Outcome::Accepted)
}

impl Decision {
    /// Whether the packet meets all conditions; `None` if that depends on an unknown field or condition.
    pub(crate) fn matches(&self, packet: &[(Field, u128)]) -> Option<bool> {
        let mut is_certain = !self.is_partial;
        for condition in &self.conditions {
            match packet.iter().find(|(field, _)| *field == condition.field) {
                Some((_, value)) if !condition.matches(*value) => return Some(false),
                Some(_) => {}
                None => is_certain = false,
            }
        }
        is_certain.then_some(true)
    }
}
