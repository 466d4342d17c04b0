//! PUT and PATCH of apps.

use marathon::api::Refusal;
use marathon::api::change::{Update, create_app, delete_app, update_app, update_apps};
use marathon::logic::{Change, Count, PathId, Target};
use serde_json::{Value, json};

use crate::scheduler::{Scheduler, cluster};

const PUT: Update = Update { partial: true, create: true };
const PATCH: Update = Update { partial: true, create: false };

fn put(scheduler: &Scheduler, body: Value) -> Result<Target, Refusal> {
    let web = PathId::new("/web");
    let mut change: Change = update_app(&scheduler.view(), &cluster(), &web, &body, PUT)?;
    Ok(change.apps.remove(&web).unwrap().target.unwrap())
}

fn with(body: Value) -> Scheduler {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", body);
    scheduler.run_all();
    scheduler
}

fn stored(target: &Target, pointer: &str) -> Value {
    serde_json::to_value(&target.spec).unwrap().pointer(pointer).cloned().unwrap_or_default()
}

#[test]
fn omitted_fields_are_preserved() {
    let scheduler = with(json!({"cmd": "run 1", "mem": 64, "instances": 3, "env": {"A": "1", "B": "2"}}));
    let target = put(&scheduler, json!({"env": {"A": "3"}, "mem": null})).unwrap();
    assert_eq!(
        (target.count, stored(&target, "/mem"), stored(&target, "/env")),
        (3.into(), json!(64), json!({"A": "3"}))
    );
    let replace = Update { partial: false, create: true };
    let body = json!({"cmd": "run 2"});
    let change = update_app(&scheduler.view(), &cluster(), &PathId::new("/web"), &body, replace).unwrap();
    let target = change.apps.values().next().unwrap().target.clone().unwrap();
    assert_eq!((target.count, stored(&target, "/mem")), (1.into(), json!(128)));
}

#[test]
fn updating_a_field_clears_its_aliases() {
    let scheduler = with(json!({"cmd": "run 1", "portDefinitions": [{"port": 9000}, {"port": 9001}]}));
    let target = put(&scheduler, json!({"args": ["run", "2"]})).unwrap();
    assert_eq!(stored(&target, "/cmd"), json!(null));
    let target = put(&scheduler, json!({"ports": [9002]})).unwrap();
    assert_eq!(stored(&target, "/portDefinitions/0/port"), json!(9002));
    let docker = json!({"image": "nginx", "network": "BRIDGE", "portMappings": [{"containerPort": 80}]});
    let target = put(&scheduler, json!({"container": {"type": "DOCKER", "docker": docker}})).unwrap();
    assert_eq!(stored(&target, "/networks/0/mode"), json!("container/bridge"));
    assert_eq!(target.spec.port_mappings().len(), 1, "ports of the host's network are gone");

    let interfaces = json!([{"networkName": "blue", "interfaceName": "eth0"}]);
    let body = json!({"container": {"docker": {"image": "nginx"}, "networkInterfaces": interfaces}});
    let bridge = json!({"cmd": "run 1", "networks": [{"mode": "container/bridge"}]});
    for scheduler in [scheduler, with(bridge), with(body.clone())] {
        let target = put(&scheduler, body.clone()).unwrap();
        assert_eq!(stored(&target, "/networks/0/name"), json!("blue"));
        assert_eq!(target.spec.port_definitions, None);
    }
}

#[test]
fn stale_ports_field_in_a_resubmitted_app_is_ignored() {
    let scheduler = with(json!({"cmd": "run 1", "ports": [9000, 9001]}));
    let web = PathId::new("/web");
    let answer = |scheduler: &Scheduler| {
        scheduler.view().app_json(scheduler.now, &web, marathon::api::json::Embed::LIST).unwrap()
    };
    let mut changed = answer(&scheduler);
    changed["portDefinitions"].as_array_mut().unwrap().remove(0);
    assert_eq!(put(&scheduler, changed).unwrap().spec.service_ports().collect::<Vec<u16>>(), [9001]);
    // Old clients only know ports, and don't mean to change them.
    let same = put(&scheduler, json!({"ports": [9000, 9001], "instances": 2})).unwrap();
    assert_eq!(same.spec, *scheduler.view().app(&web).unwrap().1.spec);

    let docker = json!({"image": "nginx", "network": "BRIDGE", "portMappings": [{"containerPort": 80}, {}]});
    let scheduler = with(json!({"container": {"docker": docker}}));
    let mut changed = answer(&scheduler);
    changed["container"]["portMappings"].as_array_mut().unwrap().pop();
    assert_eq!(put(&scheduler, changed).unwrap().spec.port_mappings().len(), 1);
}

#[test]
fn either_uris_or_fetch_can_be_updated() {
    let fetch = json!([{"uri": "http://a/tool", "executable": true}]);
    let scheduler = with(json!({"cmd": "run 1", "fetch": fetch}));
    let web = PathId::new("/web");
    let answer = scheduler.view().app_json(scheduler.now, &web, marathon::api::json::Embed::LIST).unwrap();
    assert_eq!(
        (&answer["uris"], &answer["fetch"][0]["uri"]),
        (&json!(["http://a/tool"]), &json!("http://a/tool"))
    );
    let with = |key: &str, value: Value| {
        let mut changed = answer.clone();
        changed[key] = value;
        let target = put(&scheduler, changed).unwrap();
        target.spec.fetch.iter().map(|fetch| (fetch.uri.clone(), fetch.executable)).collect::<Vec<_>>()
    };
    assert_eq!(with("uris", json!(["http://a/b"])), [("http://a/b".to_owned(), false)]);
    assert_eq!(with("fetch", json!([{"uri": "http://a/c"}])), [("http://a/c".to_owned(), false)]);
    assert!(with("fetch", json!([])).is_empty());
    // Clients that only know `uris` don't mean to change `fetch`.
    let same = put(&scheduler, json!({"uris": ["http://a/tool"], "instances": 2})).unwrap();
    assert!(same.spec.fetch[0].executable);
}

#[test]
fn resubmitting_a_returned_app_changes_nothing() {
    let docker = json!({"image": "nginx", "network": "BRIDGE", "portMappings": [{"containerPort": 80}, {}]});
    let strategy = json!({"inactiveAfterSeconds": 60, "expungeAfterSeconds": 90});
    for body in [
        json!({"cmd": "run 1"}),
        json!({"cmd": "run 1", "ports": [0, 0], "constraints": [["hostname", "unique"]], "cpus": 0.1}),
        json!({"args": ["run", "1"], "ports": [], "unreachableStrategy": strategy}),
        json!({"container": {"type": "DOCKER", "docker": docker}, "healthChecks": [{}]}),
        json!({"cmd": "run 1", "networks": [{"mode": "container/bridge"}], "container": {"type": "MESOS", "portMappings": []}}),
        json!({"cmd": "run 1", "instances": "ALL", "labels": {"tier": "1"}}),
        json!({"cmd": "run 1", "fetch": [{"uri": "http://a/b.jar", "cache": true, "destPath": "c/b.jar"}]}),
        json!({"cmd": "run 1", "requirePorts": true, "ports": [31005], "resourceLimits": {"mem": "unlimited"}}),
    ] {
        let scheduler = with(body.clone());
        let view = scheduler.view();
        let web = PathId::new("/web");
        let goal = view.app(&web).unwrap().1;
        let answer = view.app_json(scheduler.now, &web, marathon::api::json::Embed::SINGLE).unwrap();
        let target =
            put(&scheduler, answer.clone()).unwrap_or_else(|refusal| panic!("{answer}: {}", refusal.body));
        assert_eq!((&target.spec, target.count), (&*goal.spec, goal.count), "{body}");
        // A new app with the same definition differs only in its id.
        let mut copy = answer;
        copy["id"] = json!("/copy");
        let change =
            create_app(&view, &cluster(), &copy).unwrap_or_else(|refusal| panic!("{copy}: {}", refusal.body));
        assert_eq!(change.apps.values().next().unwrap().target.as_ref().unwrap().spec, *goal.spec);
    }
}

#[test]
fn numeric_instance_count_turns_off_all_agents_mode() {
    let scheduler = with(json!({"cmd": "run 1", "instances": "all", "labels": {"tier": "1"}}));
    let target = put(&scheduler, json!({"cpus": 2})).unwrap();
    assert_eq!((target.count, stored(&target, "/labels")), (Count::All, json!({"tier": "1"})));
    let target = put(&scheduler, json!({"instances": 3})).unwrap();
    assert_eq!((target.count, stored(&target, "/labels")), (3.into(), json!({"tier": "1"})));
    let back = put(&scheduler, json!({"labels": {"TEPUI_INSTANCES": "all"}, "instances": 3})).unwrap();
    assert_eq!((back.count, stored(&back, "/labels")), (Count::All, json!({})));
    assert_eq!(put(&scheduler, json!({"labels": {"TEPUI_INSTANCES": "3"}})).unwrap_err().status, 422);
}

#[test]
fn update_with_only_a_version_rolls_back_to_it() {
    let mut scheduler = with(json!({"cmd": "run 1", "instances": 2}));
    let version = scheduler.view().app(&PathId::new("/web")).unwrap().1.version;
    scheduler.put("/web", json!({"cmd": "run 2", "instances": 1}));
    let target = put(&scheduler, json!({"version": version})).unwrap();
    assert_eq!((target.count, target.spec.cmd.as_deref()), (2.into(), Some("run 1")));
    let refusal = put(&scheduler, json!({"version": "2001-01-01T00:00:00.000Z"})).unwrap_err();
    let message = "App '/web' does not exist in version 2001-01-01T00:00:00.000Z";
    assert_eq!((refusal.status, refusal.body), (404, json!({"message": message})));
    for (body, path, error) in [
        (
            json!({"version": version, "cpus": 2}),
            "/",
            "The 'version' field may only be combined with the 'id' field.",
        ),
        (json!({"version": "latest"}), "/version", "error.expected.date.isoformat"),
        (json!({"version": 5}), "/version", "error.expected.date.isoformat"),
    ] {
        let refusal = put(&scheduler, body).unwrap_err();
        let detail = &refusal.body["details"][0];
        assert_eq!(
            (refusal.status, &detail["path"], &detail["errors"][0]),
            (422, &json!(path), &json!(error))
        );
    }
    let target = put(&scheduler, json!({"id": "/other", "version": version, "cmd": null})).unwrap();
    assert_eq!(target.spec.cmd.as_deref(), Some("run 1"), "an id may be there, and null is nothing");
}

#[test]
fn put_creates_and_patch_doesnt() {
    let scheduler = with(json!({"cmd": "run 1"}));
    let view = scheduler.view();
    let (new, body) = (PathId::new("/new"), json!({"cmd": "run 1"}));
    assert!(update_app(&view, &cluster(), &new, &body, PUT).is_ok());
    let refusal = update_app(&view, &cluster(), &new, &body, PATCH).unwrap_err();
    assert_eq!((refusal.status, refusal.body), (404, json!({"message": "App '/new' does not exist"})));
    assert_eq!(delete_app(&view, &new).unwrap_err().status, 404);
    let again = create_app(&view, &cluster(), &json!({"id": "web", "cmd": "run 1"})).unwrap_err();
    assert_eq!(
        (again.status, &again.body["message"]),
        (409, &json!("An app with id [/web] already exists."))
    );
    let both = json!([{"id": "/web", "instances": 2}, {"id": "/new", "cmd": "run 1"}]);
    assert_eq!(update_apps(&view, &cluster(), &both, PUT).unwrap().apps.len(), 2);
    assert_eq!(update_apps(&view, &cluster(), &both, PATCH).unwrap_err().status, 404);
}

#[test]
fn service_ports_are_assigned_and_kept() {
    let mut scheduler = with(json!({"cmd": "run 1", "ports": [0, 0]}));
    let ports = |scheduler: &Scheduler, id: &str| -> Vec<u16> {
        scheduler.view().app(&PathId::new(id)).unwrap().1.spec.service_ports().collect()
    };
    let first = ports(&scheduler, "/web");
    assert!(first[0] != first[1] && first.iter().all(|port| (10_000..20_000).contains(port)));
    scheduler.put("/other", json!({"cmd": "run 1"}));
    assert!(!first.contains(&ports(&scheduler, "/other")[0]));
    scheduler.put("/web", json!({"cmd": "run 2", "ports": [0, 0]}));
    assert_eq!(ports(&scheduler, "/web"), first);
}

#[test]
fn bulk_app_updates_are_atomic() {
    let scheduler = with(json!({"cmd": "run 1"}));
    let send = |body: Value| update_apps(&scheduler.view(), &cluster(), &body, PUT);
    let new = |body: Value| {
        let change = send(json!([body])).unwrap();
        change.apps[&PathId::new("/new")]
            .target
            .as_ref()
            .unwrap()
            .spec
            .port_definitions
            .as_ref()
            .unwrap()
            .len()
    };
    // Marathon: such an app has no port.
    assert_eq!(new(json!({"id": "/new", "cmd": "run 1"})), 0);
    assert_eq!(new(json!({"id": "/new", "cmd": "run 1", "healthChecks": [{}]})), 1);
    for (body, path, error) in [
        (json!({"id": "/web"}), "/", "error.expected.jsarray"),
        (json!([{"id": "/web"}, {"cpus": 1}]), "(1)/id", "error.path.missing"),
        (json!([{"id": "/web"}, {"id": "/new", "cpus": []}]), "(1)/cpus", "error.expected.jsnumber"),
        (json!([{"id": "/web"}, {"id": "web"}]), "(1)/id", "/web is listed twice"),
    ] {
        let refusal = send(body).unwrap_err();
        let detail = &refusal.body["details"][0];
        assert_eq!(
            (refusal.status, &detail["path"], &detail["errors"][0]),
            (422, &json!(path), &json!(error))
        );
    }
}

/// Marathon: independent of the app's group.
#[test]
fn relative_dependencies_resolve_from_the_root() {
    let mut scheduler = Scheduler::new();
    scheduler.post(json!({"id": "/shop/web", "cmd": "run 1", "dependencies": ["shop/db"]})).unwrap();
    let web = PathId::new("/shop/web");
    for update in [PUT, Update { partial: false, create: true }] {
        let body = json!({"cmd": "run 2", "dependencies": ["shop/db"]});
        let change = update_app(&scheduler.view(), &cluster(), &web, &body, update).unwrap();
        let target = change.apps[&web].target.as_ref().unwrap();
        assert_eq!(target.spec.dependencies, [PathId::new("/shop/db")]);
    }
}
