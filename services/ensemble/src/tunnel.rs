//! Forwards ZooKeeper clients of this process from a loopback port to a member, over mTLS.
//!
//! The TLS support of `zookeeper-client` would link a second cryptography library. A tunnel also keeps its address when
//! the member behind it is replaced, so clients need no restart. Connections of other processes are refused, because
//! they would use this host's certificate.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use background::{Loops, spawn_blocking};
use coordination::HostPort;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

use crate::EnsembleTls;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause after a failed `accept`.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A loopback port that leads to a member. Dropping it closes the port. Open connections stay, because a dropped client
/// closes its session in the background.
#[derive(Debug)]
pub struct Tunnel {
    address: SocketAddr,
    _task: Loops,
}

impl Tunnel {
    /// Opens a tunnel within a tokio runtime. `target` is called for each connection.
    pub fn open(
        tls: EnsembleTls,
        target: impl Fn() -> Option<HostPort> + Send + 'static,
    ) -> io::Result<Tunnel> {
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        listener.set_nonblocking(true)?;
        let listener = TcpListener::from_std(listener)?;
        let address = listener.local_addr()?;
        let mut task = Loops::default();
        task.start("ZooKeeper tunnel", async move {
            loop {
                let Ok((client, peer)) = listener.accept().await else {
                    sleep(ACCEPT_PAUSE).await;
                    continue;
                };
                let Some(member) = target() else { continue };
                if spawn_blocking(move || is_own_connection(peer, address)).await.unwrap_or(false) {
                    background::spawn(forward(client, tls.clone(), member));
                }
            }
        });
        Ok(Tunnel { address, _task: task })
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

async fn forward(mut client: TcpStream, tls: EnsembleTls, member: HostPort) {
    let copy = async {
        let stream =
            timeout(CONNECT_TIMEOUT, TcpStream::connect((member.host.as_str(), member.port))).await??;
        stream.set_nodelay(true)?;
        client.set_nodelay(true)?;
        let stream = Box::pin(tls.client.connect(&member.host, stream)).await?;
        let (mut from_member, mut to_member) = tokio::io::split(stream);
        let (mut from_client, mut to_client) = client.split();
        // Waiting for both directions would leak the connections to a dead host.
        tokio::select! {
            sent = tokio::io::copy(&mut from_client, &mut to_member) => sent,
            received = tokio::io::copy(&mut from_member, &mut to_client) => received,
        }
    };
    if let Err(error) = copy.await {
        tracing::debug!(%member, %error, "a connection to ZooKeeper failed");
    }
}

/// Whether this process holds the socket that is connected from `from` to `to`. Blocks.
fn is_own_connection(from: SocketAddr, to: SocketAddr) -> bool {
    let table = fs::read_to_string("/proc/self/net/tcp").unwrap_or_default();
    let Some(inode) = find_inode(&table, from, to) else { return false };
    let link_target = format!("socket:[{inode}]");
    let mut descriptors = fs::read_dir("/proc/self/fd").into_iter().flatten().flatten();
    descriptors.any(|entry| fs::read_link(entry.path()).is_ok_and(|link| link == Path::new(&link_target)))
}

/// Finds the inode (tenth column) of an established connection (state `01`) in the text of `/proc/net/tcp`.
fn find_inode(table: &str, from: SocketAddr, to: SocketAddr) -> Option<&str> {
    let column = |address| match address {
        SocketAddr::V4(v4) => Some(format!("{:08X}:{:04X}", u32::from_ne_bytes(v4.ip().octets()), v4.port())),
        SocketAddr::V6(_) => None,
    };
    let established = format!(" {} {} 01 ", column(from)?, column(to)?);
    table.lines().find(|line| line.contains(&established))?.split_whitespace().nth(9)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::process::Command;

    use super::*;
    use crate::service::waiting::WaitingListener;

    #[tokio::test]
    async fn only_this_process_can_use_a_tunnel() {
        let directory = tempfile::tempdir().unwrap();
        let tls = crate::tls::tests::issue(directory.path(), &rcgen::KeyPair::generate().unwrap());
        let any_port = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let member = WaitingListener::open(any_port, Some(tls.clone()), "hello".to_owned()).await.unwrap();
        let target: HostPort = member.address.to_string().parse().unwrap();
        let tunnel = Tunnel::open(tls, move || Some(target.clone())).unwrap();

        let mut stream = TcpStream::connect(tunnel.address()).await.unwrap();
        stream.write_all(b"srvr").await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        assert_eq!(answer, "hello");

        let port = tunnel.address().port();
        let script =
            format!("exec 3<>/dev/tcp/127.0.0.1/{port} && echo connected && printf srvr >&3 && cat <&3");
        let other = Command::new("bash").args(["-c", &script]).output().await.unwrap();
        assert_eq!(String::from_utf8_lossy(&other.stdout), "connected\n");
    }
}
