//! Admission checks for a team's workloads: its workload policy, and its share of the store.

use std::collections::BTreeMap;

use api::labels::STACK_FORMAT_LABEL;
use model::docker::{NetworkError, Parameters, resolve_network};
use model::limits::Usage;
use model::mount_targets::{self, InvalidTarget};
use model::named_volumes::{NamedVolume, VolumeError, named_source};
use model::networks::wanted;
use model::problems::{Problem, ProblemKind, Subject};
use model::services::STACK_LABEL;
use security::access::{AccessRecord, Action, ForeignNetwork, Path, Rights, Role, Violation, WrongRole};
use wire::v1;

use crate::LaunchInfo;

/// Maximum number of apps, pods and groups that a team has in Marathon, and of its jobs in Chronos.
pub const MAX_TEAM_DEFINITIONS: usize = 1000;
/// Maximum size of these definitions with their earlier versions, in bytes.
pub const MAX_TEAM_BYTES: usize = 32 << 20;
/// Maximum number of instances of a team's apps and pods. Each has a record, however few resources it uses.
pub const MAX_TEAM_INSTANCES: u64 = 10_000;

/// Error: the master or every agent would refuse to launch a workload.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Forbidden {
    #[error(transparent)]
    Rule(#[from] Violation),
    #[error(transparent)]
    Role(#[from] WrongRole),
    #[error(transparent)]
    Network(#[from] ForeignNetwork),
    #[error(transparent)]
    NetworkSettings(#[from] NetworkError),
    #[error(transparent)]
    Volume(#[from] VolumeError),
    #[error(transparent)]
    MountTarget(#[from] InvalidTarget),
}

impl Forbidden {
    /// What a policy has against a stored workload. The errors go on to advise a wider policy, although its defaults are
    /// usually enough.
    pub fn reason(&self) -> Option<String> {
        match self {
            Forbidden::Rule(Violation { what, rule, .. }) => Some(format!("{what} (rule {rule})")),
            Forbidden::Role(WrongRole { required, .. }) => Some(format!("it is not in the role {required}")),
            Forbidden::Network(ForeignNetwork { network, .. }) => {
                Some(format!("the network {network} belongs to another team"))
            }
            Forbidden::NetworkSettings(_) | Forbidden::Volume(_) => Some(self.to_string()),
            Forbidden::MountTarget(_) => None,
        }
    }

    /// The problem of a stored workload that would be refused at its next launch.
    pub fn problem(&self, subject: Subject, path: &Path, remedy: &str) -> Option<Problem> {
        let cause = format!("a workload policy keeps it from starting again: {}", self.reason()?);
        Some(Problem::warning(ProblemKind::PolicyViolation, subject, cause, remedy).owned_by(path))
    }
}

impl LaunchInfo {
    /// How a stored workload with these labels can start under its policy. If the defaults are enough, it gets them with
    /// its stack, or else by its own `command`.
    pub fn policy_remedy(
        &self,
        grants: &AccessRecord,
        path: &Path,
        labels: &BTreeMap<String, String>,
        command: &str,
    ) -> String {
        let is_compose = labels.contains_key(STACK_FORMAT_LABEL);
        if let Some(restrictions) = grants.restrictions_at(path) {
            let advise = |task| restrictions.advise_beyond_defaults(task, self.executor.as_ref(), is_compose);
            if let Some(advice) = self.tasks.iter().find_map(advise) {
                return advice;
            }
        }

        match labels.get(STACK_LABEL) {
            Some(stack) => {
                format!("run `tepui apply` for the stack {stack} to give it the policy's defaults")
            }
            None => format!("run `{command}` to give it the policy's defaults"),
        }
    }

    /// Validates the mount targets, and applies the checks of workload policies that the master makes when this is launched
    /// at a path.
    pub fn check_policy(&self, grants: &AccessRecord, path: &Path) -> Result<(), Forbidden> {
        self.tasks.iter().try_for_each(mount_targets::check_task)?;
        if grants.policies.is_empty() {
            return Ok(());
        }

        // The master also turns Docker's parameters into a network first.
        let is_listed = |name: &str| {
            grants.policies.values().flat_map(|policy| &policy.networks).any(|network| network == name)
        };
        let mut tasks = self.tasks.clone();
        let mut network_errors = Vec::new();
        for container in tasks.iter_mut().flat_map(|task| &mut task.container) {
            network_errors.extend(resolve_network(container, is_listed).err());
        }

        let executor_container = self.executor.iter().map(|executor| executor.container.as_ref());
        let containers = executor_container.chain(tasks.iter().map(|task| task.container.as_ref()));
        if let Some(restrictions) = grants.restrictions_at(path) {
            match &self.executor {
                Some(executor) => restrictions.check_group(executor, &tasks)?,
                None => tasks.iter().try_for_each(|task| restrictions.check_task(task))?,
            }
            restrictions.check_memory(self.executor.as_ref(), &tasks)?;
            for container in containers.clone().flatten() {
                check_volumes(container, path)?;
            }
            if let Some(error) = network_errors.into_iter().next() {
                return Err(error.into());
            }
        }

        for interface in containers.flat_map(wanted) {
            grants.check_network(path, &interface.network)?;
        }
        Ok(())
    }
}

/// Requires that the named volumes of a container, including those in Docker's parameters, are for its path.
fn check_volumes(container: &v1::ContainerInfo, path: &Path) -> Result<(), VolumeError> {
    let parameter_volumes =
        Parameters::of(Some(container)).map(|parameters| parameters.run.volumes).unwrap_or_default();
    let sources = container.volumes.iter().chain(&parameter_volumes).filter_map(named_source);
    let mut named_volumes = sources.filter_map(|source| NamedVolume::from_wire(source).ok());
    named_volumes.try_for_each(|volume| volume.path(path.as_str(), "/").map(drop))
}

/// The outermost paths at which a client has the role `edit` or `admin`.
pub fn editable_paths(rights: &Rights) -> Vec<Path> {
    let roles = rights.roles().into_iter();
    let mut paths: Vec<Path> = roles.filter(|(role, _)| *role >= Role::Edit).map(|(_, path)| path).collect();
    paths.sort();
    paths.dedup();
    let is_inner = |path: &Path| paths.iter().any(|other| other != path && other.covers(path));
    paths.iter().filter(|path| !is_inner(path)).cloned().collect()
}

/// The path whose limits a client's workload counts against. There are none without a workload policy, and none for
/// clients that may edit the whole cluster.
pub fn limited_team(grants: &AccessRecord, rights: &Rights, workload: &Path) -> Option<Path> {
    if rights.may_all(&[Action::EditApp]) {
        return None;
    }
    limited_path(grants, workload)
}

/// The path whose limits a workload counts against, if a member of a team changes it.
pub fn limited_path(grants: &AccessRecord, workload: &Path) -> Option<Path> {
    let restrictions = grants.restrictions_at(workload)?;
    Some(if restrictions.path.is_root() { workload.top_level() } else { restrictions.path.clone() })
}

/// A team's usage of a scheduler's store after a change.
#[derive(Clone, Copy, Default, Debug)]
pub struct TeamUsage {
    pub definitions: usize,
    pub bytes: usize,
    pub instances: u64,
}

/// Error: a team would exceed a limit of [`TeamUsage`].
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{team} would have more than {limit}, which is the limit of a team; delete some first")]
pub struct TeamLimit {
    team: Path,
    limit: String,
}

impl TeamUsage {
    /// Checks the limits. `kinds` names what the definitions are, such as `jobs`.
    pub fn check(&self, team: &Path, kinds: &str) -> Result<(), TeamLimit> {
        let limit = if self.definitions > MAX_TEAM_DEFINITIONS {
            format!("{MAX_TEAM_DEFINITIONS} {kinds}")
        } else if self.bytes > MAX_TEAM_BYTES {
            format!("{} MiB of stored {kinds}", MAX_TEAM_BYTES >> 20)
        } else if self.instances > MAX_TEAM_INSTANCES {
            format!("{MAX_TEAM_INSTANCES} instances")
        } else {
            return Ok(());
        };
        Err(TeamLimit { team: team.clone(), limit })
    }

    /// The limits that are nearly reached.
    pub fn problems(&self, team: &Path, kinds: &str) -> Vec<Problem> {
        let size = |count: u64| usize::try_from(count).unwrap_or(usize::MAX);
        let stored = format!("stored {kinds}");
        let usages = [
            Usage::count(kinds, self.definitions, MAX_TEAM_DEFINITIONS),
            Usage::bytes(&stored, self.bytes as u64, MAX_TEAM_BYTES as u64),
            Usage::count("instances", size(self.instances), size(MAX_TEAM_INSTANCES)),
        ];
        usages.iter().filter_map(|usage| usage.problem_at(team, "delete some")).collect()
    }
}
