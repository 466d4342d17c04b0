//! Hands a kept root from one container to the next.
//!
//! The kernel lets two overlays share a writable layer, and each then shows stale files. So a root is mounted again only
//! when no process of its last container is left, which includes exec sessions and `cp`. The old mount itself lingers,
//! unused: see [`MountHold`].

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ::api::compose_commands::recreate_command;
use images::{Image, ImageStore};
use model::problems::{Problem, ProblemKind, Subject};
use model::services::{ALIASES_LABEL, label};
use model::{ContainerId, error_chain};
use runtime::{IdRange, Rootfs, Runtime};
use rustix::fs::{Mode, OFlags};

use super::container::call_runtime;
use super::outcome::{blocking, failed};
use super::policy;
use super::removals::Removals;
use super::start::Start;
use crate::config::Config;
use crate::logic::{LaunchFailure, RootStamp, RootVerdict};
use crate::service::paths::Paths;
use crate::service::root_dirs::RootDir;

/// How long a kept root stays mounted after its container's exit.
const UNMOUNT_DELAY: Duration = Duration::from_secs(10);
/// How long `tepui status` lists a root that was replaced.
const LOSS_REPORT_TIME: Duration = Duration::from_secs(24 * 3600);

/// The name of a root in the queue of [`Removals`]. No container's id has a slash.
pub(super) fn removal_key(id: &str) -> ContainerId {
    ContainerId::new(format!("roots/{id}"))
}

/// Waits for the cleanup of a root's last container, and repeats it if it has failed. Fails while processes remain.
pub(super) async fn vacate(
    directory: RootDir,
    runtime: &Arc<Runtime>,
    removals: &Removals,
) -> Result<(), LaunchFailure> {
    let read = move || directory.container().map_err(|error| unusable(&directory, "", "", &error));
    let Some(container) = blocking(read).await?? else { return Ok(()) };

    removals.wait_for_earlier(removals.next_number(), &container).await;
    match call_runtime(runtime, &container, Runtime::cleanup).await {
        Some(Err(error)) => Err(failed(format!("The kept root is still in use: {}", error_chain(&error)))),
        Some(Ok(())) | None => Ok(()),
    }
}

/// Delays the unmount of a kept root until the next container has had time to start.
///
/// The unmount flushes the whole file system, and on ext4 each `fsync` meanwhile waits for all that data. A restart needs
/// several, for its checkpoints.
pub(super) struct MountHold {
    link: PathBuf,
    /// Holds only the overlay. Volumes and secrets are unmounted with the container's namespace.
    root: Option<OwnedFd>,
}

impl MountHold {
    pub(super) fn new(paths: &Paths, container: &ContainerId) -> MountHold {
        MountHold { link: paths.link_to_kept_root(container), root: None }
    }

    /// Holds the root of a container's process, if that is a kept one. If this fails, the keeper's exit unmounts it.
    pub(super) fn acquire(&mut self, pid: u32) {
        if self.root.is_none() && self.link.is_symlink() {
            let flags = OFlags::PATH | OFlags::CLOEXEC;
            self.root = rustix::fs::open(format!("/proc/{pid}/root"), flags, Mode::empty()).ok();
        }
    }

    pub(super) fn release_later(self) {
        let Some(root) = self.root else { return };
        background::spawn(async move {
            tokio::time::sleep(UNMOUNT_DELAY).await;
            let _ = blocking(move || drop(root)).await;
        });
    }
}

/// The kept root of a container that is starting.
pub(super) struct WantedRoot {
    directory: RootDir,
    link: PathBuf,
    start: Arc<Start>,
    users: Option<IdRange>,
}

impl WantedRoot {
    pub(super) fn new(config: &Config, paths: &Paths, start: &Arc<Start>) -> Option<WantedRoot> {
        Some(WantedRoot {
            directory: RootDir::new(paths, start.launch.kept_root()?),
            link: paths.link_to_kept_root(start.container()),
            start: start.clone(),
            users: policy::config_for(config, &start.confinement).user_namespace,
        })
    }

    /// Makes the root the writable layer of a new snapshot of `image`. Blocks.
    pub(super) fn attach(
        &self,
        rootfs: &mut Rootfs,
        image: &Image,
        store: &ImageStore,
    ) -> Result<(), LaunchFailure> {
        let (Rootfs::Overlay { upper, .. } | Rootfs::Directory(upper)) = rootfs else { return Ok(()) };

        let app = self.start.confinement.path.as_str();
        let aliases = label(self.start.task.labels.as_ref(), ALIASES_LABEL).unwrap_or_default();
        self.open(upper, image).map_err(|error| unusable(&self.directory, app, aliases, &error))?;
        *upper = self.directory.upper();

        // Docker: a stopped container keeps its image from being pruned.
        store.keep_layers(image, &self.directory.path).map_err(|error| failed(error_chain(&error)))
    }

    fn open(&self, new_upper: &Path, image: &Image) -> io::Result<()> {
        let confinement = &self.start.confinement;
        let wanted = RootStamp {
            path: confinement.path.clone(),
            team_deleted_at: confinement.team_deleted_at(confinement.path.top_level().as_str()),
            image: image.manifest_digest.to_string(),
            users: self.users,
        };

        match self.directory.stamp()?.map(|stamp| stamp.judge(&wanted)) {
            Some(RootVerdict::Reuse) => {}
            Some(RootVerdict::Refuse) => return Err(io::Error::other("it belongs to another workload")),
            Some(RootVerdict::Replace(why)) => {
                self.directory.create(new_upper, &wanted)?;
                self.report_loss(why);
            }
            None => self.directory.create(new_upper, &wanted)?,
        }

        symlink(&self.directory.path, &self.link)?;
        self.directory.set_container(self.start.container())
    }

    fn report_loss(&self, why: &str) {
        let path = &self.start.confinement.path;
        let cause = format!("a replica has lost its files outside volumes, because {why}");
        let remedy = "keep what must last in a volume";
        let problem = Problem::advice(ProblemKind::FilesLost, Subject::new("app", path), cause, remedy);

        let source = format!("files of {path}");
        serving::problems::set(&source, [problem.owned_by(path)]);
        background::spawn(async move {
            tokio::time::sleep(LOSS_REPORT_TIME).await;
            serving::problems::set(&source, None);
        });
    }
}

fn unusable(directory: &RootDir, app: &str, aliases: &str, error: &io::Error) -> LaunchFailure {
    failed(format!(
        "Can't use the kept root {}: {error}; {} starts with fresh files",
        directory.path.display(),
        recreate_command(app, aliases)
    ))
}
