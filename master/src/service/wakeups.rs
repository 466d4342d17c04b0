//! Wakes many tasks from the event loop's thread.
//!
//! Each wakeup from outside tokio's workers locks their shared queue, and waits for milliseconds if a preempted worker
//! holds it. So one task gets the wakers in batches, and wakes the others from within a worker.

use std::task::Waker;

use tokio::sync::mpsc;

pub struct Wakeups {
    pending: Vec<Waker>,
    batches: mpsc::UnboundedSender<Vec<Waker>>,
}

impl Wakeups {
    pub fn start() -> Wakeups {
        let (batches, mut received) = mpsc::unbounded_channel::<Vec<Waker>>();
        background::Loops::start_detached("stream wake-ups", async move {
            while let Some(batch) = received.recv().await {
                batch.into_iter().for_each(Waker::wake);
            }
        });
        Wakeups { pending: Vec::new(), batches }
    }

    /// Wakes a task at the next [`Wakeups::flush`].
    pub fn defer(&mut self, waker: Waker) {
        self.pending.push(waker);
    }

    pub fn flush(&mut self) {
        if !self.pending.is_empty() {
            // This fails only while the runtime shuts down.
            let _ = self.batches.send(std::mem::take(&mut self.pending));
        }
    }
}
