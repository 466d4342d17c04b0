//! Tests each rule for apps and groups, with Marathon's path and message.

use marathon::api::Refusal;
use marathon::api::change::update_group;
use marathon::api::schema::{Cluster, read_app};
use marathon::logic::PathId;
use serde_json::{Value, json};

use crate::scheduler::{Scheduler, cluster};

/// Each path in the response with its first error, which is Marathon's. Further errors add explanations.
pub fn named(refusal: &Refusal) -> Vec<(&str, &str)> {
    let details = refusal.body["details"].as_array().unwrap();
    details.iter().map(|d| (d["path"].as_str().unwrap(), d["errors"][0].as_str().unwrap())).collect()
}

/// Checks that an app with these additional fields is refused with these errors.
fn check(cluster: &Cluster, message: &str, fields: Value, expected: &[(&str, &str)]) {
    let mut body = json!({"id": "/app", "cmd": "run 1"});
    body.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    let refusal = read_app(&body, &PathId::root(), cluster).expect_err(&fields.to_string());
    assert_eq!(named(&refusal), expected, "{fields}");
    assert_eq!((refusal.status, &refusal.body["message"]), (422, &json!(message)), "{fields}");
}

fn docker(more: Value) -> Value {
    let mut docker = json!({"image": "nginx"});
    docker.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    json!({"type": "DOCKER", "docker": docker})
}

fn mapped(mappings: Value) -> Value {
    json!({"type": "MESOS", "portMappings": mappings})
}

#[test]
fn values_of_the_wrong_type_are_rejected() {
    let (text, number, list) =
        ("error.expected.jsstring", "error.expected.jsnumber", "error.expected.jsarray");
    let (object, word) = ("error.expected.jsobject", "error.unknown.enum.literal");
    let missing = "error.path.missing";
    for (fields, path, error) in [
        (json!({"id": null}), "/id", missing),
        (json!({"id": 5}), "/id", text),
        (json!({"cmd": ["run"]}), "/cmd", text),
        (json!({"args": "run"}), "/args", list),
        (json!({"args": ["run", null]}), "/args(1)", text),
        (json!({"user": []}), "/user", text),
        (json!({"env": ["A=1"]}), "/env", object),
        (json!({"env": {"A": null}}), "/env/A", text),
        (json!({"labels": {"a": {}}}), "/labels/a", text),
        (json!({"instances": "many"}), "/instances", number),
        (json!({"cpus": [1]}), "/cpus", number),
        (json!({"cpus": "NaN"}), "/cpus", number),
        (json!({"mem": "512m"}), "/mem", number),
        (json!({"instances": 1.5}), "/instances", "error.expected.int"),
        (json!({"instances": 3_000_000_000_u32}), "/instances", "error.expected.int"),
        (json!({"requirePorts": "maybe"}), "/requirePorts", "error.expected.jsboolean"),
        (json!({"ports": 8080}), "/ports", list),
        (json!({"portDefinitions": [8080]}), "/portDefinitions(0)", object),
        (json!({"portDefinitions": [null]}), "/portDefinitions(0)", object),
        (json!({"portDefinitions": [{"protocol": "sctp"}]}), "/portDefinitions(0)/protocol", word),
        (json!({"networks": {"mode": "host"}}), "/networks", list),
        (json!({"networks": [{"mode": "overlay"}]}), "/networks(0)/mode", word),
        (json!({"container": "nginx"}), "/container", object),
        (json!({"container": {"type": "LXC", "docker": {"image": "a"}}}), "/container/type", word),
        (json!({"container": {"docker": "nginx"}}), "/container/docker", object),
        (json!({"container": {"docker": {}}}), "/container/docker/image", missing),
        (json!({"container": docker(json!({"network": "OVERLAY"}))}), "/container/docker/network", word),
        (
            json!({"container": docker(json!({"parameters": [{}]}))}),
            "/container/docker/parameters(0)/key",
            missing,
        ),
        (json!({"container": {"type": "MESOS", "volumes": ["/a:/b"]}}), "/container/volumes(0)", object),
        (json!({"ipAddress": "10.0.0.1"}), "/ipAddress", object),
        (json!({"healthChecks": [null]}), "/healthChecks(0)", object),
        (json!({"healthChecks": [{"protocol": "FTP"}]}), "/healthChecks(0)/protocol", word),
        (json!({"readinessChecks": {"path": "/"}}), "/readinessChecks", list),
        (json!({"constraints": ["hostname"]}), "/constraints(0)", list),
        (json!({"fetch": [{"extract": true}]}), "/fetch(0)/uri", missing),
        (json!({"uris": [5]}), "/uris(0)", text),
        (json!({"dependencies": [5]}), "/dependencies(0)", text),
        (json!({"acceptedResourceRoles": "*"}), "/acceptedResourceRoles", list),
        (json!({"upgradeStrategy": 1}), "/upgradeStrategy", object),
        (json!({"killSelection": "RANDOM"}), "/killSelection", word),
        (json!({"unreachableStrategy": "never"}), "/unreachableStrategy", word),
        (json!({"resourceLimits": 5}), "/resourceLimits", object),
    ] {
        check(&cluster(), "Invalid JSON", fields, &[(path, error)]);
    }
    let group = json!([{"id": "/app"}]);
    let refusal = read_app(&group, &PathId::root(), &cluster()).unwrap_err();
    assert_eq!(named(&refusal), [("/", object), ("/id", missing)], "only one app can be sent");
}

#[test]
fn out_of_range_values_are_rejected() {
    let (pattern, least, most) = ("error.pattern", "error.min", "error.max");
    let (filled, short) = ("error.minLength", "error.maxLength");
    let long = "a".repeat(1100);
    let readiness = |check: Value| {
        let mut all = json!({"portName": "default"});
        all.as_object_mut().unwrap().extend(check.as_object().unwrap().clone());
        json!({"readinessChecks": [all]})
    };
    for (fields, path, error) in [
        (json!({"id": "/Sample"}), "/id", pattern),
        (json!({"id": "a b"}), "/id", pattern),
        (json!({"id": "${NAME}"}), "/id", pattern),
        (json!({"id": "/a/-b"}), "/id", pattern),
        (json!({"id": long}), "/id", short),
        (json!({"dependencies": ["/Other"]}), "/dependencies(0)", pattern),
        (json!({"instances": -1}), "/instances", least),
        (json!({"cpus": -1}), "/cpus", least),
        (json!({"mem": -0.5}), "/mem", least),
        (json!({"disk": 1e300}), "/disk", most),
        (json!({"gpus": -1}), "/gpus", least),
        (json!({"backoffSeconds": -1}), "/backoffSeconds", least),
        (json!({"backoffFactor": 0.9}), "/backoffFactor", least),
        (json!({"maxLaunchDelaySeconds": -1}), "/maxLaunchDelaySeconds", least),
        (json!({"taskKillGracePeriodSeconds": -1}), "/taskKillGracePeriodSeconds", least),
        (
            json!({"unreachableStrategy": {"expungeAfterSeconds": -1}}),
            "/unreachableStrategy/expungeAfterSeconds",
            least,
        ),
        (json!({"ports": [65_536]}), "/ports(0)", most),
        (json!({"portDefinitions": [{"port": 65_536}]}), "/portDefinitions(0)/port", most),
        (json!({"portDefinitions": [{"name": "HTTP"}]}), "/portDefinitions(0)/name", pattern),
        (json!({"networks": [{"name": "Blue"}]}), "/networks(0)/name", pattern),
        (json!({"ipAddress": {"networkName": "a/b"}}), "/ipAddress/networkName", pattern),
        (json!({"container": docker(json!({"image": ""}))}), "/container/docker/image", filled),
        (json!({"healthChecks": [{"portIndex": -1}]}), "/healthChecks(0)/portIndex", least),
        (readiness(json!({"name": ""})), "/readinessChecks(0)/name", filled),
        (readiness(json!({"timeoutSeconds": 0})), "/readinessChecks(0)/timeoutSeconds", least),
        (
            readiness(json!({"httpStatusCodesForReady": []})),
            "/readinessChecks(0)/httpStatusCodesForReady",
            filled,
        ),
        (
            readiness(json!({"httpStatusCodesForReady": [99]})),
            "/readinessChecks(0)/httpStatusCodesForReady(0)",
            least,
        ),
        (
            readiness(json!({"httpStatusCodesForReady": [1000]})),
            "/readinessChecks(0)/httpStatusCodesForReady(0)",
            most,
        ),
        (json!({"uris": [""]}), "/uris(0)", filled),
        (json!({"fetch": [{"uri": long}]}), "/fetch(0)/uri", short),
        (json!({"role": ""}), "/role", filled),
    ] {
        check(&cluster(), "Invalid JSON", fields, &[(path, error)]);
    }
}

#[test]
fn apps_that_break_a_rule_are_refused() {
    let command = "AppDefinition must either contain one of 'cmd' or 'args', and/or a 'container'.";
    let reserved =
        "must not end with any of the following reserved keywords: restart, tasks, versions, ., ..";
    let migration = "DCOS_PACKAGE_FRAMEWORK_NAME and DCOS_MIGRATION_API_PATH must be defined when using \
                     DCOS_MIGRATION_API_VERSION";
    let indices =
        "Health check port indices must address an element of the ports array or container port mappings.";
    let family = "IPv6 can only be used for container type DOCKER and Mesos http/https/tcp health checks";
    let single = |more: Value| {
        let mut all = json!({"labels": {"MARATHON_SINGLE_INSTANCE_APP": "true"}});
        all.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        all
    };
    let root = [("/id", "Path must contain at least one path element"), ("/", "must not be root")];
    check(&cluster(), "Object is not valid", json!({"id": "/"}), &root);
    for (fields, path, rule) in [
        (json!({"id": "/jobs/tasks"}), "/id", reserved),
        (json!({"dependencies": ["/jobs/versions"]}), "/dependencies(0)", reserved),
        (json!({"cmd": null}), "/", command),
        (json!({"args": ["a", "b"]}), "/", command),
        (json!({"cmd": null, "container": {"type": "MESOS"}}), "/", command),
        (json!({"cmd": "w"}), "/", "must not be an empty string"),
        (json!({"env": {"": "a"}}), "/env/keys(0)", "must not be empty"),
        (json!({"labels": {"DCOS_MIGRATION_API_VERSION": "v1"}}), "/", migration),
        (single(json!({"instances": 2})), "/", "Single instance app may only have one instance"),
        (
            single(json!({"upgradeStrategy": {"minimumHealthCapacity": 0.5, "maximumOverCapacity": 0}})),
            "/upgradeStrategy/minimumHealthCapacity",
            "got 0.5, expected 0.0",
        ),
        (
            json!({"upgradeStrategy": {"minimumHealthCapacity": 2}}),
            "/upgradeStrategy/minimumHealthCapacity",
            "is greater than 1",
        ),
        (
            json!({"upgradeStrategy": {"maximumOverCapacity": -1}}),
            "/upgradeStrategy/maximumOverCapacity",
            "is less than 0",
        ),
        (json!({"role": "other"}), "/role", "got other, expected one of: [*]"),
        (json!({"acceptedResourceRoles": []}), "/acceptedResourceRoles", "must not be empty"),
        (
            json!({"acceptedResourceRoles": ["*", "other"]}),
            "/acceptedResourceRoles",
            "acceptedResourceRoles can only contain *",
        ),
        (
            json!({"cpus": 2, "resourceLimits": {"cpus": 1}}),
            "/resourceLimits/cpus",
            "resource limit must be greater than or equal to requested resource (2.0)",
        ),
        (
            json!({"resourceLimits": {"mem": "lots"}}),
            "/resourceLimits/mem",
            "'lots' is an invalid resource limit. It must be 'unlimited' or a number",
        ),
        (
            json!({"unreachableStrategy": {"inactiveAfterSeconds": 2, "expungeAfterSeconds": 1}}),
            "/unreachableStrategy/inactiveAfterSeconds",
            "inactiveAfterSeconds (2) must be less or equal to expungeAfterSeconds, which is 1",
        ),
        (json!({"uris": ["http://a/{{x}}"]}), "/uris(0)", "URI has invalid syntax."),
        (json!({"fetch": [{"uri": "http://a/b c"}]}), "/fetch(0)/uri", "URI has invalid syntax."),
        (
            json!({"uris": ["http://a/b"], "fetch": [{"uri": "http://a/c"}]}),
            "/uris",
            "may not be set in conjunction with fetch",
        ),
        (json!({"healthChecks": [{"portIndex": 3}]}), "/healthChecks(0)", indices),
        (json!({"healthChecks": [{"protocol": "TCP"}], "ports": []}), "/healthChecks(0)", indices),
        (json!({"healthChecks": [{"ipProtocol": "IPv6"}]}), "/healthChecks(0)", family),
        (
            json!({"healthChecks": [{"protocol": "MESOS_TCP"}, {"protocol": "MESOS_HTTP"}]}),
            "/",
            "AppDefinition can contain at most one Mesos health check",
        ),
        (
            json!({"readinessChecks": [{}]}),
            "/readinessChecks(0)/portName",
            "No port definition reference for portName http-api",
        ),
        (
            json!({"readinessChecks": [{"portName": "default", "timeoutSeconds": 30}]}),
            "/readinessChecks(0)/timeoutSeconds",
            "got 30, expected less than 30",
        ),
        (
            json!({"readinessChecks": [{"portName": "default"}, {"portName": "default"}]}),
            "/readinessChecks/size",
            "got 2, expected 1 or less",
        ),
    ] {
        check(&cluster(), "Object is not valid", fields, &[(path, rule)]);
    }
}

#[test]
fn constraints_that_break_a_rule_are_refused() {
    let regex = "LIKE and UNLIKE require a non-empty, regular expression value";
    let operator =
        "operator must be one of the following UNIQUE, CLUSTER, GROUP_BY, LIKE, MAX_PER, UNLIKE or IS";
    let number = "GROUP BY must define an integer value or else no value at all";
    let text = "IS only supports Mesos text and float values (see http://mesos.apache.org/documentation/latest/\
                attributes-resources/)";
    for (constraint, rule) in [
        (json!(["hostname"]), "Each constraint must have either 2 or 3 fields"),
        (json!(["hostname", "LIKE", "a", "b"]), "Each constraint must have either 2 or 3 fields"),
        (json!(["", "UNIQUE"]), "illegal constraint specification"),
        (json!(["hostname", "NEAR", "a"]), operator),
        (json!(["hostname", "UNIQUE", "a"]), "UNIQUE does not accept a value"),
        (json!(["hostname", "LIKE"]), regex),
        (json!(["hostname", "UNLIKE", ""]), regex),
        (json!(["hostname", "LIKE", "a["]), "is not a valid regular expression"),
        (json!(["hostname", "MAX_PER"]), "MAX_PER requires an integer value"),
        (json!(["hostname", "MAX_PER", "many"]), "MAX_PER requires an integer value"),
        (json!(["hostname", "GROUP_BY", "three"]), number),
        (json!(["hostname", "IS", "{a,b}"]), text),
    ] {
        check(
            &cluster(),
            "Object is not valid",
            json!({"constraints": [constraint]}),
            &[("/constraints(0)", rule)],
        );
    }
}

#[test]
fn networks_and_ports_that_break_a_rule_are_refused() {
    let bridge = json!([{"mode": "container/bridge"}]);
    let two = json!([{"name": "blue"}, {"name": "green"}]);
    let names = "Port names must be unique.";
    let one_network = "networkNames must be a single item list when hostPort is specified and more than 1 container \
                       network is defined";
    let mixed = "May specify a single host network, single bridge network, or else 1-to-n container networks";
    let unnamed = "Network name must be specified when container network is selected.";
    let address = json!({"networkName": "blue"});
    let discovery = json!({"networkName": "blue", "discovery": {"ports": [{"number": 80, "name": "web"}]}});
    for (fields, path, rule) in [
        (
            json!({"networks": [{"mode": "host", "name": "a"}]}),
            "/networks",
            "Host networks may not have names or labels",
        ),
        (
            json!({"networks": [{"mode": "host", "labels": {"a": "b"}}]}),
            "/networks",
            "Host networks may not have names or labels",
        ),
        (
            json!({"networks": [{"mode": "container/bridge", "name": "a"}]}),
            "/networks",
            "Bridge networks may not have names",
        ),
        (
            json!({"networks": [{"name": "a"}, {"name": "a"}]}),
            "/networks",
            "Duplicate networks are not allowed",
        ),
        (json!({"networks": [{"mode": "host"}, {"mode": "container/bridge"}]}), "/networks", mixed),
        (json!({"networks": [{"mode": "container"}]}), "/networks", unnamed),
        (json!({"container": docker(json!({"network": "USER"}))}), "/networks", unnamed),
        (
            json!({"networks": bridge, "container": docker(json!({"network": "BRIDGE"}))}),
            "/",
            "must not specify both container.docker.network and networks",
        ),
        (json!({"networks": bridge, "ipAddress": {}}), "/", "must not specify both networks and ipAddress"),
        (json!({"ipAddress": address, "ports": [0]}), "/", "cannot specify both an IP address and port"),
        (
            json!({"ipAddress": discovery, "container": docker(json!({}))}),
            "/ipAddress",
            "ipAddress/discovery is not allowed for Docker containers",
        ),
        (
            json!({"networks": [{"name": "blue", "labels": {"ipAddress": "10.0.0"}}]}),
            "/networks(0)/labels/ipAddress",
            "'10.0.0' is not a valid IPv4 address, such as 10.0.0.5",
        ),
        (
            json!({"ipAddress": discovery, "container": mapped(json!([{}]))}),
            "/container/portMappings",
            "container.portMappings and ipAddress.discovery.ports must not both be set",
        ),
        (
            json!({"container": docker(json!({"network": "NONE"}))}),
            "/container/docker/network",
            "unsupported docker network type NONE",
        ),
        (json!({"ports": [80, 80]}), "/", "ports must be unique"),
        (
            json!({"portDefinitions": [{"port": 80}, {"port": 80}]}),
            "/portDefinitions",
            "Ports must be unique.",
        ),
        (json!({"portDefinitions": [{"name": "a"}, {"name": "a"}]}), "/portDefinitions", names),
        (
            json!({"ports": [80], "portDefinitions": [{"port": 81}]}),
            "/",
            "cannot specify both ports and port definitions",
        ),
        (
            json!({"networks": bridge, "container": mapped(json!([{"name": "a"}, {"name": "a"}]))}),
            "/container/portMappings",
            names,
        ),
        (
            json!({"networks": two, "container": mapped(json!([{"hostPort": 80}]))}),
            "/container/portMappings(0)",
            one_network,
        ),
        (
            json!({"networks": two, "container": mapped(json!([{"networkNames": ["red"]}]))}),
            "/container/portMappings(0)/networkNames(0)",
            "is not one of (blue,green)",
        ),
    ] {
        check(&cluster(), "Object is not valid", fields, &[(path, rule)]);
    }
    let mut both = docker(json!({"network": "BRIDGE", "portMappings": [{}]}));
    both["portMappings"] = json!([{}]);
    let rule = "cannot specify both portMappings and docker.portMappings";
    check(
        &cluster(),
        "Object is not valid",
        json!({"container": both}),
        &[("/container/docker/portMappings", rule)],
    );
}

#[test]
fn containers_that_break_a_rule_are_refused() {
    let mesos = |docker: Value| json!({"container": {"type": "MESOS", "docker": docker}});
    let volume = |volume: Value| json!({"container": {"type": "MESOS", "volumes": [volume]}});
    for (fields, path, rule) in [
        (json!({"container": {}}), "/container/docker", "not defined"),
        (
            json!({"container": docker(json!({"credential": {"principal": "a"}}))}),
            "/container/docker/credential",
            "must be empty",
        ),
        (mesos(json!({"image": "a", "network": "HOST"})), "/container/docker/network", "must be empty"),
        (mesos(json!({"image": "a", "portMappings": []})), "/container/docker/portMappings", "must be empty"),
        (
            mesos(json!({"image": "a", "parameters": [{"key": "env", "value": "A=1"}]})),
            "/container/docker/parameters",
            "must be empty",
        ),
    ] {
        check(&cluster(), "Object is not valid", fields, &[(path, rule)]);
    }
    for (given, lacks) in [
        (json!({"hostPath": "/a", "mode": "RO"}), "containerPath"),
        (json!({"containerPath": "/a", "mode": "RO"}), "hostPath"),
        (json!({"containerPath": "/a", "hostPath": "/a"}), "mode"),
    ] {
        let path = format!("/container/volumes(0)/{lacks}");
        check(&cluster(), "Invalid JSON", volume(given), &[(&path, "error.path.missing")]);
    }
}

#[test]
fn unsupported_features_are_rejected_with_their_json_path() {
    let volume = |volume: Value| json!({"container": {"type": "MESOS", "volumes": [volume]}});
    for (fields, path) in [
        (volume(json!({"containerPath": "a", "mode": "RW", "csi": {"name": "b"}})), "/container/volumes(0)"),
        (
            json!({"container": docker(json!({"parameters": [{"key": "link", "value": "db"}]}))}),
            "/container/docker/parameters(0)",
        ),
        (json!({"check": {"tcp": {"port": 80}}}), "/check"),
        (json!({"executor": "/opt/executor"}), "/executor"),
        (json!({"executorResources": {"cpus": 1}}), "/executorResources"),
        (json!({"tty": true}), "/tty"),
    ] {
        let mut body = json!({"id": "/app", "cmd": "run 1"});
        body.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        let refusal = read_app(&body, &PathId::root(), &cluster()).expect_err(&fields.to_string());
        let paths: Vec<&str> = named(&refusal).into_iter().map(|(path, _)| path).collect();
        assert_eq!((refusal.status, paths), (422, vec![path]), "{fields}");
    }
}

#[test]
fn groups_that_break_a_rule_are_refused() {
    let scheduler = Scheduler::new();
    let inner = |app: Value| {
        let mut all = json!({"id": "a", "cmd": "run 1"});
        all.as_object_mut().unwrap().extend(app.as_object().unwrap().clone());
        json!({"id": "/g", "groups": [{"id": "h", "apps": [all]}]})
    };
    let alone = "not allowed in conjunction with other properties.";
    let version = "2017-06-23T16:39:35.297Z";
    let outside = "Identifier is not child of '/g/h'";
    for (body, path, error) in [
        (json!([]), "/", "error.expected.jsobject"),
        (json!({"id": "/G"}), "/id", "error.pattern"),
        (json!({"id": "/g", "groups": [{}]}), "/groups(0)/id", "error.path.missing"),
        (json!({"id": "/g", "groups": [5]}), "/groups(0)", "error.expected.jsobject"),
        (json!({"id": "/g", "apps": {"id": "a"}}), "/apps", "error.expected.jsarray"),
        (json!({"id": "/g", "dependencies": ["A"]}), "/dependencies(0)", "error.pattern"),
        (json!({"id": "/g", "version": "latest"}), "/version", "error.expected.date.isoformat"),
        (json!({"id": "/g", "scaleBy": -1}), "/scaleBy", "error.min"),
        // Type errors have paths from the group, broken rules from the app.
        (inner(json!({"cpus": []})), "/groups(0)/apps(0)/cpus", "error.expected.jsnumber"),
        (inner(json!({"acceptedResourceRoles": []})), "/acceptedResourceRoles", "must not be empty"),
        (inner(json!({"id": "/elsewhere/a"})), "/groups(0)/apps(0)/id", outside),
        (inner(json!({"id": "deeper/a"})), "/groups(0)/apps(0)/id", outside),
        (json!({"id": "/g", "groups": [{"id": "/h"}]}), "/groups(0)/id", "Identifier is not child of '/g'"),
        (json!({"id": "/g", "version": version, "apps": []}), "/version", alone),
        (json!({"id": "/g", "scaleBy": 2, "groups": []}), "/scaleBy", alone),
        (json!({"id": "/g", "groups": [{"id": "h", "version": version}]}), "/groups(0)/version", alone),
        (
            json!({"id": "/g", "groups": [{"id": "h", "enforceRole": true}]}),
            "/groups(0)/enforceRole",
            "only a top-level group can set this",
        ),
    ] {
        let refusal = update_group(&scheduler.view(), &cluster(), None, &body).unwrap_err();
        assert_eq!((refusal.status, named(&refusal)), (422, vec![(path, error)]), "{body}");
    }
}
