//! Checks that an agent delivers its status updates, by the events that it receives, its writes and its messages.
//!
//! The check doesn't use the agent's own state. Delivery of an update is required from the moment it is written (or
//! shown, if nothing is written) until its acknowledgement has arrived and is written, its framework is shut down or
//! the process ends. A new process must deliver the updates on its disk. While the agent is registered, the first
//! update of each queue must have been sent, and is repeated exactly when its back-off is over.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use agent::logic::{Effect, Event, LinkId, RecoveredRun, RecoveredTask, RunId, Ticket, Write};
use bytes::Bytes;
use model::{ContainerId, FrameworkId, Instant, TaskId, TaskState};
use wire::link::{from_agent, from_master};
use wire::{link, v1};

use crate::host::{Host, is_open};

/// Mesos: an update is sent again after 10 s, then after twice as long each time, up to 10 min.
const FIRST_BACKOFF: Duration = Duration::from_secs(10);
const MAX_BACKOFF: Duration = Duration::from_secs(600);

/// One launch of a task: its id can be used again before the acknowledgement of an earlier end has arrived.
type Key = (FrameworkId, TaskId, ContainerId);
type Outcome = Result<(), String>;

/// An update that the agent must deliver.
#[derive(Debug)]
struct ExpectedUpdate {
    status: Arc<v1::TaskStatus>,
    /// Whether it must be on disk before it is sent.
    must_be_written: bool,
    /// Whether the disk has completed the write.
    is_written: bool,
    /// Whether its acknowledgement is being written.
    acknowledged: bool,
    /// Number of times it was sent since the agent registered or its scheduler came back, and the time of the next
    /// repetition.
    sent: u32,
    due: Instant,
}

/// A write of an update, or of its acknowledgement.
#[derive(Debug)]
enum Pending {
    Update(Bytes),
    Acknowledged(Bytes),
}

#[derive(Debug, Default)]
pub struct UpdateChecker {
    link: Option<LinkId>,
    epoch: u64,
    registered: bool,
    queues: BTreeMap<Key, VecDeque<ExpectedUpdate>>,
    /// The latest launch of each task in an executor's container.
    launches: BTreeMap<(ContainerId, TaskId), ContainerId>,
    pending: BTreeMap<Ticket, Pending>,
    /// Updates that were ever in a queue. An acknowledged one must not be sent again.
    seen: BTreeSet<Bytes>,
    /// Updates without a record on disk that came up in the present step. It is unknown which effects came before them.
    fresh: BTreeSet<Bytes>,
    /// Frameworks that were shut down. Their updates need no delivery.
    shut_down: BTreeSet<FrameworkId>,
    /// Whether the agent has exited, so that its process must deliver nothing more.
    has_exited: bool,
    /// Time of the next repetition.
    pub deadline: Option<Instant>,
    /// Number of repeated updates.
    pub repeated: u64,
}

impl ExpectedUpdate {
    fn new(status: Arc<v1::TaskStatus>, must_be_written: bool, is_written: bool) -> ExpectedUpdate {
        ExpectedUpdate {
            status,
            must_be_written,
            is_written,
            acknowledged: false,
            sent: 0,
            due: Instant::ZERO,
        }
    }

    fn uuid(&self) -> &[u8] {
        self.status.uuid()
    }

    fn ends(&self) -> bool {
        TaskState::from(self.status.state()).is_terminal()
    }
}

impl UpdateChecker {
    /// A checker for a new process, which must deliver the updates on its disk. Acknowledgements come in order, so one
    /// also covers all earlier updates.
    pub fn recover(host: &Host) -> UpdateChecker {
        let mut update_checker = UpdateChecker::default();
        for (framework, runs) in host.runs() {
            for found in runs.iter().filter(|found| !found.done && !is_replaced(found, runs)) {
                found.tasks.iter().for_each(|task| update_checker.recover_task(framework, found, task));
            }
        }
        update_checker
    }

    fn recover_task(&mut self, framework: &FrameworkId, found: &RecoveredRun, task: &RecoveredTask) {
        let id = TaskId::from(&task.info.task_id);
        self.launches.insert((found.run.container.clone(), id.clone()), task.launch.clone());
        let delivered = task.updates.iter().rposition(|u| u.acknowledged).map_or(0, |last| last + 1);
        let updates: VecDeque<ExpectedUpdate> = task.updates[delivered..]
            .iter()
            .map(|u| ExpectedUpdate::new(u.status.clone(), true, true))
            .collect();
        self.seen.extend(task.updates.iter().filter_map(|u| u.status.uuid.clone()));
        self.seen.extend(task.earlier.iter().cloned());
        if !updates.is_empty() {
            self.queues.insert((framework.clone(), id, task.launch.clone()), updates);
        }
    }

    /// Records an event before the agent handles it.
    pub fn on_event(&mut self, event: &Event) {
        self.fresh.clear();
        match event {
            Event::LinkUp { link } => (self.link, self.registered) = (Some(*link), false),
            Event::LinkLost { link } if self.link == Some(*link) => self.on_disconnected(),
            // Messages of an older master than the last one don't count.
            Event::MasterMessage { link, epoch, body }
                if self.link == Some(*link) && *epoch >= self.epoch =>
            {
                self.epoch = *epoch;
                self.on_master_message(body);
            }
            Event::Checkpointed { ticket, .. } => match self.pending.remove(ticket) {
                Some(Pending::Update(uuid)) => {
                    let updates = self.queues.values_mut().flatten();
                    updates.filter(|u| u.uuid() == &uuid[..]).for_each(|update| update.is_written = true);
                }
                Some(Pending::Acknowledged(uuid)) => self.remove_delivered(&uuid),
                None => {}
            },
            _ => {}
        }
    }

    fn on_master_message(&mut self, body: &from_master::Body) {
        match body {
            from_master::Body::Registered(_) => {
                self.registered = true;
                self.queues.values_mut().flatten().for_each(|update| update.sent = 0);
            }
            from_master::Body::Ping(ping) if !ping.connected => self.registered = false,
            // The scheduler is back, and may have missed updates in the meantime.
            from_master::Body::UpdateFramework(m) => {
                let id = m.framework.as_ref().and_then(|info| info.id.as_ref()).map(FrameworkId::from);
                let queues = self.queues.iter_mut().filter(|(key, _)| Some(&key.0) == id.as_ref());
                queues.flat_map(|(_, queue)| queue).for_each(|update| update.sent = 0);
            }
            from_master::Body::ShutdownFramework(m) => {
                self.shut_down.insert(FrameworkId::from(m.framework_id.as_str()));
            }
            from_master::Body::Acknowledge(m) => self.acknowledged(m),
            _ => {}
        }
    }

    fn acknowledged(&mut self, message: &link::Acknowledge) {
        let mut heads = self.queues.values_mut().filter_map(VecDeque::front_mut);
        let Some(head) = heads.find(|head| head.uuid() == &message.uuid[..]) else { return };
        if !head.is_written {
            return;
        }
        // After a terminal update no other follows that could overtake the record of its acknowledgement.
        if head.must_be_written && !head.ends() {
            head.acknowledged = true;
        } else {
            self.remove_delivered(&message.uuid);
        }
    }

    fn remove_delivered(&mut self, uuid: &[u8]) {
        for queue in self.queues.values_mut() {
            if queue.front().is_some_and(|head| head.uuid() == uuid) {
                queue.pop_front();
            }
        }
        self.queues.retain(|_, queue| !queue.is_empty());
    }

    fn on_disconnected(&mut self) {
        (self.link, self.registered) = (None, false);
    }

    /// Whether all updates were delivered.
    pub fn has_delivered_all(&self) -> bool {
        self.queues.keys().all(|key| self.shut_down.contains(&key.0))
    }

    /// Whether a framework was shut down on the agent.
    pub fn is_shut_down(&self, framework: &FrameworkId) -> bool {
        self.shut_down.contains(framework)
    }

    /// Records the states of a task without checkpoints that the agent shows in its API.
    pub fn add_unwritten(&mut self, key: &Key, statuses: &[Arc<v1::TaskStatus>]) {
        for status in statuses {
            let uuid = status.uuid.clone().unwrap_or_default();
            if self.seen.insert(uuid.clone()) {
                self.fresh.insert(uuid);
                self.queues.entry(key.clone()).or_default().push_back(ExpectedUpdate::new(
                    status.clone(),
                    false,
                    true,
                ));
            }
        }
    }

    /// Checks an effect of the agent.
    pub fn check_effect(&mut self, now: Instant, effect: &Effect, host: &Host) -> Outcome {
        match effect {
            Effect::Checkpoint { write: Write::Task { run, launch, .. }, .. } => {
                self.launches.insert((run.container.clone(), run.task.clone()), launch.clone());
            }
            Effect::Checkpoint { ticket, write: Write::Update { run, status } } => {
                let key = self.key_of(run);
                let uuid = status.uuid.clone().unwrap_or_default();
                if !host.has_run(run) {
                    return Err(format!("an update of {key:?} is written without its task"));
                }
                self.seen.insert(uuid.clone());
                self.queues.entry(key).or_default().push_back(ExpectedUpdate::new(
                    status.clone(),
                    true,
                    false,
                ));
                self.pending.insert(*ticket, Pending::Update(uuid));
            }
            Effect::Checkpoint { ticket, write: Write::Acknowledged { run, uuid } } => {
                let mut heads = self.queues.values().filter_map(VecDeque::front);
                let is_acknowledged = heads.any(|head| head.uuid() == &uuid[..] && head.acknowledged);
                let is_queued = self.queues.values().any(|queue| contains(queue, uuid));
                let is_delivered = !is_queued && self.seen.contains(uuid);
                if !(is_acknowledged || is_delivered) {
                    return Err(format!(
                        "an update of {run:?} counts as acknowledged, but no acknowledgement arrived"
                    ));
                }
                self.pending.insert(*ticket, Pending::Acknowledged(uuid.clone()));
            }
            Effect::Reconnect { .. } => self.on_disconnected(),
            Effect::Exit { .. } => self.has_exited = true,
            Effect::ToMaster { link, body } => {
                if let from_agent::Body::Status(status) = &**body {
                    return self.check_sent_update(now, *link, status, host);
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// The launch to which an update on disk belongs.
    fn key_of(&self, run: &RunId) -> Key {
        let launch = self.launches.get(&(run.container.clone(), run.task.clone()));
        (run.framework.clone(), run.task.clone(), launch.unwrap_or(&run.container).clone())
    }

    fn check_sent_update(
        &mut self,
        now: Instant,
        link: LinkId,
        message: &link::Status,
        host: &Host,
    ) -> Outcome {
        let status = message.status.as_ref().ok_or("an update without a status is sent")?;
        let (framework, launch) = (message.framework_id.as_str(), message.launch_id.as_str());
        let key: Key = (framework.into(), TaskId::from(&status.task_id), launch.into());
        let uuid = status.uuid.clone().unwrap_or_default();
        let what = || format!("update {:?} of {key:?}", status.state());
        if !self.registered || self.link != Some(link) {
            return Err(format!("{} is sent while the agent is not registered", what()));
        }
        if !self.queues.get(&key).is_some_and(|queue| contains(queue, &uuid)) {
            if !self.seen.insert(uuid.clone()) {
                return Err(format!("{} is sent after it was acknowledged", what()));
            }
            if host.must_write(&key.0, status) {
                return Err(format!("{} is sent and was never written", what()));
            }
            let update = ExpectedUpdate::new(Arc::new(status.clone()), false, true);
            self.queues.entry(key.clone()).or_default().push_back(update);
        }
        let queue = self.queues.get_mut(&key).ok_or("an empty queue")?;
        // A task that was killed during its launch is RUNNING and KILLING in one step, and RUNNING is sent before the
        // other comes up.
        let is_known = |update: &ExpectedUpdate| !self.fresh.contains(update.uuid());
        let newest_known = queue.iter().rposition(is_known).unwrap_or(0);
        let latest: Vec<_> = queue.range(newest_known..).map(|update| update.status.state()).collect();
        if !latest.contains(&message.latest_state()) {
            return Err(format!(
                "{} has {:?} as the latest state instead of one of {latest:?}",
                what(),
                message.latest_state()
            ));
        }
        let head = queue.front_mut().ok_or("an empty queue")?;
        if head.uuid() != &uuid[..] {
            return Err(format!("{} is sent before the update before it is acknowledged", what()));
        }
        if !head.is_written {
            return Err(format!("{} is sent before it is on disk", what()));
        }
        if *head.status != *status {
            return Err(format!("{} is not what was written", what()));
        }
        if head.acknowledged {
            return Err(format!("{} is sent although it was acknowledged", what()));
        }
        if head.sent > 0 && now != head.due {
            return Err(format!("{} is sent again at {now:?}, not at {:?}", what(), head.due));
        }
        self.repeated += u64::from(head.sent > 0);
        let wait = FIRST_BACKOFF.saturating_mul(1 << head.sent.min(16)).min(MAX_BACKOFF);
        (head.sent, head.due) = (head.sent + 1, now + wait);
        Ok(())
    }

    /// Checks after each step that all updates that can be sent were sent.
    pub fn check_pending(&mut self, now: Instant) -> Outcome {
        self.deadline = None;
        if self.has_exited || !self.registered {
            return Ok(());
        }
        for (key, queue) in self.queues.iter().filter(|(key, _)| !self.shut_down.contains(&key.0)) {
            let Some(head) = queue.front().filter(|head| head.is_written && !head.acknowledged) else {
                continue;
            };
            let state = head.status.state();
            if head.sent == 0 {
                return Err(format!("update {state:?} of {key:?} can be sent but is not"));
            }
            if head.due < now {
                return Err(format!("update {state:?} of {key:?} was to be sent again at {:?}", head.due));
            }
            self.deadline = Some(self.deadline.map_or(head.due, |first| first.min(head.due)));
        }
        Ok(())
    }
}

fn contains(queue: &VecDeque<ExpectedUpdate>, uuid: &[u8]) -> bool {
    queue.iter().any(|update| update.uuid() == uuid)
}

/// Whether the id of a command task was used again, so that its framework has acknowledged all updates of this run.
fn is_replaced(found: &RecoveredRun, runs: &[RecoveredRun]) -> bool {
    let is_command = |run: &RecoveredRun| run.executor.is_none();
    is_command(found)
        && runs.iter().filter(|run| is_command(run) && is_open(run)).any(|later| {
            later.run.task == found.run.task && (later.touched, &later.run) > (found.touched, &found.run)
        })
}
