//! Metrics that every server has: load and memory of its host, its disk, and its certificate.

use std::path::Path;

use super::Snapshot;
use crate::system::System;

/// Adds these metrics. `work_dir` is the directory of the server's files, if it has one.
pub fn add_process(snapshot: &mut Snapshot, work_dir: Option<&Path>) {
    System::read().add_to(snapshot);
    if let Some(disk) = work_dir.and_then(|path| rustix::fs::statvfs(path).ok()) {
        let bytes = |blocks: u64| usize::try_from(blocks.saturating_mul(disk.f_frsize)).unwrap_or(usize::MAX);
        snapshot.gauge_count("tepui/disk/free_bytes", bytes(disk.f_bavail));
        snapshot.gauge_count("tepui/disk/total_bytes", bytes(disk.f_blocks));
    }
    if let Some(end) = security::tls::certificate_end() {
        snapshot.gauge("tepui/tls/certificate_end_secs", end.as_secs_f64());
    }
}
