//! `/api/v1/executor`: the streams of custom executors, and their calls.

use std::net::SocketAddr;

use integration::client::{Next, Request, Stream};
use serde_json::{Value, json};
use wire::link::from_agent::Body as FromAgent;
use wire::link::{self, from_master::Body as FromMaster};
use wire::v1;

use crate::common::{framework, task, wait_timeout};
use crate::fake::TestAgent;

const PATH: &str = "/api/v1/executor";

fn call(kind: &str, mut fields: Value) -> Value {
    fields["type"] = json!(kind);
    fields["framework_id"] = json!({"value": "F"});
    fields["executor_id"] = json!({"value": "x"});
    fields
}

fn message() -> Value {
    call("MESSAGE", json!({"message": {"data": "aGk="}}))
}

/// Sends a call, and returns status and text of the response.
fn send(at: SocketAddr, call: &Value) -> (u16, String) {
    let reply = Request::post(PATH, call).send(at).unwrap();
    (reply.status, reply.text())
}

fn subscribe(at: SocketAddr) -> Stream {
    let (reply, stream) =
        Request::post(PATH, &call("SUBSCRIBE", json!({"subscribe": {}}))).stream(at).unwrap();
    assert_eq!(reply.header("content-type"), Some("application/json"), "{reply:?}");
    stream.unwrap()
}

#[track_caller]
fn next(stream: &Stream, kind: &str) -> Value {
    match stream.next(wait_timeout()) {
        Next::Record(event) if event["type"] == kind => event,
        other => panic!("{kind} expected: {other:?}"),
    }
}

/// Launches a task `t` in an executor `x`.
fn launch() -> FromMaster {
    let command = task("x", "run").command;
    let executor = v1::ExecutorInfo {
        executor_id: v1::ExecutorId { value: "x".to_owned() },
        framework_id: Some(v1::FrameworkId { value: "F".to_owned() }),
        command,
        ..Default::default()
    };
    let task = v1::TaskInfo { command: None, executor: Some(executor.clone()), ..task("t", "") };
    FromMaster::RunTasks(Box::new(link::RunTasks {
        framework: Some(framework("F", true)),
        executor: Some(executor),
        new_executor: true,
        tasks: vec![task],
        launch_ids: vec!["launch-1".to_owned()],
        group: false,
    }))
}

/// The client blocks its thread, so the agent has others.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_executor_talks_with_its_agent() {
    let mut set = TestAgent::new().await;
    let agent = set.agent().await;
    let at = agent.address();
    set.master.register().await;
    assert_eq!(send(at, &message()), (400, "Framework cannot be found".to_owned()));
    assert_eq!(send(at, &call("HEARTBEAT", json!({}))).0, 202, "for any executor");
    set.master.send(launch()).await;
    set.fake.start(0).await;
    assert_eq!(send(at, &message()), (403, "Executor is not subscribed".to_owned()));

    let first = subscribe(at);
    assert_eq!(next(&first, "SUBSCRIBED")["subscribed"]["executor_info"]["executor_id"]["value"], "x");
    assert_eq!(next(&first, "LAUNCH")["launch"]["task"]["task_id"]["value"], "t");
    assert_eq!(send(at, &message()).0, 202);
    assert!(
        matches!(set.master.receive().await, FromAgent::ExecutorMessage(message) if message.data == "hi")
    );
    let status = json!({
        "task_id": {"value": "t"}, "state": "TASK_RUNNING", "source": "SOURCE_EXECUTOR",
        "uuid": "Cjb1vly7TSCxlogBZekvAg==",
    });
    assert_eq!(send(at, &call("UPDATE", json!({"update": {"status": status}}))).0, 202);
    assert_eq!(next(&first, "ACKNOWLEDGED")["acknowledged"]["uuid"], status["uuid"]);
    assert_eq!(set.master.status().await.state(), v1::TaskState::TaskRunning);

    // A second stream takes the place of the first. After both are gone, the executor may still call.
    let second = subscribe(at);
    next(&second, "SUBSCRIBED");
    assert_eq!(first.next(wait_timeout()), Next::End);
    drop(second);
    assert_eq!(send(at, &message()).0, 202);
    agent.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restricted_executor_cannot_choose_the_address_of_its_task() {
    for is_restricted in [false, true] {
        let mut set = TestAgent::new().await;
        let agent = set.agent().await;
        set.master.register().await;
        let path = if is_restricted { "/" } else { "/shop" };
        let grants = json!({"version": 1, "grants": [{"who": "everyone", "role": "admin", "path": "/"}], "policies": {path: {}}});
        let grants = link::Grants { json: grants.to_string().into(), acls: String::new() };
        set.master.send(FromMaster::Grants(grants)).await;
        set.master.send(launch()).await;
        set.fake.start(0).await;
        let stream = subscribe(agent.address());
        next(&stream, "SUBSCRIBED");
        next(&stream, "LAUNCH");
        let status = json!({
            "task_id": {"value": "t"}, "state": "TASK_RUNNING", "source": "SOURCE_EXECUTOR",
            "uuid": "Cjb1vly7TSCxlogBZekvAg==",
            "container_status": {"network_infos": [{"ip_addresses": [{"ip_address": "192.0.2.7"}]}]},
        });
        assert_eq!(send(agent.address(), &call("UPDATE", json!({"update": {"status": status}}))).0, 202);
        let networks = set.master.status().await.container_status.unwrap().network_infos;
        assert_eq!(networks[0].ip_addresses[0].ip_address() != "192.0.2.7", is_restricted);
        drop(stream);
        agent.stop().await.unwrap();
    }
}
