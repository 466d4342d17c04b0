//! Tests of the translation, from Compose files in a temporary directory.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};

use serde_json::{Value, json};
use tempfile::TempDir;

use super::{Options, translate};
use crate::Problems;
use crate::stack::{Kind, Stack, pinned_host};

/// The directory of the project `shop`.
struct Shop(TempDir);

impl Shop {
    fn with(files: &[(&str, &str)]) -> Shop {
        let directory = TempDir::new().unwrap();
        for (name, content) in files {
            let path = directory.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        }
        Shop(directory)
    }

    fn translate(&self, yaml: &str, options: &Options) -> Result<Stack, Problems> {
        fs::write(self.0.path().join("compose.yaml"), yaml).unwrap();
        let directory = self.0.path().to_owned();
        let load = crate::Options { directory, name: Some("shop".to_owned()), ..crate::Options::default() };
        translate(&crate::load(&load).unwrap(), options)
    }
}

fn stack(yaml: &str) -> Stack {
    Shop::with(&[]).translate(yaml, &Options::default()).unwrap()
}

/// A file with the service `web`, which has these keys on line 3.
fn web(keys: &str) -> String {
    format!("services:\n  web: {{image: app,\n    {keys}}}\nvolumes: {{data: }}\n")
}

fn app(keys: &str) -> Value {
    stack(&web(keys)).objects.remove(0).definition
}

fn definition<'a>(stack: &'a Stack, id: &str) -> &'a Value {
    &stack.objects.iter().find(|object| object.id == id).unwrap().definition
}

fn parameters(app: &Value) -> Vec<String> {
    let all = app["container"]["docker"]["parameters"].as_array().unwrap().iter();
    all.map(|one| format!("{}={}", one["key"].as_str().unwrap(), one["value"].as_str().unwrap())).collect()
}

#[test]
fn plain_service_becomes_an_app_without_limits_on_the_stack_network() {
    let stack =
        stack("services: {My_Web: {image: nginx, environment: [A=1, UNSET]}, tasks: {image: worker}}");
    let ids: Vec<&str> = stack.objects.iter().map(|object| object.id.as_str()).collect();
    assert_eq!(ids, ["/shop/my-web", "/shop/tasks-service", "shop"]);
    let app = definition(&stack, "/shop/my-web");
    assert_eq!(app["env"], json!({"A": "1"}));
    assert_eq!(app["resourceLimits"], json!({"cpus": "unlimited", "mem": "unlimited"}));
    assert_eq!(app["networks"], json!([{"mode": "container", "name": "shop"}]));
    assert_eq!(app["container"]["portMappings"], json!([]));
    assert_eq!(
        app["labels"],
        json!({"tepui.stack": "shop", "tepui.aliases": "my_web", "TEPUI_PORT_VARIABLES": "false"})
    );
    assert_eq!(
        parameters(app),
        ["hostname=my-web", "dns-search=shop.marathon.mesos", "network-alias=my_web"]
    );
    assert!(app.get("instances").is_none() && stack.needs_dns);
    assert_eq!((stack.warnings.len(), stack.notes.len()), (0, 1));
}

#[test]
fn runtime_keys_become_docker_parameters() {
    let keys = "network_mode: none, entrypoint: [sh, -c], command: [date], cap_drop: [ALL], read_only: true, \
                sysctls: {net.core.somaxconn: 9}, stop_signal: SIGQUIT, devices: [/dev/fuse], dns: 10.0.0.1, \
                ulimits: {core: -1}, pid: host, tty: true, security_opt: ['label:disable', no-new-privileges]";
    let stack = stack(&web(keys));
    let app = definition(&stack, "/shop/web");
    assert_eq!(app["args"], json!(["-c", "date"]));
    assert_eq!(
        parameters(app).join(" "),
        "entrypoint=sh tty=true stop-signal=SIGQUIT read-only=true cap-drop=ALL ulimit=core=-1:-1 \
         sysctl=net.core.somaxconn=9 device=/dev/fuse:/dev/fuse:rwm pid=host security-opt=no-new-privileges \
         network=none dns=10.0.0.1"
    );
    assert_eq!((stack.warnings.len(), stack.objects.len()), (0, 1));
}

#[test]
fn jobs_split_the_stack_into_phases() {
    let stack = stack(
        "services:
          db: {image: db, restart: 'no', healthcheck: {test: [CMD, ready]}}
          migrate: {image: app, depends_on: {db: {condition: service_healthy}}}
          seed: {image: app, restart: 'no', depends_on: {migrate: {condition: service_completed_successfully}}}
          web: {image: app, depends_on: [seed], links: ['db:postgres']}",
    );
    let order: Vec<_> = stack.objects.iter().map(|one| (one.id.as_str(), one.phase, one.one_shot)).collect();
    let expected =
        [("/shop/db", 0, false), ("shop-migrate", 0, true), ("shop-seed", 1, true), ("/shop/web", 2, false)];
    assert_eq!(order[..4], expected);
    assert_eq!(definition(&stack, "/shop/web")["dependencies"], json!(["/shop/db"]));
    assert_eq!(definition(&stack, "/shop/db")["labels"]["tepui.aliases"], "postgres");
    assert_eq!(definition(&stack, "shop-seed")["group"], "/shop");
}

#[test]
fn only_swarm_services_are_killed_when_unhealthy() {
    let check = &app("healthcheck: {test: [CMD, ready, -q], interval: 1500ms}")["healthChecks"][0];
    assert_eq!(check["command"], json!({"value": "ready", "arguments": ["ready", "-q"]}));
    assert_eq!(
        [&check["intervalSeconds"], &check["timeoutSeconds"], &check["maxConsecutiveFailures"]],
        [2, 30, 0]
    );
    let check = &app("healthcheck: {test: a || b, retries: 5}, deploy: {replicas: 1}")["healthChecks"][0];
    assert_eq!(check["command"], json!({"value": "a || b"}));
    assert_eq!(check["maxConsecutiveFailures"], 5);
    assert_eq!(app("healthcheck: {test: [NONE]}")["healthChecks"], json!([]));
}

#[test]
fn resource_requests_never_exceed_limits() {
    let capped = Options { default_memory_limit: Some(256.0), ..Options::default() };
    let of_team = Options { limits_are_requests: true, ..Options::default() };
    for (keys, options, request, limit) in [
        ("mem_limit: 64m", &capped, 64.0, json!(64.0)),
        ("init: true", &capped, 128.0, json!(256.0)),
        ("mem_reservation: 1g", &capped, 1024.0, json!(1024.0)),
        ("deploy: {resources: {limits: {memory: 1g}}}", &of_team, 1024.0, Value::Null),
    ] {
        let app = Shop::with(&[]).translate(&web(keys), options).unwrap().objects.remove(0).definition;
        assert_eq!((&app["mem"], &app["resourceLimits"]["mem"]), (&json!(request), &limit), "{keys}");
    }
    assert_eq!(
        app("deploy: {resources: {reservations: {devices: [{capabilities: [gpu], count: 2}]}}}")["gpus"],
        2
    );
}

#[test]
fn updates_are_stop_first_when_two_instances_would_conflict() {
    for (keys, minimum, surplus) in [
        ("init: true", 0.0, 0.0),
        ("deploy: {update_config: {order: start-first}}", 1.0, 1.0),
        ("scale: 3", 1.0, 0.333_334),
        ("scale: 3, ports: ['80:80']", 0.666_666, 0.0),
        ("volumes: ['data:/data'], deploy: {replicas: 4, update_config: {parallelism: 2}}", 0.5, 0.0),
    ] {
        let strategy = &app(keys)["upgradeStrategy"];
        let shares =
            ["minimumHealthCapacity", "maximumOverCapacity"].map(|key| strategy[key].as_f64().unwrap());
        assert_eq!(shares, [minimum, surplus], "{keys}");
    }
}

#[test]
fn ports_are_never_exposed_more_widely_and_ingress_ports_come_first() {
    let yaml = web("ports: ['53:53', '53:53/udp', '127.0.0.1:9:9', '7'], expose: [3], \
                    labels: ['traefik.http.routers.a.rule=Host(`a`)']");
    let stack = stack(&yaml);
    let expected = json!([
        {"containerPort": 3, "protocol": "tcp"},
        {"containerPort": 53, "hostPort": 53, "protocol": "udp,tcp"},
        {"containerPort": 7, "hostPort": 0, "protocol": "tcp"},
    ]);
    assert_eq!(stack.objects[0].definition["container"]["portMappings"], expected);
    assert_eq!(stack.published_ports.iter().map(|port| port.port).collect::<Vec<_>>(), [53]);
    let dynamic = Options { dynamic_ports: true, ..Options::default() };
    assert_eq!(Shop::with(&[]).translate(&yaml, &dynamic).unwrap().published_ports, []);
}

#[test]
fn external_networks_are_joined_if_they_exist() {
    let yaml =
        web("ports: ['80'], networks: [a, b]") + "networks: {a: {external: true}, b: {external: true}}";
    let options =
        Options { networks: ["b".to_owned()].into(), network: Some("team".to_owned()), ..Options::default() };
    let stack = Shop::with(&[]).translate(&yaml, &options).unwrap();
    let app = definition(&stack, "/shop/web");
    assert_eq!([&app["networks"][0]["name"], &app["networks"][1]["name"]], ["team", "b"]);
    assert_eq!(app["container"]["portMappings"][0]["networkNames"], json!(["team"]));
    assert_eq!((stack.warnings.len(), stack.objects.len()), (1, 1));
}

#[test]
fn services_that_share_data_are_pinned_together() {
    let mut stack = stack(
        "services:
          a: {image: x, volumes: ['one:/1'], deploy: {placement: {constraints: ['node.hostname != h.1']}}}
          b: {image: x, volumes: ['one:/1', './certs:/certs'], restart: 'no'}
          c: {image: x, volumes: ['./certs:/certs:ro', '/srv:/srv']}
          d: {image: x, volumes: ['/srv/www:/www:ro']}
          e: {image: x, volumes: ['two:/2']}
          f: {image: x, volumes: ['/opt:/opt:ro', '/etc/localtime:/etc/localtime', /anonymous]}
          g: {image: x, volumes: ['/srv:/srv'], deploy: {mode: global}}\nvolumes: {one: , two: {external: true}}",
    );
    let sets = &stack.placement_sets;
    assert_eq!(sets.iter().map(|set| set.members.clone()).collect::<Vec<_>>(), [vec![0, 1, 2, 3], vec![4]]);
    let volumes = sets.iter().flat_map(|set| &set.volumes).map(|one| (one.path.as_str(), one.external));
    assert_eq!(
        volumes.collect::<Vec<_>>(),
        [("/shop/bind.certs", false), ("/shop/one", false), ("/shop/two", true)]
    );
    assert_eq!(["h.1", "hx1"].map(|host| sets[0].accepts(host, |_| None)), [false, true]);
    assert_eq!(sets[0].mem, 512.0);
    assert_eq!(definition(&stack, "/shop/f")["container"]["volumes"].as_array().unwrap().len(), 1);
    stack.pin(0, "h2");
    assert_eq!(stack.objects[1].kind, Kind::Job);
    let hosts: Vec<_> = stack.objects.iter().take(5).map(|object| pinned_host(&object.definition)).collect();
    assert_eq!(hosts, [Some("h2"), Some("h2"), Some("h2"), Some("h2"), None]);
}

#[test]
fn project_files_become_secret_entries() {
    let shop = Shop::with(&[("conf/run.sh", "date"), ("conf/cache/big", "hidden"), ("other/run.sh", "id")]);
    fs::set_permissions(shop.0.path().join("conf/run.sh"), fs::Permissions::from_mode(0o700)).unwrap();
    let yaml = "services:
          job: {image: x, restart: 'no', volumes: ['./conf/run.sh:/run.sh'], secrets: [key]}
          web: {image: x, volumes: ['./conf:/conf:ro', /conf/cache, './other/run.sh:/run.sh']}\n\
        secrets: {key: {external: true}}";
    let mut stack = shop.translate(yaml, &Options::default()).unwrap();
    assert_eq!(
        stack.secrets.iter().map(|entry| &entry.content[..]).collect::<Vec<_>>(),
        [&b"date"[..], b"id"]
    );
    assert_eq!(stack.name_secret(0, "aa"), "/shop/stack-run.sh-aa");
    stack.name_secret(1, "bb");
    let expected = json!([
        {"file": "/run.sh", "source": "/shop/stack-run.sh-aa", "fileMode": "0555"},
        {"file": "/run/secrets/key", "source": "/shop/key", "fileMode": "0444"},
    ]);
    assert_eq!(definition(&stack, "shop-job")["secrets"], expected);
    assert_eq!(stack.external_secrets[0].path, "/shop/key");
    let app = definition(&stack, "/shop/web");
    let expected =
        json!({"file0": {"source": "/shop/stack-run.sh-aa"}, "file1": {"source": "/shop/stack-run.sh-bb"}});
    assert_eq!(app["secrets"], expected);
    assert_eq!(app["container"]["volumes"][0]["containerPath"], "/conf/run.sh");
    assert!(parameters(app).contains(&"tmpfs=/conf:mode=755".to_owned()));
    assert_eq!(stack.placement_sets, []);
}

#[test]
fn settings_without_effect_get_one_warning_with_their_line() {
    for (keys, words) in [
        ("build: .", "build has no effect"),
        ("logging: {driver: syslog}", "logging has no effect"),
        ("restart: on-failure", "exit code 0"),
        ("security_opt: ['apparmor=web']", "'apparmor=web' has no effect"),
        ("environment: {A: '{{.Task.Slot}}'}", "templates"),
        ("networks: {default: {ipv4_address: 10.0.0.1}}", "ipv4_address has no effect"),
        ("deploy: {placement: {constraints: ['node.role == manager']}}", "node.role"),
        ("deploy: {rollback_config: {parallelism: 1}}", "deploy.rollback_config"),
        ("ports: ['127.0.0.1:80:80']", "not published"),
        ("volumes: ['./nginx.conf:/nginx.conf']", "'./nginx.conf' doesn't exist"),
        ("gpus: all", "set a count"),
    ] {
        let warnings = stack(&web(keys)).warnings;
        let is_expected = |at: usize| warnings[at].message.contains(words) && warnings[at].at.line == 3;
        assert!(warnings.len() == 1 && is_expected(0), "{keys}: {warnings:?}");
    }
    let isolated = stack("services: {a: {image: x, networks: [back]}, b: {image: x}}\nnetworks: {back: }");
    assert!(isolated.warnings[0].message.contains("not isolated from a"));
}

#[test]
fn settings_that_cannot_work_get_one_error_with_their_line() {
    let large = "x".repeat(200 << 10);
    let shop = Shop::with(&[("large/a", &large), ("large/b", &large), ("large/c", &large), ("loop/a", "")]);
    symlink(".", shop.0.path().join("loop/self")).unwrap();
    symlink(".", shop.0.path().join("loop/again")).unwrap();
    for (keys, words) in [
        ("volumes: ['/var/run/docker.sock:/var/run/docker.sock']", "no Docker socket"),
        ("volumes: ['./large:/large:ro']", "512 kB together"),
        ("volumes: ['./loop:/loop']", "256 project files"),
        ("volumes: ['./a/b:/a', './a.b:/b']", "would both be the volume /shop/bind.a.b"),
        ("volumes: ['data:/data'], deploy: {mode: global}", "mode: global"),
        ("volumes: ['data:/data'], scale: 2, ports: ['80:80']", "need port 80"),
        ("volumes_from: ['container:db']", "same named volumes"),
        ("network_mode: 'container:vpn'", "pod"),
        ("runtime: runsc", "remove the key"),
        ("mem_limit: 64m, mem_reservation: 1g", "above its limit"),
    ] {
        let Problems(errors) = shop.translate(&web(keys), &Options::default()).unwrap_err();
        assert!(
            errors.len() == 1 && errors[0].message.contains(words) && errors[0].at.line == 3,
            "{keys}: {errors:?}"
        );
    }
    let yaml = "services: {a_b: {image: x, volumes: ['v:/v']}, a-b: {build: .}}\nvolumes: {v: {driver: nfs}}";
    let errors = shop.translate(yaml, &Options::default()).unwrap_err().to_string();
    for words in ["add image:", "both get the id a-b", "the only driver is local"] {
        assert!(errors.contains(words), "{errors}");
    }
}

#[test]
fn stack_can_be_nested_in_a_group() {
    let yaml = b"services: {web: {image: app, volumes: [data:/d]}, init: {image: app, restart: 'no'}}\nvolumes: {data: }";
    let load = crate::Options {
        directory: "/".into(),
        files: vec!["-".into()],
        stdin: Some(yaml.to_vec()),
        name: Some("shop/my_blog".to_owned()),
        ..crate::Options::default()
    };
    let stack = translate(&crate::load(&load).unwrap(), &Options::default()).unwrap();
    let ids: Vec<&str> = stack.objects.iter().map(|object| object.id.as_str()).collect();
    assert_eq!(ids, ["shop-my-blog-init", "/shop/my-blog/web", "shop-my-blog"]);
    assert_eq!(stack.placement_sets[0].volumes[0].path, "/shop/my-blog/data");
    assert_eq!(parameters(&stack.objects[1].definition)[1], "dns-search=my-blog.shop.marathon.mesos");
}
