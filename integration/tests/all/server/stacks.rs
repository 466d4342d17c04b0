//! A stack's record and releases, and what `tepui apply` checks before and after a change.

use std::fs;

use integration::OrFail;
use integration::images::busybox;

use super::site::{Site, Size, start_first_server};
use crate::app_commands::assert_contains;

const SHOP: &str = r"services:
  db: {image: 'IMAGE', command: sleep 999, volumes: [data:/data]}
  migrate:
    image: 'IMAGE'
    command: sh -c 'echo begin ${STEP:-2} >>/data/log; until [ -e /data/go ]; do sleep 0.1; done; echo end >>/data/log'
    volumes: [data:/data]
    depends_on: [db]
  web:
    image: 'IMAGE'
    command: ${COMMAND:-sleep 999}
    cap_add: ['${CAPABILITY:-KILL}']
    depends_on: {migrate: {condition: service_completed_successfully}}
    deploy:
      resources: {reservations: {cpus: '${CPUS:-0.1}'}}
      update_config: {failure_action: rollback}
volumes: {data: }
";
const OTHER: &str = "services: {db: {image: 'IMAGE', command: 'false', restart: on-failure}}";

/// The watch for failures is short, so that each release takes little time.
const NEWS: &str = r"x-common: &common
  image: 'IMAGE'
  mem_limit: 32m
  environment: {EDITION: '${EDITION:?}'}
  deploy: {update_config: {monitor: 1s}}
services:
  worker: {<<: *common, command: sleep 999, volumes: [data:/data]}
  migrate: {<<: *common, command: 'test ${MIGRATION:-${EDITION}} != bad', depends_on: [worker]}
  web: {<<: *common, command: sleep 999, depends_on: {migrate: {condition: service_completed_successfully}}}
  extra: {<<: *common, command: sleep 999, profiles: [extra]}
volumes: {data: }
";

const BLOG: &str = r"x-common: &common
  image: 'IMAGE'
  mem_limit: 32m
  environment: {EDITION: '${EDITION:?}'}
  stop_signal: SIGKILL
  deploy: {update_config: {monitor: 1s}}
services:
  db:
    <<: *common
    environment: {}
    command: sh -c 'until test -e /data/broken; do sleep 0.1; done; exit 3'
    volumes: [data:/data]
  web: {<<: *common, command: sleep 999, depends_on: [db]}
  worker: {<<: *common, command: sh -c 'test $$EDITION != bad && exec sleep 999'}
  report: {<<: *common, deploy: {}, command: 'true', x-tepui-schedule: {cron: '30 2 1 1 *'}}
volumes: {data: }
";

const MAIL: &str = r"x-common: &common {image: 'IMAGE', mem_limit: 32m, stop_signal: SIGKILL}
services:
  migrate: {<<: *common, command: '${MIGRATION:-true}'}
  sender: {<<: *common, command: sleep 999, depends_on: {migrate: {condition: service_completed_successfully}}}
";

/// A service gains a schedule and loses it again. Each time, the first deploy fails before it reaches the service.
fn check_changes_of_kind(site: &Site) {
    let user = &site.user;
    let kinds = || user.run("{ tepui app list; tepui job list; } | grep -o '[/a-z-]*sender'");
    user.run("tepui apply -f mail/compose.yaml");
    user.run("echo \"services: {sender: {x-tepui-schedule: '30 2 29 2 *'}}\" >mail/schedule.yaml");

    for (files, old, new) in [
        ("-f mail/compose.yaml -f mail/schedule.yaml", "/mail/sender", "mail-sender"),
        ("-f mail/compose.yaml", "mail-sender", "/mail/sender"),
    ] {
        user.try_run(&format!("MIGRATION=false tepui apply {files}")).expect(1);
        assert_eq!(kinds(), old);
        user.run(&format!("tepui apply {files}"));
        assert_eq!(kinds(), new);
    }
    user.run("tepui delete -p mail");
}

/// The database fails before a deploy that doesn't change it, and keeps failing.
fn check_deploys_beside_a_broken_service(site: &Site) {
    let user = &site.user;
    let fails = |line: &str, words: &[&str]| assert_contains(&user.try_run(line).expect(1).stderr, words);
    let editions = || {
        user.run(
            "for app in web worker; do tepui exec blog/$app sh -c 'echo $EDITION'; done
             tepui job show blog-report --json | jq -r '.. | objects | select(.name == \"EDITION\").value'",
        )
    };

    user.run("EDITION=1 tepui apply -f blog");
    user.try_run("tepui exec blog/db touch /data/broken");
    site.wait_for("tepui status", |output| output.stdout.contains("/blog/db"));
    fails(
        "EDITION=2 tepui apply -f blog --rollback",
        &["the edit stands", "/blog/web: keeps its old version"],
    );
    assert_eq!(editions(), "1\n2\n2");

    fails("EDITION=bad tepui apply -f blog --rollback", &["/blog/worker", "rolled back to release 2"]);
    assert_eq!(editions(), "1\n2\n2");
    fails("tepui rollback -p blog", &["rolled back to release 1; /blog/db did not work before"]);
    assert_eq!(editions(), "1\n1\n1");
    user.run("tepui delete -p blog --volumes --yes");
}

/// A failed migration leaves the worker on the new edition, and the web server on the old one.
fn check_rollbacks(site: &Site) {
    let user = &site.user;
    let fails = |line: &str, words: &[&str]| assert_contains(&user.try_run(line).expect(1).stderr, words);
    let editions = || user.run("for app in worker web; do tepui exec news/$app sh -c 'echo $EDITION'; done");
    let history =
        || user.run("tepui compose -p news history --format=json | jq -c 'map([.Success, .Release])'");

    user.run("EDITION=1 tepui apply -f news && EDITION=1 tepui apply -f news");
    fails("tepui rollback -p news", &["no release of news that differs"]);
    fails("EDITION=bad tepui apply -f news --profile=extra", &["`tepui rollback -p news`"]);
    assert_contains(
        &user.run("tepui rollback -p news --dry_run"),
        &["~ app /news/worker", "- app /news/extra"],
    );
    assert_eq!(editions(), "bad\n1");
    // Without the variable, the files can't be read.
    assert_contains(&user.run("cd news && tepui compose rollback"), &["news: rolled back to release 1"]);
    assert_eq!(editions(), "1\n1");
    assert!(!user.run("tepui app list").contains("/news/extra"));

    // The migration has not succeeded, so it runs and fails again.
    fails("EDITION=bad tepui apply -f news --rollback", &["news-migrate", "rolled back to release 1"]);
    assert_eq!(editions(), "1\n1");
    assert_eq!(history(), "[[true,1],[false,null],[true,1],[false,null],[true,1],[true,1]]");

    // This migration fails before any service has changed, so only a second rollback leaves the release.
    user.run("EDITION=2 tepui apply -f news");
    fails("EDITION=2 MIGRATION=bad tepui apply -f news", &["news: still runs release 2"]);
    assert_contains(&user.run("tepui rollback -p news"), &["news: still runs release 2", "further back"]);
    assert_eq!(editions(), "2\n2");
    user.run("tepui compose -p news stop web");
    assert_contains(&user.run("tepui rollback -p news"), &["/news/web: stays stopped", "to release 1"]);
    assert_eq!(user.run("tepui exec news/worker sh -c 'echo $EDITION'"), "1");
    assert_contains(&user.run("tepui compose -p news history"), &["2 (rolled back)"]);
    assert_contains(&user.run("tepui rollback -p news --dry_run"), &["release 2, which undoes"]);
    let misnamed = user.run("cd news && EDITION=1 COMPOSE_PROJECT_NAME=other tepui compose ps 2>&1");
    assert_contains(&misnamed, &["deployed as news, not as other"]);
    fails("tepui rollback -p news 9", &["has no release 9"]);
    fails("tepui rollback -p nwes", &["there is no stack nwes"]);

    // The volume keeps the record, and so the releases.
    user.run("tepui compose -p news down -t 0");
    fails("tepui rollback -p news", &["news is down"]);
    fails("EDITION=bad tepui apply -f news --rollback", &["rolled back to release 1"]);
    assert_eq!(editions(), "1\n1");
    user.run("tepui delete -p news --volumes --yes");
}

#[test]
#[ignore = "needs root"]
fn applies_take_turns_refuse_early_and_succeed_only_if_the_stack_works() {
    let site = Site::new();
    let mut server = site.host(1);
    let image = server.path("busybox");
    busybox().write(&image);
    let start = format!(
        "tepui server --agent --resources=cpus:2 --host_access=none --local_image_dirs={}",
        image.display()
    );
    let user = &site.user;
    user.run(&start_first_server(&mut server, &start).login);
    site.wait_until_healthy(Size { servers: 1, agents: 1 });
    user.run("mkdir -p shop other/shop news blog mail");
    for (path, text) in [
        ("shop/compose.yaml", SHOP),
        ("other/shop/compose.yaml", OTHER),
        ("news/compose.yaml", NEWS),
        ("blog/compose.yaml", BLOG),
        ("mail/compose.yaml", MAIL),
    ] {
        fs::write(user.path(path), text.replace("IMAGE", &format!("oci:{}", image.display()))).or_fail(path);
    }
    let fails = |line: &str, words: &str| assert_contains(&user.try_run(line).expect(1).stderr, &[words]);

    assert_contains(&user.run("tepui apply -f shop --dry-run"), &["+ app /shop/db"]);
    let first = user.spawn("STEP=1 tepui apply -f shop --default_memory_limit=64");
    site.wait_for("tepui exec shop/db cat /data/log", |output| output.stdout == "begin 1\n");
    fails("tepui apply -f shop --timeout=2secs", "is changing the stack shop");
    let second = user.spawn("tepui apply -f shop --force_unlock 2>second");
    assert_contains(&first.wait().expect(1).stderr, &["has taken over"]);
    site.wait_for("cat second", |output| output.stdout.contains("waiting for its earlier run"));
    user.run("tepui exec shop/db touch /data/go");
    second.wait().expect(0);
    assert_eq!(user.run("tepui exec shop/db cat /data/log"), "begin 1\nend\nbegin 2\nend");
    user.run("tepui diff -f shop --default_memory_limit=64");

    user.run("tepui exec shop/web touch /survivor && tepui team create lab --quota=mem:100MiB");
    fails("CPUS=3 tepui apply -f shop", "keeps running as it is");
    fails("CAPABILITY=NET_ADMIN tepui apply -f shop", "capabilities that this agent forbids: NET_ADMIN");
    let app = r#"{"id": "strict", "cmd": "true", "container": {"type": "MESOS", "linuxInfo": {"seccomp": {"profileName": "p"}}}}"#;
    fs::write(user.path("strict.json"), app).or_fail("strict.json");
    fails("tepui apply -f strict.json --dry_run", "seccomp=p, which this agent forbids");
    user.run("echo 'services: {web: {security_opt: [apparmor=web]}}' >shop/confined.yaml");
    let confined = "tepui apply -f shop/compose.yaml -f shop/confined.yaml";
    fails(confined, "--accept=ignored:apparmor");
    user.run(&format!("{confined} --dry_run --accept=ignored:apparmor"));
    fails("tepui apply -f other/shop -p lab", "the quota of lab");
    fails("tepui apply -f other/shop", "belongs to another project");
    fails("tepui delete -f other/shop", "belongs to another project");
    user.run("tepui exec shop/web ls /survivor");

    fails("COMMAND='cat /first /second' tepui apply -f shop", "can't open '/first'");
    // The record's readers may have no access to logs.
    let records = site.api(&server, "/mesos/stacks").send().text;
    assert!(records.contains("rolled back") && !records.contains("can't open"), "{records}");
    assert_contains(&user.run("tepui compose -p shop ps"), &["update rolled back"]);
    assert_contains(&user.run("tepui compose ls"), &["rolled back"]);
    user.run("tepui diff -f shop && cp -r shop copy");
    assert_contains(&user.run("tepui apply -f copy -p shop 2>&1"), &["last applied from another directory"]);
    assert_contains(&user.run("tepui compose ls"), &["succeeded"]);
    for _ in 0..2 {
        fails("tepui apply -f other/shop -p crash", "keep failing");
    }

    user.run("tepui delete -p shop");
    fails("tepui apply -f other/shop", "belongs to another project");
    assert_contains(&user.run("tepui delete -p shop --volumes --yes"), &["- volume /shop/data"]);
    assert_eq!(site.api(&server, "/mesos/stacks?name=shop").send().text, r#"{"stacks":[]}"#);

    check_rollbacks(&site);
    check_changes_of_kind(&site);
    check_deploys_beside_a_broken_service(&site);
    super::history::check_eviction(&site, &server);
}
