//! Receives DNS queries, answers those for the cluster's domain, and forwards the rest.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::Name;
use model::random::SeededRng;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;

use super::datagrams::{Queries, Replies};
use super::forwarder::Forwarder;
use crate::logic::{Directory, Outcome, Responder, failure, is_internal};
use crate::metrics::Counters;

/// Timeout for an idle TCP connection, and for sending a response.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum concurrent TCP connections. Others wait in the listen backlog.
const MAX_CONNECTIONS: usize = 1000;
/// Pause after a failed `recv` or `accept`, since the cause may last.
const ERROR_PAUSE: Duration = Duration::from_millis(100);

#[derive(Clone)]
pub(super) struct QueryServer {
    pub is_internal: bool,
    pub responder: Arc<Responder>,
    pub forwarder: Arc<Forwarder>,
    pub directory: watch::Receiver<Directory>,
    pub counters: Arc<Counters>,
}

impl QueryServer {
    /// Whether this client gets answers. An internal server answers only private addresses and agents.
    fn serves(&self, directory: &Directory, client: SocketAddr) -> bool {
        let agents = || directory.tables().agents().map(|(_, agent)| agent.address.ip());
        !self.is_internal || is_internal(client.ip(), agents())
    }

    /// Serves queries from a UDP socket; never returns.
    pub(super) async fn serve_udp(self, socket: UdpSocket) {
        let socket = Arc::new(socket);
        let mut random = random();
        let mut queries = Queries::default();
        let mut replies = Replies::default();
        loop {
            match queries.receive(&socket).await {
                Ok(()) => {
                    self.respond_to_all(&socket, &queries, &mut replies, &mut random);
                    replies.send(&socket).await;
                }
                Err(error) => {
                    tracing::debug!(%error, "failed to receive queries over UDP");
                    tokio::time::sleep(ERROR_PAUSE).await;
                }
            }
        }
    }

    /// Writes the replies to some queries. The lock on the records is taken once for all.
    fn respond_to_all(
        &self,
        socket: &Arc<UdpSocket>,
        queries: &Queries,
        replies: &mut Replies,
        random: &mut SeededRng,
    ) {
        let directory = self.directory.borrow();
        let mut plain_count = 0;
        for (query, client) in queries.iter().filter(|(_, client)| self.serves(&directory, *client)) {
            let answer = |reply: &mut Vec<u8>| {
                self.responder.answer_addresses(&directory, query, false, random, reply)
            };
            if replies.add(client, answer) {
                plain_count += 1;
                continue;
            }

            let reply = match self.responder.respond_to_any(&directory, query, false, random) {
                Outcome::Reply(reply) => {
                    self.counters.authoritative.count(Some(&reply));
                    Some(reply)
                }
                Outcome::Forward(name) => self.forward(socket, query, name, client),
                Outcome::Ignore => None,
            };
            replies.add(client, |replies| {
                replies.extend_from_slice(reply.as_deref().unwrap_or_default());
                reply.is_some()
            });
        }

        self.counters.authoritative.add_successes(plain_count);
    }

    /// Forwards a query, waits for its response, and counts the result.
    async fn exchange(&self, name: &Name, query: &[u8], by_tcp: bool) -> Option<Vec<u8>> {
        let reply = self.forwarder.forward(name, query, by_tcp).await;
        self.counters.forwarded.count(reply.as_deref());
        reply
    }

    /// Forwards a query in the background, which also replies. If too many are waiting, returns a SERVFAIL to send instead.
    fn forward(
        &self,
        socket: &Arc<UdpSocket>,
        query: &[u8],
        name: Name,
        client: SocketAddr,
    ) -> Option<Vec<u8>> {
        let Some(permit) = self.forwarder.permit() else { return failure(query, ResponseCode::ServFail) };
        let server = self.clone();
        let socket = socket.clone();
        let query = query.to_vec();
        background::spawn(async move {
            let _permit = permit;
            let Some(reply) = server.exchange(&name, &query, false).await else { return };
            if let Err(error) = socket.send_to(&reply, client).await {
                tracing::debug!(%client, %error, "failed to send a response");
            }
        });
        None
    }

    /// Serves TCP connections; never returns.
    pub(super) async fn serve_tcp(self, listener: TcpListener) {
        let connections = Arc::new(Semaphore::new(MAX_CONNECTIONS));
        loop {
            // The semaphore is never closed.
            let permit = connections.clone().acquire_owned().await;
            match listener.accept().await {
                Ok((_, client)) if !self.serves(&self.directory.borrow(), client) => {}
                Ok((stream, client)) => {
                    let server = self.clone();
                    background::spawn(async move {
                        let _permit = permit;
                        if let Err(error) = server.serve_connection(stream).await {
                            tracing::debug!(%client, %error, "a connection failed");
                        }
                    });
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to accept a connection; the limit of open files may be too low");
                    tokio::time::sleep(ERROR_PAUSE).await;
                }
            }
        }
    }

    /// Answers the queries of a connection one after the other until the client closes it.
    async fn serve_connection(self, mut stream: TcpStream) -> io::Result<()> {
        // A failure only makes the connection slower.
        let _ = stream.set_nodelay(true);
        let mut random = random();
        while let Some(query) = timeout(IDLE_TIMEOUT, read(&mut stream)).await?? {
            let outcome = self.responder.respond(&self.directory.borrow(), &query, true, &mut random);
            let reply = match outcome {
                Outcome::Reply(reply) => {
                    self.counters.authoritative.count(Some(&reply));
                    Some(reply)
                }
                Outcome::Forward(name) => self.exchange(&name, &query, true).await,
                Outcome::Ignore => None,
            };
            let Some(reply) = reply else { return Ok(()) };
            timeout(IDLE_TIMEOUT, write(&mut stream, &reply)).await??;
        }
        Ok(())
    }
}

/// Random numbers for the order of records; each worker has its own.
fn random() -> SeededRng {
    SeededRng::new(getrandom::u64().unwrap_or_default())
}

/// Reads a message with its length prefix; none at the end of the connection.
pub(super) async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<Vec<u8>>> {
    let length = match stream.read_u16().await {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        length => length?,
    };
    let mut message = vec![0; length.into()];
    stream.read_exact(&mut message).await?;
    Ok(Some(message))
}

/// Writes a message with its length prefix.
pub(super) async fn write(stream: &mut (impl AsyncWrite + Unpin), message: &[u8]) -> io::Result<()> {
    let length = u16::try_from(message.len()).map_err(io::Error::other)?;
    // In one write, since some clients take the first packet for the whole message.
    stream.write_all(&[&length.to_be_bytes()[..], message].concat()).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn tcp_messages_are_length_prefixed() {
        let (mut client, mut server) = tokio::io::duplex(100);
        write(&mut client, b"one").await.unwrap();
        write(&mut client, b"").await.unwrap();
        client.write_all(&[0, 9, 1]).await.unwrap();
        drop(client);
        assert_eq!(read(&mut server).await.unwrap().unwrap(), b"one");
        assert_eq!(read(&mut server).await.unwrap().unwrap(), b"");
        assert_eq!(read(&mut server).await.unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
        assert!(read(&mut server).await.unwrap().is_none());
    }
}
