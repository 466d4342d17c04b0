//! Compose services without a restart policy, against a cluster of `tepui dev`.

use std::fs;

use integration::images::busybox;
use integration::{OrFail, Registry, eventually, needs};

use crate::app_commands::{Dev, assert_contains};

const PROJECT: &str = r"
name: billing
x-common: &common {image: IMAGE, network_mode: host, mem_limit: 32m}
services:
  script: {<<: *common, command: [sh, -c, 'echo begun; exit 1']}
  killed: {<<: *common, command: [sh, -c, 'echo begun; kill -KILL $$$$']}
  server: {<<: *common, command: [sh, -c, 'echo begun; exit 1'], expose: [80]}
  pair: {<<: *common, command: [sh, -c, 'echo begun; until rm /die; do sleep 0.2; done 2>&-; exit 1'], scale: 2}
";

#[test]
#[ignore = "needs root"]
fn only_a_script_that_exits_by_itself_stays_down() {
    needs!("docker-registry", "skopeo");
    let registry = Registry::start();
    let image = registry.push("billing", &busybox());
    let dev = Dev::start();
    let file = dev.env.dir().join("compose.yaml");
    let project = PROJECT.replace("IMAGE", &format!("'{}'", image.name));
    let master = format!("--master={}", dev.master);
    let compose =
        |verb: &str, argument: &str| dev.start_stack_command(&["compose", verb, &master, argument]).wait();
    let runs = |service: &str| compose("logs", service).stdout.matches("begun").count();

    fs::write(&file, &project).or_fail("compose.yaml");
    assert_contains(&compose("up", "-d").stderr, &["no restart policy for killed, pair, script:"]);
    eventually("the others have restarted twice", || {
        (runs("killed") > 2 && runs("server") > 2).then_some(())
    });
    assert_eq!(runs("script"), 1);

    dev.start_stack_command(&["compose", "exec", &master, "-T", "pair", "touch", "/die"]).wait().expect(0);
    let pair = |state: &str| {
        let rows = compose("ps", "-a").stdout;
        rows.lines().filter(|row| row.starts_with("pair-") && row.contains(state)).count()
    };
    eventually("a replica has exited", || (pair("Exited") == 1).then_some(()));
    compose("start", "pair").expect(0);
    eventually("it runs again", || (pair("Up") == 2).then_some(()));

    fs::write(&file, project.replace("32m", "32")).or_fail("compose.yaml");
    assert_contains(&compose("up", "-d").expect(1).stderr, &["below the minimum"]);
    assert_contains(&compose("down", "-v").expect(0).stdout, &["billing: deleted"]);
}
