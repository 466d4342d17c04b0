//! Connections to drivers, on which master and agent send their messages.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use rustix::net::sockopt::set_tcp_user_timeout;
use security::{ClientTls, Stream, TlsError, TlsSettings, await_optional};
use serving::server::notice_lost_peer;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, ReadHalf, WriteHalf};
use tokio::net::TcpSocket;
use tokio::time::timeout;

use crate::Peer;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// A driver that doesn't take a message within this time is disconnected.
const SEND_TIMEOUT: Duration = Duration::from_secs(60);
/// Time that a driver has to read the last messages of a link that is closed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// A host that acknowledges no data for this long is lost. The same as for accepted connections.
const USER_TIMEOUT_MS: u32 = 75_000;
/// Send buffer in bytes. By default the kernel would use megabytes for each driver that doesn't read.
const SEND_BUFFER: u32 = 256 << 10;

/// An encoded message for a driver.
#[derive(Clone, PartialEq, Eq)]
pub struct Message {
    /// Name of its type in the package `mesos.internal`.
    pub name: &'static str,
    pub body: Vec<u8>,
    /// The PID that it names as its sender, unless that is the link's own.
    pub from: Option<String>,
}

/// Hides the body, which may have secrets of a task.
impl std::fmt::Debug for Message {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} of {} bytes", self.name, self.body.len())
    }
}

/// Opens links.
#[derive(Clone, Debug, Default)]
pub struct Connector {
    tls: Option<ClientTls>,
}

impl Connector {
    /// Loads the certificates, if there is a CA that can verify those of drivers.
    pub fn load(tls: Option<&TlsSettings>) -> Result<Connector, TlsError> {
        Ok(Connector { tls: tls.filter(|tls| tls.has_ca()).cloned().map(ClientTls::load).transpose()? })
    }

    /// Reloads changed certificates; never returns.
    pub fn watch_files(&self) -> impl Future<Output = ()> + Send + use<> {
        await_optional(self.tls.as_ref().map(ClientTls::watch_files))
    }

    /// Connects to the sender of a message. `local_pid` is the PID that messages on the link name as their sender.
    pub async fn connect(&self, peer: &Peer, local_pid: &str) -> io::Result<Link> {
        let address = peer.reply_address();
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        self.connect_socket(socket, address, peer, local_pid).await
    }

    /// Like [`Connector::connect`], with a socket that was created in the sender's own network namespace.
    pub async fn connect_within(&self, socket: TcpSocket, peer: &Peer, local_pid: &str) -> io::Result<Link> {
        self.connect_socket(socket, (peer.source, peer.pid.address().port()).into(), peer, local_pid).await
    }

    /// Connects `socket` to `address`, with TLS if the peer's own connection has it.
    async fn connect_socket(
        &self,
        socket: TcpSocket,
        address: SocketAddr,
        peer: &Peer,
        local_pid: &str,
    ) -> io::Result<Link> {
        let no_ca = || io::Error::other("the driver uses TLS, and there is no --ssl_ca_file to verify it");
        let tls = peer.is_encrypted.then(|| self.tls.as_ref().ok_or_else(no_ca)).transpose()?;
        socket.set_send_buffer_size(SEND_BUFFER)?;
        let stream = timeout(CONNECT_TIMEOUT, socket.connect(address)).await??;
        stream.set_nodelay(true)?;
        notice_lost_peer(&stream);
        set_tcp_user_timeout(&stream, USER_TIMEOUT_MS)?;
        let stream = match tls {
            Some(tls) => tls.connect(&address.ip().to_string(), stream).await?,
            None => Stream::Plain(stream),
        };
        let (responses, requests) = tokio::io::split(stream);
        Ok(Link { responses, requests, receiver: peer.pid.id().to_owned(), local_pid: local_pid.to_owned() })
    }
}

/// A connection to a driver.
#[derive(Debug)]
pub struct Link {
    responses: ReadHalf<Stream>,
    requests: WriteHalf<Stream>,
    receiver: String,
    local_pid: String,
}

impl Link {
    /// Sends a message, without waiting for its response. After an error or a cancellation the link is unusable.
    pub async fn send(&mut self, message: &Message) -> io::Result<()> {
        let Link { responses, requests, receiver, local_pid } = self;
        let sender = message.from.as_ref().unwrap_or(local_pid);
        let head = format!(
            "POST /{receiver}/mesos.internal.{} HTTP/1.1\r\nUser-Agent: libprocess/{sender}\r\nLibprocess-From: {sender}\r\n\
             Connection: Keep-Alive\r\nHost: \r\nContent-Length: {}\r\n\r\n",
            message.name,
            message.body.len()
        );
        let request = [head.as_bytes(), &message.body].concat();
        let write = async {
            requests.write_all(&request).await?;
            requests.flush().await
        };
        // `discard` only returns when the driver has closed the connection.
        tokio::select! {
            // Responses first: otherwise they would pile up in the driver while many messages are sent.
            biased;
            () = discard(responses) => Err(io::ErrorKind::ConnectionReset.into()),
            written = timeout(SEND_TIMEOUT, write) => written?,
        }
    }

    /// Waits until the driver has closed the link, or its host is lost. Cancel safe.
    pub async fn ended(&mut self) {
        discard(&mut self.responses).await;
    }

    /// Closes the link so that the driver gets all messages: unread responses would reset the connection.
    pub async fn close(mut self) {
        let closing = async {
            if self.requests.shutdown().await.is_ok() {
                self.ended().await;
            }
        };
        // A driver that keeps the connection open has had its time.
        let _ = timeout(CLOSE_TIMEOUT, closing).await;
    }

    /// Sends a last message, and closes the link.
    pub async fn send_last(mut self, message: &Message) -> io::Result<()> {
        self.send(message).await?;
        self.close().await;
        Ok(())
    }
}

/// Reads responses until the connection ends. They contain nothing but `202 Accepted`.
async fn discard(responses: &mut ReadHalf<Stream>) {
    let mut buffer = [0; 512];
    while responses.read(&mut buffer).await.is_ok_and(|length| length > 0) {}
}
