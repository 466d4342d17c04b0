//! Gives the quota that a replica frees by leaving an unusable agent to its next instance.
//!
//! A role at its limit gets offers only once the hold has ended. For a moment no other app under that limit may use them.

use std::collections::BTreeSet;
use std::time::Duration;

use api::PathId;
use model::Moment;

use super::KnownReplica;
use crate::logic::roles::limited_role;
use crate::logic::state::State;

/// How long other apps wait for a replica that finds no agent.
const PRECEDENCE_TIME: Duration = Duration::from_secs(15);

impl State {
    /// Notes that a replica no longer has room on its agent. `old` is its record before that.
    pub(super) fn note_displacement(&mut self, now: Moment, app: &PathId, old: &KnownReplica) {
        if old.state.record.need.is_some() {
            self.replicas.displaced.insert(app.clone(), now + PRECEDENCE_TIME);
        }
    }

    /// The pending apps that leave this round's offers to displaced replicas. Forgets displacements that are over.
    pub(in crate::logic) fn find_yielding_apps(&mut self, now: Moment) -> BTreeSet<PathId> {
        for (id, until) in self.replicas.displaced.clone().iter() {
            if now >= **until {
                self.replicas.displaced.remove(id);
            }
        }

        let awaited_limit = |id: &PathId| {
            let app = self.apps.get(id).filter(|app| app.missing.is_some())?;
            limited_role(&self.quotas, self.settings.role_of(&app.record.active.as_ref()?.spec))
        };
        let claimed: BTreeSet<&str> = self.replicas.displaced.keys().filter_map(awaited_limit).collect();
        if claimed.is_empty() {
            return BTreeSet::new();
        }

        let others = self.pending.keys().filter(|id| !self.replicas.displaced.contains(*id));
        others.filter(|id| awaited_limit(id).is_some_and(|role| claimed.contains(role))).cloned().collect()
    }
}
