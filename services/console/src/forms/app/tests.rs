//! Tests of the app form: inputs and the resulting definitions.

use serde_json::{Value, json};
use wire::query::Query;

use super::*;
use crate::forms::Subject;

fn written(app: &Value, form: &str) -> Value {
    Subject::App.write(app, &Query::parse(form)).unwrap()
}

#[test]
fn form_converts_to_an_app_definition() {
    let form = "id=+/shop/web+&image=nginx&cpus=0,5&mem=64&instances=2&ports.0.name=http&ports.0.inside=80&ports.0.host=\
        &ports.1.name=&ports.1.inside=&ports.1.host=&volumes.0.inside=/data&volumes.0.host=/srv/data&volumes.0.mode=RO\
        &volumes.1.inside=&volumes.1.host=&volumes.1.mode=RW&check=HTTP&target=/health&grace=5&env=A=1%0D%0A";
    let expected = json!({
        "id": "/shop/web", "instances": 2, "cpus": 0.5, "mem": 64, "env": {"A": "1"},
        "networks": [{"mode": "container/bridge"}],
        "container": {
            "docker": {"image": "nginx"},
            "portMappings": [{"name": "http", "containerPort": 80, "hostPort": 0}],
            "volumes": [{"containerPath": "/data", "hostPath": "/srv/data", "mode": "RO"}],
        },
        "healthChecks": [{"protocol": "HTTP", "portIndex": 0, "gracePeriodSeconds": 5, "path": "/health"}],
    });
    assert_eq!(written(&Subject::App.new_definition(), form), expected);
}

/// Submits the form of an app with changes to some inputs.
fn sent_back(app: &Value, changes: &[(&str, &str)]) -> Value {
    let inputs = Subject::App.inputs(app, None, false).into_iter().flat_map(|group| group.rows).flatten();
    let mut pairs: Vec<(String, String)> = inputs.map(|input| (input.name, input.value)).collect();
    for (name, text) in changes {
        let pair = pairs.iter_mut().find(|(known, _)| known == name);
        *pair.map(|(_, value)| value).unwrap() = (*text).to_owned();
    }
    let encoded = |(name, value): &(String, String)| format!("{name}={}", wire::query::encode(value));
    written(app, &pairs.iter().map(encoded).collect::<Vec<_>>().join("&"))
}

#[test]
fn fields_missing_from_the_form_are_preserved() {
    let app = json!({
        "id": "/a", "instances": "all", "cpus": 1.0, "mem": 128.0, "cmd": "set -e\nexec x", "args": ["x"], "labels": {"team": "shop"},
        "container": {"type": "DOCKER", "docker": {"image": "a:1", "privileged": true}, "portMappings": [
            {"containerPort": 80, "hostPort": 0, "servicePort": 10_000, "labels": {"VIP_0": "/a:80"}}, {"containerPort": 0}]},
        "networks": [{"mode": "container/bridge"}], "env": {"KEY": "one\ntwo", "A": "1"},
        "healthChecks": [{"path": "/", "maxConsecutiveFailures": 7}, {"protocol": "TCP"}],
    });
    assert_eq!(written(&app, "cmd=set+-e%0D%0Aexec+x&target=/"), app);
    assert_eq!(written(&app, "cmd=set+-e%0D%0Aexec+y")["cmd"], "set -e\nexec y");
    assert_eq!(sent_back(&app, &[]), app);
    let changes = [
        ("image", "a:2"),
        ("env", "A=2"),
        ("ports.0.host", "8080"),
        ("interval", "5"),
        ("volumes.0.inside", "/d"),
    ];
    let mut expected = app.clone();
    expected["container"]["docker"]["image"] = "a:2".into();
    expected["env"]["A"] = "2".into();
    expected["container"]["portMappings"][0]["hostPort"] = 8080.into();
    expected["container"]["portMappings"][1]["hostPort"] = 0.into();
    expected["container"]["volumes"] = json!([{"containerPath": "/d", "mode": "RW"}]);
    expected["healthChecks"][0] = json!({"protocol": "HTTP", "path": "/", "maxConsecutiveFailures": 7, "intervalSeconds": 5, "portIndex": 0});
    assert_eq!(sent_back(&app, &changes), expected);
}

#[test]
fn app_form_sets_and_preserves_networks() {
    let vnet1 = json!({"mode": "container", "name": "vnet1", "labels": {"interfaceName": "eth1"}});
    let mappings = json!([{"containerPort": 80, "name": "http"}, {"containerPort": 81, "hostPort": 0}]);
    let app = json!({"id": "/a", "cmd": "x", "networks": [vnet1], "container": {"type": "MESOS", "portMappings": mappings}});
    let mut expected = app.clone();
    expected["container"]["portMappings"][0]["containerPort"] = 8080.into();
    assert_eq!(sent_back(&app, &[("ports.0.inside", "8080")]), expected);
    let two = sent_back(&app, &[("networks", "vnet1, vnet2")]);
    assert_eq!(two["networks"], json!([vnet1, {"mode": "container", "name": "vnet2"}]));
    assert_eq!(sent_back(&two, &[("networks", "")])["networks"], json!([{"mode": "container/bridge"}]));
    let on_host =
        json!({"id": "/a", "cmd": "x", "portDefinitions": [{"port": 10_001}], "requirePorts": false});
    let joined = sent_back(&on_host, &[("networks", "vnet2"), ("ports.1.inside", "80")]);
    let vnet2 = json!([{"mode": "container", "name": "vnet2"}]);
    assert_eq!((&joined["networks"], &joined["portDefinitions"]), (&vnet2, &Value::Null));
    let ports = joined["container"]["portMappings"].as_array().unwrap();
    assert_eq!(ports.last(), Some(&json!({"containerPort": 80})));
    assert_eq!(
        sent_back(&json!({"id": "/a", "networks": vnet2}), &[("networks", "")])["networks"][0]["mode"],
        "host"
    );
}

#[test]
fn a_health_check_keeps_its_arguments_until_its_command_changes() {
    let command = json!({"value": "pg_isready", "arguments": ["pg_isready", "-q"]});
    let app = json!({"id": "/a", "healthChecks": [{"protocol": "COMMAND", "command": command}]});
    assert_eq!(sent_back(&app, &[("interval", "5")])["healthChecks"][0]["command"], command);
    assert_eq!(
        sent_back(&app, &[("target", "true")])["healthChecks"][0]["command"],
        json!({"value": "true"})
    );
}

#[test]
fn host_names_are_stored_as_a_label() {
    let app = json!({"id": "/a", "cmd": "x", "labels": {"team": "shop"}});
    let exposed = sent_back(&app, &[("hosts", "a.example, b.example")]);
    let labels =
        json!({"team": "shop", "HAPROXY_GROUP": "external", "HAPROXY_0_VHOST": "a.example, b.example"});
    assert_eq!(exposed["labels"], labels);
    assert_eq!(sent_back(&exposed, &[("hosts", "")])["labels"].get("HAPROXY_0_VHOST"), None);
}

#[test]
fn host_ports_are_fixed_or_dynamic() {
    let app = json!({"id": "/a", "cmd": "x", "portDefinitions": [{"port": 10_001, "protocol": "udp"}], "requirePorts": false});
    let fixed = sent_back(&app, &[("ports.1.host", "8080")]);
    let ports = json!([{"port": 0, "protocol": "udp"}, {"port": 8080}]);
    assert_eq!((&fixed["portDefinitions"], &fixed["requirePorts"]), (&ports, &true.into()));
    let named = sent_back(&app, &[("ports.0.name", "dns")]);
    assert_eq!(named["portDefinitions"], json!([{"port": 10_001, "protocol": "udp", "name": "dns"}]));
    assert_eq!(
        sent_back(&fixed, &[("ports.1.host", "")])["portDefinitions"].as_array().map(Vec::len),
        Some(1)
    );
}

#[test]
fn an_app_without_an_image_can_have_volumes_and_ports() {
    let app =
        sent_back(&json!({"id": "/a", "cmd": "x"}), &[("volumes.0.inside", "d"), ("volumes.0.host", "/srv")]);
    assert_eq!(app["container"]["type"], "MESOS");
    let with_image =
        json!({"id": "/a", "container": {"type": "DOCKER", "docker": {"image": "a", "privileged": true}}});
    assert_eq!(sent_back(&with_image, &[("image", "")])["container"], json!({"type": "MESOS"}));
}

/// Users can enter anything as JSON, and then open the form.
#[test]
fn non_object_items_are_replaced() {
    let app = json!({"id": "/a", "cmd": "x", "portDefinitions": [8080], "healthChecks": ["TCP"]});
    let changed = sent_back(&app, &[("ports.1.host", "80"), ("check", "TCP")]);
    assert_eq!(changed["portDefinitions"], json!([{"port": 0}, {"port": 80}]));
    assert_eq!(changed["healthChecks"], json!([{"protocol": "TCP", "portIndex": 0}]));
}

#[test]
fn each_invalid_input_is_reported() {
    let form = "cpus=x&ports.0.inside=b&check=HTTP&interval=often&env=x";
    let errors = Subject::App.write(&Subject::App.new_definition(), &Query::parse(form)).unwrap_err();
    let fields: Vec<&str> = errors.iter().filter_map(|error| Some(error.split_once(':')?.0)).collect();
    assert_eq!(fields, ["CPUs each", "Ports", "Health check", "Variables"]);
    assert!(Subject::App.complete(&mut Subject::App.new_definition()).unwrap_err().starts_with("Path:"));
}

#[test]
fn each_kind_of_volume_has_its_own_inputs() {
    let form = "named.0.name=shop/files&named.0.inside=/files&named.0.mode=RO\
        &persistent.0.name=data&persistent.0.inside=/var/lib/db&persistent.0.size=100";
    let image = json!({"containerPath": "/tools", "image": "tools", "mode": "RO"});
    let app = written(&json!({"id": "/shop/db", "container": {"volumes": [image]}}), form);
    let mut volumes = json!([
        image,
        {"containerPath": "/files", "mode": "RO", "external": {"name": "shop/files"}},
        {"containerPath": "data", "mode": "RW", "persistent": {"size": 100}},
        {"containerPath": "/var/lib/db", "mode": "RW", "hostPath": "data"},
    ]);
    assert_eq!(app["container"]["volumes"], volumes);
    assert_eq!(
        (sent_back(&app, &[]), read(&AppDefinition::from_json(&app)).items("volumes")),
        (app.clone(), 0)
    );
    let changed =
        sent_back(&app, &[("persistent.0.size", "200"), ("named.0.name", ""), ("named.0.inside", "")]);
    volumes[2]["persistent"]["size"] = 200.into();
    volumes.as_array_mut().unwrap().remove(1);
    assert_eq!(changed["container"]["volumes"], volumes);
    let errors = Subject::App.write(&app, &Query::parse("persistent.0.size=1GB")).unwrap_err();
    assert_eq!(errors, ["Persistent volumes: the size of data must be a whole number of MiB"]);
}

#[test]
fn secrets_are_added_changed_and_removed() {
    let file = |secret: &str| json!([{"containerPath": "/key", "secret": secret, "fileMode": "0400"}]);
    let app = json!({
        "id": "/a", "env": {"A": "1", "PASSWORD": {"secret": "db"}},
        "secrets": {"db": {"source": "/db"}, "secret0": {"source": "/key"}},
        "container": {"docker": {"image": "a"}, "volumes": file("secret0")},
    });
    assert_eq!(sent_back(&app, &[]), app);
    let changes =
        [("secrets.1.source", "/key2"), ("secrets.2.source", "/pull"), ("secrets.2.kind", "pullConfig")];
    let expected = json!({
        "id": "/a", "env": app["env"],
        "secrets": {"db": {"source": "/db"}, "secret1": {"source": "/key2"}, "secret2": {"source": "/pull"}},
        "container": {"docker": {"image": "a", "pullConfig": {"secret": "secret2"}}, "volumes": file("secret1")},
    });
    assert_eq!(sent_back(&app, &changes), expected);
    let removed = sent_back(&app, &[("secrets.0.source", ""), ("secrets.0.target", "")]);
    assert_eq!(
        (&removed["env"], &removed["secrets"]),
        (&json!({"A": "1"}), &json!({"secret0": {"source": "/key"}}))
    );
    for form in [
        "secrets.0.target=A",
        "env=PASSWORD=x",
        "secrets.0.target=",
        "secrets.0.kind=file&secrets.0.target=/key",
    ] {
        let errors = Subject::App.write(&app, &Query::parse(form)).unwrap_err();
        assert!(errors.len() == 1 && errors[0].starts_with("Secrets: "), "{form}: {errors:?}");
    }
}

#[test]
fn a_health_check_without_a_protocol_is_refused() {
    let form = Query::parse("id=/web&image=nginx&check=&target=/health");
    let errors = Subject::App.write(&Subject::App.new_definition(), &form).unwrap_err();
    assert!(format!("{errors:?}").contains("choose a protocol"), "{errors:?}");
}
