//! Custom executors and their connections: SUBSCRIBE, which a custom executor needs before it gets anything, and
//! messages in both directions.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use model::{ContainerId, ExecutorId, FrameworkId, TaskId, TaskState};
use wire::v1::executor::call::Subscribe;
use wire::v1::executor::event::{self, Type as EventType};
use wire::v1::task_status::Reason;
use wire::{link, v1};

use super::deliveries::executor_event;
use super::effect::{Effect, RunId};
use super::event::ConnectionId;
use super::state::{Delivery, Executor, ExecutorStage, Stage, State, TaskKey};
use super::status::StatusDraft;

/// Why an executor's call is refused, with Mesos' texts.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ExecutorCallError {
    #[error("Framework cannot be found")]
    UnknownFramework,
    #[error("Executor cannot be found")]
    UnknownExecutor,
    #[error("Executor is not subscribed")]
    NotSubscribed,
    /// The agent was restarted, and the executor has not subscribed to this process of it yet: in its SUBSCRIBE it
    /// names what was lost.
    #[error("Agent has not finished recovery")]
    Recovering,
}

impl ExecutorCallError {
    /// Mesos' HTTP status.
    pub fn status(self) -> u16 {
        match self {
            ExecutorCallError::UnknownFramework | ExecutorCallError::UnknownExecutor => 400,
            ExecutorCallError::NotSubscribed => 403,
            ExecutorCallError::Recovering => 503,
        }
    }
}

impl State {
    /// Checks a call of an executor. `container` is the run for which its token was made, if it has one.
    pub fn check_executor_call(
        &self,
        framework: &FrameworkId,
        executor: &ExecutorId,
        container: Option<&ContainerId>,
        is_subscribe: bool,
    ) -> Result<(), ExecutorCallError> {
        if !self.recovered {
            return Err(ExecutorCallError::Recovering);
        }
        if !self.frameworks.contains_key(framework) {
            return Err(ExecutorCallError::UnknownFramework);
        }
        let matches_caller = |executor: &&Arc<Executor>| {
            executor.kind.is_custom()
                && container.is_none_or(|container| executor.run.container == *container)
        };
        let current = self.current_run(framework, executor).filter(matches_caller);
        match current.ok_or(ExecutorCallError::UnknownExecutor)? {
            executor if is_subscribe || executor.subscribed => Ok(()),
            executor if executor.recovered => Err(ExecutorCallError::Recovering),
            _ => Err(ExecutorCallError::NotSubscribed),
        }
    }

    /// A custom executor has opened its event stream, perhaps not for the first time. It names tasks and updates that
    /// the agent may not know.
    pub(super) fn executor_subscribed(
        &mut self,
        connection: ConnectionId,
        framework: &FrameworkId,
        executor: &ExecutorId,
        unacknowledged: Subscribe,
    ) {
        let current = self.current_run(framework, executor).filter(|executor| executor.kind.is_custom());
        let Some(run) = current.map(|executor| executor.run.clone()) else {
            // The executor has exited since the call was checked.
            return self.effects.push(Effect::CloseExecutor { connection });
        };

        let Some(executor) = self.executor_mut(&run) else { return };
        executor.subscribed = true;
        let old_connection = executor.connection.replace(connection);
        self.effects.extend(old_connection.map(|connection| Effect::CloseExecutor { connection }));

        let claimed_tasks = self.named_tasks(&run, &unacknowledged);
        self.drop_undelivered(&run, &claimed_tasks);

        let never_had_work = unacknowledged.unacknowledged_updates.is_empty()
            && self.live_tasks(&run).is_empty()
            && self.executor(&run).is_some_and(|executor| executor.received.is_empty());
        let is_ending = self.executor(&run).is_none_or(|executor| executor.stage == ExecutorStage::Ending);
        if !is_ending && !never_had_work {
            self.greet_executor(&run);
        }

        for update in unacknowledged.unacknowledged_updates {
            self.take_update(&run, update.status);
        }

        if is_ending {
            self.send_to_executor(&run, executor_event(EventType::Shutdown));
        } else if never_had_work {
            // Mesos: SHUTDOWN instead of SUBSCRIBED for an executor that never had work and has none.
            self.shut_down_executor(&run, "the agent, which has no task for its executor");
        } else {
            self.repeat_kills(&run);
            self.deliver(&run);
        }
    }

    /// The tasks that an executor claims in its SUBSCRIBE, by listing them or by sending a new update. Updates that the agent
    /// already knows don't count: they may belong to an earlier task with the same id.
    fn named_tasks(&self, run: &RunId, unacknowledged: &Subscribe) -> BTreeSet<TaskId> {
        let executor = self.executor(run);
        let is_known = |uuid: &[u8]| executor.is_some_and(|executor| executor.received.contains(uuid));
        let updates = unacknowledged.unacknowledged_updates.iter().map(|update| &update.status);
        let updated = updates.filter(|status| !is_known(status.uuid())).map(|status| &status.task_id);
        let listed = unacknowledged.unacknowledged_tasks.iter().map(|task| &task.task_id);
        listed.chain(updated).map(TaskId::from).collect()
    }

    /// Sends SUBSCRIBED. From then on the executor has no deadline.
    fn greet_executor(&mut self, run: &RunId) {
        let mut agent_info = self.settings.info.clone();
        agent_info.id = Some((&run.agent).into());
        let Some(framework) = self.frameworks.get(&run.framework).map(|f| f.info.clone()) else { return };
        let Some(executor) = self.executor_mut(run) else { return };
        (executor.stage, executor.deadline) = (ExecutorStage::Running, None);
        let Some(info) = executor.kind.info() else { return };
        let subscribed = event::Subscribed {
            executor_info: (**info).clone(),
            framework_info: (*framework).clone(),
            agent_info,
            container_id: Some((&run.container).into()),
        };
        let greeting = executor_event(EventType::Subscribed);
        self.send_to_executor(run, v1::executor::Event { subscribed: Some(subscribed), ..greeting });
    }

    /// Drops tasks whose LAUNCH was lost with a stream: the executor doesn't name them and has sent no update of them.
    fn drop_undelivered(&mut self, run: &RunId, claimed_tasks: &BTreeSet<TaskId>) {
        for key in self.live_tasks(run) {
            let is_lost = self.task(&key).is_some_and(|task| {
                task.stage.is_delivered()
                    && task.state == TaskState::Staging
                    && !claimed_tasks.contains(&key.1.0)
            });
            if is_lost {
                // Same message as in Mesos, even without a restart.
                let why = "Task launched during agent restart";
                let draft = StatusDraft::agent(TaskState::Dropped, Reason::AgentRestarted, why);
                self.end_alone(&key, draft);
            }
        }
    }

    /// Sends KILL again: the first one may have been lost with a stream.
    fn repeat_kills(&mut self, run: &RunId) {
        for key in self.live_tasks(run) {
            if self.task(&key).is_some_and(|task| task.stage == Stage::Running && task.kill.is_some()) {
                self.send_kill(&key);
            }
        }
    }

    /// Sends KILL to a custom executor. Mesos: only with the call's grace period, since the executor knows the task's.
    pub(super) fn send_kill(&mut self, key: &TaskKey) {
        let Some(task) = self.task(key).cloned() else { return };
        let grace = task.kill.as_ref().and_then(|kill| kill.grace);
        let kill_policy = grace.map(|grace| {
            let nanoseconds = i64::try_from(grace.as_nanos()).unwrap_or(i64::MAX);
            v1::KillPolicy { grace_period: Some(v1::DurationInfo { nanoseconds }) }
        });
        let kill = Some(event::Kill { task_id: (&key.1.0).into(), kill_policy });
        self.send_to_executor(&task.run, v1::executor::Event { kill, ..executor_event(EventType::Kill) });
    }

    /// Forgets an executor's broken event stream. The executor keeps running, and may subscribe again.
    pub(super) fn executor_disconnected(&mut self, connection: ConnectionId) {
        let disconnected = self.executors().filter(|executor| executor.connection == Some(connection));
        for run in disconnected.map(|executor| executor.run.clone()).collect::<Vec<_>>() {
            if let Some(executor) = self.executor_mut(&run) {
                executor.connection = None;
            }
        }
    }

    /// Forwards a message of a custom executor to its scheduler. Mesos: it is lost while the agent isn't registered.
    pub(super) fn executor_message(&mut self, framework: &FrameworkId, executor: &ExecutorId, data: Bytes) {
        let is_known = self.current_run(framework, executor).is_some_and(|executor| executor.subscribed);
        if !is_known {
            self.counts.invalid_messages += 1;
            return;
        }
        let Some(link) = self.registered_link() else {
            self.counts.invalid_messages += 1;
            return;
        };
        self.counts.messages += 1;
        let message = link::ExecutorMessage {
            framework_id: framework.as_str().to_owned(),
            executor_id: executor.as_str().to_owned(),
            data,
        };
        self.send_to_master(link, link::from_agent::Body::ExecutorMessage(message));
    }

    /// Passes a message of the scheduler on to its executor, after the tasks before it. Mesos: it is lost if the
    /// executor has not subscribed.
    pub(super) fn scheduler_message(&mut self, message: link::ExecutorMessage) {
        let framework = FrameworkId::new(message.framework_id);
        let current = self.current_run(&framework, &ExecutorId::new(message.executor_id));
        let run = current.filter(|executor| executor.connection.is_some()).map(|e| e.run.clone());
        let Some(executor) = run.as_ref().and_then(|run| self.executor_mut(run)) else {
            self.counts.invalid_messages += 1;
            return;
        };
        executor.queue.push_back(Delivery::Message(message.data));
        self.counts.messages += 1;
        run.iter().for_each(|run| self.advance(run));
    }
}
