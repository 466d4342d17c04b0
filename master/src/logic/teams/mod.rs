//! Creates, changes and deletes teams.
//!
//! A call is validated as a whole. Its writes of quota, network, claims and grants are then requested in one step, and
//! the registrar stores the writes of a step together.

mod close;
mod delete;
mod network;
pub(super) mod restrict;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use security::access::{AccessPolicy, AccessRecord, Action, Denied, Object, Path, Subject, TeamChange};

use super::call_error::CallError;
use super::calls::OperatorCall;
use super::event::OperatorAction;
use super::networks::{self, NetworkChange};
use super::roles::{self, RoleChange};
use super::state::State;
use super::{claims, grants, secrets};

/// An operator's change of a team.
#[derive(Clone, Debug)]
pub struct TeamRequest {
    pub change: TeamChange,
    /// Principals that can authenticate at this master.
    pub logins: Vec<String>,
    /// The principals of the servers that follow an open cluster, and whether some have none.
    pub followers: BTreeSet<String>,
    pub has_anonymous_followers: bool,
    /// Whether to accept a quota below the team's use, clients that lose their rights, and absent agents.
    pub force: bool,
    /// Whether the client has asked the schedulers for apps and jobs that would pass from a team to its namesake.
    pub is_checked: bool,
}

/// A validated change.
struct Plan {
    grants: AccessRecord,
    quota: Vec<RoleChange>,
    networks: Vec<NetworkChange>,
}

/// Requires an admin of the cluster, or for a change of members an admin of the team.
pub(super) fn authorize(policy: &AccessPolicy, author: &Subject, change: &TeamChange) -> Result<(), Denied> {
    match change {
        TeamChange::Update(settings) if settings.is_only_about_members() => {
            let allowed = policy.require_team_admin(author, &settings.name);
            allowed.map_err(|denied| denied.attempting("change this team's members"))
        }
        _ => {
            let allowed = policy.require(author, Action::ChangeGrants, &Object::cluster());
            allowed.map_err(|denied| denied.attempting("create, change or delete teams"))
        }
    }
}

/// Validates a team's change and starts all its writes. It waits while networks are being written, since it may change one.
pub(super) fn on_call(state: &mut State, call: OperatorCall<'_>, request: Box<TeamRequest>) {
    if networks::is_writing(state) {
        return grants::defer(state, call, OperatorAction::Team(request));
    }
    let plan = match plan(state, &call.caller.subject(), &request) {
        Ok(plan) => plan,
        Err(error) => return state.answer(call.id, Err(error)),
    };

    let change = serde_json::to_string(&request.change).unwrap_or_default();
    tracing::info!("{} changes a team: {change}", call.caller.name);
    roles::write_changes(state, plan.quota);
    networks::write_changes(state, plan.networks);

    let path = Path::of(request.change.name());
    match &request.change {
        TeamChange::Delete { .. } => {
            claims::release_all(state, &path);
            super::stacks::remove_below(state, &path);
            super::volumes::backups::on_team_deleted(state, &path);
        }
        TeamChange::Create(settings) | TeamChange::Update(settings) => {
            if settings.adopt_secrets {
                secrets::adopt(state, &path);
            }
            if state.policy.grants.team_id(&path).is_none() {
                super::volumes::on_team_created(state, path.as_str().trim_start_matches('/'));
            }
        }
    }

    grants::write(state, plan.grants, call.id);
}

/// Authorizes and validates a request, and computes the new grants, quota and networks without changing anything.
fn plan(state: &State, author: &Subject, request: &TeamRequest) -> Result<Plan, CallError> {
    let old_policy = grants::latest(state);
    authorize(&old_policy, author, &request.change)?;
    let name = request.change.name();
    if !matches!(request.change, TeamChange::Create(_)) && !old_policy.grants.team_records.contains_key(name)
    {
        return Err(CallError::UnknownTeam(name.escape_debug().take(100).collect()));
    }

    let mut draft = AccessRecord::clone(&old_policy.grants);
    draft.apply_team(&request.change, state.now.wall).map_err(|why| CallError::Invalid(why.to_string()))?;
    let networks = match &request.change {
        TeamChange::Create(settings) => {
            grants::check_role(state, name)?;
            close::close(state, &mut draft, author, request)?;
            network::create(state, name, settings.subnet.as_deref())?
        }
        TeamChange::Update(settings) if settings.subnet.is_some() => {
            return Err(CallError::Invalid("the subnet of a team can't be changed".to_owned()));
        }
        TeamChange::Update(_) => Vec::new(),
        TeamChange::Delete { .. } => {
            delete::require_idle(state, name, request.force)?;
            network::remove(state, name, &old_policy.grants)?
        }
    };

    let quota = roles::team_quota(state, &request.change, request.force)?;
    if !quota.is_empty() {
        state.policy.require(author, Action::UpdateQuota, &Object::role(name))?;
    }

    draft.update_team_records(state.now.wall);
    let now = super::tokens::unix_secs(state);
    let grants =
        old_policy.grants.commit_at(draft, author, &request.logins, now).map_err(CallError::Invalid)?;
    if !request.force {
        require_check(&old_policy.grants, request)?;
        grants::check_frameworks(state, &old_policy, &grants)?;
    }
    Ok(Plan { grants, quota, networks })
}

/// Requires the client's check for leftover apps and jobs when a team is deleted, or its name is reused. The master
/// doesn't know those without tasks, and they would get the secrets of the new team.
fn require_check(old_grants: &AccessRecord, request: &TeamRequest) -> Result<(), CallError> {
    let path = Path::of(request.change.name());
    let is_namesake = old_grants.team_id(&path).is_none() && old_grants.was_team_deleted(&path);
    if request.is_checked || !(is_namesake || matches!(request.change, TeamChange::Delete { .. })) {
        return Ok(());
    }
    Err(CallError::Conflict(format!(
        "Apps and jobs that a deleted team leaves at {path} would run in a new team of that name. Make sure that there \
         are none and add checked=true to the query, or use `tepui team`"
    )))
}

/// Describes the unfinished tasks that are at a path or use its role, including unreachable ones.
fn tasks_at<'a>(state: &'a State, path: &'a Path) -> impl Iterator<Item = String> + 'a {
    let unfinished = state.tasks.all().filter(|task| !task.latest_state.is_terminal());
    let tasks = unfinished.filter(move |task| {
        let framework = state.frameworks.get(&task.framework);
        framework.is_some_and(|framework| path.covers(&task.object(&framework.info).path))
            || task.role().is_some_and(|role| path.covers(&Path::of(role.as_str())))
    });
    tasks.map(|task| format!("task {}", task.id.as_str().escape_debug()))
}

/// The first few of some names, for a message.
pub(super) fn named(names: &[String]) -> String {
    const MAX_NAMED: usize = 10;
    let first = names[..names.len().min(MAX_NAMED)].join(", ");
    match names.len().saturating_sub(MAX_NAMED) {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}
