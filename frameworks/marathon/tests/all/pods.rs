//! Tests pods, whose instances have several tasks.

use std::time::Duration;

use marathon::api::change::{delete_pod, restart_pod};
use marathon::logic::{Change, Effect, Event, InstanceId, PathId, Request, RequestError, State, Status};
use marathon::messages::launch_info;
use model::{TaskId, TaskState, Timestamp};
use scheduling::{LaunchInfo, SchedulerLogic as _};
use serde_json::{Value, json};
use wire::v1;
use wire::v1::offer::operation;

use crate::scheduler::{Scheduler, kills};

const POD: &str = "/shop/web";

/// A web server, and a helper that writes its pages.
pub fn pod() -> Value {
    json!({
        "id": POD,
        "containers": [
            {
                "name": "server",
                "exec": {"command": {"shell": "serve pages"}},
                "resources": {"cpus": 0.5, "mem": 64},
                "endpoints": [{"name": "web", "hostPort": 0, "protocol": ["http"]}],
                "volumeMounts": [{"name": "pages", "mountPath": "pages", "readOnly": true}],
            },
            {
                "name": "writer",
                "exec": {"command": {"argv": ["write", "out"]}},
                "resources": {"cpus": 0.25, "mem": 32, "disk": 5},
                "volumeMounts": [{"name": "pages", "mountPath": "out"}],
                "lifecycle": {"killGracePeriodSeconds": 2.5},
            },
        ],
        "volumes": [{"name": "pages"}],
    })
}

/// A running instance.
fn running() -> (Scheduler, InstanceId) {
    let mut scheduler = Scheduler::new();
    scheduler.put_pod(&pod());
    let id = scheduler.run_all().remove(0).id;
    assert!(!scheduler.is_deploying());
    (scheduler, id)
}

fn task(id: &InstanceId, container: &str) -> TaskId {
    id.task_id_of(Some(container))
}

fn killed_tasks(effects: &[Effect]) -> Vec<TaskId> {
    let killed = effects.iter().filter_map(|effect| match effect {
        Effect::Kill { task, .. } => Some(task.clone()),
        _ => None,
    });
    killed.collect()
}

#[test]
fn containers_are_tasks_of_one_executor() {
    let mut scheduler = Scheduler::new();
    scheduler.put_pod(&pod());
    let launch = scheduler.offer(&["cpus:8;mem:8000;disk:100;ports:[1000-2000]"]).remove(0);
    let LaunchInfo { executor, tasks } = launch_info(&launch);
    let executor = executor.unwrap();
    assert_eq!(executor.r#type(), v1::executor_info::Type::Default);
    assert_eq!(executor.executor_id.value, launch.id.executor_id());
    let ids: Vec<&str> = tasks.iter().map(|task| task.task_id.value.as_str()).collect();
    assert_eq!(ids, [task(&launch.id, "server").as_str(), task(&launch.id, "writer").as_str()]);

    let amounts = |resources: &[v1::Resource]| {
        ["cpus", "mem", "disk"].map(|name| {
            let named = resources.iter().filter(|resource| resource.name == name);
            named.filter_map(|resource| resource.scalar.as_ref()).map(|scalar| scalar.value).sum::<f64>()
        })
    };
    assert_eq!(amounts(&executor.resources), [0.1, 32.0, 10.0]);
    assert_eq!(amounts(&tasks[0].resources), [0.5, 64.0, 0.0]);
    assert_eq!(amounts(&tasks[1].resources), [0.25, 32.0, 5.0]);
    assert!(executor.resources.iter().any(|resource| resource.name == "ports"));

    let port = launch.instance.ports[0];
    for task in &tasks {
        let environment = task.command.as_ref().unwrap().environment.as_ref().unwrap();
        let endpoint = environment.variables.iter().find(|variable| variable.name == "ENDPOINT_WEB").unwrap();
        assert_eq!(endpoint.value, Some(port.to_string()));
        let volume = &task.container.as_ref().unwrap().volumes[0];
        let source = volume.source.as_ref().unwrap().sandbox_path.as_ref().unwrap();
        assert_eq!(source.r#type(), v1::volume::source::sandbox_path::Type::Parent);
        assert_eq!(source.path, "volumes/pages");
    }
    let ports = |task: &v1::TaskInfo| task.discovery.as_ref().unwrap().ports.as_ref().unwrap().ports.clone();
    assert_eq!((ports(&tasks[0])[0].number, ports(&tasks[1]).len()), (u32::from(port), 0));
    assert_eq!(tasks[0].discovery.as_ref().unwrap().name(), "web.shop");
    let command = tasks[1].command.as_ref().unwrap();
    assert_eq!((command.value(), command.arguments.len(), command.shell()), ("write", 2, false));

    let accept =
        Effect::Accept { offer: model::OfferId::new("O"), operations: Vec::new(), launches: vec![launch] };
    let operations = State::prepare(accept, Timestamp::ZERO).call.unwrap().accept.unwrap().operations;
    let kinds: Vec<operation::Type> = operations.iter().map(|operation| operation.r#type()).collect();
    assert_eq!(kinds, [operation::Type::LaunchGroup]);
}

#[test]
fn an_instance_runs_when_all_its_containers_do() {
    let mut scheduler = Scheduler::new();
    scheduler.put_pod(&pod());
    let id = scheduler.offer(&["cpus:8;mem:8000;disk:100;ports:[1000-2000]"]).remove(0).id;
    scheduler.report_task(&id, Some("server"), TaskState::Running);
    assert!(scheduler.is_deploying());
    scheduler.report_task(&id, Some("writer"), TaskState::Running);
    assert!(!scheduler.is_deploying());
}

#[test]
fn dead_container_kills_its_pod_instance() {
    for state in [TaskState::Failed, TaskState::Killed, TaskState::Lost] {
        let (mut scheduler, id) = running();
        let killed = killed_tasks(&scheduler.report_task(&id, Some("writer"), state));
        assert_eq!(killed, [task(&id, "server")], "{state:?}");
        assert!(scheduler.run_all().is_empty(), "its other container still runs");
        scheduler.report_task(&id, Some("server"), TaskState::Killed);
        assert_eq!(scheduler.instances(POD), []);
        assert_eq!(scheduler.run_all().len(), 1);
        let view = scheduler.view();
        let failure = view.apps.get(&PathId::new(POD)).unwrap().last_failure.clone().unwrap();
        assert_eq!((failure.container.as_deref(), failure.state), (Some("writer"), state));
    }
}

#[test]
fn a_container_may_finish_before_the_others() {
    let (mut scheduler, id) = running();
    let effects = scheduler.report_task(&id, Some("writer"), TaskState::Finished);
    assert_eq!(kills(&effects), []);
    // The master has forgotten the finished task, so the next leader must not ask for it.
    let mut next = scheduler.fail_over(Duration::ZERO);
    let asked = next.wait(60).into_iter().filter_map(|effect| match effect {
        Effect::Reconcile(tasks) => Some(tasks),
        _ => None,
    });
    let mut asked: Vec<TaskId> = asked.flatten().map(|(task, _)| task).collect();
    asked.dedup();
    assert_eq!(asked, [task(&id, "server")]);
    next.report_task(&id, Some("server"), TaskState::Running);
    assert!(next.run_all().is_empty() && next.instances(POD) == [id.clone()]);
    next.report_task(&id, Some("server"), TaskState::Finished);
    next.wait(1);
    assert!(next.instances(POD).is_empty() && next.run_all().len() == 1);
}

#[test]
fn unknown_containers_are_treated_as_orphans() {
    let (mut scheduler, id) = running();
    scheduler.report_task(&id, Some("other"), TaskState::Failed);
    scheduler.report_task(&id, None, TaskState::Failed);
    assert_eq!(scheduler.instances(POD), [id]);
}

#[test]
fn unhealthy_container_kills_its_pod_instance() {
    let mut scheduler = Scheduler::new();
    let mut checked = pod();
    checked["containers"][0]["healthCheck"] = json!({"http": {"endpoint": "web", "path": "/up"}});
    scheduler.put_pod(&checked);
    let id = scheduler.run_all().remove(0).id;
    assert!(scheduler.is_deploying(), "its check hasn't passed yet");
    let mut report = |healthy: bool| {
        let plain = scheduler.status(&id, TaskState::Running);
        let status = Status { task: task(&id, "server"), healthy: Some(healthy), ..plain };
        let effects = scheduler.step(Event::Status(status));
        (scheduler.is_deploying(), killed_tasks(&effects))
    };
    assert_eq!(report(true), (false, Vec::new()));
    assert!(report(false).1.is_empty() && report(false).1.is_empty());
    assert_eq!(report(false).1, [task(&id, "server"), task(&id, "writer")]);
}

#[test]
fn a_changed_pod_replaces_its_instances_one_by_one() {
    let (mut scheduler, old) = running();
    let mut changed = pod();
    changed["scaling"] = json!({"kind": "fixed", "instances": 2});
    scheduler.put_pod(&changed);
    let second = scheduler.run_all().remove(0).id;
    assert!(!scheduler.is_deploying() && scheduler.instances(POD).contains(&old), "scaling replaces nothing");
    changed["containers"][1]["exec"]["command"]["argv"][1] = json!("elsewhere");
    assert!(killed_tasks(&scheduler.put_pod(&changed)).is_empty());
    scheduler.finish_deployment();
    let now = scheduler.instances(POD);
    assert!(now.len() == 2 && !now.contains(&old) && !now.contains(&second));

    let restart = restart_pod(&scheduler.view(), &PathId::new(POD)).unwrap();
    scheduler.request(Request::Change(restart)).0.unwrap();
    scheduler.finish_deployment();
    assert!(!now.iter().any(|id| scheduler.instances(POD).contains(id)));
}

#[test]
fn pod_and_app_ids_cannot_collide() {
    let (mut scheduler, id) = running();
    let web = PathId::new(POD);
    let app = |id: &str| json!({"id": id, "cmd": "run 1"});
    assert_eq!(scheduler.post(app(POD)), Err(RequestError::PathTaken(web.clone())));
    assert!(matches!(scheduler.post(app("/shop/web/inner")), Err(RequestError::PathTaken(_))));
    assert!(delete_pod(&scheduler.view(), &PathId::new("/shop")).unwrap_err().status == 404);
    // A new definition of a group replaces its apps only.
    scheduler.post(app("/shop/other")).unwrap();
    scheduler.finish_deployment();
    scheduler.put_group(json!({"id": "/shop", "apps": []})).unwrap();
    let view = scheduler.view();
    assert!(view.pod(&web).is_some() && view.run_spec(&PathId::new("/shop/other")).is_none());

    let delete = delete_pod(&view, &web).unwrap();
    let (answer, effects) = scheduler.request(Request::Change(Change { force: true, ..delete }));
    answer.unwrap();
    assert_eq!(killed_tasks(&effects), [task(&id, "server"), task(&id, "writer")]);
    scheduler.report(&id, TaskState::Killed);
    assert!(scheduler.view().apps.get(&web).is_none());
}
