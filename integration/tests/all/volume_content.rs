//! The content of a Compose project's volumes, against a cluster of `tepui dev`.

use std::fs;

use integration::images::{Layer, busybox};
use integration::{CommandOutput, OrFail, Registry, needs};
use serde_json::json;

use crate::app_commands::{Dev, assert_contains};

const SERVICE: &str = "command: sleep 999, init: true, network_mode: host";

/// A cluster with the images `plain`, and `v1` and `v2`, which have their name in `/etc/app` and in a VOLUME.
struct Shop {
    dev: Dev,
    images: Vec<(&'static str, String)>,
    _registry: Registry,
}

impl Shop {
    fn start() -> Shop {
        needs!("docker-registry", "skopeo");
        let registry = Registry::start();
        let mut images = vec![("plain", registry.push("plain", &busybox()).name)];
        for name in ["v1", "v2"] {
            let files = Layer::new().file("etc/app/settings", name).file("app/modules/tool", name);
            let image = busybox().layer(files).config("Volumes", json!({"/app/modules": {}}));
            images.push((name, registry.push(name, &image).name));
        }
        Shop { dev: Dev::start_with(&[]), images, _registry: registry }
    }

    fn write(&self, name: &str, content: &str) {
        let path = self.dev.env.dir().join("shop").join(name);
        fs::create_dir_all(path.parent().or_fail(name)).or_fail(name);
        fs::write(path, content).or_fail(name);
    }

    /// Writes the Compose file, in which `@` stands for the keys of a server.
    fn define(&self, text: &str) {
        let mut text = text.replace('@', SERVICE);
        for (name, image) in &self.images {
            text = text.replace(&format!("image: {name}"), &format!("image: '{image}'"));
        }
        self.write("compose.yaml", &text);
    }

    #[track_caller]
    fn run(&self, command: &[&str], rest: &str) -> CommandOutput {
        let master = format!("--master={}", self.dev.master);
        let words = command.iter().copied().chain([master.as_str()]).chain(rest.split_whitespace());
        self.dev.start_stack_command(&Vec::from_iter(words)).wait().expect(0)
    }

    /// Returns the command's output.
    #[track_caller]
    fn compose(&self, line: &str) -> String {
        let (verb, rest) = line.split_once(' ').unwrap_or((line, ""));
        self.run(&["compose", "-f", "shop/compose.yaml", verb], rest).stdout
    }
}

#[test]
#[ignore = "needs root"]
fn a_new_volume_has_the_files_of_a_later_image_before_its_first_user_runs() {
    let shop = Shop::start();
    let define = |image: &str| {
        shop.define(&format!(
            "services:
  init: {{image: plain, network_mode: host, command: touch /out/key /bare/key, volumes: ['conf:/out', 'bare:/bare']}}
  web:
    {{image: {image}, @, volumes: ['conf:/etc/app', 'bare:/app/modules:nocopy'],
     depends_on: {{init: {{condition: service_completed_successfully}}}}}}
volumes: {{conf: , bare: }}"
        ));
    };
    define("v1");
    shop.compose("up -d");
    assert_eq!(shop.compose("exec -T web ls /etc/app"), "key\nsettings\n");
    assert_eq!(shop.compose("exec -T web ls /app/modules"), "key\n");

    shop.compose("exec -T web rm /etc/app/settings");
    define("v2");
    shop.compose("up -d --force_recreate");
    assert_eq!(shop.compose("exec -T web ls /etc/app"), "key\n");
}

#[test]
#[ignore = "needs root"]
fn a_new_file_restarts_no_server_but_reruns_a_job_and_makes_a_release() {
    let shop = Shop::start();
    shop.define(
        "services:
  load: {image: plain, network_mode: host, command: [sh, -c, 'ls /dumps >/seen/last'], volumes: ['./dumps:/dumps', 'seen:/seen']}
  db:
    {image: plain, @, volumes: ['./dumps:/dumps', 'seen:/seen'], tmpfs: /run,
     depends_on: {load: {condition: service_completed_successfully}}}
volumes: {seen: }",
    );
    shop.write("dumps/a", "first");
    shop.compose("up --wait");
    shop.compose("exec -T db touch /run/started");
    let apply = || shop.run(&["apply", "-f", "shop/compose.yaml"], "").stdout;

    shop.write("dumps/b", "second");
    assert_contains(&apply(), &["gets 1 file (b), without a restart"]);
    assert_eq!(shop.compose("exec -T db cat /run/started /seen/last /dumps/b"), "a\nb\nsecond");
    assert_eq!(apply(), "shop: up to date\n");
    let warnings = || shop.run(&["compose", "-f", "shop/compose.yaml", "exec"], "-T db true").stderr;
    assert_eq!(warnings(), "");

    shop.write("dumps/large", &"x".repeat(1 << 20));
    apply();
    assert_eq!(shop.compose("exec -T db stat -c %s /run/started /dumps/large"), "0\n1048576\n");
    assert_eq!(warnings(), "");

    shop.run(&["rollback", "-p", "shop"], "");
    assert_eq!(shop.compose("exec -T db ls /dumps"), "a\nb\n");

    shop.compose("exec -T db touch /run/started");
    shop.write("dumps/a", "edited");
    shop.write("dumps/c", "third");
    fs::remove_file(shop.dev.env.dir().join("shop/dumps/large")).or_fail("large");
    assert_contains(&warnings(), &["/dumps/a, /dumps/c"]);
    apply();
    assert_eq!(shop.compose("exec -T db ls /run"), "");
}

#[test]
#[ignore = "needs root"]
fn inner_and_anonymous_volumes_have_the_files_of_the_image() {
    let shop = Shop::start();
    shop.write("src/main", "code");
    let define = |image: &str| {
        shop.define(&format!("services: {{web: {{image: {image}, @, volumes: ['./src:/app', /etc/app]}}}}"));
    };
    let versions = "web cat /app/modules/tool /etc/app/settings";
    define("v1");
    shop.compose("up -d");
    assert_eq!(shop.compose(&format!("exec -T {versions}")), "v1v1");

    define("v2");
    shop.compose("up -d");
    assert_eq!(shop.compose(&format!("exec -T {versions}")), "v2v1");
    assert_eq!(shop.compose(&format!("run -T {versions}")), "v2v2");

    shop.compose("up -d -V");
    assert_eq!(shop.compose(&format!("exec -T {versions}")), "v2v2");
    assert_contains(&shop.run(&["volume", "list"], "").stdout, &["trashed"]);
}

#[test]
#[ignore = "needs root"]
fn services_share_a_tmpfs_volume_until_the_last_one_stops() {
    let shop = Shop::start();
    shop.define(
        "services:
  a: {image: plain, @, volumes: ['run:/run/shop']}
  b: {image: plain, @, volumes: ['run:/run/shop']}
volumes: {run: {driver_opts: {type: tmpfs, device: tmpfs, o: 'size=1m,uid=33'}}}",
    );
    shop.compose("up -d");
    assert_contains(
        &shop.compose("exec -T a grep /run/shop /proc/mounts"),
        &["tmpfs", "size=1024k", "uid=33"],
    );
    shop.compose("exec -T a touch /run/shop/socket");
    shop.compose("restart a");
    assert_eq!(shop.compose("run -T b ls /run/shop"), "socket\n");

    shop.compose("down");
    shop.compose("up -d");
    assert_eq!(shop.compose("exec -T b ls /run/shop"), "");
    shop.compose("down");
}
