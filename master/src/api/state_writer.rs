//! Writes GET_STATE, GET_TASKS and the first event of a subscription. Tasks are most of them, and are written from their
//! rows without a copy.

use wire::MessageWriter;
use wire::v1;
use wire::v1::master::{event, response};

use super::index::Index;
use super::messages;
use crate::logic::Task;
use crate::view::View;

/// Writes the fields of the response to GET_STATE.
pub fn get_state(out: &mut MessageWriter<'_>, view: &View) {
    out.enum_value((1, "type"), response::Type::GetState);
    out.nested((9, "get_state"), |out| state(out, view));
}

/// Writes the fields of the response to GET_TASKS.
pub fn get_tasks(out: &mut MessageWriter<'_>, view: &View) {
    out.enum_value((1, "type"), response::Type::GetTasks);
    out.nested((13, "get_tasks"), |out| tasks(out, view));
}

/// Writes the fields of the event SUBSCRIBED.
pub fn subscribed(out: &mut MessageWriter<'_>, view: &View, heartbeat_seconds: f64) {
    out.enum_value((1, "type"), event::Type::Subscribed);
    out.nested((2, "subscribed"), |out| {
        out.nested((1, "get_state"), |out| state(out, view));
        out.double((2, "heartbeat_interval_seconds"), heartbeat_seconds);
    });
}

/// Writes SUBSCRIBED for a subscriber that asks for endpoints. It gets no executors and completed tasks.
pub fn subscribed_to_endpoints(out: &mut MessageWriter<'_>, view: &View, heartbeat_seconds: f64) {
    let row = |out: &mut MessageWriter<'_>, task: &Task| {
        let endpoint = task.endpoint(&view.agents, &view.unreachable);
        let standing =
            view.frameworks.get(&task.framework).and_then(|row| view.claims.standing_of(row, task));
        let labels = messages::labels_with_endpoint(task, endpoint, standing.as_ref());
        labelled_task(out, task, Some(&labels));
    };
    out.enum_value((1, "type"), event::Type::Subscribed);
    out.nested((2, "subscribed"), |out| {
        out.nested((1, "get_state"), |out| {
            out.nested((1, "get_tasks"), |out| {
                out.list((2, "tasks"), view.tasks.values(), |out, task| row(out, task));
                out.list((5, "unreachable_tasks"), view.unreachable_tasks.values(), |out, task| {
                    row(out, task);
                });
            });
            out.message((3, "get_frameworks"), Some(&frameworks(view)));
            out.message((4, "get_agents"), Some(&agents(view)));
        });
        out.double((2, "heartbeat_interval_seconds"), heartbeat_seconds);
    });
}

/// Writes the fields of `GetState`. Each pair is a field's protobuf number and its JSON name.
fn state(out: &mut MessageWriter<'_>, view: &View) {
    out.nested((1, "get_tasks"), |out| tasks(out, view));
    out.message((2, "get_executors"), Some(&executors(view)));
    out.message((3, "get_frameworks"), Some(&frameworks(view)));
    out.message((4, "get_agents"), Some(&agents(view)));
}

pub fn agents(view: &View) -> response::GetAgents {
    response::GetAgents {
        agents: view.agents.values().map(|agent| messages::agent(agent)).collect(),
        recovered_agents: view.recovered.values().map(|info| (**info).clone()).collect(),
    }
}

pub fn frameworks(view: &View) -> response::GetFrameworks {
    let index = Index::of(view);
    let message = |framework| messages::framework(framework, view, &index);
    response::GetFrameworks {
        frameworks: view.frameworks.values().map(|framework| message(framework)).collect(),
        completed_frameworks: view.completed_frameworks.iter().map(|framework| message(framework)).collect(),
        recovered_frameworks: Vec::new(),
    }
}

pub fn executors(view: &View) -> response::GetExecutors {
    let executors = view.executors.iter().map(|(key, executor)| messages::executor(key, executor));
    response::GetExecutors { executors: executors.collect(), ..Default::default() }
}

/// Mesos: the three lists are in the JSON even if they are empty.
fn tasks(out: &mut MessageWriter<'_>, view: &View) {
    out.list((2, "tasks"), view.tasks.values(), |out, row| task(out, row));
    out.list((5, "unreachable_tasks"), view.unreachable_tasks.values(), |out, row| task(out, row));
    out.list((3, "completed_tasks"), view.completed_tasks(), |out, row| task(out, row));
}

pub(super) fn task(out: &mut MessageWriter<'_>, task: &Task) {
    labelled_task(out, task, task.info.labels.as_ref());
}

/// Writes a `v1::Task` with `labels` instead of the task's own. Each pair is a field's protobuf number and its JSON name.
fn labelled_task(out: &mut MessageWriter<'_>, task: &Task, labels: Option<&v1::Labels>) {
    // All fields are named, so that a new one in the schema fails the build. Fields bound to `_` are written from
    // the task's row or from `labels` instead.
    let v1::Task {
        name,
        task_id: _,
        framework_id: _,
        executor_id,
        agent_id: _,
        state: _,
        resources: _,
        statuses: _,
        status_update_state: _,
        status_update_uuid: _,
        labels: _,
        discovery,
        container,
        health_check,
        kill_policy,
        user,
        limits,
    } = &*task.info;

    out.text((1, "name"), name);
    out.id((2, "task_id"), task.id.as_str());
    out.id((3, "framework_id"), task.framework.as_str());
    out.message((4, "executor_id"), executor_id.as_ref());
    out.id((5, "agent_id"), task.agent.as_str());
    out.enum_value((6, "state"), v1::TaskState::from(task.latest_state));
    out.messages((7, "resources"), &task.resources.to_wire());
    out.messages((8, "statuses"), task.statuses.iter().map(|status| &**status));
    if !task.statuses.is_empty() {
        out.enum_value((9, "status_update_state"), v1::TaskState::from(task.sent_state));
    }
    if let Some(uuid) = &task.unacknowledged {
        out.bytes((10, "status_update_uuid"), &uuid.clone().into());
    }

    out.message((11, "labels"), labels);
    out.message((12, "discovery"), discovery.as_ref());
    out.message((13, "container"), container.as_ref());
    out.message((15, "health_check"), health_check.as_ref());
    out.message((16, "kill_policy"), kill_policy.as_ref());
    if let Some(user) = user {
        out.text((14, "user"), user);
    }
    out.map((17, "limits"), limits);
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::{Role, TaskState};
    use serde_json::json;
    use wire::media::{self, ContentType};
    use wire::v1::master::{Event, Response};

    use super::*;

    /// A task with every field, whose label has this length.
    fn row(label: usize) -> Task {
        let info = json!({
            "name": "a \"name\"", "task_id": {"value": ""}, "framework_id": {"value": ""}, "agent_id": {"value": ""},
            "state": "TASK_STAGING", "executor_id": {"value": "e"}, "user": "anna",
            "labels": {"labels": [{"key": "k", "value": "x".repeat(label)}]},
            "discovery": {"visibility": "CLUSTER"}, "container": {"type": "MESOS"},
            "health_check": {"type": "TCP"}, "kill_policy": {"grace_period": {"nanoseconds": 5}},
            "limits": {"cpus": {"value": 2.5}, "m\"em": {"value": 0}},
        });
        let status =
            v1::TaskStatus { timestamp: Some(1.5), message: Some("é".into()), ..Default::default() };
        Task {
            id: format!("task-{label}").as_str().into(),
            framework: "f".into(),
            agent: "a".into(),
            launch: None,
            info: Arc::new(wire::json::from_slice(info.to_string().as_bytes()).unwrap()),
            resources: model::resources::parse("cpus(web):0.1;ports:[1-2]", &Role::star()).unwrap(),
            latest_state: TaskState::Finished,
            sent_state: TaskState::Running,
            unacknowledged: Some(vec![7; 16]),
            statuses: vec![status.into()],
            unreachable_since: None,
            kill: None,
            is_reported: false,
            is_end_acknowledged: false,
            is_end_logged: false,
            is_withheld: false,
            is_readiness_assumed: false,
        }
    }

    fn assert_same<M: wire::V1Message + PartialEq + std::fmt::Debug>(
        expected: &M,
        fields: impl Fn(&mut MessageWriter<'_>),
    ) {
        let [json, protobuf] = [ContentType::Json, ContentType::Protobuf].map(|media| {
            let mut out = Vec::new();
            MessageWriter::write(media, &mut out, &fields);
            out
        });
        assert_eq!(String::from_utf8(json).unwrap(), wire::json::to_string(expected));
        assert_eq!(&media::decode_body::<M>(ContentType::Protobuf, &protobuf).unwrap(), expected);
        assert_eq!(protobuf.len(), wire::proto::encode(expected).len());
    }

    #[test]
    fn rows_serialize_like_their_protobuf_messages() {
        let bare = Task { statuses: Vec::new(), unacknowledged: None, info: Arc::default(), ..row(1) };
        // The lengths of these take one to four bytes.
        let rows = [bare, row(10), row(20_000), row(3_000_000)];
        let mut view = View::default();
        for row in &rows {
            view.tasks.insert(row.key(), row.clone());
        }
        view.unreachable_tasks.insert(crate::logic::TaskKey::new(&"f".into(), "lost"), row(2));
        let listed = response::GetTasks {
            tasks: rows.iter().map(messages::task).collect(),
            unreachable_tasks: vec![messages::task(&row(2))],
            ..Default::default()
        };
        let whole = response::GetState {
            get_tasks: Some(listed.clone()),
            get_executors: Some(Default::default()),
            get_frameworks: Some(Default::default()),
            get_agents: Some(Default::default()),
        };
        let of = |kind: response::Type| Response { r#type: Some(kind.into()), ..Default::default() };
        let expected = Response { get_tasks: Some(listed), ..of(response::Type::GetTasks) };
        assert_same(&expected, |out| get_tasks(out, &view));
        let expected = Response { get_state: Some(whole.clone()), ..of(response::Type::GetState) };
        assert_same(&expected, |out| get_state(out, &view));
        let first = event::Subscribed { get_state: Some(whole), heartbeat_interval_seconds: Some(15.0) };
        let kind = Some(event::Type::Subscribed.into());
        let expected = Event { r#type: kind, subscribed: Some(first), ..Default::default() };
        assert_same(&expected, |out| subscribed(out, &view, 15.0));
    }
}
