//! Tests the external volumes of apps: their rules, their JSON, their tasks, rolling updates and placement.

use std::time::Duration;

use marathon::api::json::Embed;
use marathon::api::schema::read_app;
use marathon::logic::{Event, Launch, PathId};
use marathon::messages::task_info;
use model::named_volumes::named_source;
use model::volumes::operations::Arrival;
use model::volumes::{MapContext, Presence, VolumeBlock, VolumeRecord, VolumeUpdate};
use model::{AgentId, Moment, TaskState};
use serde_json::{Value, json};

use crate::rules::named;
use crate::scheduler::{Scheduler, cluster, kills};

fn app(external: &Value) -> Value {
    let volume = json!({"containerPath": "/data", "mode": "RW", "external": external});
    json!({"id": "/shop/db", "container": {"docker": {"image": "db"}, "volumes": [volume]}})
}

#[test]
fn stored_app_keeps_its_named_volume_in_json_and_launch() {
    let external =
        json!({"name": "data", "provider": "dvdi", "options": {"dvdi/driver": "local"}, "shared": false});
    let mut scheduler = Scheduler::new();
    scheduler.put("/shop/db", app(&external));
    let container = task_info(&scheduler.run_all().remove(0)).container.unwrap();
    assert_eq!(named_source(&container.volumes[0]).unwrap().name, "data");
    let view = scheduler.restore().view();
    let shown = view.app_json(Moment::ZERO, &PathId::new("/shop/db"), Embed::default()).unwrap();
    assert_eq!(shown["container"]["volumes"][0]["external"], external);
    read_app(&shown, &PathId::root(), &cluster()).unwrap();
}

#[test]
fn an_instance_stops_before_its_replacement_unless_the_volume_is_shared() {
    for shared in [false, true] {
        let mut body = app(&json!({"name": "data", "shared": shared}));
        let mut scheduler = Scheduler::new();
        scheduler.put("/shop/db", body.clone());
        scheduler.finish_deployment();
        body["cmd"] = json!("run 2");
        assert_eq!(kills(&scheduler.put("/shop/db", body)).is_empty(), shared);
    }
}

/// The second agent has more room, so it is the first choice.
const SMALL_AND_LARGE: [&str; 2] =
    ["cpus:4;mem:4000;ports:[31000-32000]", "cpus:64;mem:4000;ports:[31000-32000]"];

fn agents(launches: &[Launch]) -> Vec<&str> {
    launches.iter().map(|launch| launch.instance.agent.id.as_str()).collect()
}

/// A scheduler whose app `/shop/db` has run on the agent `a0`, and needs a new instance.
fn after_first_run() -> Scheduler {
    let mut scheduler = Scheduler::new();
    scheduler.put("/shop/db", app(&json!({"name": "data"})));
    let first = scheduler.offer(&SMALL_AND_LARGE[..1]).remove(0);
    scheduler.report(&first.id, TaskState::Running);
    let moves = scheduler.view().moves(scheduler.now, &AgentId::new("a0")).instances;
    assert!(moves[0].state == "stuck" && moves[0].reason.starts_with("its named volumes are on this agent"));
    scheduler.report(&first.id, TaskState::Gone);
    scheduler.fail_over(Duration::ZERO)
}

/// Sends the master's records of `/shop/data`, each with its agent and the workloads that have used it.
fn send_records(scheduler: &mut Scheduler, state: Presence, copies: &[(&str, &[&str])]) {
    let records = copies.iter().map(|(agent, workloads)| VolumeRecord {
        path: "/shop/data".to_owned(),
        agent_id: (*agent).to_owned(),
        host: format!("{agent}.example.org"),
        state,
        workloads: workloads.iter().map(|path| (*path).to_owned()).collect(),
        ..VolumeRecord::default()
    });
    let paths = [("/shop/data".to_owned(), records.collect())].into();
    scheduler.step(Event::Volumes(VolumeUpdate { paths, ..VolumeUpdate::default() }.into()));
}

#[test]
fn app_waits_for_its_volume_until_that_is_forgotten() {
    let mut scheduler = after_first_run();
    let explain = |scheduler: &Scheduler| {
        format!("{:?}", scheduler.view().explanation(scheduler.now, &PathId::new("/shop/db"), true))
    };
    send_records(&mut scheduler, Presence::Present, &[("a0", &["/shop/db"])]);
    assert!(scheduler.offer(&["mem:1", SMALL_AND_LARGE[1]]).is_empty());
    assert!(explain(&scheduler).contains("Its named volumes are on a0.example.org."));
    send_records(&mut scheduler, Presence::Missing, &[("a0", &["/shop/db"])]);
    assert!(scheduler.offer(&SMALL_AND_LARGE).is_empty());
    assert!(explain(&scheduler).contains("tepui volume forget"));
    scheduler.put("/shop/db", json!({"constraints": [["hostname", "IS", "a1.example.org"]]}));
    assert!(scheduler.offer(&SMALL_AND_LARGE).is_empty());
    send_records(&mut scheduler, Presence::Present, &[]);
    assert_eq!(agents(&scheduler.offer(&SMALL_AND_LARGE)), ["a1"]);
}

#[test]
fn app_keeps_its_host_under_mesos_and_among_adopted_copies() {
    assert_eq!(agents(&after_first_run().offer(&SMALL_AND_LARGE)), ["a0"]);
    let mut scheduler = after_first_run();
    // The master has lost its registry, and a0 is not back yet.
    scheduler.step(Event::Volumes(Box::default()));
    assert!(scheduler.offer(&["mem:1", SMALL_AND_LARGE[1]]).is_empty());
    send_records(&mut scheduler, Presence::Present, &[("a0", &[]), ("a1", &["/shop/dump"])]);
    assert_eq!(agents(&scheduler.offer(&SMALL_AND_LARGE)), ["a0"]);
}

#[test]
fn app_waits_for_a_volume_that_it_may_not_create() {
    let mut scheduler = Scheduler::new();
    send_records(&mut scheduler, Presence::Present, &[]);
    scheduler.put("/shop/db", app(&json!({"name": "data", "options": {"dvdi/create": "false"}})));
    assert!(scheduler.offer(&SMALL_AND_LARGE).is_empty());
    assert!(scheduler.view().problems(scheduler.now)[0].cause.contains("tepui volume restore /shop/data"));
    send_records(&mut scheduler, Presence::Present, &[("a0", &[])]);
    assert_eq!(agents(&scheduler.offer(&SMALL_AND_LARGE)), ["a0"]);
}

#[test]
fn writable_host_paths_of_apps_and_pods_are_advice_until_they_need_no_backups() {
    let mut scheduler = Scheduler::new();
    let volume = |path: &str, mode: &str| json!({"containerPath": path, "hostPath": path, "mode": mode});
    let volumes = [volume("/srv/db", "RW"), volume("/srv/seed", "RO"), volume("/var/log", "RW")];
    scheduler.put("/shop/db", json!({"container": {"docker": {"image": "db"}, "volumes": volumes}}));
    let mut pod = crate::pods::pod();
    pod["volumes"][0]["host"] = json!("/srv/pages");
    scheduler.put_pod(&pod);
    let advised = |scheduler: &Scheduler| -> Vec<String> {
        let problems = scheduler.view().problems(scheduler.now);
        let advice = problems.iter().filter(|problem| problem.kind.as_str() == "host_path_unprotected");
        advice.map(|problem| problem.subject.to_string()).collect()
    };
    assert_eq!(advised(&scheduler), ["app /shop/db", "pod /shop/web"]);
    let needs_backups = [("/shop/db/@host".to_owned(), false)].into();
    let context = MapContext { needs_backups, ..MapContext::default() };
    scheduler.step(Event::Volumes(VolumeUpdate { context, ..VolumeUpdate::default() }.into()));
    assert_eq!(advised(&scheduler), ["pod /shop/web"]);
}

#[test]
fn apps_find_the_volume_of_a_deleted_app_and_share_its_host() {
    for (id, name, constraints, expected) in [
        ("/shop/db", "data", json!([]), ["a0", "a0"]),
        ("/shop/eu/web", "shop/data", json!([]), ["a0", "a0"]),
        ("/blog/db", "data", json!([]), ["a1", "a1"]),
        ("/shop/db", "data", json!([["hostname", "UNIQUE"]]), ["a0", "a1"]),
    ] {
        let mut scheduler = after_first_run();
        send_records(&mut scheduler, Presence::Present, &[("a0", &["/shop/db"])]);
        scheduler.delete("/shop/db");
        let mut body = app(&json!({"name": name}));
        body["id"] = json!(id);
        body["instances"] = json!(2);
        body["constraints"] = constraints;
        scheduler.put(id, body);
        assert_eq!(agents(&scheduler.offer(&SMALL_AND_LARGE)), expected, "{id}");
    }
}

#[test]
fn unsupported_volume_drivers_options_and_paths_are_rejected() {
    for (external, why) in [
        (json!({"name": "a", "options": {"dvdi/driver": "rexray"}}), "driver 'rexray'"),
        (json!({"name": "a", "provider": "csi"}), "driver 'csi'"),
        (json!({"name": "a", "options": {"dvdi/device": "/etc"}}), "option 'device'"),
        (json!({"name": "/etc"}), "only for workloads outside of teams"),
        (json!({"name": "blog/a"}), "the volume /blog/a is for /blog and all below it, not for /shop/db"),
    ] {
        let refusal = read_app(&app(&external), &PathId::root(), &cluster()).unwrap_err();
        assert!(matches!(named(&refusal)[..], [(_, error)] if error.contains(why)), "{}", refusal.body);
    }
}

/// The volume and the host name of an instance.
fn identity(launch: &Launch) -> String {
    let container = task_info(launch).container.unwrap();
    format!("{} {}", named_source(&container.volumes[0]).unwrap().name, container.hostname())
}

#[test]
fn replicas_of_a_service_keep_their_own_volumes_and_agents() {
    let mut body = app(&json!({"name": "shop/anon.db_data.1"}));
    body["labels"] = json!({"tepui.stack": "shop"});
    body["container"]["docker"]["parameters"] = json!([{"key": "hostname", "value": "db"}]);
    body["instances"] = json!(2);
    let mut scheduler = Scheduler::new();
    scheduler.put("/shop/db", body);
    let first = scheduler.offer(&SMALL_AND_LARGE);
    assert_eq!(agents(&first), ["a0", "a1"]);
    assert_eq!(
        [identity(&first[0]), identity(&first[1])],
        ["shop/anon.db_data.2 db-2", "shop/anon.db_data.1 db"]
    );
    for state in [TaskState::Running, TaskState::Gone] {
        for launch in &first {
            scheduler.report(&launch.id, state);
        }
    }
    // The second replica doesn't wait for the agent of the first.
    let mut scheduler = scheduler.fail_over(Duration::ZERO);
    let [second] = scheduler.offer(&SMALL_AND_LARGE[..1]).try_into().unwrap();
    assert_eq!(identity(&second), identity(&first[0]));
    scheduler.report(&second.id, TaskState::Running);
    scheduler.wait(5);
    let [youngest] = scheduler.offer(&SMALL_AND_LARGE).try_into().unwrap();
    assert_eq!((identity(&youngest), youngest.instance.agent.id.as_str()), (identity(&first[1]), "a1"));
    scheduler.report(&youngest.id, TaskState::Running);
    assert_eq!(kills(&scheduler.put("/shop/db", json!({"instances": 1}))), [second.id]);
}

#[test]
fn only_a_single_instance_resolves_the_names_of_its_service_to_itself() {
    let parameters = json!([{"key": "hostname", "value": "web"}, {"key": "network-alias", "value": "www"}]);
    let container = json!({"type": "DOCKER", "docker": {"image": "web", "parameters": parameters}});
    for (count, expected) in [(1, &["web 1"][..]), (4, &["web-1 0", "web-2 0", "web-3 0", "web-4 0"])] {
        let mut scheduler = Scheduler::new();
        scheduler.put(
            "/shop/web",
            json!({"container": container, "instances": count, "labels": {"tepui.stack": "shop"}}),
        );
        let describe = |launch: &Launch| {
            let container = task_info(launch).container.unwrap();
            format!("{} {}", container.hostname(), container.docker.as_ref().unwrap().parameters.len())
        };
        let mut launched = scheduler.run_all();
        launched.sort_by_key(|launch| launch.id.to_string());
        assert_eq!(launched.iter().map(describe).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn a_host_pin_follows_a_moved_volume_without_a_new_version() {
    let mut scheduler = after_first_run();
    let constraints = |host: &str| json!([["hostname", "IS", host], ["hostname", "LIKE", "a.*"]]);
    scheduler.put("/shop/db", json!({"constraints": constraints("a0.example.org")}));
    let shown = |scheduler: &Scheduler| {
        let app = scheduler.view().app_json(Moment::ZERO, &PathId::new("/shop/db"), Embed::default());
        ["constraints", "version"].map(|key| app.as_ref().unwrap()[key].clone())
    };
    let [_, version] = shown(&scheduler);
    send_records(&mut scheduler, Presence::Present, &[("a1", &["/shop/db"])]);
    for (path, is_final, host) in
        [("/shop/data", false, "a0"), ("/shop/other", true, "a0"), ("/shop/data", true, "a1")]
    {
        let paths = vec![path.to_owned()];
        let arrival =
            Arrival { agent_id: "a1".into(), host: "a1.example.org".into(), paths, handover: None, is_final };
        let context = MapContext { arrivals: vec![arrival], ..MapContext::default() };
        scheduler.step(Event::Volumes(VolumeUpdate { context, ..VolumeUpdate::default() }.into()));
        assert_eq!(shown(&scheduler), [constraints(&format!("{host}.example.org")), version.clone()]);
    }
    assert_eq!(agents(&scheduler.offer(&SMALL_AND_LARGE)), ["a1"]);
    assert_eq!(shown(&scheduler.restore())[0], constraints("a1.example.org"));
}

#[test]
fn pins_of_apps_in_one_network_namespace_follow_a_moved_volume_together() {
    let mut scheduler = after_first_run();
    let pin = |host: &str| json!([["hostname", "IS", format!("{host}.example.org")]]);
    for (id, owner) in [("/shop/guest", "/shop/db"), ("/shop/other", "/shop/vpn")] {
        let docker = json!({"image": "x", "parameters": [{"key": "network-of", "value": owner}]});
        scheduler
            .put(id, json!({"constraints": pin("a0"), "container": {"type": "DOCKER", "docker": docker}}));
    }

    send_records(&mut scheduler, Presence::Present, &[("a1", &["/shop/db"])]);
    let paths = vec!["/shop/data".to_owned()];
    let arrival = Arrival {
        agent_id: "a1".into(),
        host: "a1.example.org".into(),
        paths,
        handover: None,
        is_final: true,
    };
    let context = MapContext { arrivals: vec![arrival], ..MapContext::default() };
    scheduler.step(Event::Volumes(VolumeUpdate { context, ..VolumeUpdate::default() }.into()));

    for (id, host) in [("/shop/guest", "a1"), ("/shop/other", "a0")] {
        let app = scheduler.view().app_json(Moment::ZERO, &PathId::new(id), Embed::default()).unwrap();
        assert_eq!(app["constraints"], pin(host), "{id}");
    }
}

#[test]
fn a_kill_for_a_held_volume_is_no_failure() {
    for is_held in [false, true] {
        let mut scheduler = after_first_run();
        send_records(&mut scheduler, Presence::Present, &[("a0", &["/shop/db"])]);
        let launch = scheduler.offer(&SMALL_AND_LARGE).remove(0);
        scheduler.report(&launch.id, TaskState::Running);
        let before = scheduler.view().apps.get(&PathId::new("/shop/db")).unwrap().last_failure.clone();
        let held = [(if is_held { "" } else { "other" }.to_owned(), VolumeBlock::default())].into();
        let context = MapContext { held, ..MapContext::default() };
        scheduler.step(Event::Volumes(VolumeUpdate { context, ..VolumeUpdate::default() }.into()));
        scheduler.report(&launch.id, TaskState::Killed);
        let after = scheduler.view().apps.get(&PathId::new("/shop/db")).unwrap().last_failure.clone();
        assert_eq!(after.map(|failure| failure.state) == before.map(|failure| failure.state), is_held);
    }
}

#[test]
fn a_kill_with_the_owner_of_the_network_is_no_failure() {
    let mut scheduler = Scheduler::new();
    let docker = json!({"image": "x", "parameters": [{"key": "network-of", "value": "/shop/vpn"}]});
    scheduler.put("/shop/app", json!({"container": {"type": "DOCKER", "docker": docker}}));
    for (state, is_failure) in [(TaskState::Killed, false), (TaskState::Failed, true)] {
        let launch = scheduler.offer(&SMALL_AND_LARGE).remove(0);
        scheduler.report(&launch.id, TaskState::Running);
        scheduler.report(&launch.id, state);
        let has_failed = scheduler.view().apps.get(&PathId::new("/shop/app")).unwrap().last_failure.is_some();
        assert_eq!(has_failed, is_failure);
    }
}

#[test]
fn the_old_version_of_a_guest_does_not_return_while_it_is_updated_with_its_owner() {
    let mut scheduler = Scheduler::new();
    let shop = |version: &str| {
        let docker = json!({"image": "x", "parameters": [{"key": "network-of", "value": "/shop/vpn"}]});
        let container = json!({"type": "DOCKER", "docker": docker});
        let guest =
            json!({"id": "app", "cmd": version, "container": container, "dependencies": ["/shop/vpn"]});
        json!({"id": "/shop", "apps": [guest, {"id": "vpn", "cmd": version}]})
    };
    scheduler.put_group(shop("run 1")).unwrap();
    scheduler.finish_deployment();
    let [old_owner, old_guest] = ["/shop/vpn", "/shop/app"].map(|id| scheduler.instances(id).remove(0));

    scheduler.put_group(shop("run 2")).unwrap();
    scheduler.report(&old_guest, TaskState::Killed);
    let launches = scheduler.run_all();
    assert_eq!(Vec::from_iter(launches.iter().map(|launch| launch.id.app.as_str())), ["/shop/vpn"]);

    scheduler.report(&old_owner, TaskState::Killed);
    scheduler.finish_deployment();
    assert_eq!(scheduler.instances("/shop/app").len(), 1);
}
