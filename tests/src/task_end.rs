//! Rules for the end of a task, as a framework may see it by its capabilities.
//!
//! | PARTITION_AWARE | checkpoint | rule |
//! |---|---|---|
//! | yes | yes | exactly one terminal state |
//! | no | yes | LOST from the master for an unreachable agent (also as an answer) is not final: the task may come back, and then has exactly one terminal state |
//! | yes | no | as the first, but states that the master reports because the agent's link was lost (also as an answer) count only while this master leads: the next one knows only what the agent reports |
//! | no | no | both exceptions |
//!
//! In all cases an answer to RECONCILE (reason RECONCILIATION) may report a terminal task as unknown. If the master has
//! reported a task as unknown, its agent may report the same, or that it refused the task. An agent whose disk refused the
//! end of a task reports it all the same. If the agent's process dies before the acknowledgement is written, the next
//! process may report another end. A task that a drain with `mark_gone` kills is KILLED or GONE_BY_OPERATOR. An agent whose
//! machine was down keeps its id, and may report its tasks again.

use model::TaskState;
use wire::v1;
use wire::v1::framework_info::capability::Type as Capability;
use wire::v1::task_status::{Reason, Source};

/// The end of a task, as far as its scheduler knows.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum TaskEnd {
    /// The task has not ended.
    #[default]
    Open,
    /// An end that may be revoked.
    Revocable(TaskState),
    /// An end that another master than this instance may revoke.
    FinalWhileLeading(TaskState, u64),
    /// A final end.
    Final(TaskState),
}

impl TaskEnd {
    /// Whether any end was reported.
    pub fn is_reported(self) -> bool {
        self != TaskEnd::Open
    }

    /// Applies the next status, sent by this master instance. Fails if the framework may not receive it after the
    /// previous ones.
    pub fn next(
        self,
        info: &v1::FrameworkInfo,
        status: &v1::TaskStatus,
        instance: u64,
    ) -> Result<TaskEnd, String> {
        let state = TaskState::from(status.state());
        let is_reconciliation =
            status.source() == Source::Master && status.reason() == Reason::Reconciliation;
        // Mesos: an agent doesn't keep a task that it refuses, so a new leader doesn't learn of it from the registration.
        let is_refusal = status.reason() == Reason::ExecutorTerminated && status.executor_id.is_none();
        let unknown_to_agent = state.seen_by(false) == TaskState::Lost
            && status.source() == Source::Agent
            && (status.reason() == Reason::Reconciliation || is_refusal);
        let is_kill = |state| matches!(state, TaskState::Killed | TaskState::GoneByOperator);
        match self {
            TaskEnd::Final(end) if is_kill(end) && is_kill(state) => return Ok(self),
            TaskEnd::Final(end) | TaskEnd::FinalWhileLeading(end, _) if state == end => return Ok(self),
            TaskEnd::Final(end) | TaskEnd::FinalWhileLeading(end, _)
                if is_unknown(end) && unknown_to_agent =>
            {
                return Ok(self);
            }
            TaskEnd::Final(_) if is_reconciliation && is_unknown(state) => return Ok(self),
            TaskEnd::FinalWhileLeading(_, of) if of == instance && is_reconciliation && is_unknown(state) => {
                return Ok(self);
            }
            TaskEnd::Final(end) => return Err(format!("was {end:?} for good and is {state:?} now")),
            TaskEnd::FinalWhileLeading(end, of) if of == instance => {
                return Err(format!("was {end:?} by the master that still leads and is {state:?} now"));
            }
            _ => {}
        }
        if !state.is_terminal() {
            return Ok(TaskEnd::Open);
        }
        let is_partition_aware = info.capabilities.iter().any(|c| c.r#type() == Capability::PartitionAware);
        let by_master = status.source() == Source::Master;
        let is_agent_lost = matches!(status.reason(), Reason::AgentRemoved | Reason::Reconciliation);
        if !is_partition_aware && state == TaskState::Lost && by_master && is_agent_lost {
            return Ok(TaskEnd::Revocable(state));
        }
        if by_master && status.message().contains("Machine DOWN") {
            return Ok(TaskEnd::Revocable(state));
        }
        let is_link_lost = matches!(status.reason(), Reason::AgentDisconnected | Reason::Reconciliation);
        if !info.checkpoint() && by_master && is_link_lost {
            return Ok(TaskEnd::FinalWhileLeading(state, instance));
        }
        Ok(TaskEnd::Final(state))
    }
}

/// Whether this is a state of unknown tasks.
fn is_unknown(state: TaskState) -> bool {
    use TaskState::{Gone, GoneByOperator, Lost, Unknown, Unreachable};
    matches!(state, Gone | GoneByOperator | Unknown | Unreachable | Lost)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(state: TaskState, source: Source, reason: Option<Reason>) -> v1::TaskStatus {
        let mut status = v1::TaskStatus { reason: reason.map(Into::into), ..Default::default() };
        status.set_state(state.into());
        status.set_source(source);
        status
    }

    fn framework(is_partition_aware: bool, checkpoint: bool) -> v1::FrameworkInfo {
        let capabilities: &[Capability] =
            if is_partition_aware { &[Capability::PartitionAware] } else { &[] };
        let info = crate::messages::framework_info("f", capabilities);
        v1::FrameworkInfo { checkpoint: Some(checkpoint), ..info }
    }

    #[test]
    fn a_refusal_may_follow_only_an_unknown_state() {
        let (info, gone) = (framework(true, true), TaskEnd::Final(TaskState::Gone));
        let mut dropped = status(TaskState::Dropped, Source::Agent, Some(Reason::ExecutorTerminated));
        assert_eq!(gone.next(&info, &dropped, 1), Ok(gone));
        assert!(TaskEnd::Final(TaskState::Finished).next(&info, &dropped, 1).is_err());
        dropped.executor_id = Some(v1::ExecutorId::default());
        assert!(gone.next(&info, &dropped, 1).is_err(), "the agent had accepted the task");
    }

    #[test]
    fn only_valid_updates_may_follow_a_terminal_state() {
        use TaskState::{Failed, Finished, Gone, Lost, Running};
        let finished = status(Finished, Source::Executor, None);
        let removed = |state| status(state, Source::Master, Some(Reason::AgentRemoved));
        let disconnected = status(Lost, Source::Master, Some(Reason::AgentDisconnected));
        let reconciled = status(Gone, Source::Master, Some(Reason::Reconciliation));
        let running = status(Running, Source::Executor, None);
        for (is_partition_aware, checkpoint) in [(true, true), (false, true), (true, false), (false, false)] {
            let info = framework(is_partition_aware, checkpoint);
            let ended = TaskEnd::Open.next(&info, &finished, 1).unwrap();
            assert_eq!(ended, TaskEnd::Final(Finished));
            assert_eq!(ended.next(&info, &finished, 1), Ok(ended), "an end may be repeated");
            assert_eq!(ended.next(&info, &reconciled, 1), Ok(ended), "and be forgotten");
            assert!(ended.next(&info, &running, 2).is_err());
            assert!(ended.next(&info, &status(Failed, Source::Agent, None), 1).is_err());
            let lost = TaskEnd::Open.next(&info, &removed(Lost), 1).unwrap();
            assert_eq!(lost.next(&info, &running, 1).is_ok(), !is_partition_aware);
            let ended = TaskEnd::Open.next(&info, &disconnected, 1).unwrap();
            assert!(ended.next(&info, &running, 1).is_err());
            assert_eq!(ended.next(&info, &running, 2).is_ok(), !checkpoint);
        }
    }
}
