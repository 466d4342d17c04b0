//! Tests that are made in the network namespace of a container, and what their results mean.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::Duration;

use model::overview::NetworkTest;

/// Timeout of a connection. The kernel repeats a lost packet after one second.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Result of a test.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// With details for the client, if there are any.
    Works(String),
    /// Packets get lost, with this symptom. The cause may be a firewall.
    Lost(String),
    Failed {
        cause: String,
        remedy: String,
    },
    /// The test was not made, for this reason.
    Untested(String),
}

impl Outcome {
    pub(super) fn failed(cause: impl Into<String>, remedy: impl Into<String>) -> Outcome {
        Outcome::Failed { cause: cause.into(), remedy: remedy.into() }
    }
}

/// A test, which may block for seconds.
pub(super) struct Probe {
    kind: &'static str,
    target: String,
    act: Box<dyn FnOnce() -> Outcome + Send>,
}

impl Probe {
    /// `kind` and `target` are those of [`NetworkTest`].
    pub(super) fn new(
        kind: &'static str,
        target: impl Into<String>,
        act: impl FnOnce() -> Outcome + Send + 'static,
    ) -> Probe {
        Probe { kind, target: target.into(), act: Box::new(act) }
    }

    /// A test that can't be made.
    pub(super) fn untested(kind: &'static str, target: impl Into<String>, why: &'static str) -> Probe {
        Probe::new(kind, target, move || Outcome::Untested(why.to_owned()))
    }

    /// Reports lost packets as untested if the host's firewall closes the port. Most firewalls do, and containers work anyway.
    pub(super) fn unless_closed(self, is_closed: bool) -> Probe {
        let Probe { kind, target, act } = self;
        Probe::new(kind, target, move || match act() {
            Outcome::Lost(_) if is_closed => {
                Outcome::Untested("the host's firewall closes this port to containers".to_owned())
            }
            outcome => outcome,
        })
    }

    pub(super) fn run(self) -> Finding {
        Finding::new(self.kind, self.target, (self.act)())
    }
}

/// A test that was made.
#[derive(Debug)]
pub(super) struct Finding {
    pub kind: &'static str,
    target: String,
    outcome: Outcome,
}

impl Finding {
    pub(super) fn new(kind: &'static str, target: String, outcome: Outcome) -> Finding {
        Finding { kind, target, outcome }
    }

    /// Whether packets got lost.
    pub(super) fn is_lost(&self) -> bool {
        matches!(self.outcome, Outcome::Lost(_))
    }

    /// The remedy, if this is a broken path of the overlay.
    pub(super) fn overlay_remedy(&self) -> Option<String> {
        match &self.outcome {
            Outcome::Failed { remedy, .. } if self.kind == "overlay" => Some(remedy.clone()),
            _ => None,
        }
    }

    /// The answer for clients. `advice` has the remedies for known causes of lost packets.
    pub(super) fn into_answer(self, advice: &[String]) -> NetworkTest {
        let (state, details, remedy) = match self.outcome {
            Outcome::Works(details) => ("ok", details, String::new()),
            Outcome::Untested(why) => ("untested", why, String::new()),
            Outcome::Failed { cause, remedy } => ("failed", cause, remedy),
            Outcome::Lost(symptom) if advice.is_empty() => {
                let network = match self.kind {
                    "name" => ". Containers in an overlay network are reached only from the same network",
                    _ => "",
                };
                let remedy = format!(
                    "No firewall on the agent's host is known to block this: check {}, and the firewalls \
                     in front of it{network}",
                    self.target
                );
                ("failed", symptom, remedy)
            }
            Outcome::Lost(symptom) => ("failed", symptom, advice.join("; ")),
        };

        NetworkTest {
            kind: self.kind.to_owned(),
            target: self.target,
            state: state.to_owned(),
            details,
            remedy,
        }
    }
}

/// Maps the items in parallel and keeps their order. Each gets a thread, which inherits the caller's network namespace.
pub(super) fn in_parallel<T: Send, R: Send>(items: Vec<T>, act: impl Fn(T) -> R + Sync) -> Vec<R> {
    let mut results: Vec<Option<R>> = items.iter().map(|_| None).collect();
    thread::scope(|scope| {
        for (item, result) in items.into_iter().zip(&mut results) {
            let act = &act;
            scope.spawn(move || *result = Some(act(item)));
        }
    });
    results.into_iter().flatten().collect()
}

/// Connects to a server. Returns true if it accepts, false if it refuses, and an error if no answer arrives.
pub(super) fn connect(server: SocketAddr) -> Result<bool, Outcome> {
    let Err(error) = TcpStream::connect_timeout(&server, CONNECT_TIMEOUT) else { return Ok(true) };
    match error.kind() {
        ErrorKind::ConnectionRefused | ErrorKind::ConnectionReset => Ok(false),
        ErrorKind::NetworkUnreachable if server.is_ipv6() => Err(Outcome::failed(
            format!("the container has no IPv6, and {} is an IPv6 address", server.ip()),
            "Give the server an IPv4 address, too",
        )),
        ErrorKind::NetworkUnreachable => Err(Outcome::failed(
            format!("the container has no route to {}", server.ip()),
            "Its interface or its routes are gone: start the task again",
        )),
        ErrorKind::TimedOut => {
            Err(Outcome::Lost(format!("no answer within {} s", CONNECT_TIMEOUT.as_secs())))
        }
        ErrorKind::HostUnreachable => Err(Outcome::Lost("no route to host".to_owned())),
        _ => Err(Outcome::Lost(error.to_string())),
    }
}

/// Tests whether a host is reachable. A refused connection counts as reachable.
pub(super) fn reach_host(server: SocketAddr) -> Outcome {
    connect(server).map_or_else(|why| why, |_| Outcome::Works(String::new()))
}

/// Tests whether a server that the agent itself is connected to accepts a connection.
pub(super) fn reach_server(server: SocketAddr) -> Outcome {
    match connect(server) {
        Ok(true) => Outcome::Works(String::new()),
        Ok(false) => {
            Outcome::Lost("the connection is refused, although the agent itself can connect".to_owned())
        }
        Err(why) => why,
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use tokio::net::TcpSocket;

    use super::*;

    #[test]
    fn refused_connection_proves_the_host_is_reachable() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let works = Outcome::Works(String::new());
        assert_eq!([reach_host(address), reach_server(address)], [works.clone(), works.clone()]);
        // Bound, but not listening.
        let closed = TcpSocket::new_v4().unwrap();
        closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = closed.local_addr().unwrap();
        assert_eq!(reach_host(address), works);
        assert!(matches!(reach_server(address), Outcome::Lost(_)));
    }

    #[test]
    fn probe_results_keep_the_input_order() {
        assert_eq!(
            in_parallel((0..20).collect(), |number: u32| number * 2),
            (0..40).step_by(2).collect::<Vec<_>>()
        );
    }

    #[test]
    fn failures_have_a_cause_and_a_remedy() {
        let answer = |outcome, advice: &[&str]| {
            let advice: Vec<String> = advice.iter().map(|line| (*line).to_owned()).collect();
            let test = Finding::new("gateway", "10.0.0.1 (web)".to_owned(), outcome).into_answer(&advice);
            [test.state, test.details, test.remedy]
        };
        let lost = || Outcome::Lost("no answer".to_owned());
        assert_eq!(answer(Outcome::Works(String::new()), &["run: nft"]), ["ok", "", ""]);
        assert_eq!(answer(Outcome::Untested("no master".to_owned()), &[]), ["untested", "no master", ""]);
        assert_eq!(answer(Outcome::failed("a", "b"), &["run: nft"]), ["failed", "a", "b"]);
        assert_eq!(answer(lost(), &["run: nft", "run: x"]), ["failed", "no answer", "run: nft; run: x"]);
        assert!(answer(lost(), &[])[2].contains("check 10.0.0.1 (web), and"));
    }
}
