//! Sends a response on an HTTP/2 stream.

use std::error::Error;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::SystemTime;

use bytes::Bytes;
use h2::server::SendResponse;
use h2::{Reason, SendStream};
use http::header::{CONNECTION, CONTENT_LENGTH, DATE, HeaderName, TE, TRANSFER_ENCODING, UPGRADE};
use http::{HeaderMap, HeaderValue, Response};
use http_body::{Body, Frame};

type BoxError = Box<dyn Error + Send + Sync>;

/// The headers that HTTP/2 forbids (RFC 9113, 8.2.2).
static CONNECTION_HEADERS: [HeaderName; 6] = [
    CONNECTION,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-connection"),
    TE,
    TRANSFER_ENCODING,
    UPGRADE,
];

/// Waits for a response, and sends it. The handler is dropped if the client resets the stream first.
pub(super) async fn send<B>(handler: impl Future<Output = Response<B>>, mut responder: SendResponse<Bytes>)
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: Into<BoxError>,
{
    let response = {
        let mut handler = pin!(handler);
        let answered = poll_fn(|cx| match handler.as_mut().poll(cx) {
            Poll::Ready(response) => Poll::Ready(Some(response)),
            Poll::Pending => responder.poll_reset(cx).map(|_| None),
        });
        let Some(response) = answered.await else { return };
        response
    };

    let (mut head, mut body) = response.into_parts();
    let is_empty = body.is_end_stream();
    complete(&mut head.headers, if is_empty { None } else { body.size_hint().exact() });
    let Ok(mut stream) = responder.send_response(Response::from_parts(head, ()), is_empty) else {
        return responder.send_reset(Reason::INTERNAL_ERROR);
    };

    if !is_empty && let Err(error) = send_body(&mut body, &mut stream).await {
        tracing::debug!(%error, "a response broke off");
        stream.send_reset(reason_of(&*error));
    }
}

fn complete(headers: &mut HeaderMap, length: Option<u64>) {
    for name in &CONNECTION_HEADERS {
        headers.remove(name);
    }
    if let Some(length) = length {
        headers.entry(CONTENT_LENGTH).or_insert_with(|| length.into());
    }
    if !headers.contains_key(DATE)
        && let Ok(date) = HeaderValue::try_from(httpdate::fmt_http_date(SystemTime::now()))
    {
        headers.insert(DATE, date);
    }
}

async fn send_body<B>(body: &mut B, stream: &mut SendStream<Bytes>) -> Result<(), BoxError>
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: Into<BoxError>,
{
    while let Some(frame) = poll_fn(|cx| poll_frame(body, stream, cx)).await.transpose()? {
        let data = match frame.into_data().map_err(Frame::into_trailers) {
            Ok(data) => data,
            Err(Ok(trailers)) => return Ok(stream.send_trailers(trailers)?),
            Err(Err(_)) => continue,
        };

        let is_last = body.is_end_stream();
        // Waiting only keeps further chunks out of h2's buffer, and most responses have none.
        if !is_last && !data.is_empty() {
            poll_fn(|cx| poll_room(stream, cx)).await?;
        }
        if is_last || !data.is_empty() {
            stream.send_data(data, is_last)?;
        }
        if is_last {
            return Ok(());
        }
    }
    Ok(stream.send_data(Bytes::new(), true)?)
}

/// The next frame of a body, or an error once the client has reset the stream.
fn poll_frame<B>(
    body: &mut B,
    stream: &mut SendStream<Bytes>,
    cx: &mut Context<'_>,
) -> Poll<Option<Result<Frame<Bytes>, BoxError>>>
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: Into<BoxError>,
{
    match Pin::new(body).poll_frame(cx) {
        Poll::Ready(frame) => Poll::Ready(frame.map(|frame| frame.map_err(Into::into))),
        Poll::Pending => {
            let error = ready!(stream.poll_reset(cx)).map_or_else(|error| error, h2::Error::from);
            Poll::Ready(Some(Err(error.into())))
        }
    }
}

/// Ready when the stream can send a byte. h2 buffers the rest of a chunk.
fn poll_room(stream: &mut SendStream<Bytes>, cx: &mut Context<'_>) -> Poll<Result<(), h2::Error>> {
    stream.reserve_capacity(1);
    while stream.capacity() == 0 {
        ready!(stream.poll_capacity(cx)).unwrap_or_else(|| Err(Reason::CANCEL.into()))?;
    }
    Poll::Ready(Ok(()))
}

/// The reason of a reset among the causes of an error, which a proxy passes on.
fn reason_of(error: &(dyn Error + 'static)) -> Reason {
    let mut causes = std::iter::successors(Some(error), |error| (*error).source());
    causes.find_map(|cause| cause.downcast_ref::<h2::Error>()?.reason()).unwrap_or(Reason::INTERNAL_ERROR)
}
