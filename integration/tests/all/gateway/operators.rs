//! The door for operators: Admin Router's routes, logins, and what passes through to apps.

use std::net::SocketAddr;

use integration::client::{Next, Reply, Request};
use integration::eventually::default_timeout;
use integration::{Chronos, Gateway, Marathon, OrFail, eventually, needs};
use serde_json::{Value, json};

use super::{LOGIN, OperatorFixture, https_get, start_apps};
use crate::tls::Certificates;

/// Labels by which an app is a service.
fn service(name: &str) -> Value {
    json!({"DCOS_SERVICE_NAME": name, "DCOS_SERVICE_SCHEME": "http", "DCOS_SERVICE_PORT_INDEX": "0"})
}

#[test]
#[ignore = "needs root"]
fn each_route_reaches_its_backend_and_requires_authentication() {
    needs!("dig", "python3");
    let fixture = OperatorFixture::start();
    let _chronos = Chronos::start(&fixture.cluster, &[]);
    start_apps(&fixture.marathon, &[("echo", service("team/echo"))]);
    ["/service/team/echo/", "/service/chronos/ping"].iter().for_each(|path| fixture.wait_for(path));
    let (token, agent) = (fixture.log_in(), fixture.cluster.agent_id());
    let [agent_state, older_agent_state] =
        ["agent", "slave"].map(|kind| format!("/{kind}/{agent}/state.json"));
    for (path, status, part) in [
        ("/mesos/master/state-summary", 200, r#""cluster":"#),
        ("/system/v1/leader/mesos/master/slaves", 200, &agent),
        (&agent_state, 200, &agent),
        (&older_agent_state, 200, &agent),
        ("/agent/nothing/state", 404, ""),
        ("/marathon/v2/info", 200, "marathon"),
        ("/service/marathon/v2/apps", 200, "/echo"),
        ("/system/v1/leader/marathon/ping", 200, "pong"),
        ("/service/chronos/ping", 200, "pong"),
        ("/mesos_dns/v1/hosts/leader.mesos", 200, "leader.mesos."),
        ("/exhibitor/exhibitor/v1/cluster/status", 501, "--ensemble"),
        ("/service/team/echo/a/b?c=d", 200, r#""path": "/a/b?c=d""#),
        ("/service/nothing/", 404, "DCOS_SERVICE_NAME"),
        ("/metadata", 200, "CLUSTER_ID"),
        ("/pkgpanda/active.buildinfo.full.json", 200, "{"),
        ("/metrics", 200, "# TYPE"),
        ("/metrics/snapshot", 200, "{"),
        ("/package/list", 501, "package manager"),
        ("/nothing", 404, "/service/NAME/"),
    ] {
        let reply = fixture.get(&token, path);
        let text = reply.text();
        assert!(reply.status == status && text.contains(part), "{path}: {} {text}", reply.status);
        for reply in [fixture.get("wrong", path), get(fixture.gateway.address(), path, &[])] {
            assert_eq!((reply.status, reply.header("www-authenticate")), (401, Some("acsjwt")), "{path}");
        }
    }
    for path in ["/mesos", "/service/marathon", "/service/team/echo"] {
        let reply = fixture.get(&token, path).expect(301);
        assert_eq!(reply.header("location"), Some(format!("{path}/").as_str()));
    }
    for path in ["/dcos-metadata/dcos-version.json", "/acs/api/v1/auth/providers", "/health", "/login"] {
        get(fixture.gateway.address(), path, &[]).expect(200);
    }
}

fn get(at: SocketAddr, path: &str, headers: &[(&str, &str)]) -> Reply {
    let request =
        headers.iter().fold(Request::new("GET", path), |request, (name, value)| request.header(name, *value));
    request.send(at).or_fail(path)
}

#[test]
#[ignore = "needs root"]
fn browsers_log_in_with_a_cookie_that_apps_never_see() {
    needs!("dig", "python3");
    let fixture = OperatorFixture::start();
    start_apps(&fixture.marathon, &[("echo", service("echo"))]);
    fixture.wait_for("/service/echo/");
    let at = fixture.gateway.address();
    let page = get(at, "/service/echo/?a=b", &[("Accept", "text/html")]).expect(303);
    let sign_in = page.header("location").or_fail("a page to sign in").to_owned();
    assert!(get(at, &sign_in, &[]).expect(200).text().contains("/service/echo/?a=b"), "{sign_in}");
    let log_in = |password: &str| {
        let form = format!("uid={}&password={password}&redirect=%2Fservice%2Fecho%2F", LOGIN[0]);
        let request = Request::new("POST", "/login").body(form);
        request.header("Content-Type", "application/x-www-form-urlencoded").send(at).or_fail("a login")
    };
    log_in("wrong").expect(401);
    let known = log_in(LOGIN[1]).expect(303);
    assert_eq!(known.header("location"), Some("/service/echo/"));
    let cookie = known.header("set-cookie").and_then(|cookie| cookie.split(';').next()).or_fail("a cookie");
    assert!(cookie.starts_with("dcos-acs-auth-cookie="), "{cookie}");
    let cookies = format!("own=1; {cookie}");
    let seen = get(at, "/service/echo/", &[("Cookie", &cookies)]).expect(200).json();
    assert_eq!(seen["headers"]["cookie"], json!("own=1"), "{seen}");
    let token = format!("token={}", fixture.log_in());
    let seen = get(at, "/service/echo/", &[("Authorization", &token)]).expect(200).json();
    assert!(seen["headers"]["authorization"].is_null(), "{seen}");
}

#[test]
#[ignore = "needs root"]
fn bodies_streams_and_redirects_pass_through() {
    needs!("dig", "python3");
    let fixture = OperatorFixture::start();
    start_apps(&fixture.marathon, &[("echo", service("echo"))]);
    fixture.wait_for("/service/echo/");
    let (at, token) = (fixture.gateway.address(), fixture.log_in());
    let request = |method, path| Request::new(method, path).header("Authorization", format!("token={token}"));
    let body = "text".repeat(250_000);
    let seen = request("POST", "/service/echo/form")
        .body(body.clone())
        .send(at)
        .or_fail("a form")
        .expect(200)
        .json();
    assert!(seen["body"] == body.as_str() && seen["method"] == "POST", "{}", seen["headers"]);
    let moved = fixture.get(&token, "/service/echo/move").expect(302);
    assert_eq!(moved.header("location"), Some("/service/echo/moved"));

    let stream = request("GET", "/service/echo/stream").events(at).or_fail("a stream");
    assert_eq!(stream.next(default_timeout()), Next::Record(json!(1)), "at once");
    fixture.get(&token, "/service/echo/next").expect(200);
    assert_eq!(stream.next(default_timeout()), Next::Record(json!(2)));
    assert_eq!(stream.next(default_timeout()), Next::End);
}

#[test]
#[ignore = "needs root"]
fn operator_and_master_connections_are_encrypted() {
    needs!("curl", "openssl");
    let (mut cluster, certificates) = Certificates::downgraded();
    cluster.start_master();
    let marathon = Marathon::start(&cluster, &[]);
    let ip = cluster.master().ip().to_string();
    let certificate = certificates.authority.issue("gateway", &format!("IP:{ip}"));
    // The test waits for the gateway without encryption.
    let flags =
        [certificate.flags(&certificates.authority), vec!["--ssl_support_downgrade".to_owned()]].concat();
    let gateway = Gateway::start(&cluster, &marathon, &flags);
    let file = certificates.authority.file();
    let page = |path: &str| https_get(file, &ip, gateway.address(), path);
    let summary = eventually("the master's summary", || page("/mesos/master/state-summary").ok());
    assert!(summary.contains(r#""cluster":"#), "{summary}");
    assert_eq!(page("/marathon/ping").as_deref(), Ok("pong"));
    assert!(page("/ca/dcos-ca.crt").is_ok_and(|text| text.contains("BEGIN CERTIFICATE")));
}
