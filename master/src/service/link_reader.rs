//! Splits the request body of a link into gRPC messages. tonic's reader would decode them, and keep a buffer of the size of
//! the registration for as long as the link is open.
//!
//! Large registrations are read only a few at a time. Otherwise clients could fill the memory by sending half of a large
//! message each.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, Bytes, BytesMut};
use http_body::Body;
use tokio::sync::Semaphore;
use tonic::Status;
use wire::link::MAX_FROM_AGENT;

/// Number of bytes that need no permit. Enough for an agent with some hundred tasks.
const FREE_BYTES: usize = 256 << 10;
/// Maximum number of agents that send larger registrations at the same time.
pub(super) const MAX_LARGE: usize = 8;
/// gRPC: a byte that marks compression, and the length.
const HEAD_BYTES: usize = 5;

pub(super) struct LinkReader<B> {
    body: B,
    /// Received bytes of the next messages.
    buffer: BytesMut,
}

impl<B: Body<Data = Bytes, Error: ToString> + Unpin> LinkReader<B> {
    pub(super) fn new(body: B) -> LinkReader<B> {
        LinkReader { body, buffer: BytesMut::new() }
    }

    /// Reads the first message. Beyond the size of a small one, it waits for a permit before it reads more.
    pub(super) async fn first(&mut self, permits: &Semaphore) -> Result<Bytes, Status> {
        let mut permit = None;
        loop {
            if let Some(message) = self.take()? {
                return Ok(message);
            }
            if self.buffer.len() > FREE_BYTES && permit.is_none() {
                permit = Some(permits.acquire().await);
            }
            poll_fn(|context| self.poll_receive(context)).await?;
        }
    }

    /// Reads the next message. The end of the body is an error, too.
    pub(super) fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Result<Bytes, Status>> {
        loop {
            if let Some(message) = self.take()? {
                return Poll::Ready(Ok(message));
            }
            ready!(self.poll_receive(context))?;
        }
    }

    fn poll_receive(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Status>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        let frame = frame.ok_or_else(|| Status::cancelled("the agent closed the link"))?;
        let frame = frame.map_err(|error| Status::unavailable(error.to_string()))?;
        self.buffer.extend_from_slice(&frame.into_data().unwrap_or_default());
        Poll::Ready(Ok(()))
    }

    /// Takes a message from the buffer, if it is complete.
    fn take(&mut self) -> Result<Option<Bytes>, Status> {
        let Some(&[is_compressed, ref length @ ..]) = self.buffer.first_chunk::<HEAD_BYTES>() else {
            return Ok(None);
        };
        let length = usize::try_from(u32::from_be_bytes(*length)).unwrap_or(usize::MAX);
        if is_compressed != 0 {
            return Err(Status::unimplemented("messages must not be compressed"));
        }
        if length > MAX_FROM_AGENT {
            return Err(Status::out_of_range(format!("{length} bytes exceed the limit of {MAX_FROM_AGENT}")));
        }
        if self.buffer.len() < HEAD_BYTES + length {
            return Ok(None);
        }
        self.buffer.advance(HEAD_BYTES);
        let message = self.buffer.split_to(length).freeze();
        // Lets go of the allocation, which may be as large as the registration.
        if self.buffer.is_empty() {
            self.buffer = BytesMut::new();
        }
        Ok(Some(message))
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::pin::pin;

    use futures_util::{FutureExt as _, stream};
    use http_body::Frame;
    use http_body_util::StreamBody;
    use tonic::Code;

    use super::*;

    fn framed(message: &[u8]) -> Vec<u8> {
        [&[0], &u32::try_from(message.len()).unwrap().to_be_bytes()[..], message].concat()
    }

    fn reader(
        bytes: &[u8],
        piece: usize,
    ) -> LinkReader<impl Body<Data = Bytes, Error = Infallible> + Unpin + use<>> {
        let frames = bytes.chunks(piece).map(|piece| Ok(Frame::data(Bytes::copy_from_slice(piece))));
        LinkReader::new(StreamBody::new(stream::iter(frames.collect::<Vec<_>>())))
    }

    #[tokio::test]
    async fn messages_are_whole_however_they_arrive_and_leave_no_buffer() {
        let messages = [&b"registration"[..], b"", b"pong"];
        let bytes = messages.map(framed).concat();
        for piece in 1..=bytes.len() {
            let mut reader = reader(&bytes, piece);
            for expected in messages {
                assert_eq!(poll_fn(|context| reader.poll_next(context)).await.unwrap(), expected);
            }
            assert!(!reader.buffer.try_reclaim(1));
            assert!(poll_fn(|context| reader.poll_next(context)).await.is_err());
        }
    }

    #[tokio::test]
    async fn invalid_messages_end_the_link() {
        let too_long = [&[0], &u32::try_from(MAX_FROM_AGENT + 1).unwrap().to_be_bytes()[..]].concat();
        for (bytes, code) in [
            (&too_long[..], Code::OutOfRange),
            (&[1, 0, 0, 0, 1, 7], Code::Unimplemented),
            (&[0, 0, 0, 0, 2, 7], Code::Cancelled),
        ] {
            assert_eq!(reader(bytes, 1).first(&Semaphore::new(0)).await.unwrap_err().code(), code);
        }
    }

    #[tokio::test]
    async fn only_large_registrations_need_a_permit() {
        let permits = Semaphore::new(0);
        reader(&framed(&vec![7; FREE_BYTES]), 1024).first(&permits).now_or_never().unwrap().unwrap();
        let mut large = reader(&framed(&vec![7; 2 * FREE_BYTES]), 1024);
        let mut first = pin!(large.first(&permits));
        assert!(first.as_mut().now_or_never().is_none());
        permits.add_permits(1);
        assert_eq!(first.await.unwrap().len(), 2 * FREE_BYTES);
        assert_eq!(permits.available_permits(), 1);
    }
}
