//! Rate limits for refused requests and restricted users. All clients have the same address, as behind a gateway.

use integration::client::Request;
use integration::needs;
use serde_json::{Value, json};

use super::{TeamCluster, gateway_addresses, get, send};
use crate::authentication::login;

#[test]
#[ignore = "needs root"]
fn auth_failures_are_rate_limited_without_locking_out_valid_users() {
    needs!();
    let teams =
        TeamCluster::start_with(gateway_addresses(), &[], &["--refused_rate_limit=3/1days".to_owned()]);
    let master = teams.cluster.master();
    let prune = json!({"type": "PRUNE_IMAGES", "prune_images": {}});
    let agent_api = format!("/agent/{}/api/v1", agent_id(&teams));
    for (server, path, body) in [
        (master, "/access", json!({"grant": {"who": "ben", "role": "admin", "path": "/"}})),
        (master, agent_api.as_str(), prune),
        (teams.marathon.address(), "/v2/apps", json!({"id": "/bank/web", "cmd": "true"})),
        (
            teams.chronos.address(),
            "/scheduler/iso8601",
            json!({"name": "a", "command": "true", "schedule": "R//P1D"}),
        ),
    ] {
        let statuses = [(); 5].map(|()| send("ben", server, "POST", path, &body).status);
        assert_eq!(statuses, [403, 403, 403, 429, 429], "{path}");
        send("anna", server, "POST", path, &body).expect(403);
    }

    let marathon = teams.marathon.address();
    let app = json!({"id": "/shop/web", "cmd": "true", "instances": 0});
    let guess = || Request::post("/v2/apps", &app).header("Authorization", login("ben", "wrong"));
    assert_eq!([(); 4].map(|()| guess().send(marathon).unwrap().status), [401, 401, 401, 429]);
    Request::post("/v2/apps", &app).send(marathon).unwrap().expect(401);
    for _ in 0..5 {
        send("ben", marathon, "DELETE", "/v2/apps/shop/missing", &Value::Null).expect(404);
    }
    send("ben", marathon, "POST", "/v2/apps", &app).expect(201);
    let log = get("ops", marathon, "/audit?q=ben").json();
    let statuses: Vec<&Value> =
        log["entries"].as_array().unwrap().iter().map(|entry| &entry["status"]).collect();
    assert_eq!(json!(statuses[1..]), json!([201, 404, 404, 404, 403, 403, 403]));
    assert_eq!(log["entries"][0]["repeated"], 4);
}

#[test]
#[ignore = "needs root"]
fn only_users_without_a_cluster_wide_role_are_limited() {
    needs!();
    let teams =
        TeamCluster::start_with(gateway_addresses(), &[], &["--restricted_rate_limit=20/1days".to_owned()]);
    let master = teams.cluster.master();
    let agent = format!("/agent/{}", agent_id(&teams));
    let agent_state = format!("{agent}/state");
    for (server, path) in [
        (master, "/state"),
        (master, agent_state.as_str()),
        (teams.marathon.address(), "/v2/apps"),
        (teams.chronos.address(), "/scheduler/jobs"),
    ] {
        for _ in 0..20 {
            get("ben", server, path).expect(200);
            get("ops", server, path).expect(200);
        }
        let refused = get("ben", server, path).expect(429);
        assert!(
            refused.text().contains("--restricted_rate_limit") && refused.header("retry-after").is_some()
        );
        get("ops", server, path).expect(200);
        get("anna", server, path).expect(200);
    }
    get("ben", master, &format!("{agent}/files/read?path=/missing")).expect(404);
}

fn agent_id(teams: &TeamCluster) -> String {
    let agents = get("ops", teams.cluster.master(), "/slaves").json();
    agents["slaves"][0]["id"].as_str().unwrap_or_default().to_owned()
}
