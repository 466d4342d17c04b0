//! Parses `zk://user:password@host1:port1,host2:port2/path`: the servers of a ZooKeeper ensemble, the credentials, and
//! the masters' node. While a password is being changed, a second line has the same URL with the old one.

use std::borrow::Cow;
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use crate::address::{HostPort, is_valid_host};

/// ZooKeeper's default port.
const DEFAULT_PORT: u16 = 2181;
/// Limits far beyond any real ensemble.
const MAX_SERVERS: usize = 100;
const MAX_LENGTH: usize = 16 << 10;

/// A ZooKeeper URL: servers, credentials, and the path of the masters' node.
#[derive(Clone, PartialEq, Eq)]
pub struct ZooKeeperUrl {
    servers: Vec<HostPort>,
    logins: Vec<String>,
    path: String,
}

/// An invalid ZooKeeper URL. The message doesn't contain the password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}; expected zk://host1:2181,host2:2181,host3:2181/path or zk://user:password@host1:2181/path")]
pub struct BadUrl(Cow<'static, str>);

fn bad(why: &'static str) -> BadUrl {
    BadUrl(why.into())
}

impl ZooKeeperUrl {
    /// Whether a text is meant as a ZooKeeper URL.
    pub fn is_one(text: &str) -> bool {
        text.starts_with("zk://")
    }

    /// `host1:port1,host2:port2`.
    pub fn servers(&self) -> String {
        self.servers.iter().map(HostPort::to_string).collect::<Vec<_>>().join(",")
    }

    /// `user:password` of the first line, if it has credentials.
    pub fn login(&self) -> Option<&str> {
        self.logins.first().map(String::as_str)
    }

    /// The credentials of all lines.
    pub fn logins(&self) -> &[String] {
        &self.logins
    }

    /// Path of the node that contains the masters' nodes.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Whether every server is on this host.
    pub fn is_local(&self) -> bool {
        let is_local_host =
            |host: &str| host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
        self.servers.iter().all(|server| is_local_host(&server.host))
    }

    /// Refuses to publish a loopback address to other hosts. The message names the process, and the flags that change
    /// its address.
    pub fn check_published(&self, ip: IpAddr, process: &str, flags: &str) -> Result<(), String> {
        if !ip.is_loopback() || self.is_local() {
            return Ok(());
        }
        Err(format!(
            "other hosts could not reach this {process} at its loopback address, which it would publish there; \
             give {flags}"
        ))
    }
}

impl FromStr for ZooKeeperUrl {
    type Err = BadUrl;

    fn from_str(text: &str) -> Result<ZooKeeperUrl, BadUrl> {
        if text.len() > MAX_LENGTH {
            return Err(bad("the URL is too long"));
        }
        let mut urls = lines(text).into_iter();
        let mut url = single(&urls.next().unwrap_or_default())?;
        for other in urls {
            let other = single(&other)?;
            if (&other.servers, &other.path) != (&url.servers, &url.path) || other.logins.is_empty() {
                return Err(bad("its lines differ in more than the credentials"));
            }
            url.logins.extend(other.logins);
        }
        Ok(url)
    }
}

/// Splits a text into URLs, each of which begins on a new line.
fn lines(text: &str) -> Vec<String> {
    let mut urls: Vec<String> = Vec::new();
    for line in text.lines().filter(|line| !line.trim().is_empty()) {
        match urls.last_mut() {
            // The continuation of a long list of servers.
            Some(url) if !ZooKeeperUrl::is_one(line.trim_start()) => url.push_str(line.trim()),
            _ => urls.push(line.trim().to_owned()),
        }
    }
    urls
}

/// Parses one URL.
fn single(text: &str) -> Result<ZooKeeperUrl, BadUrl> {
    let rest = text.strip_prefix("zk://").ok_or(bad("the URL doesn't begin with zk://"))?;
    let (rest, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    // A password may hold an '@', a host can't.
    let (login, hosts) = match rest.rsplit_once('@') {
        Some((login, hosts)) => (Some(login), hosts),
        None => (None, rest),
    };
    if login.is_some_and(|login| login.split_once(':').is_none_or(|(user, _)| user.is_empty())) {
        return Err(bad("the credentials must have the form user:password"));
    }
    // Accepts blanks and a trailing comma.
    let hosts = hosts.trim().trim_end_matches([',', ' ']);
    let servers = hosts.split(',').map(|text| server(text.trim())).collect::<Result<Vec<_>, _>>()?;
    if servers.len() > MAX_SERVERS {
        return Err(bad("there are too many servers"));
    }
    Ok(ZooKeeperUrl { servers, logins: login.map(str::to_owned).into_iter().collect(), path: node(path)? })
}

/// Parses `host[:port]` or `[IPv6][:port]`.
fn server(text: &str) -> Result<HostPort, BadUrl> {
    let bad = bad("a server is not host:port");
    let parse_port = |port: &str| port.parse::<u16>().ok().filter(|port| *port > 0).ok_or(bad.clone());
    let (host, port) = match text.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((host, "")) => (host, DEFAULT_PORT),
        Some((host, rest)) => (host, parse_port(rest.strip_prefix(':').ok_or(bad.clone())?)?),
        None => match text.split_once(':') {
            Some((host, port)) => (host, parse_port(port)?),
            None => (text, DEFAULT_PORT),
        },
    };
    if is_valid_host(host) { Ok(HostPort { host: host.to_owned(), port }) } else { Err(bad) }
}

/// Checks a ZooKeeper path and removes a trailing slash.
fn node(path: &str) -> Result<String, BadUrl> {
    let path = path.trim_end_matches('/');
    // Mesos: the masters' nodes can't be at the root.
    if path.is_empty() {
        return Err(bad("the URL has no path, such as /mesos"));
    }
    if has_servers(path) {
        // A password with a slash would end up here.
        let shown = if path.contains('@') { "/…" } else { path };
        let why = format!("the path must appear once, after the last server, but is '{shown}'");
        return Err(BadUrl(why.into()));
    }

    // ZooKeeper refuses control characters and these Unicode ranges in paths, and reserves `/zookeeper`.
    let is_valid_segment = |part: &str| {
        !part.is_empty()
            && part != "."
            && part != ".."
            && part.len() <= 255
            && part
                .chars()
                .all(|c| !c.is_control() && !('\u{e000}'..='\u{f8ff}').contains(&c) && c < '\u{fff0}')
    };
    if !path.split('/').skip(1).all(is_valid_segment)
        || path.starts_with("/zookeeper/")
        || path == "/zookeeper"
    {
        return Err(bad("the path is not a valid ZooKeeper path"));
    }
    Ok(path.to_owned())
}

/// Whether more servers follow the path, as in `/mesos,h2:2181/mesos`.
fn has_servers(path: &str) -> bool {
    let Some((first_path, rest)) = path.split_once(',') else { return false };
    let (servers, second_path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let has_port = |text: &str| {
        text.rsplit_once(':')
            .is_some_and(|(_, port)| !port.is_empty() && port.bytes().all(|b| b.is_ascii_digit()))
    };
    second_path == first_path || servers.split(',').any(has_port)
}

/// Hides the password.
impl fmt::Display for ZooKeeperUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let user = self.login().and_then(|login| login.split(':').next());
        let user = user.map(|user| format!("{user}:…@")).unwrap_or_default();
        write!(f, "zk://{user}{}{}", self.servers(), self.path)
    }
}

impl fmt::Debug for ZooKeeperUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zookeeper_urls_are_parsed() {
        let url: ZooKeeperUrl = "zk://me:pa@ss:w@h1:2181,h2,[::1]:7/chroot/mesos/".parse().unwrap();
        assert_eq!(url.servers(), "h1:2181,h2:2181,[::1]:7");
        assert_eq!((url.login(), url.path()), (Some("me:pa@ss:w"), "/chroot/mesos"));
        assert_eq!(url.to_string(), "zk://me:…@h1:2181,h2:2181,[::1]:7/chroot/mesos");
        assert!(!format!("{url:?}").contains("pa@ss"));
        let typed: ZooKeeperUrl = "zk://h1:2181, h2 ,/mesos".parse().unwrap();
        assert_eq!(typed.servers(), "h1:2181,h2:2181");
        let list: ZooKeeperUrl = "zk://h1:2181,\n  h2:2181/mesos\n".parse().unwrap();
        assert_eq!((list.servers(), list.logins().len()), (typed.servers(), 0));
        let local: ZooKeeperUrl = "zk://localhost,127.0.0.3:1/mesos".parse().unwrap();
        assert!(local.is_local() && !url.is_local());
    }

    #[test]
    fn servers_listed_after_the_path_are_reported() {
        for list in
            ["zk://me:secret@h1:2181/mesos,h2:2181/mesos", "zk://h1/mesos,h2/mesos", "zk://h1/mesos,h2:2181"]
        {
            let error = list.parse::<ZooKeeperUrl>().unwrap_err().to_string();
            assert!(error.contains("'/mesos,h2") && !error.contains("secret"), "{error}");
        }
        assert!(
            "zk://me:1/hush,h:2/x@h/mesos"
                .parse::<ZooKeeperUrl>()
                .is_err_and(|e| !e.to_string().contains("hush"))
        );
        assert_eq!("zk://h/a,b".parse::<ZooKeeperUrl>().unwrap().path(), "/a,b");
    }

    #[test]
    fn second_url_line_supplies_the_old_password() {
        let both = "zk://me:new@h1,h2/mesos\r\n\r\n zk://me:old@h1:2181,h2/mesos/\r\n";
        let url: ZooKeeperUrl = both.parse().unwrap();
        assert_eq!(
            (url.login(), url.logins()),
            (Some("me:new"), &["me:new".to_owned(), "me:old".to_owned()][..])
        );
        assert_eq!(url.to_string(), "zk://me:…@h1:2181,h2:2181/mesos");
        for other in
            ["zk://me:old@h1/mesos", "zk://me:old@h1,h2/other", "zk://h1,h2/mesos", "zk://me:old@h1,h2"]
        {
            let error = format!("zk://me:new@h1,h2/mesos\n{other}").parse::<ZooKeeperUrl>().unwrap_err();
            assert!(!error.to_string().contains("me:old"), "{error}");
        }
    }

    #[test]
    fn invalid_urls_are_refused_without_showing_the_password() {
        for bad in [
            "",
            "h:1/mesos",
            "zk://",
            "zk:///mesos",
            "zk://h:0/m",
            "zk://h:70000/m",
            "zk://h:x/m",
            "zk://h",
            "zk://h/",
            "zk://h//m",
            "zk://h/m/../x",
            "zk://h/./m",
            "zk://h/zookeeper",
            "zk://h/zookeeper/x",
            "zk://secret@h/m",
            "zk://:secret@h/m",
            "zk://me:secret@/m",
            "zk://h 1/m",
            "zk://h,,i/m",
            "zk://[::1/m",
            "zk://[::1]x/m",
            "zk://h/\u{1}",
        ] {
            let error = bad.parse::<ZooKeeperUrl>().unwrap_err().to_string();
            assert!(!error.contains("secret"), "{bad}: {error}");
        }
        assert!(format!("zk://{}/m", vec!["h"; 101].join(",")).parse::<ZooKeeperUrl>().is_err());
    }
}
