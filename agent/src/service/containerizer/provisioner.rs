//! The image step and the image cache: pulls a container's images, creates its root filesystem and image volumes, and
//! prunes unused images.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use background::JoinSet;
use images::{
    DockerConfig, Fence, Image, ImageConfig, ImageName, ImageStore, PrunePolicy, PruneReport, PullError,
    PullOptions,
};
use locking::lock;
use model::cluster_images::Repository;
use model::image_pull::Resolution;
use model::problems::{Problem, ProblemKind, Subject};
use model::project_files::SINGLE_FILE;
use model::{ContainerId, error_chain};
use runtime::{Rootfs, Volume, VolumeSource};
use security::access::{self, AccessRecord, Rule};
use wire::v1;

use super::dirs::create_private;
use super::image::{ImageVolume, WantedImage, WantedImages, image_names};
use super::image_users::{ImageUsers, Workload, runs_apps};
use super::inventory::Inventory;
use super::kept_root::WantedRoot;
use super::outcome::{SharedMetrics, blocking, failed, invalid};
use super::pulls::{PullProgress, Pulls};
use super::resolution;
use super::start::Start;
use crate::config::{Config, ImageCollection, Images};
use crate::containerizer::{ImageCache, ImagePull, Pending};
use crate::logic::{LaunchFailure, LaunchFailureKind, View};
use crate::service::Confinement;
use crate::service::disk::{Reclaimer, bounded_team};
use crate::service::paths::Paths;
use crate::service::root_dirs::RootDir;

/// Work on the layers of an image, topmost first. It may block.
pub(crate) type LayerWork = Box<dyn FnOnce(Vec<PathBuf>) -> Result<(), String> + Send>;

pub(crate) struct Provisioner {
    store: ImageStore,
    settings: Images,
    paths: Paths,
    /// The agent's directories, which hold the sandboxes, volumes and root filesystems of all teams.
    agent_dirs: Vec<PathBuf>,
    pulls: Pulls,
    pub(super) inventory: Arc<Inventory>,
    users: Arc<ImageUsers>,
    /// Set once the agent has recovered its state.
    reclaimer: OnceLock<Arc<Reclaimer>>,
    metrics: SharedMetrics,
    /// Start of the clock for the pull timer.
    created: Instant,
}

/// The unused images that may make room. Pinned, excluded and local images never do.
#[derive(Clone, Copy)]
pub(crate) enum Eviction<'a> {
    /// Those that no app or job last started with, and that were not pulled ahead of a launch.
    Unneeded,
    /// The unneeded ones that only this team has used.
    OfTeam(&'a access::Path),
    /// All but those of workloads whose volumes are on this agent.
    LastResort,
}

/// The filesystems of a container's images.
#[derive(Default)]
pub(super) struct Provisioned {
    pub(super) root: Option<(ImageConfig, Rootfs)>,
    pub(super) volumes: Vec<Volume>,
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
            users: ImageUsers::load(&paths),
            reclaimer: OnceLock::new(),
            paths,
            agent_dirs: vec![config.work_dir.clone(), config.runtime_dir.clone()],
            pulls: Pulls::default(),
            inventory: Arc::default(),
            metrics,
            created: Instant::now(),
        }
    }

    /// Pulls the images in parallel, and creates a filesystem from each.
    pub(super) async fn provision(
        self: &Arc<Self>,
        start: &Arc<Start>,
        wanted: WantedImages,
        kept_root: Option<WantedRoot>,
        fence: Option<Fence>,
    ) -> Result<Provisioned, LaunchFailure> {
        // Dropping the set cancels the other pulls.
        let mut pulls = JoinSet::new();
        let wanted_images = wanted.volumes.iter().map(|volume| &volume.image).chain(&wanted.root);
        for (number, image) in wanted_images.cloned().enumerate() {
            let provisioner = self.clone();
            let start = start.clone();
            let fence = fence.clone();
            pulls.spawn(
                async move { provisioner.pull(&start, image, fence).await.map(|image| (number, image)) },
            );
        }

        let mut pulled = BTreeMap::new();
        while let Some(joined) = pulls.join_next().await {
            let (number, image) =
                joined.map_err(|error| failed(format!("The pull of an image stopped: {error}")))??;
            pulled.insert(number, image);
        }

        if let Some(workload) = self.workload(&start.launch.framework, &start.task) {
            self.users.note_workload(workload);
        }

        let provisioner = self.clone();
        let container = start.container().clone();
        let images = pulled.into_values().collect();
        blocking(move || provisioner.create_filesystems(&container, wanted, kept_root, images)).await?
    }

    /// Creates a filesystem from each image. `pulled` has the images of the volumes in order, then the root image. Blocks.
    fn create_filesystems(
        &self,
        container: &ContainerId,
        wanted: WantedImages,
        kept_root: Option<WantedRoot>,
        pulled: Vec<Image>,
    ) -> Result<Provisioned, LaunchFailure> {
        let mut images = pulled.into_iter();
        let mut provisioned = Provisioned::default();
        for (number, (volume, image)) in wanted.volumes.into_iter().zip(&mut images).enumerate() {
            let ImageVolume { image: WantedImage { name, .. }, target, read_only } = volume;
            let directory = self.paths.image_volumes(container).join(number.to_string());
            let files = self.snapshot(&name, &image, &directory)?;
            provisioned.volumes.push(Volume { target, source: volume_source(files), read_only });
        }
        if let Some((root, image)) = wanted.root.zip(images.next()) {
            check_cpu(&root.name, &image)?;
            let mut rootfs = self.snapshot(&root.name, &image, &self.paths.rootfs(container))?;
            if let Some(kept_root) = kept_root {
                kept_root.attach(&mut rootfs, &image, &self.store)?;
            }
            provisioned.root = Some((image.config, rootfs));
        }
        Ok(provisioned)
    }

    /// Pulls an image for a launch. The pull is listed while it runs, and stops if the container is killed.
    async fn pull(
        &self,
        start: &Start,
        wanted: WantedImage,
        fence: Option<Fence>,
    ) -> Result<Image, LaunchFailure> {
        // The tasks of other frameworks may share one path, and still belong to different users.
        let app = if runs_apps(&start.launch.framework) { start.confinement.image_grantee() } else { None };
        let listed_pull = self.pulls.begin(&start.launch.run, &wanted.name);
        tokio::select! {
            pulled = self.pull_image(&start.confinement, app, wanted, fence, listed_pull.progress.clone()) => pulled,
            killed = start.killed() => Err(killed),
        }
    }

    /// Pulls an image for a workload, for its launch or ahead of it.
    pub(super) async fn pull_image(
        &self,
        confinement: &Confinement,
        app: Option<String>,
        wanted: WantedImage,
        fence: Option<Fence>,
        progress: Arc<PullProgress>,
    ) -> Result<Image, LaunchFailure> {
        let (name, options) = self.pull_options(confinement, app, &wanted, fence)?;
        let started_at = Instant::now();
        let image = self.pull_or_make_room(&name, options, progress).await;
        lock(&self.metrics).record_pull(self.created.elapsed(), started_at.elapsed());

        if image.is_ok() {
            self.inventory.note_use(&name);
            let team = bounded_team(&confinement.path, confinement.restrictions());
            self.users.note_owner(name.to_string(), team.as_ref());
        }

        image.map_err(|error| {
            let message = format!("Can't pull the image '{}': {}", wanted.name, error_chain(&error));
            let kind = if error.is_unauthorized() {
                LaunchFailureKind::Unauthorized
            } else {
                LaunchFailureKind::Pull
            };
            LaunchFailure { kind, message }
        })
    }

    /// Resolves a name under the rules of a pull.
    pub(super) async fn resolve(
        &self,
        confinement: &Confinement,
        wanted: &WantedImage,
        fence: Option<Fence>,
        prefer_stored: bool,
    ) -> Result<Resolution, LaunchFailure> {
        let (name, options) = self.pull_options(confinement, confinement.image_grantee(), wanted, fence)?;
        Ok(resolution::of(&name, self.store.resolve(name.clone(), options, prefer_stored).await))
    }

    /// Parses an image's name, checks that the workload may use it, and builds the options of its pull with the credentials.
    fn pull_options(
        &self,
        confinement: &Confinement,
        app: Option<String>,
        wanted: &WantedImage,
        fence: Option<Fence>,
    ) -> Result<(ImageName, PullOptions), LaunchFailure> {
        let name = self.store.name(&wanted.name).map_err(|error| invalid(error_chain(&error)))?;

        // For the cluster's registry, `owner` is when a team with this name was last deleted; otherwise it stays 0.
        let mut owner = 0;
        // The agent's certificate and its store give access to all images of the servers, so access is checked here.
        if let ImageName::Registry(reference) = &name
            && reference.registry == images::CLUSTER_REGISTRY
        {
            let repository = reference.repository.parse::<Repository>().map_err(invalid)?;
            repository.check_use(confinement.path.as_str()).map_err(invalid)?;
            // The stored image may be that of an earlier team with this name.
            owner = confinement.team_deleted_at(&repository.top_level());
        }

        let excluded_dirs = confinement.restrictions().map(|_| self.agent_dirs.clone()).unwrap_or_default();
        self.check_local_image(confinement, &name, &excluded_dirs).map_err(invalid)?;

        let configs = wanted.secret.iter().chain(&wanted.fetched).map(|text| DockerConfig::parse(text));
        let configs = configs.collect::<Result<Vec<_>, _>>().map_err(|error| {
            // Not in the task's status: the error may contain a part of the secret.
            tracing::debug!("{}", error_chain(&error));
            invalid("The image's config is not a valid Docker config.json")
        })?;
        let secret = configs.into_iter().reduce(DockerConfig::or);

        let options = PullOptions { force: wanted.force, secret, fence, excluded_dirs, owner, app };
        Ok((name, options))
    }

    /// Pulls an image. While the disk is too full for it, history is deleted and the pull is repeated.
    async fn pull_or_make_room(
        &self,
        name: &ImageName,
        options: PullOptions,
        progress: Arc<PullProgress>,
    ) -> Result<Image, PullError> {
        let mut bytes_to_free = 0_u64;
        loop {
            let error = match self.store.pull(name, options.clone(), progress.clone()).await {
                Err(error) if error.is_no_space() => error,
                pulled => return pulled,
            };
            // Manifests don't give the unpacked size, so each attempt frees twice as much as the last.
            let (_, download_bytes) = progress.bytes();
            bytes_to_free = bytes_to_free.saturating_mul(2).max(download_bytes).max(1);
            let Some(reclaimer) = self.reclaimer.get() else { return Err(error) };
            if !Box::pin(reclaimer.make_room_for_pull(self, name, download_bytes, bytes_to_free)).await {
                return Err(error);
            }
        }
    }

    /// Creates a filesystem from an image in a new directory. Blocks.
    fn snapshot(&self, name: &str, image: &Image, directory: &Path) -> Result<Rootfs, LaunchFailure> {
        create_private(directory)
            .map_err(|error| failed(format!("Failed to create {}: {error}", directory.display())))?;
        let snapshot = self.store.snapshot(image, directory).map_err(|error| {
            failed(format!("Failed to create a root filesystem from '{name}': {}", error_chain(&error)))
        })?;
        // From now on the container keeps the image in the store.
        self.inventory.release(&image.name);
        // A name that is pinned to a digest may have been leased under its tag.
        if let Ok(tag) = self.store.name(model::image_pull::unpinned(name)) {
            self.inventory.release(&tag);
        }
        Ok(if snapshot.lower.is_empty() {
            Rootfs::Directory(snapshot.upper)
        } else {
            Rootfs::Overlay { lower: snapshot.lower, upper: snapshot.upper, work: snapshot.work }
        })
    }

    /// Gives `work` the layers of an image. `directory` is created for a snapshot, and removed again. Blocks.
    pub(super) fn with_layers(&self, image: &Image, directory: &Path, work: LayerWork) -> Result<(), String> {
        create_private(directory)
            .map_err(|error| format!("can't create {}: {error}", directory.display()))?;
        let snapshot = self.store.snapshot(image, directory).map_err(|error| error_chain(&error));
        let done = snapshot.and_then(|snapshot| {
            work(if snapshot.lower.is_empty() { vec![snapshot.upper] } else { snapshot.lower })
        });
        done.and(remove_snapshot(&self.store, directory))
    }

    /// Requires that a local image is in a directory that the operator allows.
    fn check_local_image(
        &self,
        confinement: &Confinement,
        name: &ImageName,
        excluded_dirs: &[PathBuf],
    ) -> Result<(), String> {
        let path = match name {
            ImageName::Registry(_) => return Ok(()),
            ImageName::Layout(layout) => &layout.located().dir,
            ImageName::Archive(archive) => &archive.file,
        };

        // Checks the real path, without links. A missing file can't be read from another place either. If the file is
        // replaced afterwards, the store notices when it checks the opened file again.
        let real_path = std::fs::canonicalize(path).unwrap_or_else(|_| path.clone());
        let contains_image =
            |dir: &PathBuf| std::fs::canonicalize(dir).is_ok_and(|dir| real_path.starts_with(dir));
        let shown = path.display();

        match (&self.settings.local_dirs, confinement.restrictions()) {
            (Some(dirs), _) if !dirs.iter().any(contains_image) => {
                return Err(format!("The image {shown} is outside the directories in --local_image_dirs"));
            }
            (None, Some(restrictions)) => {
                let violation_text =
                    format!("The image {shown} is a local file, but this agent has no --local_image_dirs");
                restrictions
                    .require(Rule::HostPaths, violation_text)
                    .map_err(|violation| violation.to_string())?;
            }
            _ => {}
        }

        if excluded_dirs.iter().any(contains_image) {
            return Err(format!(
                "The image {shown} is in the agent's own directories, which no workload policy allows; push it to a registry"
            ));
        }
        Ok(())
    }

    /// Removes a container's root filesystem and image volumes. Its images and its kept root stay. Blocks.
    pub(super) fn remove_rootfs(&self, container: &ContainerId) -> Result<(), String> {
        self.paths.snapshots(container).try_for_each(|directory| {
            remove_snapshot(&self.store, &directory).map_err(|error| {
                lock(&self.metrics).rootfs_errors += 1;
                format!("can't remove {}: {error}", directory.display())
            })
        })
    }

    /// Removes a kept root, and releases its image. Blocks.
    pub(super) fn remove_kept_root(&self, directory: &RootDir) -> Result<(), String> {
        directory.invalidate().map_err(|error| error.to_string())?;
        remove_snapshot(&self.store, &directory.path)
    }

    pub(crate) fn set_reclaimer(&self, reclaimer: Arc<Reclaimer>) {
        let _ = self.reclaimer.set(reclaimer);
    }

    /// The record of the app or job that a task belongs to, with its canonical image names. `None` for other tasks.
    fn workload(&self, framework: &v1::FrameworkInfo, task: &v1::TaskInfo) -> Option<Workload> {
        let names =
            image_names(task).into_iter().filter_map(|name| Some(self.store.name(name).ok()?.to_string()));
        Workload::of_task(framework, task, names.collect(), &self.paths)
    }

    /// Records the images of the tasks that an earlier version has started.
    pub(crate) fn adopt_workloads(&self, view: &View) {
        for framework in view.frameworks.values() {
            for workload in
                framework.tasks.values().filter_map(|task| self.workload(&framework.info, &task.info))
            {
                if !self.users.has_workload(&workload) {
                    self.users.note_workload(workload);
                }
            }
        }
    }

    /// Grants apps the images that they have run under an earlier version. Blocks.
    pub(crate) fn adopt_images(&self, view: &View, grants: &Arc<AccessRecord>) {
        let mut uses = BTreeSet::new();
        let frameworks = view.frameworks.values().chain(&view.completed_frameworks);
        for framework in frameworks.filter(|framework| runs_apps(&framework.info)) {
            for (path, task) in framework.started_tasks(grants) {
                uses.extend(image_names(task).into_iter().map(|image| (path.clone(), image)));
            }
        }

        for (path, image) in uses {
            if let Some(app) = Confinement::new(grants.clone(), None, &[path], None).image_grantee()
                && let Ok(name) = self.store.name(image)
                && let Err(error) = self.store.adopt(&name, &app)
            {
                tracing::warn!(
                    "failed to record that an app may start {name} again: {}",
                    error_chain(&error)
                );
            }
        }
    }

    /// Removes the least recently used images until `bytes` are freed, except for `being_pulled`. Returns
    /// whether that has made progress.
    pub(crate) async fn evict(
        &self,
        eviction: Eviction<'_>,
        bytes: u64,
        being_pulled: Option<&ImageName>,
    ) -> bool {
        let mut policy = PrunePolicy { bytes, ..self.eviction_policy(eviction).await };
        // The eviction is limited to a team that has no images of its own.
        if policy.only.as_ref().is_some_and(Vec::is_empty) {
            return false;
        }
        policy.keep.extend(being_pulled.cloned());
        let pruned = self.prune_with(&[], policy).await;
        pruned
            .inspect_err(|why| tracing::warn!("failed to remove unused images: {why}"))
            .is_ok_and(|report| !report.names.is_empty() || report.partial_bytes >= bytes.max(1))
    }

    /// The most that an eviction can free.
    pub(crate) async fn evictable_bytes(&self) -> u64 {
        let policy = self.eviction_policy(Eviction::LastResort).await;
        let policy = PrunePolicy { unused_for: Some(Duration::ZERO), dry_run: true, ..policy };
        self.store.prune(policy).await.map_or(0, |report| report.bytes)
    }

    /// Translates an eviction to the images that a prune must keep and, for a team, the only ones that it may remove.
    async fn eviction_policy(&self, eviction: Eviction<'_>) -> PrunePolicy {
        let parse = |names: Vec<String>| -> Vec<ImageName> {
            names.iter().filter_map(|name| self.store.name(name).ok()).collect()
        };
        let keep = match eviction {
            Eviction::Unneeded | Eviction::OfTeam(_) => {
                [parse(self.users.images_of_workloads()), self.inventory.leased_for_teams()].concat()
            }
            Eviction::LastResort => {
                let users = self.users.clone();
                let residents = blocking(move || users.images_of_residents()).await;
                parse(residents.unwrap_or_else(|_| self.users.images_of_workloads()))
            }
        };
        let only = match eviction {
            Eviction::OfTeam(team) => Some(parse(self.users.images_of_team(team))),
            Eviction::Unneeded | Eviction::LastResort => None,
        };
        PrunePolicy { keep, only, keeps_local: true, ..PrunePolicy::default() }
    }

    /// Removes the images that the policy selects, except the named ones and those that the operator excludes.
    async fn prune_with(&self, excluded: &[String], mut policy: PrunePolicy) -> Result<PruneReport, String> {
        let configured = self.settings.collection.iter().flat_map(|collection| &collection.excluded);
        for name in excluded.iter().chain(configured) {
            policy.keep.push(self.store.name(name).map_err(|error| error_chain(&error))?);
        }
        let report = self.store.prune(policy).await.map_err(|error| error_chain(&error))?;
        if !report.names.is_empty() || report.layers > 0 {
            self.inventory.refresh();
            self.users.forget(&report.names);
            tracing::info!(
                images = report.names.len(),
                layers = report.layers,
                bytes = report.bytes,
                "removed images"
            );
        }
        Ok(report)
    }

    /// Keeps the list of images current, and expires leases; never returns.
    pub(crate) fn watch_inventory(&self) -> impl Future<Output = ()> + Send + use<> {
        self.inventory.clone().run(self.store.clone())
    }

    /// Removes unused images whenever the disk is too full; never returns. Mesos: `--image_gc_config`.
    pub(crate) async fn collect_garbage(self: Arc<Self>, collection: ImageCollection) -> Infallible {
        loop {
            tokio::time::sleep(collection.interval).await;
            self.collect().await;
        }
    }

    /// Runs garbage collection if it is on.
    pub(crate) async fn collect(&self) {
        let Some(collection) = &self.settings.collection else { return };
        let policy = self.eviction_policy(Eviction::Unneeded).await;
        let policy = PrunePolicy { headroom: Some(collection.headroom), ..policy };
        let problem = self.prune_with(&[], policy).await.err().map(|why| {
            let cause = format!("can't remove unused images: {why}");
            let remedy = "repair the image store before its disk fills up; the agent keeps trying";
            Problem::warning(ProblemKind::ImageGcFailed, Subject::this_host(), cause, remedy)
        });
        serving::problems::set("garbage collection of images", problem);
    }
}

/// The source of an image volume. An image with the file [`SINGLE_FILE`] is mounted as that file, not as a directory.
fn volume_source(files: Rootfs) -> VolumeSource {
    let has_file =
        |layer: &PathBuf| layer.join(SINGLE_FILE).symlink_metadata().is_ok_and(|metadata| metadata.is_file());
    if super::volumes::layers_of(&files).iter().any(has_file) {
        VolumeSource::ImageFile(files, SINGLE_FILE.into())
    } else {
        VolumeSource::Image(files)
    }
}

impl ImageCache for Provisioner {
    fn prune(&self, excluded: Vec<String>) -> Pending<'_, Result<(), String>> {
        let policy = PrunePolicy { unused_for: Some(Duration::ZERO), ..PrunePolicy::default() };
        Box::pin(async move { self.prune_with(&excluded, policy).await.map(drop) })
    }

    fn pulls(&self) -> Vec<ImagePull> {
        self.pulls.list()
    }
}

/// Requires that this host can run the image's programs. Blocks.
pub(super) fn check_cpu(name: &str, image: &Image) -> Result<(), LaunchFailure> {
    image.check_cpu().map_err(|error| LaunchFailure {
        kind: LaunchFailureKind::Pull,
        message: format!(
            "Can't run '{}': {error}; build it for that platform",
            model::image_pull::unpinned(name)
        ),
    })
}

fn remove_snapshot(store: &ImageStore, directory: &Path) -> Result<(), String> {
    if let Some(snapshot) = store.find_snapshot(directory).map_err(|error| error_chain(&error))? {
        snapshot.remove().map_err(|error| error_chain(&error))?;
    }
    images::remove_tree(directory).map_err(|error| error.to_string())
}
