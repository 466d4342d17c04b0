//! HTTP server that is configured by flags: address, TLS, credentials, limits, compression, errors in JSON, and
//! graceful shutdown.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::Router;
use axum::extract::DefaultBodyLimit;
use background::JoinSet;
use bytes::Bytes;
use http::header::{ALLOW, CONTENT_LENGTH, CONTENT_TYPE, HeaderValue};
use http::{Method, Request, Response, StatusCode};
use http_body::{Frame, SizeHint};
use http_body_util::BodyExt as _;
use model::flags::BadFlag;
use security::access::{AccessPolicy, Path};
use security::tls::flags::ServerTlsFlags;
use security::{
    Caller, GuardError, GuardSettings, RequestGuard, ServerTls, TlsError, TlsSettings, await_optional,
};
use serde_json::json;
use tokio::sync::oneshot;
use tokio::time::Sleep;
use tower::Service as _;

use crate::audit::{self, AuditError, AuditLog, AuditSettings};
use crate::body::{Body, BodyError, BodyReader};
use crate::client_limits::{ClientLimits, RateLimitFlags, RateLimits};
use crate::gzip;
use crate::large_body::ResponseBudget;
use crate::responses::{self, ErrorResponse};
use crate::server::{self, ConnectionHandle, RequestBody, ServerLimits};

/// Default limit of request bodies in bytes.
const DEFAULT_MAX_BODY: usize = 8 << 20;
/// Timeout for the next part of a request body. It is longer than that of [`BodyReader`], whose error message is
/// better.
const BODY_PART_TIMEOUT: Duration = Duration::from_secs(65);
/// Response bodies of known length are buffered up to this size, and streamed beyond it.
const MAX_BUFFERED: u64 = 256 << 20;

model::flags! {
    /// The address of an HTTP server.
    pub struct HttpAddressFlag {
        /// IP address to listen on. Any address but 127.0.0.1 needs --http_credentials or --insecure.
        http_address: IpAddr = "127.0.0.1",
    }

    /// How an HTTP server is addressed, and which tokens it accepts.
    pub struct HostFlags {
        /// Host name to advertise to clients, other processes and the master. Default: the address.
        hostname: Option<String>,
        /// File with the key that verifies the cluster's tokens, the same as on the master. Enables token
        /// authentication.
        jwt_secret_key: Option<PathBuf>,
    }

    /// Flags of an HTTP server, except for its port, whose default differs between servers.
    pub struct HttpFlags {
        address: HttpAddressFlag,
        /// Require authentication for HTTP requests: user:password, or the path of a file with credentials, which may
        /// change.
        http_credentials: Option<String>,
        /// Listen beyond 127.0.0.1 without authentication: anyone who can connect can run programs on the agents.
        insecure: bool,
        host: HostFlags,
        rate_limit: RateLimitFlags,
        tls: ServerTlsFlags,
    }
}

/// Address, TLS, authentication and limits of a server.
#[derive(Clone, Debug)]
pub struct HttpSettings {
    pub ip: IpAddr,
    /// Port to listen on; 0 for any free one.
    pub port: u16,
    /// TLS settings; none if it is off.
    pub tls: Option<TlsSettings>,
    /// Checks before each request: firewall, cross-site requests, authentication.
    pub guard: GuardSettings,
    /// Realm of authentication, which browsers display.
    pub realm: &'static str,
    /// Paths that need no credentials, such as `/ping`; a `*` at the end matches all paths with that prefix.
    pub public_paths: &'static [&'static str],
    /// Limits of connections, and their timeouts.
    pub limits: ServerLimits,
    /// Largest body of a request in bytes; larger ones get 413.
    pub largest_body: usize,
    /// Limit of the requests of each client, except those for `public_paths` and the console.
    pub rate_limits: RateLimits,
    /// The audit log, which is off unless the server sets this.
    pub audit: AuditSettings,
    /// Maps the path of a URL to the default path of its audit entry, which a request has even if it is refused at once.
    pub audit_path: fn(&str) -> Option<Path>,
}

impl HttpSettings {
    /// Reads the flags. If there are credentials, every path but `public_paths` requires authentication.
    pub fn from_flags(flags: &HttpFlags, port: u16, realm: &'static str) -> Result<HttpSettings, BadFlag> {
        let ip = flags.address.http_address.get()?;
        let tls = flags.tls.settings()?;
        let key = flags.host.jwt_secret_key.path();
        let guard =
            GuardSettings::of_one_realm(&flags.http_credentials, key, realm, ip, flags.host.hostname.get()?)?;

        let is_guarded =
            guard.protects(realm) || tls.as_ref().is_some_and(TlsSettings::is_client_cert_required);
        if !ip.is_loopback() && !is_guarded && !flags.insecure.get()? {
            let why = "anyone who can connect could run programs on the agents; give --http_credentials, listen on \
                       127.0.0.1, or give --insecure as well if only trusted hosts can connect";
            return Err(flags.address.http_address.invalid(why));
        }

        Ok(HttpSettings {
            ip,
            port,
            tls,
            guard,
            realm,
            public_paths: &[],
            limits: ServerLimits::default(),
            largest_body: DEFAULT_MAX_BODY,
            rate_limits: RateLimits::from_flags(&flags.rate_limit)?,
            audit: AuditSettings::default(),
            audit_path: |_| None,
        })
    }
}

/// Error: the server can't start.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// The address is taken, or not of this machine.
    #[error(
        "can't listen on {address}; choose another address or port, or stop the program that listens there"
    )]
    Listen { address: SocketAddr, source: std::io::Error },
    /// TLS is on, but can't be set up.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// Files for authentication can't be used.
    #[error(transparent)]
    Guard(#[from] GuardError),
    /// The audit log can't be written.
    #[error(transparent)]
    Audit(#[from] AuditError),
}

/// A running server. Dropping it stops it at once; [`HttpServer::stop`] lets running requests finish.
#[derive(Debug)]
pub struct HttpServer {
    address: SocketAddr,
    end: oneshot::Sender<()>,
    server: JoinSet<()>,
    _watched_files: background::Loops,
}

impl HttpServer {
    /// Starts a server that answers requests with `router`. Certificates and credentials are reloaded when their files
    /// change.
    pub fn start(settings: HttpSettings, router: Router) -> Result<HttpServer, ServerError> {
        HttpServer::start_with_policy(settings, router, AccessPolicy::default)
    }

    /// Like [`HttpServer::start`]. `policy` returns the current grants, which decide whose requests count against
    /// `--restricted_rate_limit`.
    pub fn start_with_policy(
        settings: HttpSettings,
        router: Router,
        policy: impl Fn() -> AccessPolicy + Send + Sync + 'static,
    ) -> Result<HttpServer, ServerError> {
        let tls = settings.tls.clone().map(ServerTls::load).transpose()?;
        let guard = Arc::new(RequestGuard::load(&settings.guard)?);
        let policy = Arc::new(policy);
        let current_policy = policy.clone();
        guard.authenticator().follow_record(move || Some(current_policy().grants));
        guard.warn_of_listeners(settings.ip, settings.tls.as_ref());

        let listen_error =
            |source| ServerError::Listen { address: (settings.ip, settings.port).into(), source };
        let listener = server::listen(settings.ip, settings.port).map_err(listen_error)?;
        let address = listener.local_addr().map_err(listen_error)?;

        let mut watched_files = background::Loops::default();
        watched_files.start_finite("credential reload", guard.watch_files());
        watched_files
            .start_finite("certificate reload", await_optional(tls.as_ref().map(ServerTls::watch_files)));

        let app = Arc::new(App {
            router: router.layer(DefaultBodyLimit::max(settings.largest_body)),
            guard,
            realm: settings.realm,
            public_paths: settings.public_paths,
            bodies: RequestBodies(Arc::new(BodyReader::new(settings.largest_body))),
            budget: ResponseBudget::default(),
            limits: ClientLimits::new(settings.rate_limits),
            policy,
            audit: AuditLog::open(&settings.audit)?,
            audit_path: settings.audit_path,
        });

        let (end, ended) = oneshot::channel();
        let handler = move |request, connection| answer(app.clone(), request, connection);
        let ended = async {
            // It is stopped by a message, or when its sender is dropped with the server.
            let _ = ended.await;
        };
        let mut server = JoinSet::new();
        server.spawn(server::serve(listener, tls, settings.limits, handler, ended));
        Ok(HttpServer { address, end, server, _watched_files: watched_files })
    }

    /// The bound address, with the actual port.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Stops the server: it accepts no new connections, ends all event streams, and gives running requests some seconds
    /// to finish.
    pub async fn stop(mut self) {
        // This fails only if the server has stopped already.
        let _ = self.end.send(());
        while self.server.join_next().await.is_some() {}
    }
}

/// Reader for request bodies in the extensions of a request, for [`Json`](crate::Json).
#[derive(Clone, Debug)]
pub(crate) struct RequestBodies(pub(crate) Arc<BodyReader>);

impl Default for RequestBodies {
    fn default() -> Self {
        RequestBodies(Arc::new(BodyReader::new(DEFAULT_MAX_BODY)))
    }
}

/// State that all requests share.
struct App {
    router: Router,
    guard: Arc<RequestGuard>,
    realm: &'static str,
    public_paths: &'static [&'static str],
    bodies: RequestBodies,
    budget: ResponseBudget,
    limits: ClientLimits,
    policy: Arc<dyn Fn() -> AccessPolicy + Send + Sync>,
    audit: AuditLog,
    audit_path: fn(&str) -> Option<Path>,
}

async fn answer(
    app: Arc<App>,
    request: Request<RequestBody>,
    connection: ConnectionHandle,
) -> Response<Body> {
    let accepts_gzip = gzip::is_accepted(request.headers());
    let (method, uri) = (request.method().clone(), request.uri().clone());
    let response =
        app.audit.record(request, connection.peer().ip(), |request| app.handle(request, &connection)).await;
    let response = with_json_error(response, &method, uri.path());
    tracing::debug!(peer = %connection.peer(), %method, %uri, status = response.status().as_u16(), "answered");
    responses::finish(response, accepts_gzip, &app.budget, &connection).await
}

/// Answers a request of any server with a router. Pass the response to [`responses::finish`]. Handlers find the
/// server's guard in the extensions of the request.
pub async fn answer_by(
    router: &Router,
    guard: &Arc<RequestGuard>,
    mut request: Request<RequestBody>,
    connection: &ConnectionHandle,
) -> Response<Body> {
    request.extensions_mut().insert(connection.clone());
    request.extensions_mut().insert(guard.clone());
    let request = request.map(|body| TimedBody { body, limit: None });
    // A router's error type is `Infallible`.
    let Ok(response) = router.clone().call(request).await;
    buffer(response).await
}

impl App {
    /// Admits a request and routes it, for as long as its credentials are not revoked.
    async fn handle(
        &self,
        mut request: Request<RequestBody>,
        connection: &ConnectionHandle,
    ) -> Response<Body> {
        if !request.method().is_safe()
            && let Some(path) = (self.audit_path)(request.uri().path())
        {
            audit::set_default_path(path);
        }
        let caller = match self.admit(&request, connection.peer().ip()) {
            Ok(caller) => caller,
            Err(error) => return error.into(),
        };
        if caller.principal.is_some() {
            crate::token_uses::record_direct(&self.guard, request.headers(), connection);
        }
        // Handlers find these in the extensions of the request.
        request.extensions_mut().insert(caller);
        request.extensions_mut().insert(self.bodies.clone());
        request.extensions_mut().insert(self.audit.clone());
        let revocation = crate::Revocation::of_credentials(self.guard.authenticator(), request.headers());
        revocation.guard(std::pin::pin!(answer_by(&self.router, &self.guard, request, connection))).await
    }

    /// Checks the request, and returns its client.
    fn admit(&self, request: &Request<RequestBody>, peer: IpAddr) -> Result<Caller, ErrorResponse> {
        let path = request.uri().path();
        let is_public = self.public_paths.iter().any(|public| match public.strip_suffix('*') {
            Some(prefix) => path.starts_with(prefix),
            None => path == *public,
        });
        let realm = (!is_public).then_some(self.realm);
        let caller = Caller::of(self.guard.admit(request, realm, |_| false)?, peer);
        audit::set_caller(&caller);
        if !is_public && !path.starts_with("/ui/") {
            self.limits.admit(caller.principal.as_deref(), peer)?;
            self.limits.admit_restricted(|| (self.policy)().rights(caller.subject()))?;
        }
        Ok(caller)
    }
}

/// Buffers a response of known length, so that it can be compressed. Streams are left unchanged.
async fn buffer(response: Response<axum::body::Body>) -> Response<Body> {
    let (mut head, body) = response.into_parts();
    if http_body::Body::size_hint(&body).exact().is_none_or(|size| size > MAX_BUFFERED) {
        return Response::from_parts(head, Body::new(body));
    }
    let Ok(body) = body.collect().await else {
        return responses::text(StatusCode::INTERNAL_SERVER_ERROR, "Failed to build the response");
    };
    let bytes = body.to_bytes();
    // The length is set anew, since compression may change it. The response to HEAD has no body, and keeps the length
    // for GET.
    if !bytes.is_empty() {
        head.headers.remove(CONTENT_LENGTH);
    }
    Response::from_parts(head, bytes.into())
}

/// Converts errors without a content type or in plain text to `{"message": …}`. Errors in JSON and HTML stay unchanged.
fn with_json_error(response: Response<Body>, method: &Method, path: &str) -> Response<Body> {
    let (mut head, body) = response.into_parts();
    let is_error = head.status.is_client_error() || head.status.is_server_error();
    let content_type = head.headers.get(CONTENT_TYPE);
    let is_plain = content_type.is_none_or(|value| value.as_bytes().starts_with(b"text/plain"));
    let text = match &body {
        Body::Bytes(bytes) if is_error && is_plain => String::from_utf8_lossy(bytes).trim_end().to_owned(),
        _ => return Response::from_parts(head, body),
    };
    let message = match head.status {
        _ if !text.is_empty() => text,
        StatusCode::NOT_FOUND => format!("'{path}' does not exist"),
        StatusCode::METHOD_NOT_ALLOWED => {
            let allowed =
                head.headers.get(ALLOW).and_then(|value| value.to_str().ok()).unwrap_or("another one");
            format!("Expecting {allowed}, received '{method}'")
        }
        status => status.canonical_reason().unwrap_or("The request failed").to_owned(),
    };
    head.headers.remove(CONTENT_LENGTH);
    head.headers.insert(CONTENT_TYPE, HeaderValue::from_static(wire::media::JSON));
    Response::from_parts(head, Body::Bytes(json!({ "message": message }).to_string().into()))
}

/// Body of a request that fails when no more data arrives in time. Code that reads the whole body has to limit its
/// total time.
struct TimedBody {
    body: RequestBody,
    /// Timeout of the next part.
    limit: Option<Pin<Box<Sleep>>>,
}

impl http_body::Body for TimedBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = self.get_mut();
        if let Poll::Ready(frame) = Pin::new(&mut this.body).poll_frame(cx) {
            this.limit = None;
            return Poll::Ready(frame.map(|frame| frame.map_err(|error| error.into())));
        }
        // The timeout starts when the body first has no data ready. Each frame resets it.
        let limit = this.limit.get_or_insert_with(|| Box::pin(tokio::time::sleep(BODY_PART_TIMEOUT)));
        limit.as_mut().poll(cx).map(|()| Some(Err("the body took too long to arrive".into())))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
