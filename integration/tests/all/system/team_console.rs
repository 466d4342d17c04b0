//! The console's pages about stacks and apps in a real browser, through the gateway.

use integration::process::pdeathsig_command;
use integration::third_party::{ThirdPartyClient, installed, script};
use integration::{OrFail, needs};
use serde_json::{Value, json};

use crate::console::{follow_to_end, page_text};
use crate::teams::{SECRET, TeamCluster, gateway_addresses, get, request, send};

/// The stack `shop` with a healthy app, a crashing one, one with long values and a job, and another team's stack `vault`.
fn deploy(teams: &TeamCluster) {
    // Each write ends within the escape code that colours the next one.
    let ticks = r"i=0; printf '\033[3'; while sleep 1; do printf '2mtick\033[0m\033[K %s <b>\n\033[3' $((i += 1)); done";
    for (id, stack, cmd, instances) in [
        ("/shop/web", "shop", ticks, 2),
        ("/shop/worker", "shop", "echo no database >&2; exit 1", 1),
        ("/vault/db", "vault", "exec sleep 1000", 1),
    ] {
        let labels = json!({"tepui.stack": stack});
        let app =
            json!({"id": id, "cmd": cmd, "instances": instances, "cpus": 0.1, "mem": 32, "labels": labels});
        send("ops", teams.marathon.address(), "POST", "/v2/apps", &app).expect(201);
    }
    let digest = "0123456789abcdef".repeat(4);
    let labels = json!({
        "tepui.stack": "shop", "tepui.stack.external-volumes": "", "TEPUI_PORT_VARIABLES": "false",
        "traefik.http.services.storefront.loadbalancer.server.port": "8080", "revision": digest,
    });
    // It has no instances, so its image needn't exist.
    let image = format!("{}/shop/storefront@sha256:{digest}", teams.gateway.address());
    let container = json!({"type": "MESOS", "docker": {"image": image}});
    let built = json!({"id": "/shop/built", "instances": 0, "container": container, "labels": labels});
    send("ops", teams.marathon.address(), "POST", "/v2/apps", &built).expect(201);
    let labels = json!({"tepui.stack": "shop"});
    let job = json!({"name": "report", "group": "/shop", "command": "true", "schedule": "30 2 * * *", "labels": labels});
    send("ops", teams.chronos.address(), "POST", "/v1/scheduler/iso8601", &job).expect(204);
    let secret = request("ops", "PUT", "/secrets/shop/password", &Value::Null).body("hunter2");
    let reply = secret.send(teams.cluster.master()).or_fail("set a secret");
    assert!(reply.status < 300, "{}", reply.text());
}

#[test]
#[ignore = "needs root, chromium"]
fn admins_and_team_members_operate_stacks_in_both_themes() {
    needs!("node", "chromium");
    let clients = installed();
    let teams = TeamCluster::start(gateway_addresses(), &[]);
    deploy(&teams);
    let agents = get("ops", teams.cluster.master(), "/overview/agents").expect(200).json();
    let mut command = pdeathsig_command("node");
    command.arg(script("browser/stack.js")).arg(clients.join("browser"));
    command.arg(format!("http://{}", teams.gateway.address())).arg(SECRET);
    let mut browser = ThirdPartyClient::start(&mut command, &teams.cluster);
    follow_to_end(&mut browser);
    for (page, expected) in [
        ("stacks-ops-dark", "vault"),
        ("stack-ben-light", "report"),
        ("crash-loop-ben-light", "Crash loop"),
        ("database", "shop/files"),
        ("agent", "/shop/files"),
        ("apps", "storefront@sha256:0123456789ab…"),
        ("app-shop-built", "Internal labels"),
        ("volumes", "shop/files"),
        ("rollout", "2 old"),
        ("rolled-back", "→ echo ERROR broken"),
    ] {
        assert!(page_text(&browser, page).contains(expected), "{page}: {}", page_text(&browser, page));
    }
    assert!(!page_text(&browser, "stacks-ben-light").contains("vault"));
    assert!(browser.events.contains(&json!({"event": "instances in the log", "count": 2})));
    assert!(browser.events.contains(&json!({"event": "unexpected log lines", "lines": []})));
    assert!(browser.events.contains(&json!({"event": "side column", "isReadable": true})));
    browser.end();
    let path = format!("/agent/{}/monitor/history", agents["agents"][0]["id"].as_str().or_fail("its id"));
    let history = |user| get(user, teams.cluster.master(), &path).expect(200).text();
    assert!(history("ops").contains("vault_db.") && history("ben").contains("shop_web."));
    assert!(!history("ben").contains("vault"));
    get("ben", teams.gateway.address(), "/ui/stack/vault").expect(404);
}
