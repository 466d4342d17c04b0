//! The routes of [encryption between hosts](authority::encryption), for users and for hosts.

use std::net::Ipv4Addr;

use authority::encryption::{ENCRYPTION_PATH, EncryptionStatus, HostReport, REPORT_PATH, Switch};
use axum::extract::State;
use axum::routing::{get, post};
use axum::{Extension, Router};
use http::{StatusCode, Uri};
use security::access::Action;
use security::{Caller, TlsPeer};
use serving::responses::{bad_request, required};
use serving::server::ConnectionHandle;
use serving::{ErrorResponse, Json, audit};
use wire::query::Query;

use super::Handle;
use crate::ApiError;
use crate::logic::Call;

pub(super) fn routes() -> Router<Handle> {
    Router::new().route(ENCRYPTION_PATH, get(status).post(switch)).route(REPORT_PATH, post(report))
}

async fn status(
    State(handle): State<Handle>,
    Extension(caller): Extension<Caller>,
) -> Result<Json<EncryptionStatus>, ApiError> {
    handle.require(&caller, Action::ViewServers).await?;
    Ok(Json(handle.call(Call::Encryption(None)).await?))
}

async fn switch(
    State(handle): State<Handle>,
    Extension(caller): Extension<Caller>,
    Json(switch): Json<Switch>,
) -> Result<Json<EncryptionStatus>, ApiError> {
    audit::set_summary(match switch {
        Switch::On => "turn on the encryption between hosts",
        Switch::Off => "turn off the encryption between hosts",
        Switch::Cancel => "stop preparing the encryption between hosts",
    });
    handle.require_admin(&caller, "switch the encryption between hosts").await?;
    Ok(Json(handle.call(Call::Encryption(Some(switch))).await?))
}

/// The query's `host` must be the address in the client's certificate.
async fn report(
    State(handle): State<Handle>,
    client: ConnectionHandle,
    uri: Uri,
    Json(report): Json<Box<HostReport>>,
) -> Result<Json<()>, ApiError> {
    let query = Query::parse(uri.query().unwrap_or_default());
    let host: Ipv4Addr = required(query.get("host"), "host")?.parse().map_err(bad_request)?;
    if !matches!(client.tls_peer(), TlsPeer::Certified(certificate) if certificate.is_for(host.into())) {
        return Err(
            ErrorResponse::new(StatusCode::UNAUTHORIZED, "That host's certificate is required").into()
        );
    }
    audit::set_is_change(false);
    let source = client.peer().ip().to_canonical();
    Ok(Json(handle.call(Call::TunnelReport { host, source, report }).await?))
}
