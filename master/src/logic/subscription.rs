//! Validation of subscriptions: the rules for FrameworkInfo.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use model::{FrameworkId, Milli, Role};
use wire::v1;
use wire::v1::FrameworkInfo;
use wire::v1::framework_info::capability::Type as Capability;
use wire::v1::scheduler::OfferConstraints;

use super::state::State;
use super::tables::{Framework, FrameworkConstraints, FrameworkSpec};
use crate::allocator::{Capabilities, Minimum, OfferRequirements, parse_constraints};

/// Largest number of whole seconds in an i64 of nanoseconds.
const MAX_TIMEOUT_SECS: f64 = 9_223_372_036.0;

/// Validates the offer constraints of a subscription, and adds them.
pub(super) fn with_constraints(
    state: &State,
    spec: FrameworkSpec,
    constraints: Option<Box<OfferConstraints>>,
) -> Result<FrameworkSpec, String> {
    let Some(message) = constraints.map(|message| *message) else { return Ok(spec) };
    // Unchanged constraints are not parsed again.
    let constraints = match state.frameworks.named_in(&spec.info).and_then(|row| row.constraints.as_ref()) {
        Some(parsed) if parsed.message == message => parsed.clone(),
        _ => {
            let by_role = parse_constraints(&message, state.settings.sharing.max_regex_size)?;
            Arc::new(FrameworkConstraints { message, by_role })
        }
    };
    Ok(FrameworkSpec { constraints: Some(constraints), ..spec })
}

/// Validates a subscription. The error is the message of the ERROR event.
pub(super) fn check(
    state: &State,
    info: FrameworkInfo,
    suppressed: &[String],
) -> Result<FrameworkSpec, String> {
    let roles = roles(&info)?;
    let unlisted: Vec<&str> =
        roles.iter().map(Role::as_str).filter(|role| !state.settings.sharing.allows(role)).collect();
    if !unlisted.is_empty() {
        return Err(format!("Roles {{ {} }} are not present in the master's --roles", unlisted.join(", ")));
    }

    let suppressed = suppressed_roles(&roles, suppressed)?;
    failover_timeout(&info)?;
    if model::user::names_root(&info.user) && !state.settings.root_submissions {
        // Mesos has the same message, and doesn't check the user of a command here (the authorization of RUN_TASK
        // would).
        let user = info.user.escape_default();
        return Err(format!("User '{user}' is not allowed to run frameworks without --root_submissions set"));
    }

    if let Some(id) = info.id.as_ref().map(FrameworkId::from) {
        id.check().map_err(|bad| format!("Invalid framework ID: {bad}"))?;
        if state.frameworks.is_completed(&id) {
            return Err("Framework has been removed".to_owned());
        }
        // After `tepui adopt`, agents report the principal that a server's scheduler had as a separate daemon.
        let is_server = info.principal.as_deref() == Some(security::access::SERVER_PRINCIPAL);
        // Only such a recovered framework may change its principal.
        if let Some(existing) = state.frameworks.get(&id)
            && existing.info.principal != info.principal
            && !(is_server && existing.recovered)
        {
            return Err("Changing framework's principal is not allowed".to_owned());
        }
    }

    minimums(&info)?;
    Ok(FrameworkSpec { info, roles, suppressed, constraints: None })
}

/// Validates and returns a framework's roles: `roles`, sorted, with MULTI_ROLE, or else `role`, which defaults to `*`.
pub(super) fn roles(info: &FrameworkInfo) -> Result<Vec<Role>, String> {
    if !info.capabilities.iter().any(|c| c.r#type() == Capability::MultiRole) {
        if !info.roles.is_empty() {
            let text = "'FrameworkInfo.roles' must not be set when the framework is not MULTI_ROLE capable";
            return Err(text.to_owned());
        }
        let role = Role::new(info.role.as_deref().unwrap_or("*"));
        return Ok(vec![role.map_err(|bad| format!("'FrameworkInfo.role' is not a valid role: {bad}"))?]);
    }

    if info.role.is_some() {
        let text = "'FrameworkInfo.role' must not be set when the framework is MULTI_ROLE capable";
        return Err(text.to_owned());
    }
    let roles = info.roles.iter().map(|name| Role::new(name)).collect::<Result<Vec<_>, _>>();
    let mut roles = roles.map_err(|bad| format!("'FrameworkInfo.roles' contains invalid role: {bad}"))?;
    roles.sort();

    // After sorting, a run with a second element is a duplicate.
    let duplicates: Vec<&str> =
        roles.chunk_by(|a, b| a == b).filter_map(|run| run.get(1)).map(Role::as_str).collect();
    if !duplicates.is_empty() {
        return Err(format!(
            "'FrameworkInfo.roles' contains duplicate items: {{ {} }}",
            duplicates.join(", ")
        ));
    }
    Ok(roles)
}

fn suppressed_roles(roles: &[Role], names: &[String]) -> Result<Vec<Role>, String> {
    let find = |name: &String| {
        let role = roles.iter().find(|role| role.as_str() == name).cloned();
        role.ok_or_else(|| {
            format!("Suppressed role '{}' is not contained in the list of roles", name.escape_default())
        })
    };
    names.iter().map(find).collect()
}

/// Returns the failover timeout of a framework. Mesos: a timeout that exceeds a 64 bit number of nanoseconds makes the
/// subscription invalid.
pub(super) fn failover_timeout(info: &FrameworkInfo) -> Result<Duration, String> {
    let seconds = info.failover_timeout();
    if !(-MAX_TIMEOUT_SECS..=MAX_TIMEOUT_SECS).contains(&seconds) {
        return Err(format!("The framework failover_timeout ({seconds}) is invalid"));
    }
    Ok(Duration::from_secs_f64(seconds.max(0.0)))
}

/// Returns the minimums in a framework's `offer_filters`. Mesos: those for roles that it doesn't have are accepted.
fn minimums(info: &FrameworkInfo) -> Result<BTreeMap<Role, Minimum>, String> {
    fn alternative(list: &v1::offer_filters::ResourceQuantities) -> Result<Vec<(&str, Milli)>, String> {
        if list.quantities.is_empty() {
            return Err("Resource quantities must contain at least one quantity".to_owned());
        }
        let amounts = list.quantities.iter().map(|(name, scalar)| match Milli::from_f64(scalar.value) {
            Some(amount) if scalar.value >= 0.0 => Ok((name.as_str(), amount)),
            _ => {
                let kind = if scalar.value < 0.0 { "Negative" } else { "Such large" };
                Err(format!(
                    "Invalid resource quantity for '{}': {kind} values not supported",
                    name.escape_default()
                ))
            }
        });
        amounts.collect()
    }

    let mut by_role = BTreeMap::new();
    for (name, filters) in &info.offer_filters {
        let Some(minimum) = &filters.min_allocatable_resources else { continue };
        let alternatives = minimum.quantities.iter().map(alternative).collect::<Result<Vec<_>, _>>()?;
        by_role.extend(Role::new(name).ok().map(|role| (role, Minimum::new(alternatives))));
    }
    Ok(by_role)
}

/// Returns the requirements for offers from a framework's capabilities, `offer_filters` and `offer_constraints`.
pub(super) fn offer_requirements(framework: &Framework, takes_turns: bool) -> OfferRequirements {
    OfferRequirements {
        capabilities: Capabilities {
            gpus: framework.has(Capability::GpuResources),
            revocable: framework.has(Capability::RevocableResources),
            shared: framework.has(Capability::SharedResources),
            refinement: framework.has(Capability::ReservationRefinement),
            regions: framework.has(Capability::RegionAware),
            named_volumes: super::volumes::watched_paths(framework).is_some(),
        },
        minimums: minimums(&framework.info).unwrap_or_default(),
        constraints: framework
            .constraints
            .as_ref()
            .map(|constraints| constraints.by_role.clone())
            .unwrap_or_default(),
        takes_turns,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn info(role: Option<&str>, roles: &[&str], multi: bool) -> FrameworkInfo {
        let mut info = FrameworkInfo {
            role: role.map(str::to_owned),
            roles: roles.iter().map(|&r| r.to_owned()).collect(),
            ..Default::default()
        };
        if multi {
            info.capabilities
                .push(v1::framework_info::Capability { r#type: Some(Capability::MultiRole.into()) });
        }
        info
    }

    #[test]
    fn multi_role_capability_selects_the_roles_field() {
        let names = |info| roles(&info).map(|r| r.iter().map(Role::to_string).collect::<Vec<_>>().join(","));
        assert_eq!(names(info(None, &[], false)).unwrap(), "*");
        assert_eq!(names(info(Some("web"), &[], false)).unwrap(), "web");
        assert_eq!(names(info(None, &["b", "a"], true)).unwrap(), "a,b");
        assert_eq!(names(info(None, &[], true)).unwrap(), "");
        for (bad, why) in [
            (info(None, &["a"], false), "must not be set when the framework is not MULTI_ROLE"),
            (info(Some("a"), &[], true), "must not be set when the framework is MULTI_ROLE"),
            (info(None, &["a", "a"], true), "duplicate items: { a }"),
            (info(Some("a//b"), &[], false), "two adjacent slashes"),
        ] {
            assert!(roles(&bad).unwrap_err().contains(why), "{why}");
        }
    }

    #[test]
    fn failover_timeout_is_clamped_or_rejected() {
        let of = |seconds| {
            failover_timeout(&FrameworkInfo { failover_timeout: Some(seconds), ..Default::default() })
        };
        assert_eq!(of(1.5).unwrap(), Duration::from_millis(1500));
        assert_eq!(of(-3.0).unwrap(), Duration::ZERO);
        for bad in [f64::NAN, f64::INFINITY, f64::NEG_INFINITY, 1e11] {
            assert!(of(bad).is_err(), "{bad}");
        }
    }
}
