//! Timers of the state: one queue, ordered by time.

use std::collections::BTreeMap;

use model::{AgentId, FrameworkId, Instant, Moment, OfferId};

use super::ids::StreamId;

/// Maximum number of timers that fire in one step; the rest fires in the next. After the process was stopped for a
/// while, the pings of all agents are due at once.
pub const MAX_TIMERS_PER_STEP: usize = 64;

/// Action of a timer. When it fires, the code that handles it checks whether it is still needed. Only timers that may
/// be far in the future are cancelled.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Timer {
    /// The next heartbeat of a stream.
    Heartbeat(StreamId),
    /// The failover timeout of a disconnected framework has expired.
    Failover(FrameworkId),
    /// The next ping of an agent. Ignored if the agent has registered again since, which changes the generation.
    Ping(AgentId, u64),
    /// The re-registration timeout has expired for an agent that lost its link at this time.
    Reregister(AgentId, Moment),
    /// The tasks of an agent that lost its link at this time leave the rotation.
    DisconnectGrace(AgentId, Moment),
    /// The next probe of an overdue agent's host, with the number of the suspicion.
    HostProbe(AgentId, u64),
    /// Agents that aren't back after an election stop counting against quota limits.
    ReleaseQuota,
    /// The time of the agents that aren't back after an election may be over.
    RecoveryOver,
    /// An offer was not used for `offer_timeout`, or until its deadline.
    OfferExpires(OfferId),
    /// Answer the operator who waits for an operation, or send its status again.
    Operation(super::OperationKey),
    /// Mark further agents that did not come back, after this one.
    Missing(AgentId),
    Prune,
    /// Log how many lines about tasks were omitted.
    TaskLog,
    /// The next agent may be marked unreachable.
    Removal,
    /// Request the next histories of agents.
    Histories,
    /// Review the agents that are scheduled for maintenance or being drained.
    Maintenance,
    /// Continue with agents whose overlay networks changed.
    Networks,
    /// Send the next changes of VIPs.
    Vips,
    /// Send the next changes of services.
    Services,
    /// The removal of a network has waited long enough for its addresses.
    Recall(super::ids::CallId),
    /// Review the named volumes that launches are about to create.
    Volumes,
    /// Run a round for replicas that wait for an offer or for quota.
    Holds,
    /// A delayed change of backups has waited for some time.
    BackupDelays,
    /// Send the next changes of network isolation.
    Isolation,
    /// The next heartbeat of an operator's stream.
    OperatorHeartbeat(StreamId),
}

/// The time of a timer, and its sequence number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct TimerKey(Instant, u64);

/// Queue of timers in the order of their time. Timers with the same time keep the order in which they were set.
#[derive(Clone, Debug, Default)]
pub struct Timers {
    queue: BTreeMap<TimerKey, Timer>,
    set: u64,
    /// Failover timers may be years away, so they are cancelled when no longer needed.
    failovers: BTreeMap<FrameworkId, TimerKey>,
}

impl Timers {
    /// Queues a timer. The counter `self.set` makes its key unique, and orders timers with the same time.
    pub fn set(&mut self, due: Instant, timer: Timer) {
        self.set += 1;
        self.queue.insert(TimerKey(due, self.set), timer);
    }

    /// Sets or replaces the failover timer of a framework.
    pub fn set_failover(&mut self, due: Instant, framework: FrameworkId) {
        self.cancel_failover(&framework);
        self.set(due, Timer::Failover(framework.clone()));
        // The counter `self.set` still has the sequence number of the timer that was just queued.
        self.failovers.insert(framework, TimerKey(due, self.set));
    }

    pub fn cancel_failover(&mut self, framework: &FrameworkId) {
        if let Some(key) = self.failovers.remove(framework) {
            self.queue.remove(&key);
        }
    }

    pub fn next(&self) -> Option<Instant> {
        self.queue.keys().next().map(|key| key.0)
    }

    /// Removes and returns the first timer that is due.
    pub fn pop_due(&mut self, now: Instant) -> Option<Timer> {
        let first = self.queue.first_entry()?;
        (first.key().0 <= now).then(|| first.remove())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timers_fire_in_order() {
        let mut timers = Timers::default();
        let at = Instant::from_micros;
        timers.set(at(5), Timer::Prune);
        timers.set(at(3), Timer::RecoveryOver);
        timers.set(at(3), Timer::Heartbeat(StreamId(1)));
        assert_eq!(timers.next(), Some(at(3)));
        timers.set_failover(at(3), "f".into());
        timers.cancel_failover(&"f".into());
        assert_eq!(timers.pop_due(at(2)), None);
        assert_eq!(timers.pop_due(at(4)), Some(Timer::RecoveryOver));
        assert_eq!(timers.pop_due(at(4)), Some(Timer::Heartbeat(StreamId(1))));
        assert_eq!(timers.pop_due(at(4)), None);
        assert_eq!(timers.pop_due(at(5)), Some(Timer::Prune));
        assert_eq!(timers.next(), None);
    }
}
