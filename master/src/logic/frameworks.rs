//! Frameworks: subscription, loss of their stream, failover, and removal.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use model::{AgentId, FrameworkId, TaskState};
use security::Caller;
use wire::link;
use wire::v1;
use wire::v1::scheduler::call;
use wire::v1::task_status::Reason;

use super::SubscriptionError;
use super::counters::CounterName;
use super::effect::{Effect, SchedulerEvent};
use super::event::Subscription;
use super::ids::StreamId;
use super::state::State;
use super::status::StatusUpdate;
use super::subscription;
use super::tables::{FrameworkSpec, executors_of, tasks_of};
use super::timers::Timer;
use super::watch::OperatorEvent;
use super::{claims, offers, operations, permissions};

/// Minimum failover timeout of a framework with tasks whose credentials were revoked.
const CREDENTIALS_GRACE: Duration = Duration::from_secs(24 * 3600);

/// Executes SUBSCRIBE. `token` is the `Mesos-Stream-Id` that later calls must contain.
pub(super) fn subscribe(
    state: &mut State,
    stream: StreamId,
    token: Arc<str>,
    caller: &Caller,
    request: Subscription,
) {
    let spec = match admit_subscription(state, caller, request) {
        Ok(spec) => spec,
        Err(why) => {
            tracing::info!("subscription of {} refused: {why}", caller.name);
            return close_stream(state, stream, why);
        }
    };

    let id = match &spec.info.id {
        Some(id) => FrameworkId::from(id),
        None => state.next_framework_id(),
    };
    let is_known = state.frameworks.contains(&id);
    state.counters.increment(if spec.info.id.is_some() {
        CounterName::ReregisterFramework
    } else {
        CounterName::RegisterFramework
    });

    if is_known {
        update(state, &id, spec);
    } else {
        // Mesos: a framework that brings an id keeps it.
        tracing::info!(framework_id = %id, name = %spec.info.name, "framework subscribed");
        insert(state, &id, spec, false);
    }
    state.record_subscriber(&id, caller);
    claims::on_framework(state, &id);
    connect(state, &id, stream, token);

    state.counters.framework(&id, |counters| *counters.calls.entry(call::Type::Subscribe).or_default() += 1);
    let event = if is_known { OperatorEvent::FrameworkUpdated } else { OperatorEvent::FrameworkAdded };
    state.publish_framework(&id, event);
}

/// Validates and authorizes a subscription, and adds its offer constraints.
fn admit_subscription(
    state: &State,
    caller: &Caller,
    request: Subscription,
) -> Result<FrameworkSpec, SubscriptionError> {
    let spec = subscription::check(state, *request.info, &request.suppressed_roles)
        .map_err(SubscriptionError::Invalid)?;
    let spec = permissions::check_subscription(state, caller, spec)?;
    subscription::with_constraints(state, spec, request.constraints).map_err(SubscriptionError::Invalid)
}

fn insert(state: &mut State, id: &FrameworkId, spec: FrameworkSpec, recovered: bool) {
    state.frameworks.insert(id, spec, recovered, state.now.wall);
    state.counters.frameworks.insert(id.clone(), Default::default());
}

/// Subscribes a known framework again, maybe while its older stream is still open.
fn update(state: &mut State, id: &FrameworkId, mut spec: FrameworkSpec) {
    tracing::info!(framework_id = %id, name = %spec.info.name, "framework subscribed again");
    // Mesos: outstanding offers are dropped without RESCIND.
    offers::drop_of_framework(state, id);
    state.allocator.deactivate_framework(id);
    if let Some(old_stream) = state.frameworks.disconnect(id) {
        close_stream(state, old_stream, SubscriptionError::FailedOver);
    }

    let Some(old_info) = state.frameworks.get(id).map(|row| row.info.clone()) else { return };
    // Mesos: user and checkpoint keep their old values silently.
    spec.info.user.clone_from(&old_info.user);
    spec.info.checkpoint = old_info.checkpoint;
    // The first subscription of a recovered framework is not a re-subscription.
    state.frameworks.update(id, |row| {
        if !std::mem::take(&mut row.recovered) {
            row.reregistered = Some(state.now.wall);
        }
    });

    let new_info = state.frameworks.describe(id, spec);
    let has_changed = new_info.is_some();
    let info = new_info.unwrap_or(old_info);
    if has_changed {
        state.update_virtual_ports_of(id);
    }

    // An agent that gets the update also resends at once all statuses that the framework hasn't acknowledged. Mesos
    // sends the update to all agents.
    let agents = if has_changed { state.agents_of(id) } else { state.agents_with_updates(id) };
    for agent in agents {
        state.update_framework_on(&agent, &info);
    }
}

/// Assigns the new stream to a framework, sends SUBSCRIBED and the first heartbeat, and starts offers.
fn connect(state: &mut State, id: &FrameworkId, stream: StreamId, token: Arc<str>) {
    state.timers.cancel_failover(id);
    state.frameworks.connect(id, stream, token);
    let subscribed = SchedulerEvent::Subscribed { framework: id.clone() };
    state.effects.push(Effect::ToFramework { stream, event: subscribed });
    heartbeat(state, stream);
    operations::on_subscribed(state, id);
    super::volumes::on_subscribed(state, id, stream);
    super::replicas::on_subscribed(state, id);
    offers::start_offers(state, id);
}

/// Sends a heartbeat, unless the stream is closed.
pub(super) fn heartbeat(state: &mut State, stream: StreamId) {
    if state.frameworks.by_stream().contains_key(&stream) {
        state.effects.push(Effect::ToFramework { stream, event: SchedulerEvent::Heartbeat });
        state.timers.set(state.now + state.settings.heartbeat_interval, Timer::Heartbeat(stream));
    }
}

/// Handles a closed stream. The framework may come back within its failover timeout.
pub(super) fn on_stream_lost(state: &mut State, stream: StreamId) {
    let Some(id) = state.frameworks.by_stream().get(&stream).cloned() else { return };
    state.allocator.deactivate_framework(&id);
    offers::drop_of_framework(state, &id);
    state.frameworks.disconnect(&id);
    let Some(row) = state.frameworks.get(&id) else { return };
    let timeout = subscription::failover_timeout(&row.info).unwrap_or(Duration::ZERO);
    tracing::info!(framework_id = %id, failover_timeout = ?timeout, "framework disconnected");
    state.timers.set_failover(state.now + timeout, id);
}

/// Handles a closed stream whose credentials are no longer valid. The scheduler may be healthy, and its failover
/// timeout is zero by default, so its tasks keep running for [`CREDENTIALS_GRACE`] while it gets new credentials.
pub(super) fn on_stream_revoked(state: &mut State, stream: StreamId) {
    let Some(id) = state.frameworks.by_stream().get(&stream).cloned() else { return };
    on_stream_lost(state, stream);
    let timeout = state.frameworks.get(&id).and_then(|row| subscription::failover_timeout(&row.info).ok());
    if timeout.unwrap_or_default() < CREDENTIALS_GRACE && !state.agents_of(&id).is_empty() {
        tracing::warn!(framework_id = %id, "the scheduler's credentials are no longer valid; its tasks keep running for a day");
        state.timers.set_failover(state.now + CREDENTIALS_GRACE, id);
    }
}

/// Closes the stream of a framework that has lost its rights. Its tasks keep running beyond its failover timeout, so
/// that a wrong change of the grants can be undone.
pub(super) fn revoke_subscription(state: &mut State, id: &FrameworkId) {
    let Some(stream) = state.frameworks.stream_of(id) else { return };
    tracing::warn!(framework_id = %id, "closing the subscription of a framework that has lost its rights");
    state.effects.push(Effect::CloseStream { stream });
    on_stream_lost(state, stream);
    if !state.agents_of(id).is_empty() {
        state.timers.cancel_failover(id);
    }
}

/// Stops offers to a framework that stays connected.
pub(super) fn deactivate(state: &mut State, id: &FrameworkId) {
    state.allocator.deactivate_framework(id);
    offers::drop_of_framework(state, id);
    state.frameworks.update(id, |row| row.active = false);
    tracing::info!(framework_id = %id, "framework deactivated: its driver was aborted");
}

/// Removes a framework that is still disconnected when its failover timeout is over.
pub(super) fn on_failover_timeout(state: &mut State, id: &FrameworkId) {
    if state.frameworks.get(id).is_some_and(|row| row.stream.is_none()) {
        remove(state, id, "its scheduler did not reconnect within its failover timeout");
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

    let stream = state.frameworks.disconnect(id);
    complete_tasks(state, id);
    for (agent, launch) in state.tasks.stale_of(id) {
        state.drop_stale_task(&agent, &launch);
    }
    // Mesos: the resources of executors are free before they have exited.
    for key in executors_of(&state.executors, id).map(|(key, _)| key.clone()).collect::<Vec<_>>() {
        state.drop_executor(&key);
    }
    operations::on_framework_removed(state, id);
    super::replicas::on_framework_removed(state, id);

    state.allocator.deactivate_framework(id);
    state.timers.cancel_failover(id);
    state.effects.extend(stream.map(|stream| Effect::CloseStream { stream }));
    let Some(row) = state.frameworks.remove(id, state.now.wall, state.settings.max_completed_frameworks)
    else {
        return;
    };

    state.counters.frameworks.remove(id);
    state.publish(|_| Some(OperatorEvent::FrameworkRemoved(row)));
    claims::on_framework_removed(state, id);
}

/// Completes the tasks of a removed framework. Mesos: the framework gets no updates about that, because its stream is
/// closed (its row has none any more).
fn complete_tasks(state: &mut State, id: &FrameworkId) {
    for key in state.tasks.all_of(id).map(|task| task.key()).collect::<Vec<_>>() {
        let Some(mut task) = state.drop_task(&key).or_else(|| state.drop_unreachable_task(&key)) else {
            continue;
        };
        // A task that had terminated before keeps its state.
        if !task.latest_state.is_terminal() {
            let message = format!("Framework {id} removed");
            let update = StatusUpdate::new(TaskState::Killed, Reason::FrameworkRemoved, message);
            state.update_task_state(&mut task, update);
        }
        state.complete(task);
    }
}

/// Handles the description of a framework whose tasks an agent runs. An unknown framework is added as recovered.
pub(super) fn recover_framework(state: &mut State, agent: &AgentId, info: &v1::FrameworkInfo) {
    let Some(id) = info.id.as_ref().map(FrameworkId::from).filter(|id| id.check().is_ok()) else { return };
    if let Some(row) = state.frameworks.get(&id) {
        // The scheduler's own description wins over the agent's copy.
        if *row.info != *info && !row.recovered {
            let info = row.info.clone();
            state.update_framework_on(agent, &info);
        }
    } else if state.frameworks.is_completed(&id) {
        state.send_to_agent(agent, link::ShutdownFramework { framework_id: id.to_string() });
    } else {
        tracing::info!(framework_id = %id, agent_id = %agent, "framework recovered from an agent");
        let roles = subscription::roles(info).unwrap_or_default();
        insert(state, &id, FrameworkSpec { info: info.clone(), roles, ..FrameworkSpec::default() }, true);
        claims::on_framework(state, &id);
        state.publish_framework(&id, OperatorEvent::FrameworkAdded);
    }
}

/// Sends an ERROR event and closes the stream.
fn close_stream(state: &mut State, stream: StreamId, error: SubscriptionError) {
    state.effects.push(Effect::ToFramework { stream, event: SchedulerEvent::Error(error) });
    state.effects.push(Effect::CloseStream { stream });
}

impl State {
    fn next_framework_id(&mut self) -> FrameworkId {
        loop {
            let id =
                FrameworkId::new(format!("{}-{:04}", self.settings.master, self.generators.next_framework));
            self.generators.next_framework += 1;
            // Schedulers may choose their framework id, so any id may be taken.
            if !self.frameworks.contains(&id) && !self.frameworks.is_completed(&id) {
                return id;
            }
        }
    }

    /// Agents that run tasks or executors of a framework.
    pub(super) fn agents_of(&self, id: &FrameworkId) -> BTreeSet<AgentId> {
        let stale = self.tasks.stale_of(id);
        let with_tasks = tasks_of(&self.tasks, id).map(|task| &task.agent);
        let with_executors = executors_of(&self.executors, id).map(|(key, _)| &key.agent);
        let agents = with_tasks.chain(with_executors);
        agents.chain(stale.iter().map(|(agent, _)| agent)).cloned().collect()
    }

    /// Agents with a status update that the framework hasn't acknowledged.
    fn agents_with_updates(&self, id: &FrameworkId) -> BTreeSet<AgentId> {
        let waiting = tasks_of(&self.tasks, id).filter(|task| task.unacknowledged.is_some());
        waiting.map(|task| task.agent.clone()).collect()
    }
}
