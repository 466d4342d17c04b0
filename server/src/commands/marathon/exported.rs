//! Reads the apps, pods and groups of another Marathon from its API's answers: whole groups, lists of apps or pods,
//! single ones, or several answers in one file.

use std::collections::BTreeMap;

use api::definition::APP_STATUS_KEYS;
use api::read_values;
use marathon::logic::PathId;
use serde_json::{Map, Value, json};

/// Definitions that can be sent to a Marathon.
#[derive(Debug, Default)]
pub struct Exported {
    /// Groups that are empty or have settings of their own. Marathon creates all others with their apps.
    pub groups: BTreeMap<PathId, Value>,
    pub apps: BTreeMap<PathId, Value>,
    pub pods: BTreeMap<PathId, Value>,
    /// Entries that can't be sent, and the reasons.
    pub refused: Vec<(String, String)>,
}

impl Exported {
    /// Reads a file in any common encoding. The error names the place and the likely cause.
    pub fn read(bytes: &[u8]) -> Result<Exported, String> {
        let mut found = Exported::default();
        for value in read_values(bytes).map_err(|why| why.to_string())? {
            found.add(value);
        }
        Ok(found)
    }

    /// Adds an answer of any kind.
    fn add(&mut self, value: Value) {
        let root = PathId::root();
        match value {
            Value::Array(items) => items.into_iter().for_each(|item| self.add(item)),
            Value::Object(mut object) => {
                // `{"app": …}` is the answer for a single app, `{"*": …}` the one for all apps of a group.
                if let Some(inner) = object.remove("app").or_else(|| object.remove("*")) {
                    self.add(inner);
                } else if object.contains_key("apps") || object.contains_key("groups") {
                    self.add_group(object, &root);
                } else if object.contains_key("containers") || object.contains_key("spec") {
                    self.add_pod(object, &root);
                } else {
                    self.add_app(object, &root);
                }
            }
            other => self.refused.push((other.to_string(), "it is neither an app nor a group".to_owned())),
        }
    }

    fn add_group(&mut self, mut group: Map<String, Value>, parent: &PathId) {
        let id =
            group.get("id").and_then(Value::as_str).map_or_else(|| parent.clone(), |id| parent.resolve(id));
        let (apps, groups, pods) =
            (take(&mut group, "apps"), take(&mut group, "groups"), take(&mut group, "pods"));
        let dependencies = absolute(group.get("dependencies"), &id);
        let mut definition = json!({"id": id, "dependencies": dependencies});
        let enforces_role = group.get("enforceRole") == Some(&Value::Bool(true));
        if enforces_role {
            definition["enforceRole"] = true.into();
        }
        let is_empty = apps.is_empty() && groups.is_empty();
        if !id.is_root() && (is_empty || enforces_role || !dependencies.is_empty()) {
            self.groups.insert(id.clone(), definition);
        }
        apps.into_iter().for_each(|app| self.add_app(app, &id));
        groups.into_iter().for_each(|group| self.add_group(group, &id));
        pods.into_iter().for_each(|pod| self.add_pod(pod, &id));
    }

    /// The id of an app or a pod. One without an id is refused.
    fn id_of(&mut self, definition: &Map<String, Value>, group: &PathId) -> Option<PathId> {
        let name = definition.get("id").and_then(Value::as_str).map(str::trim);
        let id = name.filter(|name| !name.is_empty()).map(|name| group.resolve(name));
        if id.is_none() {
            let what = Value::Object(definition.clone()).to_string().chars().take(60).collect();
            self.refused.push((what, "it has no id, which apps and groups require".to_owned()));
        }
        id
    }

    /// Adds a pod by its definition or its status, which contains that.
    fn add_pod(&mut self, mut pod: Map<String, Value>, group: &PathId) {
        let Some(id) = self.id_of(&pod, group) else { return };
        let mut definition = match pod.remove("spec") {
            Some(Value::Object(definition)) => definition,
            _ => pod,
        };
        definition.remove("version");
        definition.insert("id".to_owned(), json!(id));
        self.pods.insert(id, Value::Object(definition));
    }

    fn add_app(&mut self, mut app: Map<String, Value>, group: &PathId) {
        let Some(id) = self.id_of(&app, group) else { return };
        APP_STATUS_KEYS.iter().for_each(|key| drop(app.remove(*key)));
        // Marathon before 1.5 returned the old and the new format together, but accepts only one.
        let is_used =
            |list: Option<&Value>| list.and_then(Value::as_array).is_some_and(|list| !list.is_empty());
        let container = app.get("container");
        let mappings = ["/portMappings", "/docker/portMappings"].map(|path| container?.pointer(path));
        let has_ports = is_used(app.get("portDefinitions")) || mappings.into_iter().any(is_used);
        for old in [("uris", is_used(app.get("fetch"))), ("ports", has_ports)] {
            if let (key, true) = old {
                app.remove(key);
            }
        }
        let dependencies = absolute(app.get("dependencies"), group);
        app.insert("dependencies".to_owned(), json!(dependencies));
        app.insert("id".to_owned(), json!(id));
        self.apps.insert(id, Value::Object(app));
    }
}

/// Removes a list from an object, and returns the objects in it.
fn take(of: &mut Map<String, Value>, name: &str) -> Vec<Map<String, Value>> {
    let Some(Value::Array(items)) = of.remove(name) else { return Vec::new() };
    let objects = items.into_iter().filter_map(|item| match item {
        Value::Object(object) => Some(object),
        _ => None,
    });
    objects.collect()
}

/// Resolves paths that may be relative to a group.
fn absolute(paths: Option<&Value>, group: &PathId) -> Vec<PathId> {
    let texts = paths.and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
    texts.map(|text| group.resolve(text)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Exported {
        Exported::read(text.as_bytes()).unwrap()
    }

    #[test]
    fn exported_definitions_drop_status_fields() {
        let app = json!({
            "id": "/prod/web", "cmd": "run", "instances": 2, "version": "2017-01-01T00:00:00.000Z", "tasksRunning": 2,
            "tasks": [{"id": "t"}], "versionInfo": {}, "deployments": [], "uris": ["http://a/b.tgz"],
            "fetch": [{"uri": "http://a/b.tgz"}], "ports": [10_000], "portDefinitions": [{"port": 10_000}],
            "dependencies": ["/prod/db"]
        });
        let group = json!({
            "id": "/", "apps": [], "version": "2017-01-01T00:00:00.000Z",
            "pods": [{"id": "/pod", "status": "STABLE", "spec": {"id": "/pod", "version": "v", "containers": []}}],
            "groups": [{"id": "/prod", "apps": [app], "groups": [], "dependencies": ["/base"]}, {"id": "/empty"}]
        });
        // With the byte order mark and line ends of Windows.
        let text = format!("\u{feff}{group:#}\n").replace('\n', "\r\n");
        let found = read(&text);
        let groups: Vec<&Value> = found.groups.values().collect();
        let prod = json!({"id": "/prod", "dependencies": ["/base"]});
        assert_eq!(groups, [&json!({"id": "/empty", "dependencies": []}), &prod]);
        let expected = json!({
            "id": "/prod/web", "cmd": "run", "instances": 2, "fetch": [{"uri": "http://a/b.tgz"}],
            "portDefinitions": [{"port": 10_000}], "dependencies": ["/prod/db"]
        });
        assert_eq!(found.apps.values().collect::<Vec<_>>(), [&expected]);
        assert_eq!(found.pods.values().collect::<Vec<_>>(), [&json!({"id": "/pod", "containers": []})]);
        assert!(found.refused.is_empty());
    }

    #[test]
    fn every_marathon_response_shape_is_accepted() {
        let ids = |text: &str| {
            let found = read(text);
            let ids: Vec<&str> = found.apps.keys().map(PathId::as_str).collect();
            format!("{} {}", ids.join(" "), found.refused.len())
        };
        assert_eq!(ids(r#"{"apps": [{"id": "/a"}, {"id": "/b"}]}"#), "/a /b 0");
        assert_eq!(ids(r#"{"app": {"id": "/a"}} {"app": {"id": "b"}}"#), "/a /b 0");
        assert_eq!(ids(r#"{"*": [{"id": "/g/a"}]}"#), "/g/a 0");
        assert_eq!(ids(r#"[{"id": "/a"}, 7, {"cmd": "x"}]"#), "/a 2");
        assert_eq!(ids(r#"{"id": "/g", "apps": [{"id": "a", "dependencies": ["b"]}]}"#), "/g/a 0");
        let why = Exported::read(b"id: web\ncmd: a\n").unwrap_err();
        assert!(why.contains("YAML"), "{why}");
    }
}
