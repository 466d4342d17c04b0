//! Containers that API calls launch: their answers, what is shown of them, and their files.

use std::fs;
use std::net::SocketAddr;

use agent::logic::{ContainerExit, Event, ExitStatus, LaunchFailure, LaunchFailureKind, RunId, Shortage};
use serde_json::{Value, json};

use crate::common::{Answer, eventually, framework, get, post, task};
use crate::fake::TestAgent;

async fn call(at: SocketAddr, kind: &'static str, content: Value) -> Answer {
    let call = json!({"type": kind, (kind.to_lowercase()): content});
    post(at, "/api/v1", "application/json", call.to_string().as_bytes()).await
}

#[tokio::test]
async fn a_standalone_container_is_launched_shown_and_removed() {
    let set = TestAgent::new().await;
    let agent = set.agent().await;
    let at = agent.address();
    *set.fake.statistics.lock().unwrap() =
        Some(runtime::Statistics { memory_current_bytes: Some(7), ..Default::default() });
    let id = json!({"container_id": {"value": "alone"}});
    let launch = json!({
        "container_id": {"value": "alone"},
        "command": {"value": "sleep 9"},
        "resources": [{"name": "mem", "type": "SCALAR", "scalar": {"value": 64}}],
    });
    let launching = tokio::spawn(call(at, "LAUNCH_CONTAINER", launch.clone()));
    let container = set.fake.start(0).await;
    let answer = launching.await.unwrap();
    assert_eq!((answer.status, answer.text().as_str(), container.as_str()), (200, "", "alone"));
    assert_eq!(call(at, "LAUNCH_CONTAINER", launch).await.status, 202);

    let shown =
        async |wanted: Value| call(at, "GET_CONTAINERS", wanted).await.json()["get_containers"].clone();
    assert_eq!(shown(json!({"show_nested": true})).await, json!({}));
    let shown = shown(json!({"show_standalone": true})).await["containers"].clone();
    assert_eq!(shown.as_array().unwrap().len(), 1, "{shown}");
    assert_eq!((&shown[0]["container_id"], &shown[0]["executor_id"]), (&id["container_id"], &Value::Null));
    assert_eq!(shown[0]["resource_statistics"]["mem_limit_bytes"], 64 << 20);
    assert_eq!(get(at, "/containers").await.json(), json!([]));

    assert_eq!(call(at, "REMOVE_CONTAINER", id.clone()).await.status, 500, "it runs");
    let signal = json!({"container_id": {"value": "alone"}, "signal": 15});
    assert_eq!(call(at, "KILL_CONTAINER", signal).await.status, 200);
    assert_eq!(call(at, "KILL_CONTAINER", id.clone()).await.status, 200);
    let wait = call(at, "WAIT_CONTAINER", id.clone()).await;
    assert_eq!(wait.json()["wait_container"], json!({"exit_status": 15}), "{}", wait.text());
    assert_eq!(call(at, "WAIT_CONTAINER", id.clone()).await.status, 404);
    assert_eq!(call(at, "REMOVE_CONTAINER", id).await.status, 200);
    let expected = ["signal 15", "kill 0ns", "release alone", "destroy", "delete sandbox of alone"];
    eventually("its remains are removed", async || *set.fake.calls.lock().unwrap() == expected).await;
    agent.stop().await.unwrap();
}

#[tokio::test]
async fn nested_container_is_listed_under_its_parent() {
    let mut set = TestAgent::new().await;
    let agent = set.agent().await;
    let at = agent.address();
    set.master.register().await;
    set.master.run(&framework("F", true), task("t", "sleep 9")).await;
    let outer = set.fake.start(0).await;
    let id = |name: &str| json!({"value": name, "parent": {"value": outer.as_str()}});
    let launch = json!({"container_id": id("c"), "command": {"value": "sleep 9"}});
    let launching = tokio::spawn(call(at, "LAUNCH_NESTED_CONTAINER", launch));
    let inner = set.fake.start(1).await;
    assert_eq!(launching.await.unwrap().status, 200);
    assert_eq!(inner.as_str(), format!("{outer}.c"));
    let all = call(at, "GET_CONTAINERS", json!({"show_nested": true})).await.json();
    assert_eq!(all["get_containers"]["containers"][1]["container_status"]["container_id"], id("c"));

    let sandbox = set.paths().sandbox(&RunId::of_client(inner.clone()));
    fs::create_dir_all(&sandbox).unwrap();
    fs::write(sandbox.join("stdout"), "hello").unwrap();
    let around = set.paths().sandbox(&set.fake.launched(0).await.0.run);
    for directory in [sandbox, around.join("containers/c")] {
        let path = format!("/files/read?path={}/stdout&offset=0", directory.display());
        let answer = get(at, &path).await;
        assert_eq!(answer.text(), r#"{"data":"hello","offset":0}"#, "{path}");
    }
    let output = call(at, "ATTACH_CONTAINER_OUTPUT", json!({"container_id": id("c")})).await;
    let why = "I/O switchboard server was disabled for this container";
    assert_eq!((output.status, output.text().as_str()), (500, why));
    agent.stop().await.unwrap();
}

#[tokio::test]
async fn waiting_for_a_nested_container_reports_its_oom_kill() {
    let mut set = TestAgent::new().await;
    let agent = set.agent().await;
    let at = agent.address();
    set.master.register().await;
    set.master.run(&framework("F", true), task("t", "sleep 9")).await;
    let outer = set.fake.start(0).await;

    for (number, kind) in [(1, "WAIT_CONTAINER"), (2, "WAIT_NESTED_CONTAINER")] {
        let id = json!({"value": format!("c{number}"), "parent": {"value": outer.as_str()}});
        let launch = json!({"container_id": id, "command": {"value": "sleep 9"}});
        let launching = tokio::spawn(call(at, "LAUNCH_NESTED_CONTAINER", launch));
        let container = set.fake.start(number).await;
        assert_eq!(launching.await.unwrap().status, 200);

        let shortage = Some(Shortage::Memory(Some(32 << 20)));
        let exit = ContainerExit { status: ExitStatus::Signal(9), shortage, killed: None };
        let (_, reports) = set.fake.launched(number).await;
        reports.send(Event::ContainerExited { container, exit });

        let answer = call(at, kind, json!({"container_id": id})).await.json();
        let outcome = &answer[kind.to_lowercase()];
        assert_eq!(outcome["exit_status"], 9, "{answer}");
        assert_eq!(outcome["state"], "TASK_FAILED");
        assert_eq!(outcome["reason"], "REASON_CONTAINER_LIMITATION_MEMORY");
        let limit = &outcome["limitation"]["resources"][0];
        assert_eq!((limit["name"].as_str(), limit["scalar"]["value"].as_f64()), (Some("mem"), Some(32.0)));
    }
    agent.stop().await.unwrap();
}

#[tokio::test]
async fn failed_launches_are_answered_and_have_an_exit_status() {
    let set = TestAgent::new().await;
    let agent = set.agent().await;
    let at = agent.address();
    let docker = json!({"type": "DOCKER", "docker": {"image": "x"}});
    for (content, why) in [
        (
            json!({"container_id": {"value": "a"}, "container": docker}),
            "The provided ContainerInfo is not supported",
        ),
        (
            json!({"container_id": {"value": "a", "parent": {"value": "none"}}}),
            "Parent container none does not exist",
        ),
    ] {
        let answer = call(at, "LAUNCH_CONTAINER", content).await;
        assert_eq!((answer.status, answer.text().as_str()), (400, why));
    }
    let id = json!({"container_id": {"value": "a"}});
    let launching = tokio::spawn(call(at, "LAUNCH_CONTAINER", id.clone()));
    let (launch, reports) = set.fake.launched(0).await;
    let failure = LaunchFailure { kind: LaunchFailureKind::Failed, message: "no such file".to_owned() };
    reports.send(Event::ContainerFailed { container: launch.run.container.clone(), failure });
    let answer = launching.await.unwrap();
    assert_eq!((answer.status, answer.text().as_str()), (400, "no such file"));
    let wait = call(at, "WAIT_CONTAINER", id).await;
    assert_eq!(wait.json()["wait_container"]["exit_status"], 1 << 8, "{}", wait.text());
    agent.stop().await.unwrap();
}
