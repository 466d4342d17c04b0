//! Resolves names as programs in a container do: with the name servers and search domains of its `/etc/resolv.conf`.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use hickory_proto::op::{Message, MessageType, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, Record, RecordType};

use crate::dns::DNS_PORT;
use crate::dns::relay::connect_udp;

/// Timeout for one response, and for all together.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(1500);
const TOTAL_TIMEOUT: Duration = Duration::from_secs(3);
/// Longest response in bytes. Without EDNS servers send at most 512.
const MAX_RESPONSE: usize = 4096;
/// Most name servers and search domains that are used, as in the C library.
const MAX_SERVERS: usize = 3;
const MAX_DOMAINS: usize = 6;

/// Why a name has no address.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ResolveError {
    UnknownName,
    /// `/etc/resolv.conf` names no name server.
    MissingServer,
    /// No name server gave a usable response, with the reason of each.
    Unanswered(String),
}

/// The settings of `/etc/resolv.conf`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ResolvConf {
    servers: Vec<SocketAddr>,
    search: Vec<String>,
    /// A name with fewer dots is looked up in the search domains first.
    ndots: usize,
}

impl ResolvConf {
    pub(super) fn parse(text: &str) -> ResolvConf {
        let mut config = ResolvConf { servers: Vec::new(), search: Vec::new(), ndots: 1 };
        for line in text.lines() {
            let mut words = line.split_whitespace();
            match words.next() {
                Some("nameserver") => {
                    let address = words.next().and_then(|word| word.parse::<IpAddr>().ok());
                    config.servers.extend(address.map(|address| SocketAddr::new(address, DNS_PORT)));
                }
                // The last line counts.
                Some("search" | "domain") => {
                    config.search = words.take(MAX_DOMAINS).map(str::to_owned).collect();
                }
                Some("options") => {
                    let ndots = words.find_map(|word| word.strip_prefix("ndots:")?.parse().ok());
                    config.ndots = ndots.unwrap_or(config.ndots);
                }
                _ => {}
            }
        }
        config.servers.truncate(MAX_SERVERS);
        config
    }

    /// Finds the addresses of a name. Blocks for seconds if name servers don't respond.
    pub(super) fn resolve(mut self, name: &str) -> Result<Vec<IpAddr>, ResolveError> {
        if self.servers.is_empty() {
            return Err(ResolveError::MissingServer);
        }

        let deadline = Instant::now() + TOTAL_TIMEOUT;
        let mut failures = BTreeSet::new();
        let mut has_response = false;
        for name in self.full_names(name) {
            for kind in [RecordType::A, RecordType::AAAA] {
                let Some(response) = self.query(&name, kind, deadline, &mut failures) else { break };
                has_response = true;
                let addresses = addresses_in(&response);
                if !addresses.is_empty() {
                    return Ok(addresses);
                }
                if response.metadata.response_code == ResponseCode::NXDomain {
                    break;
                }
            }
        }

        // An invalid name is not queried.
        if has_response || failures.is_empty() {
            return Err(ResolveError::UnknownName);
        }
        Err(ResolveError::Unanswered(failures.into_iter().collect::<Vec<_>>().join(", ")))
    }

    /// The names for which a short name may stand, in the order of their queries.
    fn full_names(&self, name: &str) -> Vec<Name> {
        let absolute = format!("{}.", name.trim_end_matches('.'));
        let searched =
            self.search.iter().map(|domain| format!("{absolute}{}.", domain.trim_end_matches('.')));
        let names: Vec<String> = if name.ends_with('.') {
            vec![absolute]
        } else if name.matches('.').count() >= self.ndots {
            [absolute.clone()].into_iter().chain(searched).collect()
        } else {
            searched.chain([absolute.clone()]).collect()
        };
        names.iter().filter_map(|name| Name::from_ascii(name).ok()).collect()
    }

    /// Asks the servers in order until one answers NOERROR or NXDOMAIN, and adds the reasons of the others to `failures`.
    /// Servers that don't respond at all are removed, so that later queries skip them.
    fn query(
        &mut self,
        name: &Name,
        kind: RecordType,
        deadline: Instant,
        failures: &mut BTreeSet<String>,
    ) -> Option<Message> {
        let mut index = 0;
        while let Some(&server) = self.servers.get(index) {
            match exchange(server, name, kind, deadline) {
                Ok(response) => {
                    let code = response.metadata.response_code;
                    if matches!(code, ResponseCode::NoError | ResponseCode::NXDomain) {
                        return Some(response);
                    }
                    failures.insert(format!("{}: {code}", server.ip()));
                    index += 1;
                }
                Err(error) => {
                    failures.insert(format!("{}: {error}", server.ip()));
                    self.servers.remove(index);
                }
            }
        }
        None
    }
}

/// Sends a query and waits for the response.
fn exchange(server: SocketAddr, name: &Name, kind: RecordType, deadline: Instant) -> io::Result<Message> {
    let mut query = Message::query();
    query.metadata.recursion_desired = true;
    query.add_query(Query::query(name.clone(), kind));
    let packet = query.to_vec().map_err(|error| io::Error::other(error.to_string()))?;

    let socket = connect_udp(server)?;
    socket.send(&packet)?;

    let deadline = deadline.min(Instant::now() + RESPONSE_TIMEOUT);
    let mut response = [0; MAX_RESPONSE];
    loop {
        let time_left = deadline.saturating_duration_since(Instant::now());
        if time_left.is_zero() {
            return Err(io::Error::new(ErrorKind::TimedOut, "no response"));
        }

        socket.set_read_timeout(Some(time_left))?;
        let length = match socket.recv(&mut response) {
            Err(error) if [ErrorKind::WouldBlock, ErrorKind::Interrupted].contains(&error.kind()) => continue,
            received => received?,
        };

        let message = response.get(..length).and_then(|response| Message::from_vec(response).ok());
        let is_response = |message: &Message| {
            message.metadata.id == query.metadata.id && message.metadata.message_type == MessageType::Response
        };
        if let Some(message) = message.filter(is_response) {
            return Ok(message);
        }
    }
}

fn addresses_in(response: &Message) -> Vec<IpAddr> {
    let address = |record: &Record| match &record.data {
        RData::A(address) => Some(IpAddr::V4(address.0)),
        RData::AAAA(address) => Some(IpAddr::V6(address.0)),
        _ => None,
    };
    response.answers.iter().filter_map(address).collect()
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr, UdpSocket};
    use std::thread;

    use hickory_proto::rr::rdata::{A, AAAA, CNAME};

    use super::*;

    fn conf(servers: &[SocketAddr], search: &[&str]) -> ResolvConf {
        let search = search.iter().map(|domain| (*domain).to_owned()).collect();
        ResolvConf { servers: servers.to_vec(), search, ndots: 1 }
    }

    /// A name server for `web.example`, and for `six.example`, which has an IPv6 address only. It fails for names that
    /// end with `broken`.
    fn server() -> SocketAddr {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let address = socket.local_addr().unwrap();
        thread::spawn(move || {
            let mut packet = [0; 512];
            while let Ok((length, client)) = socket.recv_from(&mut packet) {
                let query = Message::from_vec(&packet[..length]).unwrap();
                let question = query.queries[0].clone();
                let mut response = Message::response(query.metadata.id, query.metadata.op_code);
                let record = |data| Record::from_rdata(question.name().clone(), 60, data);
                let name = question.name().to_string();
                match (name.trim_end_matches('.'), question.query_type()) {
                    ("web.example", RecordType::A) => {
                        let alias = CNAME(Name::from_ascii("a.example.").unwrap());
                        response.answers.push(record(RData::CNAME(alias)));
                        response.answers.push(record(RData::A(A(Ipv4Addr::new(10, 0, 0, 5)))));
                    }
                    ("six.example", RecordType::AAAA) => {
                        response.answers.push(record(RData::AAAA(AAAA(Ipv6Addr::LOCALHOST))));
                    }
                    ("web.example" | "six.example", _) => {}
                    (name, _) if name.ends_with("broken") => {
                        response.metadata.response_code = ResponseCode::ServFail;
                    }
                    _ => response.metadata.response_code = ResponseCode::NXDomain,
                }
                socket.send_to(&response.to_vec().unwrap(), client).unwrap();
            }
        });
        address
    }

    #[test]
    fn names_are_resolved_by_the_first_server_that_responds() {
        // Connected to itself, a socket refuses the packets of others.
        let refusing = UdpSocket::bind("127.0.0.1:0").unwrap();
        refusing.connect(refusing.local_addr().unwrap()).unwrap();
        let servers = [refusing.local_addr().unwrap(), server()];
        let resolve = |name: &str, search: &[&str]| conf(&servers, search).resolve(name);
        let web = Ok(vec![IpAddr::from([10, 0, 0, 5])]);
        assert_eq!(resolve("web.example", &[]), web);
        assert_eq!(resolve("web", &["broken", "other", "example"]), web);
        assert_eq!(resolve("six", &["example"]), Ok(vec![Ipv6Addr::LOCALHOST.into()]));
        assert_eq!(resolve("web", &["other"]), Err(ResolveError::UnknownName));
        assert_eq!(resolve("a..b", &[]), Err(ResolveError::UnknownName));
        assert_eq!(conf(&[], &[]).resolve("web"), Err(ResolveError::MissingServer));
        let failed = |servers: &[SocketAddr]| match conf(servers, &[]).resolve("a.broken") {
            Err(ResolveError::Unanswered(why)) => why,
            other => panic!("{other:?}"),
        };
        assert!(failed(&servers[..1]).starts_with("127.0.0.1: "));
        assert_eq!(failed(&servers[1..]), "127.0.0.1: Server Failure");
    }

    #[test]
    fn resolv_conf_is_parsed_as_in_libc() {
        let text = "# nameserver 10.0.0.9\ndomain a\nsearch marathon.mesos mesos.\n nameserver\t10.0.0.1\r\n\
                    nameserver fe80::1%eth0\nnameserver fd00::1\noptions timeout:1 ndots:2\n";
        let found = ResolvConf::parse(text);
        let servers: Vec<String> = found.servers.iter().map(ToString::to_string).collect();
        assert_eq!(servers, ["10.0.0.1:53", "[fd00::1]:53"]);
        let names = |name: &str| -> Vec<String> {
            let names = found.full_names(name);
            names.iter().map(|name| name.to_string()).collect()
        };
        assert_eq!(names("web"), ["web.marathon.mesos.", "web.mesos.", "web."]);
        assert_eq!(
            names("web.shop.mesos"),
            ["web.shop.mesos.", "web.shop.mesos.marathon.mesos.", "web.shop.mesos.mesos."]
        );
        assert_eq!(names("web."), ["web."]);
        assert_eq!(names("a..b"), [""; 0]);
    }
}
