//! PostgreSQL under load and a writer through mmap come back from S3: as copies, after the loss of a host, in a
//! rehearsal, and after the loss of all hosts.

use std::fs;

use integration::{CommandOutput, OrFail, eventually, needs, postgres};
use serde_json::json;

use super::cluster::{Backend, Cluster};
use super::{rehearsal, second_writer, shop};
use crate::system::whole_system::kill_service;

const ROUNDS: usize = 2;
const SOAK_ROUNDS: usize = 20;
const PGDATA: &str = "/var/lib/postgresql/data";
const TABLE: &str = "create table a as select id, 0 as n from generate_series(1, 2000) id";
const LOAD: &str = "begin; update a set n = n + 1 where id <= 1000; checkpoint; \
     update a set n = n - 1 where id > 1000; commit; select pg_sleep(0.05);";
/// The number of transfers, or -1 if a row is missing, doubled or from another transaction.
const TRANSFERS: &str = "select case when count(*) = 2000 and count(distinct id) = 2000 and sum(n) = 0 \
     and count(distinct abs(n)) = 1 then max(n) else -1 end as transfers from a";
/// Counts in two distant pages. In a consistent copy the second is at most one behind.
const MMAP_WRITER: &str = "import itertools, mmap, os, time
with open('/mnt/starts', 'a') as starts: print(os.environ['MESOS_TASK_ID'], file=starts)
f = open('/mnt/map', 'a+b'); f.truncate(8 << 20); m = memoryview(mmap.mmap(f.fileno(), 0)).cast('Q')
for n in itertools.count(m[0] + 1): m[0] = n; m[-1] = n; time.sleep(0.001)";
const PSQL: &str = "tepui compose exec -T db psql -U postgres -At";

#[test]
#[ignore = "needs root, rclone"]
fn busy_databases_come_back_from_s3_after_the_loss_of_one_and_all_hosts() {
    needs!("python3");
    let mut cluster = Cluster::start(Backend::S3);
    deploy(&cluster);
    let started = query(&cluster, "select pg_postmaster_start_time()");
    let load = cluster.site.user.spawn(&format!(
        "tepui compose exec -T db sh -c \"yes '{LOAD}' | psql -U postgres -q -o /dev/null\""
    ));
    let mut transfers = 0;
    let mut counter = 0;
    for round in 0..testkit::rounds(ROUNDS, SOAK_ROUNDS) {
        transfers = check_database_copy(&cluster, &format!("db{round}"), transfers);
        counter = check_mmap_copy(&cluster, &format!("map{round}"), counter);
        // The first copies stay, as volumes that are lost without a backup.
        if round > 0 {
            cluster.run(&format!(
                "tepui volume delete /db{round} --yes && tepui volume delete /map{round} --yes"
            ));
        }
    }
    assert_eq!(query(&cluster, "select pg_postmaster_start_time()"), started);
    assert_eq!(load.stderr(), "");
    assert_eq!(
        cluster.list("tepui volume backups /bank/data", "backups").len(),
        1 + testkit::rounds(ROUNDS, SOAK_ROUNDS)
    );

    let starts = wait_for_mmap_starts(&cluster, 0, 1);
    cluster.run(&format!("tepui volume move {} a1", cluster.volume_in_use("map#", 0)["id"]));
    assert!(wait_for_mmap_starts(&cluster, 1, 2).starts_with(&starts));
    // Until its first own backup, it is protected by those under its former name.
    let moved = cluster.volume_in_use("map#", 1);
    assert!(!cluster.list(&format!("tepui volume backups {}", moved["id"]), "backups").is_empty());
    let statuses = cluster.list("tepui volume backups map", "volumes");
    assert!(statuses.iter().any(|status| status["volume"]["name"] == moved["volume"]), "{statuses:?}");
    seal_on_return(&mut cluster);
    assert!(wait_for_mmap_starts(&cluster, 1, 3).starts_with(&starts));

    cluster.agents[0] = None;
    cluster.run("tepui agents remove a0 --force --powered_off");
    restore_database(&cluster, "a1");
    assert_eq!(count_transfers(&cluster), transfers);

    prepare_for_saved_states(&mut cluster);
    let writer = shop::deploy(&cluster, &image(&cluster));
    let spare_host = rehearsal::check(&mut cluster, writer);
    let sets = shop::back_up_twice(&cluster);

    lose_all_hosts(&mut cluster);
    sets.leave_newest_partial(&cluster);
    let restored = recover_all(&mut cluster);
    sets.assert_complete_is_restored(&cluster, &restored);
    assert_eq!(count_transfers(&cluster), transfers + 1);
    assert!(wait_for_mmap_starts(&cluster, 2, 3).starts_with(&starts));

    cluster.run("tar -C plain/data -c . | tepui volume import /plain");
    assert_eq!(recover_database(&cluster, "plain"), transfers + 1);

    let second_server = second_writer::start(&cluster, spare_host);
    sets.assert_backups_continue(&cluster);
    sets.assert_set_returns_whole(&cluster);
    second_writer::wait_for_report(&cluster, &second_server);
}

fn image(cluster: &Cluster) -> String {
    format!("oci:{}", cluster.site.user.path("postgres").display())
}

/// Starts both apps on the first agent: PostgreSQL with a named volume, and the other with a persistent one.
fn deploy(cluster: &Cluster) {
    postgres::image().write(&cluster.site.user.path("postgres"));
    let check = json!({"test": "psql -U postgres -c ''", "interval": "1s", "retries": 600});
    let volumes = [format!("data:{PGDATA}")];
    let db = json!({"image": image(cluster), "volumes": volumes, "restart": "always", "healthcheck": check});
    let mut stack = json!({"name": "bank", "services": {"db": db}, "volumes": {"data": {}}});
    cluster.write("compose.yaml", &stack.to_string());
    cluster.write("writer.py", MMAP_WRITER);
    cluster.run("tepui agents deactivate a1 && tepui apply");
    query(cluster, TABLE);
    stack["volumes"]["data"]["x-tepui-backup"] = json!({"every": "1h", "keep": 2});
    cluster.write("compose.yaml", &stack.to_string());
    cluster.run("tepui apply");
    cluster.run(
        "tepui app create --id=map --mem=64 --volume=data:/mnt,20MiB --command=\"exec python3 $PWD/writer.py\"",
    );
    cluster.run("tepui agents reactivate a1");
    cluster.wait_for_backup("/bank/data");
}

#[track_caller]
fn query(cluster: &Cluster, sql: &str) -> String {
    cluster.run(&format!("{PSQL} -c '{sql}'"))
}

#[track_caller]
fn count_transfers(cluster: &Cluster) -> u64 {
    query(cluster, TRANSFERS).parse().or_fail("a consistent table")
}

/// Runs crash recovery on a copy, returns its number of transfers, and deletes it.
fn recover_database(cluster: &Cluster, volume: &str) -> u64 {
    let output = cluster.run(&format!(
        "tepui run --quiet --mem=256 --user=postgres --entrypoint=sh -v {volume}:{PGDATA} {} -ec \
         'rm $PGDATA/postmaster.pid; echo \"{TRANSFERS}\" | postgres --single -F -c shared_buffers=8MB -c jit=off postgres; \
         rm -r $PGDATA/*'",
        image(cluster)
    ));
    let number =
        output.split_once("transfers = \"").and_then(|(_, rest)| rest.split('"').next()?.parse().ok());
    number.or_fail(format!("a consistent table in {output}"))
}

fn check_database_copy(cluster: &Cluster, copy: &str, earlier: u64) -> u64 {
    let committed =
        eventually("the load goes on", || Some(count_transfers(cluster)).filter(|now| *now > earlier));
    cluster.run("tepui volume backup /bank/data");
    cluster.run(&format!("tepui volume restore /bank/data --as=/{copy}"));
    let restored = recover_database(cluster, copy);
    assert!(restored >= committed, "{restored} of {committed} transfers");
    restored
}

fn check_mmap_copy(cluster: &Cluster, copy: &str, earlier: u64) -> u64 {
    let id = &cluster.volume_in_use("map#", 0)["id"];
    cluster.run(&format!("tepui volume backup {id} && tepui volume restore {id} --as=/{copy}"));
    let file = cluster.volumes_of(0).join(format!("named/{copy}/data/map"));
    let map = fs::read(&file).or_fail(file.display());
    let first = u64::from_ne_bytes(*map.first_chunk().or_fail("a counter"));
    let second = u64::from_ne_bytes(*map.last_chunk().or_fail("a counter"));
    assert!(
        first > earlier && (second..=second + 1).contains(&first),
        "{first} and {second} after {earlier}"
    );
    first
}

/// Waits until a volume on this agent lists so many instances of the mmap writer, and returns that list.
#[track_caller]
fn wait_for_mmap_starts(cluster: &Cluster, agent: usize, count: usize) -> String {
    let script = format!(
        "for file in /var/lib/tepui/agent/volumes/roles/*/*/starts; do [ $(wc -l <\"$file\") = {count} ] && cat \"$file\"; done"
    );
    eventually(format!("start {count} of the mmap writer on a{agent}"), || {
        Some(cluster.agent(agent).try_run(&script).stdout).filter(|starts| !starts.is_empty())
    })
}

/// A restore seals all volumes that the app has left, also the one whose agent is away.
fn seal_on_return(cluster: &mut Cluster) {
    let seals = "/var/lib/tepui/agent/volumes/sealed/*/map*";
    let id = &cluster.volume_in_use("map#", 1)["id"];
    cluster.run(&format!("tepui volume backup {id}"));
    kill_service(cluster.agent(0));
    cluster.agent(0).run(&format!("rm {seals}"));
    cluster.run(&format!("tepui volume restore {id} --backup=latest --yes"));
    cluster.start_agent(0, "tepui agent");
    for agent in [0, 1] {
        eventually(format!("a{agent} seals its old volume"), || {
            (cluster.agent(agent).try_run(&format!("ls -d {seals}")).stdout.lines().count() == 1)
                .then_some(())
        });
    }
}

/// The database waits for its volume until that is restored.
fn restore_database(cluster: &Cluster, host: &str) {
    cluster.site.wait_for("tepui status --json", |status| status.stdout.contains("volume_missing"));
    assert_ne!(cluster.site.user.try_run("tepui compose exec -T db true").code, 0);
    cluster.run(&format!("tepui volume restore /bank/data --backup=latest --to={host} --yes"));
    cluster.run("tepui apply");
    cluster.site.wait_for(&format!("{PSQL} -c ''"), |output| output.code == 0);
}

/// Afterwards no backup of a volume is due, and each further one makes the server save the cluster's state.
fn prepare_for_saved_states(cluster: &mut Cluster) {
    if testkit::is_soak() {
        // After so many backups, this process would save the cluster's state only in 15 minutes.
        kill_service(&cluster.server);
        cluster.start_server();
        cluster.retry(&format!("{PSQL} -c ''"));
    }
    cluster.wait_for_backup("/bank/data");
}

/// Only the target and the passphrases remain. Plain restic restores the database to `plain` while no host is left.
fn lose_all_hosts(cluster: &mut Cluster) {
    // The persistent volume has no backup under its current name.
    query(cluster, "update a set n = n + sign(n)");
    let began = cluster.run("date +%s");
    cluster.run("tepui volume backup /bank/data");
    cluster.wait_for_state_after(&began);
    cluster.agents[1] = None;
    kill_service(&cluster.server);
    let url = cluster.target_url();
    cluster.run(&format!(
        "env $(cat s3.env) restic -r {url}/path-bank -p right restore latest --tag volume=/bank/data --target plain"
    ));
}

/// Runs the commands of the manual, and returns the output of the one that restores the volumes.
fn recover_all(cluster: &mut Cluster) -> CommandOutput {
    let server = cluster.site.host(1);
    server.run(&cluster.restore_command(&cluster.target_url(), "s3.env"));
    cluster.server = server;
    cluster.start_server();
    cluster.add_agent();
    cluster.retry("tepui status --json | jq -e '.agents.ready == 1'");
    cluster.run("tepui agents remove --all_down --force --powered_off");
    let restored = cluster.restore_missing("default");
    cluster.retry(&format!("{PSQL} -c ''"));
    assert!(cluster.run("tepui volume schedule").contains("/bank/data"));
    restored
}
