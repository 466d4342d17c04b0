//! The binary `tepui`: it dispatches to the crates `commands` and, unless built without that feature, `server`.
//!
//! `supervise`, the keeper of one container, starts before any thread exists, because it forks and changes namespaces.
//! Every other command starts its own tokio runtime.

#![forbid(unsafe_code)]
// These macros panic if the reader has closed the stream; the functions of `print` don't.
#![warn(clippy::print_stderr, clippy::print_stdout)]

mod completion;
mod dispatch;
mod docker_syntax;
mod help;
mod table;
mod tips;

use std::ffi::OsString;
use std::process::ExitCode;

use command_line::invocation::{CommandError, Invocation};
use command_line::{flags, logging, print};

/// The C library's allocator locks across threads: the master's main loop frees what connection threads allocated, and
/// would wait for milliseconds while such a thread is preempted. mimalloc has no such locks.
#[cfg(feature = "server")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let arguments: Vec<OsString> = std::env::args_os().collect();
    #[cfg(feature = "server")]
    if arguments.get(1).is_some_and(|word| word == "supervise") {
        command_line::process::forbid_core_files();
        network::supervise_main();
    }
    #[cfg(feature = "server")]
    server::initialize(env!("TEPUI_COMMIT"));
    commands::progress::install();
    match dispatch::run(&Invocation::read(arguments)) {
        Ok(code) => code,
        Err(error) => report(&error),
    }
}

/// Prints an error and returns the exit code: 2 for unusable arguments, 0 for `--help`, 3 on a host that was removed
/// from its cluster, which systemd then doesn't restart, and 1 for everything else.
fn report(error: &CommandError) -> ExitCode {
    match error {
        CommandError::Usage(flags::BadUsage::CommandLine(error)) => {
            // If even this can't be printed, nothing else can be done.
            let _ = error.print();
            ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(2))
        }
        CommandError::Usage(bad) => {
            logging::print_fatal(model::error_chain(bad));
            ExitCode::from(2)
        }
        CommandError::Failed(error) if print::is_closed_pipe(error) => ExitCode::SUCCESS,
        CommandError::Failed(error) => {
            logging::print_fatal(format_args!("{error:#}"));
            let is_removed = error.downcast_ref().is_some_and(authority::ClusterError::is_removal);
            if is_removed { ExitCode::from(3) } else { ExitCode::FAILURE }
        }
    }
}
