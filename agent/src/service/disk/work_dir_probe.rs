//! Writes to the disks that every task needs. On one that hangs, a launch neither starts nor fails, so no scheduler
//! would avoid the agent.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use background::{Loops, spawn_blocking};
use rustix::fs::{major, minor};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::free_space::file_system;
use super::volume_probe::{disk_failure, write_probe};
use crate::config::Config;
use crate::logic::PendingWrite;

const INTERVAL: Duration = Duration::from_secs(10);
/// The interval at which an unfinished write is judged.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

type Refusal = Option<String>;

struct Disk {
    /// The flag that sets the directory.
    flag: &'static str,
    directory: PathBuf,
    device: u64,
}

/// Starts the probe. The receiver holds the reason to refuse new tasks while a disk fails or hangs.
pub(crate) fn probe_work_dir(config: &Config, loops: &mut Loops) -> watch::Receiver<Refusal> {
    let mut disks = Vec::new();
    for (flag, directory) in [("work_dir", config.work_dir.clone()), ("docker_store_dir", config.image_dir())]
    {
        // The check of the free space reports a disk that can't be read.
        if let Ok((device, _)) = file_system(&directory) {
            disks.push(Disk { flag, directory, device });
        }
    }
    disks.dedup_by_key(|disk| disk.device);

    let (refusal, receiver) = watch::channel(None);
    loops.start("write probe", async move {
        loop {
            sleep(INTERVAL).await;
            let mut failure = None;
            for disk in &disks {
                failure = failure.or(disk.probe(&refusal).await);
            }
            refusal.send_replace(failure);
        }
    });
    receiver
}

impl Disk {
    /// Makes one write, and returns its failure. Sets `refusal` meanwhile if it hangs.
    async fn probe(&self, refusal: &watch::Sender<Refusal>) -> Refusal {
        let name = format!("the disk with {} (--{})", self.directory.display(), self.flag);
        let directory = self.directory.clone();
        let mut write = spawn_blocking(move || disk_failure(&write_probe(&directory).err()?));

        let mut pending = PendingWrite::default();
        loop {
            if let Ok(ended) = timeout(CHECK_INTERVAL, &mut write).await {
                return ended.ok()?.map(|why| format!("{name} fails to write: {why}"));
            }

            // Checks are counted instead of the time, which also passes while the whole host is paused.
            pending.observe(CHECK_INTERVAL, completed_writes(self.device));
            if pending.is_hung() {
                refusal.send_replace(Some(format!("{name} hangs: a test write doesn't finish")));
            }
        }
    }
}

/// The number of writes that a block device has completed. btrfs, ZFS and network file systems have no such device, and
/// its statistics may be turned off.
fn completed_writes(device: u64) -> Option<u64> {
    let directory = Path::new("/sys/dev/block").join(format!("{}:{}", major(device), minor(device)));
    let statistics = fs::read_to_string(directory.join("stat")).ok()?;
    let count: u64 = statistics.split_whitespace().nth(4)?.parse().ok()?;

    let is_off = |path: &&str| fs::read_to_string(directory.join(path)).is_ok_and(|text| text.trim() == "0");
    // A partition has the queue of its parent.
    let is_counted = !["queue/iostats", "../queue/iostats"].iter().any(is_off);
    is_counted.then_some(count)
}
