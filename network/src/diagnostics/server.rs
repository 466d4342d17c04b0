//! Probes a `host:port` given by the client, such as `web.marathon.mesos:80`, as a program in the container would.

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use model::networks::Subnet;
use model::virtual_addresses::SHARED_LABEL;
use security::access::Path;

use super::probe::{Outcome, connect, in_parallel};
use super::resolver::{ResolvConf, ResolveError};
use crate::error::Error;
use crate::isolation::EgressFilter;

/// Longest name in DNS.
const MAX_NAME: usize = 253;
/// Most addresses of a name that are tested.
const MAX_ADDRESSES: usize = 4;

/// A host name, and perhaps a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Server {
    name: String,
    pub(super) port: Option<u16>,
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)?;
        self.port.map_or(Ok(()), |port| write!(f, ":{port}"))
    }
}

impl Server {
    /// Reads a name, which may have a port.
    pub fn parse(text: &str) -> Result<Server, Error> {
        let invalid = || {
            Error::Invalid(format!(
                "'{text}' is not a valid server name; expected one such as web.marathon.mesos:80, not an IP address"
            ))
        };
        let (name, port) = match text.split_once(':') {
            Some((name, port)) => {
                (name, Some(port.parse::<u16>().ok().filter(|port| *port != 0).ok_or_else(invalid)?))
            }
            None => (text, None),
        };
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        let is_name = !name.is_empty() && name.len() <= MAX_NAME && name.chars().all(is_allowed);
        if !is_name || name.parse::<IpAddr>().is_ok() {
            return Err(invalid());
        }
        Ok(Server { name: name.to_owned(), port })
    }

    /// Its addresses in the text of an `/etc/hosts`.
    pub(super) fn addresses_in(&self, hosts: &str) -> Vec<IpAddr> {
        let address = |line: &str| {
            let mut words = line.split('#').next()?.split_whitespace();
            let address = words.next()?.parse::<IpAddr>().ok()?;
            words.any(|name| name.eq_ignore_ascii_case(&self.name)).then_some(address)
        };
        hosts.lines().filter_map(address).collect()
    }

    /// Resolves the name unless `/etc/hosts` lists it, and connects to the port if there is one. `resolv_conf` is the
    /// container's, or why it can't be read. `bridge` has the address ranges of the bridge network.
    pub(super) fn test(
        &self,
        hosts_addresses: Vec<IpAddr>,
        resolv_conf: Result<String, String>,
        bridge: &[Subnet],
        isolation: Option<&(Path, EgressFilter)>,
    ) -> Outcome {
        let resolved = match resolv_conf {
            // `/etc/hosts` takes precedence over DNS.
            _ if !hosts_addresses.is_empty() => Ok(hosts_addresses),
            Ok(text) => ResolvConf::parse(&text).resolve(&self.name),
            Err(why) => {
                return Outcome::failed(
                    format!("/etc/resolv.conf in the container can't be read: {why}"),
                    "Programs in the container can't resolve names either, unless they have settings of their own",
                );
            }
        };

        match resolved {
            Ok(addresses) => match self.connect(&addresses, bridge) {
                works @ (Outcome::Works(_) | Outcome::Untested(_)) => works,
                failure => isolation
                    .and_then(|(policy, filter)| self.explain_isolation(&addresses, policy, filter))
                    .unwrap_or(failure),
            },
            Err(ResolveError::UnknownName) => Outcome::failed(
                format!("the container's name servers can't resolve {}", self.name),
                "Check that the app runs and has a name such as web.marathon.mesos, and that --dns of the agents names \
                 `tepui dns`, which knows the apps",
            ),
            Err(ResolveError::MissingServer) => Outcome::failed(
                "/etc/resolv.conf in the container lists no name server",
                "Set --dns of the agents, and start the task again",
            ),
            Err(ResolveError::Unanswered(why)) => {
                Outcome::Lost(format!("no name server of the container answers ({why})"))
            }
        }
    }

    /// Explains a failure by the container's workload policy, if that blocks all addresses of the server.
    fn explain_isolation(
        &self,
        addresses: &[IpAddr],
        policy: &Path,
        filter: &EgressFilter,
    ) -> Option<Outcome> {
        let port = self.port?;
        addresses.iter().all(|address| filter.blocks(SocketAddr::new(*address, port))).then(|| {
            Outcome::failed(
                format!("the workload policy of {policy} blocks {self} (rule cluster-access)"),
                format!(
                    "Another team's app is reached through the gateway, or by a VIP whose port has the label \
                     {SHARED_LABEL}=true. An admin of the cluster can lift the isolation: tepui policy set {policy} \
                     --allow=cluster-access"
                ),
            )
        })
    }

    /// Succeeds if any of the addresses accepts a connection, or if no port was given. `bridge` has the bridge network's ranges.
    fn connect(&self, addresses: &[IpAddr], bridge: &[Subnet]) -> Outcome {
        let address_list = addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        let Some(port) = self.port else { return Outcome::Works(address_list) };
        let allowed = addresses.iter().filter(|address| !is_link_local(**address)).take(MAX_ADDRESSES);
        let servers: Vec<SocketAddr> = allowed.map(|address| SocketAddr::new(*address, port)).collect();
        if servers.is_empty() {
            return Outcome::Untested(format!(
                "{address_list} is a link-local address, which is never probed"
            ));
        }
        let replies = in_parallel(servers, connect);
        if replies.contains(&Ok(true)) {
            return Outcome::Works(address_list);
        }
        let is_in_bridge = addresses.iter().any(|address| match address {
            IpAddr::V4(address) => bridge.iter().any(|range| range.contains(*address)),
            IpAddr::V6(_) => false,
        });
        explain_failure(replies, &format!("port {port} of {address_list}"), is_in_bridge)
    }
}

/// Explains why no address of a server accepted a connection. `is_in_bridge`: it has one in the bridge network.
fn explain_failure(replies: Vec<Result<bool, Outcome>>, server: &str, is_in_bridge: bool) -> Outcome {
    // Without any error, all addresses refused the connection.
    let cause = match replies.into_iter().find_map(Result::err) {
        None => format!("nothing listens on {server}"),
        Some(Outcome::Lost(symptom)) if is_in_bridge => format!("{symptom} from {server}"),
        Some(other) => return other,
    };
    let remedy = if is_in_bridge {
        "Check the port of the app, and that it runs on the same host: from others, use its name with .slave, such as \
         web.marathon.slave.mesos, and its host port"
    } else {
        "Check on which port the app listens: PORTS in `tepui task list` shows it"
    };
    Outcome::failed(cause, remedy)
}

/// Whether an address is only valid on one link. At such addresses clouds serve their machines' credentials.
fn is_link_local(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpListener};

    use tokio::net::TcpSocket;

    use super::*;

    fn failure(outcome: Outcome) -> [String; 2] {
        match outcome {
            Outcome::Failed { cause, remedy } => [cause, remedy],
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn server_is_parsed_as_host_and_optional_port() {
        for text in ["web.marathon.mesos", "web:80", "_http._web._tcp.mesos.", "10.example:65535"] {
            assert_eq!(Server::parse(text).unwrap().to_string(), text);
        }
        for text in
            ["", ":80", "web:", "web:0", "web:65536", "web:80:80", "10.0.0.1:80", "::1", "a/b", "a b", "ü"]
        {
            let why = Server::parse(text).unwrap_err().to_string();
            assert!(why.starts_with(&format!("'{text}' is not a valid server name")), "{why}");
        }
    }

    #[test]
    fn connections_that_fail_are_explained() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let local = [IpAddr::from(Ipv4Addr::LOCALHOST)];
        let found = Outcome::Works("127.0.0.1".to_owned());
        let server = |port| Server { name: "web".to_owned(), port };
        let open = server(Some(listener.local_addr().unwrap().port()));
        assert_eq!([open.connect(&local, &[]), server(None).connect(&local, &[])], [found.clone(), found]);
        // Bound, but not listening.
        let closed = TcpSocket::new_v4().unwrap();
        closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let port = closed.local_addr().unwrap().port();
        let [cause, remedy] = failure(server(Some(port)).connect(&local, &[]));
        assert_eq!(cause, format!("nothing listens on port {port} of 127.0.0.1"));
        assert!(remedy.contains("`tepui task list`"), "{remedy}");
    }

    #[test]
    fn containers_of_other_hosts_are_reached_by_host_ports() {
        let lost = Outcome::Lost("no answer".to_owned());
        let explain = |replies, is_in_bridge| explain_failure(replies, "port 80 of 10.215.0.2", is_in_bridge);
        let [cause, remedy] = failure(explain(vec![Ok(false), Err(lost.clone())], true));
        assert_eq!(cause, "no answer from port 80 of 10.215.0.2");
        assert!(remedy.contains("web.marathon.slave.mesos"), "{remedy}");
        assert!(failure(explain(vec![Ok(false)], true))[1].contains("web.marathon.slave.mesos"));
        assert_eq!(explain(vec![Err(lost.clone())], false), lost);
    }

    #[test]
    fn resolving_names_requires_a_name_server() {
        let test = |resolv_conf| {
            failure(Server::parse("web").unwrap().test(Vec::new(), resolv_conf, &[], None))[0].clone()
        };
        assert!(test(Err("it has ended".to_owned())).ends_with("can't be read: it has ended"));
        assert!(test(Ok("search example\n".to_owned())).ends_with("lists no name server"));
    }

    #[test]
    fn addresses_on_the_same_link_are_recognised() {
        let found = |text: &str| is_link_local(text.parse().unwrap());
        assert!(found("169.254.0.1") && found("fe80::1") && found("::ffff:169.254.0.1"));
        assert!(!found("10.0.0.1") && !found("127.0.0.1") && !found("fd00::1"));
    }

    #[test]
    fn names_in_the_hosts_file_need_no_name_server() {
        let server = Server::parse("printer").unwrap();
        let listed = server.addresses_in("192.0.2.1 other # printer\n192.0.2.2\tlp Printer\r\n");
        assert_eq!(server.test(listed, Ok(String::new()), &[], None), Outcome::Works("192.0.2.2".to_owned()));
    }
}
