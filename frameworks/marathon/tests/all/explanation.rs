//! Tests explanations of an app's state.

use marathon::logic::PathId;
use model::TaskState;
use sdk::explanation::Explanation;
use serde_json::{Value, json};

use crate::scheduler::Scheduler;

fn explain(scheduler: &Scheduler, app: &str) -> Explanation {
    scheduler.view().explanation(scheduler.now, &PathId::new(app), true)
}

#[test]
fn each_agent_has_a_readable_reason() {
    let mapping = |ports: [u16; 2]| {
        let mappings = ports.map(|port| json!({"containerPort": port, "hostPort": port}));
        json!({
            "container": {"type": "DOCKER", "docker": {"image": "busybox"}, "portMappings": mappings},
            "networks": [{"mode": "container/bridge"}],
        })
    };
    for (more, expected) in [
        (json!({"cpus": 4}), "1.75 cpus free, 4 requested"),
        (json!({"mem": 3000}), "2000 MiB of memory free, 3000 requested"),
        (json!({"disk": 64}), "0 MiB of disk free, 64 requested"),
        (json!({"ports": [80], "requirePorts": true}), "port 80 isn't free, or is outside the agent's range"),
        (mapping([80, 81]), "one of the ports 80, 81 isn't free, or is outside the agent's range"),
        (
            json!({"constraints": [["rack", "LIKE", "r2"]]}),
            "it doesn't meet the constraint rack LIKE r2; its rack is r0",
        ),
        (
            json!({"constraints": [["ssd", "IS", "yes"]]}),
            "it doesn't meet the constraint ssd IS yes; it has no attribute ssd",
        ),
        (json!({"constraints": [["hostname", "IS", "b"]]}), "it doesn't meet the constraint hostname IS b"),
    ] {
        let mut scheduler = Scheduler::new();
        let mut app = json!({"cmd": "run 1", "cpus": 0.1, "mem": 16});
        app.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        scheduler.put("/web", app);
        scheduler.offer(&["cpus:1.75;mem:2000;ports:[31000-32000]"]);
        let explained = explain(&scheduler, "/web");
        assert_eq!(explained.headline, "1 instance waits for an agent that fits", "{more}");
        let [row] = &explained.rows[..] else { panic!("{more}: {explained:?}") };
        assert_eq!((row.place.as_str(), row.reason.as_str()), ("a0.example.org", expected));
        assert_eq!((row.agent_id.as_deref(), explained.remedies.len()), (Some("a0"), 1));
    }
}

#[test]
fn large_cluster_explanation_groups_agents_by_reason() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", json!({"cmd": "run 1", "cpus": 4}));
    assert!(explain(&scheduler, "/web").remedies[0].starts_with("No agent has reported free resources yet"));
    scheduler.offer(&["cpus:1;mem:2000;ports:[31000-32000]"; 100]);
    let explained = explain(&scheduler, "/web");
    let rows: Vec<_> = explained.rows.iter().map(|row| (row.place.as_str(), row.reason.as_str())).collect();
    assert_eq!(rows, [("100 agents", "too few cpus are free")]);
}

#[test]
fn problems_are_listed_first() {
    let mut scheduler = Scheduler::new();
    let headline = |scheduler: &Scheduler| explain(scheduler, "/web").headline;
    let app: Value = json!({"cmd": "run 1", "instances": 2, "backoffSeconds": 7, "healthChecks": [{}]});
    scheduler.put("/web", app);
    let launched = scheduler.offer(&["cpus:64;mem:64000;ports:[31000-32000]"]);
    assert_eq!(headline(&scheduler), "2 instances are being started");
    launched.iter().for_each(|launch| drop(scheduler.report(&launch.id, TaskState::Running)));
    launched.iter().for_each(|launch| drop(scheduler.check(&launch.id, true)));
    assert_eq!(headline(&scheduler), "nothing waits, 2 of 2 instances run");
    scheduler.report(&launched[0].id, TaskState::Failed);
    let delayed = explain(&scheduler, "/web");
    assert_eq!(delayed.headline, "1 instance starts again in 7 s, because instances failed");
    assert_eq!(delayed.remedies[0], "The last one: TASK_FAILED on a0.example.org: as the test says");
    scheduler.check(&launched[1].id, false);
    let sick = explain(&scheduler, "/web");
    assert_eq!(sick.headline, "1 instance runs, but fails its health check");
    assert_eq!(sick.rows[0].reason, "no answer");
    scheduler.put("/old", json!({"cmd": "run 1", "instances": 0}));
    assert!(explain(&scheduler, "/old").headline.starts_with("suspended"));
}

#[test]
fn an_app_that_depends_on_others_waits_for_them() {
    let mut scheduler = Scheduler::new();
    let apps = json!([
        {"id": "db", "cmd": "run 1"}, {"id": "mail", "cmd": "run 1"},
        {"id": "web", "cmd": "run 1", "dependencies": ["db"]},
    ]);
    scheduler.put_group(json!({"id": "/", "groups": [{"id": "shop", "apps": apps}]})).unwrap();
    assert!(explain(&scheduler, "/shop/db").headline.contains("waits for an agent"));
    let waits = explain(&scheduler, "/shop/web").headline;
    assert_eq!(waits, "waits until the apps that it depends on run: /shop/db");
}

#[test]
fn a_stop_by_a_deploy_is_critical_unlike_the_users() {
    let mut scheduler = Scheduler::new();
    let mut labels = json!({api::labels::STOPPED_LABEL: "1", "tepui.stack": "shop"});
    scheduler.put("/shop/web", json!({"cmd": "run 1", "instances": 0, "labels": labels}));
    assert_eq!(scheduler.view().problems(scheduler.now), []);

    labels[api::labels::STOPPED_FOR_VOLUME_LABEL] = json!(api::job_stop::mark(&["shop-migrate"]));
    scheduler.put("/shop/web", json!({"cmd": "run 1", "instances": 0, "labels": labels}));
    let problem = scheduler.view().problems(scheduler.now).remove(0);
    assert!(problem.is_critical() && problem.cause.contains("shop-migrate"), "{problem}");
    assert!(problem.remedy.contains("tepui rollback -p shop"), "{problem}");
}
