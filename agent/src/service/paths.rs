//! Paths in the work directory, in Apache Mesos' layout.
//!
//! ```text
//! slaves/<agent>/frameworks/<fw>/executors/<ex>/runs/<container>   sandbox; runs/latest -> <container>
//! slaves/<agent>/frameworks/<fw>/executors/<ex>/runs/<container>/containers/<container>   that of a task within one
//! slaves/<agent>/frameworks/<fw>/executors/<ex>/runs/<container>/tasks/<task>   link to the latter
//! containers/<container>                                           sandbox of a standalone container; link to a nested one's
//! volumes/roles/<role>/<id>                                        persistent volume, see `volume_dirs`
//! volumes/named/<path>                                             named volume, see `named_volumes`
//! meta/boot_id
//! meta/resources/reservations.info                                 reservations, volumes and operations
//! meta/slaves/latest -> <agent>
//! meta/slaves/<agent>/slave.info
//! meta/slaves/<agent>/frameworks/<fw>/framework.info
//! meta/slaves/<agent>/frameworks/<fw>/executors/<ex>/executor.info
//! meta/slaves/<agent>/frameworks/<fw>/executors/<ex>/runs/<container>/{executor.info,executor.sentinel}
//! meta/slaves/<agent>/frameworks/<fw>/executors/<ex>/runs/<container>/tasks/<task>/{task.info,task.updates}
//! provisioner/containers/<container>                               root filesystems
//! provisioner/containers/<container>/volumes/<n>                   images that it has as volumes
//! provisioner/roots/<id>                                           kept root of a replica, see `root_dirs`
//! project_disks/<directory>                                        marks an in-place project that is a mount point
//! fill_times/<workload>                                            the last permission to fill its host paths
//! gpus/containers/<container>                                      the GPUs that it holds
//! fetcher/containers/<container>                                   files on their way into a sandbox
//! ```
//!
//! A command task's run has no `executor.info`. Nested containers have their sandbox in their parent's, see
//! `nested_sandboxes`.
//!
//! In a work directory of Mesos, `containers`, `meta` and `provisioner` are in a subdirectory, see `mesos_work_dir`.
//!
//! Characters of ids that a file name can't contain are percent-encoded, see `names`.

use std::path::{Path, PathBuf};

use model::file_names::{decode, encode};
use model::{AgentId, ContainerId, ExecutorId, FrameworkId, TaskId};

use crate::logic::RunId;
use crate::service::host::OWNER_LINK;
use crate::service::mesos_work_dir::OWN_STATE_DIR;

/// Directory for nested sandboxes in an executor's sandbox, and for API containers in the work directory.
pub(crate) const CONTAINERS: &str = "containers";
/// Directory in an executor's sandbox with links to its tasks' sandboxes.
pub(crate) const TASKS: &str = "tasks";
/// Number of directories from `slaves` down to the sandbox of a run.
const RUN_DEPTH: usize = 7;

/// Paths in the work directory.
#[derive(Clone, Debug)]
pub struct Paths {
    work_dir: PathBuf,
    /// The work directory, or tepui's own part of one that it shares with Mesos.
    state_dir: PathBuf,
}

impl Paths {
    pub fn new(work_dir: impl Into<PathBuf>) -> Paths {
        let work_dir = work_dir.into();
        let state_dir = work_dir.join(OWN_STATE_DIR);
        Paths { state_dir: if state_dir.is_dir() { state_dir } else { work_dir.clone() }, work_dir }
    }

    /// Whether the work directory also has the files of a Mesos agent.
    pub(crate) fn is_shared_with_mesos(&self) -> bool {
        self.state_dir != self.work_dir
    }

    /// The parent of everything that concerns root filesystems.
    pub(crate) fn provisioner_root(&self) -> PathBuf {
        self.state_dir.join("provisioner")
    }

    /// The empty file that says that a disk was mounted at the directory of an in-place project.
    pub(crate) fn project_disk(&self, directory: &str) -> PathBuf {
        self.state_dir.join("project_disks").join(&*encode(directory))
    }

    /// The file with the last [`::api::labels::FILL_TIME_LABEL`] that a launch of this workload has used up.
    pub(crate) fn fill_time(&self, workload: &str) -> PathBuf {
        self.state_dir.join("fill_times").join(&*encode(workload))
    }

    pub fn work_dir(&self) -> &Path {
        &self.work_dir
    }

    /// Checkpoints.
    pub fn meta(&self) -> PathBuf {
        self.state_dir.join("meta")
    }

    /// Sandboxes of this agent, and of earlier agent ids.
    pub fn sandboxes(&self) -> PathBuf {
        self.work_dir.join("slaves")
    }

    /// Sandboxes of containers that API calls launched.
    pub fn client_sandboxes(&self) -> PathBuf {
        // If the work directory is also the runtime directory, the runtime already uses the name `containers`.
        let is_runtime_dir = self.work_dir.join(OWNER_LINK).is_symlink();
        self.state_dir.join(if is_runtime_dir { "client_containers" } else { CONTAINERS })
    }

    /// Root filesystems of containers.
    pub fn provisioner(&self) -> PathBuf {
        self.provisioner_root().join("containers")
    }

    /// The writable layers that outlive their containers.
    pub(crate) fn kept_roots(&self) -> PathBuf {
        self.provisioner_root().join("roots")
    }

    /// The layers with the mount points of containers.
    pub(crate) fn mount_points(&self) -> PathBuf {
        self.provisioner_root().join("mount_points")
    }

    /// Root filesystem of one container.
    pub fn rootfs(&self, container: &ContainerId) -> PathBuf {
        self.provisioner().join(encode(container.as_str()))
    }

    /// The link to a container's kept root, if it has one.
    pub(crate) fn link_to_kept_root(&self, container: &ContainerId) -> PathBuf {
        self.rootfs(container).join("kept_root")
    }

    /// The images that a container has as volumes, each in a directory.
    pub(crate) fn image_volumes(&self, container: &ContainerId) -> PathBuf {
        self.rootfs(container).join("volumes")
    }

    /// The directories of a container's image volumes, and last that of its root filesystem. Blocks.
    pub(crate) fn snapshots(&self, container: &ContainerId) -> impl Iterator<Item = PathBuf> + use<> {
        let volumes = std::fs::read_dir(self.image_volumes(container)).into_iter().flatten().flatten();
        volumes.map(|entry| entry.path()).chain([self.rootfs(container)])
    }

    /// The writable layers of a container's overlays, without its kept root.
    pub(crate) fn writable_layers(&self, container: &ContainerId) -> impl Iterator<Item = PathBuf> + use<> {
        // Overlayfs creates this directory when it is mounted; without an overlay, `upper` contains the image itself.
        let overlays = self.snapshots(container).filter(|directory| directory.join("work/work").is_dir());
        overlays.map(|directory| directory.join("upper"))
    }

    /// Records of the GPUs that containers hold.
    pub(crate) fn gpu_records(&self) -> PathBuf {
        self.work_dir.join("gpus").join("containers")
    }

    pub fn fetcher(&self) -> PathBuf {
        self.work_dir.join("fetcher")
    }

    /// Incomplete files of all sandboxes.
    pub fn fetches(&self) -> PathBuf {
        self.fetcher().join("containers")
    }

    /// Incomplete files of one container's sandbox.
    pub fn fetch(&self, container: &ContainerId) -> PathBuf {
        self.fetches().join(encode(container.as_str()))
    }

    /// The sandbox of a run. For a nested API container, this is only the link to it.
    pub fn sandbox(&self, run: &RunId) -> PathBuf {
        if run.is_of_client() {
            return self.client_sandboxes().join(encode(run.container.as_str()));
        }
        self.sandboxes().join(below_slaves(run))
    }

    /// The sandbox of a run or of an API container that contains a path, and is not inside another sandbox.
    pub(crate) fn outermost_sandbox(&self, path: &Path) -> Option<PathBuf> {
        [(self.sandboxes(), RUN_DEPTH), (self.client_sandboxes(), 1)].into_iter().find_map(|(root, depth)| {
            let names: PathBuf = path.strip_prefix(&root).ok()?.iter().take(depth).collect();
            Some(root.join(names))
        })
    }

    /// Sandbox of a default executor's task, inside the executor's. `container` is the task's own.
    pub fn sandbox_of_group_task(&self, parent: &RunId, container: &ContainerId) -> PathBuf {
        self.sandbox(parent).join(CONTAINERS).join(encode(container.as_str()))
    }

    /// The link by which users find that sandbox.
    pub(crate) fn link_to_group_task(&self, parent: &RunId, task: &TaskId) -> PathBuf {
        self.sandbox(parent).join(TASKS).join(encode(task.as_str()))
    }

    /// The checkpoints of a run.
    pub(crate) fn meta_run(&self, run: &RunId) -> PathBuf {
        self.meta().join("slaves").join(below_slaves(run))
    }

    /// The checkpoints of a task.
    pub(crate) fn meta_task(&self, run: &RunId) -> PathBuf {
        self.meta_run(run).join("tasks").join(encode(run.task.as_str()))
    }

    /// The checkpoints of an agent.
    pub(crate) fn meta_agent(&self, agent: &AgentId) -> PathBuf {
        self.meta().join("slaves").join(encode(agent.as_str()))
    }

    /// The checkpoints of a framework.
    pub(crate) fn meta_framework(&self, agent: &AgentId, framework: &FrameworkId) -> PathBuf {
        self.meta_agent(agent).join("frameworks").join(encode(framework.as_str()))
    }
}

/// The path of a run relative to `slaves`, which is the same for its sandbox and its checkpoints.
fn below_slaves(run: &RunId) -> PathBuf {
    let parts = [
        encode(run.agent.as_str()),
        "frameworks".to_owned(),
        encode(run.framework.as_str()),
        "executors".to_owned(),
        encode(run.executor.as_str()),
        "runs".to_owned(),
        encode(run.container.as_str()),
    ];
    parts.iter().collect()
}

/// Parses the path of a run's sandbox or checkpoint directory below `slaves`.
pub(crate) fn run_of(agent: &str, framework: &str, executor: &str, container: &str) -> Option<RunId> {
    let executor = decode(executor)?;
    Some(RunId {
        agent: AgentId::new(decode(agent)?),
        framework: FrameworkId::new(decode(framework)?),
        task: TaskId::new(executor.as_str()),
        executor: ExecutorId::new(executor),
        container: ContainerId::new(decode(container)?),
    })
}
