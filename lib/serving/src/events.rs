//! Server-sent events (`text/event-stream`): a hub sends each event to all subscribed clients.
//!
//! Records have the format of Marathon, which clients depend on: lines end in CRLF, and a heartbeat is an empty line.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::unfold;
use http::Response;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue};
use tokio::sync::broadcast::{self, Receiver, error::RecvError};
use tokio::time::{Instant, Interval, MissedTickBehavior};

use crate::body::Body;
use crate::server::ConnectionHandle;

/// Maximum number of events that wait for a client. Marathon: 1024, beyond which the client is disconnected.
const MAX_QUEUED: usize = 1024;

const HEARTBEAT: &[u8] = b"\r\n";

/// Sends events to subscribed clients. Clones are the same hub.
#[derive(Clone, Debug)]
pub struct EventHub {
    events: broadcast::Sender<Event>,
    heartbeat: Duration,
}

/// An event, encoded once for all receivers.
#[derive(Clone, Debug)]
struct Event {
    key: Arc<str>,
    record: Bytes,
}

impl EventHub {
    /// A hub that sends a heartbeat to clients that have received nothing for this long.
    pub fn new(heartbeat: Duration) -> EventHub {
        EventHub { events: broadcast::Sender::new(MAX_QUEUED), heartbeat }
    }

    /// Sends an event to the clients that have subscribed to its `key`. The clients see `name`, so several encodings of
    /// one event can have the same name. `name` must not have a line end; each line of `data` becomes a line of the record.
    pub fn send_as(&self, key: &str, name: &str, data: &str) {
        let mut record = format!("event: {name}\r\n");
        for line in data.lines() {
            record.extend(["data: ", line, "\r\n"]);
        }
        record.push_str("\r\n");
        // This fails only if there are no clients.
        let _ = self.events.send(Event { key: key.into(), record: record.into() });
    }

    /// A weak reference, for owners that must not keep the hub alive: the streams of its clients end with the hub.
    pub fn downgrade(&self) -> WeakEventHub {
        WeakEventHub { events: self.events.downgrade(), heartbeat: self.heartbeat }
    }

    /// Number of subscribed clients.
    pub fn clients(&self) -> usize {
        self.events.receiver_count()
    }

    /// The response to a client that subscribes to the events with the names or keys `wanted`.
    pub fn subscribe_to(
        &self,
        connection: &ConnectionHandle,
        wanted: impl Fn(&str) -> bool + Send + 'static,
    ) -> Response<axum::body::Body> {
        let mut heartbeat = tokio::time::interval_at(Instant::now() + self.heartbeat, self.heartbeat);
        heartbeat.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let client =
            Client { events: self.events.subscribe(), heartbeat, connection: connection.clone(), wanted };
        let records = unfold(client, |mut client| async move { Some((client.next().await?, client)) });
        let mut response = Response::new(axum::body::Body::new(Body::records(records)));
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
        response
    }
}

/// A weak reference to an [`EventHub`].
#[derive(Clone, Debug)]
pub struct WeakEventHub {
    events: broadcast::WeakSender<Event>,
    heartbeat: Duration,
}

impl WeakEventHub {
    /// The hub, if it still exists.
    pub fn upgrade(&self) -> Option<EventHub> {
        Some(EventHub { events: self.events.upgrade()?, heartbeat: self.heartbeat })
    }
}

struct Client<W> {
    events: Receiver<Event>,
    heartbeat: Interval,
    connection: ConnectionHandle,
    wanted: W,
}

impl<W: Fn(&str) -> bool> Client<W> {
    /// The next record; none when the server or the hub ends, or the client reads too slowly.
    async fn next(&mut self) -> Option<Bytes> {
        loop {
            let event = tokio::select! {
                () = self.connection.server_ends() => return None,
                event = self.events.recv() => event,
                _ = self.heartbeat.tick() => return Some(Bytes::from_static(HEARTBEAT)),
            };
            match event {
                Ok(event) if (self.wanted)(&event.key) => {
                    self.heartbeat.reset();
                    return Some(event.record);
                }
                Ok(_) => {}
                Err(RecvError::Closed) => return None,
                Err(RecvError::Lagged(missed)) => {
                    let peer = self.connection.peer();
                    tracing::warn!(%peer, missed, "disconnected a client of the event stream that read too slowly");
                    self.connection.force_close();
                    return None;
                }
            }
        }
    }
}
