//! tokio's `spawn`, `spawn_blocking` and `JoinSet`, with the same names and behaviour, but compiled once.
//!
//! tokio generates its task machinery again for each future, output and scheduler, in each crate that spawns: about 5 kB
//! of code per copy. Here the future and its output are boxed, so the program has a single task type. That costs an
//! allocation per task, and another one for an output other than `()`.
//!
//! Permanent tasks are started through [`Loops`].

#![forbid(unsafe_code)]

mod daemon;
mod erased;
mod join_set;
mod loops;
mod runtime;

use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};

pub use tokio::task::{AbortHandle, JoinError};

pub use daemon::Daemon;
use erased::{AnyFuture, AnyOutput};
pub use join_set::JoinSet;
pub use loops::{Loops, ended_loops, run_blocking};
pub use runtime::build_runtime;

/// Runs a future on the current runtime. It continues if the handle is dropped.
pub fn spawn<F>(future: F) -> JoinHandle<F::Output>
where
    F: Future<Output: Send> + Send + 'static,
{
    JoinHandle { task: spawn_erased(erased::future(future)), output: PhantomData }
}

/// Runs a function on a thread that may block. It continues if the handle is dropped.
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    JoinHandle { task: spawn_blocking_erased(Box::new(|| Box::new(work()))), output: PhantomData }
}

#[inline(never)]
fn spawn_erased(future: AnyFuture) -> Task {
    Task(tokio::spawn(future))
}

#[inline(never)]
fn spawn_blocking_erased(work: Box<dyn FnOnce() -> AnyOutput + Send>) -> Task {
    Task(tokio::task::spawn_blocking(work))
}

#[derive(Debug)]
struct Task(tokio::task::JoinHandle<AnyOutput>);

impl Task {
    #[inline(never)]
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Result<AnyOutput, JoinError>> {
        Pin::new(&mut self.0).poll(context)
    }
}

/// The result of a task: its output, or an error if it has panicked or was aborted.
#[derive(Debug)]
pub struct JoinHandle<T> {
    task: Task,
    output: PhantomData<fn() -> T>,
}

impl<T> JoinHandle<T> {
    pub fn abort(&self) {
        self.task.0.abort();
    }

    pub fn abort_handle(&self) -> AbortHandle {
        self.task.0.abort_handle()
    }

    pub fn is_finished(&self) -> bool {
        self.task.0.is_finished()
    }
}

impl<T: 'static> Future for JoinHandle<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.task.poll(context).map(erased::restore)
    }
}

/// Lets hyper run the tasks of its connections through [`spawn`].
#[derive(Clone, Copy, Debug, Default)]
pub struct Executor;

impl<F: Future<Output: Send> + Send + 'static> hyper::rt::Executor<F> for Executor {
    fn execute(&self, future: F) {
        spawn(future);
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn handles_return_the_output_of_their_own_task() {
        let text = spawn(async { "text".to_owned() });
        let number = spawn_blocking(|| 7_u8);
        // This output has the type of an erased one.
        let boxed = spawn(async { Box::new(1_u16) as AnyOutput });
        assert_eq!(text.await.unwrap(), "text");
        assert_eq!(number.await.unwrap(), 7);
        assert_eq!(boxed.await.unwrap().downcast_ref(), Some(&1_u16));
    }

    #[tokio::test]
    async fn panics_and_aborts_are_errors() {
        assert!(spawn_blocking::<()>(|| panic!("expected")).await.unwrap_err().is_panic());
        let endless = spawn(pending::<()>());
        assert!(!endless.is_finished());
        endless.abort();
        assert!(endless.await.unwrap_err().is_cancelled());
    }

    #[tokio::test]
    async fn a_task_continues_without_its_handle() {
        let (sender, receiver) = oneshot::channel();
        drop(spawn(async { sender.send(()) }));
        receiver.await.unwrap();
    }

    #[tokio::test]
    async fn a_set_returns_each_output_and_aborts_its_tasks_when_dropped() {
        let mut set: JoinSet<u8> = [1, 2].into_iter().map(std::future::ready).collect();
        let (sender, receiver) = oneshot::channel::<()>();
        set.spawn(async move {
            let _held = sender;
            pending().await
        });
        let first = set.join_next().await.unwrap().unwrap();
        let second = set.join_next().await.unwrap().unwrap();
        assert_eq!(first + second, 3);
        assert_eq!(set.len(), 1);
        assert!(set.try_join_next().is_none());
        drop(set);
        receiver.await.unwrap_err();
    }
}
