//! Tests that definitions of apps are read in the formats of all Marathon versions.

use marathon::api::Refusal;
use marathon::api::schema::{Cluster, Definition, ignored_values, read_app};
use marathon::logic::PathId;
use serde_json::{Value, json};

use crate::scheduler::cluster;

fn read(body: &Value, cluster: &Cluster) -> Result<Definition, Refusal> {
    read_app(body, &PathId::root(), cluster)
}

/// Checks that an app with `fields` has the `expected` ones after it was read; `null` means that a field is missing.
fn becomes_with(cluster: &Cluster, fields: &Value, expected: Value) {
    let mut body = json!({"id": "/app", "cmd": "run 1"});
    body.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    let definition = read(&body, cluster).unwrap_or_else(|refusal| panic!("{fields}: {}", refusal.body));
    let stored = serde_json::to_value(&definition.spec).unwrap();
    for (key, expected) in expected.as_object().unwrap() {
        assert_eq!(stored.pointer(key).unwrap_or(&Value::Null), expected, "{key} of {fields}");
    }
}

fn becomes(fields: Value, expected: Value) {
    becomes_with(&cluster(), &fields, expected);
}

#[test]
fn oldest_app_format_is_accepted() {
    let body = json!({
        "container": {"image": "docker:///library/ubuntu"},
        "id": "ubuntu", "instances": "1", "cpus": ".5", "mem": "512", "uris": []
    });
    let definition = read(&body, &cluster()).unwrap();
    assert_eq!((definition.id.as_str(), definition.instances), ("/ubuntu", 1.into()));
    let stored = serde_json::to_value(&definition.spec).unwrap();
    assert_eq!((&stored["cpus"], &stored["mem"]), (&json!(0.5), &json!(512)));
    assert_eq!(stored.pointer("/container/docker/image"), Some(&json!("library/ubuntu")));
    assert_eq!(stored["networks"], json!([{"mode": "host"}]));
}

#[test]
fn defaults_match_marathon() {
    becomes(
        json!({"upgradeStrategy": null, "ports": null}),
        json!({
            "/cpus": 1, "/mem": 128, "/disk": 0, "/gpus": 0, "/requirePorts": false, "/labels": {}, "/env": {},
            "/portDefinitions": [{"port": 0, "protocol": "tcp", "name": "default", "labels": {}}],
            "/upgradeStrategy": {"minimumHealthCapacity": 1, "maximumOverCapacity": 1},
            "/unreachableStrategy": {"inactiveAfterSeconds": 0, "expungeAfterSeconds": 0},
            "/killSelection": "YOUNGEST_FIRST", "/backoffFactor": 1.15, "/maxLaunchDelaySeconds": 300,
        }),
    );
    becomes(
        json!({"upgradeStrategy": {"minimumHealthCapacity": 0.5}}),
        json!({"/upgradeStrategy/maximumOverCapacity": 1}),
    );
    becomes(json!({"unreachableStrategy": "disabled"}), json!({"/unreachableStrategy": "disabled"}));
    let single = json!({"labels": {"MARATHON_SINGLE_INSTANCE_APP": "true"}});
    becomes(single, json!({"/upgradeStrategy/minimumHealthCapacity": 0}));
}

/// A container of type DOCKER with these fields in `docker`.
fn docker(more: Value) -> Value {
    let mut docker = json!({"image": "nginx"});
    docker.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    json!({"type": "DOCKER", "docker": docker})
}

#[test]
fn network_formats_of_all_versions_are_normalized() {
    let bridge = json!([{"mode": "container/bridge"}]);
    let mapping =
        json!([{"containerPort": 80, "hostPort": 0, "servicePort": 9000, "protocol": "tcp", "labels": {}}]);
    let expected = json!({
        "/networks": bridge, "/container/portMappings": mapping, "/portDefinitions": null, "/requirePorts": false
    });
    let ports = json!([{"containerPort": 80, "servicePort": 9000}]);
    let old = docker(json!({"network": "BRIDGE", "portMappings": ports}));
    becomes(json!({"container": old, "requirePorts": true}), expected.clone());
    let mut new = docker(json!({}));
    new["portMappings"] = ports;
    becomes(json!({"container": new, "networks": bridge}), expected.clone());
    // The service port was also given as a port of the app.
    let old = docker(json!({"network": "bridge", "portMappings": [{"containerPort": 80}]}));
    becomes(json!({"container": old, "ports": [9000]}), expected);

    let empty = json!({"containerPort": 0, "hostPort": 0, "servicePort": 0, "protocol": "tcp", "labels": {}});
    let old = docker(json!({"network": "BRIDGE", "portMappings": [{}]}));
    becomes(json!({"container": old, "ports": [0, 0]}), json!({"/container/portMappings": [empty, empty]}));
    becomes(json!({"networks": [{"mode": "container/bridge"}]}), json!({"/container/type": "MESOS"}));
    let blue = json!({"/networks": [{"mode": "container", "name": "blue"}]});
    let user = json!({"container": docker(json!({"network": "USER"})), "ipAddress": {"networkName": "blue"}, "ports": []});
    becomes(user, blue.clone());
    let with_default = Cluster { default_network: Some("blue".to_owned()), ..cluster() };
    becomes_with(&with_default, &json!({"container": docker(json!({"network": "USER"}))}), blue);
    let address = json!({"ipAddress": {"networkName": "blue", "discovery": {"ports": [{"number": 80, "name": "web"}]}}});
    let expected =
        json!({"/container/portMappings/0/containerPort": 80, "/container/portMappings/0/hostPort": null});
    becomes(address, expected);
    let two = json!([{"mode": "container", "name": "blue"}, {"mode": "container", "name": "green"}]);
    becomes(json!({"networks": two, "container": docker(json!({}))}), json!({"/networks": two}));
}

#[test]
fn interfaces_are_converted_to_labelled_networks() {
    let interfaces = json!([
        {
            "networkName": "nw-vnet1", "interfaceName": "eth0", "bootproto": "dhcp", "ipAddress": "", "netmask": "",
            "gateway": ""
        },
        {
            "networkName": " NW-vnet3", "interfaceName": "eth1 ", "bootproto": "Static", "ipAddress": "192.168.0.100",
            "netmask": "255.255.255.0", "gateway": "192.168.0.1"
        },
    ]);
    let labels = json!({"interfaceName": "eth1", "ipAddress": "192.168.0.100"});
    let networks = json!([
        {"mode": "container", "name": "nw-vnet1", "labels": {"interfaceName": "eth0"}},
        {"mode": "container", "name": "nw-vnet3", "labels": labels},
    ]);
    let container = json!({"docker": {"image": "centos"}, "networkInterfaces": interfaces});
    let expected = json!({
        "/networks": networks, "/container/networkInterfaces": null, "/portDefinitions": null,
        "/upgradeStrategy/minimumHealthCapacity": 0, "/upgradeStrategy/maximumOverCapacity": 0,
    });
    becomes(json!({"container": container}), expected);
    let none = json!({"docker": {"image": "centos"}, "networkInterfaces": []});
    becomes(json!({"container": none}), json!({"/networks": [{"mode": "host"}]}));
}

#[test]
fn port_formats_of_all_versions_are_normalized() {
    let definition = json!([{"port": 8080, "protocol": "tcp", "labels": {}}]);
    becomes(json!({"ports": [8080]}), json!({"/portDefinitions": definition}));
    becomes(
        json!({"ports": [8080], "portDefinitions": [{"port": 8080}]}),
        json!({"/portDefinitions": definition}),
    );
    becomes(json!({"ports": []}), json!({"/portDefinitions": []}));
    becomes(
        json!({"portDefinitions": [{"protocol": "tcp,udp"}]}),
        json!({"/portDefinitions/0/protocol": "udp,tcp"}),
    );
}

#[test]
fn empty_fields_have_no_effect() {
    let empty = json!({
        "uris": [], "fetch": null, "secrets": {}, "gpus": 0, "residency": null, "executor": "//cmd", "storeUrls": [],
        "tty": false, "args": [], "upgradeStrategy": null, "unreachableStrategy": null, "user": "", "container": null
    });
    becomes(empty, json!({"/executor": "//cmd", "/user": null, "/fetch": [], "/container": null}));
}

#[test]
fn unambiguous_values_are_coerced() {
    becomes(
        json!({
            "cpus": "0.5", "instances": "2", "requirePorts": "True", "env": {"A": 1, "B": true}, "user": 1000,
            "constraints": [["rack", "max_per", 2], ["hostname", "unique", null], ["rack", "UNIQUE", ""],
                            ["hostname", "LIKE", "(?!db).*"]], "killSelection": "oldest_first",
            "healthChecks": [{"protocol": "tcp", "portIndex": [0], "intervalSeconds": "5"}, {"path": "/a", "port": 80}]
        }),
        json!({
            "/cpus": 0.5, "/requirePorts": true, "/env": {"A": "1", "B": "true"}, "/user": "1000",
            "/constraints": [["rack", "MAX_PER", "2"], ["hostname", "UNIQUE"], ["rack", "UNIQUE"],
                             ["hostname", "LIKE", "(?!db).*"]], "/killSelection": "OLDEST_FIRST",
            "/healthChecks/0/protocol": "TCP", "/healthChecks/0/portIndex": 0, "/healthChecks/0/intervalSeconds": 5,
            "/healthChecks/1/port": 80, "/healthChecks/1/portIndex": null
        }),
    );
}

#[test]
fn features_that_agents_support_are_accepted() {
    let fetch =
        |uri: &str, extract| json!([{"uri": uri, "extract": extract, "executable": false, "cache": false}]);
    let uri = "http://files.example.org/a.tar.gz?x=1";
    becomes(json!({"uris": [uri]}), json!({"/fetch": fetch(uri, true)}));
    becomes(json!({"uris": ["http://a/b.war"]}), json!({"/fetch": fetch("http://a/b.war", false)}));
    let both = json!({"uris": ["http://a/b.war"], "fetch": [{"uri": "http://a/b.war"}]});
    becomes(both, json!({"/fetch": fetch("http://a/b.war", true)}));
    let mut container = docker(json!({"privileged": true}));
    container["volumes"] = json!([{"containerPath": "/a", "hostPath": "/b", "mode": "ro"}]);
    becomes(json!({"container": container}), json!({"/container/volumes/0/mode": "RO"}));
    let check = json!({"healthChecks": [{"protocol": "COMMAND", "command": {"value": "true"}}]});
    becomes(check, json!({"/healthChecks/0/command/value": "true", "/healthChecks/0/portIndex": null}));
    let parameters = json!([{"key": "env", "value": "A=1"}, {"key": "ulimit", "value": "nofile=10:20"}]);
    // Each agent decides whether it allows privileged containers.
    let container = docker(json!({"parameters": parameters, "privileged": true}));
    becomes(json!({"container": container}), json!({"/container/docker/privileged": true}));
    becomes(json!({"container": container}), json!({"/container/docker/parameters": parameters}));
}

#[test]
fn ineffective_settings_are_accepted_with_a_warning() {
    let parameters = json!([{"key": "label", "value": "a=b"}, {"key": "rm", "value": "true"}]);
    let app = json!({
        "id": "/web", "container": docker(json!({"parameters": parameters})),
        "healthChecks": [{"protocol": "MESOS_TCP", "portIndex": 3}],
    });
    let definition = read_app(&app, &PathId::root(), &cluster()).unwrap();
    assert_eq!(definition.spec.health_checks[0].port_index, Some(3));
    let ignored = ignored_values(&app, &cluster());
    assert_eq!(
        ignored,
        [
            "/container/docker/parameters(0): 'label' has no effect without Docker",
            "/container/docker/parameters(1): 'rm' has no effect without Docker",
            "/healthChecks(0): there is no port 3: the app has 1, counted from 0, so this check is skipped",
        ]
    );
}
