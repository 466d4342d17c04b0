//! The steps of a container's start, and their undo.
//!
//! After a failure, the steps so far are undone, the last one first. After a container's exit all steps are undone,
//! even if an earlier agent process started it: each step finds its files by the container's id, and needs no state in
//! memory.

use std::collections::BTreeSet;
use std::sync::Arc;

use ::network::{NamespaceGuard, NetworkManager, is_overlay_container};
use images::ImageConfig;
use locking::lock;
use model::{ContainerId, error_chain};
use runtime::{Rootfs, Runtime, Volume};

use super::devices::{self, DeviceManager};
use super::docker::declared;
use super::fetch::{self, FileFetcher};
use super::image::WantedImages;
use super::keeper::KeeperConnection;
use super::kept_root::WantedRoot;
use super::outcome::{SharedMetrics, blocking, failed, invalid, killed};
use super::provisioner::{Provisioned, Provisioner};
use super::start::{Prepared, Start};
use super::user::{fetch_user, first_user};
use super::{dirs, fence, launch, network, policy, sandbox, seccomp, spec, volumes};
use crate::config::Config;
use crate::logic::{LaunchFailure, Program};
use crate::service::disk::DiskGuard;
use crate::service::executors::ExecutorTokens;
use crate::service::named_volumes::NamedVolumes;
use crate::service::paths::Paths;
use crate::service::transfers::gate;

/// The steps in their order. As in Mesos, the sandbox is created before the image is pulled, so that users find it
/// while the task is staging. The fetch [may come before the image](fetch::precedes_pull).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step {
    Sandbox,
    Isolation,
    Image,
    Volumes,
    Fetch,
    Network,
    Launch,
}

/// All steps with their names in the log, the last one first.
const UNDO_ORDER: [(Step, &str); 7] = [
    (Step::Launch, "launch"),
    (Step::Network, "network"),
    (Step::Fetch, "fetch"),
    (Step::Volumes, "volumes"),
    (Step::Image, "image"),
    (Step::Isolation, "isolation"),
    (Step::Sandbox, "sandbox"),
];

/// The components that run the steps.
pub(super) struct Steps {
    pub(super) config: Config,
    pub(super) paths: Paths,
    pub(super) runtime: Arc<Runtime>,
    pub(super) provisioner: Arc<Provisioner>,
    pub(super) disk_guard: Arc<DiskGuard>,
    pub(super) fetcher: FileFetcher,
    pub(super) devices: Arc<DeviceManager>,
    pub(super) network: NetworkManager,
    /// Issues the tokens of custom executors, if there is a key for them.
    pub(super) tokens: Option<ExecutorTokens>,
    pub(super) metrics: SharedMetrics,
}

pub(super) struct Started {
    pub(super) keeper: KeeperConnection,
    /// Held as long as the container runs.
    pub(super) namespace: Option<NamespaceGuard>,
}

impl Steps {
    /// Runs all steps. After a failure only the sandbox is left.
    pub(super) async fn run(self: &Arc<Self>, start: Start) -> Result<Started, LaunchFailure> {
        self.check(&start)?;
        super::disk_limits::admit(&self.disk_guard, &self.paths, &start)?;
        let start = Arc::new(start);
        let mut last_begun = None;
        let begin = |step| {
            if start.is_killed() {
                return Err(killed());
            }
            // The fetch may begin before earlier steps, so the furthest step counts, not the latest.
            last_begun = last_begun.max(Some(step));
            Ok(())
        };
        let started = self.run_in_order(&start, begin).await;
        // The failed step may have done a part of its work.
        if let (Err(_), Some(step)) = (&started, last_begun) {
            self.undo(step, start.container()).await;
        }
        started
    }

    /// Rejects what the workload policy forbids or a step doesn't support, before anything is created.
    fn check(&self, start: &Start) -> Result<(), LaunchFailure> {
        let program = &start.launch.program;
        if let Some(restrictions) = start.confinement.restrictions() {
            policy::check_launch(restrictions, program).map_err(|why| invalid(policy::refusal(&why)))?;
            policy::check_isolators(restrictions, &self.config.isolation, &self.runtime.host().missing)
                .map_err(failed)?;
        }
        WantedImages::of(&start.task).map_err(invalid)?;
        devices::check(&policy::config_for(&self.config, &start.confinement).devices, start)
            .map_err(invalid)?;
        volumes::check(start).map_err(invalid)?;
        network::check_joined(start).map_err(invalid)?;
        self.network
            .check(&network::request(&self.config, start))
            .map_err(|error| invalid(error_chain(&error)))?;
        if is_overlay_container(start.container()) {
            let id = start.container();
            return Err(invalid(format!(
                "The container id {id} is reserved for a network; choose another one"
            )));
        }
        seccomp::check(&start.task)?;
        spec::check(program, &start.task).map_err(invalid)
    }

    /// Runs the steps, without any undo. `begin` is called before each one, and fails if the container was killed.
    async fn run_in_order(
        self: &Arc<Self>,
        start: &Arc<Start>,
        mut begin: impl FnMut(Step) -> Result<(), LaunchFailure>,
    ) -> Result<Started, LaunchFailure> {
        begin(Step::Sandbox)?;
        let create =
            |steps: &Steps, start: &Start| sandbox::create(&steps.config, &steps.paths, &start.launch);
        let sandbox = self.blocking(start, create).await?;

        begin(Step::Isolation)?;
        let request = network::request(&self.config, start);
        self.network.register(&request, start.killed()).await.map_err(network::failure)?;

        let mut wanted_images = WantedImages::of(&start.task).map_err(invalid)?;
        let fetches_first = fetch::precedes_pull(start);
        if fetches_first {
            begin(Step::Fetch)?;
            let user = fetch_user(&self.config, start, None);
            let fence = fence::of(&self.network, &start.confinement).await?;
            let credentials = Box::pin(self.fetcher.fetch(start, &sandbox, user, fence)).await?;
            wanted_images.set_fetched(credentials.as_ref());
        }

        begin(Step::Image)?;
        let Provisioned { root: image, volumes: image_volumes } = if wanted_images.is_empty() {
            Provisioned::default()
        } else {
            let fence = fence::of(&self.network, &start.confinement).await?;
            let kept_root = WantedRoot::new(&self.config, &self.paths, start);
            self.provisioner.provision(start, wanted_images, kept_root, fence).await?
        };

        begin(Step::Volumes)?;
        volumes::await_project_directory(&self.config, &self.paths, start).await?;
        // The guard keeps the container's volumes from being copied during the rest of the launch.
        let _copy_guard = tokio::select! {
            guard = gate::launch(volumes::names(start)) => guard,
            failure = start.killed() => return Err(failure),
        };
        let mounts = self.resolve_mounts(start, image.as_ref(), image_volumes).await?;

        begin(Step::Fetch)?;
        if !fetches_first && !start.uris().is_empty() {
            let image_config = image.as_ref().map(|(config, _)| config);
            let user = fetch_user(&self.config, start, image_config);
            let fence = fence::of(&self.network, &start.confinement).await?;
            self.fetcher.fetch(start, &sandbox, user, fence).await?;
        }

        begin(Step::Network)?;
        let attachment = self.network.attach(&request, start.killed()).await.map_err(network::failure)?;
        // The addresses of a joined network lead to its owner's task alone.
        if start.launch.joined_network.is_none() {
            network::report_addresses(start.container(), attachment.infos, &start.reports);
        }

        begin(Step::Launch)?;
        // As late as possible, since GPUs are scarce.
        let edits = self.devices.assign(start).await?;
        let is_custom_executor = matches!(start.launch.program, Program::Executor(_));
        let tokens = if is_custom_executor { self.tokens.as_ref() } else { None };
        let prepared = Prepared {
            sandbox: &sandbox.path,
            nested: sandbox.nested.as_deref(),
            image: image.as_ref(),
            network: attachment.network,
            address: attachment.address,
            gateway: attachment.gateway,
            agent_port: attachment.agent_port,
            token: tokens.map(|tokens| tokens.issue(&start.launch.run)),
            sandboxes: self.paths.sandboxes(),
        };

        let runtime = self.runtime.clone();
        let mount_points = self.paths.mount_points();
        let keeper =
            launch::launch(runtime, &self.config, start, &prepared, mounts, edits, mount_points).await?;
        Ok(Started { keeper, namespace: attachment.guard })
    }

    /// Collects a container's mounts: the volumes of its task, its image volumes, and its named volumes.
    async fn resolve_mounts(
        self: &Arc<Self>,
        start: &Arc<Start>,
        image: Option<&(ImageConfig, Rootfs)>,
        image_volumes: Vec<Volume>,
    ) -> Result<volumes::Mounts, LaunchFailure> {
        let mut mounts = volumes::Mounts::default();
        if volumes::has_any(start) {
            let has_image = image.is_some();
            let resolve = move |steps: &Steps, start: &Start| {
                volumes::resolve(&steps.config, &steps.paths, start, has_image)
            };
            mounts = self.blocking(start, resolve).await?;
        }
        if let Some((_, rootfs)) = image
            && volumes::has_paths_to_fill(start)
        {
            let layers = volumes::layers_of(rootfs);
            let fill = move |steps: &Steps, start: &Start| {
                volumes::fill_host_paths(&steps.config, &steps.paths, start, &mounts.volumes, &layers);
                Ok(mounts)
            };
            mounts = self.blocking(start, fill).await?;
        }
        mounts.volumes.extend(image_volumes);

        let named_volumes = volumes::WantedNamedVolumes::of(start).map_err(invalid)?;
        let config = image.map(|(config, _)| config);
        let declared = declared::volumes(&self.config, &start.task, config);
        if named_volumes.is_empty() && (declared.is_empty() || mounts.volumes.is_empty()) {
            return Ok(mounts);
        }

        let user = first_user(&self.config, &start.launch, config).map_err(invalid)?;
        let facts = volumes::ImageFacts {
            layers: image.map(|(_, rootfs)| volumes::layers_of(rootfs)).unwrap_or_default(),
            declared,
            is_root: user.is_none_or(|user| matches!(user.split(':').next(), Some("root" | "0"))),
        };

        let add = move |steps: &Steps, start: &Start| {
            if !named_volumes.is_empty() {
                mounts = named_volumes.add_to(mounts, &steps.paths, start, &facts)?;
            }
            volumes::fill_inner_volumes(&steps.config, start, &mounts, &facts);
            Ok(mounts)
        };
        self.blocking(start, add).await
    }

    /// Runs a step on a blocking thread.
    async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        start: &Arc<Start>,
        step: impl FnOnce(&Steps, &Start) -> Result<T, LaunchFailure> + Send + 'static,
    ) -> Result<T, LaunchFailure> {
        let steps = self.clone();
        let start = start.clone();
        blocking(move || step(&steps, &start)).await?
    }

    /// Undoes `last` and the steps before it.
    pub(super) async fn undo(self: &Arc<Self>, last: Step, container: &ContainerId) {
        let steps = self.clone();
        let id = container.clone();
        if let Err(failure) = blocking(move || steps.undo_blocking(last, &id)).await {
            tracing::warn!(%container, "{}", failure.message);
        }
    }

    /// Undoes `last` and the steps before it. Stops at a step that fails, because its files may be in use and need the
    /// earlier steps. The agent's next start retries.
    fn undo_blocking(&self, last: Step, container: &ContainerId) {
        if is_overlay_container(container) {
            // A network's own container runs without a task. An API call that chose its id was rejected.
            return;
        }
        for (step, name) in UNDO_ORDER.into_iter().filter(|(step, _)| *step <= last) {
            if let Err(why) = self.undo_step(step, container) {
                // The container's processes are gone, so its volumes must not stay in use until the retry.
                if matches!(step, Step::Network | Step::Fetch) {
                    let _ = self.undo_step(Step::Volumes, container);
                }
                return tracing::warn!(%container, step = name, "can't clean up after a container: {why}");
            }
            tracing::debug!(%container, step = name, "undone");
        }
    }

    /// Removes all that a step created, even after an incomplete run. Succeeds if there is nothing to remove.
    fn undo_step(&self, step: Step, container: &ContainerId) -> Result<(), String> {
        match step {
            // The sandbox stays readable until the logic deletes it.
            Step::Sandbox => Ok(()),
            // Mounts go with the container's processes.
            Step::Volumes => NamedVolumes::new(&self.paths).release(container).map_err(|error| error.chain()),
            Step::Isolation => self.network.unregister(container).map_err(|error| error_chain(&error)),
            Step::Image => self.provisioner.remove_rootfs(container),
            Step::Fetch => {
                // Files that are in the sandbox already stay.
                let staging = self.paths.fetch(container);
                images::remove_tree(&staging)
                    .map_err(|error| format!("can't remove {}: {error}", staging.display()))
            }
            Step::Network => self.network.detach(container).map_err(|error| error_chain(&error)),
            Step::Launch => {
                // A container with an invalid id was never launched.
                if let Ok(id) = runtime::ContainerId::new(container.as_str()) {
                    let destroyed = self.runtime.destroy(&id).map_err(|error| error_chain(&error));
                    destroyed.inspect_err(|_| lock(&self.metrics).destroy_errors += 1)?;
                }
                self.devices
                    .records
                    .release(container)
                    .map_err(|error| format!("can't release its GPUs: {error}"))
            }
        }
    }

    /// Cleans up the containers that an earlier agent process left unfinished: all but the known ones. Blocks.
    pub(super) fn undo_unfinished(&self, is_known: impl Fn(&ContainerId) -> bool) {
        let mut leftovers = BTreeSet::from_iter(self.network.containers());
        leftovers.extend(dirs::containers_in(&self.paths.provisioner()));
        leftovers.extend(dirs::containers_in(&self.paths.fetches()));
        leftovers.extend(dirs::containers_in(&NamedVolumes::new(&self.paths).users()));
        leftovers.extend(dirs::containers_in(&self.paths.gpu_records()));
        leftovers.extend(self.runtime.containers().iter().map(|id| ContainerId::new(id.as_str())));
        for container in leftovers.iter().filter(|container| !is_known(container)) {
            self.undo_blocking(Step::Launch, container);
        }
    }
}
