//! Data that masters read for their election and from their registry: ZooKeeper nodes, and the registry as text.

use std::time::Duration;

use coordination::election::{Election, ElectionResult};
use coordination::fuzzing;
use coordination::lease::BootInstant;

use super::choice;

/// Names and content of nodes; the first byte selects the parser. Names are lines, and the content follows an empty
/// line.
pub(crate) fn nodes(data: &[u8]) {
    let Some((which, rest)) = choice(data) else { return };
    match which % 3 {
        0 => candidates(rest),
        1 => drop(fuzzing::head(rest)),
        _ => drop(fuzzing::record(&String::from_utf8_lossy(rest))),
    }
}

/// The elected leader is one of the candidates, and its address is valid in a URL.
fn candidates(data: &[u8]) {
    let split = data.windows(2).position(|pair| pair == b"\n\n").unwrap_or(data.len());
    let names = String::from_utf8_lossy(&data[..split]);
    let content = data.get(split + 2..).unwrap_or_default();
    let mut election = Election::new(Duration::from_secs(10));
    let started = BootInstant::now();
    assert_eq!(election.update(started, names.lines()), ElectionResult::Absent, "no candidate has joined");
    let Some(first) = election.unread().map(str::to_owned) else { return };
    assert!(names.lines().any(|name| name == first), "{first}");
    let read = election.read(&first, content);
    assert_eq!(read.is_ok(), election.leader().is_some(), "{first}");
    assert_eq!(election.unread(), None, "it is read once");
    if let Some(leader) = election.leader() {
        let fits = |host: &str| !host.is_empty() && host.chars().all(|c| c.is_ascii_graphic() && c != '/');
        assert!(
            leader.address.port > 0 && fits(&leader.address.host) && fits(&leader.hostname),
            "{leader:?}"
        );
    }
    election.set_own(&first);
    let leads =
        matches!(election.update(started, names.lines()), ElectionResult::Leads { until } if until > started);
    assert!(leads, "the first leads");
}

pub(crate) fn registry(data: &[u8]) {
    master::fuzzing::registry(&String::from_utf8_lossy(data));
}
