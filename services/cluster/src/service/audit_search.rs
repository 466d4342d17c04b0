//! `GET /cluster/audit?search=true`: searches the audit logs of all components on all servers.
//!
//! Standbys are asked as well, since a former leader keeps its entries. The requests have the client's own credentials, so
//! each component returns only what the client may see.

use std::time::Duration;

use background::JoinSet;
use http::header::AUTHORIZATION;
use http::{HeaderMap, StatusCode};
use model::audit::{AuditResults, LogSource, SearchFailure};
use sdk::http::{HttpError, HttpRequest, HttpResponse};
use security::Caller;
use serving::ErrorResponse;
use serving::audit::{AuditLog, Reader, parse_filter};
use serving::responses::bad_request;
use wire::query::Query;

use super::Handle;
use super::audit_api::PATH;
use crate::host_port;

const TIMEOUT: Duration = Duration::from_secs(8);
/// Largest response in bytes.
const MAX_BODY: usize = 32 << 20;

/// The log of this server's gateway, with the sign-ins. It is read from its file, since the gateway has no route for it.
#[derive(Clone, Debug)]
pub(super) struct GatewayLog(pub AuditLog);

/// With `local=true`, only the logs of this server's cluster service and gateway are searched.
pub(super) async fn search(
    handle: &Handle,
    caller: &Caller,
    headers: &HeaderMap,
    query: &Query,
    logs: [(&'static str, AuditLog); 2],
) -> Result<AuditResults, ErrorResponse> {
    // Root on a server needs no grants, and so no master.
    let policy = if caller.subject().is_server() { Ok(Default::default()) } else { handle.policy().await };
    let policy = policy.map_err(|why| ErrorResponse::new(StatusCode::SERVICE_UNAVAILABLE, &why.message))?;
    let reader = Reader::new(&policy.rights(caller.subject()), policy.grants)?;
    let filter = parse_filter(query).map_err(bad_request)?;

    let view = handle.0.view.current();
    let ports = handle.ports();
    let source = |address, component| LogSource {
        host: view.server(address).map_or_else(|| address.to_string(), |server| server.name.clone()),
        address: address.to_string(),
        component,
    };

    let servers = if query.get("local") == Some("true") { Vec::new() } else { view.addresses() };
    let mut requests = JoinSet::new();
    for address in servers {
        let mut components = Vec::new();
        if address != handle.address() {
            components.push(("cluster", ports.cluster));
        }
        if view.storage.embedded_server().is_none_or(|holder| holder == address) {
            components.extend([
                ("master", ports.master),
                ("marathon", ports.marathon),
                ("chronos", ports.chronos),
            ]);
        }

        for (component, port) in components {
            let path = if component == "cluster" { PATH } else { "/audit" };
            let path = format!("{path}?local=true&{}", filter.to_query());
            let mut request = HttpRequest { timeout: TIMEOUT, limit: MAX_BODY, ..HttpRequest::get(path) };
            request.headers.extend(headers.get(AUTHORIZATION).map(|login| (AUTHORIZATION, login.clone())));
            let client = handle.client().clone();
            let source = source(address, component);
            requests.spawn(async move {
                (source, read(client.forward(&host_port(address, port), &request).await))
            });
        }
    }

    let mut results = AuditResults { is_filtered: true, ..AuditResults::default() };
    for (component, log) in logs {
        let matches = log.find(&filter, &reader).await.map_err(|why| SearchFailure::Other(why.to_string()));
        results.add(&source(handle.address(), component), matches, &filter);
    }
    let mut responses = requests.join_all().await;
    responses.sort_by_key(|(source, _)| (source.host.clone(), source.component));
    for (source, response) in responses {
        results.add(&source, response, &filter);
    }
    Ok(results)
}

fn read(response: Result<HttpResponse, HttpError>) -> Result<AuditResults, SearchFailure> {
    let response = response.map_err(|_| SearchFailure::NoAnswer)?;
    match response.status {
        StatusCode::OK => {
            serde_json::from_slice(&response.body).map_err(|why| SearchFailure::Other(why.to_string()))
        }
        StatusCode::FORBIDDEN => Err(SearchFailure::Forbidden),
        status => Err(SearchFailure::Other(format!("{status} {}", response.message()))),
    }
}
