//! Finds the server name (SNI) of a connection without consuming any of its bytes.

use std::io;
use std::time::Duration;

use rustls::server::Acceptor;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

/// Timeout for the whole ClientHello, as in the handshake of the ingress.
const HELLO_TIMEOUT: Duration = Duration::from_secs(10);
/// Sizes of the buffer in bytes. The first has room for a ClientHello with post-quantum keys.
const FIRST_SIZE: usize = 4 << 10;
const MAX_SIZE: usize = 32 << 10;
/// A socket with unread bytes is always readable, so the rest of a ClientHello is polled for, with a growing pause.
const FIRST_PAUSE: Duration = Duration::from_millis(1);
const MAX_PAUSE: Duration = Duration::from_millis(100);
/// The first byte of a TLS connection.
const HANDSHAKE_RECORD: u8 = 0x16;

/// What the first bytes of a connection say about its destination.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Destination {
    Name(String),
    /// TLS without SNI, or another protocol.
    Unnamed,
    /// An invalid or oversized ClientHello, which may name any host.
    Unreadable,
}

/// Waits for the client's first message. Fails if the client leaves or is too slow.
pub(super) async fn peek_destination(stream: &TcpStream) -> io::Result<Destination> {
    timeout(HELLO_TIMEOUT, peek_until_complete(stream)).await?
}

async fn peek_until_complete(stream: &TcpStream) -> io::Result<Destination> {
    // A silent client costs no buffer.
    stream.readable().await?;

    let mut buffer = vec![0; FIRST_SIZE];
    let mut pause = FIRST_PAUSE;
    let mut parsed_length = 0;
    loop {
        let length = stream.peek(&mut buffer).await?;
        if length == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }

        if length > parsed_length
            && let Some(destination) = parse(&buffer[..length])
        {
            return Ok(destination);
        }
        parsed_length = length;

        if length == MAX_SIZE {
            return Ok(Destination::Unreadable);
        }
        if length == buffer.len() {
            buffer.resize(length * 2, 0);
        } else {
            sleep(pause).await;
            pause = MAX_PAUSE.min(pause * 2);
        }
    }
}

/// Parses the start of a connection; `None` if more bytes are needed.
fn parse(mut bytes: &[u8]) -> Option<Destination> {
    if *bytes.first()? != HANDSHAKE_RECORD {
        return Some(Destination::Unnamed);
    }
    let mut acceptor = Acceptor::default();
    while !bytes.is_empty() {
        if !matches!(acceptor.read_tls(&mut bytes), Ok(1..)) {
            return Some(Destination::Unreadable);
        }
        match acceptor.accept() {
            Ok(Some(accepted)) => {
                let name = accepted.client_hello().server_name().map(str::to_owned);
                return Some(name.map_or(Destination::Unnamed, Destination::Name));
            }
            Ok(None) => {}
            Err(_) => return Some(Destination::Unreadable),
        }
    }
    None
}
