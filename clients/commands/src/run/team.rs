//! Applies the workload policy of the user's team to a task: its path, role and network are the defaults, and a
//! violation is reported before the framework subscribes.

use std::time::Duration;

use anyhow::bail;
use client::{Master, Optional as _, Permissions, escape};
use coordination::LeaderDetector;
use model::docker::resolve_network;
use model::named_volumes::named_source;
use model::{Milli, Resource};
use sdk::launch::TaskDescription;
use security::access::{PATH_LABEL, Path, PathPolicy, Role, Rule};
use stack::progress::warn_if_unknown;
use wire::v1::container_info::Type;
use wire::v1::network_info::PortMapping;
use wire::v1::{AgentId, NetworkInfo, TaskInfo};

use super::options::RunOptions;
use super::{container, publish};
use crate::secret::uses;

/// Timeout of all requests for the policy. Without a response the task is sent as it is, and the master checks it.
const POLICY_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of a user's paths whose policies are requested.
const MAX_PATHS: usize = 20;
/// Default memory of `tepui run IMAGE` under a policy that allows no limit above the request.
const IMAGE_MEMORY: Milli = Milli::from_millis(128_000);

/// A path at which the task could run, and the policy there.
struct Team {
    path: Path,
    policy: PathPolicy,
}

/// Validates the task's mount targets. Completes and checks the task, if a policy applies to it.
pub(super) async fn apply_policy(
    options: &mut RunOptions,
    detector: &dyn LeaderDetector,
) -> anyhow::Result<()> {
    model::mount_targets::check_task(&example_task(options))?;

    if let Ok(Some(path)) = tokio::time::timeout(POLICY_TIMEOUT, path_of_volumes(options, detector)).await {
        options.task.labels.push((PATH_LABEL.to_owned(), path.to_string()));
    }

    let teams = tokio::time::timeout(POLICY_TIMEOUT, find_teams(options, detector)).await;
    let mut teams = teams.ok().flatten().unwrap_or_default();
    retain_labeled_teams(&mut teams, options)?;

    match teams.as_slice() {
        [] => {}
        [team] => join(options, team)?,
        several => {
            let choices: Vec<String> = several.iter().map(flag_of).collect();
            bail!("you are in several teams; choose one with {}", choices.join(" or "))
        }
    }
    drop(tokio::time::timeout(POLICY_TIMEOUT, narrow_role(options, detector)).await);
    Ok(())
}

/// Keeps the teams that match the task's path label, if it has one. Fails if the user has teams and none matches.
fn retain_labeled_teams(teams: &mut Vec<Team>, options: &RunOptions) -> anyhow::Result<()> {
    let Some(default_team) = teams.first() else { return Ok(()) };
    let Some(labeled) = labeled_path(&options.task) else { return Ok(()) };
    let default_path = default_team.path.clone();

    // A secret's directory is only a default: tasks below it may use the secret too.
    let secret = options.secrets.iter().find(|secret| {
        uses::deepest_dir(std::slice::from_ref(secret))
            .is_some_and(|directory| Path::of(&directory) == labeled)
    });
    teams.retain(|team| team.path == labeled || (secret.is_some() && labeled.covers(&team.path)));
    if !teams.is_empty() {
        return Ok(());
    }

    if let Some(secret) = secret {
        bail!("tasks at {default_path} are not allowed to use the secret {}", secret.source);
    }
    bail!("you are not allowed to run tasks at {labeled}; without the label they run at {default_path}")
}

/// Gives a user who may edit only a part of the role's path the role of that part. The quota above covers it.
/// Returns `None` if the role stays as it is.
async fn narrow_role(options: &mut RunOptions, detector: &dyn LeaderDetector) -> Option<()> {
    if options.is_role_given {
        return None;
    }
    let path = labeled_path(&options.task)?;
    let role_path = Path::of_role(options.role.as_str(), options.principal.as_deref());
    let leader = detector.leader().wait_for(Option::is_some).await.ok()?.clone()?;
    let roles = ask(&Master::new(&options.http, leader.address), &path).await?.roles?;
    let editable = || roles.iter().filter(|(role, _)| *role >= Role::Edit).map(|(_, granted)| granted);
    if editable().any(|granted| granted.covers(&role_path)) {
        return None;
    }
    let widest = editable().filter(|granted| granted.covers(&path)).min()?;
    // A role's name is its path without the leading slash.
    options.role = model::Role::new(&widest.as_str()[1..]).ok()?;
    Some(())
}

/// The directory of the task's named volumes, if it can mount them only there, and the user may run tasks there.
async fn path_of_volumes(options: &RunOptions, detector: &dyn LeaderDetector) -> Option<Path> {
    let volumes = options.task.container.iter().flat_map(|container| &container.volumes);
    let directories = volumes.filter_map(|volume| Some(named_source(volume)?.name.rsplit_once('/')?.0));
    // An image in the servers' registry is restricted to its directory in the same way.
    let image = options.task.image.as_deref().and_then(model::cluster_images::split);
    let directories = directories.chain(image.and_then(|(name, _)| Some(name.rsplit_once('/')?.0)));
    let path = Path::of(directories.max_by_key(|directory| directory.len())?);
    let role_path = Path::of_role(options.role.as_str(), options.principal.as_deref());
    if labeled_path(&options.task).is_some() || options.is_role_given || path.covers(&role_path) {
        return None;
    }
    let leader = detector.leader().wait_for(Option::is_some).await.ok()?.clone()?;
    let roles = ask(&Master::new(&options.http, leader.address), &path).await?.roles?;
    roles.iter().any(|(role, granted)| *role >= Role::Edit && granted.covers(&path)).then_some(path)
}

/// The flag with which a user selects this team.
fn flag_of(team: &Team) -> String {
    match team.policy.policy.role.as_ref().filter(|role| Path::of(role) == team.path) {
        Some(role) => format!("--role={role}"),
        None => format!("--label={PATH_LABEL}={}", team.path),
    }
}

pub(super) fn labeled_path(task: &TaskDescription) -> Option<Path> {
    task.labels.iter().find(|(key, _)| key == PATH_LABEL).map(|(_, path)| Path::of(path))
}

/// The team of the task's path. If the user may not run tasks there, all teams of the user.
async fn find_teams(options: &RunOptions, detector: &dyn LeaderDetector) -> Option<Vec<Team>> {
    let leader = detector.leader().wait_for(Option::is_some).await.ok()?.clone()?;
    let master = Master::new(&options.http, leader.address);
    let labeled = labeled_path(&options.task);
    // A role that the user chose is kept even without permission, so that the master explains its refusal.
    let has_explicit_role = labeled.is_none() && options.is_role_given;
    let is_labeled = labeled.is_some();
    let path = labeled.unwrap_or_else(|| Path::of_role(options.role.as_str(), options.principal.as_deref()));

    let Permissions { roles, default_paths, policy, .. } = ask(&master, &path).await?;
    let editable: Vec<Path> =
        roles?.into_iter().filter(|(role, _)| *role >= Role::Edit).map(|(_, path)| path).collect();
    if has_explicit_role || editable.iter().any(|editable_path| editable_path.covers(&path)) {
        return Some(policy.map(|policy| Team { path, policy }).into_iter().collect());
    }

    let candidates = if is_labeled { editable } else { default_paths.unwrap_or(editable) };
    let mut teams: Vec<Team> = Vec::new();
    // The roles are in the order of their paths, so a path comes before those below it.
    for path in candidates.into_iter().take(MAX_PATHS) {
        if teams.iter().all(|team| !team.path.covers(&path))
            && let Some(policy) = ask(&master, &path).await?.policy
        {
            teams.push(Team { path, policy });
        }
    }
    Some(teams)
}

/// The user's roles and the policy at `path`; `None` if the request fails.
async fn ask(master: &Master, path: &Path) -> Option<Permissions> {
    let permissions = master.get(&format!("/access/may?path={}", escape(path.as_str()))).await;
    warn_if_unknown("the defaults of your team", permissions.if_running())?
}

/// Gives the task the team's path, role and default network, and checks it against the team's policy.
fn join(options: &mut RunOptions, team: &Team) -> anyhow::Result<()> {
    let restrictions = team.policy.restrictions();
    if !options.is_role_given
        && let Some(role) = &restrictions.policy.role
    {
        options.role = model::Role::new(role)?;
    }
    options.task.labels.retain(|(key, _)| key != PATH_LABEL);
    options.task.labels.push((PATH_LABEL.to_owned(), team.path.to_string()));
    if let Some(network) = restrictions.policy.networks.first() {
        join_by_default(&mut options.task, network);
    }

    restrictions.check_role(options.role.as_str())?;
    if options.has_image_limits && !restrictions.allows(Rule::BeyondQuota) {
        let task = &mut options.task;
        task.limits.retain(|(name, _)| name != "mem");
        task.resources = task.resources.filter(|resource| &*resource.name != "mem");
        task.resources.add_one(&Resource::scalar("mem", IMAGE_MEMORY));
    }

    let mut example = example_task(options);
    // The master also turns Docker's parameters into a network first.
    if let Some(container) = &mut example.container {
        resolve_network(container, |name| {
            restrictions.policy.networks.iter().any(|network| network == name)
        })?;
    }
    restrictions.check_task(&example)?;
    Ok(restrictions.check_memory(None, &[example])?)
}

/// The task as it would be launched, with placeholder ports and an empty agent id.
fn example_task(options: &RunOptions) -> TaskInfo {
    let mut task = options.task.clone();
    publish::apply(&options.ports, &vec![PortMapping::default(); options.ports.len()], &mut task);

    let mut task = task.into_task_info(&AgentId::default(), &options.task.resources);
    for secret in &options.secrets {
        secret.add_to(&mut task);
    }
    task
}

/// Puts a task without `--network` into this network, also if `--publish` implies the bridge.
fn join_by_default(task: &mut TaskDescription, network: &str) {
    let info = task.container_mut();
    if !info.network_infos.is_empty() || info.docker.as_ref().is_some_and(|docker| docker.network.is_some()) {
        return;
    }
    info.network_infos.push(NetworkInfo { name: Some(network.to_owned()), ..NetworkInfo::default() });
    if info.r#type() == Type::Docker {
        container::use_docker_type(task);
    }
}
