//! Deletes the sandboxes of finished tasks one at a time, so that a mass deletion doesn't slow down running tasks.

use std::sync::{Arc, mpsc};

use background::spawn_blocking;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender};
use tokio::sync::oneshot;

use super::Handle;
use super::checkpoint::{CheckpointCommand, remove_run};
use super::paths::Paths;
use crate::containerizer::EventSink;
use crate::logic::{Event, RunId};

/// An entry of the collector's queue.
pub(crate) enum Job {
    Delete(Arc<RunId>),
    /// Reports that all earlier jobs are done.
    Notify(oneshot::Sender<()>),
}

/// Requests the deletion of sandboxes before their garbage collection is due.
pub(super) struct Collector {
    pub(super) reader: Handle,
    pub(super) jobs: UnboundedSender<Job>,
}

impl Collector {
    /// Deletes sandboxes of finished tasks, and waits for that.
    pub(super) async fn delete(&self, sandboxes: Vec<Arc<RunId>>) {
        self.reader.send(Event::SpaceNeeded { sandboxes }).await;
        // The event loop answers only after it has queued the event's deletions.
        self.reader.view().await;

        let (done, notified) = oneshot::channel();
        let _ = self.jobs.send(Job::Notify(done));
        let _ = notified.await;
    }
}

/// Deletes the sandbox and then the checkpoints of each run. If this is aborted, the agent's next start deletes the rest.
pub(super) async fn run(
    mut jobs: UnboundedReceiver<Job>,
    paths: Paths,
    disk: mpsc::Sender<CheckpointCommand>,
    reports: EventSink,
) {
    while let Some(job) = jobs.recv().await {
        let run = match job {
            Job::Delete(run) => run,
            Job::Notify(done) => {
                let _ = done.send(());
                continue;
            }
        };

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
