//! Effects: everything that a scheduler's logic can request from the service.

use std::time::Duration;

use model::{AgentId, OfferId, TaskId};

use crate::reservation::Operation;

/// How often missing statuses are requested from the master.
pub const SWEEP_INTERVAL: Duration = Duration::from_secs(30);
/// How often the state of all tasks is requested from the master.
pub const FULL_RECONCILIATION_INTERVAL: Duration = Duration::from_secs(600);
/// Maximum launches in one ACCEPT: otherwise tiny tasks could fill an offer without limit. The master offers the
/// remaining resources again.
pub const MAX_LAUNCHES: usize = 100;
/// Approximate size limit of an ACCEPT in bytes: a master refuses calls of more than 8 MB.
pub const MAX_ACCEPT_SIZE: usize = 4 << 20;
/// How long the master withholds declined resources while tasks wait for an offer.
const REFUSE_WHILE_WAITING: Duration = Duration::from_secs(5);
/// How long the master withholds declined resources while no task waits.
const REFUSE_WHILE_IDLE: Duration = Duration::from_secs(120);
/// Maximum number of tasks in one RECONCILE: the master refuses messages of more than 8 MB.
const MAX_RECONCILED_TASKS: usize = 10_000;

/// The service executes effects in order: each waits until all records before it are on disk, and the master gets one
/// call after another.
#[derive(Clone, Debug)]
pub enum Effect<Launch, Record, Answer, Notice> {
    /// Write or remove a record.
    Store(Record),
    /// Apply operations to an offer, and launch tasks on it. The master offers the remaining resources again.
    Accept {
        offer: OfferId,
        operations: Vec<Operation>,
        launches: Vec<Launch>,
    },
    Decline {
        offers: Vec<OfferId>,
        /// The master doesn't offer these resources again for this long.
        refuse_for: Duration,
    },
    /// Subscribe with these roles from now on.
    UseRoles(Vec<String>),
    Revive,
    /// Request offers for these roles only.
    ReviveRoles(Vec<String>),
    /// Stop receiving offers.
    Suppress,
    /// Stop receiving offers for these roles.
    SuppressRoles(Vec<String>),
    Kill {
        task: TaskId,
        agent: Option<AgentId>,
        /// Time between SIGTERM and SIGKILL; `None` uses the agent's default.
        grace: Option<Duration>,
    },
    Acknowledge {
        task: TaskId,
        agent: AgentId,
        uuid: Vec<u8>,
    },
    /// Tell the master whether a task with a readiness gate may get traffic.
    ReportReadiness {
        task: TaskId,
        agent: AgentId,
        is_ready: bool,
    },
    /// Tell the master what to keep for some replicas.
    DeclareReplicas(Vec<model::replicas::Declaration>),
    /// Request the state of these tasks from the master, or of all tasks that it knows if the list is empty.
    Reconcile(Vec<(TaskId, AgentId)>),
    /// Respond to the API request with this number.
    Respond(u64, Answer),
    /// Publish a notice, for example on the event stream.
    Publish(Notice),
}

impl<Launch, Record, Answer, Notice> Effect<Launch, Record, Answer, Notice> {
    /// Kills a task with the agent's default grace period.
    pub fn kill(task: TaskId, agent: Option<AgentId>) -> Self {
        Effect::Kill { task, agent, grace: None }
    }

    /// Declines the unused offers, if there are any.
    pub fn decline(offers: Vec<OfferId>, is_idle: bool) -> Option<Self> {
        let refuse_for = if is_idle { REFUSE_WHILE_IDLE } else { REFUSE_WHILE_WAITING };
        (!offers.is_empty()).then_some(Effect::Decline { offers, refuse_for })
    }

    /// Requests the state of these tasks, in batches. An empty RECONCILE would request all.
    pub fn reconcile(tasks: &[(TaskId, AgentId)]) -> impl Iterator<Item = Self> {
        tasks.chunks(MAX_RECONCILED_TASKS).map(|batch| Effect::Reconcile(batch.to_vec()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_are_reconciled_in_batches() {
        let calls = |count: usize| {
            let tasks = vec![(TaskId::new("web.1"), AgentId::new("S1")); count];
            Effect::<(), (), (), ()>::reconcile(&tasks).count()
        };
        assert_eq!([0, 1, MAX_RECONCILED_TASKS, MAX_RECONCILED_TASKS + 1].map(calls), [0, 1, 1, 2]);
    }
}
