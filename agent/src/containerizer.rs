//! The interface between the agent's logic and the container runtime; tests and simulations implement it with fakes.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use model::{ContainerId, Resources};
use network::NetworkManager;
use runtime::KillReason;
use runtime::protocol::JoinRequest;
use serving::metrics::Timer;
use tokio::sync::{broadcast, mpsc};
use wire::v1;

use crate::joined::{InputEnd, JoinError, Joined};
use crate::logic::shortages::HostOomExit;
use crate::logic::{ContainerState, Event, Launch, RunId, RunningTask};

/// Sends events of containers to the agent's event loop.
#[derive(Clone, Debug)]
pub struct EventSink(pub(crate) mpsc::UnboundedSender<Event>);

impl EventSink {
    /// Sends an event, without waiting.
    pub fn send(&self, event: Event) {
        // Fails when the agent stops.
        let _ = self.0.send(event);
    }
}

/// Counters since the process started.
#[derive(Clone, Debug)]
pub struct ContainerMetrics {
    /// Duration of image pulls, successful or not. Mesos: over the last hour.
    pub pulls: Timer,
    /// Containers that could not be killed or removed completely.
    pub destroy_errors: u64,
    /// Root filesystems that could not be removed.
    pub rootfs_errors: u64,
    /// Tasks whose files were all fetched.
    pub fetches_succeeded: u64,
    pub fetches_failed: u64,
    /// Size limit and current size of the fetcher's cache, in bytes.
    pub fetch_cache_limit: u64,
    pub fetch_cache_used: u64,
}

impl ContainerMetrics {
    /// Records the duration of a pull. `finished_at` counts from the start of the process.
    pub fn record_pull(&mut self, finished_at: Duration, duration: Duration) {
        self.pulls.add(model::Instant::ZERO + finished_at, duration);
    }
}

impl Default for ContainerMetrics {
    fn default() -> ContainerMetrics {
        ContainerMetrics {
            pulls: Timer::new(Duration::from_secs(3600)),
            destroy_errors: 0,
            rootfs_errors: 0,
            fetches_succeeded: 0,
            fetches_failed: 0,
            fetch_cache_limit: 0,
            fetch_cache_used: 0,
        }
    }
}

/// An image pull in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImagePull {
    /// The container that needs the image.
    pub run: Arc<RunId>,
    /// The image name as given in the task.
    pub image: String,
    /// Bytes downloaded so far.
    pub done: u64,
    /// Total size of the layers that are not in the store.
    pub total: u64,
}

#[derive(Clone, Copy, Debug)]
pub struct KillRequest {
    /// Time between SIGTERM and SIGKILL.
    pub grace: Duration,
    /// The cause for the exit record, unless it is an ordinary kill.
    pub why: Option<KillReason>,
}

impl KillRequest {
    pub(crate) fn for_disk_usage(grace: Duration) -> Self {
        Self { grace, why: Some(KillReason::DiskQuota) }
    }
}

pub type Pending<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Runs containers. No method blocks: results come through a future or the [`EventSink`].
pub trait Containerizer: Send + Sync {
    /// Finds the containers of an earlier agent process, with their current state.
    fn recover(&self) -> Pending<'_, Result<BTreeMap<ContainerId, ContainerState>, String>>;

    /// Starts the container of an executor, a task or an API call. Reports in this order: `ContainerConnected` (once,
    /// if its address isn't the host's), `ContainerPrepared` (at most once), `ContainerStarted` (at most once), and
    /// finally exactly one of `ContainerExited`, `ContainerFailed` (after it is cleaned up) and `ContainerLost`.
    fn launch(&self, launch: Launch, reports: EventSink);

    /// Resumes following a recovered container. Reports the same events as a launch, except `ContainerPrepared`.
    fn reattach(&self, run: Arc<RunId>, task: Option<RunningTask>, reports: EventSink);

    /// Kills a container, even while it is starting. Unknown containers are ignored.
    fn kill(&self, container: &ContainerId, request: KillRequest);

    /// Changes the resources and limits of a container, unless it has exited.
    fn resize(
        &self,
        container: &ContainerId,
        resources: &Resources,
        limits: &BTreeMap<String, v1::value::Scalar>,
    );

    /// Kills a container and removes everything but its sandbox. A later launch with the same id waits for this, and
    /// for `release` and `delete_sandbox`.
    fn destroy(&self, container: &ContainerId);

    /// Cleans up after a container that has exited, but keeps its exit record and sandbox.
    fn release(&self, container: &ContainerId);

    /// Deletes the sandbox of a container that an API call launched.
    fn delete_sandbox(&self, container: &ContainerId);

    /// Deletes a kept root in the background. A later launch with the same root waits for this.
    fn delete_root(&self, root: String);

    /// Waits for all removals in progress, and tears down unused networks. Called when the agent stops.
    fn wait_for_removals(&self) -> Pending<'_, ()>;

    /// Runs an additional command in a container, like `docker exec`.
    fn join<'a>(
        &'a self,
        container: &'a ContainerId,
        command: JoinRequest,
    ) -> Pending<'a, Result<Joined, JoinError>>;

    /// Opens the stdin of a container's main command. It stays open until `close_input`.
    fn open_input<'a>(&'a self, container: &'a ContainerId) -> Pending<'a, Result<InputEnd, JoinError>>;

    fn close_input<'a>(&'a self, container: &'a ContainerId) -> Pending<'a, Result<(), JoinError>>;

    /// Sends a signal to a container's main command.
    fn signal<'a>(&'a self, container: &'a ContainerId, signal: i32) -> Pending<'a, Result<(), JoinError>>;

    /// Raises the memory limit of a running container beyond its resources.
    fn raise_memory_limit<'a>(
        &'a self,
        container: &'a ContainerId,
        bytes: u64,
    ) -> Pending<'a, Result<(), JoinError>>;

    /// Resource usage of a container, if available.
    fn statistics<'a>(&'a self, container: &'a ContainerId) -> Pending<'a, Option<runtime::Statistics>>;

    /// Subscribes to the exits of containers that were hit by the host's lack of memory, if these are known.
    fn host_oom_exits(&self) -> Option<broadcast::Receiver<HostOomExit>> {
        None
    }

    /// The CDI names of the GPUs that each container holds.
    fn gpus(&self) -> Pending<'_, BTreeMap<ContainerId, Vec<String>>>;

    fn metrics(&self) -> ContainerMetrics;

    /// The containers' networks; none if all use the host's.
    fn network(&self) -> Option<&NetworkManager>;
}

/// The agent's local images.
pub trait ImageCache: Send + Sync {
    /// Removes unused images, except the named ones.
    fn prune(&self, excluded: Vec<String>) -> Pending<'_, Result<(), String>>;

    fn pulls(&self) -> Vec<ImagePull>;
}
