//! The sockets for DNS queries. Several UDP sockets share an address, so that all processors can answer.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::thread::available_parallelism;
use std::{fs, io};

use rustix::net::sockopt::set_socket_reuseport;
use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, socket_with};
use tokio::net::{TcpListener, UdpSocket};

/// Attempts to find a port for `--port=0`: one that is free for TCP may be taken for UDP.
const MAX_TRIES: usize = 20;
/// Maximum UDP sockets per address.
const MAX_WORKERS: usize = 16;

#[derive(Debug)]
pub(super) struct Sockets {
    /// Bound address, with the actual port.
    pub address: SocketAddr,
    pub tcp: TcpListener,
    pub udp: Vec<UdpSocket>,
}

/// Binds UDP and TCP within a tokio runtime.
pub(super) fn open(address: SocketAddr, local_addresses: &[IpAddr]) -> io::Result<Sockets> {
    let mut tries = if address.port() == 0 { MAX_TRIES } else { 1 };
    loop {
        tries -= 1;
        // TCP is bound first and exclusively, which shows whether another process has the port. UDP sockets share
        // theirs.
        let tcp = serving::server::listen(address.ip(), address.port())?;
        let address = tcp.local_addr()?;
        match all_udp(address, local_addresses) {
            Ok(udp) => return Ok(Sockets { address, tcp, udp }),
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && tries > 0 => {}
            Err(error) => return Err(error),
        }
    }
}

fn all_udp(address: SocketAddr, local_addresses: &[IpAddr]) -> io::Result<Vec<UdpSocket>> {
    let workers = available_parallelism().map_or(1, usize::from).min(MAX_WORKERS);
    let mut sockets = (0..workers).map(|_| udp(address)).collect::<io::Result<Vec<_>>>()?;
    // Clients accept a response only from the address that they queried. A socket bound to all addresses responds from
    // the address that the kernel's route to the client has, which is another one for a container on this host. So each
    // address has its own socket.
    if address.ip().is_unspecified() {
        for ip in local_addresses.iter().filter(|ip| ip.is_ipv4() || address.is_ipv6()) {
            // An address that has been removed since is skipped.
            sockets.extend((0..workers).filter_map(|_| udp((*ip, address.port()).into()).ok()));
        }
    }
    Ok(sockets)
}

fn udp(address: SocketAddr) -> io::Result<UdpSocket> {
    let family = if address.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = socket_with(family, SocketType::DGRAM, flags, None)?;
    set_socket_reuseport(&socket, true)?;
    bind(&socket, &address)?;
    UdpSocket::from_std(socket.into())
}

/// The addresses of this host at which other hosts may reach it.
pub(super) fn own_addresses() -> Vec<IpAddr> {
    let ipv6 = global_ipv6_addresses(&fs::read_to_string("/proc/self/net/if_inet6").unwrap_or_default());
    serving::address::own_addresses().into_iter().map(IpAddr::V4).chain(ipv6).collect()
}

/// Parses the kernel's table `if_inet6`, with address, index, prefix length, scope, flags and device.
fn global_ipv6_addresses(table: &str) -> BTreeSet<IpAddr> {
    let global_address = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        // Scope 00 is global.
        let [address, _, _, "00", ..] = fields[..] else { return None };
        Some(IpAddr::V6(u128::from_str_radix(address, 16).ok()?.into()))
    };
    table.lines().filter_map(global_address).collect()
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn own_addresses_are_read() {
        let ipv6 = "\
fd000000000000000000000000000002 04 40 00 82     eth0
00000000000000000000000000000001 01 80 10 80       lo
fe8000000000000000fc00fffe000001 04 40 20 80     eth0
";
        assert_eq!(global_ipv6_addresses(ipv6), ["fd00::2".parse().unwrap()].into());
        assert!(own_addresses().iter().all(|address| !address.is_loopback()));
    }

    #[tokio::test]
    async fn port_cannot_be_bound_twice() {
        let any = (Ipv4Addr::LOCALHOST, 0).into();
        let first = open(any, &[]).unwrap();
        assert!(first.udp.iter().all(|socket| socket.local_addr().unwrap() == first.address));
        assert_eq!(open(first.address, &[]).unwrap_err().kind(), io::ErrorKind::AddrInUse);
        let address = first.address;
        drop(first);
        open(address, &[]).unwrap();
    }
}
