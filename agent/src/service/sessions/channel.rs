//! Asynchronous I/O on a pipe or terminal.

use std::io;
use std::os::fd::OwnedFd;

use runtime::WindowSize;
use rustix::io::Errno;
use rustix::termios::{Winsize, tcsetwinsize};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// The capacity of a pipe, and so the most output in one message. Bulk data costs a thread switch for each.
pub(super) const PIPE_SIZE: usize = 256 << 10;

/// One end of a pipe or terminal.
#[derive(Debug)]
pub(super) struct Channel(AsyncFd<OwnedFd>);

impl Channel {
    // The descriptor is owned and stays open as long as this; the newer function needs `unsafe`.
    #[allow(deprecated)]
    pub(super) fn new(descriptor: OwnedFd) -> io::Result<Channel> {
        rustix::io::ioctl_fionbio(&descriptor, true)?;
        // A terminal has no such size.
        let _ = rustix::pipe::fcntl_setpipe_size(&descriptor, PIPE_SIZE);
        AsyncFd::new(descriptor).map(Channel)
    }

    /// Waits for data; 0 bytes at the end.
    pub(super) async fn read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.async_io(Interest::READABLE, |descriptor| read(descriptor, buffer)).await
    }

    /// Reads available data without waiting.
    pub(super) fn read_now(&self, buffer: &mut [u8]) -> io::Result<usize> {
        read(self.0.get_ref(), buffer)
    }

    /// Writes all bytes, and waits while the pipe is full.
    pub(super) async fn write(&self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let write = |descriptor: &OwnedFd| Ok(rustix::io::write(descriptor, bytes)?);
            let written = self.0.async_io(Interest::WRITABLE, write).await?;
            bytes = &bytes[written..];
        }
        Ok(())
    }

    /// Changes the size of a terminal, which notifies its programs.
    pub(super) fn resize(&self, size: WindowSize) -> io::Result<()> {
        let size = Winsize { ws_row: size.rows, ws_col: size.columns, ws_xpixel: 0, ws_ypixel: 0 };
        Ok(tcsetwinsize(self.0.get_ref(), size)?)
    }
}

fn read(descriptor: &OwnedFd, buffer: &mut [u8]) -> io::Result<usize> {
    match rustix::io::read(descriptor, buffer) {
        // No process has the terminal open anymore.
        Err(Errno::IO) => Ok(0),
        read => Ok(read?),
    }
}

#[cfg(test)]
mod tests {
    use rustix::pipe::{PipeFlags, pipe_with};

    use super::*;

    #[tokio::test]
    async fn a_pipe_is_read_to_its_end() {
        let (theirs, ours) = pipe_with(PipeFlags::CLOEXEC).unwrap();
        let (reader, writer) = (Channel::new(theirs).unwrap(), Channel::new(ours).unwrap());
        // More than a pipe holds.
        let sent = vec![7; 1 << 20];
        let write = async {
            writer.write(&sent).await.unwrap();
            drop(writer);
        };
        let read = async {
            let (mut all, mut buffer) = (0, [0; 4096]);
            loop {
                match reader.read(&mut buffer).await.unwrap() {
                    0 => return all,
                    length => all += length,
                }
            }
        };
        assert_eq!(tokio::join!(write, read).1, 1 << 20);
        assert_eq!(reader.read_now(&mut [0]).unwrap(), 0);
    }

    #[tokio::test]
    async fn nonblocking_read_returns_immediately() {
        let (theirs, _ours) = pipe_with(PipeFlags::CLOEXEC).unwrap();
        let empty = Channel::new(theirs).unwrap().read_now(&mut [0]).unwrap_err();
        assert_eq!(empty.kind(), io::ErrorKind::WouldBlock);
    }
}
