//! The socket that h2 gets. A *turn* is one poll of its connection.
//!
//! h2 reads for as long as a fast client sends, so a turn may read only so much. And it flushes each frame, which would cost a
//! system call and two TLS records, so the frames of a turn are sent together.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, BytesMut};
use locking::lock;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Bytes that h2 reads before its frames are moved out.
const READ_PER_TURN: usize = 64 << 10;
/// Bytes from which the output is sent in the middle of a turn. With another frame it still fits into rustls' buffer.
const MAX_OUTPUT: usize = 47 << 10;
/// Spares the output the copies of growing.
const OUTPUT_CAPACITY: usize = 64 << 10;

/// Clones are the same socket.
pub(super) struct TurnSocket<S>(Arc<Mutex<Turn<S>>>);

struct Turn<S> {
    socket: S,
    read: usize,
    output: BytesMut,
}

impl<S> Clone for TurnSocket<S> {
    fn clone(&self) -> TurnSocket<S> {
        TurnSocket(self.0.clone())
    }
}

impl<S: AsyncWrite + Unpin> TurnSocket<S> {
    pub(super) fn new(socket: S) -> TurnSocket<S> {
        TurnSocket(Arc::new(Mutex::new(Turn { socket, read: 0, output: BytesMut::new() })))
    }

    /// Sends as much of the output as the socket takes. If something is left, the task is woken for it.
    pub(super) fn end_turn(&self, cx: &mut Context<'_>) -> io::Result<()> {
        let mut turn = lock(&self.0);
        turn.read = 0;

        if turn.poll_send(cx)?.is_ready() {
            // An idle connection keeps no buffer.
            turn.output = BytesMut::new();
            let _ = Pin::new(&mut turn.socket).poll_flush(cx)?;
        }
        Ok(())
    }
}

impl<S: AsyncWrite + Unpin> Turn<S> {
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.output.is_empty() {
            let length = ready!(Pin::new(&mut self.socket).poll_write(cx, &self.output))?;
            if length == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.output.advance(length);
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for TurnSocket<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut turn = lock(&self.0);
        if turn.read >= READ_PER_TURN {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }

        let filled_before = buffer.filled().len();
        ready!(Pin::new(&mut turn.socket).poll_read(cx, buffer))?;
        turn.read += buffer.filled().len() - filled_before;
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for TurnSocket<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut turn = lock(&self.0);
        if turn.output.len() >= MAX_OUTPUT {
            ready!(turn.poll_send(cx))?;
        }

        if turn.output.is_empty() {
            turn.output.reserve(OUTPUT_CAPACITY);
        }

        let length = parts.iter().map(|part| part.len()).sum();
        parts.iter().for_each(|part| turn.output.extend_from_slice(part));
        Poll::Ready(Ok(length))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// Left to [`TurnSocket::end_turn`].
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut turn = lock(&self.0);
        ready!(turn.poll_send(cx))?;
        Pin::new(&mut turn.socket).poll_shutdown(cx)
    }
}
