//! Reads files in a task's sandbox through its agent.

use std::time::Duration;

use api::responses::parse;
use http::StatusCode;
use http_client::HttpRequest;
use model::log_search::{LogSearch, Matches, RESPONSE_TIMEOUT};
use model::sandbox::{MAX_WAIT, Waited, sandbox_path, wait_query};
use wire::media::{self, ContentType};
use wire::v1::agent::response::ReadFile;
use wire::v1::agent::{Call, Response, call};

use super::{AgentClient, call_request, escape};
use crate::error::{Error, Result};

/// Mesos returns at most 16 pages per read.
pub const CHUNK: u64 = 64 << 10;
const READ_TIMEOUT: Duration = Duration::from_secs(10);

api::responses! {
    /// `/files/read`. If the query has no offset, `offset` is the size of the file.
    struct TextChunk { data: String, offset: Option<u64> }
}

/// The sandbox of a task in the latest run of its executor.
#[derive(Clone, Debug)]
pub struct Sandbox {
    pub agent: AgentClient,
    path: String,
}

#[derive(Debug, Default)]
pub struct FileChunk {
    /// Empty at the end of the file.
    pub data: Vec<u8>,
    /// Size of the whole file, if the agent reports it.
    pub size: Option<u64>,
    /// Bytes from the offset on that log rotation has removed. If there are any, `data` is empty.
    pub removed: u64,
}

impl Sandbox {
    pub fn of_task(agent: AgentClient, framework: &str, executor: &str, task: &str) -> Sandbox {
        Sandbox { agent, path: sandbox_path(framework, executor, task) }
    }

    /// None if there is no such file.
    pub async fn size(&self, file: &str) -> Result<Option<u64>> {
        Ok(self.read_text(file, "").await?.and_then(|chunk| chunk.offset))
    }

    /// Reads a chunk, which is empty if there is no such file. READ_FILE returns exact bytes; agents without it only
    /// have `/files/read`, which returns text.
    pub async fn read(&self, file: &str, offset: u64) -> Result<FileChunk> {
        let path = format!("{}/{file}", self.path);
        let call = Call {
            r#type: Some(call::Type::ReadFile.into()),
            read_file: Some(call::ReadFile { path, offset, length: Some(CHUNK) }),
            ..Call::default()
        };
        let request =
            HttpRequest { limit: 16 << 20, timeout: READ_TIMEOUT, ..call_request("/api/v1", &call) };
        let reply = self.agent.send(&request).await?;

        match reply.status {
            StatusCode::OK => {
                let response: Response = media::decode_body(ContentType::Protobuf, &reply.body)
                    .map_err(|why| Error::unexpected(file, why))?;
                let chunk = |read: ReadFile| FileChunk {
                    data: read.data.to_vec(),
                    size: Some(read.size),
                    removed: 0,
                };
                Ok(response.read_file.map(chunk).unwrap_or_default())
            }
            // Log rotation has removed the bytes at this offset.
            StatusCode::GONE => {
                // With `skip_removed`, the response has the first offset that still exists.
                let first_kept =
                    self.read_text(file, &format!("&offset={offset}&length=0&skip_removed=true")).await?;
                let removed = first_kept
                    .and_then(|first_kept| first_kept.offset)
                    .unwrap_or_default()
                    .saturating_sub(offset);
                Ok(FileChunk { removed, ..FileChunk::default() })
            }
            // The file is missing. A 404 without a message would mean an unknown route instead.
            StatusCode::NOT_FOUND if !reply.body.is_empty() => Ok(FileChunk::default()),
            _ => {
                let chunk = self.read_text(file, &format!("&offset={offset}&length={CHUNK}")).await?;
                Ok(FileChunk { data: chunk.unwrap_or_default().data.into(), size: None, removed: 0 })
            }
        }
    }

    /// Waits some seconds at most for output files to get other sizes than these, and returns whether they have.
    /// `None` if the agent can't wait, like those of Mesos.
    pub async fn wait(&self, sizes: [Option<u64>; 2]) -> Result<Option<bool>> {
        let request =
            HttpRequest::get(format!("/files/wait?path={}{}", escape(&self.path), wait_query(sizes)));
        let reply = self.agent.send(&HttpRequest { timeout: MAX_WAIT + READ_TIMEOUT, ..request }).await?;
        if Error::check_route(&reply, "waiting for output").is_err() {
            return Ok(None);
        }
        Ok(Some(serde_json::from_slice(&reply.body).is_ok_and(|Waited { changed }| changed)))
    }

    /// Searches a file on the agent. A missing file has no matches.
    pub async fn search(&self, file: &str, search: &LogSearch) -> Result<Matches> {
        let path = escape(&format!("{}/{file}", self.path));
        let request = HttpRequest::get(format!("/files/search?path={path}&{}", search.query()));
        let reply =
            self.agent.send(&HttpRequest { limit: 32 << 20, timeout: RESPONSE_TIMEOUT, ..request }).await?;
        Error::check_route(&reply, "log search")?;

        let message = match reply.status {
            StatusCode::OK => {
                return serde_json::from_slice(&reply.body).map_err(|why| Error::unexpected(file, why));
            }
            StatusCode::NOT_FOUND => return Ok(Matches::default()),
            status => format!("{file} at agent {}: {status} {}", self.agent, reply.message()),
        };
        Err(Error::refused(&reply, message))
    }

    /// Calls `/files/read` with more parameters in `query`, each beginning with `&`. `None` if the file doesn't exist.
    async fn read_text(&self, file: &str, query: &str) -> Result<Option<TextChunk>> {
        let path = escape(&format!("{}/{file}", self.path));
        let reply = self.agent.send(&HttpRequest::get(format!("/files/read?path={path}{query}"))).await?;
        match reply.status {
            StatusCode::OK => parse(&reply.body).map(Some).map_err(|why| Error::unexpected(file, why)),
            StatusCode::NOT_FOUND => Ok(None),
            status => Err(Error::refused(
                &reply,
                format!("{file} at agent {}: {status} {}", self.agent, reply.message()),
            )),
        }
    }
}
