//! Threads for connections. Each has a runtime of its own, so that the tasks of a connection never move to another thread:
//! that is faster for servers with many short requests.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use background::JoinSet;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

/// Threads that serve the connections of one or more ports. Clones are the same threads, which exit when the last clone
/// is dropped. By default there are none, and connections are served in the runtime that accepts them.
#[derive(Clone, Debug, Default)]
pub struct Workers(Arc<[Worker]>);

#[derive(Debug)]
struct Worker {
    runtime: Handle,
    connections: Arc<AtomicUsize>,
    /// Dropping it stops the thread.
    _end: oneshot::Sender<()>,
}

/// The processor of a worker, and all processors that the process may use.
#[derive(Clone, Copy)]
struct Affinity {
    pinned: CpuSet,
    allowed: CpuSet,
}

impl Affinity {
    fn for_each_processor(allowed: &CpuSet) -> impl Iterator<Item = Affinity> {
        (0..CpuSet::MAX_CPU).filter(|processor| allowed.is_set(*processor)).map(|processor| {
            let mut pinned = CpuSet::new();
            pinned.set(processor);
            Affinity { pinned, allowed: *allowed }
        })
    }
}

/// Restricts this thread to these processors. If the kernel refuses, the thread works without that.
fn run_on(processors: &CpuSet) {
    let _ = sched_setaffinity(None, processors);
}

/// Counts a connection of a worker until it is dropped.
#[derive(Debug)]
pub(super) struct Place(Arc<AtomicUsize>);

impl Drop for Place {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// An accepted connection on its way to the thread that serves it.
pub(super) enum Accepted {
    /// The thread uses the same runtime.
    Local(TcpStream),
    Moved(std::net::TcpStream),
}

impl Workers {
    /// Starts this number of threads. If there is one for each processor that this process may use, each is pinned to its
    /// processor: otherwise the kernel often puts two on the same one, and the slowest requests take longer.
    pub fn start(count: usize) -> io::Result<Workers> {
        let allowed = sched_getaffinity(None).ok().filter(|allowed| allowed.count() as usize == count);
        let mut affinities = allowed.iter().flat_map(Affinity::for_each_processor);
        (0..count)
            .map(|number| Worker::start(format!("connections-{number}"), affinities.next()))
            .collect::<io::Result<_>>()
            .map(Workers)
    }

    /// The worker with the fewest connections, and the place of a new connection there; none without workers.
    pub(super) fn least_busy(&self) -> Option<(&Handle, Place)> {
        let worker = self.0.iter().min_by_key(|worker| worker.connections.load(Ordering::Relaxed))?;
        worker.connections.fetch_add(1, Ordering::Relaxed);
        Some((&worker.runtime, Place(worker.connections.clone())))
    }
}

impl Worker {
    fn start(name: String, affinity: Option<Affinity>) -> io::Result<Worker> {
        let mut builder = Builder::new_current_thread();
        if let Some(affinity) = affinity {
            // Threads for blocking work would inherit the worker's processor.
            builder.on_thread_start(move || run_on(&affinity.allowed));
        }
        let runtime = background::build_runtime(&mut builder)?;
        let handle = runtime.handle().clone();
        let (end, ended) = oneshot::channel::<()>();
        thread::Builder::new().name(name).spawn(move || {
            if let Some(affinity) = affinity {
                run_on(&affinity.pinned);
            }
            // The thread exits when the sender is dropped.
            let _ = runtime.block_on(ended);
        })?;
        Ok(Worker { runtime: handle, connections: Arc::default(), _end: end })
    }
}

impl Accepted {
    /// Detaches the connection from its runtime if another one will serve it.
    pub(super) fn new(stream: TcpStream, is_moved: bool) -> io::Result<Accepted> {
        if is_moved { stream.into_std().map(Accepted::Moved) } else { Ok(Accepted::Local(stream)) }
    }

    /// Attaches the connection to the present runtime.
    pub(super) fn attach(self) -> io::Result<TcpStream> {
        match self {
            Accepted::Local(stream) => Ok(stream),
            Accepted::Moved(stream) => TcpStream::from_std(stream),
        }
    }
}

/// Runs a task on a worker, or in the present runtime.
pub(super) fn spawn(
    tasks: &mut JoinSet<()>,
    runtime: Option<&Handle>,
    task: impl Future<Output = ()> + Send + 'static,
) {
    match runtime {
        Some(runtime) => tasks.spawn_on(task, runtime),
        None => tasks.spawn(task),
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn connections_are_spread_over_the_threads() {
        let workers = Workers::start(2).unwrap();
        let (mut tasks, mut places) = (JoinSet::new(), Vec::new());
        let (sender, mut names) = tokio::sync::mpsc::unbounded_channel();
        for _ in 0..4 {
            let (runtime, place) = workers.least_busy().unwrap();
            places.push(place);
            let sender = sender.clone();
            spawn(&mut tasks, Some(runtime), async move {
                sender.send(thread::current().name().map(str::to_owned)).unwrap();
            });
        }
        let mut served = Vec::new();
        for _ in 0..4 {
            served.push(names.recv().await.unwrap().unwrap());
        }
        served.sort();
        assert_eq!(served, ["connections-0", "connections-0", "connections-1", "connections-1"]);
        places.truncate(1);
        let open = |worker: &Worker| worker.connections.load(Ordering::Relaxed);
        assert_eq!(workers.0.iter().map(open).collect::<Vec<_>>(), [1, 0]);
        assert!(Workers::default().least_busy().is_none());
    }

    fn own_processors() -> CpuSet {
        sched_getaffinity(None).unwrap()
    }

    #[tokio::test]
    async fn workers_are_pinned_to_one_cpu_and_blocking_threads_are_not() {
        let allowed = own_processors();
        let workers = Workers::start(allowed.count() as usize).unwrap();
        let mut pinned = Vec::new();
        for Worker { runtime, .. } in workers.0.iter() {
            let processors = runtime.spawn(async { own_processors() }).await.unwrap();
            assert!(
                processors.count() == 1 && !pinned.contains(&processors),
                "{processors:?} after {pinned:?}"
            );
            pinned.push(processors);
            let blocking = runtime.spawn(async { background::spawn_blocking(own_processors).await });
            assert_eq!(blocking.await.unwrap().unwrap(), allowed);
        }
    }

    #[tokio::test]
    async fn workers_are_not_pinned_unless_one_per_cpu() {
        let allowed = own_processors();
        let workers = Workers::start(allowed.count() as usize + 1).unwrap();
        for Worker { runtime, .. } in workers.0.iter() {
            assert_eq!(runtime.spawn(async { own_processors() }).await.unwrap(), allowed);
        }
    }
}
