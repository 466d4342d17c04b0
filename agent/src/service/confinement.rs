//! The rules for a process that the agent starts: the workload policy of its path, and `run_tasks` in the ACL files of
//! agent and master.

use std::collections::BTreeSet;
use std::sync::Arc;

use runtime::HostUser;
use security::access::{AccessPolicy, AccessRecord, Acls, Action, Object, Path, Restrictions, Rule, Subject};

/// A snapshot of the rules for the processes of one workload. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Confinement {
    /// The workload's path; `/` for a standalone container.
    pub(crate) path: Path,
    grants: Arc<AccessRecord>,
    /// The ACL files that forbid root. Under the others a process could switch to any user itself.
    acls: Vec<Arc<Acls>>,
    principal: Option<String>,
}

impl Confinement {
    /// `paths` are those of an executor's tasks, and `principal` is that of its framework.
    pub(crate) fn new(
        grants: Arc<AccessRecord>,
        acls: impl IntoIterator<Item = Arc<Acls>>,
        paths: &[Path],
        principal: Option<&str>,
    ) -> Confinement {
        // The first path with a workload policy stands for the whole executor.
        let restricted = paths.iter().find(|path| grants.restrictions_at(path).is_some());
        let path = restricted.or(paths.first()).cloned().unwrap_or_else(Path::root);
        let acls = acls.into_iter().filter(|acls| check(acls, principal, "root").is_err()).collect();
        Confinement { path, grants, acls, principal: principal.map(str::to_owned) }
    }

    /// The workload policy, if one applies.
    pub(crate) fn restrictions(&self) -> Option<Restrictions<'_>> {
        self.grants.restrictions_at(&self.path)
    }

    /// Whether any grant allows editing the workload, but not the path `ancestor`.
    pub(crate) fn has_editor_without(&self, ancestor: &str) -> bool {
        let ancestor = Path::of(ancestor);
        self.grants.rows.iter().any(|row| row.edits_without(&self.path, &ancestor))
    }

    /// When a team with this top-level path was last deleted; 0 if never.
    pub(crate) fn team_deleted_at(&self, path: &str) -> i64 {
        self.grants.deleted_teams.get(path.trim_start_matches('/')).copied().unwrap_or_default()
    }

    /// The workload's identity in the grants of images. A later team with the same name has other ones.
    pub(crate) fn image_grantee(&self) -> Option<String> {
        let deleted_at = self.team_deleted_at(self.path.top_level().as_str());
        (!self.path.is_root()).then(|| format!("{deleted_at} {}", self.path))
    }

    /// Whether the workload may run a command as root on the host's own files.
    pub(crate) fn may_be_host_root(&self) -> bool {
        self.acls.is_empty()
            && self
                .restrictions()
                .is_none_or(|policy| policy.allows(Rule::NoImage) && policy.allows(Rule::HostUsers))
    }

    /// Checks by name that the ACL files let the workload run processes as a user.
    pub(crate) fn check_user(&self, user: &str) -> Result<(), String> {
        self.acls.iter().try_for_each(|acls| check(acls, self.principal.as_deref(), user))
    }

    /// Checks by name that each of the ACL files lets each principal run tasks as a user. Returns the uids that are forbidden
    /// to any of them.
    pub(crate) fn check_deployers(
        acls: &[Arc<Acls>],
        principals: &[Option<&str>],
        user: &str,
    ) -> Result<Vec<u32>, String> {
        let mut forbidden = BTreeSet::new();
        for &principal in principals {
            acls.iter().try_for_each(|acls| check(acls, principal, user))?;

            let confinement = Confinement::new(Arc::default(), acls.iter().cloned(), &[], principal);
            forbidden.extend(confinement.forbidden_users());
        }
        Ok(forbidden.into_iter().collect())
    }

    /// The uids that no name may resolve to: 0, and the host's uids of the other users that the rules forbid by name.
    pub(crate) fn forbidden_users(&self) -> Vec<u32> {
        if self.acls.is_empty() {
            return Vec::new();
        }
        let host_uids = |is_allowed: bool| -> BTreeSet<u32> {
            let names = self.acls.iter().flat_map(|acls| acls.task_users());
            let names = names.filter(|name| self.check_user(name).is_ok() == is_allowed);
            names.filter_map(HostUser::find).map(|user| user.uid).collect()
        };
        // A uid stays usable if one of its names is allowed.
        let denied_uids = host_uids(false);
        let allowed_uids = host_uids(true);
        let mut forbidden = &denied_uids - &allowed_uids;
        forbidden.insert(0);
        forbidden.into_iter().collect()
    }
}

/// Checks that one ACL file lets the principal run tasks as `user`.
fn check(acls: &Arc<Acls>, principal: Option<&str>, user: &str) -> Result<(), String> {
    let subject = Subject { claimed: principal.map(str::to_owned), ..Subject::default() };
    let policy = AccessPolicy { acls: Some(acls.clone()), ..AccessPolicy::default() };
    let object = Object::user(user, Path::root());
    policy.require(&subject, Action::RunTask, &object).map_err(|denied| {
        format!(
            "Principal '{}' may not run processes as user '{}': {}; set another user for the command",
            principal.unwrap_or("ANY").escape_debug(),
            user.escape_debug(),
            policy.explain(denied.reason, Action::RunTask, &object)
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn image_grantee_differs_between_paths_and_between_teams_of_one_name() {
        let grantee = |path: &str, deleted_team: &str, deleted_at: i64| {
            let mut grants = AccessRecord::default();
            grants.deleted_teams.insert(deleted_team.to_owned(), deleted_at);
            Confinement::new(Arc::new(grants), None, &[Path::of(path)], None).image_grantee()
        };

        assert_eq!(grantee("/shop/web", "bank", 1), grantee("/shop/web", "bank", 2));
        assert_ne!(grantee("/shop/web", "bank", 1), grantee("/shop/db", "bank", 1));
        assert_ne!(grantee("/shop/web", "bank", 1), grantee("/shop/web", "shop", 1));
        assert_ne!(grantee("/shop/web", "shop", 1), grantee("/shop/web", "shop", 2));
        assert_eq!(grantee("/", "bank", 1), None);
    }

    #[test]
    fn another_user_must_be_allowed_to_caller_and_framework() {
        let json = r#"{"permissive": false, "run_tasks": [
            {"principals": {"values": ["marathon", "ops"]}, "users": {"values": ["root", "web"]}},
            {"principals": {"values": ["anna"]}, "users": {"values": ["web", "db"]}}
        ]}"#;
        let acls = [Arc::new(Acls::parse(json).unwrap().0)];
        assert!(!acls[0].forbids_root_to_all());
        let exec = |caller: Option<&str>, user: &str| {
            Confinement::check_deployers(&acls, &[caller, Some("marathon")], user)
        };

        assert_eq!(exec(Some("ops"), "0"), Ok(Vec::new()));
        // An image may give this name the uid 0.
        assert_eq!(exec(Some("anna"), "web"), Ok(vec![0]));

        assert!(exec(Some("anna"), "00:5").unwrap_err().contains("'anna'"));
        assert!(exec(Some("anna"), "db").unwrap_err().contains("'marathon'"));
        assert!(exec(Some("support"), "web").is_err());
        assert!(exec(None, "root").is_err());
    }
}
