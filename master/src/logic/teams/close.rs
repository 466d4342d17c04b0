//! Turns on RBAC with a cluster's first team, without locking out the caller or the servers that are connected.

use std::collections::BTreeMap;

use security::access::{AccessChange, AccessRecord, Grant, Path, Role, Subject, Who};

use super::TeamRequest;
use crate::logic::call_error::CallError;
use crate::logic::state::State;

/// Replaces `everyone admin /` by grants for the author and the connected servers. An author without a name can't be
/// made admin, so the cluster then stays open.
pub(super) fn close(
    state: &State,
    draft: &mut AccessRecord,
    author: &Subject,
    request: &TeamRequest,
) -> Result<(), CallError> {
    let Some(admin) = &author.name else { return Ok(()) };
    if !draft.is_open() {
        return Ok(());
    }
    if request.has_anonymous_followers && !request.force {
        return Err(CallError::Conflict(
            "a scheduler, name server or gateway is connected without credentials and would lose its access. Restart \
             it with --credential, or give --force"
                .to_owned(),
        ));
    }

    // `edit` goes only to followers of the grants that also have a framework: Marathon and Chronos. Other schedulers
    // don't isolate their users from each other.
    let role = |name: &str| {
        let is_scheduler = state.frameworks.values().any(|framework| framework.info.principal() == name);
        if is_scheduler { Role::Edit } else { Role::View }
    };
    let mut roles: BTreeMap<&String, Role> =
        request.followers.iter().map(|name| (name, role(name))).collect();
    // Members must not get a role for the whole cluster because they happen to run a server.
    roles.retain(|name, _| draft.teams.values().all(|members| !members.contains(*name)));
    roles.insert(admin, Role::Admin);

    for (name, role) in roles {
        let who: Who = name.parse().map_err(CallError::Invalid)?;
        if !draft.rows.iter().any(|row| row.who == who && row.path.is_root() && row.role >= role) {
            draft
                .apply(&AccessChange::Grant(Grant { who, role, path: Path::root() }))
                .map_err(CallError::Invalid)?;
        }
    }

    draft.apply(&AccessChange::Revoke { who: Who::Everyone, path: Path::root() }).map_err(CallError::Invalid)
}
