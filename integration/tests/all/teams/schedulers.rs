//! Grants hold at each route of Marathon, Chronos and the gateway.

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;

use integration::client::Next;
use integration::docs::repository;
use integration::eventually::default_timeout;
use integration::{OrFail, eventually, needs};
use serde_json::{Value, json};

use super::{TeamCluster, gateway_addresses, get, request, send};

/// Part of the names of everything that belongs to the other team.
const OTHER: &str = "vault";

/// A path for each route. `G` is a group, `J` a job, `T` a task, `V` a version and `D` a deployment.
const MARATHON: &[(&str, &str)] = &[
    ("Ping", "/ping"),
    ("Metrics", "/metrics"),
    ("Prometheus", "/metrics/prometheus"),
    ("Audit", "/audit"),
    ("Start", "/"),
    ("Info", "/v2/info"),
    ("Leader", "/v2/leader"),
    // The stream has a test of its own.
    ("Events", ""),
    ("Logging", "/logging"),
    ("Overview", "/overview/apps /overview/apps?stack=* /overview/apps?id=/{G}/web"),
    ("Problems", "/overview/problems"),
    ("Secrets", "/overview/secrets"),
    ("Stack", "/overview/stack?name={G}"),
    ("Addresses", "/overview/addresses?id=/{G}/web /overview/addresses?stack={G}"),
    ("Plugins", "/v2/plugins"),
    ("Apps", "/v2/apps?embed=apps.tasks&embed=apps.deployments"),
    ("App", "/v2/apps/{G}/web /v2/apps/{G}/web?dryRun=true /v2/apps/{G}/new"),
    ("AppsBelow", "/v2/apps/* /v2/apps/{G}/*"),
    ("Restart", "/v2/apps/{G}/web/restart"),
    ("AppTasks", "/v2/apps/{G}/web/tasks"),
    ("TasksBelow", "/v2/apps/*/tasks /v2/apps/{G}/*/tasks"),
    ("AppTask", "/v2/apps/{G}/web/tasks/{T}"),
    ("AppVersions", "/v2/apps/{G}/web/versions?embed=changes"),
    ("AppVersion", "/v2/apps/{G}/web/versions/{V}"),
    ("Group", "/v2/groups /v2/groups/{G} /v2/groups?dryRun=true"),
    ("GroupApps", "/v2/groups/apps /v2/groups/{G}/apps"),
    ("GroupVersions", "/v2/groups/versions /v2/groups/{G}/versions"),
    ("GroupVersion", "/v2/groups/versions/{V} /v2/groups/{G}/versions/{V}"),
    ("Tasks", "/v2/tasks"),
    ("KillTasks", "/v2/tasks/delete"),
    ("Queue", "/v2/queue?embed=explanation&embed=lastUnusedOffers"),
    ("Delay", "/v2/queue/{G}/pod/delay"),
    ("Moves", "/v2/agents/S0/moves"),
    ("Volumes", "/v2/volumes"),
    ("Deployments", "/v2/deployments"),
    ("Deployment", "/v2/deployments/{D} /v2/deployments/{D}?force=true"),
    ("Pods", "/v2/pods"),
    ("PodStatuses", "/v2/pods/::status"),
    ("Pod", "/v2/pods/{G}/pod /v2/pods/{G}/pod::status /v2/pods/{G}/pod::versions /v2/pods/{G}/pod::restart"),
];
const CHRONOS: &[(&str, &str)] = &[
    ("Ping", "/ping"),
    ("Metrics", "/metrics"),
    ("Prometheus", "/metrics/prometheus"),
    ("Audit", "/audit"),
    ("Start", "/"),
    ("Leader", "/leader"),
    ("Info", "/v2/info"),
    ("Create", "/scheduler/iso8601"),
    ("Jobs", "/scheduler/jobs"),
    ("Summary", "/scheduler/jobs/summary"),
    ("Overview", "/overview/jobs"),
    ("Problems", "/overview/problems"),
    ("Secrets", "/overview/secrets"),
    ("Search", "/scheduler/jobs/search"),
    ("Job", "/scheduler/job/{J}"),
    ("Success", "/scheduler/job/success/{J}"),
    ("Stat", "/scheduler/job/stat/{J}"),
    ("History", "/scheduler/job/history/{J}"),
    ("Progress", "/scheduler/job/{J}/task/1/progress"),
    ("KillTasks", "/scheduler/task/kill/{J}"),
    ("TaskStatus", "/scheduler/task/1"),
    ("GraphDot", "/scheduler/graph/dot"),
    ("GraphCsv", "/scheduler/graph/csv"),
    ("Stats", "/scheduler/stats/mean"),
];
const GATEWAY: &[(&str, &str)] = &[
    ("Home", "/"),
    ("Console", "/ui/ /ui/stacks /ui/apps /ui/jobs /ui/app/{G}/web /ui/job/{J} /ui/edit/{G}/web"),
    ("ConsoleFile", "/ui/console.css"),
    ("SignInPage", "/login"),
    ("Invitation", "/ui/invitation"),
    ("SingleSignOn", "/ui/sign-in/oidc"),
    ("Login", "/acs/api/v1/auth/login"),
    ("SignOut", "/logout"),
    ("Providers", "/acs/api/v1/auth/providers"),
    ("Version", "/dcos-metadata/dcos-version.json"),
    ("IngressCheck", "/ingress/check"),
    ("UiConfig", "/dcos-metadata/ui-config.json"),
    ("Metadata", "/metadata"),
    ("BuildInfo", "/pkgpanda/active.buildinfo.full.json"),
    ("Authorities", "/ca/dcos-ca.crt"),
    ("Health", "/health"),
    ("Metrics", "/metrics/snapshot"),
    ("Prometheus", "/metrics"),
    ("Server", "/mesos/state /marathon/v2/apps /marathon/v2/apps/{G}/web /service/chronos/scheduler/job/{J}"),
    ("Service", "/service/{G}/"),
    ("AddSlash", "/mesos"),
    ("Unavailable", "/package/list"),
    ("Unknown", "/nothing"),
];

/// The paths of a table above, which must have a row for each variant of `Route` in this file.
fn paths(table: &[(&str, &'static str)], file: &str) -> Vec<&'static str> {
    let text = fs::read_to_string(repository().join(file)).or_fail(file);
    let routes = text.split_once("enum Route").and_then(|(_, rest)| rest.split_once("\n}")).or_fail(file).0;
    let names = routes.lines().skip(1).filter_map(|line| line.trim().split(['(', ',']).next());
    let names: BTreeSet<&str> = names.filter(|name| !name.starts_with("//")).collect();
    assert_eq!(table.iter().map(|(name, _)| *name).collect::<BTreeSet<_>>(), names, "the routes of {file}");
    table.iter().flat_map(|(_, paths)| paths.split_whitespace()).collect()
}

fn app(id: &str) -> Value {
    let service = id.split('/').nth(1);
    json!({
        "id": id, "cmd": "exec python3 -m http.server --bind $HOST $PORT0", "cpus": 0.1, "mem": 64,
        // The app tries to appear at another path.
        "labels": {"DCOS_SERVICE_NAME": service, "DCOS_SERVICE_PORT_INDEX": "0", "tepui.path": "/shop/web"},
    })
}

fn job(name: &str, group: &str) -> Value {
    json!({"name": name, "group": group, "schedule": "R/2100-01-01T00:00:00Z/P1D", "command": "true"})
}

/// Creates an app that runs, a pod that waits, and a job. Returns the values for paths.
fn create_team(teams: &TeamCluster, group: &str) -> [(&'static str, String); 5] {
    let marathon = teams.marathon.address();
    let version =
        send("ops", marathon, "POST", "/v2/apps", &app(&format!("/{group}/web"))).expect(201).json();
    let container =
        json!({"name": "c", "exec": {"command": {"shell": "true"}}, "resources": {"cpus": 999, "mem": 32}});
    let pod = json!({"id": format!("/{group}/pod"), "containers": [container]});
    let pod = send("ops", marathon, "POST", "/v2/pods", &pod).expect(201);
    let name = format!("{group}-job");
    send("ops", teams.chronos.address(), "POST", "/scheduler/iso8601", &job(&name, group)).expect(204);
    let task = eventually("the app runs", || {
        let app = get("ops", marathon, &format!("/v2/apps/{group}/web")).json()["app"].take();
        let is_deployed = app["tasksRunning"] == 1 && app["deployments"] == json!([]);
        if is_deployed { app["tasks"][0]["id"].as_str().map(str::to_owned) } else { None }
    });
    let service = format!("/service/{group}/");
    eventually("it is a service", || {
        (get("ops", teams.gateway.address(), &service).status == 200).then_some(())
    });
    [
        ("{G}", group.to_owned()),
        ("{J}", name),
        ("{T}", task),
        ("{V}", version["version"].as_str().or_fail("a version").to_owned()),
        ("{D}", pod.header("marathon-deployment-id").or_fail("a deployment").to_owned()),
    ]
}

/// All that a request could change.
fn everything(teams: &TeamCluster) -> Vec<Value> {
    let get_from_marathon = |path| get("ops", teams.marathon.address(), path).expect(200).json();
    let mut all = ["/v2/apps?embed=apps.tasks", "/v2/pods", "/v2/deployments", "/logging"]
        .map(get_from_marathon)
        .to_vec();
    all.push(get("ops", teams.chronos.address(), "/scheduler/jobs/summary").expect(200).json());
    all
}

/// Sends each method with each body to a path, and checks that no response shows something of the other team.
fn try_all(name: &str, server: SocketAddr, path: &str, bodies: &[Value]) {
    for method in ["GET", "POST", "PUT", "PATCH", "DELETE"] {
        for body in if ["GET", "DELETE"].contains(&method) { &[Value::Null][..] } else { bodies } {
            let reply = send(name, server, method, path, body);
            let (status, text) = (reply.status, reply.text());
            // A refusal may repeat the request.
            let is_repeated = (status >= 400 || path.starts_with("/scheduler/job/success/"))
                && format!("{path} {body}").contains(OTHER);
            assert!(
                is_repeated || !text.contains(OTHER),
                "{method} {path} {body} by {name}: {status} {text}"
            );
            assert!(!text.contains("Directory listing"), "{method} {path} by {name} reaches an app");
            assert!(status < 500 || status == 501, "{method} {path}: {status} {text}");
            // Only these may be different with another body.
            if ![400, 403, 409, 422].contains(&status) {
                break;
            }
        }
    }
}

#[test]
#[ignore = "needs root"]
fn no_route_exposes_or_changes_other_teams_objects() {
    needs!("python3");
    let teams = TeamCluster::start(gateway_addresses(), &[]);
    let [shop, other] = ["shop", OTHER].map(|group| create_team(&teams, group));
    let before = everything(&teams);
    let servers = [
        (teams.marathon.address(), paths(MARATHON, "frameworks/marathon/src/api/routes.rs")),
        (teams.chronos.address(), paths(CHRONOS, "frameworks/chronos/src/api/routes.rs")),
        (teams.gateway.address(), paths(GATEWAY, "services/gateway/src/operators/routes.rs")),
    ];
    for (name, values) in [("anna", &shop), ("anna", &other), ("ben", &other)] {
        let fill =
            |text: &str| values.iter().fold(text.to_owned(), |text, (key, value)| text.replace(key, value));
        let bodies = [
            json!({"instances": 0, "level": "debug", "enforceRole": true, "ids": [fill("{T}")]}),
            app(&fill("/{G}/new")),
            json!([{"id": fill("/{G}/web"), "instances": 2}]),
            json!({"id": fill("/{G}"), "scaleBy": 2}),
            job(&fill("{J}"), "/shop"),
        ];
        let bodies = [&bodies[..4], &bodies[4..], &bodies[..1]];
        std::thread::scope(|scope| {
            for ((server, paths), bodies) in servers.iter().zip(bodies) {
                scope
                    .spawn(move || paths.iter().for_each(|path| try_all(name, *server, &fill(path), bodies)));
            }
        });
    }
    assert_eq!(everything(&teams), before);
    for (server, path) in
        [(0, "/v2/apps"), (0, "/v2/deployments"), (1, "/scheduler/jobs"), (2, "/mesos/tasks")]
    {
        let text = get("anna", servers[server].0, path).expect(200).text();
        assert!(text.contains("/shop"), "{path}: {text}");
    }
    get("ben", teams.gateway.address(), "/service/shop/").expect(200);
    for (server, paths) in &servers[..2] {
        check_audit_paths(*server, paths, &shop);
    }
}

/// Tries to change the team's objects by each route as its member, and checks that the audit log has their paths.
fn check_audit_paths(server: SocketAddr, paths: &[&str], values: &[(&str, String)]) {
    let fill =
        |text: &str| values.iter().fold(text.to_owned(), |text, (key, value)| text.replace(key, value));
    let body = json!({"instances": 1, "ids": [fill("{T}")]});
    for method in ["POST", "PUT", "PATCH", "DELETE"] {
        for path in paths.iter().rev() {
            send("ben", server, method, &fill(path), if method == "DELETE" { &Value::Null } else { &body });
        }
    }
    crate::audit::assert_changes_have_paths(&get("ops", server, "/audit?limit=1000").expect(200).json());
}

#[test]
#[ignore = "needs root"]
fn a_quota_covers_the_apps_and_jobs_of_a_group_without_a_policy() {
    needs!();
    let teams = TeamCluster::start(gateway_addresses(), &[]);
    let marathon = teams.marathon.address();
    let master = teams.cluster.master();
    let quota = json!({"role": "shop", "limits": {"cpus": {"value": 1}}});
    let call = json!({"type": "UPDATE_QUOTA", "update_quota": {"quota_configs": [quota]}});
    send("ops", master, "POST", "/api/v1", &call).expect(200);
    send("ops", marathon, "POST", "/v2/groups", &json!({"id": "/shop", "enforceRole": true})).expect(201);
    for method in ["PATCH", "PUT", "DELETE"] {
        send("ben", marathon, method, "/v2/groups/shop", &json!({"enforceRole": false})).expect(403);
    }
    let job = json!({"name": "now", "group": "/shop", "command": "true", "disk": 1});
    send("ben", teams.chronos.address(), "POST", "/scheduler/iso8601", &job).expect(204);
    let role = eventually("the job has a task", || {
        get("ben", master, "/tasks").json()["tasks"][0]["role"].as_str().map(str::to_owned)
    });
    assert_eq!(role, "shop");
}

#[test]
#[ignore = "needs root"]
fn editors_can_change_their_apps_and_jobs_without_a_master() {
    needs!();
    let mut teams = TeamCluster::start(gateway_addresses(), &[]);
    let (marathon, chronos) = (teams.marathon.address(), teams.chronos.address());
    let events = request("anna", "GET", "/v2/events", &Value::Null).events(marathon).or_fail("events");
    let idle = |id: &str| json!({"id": id, "cmd": "true", "instances": 0});
    send("ops", marathon, "POST", "/v2/apps", &idle("/vault/web")).expect(201);
    send("ben", marathon, "POST", "/v2/apps", &idle("/shop/web")).expect(201);
    loop {
        let Next::Record(event) = events.next(default_timeout()) else { panic!("the deployment has no end") };
        assert!(!event.to_string().contains(OTHER), "{event}");
        if event["eventType"] == "deployment_success" {
            break;
        }
    }
    let refused = send("ben", marathon, "POST", "/v2/apps", &idle("/shopping")).expect(403).json();
    let why = "ben is not allowed to deploy or change this workload: this needs the role edit at /shopping";
    assert_eq!(refused["message"], format!("{why}; ids that you may edit look like /shop/shopping"));
    send("ben", marathon, "PUT", "/v2/groups/shop", &json!({"apps": [idle("api")]})).expect(200);

    let put = |name: &str, job: &Value| send(name, chronos, "POST", "/scheduler/iso8601", job);
    put("ops", &job("audit", OTHER)).expect(204);
    put("ben", &job("nightly", " shop/ ")).expect(204);
    put("ben", &job("nightly", OTHER)).expect(403);
    put("ben", &json!({"name": "after", "group": "shop", "parents": ["audit"], "command": "true"}))
        .expect(400);
    // Without the field a job stays in its group.
    put("ben", &json!({"name": "nightly", "schedule": "@yearly", "command": "true"})).expect(204);
    send("ben", chronos, "PUT", "/scheduler/job/nightly", &Value::Null).expect(204);
    eventually("anna sees the task of the job", || {
        get("anna", teams.cluster.master(), "/tasks").text().contains("/shop/nightly").then_some(())
    });

    teams.cluster.kill_master();
    teams.marathon.kill();
    teams.marathon.resume();
    let apps = get("anna", marathon, "/v2/apps").expect(200).json();
    assert_eq!((&apps["apps"][0]["id"], &apps["apps"][1]), (&json!("/shop/api"), &Value::Null));
    send("anna", marathon, "DELETE", "/v2/apps/shop/api", &Value::Null).expect(403);
}
