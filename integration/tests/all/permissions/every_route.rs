//! A person with `view` on `/shop` tries each route, call and page: they see nothing of others, and change nothing. The
//! lists are read from the servers' own tables.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;

use integration::client::{Next, Reply, Request};
use integration::docs::repository;
use integration::eventually::default_timeout;
use integration::{OrFail, needs, routes};
use serde_json::{Value, json};

use super::{HIDDEN, Shop};

const METHODS: [&str; 4] = ["GET", "POST", "PUT", "DELETE"];

/// The paths of the console's pages, with parameters such as `{task}`.
fn console_paths() -> Vec<String> {
    let text = fs::read_to_string(repository().join("services/console/src/lib.rs")).or_fail("the console");
    let paths = text.split(".route(").skip(1).filter_map(|rest| rest.split('"').nth(1));
    // The path of single sign-on is a constant of another crate.
    let paths: Vec<String> = paths.chain(["/ui/sign-in/oidc"]).map(str::to_owned).collect();
    assert_eq!(paths.len(), text.matches(".route(").count(), "a route isn't read");
    assert!(paths.len() > 15, "{paths:?}");
    paths
}

/// A reservation for the role `shop`, with a volume if it has an id.
fn disk(volume: Option<&str>) -> Value {
    let reservations = json!([{"type": "DYNAMIC", "role": "shop", "principal": "vera"}]);
    let mut disk =
        json!({"name": "disk", "type": "SCALAR", "scalar": {"value": 10}, "reservations": reservations});
    if let Some(id) = volume {
        let persistence = json!({"id": id, "principal": "vera"});
        disk["disk"] =
            json!({"persistence": persistence, "volume": {"container_path": "data", "mode": "RW"}});
    }
    disk
}

fn schedule() -> Value {
    json!({"windows": [{"machine_ids": [{"hostname": "b1"}], "unavailability": {"start": {"nanoseconds": 1}}}]})
}

/// Valid contents of all calls that `view` doesn't allow, by their field.
fn refused_calls(shop: &Shop, server: &str) -> Value {
    let (agent, machines) = (json!({"value": shop.agent}), json!({"machines": [{"hostname": "b1"}]}));
    let level = json!({"level": 3, "duration": {"nanoseconds": 600_000_000_000_i64}});
    let path = if server == "master" { "/master/log".to_owned() } else { shop.sandbox("t-hidden") };
    let mut calls = json!({
        "get_flags": null, "get_metrics": {}, "set_logging_level": level,
        "list_files": {"path": path}, "read_file": {"path": format!("{path}/stdout"), "offset": 0},
    });
    let cpus = json!([{"name": "cpus", "type": "SCALAR", "scalar": {"value": 1}}]);
    let master_calls = json!({
        "update_weights": {"weight_infos": [{"role": "shop", "weight": 2}]},
        "update_quota": {"quota_configs": [{"role": "shop", "limits": {"cpus": {"value": 1}}}]},
        "set_quota": {"quota_request": {"role": "shop", "guarantee": cpus}}, "remove_quota": {"role": "shop"},
        "reserve_resources": {"agent_id": agent, "resources": [disk(None)]},
        "unreserve_resources": {"agent_id": agent, "resources": [disk(None)]},
        "create_volumes": {"agent_id": agent, "volumes": [disk(Some("v"))]},
        "destroy_volumes": {"agent_id": agent, "volumes": [disk(Some("v"))]},
        "grow_volume": {"agent_id": agent, "volume": disk(Some("v")), "addition": disk(None)},
        "shrink_volume": {"agent_id": agent, "volume": disk(Some("v")), "subtract": {"value": 1}},
        "update_maintenance_schedule": {"schedule": schedule()},
        "start_maintenance": machines, "stop_maintenance": machines,
        "drain_agent": {"agent_id": agent}, "deactivate_agent": {"agent_id": agent},
        "reactivate_agent": {"agent_id": agent}, "mark_agent_gone": {"agent_id": agent},
        "teardown": {"framework_id": {"value": shop.scheduler.id()}},
    });
    let [visible, hidden] = [0, 1].map(|index| json!({"container_id": {"value": shop.containers[index]}}));
    let nested = |parent: &Value| json!({"container_id": {"value": "n", "parent": parent["container_id"]}, "command": {"value": "true"}});
    let provider = json!({"info": {"type": "t", "name": "n"}});
    let agent_calls = json!({
        "launch_nested_container": nested(&visible), "launch_nested_container_session": nested(&visible),
        "launch_container": {"container_id": {"value": "s"}, "command": {"value": "true"}, "resources": cpus},
        "wait_container": hidden, "wait_nested_container": nested(&hidden), "attach_container_output": hidden,
        "attach_container_input": {"type": "CONTAINER_ID", "container_id": visible["container_id"]},
        "kill_container": visible, "kill_nested_container": nested(&visible),
        "remove_container": visible, "remove_nested_container": nested(&visible), "prune_images": {},
        "add_resource_provider_config": provider, "update_resource_provider_config": provider,
        "remove_resource_provider_config": {"type": "t", "name": "n"},
        "mark_resource_provider_gone": {"resource_provider_id": {"value": "p"}},
    });
    let more = if server == "master" { master_calls } else { agent_calls };
    calls.as_object_mut().or_fail("calls").extend(more.as_object().or_fail("calls").clone());
    calls
}

/// Valid changes by the master's routes: method, path, body.
fn refused_changes(shop: &Shop) -> Vec<(&'static str, &'static str, String)> {
    let form = |field: &str, volume| format!("slaveId={}&{field}=[{}]", shop.agent, disk(volume));
    let machines = json!([{"hostname": "b1"}]).to_string();
    let grant = json!({"who": "vera", "role": "edit", "path": "/shop"});
    let token = json!({"name": "ci", "role": "view", "path": "/shop", "valid_seconds": 60});
    vec![
        ("POST", "/access", json!({"grant": grant}).to_string()),
        ("POST", "/access", json!({"team": {"name": "shop", "add": ["vera"]}}).to_string()),
        ("POST", "/stacks", json!({"name": "shop", "lease": "a", "change": "acquire"}).to_string()),
        ("POST", "/claims", json!({"share": {"name": "host:a.example", "path": "/shop"}}).to_string()),
        ("POST", "/claims", json!({"release": {"name": "host:a.example", "path": "/shop"}}).to_string()),
        ("POST", "/volumes", json!({"forget": {"path": "/shop/a", "id": "a", "agent_id": "a"}}).to_string()),
        ("POST", "/images/pull", json!({"image": "web", "path": "/shop", "agents": ["all"]}).to_string()),
        ("POST", "/access/teams", json!({"create": {"name": "shop", "add": ["vera"]}}).to_string()),
        ("POST", "/access/tokens", token.to_string()),
        ("POST", "/teardown", format!("frameworkId={}", shop.scheduler.id())),
        ("POST", "/teardown", format!("frameworkId={}", shop.other_scheduler.id())),
        ("POST", "/networks", json!({"name": "n", "subnet": "10.7.0.0/24"}).to_string()),
        ("GET", "/logging/toggle?level=3&duration=10mins", String::new()),
        ("POST", "/reserve", form("resources", None)),
        ("POST", "/unreserve", form("resources", None)),
        ("POST", "/create-volumes", form("volumes", Some("v"))),
        ("POST", "/destroy-volumes", form("volumes", Some("v"))),
        ("POST", "/quota", json!({"role": "shop", "guarantee": []}).to_string()),
        ("DELETE", "/quota/shop", String::new()),
        ("PUT", "/weights", json!([{"role": "shop", "weight": 2}]).to_string()),
        ("POST", "/maintenance/schedule", schedule().to_string()),
        ("POST", "/machine/down", machines.clone()),
        ("POST", "/machine/up", machines),
        ("GET", "/stacks/releases?name=shop&number=1", String::new()),
        ("GET", "/traffic?path=/other/web", String::new()),
        ("POST", "/traffic", json!({"gateway": "127.0.0.1:8000", "number": 0, "apps": []}).to_string()),
        ("GET", "/audit", String::new()),
        ("GET", "/ui/audit", String::new()),
        ("PUT", "/secrets/shop/password", "x".to_owned()),
        ("DELETE", "/secrets/shop/password", String::new()),
    ]
}

/// Gives the hidden role a reservation, a volume, a weight and quota, and its path a secret.
fn hide_resources(shop: &Shop) {
    let send = |request| shop.send("ops", shop.cluster.master(), request);
    for (path, field, volume) in
        [("/reserve", "resources", None), ("/create-volumes", "volumes", Some("shop-data"))]
    {
        let disk = disk(volume).to_string().replace("shop", HIDDEN).replace("vera", "ops");
        send(Request::new("POST", path).body(format!("slaveId={}&{field}=[{disk}]", shop.agent))).expect(202);
    }
    send(Request::new("PUT", "/weights").body(json!([{"role": HIDDEN, "weight": 2}]).to_string()))
        .expect(200);
    let cpus = json!({"name": "cpus", "type": "SCALAR", "scalar": {"value": 1}});
    send(Request::post("/quota", &json!({"role": HIDDEN, "guarantee": [cpus]}))).expect(200);
    send(Request::new("PUT", "/secrets/vault/password").body("x")).expect(200);
}

/// Everything that a request could change, as an admin sees it.
fn snapshot(shop: &Shop) -> BTreeMap<String, Value> {
    let get = |path: &str| shop.get("ops", path).expect(200);
    let pages = ["/access", "/networks", "/quota", "/weights", "/maintenance/schedule", "/tasks"];
    let mut all: BTreeMap<_, _> = pages.into_iter().map(|path| (path.to_owned(), get(path).json())).collect();
    let (state, agent_path) = (get("/state").json(), format!("/agent/{}", shop.agent));
    for field in ["active", "deactivated", "reserved_resources"] {
        all.insert(field.to_owned(), state["slaves"][0][field].clone());
    }
    all.insert("ended frameworks".to_owned(), state["completed_frameworks"].clone());
    all.insert("agent".to_owned(), get(&format!("{agent_path}/state")).json()["frameworks"].clone());
    for path in ["/logging/toggle".to_owned(), format!("{agent_path}/logging/toggle")] {
        all.insert(path.clone(), get(&path).text().into());
    }
    all
}

/// Sends requests as `vera`, and collects the responses that show or allow too much.
struct RouteProbe<'a> {
    shop: &'a Shop,
    wrong: Vec<String>,
}

impl RouteProbe<'_> {
    /// Sends a request. The response may repeat the ids in it, but must have no other.
    fn try_request(&mut self, to: SocketAddr, what: &str, request: Request<'_>) -> u16 {
        let request = request.header("Authorization", self.shop.login("vera"));
        let reply = if what.contains("SUBSCRIBE") {
            let (reply, stream) = request.stream(to).or_fail(what);
            let Next::Record(state) = stream.or_fail(what).next(default_timeout()) else {
                panic!("no state")
            };
            Reply { body: state.to_string().into(), ..reply }
        } else {
            request.send(to).or_fail(what)
        };
        let text = format!("{:?} {}", reply.headers, reply.text());
        let ids = ["t-hidden", &self.shop.containers[1], self.shop.other_scheduler.id()];
        let mut words = ids.into_iter().filter(|id| !what.contains(id)).chain([HIDDEN]);
        if let Some(at) = words.find_map(|word| text.find(word)) {
            let around: String =
                text[text.floor_char_boundary(at.saturating_sub(80))..].chars().take(200).collect();
            self.wrong.push(format!("{what} at {to} shows: {around}"));
        }
        reply.status
    }

    fn expect_refusal(&mut self, to: SocketAddr, what: &str, request: Request<'_>) {
        let status = self.try_request(to, what, request);
        if status != 403 {
            self.wrong.push(format!("{what} at {to}: {status} instead of 403"));
        }
    }

    /// Tries a path with each method, without a query and with one that aims at hidden things.
    fn try_path(&mut self, to: SocketAddr, path: &str) {
        let shop = self.shop;
        let (container, sandbox) = (&shop.containers[1], shop.sandbox("t-hidden"));
        let queries = [
            String::new(),
            "?state=all&limit=1000".to_owned(),
            format!("?task_id=t-hidden&path={sandbox}/stdout&offset=0&container_id={container}"),
            format!("?framework_id={0}&id={0}&path={sandbox}", shop.other_scheduler.id()),
            format!("?agent_id={}&framework_id={1}&id={1}", shop.agent, shop.scheduler.id()),
        ];
        for (method, query) in
            METHODS.iter().flat_map(|method| queries.iter().map(move |query| (method, query)))
        {
            let path = format!("{path}{query}");
            self.try_request(to, &format!("{method} {path}"), Request::new(method, &path));
        }
    }

    /// Tries each call. One that doesn't only read must be listed in [`refused_calls`].
    fn try_calls(&mut self, to: SocketAddr, prefix: &str, server: &str) {
        let (refused, path) = (refused_calls(self.shop, server), format!("{prefix}/api/v1"));
        for name in routes::calls_of(server) {
            let field = name.to_lowercase();
            let mut call = json!({"type": name});
            let Some(content) = refused.get(&field) else {
                assert!(name.starts_with("GET_") || name == "SUBSCRIBE", "{name} has no entry in this test");
                assert_eq!(self.try_request(to, &name, Request::post(&path, &call)), 200, "{name}");
                continue;
            };
            call[field] = content.clone();
            let request = if name == "ATTACH_CONTAINER_INPUT" {
                let record = format!("{}\n{call}", call.to_string().len());
                let request = Request::new("POST", &path).header("Content-Type", "application/recordio");
                request.header("Message-Content-Type", "application/json").body(record)
            } else {
                Request::post(&path, &call)
            };
            self.expect_refusal(to, &call.to_string(), request);
        }
    }

    fn try_console(&mut self) {
        let shop = self.shop;
        let values = [
            ("{framework}", shop.scheduler.id()),
            ("{task}", "t-hidden"),
            ("{agent}", &shop.agent),
            ("{container}", &shop.containers[1]),
            ("{id}", &shop.agent),
        ];
        for path in console_paths() {
            let path = values.iter().fold(path, |path, (name, value)| path.replace(name, value));
            self.try_path(shop.cluster.master(), &path.replace(['{', '}', '*'], ""));
        }
    }
}

#[test]
#[ignore = "needs root"]
fn a_viewer_of_one_path_sees_nothing_of_others_and_changes_nothing() {
    needs!("openssl");
    let shop = Shop::closed();
    let (master, agent, tunnel) =
        (shop.cluster.master(), shop.cluster.agent(), format!("/agent/{}", shop.agent));
    hide_resources(&shop);
    let task_page = |task: &str| format!("/ui/task/{}/{task}", shop.scheduler.id());
    let log = format!("{tunnel}/files/read?offset=0&path={}/stdout", shop.sandbox("t-hidden"));
    // What is searched for is there for an admin, and the viewer sees her own.
    for path in
        ["/state", "/roles", "/slaves", "/access", &format!("{tunnel}/state"), &log, &task_page("t-hidden")]
    {
        assert!(shop.get("ops", path).expect(200).text().contains(HIDDEN), "{path}");
    }
    let search = log.replace("/read?", "/search?");
    assert!(shop.get("ops", &search).expect(200).text().contains(HIDDEN));
    let wait = log.replace("/read?", "/wait?");
    assert_eq!([&log, &search, &wait].map(|path| shop.get("vera", path).status), [403; 3]);
    shop.get("vera", &format!("{tunnel}/files/search?path={}/stdout", shop.sandbox("web"))).expect(200);
    for path in ["/state", "/overview/tasks", &format!("{tunnel}/state"), &task_page("web")] {
        assert!(shop.get("vera", path).expect(200).text().contains("/shop/web"), "{path}");
    }
    assert!(shop.get("vera", &format!("{tunnel}/containers")).text().contains(&shop.containers[0]));
    shop.get("vera", "/traffic?path=/shop/web").expect(200);
    let has_shell = |name| shop.get(name, &task_page("web")).text().contains("Open a shell");
    assert!(has_shell("ed") && !has_shell("vera"));

    let before = snapshot(&shop);
    let mut probe = RouteProbe { shop: &shop, wrong: Vec::new() };
    for (to, prefix, server) in [(master, "", "master"), (agent, "", "agent"), (master, &tunnel, "agent")] {
        for path in routes::paths_of(server) {
            // This page answers only two requests a second.
            if path == "/monitor/statistics" {
                probe.try_request(to, &path, Request::new("GET", &format!("{prefix}{path}")));
            } else {
                probe.try_path(to, &format!("{prefix}{path}"));
            }
        }
        probe.try_calls(to, prefix, server);
    }
    for (method, path, body) in refused_changes(&shop) {
        probe.expect_refusal(
            master,
            &format!("{method} {path} {body}"),
            Request::new(method, path).body(body),
        );
    }
    probe.try_console();
    let page = format!("/ui/agent/{}", shop.agent);
    probe.expect_refusal(master, &page, Request::new("POST", &page).body("action=deactivate"));
    let shell = format!("/ui/terminal/{}/{}/0123456789abcdef", shop.agent, shop.containers[0]);
    probe.expect_refusal(master, &shell, Request::new("PUT", &shell));
    assert!(probe.wrong.is_empty(), "{}", probe.wrong.join("\n"));
    assert_eq!(snapshot(&shop), before);
    check_audit_paths(&shop);
}

/// Makes the master's changes as an admin, and checks that the audit log has their paths. This wrecks the cluster.
fn check_audit_paths(shop: &Shop) {
    let master = shop.cluster.master();
    // A pull would need a registry.
    for (method, path, body) in
        refused_changes(shop).into_iter().filter(|(_, path, _)| *path != "/images/pull")
    {
        shop.send("ops", master, Request::new(method, path).body(body));
    }
    for (field, content) in refused_calls(shop, "master").as_object().or_fail("calls") {
        let mut call = json!({"type": field.to_uppercase()});
        call[field] = content.clone();
        shop.send("ops", master, Request::post("/api/v1", &call));
    }
    crate::audit::assert_changes_have_paths(&shop.get("ops", "/audit?limit=1000").expect(200).json());
}
