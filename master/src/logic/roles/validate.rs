//! Validation of calls that change quota and weights. The checks have the order and the messages of Mesos.
//!
//! They compare with the table as it will be when all pending writes are stored.

use std::collections::BTreeMap;

use model::limits::Usage;
use model::overview::NamedAmounts;
use model::problems::{Problem, Subject};
use model::{CowMap, Role};
use wire::v1;
use wire::v1::quota::{QuotaConfig, QuotaRequest};

use super::table::{RoleChange, RoleConfig, RoleQuota};
use super::{RoleAction, apply_to, role_usage};
use crate::allocator::Quantities;
use crate::logic::CallError;
use crate::logic::state::State;

/// Mesos: the largest amount of memory and disk, and of other resources.
const MAX_MEGABYTES: f64 = 1_099_511_627_776.0;
const MAX_AMOUNT: f64 = 1e12;
/// Maximum size of all quota and weights together, which the registry keeps in one record: some 40,000 roles.
const MAX_TABLE_BYTES: usize = 4 << 20;
/// Bytes of that record for one role or amount, without its name.
const ENTRY_BYTES: usize = 16;

type Table = CowMap<Role, RoleConfig>;

/// Validates a call, and returns its changes.
pub(super) fn changes(state: &State, action: RoleAction) -> Result<Vec<RoleChange>, CallError> {
    let changes = match action {
        RoleAction::UpdateQuota { configs, force } => update_quota(state, &configs, force)?,
        RoleAction::SetQuota(request) => set_quota(state, &request)?,
        RoleAction::RemoveQuota { role, path } => remove_quota(state, &role).map_err(|why| {
            let path = path.map(|path| format!(" for path '{path}'")).unwrap_or_default();
            CallError::Invalid(format!("Failed to remove quota{path}: {why}"))
        })?,
        RoleAction::UpdateWeights(weights) => {
            let changes = weights.iter().map(|info| weight(state, info).map_err(CallError::Invalid));
            changes.collect::<Result<_, _>>()?
        }
    };
    if table_bytes(&changed(state, &changes)) > MAX_TABLE_BYTES {
        let megabytes = MAX_TABLE_BYTES >> 20;
        let why = format!(
            "Quota and weights of all roles would take more than {megabytes} MB; remove unused quota"
        );
        return Err(CallError::Invalid(why));
    }
    Ok(changes)
}

/// Reports that the record of all quota and weights is nearly full.
pub(in crate::logic) fn limit_problem(state: &State) -> Option<Problem> {
    let usage =
        Usage::bytes("quota and weights", table_bytes(&state.roles.stored) as u64, MAX_TABLE_BYTES as u64);
    usage.problem(Subject::cluster(), "remove unused ones with `tepui quota delete`")
}

/// Estimates the size of the registry's record: each role and each amount takes its name and [`ENTRY_BYTES`].
fn table_bytes(table: &Table) -> usize {
    let bytes = |(role, config): (&Role, &std::sync::Arc<RoleConfig>)| {
        let names = config.quota.iter().flat_map(|quota| quota.guarantees.keys().chain(quota.limits.keys()));
        names.map(String::len).chain([role.as_str().len()]).map(|length| length + ENTRY_BYTES).sum::<usize>()
    };
    table.iter().map(bytes).sum()
}

/// A copy of the planned table with these changes applied.
fn changed(state: &State, changes: &[RoleChange]) -> Table {
    let mut table = state.roles.planned.clone();
    apply_to(&mut table, changes);
    table
}

/// A role's configuration, including changes that are being written.
fn planned(state: &State, role: &Role) -> RoleConfig {
    state.roles.planned.get(role).map(|config| (**config).clone()).unwrap_or_default()
}

fn with_quota(state: &State, role: Role, quota: Option<RoleQuota>) -> RoleChange {
    let config = RoleConfig { quota, ..planned(state, &role) };
    (role, config)
}

pub(super) fn with_weight(state: &State, role: Role, weight: f64) -> RoleChange {
    let config = RoleConfig { weight: Some(weight), ..planned(state, &role) };
    (role, config)
}

/// Validates UPDATE_QUOTA. With `force`, limits may be below the consumption, and guarantees above the cluster's capacity.
fn update_quota(state: &State, configs: &[QuotaConfig], force: bool) -> Result<Vec<RoleChange>, CallError> {
    const HINT: &str = "(use 'force' flag to bypass this check)";
    let invalid = |why: String| CallError::Invalid(format!("Invalid QuotaConfig: {why}"));
    let settings = &state.settings.sharing;

    let mut changes = Vec::new();
    let mut usage = None;
    for config in configs {
        let name = config.role.escape_default();
        if !settings.allows(&config.role) {
            return Err(invalid(format!("'{name}' is not on the roles whitelist")));
        }
        if config.role.contains('/') && !settings.quota_for_subroles {
            return Err(CallError::SubroleQuota { verb: "Updating", role: name.to_string() });
        }

        let role =
            Role::new(&config.role).map_err(|bad| invalid(format!("Invalid 'QuotaConfig.role': {bad}")))?;
        let quota = RoleQuota::from_wire(config);
        check_quota(&quota).map_err(invalid)?;

        let limit = quota.quantities().limit;
        // The allocator's sum includes offers. So the tables are read only if the limit may be too low.
        if !force && !state.allocator.consumed(&role).fits_in(&limit) {
            let usage = usage.get_or_insert_with(|| {
                role_usage(&state.agents, &state.replicas.absent_holds, std::iter::empty())
            });
            let consumed = usage.get(&role).map(|usage| usage.consumed()).unwrap_or_default();
            if !consumed.fits_in(&limit) {
                let limits: Vec<String> =
                    quota.limits.iter().map(|(name, value)| format!("{name}:{value}")).collect();
                return Err(invalid(format!(
                    "Role '{role}' is already consuming '{consumed}'; this is more than the requested limits '{}' {HINT}",
                    limits.join("; ")
                )));
            }
        }
        changes.push(with_quota(state, role, Some(quota)));
    }

    let guaranteed = check_nesting(&changed(state, &changes)).map_err(invalid)?;
    let capacity = state.allocator.capacity();
    if !force && !guaranteed.fits_in(capacity) {
        return Err(invalid(format!(
            "total quota guarantees '{guaranteed}' exceed cluster capacity '{capacity}' {HINT}"
        )));
    }
    Ok(changes)
}

/// Checks that each amount is a valid number within Mesos' range, and that the guarantees fit in the limits.
fn check_quota(quota: &RoleQuota) -> Result<(), String> {
    for (kind, amounts) in [("guarantee", &quota.guarantees), ("limit", &quota.limits)] {
        for (name, value) in amounts {
            let amount = format!("{{'{}': {value}}}", name.escape_default());
            let (max, unit) = match name.as_str() {
                "mem" | "disk" => (MAX_MEGABYTES, "exabyte"),
                _ => (MAX_AMOUNT, "trillion"),
            };
            if *value > max {
                return Err(format!(
                    "Invalid 'QuotaConfig.{kind}s': {amount} is invalid: values greater than 1 {unit} ({max}) are \
                     not supported"
                ));
            } else if value.is_nan() {
                return Err(format!("Invalid {kind} configuration {amount}: NaN not supported"));
            } else if value.is_subnormal() {
                let name = name.escape_default();
                return Err(format!(
                    "Invalid {kind} configuration {{'{name}': 0}}: Subnormal values not supported"
                ));
            } else if *value < 0.0 {
                return Err(format!("Invalid {kind} configuration {amount}: Negative values not supported"));
            }
        }
    }

    let counted = quota.quantities();
    if counted.guarantee.fits_in(&counted.limit) {
        return Ok(());
    }
    let text = |amounts: &NamedAmounts| {
        let parts = amounts.iter().map(|(name, value)| format!("{}: {value}", name.escape_default()));
        parts.collect::<Vec<_>>().join(", ")
    };
    Err(format!(
        "'QuotaConfig.guarantees' {{ {} }} is not contained within the 'QuotaConfig.limits' {{ {} }}",
        text(&quota.guarantees),
        text(&quota.limits)
    ))
}

/// Checks the amounts and the weight of a role from an imported registry.
pub(crate) fn check_stored(config: &RoleConfig) -> Result<(), String> {
    if config.weight.is_some_and(|weight| !is_weight(weight)) {
        return Err("its weight is not positive".to_owned());
    }
    config.quota.as_ref().map_or(Ok(()), check_quota)
}

/// Checks that the guarantee of each role covers those of its subroles. Returns the sum of the top level's guarantees.
fn check_nesting(table: &Table) -> Result<Quantities, String> {
    let guarantee = |config: &RoleConfig| config.quota.as_ref().map(|quota| quota.quantities().guarantee);
    // The sum of the children's guarantees, by parent. The parent `None` stands for the top level.
    let mut sums: BTreeMap<Option<Role>, Quantities> = BTreeMap::new();
    for (role, config) in table.iter() {
        sums.entry(role.parent()).or_default().add(&guarantee(config).unwrap_or_default());
    }
    let top_level_sum = sums.remove(&None).unwrap_or_default();
    for (parent, sum) in sums.iter().filter_map(|(parent, sum)| Some((parent.as_ref()?, sum))) {
        let parent_guarantee = table.get(parent).and_then(|config| guarantee(config)).unwrap_or_default();
        if !sum.fits_in(&parent_guarantee) {
            return Err(format!(
                "Invalid quota configuration. Parent role '{parent}' with guarantees ({parent_guarantee}) does not \
                 contain the sum of its children's guarantees ({sum})"
            ));
        }
    }
    Ok(top_level_sum)
}

/// Validates the older SET_QUOTA, whose amounts become both guarantees and limits. The role must have no quota yet.
fn set_quota(state: &State, request: &QuotaRequest) -> Result<Vec<RoleChange>, CallError> {
    let invalid = |why: String| CallError::Invalid(format!("Failed to validate set quota request: {why}"));
    let role =
        Role::new(request.role()).map_err(|bad| invalid(format!("QuotaInfo with invalid role: {bad}")))?;
    let limits = requested_amounts(&request.guarantee).map_err(invalid)?;
    // The round trip through the message drops guarantees of zero.
    let quota = RoleQuota::from_wire(&RoleQuota { guarantees: limits.clone(), limits }.to_wire(&role));
    check_quota(&quota).map_err(invalid)?;

    if !state.settings.sharing.allows(role.as_str()) {
        return Err(invalid(format!("Unknown role '{role}'")));
    }
    if planned(state, &role).quota.is_some() {
        return Err(invalid(format!("Cannot set quota for role '{role}' which already has quota")));
    }

    let changes = vec![with_quota(state, role.clone(), Some(quota))];
    let guaranteed = check_nesting(&changed(state, &changes)).map_err(invalid)?;
    if role.parent().is_some() && !state.settings.sharing.quota_for_subroles {
        return Err(CallError::SubroleQuota { verb: "Setting", role: role.to_string() });
    }
    let capacity = state.allocator.capacity();
    if !request.force() && !guaranteed.fits_in(capacity) {
        return Err(CallError::Conflict(format!(
            "Quota guarantees overcommit the cluster (use 'force' to bypass this check): Total quota guarantees \
             '{guaranteed}' exceed cluster capacity '{capacity}'"
        )));
    }
    Ok(changes)
}

/// The amounts of the resources in a request of the older kind.
fn requested_amounts(resources: &[v1::Resource]) -> Result<NamedAmounts, String> {
    if resources.is_empty() {
        return Err("QuotaInfo with empty 'guarantee'".to_owned());
    }

    let mut amounts = NamedAmounts::new();
    for resource in resources {
        let name = resource.name.escape_default();
        let is_scalar = resource.r#type() == v1::value::Type::Scalar;
        let value = resource.scalar.as_ref().map_or(0.0, |scalar| scalar.value);
        let invalid = |why: &str| {
            format!("QuotaInfo with invalid resource: Resource '{name}:{value}' is invalid: {why}")
        };
        let is_reserved =
            !resource.reservations.is_empty() || resource.reservation.is_some() || resource.role() != "*";

        let why = if resource.name.is_empty() {
            invalid("Empty resource name")
        } else if is_scalar
            && (resource.scalar.is_none() || resource.ranges.is_some() || resource.set.is_some())
        {
            invalid("Invalid scalar resource")
        } else if value < 0.0 {
            invalid("Invalid scalar resource: value <= 0")
        } else if is_reserved {
            "QuotaInfo must not contain any ReservationInfo".to_owned()
        } else if resource.disk.is_some() {
            "QuotaInfo must not contain DiskInfo".to_owned()
        } else if resource.revocable.is_some() {
            "QuotaInfo must not contain RevocableInfo".to_owned()
        } else if !is_scalar {
            "QuotaInfo must not include non-scalar resources".to_owned()
        } else if amounts.insert(resource.name.clone(), value).is_some() {
            format!("QuotaInfo contains duplicate resource name '{name}'")
        } else {
            continue;
        };
        return Err(why);
    }
    Ok(amounts)
}

fn remove_quota(state: &State, name: &str) -> Result<Vec<RoleChange>, String> {
    let Some(role) = Role::new(name).ok().filter(|role| planned(state, role).quota.is_some()) else {
        let is_allowed = state.settings.sharing.allows(name);
        let name = name.escape_default();
        return Err(if is_allowed {
            format!("Role '{name}' has no quota set")
        } else {
            format!("Unknown role '{name}'")
        });
    };
    let changes = vec![with_quota(state, role, None)];
    check_nesting(&changed(state, &changes))?;
    Ok(changes)
}

fn is_weight(weight: f64) -> bool {
    weight > 0.0 && weight.is_finite()
}

/// Validates one entry of UPDATE_WEIGHTS, and returns its change.
fn weight(state: &State, info: &v1::WeightInfo) -> Result<RoleChange, String> {
    const INVALID: &str = "Failed to validate update weights request JSON";
    let name = info.role().trim();
    let role = Role::new(name)
        .map_err(|bad| format!("{INVALID}: Invalid role '{}': {bad}", name.escape_default()))?;
    if !state.settings.sharing.allows(name) {
        return Err(format!("{INVALID}: Unknown role '{role}'"));
    }
    if !is_weight(info.weight) {
        let weight = info.weight;
        return Err(format!(
            "{INVALID} for role '{role}': Invalid weight '{weight}': Weights must be positive"
        ));
    }
    Ok(with_weight(state, role, info.weight))
}
