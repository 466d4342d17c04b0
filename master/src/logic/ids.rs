//! Ids of links, streams, calls, registry writes and launches.

use std::fmt;

use model::random::{SeededRng, parse_uuid, uuid_text};

/// One agent link, numbered by the service; a number is never used again.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct LinkId(pub u64);

/// One subscription of a scheduler or an operator, numbered by the service; a number is never used again.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct StreamId(pub u64);

/// A call that waits for its [`Answer`](super::Effect::Answer).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct CallId(pub u64);

/// Id of a pending registry write; see [`Persist`](super::Effect::Persist).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct WriteId(pub u64);

/// Random id of one launch of a task, and of its container if it has its own. A task id is not enough: it can be reused
/// while the terminal update of the earlier task is still in flight.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LaunchId([u8; 16]);

impl LaunchId {
    /// Creates an id with the generator of the state.
    pub(super) fn random(random: &mut SeededRng) -> LaunchId {
        LaunchId(random.uuid())
    }

    /// Parses the field of a message. None if it is unset, or no UUID in its usual form.
    pub fn parse(text: &str) -> Option<LaunchId> {
        parse_uuid(text).map(LaunchId)
    }
}

impl fmt::Display for LaunchId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&uuid_text(&self.0))
    }
}

impl fmt::Debug for LaunchId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

/// The field of a message for a launch; empty if the agent's version doesn't support launch ids.
pub(super) fn launch_field(launch: Option<LaunchId>) -> String {
    launch.map(|launch| launch.to_string()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_canonical_uuids_are_parsed_as_ids() {
        let launch = LaunchId::random(&mut SeededRng::new(1));
        let text = launch.to_string();
        assert_eq!(LaunchId::parse(&text), Some(launch));
        let misplaced = text.replacen('-', "", 1) + "-";
        let others = ["", "c-1", &text[1..], &text.to_uppercase(), &text.replace('-', "0"), &misplaced];
        for other in others {
            assert_eq!(LaunchId::parse(other), None, "{other}");
        }
        assert_eq!(LaunchId::parse(&"é".repeat(18)), None);
    }
}
