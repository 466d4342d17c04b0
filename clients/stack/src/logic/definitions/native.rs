//! Turns native definitions into the objects of a stack: finds their kinds, flattens groups and adds the stack's label.
//! No I/O.

use std::collections::BTreeMap;
use std::path::PathBuf;

use api::PathId;
use api::definition::{Definition, NetworkDefinition, PodDefinition};
use api::fields::{APP, GROUP, JOB, NETWORK, ObjectNames, POD};
use compose::stack::{Kind, LABEL, Object, Stack};
use compose::{Location, Node, Problem, Problems, Value as NodeValue};
use serde_json::{Value, json};

#[derive(Debug, Default)]
pub struct Definitions {
    pub stack: Stack,
    /// The source of each object, for the lines of errors.
    pub nodes: Vec<Node>,
    pub errors: Vec<Problem>,
    /// The paths in `-f`.
    pub files: Vec<PathBuf>,
}

/// The group that encloses a definition.
struct Parent {
    id: PathId,
    /// Its dependencies, with those of the groups above it.
    dependencies: Vec<PathId>,
}

/// Reads documents that each have a definition, or a list of them.
pub fn read(name: String, documents: &[Node]) -> Definitions {
    let mut definitions = Definitions { stack: Stack { name, ..Stack::default() }, ..Definitions::default() };
    let root = Parent { id: PathId::root(), dependencies: Vec::new() };
    for document in documents {
        match &document.value {
            NodeValue::List(items) => items.iter().for_each(|item| definitions.add(item, None, &root)),
            _ => definitions.add(document, None, &root),
        }
    }
    definitions.refuse_duplicates();
    definitions
}

/// The apps of a group with absolute ids, as definitions that belong to no stack.
pub fn apps_of_group(group: &Value) -> Result<Vec<Value>, Problems> {
    let Definitions { stack, errors, .. } =
        read(String::new(), &compose::parse("", group.to_string().as_bytes())?);
    if !errors.is_empty() {
        return Err(Problems(
            errors.into_iter().map(|error| Location::default().problem(error.message)).collect(),
        ));
    }
    Ok(stack
        .objects
        .into_iter()
        .filter(|object| object.kind == Kind::App)
        .map(|app| app.definition.to_json())
        .collect())
}

/// Reads JSON as a definition of this kind.
pub fn typed(kind: Kind, json: &Value) -> Definition {
    match kind {
        Kind::App => Definition::of_app(json),
        Kind::Job => Definition::of_job(json),
        Kind::Pod => Definition::Pod(Box::new(PodDefinition::from_json(json))),
        Kind::Network => Definition::Network(Box::new(NetworkDefinition::from_json(json))),
    }
}

/// The kind that the fields of a definition imply.
fn implied_kind(node: &Node) -> &'static str {
    let has = |key| node.get(key).is_some();
    if has("containers") {
        "pod"
    } else if has("apps") || has("groups") || has("pods") {
        "group"
    } else if has("subnet") {
        "network"
    } else if has("name") && !has("id") {
        "job"
    } else {
        "app"
    }
}

impl Definitions {
    /// Adds a definition of any kind, or records an error. `expected` is the kind that a list in a group requires.
    fn add(&mut self, node: &Node, expected: Option<&str>, parent: &Parent) {
        if !matches!(node.value, NodeValue::Map(_)) {
            return self
                .errors
                .push(node.at.problem("expected the definition of an app, pod, group, job or network"));
        }
        let declared_kind =
            node.get("kind").map(|kind| kind.as_str().unwrap_or_default().trim().to_lowercase());
        match declared_kind.as_deref().or(expected).unwrap_or_else(|| implied_kind(node)) {
            kind if expected.is_some_and(|expected| expected != kind) => {
                self.refuse(node, "/kind", format!("kind: expected {} here", expected.unwrap_or_default()));
            }
            "app" => self.add_object(node, Kind::App, &APP, parent),
            "pod" => self.add_object(node, Kind::Pod, &POD, parent),
            "job" => self.add_object(node, Kind::Job, &JOB, parent),
            "network" => self.add_object(node, Kind::Network, &NETWORK, parent),
            "group" => self.add_group(node, parent),
            _ => self.refuse(node, "/kind", "kind: expected app, pod, group, job or network"),
        }
    }

    fn refuse(&mut self, node: &Node, path: &str, message: impl Into<String>) {
        self.errors.push(node.nearest(path).at.problem(message));
    }

    /// The definition as JSON without these fields. Reports unknown fields.
    fn checked_json(&mut self, node: &Node, names: &'static ObjectNames, omitted: &[&str]) -> Value {
        let mut definition = node.to_json();
        if let Some(fields) = definition.as_object_mut() {
            fields.retain(|key, _| !omitted.contains(&key.as_str()));
        }
        for unknown in names.unknown_fields(&definition) {
            self.refuse(node, unknown.path(), unknown.to_string());
        }
        definition
    }

    /// Adds a group's members, which get its path and its dependencies. The group itself becomes no object.
    fn add_group(&mut self, node: &Node, parent: &Parent) {
        let group = self.checked_json(node, &GROUP, &["kind", "apps", "pods", "groups"]);
        for field in ["enforceRole", "scaleBy"] {
            if !matches!(group[field], Value::Null | Value::Bool(false)) {
                let why = format!(
                    "{field} is a setting of the group, and only a group's apps and pods are applied"
                );
                self.refuse(node, &format!("/{field}"), why);
            }
        }

        let mut is_list = |field: &str| {
            let is_list = node.get(field).is_none_or(|list| matches!(list.value, NodeValue::List(_)));
            if !is_list {
                self.refuse(node, &format!("/{field}"), format!("{field}: expected a list"));
            }
            is_list
        };
        if ["dependencies", "apps", "pods", "groups"].map(&mut is_list).contains(&false) {
            return;
        }
        if node.get("id").is_some_and(|id| id.as_str().is_none()) {
            return self.refuse(node, "/id", "id: expected a string");
        }

        let id = parent.id.resolve(node.text("id").unwrap_or_default());
        let declared = node.list("dependencies").iter().filter_map(Node::as_str).map(|path| id.resolve(path));
        let dependencies = parent.dependencies.iter().cloned().chain(declared).collect();
        let group = Parent { id, dependencies };
        for (field, kind) in [("apps", "app"), ("pods", "pod"), ("groups", "group")] {
            node.list(field).iter().for_each(|member| self.add(member, Some(kind), &group));
        }
    }

    fn add_object(&mut self, node: &Node, kind: Kind, names: &'static ObjectNames, parent: &Parent) {
        // Marathon takes a `version` as a request to return to it, and exported definitions have one.
        let mut definition = self.checked_json(node, names, &["kind", "version"]);
        let field = if matches!(kind, Kind::App | Kind::Pod) { "id" } else { "name" };
        let Some(name) = node.text(field).map(str::trim).filter(|name| !name.is_empty()) else {
            return self.refuse(
                node,
                &format!("/{field}"),
                format!("this {kind} needs a string as its {field}"),
            );
        };

        let id = if field == "id" { parent.id.resolve(name).to_string() } else { name.to_owned() };
        definition[field] = json!(id);
        if kind == Kind::App {
            resolve_dependencies(&mut definition, parent);
        }
        if !matches!(definition["labels"], Value::Null | Value::Object(_)) {
            return self.refuse(node, "/labels", "labels: expected a map of names and values");
        }

        let mut definition = typed(kind, &definition);
        if !self.stack.name.is_empty() {
            definition.set_label(LABEL, &self.stack.name);
        }
        let location = node.at.clone();
        self.stack.objects.push(Object { kind, id, definition, one_shot: false, location });
        self.nodes.push(node.clone());
    }

    /// Keeps the first definition of each id. Later ones are removed and recorded as errors.
    fn refuse_duplicates(&mut self) {
        let mut seen = BTreeMap::<(Kind, String), Location>::new();
        let objects = std::mem::take(&mut self.stack.objects);
        for (object, node) in objects.into_iter().zip(std::mem::take(&mut self.nodes)) {
            // Apps and pods share their paths.
            let key = (if object.kind == Kind::Pod { Kind::App } else { object.kind }, object.id.clone());
            if let Some(first) = seen.get(&key) {
                self.errors
                    .push(object.location.problem(format!("{} is already defined at {first}", object.id)));
            } else {
                seen.insert(key, object.location.clone());
                self.stack.objects.push(object);
                self.nodes.push(node);
            }
        }
    }
}

/// Makes an app's dependencies absolute, and adds those of its groups. Marathon reports invalid ones.
fn resolve_dependencies(app: &mut Value, parent: &Parent) {
    if app["dependencies"].is_null() && !parent.dependencies.is_empty() {
        app["dependencies"] = json!([]);
    }
    let Some(Value::Array(dependencies)) = app.get_mut("dependencies") else { return };
    for dependency in dependencies.iter_mut() {
        if let Some(path) = dependency.as_str() {
            *dependency = json!(parent.id.resolve(path));
        }
    }
    for inherited in parent.dependencies.iter().map(|path| json!(path)) {
        if !dependencies.contains(&inherited) {
            dependencies.push(inherited);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_text(text: &str) -> Definitions {
        read("shop".to_owned(), &compose::parse("a.yaml", text.as_bytes()).unwrap())
    }

    #[test]
    fn kinds_are_inferred_and_groups_flattened() {
        let text = "
- {id: web, version: '2026'}
- {id: side, containers: []}
- {name: nightly}
- {kind: ' Network', name: blue}
---
id: shop
dependencies: [/infra]
groups:
  - id: eu
    apps: [{id: api, dependencies: [../db, cache]}]
";
        let Definitions { stack, errors, .. } = read_text(text);
        assert_eq!(errors, []);
        let names: Vec<String> =
            stack.objects.iter().map(|object| format!("{} {}", object.kind, object.id)).collect();
        assert_eq!(names, ["app /web", "pod /side", "job nightly", "network blue", "app /shop/eu/api"]);
        assert_eq!(
            stack.objects[0].definition.to_json(),
            json!({"id": "/web", "labels": {"tepui.stack": "shop"}})
        );
        assert_eq!(
            stack.objects[4].definition.to_json()["dependencies"],
            json!(["/shop/db", "/shop/eu/cache", "/infra"])
        );
    }

    #[test]
    fn all_errors_include_line_numbers() {
        let text = "- id: web
  instnaces: 2
- {id: /web, containers: []}
- kind: Deployment
- cmd: run
- id: g
  enforceRole: true
  apps: {}
- id: b
  labels: [a]
- 7
";
        let mut errors = read_text(text).errors;
        errors.sort();
        let errors: Vec<String> = errors.iter().map(ToString::to_string).collect();
        let expected = [
            "a.yaml:2: unknown field /instnaces: did you mean instances?",
            "a.yaml:3: /web is already defined at a.yaml:1",
            "a.yaml:4: kind: expected app, pod, group, job or network",
            "a.yaml:5: this app needs a string as its id",
            "a.yaml:7: enforceRole is a setting of the group, and only a group's apps and pods are applied",
            "a.yaml:8: apps: expected a list",
            "a.yaml:10: labels: expected a map of names and values",
            "a.yaml:11: expected the definition of an app, pod, group, job or network",
        ];
        assert_eq!(errors, expected);
    }
}
