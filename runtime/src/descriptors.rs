//! Sends and receives file descriptors through Unix sockets.
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, ReturnFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};

/// Sends bytes, and at most three descriptors with them. Doesn't block on a socket whose buffer is empty.
pub(crate) fn send(socket: impl AsFd, bytes: &[u8], fds: &[BorrowedFd<'_>]) -> io::Result<()> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(3))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if !fds.is_empty() && !control.push(SendAncillaryMessage::ScmRights(fds)) {
        return Err(io::Error::from(io::ErrorKind::InvalidInput));
    }
    let parts = [IoSlice::new(bytes)];
    let sent =
        rustix::io::retry_on_intr(|| sendmsg(socket.as_fd(), &parts, &mut control, SendFlags::NOSIGNAL))?;
    if sent == bytes.len() { Ok(()) } else { Err(io::Error::from(io::ErrorKind::WriteZero)) }
}

/// Receives available data: the number of bytes (0 at the end), and the descriptors that came with them.
///
/// # Errors
/// `WouldBlock` when there is nothing.
pub fn receive(socket: impl AsFd, buffer: &mut [u8]) -> io::Result<(usize, Vec<OwnedFd>)> {
    receive_with(socket, buffer, RecvFlags::DONTWAIT).map(|(length, fds, _)| (length, fds))
}

/// Like [`receive`] with these flags; also returns those of the received message.
pub(crate) fn receive_with(
    socket: impl AsFd,
    buffer: &mut [u8],
    flags: RecvFlags,
) -> io::Result<(usize, Vec<OwnedFd>, ReturnFlags)> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(3))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let mut parts = [IoSliceMut::new(buffer)];
    let flags = RecvFlags::CMSG_CLOEXEC | flags;
    let received = rustix::io::retry_on_intr(|| recvmsg(socket.as_fd(), &mut parts, &mut control, flags))?;
    let fds = control.drain().flat_map(|message| match message {
        RecvAncillaryMessage::ScmRights(fds) => fds.collect::<Vec<_>>(),
        _ => Vec::new(),
    });
    let fds = fds.collect();
    Ok((received.bytes, fds, received.flags))
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::io::{Read, Write};
    use std::os::unix::net::UnixStream;

    use super::*;

    #[test]
    fn file_descriptors_are_passed_with_their_payload() {
        let (ours, theirs) = UnixStream::pair().unwrap();
        let mut buffer = [0; 16];
        assert_eq!(receive(&theirs, &mut buffer).unwrap_err().kind(), io::ErrorKind::WouldBlock);
        let (mut reader, writer) = io::pipe().unwrap();
        send(&ours, b"two", &[writer.as_fd(), ours.as_fd()]).unwrap();
        drop(writer);
        let (length, mut given) = receive(&theirs, &mut buffer).unwrap();
        assert_eq!((&buffer[..length], given.len()), (&b"two"[..], 2));
        File::from(given.remove(0)).write_all(b"x").unwrap();
        let mut text = String::new();
        reader.read_to_string(&mut text).unwrap();
        assert_eq!(text, "x");
        send(&ours, b"none", &[]).unwrap();
        assert!(matches!(receive(&theirs, &mut buffer), Ok((4, given)) if given.is_empty()));
        drop((ours, given));
        assert!(matches!(receive(&theirs, &mut buffer), Ok((0, _))));
    }
}
