//! Streaming responses: messages in RecordIO, with heartbeats in between.

use std::time::Duration;

use http::Response;
use http::header::{CONTENT_TYPE, HeaderValue};
use serving::body::Body;
use serving::server::ConnectionHandle;
use tokio::sync::mpsc;
use tokio::time::{Instant, interval_at};
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt as _};
use wire::V1Message;
use wire::media::{self, BodyFormat, MESSAGE_CONTENT_TYPE};

/// Streams messages until they run out, the client disconnects or the server stops; then drops their source. Mesos: the
/// body is RecordIO even if the content type is that of one message.
pub(super) fn respond<M: V1Message + 'static>(
    mut messages: impl Stream<Item = M> + Unpin + Send + 'static,
    heartbeat: &M,
    interval: Duration,
    format: BodyFormat,
    connection: ConnectionHandle,
) -> Response<Body> {
    let (records, body) = mpsc::channel(1);
    let heartbeat = media::encode_record(format.media(), heartbeat);

    background::spawn(async move {
        let mut ticks = interval_at(Instant::now() + interval, interval);
        loop {
            let record = tokio::select! {
                message = messages.next() => match message {
                    Some(message) => media::encode_record(format.media(), &message),
                    None => return,
                },
                _ = ticks.tick() => heartbeat.clone(),
                () = records.closed() => return,
                () = connection.server_ends() => return,
            };
            if records.send(record).await.is_err() {
                return;
            }
        }
    });

    let mut response = Response::new(Body::records(ReceiverStream::new(body)));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(format.content_type()));
    if let Some(record_type) = format.message_content_type() {
        headers.insert(MESSAGE_CONTENT_TYPE, HeaderValue::from_static(record_type));
    }
    response
}
