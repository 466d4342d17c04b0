//! Admission of jobs: the defaults and checks of workload policies, and the limits of teams. No I/O.
//!
//! A job that is older than its policy can still be disabled and deleted.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::problems::{Problem, Subject};
use model::resources::{Amount, Ranges};
use model::{AgentId, Resource, TaskId};
use scheduling::records::encode;
use scheduling::teams::{Forbidden, TeamUsage, limited_path, limited_team};
use scheduling::{Agent, LaunchInfo};
use security::access::{AccessRecord, Action, Object, Path, Rights};
use serde_json::Value;

use super::Refusal;
use crate::logic::spec::{NetworkMode, OverlayNetwork};
use crate::logic::{Definition, JobName, JobState, Launch, RunId, Spec, Time, View};
use crate::messages::task_info;

/// Maximum number of requested runs that wait in the record of a team's job.
const MAX_REQUESTED_RUNS: usize = 100;
/// Maximum size of the arguments of such a run, in bytes.
const MAX_RUN_ARGUMENTS: usize = 4096;
/// Maximum number of owners of a team's job. Each gets its own notification, and all teams share their queue.
const MAX_OWNERS: usize = 20;

/// The inputs of a job's admission.
pub struct Admission<'a> {
    /// The unfiltered state, including what the client may not see.
    pub view: &'a View,
    pub grants: &'a AccessRecord,
    pub rights: &'a Rights,
}

impl Admission<'_> {
    /// The default group of a definition: the group of the job that it replaces, or else the client's only team.
    pub fn default_group(&self, name: &JobName) -> Option<String> {
        let may = |action, path: String| self.rights.may(action, &Object::at(Path::of(&path)));
        let name = &self.resolve(name);
        if let Some(stored) = self.view.jobs.get(name).filter(|job| may(Action::EditApp, job.spec.path(name)))
        {
            return Some(stored.spec.group.clone());
        }
        let paths = self.grants.default_paths(self.rights.subject(), &self.rights.roles());
        let [only] = paths.as_slice() else { return None };
        let is_team =
            self.grants.restrictions_at(only).is_some() && !may(Action::EditApp, format!("/{name}"));
        is_team.then(|| only.to_string())
    }

    /// The role named after the job's top-level group, if that has its own editors and no policy names a role. The job
    /// runs in this role if it has a quota.
    pub fn team_role(&self, name: &JobName, spec: &Spec) -> Option<String> {
        let path = Path::of(&spec.path(name));
        let team = path.top_level();
        let has_role =
            self.grants.restrictions_at(&path).is_some_and(|restrictions| restrictions.policy.role.is_some());
        let has_members = self.grants.rows.iter().any(|row| team.covers(&row.path));
        (!spec.group.is_empty() && has_members && !has_role).then(|| team.as_str()[1..].to_owned())
    }

    /// Gives a job the network and the role of its policy, and checks the result. `body` is what was sent.
    pub fn admit(&self, name: &JobName, definition: &mut Definition, body: &Value) -> Result<(), Refusal> {
        let spec = &mut definition.spec;
        let path = Path::of(&spec.path(name));
        let restrictions = self.grants.restrictions_at(&path);

        // A stored job that breaks the policy may be disabled: it launches nothing, and is checked when it is enabled.
        if let Some(stored) = self.view.jobs.get(name).map(|job| &job.spec)
            && definition.disabled
            && stored.group == spec.group
            && self.check_policy(name, stored).is_err()
        {
            spec.role.clone_from(&stored.role);
            return self.check_limits(name, spec);
        }

        if let Some(policy) = restrictions.map(|restrictions| restrictions.policy) {
            spec.role = policy.role.clone().or(spec.role.take());
            // Like a team's apps, its jobs request no disk by default: 256 MB may exceed its whole quota. A job that
            // already has that default keeps it.
            let has_no_disk_request =
                body["disk"].as_f64().map_or(body["disk"].is_null(), |disk| disk <= 0.0);
            if has_no_disk_request
                && self.view.jobs.get(name).is_none_or(|stored| stored.spec.task.disk != spec.task.disk)
            {
                spec.task.disk = Default::default();
            }
            if let Some(network) = policy.networks.first() {
                join_by_default(spec, network, body);
            }
        }

        self.check_policy(name, spec)?;
        self.check_limits(name, spec)
    }

    /// Whether a full disk refuses a definition: it is a new one, and doesn't stop its job.
    pub(super) fn needs_room(&self, name: &JobName, definition: &Definition) -> bool {
        let Some(job) = self.view.jobs.get(name) else { return true };
        if definition.disabled && !job.record.disabled {
            return false;
        }

        self.view.job_changes(name, definition.clone()).iter().any(|change| change.field != "disabled")
    }

    /// Checks the request to run a job now.
    pub fn check_run(&self, name: &JobName, job: &JobState, arguments: &[String]) -> Result<(), Refusal> {
        self.check_policy(name, &job.spec)?;
        if limited_team(self.grants, self.rights, &Path::of(&job.spec.path(name))).is_none() {
            return Ok(());
        }
        if job.record.requested.len() >= MAX_REQUESTED_RUNS {
            return Err(Refusal::new(403, format!("{MAX_REQUESTED_RUNS} runs of {name} are already queued")));
        }
        if encode(&arguments).len() > MAX_RUN_ARGUMENTS {
            return Err(Refusal::bad(format!(
                "the arguments of a run have at most {MAX_RUN_ARGUMENTS} bytes"
            )));
        }
        Ok(())
    }

    /// Refuses a job whose launch or role would break the workload policy of its path, or that has an invalid mount target.
    fn check_policy(&self, name: &JobName, spec: &Spec) -> Result<(), Refusal> {
        let path = Path::of(&spec.path(name));
        self.check_launch(name, spec).map_err(|why| match why {
            Forbidden::MountTarget(why) => Refusal::bad(format!("{path}: {why}")),
            Forbidden::Role(why) => {
                Refusal::new(403, format!("{path}: {why}. Submit the job again to get that role"))
            }
            why => Refusal::new(403, format!("{path}: {why}")),
        })
    }

    fn check_launch(&self, name: &JobName, spec: &Spec) -> Result<(), Forbidden> {
        let path = Path::of(&spec.path(name));
        example_launch(name, spec).check_policy(self.grants, &path)?;
        let Some(restrictions) = self.grants.restrictions_at(&path) else { return Ok(()) };
        Ok(restrictions.check_role(self.view.settings.role_of(spec))?)
    }

    /// The jobs that are older than their workload policy, and whose next run would be refused.
    pub fn policy_problems(&self) -> Vec<Problem> {
        if self.grants.policies.is_empty() {
            return Vec::new();
        }

        let mut problems = Vec::new();
        for (name, job) in self.view.jobs.iter() {
            if !job.record.disabled
                && !job.spec.is_one_shot()
                && let Err(forbidden) = self.check_launch(name, &job.spec)
            {
                let path = Path::of(&job.spec.path(name));
                let launch = example_launch(name, &job.spec);
                let remedy =
                    launch.policy_remedy(self.grants, &path, &job.spec.about.labels, "tepui job create FILE");
                problems.extend(forbidden.problem(Subject::new("job", name), &path, &remedy));
            }
        }
        problems
    }

    /// The limits of teams that are nearly reached.
    pub fn limit_problems(&self) -> Vec<Problem> {
        let mut by_team = BTreeMap::<Path, TeamUsage>::new();
        for (name, job) in self.view.jobs.iter() {
            if let Some(team) = limited_path(self.grants, &Path::of(&job.spec.path(name))) {
                let usage = by_team.entry(team).or_default();
                usage.definitions += 1;
                usage.bytes += encode(&*job.spec).len();
            }
        }
        by_team.iter().flat_map(|(team, usage)| usage.problems(team, "jobs")).collect()
    }

    /// Refuses a team's job that has too many owners, or that takes the team over its limits on definitions.
    fn check_limits(&self, name: &JobName, spec: &Spec) -> Result<(), Refusal> {
        let Some(team) = limited_team(self.grants, self.rights, &Path::of(&spec.path(name))) else {
            return Ok(());
        };

        let stored = self.view.jobs.get(name).filter(|job| job.spec.group == spec.group);
        if spec.about.owner.split(',').count() > MAX_OWNERS
            && stored.is_none_or(|job| job.spec.about != spec.about)
        {
            let why = format!("a job has at most {MAX_OWNERS} owners");
            return Err(Refusal::of_fields(vec![("owner".to_owned(), why)]));
        }

        let size = encode(spec).len();
        // A job that doesn't grow is accepted even if its team is over the limits.
        if stored.is_some_and(|job| size <= encode(&*job.spec).len()) {
            return Ok(());
        }

        let mut usage = TeamUsage { definitions: 1, bytes: size, instances: 0 };
        for (other_name, job) in self.view.jobs.iter().filter(|(other_name, _)| *other_name != name) {
            if team.covers(&Path::of(&job.spec.path(other_name))) {
                usage.definitions += 1;
                usage.bytes += encode(&*job.spec).len();
            }
        }
        usage.check(&team, "jobs").map_err(|limit| Refusal::new(403, limit.to_string()))
    }
}

/// Attaches a job to this network if it has no network or an unnamed one. An explicit HOST or BRIDGE is kept.
fn join_by_default(spec: &mut Spec, network: &str, body: &Value) {
    let has_mode = body.pointer("/container/network").is_some_and(|mode| !mode.is_null());
    let container = spec.task.container.get_or_insert_default();
    // Chronos: the mode means nothing for a container of type MESOS that has networks.
    let is_ignored = !container.docker && !container.networks.is_empty();
    if has_mode && container.network != NetworkMode::Container && !is_ignored {
        return;
    }
    container.network = NetworkMode::Container;
    if container.networks.is_empty() {
        container.networks.push(OverlayNetwork::default());
    }
    for nameless in container.networks.iter_mut().filter(|overlay| overlay.name.is_empty()) {
        network.clone_into(&mut nameless.name);
    }
}

/// A sample launch of a job on a fictitious agent that has all ports.
fn example_launch(name: &JobName, spec: &Spec) -> LaunchInfo {
    let agent = Agent::new(AgentId::new("example"), String::new());
    let amount = Amount::Ranges(Ranges::one(1, u16::MAX.into()));
    let ports = Resource { name: "ports".into(), amount, kind: Arc::default() };
    let launch = Launch {
        volume_label: None,
        task: TaskId::new("example"),
        job: name.clone(),
        run: RunId::Requested(0),
        due: Time::ZERO,
        attempt: 0,
        latest_start: Time::NEVER,
        spec: Arc::new(spec.clone()),
        config: 0,
        arguments: None,
        agent: Arc::new(agent),
        resources: [ports, Resource::scalar("mem", spec.task.mem)].into_iter().collect(),
    };
    task_info(&launch).into()
}
