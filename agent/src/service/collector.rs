//! Deletes sandboxes of finished tasks one after the other, so that a mass deletion doesn't slow down running tasks.

use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc as blocking;

use tokio::sync::mpsc;
use tokio::task::{JoinHandle, spawn_blocking};

use super::checkpoint::{CheckpointCommand, remove_run};
use super::paths::Paths;
use crate::containerizer::EventSink;
use crate::logic::{Event, RunId};

/// The task that deletes sandboxes. If it is dropped, the next start of the agent deletes the remaining ones.
pub(crate) struct Collector {
    runs: mpsc::UnboundedSender<Arc<RunId>>,
    task: JoinHandle<()>,
}

impl Collector {
    /// Starts the task. `disk` deletes the checkpoints of a run; each result is sent to `reports`.
    pub(crate) fn start(
        paths: Paths,
        disk: blocking::Sender<CheckpointCommand>,
        reports: EventSink,
    ) -> Collector {
        let (runs, mut waiting) = mpsc::unbounded_channel::<Arc<RunId>>();
        let task = tokio::spawn(async move {
            while let Some(run) = waiting.recv().await {
                tracing::info!(task = %run.task, container = %run.container, "deleting the sandbox");
                let sandbox = paths.sandbox(&run);
                let removed = remove(&sandbox).await;
                if removed {
                    // Deleted last: without checkpoints the next start couldn't find the remaining files.
                    let _ = disk.send(CheckpointCommand::Collect(run));
                }
                reports.send(Event::Collected { removed });
            }
        });
        Collector { runs, task }
    }

    /// Queues a run, whose sandbox and then checkpoints are deleted.
    pub(crate) fn collect(&self, run: Arc<RunId>) {
        if self.runs.send(run).is_err() {
            tracing::error!(
                "sandboxes of finished tasks are no longer deleted (internal error); restart the agent"
            );
        }
    }
}

impl Drop for Collector {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn remove(sandbox: &Path) -> bool {
    let directory = sandbox.to_owned();
    match spawn_blocking(move || remove_run(&directory)).await {
        Ok(Ok(())) => true,
        Ok(Err(error)) => {
            tracing::warn!("{}", error.chain());
            false
        }
        Err(error) => {
            tracing::warn!("can't remove {}: {error}", sandbox.display());
            false
        }
    }
}
