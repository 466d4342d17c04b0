//! The warning that a new role makes its holder root on the agents.

use command_line::print::{self, visible};
use security::access::{AccessRecord, Grant, Role, TeamChange};

/// Prints the warning, if a grant that isn't among `grants` yet deserves it.
pub(crate) fn warn_if_root(grants: &AccessRecord, grant: &Grant) {
    if let Some(warning) = describe(grants, grant) {
        print::note(visible(&format!("warning: {warning}")));
    }
}

fn describe(grants: &AccessRecord, grant: &Grant) -> Option<String> {
    let Grant { who, role, path } = grant;
    let is_restricted = grants.restrictions_at(path).is_some() || grants.needs_policy(grant);
    let is_cluster_admin = *role == Role::Admin && path.is_root();
    if *role < Role::Edit || is_restricted || is_cluster_admin {
        return None;
    }

    let top = path.top_level();
    let team = &top.as_str()[1..];
    let remedy = if TeamChange::check_name(team).is_ok() {
        format!("to confine its workloads, run `tepui team create {team}`")
    } else {
        "the path of a team from `tepui team create` is confined".to_owned()
    };
    Some(format!(
        "{path} has no workload policy, so the role {role} makes {who} root on the agents; {remedy}"
    ))
}

#[cfg(test)]
mod tests {
    use security::access::{Path, WorkloadPolicy};

    use super::*;

    #[test]
    fn only_edits_without_a_policy_are_root() {
        let mut grants = AccessRecord::default();
        grants.policies.insert(Path::of("/shop"), WorkloadPolicy::default());
        let warning = |role, path: &str| {
            describe(&grants, &Grant { who: "kim".parse().unwrap(), role, path: Path::of(path) })
        };

        assert!(warning(Role::Edit, "/blog/web").unwrap().ends_with("`tepui team create blog`"));
        assert!(warning(Role::Admin, "/blog").is_some() && warning(Role::Edit, "/").is_some());
        for (role, path) in [(Role::View, "/blog"), (Role::Edit, "/shop/web"), (Role::Admin, "/")] {
            assert_eq!(warning(role, path), None, "{role} {path}");
        }
    }
}
