//! Delivers status updates to schedulers: a queue for each task, of which only the head is in flight.
//!
//! Mesos: an update is checkpointed before it is sent (when its framework checkpoints), sent again after 10 s and then
//! after twice as long each time up to 10 min, not while disconnected, and at once when its framework is back. The next
//! one follows only after its acknowledgement. Acknowledgements that don't name the head are ignored.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use backoff::Backoff;
use model::{FrameworkId, Instant, TaskId, TaskState};
use wire::{link, v1};

use super::effect::{RunId, Write};
use super::event::RecoveredUpdate;
use super::report::state_of;
use super::state::{AfterCheckpoint, Framework, LaunchId, State, TaskKey};

/// Time until an update is sent again for the first time.
pub const FIRST_RETRY: Duration = Duration::from_secs(10);
/// Maximum time between two retries.
pub const MAX_RETRY_WAIT: Duration = Duration::from_secs(600);
/// Length of a task's queue from which on check results wait.
const LONG_QUEUE: usize = 10;

/// The unacknowledged updates of one launch of a task, oldest first.
#[derive(Clone, Debug)]
pub(super) struct UpdateStream {
    /// The run that they are checkpointed for, if they are.
    run: Option<Arc<RunId>>,
    queue: VecDeque<QueuedUpdate>,
    /// Set while the head is in flight: time of the next retry, and the wait before it.
    retry: Option<(Instant, Duration)>,
    /// The acknowledgement of the head is being written.
    acknowledging: bool,
}

#[derive(Clone, Debug)]
struct QueuedUpdate {
    status: Arc<v1::TaskStatus>,
    saved: bool,
}

impl UpdateStream {
    fn new(run: Option<Arc<RunId>>) -> UpdateStream {
        UpdateStream { run, queue: VecDeque::new(), retry: None, acknowledging: false }
    }

    /// The updates that a restarted agent still has to deliver, if any.
    pub(super) fn recovered(run: &Arc<RunId>, updates: &[RecoveredUpdate]) -> Option<UpdateStream> {
        let mut stream = UpdateStream::new(Some(run.clone()));
        // Updates are acknowledged in order, so a later acknowledgement covers one that could not be written.
        let acknowledged_count = updates.iter().rposition(|u| u.acknowledged).map_or(0, |last| last + 1);
        let waiting = updates[acknowledged_count..].iter();
        stream.queue.extend(waiting.map(|u| QueuedUpdate { status: u.status.clone(), saved: true }));
        (!stream.queue.is_empty()).then_some(stream)
    }

    /// The update that is in flight or next.
    pub(super) fn head(&self) -> Option<&Arc<v1::TaskStatus>> {
        self.queue.front().map(|p| &p.status)
    }

    /// The newest state in the queue.
    fn latest(&self) -> TaskState {
        self.queue.back().map_or(TaskState::Unknown, |p| state_of(&p.status))
    }

    /// Whether check results have to wait until the queue is shorter.
    pub(super) fn is_long(&self) -> bool {
        self.queue.len() >= LONG_QUEUE
    }

    /// Stops retries: the head is sent again when the agent is registered.
    pub(super) fn pause(&mut self) {
        self.retry = None;
    }

    /// When the update in flight is sent again.
    pub(super) fn due(&self) -> Option<Instant> {
        self.retry.map(|(at, _)| at)
    }

    /// Whether an update is still being written.
    pub(super) fn is_unsaved(&self) -> bool {
        self.queue.iter().any(|pending| !pending.saved)
    }

    /// Whether the update with this uuid is still being written.
    pub(super) fn waits_for_disk(&self, uuid: &[u8]) -> bool {
        self.queue.iter().any(|pending| !pending.saved && pending.status.uuid() == uuid)
    }

    fn is_head(&self, uuid: &[u8]) -> bool {
        self.head().is_some_and(|status| status.uuid() == uuid)
    }
}

impl State {
    /// Queues an update. `run` is set if it must be checkpointed.
    pub(super) fn queue_update(
        &mut self,
        key: &TaskKey,
        run: Option<&Arc<RunId>>,
        status: Arc<v1::TaskStatus>,
    ) {
        self.counts.count_update(state_of(&status));
        let stream = self.streams.entry(key.clone()).or_insert_with(|| UpdateStream::new(run.cloned()));
        let saved = stream.run.is_none();
        stream.queue.push_back(QueuedUpdate { status: status.clone(), saved });
        match stream.run.clone() {
            None => self.saved_update(key, &status),
            Some(run) => {
                let next_step = AfterCheckpoint::Update(key.clone(), status.uuid.clone().unwrap_or_default());
                self.checkpoint(next_step, Write::Update { run, status });
            }
        }
    }

    /// An update was written to disk, or the write failed: now it may be sent.
    pub(super) fn update_checkpointed(&mut self, key: &TaskKey, uuid: &[u8], outcome: Result<(), String>) {
        if let Err(why) = outcome {
            // Space for updates is reserved when a task starts, so the disk is broken rather than full. The scheduler
            // still needs the update.
            self.warn(format!(
                "Could not checkpoint an update of task '{}', which is sent anyway: {why}",
                key.1.0
            ));
        }
        let Some(stream) = self.streams.get_mut(key) else { return };
        let Some(pending) = stream.queue.iter_mut().find(|p| p.status.uuid() == uuid) else { return };
        pending.saved = true;
        let status = pending.status.clone();
        self.saved_update(key, &status);
    }

    /// Continues once an update is on disk or needs no checkpoint: confirms it to the executor, and sends the queue's head.
    fn saved_update(&mut self, key: &TaskKey, status: &v1::TaskStatus) {
        let is_terminal = state_of(status).is_terminal();
        self.confirm_update(key, status);
        if is_terminal {
            self.destroy_ended(key);
        }
        self.send_head(key);
        if is_terminal && let Some(run) = self.task(key).map(|task| task.run.clone()) {
            self.finish_executor(&run);
        }
    }

    /// Sends the head of a queue, unless it is in flight, acknowledged or not on disk yet, or the agent isn't
    /// registered.
    pub(super) fn send_head(&mut self, key: &TaskKey) {
        self.send(key, FIRST_RETRY);
    }

    /// Like [`State::send_head`], with the time until the next retry.
    fn send(&mut self, key: &TaskKey, retry_after: Duration) {
        let (framework_id, launch_key) = key;
        let (_, launch_id) = launch_key;
        let Some(link) = self.registered_link() else { return };

        // Mesos: no updates of a framework that is being shut down. A new master doesn't learn of its tasks either,
        // because the registration leaves them out.
        let is_terminating =
            |framework: &Framework| framework.terminating && framework.tasks.contains_key(launch_key);
        if self.frameworks.get(framework_id).is_some_and(is_terminating) {
            return;
        }

        let end_reason = self.task(key).and_then(|task| task.end_reason());
        let Some(stream) = self.streams.get_mut(key) else { return };
        let latest_state = stream.latest();
        let is_idle = stream.retry.is_none() && !stream.acknowledging;
        let Some(head) = stream.queue.front() else { return };
        if !head.saved || !is_idle {
            return;
        }

        let message = link::Status {
            framework_id: framework_id.as_str().to_owned(),
            status: Some((*head.status).clone()),
            latest_state: v1::TaskState::from(latest_state).into(),
            end_reason,
            launch_id: launch_id.as_str().to_owned(),
        };
        stream.retry = Some((self.now + retry_after, retry_after));
        self.send_to_master(link, message);
    }

    /// Sends the heads of these tasks' queues at once, also if they were sent before: a master or scheduler that has
    /// reconnected may have missed them.
    pub(super) fn resume_updates(&mut self, is_wanted: impl Fn(&TaskKey) -> bool) {
        for key in self.streams.keys().filter(|key| is_wanted(key)).cloned().collect::<Vec<_>>() {
            if let Some(stream) = self.streams.get_mut(&key) {
                stream.pause();
            }
            self.send_head(&key);
        }
    }

    /// Sends overdue updates again.
    pub(super) fn retry_updates(&mut self) {
        let overdue =
            self.streams.iter().filter(|(_, stream)| stream.due().is_some_and(|due| due <= self.now));
        for key in overdue.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            let Some(stream) = self.streams.get_mut(&key) else { continue };
            let waited = stream.retry.take().map_or(FIRST_RETRY, |(_, wait)| wait);
            self.send(&key, Backoff::new(FIRST_RETRY, MAX_RETRY_WAIT).after(waited));
        }
    }

    /// The launch whose update is acknowledged. Without a launch id, it is found by the update's uuid: of two launches with
    /// the same task id, the earlier one may still wait for its acknowledgement.
    fn acknowledged_launch(&self, message: &link::Acknowledge) -> Option<TaskKey> {
        let framework = FrameworkId::new(message.framework_id.as_str());
        let task = TaskId::new(message.task_id.as_str());
        if !message.launch_id.is_empty() {
            return Some((framework, (task, LaunchId::new(message.launch_id.as_str()))));
        }
        let (key, _) =
            self.streams_of(&framework, &task).find(|(_, stream)| stream.is_head(&message.uuid))?;
        Some(key.clone())
    }

    /// The update streams of all launches of a task.
    pub(super) fn streams_of<'a>(
        &'a self,
        framework: &'a FrameworkId,
        task: &'a TaskId,
    ) -> impl Iterator<Item = (&'a TaskKey, &'a UpdateStream)> {
        // The empty launch id is the lowest.
        let first = (framework.clone(), (task.clone(), LaunchId::new("")));
        self.streams.range(first..).take_while(move |(key, _)| {
            let (stream_framework, (stream_task, _)) = key;
            stream_framework == framework && stream_task == task
        })
    }

    /// Handles a scheduler's acknowledgement of an update.
    pub(super) fn acknowledge(&mut self, message: &link::Acknowledge) {
        let Some(key) = self.acknowledged_launch(message) else { return };
        let uuid = &message.uuid;
        let Some(stream) = self.streams.get_mut(&key) else { return };
        // An update that is not on disk yet was never sent, so the acknowledgement is invalid.
        let was_sent = stream.queue.front().is_some_and(|head| head.saved);
        if !was_sent || !stream.is_head(uuid) || stream.acknowledging {
            return;
        }
        let is_last_update = stream.queue.len() == 1 && stream.latest().is_terminal();
        let Some(run) = stream.run.clone() else { return self.acknowledged(&key, uuid) };
        let write = Write::Acknowledged { run, uuid: uuid.clone() };
        if is_last_update {
            // The scheduler may reuse the id at once. Writes for the new run come after this one on disk, so a restart
            // never confuses the two runs.
            self.checkpoint(AfterCheckpoint::Nothing, write);
            self.acknowledged(&key, uuid);
        } else {
            stream.acknowledging = true;
            self.checkpoint(AfterCheckpoint::Acknowledged(key, uuid.clone()), write);
        }
    }

    /// Removes an acknowledged update from its queue, then completes the task or sends the next update. This also happens if
    /// the acknowledgement could not be written; a restart then sends the update once more.
    pub(super) fn acknowledged(&mut self, key: &TaskKey, uuid: &[u8]) {
        let Some(stream) = self.streams.get_mut(key).filter(|s| s.is_head(uuid)) else { return };
        stream.acknowledging = false;
        stream.retry = None;
        stream.queue.pop_front();
        if stream.queue.is_empty() {
            // The next update of the task creates a new stream.
            self.streams.remove(key);
        }
        if !self.streams.contains_key(key) && self.ended(key) {
            self.complete(key);
        } else {
            self.send_head(key);
            self.queue_check_results(key);
        }
    }
}
