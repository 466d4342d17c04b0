//! Downloads plain files over HTTP and resumes them when the connection breaks.
//!
//! Unlike the blobs of a registry they have no digest. So a resumed download requests the rest on condition that the
//! file is unchanged, and starts again if it has changed.

use std::fs::File;
use std::io::{self, SeekFrom};
use std::sync::OnceLock;
use std::time::Duration;

use bytes::Bytes;
use reqwest::header::{CONTENT_RANGE, ETAG, HeaderName, HeaderValue, IF_RANGE, LAST_MODIFIED, RANGE};
use reqwest::{Client, Response, StatusCode, Url};
use tokio::io::{AsyncSeekExt as _, AsyncWriteExt as _, BufWriter};
use tokio::time::timeout;

use crate::BUFFER_SIZE;
use crate::fence::{Fence, Fenced};
use crate::limits::Limits;
use crate::registry::{
    GuardedResolver, RETRY_RESET_BYTES, RateWindow, Retries, SLOW_FAILURE_COST, client_builder, ip_literal,
    is_forbidden, is_loopback_host, is_rest, is_temporary, next_url, retry_after, tls_config,
};

/// Redirects that are followed; browsers follow as many.
const MAX_REDIRECTS: usize = 20;

/// Why a file could not be downloaded. Messages show only host and port of its URL.
#[derive(Debug, thiserror::Error)]
pub enum DownloadError {
    #[error("the URL is invalid: {0}")]
    Url(String),
    /// The HTTP client can't be created, for example without a TLS provider.
    #[error("failed to create the HTTP client")]
    Client(#[source] reqwest::Error),
    /// No connection, or no response.
    #[error("can't reach {host}")]
    Unreachable { host: String, source: reqwest::Error },
    #[error("{host} returned {status}")]
    Status {
        host: String,
        status: StatusCode,
        /// `Retry-After` of the response.
        after: Option<Duration>,
    },
    #[error("{host} redirects to {to}, which is not followed: {why}")]
    Redirect {
        host: String,
        /// Scheme, host and port.
        to: String,
        /// The rule that forbids it.
        why: &'static str,
    },
    /// The server, or one that it redirects to, is behind the fence.
    #[error(transparent)]
    Fenced(#[from] Fenced),
    /// The server sends too slowly or not at all.
    #[error("{host} sent nothing more for {seconds} s after {got} bytes")]
    Stalled { host: String, seconds: u64, got: u64 },
    #[error("the connection to {host} broke after {got} bytes")]
    Broken { host: String, got: u64, source: Option<reqwest::Error> },
    /// The file changed during the download, on each attempt.
    #[error("the file on {host} keeps changing")]
    Changed { host: String },
    #[error("it is larger than the {limit} bytes of available space")]
    TooLarge { limit: u64 },
    #[error("can't write it")]
    Write(#[source] io::Error),
}

impl DownloadError {
    /// How many retries the failure uses up; `None` if a retry would fail in the same way.
    fn cost(&self) -> Option<u32> {
        match self {
            Self::Unreachable { source, .. } if source.is_builder() => None,
            Self::Unreachable { source, .. } if source.is_timeout() => Some(SLOW_FAILURE_COST),
            Self::Stalled { .. } => Some(SLOW_FAILURE_COST),
            Self::Unreachable { .. } | Self::Broken { .. } | Self::Changed { .. } => Some(1),
            Self::Status { status, .. } if is_temporary(*status) => Some(1),
            _ => None,
        }
    }
}

/// Progress of a download.
#[derive(Debug)]
pub enum DownloadEvent<'a> {
    /// More bytes arrived.
    Progress {
        /// Bytes received so far.
        got: u64,
        /// Total size, if the server reports it.
        total: Option<u64>,
    },
    /// An attempt failed; another one follows after the pause.
    Retry { error: &'a DownloadError, pause: Duration },
}

/// Receives the progress of a download.
pub type DownloadListener<'a> = &'a (dyn Fn(DownloadEvent<'_>) + Send + Sync);

/// Downloads files.
#[derive(Debug)]
pub struct Downloader {
    limits: Limits,
    fence: Option<Fence>,
    /// For servers on this machine and link-local addresses: uses no proxy.
    local_client: OnceLock<Client>,
    /// For the server in the original URL.
    origin_client: OnceLock<Client>,
    /// For redirect targets: never connects to this machine.
    redirect_client: OnceLock<Client>,
}

impl Downloader {
    /// Uses the limits for connections, responses and pauses.
    pub fn new(limits: Limits) -> Self {
        Self {
            limits,
            fence: None,
            local_client: OnceLock::new(),
            origin_client: OnceLock::new(),
            redirect_client: OnceLock::new(),
        }
    }

    /// A downloader with the same limits that connects only within a fence. It shares no connections with this one.
    pub fn within(&self, fence: Fence) -> Self {
        Self { fence: Some(fence), ..Self::new(self.limits.clone()) }
    }

    /// Downloads a file of at most `max_size` bytes and returns its size. Credentials in the URL are sent only to that
    /// server.
    pub async fn download(
        &self,
        url: &str,
        into: File,
        max_size: u64,
        listener: DownloadListener<'_>,
    ) -> Result<u64, DownloadError> {
        let url = Url::parse(url).map_err(|error| DownloadError::Url(error.to_string()))?;
        if !is_http(&url) {
            return Err(DownloadError::Url(format!(
                "it begins with {}:, not with http: or https:",
                url.scheme()
            )));
        }
        let into = BufWriter::with_capacity(BUFFER_SIZE, tokio::fs::File::from_std(into));
        let (total, version, window) = (None, None, RateWindow::default());
        let mut download = Download { downloader: self, url, into, max_size, got: 0, total, version, window };
        Box::pin(download.run(listener)).await
    }

    /// The client whose rules apply to `url`, which is the `original` URL or the target of a redirect from it.
    fn client(&self, original: &Url, url: &Url) -> Result<&Client, DownloadError> {
        let is_origin = url.host_str() == original.host_str();
        let resolver = GuardedResolver { loopback_allowed: is_origin, fence: self.fence.clone() };
        let builder = client_builder(&self.limits);
        let (slot, builder) = match (is_local(url), is_origin) {
            (true, _) => (&self.local_client, builder.no_proxy()),
            (false, true) if self.fence.is_none() => (&self.origin_client, builder),
            (false, true) => (&self.origin_client, builder.dns_resolver(resolver)),
            (false, false) => (&self.redirect_client, builder.dns_resolver(resolver)),
        };
        if let Some(client) = slot.get() {
            return Ok(client);
        }
        let client =
            builder.tls_backend_preconfigured(tls_config()).build().map_err(DownloadError::Client)?;
        Ok(slot.get_or_init(|| client))
    }
}

/// A download in progress.
struct Download<'a> {
    downloader: &'a Downloader,
    url: Url,
    into: BufWriter<tokio::fs::File>,
    max_size: u64,
    got: u64,
    total: Option<u64>,
    /// Identifies this version of the file: its `ETag` or modification time.
    version: Option<HeaderValue>,
    window: RateWindow,
}

impl Download<'_> {
    async fn run(&mut self, listener: DownloadListener<'_>) -> Result<u64, DownloadError> {
        let (mut retries, mut retries_reset_at) = (Retries::new(&self.downloader.limits), 0);
        loop {
            let Err(error) = self.attempt(listener).await else {
                self.into.flush().await.map_err(DownloadError::Write)?;
                return Ok(self.got);
            };
            if self.got >= retries_reset_at + RETRY_RESET_BYTES {
                (retries, retries_reset_at) = (Retries::new(&self.downloader.limits), self.got);
            }
            let requested = if let DownloadError::Status { after, .. } = error { after } else { None };
            let pause = error.cost().and_then(|cost| retries.pause(cost, requested));
            let Some(pause) = pause else { return Err(error) };
            listener(DownloadEvent::Retry { error: &error, pause });
            tokio::time::sleep(pause).await;
        }
    }

    /// One request, and the part of the file that its response brings.
    async fn attempt(&mut self, listener: DownloadListener<'_>) -> Result<(), DownloadError> {
        self.window = RateWindow::default();
        let mut response = self.request().await?;
        let status = response.status();

        // 200 brings the whole file. A resumed request needs a 206 that continues it; 416 or another range means it has changed.
        if status == StatusCode::OK {
            self.start_file(&response).await?;
        } else if self.got == 0
            || !matches!(status, StatusCode::PARTIAL_CONTENT | StatusCode::RANGE_NOT_SATISFIABLE)
        {
            let after = retry_after(&response);
            return Err(DownloadError::Status { host: host(response.url()), status, after });
        } else if status != StatusCode::PARTIAL_CONTENT || !self.continues_file(&response) {
            self.restart().await?;
            return Err(DownloadError::Changed { host: host(&self.url) });
        }

        while let Some(bytes) = self.receive(&mut response).await? {
            self.got += bytes.len() as u64;
            self.check_size(self.got)?;
            self.into.write_all(&bytes).await.map_err(DownloadError::Write)?;
            listener(DownloadEvent::Progress { got: self.got, total: self.total });
        }

        match self.total {
            Some(total) if total != self.got => Err(self.broken(None)),
            _ => Ok(()),
        }
    }

    /// Starts the file anew from its first byte.
    async fn start_file(&mut self, response: &Response) -> Result<(), DownloadError> {
        if self.got > 0 {
            self.restart().await?;
        }
        self.total = response.content_length();
        // `If-Range` doesn't allow weak validators.
        let header = |name: HeaderName| {
            response.headers().get(name).filter(|value| !value.as_bytes().starts_with(b"W/"))
        };
        self.version = header(ETAG).or_else(|| header(LAST_MODIFIED)).cloned();
        self.check_size(self.total.unwrap_or(0))
    }

    /// Discards all bytes received so far.
    async fn restart(&mut self) -> Result<(), DownloadError> {
        let empty = async {
            self.into.seek(SeekFrom::Start(0)).await?;
            self.into.get_ref().set_len(0).await
        };
        empty.await.map_err(DownloadError::Write)?;
        (self.got, self.total, self.version) = (0, None, None);
        Ok(())
    }

    fn check_size(&self, size: u64) -> Result<(), DownloadError> {
        if size > self.max_size { Err(DownloadError::TooLarge { limit: self.max_size }) } else { Ok(()) }
    }

    /// Whether the response continues the file where it broke off.
    fn continues_file(&self, response: &Response) -> bool {
        let range = response.headers().get(CONTENT_RANGE).and_then(|range| range.to_str().ok());
        range.is_some_and(|range| match self.total {
            Some(total) => is_rest(range, self.got, total),
            None => range.starts_with(&format!("bytes {}-", self.got)),
        })
    }

    /// Requests the missing part, following redirects.
    async fn request(&self) -> Result<Response, DownloadError> {
        let limits = &self.downloader.limits;
        let mut url = self.url.clone();
        for _ in 0..=MAX_REDIRECTS {
            if let Some(fence) = &self.downloader.fence {
                fence.check(&url).await?;
            }

            let mut request = self.downloader.client(&self.url, &url)?.get(url.clone());
            if self.got > 0 {
                request = request.header(RANGE, format!("bytes={}-", self.got));
                if let Some(version) = &self.version {
                    request = request.header(IF_RANGE, version);
                }
            }

            let sent = timeout(limits.connect_timeout + limits.idle_timeout, request.send()).await;
            let response = sent.map_err(|_| self.stalled())?;
            let response = response.map_err(|source| DownloadError::Unreachable {
                host: host(&url),
                source: source.without_url(),
            })?;

            match next_url(&url, &response) {
                None => return Ok(response),
                Some(next) => {
                    // The fence is checked before `follow`, so that the refusal names the fence's rule.
                    if let (Some(fence), Some(next)) = (&self.downloader.fence, &next)
                        && is_local(next)
                    {
                        fence.check(next).await?;
                    }
                    url = follow(&self.url, &url, next)?;
                }
            }
        }

        Err(refused(&url, &url, "there are more than 20 redirects"))
    }

    /// The next bytes. Mesos: a download stalls below one byte per second.
    async fn receive(&mut self, response: &mut Response) -> Result<Option<Bytes>, DownloadError> {
        let bytes = self.window.receive(response, self.downloader.limits.idle_timeout, 1).await;
        let bytes = bytes.ok_or_else(|| self.stalled())?;
        bytes.map_err(|error| self.broken(Some(error.without_url())))
    }

    fn stalled(&self) -> DownloadError {
        let seconds = self.downloader.limits.idle_timeout.as_secs();
        DownloadError::Stalled { host: host(&self.url), seconds, got: self.got }
    }

    fn broken(&self, source: Option<reqwest::Error>) -> DownloadError {
        DownloadError::Broken { host: host(&self.url), got: self.got, source }
    }
}

/// The target of a redirect. Credentials in the URL are sent to the first server only.
fn follow(original: &Url, from: &Url, next: Option<Url>) -> Result<Url, DownloadError> {
    let mut next = next.ok_or_else(|| refused(from, from, "the response has no valid Location header"))?;
    if !is_http(&next) {
        return Err(refused(from, &next, "only http: and https: are allowed"));
    }
    if is_local(&next) && !is_local(original) {
        return Err(refused(from, &next, "a remote server must not redirect to this machine"));
    }
    if next.origin() != original.origin() {
        // Neither can fail for a URL with a host.
        let _ = next.set_username("").and_then(|()| next.set_password(None));
    } else if next.origin() == from.origin() && next.username().is_empty() && next.password().is_none() {
        // A server that redirects to itself leaves the credentials out of the URL but still requires them.
        let _ = next.set_username(from.username()).and_then(|()| next.set_password(from.password()));
    }
    Ok(next)
}

fn refused(from: &Url, to: &Url, why: &'static str) -> DownloadError {
    DownloadError::Redirect { host: host(from), to: format!("{}://{}", to.scheme(), host(to)), why }
}

fn is_http(url: &Url) -> bool {
    matches!(url.scheme(), "http" | "https")
}

/// Whether the host is this machine, or a link-local, multicast or cloud metadata address.
fn is_local(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default();
    is_loopback_host(host) || ip_literal(host).is_some_and(is_forbidden)
}

/// Host and port.
fn host(url: &Url) -> String {
    let port = url.port().map(|port| format!(":{port}")).unwrap_or_default();
    format!("{}{port}", url.host_str().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirects_may_reach_other_servers_but_not_the_local_host() {
        let url = |text: &str| Url::parse(text).unwrap();
        let network = url("https://user:secret@files.example.org/f");
        let loopback = url("http://127.0.0.1:8000/f");
        for (first, next, expected) in [
            (
                &network,
                "https://user:secret@files.example.org/g",
                Ok("https://user:secret@files.example.org/g"),
            ),
            (&network, "https://files.example.org/g", Ok("https://user:secret@files.example.org/g")),
            (&network, "https://user:secret@cdn.example.org/g", Ok("https://cdn.example.org/g")),
            (&network, "http://files.example.org/g", Ok("http://files.example.org/g")),
            (&network, "file:///etc/hostname", Err("only http: and https:")),
            (&network, "http://127.0.0.1/g", Err("must not redirect to this machine")),
            (&network, "http://localhost:5051/g", Err("must not redirect to this machine")),
            (&network, "http://169.254.169.254/g", Err("must not redirect to this machine")),
            (&loopback, "http://localhost:8001/g", Ok("http://localhost:8001/g")),
        ] {
            match (follow(first, first, Some(url(next))), expected) {
                (Ok(next), Ok(expected)) => assert_eq!(next.as_str(), expected),
                (Err(error), Err(why)) => assert!(error.to_string().contains(why), "{error}"),
                (outcome, _) => panic!("{next}: {outcome:?}"),
            }
        }
    }
}
