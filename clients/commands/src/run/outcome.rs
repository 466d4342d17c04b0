//! Turns the last status of a task into the exit code of `tepui run`.

use api::labels::SHORTAGE_LABEL;
use model::TaskState;
use wire::v1::TaskStatus;

/// Exit codes of signals begin after this one, as in shells.
const SIGNAL_BASE: i32 = 128;

/// The exit code and the last message of `tepui run`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunOutcome {
    pub code: u8,
    /// A message for standard error; none if the task's own exit code is enough.
    pub message: Option<String>,
}

/// Reads a terminal status. Mesos reports the exit status only in the message ("Command exited with status 7", "Command
/// terminated with signal Killed").
pub fn from_status(status: &TaskStatus) -> RunOutcome {
    let message = status.message();
    let code = parse_code(message);
    let state = TaskState::from(status.state());
    if state == TaskState::Finished {
        return RunOutcome { code: 0, message: None };
    }
    let is_plain_failure = state == TaskState::Failed && status.reason.is_none();
    match code {
        Some(code) if is_plain_failure && code < SIGNAL_BASE && !has_label(status, SHORTAGE_LABEL) => {
            RunOutcome { code: exit_code(code), message: None }
        }
        _ => RunOutcome { code: exit_code(code.unwrap_or(1)), message: Some(describe(state, status)) },
    }
}

pub(super) fn has_label(status: &TaskStatus, key: &str) -> bool {
    status.labels.iter().flat_map(|labels| &labels.labels).any(|label| label.key == key)
}

fn describe(state: TaskState, status: &TaskStatus) -> String {
    let mut text = state.name().to_owned();
    if status.reason.is_some() {
        text.push_str(&format!(" ({})", status.reason().as_str_name()));
    }
    if status.message().is_empty() { text } else { format!("{text}: {}", status.message()) }
}

/// Converts to the eight bits of an exit code, so that a failed task never becomes 0.
fn exit_code(code: i32) -> u8 {
    u8::try_from(code & 0xff).ok().filter(|code| *code != 0).unwrap_or(1)
}

/// The exit code in a Mesos status message; 128 + n for signal n. `None` if the message has neither.
pub fn parse_code(message: &str) -> Option<i32> {
    if let Some(rest) = after(message, "exited with status ") {
        let digits: String = rest.chars().take_while(char::is_ascii_digit).collect();
        return digits.parse().ok();
    }
    after(message, "terminated with signal ").and_then(signal).map(|signal| SIGNAL_BASE + signal)
}

/// The part of `text` after the first occurrence of `marker`.
fn after<'a>(text: &'a str, marker: &str) -> Option<&'a str> {
    text.find(marker).map(|at| &text[at + marker.len()..])
}

/// Finds a signal's number by the C library's description.
fn signal(text: &str) -> Option<i32> {
    const NAMES: [(&str, i32); 26] = [
        ("Hangup", 1),
        ("Interrupt", 2),
        ("Quit", 3),
        ("Illegal instruction", 4),
        ("Trace/breakpoint trap", 5),
        ("Aborted", 6),
        ("Bus error", 7),
        ("Floating point exception", 8),
        ("Killed", 9),
        ("User defined signal 1", 10),
        ("Segmentation fault", 11),
        ("User defined signal 2", 12),
        ("Broken pipe", 13),
        ("Alarm clock", 14),
        ("Terminated", 15),
        ("Stack fault", 16),
        ("CPU time limit exceeded", 24),
        ("File size limit exceeded", 25),
        ("Virtual timer expired", 26),
        ("Profiling timer expired", 27),
        ("I/O possible", 29),
        ("Power failure", 30),
        ("Bad system call", 31),
        ("Stopped (signal)", 19),
        ("Stopped", 20),
        ("Urgent I/O condition", 23),
    ];

    if let Some(number) =
        text.strip_prefix("Real-time signal ").or_else(|| text.strip_prefix("Unknown signal "))
    {
        // Real-time signals are numbered from SIGRTMIN, which is 34 in glibc.
        let real_time = text.starts_with("Real-time");
        let digits: String = number.chars().take_while(char::is_ascii_digit).collect();
        return digits.parse::<i32>().ok().map(|number| if real_time { number + 34 } else { number });
    }
    NAMES.iter().find(|(name, _)| text.starts_with(name)).map(|(_, number)| *number)
}

#[cfg(test)]
mod tests {
    use wire::v1::TaskState as State;
    use wire::v1::task_status::Reason;

    use super::*;

    #[test]
    fn shortage_is_shown_with_an_ordinary_exit_code() {
        let label = wire::v1::Label { key: SHORTAGE_LABEL.to_owned(), value: None };
        let mut status = TaskStatus {
            message: Some("Command exited with status 2, out of threads".to_owned()),
            labels: Some(wire::v1::Labels { labels: vec![label] }),
            ..Default::default()
        };
        status.state = State::TaskFailed.into();
        let message = Some(format!("TASK_FAILED: {}", status.message()));
        assert_eq!(from_status(&status), RunOutcome { code: 2, message });
    }

    #[test]
    fn task_status_maps_to_exit_code_and_message() {
        let check = |state: State, reason: Option<Reason>, message: &str, code: u8, words: Option<&str>| {
            let mut status = TaskStatus { message: Some(message.to_owned()), ..Default::default() };
            status.state = state.into();
            status.reason = reason.map(Into::into);
            assert_eq!(
                from_status(&status),
                RunOutcome { code, message: words.map(str::to_owned) },
                "{message}"
            );
        };
        check(State::TaskFinished, None, "Command exited with status 0", 0, None);
        check(State::TaskFailed, None, "Command exited with status 7", 7, None);
        check(
            State::TaskFailed,
            None,
            "Command exited with status 137",
            137,
            Some("TASK_FAILED: Command exited with status 137"),
        );
        let killed = "Command terminated with signal Killed";
        check(State::TaskFailed, None, killed, 137, Some(&format!("TASK_FAILED: {killed}")));
        check(
            State::TaskKilled,
            None,
            "Command terminated with signal Terminated",
            143,
            Some("TASK_KILLED: Command terminated with signal Terminated"),
        );
        check(
            State::TaskFailed,
            None,
            "Command terminated with signal Segmentation fault (core dumped)",
            139,
            Some("TASK_FAILED: Command terminated with signal Segmentation fault (core dumped)"),
        );
        check(
            State::TaskFailed,
            None,
            "Command terminated with signal Real-time signal 1",
            163,
            Some("TASK_FAILED: Command terminated with signal Real-time signal 1"),
        );
        let oom = "Command terminated with signal Killed: the container ran out of memory";
        check(
            State::TaskFailed,
            Some(Reason::ContainerLimitationMemory),
            oom,
            137,
            Some(&format!("TASK_FAILED (REASON_CONTAINER_LIMITATION_MEMORY): {oom}")),
        );
        check(
            State::TaskFailed,
            Some(Reason::ContainerLaunchFailed),
            "no such image",
            1,
            Some("TASK_FAILED (REASON_CONTAINER_LAUNCH_FAILED): no such image"),
        );
        check(State::TaskError, Some(Reason::TaskInvalid), "", 1, Some("TASK_ERROR (REASON_TASK_INVALID)"));
        check(
            State::TaskFailed,
            None,
            "Command exited with status 256",
            1,
            Some("TASK_FAILED: Command exited with status 256"),
        );
        check(
            State::TaskKilled,
            None,
            "Command exited with status 0",
            1,
            Some("TASK_KILLED: Command exited with status 0"),
        );
    }
}
