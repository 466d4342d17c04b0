//! Roles of jobs: the scheduler's role, or that of their team.

use std::collections::BTreeSet;

use model::Instant;

use super::effect::Effect;
use super::records::StoredState;
use super::spec::Spec;
use super::state::{Settings, State};

impl Settings {
    /// The role whose offers a job uses.
    pub fn role_of<'a>(&'a self, spec: &'a Spec) -> &'a String {
        spec.role.as_ref().unwrap_or(&self.role)
    }
}

impl StoredState {
    /// The roles of teams that have jobs.
    pub fn roles(&self) -> BTreeSet<String> {
        self.specs.values().filter_map(|spec| spec.role.clone()).collect()
    }
}

impl State {
    /// Notes the role of a job. Returns whether the scheduler has yet to subscribe to it.
    pub(super) fn add_role(&mut self, spec: &Spec) -> bool {
        spec.role.as_ref().is_some_and(|role| *role != self.settings.role && self.roles.insert(role.clone()))
    }

    /// Subscribes to the roles of all jobs: the master makes offers only to subscribed roles.
    pub(super) fn subscribe_roles(&self, out: &mut Vec<Effect>) {
        if !self.roles.is_empty() {
            out.push(Effect::UseRoles(self.all_roles().cloned().collect()));
        }
    }

    fn all_roles(&self) -> impl Iterator<Item = &String> {
        std::iter::once(&self.settings.role).chain(&self.roles)
    }

    /// Requests offers only for roles with waiting jobs: an agent is offered to one role at a time, so idle roles would
    /// delay the others. Returns when to retry.
    pub(super) fn request_offers(&mut self, now: Instant, out: &mut Vec<Effect>) -> Option<Instant> {
        let first_new_effect = out.len();
        let retry_at = self.offer_demand.update(now, !self.waiting.is_empty(), out);
        // Narrow a REVIVE to the roles that have waiting jobs.
        if matches!(out[first_new_effect..], [Effect::Revive]) {
            let waiting = self.waiting.keys().filter_map(|name| self.jobs.get(name));
            let waiting_roles: BTreeSet<&String> =
                waiting.map(|job| self.settings.role_of(&job.spec)).collect();
            let (needed, idle): (Vec<String>, Vec<String>) =
                self.all_roles().cloned().partition(|role| waiting_roles.contains(role));
            if !needed.is_empty() && !idle.is_empty() {
                out.truncate(first_new_effect);
                out.extend([Effect::SuppressRoles(idle), Effect::ReviveRoles(needed)]);
            }
        }
        retry_at
    }
}
