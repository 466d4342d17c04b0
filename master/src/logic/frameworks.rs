//! Frameworks: subscription, loss of their stream, failover, and removal.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use model::{AgentId, FrameworkId, Role, TaskState, Timestamp};
use security::Caller;
use wire::link;
use wire::v1;
use wire::v1::framework_info::capability::Type as Capability;
use wire::v1::scheduler::call;
use wire::v1::task_status::Reason;

use super::accounting::tasks_of;
use super::counters::CounterName;
use super::effect::{Effect, SchedulerEvent};
use super::event::StreamId;
use super::executors::executors_of;
use super::state::{Framework, State, Task, TaskKey};
use super::subscription::{self, ValidSubscription};
use super::timers::Timer;
use super::watch::OperatorEvent;
use super::{claims, history, offers, operations, permissions};

/// Shortest failover timeout of a framework with tasks whose subscription has ended with its credentials.
const CREDENTIALS_GRACE: Duration = Duration::from_secs(24 * 3600);

impl Framework {
    /// Whether the framework has a capability.
    pub fn has(&self, capability: Capability) -> bool {
        self.info.capabilities.iter().any(|c| c.r#type() == capability)
    }

    /// Whether the framework accepts the task states that Mesos added with PARTITION_AWARE.
    pub fn partition_aware(&self) -> bool {
        self.has(Capability::PartitionAware)
    }
}

/// Executes SUBSCRIBE. `token` is the `Mesos-Stream-Id` that later calls must contain.
pub(super) fn subscribe(
    state: &mut State,
    (stream, token): (StreamId, Arc<str>),
    caller: &Caller,
    info: v1::FrameworkInfo,
    (suppressed, constraints): (&[String], Option<Box<v1::scheduler::OfferConstraints>>),
) {
    let valid = subscription::check(state, info, suppressed);
    let valid = valid.and_then(|valid| permissions::check_subscription(state, caller, valid));
    let valid = match valid.and_then(|valid| valid.with_constraints(state, constraints)) {
        Ok(valid) => valid,
        Err(why) => {
            tracing::info!("subscription of {} refused: {why}", caller.name);
            return end_stream(state, stream, why);
        }
    };
    let id = match &valid.info.id {
        Some(id) => FrameworkId::from(id),
        None => state.next_framework_id(),
    };
    let known = state.frameworks.contains(&id);
    state.counters.increment(if valid.info.id.is_some() {
        CounterName::ReregisterFramework
    } else {
        CounterName::RegisterFramework
    });
    if known {
        update(state, &id, valid);
    } else {
        add(state, &id, valid);
    }
    state.record_subscriber(&id, caller);
    claims::on_framework(state, &id);
    connect(state, &id, stream, token);
    state.counters.framework(&id, |counters| *counters.calls.entry(call::Type::Subscribe).or_default() += 1);
    let event = if known { OperatorEvent::FrameworkUpdated } else { OperatorEvent::FrameworkAdded };
    state.publish_framework(&id, event);
}

/// Adds a framework that this master didn't know. Mesos: if it brings an id, it keeps that.
fn add(state: &mut State, id: &FrameworkId, valid: ValidSubscription) {
    tracing::info!(framework_id = %id, name = %valid.info.name, "framework subscribed");
    let info = v1::FrameworkInfo { id: Some(id.into()), ..valid.info };
    let row = disconnected_framework(state.now, id, info, valid.roles, valid.suppressed);
    insert(state, Framework { constraints: valid.constraints, ..row });
}

fn insert(state: &mut State, row: Framework) {
    let id = row.id.clone();
    state.frameworks.insert(id.clone(), row);
    state.counters.frameworks.insert(id.clone(), Default::default());
    history::claim_orphans(state, &id);
}

fn disconnected_framework(
    now: Timestamp,
    id: &FrameworkId,
    info: v1::FrameworkInfo,
    roles: Vec<Role>,
    suppressed: Vec<Role>,
) -> Framework {
    Framework {
        id: id.clone(),
        info: Arc::new(info),
        roles,
        suppressed,
        constraints: None,
        stream: None,
        stream_token: None,
        active: false,
        recovered: false,
        registered: now,
        reregistered: None,
        unregistered: None,
        generation: 0,
        completed: Default::default(),
    }
}

/// Subscribes a known framework again, maybe while its older stream is still open.
fn update(state: &mut State, id: &FrameworkId, valid: ValidSubscription) {
    tracing::info!(framework_id = %id, name = %valid.info.name, "framework subscribed again");
    // Mesos: outstanding offers are dropped without RESCIND.
    offers::drop_of_framework(state, id);
    offers::stop_offers(state, id);
    if let Some(before) = state.frameworks.get_mut(id).and_then(|row| row.stream.take()) {
        state.streams.remove(&before);
        end_stream(state, before, "Framework failed over".to_owned());
    }
    let Some(row) = state.frameworks.get_mut(id) else { return };
    // Mesos: user and checkpoint keep their old values silently.
    let info = v1::FrameworkInfo {
        id: Some(id.into()),
        user: row.info.user.clone(),
        checkpoint: row.info.checkpoint,
        ..valid.info
    };
    let changed = *row.info != info;
    row.info = Arc::new(info);
    row.roles = valid.roles;
    row.suppressed = valid.suppressed;
    row.constraints = valid.constraints;
    if !row.recovered {
        row.reregistered = Some(state.now);
    }
    row.recovered = false;
    let info = row.info.clone();
    if changed {
        state.update_virtual_ports_of(id);
    }
    // An agent that gets the update also resends at once all statuses that the framework hasn't acknowledged. Mesos
    // sends the update to all agents.
    let agents = if changed { state.agents_of(id) } else { state.agents_with_updates(id) };
    for agent in agents {
        state.update_framework_on(&agent, &info);
    }
}

/// Assigns the new stream to a framework, sends SUBSCRIBED and the first heartbeat, and starts offers.
fn connect(state: &mut State, id: &FrameworkId, stream: StreamId, token: Arc<str>) {
    cancel_failover_timer(state, id);
    let Some(row) = state.frameworks.get_mut(id) else { return };
    row.stream = Some(stream);
    row.stream_token = Some(token);
    row.active = true;
    row.generation += 1;
    state.streams.insert(stream, id.clone());
    let subscribed = SchedulerEvent::Subscribed { framework: id.clone() };
    state.effects.push(Effect::ToFramework { stream, event: subscribed });
    heartbeat(state, stream);
    operations::on_subscribed(state, id);
    offers::start_offers(state, id);
}

/// Sends a heartbeat, unless the stream has ended.
pub(super) fn heartbeat(state: &mut State, stream: StreamId) {
    if state.streams.contains_key(&stream) {
        state.effects.push(Effect::ToFramework { stream, event: SchedulerEvent::Heartbeat });
        state.timers.set(state.now + state.settings.heartbeat_interval, Timer::Heartbeat(stream));
    }
}

/// Handles the end of a stream. The framework may come back within its failover timeout.
pub(super) fn on_stream_lost(state: &mut State, stream: StreamId) {
    let Some(id) = state.streams.remove(&stream) else { return };
    offers::stop_offers(state, &id);
    offers::drop_of_framework(state, &id);
    let Some(row) = state.frameworks.get_mut(&id) else { return };
    row.stream = None;
    row.stream_token = None;
    row.active = false;
    let timeout = subscription::failover_timeout(&row.info).unwrap_or(Duration::ZERO);
    tracing::info!(framework_id = %id, failover_timeout = ?timeout, "framework disconnected");
    let key = state.timers.set(state.now + timeout, Timer::Failover(id.clone()));
    state.failovers.insert(id, key);
}

/// Handles the end of a stream whose credentials are no longer valid. The scheduler may be healthy, and its failover
/// timeout is zero by default, so its tasks get time until it has new ones.
pub(super) fn on_stream_revoked(state: &mut State, stream: StreamId) {
    let Some(id) = state.streams.get(&stream).cloned() else { return };
    on_stream_lost(state, stream);
    let timeout = state.frameworks.get(&id).and_then(|row| subscription::failover_timeout(&row.info).ok());
    if timeout.unwrap_or_default() < CREDENTIALS_GRACE && !state.agents_of(&id).is_empty() {
        tracing::warn!(framework_id = %id, "the scheduler's credentials are no longer valid; its tasks keep running for a day");
        cancel_failover_timer(state, &id);
        let key = state.timers.set(state.now + CREDENTIALS_GRACE, Timer::Failover(id.clone()));
        state.failovers.insert(id, key);
    }
}

/// Closes the stream of a framework that has lost its rights. Its tasks keep running beyond its failover timeout, so
/// that a wrong change of the grants can be undone.
pub(super) fn revoke_subscription(state: &mut State, id: &FrameworkId) {
    let Some(stream) = state.frameworks.get(id).and_then(|row| row.stream) else { return };
    tracing::warn!(framework_id = %id, "closing the subscription of a framework that has lost its rights");
    state.effects.push(Effect::CloseStream { stream });
    on_stream_lost(state, stream);
    if !state.agents_of(id).is_empty() {
        cancel_failover_timer(state, id);
    }
}

/// Stops offers to a framework that stays connected.
pub(super) fn deactivate(state: &mut State, id: &FrameworkId) {
    offers::stop_offers(state, id);
    offers::drop_of_framework(state, id);
    let Some(row) = state.frameworks.get_mut(id) else { return };
    row.active = false;
    tracing::info!(framework_id = %id, "framework deactivated: its driver was aborted");
}

/// Removes a framework that is still disconnected when its failover timeout is over.
pub(super) fn on_failover_timeout(state: &mut State, id: &FrameworkId) {
    if state.frameworks.get(id).is_some_and(|row| row.stream.is_none()) {
        remove(state, id, "its scheduler did not come back within its failover timeout");
    }
}

/// Cancels the failover timer of a framework that came back or was removed.
fn cancel_failover_timer(state: &mut State, id: &FrameworkId) {
    if let Some(key) = state.failovers.remove(id) {
        state.timers.cancel(key);
    }
}

/// Removes a framework: marks its tasks KILLED, and has its agents shut it down.
pub(super) fn remove(state: &mut State, id: &FrameworkId, why: &str) {
    let name = state.frameworks.get(id).map_or("", |row| &row.info.name);
    tracing::info!(framework_id = %id, name, "framework removed: {why}");
    offers::drop_of_framework(state, id);
    for agent in state.agents_of(id) {
        state.send_to_agent(&agent, link::ShutdownFramework { framework_id: id.to_string() });
    }
    let stream = state.frameworks.get_mut(id).and_then(|row| row.stream.take());
    end_tasks(state, id);
    state.drop_stale_tasks_of(id);
    state.drop_executors_of(id);
    operations::on_framework_removed(state, id);
    offers::stop_offers(state, id);
    cancel_failover_timer(state, id);
    if let Some(stream) = stream {
        state.streams.remove(&stream);
        state.effects.push(Effect::CloseStream { stream });
    }
    let Some(row) = state.frameworks.remove(id) else { return };
    let mut row = Arc::unwrap_or_clone(row);
    row.stream_token = None;
    row.active = false;
    row.unregistered = Some(state.now);
    let row = Arc::new(row);
    state.counters.frameworks.remove(id);
    state.publish(|_| Some(OperatorEvent::FrameworkRemoved(row.clone())));
    claims::on_framework_removed(state, id);
    state.completed_frameworks.push_back(row);
    while state.completed_frameworks.len() > state.settings.max_completed_frameworks {
        state.completed_frameworks.pop_front();
    }
}

/// Ends the tasks of a removed framework. Mesos: the framework gets no updates about that, because its stream is closed
/// (its row has none any more).
fn end_tasks(state: &mut State, id: &FrameworkId) {
    let key = |task: &Arc<Task>| (id.clone(), task.id.clone());
    let live: Vec<TaskKey> = tasks_of(&state.tasks, id).map(key).collect();
    let lost: Vec<TaskKey> = tasks_of(&state.unreachable_tasks, id).map(key).collect();
    let mut ended: Vec<_> = live.iter().filter_map(|key| state.drop_task(key)).collect();
    ended.extend(lost.iter().filter_map(|key| state.drop_unreachable_task(key)));
    for mut task in ended {
        // A task that had ended before keeps its state.
        if !task.latest_state.is_terminal() {
            let message = format!("Framework {id} removed");
            state.update_task_state(&mut task, (TaskState::Killed, Reason::FrameworkRemoved, message));
        }
        state.complete(task);
    }
}

/// Handles the description of a framework whose tasks an agent runs. An unknown framework is added as recovered.
pub(super) fn recover_framework(state: &mut State, agent: &AgentId, info: &v1::FrameworkInfo) {
    let Some(id) = info.id.as_ref().map(FrameworkId::from).filter(|id| id.check().is_ok()) else { return };
    if let Some(row) = state.frameworks.get(&id) {
        if *row.info != *info && !row.recovered {
            let info = row.info.clone();
            state.update_framework_on(agent, &info);
        }
    } else if state.is_completed(&id) {
        state.send_to_agent(agent, link::ShutdownFramework { framework_id: id.to_string() });
    } else {
        tracing::info!(framework_id = %id, agent_id = %agent, "framework recovered from an agent");
        let roles = subscription::valid_roles(info);
        let row = disconnected_framework(state.now, &id, info.clone(), roles, Vec::new());
        insert(state, Framework { recovered: true, ..row });
        claims::on_framework(state, &id);
        state.publish_framework(&id, OperatorEvent::FrameworkAdded);
    }
}

/// Sends an ERROR event and closes the stream.
fn end_stream(state: &mut State, stream: StreamId, message: String) {
    state.effects.push(Effect::ToFramework { stream, event: SchedulerEvent::Error(message) });
    state.effects.push(Effect::CloseStream { stream });
}

impl State {
    fn next_framework_id(&mut self) -> FrameworkId {
        loop {
            let id = FrameworkId::new(format!("{}-{:04}", self.settings.master, self.id_counters.framework));
            self.id_counters.framework += 1;
            // Schedulers may choose their framework id, so any id may be taken.
            if !self.frameworks.contains(&id) && !self.is_completed(&id) {
                return id;
            }
        }
    }

    /// Agents that run tasks or executors of a framework.
    pub(super) fn agents_of(&self, id: &FrameworkId) -> BTreeSet<AgentId> {
        let with_stale_tasks =
            self.stale_tasks.iter().filter(|(_, stale_tasks)| stale_tasks.keys().any(|key| key.0.0 == *id));
        let with_tasks = tasks_of(&self.tasks, id).map(|task| &task.agent);
        let with_executors = executors_of(&self.executors, id).map(|(key, _)| &key.1);
        let agents = with_tasks.chain(with_executors);
        agents.chain(with_stale_tasks.map(|(agent, _)| agent)).cloned().collect()
    }

    /// Agents with a status update that the framework hasn't acknowledged.
    fn agents_with_updates(&self, id: &FrameworkId) -> BTreeSet<AgentId> {
        let waiting = tasks_of(&self.tasks, id).filter(|task| task.unacknowledged.is_some());
        waiting.map(|task| task.agent.clone()).collect()
    }
}
