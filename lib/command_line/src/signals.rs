//! Signals that interrupt commands which wait for a task, and their exit codes.

use tokio::signal::unix::{Signal, SignalKind, signal};

/// SIGINT, SIGTERM and SIGHUP.
pub struct Signals([(Signal, u8); 3]);

impl Signals {
    /// Starts catching the signals.
    pub fn new() -> std::io::Result<Signals> {
        let on = |kind: SignalKind, number: u8| Ok::<_, std::io::Error>((signal(kind)?, 128 + number));
        Ok(Signals([
            on(SignalKind::interrupt(), 2)?,
            on(SignalKind::terminate(), 15)?,
            on(SignalKind::hangup(), 1)?,
        ]))
    }

    /// Waits for the next signal and returns its exit code.
    pub async fn next(&mut self) -> u8 {
        let [(int, a), (term, b), (hup, c)] = &mut self.0;
        tokio::select! { _ = int.recv() => *a, _ = term.recv() => *b, _ = hup.recv() => *c }
    }
}
