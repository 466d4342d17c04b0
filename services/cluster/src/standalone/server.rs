//! The CA's HTTPS server, which also issues and renews its own host's certificate.

use std::convert::Infallible;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use authority::messages::{JOIN_PATH, STANDALONE_CA_PATH};
use authority::{
    HostKey, Issued, JoinRequest, Names, RENEW_PATH, REVOKED_PATH, RenewRequest, files, member, now,
};
use axum::Router;
use axum::extract::State;
use axum::routing::{get, post};
use background::{Loops, spawn_blocking};
use coordination::HostPort;
use http::StatusCode;
use model::error_chain;
use security::tls::{CA_FILE, CERT_FILE, KEY_FILE};
use serving::server::ConnectionHandle;
use serving::{ErrorResponse, HttpFlags, HttpServer, HttpSettings, Json};

use super::Authority;
use crate::{ApiError, ClusterError};

/// Largest request body in bytes.
const MAX_BODY: usize = 4096;

/// Configuration of the authority's server.
#[derive(Clone, Debug)]
pub struct Config {
    /// Address to listen on.
    pub ip: IpAddr,
    pub port: u16,
    /// Names of this host. Members connect to the first one.
    pub names: Names,
    pub work_dir: PathBuf,
    /// Directory for the certificate of this host.
    pub ssl_dir: PathBuf,
    /// Lifetime of the certificates.
    pub lifetime: Duration,
}

#[derive(Debug)]
struct Service {
    authority: Authority,
    config: Config,
}

/// A running authority.
#[derive(Debug)]
pub struct Server {
    http: HttpServer,
    _renewal: Loops,
}

impl Server {
    /// Creates the authority if there is none, writes the certificate of this host, and listens.
    pub fn start(config: Config) -> Result<Server, ClusterError> {
        let address = HostPort { host: config.names.first().to_owned(), port: config.port };

        // Check the port first: a server that can't listen must not change the address in tokens or this
        // host's certificate.
        let refused =
            |source| serving::ServerError::Listen { address: (config.ip, config.port).into(), source };
        drop(
            serving::server::listen(config.ip, config.port)
                .map_err(|error| ClusterError::Server(refused(error).into()))?,
        );

        let authority = Authority::open_or_create(&config.work_dir, &address)?;
        let service = Arc::new(Service { authority, config });
        service.write_own_certificate()?;

        let router = Router::new()
            .route(STANDALONE_CA_PATH, get(certificate))
            .route(REVOKED_PATH, get(revoked))
            .route(JOIN_PATH, post(join))
            .route(RENEW_PATH, post(renew))
            .with_state(service.clone());
        let http = HttpServer::start(service.http_settings()?, router)
            .map_err(|error| ClusterError::Server(error.into()))?;
        let dir = service.config.ssl_dir.display();
        tracing::info!(
            "the certificate authority listens at {address}; servers of this host need --ssl_dir={dir}"
        );

        let mut renewal = Loops::default();
        renewal.start("certificate renewal", keep_own_renewed(service));
        Ok(Server { http, _renewal: renewal })
    }

    pub async fn stop(self) {
        self.http.stop().await;
    }
}

impl Service {
    /// Requests are authenticated by their content. No client certificate is requested, since it may have expired.
    fn http_settings(&self) -> Result<HttpSettings, ClusterError> {
        let file = |name| self.config.ssl_dir.join(name).display().to_string();
        let mut flags = HttpFlags::default();
        flags.address.http_address.set(self.config.ip);
        flags.host.hostname.set(self.config.names.first());
        flags.insecure.set(true);
        flags.tls.client.ssl_enabled.set(true);
        flags.tls.client.ssl_cert_file.set(file(CERT_FILE));
        flags.tls.client.ssl_key_file.set(file(KEY_FILE));
        let settings = HttpSettings::from_flags(&flags, self.config.port, "tepui ca")?;
        Ok(HttpSettings { largest_body: MAX_BODY, ..settings })
    }

    fn lifetime(&self) -> u64 {
        self.config.lifetime.as_secs()
    }

    fn write_own_certificate(&self) -> Result<(), ClusterError> {
        let dir = &self.config.ssl_dir;
        files::create_dir(dir)?;
        let _lock = files::lock(dir)?;
        if !member::has_authority(dir, &self.authority.fingerprint()?)? {
            files::replace(&dir.join(CA_FILE), &self.authority.certificate, files::PUBLIC)?;
        }
        let key = HostKey::read_or_create(dir)?.public();
        let issued = self.authority.issue_own(self.config.names.clone(), key, self.lifetime())?;
        member::enroll(dir, &self.authority.address, &issued).map(drop)
    }
}

/// Renews this host's certificate in-process, since an expired one would prevent a connection. Never returns.
async fn keep_own_renewed(service: Arc<Service>) -> Infallible {
    loop {
        tokio::time::sleep(member::check_interval(service.lifetime())).await;
        let service = service.clone();
        let renew = move || {
            if member::is_due(&service.config.ssl_dir) { service.write_own_certificate() } else { Ok(()) }
        };
        if let Ok(Err(error)) = spawn_blocking(renew).await {
            tracing::error!("failed to renew the certificate of this host: {}", error_chain(&error));
        }
    }
}

async fn certificate(State(service): State<Arc<Service>>) -> String {
    service.authority.certificate.clone()
}

async fn revoked(State(service): State<Arc<Service>>) -> Result<Json<Vec<String>>, ErrorResponse> {
    let keys = serving::responses::blocking(move || service.authority.revoked_keys(now())).await?;
    keys.map(Json)
        .map_err(|error| ErrorResponse::new(StatusCode::INTERNAL_SERVER_ERROR, &error_chain(&error)))
}

async fn join(
    State(service): State<Arc<Service>>,
    client: ConnectionHandle,
    Json(request): Json<JoinRequest>,
) -> Result<Json<Issued>, ApiError> {
    answer("join", &client, move || service.authority.join(&request, now(), service.lifetime())).await
}

async fn renew(
    State(service): State<Arc<Service>>,
    client: ConnectionHandle,
    Json(request): Json<RenewRequest>,
) -> Result<Json<Issued>, ApiError> {
    answer("renew", &client, move || service.authority.renew(&request, now(), service.lifetime())).await
}

/// Handles a request on a blocking thread and logs the result.
async fn answer(
    request: &'static str,
    client: &ConnectionHandle,
    decide: impl FnOnce() -> Result<Issued, ClusterError> + Send + 'static,
) -> Result<Json<Issued>, ApiError> {
    let peer = client.peer();
    let why = match spawn_blocking(decide).await {
        Ok(Ok(issued)) => {
            tracing::info!(request, %peer, names = %issued.names, "issued a certificate");
            return Ok(Json(issued));
        }
        Ok(Err(ClusterError::Refused(why))) => {
            tracing::warn!(request, %peer, "refused a certificate: {why}");
            return Err(why.into());
        }
        Ok(Err(error)) => error_chain(&error),
        Err(error) => error.to_string(),
    };
    tracing::error!(request, %peer, "failed to issue a certificate: {why}");
    Err(ErrorResponse::new(StatusCode::INTERNAL_SERVER_ERROR, &why).into())
}
