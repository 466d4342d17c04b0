//! UPDATE_FRAMEWORK: replaces the description of a framework without a new subscription.

use model::{FrameworkId, OfferId, Role};
use wire::v1;

use super::call_error::CallError;
use super::event::Subscription;
use super::offers;
use super::state::State;
use super::subscription;
use super::tables::{Framework, FrameworkSpec};
use super::watch::OperatorEvent;

/// Replaces a framework's description. Mesos: everything except principal, user and checkpoint, which must not change.
pub(super) fn update_framework_info(
    state: &mut State,
    framework: &FrameworkId,
    request: Subscription,
) -> Result<(), CallError> {
    let Some(row) = state.frameworks.get(framework).cloned() else {
        return Err(CallError::UnknownFramework);
    };
    let invalid =
        |subject_text: &str, why: String| CallError::Invalid(format!("{subject_text} is not valid: {why}"));
    unchanged(&row.info, &request.info).map_err(|why| invalid("FrameworkInfo update", why))?;
    let spec = subscription::check(state, *request.info, &request.suppressed_roles);
    let spec = spec.map_err(|why| invalid("Supplied FrameworkInfo", why))?;
    let subject = state.subject_of(&row);
    super::permissions::require_roles(state, &subject, &spec)?;
    super::team_limits::check_frameworks(state, &subject, &spec).map_err(CallError::Invalid)?;
    let spec = subscription::with_constraints(state, spec, request.constraints).map_err(|why| {
        CallError::Invalid(format!("'UpdateFramework.offer_constraints' are not valid: {why}"))
    })?;
    apply(state, framework, &row, spec);
    Ok(())
}

/// Requires that principal, user and checkpoint are unchanged. Mesos: same messages.
fn unchanged(before: &v1::FrameworkInfo, after: &v1::FrameworkInfo) -> Result<(), String> {
    if before.principal != after.principal {
        return Err("Changing framework's principal is not allowed.".to_owned());
    }
    let (field, from, to) = if before.user != after.user {
        ("user", before.user.clone(), after.user.clone())
    } else if before.checkpoint() != after.checkpoint() {
        ("checkpoint", before.checkpoint().to_string(), after.checkpoint().to_string())
    } else {
        return Ok(());
    };
    Err(format!(
        "Updating 'FrameworkInfo.{field}' is unsupported; attempted to update from '{from}' to '{to}'"
    ))
}

/// Stores the validated description, adapts the offers to it, and tells agents and operators if it has changed.
fn apply(state: &mut State, id: &FrameworkId, old_row: &Framework, spec: FrameworkSpec) {
    let removed: Vec<Role> =
        old_row.roles.iter().filter(|role| !spec.roles.contains(role)).cloned().collect();
    let new_info = state.frameworks.describe(id, spec);
    rescind_of_roles(state, id, &removed);
    offers::start_offers(state, id);
    // Mesos: agents and operators get the new description only if it really changed.
    if let Some(info) = new_info {
        super::claims::on_framework(state, id);
        state.update_virtual_ports_of(id);
        for agent in state.agents_of(id) {
            state.update_framework_on(&agent, &info);
        }
        state.publish_framework(id, OperatorEvent::FrameworkUpdated);
    }
}

/// Rescinds offers for roles that the framework no longer has, as Mesos does.
fn rescind_of_roles(state: &mut State, id: &FrameworkId, roles: &[Role]) {
    let offer_ids = state.offers.ids_of(id);
    let is_for_roles = |offer: &OfferId| state.offers.get(offer).is_some_and(|row| roles.contains(&row.role));
    let outdated: Vec<OfferId> = offer_ids.into_iter().filter(is_for_roles).collect();
    outdated.iter().for_each(|offer| offers::rescind(state, offer));
}
