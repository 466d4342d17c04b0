//! Addresses of masters, as users and ZooKeeper nodes contain them.

use std::fmt;

/// The address of a master.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HostPort {
    /// Host name or IP address to connect to.
    pub host: String,
    /// Port of its HTTP API and agent link.
    pub port: u16,
}

/// Whether a text can be the host in a URL.
pub(crate) fn is_valid_host(host: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-._:".contains(c);
    !host.is_empty() && host.len() <= 255 && host.chars().all(is_allowed)
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// Shortens an invalid address for messages, which may be logged: removes anything that could be credentials.
pub fn without_login(address: &str) -> String {
    address.rsplit_once('@').map_or_else(|| address.to_owned(), |(_, host)| format!("…@{host}"))
}

/// A text that is not a master's address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("'{0}' is not a valid master address; expected host:port, such as 127.0.0.1:5050")]
pub struct BadAddress(String);

impl std::str::FromStr for HostPort {
    type Err = BadAddress;

    fn from_str(text: &str) -> Result<Self, BadAddress> {
        let bad = || BadAddress(without_login(text));
        let plain = text.strip_prefix("http://").unwrap_or(text).trim_end_matches('/');
        let (host, port) = plain.rsplit_once(':').ok_or_else(bad)?;
        let host = host.strip_prefix('[').and_then(|h| h.strip_suffix(']')).unwrap_or(host);
        // Mesos also accepts `master@ip:port`.
        let host = host.strip_prefix("master@").unwrap_or(host);
        let port = port.parse().map_err(|_| bad())?;
        if host.is_empty() || host.contains(['/', '@', ' ']) {
            return Err(bad());
        }
        Ok(HostPort { host: host.to_owned(), port })
    }
}

/// The leading master.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Leader {
    /// Address to connect to.
    pub address: HostPort,
    /// The host name that the master publishes, for people and browsers. Mesos: clients are redirected to it (307).
    pub hostname: String,
}

impl Leader {
    /// The address that clients are redirected to.
    pub fn shown(&self) -> HostPort {
        HostPort { host: self.hostname.clone(), port: self.address.port }
    }
}

impl From<HostPort> for Leader {
    fn from(address: HostPort) -> Leader {
        Leader { hostname: address.host.clone(), address }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn master_addresses_are_parsed() {
        for (text, host, port) in [
            ("127.0.0.1:5050", "127.0.0.1", 5050),
            ("m1.example:80", "m1.example", 80),
            ("[::1]:5050", "::1", 5050),
            ("master@10.0.0.1:5050", "10.0.0.1", 5050),
            ("http://10.0.0.1:5050/", "10.0.0.1", 5050),
        ] {
            let address: HostPort = text.parse().unwrap();
            assert_eq!((address.host.as_str(), address.port), (host, port), "{text}");
        }
        assert_eq!("[::1]:5050".parse::<HostPort>().unwrap().to_string(), "[::1]:5050");
        for bad in ["", "host", ":5050", "host:x", "host:70000", "a b:1", "zk/x:1"] {
            assert!(bad.parse::<HostPort>().is_err(), "{bad}");
        }
    }
}
