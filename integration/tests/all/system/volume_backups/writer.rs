//! An app that verifies its volume at each start and then appends to a log in it. Tests read that from the agents' disks.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Instant;

use integration::eventually;
use integration::images::{Layer, busybox};
use serde_json::{Value, json};

use super::cluster::{Cluster, HOLD_FUNCTION, ScriptPause};

const SCRIPT: &str = r#"cd /data
trap 'hold stop; echo stop >>log; exit' TERM
md5sum -c sums || touch partial
echo "start $MESOS_TASK_ID" >>log
while :; do echo tick >>log; sleep 0.1; done
"#;

/// Imports `/log/data` on the first agent from `data.tar`, and starts the app with these settings of its service.
pub fn deploy(cluster: &Cluster, mut service: Value) {
    let image = cluster.site.user.path("image");
    let script = format!("holds=/data\n{HOLD_FUNCTION}\n{SCRIPT}");
    busybox().layer(Layer::new().file("writer", script)).write(&image);
    service["image"] = json!(format!("oci:{}", image.display()));
    service["command"] = json!(["sh", "/writer"]);
    service["volumes"] = json!(["data:/data"]);
    let stack = json!({"name": "log", "services": {"writer": service}, "volumes": {"data": {}}});
    cluster.write("compose.yaml", &stack.to_string());
    // Three chunks of a stream.
    cluster.run("mkdir data && cd data && head -c 9M /dev/urandom >large && md5sum large >sums");
    cluster
        .run("tar -C data -cf data.tar . && tepui volume import /log/data data.tar --to=a0 && tepui apply");
    wait_for_writes(cluster, 0);
}

pub fn data_on(cluster: &Cluster, agent: usize) -> PathBuf {
    cluster.volumes_of(agent).join("named/log%2Fdata/data")
}

/// Holds the last pass over the volume on an agent.
pub fn hold_copy(cluster: &Cluster, agent: usize) -> ScriptPause {
    ScriptPause::of_copy(&cluster.agent(agent).path(""), &data_on(cluster, agent).join("large"))
}

/// Waits until the app has been frozen or stopped for a while.
#[track_caller]
pub fn wait_for_silence(data: &Path) {
    let mut last = (read_log(data), Instant::now());
    eventually("the app stops writing", || {
        let log = read_log(data);
        if log != last.0 {
            last = (log, Instant::now());
        }
        (last.1.elapsed() > testkit::timeout_secs(1)).then_some(())
    });
}

/// The data of the copies in an agent's trash.
pub fn replaced_on(cluster: &Cluster, agent: usize) -> BTreeSet<PathBuf> {
    let entries = fs::read_dir(cluster.volumes_of(agent).join("trash")).into_iter().flatten().flatten();
    entries.map(|entry| entry.path().join("data")).filter(|data| data.is_dir()).collect()
}

pub fn read_log(data: &Path) -> String {
    fs::read_to_string(data.join("log")).unwrap_or_default()
}

/// Waits until the app writes on an agent, and returns its log. No instance so far may have seen a partial volume.
#[track_caller]
pub fn wait_for_writes(cluster: &Cluster, agent: usize) -> String {
    let data = data_on(cluster, agent);
    let before = read_log(&data).len();
    let log = eventually(format!("the app writes on a{agent}"), || {
        Some(read_log(&data)).filter(|log| log.len() > before)
    });
    for agent in 0..cluster.agents.len() {
        for copy in replaced_on(cluster, agent).into_iter().chain([data_on(cluster, agent)]) {
            assert!(!copy.join("partial").exists(), "a task has seen a part of {}", copy.display());
        }
    }
    log
}

/// Requires that the instance that wrote this log still continues it.
#[track_caller]
pub fn assert_undisturbed(cluster: &Cluster, agent: usize, before: &str) {
    let log = wait_for_writes(cluster, agent);
    assert!(log.starts_with(before), "the app's data was replaced");
    assert_eq!(log[before.len()..].replace("tick\n", ""), "", "the app was restarted");
}

/// Waits until no agent has data in transit.
#[track_caller]
pub fn wait_for_empty_staging(cluster: &Cluster) {
    for agent in 0..cluster.agents.len() {
        let staging = cluster.volumes_of(agent).join("destroyed");
        eventually(format!("a{agent} has no staged data"), || {
            (fs::read_dir(&staging).map_or(0, Iterator::count) == 0).then_some(())
        });
    }
}
