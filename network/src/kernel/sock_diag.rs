//! The listening TCP sockets of a network namespace, as `ss` lists them. Unlike `/proc/net/tcp`, this interface skips
//! established connections in the kernel, and says whether an IPv6 socket accepts IPv4 connections.

use std::net::{IpAddr, SocketAddr};

use rustix::io::Errno;

use super::netlink::{Netlink, find, native};

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const INET_DIAG_SKV6ONLY: u16 = 11;
const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;
const IPPROTO_TCP: u8 = 6;
/// The bit of `TCP_LISTEN` in a set of states.
const TCPF_LISTEN: u32 = 1 << 10;

/// A TCP socket that accepts connections.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ListeningSocket {
    pub address: SocketAddr,
    /// Whether it has `IPV6_V6ONLY`.
    pub is_v6_only: bool,
    pub inode: u32,
}

/// Lists the listening sockets in the network namespace of the calling thread.
pub(crate) fn listening_sockets() -> Result<Vec<ListeningSocket>, Errno> {
    let socket = Netlink::sock_diag()?;
    let mut sockets = Vec::new();
    for family in [AF_INET, AF_INET6] {
        // `inet_diag_req_v2`: family, protocol, extensions, padding, states, and a socket's id, which a dump leaves empty.
        let mut request = [0; 56];
        request[..2].copy_from_slice(&[family, IPPROTO_TCP]);
        request[4..8].copy_from_slice(&TCPF_LISTEN.to_ne_bytes());
        sockets.extend(socket.dump(SOCK_DIAG_BY_FAMILY, &request, |_| (), parse)?);
    }
    Ok(sockets)
}

/// Parses an `inet_diag_msg`. It has the family at byte 0, the port at 4, the address at 8, the inode at 68, and
/// attributes from 72.
fn parse(message: &[u8]) -> Option<ListeningSocket> {
    let port = u16::from_be_bytes(*message.get(4..)?.first_chunk()?);
    let address = message.get(8..)?;
    let address = if *message.first()? == AF_INET {
        IpAddr::from(*address.first_chunk::<4>()?)
    } else {
        IpAddr::from(*address.first_chunk::<16>()?)
    };
    let v6_only = find(message.get(72..)?, INET_DIAG_SKV6ONLY);
    Some(ListeningSocket {
        address: SocketAddr::new(address.to_canonical(), port),
        is_v6_only: matches!(v6_only, Some([1, ..])),
        inode: native(message.get(68..)?)?,
    })
}
