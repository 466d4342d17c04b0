//! Connects the standard streams of this process with those of a container.

use command_line::print;
use command_line::signals::Signals;
use command_line::terminal::RawMode;
use tokio::sync::mpsc;
use wire::v1::ContainerId;

use super::{ContainerClient, InputOutcome, OutputReader, read_stdin};

/// How to connect input and terminal. Output is always connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Streams {
    /// Source of the container's standard input.
    pub input: Input,
    /// Whether the container has a terminal. Then the local one runs in raw mode.
    pub is_terminal: bool,
}

/// Source of a container's standard input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Input {
    /// The standard input of this process. With `detaches`, Ctrl-P Ctrl-Q detaches from the container.
    Typed {
        /// Whether to look for these keys.
        detaches: bool,
    },
    /// No input: the container's standard input ends at once, unless it is a terminal.
    Nothing,
    /// Another client writes the input.
    Others,
}

/// How the connection with a container ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// All output was written.
    Ended,
    /// The user detached.
    Detached,
    /// This process received a signal, which gives this exit code.
    Interrupted(u8),
}

/// Copies a container's output to standard output and error until the container exits, and input to the container.
pub async fn attach(
    client: &ContainerClient,
    id: &ContainerId,
    mut output: OutputReader,
    streams: Streams,
) -> anyhow::Result<Outcome> {
    let Streams { input, is_terminal } = streams;
    let mut signals = Signals::new()?;
    // For a terminal without input the sender is kept, so that the input doesn't end.
    let (sender, no_input) = mpsc::channel(1);
    let (mut stdin_parts, _sender) = match input {
        Input::Typed { detaches } => (read_stdin(detaches), None),
        Input::Nothing | Input::Others => (no_input, is_terminal.then_some(sender)),
    };
    // The guard keeps the local terminal in raw mode until this function returns.
    let _raw = (is_terminal && matches!(input, Input::Typed { .. })).then(RawMode::enter);

    let printing = async {
        while let Some(part) = output.next().await? {
            print::output(part.data.into(), part.is_error).await?;
        }
        anyhow::Ok(())
    };
    let feeding = async {
        match input {
            Input::Others => Ok(InputOutcome::Done),
            _ => client.send_input(id, &mut stdin_parts, is_terminal).await,
        }
    };

    tokio::pin!(printing, feeding);
    let mut is_fed = false;
    loop {
        tokio::select! {
            printed = &mut printing => return printed.map(|()| Outcome::Ended),
            fed = &mut feeding, if !is_fed => match fed? {
                InputOutcome::Done => is_fed = true,
                InputOutcome::Detached => return Ok(Outcome::Detached),
            },
            code = signals.next() => return Ok(Outcome::Interrupted(code)),
        }
    }
}
