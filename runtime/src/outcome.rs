//! How a container exited: the record on disk and in reports. Its format is append-only, with every field named.
use std::fmt;

use plain_text::error_chain;
use serde::{Deserialize, Serialize};

/// The outcome that a keeper records for later callers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ContainerOutcome {
    /// The command ran and exited.
    Exited(ExitRecord),
    /// The command never ran.
    Failed(Failure),
}

/// How the command exited.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Exit {
    /// It exited with this code.
    Code(i32),
    /// This signal killed it.
    Signal(i32),
}

/// Why the keeper killed the container.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KillReason {
    /// A caller requested it.
    Requested,
    /// It ran longer than its `max_completion`.
    CompletionTime,
    /// It used more disk than its quota; the caller that requested the kill has measured that.
    DiskQuota,
}

/// The resource that a container ran out of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Shortage {
    /// Memory: it reached its own limit, in bytes.
    Memory(u64),
    /// Memory, below its own limit: the host or a parent cgroup ran out.
    HostMemory,
    /// Processes and threads: it reached its limit, this number.
    Threads(u64),
}

/// The record of a command that ran and exited.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExitRecord {
    /// The status of the command itself, not of the init in front of it.
    pub status: Exit,
    /// Number of the container's processes that the OOM killer has killed.
    #[serde(default)]
    pub oom_kills: u64,
    /// After an OOM kill, the most memory that it has used, page cache included.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_peak_bytes: Option<u64>,
    /// The resource that it ran out of, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shortage: Option<Shortage>,
    /// Set when the keeper began a kill before the exit, even if the command then exited by itself.
    #[serde(default)]
    pub killed_by_us: Option<KillReason>,
    /// Whether SIGKILL was needed, because the grace period ran out.
    #[serde(default)]
    pub forced: bool,
    /// It was killed because its health check failed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unhealthy: bool,
    /// Process id on the host.
    pub pid: u32,
    /// Milliseconds since 1970.
    pub started_at_ms: u64,
    /// Milliseconds since 1970.
    pub finished_at_ms: u64,
    /// Errors of the cleanup (such as a cgroup that stayed busy), one line each; usually empty.
    #[serde(default)]
    pub left_behind: Vec<String>,
}

/// The stage in which a start failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// Reading the launch request, preparing the runtime directory and the socket.
    Prepare,
    /// Mounting and checking the root filesystem.
    Rootfs,
    /// Looking up the user.
    User,
    /// Opening the output files.
    Output,
    /// Cgroups, limits, the device filter.
    Cgroup,
    /// Namespaces, the network, capabilities, seccomp.
    Build,
    /// The command's own `execve`.
    Exec,
}

/// Kind of failure, from which a caller derives a reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FailureKind {
    /// The container has no such program.
    ProgramNotFound,
    /// The file is there but can't be executed.
    ProgramNotExecutable,
    /// The working directory is missing or leads out of the container.
    WorkingDirectory,
    /// The user or group is unknown or malformed.
    User,
    /// The image or the spec is unsafe or unusable; a retry won't help.
    Refused,
    /// A problem of the host: full disk, no memory, a missing controller. A retry may work.
    Host,
    /// The container was killed before the command ran.
    Killed,
}

/// A failed start. Nothing but this record is left of the container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    pub stage: Stage,
    pub kind: FailureKind,
    /// The failed operation, its object and a remedy; for people.
    pub message: String,
}

impl Failure {
    pub(crate) fn new(stage: Stage, kind: FailureKind, message: impl Into<String>) -> Self {
        Self { stage, kind, message: message.into() }
    }

    /// The image or the spec is unsafe or unusable.
    pub(crate) fn refused(stage: Stage, message: impl Into<String>) -> Self {
        Self::new(stage, FailureKind::Refused, message)
    }

    /// A failure of the host, with its chain of errors.
    pub(crate) fn host(stage: Stage, what: impl fmt::Display, error: &dyn std::error::Error) -> Self {
        Self::new(stage, FailureKind::Host, format!("{what}: {}", error_chain(error)))
    }
}

/// Converts errors into failures of the host.
pub(crate) trait OrFailure<T> {
    /// `what` is the failed operation, such as "can't make a pipe".
    fn or_failure(self, stage: Stage, what: impl fmt::Display) -> Result<T, Failure>;
}

impl<T, E: std::error::Error> OrFailure<T> for Result<T, E> {
    fn or_failure(self, stage: Stage, what: impl fmt::Display) -> Result<T, Failure> {
        self.map_err(|error| Failure::host(stage, what, &error))
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    #[test]
    fn on_disk_record_format_is_stable() {
        let record = ContainerOutcome::Exited(ExitRecord {
            status: Exit::Signal(9),
            oom_kills: 1,
            memory_peak_bytes: None,
            shortage: Some(Shortage::Memory(1 << 25)),
            killed_by_us: Some(KillReason::CompletionTime),
            forced: true,
            unhealthy: false,
            pid: 42,
            started_at_ms: 1_700_000_000_000,
            finished_at_ms: 1_700_000_000_900,
            left_behind: vec![],
        });
        let text = serde_json::to_string(&record).unwrap();
        expect![[r#"{"exited":{"status":{"signal":9},"oom_kills":1,"shortage":{"memory":33554432},"killed_by_us":"completion_time","forced":true,"pid":42,"started_at_ms":1700000000000,"finished_at_ms":1700000000900,"left_behind":[]}}"#]]
        .assert_eq(&text);
        assert_eq!(serde_json::from_str::<ContainerOutcome>(&text).unwrap(), record);
    }

    #[test]
    fn a_record_of_an_older_version_is_read() {
        let text =
            r#"{"exited":{"status":{"code":7},"pid":1,"started_at_ms":1,"finished_at_ms":2,"new_field":1}}"#;
        let ContainerOutcome::Exited(record) = serde_json::from_str(text).unwrap() else {
            panic!("not exited")
        };
        assert_eq!(record.status, Exit::Code(7));
        assert_eq!((record.oom_kills, record.shortage, record.unhealthy), (0, None, false));
    }
}
