//! Notices that a public client has left, or has paused a download.
//!
//! A client that has left looks like one that has closed only its sending side and waits for the response, as `nc -N`
//! does. Such a connection is served until it has been quiet for [`HALF_CLOSE_TIMEOUT`]. hyper can only close it at once
//! or never, and doesn't read while it holds unprocessed data, so the socket's readiness is watched here.

use std::any::Any;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::FutureExt as _;
use security::Stream;
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::time::{Sleep, sleep};

use super::connection::ConnectionHandle;

/// Time without traffic after which the request of a client that has closed its sending side is cancelled.
const HALF_CLOSE_TIMEOUT: Duration = Duration::from_secs(3);

/// State of a public client's socket.
#[derive(Default)]
pub(super) struct PublicClient {
    /// Runs only while the socket has unread data or is closed, and restarts after any traffic.
    quiet: Option<Pin<Box<Sleep>>>,
    /// Whether the last write had to wait.
    is_blocked: bool,
}

impl PublicClient {
    pub(super) fn note_traffic(&mut self) {
        self.quiet = None;
    }

    /// Records whether the connection waits for the client to read.
    pub(super) fn set_blocked(&mut self, is_blocked: bool, connection: &ConnectionHandle) {
        if self.is_blocked != is_blocked {
            self.is_blocked = is_blocked;
            connection.set_paused(is_blocked);
        }
    }

    /// Ready when the client counts as gone.
    pub(super) fn poll_departure(
        &mut self,
        stream: &dyn Any,
        connection: &ConnectionHandle,
        cx: &mut Context<'_>,
    ) -> Poll<()> {
        let Some(socket) = tcp_socket(stream) else { return Poll::Pending };
        if ready!(socket.poll_read_ready(cx)).is_err() {
            return Poll::Ready(());
        }
        if is_read_closed(socket) {
            connection.set_client_closed();
        }

        // A socket that is already readable wakes no task when it is closed, so it is checked periodically.
        loop {
            ready!(self.quiet.get_or_insert_with(|| Box::pin(sleep(HALF_CLOSE_TIMEOUT))).as_mut().poll(cx));
            self.quiet = None;
            if is_read_closed(socket) {
                return Poll::Ready(());
            }
        }
    }
}

fn is_read_closed(socket: &TcpStream) -> bool {
    matches!(socket.ready(Interest::READABLE).now_or_never(), Some(Ok(readiness)) if readiness.is_read_closed())
}

fn tcp_socket(stream: &dyn Any) -> Option<&TcpStream> {
    match stream.downcast_ref::<Stream>()? {
        Stream::Plain(socket) => Some(socket),
        Stream::Tls(tls) => Some(tls.get_ref().0),
    }
}
