//! Registration with the master: back-off, pings and epochs.

use std::time::Duration;

use backoff::Backoff;
use model::{AgentId, Instant};
use wire::link::from_master::Body;
use wire::{link, v1};

use super::effect::{Effect, Write};
use super::event::LinkId;
use super::shutdown::Initiator;
use super::state::{AfterCheckpoint, Executor, RegistrationState, State};

/// Longest back-off of a registration. Mesos: 1 min.
pub const MAX_BACKOFF: Duration = Duration::from_secs(60);
/// Lower limit of the ping timeout that a master sets: with 0 the agent would reconnect all the time.
const MIN_PING_TIMEOUT: Duration = Duration::from_secs(1);

impl State {
    /// The link on which the agent is registered.
    pub(super) fn registered_link(&self) -> Option<LinkId> {
        match self.registration {
            RegistrationState::Registered { link, .. } => Some(link),
            _ => None,
        }
    }

    /// The link to a master, also while the agent is not registered yet.
    pub(super) fn link(&self) -> Option<LinkId> {
        match self.registration {
            RegistrationState::Disconnected => None,
            RegistrationState::Connected { link, .. } | RegistrationState::Registered { link, .. } => {
                Some(link)
            }
        }
    }

    /// Makes the first registration on a new link due at once. The service has already backed off before connecting.
    pub(super) fn link_up(&mut self, link: LinkId) {
        // The new registration message omits executors that have exited, so their exits need no report.
        self.unsent_ends.clear();
        self.registration = RegistrationState::Connected { link, tries: 0, next: self.now.instant };
    }

    pub(super) fn link_lost(&mut self, link: LinkId) {
        if self.link() == Some(link) {
            self.disconnect();
        }
    }

    /// Disconnects from the master, and pauses all retries of updates.
    pub(super) fn disconnect(&mut self) {
        self.registration = RegistrationState::Disconnected;
        self.streams.values_mut().for_each(super::updates::UpdateStream::pause);
    }

    /// A random back-off in [0, factor * 2^tries], at most a minute.
    fn backoff(&mut self, tries: u32) -> Duration {
        Backoff::new(self.settings.registration_backoff, MAX_BACKOFF).nth(tries).mul_f64(self.random.unit())
    }

    /// Dispatches a message on the current link. A master with an older epoch is ignored, and causes a reconnect.
    pub(super) fn on_master_message(&mut self, link: LinkId, epoch: u64, body: Body) {
        if self.link() != Some(link) {
            return;
        }
        if epoch < self.epoch {
            self.warn(format!(
                "Ignoring a master of epoch {epoch}, because this agent has already seen epoch {}. If the \
                 master's registry was wiped, restart the agent",
                self.epoch
            ));
            self.disconnect();
            return self.effects.push(Effect::Reconnect { link });
        }

        self.epoch = epoch;
        match body {
            Body::Registered(registered) => self.registered(link, &registered),
            Body::Refused(refused) => {
                self.warn(format!("The master refuses the registration: {}", refused.message));
            }
            Body::Ping(ping) => self.ping(link, &ping),
            Body::Shutdown(shutdown) => {
                let initiator =
                    Initiator::Master { keeps_id: shutdown.keeps_id, is_gone: shutdown.is_gone() };
                self.start_shutdown(initiator, shutdown.message);
            }
            Body::RunTask(run) => self.run_task(*run),
            Body::RunTasks(run) => self.run_tasks(*run),
            Body::KillTask(kill) => self.kill_task(&kill),
            Body::ShutdownExecutor(shutdown) => self.shutdown_executor(&shutdown),
            Body::ExecutorMessage(message) => self.scheduler_message(message),
            Body::Acknowledge(acknowledge) => self.acknowledge(&acknowledge),
            Body::UpdateFramework(update) => {
                if let Some(info) = update.framework {
                    self.update_framework(info);
                }
            }
            Body::ShutdownFramework(shutdown) => self.shut_down_framework(&shutdown.framework_id),
            Body::ReconcileTasks(reconcile) => self.reconcile(&reconcile),
            Body::VirtualAddresses(message) => {
                self.effects.push(Effect::SetVirtualAddresses(Box::new(message)));
            }
            Body::Services(message) => self.effects.push(Effect::SetServices(Box::new(message))),
            Body::Isolation(message) => self.effects.push(Effect::Isolate(message)),
            Body::ApplyOperation(message) => self.apply_operation(*message),
            Body::AcknowledgeOperation(message) => self.acknowledge_operation(&message),
            Body::TellHistory(_) => self.send_history(),
            Body::Drain(drain) => self.drain = drain.config.map(|config| (config, self.now.wall)),
            Body::NetworkAssignments(message) => self.networks_assigned(message),
            Body::KeptRoots(list) => self.roots.update(&list),
            // The link handles these itself.
            Body::Grants(_)
            | Body::FromTracker(_)
            | Body::TeamDiskQuotas(_)
            | Body::OpenTunnel(_)
            | Body::PullImage(_)
            | Body::WatchImages(_) => {}
        }
    }

    /// Handles the master's confirmation: adopts the id on a first registration, and sends everything that waited for it.
    fn registered(&mut self, link: LinkId, message: &link::Registered) {
        if let Err(mismatch) = link::check_protocol(message.protocol) {
            // Retried with back-off: another master may be elected soon, or this one upgraded.
            return self.warn(format!("Not registering with this master: {mismatch}"));
        }

        let level = message.level.max(1);
        if !link::mixes_with(level) {
            let side = if level > link::LEVEL { "this agent" } else { "the servers" };
            self.warn(format!(
                "The master has protocol level {level}, and this agent {}, so it gets no new tasks; upgrade {side}",
                link::LEVEL
            ));
        }

        // The master resends a drain that is still in progress.
        self.drain = None;
        let id = AgentId::new(message.agent_id.as_str());
        match &self.agent {
            // Mesos: an agent that gets another id than it has exits.
            Some(current_id) if *current_id != id => {
                let why = format!("The master registered this agent as {id}, but its id is {current_id}");
                return self.exit(false, why);
            }
            Some(_) => {}
            None if id.check().is_err() => {
                return self.warn("The master gave this agent an invalid id".to_owned());
            }
            None => {
                let mut info = self.settings.info.clone();
                info.id = Some((&id).into());
                self.agent = Some(id);
                self.checkpoint(AfterCheckpoint::Agent, Write::Agent(Box::new(info)));
            }
        }

        let timeout = Duration::try_from_secs_f64(message.ping_timeout_seconds).unwrap_or(MAX_BACKOFF);
        let ping_timeout = timeout.max(MIN_PING_TIMEOUT);
        self.registration = RegistrationState::Registered { link, ping_timeout, pinged: self.now.instant };

        if let Some(list) = &message.kept_roots {
            self.roots.update(list);
        }

        self.resume_updates(|_| true);
        for ended in std::mem::take(&mut self.unsent_ends) {
            self.send_to_master(link, link::from_agent::Body::ExecutorEnded(ended));
        }
        self.report_problem();
        self.send_network_needs();
    }

    /// Answers a ping, and restarts the ping timeout.
    fn ping(&mut self, link: LinkId, message: &link::Ping) {
        let pong = self.pong(message.sequence);
        self.send_to_master(link, pong);
        let RegistrationState::Registered { pinged, .. } = &mut self.registration else { return };
        *pinged = self.now.instant;
        // The master considers this agent disconnected, so register again on the same link.
        if !message.connected {
            self.disconnect();
            let next = self.now + self.backoff(0);
            self.registration = RegistrationState::Connected { link, tries: 0, next };
        }
    }

    /// Registers when the back-off is over, and reconnects when no ping has come for too long.
    pub(super) fn check_registration(&mut self) {
        match self.registration {
            // The registration has to contain the results of all operations that the agent has received.
            RegistrationState::Connected { .. } if !self.are_resources_settled() => {}
            RegistrationState::Connected { link, tries, next } if next <= self.now => {
                let next = self.now + self.backoff(tries + 1);
                self.registration = RegistrationState::Connected { link, tries: tries + 1, next };
                let message = self.registration_message();
                self.send_to_master(link, message);
            }
            RegistrationState::Registered { link, ping_timeout, pinged }
                if pinged + ping_timeout <= self.now =>
            {
                self.warn(format!("No ping from the master for {} s; reconnecting", ping_timeout.as_secs()));
                self.disconnect();
                self.effects.push(Effect::Reconnect { link });
            }
            _ => {}
        }
    }

    /// When `check_registration` next has work: the next registration attempt, or the ping timeout.
    pub(super) fn registration_due(&self) -> Option<Instant> {
        match self.registration {
            RegistrationState::Disconnected => None,
            RegistrationState::Connected { next, .. } => self.are_resources_settled().then_some(next),
            RegistrationState::Registered { ping_timeout, pinged, .. } => Some(pinged + ping_timeout),
        }
    }

    /// Builds `Register`, or `Reregister` with all tasks if the agent has an id. Marks the current problem as reported.
    fn registration_message(&mut self) -> link::from_agent::Body {
        self.reported_problem.clone_from(&self.problem);
        let settings = &self.settings;
        let mut info = self.info_for_master();

        let Some(id) = &self.agent else {
            return link::Register {
                version: settings.version.clone(),
                release: settings.release.clone(),
                agent: Some(info),
                address: settings.address.clone(),
                capabilities: settings.capabilities.clone(),
                checkpointed_resources: self.operations.checkpointed(),
                incarnation: settings.incarnation.clone(),
                protocol: link::PROTOCOL_VERSION,
                problem: self.problem_text(),
                is_disk_full: self.is_disk_full(),
                level: link::LEVEL,
                ..Default::default()
            }
            .into();
        };

        info.id = Some(id.into());
        // Frameworks that are being shut down here are left out: they are removed, and a new master need not know them.
        let frameworks = || self.frameworks.values().filter(|f| !f.terminating);
        let tasks = || frameworks().flat_map(|f| f.tasks.values());
        let executors = frameworks().flat_map(|f| f.executors.values());
        let (completed, completed_launch_ids) = self.recently_completed_tasks();

        link::Reregister {
            version: settings.version.clone(),
            release: settings.release.clone(),
            agent: Some(info),
            address: settings.address.clone(),
            capabilities: settings.capabilities.clone(),
            checkpointed_resources: self.operations.checkpointed(),
            incarnation: settings.incarnation.clone(),
            tasks: tasks().map(|task| self.reported(task)).collect(),
            frameworks: frameworks().map(|f| (*f.info).clone()).collect(),
            epoch: self.epoch,
            protocol: link::PROTOCOL_VERSION,
            completed,
            problem: self.problem_text(),
            is_disk_full: self.is_disk_full(),
            level: link::LEVEL,
            executors: executors.filter_map(|executor| reported_executor(executor)).collect(),
            launch_ids: tasks().map(|task| task.launch.as_str().to_owned()).collect(),
            completed_launch_ids,
            operations: (*self.operations.ended).clone(),
            ..Default::default()
        }
        .into()
    }

    /// A task for the re-registration, with the state and uuid of its oldest unacknowledged update.
    fn reported(&self, task: &super::Task) -> v1::Task {
        let mut message = task.to_wire();
        let key = (task.run.framework.clone(), (task.run.task.clone(), task.launch.clone()));
        if let Some(oldest_update) = self.streams.get(&key).and_then(|s| s.head()) {
            message.status_update_state = Some(oldest_update.state);
            message.status_update_uuid = oldest_update.uuid.clone();
        }
        message
    }

    /// Exits if the agent's id could not be written.
    pub(super) fn agent_checkpointed(&mut self, outcome: Result<(), String>) {
        if let Err(why) = outcome {
            self.exit(false, format!("The agent could not write its id to its work directory: {why}"));
        }
    }
}

/// An executor whose resources are in use, with secrets redacted. Mesos: the master doesn't know command executors.
fn reported_executor(executor: &Executor) -> Option<link::Executor> {
    let is_reported = !executor.kind.is_command() && !executor.reported;
    is_reported.then(|| link::Executor {
        framework_id: executor.run.framework.as_str().to_owned(),
        executor: Some(executor.to_wire()),
    })
}
