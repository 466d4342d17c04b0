//! HTTP client for masters and agents. It limits the size and time of responses, and follows redirects to the leading
//! master.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use background::Executor;
use bytes::{Bytes, BytesMut};
use coordination::HostPort;
use http::header::{AUTHORIZATION, CONTENT_TYPE, HOST, LOCATION};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper_util::client::legacy::{Client as Pool, Error as PoolError, ResponseFuture};
use security::{AuthHeader, ClientTls, await_optional};
use wire::link::{LEVEL, LEVEL_HEADER};

use crate::connect::Connector;
use crate::gateways::Gateways;
pub use crate::streamed_body::StreamedBody;

/// Maximum number of redirects. One leads from a standby master to the leader; exceeding this limit means a loop.
pub(crate) const MAX_REDIRECTS: usize = 4;
/// Timeout for opening a connection.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Error of an HTTP request without a usable response.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    /// The connection can't be opened.
    #[error("cannot connect to {to}")]
    Connect {
        /// Host and port.
        to: String,
        /// The cause.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The connection broke during the request.
    #[error("{path} at {to}: the connection broke")]
    Broken {
        /// Host and port.
        to: String,
        /// Path of the request.
        path: String,
        /// The cause.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The timeout has passed.
    #[error("{path} at {to}: no answer within {} s", .limit.as_secs())]
    Late {
        /// Host and port.
        to: String,
        /// Path of the request.
        path: String,
        /// The timeout.
        limit: Duration,
    },
    /// The response is longer than the request's limit.
    #[error("{path} at {to}: the answer is longer than {limit} bytes")]
    TooLong {
        /// Host and port.
        to: String,
        /// Path of the request.
        path: String,
        /// The limit in bytes.
        limit: usize,
    },
    /// The redirect has no valid target, or there were too many.
    #[error("{path} at {to}: redirected to '{location}', which can't be followed")]
    Astray {
        /// Host and port.
        to: String,
        /// Path of the request.
        path: String,
        /// The last header `Location`.
        location: String,
    },
    /// The path or a header is invalid.
    #[error("{path} at {to}: not a valid request")]
    Invalid {
        /// Host and port.
        to: String,
        /// Path of the request.
        path: String,
        /// The cause.
        #[source]
        source: http::Error,
    },
}

impl HttpError {
    /// Whether the request timed out. The server may be busy, or its host may be down.
    pub fn is_timeout(&self) -> bool {
        match self {
            HttpError::Late { .. } => true,
            HttpError::Connect { source, .. } => source
                .downcast_ref::<io::Error>()
                .is_some_and(|error| error.kind() == io::ErrorKind::TimedOut),
            _ => false,
        }
    }
}

/// A complete HTTP response.
#[derive(Clone, Debug)]
pub struct HttpResponse {
    /// HTTP status.
    pub status: StatusCode,
    /// Response headers.
    pub headers: HeaderMap,
    /// The complete body.
    pub body: Bytes,
    /// The server that sent it, after redirects.
    pub from: HostPort,
}

impl HttpResponse {
    /// The reason of a refusal, or else the body as text, shortened for an error message.
    pub fn message(&self) -> String {
        let reason = self.headers.get(security::access::REASON_HEADER);
        let text = match reason {
            Some(reason) => String::from_utf8_lossy(reason.as_bytes()),
            None => self.json_message().map_or_else(|| String::from_utf8_lossy(&self.body), Cow::Owned),
        };
        text.trim().chars().take(1000).collect()
    }

    /// The text of an error that is only `{"message": …}`, as the gateway sends it in place of any server.
    fn json_message(&self) -> Option<String> {
        if self.status.is_success() {
            return None;
        }
        let mut fields: BTreeMap<String, String> = serde_json::from_slice(&self.body).ok()?;
        let message = fields.remove("message")?;
        fields.is_empty().then_some(message)
    }
}

/// An HTTP request, with limits for its response.
#[derive(Clone, Debug)]
pub struct HttpRequest {
    /// HTTP method.
    pub method: Method,
    /// Path with its query, beginning with a slash.
    pub path: String,
    /// Headers besides Host.
    pub headers: Vec<(HeaderName, HeaderValue)>,
    /// Request body.
    pub body: Bytes,
    /// Largest accepted response body in bytes.
    pub limit: usize,
    /// Timeout for request and response together.
    pub timeout: Duration,
}

impl HttpRequest {
    /// A GET request that accepts up to 64 MiB within 30 seconds.
    pub fn get(path: impl Into<String>) -> HttpRequest {
        HttpRequest {
            method: Method::GET,
            path: path.into(),
            headers: Vec::new(),
            body: Bytes::new(),
            limit: 64 << 20,
            timeout: Duration::from_secs(30),
        }
    }

    /// A POST request with a body of the given content type.
    pub fn post(path: impl Into<String>, content_type: &'static str, body: Bytes) -> HttpRequest {
        let headers = vec![(CONTENT_TYPE, HeaderValue::from_static(content_type))];
        HttpRequest { method: Method::POST, headers, body, ..HttpRequest::get(path) }
    }

    /// Adds a header. An invalid value is left out.
    #[must_use]
    pub fn header(mut self, name: HeaderName, value: &str) -> HttpRequest {
        self.headers.extend(HeaderValue::from_bytes(value.as_bytes()).map(|value| (name, value)));
        self
    }
}

/// HTTP client that keeps connections alive and follows redirects; cheap to clone.
#[derive(Clone, Debug)]
pub struct HttpClient {
    connector: Connector,
    /// `Authorization` header of every request.
    login: Option<AuthHeader>,
    /// The headers that identify the user, if a service sends the requests on behalf of one.
    user: Option<Arc<HeaderMap>>,
    pool: Pool<Connector, Full<Bytes>>,
    /// Prefix of the paths of requests to a gateway.
    prefix: &'static str,
    /// Whether requests have the header with the protocol level.
    sends_level: bool,
}

impl Default for HttpClient {
    fn default() -> Self {
        HttpClient::new()
    }
}

impl HttpClient {
    /// A client without TLS and credentials.
    pub fn new() -> HttpClient {
        HttpClient::secured(None, None)
    }

    /// A client with TLS and credentials. Without `tls` it uses plain HTTP. Both apply to every server, even after a
    /// redirect.
    pub fn secured(tls: Option<ClientTls>, login: Option<AuthHeader>) -> HttpClient {
        HttpClient::with_connector(Connector::new(tls), login)
    }

    fn with_connector(connector: Connector, login: Option<AuthHeader>) -> HttpClient {
        let mut pool = Pool::builder(Executor);
        let pool = pool.pool_idle_timeout(Duration::from_secs(20)).build(connector.clone());
        HttpClient { connector, login, user: None, pool, prefix: "", sends_level: false }
    }

    /// A client whose requests for the first of these gateways go to any of them that accepts a connection.
    #[must_use]
    pub fn via_gateways(mut self, gateways: Vec<HostPort>) -> HttpClient {
        self.connector.gateways = Arc::new(Gateways::new(gateways));
        HttpClient { sends_level: self.sends_level, ..HttpClient::with_connector(self.connector, self.login) }
    }

    /// The same client for a command, which a server refuses if their protocol levels don't mix. Daemons don't use this:
    /// an agent that is left behind must still renew its certificate.
    #[must_use]
    pub fn with_level(self) -> HttpClient {
        HttpClient { sends_level: true, ..self }
    }

    /// The address that stands for the gateways of [`HttpClient::via_gateways`].
    pub fn gateway(&self) -> Option<&HostPort> {
        self.connector.gateways.first()
    }

    /// The same client with a prefix, such as `/mesos`, for the paths of its requests to [`HttpClient::gateway`].
    #[must_use]
    pub fn with_prefix(&self, prefix: &'static str) -> HttpClient {
        HttpClient { prefix, ..self.clone() }
    }

    /// Prepends the client's path prefix if `to` is the gateway.
    pub(crate) fn full_path(&self, to: &HostPort, path: &str) -> String {
        format!("{}{path}", if self.gateway() == Some(to) { self.prefix } else { "" })
    }

    /// Reloads changed certificates and credentials; never returns. Long-lived clients need this, since the files can
    /// expire.
    pub fn follow_files(&self) -> impl Future<Output = ()> + Send + use<> {
        let (tls, login) = (self.connector.follow(), self.login.as_ref().map(AuthHeader::watch_files));
        async {
            tokio::join!(tls, await_optional(login));
        }
    }

    /// The same client without its credentials, for requests that carry their own.
    #[must_use]
    pub fn without_login(&self) -> HttpClient {
        HttpClient { login: None, user: None, ..self.clone() }
    }

    /// The same client for a service that acts for a user. Each request has these headers in place of its credentials.
    #[must_use]
    pub fn on_behalf_of(&self, user: HeaderMap) -> HttpClient {
        HttpClient { login: None, user: Some(Arc::new(user)), ..self.clone() }
    }

    /// Whether it acts [on behalf of](HttpClient::on_behalf_of) a user.
    pub fn is_delegated(&self) -> bool {
        self.user.is_some()
    }

    pub(crate) fn connector(&self) -> &Connector {
        &self.connector
    }

    /// Sends a request and reads the whole response. Mesos: a master that doesn't lead answers 307; that is followed.
    ///
    /// # Errors
    /// No connection, no response in time, or one that is too long. Responses with any status are returned.
    pub async fn send_request(
        &self,
        to: &HostPort,
        request: &HttpRequest,
    ) -> Result<HttpResponse, HttpError> {
        with_timeout(to, request, self.send_following(to, request)).await
    }

    /// Proxies a client's request: it keeps its own credentials, and redirects are returned to the caller.
    pub async fn forward(&self, to: &HostPort, request: &HttpRequest) -> Result<HttpResponse, HttpError> {
        let anonymous = self.without_login();
        with_timeout(to, request, anonymous.send_once(to, &request.path, request)).await
    }

    /// As [`HttpClient::forward`], for a response of any length, whose body is streamed. The timeout applies to its
    /// head, and then to each part of the body.
    pub async fn forward_streaming(
        &self,
        to: &HostPort,
        request: &HttpRequest,
    ) -> Result<Response<StreamedBody>, HttpError> {
        let anonymous = self.without_login();
        let response = with_timeout(to, request, anonymous.send_for_head(to, &request.path, request)).await?;
        Ok(response.map(|body| StreamedBody::new(body, request.timeout)))
    }

    /// Sends a request and follows redirects. The caller applies the timeout.
    async fn send_following(&self, to: &HostPort, request: &HttpRequest) -> Result<HttpResponse, HttpError> {
        let mut to = to.clone();
        let mut path = request.path.clone();
        for _ in 0..MAX_REDIRECTS {
            let response = self.send_once(&to, &path, request).await?;
            match redirect_location(response.status, &response.headers) {
                None => return Ok(response),
                Some(location) => {
                    (to, path) =
                        self.target(&location).ok_or_else(|| redirect_error(&to, &path, &location))?;
                }
            }
        }
        Err(redirect_error(&to, &path, "the same again"))
    }

    async fn send_once(
        &self,
        to: &HostPort,
        path: &str,
        request: &HttpRequest,
    ) -> Result<HttpResponse, HttpError> {
        let (head, body) = self.send_for_head(to, path, request).await?.into_parts();
        let body = read_body(to, path, body, request.limit).await?;
        Ok(HttpResponse { status: head.status, headers: head.headers, body, from: to.clone() })
    }

    /// Sends a request, and reads the head of the response.
    async fn send_for_head(
        &self,
        to: &HostPort,
        path: &str,
        request: &HttpRequest,
    ) -> Result<Response<Incoming>, HttpError> {
        let built = self.build_request(to, path, request)?;
        self.send_pooled(built).await.map_err(|error| pool_error(to, path, error))
    }

    /// Not `async`: an `async fn` is compiled again in each crate that awaits it, here with all of hyper's client.
    #[inline(never)]
    fn send_pooled(&self, request: Request<Full<Bytes>>) -> ResponseFuture {
        self.pool.request(request)
    }

    pub(crate) fn build_request(
        &self,
        to: &HostPort,
        path: &str,
        request: &HttpRequest,
    ) -> Result<Request<Full<Bytes>>, HttpError> {
        let uri = format!("{}://{to}{}", self.connector.scheme(), self.full_path(to, path));
        let mut builder =
            Request::builder().method(request.method.clone()).uri(uri).header(HOST, to.to_string());
        for (name, value) in &request.headers {
            builder = builder.header(name, value);
        }
        for (name, value) in self.user.iter().flat_map(|user| user.iter()) {
            builder = builder.header(name, value);
        }
        if let Some(login) = &self.login {
            builder = builder.header(AUTHORIZATION, login.header());
        }
        if self.sends_level {
            builder = builder.header(LEVEL_HEADER, LEVEL);
        }
        builder.body(Full::new(request.body.clone())).map_err(|source| HttpError::Invalid {
            to: to.to_string(),
            path: path.to_owned(),
            source,
        })
    }

    /// Parses the target of a redirect. HTTPS is never downgraded to HTTP.
    pub(crate) fn target(&self, location: &str) -> Option<(HostPort, String)> {
        target(self.connector.scheme(), location)
    }
}

/// Runs an exchange with the request's timeout.
async fn with_timeout<T>(
    to: &HostPort,
    request: &HttpRequest,
    exchange: impl Future<Output = Result<T, HttpError>>,
) -> Result<T, HttpError> {
    let timed_out =
        || HttpError::Late { to: to.to_string(), path: request.path.clone(), limit: request.timeout };
    tokio::time::timeout(request.timeout, exchange).await.map_err(|_| timed_out())?
}

pub(crate) fn redirect_error(to: &HostPort, path: &str, location: &str) -> HttpError {
    HttpError::Astray { to: to.to_string(), path: path.to_owned(), location: location.to_owned() }
}

fn pool_error(to: &HostPort, path: &str, error: PoolError) -> HttpError {
    if error.is_connect() {
        HttpError::Connect { to: to.to_string(), source: innermost(error) }
    } else {
        broken(to, path, error)
    }
}

/// The innermost source of an error. The layers above it only say that something failed.
fn innermost(error: PoolError) -> Box<dyn std::error::Error + Send + Sync> {
    let mut last: &(dyn std::error::Error + 'static) = &error;
    while let Some(inner) = last.source() {
        last = inner;
    }
    match last.downcast_ref::<io::Error>() {
        Some(error) => io::Error::new(error.kind(), error.to_string()).into(),
        None => last.to_string().into(),
    }
}

pub(crate) fn broken(
    to: &HostPort,
    path: &str,
    error: impl std::error::Error + Send + Sync + 'static,
) -> HttpError {
    HttpError::Broken { to: to.to_string(), path: path.to_owned(), source: Box::new(error) }
}

/// The `Location` of a redirect; none for other responses.
pub(crate) fn redirect_location(status: StatusCode, headers: &HeaderMap) -> Option<String> {
    if !matches!(status, StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT) {
        return None;
    }
    headers.get(LOCATION)?.to_str().ok().map(str::to_owned)
}

/// Parses `//host:port/path` (Mesos' protocol-relative form) or `http://host:port/path`. The scheme must be that of
/// this connection.
fn target(scheme: &str, location: &str) -> Option<(HostPort, String)> {
    let without_scheme = location.strip_prefix(scheme).and_then(|rest| rest.strip_prefix(':'));
    let rest = without_scheme.unwrap_or(location).strip_prefix("//")?;
    let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let path = if path.is_empty() { "/" } else { path };
    Some((host.parse().ok()?, path.to_owned()))
}

/// Reads a whole body of at most `limit` bytes, skipping trailers. `to` and `path` are only for error messages.
pub(crate) async fn read_body(
    to: &HostPort,
    path: &str,
    mut body: Incoming,
    limit: usize,
) -> Result<Bytes, HttpError> {
    let mut content = BytesMut::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| broken(to, path, error))?;
        if let Ok(data) = frame.into_data() {
            if content.len() + data.len() > limit {
                return Err(HttpError::TooLong { to: to.to_string(), path: path.to_owned(), limit });
            }
            content.extend_from_slice(&data);
        }
    }
    Ok(content.freeze())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn forwarded_requests_keep_their_credentials_and_redirects() {
        use std::io::{Read as _, Write as _};
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let to = HostPort { host: "127.0.0.1".to_owned(), port: listener.local_addr().unwrap().port() };
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let mut head = [0; 4096];
            let length = stream.read(&mut head).unwrap();
            let moved = "HTTP/1.1 307 Moved\r\nLocation: //127.0.0.1:1/\r\nConnection: close\r\n\r\n";
            stream.write_all(moved.as_bytes()).unwrap();
            String::from_utf8_lossy(&head[..length]).into_owned()
        });
        let file = std::env::temp_dir().join(format!("sdk-login-{}", std::process::id()));
        std::fs::write(&file, "me secret").unwrap();
        let login = AuthHeader::of_credential("credential", file.clone());
        std::fs::remove_file(file).unwrap();
        let client = HttpClient::secured(None, Some(login.unwrap()));
        let request = HttpRequest::get("/x").header(AUTHORIZATION, "Basic other");
        assert_eq!(client.forward(&to, &request).await.unwrap().status, StatusCode::TEMPORARY_REDIRECT);
        let sent = server.join().unwrap().to_lowercase();
        assert_eq!(sent.matches("authorization:").count(), 1, "{sent}");
        assert!(sent.contains("authorization: basic other"), "{sent}");
        let refused = client.forward(&to, &request).await.unwrap_err();
        assert!(matches!(refused, HttpError::Connect { .. }) && !refused.is_timeout(), "{refused:?}");
    }

    #[test]
    fn errors_in_json_are_unwrapped_unless_that_loses_fields() {
        let message = |status, body: &'static str| {
            let from = "m1:5050".parse().unwrap();
            HttpResponse { status, headers: HeaderMap::new(), body: body.into(), from }.message()
        };
        let wrapped = r#"{"message": "The cluster has no leader"}"#;
        assert_eq!(message(StatusCode::SERVICE_UNAVAILABLE, wrapped), "The cluster has no leader");
        assert_eq!(message(StatusCode::OK, wrapped), wrapped);
        for body in ["plain text", r#"{"message": "Invalid JSON", "details": "line 1"}"#] {
            assert_eq!(message(StatusCode::BAD_REQUEST, body), body);
        }
    }

    #[test]
    fn redirect_locations_are_parsed() {
        let of = |scheme: &str, text: &str| target(scheme, text).map(|(to, path)| format!("{to} {path}"));
        let read = |text: &str| of("http", text);
        assert_eq!(of("https", "//m1:1/x").as_deref(), Some("m1:1 /x"));
        assert_eq!(of("https", "https://m1:1/x").as_deref(), Some("m1:1 /x"));
        assert_eq!(of("https", "http://m1:1/x"), None);
        assert_eq!(read("//10.0.0.1:5050/api/v1?x=1").as_deref(), Some("10.0.0.1:5050 /api/v1?x=1"));
        assert_eq!(read("http://m1:5050").as_deref(), Some("m1:5050 /"));
        for astray in ["", "/state", "https://m1:5050/", "//", "//m1/", "ftp://m1:1/"] {
            assert_eq!(read(astray), None, "{astray}");
        }
    }
}
