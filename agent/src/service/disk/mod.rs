//! Measures the disk usage of tasks, and kills those that exceed their quota if that is enforced.
//!
//! Mesos' isolator `disk/du`: every 15 s, one task at a time. The root filesystem's writable layer counts as well as
//! the sandbox, as with `disk/xfs`: otherwise a task could evade its quota. All tasks of an executor share a quota.
//! Each persistent volume has its own quota.

mod free_space;
mod guard;
mod measure;
mod missing_volumes;
mod reclaim;
mod usage;
mod volume_probe;
mod work_dir_probe;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::pending;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use background::spawn_blocking;
use locking::lock;
use measure::MeasureError;
use model::size::format_bytes;
use model::{ContainerId, Resources};

use crate::config::DiskQuota;
use crate::logic::{Event, RunId, View, disk_quota, volume_quota};
use crate::service::AgentContext;
use crate::service::paths::Paths;
use crate::service::root_dirs::RootDir;
use crate::service::volume_dirs::VolumeDir;

pub(crate) use free_space::{is_short_of_space, pull_reserve, spare_bytes, watch_free_space};
pub(crate) use guard::{
    DISK_REMEDY, DiskGuard, bounded_team, has_data, measure_run, writable_persistent_volumes,
};
pub(crate) use measure::{measure, measure_with_inodes};
pub(crate) use missing_volumes::watch_persistent_volumes;
pub(crate) use reclaim::Reclaimer;
pub(crate) use volume_probe::probe_volumes;
pub(crate) use work_dir_probe::probe_work_dir;

/// The latest disk usage of each running container, in bytes.
#[derive(Clone, Debug, Default)]
pub(crate) struct DiskUsage(Arc<Mutex<BTreeMap<ContainerId, u64>>>);

impl DiskUsage {
    /// The latest measurement of a container.
    pub(crate) fn of(&self, container: &ContainerId) -> Option<u64> {
        lock(&self.0).get(container).copied()
    }
}

/// Measures all sandboxes in use periodically, one after the other.
pub(crate) struct DiskWatch {
    pub(crate) quota: DiskQuota,
    pub(crate) context: AgentContext,
}

impl DiskWatch {
    /// Runs until the agent stops.
    pub(crate) async fn run(self) -> Infallible {
        loop {
            tokio::time::sleep(self.quota.interval).await;
            let Some(view) = self.context.reader.view().await else { return pending().await };
            let sandboxes = used_sandboxes(&view, &self.context.paths);
            let is_used =
                |container: &ContainerId| sandboxes.iter().any(|used| used.run.container == *container);
            lock(&self.context.disk.0).retain(|container, _| is_used(container));
            for sandbox in sandboxes {
                self.measure_sandbox(&sandbox).await;
                self.measure_volumes(&sandbox).await;
            }
        }
    }

    /// Measures a sandbox with its containers' writable layers, records the result, and reports an exceeded quota.
    async fn measure_sandbox(&self, UsedSandbox { run, resources, directories, containers }: &UsedSandbox) {
        let mut directories = directories.clone();
        directories
            .extend(containers.iter().flat_map(|container| self.context.paths.writable_layers(container)));
        let Ok(measured) = spawn_blocking(move || measure_all(&directories)).await else { return };
        if let Ok(bytes) = measured {
            lock(&self.context.disk.0).insert(run.container.clone(), bytes);
        }
        if let Some(why) = disk_quota(resources).and_then(|quota| excess(measured, quota)) {
            self.report_excess(run, why).await;
        }
    }

    /// Reports each of a run's persistent volumes that exceeds its own quota.
    async fn measure_volumes(&self, UsedSandbox { run, resources, .. }: &UsedSandbox) {
        for volume in resources.volumes() {
            let Some(quota) = volume_quota(volume) else { continue };
            let Ok(directory) = VolumeDir::of(&self.context.paths, volume) else { continue };
            // A database may have more files than are counted. That is no reason to kill it at each start.
            let Ok(Ok(used)) = spawn_blocking(move || measure(&directory.path)).await else { continue };
            if let Some(why) = excess(Ok(used), quota) {
                let id = volume.volume_id().unwrap_or_default();
                self.report_excess(run, format!("{why} in the persistent volume '{id}'")).await;
            }
        }
    }

    /// Has the container killed if quotas are enforced, and otherwise only logs a warning.
    async fn report_excess(&self, run: &RunId, why: String) {
        if self.quota.enforced {
            let container = run.container.clone();
            self.context.reader.send(Event::DiskQuotaExceeded { container, why }).await;
        } else {
            tracing::warn!(task = %run.task, container = %run.container, "{why}");
        }
    }
}

/// The sandbox of a running executor, command task or standalone container.
struct UsedSandbox {
    run: Arc<RunId>,
    resources: Resources,
    /// The sandbox, those that earlier releases created outside it for nested API containers, and the kept root.
    directories: Vec<PathBuf>,
    /// The run's own container and all nested ones. Their writable layers count against the same quota.
    containers: Vec<ContainerId>,
}

fn used_sandboxes(view: &View, paths: &Paths) -> Vec<UsedSandbox> {
    let roots: BTreeMap<&ContainerId, &String> =
        view.kept_roots().filter_map(|(id, root)| Some((root.container.as_ref()?, id))).collect();

    let used = view.running_sandboxes().map(|(run, resources)| {
        let containers: Vec<ContainerId> =
            view.within(&run.container).into_iter().map(|container| container.id.clone()).collect();
        let names = containers.iter().filter_map(|container| view.sandbox_of(container));
        let sandboxes = names.map(|name| super::nested_sandboxes::locate(paths, &name));
        // A sandbox inside another one is measured with that one.
        let outermost = sandboxes.filter(|sandbox| sandbox.inner.as_os_str().is_empty());
        let root = roots.get(&run.container).map(|id| RootDir::new(paths, id).upper());
        let directories = outermost.map(|sandbox| sandbox.top).chain(root).collect();
        UsedSandbox { run: run.clone(), resources, directories, containers }
    });
    used.collect()
}

/// The total size of these directories. Those that are gone count as empty.
fn measure_all(directories: &[PathBuf]) -> Result<u64, MeasureError> {
    directories
        .iter()
        .map(|directory| measure(directory))
        .filter(|size| *size != Err(MeasureError::Gone))
        .sum()
}

/// The message for a task that exceeds its quota, or whose directory can't be measured because of its contents.
fn excess(measured: Result<u64, MeasureError>, quota: u64) -> Option<String> {
    let quota_text = format_bytes(quota);
    match measured {
        Ok(used) => {
            // Same message as in Mesos.
            (used > quota)
                .then(|| format!("Disk usage ({}) exceeds quota ({quota_text})", format_bytes(used)))
        }
        Err(why @ (MeasureError::TooDeep | MeasureError::TooMany)) => {
            Some(format!("Disk usage can't be compared with the quota ({quota_text}): {why}"))
        }
        Err(MeasureError::Gone | MeasureError::Io(_)) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_above_the_quota_is_reported() {
        assert_eq!(excess(Ok(10 << 20), 10 << 20), None);
        let message = excess(Ok((10 << 20) + 4096), 10 << 20).unwrap();
        assert_eq!(message, "Disk usage (10244KB) exceeds quota (10MB)");
        assert!(excess(Err(MeasureError::TooDeep), 1 << 20).unwrap().contains("nested more than 128 deep"));
        assert_eq!(excess(Err(MeasureError::Gone), 0), None);
    }
}
