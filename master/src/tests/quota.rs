//! Quota and weights over HTTP. Statuses and texts are those of Mesos 1.11.

use std::net::SocketAddr;
use std::sync::Arc;

use http::Method;
use model::Role;
use serde_json::{Value, json};
use wire::media::ContentType;
use wire::v1;
use wire::v1::framework_info::capability::Type as Capability;
use wire::v1::scheduler::event::Type;

use super::agent::{self, Agent};
use super::client::{self, eventually, get};
use super::scheduler::{self, Scheduler, part, task};
use super::{config, start, with_file, with_settings};

/// Sends a request, and returns its status and text.
async fn send(to: SocketAddr, method: Method, path: &str, body: &Value) -> String {
    let answer =
        client::send(to, method, path, &[("content-type", "application/json")], body.to_string()).await;
    format!("{} {}", answer.status.as_u16(), answer.text())
}

/// UPDATE_QUOTA with a guarantee and a limit of cpus for each role.
async fn update(to: SocketAddr, roles: &[(&str, f64, f64)], force: bool) -> String {
    let cpus = |value: &f64| json!({"cpus": {"value": value}});
    let configs = roles
        .iter()
        .map(|(role, low, high)| json!({"role": role, "guarantees": cpus(low), "limits": cpus(high)}));
    let update = json!({"force": force, "quota_configs": configs.collect::<Vec<_>>()});
    send(to, Method::POST, "/api/v1", &json!({"type": "UPDATE_QUOTA", "update_quota": update})).await
}

fn cpus(value: f64) -> Value {
    json!({"name": "cpus", "type": "SCALAR", "scalar": {"value": value}})
}

async fn subscribed(to: SocketAddr, role: &str) -> Scheduler {
    let (name, roles) = (role.to_owned(), vec![role.to_owned()]);
    let info = v1::FrameworkInfo { name, roles, ..scheduler::info(&[Capability::MultiRole]) };
    Scheduler::subscribed(to, ContentType::Json, info).await
}

async fn offered_cpus(scheduler: &mut Scheduler) -> f64 {
    let offer = scheduler.offers().await.remove(0);
    model::Resources::from_wire(&offer.resources).unwrap().cpus().as_f64()
}

#[tokio::test]
async fn quota_and_weights_can_be_managed_and_survive_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let flagged = |weight| {
        let mut config = with_file(directory.path());
        Arc::make_mut(&mut config.settings.sharing).weights = [(Role::star(), weight)].into();
        config
    };
    let master = start(flagged(3.0)).await;
    let to = master.address();
    assert_eq!(update(to, &[("a", 9.0, 9.0), ("b", 0.0, 0.0), ("a", 1.0, 2.0)], true).await, "200 ");
    let old = json!({"role": "c", "guarantee": [cpus(1.5)], "force": true});
    assert_eq!(send(to, Method::POST, "/quota", &old).await, "200 ");
    assert_eq!(send(to, Method::PUT, "/weights", &json!([{"role": " a ", "weight": 2.5}])).await, "200 ");
    assert_eq!(send(to, Method::DELETE, "/quota/b", &Value::Null).await, "200 ");
    master.stop().await.unwrap();
    let master = start(flagged(7.0)).await;
    let to = master.address();
    let value = |value: f64| json!({"cpus": {"value": value}});
    let expected = json!({
        "infos": [{"role": "a", "guarantee": [cpus(1.0)]}, {"role": "c", "guarantee": [cpus(1.5)]}],
        "configs": [
            {"role": "a", "guarantees": value(1.0), "limits": value(2.0)},
            {"role": "c", "guarantees": value(1.5), "limits": value(1.5)},
        ],
    });
    assert_eq!(get(to, "/quota").await.json(), expected);
    let weights = json!([{"role": "*", "weight": 3.0}, {"role": "a", "weight": 2.5}]);
    assert_eq!(get(to, "/weights").await.json(), weights);
    let role = &get(to, "/roles").await.json()["roles"][1];
    assert_eq!((&role["weight"], &role["quota"]["limit"]), (&json!(2.5), &json!({"cpus": 2.0})));
    let metrics = get(to, "/metrics/snapshot").await.json();
    assert_eq!(metrics["allocator/mesos/quota/roles/c/resources/cpus/guarantee"], 1.5);
    master.stop().await.unwrap();
}

#[tokio::test]
async fn invalid_quota_and_weights_change_nothing() {
    let roles = Some(["a", "a/b", "c"].map(|name| Role::new(name).unwrap()).into());
    let master = start(with_settings(|settings| Arc::make_mut(&mut settings.sharing).roles = roles)).await;
    let to = master.address();
    let _agent = Agent::registered(to, agent::register("a1")).await;
    for (wrong, text) in [
        (("x", 1.0, 1.0), "'x' is not on the roles whitelist"),
        (("a/b", 0.0, 1.0), "Updating quota on nested role 'a/b' is not supported yet"),
        (("a", -1.0, 1.0), "Invalid guarantee configuration {'cpus': -1}: Negative values not supported"),
        (("a", 0.0, 1e13), "values greater than 1 trillion (1000000000000) are not supported"),
        (("a", 2.0, 1.0), "{ cpus: 2 } is not contained within the 'QuotaConfig.limits' { cpus: 1 }"),
        (("a", 4.0, 4.0), "guarantees 'cpus:5' exceed cluster capacity 'cpus:4; disk:10000; mem:4096'"),
    ] {
        let answer = update(to, &[("c", 1.0, 1.0), wrong], false).await;
        assert!(answer.starts_with("400 ") && answer.contains(text), "{answer}");
    }
    let quota = |role: &str, guarantee: Value| {
        (Method::POST, "/quota", json!({"role": role, "guarantee": guarantee}))
    };
    let weight = |info: Value| (Method::PUT, "/weights", json!([{"role": "c", "weight": 2}, info]));
    for ((method, path, body), status, text) in [
        (quota("a", json!([])), 400, "QuotaInfo with empty 'guarantee'"),
        (quota("a", json!([cpus(1.0), cpus(1.0)])), 400, "duplicate resource name 'cpus'"),
        (quota("a", json!([cpus(5.0)])), 409, "Quota guarantees overcommit the cluster"),
        (quota("a/b", json!([cpus(1.0)])), 400, "Parent role 'a' with guarantees ({}) does not contain"),
        (quota("x", json!([cpus(1.0)])), 400, "Unknown role 'x'"),
        ((Method::POST, "/quota", json!([])), 400, "JSON '[]': Unexpected JSON type parsed"),
        ((Method::DELETE, "/quota/a", json!({})), 400, "'/master/quota/a': Role 'a' has no quota set"),
        ((Method::PUT, "/quota", json!({})), 405, "{ 'GET', 'POST', 'DELETE' }, but received 'PUT'."),
        (weight(json!({"role": "a", "weight": 0})), 400, "Invalid weight '0': Weights must be positive"),
        (weight(json!({"role": "a", "weight": -1})), 400, "Invalid weight '-1'"),
        (weight(json!({"role": "a", "weight": "x"})), 400, "Failed to parse 'x' as a JSON number"),
        (weight(json!({"role": "a"})), 400, "Missing required fields: weight"),
        (weight(json!({"weight": 1})), 400, "Role names cannot be the empty string"),
        (weight(json!({"role": "x", "weight": 1})), 400, "Unknown role 'x'"),
    ] {
        let answer = send(to, method, path, &body).await;
        assert!(answer.starts_with(&format!("{status} ")) && answer.contains(text), "{answer}");
    }
    assert_eq!((get(to, "/quota").await.json(), get(to, "/weights").await.json()), (json!({}), json!([])));
    let roles = get(to, "/roles").await.json();
    let names: Vec<&Value> = roles["roles"].as_array().unwrap().iter().map(|role| &role["name"]).collect();
    assert_eq!(names, ["*", "a", "a/b", "c"]);
    let info = v1::FrameworkInfo { role: Some("x".to_owned()), ..scheduler::info(&[]) };
    let error = Scheduler::open(to, ContentType::Json, info).await.next(Type::Error).await.error.unwrap();
    assert_eq!(error.message, "Roles { x } are not present in the master's --roles");
    master.stop().await.unwrap();
}

#[tokio::test]
async fn new_quota_and_weights_rescind_offers() {
    let master = start(config()).await;
    let to = master.address();
    let _agent = Agent::registered(to, agent::register("a1")).await;
    let mut web = subscribed(to, "web").await;
    assert_eq!(offered_cpus(&mut web).await, 4.0);
    for (quota, left) in [(("db", 1.0, 9.0), 3.0), (("web", 0.0, 2.0), 2.0)] {
        assert_eq!(update(to, &[quota], false).await, "200 ");
        web.next(Type::Rescind).await;
        assert_eq!(offered_cpus(&mut web).await, left);
    }
    assert_eq!(send(to, Method::PUT, "/weights", &json!([{"role": "web", "weight": 2}])).await, "200 ");
    web.next(Type::Rescind).await;
    assert_eq!(offered_cpus(&mut web).await, 2.0);
    // A higher limit leaves the offer alone.
    assert_eq!(update(to, &[("web", 0.0, 9.0)], false).await, "200 ");
    assert_eq!(offered_cpus(&mut web).await, 1.0);
    let row = &get(to, "/overview/offers?role=web").await.json()["agents"][0];
    assert_eq!(row["obstacle"], "guarantees");
    assert!(
        row["message"].as_str().unwrap().ends_with("keeps 1 cpus free for guarantees of other roles"),
        "{row}"
    );
    master.stop().await.unwrap();
}

#[tokio::test]
async fn a_limit_below_the_consumption_needs_force() {
    let master = start(config()).await;
    let to = master.address();
    let mut agent = Agent::registered(to, agent::register("a1")).await;
    let mut web = subscribed(to, "web/shop").await;
    let offer = web.offers().await.remove(0);
    web.launch(&offer, task("T", &offer, vec![part(&offer, "cpus", 2.0), part(&offer, "mem", 64.0)])).await;
    agent.run_task().await;
    let answer = update(to, &[("web", 0.0, 1.0)], false).await;
    assert!(
        answer.contains("Role 'web' is already consuming 'cpus:2; mem:64'; this is more than"),
        "{answer}"
    );
    assert_eq!(update(to, &[("web", 0.0, 1.0)], true).await, "200 ");
    let metrics = get(to, "/metrics/snapshot").await.json();
    assert_eq!(metrics["allocator/mesos/quota/roles/web/resources/cpus/consumed"], 2.0);
    let page =
        eventually(to, "/overview/roles?role=web", |page| page["roles"][0]["offered"]["cpus"].is_null())
            .await;
    assert_eq!(
        (&page["roles"][0]["share"], &page["roles"][0]["limit"]),
        (&json!(0.5), &json!({"cpus": 1.0}))
    );
    master.stop().await.unwrap();
}
