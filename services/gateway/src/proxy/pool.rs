//! Idle upstream connections and counters, sharded by thread to avoid contention.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Waker};
use std::time::Duration;

use locking::lock;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::Upstream;
use super::connection::Connection;
use super::http2::Http2Pool;
use super::private::PrivatePools;

/// Threads beyond this number share connections.
const MAX_SHARDS: usize = 32;
/// Maximum idle connections per thread and address.
const MAX_IDLE: usize = 512;
/// Idle connections are closed after this time.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval at which idle connections are checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Servers close idle connections, some after two seconds. A request that can't be retried only gets a
/// connection that has been idle for less than this.
const SAFE_IDLE_TIME: Duration = Duration::from_secs(1);
/// Maximum concurrent WebSockets and other upgraded connections, which the server's connection limit doesn't
/// count.
const MAX_UPGRADES: usize = 10_000;

static THREADS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    /// Number of this thread among those that use a pool.
    static THREAD: usize = THREADS.fetch_add(1, Ordering::Relaxed);
}

/// Idle connections by address, most recently used last.
type IdleConnections = BTreeMap<SocketAddr, Vec<Box<Connection>>>;

/// The idle connections of a proxy.
#[derive(Debug)]
pub(super) struct Pool {
    shards: Vec<Arc<Shard>>,
    upgrades: Arc<Semaphore>,
    pub(super) http2: Http2Pool,
    pub(super) private: PrivatePools,
}

/// Connections and counters of one thread. The alignment keeps those of two threads out of the same cache line.
#[derive(Debug, Default)]
#[repr(align(128))]
pub(super) struct Shard {
    idle: Mutex<IdleConnections>,
    pub(super) requests: AtomicU64,
    pub(super) failures: AtomicU64,
}

/// Counters of a proxy since its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Statistics {
    pub requests: u64,
    /// Requests without a response of an upstream server.
    pub failures: u64,
    /// Idle connections to upstream servers.
    pub idle_connections: usize,
    /// Open WebSockets and other upgraded connections.
    pub upgrades: usize,
}

impl Default for Pool {
    fn default() -> Self {
        let shards = (0..MAX_SHARDS).map(|_| Arc::default()).collect();
        Pool {
            shards,
            upgrades: Arc::new(Semaphore::new(MAX_UPGRADES)),
            http2: Http2Pool::default(),
            private: PrivatePools::default(),
        }
    }
}

impl Pool {
    /// The connections of this thread.
    pub(super) fn own_shard(&self) -> &Arc<Shard> {
        &self.shards[THREAD.with(|thread| thread % MAX_SHARDS)]
    }

    /// Counts an upgraded connection until the permit is dropped; none if there are too many.
    pub(super) fn upgrade_permit(&self) -> Option<OwnedSemaphorePermit> {
        self.upgrades.clone().try_acquire_owned().ok()
    }

    pub(super) fn statistics(&self) -> Statistics {
        let upgrades = MAX_UPGRADES - self.upgrades.available_permits();
        self.shards.iter().fold(Statistics { upgrades, ..Statistics::default() }, |sum, shard| Statistics {
            requests: sum.requests + shard.requests.load(Ordering::Relaxed),
            failures: sum.failures + shard.failures.load(Ordering::Relaxed),
            idle_connections: sum.idle_connections + lock(&shard.idle).values().map(Vec::len).sum::<usize>(),
            ..sum
        })
    }

    /// Closes the idle connections to a server that can't be reached, on which requests would hang.
    pub(super) fn close_idle_to(&self, address: SocketAddr) {
        self.shards.iter().for_each(|shard| drop(lock(&shard.idle).remove(&address)));
        self.http2.retire_at(address);
    }

    /// Closes connections that are idle for long or that their servers have closed, until the pool is dropped.
    pub(super) async fn close_idle(pool: Weak<Pool>) {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let Some(pool) = pool.upgrade() else { return };
            pool.shards.iter().for_each(|shard| shard.close_idle());
            pool.http2.close_idle();
            pool.private.close_idle();
        }
    }
}

impl Shard {
    /// Takes the most recently used connection to a server. Unless `takes_any`, only if it has been idle so briefly that the
    /// server is unlikely to have closed it.
    pub(super) fn take(&self, upstream: &Upstream, takes_any: bool) -> Option<Box<Connection>> {
        let mut idle = lock(&self.idle);
        let connections = idle.get_mut(&upstream.address)?;
        let last = connections.iter().rposition(|connection| connection.leads_to(upstream))?;
        let is_safe = takes_any || connections[last].idle_time() < SAFE_IDLE_TIME;
        is_safe.then(|| connections.remove(last))
    }

    pub(super) fn put(&self, connection: Box<Connection>) {
        let mut idle = lock(&self.idle);
        let connections = idle.entry(connection.address()).or_default();
        // The oldest one goes: it may be for an origin that never returns.
        if connections.len() >= MAX_IDLE {
            connections.remove(0);
        }
        connections.push(connection);
    }

    /// The servers with an idle connection.
    pub(super) fn addresses(&self) -> Vec<SocketAddr> {
        lock(&self.idle).iter().filter(|(_, idle)| !idle.is_empty()).map(|(address, _)| *address).collect()
    }

    pub(super) fn close_idle(&self) {
        let mut idle = lock(&self.idle);
        for connections in idle.values_mut() {
            connections.retain_mut(|connection| {
                connection.idle_time() < IDLE_TIMEOUT
                    && !connection.is_closed(&Context::from_waker(Waker::noop()))
            });
        }
        idle.retain(|_, connections| !connections.is_empty());
    }
}
