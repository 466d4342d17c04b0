//! Tests the `TaskInfo` messages that the master gets.

use marathon::logic::Launch;
use marathon::messages::task_info;
use serde_json::{Value, json};
use wire::v1::health_check::Type;
use wire::v1::network_info::Protocol;

use crate::scheduler::Scheduler;

fn launch(body: Value) -> Launch {
    let mut scheduler = Scheduler::new();
    scheduler.put("/prod/web", body);
    scheduler.run_all().remove(0)
}

fn variables(launch: &Launch) -> std::collections::BTreeMap<String, String> {
    let environment = task_info(launch).command.unwrap().environment.unwrap();
    environment.variables.into_iter().map(|variable| (variable.name, variable.value.unwrap())).collect()
}

#[test]
fn tasks_get_their_ports_and_labels() {
    let ports = json!([{"port": 8080, "name": "web-api", "labels": {"VIP_0": "/web:80"}}, {}]);
    let launch = launch(json!({
        "cmd": "run 1", "portDefinitions": ports, "cpus": 0.5, "env": {"HOST": "mine"}, "labels": {"a.b": "c"}
    }));
    let (all, given) = (variables(&launch), &launch.instance.ports);
    let texts: Vec<String> = given.iter().map(u16::to_string).collect();
    let (first, second) = (texts[0].as_str(), texts[1].as_str());
    let expected = [
        ("PORT", first),
        ("PORT0", first),
        ("PORT_8080", first),
        ("PORT_WEB_API", first),
        ("PORT1", second),
        ("HOST", "mine"),
        ("MARATHON_APP_ID", "/prod/web"),
        ("MARATHON_APP_RESOURCE_CPUS", "0.5"),
        ("MARATHON_APP_RESOURCE_MEM", "128.0"),
        ("MARATHON_APP_LABELS", "A_B"),
        ("MARATHON_APP_LABEL_A_B", "c"),
    ];
    for (name, value) in expected {
        assert_eq!(all.get(name).map(String::as_str), Some(value), "{name}");
    }
    let info = task_info(&launch);
    assert_eq!((info.name.as_str(), info.task_id.value), ("web.prod", launch.id.to_string()));
    let port = info.discovery.unwrap().ports.unwrap().ports.remove(0);
    assert_eq!((port.number, port.name()), (u32::from(given[0]), "web-api"));
    let labels: Vec<_> = port.labels.unwrap().labels.into_iter().map(|label| label.key).collect();
    assert_eq!(labels, ["VIP_0", "network-scope"]);
}

#[test]
fn bridge_ports_and_docker_parameters_are_translated() {
    let parameters = json!([
        {"key": "env", "value": "A=1"}, {"key": "env", "value": "B=1"}, {"key": "hostname", "value": "h"},
        {"key": "ulimit", "value": "nofile=10:20"}, {"key": "shm-size", "value": "64m"},
        {"key": "cap-add", "value": "net_raw"}, {"key": "volume", "value": "/a:/b:ro"},
        {"key": "tmpfs", "value": "/run:size=1m"}
    ]);
    let docker = json!({
        "image": "nginx", "network": "BRIDGE", "parameters": parameters,
        "portMappings": [{"containerPort": 80, "protocol": "udp,tcp"}, {"hostPort": 81}]
    });
    let volumes = json!([{"containerPath": "data", "hostPath": "/srv", "mode": "RW"}]);
    let container = json!({"type": "DOCKER", "docker": docker, "volumes": volumes});
    let launch = launch(json!({"container": container, "env": {"B": "2"}}));
    let all = variables(&launch);
    assert_eq!(
        [&all["A"], &all["B"], &all["PORT_80"]],
        ["1", "2", launch.instance.ports[0].to_string().as_str()]
    );
    let info = task_info(&launch);
    let container = info.container.unwrap();
    assert_eq!(container.hostname(), "h");
    let volumes = container
        .volumes
        .iter()
        .map(|volume| (volume.host_path(), volume.container_path.as_str(), volume.mode()));
    let modes = (wire::v1::volume::Mode::Rw, wire::v1::volume::Mode::Ro);
    assert_eq!(volumes.collect::<Vec<_>>(), [("/srv", "data", modes.0), ("/a", "/b", modes.1)]);
    assert_eq!(container.linux_info.unwrap().shm_size(), 64);
    let limit = container.rlimit_info.unwrap().rlimits.remove(0);
    assert_eq!((limit.soft, limit.hard), (Some(10), Some(20)));
    let docker = container.docker.unwrap();
    let parameters: Vec<(&str, &str)> = docker
        .parameters
        .iter()
        .map(|parameter| (parameter.key.as_str(), parameter.value.as_str()))
        .collect();
    assert_eq!(parameters, [("cap-add", "NET_RAW"), ("tmpfs", "/run:mode=1777,size=1048576")]);
    let mapped: Vec<(u32, u32, String)> = docker
        .port_mappings
        .into_iter()
        .map(|mapping| (mapping.host_port, mapping.container_port, mapping.protocol.unwrap()))
        .collect();
    let first = u32::from(launch.instance.ports[0]);
    let expected = [(first, 80, "udp".to_owned()), (first, 80, "tcp".to_owned()), (81, 81, "tcp".to_owned())];
    assert_eq!(mapped, expected);
    // The image's default command runs.
    let command = info.command.unwrap();
    assert_eq!((command.shell(), command.value, command.arguments.len()), (false, None, 0));
}

#[test]
fn agent_side_checks_are_included_in_the_task() {
    let mapping = json!({"containerPort": 8080});
    let container = json!({"docker": {"image": "nginx"}, "portMappings": [mapping]});
    let of = |check: Value| {
        let scheduler_check = json!({"protocol": "TCP"});
        let networks = json!([{"mode": "container/bridge"}]);
        let app =
            json!({"container": container, "networks": networks, "healthChecks": [scheduler_check, check]});
        task_info(&launch(app)).health_check.unwrap()
    };
    let command = of(json!({"protocol": "COMMAND", "command": {"value": "test -e x"}, "delaySeconds": 1}));
    assert_eq!((command.r#type(), command.command.unwrap().value()), (Type::Command, "test -e x"));
    assert_eq!((command.delay_seconds, command.interval_seconds), (Some(1.0), Some(60.0)));
    assert_eq!((command.grace_period_seconds, command.consecutive_failures), (Some(300.0), Some(3)));
    let https = of(json!({"protocol": "MESOS_HTTPS", "path": "health", "maxConsecutiveFailures": 0}));
    let http = https.http.unwrap();
    assert_eq!((http.port, http.scheme(), http.path()), (8080, "https", "/health"));
    assert_eq!(https.consecutive_failures, Some(u32::MAX), "never");
    let tcp = of(json!({"protocol": "MESOS_TCP", "port": 53, "ipProtocol": "IPv6"}));
    let port = tcp.tcp.unwrap();
    assert_eq!((tcp.r#type(), port.port, port.protocol()), (Type::Tcp, 53, Protocol::IPv6));
}

#[test]
fn args_run_as_a_program_or_are_passed_to_the_entrypoint() {
    let command = |body| task_info(&launch(body)).command.unwrap();
    let program = command(json!({"args": ["sleep", "9"]}));
    assert_eq!((program.value(), program.arguments.len()), ("sleep", 2));
    let arguments = json!({"args": ["sleep", "9"], "container": {"docker": {"image": "nginx"}}});
    assert_eq!(command(arguments).value, None);
}

#[test]
fn exposed_ports_have_a_host_port_that_tasks_dont_see() {
    let mapping = json!({"containerPort": 80, "name": "web", "labels": {"VIP_0": "/web:80"}});
    let networks = json!([{"name": "green"}, {"name": "blue"}]);
    let checks = json!([{"protocol": "HTTP"}, {"protocol": "TCP"}]);
    let mut app = json!({"cmd": "run 1", "container": {"type": "MESOS", "portMappings": [mapping]}});
    (app["networks"], app["healthChecks"]) = (networks, checks);
    let launch = launch(app);
    let (all, on_host) = (variables(&launch), u32::from(launch.instance.ports[0]));
    assert!(on_host > 0);
    assert_eq!([&all["PORT0"], &all["PORT_WEB"], &all["PORTS"]], ["80", "80", ""]);
    let info = task_info(&launch);
    let infos = info.container.unwrap().network_infos;
    let mapped = infos.iter().flat_map(|info| &info.port_mappings);
    let mapped: Vec<_> = mapped.map(|mapping| (mapping.host_port, mapping.container_port)).collect();
    assert_eq!((mapped, infos[0].port_mappings.len()), (vec![(on_host, 80)], 1), "one network has it");
    let port = info.discovery.unwrap().ports.unwrap().ports.remove(0);
    assert_eq!(port.number, on_host);
    let by_agent = [0, 1].map(|index| launch.instance.is_checked_by_agent(&launch.spec, index));
    assert_eq!((by_agent, info.health_check.unwrap().http.unwrap().port), ([true, false], 80));
    assert_eq!(launch.spec.port_mappings()[0].host_port, None, "the definition stays as it is");
}

#[test]
fn gateways_learn_service_ports_and_container_ports() {
    let mappings = json!([
        {"containerPort": 80, "hostPort": 0, "servicePort": 10_001},
        {"containerPort": 53, "hostPort": 0, "servicePort": 10_002, "protocol": "udp"}
    ]);
    let info = task_info(&launch(json!({
        "labels": {"HAPROXY_GROUP": "external", "traefik.port": "80"}, "networks": [{"mode": "container/bridge"}],
        "container": {"type": "DOCKER", "docker": {"image": "web"}, "portMappings": mappings}
    })));
    let labels = info.labels.unwrap().labels;
    assert!(
        labels.iter().any(|label| (label.key.as_str(), label.value()) == ("TEPUI_SERVICE_PORTS", "10001,0"))
    );
    let labels = info.discovery.unwrap().ports.unwrap().ports.remove(0).labels.unwrap().labels;
    assert!(labels.iter().any(|label| (label.key.as_str(), label.value()) == ("container-port", "80")));
}
