//! Forwards queries to other DNS servers. The client's packet is sent unchanged but for its id, so that all its options
//! are kept.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use background::JoinSet;
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::Name;
use model::problems::{Problem, ProblemKind, Subject};
use tokio::net::{TcpStream, UdpSocket};
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{Instant, timeout};

use super::host_resolvers::HostResolvers;
use super::query_server::{read, write};
use crate::config::Resolvers;
use crate::logic::failure;

/// The next server is queried, too, if one has not responded for this long. The first response is used.
const NEXT_SERVER_DELAY: Duration = Duration::from_secs(1);
/// Maximum forwarded UDP queries in flight.
const MAX_QUERIES: usize = 4096;
/// Longest DNS message.
const MAX_MESSAGE: usize = 65_535;
/// Time after which the host's resolvers are read again.
const RESOLV_CONF_TTL: Duration = Duration::from_secs(5);

/// Forwards queries to the servers of their domain.
pub(super) struct Forwarder {
    resolvers: Resolvers,
    /// Address of this server itself.
    listener: SocketAddr,
    /// As in [`crate::Config`].
    pub(super) peers: Option<watch::Receiver<Vec<IpAddr>>>,
    sets_truncated: bool,
    host_servers: Mutex<(Option<Instant>, Arc<[SocketAddr]>)>,
    /// Whether an outside name was refused. Until then, a host without any name server may be offline on purpose.
    has_refused: AtomicBool,
    queries: Arc<Semaphore>,
}

impl Forwarder {
    pub(super) fn new(mut resolvers: Resolvers, listener: SocketAddr, sets_truncated: bool) -> Forwarder {
        let zone_servers = resolvers.zones.iter_mut().map(|(_, servers)| servers);
        for servers in resolvers.others.iter_mut().chain(zone_servers) {
            if servers.iter().any(|server| is_self(listener, *server)) {
                tracing::warn!(own = %listener, "--resolvers or --zone_resolvers lists this server itself; ignoring that entry");
                servers.retain(|server| !is_self(listener, *server));
            }
        }
        let queries = Arc::new(Semaphore::new(MAX_QUERIES));
        Forwarder {
            resolvers,
            listener,
            peers: None,
            has_refused: AtomicBool::new(false),
            sets_truncated,
            host_servers: Mutex::new((None, [].into())),
            queries,
        }
    }

    /// Reserves room for one more query; none if too many are waiting.
    pub(super) fn permit(&self) -> Option<OwnedSemaphorePermit> {
        self.queries.clone().try_acquire_owned().ok()
    }

    /// Forwards a query and returns the response, or `None` if the packet is not a query.
    pub(super) async fn forward(&self, name: &Name, query: &[u8], by_tcp: bool) -> Option<Vec<u8>> {
        let servers = self.servers_for(name).await;
        // Bare names and reverse lookups don't count, since they also occur in a cluster that needs no resolver.
        if servers.is_empty() && name.num_labels() > 1 && !name.to_ascii().ends_with(".arpa.") {
            self.has_refused.store(true, Ordering::Relaxed);
        }
        // Mesos-DNS: REFUSED without any server, SERVFAIL if no server responds.
        let code = if servers.is_empty() { ResponseCode::Refused } else { ResponseCode::ServFail };
        let answer = first_answer(&servers, query, by_tcp, self.resolvers.timeout).await;
        let Some(mut answer) = answer else { return failure(query, code) };
        if !by_tcp && !self.sets_truncated {
            answer[2] &= !TRUNCATED;
        }
        Some(answer)
    }

    /// The servers for a name: those of its zone, else those in `--resolvers`, else the host's, which are cached briefly.
    async fn servers_for(&self, name: &Name) -> Arc<[SocketAddr]> {
        if let Some((_, servers)) = self.resolvers.zones.iter().find(|(zone, _)| zone.zone_of(name)) {
            return servers.as_slice().into();
        }
        if let Some(servers) = &self.resolvers.others {
            return servers.as_slice().into();
        }
        // The cache is the time of the last read, and the servers.
        let mut cache = self.host_servers.lock().await;
        if cache.0.is_none_or(|read_at| read_at.elapsed() >= RESOLV_CONF_TTL) {
            let servers = self.host_resolvers().await.unwrap_or_default().into();
            *cache = (Some(Instant::now()), servers);
        }
        cache.1.clone()
    }

    /// The host's resolvers without the cluster's own DNS servers. `None` if the host queries only the cluster.
    async fn host_resolvers(&self) -> Option<Vec<SocketAddr>> {
        let peers = self.peers.as_ref().map(|peers| peers.borrow().clone()).unwrap_or_default();
        let is_of_cluster = |server: &SocketAddr| {
            is_self(self.listener, *server)
                || (server.port() == self.listener.port() && peers.contains(&server.ip()))
        };
        // The file of systemd-resolved omits servers on other ports, and those for single domains of a link.
        HostResolvers::read().await.choose(is_of_cluster, self.peers.is_some())
    }

    /// Reports a host that has no resolver but the cluster; never returns.
    pub(super) async fn report_problems(self: Arc<Self>) {
        loop {
            let lacks_resolvers = self.resolvers.others.is_none()
                && self
                    .host_resolvers()
                    .await
                    .is_none_or(|servers| servers.is_empty() && self.has_refused.load(Ordering::Relaxed));
            let cause = "names outside the cluster are refused, because the host has no upstream name server";
            let remedy = "give the server --resolvers, or add an upstream name server to /etc/resolv.conf";
            let problem = lacks_resolvers
                .then(|| Problem::warning(ProblemKind::NoResolvers, Subject::this_host(), cause, remedy));
            serving::problems::set("resolvers", problem);
            tokio::time::sleep(RESOLV_CONF_TTL).await;
        }
    }
}

/// Whether a server is this one, which listens at `listener`. Forwarding to itself would be an endless loop.
fn is_self(listener: SocketAddr, server: SocketAddr) -> bool {
    let is_own_address = listener.ip() == server.ip()
        || (listener.ip().is_unspecified() && serving::address::is_own(server.ip()));
    listener.port() == server.port() && is_own_address
}

/// Queries the servers in turn, without waiting long for each. Returns the first response that is neither SERVFAIL nor
/// REFUSED, or else any response.
async fn first_answer(
    servers: &[SocketAddr],
    query: &[u8],
    by_tcp: bool,
    server_timeout: Duration,
) -> Option<Vec<u8>> {
    let query: Arc<[u8]> = query.into();
    let mut exchanges = JoinSet::new();
    let mut untried = servers.iter();
    let mut rejection = None;

    loop {
        let next_server = untried.next();
        if let Some(server) = next_server {
            let server = *server;
            let query = query.clone();
            exchanges.spawn(async move {
                let answer = timeout(server_timeout, exchange(server, &query, by_tcp)).await;
                answer.unwrap_or_else(|late| Err(late.into())).map_err(|error| (server, error))
            });
        }

        // After the last server, only the timeout remains.
        let pause =
            if next_server.is_some() { NEXT_SERVER_DELAY.min(server_timeout) } else { server_timeout };
        // From the outside in: the pause, whether any exchange is left, whether its task finished, and its own result.
        match timeout(pause, exchanges.join_next()).await {
            Ok(Some(Ok(Ok(answer)))) if is_good(&answer) => return Some(answer),
            Ok(Some(Ok(Ok(answer)))) => rejection = Some(answer),
            Ok(Some(Ok(Err((server, error))))) => tracing::debug!(%server, %error, "no answer to a query"),
            Ok(Some(Err(_))) | Err(_) => {}
            Ok(None) => return rejection,
        }
    }
}

/// Sends a query and waits for the response.
async fn exchange(server: SocketAddr, query: &[u8], by_tcp: bool) -> io::Result<Vec<u8>> {
    let mut query = query.to_vec();
    // A random id and port protect against forged responses.
    let client_id = [query[0], query[1]];
    getrandom::fill(&mut query[..2]).map_err(io::Error::other)?;

    let mut answer = if by_tcp {
        let mut stream = TcpStream::connect(server).await?;
        write(&mut stream, &query).await?;
        let answer = read(&mut stream).await?.filter(|answer| is_answer(answer, &query));
        answer.ok_or(io::ErrorKind::InvalidData)?
    } else {
        let unspecified: IpAddr =
            if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let socket = UdpSocket::bind((unspecified, 0)).await?;
        socket.connect(server).await?;
        socket.send(&query).await?;

        let mut answer = vec![0; MAX_MESSAGE];
        loop {
            let length = socket.recv(&mut answer).await?;
            if is_answer(&answer[..length], &query) {
                answer.truncate(length);
                break answer;
            }
        }
    };

    answer[..2].copy_from_slice(&client_id);
    Ok(answer)
}

/// Flags in the third byte of a message: QR (response) and TC (truncated).
const RESPONSE: u8 = 0x80;
const TRUNCATED: u8 = 0x02;

/// Whether a packet has a whole header and is the response to this query.
fn is_answer(packet: &[u8], query: &[u8]) -> bool {
    packet.len() >= 12 && packet[..2] == query[..2] && packet[2] & RESPONSE != 0
}

/// Whether a response is neither SERVFAIL nor REFUSED. After those, another server may know the name.
fn is_good(answer: &[u8]) -> bool {
    let code = u16::from(answer[3] & 0x0f);
    [ResponseCode::ServFail, ResponseCode::Refused].iter().all(|bad| u16::from(*bad) != code)
}

#[cfg(test)]
mod tests {
    use hickory_proto::op::{Message, MessageType, OpCode, Query};
    use hickory_proto::rr::RecordType;

    use super::*;

    const LIMIT: Duration = Duration::from_secs(5);

    /// A server that answers each query with this code, truncated, and before that with a response that has a wrong id.
    async fn server(code: ResponseCode) -> SocketAddr {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();
        tokio::spawn(async move {
            let mut query = [0; 512];
            loop {
                let (length, client) = socket.recv_from(&mut query).await.unwrap();
                let mut answer = failure(&query[..length], code).unwrap();
                answer[2] |= TRUNCATED;
                let mut forged = answer.clone();
                forged[0] ^= 1;
                forged[3] = 0;
                socket.send_to(&forged, client).await.unwrap();
                socket.send_to(&answer, client).await.unwrap();
            }
        });
        address
    }

    /// An address without a server.
    async fn closed_address() -> SocketAddr {
        UdpSocket::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap()
    }

    fn query(name: &str) -> Vec<u8> {
        let mut message = Message::new(4711, MessageType::Query, OpCode::Query);
        message.add_query(Query::query(Name::from_ascii(name).unwrap(), RecordType::A));
        message.to_vec().unwrap()
    }

    async fn forward(zones: Vec<(&str, Vec<SocketAddr>)>, others: Vec<SocketAddr>, name: &str) -> Message {
        let zones = zones.into_iter().map(|(zone, servers)| (Name::from_ascii(zone).unwrap(), servers));
        let resolvers =
            Resolvers { zones: zones.collect(), others: Some(others), timeout: testkit::timeout(LIMIT) };
        let forwarder = Forwarder::new(resolvers, "127.0.0.1:53".parse().unwrap(), false);
        let answer = forwarder.forward(&Name::from_ascii(name).unwrap(), &query(name), false).await.unwrap();
        let answer = Message::from_vec(&answer).unwrap();
        assert_eq!((answer.metadata.id, answer.metadata.truncation), (4711, false));
        answer
    }

    #[tokio::test]
    async fn first_valid_upstream_answer_wins() {
        let (dead, failing) = (closed_address().await, server(ResponseCode::ServFail).await);
        let good = server(ResponseCode::NXDomain).await;
        for (servers, code) in [
            (vec![], ResponseCode::Refused),
            (vec![dead], ResponseCode::ServFail),
            (vec![dead, good], ResponseCode::NXDomain),
            (vec![failing, dead, good], ResponseCode::NXDomain),
            (vec![server(ResponseCode::Refused).await, dead], ResponseCode::Refused),
        ] {
            let answer = forward(Vec::new(), servers.clone(), "a.example.").await;
            assert_eq!(answer.metadata.response_code, code, "{servers:?}");
        }
    }

    #[tokio::test]
    async fn zones_can_have_their_own_resolvers() {
        let (other, consul) = (server(ResponseCode::NXDomain).await, server(ResponseCode::NoError).await);
        for (name, code) in [
            ("a.consul.", ResponseCode::NoError),
            ("A.CONSUL.", ResponseCode::NoError),
            ("aconsul.", ResponseCode::NXDomain),
        ] {
            let answer = forward(vec![("consul.", vec![consul])], vec![other], name).await;
            assert_eq!(answer.metadata.response_code, code, "{name}");
        }
    }

    #[test]
    fn server_never_forwards_to_itself() {
        let is_self =
            |listener: &str, server: &str| super::is_self(listener.parse().unwrap(), server.parse().unwrap());
        assert!(is_self("127.0.0.1:53", "127.0.0.1:53") && is_self("0.0.0.0:53", "127.0.0.53:53"));
        assert!(!is_self("127.0.0.1:8053", "127.0.0.1:53") && !is_self("127.0.0.1:53", "127.0.0.53:53"));
        let [listener, other]: [SocketAddr; 2] =
            ["127.0.0.1:53", "10.0.0.1:53"].map(|text| text.parse().unwrap());
        let zones = vec![(Name::from_ascii("consul.").unwrap(), vec![listener])];
        let resolvers = Resolvers { zones, others: Some(vec![listener, other]), timeout: LIMIT };
        let left = Forwarder::new(resolvers, listener, true).resolvers;
        assert!(left.zones[0].1.is_empty() && left.others == Some(vec![other]), "{left:?}");
    }
}
