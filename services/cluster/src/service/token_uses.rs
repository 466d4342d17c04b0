//! The last use of logins and CI tokens. Each server keeps those of its own clients in a file, and a reader asks all
//! servers. They are not in the store, because a mere read must not depend on a write there.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use authority::files;
use authority::messages::TokenUse;
use axum::Extension;
use axum::extract::State;
use background::JoinSet;
use http::{HeaderMap, Uri};
use model::error_chain;
use sdk::http::HttpRequest;
use security::{Caller, RequestGuard};
use serving::{Json, token_uses};

use super::Handle;
use super::handle::PROBE_TIMEOUT;
use crate::{ApiError, ClusterError, host_port};

const SAVE_INTERVAL: Duration = Duration::from_mins(1);
/// The query with which a server asks for the uses at another one.
const LOCAL: &str = "local=true";

type Uses = BTreeMap<String, TokenUse>;

fn file(handle: &Handle) -> PathBuf {
    handle.layout().store("cluster").join("token_uses.json")
}

/// The last use of each token on this server, by token ID.
fn local() -> Uses {
    let uses = token_uses::all().into_iter();
    uses.map(|(id, last)| (id, TokenUse { time: last.time, address: last.address })).collect()
}

/// Loads the file, and then keeps it up to date; never returns.
pub(super) async fn keep_saving(handle: Handle) -> ClusterError {
    let text = files::read(&file(&handle)).unwrap_or_default();
    let mut saved: Uses = serde_json::from_str(&text).unwrap_or_default();
    for (id, TokenUse { time, address }) in saved.clone() {
        token_uses::insert(id, token_uses::LastUse { time, address });
    }
    loop {
        tokio::time::sleep(SAVE_INTERVAL).await;
        if let Some(policy) = handle.current_policy() {
            token_uses::retain(&|id| policy.grants.tokens.get(id).is_some());
        }
        if local() != saved {
            saved = local();
            save(&handle).await;
        }
    }
}

pub(super) async fn save(handle: &Handle) {
    let uses = local();
    if uses.is_empty() {
        return;
    }
    let path = file(handle);
    let json = serde_json::json!(uses).to_string();
    let written = background::spawn_blocking(move || files::replace(&path, &json, files::PRIVATE)).await;
    if let Ok(Err(error)) = written {
        tracing::debug!("failed to save the last use of tokens: {}", error_chain(&error));
    }
}

/// The latest use on any server of each token that the caller holds or manages. Servers that don't answer are left out.
pub(super) async fn list(
    State(handle): State<Handle>,
    Extension(caller): Extension<Caller>,
    Extension(guard): Extension<Arc<RequestGuard>>,
    headers: HeaderMap,
    uri: Uri,
) -> Result<Json<Uses>, ApiError> {
    let subject = caller.subject();
    let mut uses = local();
    if subject.is_server() && uri.query() == Some(LOCAL) {
        return Ok(Json(uses));
    }

    let mut requests = JoinSet::new();
    for peer in handle.peers() {
        let client = handle.client().clone();
        let endpoint = host_port(peer, handle.ports().cluster);
        let request =
            HttpRequest { timeout: PROBE_TIMEOUT, ..HttpRequest::get(format!("{}?{LOCAL}", uri.path())) };
        requests.spawn(async move {
            serde_json::from_slice::<Uses>(&client.send_request(&endpoint, &request).await.ok()?.body).ok()
        });
    }

    for (id, peer_use) in requests.join_all().await.into_iter().flatten().flatten() {
        let last = uses.entry(id).or_insert(peer_use);
        *last = peer_use.max(*last);
    }

    let policy = handle.policy().await?;
    let caller_token = guard.authenticator().token_id(&headers);
    uses.retain(|id, _| {
        caller_token.as_ref() == Some(id)
            || policy.grants.tokens.get(id).is_some_and(|token| policy.manages_token(&subject, token))
    });
    Ok(Json(uses))
}
