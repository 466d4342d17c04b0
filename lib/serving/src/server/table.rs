//! Table of a server's connections: limits their number, and closes idle ones to make room for others.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use security::TlsPeer;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

use super::connection::ConnectionHandle;

/// If there are too many connections, one in this many is closed at a time, and at least one: finding idle ones means
/// checking all.
const CLOSED_SHARE: usize = 64;
/// Interval of further searches if no connection was idle.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);

/// The connections of a server.
#[derive(Debug)]
pub(super) struct ConnectionTable {
    free: Arc<Semaphore>,
    open: Mutex<BTreeMap<u64, ConnectionHandle>>,
    opened: AtomicU64,
    shared: Arc<Shared>,
}

/// State that all connections of a server share.
#[derive(Debug, Default)]
pub(super) struct Shared {
    /// Counts uses of connections: the least recently used one has the lowest number.
    pub(super) uses: AtomicU64,
    /// Whether the server is shutting down.
    pub(super) ending: watch::Sender<bool>,
}

/// An entry of the table. Dropping it makes room for another connection.
#[derive(Debug)]
pub(super) struct OpenConnection {
    pub(super) handle: ConnectionHandle,
    id: u64,
    table: Arc<ConnectionTable>,
    _permit: OwnedSemaphorePermit,
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.handle.set_ended();
        self.table.rows().remove(&self.id);
    }
}

impl ConnectionTable {
    pub(super) fn new(max_connections: usize) -> Arc<ConnectionTable> {
        Arc::new(ConnectionTable {
            free: Arc::new(Semaphore::new(max_connections.min(Semaphore::MAX_PERMITS))),
            open: Mutex::default(),
            opened: AtomicU64::default(),
            shared: Arc::default(),
        })
    }

    /// No code panics while the table is locked, so that a poisoned lock is still consistent.
    fn rows(&self) -> MutexGuard<'_, BTreeMap<u64, ConnectionHandle>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for room for one more connection, and closes idle ones if there is none.
    pub(super) async fn permit(&self) -> OwnedSemaphorePermit {
        loop {
            if let Ok(permit) = self.free.clone().try_acquire_owned() {
                return permit;
            }
            self.close_idle();
            let free = self.free.clone().acquire_owned();
            if let Ok(Ok(permit)) = tokio::time::timeout(SEARCH_INTERVAL, free).await {
                return permit;
            }
        }
    }

    pub(super) fn open(
        self: &Arc<Self>,
        permit: OwnedSemaphorePermit,
        peer: SocketAddr,
        tls_peer: TlsPeer,
    ) -> OpenConnection {
        let handle = ConnectionHandle::new(peer, tls_peer, self.shared.clone());
        let id = self.opened.fetch_add(1, Ordering::Relaxed);
        self.rows().insert(id, handle.clone());
        OpenConnection { handle, id, table: self.clone(), _permit: permit }
    }

    /// Closes some of the connections that have been idle for longest. Protected ones are closed only if no others are
    /// idle.
    pub(super) fn close_idle(&self) {
        let rows = self.rows();
        let now = Instant::now();
        let mut idle: Vec<_> = rows.values().filter_map(|row| Some((row.idle_order(now)?, row))).collect();
        if idle.iter().any(|((is_kept, _), _)| !is_kept) {
            idle.retain(|((is_kept, _), _)| !is_kept);
        }
        let count = (rows.len() / CLOSED_SHARE + 1).min(idle.len());
        if count == 0 {
            return;
        }
        // Moves the `count` least recently used connections to the front.
        idle.select_nth_unstable_by_key(count - 1, |(order, _)| *order);
        idle.iter().take(count).for_each(|(_, row)| row.force_close());
        tracing::warn!(open = rows.len(), "closed {count} idle connections to make room for others");
    }

    /// Notifies endless streams of the shutdown.
    pub(super) fn end(&self) {
        self.shared.ending.send_replace(true);
    }
}
