//! Recovery of the grants after the loss of the registry. A master with an empty registry is open, and can't know that
//! the cluster was closed until an agent sends its copy.

use std::sync::Arc;

use model::Instant;
use security::access::AccessRecord;

use super::ids::LinkId;
use super::pending_writes::PendingWrite;
use super::registry::RegistryOperation;
use super::state::State;

/// The copy that this master has adopted. The first agent may have missed the last changes, so a newer copy replaces it
/// while agents come back, unless an admin has changed the grants since.
#[derive(Clone, Copy, Debug)]
pub(super) struct AdoptedCopy {
    version: u64,
    replaceable_until: Instant,
}

/// Whether agents are coming back after the loss of the registry, which had their principals.
pub(super) fn is_recovering(state: &State) -> bool {
    state.access.adopted.is_some_and(|adopted| state.now < adopted.replaceable_until)
}

/// Adopts an agent's copy of the grants if the master has lost its own.
pub(super) fn on_copy(state: &mut State, link: LinkId, copy: AccessRecord) {
    if state.agents.on_link(link).is_some() {
        super::tokens::adopt_revocations(state, &copy);
    }

    let Some(agent) = state.agents.on_link(link) else { return };
    let current = state.access.unwritten.as_ref().unwrap_or(&state.policy.grants);
    // The version differs if the grants were changed after the adoption.
    let adopted = state.access.adopted.filter(|adopted| adopted.version == current.version);
    let is_replaceable = adopted.is_some_and(|adopted| state.now < adopted.replaceable_until);
    let should_adopt = copy.overrides(current) || (is_replaceable && copy.is_ahead_of(current));
    if !should_adopt {
        return;
    }

    // After a registry loss, every agent sends a copy. If other agents have long been registered without sending one,
    // this copy comes from another cluster.
    let timeout = state.settings.agent_reregister_timeout;
    let others = || state.agents.values().filter(|row| row.link.is_some_and(|other| other != link));
    if !is_replaceable && others().any(|row| row.registered + timeout < state.now) {
        return tracing::error!(
            agent_id = %agent,
            "ignored an agent's copy of the grants, which seems to be from another cluster. Stop that agent, and remove \
             meta/grants.json from its --work_dir"
        );
    }

    tracing::error!(
        agent_id = %agent,
        "the registry has lost the grants and workload policies, so this master has restored them from an agent's copy. \
         Quotas, networks and secrets may be lost, too. {}",
        AccessRecord::LOSS_REMEDY
    );

    let replaceable_until = state.now + timeout;
    state.access.adopted = Some(AdoptedCopy { version: copy.version, replaceable_until });
    let grants = Arc::new(copy);
    state.access.unwritten = Some(grants.clone());
    // The grants are enforced before the write. That is safe, because the copy is already on the agent's disk.
    super::grants::enforce(state, grants.clone());
    state.persist(RegistryOperation::SetGrants(grants.clone()), PendingWrite::Grants { grants, call: None });
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use model::Moment;

    use super::*;
    use crate::logic::{AgentReport, Effect, Event, Settings, fixture};

    fn step(state: &mut State, seconds: u64, event: Event) {
        let mut effects = Vec::new();
        state.step(Moment::ZERO.after(Duration::from_secs(seconds)), event, &mut effects);
        for effect in effects {
            if let Effect::Persist { write_id, .. } = effect {
                step(state, seconds, Event::Persisted { write_id, done: true });
            }
        }
    }

    /// Reregisters an agent with a principal, and returns whether it is admitted.
    fn comes_back(state: &mut State, seconds: u64, number: u64, principal: &str) -> bool {
        let mut registration = fixture::registration(number);
        registration.proof.identity.principal = Some(principal.to_owned());
        let link = LinkId(number);
        let agent = model::AgentId::new(format!("old-S{number}"));
        let report = AgentReport::new(registration).into();
        step(state, seconds, Event::AgentReregisters { link, agent, report });
        state.agents.on_link(link).is_some()
    }

    fn send_copy(state: &mut State, seconds: u64, number: u64) {
        let json = br#"{"version": 3, "grants": [{"who": "anna", "role": "edit", "path": "/shop"}]}"#;
        let copy = AccessRecord::from_json(json).unwrap().into();
        step(state, seconds, Event::GrantsCopy { link: LinkId(number), copy });
    }

    /// A master with an empty registry, to which one agent has come back.
    fn open_master() -> State {
        let timeout = Duration::from_secs(600);
        let settings = Settings {
            agent_reregister_timeout: timeout,
            agent_ping_timeout: timeout,
            ..fixture::settings()
        };
        let mut state = State::new(settings, 1, Moment::ZERO);
        step(&mut state, 0, Event::Elected(Box::default()));
        assert!(comes_back(&mut state, 0, 1, "a1"));
        state
    }

    #[test]
    fn agents_with_own_principals_reregister_after_rbac_is_restored() {
        let mut state = open_master();
        send_copy(&mut state, 1, 1);
        assert!(!state.policy.grants.is_open());
        assert!(comes_back(&mut state, 2, 2, "a2"));
        assert!(!comes_back(&mut state, 2, 3, "anna"));
        assert!(!comes_back(&mut state, 700, 4, "a4"));
    }

    #[test]
    fn agent_from_another_cluster_does_not_enable_rbac() {
        let mut state = open_master();
        assert!(comes_back(&mut state, 700, 2, "a2"));
        send_copy(&mut state, 700, 2);
        assert!(state.policy.grants.is_open());
    }
}
