//! Keeps a task from starting on data that a task of another workload writes to while it is being killed.
//!
//! Marathon orders its own instances, but only the agent sees those of all schedulers, as when a job replaces an app.
//! The wait ends with the grace period. Workloads that have run side by side share their data on purpose, and don't wait.

use std::collections::BTreeSet;
use std::path::PathBuf;

use model::docker::Parameters;
use model::mount_targets::Mount;
use model::named_volumes::named_source;
use model::volumes::{ExpectedVolumes, IDS_LABEL, read_label};
use wire::v1;

use super::state::{Stage, State, Task};

/// The writable named volumes and host paths of a task.
struct WrittenData {
    volumes: BTreeSet<String>,
    host_paths: Vec<PathBuf>,
}

impl WrittenData {
    fn of(task: &v1::TaskInfo) -> WrittenData {
        let mut writable = Parameters::of(task.container.as_ref()).unwrap_or_default().run.volumes;
        writable.extend(task.container.iter().flat_map(|container| &container.volumes).cloned());
        writable.retain(|volume| volume.mode() == v1::volume::Mode::Rw);

        // The master has resolved the names to paths.
        let paths: ExpectedVolumes = read_label(task.labels.as_ref(), IDS_LABEL);
        let is_written = |path: &String| {
            writable
                .iter()
                .filter_map(named_source)
                .any(|source| path.ends_with(&format!("/{}", source.name)))
        };
        let volumes = paths.into_keys().filter(is_written).collect();

        let mounts = Mount::all_of(&v1::ContainerInfo { volumes: writable, ..Default::default() });
        let sources = mounts.into_iter().filter_map(|mount| mount.host_path);
        WrittenData { volumes, host_paths: sources.filter(|path| path.is_absolute()).collect() }
    }

    fn overlaps(&self, other: &WrittenData) -> bool {
        let is_shared = |path: &PathBuf| {
            other.host_paths.iter().any(|other| path.starts_with(other) || other.starts_with(path))
        };
        !self.volumes.is_disjoint(&other.volumes) || self.host_paths.iter().any(is_shared)
    }
}

impl Task {
    /// Whether its program has run at some time since that of `other` started.
    fn has_run_beside(&self, other: &Task) -> bool {
        let times = |task: &Task| Vec::from_iter(task.statuses.iter().filter_map(|status| status.timestamp));
        let has_run = self.statuses.iter().any(|status| status.state() == v1::TaskState::TaskRunning);
        self.stage.is_delivered()
            || (self.stage == Stage::Ended && has_run && times(self).last() > times(other).first())
    }
}

impl State {
    /// Whether a task has to wait until another one has exited.
    pub(super) fn awaits_writer(&self, task: &Task) -> bool {
        let Some(framework) = self.frameworks.get(&task.run.framework) else { return false };
        let data = WrittenData::of(&task.info);
        if data.volumes.is_empty() && data.host_paths.is_empty() {
            return false;
        }

        let path = task.object(&framework.info).path;
        let is_peer = |writer: &Task| {
            let mut known = framework.tasks.values().chain(framework.completed_tasks());
            known
                .any(|earlier| earlier.object(&framework.info).path == path && earlier.has_run_beside(writer))
        };
        // A custom executor may ignore a kill for ever.
        let is_ending =
            |other: &Task| other.kill.is_some() && other.stage.is_delivered() && other.container.is_some();

        let mut others = self.frameworks.values().flat_map(|framework| framework.tasks.values());
        others
            .any(|other| is_ending(other) && data.overlaps(&WrittenData::of(&other.info)) && !is_peer(other))
    }
}
