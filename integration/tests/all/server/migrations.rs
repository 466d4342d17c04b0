//! The order of a project whose migration converts the data of its application.

use std::fs;

use integration::OrFail;
use integration::images::busybox;

use super::site::{Site, Size, start_first_server};
use crate::app_commands::assert_contains;

/// A migration ends once `/data/gate` names its version, and fails if that is `bad`.
const SHOP: &str = r"x-common: &common
  image: 'IMAGE'
  mem_limit: 32m
  environment: {VERSION: '${VERSION:-1}'}
  volumes: [data:/data]
services:
  viewer: {<<: *common, environment: {}, command: sleep 999, stop_signal: SIGKILL}
  migrate:
    <<: *common
    command:
      - sh
      - -c
      - |
        echo begin $$VERSION >>/data/log
        until [ $$VERSION = 1 ] || grep -qsx $$VERSION /data/gate; do sleep 0.1; done
        echo end $$VERSION >>/data/log
        [ $$VERSION != bad ]
  app:
    <<: *common
    command:
      - sh
      - -c
      - |
        trap 'echo stop $$VERSION >>/data/log; exit' TERM
        echo start $$VERSION >>/data/log
        while :; do sleep 0.1; done
    depends_on: {migrate: {condition: service_completed_successfully}}
    deploy: {update_config: {monitor: 1s}}
volumes: {data: }
";

#[test]
#[ignore = "needs root"]
fn an_old_version_never_runs_beside_its_migration() {
    let site = Site::new();
    let mut server = site.host(1);
    let image = server.path("busybox");
    busybox().write(&image);
    let start = format!("tepui server --agent --resources=cpus:2 --local_image_dirs={}", image.display());
    let user = &site.user;
    user.run(&start_first_server(&mut server, &start).login);
    site.wait_until_healthy(Size { servers: 1, agents: 1 });
    user.run("mkdir shop");
    let file = SHOP.replace("IMAGE", &format!("oci:{}", image.display()));
    fs::write(user.path("shop/compose.yaml"), file).or_fail("compose.yaml");

    let open_gate =
        |version: &str| user.run(&format!("tepui exec shop/viewer sh -c 'echo {version} >/data/gate'"));
    let await_log = |lines: &str| {
        site.wait_for("tepui exec shop/viewer cat /data/log | xargs", |output| output.stdout.trim() == lines);
        user.run("tepui exec shop/viewer sh -c ': >/data/log'");
    };
    let interrupt = |version: &str| {
        let deploy = user.spawn(&format!("echo $$ >pid; VERSION={version} exec tepui apply -f shop"));
        await_log(&format!("stop 1 begin {version}"));
        user.run("tepui status");
        user.run("kill -INT $(cat pid)");
        assert_contains(&deploy.wait().expect(130).stderr, &["if you interrupt this, it stays down"]);
    };

    assert_eq!(user.run("cd shop; tepui compose create >&2 && tepui compose ps -q"), "");
    user.run("cd shop; tepui compose start && tepui diff");
    await_log("begin 1 end 1 start 1");

    open_gate("bad");
    user.try_run("VERSION=bad tepui apply -f shop").expect(1);
    await_log("stop 1 begin bad end bad start 1");

    interrupt("2");
    assert_contains(
        &user.try_run("tepui status").expect(1).stdout,
        &["a deploy has stopped it for shop-migrate"],
    );
    user.run("cd shop; tepui compose stop app");
    for start in ["compose start", "compose restart app", "app scale app 1"] {
        let refusal = user.try_run(&format!("cd shop; tepui {start}")).expect(1);
        assert_contains(&refusal.stderr, &["tepui rollback -p shop"]);
    }
    let rollback = user.spawn("tepui rollback -p shop 2>said");
    site.wait_for("cat said", |output| output.stdout.contains("waiting for its earlier run"));
    open_gate("2");
    rollback.wait().expect(0);
    await_log("end 2 start 1");

    interrupt("3");
    let resumed = user.spawn("VERSION=3 tepui apply -f shop 2>resumed");
    site.wait_for("cat resumed", |output| output.stdout.contains("migrate: runs on"));
    open_gate("3");
    resumed.wait().expect(0);
    await_log("end 3 start 3");
    user.run("tepui status");
}
