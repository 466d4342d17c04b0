//! The commands that run a cluster's components, or work on their files on this host.

#![forbid(unsafe_code)]
// These macros panic if the reader has closed the stream; the functions of `print` don't.
#![warn(clippy::print_stderr, clippy::print_stdout)]

pub mod commands;
mod console;
mod history;
mod process;
mod settings;

/// Sets up what the components share: the allocator, signals, the commit of the build, and the log level.
pub fn initialize(commit: &'static str) {
    runtime::disable_delayed_purge();
    runtime::restore_sigchld();
    serving::version::set_commit(commit);
    serving::logging::install(|level| {
        command_line::logging::set_level(level).map_err(|error| error.to_string())
    });
}
