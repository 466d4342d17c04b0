//! Connections of callers to a keeper: the one that started it, and any later ones.
use std::io::{self, ErrorKind, Read};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::time::{Duration, Instant};

use nix::sys::socket::{getsockopt, sockopt::PeerCredentials};
use rustix::fs::Mode;
use rustix::net::{SendFlags, send};

use crate::checks::CheckResults;
use crate::descriptors;
use crate::protocol::{Command, Decoder, Report, VERSION, encode};

/// Maximum number of callers; a new one replaces the oldest (an agent may restart often without closing its connections).
const MAX_CLIENTS: usize = 8;

/// Most unread bytes that are buffered for a caller; beyond that it is disconnected.
const MAX_BACKLOG: usize = 256 << 10;

struct Client {
    stream: UnixStream,
    decoder: Decoder,
    backlog: Vec<u8>,
    broken: bool,
}

/// All callers and the listening socket. A caller's index stays valid until [`Clients::drop_broken`].
pub(crate) struct Clients {
    listener: Option<UnixListener>,
    clients: Vec<Client>,
    /// The last announcement, which each new caller receives.
    last: Vec<u8>,
    /// The latest check results, which each new caller receives.
    results: Vec<u8>,
}

/// Descriptors to poll.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    Listener,
    Client(usize),
}

impl Clients {
    /// Sends the greeting to the first caller.
    pub(crate) fn new(first: UnixStream) -> Self {
        let mut clients = Self { listener: None, clients: Vec::new(), last: Vec::new(), results: Vec::new() };
        clients.greet(first);
        clients
    }

    /// Listens at `path`, which must lie in a directory that only root may enter.
    pub(crate) fn listen(&mut self, path: &Path) -> io::Result<()> {
        let listener = bind(path)?;
        listener.set_nonblocking(true)?;
        self.listener = Some(listener);
        Ok(())
    }

    /// The numbers of all open sockets.
    pub(crate) fn numbers(&self) -> Vec<RawFd> {
        self.sources().map(|(_, fd, _)| fd.as_raw_fd()).collect()
    }

    /// Sends a report to every caller, including later ones.
    pub(crate) fn announce(&mut self, report: &Report) {
        let Ok(frame) = encode(report) else { return };
        self.push_to_all(&frame);
        self.last = frame;
        self.results.clear();
    }

    /// Sends check results to every caller. Later callers receive the latest ones, until the next announcement.
    pub(crate) fn broadcast_results(&mut self, results: CheckResults) {
        let frame = encode(&Report::Checked(results)).unwrap_or_default();
        self.push_to_all(&frame);
        self.results = frame;
    }

    /// Sends a report to every current caller.
    pub(crate) fn broadcast(&mut self, report: &Report) {
        self.push_to_all(&encode(report).unwrap_or_default());
    }

    fn push_to_all(&mut self, frame: &[u8]) {
        self.clients.iter_mut().for_each(|client| client.push(frame));
    }

    /// Sends a report to one caller.
    pub(crate) fn reply(&mut self, index: usize, report: &Report) {
        if let (Some(client), Ok(frame)) = (self.clients.get_mut(index), encode(report)) {
            client.push(&frame);
        }
    }

    /// Descriptors to poll, and whether to wait for room to write as well.
    pub(crate) fn sources(&self) -> impl Iterator<Item = (Source, BorrowedFd<'_>, bool)> {
        let listener = self.listener.iter().map(|listener| (Source::Listener, listener.as_fd(), false));
        let clients = self.clients.iter().enumerate();
        listener.chain(clients.map(|(index, client)| {
            (Source::Client(index), client.stream.as_fd(), !client.backlog.is_empty())
        }))
    }

    /// Accepts a new caller, if it is trusted.
    pub(crate) fn accept(&mut self) {
        let Some(Ok((stream, _))) = self.listener.as_ref().map(UnixListener::accept) else { return };
        match is_trusted(&stream) {
            Ok(true) => self.greet(stream),
            Ok(false) => tracing::warn!("a caller of another user or pid namespace was rejected"),
            Err(error) => tracing::warn!(%error, "a caller could not be identified and was rejected"),
        }
    }

    /// Adds a caller, evicting the oldest one if there are too many, and sends it the greeting and the latest state.
    fn greet(&mut self, stream: UnixStream) {
        if stream.set_nonblocking(true).is_err() {
            return;
        }
        let is_full = self.clients.iter().filter(|client| !client.broken).count() >= MAX_CLIENTS;
        if let Some(oldest) = self.clients.iter_mut().find(|client| is_full && !client.broken) {
            oldest.broken = true;
        }
        let hello = Report::Hello { version: VERSION, keeper_pid: std::process::id() };
        let mut client = Client { stream, decoder: Decoder::default(), backlog: Vec::new(), broken: false };
        client.push(&encode(&hello).unwrap_or_default());
        client.push(&self.last);
        client.push(&self.results);
        self.clients.push(client);
    }

    /// Reads a caller's commands.
    pub(crate) fn read(&mut self, index: usize) -> Vec<Command> {
        let Some(client) = self.clients.get_mut(index) else { return Vec::new() };
        client.flush();
        read_commands(&client.stream, &mut client.decoder, &mut client.broken)
    }

    /// Hands a caller's connection over to a session. `None` when the caller has not read all reports yet.
    pub(crate) fn release(&mut self, index: usize) -> Option<UnixStream> {
        let client = self.clients.get_mut(index)?;
        client.flush();
        let is_flushed = client.backlog.is_empty() && !client.broken;
        let stream = if is_flushed { client.stream.try_clone().ok() } else { None };
        client.broken = true;
        stream
    }

    /// Removes callers that have disconnected; the others may get new indices.
    pub(crate) fn drop_broken(&mut self) {
        self.clients.retain(|client| !client.broken);
    }

    /// Waits for slow callers to read the last reports. All connections close when the keeper exits.
    pub(crate) fn finish(&mut self, timeout: Duration) {
        let deadline = Instant::now() + timeout;
        self.listener = None;
        self.drop_broken();
        for client in &mut self.clients {
            // A write timeout of zero is invalid.
            let left = deadline.saturating_duration_since(Instant::now()).max(Duration::from_millis(1));
            if !client.backlog.is_empty() && client.stream.set_write_timeout(Some(left)).is_ok() {
                let _ = client.stream.set_nonblocking(false);
                client.flush();
            }
        }
    }
}

impl Client {
    /// Queues a frame and sends what fits. Marks the caller as broken if too much stays unread.
    fn push(&mut self, frame: &[u8]) {
        if self.broken {
            return;
        }
        self.backlog.extend_from_slice(frame);
        self.flush();
        self.broken |= self.backlog.len() > MAX_BACKLOG;
    }

    fn flush(&mut self) {
        while !self.backlog.is_empty() && !self.broken {
            match send(&self.stream, &self.backlog, SendFlags::NOSIGNAL) {
                Ok(sent) => {
                    self.backlog.drain(..sent);
                }
                Err(rustix::io::Errno::AGAIN) => return,
                Err(rustix::io::Errno::INTR) => {}
                Err(_) => self.broken = true,
            }
        }
    }
}

/// Reads available bytes from a non-blocking connection. False when it is closed.
pub(super) fn read_available(mut stream: &UnixStream, decoder: &mut Decoder) -> bool {
    let mut buffer = [0; 1024];
    match stream.read(&mut buffer) {
        Ok(length) => {
            decoder.feed(&buffer[..length]);
            length > 0
        }
        Err(error) => matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted),
    }
}

/// Reads a caller's commands. Sets `closed` when no more can follow.
pub(super) fn read_commands(stream: &UnixStream, decoder: &mut Decoder, closed: &mut bool) -> Vec<Command> {
    *closed |= !read_available(stream, decoder);
    let mut commands = Vec::new();
    loop {
        match decoder.next() {
            Ok(Some(command)) => commands.push(command),
            Ok(None) => return commands,
            Err(error) => {
                tracing::warn!(%error, "disconnected a caller");
                *closed = true;
                return commands;
            }
        }
    }
}

/// Sends a report with descriptors over a connection that belongs to one request. It is short enough for the empty
/// buffer of the socket.
pub(super) fn send_report(caller: &UnixStream, report: &Report, fds: &[BorrowedFd<'_>]) -> io::Result<()> {
    descriptors::send(caller, &encode(report).map_err(io::Error::other)?, fds)
}

/// Creates a socket that only the keeper's user can access from the first moment. (A socket path has at most 107 bytes;
/// the path through a descriptor is always shorter.)
fn bind(path: &Path) -> io::Result<UnixListener> {
    let old_umask = rustix::process::umask(Mode::from_raw_mode(0o177));
    let listener = super::through_dir(path, |short| UnixListener::bind(short));
    rustix::process::umask(old_umask);
    listener
}

/// Whether the peer runs as the keeper's user, and not inside a container: a task on the host's files could find the
/// socket, but is in another pid namespace.
fn is_trusted(stream: &UnixStream) -> io::Result<bool> {
    let peer = getsockopt(stream, PeerCredentials)?;
    // A peer outside of this pid namespace has pid 0.
    if peer.uid() != rustix::process::geteuid().as_raw() || peer.pid() <= 0 {
        return Ok(false);
    }
    let keeper_namespace = std::fs::read_link("/proc/self/ns/pid")?;
    let peer_namespace = std::fs::read_link(format!("/proc/{}/ns/pid", peer.pid()))?;
    Ok(keeper_namespace == peer_namespace)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::Finding;
    use crate::outcome::{Failure, FailureKind, Stage};

    fn read_all(stream: &mut UnixStream, decoder: &mut Decoder) -> Vec<Report> {
        let mut buffer = [0; 4096];
        let length = stream.read(&mut buffer).unwrap();
        decoder.feed(&buffer[..length]);
        std::iter::from_fn(|| decoder.next().unwrap()).collect()
    }

    #[test]
    fn later_callers_receive_the_last_event() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("x".repeat(200)).join("keeper.sock");
        std::fs::create_dir(path.parent().unwrap()).unwrap();
        let (ours, _theirs) = UnixStream::pair().unwrap();
        let mut clients = Clients::new(ours);
        clients.listen(&path).unwrap();
        clients.announce(&Report::Started { pid: 7, at_ms: 1 });
        let mut late = super::super::through_dir(&path, |short| UnixStream::connect(short)).unwrap();
        clients.accept();
        let reports = read_all(&mut late, &mut Decoder::default());
        assert!(matches!(reports[..], [Report::Hello { .. }, Report::Started { pid: 7, .. }]), "{reports:?}");
    }

    #[test]
    fn later_callers_receive_the_last_check_results() {
        let results =
            |code| CheckResults { finding: Some(Finding::ExitCode(code)), ..CheckResults::default() };
        let mut clients = Clients::new(UnixStream::pair().unwrap().0);
        clients.announce(&Report::Started { pid: 7, at_ms: 1 });
        for code in [1, 2] {
            clients.broadcast_results(results(code));
        }
        let greeted = |clients: &mut Clients| {
            let (ours, mut theirs) = UnixStream::pair().unwrap();
            clients.greet(ours);
            read_all(&mut theirs, &mut Decoder::default()).split_off(1)
        };
        let started = Report::Started { pid: 7, at_ms: 1 };
        assert_eq!(greeted(&mut clients), [started, Report::Checked(results(2))]);
        let failed = Report::Failed(Failure::new(Stage::Exec, FailureKind::Host, "why"));
        clients.announce(&failed);
        assert_eq!(greeted(&mut clients), [failed]);
    }

    #[test]
    fn a_caller_that_does_not_read_is_disconnected() {
        let (ours, theirs) = UnixStream::pair().unwrap();
        let mut clients = Clients::new(ours);
        for at_ms in 0..200_000 {
            clients.broadcast(&Report::Started { pid: 7, at_ms });
        }
        clients.drop_broken();
        assert!(clients.clients.is_empty());
        drop(theirs);
    }

    #[test]
    fn responses_reach_their_caller_after_others_have_disconnected() {
        let (ours, mut theirs): (Vec<_>, Vec<_>) =
            (0..=MAX_CLIENTS).map(|_| UnixStream::pair().unwrap()).unzip();
        let mut ours = ours.into_iter();
        let mut clients = Clients::new(ours.next().unwrap());
        // The first client is replaced by the last one; the second one disconnects.
        ours.for_each(|stream| clients.greet(stream));
        drop(theirs.remove(1));
        let report = |at_ms| Report::Started { pid: 7, at_ms };
        clients.broadcast(&report(1));
        clients.reply(2, &report(2));
        let reports = read_all(&mut theirs[1], &mut Decoder::default());
        assert_eq!(reports[1..], [report(1), report(2)]);
        clients.drop_broken();
        assert_eq!(clients.clients.len(), MAX_CLIENTS - 1);
    }

    #[test]
    fn malformed_input_closes_the_connection() {
        let (ours, mut theirs) = UnixStream::pair().unwrap();
        let mut clients = Clients::new(ours);
        std::io::Write::write_all(&mut theirs, &[0xff; 64]).unwrap();
        assert!(clients.read(0).is_empty());
        clients.drop_broken();
        assert!(clients.clients.is_empty());
    }
}
