//! Follows the task from the offer and the launch through status updates until it exits.

use std::pin::Pin;
use std::time::Duration;

use background::JoinHandle;
use client::{AgentClient, Sandbox};
use command_line::terminal::RawMode;
use coordination::HostPort;
use model::random::SeededRng;
use model::{Resources, TaskState};
use sdk::launch;
use serde_json::{Value, json};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use wire::v1::network_info::PortMapping;
use wire::v1::scheduler::call;
use wire::v1::task_status::{Reason, Source};
use wire::v1::{AgentId, ContainerId, Offer, TaskStatus};

use super::super::outcome::{self, RunOutcome};
use super::super::{offers, output, publish, user};
use super::pull::PullProgress;
use super::streams::Container;
use super::{Run, Step};
use crate::container_io::ContainerClient;

/// Limit of launches, if earlier ones were lost on the way.
const MAX_TRIES: u32 = 10;

pub(super) enum Phase {
    /// Waiting for an offer since this time.
    WaitingForOffer(Instant),
    /// ACCEPT was sent.
    Launched(LaunchedTask),
}

/// A task on an agent.
pub(super) struct LaunchedTask {
    pub(super) agent: AgentId,
    address: Option<HostPort>,
    ports: Vec<PortMapping>,
    /// Progress of the image pull, until the task runs.
    pub(super) pull: Option<PullProgress>,
    /// Whether the agent itself has sent a status.
    pub(super) seen: bool,
    pub(super) running_since: Option<Instant>,
    pub(super) output: Option<Output>,
    /// The master's answer that the task has exited, and the time of that. Only the agent's own update, which it repeats
    /// until it is acknowledged, has the exit status.
    answer: Option<Box<(TaskStatus, Instant)>>,
}

/// How long to wait for the agent's update after the master has reported the task's end. The agent repeats it after 10
/// s.
const UPDATE_TIMEOUT: Duration = Duration::from_secs(15);

impl LaunchedTask {
    /// Whether the terminal forwards every key to the task.
    pub(super) fn is_raw(&self) -> bool {
        self.output.as_ref().is_some_and(|output| output.raw.is_some())
    }

    /// The host of the published ports.
    fn host(&self) -> &str {
        self.address.as_ref().map_or("its agent", |address| address.host.as_str())
    }

    /// Describes the task with this id, which is left running.
    pub(super) fn json(&self, id: &str, framework: Option<&str>) -> Value {
        let port = |port: &PortMapping| {
            json!({
                "container_port": port.container_port,
                "host_port": port.host_port,
                "protocol": port.protocol(),
            })
        };
        json!({
            "id": id,
            "framework_id": framework.unwrap_or_default(),
            "agent_id": self.agent.value,
            "state": TaskState::Running.name(),
            "host": self.host(),
            "ports": self.ports.iter().map(port).collect::<Vec<_>>(),
        })
    }
}

/// Tokio tasks that copy the task's output and our input.
pub(super) struct Output {
    pub(super) ended: watch::Sender<bool>,
    pub(super) copies: Vec<JoinHandle<()>>,
    pub(super) raw: Option<RawMode>,
}

impl Run {
    /// Launches the task on the first suitable offer if it is waiting for one, and declines all other offers.
    pub(super) async fn offers(&mut self, offers: Vec<Offer>) {
        let needs_offer = matches!(self.phase, Phase::WaitingForOffer(_)) && self.killing.is_none();
        let chosen = if needs_offer { self.choose_offer(&offers) } else { None };
        let accepted_id = chosen.as_ref().map(|(offer, ..)| offer.id.clone());
        // Declined offers return soon only while the task still needs one.
        let refuse_for = if accepted_id.is_some() || !needs_offer {
            Duration::from_secs(3600)
        } else {
            Duration::from_secs(2)
        };
        if let Some((offer, resources, ports)) = chosen {
            self.launch_on(offer, &resources, ports).await;
        }
        let declined_ids: Vec<_> =
            offers.into_iter().map(|offer| offer.id).filter(|id| Some(id) != accepted_id.as_ref()).collect();
        if !declined_ids.is_empty() {
            self.scheduler.call(launch::decline(declined_ids, refuse_for)).await;
        }
    }

    /// Chooses among the offers of the agents that the host name and the task's volumes allow, as [`offers::choose`] does.
    fn choose_offer<'a>(&self, offers: &'a [Offer]) -> Option<(&'a Offer, Resources, Vec<PortMapping>)> {
        let options = &self.options;
        let placement = self.placement().ok()?;
        let usable = offers.iter().filter(|offer| {
            options.hostname.as_ref().is_none_or(|name| *name == offer.hostname)
                && placement.allows(&offer.agent_id.value)
        });
        let mut random = SeededRng::new(options.seed.wrapping_add(self.tries.into()));
        offers::choose(usable, &options.task.resources, &options.ports, &mut random)
    }

    /// Accepts an offer for the task, and suppresses further ones.
    async fn launch_on(&mut self, offer: &Offer, resources: &Resources, ports: Vec<PortMapping>) {
        let options = &self.options;
        let mut task = options.task.clone();
        task.labels.extend(self.volume_demand().label());
        self.note_copies(&offer.hostname);
        publish::apply(&options.ports, &ports, &mut task);
        let mut task = task.into_task_info(&offer.agent_id, resources);
        for secret in &options.secrets {
            secret.add_to(&mut task);
        }

        let address = address(offer);
        let shows_pull = options.task.image.is_some() && !options.quiet;
        let pull = if shows_pull && let Some(address) = address.clone() {
            let agent = AgentClient::new(
                options.http.clone(),
                self.detector.leader(),
                &offer.agent_id.value,
                address,
            );
            Some(PullProgress::start(agent, options.task.id.clone()))
        } else {
            None
        };

        self.scheduler.call(launch::accept(offer, vec![task])).await;
        self.scheduler.call(launch::call_of_type(call::Type::Suppress)).await;
        self.last_reconcile = Instant::now();
        self.phase = Phase::Launched(LaunchedTask {
            agent: offer.agent_id.clone(),
            address,
            ports,
            pull,
            seen: false,
            running_since: None,
            output: None,
            answer: None,
        });
    }

    /// Acknowledges and handles a status update. Returns an outcome once the task has exited, or runs with `--detach`.
    pub(super) async fn update(&mut self, status: TaskStatus) -> Step {
        self.scheduler.acknowledge(&status).await;
        if status.task_id.value != self.options.task.id {
            return Ok(None);
        }

        let state = TaskState::from(status.state());
        let Phase::Launched(launched) = &mut self.phase else { return Ok(None) };
        let never_seen = !launched.seen;
        // Only an update from the agent has a uuid.
        launched.seen |= status.uuid.is_some();
        if state.is_terminal() || state == TaskState::Running {
            launched.pull = None;
        }

        if state.is_terminal() {
            let may_retry = never_seen && self.killing.is_none() && self.tries < MAX_TRIES;
            if may_retry && is_lost_launch(state, &status) {
                tracing::info!(
                    state = state.name(),
                    message = status.message(),
                    "the launch was lost; retrying"
                );
                self.wait_for_another_offer().await;
                return Ok(None);
            }

            // Only the agent's own update has the exit status, so wait for that.
            if state == TaskState::Failed && is_answer(&status) {
                launched.answer.get_or_insert_with(|| Box::new((status, Instant::now())));
                return Ok(None);
            }

            if self.may_change_user && self.killing.is_none() && user::is_refused(&status) {
                self.next_user =
                    Some(user::of_apps(&self.options.http).await?).filter(|user| *user != self.user);
            }
            return Ok(Some(self.ended(&status)));
        }

        if matches!(state, TaskState::Running) {
            if launched.running_since.is_none() {
                self.note_ports();
            }
            if self.options.detach && self.killing.is_none() {
                self.is_detached = true;
                return Ok(Some(RunOutcome { code: 0, message: None }));
            }
            self.connect_streams(status.container_status.and_then(|status| status.container_id));
        }
        if matches!(state, TaskState::Unreachable) {
            self.note("the task's agent is unreachable; waiting for it");
        }
        Ok(None)
    }

    /// Prints the host ports that were chosen at random.
    fn note_ports(&self) {
        let Phase::Launched(launched) = &self.phase else { return };
        let ports =
            self.options.ports.iter().zip(&launched.ports).filter(|(published, _)| published.is_random());
        for (_, port) in ports {
            self.note(&format!("port {} is at {}:{}", port.container_port, launched.host(), port.host_port));
        }
    }

    /// The outcome if the master has reported the task's end, and the agent's update hasn't followed in `UPDATE_TIMEOUT`.
    pub(super) fn unexplained(&mut self) -> Option<RunOutcome> {
        let Phase::Launched(LaunchedTask { answer: Some(answer), .. }) = &self.phase else { return None };
        let (status, since) = &**answer;
        let status = (since.elapsed() >= UPDATE_TIMEOUT).then(|| status.clone())?;
        Some(self.ended(&status))
    }

    /// Connects the streams. If the task has already ended, it has no container, only output.
    fn connect_streams(&mut self, container: Option<ContainerId>) {
        let Phase::Launched(launched) = &mut self.phase else { return };
        launched.running_since.get_or_insert_with(Instant::now);
        let (Some(address), Some(framework)) = (&launched.address, &self.framework) else { return };
        if launched.output.is_some() {
            return;
        }

        let (http, leader) = (self.options.http.clone(), self.detector.leader());
        let agent = AgentClient::new(http, leader, &launched.agent.value, address.clone());
        let id = &self.options.task.id;
        // Mesos: a command task's executor has the task's id.
        let sandbox = Sandbox::of_task(agent.clone(), framework, id, id);

        let (ended, is_ended) = watch::channel(false);
        let (is_interactive, is_terminal) = (self.options.is_interactive, self.options.has_terminal);
        let container = match container {
            Some(id) if is_interactive || is_terminal => {
                Some(Container { client: ContainerClient::new(agent), id, is_terminal, is_interactive })
            }
            _ => None,
        };

        let spawn_copy = |work| background::spawn(report(work, self.output_errors.clone()));
        let follow = |file: &'static str| -> StreamCopy {
            Box::pin(output::follow(sandbox.clone(), file, 0, is_ended.clone()))
        };
        let stdout_copy: StreamCopy = match &container {
            Some(container) if container.is_terminal => {
                Box::pin(container.clone().print_output(sandbox.clone(), is_ended.clone()))
            }
            _ => follow("stdout"),
        };
        let mut copies = vec![spawn_copy(stdout_copy), spawn_copy(follow("stderr"))];

        let has_keyboard = |container: &Container| container.is_terminal && container.is_interactive;
        let raw = if container.as_ref().is_some_and(has_keyboard) { RawMode::enter() } else { None };
        copies.extend(
            container.map(|container| spawn_copy(Box::pin(container.forward_input(is_ended.clone())))),
        );
        launched.output = Some(Output { ended, copies, raw });
    }

    /// The outcome for a terminal status. If this command killed the task, the code of that kill replaces the task's.
    fn ended(&mut self, status: &TaskStatus) -> RunOutcome {
        // The task may have written output even if no TASK_RUNNING arrived.
        if self.next_user.is_none() && matches!(&self.phase, Phase::Launched(launched) if launched.seen) {
            self.connect_streams(None);
        }
        if outcome::has_label(status, api::labels::PULL_FAILED_LABEL) {
            self.hint = self.options.hint.take();
        }
        let mut outcome = outcome::from_status(status);
        if user::is_unusable(status) && self.options.task.user.is_none() {
            outcome.message = outcome.message.map(|message| format!("{message}; choose a user with --user"));
        }
        match self.killing {
            Some((code, _)) => RunOutcome { code, message: None },
            None => outcome,
        }
    }
}

/// A future that copies one stream.
type StreamCopy = Pin<Box<dyn Future<Output = anyhow::Result<()>> + Send>>;

async fn report(copy: StreamCopy, errors: mpsc::Sender<anyhow::Error>) {
    if let Err(error) = copy.await {
        // The channel is full if other copies have reported errors already.
        let _ = errors.try_send(error);
    }
}

/// Whether a status is the master's answer to RECONCILE, which has only the state.
fn is_answer(status: &TaskStatus) -> bool {
    status.uuid.is_none() && status.reason == Some(Reason::Reconciliation.into())
}

/// Whether the launch never reached a container, so that it is safe to retry.
fn is_lost_launch(state: TaskState, status: &TaskStatus) -> bool {
    let is_lost = matches!(state, TaskState::Lost | TaskState::Dropped | TaskState::Gone);
    let has_transient_reason = matches!(
        status.reason(),
        Reason::InvalidOffers
            | Reason::AgentRemoved
            | Reason::AgentDisconnected
            | Reason::AgentRestarted
            | Reason::Reconciliation
            | Reason::ResourcesUnknown
    );
    is_lost && has_transient_reason && status.reason.is_some() && status.source() != Source::Executor
}

/// The address of the agent that made the offer.
fn address(offer: &Offer) -> Option<HostPort> {
    let address = &offer.url.as_ref()?.address;
    let host =
        address.ip.clone().or_else(|| address.hostname.clone()).unwrap_or_else(|| offer.hostname.clone());
    Some(HostPort { host, port: u16::try_from(address.port).ok()? })
}
