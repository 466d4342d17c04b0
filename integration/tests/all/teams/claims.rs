//! Names belong to the team that claimed them first.

use integration::{eventually, needs};
use serde_json::{Value, json};

use super::{TeamCluster, gateway_addresses, get, send};

#[test]
#[ignore = "needs root"]
fn marathon_rejects_names_claimed_by_another_team() {
    needs!();
    let teams = TeamCluster::start(gateway_addresses(), &[]);
    teams.change_grants(&json!({"grant": {"who": "anna", "role": "edit", "path": "/bank"}}));
    let master = teams.cluster.master();
    let marathon = teams.marathon.address();
    let app = |id: &str, host: &str| json!({"id": id, "cmd": "true", "instances": 0, "labels": {"HAPROXY_0_VHOST": host}});
    eventually("anna may create apps, and Marathon has subscribed", || {
        let has_framework = get("ops", marathon, "/v2/info").json()["frameworkId"].is_string();
        (has_framework
            && send("anna", marathon, "POST", "/v2/apps", &app("/bank/vault", "bank.example")).status == 201)
            .then_some(())
    });

    let taken = app("/shop/x", "Bank.Example");
    let container = json!({"name": "c", "resources": {"cpus": 0.1, "mem": 32}, "exec": {"command": {"shell": "true"}}, "labels": taken["labels"]});
    for (method, path, body) in [
        ("POST", "/v2/apps", taken.clone()),
        ("PUT", "/v2/apps/shop/x?dryRun=true", taken.clone()),
        ("PUT", "/v2/groups/shop", json!({"apps": [taken]})),
        ("POST", "/v2/pods", json!({"id": "/shop/pod", "containers": [container]})),
    ] {
        let reply = send("ben", marathon, method, path, &body);
        let text = reply.text();
        assert!(
            reply.status == 422 && text.contains("host:bank.example is taken") && !text.contains("vault"),
            "{text}"
        );
    }
    // Its DNS name would be vault-bank.marathon.mesos, too.
    assert_eq!(send("ops", marathon, "POST", "/v2/apps", &app("/vault-bank", "other.example")).status, 422);
    assert!(get("anna", master, "/claims").text().contains("host:bank.example"));
    assert!(!get("ben", master, "/claims").text().contains("bank"));

    let second = send(
        "anna",
        marathon,
        "PUT",
        "/v2/apps/bank/second?dryRun=true",
        &app("/bank/second", "bank.example"),
    );
    assert!(second.text().contains("/bank/second and /bank/vault both claim"), "{}", second.text());

    assert_eq!(send("anna", marathon, "DELETE", "/v2/apps/bank/vault", &Value::Null).status, 200);
    eventually("the name is free", || {
        (send("ben", marathon, "POST", "/v2/apps", &taken).status == 201).then_some(())
    });
}
