//! Upstream connections that belong to one client connection. NTLM and Negotiate authenticate a connection instead of a
//! request (RFC 4559, 6), so no other client may use it afterwards, and its own client must get it again.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use http::HeaderMap;
use http::header::{AUTHORIZATION, PROXY_AUTHORIZATION};
use locking::lock;
use serving::server::ConnectionHandle;

use super::ClientInfo;
use super::http2::Http2Pool;
use super::pool::Shard;

/// Authentication schemes that apply to the rest of a connection.
const SCHEMES: [&str; 3] = ["ntlm", "negotiate", "kerberos"];

/// The idle upstream connections of one client.
#[derive(Debug)]
pub(super) struct PrivatePool {
    pub(super) http1: Arc<Shard>,
    pub(super) http2: Http2Pool,
    /// Keeps the id in the key from being used again.
    connection: ConnectionHandle,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Owner {
    connection: usize,
    /// A load balancer may send the requests of several clients over one connection.
    address: IpAddr,
}

impl Owner {
    fn new(connection: &ConnectionHandle, client: &ClientInfo) -> Owner {
        Owner { connection: connection.id(), address: client.address }
    }
}

/// The private pools of all clients that have used such a scheme.
#[derive(Debug, Default)]
pub(super) struct PrivatePools {
    pools: Mutex<HashMap<Owner, Arc<PrivatePool>>>,
    /// Lets requests skip the shared lock while there are no pools.
    has_pools: AtomicBool,
}

impl PrivatePools {
    /// The pool of a client, if this request or an earlier one on its connection has used such a scheme.
    pub(super) fn get(
        &self,
        headers: &HeaderMap,
        connection: &ConnectionHandle,
        client: &ClientInfo,
    ) -> Option<Arc<PrivatePool>> {
        if !authenticates_connection(headers) {
            return self.existing(connection, client);
        }

        let owner = Owner::new(connection, client);
        let mut pools = lock(&self.pools);
        self.has_pools.store(true, Ordering::Relaxed);
        let new_pool = || PrivatePool {
            http1: Arc::default(),
            http2: Http2Pool::default(),
            connection: connection.clone(),
        };
        Some(pools.entry(owner).or_insert_with(|| Arc::new(new_pool())).clone())
    }

    /// The pool that an earlier request of a client has created.
    pub(super) fn existing(
        &self,
        connection: &ConnectionHandle,
        client: &ClientInfo,
    ) -> Option<Arc<PrivatePool>> {
        if !self.has_pools.load(Ordering::Relaxed) {
            return None;
        }
        lock(&self.pools).get(&Owner::new(connection, client)).cloned()
    }

    /// Closes the connections of clients that have left, and those that are idle for long.
    pub(super) fn close_idle(&self) {
        let mut pools = lock(&self.pools);
        pools.retain(|_, pool| !pool.connection.has_ended());
        for pool in pools.values() {
            pool.http1.close_idle();
            pool.http2.close_idle();
        }
        self.has_pools.store(!pools.is_empty(), Ordering::Relaxed);
    }
}

/// Whether a request uses one of the `SCHEMES`, which authenticate the whole connection.
fn authenticates_connection(headers: &HeaderMap) -> bool {
    let mut values = headers.get_all(AUTHORIZATION).iter().chain(headers.get_all(PROXY_AUTHORIZATION));
    values.any(|value| {
        let start = |scheme: &str| value.as_bytes().trim_ascii_start().get(..scheme.len());
        SCHEMES
            .iter()
            .any(|scheme| start(scheme).is_some_and(|prefix| prefix.eq_ignore_ascii_case(scheme.as_bytes())))
    })
}
