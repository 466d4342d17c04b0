//! The lease of a leader: how long it may act without confirmation by the ensemble.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

#[cfg(target_os = "linux")]
const CLOCK: ClockId = ClockId::Boottime;
/// Other systems run only clients, which hold no lease.
#[cfg(not(target_os = "linux"))]
const CLOCK: ClockId = ClockId::Monotonic;

/// Time since boot, by a clock that can't be set and that includes suspended time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct BootInstant(Duration);

impl BootInstant {
    /// Now, by `CLOCK_BOOTTIME`.
    pub fn now() -> BootInstant {
        let time = clock_gettime(CLOCK);
        let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
        BootInstant(Duration::new(seconds, u32::try_from(time.tv_nsec).unwrap_or(0)))
    }

    /// The time `time` after boot.
    pub fn after_boot(time: Duration) -> BootInstant {
        BootInstant(time)
    }

    /// Time since `earlier`; zero if that is later.
    pub fn since(self, earlier: BootInstant) -> Duration {
        self.0.saturating_sub(earlier.0)
    }

    fn nanos(self) -> u64 {
        u64::try_from(self.0.as_nanos()).unwrap_or(u64::MAX)
    }
}

impl std::ops::Add<Duration> for BootInstant {
    type Output = BootInstant;

    fn add(self, time: Duration) -> BootInstant {
        BootInstant(self.0.saturating_add(time))
    }
}

/// The right to act as the leader, until it expires. Clones share the same lease.
#[derive(Clone, Debug)]
pub struct Lease(Arc<AtomicU64>);

impl Lease {
    /// A lease that never expires, for a master without competitors.
    pub fn endless() -> Lease {
        Lease(Arc::new(AtomicU64::new(u64::MAX)))
    }

    /// A lease until this time.
    pub fn until(end: BootInstant) -> Lease {
        Lease(Arc::new(AtomicU64::new(end.nanos())))
    }

    /// Whether its holder may act now. Check this before sending anything: a process that was stopped for a while
    /// notices here that it no longer leads.
    pub fn holds(&self) -> bool {
        // `u64::MAX` marks an endless lease.
        match self.0.load(Ordering::Acquire) {
            u64::MAX => true,
            end => BootInstant::now().nanos() < end,
        }
    }

    /// Extends the lease. Returns `false` if it has already expired: expiry is final, because the holder may
    /// have stepped down.
    pub fn renew(&self, end: BootInstant) -> bool {
        let extended = |current_end: u64| {
            (current_end > BootInstant::now().nanos()).then(|| current_end.max(end.nanos()))
        };
        self.0.fetch_update(Ordering::AcqRel, Ordering::Acquire, extended).is_ok()
    }

    /// Revokes the lease permanently.
    pub fn end(&self) {
        self.0.store(0, Ordering::Release);
    }

    /// Remaining time at `now`.
    pub fn left(&self, now: BootInstant) -> Duration {
        Duration::from_nanos(self.0.load(Ordering::Acquire).saturating_sub(now.nanos()))
    }

    /// Whether both are clones of the same lease.
    pub fn is(&self, other: &Lease) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_expires_or_is_revoked() {
        let now = BootInstant::now();
        assert!(Lease::endless().holds());
        assert!(!Lease::until(now).holds());
        let lease = Lease::until(now + Duration::from_secs(60));
        let same = lease.clone();
        assert!(lease.holds() && lease.is(&same) && !lease.is(&Lease::endless()));
        assert!(same.renew(now + Duration::from_secs(90)) && same.renew(now + Duration::from_secs(30)));
        assert_eq!(lease.left(now), Duration::from_secs(90));
        lease.end();
        assert!(!same.renew(now + Duration::from_secs(900)) && !same.holds());
        let over = Lease::until(now);
        assert!(!over.renew(now + Duration::from_secs(900)) && !over.holds());
        assert_eq!(same.left(now), Duration::ZERO);
    }
}
