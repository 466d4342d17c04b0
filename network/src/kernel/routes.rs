//! The host's routes: finds addresses that are free for containers, and the external interface.
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use model::networks::Subnet;
use rustix::io::Errno;

use super::links::{self, LOOPBACK, family, in_ipv6};
use super::netlink::{Batch, CREATE, EXCLUSIVE, Netlink, find, ignore, native};

pub(crate) const NEW_ROUTE: u16 = 24;
pub(crate) const DELETE_ROUTE: u16 = 25;
pub(crate) const GET_ROUTE: u16 = 26;
const IPV4: u8 = 2;
const IPV6: u8 = 10;
/// `RTN_UNREACHABLE`: packets to such addresses are rejected at once.
pub(crate) const UNREACHABLE: u8 = 7;
/// `RTN_UNICAST`
pub(crate) const UNICAST: u8 = 1;
/// `RT_SCOPE_LINK`: there is no gateway.
pub(crate) const SCOPE_LINK: u8 = 253;
/// `RT_TABLE_MAIN`
const MAIN: u8 = 254;
/// `RT_TABLE_LOCAL`: the host's own addresses and its broadcast addresses.
const LOCAL: u8 = 255;
/// Marks tepui's routes in `ip route`. No other program is known to use this number.
const PROTOCOL: u8 = 215;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Route {
    to: Subnet,
    table: u8,
    protocol: u8,
    /// Such as [`UNICAST`] or [`UNREACHABLE`].
    kind: u8,
    gateway: Option<Ipv4Addr>,
    /// The outgoing interface.
    device: Option<u32>,
    /// Metric: the route with the lowest one is used.
    priority: u32,
}

impl Route {
    /// Whether it leads to VIPs.
    pub(crate) fn is_for_vips(&self) -> bool {
        self.protocol == PROTOCOL && self.device == Some(LOOPBACK)
    }

    /// Its destination, if that is the host itself, the containers of one of its agents, or VIPs.
    pub(crate) fn ends_on_host(&self) -> Option<Subnet> {
        (self.table == LOCAL || self.protocol == PROTOCOL).then_some(self.to)
    }

    /// The range that it reserves for the containers of an agent.
    pub(crate) fn reserved(&self) -> Option<Subnet> {
        (self.protocol == PROTOCOL && !self.is_for_vips()).then_some(self.to)
    }
}

/// All IPv4 routes except those through the interfaces of containers.
pub(crate) fn all(socket: &Netlink) -> Result<Vec<Route>, Errno> {
    // A 12-byte `rtmsg` has the prefix length at byte 1, the table at 4, the protocol at 5 and the type at 7.
    // Attributes: 1 is `RTA_DST`, 4 `RTA_OIF`, 5 `RTA_GATEWAY`, 6 `RTA_PRIORITY`.
    let header = [IPV4, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    let mut routes = socket.dump(
        GET_ROUTE,
        &header,
        |_| (),
        |message| {
            let attributes = message.get(12..)?;
            let address = |kind| find(attributes, kind)?.first_chunk::<4>().copied().map(Ipv4Addr::from);
            Some(Route {
                to: Subnet::around(address(1).unwrap_or(Ipv4Addr::UNSPECIFIED), message[1]),
                table: message[4],
                protocol: message[5],
                kind: message[7],
                gateway: address(5),
                device: find(attributes, 4).and_then(native),
                priority: find(attributes, 6).and_then(native).unwrap_or(0),
            })
        },
    )?;

    let container_routes = routes.iter().filter(|route| route.protocol == PROTOCOL && !route.is_for_vips());
    let container_devices: BTreeSet<u32> = container_routes.filter_map(|route| route.device).collect();
    routes.retain(|route| route.device.is_none_or(|device| !container_devices.contains(&device)));
    Ok(routes)
}

/// Whether a part of a range is in use already. A route to more addresses than the whole range, such as that of a VPN
/// to all of 10.0.0.0/8, doesn't count: the kernel prefers the route with the longest prefix.
pub(crate) fn is_used(range: Subnet, part: Subnet, routes: &[Route]) -> bool {
    routes.iter().any(|route| {
        let is_relevant = route.to.prefix() >= range.prefix() || route.protocol == PROTOCOL;
        (is_relevant && route.to.overlaps(part))
            || route.gateway.is_some_and(|gateway| part.contains(gateway))
    })
}

/// The MTU of the external interface in bytes, if there is one. A VPN may take over the default route in a table of its
/// own, so the smallest MTU of all tables applies.
pub(crate) fn outside_mtu(socket: &Netlink, routes: &[Route]) -> Option<u32> {
    let tables: BTreeSet<u8> = routes.iter().map(|route| route.table).collect();
    let devices = tables.into_iter().filter_map(|table| {
        outgoing_defaults(routes)
            .filter(|route| route.table == table)
            .min_by_key(|route| route.priority)?
            .device
    });
    devices.filter_map(|device| links::mtu(socket, device)).min()
}

/// The interface of the default route, preferably of that in the main table.
pub(crate) fn outside_device(routes: &[Route]) -> Option<u32> {
    outgoing_defaults(routes).min_by_key(|route| (route.table != MAIN, route.priority))?.device
}

/// The default routes by which packets leave the host, unlike the `local default` route of a transparent proxy.
fn outgoing_defaults(routes: &[Route]) -> impl Iterator<Item = &Route> {
    routes.iter().filter(|route| {
        route.kind == UNICAST
            && route.to.prefix() == 0
            && route.device.is_some_and(|device| device != LOOPBACK)
    })
}

/// Whether any table has a default route. OpenVPN divides its own into two halves.
pub(crate) fn has_default(routes: &[Route]) -> bool {
    routes.iter().any(|route| route.kind == UNICAST && route.to.prefix() <= 1)
}

/// Adds a route to one address on the interface, or the default route through a gateway.
pub(crate) fn add(batch: &mut Batch, index: u32, to: Option<IpAddr>, gateway: Option<IpAddr>) {
    let (family, length) = to.or(gateway).map(family).unwrap_or_default();
    let scope = if gateway.is_some() { 0 } else { SCOPE_LINK };
    // `rtmsg`: family, destination and source prefix lengths, TOS, table, protocol, scope, type, flags.
    let header =
        [family, if to.is_some() { length } else { 0 }, 0, 0, MAIN, PROTOCOL, scope, UNICAST, 0, 0, 0, 0];
    // Attributes: 1 is `RTA_DST`, 5 `RTA_GATEWAY`, 4 `RTA_OIF`.
    batch.add(NEW_ROUTE, CREATE | EXCLUSIVE, &header, |route| {
        if let Some(to) = to {
            route.address(1, to);
        }
        if let Some(gateway) = gateway {
            route.address(5, gateway);
        }
        route.native(4, index);
    });
}

/// Reserves a range by a route that rejects packets. Other agents see the route, and packets to former containers don't
/// leave the host.
///
/// # Errors
/// `EXIST` when the range is reserved already, by this agent or another one.
pub(crate) fn reserve(socket: &Netlink, range: Subnet, ipv6: bool) -> Result<(), Errno> {
    change(socket, NEW_ROUTE, CREATE | EXCLUSIVE, range, ipv6)
}

/// Whether the host or its network uses a part of a range for anything else than VIPs.
pub(crate) fn is_used_elsewhere(socket: &Netlink, range: Subnet) -> Result<bool, Errno> {
    let mut routes = all(socket)?;
    routes.retain(|route| !route.is_for_vips());
    Ok(is_used(range, range, &routes))
}

/// Lets programs of this host send to VIPs, which otherwise may have no route. The packets get another
/// receiver before they leave. `source` is their sender; by default the kernel chooses one. All agents of a host share
/// the route.
pub(crate) fn add_vip_route(socket: &Netlink, range: Subnet, source: Option<Ipv4Addr>) -> Result<(), Errno> {
    ignore(Errno::EXIST, change_vip_route(socket, NEW_ROUTE, CREATE | EXCLUSIVE, range, source))
}

/// Removes all routes to VIPs.
pub(crate) fn remove_vip_routes(socket: &Netlink) -> Result<(), Errno> {
    for route in all(socket)?.iter().filter(|route| route.is_for_vips()) {
        // Another agent may have removed it.
        ignore(Errno::SRCH, change_vip_route(socket, DELETE_ROUTE, 0, route.to, None))?;
    }
    Ok(())
}

/// Adds or deletes the route of a VIP range to the loopback interface, depending on the message type `kind`.
fn change_vip_route(
    socket: &Netlink,
    kind: u16,
    flags: u16,
    range: Subnet,
    source: Option<Ipv4Addr>,
) -> Result<(), Errno> {
    let header = [IPV4, range.prefix(), 0, 0, MAIN, PROTOCOL, SCOPE_LINK, UNICAST, 0, 0, 0, 0];
    // Attributes: 1 is `RTA_DST`, 4 `RTA_OIF`, 7 `RTA_PREFSRC`.
    socket.request_one(kind, flags, &header, |route| {
        route.address(1, range.network().into()).native(4, LOOPBACK);
        if let Some(source) = source {
            route.address(7, source.into());
        }
    })?;
    Ok(())
}

/// Removes the routes of all agents, except those that go with a container's interface.
pub(crate) fn remove_all(socket: &Netlink) -> Result<(), Errno> {
    for range in all(socket)?.iter().filter_map(Route::reserved) {
        // Without IPv6 this route doesn't exist.
        let _ = release(socket, range, true);
        release(socket, range, false)?;
    }
    remove_vip_routes(socket)
}

/// Releases a range.
pub(crate) fn release(socket: &Netlink, range: Subnet, ipv6: bool) -> Result<(), Errno> {
    ignore(Errno::SRCH, change(socket, DELETE_ROUTE, 0, range, ipv6))
}

/// Adds or deletes the `unreachable` route of a range. Its IPv6 form has the IPv4 range in the last 32 bits.
fn change(socket: &Netlink, kind: u16, flags: u16, range: Subnet, ipv6: bool) -> Result<(), Errno> {
    let first = range.network();
    let (family, length, to) = if ipv6 {
        (IPV6, 96 + range.prefix(), IpAddr::V6(in_ipv6(first)))
    } else {
        (IPV4, range.prefix(), IpAddr::V4(first))
    };
    // An `rtmsg` with scope 0 (universe). Attribute 1 is `RTA_DST`.
    let header = [family, length, 0, 0, MAIN, PROTOCOL, 0, UNREACHABLE, 0, 0, 0, 0];
    socket.request_one(kind, flags, &header, |route| _ = route.address(1, to)).map(drop)
}

#[cfg(test)]
mod tests {
    use rustix::net::netdevice::index_to_name;

    use super::*;
    use crate::testing::{on_another_host, shell};

    const DEVICES: &str = "for device in lan:1500 vpn:1420 san:9000; do
        name=${device%:*}
        ip link add name $name mtu ${device#*:} type veth peer name $name-peer
        ip link set dev $name up
        ip link set dev $name-peer up
    done";

    #[test]
    #[ignore = "needs root"]
    fn external_interface_is_found_among_the_routes_of_other_tables() {
        for (route, mtu) in [
            ("local default dev lo table 100", 1500),
            ("default dev lo table 100", 1500),
            ("blackhole default table 100", 1500),
            ("default dev san table 100", 1500),
            ("default dev vpn table 51820", 1420),
            ("default dev vpn metric 200", 1500),
        ] {
            on_another_host(|| {
                shell(&format!("{DEVICES}; ip route add default dev lan metric 100; ip route add {route}"));
                let socket = Netlink::route().unwrap();
                let routes = all(&socket).unwrap();

                assert_eq!(
                    index_to_name(&socket, outside_device(&routes).unwrap()).unwrap(),
                    "lan",
                    "{route}"
                );
                assert_eq!(outside_mtu(&socket, &routes), Some(mtu), "{route}");
            });
        }
    }

    #[test]
    #[ignore = "needs root"]
    fn only_a_route_that_forwards_packets_counts_as_a_default_route() {
        for (route, expected) in [
            ("10.0.0.0/8 dev lan", false),
            ("local default dev lo table 100", false),
            ("unreachable default", false),
            ("default dev lan", true),
            ("default nexthop dev lan nexthop dev san", true),
            ("default dev vpn table 51820", true),
            ("128.0.0.0/1 dev vpn", true),
        ] {
            on_another_host(|| {
                shell(&format!("{DEVICES}; ip route add {route}"));
                assert_eq!(has_default(&all(&Netlink::route().unwrap()).unwrap()), expected, "{route}");
            });
        }
    }
}
