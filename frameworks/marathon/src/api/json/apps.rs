//! The JSON of apps.

use std::borrow::Cow;
use std::sync::Arc;

use model::Moment;
use model::image_pull::{PullRequest, ResolvedImages};
use scheduling::time;
use serde::Serialize;
use serde_json::{Value, json};

use crate::logic::spec::INSTANCES_LABEL;
use crate::logic::view::TaskCounts;
use crate::logic::{AppState, CheckResponse, Count, Failure, Goal, PathId, Spec, Version, View};

/// Approximate size of an app in a list, in bytes.
const APP_SIZE: usize = 1024;

/// The parts of an app in responses, besides its definition.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Embed {
    /// The number of its tasks by state.
    pub counts: bool,
    /// The deployments that change it.
    pub deployments: bool,
    pub tasks: bool,
    pub last_task_failure: bool,
    pub task_stats: bool,
    pub readiness: bool,
    /// What its image names were resolved to.
    pub images: bool,
    /// The pulls that must succeed on an agent before it moves there.
    pub pulls: bool,
    /// Only for tepui's clients, since others fail on unknown keys.
    pub progress: bool,
    /// The progress, if instances have finished or have stand-ins.
    pub exits: bool,
}

impl Embed {
    /// Marathon's parts for each app in a list.
    pub const LIST: Embed = Embed {
        counts: true,
        deployments: true,
        tasks: false,
        last_task_failure: false,
        task_stats: false,
        readiness: false,
        images: false,
        pulls: false,
        progress: false,
        exits: false,
    };
    /// Marathon's parts for a single app.
    pub const SINGLE: Embed = Embed { tasks: true, last_task_failure: true, ..Embed::LIST };
}

/// An app as the API shows it. An update with its definition changes nothing.
#[derive(Serialize)]
struct AppJson<'a> {
    #[serde(flatten)]
    head: Head<'a>,
    #[serde(flatten)]
    spec: SpecJson<'a>,
    /// Missing if only the definition is shown.
    #[serde(flatten)]
    status: Option<AppStatus>,
}

/// The part that differs between apps with the same spec.
#[derive(Serialize)]
struct Head<'a> {
    id: &'a PathId,
    instances: u32,
    version: Version,
}

/// The part that depends only on the spec. An app on all agents has a label for that.
#[derive(Serialize)]
struct SpecJson<'a> {
    /// The service ports, for clients older than Marathon 1.5.
    ports: Vec<u16>,
    /// The URIs in `fetch`, for the same clients.
    uris: Vec<&'a str>,
    /// Marathon: resident apps have these values, whatever was sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    residency: Option<Value>,
    #[serde(flatten)]
    spec: Cow<'a, Spec>,
}

impl<'a> AppJson<'a> {
    fn new(id: &'a PathId, app: &AppState, spec: &'a Spec, version: Version, count: Count) -> AppJson<'a> {
        AppJson { head: Head::new(id, app, version, count), spec: SpecJson::new(spec, count), status: None }
    }
}

impl<'a> Head<'a> {
    fn new(id: &'a PathId, app: &AppState, version: Version, count: Count) -> Head<'a> {
        Head { id, instances: count.number().unwrap_or(app.agents), version }
    }
}

impl<'a> SpecJson<'a> {
    fn new(spec: &'a Spec, count: Count) -> SpecJson<'a> {
        let uris = spec.fetch.iter().map(|fetch| fetch.uri.as_str()).collect();
        let (ports, mut spec) = (spec.service_ports().collect(), Cow::Borrowed(spec));
        if count == Count::All {
            spec.to_mut().labels.insert(INSTANCES_LABEL.to_owned(), count.to_string());
        }
        // Pinned images aren't part of the shown definition; the status has them as `resolvedImages` on request.
        if !spec.pins.is_empty() {
            spec.to_mut().pins.images.clear();
        }
        if !spec.assigned_ports.is_empty() {
            spec.to_mut().assigned_ports.0.clear();
        }
        let residency =
            || json!({"relaunchEscalationTimeoutSeconds": 3600, "taskLostBehavior": "WAIT_FOREVER"});
        SpecJson { ports, uris, residency: spec.is_resident().then(residency), spec }
    }
}

/// The fields after the definition.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct AppStatus {
    version_info: VersionInfo,
    #[serde(skip_serializing_if = "Option::is_none")]
    deployments: Option<Vec<Value>>,
    #[serde(flatten)]
    counts: Option<TaskCounts>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tasks: Option<Vec<Value>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_task_failure: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    task_stats: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    readiness_check_results: Option<Vec<Value>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    resolved_images: Option<ResolvedImages>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pulls: Option<Vec<PullRequest>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    progress: Option<Value>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct VersionInfo {
    last_scaling_at: Version,
    last_config_change_at: Version,
}

/// Leaves out images whose credentials may be among the fetched files, which only a launch has.
fn required_pulls(id: &PathId, spec: &Spec) -> Vec<PullRequest> {
    let images = spec.images_for_move().into_iter().filter(|image| !image.may_fetch_credentials);
    images.map(|image| image.request(id)).collect()
}

impl View {
    /// An app with its status; `None` if there is no such app, or if it is a pod.
    pub fn app_json(&self, now: Moment, id: &PathId, embed: Embed) -> Option<Value> {
        self.app(id)?;
        self.as_app_json(now, id, embed)
    }

    /// An app, or a pod in the form of an app, which has the field `pod`.
    pub fn as_app_json(&self, now: Moment, id: &PathId, embed: Embed) -> Option<Value> {
        let (app, goal) = self.run_spec(id)?;
        let status = Some(self.app_status(now, id, app, goal, embed));
        let definition = AppJson::new(id, app, &goal.spec, goal.version, goal.count);
        Some(json!(AppJson { status, ..definition }))
    }

    /// A list of apps as JSON text, each as in [`View::app_json`].
    pub fn app_list(&self, now: Moment, apps: &[(&PathId, &Arc<AppState>, &Goal)], embed: Embed) -> Vec<u8> {
        list_text(apps, |text, &(id, app, goal)| self.write_app(text, now, id, app, goal, embed))
    }

    /// Appends an app to `text`. The JSON of each definition is cached, because lists are long and requested often.
    pub fn write_app(
        &self,
        text: &mut Vec<u8>,
        now: Moment,
        id: &PathId,
        app: &AppState,
        goal: &Goal,
        embed: Embed,
    ) {
        write_json(text, &Head::new(id, app, goal.version, goal.count));
        append_with(text, |text| write_spec(text, goal));
        append_fields(text, &self.app_status(now, id, app, goal, embed));
    }

    fn app_status(&self, now: Moment, id: &PathId, app: &AppState, goal: &Goal, embed: Embed) -> AppStatus {
        let is_unusual = || {
            app.record.exits.finished() > 0
                || app.record.rolled_back.is_some()
                || self.stand_ins_of(id).next().is_some()
        };
        let shows_progress = embed.progress || (embed.exits && is_unusual());
        let failure = if embed.last_task_failure { app.last_failure.as_ref() } else { None };
        let deployments = app.record.rollout.iter().map(|rollout| json!({"id": rollout.deployment}));
        AppStatus {
            version_info: VersionInfo { last_scaling_at: goal.version, last_config_change_at: goal.config },
            deployments: embed.deployments.then(|| deployments.collect()),
            counts: embed.counts.then(|| self.task_counts(now, id)),
            tasks: embed.tasks.then(|| self.tasks_json(now, id)),
            last_task_failure: failure.map(|failure| last_task_failure(id, failure)),
            task_stats: embed.task_stats.then(|| self.task_stats(now, id, goal)),
            progress: shows_progress.then(|| json!(self.progress(now, id))),
            resolved_images: embed.images.then(|| goal.spec.pins.images.clone()),
            pulls: embed.pulls.then(|| required_pulls(id, &goal.spec)),
            readiness_check_results: embed.readiness.then(|| self.readiness_results(id, app)),
        }
    }

    pub fn past_app_json(&self, id: &PathId, version: Version) -> Option<Value> {
        let ((app, _), (spec, count)) = (self.app(id)?, self.past_app(id, version)?);
        Some(json!(AppJson::new(id, app, &spec, version, count)))
    }

    /// The definition of an app at `goal`, without its status; null if the app doesn't exist.
    pub fn goal_json(&self, id: &PathId, goal: &Goal) -> Value {
        let Some(app) = self.apps.get(id) else { return Value::Null };
        json!(AppJson::new(id, app, &goal.spec, goal.version, goal.count))
    }

    /// The result of the first readiness check for each started instance. Empty unless the app is in a rollout.
    pub(super) fn readiness_results(&self, id: &PathId, app: &AppState) -> Vec<Value> {
        let has_rollout = app.record.rollout.is_some();
        let results = self.instances_of(id).filter_map(|(id, instance)| {
            if !has_rollout || !instance.has_started() {
                return None;
            }
            let check = instance.spec.readiness_checks.first()?;
            let ready = !instance.record.awaits_readiness;
            let mut result = json!({"name": check.name, "taskId": id.to_string(), "ready": ready});
            if let Some(response) = &instance.last_response {
                let CheckResponse { status, content_type, body } = &**response;
                result["lastResponse"] = json!({"status": status, "contentType": content_type, "body": body});
            }
            Some(result)
        });
        results.collect()
    }
}

/// The JSON object with the list `apps`, whose items `write` appends.
pub fn list_text<T>(apps: &[T], mut write: impl FnMut(&mut Vec<u8>, &T)) -> Vec<u8> {
    let mut text = Vec::with_capacity(apps.len() * APP_SIZE);
    text.extend_from_slice(br#"{"apps":["#);
    for (index, app) in apps.iter().enumerate() {
        if index > 0 {
            text.push(b',');
        }
        write(&mut text, app);
    }
    text.extend_from_slice(b"]}");
    text
}

/// Adds at least one field to the JSON object at the end of `text`.
pub fn append_fields(text: &mut Vec<u8>, fields: &impl Serialize) {
    append_with(text, |text| write_json(text, fields));
}

/// Merges the JSON object that `write` appends into the one at the end of `text`, by replacing `}{` with a comma.
fn append_with(text: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    text.pop();
    let start = text.len();
    write(text);
    text[start] = b',';
}

fn write_json(text: &mut Vec<u8>, value: &impl Serialize) {
    serde_json::to_writer(text, value).expect("responses have text keys and finite numbers");
}

/// Appends the JSON of the goal's spec, from the spec's cache where possible.
fn write_spec(text: &mut Vec<u8>, goal: &Goal) {
    match goal.count {
        // Not cached: the label isn't part of the spec.
        Count::All => write_json(text, &SpecJson::new(&goal.spec, goal.count)),
        Count::Number(_) => text.extend_from_slice(goal.spec.text(|spec| {
            let mut text = Vec::new();
            write_json(&mut text, &SpecJson::new(spec, goal.count));
            text
        })),
    }
}

fn last_task_failure(id: &PathId, failure: &Failure) -> Value {
    json!({
        "appId": id,
        "host": failure.agent.host,
        "message": failure.message,
        "state": failure.state.name(),
        "taskId": failure.task_id(),
        "timestamp": time::format(failure.at.wall),
        "version": failure.config,
        "slaveId": failure.agent.id,
    })
}
