//! Shutdown signals and core dumps of this process.

use std::io;

use tokio::signal::unix::{Signal, SignalKind, signal};

/// Keeps a crash from writing this process' memory, which may have secrets, to a core file. Programs that it starts are
/// not affected.
#[cfg(target_os = "linux")]
pub fn forbid_core_files() {
    // The call fails only for an invalid value.
    let _ = rustix::process::set_dumpable_behavior(rustix::process::DumpableBehavior::NotDumpable);
}

/// Keeps a crash from writing this process' memory, which may have secrets, to a core file.
#[cfg(not(target_os = "linux"))]
pub fn forbid_core_files() {
    use rustix::process::{Resource, Rlimit, setrlimit};
    // Lowering a limit is always allowed.
    let _ = setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) });
}

/// Waits for SIGTERM or SIGINT, and in a command that exits with its terminal also for SIGHUP.
#[derive(Debug)]
pub struct ShutdownSignal {
    terminate: Signal,
    interrupt: Signal,
    hangup: Signal,
    ends_with_terminal: bool,
}

impl ShutdownSignal {
    /// Starts catching the signals. A server reloads its files on SIGHUP, so that signal never stops it, even if it has
    /// no such files. Must be called within a tokio runtime.
    pub fn listen() -> io::Result<ShutdownSignal> {
        Ok(ShutdownSignal {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            hangup: signal(SignalKind::hangup())?,
            ends_with_terminal: false,
        })
    }

    /// Like [`ShutdownSignal::listen`], for a command that exits with its terminal.
    pub fn listen_in_terminal() -> io::Result<ShutdownSignal> {
        Ok(ShutdownSignal { ends_with_terminal: true, ..ShutdownSignal::listen()? })
    }

    pub async fn received(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
            _ = self.hangup.recv(), if self.ends_with_terminal => {}
        }
    }
}
