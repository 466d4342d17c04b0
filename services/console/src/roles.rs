//! A user's RBAC roles, which decide the buttons that a page shows. The servers still authorize each request.

use std::time::Duration;

use security::access::{Path, Role};
use serde::Deserialize;

use crate::session::PageRequest;

/// Timeout for fetching the roles, which are optional.
const TIMEOUT: Duration = Duration::from_secs(1);

/// A user's roles; `None` if they are unknown, in which case pages show all buttons.
#[derive(Debug, Default)]
pub struct Roles(Option<Vec<(Role, Path)>>);

/// The master's `/access/may`.
#[derive(Deserialize)]
struct Answer {
    name: Option<String>,
    roles: Vec<(Role, Path)>,
}

impl Roles {
    pub async fn load(request: &PageRequest) -> Roles {
        let answer = request.master().get_within::<Answer>("/access/may", TIMEOUT).await.ok();
        // The master may not know a user of Marathon or Chronos.
        let has_other_login = request.logins.marathon.is_some() || request.logins.chronos.is_some();
        Roles(answer.filter(|answer| answer.name.is_some() || !has_other_login).map(|answer| answer.roles))
    }

    /// Whether the user has at least `role` at a matching path. True if the roles are unknown.
    fn has(&self, role: Role, matches_path: impl Fn(&Path) -> bool) -> bool {
        self.0
            .as_ref()
            .is_none_or(|grants| grants.iter().any(|(granted, path)| *granted >= role && matches_path(path)))
    }

    /// Whether the user may change the app, job or task at a path.
    pub fn may_edit(&self, path: &str) -> bool {
        self.has(Role::Edit, |granted| granted.covers(&Path::of(path)))
    }

    /// Whether pages show the passwords in the definition at a path. Unlike buttons, they are hidden in doubt.
    pub fn may_see_passwords(&self, path: &str) -> bool {
        self.0.is_some() && self.may_edit(path)
    }

    /// Whether the user has a role for the whole cluster, not only in teams.
    pub fn is_cluster_wide(&self) -> bool {
        self.has(Role::View, Path::is_root)
    }

    /// Whether the user is an admin of the whole cluster.
    pub fn is_admin(&self) -> bool {
        self.has(Role::Admin, |granted| granted.covers(&Path::root()))
    }

    /// Whether the user may read entries of the audit log, as an admin of the cluster or of a team.
    pub fn may_read_audit_log(&self) -> bool {
        self.has(Role::Admin, |_| true)
    }

    /// Whether the user has a role at any path.
    pub fn may_view_some(&self) -> bool {
        self.has(Role::View, |_| true)
    }

    /// Whether the user may change something at any path.
    pub fn may_edit_some(&self) -> bool {
        self.has(Role::Edit, |_| true)
    }
}
