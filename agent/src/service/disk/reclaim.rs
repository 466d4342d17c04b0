//! Deletes history to make room, before the agent refuses a task or fails a pull.
//!
//! What is cheapest to lose goes first:
//!
//! 1. images that can be pulled again, and that no app or job last started with;
//! 2. sandboxes of finished tasks, with their logs, from the workload that holds most;
//! 3. only if something would be refused otherwise: the images of apps and jobs that don't run here and have no volume
//!    here. Some of those were deleted long ago.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use background::{Loops, spawn_blocking};
use images::ImageName;
use locking::lock;
use rustix::fs::StatVfsMountFlags;
use security::access::AccessRecord;
use tokio::sync::{mpsc, oneshot};

use super::free_space::{file_system, is_short_of_space};
use super::measure::{INODE_BYTES, MeasureError, measure_with_inodes};
use super::usage::Usage;
use crate::config::{Config, MinFreeDisk};
use crate::logic::{FinishedSandbox, RunId, Spared, deletion_order};
use crate::service::collector::Collector;
use crate::service::containerizer::{Eviction, Provisioner};
use crate::service::paths::Paths;

/// Time for which clients can read a workload's last output, unless something would be refused for its space.
const READ_TIME: Duration = Duration::from_secs(60);
/// Upper bound of [`Measurement::negligible_bytes`].
const MAX_NEGLIGIBLE_BYTES: u64 = 64 << 20;
/// What a sandbox counts for if it can't be measured. Nesting must not hide files.
const UNKNOWN_BYTES: u64 = 1 << 40;
/// Maximum number of sandboxes that are deleted between two measurements.
const MAX_BATCH: usize = 64;
/// Pause after a search for images that found too few, since each search reads the whole store.
const IMAGE_PAUSE: Duration = Duration::from_secs(10);
/// Time for which a check of the free space waits for deletions.
const RELIEF_TIMEOUT: Duration = Duration::from_secs(2);

/// The task that makes room for new tasks. It stops when this is dropped.
pub(crate) struct Relief {
    requests: mpsc::Sender<oneshot::Sender<()>>,
    _loops: Loops,
}

impl Relief {
    /// Asks the task to free space if a disk needs it. Long deletions continue in the background.
    pub(super) async fn make_room(&self) {
        let (done, finished) = oneshot::channel();
        if self.requests.try_send(done).is_ok() {
            let _ = tokio::time::timeout(RELIEF_TIMEOUT, finished).await;
        }
    }
}

/// The state of a disk.
#[derive(Clone, Copy)]
struct Measurement {
    device: u64,
    usage: Usage,
    is_below_minimum: bool,
    /// An amount that isn't worth anyone's logs: a hundredth of the bytes or of the inodes.
    negligible_bytes: u64,
}

/// A search for sandboxes that found none to delete. A disk may stay short for months, so it isn't repeated at each check.
#[derive(Clone, Copy)]
struct EmptySearch {
    at: Instant,
    /// The number of finished sandboxes.
    sandboxes: usize,
    read_time: Duration,
}

pub(crate) struct Reclaimer {
    collector: Collector,
    paths: Paths,
    image_dir: PathBuf,
    limit: MinFreeDisk,
    sandbox_headroom: f64,
    image_headroom: f64,
    /// When the last search for images failed, and whether the disk was below the minimum then.
    failed_search: Mutex<Option<(Instant, bool)>>,
    empty_search: Mutex<Option<EmptySearch>>,
    /// The sizes of finished sandboxes. Each is measured once, when space is first lacking.
    sandbox_sizes: Arc<Mutex<BTreeMap<Arc<RunId>, u64>>>,
}

impl Reclaimer {
    /// Starts the reclaimer. It makes room for the pulls of `images`, and for tasks on each [`Relief::make_room`].
    pub(in crate::service) fn start(
        config: &Config,
        collector: Collector,
        images: Arc<Provisioner>,
        grants: Arc<AccessRecord>,
    ) -> Relief {
        // Without --image_gc_config, images stay until the disk is close to the minimum.
        let image_headroom = config.images.collection.as_ref().map_or(0.0, |collection| collection.headroom);
        let reclaimer = Arc::new(Reclaimer {
            collector,
            paths: Paths::new(&config.work_dir),
            image_dir: config.image_dir(),
            limit: config.min_free_disk,
            sandbox_headroom: config.gc_disk_headroom,
            image_headroom: image_headroom.min(config.gc_disk_headroom),
            failed_search: Mutex::default(),
            empty_search: Mutex::default(),
            sandbox_sizes: Arc::default(),
        });
        images.set_reclaimer(reclaimer.clone());

        let (requests, mut requested) = mpsc::channel::<oneshot::Sender<()>>(1);
        let mut loops = Loops::default();
        loops.start_finite("space reclamation", async move {
            let Some(view) = reclaimer.collector.reader.view().await else { return };
            images.adopt_workloads(&view);
            let provisioner = images.clone();
            drop(background::spawn_blocking(move || provisioner.adopt_images(&view, &grants)));

            while let Some(done) = requested.recv().await {
                reclaimer.relieve(&images).await;
                let _ = done.send(());
            }
        });
        Relief { requests, _loops: loops }
    }

    /// Brings the disks of sandboxes and images back below their marks, as far as history allows.
    async fn relieve(&self, images: &Provisioner) {
        let Some(image_disk) = self.measure(&self.image_dir).await else { return };
        // After a search that found too few images, searches pause, unless the disk has crossed the minimum since.
        let is_paused = lock(&self.failed_search).is_some_and(|(failed_at, was_below_minimum)| {
            failed_at.elapsed() < IMAGE_PAUSE && was_below_minimum == image_disk.is_below_minimum
        });
        let unneeded = |disk: Measurement| disk.usage.shortfall(self.image_headroom);
        if !is_paused && !self.evict_images(images, Eviction::Unneeded, &unneeded).await {
            *lock(&self.failed_search) = Some((Instant::now(), image_disk.is_below_minimum));
        }
        self.delete_sandboxes(READ_TIME, &|disk| disk.usage.shortfall(self.sandbox_headroom).is_some()).await;
        // A shortfall of one byte evicts as little as possible in each round.
        if !is_paused && image_disk.is_below_minimum {
            self.evict_images(images, Eviction::LastResort, &|disk| disk.is_below_minimum.then_some(1)).await;
        }
        self.delete_sandboxes(Duration::ZERO, &|disk| disk.is_below_minimum).await;
    }

    /// Frees about `bytes_to_free` for a pull that has run out of space, whose download has `download_bytes`. Returns whether
    /// another attempt is worthwhile.
    pub(in crate::service) async fn make_room_for_pull(
        &self,
        images: &Provisioner,
        name: &ImageName,
        download_bytes: u64,
        bytes_to_free: u64,
    ) -> bool {
        if images.evict(Eviction::Unneeded, bytes_to_free, Some(name)).await {
            return true;
        }

        let Some(image_disk) = self.measure(&self.image_dir).await else { return false };
        let sandbox_bytes = self.measure_sandboxes_on(image_disk.device).await;
        let free = image_disk.usage.free();
        // Logs and needed images aren't given up for an image that can't fit anyway.
        if free.saturating_add(sandbox_bytes).saturating_add(images.evictable_bytes().await) < download_bytes
        {
            return false;
        }

        let are_sandboxes_large = sandbox_bytes > image_disk.usage.size() / 100;
        let is_lacking = |disk: Measurement| disk.usage.free() < free.saturating_add(bytes_to_free);
        if are_sandboxes_large && self.delete_sandboxes(READ_TIME, &is_lacking).await {
            return true;
        }

        images.evict(Eviction::LastResort, bytes_to_free, Some(name)).await
            || (are_sandboxes_large && self.delete_sandboxes(Duration::ZERO, &is_lacking).await)
    }

    /// Evicts images while `shortfall` returns a number of bytes. Returns false if there are too few.
    async fn evict_images(
        &self,
        images: &Provisioner,
        eviction: Eviction<'_>,
        shortfall: &(dyn Fn(Measurement) -> Option<u64> + Sync),
    ) -> bool {
        while let Some(bytes) = self.measure(&self.image_dir).await.and_then(shortfall) {
            if !images.evict(eviction, bytes, None).await {
                return false;
            }
        }
        true
    }

    /// Deletes sandboxes while space is lacking. Returns whether there were any.
    async fn delete_sandboxes(
        &self,
        read_time: Duration,
        is_lacking: &(dyn Fn(Measurement) -> bool + Sync),
    ) -> bool {
        let work_dir = self.paths.work_dir();
        let Some(disk) = self.measure(work_dir).await.filter(|disk| is_lacking(*disk)) else { return false };
        let sandboxes = self.collector.reader.view().await.map_or(0, |view| view.garbage);
        let is_paused = lock(&self.empty_search).is_some_and(|search| {
            search.sandboxes == sandboxes && search.read_time <= read_time && search.at.elapsed() < READ_TIME
        });
        if is_paused {
            return false;
        }

        let spared = Spared { bytes: disk.negligible_bytes, age: read_time };
        let order = deletion_order(self.measure_finished_sandboxes().await, spared);
        *lock(&self.empty_search) =
            order.is_empty().then(|| EmptySearch { at: Instant::now(), sandboxes, read_time });

        let mut deleted = 0;
        while deleted < order.len() && self.measure(work_dir).await.is_some_and(is_lacking) {
            // Batches grow with the number deleted so far, so that a small shortage costs few sandboxes.
            let end = order.len().min(deleted + (deleted / 4).clamp(1, MAX_BATCH));
            self.collector.delete(order[deleted..end].to_vec()).await;
            deleted = end;
        }
        deleted > 0
    }

    /// The sandboxes of finished tasks, with their sizes.
    async fn measure_finished_sandboxes(&self) -> Vec<(FinishedSandbox, u64)> {
        let sandboxes = self.collector.reader.finished_sandboxes().await.unwrap_or_default();
        let paths = self.paths.clone();
        let sizes = self.sandbox_sizes.clone();

        let measuring = spawn_blocking(move || {
            let measure = |run: &RunId| match measure_with_inodes(&paths.sandbox(run)) {
                Ok(bytes) => bytes,
                Err(MeasureError::Gone) => 0,
                Err(_) => UNKNOWN_BYTES,
            };
            let mut sizes = lock(&sizes);
            let known = std::mem::take(&mut *sizes);
            let mut measured = Vec::new();
            for sandbox in sandboxes {
                let bytes = known.get(&sandbox.run).copied().unwrap_or_else(|| measure(&sandbox.run));
                sizes.insert(sandbox.run.clone(), bytes);
                measured.push((sandbox, bytes));
            }
            measured
        });
        measuring.await.unwrap_or_default()
    }

    /// The size of all sandboxes, or 0 if they are not on this device.
    async fn measure_sandboxes_on(&self, device: u64) -> u64 {
        if self.measure(self.paths.work_dir()).await.is_none_or(|disk| disk.device != device) {
            return 0;
        }
        let directory = self.paths.sandboxes();
        // A tree that is too deep to measure may have any size.
        let measuring = spawn_blocking(move || measure_with_inodes(&directory).unwrap_or(u64::MAX));
        measuring.await.unwrap_or(0)
    }

    /// Measures the disk of a directory; `None` if it is unreadable or read-only, so that nothing can be deleted there.
    async fn measure(&self, directory: &Path) -> Option<Measurement> {
        let directory = directory.to_owned();
        let limit = self.limit;
        let measuring = spawn_blocking(move || {
            let (device, space) = file_system(&directory).ok()?;
            if space.f_flag.contains(StatVfsMountFlags::RDONLY) {
                return None;
            }
            let is_below_minimum = !limit.is_off() && is_short_of_space(limit, &directory);
            let usage = Usage::new(&space, Some(limit));
            // A file system without a limit of inodes reports 0.
            let inode_bytes =
                if space.f_files == 0 { u64::MAX } else { space.f_files.saturating_mul(INODE_BYTES) };
            let negligible_bytes = (usage.size().min(inode_bytes) / 100).min(MAX_NEGLIGIBLE_BYTES);
            Some(Measurement { device, usage, is_below_minimum, negligible_bytes })
        });
        measuring.await.ok()?
    }
}
