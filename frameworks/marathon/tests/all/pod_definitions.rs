//! Tests how definitions of pods are read, and the JSON of pods.

use marathon::api::change::{adjust_pod, create_pod, delete_pod, update_pod};
use marathon::api::json::{Embed, GroupEmbed};
use marathon::api::schema::{POD, ignored_pod_values};
use marathon::logic::{Count, PathId};
use model::TaskState;
use serde_json::{Value, json};

use crate::json::events;
use crate::pods::pod;
use crate::rules::named;
use crate::scheduler::{Scheduler, cluster};

/// Checks that a pod with these values at these places is refused with this error.
pub fn refuse(changes: &[(&str, Value)], path: &str, error: &str) {
    let mut body = pod();
    for (place, value) in changes {
        let (object, key) = place.rsplit_once('/').unwrap();
        body.pointer_mut(object).unwrap()[key] = value.clone();
    }
    let refusal = create_pod(&Scheduler::new().view(), &cluster(), &body).unwrap_err();
    assert_eq!((refusal.status, named(&refusal)), (422, vec![(path, error)]), "{changes:?}");
}

#[test]
fn errors_name_the_invalid_value() {
    refuse(&[("/containers", json!(null))], "/containers", "error.path.missing");
    refuse(&[("/containers/0/name", json!("Server"))], "/containers(0)/name", "error.pattern");
    refuse(&[("/containers/0/name", json!("writer"))], "/containers", "container names must be unique");
    refuse(
        &[("/containers/1/exec", json!(null))],
        "/containers(1)",
        "a container needs a command (exec) or an image that has one",
    );
    refuse(
        &[("/containers/1/exec/command/shell", json!("run"))],
        "/containers(1)/exec/command",
        "a command must have either 'shell' or 'argv'",
    );
    refuse(
        &[("/containers/0/endpoints/0/containerPort", json!(80)), ("/networks", json!([{"mode": "host"}]))],
        "/containers(0)/endpoints(0)/containerPort",
        "is not allowed when using host-mode networking",
    );
    refuse(
        &[("/containers/0/healthCheck", json!({"tcp": {"endpoint": "other"}}))],
        "/containers(0)/healthCheck/tcp/endpoint",
        "contained in the container endpoints",
    );
    refuse(
        &[("/containers/0/volumeMounts/0/name", json!("other"))],
        "/containers(0)/volumeMounts(0)/name",
        "Referenced Volume in VolumeMount should exist",
    );
    refuse(
        &[("/volumes", json!([{"name": "pages"}, {"name": "more"}]))],
        "/volumes(1)",
        "volume must be referenced by at least one container",
    );
    refuse(&[("/executorResources", json!({"cpus": 0.01}))], "/executorResources/cpus", "error.min");
    refuse(
        &[("/containers/0/resources/mem", json!(1e15)), ("/containers/1/resources/mem", json!(1e15))],
        "/containers",
        "error.max",
    );
}

#[test]
fn values_without_effect_and_unknown_fields_get_warnings() {
    let mut body = pod();
    assert!(ignored_pod_values(&body, &cluster()).is_empty() && POD.unknown_fields(&body).is_empty());
    body["containers"][0]["endpoints"][0]["containerPort"] = json!(80);
    body["containers"][1]["exce"] = json!({});
    assert_eq!(ignored_pod_values(&body, &cluster()).len(), 1);
    let unknown = POD.unknown_fields(&body);
    assert_eq!(unknown[0].to_string(), "unknown field /containers(1)/exce: did you mean exec?");
}

#[test]
fn pods_are_created_once_and_changed_under_their_own_path() {
    let mut scheduler = Scheduler::new();
    let web = PathId::new("/shop/web");
    assert_eq!(delete_pod(&scheduler.view(), &web).unwrap_err().status, 404);
    scheduler.put_pod(&pod());
    let again = create_pod(&scheduler.view(), &cluster(), &pod()).unwrap_err();
    assert_eq!(
        (again.status, &again.body["message"]),
        (409, &json!("A pod with id [/shop/web] already exists."))
    );
    let other = update_pod(&scheduler.view(), &cluster(), &PathId::new("/shop"), &pod()).unwrap_err();
    let message = json!("'/shop' does not match definition's id ('/shop/web')");
    assert_eq!((other.status, &other.body["message"]), (400, &message));
}

#[test]
fn definitions_are_shown_in_marathons_form() {
    let mut scheduler = Scheduler::new();
    let mut body = pod();
    body["containers"][0]["healthCheck"] = json!({"http": {"endpoint": "web", "path": "/up"}});
    body["scheduling"] = json!({
        "backoff": {"backoff": 0.5},
        "placement": {"constraints": [{"fieldName": "rack", "operator": "MAX_PER", "value": "2"}]},
    });
    scheduler.put_pod(&body);
    let view = scheduler.view();
    let (_, goal) = view.pod(&PathId::new("/shop/web")).unwrap();
    let shown = view.pod_json(&PathId::new("/shop/web"), goal);
    let mut expected = body;
    expected["version"] = json!(goal.version);
    expected["role"] = json!("*");
    expected["executorResources"] = json!({"cpus": 0.1, "mem": 32, "disk": 10});
    expected["scaling"] = json!({"kind": "fixed", "instances": 1});
    expected["containers"][0]["resources"] = json!({"cpus": 0.5, "mem": 64, "disk": 0, "gpus": 0});
    expected["containers"][1]["resources"] = json!({"cpus": 0.25, "mem": 32, "disk": 5, "gpus": 0});
    expected["containers"][1]["volumeMounts"][0]["readOnly"] = json!(false);
    expected["containers"][0]["healthCheck"] = json!({
        "http": {"endpoint": "web", "path": "/up", "scheme": "HTTP"},
        "gracePeriodSeconds": 300, "intervalSeconds": 60, "maxConsecutiveFailures": 3, "timeoutSeconds": 20,
        "delaySeconds": 15,
    });
    let constraints = json!([{"fieldName": "rack", "operator": "MAX_PER", "value": "2"}]);
    expected["scheduling"] = json!({
        "backoff": {"backoff": 0.5, "backoffFactor": 1.15, "maxLaunchDelay": 300},
        "upgrade": {"minimumHealthCapacity": 1, "maximumOverCapacity": 1},
        "placement": {"constraints": constraints},
        "killSelection": "YOUNGEST_FIRST",
        "unreachableStrategy": {"inactiveAfterSeconds": 0, "expungeAfterSeconds": 0},
    });
    assert_eq!(shown, expected);
}

#[test]
fn the_status_has_the_state_of_each_container() {
    let mut scheduler = Scheduler::new();
    let mut body = pod();
    body["containers"][0]["healthCheck"] = json!({"tcp": {"endpoint": "web"}});
    scheduler.put_pod(&body);
    let web = PathId::new("/shop/web");
    let status = |scheduler: &Scheduler| scheduler.view().pod_status(scheduler.now, &web).unwrap();
    assert_eq!(
        (&status(&scheduler)["status"], &status(&scheduler)["instances"]),
        (&json!("DEGRADED"), &json!([]))
    );
    let launch = scheduler.run_all().remove(0);
    let shown = status(&scheduler);
    let instance = &shown["instances"][0];
    assert_eq!((&instance["id"], &instance["status"]), (&json!(launch.id.name()), &json!("DEGRADED")));
    assert_eq!(instance["resources"], json!({"cpus": 0.85, "mem": 128, "disk": 15, "gpus": 0}));
    let server = &instance["containers"][0];
    assert_eq!((&server["name"], &server["status"]), (&json!("server"), &json!("TASK_RUNNING")));
    assert_eq!(server["endpoints"], json!([{"name": "web", "allocatedHostPort": launch.instance.ports[0]}]));
    assert_eq!(server["conditions"][0]["reason"], "health-unreported-by-mesos");
    scheduler.check(&launch.id, true);
    let shown = status(&scheduler);
    assert_eq!((&shown["status"], &shown["instances"][0]["status"]), (&json!("STABLE"), &json!("STABLE")));
    assert_eq!(shown["instances"][0]["containers"][0]["endpoints"][0]["healthy"], json!(true));
    assert_eq!(shown["terminationHistory"], json!([]));

    scheduler.report_task(&launch.id, Some("writer"), TaskState::Failed);
    let shown = status(&scheduler);
    assert_eq!(shown["instances"][0]["status"], "TERMINAL");
    let container = json!({
        "containerId": format!("{}.writer", launch.id.name()), "lastKnownState": "TASK_FAILED",
    });
    assert_eq!(shown["terminationHistory"][0]["containers"], json!([container]));
}

#[test]
fn pods_can_be_scaled_and_rolled_back_through_the_apps_api() {
    let mut scheduler = Scheduler::new();
    let web = PathId::new("/shop/web");
    scheduler.put_pod(&pod());
    let first = scheduler.view().pod(&web).unwrap().1.clone();
    let mut changed = pod();
    changed["labels"] = json!({"tier": "1"});
    scheduler.put_pod(&changed);
    let target = |scheduler: &Scheduler, body: Value| {
        let change = adjust_pod(&scheduler.view(), &web, &body);
        change.map(|change| change.apps[&web].target.clone().unwrap()).map_err(|refusal| refusal.status)
    };
    let scaled = target(&scheduler, json!({"instances": 3})).unwrap();
    assert_eq!((scaled.count, scaled.spec.labels.len()), (3.into(), 1));
    let returned = target(&scheduler, json!({"version": first.version, "instances": "all"})).unwrap();
    assert_eq!((returned.count, &returned.spec), (Count::All, &*first.spec));
    assert_eq!(target(&scheduler, json!({"cpus": 1})).map(|_| ()), Err(422));

    let launch = scheduler.run_all().remove(0);
    let shown = scheduler.view().as_app_json(scheduler.now, &web, Embed::SINGLE).unwrap();
    assert_eq!((&shown["tasksRunning"], &shown["tasks"][0]["id"]), (&json!(1), &json!(launch.id.name())));
    let names: Vec<&Value> = shown["tasks"][0]["containers"]
        .as_array()
        .unwrap()
        .iter()
        .map(|container| &container["name"])
        .collect();
    assert_eq!(names, ["server", "writer"]);
    assert_eq!(scheduler.view().app_json(scheduler.now, &web, Embed::SINGLE), None);
}

#[test]
fn lists_mark_pods_as_pods() {
    let mut scheduler = Scheduler::new();
    scheduler.put_pod(&pod());
    let view = scheduler.view();
    let deployment = &view.deployments_json()[0];
    assert_eq!(
        (&deployment["affectedApps"], &deployment["affectedPods"]),
        (&json!([]), &json!(["/shop/web"]))
    );
    assert_eq!(deployment["steps"][0]["actions"], json!([{"action": "StartPod", "pod": "/shop/web"}]));
    let queued = view.queue(scheduler.now, "", false).items().next().unwrap();
    assert_eq!((&queued["pod"]["id"], queued.get("app")), (&json!("/shop/web"), None));
    let embed = GroupEmbed { groups: false, apps: None, pods: true };
    let group = view.group_json(scheduler.now, &PathId::new("/shop"), embed).unwrap();
    assert_eq!((&group["pods"][0]["id"], &group["apps"]), (&json!("/shop/web"), &json!([])));
    assert_eq!(view.apps_below(&PathId::root()).count(), 0);

    let id = scheduler.offer(&["cpus:8;mem:8000;disk:100;ports:[1000-2000]"]).remove(0).id;
    let first = events(&scheduler.report_task(&id, Some("server"), TaskState::Running));
    let names = |events: &[(&'static str, Value)]| events.iter().map(|(name, _)| *name).collect::<Vec<_>>();
    // The instance is still staging.
    assert_eq!(names(&first), ["status_update_event"]);
    assert_eq!(first[0].1["taskId"], json!(id.task_id_of(Some("server")).as_str()));
    let second = events(&scheduler.report_task(&id, Some("writer"), TaskState::Running));
    assert_eq!(names(&second)[..2], ["status_update_event", "instance_changed_event"]);
    assert_eq!(second[1].1["condition"], "Running");
}
