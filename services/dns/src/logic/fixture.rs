//! The rules and tasks from which tests start.

use std::collections::BTreeMap;

use discovery::{Task, TaskAddresses};
use model::resources::Ranges;

use super::{IpSource, LabelRule, Rules};

pub fn rules() -> Rules {
    Rules {
        domain: "mesos".to_owned(),
        labels: LabelRule::Rfc1123,
        ip_sources: vec![IpSource::Host],
        masters: Vec::new(),
        own_name: "ns1.mesos.".to_owned(),
        own_addresses: vec![[10, 0, 0, 53].into()],
    }
}

/// A running task on the agent `M-S0`, without ports or addresses.
pub fn task(name: &str) -> Task {
    Task {
        name: name.to_owned(),
        agent: "M-S0".into(),
        published: None,
        is_running: true,
        is_ending: false,
        requests_host_network: false,
        is_healthy: None,
        host_ports: Ranges::default(),
        discovery: None,
        addresses: TaskAddresses::default(),
        labels: BTreeMap::new(),
    }
}
