//! `GET /overview/stack?name=…&after=TOKEN`: the apps and pods of a stack, as soon as they differ from those of `after`.
//! With `apps=false` it lists only the ids of the unfinished ones.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use api::responses::AppProgress;
use axum::response::Response;
use model::Moment;
use model::overview::STACK_LABEL;
use serde_json::json;
use tokio::time::Instant;

use super::json::{Embed, append_fields, list_text};
use super::server::{ApiRequest, ok_text};
use crate::logic::{PathId, Phase, Spec, View};

/// The response is sent after this time even without a change.
const MAX_WAIT: Duration = Duration::from_secs(1);
/// While instances are launched, changes follow each other closely. A response then collects those of this time, so that
/// watching doesn't take the processors from the launches.
const COLLECTING_TIME: Duration = Duration::from_millis(100);
/// A long poll sleeps this many times as long as it computed, so that it can't monopolize a busy scheduler's thread.
const REST_FACTOR: u32 = 2;

struct Status {
    /// A [`StackStatus`](api::responses::StackStatus) as JSON.
    text: Vec<u8>,
    token: String,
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
        if !after.is_empty() && is_launching(&self.view(), name) {
            event_loop.view_once(COLLECTING_TIME, |view| !is_launching(view, name)).await;
        }

        loop {
            let round_began = Instant::now();
            let seen_view = event_loop.view();
            let Status { text, token, changes_in } =
                status(&self.view(), self.now.after(began.elapsed()), name, with_apps);
            let time_left = MAX_WAIT.saturating_sub(began.elapsed());
            if token != after || time_left.is_zero() {
                return ok_text(text);
            }
            tokio::time::sleep(round_began.elapsed() * REST_FACTOR).await;
            event_loop
                .view_once(time_left.min(changes_in), |view| !std::ptr::eq(view, seen_view.as_ref()))
                .await;
        }
    }
}

fn is_in_stack(spec: &Spec, name: &str) -> bool {
    spec.labels.get(STACK_LABEL).is_some_and(|stack| stack == name)
}

/// Whether the stack `name` has an instance that doesn't run yet.
fn is_launching(view: &View, name: &str) -> bool {
    view.instances
        .values()
        .any(|instance| instance.phase == Phase::Launching && is_in_stack(&instance.spec, name))
}

/// The status of the stack `name`. Its `token` is a hash of the content, by which a client detects changes.
fn status(view: &View, now: Moment, name: &str, with_apps: bool) -> Status {
    let changing = view.deployments.values().flat_map(|deployment| deployment.unfinished.keys());
    let stack_apps = changing.filter(|id| {
        view.apps.get(*id).is_some_and(|app| app.specs.values().any(|spec| is_in_stack(spec, name)))
    });
    let unfinished: Vec<&str> = stack_apps.map(PathId::as_str).collect();
    let mut hasher = DefaultHasher::new();
    unfinished.hash(&mut hasher);

    let root = PathId::root();
    let all = view.run_specs_below(&root).take_while(|_| with_apps);
    let apps = Vec::from_iter(all.filter(|(_, _, goal)| is_in_stack(&goal.spec, name)));
    let mut changes_in = MAX_WAIT;
    let mut text = list_text(&apps, |text, &(id, app, goal)| {
        let start = text.len();
        view.write_app(text, now, id, app, goal, Embed { last_task_failure: true, ..Embed::LIST });
        append_fields(text, &BTreeMap::from([("tasks", view.live_tasks_json(now, id))]));
        text[start..].hash(&mut hasher);

        // The countdown changes constantly, so the token covers only whether it is running.
        let progress = view.progress(now, id).unwrap_or_default();
        AppProgress { watch_millis: progress.watch_millis.min(1), ..progress.clone() }.hash(&mut hasher);
        if progress.watch_millis > 0 {
            changes_in = changes_in.min(Duration::from_millis(progress.watch_millis));
        }
        append_fields(text, &BTreeMap::from([("progress", progress)]));
    });

    let token = format!("{:x}", hasher.finish());
    append_fields(&mut text, &json!({"token": token, "unfinished": unfinished}));
    Status { text, token, changes_in }
}
