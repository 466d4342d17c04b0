//! A small ZooKeeper client for tests: it creates, lists, reads and removes nodes. Also reads the transaction logs of
//! the servers.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Timeout for a server's response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Types of requests, which are also the types of logged transactions.
const DELETE: i32 = 2;
const GET_DATA: i32 = 4;
const GET_CHILDREN: i32 = 8;
const CREATE: i32 = 1;
const SET_DATA: i32 = 5;
/// Node type: persistent and sequential.
const SEQUENTIAL: i32 = 2;
/// All permissions of a node.
const ALL: i32 = 31;
const MULTI: i32 = 14;
const CREATE_2: i32 = 15;
const ERROR: i32 = -1;
const CLOSE: i32 = -11;
/// Length of the header of a transaction log: magic number, version and database id.
const FILE_HEAD: usize = 16;

/// A session with one server. Ends when dropped.
#[derive(Debug)]
pub struct Client {
    socket: TcpStream,
    last_request: i32,
}

impl Client {
    /// Opens a session.
    ///
    /// # Errors
    /// The server doesn't respond in time, or is unavailable.
    pub fn connect(server: SocketAddr) -> io::Result<Client> {
        let timeout = testkit::timeout(RESPONSE_TIMEOUT);
        let socket = TcpStream::connect_timeout(&server, timeout)?;
        socket.set_read_timeout(Some(timeout))?;
        let mut client = Client { socket, last_request: 0 };
        // Protocol version, last known transaction, timeout in ms, and no former session with its password.
        let mut hello = [0i32.to_be_bytes().to_vec(), 0i64.to_be_bytes().to_vec()].concat();
        hello.extend([10_000i32.to_be_bytes().to_vec(), 0i64.to_be_bytes().to_vec()].concat());
        hello.extend([16i32.to_be_bytes().to_vec(), vec![0; 16]].concat());
        client.send(&hello)?;
        client.receive()?;
        Ok(client)
    }

    /// Creates a sequential node that everybody may access, and returns its path.
    pub fn create_sequential(&mut self, path: &str) -> io::Result<String> {
        self.create_sequential_with(path, "")
    }

    /// The same with a content.
    pub fn create_sequential_with(&mut self, path: &str, content: &str) -> io::Result<String> {
        let acl_count = 1i32.to_be_bytes();
        let open = [acl_count.to_vec(), ALL.to_be_bytes().to_vec(), text("world"), text("anyone")].concat();
        let node = [text(path), text(content), open, SEQUENTIAL.to_be_bytes().to_vec()].concat();
        let answer = self.request(CREATE, &node)?;
        Bytes(&answer).text().map(str::to_owned).ok_or_else(invalid_response)
    }

    /// The names of a node's children.
    ///
    /// # Errors
    /// There is no such node, or the server doesn't respond.
    pub fn children(&mut self, path: &str) -> io::Result<Vec<String>> {
        let answer = self.request(GET_CHILDREN, &[text(path), vec![0]].concat())?;
        let mut rest = Bytes(&answer);
        let count = rest.int().ok_or_else(invalid_response)?;
        (0..count).map(|_| rest.text().map(str::to_owned).ok_or_else(invalid_response)).collect()
    }

    /// The content of a node.
    pub fn content(&mut self, path: &str) -> io::Result<Vec<u8>> {
        let answer = self.request(GET_DATA, &[text(path), vec![0]].concat())?;
        Ok(Bytes(&answer).buffer().ok_or_else(invalid_response)?.to_vec())
    }

    /// Removes a node.
    pub fn remove(&mut self, path: &str) -> io::Result<()> {
        self.request(DELETE, &[text(path), (-1i32).to_be_bytes().to_vec()].concat()).map(drop)
    }

    fn request(&mut self, kind: i32, what: &[u8]) -> io::Result<Vec<u8>> {
        self.last_request += 1;
        let head = [self.last_request.to_be_bytes(), kind.to_be_bytes()].concat();
        self.send(&[&head, what].concat())?;
        let answer = self.receive()?;
        let mut rest = Bytes(&answer);
        let (_number, _zxid, error) = (rest.int(), rest.long(), rest.int().ok_or_else(invalid_response)?);
        match error {
            0 => Ok(rest.0.to_vec()),
            error => Err(io::Error::other(format!("ZooKeeper's error {error}"))),
        }
    }

    fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        let length = i32::try_from(bytes.len()).map_err(io::Error::other)?;
        self.socket.write_all(&[&length.to_be_bytes(), bytes].concat())
    }

    fn receive(&mut self) -> io::Result<Vec<u8>> {
        let mut length = [0; 4];
        self.socket.read_exact(&mut length)?;
        let length = usize::try_from(i32::from_be_bytes(length)).map_err(io::Error::other)?;
        let mut answer = vec![0; length];
        self.socket.read_exact(&mut answer)?;
        Ok(answer)
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        // Without this request the session would end later, by its timeout.
        let _ = self.send(&[0i32.to_be_bytes(), CLOSE.to_be_bytes()].concat());
    }
}

fn text(text: &str) -> Vec<u8> {
    let length = i32::try_from(text.len()).unwrap_or(0);
    [&length.to_be_bytes(), text.as_bytes()].concat()
}

fn invalid_response() -> io::Error {
    io::Error::other("an answer that doesn't fit")
}

/// A transaction of a session, in the ensemble's order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    /// The transaction's id, which increases with each one.
    pub zxid: i64,
    /// The session that sent it.
    pub session: i64,
    /// New contents of nodes by path.
    pub contents: BTreeMap<String, Vec<u8>>,
    /// Whether it was a multi-operation transaction that the ensemble refused as a whole.
    pub refused: bool,
}

/// All transactions in a server's data directory, in order. The server may be running.
pub fn transactions(data: &Path) -> io::Result<Vec<Transaction>> {
    let mut all = BTreeMap::new();
    let entries = fs::read_dir(data.join("version-2"))?.flatten().map(|entry| entry.path());
    let is_log =
        |path: &PathBuf| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("log."));
    for file in entries.filter(is_log) {
        let bytes = written_part(&file)?;
        let mut rest = Bytes(bytes.get(FILE_HEAD..).unwrap_or_default());
        while let Some(transaction) = record(&mut rest) {
            all.insert(transaction.zxid, transaction);
        }
    }
    Ok(all.into_values().collect())
}

/// The content of a log without the zeros at its end: ZooKeeper allocates 64 MB at a time.
fn written_part(path: &Path) -> io::Result<Vec<u8>> {
    let mut file = File::open(path)?;
    let end = rustix::fs::seek(&file, rustix::fs::SeekFrom::Hole(0))?;
    file.rewind()?;
    let mut bytes = Vec::new();
    file.take(end).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Parses one transaction. Returns none at the end of the log, which is zeros.
fn record(rest: &mut Bytes<'_>) -> Option<Transaction> {
    let _sum = rest.long()?;
    let mut entry = Bytes(rest.buffer()?);
    let _end = rest.take(1)?;
    let (session, _number, zxid) = (entry.long()?, entry.int()?, entry.long()?);
    let (_time, kind) = (entry.long()?, entry.int()?);
    let mut transaction = Transaction { zxid, session, contents: BTreeMap::new(), refused: false };
    if kind == MULTI {
        let count = entry.int()?;
        for _ in 0..count {
            let (kind, part) = (entry.int()?, entry.buffer()?);
            transaction.refused |= kind == ERROR;
            transaction.contents.extend(written(kind, part));
        }
        if transaction.refused {
            transaction.contents.clear();
        }
    } else {
        transaction.contents.extend(written(kind, entry.0));
    }
    Some(transaction)
}

/// The path and content of a node, if the operation wrote one.
fn written(kind: i32, part: &[u8]) -> Option<(String, Vec<u8>)> {
    let mut part = Bytes(part);
    let with_content = [CREATE, CREATE_2, SET_DATA].contains(&kind);
    let path = with_content.then(|| part.text())??.to_owned();
    Some((path, part.buffer()?.to_vec()))
}

/// The bytes that are still to be parsed.
struct Bytes<'a>(&'a [u8]);

impl<'a> Bytes<'a> {
    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(taken)
    }

    fn int(&mut self) -> Option<i32> {
        self.take(4)?.try_into().ok().map(i32::from_be_bytes)
    }

    fn long(&mut self) -> Option<i64> {
        self.take(8)?.try_into().ok().map(i64::from_be_bytes)
    }

    /// Reads a length and that many bytes. A negative length, which stands for a missing buffer, counts as zero.
    fn buffer(&mut self) -> Option<&'a [u8]> {
        let length = usize::try_from(self.int()?.max(0)).ok()?;
        self.take(length)
    }

    fn text(&mut self) -> Option<&'a str> {
        std::str::from_utf8(self.buffer()?).ok()
    }
}
