//! Heartbeats, which also carry the problems of this host to the master.

use model::problems::Problem;
use tokio::sync::mpsc;
use wire::link::{FromAgent, Heartbeat, Ping};

/// Most problems in a report. Critical ones come first.
const MAX_PROBLEMS: usize = 50;

/// The heartbeats of one link.
#[derive(Default)]
pub(super) struct Heartbeats {
    reported: serving::problems::ProblemList,
}

impl Heartbeats {
    /// Queues a heartbeat. It carries the host's problems only if they have changed since the last one that was queued.
    pub(super) fn send(&mut self, outbox: &mpsc::Sender<FromAgent>) {
        let mut current = serving::problems::current();
        current.problems.truncate(MAX_PROBLEMS);
        let problems = (current != self.reported).then(|| serde_json::json!(current).to_string());
        // If the queue is full, its messages serve as heartbeats.
        if outbox.try_send(Heartbeat { problems }.into()).is_ok() {
            self.reported = current;
        }
    }
}

/// Lists a wall clock that differs from the master's among the problems of this host.
pub(super) fn compare_clocks(ping: &Ping) {
    let now = serving::clock::now().wall.micros().unsigned_abs() / 1_000_000;
    let problem = ping.unix_secs.and_then(|master| Problem::clock_skew(now, master, "the leading master's"));
    serving::problems::set("wall clock", problem);
}
