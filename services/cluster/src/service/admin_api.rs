//! `/cluster/…`: the view, servers, hosts and tokens, for authenticated users. The gateway forwards these paths
//! unchanged. A refusal is a JSON object with a `message`.

use std::net::IpAddr;

use axum::extract::{Path, State};
use axum::routing::{delete, get};
use axum::{Extension, Router};
use http::Uri;
use security::Caller;
use security::access::Action;
use serving::responses::bad_request;
use serving::{Json, audit};
use wire::query::Query;

use super::Handle;
use crate::logic::Call;
use crate::messages::USER_VIEW_PATH;
use crate::{ApiError, ClusterView, CreatedToken, HostInfo, HostKind, NewToken, ServerInfo, TokenInfo};

type Response<T> = Result<Json<T>, ApiError>;

pub(super) fn routes() -> Router<Handle> {
    Router::new()
        .route(super::audit_api::PATH, get(super::audit_api::entries))
        .route(USER_VIEW_PATH, get(view))
        .route("/cluster/servers", get(servers))
        .route("/cluster/hosts", get(hosts))
        .route("/cluster/hosts/{address}", delete(remove_host))
        .route("/cluster/tokens", get(tokens).post(create_token))
        .route("/cluster/tokens/{id}", delete(revoke_token))
}

/// Needs no grant, and so no master: every command of every user starts with it.
async fn view(State(handle): State<Handle>) -> Json<ClusterView> {
    Json(handle.0.view.current())
}

async fn servers(
    State(handle): State<Handle>,
    Extension(caller): Extension<Caller>,
) -> Response<Vec<ServerInfo>> {
    handle.require(&caller, Action::ViewServers).await?;
    Ok(Json(handle.servers().await))
}

async fn hosts(
    State(handle): State<Handle>,
    Extension(caller): Extension<Caller>,
) -> Response<Vec<HostInfo>> {
    handle.require(&caller, Action::ViewServers).await?;
    Ok(Json(handle.hosts().await?))
}

async fn remove_host(
    State(handle): State<Handle>,
    Extension(caller): Extension<Caller>,
    Path(address): Path<IpAddr>,
    uri: Uri,
) -> Response<HostInfo> {
    handle.require(&caller, Action::ManageServers).await?;
    let kind = match Query::parse(uri.query().unwrap_or_default()).get("kind") {
        None => None,
        Some("agent") => Some(HostKind::Agent),
        Some("server") => Some(HostKind::Server),
        Some(_) => return Err(bad_request("Expecting kind=agent or kind=server").into()),
    };
    let host = handle.remove_host_of_kind(address.to_canonical(), kind).await?;
    tracing::info!(%address, by = caller.name, "removed a host");
    Ok(Json(host))
}

async fn tokens(
    State(handle): State<Handle>,
    Extension(caller): Extension<Caller>,
) -> Response<Vec<TokenInfo>> {
    handle.require(&caller, Action::ManageServers).await?;
    Ok(Json(handle.call(Call::Tokens).await?))
}

/// Even a user token needs the admin role for the whole cluster, since it can name any user.
async fn create_token(
    State(handle): State<Handle>,
    Extension(caller): Extension<Caller>,
    Json(new): Json<NewToken>,
) -> Response<CreatedToken> {
    handle.require(&caller, Action::ManageServers).await?;
    let user = new.user.as_ref().map(|user| format!(" for {}", user.name)).unwrap_or_default();
    let token = handle.create_token(new).await?;
    audit::set_target([format!("{} token {}{user}", token.kind, token.id())]);
    tracing::info!(id = token.id(), kind = %token.kind, by = caller.name, "created a join token");
    Ok(Json(CreatedToken { id: token.id(), token: token.reveal() }))
}

async fn revoke_token(
    State(handle): State<Handle>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Response<TokenInfo> {
    handle.require(&caller, Action::ManageServers).await?;
    let token: TokenInfo = handle.call(Call::RevokeToken { id }).await?;
    tracing::info!(id = token.id, by = caller.name, "revoked a join token");
    Ok(Json(token))
}
