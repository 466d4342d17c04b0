//! Prompts for a secret on the terminal.

use std::io;

use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};

use crate::invocation::{CommandError, block_on, failed};
use crate::print;
use crate::process::ShutdownSignal;

/// A terminal cuts longer lines.
const MAX_TYPED: usize = 4095;

/// Reads a line without showing it. `file_flag` is the flag that takes longer values.
pub fn read_hidden(prompt: &str, file_flag: &'static str) -> Result<Vec<u8>, CommandError> {
    block_on(async {
        // Ctrl-C must not leave the terminal without its echo.
        let mut stop = ShutdownSignal::listen_in_terminal().map_err(failed)?;
        let original_modes = tcgetattr(io::stdin()).map_err(failed)?;
        let mut without_echo = original_modes.clone();
        without_echo.local_modes.remove(LocalModes::ECHO);
        tcsetattr(io::stdin(), OptionalActions::Now, &without_echo).map_err(failed)?;
        print::note(prompt);
        let (send, line) = tokio::sync::oneshot::channel();
        std::thread::spawn(move || send.send(read_line(file_flag)));
        let line = tokio::select! {
            line = line => line.map_err(failed).and_then(|line| line.map_err(failed)),
            () = stop.received() => Err(failed(anyhow::anyhow!("interrupted; nothing was changed"))),
        };
        // This also drops further pasted lines, which the shell would run.
        tcsetattr(io::stdin(), OptionalActions::Flush, &original_modes).map_err(failed)?;
        line
    })
}

fn read_line(file_flag: &str) -> io::Result<Vec<u8>> {
    let mut line = String::new();
    io::stdin().read_line(&mut line)?;
    // Input that is still pending means that several lines were pasted.
    if line.len() > MAX_TYPED || rustix::io::ioctl_fionread(io::stdin())? > 0 {
        let why = format!("the value has several lines or is too long to type; give {file_flag}=FILE");
        return Err(io::Error::other(why));
    }
    Ok(line.into_bytes())
}
