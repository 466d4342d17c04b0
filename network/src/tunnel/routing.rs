//! The policy routing that sends the traffic for peers into the tunnel.
//!
//! ```text
//! 2150  WireGuard's mark, exempt ports        goto 2154
//! 2151  probes                                lookup 215     PEER dev wg-tepui
//! 2152  once routed, everything               lookup 215
//! 2153  once routed, TCP and UDP              lookup 216     unreachable PEER
//! 2154  nop
//! ```
//!
//! Table 216 counts only if the device is gone. Its rules name protocols, since the kernel also looks up the sender of an
//! ARP request, and would not answer an unreachable one.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use rustix::io::Errno;

use super::{BYPASS_MARK, Settings, connections};
use crate::error::Error;
use crate::kernel::netlink::{CREATE, Netlink, REPLACE, find, ignore, native};
use crate::kernel::nftables::IPV4;
use crate::kernel::routes::{DELETE_ROUTE, GET_ROUTE, NEW_ROUTE, SCOPE_LINK, UNICAST, UNREACHABLE};
use crate::ports::Protocol;

pub(super) const TUNNEL_TABLE: u8 = 215;
const REFUSAL_TABLE: u8 = 216;
/// systemd-networkd removes the rules and routes of any other protocol when it restarts.
const PROTOCOL: u8 = libc::RTPROT_KERNEL;

/// From `linux/fib_rules.h`.
pub(super) const FRA_DST: u16 = 1;
const FRA_IIFNAME: u16 = 3;
const FRA_GOTO: u16 = 4;
pub(super) const FRA_PRIORITY: u16 = 6;
pub(super) const FRA_FWMARK: u16 = 10;
const FRA_PROTOCOL: u16 = 21;
const FRA_IP_PROTO: u16 = 22;
const FRA_SPORT_RANGE: u16 = 23;
const FRA_DPORT_RANGE: u16 = 24;
pub(super) const FR_ACT_TO_TBL: u8 = 1;
const FR_ACT_GOTO: u8 = 2;
const FR_ACT_NOP: u8 = 3;

/// What a rule does. Rules are added in this order and removed in reverse, so an exemption never comes too late.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(super) enum Action {
    #[default]
    End,
    Bypass,
    Probe,
    Tunnel,
    Refuse,
}

impl Action {
    const ALL: [Action; 5] = [Action::End, Action::Bypass, Action::Probe, Action::Tunnel, Action::Refuse];

    pub(super) fn priority(self) -> u32 {
        match self {
            Action::Bypass => 2150,
            Action::Probe => 2151,
            Action::Tunnel => 2152,
            Action::Refuse => 2153,
            Action::End => 2154,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
struct Rule {
    action: Action,
    mark: Option<u32>,
    protocol: Option<Protocol>,
    /// Only for this host's own sockets.
    source_port: Option<u16>,
    port: Option<u16>,
    to: Option<Ipv4Addr>,
}

impl Rule {
    fn new(action: Action, protocol: Option<Protocol>) -> Rule {
        Rule { action, protocol, ..Rule::default() }
    }

    /// Parses a message, if it is one of these rules. Its attributes follow a `fib_rule_hdr` of 12 bytes.
    fn read(message: &[u8]) -> Option<Rule> {
        let attributes = message.get(12..)?;
        let priority = find(attributes, FRA_PRIORITY).and_then(native)?;
        if find(attributes, FRA_PROTOCOL)? != [PROTOCOL] {
            return None;
        }
        let port = |kind| find(attributes, kind)?.first_chunk().copied().map(u16::from_ne_bytes);
        Some(Rule {
            action: Action::ALL.into_iter().find(|action| action.priority() == priority)?,
            mark: find(attributes, FRA_FWMARK).and_then(native),
            protocol: find(attributes, FRA_IP_PROTO)
                .and_then(|number| Protocol::from_number(*number.first()?)),
            source_port: port(FRA_SPORT_RANGE),
            port: port(FRA_DPORT_RANGE),
            to: find(attributes, FRA_DST).and_then(ipv4),
        })
    }

    fn send(self, socket: &Netlink, kind: u16, flags: u16) -> Result<(), Errno> {
        let (action, table) = match self.action {
            Action::End => (FR_ACT_NOP, 0),
            Action::Bypass => (FR_ACT_GOTO, 0),
            Action::Probe | Action::Tunnel => (FR_ACT_TO_TBL, TUNNEL_TABLE),
            Action::Refuse => (FR_ACT_TO_TBL, REFUSAL_TABLE),
        };
        let header = [IPV4, if self.to.is_some() { 32 } else { 0 }, 0, 0, table, 0, 0, action, 0, 0, 0, 0];

        let range = |port: u16| [port.to_ne_bytes(); 2].concat();
        socket.request_one(kind, flags, &header, |rule| {
            rule.native(FRA_PRIORITY, self.action.priority()).bytes(FRA_PROTOCOL, &[PROTOCOL]);
            // Unlike a lookup in the main table, this keeps the operator's later rules in force.
            if self.action == Action::Bypass {
                rule.native(FRA_GOTO, Action::End.priority());
            }
            if self.source_port.is_some() || self.action == Action::Probe {
                rule.text(FRA_IIFNAME, "lo");
            }
            if let Some(mark) = self.mark {
                rule.native(FRA_FWMARK, mark);
            }
            if let Some(protocol) = self.protocol {
                rule.bytes(FRA_IP_PROTO, &[protocol.number()]);
            }
            if let Some(port) = self.source_port {
                rule.bytes(FRA_SPORT_RANGE, &range(port));
            }
            if let Some(port) = self.port {
                rule.bytes(FRA_DPORT_RANGE, &range(port));
            }
            if let Some(address) = self.to {
                rule.bytes(FRA_DST, &address.octets());
            }
        })?;
        Ok(())
    }
}

pub(super) fn ipv4(bytes: &[u8]) -> Option<Ipv4Addr> {
    bytes.first_chunk::<4>().copied().map(Ipv4Addr::from)
}

fn rules_for(settings: &Settings) -> BTreeSet<Rule> {
    let mut rules = BTreeSet::from([
        Rule::new(Action::End, None),
        Rule { mark: Some(BYPASS_MARK), ..Rule::new(Action::Bypass, None) },
        Rule { port: Some(settings.port), ..Rule::new(Action::Probe, Some(Protocol::Udp)) },
    ]);

    let exemption = Rule::new(Action::Bypass, Some(Protocol::Tcp));
    rules.extend(settings.exempt_ports.iter().map(|port| Rule { source_port: Some(*port), ..exemption }));
    let ports: BTreeSet<u16> = settings.peers.values().flat_map(|peer| &peer.exempt_ports).copied().collect();
    for port in ports {
        let rule = Rule { port: Some(port), ..exemption };
        // On another host, the same port may be an app's. Each packet passes all rules, so there are as few as possible.
        let owners = || settings.peers.iter().filter(|(_, peer)| peer.exempt_ports.contains(&port));
        if owners().count() == settings.peers.len() {
            rules.insert(rule);
        } else {
            rules.extend(owners().map(|(address, _)| Rule { to: Some(*address), ..rule }));
        }
    }

    if settings.routes_traffic {
        rules.insert(Rule::new(Action::Tunnel, None));
        rules
            .extend([Protocol::Tcp, Protocol::Udp].map(|protocol| Rule::new(Action::Refuse, Some(protocol))));
    }
    rules
}

pub(super) const DUMP_HEADER: [u8; 12] = [IPV4, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];

fn read_rules(socket: &Netlink) -> Result<BTreeSet<Rule>, Errno> {
    Ok(socket.dump(libc::RTM_GETRULE, &DUMP_HEADER, |_| (), Rule::read)?.into_iter().collect())
}

/// Whether this host sends its traffic for peers through the tunnel. Blocks.
pub(crate) fn carries_traffic() -> bool {
    let rules = Netlink::route().and_then(|socket| read_rules(&socket));
    rules.is_ok_and(|rules| rules.contains(&Rule::new(Action::Tunnel, None)))
}

fn write_rules(socket: &Netlink, present: &BTreeSet<Rule>, wanted: &BTreeSet<Rule>) -> Result<(), Errno> {
    wanted.difference(present).try_for_each(|rule| rule.send(socket, libc::RTM_NEWRULE, CREATE))?;
    let mut outdated = present.iter().rev().filter(|rule| !wanted.contains(rule));
    outdated.try_for_each(|rule| ignore(Errno::NOENT, rule.send(socket, libc::RTM_DELRULE, 0)))
}

/// The device of the routes in the tunnel's table, and their source address.
#[derive(Clone, Copy)]
struct Exit {
    device: u32,
    source: Ipv4Addr,
}

/// Gives a table one route for each peer. Without an `exit` these are unreachable.
fn write_routes(
    socket: &Netlink,
    table: u8,
    peers: &BTreeSet<Ipv4Addr>,
    exit: Option<Exit>,
) -> Result<(), Errno> {
    // An `rtmsg` has the table at byte 4, and the protocol at 5.
    let read = |message: &[u8]| {
        let address = ipv4(find(message.get(12..)?, libc::RTA_DST)?)?;
        (message[4..6] == [table, PROTOCOL]).then_some(address)
    };
    let present: BTreeSet<Ipv4Addr> =
        socket.dump(GET_ROUTE, &DUMP_HEADER, |_| (), read)?.into_iter().collect();

    let (scope, kind) = if table == TUNNEL_TABLE { (SCOPE_LINK, UNICAST) } else { (0, UNREACHABLE) };
    let header = [IPV4, 32, 0, 0, table, PROTOCOL, scope, kind, 0, 0, 0, 0];
    for peer in peers.difference(&present) {
        socket.request_one(NEW_ROUTE, CREATE | REPLACE, &header, |route| {
            route.bytes(libc::RTA_DST, &peer.octets());
            if let Some(exit) = exit {
                route.native(libc::RTA_OIF, exit.device).bytes(libc::RTA_PREFSRC, &exit.source.octets());
            }
        })?;
    }

    for peer in present.difference(peers) {
        let deleted = socket
            .request_one(DELETE_ROUTE, 0, &header, |route| _ = route.bytes(libc::RTA_DST, &peer.octets()));
        ignore(Errno::SRCH, deleted)?;
    }
    Ok(())
}

pub(super) fn maintain(socket: &Netlink, settings: &Settings, device: Option<u32>) -> Result<(), Error> {
    let failed = Error::of("change the host's routing rules");
    let peers: BTreeSet<Ipv4Addr> = settings.peers.keys().copied().collect();
    let present = read_rules(socket).map_err(&failed)?;
    let was_routed = present.contains(&Rule::new(Action::Tunnel, None));
    if was_routed != settings.routes_traffic
        && let Err(errno) = connections::pin_translations(&peers)
    {
        tracing::warn!("open connections of containers to other hosts may break: {errno}");
    }
    let mut routed = Ok(());
    if let Some(device) = device {
        routed = write_routes(socket, TUNNEL_TABLE, &peers, Some(Exit { device, source: settings.address }));
    }
    write_routes(socket, REFUSAL_TABLE, &peers, None).map_err(&failed)?;
    write_rules(socket, &present, &rules_for(settings)).and(routed).map_err(failed)
}

pub(super) fn remove(socket: &Netlink) -> Result<(), Error> {
    let remove = || {
        write_rules(socket, &read_rules(socket)?, &BTreeSet::new())?;
        write_routes(socket, TUNNEL_TABLE, &BTreeSet::new(), None)?;
        write_routes(socket, REFUSAL_TABLE, &BTreeSet::new(), None)
    };
    // A kernel without policy routing has nothing to remove.
    ignore(Errno::OPNOTSUPP, ignore(Errno::AFNOSUPPORT, remove()))
        .map_err(Error::of("remove the tunnel's routes"))
}
