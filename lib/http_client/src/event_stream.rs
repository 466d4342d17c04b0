//! Event streams of the leading master, which the scheduler API and the operator API have in common.

use coordination::HostPort;
use http::StatusCode;
use http::header::{ACCEPT, CONTENT_TYPE};
use wire::V1Message;
use wire::media::{self, ContentType};
use wire::recordio::Decoder;

use crate::client::ClientError;
use crate::http::{HttpClient, HttpRequest, MAX_REDIRECTS, redirect_error, redirect_location};
use crate::streaming::StreamingResponse;

/// Largest accepted body of an error response in bytes.
pub(crate) const MAX_ERROR_BODY: usize = 64 << 10;

/// A streamed response whose records are events. Dropping it closes the connection.
#[derive(Debug)]
pub(crate) struct EventStream {
    pub response: StreamingResponse,
    media: ContentType,
    records: Decoder,
}

impl EventStream {
    /// Sends a SUBSCRIBE call over a dedicated connection. Other masters redirect to the leader.
    pub(crate) async fn open(
        http: &HttpClient,
        to: &HostPort,
        subscribe: HttpRequest,
        media: ContentType,
        max_record: usize,
    ) -> Result<EventStream, ClientError> {
        let (mut to, mut request) = (to.clone(), subscribe.header(ACCEPT, media.content_type()));
        for _ in 0..MAX_REDIRECTS {
            let response = http.open(&to, &request).await?;
            let Some(location) = redirect_location(response.status, &response.headers) else {
                return EventStream::new(response, media, max_record).await;
            };
            let target = http.target(&location);
            (to, request.path) = target.ok_or_else(|| redirect_error(&to, &request.path, &location))?;
        }
        Err(redirect_error(&to, &request.path, "the same again").into())
    }

    /// Accepts the response to SUBSCRIBE if it has status 200 and the requested content type.
    async fn new(
        response: StreamingResponse,
        media: ContentType,
        max_record: usize,
    ) -> Result<EventStream, ClientError> {
        if response.status != StatusCode::OK {
            return Err(ClientError::refused(response.into_whole(MAX_ERROR_BODY).await?));
        }
        if response.headers.get(CONTENT_TYPE).is_none_or(|value| value != media.content_type()) {
            return Err(ClientError::NoMaster { from: response.from, what: "the requested content type" });
        }
        Ok(EventStream { response, media, records: Decoder::new(max_record) })
    }

    /// The next event; none when the master closed the stream. Cancelling this future loses no event.
    pub(crate) async fn next<E: V1Message>(&mut self) -> Result<Option<E>, ClientError> {
        loop {
            let from = || self.response.from.clone();
            let record =
                self.records.next().map_err(|source| ClientError::Records { from: from(), source })?;
            if let Some(record) = record {
                let event = media::decode_body(self.media, &record);
                return event.map(Some).map_err(|source| ClientError::Event { from: from(), source });
            }
            let Some(piece) = self.response.next().await? else { return Ok(None) };
            self.records.push(&piece);
        }
    }
}
