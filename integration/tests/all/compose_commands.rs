//! The commands that runbooks and scripts use on a running Compose project, against a cluster of `tepui dev`.

use std::fs;
use std::os::unix::fs::chown;
use std::path::PathBuf;

use integration::client::get;
use integration::images::busybox;
use integration::{CommandOutput, OrFail, Registry, eventually, needs};

use crate::app_commands::{Dev, assert_contains};

const PROJECT: &str = r#"
name: tools
services:
  app:
    image: IMAGE
    command: [sh, -c, 'trap "echo reloaded" HUP; trap "echo terminated; exit" TERM; echo ready; until [ -e /broken ]; do sleep 0.1; done; exit 1']
    network_mode: host
    restart: always
    scale: 2
    volumes: ["./conf:/conf:ro"]
  seed:
    image: IMAGE
    command: [sh, -c, 'cat /proc/sys/kernel/random/uuid']
    network_mode: host
    restart: "no"
"#;

const WITH_PROFILES: &str = r#"
name: shop
x-box: &box {image: IMAGE, command: sleep 999, network_mode: host, stop_signal: SIGKILL}
services:
  broker: *box
  worker: {<<: *box, depends_on: {broker: {condition: service_started, restart: true}}}
  proxy: {<<: *box, profiles: [https]}
  passes: {<<: *box, profiles: [tests], command: "true"}
  fails: {<<: *box, profiles: [tests], command: sh -c 'sleep 1; exit 7'}
"#;

#[track_caller]
fn run(dev: &Dev, line: &str, code: i32) -> CommandOutput {
    dev.start_stack_command(&line.split(' ').collect::<Vec<_>>()).wait().expect(code)
}

#[test]
#[ignore = "needs root"]
fn runbook_commands_act_on_the_replicas_of_a_service() {
    needs!("docker-registry", "skopeo");
    let registry = Registry::start();
    let image = registry.push("tools", &busybox());
    let dev = Dev::start();
    let file = |name: &str| dev.env.dir().join(name);
    fs::write(file("compose.yaml"), PROJECT.replace("IMAGE", &image.name)).or_fail("compose.yaml");
    let master = format!("--master={}", dev.master);
    let compose = |line: &str, code: i32| {
        let (verb, rest) = line.split_once(' ').or_fail("a verb");
        run(&dev, &format!("compose {verb} {master} {rest}"), code)
    };
    let count_in_logs = |word: &str| compose("logs app", 0).stdout.matches(word).count();
    fs::create_dir(file("conf")).or_fail("conf");
    fs::write(file("conf/site"), "old").or_fail("site");
    compose("up -d", 0);
    eventually("both replicas have set their traps", || (count_in_logs("ready") == 2).then_some(()));

    assert_eq!(compose("logs --index=2 app", 0).stdout, "app-2  | ready\n");
    assert_eq!(compose("exec -T app pwd", 0).stdout, "/\n");
    assert!(!compose("exec -T app true", 0).stderr.contains("older"));
    fs::write(file("conf/site"), "new").or_fail("site");
    let warning = ["copy of /conf/site is older", "tepui compose -p tools up -d app"];
    let read = compose("exec -T app cat /conf/site", 0);
    assert_eq!(read.stdout, "old");
    assert_contains(&read.stderr, &warning);
    assert!(!run(&dev, &format!("compose -p tools exec {master} -T app true"), 0).stderr.contains("older"));
    assert_contains(&compose("kill -s HUP app", 0).stderr, &warning);
    eventually("both replicas reload", || (count_in_logs("reloaded") == 2).then_some(()));

    fs::write(file("in"), "content").or_fail("in");
    assert!(!compose("cp in app:/copied", 0).stderr.contains("loses"));
    for index in [1, 2] {
        compose(&format!("cp --index={index} app:/copied out-{index}"), 0);
        assert_eq!(fs::read_to_string(file(&format!("out-{index}"))).or_fail("the copy"), "content");
    }

    compose("exec -d --index=2 app sleep 4321", 0);
    compose("exec -d app no-such-program", 1);
    let top = compose("top app", 0).stdout;
    let (first, second) = top.split_once("app-2\n").or_fail("the second replica");
    assert!(first.contains("PPID") && !first.contains("4321") && second.contains("sleep 4321"), "{top}");
    assert_contains(&compose("port app 80", 1).stderr, &["app doesn't publish 80/tcp"]);

    let seeded = || run(&dev, &format!("job logs {master} tools-seed"), 0).stdout;
    let before = eventually("the service has printed", || Some(seeded()).filter(|text| !text.is_empty()));
    assert_eq!(run(&dev, "job run tools-seed", 0).stdout, "tools-seed: succeeded\n");
    let after = seeded();
    assert!(after.len() == before.len() && after != before, "{before} {after}");
    run(&dev, "job run tools-app", 1);

    compose("kill app", 0);
    assert_contains(&compose("ps -a app", 0).stdout, &["Stopped"]);
    assert_eq!(count_in_logs("terminated"), 0);
    assert_contains(&compose("cp app:/conf/site .", 1).stderr, &["--entrypoint cat app /conf/site"]);

    // Searches cover the instances that have ended.
    let both_runs = format!("{before}{after}");
    assert_eq!(compose("logs --since=1h --no_log_prefix seed", 0).stdout, both_runs);
    assert_eq!(compose("logs --since=1h -n1 --no_log_prefix seed", 0).stdout, after);
    for command in ["logs tools", "logs tools/seed", "app logs tools/seed", "job logs tools-seed"] {
        let found = run(&dev, &format!("{command} {master} --grep={}", before.trim()), 0).stdout;
        assert!(found.ends_with(&format!(" | {before}")) && found.lines().count() == 1, "{command}: {found}");
    }
    let groups = compose("logs --grep=reloaded -B1 --no_log_prefix app", 0).stdout;
    assert_eq!(groups, "ready\nreloaded\n--\nready\nreloaded\n");
    assert_eq!(compose("logs --until=1h app", 0).stdout, "");
    for search in ["", " --grep=ready"] {
        let mistyped = run(&dev, &format!("compose -p tools logs {master} apq{search}"), 1);
        assert_contains(&mistyped.stderr, &["no service 'apq'", "app, seed"]);
        let absent = run(&dev, &format!("compose -p toosl logs {master} app{search}"), 0);
        assert_contains(&absent.stderr, &["toosl: not deployed"]);
    }
    for page in ["/ui/stack/tools", "/ui/app/tools/seed"] {
        let html =
            get(dev.master.parse().or_fail("an address"), &format!("{page}?grep=-")).expect(200).text();
        assert_contains(&html, &[before.trim(), after.trim()]);
    }

    assert_replicas_keep_their_files(&compose);
    assert_project_runs_in_place(&dev, &image.name, &compose);
}

/// A cluster on which [`WITH_PROFILES`] runs, with the profile `https`.
struct Shop {
    dev: Dev,
    _registry: Registry,
}

impl Shop {
    #[track_caller]
    fn start() -> Shop {
        needs!("docker-registry", "skopeo");
        let registry = Registry::start();
        let image = registry.push("tools", &busybox());
        let shop = Shop { dev: Dev::start(), _registry: registry };
        fs::write(shop.file("compose.yaml"), WITH_PROFILES.replace("IMAGE", &image.name))
            .or_fail("compose.yaml");
        shop.compose("--compatibility --parallel=1 --profile=https up -d -y", 0);
        shop
    }

    fn file(&self, name: &str) -> PathBuf {
        self.dev.env.dir().join(name)
    }

    /// The standard output of a Compose command.
    #[track_caller]
    fn compose(&self, line: &str, code: i32) -> String {
        let mut words: Vec<&str> = line.split(' ').collect();
        let master = format!("--master={}", self.dev.master);
        words.insert(words.iter().position(|word| !word.starts_with('-')).or_fail("a verb") + 1, &master);
        run(&self.dev, &format!("compose {}", words.join(" ")), code).stdout
    }

    #[track_caller]
    fn running(&self) -> String {
        self.compose("ps --filter=status=running --format={{.Name}}", 0).trim().replace('\n', " ")
    }
}

#[test]
#[ignore = "needs root"]
fn stop_start_and_restart_choose_services_as_docker_compose_does() {
    let shop = Shop::start();

    shop.compose("stop", 0);
    assert_eq!(shop.running(), "proxy-1");
    shop.compose("start worker", 0);
    assert_eq!(shop.running(), "broker-1 proxy-1 worker-1");

    let worker = || shop.compose("ps -q worker", 0);
    let first = worker();
    shop.compose("restart --no-deps broker", 0);
    assert_eq!(worker(), first);
    shop.compose("restart broker", 0);
    assert_ne!(worker(), first);

    shop.compose("kill", 0);
    assert_eq!(shop.running(), "proxy-1");
    shop.compose("down --remove-orphans", 0);
    assert_eq!(shop.running(), "proxy-1");
    shop.compose("--project-name=shop stop", 0);
    assert_eq!(shop.running(), "");
}

#[test]
#[ignore = "needs root"]
fn commands_and_flags_of_scripts_work() {
    let shop = Shop::start();

    shop.compose("scale worker=2", 0);
    assert_eq!(shop.running(), "broker-1 proxy-1 worker-1 worker-2");
    assert_contains(&shop.compose("images worker", 0), &["worker-2", "/tools"]);
    assert_eq!(shop.compose("images -q", 0).trim().len(), 64);
    assert_eq!(shop.compose("ls -q --filter=name=^sho", 0), "shop\n");
    assert_eq!(shop.compose("pull --policy=never", 0), "");

    fs::write(shop.file("data"), "WORD=filed\n").or_fail("data");
    chown(shop.file("data"), Some(123), Some(456)).or_fail("its owner");
    shop.compose("cp -a data broker:/data", 0);
    assert_eq!(shop.compose("exec -T broker stat -c %u:%g /data", 0), "123:456\n");
    assert_contains(&shop.compose("run -T --env-from-file=data broker env", 0), &["WORD=filed"]);

    shop.compose("up --abort-on-container-failure passes fails", 7);
    let events = shop.compose("events --since=1h --until=0s fails", 0);
    assert_contains(&events, &["container start", "container die", "exitCode=7", "name=fails-1"]);

    let file = fs::read_to_string(shop.file("compose.yaml")).or_fail("compose.yaml");
    fs::write(shop.file("compose.yaml"), file.replace("  worker:", "#")).or_fail("compose.yaml");
    shop.compose("run -T --remove-orphans broker true", 0);
    assert_eq!(shop.running(), "broker-1 proxy-1");
}

/// Begins with two killed replicas that have the file `/copied`, and an edit that isn't deployed.
fn assert_replicas_keep_their_files(compose: &dyn Fn(&str, i32) -> CommandOutput) {
    compose("start app", 0);
    compose("exec -T --index=2 app mv /copied /second", 0);
    // The first restart sends the edit.
    for line in ["restart app", "restart app", "up -d --scale=app=3 app", "up -d app"] {
        compose(line, 0);
        assert_eq!(compose("exec -T --index=1 app cat /copied /conf/site", 0).stdout, "contentnew", "{line}");
        assert_eq!(compose("exec -T --index=2 app cat /second", 0).stdout, "content", "{line}");
        assert_eq!(compose("exec -T app cat /copied", 0).stdout, "content", "{line}");
    }

    compose("exec -d --index=1 app touch /broken", 0);
    eventually("the first replica is down", || {
        compose("ps --status=restarting app", 0).stdout.contains("app-1").then_some(())
    });
    assert_eq!(compose("exec -T --index=2 app cat /second", 0).stdout, "content");
}

/// Deploys another project, first with a copy and then in place.
fn assert_project_runs_in_place(dev: &Dev, image: &str, compose: &dyn Fn(&str, i32) -> CommandOutput) {
    let file = |name: &str| dev.env.dir().join(name);
    let service =
        format!("{{image: '{image}', command: sleep 999, network_mode: host, volumes: ['./out:/out']}}");
    fs::write(file("compose.yaml"), format!("name: dumps\nservices: {{db: {service}}}"))
        .or_fail("compose.yaml");

    assert_contains(&compose("up -d", 0).stderr, &["./out stays in a copy", "--in_place"]);
    compose("exec -T db touch /out/copied", 0);
    let dump = compose("run -T -v ./backup:/backup db touch /backup/dump", 0);
    assert_contains(&dump.stderr, &["`tepui volume export /dumps/bind.backup FILE.tar`"]);
    let export = format!("volume export --master={} /dumps/bind.backup", dev.master);
    run(dev, &format!("{export} {}", file("dump.tar").display()), 0);
    assert!(fs::read(file("dump.tar")).or_fail("dump.tar").windows(5).any(|name| name == b"/dump"));
    run(dev, &format!("volume delete --master={} /dumps/bind.backup --yes", dev.master), 0);
    assert_contains(&compose("up -d --in_place", 1).stderr, &["tepui volume export /dumps/bind.out"]);
    run(dev, &format!("delete --master={} -p dumps --volumes --yes", dev.master), 0);

    compose("up -d --in_place", 0);
    compose("exec -T db touch /out/first", 0);
    compose("down -v", 0);
    compose("run -T db cp /out/first /out/second", 0);
    assert!(file("out/second").exists() && !file("out/copied").exists());
}
