//! Registrar: writes the changes that the event loop requests to the registry, one batch after another.

use std::sync::Arc;
use std::time::{Duration, Instant};

use background::JoinHandle;
use serving::clock;
use tokio::sync::mpsc;

use super::registry_store::RegistryStore;
use super::service_metrics::ServiceMetrics;
use crate::logic::{RegistryOperation, WriteId};

/// Result of some registry writes.
#[derive(Debug)]
pub struct Written {
    pub write_ids: Vec<WriteId>,
    /// Whether the changes are stored.
    pub done: bool,
}

/// Handle to the task that writes the registry.
#[derive(Debug)]
pub struct Registrar {
    writes: mpsc::UnboundedSender<Vec<(WriteId, RegistryOperation)>>,
    task: JoinHandle<()>,
}

pub struct RegistrarContext {
    /// The opened registry, already taken over by this master.
    pub store: RegistryStore,
    /// Timeout for one write.
    pub limit: Duration,
    /// Receives the duration of writes.
    pub service_metrics: Arc<ServiceMetrics>,
}

impl RegistrarContext {
    /// Starts the task that writes. Results are sent to `written`.
    pub fn start(self, written: mpsc::UnboundedSender<Written>) -> Registrar {
        let (writes, requested) = mpsc::unbounded_channel();
        Registrar { writes, task: background::spawn(serve(self, requested, written)) }
    }
}

impl Registrar {
    /// Requests writes. The queue is unbounded, but the logic limits the number of pending writes.
    pub fn write(&self, changes: Vec<(WriteId, RegistryOperation)>) {
        // The task exits only after a failed write. The event loop gets that result through `written` and steps down.
        let _ = self.writes.send(changes);
    }

    /// Aborts the task. The store rejects a write that arrives after another master has taken over.
    pub fn abandon(self) {
        self.task.abort();
    }

    /// Waits until all changes are written and the store is closed.
    pub async fn finish(self) {
        drop(self.writes);
        // The task is cancelled if the runtime shuts down before the master.
        if let Err(error) = self.task.await
            && !error.is_cancelled()
        {
            tracing::error!(%error, "the registrar stopped unexpectedly");
        }
    }
}

/// Writes all waiting requests as one batch, again and again, and reports each result. Exits after the first failure.
async fn serve(
    context: RegistrarContext,
    mut requested: mpsc::UnboundedReceiver<Vec<(WriteId, RegistryOperation)>>,
    written: mpsc::UnboundedSender<Written>,
) {
    let RegistrarContext { mut store, limit, service_metrics } = context;
    while let Some(mut batch) = requested.recv().await {
        let began = Instant::now();
        while let Ok(more) = requested.try_recv() {
            batch.extend(more);
        }

        let (write_ids, operations): (Vec<WriteId>, Vec<RegistryOperation>) = batch.into_iter().unzip();
        match tokio::time::timeout(limit, store.apply(&operations)).await {
            Ok(Ok(())) => {
                service_metrics.stored(clock::now().instant, began.elapsed(), store.size());
                if written.send(Written { write_ids, done: true }).is_err() {
                    return;
                }
                continue;
            }
            Ok(Err(error)) => {
                let error: &dyn std::error::Error = &error;
                tracing::error!(error, "can't write the registry; this master stops leading");
            }
            Err(_) => {
                tracing::error!(
                    "a registry write did not finish within {limit:?} (--registry_store_timeout); this master stops leading. \
                     Check the disk or the ZooKeeper servers"
                );
            }
        }

        // Mesos: the leading master exits after a failed write. Later changes are not written.
        let _ = written.send(Written { write_ids, done: false });
        return;
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use coordination::store::StoreFuture;
    use coordination::{FencedStore, FencedStoreError, MemoryStore, RecordChange, StoreContents};
    use model::AgentId;

    use super::*;

    /// Store that fails or hangs after some writes.
    #[derive(Debug)]
    struct Broken {
        left: usize,
        hangs: bool,
    }

    impl FencedStore for Broken {
        fn lead(&mut self, _: u64) -> StoreFuture<'_, StoreContents> {
            Box::pin(ready(Ok(StoreContents::default())))
        }

        fn write(&mut self, _: Vec<RecordChange>) -> StoreFuture<'_, ()> {
            match self.left.checked_sub(1) {
                Some(left) => self.left = left,
                None if self.hangs => return Box::pin(pending()),
                None => return Box::pin(ready(Err(FencedStoreError::InUse { path: "/registry".into() }))),
            }
            Box::pin(ready(Ok(())))
        }

        fn read(&mut self) -> StoreFuture<'_, Option<StoreContents>> {
            Box::pin(ready(Ok(None)))
        }
    }

    fn change(n: u64) -> (WriteId, RegistryOperation) {
        (WriteId(n), RegistryOperation::Remove(AgentId::from("A")))
    }

    async fn started(
        store: impl FencedStore + 'static,
        limit: Duration,
        written: mpsc::UnboundedSender<Written>,
    ) -> Registrar {
        let mut store = RegistryStore::new(store);
        store.lead(0).await.unwrap();
        RegistrarContext { store, limit, service_metrics: Arc::default() }.start(written)
    }

    #[tokio::test]
    async fn writes_are_answered_in_order_and_in_batches() {
        let (written, mut answers) = mpsc::unbounded_channel();
        let registrar = started(MemoryStore::default(), testkit::timeout_secs(60), written).await;
        for n in 0..100 {
            registrar.write(vec![change(2 * n), change(2 * n + 1)]);
        }
        let mut seen = Vec::new();
        while seen.len() < 200 {
            let answer = answers.recv().await.unwrap();
            assert!(answer.done);
            seen.extend(answer.write_ids.iter().map(|write_id| write_id.0));
        }
        assert_eq!(seen, (0..200).collect::<Vec<_>>());
    }

    #[tokio::test]
    async fn after_a_failed_write_nothing_is_written() {
        let (written, mut answers) = mpsc::unbounded_channel();
        let registrar = started(Broken { left: 1, hangs: false }, testkit::timeout_secs(60), written).await;
        for n in 0..2 {
            registrar.write(vec![change(n)]);
            assert_eq!(answers.recv().await.unwrap().done, n == 0);
        }
        registrar.write(vec![change(2)]);
        assert!(answers.recv().await.is_none());
    }

    #[tokio::test]
    async fn a_write_that_hangs_counts_as_failed() {
        let (written, mut answers) = mpsc::unbounded_channel();
        let registrar = started(Broken { left: 0, hangs: true }, Duration::from_millis(20), written).await;
        registrar.write(vec![change(0)]);
        assert!(!answers.recv().await.unwrap().done);
    }
}
