//! Users without the role `edit` get the names of variables, but not their values.

use std::net::SocketAddr;

use integration::client::{Next, Stream};
use integration::eventually::default_timeout;
use integration::{OrFail, eventually, needs};
use model::masking::MASK;
use serde_json::{Value, json};

use super::{TeamCluster, gateway_addresses, get, request, send};

/// Part of every value.
const VALUE: &str = "hunter";
const APP: &str = "/v2/apps/shop/db";
const JOB: &str = "/scheduler/job/report";

fn app(password: &str) -> Value {
    json!({
        "id": "/shop/db", "cmd": format!("sleep 1000 # {password}"), "cpus": 0.1, "mem": 32,
        "env": {"DB_PASSWORD": password, "MODE": format!("{password}-mode")}, "labels": {"tier": "data"},
        "healthChecks": [{"protocol": "COMMAND", "command": {"value": format!("true {password}")}, "intervalSeconds": 1, "timeoutSeconds": 1}],
    })
}

/// Creates an app that runs and has an earlier version, a pod that waits, and a job. Returns that version.
fn deploy(teams: &TeamCluster) -> String {
    let marathon = teams.marathon.address();
    let first = send("ben", marathon, "POST", "/v2/apps", &app("hunter1")).expect(201).json();
    send("ben", marathon, "PUT", &format!("{APP}?force=true"), &app("hunter2")).expect(200);

    let container = json!({
        "name": "c", "exec": {"command": {"shell": "true"}}, "resources": {"cpus": 999, "mem": 32},
        "environment": {"B": "hunter3"},
    });
    let pod = json!({"id": "/shop/pod", "environment": {"A": "hunter4"}, "containers": [container]});
    send("ben", marathon, "POST", "/v2/pods", &pod).expect(201);

    let job = json!({
        "name": "report", "group": "/shop", "schedule": "R/2100-01-01T00:00:00Z/P1D", "command": "true",
        "environmentVariables": [{"name": "C", "value": "hunter5"}],
    });
    send("ben", teams.chronos.address(), "POST", "/scheduler/iso8601", &job).expect(204);

    eventually("the update is done", || {
        let app = get("ben", marathon, APP).json()["app"].take();
        (app["tasksHealthy"] == 1 && app["deployments"] == json!([])).then_some(())
    });
    first["version"].as_str().or_fail("a version").to_owned()
}

/// The first event that contains this text.
fn next_with(stream: &Stream, text: &str) -> String {
    loop {
        let Next::Record(event) = stream.next(default_timeout()) else { panic!("no event has {text}") };
        if event.to_string().contains(text) {
            return event.to_string();
        }
    }
}

/// Checks that the editor's answer has a value, and that those of the viewers have masks instead.
#[track_caller]
fn assert_masked(subject: &str, answer: impl Fn(&str) -> String) {
    assert!(answer("ben").contains(VALUE), "{subject}: {}", answer("ben"));
    for viewer in ["anna", "gateway"] {
        let shown = answer(viewer);
        assert!(!shown.contains(VALUE) && shown.contains(MASK), "{subject} for {viewer}: {shown}");
    }
}

fn assert_answers_are_masked(teams: &TeamCluster, version: &str) {
    let marathon_paths = format!(
        "/v2/apps {APP} /v2/apps/shop/* {APP}/versions/{version} {APP}/versions?embed=changes /v2/groups /v2/groups/shop/apps \
         /v2/queue /v2/pods /v2/pods/shop/pod /v2/pods/shop/pod::status"
    );
    let paths: [(SocketAddr, &str); 4] = [
        (teams.marathon.address(), &marathon_paths),
        (teams.chronos.address(), "/scheduler/jobs /scheduler/jobs/search /scheduler/job/report"),
        (teams.cluster.master(), "/state /tasks"),
        (teams.cluster.agent(), "/state /containers"),
    ];
    for (server, paths) in paths {
        for path in paths.split_whitespace() {
            assert_masked(path, |user| get(user, server, path).expect(200).text());
        }
    }

    let call = json!({"type": "GET_STATE"});
    for server in [teams.cluster.master(), teams.cluster.agent()] {
        assert_masked("GET_STATE", |user| send(user, server, "POST", "/api/v1", &call).expect(200).text());
    }

    let shown = get("anna", teams.marathon.address(), APP).json()["app"].take();
    assert_eq!(shown["env"], json!({"DB_PASSWORD": MASK, "MODE": MASK}));
    assert_eq!(shown["labels"], json!({"tier": "data"}));
    let changes = get("anna", teams.marathon.address(), &format!("{APP}/versions?embed=changes")).text();
    assert!(changes.contains("env.MODE"), "{changes}");
}

fn assert_events_are_masked(teams: &TeamCluster) {
    let users = ["ben", "anna", "gateway"];
    let marathon_streams = users.map(|user| {
        request(user, "GET", "/v2/events", &Value::Null).events(teams.marathon.address()).or_fail("events")
    });
    let master_streams = users.map(|user| {
        let subscription = request(user, "POST", "/api/v1", &json!({"type": "SUBSCRIBE"}));
        let stream = subscription.stream(teams.cluster.master()).or_fail("events").1.or_fail("a stream");
        next_with(&stream, "SUBSCRIBED");
        stream
    });
    send("ben", teams.marathon.address(), "PUT", APP, &app("hunter6")).expect(200);

    for (streams, kind) in [(&marathon_streams, "api_post_event"), (&master_streams, "TASK_ADDED")] {
        let events = streams.each_ref().map(|stream| next_with(stream, kind));
        assert_masked(kind, |user| events[users.iter().position(|name| *name == user).or_fail(user)].clone());
    }
}

fn assert_masks_are_never_deployed(teams: &TeamCluster) {
    let marathon = teams.marathon.address();
    let chronos = teams.chronos.address();
    let forced = format!("{APP}?force=true");
    let app = get("anna", marathon, APP).json()["app"].take();
    assert!(send("ben", marathon, "PUT", &forced, &app).expect(422).text().contains(MASK));
    let pod = get("anna", marathon, "/v2/pods/shop/pod").json();
    assert!(
        send("ben", marathon, "PUT", "/v2/pods/shop/pod?force=true", &pod).expect(422).text().contains(MASK)
    );
    let job = get("anna", chronos, JOB).json();
    assert!(send("ben", chronos, "POST", "/scheduler/iso8601", &job).expect(400).text().contains(MASK));

    // A dry run would list the old values.
    send("anna", marathon, "PUT", &format!("{APP}?dryRun=true"), &json!({"env": {}})).expect(403);
    send("anna", marathon, "POST", "/v2/apps?dryRun=true", &json!({"apps": [{"id": "/shop/db", "env": {}}]}))
        .expect(403);

    // The change of a group repeats the definitions that its author may only view.
    teams.change_grants(&json!({"grant": {"who": "anna", "role": "edit", "path": "/shop/db"}}));
    eventually("anna edits the app", || get("anna", marathon, APP).text().contains(VALUE).then_some(()));
    send("anna", marathon, "PUT", "/v2/groups/shop?force=true", &json!({"scaleBy": 2})).expect(200);
    assert_eq!(get("ben", marathon, "/v2/pods/shop/pod").json()["environment"]["A"], "hunter4");
}

#[test]
#[ignore = "needs root"]
fn viewers_get_masks_which_are_never_deployed() {
    needs!();
    let mut teams = TeamCluster::start(gateway_addresses(), &[]);
    let logins = format!("--http_credentials={}", teams.cluster.path("logins").display());
    let realms = ["readonly", "readwrite"].map(|realm| format!("--authenticate_http_{realm}"));
    teams.cluster.options().agent.extend(realms.into_iter().chain([logins]));
    teams.cluster.kill_agent();
    teams.cluster.launch_agent();
    eventually("the agent is back", || {
        let reply = request("ops", "GET", "/state", &Value::Null).send(teams.cluster.agent()).ok()?;
        (reply.status == 200).then_some(())
    });
    // This viewer sees all rows, which takes other ways through the servers.
    teams.change_grants(&json!({"grant": {"who": "gateway", "role": "view", "path": "/"}}));
    let version = deploy(&teams);

    assert_answers_are_masked(&teams, &version);
    assert_events_are_masked(&teams);
    assert_masks_are_never_deployed(&teams);
}
