//! `/networks` over HTTP, with an agent that uses a network.

use std::net::Ipv4Addr;

use http::{Method, StatusCode};
use security::GuardSettings;
use serde_json::json;
use wire::link;
use wire::link::from_agent::Body;
use wire::link::from_master;

use super::agent::{self, Agent};
use super::client::{get, post_json, send};
use super::{config, start, with_file};
use crate::config::{Config, READWRITE};

async fn needs(
    agent: &mut Agent,
    sequence: u64,
    networks: Vec<link::NetworkNeed>,
) -> link::NetworkAssignments {
    let needs = link::NetworkNeeds {
        sequence,
        networks,
        endpoint: "10.9.0.1:4789".to_owned(),
        cni_networks: vec!["calico".to_owned()],
        ..Default::default()
    };
    agent.send(Body::NetworkNeeds(needs)).await;
    let assignments = |body| match body {
        from_master::Body::NetworkAssignments(message) => Some(message),
        _ => None,
    };
    agent.wait_for(assignments).await
}

#[tokio::test]
async fn networks_are_created_used_and_removed() {
    let directory = tempfile::tempdir().unwrap();
    let master = start(with_file(directory.path())).await;
    let to = master.address();
    assert_eq!(get(to, "/networks").await.json(), json!({"networks": [], "cni": []}));
    let vnet1 = json!({
        "name": "vnet1",
        "subnet": "10.0.0.0/24",
        "gateway": "10.0.0.1",
        "range": "10.0.0.1-10.0.0.254",
        "vni": 7_700_000,
        "agents": [],
    });
    // Again with the same settings.
    for _ in 0..2 {
        let answer = post_json(to, "/networks", r#"{"name": "vnet1", "subnet": "10.0.0.0/24"}"#).await;
        assert_eq!((answer.status, answer.json()), (StatusCode::OK, vnet1.clone()));
    }
    let mut agent = Agent::registered(to, agent::register("a1")).await;
    let chosen = vec!["10.0.0.5".to_owned()];
    let need = link::NetworkNeed { network: "vnet1".to_owned(), addresses: 1, chosen };
    let assigned = needs(&mut agent, 1, vec![need]).await;
    assert_eq!((assigned.sequence, &*assigned.networks[0].chosen), (1, &["10.0.0.5".to_owned()][..]));
    let page = get(to, "/master/networks.json").await.json();
    let used = json!([{"id": agent.id, "hostname": "a1", "blocks": ["10.0.0.247-10.0.0.254"], "chosen": ["10.0.0.5"]}]);
    assert_eq!((&page["networks"][0]["agents"], &page["cni"]), (&used, &json!(["calico"])));
    let refused = send(to, Method::DELETE, "/networks/vnet1", &[], "").await;
    assert_eq!(refused.status, StatusCode::CONFLICT);
    assert!(refused.text().starts_with("tasks use network 'vnet1' on a1"), "{}", refused.text());
    // The network is in the registry.
    drop(agent);
    master.stop().await.unwrap();
    let master = start(with_file(directory.path())).await;
    let to = master.address();
    let page = get(to, "/networks").await.json();
    assert_eq!(page["networks"][0]["agents"], used);
    master.stop().await.unwrap();
}

#[tokio::test]
async fn network_requests_return_the_right_status_codes() {
    let master = start(config()).await;
    let to = master.address();
    let created = post_json(to, "/networks", r#"{"name": "a", "subnet": "10.0.0.0/24", "vni": 5}"#).await;
    assert_eq!(created.status, StatusCode::OK);
    for (body, status, words) in [
        ("", 400, "Expecting a network in JSON"),
        (r#"{"name": "b", "subnet": 5}"#, 400, "Expecting a network in JSON"),
        (r#"{"name": "b"}"#, 400, "the subnet is missing"),
        (r#"{"name": "b", "subnet": "10.0.0.0/33"}"#, 400, "'10.0.0.0/33' is not a valid subnet"),
        (r#"{"name": "a", "subnet": "10.0.1.0/24"}"#, 409, "exists with other settings"),
        (r#"{"name": "b", "subnet": "10.0.0.0/24", "vni": 5}"#, 409, "network 'a' has the vni 5"),
    ] {
        let answer = post_json(to, "/networks", body).await;
        assert_eq!(answer.status.as_u16(), status, "{body}: {}", answer.text());
        assert!(answer.text().contains(words), "{body}: {}", answer.text());
    }
    for (method, path, status) in [
        (Method::DELETE, "/networks/b", 404),
        (Method::DELETE, "/networks/a", 200),
        (Method::DELETE, "/networks/a", 404),
        (Method::DELETE, "/networks", 405),
        (Method::GET, "/networks/a", 405),
        (Method::GET, "/networks/a/b", 404),
    ] {
        let answer = send(to, method.clone(), path, &[], "").await;
        assert_eq!(answer.status.as_u16(), status, "{method} {path}: {}", answer.text());
    }
    master.stop().await.unwrap();
}

/// Networks need the same login as other changes. Reading them doesn't.
#[tokio::test]
async fn network_changes_require_authentication() {
    let mut flags = serving::HttpFlags::default();
    flags.http_credentials.set("ops:hush");
    let local = Ipv4Addr::LOCALHOST.into();
    let guard = GuardSettings::of_one_realm(&flags.http_credentials, None, READWRITE, local, None).unwrap();
    let master = start(Config { guard, ..config() }).await;
    let to = master.address();
    let body = r#"{"name": "a", "subnet": "10.0.0.0/24"}"#;
    assert_eq!(post_json(to, "/networks", body).await.status, StatusCode::UNAUTHORIZED);
    let refused = send(to, Method::DELETE, "/networks/a", &[], "").await;
    assert_eq!(refused.status, StatusCode::UNAUTHORIZED);
    let login = [("authorization", "Basic b3BzOmh1c2g=")];
    let created = send(to, Method::POST, "/networks", &login, body).await;
    assert_eq!(created.status, StatusCode::OK, "{}", created.text());
    assert_eq!(get(to, "/networks").await.json()["networks"][0]["name"], "a");
    master.stop().await.unwrap();
}
