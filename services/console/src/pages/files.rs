//! Logs and files of a task, which its agent sends through the master.

use axum::body::Body;
use axum::extract::Path;
use axum::response::{IntoResponse, Response};
use client::delegated::RequestError;
use client::{Chunk, File};
use futures_util::stream::unfold;
use http::StatusCode;
use http::header::{CONTENT_DISPOSITION, HeaderValue};
use model::log_search::{LogSearch, Matches, RESPONSE_TIMEOUT};
use model::overview::{Task, TaskDetails};
use model::sandbox::FILES;
use sdk::http::HttpRequest;
use serde_json::json;
use wire::query::encode;

use super::{link, log_wait, task, task_link};
use crate::amounts::bytes;
use crate::frame::{NavItem, error_page, headers, plain_error};
use crate::log_text::{Line, Reader};
use crate::parts::Time;
use crate::session::PageRequest;
use crate::time;

/// Maximum bytes and lines of a log that a page initially shows.
const INITIAL_BYTES: u64 = 32 << 10;
const MAX_LINES: usize = 1000;
/// Maximum bytes per request. Mesos: agents send no more.
const MAX_READ: u64 = 64 << 10;
/// Maximum number of listed files per directory.
const MAX_FILES: usize = 200;

/// The last lines of a log.
pub struct Log {
    pub name: String,
    pub lines: Vec<Line>,
    /// URL-encoded escape codes with which further output continues.
    pub codes: String,
    /// Whether the last line is still incomplete.
    pub is_open: bool,
    /// Offsets of the first line, and after the last one.
    pub start: u64,
    pub end: u64,
    pub size: String,
    /// Address from which the script gets further output.
    pub more: String,
    pub download: String,
}

impl Log {
    /// The last `MAX_LINES` whole lines of a chunk. `end` is the offset in the file after the chunk.
    pub fn new(task: &Task, file: &str, chunk: &Chunk, end: u64) -> Log {
        let here = task_link(&task.framework_id, &task.id);
        // With agent and executor the master needn't look up the task each time the script asks for more.
        let more = [("file", file), ("agent", task.agent_id.as_str()), ("executor", executor_id(task))];
        let skipped_bytes = first_line_start(chunk);
        let text = &chunk.data[skipped_bytes..];
        let (mut lines, codes) = styled_lines(text);
        let hidden_lines = lines.len().saturating_sub(MAX_LINES);
        let hidden_bytes: usize = text.split_inclusive('\n').take(hidden_lines).map(str::len).sum();
        Log {
            name: file.to_owned(),
            lines: lines.split_off(hidden_lines),
            start: chunk.offset + (skipped_bytes + hidden_bytes) as u64,
            codes,
            is_open: !chunk.data.is_empty() && !chunk.data.ends_with('\n'),
            end,
            size: bytes(end as f64),
            more: link(&format!("{here}/log"), &more),
            download: link(&format!("{here}/download"), &[("file", file)]),
        }
    }
}

/// Position of the first whole line. A chunk from the middle of a file begins with an incomplete one.
fn first_line_start(chunk: &Chunk) -> usize {
    if chunk.offset > 0 { chunk.data.find('\n').map_or(0, |at| at + 1) } else { 0 }
}

/// The lines of some output, and the URL-encoded escape codes that must precede the next chunk.
fn styled_lines(output: &str) -> (Vec<Line>, String) {
    let mut reader = Reader::default();
    let lines = output.split_inclusive('\n').map(|line| reader.line(line)).collect();
    (lines, encode(&reader.resume_codes()))
}

/// A file or directory of a sandbox.
pub struct FileRow {
    pub name: String,
    pub href: String,
    pub size: String,
    pub changed: Time,
    pub download: Option<String>,
}

impl FileRow {
    /// `here` is the address of the task's page.
    pub fn new(here: &str, directory: &str, file: &File, now: f64) -> FileRow {
        let name = file.path.rsplit('/').next().unwrap_or_default();
        let path = if directory.is_empty() { name.to_owned() } else { format!("{directory}/{name}") };
        let is_dir = file.mode.starts_with('d');
        let kind = if is_dir { "folder" } else { "file" };
        let anchor = if is_dir { "#files" } else { "#log" };
        FileRow {
            name: if is_dir { format!("{name}/") } else { name.to_owned() },
            href: link(here, &[(kind, &path)]) + anchor,
            size: if is_dir { String::new() } else { bytes(file.size) },
            changed: Time::ago(file.mtime, now),
            download: (!is_dir).then(|| link(&format!("{here}/download"), &[("file", &path)])),
        }
    }
}

/// The listed files of a directory.
pub struct Files {
    pub rows: Vec<FileRow>,
    /// Number of files that are not listed.
    pub more: usize,
}

/// Path of a request about a file or directory in a task's sandbox.
pub(super) fn sandbox_path(task: &Task, operation: &str, path: &str) -> String {
    let path =
        format!("{}/{path}", model::sandbox::sandbox_path(&task.framework_id, executor_id(task), &task.id));
    format!("/agent/{}/files/{operation}?path={}", encode(&task.agent_id), encode(path.trim_end_matches('/')))
}

fn executor_id(task: &Task) -> &str {
    task.details.as_ref().map_or("", |details| &details.executor_id)
}

/// Reads a file from an offset, or its end if there is none. Also returns the offset after the chunk.
async fn read(
    request: &PageRequest,
    task: &Task,
    file: &str,
    offset: Option<u64>,
) -> Result<(Chunk, u64), RequestError> {
    let master = request.master();
    let path = sandbox_path(task, "read", file);
    // Without an offset, the response has only the size.
    let size = master.get::<Chunk>(&path).await?.offset;

    let offset = match offset {
        Some(offset) if offset <= size => offset,
        // The log was rotated, so this is a new file.
        Some(_) => 0,
        None => size.saturating_sub(INITIAL_BYTES),
    };
    let length = (size - offset).min(MAX_READ);
    if length == 0 {
        return Ok((Chunk { offset, data: String::new() }, offset));
    }

    let path = format!("{path}&offset={offset}&length={length}&skip_removed=true");
    let chunk: Chunk = master.get(&path).await?;
    let end = end_in_file(&chunk, length.min(size.saturating_sub(chunk.offset)));
    Ok((chunk, end))
}

/// The offset of the oldest output that rotation has kept, where a download starts; 0 if it is unknown.
async fn first_offset(request: &PageRequest, task: &Task, file: &str) -> u64 {
    let path = format!("{}&offset=0&length=1&skip_removed=true", sandbox_path(task, "read", file));
    request.master().get::<Chunk>(&path).await.map_or(0, |chunk| chunk.offset)
}

/// Searches a file on its agent.
pub async fn search(
    request: &PageRequest,
    task: &Task,
    file: &str,
    search: &LogSearch,
) -> Result<Matches, RequestError> {
    let path = format!("{}&{}", sandbox_path(task, "search", file), search.query());
    request.master().get_within(&path, RESPONSE_TIMEOUT).await
}

/// The offset in the file after a chunk. If a character is cut at the end, the next chunk begins with it. Invalid UTF-8
/// was replaced by characters of another length, so the length of the text can't be used.
fn end_in_file(chunk: &Chunk, requested_length: u64) -> u64 {
    let is_replaced = chunk.data.contains(char::REPLACEMENT_CHARACTER);
    chunk.offset + if is_replaced { requested_length } else { chunk.data.len() as u64 }
}

/// The end of a file, or of both stdout and stderr if `file` is empty.
pub async fn logs(request: &PageRequest, task: &Task, file: &str) -> Result<Vec<Log>, RequestError> {
    let end_of = async |file: &str| {
        let (chunk, end) = read(request, task, file, None).await?;
        let start = if chunk.offset > 0 { first_offset(request, task, file).await } else { 0 };
        Ok(Log { size: bytes(end.saturating_sub(start) as f64), ..Log::new(task, file, &chunk, end) })
    };
    if !file.is_empty() {
        return Ok(vec![end_of(file).await?]);
    }
    match tokio::join!(end_of("stdout"), end_of("stderr")) {
        // Some executors write only one of them.
        (Err(RequestError::Refused(StatusCode::NOT_FOUND, _)), Ok(log))
        | (Ok(log), Err(RequestError::Refused(StatusCode::NOT_FOUND, _))) => Ok(vec![log]),
        (output, errors) => Ok(vec![output?, errors?]),
    }
}

/// Lists a directory of the sandbox.
pub async fn list(request: &PageRequest, task: &Task, directory: &str) -> Result<Files, RequestError> {
    let files: Vec<File> = request.master().get(&sandbox_path(task, "browse", directory)).await?;
    let here = task_link(&task.framework_id, &task.id);
    let now = time::now();
    let rows = files.iter().take(MAX_FILES).map(|file| FileRow::new(&here, directory, file, now));
    Ok(Files { rows: rows.collect(), more: files.len().saturating_sub(MAX_FILES) })
}

/// Waits some seconds for new output, and returns it to the script that follows a log. The script passes `codes` from one response to the next request,
/// since a chunk may end within a style or an escape sequence.
pub async fn log(request: PageRequest, Path((framework, task_id)): Path<(String, String)>) -> Response {
    let chunk = async {
        let offset: u64 = request.parameter("offset").and_then(|text| text.parse().ok()).unwrap_or(0);
        let task = match (request.query.get("agent"), request.query.get("executor")) {
            (Some(agent), Some(executor)) => Task {
                id: task_id,
                framework_id: framework,
                agent_id: agent.to_owned(),
                details: Some(TaskDetails { executor_id: executor.to_owned(), ..Default::default() }),
                ..Default::default()
            },
            _ => task::find(&request, &framework, &task_id).await?,
        };

        let file = request.parameter("file").unwrap_or("stdout");
        if FILES.contains(&file) {
            let sizes = FILES.map(|name| (name == file).then_some(offset));
            log_wait::for_output(&request, &log_wait::task_path(&task, sizes)).await;
        }
        let (mut chunk, end) = read(&request, &task, file, Some(offset)).await?;
        if chunk.offset > offset {
            chunk.data.insert_str(0, &format!("\n[log rotation removed {} bytes]\n", chunk.offset - offset));
        }
        Ok::<_, RequestError>((chunk, end))
    };

    match chunk.await {
        Ok((chunk, end)) => {
            let resume_codes = request.query.get("codes").unwrap_or_default();
            let (lines, codes) = styled_lines(&format!("{resume_codes}{}", chunk.data));
            let part = json!({"end": end, "data": chunk.data, "lines": lines, "codes": codes});
            (headers(wire::media::JSON), part.to_string()).into_response()
        }
        Err(why) => plain_error(&why),
    }
}

/// Streams a whole file.
pub async fn download(request: PageRequest, Path((framework, task_id)): Path<(String, String)>) -> Response {
    let file = request.parameter("file").unwrap_or("stdout");
    let opening = async {
        let task = task::find(&request, &framework, &task_id).await?;
        request.master().open(HttpRequest::get(sandbox_path(&task, "download", file))).await
    };
    let opened = match opening.await {
        Ok(opened) => opened,
        Err(why) => return error_page(&request, NavItem::Other, "file", &why),
    };
    let parts = unfold(opened, |mut opened| async move {
        let part = opened.next().await.transpose()?;
        Some((part, opened))
    });
    let name = file.rsplit('/').next().unwrap_or_default();
    // Other characters could break out of the quoted file name in the header.
    let plain = |c: char| if c.is_ascii_alphanumeric() || "._- ".contains(c) { c } else { '_' };
    let ascii_name: String = name.chars().map(plain).collect();
    let disposition = format!("attachment; filename=\"{ascii_name}\"; filename*=UTF-8''{}", encode(name));
    let mut response = (headers("application/octet-stream"), Body::from_stream(parts)).into_response();
    if let Ok(disposition) = HeaderValue::from_bytes(disposition.as_bytes()) {
        response.headers_mut().insert(CONTENT_DISPOSITION, disposition);
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_tail_starts_at_a_line_boundary() {
        let ids = json!({"id": "t", "framework_id": "F", "agent_id": "S 0", "executor_id": "t"});
        let task: Task = serde_json::from_value(ids).unwrap();
        let log = |offset, data: &str| {
            let chunk = Chunk { offset, data: data.to_owned() };
            Log::new(&task, "stdout", &chunk, end_in_file(&chunk, 0))
        };
        let cut = log(100, "lf a line\nWARN two\nERROR three\n");
        let lines: Vec<_> = cut.lines.iter().map(|line| (line.level, line.text())).collect();
        assert_eq!(lines, [("w", "WARN two".to_owned()), ("e", "ERROR three".to_owned())]);
        let more = "/ui/task/F/t/log?file=stdout&agent=S%200&executor=t";
        assert_eq!((cut.end, cut.more.as_str()), (131, more));
        assert_eq!(
            (log(0, "one\ntwo").lines.len(), log(0, "one\ntwo").is_open, cut.is_open),
            (2, true, false)
        );
        let many = log(0, &"\n".repeat(5000));
        assert_eq!((many.lines.len(), many.start, cut.start), (MAX_LINES, 4000, 110));
    }

    #[test]
    fn log_continues_from_the_previous_offset() {
        for (data, length, end) in [
            ("gr\u{fc}n\n", 6, 106),
            // Cut after half of the third character.
            ("gr", 3, 102),
            // Text in Latin-1.
            ("gr\u{fffd}n\n", 5, 105),
        ] {
            let chunk = Chunk { offset: 100, data: data.to_owned() };
            assert_eq!(end_in_file(&chunk, length), end, "{data}");
        }
    }
}
