//! The name, role and path of an invitation or CI token: defaults for a team's admin, and warnings about likely mistakes.

use authority::User;
use client::Optional as _;
use client::new_tokens::{holder_warning, namesake_warning};
use command_line::print::{self, visible};
use sdk::http::HttpRequest;
use security::access::{AccessRecord, Path, Role};
use stack::progress::warn_if_unknown;

use super::api::TokenApi;
use crate::access::job_guard::JobGuard;
use crate::volume::confirm;

/// Completes and checks a holder, and returns the grants. It changes nothing without a master; the
/// server makes the decisions.
pub(super) async fn review(
    api: &TokenApi,
    user: &mut User,
    has_path: bool,
    is_server: bool,
) -> Option<AccessRecord> {
    let record = api.send::<AccessRecord>(&HttpRequest::get("/access")).await;
    let record = warn_if_unknown("the existing grants", record.if_available())?;
    let has_roles = record.as_ref().is_some_and(|record| record.roles_by_name().contains_key(&user.name));
    if !has_path
        && let [team] = &warn_if_unknown("your teams", api.administered_paths().await)?[..]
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
    if let Some(warning) =
        record.as_ref().and_then(|record| holder_warning(record, user, has_path, is_server))
    {
        print::note(visible(&format!("warning: {warning}")));
    }
    record
}

/// Like [`review`], for an invitation. Returns whether its name has roles.
pub(super) async fn review_invitee(
    api: &TokenApi,
    jobs: &JobGuard,
    user: &mut User,
    has_path: bool,
    is_confirmed: bool,
) -> anyhow::Result<bool> {
    // Only `tepui server` has invitations.
    let Some(record) = review(api, user, has_path, true).await else { return Ok(false) };
    if let Some(grant) = user.invitation(Default::default()).grant() {
        jobs.check(&record, &grant).await?;
    }

    let Some(roles) = record.roles_by_name().remove(&user.name) else { return Ok(false) };

    if !user.is_default_role
        && let Some(warning) = namesake_warning(&record, user)
    {
        let is_shown = |(role, path): &(Role, Path)| Some(*role) <= user.role && user.path.covers(path);
        if roles.iter().all(is_shown) {
            print::note(visible(&format!("warning: {warning}")));
        } else {
            confirm(&warning, is_confirmed)?;
        }
    }
    Ok(true)
}
