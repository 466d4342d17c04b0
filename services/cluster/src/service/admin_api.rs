//! `/cluster/…`: the view, servers and hosts, for authenticated users. The gateway forwards these paths
//! unchanged. A refusal is a JSON object with a `message`.

use std::net::IpAddr;

use axum::extract::{Path, State};
use axum::response::IntoResponse;
use axum::routing::{delete, get};
use axum::{Extension, Router};
use http::Uri;
use security::Caller;
use security::access::Action;
use serving::Json;
use serving::responses::bad_request;
use wire::query::Query;

use super::Handle;
use crate::messages::{KNOWS_LEADER_HEADER, USER_VIEW_PATH};
use crate::{ApiError, ClusterView, HostInfo, HostKind, ServerInfo};

type Response<T> = Result<Json<T>, ApiError>;

pub(super) fn routes() -> Router<Handle> {
    Router::new()
        .route(super::audit_api::PATH, get(super::audit_api::entries))
        .route(USER_VIEW_PATH, get(view))
        .route("/cluster/servers", get(servers))
        .route("/cluster/hosts", get(hosts))
        .route("/cluster/hosts/{address}", delete(remove_host))
}

/// Needs no grant, and so no master: every command of every user starts with it.
async fn view(State(handle): State<Handle>) -> impl IntoResponse {
    let knows_leader = handle.detector().leader().borrow().is_some();
    // The peers would show all hosts to every user.
    let view = ClusterView { encryption: Default::default(), ..handle.0.view.current() };
    ([(KNOWS_LEADER_HEADER, knows_leader.to_string())], Json(view))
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
    handle.require_admin(&caller, "remove hosts").await?;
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
