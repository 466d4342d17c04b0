//! Both sides of HTTP/2 without a library, so that tests can send what no library would: any frame, and gRPC messages
//! that are truncated, too long or invalid.

use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use crate::OrFail;
use crate::eventually::default_timeout;

/// The connection preface of a client.
pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// Frame type DATA.
pub const DATA: u8 = 0;
/// Frame type HEADERS.
pub const HEADERS: u8 = 1;
/// Frame type RST_STREAM.
pub const RESET: u8 = 3;
/// Frame type SETTINGS.
pub const SETTINGS: u8 = 4;
/// Frame type PING.
pub const PING: u8 = 6;
/// Frame type GOAWAY.
pub const GOAWAY: u8 = 7;
/// Frame type WINDOW_UPDATE.
pub const WINDOW_UPDATE: u8 = 8;
/// Frame type CONTINUATION.
pub const CONTINUATION: u8 = 9;
/// Flag END_STREAM; on SETTINGS and PING: ACK.
pub const END_STREAM: u8 = 1;
/// Flag END_HEADERS.
pub const END_HEADERS: u8 = 4;
/// The first stream that a client opens.
pub const STREAM: u32 = 1;
/// Default maximum size of a frame in bytes.
const MAX_FRAME: usize = 16 << 10;
/// Initial flow-control window of a stream and of a connection.
const WINDOW: usize = 65_535;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    pub kind: u8,
    pub flags: u8,
    /// The stream's id; 0 for the connection.
    pub stream: u32,
    pub payload: Vec<u8>,
}

/// Encodes a frame.
pub fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    frame_with_length(payload.len(), kind, flags, stream, payload)
}

/// Encodes a frame with any value in its length field.
pub fn frame_with_length(length: usize, kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(length).or_fail("a length").to_be_bytes();
    let head = [&length[1..], &[kind, flags], &stream.to_be_bytes()].concat();
    [&head, payload].concat()
}

/// Encodes a header field for HPACK as a literal, without compression.
pub fn field(name: &str, value: &str) -> Vec<u8> {
    let text = |text: &str| {
        let length = u8::try_from(text.len()).ok().filter(|length| *length < 127).or_fail("a short text");
        [&[length], text.as_bytes()].concat()
    };
    [vec![0], text(name), text(value)].concat()
}

/// Encodes a gRPC message with its correct length.
pub fn message(flag: u8, bytes: &[u8]) -> Vec<u8> {
    let length = u32::try_from(bytes.len()).or_fail("a length");
    message_with_length(flag, length, bytes)
}

/// Encodes a gRPC message with any value in its length field.
pub fn message_with_length(flag: u8, length: u32, bytes: &[u8]) -> Vec<u8> {
    [&[flag], &length.to_be_bytes()[..], bytes].concat()
}

/// The client's or the server's side of a connection.
#[derive(Debug)]
pub struct Connection {
    socket: TcpStream,
    /// Bytes that the other side's flow-control windows still allow, on [`STREAM`] and on the connection.
    windows: [usize; 2],
    /// The initial window of a stream.
    initial: usize,
}

impl Connection {
    /// Connects as a client without sending anything.
    #[track_caller]
    pub fn connect(address: SocketAddr) -> Connection {
        Connection::from_socket(TcpStream::connect_timeout(&address, default_timeout()).or_fail("connecting"))
    }

    /// Takes over a socket.
    #[track_caller]
    pub fn from_socket(socket: TcpStream) -> Connection {
        socket.set_read_timeout(Some(default_timeout())).or_fail("a timeout");
        socket.set_write_timeout(Some(default_timeout())).or_fail("a timeout");
        Connection { socket, windows: [WINDOW; 2], initial: WINDOW }
    }

    /// Sends a client's preface and settings.
    pub fn send_preface(&mut self) -> &mut Connection {
        self.send(PREFACE);
        self.send(&frame(SETTINGS, 0, 0, &[]));
        self
    }

    /// Calls a gRPC method on a stream. The caller sends the messages.
    pub fn call(&mut self, stream: u32, path: &str) {
        let fields = [
            (":method", "POST"),
            (":scheme", "http"),
            (":path", path),
            (":authority", "test"),
            ("content-type", "application/grpc"),
            ("te", "trailers"),
        ];
        let fields: Vec<u8> = fields.iter().flat_map(|(name, value)| field(name, value)).collect();
        self.send(&frame(HEADERS, END_HEADERS, stream, &fields));
    }

    /// Sends a server's settings, and waits until the client has opened [`STREAM`]. What a later frame means depends on
    /// that.
    pub fn accept_client(&mut self) -> io::Result<()> {
        let mut preface = [0; PREFACE.len()];
        self.socket.read_exact(&mut preface)?;
        self.send(&frame(SETTINGS, 0, 0, &[]));
        while self.next()?.kind != HEADERS {}
        Ok(())
    }

    /// As [`Connection::accept_client`], and responds with status 200.
    pub fn accept_stream(&mut self) -> io::Result<()> {
        self.accept_client()?;
        let fields = [field(":status", "200"), field("content-type", "application/grpc")].concat();
        self.send(&frame(HEADERS, END_HEADERS, STREAM, &fields));
        Ok(())
    }

    /// Sends raw bytes. Errors are ignored: the other side may have closed the connection, which reading the next frame
    /// shows.
    pub fn send(&mut self, bytes: &[u8]) {
        let _ = self.socket.write_all(bytes);
    }

    /// Sends bytes in [`DATA`] frames on [`STREAM`], as many as flow control allows, until the other side ends the
    /// stream.
    pub fn send_data(&mut self, bytes: &[u8], last: bool) {
        let mut rest = bytes;
        while !rest.is_empty() {
            let limit = rest.len().min(MAX_FRAME).min(self.windows[0]).min(self.windows[1]);
            if limit == 0 {
                match self.next() {
                    Ok(frame) if frame.kind == RESET || frame.kind == GOAWAY => break,
                    Ok(_) => continue,
                    Err(_) => break,
                }
            }
            let (part, after) = rest.split_at(limit);
            let flags = if last && after.is_empty() { END_STREAM } else { 0 };
            if self.socket.write_all(&frame(DATA, flags, STREAM, part)).is_err() {
                break;
            }
            self.windows = self.windows.map(|window| window - limit);
            rest = after;
        }
    }

    /// Reads the next frame. On the way it answers settings and pings and updates the flow-control windows.
    #[expect(clippy::should_implement_trait, reason = "no iterator: the end is an error like others")]
    pub fn next(&mut self) -> io::Result<Frame> {
        let mut head = [0; 9];
        self.socket.read_exact(&mut head)?;
        let [a, b, c, kind, flags, rest @ ..] = head;
        let mut payload = vec![0; usize::try_from(u32::from_be_bytes([0, a, b, c])).or_fail("a length")];
        self.socket.read_exact(&mut payload)?;
        let frame = Frame { kind, flags, stream: u32::from_be_bytes(rest) & 0x7fff_ffff, payload };
        match (kind, flags & END_STREAM) {
            (SETTINGS, 0) => self.settings(&frame.payload),
            (PING, 0) => {
                self.send(&self::frame(PING, END_STREAM, 0, &frame.payload));
            }
            (WINDOW_UPDATE, _) => {
                let more = frame.payload.as_slice().try_into().map(u32::from_be_bytes).unwrap_or(0);
                self.windows[usize::from(frame.stream == 0)] += usize::try_from(more).or_fail("a window");
            }
            _ => {}
        }
        Ok(frame)
    }

    fn settings(&mut self, payload: &[u8]) {
        const INITIAL_WINDOW: u16 = 4;
        for setting in payload.chunks_exact(6) {
            if let [a, b, rest @ ..] = setting
                && u16::from_be_bytes([*a, *b]) == INITIAL_WINDOW
            {
                let window = rest.try_into().map(u32::from_be_bytes).unwrap_or(0);
                let initial = usize::try_from(window).or_fail("a window");
                // RFC 9113: the new setting changes the window by the difference, also on an open stream.
                self.windows[0] = (self.windows[0] + initial).saturating_sub(self.initial);
                self.initial = initial;
            }
        }
        self.send(&frame(SETTINGS, END_STREAM, 0, &[]));
    }

    /// Waits until the other side has ended [`STREAM`] or the connection. Fails if neither happens in time.
    pub fn wait_for_end(&mut self) -> io::Result<()> {
        loop {
            match self.next() {
                Ok(frame) if frame.stream == STREAM && frame.flags & END_STREAM == END_STREAM => {
                    return Ok(());
                }
                Ok(frame) if [RESET, GOAWAY].contains(&frame.kind) => return Ok(()),
                Ok(_) => {}
                Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) => {
                    return Err(error);
                }
                Err(_) => return Ok(()),
            }
        }
    }

    /// Waits for a gRPC message that lies in one frame, and returns the first one without its header.
    pub fn message(&mut self) -> io::Result<Vec<u8>> {
        loop {
            let frame = self.next()?;
            if frame.kind == DATA && frame.payload.len() > 5 {
                let (head, rest) = frame.payload.split_at(5);
                let length = head[1..].try_into().map(u32::from_be_bytes).unwrap_or(0);
                let length = usize::try_from(length).unwrap_or(rest.len()).min(rest.len());
                return Ok(rest[..length].to_vec());
            }
            if frame.kind == RESET
                || frame.kind == GOAWAY
                || frame.stream == STREAM && frame.flags & END_STREAM == END_STREAM
            {
                return Err(io::Error::other(format!("instead of a message: {frame:?}")));
            }
        }
    }

    /// Returns the socket for other uses.
    pub fn into_socket(self) -> TcpStream {
        self.socket
    }

    /// Sets the read timeout.
    #[track_caller]
    pub fn set_timeout(&mut self, limit: Duration) {
        self.socket.set_read_timeout(Some(limit)).or_fail("a timeout");
    }
}
