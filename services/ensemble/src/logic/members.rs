//! The servers of an ensemble: read from `--servers`, and from ZooKeeper's own configuration, whose lines are
//! `server.1=m1:2888:3888:participant;2181`.

use core::net::IpAddr;
use std::collections::BTreeSet;
use std::fmt;

/// Maximum number of servers in a list. ZooKeeper allows ids up to 255.
const MAX_SERVERS: usize = 99;

/// Ports of a server.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Ports {
    pub client: u16,
    /// The port on which the leader listens for followers.
    pub quorum: u16,
    /// The port for leader election.
    pub election: u16,
}

impl Default for Ports {
    fn default() -> Ports {
        Ports { client: 2181, quorum: 2888, election: 3888 }
    }
}

/// A member of an ensemble.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Server {
    /// The server id, which is never reused.
    pub id: u8,
    /// Name or address at which the other servers reach it.
    pub host: String,
    pub ports: Ports,
    /// Whether it counts toward the quorum. Observers don't.
    pub votes: bool,
    /// Address for clients, if ZooKeeper's configuration has one.
    pub client_host: Option<String>,
    /// The text after `server.N=`, verbatim.
    definition: String,
}

impl Server {
    /// A voting member.
    pub fn new(id: u8, host: &str, ports: Ports) -> Server {
        let definition = format!("{}:{}:{}:participant", in_brackets(host), ports.quorum, ports.election);
        Server { id, host: host.to_owned(), ports, votes: true, client_host: None, definition }
    }

    /// The same server with an address for clients in its definition.
    #[must_use]
    pub fn listening_on(mut self, client_host: &str) -> Server {
        self.definition = format!("{};{}:{}", self.definition, in_brackets(client_host), self.ports.client);
        self.client_host = Some(client_host.to_owned());
        self
    }

    /// Name or address at which clients reach it.
    pub fn reachable_host(&self) -> &str {
        let is_any = |host: &str| host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified());
        self.client_host.as_deref().filter(|host| !is_any(host)).unwrap_or(&self.host)
    }

    /// Parses the text after `server.N=`. `default_ports` has the client port if the definition has none.
    fn parse_definition(id: u8, text: &str, default_ports: Ports) -> Option<Server> {
        let (peers, client) =
            text.split_once(';').map_or((text, None), |(peers, client)| (peers, Some(client)));
        // A server may have several addresses, separated by `|`.
        let (host, rest) = split_host(peers.split('|').next()?)?;
        let mut parts = rest.split(':');
        let (quorum, election) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
        // The part after the semicolon is `host:port` (`Ok`), or only a port (`Err`).
        let (client_host, client) = match client.map(|client| client.rsplit_once(':').ok_or(client)) {
            None => (None, default_ports.client),
            Some(Ok((host, port))) => (Some(host.trim_matches(['[', ']']).to_owned()), port.parse().ok()?),
            // A bare port means all addresses.
            Some(Err(port)) => (Some("0.0.0.0".to_owned()), port.parse().ok()?),
        };
        Some(Server {
            id,
            host: host.to_owned(),
            ports: Ports { client, quorum, election },
            votes: !peers.ends_with(":observer"),
            client_host,
            definition: text.to_owned(),
        })
    }
}

/// As in ZooKeeper's configuration.
impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "server.{}={}", self.id, self.definition)
    }
}

fn in_brackets(host: &str) -> String {
    if host.contains(':') { format!("[{host}]") } else { host.to_owned() }
}

/// Splits `host:rest` or `[address]:rest`.
fn split_host(text: &str) -> Option<(&str, &str)> {
    match text.strip_prefix('[') {
        Some(text) => text.split_once("]:"),
        None => text.split_once(':'),
    }
}

/// The members of an ensemble.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Membership {
    pub servers: Vec<Server>,
    /// The id of the transaction that committed this configuration; zero until one is committed.
    pub version: u64,
}

impl Membership {
    /// Parses `--servers`: `h1,h2,h3`, each also as `host:client-port` or `host:quorum-port:election-port`, and with its
    /// number in front, as `4=h4`. Without numbers they are counted from 1.
    pub fn parse_list(text: &str, default_ports: Ports) -> Result<Membership, String> {
        let mut servers: Vec<Server> = Vec::new();
        let entries = text.split([',', ' ', '\n']).map(str::trim).filter(|entry| !entry.is_empty());
        for (position, entry) in (1u8..).zip(entries) {
            let server = parse_entry(position, entry, default_ports).ok_or_else(|| {
                format!("'{entry}' is not a valid server; expected names or addresses such as m1,m2,m3")
            })?;
            if servers.iter().any(|other| other.id == server.id) {
                return Err(format!("two servers have the number {}", server.id));
            }
            let is_same = |other: &Server| (&other.host, other.ports) == (&server.host, server.ports);
            if servers.iter().any(is_same) {
                return Err(format!("{entry} is listed twice"));
            }
            servers.push(server);
            if servers.len() > MAX_SERVERS {
                return Err(format!("an ensemble has at most {MAX_SERVERS} servers, usually three or five"));
            }
        }
        if servers.is_empty() {
            return Err("expected the names or addresses of all servers, such as m1,m2,m3".to_owned());
        }
        Ok(Membership { servers, version: 0 })
    }

    /// Reads the lines `server.N=…` and `version=…` of a configuration, and ignores all others.
    pub fn parse_configuration(text: &str, default_ports: Ports) -> Membership {
        let mut membership = Membership::default();
        for (key, value) in text.lines().filter_map(|line| line.trim().split_once('=')) {
            if key == "version" {
                membership.version = u64::from_str_radix(value, 16).unwrap_or(0);
            } else if let Some(id) = key.strip_prefix("server.").and_then(|id| id.parse().ok()) {
                membership.servers.extend(Server::parse_definition(id, value, default_ports));
            }
        }
        membership
    }

    /// The lines `server.N=…`.
    pub fn lines(&self) -> String {
        self.servers.iter().map(|server| format!("{server}\n")).collect()
    }

    /// The value of `--servers` for these members.
    pub fn list(&self) -> String {
        self.servers.iter().map(|server| server.host.as_str()).collect::<Vec<_>>().join(",")
    }

    /// Whether both have the same hosts, in any order.
    pub fn has_hosts_of(&self, other: &Membership) -> bool {
        let hosts = |members: &Membership| -> BTreeSet<String> {
            members.servers.iter().map(|server| server.host.to_ascii_lowercase()).collect()
        };
        hosts(self) == hosts(other)
    }

    pub fn server(&self, id: u8) -> Option<&Server> {
        self.servers.iter().find(|server| server.id == id)
    }

    /// Finds a server by its host, its number, or `host:port`.
    pub fn find(&self, name: &str) -> Option<&Server> {
        let by_host = |server: &&Server| {
            let port = |port: u16| format!("{}:{port}", in_brackets(&server.host));
            server.host.eq_ignore_ascii_case(name)
                || [server.ports.client, server.ports.quorum].iter().any(|number| port(*number) == name)
        };
        self.servers.iter().find(by_host).or_else(|| self.server(name.parse().ok()?))
    }

    /// Number of voting servers that make a majority.
    pub fn majority(&self) -> usize {
        self.servers.iter().filter(|server| server.votes).count() / 2 + 1
    }

    /// Returns an id that no member has ever had. New servers always get the highest id.
    pub fn next_id(&self) -> Option<u8> {
        self.last_id().checked_add(1)
    }

    /// The highest id, which rises with each replacement.
    pub fn last_id(&self) -> u8 {
        self.servers.iter().map(|server| server.id).max().unwrap_or(0)
    }
}

/// Parses one entry of `--servers`. Its ID is `position` unless it begins with `N=`.
fn parse_entry(position: u8, entry: &str, default_ports: Ports) -> Option<Server> {
    let (id, address) = match entry.split_once('=') {
        Some((id, address)) => (id.parse().ok().filter(|id| *id > 0)?, address),
        None => (position, entry),
    };

    let is_ipv6 = address.parse::<IpAddr>().is_ok_and(|ip| ip.is_ipv6());
    let (host, ports) = match address.strip_prefix('[').map(|rest| rest.split_once(']')) {
        Some(split) => split?,
        None if is_ipv6 => (address, ""),
        None => address.split_at(address.find(':').unwrap_or(address.len())),
    };

    let is_name = !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
    if !is_name && host.parse::<IpAddr>().is_err() {
        return None;
    }

    let port = |text: &str| text.parse::<u16>().ok().filter(|port| *port > 0);
    // `ports` is empty or begins with a colon, so its first part is always empty.
    Some(match ports.split(':').skip(1).collect::<Vec<_>>()[..] {
        [] if ports.is_empty() => Server::new(id, host, default_ports),
        // A custom client port goes into the definition, so that the other servers know it.
        [client] => {
            Server::new(id, host, Ports { client: port(client)?, ..default_ports }).listening_on(host)
        }
        [quorum, election] => {
            Server::new(id, host, Ports { quorum: port(quorum)?, election: port(election)?, ..default_ports })
        }
        _ => return None,
    })
}

/// The identity of this host.
pub struct ThisHost<'a> {
    /// Its names, such as `m1` and `m1.example`.
    pub names: &'a [String],
    /// Whether a server's name or address belongs to this host.
    pub has_address: &'a dyn Fn(&str) -> bool,
}

impl ThisHost<'_> {
    /// Finds this host among the members, by name or else by address.
    pub fn find_in<'m>(&self, members: &'m Membership) -> Result<&'m Server, String> {
        let is_named = |server: &&Server| {
            let host = server.host.to_ascii_lowercase();
            let is_host = |name: &String| {
                let rest = host.strip_prefix(name.to_ascii_lowercase().as_str());
                rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
            };
            self.names.iter().filter(|name| !name.is_empty()).any(is_host)
        };
        let name_matches: Vec<&Server> = members.servers.iter().filter(is_named).collect();
        if let [server] = name_matches[..] {
            return Ok(server);
        }

        let local_servers: Vec<&Server> =
            members.servers.iter().filter(|server| (self.has_address)(&server.host)).collect();
        match local_servers[..] {
            [server] => Ok(server),
            [] => Err(
                "none of them is this host; correct the list, or give --id=N, the position of this host in \
                 it"
                .to_owned(),
            ),
            _ => Err("several of them are this host; give --id=N, the position of this server in the list"
                .to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(text: &str) -> Result<Membership, String> {
        Membership::parse_list(text, Ports::default())
    }

    #[test]
    fn server_lists_are_parsed() {
        let found = list("m1, 10.0.0.2:2182,m3:2889:3889,7=[fd00::1]:2183,fd00::2").unwrap();
        assert_eq!(
            found.lines(),
            "server.1=m1:2888:3888:participant\nserver.2=10.0.0.2:2888:3888:participant;10.0.0.2:2182\n\
             server.3=m3:2889:3889:participant\nserver.7=[fd00::1]:2888:3888:participant;[fd00::1]:2183\n\
             server.5=[fd00::2]:2888:3888:participant\n"
        );
        let ports: Vec<u16> = found.servers.iter().map(|server| server.ports.client).collect();
        assert_eq!(ports, [2181, 2182, 2181, 2183, 2181]);
        assert_eq!((found.majority(), found.next_id()), (3, Some(8)));
    }

    #[test]
    fn invalid_server_lists_are_rejected() {
        for (text, word) in [
            ("", "m1,m2,m3"),
            ("m1,m1", "twice"),
            ("m1,1=m2", "number 1"),
            ("m1:0", "not a valid server"),
            ("m1:1:2:3", "not a valid server"),
            ("zk://m1:2181/path", "not a valid server"),
            ("m1;rm", "not a valid server"),
            ("0=m1", "not a valid server"),
            ("[fd00::1", "not a valid server"),
        ] {
            let why = list(text).unwrap_err();
            assert!(why.contains(word), "{text}: {why}");
        }
        let many = (0..200).map(|n| format!("h{n}")).collect::<Vec<_>>().join(",");
        assert!(list(&many).unwrap_err().contains("at most"));
    }

    #[test]
    fn configurations_of_zookeeper_are_read_and_written_unchanged() {
        let text = "clientPort=2181\nserver.1=m1:2888:3888:participant\nserver.3=10.0.0.3:2888:3888:observer;0.0.0.0:2182\n\
                    server.4=[fd00::1]:2888:3888:participant;[fd00::1]:2183\nserver.5=a:1:2|b:1:2;2184\nversion=100000002";
        let found = Membership::parse_configuration(text, Ports::default());
        assert_eq!(found.version, 0x1_0000_0002);
        let lines: Vec<&str> = text.lines().filter(|line| line.starts_with("server")).collect();
        assert_eq!(found.lines().lines().collect::<Vec<_>>(), lines);
        let reached: Vec<(&str, u16, bool)> = found
            .servers
            .iter()
            .map(|server| (server.reachable_host(), server.ports.client, server.votes))
            .collect();
        assert_eq!(
            reached,
            [("m1", 2181, true), ("10.0.0.3", 2182, false), ("fd00::1", 2183, true), ("a", 2184, true)]
        );
        assert_eq!(found.majority(), 2);
        assert_eq!(found.find("M1").map(|server| server.id), Some(1));
        assert_eq!(found.find("10.0.0.3:2182").map(|server| server.id), Some(3));
        assert_eq!(found.find("5").map(|server| server.host.as_str()), Some("a"));
        assert_eq!(found.find("m9"), None);
    }

    #[test]
    fn a_new_server_has_an_address_for_clients() {
        let server = Server::new(4, "m4", Ports::default()).listening_on("0.0.0.0");
        assert_eq!(server.to_string(), "server.4=m4:2888:3888:participant;0.0.0.0:2181");
        assert_eq!(server.reachable_host(), "m4");
    }

    #[test]
    fn a_host_finds_itself_by_name_or_address() {
        let find = |text: &str, names: &[&str], addresses: &str| {
            let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
            let host = ThisHost {
                names: &names,
                has_address: &|host| addresses.split(',').any(|address| address == host),
            };
            host.find_in(&list(text).unwrap()).map(|server| server.id)
        };
        assert_eq!(find("m1,m2,m3", &["m2"], "m1,m2,m3"), Ok(2));
        assert_eq!(find("m1.example,m2.example", &["M2"], ""), Ok(2));
        assert_eq!(find("10.0.0.1,10.0.0.2", &["m2"], "10.0.0.2"), Ok(2));
        assert_eq!(find("127.0.0.1", &["m2"], "127.0.0.1"), Ok(1));
        // Several servers on one host, for tests.
        assert!(find("m1:1:2,m1:3:4", &["m1"], "m1").unwrap_err().contains("--id=N"));
        assert!(find("m10,m20", &["m1"], "").unwrap_err().contains("none"));
    }
}
