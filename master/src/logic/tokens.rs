//! Logins and CI tokens that need an admin's attention.
//!
//! A restored backup lacks later revocations, so those that agents still know are adopted. The agents may have missed
//! the last ones, so the remaining tokens are reported until an admin decides.

use std::sync::Arc;

use model::problems::{Problem, Subject};
use security::access::AccessRecord;

use super::pending_writes::PendingWrite;
use super::registry::RegistryOperation;
use super::state::State;

/// Maximum number of tokens that the problem names.
const MAX_NAMED: usize = 10;

pub(super) fn adopt_revocations(state: &mut State, copy: &AccessRecord) {
    let own = super::grants::latest(state).grants;
    if !own.tokens.needs_review() {
        return;
    }
    let mut next = AccessRecord::clone(&own);
    if !next.tokens.adopt_revocations(&copy.tokens) {
        return;
    }
    tracing::info!("adopted revocations of tokens that are newer than the backup from an agent");
    next.version += 1;
    let grants = Arc::new(next);
    state.access.unwritten = Some(grants.clone());
    state.persist(RegistryOperation::SetGrants(grants.clone()), PendingWrite::Grants { grants, call: None });
}

/// A pipeline stops when the maker of its token leaves a team, which is easy to overlook.
pub(super) fn suspended(state: &State) -> Vec<Problem> {
    let record = &state.policy.grants;
    let now = state.now.micros().unsigned_abs() / 1_000_000;
    let problems = record.tokens.current(now).filter_map(|(id, token)| {
        record.limits_of(token, now).filter(Vec::is_empty)?;
        let cause =
            format!("it is suspended, because its maker {} has lost access", token.maker.as_ref()?.name);
        let remedy = format!("run `tepui token adopt {id}` or `tepui token revoke {id}`");
        Some(
            Problem::warning("token_suspended", Subject::new("token", &token.name), cause, remedy)
                .owned_by(token.path()),
        )
    });
    problems.collect()
}

pub(super) fn restored(state: &State) -> Vec<Problem> {
    let tokens = &state.policy.grants.tokens;
    if !tokens.needs_review() {
        return Vec::new();
    }
    let now = state.now.micros().unsigned_abs() / 1_000_000;
    let restored = tokens.current(now).filter(|(_, token)| tokens.is_restored(token));
    let mut names: Vec<String> = restored.map(|(id, token)| format!("{} ({id})", token.name)).collect();
    names.sort();
    if names.len() > MAX_NAMED {
        let others = names.split_off(MAX_NAMED).len();
        names.push(format!("{others} more"));
    }
    names.push("any from SSO or older versions".to_owned());
    let cause = format!(
        "the backup's grants, logins and tokens are valid, although some may have been revoked since: {}",
        names.join(", ")
    );
    let remedy = "review `tepui token list` and `tepui user list`, then run `tepui token revoke --restored` to revoke \
                  all but your own login, or `tepui token keep`";
    vec![Problem::warning("restored_tokens", Subject::cluster(), cause, remedy)]
}
