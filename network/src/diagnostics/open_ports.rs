//! Finds the TCP ports of a task that are open to the ingress. It reads the kernel's list of sockets, and never connects
//! to the task.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::{fs, io};

use model::listeners::Listeners;
use model::services::RESOLVER;
use rustix::io::Errno;

use super::{Target, is_on_host_network, not_running};
use crate::connections::Interface;
use crate::error::{Context as _, Error};
use crate::kernel::sock_diag::{ListeningSocket, listening_sockets};
use crate::manager::NetworkManager;

impl NetworkManager {
    /// The listening sockets of a running container, or `None` if this host can't tell. On the host's network these are
    /// the sockets of `processes` and their descendants, and the ingress connects to the address `host`.
    pub async fn listeners(
        &self,
        target: Target,
        processes: Vec<u32>,
        host: IpAddr,
    ) -> Result<Option<Listeners>, Error> {
        let (interfaces, _) = self.interfaces(&target.owner).await;
        let namespace = self.namespace(&target.owner).await;
        let pid = target.pid;
        let reading = self.blocking(move |_| -> io::Result<Option<Listeners>> {
            // An agent without root may not inspect a container's init, and has only the host's network.
            if interfaces.is_empty() && is_on_host_network(pid).unwrap_or(true) {
                return read_on_host(&processes, host);
            }
            let sockets = namespace.ok_or_else(not_running)?.run(read_sockets)??;
            Ok(sockets.map(|sockets| classify(&sockets, ingress_address(&interfaces))))
        });
        reading.await?.context("The container's sockets can't be read")
    }
}

/// The listening sockets in the namespace of the calling thread. `None` if the kernel lacks the module `tcp_diag`.
fn read_sockets() -> io::Result<Option<Vec<ListeningSocket>>> {
    match listening_sockets() {
        Ok(sockets) => Ok(Some(sockets)),
        Err(errno) if [Errno::NOENT, Errno::PROTONOSUPPORT, Errno::OPNOTSUPP].contains(&errno) => Ok(None),
        Err(errno) => Err(errno.into()),
    }
}

/// The listeners of these processes and their descendants. Other sockets of the host are not the client's to see.
fn read_on_host(processes: &[u32], host: IpAddr) -> io::Result<Option<Listeners>> {
    let Some(mut sockets) = read_sockets()? else { return Ok(None) };
    let mut inodes = BTreeSet::new();
    for pid in with_descendants(processes)? {
        match socket_inodes(pid) {
            Ok(found) => inodes.extend(found),
            // Without root, the descriptors of an init can't be read, and it has no listeners.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied && !processes.contains(&pid) => {
                return Ok(None);
            }
            // The process has exited.
            Err(_) => {}
        }
    }
    sockets.retain(|socket| inodes.contains(&socket.inode));
    // Behind NAT, the address at which connections arrive is unknown.
    let address = serving::address::is_own(host).then_some(host);
    Ok(Some(classify(&sockets, address)))
}

/// These processes and their descendants, without zombies. A container's init adopts its orphans.
fn with_descendants(processes: &[u32]) -> io::Result<BTreeSet<u32>> {
    let mut children = BTreeMap::<u32, Vec<u32>>::new();
    for entry in fs::read_dir("/proc")?.flatten() {
        if let Some(pid) = entry.file_name().to_str().and_then(|name| name.parse().ok())
            && let Some(parent) = parent_of(pid)
        {
            children.entry(parent).or_default().push(pid);
        }
    }
    let mut found = BTreeSet::new();
    let mut pending = processes.to_vec();
    while let Some(pid) = pending.pop() {
        found.insert(pid);
        pending.extend(children.remove(&pid).into_iter().flatten());
    }
    Ok(found)
}

/// The parent of a process that hasn't exited.
fn parent_of(pid: u32) -> Option<u32> {
    let stat = fs::read(format!("/proc/{pid}/stat")).ok()?;
    let stat = String::from_utf8_lossy(&stat);
    // State and parent follow the name, which may contain any bytes.
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace();
    if fields.next()? == "Z" {
        return None;
    }
    fields.next()?.parse().ok()
}

pub(crate) fn socket_inodes(pid: u32) -> io::Result<Vec<u32>> {
    let inode = |entry: fs::DirEntry| -> Option<u32> {
        let target = fs::read_link(entry.path()).ok()?;
        target.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?.parse().ok()
    };
    Ok(fs::read_dir(format!("/proc/{pid}/fd"))?.flatten().filter_map(inode).collect())
}

/// The container's address at which the ingress arrives: the target of its mapped ports, or else its first address.
fn ingress_address(interfaces: &[Interface]) -> Option<IpAddr> {
    let mapped = interfaces.iter().find(|interface| !interface.ports.is_empty()).and_then(Interface::ipv4);
    mapped
        .map(IpAddr::V4)
        .or_else(|| interfaces.iter().find_map(|interface| interface.addresses.first().copied()))
}

/// Sorts sockets by whether they accept connections to `address`. If that is unknown, it is any IPv4 address but loopback.
fn classify(sockets: &[ListeningSocket], address: Option<IpAddr>) -> Listeners {
    let is_ipv6 = address.is_some_and(|address| address.is_ipv6());
    let mut open = BTreeSet::<SocketAddr>::new();
    let mut local = BTreeSet::<SocketAddr>::new();
    for socket in sockets.iter().filter(|socket| socket.address.ip() != IpAddr::V4(RESOLVER)) {
        let is_open = match socket.address.ip() {
            IpAddr::V4(bound) if bound.is_unspecified() => !is_ipv6,
            IpAddr::V6(bound) if bound.is_unspecified() => is_ipv6 || !socket.is_v6_only,
            bound => address.map_or(bound.is_ipv4() && !bound.is_loopback(), |address| address == bound),
        };
        if is_open {
            open.insert(socket.address);
        } else {
            local.insert(socket.address);
        }
    }
    Listeners { open: open.into_iter().collect(), local: local.into_iter().collect() }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpListener, TcpStream};
    use std::os::fd::OwnedFd;
    use std::process::Command;

    use rustix::net::sockopt::set_ipv6_v6only;
    use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, listen, socket_with};

    use super::*;

    const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    /// A listener on `[::]`, unless the host lacks IPv6.
    fn listen_on_ipv6(is_v6_only: bool) -> Option<TcpListener> {
        let socket =
            socket_with(AddressFamily::INET6, SocketType::STREAM, SocketFlags::CLOEXEC, None).ok()?;
        set_ipv6_v6only(&socket, is_v6_only).unwrap();
        bind(&socket, &"[::]:0".parse::<SocketAddr>().unwrap()).ok()?;
        listen(&socket, 1).unwrap();
        Some(socket.into())
    }

    #[test]
    fn open_ports_are_those_that_accept_a_connection() {
        let ipv4 =
            ["0.0.0.0:0", "127.0.0.1:0", "127.0.0.2:0"].map(|address| TcpListener::bind(address).unwrap());
        let servers: Vec<TcpListener> =
            ipv4.into_iter().chain([false, true].into_iter().filter_map(listen_on_ipv6)).collect();
        let listeners = read_on_host(&[std::process::id()], LOOPBACK).unwrap().unwrap();
        // In the order of `servers`.
        for (server, is_open) in servers.iter().zip([true, true, false, true, false]) {
            let address = server.local_addr().unwrap();
            let list = if is_open { &listeners.open } else { &listeners.local };
            assert!(list.contains(&address), "{address}: {listeners:?}");
            if is_open {
                TcpStream::connect((LOOPBACK, address.port())).unwrap();
            }
        }
    }

    #[test]
    fn on_the_hosts_network_only_the_tasks_sockets_are_listed() {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = server.local_addr().unwrap();
        let mut child = Command::new("sleep").arg("600").stdin(OwnedFd::from(server)).spawn().unwrap();
        let _foreign = TcpListener::bind("127.0.0.1:0").unwrap();
        let [task, parent] = [child.id(), std::process::id()].map(|pid| read_on_host(&[pid], LOOPBACK));
        child.kill().unwrap();
        child.wait().unwrap();
        assert_eq!(task.unwrap(), Some(Listeners { open: vec![address], local: Vec::new() }));
        assert!(parent.unwrap().unwrap().open.contains(&address));
    }

    #[test]
    fn a_containers_ports_are_open_at_the_address_of_the_ingress() {
        let sockets =
            ["0.0.0.0:1", "0.0.0.0:1", "10.0.0.2:2", "10.1.0.2:3", "127.0.0.1:4", "[::1]:5", "127.0.0.11:53"]
                .map(|address| ListeningSocket {
                    address: address.parse().unwrap(),
                    is_v6_only: false,
                    inode: 0,
                });
        let ports = |list: &[SocketAddr]| list.iter().map(SocketAddr::port).collect::<Vec<_>>();
        let listeners = classify(&sockets, Some([10, 0, 0, 2].into()));
        assert_eq!(ports(&listeners.open), [1, 2]);
        assert_eq!(ports(&listeners.local), [3, 4, 5]);
        assert_eq!(ports(&classify(&sockets, None).open), [1, 2, 3]);
    }
}
