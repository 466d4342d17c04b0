//! Other firewalls of the host. A packet that one of them drops is lost, whatever tepui's own tables accept.
//!
//! The agent adds two kinds of rules to their chains. One admits containers to the DNS forwarder. The other exempts
//! containers from the default denial in iptables' FORWARD chain, after all of the operator's rules.

mod advice;
mod chain;
mod mirror;
mod rule;
#[cfg(test)]
mod tests;
mod tunnel;
mod xtables;

use std::net::SocketAddrV4;

use rustix::io::Errno;

use crate::dns::redirect::LISTENER_PREFIX;
use crate::kernel::links::{DEVICES, device_name};
use crate::kernel::netlink::Netlink;
use crate::kernel::nftables::{Field, Hook, INET, IPV4, Transaction, Verdict};
use crate::port_filter::Ports;
use crate::ports::Protocol;
pub(crate) use advice::{
    NeededPorts, Obstacle, advice, blocked_forwarding, blocked_overlay, blocked_ports, closed_ports,
    denied_ports,
};
use chain::Chain;
pub(crate) use chain::{Decision, Outcome};
pub(crate) use mirror::{BY_DEFAULT, Mirror};
pub(crate) use rule::Condition;
use rule::{Action, Rule};
pub use tunnel::{Finding, TunnelFindings, inspect_tunnel};

/// Whether a packet to one of these ports may meet the conditions.
pub(crate) fn concerns_any(conditions: &[Condition], ports: &Ports) -> bool {
    ports.iter().any(|&(protocol, port)| {
        conditions.iter().all(|condition| match condition.field {
            Field::Protocol => condition.matches(protocol.number().into()),
            Field::Port => condition.matches(port.into()),
            _ => true,
        })
    })
}

/// The decisions of each firewall about forwarded connections.
pub(crate) fn forward_decisions(filter: &Netlink) -> Result<Vec<Vec<Decision>>, Errno> {
    Ok(Chain::read_all(filter, Hook::Forward)?.iter().map(Chain::decisions).collect())
}

/// The denials of forwarded connections in all firewalls.
pub(crate) fn forward_denials(filter: &Netlink) -> Result<Vec<Decision>, Errno> {
    let mut decisions = forward_decisions(filter)?.concat();
    decisions.retain(|decision| decision.outcome != Outcome::Accepted);
    Ok(decisions)
}

/// The condition that the input or output interface is a container's.
fn of_containers(field: Field) -> Condition {
    Condition::prefix(field, DEVICES.as_bytes())
}

fn is_accepting(rule: &Rule) -> bool {
    rule.action == Some(Action::Accept) && !rule.is_partial
}

/// Whether this is one of the two rules that [`admit_containers`] adds.
fn is_forward_exception(rule: &Rule) -> bool {
    let directions = [Field::Interface, Field::OutputInterface];
    is_accepting(rule) && directions.iter().any(|field| rule.conditions == [of_containers(*field)])
}

/// Whether this is the rule that [`admit_dns`] adds.
fn is_dns_exception(rule: &Rule) -> bool {
    is_accepting(rule)
        && rule.conditions.contains(&of_containers(Field::Interface))
        && rule.conditions.contains(&Condition::prefix(Field::Destination4, &LISTENER_PREFIX))
}

/// A transaction that removes some rules of a base chain.
fn without(chain: &Chain, is_removed: fn(&Rule) -> bool) -> Transaction<'_> {
    let mut transaction = Transaction::new(chain.family, &chain.table);
    for rule in chain.rules().iter().filter(|rule| is_removed(rule)) {
        transaction.delete_rule(&chain.name, rule.handle);
    }
    transaction
}

/// Keeps `-i tepui+ -j ACCEPT` and `-o tepui+ -j ACCEPT` right before the default denial of iptables' FORWARD chains.
pub(crate) fn admit_containers(filter: &Netlink) -> Result<(), Errno> {
    for chain in Chain::read_all(filter, Hook::Forward)?.iter().filter(|chain| chain.is_of_iptables()) {
        let rules = chain.rules();
        let count_exceptions =
            |rules: &[Rule]| rules.iter().filter(|rule| is_forward_exception(rule)).count();
        // Without a default denial, existing exceptions move to the end of the chain, and none are added.
        let Some(position) = chain.default_denial().or((count_exceptions(rules) > 0).then_some(rules.len()))
        else {
            continue;
        };
        let are_exceptions_in_place = count_exceptions(rules) == 2
            && count_exceptions(&rules[position.saturating_sub(2)..position]) == 2;
        if are_exceptions_in_place {
            continue;
        }

        let next_handle = rules.get(position).map(|rule| rule.handle);
        let mut transaction = without(chain, is_forward_exception);
        transaction.rule_before(&chain.name, next_handle, |rule| {
            rule.sent_by_container().count().end(Verdict::Accept);
        });
        transaction.rule_before(&chain.name, next_handle, |rule| {
            rule.sent_to_container().count().end(Verdict::Accept);
        });
        transaction.commit(filter)?;
    }
    Ok(())
}

/// Admits containers to the DNS forwarder in all input chains that would deny it. The rule names no port, since
/// versions of iptables encode ports differently; only redirected queries can have such a destination.
pub(crate) fn admit_dns(filter: &Netlink, listener: SocketAddrV4) -> Result<(), Errno> {
    let query = |protocol: Protocol| -> [(Field, u128); 5] {
        [
            (Field::Family, IPV4.into()),
            (Field::Interface, Field::Interface.pad(device_name(*listener.ip()).as_bytes(), 0)),
            (Field::Destination4, listener.ip().to_bits().into()),
            (Field::Protocol, protocol.number().into()),
            (Field::Port, listener.port().into()),
        ]
    };
    let queries = [Protocol::Udp, Protocol::Tcp].map(query);

    // firewalld accepts redirected connections, and lets no other program change its table.
    for chain in Chain::read_all(filter, Hook::Input)?.iter().filter(|chain| chain.table != "firewalld") {
        if !queries.iter().any(|query| chain.may_deny(query)) {
            continue;
        }

        let mut transaction = without(chain, is_dns_exception);
        transaction.first_rule(&chain.name, |rule| {
            rule.sent_by_container();
            if chain.family == INET {
                rule.family(IPV4);
            }
            rule.sent_to_prefix(&LISTENER_PREFIX).count().end(Verdict::Accept);
        });
        transaction.commit(filter)?;
    }
    Ok(())
}

/// Removes the agents' rules from the chains of other programs.
pub(crate) fn remove_exceptions(filter: &Netlink) -> Result<(), Errno> {
    let remove = |chain: &Chain, is_exception: fn(&Rule) -> bool| {
        if chain.rules().iter().any(is_exception) {
            without(chain, is_exception).commit(filter)
        } else {
            Ok(())
        }
    };
    for chain in Chain::read_all(filter, Hook::Forward)?.iter().filter(|chain| chain.is_of_iptables()) {
        remove(chain, is_forward_exception)?;
    }
    Chain::read_all(filter, Hook::Input)?.iter().try_for_each(|chain| remove(chain, is_dns_exception))
}
