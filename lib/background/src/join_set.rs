//! A set of tasks that end with their owner.

use std::future::poll_fn;
use std::marker::PhantomData;
use std::task::{Context, Poll};

use tokio::runtime::Handle;
use tokio::task::{AbortHandle, JoinError};

use crate::erased::{self, AnyFuture, AnyOutput};

/// Tasks with the same output type. They are aborted when the set is dropped.
#[derive(Debug)]
pub struct JoinSet<T> {
    tasks: Tasks,
    output: PhantomData<fn() -> T>,
}

#[derive(Debug, Default)]
struct Tasks(tokio::task::JoinSet<AnyOutput>);

impl Tasks {
    #[inline(never)]
    fn spawn_on(&mut self, future: AnyFuture, runtime: &Handle) -> AbortHandle {
        self.0.spawn_on(future, runtime)
    }

    #[inline(never)]
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<AnyOutput, JoinError>>> {
        self.0.poll_join_next(context)
    }

    #[inline(never)]
    fn try_next(&mut self) -> Option<Result<AnyOutput, JoinError>> {
        self.0.try_join_next()
    }
}

impl<T> Default for JoinSet<T> {
    fn default() -> Self {
        JoinSet { tasks: Tasks::default(), output: PhantomData }
    }
}

impl<T: Send + 'static> JoinSet<T> {
    pub fn new() -> Self {
        JoinSet::default()
    }

    /// The number of tasks whose result has not been taken.
    pub fn len(&self) -> usize {
        self.tasks.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.tasks.0.is_empty()
    }

    pub fn spawn(&mut self, future: impl Future<Output = T> + Send + 'static) -> AbortHandle {
        self.spawn_on(future, &Handle::current())
    }

    pub fn spawn_on(
        &mut self,
        future: impl Future<Output = T> + Send + 'static,
        runtime: &Handle,
    ) -> AbortHandle {
        self.tasks.spawn_on(erased::future(future), runtime)
    }

    /// Waits for the next task to finish; `None` if the set is empty. Cancel safe.
    pub async fn join_next(&mut self) -> Option<Result<T, JoinError>> {
        poll_fn(|context| self.tasks.poll_next(context)).await.map(erased::restore)
    }

    /// The result of a task that has finished already.
    pub fn try_join_next(&mut self) -> Option<Result<T, JoinError>> {
        self.tasks.try_next().map(erased::restore)
    }

    /// The outputs of all tasks, in the order in which they finish. Panics if a task has panicked or was aborted.
    pub async fn join_all(self) -> Vec<T> {
        let outputs = self.tasks.0.join_all().await;
        // `restore` can't fail for an `Ok`, so `flat_map` drops nothing.
        outputs.into_iter().flat_map(|output| erased::restore(Ok(output))).collect()
    }

    /// Lets all tasks continue without the set.
    pub fn detach_all(&mut self) {
        self.tasks.0.detach_all();
    }

    /// Aborts all tasks, and waits until they have stopped.
    pub async fn shutdown(&mut self) {
        self.tasks.0.shutdown().await;
    }
}

impl<F: Future<Output: Send> + Send + 'static> FromIterator<F> for JoinSet<F::Output> {
    fn from_iter<I: IntoIterator<Item = F>>(futures: I) -> Self {
        let mut set = JoinSet::new();
        for future in futures {
            set.spawn(future);
        }
        set
    }
}
