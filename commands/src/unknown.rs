//! The warning of a command that goes on after a failed read.

use command_line::print::{self, visible};

/// The value of a read, or else a warning that `subject`, a plural, is unknown.
pub(crate) fn warn_if_unknown<T>(subject: &str, result: Result<T, impl Into<anyhow::Error>>) -> Option<T> {
    result.map_err(|error| warn(subject, &error.into())).ok()
}

fn warn(subject: &str, error: &anyhow::Error) {
    print::note(visible(&format!("warning: {subject} are unknown: {error:#}")));
}
