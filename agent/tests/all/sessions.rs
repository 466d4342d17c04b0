//! Commands in running containers, over the operator API: permissions, input, output and errors.

use std::io::{Read as _, Write as _};
use std::net::SocketAddr;

use agent::Running;
use runtime::Exit;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use wire::media::{self, ContentType};
use wire::recordio::{self, Decoder};
use wire::v1::agent::ProcessIo;
use wire::v1::agent::process_io::data;

use crate::common::{Answer, call_with, framework, post, task};
use crate::fake::TestAgent;

const JSON: &str = "application/json";

/// Starts a task, and returns the id of its container.
async fn running(set: &mut TestAgent) -> (Running, String) {
    let agent = set.agent_with(&[("http_heartbeat_interval", "1secs")]).await;
    set.master.register().await;
    set.master.run(&framework("F", true), task("t", "sleep 9")).await;
    let container = set.fake.start(0).await;
    set.master.status().await;
    set.master.status().await;
    (agent, container.as_str().to_owned())
}

async fn call(at: SocketAddr, call: Value) -> Answer {
    post(at, "/api/v1", JSON, call.to_string().as_bytes()).await
}

fn nested(container: &str) -> Value {
    json!({"value": "shell", "parent": {"value": container}})
}

fn launch(container: &str) -> Value {
    json!({
        "type": "LAUNCH_NESTED_CONTAINER_SESSION",
        "launch_nested_container_session": {
            "container_id": nested(container),
            "command": {"shell": false, "value": "cat", "arguments": ["cat", "-u"]},
        },
    })
}

/// The received output, one string for each stream.
fn texts(body: &[u8]) -> [String; 2] {
    let (mut records, mut texts) = (Decoder::new(1 << 20), [String::new(), String::new()]);
    records.push(body);
    while let Some(record) = records.next().unwrap() {
        let message: ProcessIo = media::decode_body(ContentType::Json, &record).unwrap();
        let Some(part) = message.data else { continue };
        let at = usize::from(part.r#type() == data::Type::Stderr);
        texts[at].push_str(std::str::from_utf8(part.data()).unwrap());
    }
    texts
}

/// Sends a RecordIO request with these JSON messages.
async fn attach_input(at: SocketAddr, container: Value, messages: &[Value]) -> Answer {
    let call = |input: Value| json!({"type": "ATTACH_CONTAINER_INPUT", "attach_container_input": input});
    let first = call(json!({"type": "CONTAINER_ID", "container_id": container}));
    let rest = messages.iter().map(|message| call(json!({"type": "PROCESS_IO", "process_io": message})));
    let records = [first].into_iter().chain(rest);
    let body: Vec<u8> = records.flat_map(|record| recordio::encode(record.to_string().as_bytes())).collect();
    call_with(at, "application/recordio", &format!("Message-Content-Type: {JSON}\r\n"), &body).await
}

/// http.md section 4: the whole life of a container for a session.
#[tokio::test]
async fn session_supports_output_input_and_wait() {
    let mut set = TestAgent::new().await;
    let (agent, container) = running(&mut set).await;
    let at = agent.address();
    let session = tokio::spawn(call(at, launch(&container)));
    let mut command = set.fake.joined().await;
    assert_eq!(command.request.argv, ["cat", "-u"]);
    // It exists, and a second one with the same name is not created: 202.
    let all = json!({"type": "GET_CONTAINERS", "get_containers": {"show_nested": true}});
    crate::common::eventually("the nested container is shown", async || {
        let shown = call(at, all.clone()).await.json();
        let shown = shown["get_containers"]["containers"].as_array().unwrap();
        shown.iter().any(|entry| entry["container_status"]["container_id"] == nested(&container))
    })
    .await;
    assert_eq!(call(at, launch(&container)).await.status, 202);
    let remove = json!({
        "type": "REMOVE_NESTED_CONTAINER",
        "remove_nested_container": {"container_id": nested(&container)},
    });
    assert_eq!(call(at, remove.clone()).await.status, 500, "it runs");

    let typed = json!({"type": "DATA", "data": {"type": "STDIN", "data": "aGk="}});
    let end = json!({"type": "DATA", "data": {"type": "STDIN", "data": ""}});
    let size = json!({"type": "CONTROL", "control": {
        "type": "TTY_INFO", "tty_info": {"window_size": {"rows": 1, "columns": 2}},
    }});
    let answer = attach_input(at, nested(&container), std::slice::from_ref(&size)).await;
    assert_eq!(answer.status, 400, "it has no terminal");
    assert!(answer.text().contains("Unable to set the window size"), "{}", answer.text());
    let answer = attach_input(at, nested(&container), &[typed.clone(), end]).await;
    assert_eq!(answer.status, 200, "{}", answer.text());
    let mut received = String::new();
    command.stdin.read_to_string(&mut received).unwrap();
    assert_eq!(received, "hi");
    assert_eq!(attach_input(at, nested(&container), &[typed]).await.status, 500, "its input has ended");

    let kill = json!({
        "type": "KILL_NESTED_CONTAINER",
        "kill_nested_container": {"container_id": nested(&container), "signal": 2},
    });
    assert_eq!(call(at, kill).await.status, 200);
    assert_eq!(command.signals.recv().await, Some(2));
    let wait = json!({
        "type": "WAIT_NESTED_CONTAINER",
        "wait_nested_container": {"container_id": nested(&container)},
    });
    let waiting = tokio::spawn(call(at, wait.clone()));
    command.stdout.write_all(b"said").unwrap();
    command.stderr.write_all(b"complained").unwrap();
    command.end.send(Exit::Code(3)).unwrap();
    let answer = session.await.unwrap();
    assert_eq!(answer.status, 200, "{}", answer.text());
    assert!(answer.head.contains("content-type: application/json"), "{}", answer.head);
    assert_eq!(texts(&answer.body), ["said", "complained"]);
    for answer in [waiting.await.unwrap(), call(at, wait.clone()).await] {
        assert_eq!(answer.json()["wait_nested_container"]["exit_status"], 3 << 8, "{}", answer.text());
    }
    assert_eq!(call(at, remove.clone()).await.status, 200);
    assert_eq!(call(at, remove).await.status, 200, "also when it is gone");
    assert_eq!(call(at, wait).await.status, 404);
    assert_eq!(attach_input(at, nested(&container), &[]).await.status, 500, "Mesos' CLI crashes on a 404");
    agent.stop().await.unwrap();
}

/// Sends a request with a streaming response, and waits for the beginning of the response.
async fn open(at: SocketAddr, path: &str, call: &Value) -> TcpStream {
    let body = call.to_string();
    let head = format!(
        "POST {path} HTTP/1.1\r\nHost: a\r\nConnection: close\r\nContent-Type: {JSON}\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    let mut client = TcpStream::connect(at).await.unwrap();
    client.write_all(head.as_bytes()).await.unwrap();
    client.write_all(body.as_bytes()).await.unwrap();
    client.readable().await.unwrap();
    client
}

#[tokio::test]
async fn session_command_is_killed_when_its_client_disconnects() {
    let mut set = TestAgent::new().await;
    let (agent, container) = running(&mut set).await;
    let client = open(agent.address(), "/api/v1", &launch(&container)).await;
    let mut command = set.fake.joined().await;
    drop(client);
    assert_eq!(command.signals.recv().await, Some(9));
    agent.stop().await.unwrap();
}

#[tokio::test]
async fn the_output_of_a_task_is_followed_to_its_end() {
    let mut set = TestAgent::new().await;
    let (agent, container) = running(&mut set).await;
    let (launch, _) = set.fake.launched(0).await;
    let sandbox = set.paths().sandbox(&launch.run);
    std::fs::create_dir_all(&sandbox).unwrap();
    std::fs::write(sandbox.join("stdout"), "old new").unwrap();
    let attach = json!({
        "type": "ATTACH_CONTAINER_OUTPUT",
        "attach_container_output": {"container_id": {"value": container}},
    });
    let mut client = open(agent.address(), "/api/v1?stdout=4", &attach).await;
    let mut response = Vec::new();
    // The agent sends heartbeats.
    while !String::from_utf8_lossy(&response).contains("HEARTBEAT") {
        assert!(client.read_buf(&mut response).await.unwrap() > 0, "it ended early");
    }
    set.fake.exit(0, 0).await;
    client.read_to_end(&mut response).await.unwrap();
    let response = String::from_utf8(response).unwrap();
    // Base64.
    assert!(response.contains("STDOUT") && response.contains("bmV3"), "{response}");
    assert!(response.to_lowercase().contains("tepui-output-offsets: 4 0\r\n"), "{response}");
    agent.stop().await.unwrap();
}

/// Errors, each with the code that Mesos returns.
#[tokio::test]
async fn invalid_session_calls_are_rejected() {
    let mut set = TestAgent::new().await;
    let (agent, container) = running(&mut set).await;
    let at = agent.address();
    let with = |change: &dyn Fn(&mut Value)| {
        let mut call = launch(&container);
        change(&mut call["launch_nested_container_session"]);
        call
    };
    let unknown = json!({"value": "x", "parent": {"value": "none"}});
    for (call_of, status, word) in [
        (json!({"type": "LAUNCH_NESTED_CONTAINER_SESSION"}), 400, "launch_nested_container_session"),
        (with(&|launch| launch["container_id"] = json!({"value": "x"})), 400, "container_id.parent"),
        (with(&|launch| launch["container_id"]["value"] = json!("a.b")), 400, "container_id"),
        (
            with(&|launch| launch["container_id"] = unknown.clone()),
            400,
            "Parent container none does not exist",
        ),
        (with(&|launch| launch["command"] = json!({})), 400, "command is empty"),
        (
            with(&|launch| launch["container"] = json!({"type": "DOCKER", "docker": {"image": "x"}})),
            400,
            "ContainerInfo is not supported",
        ),
        (
            json!({"type": "ATTACH_CONTAINER_OUTPUT", "attach_container_output": {"container_id": unknown}}),
            404,
            "none.x",
        ),
        (json!({"type": "WAIT_CONTAINER", "wait_container": {"container_id": {"value": "x"}}}), 404, "x"),
        (
            json!({"type": "WAIT_NESTED_CONTAINER", "wait_nested_container": {"container_id": {"value": "x"}}}),
            400,
            "container_id.parent",
        ),
        (
            json!({"type": "KILL_NESTED_CONTAINER", "kill_nested_container": {"container_id": unknown}}),
            404,
            "already killed",
        ),
        (
            json!({"type": "REMOVE_CONTAINER", "remove_container": {"container_id": {"value": container}}}),
            500,
            "not terminated",
        ),
    ] {
        let answer = call(at, call_of.clone()).await;
        assert_eq!(answer.status, status, "{call_of}: {}", answer.text());
        assert!(answer.text().contains(word), "{call_of}: {}", answer.text());
    }
    let answer = attach_input(at, unknown, &[]).await;
    assert_eq!(answer.status, 404, "{}", answer.text());
    let answer = attach_input(at, json!({"value": container}), &[]).await;
    assert_eq!((answer.status, answer.text().as_str()), (400, "It reads nothing"));
    agent.stop().await.unwrap();
}
