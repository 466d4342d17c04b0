//! The rights of one client, for lists and streams that need a decision for each row.

use model::problems::Problem;

use super::{AccessPolicy, AccessRecord, Action, Denied, Grant, Object, Path, Role, Subject, Who};

/// A client with its part of a policy. It gets the same decisions as by the whole policy, and faster.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Rights {
    policy: AccessPolicy,
    subject: Subject,
}

impl AccessPolicy {
    /// The rights of a client.
    pub fn rights(&self, subject: Subject) -> Rights {
        let all_grants = &self.grants;
        let subject_rows = all_grants.rows.iter().filter(|row| all_grants.includes(&row.who, &subject));
        // The rows are rewritten to `Everyone`, so that they match without the teams.
        let rows = subject_rows.map(|row| Grant { who: Who::Everyone, ..row.clone() }).collect();
        let grants = AccessRecord { version: all_grants.version, rows, ..AccessRecord::default() };
        Rights { policy: AccessPolicy { acls: self.acls.clone(), grants: grants.into() }, subject }
    }
}

impl Rights {
    pub fn subject(&self) -> &Subject {
        &self.subject
    }

    pub fn may(&self, action: Action, object: &Object) -> bool {
        self.policy.may(&self.subject, action, object)
    }

    /// Requires that an action is allowed.
    pub fn require(&self, action: Action, object: &Object) -> Result<(), Denied> {
        self.policy.require(&self.subject, action, object)
    }

    /// Whether the ACL file allows an action, whatever the grants are.
    pub fn acls_allow(&self, action: Action, name: Option<&str>) -> bool {
        let principal = self.subject.acl_principal();
        self.policy.acls.as_ref().is_none_or(|acls| acls.forbids(principal, action, name).is_none())
    }

    /// Whether these actions are allowed for every object, so that a list needs no filter.
    pub fn may_all(&self, actions: &[Action]) -> bool {
        let (acls, principal) = (self.policy.acls.as_ref(), self.subject.acl_principal());
        actions.iter().all(|action| {
            acls.is_none_or(|acls| acls.allows_all(principal, *action))
                && self.may(*action, &Object::cluster())
        })
    }

    /// Whether a problem is shown: the client may view the servers, or the path that has the problem.
    pub fn shows_problem(&self, problem: &Problem) -> bool {
        self.may(Action::ViewServers, &Object::cluster())
            || problem
                .path
                .as_deref()
                .is_some_and(|path| self.may(Action::ViewApp, &Object::at(Path::of(path))))
    }

    /// Whether a group is shown: the client may view it, or something below it.
    pub fn shows(&self, path: &Path) -> bool {
        let granted = self.policy.grants.rows.iter().map(|row| &row.path);
        let limits = self.subject.limits().into_iter().flatten().map(|(_, at)| at);
        // Rights only begin at the path of a grant or a token limit, so it is enough to test those and `path` itself.
        let mut below = granted.chain(limits).chain([path]).filter(|at| path.covers(at));
        below.any(|at| self.may(Action::ViewApp, &Object::at(at.clone())))
    }

    /// The roles that the client has in effect: those of its grants, within the limits of its token.
    pub fn roles(&self) -> Vec<(Role, Path)> {
        let granted = self.policy.grants.rows.iter().map(|row| (row.role, row.path.clone()));
        let Some(limits) = self.subject.limits() else { return granted.collect() };
        let apply_limits = |(role, path): (Role, Path)| {
            limits.iter().filter_map(move |(limit, at)| {
                let narrower_path = if at.covers(&path) { &path } else { path.covers(at).then_some(at)? };
                Some((role.min(*limit), narrower_path.clone()))
            })
        };
        granted.flat_map(apply_limits).collect()
    }

    /// Whether the two differ in nothing but the version of the grants.
    pub fn is_same(&self, other: &Rights) -> bool {
        self.policy.grants.rows == other.policy.grants.rows && self.subject == other.subject
    }
}
