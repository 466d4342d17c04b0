//! The cluster service of a server. It keeps listening while its [`Backend`] changes.
//!
//! The records move into ZooKeeper in this order, which survives a crash at any step:
//!
//! 1. The server with the embedded stores sets the storage to `Moving`, and the servers start ZooKeeper.
//! 2. It stops its components, switches to [`Backend::Forward`], and copies all stores. After a restart it may copy
//!    again, since no server uses the copies yet.
//! 3. It switches to [`Backend::ZooKeeper`], whose first term records the new phase. The others switch when they see it.

mod admin_api;
mod audit_api;
mod audit_search;
mod backend;
mod download;
mod downtimes;
mod encryption_api;
mod former_servers;
mod handle;
mod holder_probe;
mod host_api;
mod keys;
mod login;
mod stored_grants;
mod token_api;
mod token_uses;
mod upkeep;

use std::sync::Arc;

use axum::{Extension, Router};
use background::JoinSet;
use coordination::LeaderDetector as _;
use security::access::AccessPolicy;
use serving::audit::{AuditLog, AuditSettings};
use serving::client_limits::RateLimits;
use serving::{HttpFlags, HttpServer, HttpSettings};
use tokio::sync::watch;

use crate::{ClusterError, KeyFile, Membership};

pub use backend::Backend;
pub use handle::Handle;

/// Largest request body in bytes.
const MAX_BODY: usize = 64 << 10;

#[derive(Debug)]
pub struct ServiceConfig {
    pub membership: Membership,
    /// Further names in this server's certificate.
    pub names: Vec<String>,
    /// Further routes. They run after authentication, and find the [`Handle`] in the request's extensions.
    pub routes: Router,
    pub audit: AuditSettings,
    /// The log of this server's gateway, which searches read.
    pub gateway_audit: AuditLog,
    pub rate_limits: RateLimits,
}

/// A running cluster service. Dropping it stops it at once, [`Service::stop`] cleanly.
#[derive(Debug)]
pub struct Service {
    handle: Handle,
    http: HttpServer,
    /// Tasks that end only with an error.
    upkeep: JoinSet<ClusterError>,
    backend: JoinSet<Result<(), ClusterError>>,
    stop_backend: watch::Sender<bool>,
}

impl Service {
    /// Starts with [`Backend::Forward`]. Must be called within a tokio runtime.
    pub fn start(config: ServiceConfig) -> Result<Service, ClusterError> {
        let settings = http_settings(&config)?;
        let handle = Handle(Arc::new(handle::Shared::new(config.membership)?));

        let router = host_api::routes()
            .merge(admin_api::routes())
            .merge(download::routes())
            .merge(encryption_api::routes())
            .merge(token_api::routes())
            .merge(keys::routes())
            .layer(Extension(audit_search::GatewayLog(config.gateway_audit)))
            .with_state(handle.clone());
        let router = router.merge(config.routes).layer(Extension(handle.clone()));

        let grants = handle.0.grants.clone();
        let stored_policy = AccessPolicy { acls: None, grants: handle.stored_grants().unwrap_or_default() };
        let policy = move || grants.current_access_policy().unwrap_or_else(|_| stored_policy.clone());
        let http = HttpServer::start_with_policy(settings, router, policy)
            .map_err(|error| ClusterError::Server(error.into()))?;

        let mut upkeep = JoinSet::new();
        upkeep.spawn(upkeep::follow_peers(handle.clone()));
        upkeep.spawn(downtimes::keep_renewing(handle.clone()));
        upkeep.spawn(former_servers::watch(handle.clone()));
        upkeep.spawn(upkeep::follow_revocations(handle.clone()));
        upkeep.spawn(stored_grants::save_changes(handle.clone()));
        upkeep.spawn(keys::follow_rotations(handle.clone(), config.names.clone()));
        upkeep.spawn(keys::record_retirements(handle.clone()));
        upkeep.spawn(token_uses::keep_saving(handle.clone()));
        upkeep.spawn(upkeep::keep_certificate(handle.clone(), config.names));

        let reload_files = handle.client().follow_files();
        let grants = handle.0.grants.clone().follow(handle.client().clone(), handle.0.master.leader());
        // Following the grants never returns, so the empty match fits the task's result type.
        upkeep.spawn(async { match tokio::join!(reload_files, grants).1 {} });

        Ok(Service { handle, http, upkeep, backend: JoinSet::new(), stop_backend: watch::Sender::new(false) })
    }

    pub fn handle(&self) -> Handle {
        self.handle.clone()
    }

    /// Replaces the backend. The former one has then made its last write, left the election and dropped its store.
    pub async fn set_backend(&mut self, backend: Backend) {
        self.stop_backend.send_replace(true);
        // An error of the former backend is handed to `ended`, as a task that has already failed.
        if let Some(Ok(Err(error))) = self.backend.join_next().await {
            self.upkeep.spawn(std::future::ready(error));
        }
        self.stop_backend = watch::Sender::new(false);
        self.backend.spawn(backend.run(self.handle.clone(), self.stop_backend.subscribe()));
    }

    /// Waits until this server was removed, or its store has failed. Cancel-safe.
    pub async fn ended(&mut self) -> ClusterError {
        tokio::select! {
            Some(ended) = self.backend.join_next() => ended.ok().and_then(Result::err),
            Some(ended) = self.upkeep.join_next() => ended.ok(),
            else => None,
        }
        .unwrap_or(ClusterError::Ended)
    }

    pub async fn stop(mut self) {
        self.upkeep.shutdown().await;
        self.handle.0.downtimes.renew().await;
        token_uses::save(&self.handle).await;
        self.stop_backend.send_replace(true);
        self.backend.join_next().await;
        self.http.stop().await;
    }
}

fn http_settings(config: &ServiceConfig) -> Result<HttpSettings, ClusterError> {
    let Membership { layout, address, view, .. } = &config.membership;
    let mut flags = HttpFlags::default();
    flags.address.http_address.set(address);
    flags.host.hostname.set(address);
    flags.host.jwt_secret_key.set(layout.key(KeyFile::Jwt).display());
    flags.tls.client.ssl_dir.set(layout.tls().display());
    Ok(HttpSettings {
        public_paths: host_api::PATHS,
        largest_body: MAX_BODY,
        audit: config.audit.clone(),
        // Only the handlers of tokens and images have the paths of teams.
        audit_path: |_| Some(security::access::Path::root()),
        rate_limits: config.rate_limits,
        ..HttpSettings::from_flags(&flags, view.settings.ports.cluster, "tepui")?
    })
}
