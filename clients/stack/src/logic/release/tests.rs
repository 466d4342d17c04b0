//! What a release records, and what a rollback makes of it.

use std::collections::{BTreeMap, BTreeSet};

use client::view;
use compose::stack::{Condition, Kind, Need, Stack};
use model::overview::FieldChange;
use model::releases::ReleaseSummary;
use serde_json::{Value, json};

use super::format::Release;
use super::{Current, Restored, baseline, lost};
use crate::fixtures::{snapshot, stack};
use crate::logic::placement::PlacedVolume;
use crate::logic::planner::plan::{Action, Plan};
use crate::logic::planner::snapshot::Key;

const ONCE: &str = "R0/2000-01-01T00:00:00Z/PT1H";

/// The release after an apply of `files` that has left these objects in the cluster.
fn capture_after(files: Stack, deployed: &Value) -> Release {
    let mut plan = Plan { stack: files, ..Plan::default() };
    plan.passwords.add("REDIS_PASSWORD", "hunter2");
    plan.passwords.add("CI_TOKEN", "unrelated");
    plan.origin.services = plan.stack.objects.iter().map(|object| object.id.clone()).collect();
    let snapshot = snapshot(deployed.clone());
    let shown: BTreeMap<String, Value> =
        snapshot.objects.iter().map(|(key, object)| (key.id.clone(), object.definition.to_json())).collect();
    Release::capture(&plan, &snapshot, &shown)
}

fn capture(deployed: &Value) -> Release {
    capture_after(stack(deployed.clone()), deployed)
}

/// A cluster whose last apply has defined these objects.
fn current(deployed: Value) -> Current {
    let mut current = Current { snapshot: snapshot(deployed), ..Current::default() };
    current.record.name = "shop".to_owned();
    current.record.origin.services = current.snapshot.objects.keys().map(|key| key.id.clone()).collect();
    current
}

fn restore(release: Release, current: &mut Current) -> Restored {
    Restored::new(&ReleaseSummary { number: 1, ..ReleaseSummary::default() }, release, current)
}

fn pinned(host: &str) -> Value {
    json!([["hostname", "IS", host]])
}

fn database(host: &str) -> Value {
    let volume = json!({"containerPath": "/data", "external": {"name": "shop/data"}});
    json!({"id": "/shop/db", "constraints": pinned(host), "container": {"volumes": [volume]}})
}

#[test]
fn a_release_has_what_runs_and_not_what_the_files_define() {
    let files = stack(json!([{"id": "/shop/web", "cmd": "new"}, {"id": "/shop/skipped"}]));
    let images = json!({"web": {"digest": "sha256:1"}, "unknown": {"digest": ""}});
    let web = json!({
        "id": "/shop/web", "cmd": "old", "container": {"docker": {"image": "web"}}, "resolvedImages": images,
        "tasksRunning": 1,
    });
    let release =
        capture_after(files, &json!([{"id": "/shop/leftover"}, web, {"id": "/other", "labels": {}}]));
    let ids: Vec<&str> = release.objects.iter().map(|object| object.id.as_str()).collect();
    assert_eq!(ids, ["/shop/leftover", "/shop/web"]);
    let web = &release.objects[1];
    assert_eq!(web.definition["cmd"], "old");
    assert_eq!(web.definition["resolvedImages"], json!({"web": {"digest": "sha256:1"}}));
    assert_eq!(web.definition.get("tasksRunning"), None);
    assert_eq!(json!(web.traits.images), json!(["web:latest@sha256:1"]));
}

#[test]
fn a_release_has_service_ports_only_if_the_files_name_them() {
    let web = |port: u16| {
        let mapping = json!({"containerPort": 80, "servicePort": port});
        json!([{"id": "/shop/web", "ports": [port], "container": {"portMappings": [mapping]}}])
    };
    let digest = |planned, assigned| capture_after(stack(web(planned)), &web(assigned)).digest();
    assert_eq!(digest(0, 10000), digest(0, 10002));
    assert_ne!(digest(10000, 10000), digest(10002, 10002));
}

#[test]
fn a_release_remembers_only_the_passwords_in_its_definitions() {
    let release = capture(&json!([{"id": "/shop/web", "cmd": "redis-cli -a hunter2"}]));
    assert_eq!(json!(restore(release, &mut current(json!([]))).passwords), json!(["hunter2"]));
}

#[test]
fn the_digest_ignores_counts_restarts_migrations_and_the_hosts_of_data() {
    let digest = |web: Value, host: &str, migration: &str| {
        let job = json!({"name": "migrate", "schedule": ONCE, "command": migration});
        capture(&json!([web, database(host), job])).digest()
    };
    let first = digest(json!({"id": "/shop/web", "instances": 1}), "a", "one");
    let labels = json!({
        "tepui.stack": "shop", "tepui.stack.generation": "4", "tepui.restarts": "2", "tepui.stack.stopped": "3",
    });
    assert_eq!(digest(json!({"id": "/shop/web", "instances": 0, "labels": labels}), "b", "two"), first);
    for (field, value) in [
        ("cmd", json!("new")),
        ("instances", json!("all")),
        ("constraints", pinned("a")),
        ("resolvedImages", json!({"web": {"digest": "sha256:2"}})),
    ] {
        assert_ne!(digest(json!({"id": "/shop/web", field: value}), "a", "one"), first, "{field}");
    }
}

#[test]
fn counts_are_kept_unless_an_apply_has_stopped_the_service() {
    let recorded = ["/shop/gone", "/shop/renamed", "/shop/scaled", "/shop/stopped"];
    let release = capture(&json!(recorded.map(|id| json!({"id": id, "instances": 2}))));
    let labels = json!({"tepui.stack": "shop", "tepui.stack.stopped": "3"});
    let mut current = current(json!([
        {"id": "/shop/renamed", "instances": 0, "labels": labels}, {"id": "/shop/scaled", "instances": 5},
        {"id": "/shop/stopped", "instances": 0, "labels": labels},
    ]));
    current.record.origin.services.remove("/shop/renamed");
    let restored = restore(release, &mut current);
    let definitions = || restored.stack.objects.iter().map(|object| &object.definition);
    assert_eq!(json!(definitions().map(|app| app.count()).collect::<Vec<_>>()), json!([2, 3, 5, 0]));
    assert_eq!(definitions().map(|app| app.is_stopped()).collect::<Vec<_>>(), [false, false, false, true]);
    assert_eq!(
        restored.notes,
        [
            "/shop/scaled: keeps its current number of instances, 5 instead of 2",
            "/shop/stopped: stays stopped"
        ]
    );
}

#[test]
fn a_rollback_neither_raises_nor_lowers_the_restart_counter() {
    let web = |count: &str| json!([{"id": "/shop/web", "labels": {"tepui.stack": "shop", "tepui.restarts": count}}]);
    for live in ["1", "3"] {
        let restored = restore(capture(&web("2")), &mut current(web(live)));
        assert_eq!(restored.stack.objects[0].definition.label("tepui.restarts"), Some(live));
    }
}

#[test]
fn a_schedule_is_part_of_a_release_but_its_stop_is_not() {
    let report = |schedule: &str, disabled: bool| {
        let labels = json!({"tepui.stack": "shop", "tepui.stack.scheduled": "true"});
        json!([{"name": "report", "schedule": schedule, "disabled": disabled, "labels": labels}])
    };
    let digest = |deployed: Value| capture_after(stack(report("@daily", false)), &deployed).digest();
    assert_eq!(digest(report("@daily", false)), digest(report("@daily", true)));
    assert_ne!(digest(report("@daily", false)), digest(report("@hourly", false)));

    for is_stopped in [false, true] {
        let restored =
            restore(capture(&report("@daily", !is_stopped)), &mut current(report("@hourly", is_stopped)));
        let job = &restored.stack.objects[0].definition;
        assert_eq!((job.job().unwrap().schedule.as_str(), job.is_stopped()), ("@daily", is_stopped));
    }
}

#[test]
fn nothing_starts_in_a_stopped_stack() {
    let release = capture(&json!([{"id": "/shop/gone", "instances": 2}]));
    let labels = json!({"tepui.stack": "shop", "tepui.stack.stopped": "1"});
    let mut current = current(json!([{"id": "/shop/web", "instances": 0, "labels": labels}]));
    let gone = restore(release, &mut current).stack.objects.remove(0).definition;
    assert!(gone.is_stopped());
    assert_eq!(gone.label("tepui.stack.stopped"), Some("2"));
}

#[test]
fn a_pin_follows_the_data_and_is_restored_without_data() {
    let web = |host: &str| json!({"id": "/shop/web", "constraints": pinned(host)});
    let hosts = |deployed: Value, holder: &str| {
        let mut current = current(deployed);
        current.volume_hosts.insert("/shop/data".to_owned(), vec![holder.to_owned()]);
        let restored = restore(capture(&json!([database("a"), web("a")])), &mut current);
        json!(restored.stack.objects.iter().map(|object| object.definition.pinned_host()).collect::<Vec<_>>())
    };
    assert_eq!(hosts(json!([database("b"), web("typo")]), "b"), json!(["b", "a"]));
    assert_eq!(hosts(json!([web("a")]), "c"), json!(["c", "a"]));
}

#[test]
fn no_migration_runs_and_no_volume_is_deleted() {
    let job = |name: &str| json!({"name": name, "schedule": ONCE});
    let release = capture(&json!([{"id": "/shop/web"}, job("migrate")]));
    let mut current = current(json!([{"id": "/shop/web"}, job("migrate"), job("seed")]));
    let restored = restore(release, &mut current);
    assert_eq!(restored.spared, BTreeSet::from(["migrate", "seed"].map(|name| Key::new(Kind::Job, name))));
    assert!(restored.has_same_objects(&current.snapshot));
    assert!(!restored.has_same_objects(&snapshot(json!([{"id": "/shop/web"}, {"name": "cron"}]))));
    assert!(!restored.has_same_objects(&snapshot(json!([]))));

    let mut plan = Plan::default();
    let agent = crate::fixtures::agent("a", 1024, &[]);
    plan.removal.volumes.push(PlacedVolume::new("/shop/anon.cache_data.1", &agent));
    restored.adapt(&mut plan);
    assert_eq!(plan.stack.objects.len(), 1);
    assert!(!plan.has_changes());
}

#[test]
fn a_service_does_not_return_without_its_volume() {
    let mut current = current(json!([]));
    let restored = restore(capture(&json!([database("a")])), &mut current);
    let error = lost::check_volumes(&restored, &current).unwrap_err().to_string();
    assert!(error.starts_with("release 1: its volume /shop/data no longer exists"), "{error}");
    current.volume_hosts.insert("/shop/data".to_owned(), vec!["a".to_owned()]);
    lost::check_volumes(&restored, &current).unwrap();
}

#[test]
fn each_replica_needs_its_anonymous_volume() {
    let volume = json!({"containerPath": "/data", "external": {"name": "shop/anon.db_data.1"}});
    let release = capture(&json!([{"id": "/shop/db", "instances": 2, "container": {"volumes": [volume]}}]));
    let mut current = current(json!([]));
    current.volume_hosts.insert("/shop/anon.db_data.1".to_owned(), vec!["a".to_owned()]);
    let restored = restore(release, &mut current);
    let error = lost::check_volumes(&restored, &current).unwrap_err().to_string();
    assert!(error.starts_with("release 1: its volume /shop/anon.db_data.2 no longer exists"), "{error}");
}

#[test]
fn only_changed_images_of_outside_registries_are_looked_up() {
    let app = |id: &str, image: &str| {
        let docker = json!({"image": image, "pullConfig": {"secret": "login"}});
        json!({
            "id": id, "container": {"docker": docker}, "secrets": {"login": {"source": "/shop/login"}},
            "resolvedImages": {image: {"digest": "sha256:1"}},
        })
    };
    let update = |field: &str| {
        Action::Update(vec![FieldChange { field: field.to_owned(), old: json!("a"), new: json!("b") }])
    };
    let plan = Plan {
        stack: stack(json!([
            app("/shop/a", "a:1"),
            app("/shop/b", "b:1"),
            app("/shop/c", "tepui.internal/shop/c")
        ])),
        actions: vec![update("digest of a:1"), update("cmd"), Action::Create],
        ..Plan::default()
    };
    let lookups = lost::outside_lookups(&plan);
    assert_eq!(lookups.len(), 1);
    assert_eq!(lookups[0].image, "a:1@sha256:1");
    assert_eq!(lookups[0].secret.as_deref(), Some("/shop/login"));
}

#[test]
fn a_baseline_follows_only_an_apply_that_the_cluster_may_have_finished() {
    let plan = Plan { stack: stack(json!([{"name": "cron", "command": "new"}])), ..Plan::default() };
    let plan = Plan { actions: vec![Action::Update(Vec::new())], ..plan };
    let template = |last_result: Value, other: &Value| {
        let mut current = current(json!([{"name": "cron", "command": "old"}, other]));
        current.record.last_result = Some(view(&last_result));
        baseline::template(&plan, &current)
    };

    let web = json!({"id": "/shop/web"});
    let found = template(json!({"is_success": false}), &web).unwrap();
    assert_eq!(found.stack.objects[0].definition.to_json()["command"], "old");
    assert!(template(json!({"is_success": true}), &web).is_none());

    let labels = json!({"tepui.stack": "shop", "tepui.stack.stopped": "1"});
    for broken in [
        json!({"id": "/shop/web", "instances": 0, "labels": labels}),
        json!({"name": "migrate", "schedule": ONCE, "errorsSinceLastSuccess": 1}),
    ] {
        assert!(template(json!({"is_success": false}), &broken).is_none(), "{broken}");
    }
}

/// Stored data: never change this sample.
#[test]
fn format_1_is_read() {
    let content = json!({
        "format": 1, "is_compose": true, "services": ["db", "migrate"], "needs_dns": true,
        "external_secrets": ["/shop/password"],
        "objects": [
            {
                "kind": "app", "id": "/shop/db", "definition": {"id": "/shop/db", "instances": 1}, "phase": 1,
                "one_shot": false, "is_resident": false, "uses_host": true, "awaited_health": ["/shop/cache"],
                "fixed_host_ports": [5432], "images": ["db:1@sha256:1"],
            },
            {
                "kind": "job", "id": "shop-migrate", "definition": {"name": "shop-migrate"}, "phase": 0,
                "one_shot": true, "is_resident": false, "uses_host": false, "awaited_health": [],
                "fixed_host_ports": [], "images": [],
            },
        ],
        "placement_sets": [{
            "members": ["/shop/db"], "volumes": [{"path": "/shop/data", "external": true}], "cpus": 0.5, "mem": 64.0,
            "gpus": 0.0, "ports": [5432], "constraints": [["rack", "IS", "1"]],
        }],
    });
    let release = Release::parse(&content).unwrap();
    assert_eq!(json!(release), content);
    let stack = restore(release, &mut current(json!([]))).stack;
    assert_eq!(stack.objects.len(), 1);
    assert_eq!(stack.host_users, [0]);
    assert_eq!(stack.fixed_host_ports[0].port, 5432);
    assert_eq!(stack.placement_sets[0].members, [0]);
    assert!(stack.placement_sets[0].volumes[0].external);
    assert!(Release::parse(&json!({"format": 2})).unwrap_err().to_string().contains("newer version"));
}

#[test]
fn a_release_older_than_its_policy_gets_the_defaults() {
    let policy = json!({"networks": ["shop"], "role": "shop"});
    let exempt = json!({"allow": ["host-network"]});
    let grants = json!({"version": 1, "grants": [], "policies": {"/shop": policy, "/shop/exempt": exempt}});
    let app = |id: &str| json!({"id": id, "role": "*", "networks": [{"mode": "host"}]});
    let deployed = json!([app("/shop/exempt"), app("/shop/web")]);
    let mut current = current(deployed.clone());
    current.snapshot.grants = serde_json::from_value(grants).unwrap();

    // Marathon fills in what is left out. A Compose service has the host's network only if its file says so.
    for (is_compose, networks) in [(false, Value::Null), (true, json!([{"mode": "host"}]))] {
        let restored = restore(Release { is_compose, ..capture(&deployed) }, &mut current);
        let [exempt, web] = [0, 1].map(|index| restored.stack.objects[index].definition.to_json());
        assert_eq!(json!([exempt["role"], exempt["networks"]]), json!(["*", [{"mode": "host"}]]));
        assert_eq!(json!([web["role"], web["networks"]]), json!([null, networks]));
    }
}

#[test]
fn a_release_still_runs_if_only_its_policy_is_new() {
    let images = json!({"web": {"digest": "sha256:1"}});
    let web = |cmd: &str| json!([{"id": "/shop/web", "cmd": cmd, "labels": {"tepui.stack": "shop"}, "resolvedImages": images}]);
    let mut current = Current::default();
    current.snapshot.add(vec![web("two")[0].clone()], Default::default(), &[]);
    let grants = json!({"version": 1, "grants": [], "policies": {"/shop": {"role": "shop"}}});
    current.snapshot.grants = serde_json::from_value(grants).unwrap();

    let changes: [Vec<FieldChange>; 1] = [vec![view(&json!({"field": "role", "old": "*", "new": "shop"}))]];
    for (cmd, is_running) in [("one", false), ("two", true)] {
        let restored = restore(capture(&web(cmd)), &mut current);
        assert_eq!(restored.is_running(&changes, &current.snapshot), is_running, "{cmd}");
    }
}

/// `web` needs `migrate`, which needs the health of `db`.
fn migrated_shop() -> (Value, Release) {
    let deployed = json!([{"id": "/shop/db"}, {"id": "/shop/web", "instances": 2}, {"name": "migrate", "schedule": ONCE}]);
    let mut files = stack(deployed.clone());
    let ready = |id: &str| vec![Need { id: id.to_owned(), condition: Condition::Ready, is_required: true }];
    let needs = [("/shop/db", Vec::new()), ("/shop/web", ready("migrate")), ("migrate", ready("/shop/db"))];
    files.needs = needs.map(|(id, needs)| (id.to_owned(), needs)).into();

    let release = Release { is_compose: true, ..capture_after(files, &deployed) };
    (deployed, release)
}

#[test]
fn a_release_has_its_order_both_as_needs_and_as_phases() {
    let (deployed, release) = migrated_shop();
    let mut content = json!(release);
    let phases =
        Vec::from_iter(release.objects.iter().map(|object| (object.id.as_str(), object.traits.phase)));
    assert_eq!(phases, [("/shop/db", 0), ("/shop/web", 1), ("migrate", 0)]);

    let needs = |content: &Value| {
        restore(Release::parse(content).unwrap(), &mut current(deployed.clone())).stack.needs
    };
    let stored = needs(&content);
    assert_eq!(
        (stored["/shop/web"][0].id.as_str(), stored["migrate"][0].condition),
        ("migrate", Condition::Ready)
    );

    for object in content["objects"].as_array_mut().unwrap() {
        object.as_object_mut().unwrap().remove("needs").unwrap();
    }
    assert_eq!(needs(&content), stored);
}

#[test]
fn a_rollback_ends_a_stop_for_a_migration() {
    let (_, release) = migrated_shop();
    let labels = json!({
        "tepui.stack": "shop", "tepui.stack.stopped": "2", "tepui.stopped-for-volume": api::job_stop::mark(&["migrate"]),
    });
    let restored =
        restore(release, &mut current(json!([{"id": "/shop/web", "instances": 0, "labels": labels}])));

    let [db, web] = &restored.stack.objects[..] else { panic!("{restored:?}") };
    assert!(!db.definition.is_stopped() && web.definition.count() == 2.into(), "{restored:?}");
    assert_eq!(web.definition.to_json()["labels"], json!({"tepui.stack": "shop"}));
}
