//! The rules that give a public client its own address back, or else a [`StandIn`], when the ingress or a relay passes
//! its connection on.
//!
//! ```text
//! chain passed-on     a priority of 1.0.0.0 or more goto own-address; a host's or a private sender goto stand-in
//! chain own-address   snat to the priority
//! chain stand-in      snat to the address that the TTL asks for
//! ```
//!
//! An ingress on this host puts the client's address into the priority of its socket, which takes CAP_NET_ADMIN.

use model::networks::Subnet;
use model::networks::clients::{StandIn, private_ranges};
use rustix::io::Errno;

use crate::kernel::netlink::Netlink;
use crate::kernel::nftables::{Hook, INET, Transaction, Verdict};
use crate::kernel::routes;

/// Before the masquerading of mapped ports.
const PRIORITY: i32 = 95;
/// The bits of an address's first byte. Ordinary priorities have none of them.
const FIRST_BYTE: u32 = 0xff00_0000;

/// Adds the chains to a table that has the sets `hosts` and `direct`.
pub(super) fn translate(transaction: &mut Transaction<'_>) {
    // `snat to meta priority` would do, but `nft` can't load a saved ruleset that has it.
    transaction.chain("own-address");
    transaction.rule("own-address", |rule| rule.clear_sender());
    for bit in (0..u32::BITS).map(|shift| 1 << shift) {
        transaction.rule("own-address", |rule| rule.has_priority_bits(bit).set_sender_bits(bit));
    }
    transaction.rule("own-address", |rule| rule.keep_written_sender());

    transaction.chain("stand-in");
    for stand_in in [StandIn::CONNECTIONS, StandIn::REQUESTS] {
        transaction
            .rule("stand-in", |rule| rule.has_ttl(stand_in.arriving_ttls()).send_from(stand_in.address));
    }

    // A public client that connects directly must not be able to hide its address.
    transaction.chain("passed-on");
    transaction
        .rule("passed-on", |rule| rule.has_priority_bits(FIRST_BYTE).end(Verdict::Goto("own-address")));
    transaction.rule("passed-on", |rule| rule.sent_by_any("hosts").end(Verdict::Goto("stand-in")));
    for range in private_ranges() {
        transaction
            .rule("passed-on", |rule| rule.ipv4_sender(INET).in_range(range).end(Verdict::Goto("stand-in")));
    }

    let ttls = (StandIn::CONNECTIONS.arriving_ttls().0, StandIn::REQUESTS.arriving_ttls().1);
    let passed_on = Verdict::Goto("passed-on");
    transaction.base_chain("leaving", "nat", Hook::Postrouting, PRIORITY);
    transaction.rule("leaving", |rule| rule.has_ttl(ttls).translated().end(passed_on));
    transaction
        .rule("leaving", |rule| rule.has_ttl(ttls).sent_by("lo").sent_to_any_port("direct").end(passed_on));
    transaction.base_chain("entering", "nat", Hook::Input, PRIORITY);
    transaction.rule("entering", |rule| rule.has_ttl(ttls).sent_to_any_port("direct").end(passed_on));
}

/// Lets tasks in the host's network reply to the stand-ins, also without a default route. Like packets to a VIP, the
/// replies get another receiver before they leave.
pub(super) fn add_route() -> Result<(), Errno> {
    let socket = Netlink::route()?;
    if routes::has_default(&routes::all(&socket)?) {
        return Ok(());
    }
    routes::add_vip_route(&socket, Subnet::around(StandIn::CONNECTIONS.address, 24), None)
}
