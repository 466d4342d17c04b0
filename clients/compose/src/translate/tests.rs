//! Tests of the translation, from Compose files in a temporary directory.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};

use api::definition::Definition;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{Options, translate};
use crate::Problems;
use crate::stack::{Kind, Stack};

/// The directory of the project `shop`.
pub(super) struct Shop(pub TempDir);

impl Shop {
    pub(super) fn with(files: &[(&str, &str)]) -> Shop {
        let directory = TempDir::new().unwrap();
        for (name, content) in files {
            let path = directory.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        }
        Shop(directory)
    }

    pub(super) fn translate(&self, yaml: &str, options: &Options) -> Result<Stack, Problems> {
        fs::write(self.0.path().join("compose.yaml"), yaml).unwrap();
        let directory = self.0.path().to_owned();
        let load = crate::Options { directory, name: Some("shop".to_owned()), ..crate::Options::default() };
        translate(&crate::load(&load).unwrap(), options)
    }
}

pub(super) fn stack(yaml: &str) -> Stack {
    Shop::with(&[]).translate(yaml, &Options::default()).unwrap()
}

/// A file with the service `web`, which has these keys on line 3.
pub(super) fn web(keys: &str) -> String {
    format!("services:\n  web: {{image: app,\n    {keys}}}\nvolumes: {{data: }}\n")
}

fn app(keys: &str) -> Value {
    stack(&web(keys)).objects.remove(0).definition.to_json()
}

fn definition(stack: &Stack, id: &str) -> Value {
    stack.objects.iter().find(|object| object.id == id).unwrap().definition.to_json()
}

fn parameters(app: &Value) -> Vec<String> {
    let all = app["container"]["docker"]["parameters"].as_array().unwrap().iter();
    all.map(|parameter| {
        format!("{}={}", parameter["key"].as_str().unwrap(), parameter["value"].as_str().unwrap())
    })
    .collect()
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
        json!({"tepui.stack": "shop", "tepui.aliases": "my_web", "TEPUI_PORT_VARIABLES": "false",
            "tepui.stack.format": "2", "tepui.stack.one_host": "true", "TEPUI_RESTART": "on-failure",
            "TEPUI_UPDATE_PARALLELISM": "1", "tepui.kept_root": "true"})
    );
    assert_eq!(
        parameters(&app),
        ["hostname=my-web", "dns-search=shop.marathon.mesos", "network-alias=my_web"]
    );
    assert!(app.get("instances").is_none() && stack.needs_dns);
    assert_eq!((stack.warnings.len(), stack.notes.len()), (0, 0));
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
        parameters(&app).join(" "),
        "entrypoint=sh tty=true stop-signal=SIGQUIT read-only=true cap-drop=ALL ulimit=core=-1:-1 \
         sysctl=net.core.somaxconn=9 device=/dev/fuse:/dev/fuse:rwm pid=host security-opt=no-new-privileges \
         network=none dns=10.0.0.1"
    );
    assert_eq!((stack.warnings.len(), stack.objects.len()), (0, 1));
}

#[test]
fn services_need_apps_and_jobs() {
    use crate::stack::Condition;

    let stack = stack(
        "services:
          db: {image: db, restart: 'no', healthcheck: {test: [CMD, ready]}}
          migrate: {image: app, depends_on: {db: {condition: service_healthy}}}
          seed: {image: app, deploy: {mode: replicated-job}, depends_on: {migrate: {condition: service_completed_successfully}}}
          web: {image: app, depends_on: [seed], links: ['db:postgres']}",
    );
    let needs =
        |id: &str| Vec::from_iter(stack.needs[id].iter().map(|need| (need.id.as_str(), need.condition)));
    assert_eq!(needs("shop-migrate"), [("/shop/db", Condition::Ready)]);
    assert_eq!(needs("shop-seed"), [("shop-migrate", Condition::Ready)]);
    assert_eq!(needs("/shop/web"), [("/shop/db", Condition::Started), ("shop-seed", Condition::Started)]);
    assert_eq!(Vec::from_iter(stack.prerequisites("/shop/web")), ["/shop/db", "shop-migrate", "shop-seed"]);
    assert_eq!(
        Vec::from_iter(stack.objects[..4].iter().map(|object| object.one_shot)),
        [false, true, true, false]
    );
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
    let check =
        &app("healthcheck: {test: a || b, retries: 5}, deploy: {update_config: {}}")["healthChecks"][0];
    assert_eq!(check["command"], json!({"value": "a || b"}));
    assert_eq!(check["maxConsecutiveFailures"], 5);
    assert_eq!(app("healthcheck: {test: [NONE]}")["healthChecks"], json!([]));
}

#[test]
fn a_removal_gets_the_objects_and_volumes_of_a_refused_project() {
    let yaml = web("use_api_socket: true, restart: sometimes, volumes: ['data:/data']");
    assert!(Shop::with(&[]).translate(&yaml, &Options::default()).is_err());

    let removal = Options { is_for_removal: true, ..Options::default() };
    let stack = Shop::with(&[]).translate(&yaml, &removal).unwrap();
    assert_eq!(Vec::from_iter(stack.objects.iter().map(|object| object.id.as_str())), ["/shop/web", "shop"]);
    assert_eq!(Vec::from_iter(stack.volumes.keys()), ["/shop/data"]);
}

#[test]
fn resource_requests_never_exceed_limits() {
    let capped = Options { default_memory_limit: Some(256.0), ..Options::default() };
    let team_options = Options { limits_are_requests: true, ..Options::default() };
    for (keys, options, request, limit) in [
        ("mem_limit: 64m", &capped, 64.0, json!(64.0)),
        ("init: true", &capped, 128.0, json!(256.0)),
        ("mem_reservation: 1g", &capped, 1024.0, json!(1024.0)),
        ("deploy: {resources: {limits: {memory: 1g}}}", &team_options, 1024.0, Value::Null),
    ] {
        let app =
            Shop::with(&[]).translate(&web(keys), options).unwrap().objects.remove(0).definition.to_json();
        assert_eq!((&app["mem"], &app["resourceLimits"]["mem"]), (&json!(request), &limit), "{keys}");
    }
    assert_eq!(
        app("deploy: {resources: {reservations: {devices: [{capabilities: [gpu], count: 2}]}}}")["gpus"],
        2
    );
}

#[test]
fn restart_policies_and_updates_become_labels() {
    for (keys, label, value) in [
        ("restart: 'no'", "RESTART", "no"),
        ("restart: unless-stopped", "RESTART", "always"),
        ("restart: 'on-failure:3'", "RESTART", "on-failure:3"),
        ("deploy: {restart_policy: {max_attempts: 2}}", "RESTART", "always:2"),
        ("deploy: {update_config: {order: start-first}}", "UPDATE_ORDER", "start-first"),
        ("volumes: ['data:/data'], scale: 4", "UPDATE_ORDER", "stop-first"),
        ("deploy: {update_config: {parallelism: 2}}", "UPDATE_PARALLELISM", "2"),
        ("deploy: {update_config: {failure_action: rollback}}", "DEPLOYMENT_FAILURES", "0"),
        ("deploy: {update_config: {monitor: 1m}}", "READY_DELAY", "60"),
    ] {
        assert_eq!(app(keys)["labels"][format!("TEPUI_{label}")], value, "{keys}");
    }
    let mut scaled = app("scale: 1, networks: {default: {aliases: [www]}}");
    scaled["instances"] = json!(3);
    assert_eq!(scaled, app("scale: 3, networks: {default: {aliases: [www]}}"), "scaling restarts nothing");
    let global = json!({"labels": {"TEPUI_INSTANCES": "all"}});
    let options =
        Options { deployed: [("web".to_owned(), Definition::of_app(&global))].into(), ..Options::default() };
    let replicated = Shop::with(&[]).translate(&web("tty: true"), &options).unwrap();
    assert_eq!(definition(&replicated, "/shop/web")["instances"], 1);
    let options = Options {
        deployed: [("web".to_owned(), Definition::of_app(&json!({"id": "/shop/web"})))].into(),
        ..Options::default()
    };
    let edited = Shop::with(&[]).translate(&web("tty: true"), &options).unwrap();
    assert!(
        edited.objects[0].definition.to_json()["labels"]["TEPUI_RESTART"].is_null(),
        "it keeps restarting"
    );
}

#[test]
fn redirects_neither_need_nor_name_a_port() {
    let rule = "'traefik.http.routers.a.rule=Host(`a`)'";
    let warns_of_port = |labels: &str| {
        let warnings = stack(&web(&format!("labels: [{rule}, {labels}]"))).warnings;
        warnings.iter().any(|warning| warning.message.contains("ingress goes to port"))
    };
    assert!(warns_of_port("traefik.http.routers.a.service=a"));
    assert!(!warns_of_port("traefik.http.routers.a.service=noop@internal"));
    let app =
        app(&format!("expose: [3], labels: [{rule}, traefik.http.middlewares.s.redirectscheme.port=443]"));
    assert_eq!(app["container"]["portMappings"], json!([{"containerPort": 3, "protocol": "tcp"}]));
}

#[test]
fn ports_are_never_exposed_more_widely_and_ingress_ports_come_first() {
    let yaml = web("ports: ['53:53', '53:53/udp', '127.0.0.1:9:9', '7'], expose: [3], \
                    labels: ['traefik.http.routers.a.rule=Host(`a`)']");
    let stack = stack(&yaml);
    let expected = json!([
        {"containerPort": 3, "protocol": "tcp"},
        {"containerPort": 53, "labels": {"tepui.publish": "53"}, "protocol": "udp,tcp"},
        {"containerPort": 9, "labels": {"tepui.publish": "127.0.0.1:9"}, "protocol": "tcp"},
        {"containerPort": 7, "hostPort": 0, "protocol": "tcp"},
    ]);
    assert_eq!(stack.objects[0].definition.to_json()["container"]["portMappings"], expected);
    let dynamic = Options { dynamic_ports: true, ..Options::default() };
    let dynamic = Shop::with(&[]).translate(&yaml, &dynamic).unwrap();
    assert_eq!(dynamic.objects[0].definition.to_json()["container"]["portMappings"][1]["hostPort"], 0);
}

#[test]
fn deployed_host_ports_stay_until_the_ports_change() {
    let deployed = json!({"container": {"portMappings": [{"containerPort": 80, "hostPort": 31_500, "protocol": "tcp"}]}});
    let options = Options {
        deployed: [("web".to_owned(), Definition::of_app(&deployed))].into(),
        ..Options::default()
    };
    for (keys, host_port) in [("ports: ['31500:80']", json!(31_500)), ("ports: ['31500:81']", Value::Null)] {
        let stack = Shop::with(&[]).translate(&web(keys), &options).unwrap();
        assert_eq!(
            stack.objects[0].definition.to_json()["container"]["portMappings"][0]["hostPort"],
            host_port
        );
    }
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
          b: {image: x, volumes: ['one:/1', './certs:/certs'], deploy: {mode: replicated-job}}
          c: {image: x, volumes: ['./certs:/certs:ro', '/srv:/srv']}
          d: {image: x, volumes: ['/srv/www:/www:ro']}
          e: {image: x, volumes: ['two:/2']}
          f: {image: x, volumes: ['/opt:/opt:ro', '/etc/localtime:/etc/localtime', /anonymous]}
          g: {image: x, volumes: ['/srv:/srv'], deploy: {mode: global}}\nvolumes: {one: , two: {external: true}}",
    );
    let sets = &stack.placement_sets;
    assert_eq!(
        sets.iter().map(|set| set.members.clone()).collect::<Vec<_>>(),
        [vec![0, 1, 2, 3], vec![4], vec![5]]
    );
    let volumes =
        sets.iter().flat_map(|set| &set.volumes).map(|volume| (volume.path.as_str(), volume.external));
    assert_eq!(
        volumes.collect::<Vec<_>>(),
        [("/shop/bind.certs", false), ("/shop/one", false), ("/shop/two", true)]
    );
    assert_eq!(sets[0].constraints, [["hostname", "UNLIKE", r"h\.1"]]);
    assert_eq!(sets[0].mem, 512.0);
    assert_eq!(definition(&stack, "/shop/f")["container"]["volumes"].as_array().unwrap().len(), 2);
    stack.pin(0, "h2");
    assert_eq!(stack.objects[1].kind, Kind::Job);
    let hosts: Vec<_> = stack.objects.iter().take(5).map(|object| object.definition.pinned_host()).collect();
    assert_eq!(hosts, [Some("h2"), Some("h2"), Some("h2"), Some("h2"), None]);
}

#[test]
fn volumes_and_health_check_of_an_image_outlast_a_registry_outage() {
    let image = json!({
        "volumes": ["/state/", "/cache", "/data/inner", "/sys/fs/cgroup"],
        "healthcheck": {"Test": ["CMD-SHELL", "ready"], "Interval": 2_000_000_000_u64, "Timeout": 1},
    });
    let images = [("web".to_owned(), serde_json::from_value(image).unwrap())].into();
    let yaml = web("volumes: ['data:/data', /own], tmpfs: [/cache], healthcheck: {timeout: 7s}");
    let translate =
        |options| Shop::with(&[]).translate(&yaml, &options).unwrap().objects.remove(0).definition.to_json();
    let app = translate(Options { images, ..Options::default() });
    let volumes = app["container"]["volumes"].as_array().unwrap().iter();
    let names: Vec<&str> = volumes.map(|volume| volume["external"]["name"].as_str().unwrap()).collect();
    assert_eq!(names, ["shop/data", "shop/anon.web_own.1", "shop/anon.web_state.1"]);
    let check = &app["healthChecks"][0];
    assert_eq!(
        json!([check["command"]["value"], check["intervalSeconds"], check["timeoutSeconds"]]),
        json!(["ready", 2, 7])
    );
    let later = translate(Options {
        deployed: [("web".to_owned(), Definition::of_app(&app))].into(),
        ..Options::default()
    });
    assert_eq!([&later["container"], &later["healthChecks"]], [&app["container"], &app["healthChecks"]]);
}

#[test]
fn writable_directory_is_copied_without_secrets_and_may_be_missing_later() {
    let yaml = web("volumes: ['./src:/src'], secrets: [{source: key, target: /src/key}]")
        + "secrets: {key: {external: true}}";
    let mut stack = Shop::with(&[("src/a", "1")]).translate(&yaml, &Options::default()).unwrap();
    stack.name_secret(0, "aa");
    let app = stack.objects.remove(0).definition.to_json();
    assert_eq!(app["labels"]["tepui.copied-files"], r#"{"/src":{"except":["key"]}}"#);
    let options =
        Options { deployed: [("web".to_owned(), Definition::of_app(&app))].into(), ..Options::default() };
    let mut stack = Shop::with(&[]).translate(&yaml, &options).unwrap();
    assert!(stack.notes.iter().any(|note| note.message.contains("'./src' has no files here")));
    let later = stack.objects.remove(0).definition.to_json();
    assert_eq!([&later["container"], &later["secrets"]], [&app["container"], &app["secrets"]]);
}

#[test]
fn project_files_become_secret_entries() {
    let shop = Shop::with(&[("conf/run.sh", "date"), ("conf/cache/big", "hidden"), ("other/run.sh", "id")]);
    fs::set_permissions(shop.0.path().join("conf/run.sh"), fs::Permissions::from_mode(0o700)).unwrap();
    let yaml = "services:
          job: {image: x, deploy: {mode: replicated-job}, volumes: ['./conf/run.sh:/run.sh:ro'], secrets: [key]}
          web: {image: x, volumes: ['./conf:/conf:ro', /conf/cache, './other/run.sh:/run.sh:ro']}\n\
        secrets: {key: {external: true}}";
    let mut stack = shop.translate(yaml, &Options::default()).unwrap();
    assert_eq!(
        stack.secrets.iter().map(|entry| &entry.content[..]).collect::<Vec<_>>(),
        [&b"date"[..], b"id"]
    );
    assert_eq!(stack.name_secret(0, "aa"), "/shop/stack-run.sh-aa");
    stack.name_secret(1, "bb");
    let expected = json!([
        {"file": "/run.sh", "source": "/shop/stack-run.sh-aa", "fileMode": "0700"},
        {"file": "/run/secrets/key", "source": "/shop/key", "fileMode": "0444"},
    ]);
    assert_eq!(definition(&stack, "shop-job")["secrets"], expected);
    assert_eq!(stack.external_secrets[0].path, "/shop/key");
    let app = definition(&stack, "/shop/web");
    let expected =
        json!({"file0": {"source": "/shop/stack-run.sh-aa"}, "file1": {"source": "/shop/stack-run.sh-bb"}});
    assert_eq!(app["secrets"], expected);
    assert_eq!(app["container"]["volumes"][1]["containerPath"], "/conf/run.sh");
    assert!(parameters(&app).contains(&"tmpfs=/conf:mode=555".to_owned()));
    assert_eq!(stack.placement_sets, []);
}

#[test]
fn settings_without_effect_get_one_warning_with_their_line() {
    for (keys, words) in [
        ("build: {cache_from: [a]}, pull_policy: build", "build.cache_from has no effect"),
        ("logging: {driver: syslog}", "logging has no effect"),
        ("security_opt: ['apparmor=web']", "'apparmor=web' has no effect"),
        ("environment: {A: '{{.Task.Slot}}'}", "templates"),
        ("networks: {default: {ipv4_address: 10.0.0.1}}", "ipv4_address has no effect"),
        ("deploy: {placement: {constraints: ['node.role == manager']}}", "node.role"),
        ("deploy: {rollback_config: {parallelism: 1}}", "deploy.rollback_config"),
        ("ports: ['[::1]:80:80']", "not published"),
        ("volumes: ['./nginx.conf:/nginx.conf']", "'./nginx.conf' doesn't exist"),
        ("gpus: all", "set a count"),
    ] {
        let warnings = stack(&web(keys)).warnings;
        let is_expected = |at: usize| warnings[at].message.contains(words) && warnings[at].at.line == 3;
        assert!(warnings.len() == 1 && is_expected(0), "{keys}: {warnings:?}");
    }
}

#[test]
fn logging_gets_one_warning_for_all_services() {
    let warnings = stack("services: {a: &a {image: a, logging: {driver: syslog}}, b: *a, c: *a}").warnings;
    assert!(warnings.len() == 1 && warnings[0].message.starts_with("service a, b, c: logging"));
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
        ("volumes_from: ['container:db']", "no service has this container_name"),
        ("network_mode: 'container:vpn'", "use service:NAME"),
        ("restart: sometimes", "not a restart policy"),
        ("runtime: runsc", "remove the key"),
        ("mem_limit: 64m, mem_reservation: 1g", "above its limit"),
    ] {
        let Problems(errors) = shop.translate(&web(keys), &Options::default()).unwrap_err();
        assert!(
            errors.len() == 1 && errors[0].message.contains(words) && errors[0].at.line == 3,
            "{keys}: {errors:?}"
        );
    }
    let yaml = "services: {a_b: {image: x, volumes: ['v:/v']}, a-b: {build: {secrets: [s]}}}\nsecrets: {s: {external: true}}\nvolumes: {v: {driver: nfs}}";
    let errors = shop.translate(yaml, &Options::default()).unwrap_err().to_string();
    for words in ["needs file or environment", "both get the id a-b", "the only driver is local"] {
        assert!(errors.contains(words), "{errors}");
    }
}

#[test]
fn stack_can_be_nested_in_a_group() {
    let yaml = b"services: {web: {image: app, volumes: [data:/d]}, init: {image: app, deploy: {mode: replicated-job}}}\nvolumes: {data: }";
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
    assert_eq!(
        parameters(&stack.objects[1].definition.to_json())[1],
        "dns-search=my-blog.shop.marathon.mesos"
    );
}

#[test]
fn services_run_the_new_build_or_else_the_deployed_one() {
    let yaml = "services:\n  a: {build: {target: prod, args: [A=1, UNSET], secrets: [key]}}\n  \
                b: {build: ., image: app}\n  c: {image: 'app:latest'}\nsecrets: {key: {environment: KEY}}";
    let shop = Shop::with(&[]);
    let images = |options: &Options| {
        let stack = shop.translate(yaml, options).unwrap();
        [0, 1, 2]
            .map(|index| stack.objects[index].definition.to_json()["container"]["docker"]["image"].clone())
    };
    let [a, old, new] =
        ["a:latest", "b@sha256:1", "b@sha256:2"].map(|end| json!(format!("tepui.internal/shop/{end}")));
    let mut options = Options::default();
    let builds = shop.translate(yaml, &options).unwrap().builds;
    assert_eq!(builds.len(), 1);
    assert_eq!(builds[0].inputs.flags, ["--build-arg=A=1", "--target=prod", "--secret=id=key,env=KEY"]);
    assert_eq!(images(&options), [a, json!("app"), json!("app:latest")]);

    options.build.kept.insert("/shop/a".to_owned(), "other.example/shop/a@sha256:0".to_owned());
    assert_eq!(images(&options)[0], "other.example/shop/a@sha256:0");
    options
        .deployed
        .insert("b".to_owned(), Definition::of_app(&json!({"container": {"docker": {"image": old}}})));
    assert_eq!(images(&options)[1..], [old.clone(), old]);
    options.build.pulls = true;
    assert_eq!(images(&options)[1], "app");
    options.build.builds_all = true;
    options.build.made.insert("tepui.internal/shop/b".to_owned(), new.as_str().unwrap().to_owned());
    assert_eq!(images(&options)[1..], [new.clone(), new]);
}

#[test]
fn ssh_key_of_a_build_may_be_in_the_home_directory() {
    let shop = Shop::with(&[(".env", "HOME=/home/me")]);
    for keys in ["[default, git=~/key]", "{default: null, git: ~/key}"] {
        let yaml = format!("services: {{a: {{build: {{pull: true, ssh: {keys}}}}}}}");
        let builds = shop.translate(&yaml, &Options::default()).unwrap().builds;
        assert_eq!(builds[0].inputs.flags, ["--pull", "--ssh=default", "--ssh=git=/home/me/key"]);
    }
}

#[test]
fn build_keys_become_flags_with_absolute_paths() {
    let yaml = "services: {a: {build: {ssh: ['git=one,/two'], additional_contexts: [lib=lib, 'base=docker-image://x'], \
                extra_hosts: {db: '::1'}, shm_size: 1m, ulimits: {nofile: {soft: 1, hard: 2}}, privileged: false, \
                entitlements: [network.host], no_cache_filter: test}}}";
    let inputs = Shop::with(&[]).translate(yaml, &Options::default()).unwrap().builds.remove(0).inputs;
    assert_eq!(
        inputs.flags.join(" ").replace(&inputs.context, "/shop"),
        "--allow=network.host --no-cache-filter=test --add-host=db:::1 --shm-size=1048576 --ulimit=nofile=1:2 \
         --ssh=git=/shop/one,/two --build-context=base=docker-image://x --build-context=lib=/shop/lib"
    );
}

#[test]
fn build_platforms_must_include_the_platform_of_the_service() {
    for (platform, is_listed) in [("linux/arm64/v8", true), ("linux/x86_64", true), ("linux/arm/v7", false)] {
        let yaml = format!(
            "services: {{a: {{platform: {platform}, build: {{platforms: [linux/amd64, linux/arm64]}}}}}}"
        );
        assert_eq!(Shop::with(&[]).translate(&yaml, &Options::default()).is_ok(), is_listed, "{platform}");
    }
}

#[test]
fn large_directory_is_an_image_without_its_secrets() {
    let large = "x".repeat(600 << 10);
    let shop = Shop::with(&[
        ("site/video", &large),
        ("site/key", "1"),
        ("site/db.env", "A=2"),
        ("site/api/.env.prod", "A=3"),
    ]);
    let mut options = Options::default();
    options.build.has_cluster_registry = true;
    for (mode, target, volumes) in [("ro", "/site", 0), ("rw", "/.tepui-files/site", 1)] {
        let yaml = format!(
            "services:\n  web:\n    image: x\n    env_file: site/db.env\n    volumes: ['./site:/site:{mode}']\n\
             secrets:\n  unused:\n    file: site/key"
        );
        let stack = shop.translate(&yaml, &options).unwrap();
        let except = stack.large_directories[0].except.iter().map(|path| path.to_str().unwrap());
        assert_eq!(except.collect::<Vec<_>>(), [".git", "api/.env.prod", "db.env", "key"]);
        assert_eq!((stack.secrets.len(), stack.placement_sets.len()), (3, volumes));
        assert_eq!(stack.objects[0].definition.to_json()["container"]["volumes"][0]["containerPath"], target);
    }
}

#[test]
fn large_file_is_an_image_unless_it_is_a_secret() {
    let shop = Shop::with(&[("dump.sql", &"x".repeat(300 << 10))]);
    let mut options = Options::default();
    options.build.has_cluster_registry = true;
    let yaml = "services: {db: {image: x, volumes: ['./dump.sql:/a:ro'], configs: [b]}}\nconfigs: {b: {file: dump.sql}}";
    let stack = shop.translate(yaml, &options).unwrap();
    let volumes = &stack.objects[0].definition.to_json()["container"]["volumes"];
    assert_eq!([&volumes[0]["containerPath"], &volumes[1]["containerPath"]], ["/a", "/b"]);
    assert_eq!(stack.large_directories.len(), 2);
    assert_ne!(volumes[0]["image"], volumes[1]["image"]);
    let fewer = shop.translate(&yaml.replace("'./dump.sql:/a:ro'", ""), &options).unwrap();
    assert_eq!(fewer.large_directories[0].repository, stack.large_directories[1].repository);
    let errors = shop.translate(&yaml.replace("configs", "secrets"), &options).unwrap_err();
    assert_eq!(errors.to_string().matches("exceeds the limit").count(), 2);
}

#[test]
fn start_period_is_known_apart_from_the_interval() {
    let start_period = |keys: &str| stack(&web(keys)).start_periods.get("/shop/web").copied();
    assert_eq!(start_period("healthcheck: {test: ok, interval: 90s, start_period: 40s}"), Some(40));
    assert_eq!(start_period("healthcheck: {test: ok}"), Some(0));
    assert_eq!(start_period("healthcheck: {disable: true}"), None);
}

#[test]
fn a_deployed_job_stays_one_under_no_recreate_although_nothing_waits_for_it() {
    let setup = "services:\n  setup: {image: app}\n";
    let waiting = "  web: {image: app, depends_on: {setup: {condition: service_completed_successfully}}}\n";
    let job = stack(&format!("{setup}{waiting}")).objects.into_iter().find(|object| object.kind == Kind::Job);
    let deployed = std::collections::BTreeMap::from([("setup".to_owned(), job.unwrap().definition)]);

    for (keeps_deployed, expected) in [(true, Kind::Job), (false, Kind::App)] {
        let options = Options { keeps_deployed, deployed: deployed.clone(), ..Options::default() };
        assert_eq!(Shop::with(&[]).translate(setup, &options).unwrap().objects[0].kind, expected);
    }
}
