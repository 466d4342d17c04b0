//! An async connection to a container's keeper, the per-container shim.

use std::io;
use std::os::fd::OwnedFd;

use runtime::protocol::{self, Command, Decoder, Report};
use runtime::receive_with_descriptors;
use tokio::io::{AsyncWriteExt, Interest};
use tokio::net::UnixStream;

pub(super) struct KeeperConnection {
    pub(super) stream: UnixStream,
    decoder: Decoder,
    /// Descriptors that came with the reports so far.
    pub(super) descriptors: Vec<OwnedFd>,
}

impl KeeperConnection {
    pub(super) fn new(stream: std::os::unix::net::UnixStream) -> io::Result<KeeperConnection> {
        stream.set_nonblocking(true)?;
        let stream = UnixStream::from_std(stream)?;
        Ok(KeeperConnection { stream, decoder: Decoder::default(), descriptors: Vec::new() })
    }

    /// Receives the next report. Cancel safe.
    pub(super) async fn report(&mut self) -> io::Result<Report> {
        loop {
            if let Some(report) = self.decoder.next().map_err(io::Error::other)? {
                return Ok(report);
            }
            let mut buffer = [0; 1024];
            let receive = || receive_with_descriptors(&self.stream, &mut buffer);
            let (length, descriptors) = self.stream.async_io(Interest::READABLE, receive).await?;
            if length == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            self.decoder.feed(&buffer[..length]);
            self.descriptors.extend(descriptors);
        }
    }

    pub(super) async fn send(&mut self, command: &Command) -> io::Result<()> {
        let frame = protocol::encode(command).map_err(io::Error::other)?;
        self.stream.write_all(&frame).await
    }
}
