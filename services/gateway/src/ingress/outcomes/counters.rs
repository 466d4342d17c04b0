//! The counters that requests update. Only failures take a lock.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use locking::lock;
use model::Timestamp;

use super::Cause;
use super::app_errors::Errors;

/// Inclusive upper bounds of the latency buckets. A last bucket has all slower requests.
pub(crate) const LATENCY_BOUNDS: [Duration; 12] = [
    Duration::from_millis(5),
    Duration::from_millis(10),
    Duration::from_millis(25),
    Duration::from_millis(50),
    Duration::from_millis(100),
    Duration::from_millis(250),
    Duration::from_millis(500),
    Duration::from_secs(1),
    Duration::from_millis(2500),
    Duration::from_secs(5),
    Duration::from_secs(10),
    Duration::from_secs(30),
];
const BUCKETS: usize = LATENCY_BOUNDS.len() + 1;
const CLASSES: usize = 5;

/// Cumulative counts of an app's requests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    /// Requests by status class, from 1xx at index 0 to 5xx at index 4. A client that leaves before the response counts
    /// as 4xx, like nginx's 499. A response of the app counts when it ends, and as 5xx if the app has broken it off.
    pub by_class: [u64; CLASSES],
    /// Requests by the time until the response head, one count for each of [`LATENCY_BOUNDS`] and one for slower
    /// requests. Each request is in exactly one bucket.
    pub latency_buckets: [u64; BUCKETS],
    pub latency_sum: Duration,
    /// The requests that have begun to wait for an instance.
    pub waited: u64,
    /// The requests that the ingress has failed, without causes that never occurred. They also count in `by_class`.
    pub failures: BTreeMap<Cause, u64>,
}

impl Counts {
    pub(crate) fn requests(&self) -> u64 {
        self.by_class.iter().sum()
    }
}

/// The most recent failure of an app.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LastFailure {
    pub time: Timestamp,
    pub cause: Cause,
    /// Details, such as the address of the instance. They contain nothing that a client has sent.
    pub text: String,
}

/// A client's IPv4 address, or the first 64 bits of its IPv6 address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::ingress) struct ClientKey(u64);

impl From<IpAddr> for ClientKey {
    fn from(address: IpAddr) -> ClientKey {
        ClientKey(match address.to_canonical() {
            IpAddr::V4(address) => u64::from(address.to_bits()),
            IpAddr::V6(address) => (address.to_bits() >> 64) as u64,
        })
    }
}

/// The counters that all routes of an app share.
#[derive(Debug, Default)]
pub(in crate::ingress) struct AppCounters {
    pub(super) path: Option<String>,
    by_class: [AtomicU64; CLASSES],
    latency_buckets: [AtomicU64; BUCKETS],
    latency_micros: AtomicU64,
    waited: AtomicU64,
    waiting: AtomicU64,
    /// Responses of the app itself that didn't break, since the last [`AppCounters::take_successes`].
    successes: AtomicU64,
    /// The client of the last success.
    served_client: AtomicU64,
    /// The client of the last success with a status below 500.
    satisfied_client: AtomicU64,
    /// The other successes, since the last [`AppCounters::take_app_errors`].
    app_errors: Mutex<Errors>,
    /// Whether the app has begun a response since the last [`AppCounters::take_has_answered`].
    has_answered: AtomicBool,
    failures: Mutex<AppFailures>,
    /// The cause of the problem that the monitor has last found.
    failing: Mutex<Option<String>>,
    /// Whether more than one client has had failures since the app last worked.
    pub(super) has_several_victims: AtomicBool,
}

#[derive(Debug, Default)]
struct AppFailures {
    by_cause: BTreeMap<Cause, u64>,
    last: Option<LastFailure>,
}

impl AppCounters {
    pub(super) fn new(path: Option<String>) -> AppCounters {
        AppCounters { path, ..AppCounters::default() }
    }

    /// Counts a request. Status codes above 599 count as 5xx.
    pub(super) fn add_request(&self, status: u16) {
        let class = usize::from(status / 100).clamp(1, CLASSES) - 1;
        self.by_class[class].fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn add_latency(&self, latency: Duration) {
        let bucket = LATENCY_BOUNDS.iter().take_while(|bound| latency > **bound).count();
        self.latency_buckets[bucket].fetch_add(1, Ordering::Relaxed);
        self.latency_micros.fetch_add(u64::try_from(latency.as_micros()).unwrap_or(0), Ordering::Relaxed);
    }

    pub(super) fn add_waited(&self) {
        self.waited.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn begin_wait(&self) {
        self.waiting.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn end_wait(&self) {
        self.waiting.fetch_sub(1, Ordering::Relaxed);
    }

    pub(super) fn waiting(&self) -> u64 {
        self.waiting.load(Ordering::Relaxed)
    }

    pub(super) fn set_has_answered(&self) {
        if !self.has_answered.load(Ordering::Relaxed) {
            self.has_answered.store(true, Ordering::Relaxed);
        }
    }

    pub(super) fn take_has_answered(&self) -> bool {
        self.has_answered.swap(false, Ordering::Relaxed)
    }

    pub(super) fn add_success(&self, client: ClientKey, status: u16) {
        if status >= 500 {
            lock(&self.app_errors).add(Errors { count: 1, client: Some(client) });
        } else {
            self.satisfied_client.store(client.0, Ordering::Relaxed);
        }

        self.served_client.store(client.0, Ordering::Relaxed);
        self.successes.fetch_add(1, Ordering::Release);
    }

    pub(super) fn served_client(&self) -> ClientKey {
        ClientKey(self.served_client.load(Ordering::Relaxed))
    }

    pub(super) fn satisfied_client(&self) -> ClientKey {
        ClientKey(self.satisfied_client.load(Ordering::Relaxed))
    }

    pub(super) fn take_app_errors(&self) -> Errors {
        std::mem::take(&mut *lock(&self.app_errors))
    }

    pub(super) fn take_successes(&self) -> u64 {
        self.successes.swap(0, Ordering::Acquire)
    }

    pub(super) fn add_failure(&self, failure: LastFailure) {
        let mut failures = lock(&self.failures);
        *failures.by_cause.entry(failure.cause).or_default() += 1;
        failures.last = Some(failure);
    }

    pub(super) fn counts(&self) -> Counts {
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        // A request is counted before its failure, so this order never yields more failures than requests.
        let failures = lock(&self.failures).by_cause.clone();
        Counts {
            by_class: self.by_class.each_ref().map(load),
            latency_buckets: self.latency_buckets.each_ref().map(load),
            latency_sum: Duration::from_micros(load(&self.latency_micros)),
            waited: load(&self.waited),
            failures,
        }
    }

    pub(super) fn set_failing(&self, cause: Option<String>) {
        *lock(&self.failing) = cause;
    }

    pub(super) fn failing(&self) -> Option<String> {
        lock(&self.failing).clone()
    }

    pub(super) fn failure_count(&self) -> u64 {
        lock(&self.failures).by_cause.values().sum()
    }

    pub(super) fn last_failure(&self) -> Option<LastFailure> {
        lock(&self.failures).last.clone()
    }
}

/// Some failed requests of one instance.
#[derive(Clone, Debug)]
pub(super) struct Failures {
    pub(super) count: u64,
    pub(super) last_cause: Cause,
    /// None if the requests came from several clients.
    pub(super) client: Option<ClientKey>,
}

/// The failures of an instance since the last check. Those of an instance that has left the rotation are never read, so
/// the streams that a deploy cuts raise no problem.
#[derive(Debug, Default)]
pub(in crate::ingress) struct InstanceFailures {
    failures: Mutex<Option<Failures>>,
    /// Whether a client has waited for a response, and given up.
    was_abandoned: AtomicBool,
    /// Whether the instance has left the rotation. Open requests still refer to it.
    is_removed: AtomicBool,
}

impl InstanceFailures {
    pub(super) fn add(&self, last_cause: Cause, client: ClientKey) {
        let mut failures = lock(&self.failures);
        let count = failures.as_ref().map_or(0, |failures| failures.count) + 1;
        let is_only_client = failures.as_ref().is_none_or(|failures| failures.client == Some(client));
        *failures = Some(Failures { count, last_cause, client: is_only_client.then_some(client) });
    }

    pub(super) fn take(&self) -> Option<Failures> {
        lock(&self.failures).take()
    }

    pub(in crate::ingress) fn set_removed(&self) {
        self.is_removed.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_removed(&self) -> bool {
        self.is_removed.load(Ordering::Relaxed)
    }

    pub(super) fn set_abandoned(&self) {
        self.was_abandoned.store(true, Ordering::Relaxed);
    }

    pub(super) fn take_abandoned(&self) -> bool {
        self.was_abandoned.swap(false, Ordering::Relaxed)
    }
}
