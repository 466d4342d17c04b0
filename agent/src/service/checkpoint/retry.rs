//! Keeps checkpoint writes that failed, and retries them until they succeed.
//!
//! A task's terminal state is reported even if it can't be written. If it were never written, a restarted agent would
//! find no container either, and report a different state.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::{CheckpointError, CheckpointStore};
use crate::logic::{RunId, Write};

/// Interval between retries.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of writes that are kept. A permanently broken disk must not fill the memory.
const MAX_WRITES: usize = 20_000;

/// Failed writes by run, in their order.
#[derive(Debug, Default)]
pub(super) struct RetryQueue {
    waiting: BTreeMap<Arc<RunId>, VecDeque<Write>>,
    count: usize,
    next: Option<Instant>,
}

impl RetryQueue {
    /// Time until the next retry; none if no write waits.
    pub(super) fn pause(&self) -> Option<Duration> {
        self.next.map(|next| next.saturating_duration_since(Instant::now()))
    }

    /// Retries the failed writes of the same task, and then makes this one. On failure it is queued for a retry, except
    /// for a new task, which is not launched unless its checkpoint is written.
    pub(super) fn write(
        &mut self,
        store: &mut dyn CheckpointStore,
        write: &Write,
    ) -> Result<(), CheckpointError> {
        let run = run_of(write);
        let caught_up = run.map_or(Ok(()), |run| self.catch_up(store, run));
        let written = caught_up.and_then(|()| store.write(write));
        if written.is_err()
            && !matches!(write, Write::Task { .. })
            && let Some(run) = run
        {
            self.keep(run, write);
        }
        written
    }

    /// Retries all failed writes when a retry is due.
    pub(super) fn write_due(&mut self, store: &mut dyn CheckpointStore) {
        if self.pause().is_none_or(|pause| !pause.is_zero()) {
            return;
        }
        self.next = Some(Instant::now() + RETRY_INTERVAL);
        for run in self.waiting.keys().cloned().collect::<Vec<_>>() {
            if let Err(error) = self.catch_up(store, &run) {
                tracing::debug!(task = %run.task, "checkpoint write still failing: {}", error.chain());
            }
        }
        if self.waiting.is_empty() {
            self.next = None;
            tracing::info!("all pending checkpoints have been written");
        }
    }

    /// Drops the failed writes of a run that is deleted, and of its tasks.
    pub(super) fn forget(&mut self, run: &RunId) {
        self.waiting.retain(|task, _| task.container != run.container);
        self.count = self.waiting.values().map(VecDeque::len).sum();
    }

    /// Retries the failed writes of one task or run in order, and stops at the first that fails again.
    fn catch_up(&mut self, store: &mut dyn CheckpointStore, run: &Arc<RunId>) -> Result<(), CheckpointError> {
        let Some(queue) = self.waiting.get_mut(run) else { return Ok(()) };
        while let Some(write) = queue.front() {
            store.write(write)?;
            queue.pop_front();
            self.count -= 1;
        }
        self.waiting.remove(run);
        Ok(())
    }

    /// Queues a failed write for a retry. If the queue is full, the write is lost.
    fn keep(&mut self, run: &Arc<RunId>, write: &Write) {
        if self.count == MAX_WRITES {
            tracing::error!(
                "{MAX_WRITES} checkpoints are waiting to be written to --work_dir, and later ones are \
                 lost: after a restart the agent may report wrong task states. Free space or repair the \
                 disk"
            );
            return;
        }
        self.waiting.entry(run.clone()).or_default().push_back(write.clone());
        self.count += 1;
        self.next.get_or_insert_with(|| Instant::now() + RETRY_INTERVAL);
    }
}

/// The task or run that a write belongs to.
fn run_of(write: &Write) -> Option<&Arc<RunId>> {
    match write {
        Write::Task { run, .. }
        | Write::Update { run, .. }
        | Write::LateUpdate { run, .. }
        | Write::Acknowledged { run, .. }
        | Write::Forget { run }
        | Write::Done { run } => Some(run),
        Write::Agent(_) | Write::Resources { .. } | Write::Framework { .. } => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::logic::Recovered;
    use bytes::Bytes;
    use model::ContainerId;

    /// Refuses all writes of tasks while it is broken.
    #[derive(Default)]
    struct Flaky {
        broken: bool,
        taken: Vec<Write>,
    }

    impl CheckpointStore for Flaky {
        fn load(&mut self, _: &mut dyn FnMut(String)) -> Result<Recovered, CheckpointError> {
            Ok(Recovered::default())
        }

        fn save_boot_id(&mut self) -> Result<(), CheckpointError> {
            Ok(())
        }

        fn write(&mut self, write: &Write) -> Result<(), CheckpointError> {
            if self.broken {
                let source = std::io::ErrorKind::ReadOnlyFilesystem.into();
                return Err(CheckpointError::Io { operation: "open", path: "/x".into(), source });
            }
            self.taken.push(write.clone());
            Ok(())
        }

        fn collect(&mut self, _: &RunId) -> Result<(), CheckpointError> {
            Ok(())
        }

        fn forget_agent(&mut self) -> Result<(), CheckpointError> {
            Ok(())
        }
    }

    fn run(name: &str) -> Arc<RunId> {
        Arc::new(RunId {
            agent: "A".into(),
            framework: "F".into(),
            executor: name.into(),
            task: name.into(),
            container: ContainerId::new(name),
        })
    }

    fn acknowledged(name: &str, number: u8) -> Write {
        Write::Acknowledged { run: run(name), uuid: Bytes::from(vec![number; 16]) }
    }

    fn done(name: &str) -> Write {
        Write::Done { run: run(name) }
    }

    fn task(name: &str) -> Write {
        Write::Task {
            run: run(name),
            framework: Arc::default(),
            executor: None,
            task: Arc::default(),
            launch: ContainerId::new(name),
            group: Arc::default(),
        }
    }

    #[test]
    fn failed_writes_are_retried_before_later_ones() {
        let (mut late, mut store) = (RetryQueue::default(), Flaky { broken: true, ..Flaky::default() });
        late.write(&mut store, &acknowledged("a", 1)).unwrap_err();
        late.write(&mut store, &acknowledged("b", 2)).unwrap_err();
        late.write(&mut store, &done("a")).unwrap_err();
        store.broken = false;
        late.write(&mut store, &acknowledged("a", 3)).unwrap();
        let expected = [acknowledged("a", 1), done("a"), acknowledged("a", 3)];
        assert_eq!(format!("{:?}", store.taken), format!("{expected:?}"));
        assert!(late.pause().is_some(), "b still waits");
        late.forget(&run("b"));
        assert_eq!((late.waiting.len(), late.count), (0, 0));
    }

    #[test]
    fn queued_writes_are_retried_when_due() {
        let (mut late, mut store) = (RetryQueue::default(), Flaky { broken: true, ..Flaky::default() });
        late.write(&mut store, &done("a")).unwrap_err();
        store.broken = false;
        late.write_due(&mut store);
        assert!(store.taken.is_empty(), "too early");
        late.next = Some(Instant::now());
        late.write_due(&mut store);
        assert_eq!((store.taken.len(), late.count, late.pause()), (1, 0, None));
    }

    #[test]
    fn retry_queue_is_bounded_and_never_holds_a_new_run() {
        let (mut late, mut store) = (RetryQueue::default(), Flaky { broken: true, ..Flaky::default() });
        for _ in 0..=MAX_WRITES {
            late.write(&mut store, &done("a")).unwrap_err();
        }
        assert_eq!(late.count, MAX_WRITES);
        late.write(&mut store, &task("t")).unwrap_err();
        assert!(!late.waiting.contains_key(&run("t")));
    }

    /// Else they would seem to belong to the second launch.
    #[test]
    fn reused_task_id_waits_for_earlier_writes() {
        let (mut late, mut store) = (RetryQueue::default(), Flaky { broken: true, ..Flaky::default() });
        late.write(&mut store, &acknowledged("t", 1)).unwrap_err();
        late.write(&mut store, &task("t")).unwrap_err();
        store.broken = false;
        late.write(&mut store, &task("t")).unwrap();
        assert_eq!(format!("{:?}", store.taken), format!("{:?}", [acknowledged("t", 1), task("t")]));
    }
}
