//! Reads a user's groups from the claim that `--oidc_groups_claim` names, which may be nested.

use std::fmt;

use serde_json::Value;

use crate::identity::Claims;

/// Why the claims yield no groups.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum GroupsError {
    Missing(String),
    Objects { path: String, fields: Vec<String> },
}

impl fmt::Display for GroupsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            GroupsError::Missing(path) => {
                write!(f, "the provider sends no claim '{path}'; see --oidc_groups_claim and --oidc_scopes")
            }
            GroupsError::Objects { path, fields } => write!(
                f,
                "the claim '{path}' has objects instead of group names; set --oidc_groups_claim={path}.FIELD, \
                 with one of the fields {}",
                fields.join(", ")
            ),
        }
    }
}

/// The group names at a path such as `groups` or `realm_access.roles`.
pub(crate) fn read(claims: &Claims, path: &str) -> Result<Vec<String>, GroupsError> {
    let values = find(claims, path).ok_or_else(|| GroupsError::Missing(path.to_owned()))?;
    // Keycloak names groups by their paths.
    let names = values.iter().filter_map(|value| value.as_str());
    let names: Vec<String> = names.map(|name| name.trim_start_matches('/').to_owned()).collect();
    if names.is_empty()
        && let Some(object) = values.iter().find_map(|value| value.as_object())
    {
        return Err(GroupsError::Objects { path: path.to_owned(), fields: object.keys().cloned().collect() });
    }
    Ok(names)
}

/// The values at a path, with lists flattened. Keys may contain dots, and the longest matching key wins.
fn find<'a>(object: &'a Claims, path: &str) -> Option<Vec<&'a Value>> {
    if let Some(value) = object.get(path) {
        return Some(items(value).iter().collect());
    }
    path.rmatch_indices('.').find_map(|(dot, _)| {
        let parents = items(object.get(&path[..dot])?);
        let found: Vec<Vec<&Value>> =
            parents.iter().filter_map(|parent| find(parent.as_object()?, &path[dot + 1..])).collect();
        // An empty list means that the user has no groups, not that the claim is missing.
        (parents.is_empty() || !found.is_empty()).then(|| found.concat())
    })
}

/// The items of a list, or else the value itself.
fn items(value: &Value) -> &[Value] {
    match value {
        Value::Array(items) => items,
        other => std::slice::from_ref(other),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn groups_are_found_in_nested_claims_or_the_cause_is_named() {
        let claims = json!({
            "realm_access": {"roles": ["ops", "/dev"]},
            "resource_access": {"shop.example": {"roles": "edit"}},
            "https://shop.example/groups": ["web"],
            "a.b": ["flat"],
            "a": {"b": ["nested"]},
            "teams": [{"id": 1, "name": "red"}, {"id": 2}, {"id": 3, "name": "blue"}],
            "empty": [],
        });
        let groups = |path| read(claims.as_object().unwrap(), path).map(|names| names.join(" "));
        for (path, expected) in [
            ("realm_access.roles", "ops dev"),
            ("resource_access.shop.example.roles", "edit"),
            ("https://shop.example/groups", "web"),
            ("a.b", "flat"),
            ("teams.name", "red blue"),
            ("empty.name", ""),
        ] {
            assert_eq!(groups(path), Ok(expected.to_owned()), "{path}");
        }
        for (path, cause) in [
            ("teams", "--oidc_groups_claim=teams.FIELD, with one of the fields id, name"),
            ("realm_access", "one of the fields roles"),
            ("realm_access.role", "no claim 'realm_access.role'"),
            ("teams.title", "no claim 'teams.title'"),
        ] {
            let error = groups(path).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }
}
