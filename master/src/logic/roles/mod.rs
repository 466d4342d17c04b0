//! Quota and weights of roles: operators' calls, the registry write that must come first, and its effect on offers.

mod explain;
mod table;
mod usage;
mod validate;

use std::collections::{BTreeMap, BTreeSet};

use model::{CowMap, OfferId, Role};
use security::access::TeamChange;
use wire::v1;

pub use explain::{ExplainRequest, ExplainSubject, ExplainedPart, VisibleNames};
pub(crate) use table::apply_role_changes;
pub use table::{RoleChange, RoleConfig, RoleQuota, RoleTable};
pub(crate) use usage::{RoleUsage, role_usage};
pub(crate) use validate::check_stored;
pub(super) use validate::limit_problem;

use super::call_error::CallError;
use super::calls::OperatorCall;
use super::ids::CallId;
use super::offers;
use super::pending_writes::PendingWrite;
use super::registry::RegistryOperation;
use super::state::State;
use crate::allocator::AllocatorSettings;

/// Settings for the sharing of resources among roles.
#[derive(Clone, Debug)]
pub struct SharingSettings {
    /// The only roles that frameworks, quota and weights may have, if the operator lists them.
    pub roles: Option<BTreeSet<Role>>,
    /// Weights for a registry that has none.
    pub weights: BTreeMap<Role, f64>,
    /// Whether roles below the top level may have quota. Mesos refuses that.
    pub quota_for_subroles: bool,
    /// Maximum size of a regular expression in offer constraints, in instructions of RE2. Mesos: 100.
    pub max_regex_size: usize,
    pub allocator: AllocatorSettings,
}

impl Default for SharingSettings {
    fn default() -> SharingSettings {
        SharingSettings {
            roles: None,
            weights: BTreeMap::new(),
            quota_for_subroles: false,
            max_regex_size: 100,
            allocator: AllocatorSettings::default(),
        }
    }
}

impl SharingSettings {
    /// Whether `--roles` allows a role. Mesos: `*` is always allowed, and a subrole only if it is listed itself.
    pub fn allows(&self, role: &str) -> bool {
        let is_listed = |roles: &BTreeSet<Role>| Role::new(role).is_ok_and(|role| roles.contains(&role));
        role == "*" || self.roles.as_ref().is_none_or(is_listed)
    }
}

#[derive(Debug, Default)]
pub struct RoleState {
    /// As the registry has them.
    pub stored: CowMap<Role, RoleConfig>,
    /// With the changes that are being written.
    planned: CowMap<Role, RoleConfig>,
}

/// Calls of an operator that change quota or weights.
#[derive(Clone, Debug)]
pub enum RoleAction {
    /// UPDATE_QUOTA: replaces the quota of these roles.
    UpdateQuota {
        configs: Vec<v1::quota::QuotaConfig>,
        /// Whether limits may be below the consumption, and guarantees beyond the cluster's resources.
        force: bool,
    },
    /// SET_QUOTA and `POST /quota`: gives a role without quota a guarantee and the same limit.
    SetQuota(v1::quota::QuotaRequest),
    /// REMOVE_QUOTA and `DELETE /quota/ROLE`.
    RemoveQuota {
        role: String,
        /// The path of the request, for the message of an error.
        path: Option<String>,
    },
    /// UPDATE_WEIGHTS and `PUT /weights`.
    UpdateWeights(Vec<v1::WeightInfo>),
}

impl RoleAction {
    /// The names of the roles that the call changes. They may be invalid.
    pub fn roles(&self) -> Vec<&str> {
        match self {
            RoleAction::UpdateQuota { configs, .. } => configs.iter().map(|config| &*config.role).collect(),
            RoleAction::SetQuota(request) => vec![request.role()],
            RoleAction::RemoveQuota { role, .. } => vec![role],
            RoleAction::UpdateWeights(weights) => weights.iter().map(|info| info.role().trim()).collect(),
        }
    }
}

/// Changes that are being written.
#[derive(Clone, Debug)]
pub struct RoleWrite {
    changes: Vec<RoleChange>,
    /// The call that is answered afterwards.
    call: Option<CallId>,
    sets_weights: bool,
}

/// Loads quota and weights after the election. Mesos: `--weights` counts only while the registry has no weights.
pub(super) fn on_elected(state: &mut State, stored: RoleTable) {
    let mut flag_weights = state.settings.sharing.weights.clone();
    if !flag_weights.is_empty() && stored.values().any(|config| config.weight.is_some()) {
        tracing::warn!(
            "--weights is ignored, because the registry has weights; change them with `tepui quota set`"
        );
        flag_weights.clear();
    }
    let stored: Vec<RoleChange> =
        stored.into_iter().map(|(role, config)| (role, (*config).clone())).collect();
    apply(state, &stored);
    state.roles.planned = state.roles.stored.clone();
    if !flag_weights.is_empty() {
        let with_weight = |(role, weight)| validate::with_weight(state, role, weight);
        let changes: Vec<RoleChange> = flag_weights.into_iter().map(with_weight).collect();
        apply(state, &changes);
        write(state, RoleWrite { changes, call: None, sets_weights: false });
    }
    for (agent, info) in state.agents.recovered().iter() {
        let total = model::Resources::from_wire(&info.resources).unwrap_or_default();
        state.allocator.add_missing_agent(agent, &total);
    }
}

/// Handles a call. It is answered when the registry has all its changes.
pub(super) fn on_call(state: &mut State, call: OperatorCall<'_>, action: RoleAction) {
    let sets_weights = matches!(action, RoleAction::UpdateWeights(_));
    let changes = match validate::changes(state, action) {
        Ok(changes) if !changes.is_empty() => changes,
        // An error, or a valid call without changes.
        outcome => return state.answer(call.id, outcome.map(drop)),
    };
    let (role, config) = &changes[0];
    tracing::info!(%role, roles = changes.len(), "{} changes quota or weights: {config}", call.caller.name);
    write(state, RoleWrite { changes, call: Some(call.id), sets_weights });
}

/// Validates and returns the changes of quota that a team's change implies. A deletion also clears the quota of subroles.
pub(super) fn team_quota(
    state: &State,
    change: &TeamChange,
    force: bool,
) -> Result<Vec<RoleChange>, CallError> {
    let Ok(role) = Role::new(change.name()) else { return Ok(Vec::new()) };
    let settings = match change {
        TeamChange::Create(settings) | TeamChange::Update(settings) => settings,
        TeamChange::Delete { .. } => {
            let quotas = state
                .roles
                .planned
                .iter()
                .filter(|(name, stored)| name.is_within(&role) && stored.quota.is_some());
            return Ok(quotas
                .map(|(name, stored)| (name.clone(), RoleConfig { quota: None, weight: stored.weight }))
                .collect());
        }
    };
    if !settings.changes_quota() {
        return Ok(Vec::new());
    }

    let mut quota =
        state.roles.planned.get(&role).and_then(|config| config.quota.clone()).unwrap_or_default();
    // Removes the named limits, or all with `clear_quota`. Those with a new value are set again below.
    quota.limits.retain(|name, _| !settings.clear_quota && !settings.quota.contains_key(name));
    quota.limits.extend(settings.quota.iter().filter_map(|(name, limit)| Some((name.clone(), (*limit)?))));
    validate::changes(state, RoleAction::UpdateQuota { configs: vec![quota.to_wire(&role)], force })
}

/// Writes the result of [`team_quota`].
pub(super) fn write_changes(state: &mut State, changes: Vec<RoleChange>) {
    if !changes.is_empty() {
        write(state, RoleWrite { changes, call: None, sets_weights: false });
    }
}

/// Starts the registry write. The changes count at once for validating later calls, but not yet for offers.
fn write(state: &mut State, write: RoleWrite) {
    apply_to(&mut state.roles.planned, &write.changes);
    let change = RegistryOperation::ChangeRoles(write.changes.clone());
    state.persist(change, PendingWrite::Roles(write));
}

/// Continues when the registry has stored changes.
pub(super) fn on_written(state: &mut State, write: RoleWrite) {
    apply(state, &write.changes);
    super::replicas::review_all(state);
    if let Some(call) = write.call {
        state.answer(call, Ok(()));
    }
    let changed: BTreeSet<&Role> = write.changes.iter().map(|(role, _)| role).collect();
    let has_frameworks =
        state.frameworks.values().flat_map(|framework| &framework.roles).any(|role| changed.contains(role));
    // Mesos: a weight for a role that has frameworks rescinds all offers, so that it takes effect at once.
    if write.sets_weights && has_frameworks {
        let offer_ids: Vec<OfferId> = state.offers.keys().cloned().collect();
        offer_ids.iter().for_each(|offer| offers::rescind(state, offer));
    }
}

/// Puts changes into effect, in the stored table and in the allocator.
fn apply(state: &mut State, changes: &[RoleChange]) {
    apply_to(&mut state.roles.stored, changes);
    for (role, config) in changes {
        let quota = config.quota.as_ref().map(RoleQuota::quantities).unwrap_or_default();
        state.allocator.configure_role(role, config.weight.unwrap_or(1.0), quota);
    }
}

fn apply_to(table: &mut CowMap<Role, RoleConfig>, changes: &[RoleChange]) {
    for (role, config) in changes {
        if config.is_empty() {
            table.remove(role);
        } else {
            table.insert(role.clone(), config.clone());
        }
    }
}

/// Rescinds offers that pass a limit, or hold resources that a guarantee needs. Each one frees its resources at once,
/// so no more are rescinded than necessary.
pub(super) fn rescind_excess_offers(state: &mut State) {
    if !state.allocator.must_check_offers() {
        return;
    }
    for (id, offer) in state.offers.clone().iter() {
        if state.allocator.is_excess(&offer.role, &offer.resources) {
            offers::rescind(state, id);
            state.update_accounts();
        }
    }
    state.allocator.mark_offers_checked();
}
