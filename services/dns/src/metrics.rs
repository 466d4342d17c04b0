//! Metrics of the DNS server.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use serving::metrics::{Descriptions, Snapshot, add_process};

use crate::logic::Directory;

/// Header bits of a DNS message that hold its response code (RFC 1035).
const RESPONSE_CODE: u8 = 0x0f;
const NO_ERROR: u8 = 0;
const NO_SUCH_NAME: u8 = 3;

pub(crate) const DESCRIPTIONS: &Descriptions = &[
    ("dns/uptime_secs", "Seconds since the start of this DNS server."),
    ("dns/names", "Names in the cluster's domain."),
    ("dns/queries_*", "Queries for the cluster's domain, by result."),
    ("dns/forwarded_queries_*", "Queries for other domains, by result."),
];

/// Counters of a name server since its start.
#[derive(Debug)]
pub(crate) struct Counters {
    started: Instant,
    /// Whether the server is subscribed to a master.
    pub is_connected: Arc<AtomicBool>,
    /// Queries for the cluster's domain.
    pub authoritative: QueryCounters,
    pub forwarded: QueryCounters,
}

/// Queries by the response code of their answers.
#[derive(Debug, Default)]
pub(crate) struct QueryCounters {
    success: AtomicU64,
    nxdomain: AtomicU64,
    failed: AtomicU64,
}

impl Counters {
    pub(crate) fn new() -> Counters {
        Counters {
            started: Instant::now(),
            is_connected: Arc::default(),
            authoritative: QueryCounters::default(),
            forwarded: QueryCounters::default(),
        }
    }

    pub(crate) fn snapshot(&self, directory: &Directory) -> Snapshot {
        let mut metrics = Snapshot::default();
        add_process(&mut metrics, None);
        if let Some(is_connected) = coordination::is_zookeeper_connected() {
            metrics.gauge_count("tepui/zookeeper/connected", usize::from(is_connected));
        }
        metrics.gauge("dns/uptime_secs", self.started.elapsed().as_secs_f64());
        metrics.gauge_count("tepui/master/connected", usize::from(self.is_connected.load(Ordering::Relaxed)));
        metrics.gauge_count("dns/names", directory.zone().iter().count());
        self.authoritative.add_to(&mut metrics, "dns/queries");
        self.forwarded.add_to(&mut metrics, "dns/forwarded_queries");
        metrics
    }
}

impl QueryCounters {
    /// Counts a query by its response; none if no server has responded.
    pub(crate) fn count(&self, reply: Option<&[u8]>) {
        let counter = match reply.and_then(|reply| reply.get(3)).map(|flags| flags & RESPONSE_CODE) {
            Some(NO_ERROR) => &self.success,
            Some(NO_SUCH_NAME) => &self.nxdomain,
            _ => &self.failed,
        };
        counter.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts queries whose answers have records.
    pub(crate) fn add_successes(&self, count: u64) {
        if count > 0 {
            self.success.fetch_add(count, Ordering::Relaxed);
        }
    }

    fn add_to(&self, metrics: &mut Snapshot, key: &str) {
        for (result, counter) in
            [("success", &self.success), ("nxdomain", &self.nxdomain), ("failed", &self.failed)]
        {
            metrics.counter(format!("{key}_{result}"), counter.load(Ordering::Relaxed));
        }
    }
}
