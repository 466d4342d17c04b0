//! Each failure gives one message with its cause, and leaves the app running on its data.

use std::fs;

use integration::eventually;
use integration::eventually::assert_stays;
use serde_json::json;

use super::cluster::{Backend, Cluster};
use super::{drain, protection, teams, writer};
use crate::server::site::Size;
use crate::system::whole_system::kill_service;

const BACKUP: &str = "tepui volume backup /log/data";
const RESTORE: &str = "tepui volume restore /log/data --backup=latest --yes";
const IMPORT: &str = "tepui volume import /log/data --yes";
const CHECK_TIMEOUT_SECS: u64 = 3;
/// Longer than two health checks that time out, with their intervals.
const LONG_PAUSE_SECS: u64 = 2 * (CHECK_TIMEOUT_SECS + 1) + 1;

#[test]
#[ignore = "needs root, rclone"]
fn failures_leave_the_app_running_and_teams_see_only_their_backups() {
    let mut cluster = Cluster::start(Backend::Rest);
    let timeout = format!("{}s", testkit::timeout_secs(CHECK_TIMEOUT_SECS).as_secs());
    let check = json!({"test": "echo >>/data/checks", "interval": "1s", "timeout": timeout, "retries": 2});
    // With `update_config`, an unhealthy instance is killed.
    writer::deploy(&cluster, json!({"healthcheck": check, "deploy": {"update_config": {"parallelism": 1}}}));
    let log = writer::wait_for_writes(&cluster, 0);
    let failures: [fn(&mut Cluster); 7] = [
        pause_beyond_health_checks,
        exceed_max_pause,
        give_wrong_passphrase,
        stop_target,
        remove_restic,
        truncate_archive,
        fill_disk,
    ];
    for fail in failures {
        fail(&mut cluster);
        writer::assert_undisturbed(&cluster, 0, &log);
        writer::wait_for_empty_staging(&cluster);
    }
    cluster.run(BACKUP);
    assert_eq!(cluster.list("tepui volume backups /log/data", "backups").len(), 2);
    protection::check_all(&cluster);
    cluster.site.wait_until_healthy(Size { servers: 1, agents: 2 });
    cluster.run("tepui compose exec -T writer sh -c 'cd /data && md5sum -c sums'");
    teams::check_isolation(&cluster);
    drain::pull_before_stopping(&cluster);
    protection::stop_after_removal(&mut cluster);
}

fn pause_beyond_health_checks(cluster: &mut Cluster) {
    let data = writer::data_on(cluster, 0);
    let checks = || fs::read(data.join("checks")).map_or(0, |lines| lines.len());
    let hold = writer::hold_copy(cluster, 0);
    let backup = cluster.site.user.spawn(&format!("{BACKUP} --max_pause=10mins"));
    eventually("the copy begins", || hold.is_reached().then_some(()));
    writer::wait_for_silence(&data);
    let log = writer::read_log(&data);
    let before = checks();
    assert_stays(testkit::timeout_secs(LONG_PAUSE_SECS), "the app is frozen", || {
        writer::read_log(&data) == log && checks() == before
    });
    drop(hold);
    backup.wait().expect(0);
    eventually("the health checks go on", || (checks() > before + 1).then_some(()));
}

fn exceed_max_pause(cluster: &mut Cluster) {
    let _hold = writer::hold_copy(cluster, 0);
    cluster.assert_fails(&format!("{BACKUP} --max_pause=1secs"), "max_pause");
}

fn give_wrong_passphrase(cluster: &mut Cluster) {
    cluster.write("wrong", "the-wrong-passphrase\n");
    cluster.assert_fails(&cluster.set_target_command("wrong"), "passphrase is wrong");
    // As if the passphrase of the repository had been changed.
    cluster.target.run("mkdir keys && mv store/bucket/path-log/keys/* keys");
    for command in [BACKUP, RESTORE] {
        cluster.assert_fails(command, "passphrase is wrong");
    }
    cluster.target.run("mv keys/* store/bucket/path-log/keys");
}

fn stop_target(cluster: &mut Cluster) {
    kill_service(&cluster.target);
    for command in [BACKUP, RESTORE, &cluster.set_target_command("right")] {
        cluster.assert_fails(command, "unreachable");
    }
    cluster.site.wait_for("tepui status --json", |status| {
        status.stdout.contains("volume_backup_failed") && status.stdout.contains("is unreachable")
    });
    cluster.start_target();
}

fn remove_restic(cluster: &mut Cluster) {
    cluster.agent(0).run("mv bin/restic .");
    for command in [BACKUP, RESTORE] {
        cluster.assert_fails(command, "apt-get install restic");
    }
    cluster.run("tepui volume export /log/data | tar -xO ./large | cmp - data/large");
    cluster.agent(0).run("mv restic bin");
}

fn truncate_archive(cluster: &mut Cluster) {
    // Between two entries, and within one.
    for length in ["512", "5M"] {
        cluster.assert_fails(&format!("head -c {length} data.tar | {IMPORT}"), "truncated");
    }
}

/// Leaves room for the app, but not for a copy of its volume.
fn fill_disk(cluster: &mut Cluster) {
    let resize = |size: &str| cluster.agent(0).run(&format!("mount -o remount,size={size} /var/lib/tepui"));
    resize("$(($(df -k --output=used /var/lib/tepui | tail -n 1) + 4096))k");
    for command in [BACKUP, RESTORE, &format!("{IMPORT} data.tar"), "tepui volume export /log/data out.tar"] {
        cluster.assert_fails(command, "full");
    }
    resize("2g");
}
