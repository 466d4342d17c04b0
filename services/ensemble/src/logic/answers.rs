//! Parses responses to ZooKeeper's four-letter commands, including those of members that are waiting to
//! start.

use super::admission::StartState;

/// Prefix of a waiting member's response (`service/waiting.rs`).
const WAITING: &str = "tepui ensemble waits";
/// Prefix of the response of a member whose server has failed and will be restarted.
pub const FAILED: &str = "tepui ensemble failed: ";

/// The role of a server that accepts clients.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mode {
    Leader,
    Follower,
    Observer,
    /// The only server.
    Standalone,
    /// Partitioned from the quorum; serves only reads.
    ReadOnly,
}

impl Mode {
    pub fn name(self) -> &'static str {
        match self {
            Mode::Leader => "leader",
            Mode::Follower => "follower",
            Mode::Observer => "observer",
            Mode::Standalone => "standalone",
            Mode::ReadOnly => "read-only",
        }
    }

    fn named(name: &str) -> Option<Mode> {
        let modes = [Mode::Leader, Mode::Follower, Mode::Observer, Mode::Standalone, Mode::ReadOnly];
        modes.into_iter().find(|mode| mode.name() == name)
    }

    /// Whether the server commits writes.
    pub fn leads(self) -> bool {
        matches!(self, Mode::Leader | Mode::Standalone)
    }
}

/// The answer to `srvr` of a server that accepts clients.
#[derive(Clone, PartialEq, Debug)]
pub struct Statistics {
    /// Such as `3.8.0`.
    pub version: String,
    pub mode: Mode,
    /// Average and maximum request latency in milliseconds.
    pub latency_ms: (f64, f64),
    pub connections: u64,
    /// Number of queued requests.
    pub outstanding: u64,
    /// Number of znodes.
    pub nodes: u64,
    /// The last transaction.
    pub zxid: u64,
}

/// A server's response to `srvr`.
#[derive(Clone, PartialEq, Debug)]
pub enum Answer {
    Serving(Statistics),
    /// ZooKeeper is running, but has no quorum.
    NotServing,
    /// ZooKeeper has not been started, because the member has no data.
    Waiting(Waiting),
    /// ZooKeeper has exited or can't be started, for this reason.
    Failed(String),
    /// It closed the connection without a response, as it does beyond `maxClientCnxns` connections from one address.
    Refused,
    /// Something else listens there, or the command is not allowed.
    Unknown,
}

/// The status of a member that is waiting to start.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Waiting {
    pub start_state: StartState,
    /// The servers in its `--servers`.
    pub servers: String,
    pub reason: String,
}

impl Answer {
    /// Parses the answer to `srvr`.
    pub fn parse(text: &str) -> Answer {
        if text.starts_with("This ZooKeeper instance is not currently serving requests") {
            return Answer::NotServing;
        }
        if let Some(reason) = text.strip_prefix(FAILED) {
            return Answer::Failed(reason.trim().to_owned());
        }
        let serving = || Statistics::parse(text).map(Answer::Serving);
        Waiting::parse(text).map(Answer::Waiting).or_else(serving).unwrap_or(Answer::Unknown)
    }

    pub fn statistics(&self) -> Option<&Statistics> {
        match self {
            Answer::Serving(statistics) => Some(statistics),
            _ => None,
        }
    }
}

/// Returns the rest of the first line that starts with `name`.
fn value<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines().find_map(|line| line.strip_prefix(name)).map(str::trim)
}

impl Statistics {
    fn parse(text: &str) -> Option<Statistics> {
        let number = |name: &str| value(text, name).and_then(|value| value.parse().ok()).unwrap_or(0);
        let version = value(text, "Zookeeper version:")?.split(['-', ',', ' ']).next()?;
        let mut latency = value(text, "Latency min/avg/max:").unwrap_or_default().split('/').skip(1);
        let mut milliseconds = || latency.next().and_then(|part| part.parse().ok()).unwrap_or(0.0);
        let zxid = value(text, "Zxid:").unwrap_or_default().trim_start_matches("0x");
        Some(Statistics {
            version: version.to_owned(),
            mode: Mode::named(value(text, "Mode:")?)?,
            latency_ms: (milliseconds(), milliseconds()),
            connections: number("Connections:"),
            outstanding: number("Outstanding:"),
            nodes: number("Node count:"),
            zxid: u64::from_str_radix(zxid, 16).unwrap_or(0),
        })
    }
}

impl Waiting {
    fn parse(text: &str) -> Option<Waiting> {
        let text = text.strip_prefix(WAITING)?;
        Some(Waiting {
            start_state: StartState::named(value(text, "State:")?)?,
            servers: value(text, "Servers:")?.to_owned(),
            reason: value(text, "Reason:")?.to_owned(),
        })
    }

    /// The answer to `srvr`.
    pub fn text(&self) -> String {
        let (state, servers, reason) = (self.start_state.name(), &self.servers, &self.reason);
        format!("{WAITING}\nState: {state}\nServers: {servers}\nReason: {reason}\n")
    }
}

/// Size of the data in bytes, from the answer to `mntr`.
pub fn data_size(text: &str) -> Option<u64> {
    value(text, "zk_approximate_data_size")?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SERVING: &str = "Zookeeper version: 3.8.0-${mvngit.commit.id}, built on 2024-12-29 17:54 UTC\n\
        Latency min/avg/max: 0/1.5/12\nReceived: 1\nSent: 0\nConnections: 3\nOutstanding: 2\nZxid: 0x100000002\n\
        Mode: follower\nNode count: 5\n";

    #[test]
    fn answers_of_zookeeper_are_read() {
        let Answer::Serving(found) = Answer::parse(SERVING) else { panic!("it serves") };
        assert_eq!((found.version.as_str(), found.mode), ("3.8.0", Mode::Follower));
        assert_eq!((found.latency_ms, found.connections, found.outstanding), ((1.5, 12.0), 3, 2));
        assert_eq!((found.nodes, found.zxid), (5, 0x1_0000_0002));
        // Older versions have whole numbers, and a commit in the version.
        let older = SERVING.replace("1.5", "1").replace("3.8.0-$", "3.4.13-2d71af4d");
        let older = Answer::parse(&older);
        assert_eq!(older.statistics().map(|found| found.version.as_str()), Some("3.4.13"));
        let none = "This ZooKeeper instance is not currently serving requests\n";
        assert_eq!(Answer::parse(none), Answer::NotServing);
        for other in
            ["", "srvr is not executed because it is not in the whitelist.", "HTTP/1.1 400 Bad Request"]
        {
            assert_eq!(Answer::parse(other), Answer::Unknown, "{other}");
        }
        assert_eq!(data_size("zk_znode_count\t5\nzk_approximate_data_size\t4411\n"), Some(4411));
        assert_eq!(data_size(""), None);
    }

    #[test]
    fn waiting_members_status_is_parsed_by_its_peers() {
        for start_state in [StartState::Empty, StartState::Ready, StartState::Lost] {
            let waiting = Waiting {
                start_state,
                servers: "1=m1,2=m2".to_owned(),
                reason: "m2 doesn't answer".to_owned(),
            };
            assert_eq!(Answer::parse(&waiting.text()), Answer::Waiting(waiting));
        }
    }
}
