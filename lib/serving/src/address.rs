//! The address and host name of a server: reads their flags, and finds those at which other hosts reach this one.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _, UdpSocket};
use std::path::Path;
use std::time::Duration;

use model::flags::{BadFlag, Setting};

/// Timeout for the DNS lookup that confirms a name.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// Where a master or an agent listens, and what it advertises.
#[derive(Clone, Debug)]
pub struct ListenAddress {
    pub ip: IpAddr,
    /// 0 takes any free port.
    pub port: u16,
    /// Address to advertise, if not the one listened on.
    pub advertise_ip: Option<IpAddr>,
    /// Port to advertise, if not the one listened on.
    pub advertise_port: Option<u16>,
    /// Host name to advertise.
    pub hostname: Option<String>,
    /// Whether to look up a host name if none is given.
    pub hostname_lookup: bool,
}

impl ListenAddress {
    /// The advertised address, which defaults to the one listened on.
    pub fn endpoint(&self) -> SocketAddr {
        SocketAddr::new(self.advertise_ip.unwrap_or(self.ip), self.advertise_port.unwrap_or(self.port))
    }
}

/// Reads `--ip`, the address to listen on. Other hosts may reach it only if all clients must authenticate (`is_guarded`)
/// or with `--insecure`. `risk` completes the error message: what others could do.
pub fn listen_ip(
    flag: &Setting<IpAddr>,
    insecure: &Setting<bool>,
    is_guarded: bool,
    risk: &str,
) -> Result<IpAddr, BadFlag> {
    let ip = flag.get()?;
    if ip.is_loopback() || insecure.get()? || is_guarded {
        return Ok(ip);
    }
    Err(flag.invalid(format!(
        "anyone who can reach this address could {risk}; turn authentication on (docs/mesos/security.md says how), listen on \
         127.0.0.1, or give --insecure as well if only trusted hosts reach it"
    )))
}

/// Reads `--hostname`. `example` is for the error message.
pub fn hostname_flag(flag: &Setting<Option<String>>, example: &str) -> Result<Option<String>, BadFlag> {
    let Some(name) = flag.text() else { return Ok(None) };
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_' | ':');
    if name.is_empty() || name.len() > 253 || !name.chars().all(is_allowed) {
        return Err(flag.invalid(format!("expected a host name such as {example}")));
    }
    Ok(Some(name.to_owned()))
}

/// The address to advertise for a bound address. If all addresses are bound, it is the source address of this host's
/// own connections to others.
pub fn advertised_ip(bound: IpAddr) -> IpAddr {
    if !bound.is_unspecified() {
        return bound;
    }
    // Ask the kernel for the route to an address reserved for documentation, which normally is the default route.
    match bound {
        IpAddr::V4(_) => {
            let source = source_for(Ipv4Addr::new(192, 0, 2, 1).into()).or_else(|| {
                // Without a default route, an address in a directly connected network may still work.
                networks()
                    .into_iter()
                    .filter_map(|network| source_for(network.into()))
                    .find(|ip| !ip.is_loopback())
            });
            source.unwrap_or(Ipv4Addr::LOCALHOST.into())
        }
        IpAddr::V6(_) => source_for(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1).into())
            .unwrap_or(Ipv6Addr::LOCALHOST.into()),
    }
}

/// The source address of this host's connections to `other`.
pub fn source_for(other: IpAddr) -> Option<IpAddr> {
    let unspecified: IpAddr = match other {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((unspecified, 0)).ok()?;
    // Connecting a UDP socket sends nothing.
    socket.connect((other, 9)).ok()?;
    socket.local_addr().ok().map(|address| address.ip()).filter(|ip| !ip.is_unspecified())
}

/// Whether an address is this host's own.
pub fn is_own(ip: IpAddr) -> bool {
    // A connection to one of the host's own addresses has that address as its source.
    ip.is_loopback() || source_for(ip) == Some(ip)
}

/// The IPv4 addresses of this host, without loopback addresses.
pub fn own_addresses() -> BTreeSet<Ipv4Addr> {
    local_addresses(&std::fs::read_to_string("/proc/thread-self/net/fib_trie").unwrap_or_default())
}

/// Parses the kernel's table `fib_trie`.
fn local_addresses(routes: &str) -> BTreeSet<Ipv4Addr> {
    let mut addresses = BTreeSet::new();
    // A line with an address is followed by one for each of its routes.
    let mut address: Option<Ipv4Addr> = None;
    for line in routes.lines().map(str::trim) {
        match line.strip_prefix("|-- ") {
            Some(text) => address = text.parse().ok(),
            None if line == "/32 host LOCAL" => {
                addresses.extend(address.filter(|address| !address.is_loopback()));
            }
            None => {}
        }
    }
    addresses
}

/// An address in each network of this host. Networks of bridges come last: they belong to containers on this host, and
/// many hosts have the same ones.
fn networks() -> Vec<Ipv4Addr> {
    let routes = std::fs::read_to_string("/proc/net/route").unwrap_or_default();
    let first_address = |line: &str| {
        // The kernel prints the address as a number in the host's byte order.
        let network = u32::from_str_radix(line.split_whitespace().nth(1)?, 16).ok()?;
        Some(Ipv4Addr::from_bits(u32::from_be_bytes(network.to_ne_bytes()).saturating_add(1)))
    };
    let is_bridge = |line: &&str| {
        let name = line.split_whitespace().next().unwrap_or_default();
        Path::new("/sys/class/net").join(name).join("bridge").exists()
    };
    let (bridges, others): (Vec<_>, Vec<_>) = routes.lines().skip(1).partition(is_bridge);
    others.into_iter().chain(bridges).filter_map(first_address).collect()
}

/// The name servers in a `resolv.conf` of this host. A link-local one names its interface: `fe80::1%eth0`.
pub fn name_servers(resolv_conf: &str) -> Vec<SocketAddr> {
    const DNS_PORT: u16 = 53;
    let server = |line: &str| {
        let mut words = line.split_whitespace();
        let text = words.next().filter(|word| *word == "nameserver").and(words.next())?;
        match text.split('%').next()?.parse::<IpAddr>() {
            // libc resolves the `%eth0` suffix to a scope id.
            Ok(_) => (text, DNS_PORT).to_socket_addrs().ok()?.next(),
            Err(_) => text.parse().ok(),
        }
    };
    resolv_conf.lines().filter_map(server).collect()
}

/// A host name that resolves to this address: this host's own, or `localhost`.
pub async fn name_of(ip: IpAddr) -> Option<String> {
    let name = if ip.is_loopback() {
        "localhost".to_owned()
    } else {
        tokio::fs::read_to_string("/proc/sys/kernel/hostname").await.ok()?.trim().to_owned()
    };
    let lookup = tokio::net::lookup_host((name.as_str(), 0));
    let resolves_to_ip =
        tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await.ok()?.ok()?.any(|address| address.ip() == ip);
    resolves_to_ip.then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn loopback_address_is_named_localhost() {
        assert_eq!(name_of(Ipv4Addr::LOCALHOST.into()).await.as_deref(), Some("localhost"));
        assert_eq!(advertised_ip(Ipv4Addr::LOCALHOST.into()), Ipv4Addr::LOCALHOST);
        assert!(!advertised_ip(Ipv4Addr::UNSPECIFIED.into()).is_unspecified());
    }

    #[test]
    fn local_addresses_are_recognized() {
        assert!(
            is_own(Ipv4Addr::new(127, 0, 0, 9).into()) && is_own(advertised_ip(Ipv4Addr::UNSPECIFIED.into()))
        );
        // A documentation address, which no host has.
        assert!(!is_own(Ipv4Addr::new(192, 0, 2, 1).into()));
    }

    #[test]
    fn name_servers_are_parsed_with_their_interfaces() {
        let text = "# nameserver 10.0.0.9\nsearch a.example\n nameserver\t10.0.0.1 \r\nnameserver fd00::1\nnameserver\n\
                    nameserver fe80::1%lo\nnameserver localhost";
        let servers: Vec<String> = name_servers(text).iter().map(ToString::to_string).collect();
        assert_eq!(servers, ["10.0.0.1:53", "[fd00::1]:53", "[fe80::1%1]:53"]);
    }

    #[test]
    fn own_addresses_are_read_from_the_routes() {
        let routes = "\
Main:
  +-- 0.0.0.0/0 3 0 5
     |-- 0.0.0.0
        /0 universe UNICAST
     |-- 10.0.0.0
        /24 link UNICAST
Local:
  +-- 0.0.0.0/0 3 0 5
     |-- 10.0.0.7
        /32 host LOCAL
     |-- 10.0.0.255
        /32 link BROADCAST
     |-- 127.0.0.1
        /32 host LOCAL
";
        assert_eq!(local_addresses(routes), [Ipv4Addr::new(10, 0, 0, 7)].into());
    }
}
