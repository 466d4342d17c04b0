//! Tasks that must run as long as their component does, such as the backup timer or the disk guard.
//!
//! Nobody awaits such a task, so after a panic its work would be missing without a sign. The process goes on, because the
//! ingress shares it, and the loop's name stays in [`ended_loops`] until its component stops.

use std::convert::Infallible;
use std::future::{pending, poll_fn};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Mutex;
use std::task::Poll;

use crate::JoinSet;

type Work = Pin<Box<dyn Future<Output = ()> + Send>>;

static ENDED: Mutex<Vec<&'static str>> = Mutex::new(Vec::new());

/// The names of this process's loops that have panicked.
pub fn ended_loops() -> Vec<&'static str> {
    locking::lock(&ENDED).clone()
}

/// The loops of a component. Dropping it stops them. A name is for operators, such as `"backup timer"`.
#[derive(Debug, Default)]
pub struct Loops(JoinSet<()>);

impl Loops {
    /// Starts a loop. Its type rules out an early `return`.
    pub fn start(&mut self, name: &'static str, work: impl Future<Output = Infallible> + Send + 'static) {
        self.start_finite(name, async { match work.await {} });
    }

    /// Starts a loop that returns once it has nothing left to do, as when there is no file to reload, or its channel is
    /// closed.
    pub fn start_finite(&mut self, name: &'static str, work: impl Future<Output = ()> + Send + 'static) {
        self.0.spawn(supervise(name, Box::pin(work)));
    }

    /// Starts a finite loop that no component owns.
    pub fn start_detached(name: &'static str, work: impl Future<Output = ()> + Send + 'static) {
        crate::spawn(supervise(name, Box::pin(work)));
    }

    /// Stops the loops, and waits until they have dropped what they own.
    pub async fn shutdown(&mut self) {
        self.0.shutdown().await;
    }
}

async fn supervise(name: &'static str, mut work: Work) {
    let has_panicked =
        poll_fn(|context| match catch_unwind(AssertUnwindSafe(|| work.as_mut().poll(context))) {
            Ok(poll) => poll.map(|()| false),
            Err(_) => Poll::Ready(true),
        });

    if has_panicked.await {
        drop(work);
        let _entry = Entry::add(name);
        pending::<()>().await;
    }
}

/// A name in [`ENDED`], until this is dropped.
struct Entry(&'static str);

impl Entry {
    fn add(name: &'static str) -> Entry {
        locking::lock(&ENDED).push(name);
        Entry(name)
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        let mut ended = locking::lock(&ENDED);
        if let Some(index) = ended.iter().position(|name| *name == self.0) {
            ended.remove(index);
        }
    }
}

/// Runs a step of a loop on a thread that may block. Its panic is that of the loop.
pub async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match crate::spawn_blocking(work).await {
        Ok(output) => output,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // The runtime shuts down.
        Err(_) => pending().await,
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn a_panic_is_listed_until_the_component_stops_and_other_loops_go_on() {
        let (sender, receiver) = oneshot::channel::<()>();
        let (finished, has_finished) = oneshot::channel();
        let mut loops = Loops::default();
        loops.start("broken", async { run_blocking(|| panic!("expected")).await });
        loops.start_finite("finite", async { finished.send(()).unwrap() });
        loops.start("healthy", async move {
            let _receiver = receiver;
            pending().await
        });

        has_finished.await.unwrap();
        while ended_loops().is_empty() {
            tokio::task::yield_now().await;
        }
        assert_eq!(ended_loops(), ["broken"]);
        assert!(!sender.is_closed());

        loops.shutdown().await;
        assert!(ended_loops().is_empty() && sender.is_closed());
    }
}
