//! Schedulers and executors on libmesos: Mesos' older protocol.

mod access;
mod bad_drivers;
mod compared;
mod executors;
mod logs;
mod rate_limits;
mod raw;

use integration::{Cluster, eventually};

/// Waits until the master lists so many frameworks.
#[track_caller]
fn wait_for_frameworks(cluster: &Cluster, count: usize) {
    eventually(format!("{count} frameworks"), || {
        (cluster.state("/frameworks")["frameworks"].as_array()?.len() == count).then_some(())
    });
}
