//! Futures and outputs without their types.

use std::any::Any;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::task::JoinError;

pub(crate) type AnyOutput = Box<dyn Any + Send>;

/// A future whose output is boxed as it completes. An `async` block for that would hold the future twice.
trait ErasedFuture: Send {
    fn poll_erased(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<AnyOutput>;
}

impl<F: Future<Output: Send + 'static> + Send> ErasedFuture for F {
    fn poll_erased(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<AnyOutput> {
        match self.poll(context) {
            Poll::Ready(output) => Poll::Ready(Box::new(output)),
            Poll::Pending => Poll::Pending,
        }
    }
}

pub(crate) struct AnyFuture(Pin<Box<dyn ErasedFuture>>);

impl Future for AnyFuture {
    type Output = AnyOutput;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<AnyOutput> {
        self.0.as_mut().poll_erased(context)
    }
}

pub(crate) fn future(future: impl Future<Output: Send> + Send + 'static) -> AnyFuture {
    AnyFuture(Box::pin(future))
}

/// The result of a task whose output was a `T`.
pub(crate) fn restore<T: 'static>(result: Result<AnyOutput, JoinError>) -> Result<T, JoinError> {
    match result?.downcast() {
        Ok(output) => Ok(*output),
        Err(_) => unreachable!("handles and sets have the output type of their tasks"),
    }
}
