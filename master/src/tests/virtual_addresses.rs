//! `/virtual_addresses` over HTTP, with an agent that runs a task behind an address.

use http::{Method, StatusCode};
use serde_json::json;
use wire::link::{self, from_master};
use wire::v1;

use super::agent::{self, Agent};
use super::client::{get, send};
use super::{start, with_file};

/// An agent that comes back with a running task, whose port has a label.
fn with_task(id: &str) -> link::Reregister {
    let label = v1::Label { key: "VIP_0".to_owned(), value: Some("/web:80".to_owned()) };
    let labels = Some(v1::Labels { labels: vec![label] });
    let port = v1::Port { number: 31_001, protocol: Some("tcp".to_owned()), labels, ..Default::default() };
    let ports = Some(v1::Ports { ports: vec![port] });
    let framework_id = v1::FrameworkId { value: "F".to_owned() };
    let task = v1::Task {
        name: "web".to_owned(),
        task_id: v1::TaskId { value: "t1".to_owned() },
        framework_id: framework_id.clone(),
        agent_id: v1::AgentId { value: id.to_owned() },
        state: v1::TaskState::TaskRunning.into(),
        discovery: Some(Box::new(v1::DiscoveryInfo { ports, ..Default::default() })),
        ..Default::default()
    };
    let framework = v1::FrameworkInfo {
        user: "u".to_owned(),
        name: "marathon".to_owned(),
        id: Some(framework_id),
        ..Default::default()
    };
    link::Reregister { tasks: vec![task], frameworks: vec![framework], ..agent::reregister("a1", id) }
}

#[tokio::test]
async fn vips_are_listed_with_their_instances() {
    let directory = tempfile::tempdir().unwrap();
    let master = start(with_file(directory.path())).await;
    let to = master.address();
    let path = "/virtual_addresses";
    assert_eq!(get(to, path).await.json(), json!({"range": "11.0.0.0/8", "addresses": []}));
    let id = Agent::registered(to, agent::register("a1")).await.id;
    let mut agent = Agent::registered(to, with_task(&id)).await;
    let sent = |body| match body {
        from_master::Body::VirtualAddresses(message) => Some(message),
        _ => None,
    };
    let sent = agent.wait_for(sent).await;
    assert_eq!((sent.complete, sent.range.as_str(), sent.addresses.len()), (false, "11.0.0.0/8", 1));
    assert_eq!(sent.addresses[0].backends, ["127.0.0.1:31001"]);
    let web = json!({
        "name": "web.marathon",
        "address": "11.0.0.1",
        "port": 80,
        "protocol": "tcp",
        "backends": ["127.0.0.1:31001"],
        "draining": [],
    });
    assert_eq!(get(to, "/master/virtual_addresses.json").await.json()["addresses"], json!([web]));
    for (method, path, status) in [
        (Method::POST, path, StatusCode::METHOD_NOT_ALLOWED),
        (Method::GET, "/virtual_addresses/web", StatusCode::NOT_FOUND),
    ] {
        let answer = send(to, method.clone(), path, &[], "").await;
        assert_eq!(answer.status, status, "{method} {path}: {}", answer.text());
    }
    // The next master knows the address before the agent is back.
    drop(agent);
    master.stop().await.unwrap();
    let master = start(with_file(directory.path())).await;
    let page = get(master.address(), path).await.json();
    let known = json!({
        "name": "web.marathon",
        "address": "11.0.0.1",
        "port": 0,
        "protocol": "",
        "backends": [],
        "draining": [],
    });
    assert_eq!(page["addresses"], json!([known]));
    master.stop().await.unwrap();
}
