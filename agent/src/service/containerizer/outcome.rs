//! Converts outcomes of the runtime to those of the logic, with their messages.

use runtime::{FailureKind, KillReason};

use crate::logic::{ContainerExit, KillCause, LaunchFailure, LaunchFailureKind, Shortage};

pub(super) const LOST: &str =
    "The container's keeper ended without an exit record, so nobody knows how the task ended";

pub(super) fn failed(message: impl Into<String>) -> LaunchFailure {
    LaunchFailure { kind: LaunchFailureKind::Failed, message: message.into() }
}

pub(super) fn invalid(message: impl Into<String>) -> LaunchFailure {
    LaunchFailure { kind: LaunchFailureKind::Invalid, message: message.into() }
}

pub(super) fn killed() -> LaunchFailure {
    LaunchFailure { kind: LaunchFailureKind::Killed, message: "The task was killed".to_owned() }
}

fn cant_start(failure: &runtime::Failure) -> LaunchFailure {
    failed(format!("Can't start the container: {}", failure.message))
}

pub(super) fn failure_of(failure: &runtime::Failure) -> LaunchFailure {
    match failure.kind {
        FailureKind::Killed => killed(),
        FailureKind::ProgramNotFound | FailureKind::ProgramNotExecutable => {
            LaunchFailure { kind: LaunchFailureKind::Program, ..cant_start(failure) }
        }
        _ => cant_start(failure),
    }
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

pub(super) fn exit_of(record: &runtime::ExitRecord) -> ContainerExit {
    for left in &record.left_behind {
        tracing::warn!("cleanup after a container was incomplete: {left}");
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
