//! The limits within which a request that has reached no instance waits for one.
//!
//! Requests wait only during the first part of their app's outage, so a broken app delays its clients once. With 20
//! seconds, an app that crashes at 12:00:00 keeps a request of 12:00:15 waiting for up to 5 seconds. From 12:00:20 its
//! requests fail at once, until it has answered one, or has run for a while without a request that failed to reach it. Each
//! port of an app has its own outage, so a working one doesn't renew the wait for a dead one.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use locking::lock;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::sleep;

use super::labels::PortChoice;
use crate::proxy::{ReverseProxy, Upstream};

/// Maximum waiting requests of an app, and of a gateway.
const MAX_PER_APP: usize = 1000;
const MAX_REQUESTS: usize = 4096;
/// Maximum waiting requests whose body is longer than [`SMALL_BODY`] bytes, or of unknown length. Bodies stay unread, but
/// HTTP/2 buffers up to 2 MiB of each.
pub(super) const MAX_UPLOADS: usize = 100;
pub(super) const SMALL_BODY: u64 = 64 << 10;
/// An app that has had an instance for this long, and missed no request, has recovered even if no client has used it.
const QUIET_RECOVERY: Duration = Duration::from_secs(20);
/// Pause between two attempts to connect to an instance.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);

/// The outages of an app's ports, and the places for its waiting requests.
#[derive(Debug)]
pub(super) struct AppOutages {
    ports: Mutex<Vec<(PortChoice, Arc<Outage>)>>,
    /// When the last drain of an instance ended or will end at the latest, or when a stand-in left. No outage counts before that.
    drained_at: Mutex<Option<Instant>>,
    has_stand_in: AtomicBool,
    places: Semaphore,
}

impl Default for AppOutages {
    fn default() -> AppOutages {
        AppOutages {
            ports: Mutex::default(),
            drained_at: Mutex::default(),
            has_stand_in: AtomicBool::default(),
            places: Semaphore::new(MAX_PER_APP),
        }
    }
}

impl AppOutages {
    pub(super) fn of_port(&self, port: &PortChoice) -> Arc<Outage> {
        let mut ports = lock(&self.ports);
        if let Some((_, outage)) = ports.iter().find(|(known, _)| known == port) {
            return outage.clone();
        }

        let outage = Arc::<Outage>::default();
        ports.push((port.clone(), outage.clone()));
        outage
    }

    /// Takes the number of the app's instances in a new routing table, and forgets the ports without a route.
    pub(super) fn observe_instances(&self, count: usize, now: Instant) {
        let mut ports = lock(&self.ports);
        ports.retain(|(_, outage)| Arc::strong_count(outage) > 1);
        ports.iter().for_each(|(_, outage)| outage.observe_instances(count, now));
    }

    /// The instance that a stand-in for reads gives way to may not have opened its port yet.
    pub(super) fn observe_stand_in(&self, is_present: bool, now: Instant) {
        if self.has_stand_in.swap(is_present, Ordering::Relaxed) && !is_present {
            self.set_drained_at(now);
        }
    }

    /// Records that its user has started the app after a stop.
    pub(super) fn end(&self) {
        lock(&self.ports).iter().for_each(|(_, outage)| outage.end());
    }

    pub(super) fn set_drained_at(&self, time: Instant) {
        *lock(&self.drained_at) = Some(time);
    }

    /// From when an outage that `began` counts.
    pub(super) fn counted_from(&self, began: Instant) -> Instant {
        lock(&self.drained_at).map_or(began, |drained_at| drained_at.max(began))
    }
}

/// Whether a port of an app can be reached.
#[derive(Debug, Default)]
pub(super) struct Outage {
    start: Mutex<Option<Start>>,
    /// Whether there is a `start`. It spares the responses of a working app the lock.
    has_begun: AtomicBool,
}

#[derive(Clone, Copy, Debug)]
struct Start {
    time: Instant,
    /// Whether a request has met the outage.
    is_noticed: bool,
    /// Since when the app has had an instance, and missed no request.
    quiet_since: Option<Instant>,
}

impl Outage {
    fn observe_instances(&self, count: usize, now: Instant) {
        let mut start = lock(&self.start);
        if count == 0 {
            start.take_if(|start| start.quiet_since.is_some_and(|since| now >= since + QUIET_RECOVERY));
            start.get_or_insert(Start { time: now, is_noticed: false, quiet_since: None }).quiet_since = None;
        } else {
            // An app without visitors sends no response that would end it before its next update.
            start.take_if(|start| !start.is_noticed);
            if let Some(start) = &mut *start {
                start.quiet_since.get_or_insert(now);
            }
        }
        self.has_begun.store(start.is_some(), Ordering::Relaxed);
    }

    /// Records that a request has reached no instance. Returns the start of the outage.
    pub(super) fn begin(&self, now: Instant) -> Instant {
        let mut start = lock(&self.start);
        let time = start.map_or(now, |start| start.time);
        let has_instances = start.is_none_or(|start| start.quiet_since.is_some());
        *start = Some(Start { time, is_noticed: true, quiet_since: has_instances.then_some(now) });
        self.has_begun.store(true, Ordering::Relaxed);
        time
    }

    /// Records a response from the port.
    pub(super) fn end(&self) {
        if self.has_begun.load(Ordering::Relaxed) {
            let mut start = lock(&self.start);
            *start = None;
            self.has_begun.store(false, Ordering::Relaxed);
        }
    }
}

/// The places for the waiting requests of all apps.
#[derive(Debug)]
pub(super) struct WaitingRoom {
    /// `--ingress_wait`.
    wait: Duration,
    places: Semaphore,
    uploads: Semaphore,
}

/// The place of a waiting request. Dropping it frees it.
pub(super) struct Place<'a> {
    _of_app: SemaphorePermit<'a>,
    _of_gateway: SemaphorePermit<'a>,
    _upload: Option<SemaphorePermit<'a>>,
}

impl WaitingRoom {
    pub(super) fn new(wait: Duration) -> WaitingRoom {
        WaitingRoom { wait, places: Semaphore::new(MAX_REQUESTS), uploads: Semaphore::new(MAX_UPLOADS) }
    }

    /// How much longer requests may wait in an outage; none once that time is over.
    pub(super) fn patience(&self, began: Instant, now: Instant) -> Option<Duration> {
        self.wait.checked_sub(now.saturating_duration_since(began)).filter(|rest| !rest.is_zero())
    }

    /// Takes a place for a request, unless a limit is reached.
    pub(super) fn enter<'a>(&'a self, app: &'a AppOutages, body_length: Option<u64>) -> Option<Place<'a>> {
        let is_upload = body_length.is_none_or(|length| length > SMALL_BODY);
        Some(Place {
            _upload: if is_upload { Some(self.uploads.try_acquire().ok()?) } else { None },
            _of_app: app.places.try_acquire().ok()?,
            _of_gateway: self.places.try_acquire().ok()?,
        })
    }
}

/// Finds out when an instance accepts connections. Without a health check, it is in rotation before its port is open.
///
/// The request that holds the lock tries the port, and the others queue behind it.
#[derive(Debug, Default)]
pub(super) struct PortProbe(tokio::sync::Mutex<Option<Attempt>>);

#[derive(Clone, Copy, Debug)]
struct Attempt {
    ended: Instant,
    has_connected: bool,
}

impl PortProbe {
    /// Returns once a connection has been opened after `since`.
    pub(super) async fn wait_until_open(&self, proxy: &ReverseProxy, upstream: Upstream, since: Instant) {
        let mut last = self.0.lock().await;
        while !last.is_some_and(|attempt| attempt.has_connected && attempt.ended >= since) {
            if let Some(attempt) = *last {
                sleep(PROBE_INTERVAL.saturating_sub(attempt.ended.elapsed())).await;
            }

            // Boxed: otherwise each waiting request would have room for a TLS handshake.
            let has_connected = Box::pin(proxy.can_connect(&upstream)).await;
            *last = Some(Attempt { ended: Instant::now(), has_connected });
            if !has_connected && let Some(load) = &upstream.load {
                load.connection_failed();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Clone, Copy, Debug)]
    enum Event {
        Instances(usize),
        Request,
        Response,
    }

    /// Events, each with its second.
    type Events<'a> = &'a [(u64, Event)];

    #[test]
    fn requests_wait_during_the_first_part_of_an_outage() {
        use Event::{Instances, Request, Response};

        // The events before a request at second 100, and the seconds for which that may wait.
        let cases: [(Events<'_>, Option<u64>); 12] = [
            (&[], Some(20)),
            (&[(95, Instances(0))], Some(15)),
            (&[(85, Instances(0)), (95, Instances(0))], Some(5)),
            (&[(80, Instances(0))], None),
            (&[(90, Request), (95, Instances(0))], Some(10)),
            (&[(0, Instances(0)), (1, Request), (99, Instances(1))], None),
            (&[(0, Instances(0)), (1, Request), (80, Instances(1)), (95, Instances(0))], None),
            (&[(0, Instances(0)), (1, Request), (50, Instances(1)), (95, Instances(0))], Some(15)),
            (&[(0, Instances(1)), (1, Request), (95, Instances(0))], Some(15)),
            (&[(0, Instances(1)), (1, Request), (90, Request), (95, Instances(0))], None),
            (&[(0, Instances(0)), (1, Request), (5, Instances(1)), (6, Response)], Some(20)),
            (&[(0, Instances(0)), (5, Instances(1)), (95, Instances(0))], Some(15)),
        ];
        let origin = Instant::now();
        let at = |second| origin + Duration::from_secs(second);
        for (events, expected) in cases {
            let outage = Outage::default();
            for &(second, event) in events {
                match event {
                    Instances(count) => outage.observe_instances(count, at(second)),
                    Request => _ = outage.begin(at(second)),
                    Response => outage.end(),
                }
            }

            let patience = WaitingRoom::new(Duration::from_secs(20)).patience(outage.begin(at(100)), at(100));

            assert_eq!(patience, expected.map(Duration::from_secs), "{events:?}");
        }
    }

    #[test]
    fn places_are_limited_by_app_by_gateway_and_for_uploads() {
        let room = WaitingRoom::new(Duration::from_secs(20));
        let apps: [AppOutages; 5] = Default::default();
        let fill = |app, length| Vec::from_iter(std::iter::from_fn(|| room.enter(app, length)));

        let uploads = fill(&apps[0], None);
        assert_eq!(uploads.len(), 100);
        assert!(room.enter(&apps[1], Some(SMALL_BODY + 1)).is_none());

        let small = apps.each_ref().map(|app| fill(app, Some(SMALL_BODY)));
        assert_eq!(small.each_ref().map(Vec::len), [900, 1000, 1000, 1000, 96]);

        drop(uploads);
        assert_eq!(fill(&apps[4], None).len(), 100);
    }
}
