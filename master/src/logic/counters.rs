//! Metric counters since this master became leader, by Mesos' keys. `crate::metrics` publishes them.

use std::collections::BTreeMap;

use model::{CowMap, FrameworkId, TaskState};
use wire::v1;
use wire::v1::offer::operation;
use wire::v1::scheduler::{call, event};
use wire::v1::task_status::{Reason, Source};

macro_rules! counts {
    ($($name:ident = $key:literal),+ $(,)?) => {
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum CounterName { $($name),+ }

        impl CounterName {
            /// All counters with their metric keys.
            pub const ALL: &'static [(CounterName, &'static str)] = &[$((CounterName::$name, $key)),+];
        }
    };
}

counts! {
    TasksFinished = "master/tasks_finished",
    TasksFailed = "master/tasks_failed",
    TasksKilled = "master/tasks_killed",
    TasksLost = "master/tasks_lost",
    TasksError = "master/tasks_error",
    TasksDropped = "master/tasks_dropped",
    TasksGone = "master/tasks_gone",
    TasksGoneByOperator = "master/tasks_gone_by_operator",
    DroppedMessages = "master/dropped_messages",
    RegisterFramework = "master/messages_register_framework",
    ReregisterFramework = "master/messages_reregister_framework",
    UnregisterFramework = "master/messages_unregister_framework",
    DeactivateFramework = "master/messages_deactivate_framework",
    KillTask = "master/messages_kill_task",
    StatusUpdateAcknowledgement = "master/messages_status_update_acknowledgement",
    ResourceRequest = "master/messages_resource_request",
    LaunchTasks = "master/messages_launch_tasks",
    DeclineOffers = "master/messages_decline_offers",
    ReviveOffers = "master/messages_revive_offers",
    SuppressOffers = "master/messages_suppress_offers",
    ReconcileTasks = "master/messages_reconcile_tasks",
    ReconcileOperations = "master/messages_reconcile_operations",
    FrameworkToExecutor = "master/messages_framework_to_executor",
    OperationAcknowledgement = "master/messages_operation_status_update_acknowledgement",
    ExecutorToFramework = "master/messages_executor_to_framework",
    RegisterAgent = "master/messages_register_slave",
    ReregisterAgent = "master/messages_reregister_slave",
    UnregisterAgent = "master/messages_unregister_slave",
    StatusUpdate = "master/messages_status_update",
    ExitedExecutor = "master/messages_exited_executor",
    UpdateAgent = "master/messages_update_slave",
    OperationStatusUpdate = "master/messages_operation_status_update",
    Authenticate = "master/messages_authenticate",
    ValidFrameworkToExecutor = "master/valid_framework_to_executor_messages",
    ValidExecutorToFramework = "master/valid_executor_to_framework_messages",
    ValidStatusUpdates = "master/valid_status_updates",
    ValidAcknowledgements = "master/valid_status_update_acknowledgements",
    ValidOperationUpdates = "master/valid_operation_status_updates",
    ValidOperationAcknowledgements = "master/valid_operation_status_update_acknowledgements",
    InvalidFrameworkToExecutor = "master/invalid_framework_to_executor_messages",
    InvalidExecutorToFramework = "master/invalid_executor_to_framework_messages",
    InvalidStatusUpdates = "master/invalid_status_updates",
    InvalidAcknowledgements = "master/invalid_status_update_acknowledgements",
    InvalidOperationUpdates = "master/invalid_operation_status_updates",
    InvalidOperationAcknowledgements = "master/invalid_operation_status_update_acknowledgements",
    RecoveryRemovals = "master/recovery_slave_removals",
    Registrations = "master/slave_registrations",
    Reregistrations = "master/slave_reregistrations",
    Removals = "master/slave_removals",
    RemovalsUnhealthy = "master/slave_removals/reason_unhealthy",
    RemovalsUnregistered = "master/slave_removals/reason_unregistered",
    RemovalsRegistered = "master/slave_removals/reason_registered",
    ShutdownsScheduled = "master/slave_shutdowns_scheduled",
    ShutdownsCompleted = "master/slave_shutdowns_completed",
    ShutdownsCanceled = "master/slave_shutdowns_canceled",
    UnreachableScheduled = "master/slave_unreachable_scheduled",
    UnreachableCompleted = "master/slave_unreachable_completed",
    UnreachableCanceled = "master/slave_unreachable_canceled",
    AllocationRuns = "allocator/mesos/allocation_runs",
}

/// State, source and reason of a terminal task. Mesos has a counter for each combination that occurred.
pub type TransitionKey = (TaskState, Source, Reason);

#[derive(Clone, Debug)]
pub struct MasterCounters {
    counts: [u64; CounterName::ALL.len()],
    /// Task transitions by state, source and reason.
    pub transitions: BTreeMap<TransitionKey, u64>,
    /// Finished operations by type and state.
    pub operations: BTreeMap<(operation::Type, v1::OperationState), u64>,
    /// Counters of the frameworks in the table.
    pub frameworks: CowMap<FrameworkId, FrameworkCounters>,
}

#[derive(Clone, Debug, Default)]
pub struct FrameworkCounters {
    pub calls: BTreeMap<call::Type, u64>,
    pub events: BTreeMap<event::Type, u64>,
    /// Operations that the framework requested.
    pub operations: BTreeMap<operation::Type, u64>,
    /// Terminal tasks by terminal state.
    pub ended: BTreeMap<TaskState, u64>,
    pub offers_sent: u64,
    /// Offers used by an ACCEPT.
    pub offers_accepted: u64,
    /// Offers declined as a whole.
    pub offers_declined: u64,
    pub offers_rescinded: u64,
}

impl Default for MasterCounters {
    fn default() -> MasterCounters {
        MasterCounters {
            counts: [0; CounterName::ALL.len()],
            transitions: BTreeMap::new(),
            operations: BTreeMap::new(),
            frameworks: CowMap::new(),
        }
    }
}

impl MasterCounters {
    pub fn increment(&mut self, name: CounterName) {
        self.counts[name as usize] += 1;
    }

    pub fn get(&self, name: CounterName) -> u64 {
        self.counts[name as usize]
    }

    /// Counts a finished operation.
    pub(super) fn operation(&mut self, kind: operation::Type, state: v1::OperationState) {
        *self.operations.entry((kind, state)).or_default() += 1;
    }

    /// Counts a status that is sent for the first time, if it is terminal.
    pub(super) fn status(&mut self, framework: &FrameworkId, status: &v1::TaskStatus) {
        let source = status.source.and_then(|number| Source::try_from(number).ok());
        let reason = status.reason.and_then(|number| Reason::try_from(number).ok());
        let state = TaskState::from(status.state());
        let counter = match state {
            TaskState::Finished => CounterName::TasksFinished,
            TaskState::Failed => CounterName::TasksFailed,
            TaskState::Killed => CounterName::TasksKilled,
            TaskState::Lost => CounterName::TasksLost,
            TaskState::Error => CounterName::TasksError,
            TaskState::Dropped => CounterName::TasksDropped,
            TaskState::Gone => CounterName::TasksGone,
            TaskState::GoneByOperator => CounterName::TasksGoneByOperator,
            _ => return,
        };
        self.increment(counter);
        if let (Some(source), Some(reason)) = (source, reason) {
            *self.transitions.entry((state, source, reason)).or_default() += 1;
        }
        self.framework(framework, |counters| *counters.ended.entry(state).or_default() += 1);
    }

    /// Updates the counters of a framework that is in the table.
    pub fn framework(&mut self, framework: &FrameworkId, update: impl FnOnce(&mut FrameworkCounters)) {
        if let Some(counters) = self.frameworks.get_mut(framework) {
            update(counters);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_counter_has_a_unique_index_and_key() {
        for (at, (count, key)) in CounterName::ALL.iter().enumerate() {
            assert_eq!(*count as usize, at);
            assert_eq!(CounterName::ALL.iter().filter(|(_, other)| other == key).count(), 1, "{key}");
        }
    }
}
