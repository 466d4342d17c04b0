//! Logins and CI tokens that need an admin's attention.
//!
//! A restored backup lacks later revocations, so those that agents still know are adopted. The agents may have missed
//! the last ones, so the remaining tokens are reported until an admin decides.

use std::sync::Arc;

use model::problems::{Problem, ProblemKind, Subject};
use model::text::shell_word;
use security::access::{AccessRecord, TokenChange};
use security::expiry::{MAX_NOTICE, format_time, login_remedy, replace_command};

use super::pending_writes::PendingWrite;
use super::registry::RegistryOperation;
use super::state::State;

/// Maximum number of tokens that the problem names.
const MAX_NAMED: usize = 10;
/// How long before its expiry a CI token is reported, in seconds.
const EXPIRY_NOTICE: u64 = 14 * 86_400;

/// The current time in seconds since 1970, against which tokens expire.
pub(super) fn unix_secs(state: &State) -> u64 {
    state.now.wall.micros().unsigned_abs() / 1_000_000
}

/// Removes the tokens, grants and members that an agent's copy of the grants shows as removed after the restored backup.
pub(super) fn adopt_revocations(state: &mut State, copy: &AccessRecord) {
    let before = super::grants::latest(state).grants;
    let Some(mut after) = before.with_removals_of(copy) else { return };
    revoke_derived(&before, &mut after, unix_secs(state));
    tracing::info!("adopted an agent's removals of tokens, grants or members that are newer than the backup");
    let grants = Arc::new(after);
    state.access.unwritten = Some(grants.clone());
    state.persist(RegistryOperation::SetGrants(grants.clone()), PendingWrite::Grants { grants, call: None });
}

/// Revokes the logins and tokens that were created, directly or not, with access that only the restore had revived.
fn revoke_derived(before: &AccessRecord, after: &mut AccessRecord, now: u64) {
    let mut newer_tokens: Vec<_> =
        before.tokens.current(now).filter(|(_, token)| !before.tokens.is_restored(token)).collect();
    // A maker's login is older than the tokens that it has created, so in this order revocations cascade in one pass.
    newer_tokens.sort_by_key(|(_, token)| token.serial);
    for (id, token) in newer_tokens {
        if before.is_backed(token, now) && !after.is_backed(token, now) {
            tracing::warn!(
                id,
                name = token.name,
                "revoking a token whose maker had lost access before the restore"
            );
            after.apply(&TokenChange::Revoke { id: id.clone() }.at(now)).expect("a revocation can't fail");
        }
    }
}

/// Reports tokens whose maker has lost access. Their CI pipelines stop, which is easy to overlook.
pub(super) fn suspended(state: &State) -> Vec<Problem> {
    let record = &state.policy.grants;
    let now = unix_secs(state);
    let problems = record.tokens.current(now).filter_map(|(id, token)| {
        let (limit, maker) = (token.limit.as_ref()?, &token.maker.as_ref()?.name);
        let remaining = record.limits_of(token, now).filter(|remaining| !remaining.contains(limit))?;
        let cause = if remaining.is_empty() {
            format!("it is suspended, because its maker {maker} has lost access")
        } else {
            format!("it has lost the role {} at {}, as has its maker {maker}", limit.0, limit.1)
        };
        let remedy = format!("run `tepui token adopt {id}` or `tepui token revoke {id}`");
        Some(
            Problem::warning(ProblemKind::TokenSuspended, Subject::new("token", &token.name), cause, remedy)
                .owned_by(token.path()),
        )
    });
    problems.collect()
}

/// Reports tokens whose name has lost its role, for example by removal from a team.
fn tokens_without_role(record: &AccessRecord, now: u64) -> Vec<Problem> {
    let tokens = record.tokens.current(now).filter(|(_, token)| record.lacks_role(token));
    let problems = tokens.filter_map(|(id, token)| {
        let (role, path) = token.limit.as_ref()?;
        let cause = format!("its name has lost the role {role} at {path}");
        let remedy = format!(
            "run `tepui access grant {} {role} {}` or `tepui token revoke {id}`",
            shell_word(&token.name),
            shell_word(path.as_str())
        );
        Some(
            Problem::warning(
                ProblemKind::TokenWithoutRole,
                Subject::new("token", &token.name),
                cause,
                remedy,
            )
            .owned_by(path),
        )
    });
    problems.collect()
}

/// The credentials that are about to stop working or have stopped, and the limits on grants and tokens.
pub(super) fn problems(state: &State) -> Vec<Problem> {
    let record = &state.policy.grants;
    let now = unix_secs(state);
    let mut problems = expiring_tokens(record, now);
    problems.extend(expiring_admin_login(record, now));
    problems.extend(tokens_without_role(record, now));
    problems.extend(record.limit_problems(now));
    problems
}

/// Reports the expiry of the last admin login. The CLI warns only its holder, who may run no command for months.
fn expiring_admin_login(record: &AccessRecord, now: u64) -> Option<Problem> {
    let login = record.last_admin_login()?;
    if now + MAX_NOTICE < login.until {
        return None;
    }
    let event = if now < login.until { "expires" } else { "expired" };
    let cause = format!("the last login of a cluster admin {event} at {}", format_time(login.until));
    let subject = Subject::new("user", &login.name);
    Some(Problem::warning(ProblemKind::AdminLoginExpiring, subject, cause, login_remedy(&login.name)))
}

/// Reports CI tokens that expire within [`EXPIRY_NOTICE`], or have expired.
fn expiring_tokens(record: &AccessRecord, now: u64) -> Vec<Problem> {
    let problems = record.tokens.expiring(now, now + EXPIRY_NOTICE).into_iter().filter_map(|(id, token)| {
        let (role, path) = token.limit.as_ref()?;
        let name = &token.name;
        let time = format_time(token.until);
        let (kind, event) = if now < token.until {
            (ProblemKind::TokenExpiring, "expires")
        } else {
            (ProblemKind::TokenExpired, "expired")
        };
        let remedy = format!(
            "replace it with `{}`, or run `tepui token revoke {id}`",
            replace_command(name, *role, path)
        );
        let cause = format!("it {event} at {time}");
        Some(Problem::warning(kind, Subject::new("token", name), cause, remedy).owned_by(path))
    });
    problems.collect()
}

/// Reports that a restore has made a retired token key valid again.
pub(super) fn revived_key(state: &State) -> Vec<Problem> {
    if !state.policy.grants.tokens.has_revived_key() {
        return Vec::new();
    }
    let cause = "the restored backup has a token key that was retired later, so that key and its tokens are valid again";
    let remedy = "run `tepui key rotate token --overlap=0secs`";
    vec![Problem::critical(ProblemKind::TokenKeyRevived, Subject::cluster(), cause, remedy)]
}

/// Reports the logins and tokens from a restored backup, until an admin has kept or revoked them.
pub(super) fn restored(state: &State) -> Vec<Problem> {
    let tokens = &state.policy.grants.tokens;
    // A rehearsal has another token key.
    if !tokens.needs_review() || state.settings.is_rehearsal {
        return Vec::new();
    }

    let now = unix_secs(state);
    let restored = tokens.current(now).filter(|(_, token)| tokens.is_restored(token));
    let mut names: Vec<String> = restored.map(|(id, token)| format!("{} ({id})", token.name)).collect();
    names.sort();
    if names.len() > MAX_NAMED {
        let others = names.split_off(MAX_NAMED).len();
        names.push(format!("{others} more"));
    }
    names.push("any from SSO or older versions".to_owned());

    let demoted = state.policy.grants.review.iter().flat_map(|review| &review.demoted);
    let demoted: Vec<String> = demoted.map(ToString::to_string).collect();
    let adopted = if demoted.is_empty() {
        String::new()
    } else {
        format!(
            ". Roles that were removed after the backup stay removed for {}",
            super::teams::named(&demoted)
        )
    };

    let cause = format!(
        "the backup's grants, logins and tokens are valid, although some may have been revoked since: {}{adopted}",
        names.join(", ")
    );
    let remedy = "review `tepui token list` and `tepui user list`, then run `tepui token revoke --restored` to revoke \
                  all but your own login, or `tepui token keep`. If the token key was rotated after the backup, \
                  rotate it again";
    vec![Problem::warning(ProblemKind::RestoredTokens, Subject::cluster(), cause, remedy)]
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_ci_token_is_reported_to_its_team_before_and_after_its_expiry() {
        const DAY: u64 = 86_400;
        let token =
            json!({"kind": "ci", "name": "ci", "serial": 1, "until": 90 * DAY, "limit": ["edit", "/shop"]});
        let record = json!({"version": 2, "grants": [], "tokens": {"issued": {"1f": token}}});
        let record: AccessRecord = serde_json::from_value(record).unwrap();
        let report = |day| {
            let problem = expiring_tokens(&record, day * DAY).pop()?;
            Some(format!("{} at {}: {}", problem.kind, problem.path?, problem.cause))
        };
        assert_eq!(report(75), None);
        assert_eq!(report(400), report(90), "only a replacement or a revocation resolves it");
        assert_eq!(report(76).unwrap(), "token_expiring at /shop: it expires at 1970-04-01T00:00:00Z");
        assert_eq!(report(90).unwrap(), "token_expired at /shop: it expired at 1970-04-01T00:00:00Z");
    }

    #[test]
    fn only_the_last_login_of_a_cluster_admin_is_reported() {
        const DAY: u64 = 86_400;
        let login =
            |name, days: u64| json!({"kind": "login", "name": name, "serial": 1, "until": days * DAY});
        let issued = json!({"1": login("ops", 100), "2": login("olga", 200), "3": login("anna", 900)});
        let grants = [("ops", "admin"), ("olga", "admin"), ("anna", "edit")]
            .map(|(who, role)| json!({"who": who, "role": role, "path": "/"}));
        let record = json!({"version": 2, "grants": grants, "tokens": {"issued": issued}});
        let record: AccessRecord = serde_json::from_value(record).unwrap();
        let report = |day| Some(expiring_admin_login(&record, day * DAY)?.to_string());
        assert_eq!([99, 169].map(report), [None, None]);
        assert_eq!(report(400), report(200), "only a new login resolves it");
        assert!(report(170).unwrap().starts_with("user olga: the last login of a cluster admin expires at"));
        assert!(report(200).unwrap().contains("expired at 1970-07-20T00:00:00Z; get an invitation"));
    }

    #[test]
    fn logins_that_a_revived_login_has_created_are_revoked_with_it() {
        let login = |serial: u64, via: &str| {
            let maker = json!({"name": "dora", "via": via, "version": 1});
            json!({"kind": "login", "name": "dora", "serial": serial, "until": 99, "maker": maker})
        };
        let issued = json!({
            "revived": login(1, ""), "older": login(2, "revived"),
            "second": login(11, "revived"), "indirect": login(12, "second"), "other": login(13, "older"),
        });
        let grants = json!([{"who": "dora", "role": "admin", "path": "/"}]);
        let record = json!({"version": 2, "grants": grants, "tokens": {"issued": issued, "restored": 10}});
        let before: AccessRecord = serde_json::from_value(record).unwrap();
        let mut next = before.clone();
        next.apply(&TokenChange::Revoke { id: "revived".into() }.at(0)).unwrap();
        revoke_derived(&before, &mut next, 0);
        assert_eq!(next.tokens.current(0).map(|(id, _)| id.as_str()).collect::<Vec<_>>(), ["older", "other"]);
    }
}
