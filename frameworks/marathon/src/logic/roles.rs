//! Roles of apps: the scheduler's role, or the role named after their top-level group.

use std::collections::BTreeMap;

use api::PathId;
use model::Milli;

use super::deploy::Groups;
use super::event::AppChange;
use super::settings::Settings;
use super::spec::Spec;
use super::state::{Group, State};
use super::{Effect, RequestError};

/// The role of resident apps that would have `*`, for which nothing can be reserved.
pub const RESIDENT_ROLE: &str = "marathon";

/// The limit of a resource in a role's quota, and how much of it the role and those below it use or have reserved.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct QuotaLimit {
    pub limit: Milli,
    pub consumed: Milli,
}

/// The limits of roles that have some, by role and name of the resource.
pub type Quotas = BTreeMap<String, BTreeMap<String, QuotaLimit>>;

impl Settings {
    /// The role to which the resources of an app's new instances are offered.
    pub fn role_of<'a>(&'a self, spec: &'a Spec) -> &'a String {
        spec.role.as_ref().unwrap_or(&self.role)
    }
}

/// The highest role that has a limit, of a role and those above it.
pub(super) fn limited_role<'a>(quotas: &Quotas, role: &'a str) -> Option<&'a str> {
    let roles = std::iter::successors(Some(role), |role| Some(role.rsplit_once('/')?.0));
    roles.filter(|role| quotas.contains_key(*role)).last()
}

impl State {
    /// Applies the default `enforceRole` to implicitly created top-level groups.
    pub(super) fn add_new_groups(&self, apps: &BTreeMap<PathId, AppChange>, groups: &mut Groups) {
        if !self.settings.new_groups_enforce_role {
            return;
        }
        let apps = apps.iter().filter(|(_, app)| app.target.is_some()).map(|(id, _)| id);
        let changed_groups = groups.iter().filter(|(_, group)| group.is_some()).map(|(id, _)| id);
        let view = self.view();
        let new_groups: Vec<PathId> =
            apps.chain(changed_groups).filter_map(PathId::top).filter(|id| !view.has_group(id)).collect();
        for id in new_groups {
            groups.entry(id).or_insert(Some(Group { enforce_role: true, ..Group::default() }));
        }
    }

    /// Gives an app the role that follows from its group and its volumes.
    pub(super) fn assign_role(
        &self,
        app: &PathId,
        spec: &mut Spec,
        current: Option<&Spec>,
        groups: &Groups,
    ) -> Result<(), RequestError> {
        if spec.is_resident() && spec.role.is_none() {
            spec.role = current.and_then(|current| current.role.clone());
        }
        self.enforce_group_role(app, spec, current, groups)?;
        if spec.is_resident() && self.settings.role_of(spec) == "*" {
            spec.role = Some(RESIDENT_ROLE.to_owned());
        }
        Ok(())
    }

    /// Gives new apps the role of their group if the group enforces that, and refuses another one. Existing apps keep
    /// their role: a new one would restart them.
    fn enforce_group_role(
        &self,
        app: &PathId,
        spec: &mut Spec,
        current: Option<&Spec>,
        groups: &Groups,
    ) -> Result<(), RequestError> {
        let Some(group) = app.top() else { return Ok(()) };
        let setting = match groups.get(&group) {
            Some(changed) => changed.as_ref(),
            None => self.groups.get(&group).map(|group| &**group),
        };
        if setting.is_none_or(|group: &Group| !group.enforce_role) {
            return Ok(());
        }

        let group_role = group.as_str().trim_start_matches('/');
        match &spec.role {
            role if current.is_some_and(|current| current.role == *role) => {}
            Some(role) if role != group_role => {
                return Err(RequestError::WrongRole { role: role.clone(), group: group_role.to_owned() });
            }
            _ => spec.role = Some(group_role.to_owned()),
        }
        Ok(())
    }

    /// Subscribes with an app's role: the master offers resources only to subscribed roles.
    pub(super) fn use_role(&mut self, role: &str, out: &mut Vec<Effect>) {
        if role != self.settings.role && self.roles.insert(role.to_owned()) {
            out.push(Effect::UseRoles(self.all_roles().cloned().collect()));
            // Changing the roles ends the suppression of offers for all of them.
            self.offer_demand.requests.increase();
        }
    }

    /// The roles that the scheduler is subscribed with.
    pub(super) fn all_roles(&self) -> impl Iterator<Item = &String> {
        std::iter::once(&self.settings.role).chain(&self.roles)
    }
}
