//! Credentials and tokens that end, the makers of tokens, sign-ins, and the right to register agents.

use std::net::SocketAddr;

use integration::client::{Next, Request, Stream};
use integration::eventually::default_timeout;
use integration::scheduler::PATH as SCHEDULER;
use integration::task::framework;
use integration::{OrFail, eventually, needs};
use serde_json::json;

use super::{PEOPLE, Shop};
use crate::authentication::file;

#[track_caller]
fn open_stream(to: SocketAddr, request: Request<'_>, authorization: &str) -> Stream {
    let (reply, stream) = request.header("Authorization", authorization).stream(to).or_fail(to);
    stream.or_fail(reply.text())
}

#[track_caller]
fn wait_for_end(stream: &Stream) {
    eventually("the stream ends", || matches!(stream.next(default_timeout()), Next::End).then_some(()));
}

#[test]
#[ignore = "needs root"]
fn streams_close_when_credentials_are_removed_or_expire() {
    needs!("openssl");
    let shop = Shop::closed();
    let master = shop.cluster.master();
    let mut info = framework();
    info["roles"] = json!(["shop"]);
    let attach = json!({"type": "ATTACH_CONTAINER_OUTPUT", "attach_container_output": {"container_id": {"value": shop.containers[0]}}});
    let subscribe = json!({"type": "SUBSCRIBE", "subscribe": {"framework_info": info}});
    let events = json!({"type": "SUBSCRIBE"});
    let ed = shop.login("ed");
    let mut streams = vec![
        open_stream(master, Request::post("/api/v1", &events), ed),
        open_stream(master, Request::post(SCHEDULER, &subscribe), ed),
        open_stream(shop.cluster.agent(), Request::post("/api/v1", &attach), ed),
    ];
    let credential = format!("--credential={}", shop.cluster.path("ed").display());
    let shell =
        shop.cluster.cli(&["task", "exec", "web", &credential, "--", "sh", "-c", "echo in; sleep 1000"]);
    eventually("the shell runs", || shell.stdout().contains("in").then_some(()));
    streams.push(eventually("a token is used before it expires", || {
        let token = shop.access("ops", "token ci view /shop --valid=2secs").expect(0).stdout;
        let request =
            Request::post("/api/v1", &events).header("Authorization", format!("Bearer {}", token.trim()));
        request.stream(master).ok()?.1
    }));
    let others = PEOPLE.iter().filter(|name| **name != "ed").map(|name| format!("{name} hush-{name}\n"));
    file(&shop.cluster, "logins", &others.collect::<String>());
    streams.iter().for_each(wait_for_end);
    assert_ne!(shell.wait().code, 0);
    shop.scheduler.send(json!({"type": "SUPPRESS"}));
}

#[test]
#[ignore = "needs root"]
fn tokens_cannot_exceed_their_issuers_rights_and_sign_ins_are_audited() {
    needs!("openssl");
    let shop = Shop::closed();
    let master = shop.cluster.master();
    let token = shop.access("ops", "token lead admin /shop --valid=1hrs").expect(0).stdout;
    let make = |name: &str, path: &str, seconds: u64| {
        let body = json!({"name": name, "role": "edit", "path": path, "valid_seconds": seconds});
        let request = Request::post("/access/tokens", &body)
            .header("Authorization", format!("Bearer {}", token.trim()));
        request.send(master).or_fail(name)
    };
    make("ci", "/shop", 60).expect(200);
    assert!(make("ci", "/shop", 7200).expect(403).text().contains("can't outlive"));
    make("ci", "/vault", 60).expect(403);
    for name in ["ed", "vault-keeper", "vera@example.com"] {
        make(name, "/shop", 60).expect(409);
    }

    let post = |path| Request::new("POST", path).header("Content-Type", "application/x-www-form-urlencoded");
    post("/ui/sign-in").body("name=vera&secret=wrong").send(master).or_fail("sign-in").expect(403);
    let signed_in =
        post("/ui/sign-in").body("name=vera&secret=hush-vera").send(master).or_fail("sign-in").expect(303);
    let cookie =
        signed_in.header("set-cookie").and_then(|cookie| cookie.split(';').next()).or_fail("a cookie");
    post("/ui/sign-out").header("Cookie", cookie).send(master).or_fail("sign-out").expect(303);
    let entries = eventually("three entries are written", || {
        shop.get("ops", "/audit?q=SIGN_").json()["entries"].as_array().filter(|all| all.len() == 3).cloned()
    });
    let entries: Vec<_> = entries
        .iter()
        .map(|entry| json!([entry["action"], entry["who"], entry["target"], entry["allowed"]]))
        .collect();
    let expected = json!([
        ["SIGN_OUT", "vera", "vera", true],
        ["SIGN_IN", "vera", "vera", true],
        ["SIGN_IN", null, "vera", false]
    ]);
    assert_eq!(json!(entries), expected);
}

#[test]
#[ignore = "needs root"]
fn an_agent_with_a_members_credentials_is_dropped_and_refused() {
    needs!("openssl");
    let mut shop = Shop::open(&[], &[]);
    let credential = format!("--credential={}", shop.cluster.path("nora").display());
    shop.cluster.kill_agent();
    shop.cluster.options().agent.push(credential);
    shop.cluster.launch_agent();
    let wait_for_log = |shop: &mut Shop, text: &str, count: usize| {
        eventually(text, || {
            (shop.cluster.master_process().log().matches(text).count() >= count).then_some(())
        });
    };
    wait_for_log(&mut shop, "agent re-registered", 1);
    // A registered agent keeps its right when the cluster is closed, until its principal joins a team.
    shop.grant_roles();
    shop.close();
    shop.cluster.kill_agent();
    shop.cluster.launch_agent();
    wait_for_log(&mut shop, "agent re-registered", 2);
    shop.access("ops", "team shop nora").expect(0);
    wait_for_log(&mut shop, "disconnected an agent: 'nora' is a member of a team", 1);
    wait_for_log(&mut shop, "registration refused: 'nora' is a member of a team", 1);
}
