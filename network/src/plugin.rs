//! The part of the networks that runs in a container's keeper, without an async runtime or threads.
//!
//! It can't be left to the agent. The namespace of a container in the bridge network has to belong to the container's
//! user namespace, so it exists only during the container's setup. And mapped ports must be held, and unmapped at the
//! container's exit, also while the agent is down.
//!
//! A mapped port hides any server of the host on that port. So the keeper binds the port first, which fails if it is in
//! use, and prevents other processes from binding it. It doesn't listen: packets to the port are redirected before they
//! reach a socket of the host.
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::OwnedFd;

use runtime::{AttachedNetwork, ContainerId, Network, NetworkHooks, NetworkNamespace, NetworkPlugin};
use rustix::io::Errno;
use rustix::net::sockopt::{set_ipv6_v6only, set_socket_reuseaddr};
use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, socket_with};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::bridge::VethNetwork;
use crate::dns::forwarder;
use crate::nat;
use crate::ports::{PortMapping, Protocol, Published, PublishedPorts, TransportAddress};
use crate::services::resolver;

/// Runs [`runtime::supervise_main`] with the hooks that the containers of a [`NetworkManager`](crate::NetworkManager) need.
pub fn supervise_main() -> ! {
    runtime::supervise_main(Some(NetworkPlugin { open, run_daemon }))
}

/// Runs the service resolver or the DNS forwarder, whichever the settings are for.
fn run_daemon(settings: Value) -> io::Result<()> {
    match settings.get(resolver::DAEMON) {
        Some(resolver_settings) => resolver::run(resolver_settings.clone()),
        None => forwarder::run(settings),
    }
}

/// What a keeper does for its container.
#[derive(Serialize, Deserialize)]
pub(crate) enum Setup {
    /// Creates the veth pair, and maps its ports.
    Veth(VethNetwork),
    /// Maps ports to a namespace that the agent has connected.
    Ports(PublishedPorts),
}

impl Setup {
    fn published(&self) -> Published<'_> {
        match self {
            Setup::Veth(network) => network.published(),
            Setup::Ports(ports) => ports.published(),
        }
    }
}

/// The network in the spec of a container in the bridge network.
pub(crate) fn bridge_network(veth: &VethNetwork) -> Network {
    Network::Attached(AttachedNetwork {
        namespace: None,
        addresses: veth.addresses(),
        resolv_conf: veth.resolv_conf.clone(),
        plugin: Some(json!(Setup::Veth(veth.clone()))),
    })
}

/// A setup with its reserved ports. Dropping it unmaps and releases them.
struct Hooks {
    setup: Setup,
    sockets: Vec<OwnedFd>,
}

/// Parses a container's [`Setup`], and binds its host ports, which fails if one is in use.
fn open(setup: Value) -> io::Result<Box<dyn NetworkHooks>> {
    let setup: Setup = serde_json::from_value(setup)?;
    let sockets =
        setup.published().ports.iter().map(|port| reserve(*port).map_err(|error| refused(*port, &error)));
    let sockets = sockets.collect::<io::Result<_>>()?;
    Ok(Box::new(Hooks { setup, sockets }))
}

impl NetworkHooks for Hooks {
    fn descriptors(&self) -> &[OwnedFd] {
        &self.sockets
    }

    fn connect(&self, container: &ContainerId, host: &NetworkNamespace) -> io::Result<()> {
        // The thread starts and ends in the container's namespace, and switches to the host's in between.
        let inside = NetworkNamespace::current()?;
        if let Setup::Veth(veth) = &self.setup {
            host.enter()?;
            veth.create_pair(&inside, container.as_str())?;
            inside.enter()?;
            veth.set_up_inside()?;
        }
        // Only the host's namespace shows which addresses are the host's.
        host.enter()?;
        nat::publish(&self.setup.published())?;
        inside.enter()
    }
}

impl Drop for Hooks {
    fn drop(&mut self) {
        // Unmap the ports before the sockets are closed, so that the next process that binds a port finds it unmapped.
        if let Err(error) = nat::withdraw(&self.setup.published()) {
            tracing::warn!(%error, "host ports are still mapped to the container; the agent unmaps them");
        }
    }
}

/// Rewords the error of binding a host port for the task's user.
fn refused(port: PortMapping, error: &io::Error) -> io::Error {
    let protocol = port.protocol.as_str();
    let number = port.host_port;
    let message = match error.kind() {
        io::ErrorKind::AddrInUse => format!(
            "another program of the host listens on its port {number} ({protocol}), which would be mapped \
             to the container; `ss -anp` shows which one"
        ),
        _ => format!("can't reserve port {number} ({protocol}) of the host: {error}"),
    };
    io::Error::other(message)
}

fn reserve(port: PortMapping) -> io::Result<OwnedFd> {
    hold(TransportAddress { address: Ipv4Addr::UNSPECIFIED, protocol: port.protocol, port: port.host_port })
}

/// Binds a port, so that no other program can.
pub(crate) fn hold(port: TransportAddress) -> io::Result<OwnedFd> {
    // A mapping would also hide an IPv6-only server, so probe for one. Other errors, as without IPv6, are ignored.
    if port.address.is_unspecified()
        && let Err(Errno::ADDRINUSE) = bind_at(port, Ipv6Addr::UNSPECIFIED.into())
    {
        return Err(Errno::ADDRINUSE.into());
    }
    Ok(bind_at(port, port.address.into())?)
}

fn bind_at(port: TransportAddress, address: IpAddr) -> Result<OwnedFd, Errno> {
    let address = SocketAddr::new(address, port.port);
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
            // Otherwise a server with this option could bind the port as well.
            set_socket_reuseaddr(&socket, false)?;
        }
        other => other?,
    }
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream, UdpSocket};

    use super::*;
    use crate::bridge::host::HostNetwork;
    use crate::testing::on_another_host;

    #[test]
    #[ignore = "needs root"]
    fn a_port_is_mapped_and_reserved_until_the_hooks_are_dropped() {
        on_another_host(|| {
            let mut bridge = HostNetwork::claim(&["10.215.0.0/16".parse().unwrap()], None).unwrap();
            bridge.maintain([]).unwrap();
            let port = PortMapping { protocol: Protocol::Tcp, host_port: 31_000, container_port: 80 };
            let hooks = open(json!(Setup::Veth(bridge.veth(None, |_| false, vec![port]).unwrap()))).unwrap();
            let host = NetworkNamespace::current().unwrap();
            NetworkNamespace::create().unwrap().enter().unwrap();
            hooks.connect(&ContainerId::new("web").unwrap(), &host).unwrap();
            let inside = TcpListener::bind("0.0.0.0:80").unwrap();
            host.enter().unwrap();
            assert!(TcpListener::bind("0.0.0.0:31000").is_err(), "the port is reserved");
            TcpStream::connect("127.0.0.1:31000").unwrap();
            inside.accept().unwrap();

            drop(hooks);
            let server = TcpListener::bind("0.0.0.0:31000").unwrap();
            TcpStream::connect("127.0.0.1:31000").unwrap();
            server.accept().unwrap();
        });
    }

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
                    let message = refused(port, &reserve(port).unwrap_err()).to_string();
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
