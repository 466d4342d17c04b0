//! A user's RBAC roles, which decide the buttons and commands on a page. The servers still authorize each request.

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

    /// Whether the user is an admin of the cluster or of a team.
    pub fn may_administer_some(&self) -> bool {
        self.has(Role::Admin, |_| true)
    }

    /// Whether the user may run a command of the CLI at a path, or without one at any.
    pub fn may_run(&self, command: &str, path: Option<&str>) -> bool {
        let mut words = command.split_whitespace().skip(1);
        let group = words.next().unwrap_or_default();
        let role = match (group, words.next().unwrap_or_default()) {
            ("ca" | "key" | "ensemble", _)
            | ("volume", "target")
            | ("network", "encryption")
            | (_, "quota") => return self.is_admin(),
            ("ps" | "status" | "explain" | "context" | "login", _)
            | (
                _,
                "list" | "ls" | "ps" | "show" | "logs" | "explain" | "history" | "backups" | "tags" | "cp",
            ) => return true,
            ("network", _) => return self.may_edit("/"),
            ("app" | "job" | "task" | "run" | "apply" | "diff" | "rollback" | "compose", _) => Role::Edit,
            ("secret" | "volume" | "image" | "reservation", _) => Role::Edit,
            ("token" | "access" | "audit" | "claim", _) | ("team", "update") => Role::Admin,
            _ => return self.is_admin(),
        };
        self.has(role, |granted| path.is_none_or(|path| granted.covers(&Path::of(path))))
    }

    /// The outermost paths of which the user is an admin.
    pub fn administered_paths(&self) -> Vec<Path> {
        client::new_tokens::administered_paths(self.0.as_deref().unwrap_or_default())
    }

    #[cfg(test)]
    pub fn only(role: Role, path: &str) -> Roles {
        Roles(Some(vec![(role, Path::of(path))]))
    }

    /// Whether the user may change something at any path.
    pub fn may_edit_some(&self) -> bool {
        self.has(Role::Edit, |_| true)
    }
}
