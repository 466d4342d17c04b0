//! When and from where each login or CI token has last reached this process. Like the log, the table is shared by all
//! components. It is in memory; the cluster service saves and serves it.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use http::HeaderMap;
use security::{RequestGuard, TlsPeer};

use crate::server::ConnectionHandle;

/// Maximum number of ids: twice the tokens that a cluster can have.
const MAX_IDS: usize = 4096;
/// Maximum length of an id in bytes. Other programs may sign tokens with longer ones.
const MAX_ID_LENGTH: usize = 64;

static BY_ID: Mutex<BTreeMap<String, LastUse>> = Mutex::new(BTreeMap::new());

/// The last request of a token.
#[derive(Clone, Copy, Debug)]
pub struct LastUse {
    /// Seconds since 1970.
    pub time: u64,
    /// The address of the client.
    pub address: IpAddr,
}

fn table() -> MutexGuard<'static, BTreeMap<String, LastUse>> {
    BY_ID.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Records the token in the headers of an authenticated request, if there is one.
pub fn record(guard: &RequestGuard, headers: &HeaderMap, client: IpAddr) {
    if let Some(id) = guard.authenticator().token_id(headers) {
        let time = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        insert(id, LastUse { time, address: client.to_canonical() });
    }
}

/// Like [`record`], but skips a request that another server has forwarded, since only that server knows the client's address.
pub fn record_direct(guard: &RequestGuard, headers: &HeaderMap, connection: &ConnectionHandle) {
    if !matches!(connection.tls_peer(), TlsPeer::Certified(certificate) if certificate.is_server()) {
        record(guard, headers, connection.peer().ip());
    }
}

/// Adds a use, unless a later one is known.
pub fn insert(id: String, new: LastUse) {
    let mut table = table();
    let should_store = match table.get(&id) {
        Some(stored) => stored.time <= new.time,
        None => table.len() < MAX_IDS && id.len() <= MAX_ID_LENGTH,
    };
    if should_store {
        table.insert(id, new);
    }
}

/// Forgets the tokens that no longer exist.
pub fn retain(exists: &dyn Fn(&str) -> bool) {
    table().retain(|id, _| exists(id));
}

/// The uses by the id of the token.
pub fn all() -> BTreeMap<String, LastUse> {
    table().clone()
}
