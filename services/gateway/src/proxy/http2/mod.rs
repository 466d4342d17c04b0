//! A request on an HTTP/2 stream, as gRPC requires. `pool` has the connections, and `upload` sends the request's body.
//!
//! This uses h2 directly, because hyper's client doesn't return the body of a request that the server has refused.

mod pool;
mod upload;

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use h2::{Reason, RecvStream};
use http::header::{CONTENT_LENGTH, HOST, HeaderValue, TE, TRANSFER_ENCODING};
use http::{Request, Response, Uri};
use http_body::{Body, Frame, SizeHint};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::answer::Received;
use super::body::{OutgoingBody, poll_timeout};
use super::error::{ProxyError, SendError, UpstreamError};
use crate::ingress::OpenRequest;
use pool::Slot;
use upload::Upload;

pub(super) use pool::{Http2Pool, Lease};

/// Counts a stream until both its request and its response have ended.
struct OpenStream {
    _slot: Slot,
    request: Option<OpenRequest>,
}

/// Moves the host of a request that is prepared for HTTP/1.1 into the URI, and removes the framing.
pub(super) fn convert(request: &mut Request<OutgoingBody>, is_encrypted: bool) -> Result<(), ProxyError> {
    let host = request.headers_mut().remove(HOST).ok_or(ProxyError::InvalidHost)?;
    let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
    let uri = Uri::builder().scheme(if is_encrypted { "https" } else { "http" });
    *request.uri_mut() =
        uri.authority(host.as_bytes()).path_and_query(path).build().map_err(|_| ProxyError::InvalidHost)?;
    request.headers_mut().remove(TRANSFER_ENCODING);
    // gRPC servers refuse requests without it.
    request.headers_mut().insert(TE, HeaderValue::from_static("trailers"));
    Ok(())
}

/// Whether the server guarantees that it hasn't processed a stream (RFC 9113, 8.7). h2 reports the server's GOAWAY only
/// to the streams above its last stream id.
fn is_unprocessed(error: &h2::Error) -> bool {
    error.is_remote() && (error.is_go_away() || error.reason() == Some(Reason::REFUSED_STREAM))
}

impl Lease {
    /// Sends a request and waits for the response head. The timeout restarts whenever the request body makes
    /// progress.
    pub(super) async fn send(
        self,
        request: Request<OutgoingBody>,
        limit: Duration,
        open: Option<OpenRequest>,
    ) -> Result<Response<Received>, SendError> {
        let Lease { mut sender, slot, .. } = self;
        let (head, body) = request.into_parts();
        let progress = body.progress();
        let is_complete = body.is_end_stream();

        let started = sender.send_request(Request::from_parts(head.clone(), ()), is_complete);
        let refused = |body: Option<OutgoingBody>, error: h2::Error| {
            let request = body.map(|body| Box::new(Request::from_parts(head, body)));
            SendError::Refused(request, UpstreamError::Refused(Arc::new(error)))
        };
        let (mut response, stream) = match started {
            Ok(started) => started,
            Err(error) => return Err(refused(Some(body), error)),
        };

        let mut upload = Upload::new(body, stream, is_complete);
        let mut timer = pin!(sleep(limit));
        let answered = poll_fn(|cx| {
            // An aborted upload shows in the response.
            let _ = upload.poll_send(cx);
            match Pin::new(&mut response).poll(cx) {
                Poll::Ready(answer) => Poll::Ready(Some(answer)),
                Poll::Pending => poll_timeout(timer.as_mut(), cx, limit, progress.as_ref()).map(|()| None),
            }
        })
        .await;

        match answered {
            Some(Ok(response)) => {
                let open_stream = Arc::new(OpenStream { _slot: slot, request: open });
                Ok(receive(response, upload, limit, open_stream))
            }
            Some(Err(error)) if is_unprocessed(&error) => Err(refused(upload.rewind(), error)),
            Some(Err(error)) => Err(SendError::Broken(error.into())),
            None => {
                // The connection may be dead, which the kernel would notice only after many minutes.
                if !progress.is_some_and(|progress| progress.waits_for_client()) {
                    slot.retire_connection();
                }
                Err(SendError::Late(limit))
            }
        }
    }
}

/// Wraps the body of a response. An unfinished upload gets its own task, so that neither direction waits for the other.
fn receive(
    response: Response<RecvStream>,
    upload: Upload,
    limit: Duration,
    open_stream: Arc<OpenStream>,
) -> Response<Received> {
    let mut upload_sender = None;
    if !upload.is_complete() {
        let (sender, receiver) = oneshot::channel();
        upload_sender = Some(sender);
        background::spawn(upload.finish(receiver, limit, open_stream.clone()));
    }

    let is_success = response.status().is_success();
    let length = response.headers().get(CONTENT_LENGTH);
    let remaining = length.and_then(|length| length.to_str().ok()?.parse::<u64>().ok());
    response.map(|stream| {
        let body = StreamBody {
            stream: Some(stream),
            remaining,
            is_success,
            upload: upload_sender,
            limit,
            open_stream,
        };
        Received::Http2(Box::new(body))
    })
}

/// Body of a response on an HTTP/2 stream.
pub(super) struct StreamBody {
    /// Taken when the body is dropped.
    stream: Option<RecvStream>,
    /// Bytes that `Content-Length` still announces.
    remaining: Option<u64>,
    is_success: bool,
    /// Tells an unfinished upload that it may outlast the response.
    upload: Option<oneshot::Sender<()>>,
    limit: Duration,
    open_stream: Arc<OpenStream>,
}

impl StreamBody {
    pub(super) fn open_request(&self) -> Option<&OpenRequest> {
        self.open_stream.request.as_ref()
    }
}

/// The server passes a reset's reason on to the client, who must not take a truncated response for complete or unprocessed.
fn error_for_client(error: h2::Error) -> h2::Error {
    let is_misleading = error.reason() == Some(Reason::NO_ERROR) || is_unprocessed(&error);
    if is_misleading { Reason::INTERNAL_ERROR.into() } else { error }
}

impl Body for StreamBody {
    type Data = Bytes;
    type Error = h2::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, h2::Error>>> {
        let this = self.get_mut();
        let Some(stream) = &mut this.stream else { return Poll::Ready(None) };
        let frame = match ready!(stream.poll_data(cx)) {
            Some(Ok(data)) => {
                // This fails only for more than was received.
                let _ = stream.flow_control().release_capacity(data.len());
                this.remaining = this.remaining.map(|remaining| remaining.saturating_sub(data.len() as u64));
                Ok(Some(Frame::data(data)))
            }
            Some(Err(error)) => Err(error),
            None => ready!(stream.poll_trailers(cx)).map(|trailers| trailers.map(Frame::trailers)),
        };
        Poll::Ready(frame.map_err(error_for_client).transpose())
    }

    fn is_end_stream(&self) -> bool {
        self.stream.as_ref().is_none_or(RecvStream::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.remaining.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

impl Drop for StreamBody {
    fn drop(&mut self) {
        let Some(stream) = self.stream.take() else { return };
        let has_ended = stream.is_end_stream();
        // An HTTP/1.1 client's response ends with the announced length, perhaps before the stream does.
        if !has_ended && self.remaining != Some(0) {
            return;
        }
        if let Some(upload) = self.upload.take() {
            if !self.is_success {
                return;
            }
            // The upload may have ended already.
            let _ = upload.send(());
        }
        if !has_ended {
            background::spawn(wait_for_end(stream, self.limit, self.open_stream.clone()));
        }
    }
}

/// Keeps the stream of a delivered response until the server ends it. Otherwise h2 would reset it, which cancels the
/// server's handler and discards the buffered end of the upload.
async fn wait_for_end(mut stream: RecvStream, limit: Duration, open_stream: Arc<OpenStream>) {
    let mut end = pin!(async { while let Some(Ok(_)) = stream.data().await {} });
    loop {
        // Only the upload's task has another reference.
        let is_uploading = Arc::strong_count(&open_stream) > 1;
        if timeout(limit, end.as_mut()).await.is_ok() || !is_uploading {
            return;
        }
    }
}
