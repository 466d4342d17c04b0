//! Translates the exit of a command to a task state, with Mesos' reasons, sources and messages.

use api::labels::{HOST_OOM_LABEL, PULL_FAILED_LABEL, SHORTAGE_LABEL};
use model::{Resources, TaskState};
use wire::v1;
use wire::v1::agent::response::WaitContainer;
use wire::v1::task_status::{Reason, Source};

use super::event::{
    ContainerExit, ContainerState, ExitStatus, KillCause, LaunchFailure, LaunchFailureKind, Shortage,
};
use super::{limits, oom_policy};

/// A status of a task, before it gets its ids, time and uuid.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct StatusDraft {
    pub(super) state: TaskState,
    pub(super) source: Source,
    pub(super) reason: Option<Reason>,
    pub(super) message: Option<String>,
    /// Resources whose limit was reached.
    pub(super) limitation: Vec<v1::Resource>,
    /// Result of its health check.
    pub(super) healthy: Option<bool>,
    /// Result of its other check.
    pub(super) check_status: Option<v1::CheckStatusInfo>,
    /// Keys of labels that tell programs the cause, where Mesos has no reason for it.
    pub(super) cause_labels: &'static [&'static str],
}

impl StatusDraft {
    /// A status with an executor as its source.
    pub(super) fn executor(state: TaskState) -> StatusDraft {
        StatusDraft {
            state,
            source: Source::Executor,
            reason: None,
            message: None,
            limitation: Vec::new(),
            healthy: None,
            check_status: None,
            cause_labels: &[],
        }
    }

    /// A status with the agent as its source.
    pub(super) fn agent(state: TaskState, reason: Reason, message: impl Into<String>) -> StatusDraft {
        let reason = Some(reason);
        let message = Some(message.into());
        StatusDraft { source: Source::Agent, reason, message, ..StatusDraft::executor(state) }
    }

    /// FAILED, because the container reached its limit of a resource.
    pub(super) fn limitation(reason: Reason, message: String, resource: &str, limit: f64) -> StatusDraft {
        let mut resource = v1::Resource { name: resource.to_owned(), ..Default::default() };
        resource.set_type(v1::value::Type::Scalar);
        resource.scalar = Some(v1::value::Scalar { value: limit });
        StatusDraft { limitation: vec![resource], ..StatusDraft::agent(TaskState::Failed, reason, message) }
    }

    fn message(mut self, message: String) -> StatusDraft {
        self.message = Some(message);
        self
    }
}

/// The status after a command's exit. Mesos: a requested kill makes it KILLED whatever the exit status.
pub(super) fn of_exit(exit: ContainerExit, task: &v1::TaskInfo, resources: &Resources) -> StatusDraft {
    let message = describe(exit.status);
    match exit.killed {
        // More specific messages are set elsewhere, where the reason is known.
        Some(KillCause::Requested | KillCause::DiskQuota | KillCause::Unhealthy) => {
            return StatusDraft::executor(TaskState::Killed).message(message);
        }
        Some(KillCause::CompletionTime) => {
            let limit = task.max_completion_time.as_ref().map_or(0, |t| t.nanoseconds / 1_000_000);
            let message =
                format!("{message}: the task ran longer than its max_completion_time of {limit} ms");
            let reason = Some(Reason::MaxCompletionTimeReached);
            return StatusDraft { reason, ..StatusDraft::executor(TaskState::Failed).message(message) };
        }
        None => {}
    }

    let failed = |why: String| StatusDraft::executor(TaskState::Failed).message(why);
    let starved = |why: String| StatusDraft { cause_labels: &[SHORTAGE_LABEL], ..failed(why) };
    match (exit.status, exit.shortage) {
        (ExitStatus::Code(0), _) => StatusDraft::executor(TaskState::Finished).message(message),
        // The kill may be days old. A shell reports the SIGKILL of its command as 137.
        (status, Some(Shortage::Memory(_) | Shortage::HostMemory))
            if oom_policy::survives_kills(task)
                && !matches!(status, ExitStatus::Signal(9) | ExitStatus::Code(137)) =>
        {
            failed(format!("{message}; while it ran, one of its processes was OOM-killed"))
        }
        (_, Some(Shortage::Memory(limit))) => out_of_memory(&message, limit, task, resources),
        (_, Some(Shortage::HostMemory)) => StatusDraft {
            cause_labels: &[SHORTAGE_LABEL, HOST_OOM_LABEL],
            ..failed(format!("{message}: the host ran out of memory"))
        },
        (_, Some(Shortage::Threads(limit))) => starved(format!(
            "{message}: the container reached its limit of {limit} processes and threads (--container_pids_max of \
             the agent)"
        )),
        (_, None) => failed(message),
    }
}

/// The status after a container failed to start.
pub(super) fn of_failure(failure: &LaunchFailure) -> StatusDraft {
    let message = failure.message.clone();
    match failure.kind {
        LaunchFailureKind::Invalid => StatusDraft::agent(TaskState::Error, Reason::TaskInvalid, message),
        LaunchFailureKind::Failed | LaunchFailureKind::Program => {
            StatusDraft::agent(TaskState::Failed, Reason::ContainerLaunchFailed, message)
        }
        LaunchFailureKind::User => StatusDraft {
            cause_labels: &[model::user::UNUSABLE_USER_LABEL],
            ..StatusDraft::agent(TaskState::Failed, Reason::ContainerLaunchFailed, message)
        },
        LaunchFailureKind::Pull | LaunchFailureKind::Unauthorized => StatusDraft {
            cause_labels: &[PULL_FAILED_LABEL],
            ..StatusDraft::agent(TaskState::Failed, Reason::ContainerLaunchFailed, message)
        },
        LaunchFailureKind::DiskLimit => {
            StatusDraft::agent(TaskState::Failed, Reason::ContainerLimitationDisk, message)
        }
        LaunchFailureKind::Killed => {
            StatusDraft::agent(TaskState::Killed, Reason::TaskKilledDuringLaunch, message)
        }
    }
}

/// The status of the tasks that an executor leaves behind when its container exits. `over_quota` is set if it was
/// killed for its disk usage; `resources` are the container's.
pub(super) fn of_executor_end(
    state: &ContainerState,
    over_quota: Option<String>,
    resources: &Resources,
) -> StatusDraft {
    match state {
        ContainerState::Failed(failure) if failure.kind != LaunchFailureKind::Killed => {
            let message = format!("Failed to launch container: {}", failure.message);
            StatusDraft::agent(TaskState::Failed, Reason::ContainerLaunchFailed, message)
        }
        ContainerState::Exited(ContainerExit { killed: Some(KillCause::DiskQuota), .. }) => {
            limits::of_disk(over_quota, resources)
        }
        ContainerState::Exited(ContainerExit {
            status,
            shortage: Some(Shortage::Memory(limit)),
            killed: None,
        }) if *status != ExitStatus::Code(0) => {
            out_of_memory(&describe(*status), *limit, &v1::TaskInfo::default(), resources)
        }
        ContainerState::Lost(why) => {
            StatusDraft::agent(TaskState::Failed, Reason::ExecutorTerminated, why.as_str())
        }
        // Same message as in Mesos.
        _ => StatusDraft::agent(TaskState::Failed, Reason::ExecutorTerminated, "Executor terminated"),
    }
}

/// Describes an exit to a client that waits for it. Mesos: an OOM kill adds a state, a reason and the limitation.
pub(crate) fn wait_response(exit: ContainerExit) -> WaitContainer {
    let mut response = WaitContainer { exit_status: Some(exit.wait_status()), ..Default::default() };
    let draft = of_exit(exit, &v1::TaskInfo::default(), &Resources::default());
    if draft.reason != Some(Reason::ContainerLimitationMemory) {
        return response;
    }

    response.set_state(v1::TaskState::TaskFailed);
    response.set_reason(Reason::ContainerLimitationMemory);
    // Keepers of earlier versions don't record the limit.
    if exit.shortage != Some(Shortage::Memory(None)) {
        response.limitation = Some(v1::TaskResourceLimitation { resources: draft.limitation });
        response.message = draft.message;
    }
    response
}

/// The status after an OOM kill. `limit` is the container's limit in bytes, which is above the task's if the agent adds an
/// overhead.
fn out_of_memory(
    exit_message: &str,
    limit: Option<u64>,
    task: &v1::TaskInfo,
    resources: &Resources,
) -> StatusDraft {
    // Mesos: the task's limit, else its request.
    let task_limit = task.limits.get("mem").map_or_else(|| resources.mem().as_f64(), |limit| limit.value);
    let limit = limit.and_then(|bytes| u32::try_from(bytes >> 20).ok()).map_or(task_limit, f64::from);
    let message = format!(
        "{exit_message}: the container ran out of memory; its limit is {limit} MiB (ask for more 'mem', or set a higher limit)"
    );
    StatusDraft::limitation(Reason::ContainerLimitationMemory, message, "mem", limit)
}

/// Mesos: "Command exited with status 7", "Command terminated with signal Killed".
pub(super) fn describe(status: ExitStatus) -> String {
    match status {
        ExitStatus::Code(code) => format!("Command exited with status {code}"),
        ExitStatus::Signal(signal) => format!("Command terminated with signal {}", signal_name(signal)),
    }
}

/// Signal names of the C library.
fn signal_name(signal: i32) -> String {
    const NAMES: [&str; 31] = [
        "Hangup",
        "Interrupt",
        "Quit",
        "Illegal instruction",
        "Trace/breakpoint trap",
        "Aborted",
        "Bus error",
        "Floating point exception",
        "Killed",
        "User defined signal 1",
        "Segmentation fault",
        "User defined signal 2",
        "Broken pipe",
        "Alarm clock",
        "Terminated",
        "Stack fault",
        "Child exited",
        "Continued",
        "Stopped (signal)",
        "Stopped",
        "Stopped (tty input)",
        "Stopped (tty output)",
        "Urgent I/O condition",
        "CPU time limit exceeded",
        "File size limit exceeded",
        "Virtual timer expired",
        "Profiling timer expired",
        "Window changed",
        "I/O possible",
        "Power failure",
        "Bad system call",
    ];

    // Signal numbers start at 1. In glibc, 34 to 64 are the real-time signals.
    let index = usize::try_from(signal).ok().and_then(|s| s.checked_sub(1));
    match index.and_then(|i| NAMES.get(i)) {
        Some(name) => (*name).to_owned(),
        None if (34..=64).contains(&signal) => format!("Real-time signal {}", signal - 34),
        None => format!("Unknown signal {signal}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;
    use model::Role;

    fn describe_draft(draft: &StatusDraft) -> String {
        let reason = draft.reason.map_or("-", |r| r.as_str_name());
        let message = draft.message.as_deref().unwrap_or("-");
        format!("{} {} {reason} {message}", draft.state.name(), draft.source.as_str_name())
    }

    #[test]
    fn command_exits_map_to_task_statuses() {
        let task = v1::TaskInfo {
            max_completion_time: Some(v1::DurationInfo { nanoseconds: 2_000_000_000 }),
            ..Default::default()
        };
        let resources = model::resources::parse("cpus:1;mem:64", &Role::star()).unwrap();
        let mut lines = String::new();
        for status in [
            ExitStatus::Code(0),
            ExitStatus::Code(7),
            ExitStatus::Signal(9),
            ExitStatus::Signal(35),
            ExitStatus::Signal(-1),
        ] {
            for (shortage, killed) in [
                (None, None),
                (Some(Shortage::Memory(None)), None),
                (None, Some(KillCause::Requested)),
                (None, Some(KillCause::CompletionTime)),
            ] {
                let draft = of_exit(ContainerExit { status, shortage, killed }, &task, &resources);
                lines += &describe_draft(&draft);
                lines.push('\n');
            }
        }
        expect![[r#"
            TASK_FINISHED SOURCE_EXECUTOR - Command exited with status 0
            TASK_FINISHED SOURCE_EXECUTOR - Command exited with status 0
            TASK_KILLED SOURCE_EXECUTOR - Command exited with status 0
            TASK_FAILED SOURCE_EXECUTOR REASON_MAX_COMPLETION_TIME_REACHED Command exited with status 0: the task ran longer than its max_completion_time of 2000 ms
            TASK_FAILED SOURCE_EXECUTOR - Command exited with status 7
            TASK_FAILED SOURCE_AGENT REASON_CONTAINER_LIMITATION_MEMORY Command exited with status 7: the container ran out of memory; its limit is 64 MiB (ask for more 'mem', or set a higher limit)
            TASK_KILLED SOURCE_EXECUTOR - Command exited with status 7
            TASK_FAILED SOURCE_EXECUTOR REASON_MAX_COMPLETION_TIME_REACHED Command exited with status 7: the task ran longer than its max_completion_time of 2000 ms
            TASK_FAILED SOURCE_EXECUTOR - Command terminated with signal Killed
            TASK_FAILED SOURCE_AGENT REASON_CONTAINER_LIMITATION_MEMORY Command terminated with signal Killed: the container ran out of memory; its limit is 64 MiB (ask for more 'mem', or set a higher limit)
            TASK_KILLED SOURCE_EXECUTOR - Command terminated with signal Killed
            TASK_FAILED SOURCE_EXECUTOR REASON_MAX_COMPLETION_TIME_REACHED Command terminated with signal Killed: the task ran longer than its max_completion_time of 2000 ms
            TASK_FAILED SOURCE_EXECUTOR - Command terminated with signal Real-time signal 1
            TASK_FAILED SOURCE_AGENT REASON_CONTAINER_LIMITATION_MEMORY Command terminated with signal Real-time signal 1: the container ran out of memory; its limit is 64 MiB (ask for more 'mem', or set a higher limit)
            TASK_KILLED SOURCE_EXECUTOR - Command terminated with signal Real-time signal 1
            TASK_FAILED SOURCE_EXECUTOR REASON_MAX_COMPLETION_TIME_REACHED Command terminated with signal Real-time signal 1: the task ran longer than its max_completion_time of 2000 ms
            TASK_FAILED SOURCE_EXECUTOR - Command terminated with signal Unknown signal -1
            TASK_FAILED SOURCE_AGENT REASON_CONTAINER_LIMITATION_MEMORY Command terminated with signal Unknown signal -1: the container ran out of memory; its limit is 64 MiB (ask for more 'mem', or set a higher limit)
            TASK_KILLED SOURCE_EXECUTOR - Command terminated with signal Unknown signal -1
            TASK_FAILED SOURCE_EXECUTOR REASON_MAX_COMPLETION_TIME_REACHED Command terminated with signal Unknown signal -1: the task ran longer than its max_completion_time of 2000 ms
        "#]].assert_eq(&lines);
    }

    #[test]
    fn a_service_that_outlived_an_oom_kill_fails_for_its_own_reason() {
        let service = oom_policy::tests::service();
        let draft = |status| {
            let exit =
                ContainerExit { status, shortage: Some(Shortage::Memory(Some(64 << 20))), killed: None };
            of_exit(exit, &service, &Resources::default())
        };

        assert_eq!(
            describe_draft(&draft(ExitStatus::Code(3))),
            "TASK_FAILED SOURCE_EXECUTOR - Command exited with status 3; while it ran, one of its processes was OOM-killed"
        );
        for status in [ExitStatus::Signal(9), ExitStatus::Code(137)] {
            assert_eq!(draft(status).reason, Some(Reason::ContainerLimitationMemory));
        }
    }

    #[test]
    fn oom_status_says_which_limit_was_hit() {
        let resources = model::resources::parse("cpus:1;mem:64", &Role::star()).unwrap();
        let draft = |status, shortage| {
            let exit = ContainerExit { status, shortage: Some(shortage), killed: None };
            describe_draft(&of_exit(exit, &v1::TaskInfo::default(), &resources))
        };
        let killed = ExitStatus::Signal(9);
        assert!(draft(killed, Shortage::Memory(Some(96 << 20))).contains("its limit is 96 MiB"));
        assert_eq!(
            draft(killed, Shortage::HostMemory),
            "TASK_FAILED SOURCE_EXECUTOR - Command terminated with signal Killed: the host ran out of memory"
        );
        let threads = draft(ExitStatus::Code(1), Shortage::Threads(100));
        assert!(threads.contains("limit of 100 processes and threads (--container_pids_max"), "{threads}");
        assert_eq!(
            draft(ExitStatus::Code(0), Shortage::Threads(100)),
            "TASK_FINISHED SOURCE_EXECUTOR - Command exited with status 0"
        );
    }
}
