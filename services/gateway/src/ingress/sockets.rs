//! The listening sockets of ingress. systemd holds them during a restart, so clients wait in the kernel's queue instead
//! of being refused.
//!
//! They go into the service's file descriptor store. Unlike a socket unit, that follows the flags and the ports of apps.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::AsFd;
use std::sync::Mutex;

use locking::lock;
use rustix::net::{AddressFamily, SocketFlags, SocketType, sockopt};
use serving::server::listen_for_browsers;
use tokio::net::TcpListener;

use super::{IngressFlags, IngressSettings};

/// The sockets of the previous process that are not in use yet.
static INHERITED: Mutex<BTreeMap<SocketAddr, std::net::TcpListener>> = Mutex::new(BTreeMap::new());

/// Takes the sockets that systemd has passed. This edits the environment, so call it before any thread starts.
pub fn inherit() {
    let mut passed = listenfd::ListenFd::from_env();
    let sockets = (0..passed.len()).filter_map(|index| passed.take_tcp_listener(index).ok().flatten());
    lock(&INHERITED).extend(sockets.filter_map(|socket| Some((socket.local_addr().ok()?, socket))));
}

/// Closes the inherited sockets that these flags no longer ask for, which frees their ports for other components.
pub fn close_obsolete(flags: &IngressFlags) {
    // Invalid flags stop the process. The next one may need the sockets again.
    let Ok(settings) = IngressSettings::from_flags(flags, true) else { return };
    close_inherited(|address| {
        settings.as_ref().is_none_or(|settings| {
            !settings.has_port(address.port()) || address != resolve(settings.ip, address.port())
        })
    });
}

pub(super) fn close_inherited(is_obsolete: impl Fn(SocketAddr) -> bool) {
    let addresses: Vec<SocketAddr> = lock(&INHERITED).keys().copied().collect();
    for address in addresses.into_iter().filter(|address| is_obsolete(*address)) {
        lock(&INHERITED).remove(&address).into_iter().for_each(close);
    }
}

/// Closes a port for good. systemd sees the hangup, and drops its copy of the socket.
pub(super) fn close(socket: impl AsFd) {
    // This fails only if the socket no longer listens.
    let _ = rustix::net::shutdown(socket, rustix::net::Shutdown::Both);
}

pub(super) fn has_inherited() -> bool {
    !lock(&INHERITED).is_empty()
}

/// Checks that this process can listen on an address.
pub fn check(address: SocketAddr) -> io::Result<()> {
    let address = resolve(address.ip(), address.port());
    if is_inherited(address) {
        return Ok(());
    }
    std::net::TcpListener::bind(address).map(drop)
}

/// Reuses the previous process's socket for this address, or else opens one and gives systemd a copy.
pub(super) fn open(ip: IpAddr, port: u16) -> io::Result<TcpListener> {
    let address = resolve(ip, port);
    let inherited = lock(&INHERITED).remove(&address);
    if let Some(socket) = inherited {
        // systemd clears the flag when it passes a socket.
        socket.set_nonblocking(true)?;
        return TcpListener::from_std(socket);
    }
    let socket = listen_for_browsers(address.ip(), port)?;
    if address.ip() != ip {
        tracing::info!(
            port,
            "serving IPv4 only: the host has no IPv6, or another program has this IPv6 port"
        );
    }
    if let Err(error) = serving::systemd::notify("FDSTORE=1", Some(socket.as_fd())) {
        tracing::warn!(port, %error, "failed to pass a socket to systemd; a restart will close this port briefly");
    }
    Ok(socket)
}

/// The address to bind. `::` falls back to IPv4 if the kernel has no IPv6, or another program has the IPv6 port.
pub fn resolve(ip: IpAddr, port: u16) -> SocketAddr {
    let address = SocketAddr::new(ip, port);
    let probe = || -> rustix::io::Result<()> {
        let socket =
            rustix::net::socket_with(AddressFamily::INET6, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
        sockopt::set_socket_reuseaddr(&socket, true)?;
        sockopt::set_ipv6_v6only(&socket, true)?;
        rustix::net::bind(&socket, &address)
    };
    if ip == Ipv6Addr::UNSPECIFIED && !is_inherited(address) && probe().is_err() {
        return (Ipv4Addr::UNSPECIFIED, port).into();
    }
    address
}

fn is_inherited(address: SocketAddr) -> bool {
    lock(&INHERITED).contains_key(&address)
}
