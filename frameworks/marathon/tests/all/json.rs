//! Tests the JSON of responses and events.

use std::sync::Arc;

use expect_test::expect;
use marathon::api::json::{Embed, GroupEmbed, light_event};
use marathon::logic::{
    Action, ActionKind, Agent, DeploymentPlan, Effect, InstanceId, InstanceInfo, Notice, NoticeKind, PathId,
    Request, Version,
};
use model::{AgentId, FrameworkId, TaskState, Timestamp};
use serde_json::{Value, json};

use crate::scheduler::Scheduler;

fn keys(value: &Value) -> String {
    value.as_object().unwrap().keys().cloned().collect::<Vec<_>>().join(" ")
}

pub fn events(effects: &[Effect]) -> Vec<(&'static str, Value)> {
    let notices = effects.iter().filter_map(|effect| match effect {
        Effect::Publish(notice) => Some(notice.events()),
        _ => None,
    });
    notices.flatten().collect()
}

/// How many events have this name.
fn count(effects: &[Effect], name: &str) -> usize {
    events(effects).iter().filter(|(other, _)| *other == name).count()
}

#[test]
fn apps_and_tasks_have_only_keys_that_clients_know() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", json!({"cmd": "run 1", "healthChecks": [{}]}));
    let id = scheduler.run_all().remove(0).id;
    scheduler.check(&id, true);
    let app = scheduler.view().app_json(scheduler.now, &PathId::new("/web"), Embed::SINGLE).unwrap();
    expect![[r"backoffFactor backoffSeconds cmd constraints cpus dependencies deployments disk env executor fetch gpus healthChecks id instances killSelection labels maxLaunchDelaySeconds mem networks portDefinitions ports readinessChecks requirePorts tasks tasksHealthy tasksRunning tasksStaged tasksUnhealthy unreachableStrategy upgradeStrategy uris version versionInfo"]]
    .assert_eq(&keys(&app));
    expect!["appId healthCheckResults host id ipAddresses localVolumes ports role servicePorts slaveId stagedAt startedAt state version"]
        .assert_eq(&keys(&app["tasks"][0]));
    assert_eq!(app["tasks"][0]["ports"].as_array().unwrap().len(), 1);
    let counts =
        ["tasksStaged", "tasksRunning", "tasksHealthy", "tasksUnhealthy"].map(|key| app[key].clone());
    assert_eq!(counts, [json!(0), json!(1), json!(1), json!(0)]);
}

#[test]
fn the_last_failure_is_shown() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", json!({"cmd": "run 1"}));
    let id = scheduler.run_all().remove(0).id;
    scheduler.report(&id, TaskState::Failed);
    let embed = Embed { task_stats: true, ..Embed::SINGLE };
    let app = scheduler.view().app_json(scheduler.now, &PathId::new("/web"), embed).unwrap();
    let failure = &app["lastTaskFailure"];
    assert_eq!((&failure["state"], &failure["taskId"]), (&json!("TASK_FAILED"), &json!(id.to_string())));
    expect!["appId host message slaveId state taskId timestamp version"].assert_eq(&keys(failure));
    assert_eq!(app["taskStats"], json!({}));
}

#[test]
fn deployments_and_events_have_the_same_steps() {
    let mut scheduler = Scheduler::new();
    let effects = scheduler.put("/web", json!({"cmd": "run 1"}));
    let deployments = scheduler.view().deployments_json();
    expect!["affectedApps affectedPods currentActions currentStep id steps totalSteps version"]
        .assert_eq(&keys(&deployments[0]));
    assert_eq!((&deployments[0]["currentStep"], &deployments[0]["totalSteps"]), (&json!(2), &json!(2)));
    let begun = events(&effects);
    let names: Vec<&str> = begun.iter().map(|(name, _)| *name).collect();
    assert_eq!(names, ["deployment_info", "deployment_step_success", "deployment_info"]);
    assert_eq!(begun[0].1["plan"]["steps"], deployments[0]["steps"]);
    assert_eq!(begun[2].1["currentStep"], deployments[0]["steps"][1]);

    let id = scheduler.offer(&["cpus:8;mem:8000;ports:[1000-2000]"]).remove(0).id;
    let running = events(&scheduler.report(&id, TaskState::Running));
    let names: Vec<&str> = running.iter().map(|(name, _)| *name).collect();
    let expected =
        ["status_update_event", "instance_changed_event", "deployment_step_success", "deployment_success"];
    assert_eq!(names, expected);
    expect!["appId eventType host ipAddresses message ports slaveId taskId taskStatus timestamp version"]
        .assert_eq(&keys(&running[0].1));
    assert_eq!(running[1].1["condition"], json!("Running"));
    assert_eq!(running[3].1["id"], deployments[0]["id"]);
}

#[test]
fn health_checks_are_added_and_removed_with_their_definition() {
    let mut scheduler = Scheduler::new();
    let added = scheduler.put("/web", json!({"cmd": "run 1", "healthChecks": [{}]}));
    assert_eq!(count(&added, "add_health_check_event"), 1);
    let old = scheduler.run_all().remove(0).id;
    assert_eq!(count(&scheduler.check(&old, true), "remove_health_check_event"), 0);
    assert_eq!(count(&scheduler.put("/web", json!({"healthChecks": []})), "add_health_check_event"), 0);
    scheduler.run_all();
    let replaced = scheduler.report(&old, TaskState::Killed);
    assert_eq!(count(&replaced, "remove_health_check_event"), 1);
    assert!(!scheduler.is_deploying());
    // The instance has no record any more.
    assert_eq!(count(&scheduler.report(&old, TaskState::Killed), "unknown_instance_terminated_event"), 1);
}

#[test]
fn a_cancelled_deployment_fails_in_its_step() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", json!({"cmd": "run 1"}));
    let deployment = *scheduler.view().deployments.keys().next().unwrap();
    let (_, effects) = scheduler.request(Request::Cancel(deployment));
    let failed = events(&effects);
    assert_eq!((failed[0].0, failed[1].0), ("deployment_step_failure", "deployment_failed"));
    assert_eq!(failed[0].1["currentStep"]["actions"][0]["action"], json!("ScaleApplication"));
}

#[test]
fn app_lists_reflect_the_current_state() {
    let check = |scheduler: &Scheduler| {
        let view = scheduler.view();
        let apps: Vec<_> = view.apps_below(&PathId::root()).collect();
        for embed in [Embed::default(), Embed::LIST, Embed::SINGLE] {
            let list: Value = serde_json::from_slice(&view.app_list(scheduler.now, &apps, embed)).unwrap();
            let single = apps.iter().map(|(id, ..)| view.app_json(scheduler.now, id, embed));
            assert_eq!(list, json!({"apps": single.collect::<Vec<_>>()}));
        }
        apps.len()
    };
    let mut scheduler = Scheduler::new();
    assert_eq!(check(&scheduler), 0);
    scheduler.put("/other", json!({"cmd": "run 1", "uris": ["http://example.org/a.tgz"]}));
    for change in [
        json!({"cmd": "run 1", "labels": {"tier": "1"}}),
        json!({"instances": 3}),
        json!({"instances": "all"}),
        json!({"instances": 2}),
        json!({"cmd": "run 2"}),
    ] {
        scheduler.put("/web", change);
        assert_eq!(check(&scheduler), 2);
        scheduler.run_all();
        assert_eq!(check(&scheduler), 2);
    }
}

#[test]
fn responses_have_the_embedded_parts() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/g/web", json!({"cmd": "run 1", "healthChecks": [{}]}));
    scheduler.run_all();
    let (view, web) = (scheduler.view(), PathId::new("/g/web"));
    let plain = view.app_json(scheduler.now, &web, Embed::default()).unwrap();
    let more = |embed: Embed| {
        let app = view.app_json(scheduler.now, &web, embed).unwrap();
        let added = app.as_object().unwrap().keys().filter(|key| plain.get(key.as_str()).is_none());
        added.cloned().collect::<Vec<String>>().join(" ")
    };
    let none = Embed::default();
    assert_eq!(more(Embed { deployments: true, ..none }), "deployments");
    assert_eq!(more(Embed::LIST), "deployments tasksHealthy tasksRunning tasksStaged tasksUnhealthy");
    assert_eq!(more(Embed { task_stats: true, ..none }), "taskStats");
    assert_eq!(more(Embed { readiness: true, ..none }), "readinessCheckResults");
    assert_eq!(more(Embed { last_task_failure: true, ..none }), "", "nothing has failed");
    let group = |groups, apps| {
        view.group_json(scheduler.now, &PathId::root(), GroupEmbed { groups, apps, pods: true }).unwrap()["groups"]
            .clone()
    };
    assert_eq!(group(false, Some(none)), json!([]));
    assert_eq!(group(true, None)[0]["apps"], json!([]));
    assert_eq!(group(true, Some(none))[0]["apps"], json!([plain]));
}

#[test]
fn events_have_marathons_keys() {
    let agent = Agent {
        id: AgentId::new("a0"),
        host: "a0.example.org".to_owned(),
        region: None,
        zone: None,
        attributes: Default::default(),
    };
    let instance = InstanceId::of_task("web.2c2ab1f6-5d4e-4f6b-9a3c-0d9f1e6b7a58").unwrap();
    let info = || InstanceInfo {
        id: instance.clone(),
        is_pod: false,
        config: Version::default(),
        agent: Arc::new(agent.clone()),
    };
    let action = Action { kind: ActionKind::Scale, app: PathId::new("/web"), is_pod: false };
    let plan = Arc::new(DeploymentPlan { id: None, version: Version::default(), steps: vec![vec![action]] });
    let changed = NoticeKind::TaskChanged {
        instance: info(),
        task: instance.task_id(),
        state: TaskState::GoneByOperator,
        instance_state: Some(TaskState::GoneByOperator),
        message: String::new(),
        ports: vec![31000, 0],
        addresses: vec!["10.0.0.1".to_owned()],
    };
    let connected = |again| NoticeKind::Connected {
        framework: Some(FrameworkId::new("F")),
        master: "m1".to_owned(),
        again,
    };
    let all = [
        NoticeKind::StepStarted(plan.clone(), 0),
        NoticeKind::StepFinished(plan.clone(), 0),
        NoticeKind::DeploymentEnded { plan: plan.clone(), result: Ok(()) },
        NoticeKind::DeploymentEnded { plan: plan.clone(), result: Err("It was cancelled".to_owned()) },
        NoticeKind::AppTerminated(PathId::new("/web")),
        changed,
        NoticeKind::HealthCheckFailed(info(), Box::default()),
        NoticeKind::HealthChanged(info(), true),
        NoticeKind::UnhealthyKilled(info(), "no answer".to_owned()),
        NoticeKind::StepFailed(plan, 0),
        NoticeKind::UnknownTerminated(instance, TaskState::Killed),
        NoticeKind::HealthCheckAdded(PathId::new("/web"), Version::default(), Box::default()),
        NoticeKind::HealthCheckRemoved(PathId::new("/web")),
        connected(false),
        connected(true),
        NoticeKind::Disconnected,
    ];
    let events = all.into_iter().flat_map(|kind| Notice { at: Timestamp::ZERO, kind }.events());
    let events: Vec<(&str, Value)> = events.collect();
    let lines: Vec<String> = events.iter().map(|(name, event)| format!("{name}: {}", keys(event))).collect();
    expect![[r"
        deployment_info: currentStep eventType plan timestamp
        deployment_step_success: currentStep eventType plan timestamp
        deployment_success: eventType id plan timestamp
        deployment_failed: eventType id plan reason timestamp
        app_terminated_event: appId eventType timestamp
        status_update_event: appId eventType host ipAddresses message ports slaveId taskId taskStatus timestamp version
        instance_changed_event: agentId condition eventType host instanceId runSpecId runSpecVersion timestamp
        failed_health_check_event: appId eventType healthCheck taskId timestamp
        health_status_changed_event: alive appId eventType instanceId timestamp version
        instance_health_changed_event: eventType healthy instanceId runSpecId runSpecVersion timestamp
        unhealthy_instance_kill_event: appId eventType host instanceId reason slaveId taskId timestamp version
        deployment_step_failure: currentStep eventType plan timestamp
        unknown_instance_terminated_event: condition eventType instanceId runSpecId timestamp
        add_health_check_event: appId eventType healthCheck timestamp version
        remove_health_check_event: appId eventType timestamp
        scheduler_registered_event: eventType frameworkId master timestamp
        scheduler_reregistered_event: eventType master timestamp
        scheduler_disconnected_event: eventType timestamp
    "]]
    .assert_eq(&(lines.join("\n") + "\n"));
    let (started, changed) = (&events[0].1, &events[6].1);
    assert_eq!(keys(&started["plan"]), "id original steps target version");
    assert_eq!(keys(&light_event(started).unwrap()["plan"]), "id steps version");
    assert_eq!(started["currentStep"], json!({"actions": [{"action": "ScaleApplication", "app": "/web"}]}));
    assert_eq!((&changed["condition"], &events[5].1["ports"]), (&json!("Gone"), &json!([31000])));
    assert!(light_event(changed).is_none());
}
