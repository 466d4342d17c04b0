//! Signals that interrupt commands which wait for a task, and their exit codes.

use tokio::signal::unix::{Signal, SignalKind, signal};

/// SIGINT, SIGTERM and SIGHUP.
pub struct Signals([(Signal, u8); 3]);

impl Signals {
    /// Starts catching the signals.
    pub fn new() -> std::io::Result<Signals> {
        // As in shells, the exit code is 128 plus the signal's number.
        let listen = |kind: SignalKind, number: u8| Ok::<_, std::io::Error>((signal(kind)?, 128 + number));
        Ok(Signals([
            listen(SignalKind::interrupt(), 2)?,
            listen(SignalKind::terminate(), 15)?,
            listen(SignalKind::hangup(), 1)?,
        ]))
    }

    /// Waits for the next signal and returns its exit code.
    pub async fn next(&mut self) -> u8 {
        let [(int, int_code), (term, term_code), (hup, hup_code)] = &mut self.0;
        tokio::select! { _ = int.recv() => *int_code, _ = term.recv() => *term_code, _ = hup.recv() => *hup_code }
    }
}
