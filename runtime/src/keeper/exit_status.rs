//! Translates wait statuses and errors of a command's start into reports.
use std::io;

use crate::outcome::{Exit, Failure, FailureKind, Stage};

/// Converts a wait status.
pub(super) fn exit_of(wait_status: i32) -> Exit {
    if libc::WIFSIGNALED(wait_status) {
        Exit::Signal(libc::WTERMSIG(wait_status))
    } else {
        Exit::Code(libc::WEXITSTATUS(wait_status))
    }
}

/// The failure for an error of the command's `execve`.
pub(super) fn exec_failed(errno: i32, program_found: bool) -> Failure {
    let error = io::Error::from_raw_os_error(errno);
    let (kind, message) = match errno {
        libc::ENOENT if program_found => (
            FailureKind::ProgramNotExecutable,
            "the program is in the container, but its interpreter or dynamic loader is not; add it to the \
             image, or link the program statically"
                .to_owned(),
        ),
        libc::ENOENT => (FailureKind::ProgramNotFound, "the program is not in the container".to_owned()),
        libc::ENOEXEC => (
            FailureKind::ProgramNotExecutable,
            "the program is neither a binary of this machine nor a script with a #! line".to_owned(),
        ),
        _ => (FailureKind::ProgramNotExecutable, format!("the program can't be executed: {error}")),
    };
    Failure::new(Stage::Exec, kind, message)
}

/// The failure for an error of PID 1 itself.
pub(super) fn init_failed(errno: i32) -> Failure {
    let error = io::Error::from_raw_os_error(errno);
    let message = format!(
        "the container's PID 1 can't start a process: {error}; is the limit of processes and threads too low?"
    );
    Failure::new(Stage::Exec, FailureKind::Host, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wait_statuses_are_decoded() {
        assert_eq!(exit_of(7 << 8), Exit::Code(7));
        assert_eq!(exit_of(libc::SIGKILL), Exit::Signal(libc::SIGKILL));
        assert_eq!(exit_of(libc::SIGSEGV | 0x80), Exit::Signal(libc::SIGSEGV));
    }

    #[test]
    fn missing_loader_is_distinguished_from_a_missing_program() {
        assert_eq!(exec_failed(libc::ENOENT, false).kind, FailureKind::ProgramNotFound);
        assert_eq!(exec_failed(libc::ENOENT, true).kind, FailureKind::ProgramNotExecutable);
        assert!(exec_failed(libc::ENOENT, true).message.contains("loader"));
        assert!(exec_failed(libc::EACCES, true).message.contains("Permission denied"));
    }
}
