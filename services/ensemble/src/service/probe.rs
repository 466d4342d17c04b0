//! Probes servers with ZooKeeper's four-letter commands, and tests whether the ensemble accepts writes.

use std::io;
use std::io::ErrorKind::{BrokenPipe, ConnectionReset, InvalidData};
use std::time::{Duration, Instant};

use coordination::{HostPort, Session, ZooKeeperUrl};
use security::Stream;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::logic::{Answer, Server};
use crate::{EnsembleTls, Tunnel};

/// Timeout for the answer to a command.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum response size in bytes.
const MAX_ANSWER: u64 = 1 << 20;
/// Session timeout of the write test. A server that is silent for a fifth of it has failed the test.
const WRITE_TEST_SESSION: Duration = Duration::from_secs(15);
/// A write test that fails sooner was refused, for example because the host has too many connections.
const MIN_HANG: Duration = Duration::from_secs(2);

/// Returns a server's client address.
pub(crate) fn address_of(server: &Server) -> HostPort {
    HostPort { host: server.reachable_host().to_owned(), port: server.ports.client }
}

/// Connects to servers, with TLS if the ensemble requires it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Probe {
    pub tls: Option<EnsembleTls>,
}

/// The address at which a ZooKeeper client reaches a server, until this is dropped.
#[derive(Debug)]
pub(crate) struct Route {
    pub address: String,
    _tunnel: Option<Tunnel>,
}

impl Probe {
    /// The answer of a server to a four-letter command; none if it doesn't answer in time, and empty if it accepts the
    /// connection and closes it.
    pub(crate) async fn command(&self, server: &HostPort, command: &str) -> Option<String> {
        let ask = async {
            let stream = match TcpStream::connect((server.host.as_str(), server.port)).await {
                // The reset can arrive before this task learns that the connection was established. If a FIN
                // came first, Linux reports EPIPE.
                Err(error) if matches!(error.kind(), ConnectionReset | BrokenPipe) => {
                    return Some(String::new());
                }
                connected => connected.ok()?,
            };
            let mut answer = Vec::new();
            match self.exchange(stream, &server.host, command, &mut answer).await {
                // The handshake failed, so this is not a member of the ensemble.
                Err(error) if error.kind() == InvalidData => None,
                _ => Some(String::from_utf8_lossy(&answer).into_owned()),
            }
        };
        timeout(ANSWER_TIMEOUT, ask).await.ok()?
    }

    /// Sends a four-letter command and reads the response into `answer`, which keeps what has arrived even after an error.
    async fn exchange(
        &self,
        stream: TcpStream,
        host: &str,
        command: &str,
        answer: &mut Vec<u8>,
    ) -> io::Result<usize> {
        let mut stream = match &self.tls {
            Some(tls) => Box::pin(tls.client.connect(host, stream)).await?,
            None => Stream::Plain(stream),
        };
        stream.write_all(command.as_bytes()).await?;
        stream.flush().await?;
        stream.take(MAX_ANSWER).read_to_end(answer).await
    }

    /// Queries a server's status. Returns `None` if it doesn't respond.
    pub(crate) async fn status(&self, server: &HostPort) -> Option<Answer> {
        let mut answer = self.command(server, "srvr").await?;
        // A server also closes all connections once when it changes its role or exits.
        if answer.is_empty() {
            answer = self.command(server, "srvr").await?;
        }
        Some(if answer.is_empty() { Answer::Refused } else { Answer::parse(&answer) })
    }

    /// Queries several servers in parallel, preserving their order.
    pub(crate) async fn statuses<'s>(&self, servers: Vec<&'s Server>) -> Vec<(&'s Server, Option<Answer>)> {
        let requests = servers.into_iter().map(|server| {
            let address = address_of(server);
            let probe = self.clone();
            (server, background::spawn(async move { probe.status(&address).await }))
        });
        let requests: Vec<_> = requests.collect();
        let mut answers = Vec::with_capacity(requests.len());
        for (server, request) in requests {
            answers.push((server, request.await.ok().flatten()));
        }
        answers
    }

    /// The address for a ZooKeeper client: the server's own, or with TLS that of a new loopback tunnel to it.
    pub(crate) fn route(&self, server: &HostPort) -> io::Result<Route> {
        let Some(tls) = self.tls.clone() else {
            return Ok(Route { address: server.to_string(), _tunnel: None });
        };
        let server = server.clone();
        let tunnel = Tunnel::open(tls, move || Some(server.clone()))?;
        Ok(Route { address: tunnel.address().to_string(), _tunnel: Some(tunnel) })
    }

    /// Opens and closes a session, which is a write that a quorum must commit. Returns `None` if the result is
    /// inconclusive.
    pub(crate) async fn accepts_writes(&self, server: &HostPort) -> Option<bool> {
        let route = self.route(server).ok()?;
        // The path is not used.
        let url: ZooKeeperUrl = format!("zk://{}/test", route.address).parse().ok()?;
        let start = Instant::now();
        match timeout(WRITE_TEST_SESSION, Box::pin(Session::try_open(&url, WRITE_TEST_SESSION))).await {
            Ok(Ok(_session)) => Some(true),
            _ if start.elapsed() < MIN_HANG => None,
            _ => Some(false),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn closed_connection_counts_as_refused_not_timed_out() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address: HostPort = listener.local_addr().unwrap().to_string().parse().unwrap();
        let probe = Probe::default();
        let refuse = async {
            drop(listener.accept().await);
            drop(listener.accept().await);
        };
        let (answer, ()) = tokio::join!(probe.status(&address), refuse);
        assert_eq!(answer, Some(Answer::Refused));
    }
}
