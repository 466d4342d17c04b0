//! Answers the DNS queries of one container. Other names than those of services are forwarded from inside its network
//! namespace, so that its isolation applies.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use hickory_proto::op::{Message, Query};
use hickory_proto::rr::rdata::PTR;
use hickory_proto::rr::{Name, RData, Record, RecordType};
use locking::lock;
use model::services::stack_domain;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use super::directory::Directory;
use super::member::Member;
use crate::dns::DNS_PORT;
use crate::dns::relay::{is_usable, query_by_tcp, query_within, read_message, write_message};
use crate::dns::upstreams::failure;

/// Most forwarded queries and connections of one container. More are dropped, and clients retry.
const MAX_OPEN: usize = 256;
/// Timeout for an idle TCP connection.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for all name servers together. Most clients retry after five seconds.
const FORWARD_TIMEOUT: Duration = Duration::from_millis(4800);
/// In seconds.
const TTL: u32 = 5;

pub(super) struct Client {
    member: Member,
    namespace: OwnedFd,
    udp: UdpSocket,
    tcp: TcpListener,
    directory: Arc<Mutex<Directory>>,
}

/// A query as it was received.
struct Question {
    bytes: Vec<u8>,
    message: Message,
    /// In lower case, without the final dot.
    name: String,
    is_tcp: bool,
}

impl Question {
    fn parse(bytes: &[u8], is_tcp: bool) -> Option<Question> {
        let message = Message::from_vec(bytes).ok()?;
        let name = message.queries.first()?.name().to_ascii().trim_end_matches('.').to_ascii_lowercase();
        Some(Question { bytes: bytes.to_vec(), message, name, is_tcp })
    }

    fn empty_response(&self) -> Option<(Message, &Query)> {
        let request = &self.message.metadata;
        let query = self.message.queries.first()?;
        let mut response = Message::response(request.id, request.op_code);
        response.metadata.recursion_desired = request.recursion_desired;
        response.metadata.recursion_available = true;
        response.add_query(query.clone());
        Some((response, query))
    }

    /// The address whose name is asked for.
    fn reversed(&self) -> Option<Ipv4Addr> {
        self.message.queries.first().filter(|query| query.query_type() == RecordType::PTR)?;
        let address: Ipv4Addr = self.name.strip_suffix(".in-addr.arpa")?.parse().ok()?;
        // A name in `in-addr.arpa` has the octets in reverse order.
        Some(Ipv4Addr::from_bits(address.to_bits().swap_bytes()))
    }

    fn answer_with_name(&self, name: &str) -> Option<Vec<u8>> {
        let (mut response, query) = self.empty_response()?;
        let target = RData::PTR(PTR(Name::from_ascii(format!("{name}.")).ok()?));
        response.answers.push(Record::from_rdata(query.name().clone(), TTL, target));
        response.to_vec().ok()
    }

    /// The response for a name that has these addresses, and no other records.
    fn answer(&self, mut addresses: Vec<Ipv4Addr>) -> Option<Vec<u8>> {
        let (mut response, query) = self.empty_response()?;
        if matches!(query.query_type(), RecordType::A | RecordType::ANY) {
            // Most clients take the first address, so rotate the list by the query's random id.
            let first = usize::from(self.message.metadata.id) % addresses.len().max(1);
            addresses.rotate_left(first);
            let record =
                |address: Ipv4Addr| Record::from_rdata(query.name().clone(), TTL, RData::A(address.into()));
            response.answers.extend(addresses.into_iter().map(record));
        }
        // Halve the answers until the response fits the client's limit for UDP.
        loop {
            let bytes = response.to_vec().ok()?;
            if self.is_tcp
                || bytes.len() <= usize::from(self.message.max_payload())
                || response.answers.is_empty()
            {
                return Some(bytes);
            }
            response.metadata.truncation = true;
            response.answers.truncate(response.answers.len() / 2);
        }
    }
}

impl Client {
    pub(super) fn new(
        member: Member,
        descriptors: Vec<OwnedFd>,
        directory: Arc<Mutex<Directory>>,
    ) -> io::Result<Arc<Client>> {
        // The kernel drops passed descriptors when the receiver is at its limit.
        let [namespace, udp, tcp] =
            <[OwnedFd; 3]>::try_from(descriptors).map_err(|_| io::Error::other("too many open files"))?;
        let client = Client { member, namespace, udp: udp.into(), tcp: tcp.into(), directory };
        client.udp.set_nonblocking(true)?;
        client.tcp.set_nonblocking(true)?;
        Ok(Arc::new(client))
    }

    pub(super) fn sockets(&self) -> [BorrowedFd<'_>; 2] {
        [self.udp.as_fd(), self.tcp.as_fd()]
    }

    /// Takes one query and one connection, if they wait. Doesn't block.
    pub(super) fn serve(self: &Arc<Self>, buffer: &mut [u8]) {
        if let Ok((length, sender)) = self.udp.recv_from(buffer)
            && let Some(question) = Question::parse(&buffer[..length], false)
        {
            match self.answer_locally(&question) {
                // Fails if the client is gone.
                Some(response) => _ = self.udp.send_to(&response, sender),
                None => {
                    self.spawn(move |client| {
                        client.udp.send_to(&client.forward(question)?, sender).ok().map(drop)
                    });
                }
            }
        }
        if let Ok((stream, _)) = self.tcp.accept() {
            self.spawn(move |client| client.serve_connection(&stream));
        }
    }

    /// Runs work on a new thread in the container's namespace. After a failure the client times out.
    fn spawn(self: &Arc<Self>, work: impl FnOnce(&Client) -> Option<()> + Send + 'static) {
        // Each thread holds a clone, so the reference count limits the open queries.
        if Arc::strong_count(self) <= MAX_OPEN {
            let client = self.clone();
            let _ = thread::Builder::new().spawn(move || {
                move_into_link_name_space(client.namespace.as_fd(), Some(LinkNameSpaceType::Network)).ok()?;
                work(&client)
            });
        }
    }

    /// Answers the queries on a TCP connection until it closes or fails, so it always ends with `None`.
    fn serve_connection(&self, stream: &TcpStream) -> Option<()> {
        stream.set_read_timeout(Some(CONNECTION_TIMEOUT)).ok()?;
        stream.set_write_timeout(Some(CONNECTION_TIMEOUT)).ok()?;
        loop {
            let question = Question::parse(&read_message(stream).ok()?, true)?;
            let response = self.answer_locally(&question).or_else(|| self.forward(question))?;
            write_message(stream, &response).ok()?;
        }
    }

    /// Answers for the name or address of a service. `None` if the query has to be forwarded.
    fn answer_locally(&self, question: &Question) -> Option<Vec<u8>> {
        if let Some(address) = question.reversed() {
            let name = lock(&self.directory).find_name(&self.member, address)?;
            return question.answer_with_name(&name);
        }
        let addresses = lock(&self.directory).resolve(&self.member, &question.name)?;
        question.answer(addresses)
    }

    /// Resolves a name that isn't a service's: in the stack's group first, then at the name servers. SERVFAIL if none answers.
    fn forward(&self, question: Question) -> Option<Vec<u8>> {
        let is_cluster_name = matches!(question.name.rsplit_once('.'), Some((_, "mesos")));
        let servers = if is_cluster_name { &self.member.cluster_servers } else { &self.member.upstreams };
        // An internal container can't reach the cluster's servers. One in its `dns` may be a peer.
        if self.member.is_internal() && *servers == self.member.cluster_servers {
            return failure(question.message);
        }
        if let Some(addresses) = self.find_in_group(&question) {
            // A service that has started meanwhile must not be known by the address of an instance.
            return self.answer_locally(&question).or_else(|| question.answer(addresses));
        }
        ask(servers, &question.bytes, question.is_tcp).or_else(|| failure(question.message))
    }

    /// Looks a bare name up among the other apps in the stack's group, such as those on the host's network.
    fn find_in_group(&self, question: &Question) -> Option<Vec<Ipv4Addr>> {
        let name = Some(&question.name).filter(|name| !name.is_empty() && !name.contains('.'))?;
        if self.member.is_internal() || lock(&self.directory).hides(&self.member, name) {
            return None;
        }
        let name = Name::from_ascii(format!("{name}.{}.", stack_domain(&self.member.stack))).ok()?;
        let mut query = question.message.clone();
        query.queries = vec![Query::query(name, RecordType::A)];
        let response = ask(&self.member.cluster_servers, &query.to_vec().ok()?, question.is_tcp)?;
        let records = Message::from_vec(&response).ok()?.answers.into_iter();
        let addresses: Vec<Ipv4Addr> = records
            .filter_map(|record| if let RData::A(address) = record.data { Some(address.0) } else { None })
            .collect();
        (!addresses.is_empty()).then_some(addresses)
    }
}

/// The response of the first server that has a usable one.
fn ask(servers: &[IpAddr], query: &[u8], is_tcp: bool) -> Option<Vec<u8>> {
    // The servers share the timeout. Without any, the division yields `None`.
    let timeout = FORWARD_TIMEOUT.checked_div(u32::try_from(servers.len()).ok()?)?;
    servers.iter().find_map(|address| {
        let server = SocketAddr::new(*address, DNS_PORT);
        let response =
            if is_tcp { query_by_tcp(server, query) } else { query_within(server, query, timeout) };
        response.ok().filter(|response| is_usable(response))
    })
}
