//! A TCP proxy between two processes that can stall, slow down or cut their connections.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::OrFail;

/// Interval at which a stalled connection checks whether it may continue.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Maximum number of bytes in one read.
const MAX_READ: usize = 16 << 10;

/// A TCP proxy for one address. Ends, with all its connections, when dropped.
#[derive(Debug)]
pub struct Proxy {
    address: SocketAddr,
    shared: Arc<Shared>,
    listener: Option<JoinHandle<()>>,
}

#[derive(Debug)]
struct Shared {
    target: Mutex<SocketAddr>,
    is_stalled: AtomicBool,
    /// Bandwidth in bytes per second, for each direction of each connection; 0 means no limit.
    rate: AtomicU64,
    /// Delay of each piece, in nanoseconds.
    delay: AtomicU64,
    /// Text in a response that stalls the proxy.
    stall_text: Mutex<Option<Vec<u8>>>,
    /// Number of bytes that pass before all connections are cut; [`u64::MAX`] means never.
    bytes_until_cut: AtomicU64,
    passed: AtomicU64,
    accepted: AtomicU64,
    is_stopping: AtomicBool,
    /// Connections up to this number are stalled for ever.
    stalled_up_to: AtomicU64,
    /// Connections up to this number are never disturbed.
    protected_up_to: AtomicU64,
    /// Sockets with the numbers of their connections.
    sockets: Mutex<Vec<(u64, TcpStream)>>,
}

impl Proxy {
    /// Starts a proxy for an address that forwards everything.
    #[track_caller]
    pub fn to(target: SocketAddr) -> Proxy {
        let listener = TcpListener::bind("127.0.0.1:0").or_fail("an address for a proxy");
        let address = listener.local_addr().or_fail("the address of a proxy");
        let shared = Arc::new(Shared {
            target: Mutex::new(target),
            is_stalled: AtomicBool::new(false),
            rate: AtomicU64::new(0),
            delay: AtomicU64::new(0),
            stall_text: Mutex::default(),
            bytes_until_cut: AtomicU64::new(u64::MAX),
            passed: AtomicU64::new(0),
            accepted: AtomicU64::new(0),
            is_stopping: AtomicBool::new(false),
            stalled_up_to: AtomicU64::new(0),
            protected_up_to: AtomicU64::new(0),
            sockets: Mutex::default(),
        });
        let state = shared.clone();
        let thread = std::thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                if state.is_stopping.load(Ordering::SeqCst) {
                    return;
                }
                let number = state.accepted.fetch_add(1, Ordering::SeqCst) + 1;
                // If the target can't be reached, the client's connection is closed.
                let _ = connect(&state, number, &socket);
            }
        });
        Proxy { address, shared, listener: Some(thread) }
    }

    /// The proxy's own address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Stalls all traffic without closing a connection. New connections are still accepted.
    pub fn stall(&self) {
        self.shared.is_stalled.store(true, Ordering::SeqCst);
    }

    /// Lets traffic pass again, including the bytes that were held back.
    pub fn release(&self) {
        self.shared.is_stalled.store(false, Ordering::SeqCst);
    }

    /// Stalls all open connections for ever. New ones work.
    pub fn stall_open(&self) {
        self.shared.stalled_up_to.store(self.accepted(), Ordering::SeqCst);
    }

    /// Stalls the next connection for ever. Later ones work.
    pub fn stall_next(&self) {
        self.shared.stalled_up_to.store(self.accepted() + 1, Ordering::SeqCst);
    }

    /// Protects all open connections: only later ones are stalled, slowed down or cut.
    pub fn protect_open(&self) {
        self.shared.protected_up_to.store(self.accepted(), Ordering::SeqCst);
    }

    /// Limits the bandwidth of each connection, in bytes per second for each direction; 0 means no limit.
    pub fn slow_down(&self, bytes_per_second: u64) {
        self.shared.rate.store(bytes_per_second, Ordering::SeqCst);
    }

    /// Delays every piece by this time, one after the other.
    pub fn delay(&self, time: Duration) {
        self.shared.delay.store(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX), Ordering::SeqCst);
    }

    /// Stalls all traffic before the first response that contains these bytes, once.
    pub fn stall_at(&self, text: &[u8]) {
        *self.shared.stall_text() = Some(text.to_vec());
    }

    /// Whether all traffic is stalled.
    pub fn is_stalled(&self) -> bool {
        self.shared.is_stalled.load(Ordering::SeqCst)
    }

    /// The address that new connections go to.
    pub fn target(&self) -> SocketAddr {
        self.shared.target()
    }

    /// Cuts all connections and sends new ones to another address.
    pub fn redirect(&self, target: SocketAddr) {
        *self.shared.target.lock().unwrap_or_else(PoisonError::into_inner) = target;
        self.cut();
    }

    /// Cuts all connections, even in the middle of a message.
    pub fn cut(&self) {
        self.shared.cut();
    }

    /// Cuts all connections after this many more bytes.
    pub fn cut_after(&self, bytes: u64) {
        self.shared.bytes_until_cut.store(bytes, Ordering::SeqCst);
    }

    /// Number of bytes that have passed so far.
    pub fn passed(&self) -> u64 {
        self.shared.passed.load(Ordering::SeqCst)
    }

    /// Number of connections that were accepted so far.
    pub fn accepted(&self) -> u64 {
        self.shared.accepted.load(Ordering::SeqCst)
    }
}

impl Shared {
    fn target(&self) -> SocketAddr {
        *self.target.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn stall_text(&self) -> std::sync::MutexGuard<'_, Option<Vec<u8>>> {
        self.stall_text.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn sockets(&self) -> std::sync::MutexGuard<'_, Vec<(u64, TcpStream)>> {
        self.sockets.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_protected(&self, number: u64) -> bool {
        number <= self.protected_up_to.load(Ordering::SeqCst)
    }

    fn cut(&self) {
        for (_, socket) in self.sockets().extract_if(.., |(number, _)| !self.is_protected(*number)) {
            // The socket may be closed already.
            let _ = socket.shutdown(Shutdown::Both);
        }
    }

    /// Returns how many of `length` bytes may pass before the cut, and counts them.
    fn allow(&self, number: u64, length: usize) -> usize {
        let left = self.bytes_until_cut.load(Ordering::SeqCst);
        if left == u64::MAX || self.is_protected(number) {
            return length;
        }
        let allowed = length.min(usize::try_from(left).unwrap_or(usize::MAX));
        self.bytes_until_cut.store(left - allowed as u64, Ordering::SeqCst);
        allowed
    }
}

fn connect(shared: &Arc<Shared>, number: u64, client: &TcpStream) -> io::Result<()> {
    let server = TcpStream::connect(shared.target())?;
    for socket in [client, &server] {
        socket.set_nodelay(true)?;
        shared.sockets().push((number, socket.try_clone()?));
    }
    let directions = [(client.try_clone()?, server.try_clone()?, false), (server, client.try_clone()?, true)];
    for (from, to, is_response) in directions {
        let shared = shared.clone();
        std::thread::spawn(move || {
            let _ = forward(&shared, number, (&from, &to), is_response);
            let _ = to.shutdown(Shutdown::Write);
        });
    }
    Ok(())
}

fn forward(
    shared: &Shared,
    number: u64,
    (mut from, mut to): (&TcpStream, &TcpStream),
    is_response: bool,
) -> io::Result<()> {
    let mut piece = [0; MAX_READ];
    loop {
        wait_while_stalled(shared, number)?;
        let rate = if shared.is_protected(number) { 0 } else { shared.rate.load(Ordering::SeqCst) };
        let limit = match rate {
            0 => MAX_READ,
            // The bytes of a tenth of a second.
            rate => usize::try_from(rate / 10).unwrap_or(MAX_READ).clamp(1, MAX_READ),
        };
        let length = from.read(&mut piece[..limit])?;
        if is_response && shared.stall_text().take_if(|text| contains(&piece[..length], text)).is_some() {
            shared.is_stalled.store(true, Ordering::SeqCst);
        }
        let delay = Duration::from_nanos(shared.delay.load(Ordering::SeqCst));
        if !delay.is_zero() {
            std::thread::park_timeout(delay);
        }
        // The proxy may have been stalled meanwhile.
        wait_while_stalled(shared, number)?;
        if length == 0 {
            return Ok(());
        }
        let allowed = shared.allow(number, length);
        to.write_all(&piece[..allowed])?;
        shared.passed.fetch_add(allowed as u64, Ordering::SeqCst);
        if allowed < length {
            shared.bytes_until_cut.store(u64::MAX, Ordering::SeqCst);
            shared.cut();
            return Ok(());
        }
        if rate > 0 {
            std::thread::park_timeout(Duration::from_secs_f64(length as f64 / rate as f64));
        }
    }
}

fn contains(piece: &[u8], text: &[u8]) -> bool {
    piece.windows(text.len().max(1)).any(|part| part == text)
}

fn wait_while_stalled(shared: &Shared, number: u64) -> io::Result<()> {
    let is_stalled =
        || shared.is_stalled.load(Ordering::SeqCst) || number <= shared.stalled_up_to.load(Ordering::SeqCst);
    while is_stalled() && !shared.is_protected(number) {
        if shared.is_stopping.load(Ordering::SeqCst) {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        std::thread::park_timeout(POLL_INTERVAL);
    }
    Ok(())
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.shared.is_stopping.store(true, Ordering::SeqCst);
        self.shared.protected_up_to.store(0, Ordering::SeqCst);
        self.shared.cut();
        // Wakes the listening thread.
        let woken = TcpStream::connect(self.address);
        if let (Some(thread), Ok(_)) = (self.listener.take(), woken) {
            let _ = thread.join();
        }
    }
}
