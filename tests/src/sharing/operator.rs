//! An operator who changes quota and weights at random, and notes which calls the master confirms.

use std::sync::Arc;

use master::logic::{CallId, Event, OperatorAction, RoleAction, RoleQuota, RoleTable};
use model::Role;
use wire::v1;

use super::{Cluster, ROLES};

/// What a call does to one role.
#[derive(Clone, Debug)]
pub(super) enum Update {
    Quota(Role, Option<RoleQuota>),
    Weight(Role, f64),
}

pub(super) fn apply(table: &mut RoleTable, updates: &[Update]) {
    for update in updates.iter().cloned() {
        match update {
            Update::Quota(role, quota) => Arc::make_mut(table.entry(role).or_default()).quota = quota,
            Update::Weight(role, weight) => {
                Arc::make_mut(table.entry(role).or_default()).weight = Some(weight);
            }
        }
    }
    table.retain(|_, config| !config.is_empty());
}

impl Cluster {
    /// Sends a call for one or several roles. Some are invalid, such as a guarantee beyond that of the parent.
    pub(super) fn change_roles(&mut self) -> Result<(), String> {
        let count = 1 + self.pick(3);
        let roles: Vec<Role> =
            (0..count).map(|_| Role::new(ROLES[self.pick(ROLES.len())]).unwrap()).collect();
        let (action, updates) = match self.pick(10) {
            0..2 => {
                let action = RoleAction::RemoveQuota { role: roles[0].to_string(), path: None };
                (action, vec![Update::Quota(roles[0].clone(), None)])
            }
            2..4 => {
                let weight = [0.5, 1.0, 3.0][self.pick(3)];
                let infos = roles.iter().map(|role| v1::WeightInfo { weight, role: Some(role.to_string()) });
                let action = RoleAction::UpdateWeights(infos.collect());
                (action, roles.into_iter().map(|role| Update::Weight(role, weight)).collect())
            }
            _ => {
                let quotas: Vec<_> = roles.into_iter().map(|role| (self.some_quota(&role), role)).collect();
                let configs = quotas.iter().map(|(quota, role)| quota.to_wire(role)).collect();
                let action = RoleAction::UpdateQuota { configs, force: self.pick(3) > 0 };
                (action, quotas.into_iter().map(|(quota, role)| Update::Quota(role, Some(quota))).collect())
            }
        };
        let call = CallId(self.next_number());
        self.unanswered.push((call, updates));
        self.step(Event::Operator { call, caller: Default::default(), action: OperatorAction::Roles(action) })
    }

    fn some_quota(&mut self, role: &Role) -> RoleQuota {
        let mut quota = RoleQuota::default();
        for (name, unit) in [("cpus", 1.0), ("mem", 128.0)] {
            let most = if role.parent().is_some() { 3 } else { 8 };
            let guarantee = self.pick(most) * self.pick(2);
            if guarantee > 0 {
                quota.guarantees.insert(name.to_owned(), guarantee as f64 * unit);
            }
            if self.pick(2) == 0 {
                quota.limits.insert(name.to_owned(), (guarantee + self.pick(6)) as f64 * unit);
            }
        }
        quota
    }

    pub(super) fn on_answer(&mut self, call: CallId, is_confirmed: bool) {
        let Some(at) = self.unanswered.iter().position(|(waiting, _)| *waiting == call) else { return };
        let (_, updates) = self.unanswered.remove(at);
        if is_confirmed {
            self.counts.confirmed_calls += 1;
            apply(&mut self.confirmed, &updates);
        }
    }
}
