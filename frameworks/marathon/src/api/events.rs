//! The event stream: names, formats and filters of events, and `GET /v2/events`.

use axum::response::Response;
use model::Moment;
use scheduling::time;
use security::access::{Action, Object};
use serde_json::{Value, json};
use serving::clock;
use serving::revocation::{Revocation, break_off};
use serving::{EventHub, WeakEventHub};

use super::Refusal;
use super::json::light_event;
use super::parameters::Parameters;
use super::permissions::may_see_event;
use super::server::{Api, ApiRequest};
use crate::logic::{Change, Notice, PathId};

/// The `plan-format` with which clients get the plans of deployments without groups. By default plans have groups.
const LIGHT: &str = "light";
const FULL: &str = "full";
/// Prefix of events that clients get only if they request them by name: marathon-python fails on events that it doesn't
/// know.
const OPTIONAL_PREFIX: &str = "scheduler_";

/// Publishes a notice if any client is subscribed.
pub(crate) fn publish(events: &EventHub, notice: &Notice) {
    if events.clients() > 0 {
        notice.events().iter().for_each(|(name, event)| send(events, name, event, &paths_in(event)));
    }
}

/// The apps and pods that the event of a notice is about.
fn paths_in(event: &Value) -> Vec<&str> {
    let steps = event["plan"]["steps"].as_array().into_iter().flatten();
    let actions = steps.flat_map(|step| step["actions"].as_array().into_iter().flatten());
    let planned = actions.flat_map(|action| [&action["app"], &action["pod"]]);
    [&event["appId"], &event["runSpecId"]].into_iter().chain(planned).filter_map(Value::as_str).collect()
}

/// Publishes an event that has no [`Notice`], about a path or the scheduler itself.
fn publish_event(events: &EventHub, now: Moment, name: &str, about: Option<&PathId>, mut event: Value) {
    event["eventType"] = name.into();
    event["timestamp"] = time::format(now.wall).into();
    send(events, name, &event, about.map(PathId::as_str).as_slice());
}

/// Sends an event, in both plan formats if it has a light one. Subscribers filter by the event's key, which has its name and
/// format in the first line, and the paths that it is about in the others.
fn send(events: &EventHub, name: &str, event: &Value, paths: &[&str]) {
    let paths = paths.join("\n");
    let Some(light) = light_event(event) else {
        events.send_as(&format!("{name}\n{paths}"), name, &event.to_string());
        return;
    };
    for (format, event) in [(FULL, event), (LIGHT, &light)] {
        events.send_as(&format!("{name} {format}\n{paths}"), name, &event.to_string());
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
            // The grants may change while the stream is open.
            is_wanted(lines.next().unwrap_or_default())
                && may_see_event(&permissions.current_rights(subject.clone()), lines)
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
