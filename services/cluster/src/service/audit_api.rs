//! `GET /cluster/audit`: the audit logs of the cluster service on all servers, since each records its own clients.

use std::time::Duration;

use axum::Extension;
use axum::extract::State;
use background::JoinSet;
use coordination::HostPort;
use http::Uri;
use model::overview::{AuditEntries, ListQuery};
use sdk::http::HttpRequest;
use security::Caller;
use security::access::Action;
use serving::audit::AuditLog;
use serving::{ErrorResponse, Json};
use wire::query::{Query, encode};

use super::Handle;

pub(super) const PATH: &str = "/cluster/audit";
const PEER_TIMEOUT: Duration = Duration::from_secs(3);

/// Takes the parameters of `/audit`. With `local=true`, only this server's entries are returned.
pub(super) async fn entries(
    State(handle): State<Handle>,
    Extension(caller): Extension<Caller>,
    Extension(log): Extension<AuditLog>,
    uri: Uri,
) -> Result<Json<AuditEntries>, ErrorResponse> {
    handle.require(&caller, Action::ViewRecord).await?;
    let query = Query::parse(uri.query().unwrap_or_default());
    if query.get("local") == Some("true") || handle.peers().is_empty() {
        return Ok(Json(log.search(&query).await?));
    }
    let ListQuery { words, state, offset, limit, .. } = ListQuery::new(|name| query.get(name));
    let end = offset.saturating_add(limit);
    let newest = format!("local=true&q={}&state={}&limit={end}", encode(&words.join(" ")), encode(&state));
    let mut requests = JoinSet::new();
    for peer in handle.peers() {
        let client = handle.client().clone();
        let to = HostPort { host: peer.to_string(), port: handle.ports().cluster };
        let request = HttpRequest { timeout: PEER_TIMEOUT, ..HttpRequest::get(format!("{PATH}?{newest}")) };
        requests.spawn(async move {
            let response = client.send_request(&to, &request).await.ok().filter(|it| it.status.is_success());
            response.and_then(|it| serde_json::from_slice(&it.body).ok()).unwrap_or_else(|| AuditEntries {
                problem: Some(format!("the entries of the server {peer} are missing")),
                ..AuditEntries::default()
            })
        });
    }
    let mut all = log.search(&Query::parse(&newest)).await?;
    for more in requests.join_all().await {
        all.entries.extend(more.entries);
        all.has_more |= more.has_more;
        all.problem = all.problem.or(more.problem);
    }
    all.entries.sort_by(|a, b| b.time.cmp(&a.time));
    all.has_more |= all.entries.len() > end;
    all.entries = all.entries.into_iter().skip(offset).take(limit).collect();
    Ok(Json(all))
}
