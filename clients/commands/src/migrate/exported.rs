//! Reads the apps, pods and groups of another Marathon from its API's answers: whole groups, lists of apps or pods,
//! single ones, or several answers in one file.

use std::collections::BTreeMap;

use api::definition::{APP_STATUS_KEYS, Definition, PodDefinition};
use api::{PathId, read_values};
use client::view;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

api::responses! {
    /// A task of an app, or an instance of a pod.
    #[serde(rename_all = "camelCase")]
    struct OldTask { host: String, agent_hostname: String, state: String, status: String, local_volumes: Vec<LocalVolume> }
    #[serde(rename_all = "camelCase")]
    struct LocalVolume { persistence_id: String }
}

/// The persistent volumes of one instance.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct VolumeSet {
    pub host: String,
    pub ids: Vec<String>,
}

/// An app or a pod.
#[derive(Debug)]
pub(super) struct Workload {
    pub definition: Definition,
    /// The volumes of running instances come first. Empty if the response has no tasks.
    pub volumes: Vec<VolumeSet>,
    /// Whether it comes from a Marathon, and not from a file that someone wrote.
    pub has_run: bool,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ExportedGroup {
    pub id: PathId,
    pub dependencies: Vec<PathId>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    enforce_role: bool,
}

/// Definitions that can be sent to a Marathon.
#[derive(Debug, Default)]
pub(super) struct Exported {
    /// Groups that are empty or have settings of their own. Marathon creates all others with their apps.
    pub groups: BTreeMap<PathId, ExportedGroup>,
    pub workloads: BTreeMap<PathId, Workload>,
    /// Entries that can't be sent, and the reasons.
    pub refused: Vec<(String, String)>,
}

impl Exported {
    /// Reads a file in any common encoding. The error names the place and the likely cause.
    pub fn read(bytes: &[u8]) -> Result<Exported, String> {
        let mut exported = Exported::default();
        for value in read_values(bytes).map_err(|why| why.to_string())? {
            exported.add(value);
        }
        Ok(exported)
    }

    /// Reads a single response that is already parsed.
    pub fn of(response: Value) -> Exported {
        let mut exported = Exported::default();
        exported.add(response);
        exported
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

    /// Adds a group's apps, pods and subgroups, and the group itself if it is empty or has settings.
    fn add_group(&mut self, mut group: Map<String, Value>, parent: &PathId) {
        let id =
            group.get("id").and_then(Value::as_str).map_or_else(|| parent.clone(), |id| parent.resolve(id));
        let apps = take(&mut group, "apps");
        let groups = take(&mut group, "groups");
        let pods = take(&mut group, "pods");
        let dependencies = absolute(group.get("dependencies"), &id);
        let enforce_role = group.get("enforceRole") == Some(&Value::Bool(true));
        let is_empty = apps.is_empty() && groups.is_empty();
        if !id.is_root() && (is_empty || enforce_role || !dependencies.is_empty()) {
            self.groups.insert(id.clone(), ExportedGroup { id: id.clone(), dependencies, enforce_role });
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
            let excerpt = Value::Object(definition.clone()).to_string().chars().take(60).collect();
            self.refused.push((excerpt, "it has no id, which apps and groups require".to_owned()));
        }
        id
    }

    /// Adds a pod by its definition or its status, which contains that.
    fn add_pod(&mut self, mut pod: Map<String, Value>, group: &PathId) {
        let Some(id) = self.id_of(&pod, group) else { return };
        let volumes = volume_sets(pod.get("instances"));
        let mut definition = match pod.remove("spec") {
            Some(Value::Object(definition)) => definition,
            _ => pod,
        };
        let has_run = definition.remove("version").is_some() || !volumes.is_empty();
        definition.insert("id".to_owned(), json!(id));
        let definition = Definition::Pod(PodDefinition::from_json(&definition.into()).into());
        self.workloads.insert(id, Workload { definition, volumes, has_run });
    }

    /// Adds an app without its status fields, and with an absolute id and absolute dependencies.
    fn add_app(&mut self, mut app: Map<String, Value>, group: &PathId) {
        let Some(id) = self.id_of(&app, group) else { return };
        let volumes = volume_sets(app.get("tasks"));
        let has_run = app.contains_key("version") || !volumes.is_empty();
        APP_STATUS_KEYS.iter().for_each(|key| drop(app.remove(*key)));
        // Marathon before 1.5 returned the old and the new format together, but accepts only one.
        let is_used =
            |list: Option<&Value>| list.and_then(Value::as_array).is_some_and(|list| !list.is_empty());
        let container = app.get("container");
        let mappings = ["/portMappings", "/docker/portMappings"].map(|path| container?.pointer(path));
        let has_ports = is_used(app.get("portDefinitions")) || mappings.into_iter().any(is_used);
        if is_used(app.get("fetch")) {
            app.remove("uris");
        }
        if has_ports {
            app.remove("ports");
        }
        let dependencies = absolute(app.get("dependencies"), group);
        app.insert("dependencies".to_owned(), json!(dependencies));
        app.insert("id".to_owned(), json!(id));
        self.workloads.insert(id, Workload { definition: Definition::of_app(&app.into()), volumes, has_run });
    }
}

/// The persistent volumes of each task or pod instance that has any, those of running ones first.
fn volume_sets(tasks: Option<&Value>) -> Vec<VolumeSet> {
    let mut tasks: Vec<OldTask> = tasks.map(view).unwrap_or_default();
    tasks.retain(|task| !task.local_volumes.is_empty());
    tasks.sort_by_key(|task| task.state != "TASK_RUNNING" && task.status != "STABLE");
    let set = |task: OldTask| VolumeSet {
        host: if task.host.is_empty() { task.agent_hostname } else { task.host },
        ids: task.local_volumes.into_iter().map(|volume| volume.persistence_id).collect(),
    };
    tasks.into_iter().map(set).collect()
}

/// Removes a list from an object, and returns the objects in it.
fn take(fields: &mut Map<String, Value>, name: &str) -> Vec<Map<String, Value>> {
    let Some(Value::Array(items)) = fields.remove(name) else { return Vec::new() };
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
        let groups: Vec<Value> = found.groups.values().map(|group| json!(group)).collect();
        let prod = json!({"id": "/prod", "dependencies": ["/base"]});
        assert_eq!(groups, [json!({"id": "/empty", "dependencies": []}), prod]);
        let expected = json!({
            "id": "/prod/web", "cmd": "run", "instances": 2, "fetch": [{"uri": "http://a/b.tgz"}],
            "portDefinitions": [{"port": 10_000}], "dependencies": ["/prod/db"]
        });
        let definitions: Vec<Value> =
            found.workloads.values().map(|workload| workload.definition.to_json()).collect();
        assert_eq!(definitions, [json!({"id": "/pod", "containers": []}), expected]);
        assert!(found.refused.is_empty());
    }

    #[test]
    fn volumes_of_running_tasks_come_first() {
        let task = |host: &str, state: &str| json!({"host": host, "state": state, "localVolumes": [{"persistenceId": host}]});
        let app = json!({"id": "/db", "tasks": [task("a1", "TASK_KILLED"), {"host": "a3"}, task("a2", "TASK_RUNNING")]});
        let found = Exported::of(app).workloads.pop_first().unwrap().1;
        assert_eq!(found.volumes.iter().map(|set| set.ids.concat()).collect::<Vec<_>>(), ["a2", "a1"]);
        assert!(found.has_run);
    }

    #[test]
    fn every_marathon_response_shape_is_accepted() {
        let ids = |text: &str| {
            let found = read(text);
            let ids: Vec<&str> = found.workloads.keys().map(PathId::as_str).collect();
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
