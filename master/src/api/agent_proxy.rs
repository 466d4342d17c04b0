//! Proxy for `/agent/{id}/…`: the HTTP API of an agent, for clients that reach only the master.
//!
//! The agent gets the request without the client's credentials, and is told whether this master has authenticated the
//! client. Only listed headers of the response reach the client, because an agent's pages must not act in the name of
//! this master.

use http::header::{CONTENT_SECURITY_POLICY, HOST, HeaderValue, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderMap, Request, Response, StatusCode, Uri};
use model::AgentId;
use security::{Caller, ClientRights, TlsPeer};
use serving::server::ConnectionHandle;
use wire::media::FROM_AGENT;

use super::{Api, Body, ErrorResponse, HttpRequest, HttpResult};
use crate::config::{READONLY, READWRITE};
use crate::service::TunnelError;

/// Request headers that are forwarded to the agent.
const REQUEST_HEADERS: &[&str] = &[
    "accept",
    "accept-encoding",
    "content-encoding",
    "content-type",
    "message-accept",
    "message-content-type",
];
/// Response headers that are forwarded to the client.
const RESPONSE_HEADERS: &[&str] = &[
    "content-disposition",
    "content-encoding",
    "content-length",
    "content-type",
    "cross-origin-resource-policy",
    "message-content-type",
    "retry-after",
    "tepui-output-offsets",
    "tepui-reason",
    "vary",
];
/// `Host` header of forwarded requests. A name without a dot belongs to no website.
const HOST_NAME: &str = "agent";
/// Browsers may display files of tasks, but run no scripts in them.
const SANDBOX: &str = "sandbox; default-src 'none'";

/// Splits the path of a request into the agent's id and the path on that agent; none if it isn't for an agent.
pub fn target(path: &str) -> Option<(&str, &str)> {
    let path = path.strip_prefix("/master").unwrap_or(path);
    let (id, rest) = path.strip_prefix("/agent/")?.split_once('/')?;
    // The agent's path is `rest` with the slash before it.
    (!id.is_empty() && !rest.is_empty()).then(|| (id, &path[path.len() - rest.len() - 1..]))
}

/// Whether a path on an agent is an endpoint that changes something. The agent checks that again.
pub fn may_change(path: &str) -> bool {
    path.split('/').any(|segment| ["api", "logging"].contains(&segment))
}

/// Forwards a request to an agent.
pub async fn handle(
    api: &Api,
    request: HttpRequest,
    may_write: bool,
    caller: Caller,
    connection: &ConnectionHandle,
) -> HttpResult {
    api.need_leader(request.uri())?;
    let Some((id, path)) = target(request.uri().path()) else {
        return Err(ErrorResponse::new(StatusCode::NOT_FOUND, "Expecting /agent/ID/PATH"));
    };

    let id = id.to_owned();
    let invalid_path =
        |_| ErrorResponse::new(StatusCode::BAD_REQUEST, "The path has invalid percent-encoding");
    let query = request.uri().query().map(|query| format!("?{query}")).unwrap_or_default();
    let uri: Uri = format!("{path}{query}").parse().map_err(invalid_path)?;
    let agent = AgentId::new(id.as_str());

    // Read-only requests accept the credentials of either realm.
    let has_login = api.guard.protects(READWRITE) || (!may_write && api.guard.protects(READONLY));
    let authenticated =
        has_login || caller.principal.is_some() || matches!(connection.tls_peer(), TlsPeer::Certified(_));
    let rights = ClientRights { authenticated, may_write, caller };

    let (head, body) = request.into_parts();
    let mut request = Request::new(body);
    *request.method_mut() = head.method;
    *request.uri_mut() = uri;
    *request.headers_mut() = filter_headers(REQUEST_HEADERS, &head.headers);
    request.headers_mut().insert(HOST, HeaderValue::from_static(HOST_NAME));

    let sent = api.tunnels.send(&api.handle, agent, rights, request, connection).await;
    let (head, body) = match sent {
        Ok(response) => response.into_parts(),
        Err(why) => return Err(tunnel_error(api, &id, why).await),
    };

    let mut response = Response::new(Body::new(body));
    *response.status_mut() = head.status;
    let headers = response.headers_mut();
    *headers = filter_headers(RESPONSE_HEADERS, &head.headers);
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(SANDBOX));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.extend(HeaderValue::from_bytes(id.as_bytes()).map(|id| (FROM_AGENT, id)));
    Ok(response)
}

fn filter_headers(names: &[&str], headers: &HeaderMap) -> HeaderMap {
    let kept = headers.iter().filter(|(name, _)| names.contains(&name.as_str()));
    kept.map(|(name, value)| (name.clone(), value.clone())).collect()
}

/// Names a registered agent by its host.
async fn tunnel_error(api: &Api, id: &str, why: TunnelError) -> ErrorResponse {
    let status = match why {
        TunnelError::Unknown => StatusCode::NOT_FOUND,
        TunnelError::Away | TunnelError::Stopped => StatusCode::SERVICE_UNAVAILABLE,
        TunnelError::Incompatible => StatusCode::NOT_IMPLEMENTED,
        TunnelError::Late => StatusCode::GATEWAY_TIMEOUT,
        TunnelError::Broken => return ErrorResponse::new(StatusCode::BAD_GATEWAY, &why.to_string()),
    };

    let view = api.handle.view().await.ok();
    let agent = view.as_ref().and_then(|view| view.agents.get(id));
    let name = agent.map_or(id, |agent| agent.facts.info.hostname.as_str());
    ErrorResponse::new(status, &format!("Agent '{}': {why}", name.escape_default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proxy_path_splits_into_agent_id_and_agent_path() {
        assert_eq!(target("/agent/M-S0/files/read"), Some(("M-S0", "/files/read")));
        assert_eq!(target("/master/agent/M-S0/slave(1)/state"), Some(("M-S0", "/slave(1)/state")));
        for other in ["/agent", "/agent/", "/agent/M-S0", "/agent/M-S0/", "/agent//state", "/agents/a/b", "/"]
        {
            assert_eq!(target(other), None, "{other}");
        }
    }

    #[test]
    fn proxied_calls_are_writes_and_pages_are_reads() {
        for path in ["/api/v1", "/slave(1)/api/v1", "/logging/toggle"] {
            assert!(may_change(path), "{path}");
        }
        assert!(!may_change("/files/read") && !may_change("/monitor/statistics"));
    }

    #[test]
    fn proxied_response_drops_headers_that_affect_the_masters_origin() {
        let sent = [("set-cookie", "a=b"), ("content-type", "text/html"), ("refresh", "0; url=//x")];
        let sent: HeaderMap =
            sent.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect();
        let kept = filter_headers(RESPONSE_HEADERS, &sent);
        assert_eq!(kept.keys().collect::<Vec<_>>(), ["content-type"]);
    }
}
