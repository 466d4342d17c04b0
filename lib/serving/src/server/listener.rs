//! The listening socket, and the socket options of accepted connections.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use rustix::net::sockopt;
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use super::Clients;
use super::diversion::Diversion;
use super::proxy_protocol::ProxyProtocol;
use super::table::ConnectionTable;

/// Maximum number of clients that wait in the kernel's queue.
const BACKLOG: u32 = 4096;
/// Send buffer in bytes for a client that doesn't read. By default the kernel would use megabytes (tcp_wmem) for each
/// of them.
const SEND_BUFFER: u32 = 256 << 10;
/// A client that acknowledges no data for this long is disconnected. Mesos' schedulers use the same time in the other
/// direction: they give up a master after five missed heartbeats.
const USER_TIMEOUT: Duration = Duration::from_secs(75);
/// TCP keepalive: an idle client gets a probe after the first of these times, and further ones at the second interval.
/// An unacknowledged probe counts as sent data, so that a lost client is noticed like any other.
const KEEP_ALIVE_IDLE: Duration = Duration::from_secs(30);
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(15);
/// Unanswered probes after which a client without [`USER_TIMEOUT`] is disconnected, which takes the same time.
const KEEP_ALIVE_PROBES: u32 = 3;
/// Pause after `accept` has failed for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A listening socket, and the load balancers in front of it.
#[derive(Debug)]
pub struct Listener {
    pub socket: Arc<TcpListener>,
    pub proxy_protocol: ProxyProtocol,
    pub diversion: Diversion,
}

impl From<TcpListener> for Listener {
    fn from(socket: TcpListener) -> Listener {
        Listener {
            socket: Arc::new(socket),
            proxy_protocol: ProxyProtocol::default(),
            diversion: Diversion::default(),
        }
    }
}

/// Binds an address; port 0 means any free one.
pub fn listen(ip: IpAddr, port: u16) -> io::Result<TcpListener> {
    bind(ip, port, Some(SEND_BUFFER))
}

/// As [`listen`], for distant clients: the kernel sizes the send buffers, since a fixed one limits the data per round trip.
pub fn listen_for_browsers(ip: IpAddr, port: u16) -> io::Result<TcpListener> {
    bind(ip, port, None)
}

fn bind(ip: IpAddr, port: u16, send_buffer: Option<u32>) -> io::Result<TcpListener> {
    let socket = if ip.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    // A restarted server must not wait for the connections of the former process.
    socket.set_reuseaddr(true)?;
    if ip.is_ipv6() {
        // `::` includes IPv4, whatever net.ipv6.bindv6only says.
        sockopt::set_ipv6_v6only(&socket, false)?;
    }
    // Accepted connections inherit these options.
    if let Some(size) = send_buffer {
        socket.set_send_buffer_size(size)?;
    }
    socket.set_keepalive(true)?;
    sockopt::set_tcp_keepidle(&socket, KEEP_ALIVE_IDLE)?;
    sockopt::set_tcp_keepintvl(&socket, KEEP_ALIVE_INTERVAL)?;
    socket.bind(SocketAddr::new(ip, port))?;
    socket.listen(BACKLOG)
}

/// Makes the kernel check now and then whether the other end of a connection still exists, for connections without
/// timeouts.
pub fn notice_lost_peer(stream: &TcpStream) {
    // Failures don't matter: without these options a lost host is noticed later.
    let _ = sockopt::set_socket_keepalive(stream, true);
    let _ = sockopt::set_tcp_keepidle(stream, KEEP_ALIVE_IDLE);
    let _ = sockopt::set_tcp_keepintvl(stream, KEEP_ALIVE_INTERVAL);
}

/// Sets how long a client may leave packets unanswered.
fn limit_silence(stream: &TcpStream, clients: Clients) -> rustix::io::Result<()> {
    if clients == Clients::Public {
        // TCP_USER_TIMEOUT would also disconnect a client that answers but doesn't read. Without it the kernel gives up
        // on unacknowledged data after net.ipv4.tcp_retries2, about 15 minutes.
        return sockopt::set_tcp_keepcnt(stream, KEEP_ALIVE_PROBES);
    }
    sockopt::set_tcp_user_timeout(stream, u32::try_from(USER_TIMEOUT.as_millis()).unwrap_or(u32::MAX))
}

/// Accepts the next connection.
pub(super) async fn accept(
    listener: &TcpListener,
    table: &ConnectionTable,
    clients: Clients,
) -> (TcpStream, SocketAddr) {
    loop {
        match listener.accept().await {
            Ok((stream, peer)) => {
                // Failures don't matter: without the first option the connection is slower, and without the second lost
                // clients are noticed later.
                let _ = stream.set_nodelay(true);
                let _ = limit_silence(&stream, clients);
                return (stream, peer);
            }
            Err(error) => {
                // The process has probably no free file descriptors; connections that end will free some.
                tracing::warn!(
                    %error,
                    "can't accept a connection; if this repeats, raise the limit of open files (ulimit -n, LimitNOFILE= of \
                     the unit)"
                );
                table.close_idle();
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn accepted(clients: Clients) -> TcpStream {
        let listener = listen_for_browsers([127, 0, 0, 1].into(), 0).unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        accept(&listener, &ConnectionTable::new(1), clients).await.0
    }

    /// The timers are the kernel's, and too long to wait for.
    #[tokio::test]
    async fn public_clients_may_pause_but_must_answer_probes() {
        let public = accepted(Clients::Public).await;
        assert_eq!(sockopt::tcp_user_timeout(&public).unwrap(), 0);
        assert!(sockopt::socket_keepalive(&public).unwrap());
        let probing = sockopt::tcp_keepintvl(&public).unwrap() * sockopt::tcp_keepcnt(&public).unwrap();
        assert_eq!(sockopt::tcp_keepidle(&public).unwrap() + probing, USER_TIMEOUT);
        for clients in [Clients::Cluster, Clients::Browsers] {
            assert_eq!(sockopt::tcp_user_timeout(accepted(clients).await).unwrap(), 75_000);
        }
    }
}
