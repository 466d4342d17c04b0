//! The agent's handle on a container that is starting or running: kill requests, connections to its keeper, and
//! changes of its limits.

use std::sync::{Arc, Mutex, OnceLock};

use locking::lock;
use model::ContainerId;
use runtime::{ContainerOutcome, Limits, Runtime};
use tokio::sync::{Mutex as AsyncMutex, MutexGuard, watch};

use super::keeper::KeeperConnection;
use super::outcome::blocking;
use crate::containerizer::KillRequest;
use crate::logic::oom_policy::OomPolicy;

/// Receives the latest request to kill a container, if any.
pub(super) type KillReceiver = watch::Receiver<Option<KillRequest>>;

pub(super) struct Container {
    id: ContainerId,
    runtime: Arc<Runtime>,
    kill: watch::Sender<Option<KillRequest>>,
    /// Held during each request to the keeper.
    request_lock: AsyncMutex<()>,
    /// New limits that the keeper doesn't know yet.
    pending_limits: Mutex<Option<Limits>>,
    /// Only the container of a task has one.
    oom_policy: OnceLock<OomPolicy>,
}

impl Container {
    pub(super) fn new(id: ContainerId, runtime: Arc<Runtime>) -> Container {
        Container {
            id,
            runtime,
            kill: watch::Sender::new(None),
            request_lock: AsyncMutex::new(()),
            pending_limits: Mutex::new(None),
            oom_policy: OnceLock::new(),
        }
    }

    pub(super) fn id(&self) -> &ContainerId {
        &self.id
    }

    pub(super) fn oom_policy(&self) -> Option<OomPolicy> {
        self.oom_policy.get().copied()
    }

    pub(super) fn set_oom_policy(&self, policy: OomPolicy) {
        self.oom_policy.get_or_init(|| policy);
    }

    /// Publishes a kill request to the receivers of `kill_requests`, replacing any earlier one.
    pub(super) fn kill(&self, request: KillRequest) {
        self.kill.send_replace(Some(request));
    }

    pub(super) fn kill_requests(&self) -> KillReceiver {
        self.kill.subscribe()
    }

    /// Connects to the keeper, if it is running.
    pub(super) async fn connect(&self) -> Option<KeeperConnection> {
        let stream = call_runtime(&self.runtime, &self.id, Runtime::connect).await?.ok()?;
        KeeperConnection::new(stream).ok()
    }

    /// Connects for a single request; others wait until the guard is dropped. With more than eight connections a keeper
    /// closes the oldest, which is the one that follows the task.
    pub(super) async fn connect_locked(&self) -> Option<(KeeperConnection, MutexGuard<'_, ()>)> {
        let guard = self.request_lock.lock().await;
        Some((self.connect().await?, guard))
    }

    /// Reads the keeper's exit record.
    pub(super) async fn outcome(&self) -> Option<ContainerOutcome> {
        call_runtime(&self.runtime, &self.id, Runtime::outcome).await?
    }

    /// Sets new limits; the future applies them. Of several changes in flight, the latest one wins.
    pub(super) fn resize(self: Arc<Self>, limits: Limits) -> impl Future<Output = ()> {
        *lock(&self.pending_limits) = Some(limits);
        async move {
            let _guard = self.request_lock.lock().await;
            let Some(limits) = lock(&self.pending_limits).take() else { return };
            let resized = call_runtime(&self.runtime, &self.id, move |runtime, id| {
                // The process limit stays as at the start: today's default may be below what the container uses.
                let pids_max = runtime.statistics(id).map_or(limits.pids_max, |usage| usage.pids_limit);
                let limits = Limits { pids_max, ..limits };

                // Executors often exit just after their last task.
                let has_exited = || !runtime.has_keeper(id) || runtime.outcome(id).is_some();
                runtime.resize(id, &limits).or_else(|error| if has_exited() { Ok(()) } else { Err(error) })
            });
            if let Some(Err(error)) = resized.await {
                let why = model::error_chain(&error);
                tracing::warn!(container = %self.id, "failed to change the limits of an executor: {why}");
            }
        }
    }
}

/// Calls the runtime on a blocking thread. None if the id is not valid for the runtime, or the agent is stopping.
pub(super) async fn call_runtime<T: Send + 'static>(
    runtime: &Arc<Runtime>,
    container: &ContainerId,
    call: impl FnOnce(&Runtime, &runtime::ContainerId) -> T + Send + 'static,
) -> Option<T> {
    let id = runtime::ContainerId::new(container.as_str()).ok()?;
    let runtime = runtime.clone();
    blocking(move || call(&runtime, &id)).await.ok()
}
