//! Client of the v1 scheduler API: subscribes to the event stream with SUBSCRIBE, and sends single calls.

use std::time::Duration;

use coordination::HostPort;
use http::{HeaderName, StatusCode};
use wire::media::{self, BodyError, ContentType};
use wire::recordio::RecordError;
use wire::v1::scheduler::{Call, Event};

use crate::event_stream::{EventStream, MAX_ERROR_BODY};
use crate::http::{HttpClient, HttpError, HttpRequest, HttpResponse};

/// Route of the scheduler API.
pub const SCHEDULER: &str = "/api/v1/scheduler";
/// Header with the id of the stream that a call belongs to.
pub const STREAM_ID: HeaderName = HeaderName::from_static("mesos-stream-id");
/// Largest accepted event in bytes: an OFFERS event of some ten thousand agents.
const MAX_EVENT: usize = 64 << 20;

/// Error of a call or of the event stream.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// There was no HTTP response.
    #[error(transparent)]
    Http(#[from] HttpError),
    /// The master refused the call.
    #[error("{from} refused the call with {status}: {message}")]
    Refused {
        /// The server that responded.
        from: HostPort,
        /// HTTP status of the response.
        status: StatusCode,
        /// The master's error message.
        message: String,
    },
    /// The response to SUBSCRIBE lacks something that every master sends.
    #[error("{from} answered SUBSCRIBE without {what}; is it a master?")]
    NoMaster {
        /// The server that responded.
        from: HostPort,
        /// What is missing.
        what: &'static str,
    },
    /// The stream is not valid RecordIO.
    #[error("the event stream of {from} can no longer be read")]
    Records {
        /// The server that sent the stream.
        from: HostPort,
        /// The decoder's error.
        #[source]
        source: RecordError,
    },
    /// A record is not a valid event.
    #[error("{from} sent an event that can't be read")]
    Event {
        /// The server that sent it.
        from: HostPort,
        /// The decoder's error.
        #[source]
        source: BodyError,
    },
}

impl ClientError {
    /// The error for an unsuccessful response of the master.
    pub(crate) fn refused(response: HttpResponse) -> ClientError {
        ClientError::Refused { message: response.message(), status: response.status, from: response.from }
    }

    /// Whether the master rejected the credentials (401). Credentials that were valid before may be in the middle of a
    /// renewal.
    pub fn is_about_login(&self) -> bool {
        matches!(self, ClientError::Refused { status: StatusCode::UNAUTHORIZED, .. })
    }

    /// Whether the master may still receive the call: it was sent, but not answered.
    pub fn may_still_arrive(&self) -> bool {
        matches!(self, ClientError::Http(HttpError::Late { .. } | HttpError::Broken { .. }))
    }

    /// Whether a retry can't succeed.
    pub fn is_final(&self) -> bool {
        match self {
            ClientError::Refused { status, .. } => {
                status.is_client_error()
                    && *status != StatusCode::REQUEST_TIMEOUT
                    && *status != StatusCode::TOO_MANY_REQUESTS
            }
            ClientError::NoMaster { .. } => true,
            _ => false,
        }
    }
}

/// A client of the scheduler API; cheap to clone.
#[derive(Clone, Debug)]
pub struct Client {
    http: HttpClient,
    media: ContentType,
}

impl Client {
    /// A client that encodes calls and events as `media`.
    pub fn new(http: HttpClient, media: ContentType) -> Client {
        Client { http, media }
    }

    /// Subscribes over a dedicated connection, which closes when the [`Subscription`] is dropped.
    ///
    /// # Errors
    /// No connection, or the master refused the call.
    pub async fn subscribe(&self, master: &HostPort, call: &Call) -> Result<Subscription, ClientError> {
        let events =
            EventStream::open(&self.http, master, self.request_for(call), self.media, MAX_EVENT).await?;
        let stream_id = events.response.headers.get(STREAM_ID).and_then(|value| value.to_str().ok());
        match stream_id.map(str::to_owned) {
            Some(stream_id) => Ok(Subscription { stream_id, events }),
            None => {
                let from = events.response.from;
                Err(ClientError::NoMaster { from, what: "the header Mesos-Stream-Id" })
            }
        }
    }

    /// Sends one call of a subscribed framework.
    ///
    /// # Errors
    /// No connection, or the master refused the call.
    pub async fn call(&self, master: &HostPort, stream_id: &str, call: &Call) -> Result<(), ClientError> {
        let request =
            HttpRequest { limit: MAX_ERROR_BODY, timeout: Duration::from_secs(15), ..self.request_for(call) };
        let response = self.http.send_request(master, &request.header(STREAM_ID, stream_id)).await?;
        if response.status.is_success() { Ok(()) } else { Err(ClientError::refused(response)) }
    }

    fn request_for(&self, call: &Call) -> HttpRequest {
        HttpRequest::post(SCHEDULER, self.media.content_type(), media::encode_message(self.media, call))
    }
}

/// A stream of events. Dropping it closes the connection, and the master marks the framework as disconnected.
#[derive(Debug)]
pub struct Subscription {
    stream_id: String,
    events: EventStream,
}

impl Subscription {
    /// Address of the leading master, which answered.
    pub fn leader(&self) -> &HostPort {
        &self.events.response.from
    }

    /// Stream id that the framework's other calls must carry.
    pub fn stream_id(&self) -> &str {
        &self.stream_id
    }

    /// The next event; none when the master closed the stream.
    ///
    /// # Errors
    /// The connection broke, or a record is not a valid event.
    pub async fn next(&mut self) -> Result<Option<Event>, ClientError> {
        self.events.next().await
    }
}
