//! Pages of an empty cluster, with several agents or frameworks, with a disconnected agent, and with a status that has
//! all fields.

use http::{Method, StatusCode};
use http_body_util::BodyExt as _;
use serde_json::{Value, json};
use wire::link;
use wire::media::ContentType;
use wire::v1;
use wire::v1::TaskState;
use wire::v1::framework_info::capability::Type as Capability;
use wire::v1::scheduler::event::Type;
use wire::v1::scheduler::{Call, call};

use super::agent::{self, Agent};
use super::client::{self, eventually, get, post_json};
use super::scheduler::{self, Scheduler, part, task};
use super::{config, start, watcher, with_file, with_settings, with_timeout};
use crate::config::Config;

/// The value of a field of each element of a list.
fn each(page: &Value, list: &str, field: &str) -> Vec<Value> {
    page[list].as_array().unwrap().iter().map(|element| element[field].clone()).collect()
}

/// http.md 5: empty lists are included.
#[tokio::test]
async fn endpoints_describe_an_empty_cluster() {
    let master = start(config()).await;
    let to = master.address();
    for (path, page) in [
        ("/slaves", json!({"slaves": [], "recovered_slaves": []})),
        ("/frameworks", json!({"frameworks": [], "completed_frameworks": [], "unregistered_frameworks": []})),
        ("/tasks", json!({"tasks": []})),
        // Mesos: the role "*" is not added if no framework has it.
        ("/roles", json!({"roles": []})),
        ("/maintenance/schedule", json!({})),
        ("/maintenance/status", json!({})),
        ("/quota", json!({})),
        ("/allocator/offer_constraints_debug", json!({"frameworks": {}})),
        ("/weights", json!([])),
        ("/registrar(1)/registry", json!({"slaves": {"slaves": []}})),
    ] {
        assert_eq!(get(to, path).await.json(), page, "{path}");
    }
    for (call, part, lists) in [
        ("GET_AGENTS", "get_agents", json!({"agents": [], "recovered_agents": []})),
        ("GET_FRAMEWORKS", "get_frameworks", json!({"frameworks": [], "completed_frameworks": []})),
        ("GET_ROLES", "get_roles", json!({})),
    ] {
        let answer = post_json(to, "/api/v1", &format!(r#"{{"type":"{call}"}}"#)).await;
        assert_eq!(answer.json(), json!({"type": call, part: lists}));
    }
    master.stop().await.unwrap();
}

#[tokio::test]
async fn endpoints_list_connected_and_disconnected_agents() {
    let master = start(config()).await;
    let to = master.address();
    let stays = Agent::registered(to, agent::register("a1")).await;
    let second = link::Register { address: "127.0.0.2:5051".to_owned(), ..agent::register("a2") };
    let goes = Agent::registered(to, second).await;
    let (first, second) = (stays.id.clone(), goes.id.clone());
    drop(goes);
    let page = eventually(to, "/slaves", |page| each(page, "slaves", "active") == [true, false]).await;
    assert_eq!(each(&page, "slaves", "id"), [first.as_str(), second.as_str()]);
    assert_eq!(each(&page, "slaves", "hostname"), ["a1", "a2"]);
    assert_eq!(each(&page, "slaves", "pid"), ["slave(1)@127.0.0.1:5051", "slave(1)@127.0.0.2:5051"]);
    // A disconnected agent was not deactivated by an operator.
    assert_eq!(each(&page, "slaves", "deactivated"), [false, false]);
    let filtered = get(to, &format!("/master/slaves?slave_id={second}")).await.json();
    assert_eq!(each(&filtered, "slaves", "id"), [second.as_str()]);
    let state = get(to, "/state").await.json();
    assert_eq!((&state["activated_slaves"], &state["deactivated_slaves"]), (&json!(1), &json!(1)));
    let agents = post_json(to, "/api/v1", r#"{"type":"GET_AGENTS"}"#).await.json();
    assert_eq!(each(&agents["get_agents"], "agents", "active"), [true, false]);
    master.stop().await.unwrap();
}

fn of_roles(name: &str, roles: &[&str]) -> v1::FrameworkInfo {
    let roles = roles.iter().map(|&role| role.to_owned()).collect();
    v1::FrameworkInfo { name: name.to_owned(), roles, ..scheduler::info(&[Capability::MultiRole]) }
}

/// http.md 5, F and /roles: connected, disconnected and completed frameworks; each role of one of them with all its
/// parents, by name.
#[tokio::test]
async fn endpoints_list_frameworks_and_their_roles() {
    let master = start(config()).await;
    let to = master.address();
    let here = Scheduler::subscribed(to, ContentType::Json, of_roles("here", &["web", "eng/dev"])).await;
    let away = Scheduler::subscribed(to, ContentType::Protobuf, of_roles("away", &["web"])).await;
    let ended = Scheduler::subscribed(to, ContentType::Json, of_roles("ended", &["gone"])).await;
    ended.accepted(v1::scheduler::call::Type::Teardown, Default::default()).await;
    let id = |scheduler: &Scheduler| scheduler.framework.clone().unwrap().value;
    let (first, second, third) = (id(&here), id(&away), id(&ended));
    drop(away);
    let page =
        eventually(to, "/frameworks", |page| each(page, "frameworks", "connected") == [true, false]).await;
    assert_eq!(each(&page, "frameworks", "id"), [first.as_str(), second.as_str()]);
    assert_eq!(each(&page, "frameworks", "active"), [true, false]);
    assert_eq!(each(&page, "frameworks", "roles"), [json!(["web", "eng/dev"]), json!(["web"])]);
    assert_eq!(each(&page, "completed_frameworks", "id"), [third.as_str()]);
    assert_eq!(page["unregistered_frameworks"], json!([]));
    assert!(page["completed_frameworks"][0]["unregistered_time"].as_f64().unwrap() > 1e9);

    // A reservation creates a role, too.
    let mut hello = agent::register("a1");
    let reserved = model::resources::parse("cpus:1;mem:512;cpus(ops/db):2", &model::Role::star()).unwrap();
    hello.agent.as_mut().unwrap().resources = reserved.to_wire();
    let _agent = Agent::registered(to, hello).await;
    let page = get(to, "/roles").await.json();
    let names = ["eng", "eng/dev", "ops", "ops/db", "web"];
    assert_eq!(each(&page, "roles", "name"), names);
    assert_eq!(each(&page, "roles", "weight"), [1.0; 5]);
    let frameworks = [json!([]), json!([&first]), json!([]), json!([]), json!([&first, &second])];
    assert_eq!(each(&page, "roles", "frameworks"), frameworks);
    // Mesos: the resources of child roles are included.
    let two = json!({"cpus": 2.0});
    assert_eq!(each(&page, "roles", "reserved"), [json!({}), json!({}), two.clone(), two, json!({})]);
    let response = post_json(to, "/api/v1", r#"{"type":"GET_ROLES"}"#).await.json();
    assert_eq!(each(&response["get_roles"], "roles", "name"), names);
    master.stop().await.unwrap();
}

/// http.md 5, /roles: resources of a role include those of its child roles. behaviour.md 12: reservations and other
/// allocations count against a quota.
#[tokio::test]
async fn roles_include_the_resources_of_subroles() {
    let master = start(config()).await;
    let to = master.address();
    let mut hello = agent::register("a1");
    let all = "cpus:1;mem:512;ports:[1-2];cpus(eng/dev):2;mem(eng/ops):64";
    let all = model::resources::parse(all, &model::Role::star()).unwrap();
    hello.agent.as_mut().unwrap().resources = all.to_wire();
    let mut agent = Agent::registered(to, hello).await;
    let mut scheduler = Scheduler::subscribed(to, ContentType::Json, of_roles("one", &["eng/dev"])).await;
    let offer = scheduler.offers().await.remove(0);
    let mut cpus = offer.resources.iter().filter(|resource| resource.name == "cpus").cloned();
    let (mut first, mut second) = (cpus.next().unwrap(), cpus.next().unwrap());
    for part in [&mut first, &mut second] {
        part.scalar = Some(v1::value::Scalar { value: 0.5 });
    }
    // Uses half a CPU of the reserved ones and an unreserved one; both parts of the memory stay.
    scheduler.launch(&offer, task("T", &offer, vec![first, second, part(&offer, "mem", 32.0)])).await;
    agent.run_task().await;
    let page = get(to, "/roles").await.json();
    assert_eq!(each(&page, "roles", "name"), ["eng", "eng/dev", "eng/ops"]);
    let used = json!({"cpus": 1.0, "mem": 32.0});
    assert_eq!(each(&page, "roles", "allocated"), [used.clone(), used, json!({})]);
    let consumed = |index: usize| page["roles"][index]["quota"]["consumed"].clone();
    assert_eq!(consumed(0), json!({"cpus": 2.5, "mem": 96.0}));
    assert_eq!(consumed(1), json!({"cpus": 2.5, "mem": 32.0}));
    assert_eq!(consumed(2), json!({"mem": 64.0}));
    let response = post_json(to, "/api/v1", r#"{"type":"GET_ROLES"}"#).await.json();
    let mut sums = each(&response["get_roles"], "roles", "resources").into_iter();
    // Only sums, and only of cpus, gpus, mem and disk.
    let sum = |name: &str, value: f64| json!({"name": name, "type": "SCALAR", "scalar": {"value": value}});
    assert_eq!(sums.next(), Some(json!([sum("cpus", 1.0), sum("mem", 32.0)])));
    master.stop().await.unwrap();
}

/// Mesos: an empty id counts as missing.
#[tokio::test]
async fn empty_framework_id_is_treated_as_unset() {
    let master = start(config()).await;
    let info = v1::FrameworkInfo { id: Some(v1::FrameworkId::default()), ..scheduler::info(&[]) };
    let scheduler = Scheduler::subscribed(master.address(), ContentType::Json, info).await;
    assert_eq!(scheduler.framework.unwrap().value, format!("{}-0000", master.id()));
    master.stop().await.unwrap();
}

/// http.md 5: region and zone of master and agents. behaviour.md 9: which agents are accepted.
#[tokio::test]
async fn regions_and_zones_are_published() {
    let domain = |zone: &str| {
        let text = format!(r#"{{"fault_domain":{{"region":{{"name":"eu"}},"zone":{{"name":"{zone}"}}}}}}"#);
        model::domain::parse(&text).unwrap()
    };
    let config = with_settings(|settings| {
        settings.domain = Some(domain("z1"));
        settings.require_agent_domain = true;
    });
    let master = start(config).await;
    let to = master.address();
    let register_in_zone = |zone: &str| {
        let mut hello = agent::register("a1");
        hello.agent.as_mut().unwrap().domain = Some(domain(zone));
        hello
    };
    let mut refused = Agent::open(to, agent::register("a2")).await.unwrap();
    let message = refused.message().await.unwrap().body;
    let Some(link::from_master::Body::Refused(why)) = message else { panic!("{message:?}") };
    assert!(why.message.contains("--require_agent_domain"), "{}", why.message);
    let _agent = Agent::registered(to, register_in_zone("z2")).await;
    let zone = |value: &Value| value["fault_domain"]["zone"]["name"].clone();
    let state = get(to, "/state").await.json();
    assert_eq!([zone(&state["domain"]), zone(&state["leader_info"]["domain"])], ["z1", "z1"]);
    assert_eq!(zone(&state["slaves"][0]["domain"]), "z2");
    assert_eq!(zone(&get(to, "/slaves").await.json()["slaves"][0]["domain"]), "z2");
    let response = post_json(to, "/api/v1", r#"{"type":"GET_MASTER"}"#).await.json();
    assert_eq!(zone(&response["get_master"]["master_info"]["domain"]), "z1");
    let response = post_json(to, "/api/v1", r#"{"type":"GET_AGENTS"}"#).await.json();
    assert_eq!(zone(&response["get_agents"]["agents"][0]["agent_info"]["domain"]), "z2");
    let mut scheduler = Scheduler::subscribed(to, ContentType::Json, scheduler::info(&[])).await;
    let offered = scheduler.offers().await.remove(0).domain.unwrap();
    assert_eq!(offered.fault_domain.unwrap().zone.name, "z2");
    master.stop().await.unwrap();
}

/// `--max_completed_tasks_per_framework`: the oldest task is removed.
#[tokio::test]
async fn completed_tasks_are_kept_up_to_their_limit() {
    let master = start(with_settings(|settings| settings.max_completed_tasks = 1)).await;
    let to = master.address();
    let mut agent = Agent::registered(to, agent::register("a1")).await;
    let mut scheduler = Scheduler::subscribed(to, ContentType::Json, scheduler::info(&[])).await;
    let offer = scheduler.offers().await.remove(0);
    let small = |id: &str| task(id, &offer, vec![part(&offer, "cpus", 1.0), part(&offer, "mem", 64.0)]);
    scheduler.launch_all(&offer, vec![small("first"), small("second")]).await;
    // Otherwise the resources of the first task would be offered again before the second one has ended.
    scheduler.accepted(call::Type::Suppress, Call::default()).await;
    let runs = [agent.run_task().await, agent.run_task().await];
    for (n, run) in (1..).zip(&runs) {
        agent.status(run, TaskState::TaskFinished, [n; 16]).await;
        let status = scheduler.update().await;
        scheduler.acknowledge(&status).await;
        while !matches!(agent.message().await.unwrap().body, Some(link::from_master::Body::Acknowledge(_))) {}
    }
    let page = get(to, "/frameworks").await.json();
    assert_eq!(each(&page["frameworks"][0], "completed_tasks", "id"), ["second"]);
    assert_eq!(each(&page["frameworks"][0], "tasks", "id"), Vec::<Value>::new());
    master.stop().await.unwrap();
}

/// behaviour.md 13: pages, metrics and offers show the new total of an agent that came back with more or less
/// resources.
#[tokio::test]
async fn changed_agent_total_is_reported() {
    let master = start(config()).await;
    let to = master.address();
    let mut agent = Agent::registered(to, agent::register("a1")).await;
    let mut scheduler = Scheduler::subscribed(to, ContentType::Json, scheduler::info(&[])).await;
    assert_eq!(scheduler.offers().await.len(), 1);
    for cpus in [8.0, 2.0] {
        let total = model::resources::parse(&format!("cpus:{cpus};mem:1024"), &model::Role::star()).unwrap();
        let mut hello = agent::reregister("a1", &agent.id);
        hello.agent.as_mut().unwrap().resources = total.to_wire();
        agent = Agent::registered(to, hello).await;
        scheduler.next(Type::Rescind).await;
        let offer = scheduler.offers().await.remove(0);
        let offered = offer.resources.iter().find(|resource| resource.name == "cpus").unwrap();
        assert_eq!(offered.scalar.unwrap().value, cpus);
        let slave = get(to, "/slaves").await.json()["slaves"][0].clone();
        for field in ["resources", "unreserved_resources", "offered_resources"] {
            assert_eq!(slave[field]["cpus"], cpus, "{field}: {slave}");
        }
        assert!(slave["resources"]["ports"].is_null(), "{slave}");
        let response = post_json(to, "/api/v1", r#"{"type":"GET_AGENTS"}"#).await.json();
        assert_eq!(response["get_agents"]["agents"][0]["total_resources"][0]["scalar"]["value"], cpus);
        assert_eq!(get(to, "/metrics/snapshot").await.json()["master/cpus_total"], cpus);
    }
    master.stop().await.unwrap();
}

/// http.md 4: GET_AGENTS includes recovered agents. metrics.txt: size of the registry.
#[tokio::test]
async fn recovered_agents_are_listed_until_they_reregister() {
    let directory = tempfile::tempdir().unwrap();
    let master = start(with_file(directory.path())).await;
    let id = Agent::registered(master.address(), agent::register("a1")).await.id;
    let size = |page: &Value| page["registrar/registry_size_bytes"].as_f64();
    let before = size(&get(master.address(), "/metrics/snapshot").await.json());
    master.stop().await.unwrap();
    let on_disk: u64 =
        std::fs::read_dir(directory.path()).unwrap().map(|f| f.unwrap().metadata().unwrap().len()).sum();
    assert!(
        before.is_some_and(|bytes| bytes > 0.0 && bytes <= on_disk as f64 * 2.0),
        "{before:?}, {on_disk}"
    );

    let master = start(with_file(directory.path())).await;
    let to = master.address();
    let get_agents =
        async || post_json(to, "/api/v1", r#"{"type":"GET_AGENTS"}"#).await.json()["get_agents"].clone();
    let agents = get_agents().await;
    assert_eq!(each(&agents, "recovered_agents", "hostname"), ["a1"]);
    assert_eq!(agents["recovered_agents"][0]["id"]["value"], id.as_str());
    assert_eq!(agents["agents"], json!([]));
    for path in ["/slaves", "/state", &format!("/slaves?slave_id={id}")] {
        assert_eq!(each(&get(to, path).await.json(), "recovered_slaves", "id"), [id.as_str()], "{path}");
    }
    let none = get(to, "/slaves?slave_id=other").await.json();
    assert_eq!(none, json!({"slaves": [], "recovered_slaves": []}));
    let _back = Agent::registered(to, agent::reregister("a1", &id)).await;
    let agents = get_agents().await;
    assert_eq!(agents["recovered_agents"], json!([]));
    assert_eq!(agents["agents"][0]["agent_info"]["id"]["value"], id.as_str());
    master.stop().await.unwrap();
}

fn labels() -> v1::Labels {
    let label =
        |key: &str, value: Option<&str>| v1::Label { key: key.to_owned(), value: value.map(str::to_owned) };
    v1::Labels { labels: vec![label("k", Some("v")), label("bare", None)] }
}

fn container_status() -> v1::ContainerStatus {
    let address = v1::network_info::IpAddress {
        protocol: Some(v1::network_info::Protocol::IPv4.into()),
        ip_address: Some("10.1.2.3".to_owned()),
    };
    let mapping = v1::network_info::PortMapping {
        host_port: 31_000,
        container_port: 80,
        protocol: Some("tcp".to_owned()),
    };
    let network = v1::NetworkInfo {
        groups: vec!["public".to_owned()],
        labels: Some(labels()),
        ip_addresses: vec![address],
        name: Some("net".to_owned()),
        port_mappings: vec![mapping],
    };
    v1::ContainerStatus {
        container_id: Some(v1::ContainerId { value: "c".to_owned(), parent: None }),
        network_infos: vec![network],
        executor_pid: Some(42),
        ..Default::default()
    }
}

/// http.md 5, T: labels and networks of a status. metrics.txt: transitions in the older spelling.
#[tokio::test]
async fn all_task_status_fields_are_reported() {
    let master = start(config()).await;
    let to = master.address();
    let mut agent = Agent::registered(to, agent::register("a1")).await;
    let mut scheduler = Scheduler::subscribed(to, ContentType::Protobuf, scheduler::info(&[])).await;
    let offer = scheduler.offers().await.remove(0);
    scheduler
        .launch(&offer, task("T", &offer, vec![part(&offer, "cpus", 1.0), part(&offer, "mem", 64.0)]))
        .await;
    let run = agent.run_task().await;
    let full = |state: TaskState, uuid: u8| v1::TaskStatus {
        task_id: run.task.as_ref().unwrap().task_id.clone(),
        state: state.into(),
        source: Some(v1::task_status::Source::Agent.into()),
        agent_id: Some(v1::AgentId { value: agent.id.clone() }),
        timestamp: Some(1_700_000_000.5),
        uuid: Some(vec![uuid; 16].into()),
        labels: Some(labels()),
        container_status: Some(container_status()),
        healthy: Some(true),
        ..Default::default()
    };
    let framework_id = scheduler.framework.clone().unwrap().value;
    let message = |status: v1::TaskStatus| link::Status {
        framework_id: framework_id.clone(),
        latest_state: status.state,
        status: Some(status),
        end_reason: None,
        launch_id: run.launch_id.clone(),
    };
    agent.send(message(full(TaskState::TaskRunning, 1))).await;
    let status = scheduler.update().await;
    scheduler.acknowledge(&status).await;
    let pairs = json!([{"key": "k", "value": "v"}, {"key": "bare"}]);
    let network = json!({
        "groups": ["public"],
        "labels": pairs,
        "ip_addresses": [{"protocol": "IPv4", "ip_address": "10.1.2.3"}],
        "name": "net",
        "port_mappings": [{"host_port": 31_000, "container_port": 80, "protocol": "tcp"}],
    });
    let expected = json!({
        "state": "TASK_RUNNING",
        "timestamp": 1_700_000_000.5,
        "labels": pairs,
        "container_status": {"container_id": {"value": "c"}, "network_infos": [network]},
        "healthy": true,
    });
    let state = get(to, "/state").await.json();
    assert_eq!(state["frameworks"][0]["tasks"][0]["statuses"], json!([expected]));
    assert_eq!(get(to, "/tasks").await.json()["tasks"][0]["statuses"], json!([expected]));

    let reason = Some(v1::task_status::Reason::AgentDisconnected.into());
    agent.send(message(v1::TaskStatus { reason, ..full(TaskState::TaskFailed, 2) })).await;
    scheduler.update().await;
    let metrics = get(to, "/metrics/snapshot").await.json();
    assert_eq!(metrics["master/task_failed/source_slave/reason_slave_disconnected"], 1.0);
    let lines = get(to, "/metrics").await.text();
    let line = "mesos_master_task_transitions{state=\"task_failed\",source=\"source_slave\",reason=\"reason_slave_disconnected\"} 1";
    assert!(lines.lines().any(|found| found == line), "{lines}");
    master.stop().await.unwrap();
}

/// http.md 1: streams and files are never compressed, even if the client accepts that.
#[tokio::test]
async fn streams_are_never_compressed() {
    let log = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(log.path(), "word ".repeat(1000)).unwrap();
    let external_log_file = Some(log.path().to_owned());
    let master = start(Config { external_log_file, ..config() }).await;
    let to = master.address();
    let _agent = Agent::registered(to, agent::register("a1")).await;
    let json = ContentType::Json;
    let headers = [("content-type", json.content_type()), ("accept-encoding", "gzip")];
    for (path, body) in [
        ("/api/v1", watcher::subscribe(json)),
        (scheduler::PATH, scheduler::bytes(json, &scheduler::subscribe(scheduler::info(&[])))),
    ] {
        let answer = client::open(to, client::request(Method::POST, path, &headers, body)).await;
        assert_eq!(answer.status(), StatusCode::OK, "{path}");
        assert!(answer.headers().get("content-encoding").is_none(), "{path}");
        let first = with_timeout(answer.into_body().frame()).await.unwrap().unwrap().into_data().unwrap();
        let record = String::from_utf8_lossy(&first).into_owned();
        assert!(record.contains("{\"type\":\"SUBSCRIBED\""), "{path}: {record}");
    }
    let path = "/files/download?path=/master/log";
    let answer = client::send(to, Method::GET, path, &headers, "").await;
    assert_eq!((answer.header("content-encoding"), answer.body.len()), ("", 5000));
    master.stop().await.unwrap();
}
