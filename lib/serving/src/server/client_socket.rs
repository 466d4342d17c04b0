//! The socket that the HTTP library gets, adapted to two kinds of clients: those in `public_client`, and one-way clients.
//!
//! Programs on libmesos send their requests and may close the connection at once, without waiting for responses. The HTTP
//! library would then drop the running request, and all that follow it in the buffer.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};

use super::connection::ConnectionHandle;
use super::http2::PREFACE;
use super::public_client::PublicClient;

/// Bytes that are read to tell the protocol. Most requests fit, and then need no second read.
const FIRST_READ: usize = 2048;

/// A client's socket. If the connection is one-way, its end is hidden until all requests are handled.
pub(super) struct ClientSocket<S> {
    pub(super) stream: S,
    pub(super) connection: ConnectionHandle,
    pub(super) public: Option<PublicClient>,
    /// Bytes that were read ahead.
    pub(super) unread: Bytes,
}

impl<S: AsyncRead + Unpin> ClientSocket<S> {
    /// Reads ahead until it is clear whether the client speaks HTTP/2.
    pub(super) async fn starts_http2(&mut self) -> io::Result<bool> {
        let mut start = BytesMut::with_capacity(FIRST_READ);
        while start.len() < PREFACE.len() && PREFACE.starts_with(&start) {
            if self.stream.read_buf(&mut start).await? == 0 {
                break;
            }
        }

        self.unread = start.freeze();
        Ok(self.unread.starts_with(PREFACE))
    }
}

impl<S> ClientSocket<S> {
    fn note_traffic(&mut self) {
        if let Some(public) = &mut self.public {
            public.note_traffic();
        }
    }

    /// Records whether a write or flush has to wait. Replaces its failure on a one-way connection with success.
    fn written<T>(
        &mut self,
        result: Poll<io::Result<T>>,
        as_if_written: impl FnOnce() -> T,
    ) -> Poll<io::Result<T>> {
        if let Some(public) = &mut self.public {
            public.set_blocked(result.is_pending(), &self.connection);
        }
        let result = ready!(result);
        Poll::Ready(if result.is_err() && self.connection.is_one_way() {
            Ok(as_if_written())
        } else {
            result
        })
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ClientSocket<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.unread.is_empty() {
            let length = self.unread.len().min(buffer.remaining());
            buffer.put_slice(&self.unread.split_to(length));
            return Poll::Ready(Ok(()));
        }

        let filled_before = buffer.filled().len();
        let result = ready!(Pin::new(&mut self.stream).poll_read(cx, buffer));
        self.note_traffic();
        // No new bytes mean EOF or an error. A one-way connection reports that only after its requests are handled.
        if buffer.filled().len() == filled_before && self.connection.is_one_way() {
            ready!(self.connection.poll_requests_handled(cx));
        }
        Poll::Ready(result)
    }
}

impl<S: AsyncWrite + Unpin + 'static> AsyncWrite for ClientSocket<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.note_traffic();
        let result = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.written(result, || bytes.len())
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.note_traffic();
        let result = Pin::new(&mut self.stream).poll_write_vectored(cx, parts);
        self.written(result, || parts.iter().map(|part| part.len()).sum())
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let result = Pin::new(&mut self.stream).poll_flush(cx);
        ready!(self.written(result, || ()))?;
        // hyper flushes whenever its task is woken, unless it is waiting to write.
        let ClientSocket { stream, connection, public, .. } = &mut *self;
        if let Some(public) = public
            && connection.has_request()
            && public.poll_departure(&*stream, connection, cx).is_ready()
        {
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionReset, "the client has left")));
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
