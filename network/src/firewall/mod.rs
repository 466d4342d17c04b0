//! Checks other firewalls of the host. A packet that one of them drops is lost, whatever tepui's own table accepts, so
//! they must let containers through.
use model::error_chain;
use rustix::io::Errno;

use crate::error::Error;
use crate::kernel::links::DEVICES;
use crate::kernel::netlink::{Netlink, attributes, filter_socket, find, text};
use crate::kernel::nftables::{self, GET_CHAIN, GET_RULE, Hook, INET, IPV4, IPV6, Transaction, Verdict};

mod input;

/// A chain of another program that drops or rejects all packets that no rule accepts.
#[derive(Debug, PartialEq, Eq)]
struct Chain {
    family: u8,
    table: String,
    name: String,
}

impl Chain {
    /// Family, table and name, as commands of `nft` expect them.
    fn place(&self) -> String {
        let family = match self.family {
            INET => "inet",
            IPV6 => "ip6",
            _ => "ip",
        };
        format!("{family} {} {}", self.table, self.name)
    }

    /// Whether this is a chain of `iptables`, which Docker and ufw set to drop everything.
    fn is_of_iptables(&self) -> bool {
        self.family != INET && self.table == "filter" && ["INPUT", "FORWARD"].contains(&self.name.as_str())
    }

    /// firewalld restores its rules at each reload, and newer versions don't let other programs change them.
    fn is_of_firewalld(&self) -> bool {
        self.table == "firewalld"
    }
}

/// Finds firewalls of this host that are in the way of containers, or of packets between agents to this port. Changes
/// nothing, and leaves out what the agent changes itself ([`let_through`]).
/// Returns instructions for the operator, one line each.
pub(crate) fn advice(vxlan_port: u16) -> Vec<String> {
    let found = filter_socket().and_then(|filter| {
        all_advice(&filter, Some(vxlan_port), |_| true)
            .map_err(Error::of("inspect other firewalls of this host"))
    });
    // Reading them takes privileges that an agent needs only for containers with networks.
    found
        .inspect_err(|error| tracing::debug!("can't read the host's firewalls: {}", error_chain(error)))
        .unwrap_or_default()
}

/// Adds rules that accept the containers' packets, where other programs may add rules. Returns instructions for the
/// operator about the remaining firewalls, one line each, also about packets of other agents to `vxlan_port`.
pub(crate) fn let_through(filter: &Netlink, vxlan_port: Option<u16>) -> Result<Vec<String>, Errno> {
    all_advice(filter, vxlan_port, |chain| accept(filter, chain).is_ok())
}

/// Instructions about firewalls that drop packets. `opens` returns whether the agent opens a chain of `iptables` itself.
fn all_advice(
    filter: &Netlink,
    vxlan_port: Option<u16>,
    opens: impl Fn(&Chain) -> bool,
) -> Result<Vec<String>, Errno> {
    let mut advice = Vec::new();
    for chain in closed(filter, Hook::Forward)? {
        if chain.is_of_firewalld()
            || mentions_containers(filter, chain.family, &chain.table, Some(&chain.name))?
            || chain.is_of_iptables() && opens(&chain)
        {
            continue;
        }
        let place = chain.place();
        advice.push(format!(
            "a firewall on this host drops the packets of containers: its chain '{place}' drops by \
             default. To let them pass, run: nft insert rule {place} iifname '{DEVICES}*' accept; nft \
             insert rule {place} oifname '{DEVICES}*' accept"
        ));
    }
    if nftables::has_table(filter, INET, "firewalld")?
        && !mentions_containers(filter, INET, "firewalld", None)?
    {
        advice.push(format!(
            "firewalld on this host rejects outgoing container traffic. To let it pass, run: firewall-cmd \
             --permanent --zone=trusted --add-interface={DEVICES}+; firewall-cmd --reload"
        ));
    }
    if let Some(port) = vxlan_port {
        advice.extend(input::advice(filter, port)?);
    }
    Ok(advice)
}

/// All chains of this hook that accept only what their rules name.
fn closed(filter: &Netlink, hook: Hook) -> Result<Vec<Chain>, Errno> {
    const DROP: [u8; 4] = [0; 4];
    let chains = filter.dump(
        GET_CHAIN,
        &[0; 4],
        |_| (),
        |message| {
            let attributes = message.get(4..)?;
            let is_at_hook = find(find(attributes, 4)?, 1)? == (hook as u32).to_be_bytes();
            let family = message[0];
            let chain = || Chain {
                family,
                table: find(attributes, 1).map(text).unwrap_or_default(),
                name: find(attributes, 3).map(text).unwrap_or_default(),
            };
            (is_at_hook && [INET, IPV4, IPV6].contains(&family))
                .then(|| (chain(), find(attributes, 5) == Some(&DROP[..])))
        },
    )?;
    let mut closed = Vec::new();
    for (chain, drops_by_default) in chains {
        if drops_by_default || ends_with_drop(filter, &chain)? {
            closed.push(chain);
        }
    }
    Ok(closed)
}

/// Whether the last rule of a chain drops or rejects everything, as in the default rules of some distributions.
fn ends_with_drop(filter: &Netlink, chain: &Chain) -> Result<bool, Errno> {
    let rules = filter.dump(
        GET_RULE,
        &[chain.family, 0, 0, 0],
        |to| _ = to.text(1, &chain.table).text(2, &chain.name),
        |rule| Some(drops_all(rule)),
    )?;
    Ok(rules.last() == Some(&true))
}

fn drops_all(rule: &[u8]) -> bool {
    let mut drops = false;
    for (name, data) in expressions(rule) {
        match name.as_str() {
            "counter" | "log" => {}
            "reject" => drops = true,
            "immediate" => {
                let verdict = find(data, 2).and_then(|data| find(find(data, 2)?, 1));
                // The verdict drop.
                drops = verdict == Some(&[0; 4][..]);
            }
            // An extension of `iptables`.
            "target" => drops = find(data, 1).map(text).as_deref() == Some("REJECT"),
            // A condition.
            _ => return false,
        }
    }
    drops
}

/// The expressions of a rule: their names and contents.
fn expressions(rule: &[u8]) -> impl Iterator<Item = (String, &[u8])> {
    let list = rule.get(4..).and_then(|rule| find(rule, 4)).unwrap_or_default();
    attributes(list).filter_map(|(_, expression)| {
        Some((text(find(expression, 1)?), find(expression, 2).unwrap_or_default()))
    })
}

/// Whether rules mention the containers' interfaces: then an operator has configured them already.
fn mentions_containers(
    filter: &Netlink,
    family: u8,
    table: &str,
    chain: Option<&str>,
) -> Result<bool, Errno> {
    let rules = filter.dump(
        GET_RULE,
        &[family, 0, 0, 0],
        |to| {
            to.text(1, table);
            if let Some(chain) = chain {
                to.text(2, chain);
            }
        },
        |rule| rule.windows(DEVICES.len()).any(|part| part == DEVICES.as_bytes()).then_some(()),
    )?;
    Ok(!rules.is_empty())
}

/// Adds the same rules as `iptables -I FORWARD -i tepui+ -j ACCEPT` and the same with `-o`.
fn accept(filter: &Netlink, chain: &Chain) -> Result<(), Errno> {
    let mut all = Transaction::new(chain.family, &chain.table);
    all.first_rule(&chain.name, |rule| rule.sent_to_container().count().end(Verdict::Accept));
    all.first_rule(&chain.name, |rule| rule.sent_by_container().count().end(Verdict::Accept));
    all.commit(filter)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::on_another_host;

    #[test]
    #[ignore = "needs root"]
    fn chains_that_drop_packets_get_an_exception_or_a_warning() {
        on_another_host(|| {
            let filter = Netlink::netfilter().unwrap();
            let nothing: Vec<String> = Vec::new();
            assert_eq!(let_through(&filter, None).unwrap(), nothing);
            // Chains as iptables creates them, and as an operator may.
            for (family, table, chain) in
                [(IPV4, "filter", "FORWARD"), (IPV6, "filter", "FORWARD"), (INET, "mine", "fw")]
            {
                let mut all = Transaction::new(family, table);
                all.create_table();
                all.base_chain(chain, "filter", Hook::Forward, 0);
                all.drop_by_default(chain);
                all.commit(&filter).unwrap();
            }
            for _ in 0..2 {
                let advice = let_through(&filter, None).unwrap();
                assert_eq!(advice.len(), 1, "{advice:?}");
                assert!(advice[0].contains("nft insert rule inet mine fw iifname"), "{advice:?}");
            }
            for (family, table, chain, is_open) in [
                (IPV4, "filter", "FORWARD", true),
                (IPV6, "filter", "FORWARD", true),
                (INET, "mine", "fw", false),
            ] {
                assert_eq!(mentions_containers(&filter, family, table, Some(chain)), Ok(is_open), "{table}");
            }
        });
    }

    #[test]
    #[ignore = "needs root"]
    fn final_drop_rule_marks_a_chain_as_blocking() {
        on_another_host(|| {
            let filter = Netlink::netfilter().unwrap();
            let mut all = Transaction::new(IPV4, "filter");
            all.create_table();
            all.base_chain("FORWARD", "filter", Hook::Forward, 0);
            all.rule("FORWARD", |rule| rule.established().end(Verdict::Accept));
            all.commit(&filter).unwrap();
            assert_eq!(closed(&filter, Hook::Forward), Ok(Vec::new()));
            let mut all = Transaction::new(IPV4, "filter");
            all.rule("FORWARD", |rule| rule.count().end(Verdict::Drop));
            all.commit(&filter).unwrap();
            assert_eq!(closed(&filter, Hook::Forward).unwrap()[0].place(), "ip filter FORWARD");
            assert_eq!(closed(&filter, Hook::Input), Ok(Vec::new()));
            assert!(advice(4789).is_empty(), "the agent opens it");
            let has_exception = || mentions_containers(&filter, IPV4, "filter", Some("FORWARD")).unwrap();
            assert!(!has_exception(), "advice changes nothing");
            assert!(let_through(&filter, None).unwrap().is_empty() && has_exception());
        });
    }
}
