//! Tests `linuxInfo` of apps and pods: its rules, its JSON, and what the agent gets.

use marathon::api::json::Embed;
use marathon::api::schema::read_app;
use marathon::logic::PathId;
use marathon::messages::{launch_info, task_info};
use serde_json::{Value, json};
use wire::v1;

use crate::pod_definitions::refuse;
use crate::pods::pod;
use crate::rules::named;
use crate::scheduler::{Scheduler, cluster};

fn sent(container: Option<&v1::ContainerInfo>) -> Value {
    let info = container.unwrap().linux_info.as_ref();
    info.map_or(Value::Null, |info| serde_json::from_slice(&wire::json::to_vec(info)).unwrap())
}

#[test]
fn only_a_container_of_type_mesos_can_have_linux_info() {
    let given = json!({"seccomp": {"profileName": "p", "unconfined": false}, "ipcInfo": {"mode": "PRIVATE", "shmSize": 16}});
    let wire = json!({"seccomp": {"profile_name": "p", "unconfined": false}, "ipc_mode": "PRIVATE", "shm_size": 16, "share_cgroups": true});
    let app = |kind| json!({"id": "/web", "container": {"type": kind, "docker": {"image": "web"}, "linuxInfo": given}});
    let mut scheduler = Scheduler::new();

    scheduler.put("/web", app("MESOS"));

    let shown = scheduler.view().app_json(scheduler.now, &PathId::new("/web"), Embed::LIST).unwrap();
    assert_eq!(shown["container"]["linuxInfo"], given);
    assert_eq!(sent(task_info(&scheduler.run_all().remove(0)).container.as_ref()), wire);

    let refusal = read_app(&app("DOCKER"), &PathId::root(), &cluster()).unwrap_err();
    assert_eq!(named(&refusal), [("/container/linuxInfo", "must be empty")]);
}

#[test]
fn a_pod_and_its_containers_have_their_own_linux_info() {
    let mut body = pod();
    body["linuxInfo"] = json!({"ipcInfo": {"mode": "PRIVATE", "shmSize": 8}});
    body["containers"][0]["linuxInfo"] =
        json!({"seccomp": {"unconfined": true}, "ipcInfo": {"mode": "SHARE_PARENT"}});
    let mut scheduler = Scheduler::new();

    scheduler.put_pod(&body);

    let (view, id) = (scheduler.view(), PathId::new("/shop/web"));
    let shown = view.pod_json(&id, view.pod(&id).unwrap().1);
    assert_eq!(shown["linuxInfo"], body["linuxInfo"]);
    assert_eq!(shown["containers"][0]["linuxInfo"], body["containers"][0]["linuxInfo"]);

    let info = launch_info(&scheduler.run_all().remove(0));
    assert_eq!(
        sent(info.executor.unwrap().container.as_ref()),
        json!({"ipc_mode": "PRIVATE", "shm_size": 8, "share_cgroups": true})
    );
    let first = json!({"seccomp": {"unconfined": true}, "ipc_mode": "SHARE_PARENT", "share_cgroups": false});
    assert_eq!(sent(info.tasks[0].container.as_ref()), first);
    assert_eq!(sent(info.tasks[1].container.as_ref()), json!({"share_cgroups": false}));
}

#[test]
fn contradictory_linux_info_is_refused() {
    let cases = [
        (
            "seccomp",
            json!({"profileName": "p", "unconfined": true}),
            "Seccomp unconfined can NOT be true when Profile is defined",
        ),
        ("seccomp", json!({}), "Seccomp unconfined must be true when Profile is NOT defined"),
        (
            "ipcInfo",
            json!({"mode": "SHARE_PARENT", "shmSize": 1}),
            "ipcInfo shmSize can NOT be set when mode is SHARE_PARENT",
        ),
    ];
    for (key, value, rule) in cases {
        let info = json!({key: value});
        let app = json!({"id": "/app", "cmd": "run", "container": {"type": "MESOS", "linuxInfo": info}});

        let refusal = read_app(&app, &PathId::root(), &cluster()).unwrap_err();

        assert_eq!(named(&refusal), [(&*format!("/container/linuxInfo/{key}"), rule)]);
        refuse(&[("/containers/0/linuxInfo", info)], &format!("/containers(0)/linuxInfo/{key}"), rule);
    }

    let rule = "Seccomp configuration on executor level is not supported";
    refuse(&[("/linuxInfo", json!({"seccomp": {"unconfined": true}}))], "/linuxInfo/seccomp", rule);
}
