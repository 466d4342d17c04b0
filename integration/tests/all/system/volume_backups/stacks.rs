//! Restores of a whole stack: PostgreSQL, and a steady writer that stores a file and then its row.

use std::collections::BTreeSet;

use integration::{OrFail, eventually, postgres};
use serde_json::json;

use super::cluster::{Backend, Cluster, ScriptPause};
use crate::server::site::Size;
use crate::system::whole_system::{RECORD_PID, kill_service};

/// Each row names its file and the version of the code.
const WRITER: &str = "test $$VERSION != broken || exit 1; trap exit TERM; while sleep 0.1; do name=$$(cat /proc/sys/kernel/random/uuid); \
     touch /uploads/$$name && psql -h db -U postgres -qc \"insert into files values ('$$name', $$VERSION)\"; done";
const SCHEMA: &str = "create table if not exists files (name text, version int); ${MIGRATION:-}";
const RESTORE: &str = "tepui compose restore latest --yes --force_unlock";
const UNDO: &str = "tepui compose restore --undo --yes --force_unlock";

/// Deploys version 1 with its uploads on this agent, backs it up, and deploys a version 2 whose migration deletes all rows.
fn break_shop(cluster: Cluster, uploads_agent: &str) -> Cluster {
    postgres::image().write(&cluster.site.user.path("postgres"));
    let image = format!("oci:{}", cluster.site.user.path("postgres").display());
    let on = |agent: &str| json!({"placement": {"constraints": [format!("node.hostname == {agent}")]}});
    let services = json!({
        // Its volume sorts last.
        "db": {
            "image": image, "restart": "always", "volumes": ["zdata:/var/lib/postgresql/data"], "deploy": on("a0"),
            "healthcheck": {"test": "psql -U postgres -c ''", "interval": "1s", "retries": 600},
        },
        "migrate": {
            "image": image, "entrypoint": ["psql", "-h", "db", "-U", "postgres", "-c", SCHEMA],
            "depends_on": {"db": {"condition": "service_healthy"}},
        },
        "web": {
            "image": image, "entrypoint": ["sh", "-c", WRITER], "restart": "always",
            "volumes": ["uploads:/uploads", "./settings:/etc/settings:ro"],
            "environment": {"VERSION": "${VERSION:-1}"}, "deploy": on(uploads_agent),
            "depends_on": {"migrate": {"condition": "service_completed_successfully"}},
        },
    });
    let project = json!({"name": "shop", "services": services, "volumes": {"zdata": {}, "uploads": {}}});
    cluster.write("settings", "");
    cluster.write("compose.yaml", &project.to_string());
    cluster.run("tepui apply");
    wait_for_more_rows(&cluster);

    cluster.run("tepui volume schedule /shop --every=1h");
    cluster.retry("tepui compose restore --format=json | jq -e 'any(.Complete and .Release == 1)'");
    cluster.run("tepui volume backup /shop/uploads --json | jq -e '.backups | length == 2'");

    cluster.run("VERSION=2 MIGRATION='delete from files' tepui apply");
    cluster.run("tepui compose exec -T db psql -U postgres -c 'delete from files where version = 1'");
    wait_for_more_rows(&cluster);
    cluster
}

fn query(cluster: &Cluster, sql: &str) -> BTreeSet<String> {
    let output = cluster.site.user.run(&format!("tepui compose exec -T db psql -U postgres -Atc '{sql}'"));
    output.lines().map(str::to_owned).collect()
}

fn wait_for_more_rows(cluster: &Cluster) -> BTreeSet<String> {
    let rows = || query(cluster, "select name from files");
    let count = rows().len();
    eventually("the writer goes on", || Some(rows()).filter(|rows| rows.len() > count + 2))
}

/// Requires that this version runs on its own rows, and that each has its file. Returns the rows.
#[track_caller]
fn assert_runs(cluster: &Cluster, version: &str) -> BTreeSet<String> {
    assert_eq!(cluster.run("tepui compose exec -T web sh -c 'echo $VERSION'"), version);
    let rows = wait_for_more_rows(cluster);
    assert_eq!(query(cluster, "select distinct version from files"), [version.to_owned()].into());

    let files = cluster.run("tepui compose exec -T web ls /uploads");
    assert!(rows.is_subset(&files.lines().map(str::to_owned).collect()), "a row lacks its file");
    rows
}

fn assert_goes_back_and_forth(cluster: &Cluster) {
    let before = assert_runs(cluster, "2");
    cluster.run(RESTORE);
    let since = assert_runs(cluster, "1");
    assert!(cluster.run("tepui compose history").contains("restored to"));

    cluster.run(UNDO);
    assert!(assert_runs(cluster, "2").is_superset(&before));
    cluster.run(UNDO);
    assert!(assert_runs(cluster, "1").is_superset(&since));
}

/// Kills a command once it has printed this.
fn kill_after(cluster: &Cluster, line: &str, text: &str) {
    cluster.log(&format!("{line}, until '{text}'"));
    let command = cluster.site.user.spawn(&format!("{RECORD_PID} {line}"));
    eventually(text, || command.stderr().contains(text).then_some(()));
    kill_service(&cluster.site.user);
}

#[test]
#[ignore = "needs root"]
fn a_stack_on_one_host_returns_to_its_backup_and_back() {
    let cluster = break_shop(Cluster::start(Backend::Rest), "a0");
    let preview = cluster.run("tepui compose restore latest --dry_run");
    assert!(preview.contains("release 1") && !preview.contains("apart"), "{preview}");

    assert_goes_back_and_forth(&cluster);
}

#[test]
#[ignore = "needs root"]
fn an_undo_returns_to_a_failed_deploy_and_leaves_the_stack_open() {
    let cluster = break_shop(Cluster::start(Backend::Rest), "a0");
    let before = assert_runs(&cluster, "2");
    cluster.run("! VERSION=broken tepui apply");
    assert!(cluster.run(RESTORE).contains("recorded as release 3"));
    let since = assert_runs(&cluster, "1");

    assert!(cluster.run(&format!("! {UNDO} 2>&1")).contains("didn't work before either"));
    assert_eq!(
        cluster.run("tepui app show /shop/web --json | jq -r '.. | .VERSION? // empty' | sort -u"),
        "broken"
    );
    cluster.run("VERSION=2 tepui apply");
    assert!(assert_runs(&cluster, "2").is_superset(&before));

    cluster.run(UNDO);
    assert!(assert_runs(&cluster, "1").is_superset(&since));
}

#[test]
#[ignore = "needs root"]
fn a_stack_that_is_down_returns_without_its_files() {
    let cluster = break_shop(Cluster::start(Backend::Rest), "a1");
    let before = assert_runs(&cluster, "2");
    cluster.run("tepui compose down");

    cluster.run(RESTORE);
    assert_runs(&cluster, "1");
    cluster.site.wait_until_healthy(Size { servers: 1, agents: 2 });

    cluster.run(UNDO);
    assert!(assert_runs(&cluster, "2").is_superset(&before));
    cluster.run("VERSION=2 tepui apply");
}

#[test]
#[ignore = "needs root"]
fn the_last_complete_moment_outlasts_the_retention_while_a_host_is_down() {
    let mut cluster = break_shop(Cluster::start(Backend::Rest), "a1");
    let moments =
        "tepui compose restore --format=json | jq 'map(select(.Complete and .Release == 2)) | length'";
    cluster.run("tepui volume schedule /shop --every=10s --keep=1");
    // The master may not know yet that the newest one has ended.
    cluster.retry(&format!("test $({moments}) -ge 2"));

    cluster.agents[1] = None;
    cluster.run("tepui agents remove a1 --force --powered_off");
    let backups = "tepui volume backups /shop/zdata --json | jq -r '.backups[].id'";
    for _ in 0..2 {
        let known = cluster.run(backups);
        cluster.retry(&format!("{backups} | grep -vxF '{known}'"));
    }

    assert_eq!(cluster.run(moments), "1");
}

#[test]
#[ignore = "needs root"]
fn a_stack_on_two_hosts_does_so_through_interruptions() {
    let mut cluster = break_shop(Cluster::start(Backend::Rest), "a1");
    assert!(cluster.run("tepui compose restore latest --dry_run").contains("apart"));

    // An agent restarts during the download, and the services go on.
    let hold = ScriptPause::at(&cluster.agent(1).path(""), "download");
    let command = cluster.site.user.spawn(RESTORE);
    eventually("the download has begun", || hold.is_reached().then_some(()));
    let before = assert_runs(&cluster, "2");
    kill_service(cluster.agent(1));
    drop(hold);
    cluster.start_agent(1, "tepui agent");
    command.wait().expect(0);
    let since = assert_runs(&cluster, "1");

    // The command dies while the services stop, and the server restarts.
    kill_after(&cluster, UNDO, "/shop/web: stopped");
    kill_service(&cluster.server);
    cluster.start_server();
    cluster.retry("tepui status --json | jq -r '.problems[] | select(.severity == \"critical\").kind' | grep restore_unfinished");
    cluster.assert_fails("tepui compose start", "is unfinished");
    kill_after(&cluster, UNDO, "starting release 2");
    cluster.run(UNDO);
    assert!(assert_runs(&cluster, "2").is_superset(&before));

    cluster.run(UNDO);
    assert!(assert_runs(&cluster, "1").is_superset(&since));
    cluster.site.wait_until_healthy(Size { servers: 1, agents: 2 });

    // A host that stays dead doesn't lock the stack.
    kill_after(&cluster, RESTORE, "/shop/web: stopped");
    cluster.agents[1] = None;
    cluster.run("tepui agents remove a1 --force --powered_off");
    assert!(
        cluster.run("tepui compose restore --abandon --force_unlock").contains("/shop/uploads has not got")
    );
    cluster.run("tepui compose start db");
}

#[test]
#[ignore = "needs root"]
fn a_stack_does_so_through_a_power_cut_at_each_step() {
    let mut cluster = break_shop(Cluster::start_with(Backend::Rest, true), "a1");
    let mut kept = [BTreeSet::new(), assert_runs(&cluster, "2")];
    // The services stop, the volumes are switched, and the services start. `None` is the server.
    let cuts = [
        ("/shop/web: stopped", Some(1)),
        ("/shop/db: stopped", Some(0)),
        ("/shop/db: stopped", None),
        ("starting release", Some(0)),
    ];

    for (round, (text, agent)) in cuts.into_iter().enumerate() {
        let line = if round == 0 { RESTORE } else { UNDO };
        cluster.log(&format!("{line}, with a power cut of {agent:?} at '{text}'"));
        let command = cluster.site.user.spawn(line);
        eventually(text, || command.stderr().contains(text).then_some(()));
        if let Some(agent) = agent {
            cluster.agents[agent].as_mut().or_fail("the host").reboot();
            cluster.start_agent(agent, "tepui agent");
        } else {
            cluster.server.reboot();
            cluster.start_server();
        }
        if command.wait().code != 0 {
            cluster.retry(line);
        }

        let rows = assert_runs(&cluster, ["1", "2"][round % 2]);
        assert!(rows.is_superset(&kept[round % 2]), "rows are lost");
        kept[round % 2] = rows;
    }
}
