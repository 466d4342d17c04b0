//! Runs containers with the runtime: starts them step by step, follows and kills them, and cleans up.
//!
//! Each container has one async task, which runs the [`steps`] and then [`follow`]s the keeper. The modules here form
//! no import cycle: each takes what it needs as parameters, and none imports this one.

pub(super) mod admission;
mod checks;
mod command;
mod common_limits;
mod container;
mod default_container;
mod devices;
mod dirs;
mod disk_limits;
mod docker;
mod environment;
mod fence;
mod fetch;
mod follow;
mod gpu_records;
mod hooks;
pub(crate) mod host_paths;
mod image;
mod image_users;
mod inventory;
mod join;
mod keeper;
mod kept_root;
mod launch;
mod limits;
mod mount_points;
mod network;
mod oom_scores;
mod outcome;
mod parameters;
mod policy;
mod prepull;
mod privileges;
mod process;
mod provisioner;
mod pulled;
mod pulls;
mod removals;
mod resolution;
mod sandbox;
mod seccomp;
mod spec;
mod start;
mod steps;
mod user;
mod volumes;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ::network::{NetworkManager, is_overlay_container};
use background::spawn_blocking;
use container::{Container, call_runtime};
use devices::DeviceManager;
use fetch::FileFetcher;
use follow::follow;
use gpu_records::GpuRecords;
use images::ImageStore;
use locking::lock;
use model::{ContainerId, Resources};
use runtime::protocol::JoinRequest;
use runtime::{Runtime, Statistics};
use tokio::sync::{Notify, broadcast};
use wire::v1;

use super::executors::ExecutorTokens;
use super::grants::AgentPolicy;
use super::paths::Paths;
use crate::AgentError;
use crate::config::{Config, Overhead};
use crate::containerizer::{ContainerMetrics, Containerizer, EventSink, KillRequest, Pending};
use crate::joined::{InputEnd, JoinError, Joined};
use crate::logic::shortages::HostOomExit;
use crate::logic::{ContainerState, Event, Launch, LaunchFailure, RunId, RunningTask};
use crate::service::disk::DiskGuard;
use crate::service::named_volumes::NamedVolumes;
use crate::service::root_dirs::RootDir;

pub use image_users::images_of_residents;
use outcome::{SharedMetrics, blocking, failed, state_of};
pub(crate) use prepull::Prepuller;
pub(crate) use process::join_request;
pub(crate) use provisioner::LayerWork;
pub(crate) use provisioner::{Eviction, Provisioner};
use removals::Removals;
pub(crate) use sandbox::close_earlier_sandboxes;
use start::Start;
use steps::{Started, Step, Steps};
pub(crate) use volumes::{is_mounted_read_only, mounts_data, project_paths};

/// Pause between two updates of the protected memory, since many containers may start and exit at once.
const PROTECTION_INTERVAL: Duration = Duration::from_secs(1);
/// Longest time between two updates. A reload of systemd resets the settings of its units' cgroups.
const PROTECTION_REFRESH_INTERVAL: Duration = Duration::from_secs(5);
const MAX_QUEUED_OOM_EXITS: usize = 4;

/// Runs containers with the crates `runtime` and `images`. Clones share their state.
#[derive(Clone)]
pub(crate) struct RuntimeContainerizer {
    steps: Arc<Steps>,
    policy: AgentPolicy,
    /// The containers that are starting or running.
    containers: Arc<Mutex<BTreeMap<ContainerId, Arc<Container>>>>,
    removals: Removals,
    /// Notified when a container was started, resized or removed.
    changes: Arc<Notify>,
    oom_exits: broadcast::Sender<HostOomExit>,
}

impl RuntimeContainerizer {
    pub(crate) fn new(
        runtime: Runtime,
        images: ImageStore,
        config: Config,
        tokens: Option<ExecutorTokens>,
        policy: AgentPolicy,
    ) -> Result<RuntimeContainerizer, AgentError> {
        let runtime = Arc::new(runtime);
        let paths = Paths::new(&config.work_dir);
        let metrics = SharedMetrics::default();
        let provisioner = Arc::new(Provisioner::new(images, &config, paths.clone(), metrics.clone()));

        let steps = Steps {
            network: network::manager(runtime.clone(), &config, &paths, &policy)?,
            disk_guard: Arc::new(DiskGuard::new(&config, provisioner.clone(), runtime.clone())),
            provisioner,
            fetcher: FileFetcher::new(&config, paths.clone(), metrics.clone()),
            devices: Arc::new(DeviceManager {
                config: config.devices.clone(),
                records: GpuRecords::new(paths.gpu_records()),
            }),
            config,
            paths,
            runtime,
            tokens,
            metrics,
        };

        Ok(RuntimeContainerizer {
            steps: Arc::new(steps),
            policy,
            containers: Arc::default(),
            removals: Removals::default(),
            changes: Arc::default(),
            oom_exits: broadcast::Sender::new(MAX_QUEUED_OOM_EXITS),
        })
    }

    pub(crate) fn runtime(&self) -> Arc<Runtime> {
        self.steps.runtime.clone()
    }

    pub(crate) fn provisioner(&self) -> Arc<Provisioner> {
        self.steps.provisioner.clone()
    }

    pub(crate) fn prepuller(&self) -> Prepuller {
        Prepuller::new(self.steps.clone(), self.policy.clone())
    }

    /// Protects the containers' requested memory from the host, and the host's reserve from them; never returns.
    pub(crate) async fn maintain_root_cgroup(self) -> Infallible {
        let mut has_warned = false;
        loop {
            let steps = self.steps.clone();
            let update = move || {
                let limited = common_limits::update(&steps.config, &steps.runtime.host().layout);
                steps.runtime.protect_requests().and(limited)
            };
            if let Ok(Err(error)) = blocking(update).await
                && !std::mem::replace(&mut has_warned, true)
            {
                tracing::warn!(
                    "can't update the cgroup around all containers: {}",
                    model::error_chain(&error)
                );
            }
            let _ = tokio::time::timeout(PROTECTION_REFRESH_INTERVAL, self.changes.notified()).await;
            tokio::time::sleep(PROTECTION_INTERVAL).await;
        }
    }

    /// Tells the kernel which container to kill first when their memory runs short; never returns.
    pub(crate) async fn maintain_oom_scores(self) {
        oom_scores::maintain(self.runtime(), self.steps.config.cgroups_root.clone(), self.containers).await;
    }

    /// Creates the handle of a container, and makes it available to kills and other requests.
    fn register(&self, id: &ContainerId) -> Arc<Container> {
        let container = Arc::new(Container::new(id.clone(), self.steps.runtime.clone()));
        lock(&self.containers).insert(id.clone(), container.clone());
        container
    }

    fn find(&self, id: &ContainerId) -> Result<Arc<Container>, JoinError> {
        lock(&self.containers).get(id).cloned().ok_or(JoinError::NotRunning)
    }

    /// Starts a container and follows it until it exits. Returns its last event.
    async fn run(&self, container: &Container, launch: Launch, reports: &EventSink) -> Event {
        let id = container.id();
        let starting = async {
            if let Some(root) = launch.kept_root() {
                self.removals
                    .wait_for_earlier(self.removals.next_number(), &kept_root::removal_key(root))
                    .await;
                self.vacate_root(root).await?;
            }

            let principal = launch.framework.principal.as_deref();
            let confinement = self.policy.confinement(&launch.paths, principal).map_err(failed)?;
            let default = self.steps.config.default_container.as_deref();
            let start = Start::new(launch, default, confinement, container.kill_requests(), reports.clone());
            self.steps.run(start).await
        };
        // Boxed, so that the memory of the start is freed while the container runs.
        let Started { keeper, namespace: _held } = match Box::pin(starting).await {
            Ok(started) => started,
            Err(failure) => return Event::ContainerFailed { container: id.clone(), failure },
        };
        self.changes.notify_one();
        let last_event =
            follow(container, Some(keeper), reports, &self.steps.paths, &self.steps.metrics, &self.oom_exits)
                .await;
        NamedVolumes::new(&self.steps.paths).report_changes(id.clone()).await;
        // After an exit the logic decides when to clean up: the task's terminal status has to be on disk first.
        if matches!(last_event, Event::ContainerFailed { .. } | Event::ContainerLost { .. }) {
            self.steps.undo(Step::Launch, id).await;
        }
        last_event
    }

    async fn vacate_root(&self, root: &str) -> Result<(), LaunchFailure> {
        kept_root::vacate(RootDir::new(&self.steps.paths, root), &self.steps.runtime, &self.removals).await
    }

    async fn remove_root(&self, root: &str) -> Result<(), LaunchFailure> {
        self.vacate_root(root).await?;

        let provisioner = self.provisioner();
        let directory = RootDir::new(&self.steps.paths, root);
        blocking(move || provisioner.remove_kept_root(&directory)).await?.map_err(failed)
    }

    /// Spawns the async task of a container, and reports the last event that it returns. If it panics, the container is
    /// reported as lost, so that the scheduler gets a status.
    fn supervise(
        &self,
        id: ContainerId,
        reports: EventSink,
        task: impl Future<Output = Event> + Send + 'static,
    ) {
        let containerizer = self.clone();
        let task = background::spawn(task);
        background::spawn(async move {
            let last_event = match task.await {
                Ok(last_event) => last_event,
                Err(error) if error.is_cancelled() => return,
                Err(_) => {
                    containerizer.steps.undo(Step::Launch, &id).await;
                    let why = "The agent had an internal error while it supervised the container".to_owned();
                    Event::ContainerLost { container: id.clone(), why }
                }
            };
            lock(&containerizer.containers).remove(&id);
            reports.send(last_event);
        });
    }

    /// Undoes `last` and the steps before it in the background.
    fn undo(&self, last: Step, container: &ContainerId) {
        let containerizer = self.clone();
        let id = container.clone();
        self.removals.spawn(container, async move {
            containerizer.steps.undo(last, &id).await;
            containerizer.changes.notify_one();
        });
    }
}

impl Containerizer for RuntimeContainerizer {
    fn recover(&self) -> Pending<'_, Result<BTreeMap<ContainerId, ContainerState>, String>> {
        let steps = self.steps.clone();
        let recovered = spawn_blocking(move || {
            let recovered = steps.runtime.recover().into_iter().filter_map(|container| {
                // The containers of networks and of the host check belong to no task.
                let id = ContainerId::new(container.id.as_str());
                if is_overlay_container(&id) || id.as_str() == super::isolate::TRIAL_ID {
                    return None;
                }
                Some((id, state_of(&container.state)?))
            });
            let recovered: BTreeMap<_, _> = recovered.collect();
            steps.undo_unfinished(|container| recovered.contains_key(container));
            steps.network.recover();
            recovered
        });
        Box::pin(async { recovered.await.map_err(|error| error.to_string()) })
    }

    fn launch(&self, launch: Launch, reports: EventSink) {
        let containerizer = self.clone();
        let container = self.register(&launch.run.container);
        if let Some(policy) = oom_scores::policy_of_launch(&self.steps.config, &launch) {
            container.set_oom_policy(policy);
        }
        // The id may be reused, so the launch waits for the removals that were requested before it.
        let removals_before = self.removals.next_number();
        self.supervise(container.id().clone(), reports.clone(), async move {
            containerizer.removals.wait_for_earlier(removals_before, container.id()).await;
            containerizer.run(&container, launch, &reports).await
        });
    }

    fn reattach(&self, run: Arc<RunId>, task: Option<RunningTask>, reports: EventSink) {
        let containerizer = self.clone();
        let container = self.register(&run.container);
        self.supervise(run.container.clone(), reports.clone(), async move {
            let id = container.id();
            network::report_addresses(id, containerizer.steps.network.network_infos(id).await, &reports);
            let _held = containerizer.steps.network.reattach(id).await;
            let Steps { config, runtime, paths, metrics, .. } = &*containerizer.steps;
            if let Some(task) = &task {
                oom_scores::recover(config, runtime, &container, task).await;
            }
            let keeper = container.connect().await;
            let last_event =
                follow(&container, keeper, &reports, paths, metrics, &containerizer.oom_exits).await;
            NamedVolumes::new(paths).report_changes(id.clone()).await;
            last_event
        });
    }

    fn kill(&self, container: &ContainerId, request: KillRequest) {
        if let Ok(container) = self.find(container) {
            container.kill(request);
        }
    }

    fn resize(
        &self,
        container: &ContainerId,
        resources: &Resources,
        limits: &BTreeMap<String, v1::value::Scalar>,
    ) {
        let limits = match limits::limits(&self.steps.config, resources, limits, Overhead::default()) {
            Ok(limits) => limits,
            Err(why) => {
                return tracing::warn!(%container, "failed to change the limits of an executor: {why}");
            }
        };
        let Ok(container) = self.find(container) else { return };
        let resized = container.resize(limits);
        let changes = self.changes.clone();
        background::spawn(async move {
            resized.await;
            changes.notify_one();
        });
    }

    fn destroy(&self, container: &ContainerId) {
        self.undo(Step::Launch, container);
    }

    fn release(&self, container: &ContainerId) {
        // Undoing the launch would remove the exit record.
        self.undo(Step::Network, container);
    }

    fn delete_sandbox(&self, container: &ContainerId) {
        let paths = self.steps.paths.clone();
        let run = RunId::of_client(container.clone());
        self.removals.spawn(container, async move {
            let sandbox = paths.sandbox(&run);
            if let Ok(Err(error)) = blocking(move || super::nested_sandboxes::remove(&paths, &run)).await {
                tracing::warn!("can't remove {}: {error}", sandbox.display());
            }
        });
    }

    fn delete_root(&self, root: String) {
        let containerizer = self.clone();
        self.removals.spawn(&kept_root::removal_key(&root), async move {
            tracing::info!(root, "deleting a kept root");
            // After a failure, the agent's next start finds the root again.
            if let Err(failure) = containerizer.remove_root(&root).await {
                lock(&containerizer.steps.metrics).rootfs_errors += 1;
                tracing::warn!(root, "can't delete a kept root: {}", failure.message);
            }
        });
    }

    fn wait_for_removals(&self) -> Pending<'_, ()> {
        Box::pin(async move {
            self.removals.wait_for_all().await;
            let network = self.steps.network.clone();
            // If this fails, the agent's next start removes them.
            let _ = blocking(move || network.shut_down()).await;
        })
    }

    fn join<'a>(
        &'a self,
        container: &'a ContainerId,
        command: JoinRequest,
    ) -> Pending<'a, Result<Joined, JoinError>> {
        let command = process::permitted(&self.steps.config, command);
        Box::pin(async move { join::join(&*self.find(container)?, command).await })
    }

    fn open_input<'a>(&'a self, container: &'a ContainerId) -> Pending<'a, Result<InputEnd, JoinError>> {
        Box::pin(async move { join::open_input(&*self.find(container)?).await })
    }

    fn close_input<'a>(&'a self, container: &'a ContainerId) -> Pending<'a, Result<(), JoinError>> {
        Box::pin(async move { join::close_input(&*self.find(container)?).await })
    }

    fn signal<'a>(&'a self, container: &'a ContainerId, signal: i32) -> Pending<'a, Result<(), JoinError>> {
        Box::pin(async move { join::signal(&*self.find(container)?, signal).await })
    }

    fn raise_memory_limit<'a>(
        &'a self,
        container: &'a ContainerId,
        bytes: u64,
    ) -> Pending<'a, Result<(), JoinError>> {
        Box::pin(async move {
            let container = self.find(container)?;
            let raised = join::raise_memory_limit(&container, bytes).await;
            oom_scores::disable_group_kill(&self.steps.runtime, &container).await;
            raised
        })
    }

    fn statistics<'a>(&'a self, container: &'a ContainerId) -> Pending<'a, Option<Statistics>> {
        Box::pin(async move {
            let statistics = call_runtime(&self.steps.runtime, container, Runtime::statistics).await?;
            let mut statistics = statistics
                .inspect_err(|error| tracing::debug!(%container, "{}", model::error_chain(error)))
                .ok()?;
            // On a hybrid cgroup host, only the keeper has the memory pressure counters.
            if statistics.pressure_low.is_none()
                && let Ok(container) = self.find(container)
                && let Some(from_keeper) = follow::keeper_statistics(&container).await
            {
                statistics.pressure_low = from_keeper.pressure_low;
                statistics.pressure_medium = from_keeper.pressure_medium;
                statistics.pressure_critical = from_keeper.pressure_critical;
            }
            // A container without cgroups has no statistics.
            (statistics != Statistics::default()).then_some(statistics)
        })
    }

    fn gpus(&self) -> Pending<'_, BTreeMap<ContainerId, Vec<String>>> {
        let devices = self.steps.devices.clone();
        Box::pin(async move {
            let read = blocking(move || devices.records.lock().read()).await;
            let holders = read.ok().and_then(Result::ok).unwrap_or_default().into_iter();
            holders.map(|(id, held)| (id, held.into_iter().map(|gpu| gpu.name).collect())).collect()
        })
    }

    fn host_oom_exits(&self) -> Option<broadcast::Receiver<HostOomExit>> {
        Some(self.oom_exits.subscribe())
    }

    fn metrics(&self) -> ContainerMetrics {
        let (fetch_cache_limit, fetch_cache_used) = self.steps.fetcher.cache_sizes();
        ContainerMetrics { fetch_cache_limit, fetch_cache_used, ..lock(&self.steps.metrics).clone() }
    }

    fn network(&self) -> Option<&NetworkManager> {
        Some(&self.steps.network)
    }
}
