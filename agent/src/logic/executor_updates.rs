//! Status updates that custom executors send. Each is written to disk before the executor gets ACKNOWLEDGED, and
//! repeated ones are recognized by their uuids.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use model::{ExecutorId, FrameworkId, TaskId};
use wire::v1;
use wire::v1::executor::event::{self, Type as EventType};
use wire::v1::task_status::Source;

use super::deliveries::executor_event;
use super::effect::{RunId, Write};
use super::report::{log_end, record_status, state_of};
use super::state::{AfterCheckpoint, Executor, Framework, LaunchId, LaunchKey, Stage, State, TaskKey};

/// Maximum number of uuids that are kept per run to recognize repeated updates.
const MAX_RECEIVED: usize = 10_000;

/// The uuids of the newest updates that an executor has sent.
#[derive(Clone, Debug, Default)]
pub(super) struct ReceivedUpdates {
    known: BTreeSet<u128>,
    /// Oldest first.
    order: VecDeque<u128>,
}

impl ReceivedUpdates {
    pub(super) fn is_empty(&self) -> bool {
        self.known.is_empty()
    }

    /// Whether an update with this uuid was received.
    pub(super) fn contains(&self, uuid: &[u8]) -> bool {
        parse_uuid(uuid).is_some_and(|uuid| self.known.contains(&uuid))
    }

    /// Remembers a uuid, and forgets the oldest one beyond [`MAX_RECEIVED`]. Known and malformed uuids are ignored.
    pub(super) fn insert(&mut self, uuid: &[u8]) {
        let Some(uuid) = parse_uuid(uuid).filter(|uuid| self.known.insert(*uuid)) else { return };
        self.order.push_back(uuid);
        if self.order.len() > MAX_RECEIVED
            && let Some(oldest) = self.order.pop_front()
        {
            self.known.remove(&oldest);
        }
    }
}

/// The API accepts only updates with a uuid of 16 bytes.
fn parse_uuid(uuid: &[u8]) -> Option<u128> {
    uuid.try_into().ok().map(u128::from_be_bytes)
}

/// The launches of a task that an executor has and that are not completed.
fn launch_keys(executor: &Executor, task: &TaskId) -> Vec<TaskKey> {
    // Keys sort by task id first, and the empty launch id is the lowest.
    let first = (task.clone(), LaunchId::new(""));
    let launches = executor.tasks.range(first..).take_while(|(id, _)| id == task);
    launches.map(|key| (executor.run.framework.clone(), key.clone())).collect()
}

impl State {
    /// Passes an update to the executor's current run. It is dropped unless that run has subscribed.
    pub(super) fn executor_update(
        &mut self,
        framework: &FrameworkId,
        executor: &ExecutorId,
        status: v1::TaskStatus,
    ) {
        // The executor may have exited since the call was checked.
        let current = self.current_run(framework, executor).filter(|executor| executor.subscribed);
        if let Some(run) = current.map(|executor| executor.run.clone()) {
            self.take_update(&run, status);
        }
    }

    /// Handles a status update of a custom executor, perhaps a repeated one.
    pub(super) fn take_update(&mut self, run: &RunId, status: v1::TaskStatus) {
        if status.agent_id.as_ref().is_some_and(|agent| agent.value != run.agent.as_str()) {
            // Mesos: the scheduler doesn't get it, and the executor no ACKNOWLEDGED.
            self.counts.invalid_updates += 1;
            let id = &run.executor;
            return self
                .warn(format!("Ignoring an update of executor '{id}', which has a different agent id"));
        }

        let uuid = status.uuid.clone().unwrap_or_default();
        let id = TaskId::from(&status.task_id);
        let Some(executor) = self.executor(run) else { return };
        let launches = launch_keys(executor, &id);

        // A repeated update is only acknowledged again, unless the original is still being written to disk.
        if executor.received.contains(&uuid) {
            let is_unsaved =
                |key: &TaskKey| self.streams.get(key).is_some_and(|stream| stream.waits_for_disk(&uuid));
            if !launches.iter().any(is_unsaved) {
                self.acknowledge_to_executor(run, &id, uuid);
            }
            return;
        }

        let is_delivered = |key: &TaskKey| self.task(key).is_some_and(|task| task.stage.is_delivered());
        let live_launch = launches.iter().find(|key| is_delivered(key));
        if let Some(key) = live_launch {
            return self.queue_executor_update(key, status);
        }
        if let Some(task) = self.last_ended_launch(executor, &launches, &id) {
            return self.save_late_update(&task, status);
        }
        if !launches.is_empty() {
            // The task has not been delivered to the executor yet.
            return;
        }

        // The executor never got this task. Mesos: the scheduler gets the update, the executor no ACKNOWLEDGED.
        self.remember_update(run, &uuid);
        // There is no launch, so the update's stream gets an empty launch id.
        let key: LaunchKey = (id, LaunchId::new(""));
        let status = self.complete_status(run, status);
        self.queue_update(&(run.framework.clone(), key), None, Arc::new(status));
    }

    /// The run of a terminated launch of a task: the last of `launches`, or else of the executor's completed tasks.
    fn last_ended_launch(
        &self,
        executor: &Executor,
        launches: &[TaskKey],
        id: &TaskId,
    ) -> Option<Arc<RunId>> {
        let has_ended = |key: &TaskKey| self.task(key).is_none_or(|task| task.stage == Stage::Ended);
        if let Some(key) = launches.iter().rfind(|key| has_ended(key))
            && let Some(task) = self.task(key)
        {
            return Some(task.run.clone());
        }
        let completed = executor.completed.iter().rfind(|task| task.run.task == *id)?;
        Some(completed.run.clone())
    }

    fn remember_update(&mut self, run: &RunId, uuid: &[u8]) {
        if let Some(executor) = self.executor_mut(run) {
            executor.received.insert(uuid);
        }
    }

    /// Queues an update of a task that has not terminated.
    fn queue_executor_update(&mut self, key: &TaskKey, status: v1::TaskStatus) {
        let (framework_id, (task_id, _)) = key;
        let framework = self.frameworks.get(framework_id);
        let is_terminating = framework.is_some_and(|framework| framework.terminating);
        let is_checkpointed = framework.is_some_and(Framework::checkpoints);
        let Some(run) = self.task(key).map(|task| task.run.clone()) else { return };

        let mut status = self.complete_status(&run, status);
        if let Some(lost) = self.lost_by_leaving(key, state_of(&status)) {
            status.set_state(lost.state.into());
            status.reason = lost.reason.map(Into::into);
            status.message = lost.message;
            status.executor_id = Some((&run.executor).into());
        }
        status.container_status =
            Some(self.container_status_of_executor(&run, status.container_status.take()));

        let uuid = status.uuid.clone().unwrap_or_default();
        let state = state_of(&status);
        self.remember_update(&run, &uuid);
        let Some(task) = self.task_mut(key) else { return };
        task.state = state;
        if state.is_terminal() {
            task.stage = Stage::Ended;
            log_end(key, task, state, status.message.as_deref());
        }

        // The update of a terminating framework is acknowledged here, and not forwarded.
        if is_terminating {
            self.acknowledge_to_executor(&run, task_id, uuid);
            if state.is_terminal() {
                self.streams.remove(key);
                self.complete(key);
            }
            return;
        }

        record_status(task, Arc::new(v1::TaskStatus { data: None, ..status.clone() }));
        self.queue_update(key, is_checkpointed.then_some(&run), Arc::new(status));
    }

    /// Sets the agent id, and the timestamp if it is missing. Mesos: all other fields are passed on as they are.
    fn complete_status(&self, run: &RunId, mut status: v1::TaskStatus) -> v1::TaskStatus {
        status.agent_id = Some((&run.agent).into());
        status.timestamp.get_or_insert(self.now.wall.as_secs_f64());
        status
    }

    /// The status of a custom executor's container. Networks and cgroups that the executor `reported` take precedence.
    fn container_status_of_executor(
        &self,
        run: &RunId,
        reported: Option<v1::ContainerStatus>,
    ) -> v1::ContainerStatus {
        let agent_status = self.status_of_container(&run.container).unwrap_or_default();
        let reported = reported.unwrap_or_default();
        let has_network = !reported.network_infos.is_empty();
        let network_infos = if has_network { reported.network_infos } else { agent_status.network_infos };
        v1::ContainerStatus { network_infos, cgroup_info: reported.cgroup_info, ..agent_status }
    }

    /// Checkpoints and acknowledges an update of an already terminated task, without sending it to the scheduler. The
    /// checkpoint lets a restarted agent recognise a repeat, when the task id may belong to another task.
    fn save_late_update(&mut self, task_run: &Arc<RunId>, status: v1::TaskStatus) {
        let uuid = status.uuid.clone().unwrap_or_default();
        if self.frameworks.get(&task_run.framework).is_some_and(Framework::checkpoints) {
            let write = Write::LateUpdate { run: task_run.clone(), status: Arc::new(status) };
            return self.checkpoint(AfterCheckpoint::LateUpdate(task_run.clone(), uuid), write);
        }
        self.late_update_saved(task_run, uuid);
    }

    pub(super) fn late_update_saved(&mut self, task_run: &RunId, uuid: Bytes) {
        self.remember_update(task_run, &uuid);
        self.acknowledge_to_executor(task_run, &task_run.task, uuid);
    }

    /// Sends ACKNOWLEDGED if an update came from a custom executor. Called once the update is on disk, if it has to be.
    pub(super) fn confirm_update(&mut self, key: &TaskKey, status: &v1::TaskStatus) {
        let is_custom = |run: &Arc<RunId>| self.executor(run).is_some_and(|e| e.kind.is_custom());
        let run = self.task(key).map(|task| task.run.clone()).filter(is_custom);
        if status.source() == Source::Executor
            && let Some(run) = run
        {
            self.acknowledge_to_executor(&run, &key.1.0, status.uuid.clone().unwrap_or_default());
        }
    }

    fn acknowledge_to_executor(&mut self, run: &RunId, task: &TaskId, uuid: Bytes) {
        let acknowledged = Some(event::Acknowledged { task_id: task.into(), uuid });
        let event = v1::executor::Event { acknowledged, ..executor_event(EventType::Acknowledged) };
        self.send_to_executor(run, event);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_updates_are_remembered() {
        let mut received = ReceivedUpdates::default();
        let uuid = |n: usize| u128::try_from(n).unwrap().to_be_bytes();
        for n in 0..=MAX_RECEIVED {
            received.insert(&uuid(n));
            received.insert(&uuid(n));
        }
        assert!(!received.contains(&uuid(0)) && received.contains(&uuid(1)));
        assert_eq!((received.known.len(), received.order.len()), (MAX_RECEIVED, MAX_RECEIVED));
        received.insert(b"short");
        assert!(!received.contains(b"short"));
    }
}
