//! Hands out the binary that this server runs, and the script that installs it. [`authority::install`] has the command
//! that starts both. Like the CA certificate they are public, so downloads are limited in number and time.

use std::env::consts::ARCH;
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use authority::install::{BINARY_PATH, SCRIPT_PATH, checksum};
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderName, StatusCode, Uri};
use serving::ErrorResponse;
use serving::body::Body;
use serving::responses::blocking;
use serving::server::ConnectionHandle;
use tokio::fs::File;
use tokio::io::AsyncReadExt as _;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::timeout;
use wire::query::Query;

use super::Handle;

const SCRIPT: &str = include_str!("install.sh");
/// The running program, even after an upgrade has replaced its file.
const PROGRAM: &str = "/proc/self/exe";
const CHECKSUM_HEADER: HeaderName = HeaderName::from_static("tepui-sha256");
/// Maximum number of concurrent downloads on each of the two ports.
const MAX_DOWNLOADS: usize = 16;
const CHUNK_SIZE: usize = 256 << 10;
/// Timeout for a client to take the next chunk.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(15 * 60);

static CHECKSUM: OnceLock<String> = OnceLock::new();

/// The permits for downloads. The gateway may be open to anyone, whose downloads must not keep hosts from joining.
#[derive(Clone)]
struct Permits {
    gateway: Arc<Semaphore>,
    hosts: Arc<Semaphore>,
}

pub(super) fn routes() -> Router<Handle> {
    let new_semaphore = || Arc::new(Semaphore::new(MAX_DOWNLOADS));
    Router::new()
        .route(SCRIPT_PATH, get(async || SCRIPT))
        .route(BINARY_PATH, get(binary))
        .layer(Extension(Permits { gateway: new_semaphore(), hosts: new_semaphore() }))
}

/// Serves the running binary. The query's `platform` is the client's `uname -s` and `uname -m`, joined by a dash.
async fn binary(
    State(handle): State<Handle>,
    Extension(permits): Extension<Permits>,
    client: ConnectionHandle,
    uri: Uri,
) -> Result<Response, ErrorResponse> {
    let server_platform = format!("Linux-{ARCH}");
    let query = Query::parse(uri.query().unwrap_or_default());
    if query.get("platform").is_some_and(|platform| platform != server_platform) {
        let why = format!(
            "The server has only the binary for {server_platform}. Build tepui for your platform: see docs/start/install.md#client-only"
        );
        return Err(ErrorResponse::new(StatusCode::NOT_FOUND, &why));
    }
    // The gateway runs on this host, so its requests come from this server's own address.
    let is_gateway = client.peer().ip().to_canonical() == handle.address();
    let permits = if is_gateway { permits.gateway } else { permits.hosts };
    start(permits, STALL_TIMEOUT, move || client.force_close()).await
}

/// Starts streaming the binary, or responds with 503 if no permit is free. `disconnect` is called for a slow client.
async fn start(
    permits: Arc<Semaphore>,
    stall_timeout: Duration,
    disconnect: impl FnOnce() + Send + 'static,
) -> Result<Response, ErrorResponse> {
    let permit = permits.try_acquire_owned().map_err(|_| {
        ErrorResponse::new(StatusCode::SERVICE_UNAVAILABLE, "Too many downloads are running; try again later")
    })?;

    // The blocking task holds the permit, since it continues when the client disconnects.
    let (program, permit) = blocking(move || (Program::open(), permit)).await?;
    let Program { file, size, checksum } = program.map_err(|error| {
        ErrorResponse::new(StatusCode::INTERNAL_SERVER_ERROR, &format!("Failed to read {PROGRAM}: {error}"))
    })?;

    let (sender, chunks) = mpsc::channel(1);
    background::spawn(async move {
        if timeout(DOWNLOAD_TIMEOUT, send(file, sender, stall_timeout)).await.flatten().is_err() {
            disconnect();
        }
        drop(permit);
    });

    let headers = [
        (CONTENT_TYPE, "application/octet-stream".to_owned()),
        (CONTENT_LENGTH, size.to_string()),
        (CHECKSUM_HEADER, checksum.to_owned()),
    ];
    Ok((headers, axum::body::Body::new(Body::File(chunks))).into_response())
}

struct Program {
    file: File,
    size: u64,
    checksum: &'static str,
}

impl Program {
    /// Blocks. The first call reads the whole file.
    fn open() -> io::Result<Program> {
        let checksum = match CHECKSUM.get() {
            Some(cached) => cached,
            None => {
                let computed = checksum(std::fs::File::open(PROGRAM)?)?;
                CHECKSUM.get_or_init(|| computed)
            }
        };
        let file = std::fs::File::open(PROGRAM)?;
        Ok(Program { size: file.metadata()?.len(), file: file.into(), checksum })
    }
}

/// Reads a chunk whenever the client can take one, until the file ends, a read fails or the client disconnects.
async fn send(
    mut file: File,
    chunks: mpsc::Sender<io::Result<Vec<u8>>>,
    stall_timeout: Duration,
) -> Result<(), tokio::time::error::Elapsed> {
    while let Ok(slot) = timeout(stall_timeout, chunks.reserve()).await? {
        let mut chunk = Vec::with_capacity(CHUNK_SIZE);
        match file.read_buf(&mut chunk).await {
            Ok(0) => break,
            Ok(_) => slot.send(Ok(chunk)),
            Err(error) => {
                slot.send(Err(error));
                break;
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn a_download_holds_its_permit_until_the_client_leaves_or_stalls() {
        let permits = Arc::new(Semaphore::new(1));
        let first = start(permits.clone(), DOWNLOAD_TIMEOUT, || {}).await.unwrap();
        let refused = start(permits.clone(), DOWNLOAD_TIMEOUT, || {}).await.unwrap_err();
        assert_eq!(refused.status(), StatusCode::SERVICE_UNAVAILABLE);
        drop(first);
        drop(timeout(testkit::timeout_secs(30), permits.acquire()).await.unwrap());

        let (sender, disconnected) = oneshot::channel();
        let _unread = start(permits.clone(), Duration::ZERO, move || _ = sender.send(())).await.unwrap();
        timeout(testkit::timeout_secs(30), disconnected).await.unwrap().unwrap();
        assert_eq!(permits.available_permits(), 1);
    }
}
