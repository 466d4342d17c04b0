//! Keeps a candidate out of an election that Mesos masters take part in, as pure logic.
//!
//! Both use the same nodes, but neither accepts the other's agents. Schedulers follow whichever leads, and are told that
//! their running tasks are lost. So a candidate never leads while a Mesos master's node exists:
//!
//! - If that node was there first, the candidate is refused for good, and writes nothing.
//! - If it appears later, the candidate stops leading but keeps its own node. The Mesos master is behind that node and
//!   can't lead either, so agents and schedulers see a failover that takes until the Mesos master is stopped.

use std::collections::BTreeMap;
use std::fmt;

use crate::address::HostPort;
use crate::election::{Candidate, LABEL, parse_candidate};

/// The Mesos version that all released masters of tepui publish.
const OWN_VERSION: &str = "1.12.0";
/// The start of a tepui master's node: tepui writes keys in schema order. Mesos: keys are sorted, so `address` comes first.
const OWN_START: &[u8] = br#"{"id":"#;

/// A master of Mesos that is a candidate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MesosMaster {
    node: Candidate,
    /// None if its node has no valid address.
    address: Option<HostPort>,
}

impl fmt::Display for MesosMaster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.address {
            Some(address) => write!(f, "the Mesos master at {address}"),
            None => write!(f, "the Mesos master with the node {}", self.node.name()),
        }
    }
}

impl MesosMaster {
    /// Whether it would lead before the candidate with this node.
    pub(crate) fn is_ahead_of(&self, node: &str) -> bool {
        Candidate::parse(node).is_some_and(|other| self.node < other)
    }
}

/// Whether a Mesos master keeps this process from leading.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Eligibility {
    /// It has not joined the election yet.
    #[default]
    Unknown,
    Eligible,
    /// The Mesos master was there first. This process never contends again.
    Refused(MesosMaster),
    /// The Mesos master came later. This process may lead again when it is gone.
    Suspended(MesosMaster),
}

impl Eligibility {
    /// The state after a reading of the nodes.
    pub(crate) fn after(&self, mesos_master: Option<&MesosMaster>) -> Eligibility {
        match (self, mesos_master.cloned()) {
            (Eligibility::Refused(_), _) => self.clone(),
            (_, None) => Eligibility::Eligible,
            (Eligibility::Unknown, Some(master)) => Eligibility::Refused(master),
            (_, Some(master)) => Eligibility::Suspended(master),
        }
    }
}

/// The candidates whose nodes have been read. A node's content never changes.
#[derive(Debug, Default)]
pub(crate) struct MesosMasters(BTreeMap<String, Option<MesosMaster>>);

impl MesosMasters {
    /// Forgets nodes that are gone, and returns the candidates that have to be read.
    pub(crate) fn update<'a>(&mut self, nodes: &'a [String]) -> Vec<&'a str> {
        self.0.retain(|name, _| nodes.contains(name));
        let is_unread = |name: &&str| Candidate::parse(name).is_some() && !self.0.contains_key(*name);
        nodes.iter().map(String::as_str).filter(is_unread).collect()
    }

    /// Records a candidate's node as read, and whether it is that of a Mesos master.
    pub(crate) fn read(&mut self, name: &str, content: &[u8]) {
        let Some(node) = Candidate::parse(name) else { return };
        let master = is_mesos_master(name, content).then(|| {
            let address = parse_candidate(name, content).map(|leader| leader.address);
            MesosMaster { node, address }
        });
        self.0.insert(name.to_owned(), master);
    }

    /// The Mesos master that is the first in the election.
    pub(crate) fn first(&self) -> Option<&MesosMaster> {
        self.0.values().flatten().min_by_key(|master| &master.node)
    }
}

/// Whether a candidate's node was written by Mesos or a fork of it. Their builds of 1.12 publish the same fields and
/// values as tepui's masters, in another order.
pub fn is_mesos_master(node: &str, content: &[u8]) -> bool {
    // Mesos: protobuf until 0.23, which tepui never writes.
    if !node.starts_with(LABEL) {
        return true;
    }
    let Ok(info) = serde_json::from_slice::<serde_json::Value>(content) else { return false };
    let version = info.get("version").and_then(serde_json::Value::as_str);
    // tepui's schedulers and its cluster service publish only an address.
    let is_master = version.is_some() || info.get("pid").is_some();
    is_master && !(version == Some(OWN_VERSION) && content.starts_with(OWN_START))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: &str = "json.info_0000000005";
    const MESOS: &str = r#"{"address":{"hostname":"m","ip":"10.0.0.2","port":5050},"capabilities":[{"type":"AGENT_UPDATE"}],"hostname":"m","id":"x","ip":33554442,"pid":"master@10.0.0.2:5050","port":5050,"version":"1.12.0"}"#;
    /// As all releases write it; later ones add capabilities.
    const TEPUI: &str = r#"{"id":"x","ip":33554442,"port":5050,"pid":"master@10.0.0.2:5050","hostname":"m","version":"1.12.0","address":{"hostname":"m","ip":"10.0.0.2","port":5050}}"#;

    #[test]
    fn masters_of_all_mesos_versions_are_told_from_tepui() {
        for version in ["0.24.0", "1.11.0", "1.12.0", "1.13.0"] {
            assert!(is_mesos_master(NODE, MESOS.replace("1.12.0", version).as_bytes()), "{version}");
        }
        assert!(is_mesos_master(NODE, TEPUI.replace("1.12.0", "1.11.0").as_bytes()));
        assert!(is_mesos_master("info_0000000005", b""));
        for content in
            [TEPUI, r#"{"address":{"ip":"10.0.0.2","port":8080},"hostname":"m","port":8080}"#, "[]", ""]
        {
            assert!(!is_mesos_master(NODE, content.as_bytes()), "{content}");
        }
    }

    #[test]
    fn each_node_is_read_once_and_forgotten_when_it_is_gone() {
        let mut masters = MesosMasters::default();
        let nodes = ["log_replicas", "json.info_0000000004", NODE, "info_0000000006"].map(str::to_owned);
        assert_eq!(masters.update(&nodes), nodes[1..]);
        for (node, content) in nodes[1..].iter().zip([TEPUI, MESOS, ""]) {
            masters.read(node, content.as_bytes());
        }
        assert!(masters.update(&nodes).is_empty());
        let first = masters.first().unwrap();
        assert_eq!(first.to_string(), "the Mesos master at 10.0.0.2:5050");
        assert!(first.is_ahead_of("json.info_0000000007") && !first.is_ahead_of(&nodes[1]));
        masters.update(&nodes[..2]);
        assert_eq!(masters.first(), None);
    }

    #[test]
    fn only_a_candidate_that_was_there_first_becomes_eligible_again() {
        let master = MesosMaster { node: Candidate::parse(NODE).unwrap(), address: None };
        let refused = Eligibility::Unknown.after(Some(&master));
        assert_eq!(refused.after(None), Eligibility::Refused(master.clone()));
        let suspended = Eligibility::Unknown.after(None).after(Some(&master));
        assert_eq!(suspended.after(Some(&master)), Eligibility::Suspended(master));
        assert_eq!(suspended.after(None), Eligibility::Eligible);
    }
}
