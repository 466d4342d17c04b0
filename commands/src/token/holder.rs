//! The name, role and path of an invitation or CI token: defaults for a team's admin, and warnings about likely mistakes.

use authority::User;
use command_line::print::{self, visible};
use sdk::http::HttpRequest;
use security::access::{AccessRecord, Role};

use super::api::TokenApi;

/// Completes and checks a holder, and returns whether its name has roles. It changes nothing without a master; the
/// server makes the decisions.
pub(super) async fn review(api: &TokenApi, user: &mut User, has_path: bool) -> bool {
    let record: Option<AccessRecord> = api.send(&HttpRequest::get("/access")).await.ok();
    let has_roles = record.as_ref().is_some_and(|record| record.roles_by_name().contains_key(&user.name));
    if !has_path
        && let [team] = &api.administered_paths().await[..]
        && !team.is_root()
    {
        user.path = team.clone();
        if user.role.is_none() && !has_roles {
            user.role = Some(Role::Edit);
            user.is_default_role = true;
        }
        let effect = if user.role.is_none() { ", whose roles stay as they are" } else { "" };
        print::note(visible(&format!("the token is for {user}{effect}")));
    }
    if let Some(warning) = record.and_then(|record| warning(&record, user, has_path)) {
        print::note(visible(&format!("warning: {warning}")));
    }
    has_roles
}

/// A likely mistake: an unknown name that gets no role, a cluster-wide role without `--path`, or a path in no team.
fn warning(record: &AccessRecord, user: &User, has_path: bool) -> Option<String> {
    let User { name, path, .. } = user;
    let Some(grant) = user.invitation(Default::default()).grant() else {
        let known_users = record.roles_by_name();
        let near = model::text::nearest(name, known_users.keys().map(String::as_str));
        let hint = near.map(|near| format!(" (did you mean {near}?)")).unwrap_or_default();
        return (!known_users.contains_key(name)).then(|| format!("{name} has no grants yet{hint}"));
    };
    if !has_path && path.is_root() && !record.team_records.is_empty() {
        return Some(format!(
            "without --path, {name} gets the role {} for the whole cluster and all teams",
            grant.role
        ));
    }
    record
        .needs_policy(&grant)
        .then(|| format!("{path} belongs to no team, and will be restricted; see `tepui team list`"))
}
