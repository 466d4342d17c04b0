//! The phase before a server without data starts. The member answers `srvr` on the client port so that its
//! peers can see its state, and polls theirs. It also answers while a failed server waits for its restart.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use background::JoinSet;
use security::Stream;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::probe::{self, Probe};
use crate::EnsembleTls;
use crate::logic::answers::Answer;
use crate::logic::{Membership, Mode, Peer, Server};

/// Timeout for a client's command.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum concurrent clients. Schedulers and masters also try to connect, and are disconnected immediately.
const MAX_CLIENTS: usize = 100;
/// Pause after a failed `accept`.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Answers `srvr` in ZooKeeper's place until dropped.
#[derive(Debug)]
pub(crate) struct WaitingListener {
    #[cfg(test)]
    pub address: SocketAddr,
    answer: watch::Sender<String>,
    listener: JoinSet<()>,
}

impl WaitingListener {
    pub(crate) async fn open(
        client: SocketAddr,
        tls: Option<EnsembleTls>,
        first_answer: String,
    ) -> io::Result<WaitingListener> {
        let listener = TcpListener::bind(client).await?;
        let (answer, current) = watch::channel(first_answer);
        let mut tasks = JoinSet::new();
        #[cfg(test)]
        let address = listener.local_addr()?;
        tasks.spawn(serve(listener, tls, current));
        Ok(WaitingListener {
            #[cfg(test)]
            address,
            answer,
            listener: tasks,
        })
    }

    /// Frees the port.
    pub(super) async fn close(mut self) {
        self.listener.shutdown().await;
    }

    pub(super) fn publish(&self, answer: String) {
        self.answer.send_replace(answer);
    }
}

async fn serve(listener: TcpListener, tls: Option<EnsembleTls>, answer: watch::Receiver<String>) {
    let mut clients = JoinSet::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        // Reap finished clients, so that the count below has only open ones.
        while clients.try_join_next().is_some() {}
        if clients.len() < MAX_CLIENTS {
            let text = answer.borrow().clone();
            let tls = tls.clone();
            clients.spawn(async move {
                // A client that is gone needs no answer.
                let _ = timeout(COMMAND_TIMEOUT, reply(stream, tls, text)).await;
            });
        }
    }
}

async fn reply(stream: TcpStream, tls: Option<EnsembleTls>, text: String) -> io::Result<()> {
    let peer = stream.peer_addr()?;
    let mut stream = match tls {
        Some(tls) => tls.server.accept(stream, peer).await.ok_or(io::ErrorKind::PermissionDenied)?.0,
        None => Stream::Plain(stream),
    };
    let mut word = [0; 4];
    stream.read_exact(&mut word).await?;
    if &word == b"srvr" {
        stream.write_all(text.as_bytes()).await?;
        stream.shutdown().await?;
    }
    Ok(())
}

/// Formats the server list for comparison between members.
pub(crate) fn describe(members: &Membership) -> String {
    let server = |server: &Server| format!("{}={}", server.id, server.host);
    members.servers.iter().map(server).collect::<Vec<_>>().join(",")
}

/// Returns the name and state of each other server.
pub(crate) async fn query_peers<'m>(
    probe: &Probe,
    own_id: u8,
    members: &'m Membership,
) -> Vec<(&'m str, Peer)> {
    let others = members.servers.iter().filter(|server| server.id != own_id).collect();
    let list = describe(members);
    let answers = probe.statuses(others).await;
    answers.into_iter().map(|(server, answer)| (server.host.as_str(), peer(answer, &list))).collect()
}

/// Classifies a peer's answer. `own_list` is this server's list of members, which a waiting peer must share.
fn peer(answer: Option<Answer>, own_list: &str) -> Peer {
    match answer {
        None | Some(Answer::Failed(_) | Answer::Refused) => Peer::Silent,
        Some(Answer::Serving(statistics))
            if matches!(statistics.mode, Mode::Leader | Mode::Follower | Mode::Observer) =>
        {
            Peer::Serving
        }
        Some(Answer::Waiting(waiting)) if waiting.servers == own_list => Peer::Waiting(waiting.start_state),
        Some(Answer::Waiting(_)) => Peer::Disagreeing,
        // A single server may have data, but isn't a majority.
        Some(Answer::Serving(_) | Answer::NotServing | Answer::Unknown) => Peer::Alone,
    }
}

/// Fetches the committed member list from the peers. Returns `None` if none of them reports it.
pub(crate) async fn agreed_members(probe: &Probe, own_id: u8, members: &Membership) -> Option<Membership> {
    for server in members.servers.iter().filter(|server| server.id != own_id) {
        let answer = probe.command(&probe::address_of(server), "conf").await.unwrap_or_default();
        let reported = Membership::parse_configuration(&answer, server.ports);
        if !reported.servers.is_empty() && reported.version > 0 {
            return Some(reported);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::logic::answers::Waiting;
    use crate::logic::{Ports, StartState};

    #[tokio::test]
    async fn members_see_each_other_before_they_start() {
        // An address of the loopback that belongs to this test process.
        let [_, high, middle, low] = std::process::id().to_be_bytes();
        let ip = std::net::Ipv4Addr::new(127, 64 | (high & 63), middle, low);
        let port = |port| SocketAddr::from((ip, port));
        let members =
            Membership::parse_list(&format!("{ip}:7001,{ip}:7002,{ip}:7003"), Ports::default()).unwrap();
        let waiting = |start_state, servers: &str| {
            Waiting { start_state, servers: servers.to_owned(), reason: "a test".to_owned() }.text()
        };
        let probe = Probe::default();
        let list = describe(&members);
        let listener =
            WaitingListener::open(port(7002), None, waiting(StartState::Empty, &list)).await.unwrap();
        let other = WaitingListener::open(port(7003), None, waiting(StartState::Empty, "1=x")).await.unwrap();
        let peers = |found: Vec<(&str, Peer)>| found.into_iter().map(|(_, peer)| peer).collect::<Vec<_>>();
        let seen = peers(query_peers(&probe, 1, &members).await);
        assert_eq!(seen, [Peer::Waiting(StartState::Empty), Peer::Disagreeing]);
        listener.publish(waiting(StartState::Ready, &list));
        other.close().await;
        let seen = peers(query_peers(&probe, 1, &members).await);
        assert_eq!(seen, [Peer::Waiting(StartState::Ready), Peer::Silent]);
        assert_eq!(agreed_members(&probe, 1, &members).await, None);
    }
}
