//! When restarts and rollbacks of a Compose service may skip the trial, against a cluster of `tepui dev`.

use std::collections::BTreeSet;
use std::fs::{self, File};

use integration::client::get;
use integration::cluster::binary;
use integration::images::busybox;
use integration::process::pdeathsig_command;
use integration::{OrFail, Registry, TestCommand, eventually, needs};
use serde_json::Value;

use crate::app_commands::Dev;

struct Shop(Dev);

impl Shop {
    fn new(keys: &str, image: &str) -> Shop {
        let shop = Shop(Dev::start());
        let service =
            format!("image: '{image}', network_mode: host, restart: always, scale: 3, init: true, {keys}");
        let project =
            format!("name: shop\nservices: {{web: {{{service}}}}}\nsecrets: {{key: {{external: true}}}}");
        shop.write(
            "shop/compose.yaml",
            &project.replace("DIR", &shop.0.env.dir().join("data").to_string_lossy()),
        );
        shop
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.0.env.dir().join(name);
        fs::create_dir_all(path.parent().or_fail(name)).or_fail(name);
        fs::write(path, text).or_fail(name);
    }

    fn start(&self, words: &str, input: &str) -> TestCommand {
        let Dev { master, marathon, chronos, env, .. } = &self.0;
        self.write("input", input);
        let mut command = pdeathsig_command(binary());
        command.args(words.split(' ')).current_dir(env.dir().join("shop"));
        command.envs([("TEPUI_MASTER", master), ("TEPUI_MARATHON", marathon), ("TEPUI_CHRONOS", chronos)]);
        TestCommand::start_reading(
            &mut command,
            env.dir(),
            File::open(env.dir().join("input")).or_fail("input"),
        )
    }

    fn deploy(&self, version: &str) {
        self.write("shop/.env", &format!("VERSION={version}"));
        self.start("apply", "").wait().expect(0);
    }

    fn app(&self) -> Value {
        let marathon = self.0.marathon.parse().or_fail("Marathon's address");
        get(marathon, "/v2/apps/shop/web?embed=progress&embed=tasks").expect(200).json()["app"].take()
    }

    fn instances(&self) -> BTreeSet<String> {
        let app = self.app();
        let running =
            app["tasks"].as_array().into_iter().flatten().filter(|task| task["state"] == "TASK_RUNNING");
        running.map(|task| task["id"].to_string()).collect()
    }

    /// Runs a command that replaces all instances, and asserts that none has more than the shortest trial before it.
    fn replace_without_trial(&self, words: &str) {
        let old = self.instances();
        let command = self.start(words, "");
        eventually("all instances are replaced", || {
            let app = self.app();
            assert!(app["progress"]["watchMillis"].as_u64().is_some_and(|millis| millis <= 500), "{app}");
            let instances = self.instances();
            (instances.len() == 3 && instances.is_disjoint(&old)).then_some(())
        });
        command.wait().expect(0);
    }
}

#[test]
#[ignore = "needs root"]
fn a_restart_has_a_trial_only_if_a_secret_has_changed() {
    needs!("docker-registry", "skopeo");
    let registry = Registry::start();
    let keys = "secrets: [key], command: [sh, -c, 'grep -q right /run/secrets/key && exec sleep 999; sleep 2; exit 1']";
    let shop = Shop::new(keys, &registry.push("web", &busybox()).name);
    shop.start("secret set /shop/key", "right").wait().expect(0);
    shop.deploy("1");

    shop.replace_without_trial("compose restart");
    eventually("the restart has ended", || shop.app()["deployments"].as_array()?.is_empty().then_some(()));

    let working = shop.instances();
    shop.start("secret set /shop/key", "mistyped").wait().expect(0);
    shop.start("app restart /shop/web", "").wait().expect(1);
    assert_eq!(shop.instances().intersection(&working).count(), 2);
}

#[test]
#[ignore = "needs root"]
fn a_rollback_has_a_trial_only_while_the_service_works() {
    needs!("docker-registry", "skopeo");
    let registry = Registry::start();
    let keys = "volumes: ['DIR:/data:ro'], healthcheck: {test: 'test ! -e /data/unhealthy-$VERSION', interval: 1s, retries: 1}, \
                command: [sh, -c, 'test -e /data/crashing-$VERSION || exec sleep 999; sleep 2; exit 1'], \
                labels: {TEPUI_UPDATE_ORDER: start-first}";
    let shop = Shop::new(keys, &registry.push("web", &busybox()).name);
    shop.write("data/schema", "");
    shop.deploy("1");
    shop.deploy("2");

    shop.write("data/unhealthy-2", "");
    eventually("all are unhealthy", || (shop.app()["tasksUnhealthy"] == 3).then_some(()));
    shop.replace_without_trial("rollback");

    shop.deploy("3");
    let working = shop.instances();
    shop.write("data/crashing-1", "");
    shop.start("rollback 1", "").wait().expect(1);
    assert!(shop.instances().is_superset(&working));
}

#[test]
#[ignore = "needs root"]
fn a_release_is_confirmed_while_its_predecessor_is_still_stopping() {
    needs!("docker-registry", "skopeo");
    let registry = Registry::start();
    let keys = "command: [sh, -c, 'trap \"\" TERM; sleep 999'], stop_grace_period: 5m, environment: [VERSION], \
                labels: {TEPUI_UPDATE_ORDER: start-first}";
    let shop = Shop::new(keys, &registry.push("web", &busybox()).name);
    shop.deploy("1");
    shop.write("shop/.env", "VERSION=2");
    shop.start("compose up -d", "").wait().expect(0);
    assert_ne!(shop.app()["deployments"], serde_json::json!([]));

    shop.write("shop/.env", "VERSION=3");
    let _deploy = shop.start("compose up -d", "");
    eventually("release 2 is good", || {
        let refusal = shop.start("rollback 9 --dry_run", "").wait().stderr;
        (refusal.contains("1, 2") && !refusal.contains("2 (unconfirmed)")).then_some(())
    });
}
