//! Tests which apps get a stand-in while their host is dead, and what ends it. The simulation has the whole stories.

use std::time::Duration;

use api::labels::INDIRECT_DEPENDENCIES_LABEL;
use marathon::api::change::create_app;
use marathon::logic::{Effect, Event, Launch, PathId, Settings};
use model::endpoints::StandIn;
use model::replicas::ReplicaUpdate;
use model::{AgentId, TaskState};
use serde_json::{Value, json};

use crate::scheduler::{Scheduler, cluster, kills, launches};
use crate::survivors::{announce, back_up};

const PLENTY: &str = "cpus:8;mem:8000;disk:8000;ports:[31000-32000]";

fn site() -> Value {
    json!({"cmd": "serve", "mem": 128, "labels": {"HAPROXY_GROUP": "external", "HAPROXY_0_VHOST": "shop.test"}})
}

fn with_label(key: &str, value: &str) -> Value {
    let mut app = site();
    app["labels"][key] = json!(value);
    app
}

fn with_field(key: &str, value: Value) -> Value {
    let mut app = site();
    app[key] = value;
    app
}

fn offer(scheduler: &mut Scheduler, agent: usize, resources: &str) -> Vec<Launch> {
    let offer = scheduler.one_offer(agent, resources);
    launches(&scheduler.step(Event::Offers(vec![offer])))
}

fn run_on(scheduler: &mut Scheduler, agent: usize) -> Vec<Launch> {
    let launches = offer(scheduler, agent, PLENTY);
    launches.iter().for_each(|launch| drop(scheduler.report(&launch.id, TaskState::Running)));
    launches
}

fn set_dead(scheduler: &mut Scheduler, agents: &[&str]) -> Vec<Effect> {
    let dead_hosts = agents.iter().copied().map(AgentId::new).collect();
    scheduler.step(Event::Replicas(ReplicaUpdate { dead_hosts, ..Default::default() }.into()))
}

fn describe_silence(scheduler: &Scheduler) -> String {
    scheduler.view().describe_silence(&PathId::new("/web"), &["a0".to_owned()].into())
}

/// `/web` runs on `a0`, which is dead.
fn dead(app: &Value) -> (Scheduler, Launch) {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", app.clone());
    let original = run_on(&mut scheduler, 0).remove(0);
    set_dead(&mut scheduler, &["a0"]);
    (scheduler, original)
}

#[test]
fn only_a_stateless_site_gets_one_and_it_takes_writes_only_if_copies_are_interchangeable() {
    let mount = |path: &str| json!({"type": "MESOS", "volumes": [{"containerPath": path, "hostPath": path, "mode": "RO"}]});
    let forced = |mut app: Value| {
        app["labels"]["TEPUI_STAND_IN"] = json!("true");
        app
    };
    let worker = with_field("labels", json!({}));
    let stop_first = json!({"minimumHealthCapacity": 0, "maximumOverCapacity": 0});

    for (app, expected) in [
        (site(), vec![StandIn::Reads]),
        (with_field("container", mount("/etc/localtime")), vec![StandIn::Reads]),
        (with_field("instances", json!(2)), vec![StandIn::All; 2]),
        (with_label("TEPUI_UPDATE_ORDER", "start-first"), vec![StandIn::All]),
        (forced(worker.clone()), vec![StandIn::All]),
        (worker, vec![]),
        (with_label("TEPUI_STAND_IN", "false"), vec![]),
        (with_label("TEPUI_UPDATE_ORDER", "stop-first"), vec![]),
        (with_field("upgradeStrategy", stop_first), vec![]),
        (with_field("unreachableStrategy", json!("disabled")), vec![]),
        (with_field("container", mount("/srv")), vec![]),
    ] {
        let (mut scheduler, _) = dead(&app);

        let kinds =
            Vec::from_iter(run_on(&mut scheduler, 1).iter().map(|launch| launch.instance.stand_in.unwrap()));

        assert_eq!(kinds, expected, "{app}");
        assert!(run_on(&mut scheduler, 2).is_empty());
    }
}

#[test]
fn the_label_is_refused_where_it_can_not_work() {
    let mut app = with_label("TEPUI_STAND_IN", "true");
    app["id"] = json!("/web");
    app["container"] =
        json!({"type": "MESOS", "volumes": [{"containerPath": "/srv", "hostPath": "/srv", "mode": "RO"}]});

    let refusal = create_app(&Scheduler::new().view(), &cluster(), &app).map(drop).unwrap_err();

    assert!(format!("{refusal:?}").contains("an app with a volume or a host path can"), "{refusal:?}");
}

#[test]
fn it_is_explained_when_it_finds_no_room() {
    let (mut scheduler, _) = dead(&site());
    assert!(offer(&mut scheduler, 1, "cpus:8;mem:1").is_empty());

    assert!(describe_silence(&scheduler).contains("a stand-in waits for room"));
}

#[test]
fn an_app_with_a_live_instance_gets_none() {
    let (mut scheduler, _) = dead(&site());
    set_dead(&mut scheduler, &[]);
    scheduler.put("/web", json!({"instances": 2}));
    run_on(&mut scheduler, 1);

    set_dead(&mut scheduler, &["a0"]);

    assert!(run_on(&mut scheduler, 2).is_empty());
}

#[test]
fn it_waits_for_direct_and_indirect_dependencies() {
    for app in
        [with_field("dependencies", json!(["/data"])), with_label(INDIRECT_DEPENDENCIES_LABEL, "/data/db")]
    {
        let mut scheduler = Scheduler::new();
        scheduler.put("/data/db", json!({"cmd": "store"}));
        run_on(&mut scheduler, 2);
        scheduler.put("/web", app);
        run_on(&mut scheduler, 0);

        set_dead(&mut scheduler, &["a0", "a2"]);
        assert!(run_on(&mut scheduler, 1).is_empty());
        assert!(describe_silence(&scheduler).contains("waits for a service that it depends on"));

        set_dead(&mut scheduler, &["a0"]);
        scheduler.wait(1);
        assert_eq!(run_on(&mut scheduler, 1).len(), 1);
    }
}

#[test]
fn it_is_no_task_of_its_app_and_stops_when_the_host_answers() {
    let (mut scheduler, _) = dead(&site());
    let stand_in = offer(&mut scheduler, 1, PLENTY).remove(0);
    let effects = scheduler.report(&stand_in.id, TaskState::Running);

    let web = PathId::new("/web");
    assert!(!effects.iter().any(|effect| matches!(effect, Effect::Publish(_))));
    assert_eq!(scheduler.view().tasks_json(scheduler.now, &web).len(), 1);
    let explanation = format!("{:?}", scheduler.view().explanation(scheduler.now, &web, false));
    assert!(explanation.contains("A stand-in on a1.example.org serves GET and HEAD"), "{explanation}");

    let mut effects = set_dead(&mut scheduler, &[]);
    effects.extend([1, 10].into_iter().flat_map(|seconds| scheduler.wait(seconds)));
    assert_eq!(kills(&effects), [stand_in.id]);
}

#[test]
fn it_serves_on_if_the_host_has_rebooted() {
    let (mut scheduler, original) = dead(&site());
    let stand_in = run_on(&mut scheduler, 1).remove(0);

    set_dead(&mut scheduler, &[]);
    scheduler.report(&original.id, TaskState::Gone);
    assert_eq!(offer(&mut scheduler, 0, PLENTY).len(), 1);

    assert!(!scheduler.stored.instances[&stand_in.id].is_stopping());
}

#[test]
fn it_serves_until_the_replacement_runs() {
    let (mut scheduler, original) = dead(&site());
    let stand_in = run_on(&mut scheduler, 1).remove(0);
    scheduler.report(&original.id, TaskState::Unreachable);
    set_dead(&mut scheduler, &[]);

    let replacement = offer(&mut scheduler, 2, PLENTY).remove(0);
    assert_eq!(replacement.instance.stand_in, None);
    assert!(kills(&scheduler.wait(60)).is_empty());

    let mut effects = scheduler.report(&replacement.id, TaskState::Running);
    effects.extend(scheduler.wait(10));
    assert_eq!(kills(&effects), [stand_in.id]);
}

#[test]
fn in_a_full_cluster_it_yields_to_the_replacement() {
    let (mut scheduler, original) = dead(&site());
    let stand_in = run_on(&mut scheduler, 1).remove(0);
    scheduler.report(&original.id, TaskState::Unreachable);
    assert!(offer(&mut scheduler, 1, "cpus:8;mem:1").is_empty());

    let effects = Vec::from_iter((0..10).flat_map(|_| scheduler.wait(1)));
    assert_eq!(kills(&effects), std::slice::from_ref(&stand_in.id));

    scheduler.report(&stand_in.id, TaskState::Killed);
    assert_eq!(
        Vec::from_iter(run_on(&mut scheduler, 1).iter().map(|launch| launch.instance.stand_in)),
        [None]
    );
}

#[test]
fn its_failures_are_not_its_apps() {
    let (mut scheduler, _) = dead(&site());
    for _ in 0..5 {
        let stand_in = run_on(&mut scheduler, 1).remove(0);
        scheduler.report(&stand_in.id, TaskState::Failed);
        assert!(run_on(&mut scheduler, 1).is_empty());
        scheduler.wait(5);
    }

    assert!(scheduler.view().problems(scheduler.now).is_empty());
}

#[test]
fn a_new_leader_neither_doubles_nor_orphans_it() {
    let (mut scheduler, original) = dead(&site());
    let stand_in = run_on(&mut scheduler, 1).remove(0);

    let mut next = scheduler.fail_over(Duration::ZERO);
    // The master sends its verdicts right after the subscription.
    let mut effects = set_dead(&mut next, &["a0"]);
    effects.extend(next.report(&stand_in.id, TaskState::Running));
    effects.extend(next.report(&original.id, TaskState::Running));
    effects.extend(next.wait(10));
    assert!(kills(&effects).is_empty() && run_on(&mut next, 2).is_empty());

    let mut effects = set_dead(&mut next, &[]);
    effects.extend([1, 10].into_iter().flat_map(|seconds| next.wait(seconds)));
    assert_eq!(kills(&effects), [stand_in.id]);
}

#[test]
fn one_that_a_former_leader_failed_to_launch_is_replaced_at_once() {
    let (mut scheduler, original) = dead(&site());
    let unsent = offer(&mut scheduler, 1, PLENTY).remove(0);

    let mut next = scheduler.fail_over(Duration::ZERO);
    set_dead(&mut next, &["a0"]);
    next.report(&original.id, TaskState::Running);
    next.report(&unsent.id, TaskState::Unknown);

    assert_eq!(run_on(&mut next, 1).len(), 1);
}

#[test]
fn one_that_outlives_a_restore_is_killed_instead_of_adopted() {
    let (mut old, _) = dead(&site());
    let backup = back_up(&old);
    let stand_in = run_on(&mut old, 1).remove(0);

    let mut restored = Scheduler::start(backup, old.now, Settings::clone(&old.view().settings));

    assert!(kills(&announce(&mut restored, &stand_in)).contains(&stand_in.id));
    assert!(!restored.stored.instances.contains_key(&stand_in.id));
}
