//! Keeps the list of volumes for the master up to date. Periodic scans notice a disk that is unmounted or comes back.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;

use background::spawn_blocking;
use locking::lock;
use model::ContainerId;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use wire::link::HeldVolumes;

use super::{CHANGES, NamedVolumes};
use crate::service::disk::measure;
use crate::service::file_watcher::FileWatcher;
use crate::service::port::Background;

/// Minimum time between two scans without a known change, and between two measurements.
const INTERVAL: Duration = Duration::from_secs(3);
/// Minimum time between two scans for a container that keeps rewriting an unchanged file.
const WRITE_SPACING: Duration = Duration::from_millis(100);
/// Periodic work pauses this many times as long as it has taken.
const PAUSE_FACTOR: u32 = 50;

/// The latest list; `None` before the first scan.
pub(crate) type VolumeReports = watch::Receiver<Option<HeldVolumes>>;
/// The disk usage in bytes, by path.
type Sizes = Mutex<BTreeMap<String, u64>>;

/// The paths in the latest list.
static REPORTED: LazyLock<watch::Sender<BTreeSet<String>>> = LazyLock::new(watch::Sender::default);

/// Requests a scan after each write to a watched file: a changed project file must count as data before the next `up`
/// or drain.
async fn scan_after_writes(files: Option<&FileWatcher>) {
    let Some(files) = files else { return };
    loop {
        files.next().await;
        NamedVolumes::request_scan();
        sleep(WRITE_SPACING).await;
    }
}

impl NamedVolumes {
    /// Waits until the files that a container has changed at its end are reported, so that its successor starts here.
    pub(crate) async fn report_changes(self, container: ContainerId) {
        let changed = spawn_blocking(move || self.changed_by(&container)).await.unwrap_or_default();
        if !changed.is_empty() {
            NamedVolumes::request_scan();
            let has_all =
                |paths: &BTreeSet<String>| changed.iter().all(|path| paths.contains(&path.to_string()));
            let _ = timeout(INTERVAL, REPORTED.subscribe().wait_for(has_all)).await;
        }
    }

    /// Scans and measures until the task is dropped.
    pub(crate) fn watch(self) -> (VolumeReports, Background) {
        let (sender, reports) = watch::channel(None);
        let task = Background::spawn(async move {
            let sizes = Sizes::default();
            let files = FileWatcher::new().map(Arc::new);
            tokio::join!(
                self.keep_scanning(&sizes, &sender, files.as_ref()),
                self.keep_measuring(&sizes),
                scan_after_writes(files.as_deref())
            );
        });
        (reports, task)
    }

    async fn keep_scanning(
        &self,
        sizes: &Sizes,
        sender: &watch::Sender<Option<HeldVolumes>>,
        files: Option<&Arc<FileWatcher>>,
    ) {
        let mut changes = CHANGES.subscribe();
        loop {
            let began = Instant::now();
            let store = self.clone();
            let files = files.cloned();
            let scan = move || {
                if let Some(files) = files {
                    store.watch_provisional(&files);
                }
                store.scan()
            };
            let Ok(scanned) = spawn_blocking(scan).await else { return };
            // Volumes that can't be listed can't be mounted either.
            let mut report = scanned.unwrap_or_else(|error| {
                tracing::warn!("reporting the named volumes as missing: {}", model::error_chain(&error));
                HeldVolumes::default()
            });
            for volume in &mut report.volumes {
                volume.bytes = lock(sizes).get(&volume.path).copied();
            }
            let paths = report.volumes.iter().map(|volume| volume.path.clone()).collect();
            sender.send_if_modified(|last| last.replace(report) != *last);
            REPORTED.send_replace(paths);
            let took = began.elapsed().min(INTERVAL / 4);
            sleep(took).await;
            let _ = timeout(INTERVAL.max(took * PAUSE_FACTOR), changes.changed()).await;
        }
    }

    async fn keep_measuring(&self, sizes: &Sizes) {
        loop {
            let began = Instant::now();
            let store = self.clone();
            let Ok(measured) = spawn_blocking(move || store.measure_all()).await else { return };
            if *lock(sizes) != measured {
                *lock(sizes) = measured;
                CHANGES.send_replace(());
            }
            sleep(INTERVAL.max(began.elapsed() * PAUSE_FACTOR)).await;
        }
    }

    fn measure_all(&self) -> BTreeMap<String, u64> {
        let paths = self.all().unwrap_or_default();
        let sizes = paths.iter().filter_map(|path| {
            let data = self.directory(path).join("data").canonicalize();
            Some((path.to_string(), data.map_or(Some(0), |data| measure(&data).ok())?))
        });
        sizes.collect()
    }
}
