//! When this server was off. A restore replaces only the servers that were off at its time.
//!
//! The file lists the earlier downtimes. A running server keeps renewing its modification time, at which the next downtime
//! begins. Times that it doesn't cover count as running, so a lost file fences no server.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use authority::files;
use serde::{Deserialize, Serialize};

use crate::ClusterError;

const FILE: &str = "downtimes.json";
const MAX_DOWNTIMES: usize = 1000;
/// A server that has crashed counts as off since at most this long before.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(2);

/// In seconds since 1970.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Downtime {
    last_seen: u64,
    started: u64,
}

#[derive(Debug)]
pub(super) struct Downtimes {
    path: PathBuf,
    list: Vec<Downtime>,
}

impl Downtimes {
    /// Reads the file in a work directory, and adds the downtime that ends with this start. Blocks.
    pub(super) fn record_start(work_dir: &Path, started: u64) -> Downtimes {
        let path = work_dir.join(FILE);
        let mut list: Vec<Downtime> = files::read_json(&path).ok().flatten().unwrap_or_default();
        let modified = path.metadata().and_then(|metadata| metadata.modified()).ok();
        if let Some(last_seen) = modified.and_then(|time| time.duration_since(UNIX_EPOCH).ok()) {
            list.push(Downtime { last_seen: last_seen.as_secs(), started });
        }
        list.drain(..list.len().saturating_sub(MAX_DOWNTIMES));

        // A server must start on a full disk too.
        if let Err(error) = files::replace_json(&path, &list) {
            tracing::warn!("failed to record this start: {}", model::error_chain(&error));
        }
        Downtimes { path, list }
    }

    /// Whether the server was off at the beginning of this second.
    pub(super) fn was_off_at(&self, time: u64) -> bool {
        self.list.iter().any(|downtime| downtime.last_seen < time && time <= downtime.started)
    }

    /// Records that the server still runs.
    pub(super) async fn renew(&self) {
        let path = self.path.clone();
        let renewal = background::spawn_blocking(move || File::open(path)?.set_modified(SystemTime::now()));
        if let Ok(Err(error)) = renewal.await {
            tracing::debug!(%error, "failed to record that this server runs");
        }
    }
}

pub(super) async fn keep_renewing(handle: super::Handle) -> ClusterError {
    loop {
        handle.0.downtimes.renew().await;
        tokio::time::sleep(RENEWAL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(work_dir: &Path, started: u64, stopped: u64) -> Downtimes {
        let downtimes = Downtimes::record_start(work_dir, started);
        File::open(&downtimes.path).unwrap().set_modified(UNIX_EPOCH + Duration::from_secs(stopped)).unwrap();
        downtimes
    }

    #[test]
    fn restarts_change_nothing_about_when_a_server_was_off() {
        let dir = tempfile::tempdir().unwrap();
        assert!(!run(dir.path(), 100, 200).was_off_at(50), "the time before the first record is unknown");
        run(dir.path(), 300, 400);
        let downtimes = run(dir.path(), 500, 600);

        for running in [50, 150, 200, 301, 400, 501, 700] {
            assert!(!downtimes.was_off_at(running), "{running}");
        }
        for off in [201, 300, 450] {
            assert!(downtimes.was_off_at(off), "{off}");
        }
    }
}
