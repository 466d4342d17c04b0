//! Copies of the grants outlive the registry. A master whose registry was lost has the open grants that a cluster begins
//! with, which must not replace the copies at agents, schedulers and gateways.

use super::AccessRecord;

/// Largest version that a master takes from a copy, so that later changes can't overflow.
const MAX_VERSION: u64 = 1 << 53;

impl AccessRecord {
    /// Advice after the loss of a registry, for log messages.
    pub const LOSS_REMEDY: &str = "Restore the registry from a backup (tepui registry import). To disable \
                                   access control instead, stop the masters and run: tepui registry \
                                   reset-access";

    /// Whether this copy is newer than the master's grants, and restricts something.
    pub fn is_ahead_of(&self, master_record: &AccessRecord) -> bool {
        (master_record.version < self.version && self.version <= MAX_VERSION)
            && (!self.is_open() || !self.policies.is_empty())
    }

    /// Whether this record may lack changes that `copy` has: a restore lies between them, or its version is older.
    pub fn rewinds(&self, copy: &AccessRecord) -> bool {
        self.restored_at != copy.restored_at || self.version < copy.version
    }

    /// Whether this copy stays in force because the master's grants are older and open: its registry was lost. Opening
    /// a cluster on purpose raises the version.
    pub fn overrides(&self, master_record: &AccessRecord) -> bool {
        master_record.is_open() && self.is_ahead_of(master_record)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::Path;

    fn open(version: u64) -> AccessRecord {
        AccessRecord { version, ..AccessRecord::default() }
    }

    fn closed(version: u64) -> AccessRecord {
        AccessRecord { version, rows: Vec::new(), ..AccessRecord::default() }
    }

    #[test]
    fn stale_grants_cannot_disable_access_control() {
        assert!(closed(3).overrides(&open(0)));
        assert!(closed(3).overrides(&open(2)));
        assert!(!closed(3).overrides(&closed(3).reopened()));
        assert!(!closed(3).overrides(&closed(2)), "a restored backup");
        assert!(!closed(u64::MAX).overrides(&open(0)));
        let mut copy = open(3);
        assert!(!copy.overrides(&open(0)));
        copy.policies.insert(Path::root(), Default::default());
        assert!(copy.overrides(&open(0)));
    }
}
