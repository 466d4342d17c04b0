//! Grants without a workload policy. Their holders are root on the agents, so a new one needs an admin's consent.
//!
//! `is_server` tells a cluster of `tepui server`. Separate masters and `tepui dev` ask for that consent only from their
//! first team on: Mesos' frameworks expect to run on the host.

use super::{AccessRecord, Grant, Path, Role};

impl AccessRecord {
    /// The grants to edit a path below `/` that has neither a policy nor an exemption.
    pub fn unrestricted_grants(&self, is_server: bool) -> Vec<&Grant> {
        self.rows.iter().filter(|row| self.lacks_policy(row, is_server)).collect()
    }

    /// Whether a grant would give its holder unrestricted rights that they don't have yet.
    pub fn needs_policy(&self, grant: &Grant, is_server: bool) -> bool {
        let already_grants =
            |row: &Grant| row.who == grant.who && row.role >= Role::Edit && row.path.covers(&grant.path);
        self.lacks_policy(grant, is_server) && !self.rows.iter().any(already_grants)
    }

    fn lacks_policy(&self, grant: &Grant, is_server: bool) -> bool {
        // Deleting the last team must not make its invitations unrestricted.
        let has_teams = !(self.team_records.is_empty() && self.deleted_teams.is_empty());
        (is_server || has_teams)
            && grant.role >= Role::Edit
            && !grant.path.is_root()
            && self.restrictions_at(&grant.path).is_none()
            && !self.unrestricted.iter().any(|exempt| exempt.covers(&grant.path))
    }

    /// Removes the policy of a path, and allows grants there without one. Fails if the policy of a path above still applies.
    pub(super) fn exempt(&mut self, path: &Path) -> Result<(), String> {
        self.policies.remove(path);
        if let Some(above) = self.restrictions_at(path) {
            return Err(format!(
                "The workload policy of {} also applies at {path}; to make its editors root on the agents anyway: tepui \
                 policy set {path} --allow=all",
                above.path
            ));
        }
        self.unrestricted.insert(path.clone());
        Ok(())
    }
}
