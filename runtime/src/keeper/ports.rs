//! Reserves the host's ports that are mapped into a container. Its keeper holds them as long as the container runs.
//!
//! A mapped port hides any server of the host on that port. So the keeper binds the port first, which fails if it is in
//! use, and prevents other processes from binding it. It doesn't listen: packets to the port are redirected before they
//! reach a socket of the host.
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsRawFd, OwnedFd, RawFd};

use rustix::io::Errno;
use rustix::net::sockopt::{set_ipv6_v6only, set_socket_reuseaddr};
use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, socket_with};

use crate::network::withdraw;
use crate::outcome::{Failure, FailureKind, Stage};
use crate::spec::{Network, PortMapping, Protocol};

/// Reserved ports. Dropping this value releases them and removes their mapping into the container.
pub(crate) struct HostPorts {
    network: Network,
    sockets: Vec<OwnedFd>,
}

impl HostPorts {
    /// Binds the ports that are mapped into a container.
    pub(crate) fn reserve(network: &Network) -> Result<Self, Failure> {
        let ports = network.published().map(|published| published.ports).unwrap_or_default();
        let sockets = ports.iter().map(|port| reserve(*port).map_err(|error| refused(*port, &error)));
        let sockets = sockets.collect::<Result<_, _>>()?;
        Ok(Self { network: network.clone(), sockets })
    }

    /// The descriptors of their sockets.
    pub(crate) fn numbers(&self) -> impl Iterator<Item = RawFd> {
        self.sockets.iter().map(AsRawFd::as_raw_fd)
    }
}

impl Drop for HostPorts {
    fn drop(&mut self) {
        // Before the sockets are closed, so that the next process that binds a port finds it unmapped.
        if let Some(Err(error)) = self.network.published().map(|published| withdraw(&published)) {
            tracing::warn!(%error, "the host's ports still lead into the container; the agent takes them back");
        }
    }
}

fn refused(port: PortMapping, error: &io::Error) -> Failure {
    let (protocol, number) = (port.protocol.as_str(), port.host_port);
    let message = match error.kind() {
        io::ErrorKind::AddrInUse => format!(
            "another program of the host listens on its port {number} ({protocol}), which would lead into the container; \
             `ss -anp` shows which one"
        ),
        _ => format!("can't take port {number} ({protocol}) of the host: {error}"),
    };
    Failure::new(Stage::Prepare, FailureKind::Host, message)
}

fn reserve(port: PortMapping) -> io::Result<OwnedFd> {
    // A server that only listens on IPv6 would be hidden, too. On a host without IPv6 there is none.
    if let Err(Errno::ADDRINUSE) = bind_all_addresses(port, Ipv6Addr::UNSPECIFIED.into()) {
        return Err(Errno::ADDRINUSE.into());
    }
    Ok(bind_all_addresses(port, Ipv4Addr::UNSPECIFIED.into())?)
}

/// Binds a socket on all addresses of a family.
fn bind_all_addresses(port: PortMapping, address: std::net::IpAddr) -> Result<OwnedFd, Errno> {
    let address = SocketAddr::new(address, port.host_port);
    let family = if address.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let kind = match port.protocol {
        Protocol::Tcp => SocketType::STREAM,
        Protocol::Udp => SocketType::DGRAM,
    };
    let socket = socket_with(family, kind, SocketFlags::CLOEXEC, None)?;
    if address.is_ipv6() {
        set_ipv6_v6only(&socket, true)?;
    }
    match bind(&socket, &address) {
        // Connections of a former server may not have timed out yet. As for other servers (SO_REUSEADDR), that is no
        // obstacle.
        Err(Errno::ADDRINUSE) if port.protocol == Protocol::Tcp => {
            set_socket_reuseaddr(&socket, true)?;
            bind(&socket, &address)?;
        }
        other => other?,
    }
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, UdpSocket};

    use super::*;
    use crate::network::tests::on_another_host;

    #[test]
    #[ignore = "needs root"]
    fn a_port_has_one_owner() {
        on_another_host(|| {
            let port = |protocol, host_port| PortMapping { protocol, host_port, container_port: 80 };
            let (tcp, udp) = (port(Protocol::Tcp, 8080), port(Protocol::Udp, 8080));
            let held = [reserve(tcp).unwrap(), reserve(udp).unwrap()];
            for port in [tcp, udp] {
                assert_eq!(reserve(port).unwrap_err().kind(), io::ErrorKind::AddrInUse, "{port:?}");
            }
            assert!(
                TcpListener::bind("127.0.0.1:8080").is_err() && UdpSocket::bind("127.0.0.1:8080").is_err()
            );
            drop(held);
            for address in ["127.0.0.1:8080", "[::1]:8080"] {
                let servers = (TcpListener::bind(address).unwrap(), UdpSocket::bind(address).unwrap());
                for port in [tcp, udp] {
                    let message = refused(port, &reserve(port).unwrap_err()).message;
                    assert!(
                        message.starts_with("another program of the host listens on its port 8080"),
                        "{message}"
                    );
                }
                drop(servers);
            }
            reserve(tcp).unwrap();
        });
    }
}
