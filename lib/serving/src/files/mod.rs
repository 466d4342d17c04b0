//! Serves sandbox files over HTTP: `/files/browse`, `/files/read`, `/files/download`, `/files/search`,
//! `/files/debug`, LIST_FILES and READ_FILE.
//!
//! All functions but [`download`] block, so call them on a thread for blocking work.

mod names;
mod resolved_path;
mod rotated;
mod search;

use std::io::{self, Read as _};
use std::time::Duration;

use http::Response;
use http::header::{CONTENT_DISPOSITION, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HeaderValue};
use serde_json::{Value, json};
use tokio::sync::mpsc;
use wire::query::Query;
use wire::v1;

use crate::body::Body;
use rotated::KeptOutput;

pub use names::AccountNames;
pub use resolved_path::{
    AttachedPath, AttachedPaths, Entry, FilesError, ResolvedPath, find, mode_text, segments,
};

/// Maximum number of bytes that one call returns. Mesos: at most 16 pages.
pub const MAX_READ: u64 = 16 * 4096;
/// Chunk size of a download.
const CHUNK_SIZE: usize = 64 << 10;
/// A client that reads nothing of its download for this long is disconnected. Until then it takes the memory of a few
/// chunks and no thread.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// A chunk of a file.
#[derive(Debug, PartialEq, Eq)]
pub struct Chunk {
    /// Offset in the file.
    pub offset: u64,
    /// Size of the whole file.
    pub size: u64,
    pub data: Vec<u8>,
}

impl ResolvedPath {
    /// Reads a chunk of the file. Without an offset it returns only the size, by which Mesos' web page finds the end.
    pub fn chunk(&self, offset: Option<u64>, length: Option<u64>) -> Result<Chunk, FilesError> {
        let chunk = self.next_chunk(offset, length)?;
        // Clients add the length of the data to their offset, so later data would be repeated in their output.
        if offset.is_some_and(|offset| offset < chunk.offset) {
            return Err(FilesError::Rotated { name: self.name(), next: chunk.offset });
        }
        Ok(chunk)
    }
}

fn resolve(attached: &AttachedPaths, query: &Query) -> Result<ResolvedPath, FilesError> {
    match query.get("path").filter(|path| !path.is_empty()) {
        Some(path) => find(attached, path),
        None => Err(FilesError::Bad("Expecting 'path=value' in query.\n".to_owned())),
    }
}

/// `/files/browse?path=`
///
/// # Errors
/// 400, 404 or 500, as in [`FilesError::status`]; the same holds for the other functions here.
pub fn browse(attached: &AttachedPaths, query: &Query) -> Result<Value, FilesError> {
    let entries = resolve(attached, query)?.list()?;
    let names = AccountNames::read();
    let describe = |Entry { path, stat }| {
        json!({
            "path": path,
            "nlink": stat.st_nlink,
            "size": stat.st_size,
            "mtime": stat.st_mtime,
            "mode": mode_text(stat.st_mode),
            "uid": names.user(stat.st_uid),
            "gid": names.group(stat.st_gid),
        })
    };
    Ok(entries.into_iter().map(describe).collect())
}

/// `/files/read?path=&offset=&length=&skip_removed=`
pub fn read(attached: &AttachedPaths, query: &Query) -> Result<Value, FilesError> {
    let (offset, length) = (number(query, "offset")?, number(query, "length")?);
    let path = resolve(attached, query)?;
    let chunk = match query.get("skip_removed") {
        Some("true") => path.next_chunk(offset, length)?,
        _ => path.chunk(offset, length)?,
    };
    Ok(json!({ "offset": chunk.offset, "data": text_of(chunk.data) }))
}

/// Parses a number; -1 means none.
fn number(query: &Query, name: &str) -> Result<Option<u64>, FilesError> {
    let Some(text) = query.get(name).filter(|text| !text.is_empty()) else { return Ok(None) };
    match text.parse::<i64>() {
        Ok(-1) => Ok(None),
        Ok(value) if value >= 0 => Ok(u64::try_from(value).ok()),
        Ok(_) => Err(FilesError::Bad(format!("Negative {name} provided: {text}.\n"))),
        Err(_) => Err(FilesError::Bad(format!("Failed to parse {name}: '{}'.\n", text.escape_default()))),
    }
}

/// Converts a chunk to text. A character that is cut at the end is left for the next call; invalid UTF-8 is replaced.
fn text_of(mut data: Vec<u8>) -> String {
    if let Err(error) = std::str::from_utf8(&data)
        && error.error_len().is_none()
        && error.valid_up_to() > 0
    {
        data.truncate(error.valid_up_to());
    }
    String::from_utf8_lossy(&data).into_owned()
}

/// `/files/debug`
pub fn debug(attached: &AttachedPaths) -> Value {
    attached.iter().map(|(path, real)| (path.clone(), Value::from(real.path().to_string_lossy()))).collect()
}

/// LIST_FILES
pub fn list_files(attached: &AttachedPaths, path: &str) -> Result<Vec<v1::FileInfo>, FilesError> {
    let entries = find(attached, path)?.list()?;
    let names = AccountNames::read();
    let info = |Entry { path, stat }| v1::FileInfo {
        path,
        nlink: i32::try_from(stat.st_nlink).ok(),
        size: u64::try_from(stat.st_size).ok(),
        mtime: Some(v1::TimeInfo { nanoseconds: stat.st_mtime.saturating_mul(1_000_000_000) }),
        mode: Some(stat.st_mode),
        uid: Some(names.user(stat.st_uid)),
        gid: Some(names.group(stat.st_gid)),
    };
    Ok(entries.into_iter().map(info).collect())
}

/// A download that is being sent.
#[derive(Debug)]
pub struct Download {
    /// Derived from the file extension.
    pub content_type: &'static str,
    /// Value of Content-Disposition, a valid header.
    pub disposition: String,
    /// The chunks of the file.
    pub parts: mpsc::Receiver<io::Result<Vec<u8>>>,
}

impl Download {
    /// The response; the file is read while it is sent.
    pub fn into_response(self) -> Response<Body> {
        let mut response = Response::new(Body::File(self.parts));
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(self.content_type));
        // A task's file must neither run on this server's origin nor be embedded by a page of another one.
        headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox; default-src 'none'"));
        headers.insert("cross-origin-resource-policy", HeaderValue::from_static("same-origin"));
        if let Ok(disposition) = HeaderValue::from_bytes(self.disposition.as_bytes()) {
            headers.insert(CONTENT_DISPOSITION, disposition);
        }
        response
    }
}

/// `/files/download?path=`: opens the file and reads it as fast as the client receives it. `disconnect` must close the
/// client's connection, so that an aborted download doesn't look complete. Rotated output is sent as one file.
pub async fn download(
    attached: AttachedPaths,
    query: Query,
    disconnect: impl FnOnce() + Send + 'static,
) -> Result<Download, FilesError> {
    let opening = background::spawn_blocking(move || {
        let path = resolve(&attached, &query)?;
        let name = path.name();
        path.into_kept().map(|file| (file, name))
    });
    let opened = opening.await.unwrap_or_else(|_| Err(FilesError::Bad("The file can't be read".to_owned())));
    let (file, name) = opened?;
    let (sender, parts) = mpsc::channel(1);
    background::spawn(send(file, sender, STALL_TIMEOUT, disconnect));
    let sanitize = |c: char| if c == '"' || c == '\\' || !(' '..='~').contains(&c) { '_' } else { c };
    let disposition = format!("attachment; filename=\"{}\"", name.chars().map(sanitize).collect::<String>());
    Ok(Download { content_type: content_type(&name), disposition, parts })
}

/// Reads a chunk whenever the client can receive one, and calls `disconnect` if it stalls. No thread waits for the client,
/// since the number of threads is limited.
async fn send(
    mut file: KeptOutput,
    parts: mpsc::Sender<io::Result<Vec<u8>>>,
    stall_timeout: Duration,
    disconnect: impl FnOnce(),
) {
    loop {
        let permit = match tokio::time::timeout(stall_timeout, parts.reserve()).await {
            Ok(Ok(permit)) => permit,
            // The client has disconnected.
            Ok(Err(_)) => return,
            Err(_) => {
                disconnect();
                return parts.closed().await;
            }
        };

        let reading = background::spawn_blocking(move || (read_part(&mut file), file));
        // This fails only when the server shuts down.
        let Ok((part, rest)) = reading.await else { return };
        file = rest;

        match part {
            Ok(part) if part.is_empty() => return,
            Ok(part) => permit.send(Ok(part)),
            Err(error) => return permit.send(Err(error)),
        }
    }
}

fn read_part(file: &mut KeptOutput) -> io::Result<Vec<u8>> {
    let mut part = vec![0; CHUNK_SIZE];
    let read = file.read(&mut part)?;
    part.truncate(read);
    Ok(part)
}

/// Content type by file extension.
pub(crate) fn content_type(name: &str) -> &'static str {
    match name.rsplit_once('.').map(|(_, extension)| extension) {
        Some("txt" | "log") => "text/plain",
        Some("html" | "htm") => "text/html",
        Some("css") => "text/css",
        Some("js") => "application/javascript",
        Some("json") => "application/json",
        Some("xml") => "text/xml",
        Some("csv") => "text/csv",
        Some("png") => "image/png",
        Some("gif") => "image/gif",
        Some("jpg" | "jpeg") => "image/jpeg",
        Some("svg") => "image/svg+xml",
        Some("pdf") => "application/pdf",
        Some("gz" | "tgz") => "application/gzip",
        Some("tar") => "application/x-tar",
        Some("zip") => "application/zip",
        _ => "application/octet-stream",
    }
}

#[cfg(test)]
mod tests;
