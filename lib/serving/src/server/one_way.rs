//! Connections of clients that don't wait for responses. Programs on libmesos send their requests and may close the
//! connection at once. The HTTP library would then drop the running request, and all that follow it in the buffer.

use std::any::Any;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use security::Stream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::connection::ConnectionHandle;

/// A client's socket. If the connection is one-way, its end is hidden until all requests are handled.
pub(super) struct ClientSocket<S> {
    pub(super) stream: S,
    pub(super) connection: ConnectionHandle,
}

impl<S> ClientSocket<S> {
    /// Replaces the failure of a write to a one-way connection with success.
    fn written<T>(&self, result: io::Result<T>, as_if_written: impl FnOnce() -> T) -> Poll<io::Result<T>> {
        Poll::Ready(if result.is_err() && self.connection.is_one_way() {
            Ok(as_if_written())
        } else {
            result
        })
    }
}

/// Whether the client has reset the connection, as it also does in response to a keepalive probe after it has left.
fn is_reset(stream: &dyn Any) -> bool {
    match stream.downcast_ref() {
        Some(Stream::Plain(socket)) => socket.peer_addr().is_err(),
        Some(Stream::Tls(tls)) => tls.get_ref().0.peer_addr().is_err(),
        None => false,
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ClientSocket<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let filled_before = buffer.filled().len();
        let result = ready!(Pin::new(&mut self.stream).poll_read(cx, buffer));
        // No new bytes mean EOF or an error. A one-way connection reports that only after its requests are handled.
        if buffer.filled().len() == filled_before && self.connection.is_one_way() {
            ready!(self.connection.poll_requests_handled(cx));
        }
        Poll::Ready(result)
    }
}

impl<S: AsyncWrite + Unpin + 'static> AsyncWrite for ClientSocket<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let result = ready!(Pin::new(&mut self.stream).poll_write(cx, bytes));
        self.written(result, || bytes.len())
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let result = ready!(Pin::new(&mut self.stream).poll_write_vectored(cx, parts));
        self.written(result, || parts.iter().map(|part| part.len()).sum())
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // hyper flushes whenever its task is woken.
        if self.connection.take_reset_check() && is_reset(&self.stream) {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        let result = ready!(Pin::new(&mut self.stream).poll_flush(cx));
        self.written(result, || ())
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
