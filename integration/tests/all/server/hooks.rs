//! `post_start`, `pre_stop` and `-t`, from a Compose file to the container.

use std::fs;

use integration::OrFail;
use integration::images::busybox;

use super::site::{Site, Size, start_first_server};
use crate::app_commands::assert_contains;

/// `db` needs two seconds to stop, which is more than its grace period.
const SHOP: &str = r#"x-common: &common {image: 'IMAGE', mem_limit: 32m, volumes: ['data:/data']}
services:
  db:
    <<: *common
    command: [sh, -c, 'trap "sleep 2; echo clean >>/data/log; exit" TERM; sleep 1000 & wait']
    stop_grace_period: 1s
    post_start:
      - command: [sh, -c, 'sleep 1; echo $$WORD >>/data/log; test ! -e /data/broken']
        environment: {WORD: post}
    pre_stop:
      - command: [sh, -c, 'echo pre >>/data/log; test ! -e /data/broken']
  web:
    <<: *common
    command: [sh, -c, 'echo web >>/data/log; exec sleep 1000']
    stop_signal: SIGKILL
    depends_on: [db]
volumes: {data: {}}
"#;

#[test]
#[ignore = "needs root"]
fn hooks_surround_each_run_and_their_failures_fail_the_command() {
    let site = Site::new();
    let mut server = site.host(1);
    let image = server.path("busybox");
    busybox().write(&image);
    let start = format!("tepui server --agent --local_image_dirs={}", image.display());
    let user = &site.user;
    user.run(&start_first_server(&mut server, &start).login);
    site.wait_until_healthy(Size { servers: 1, agents: 1 });
    let text = SHOP.replace("IMAGE", &format!("oci:{}", image.display()));
    fs::write(user.path("shop.yaml"), text).or_fail("shop.yaml");
    let compose = |arguments: &str| format!("tepui compose -f shop.yaml -p shop {arguments}");
    let wait_for_log = |words: &str| {
        site.wait_for(&compose("exec -T web cat /data/log | xargs"), |output| output.stdout.trim() == words);
    };

    user.run(&compose("up -d"));
    wait_for_log("post web");
    assert!(!user.run(&compose("exec -T db env")).contains("WORD"));

    user.run(&compose("restart -t 1000 db"));
    wait_for_log("post web pre clean post");

    user.run(&compose("exec -T web sh -c ': >/data/log; touch /data/broken'"));
    let stop = user.spawn(&compose("stop -t 0 db")).wait().expect(1);
    assert_contains(&stop.stderr, &["has stopped, but its pre_stop hook 1 exited with status 1"]);
    let start = user.spawn(&compose("start db")).wait().expect(1);
    assert_contains(&start.stderr, &["it runs, but its post_start hook 1 exited with status 1"]);
    site.wait_for("tepui status", |status| status.stdout.contains("runs, but its post_start hook 1 exited"));

    user.run(&compose("exec -T db rm /data/broken"));
    user.run(&compose("kill db"));
    wait_for_log("pre post");
}
