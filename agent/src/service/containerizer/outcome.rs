//! Converts the runtime's outcomes to the logic's types and messages.

use std::sync::{Arc, Mutex};

use runtime::{ContainerOutcome, FailureKind, KillReason};

use crate::containerizer::ContainerMetrics;
use crate::logic::{ContainerExit, ContainerState, KillCause, LaunchFailure, LaunchFailureKind, Shortage};

pub(super) type SharedMetrics = Arc<Mutex<ContainerMetrics>>;

pub(super) const LOST: &str =
    "The container's keeper died without an exit record, so the task's exit status is unknown";

pub(super) fn failed(message: impl Into<String>) -> LaunchFailure {
    LaunchFailure { kind: LaunchFailureKind::Failed, message: message.into() }
}

pub(super) fn invalid(message: impl Into<String>) -> LaunchFailure {
    LaunchFailure { kind: LaunchFailureKind::Invalid, message: message.into() }
}

pub(super) fn killed() -> LaunchFailure {
    LaunchFailure { kind: LaunchFailureKind::Killed, message: "The task was killed".to_owned() }
}

/// Runs blocking work on another thread.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, LaunchFailure> {
    background::spawn_blocking(work).await.map_err(|error| failed(format!("The agent is stopping: {error}")))
}

pub(super) fn failure_of(failure: &runtime::Failure) -> LaunchFailure {
    let kind = match failure.kind {
        FailureKind::Killed => return killed(),
        FailureKind::ProgramNotFound | FailureKind::ProgramNotExecutable => LaunchFailureKind::Program,
        FailureKind::User => LaunchFailureKind::User,
        _ => LaunchFailureKind::Failed,
    };
    LaunchFailure { kind, message: format!("Can't start the container: {}", failure.message) }
}

/// Converts the state of a recovered container. None if its start had not begun: the logic then reports that its task never ran.
pub(super) fn state_of(state: &runtime::ContainerState) -> Option<ContainerState> {
    use runtime::ContainerState as Found;
    Some(match state {
        Found::NeverStarted => return None,
        Found::Running(_) => ContainerState::Running,
        Found::Ended(ContainerOutcome::Exited(record)) => ContainerState::Exited(exit_of(record)),
        Found::Ended(ContainerOutcome::Failed(failure)) => ContainerState::Failed(failure_of(failure)),
        Found::Lost => ContainerState::Lost(LOST.to_owned()),
    })
}

fn shortage_of(record: &runtime::ExitRecord) -> Option<Shortage> {
    match record.shortage {
        Some(runtime::Shortage::Memory(limit)) => Some(Shortage::Memory(Some(limit))),
        Some(runtime::Shortage::HostMemory) => Some(Shortage::HostMemory),
        Some(runtime::Shortage::Threads(limit)) => Some(Shortage::Threads(limit)),
        // Keepers of earlier versions only report the number of OOM kills.
        None => (record.oom_kills > 0).then_some(Shortage::Memory(None)),
    }
}

/// Converts a keeper's exit record, and logs whatever its cleanup left behind.
pub(super) fn exit_of(record: &runtime::ExitRecord) -> ContainerExit {
    for leftover in &record.left_behind {
        tracing::warn!("cleanup after a container was incomplete: {leftover}");
    }
    ContainerExit {
        status: record.status,
        shortage: shortage_of(record),
        killed: record.killed_by_us.map(|reason| match reason {
            KillReason::Requested if record.unhealthy => KillCause::Unhealthy,
            KillReason::Requested => KillCause::Requested,
            KillReason::CompletionTime => KillCause::CompletionTime,
            KillReason::DiskQuota => KillCause::DiskQuota,
        }),
    }
}
