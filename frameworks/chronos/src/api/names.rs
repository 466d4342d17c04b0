//! Job names per team. Chronos' API has one namespace, so a team's job whose name belongs to others is stored as
//! `TEAM.NAME`, and the team's requests find it by either name.

use security::access::{Action, Object, Path};

use super::Refusal;
use super::admission::Admission;
use crate::logic::{JobName, JobState, Spec, Trigger};

/// `TEAM.NAME`, from the team's path without its leading slash. `None` if that is not a valid job name.
fn qualified(team: &Path, name: &JobName) -> Option<JobName> {
    JobName::new(&format!("{}.{name}", &team.as_str()[1..])).ok()
}

impl Admission<'_> {
    fn may(&self, action: Action, name: &JobName, job: &JobState) -> bool {
        self.rights.may(action, &Object::at(Path::of(&job.spec.path(name))))
    }

    /// The team's own job with this name, as it is stored.
    fn find_in(&self, team: &Path, name: &JobName) -> Option<JobName> {
        let is_in_team = |stored: &JobName| {
            self.view.jobs.get(stored).is_some_and(|job| Path::of(&job.spec.group).top_level() == *team)
        };
        let marked = qualified(team, name)
            .filter(|stored| self.view.jobs.get(stored).is_some_and(|job| job.spec.is_qualified));
        marked.into_iter().chain([name.clone()]).find(is_in_team)
    }

    /// The job that the client means by a name: preferably one that it may edit.
    pub fn resolve(&self, name: &JobName) -> JobName {
        if self.view.jobs.get(name).is_some_and(|job| self.may(Action::EditApp, name, job)) {
            return name.clone();
        }
        let team_jobs: Vec<JobName> =
            self.grants.team_paths().iter().filter_map(|team| self.find_in(team, name)).collect();
        let find_unique = |action| {
            let mut allowed = team_jobs.iter().filter(|stored| {
                self.view.jobs.get(*stored).is_some_and(|job| self.may(action, stored, job))
            });
            match (allowed.next(), allowed.next()) {
                (Some(stored), None) => Some(stored),
                _ => None,
            }
        };
        let is_visible = self.view.jobs.get(name).is_some_and(|job| self.may(Action::ViewApp, name, job));
        match find_unique(Action::EditApp) {
            Some(editable) => editable.clone(),
            None if is_visible => name.clone(),
            None => find_unique(Action::ViewApp).unwrap_or(name).clone(),
        }
    }

    /// Returns the name under which a definition is stored, and replaces those of its parents likewise.
    pub fn assign_names(&self, requested_name: &JobName, spec: &mut Spec) -> JobName {
        let team = Path::of(&spec.group).top_level();
        if let Trigger::Parents(parents) = &mut spec.trigger {
            *parents = parents
                .iter()
                .map(|name| self.find_in(&team, name).unwrap_or_else(|| name.clone()))
                .collect();
        }
        let name = self.stored_name(requested_name, &team);
        spec.is_qualified =
            name != *requested_name || self.view.jobs.get(&name).is_some_and(|job| job.spec.is_qualified);
        name
    }

    /// Refuses to replace a job of another group than the client means. `group` is the one that it has named. Otherwise
    /// it means the team in a name such as `TEAM.NAME`, the only path that it may edit, or else the root.
    pub fn require_same_group(
        &self,
        requested_name: &JobName,
        name: &JobName,
        group: Option<&str>,
    ) -> Result<(), Refusal> {
        let Some(job) = self.view.jobs.get(name) else { return Ok(()) };
        let stored = Path::of(&job.spec.group);
        let is_same = match group {
            Some(group) => Path::of(group) == stored,
            None => {
                let prefix = format!("{}.", &stored.top_level().as_str()[1..]);
                let homes = self.grants.default_paths(self.rights.subject(), &self.rights.roles());
                let is_at_home =
                    matches!(homes.as_slice(), [home] if !home.is_root() && home.covers(&stored));
                stored.is_root() || requested_name.as_str().starts_with(&prefix) || is_at_home
            }
        };
        if is_same {
            return Ok(());
        }

        let why = format!(
            "the job {name} exists in the group {stored}; give --group={stored} to replace it, delete it first to move \
             it, or choose another name"
        );
        Err(Refusal::new(409, why))
    }

    /// The name under which a team's job is stored: its existing name, `TEAM.NAME` if others own `name`, or else `name`.
    fn stored_name(&self, name: &JobName, team: &Path) -> JobName {
        if team.is_root() {
            return name.clone();
        }
        if let Some(stored) = self.find_in(team, name) {
            return stored;
        }
        // Without teams, names stay unique across the cluster.
        if self.grants.team_records.is_empty() {
            return name.clone();
        }
        let is_foreign = match self.view.jobs.get(name) {
            // A client that may edit both groups moves the job.
            Some(job) => !self.may(Action::EditApp, name, job),
            None => self
                .reserving_team(name)
                .is_some_and(|owner| owner != *team && !self.rights.may(Action::EditApp, &Object::at(owner))),
        };
        qualified(team, name)
            .filter(|stored| is_foreign && !self.view.jobs.contains(stored))
            .unwrap_or_else(|| name.clone())
    }

    /// The team that a name starts with. `TEAM.` and, for the jobs of stacks, `TEAM-` are reserved for it.
    fn reserving_team(&self, name: &JobName) -> Option<Path> {
        let is_prefix = |team: &Path| {
            name.as_str().strip_prefix(&team.as_str()[1..]).is_some_and(|rest| rest.starts_with(['.', '-']))
        };
        self.grants.team_paths().into_iter().rfind(is_prefix)
    }
}
