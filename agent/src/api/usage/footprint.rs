//! The disk space and processes of executors, for `tepui top` and the console.
//!
//! Only a request with `footprint=true` starts a walk, so monitors that poll Mesos' endpoints cause none. Walks run in the
//! background: a request waits briefly, and leaves out the sizes that are still unknown.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use background::{JoinHandle, spawn_blocking};
use locking::lock;
use model::ContainerId;
use serving::legacy_json::Object;
use tokio::sync::Semaphore;
use wire::query::Query;

use super::super::Api;
use super::measure::Measured;
use crate::logic::View;
use crate::service::measure_run;

/// How long a request waits for the walks that it has started. The console waits 700 ms for the response.
const WALK_TIMEOUT: Duration = Duration::from_millis(200);
const MAX_CONCURRENT_WALKS: usize = 4;
/// The pause between two walks of an executor is this multiple of the last one's duration, or [`MIN_PAUSE`].
const PAUSE_FACTOR: u32 = 20;
const MIN_PAUSE: Duration = Duration::from_secs(5);
/// How long a size is kept after that pause.
const RETENTION: Duration = Duration::from_secs(60);

#[derive(Default)]
struct Size {
    bytes: Option<u64>,
    /// When the next walk may start; none while one runs.
    due: Option<Instant>,
}

/// A cache of the executors' recently requested disk usage.
#[derive(Clone)]
pub(in crate::api) struct DiskSizes {
    sizes: Arc<Mutex<BTreeMap<ContainerId, Size>>>,
    permits: Arc<Semaphore>,
}

impl Default for DiskSizes {
    fn default() -> DiskSizes {
        DiskSizes { sizes: Arc::default(), permits: Arc::new(Semaphore::new(MAX_CONCURRENT_WALKS)) }
    }
}

impl DiskSizes {
    fn get(&self, container: &ContainerId) -> Option<u64> {
        lock(&self.sizes).get(container)?.bytes
    }

    fn forget_outdated(&self, now: Instant) {
        lock(&self.sizes).retain(|_, size| size.due.is_none_or(|due| now < due + RETENTION));
    }

    /// Starts a walk, unless one runs or the last one is recent.
    fn refresh(
        &self,
        now: Instant,
        container: &ContainerId,
        walk: impl FnOnce() -> u64 + Send + 'static,
    ) -> Option<JoinHandle<()>> {
        let mut sizes = lock(&self.sizes);
        if sizes.get(container).is_some_and(|size| size.due.is_none_or(|due| now < due)) {
            return None;
        }
        sizes.entry(container.clone()).or_default().due = None;

        let shared = self.clone();
        let container = container.clone();
        Some(background::spawn(async move {
            let _permit = shared.permits.acquire().await;
            let started_at = Instant::now();
            let bytes = spawn_blocking(walk).await.ok();

            let due = Instant::now() + MIN_PAUSE.max(started_at.elapsed() * PAUSE_FACTOR);
            lock(&shared.sizes).insert(container, Size { bytes, due: Some(due) });
        }))
    }
}

struct Footprint {
    disk_bytes: Option<u64>,
    /// With threads and zombies, as the container's limit counts them.
    processes: Option<u64>,
}

/// The footprints in one response, by the executors' containers.
#[derive(Default)]
pub(super) struct Footprints(BTreeMap<ContainerId, Footprint>);

impl Footprints {
    /// Empty unless the query asks for them.
    pub(super) async fn measure(api: &Api, query: &Query, view: &View, executors: &[Measured]) -> Footprints {
        if query.get("footprint") != Some("true") {
            return Footprints::default();
        }

        let deadline = tokio::time::Instant::now() + WALK_TIMEOUT;
        for walk in start_walks(api, view, executors) {
            let _ = tokio::time::timeout_at(deadline, walk).await;
        }

        let footprints = executors.iter().map(|measured| {
            let container = &measured.executor.run.container;
            let processes = measured.total().and_then(|total| total.threads);
            (container.clone(), Footprint { disk_bytes: api.disk_sizes.get(container), processes })
        });
        Footprints(footprints.collect())
    }

    pub(super) fn write(&self, o: &mut Object<'_>, container: &ContainerId) {
        if let Some(footprint) = self.0.get(container) {
            o.value("tepui_disk_bytes", footprint.disk_bytes);
            o.value("tepui_processes", footprint.processes);
        }
    }
}

fn start_walks(api: &Api, view: &View, executors: &[Measured]) -> Vec<JoinHandle<()>> {
    let now = Instant::now();
    api.disk_sizes.forget_outdated(now);

    let view = Arc::new(view.clone());
    let walks = executors.iter().filter_map(|measured| {
        let runtime = api.context.prepuller.as_ref()?.runtime();
        let run = measured.executor.run.clone();
        let view = view.clone();
        let paths = api.context.paths.clone();
        let walk = move || measure_run(&run, &view, &paths, &runtime);
        api.disk_sizes.refresh(now, &measured.executor.run.container, walk)
    });
    walks.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn slow_walk_is_not_repeated_and_delays_no_other() {
        let sizes = DiskSizes::default();
        let [slow, quick] = ["slow", "quick"].map(ContainerId::new);
        let now = Instant::now();
        let later = now + Duration::from_secs(1_000_000);
        let (finish, result) = std::sync::mpsc::channel();

        let slow_walk = sizes.refresh(now, &slow, move || result.recv().unwrap()).unwrap();
        sizes.refresh(now, &quick, || 1).unwrap().await.unwrap();
        assert_eq!([sizes.get(&slow), sizes.get(&quick)], [None, Some(1)]);
        assert!(sizes.refresh(now, &quick, || 2).is_none());
        sizes.refresh(later, &quick, || 3).unwrap().await.unwrap();
        assert_eq!(sizes.get(&quick), Some(3));

        sizes.forget_outdated(later);
        assert!(sizes.refresh(later, &slow, || 4).is_none());
        finish.send(5).unwrap();
        slow_walk.await.unwrap();
        assert_eq!([sizes.get(&slow), sizes.get(&quick)], [Some(5), None]);
    }
}
