//! Serves HTTP/2 to browsers and public clients, on h2 itself. hyper leaves unread frames in h2, where nothing bounds them for the
//! whole process, and small ones end the connection; see `uploads`.

mod responses;
mod socket;
mod uploads;

use std::error::Error;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use bytes::Bytes;
use futures_util::FutureExt as _;
use http::{Request, Response};
use http_body::Body;
use tokio::io::{AsyncRead, AsyncWrite};

use super::connection::{ConnectionHandle, MAX_HEAD, MAX_STREAMS};
use socket::TurnSocket;
use uploads::{CONNECTION_WINDOW, STREAM_WINDOW, Uploads};

pub(super) use uploads::Upload;

/// What a client of HTTP/2 sends first (RFC 9113, 3.4).
pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// h2 ends a connection if its unread small frames exceed this, at 256 bytes each. A turn of one-byte frames takes 1.7 MB.
const SMALL_FRAME_BUDGET: usize = 8 << 20;
/// Bytes of a response that may wait in h2 for the socket.
const SEND_BUFFER: usize = 64 << 10;

/// Serves the requests of a connection until it ends, or until the open ones have finished after a shutdown.
pub(super) async fn serve<S, H, F, B>(
    socket: S,
    handle: ConnectionHandle,
    handler: H,
) -> Result<(), Box<dyn Error + Send + Sync>>
where
    S: AsyncRead + AsyncWrite + Unpin,
    H: Fn(Request<Upload>) -> F,
    F: Future<Output = Response<B>> + Send + 'static,
    B: Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    // Declared before the connection, so that it is dropped afterwards, and passes the connection's end on to the bodies.
    let mut uploads = Uploads::default();
    let socket = TurnSocket::new(socket);
    let mut connection = h2::server::Builder::new()
        .initial_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .data_frame_budget(SMALL_FRAME_BUDGET)
        .max_concurrent_streams(MAX_STREAMS)
        .max_header_list_size(u32::try_from(MAX_HEAD).unwrap_or(u32::MAX))
        .max_send_buffer_size(SEND_BUFFER)
        .handshake(socket.clone())
        .await?;

    let mut shutdown = pin!(handle.server_ends().fuse());
    poll_fn(|cx| {
        if shutdown.as_mut().poll(cx).is_ready() {
            connection.graceful_shutdown();
        }

        while let Poll::Ready(accepted) = connection.poll_accept(cx) {
            let Some((request, responder)) = accepted.transpose()? else { return Poll::Ready(Ok(())) };
            background::spawn(responses::send(handler(uploads.accept(request)), responder));
        }

        uploads.receive();
        socket.end_turn(cx)?;
        Poll::Pending
    })
    .await
}
