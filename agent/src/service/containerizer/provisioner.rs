//! The image step and the image cache: pulls a container's image, creates its root filesystem, and prunes unused
//! images.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use images::{DockerConfig, Fence, ImageConfig, ImageName, ImageStore, PrunePolicy, PullOptions};
use model::{ContainerId, error_chain};
use runtime::Rootfs;
use security::access::Rule;

use super::dirs::create_private;
use super::image::WantedImage;
use super::outcome::{SharedMetrics, blocking, failed, invalid};
use super::pulls::Pulls;
use super::start::Start;
use crate::config::{Config, ImageCollection, Images};
use crate::containerizer::{ImageCache, ImagePull, Pending};
use crate::logic::LaunchFailure;
use crate::service::paths::Paths;
use crate::sync::lock;

pub(crate) struct Provisioner {
    store: ImageStore,
    settings: Images,
    paths: Paths,
    /// The agent's directories, which hold the sandboxes, volumes and root filesystems of all teams.
    agent_dirs: Vec<PathBuf>,
    pulls: Pulls,
    metrics: SharedMetrics,
    /// Start of the clock for the pull timer.
    created: Instant,
}

impl Provisioner {
    pub(super) fn new(
        store: ImageStore,
        config: &Config,
        paths: Paths,
        metrics: SharedMetrics,
    ) -> Provisioner {
        Provisioner {
            store,
            settings: config.images.clone(),
            paths,
            agent_dirs: vec![config.work_dir.clone(), config.runtime_dir.clone()],
            pulls: Pulls::default(),
            metrics,
            created: Instant::now(),
        }
    }

    /// Pulls the image and creates a root filesystem from it.
    pub(super) async fn provision(
        &self,
        start: &Start,
        wanted: WantedImage,
        fence: Option<Fence>,
    ) -> Result<(ImageConfig, Rootfs), LaunchFailure> {
        let name = self.store.name(&wanted.name).map_err(|error| invalid(error_chain(&error)))?;
        let excluded_dirs =
            start.confinement.restrictions().map(|_| self.agent_dirs.clone()).unwrap_or_default();
        self.check_local_image(start, &name, &excluded_dirs).map_err(invalid)?;
        let secret = wanted.secret.as_deref().map(DockerConfig::parse).transpose().map_err(|error| {
            // Not in the task's status: the error may contain a part of the secret.
            tracing::debug!("{}", error_chain(&error));
            invalid("The image's config is not a valid Docker config.json")
        })?;
        let options = PullOptions { force: wanted.force, secret, fence, excluded_dirs };

        let began = Instant::now();
        let listed = self.pulls.begin(&start.launch.run, &wanted.name);
        let image = tokio::select! {
            pulled = self.store.pull(&name, options, listed.progress.clone()) => pulled,
            killed = start.killed() => return Err(killed),
        };
        drop(listed);
        lock(&self.metrics).record_pull(self.created.elapsed(), began.elapsed());
        let image = image.map_err(|error| {
            failed(format!("Can't pull the image '{}': {}", wanted.name, error_chain(&error)))
        })?;

        let store = self.store.clone();
        let directory = self.paths.rootfs(start.container());
        blocking(move || {
            create_private(&directory)
                .map_err(|error| failed(format!("Failed to create {}: {error}", directory.display())))?;
            let snapshot = store.snapshot(&image, &directory).map_err(|error| {
                let why = error_chain(&error);
                failed(format!("Failed to create a root filesystem from '{}': {why}", wanted.name))
            })?;
            let rootfs = if snapshot.lower.is_empty() {
                Rootfs::Directory(snapshot.upper)
            } else {
                Rootfs::Overlay { lower: snapshot.lower, upper: snapshot.upper, work: snapshot.work }
            };
            Ok((image.config, rootfs))
        })
        .await?
    }

    /// Requires that a local image is in a directory that the operator allows.
    fn check_local_image(
        &self,
        start: &Start,
        name: &ImageName,
        excluded_dirs: &[PathBuf],
    ) -> Result<(), String> {
        let path = match name {
            ImageName::Registry(_) => return Ok(()),
            ImageName::Layout(layout) => &layout.located().dir,
            ImageName::Archive(archive) => &archive.file,
        };
        // Checks the real path, without links. A missing file can't be read from another place either. If the file is
        // replaced afterwards, the store notices, which checks the opened file again.
        let real = std::fs::canonicalize(path).unwrap_or_else(|_| path.clone());
        let below = |dir: &PathBuf| std::fs::canonicalize(dir).is_ok_and(|dir| real.starts_with(dir));
        let shown = path.display();
        match (&self.settings.local_dirs, start.confinement.restrictions()) {
            (Some(dirs), _) if !dirs.iter().any(below) => {
                return Err(format!("The image {shown} lies outside of what --local_image_dirs allows"));
            }
            (None, Some(restrictions)) => {
                let what =
                    format!("The image {shown} is a file of a host whose agent has no --local_image_dirs");
                restrictions.require(Rule::HostPaths, what).map_err(|violation| violation.to_string())?;
            }
            _ => {}
        }
        if excluded_dirs.iter().any(below) {
            return Err(format!(
                "The image {shown} is in the agent's own directories, which no workload policy allows; push it to a registry"
            ));
        }
        Ok(())
    }

    /// Removes a container's root filesystem. The image stays in the store for other containers. Blocks.
    pub(super) fn remove_rootfs(&self, container: &ContainerId) -> Result<(), String> {
        let directory = self.paths.rootfs(container);
        remove_snapshot(&self.store, &directory).map_err(|error| {
            lock(&self.metrics).rootfs_errors += 1;
            format!("can't remove {}: {error}", directory.display())
        })
    }

    /// Removes the images that the policy selects, except the named ones and those that the operator excludes.
    async fn prune_with(&self, excluded: &[String], mut policy: PrunePolicy) -> Result<(), String> {
        let configured = self.settings.collection.iter().flat_map(|collection| &collection.excluded);
        for name in excluded.iter().chain(configured) {
            policy.keep.push(self.store.name(name).map_err(|error| error_chain(&error))?);
        }
        let report = self.store.prune(policy).await.map_err(|error| error_chain(&error))?;
        if !report.names.is_empty() || report.layers > 0 {
            tracing::info!(
                images = report.names.len(),
                layers = report.layers,
                bytes = report.bytes,
                "removed images"
            );
        }
        Ok(())
    }

    /// Removes unused images whenever the disk is too full; never returns. Mesos: `--image_gc_config`.
    pub(crate) async fn collect_garbage(self: Arc<Self>, collection: ImageCollection) {
        loop {
            tokio::time::sleep(collection.interval).await;
            let policy = PrunePolicy { headroom: Some(collection.headroom), ..PrunePolicy::default() };
            if let Err(why) = self.prune_with(&[], policy).await {
                tracing::warn!("can't remove unused images: {why}");
            }
        }
    }
}

impl ImageCache for Provisioner {
    fn prune(&self, excluded: Vec<String>) -> Pending<'_, Result<(), String>> {
        let policy = PrunePolicy { unused_for: Some(Duration::ZERO), ..PrunePolicy::default() };
        Box::pin(async move { self.prune_with(&excluded, policy).await })
    }

    fn pulls(&self) -> Vec<ImagePull> {
        self.pulls.list()
    }
}

fn remove_snapshot(store: &ImageStore, directory: &Path) -> Result<(), String> {
    if let Some(snapshot) = store.find_snapshot(directory).map_err(|error| error_chain(&error))? {
        snapshot.remove().map_err(|error| error_chain(&error))?;
    }
    images::remove_tree(directory).map_err(|error| error.to_string())
}
