//! A small HTTP/1.1 client that shows exactly what a server sent: no redirects, no retries, one connection for each
//! request.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;

use serde_json::Value;
use wire::recordio::Decoder;

use crate::OrFail;
use crate::eventually::default_timeout;

pub const JSON: &str = "application/json";
/// Maximum length of one record in a stream.
const MAX_RECORD: usize = 64 << 20;
/// Timeout of [`get_index`] for a server that may be unreachable.
const INDEX_TIMEOUT: Duration = Duration::from_secs(5);

/// An HTTP response.
#[derive(Clone, Debug)]
pub struct Reply {
    pub status: u16,
    /// Header fields, names in lower case.
    pub headers: Vec<(String, String)>,
    /// The body with its transfer encoding removed.
    pub body: Vec<u8>,
}

impl Reply {
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    #[track_caller]
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).or_fail(format!("{} is JSON: {}", self.status, self.text()))
    }

    /// The first header field with that name.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(n, _)| n == name).map(|(_, value)| value.as_str())
    }

    /// Fails the test unless the status code is this one.
    #[track_caller]
    pub fn expect(self, status: u16) -> Reply {
        assert_eq!(self.status, status, "{}", self.text());
        self
    }
}

/// An HTTP request.
#[derive(Clone, Debug)]
pub struct Request<'a> {
    method: &'a str,
    path: &'a str,
    headers: Vec<(&'a str, String)>,
    body: Vec<u8>,
    timeout: Duration,
}

impl<'a> Request<'a> {
    pub fn new(method: &'a str, path: &'a str) -> Request<'a> {
        Request { method, path, headers: Vec::new(), body: Vec::new(), timeout: default_timeout() }
    }

    /// POST of a JSON body. Accepts JSON.
    pub fn post(path: &'a str, body: &Value) -> Request<'a> {
        let body = body.to_string().into_bytes();
        Request::new("POST", path).body(body).header("Content-Type", JSON).header("Accept", JSON)
    }

    #[must_use]
    pub fn header(mut self, name: &'a str, value: impl Into<String>) -> Request<'a> {
        self.headers.push((name, value.into()));
        self
    }

    /// Sets the timeout for connecting and for each read.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Request<'a> {
        self.timeout = timeout;
        self
    }

    #[must_use]
    pub fn body(mut self, body: impl Into<Vec<u8>>) -> Request<'a> {
        self.body = body.into();
        self
    }

    /// Sends the request and reads the whole response.
    pub fn send(&self, to: SocketAddr) -> io::Result<Reply> {
        let (mut reply, mut body) = self.start(to)?;
        body.read_to_end(&mut reply.body)?;
        Ok(reply)
    }

    /// Sends the request and reads the head of the response.
    fn start(&self, to: SocketAddr) -> io::Result<(Reply, Body)> {
        let mut socket = TcpStream::connect_timeout(&to, self.timeout)?;
        socket.set_read_timeout(Some(self.timeout))?;
        let mut head = format!("{} {} HTTP/1.1\r\nConnection: close\r\n", self.method, self.path);
        if !self.headers.iter().any(|(name, _)| name.eq_ignore_ascii_case("host")) {
            head.push_str(&format!("Host: {to}\r\n"));
        }
        for (name, value) in &self.headers {
            head.push_str(&format!("{name}: {value}\r\n"));
        }
        head.push_str(&format!("Content-Length: {}\r\n\r\n", self.body.len()));
        let message = [head.as_bytes(), &self.body].concat();
        // A server may respond and close the connection before it has read a body that it refuses.
        let sent = socket.write_all(&message);
        let mut reader = BufReader::new(socket);
        let reply = match (read_head(&mut reader), sent) {
            (Ok(reply), _) => reply,
            (Err(_), Err(error)) | (Err(error), Ok(())) => return Err(error),
        };
        let length = match (reply.header("transfer-encoding"), reply.header("content-length")) {
            _ if reply.status == 204 || self.method == "HEAD" => Length::Known(0),
            (Some("chunked"), _) => Length::Chunk { left: 0, first: true },
            (_, Some(length)) => Length::Known(length.parse().map_err(io::Error::other)?),
            _ => Length::ToEnd,
        };
        Ok((reply, Body { reader, length }))
    }

    /// Sends the request and returns the records of the response. They are read only when the caller iterates over them.
    pub fn records(&self, to: SocketAddr) -> io::Result<(Reply, Records)> {
        let (reply, body) = self.start(to)?;
        Ok((reply, Records { body, decoder: Decoder::new(MAX_RECORD) }))
    }

    /// Sends the request. If the response is a stream, a thread reads its records.
    pub fn stream(&self, to: SocketAddr) -> io::Result<(Reply, Option<Stream>)> {
        let (mut reply, mut body) = self.start(to)?;
        if reply.status != 200 {
            body.read_to_end(&mut reply.body)?;
            return Ok((reply, None));
        }
        let socket = body.reader.get_ref().try_clone()?;
        let mut records = Records { body, decoder: Decoder::new(MAX_RECORD) };
        let records = std::iter::from_fn(move || records.next().ok());
        Ok((reply, Some(Stream::read(socket, records)?)))
    }

    /// Sends the request; a thread reads the data of its server-sent events.
    pub fn events(&self, to: SocketAddr) -> io::Result<Stream> {
        let (reply, body) = self.start(to)?;
        if reply.status != 200 {
            return Err(io::Error::other(format!("the answer is {}", reply.status)));
        }
        let socket = body.reader.get_ref().try_clone()?;
        let lines = BufReader::new(body).lines().map_while(Result::ok);
        let data = lines.filter_map(|line| Some(line.strip_prefix("data:")?.as_bytes().to_vec()));
        Stream::read(socket, data)
    }
}

/// Records of a stream, read only when the caller takes the next one.
pub struct Records {
    body: Body,
    decoder: Decoder,
}

impl Records {
    /// Waits for the next record. Returns `UnexpectedEof` at the end of the stream.
    #[expect(clippy::should_implement_trait, reason = "no iterator: the end is an error like others")]
    pub fn next(&mut self) -> io::Result<Vec<u8>> {
        let mut piece = [0; 16 << 10];
        loop {
            if let Some(record) = self.decoder.next().map_err(io::Error::other)? {
                return Ok(record.into());
            }
            match self.body.read(&mut piece)? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                length => self.decoder.push(&piece[..length]),
            }
        }
    }
}

/// Records of a stream, in order. The connection is closed when this is dropped.
#[derive(Debug)]
pub struct Stream {
    records: Receiver<Value>,
    socket: TcpStream,
}

/// Result of waiting for a record.
#[derive(Clone, Debug, PartialEq)]
pub enum Next {
    Record(Value),
    /// No record arrived within the limit.
    Timeout,
    /// The stream has ended.
    End,
}

impl Stream {
    /// Starts a thread that reads the records.
    fn read(socket: TcpStream, all: impl Iterator<Item = Vec<u8>> + Send + 'static) -> io::Result<Stream> {
        socket.set_read_timeout(None)?;
        let (sender, records) = mpsc::channel();
        std::thread::spawn(move || {
            for record in all {
                let event = serde_json::from_slice(&record).or_fail("a record is JSON");
                if sender.send(event).is_err() {
                    return;
                }
            }
        });
        Ok(Stream { records, socket })
    }

    pub fn next(&self, limit: Duration) -> Next {
        match self.records.recv_timeout(limit) {
            Ok(record) => Next::Record(record),
            Err(mpsc::RecvTimeoutError::Timeout) => Next::Timeout,
            Err(mpsc::RecvTimeoutError::Disconnected) => Next::End,
        }
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        // The other side may have closed it already.
        let _ = self.socket.shutdown(Shutdown::Both);
    }
}

fn read_line(reader: &mut impl BufRead) -> io::Result<String> {
    let mut line = String::new();
    if reader.read_line(&mut line)? == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(line.trim_end().to_owned())
}

fn read_head(reader: &mut impl BufRead) -> io::Result<Reply> {
    let first = read_line(reader)?;
    let status = first.strip_prefix("HTTP/1.1 ").and_then(|rest| rest.get(..3)?.parse().ok());
    let status = status.ok_or_else(|| io::Error::other(format!("no status line: {first}")))?;
    let mut headers = Vec::new();
    loop {
        let field = read_line(reader)?;
        let Some((name, value)) = field.split_once(':') else { break };
        headers.push((name.to_lowercase(), value.trim().to_owned()));
    }
    Ok(Reply { status, headers, body: Vec::new() })
}

/// How much of a body is still to come.
enum Length {
    Known(usize),
    Chunk { left: usize, first: bool },
    ToEnd,
}

struct Body {
    reader: BufReader<TcpStream>,
    length: Length,
}

impl Body {
    /// Reads the size line of the next chunk; false after the last.
    fn next_chunk(&mut self, first: bool) -> io::Result<bool> {
        if !first {
            read_line(&mut self.reader)?;
        }
        let size = read_line(&mut self.reader)?;
        let size = usize::from_str_radix(size.split(';').next().unwrap_or_default(), 16)
            .map_err(io::Error::other)?;
        self.length = if size == 0 { Length::Known(0) } else { Length::Chunk { left: size, first: false } };
        Ok(size > 0)
    }
}

impl Read for Body {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if let Length::Chunk { left: 0, first } = self.length
            && !self.next_chunk(first)?
        {
            return Ok(0);
        }
        let left = match &mut self.length {
            Length::ToEnd => return self.reader.read(into),
            Length::Known(left) | Length::Chunk { left, .. } => left,
        };
        let limit = into.len().min(*left);
        let length = self.reader.read(&mut into[..limit])?;
        if length == 0 && limit > 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        *left -= length;
        Ok(length)
    }
}

#[track_caller]
pub fn get(to: SocketAddr, path: &str) -> Reply {
    Request::new("GET", path).send(to).or_fail(format!("GET http://{to}{path}"))
}

#[track_caller]
pub fn post(to: SocketAddr, path: &str, body: &Value) -> Reply {
    Request::post(path, body).send(to).or_fail(format!("POST http://{to}{path}"))
}

/// The content of `/` without surrounding white space; none if the server is unreachable or reports an error.
pub fn get_index(at: SocketAddr) -> Option<String> {
    let reply = Request::new("GET", "/").timeout(testkit::timeout(INDEX_TIMEOUT)).send(at).ok()?;
    (reply.status == 200).then(|| reply.text().trim().to_owned())
}
