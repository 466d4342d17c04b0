//! Copies of the grants outlive the registry. A master whose registry was lost has the open grants that a cluster begins
//! with, which must not replace the copies at agents, schedulers and gateways.

use super::Grants;

/// Largest version that a master takes from a copy, so that later changes can't overflow.
const MAX_VERSION: u64 = 1 << 53;

impl Grants {
    /// What to do after the loss of a registry, for log messages.
    pub const LOSS_REMEDY: &str = "Restore the registry from a backup (tepui registry import). To open the cluster on \
                                   purpose, stop the masters and run: tepui registry reset-access";

    /// Whether this copy is newer than the master's grants, and restricts something.
    pub fn is_ahead_of(&self, of_master: &Grants) -> bool {
        (of_master.version < self.version && self.version <= MAX_VERSION)
            && (!self.is_open() || !self.policies.is_empty())
    }

    /// Whether this copy stays in force because the master's grants are older and open: its registry was lost. Opening
    /// a cluster on purpose raises the version.
    pub fn overrides(&self, of_master: &Grants) -> bool {
        of_master.is_open() && self.is_ahead_of(of_master)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::Path;

    #[test]
    fn only_newer_grants_open_a_closed_copy() {
        let closed = Grants { version: 3, rows: Vec::new(), ..Grants::default() };
        assert!(closed.overrides(&Grants::default()));
        assert!(closed.overrides(&Grants { version: 2, ..Grants::default() }));
        assert!(!closed.overrides(&closed.reopened()));
        assert!(!closed.overrides(&Grants { version: 2, ..closed.clone() }), "a restored backup");
        assert!(!Grants { version: u64::MAX, ..closed }.overrides(&Grants::default()));
        let mut open = Grants { version: 3, ..Grants::default() };
        assert!(!open.overrides(&Grants::default()));
        open.policies.insert(Path::root(), Default::default());
        assert!(open.overrides(&Grants::default()));
    }
}
