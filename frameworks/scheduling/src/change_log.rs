//! Logs changes that clients make through a scheduler's API.

use axum::extract::Request;
use axum::middleware::Next;
use axum::response::Response;
use http::Method;
use http::header::LOCATION;
use serving::Caller;

/// The changed object, if neither the request's path nor the response's `Location` header names it. Handlers add it to
/// the response's extensions.
#[derive(Clone, Debug)]
pub struct ChangedItem(pub String);

/// Marks the response to a dry run, which changes nothing. Handlers add it to the response's extensions.
#[derive(Clone, Copy, Debug)]
pub struct DryRunResponse;

/// Logs each accepted change, with the client's principal. The web console makes its changes through the API, too.
pub(crate) async fn log_change(request: Request, next: Next) -> Response {
    let is_read = [Method::GET, Method::HEAD, Method::OPTIONS].contains(request.method());
    let path = request.uri().path();
    if is_read || path.starts_with("/ui/") {
        return next.run(request).await;
    }
    let change = format!("{} {path}", request.method());
    let client = request.extensions().get::<Caller>().map(|caller| caller.name.clone()).unwrap_or_default();
    let response = next.run(request).await;
    if response.extensions().get::<DryRunResponse>().is_some() {
        serving::audit::set_is_change(false);
    }
    if response.status().is_success() && response.extensions().get::<DryRunResponse>().is_none() {
        let created = response.headers().get(LOCATION).and_then(|created| created.to_str().ok());
        let changed_item = response.extensions().get::<ChangedItem>().map(|item| &*item.0);
        let item = created.or(changed_item).map(|item| format!(" ({item})")).unwrap_or_default();
        tracing::info!("change by {client}: {change}{item}");
    }
    response
}
