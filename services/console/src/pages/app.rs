//! `/ui/app/{id}`: an app with its deployment, instances and versions, and the reason why instances wait or fail.

use std::time::Duration;

use askama::Template;
use axum::extract::Path;
use axum::response::Response;
use http::StatusCode;
use model::overview::VolumeRow;
use serde_json::Value;

use super::app_state::{self, State, ticks};
use super::{agent_link, edit_link, link, short_id, task_link};
use crate::amounts::{count, counted, megabytes, number};
use crate::data::{Address, Addresses, App, Apps, Deployment, Explanation, Instance, OneApp, Versions};
use crate::frame::{Frame, NavItem, error_page, page};
use crate::parts::{Look, Status, Ticks, Time};
use crate::servers::{RequestError, encode};
use crate::session::PageRequest;
use crate::time;

/// Most versions and instances that are listed.
const MAX_VERSIONS: usize = 20;
const MAX_INSTANCES: usize = 200;
/// Time-out for the addresses, which Marathons of earlier versions don't know.
const ADDRESSES_TIMEOUT: Duration = Duration::from_secs(2);

struct InstanceRow {
    id: String,
    short: String,
    /// Its task, or the first one of a pod's instance.
    href: String,
    /// Names and tasks of the containers of a pod's instance.
    containers: Vec<(String, String)>,
    status: Status,
    host: String,
    agent_href: String,
    ports: String,
    age: Option<Time>,
}

struct VersionRow {
    version: String,
    /// Address of the form with this version.
    href: String,
    at: Option<Time>,
    /// Fields that this version has changed.
    changes: String,
    is_current: bool,
}

struct LastFailure {
    status: Status,
    message: String,
    href: String,
    at: Option<Time>,
    host: String,
}

struct UnderWay {
    id: String,
    text: String,
}

#[derive(Template)]
#[template(path = "app.html")]
pub struct AppPage {
    frame: Frame,
    app: App,
    edit: String,
    status: Status,
    summary: String,
    ticks: Ticks,
    under_way: Option<UnderWay>,
    why: Option<Explanation>,
    instances: Vec<InstanceRow>,
    /// Number of instances that are not listed.
    more: usize,
    volumes: Vec<VolumeRow>,
    failure: Option<LastFailure>,
    versions: Vec<VersionRow>,
    addresses: Vec<Address>,
    facts: Vec<(String, String)>,
    is_suspended: bool,
    all: String,
}

/// Marathon's data about an app.
pub struct AppData {
    pub app: App,
    pub overview: Apps,
    pub versions: Versions,
    pub addresses: Addresses,
}

/// Converts the path in a page's address to the id of an app.
pub fn id_of(path: &str) -> String {
    format!("/{}", path.trim_matches('/'))
}

/// Path of an app or a pod in Marathon's API, which treats them alike for the console.
pub fn api_path(id: &str) -> String {
    format!("/v2/apps{}", encode(id).replace("%2F", "/"))
}

/// Whether a definition is that of a pod. Apps have one `container`.
pub fn is_pod(definition: &Value) -> bool {
    definition.get("containers").is_some_and(Value::is_array)
}

/// Path of a definition in Marathon's API.
pub fn definition_path(id: &str, definition: &Value) -> String {
    if is_pod(definition) { pod_path(id) } else { api_path(id) }
}

/// Path of a pod's definition.
pub fn pod_path(id: &str) -> String {
    api_path(id).replacen("/v2/apps", "/v2/pods", 1)
}

pub async fn show(request: PageRequest, Path(path): Path<String>) -> Response {
    let id = id_of(&path);
    match read(&request, &id).await {
        Ok(data) => {
            let as_data = match data.app.pod {
                Some(_) => format!("GET {}::status", pod_path(&id)),
                None => format!("GET {}?embed=app.tasks", api_path(&id)),
            };
            let frame = Frame::load(&request, NavItem::Apps, id, as_data).await;
            page(StatusCode::OK, &AppPage::new(frame, data, time::now()))
        }
        Err(why) => error_page(&request, NavItem::Apps, "app", &why),
    }
}

async fn read(request: &PageRequest, id: &str) -> Result<AppData, RequestError> {
    let (marathon, path) = (request.marathon()?, api_path(id));
    let (versions, filter) = (format!("{path}/versions?embed=changes"), [("id", id)]);
    let addresses = link("/overview/addresses", &filter);
    let (app, versions, overview, addresses) = tokio::join!(
        marathon.get::<OneApp>(&path),
        marathon.get::<Versions>(&versions),
        app_state::read(request, &filter),
        marathon.get_within::<Addresses>(&addresses, ADDRESSES_TIMEOUT),
    );
    let addresses = addresses.unwrap_or_default();
    Ok(AppData { app: app?.app, overview: overview?, versions: versions?, addresses })
}

impl AppPage {
    fn agent_href(&self, id: &str) -> String {
        agent_link(id)
    }

    fn size(&self, volume: &VolumeRow) -> String {
        megabytes(volume.size)
    }

    fn user(&self, volume: &VolumeRow) -> String {
        short_id(&volume.instance)
    }

    pub fn new(frame: Frame, data: AppData, now: f64) -> AppPage {
        let AppData { app, overview, versions, addresses } = data;
        let Apps { framework_id, apps, problem, details, .. } = overview;
        let (framework, details) = (framework_id.unwrap_or_default(), details.unwrap_or_default());
        // The app may have been deleted since the other response.
        let row = apps.into_iter().next().unwrap_or_default();
        let state = State::new(&row, now);
        let failure = app.last_task_failure.as_ref().map(|failure| LastFailure {
            status: Status::of_task(&failure.state, None),
            message: failure.message.clone(),
            href: task_link(&framework, &failure.task_id),
            at: time::parse(&failure.timestamp).map(|at| Time::ago(at, now)),
            host: failure.host.clone(),
        });
        let fields = |version: &str| {
            let change = versions.changes.iter().find(|change| change.version == version)?;
            Some(change.changes.iter().map(|change| change.field.as_str()).collect::<Vec<_>>().join(", "))
        };
        let versions = versions.versions.iter().take(MAX_VERSIONS).map(|version| VersionRow {
            at: time::parse(version).map(|at| Time::ago(at, now)),
            changes: fields(version).unwrap_or_default(),
            is_current: *version == app.version,
            href: link(&edit_link(&app.id), &[("version", version)]),
            version: version.clone(),
        });
        let needs_reason = row.waiting > 0 || row.unhealthy > 0 || problem.is_some();
        let instances = app.tasks.iter().take(MAX_INSTANCES).map(|one| instance(&framework, one, now));
        AppPage {
            frame,
            edit: edit_link(&app.id),
            status: state.status(),
            summary: format!("{} of {} run.", count(row.running), count(row.instances)),
            ticks: ticks(&row),
            under_way: details.deployment.as_ref().map(under_way),
            why: needs_reason.then_some(details.explanation),
            instances: instances.collect(),
            more: app.tasks.len().saturating_sub(MAX_INSTANCES),
            volumes: details.volumes.into_iter().take(MAX_INSTANCES).collect(),
            failure,
            versions: versions.collect(),
            addresses: addresses.addresses.into_iter().map(checked).collect(),
            facts: facts(&app),
            is_suspended: app.instances == 0,
            all: counted(app.instances, "instance", "instances"),
            app,
        }
    }
}

/// An address whose link leads to a web server. Its text comes from the app's labels.
fn checked(address: Address) -> Address {
    let is_web = ["http://", "https://"].iter().any(|scheme| address.url.starts_with(scheme));
    Address { url: if is_web { address.url } else { String::new() }, ..address }
}

fn under_way(deployment: &Deployment) -> UnderWay {
    let now = deployment.actions.iter().map(|action| {
        let what = match action.action.as_str() {
            "StopApplication" | "StopPod" => "stopping",
            "StartApplication" | "StartPod" => "creating",
            "ScaleApplication" | "ScalePod" => "scaling",
            _ => "replacing the instances of",
        };
        format!("{what} {}", action.app)
    });
    let now = now.collect::<Vec<_>>().join(", ");
    let text = format!("Step {} of {}: {now}", deployment.step, deployment.steps);
    UnderWay { id: deployment.id.clone().unwrap_or_default(), text }
}

fn instance(framework: &str, one: &Instance, now: f64) -> InstanceRow {
    let results = &one.health_check_results;
    let healthy = results.iter().map(|health| health.alive).reduce(|all, one| all && one);
    let cause = results.iter().find_map(|health| health.last_failure_cause.clone().filter(|_| !health.alive));
    let status = match cause {
        Some(cause) if one.state == "TASK_RUNNING" => Status::new(Look::Bad, format!("Unhealthy: {cause}")),
        _ => Status::of_task(&one.state, healthy),
    };
    let containers = one.containers.iter().map(|one| (one.name.clone(), task_link(framework, &one.id)));
    InstanceRow {
        id: one.id.clone(),
        short: short_id(&one.id),
        href: task_link(framework, one.containers.first().map_or(&one.id, |first| &first.id)),
        containers: containers.collect(),
        status,
        host: one.host.clone(),
        agent_href: agent_link(&one.slave_id),
        ports: one.ports.iter().map(u16::to_string).collect::<Vec<_>>().join(", "),
        age: time::parse(&one.staged_at).map(|at| Time::age(at, now)),
    }
}

fn facts(app: &App) -> Vec<(String, String)> {
    let mut facts = vec![("Cpus".to_owned(), number(app.cpus)), ("Memory".to_owned(), megabytes(app.mem))];
    let mut add = |name: &str, value: String| {
        if !value.is_empty() {
            facts.push((name.to_owned(), value));
        }
    };
    let docker = app.container.as_ref().and_then(|container| container.docker.as_ref());
    add("Image", docker.map(|docker| docker.image.clone()).unwrap_or_default());
    add("Command", app.cmd.clone().unwrap_or_default());
    for container in app.pod.iter().flat_map(|pod| &pod.containers) {
        let image = container.image.as_ref().map_or("no image", |image| image.id.as_str());
        add(&format!("Container {}", container.name), image.to_owned());
    }
    app.constraints.iter().for_each(|constraint| add("Constraint", constraint.join(" ")));
    app.labels.iter().for_each(|(name, value)| add(name, value.clone()));
    facts
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::frame::tests::frame;

    #[test]
    fn what_users_write_stays_text_and_why_an_instance_waits_is_told() {
        let evil = "\"><script>alert(1)</script>";
        let app = json!({
            "id": "/shop/search", "instances": 2, "cpus": 4, "mem": 24576, "cmd": evil,
            "labels": {evil: evil}, "constraints": [["hostname", evil]], "version": "v",
            "tasks": [{"id": evil, "host": evil, "state": "TASK_RUNNING",
                "healthCheckResults": [{"alive": false, "lastFailureCause": evil}]}],
            "lastTaskFailure": {"message": evil, "state": "TASK_FAILED", "taskId": evil, "host": evil},
        });
        let explanation = json!({
            "headline": evil, "columns": ["Agent", evil], "remedies": ["Ask for less.", evil],
            "rows": [{"place": "node-06", "agent_id": "S6", "reason": "too little memory"}, {"reason": evil}],
        });
        let row =
            json!({"id": "/shop/search", "state": "waiting", "waiting": 1, "instances": 2, "running": 1});
        let deployment =
            json!({"id": evil, "step": 1, "steps": 2, "actions": [{"action": "x", "app": evil}]});
        let overview = json!({"framework_id": "F", "apps": [row], "explanation": explanation, "deployment": deployment,
                "volumes": [{"name": evil, "size": 2048, "host": evil, "agent_id": "S9", "instance": evil, "state": "kept"}]});
        let data = AppData {
            app: serde_json::from_value(app).unwrap(),
            overview: serde_json::from_value(overview).unwrap(),
            versions: serde_json::from_value(json!({
                "versions": ["v", evil],
                "changes": [{"version": "v", "changes": [{"field": "env.A"}, {"field": evil}]}],
            }))
            .unwrap(),
            addresses: serde_json::from_value(json!({"addresses": [
                {"address": "shop.example", "url": "http://shop.example/"}, {"address": evil, "command": evil},
                {"address": "x", "url": "javascript:alert(1)"},
            ]}))
            .unwrap(),
        };
        let html = AppPage::new(frame(), data, 0.0).render().unwrap();
        assert!(!html.contains("<script>"), "{html}");
        assert!(html.contains("<li>Ask for less.</li>") && html.contains("/ui/agent/S6"));
        assert!(
            html.contains("/ui/agent/S9")
                && html.contains("<td>kept</td>")
                && html.contains("volumes are destroyed")
        );
        assert!(html.contains("Step 1 of 2: replacing the instances of"));
        assert!(html.contains("href=\"http://shop.example/\"") && !html.contains("javascript:"));
    }

    #[test]
    fn each_container_of_a_pod_has_its_task() {
        let image = json!({"id": "nginx:1.27"});
        let containers = json!([{"name": "server", "image": image}, {"name": "writer"}]);
        let task = |name: &str| json!({"id": format!("w.instance-1.{name}"), "name": name});
        let tasks = [task("server"), task("writer")];
        let app = json!({
            "id": "/w", "pod": {"containers": containers},
            "tasks": [{"id": "w.instance-1", "state": "TASK_RUNNING", "containers": tasks}],
        });
        let data = AppData {
            app: serde_json::from_value(app).unwrap(),
            overview: serde_json::from_value(json!({"framework_id": "F"})).unwrap(),
            versions: Versions::default(),
            addresses: Addresses::default(),
        };
        let html = AppPage::new(frame(), data, 0.0).render().unwrap();
        for text in ["/ui/task/F/w.instance-1.server", "/ui/task/F/w.instance-1.writer", "nginx:1.27"] {
            assert!(html.contains(text), "{text}: {html}");
        }
        assert!(!html.contains("\"/ui/task/F/w.instance-1\""));
    }
}
