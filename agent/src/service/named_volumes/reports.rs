//! Keeps the list of volumes for the master up to date. Periodic scans notice a disk that is unmounted or comes back.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;

use background::{Loops, spawn_blocking};
use locking::lock;
use model::{ContainerId, Resource};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use wire::link::{HeldVolumes, PersistentMark};

use super::{CHANGES, NamedVolumes};
use crate::service::Handle;
use crate::service::disk::measure;
use crate::service::file_watcher::FileWatcher;
use crate::service::volume_mark::VolumeMark;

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

/// The latest list of each agent, by its work directory. `tepui dev` runs several agents in one process.
static REPORTED: LazyLock<watch::Sender<BTreeMap<PathBuf, Reported>>> = LazyLock::new(watch::Sender::default);
static MARK_CHANGES: LazyLock<watch::Sender<()>> = LazyLock::new(watch::Sender::default);

/// Has the marks of persistent volumes read again.
pub(crate) fn request_marks() {
    MARK_CHANGES.send_replace(());
}

/// The parts of a list that jobs and exiting containers wait for.
struct Reported {
    paths: BTreeSet<String>,
    /// The marks, each with its volume's path or persistence id.
    marks: BTreeSet<(String, u64)>,
}

impl Reported {
    fn of(report: &HeldVolumes) -> Reported {
        let named = report.volumes.iter().filter_map(|held| Some((held.path.clone(), held.mark?)));
        let persistent = report.persistent_marks.iter().map(|held| (held.id.clone(), held.mark));
        Reported {
            paths: report.volumes.iter().map(|held| held.path.clone()).collect(),
            marks: named.chain(persistent).collect(),
        }
    }
}

/// Requests a scan after each write to a watched file: a changed project file must count as data before the next `up`
/// or drain.
async fn scan_after_writes(watcher: Option<&FileWatcher>) {
    let Some(watcher) = watcher else { return };
    loop {
        watcher.next().await;
        NamedVolumes::request_scan();
        sleep(WRITE_SPACING).await;
    }
}

impl NamedVolumes {
    pub(crate) fn is_mark_reported(&self, volume: &str, mark: u64) -> bool {
        let all = REPORTED.borrow();
        all.get(self.paths.work_dir()).is_some_and(|list| list.marks.contains(&(volume.to_owned(), mark)))
    }

    fn set_reported(&self, reported: Reported) {
        REPORTED.send_modify(|all| {
            all.insert(self.paths.work_dir().to_owned(), reported);
        });
    }

    /// Waits, for at most [`INTERVAL`], until the provisional volumes that an exited container has changed are in the list
    /// for the master, so that its successor starts on this agent.
    pub(crate) async fn report_changes(self, container: ContainerId) {
        let work_dir = self.paths.work_dir().to_owned();
        let changed = spawn_blocking(move || self.changed_by(&container)).await.unwrap_or_default();
        if !changed.is_empty() {
            NamedVolumes::request_scan();
            let has_all = |list: &Reported| changed.iter().all(|path| list.paths.contains(&path.to_string()));
            let mut lists = REPORTED.subscribe();
            let _ = timeout(INTERVAL, lists.wait_for(|all| all.get(&work_dir).is_some_and(has_all))).await;
        }
    }

    /// Scans and measures until the task is dropped.
    pub(crate) fn watch(self, reader: Handle, loops: &mut Loops) -> VolumeReports {
        let (sender, reports) = watch::channel(None);
        loops.start_finite("volume reports", async move {
            let sizes = Sizes::default();
            let persistent_marks = Mutex::default();
            let watcher = FileWatcher::new().map(Arc::new);
            tokio::join!(
                self.keep_scanning(&sizes, &persistent_marks, &sender, watcher.as_ref()),
                self.keep_measuring(&sizes),
                self.keep_reading_marks(&reader, &persistent_marks),
                scan_after_writes(watcher.as_deref())
            );
        });
        reports
    }

    /// Scans after each change, and periodically, and publishes the list with the latest sizes whenever it differs.
    async fn keep_scanning(
        &self,
        sizes: &Sizes,
        persistent_marks: &Mutex<Vec<PersistentMark>>,
        sender: &watch::Sender<Option<HeldVolumes>>,
        watcher: Option<&Arc<FileWatcher>>,
    ) {
        let mut changes = CHANGES.subscribe();
        loop {
            let began = Instant::now();
            let store = self.clone();
            let watcher = watcher.cloned();
            let scan = move || {
                if let Some(watcher) = watcher {
                    store.watch_provisional(&watcher);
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
            report.persistent_marks.clone_from(&lock(persistent_marks));

            let reported = Reported::of(&report);
            sender.send_if_modified(|last| last.replace(report) != *last);
            self.set_reported(reported);

            // Pause as long as the scan took even if a change is pending, so that scans don't run back to back.
            let scan_time = began.elapsed().min(INTERVAL / 4);
            sleep(scan_time).await;
            let _ = timeout(INTERVAL.max(scan_time * PAUSE_FACTOR), changes.changed()).await;
        }
    }

    /// Reads the marks of persistent volumes, and requests a scan when they change. Their disks may hang, so the scan
    /// doesn't do that itself.
    async fn keep_reading_marks(&self, reader: &Handle, marks: &Mutex<Vec<PersistentMark>>) {
        let mut changes = MARK_CHANGES.subscribe();
        loop {
            let Some(total) = reader.view().await.map(|view| view.total.clone()) else { return };
            let store = self.clone();
            let read = move || {
                Vec::from_iter(total.volumes().filter_map(|volume| store.read_persistent_mark(volume)))
            };
            let Ok(found) = spawn_blocking(read).await else { return };

            if *lock(marks) != found {
                *lock(marks) = found;
                NamedVolumes::request_scan();
            }
            let _ = timeout(INTERVAL, changes.changed()).await;
        }
    }

    fn read_persistent_mark(&self, volume: &Resource) -> Option<PersistentMark> {
        let mark = VolumeMark::persistent(&self.paths, volume).ok()?.read_synced()?;
        Some(PersistentMark {
            role: volume.reserved_for().to_string(),
            id: volume.volume_id()?.to_owned(),
            mark,
        })
    }

    /// Measures all volumes periodically, and requests a scan whenever a size has changed.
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

    /// The size of each volume by path: 0 if it has no data yet, and no entry if it can't be measured.
    fn measure_all(&self) -> BTreeMap<String, u64> {
        let paths = self.all().unwrap_or_default();
        let sizes = paths.iter().filter_map(|path| {
            let data = self.directory(path).join("data").canonicalize();
            Some((path.to_string(), data.map_or(Some(0), |data| measure(&data).ok())?))
        });
        sizes.collect()
    }
}

#[cfg(test)]
mod tests {
    use wire::link::HeldVolume;

    use super::*;
    use crate::service::paths::Paths;

    #[test]
    fn agents_in_one_process_keep_their_reported_marks_apart() {
        let work = tempfile::tempdir().unwrap();
        let [first, second] = ["1", "2"].map(|name| NamedVolumes::new(&Paths::new(work.path().join(name))));
        let list_with = |mark| {
            let volume = HeldVolume { path: "/data".into(), mark: Some(mark), ..HeldVolume::default() };
            Reported::of(&HeldVolumes { volumes: vec![volume], ..HeldVolumes::default() })
        };

        first.set_reported(list_with(7));
        second.set_reported(list_with(5));

        assert!(first.is_mark_reported("/data", 7));
        assert!(!first.is_mark_reported("/data", 5));
        assert!(second.is_mark_reported("/data", 5));
    }
}
