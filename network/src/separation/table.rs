//! The nftables tables that separate services, in the namespace of an overlay network, where no container can change them.
//!
//! ```text
//! bridge  chain ports     a separated port sends only from its own MAC address
//! bridge  chain peers     frames between a port and its denied tags are dropped
//! inet    chain forward   the gateway routes nothing for internal containers, and isn't a detour around `peers`
//! ```
use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::OnceLock;

use model::networks::Subnet;
use runtime::NetworkNamespace;
use rustix::io::Errno;

use super::{Mac, Separation, cut, tag_mask};
use crate::error::{Error, lacks_nftables};
use crate::isolation::interface_key;
use crate::kernel::netlink::Netlink;
use crate::kernel::nftables::{self, BRIDGE, Hook, INET, Part, Transaction, Verdict};

const TABLE: &str = "tepui-separation";
/// Before the forward chain of the network's main table.
const PRIORITY: i32 = -150;

/// A MAC address or a tag, at the port of a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct AtPort {
    mac: Mac,
    container: Ipv4Addr,
}

/// The elements of the sets, for the containers of one network that need rules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SeparationRules {
    containers: BTreeSet<Ipv4Addr>,
    senders: BTreeSet<AtPort>,
    denied: BTreeSet<AtPort>,
    separated: BTreeSet<Mac>,
    internal: BTreeSet<Mac>,
}

impl SeparationRules {
    /// Adds the rules of a container, if it needs any.
    pub(crate) fn add(&mut self, subnet: Subnet, container: Ipv4Addr, separation: &Separation) {
        if !separation.needs_rules() {
            return;
        }
        let mac = separation.mac(subnet, container);
        self.containers.insert(container);
        self.senders.insert(AtPort { mac, container });
        self.denied.extend(separation.denied.iter().map(|tag| AtPort { mac: cut(*tag, subnet), container }));
        self.separated.insert(mac);
        if separation.networks.is_internal() {
            self.internal.insert(mac);
        }
    }
}

/// The separation rules in one namespace. They stay in force without the agent.
#[derive(Debug, Default)]
pub(crate) struct SeparationTable {
    /// What the kernel has; unknown after a restart or an error.
    written: Option<Written>,
}

#[derive(Debug)]
struct Written {
    rules: SeparationRules,
    subnet: Subnet,
}

impl SeparationTable {
    /// Writes what has changed, or what another program has removed. `open_socket` works in the namespace. Does nothing
    /// if the kernel [lacks support](is_supported), which the caller has to report.
    pub(crate) fn write(
        &mut self,
        open_socket: impl FnOnce() -> Result<Netlink, Error>,
        subnet: Subnet,
        rules: SeparationRules,
    ) -> Result<(), Error> {
        let is_absent = self.written.as_ref().is_some_and(|before| before.rules.containers.is_empty());
        let is_needed = !rules.containers.is_empty();
        if (is_absent && !is_needed) || (is_needed && !is_supported()) {
            return Ok(());
        }
        let before = self.written.take().filter(|before| before.subnet == subnet).map(|before| before.rules);
        change(&open_socket()?, subnet, before.as_ref(), &rules)
            .map_err(Error::of("write the rules that separate the networks of a stack"))?;
        self.written = Some(Written { rules, subnet });
        Ok(())
    }
}

/// Whether the kernel has what the rules need. The first call tries them in a new namespace.
pub(crate) fn is_supported() -> bool {
    static IS_SUPPORTED: OnceLock<bool> = OnceLock::new();
    *IS_SUPPORTED.get_or_init(|| {
        let write_empty_tables = || {
            let subnet = Subnet::around(Ipv4Addr::UNSPECIFIED, 24);
            write_tables(&Netlink::netfilter()?, subnet, None, &SeparationRules::default())
        };
        let tried =
            NetworkNamespace::create().ok().and_then(|namespace| namespace.run(write_empty_tables).ok());
        // Other errors prove nothing. If they last, they fail the start of containers that need rules.
        !matches!(tried, Some(Err(errno)) if lacks_nftables(errno))
    })
}

/// Brings the kernel's tables in line with `after`, or deletes them if no container needs them.
fn change(
    filter: &Netlink,
    subnet: Subnet,
    before: Option<&SeparationRules>,
    after: &SeparationRules,
) -> Result<(), Errno> {
    // The routed table is created first and deleted last, so the bridge family is used only where it has been needed.
    let has_routed = nftables::has_table(filter, INET, TABLE)?;
    if after.containers.is_empty() {
        if has_routed {
            nftables::delete_table(filter, BRIDGE, TABLE)?;
            nftables::delete_table(filter, INET, TABLE)?;
        }
        return Ok(());
    }
    if !has_routed || !nftables::has_table(filter, BRIDGE, TABLE)? {
        return write_tables(filter, subnet, None, after);
    }
    if before == Some(after) { Ok(()) } else { write_tables(filter, subnet, before, after) }
}

/// Creates the tables if `before` is none, and else changes only the elements of their sets.
fn write_tables(
    filter: &Netlink,
    subnet: Subnet,
    before: Option<&SeparationRules>,
    after: &SeparationRules,
) -> Result<(), Errno> {
    let mut routed = Transaction::new(INET, TABLE);
    let mut switched = Transaction::new(BRIDGE, TABLE);
    if before.is_none() {
        create_routed(&mut routed);
        create_switched(&mut switched, subnet);
    } else {
        // This keeps the transactions non-empty: older kernels don't answer an empty one.
        routed.add_table();
        switched.add_table();
    }

    let no_rules = SeparationRules::default();
    let before = before.unwrap_or(&no_rules);
    routed.update_set("containers", &before.containers, &after.containers, |address| address.octets());
    routed.update_set("separated", &before.separated, &after.separated, |mac| mac);
    routed.update_set("internal", &before.internal, &after.internal, |mac| mac);
    routed.commit(filter)?;

    switched.update_set("interfaces", &before.containers, &after.containers, interface_key);
    switched.update_set("senders", &before.senders, &after.senders, port_key);
    switched.update_set("denied", &before.denied, &after.denied, port_key);
    switched.commit(filter)
}

fn create_switched(transaction: &mut Transaction<'_>, subnet: Subnet) {
    transaction.create_table();
    transaction.set("interfaces", &[Part::InterfaceName], &[]);
    for set in ["senders", "denied"] {
        transaction.set(set, &[Part::MacAddress, Part::InterfaceName], &[]);
    }

    transaction.chain("verify");
    transaction.rule("verify", |rule| rule.source_mac().with_input_in("senders").end(Verdict::Accept));
    transaction.rule("verify", |rule| rule.end(Verdict::Drop));
    transaction.base_chain("ports", "filter", Hook::Prerouting, PRIORITY);
    transaction.rule("ports", |rule| rule.received_by_any("interfaces").end(Verdict::Goto("verify")));

    // The forward hook sees a broadcast once for each port.
    let mask = tag_mask(subnet);
    transaction.base_chain("peers", "filter", Hook::Forward, PRIORITY);
    transaction
        .rule("peers", |rule| rule.destination_mac().mask(&mask).with_input_in("denied").end(Verdict::Drop));
    transaction
        .rule("peers", |rule| rule.source_mac().mask(&mask).with_output_in("denied").end(Verdict::Drop));
}

/// Senders are known by their MAC address, which the bridge has verified. So a container may route for others.
fn create_routed(transaction: &mut Transaction<'_>) {
    transaction.create_table();
    transaction.set("containers", &[Part::Ipv4Address], &[]);
    for set in ["separated", "internal"] {
        transaction.set(set, &[Part::MacAddress], &[]);
    }

    transaction.chain("refuse");
    // A reply that connection tracking finds invalid gets here, too. A reset would abort its connection.
    transaction.rule("refuse", |rule| rule.begins_connection().reset());
    transaction.rule("refuse", |rule| rule.begins_connection().prohibit());
    transaction.rule("refuse", |rule| rule.end(Verdict::Drop));

    transaction.base_chain("forward", "filter", Hook::Forward, PRIORITY);
    transaction.rule("forward", |rule| rule.replies().end(Verdict::Accept));
    transaction.rule("forward", |rule| rule.source_mac().lookup("internal").end(Verdict::Goto("refuse")));
    // Mapped ports are open, as published ports are under Docker.
    transaction.rule("forward", |rule| rule.translated().end(Verdict::Accept));
    transaction.rule("forward", |rule| rule.sent_by_container().sent_to_any("containers").end(Verdict::Drop));
    transaction
        .rule("forward", |rule| rule.sent_to_container().source_mac().lookup("separated").end(Verdict::Drop));
}

/// A MAC address, padded to whole registers, and the name of a port.
fn port_key(element: AtPort) -> Vec<u8> {
    [&element.mac[..], &[0, 0], &interface_key(element.container)].concat()
}
