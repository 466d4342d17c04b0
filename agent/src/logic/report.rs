//! Creates status updates of tasks: adds ids, time and uuid to a draft.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use model::{ContainerId, FrameworkId, TaskState, Timestamp};
use wire::v1;
use wire::v1::task_status::Source;

use super::checks;
use super::containers::{Container, Owner, root_of, wire_id};
use super::effect::Effect;
use super::state::{Framework, Stage, State, Task, TaskKey};
use super::status::StatusDraft;

impl Task {
    /// The reason why the task terminated, for the master's log.
    pub(super) fn end_reason(&self) -> Option<String> {
        if !self.state.is_terminal() {
            return None;
        }
        let last_status = self.statuses.last()?;
        Some(end_reason(self, self.state, last_status.message.as_deref()))
    }
}

impl State {
    /// Moves a task to a terminal state, and reports it. Unless that is FINISHED, the rest of its group is killed.
    pub(super) fn end(&mut self, key: &TaskKey, draft: StatusDraft) {
        let group = self.task(key).map(|task| task.group.clone()).unwrap_or_default();
        let has_finished = draft.state == TaskState::Finished;
        self.end_alone(key, draft);
        if !has_finished {
            self.kill_group(key, &group);
        }
    }

    /// Moves a task to a terminal state, and reports it. The rest of its group keeps running.
    pub(super) fn end_alone(&mut self, key: &TaskKey, draft: StatusDraft) {
        let draft = self.lost_by_leaving(key, draft.state).unwrap_or(draft);
        let terminating = self.is_terminating(&key.0);
        let Some(task) = self.task_mut(key).filter(|t| t.stage != Stage::Ended) else { return };
        task.stage = Stage::Ended;
        let container = task.container.clone();
        // Other executors are counted when they exit.
        let is_command = container.as_ref() == Some(&task.run.container);
        // A terminating framework gets no updates, so the task is cleaned up at once.
        if terminating {
            log_end(key, task, draft.state, draft.message.as_deref());
            task.state = draft.state;
            self.streams.remove(key);
            self.effects.extend(container.map(|container| Effect::Destroy { container }));
            self.complete(key);
        } else {
            self.report_status(key, draft);
        }
        self.counts.executors_terminated += u64::from(is_command);
    }

    /// Reports a status of a task, checkpointed if its framework has checkpointing.
    pub(super) fn report_status(&mut self, key: &TaskKey, draft: StatusDraft) {
        let is_checkpointed = self.frameworks.get(&key.0).is_some_and(Framework::checkpoints);
        self.queue_status(key, draft, is_checkpointed);
    }

    /// Reports the termination of a task that has no checkpoints.
    pub(super) fn report_status_unsaved(&mut self, key: &TaskKey, draft: StatusDraft) {
        if self.is_terminating(&key.0) {
            return self.end_alone(key, draft);
        }
        if let Some(task) = self.task_mut(key) {
            task.stage = Stage::Ended;
        }
        self.queue_status(key, draft, false);
    }

    /// Completes a draft with ids, time and container status, applies it to the task and its history, and queues the update.
    fn queue_status(&mut self, key: &TaskKey, draft: StatusDraft, is_checkpointed: bool) {
        let uuid = Bytes::copy_from_slice(&self.random.uuid());
        let now = self.now.wall;
        let task_container = self.task(key).and_then(|task| task.container.as_ref());
        let container_status = task_container.and_then(|container| self.status_of_container(container));
        let results = task_container.and_then(|container| self.containers.get(container)?.checked.clone());

        let Some(task) = self.task_mut(key) else { return };
        if draft.state.is_terminal() {
            log_end(key, task, draft.state, draft.message.as_deref());
        }
        task.state = draft.state;

        let run = task.run.clone();
        let mut status = to_status(now, key, &run.agent, uuid, draft);
        if task.container.is_some()
            && let Some(label) =
                super::hooks::status_label(&task.info, task.state, &results.unwrap_or_default())
        {
            status.labels.get_or_insert_default().labels.push(label);
        }
        // Schedulers order a task's updates by their dates, so these stay in order if the clock is set back.
        let previous = task.statuses.last().and_then(|previous| previous.timestamp);
        if task.container.is_some() && previous > status.timestamp {
            status.timestamp = previous.map(|previous| previous + 0.001);
        }

        if let (Source::Executor, Some(check)) = (status.source(), &task.info.check) {
            status.check_status.get_or_insert_with(|| checks::status_info(check, None));
        }
        // Mesos: the master writes the statuses of a removed agent's tasks, and knows no executor of a command task.
        let is_command_task =
            task.info.executor.is_none() && run.executor.as_str() == task.info.task_id.value;
        if status.reason() != v1::task_status::Reason::AgentRemoved || !is_command_task {
            status.executor_id = Some((&run.executor).into());
        }
        status.container_status = container_status;

        let status = Arc::new(status);
        record_status(task, status.clone());
        self.queue_update(key, is_checkpointed.then_some(&run), status);
    }

    /// Reports a status of a task that this agent does not have. It is also repeated until acknowledged.
    pub(super) fn report_unknown_task(&mut self, key: &TaskKey, draft: StatusDraft) {
        let Some(agent) = self.agent.clone() else { return };
        let uuid = Bytes::copy_from_slice(&self.random.uuid());
        let status = to_status(self.now.wall, key, &agent, uuid, draft);
        self.queue_update(key, None, Arc::new(status));
    }

    /// Removes the remains of a terminated task's container, once its last update is on disk or dropped.
    pub(super) fn destroy_ended(&mut self, key: &TaskKey) {
        let ended = self.task(key).filter(|t| t.stage == Stage::Ended);
        let container = ended.and_then(|task| task.container.clone());
        let container = container.filter(|container| self.containers.contains_key(container));
        self.effects.extend(container.map(|container| Effect::Destroy { container }));
    }

    /// The status of a container that is not removed yet.
    pub(super) fn status_of_container(&self, container: &ContainerId) -> Option<v1::ContainerStatus> {
        let container = self.containers.get(container)?;
        Some(container_status(container, &self.containers, &self.frameworks, &self.settings.host_ip))
    }
}

/// Adds a status to the task's history. It replaces the last entry if that has the same state.
pub(super) fn record_status(task: &mut Task, status: Arc<v1::TaskStatus>) {
    if task.statuses.last().is_some_and(|last| last.state == status.state) {
        task.statuses.pop();
    }
    task.statuses.push(status);
}

/// The reason of a task's termination and the client that requested it, for logs.
fn end_reason(task: &Task, state: TaskState, message: Option<&str>) -> String {
    let message = message.unwrap_or("unknown reason");
    match &task.kill {
        Some(kill) if state == TaskState::Killed => format!("{message}; killed by {}", kill.by),
        _ => message.to_owned(),
    }
}

/// Logs the termination of a task with its reason. An agent starts few enough tasks a second to log each.
pub(super) fn log_end(key: &TaskKey, task: &Task, state: TaskState, message: Option<&str>) {
    let (framework, (id, _)) = key;
    tracing::info!(
        task_id = %id, framework_id = %framework, state = state.name(),
        "task ended: {}", end_reason(task, state, message)
    );
}

/// The state in a status.
pub(super) fn state_of(status: &v1::TaskStatus) -> TaskState {
    status.state().into()
}

/// Builds a status from a draft, without an executor id or a container status.
fn to_status(
    now: Timestamp,
    key: &TaskKey,
    agent: &model::AgentId,
    uuid: Bytes,
    draft: StatusDraft,
) -> v1::TaskStatus {
    let limitation = (!draft.limitation.is_empty())
        .then(|| v1::TaskResourceLimitation { resources: draft.limitation.clone() });
    v1::TaskStatus {
        task_id: (&key.1.0).into(),
        state: v1::TaskState::from(draft.state).into(),
        message: draft.message,
        source: Some(draft.source.into()),
        reason: draft.reason.map(Into::into),
        agent_id: Some(agent.into()),
        timestamp: Some(now.as_secs_f64()),
        uuid: Some(uuid),
        limitation,
        healthy: draft.healthy,
        check_status: draft.check_status,
        labels: (!draft.cause_labels.is_empty()).then(|| {
            let label = |key: &str| v1::Label { key: key.to_owned(), value: Some("true".to_owned()) };
            v1::Labels { labels: draft.cause_labels.iter().copied().map(label).collect() }
        }),
        ..Default::default()
    }
}

/// The status of a container: its id, pid and networks.
/// Mesos: a container in the host's network has the agent's address; one in its own networks repeats its
/// `NetworkInfo`s with the addresses that it got. A container within another shares its networks.
pub(super) fn container_status(
    container: &Container,
    containers: &BTreeMap<ContainerId, Arc<Container>>,
    frameworks: &BTreeMap<FrameworkId, Framework>,
    host_ip: &str,
) -> v1::ContainerStatus {
    let root = root_of(containers, container);
    let network_infos = match root.networks.as_slice() {
        [] => vec![v1::NetworkInfo { ip_addresses: vec![ip_address(host_ip)], ..Default::default() }],
        networks => {
            let requested = requested_networks(root, frameworks);
            networks.iter().map(|network| with_request(network, requested)).collect()
        }
    };
    v1::ContainerStatus {
        container_id: Some(wire_id(containers, &container.id)),
        network_infos,
        cgroup_info: None,
        executor_pid: container.pid,
    }
}

/// The networks that were requested for the container of an executor, or a standalone one.
fn requested_networks<'a>(
    container: &'a Container,
    frameworks: &'a BTreeMap<FrameworkId, Framework>,
) -> &'a [v1::NetworkInfo] {
    let container = match &container.owner {
        Owner::Executor(run) => {
            let executors = frameworks.get(&run.framework).map(|framework| &framework.executors);
            executors.and_then(|executors| executors.get(&run.key())?.kind.container())
        }
        Owner::Client(client) => client.task.as_ref().and_then(|task| task.container.as_ref()),
        Owner::Task(_) | Owner::Session => None,
    };
    container.map_or(&[], |container| container.network_infos.as_slice())
}

/// An interface of a container, with the name, labels and groups of the request for its network.
fn with_request(network: &v1::NetworkInfo, requested: &[v1::NetworkInfo]) -> v1::NetworkInfo {
    let mut network = network.clone();
    let same_name = requested.iter().find(|requested| requested.name == network.name);
    // The bridge network may be requested by its name or without one.
    let fallback = if network.name.is_none() { requested.first() } else { None };
    if let Some(requested) = same_name.or(fallback) {
        network.name.clone_from(&requested.name);
        network.labels.clone_from(&requested.labels);
        network.groups.clone_from(&requested.groups);
    }
    for address in &mut network.ip_addresses {
        let text = address.ip_address.as_deref().unwrap_or_default();
        address.protocol.get_or_insert(protocol(text).into());
    }
    network
}

fn ip_address(text: &str) -> v1::network_info::IpAddress {
    v1::network_info::IpAddress { protocol: Some(protocol(text).into()), ip_address: Some(text.to_owned()) }
}

fn protocol(address: &str) -> v1::network_info::Protocol {
    use v1::network_info::Protocol;
    if address.contains(':') { Protocol::IPv6 } else { Protocol::IPv4 }
}
