//! Tests the secrets of apps and pods: their rules, their JSON, and the references that the master gets.

use marathon::api::json::Embed;
use marathon::api::schema::{read_app, read_pod};
use marathon::logic::PathId;
use marathon::messages::task_info;
use model::Moment;
use model::secrets::{FileMode, SecretTarget, SecretUse, secrets_of_task};
use serde_json::{Value, json};

use crate::rules::named;
use crate::scheduler::{Scheduler, cluster};

fn app() -> Value {
    json!({
        "id": "/shop/web",
        "secrets": {"a": {"source": "shop/a"}, "b": {"source": "/shop/web/b"}, "c": {"source": "/c"}},
        "env": {"A": {"secret": "a"}, "PLAIN": "1"},
        "container": {
            "type": "MESOS",
            "docker": {"image": "web", "pullConfig": {"secret": "c"}},
            "volumes": [{"containerPath": "/run/b", "secret": "b"}],
        },
    })
}

#[test]
fn stored_app_keeps_its_secret_references_in_json_and_launch() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/shop/web", app());
    let mut task = task_info(&scheduler.run_all().remove(0));
    let sources = secrets_of_task(&mut task).into_iter().map(|secret| secret.reference.clone().unwrap().name);
    assert_eq!(sources.collect::<Vec<_>>(), ["shop/a", "/c", "/shop/web/b"]);
    assert_eq!(task.container.unwrap().volumes.len(), 1);
    let view = scheduler.restore().view();
    let shown = view.app_json(Moment::ZERO, &PathId::new("/shop/web"), Embed::default()).unwrap();
    for path in ["/secrets", "/env", "/container/docker/pullConfig", "/container/volumes/0/secret"] {
        assert_eq!(shown.pointer(path), app().pointer(path), "{path}");
    }
    read_app(&shown, &PathId::root(), &cluster()).unwrap();
}

#[test]
fn undefined_and_foreign_secrets_are_rejected() {
    let undefined = "references an undefined secret";
    let foreign = "the secret /blog/a is for /blog and all below it, not for /shop/web";
    for (place, value, path, error) in [
        ("/env/A/secret", "x", "/env/A", undefined),
        ("/container/volumes/0/secret", "x", "/container/volumes(0)", undefined),
        ("/container/docker/pullConfig/secret", "x", "/container/docker/pullConfig", undefined),
        ("/secrets/a/source", "blog/a", "/secrets/a/source", foreign),
    ] {
        let mut body = app();
        *body.pointer_mut(place).unwrap() = value.into();
        assert_eq!(named(&read_app(&body, &PathId::root(), &cluster()).unwrap_err()), [(path, error)]);
    }
}

#[test]
fn each_container_of_a_pod_gets_only_its_own_secrets() {
    let mut pod = json!({
        "id": "/shop/pod",
        "secrets": {"a": {"source": "/a"}},
        "environment": {"A": {"secret": "a"}},
        "volumes": [{"name": "key", "secret": "a"}],
        "containers": [
            {"name": "one", "resources": {}, "image": {"id": "web"}, "environment": {"A": "plain"}},
            {
                "name": "two", "resources": {}, "image": {"id": "web", "pullConfig": {"secret": "a"}},
                "volumeMounts": [{"name": "key", "mountPath": "key"}],
            },
        ],
    });
    let spec = read_pod(&pod, &cluster()).unwrap().spec;
    let targets =
        [SecretTarget::Variable("A".into()), SecretTarget::File("key".into()), SecretTarget::PullConfig];
    let all = targets.map(|target| SecretUse { source: "/a".into(), target });
    assert_eq!(
        spec.tasks().map(|container| spec.secret_uses(container)).collect::<Vec<_>>(),
        [&[][..], &all[..]]
    );
    pod["containers"][0]["environment"]["A"] = json!({"secret": "x"});
    let refusal = read_pod(&pod, &cluster()).unwrap_err();
    assert_eq!(named(&refusal), [("/containers(0)/environment/A", "references an undefined secret")]);
}

#[test]
fn docker_containers_get_pull_secrets_file_modes_and_checks_without_a_shell() {
    let mut app = app();
    app["container"]["type"] = "DOCKER".into();
    app["container"]["volumes"][0]["fileMode"] = "555".into();
    app["healthChecks"] = json!([{"protocol": "COMMAND", "command": {"arguments": ["check", "a b"]}}]);
    app["labels"] = json!({"TEPUI_PORT_VARIABLES": "False"});
    let mut scheduler = Scheduler::new();
    scheduler.put("/shop/web", app.clone());
    let task = task_info(&scheduler.restore().run_all().remove(0));
    assert_eq!(FileMode::of_task(&task).collect::<Vec<_>>(), [("/run/b", 0o555)]);
    let image = task.container.unwrap().mesos.unwrap().image.unwrap().docker.unwrap();
    assert_eq!(image.config.unwrap().reference.unwrap().name, "/c");
    let check = task.health_check.unwrap().command.unwrap();
    assert_eq!((check.shell(), check.value(), check.arguments.len()), (false, "check", 2));
    let variables = task.command.unwrap().environment.unwrap().variables;
    assert!(!variables.iter().any(|variable| variable.name == "HOST" || variable.name.starts_with("PORT")));

    app["container"]["volumes"][0]["fileMode"] = 444.into();
    app["labels"] = json!({"TEPUI_PORT_VARIABLES": "no", "tepui.aliases": "a b"});
    let refusal = read_app(&app, &PathId::root(), &cluster()).unwrap_err().body.to_string();
    for why in ["in quotes", "'true' or 'false'", "not a valid alias"] {
        assert!(refusal.contains(why), "{refusal}");
    }
}
