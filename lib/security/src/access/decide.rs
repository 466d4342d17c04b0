//! The function that makes all decisions: [`allows`].

use std::sync::Arc;

use super::{AccessRecord, Acls, Action, Check, Needs, Path, Role, Subject};

/// The input of all decisions. Cheap to clone. The default allows everything.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct AccessPolicy {
    /// `--acls`. No grant allows what the file forbids.
    pub acls: Option<Arc<Acls>>,
    pub grants: Arc<AccessRecord>,
}

/// The object of an action. A request about several objects needs a decision for each.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Object {
    /// For the ACL file: a user, role, principal or endpoint; none for all of them.
    pub name: Option<String>,
    /// For grants.
    pub path: Path,
}

impl Object {
    /// The cluster as a whole.
    pub fn cluster() -> Object {
        Object::at(Path::root())
    }

    /// An app, job, secret or grant.
    pub fn at(path: Path) -> Object {
        Object { name: None, path }
    }

    /// An object that the ACL file knows by a name, such as the user of a task.
    pub fn named(name: &str, path: Path) -> Object {
        Object { name: Some(name.to_owned()), path }
    }

    /// A task or container that runs as this user. All spellings of root, such as `0`, count as `root`.
    pub fn user(user: &str, path: Path) -> Object {
        Object::named(if model::user::names_root(user) { "root" } else { user }, path)
    }

    /// One of Mesos' roles.
    pub fn role(role: &str) -> Object {
        Object::named(role, Path::of_role(role, None))
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Decision {
    pub allowed: bool,
    pub reason: Reason,
}

/// The rule that decided. It is small, since lists need a decision for each row.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reason {
    /// This rule of the action's list in the ACL file forbids, counted from 0.
    Rule(usize),
    /// No rule of the ACL file matches, and `permissive` is false.
    NotPermissive,
    /// This row of the grants allows.
    Grant(usize),
    /// No grant gives this role at the path.
    NoGrant(Role),
    /// The limits of the token don't include this role at the path.
    Token(Role),
    NoRoleNeeded,
}

/// Decides whether a client may do something. Both the ACL file and the grants must allow it. Servers need no grant.
pub fn allows(policy: &AccessPolicy, subject: &Subject, action: Action, object: &Object) -> Decision {
    let acl_refusal =
        |acls: &Arc<Acls>| acls.forbids(subject.acl_principal(), action, object.name.as_deref());
    if let Some(reason) = policy.acls.as_ref().and_then(acl_refusal) {
        return Decision { allowed: false, reason };
    }
    if subject.is_server() {
        return Decision { allowed: true, reason: Reason::NoRoleNeeded };
    }

    let needs = action.row().needs;
    let (Needs::AtPath(needed_role) | Needs::InCluster(needed_role) | Needs::Anywhere(needed_role)) = needs
    else {
        return Decision { allowed: true, reason: Reason::NoRoleNeeded };
    };
    let suffices = |held_role: Role, at: &Path| {
        held_role >= needed_role
            && match needs {
                Needs::AtPath(_) => at.covers(&object.path),
                Needs::InCluster(_) => at.is_root(),
                Needs::Anywhere(_) | Needs::Nothing => true,
            }
    };

    // A limited token must include the role too. Its limits never replace a grant.
    if subject.limits().is_some_and(|limits| !limits.iter().any(|(held_role, at)| suffices(*held_role, at))) {
        return Decision { allowed: false, reason: Reason::Token(needed_role) };
    }

    let grants = &policy.grants;
    match grants
        .rows
        .iter()
        .position(|row| suffices(row.role, &row.path) && grants.includes(&row.who, subject))
    {
        Some(row) => Decision { allowed: true, reason: Reason::Grant(row) },
        None => Decision { allowed: false, reason: Reason::NoGrant(needed_role) },
    }
}

/// Error: an action isn't allowed. The text names the client, what it has tried, and the rule that decided.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{client} is not allowed to {attempt}: {why}")]
pub struct Denied {
    pub action: Action,
    pub reason: Reason,
    /// Whether authenticating might help: a role is missing, and the client has no name.
    pub needs_login: bool,
    client: Box<str>,
    attempt: &'static str,
    why: String,
    /// The length of the object's path, if `why` ends with it.
    path_length: Option<usize>,
}

impl Denied {
    /// The refusal without the path of its object, for a client that hasn't named this path and may not view it.
    pub fn without_path(mut self) -> Denied {
        if let Some(length) = self.path_length.take() {
            self.why.replace_range(self.why.len() - length.., "another path");
        }
        self
    }

    /// The refusal with other words for what the client has tried, such as "push this image".
    pub fn attempting(self, attempt: &'static str) -> Denied {
        Denied { attempt, ..self }
    }

    /// Whether the ACL file decided. Mesos' routes then answer with Mesos' text.
    pub fn is_by_acls(&self) -> bool {
        matches!(self.reason, Reason::Rule(_) | Reason::NotPermissive)
    }
}

impl AccessPolicy {
    /// Whether every client without a limited token may do everything.
    pub fn is_open(&self) -> bool {
        self.acls.is_none() && self.grants.is_open()
    }

    pub fn may(&self, subject: &Subject, action: Action, object: &Object) -> bool {
        allows(self, subject, action, object).allowed
    }

    /// Requires that an action is allowed.
    pub fn require(&self, subject: &Subject, action: Action, object: &Object) -> Result<(), Denied> {
        let Decision { allowed, reason } = allows(self, subject, action, object);
        if allowed {
            return Ok(());
        }
        let client = subject.name.as_deref().unwrap_or("An unauthenticated client").escape_debug();
        let needs_login = subject.name.is_none() && matches!(reason, Reason::NoGrant(_));
        // In these cases `explain` ends its text with the object's path, which `Denied::without_path` can then replace.
        let names_path = matches!(reason, Reason::NoGrant(_) | Reason::Token(_))
            && matches!(action.row().needs, Needs::AtPath(_))
            && !object.path.is_root();
        let path_length = names_path.then(|| object.path.to_string().len());
        Err(Denied {
            action,
            reason,
            needs_login,
            path_length,
            client: client.to_string().into(),
            attempt: action.attempt(),
            why: self.explain(reason, action, object),
        })
    }

    /// Requires what a route or call needs before its handler runs. `endpoint` is its name in `get_endpoints`, if any.
    pub fn admit(&self, subject: &Subject, check: Check, endpoint: Option<&str>) -> Result<(), Denied> {
        let object = Object { name: endpoint.map(str::to_owned), path: Path::root() };
        check.before_handler().iter().try_for_each(|action| self.require(subject, *action, &object))
    }

    /// Describes the reason of a decision by this policy.
    pub fn explain(&self, reason: Reason, action: Action, object: &Object) -> String {
        let list = action.row().name;
        let place = match action.row().needs {
            Needs::AtPath(_) if !object.path.is_root() => format!("at {}", object.path),
            Needs::Anywhere(_) => "at some path".to_owned(),
            _ => "for the whole cluster".to_owned(),
        };
        match reason {
            Reason::Rule(index) => format!("rule {list}[{index}] of the ACL file forbids it"),
            Reason::NotPermissive => {
                format!("no rule of {list} in the ACL file matches, and permissive is false")
            }
            Reason::Grant(row) => {
                let grant = self.grants.rows.get(row).map(ToString::to_string).unwrap_or_default();
                format!("the grant '{grant}' allows it")
            }
            Reason::NoGrant(role) => format!("this needs the role {role} {place}"),
            Reason::Token(role) => format!("the token doesn't include the role {role} {place}"),
            Reason::NoRoleNeeded => "this needs no role".to_owned(),
        }
    }
}
