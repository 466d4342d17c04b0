//! Probes servers with ZooKeeper's four-letter commands, and tests whether the ensemble accepts writes.

use std::time::{Duration, Instant};

use coordination::{HostPort, Session, ZooKeeperUrl};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::logic::{Answer, Server};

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

/// The answer of a server to a four-letter command; none if it doesn't answer in time.
pub(crate) async fn command(server: &HostPort, word: &str) -> Option<String> {
    let ask = async {
        let mut stream = TcpStream::connect((server.host.as_str(), server.port)).await?;
        stream.write_all(word.as_bytes()).await?;
        let mut answer = Vec::new();
        stream.take(MAX_ANSWER).read_to_end(&mut answer).await?;
        Ok::<_, std::io::Error>(answer)
    };
    // A server that is shutting down closes the connection without a response.
    let answer = timeout(ANSWER_TIMEOUT, ask).await.ok()?.ok().filter(|answer| !answer.is_empty())?;
    Some(String::from_utf8_lossy(&answer).into_owned())
}

/// Queries a server's status. Returns `None` if it doesn't respond.
pub(crate) async fn status(server: &HostPort) -> Option<Answer> {
    command(server, "srvr").await.map(|answer| Answer::parse(&answer))
}

/// Queries several servers in parallel, preserving their order.
pub(crate) async fn statuses(servers: Vec<&Server>) -> Vec<(&Server, Option<Answer>)> {
    let requests = servers.into_iter().map(|server| {
        let address = address_of(server);
        (server, tokio::spawn(async move { status(&address).await }))
    });
    let requests: Vec<_> = requests.collect();
    let mut answers = Vec::with_capacity(requests.len());
    for (server, request) in requests {
        answers.push((server, request.await.ok().flatten()));
    }
    answers
}

/// Opens and closes a session, which is a write that a quorum must commit. Returns `None` if the result is
/// inconclusive.
pub(crate) async fn accepts_writes(server: &HostPort) -> Option<bool> {
    // The path is not used.
    let url: ZooKeeperUrl = format!("zk://{server}/test").parse().ok()?;
    let start = Instant::now();
    match timeout(WRITE_TEST_SESSION, Box::pin(Session::open(&url, WRITE_TEST_SESSION))).await {
        Ok(Ok(_session)) => Some(true),
        _ if start.elapsed() < MIN_HANG => None,
        _ => Some(false),
    }
}
