//! The event loop: the only place that changes the state. It applies events, and executes their effects in order.

use std::path::PathBuf;
use std::sync::{Arc, mpsc as blocking};
use std::time::Duration;

use api::stored_logs::LogQuery;
use background::{JoinHandle, Loops, spawn_blocking};
use model::problems::Unreadiness;
use model::{AgentId, ContainerId};
use serving::clock;
use tokio::sync::{mpsc, oneshot, watch};

use super::checkpoint::CheckpointCommand;
use super::collector::Job;
use super::executors::{CallRefusal, ExecutorCall, ExecutorStreams};
use super::master_link::LinkCommand;
use super::waiters::Waiters;
use crate::AgentError;
use crate::containerizer::{Containerizer, EventSink, KillRequest};
use crate::logic::{
    ClientLaunch, ClientLaunchError, Effect, Ending, Event, FinishedSandbox, FoundSandbox, LaunchFailure,
    Recovered, RunId, RunName, SelectedLogs, State, View,
};

/// Timeout for removals of containers when the agent stops.
const REMOVALS_TIMEOUT: Duration = Duration::from_secs(60);

/// Input of the event loop.
#[derive(Debug)]
pub(crate) enum Input {
    Event(Event),
    /// A request for a snapshot of the state.
    View(oneshot::Sender<Arc<View>>),
    /// A request for a run.
    FindRun(RunName, oneshot::Sender<Option<Arc<RunId>>>),
    /// A request for the run of a sandbox.
    FindSandbox(RunName, oneshot::Sender<Option<FoundSandbox>>),
    /// A request for the runs whose output is on disk.
    StoredLogs(Box<LogQuery>, oneshot::Sender<SelectedLogs>),
    /// A request for the sandboxes that wait for garbage collection.
    FinishedSandboxes(oneshot::Sender<Vec<FinishedSandbox>>),
    /// A request to wait for the exit of a container.
    Wait(ContainerId, oneshot::Sender<Ending>),
    /// A request to launch a container, which is checked and applied in one step.
    Launch(Box<ClientLaunch>, oneshot::Sender<Result<Started, ClientLaunchError>>),
    /// An executor's call, which is checked and applied in one step.
    ExecutorCall(Box<ExecutorCall>, oneshot::Sender<Result<(), CallRefusal>>),
}

/// Receives the result of a container's start.
type Started = oneshot::Receiver<Result<(), LaunchFailure>>;

/// Why a container could not be launched for a client.
#[derive(Debug)]
pub(crate) enum LaunchError {
    Refused(ClientLaunchError),
    Failed(LaunchFailure),
}

/// Access to the event loop: requests snapshots of the state, and sends operators' commands.
#[derive(Clone, Debug)]
pub(crate) struct Handle(mpsc::Sender<Input>);

impl Handle {
    pub(crate) fn new(inputs: mpsc::Sender<Input>) -> Handle {
        Handle(inputs)
    }

    /// Sends an event to the loop; false if the agent has stopped.
    pub(crate) async fn send(&self, event: Event) -> bool {
        self.0.send(Input::Event(event)).await.is_ok()
    }

    /// Sends a request and waits for its response. This and all methods below return none if the agent stops first.
    async fn request<T>(&self, input: impl FnOnce(oneshot::Sender<T>) -> Input) -> Option<T> {
        let (sender, response) = oneshot::channel();
        self.0.send(input(sender)).await.ok()?;
        response.await.ok()
    }

    pub(crate) async fn view(&self) -> Option<Arc<View>> {
        self.request(Input::View).await
    }

    /// See [`State::find_run`]. The outer `None` means that the agent has stopped, the inner one that there is no such run.
    pub(crate) async fn find_run(&self, name: RunName) -> Option<Option<Arc<RunId>>> {
        self.request(|response| Input::FindRun(name, response)).await
    }

    /// See [`State::find_sandbox`]. The outer `None` means that the agent has stopped, the inner one that nothing matches.
    pub(crate) async fn find_sandbox(&self, name: RunName) -> Option<Option<FoundSandbox>> {
        self.request(|response| Input::FindSandbox(name, response)).await
    }

    /// See [`State::finished_sandboxes`].
    pub(crate) async fn finished_sandboxes(&self) -> Option<Vec<FinishedSandbox>> {
        self.request(Input::FinishedSandboxes).await
    }

    /// See [`State::stored_logs`].
    pub(crate) async fn stored_logs(&self, query: LogQuery) -> Option<SelectedLogs> {
        self.request(|response| Input::StoredLogs(Box::new(query), response)).await
    }

    /// Waits for a container to exit, if it exists.
    pub(crate) async fn ending(&self, container: ContainerId) -> Option<Ending> {
        self.request(|response| Input::Wait(container, response)).await
    }

    /// Launches a container, and waits until its command runs.
    pub(crate) async fn launch(&self, launch: ClientLaunch) -> Option<Result<(), LaunchError>> {
        match self.request(|response| Input::Launch(Box::new(launch), response)).await? {
            Ok(started) => Some(started.await.ok()?.map_err(LaunchError::Failed)),
            Err(refusal) => Some(Err(LaunchError::Refused(refusal))),
        }
    }

    /// Applies an executor's call if it is allowed.
    pub(crate) async fn call(&self, call: ExecutorCall) -> Option<Result<(), CallRefusal>> {
        self.request(|response| Input::ExecutorCall(Box::new(call), response)).await
    }
}

/// The event loop, and all components that execute effects.
pub(crate) struct EventLoop {
    pub(crate) state: State,
    pub(crate) work_dir: PathBuf,
    pub(crate) link: mpsc::UnboundedSender<LinkCommand>,
    pub(crate) link_task: JoinHandle<()>,
    pub(crate) disk: blocking::Sender<CheckpointCommand>,
    pub(crate) disk_thread: std::thread::JoinHandle<()>,
    pub(crate) containers: Arc<dyn Containerizer>,
    pub(crate) executors: ExecutorStreams,
    pub(crate) reports: EventSink,
    pub(crate) agent_id: watch::Sender<Option<AgentId>>,
    pub(crate) registered: watch::Sender<bool>,
    pub(crate) gone: watch::Sender<bool>,
    pub(crate) disk_watch_interval: Duration,
    /// The collector's queue of runs to delete.
    pub(crate) garbage: mpsc::UnboundedSender<Job>,
    /// The collector, and the measurement of disk usage if it is enabled.
    pub(crate) disk_loops: Loops,
    /// The last epoch of a master that was logged.
    pub(crate) last_epoch: u64,
    pub(crate) waiters: Waiters,
}

/// All channels from which the event loop receives.
pub(crate) struct EventSources {
    /// Events from the disk, and requests of the API.
    pub(crate) inputs: mpsc::Receiver<Input>,
    /// Events of the link to the master, bounded so that a master can't flood the agent.
    pub(crate) link: mpsc::Receiver<Event>,
    /// Container events and executor disconnections: only a few for each, so unbounded.
    pub(crate) containers: mpsc::UnboundedReceiver<Event>,
    /// The problem that keeps the agent from running new tasks, if any.
    pub(crate) problem: watch::Receiver<Option<Unreadiness>>,
    /// The operator shuts the agent down for good.
    pub(crate) shut_down: mpsc::Receiver<()>,
    /// The process is being stopped.
    pub(crate) stop: oneshot::Receiver<()>,
}

/// Why the loop exited.
enum End {
    /// The logic has requested it.
    Exit { clean: bool, why: String },
    /// The process is being stopped.
    Stop,
}

impl EventLoop {
    /// Runs until the agent stops.
    pub(crate) async fn run(
        mut self,
        recovered: Recovered,
        mut event_sources: EventSources,
    ) -> Result<(), AgentError> {
        let mut effects = Vec::new();
        self.state.step(clock::now(), Event::Recovered(Box::new(recovered)), &mut effects);
        let problem = event_sources.problem.borrow_and_update().clone();
        self.state.step(clock::now(), Event::ProblemChanged { problem }, &mut effects);

        let mut disk_watch = tokio::time::interval(self.disk_watch_interval);
        disk_watch.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let end = loop {
            if let Some(end) = self.execute(&mut effects) {
                break end;
            }
            self.publish();

            let event = tokio::select! {
                Some(event) = event_sources.containers.recv() => event,
                Some(input) = event_sources.inputs.recv() => match self.receive(input) {
                    Some(event) => event,
                    None => continue,
                },
                Some(event) = event_sources.link.recv() => event,
                () = clock::sleep_until(self.state.next_wakeup()) => Event::Tick,
                _ = disk_watch.tick() => match crate::resources::disk_usage(&self.work_dir) {
                    Some(used) => Event::DiskUsage { used },
                    None => continue,
                },
                Ok(()) = event_sources.problem.changed() => {
                    Event::ProblemChanged { problem: event_sources.problem.borrow_and_update().clone() }
                }
                Some(()) = event_sources.shut_down.recv() => Event::ShutdownRequested,
                _ = &mut event_sources.stop => break End::Stop,
            };

            tracing::debug!(?event, "event");
            self.state.step(clock::now(), event, &mut effects);
            self.log_epoch();
            self.waiters.notify(&self.state);
        };

        drop(event_sources);
        self.end(end).await
    }

    /// Answers a request, and returns the event that it causes, if any. Sending an answer fails if the requester is gone.
    fn receive(&mut self, input: Input) -> Option<Event> {
        match input {
            Input::Event(event) => return Some(event),
            Input::View(response) => drop(response.send(Arc::new(self.state.view()))),
            Input::FindSandbox(name, response) => drop(response.send(self.state.find_sandbox(&name))),
            Input::FinishedSandboxes(response) => {
                drop(response.send(self.state.finished_sandboxes(clock::now().instant)));
            }
            Input::StoredLogs(query, response) => drop(response.send(self.state.stored_logs(&query))),
            Input::FindRun(name, response) => drop(response.send(self.state.find_run(&name).cloned())),
            Input::Wait(container, response) => self.waiters.add(&self.state, container, response),
            Input::Launch(launch, response) => {
                let checked = self.state.check_client_launch(&launch.container).map(|()| {
                    let (sender, started) = oneshot::channel();
                    self.waiters.add_launch(launch.container.clone(), sender);
                    started
                });
                let event = checked.is_ok().then(|| Event::LaunchContainer(launch));
                let _ = response.send(checked);
                return event;
            }
            Input::ExecutorCall(call, response) => {
                let checked = call.check(&self.state);
                let event = if checked.is_ok() { call.event } else { None };
                let _ = response.send(checked);
                return event.filter(|event| self.has_stream(event));
            }
        }
        None
    }

    /// Whether the stream of a new subscription is open. If it closed earlier, that was reported already, and the
    /// executor would seem to be connected forever.
    fn has_stream(&self, event: &Event) -> bool {
        match event {
            Event::ExecutorSubscribed { connection, .. } => self.executors.is_open(*connection),
            _ => true,
        }
    }

    /// Logs a new master's epoch before any effect of its commands.
    fn log_epoch(&mut self) {
        let epoch = self.state.epoch();
        if std::mem::replace(&mut self.last_epoch, epoch) != epoch {
            tracing::info!(epoch, "following a new leading master");
        }
    }

    /// Publishes the agent's id and whether it is registered, if these have changed.
    fn publish(&self) {
        let id = self.state.agent_id();
        if self.agent_id.borrow().as_ref() != id {
            self.agent_id.send_replace(id.cloned());
        }
        let is_registered = self.state.is_registered();
        self.registered
            .send_if_modified(|current| std::mem::replace(current, is_registered) != is_registered);
    }

    /// Executes the effects in order, up to one that exits the loop.
    fn execute(&self, effects: &mut Vec<Effect>) -> Option<End> {
        for effect in effects.drain(..) {
            tracing::debug!(?effect, "effect");
            match effect {
                // Comes only once, at the end of the recovery.
                Effect::Connect => {
                    self.send_to_disk(CheckpointCommand::SaveBootId);
                    self.send_to_link(LinkCommand::Connect);
                }
                Effect::Reconnect { link } => self.send_to_link(LinkCommand::Reconnect(link)),
                Effect::ToMaster { link, body } => self.send_to_link(LinkCommand::Send(link, body)),
                Effect::Checkpoint { ticket, write } => {
                    self.send_to_disk(CheckpointCommand::Write(ticket, write));
                }
                Effect::ForgetAgent => self.send_to_disk(CheckpointCommand::ForgetAgent),
                Effect::Launch(launch) => {
                    tracing::info!(task = %launch.run.task, framework = %launch.run.framework,
                        container = %launch.run.container, epoch = launch.epoch, "launching");
                    self.containers.launch(*launch, self.reports.clone());
                }
                Effect::Reattach { run, task } => {
                    tracing::info!(task = %run.task, container = %run.container, "found running");
                    self.containers.reattach(run, task, self.reports.clone());
                }
                Effect::Kill { container, grace } => {
                    self.containers.kill(&container, KillRequest { grace, why: None });
                }
                Effect::Evict { container, grace } => {
                    self.containers.kill(&container, KillRequest::for_disk_usage(grace));
                }
                Effect::Resize { container, resources, limits } => {
                    self.containers.resize(&container, &resources, &limits);
                }
                Effect::ToExecutor { connection, event } => self.executors.send(connection, event),
                Effect::CloseExecutor { connection } => self.executors.close(connection),
                Effect::Destroy { container } => self.containers.destroy(&container),
                Effect::Release { container } => self.containers.release(&container),
                Effect::DeleteSandbox { container } => self.containers.delete_sandbox(&container),
                Effect::DeleteRoot { root } => self.containers.delete_root(root),
                Effect::AssignNetworks(message) => {
                    self.with_network(|network| network.update_assignments(*message));
                }
                Effect::SetVirtualAddresses(message) => {
                    self.with_network(|network| network.update_vips(*message));
                }
                Effect::SetServices(message) => {
                    self.with_network(|network| network.update_services(*message));
                }
                Effect::Isolate(message) => self.with_network(|network| network.update_isolation(*message)),
                Effect::Collect { run } => drop(self.garbage.send(Job::Delete(run))),
                Effect::Warn(text) => tracing::warn!("{text}"),
                Effect::Exit { clean, why } => return Some(End::Exit { clean, why }),
            }
        }
        None
    }

    fn with_network(&self, update: impl FnOnce(&network::NetworkManager)) {
        if let Some(network) = self.containers.network() {
            update(network);
        }
    }

    fn send_to_link(&self, command: LinkCommand) {
        if self.link.send(command).is_err() {
            tracing::debug!("the link has closed");
        }
    }

    fn send_to_disk(&self, command: CheckpointCommand) {
        if self.disk.send(command).is_err() {
            tracing::error!("checkpoints are no longer written (internal error); restart the agent");
        }
    }

    /// Shuts down in order: the link, pending container removals, and the checkpoint thread. Returns the agent's result.
    async fn end(self, end: End) -> Result<(), AgentError> {
        if let End::Stop = end {
            // The next start can't recover these containers, and would destroy them.
            for container in self.state.unsaved_containers() {
                self.containers.destroy(&container);
            }
        }

        drop(self.disk_loops);
        drop(self.link);
        if let Err(error) = self.link_task.await {
            tracing::debug!("the link task failed: {error}");
        }

        if tokio::time::timeout(REMOVALS_TIMEOUT, self.containers.wait_for_removals()).await.is_err() {
            tracing::warn!(
                "some containers were not removed within {REMOVALS_TIMEOUT:?}; the next start of the agent removes them"
            );
        }

        drop(self.disk);
        let thread = self.disk_thread;
        let joined = spawn_blocking(move || thread.join().is_ok()).await;
        if !matches!(joined, Ok(true)) {
            tracing::error!("the checkpoint thread failed");
        }

        match end {
            End::Exit { clean: false, why } => Err(AgentError::Ended(why)),
            End::Exit { clean: true, why } => {
                tracing::info!("exiting: {why}");
                self.gone.send_replace(self.state.is_marked_gone());
                Ok(())
            }
            End::Stop => Ok(()),
        }
    }
}
