//! Finds firewalls that drop the VXLAN packets of other agents. The agent doesn't open ports of the host itself.
use std::collections::BTreeSet;

use rustix::io::Errno;

use super::{Chain, closed, expressions};
use crate::kernel::netlink::{Netlink, find, text};
use crate::kernel::nftables::{GET_CHAIN, GET_RULE, Hook, IPV6, elements};

/// Instructions for the operator, one line for each firewall that has no rule for this UDP port.
pub(super) fn advice(filter: &Netlink, port: u16) -> Result<Vec<String>, Errno> {
    let mut advice = Vec::new();
    for chain in closed(filter, Hook::Input)? {
        // Agents send each other IPv4 packets.
        if chain.family == IPV6 || names_port(filter, &chain, port)? {
            continue;
        }
        advice.push(format!(
            "a firewall on this host drops packets of other agents, so overlay traffic can't reach this \
             host: its chain '{}' drops by default, and no rule accepts UDP port {port}. To let them pass, \
             run: {}",
            chain.place(),
            remedy(filter, &chain, port)?
        ));
    }
    Ok(advice)
}

/// The command that opens the port in the program to which the chain belongs.
fn remedy(filter: &Netlink, chain: &Chain, port: u16) -> Result<String, Errno> {
    let chains = filter.dump(
        GET_CHAIN,
        &[chain.family, 0, 0, 0],
        |_| (),
        |message| {
            let attributes = message.get(4..)?;
            (text(find(attributes, 1)?) == chain.table).then_some(text(find(attributes, 3)?))
        },
    )?;
    let has = |start: &str| chains.iter().any(|name| name.starts_with(start));
    // Older versions of firewalld use `iptables`.
    Ok(if chain.is_of_firewalld() || has("INPUT_ZONES") {
        format!("firewall-cmd --permanent --add-port={port}/udp; firewall-cmd --reload")
    } else if has("ufw-") {
        format!("ufw allow {port}/udp")
    } else if chain.is_of_iptables() {
        format!("iptables -I {} -p udp --dport {port} -j ACCEPT", chain.name)
    } else {
        format!("nft insert rule {} udp dport {port} accept", chain.place())
    })
}

/// Whether a rule in the chain's table names the port: then an operator has opened it already.
fn names_port(filter: &Netlink, chain: &Chain, port: u16) -> Result<bool, Errno> {
    let mut is_named = false;
    let mut sets = BTreeSet::new();
    filter.dump(
        GET_RULE,
        &[chain.family, 0, 0, 0],
        |to| _ = to.text(1, &chain.table),
        |rule| {
            for (name, data) in expressions(rule) {
                match name.as_str() {
                    "cmp" => {
                        let value = find(data, 3).and_then(|data| find(data, 1));
                        is_named |= value == Some(&port.to_be_bytes()[..]);
                    }
                    "lookup" => sets.extend(find(data, 1).map(text)),
                    // Extensions of `iptables` have ports in native byte order.
                    "match" => {
                        let info = find(data, 3).unwrap_or_default();
                        is_named |= info.chunks_exact(2).any(|part| part == port.to_ne_bytes());
                    }
                    _ => {}
                }
            }
            None::<()>
        },
    )?;
    for set in sets {
        let elements = elements(filter, chain.family, &chain.table, &set)?;
        // Each part of a key begins at a multiple of four bytes.
        let has_port = |key: &[u8]| key.chunks(4).any(|part| part.starts_with(&port.to_be_bytes()));
        is_named |= elements.iter().any(|(key, _)| has_port(key));
    }
    Ok(is_named)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::testing::on_another_host;

    const FILTER: &str = "type filter hook input priority 0; policy";

    /// Tables and rules, and the remedy; without one if nothing is in the way.
    fn rulesets() -> [(String, &'static str); 8] {
        let iptables = format!("add table ip filter; add chain ip filter INPUT {{ {FILTER} drop; }}");
        let ufw = format!("{iptables}; add chain ip filter ufw-user-input");
        let mine = format!("add table inet mine; add chain inet mine in {{ {FILTER} accept; }}");
        let firewalld =
            format!("add table inet firewalld; add chain inet firewalld INPUT {{ {FILTER} accept; }}");
        [
            (iptables.replace("drop", "accept"), ""),
            (iptables.replace(" ip ", " ip6 "), ""),
            (iptables, "iptables -I INPUT -p udp --dport 4789 -j ACCEPT"),
            (format!("{ufw}; add rule ip filter ufw-user-input udp dport 4789 accept"), ""),
            (ufw, "ufw allow 4789/udp"),
            (
                format!("{firewalld}; add rule inet firewalld INPUT reject with icmpx type admin-prohibited"),
                "firewall-cmd --permanent --add-port=4789/udp; firewall-cmd --reload",
            ),
            (
                format!(
                    "{mine}; add rule inet mine in udp dport {{ 53, 4789 }} accept; add rule inet mine in drop"
                ),
                "",
            ),
            (
                format!(
                    "{mine}; add rule inet mine in tcp dport 22 accept; add rule inet mine in counter drop"
                ),
                "nft insert rule inet mine in udp dport 4789 accept",
            ),
        ]
    }

    #[test]
    #[ignore = "needs root"]
    fn firewalls_that_drop_vxlan_packets_are_named_with_the_remedy() {
        testkit::require_programs(&["nft"]);
        on_another_host(|| {
            for (ruleset, remedy) in rulesets() {
                let done = Command::new("nft").arg(format!("flush ruleset; {ruleset}")).status().unwrap();
                assert!(done.success(), "{ruleset}");
                let advice = advice(&Netlink::netfilter().unwrap(), 4789).unwrap();
                assert_eq!(advice.len(), usize::from(!remedy.is_empty()), "{ruleset}: {advice:?}");
                assert!(advice.iter().all(|line| line.ends_with(remedy)), "{ruleset}: {advice:?}");
            }
        });
    }
}
