//! What the agent shows of a default executor and of the tasks in it.

use std::fs;

use serde_json::{Value, json};
use wire::link::from_agent::Body as FromAgent;
use wire::link::from_master::Body as FromMaster;
use wire::{link, v1};

use crate::common::{framework, get, post, task};
use crate::fake::TestAgent;

/// A default executor e with the tasks a and b as a group.
fn group() -> FromMaster {
    let mut executor = v1::ExecutorInfo {
        executor_id: v1::ExecutorId { value: "e".to_owned() },
        framework_id: Some(v1::FrameworkId { value: "F".to_owned() }),
        resources: task("e", "").resources,
        ..Default::default()
    };
    executor.set_type(v1::executor_info::Type::Default);
    FromMaster::RunTasks(Box::new(link::RunTasks {
        framework: Some(framework("F", true)),
        executor: Some(executor),
        new_executor: true,
        tasks: vec![task("a", "sleep 9"), task("b", "sleep 9")],
        launch_ids: vec!["launch-a".to_owned(), "launch-b".to_owned()],
        group: true,
    }))
}

#[tokio::test]
async fn a_group_is_shown_within_its_executor() {
    let mut set = TestAgent::new().await;
    let agent = set.agent().await;
    let at = agent.address();
    let call = async |call: Value| {
        let answer = post(at, "/api/v1", "application/json", call.to_string().as_bytes()).await;
        assert_eq!(answer.status, 200, "{}", answer.text());
        answer
    };
    *set.fake.statistics.lock().unwrap() =
        Some(runtime::Statistics { memory_anon_bytes: Some(7), ..Default::default() });
    set.master.register().await;
    set.master.send(group()).await;
    let top = set.fake.start(0).await;
    for n in [1, 2] {
        set.fake.start(n).await;
        set.master.status().await;
        set.master.status().await;
    }

    let state = get(at, "/state").await.json();
    let executor = &state["frameworks"][0]["executors"][0];
    assert_eq!(
        json!([
            executor["id"],
            executor["name"],
            executor["source"],
            executor["type"],
            executor["container"]
        ]),
        json!(["e", "", "", "DEFAULT", top.as_str()])
    );
    assert_eq!((&executor["resources"]["cpus"], &executor["resources"]["mem"]), (&json!(0.3), &json!(192.0)));
    let first = &executor["tasks"][0];
    assert_eq!((&first["id"], &first["executor_id"]), (&json!("a"), &json!("e")));
    let id = json!({"value": "launch-a", "parent": {"value": top.as_str()}});
    assert_eq!(first["statuses"][0]["container_status"]["container_id"], id);

    let containers = get(at, "/containers").await.json();
    assert_eq!(containers.as_array().unwrap().len(), 1, "{containers}");
    let statistics = &containers[0]["statistics"];
    assert_eq!((&statistics["mem_rss_bytes"], &statistics["cpus_soft_limit"]), (&json!(21), &json!(0.3)));
    let nested = json!({"type": "GET_CONTAINERS", "get_containers": {"show_nested": true}});
    let containers = call(nested).await.json()["get_containers"]["containers"].clone();
    assert_eq!(containers.as_array().unwrap().len(), 3, "{containers}");
    let inner = &containers[1];
    assert_eq!(
        (&inner["container_id"], &inner["executor_id"]),
        (&json!({"value": "launch-a"}), &Value::Null)
    );
    assert_eq!(inner["container_status"]["container_id"], id);
    assert_eq!(inner["resource_statistics"]["mem_limit_bytes"], 64 << 20);

    let run = set.fake.launched(0).await.0.run;
    let sandbox = set.paths().sandbox_of_group_task(&run, &"launch-a".into());
    fs::create_dir_all(&sandbox).unwrap();
    fs::write(sandbox.join("stdout"), "hello").unwrap();
    for directory in ["tasks/a", "containers/launch-a"] {
        let path = format!("/frameworks/F/executors/e/runs/latest/{directory}/stdout");
        let answer = get(at, &format!("/files/read?path={path}&offset=0")).await;
        assert_eq!(answer.text(), r#"{"data":"hello","offset":0}"#, "{directory}");
    }

    // The rest of the group follows, and then the executor.
    call(json!({"type": "KILL_CONTAINER", "kill_container": {"container_id": id}})).await;
    let end = loop {
        if let FromAgent::ExecutorEnded(end) = set.master.receive().await {
            break end;
        }
    };
    assert_eq!((end.executor_id.as_str(), end.status), ("e", Some(0)));
    let calls = set.fake.calls.lock().unwrap().clone();
    let kills: Vec<&String> = calls.iter().filter(|call| call.starts_with("kill")).collect();
    assert_eq!(kills, ["kill 0ns", "kill 3s", "kill 0ns"]);
    agent.stop().await.unwrap();
}
