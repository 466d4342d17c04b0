//! The images and file copies of old versions make room for new deploys.

use std::fs;

use integration::images::busybox;
use integration::{FreshHost, OrFail};

use super::site::Site;
use crate::app_commands::assert_contains;

/// `assets` travels as an image, and the files as copies in the secret store.
const PROJECT: &str = "services:
  web:
    image: tepui.internal/base:1
    command: sleep 999
    mem_limit: 32m
    deploy: {replicas: 0}
    volumes: ['./assets:/assets:ro', './a:/a:ro', './b:/b:ro']
";
/// The team's 4 MB hold the files of 8 deploys, and its quota the images of 4.
const DEPLOYS: usize = 10;

/// The team `lab` must exist.
pub(super) fn check_eviction(site: &Site, server: &FreshHost) {
    let user = &site.user;
    busybox().write(&user.path("base"));
    user.run("tepui image push oci:base tepui.internal/base:1 && tepui image quota /lab 5MB");
    user.run("mkdir -p lab/assets");
    fs::write(user.path("lab/compose.yaml"), PROJECT).or_fail("the project");
    let token = user.run("tepui token create ci --name=lab-ci --role=edit --path=/lab --json | jq -r .token");
    let as_team = |line: &str| user.run(&format!("export TEPUI_TOKEN={token}; {line}"));
    let new_files = "for file in a b; do head -c 250000 /dev/urandom >lab/$file; done";
    let copies = || user.run("tepui secret list | grep -c /lab/stack-");
    // A copy of a failed apply goes with the next one, long before the limit.
    as_team("echo unused | tepui secret set /lab/stack-a-0123456789abcdef");
    for deploy in 1..=DEPLOYS {
        as_team(&format!("{new_files}; head -c 1M /dev/urandom >lab/assets/bundle; tepui apply -f lab"));
        assert_eq!(copies(), (2 * deploy.min(8)).to_string(), "deploy {deploy}");
    }
    let releases = site.api(server, "/mesos/stacks/releases?name=lab").send().text;
    assert_contains(&releases, &["\"number\":10", "\"sha256:", "\"/lab/stack-"]);

    let versions = || user.run("tepui app history /lab/web --json | jq -r '.versions[].version'");
    let before = versions();
    let newest_first: Vec<&str> = before.lines().collect();
    let refusal = |version: &str| {
        let body = format!(r#"{{"version": "{version}"}}"#);
        let put = site.api(server, "/marathon/v2/apps/lab/web?force=true").with("--request", "PUT");
        put.with("--json", &body).send().text
    };
    assert_contains(&refusal(newest_first[4]), &["image tepui.internal/lab/", "was pruned or deleted"]);
    let rollback = format!("tepui app rollback /lab/web --to_version={}", newest_first[DEPLOYS - 1]);
    assert_contains(&user.try_run(&rollback).expect(1).stderr, &["was pruned or deleted"]);
    assert_eq!(versions(), before);

    // The team's own secrets displace all history, but not the last two releases.
    let fill = "for n in $(seq 20); do tepui secret set /lab/key$n --from_file=lab/a || exit; done";
    let refused = user.try_run(&format!("export TEPUI_TOKEN={token}; {fill}")).expect(1);
    assert_contains(&refused.stderr, &["may have at most 500 secrets"]);
    assert_eq!(copies(), "4");
    assert_contains(&refusal(newest_first[2]), &["file or secret /lab/stack-", "was pruned or deleted"]);
    as_team("tepui app rollback /lab/web");

    user.run("tepui image quota /lab 2500KB");
    site.wait_for("tepui status --json", |output| output.stdout.contains("image_quota_low"));
}
