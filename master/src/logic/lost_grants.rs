//! Recovery of the grants after the loss of the registry. A master with an empty registry is open, and can't know that
//! the cluster was closed until an agent sends its copy.

use std::sync::Arc;

use model::Timestamp;
use security::access::Grants;

use super::effect::Effect;
use super::event::LinkId;
use super::pending_writes::PendingWrite;
use super::registry::RegistryOperation;
use super::state::State;

/// The copy that this master has adopted. The first agent may have been away at the last changes, so a newer copy
/// replaces it while agents come back, unless an admin has changed the grants since.
#[derive(Clone, Copy, Debug)]
pub(super) struct AdoptedCopy {
    version: u64,
    replaceable_until: Timestamp,
}

/// Adopts an agent's copy of the grants if the master has lost its own.
pub(super) fn on_copy(state: &mut State, link: LinkId, copy: Grants) {
    let Some(agent) = state.links.get(&link) else { return };
    let own = state.access.unwritten.as_ref().unwrap_or(&state.policy.grants);
    let adopted = state.access.adopted.filter(|adopted| adopted.version == own.version);
    let is_replaceable = adopted.is_some_and(|adopted| state.now < adopted.replaceable_until);
    if !(copy.overrides(own) || is_replaceable && copy.is_ahead_of(own)) {
        return;
    }
    tracing::error!(
        agent_id = %agent,
        "the registry has lost the grants and workload policies, so this master has restored them from an agent's copy. \
         Quotas, networks and secrets may be lost, too. {}",
        Grants::LOSS_REMEDY
    );
    let replaceable_until = state.now + state.settings.agent_reregister_timeout;
    state.access.adopted = Some(AdoptedCopy { version: copy.version, replaceable_until });
    let grants = Arc::new(copy);
    state.access.unwritten = Some(grants.clone());
    // The cluster closes before the write: the copy is on the agent's disk.
    super::grants::enforce(state, grants.clone());
    let write_id = state.next_write_id();
    state.pending_writes.insert(write_id, PendingWrite::Grants { grants: grants.clone(), call: None });
    state.effects.push(Effect::Persist { write_id, change: RegistryOperation::SetGrants(grants) });
}
