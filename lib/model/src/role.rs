//! Roles, among which a cluster's resources are shared.

use std::fmt;
use std::sync::Arc;

/// A role; `*` is the default one. Levels of a hierarchy are separated by `/`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Role(Arc<str>);

/// Error: a role name is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct BadRole(String);

/// Maximum number of levels of a role. A master keeps a record for each of them.
const MAX_LEVELS: usize = 64;

impl Role {
    /// The default role, whose name is `*`. It is an ordinary role, no wildcard.
    pub fn star() -> Role {
        Role(Arc::from("*"))
    }

    /// Validates a role name.
    ///
    /// # Errors
    /// Mesos: not empty, no leading, trailing or double slash, no component `.`, `..` or `*` (other than the role
    /// `*` itself), none that starts with `-`, no white space or backspace; with these texts. Also at most 4096 bytes
    /// and 64 levels.
    pub fn new(name: &str) -> Result<Role, BadRole> {
        let bad = |why: &str| Err(BadRole(format!("Role '{}' {why}", name.escape_default())));
        let bad_component = |component: &str, why: &str| {
            let component = component.escape_default();
            Err(BadRole(format!("Role component '{component}' is invalid because it {why}")))
        };

        match name {
            "*" => return Ok(Role::star()),
            "" => return Err(BadRole("Role names cannot be the empty string".to_owned())),
            _ if name.len() > 4096 => return bad("is longer than 4096 characters"),
            _ if name.starts_with('/') => return bad("cannot start with a slash"),
            _ if name.ends_with('/') => return bad("cannot end with a slash"),
            _ if name.contains("//") => return bad("cannot contain two adjacent slashes"),
            _ => {}
        }

        for (level, component) in name.split('/').enumerate() {
            match component {
                _ if level == MAX_LEVELS => return bad(&format!("has more than {MAX_LEVELS} levels")),
                "." | ".." | "*" => return bad(&format!("cannot include '{component}' as a component")),
                _ if component.starts_with('-') => return bad_component(component, "starts with a dash"),
                _ if component.chars().any(|c| c.is_whitespace() || c == '\u{8}') => {
                    return bad_component(component, "contains backspace or whitespace");
                }
                _ => {}
            }
        }
        Ok(Role(Arc::from(name)))
    }

    /// The name.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The role one level above; none for a role of the top level.
    pub fn parent(&self) -> Option<Role> {
        self.0.rsplit_once('/').map(|(parent, _)| Role(Arc::from(parent)))
    }

    /// Whether this role is `outer` or a descendant of it.
    pub fn is_within(&self, outer: &Role) -> bool {
        self == outer || self.is_below(outer)
    }

    /// Whether this role is a descendant of `ancestor`.
    pub fn is_below(&self, ancestor: &Role) -> bool {
        self.0.strip_prefix(ancestor.as_str()).is_some_and(|rest| rest.starts_with('/'))
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn role_names_are_checked() {
        for good in ["*", "web", "a/b/c", "a.b", "a-", "...", "é"] {
            assert!(Role::new(good).is_ok(), "{good}");
        }
        for bad in ["", "/a", "a/", "a//b", ".", "a/..", "a/*", "-a", "a/-b", "a b", "a\t", "a\u{8}", "**/*"]
        {
            assert!(Role::new(bad).is_err(), "{bad:?}");
        }
        assert!(Role::new(&["a"; 64].join("/")).is_ok() && Role::new(&["a"; 65].join("/")).is_err());
        assert_eq!(Role::new("a/b/c").unwrap().parent(), Role::new("a/b").ok());
        assert!(Role::new("a/b").unwrap().is_below(&Role::new("a").unwrap()));
        assert!(!Role::new("ab").unwrap().is_below(&Role::new("a").unwrap()));
    }
}
