//! `GET /overview/stack?name=…&after=TOKEN`: the apps and pods of a stack, as soon as they differ from those of `after`.
//! With `apps=false` it lists only the ids of the unfinished ones.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use api::responses::StackStatus;
use axum::response::Response;
use model::Moment;
use model::overview::STACK_LABEL;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::json::Embed;
use super::server::{ApiRequest, ok};
use crate::logic::{PathId, Spec, View};

/// The response is sent after this time even without a change.
const MAX_WAIT: Duration = Duration::from_secs(1);
/// A long poll sleeps this many times as long as it computed, so that it can't monopolize a busy scheduler's thread.
const REST_FACTOR: u32 = 2;

struct Status {
    body: StackStatus<Value>,
    /// When the watch of an app is over, which no event announces.
    changes_in: Duration,
}

impl ApiRequest {
    /// `GET /overview/stack`, a long poll: responds once the status's token differs from `after`, or after [`MAX_WAIT`].
    pub(super) async fn stack_status(&self) -> Response {
        let name = self.parameters.get("name").unwrap_or_default();
        let after = self.parameters.get("after").unwrap_or_default();
        let with_apps = self.parameters.is_set("apps", true);
        let event_loop = &self.leader.event_loop;
        let began = Instant::now();
        loop {
            let round_began = Instant::now();
            let seen_view = event_loop.view();
            let Status { body, changes_in } =
                status(&self.view(), self.now.after(began.elapsed()), name, with_apps);
            let time_left = MAX_WAIT.saturating_sub(began.elapsed());
            if body.token != after || time_left.is_zero() {
                return ok(&json!(body));
            }
            tokio::time::sleep(round_began.elapsed() * REST_FACTOR).await;
            event_loop
                .view_once(time_left.min(changes_in), |view| !std::ptr::eq(view, seen_view.as_ref()))
                .await;
        }
    }
}

/// The status of the stack `name`. Its `token` is a hash of the content, by which a client detects changes.
fn status(view: &View, now: Moment, name: &str, with_apps: bool) -> Status {
    let is_in_stack = |spec: &Spec| spec.labels.get(STACK_LABEL).is_some_and(|stack| stack == name);
    let changing = view.deployments.values().flat_map(|deployment| deployment.unfinished.keys());
    let stack_apps = changing
        .filter(|id| view.apps.get(*id).is_some_and(|app| app.specs.values().any(|spec| is_in_stack(spec))));
    let unfinished: Vec<&str> = stack_apps.map(PathId::as_str).collect();
    let mut hasher = DefaultHasher::new();
    unfinished.hash(&mut hasher);

    let mut changes_in = MAX_WAIT;
    let mut apps = Vec::new();
    for (id, _, goal) in view.run_specs_below(&PathId::root()).take_while(|_| with_apps) {
        if !is_in_stack(&goal.spec) {
            continue;
        }
        let Some(mut app) = view.as_app_json(now, id, Embed { progress: true, ..Embed::SINGLE }) else {
            continue;
        };
        if let Value::Array(tasks) = &mut app["tasks"] {
            // Drop the entries of idle reservations, which aren't instances.
            tasks.retain(|task| task.get("stagedAt").is_some());
        }

        // The countdown changes constantly, so the token covers only whether it is running.
        let watch_millis = app["progress"]["watchMillis"].take().as_u64().unwrap_or_default();
        (app.to_string(), watch_millis > 0).hash(&mut hasher);
        app["progress"]["watchMillis"] = watch_millis.into();
        if watch_millis > 0 {
            changes_in = changes_in.min(Duration::from_millis(watch_millis));
        }
        apps.push(app);
    }

    let unfinished = unfinished.iter().map(ToString::to_string).collect();
    let body = StackStatus { token: format!("{:x}", hasher.finish()), apps, unfinished };
    Status { body, changes_in }
}
