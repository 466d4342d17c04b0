//! Remembers the paths of Compose projects that containers mount in place.
//!
//! Unlike volumes they are in no list of the agent, but their growth and refusals must outlast a container. Only walks
//! touch them, since they may be on a network file system that hangs.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use locking::lock;

/// Time after which an unused path is forgotten. It covers the pause of a nightly job.
const RETENTION: Duration = Duration::from_secs(48 * 60 * 60);

/// Each path with the time of its last use.
#[derive(Default)]
pub(crate) struct ProjectPaths(Mutex<BTreeMap<PathBuf, Instant>>);

impl ProjectPaths {
    /// Notes that a container mounts these paths, or is about to.
    pub(crate) fn note(&self, paths: &[PathBuf]) {
        let now = Instant::now();
        let mut known = lock(&self.0);
        known.retain(|_, used| now.duration_since(*used) < RETENTION);
        known.extend(paths.iter().map(|path| (path.clone(), now)));
    }

    pub(super) fn list(&self) -> Vec<PathBuf> {
        lock(&self.0).keys().cloned().collect()
    }
}
