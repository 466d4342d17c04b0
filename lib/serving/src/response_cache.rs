//! Cache of responses that are expensive to build, such as `/state`.
//!
//! A response is kept until the data that it was built from changes. Equal requests wait for each other, so while the
//! data keeps changing, all that have waited share the next response. No client gets data from before its request.
//!
//! Kept responses count in the [`ResponseBudget`], once for all their clients, and are dropped when another response
//! needs the room.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Instant;

use background::JoinSet;
use bytes::Bytes;
use http::{HeaderMap, Response, StatusCode};
use tokio::sync::watch;

use crate::body::Body;
use crate::large_body::{BudgetPermit, ResponseBudget, SMALL_RESPONSE};
use crate::responses::{EncodePermit, ErrorResponse, compressed};

/// Number of different requests that are remembered. Beyond it, the one that was not made for longest is forgotten.
const MAX_KEYS: usize = 64;

/// A version of some data, which is current until it and its clones are dropped.
#[derive(Clone, Debug, Default)]
pub struct DataVersion(watch::Sender<()>);

impl DataVersion {
    /// Returns a channel that is closed when this version is no longer current.
    fn into_receiver(self) -> watch::Receiver<()> {
        self.0.subscribe()
    }
}

/// Responses by their requests. `K` has everything but the data that decides a response.
#[derive(Debug)]
pub struct ResponseCache<K> {
    budget: ResponseBudget,
    /// The most recently used is last.
    slots: Mutex<VecDeque<KeyedSlot<K>>>,
    hits: AtomicU64,
}

/// A key with whether the client accepts gzip, and their slot.
type KeyedSlot<K> = ((K, bool), Arc<SharedSlot>);

/// Its lock is held while a response is built, and is given out in the order of arrival.
type SharedSlot = tokio::sync::Mutex<Slot>;

#[derive(Debug, Default)]
struct Slot {
    entry: Option<Entry>,
    /// Size of the last body before compression.
    size: usize,
}

#[derive(Debug)]
struct Entry {
    headers: HeaderMap,
    body: Bytes,
    permit: BudgetPermit,
    version: watch::Receiver<()>,
    /// The response is up to date for requests from before this time.
    checked: Instant,
    /// The task that removes this entry. It is aborted with the set.
    _remover: JoinSet<()>,
}

impl<K: PartialEq> ResponseCache<K> {
    pub fn new(budget: ResponseBudget) -> ResponseCache<K> {
        ResponseCache { budget, slots: Mutex::default(), hits: AtomicU64::new(0) }
    }

    /// Number of requests that got a response which was built for another one.
    pub fn hits(&self) -> u64 {
        self.hits.load(Ordering::Relaxed)
    }

    /// Returns the response for a request. `read` gets the current data, and is called unless the cache is known to be
    /// up to date. `build` is called if the data has changed, with an empty buffer that has room for the last body.
    pub async fn respond<D, R, B>(
        &self,
        (key, accepts_gzip): (K, bool),
        read: impl FnOnce() -> R,
        build: impl FnOnce(D, Vec<u8>) -> B,
    ) -> Result<Response<Body>, ErrorResponse>
    where
        R: Future<Output = Result<(DataVersion, D), ErrorResponse>>,
        B: Future<Output = Result<Response<Body>, ErrorResponse>>,
    {
        let arrived = Instant::now();
        let shared = self.slot((key, accepts_gzip));
        let mut slot = shared.lock().await;
        // Another request may have refreshed the entry while this one waited for the lock.
        if let Some(entry) = slot.entry.as_ref().filter(|entry| entry.checked > arrived) {
            return Ok(self.hit(entry));
        }

        let checked = Instant::now();
        let mut reading = std::pin::pin!(read());
        let (version, data) = tokio::select! {
            biased;
            read = &mut reading => read?,
            // `read` may wait for a response that needs this entry's memory.
            () = self.budget.until_tight() => {
                slot.entry = None;
                reading.await?
            }
        };

        let version = version.into_receiver();
        // The same channel means the same version of the data, so the entry is still valid.
        if let Some(entry) = slot.entry.as_mut().filter(|entry| entry.version.same_channel(&version)) {
            entry.checked = checked;
            return Ok(self.hit(entry));
        }

        slot.entry = None;
        let mut response = build(data, Vec::with_capacity(slot.size + slot.size / 16)).await?;
        if let Body::Bytes(body) = response.body() {
            slot.size = body.len();
        }
        if accepts_gzip {
            response = compressed(response).await;
        }

        let (StatusCode::OK, Body::Bytes(body)) = (response.status(), response.body()) else {
            return Ok(response);
        };
        let headers = response.headers().clone();
        let body = body.clone();

        // The encode permit is held until the budget has room, which limits how many large responses wait in memory.
        let encode_permit = response.extensions_mut().remove::<EncodePermit>();
        let permit = match self.budget.try_reserve(body.len()) {
            Some(permit) => permit,
            // A small response is sent uncached instead of waiting for room.
            None if body.len() <= SMALL_RESPONSE => return Ok(response),
            None => self.budget.reserve(body.len()).await,
        };
        drop(encode_permit);

        let mut remover = JoinSet::new();
        remover.spawn(remove_when_due(Arc::downgrade(&shared), version.clone(), self.budget.clone()));
        let entry = Entry { headers, body, permit, version, checked, _remover: remover };
        Ok(slot.entry.insert(entry).response())
    }

    fn hit(&self, entry: &Entry) -> Response<Body> {
        self.hits.fetch_add(1, Ordering::Relaxed);
        entry.response()
    }

    /// Finds or creates the slot of a key and marks it as most recently used, evicting the oldest slot if necessary.
    fn slot(&self, key: (K, bool)) -> Arc<SharedSlot> {
        let mut slots = self.slots.lock().unwrap_or_else(PoisonError::into_inner);
        let existing = slots.iter().rposition(|(other, _)| *other == key).and_then(|at| slots.remove(at));
        let slot = existing.map(|(_, slot)| slot).unwrap_or_default();
        if slots.len() >= MAX_KEYS {
            slots.pop_front();
        }
        slots.push_back((key, slot.clone()));
        slot
    }
}

impl Entry {
    fn response(&self) -> Response<Body> {
        let mut response = Response::new(self.body.clone().into());
        response.headers_mut().clone_from(&self.headers);
        response.extensions_mut().insert(self.permit.clone());
        response
    }
}

/// Removes an entry when its data has changed or its memory is needed. Requests that wait already still get it.
async fn remove_when_due(slot: Weak<SharedSlot>, mut version: watch::Receiver<()>, budget: ResponseBudget) {
    tokio::select! {
        // `changed` also returns when the channel closes, which is how a version expires.
        _ = version.changed() => {}
        () = budget.until_tight() => {}
    }
    if let Some(slot) = slot.upgrade() {
        slot.lock().await.entry.take_if(|entry| entry.version.same_channel(&version));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use futures_util::future::join_all;
    use http::header::CONTENT_ENCODING;

    use super::*;
    use crate::large_body::Limits;
    use crate::responses::with_type;

    /// Data that is a number, and responses of `SIZE` bytes that repeat it.
    struct Server {
        cache: ResponseCache<usize>,
        data: Mutex<(DataVersion, u8)>,
        builds: AtomicUsize,
    }

    const SIZE: usize = 2 * SMALL_RESPONSE;

    impl Server {
        fn with_room_for(responses: usize) -> Server {
            let kilobytes = u32::try_from(responses * (SIZE >> 10)).unwrap();
            let cache = ResponseCache::new(ResponseBudget::new(Limits { kilobytes, ..Limits::default() }));
            Server { cache, data: Mutex::default(), builds: AtomicUsize::new(0) }
        }

        fn change(&self) {
            let mut data = self.data.lock().unwrap();
            *data = (DataVersion::default(), data.1 + 1);
        }

        async fn request(&self, key: (usize, bool)) -> Response<Body> {
            let read = || async { Ok(self.data.lock().unwrap().clone()) };
            let build = |number, mut out: Vec<u8>| async move {
                self.builds.fetch_add(1, Ordering::Relaxed);
                tokio::task::yield_now().await;
                out.resize(SIZE, number);
                Ok(with_type(StatusCode::OK, "text/plain", out.into()))
            };
            self.cache.respond(key, read, build).await.unwrap()
        }

        async fn number(&self, key: usize) -> u8 {
            let Body::Bytes(body) = self.request((key, false)).await.into_body() else { unreachable!() };
            body[0]
        }

        fn builds(&self) -> usize {
            self.builds.load(Ordering::Relaxed)
        }
    }

    #[tokio::test]
    async fn a_response_is_built_once_for_each_key_and_version() {
        let server = Server::with_room_for(4);
        assert_eq!((server.number(0).await, server.number(0).await, server.builds()), (0, 0, 1));
        assert_eq!((server.number(1).await, server.builds()), (0, 2));
        server.change();
        assert_eq!((server.number(0).await, server.number(0).await, server.builds()), (1, 1, 3));
        for _ in 0..2 {
            assert_eq!(server.request((0, true)).await.headers()[CONTENT_ENCODING], "gzip");
        }
        assert_eq!((server.number(0).await, server.builds()), (1, 4));
    }

    #[tokio::test]
    async fn waiting_requests_share_one_fresh_response() {
        let server = Server::with_room_for(4);
        let requests = (0..10).map(|_| async {
            server.change();
            server.number(0).await
        });
        assert_eq!(join_all(requests).await, [1, 10, 10, 10, 10, 10, 10, 10, 10, 10]);
        assert_eq!((server.builds(), server.cache.hits()), (2, 8));
    }

    #[tokio::test]
    async fn cached_responses_are_evicted_for_new_ones() {
        let server = Server::with_room_for(2);
        for key in 0..3 * MAX_KEYS {
            server.number(key).await;
        }
        assert_eq!(server.cache.slots.lock().unwrap().len(), MAX_KEYS);
        drop(server.cache.budget.reserve(usize::MAX).await);
    }

    #[tokio::test]
    async fn state_change_frees_cached_responses() {
        let server = Server::with_room_for(1);
        server.number(0).await;
        assert!(server.cache.budget.try_reserve(1).is_none());
        server.change();
        while server.cache.budget.try_reserve(SIZE).is_none() {
            tokio::task::yield_now().await;
        }
    }
}
