//! Netlink client: messages are collected in a batch, sent at once and acknowledged once.
use std::net::IpAddr;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::Duration;

use rustix::io::Errno;
use rustix::net::netlink::{NETFILTER, SOCK_DIAG, SocketAddrNetlink};
use rustix::net::sockopt::{Timeout, set_socket_send_buffer_size_force, set_socket_timeout};
use rustix::net::{
    AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, connect, recv, send, socket_with,
};

use crate::error::Error;

/// `NLM_F_REQUEST` and `NLM_F_ACK`.
const REQUEST: u16 = 1;
const ACK: u16 = 4;
/// `NLM_F_ROOT | NLM_F_MATCH`: list all objects.
const DUMP: u16 = 0x300;
/// `NLM_F_DUMP_INTR`: the list has changed while it was sent.
const INTERRUPTED: u16 = 0x10;
/// `NLM_F_REPLACE`: change the object if it exists.
pub(crate) const REPLACE: u16 = 0x100;
/// `NLM_F_EXCL`: fail if the object exists.
pub(crate) const EXCLUSIVE: u16 = 0x200;
/// `NLM_F_CREATE`: create the object if it doesn't exist.
pub(crate) const CREATE: u16 = 0x400;
/// `NLM_F_APPEND`: add the object at the end of the list.
pub(crate) const APPEND: u16 = 0x800;

/// `NLMSG_ERROR`, also used for acknowledgements, and `NLMSG_DONE`, the end of a list. Both begin with an error number.
const ERROR: u16 = 2;
const DONE: u16 = 3;
/// `NLA_F_NESTED`
const NESTED: u16 = 0x8000;
/// `NLA_TYPE_MASK`
const KIND: u16 = 0x3fff;

/// The kernel responds within microseconds; this limits the wait on a host that hangs.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Size of the receive buffer; the kernel sends no longer messages.
const BUFFER: usize = 32 << 10;
/// Largest batch in bytes for which the default send buffer suffices on all hosts.
const SMALL_BATCH: usize = 64 << 10;
/// Number of attempts to read a list that changes meanwhile.
const MAX_TRIES: usize = 20;

/// A batch of messages to the kernel.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    bytes: Vec<u8>,
    starts: Vec<usize>,
}

impl Batch {
    /// Adds a message: its type, the header of its family, and the attributes.
    pub(crate) fn add(
        &mut self,
        kind: u16,
        flags: u16,
        header: &[u8],
        body: impl FnOnce(&mut Attributes<'_>),
    ) {
        let start = self.bytes.len();
        // `nlmsghdr`: length (filled in below), type, flags, sequence number counted from 1, and port id.
        self.starts.push(start);
        self.bytes.extend([0; 4]);
        self.bytes.extend(kind.to_ne_bytes());
        self.bytes.extend((REQUEST | flags).to_ne_bytes());
        self.bytes.extend(u32::try_from(self.starts.len()).unwrap_or(u32::MAX).to_ne_bytes());
        self.bytes.extend([0; 4]);
        self.bytes.extend(header);
        body(&mut Attributes(&mut self.bytes));
        let length = u32::try_from(self.bytes.len() - start).unwrap_or(u32::MAX);
        self.bytes[start..start + 4].copy_from_slice(&length.to_ne_bytes());
    }

    /// Requests an acknowledgement of this message, counted from 1; errors are reported without.
    fn acknowledge(&mut self, number: usize) {
        if let Some(start) = number.checked_sub(1).and_then(|at| self.starts.get(at)) {
            // The flags are bytes 6 and 7 of the `nlmsghdr`.
            let flags = start + 6..start + 8;
            let changed = u16_at(&self.bytes, flags.start).unwrap_or_default() | ACK;
            self.bytes[flags].copy_from_slice(&changed.to_ne_bytes());
        }
    }
}

/// Writer for attributes.
#[derive(Debug)]
pub(crate) struct Attributes<'a>(&'a mut Vec<u8>);

impl Attributes<'_> {
    pub(crate) fn bytes(&mut self, kind: u16, value: &[u8]) -> &mut Self {
        self.within(kind, |to| to.extend(value))
    }

    pub(crate) fn text(&mut self, kind: u16, value: &str) -> &mut Self {
        self.within(kind, |to| {
            to.extend(value.as_bytes());
            to.push(0);
        })
    }

    /// Writes the header with which some nested attributes begin.
    pub(crate) fn header(&mut self, value: &[u8]) -> &mut Self {
        self.0.extend(value);
        self
    }

    /// Writes a number in native byte order, as rtnetlink expects it.
    pub(crate) fn native(&mut self, kind: u16, value: u32) -> &mut Self {
        self.bytes(kind, &value.to_ne_bytes())
    }

    /// Writes a number in big-endian order, as netfilter expects it.
    pub(crate) fn big(&mut self, kind: u16, value: u32) -> &mut Self {
        self.bytes(kind, &value.to_be_bytes())
    }

    pub(crate) fn address(&mut self, kind: u16, value: IpAddr) -> &mut Self {
        match value {
            IpAddr::V4(address) => self.bytes(kind, &address.octets()),
            IpAddr::V6(address) => self.bytes(kind, &address.octets()),
        }
    }

    pub(crate) fn nest(&mut self, kind: u16, body: impl FnOnce(&mut Attributes<'_>)) -> &mut Self {
        self.within(kind | NESTED, |to| body(&mut Attributes(to)))
    }

    /// Writes an attribute: its length, its type, what `body` appends, and padding to four bytes, which the length excludes.
    fn within(&mut self, kind: u16, body: impl FnOnce(&mut Vec<u8>)) -> &mut Self {
        let start = self.0.len();
        self.0.extend([0; 2]);
        self.0.extend(kind.to_ne_bytes());
        body(self.0);
        let length = u16::try_from(self.0.len() - start).unwrap_or(u16::MAX);
        self.0[start..start + 2].copy_from_slice(&length.to_ne_bytes());
        self.0.resize(self.0.len().next_multiple_of(4), 0);
        self
    }
}

/// A netlink socket. It stays in the network namespace in which it was created, even if the thread enters another one.
#[derive(Debug)]
pub(crate) struct Netlink(OwnedFd);

impl AsFd for Netlink {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl Netlink {
    /// Opens a socket for interfaces, addresses and routes.
    pub(crate) fn route() -> Result<Self, Errno> {
        // NETLINK_ROUTE is 0.
        Self::new(None)
    }

    /// Opens a socket for nftables and connection tracking.
    pub(crate) fn netfilter() -> Result<Self, Errno> {
        Self::new(Some(NETFILTER))
    }

    /// Opens a socket that lists other sockets.
    pub(crate) fn sock_diag() -> Result<Self, Errno> {
        Self::new(Some(SOCK_DIAG))
    }

    fn new(protocol: Option<rustix::net::Protocol>) -> Result<Self, Errno> {
        let socket = socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, protocol)?;
        // Port id 0 is the kernel.
        connect(&socket, &SocketAddrNetlink::new(0, 0))?;
        set_socket_timeout(&socket, Timeout::Recv, Some(RESPONSE_TIMEOUT))?;
        Ok(Self(socket))
    }

    /// Sends requests, and waits until the last one is done. Returns the body of the first object in the responses, if
    /// there is one.
    pub(crate) fn request(&self, mut batch: Batch) -> Result<Vec<u8>, Errno> {
        let last = batch.starts.len();
        if last == 0 {
            // The kernel would not respond.
            return Ok(Vec::new());
        }
        batch.acknowledge(last);
        self.exchange(&batch, last, false)
    }

    /// Sends one request, as [`Batch::add`] describes it.
    pub(crate) fn request_one(
        &self,
        kind: u16,
        flags: u16,
        header: &[u8],
        body: impl FnOnce(&mut Attributes<'_>),
    ) -> Result<Vec<u8>, Errno> {
        let mut batch = Batch::default();
        batch.add(kind, flags, header, body);
        self.request(batch)
    }

    /// Sends a transaction, which is applied completely or not at all. Its first message opens it, its last one closes
    /// it.
    pub(crate) fn commit(&self, mut batch: Batch) -> Result<(), Errno> {
        // Before Linux 6.10 the closing message is not acknowledged, so wait for the one before it.
        let last = batch.starts.len().saturating_sub(1);
        batch.acknowledge(last);
        self.exchange(&batch, last, true).map(drop)
    }

    /// Sends a batch, and reads responses up to the acknowledgement of message number `last`. Returns the first error, or else
    /// the first response body.
    fn exchange(&self, batch: &Batch, last: usize, is_transaction: bool) -> Result<Vec<u8>, Errno> {
        if batch.bytes.len() > SMALL_BATCH {
            set_socket_send_buffer_size_force(&self.0, batch.bytes.len())?;
        }
        send(&self.0, &batch.bytes, SendFlags::empty())?;

        let mut buffer = vec![0_u8; BUFFER];
        let mut response = None;
        let mut error = None;
        loop {
            let length = self.receive(&mut buffer, RecvFlags::empty())?;
            for message in messages(&buffer[..length]) {
                let Some(outcome) = message.outcome() else {
                    response.get_or_insert_with(|| message.body.to_vec());
                    continue;
                };
                error = error.or(outcome.err());

                // If the kernel refuses a transaction as a whole, it reports the error for the first message, and
                // perhaps for others.
                let is_refused_as_a_whole = is_transaction && message.number == 1 && outcome.is_err();
                if message.number as usize >= last || is_refused_as_a_whole {
                    // Discards further messages, which must not be taken for a response to the next request.
                    while self.receive(&mut [0; 64], RecvFlags::DONTWAIT).is_ok() {}
                    return error.map_or(Ok(response.unwrap_or_default()), Err);
                }
            }
        }
    }

    fn receive(&self, buffer: &mut [u8], flags: RecvFlags) -> Result<usize, Errno> {
        let (length, _) = rustix::io::retry_on_intr(|| recv(&self.0, &mut *buffer, flags))?;
        Ok(length)
    }

    /// Lists all objects of a kind, and returns the results of `pick` for each one's body without the netlink header.
    /// `attributes` can add attributes to the request, such as a table's name.
    pub(crate) fn dump<T>(
        &self,
        kind: u16,
        header: &[u8],
        attributes: impl Fn(&mut Attributes<'_>),
        mut pick: impl FnMut(&[u8]) -> Option<T>,
    ) -> Result<Vec<T>, Errno> {
        for _ in 0..MAX_TRIES {
            let mut batch = Batch::default();
            batch.add(kind, DUMP, header, &attributes);
            if let Some(objects) = self.list(&batch, &mut pick)? {
                return Ok(objects);
            }
        }
        Err(Errno::AGAIN)
    }

    /// Sends a dump request once, and collects the results of `pick`. `None` when the list has changed while it was sent.
    fn list<T>(
        &self,
        request: &Batch,
        pick: &mut impl FnMut(&[u8]) -> Option<T>,
    ) -> Result<Option<Vec<T>>, Errno> {
        send(&self.0, &request.bytes, SendFlags::empty())?;
        let mut buffer = vec![0_u8; BUFFER];
        let mut objects = Vec::new();
        let mut interrupted = false;
        loop {
            let length = self.receive(&mut buffer, RecvFlags::empty())?;
            for message in messages(&buffer[..length]) {
                interrupted |= message.flags & INTERRUPTED != 0;
                match message.outcome() {
                    None => objects.extend(pick(message.body)),
                    Some(Ok(())) => return Ok((!interrupted).then_some(objects)),
                    Some(Err(errno)) => return Err(errno),
                }
            }
        }
    }
}

/// [`Netlink::route`], with an error for operators.
pub(crate) fn route_socket() -> Result<Netlink, Error> {
    Netlink::route().map_err(Error::of("open a netlink socket"))
}

/// [`Netlink::netfilter`], with an error for operators.
pub(crate) fn filter_socket() -> Result<Netlink, Error> {
    Netlink::netfilter().map_err(Error::of_nftables)
}

/// Treats an error as success: the object exists already, or is gone already.
pub(crate) fn ignore<T>(harmless: Errno, result: Result<T, Errno>) -> Result<(), Errno> {
    result.map(drop).or_else(|errno| if errno == harmless { Ok(()) } else { Err(errno) })
}

/// A response of the kernel.
struct Message<'a> {
    kind: u16,
    flags: u16,
    /// Number of the corresponding request, counted from 1.
    number: u32,
    body: &'a [u8],
}

impl Message<'_> {
    /// The result of the request, if this message has one.
    fn outcome(&self) -> Option<Result<(), Errno>> {
        if ![ERROR, DONE].contains(&self.kind) {
            return None;
        }
        let code = self.body.first_chunk().map_or(0, |code| i32::from_ne_bytes(*code));
        Some(if code == 0 { Ok(()) } else { Err(Errno::from_raw_os_error(-code)) })
    }
}

/// Splits a datagram into messages. Each has a 16-byte `nlmsghdr` (length, type, flags, sequence number, port id).
fn messages(mut rest: &[u8]) -> impl Iterator<Item = Message<'_>> {
    std::iter::from_fn(move || {
        let length = u32::from_ne_bytes(*rest.first_chunk()?) as usize;
        let body = rest.get(16..length)?;
        let message = Message {
            kind: u16_at(rest, 4)?,
            flags: u16_at(rest, 6)?,
            number: u32::from_ne_bytes(*rest.get(8..)?.first_chunk()?),
            body,
        };
        rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some(message)
    })
}

fn u16_at(bytes: &[u8], at: usize) -> Option<u16> {
    bytes.get(at..)?.first_chunk().map(|two| u16::from_ne_bytes(*two))
}

/// Iterates over attributes: their types and contents.
pub(crate) fn attributes(mut rest: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    std::iter::from_fn(move || {
        let length = usize::from(u16_at(rest, 0)?);
        let attribute = (u16_at(rest, 2)? & KIND, rest.get(4..length)?);
        rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some(attribute)
    })
}

/// The content of the first attribute of a type.
pub(crate) fn find(encoded: &[u8], kind: u16) -> Option<&[u8]> {
    attributes(encoded).find(|(found, _)| *found == kind).map(|(_, value)| value)
}

/// Reads a number in native byte order, as rtnetlink sends it.
pub(crate) fn native(value: &[u8]) -> Option<u32> {
    value.first_chunk().map(|number| u32::from_ne_bytes(*number))
}

/// Reads a text without its final zero byte.
pub(crate) fn text(value: &[u8]) -> String {
    String::from_utf8_lossy(value).trim_end_matches('\0').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn netlink_attributes_round_trip() {
        let mut bytes = Vec::new();
        Attributes(&mut bytes).text(3, "eth0").native(4, 1500).nest(18, |inner| {
            inner.bytes(1, &[1, 2, 3]).big(2, 7);
        });
        let kinds: Vec<u16> = attributes(&bytes).map(|(kind, _)| kind).collect();
        assert_eq!(kinds, [3, 4, 18]);
        assert_eq!(find(&bytes, 3).map(text).as_deref(), Some("eth0"));
        assert_eq!(find(&bytes, 4).and_then(native), Some(1500));
        let inner = find(&bytes, 18).unwrap();
        assert_eq!((find(inner, 1), find(inner, 2)), (Some(&[1, 2, 3][..]), Some(&[0, 0, 0, 7][..])));
        assert_eq!(find(&bytes, 5), None);
        // Invalid lengths.
        for torn in [&bytes[..3], &[0, 0, 1, 0], &[1, 0, 1, 0], &[200, 0, 1, 0, 0]] {
            assert_eq!(attributes(torn).count(), 0, "{torn:?}");
        }
    }

    #[test]
    fn messages_are_numbered_and_the_last_one_is_acknowledged() {
        let mut batch = Batch::default();
        batch.add(16, CREATE, &[9; 4], |to| _ = to.bytes(1, &[1]));
        batch.add(17, 0, &[8; 4], |_| ());
        batch.acknowledge(2);
        let all: Vec<_> = messages(&batch.bytes).map(|m| (m.kind, m.flags, m.number, m.body.len())).collect();
        assert_eq!(all, [(16, REQUEST | CREATE, 1, 12), (17, REQUEST | ACK, 2, 4)]);
    }

    #[test]
    fn responses_and_errors_of_the_kernel_are_returned() {
        const GET_LINK: u16 = 18;
        let socket = Netlink::route().unwrap();
        let link = |index: i32| {
            let mut batch = Batch::default();
            let mut header = [0; 16];
            header[4..8].copy_from_slice(&index.to_ne_bytes());
            batch.add(GET_LINK, 0, &header, |_| ());
            socket.request(batch)
        };
        assert_eq!(link(1).map(|body| find(&body[16..], 3).map(text)), Ok(Some("lo".to_owned())));
        assert_eq!(link(i32::MAX), Err(Errno::NODEV));
        // Messages left from earlier responses don't interfere.
        let names = socket.dump(GET_LINK, &[0; 16], |_| (), |body| find(&body[16..], 3).map(text)).unwrap();
        assert!(names.contains(&"lo".to_owned()), "{names:?}");
    }
}
