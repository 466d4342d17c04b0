//! Tests that definitions of jobs are read in the formats of all versions, and converted to tasks.

use std::collections::BTreeMap;

use chronos::api::Refusal;
use chronos::api::schema::{Defaults, read_job};
use chronos::logic::{Definition, Launch, Request, Time};
use chronos::messages::task_info;
use serde_json::{Value, json};

use crate::scheduler::{START, Scheduler, job};

/// Reads a job with these fields besides its name, schedule and command.
fn read(fields: &Value) -> Result<Definition, Refusal> {
    let mut body = json!({"name": "a", "command": "true", "schedule": "R/2026-07-02T09:00:00Z/P1D"});
    body.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    read_job(&body, &Defaults::default(), Time::from_millis(START)).map(|(_, definition)| definition)
}

#[test]
fn messy_definitions_are_normalized() {
    let file = json!({"uri": "http://files.example.org/a", "cache": false});
    for (messy, clean) in [
        (json!({"cpus": "0.5", "mem": " 64", "retries": "3"}), json!({"cpus": 0.5, "mem": 64, "retries": 3})),
        (json!({"cpus": 0, "disabled": "false", "owner": null}), json!({})),
        (json!({"schedule": " r/2026-07-02T09:00:00Z/p1d\n"}), json!({})),
        (json!({"schedule": "R/2026-07-02T09:00Z/P1D", "scheduleTimeZone": "utc"}), json!({})),
        (json!({"schedule": "0\t9 * * *"}), json!({"schedule": "0 9 * * *"})),
        (json!({"schedule": "@DAILY "}), json!({"schedule": "@DAILY", "scheduleTimeZone": "UTC"})),
        (json!({"parents": []}), json!({})),
        (json!({"epsilon": 90}), json!({"epsilon": "90"})),
        (json!({"epsilon": " pt90s"}), json!({"epsilon": "PT90S"})),
        (json!({"constraints": [["hostname", "UNIQUE"], ["rack", "NEAR", "r1"]]}), json!({})),
        (
            json!({"constraints": [["rack", "LIKE", "(?!r1).*"]]}),
            json!({"constraints": [["rack", "like", "(?!r1).*"]]}),
        ),
        (json!({"uris": [" http://files.example.org/a ", ""]}), json!({"fetch": [file]})),
        (json!({"uris": ["http://files.example.org/a"], "fetch": [file]}), json!({"fetch": [file]})),
        (
            json!({"environmentVariables": {"A": 1}}),
            json!({"environmentVariables": [{"name": "A", "value": "1"}]}),
        ),
        (json!({"constraints": [["rack", "is", "r1"]]}), json!({"constraints": [["rack", "EQUALS", "r1"]]})),
        (json!({"container": {"type": "DOCKER", "image": ""}}), json!({})),
        (
            json!({"container": {"type": "docker", "image": "busybox ", "networkName": "net"}}),
            json!({"container": {"image": "busybox", "networkInfos": [{"name": "net"}]}}),
        ),
    ] {
        assert_eq!(read(&messy), read(&clean), "{messy}");
        assert!(read(&clean).is_ok(), "{clean}");
    }
}

#[test]
fn invalid_definitions_are_reported() {
    for (fields, expect) in [
        (json!({"name": "a/b"}), "name: a job's name must not contain '/'"),
        (json!({"schedule": ""}), "a job needs a 'schedule'"),
        (json!({"parents": ["b"]}), "not both"),
        (json!({"schedule": "R/2026-07-02"}), "schedule: 'R/2026-07-02' is not a valid repeating interval"),
        (json!({"schedule": "0 25 * * *"}), "schedule: '0 25 * * *' is not a valid cron expression"),
        (
            json!({"scheduleTimeZone": "Europe/Nowhere"}),
            "scheduleTimeZone: 'Europe/Nowhere' is not a valid time zone",
        ),
        (json!({"command": " "}), "command: a job without a container needs a command"),
        (json!({"cpus": -1}), "cpus: must be a non-negative number"),
        (json!({"cpus": "many"}), "cpus: expected a number, found \"many\""),
        (json!({"retries": -1}), "retries: must be at least 0"),
        (json!({"epsilon": "soon"}), "epsilon: 'SOON' is not a valid period"),
        (json!({"environmentVariables": {"A=B": 1}}), "a variable needs a name without '='"),
        (json!({"async": true}), "async: asynchronous jobs are not supported"),
        (json!({"executor": "/bin/mine"}), "executor: custom executors are not supported"),
        (json!({"constraints": [["rack"]]}), "constraints(0): a constraint is [attribute, operator"),
        (json!({"uris": ["http://a"], "fetch": [{"uri": "http://b"}]}), "uris: give 'fetch' or 'uris'"),
        (json!({"container": {"image": "a", "volumes": [{}]}}), "a volume needs a 'containerPath'"),
    ] {
        let refusal = read(&fields).unwrap_err();
        assert_eq!(refusal.status, 400);
        assert!(refusal.message.contains(expect), "{fields}: {}", refusal.message);
    }
    let refusal = read_job(&json!([]), &Defaults::default(), Time::ZERO).unwrap_err();
    assert_eq!(refusal.message, "expected an object, found a list");
}

#[test]
fn responses_are_valid_as_definitions() {
    let mut chronos = Scheduler::new();
    chronos.put("base", json!({"schedule": "0 9 * * MON-FRI", "scheduleTimeZone": "Europe/Berlin"}));
    chronos.put("all", full());
    for name in ["base", "all"] {
        let shown = chronos.show(name);
        chronos.send(&shown).unwrap();
        assert_eq!(chronos.show(name), shown);
    }
}

#[test]
fn a_stored_job_with_an_unknown_zone_is_loaded_and_reported() {
    for schedule in ["0 9 * * *", "R/2026-07-02T09:00:00Z/P1D"] {
        let mut chronos = Scheduler::new();
        chronos.put("a", json!({"schedule": schedule, "scheduleTimeZone": "Europe/Berlin"}));

        chronos.edit_records("Europe/Berlin", "Mars/Olympus");
        chronos.fail_over();

        assert_eq!(chronos.show("a")["scheduleTimeZone"], "Mars/Olympus");
        let problems = chronos.view().problems(Time::from_millis(chronos.now));
        assert_eq!(problems[0].kind.as_str(), "job_zone_unknown", "{schedule}");
    }
}

/// A job with nearly all fields.
fn full() -> Value {
    json!({
        "parents": ["base"], "command": "./run 'a b'", "owner": "me@example.org", "description": "x",
        "cpus": 0.5, "mem": 64, "retries": 5, "epsilon": "PT5M", "lostAfter": "PT1H", "softError": true,
        "concurrent": true, "highPriority": true, "runAsUser": "nobody", "maxCompletionTime": 60,
        "environmentVariables": [{"name": "A", "value": "b c"}, {"name": "HOST", "value": "mine"}],
        "fetch": [{"uri": "http://files.example.org/a.tgz", "output_file": "b.tgz", "cache": true}],
        "constraints": [["rack", "EQUALS", "r1"]],
        "container": {
            "image": "busybox", "network": "BRIDGE", "forcePullImage": true,
            "networkInfos": [{"portMappings": [{"hostPort": 8080, "containerPort": 80}]}],
            "volumes": [{"hostPath": "/data", "containerPath": "/in", "mode": "RO"}],
            "parameters": [{"key": "env", "value": "FROM=options"}, {"key": "tmpfs", "value": "/run"}],
        },
    })
}

/// The launch of a run that a user requested.
fn launch(fields: Value, arguments: Option<Vec<String>>) -> Launch {
    let mut chronos = Scheduler::new();
    chronos.put("base", json!({"schedule": "R/2030-01-01T00:00:00Z/P1D"}));
    chronos.put("a", fields);
    chronos.request(Request::Run(job("a"), arguments)).0.unwrap();
    chronos.launch()
}

#[test]
fn runs_of_a_one_shot_service_name_their_definition() {
    let mut chronos = Scheduler::new();
    let [first, repeated, changed] = ["one", "one", "two"].map(|command| {
        let labels = json!({"tepui.stack": "shop"});
        chronos.put(
            "a",
            json!({"schedule": "R0/2000-01-01T00:00:00Z/PT1H", "labels": labels, "command": command}),
        );
        chronos.request(Request::Run(job("a"), None)).0.unwrap();
        let launch = chronos.launch();
        chronos.report(&launch.task, model::TaskState::Finished);

        let mut labels = task_info(&launch).labels.unwrap().labels.into_iter();
        labels.find(|label| label.key == api::labels::DEFINITION_LABEL).unwrap().value
    });
    assert!(first == repeated && repeated != changed);
}

#[test]
fn tasks_match_the_job_definition() {
    let launch = launch(full(), None);
    let info = task_info(&launch);
    assert_eq!((info.name.as_str(), info.task_id.value.as_str()), ("ChronosTask:a", launch.task.as_str()));
    assert_eq!(info.max_completion_time.unwrap().nanoseconds, 60_000_000_000);
    let command = info.command.unwrap();
    assert_eq!((command.shell, command.value.as_deref()), (Some(true), Some("./run 'a b'")));
    assert_eq!((command.user.as_deref(), command.uris[0].output_file()), (Some("nobody"), "b.tgz"));
    let variables = command.environment.unwrap().variables.into_iter();
    let variables: BTreeMap<String, String> =
        variables.map(|variable| (variable.name, variable.value.unwrap())).collect();
    for (name, value) in [
        ("A", "b c"),
        ("FROM", "options"),
        ("HOST", "a1.example.org"),
        ("MESOS_TASK_ID", launch.task.as_str()),
        ("CHRONOS_JOB_NAME", "a"),
        ("CHRONOS_JOB_OWNER", "me@example.org"),
        ("CHRONOS_RESOURCE_MEM", "64.0"),
        ("CHRONOS_RESOURCE_CPU", "0.5"),
        ("CHRONOS_JOB_RUN_TIME", START.to_string().as_str()),
        ("CHRONOS_JOB_RUN_ATTEMPT", "0"),
    ] {
        assert_eq!(variables.get(name).map(String::as_str), Some(value), "{name}");
    }
    let container = info.container.unwrap();
    assert_eq!(container.volumes[0].host_path(), "/data");
    let docker = container.docker.unwrap();
    assert_eq!((docker.image.as_str(), docker.port_mappings[0].container_port), ("busybox", 80));
    assert_eq!((docker.parameters.len(), docker.parameters[0].key.as_str()), (1, "tmpfs"));
}

#[test]
fn a_docker_job_that_is_sent_back_keeps_its_user() {
    for user in [None, Some("root"), Some("web")] {
        let mut chronos = Scheduler::new();
        let container = json!({"type": "DOCKER", "image": "a"});
        chronos.put(
            "a",
            json!({"schedule": "R/2030-01-01T00:00:00Z/P1D", "container": container, "runAsUser": user}),
        );

        let task = task_info(&launch(chronos.show("a"), None));
        assert_eq!(task.command.unwrap().user.as_deref(), user);
    }
}

#[test]
fn the_agent_gets_the_labels_and_the_user_parameter_of_a_migrated_job() {
    let mut fields = full();
    fields["labels"] = json!({"tepui.image_user": "true", "tepui.dockerenv": "true"});
    fields["container"]["parameters"] = json!([{"key": "user", "value": "7"}]);
    let task = task_info(&launch(fields, None));

    let labels = task.labels.unwrap().labels;
    for key in ["tepui.image_user", "tepui.dockerenv"] {
        assert!(labels.iter().any(|label| label.key == key), "{key}");
    }
    let parameters = task.container.unwrap().docker.unwrap().parameters;
    assert!(parameters.iter().any(|parameter| parameter.key == "user" && parameter.value == "7"));
}

#[test]
fn host_ports_are_mapped_into_containers() {
    let networks = json!([
        {"name": "one", "portMappings": [{"containerPort": 80}]},
        {"name": "other", "portMappings": [{"hostPort": "8080", "containerPort": "53", "protocol": "udp"}]},
    ]);
    let container = |kind: &str, network: &str| {
        let container = json!({"type": kind, "image": "a", "network": network, "networkInfos": networks});
        let launch = launch(json!({"schedule": "R/2030-01-01T00:00:00Z/P1D", "container": container}), None);
        (launch.resources.ports().to_string(), task_info(&launch).container.unwrap())
    };
    let (ports, bridge) = container("DOCKER", "BRIDGE");
    assert_eq!((ports.as_str(), bridge.network_infos.len()), ("[8080-8081]", 0));
    let mapped = bridge.docker.unwrap().port_mappings;
    let mapped: Vec<_> = mapped.iter().map(|port| (port.host_port, port.container_port)).collect();
    assert_eq!(mapped, [(8081, 80), (8080, 53)]);

    let (ports, host) = container("DOCKER", "HOST");
    assert_eq!((ports.as_str(), host.docker.unwrap().port_mappings.len()), ("[]", 0));
    let (_, mesos) = container("MESOS", "HOST");
    let mapped: Vec<_> = mesos.network_infos.iter().map(|info| info.port_mappings[0].host_port).collect();
    assert_eq!(mapped, [8081, 8080]);
}

#[test]
fn volumes_need_no_image() {
    let volume = json!({"hostPath": "/data", "containerPath": "in", "mode": "RO"});
    let fields = |kind: &str| {
        let container = json!({"type": kind, "volumes": [volume]});
        json!({"schedule": "R/2030-01-01T00:00:00Z/P1D", "container": container})
    };
    let container = task_info(&launch(fields("MESOS"), None)).container.unwrap();
    assert_eq!((container.mesos, container.volumes[0].host_path()), (None, "/data"));
    // As in Chronos.
    assert_eq!(task_info(&launch(fields("DOCKER"), None)).container, None);
    let refusal =
        read(&json!({"command": "", "container": {"type": "MESOS", "volumes": [volume]}})).unwrap_err();
    assert!(refusal.message.contains("needs a command"), "{}", refusal.message);
}

#[test]
fn exec_and_shell_commands_get_their_arguments() {
    let schedule = "R/2030-01-01T00:00:00Z/P1D";
    let run = |fields: Value, arguments: &[&str]| {
        let given: Vec<String> = arguments.iter().map(|argument| (*argument).to_owned()).collect();
        let launch = launch(fields, Some(given).filter(|given| !given.is_empty()));
        let command = task_info(&launch).command.unwrap();
        (command.value.unwrap(), command.arguments, command.uris.len())
    };
    let plain = json!({"schedule": schedule, "command": "ls", "shell": false, "arguments": ["-l"]});
    assert_eq!(run(plain.clone(), &[]), ("ls".to_owned(), vec!["ls".to_owned(), "-l".to_owned()], 0));
    assert_eq!(run(plain, &["-a"]).1, ["ls", "-a"]);
    // Chronos: arguments follow the shell command, where a semicolon would end it.
    let line = json!({"schedule": schedule, "command": "ls -l ", "arguments": ["a;", "$HOME"]});
    assert_eq!(run(line.clone(), &[]), ("ls -l a $HOME".to_owned(), Vec::new(), 0));
    assert_eq!(run(line, &["-a", "'b;c'"]).0, "ls -l -a 'b;c'");
    let file = json!({"schedule": schedule, "command": "https://files.example.org/run.sh?v=2"});
    assert_eq!(run(file, &[]), ("./run.sh".to_owned(), Vec::new(), 1));
}

#[test]
fn only_an_explicit_type_docker_passes_the_command_to_the_entrypoint() {
    let fields = |container: Value| json!({"schedule": "R/2030-01-01T00:00:00Z/P1D", "command": "ls", "shell": false, "arguments": ["-l"], "container": container});
    for (kind, program) in [(json!("docker"), None), (json!("MESOS"), Some("ls")), (Value::Null, Some("ls"))]
    {
        let command = task_info(&launch(fields(json!({"type": kind, "image": "a"})), None)).command.unwrap();
        assert_eq!(
            (command.value.as_deref(), command.arguments.join(" ")),
            (program, "ls -l".to_owned()),
            "{kind}"
        );
    }

    let mut chronos = Scheduler::new();
    chronos.put("a", fields(json!({"image": "a"})));
    let shown = chronos.show("a");
    assert_eq!(shown["container"]["parameters"], json!([{"key": "entrypoint", "value": ""}]));
    chronos.send(&shown).unwrap();
    assert_eq!(chronos.show("a"), shown);
}

#[test]
fn a_deployed_job_of_a_stack_bypasses_the_entrypoint_until_its_command_changes() {
    let spec = |command: &str, label: &str| {
        let container = json!({"type": "DOCKER", "image": "a"});
        read(&json!({"command": command, "shell": false, "container": container, "labels": {label: "shop"}}))
            .unwrap()
            .spec
    };
    let stack = model::services::STACK_LABEL;
    let mut stored = spec("ls", stack);
    stored.task.uses_entrypoint = false;
    for (command, label, uses_entrypoint) in
        [("ls", stack, false), ("df", stack, true), ("ls", "other", true)]
    {
        let mut new = spec(command, label);
        new.keep_deployed_command(&stored);
        assert_eq!(new.task.uses_entrypoint, uses_entrypoint, "{command} {label}");
    }
}

#[test]
fn external_volumes_become_named_volumes_under_the_job_path() {
    let fields = |name: &str| {
        let external =
            json!({"name": name, "provider": "local", "options": [{"key": "create", "value": "false"}]});
        let container = json!({"image": "a", "volumes": [{"containerPath": "/data", "external": external}]});
        json!({"schedule": "R/2030-01-01T00:00:00Z/P1D", "container": container})
    };
    let container = task_info(&launch(fields("data"), None)).container.unwrap();
    let source = model::named_volumes::named_source(&container.volumes[0]).unwrap();
    assert!(source.name == "data" && source.driver_options.is_some(), "{source:?}");
    let refusal = read(&fields("shop/data")).unwrap_err();
    assert!(refusal.message.contains("is for /shop and all below it, not for /a"), "{}", refusal.message);
}

#[test]
fn stored_containers_keep_their_format() {
    let ports = json!([{"hostPort": 0, "containerPort": 80}, {"hostPort": 53, "containerPort": 54, "protocol": "udp"}]);
    let stored = json!({
        "docker": true, "image": "busybox", "forcePullImage": false, "network": "USER",
        "networks": [{"name": "shop", "portMappings": ports}],
        "volumes": [{"hostPath": "/a", "containerPath": "/b", "writable": false}, {"containerPath": "c", "writable": true}],
        "parameters": [["tmpfs", "/tmp"]],
    });
    let container: chronos::logic::spec::Container = serde_json::from_value(stored.clone()).unwrap();
    assert_eq!(json!(container), stored);
}

#[test]
fn empty_values_are_ignored_in_fields_that_chronos_lacks() {
    let spec = |fields: Value| read(&fields).unwrap().spec;
    let with_volume = |image: &Value| {
        let volume = json!({"containerPath": "/a", "hostPath": "/b", "image": image});
        spec(json!({"container": {"image": "busybox", "volumes": [volume]}}))
    };
    for empty in [json!({}), json!([]), json!(""), json!(false)] {
        for name in ["group", "labels", "lostAfter", "maxCompletionTime", "resourceLimits", "secrets"] {
            assert_eq!(spec(json!({name: empty})), spec(json!({})), "{name}: {empty}");
        }
        assert_eq!(with_volume(&empty), with_volume(&Value::Null));
    }
    assert_eq!(spec(json!({"lostAfter": 0, "secrets": 0})).lost_after, Some(std::time::Duration::ZERO));
    assert!(read(&json!({"secrets": {"db": {"source": "/db"}}})).is_err());
    assert!(read(&json!({"cpus": {}})).is_err());
}
