//! Leader election as Mesos lays it out in ZooKeeper, as pure logic: from the candidates' nodes it decides which master
//! leads, and for how long this process may act as the leader.
//!
//! Each candidate creates an ephemeral sequential node; the one with the lowest number leads. A leader's lease begins
//! when it *requests* the list of nodes in which its own is the first, and lasts two thirds of the session timeout. So
//! a process that gets no responses, or is stopped, stops acting as the leader well before the ensemble can elect
//! another one.

use std::time::Duration;

use crate::address::{HostPort, Leader, is_valid_host};
use crate::lease::BootInstant;

/// Prefix of a candidate's node; ten digits follow. Mesos: the content is a MasterInfo in JSON.
pub const LABEL: &str = "json.info_";
/// Prefix in older versions of Mesos, where the content is a MasterInfo in protobuf.
const OLD_LABEL: &str = "info_";
/// Maximum size of a candidate's node, in bytes.
const MAX_CONTENT: usize = 64 << 10;

/// A candidate's node, ordered by its number.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Candidate {
    number: i64,
    name: String,
}

impl Candidate {
    /// Parses a node's name; none if the node is not a candidate's. Mesos: nodes without a number at the end are
    /// skipped.
    pub fn parse(name: &str) -> Option<Candidate> {
        let number = name.strip_prefix(LABEL).or_else(|| name.strip_prefix(OLD_LABEL))?;
        if number.len() < 10 {
            return None;
        }
        let number: i64 = number.parse().ok()?;
        Some(Candidate { number, name: name.to_owned() })
    }

    pub fn name(&self) -> &str {
        &self.name
    }
}

/// The state of this candidate after reading the nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ElectionResult {
    /// It leads until this time, unless the lease is renewed.
    Leads { until: BootInstant },
    /// Another candidate leads.
    Standby,
    /// Its node doesn't exist and has to be created.
    Absent,
}

/// The state of the election, as known to one process within one session.
#[derive(Clone, Debug)]
pub struct Election {
    lease: Duration,
    own_node: Option<String>,
    first: Option<Candidate>,
    leader: Option<(Candidate, Option<Leader>)>,
}

impl Election {
    /// The state at the beginning of a session with this timeout.
    pub fn new(session_timeout: Duration) -> Election {
        Election { lease: session_timeout * 2 / 3, own_node: None, first: None, leader: None }
    }

    /// Sets this process's own node, after it was created or found.
    pub fn set_own(&mut self, node: &str) {
        self.own_node = Some(node.to_owned());
    }

    /// This process's own node, if it has one.
    pub fn own(&self) -> Option<&str> {
        self.own_node.as_deref()
    }

    /// Updates the state from the list of nodes, which was requested at `requested`.
    pub fn update<'a>(
        &mut self,
        requested: BootInstant,
        nodes: impl IntoIterator<Item = &'a str>,
    ) -> ElectionResult {
        let mut candidates: Vec<Candidate> = nodes.into_iter().filter_map(Candidate::parse).collect();
        candidates.sort_unstable();
        let has_own_node =
            self.own_node.as_ref().is_some_and(|node| candidates.iter().any(|c| c.name == *node));

        self.first = candidates.into_iter().next();
        // Another node is first now, so the leader is unknown until that node has been read.
        if self.leader.as_ref().map(|(node, _)| node) != self.first.as_ref() {
            self.leader = None;
        }

        if !has_own_node {
            self.own_node = None;
            return ElectionResult::Absent;
        }
        match &self.first {
            Some(first) if self.own_node.as_ref() == Some(&first.name) => {
                ElectionResult::Leads { until: requested + self.lease }
            }
            _ => ElectionResult::Standby,
        }
    }

    /// The leader's node, if its content has not been read yet.
    pub fn unread(&self) -> Option<&str> {
        if self.leader.is_some() {
            return None;
        }
        self.first.as_ref().map(Candidate::name)
    }

    /// Parses the content of the leader's node. Does nothing if `node` is no longer the first.
    ///
    /// # Errors
    /// The node has no valid address. Mesos: there is no known leader then until the node is gone.
    pub fn read(&mut self, node: &str, content: &[u8]) -> Result<(), BadContent> {
        let Some(first) = self.first.clone().filter(|first| first.name == node) else { return Ok(()) };
        let leader = parse_candidate(node, content);
        let is_known = leader.is_some();
        self.leader = Some((first, leader));
        if is_known { Ok(()) } else { Err(BadContent { node: node.to_owned() }) }
    }

    /// The leader, if it is known.
    pub fn leader(&self) -> Option<&Leader> {
        self.leader.as_ref().and_then(|(_, leader)| leader.as_ref())
    }
}

/// The node of a candidate has no valid address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the node {node} of the leading master holds no MasterInfo with an address; it may belong to another program"
)]
pub struct BadContent {
    node: String,
}

/// The address in a candidate's node.
pub(crate) fn parse_candidate(node: &str, content: &[u8]) -> Option<Leader> {
    let parse = if node.starts_with(LABEL) { leader_in_json } else { leader_in_protobuf };
    Some(content).filter(|content| content.len() <= MAX_CONTENT).and_then(parse)
}

/// Reads a MasterInfo in JSON. The host is the first that is set of `address.ip`, the pid's host and the host names.
fn leader_in_json(content: &[u8]) -> Option<Leader> {
    let info: serde_json::Value = serde_json::from_slice(content).ok()?;
    let text = |value: &serde_json::Value| value.as_str().filter(|text| !text.is_empty()).map(str::to_owned);
    let port = |value: &serde_json::Value| value.as_u64().and_then(|port| u16::try_from(port).ok());
    let address = &info["address"];
    let pid = text(&info["pid"]).and_then(|pid| pid.parse::<HostPort>().ok());
    let host = text(&address["ip"]).or_else(|| pid.as_ref().map(|pid| pid.host.clone()));
    let host = host.or_else(|| text(&address["hostname"])).or_else(|| text(&info["hostname"]));
    let port = port(&address["port"]).or(pid.map(|pid| pid.port)).or_else(|| port(&info["port"]));
    let hostname = text(&info["hostname"]).or_else(|| text(&address["hostname"]));
    leader(host?, port?, hostname)
}

/// The fields of a MasterInfo with its address.
#[derive(Clone, PartialEq, prost::Message)]
struct OldInfo {
    /// The bytes of an IPv4 address in network order, read as a little-endian number.
    #[prost(uint32, optional, tag = "2")]
    ip: Option<u32>,
    #[prost(uint32, optional, tag = "3")]
    port: Option<u32>,
    #[prost(string, optional, tag = "4")]
    pid: Option<String>,
    #[prost(string, optional, tag = "5")]
    hostname: Option<String>,
}

fn leader_in_protobuf(content: &[u8]) -> Option<Leader> {
    let info: OldInfo = prost::Message::decode(content).ok()?;
    let pid = info.pid.as_deref().and_then(|pid| pid.parse::<HostPort>().ok());
    let ip = info.ip.map(|ip| std::net::Ipv4Addr::from(ip.to_le_bytes()).to_string());
    let port = info.port.and_then(|port| u16::try_from(port).ok());
    let (host, port) = match pid {
        Some(pid) => (pid.host, pid.port),
        None => (ip?, port?),
    };
    leader(host, port, info.hostname)
}

/// Builds a leader; `None` for port 0 or a host that is not valid in a URL. The host replaces a missing or invalid `hostname`.
fn leader(host: String, port: u16, hostname: Option<String>) -> Option<Leader> {
    let address = Some(HostPort { host, port }).filter(|address| port > 0 && is_valid_host(&address.host))?;
    let hostname = hostname.filter(|name| is_valid_host(name));
    Some(Leader { hostname: hostname.unwrap_or_else(|| address.host.clone()), address })
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEN: Duration = Duration::from_secs(10);

    fn at(seconds: u64) -> BootInstant {
        BootInstant::after_boot(Duration::from_secs(seconds))
    }

    #[test]
    fn candidate_node_names_are_parsed() {
        let number = |name: &str| Candidate::parse(name).map(|candidate| candidate.number);
        assert_eq!(number("json.info_0000000012"), Some(12));
        assert_eq!(number("info_0000000003"), Some(3));
        // An overflow of ZooKeeper's counter.
        assert_eq!(number("json.info_-2147483648"), Some(-2_147_483_648));
        for other in [
            "log_replicas",
            "tepui_registry",
            "json.info_",
            "json.info_12",
            "x_0000000001",
            "json.info_00000000x1",
        ] {
            assert_eq!(number(other), None, "{other}");
        }
    }

    #[test]
    fn lowest_sequence_number_gets_a_lease_of_two_thirds_of_the_session() {
        let mut election = Election::new(TEN * 3);
        assert_eq!(election.update(at(1), ["json.info_0000000002"]), ElectionResult::Absent);
        election.set_own("json.info_0000000007");
        let nodes = ["tepui_registry", "json.info_0000000007", "info_0000000002", "log_replicas"];
        assert_eq!(election.update(at(2), nodes), ElectionResult::Standby);
        assert_eq!(election.unread(), Some("info_0000000002"));
        let until = at(50);
        assert_eq!(
            election.update(at(30), ["json.info_0000000007", "json.info_0000000009"]),
            ElectionResult::Leads { until }
        );
        // Removed by an operator, or by the ensemble at the end of the session.
        assert_eq!(election.update(at(40), ["json.info_0000000009"]), ElectionResult::Absent);
        assert_eq!(election.own(), None);
    }

    #[test]
    fn leader_data_is_cached_until_the_leader_changes() {
        let mut election = Election::new(TEN);
        election.update(at(1), ["json.info_0000000002", "json.info_0000000003"]);
        let content = br#"{"address":{"hostname":"m2.example","ip":"10.0.0.2","port":5050},"hostname":"m2.example","id":"x","ip":33554442,"pid":"master@10.0.0.2:5050","port":5050,"version":"1.11.0"}"#;
        election.read("json.info_0000000002", content).unwrap();
        assert_eq!(election.leader().unwrap().address.to_string(), "10.0.0.2:5050");
        assert_eq!(election.leader().unwrap().shown().to_string(), "m2.example:5050");
        assert_eq!(election.unread(), None);
        election.update(at(2), ["json.info_0000000002"]);
        assert!(election.leader().is_some());
        election.update(at(3), ["json.info_0000000003"]);
        assert_eq!((election.leader(), election.unread()), (None, Some("json.info_0000000003")));
        // A late response about a node that no longer exists.
        election.read("json.info_0000000002", content).unwrap();
        assert_eq!(election.leader(), None);
        election.update(at(4), []);
        assert_eq!((election.leader(), election.unread()), (None, None));
    }

    #[test]
    fn leader_data_of_all_mesos_versions_is_parsed() {
        let json = |text: &str| leader_in_json(text.as_bytes()).map(|leader| leader.address.to_string());
        assert_eq!(
            json(r#"{"pid":"master@10.0.0.1:5050","hostname":"h"}"#).as_deref(),
            Some("10.0.0.1:5050")
        );
        assert_eq!(json(r#"{"hostname":"h","port":5050}"#).as_deref(), Some("h:5050"));
        assert_eq!(json(r#"{"address":{"ip":"::1","port":1}}"#).as_deref(), Some("[::1]:1"));
        for bad in [
            "",
            "[]",
            "{}",
            r#"{"address":{"ip":"a/b","port":1}}"#,
            r#"{"address":{"ip":"a","port":0}}"#,
            r#"{"address":{"ip":"a","port":70000}}"#,
            r#"{"address":{"ip":"a\r\nX: y","port":1}}"#,
        ] {
            assert_eq!(json(bad), None, "{bad}");
        }
        let old = OldInfo {
            ip: Some(u32::from_le_bytes([10, 0, 0, 1])),
            port: Some(5050),
            pid: None,
            hostname: None,
        };
        let bytes = prost::Message::encode_to_vec(&old);
        assert_eq!(leader_in_protobuf(&bytes).unwrap().address.to_string(), "10.0.0.1:5050");
        assert_eq!(leader_in_protobuf(&[0xff; 9]), None);
        let mut election = Election::new(TEN);
        election.update(at(1), ["info_0000000001"]);
        election.read("info_0000000001", &bytes).unwrap();
        assert!(election.leader().is_some());
        election.update(at(1), ["json.info_0000000000"]);
        let error = election.read("json.info_0000000000", b"hello").unwrap_err().to_string();
        assert!(error.contains("json.info_0000000000"), "{error}");
        // The content is not read again.
        assert_eq!((election.leader(), election.unread()), (None, None));
    }
}
