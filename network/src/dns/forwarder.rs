//! The DNS forwarder: passes the queries that containers send to their gateway on to name servers, which may listen on
//! the host's loopback interface.
//!
//! It is a process of its own, in the keepers' cgroup, so that containers resolve names while their agent is down. The
//! next agent starts a new one, with its own program and settings. Both listen for a moment (`SO_REUSEPORT`), and the old
//! one exits when it sees that its log has been replaced. Without an agent it also exits once the gateway address is
//! gone, which is with the last container.
use std::fs::{self, File};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::process::Child;
use std::time::Duration;

use model::networks::Subnet;
use runtime::{Runtime, wait_until};
use rustix::net::sockopt::{set_ip_freebind, set_socket_reuseaddr, set_socket_reuseport};
use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, listen, socket_with};
use rustix::process::{Pid, getppid};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::redirect;
use super::relay::Relay;
use crate::config::Config;
use crate::kernel::links;
use crate::kernel::netlink::Netlink;

/// The forwarder's standard error, in the runtime directory.
const LOG: &str = "dns_forwarder.log";
/// Length of the kernel's queue of new connections.
const BACKLOG: i32 = 128;
/// Time between two checks whether the forwarder is still needed.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Number of checks without agent and gateway address before it exits: the first container may still be starting.
const MAX_IDLE_CHECKS: u32 = 4;
/// How long a replaced forwarder waits for a moment without open queries.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Serialize, Deserialize)]
struct Settings {
    gateway: Ipv4Addr,
    /// The containers' range.
    clients: Ipv4Addr,
    prefix: u8,
    servers: Vec<SocketAddr>,
    splits: bool,
    /// Process id of the agent.
    parent: i32,
}

/// A forwarder that this process has started. It keeps running when this value is dropped.
#[derive(Debug)]
pub(crate) struct DnsForwarder {
    gateway: Ipv4Addr,
    servers: Vec<SocketAddr>,
    process: Child,
    log: PathBuf,
}

impl DnsForwarder {
    /// Starts a forwarder for the containers in a range, which replaces that of an earlier caller. The gateway address
    /// need not exist yet.
    ///
    /// # Errors
    /// `AddrInUse` if another program listens on its port.
    pub(crate) fn start(
        runtime: &Runtime,
        config: &Config,
        gateway: Ipv4Addr,
        clients: Subnet,
        servers: &[SocketAddr],
    ) -> io::Result<DnsForwarder> {
        let (udp, tcp) = open_sockets(redirect::listener(gateway).into())?;
        let parent = std::process::id().cast_signed();
        let settings = Settings {
            gateway,
            clients: clients.network(),
            prefix: clients.prefix(),
            servers: servers.to_vec(),
            splits: config.settings.splits_dns,
            parent,
        };

        let log = config.runtime_dir.join(LOG);
        let new_log = log.with_extension("new");
        let mut command = runtime.daemon_command(serde_json::to_value(settings)?)?;
        let process = command.stdin(udp).stdout(tcp).stderr(File::create(&new_log)?).spawn()?;
        // If this fails, the earlier forwarder serves beside the new one.
        let _ = fs::rename(&new_log, &log);
        Ok(DnsForwarder { gateway, servers: servers.to_vec(), process, log })
    }

    /// Whether it is still running, listens at this address, and forwards to these servers.
    pub(crate) fn is_serving(&mut self, gateway: Ipv4Addr, servers: &[SocketAddr]) -> bool {
        matches!(self.process.try_wait(), Ok(None)) && self.gateway == gateway && self.servers == servers
    }

    /// Kills it, and waits for its exit.
    pub(crate) fn kill(mut self) {
        // It may have exited by itself.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }

    /// Kills the last forwarder, and removes its log.
    pub(crate) fn stop(self) {
        let _ = fs::remove_file(&self.log);
        self.kill();
    }
}

/// Opens a UDP socket and a TCP listener.
pub(crate) fn open_sockets(address: SocketAddr) -> io::Result<(OwnedFd, OwnedFd)> {
    let open = |kind| -> io::Result<OwnedFd> {
        let socket = socket_with(AddressFamily::INET, kind, SocketFlags::CLOEXEC, None)?;
        // `IP_FREEBIND` allows an address that no interface has yet.
        set_ip_freebind(&socket, true)?;
        set_socket_reuseaddr(&socket, kind == SocketType::STREAM)?;
        set_socket_reuseport(&socket, true)?;
        bind(&socket, &address)?;
        Ok(socket)
    };
    let udp = open(SocketType::DGRAM)?;
    let tcp = open(SocketType::STREAM)?;
    listen(&tcp, BACKLOG)?;
    Ok((udp, tcp))
}

/// Runs the forwarder's process until it is no longer needed. Its sockets are standard input and output.
pub(crate) fn run(settings: Value) -> io::Result<()> {
    let settings: Settings = serde_json::from_value(settings)?;
    rustix::thread::set_name(c"tepui-dns-relay")?;
    let udp = UdpSocket::from(io::stdin().as_fd().try_clone_to_owned()?);
    let tcp = TcpListener::from(io::stdout().as_fd().try_clone_to_owned()?);
    let log = File::from(io::stderr().as_fd().try_clone_to_owned()?);
    let relay = Relay::start(
        udp,
        tcp,
        Subnet::around(settings.clients, settings.prefix),
        settings.servers,
        settings.splits,
    )?;
    let mut idle_checks = 0;
    // The log loses its last link when a newer forwarder's log replaces it.
    while idle_checks < MAX_IDLE_CHECKS && log.metadata()?.nlink() > 0 {
        std::thread::park_timeout(CHECK_INTERVAL);
        let is_needed = getppid() == Pid::from_raw(settings.parent) || may_exist(settings.gateway);
        idle_checks = if is_needed { 0 } else { idle_checks + 1 };
    }
    wait_until(DRAIN_TIMEOUT, || relay.is_idle().then_some(()));
    Ok(())
}

/// Whether an interface of the host has this address, or that is unknown.
pub(crate) fn may_exist(address: Ipv4Addr) -> bool {
    Netlink::route().and_then(|socket| links::interface_of(&socket, address)) != Ok(None)
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpStream;

    use super::*;
    use crate::testing::on_another_host;

    fn sockets(address: &str) -> (UdpSocket, TcpListener) {
        let (udp, tcp) = open_sockets(address.parse().unwrap()).unwrap();
        (udp.into(), tcp.into())
    }

    /// A server that responds with the query and its address, once for each protocol.
    fn server(address: &'static str) -> SocketAddr {
        let (udp, tcp) = sockets(address);
        std::thread::spawn(move || {
            let mut query = [0; 100];
            let (length, client) = udp.recv_from(&mut query).unwrap();
            udp.send_to(&[&query[..length], address.as_bytes()].concat(), client).unwrap();
            let (mut stream, _) = tcp.accept().unwrap();
            let length = stream.read(&mut query).unwrap();
            stream.write_all(&[&query[..length], address.as_bytes()].concat()).unwrap();
        });
        address.parse().unwrap()
    }

    #[test]
    #[ignore = "needs root"]
    fn containers_get_the_answer_of_the_first_server_that_responds() {
        on_another_host(|| {
            let servers =
                vec!["127.0.0.2:53".parse().unwrap(), server("127.0.0.3:53"), server("127.0.0.4:53")];
            for (address, clients) in [("127.0.0.1:53", [127, 0, 0, 0]), ("127.0.0.1:54", [10, 215, 0, 0])] {
                let (udp, tcp) = sockets(address);
                Relay::start(udp, tcp, Subnet::around(clients.into(), 20), servers.clone(), false).unwrap();
            }
            let client = UdpSocket::bind("127.0.0.1:0").unwrap();
            client.set_read_timeout(Some(testkit::timeout_secs(30))).unwrap();
            client.send_to(b"query ", "127.0.0.1:53").unwrap();
            let mut answer = [0; 100];
            let length = client.recv(&mut answer).unwrap();
            assert_eq!(&answer[..length], b"query 127.0.0.3:53");

            let mut client = TcpStream::connect("127.0.0.1:53").unwrap();
            client.write_all(b"query ").unwrap();
            assert_eq!(io::read_to_string(client).unwrap(), "query 127.0.0.3:53");
            let stranger = TcpStream::connect("127.0.0.1:54").unwrap();
            assert_eq!(io::read_to_string(stranger).unwrap(), "");
        });
    }

    #[test]
    #[ignore = "needs root"]
    fn forwarders_share_a_port_and_can_bind_a_nonlocal_address() {
        on_another_host(|| {
            let _both = [sockets("192.0.2.1:53"), sockets("192.0.2.1:53")];
            let _other = UdpSocket::bind("0.0.0.0:54").unwrap();
            let error = open_sockets("192.0.2.1:54".parse().unwrap()).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
        });
    }
}
