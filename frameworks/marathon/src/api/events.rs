//! The event stream: names, formats and filters of events, and `GET /v2/events`.

use axum::response::Response;
use model::Moment;
use model::masking::MASK;
use scheduling::time;
use security::access::{Action, Object};
use serde_json::{Value, json};
use serving::clock;
use serving::revocation::{Revocation, break_off};
use serving::{EventHub, WeakEventHub};

use super::Refusal;
use super::json::light_event;
use super::parameters::Parameters;
use super::permissions::{may_edit_all, may_see_event};
use super::server::{Api, ApiRequest};
use crate::logic::{Change, Goal, Notice, PathId, View};

/// The `plan-format` with which clients get the plans of deployments without groups. By default plans have groups.
const LIGHT: &str = "light";
const FULL: &str = "full";
/// The audiences of an event that is sent both with and without masks.
const EDITORS: &str = "editors";
const VIEWERS: &str = "viewers";
/// Prefix of events that clients get only if they request them by name: marathon-python fails on events that it doesn't
/// know.
const OPTIONAL_PREFIX: &str = "scheduler_";

/// Publishes a notice if any client is subscribed.
pub(crate) fn publish(events: &EventHub, notice: &Notice) {
    if events.clients() > 0 {
        for (name, event) in notice.events() {
            let paths = paths_in(&event);
            match with_masked_check(&event) {
                Some(masked) => {
                    send(events, name, &event, EDITORS, &paths);
                    send(events, name, &masked, VIEWERS, &paths);
                }
                None => send(events, name, &event, "", &paths),
            }
        }
    }
}

/// An event about a health check, without its command or a path with a query, which may have a password. `None` for other events.
fn with_masked_check(event: &Value) -> Option<Value> {
    event.get("healthCheck")?;
    let mut masked = event.clone();
    if let Some(command) = masked.pointer_mut("/healthCheck/command") {
        *command = json!({"value": MASK});
    }
    if let Some(path) = masked.pointer_mut("/healthCheck/path")
        && path.as_str().is_some_and(|path| path.contains('?'))
    {
        *path = MASK.into();
    }
    Some(masked)
}

/// The apps and pods that the event of a notice is about.
fn paths_in(event: &Value) -> Vec<&str> {
    let steps = event["plan"]["steps"].as_array().into_iter().flatten();
    let actions = steps.flat_map(|step| step["actions"].as_array().into_iter().flatten());
    let planned = actions.flat_map(|action| [&action["app"], &action["pod"]]);
    [&event["appId"], &event["runSpecId"]].into_iter().chain(planned).filter_map(Value::as_str).collect()
}

/// Publishes an event that has no [`Notice`], about a path or the scheduler itself.
fn publish_event(events: &EventHub, now: Moment, name: &str, about: Option<&PathId>, event: Value) {
    send(events, name, &stamped(event, name, now), "", about.map(PathId::as_str).as_slice());
}

fn stamped(mut event: Value, name: &str, now: Moment) -> Value {
    event["eventType"] = name.into();
    event["timestamp"] = time::format(now.wall).into();
    event
}

/// Sends an event, in both plan formats if it has a light one. Subscribers filter by the event's key, which has its name and
/// format in the first line, its audience in the second (empty for all), and the paths that it is about in the others.
fn send(events: &EventHub, name: &str, event: &Value, audience: &str, paths: &[&str]) {
    let scope = format!("{audience}\n{}", paths.join("\n"));
    let Some(light) = light_event(event) else {
        events.send_as(&format!("{name}\n{scope}"), name, &event.to_string());
        return;
    };
    for (format, event) in [(FULL, event), (LIGHT, &light)] {
        events.send_as(&format!("{name} {format}\n{scope}"), name, &event.to_string());
    }
}

/// The events that a client requests: by `event_type`, which may be given several times, and `plan-format`.
fn filter(parameters: &Parameters) -> impl Fn(&str) -> bool + Send + use<> {
    let types: Vec<String> = parameters.all("event_type").map(str::to_owned).collect();
    let plan_format = if parameters.all("plan-format").any(|format| format == LIGHT) { LIGHT } else { FULL };
    move |key| {
        // The key is `NAME FORMAT`, or just `NAME` for an event that is the same in both formats.
        let (name, format) = key.split_once(' ').unwrap_or((key, plan_format));
        let is_sent_by_default = types.is_empty() && !name.starts_with(OPTIONAL_PREFIX);
        let is_requested = || types.iter().any(|event_type| event_type == name);
        format == plan_format && (is_sent_by_default || is_requested())
    }
}

/// A subscribed client. When it is dropped, an event informs the other clients.
struct Subscriber {
    events: WeakEventHub,
    address: String,
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        // The event hub is dropped when this process loses leadership, and all streams end.
        if let Some(events) = self.events.upgrade() {
            let event = json!({"remoteAddress": self.address});
            publish_event(&events, clock::now(), "event_stream_detached", None, event);
        }
    }
}

impl Api {
    /// `GET /v2/events`
    pub(super) fn events(&self, request: &ApiRequest) -> Response {
        let events = &request.leader.events;
        let address = request.client.peer().ip().to_string();
        let attached = json!({"remoteAddress": address});
        let is_wanted = filter(&request.parameters);
        let subscriber = Subscriber { events: events.downgrade(), address };
        let (permissions, subject) = (self.context.permissions.clone(), request.rights.subject().clone());
        let response = events.subscribe_to(&request.client, move |key| {
            // Moves the subscriber into the closure, so that it is dropped at the end of the stream.
            let _ = &subscriber;
            let mut lines = key.lines();
            if !is_wanted(lines.next().unwrap_or_default()) {
                return false;
            }

            // The grants may change while the stream is open.
            let rights = permissions.current_rights(subject.clone());
            let audience = lines.next().unwrap_or_default();
            let is_addressed =
                audience.is_empty() || (audience == EDITORS) == may_edit_all(&rights, lines.clone());
            is_addressed && may_see_event(&rights, lines)
        });
        publish_event(events, request.now, "event_stream_attached", None, attached);
        let permissions = self.context.permissions.clone();
        let subject = request.rights.subject().clone();
        // The stream is closed when the client loses the permission to view the cluster.
        let has_role =
            move || permissions.current_rights(subject.clone()).may(Action::ViewCluster, &Object::cluster());
        break_off(response.map(serving::body::Body::new), Revocation::new(has_role).revoked())
            .map(axum::body::Body::new)
    }
}

impl ApiRequest {
    /// Publishes an event about an API request for an app, pod or group.
    pub(super) fn publish(&self, name: &str, about: &PathId, event: Value) {
        publish_event(&self.leader.events, self.now, name, Some(about), event);
    }

    /// Publishes `api_post_event` with the new definition of an app.
    pub(super) fn publish_definition(&self, view: &View, id: &PathId, goal: &Goal) {
        const NAME: &str = "api_post_event";
        let client = self.client.peer().ip().to_string();
        let masked = Goal { spec: goal.spec.masked().clone(), ..goal.clone() };
        for (audience, goal) in [(EDITORS, goal), (VIEWERS, &masked)] {
            let app = view.goal_json(id, goal);
            let event = json!({"clientIp": client, "uri": self.uri.path(), "appDefinition": app});
            send(&self.leader.events, NAME, &stamped(event, NAME, self.now), audience, &[id.as_str()]);
        }
    }

    pub(super) fn publish_group_failure(&self, group: &PathId, refusal: &Refusal) {
        let (version, reason) = (time::format(self.now.wall), &refusal.body["message"]);
        self.publish(
            "group_change_failed",
            group,
            json!({"groupId": group, "version": version, "reason": reason}),
        );
    }
}

/// The changed group, or the group of the first changed app.
pub(super) fn group_of(change: &Change) -> PathId {
    let app_group = || change.apps.keys().next()?.parent();
    change.whole_group.clone().or_else(app_group).unwrap_or_else(PathId::root)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn viewers_get_health_checks_without_their_commands() {
        let event = |command: Value| json!({"appId": "/db", "healthCheck": {"command": command, "port": 1}});
        let masked = with_masked_check(&event(json!({"value": "ping", "arguments": ["-phunter2"]})));
        assert_eq!(masked, Some(event(json!({"value": MASK}))));
        assert_eq!(with_masked_check(&json!({"appId": "/db"})), None);
    }

    #[test]
    fn clients_select_event_types_and_format() {
        let wants = |query: &str, key: &str| filter(&Parameters::parse(query))(key);
        for (query, wanted, others) in [
            ("", ["deployment_info full", "api_post_event"], ["deployment_info light", "x light"]),
            (
                "plan-format=light",
                ["deployment_info light", "api_post_event"],
                ["deployment_info full", "x full"],
            ),
            ("event_type=a&event_type=b", ["a", "b full"], ["c", "b light"]),
            ("event_type=a&plan-format=other", ["a full", "a"], ["a light", "ab"]),
        ] {
            assert!(wanted.iter().all(|key| wants(query, key)), "{query}");
            assert!(!others.iter().any(|key| wants(query, key)), "{query}");
        }
        let rare = "scheduler_disconnected_event";
        assert!(!wants("", rare) && wants(&format!("event_type={rare}"), rare));
        assert_eq!(light_event(&json!({"id": "a"})), None);
    }
}
