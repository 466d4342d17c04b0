//! Backups mean what they say, and status knows when they don't.

use std::fs;

use integration::{OrFail, eventually};

use super::cluster::{Cluster, ScriptPause};
use super::writer;
use crate::system::whole_system::kill_service;

const NOTES: &str = "/log/notes";

pub fn check_all(cluster: &Cluster) {
    cluster.run("mkdir notes && head -c 1M /dev/urandom >notes/large");
    cluster.run(&format!("tar -C notes -c . | tepui volume import {NOTES} --to=a1"));
    back_up_twice(cluster);
    keep_manual_backups(cluster);
    report_damage(cluster);
    save_from_read_only_disk(cluster);
    expire_after_move(cluster);
    writer::wait_for_empty_staging(cluster);
}

fn backups(cluster: &Cluster) -> Vec<serde_json::Value> {
    cluster.list(&format!("tepui volume backups {NOTES}"), "backups")
}

/// An unused volume is read in place. A second command doesn't join the upload, which has an earlier state.
fn back_up_twice(cluster: &Cluster) {
    let hold = ScriptPause::at(&cluster.agent(1).path(""), "upload");
    let first = cluster.site.user.spawn(&format!("tepui volume backup {NOTES}"));
    eventually("the upload begins", || hold.is_reached().then_some(()));
    assert_eq!(cluster.agent(1).run("find /var/lib/tepui/agent/volumes/destroyed -type f"), "");
    // Under a name that another host has too, that one would take the lock for stale.
    let restic =
        format!("restic -r store/bucket/path-log -p {} --no-lock", cluster.site.user.path("right").display());
    let holders = cluster.target.run(&format!(
        "{restic} cat lock $(ls -t store/bucket/path-log/locks | head -n 1) | jq -r .hostname"
    ));
    assert!(holders.starts_with("tepui-"), "{holders}");
    let second = cluster.site.user.spawn(&format!("tepui volume backup {NOTES}"));
    drop(hold);
    first.wait().expect(0);
    second.wait().expect(0);
    assert_eq!(backups(cluster).len(), 2);
}

fn keep_manual_backups(cluster: &Cluster) {
    let manual = backups(cluster);
    cluster.run(&format!("tepui volume schedule {NOTES} --every=1s --keep=1"));
    let first = eventually("a scheduled backup", || {
        backups(cluster).into_iter().find(|backup| backup["job"] == "scheduled")
    });
    eventually("it expires", || (!backups(cluster).contains(&first)).then_some(()));
    cluster.run(&format!("tepui volume schedule {NOTES} --remove"));
    cluster.run(&format!("tepui volume purge {NOTES} --backup={} --yes", manual[0]["id"]));
    let left = backups(cluster);
    assert!(!left.contains(&manual[0]) && left.contains(&manual[1]), "{left:?}");
}

/// The schedule's retention covers the backups of the copy that a move has replaced.
fn expire_after_move(cluster: &Cluster) {
    let (scheduled, manual): (Vec<_>, Vec<_>) =
        backups(cluster).into_iter().partition(|backup| backup["job"] == "scheduled");
    let old_copy = &scheduled.last().or_fail("a scheduled backup")["copy"];
    // The disk may still count as failed.
    cluster.retry("tepui status");
    cluster
        .run(&format!("tepui volume move {NOTES} a0 && tepui volume schedule {NOTES} --every=1s --keep=1"));
    let left = eventually("only the new copy has scheduled backups", || {
        let left = backups(cluster);
        left.iter().all(|backup| backup["job"] != "scheduled" || backup["copy"] != *old_copy).then_some(left)
    });
    cluster.run(&format!("tepui volume schedule {NOTES} --remove"));
    assert!(left.starts_with(&manual) && left.len() > manual.len(), "{left:?}");
}

/// Only reading all data clears the report.
fn report_damage(cluster: &Cluster) {
    let largest = cluster.target.run("ls -S store/bucket/path-log/data/*/* | head -n 1");
    let pack = cluster.target.path(&largest);
    let intact = fs::read(&pack).or_fail(&largest);
    let mut damaged = intact.clone();
    damaged[1000] ^= 1;
    fs::write(&pack, damaged).or_fail(&largest);
    let verify = "tepui volume backups --verify";
    cluster.assert_fails(verify, "damaged");
    fs::write(&pack, intact).or_fail(&largest);
    cluster.run(&format!("tepui volume backup {NOTES}"));
    assert!(
        cluster.site.user.try_run("tepui status --json").expect(1).stdout.contains("volume_backups_damaged")
    );
    cluster.run(&format!("{verify} && tepui status"));

    cluster.target.run(&format!("mv {largest} lost-pack"));
    cluster.assert_fails(verify, "damaged");
    assert_eq!(cluster.target.run("find store/bucket/path-log -path '*/locks/*'"), "");
    cluster.target.run(&format!("mv lost-pack {largest}"));
    cluster.retry(&format!("{verify} && tepui status"));
}

fn save_from_read_only_disk(cluster: &Cluster) {
    let volumes = "/var/lib/tepui/agent/volumes";
    cluster.agent(1).run(&format!("mount --bind {volumes} {volumes} && mount -o remount,bind,ro {volumes}"));
    cluster.run(&format!("tepui volume backup {NOTES} && tepui volume export {NOTES} notes.tar"));
    cluster.run("tar -xOf notes.tar --wildcards '*large' | cmp - notes/large");
    cluster.agent(1).run(&format!("umount -l {volumes}"));
}

/// An agent that was down at its removal gives its tasks their signal, and ends the alarm.
pub fn stop_after_removal(cluster: &mut Cluster) {
    cluster.run("tepui agents deactivate a0");
    cluster.run(
        "tepui app create --id=late --mem=32 --volume=data:/mnt,1MiB \
         --command='trap \"touch /mnt/stopped; exit\" TERM; touch /mnt/started; sleep 9999 & wait'",
    );
    let has = |cluster: &Cluster, file: &str| {
        cluster.agent(1).try_run(&format!("ls /var/lib/tepui/agent/volumes/roles/*/late*/{file}")).code == 0
    };
    eventually("the app runs", || has(cluster, "started").then_some(()));
    kill_service(cluster.agent(1));
    cluster.run("tepui agents remove a1 --force");
    let is_alarmed = |stdout: &str| stdout.contains("removed_host_may_write");
    assert!(is_alarmed(&cluster.site.user.try_run("tepui status --json").expect(1).stdout));
    cluster.start_agent(1, "tepui agent");
    cluster.site.wait_for("tepui status --json", |status| {
        status.stdout.contains("problems") && !is_alarmed(&status.stdout)
    });
    assert!(has(cluster, "stopped"));
}
