//! Recognises messages of libmesos among HTTP requests, and identifies their senders.

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use http::header::USER_AGENT;
use http::{HeaderMap, Method, Request, Version};
use security::TlsPeer;
use serving::address::is_own;
use serving::server::ConnectionHandle;
use wire::InvalidInput;

use crate::Pid;

/// Headers by which HTTP proxies reveal themselves.
const PROXY_HEADERS: [&str; 4] = ["forwarded", "x-forwarded-for", "x-real-ip", "via"];

/// Receiver and name of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Envelope {
    /// Id of the receiving process, such as `master`.
    pub receiver: String,
    /// Full name of the message's type, such as `mesos.scheduler.Call`.
    pub name: String,
}

impl Envelope {
    /// Reads the envelope of a request; none if the request is not a libmesos message.
    pub fn of<B>(request: &Request<B>) -> Option<Envelope> {
        if request.method() != Method::POST || sender(request.headers()).is_none() {
            return None;
        }
        let (receiver, name) = request.uri().path().strip_prefix('/')?.split_once('/')?;
        if !name.starts_with("mesos.") || name.contains('/') {
            return None;
        }
        Some(Envelope { receiver: wire::query::decode(receiver, false)?, name: name.to_owned() })
    }

    /// Like [`Envelope::of`], and has the server handle the message even if its sender closes the connection. Call
    /// this before the handler's future is first polled.
    pub fn receive<B>(request: &Request<B>, connection: &ConnectionHandle) -> Option<Envelope> {
        let envelope = Envelope::of(request)?;
        // Not for HTTP/2: the connection may also carry streaming responses, which must stop when it closes.
        if request.version() <= Version::HTTP_11 {
            connection.set_one_way();
        }
        Some(envelope)
    }
}

/// Mesos: either header names the sender.
fn sender(headers: &HeaderMap) -> Option<&str> {
    let text = |name| headers.get(name)?.to_str().ok();
    text("libprocess-from").or_else(|| text(USER_AGENT.as_str())?.strip_prefix("libprocess/"))
}

/// The sender of a message.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Peer {
    pub pid: Pid,
    /// The address from which its connection comes.
    pub source: IpAddr,
    /// Whether its connection has TLS.
    pub is_encrypted: bool,
}

impl Peer {
    /// Identifies the sender of a message.
    ///
    /// # Errors
    /// The reason why no reply could reach it.
    pub fn of(headers: &HeaderMap, connection: &ConnectionHandle) -> Result<Peer, InvalidInput> {
        if PROXY_HEADERS.iter().any(|name| headers.contains_key(*name)) {
            return Err("libmesos doesn't work through a proxy; give the driver a direct address".into());
        }
        let pid = sender(headers).unwrap_or_default().parse();
        Ok(Peer {
            pid: pid.map_err(|why| format!("Libprocess-From is not valid: {why}"))?,
            source: connection.peer().ip().to_canonical(),
            is_encrypted: *connection.tls_peer() != TlsPeer::Unknown,
        })
    }

    /// The address for replies. Mesos connects to whatever the PID names. Here a sender only chooses a port of its own
    /// host: the named IP address counts if both it and the sender are this host's, such as 127.0.1.1 and 127.0.0.1.
    pub fn reply_address(&self) -> SocketAddr {
        let claimed_address = self.pid.address();
        let is_local = || is_own(self.source) && is_own(claimed_address.ip());
        if claimed_address.ip() == self.source || is_local() {
            claimed_address
        } else {
            SocketAddr::new(self.source, claimed_address.port())
        }
    }
}

/// Names the sender for logs, without its id.
impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", SocketAddr::new(self.source, self.pid.address().port()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn post(path: &str, headers: &[(&str, &str)]) -> Request<()> {
        let request =
            headers.iter().fold(Request::post(path), |all, (name, value)| all.header(*name, *value));
        request.body(()).unwrap()
    }

    #[test]
    fn message_requires_post_a_sender_and_a_name() {
        let from = [("libprocess-from", "x@127.0.0.1:1")];
        let receiver = |request| Envelope::of(&request).map(|envelope| envelope.receiver);
        assert_eq!(receiver(post("/slave%281%29/mesos.internal.X", &from)).as_deref(), Some("slave(1)"));
        let agent = [("user-agent", "libprocess/x@127.0.0.1:1")];
        assert_eq!(receiver(post("/master/mesos.scheduler.Call", &agent)).as_deref(), Some("master"));
        assert_eq!(receiver(post("/master/mesos.scheduler.Call", &[("user-agent", "curl")])), None);
        for path in ["/master/teardown", "/api/v1/scheduler/mesos.x", "/master/mesos.x/y", "/mesos.x"] {
            assert_eq!(receiver(post(path, &from)), None, "{path}");
        }
    }

    #[test]
    fn replies_go_to_the_senders_own_host() {
        let reply = |source: &str, named: &str| {
            let pid = format!("x@{named}:7").parse().unwrap();
            Peer { pid, source: source.parse().unwrap(), is_encrypted: false }.reply_address().to_string()
        };
        assert_eq!(reply("203.0.113.5", "203.0.113.5"), "203.0.113.5:7");
        assert_eq!(reply("203.0.113.5", "203.0.113.6"), "203.0.113.5:7");
        assert_eq!(reply("203.0.113.5", "127.0.0.1"), "203.0.113.5:7");
        assert_eq!(reply("127.0.0.1", "127.0.1.1"), "127.0.1.1:7");
    }

    #[test]
    fn messages_through_a_proxy_are_refused() {
        let connection = ConnectionHandle::outgoing(([127, 0, 0, 1], 9).into());
        let from = ("libprocess-from", "x@127.0.0.1:1");
        assert!(Peer::of(post("/", &[from]).headers(), &connection).is_ok());
        let forwarded = post("/", &[from, ("x-forwarded-for", "203.0.113.5")]);
        assert!(Peer::of(forwarded.headers(), &connection).unwrap_err().to_string().contains("proxy"));
    }
}
