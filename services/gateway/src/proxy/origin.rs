//! Opens connections on behalf of public clients, so that the instance's host can replace the gateway's address.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use model::networks::clients::StandIn;
use nix::sys::socket::{setsockopt, sockopt};
use tokio::net::{TcpSocket, TcpStream};

/// The address that an instance should see instead of the gateway's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Origin {
    /// The client's own address, if it can be kept.
    address: Option<Ipv4Addr>,
    stand_in: StandIn,
}

impl Origin {
    /// Only an instance on this host can get the client's own address, since the replies must pass the gateway.
    pub fn new(public_client: IpAddr, is_instance_local: bool, stand_in: StandIn) -> Origin {
        let address = match public_client.to_canonical() {
            IpAddr::V4(address) if is_instance_local && matches!(address.octets(), [1..224, ..]) => {
                Some(address)
            }
            _ => None,
        };
        Origin { address, stand_in }
    }
}

/// Connects to a server, which sees the gateway's address unless there is an `origin`.
pub(crate) async fn connect_from(origin: Option<Origin>, server: SocketAddr) -> io::Result<TcpStream> {
    let (Some(origin), SocketAddr::V4(_)) = (origin, server) else { return TcpStream::connect(server).await };

    let socket = TcpSocket::new_v4()?;
    rustix::net::sockopt::set_ip_ttl(&socket, origin.stand_in.ttl.into())?;
    if let Some(address) = origin.address {
        // This fails without CAP_NET_ADMIN, and then the instance sees the stand-in.
        let _ = setsockopt(&socket, sockopt::Priority, &address.to_bits().cast_signed());
    }
    socket.connect(server).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_ipv4_client_of_a_local_instance_keeps_its_address() {
        for (client, is_local, expected) in [
            ("203.0.113.7", true, Some(Ipv4Addr::new(203, 0, 113, 7))),
            ("::ffff:203.0.113.7", true, Some(Ipv4Addr::new(203, 0, 113, 7))),
            ("203.0.113.7", false, None),
            ("2001:db8::7", true, None),
            ("0.0.0.0", true, None),
            ("255.255.255.255", true, None),
        ] {
            let origin = Origin::new(client.parse().unwrap(), is_local, StandIn::REQUESTS);
            assert_eq!(origin.address, expected, "{client}");
        }
    }
}
