//! Deletes the sandboxes of finished tasks one at a time, so that a mass deletion doesn't slow down running tasks.

use std::sync::{Arc, mpsc};

use background::spawn_blocking;
use tokio::sync::mpsc::UnboundedReceiver;

use super::checkpoint::{CheckpointCommand, remove_run};
use super::paths::Paths;
use crate::containerizer::EventSink;
use crate::logic::{Event, RunId};

/// Deletes the sandbox and then the checkpoints of each run. If this is aborted, the agent's next start deletes the rest.
pub(super) async fn run(
    mut runs: UnboundedReceiver<Arc<RunId>>,
    paths: Paths,
    disk: mpsc::Sender<CheckpointCommand>,
    reports: EventSink,
) {
    while let Some(run) = runs.recv().await {
        tracing::info!(task = %run.task, container = %run.container, "deleting the sandbox");
        let sandbox = paths.sandbox(&run);
        let removal = move || remove_run(&sandbox).inspect_err(|error| tracing::warn!("{}", error.chain()));
        let removed = matches!(spawn_blocking(removal).await, Ok(Ok(())));
        if removed {
            // Deleted last: without checkpoints the next start couldn't find the remaining files.
            let _ = disk.send(CheckpointCommand::Collect(run));
        }
        reports.send(Event::Collected { removed });
    }
}
