//! Measures when the hypervisor stopped the whole machine. A hypervisor that runs none of a virtual machine's
//! processors stops every program on it, sometimes for tens of milliseconds, and this time is part of every
//! measurement.
//!
//! One thread for each processor sleeps for a millisecond at a time, with a higher priority than ordinary threads. If
//! all of them wake up late together, the machine was stopped. A single late thread may have waited for the measured
//! thread, which has the same priority.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustix::thread::{CpuSet, sched_setaffinity};

const TICK: Duration = Duration::from_millis(1);
/// A thread that wakes up later than this is late.
const LATE_AFTER: Duration = Duration::from_micros(200);

/// Start and end, as times since 1970.
pub type Span = (Duration, Duration);

/// Monitors the machine until it is dropped.
pub struct StallMonitor {
    late: Vec<Arc<Mutex<Vec<Span>>>>,
    is_stopped: Arc<AtomicBool>,
}

impl StallMonitor {
    /// Starts the monitor. It never reports a pause if threads can't get a higher priority, or can't be bound to a
    /// processor: an ordinary thread may also be late because other programs run.
    pub fn start() -> StallMonitor {
        let mut monitor = StallMonitor { late: Vec::new(), is_stopped: Arc::default() };
        let processors = thread::available_parallelism().map_or(1, usize::from);
        let (ready, all_ready) = mpsc::channel();
        for processor in 0..processors {
            let (late, is_stopped, ready) = (Arc::default(), monitor.is_stopped.clone(), ready.clone());
            monitor.late.push(Arc::clone(&late));
            thread::spawn(move || {
                let is_bound = bind_thread(processor);
                let _ = ready.send(is_bound);
                if is_bound {
                    watch_processor(&late, &is_stopped);
                }
            });
        }
        drop(ready);
        let bound = all_ready.iter().take(processors).filter(|is_bound| *is_bound).count();
        if processors < 2 || bound < processors {
            monitor.late.clear();
        }
        monitor
    }

    /// For how long the machine was stopped within this span.
    pub fn within(&self, span: Span) -> Duration {
        self.all(span).iter().map(length).sum()
    }

    /// The longest time for which the machine was stopped.
    pub fn longest(&self) -> Duration {
        self.all((Duration::ZERO, Duration::MAX)).iter().map(length).max().unwrap_or_default()
    }

    fn all(&self, span: Span) -> Vec<Span> {
        let none = if self.late.is_empty() { Vec::new() } else { vec![span] };
        self.late
            .iter()
            .fold(none, |spans, late| intersect(&spans, &late.lock().unwrap_or_else(PoisonError::into_inner)))
    }
}

impl Drop for StallMonitor {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }
}

fn length((from, to): &Span) -> Duration {
    to.saturating_sub(*from)
}

/// The times that are in both lists. Each list is in order.
fn intersect(left: &[Span], right: &[Span]) -> Vec<Span> {
    let pairs = left.iter().flat_map(|a| right.iter().map(move |b| (a.0.max(b.0), a.1.min(b.1))));
    pairs.filter(|(from, to)| from < to).collect()
}

/// Gives the calling thread a higher priority and binds it to one processor.
fn bind_thread(processor: usize) -> bool {
    let mut only = CpuSet::new();
    only.set(processor);
    sched_setaffinity(None, &only).is_ok() && runtime::set_realtime_priority().is_ok()
}

fn watch_processor(late: &Mutex<Vec<Span>>, is_stopped: &AtomicBool) {
    let now = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    while !is_stopped.load(Ordering::Relaxed) {
        let due = now() + TICK;
        // The time of waking up is what this measures.
        #[allow(clippy::disallowed_methods)]
        thread::sleep(TICK);
        let woken = now();
        if woken > due + LATE_AFTER {
            late.lock().unwrap_or_else(PoisonError::into_inner).push((due, woken));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(from: u64, to: u64) -> Span {
        (Duration::from_millis(from), Duration::from_millis(to))
    }

    #[test]
    fn stall_monitor_stops_when_dropped() {
        let monitor = StallMonitor::start();
        let (from, is_stopped) =
            (SystemTime::now().duration_since(UNIX_EPOCH).unwrap(), monitor.is_stopped.clone());
        assert!(monitor.within((from, from)).is_zero());
        drop(monitor);
        assert!(is_stopped.load(Ordering::Relaxed));
    }

    #[test]
    fn stall_is_counted_only_when_all_cpus_paused() {
        let late = |spans: &[Span]| Arc::new(Mutex::new(spans.to_vec()));
        let first = late(&[span(10, 20), span(30, 36), span(50, 60)]);
        let second = late(&[span(12, 40), span(70, 80)]);
        let monitor = StallMonitor { late: vec![first, second], is_stopped: Arc::default() };
        assert_eq!(monitor.all(span(0, 100)), [span(12, 20), span(30, 36)]);
        assert_eq!(monitor.longest(), Duration::from_millis(8));
        assert_eq!(monitor.within(span(18, 33)), Duration::from_millis(5));
        assert_eq!(monitor.within(span(45, 90)), Duration::ZERO, "one of them was late alone");
        let blind = StallMonitor { late: Vec::new(), is_stopped: Arc::default() };
        assert_eq!((blind.within(span(0, 9)), blind.longest()), (Duration::ZERO, Duration::ZERO));
    }
}
