//! A web server for plain files, which can break off or stall a download, and functions that make archives for it.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use flate2::{Compression, Crc, write::GzEncoder};
use locking::lock;

use crate::OrFail;

/// A file and the faults with which it is served.
#[derive(Clone, Debug, Default)]
pub struct Served {
    pub content: Vec<u8>,
    /// Closes the connection after this many bytes of a response.
    pub breaks_after: Option<usize>,
    /// Sends nothing more after this many bytes of a response, but keeps the connection open.
    pub stalls_after: Option<usize>,
}

#[derive(Debug, Default)]
struct Content {
    files: BTreeMap<String, Served>,
    /// The requested paths, in order.
    requests: Vec<String>,
}

/// A server on the loopback interface. It runs until the test's process ends.
#[derive(Debug)]
pub struct FileServer {
    address: SocketAddr,
    content: Arc<Mutex<Content>>,
}

impl FileServer {
    /// Starts a server without files.
    #[must_use]
    pub fn start() -> FileServer {
        let listener = TcpListener::bind("127.0.0.1:0").or_fail("a port for files");
        let address = listener.local_addr().or_fail("its address");
        let content: Arc<Mutex<Content>> = Arc::default();
        let served = content.clone();
        thread::spawn(move || {
            for connection in listener.incoming().flatten() {
                let served = served.clone();
                thread::spawn(move || answer(connection, &served));
            }
        });
        FileServer { address, content }
    }

    /// Serves a file under a name and returns its URL.
    pub fn put(&self, name: &str, content: impl Into<Vec<u8>>) -> String {
        self.serve(name, Served { content: content.into(), ..Served::default() })
    }

    /// Like [`FileServer::put`], with optional faults.
    pub fn serve(&self, name: &str, file: Served) -> String {
        lock(&self.content).files.insert(format!("/{name}"), file);
        self.url(name)
    }

    /// The URL for a name, whether the file exists or not.
    #[must_use]
    pub fn url(&self, name: &str) -> String {
        format!("http://{}/{name}", self.address)
    }

    /// How often a file was requested.
    #[must_use]
    pub fn requests(&self, name: &str) -> usize {
        lock(&self.content).requests.iter().filter(|path| path[1..] == *name).count()
    }
}

/// Reads and answers one request. Returns `None` if the client has closed the connection.
fn answer(mut connection: TcpStream, content: &Mutex<Content>) -> Option<()> {
    let mut lines = BufReader::new(connection.try_clone().ok()?).lines();
    let path = lines.next()?.ok()?.split(' ').nth(1)?.to_owned();
    let mut from = 0;
    for line in lines.by_ref().map_while(Result::ok).take_while(|line| !line.is_empty()) {
        if let Some(range) = line.to_ascii_lowercase().strip_prefix("range: bytes=") {
            from = range.trim_end_matches('-').parse().ok()?;
        }
    }
    let file = {
        let mut content = lock(content);
        content.requests.push(path.clone());
        content.files.get(&path).cloned()
    };
    let Some(file) = file else {
        return connection
            .write_all(b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
            .ok();
    };
    let (whole, part) = (file.content.len(), &file.content[from..]);
    let mut head = match from {
        0 => "HTTP/1.1 200 OK\r\n".to_owned(),
        _ => format!("HTTP/1.1 206 Partial Content\r\nContent-Range: bytes {from}-{}/{whole}\r\n", whole - 1),
    };
    head += &format!("ETag: \"1\"\r\nContent-Length: {}\r\nConnection: close\r\n\r\n", part.len());
    connection.write_all(head.as_bytes()).ok()?;
    let end = file.breaks_after.or(file.stalls_after).unwrap_or(part.len()).min(part.len());
    connection.write_all(&part[..end]).ok()?;
    if file.stalls_after.is_some() {
        // Waits until the client gives up.
        let _ = connection.read(&mut [0; 1]);
    }
    Some(())
}

/// A tar archive of files by their names, including names that no archiver would write.
#[must_use]
pub fn tar(files: &[(&str, &str)]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (name, content) in files {
        let mut header = tar::Header::new_gnu();
        header.set_mode(0o755);
        header.set_size(content.len() as u64);
        header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
        header.set_cksum();
        builder.append(&header, content.as_bytes()).or_fail(name);
    }
    builder.into_inner().or_fail("a tar")
}

/// Compresses with gzip.
#[must_use]
pub fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).and_then(|()| encoder.finish()).or_fail("gzip")
}

/// An uncompressed zip archive of files by their names.
#[must_use]
pub fn zip(files: &[(&str, &str)]) -> Vec<u8> {
    let (mut bytes, mut directory) = (Vec::new(), Vec::new());
    let short = |number: usize| u16::try_from(number).or_fail("a small zip").to_le_bytes();
    let long = |number: usize| u32::try_from(number).or_fail("a small zip").to_le_bytes();
    for (name, content) in files {
        let mut sum = Crc::new();
        sum.update(content.as_bytes());
        let at = long(bytes.len());
        // Version, flags, method and time; sum and sizes; lengths of the name and of more fields.
        let mut common = vec![20, 0, 0, 0, 0, 0, 0, 0, 0x21, 0x54];
        common.extend(sum.sum().to_le_bytes());
        common.extend([long(content.len()), long(content.len())].concat());
        common.extend([short(name.len()), short(0)].concat());
        bytes.extend([&b"PK\x03\x04"[..], &common, name.as_bytes(), content.as_bytes()].concat());
        directory.extend([&b"PK\x01\x02\x14\x00"[..], &common, &[0; 10], &at, name.as_bytes()].concat());
    }
    let (count, at, size) = (short(files.len()), long(bytes.len()), long(directory.len()));
    bytes.extend(directory);
    bytes.extend([&b"PK\x05\x06\0\0\0\0"[..], &count, &count, &size, &at, &[0; 2]].concat());
    bytes
}
