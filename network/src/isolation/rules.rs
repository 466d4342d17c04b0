//! The nftables tables of network isolation. Each function creates its table if `before` is none, and else changes only
//! the elements of its sets.
use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use model::networks::Subnet;
use rustix::io::Errno;

use super::table::{IsolatedTeam, IsolationRules};
use crate::kernel::links::{GATEWAY_MAC, device_name};
use crate::kernel::netlink::Netlink;
use crate::kernel::nftables::{BRIDGE, Hook, INET, IPV4, Part, SERVICE, Transaction, Verdict, service_key};

/// After connection tracking, and before the DNAT of VIPs and mapped ports.
const PRIORITY: i32 = -150;
const ETHERTYPE_IPV4: u16 = 0x0800;
const ETHERTYPE_ARP: u16 = 0x0806;

/// Writes the table for packets that the namespace routes or receives.
pub(super) fn write_routed(
    filter: &Netlink,
    table: &str,
    subnet: Option<Subnet>,
    before: Option<&IsolationRules>,
    after: &IsolationRules,
) -> Result<(), Errno> {
    let mut transaction = Transaction::new(INET, table);
    match before {
        None => create_routed(&mut transaction, subnet, after),
        // Adding the existing chain again keeps the transaction non-empty: older kernels don't answer an empty one.
        Some(_) => transaction.chain("refuse"),
    }

    let no_rules = IsolationRules::default();
    let before = before.unwrap_or(&no_rules);
    let address_key = |address: Ipv4Addr| address.octets();
    transaction.update_set("hosts", &before.hosts, &after.hosts, address_key);
    transaction.update_set("open", &before.open, &after.open, service_key);
    transaction.update_set("interfaces", &containers(before), &containers(after), interface_key);

    // A team's sets are named by its position. In a new table, each team is compared with an empty one.
    let new_team = IsolatedTeam::default();
    let old_teams = before.teams.values().chain(std::iter::repeat(&new_team));
    for (number, (new, old)) in after.teams.values().zip(old_teams).enumerate() {
        transaction.update_set(
            &format!("containers-{number}"),
            &old.containers,
            &new.containers,
            address_key,
        );
        transaction.update_set(&format!("open-{number}"), &old.open, &new.open, service_key);
    }
    transaction.commit(filter)
}

/// Creates the chains and empty sets. `egress` sends a team's packets to `team-N`, which accepts open ports and passes
/// the rest to `outside` (all but the cluster is allowed) or to `refuse`.
fn create_routed(transaction: &mut Transaction<'_>, subnet: Option<Subnet>, rules: &IsolationRules) {
    transaction.create_table();
    transaction.set("hosts", &[Part::Ipv4Address], &[]);
    transaction.set("open", &SERVICE, &[]);
    transaction.set("interfaces", &[Part::InterfaceName], &[]);

    transaction.chain("refuse");
    // A reply that connection tracking finds invalid gets here, too. A reset would abort its connection.
    transaction.rule("refuse", |rule| rule.begins_connection().reset());
    transaction.rule("refuse", |rule| rule.begins_connection().prohibit());
    transaction.rule("refuse", |rule| rule.end(Verdict::Drop));

    transaction.chain("outside");
    transaction.rule("outside", |rule| rule.sent_to_host().end(Verdict::Goto("refuse")));
    transaction.rule("outside", |rule| rule.sent_to_any("hosts").end(Verdict::Goto("refuse")));
    for range in &rules.ranges {
        transaction
            .rule("outside", |rule| rule.family(IPV4).sent_to_range(*range).end(Verdict::Goto("refuse")));
    }
    transaction.rule("outside", |rule| rule.end(Verdict::Accept));

    transaction.base_chain("egress", "filter", Hook::Prerouting, PRIORITY);
    transaction.rule("egress", |rule| rule.replies().end(Verdict::Accept));
    for (number, team) in rules.teams.values().enumerate() {
        let chain = format!("team-{number}");
        let containers = format!("containers-{number}");
        let open = format!("open-{number}");
        transaction.set(&containers, &[Part::Ipv4Address], &[]);
        transaction.set(&open, &SERVICE, &[]);

        transaction.chain(&chain);
        // A source route would replace the destination after this check.
        transaction.rule(&chain, |rule| rule.has_ip_options().end(Verdict::Drop));
        if let Some(subnet) = subnet {
            transaction.rule(&chain, |rule| rule.family(IPV4).sent_to_range(subnet).end(Verdict::Accept));
        }
        for set in ["open", &open] {
            transaction.rule(&chain, |rule| rule.family(IPV4).sent_to_service(set).end(Verdict::Accept));
        }
        let next_chain = if team.reaches_outside { "outside" } else { "refuse" };
        transaction.rule(&chain, |rule| rule.end(Verdict::Goto(next_chain)));
        transaction.rule("egress", |rule| {
            rule.sent_by_container().sent_by_any(&containers).end(Verdict::Goto(&chain));
        });
    }

    // IPv6 in the bridge network.
    transaction.rule("egress", |rule| rule.received_by_any("interfaces").end(Verdict::Goto("refuse")));
}

/// Writes the table for the bridge of an overlay network. The routed table knows containers only by their addresses,
/// which this one verifies.
pub(super) fn write_switched(
    filter: &Netlink,
    table: &str,
    subnet: Subnet,
    before: Option<&IsolationRules>,
    after: &IsolationRules,
) -> Result<(), Errno> {
    let old = before.map(containers).unwrap_or_default();
    let new = containers(after);
    if old == new {
        return Ok(());
    }
    let mut transaction = Transaction::new(BRIDGE, table);
    if before.is_none() {
        create_switched(&mut transaction, subnet);
    }
    transaction.update_set("interfaces", &old, &new, interface_key);
    transaction.update_set("senders", &old, &new, |address| {
        [&interface_key(address)[..], &address.octets()].concat()
    });
    transaction.commit(filter)
}

/// Creates the chains and empty sets. An isolated interface may send only ARP, and IPv4 from its own address.
fn create_switched(transaction: &mut Transaction<'_>, subnet: Subnet) {
    transaction.create_table();
    transaction.set("interfaces", &[Part::InterfaceName], &[]);
    transaction.set("senders", &[Part::InterfaceName, Part::Ipv4Address], &[]);

    // Another host would route a frame that is addressed to a device of its bridge, and it has no rules for this sender.
    transaction.chain("verified");
    transaction.rule("verified", |rule| rule.sent_to_mac(GATEWAY_MAC).end(Verdict::Accept));
    transaction
        .rule("verified", |rule| rule.carries(ETHERTYPE_IPV4).sent_to_range(subnet).end(Verdict::Accept));
    transaction.rule("verified", |rule| rule.sent_to_mac_group().end(Verdict::Accept));
    transaction.rule("verified", |rule| rule.end(Verdict::Drop));

    transaction.chain("isolated");
    transaction.rule("isolated", |rule| rule.carries(ETHERTYPE_ARP).end(Verdict::Accept));
    transaction.rule("isolated", |rule| {
        rule.carries(ETHERTYPE_IPV4).has_interface_and_sender("senders").end(Verdict::Goto("verified"));
    });
    transaction.rule("isolated", |rule| rule.end(Verdict::Drop));

    transaction.base_chain("ports", "filter", Hook::Prerouting, PRIORITY);
    transaction.rule("ports", |rule| rule.received_by_any("interfaces").end(Verdict::Goto("isolated")));
}

fn containers(rules: &IsolationRules) -> BTreeSet<Ipv4Addr> {
    rules.teams.values().flat_map(|team| &team.containers).copied().collect()
}

/// The name of the outer end of a container's interface, padded to `IFNAMSIZ`.
pub(crate) fn interface_key(container: Ipv4Addr) -> Vec<u8> {
    let mut name = device_name(container).into_bytes();
    name.resize(16, 0);
    name
}
