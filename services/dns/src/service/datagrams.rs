//! Receives and sends several UDP packets with one system call.

use std::io::{self, IoSlice, IoSliceMut};
use std::net::{SocketAddr, SocketAddrV4, SocketAddrV6};
use std::ops::Range;
use std::os::fd::AsRawFd as _;

use nix::sys::socket::{MsgFlags, MultiHeaders, SockaddrStorage, recvmmsg};
use rustix::net::{MMsgHdr, SendAncillaryBuffer, SendFlags, SocketAddrAny, sendmmsg};
use tokio::io::Interest;
use tokio::net::UdpSocket;

/// Maximum packets received per system call.
const MAX_BATCH: usize = 16;
/// Longest UDP query in bytes. Names have at most 255 bytes, and few clients add more than a cookie.
const MAX_QUERY: usize = 4096;

/// Received queries.
#[derive(Debug)]
pub(super) struct Queries {
    /// Room for [`MAX_BATCH`] packets.
    memory: Vec<u8>,
    /// Length and sender of each packet.
    packets: Vec<(usize, Option<SocketAddr>)>,
}

impl Default for Queries {
    fn default() -> Queries {
        Queries { memory: vec![0; MAX_BATCH * MAX_QUERY], packets: Vec::new() }
    }
}

impl Queries {
    /// Waits for packets, and receives all that are there.
    pub(super) async fn receive(&mut self, socket: &UdpSocket) -> io::Result<()> {
        let Queries { memory, packets } = self;
        socket.async_io(Interest::READABLE, || receive(socket, memory, packets)).await
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&[u8], SocketAddr)> {
        let packets = self.memory.chunks_exact(MAX_QUERY).zip(&self.packets);
        packets.filter_map(|(memory, (length, client))| Some((memory.get(..*length)?, (*client)?)))
    }
}

/// Receives the waiting packets into the slots of `memory`, and lists each one's length and sender in `packets`.
fn receive(
    socket: &UdpSocket,
    memory: &mut [u8],
    packets: &mut Vec<(usize, Option<SocketAddr>)>,
) -> io::Result<()> {
    packets.clear();
    let mut headers = MultiHeaders::<SockaddrStorage>::preallocate(MAX_BATCH, None);
    let mut slices: Vec<_> = memory.chunks_exact_mut(MAX_QUERY).map(|part| [IoSliceMut::new(part)]).collect();
    let received =
        recvmmsg(socket.as_raw_fd(), &mut headers, slices.iter_mut(), MsgFlags::MSG_DONTWAIT, None)?;
    packets.extend(received.map(|message| (message.bytes, message.address.as_ref().and_then(address))));
    Ok(())
}

fn address(storage: &SockaddrStorage) -> Option<SocketAddr> {
    let v4 = storage.as_sockaddr_in().map(|address| SocketAddrV4::from(*address).into());
    v4.or_else(|| storage.as_sockaddr_in6().map(|address| SocketAddrV6::from(*address).into()))
}

/// Replies to a batch of queries. Their memory is used again for the next batch.
#[derive(Debug, Default)]
pub(super) struct Replies {
    bytes: Vec<u8>,
    /// Place in `bytes` and receiver of each reply.
    packets: Vec<(Range<usize>, SocketAddr)>,
}

impl Replies {
    /// Adds a reply that `write` appends to the bytes before it. If it returns false, there is none.
    pub(super) fn add(&mut self, client: SocketAddr, write: impl FnOnce(&mut Vec<u8>) -> bool) -> bool {
        let start = self.bytes.len();
        let is_written = write(&mut self.bytes);
        if is_written {
            self.packets.push((start..self.bytes.len(), client));
        }
        is_written
    }

    /// Sends all replies.
    pub(super) async fn send(&mut self, socket: &UdpSocket) {
        let mut unsent = &self.packets[..];
        while let Some((_, client)) = unsent.first() {
            let sent = socket.async_io(Interest::WRITABLE, || send(socket, &self.bytes, unsent)).await;
            // An error refers to the first packet, so the others are retried.
            let count = sent.unwrap_or_else(|error| {
                tracing::debug!(%client, %error, "failed to send a response");
                1
            });
            unsent = unsent.get(count.max(1)..).unwrap_or_default();
        }
        self.packets.clear();
        self.bytes.clear();
    }
}

/// Sends packets, each a range of `bytes`, with one system call. Returns how many were sent.
fn send(socket: &UdpSocket, bytes: &[u8], packets: &[(Range<usize>, SocketAddr)]) -> io::Result<usize> {
    let part = |(range, client): &(Range<usize>, SocketAddr)| {
        ([IoSlice::new(&bytes[range.clone()])], SocketAddrAny::from(*client))
    };
    let parts: Vec<_> = packets.iter().map(part).collect();
    let mut options: Vec<_> = packets.iter().map(|_| SendAncillaryBuffer::default()).collect();
    let messages = parts.iter().zip(&mut options);
    let messages = messages.map(|((part, client), options)| MMsgHdr::new_with_addr(client, part, options));
    Ok(sendmmsg(socket, &mut messages.collect::<Vec<_>>(), SendFlags::DONTWAIT)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn packets_arrive_in_batches() {
        for address in ["127.0.0.1:0", "[::1]:0"] {
            let (server, client) = (UdpSocket::bind(address).await, UdpSocket::bind(address).await);
            let (Ok(server), Ok(client)) = (server, client) else {
                assert!(address.starts_with('['), "a host may be without IPv6 only");
                continue;
            };
            let (to, from) = (server.local_addr().unwrap(), client.local_addr().unwrap());
            let expected: Vec<String> = (0..MAX_BATCH + 3).map(|number| format!("query {number}")).collect();
            let mut replies = Replies::default();
            for text in &expected {
                replies.add(to, |reply| {
                    reply.extend(text.as_bytes());
                    true
                });
                assert!(!replies.add(to, |_| false));
            }
            replies.send(&client).await;
            let (mut queries, mut received) = (Queries::default(), Vec::new());
            while received.len() < expected.len() {
                queries.receive(&server).await.unwrap();
                assert!(queries.iter().all(|(_, client)| client == from));
                received.extend(queries.iter().map(|(query, _)| String::from_utf8_lossy(query).into_owned()));
            }
            assert_eq!(received, expected);
        }
    }

    #[tokio::test]
    async fn unsendable_reply_is_skipped() {
        let (server, client) =
            (UdpSocket::bind("127.0.0.1:0").await.unwrap(), UdpSocket::bind("127.0.0.1:0").await.unwrap());
        let mut replies = Replies::default();
        // No packet can be sent to port 0.
        for to in ["127.0.0.1:0".parse().unwrap(), client.local_addr().unwrap()] {
            replies.add(to, |reply| {
                reply.push(7);
                true
            });
        }
        replies.send(&server).await;
        let mut queries = Queries::default();
        queries.receive(&client).await.unwrap();
        assert_eq!(queries.iter().map(|(query, _)| query.to_vec()).collect::<Vec<_>>(), [[7]]);
    }
}
