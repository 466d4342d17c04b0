//! The rules of Mesos' ACL file, and how they decide.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{Action, ObjectKind, Reason};

/// One half of a rule: its principals or its objects.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Entity {
    Some(Vec<String>),
    Any,
    /// Matches everything, and forbids it.
    None,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Rule {
    pub(super) principals: Entity,
    pub(super) objects: Entity,
}

/// The content of an ACL file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Acls {
    /// The decision where no rule matches.
    pub(super) permissive: bool,
    /// The rules of each action, in the order of the file.
    pub(super) rules: BTreeMap<Action, Vec<Rule>>,
}

impl Acls {
    /// An ACL file with only the `run_tasks` rules of this one.
    pub fn run_tasks_json(&self) -> String {
        let rules = self.rules.get(&Action::RunTask).into_iter().flatten();
        let to_json =
            |rule: &Rule| json!({"principals": rule.principals.to_json(), "users": rule.objects.to_json()});
        json!({"permissive": self.permissive, "run_tasks": rules.map(to_json).collect::<Vec<_>>()})
            .to_string()
    }

    /// The users that the `run_tasks` rules name.
    pub fn task_users(&self) -> impl Iterator<Item = &str> {
        let rules = self.rules.get(&Action::RunTask).into_iter().flatten();
        let names = rules
            .flat_map(|rule| if let Entity::Some(names) = &rule.objects { names.as_slice() } else { &[] });
        names.map(String::as_str)
    }

    /// Whether the `run_tasks` rules let no principal run tasks as root.
    pub fn forbids_root_to_all(&self) -> bool {
        let mut principals = vec![None];
        for rule in self.rules.get(&Action::RunTask).into_iter().flatten() {
            if let Entity::Some(names) = &rule.principals {
                principals.extend(names.iter().map(|name| Some(name.as_str())));
            }
        }

        principals
            .into_iter()
            .all(|principal| self.forbids(principal, Action::RunTask, Some("root")).is_some())
    }

    /// The reason why the file forbids an action, if it does. Mesos: the first rule that matches both the principal and
    /// the object decides.
    pub(super) fn forbids(
        &self,
        principal: Option<&str>,
        action: Action,
        object: Option<&str>,
    ) -> Option<Reason> {
        if !action.has_acl() {
            return None;
        }
        let kind = action.row().kind;
        let object = if kind == ObjectKind::Whole { None } else { object };
        match self.rules_for(principal, action).find(|(_, rule)| rule.objects.matches(object, kind)) {
            Some((index, rule)) => rule.forbids().then_some(Reason::Rule(index)),
            None => (!self.permissive).then_some(Reason::NotPermissive),
        }
    }

    /// Whether a rule lists this principal by name.
    pub fn has_principal(&self, principal: &str) -> bool {
        let is_listed = |rule: &Rule| matches!(&rule.principals, Entity::Some(names) if names.iter().any(|name| name == principal));
        self.rules.values().flatten().any(is_listed)
    }

    /// Whether the file allows an action for every object.
    pub(super) fn allows_all(&self, principal: Option<&str>, action: Action) -> bool {
        for (_, rule) in self.rules_for(principal, action) {
            // The first rule that forbids anything, or that covers all objects, decides.
            if rule.forbids() || rule.objects == Entity::Any {
                return !rule.forbids();
            }
        }
        self.permissive || !action.has_acl()
    }

    /// The rules that match a principal, with their numbers.
    fn rules_for(&self, principal: Option<&str>, action: Action) -> impl Iterator<Item = (usize, &Rule)> {
        let rules = self.rules.get(&action).into_iter().flatten().enumerate();
        rules.filter(move |(_, rule)| rule.principals.matches(principal, ObjectKind::Names))
    }
}

impl Rule {
    fn forbids(&self) -> bool {
        self.principals == Entity::None || self.objects == Entity::None
    }
}

impl Entity {
    fn to_json(&self) -> Value {
        match self {
            Entity::Some(values) => json!({"values": values}),
            Entity::Any => json!({"type": "ANY"}),
            Entity::None => json!({"type": "NONE"}),
        }
    }

    fn matches(&self, name: Option<&str>, kind: ObjectKind) -> bool {
        match (self, name) {
            (Entity::Any | Entity::None, _) => true,
            (Entity::Some(_), None) => false,
            (Entity::Some(values), Some(name)) => values.iter().any(|value| covers(value, name, kind)),
        }
    }
}

/// Whether a value in a rule matches a name. In lists about roles, `eng/%` matches `eng/web` but not `eng`, as in Mesos.
fn covers(value: &str, name: &str, kind: ObjectKind) -> bool {
    if kind == ObjectKind::Roles
        && let Some(parent) = value.strip_suffix("/%")
    {
        name.strip_prefix(parent).is_some_and(|rest| rest.starts_with('/'))
    } else {
        value == name
    }
}
