//! The settings that all runtimes of a daemon share.

use std::io;
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};

/// How long a thread for blocking work waits for more. Idle threads take turns, so with tokio's ten seconds a few jobs
/// per second keep all threads of the largest burst alive. Each holds a megabyte or two of the allocator's free memory.
const MAX_IDLE: Duration = Duration::from_millis(250);

/// Builds a runtime with timers and I/O.
pub fn build_runtime(builder: &mut Builder) -> io::Result<Runtime> {
    builder.enable_all().thread_keep_alive(MAX_IDLE).build()
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Barrier, mpsc};

    use super::*;

    #[test]
    fn threads_of_a_burst_exit_despite_steady_work() {
        const THREADS: usize = 16;
        let (sender, exits) = mpsc::channel();
        let mut builder = Builder::new_current_thread();
        builder.on_thread_stop(move || sender.send(()).unwrap());
        let runtime = build_runtime(&mut builder).unwrap();

        let barrier = Arc::new(Barrier::new(THREADS));
        for _ in 0..THREADS {
            let barrier = barrier.clone();
            runtime.spawn_blocking(move || barrier.wait());
        }

        let rounds = (0..600).filter_map(|_| {
            runtime.spawn_blocking(|| ());
            exits.recv_timeout(Duration::from_millis(100)).ok()
        });
        assert_eq!(rounds.take(THREADS / 2).count(), THREADS / 2);
    }
}
