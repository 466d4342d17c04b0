//! `GET /cluster/audit`: the audit logs of the cluster service on all servers, since each records its own clients.

use std::time::Duration;

use axum::Extension;
use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use background::JoinSet;
use coordination::HostPort;
use http::{HeaderMap, Uri};
use model::overview::{AuditEntries, ListQuery};
use sdk::http::{HttpClient, HttpRequest};
use security::Caller;
use security::access::Action;
use serving::audit::{AuditLog, is_search};
use serving::{ErrorResponse, Json};
use wire::query::{Query, encode};

use super::Handle;
use super::audit_search::{GatewayLog, search};

pub(super) const PATH: &str = "/cluster/audit";
const PEER_TIMEOUT: Duration = Duration::from_secs(3);

/// Takes the parameters of `/audit`.
pub(super) async fn entries(
    State(handle): State<Handle>,
    Extension(caller): Extension<Caller>,
    Extension(log): Extension<AuditLog>,
    Extension(GatewayLog(gateway)): Extension<GatewayLog>,
    headers: HeaderMap,
    uri: Uri,
) -> Result<Response, ErrorResponse> {
    let query = Query::parse(uri.query().unwrap_or_default());
    if is_search(&query) {
        let logs = [("cluster", log), ("gateway", gateway)];
        return Ok(Json(search(&handle, &caller, &headers, &query, logs).await?).into_response());
    }
    handle.require(&caller, Action::ViewRecord).await?;
    Ok(Json(list(&handle, &log, &query).await?).into_response())
}

/// One page of the merged logs of all servers, newest first. With `local=true`, only this server's entries are returned.
async fn list(handle: &Handle, log: &AuditLog, query: &Query) -> Result<AuditEntries, ErrorResponse> {
    if query.get("local") == Some("true") || handle.peers().is_empty() {
        return Ok(log.list(query).await?);
    }

    let ListQuery { words, state, offset, limit, .. } = ListQuery::new(|name| query.get(name));
    // Any server may hold all entries up to the end of the page, so each is asked for that many.
    let end = offset.saturating_add(limit);
    let peer_query =
        format!("local=true&q={}&state={}&limit={end}", encode(&words.join(" ")), encode(&state));

    let mut requests = JoinSet::new();
    for peer in handle.peers() {
        let client = handle.client().clone();
        let address = HostPort { host: peer.to_string(), port: handle.ports().cluster };
        let request =
            HttpRequest { timeout: PEER_TIMEOUT, ..HttpRequest::get(format!("{PATH}?{peer_query}")) };
        requests.spawn(fetch_entries(client, address, request));
    }

    let mut merged = log.list(&Query::parse(&peer_query)).await?;
    for peer_entries in requests.join_all().await {
        merged.entries.extend(peer_entries.entries);
        merged.has_more |= peer_entries.has_more;
        merged.problem = merged.problem.or(peer_entries.problem);
    }

    merged.entries.sort_by(|a, b| b.time.cmp(&a.time));
    merged.has_more |= merged.entries.len() > end;
    merged.entries = merged.entries.into_iter().skip(offset).take(limit).collect();
    Ok(merged)
}

/// Asks another server for its entries. After a failure, the result only says that they are missing.
async fn fetch_entries(client: HttpClient, peer: HostPort, request: HttpRequest) -> AuditEntries {
    if let Ok(response) = client.send_request(&peer, &request).await
        && response.status.is_success()
        && let Ok(entries) = serde_json::from_slice(&response.body)
    {
        return entries;
    }

    let problem = format!("the entries of the server {} are missing", peer.host);
    AuditEntries { problem: Some(problem), ..AuditEntries::default() }
}
