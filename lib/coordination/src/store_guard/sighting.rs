//! Decides whether a store is the one that this process has seen, as pure logic. Times are Unix milliseconds.

use serde::{Deserialize, Serialize};

/// What a candidate finds at its store's path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FoundStore {
    Absent,
    /// A leader that knew of no earlier store created it at this time.
    StartedEmpty(u64),
    /// It was imported, accepted by an operator, or written by an earlier version.
    Established,
}

/// Why a candidate must not lead.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum StoreLoss {
    #[error("{root} in ZooKeeper is empty, but it had records")]
    Empty { root: String },
    #[error("{root} in ZooKeeper is empty, and the records were in {former_root} before --zk changed")]
    OtherPath { root: String, former_root: String },
    #[error("{root} in ZooKeeper lost its records, and another process has started it anew")]
    Replaced { root: String },
}

/// The fact that a store has existed. The default stands for one at an unknown path.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Sighting {
    /// The servers are left out, because they change when members are replaced.
    pub root: Option<String>,
    /// A store that started empty after this time is another one. An earlier one is the same, or a restored backup.
    pub time: u64,
}

impl Sighting {
    pub fn new(root: &str, found: FoundStore, now: u64) -> Sighting {
        let time = match found {
            // Its creator's clock may be ahead.
            FoundStore::StartedEmpty(start) => start.max(now),
            FoundStore::Absent | FoundStore::Established => now,
        };
        Sighting { root: Some(root.to_owned()), time }
    }

    pub fn is_at(&self, root: &str) -> bool {
        self.root.as_deref() == Some(root)
    }

    pub fn loss(&self, root: &str, found: FoundStore) -> Option<StoreLoss> {
        let root = root.to_owned();
        match (found, &self.root) {
            (FoundStore::Absent, Some(former_root)) if *former_root != root => {
                Some(StoreLoss::OtherPath { root, former_root: former_root.clone() })
            }
            (FoundStore::Absent, _) => Some(StoreLoss::Empty { root }),
            (FoundStore::StartedEmpty(start), _) if self.is_at(&root) && start > self.time => {
                Some(StoreLoss::Replaced { root })
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::FoundStore::{Absent, Established, StartedEmpty};
    use super::*;

    #[test]
    fn only_an_absent_or_newer_store_is_a_loss() {
        let sighting = Sighting::new("/a", StartedEmpty(100), 90);
        for found in [StartedEmpty(100), StartedEmpty(5), Established] {
            assert_eq!(sighting.loss("/a", found), None, "{found:?}");
        }
        assert!(matches!(sighting.loss("/a", Absent), Some(StoreLoss::Empty { .. })));
        assert!(matches!(sighting.loss("/a", StartedEmpty(101)), Some(StoreLoss::Replaced { .. })));
    }

    #[test]
    fn another_path_must_have_a_store() {
        let sighting = Sighting::new("/a", Established, 100);
        assert!(matches!(sighting.loss("/b", Absent), Some(StoreLoss::OtherPath { .. })));
        assert_eq!(sighting.loss("/b", StartedEmpty(200)), None);
    }
}
