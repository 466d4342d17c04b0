//! Runs expensive work for requests, such as password hashes, on a few blocking threads that apps share fairly.
//!
//! A job takes its turn among those of its client, then of its route, then of its app, and then among all apps. Each
//! level lets one job pass at a time, in the order of arrival. So a flood occupies one thread, and has one place in the
//! queue of each level that it shares with others.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, Weak};

use locking::lock;
use tokio::sync::Semaphore;

/// Maximum jobs that run at a time.
const MAX_RUNNING: usize = 2;
/// Lanes that may exist before unused ones are first removed.
const MIN_LANES: usize = 64;

/// The request for which a job runs.
#[derive(Clone, Copy, Debug)]
pub(super) struct Origin<'a> {
    pub(super) app: &'a str,
    /// Distinguishes the routes of an app.
    pub(super) route: usize,
    pub(super) client: IpAddr,
}

/// A group of jobs, of which one proceeds at a time.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Lane {
    Client(usize, IpAddr),
    Route(usize),
    App(String),
}

#[derive(Debug, Default)]
struct Lanes {
    turns: BTreeMap<Lane, Weak<Semaphore>>,
    /// The number of lanes after unused ones were last removed.
    last_count: usize,
}

#[derive(Debug)]
pub(super) struct FairQueue {
    lanes: Mutex<Lanes>,
    threads: Arc<Semaphore>,
}

impl FairQueue {
    pub(super) fn new() -> FairQueue {
        FairQueue { lanes: Mutex::default(), threads: Arc::new(Semaphore::new(MAX_RUNNING)) }
    }

    /// Runs a job in its turn. `None` if it has panicked.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        origin: Origin<'_>,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let lanes = [
            Lane::Client(origin.route, origin.client),
            Lane::Route(origin.route),
            Lane::App(origin.app.to_owned()),
        ];
        let mut permits = Vec::new();
        for lane in lanes {
            permits.push(self.turn(lane).acquire_owned().await.ok()?);
        }
        permits.push(self.threads.clone().acquire_owned().await.ok()?);
        // The job owns the permits, because it keeps running if its request is cancelled.
        let job = move || {
            let result = job();
            drop(permits);
            result
        };
        background::spawn_blocking(job).await.ok()
    }

    /// The semaphore of a lane, which exists while a job holds it or waits for it.
    fn turn(&self, lane: Lane) -> Arc<Semaphore> {
        let mut lanes = lock(&self.lanes);
        if let Some(turn) = lanes.turns.get(&lane).and_then(Weak::upgrade) {
            return turn;
        }
        if lanes.turns.len() >= 2 * lanes.last_count + MIN_LANES {
            lanes.turns.retain(|_, turn| turn.strong_count() > 0);
            lanes.last_count = lanes.turns.len();
        }
        let turn = Arc::new(Semaphore::new(1));
        lanes.turns.insert(lane, Arc::downgrade(&turn));
        turn
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::mpsc;

    use futures_util::FutureExt as _;

    use super::*;

    fn origin(app: &str, route: usize, client: u8) -> Origin<'_> {
        Origin { app, route, client: [192, 0, 2, client].into() }
    }

    #[tokio::test]
    async fn a_flood_takes_one_turn_at_each_level() {
        for neighbour in [origin("shop", 1, 2), origin("shop", 2, 1)] {
            let queue = FairQueue::new();
            let order = Arc::new(Mutex::new(Vec::new()));
            let (release, released) = mpsc::channel::<()>();
            let mut first = pin!(queue.run(origin("shop", 1, 1), move || released.recv()));
            assert!(first.as_mut().now_or_never().is_none());
            let mut waiting = Vec::new();
            for (number, origin) in
                [origin("shop", 1, 1), origin("shop", 1, 1), neighbour].into_iter().enumerate()
            {
                let order = order.clone();
                let mut job = Box::pin(queue.run(origin, move || lock(&order).push(number)));
                assert!(job.as_mut().now_or_never().is_none());
                waiting.push(job);
            }
            assert_eq!(queue.run(origin("blog", 3, 1), || 7).await, Some(7));
            drop(release);
            let [second, third, last] = &mut waiting[..] else { panic!("three jobs wait") };
            let _ = tokio::join!(first, second, third, last);
            assert_eq!(*lock(&order), [2, 0, 1]);
        }
    }

    #[tokio::test]
    async fn a_cancelled_job_keeps_its_thread_until_it_ends() {
        let queue = FairQueue::new();
        let (release, released) = mpsc::channel::<()>();
        assert!(queue.run(origin("shop", 1, 1), move || released.recv()).now_or_never().is_none());
        assert_eq!(queue.threads.available_permits(), MAX_RUNNING - 1);
        drop(release);
        assert_eq!(queue.run(origin("shop", 1, 1), || 7).await, Some(7));
    }

    #[test]
    fn unused_lanes_are_removed() {
        let queue = FairQueue::new();
        for route in 0..1000 {
            drop(queue.turn(Lane::Route(route)));
        }
        assert!(lock(&queue.lanes).turns.len() <= MIN_LANES);
    }
}
