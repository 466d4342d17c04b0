//! Changes of the grants. A change takes effect, and is answered, when the registry has stored it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::FrameworkId;
use security::Caller;
use security::access::{AccessChange, AccessPolicy, AccessRecord, Subject, TeamId};

use super::call_error::CallError;
use super::calls::OperatorCall;
use super::effect::Effect;
use super::event::OperatorAction;
use super::ids::CallId;
use super::networks::{self, NetworkChange};
use super::pending_writes::PendingWrite;
use super::permissions::require_control;
use super::registry::RegistryOperation;
use super::state::State;
use super::tables::Framework;
use super::team_limits::is_member;

/// Maximum number of principals that a refusal names.
const MAX_NAMED: usize = 10;

/// An operator's change of the grants.
#[derive(Clone, Debug)]
pub struct GrantsRequest {
    pub change: AccessChange,
    /// Principals that can authenticate at this master.
    pub logins: Vec<String>,
    /// Whether to make the change even if subscribed frameworks lose their rights.
    pub force: bool,
    /// A team that must still exist, such as that of an invitation.
    pub team: Option<TeamId>,
}

/// The master's data about permissions, besides its policy.
#[derive(Clone, Debug, Default)]
pub(super) struct AccessState {
    /// The grants with all changes that are being written, if there are any.
    pub(super) unwritten: Option<Arc<AccessRecord>>,
    pub(super) adopted: Option<super::lost_grants::AdoptedCopy>,
    /// The client of each framework's last subscription. Some of the frameworks may be gone.
    pub(super) subscribers: BTreeMap<FrameworkId, Subject>,
    /// Calls that may change a network, and so wait for the write of other changes of networks.
    deferred: Vec<(CallId, Caller, OperatorAction)>,
}

/// Validates a change of the grants and starts its write. A change that creates a network waits for pending network writes.
pub(super) fn on_call(state: &mut State, call: OperatorCall<'_>, request: Box<GrantsRequest>) {
    let (grants, new_networks) = match changed(state, &call.caller.subject(), &request) {
        Ok(changes) => changes,
        Err(error) => return state.answer(call.id, Err(error)),
    };
    if !new_networks.is_empty() && networks::is_writing(state) {
        return defer(state, call, OperatorAction::Grants(request));
    }
    let change = serde_json::to_string(&request.change).unwrap_or_default();
    tracing::info!("{} changes permissions: {change}", call.caller.name);
    networks::write_changes(state, new_networks);
    write(state, grants, call.id);
}

/// Answers whether a change of the grants would be accepted, without making it.
pub(super) fn on_check(state: &mut State, call: OperatorCall<'_>, request: &GrantsRequest) {
    let outcome = changed(state, &call.caller.subject(), request).map(drop);
    state.answer(call.id, outcome);
}

/// Stores the next version of the grants, and then answers a call.
pub(super) fn write(state: &mut State, grants: AccessRecord, call: CallId) {
    let grants = Arc::new(grants);
    state.access.unwritten = Some(grants.clone());
    state.persist(
        RegistryOperation::SetGrants(grants.clone()),
        PendingWrite::Grants { grants, call: Some(call) },
    );
}

/// Postpones a call until the networks are written.
pub(super) fn defer(state: &mut State, call: OperatorCall<'_>, action: OperatorAction) {
    state.access.deferred.push((call.id, call.caller.clone(), action));
}

pub(super) fn resume_deferred(state: &mut State) {
    for (id, caller, action) in std::mem::take(&mut state.access.deferred) {
        super::calls::operator(state, OperatorCall { id, caller: &caller }, action);
    }
}

/// Continues when the registry has stored the grants.
pub(super) fn on_written(state: &mut State, grants: Arc<AccessRecord>, call: Option<CallId>) {
    // `unwritten` stays if a later version is still being written.
    state.access.unwritten.take_if(|newest| newest.version == grants.version);
    // An agent's copy may have overtaken the write.
    if grants.version > state.policy.grants.version {
        enforce(state, grants);
    }
    state.effects.extend(call.map(|call| Effect::Answer { call, outcome: Ok(()) }));
}

/// Puts grants in force, and closes the streams of clients that lose their rights.
pub(super) fn enforce(state: &mut State, grants: Arc<AccessRecord>) {
    let before =
        AccessPolicy { acls: None, grants: std::mem::replace(&mut state.policy.grants, grants.clone()) };
    let after = AccessPolicy { acls: None, grants };

    // An attached `tepui run` that loses access can no longer kill its task, so its framework is removed. This includes
    // disconnected frameworks, whose token may have been revoked earlier.
    let attached = state.frameworks.values().filter(|row| is_user_command(row, &before) && !is_detached(row));
    let abandoned = attached.filter(|row| loses_control(state, row, &before, &after));
    for framework in abandoned.map(|row| row.id.clone()).collect::<Vec<_>>() {
        super::frameworks::remove(state, &framework, "its user has lost access");
    }

    let losers = state.frameworks.values().filter(|row| loses_rights(state, row, &before, &after));
    for framework in losers.map(|row| row.id.clone()).collect::<Vec<_>>() {
        super::frameworks::revoke_subscription(state, &framework);
    }

    // Offer requirements depend on team membership.
    let has_membership_changed = |row: &&Arc<Framework>| {
        let subject = state.subject_of(row);
        is_member(&before, &subject) != is_member(&after, &subject)
    };
    for framework in
        state.frameworks.values().filter(has_membership_changed).map(|row| row.id.clone()).collect::<Vec<_>>()
    {
        super::offers::start_offers(state, &framework);
    }

    // Operator streams check their rights at each event, so a heartbeat applies the new grants to them at once.
    state.publish(|_| Some(super::watch::OperatorEvent::Heartbeat));
}

/// Whether a framework is the `tepui run` of a user with a grant. Turning on RBAC is not meant to remove anybody.
fn is_user_command(framework: &Framework, before: &AccessPolicy) -> bool {
    framework.info.name.starts_with("tepui run: ") && !before.grants.is_open()
}

/// Whether a `tepui run` has left its task running on purpose. Like an app, that task belongs to the team.
fn is_detached(framework: &Framework) -> bool {
    framework
        .info
        .labels
        .iter()
        .flat_map(|labels| &labels.labels)
        .any(|label| label.key == api::labels::RUN_LABEL)
}

/// Whether a subscribed framework loses its rights by a change.
fn loses_rights(state: &State, framework: &Framework, before: &AccessPolicy, after: &AccessPolicy) -> bool {
    framework.stream.is_some() && loses_control(state, framework, before, after)
}

/// Whether the framework's client may control it under `before`, but not under `after`.
fn loses_control(state: &State, framework: &Framework, before: &AccessPolicy, after: &AccessPolicy) -> bool {
    let subject = state.subject_of(framework);
    let has_rights =
        |policy: &AccessPolicy| require_control(state, &policy.rights(subject.clone()), framework).is_ok();
    !has_rights(after) && has_rights(before)
}

/// The grants with the changes that are being written, on which the next change builds.
pub(super) fn latest(state: &State) -> AccessPolicy {
    AccessPolicy {
        acls: None,
        grants: state.access.unwritten.as_ref().unwrap_or(&state.policy.grants).clone(),
    }
}

/// The grants after a change, and the creation of the network that a new policy needs.
fn changed(
    state: &State,
    author: &Subject,
    request: &GrantsRequest,
) -> Result<(AccessRecord, Vec<NetworkChange>), CallError> {
    let before = latest(state);
    before.require_change(author, &request.change)?;
    if request.team.as_ref().is_some_and(|team| !before.grants.has_team(team)) {
        return Err(CallError::Conflict("The team has been deleted".to_owned()));
    }

    let mut draft = AccessRecord::clone(&before.grants);
    let networks = match &request.change.grant() {
        Some(grant) if draft.needs_policy(grant, super::teams::restrict::is_server(state)) => {
            if !request.force {
                super::teams::restrict::refuse_deleted_team(&draft, &grant.path)?;
            }
            super::teams::restrict::restrict(state, &mut draft, grant)?
        }
        _ => Vec::new(),
    };

    draft.apply(&request.change).map_err(CallError::Invalid)?;
    if let AccessChange::Policy { path, policy: None } = &request.change {
        super::teams::restrict::refuse_lifting(state, &before.grants, &draft, path)?;
    }

    draft.update_team_records(state.now.wall);
    let now = super::tokens::unix_secs(state);
    let after = before.grants.commit_at(draft, author, &request.logins, now).map_err(CallError::Invalid)?;
    if let AccessChange::Policy { policy: Some(policy), .. } = &request.change {
        policy.role.iter().try_for_each(|role| check_role(state, role))?;
    }

    // Any change may take rights away, except a grant that adds a row.
    let may_remove_rights = request.change.grant().is_none() || before.grants.rows.len() == after.rows.len();
    if may_remove_rights && !request.force {
        check_frameworks(state, &before, &after)?;
    }
    Ok((after, networks))
}

/// Checks the role of a policy. Marathon and Chronos add it to their subscriptions, which would be refused as a whole.
pub(super) fn check_role(state: &State, role: &str) -> Result<(), CallError> {
    if state.settings.sharing.allows(role) {
        return Ok(());
    }
    Err(CallError::Invalid(format!("The role {role} is not in the master's --roles; add it there")))
}

/// Refuses a change by which subscribed frameworks lose their rights.
pub(super) fn check_frameworks(
    state: &State,
    before: &AccessPolicy,
    after: &AccessRecord,
) -> Result<(), CallError> {
    let after = &AccessPolicy { acls: None, grants: after.clone().into() };
    let mut losers = BTreeSet::new();
    // A user's open command must not prevent their removal.
    let schedulers = state.frameworks.values().filter(|row| !is_user_command(row, before));
    for row in schedulers.filter(|row| loses_rights(state, row, before, after)) {
        losers.insert(state.subject_of(row).name.map_or_else(
            || "schedulers without credentials (see --authenticate_http_frameworks)".to_owned(),
            |name| name.escape_debug().to_string(),
        ));
    }
    if losers.is_empty() {
        return Ok(());
    }
    let names = losers.into_iter().take(MAX_NAMED).collect::<Vec<_>>().join(", ");
    Err(CallError::Conflict(format!(
        "After this change the frameworks of {names} could not launch their tasks. Give --force to disconnect \
         them, or first grant them another role (tepui access grant NAME edit PATH)"
    )))
}
