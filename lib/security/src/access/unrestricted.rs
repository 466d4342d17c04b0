//! Grants without a workload policy. Their holders are root on the agents, so in a cluster with teams a new one needs
//! an admin's consent.

use super::{AccessRecord, Grant, Path, Role};

impl AccessRecord {
    /// In a cluster with teams, the grants to edit a path below `/` that has neither a policy nor an exemption.
    pub fn unrestricted_grants(&self) -> Vec<&Grant> {
        self.rows.iter().filter(|row| self.lacks_policy(row)).collect()
    }

    /// Whether a grant would give its holder unrestricted rights that they don't have yet.
    pub fn needs_policy(&self, grant: &Grant) -> bool {
        let already_grants =
            |row: &Grant| row.who == grant.who && row.role >= Role::Edit && row.path.covers(&grant.path);
        self.lacks_policy(grant) && !self.rows.iter().any(already_grants)
    }

    /// Whether a grant allows edits at a path below `/` that has neither a policy nor an exemption. Always false in a cluster
    /// that never had a team.
    fn lacks_policy(&self, grant: &Grant) -> bool {
        // Deleting the last team must not make its invitations unrestricted.
        let has_teams = !(self.team_records.is_empty() && self.deleted_teams.is_empty());
        has_teams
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
