//! Restricted by default: a grant to edit a path without a workload policy creates one.

use model::problems::{Problem, ProblemKind, Subject};
use security::access::{AccessRecord, Grant, Path, Role, TeamChange, WorkloadPolicy};

use super::{named, network, tasks_at};
use crate::logic::call_error::CallError;
use crate::logic::networks::{MAX_NETWORKS, NetworkChange};
use crate::logic::state::State;

/// Whether this is the master of `tepui server`, which restricts grants even without teams.
pub(in crate::logic) fn is_server(state: &State) -> bool {
    state.settings.cluster_id.is_some()
}

/// Adds the policy for a new grant to a draft, and returns the change that creates the policy's network.
///
/// # Errors
/// The policy would also restrict existing users or workloads, so an admin must decide.
pub(in crate::logic) fn restrict(
    state: &State,
    draft: &mut AccessRecord,
    grant: &Grant,
) -> Result<Vec<NetworkChange>, CallError> {
    let path = &grant.path;
    let is_affected = |row: &&Grant| {
        let overlaps = path.covers(&row.path) || (!row.path.is_root() && row.path.covers(path));
        overlaps && row.role >= Role::Edit && draft.restrictions_at(&row.path).is_none()
    };
    let grants = draft.rows.iter().filter(is_affected).map(|row| format!("the grant '{row}'"));
    // A stack's scheduled and stopped services have no tasks.
    let deployed = state.stacks.values().filter(|stack| stack.last_result.is_some());
    let stacks = deployed.filter(|stack| path.covers(&Path::of(&stack.name)));
    let stacks = stacks.map(|stack| format!("the stack {}", stack.name));
    let affected: Vec<String> = grants.chain(stacks).chain(tasks_at(state, path)).collect();
    if !affected.is_empty() {
        return Err(CallError::Conflict(format!(
            "{path} has no workload policy, so {} would be root on the agents, and a new policy would also restrict {}. \
             An admin of the cluster must first {}",
            grant.who,
            named(&affected),
            remedy(path)
        )));
    }

    let name = network_name(state, draft, path);
    let changes = network::create(state, &name, None)?;
    // The policy's role is named after the path. The grant's holders may subscribe in it, and a later quota covers it.
    let role = Some(path.as_str()[1..].to_owned());
    let role = role.filter(|role| model::Role::new(role).is_ok() && state.settings.sharing.allows(role));
    draft
        .policies
        .insert(path.clone(), WorkloadPolicy { networks: vec![name], role, ..WorkloadPolicy::default() });
    draft.unrestricted.retain(|exempt| !path.covers(exempt));
    Ok(changes)
}

/// Refuses to delete the policy at `path` if that leaves an editor without any.
pub(in crate::logic) fn refuse_lifting(
    state: &State,
    before: &AccessRecord,
    after: &AccessRecord,
    path: &Path,
) -> Result<(), CallError> {
    let mut lifted = after.unrestricted_grants(is_server(state));
    lifted.retain(|grant| before.restrictions_at(&grant.path).is_some());
    if lifted.is_empty() {
        return Ok(());
    }

    let holders: Vec<String> = lifted.iter().map(|grant| grant.who.to_string()).collect();
    Err(CallError::Conflict(format!(
        "Without the workload policy of {path}, {} would be root on the agents. Revoke those grants first, or accept \
         that with `tepui policy set {path} --unrestricted`",
        named(&holders)
    )))
}

/// Refuses an implicit policy at the path of a deleted team, which would start the apps and jobs that it has left.
pub(in crate::logic) fn refuse_deleted_team(grants: &AccessRecord, path: &Path) -> Result<(), CallError> {
    if !grants.was_team_deleted(path) || grants.team_id(path).is_some() {
        return Ok(());
    }
    let top = path.top_level();
    Err(CallError::Conflict(format!(
        "The team of {top} was deleted, and this grant would let any apps and jobs that it has left run again. An \
         admin of the cluster must first run `tepui team create {}`, which checks for them",
        &top.as_str()[1..]
    )))
}

/// The grants without a workload policy that no admin has accepted.
pub(in crate::logic) fn problems(state: &State) -> Vec<Problem> {
    let problem = |grant: &Grant| {
        let cause = "it is unrestricted: without a workload policy its holders are root on the agents";
        Problem::warning(
            ProblemKind::UnrestrictedGrant,
            Subject::new("grant", grant),
            cause,
            remedy(&grant.path),
        )
    };
    let grants = &state.policy.grants;
    // A cluster without another admin is open on purpose, like that of `tepui dev`.
    let admins = grants.rows.iter().filter(|row| row.role == Role::Admin && row.path.is_root()).count();
    let open = (grants.is_open() && admins > 1 && !grants.team_records.is_empty()).then(|| {
        let cause = "it gives every user control of the cluster and of all teams";
        let subject = Subject::new("grant", "everyone admin /");
        Problem::warning(ProblemKind::UnrestrictedGrant, subject, cause, "run `tepui access revoke everyone`")
    });
    grants.unrestricted_grants(is_server(state)).into_iter().map(problem).chain(open).collect()
}

/// The advice to restrict or exempt a path: as a team if the path is a valid team name, otherwise with a policy.
fn remedy(path: &Path) -> String {
    let name = &path.as_str()[1..];
    let command = match TeamChange::check_name(name) {
        Ok(()) => format!("team create {name}"),
        Err(_) => format!("policy set {path} --networks=NAME"),
    };
    format!(
        "restrict the path with `tepui {command}`, or exempt it with `tepui policy set {path} --unrestricted`"
    )
}

/// The name of the top-level path, with a number if others have a network of that name.
fn network_name(state: &State, grants: &AccessRecord, path: &Path) -> String {
    let top = path.top_level();
    // The name must stay valid with the longest number appended.
    let team_name =
        Some(&top.as_str()[1..]).filter(|name| TeamChange::check_name(&format!("{name}-1000")).is_ok());
    let base = team_name.unwrap_or("restricted");
    // An existing overlay network is reused only if a policy lists it and this path may join it.
    let is_usable = |name: &String| {
        let is_listed = grants.policies.values().any(|policy| policy.networks.contains(name));
        let is_cni = state.networks.needs.values().any(|needs| needs.cni_networks().contains(name));
        TeamChange::check_name(name).is_ok()
            && grants.check_network(path, name).is_ok()
            && !is_cni
            && (is_listed || !state.networks.table.contains_key(name))
    };
    let numbered = (2..=MAX_NETWORKS).map(|number| format!("{base}-{number}"));
    let mut names = std::iter::once(base.to_owned()).chain(numbered);
    names.find(is_usable).unwrap_or_else(|| format!("{base}-0"))
}
