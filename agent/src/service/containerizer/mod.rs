//! Runs containers with the runtime: starts them step by step, follows and kills them, and cleans up.
//!
//! [`steps`] lists the steps of a start, each in a file of its own. Each container has one async task that follows it.

mod checks;
mod command;
mod environment;
mod fence;
mod fetch;
mod follow;
mod host_paths;
mod image;
mod join;
mod keeper;
mod launch;
mod limits;
mod network;
mod outcome;
mod parameters;
mod policy;
mod privileges;
mod process;
mod protect;
mod prune;
mod pulls;
mod removals;
mod resize;
mod sandbox;
mod spec;
mod steps;
mod volumes;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use images::{ImageStore, PrunePolicy};
use model::{ContainerId, Resources};
use runtime::protocol::JoinRequest;
use runtime::{KillReason, Limits, NetworkNamespace, Runtime, Statistics};
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::spawn_blocking;
use wire::{link, v1};

use super::executors::ExecutorTokens;
use super::grants::AgentPolicy;
use super::paths::Paths;
use crate::AgentError;
use crate::config::Config;
use crate::containerizer::{
    ConnectedInterface, ContainerTally, Containerizer, EventSink, ExecutorSocket, ImagePull,
    IsolatedContainer, Pending,
};
use crate::joined::{InputEnd, JoinError, Joined};
use crate::logic::{ContainerExit, ContainerState, Event, Launch, LaunchFailure, RunId};

use fetch::FileFetcher;
use network::{BuiltInNetwork, CniNetworks, NamedNetworks, NetworkIsolation, VirtualAddresses};
use outcome::{LOST, exit_of, failed, failure_of, invalid, killed};
pub(crate) use process::join_request;
use pulls::Pulls;
use removals::Removals;
pub(crate) use sandbox::close_earlier_sandboxes;
use steps::{PREPARING_STEPS, STEPS, Start, Step};

/// A request to kill a container.
#[derive(Clone, Copy, Debug)]
struct KillRequest {
    grace: Duration,
    why: Option<KillReason>,
}

/// Receives the latest request to kill a container, if any.
type KillReceiver = watch::Receiver<Option<KillRequest>>;

/// A container that is starting or running.
struct ContainerControl {
    kill: watch::Sender<Option<KillRequest>>,
    /// Locked during any further connection to its keeper.
    request_lock: Arc<tokio::sync::Mutex<()>>,
    /// New limits that its keeper doesn't know yet.
    limits: Option<Limits>,
}

/// Runs containers with the crates `runtime` and `images`.
#[derive(Clone)]
pub(crate) struct RuntimeContainerizer(Arc<Shared>);

/// State shared by all containers.
struct Shared {
    runtime: Runtime,
    images: ImageStore,
    network: BuiltInNetwork,
    named: NamedNetworks,
    /// Networks of plugins that the operator has configured.
    cni: Option<CniNetworks>,
    virtual_addresses: VirtualAddresses,
    isolation: NetworkIsolation,
    fetcher: FileFetcher,
    paths: Paths,
    config: Config,
    /// Creates tokens of custom executors, if there is a key for them.
    tokens: Option<ExecutorTokens>,
    policy: AgentPolicy,
    controls: Mutex<BTreeMap<ContainerId, ContainerControl>>,
    pulls: Pulls,
    removals: Removals,
    /// Notified when a container was started or removed.
    changes: Notify,
    tally: Mutex<ContainerTally>,
    /// Start of the clock for times in the tally.
    began: Instant,
}

impl Shared {
    /// Counters are valid even if a thread panicked with the lock.
    fn lock_tally(&self) -> MutexGuard<'_, ContainerTally> {
        self.tally.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn controls(&self) -> MutexGuard<'_, BTreeMap<ContainerId, ContainerControl>> {
        self.controls.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl RuntimeContainerizer {
    pub(crate) fn new(
        runtime: Runtime,
        images: ImageStore,
        config: Config,
        paths: Paths,
        tokens: Option<ExecutorTokens>,
        policy: AgentPolicy,
    ) -> Result<RuntimeContainerizer, AgentError> {
        let (runtime_dir, work_dir) = (&config.runtime_dir, &config.work_dir);
        let cni = config.networks.cni.as_ref().map(|cni| CniNetworks::new(cni, runtime_dir, work_dir));
        let cni = cni.transpose().map_err(AgentError::Cni)?;
        let named = NamedNetworks::new(&config);
        Ok(RuntimeContainerizer(Arc::new(Shared {
            runtime,
            images,
            network: BuiltInNetwork::new(config.networks.clone(), runtime_dir, named.published()),
            named,
            cni,
            virtual_addresses: VirtualAddresses::new(&config),
            isolation: NetworkIsolation::new(&config),
            fetcher: FileFetcher::new(&config, &paths),
            paths,
            config,
            tokens,
            policy,
            controls: Mutex::default(),
            pulls: Pulls::default(),
            removals: Removals::default(),
            changes: Notify::new(),
            tally: Mutex::default(),
            began: Instant::now(),
        })))
    }

    /// Converts a keeper's exit record, and counts incomplete cleanups.
    fn exit(&self, record: &runtime::ExitRecord) -> ContainerExit {
        self.0.lock_tally().destroy_errors += u64::from(!record.left_behind.is_empty());
        exit_of(record)
    }

    /// Registers a container, so that it can be killed.
    fn register(&self, container: &ContainerId) -> KillReceiver {
        let (sender, kill) = watch::channel(None);
        let control = ContainerControl { kill: sender, request_lock: Arc::default(), limits: None };
        self.0.controls().insert(container.clone(), control);
        kill
    }

    fn request_kill(&self, container: &ContainerId, request: KillRequest) {
        if let Some(control) = self.0.controls().get(container) {
            control.kill.send_replace(Some(request));
        }
    }

    /// Runs blocking work on another thread.
    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Shared) -> T + Send + 'static,
    ) -> Result<T, LaunchFailure> {
        let shared = self.0.clone();
        spawn_blocking(move || work(&shared))
            .await
            .map_err(|error| failed(format!("The agent is ending: {error}")))
    }

    /// Starts a container and follows it until its end. Earlier removals with its id, whose numbers are below
    /// `removals`, are done before.
    async fn run_container(self, launch: Launch, kill: KillReceiver, removals: u64, reports: EventSink) {
        let container = launch.run.container.clone();
        self.0.removals.wait_for_earlier(removals, &container).await;
        let confinement =
            match self.0.policy.confinement(&launch.paths, launch.framework.principal.as_deref()) {
                Ok(confinement) => confinement,
                Err(why) => {
                    self.0.controls().remove(&container);
                    return reports.send(Event::ContainerFailed { container, failure: failed(why) });
                }
            };
        // Drops all that only the start needs.
        let (started, mut kill, keeper, _network) = {
            let mut start = Start::new(self.clone(), launch, confinement, kill, reports.clone());
            let started = start.run().await;
            (started, start.kill, start.keeper, start.held)
        };
        let last = match started {
            Ok(()) => {
                self.0.changes.notify_one();
                let last = self.follow(&container, keeper, &mut kill, &reports).await;
                // After an exit the logic decides when to clean up: the task's end has to be on disk first.
                if matches!(last, Event::ContainerFailed { .. } | Event::ContainerLost { .. }) {
                    self.undo(STEPS, &container).await;
                }
                last
            }
            Err(failure) => Event::ContainerFailed { container: container.clone(), failure },
        };
        self.0.controls().remove(&container);
        reports.send(last);
    }

    /// Follows a container that was started by an earlier agent process.
    async fn reattach_container(self, container: ContainerId, mut kill: KillReceiver, reports: EventSink) {
        let _network = self.resume_network(&container, &reports).await;
        let keeper = self.connect(&container).await;
        let last = self.follow(&container, keeper, &mut kill, &reports).await;
        self.0.controls().remove(&container);
        reports.send(last);
    }

    /// Runs the async task of a container. If it panics, the container is reported as lost, so that the scheduler gets
    /// a status.
    fn spawn(
        &self,
        container: ContainerId,
        run: impl Future<Output = ()> + Send + 'static,
        reports: EventSink,
    ) {
        let (own, task) = (self.clone(), tokio::spawn(run));
        tokio::spawn(async move {
            if task.await.is_err_and(|error| error.is_panic()) {
                own.undo(STEPS, &container).await;
                let why = "The agent failed while it looked after the container".to_owned();
                reports.send(Event::ContainerLost { container, why });
            }
        });
    }

    /// Undoes steps of a container, the last one first.
    async fn undo(&self, steps: &'static [&'static dyn Step], container: &ContainerId) {
        let name = container.clone();
        if let Err(failure) = self.blocking(move |shared| steps::undo(steps, shared, &name)).await {
            tracing::warn!(%container, "{}", failure.message);
        }
    }
}

impl Containerizer for RuntimeContainerizer {
    fn recover(&self) -> Pending<'_, Result<BTreeMap<ContainerId, ContainerState>, String>> {
        let shared = self.0.clone();
        Box::pin(async move {
            let found = spawn_blocking(move || {
                let found = launch::find(&shared.runtime);
                steps::undo_unfinished(&shared, |container| found.contains_key(container));
                shared.named.recover(&shared);
                shared.virtual_addresses.remove_stale_tables();
                shared.maintain_networks();
                found
            });
            found.await.map_err(|error| error.to_string())
        })
    }

    fn launch(&self, launch: Launch, reports: EventSink) {
        let (container, removals) = (launch.run.container.clone(), self.0.removals.next_number());
        let kill = self.register(&container);
        let run = self.clone().run_container(launch, kill, removals, reports.clone());
        self.spawn(container, Box::pin(run), reports);
    }

    fn reattach(&self, run: Arc<RunId>, reports: EventSink) {
        let (container, kill) = (run.container.clone(), self.register(&run.container));
        let following = self.clone().reattach_container(container.clone(), kill, reports.clone());
        self.spawn(container, following, reports);
    }

    fn kill(&self, container: &ContainerId, grace: Duration) {
        self.request_kill(container, KillRequest { grace, why: None });
    }

    fn evict(&self, container: &ContainerId) {
        self.request_kill(container, KillRequest { grace: Duration::ZERO, why: Some(KillReason::DiskQuota) });
    }

    fn resize(
        &self,
        container: &ContainerId,
        resources: &Resources,
        limits: &BTreeMap<String, v1::value::Scalar>,
    ) {
        self.resize_container(container, resources, limits);
    }

    fn destroy(&self, container: &ContainerId) {
        self.remove(container, |shared, container| steps::undo(STEPS, shared, container));
    }

    fn release(&self, container: &ContainerId) {
        self.remove(container, |shared, container| steps::undo(PREPARING_STEPS, shared, container));
    }

    fn delete_sandbox(&self, container: &ContainerId) {
        self.remove(container, |shared, container| {
            let sandbox = shared.paths.sandbox(&RunId::of_client(container.clone()));
            if let Err(error) = images::remove_tree(&sandbox) {
                tracing::warn!("can't remove {}: {error}", sandbox.display());
            }
        });
    }

    fn writable(&self, container: &ContainerId) -> Option<PathBuf> {
        let directory = self.0.paths.rootfs(container);
        // Overlayfs creates this directory when it is mounted; without an overlay, `upper` contains the image itself.
        directory.join("work/work").is_dir().then(|| directory.join("upper"))
    }

    fn statistics(&self, container: &ContainerId) -> Pending<'_, Option<Statistics>> {
        let container = container.clone();
        Box::pin(async move {
            let id = runtime::ContainerId::new(container.as_str()).ok()?;
            let read = self.blocking(move |shared| shared.runtime.statistics(&id)).await.ok()?;
            let mut read = read
                .inspect_err(|error| tracing::debug!(%container, "{}", model::error_chain(error)))
                .ok()?;
            if read.pressure_low.is_none()
                && let Some(more) = self.keeper_statistics(&container).await
            {
                read.pressure_low = more.pressure_low;
                read.pressure_medium = more.pressure_medium;
                read.pressure_critical = more.pressure_critical;
            }
            // A container without cgroups has no statistics.
            (read != Statistics::default()).then_some(read)
        })
    }

    fn join(&self, container: &ContainerId, command: JoinRequest) -> Pending<'_, Result<Joined, JoinError>> {
        Box::pin(self.join_container(container.clone(), command))
    }

    fn input(&self, container: &ContainerId) -> Pending<'_, Result<InputEnd, JoinError>> {
        Box::pin(self.input_of(container.clone()))
    }

    fn end_input(&self, container: &ContainerId) -> Pending<'_, ()> {
        Box::pin(self.end_input_of(container.clone()))
    }

    fn signal(&self, container: &ContainerId, signal: i32) -> Pending<'_, Result<(), JoinError>> {
        Box::pin(self.signal_container(container.clone(), signal))
    }

    fn container_at(&self, address: IpAddr) -> Pending<'_, Option<ContainerId>> {
        Box::pin(self.0.network.container_at(address))
    }

    fn gateway(&self) -> watch::Receiver<Option<Ipv4Addr>> {
        self.0.network.gateway()
    }

    fn report_networks(&self, reports: EventSink) {
        self.0.named.report_to(reports);
    }

    fn assign_networks(&self, assignments: link::NetworkAssignments) {
        self.0.named.assign(assignments);
    }

    fn set_virtual_addresses(&self, addresses: link::VirtualAddresses) {
        self.0.virtual_addresses.receive(addresses);
    }

    fn isolate(&self, message: link::Isolation) {
        self.0.isolation.receive(message);
    }

    fn isolation(&self, container: &ContainerId) -> Pending<'_, Option<IsolatedContainer>> {
        Box::pin(self.isolation_of(container.clone()))
    }

    fn interfaces(&self, container: &ContainerId) -> Pending<'_, Vec<ConnectedInterface>> {
        Box::pin(self.interfaces_of(container.clone()))
    }

    fn network_namespace(&self, container: &ContainerId) -> Pending<'_, Option<NetworkNamespace>> {
        let id = runtime::ContainerId::new(container.as_str());
        Box::pin(async move {
            let id = id.ok()?;
            self.blocking(move |shared| shared.runtime.network_namespace(&id)).await.ok()?.ok()
        })
    }

    fn executor_sockets(&self) -> mpsc::UnboundedReceiver<ExecutorSocket> {
        self.0.named.executor_sockets()
    }

    fn prune_images(&self, excluded: Vec<String>) -> Pending<'_, Result<(), String>> {
        Box::pin(self.prune(excluded, |keep| PrunePolicy {
            unused_for: Some(Duration::ZERO),
            keep,
            ..PrunePolicy::default()
        }))
    }

    fn pulls(&self) -> Vec<ImagePull> {
        self.0.pulls.list()
    }

    fn tally(&self) -> ContainerTally {
        ContainerTally { fetch_cache: self.0.fetcher.cache.sizes(), ..self.0.lock_tally().clone() }
    }

    fn wait_for_removals(&self) -> Pending<'_, ()> {
        Box::pin(async move {
            self.0.removals.wait_for_all().await;
            // If it fails, the next start of the agent removes them.
            let leave = |shared: &Shared| {
                shared.named.leave_unused(shared);
                shared.network.leave_unused();
                shared.isolation.leave_unused(shared);
                shared.virtual_addresses.leave_unused(shared);
            };
            let _ = self.blocking(leave).await;
        })
    }
}
