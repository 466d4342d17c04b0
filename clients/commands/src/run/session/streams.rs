//! Connects the task's standard streams with those of this process.

use std::time::Duration;

use anyhow::Context as _;
use client::Sandbox;
use command_line::print;
use tokio::sync::{mpsc, watch};
use wire::v1::ContainerId;

use super::super::output::{self, WRITE_ERROR};
use crate::container_io::{ContainerClient, InputOutcome, is_temporary, read_stdin};

/// Interval between attempts to reach the agent again.
const RECONNECT_PAUSE: Duration = Duration::from_secs(1);

/// The user detached with Ctrl-P Ctrl-Q.
#[derive(Debug, thiserror::Error)]
#[error("the terminal was detached")]
pub(super) struct UserDetached;

/// A task's container, and a client for it.
#[derive(Clone)]
pub(super) struct Container {
    pub(super) client: ContainerClient,
    pub(super) id: ContainerId,
    pub(super) is_terminal: bool,
    pub(super) is_interactive: bool,
}

/// Waits for the end of the task; for ever if the sender is dropped.
async fn wait_until_ended(ended: &mut watch::Receiver<bool>) {
    if ended.wait_for(|ended| *ended).await.is_err() {
        std::future::pending::<()>().await;
    }
}

impl Container {
    /// Forwards standard input until the task has exited, and the size of the terminal in any case. After a lost
    /// connection to the agent, typing on a terminal continues. Input from a file may have been lost, so that is an
    /// error.
    pub(super) async fn forward_input(self, mut ended: watch::Receiver<bool>) -> anyhow::Result<()> {
        // The input stays open as long as its sender is kept.
        let (sender, no_input) = mpsc::channel(1);
        let (mut stdin_parts, _sender) =
            if self.is_interactive { (read_stdin(self.is_terminal), None) } else { (no_input, Some(sender)) };
        loop {
            let fed = tokio::select! {
                fed = self.client.send_input(&self.id, &mut stdin_parts, self.is_terminal) => fed,
                () = wait_until_ended(&mut ended) => return Ok(()),
            };
            match fed {
                Err(error) if self.is_terminal && is_temporary(&error) => {
                    tracing::debug!(error = %format!("{error:#}"), "the terminal's input is disconnected");
                }
                Ok(InputOutcome::Detached) => return Err(UserDetached.into()),
                fed => return fed.map(drop),
            }
            tokio::time::sleep(RECONNECT_PAUSE).await;
        }
    }

    /// Streams the output of the task's terminal, reconnecting as needed, and then reads the rest from its `stdout` file.
    pub(super) async fn print_output(
        self,
        sandbox: Sandbox,
        mut ended: watch::Receiver<bool>,
    ) -> anyhow::Result<()> {
        let mut offset = 0;
        while !*ended.borrow() {
            let connected = self.client.attach_output(&self.id, Some([offset, 0])).await;
            if let Ok(mut output) = connected {
                // An agent of Mesos can't repeat earlier output.
                let Some([start, _]) = output.offsets() else { break };
                if start > offset {
                    output::note_removed("", "stdout", start - offset);
                    offset = start;
                }
                while let Ok(Some(part)) = output.next().await {
                    if !part.is_error {
                        offset += part.data.len() as u64;
                        print::output(part.data.into(), false).await.context(WRITE_ERROR)?;
                    }
                }
            }

            // The agent is restarting, or the task has exited and its status will arrive soon.
            let _ = tokio::time::timeout(RECONNECT_PAUSE, wait_until_ended(&mut ended)).await;
        }

        output::follow(sandbox, "stdout", offset, ended).await
    }
}
