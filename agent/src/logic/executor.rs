//! An executor's description, and the resources that it needs.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use model::secrets::{redact_command, redact_container};
use model::{Milli, Resources};
use wire::v1;

use super::effect::RunId;
use super::executor_updates::ReceivedUpdates;
use super::limits::LIMITED;
use super::state::{ContainerSize, Executor, ExecutorKind, ExecutorStage, RunKey, Task};

impl ExecutorKind {
    /// The kind of an executor that the master sent.
    pub(super) fn of(info: Arc<v1::ExecutorInfo>) -> ExecutorKind {
        if info.r#type() == v1::executor_info::Type::Default {
            ExecutorKind::Default(info)
        } else {
            ExecutorKind::Custom(info)
        }
    }

    /// The framework's description of the executor; none for a command task.
    pub fn info(&self) -> Option<&Arc<v1::ExecutorInfo>> {
        match self {
            ExecutorKind::Command(_) => None,
            ExecutorKind::Custom(info) | ExecutorKind::Default(info) => Some(info),
        }
    }

    pub(super) fn is_command(&self) -> bool {
        matches!(self, ExecutorKind::Command(_))
    }

    pub(super) fn is_custom(&self) -> bool {
        matches!(self, ExecutorKind::Custom(_))
    }

    pub(super) fn is_default(&self) -> bool {
        matches!(self, ExecutorKind::Default(_))
    }

    /// The command that runs in the executor's own container.
    pub(super) fn command(&self) -> Option<&v1::CommandInfo> {
        match self {
            ExecutorKind::Command(task) => task.command.as_ref(),
            ExecutorKind::Custom(info) => info.command.as_ref(),
            ExecutorKind::Default(_) => None,
        }
    }

    /// The description of the executor's own container.
    pub(super) fn container(&self) -> Option<&v1::ContainerInfo> {
        match self {
            ExecutorKind::Command(task) => task.container.as_ref(),
            ExecutorKind::Custom(info) | ExecutorKind::Default(info) => info.container.as_ref(),
        }
    }
}

impl Executor {
    /// A new run, whose container has not been launched yet.
    pub(super) fn new(run: Arc<RunId>, kind: ExecutorKind) -> Executor {
        Executor {
            run,
            kind,
            stage: ExecutorStage::Saving,
            ran: false,
            tasks: BTreeSet::new(),
            completed: VecDeque::new(),
            deadline: None,
            connection: None,
            subscribed: false,
            recovered: false,
            queue: VecDeque::new(),
            size: None,
            mounted: Resources::none(),
            gpus: Milli::ZERO,
            received: ReceivedUpdates::default(),
            end_reason: None,
            exit_status: None,
            reported: false,
        }
    }

    /// Resources of the executor itself, without those of its tasks. Mesos: the executor of a command task has none.
    pub fn own_resources(&self) -> Resources {
        let resources = self.kind.info().map(|info| Resources::from_wire(&info.resources));
        // Validated when it was launched.
        resources.and_then(Result::ok).unwrap_or_default()
    }

    /// The executor's name in the legacy endpoints.
    pub fn name(&self) -> String {
        match &self.kind {
            ExecutorKind::Command(task) => crate::executor_name(task),
            ExecutorKind::Custom(info) | ExecutorKind::Default(info) => info.name().to_owned(),
        }
    }

    /// A string that the framework chooses. Mesos: a command task's id.
    pub fn source(&self) -> &str {
        match &self.kind {
            ExecutorKind::Command(task) => &task.task_id.value,
            ExecutorKind::Custom(info) | ExecutorKind::Default(info) => info.source(),
        }
    }

    pub fn labels(&self) -> Option<&v1::Labels> {
        match &self.kind {
            ExecutorKind::Command(task) => task.labels.as_ref(),
            ExecutorKind::Custom(info) | ExecutorKind::Default(info) => info.labels.as_ref(),
        }
    }

    /// The `ExecutorInfo`, with secrets redacted. Mesos: a command executor has its task's command, resources and
    /// labels.
    pub fn to_wire(&self) -> v1::ExecutorInfo {
        let mut redacted = match &self.kind {
            ExecutorKind::Command(task) => v1::ExecutorInfo {
                executor_id: (&self.run.executor).into(),
                framework_id: Some((&self.run.framework).into()),
                name: Some(crate::executor_name(task)),
                source: Some(task.task_id.value.clone()),
                command: task.command.clone(),
                resources: task.resources.clone(),
                labels: task.labels.clone(),
                discovery: task.discovery.clone(),
                ..Default::default()
            },
            ExecutorKind::Custom(info) | ExecutorKind::Default(info) => (**info).clone(),
        };
        redacted.command.iter_mut().for_each(redact_command);
        redacted.container.iter_mut().for_each(redact_container);
        redacted
    }

    /// Whether its sandbox may have files. If files were to be fetched, it has them or the fetcher's log, even if the
    /// command never ran.
    pub(super) fn has_files(&self) -> bool {
        self.ran || self.kind.command().is_some_and(|command| !command.uris.is_empty())
    }

    /// Time to exit after SHUTDOWN. Mesos: the executor's own grace period, else the agent's.
    pub(super) fn shutdown_grace(&self, agent_grace: Duration) -> Duration {
        let grace_period = self.kind.info().and_then(|info| info.shutdown_grace_period);
        grace_period
            .and_then(|period| u64::try_from(period.nanoseconds).ok())
            .map_or(agent_grace, Duration::from_nanos)
    }
}

impl RunId {
    /// Identifies the run among those of its framework.
    pub(super) fn key(&self) -> RunKey {
        (self.executor.clone(), self.container.clone())
    }
}

/// Resources of an executor and of these tasks.
pub(super) fn sum_of_resources<'a>(executor: &Executor, tasks: impl Iterator<Item = &'a Task>) -> Resources {
    let mut sum = executor.own_resources();
    tasks.for_each(|task| sum.add(&task.resources));
    sum
}

/// The size of an executor's container for these tasks. Mesos: if any task limits a resource, the container's limit is
/// the sum of the limits, counting the request of each task that has none.
pub(super) fn size_of(executor: &Executor, tasks: &[&Task]) -> ContainerSize {
    let executor_resources = executor.own_resources();
    let mut limits = BTreeMap::new();
    for name in LIMITED {
        if tasks.iter().any(|task| task.info.limits.contains_key(name)) {
            let limit = |task: &&Task| {
                let task_limit = task.info.limits.get(name).map(|limit| limit.value);
                task_limit.unwrap_or_else(|| task.resources.scalar(name).as_f64())
            };
            let value = executor_resources.scalar(name).as_f64() + tasks.iter().map(limit).sum::<f64>();
            limits.insert(name.to_owned(), v1::value::Scalar { value });
        }
    }
    (sum_of_resources(executor, tasks.iter().copied()), limits)
}
