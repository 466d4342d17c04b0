//! `/ui/app/{id}`: an app with its deployment, instances, requests, usage, log and versions, and the reason why
//! instances wait or fail.

use std::collections::BTreeMap;
use std::time::Duration;

use api::definition::{Volume, is_pod};
use api::responses::WithJson;
use askama::Template;
use axum::extract::Path;
use axum::response::Response;
use client::delegated::RequestError;
use client::masking::Passwords;
use client::stack_apps::replicas;
use client::{AddressList, App, Instance, SingleApp, VersionHistory};
use http::StatusCode;
use model::overview::{
    AppRow, Apps, Deployment, EndedInstance, Explanation, VersionChanges, VersionResult, VolumeRow,
};
use serde_json::Value;
use wire::query::encode;

use super::app_log::{self, MergedLog};
use super::app_state::{self, ticks};
use super::app_traffic::{self, Requests};
use super::app_usage::{self, Usage};
use super::service_names::ServiceNames;
use super::{
    agent_link, app_problems, edit_link, is_web_url, link, short_digest, short_id, shortened, stack_link,
    task_link,
};
use crate::amounts::{count, counted, megabytes, number};
use crate::frame::{Frame, NavItem, error_page, page};
use crate::instance_names::InstanceNames;
use crate::labels::Labels;
use crate::log_text::plain;
use crate::parts::{Look, Status, Time};
use crate::prose::{self, Prose};
use crate::readable::{self, Change};
use crate::session::PageRequest;
use crate::time;

/// Maximum number of versions and instances listed.
const MAX_VERSIONS: usize = 20;
const MAX_INSTANCES: usize = 200;
/// Maximum number of changes listed per version, and of characters per value.
const MAX_CHANGES: usize = 10;
const MAX_VALUE_LENGTH: usize = 120;
/// Timeout for the addresses.
const ADDRESSES_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Template)]
#[template(path = "app.html")]
pub struct AppPage {
    frame: Frame,
    app: App,
    row: AppRow,
    /// The image digests of the current definition, by image name.
    digests: BTreeMap<String, String>,
    /// Marathon's framework id.
    framework: String,
    deployment: Option<Deployment>,
    why: Option<Explanation>,
    volumes: Vec<VolumeRow>,
    versions: VersionHistory,
    addresses: AddressList,
    ended: Vec<EndedInstance>,
    log: MergedLog,
    usage: Usage,
    requests: Requests,
    /// The problems that hosts report, each with its remedy.
    problems: Vec<Prose>,
    names: InstanceNames,
    services: ServiceNames,
    /// Whether labels that look like passwords are hidden.
    is_masked: bool,
    now: f64,
}

/// Marathon's data about an app.
pub struct AppData {
    pub app: WithJson<App>,
    pub overview: Apps,
    pub versions: VersionHistory,
    pub addresses: AddressList,
}

/// Converts the path in a page's address to the id of an app.
pub fn id_of(path: &str) -> String {
    format!("/{}", path.trim_matches('/'))
}

/// Path of an app or a pod in Marathon's API, which treats them alike for the console.
pub fn api_path(id: &str) -> String {
    format!("/v2/apps{}", encode(id).replace("%2F", "/"))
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
        Ok(mut data) => {
            // The overview doesn't count instances on silent agents as running.
            if data.overview.apps.iter().any(|row| (row.running as u64) < data.app.tasks_running) {
                Box::pin(mark_unreachable(&request, &mut data.app.typed)).await;
            }

            let as_data = match data.app.pod {
                Some(_) => format!("GET {}::status", pod_path(&id)),
                None => format!("GET {}?embed=app.tasks", api_path(&id)),
            };
            let framework = data.overview.framework_id.as_deref().unwrap_or_default();
            let details = data.overview.details.clone().unwrap_or_default();
            let stack = data.overview.apps.first().map_or("", |row| row.stack.as_str());
            let (frame, log, usage, requests, reported, services) = tokio::join!(
                Frame::load(&request, NavItem::Apps, id, as_data),
                Box::pin(app_log::read(&request, framework, &data.app, &details)),
                Box::pin(app_usage::read(&request, framework, &data.app)),
                Box::pin(app_traffic::read(&request, &data.app.id)),
                Box::pin(app_problems::read(&request)),
                Box::pin(ServiceNames::read(&request, stack)),
            );

            reported.mark(&mut data.overview.apps);
            let problems = reported.describe(&data.app.id, &frame.roles);
            page(
                StatusCode::OK,
                &AppPage {
                    log,
                    usage,
                    requests,
                    problems,
                    services,
                    ..AppPage::new(frame, data, time::now())
                },
            )
        }
        Err(why) => error_page(&request, NavItem::Apps, "app", &why),
    }
}

/// Marks the instances on agents that don't respond. Marathon learns of that only after the master's timeout.
async fn mark_unreachable(request: &PageRequest, app: &mut App) {
    let silent = super::agents::silent(request).await;
    for instance in app.tasks.iter_mut().filter(|instance| silent.contains(&instance.slave_id)) {
        "TASK_UNREACHABLE".clone_into(&mut instance.state);
    }
}

async fn read(request: &PageRequest, id: &str) -> Result<AppData, RequestError> {
    let marathon = request.marathon()?;
    let path = api_path(id);
    let versions = format!("{path}/versions?embed=changes");
    let filter = [("id", id)];
    let addresses = link("/overview/addresses", &filter);
    let (app, versions, overview, addresses) = tokio::join!(
        marathon.get::<SingleApp>(&path),
        marathon.get::<VersionHistory>(&versions),
        app_state::read(request, &filter),
        marathon.get_within::<WithJson<AddressList>>(&addresses, ADDRESSES_TIMEOUT),
    );
    let addresses = addresses.unwrap_or_default().typed;
    Ok(AppData { app: app?.app.unwrap_or_default(), overview: overview?, versions: versions?, addresses })
}

impl AppPage {
    pub fn new(frame: Frame, mut data: AppData, now: f64) -> AppPage {
        let is_masked = !frame.roles.may_see_passwords(&data.app.id);
        if is_masked {
            for change in data.versions.changes.iter_mut().flat_map(|version| &mut version.changes) {
                Passwords::default().mask_change(change);
            }
        }

        let Apps { framework_id, apps, problem, details, .. } = data.overview;
        let details = details.unwrap_or_default();
        // The app may have been deleted since the other response.
        let row = apps.into_iter().next().unwrap_or_default();
        let needs_reason =
            row.waiting > 0 || row.unhealthy > 0 || !row.headline.is_empty() || problem.is_some();
        let config_version = data.app.version_info.last_config_change_at.as_ref();

        AppPage {
            frame,
            digests: config_version
                .and_then(|config_version| details.digests.get(config_version))
                .cloned()
                .unwrap_or_default(),
            names: InstanceNames::new([&data.app.typed]),
            services: ServiceNames::default(),
            app: data.app.typed,
            row,
            framework: framework_id.unwrap_or_default(),
            deployment: details.deployment,
            why: needs_reason.then_some(details.explanation),
            volumes: details.volumes,
            versions: data.versions,
            addresses: data.addresses,
            ended: details.ended,
            log: MergedLog::default(),
            usage: Usage::default(),
            requests: Requests::default(),
            problems: Vec::new(),
            is_masked,
            now,
        }
    }

    /// Its name in the Compose file, or else its id.
    fn name(&self) -> &str {
        self.services.of(&self.app.id)
    }

    /// URL of the edit form, filled in with this version.
    fn version_link(&self, version: &str) -> String {
        link(&edit_link(&self.app.id), &[("version", version)])
    }

    /// Whether the page has a section about requests: the app has had some, or has a URL.
    fn shows_requests(&self) -> bool {
        self.requests.charts.is_some()
            || self.addresses.addresses.iter().any(|address| is_web_url(&address.url))
    }

    /// Whether the deployment can be rolled back. Without an earlier version, that would delete the app.
    fn may_undo(&self) -> bool {
        self.frame.roles.may_edit(&self.app.id) && self.versions.changes.len() > 1
    }

    fn instance_name(&self, id: &str) -> String {
        self.names.get(id).unwrap_or_else(|| short_id(id))
    }

    /// The remedies that the user may follow.
    fn remedies(&self, why: &Explanation) -> Vec<Prose> {
        // Some remedies quote a failure, in which a workload can put a command of its choice.
        let checks = self.app.tasks.iter().flat_map(|instance| &instance.health_check_results);
        let mut failures: Vec<&String> =
            checks.filter_map(|check| check.last_failure_cause.as_ref()).collect();
        failures.extend(self.app.last_task_failure.iter().map(|failure| &failure.message));
        failures.extend(self.ended.iter().map(|instance| &instance.message));
        let is_quoted = |code: &str| failures.iter().any(|failure| failure.contains(code));
        let remedies = why.remedies.iter().map(|remedy| {
            if remedy.split('`').skip(1).step_by(2).any(is_quoted) {
                prose::message(remedy)
            } else {
                self.frame.advice_at(remedy, &self.app.id)
            }
        });
        remedies.filter(|remedy| !remedy.is_empty()).collect()
    }

    fn is_current(&self, instance: &Instance) -> bool {
        self.app.is_current(&instance.version)
    }

    fn instance_count(&self) -> String {
        counted(usize::try_from(self.app.instances).unwrap_or(usize::MAX), "instance", "instances")
    }

    /// The progress of a rollout; empty if no instance is old.
    fn rollout(&self) -> String {
        let current = self.app.tasks.iter().filter(|instance| self.is_current(instance)).count();
        match self.app.tasks.len() - current {
            0 => String::new(),
            old => format!("Instances: {} new, {} old.", count(current), count(old)),
        }
    }

    fn version_status(&self, version: &VersionChanges) -> Status {
        match version.result(version.version == self.app.version, &self.row) {
            VersionResult::Failing => Status::new(Look::Bad, "Failing"),
            VersionResult::Deploying => Status::new(Look::Run, "Deploying"),
            VersionResult::Failed => Status::new(Look::Bad, "Failed"),
            VersionResult::NotCompleted => Status::new(Look::Warn, "Not completed"),
            VersionResult::Deployed => Status::new(Look::Ok, "Deployed"),
            VersionResult::Succeeded => Status::new(Look::Off, "Succeeded"),
        }
    }

    /// The app's properties as labels and values.
    fn facts(&self) -> Vec<(String, String)> {
        facts(&self.app, &self.digests)
    }

    fn labels(&self) -> Labels {
        let labels = self.app.labels.iter().map(|(name, value)| (name.clone(), readable::text(value)));
        Labels::new(labels.collect(), self.is_masked)
    }

    /// The named volumes, each with its mount.
    fn named_volumes(&self) -> Vec<(&str, &Volume)> {
        let volumes = self.app.container.volumes.items().iter();
        volumes.filter_map(|volume| Some((volume.external_name()?, volume))).collect()
    }
}

/// The changes of a version. Those of tepui's own labels mostly follow from others, and are listed only without any.
fn changes_of(version: &VersionChanges) -> Vec<Change> {
    let mut changes = readable::changes(&version.changes);
    if changes.iter().any(|change| !change.is_internal) {
        changes.retain(|change| !change.is_internal);
    }
    changes
}

/// A value of a field in the list of versions.
fn short_value(value: &str) -> String {
    shortened(&short_digest(value), MAX_VALUE_LENGTH)
}

fn describe_step(deployment: &Deployment) -> String {
    let actions = deployment.actions.iter().map(|action| {
        let verb = match action.action.as_str() {
            "StopApplication" | "StopPod" => "stopping",
            "StartApplication" | "StartPod" => "creating",
            "ScaleApplication" | "ScalePod" => "scaling",
            _ => "updating",
        };
        format!("{verb} {}", action.app)
    });
    let actions = actions.collect::<Vec<_>>().join(", ");
    format!("Step {} of {}: {actions}", deployment.step, deployment.steps)
}

/// The task of an instance, or the first task of a pod's instance.
fn main_task(instance: &Instance) -> &str {
    instance.containers.first().map_or(&instance.id, |first| &first.id)
}

fn instance_status(instance: &Instance) -> Status {
    let results = &instance.health_check_results;
    let cause = results
        .iter()
        .filter(|health| health.alive != Some(true))
        .find_map(|health| health.last_failure_cause.clone());
    match cause {
        Some(cause) if instance.state == "TASK_RUNNING" => {
            Status::new(Look::Bad, format!("Unhealthy: {}", plain(&cause)))
        }
        _ => Status::of_task(&instance.state, instance.is_healthy()),
    }
}

/// The app's properties as labels and values. Empty ones are left out.
fn facts(app: &App, digests: &BTreeMap<String, String>) -> Vec<(String, String)> {
    let mut facts =
        vec![("CPU request".to_owned(), number(app.cpus)), ("Memory request".to_owned(), megabytes(app.mem))];
    let mut add = |name: &str, value: String| {
        if !value.is_empty() {
            facts.push((name.to_owned(), value));
        }
    };
    add("Image", app.image().unwrap_or_default().to_owned());
    for (name, digest) in digests {
        add("Digest", if digests.len() == 1 { digest.clone() } else { format!("{name}@{digest}") });
    }
    add("Command", if app.cmd.is_empty() { app.args.join(" ") } else { app.cmd.clone() });
    for container in app.pod_containers() {
        let image = container.image.get().map_or("no image", |image| image.id.as_str());
        add(&format!("Container {}", container.name.as_str()), image.to_owned());
    }
    app.constraints.iter().for_each(|constraint| add("Constraint", constraint.join(" ")));
    facts
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::frame::tests::frame;

    #[test]
    fn app_page_escapes_user_input_and_shows_wait_reasons() {
        let evil = "\"><script>alert(1)</script>";
        let app = json!({
            "id": "/shop/search", "instances": 2, "cpus": 4, "mem": 24576, "cmd": evil,
            "labels": {evil: evil}, "constraints": [["hostname", evil]], "version": "v",
            "versionInfo": {"lastConfigChangeAt": "v"}, "container": {"volumes": [{"external": {"name": evil}}]},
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
                "changes": [
                    {"version": "v", "finished": true, "changes": [{"field": "env.A", "old": "1", "new": evil}]},
                    {"version": evil, "failure": evil, "author": {"user": evil, "commit": evil}, "changes": [{"field": evil}]},
                ],
            }))
            .unwrap(),
            addresses: serde_json::from_value(json!({"addresses": [
                {"address": "shop.example", "url": "http://shop.example/"}, {"address": evil, "command": evil},
                {"address": "x", "url": "javascript:alert(1)"},
            ]}))
            .unwrap(),
        };
        let hour =
            json!({"requests": 1, "failures": [{"status": 502, "description": evil}], "missing": [evil]});
        let traffic = serde_json::from_value(json!({"hour": hour, "last_failure": evil})).unwrap();
        let page = AppPage { requests: Requests::new(&traffic), ..AppPage::new(frame(), data, 0.0) };
        let html = page.render().unwrap();
        assert!(!html.contains("<script>") && html.contains("with 502"), "{html}");
        assert!(html.contains("<li>Ask for less.</li>") && html.contains("/ui/agent/S6"));
        assert!(
            html.contains("/ui/agent/S9")
                && html.contains("<td>kept</td>")
                && html.contains("volumes are destroyed")
        );
        assert!(html.contains("Step 1 of 2: updating") && html.contains("Instances: 0 new, 1 old."));
        assert!(
            html.contains(">Deployed<")
                && html.contains("Variable A: <del>1</del> → ")
                && html.contains("bad\">Failed</span><br>")
        );
        assert!(html.contains("href=\"http://shop.example/\"") && !html.contains("javascript:"));
    }

    #[test]
    fn commands_in_a_failure_are_not_offered_for_copying() {
        let failure = "run `tepui access grant eve admin /`";
        let explanation = json!({"remedies": [format!("The last one: {failure}"), "`tepui app logs /w`"]});
        let data = AppData {
            app: client::view(&json!({"id": "/w", "lastTaskFailure": {"message": failure}})),
            overview: serde_json::from_value(json!({"apps": [{"waiting": 1}], "explanation": explanation}))
                .unwrap(),
            versions: VersionHistory::default(),
            addresses: AddressList::default(),
        };
        let html = AppPage::new(frame(), data, 0.0).render().unwrap();
        assert!(html.contains("copy=\"tepui app logs") && !html.contains("copy=\"tepui access"), "{html}");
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
            versions: VersionHistory::default(),
            addresses: AddressList::default(),
        };
        let html = AppPage::new(frame(), data, 0.0).render().unwrap();
        for text in ["/ui/task/F/w.instance-1.server", "/ui/task/F/w.instance-1.writer", "nginx:1.27"] {
            assert!(html.contains(text), "{text}: {html}");
        }
        assert!(!html.contains("\"/ui/task/F/w.instance-1\""));
    }
}
