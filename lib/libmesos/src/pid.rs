//! Addresses of libprocess: `id@ip:port`.

use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;

/// Longest id. That of a scheduler has 46 characters.
const MAX_ID: usize = 128;

/// A process within a program on libmesos.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Pid {
    id: String,
    address: SocketAddr,
}

impl Pid {
    /// Name of the process; safe as a segment of a path, and in a header.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// The address at which the program claims to listen.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

impl FromStr for Pid {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Pid, &'static str> {
        let (id, address) = text.split_once('@').ok_or("expected id@ip:port")?;
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_()".contains(&byte);
        if id.is_empty() || id.len() > MAX_ID || !id.bytes().all(is_allowed) {
            return Err("expected an id of up to 128 letters, digits, hyphens, underscores and brackets");
        }
        let address = address.parse().ok().filter(|address: &SocketAddr| address.port() != 0);
        Ok(Pid {
            id: id.to_owned(),
            address: address.ok_or("expected an IP address and a port after the @")?,
        })
    }
}

impl fmt::Display for Pid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.id, self.address)
    }
}

/// Hides the id, which is the secret of a scheduler's session.
impl fmt::Debug for Pid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "…@{}", self.address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pids_of_drivers_are_read_and_written() {
        for text in ["scheduler-a5046b39-3366-4af8-a4ae-61fc49eb2c6e@10.0.0.5:5061", "executor(1)@[::1]:1"] {
            assert_eq!(text.parse::<Pid>().unwrap().to_string(), text);
        }
        assert_eq!(format!("{:?}", "hush@10.0.0.5:1".parse::<Pid>().unwrap()), "…@10.0.0.5:1");
    }

    #[test]
    fn pid_cannot_inject_into_the_reply_request() {
        let long = "x".repeat(MAX_ID + 1);
        for id in ["", "a/b", "..", "a?b", "a b", "a\r\nb", "a%2f", "a#", "é", &long] {
            assert!(format!("{id}@127.0.0.1:1").parse::<Pid>().is_err(), "{id}");
        }
        for text in ["x", "x@", "x@host:1", "x@127.0.0.1", "x@127.0.0.1:0"] {
            assert!(text.parse::<Pid>().is_err(), "{text}");
        }
    }
}
