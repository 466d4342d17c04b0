//! Reads definitions of groups.

use scheduling::json::{self, Field};
use serde_json::Value;

use super::app::{Cluster, Definition, definition, dependencies};
use super::rules;
use crate::api::Refusal;
use crate::logic::{PathId, Version};

/// A group's new definition. Missing fields keep their values.
#[derive(Clone, PartialEq, Debug)]
pub struct GroupDefinition {
    pub id: PathId,
    /// Dependencies of all its apps.
    pub dependencies: Option<Vec<PathId>>,
    /// Whether new apps in it get the role named after it.
    pub enforce_role: Option<bool>,
    /// All apps directly in it.
    pub apps: Option<Vec<Definition>>,
    /// All groups directly in it.
    pub groups: Option<Vec<GroupDefinition>>,
    /// The version to return to. No other field may be given.
    pub version: Option<Version>,
    /// The factor for the number of instances of all apps. No other field may be given.
    pub scale_by: Option<f64>,
}

/// Reads a group. Marathon: its id is relative to the path of the URL, which is its own path if it has no id.
///
/// The error names each invalid part. Broken rules of an app have paths from that app, other errors from the group, as
/// in Marathon.
pub fn read_group(
    group: &Value,
    path: Option<&PathId>,
    cluster: &Cluster,
) -> Result<GroupDefinition, Refusal> {
    let base_path = path.cloned().unwrap_or_else(PathId::root);
    Ok(json::validate(group, |field| read_outer(field, &base_path, cluster))?)
}

/// Reads the outermost group of a request, which alone may have `version` or `scaleBy`.
fn read_outer(field: &Field<'_>, base_path: &PathId, cluster: &Cluster) -> GroupDefinition {
    field.expect_object();
    let id = field.get("id");
    // Without an id the path of the URL is checked instead.
    let id = rules::path(&id, base_path, &id.text().unwrap_or_default());
    let definition = read(field, id, cluster);
    for name in ["version", "scaleBy"] {
        let others = ["version", "scaleBy", "apps", "groups", "pods", "dependencies", "enforceRole"];
        if others.iter().any(|other| *other != name && field.get(other).is_given()) {
            refuse_beside_others(field, name);
        }
    }
    definition
}

/// Refuses the field `name`, if it is given, for being combined with others. The caller decides whether it is.
fn refuse_beside_others(group: &Field<'_>, name: &str) {
    let field = group.get(name);
    if field.is_given() {
        field.refuse("not allowed in conjunction with other properties.");
    }
}

/// Reads a nested group, which needs an id below `parent`.
fn read_inner(field: &Field<'_>, parent: &PathId, cluster: &Cluster) -> GroupDefinition {
    let id = field.get("id").required("a group needs an id");
    let path = id.text().map(|text| rules::path(&id, parent, &text));
    if path.as_ref().is_some_and(|path| path == parent || !parent.contains(path)) {
        id.refuse(&format!("Identifier is not child of '{parent}'"));
    }
    refuse_beside_others(field, "version");
    refuse_beside_others(field, "scaleBy");
    read(field, path.unwrap_or_else(PathId::root), cluster)
}

/// Reads a group's fields other than its id, with its apps and subgroups.
fn read(field: &Field<'_>, id: PathId, cluster: &Cluster) -> GroupDefinition {
    let enforce_role = field.get("enforceRole").boolean();
    if enforce_role == Some(true) && id.parent().is_none_or(|parent| !parent.is_root()) {
        field.refuse_at("/enforceRole", "only a top-level group can set this");
    }

    let app = |item: &Field<'_>| {
        let app = definition(&item.as_app(), &id, cluster);
        if !app.id.is_root() && app.id.parent().as_ref() != Some(&id) {
            item.refuse_at("/id", &format!("Identifier is not child of '{id}'"));
        }
        app
    };
    GroupDefinition {
        dependencies: field
            .get("dependencies")
            .is_given()
            .then(|| dependencies(&field.get("dependencies"), &id)),
        enforce_role,
        apps: field.get("apps").list_of_objects().map(|apps| apps.iter().map(app).collect()),
        groups: field
            .get("groups")
            .list_of_objects()
            .map(|groups| groups.iter().map(|group| read_inner(group, &id, cluster)).collect()),
        version: version(&field.get("version")),
        scale_by: scale_by(&field.get("scaleBy")),
        id,
    }
}

pub(super) fn version(field: &Field<'_>) -> Option<Version> {
    let version = field.text()?.parse::<Version>();
    version.map_err(|bad| field.invalid("error.expected.date.isoformat", &bad.to_string())).ok()
}

fn scale_by(field: &Field<'_>) -> Option<f64> {
    let factor = field.number()?;
    if factor < 0.0 {
        field.invalid("error.min", "must be at least 0");
    }
    Some(factor)
}
