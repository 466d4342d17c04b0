//! On a full disk, a scheduler accepts only the changes that stop or delete something.

use axum::extract::Request;
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use http::Method;
use serde_json::{Value, json};

/// Largest body that is examined, in bytes.
const MAX_SUSPENSION: usize = 256;

/// Middleware: on a full disk, only reads, deletions, kills, the console and a scale to 0 instances get through.
pub(crate) async fn refuse_growth(request: Request, next: Next) -> Response {
    let path = request.uri().path();
    let is_removal = request.method() == Method::DELETE || path == "/v2/tasks/delete";
    if request.method().is_safe() || is_removal || path.starts_with("/ui/") {
        return next.run(request).await;
    }
    let Err(refusal) = serving::full_disk::require_room() else { return next.run(request).await };
    let (head, body) = request.into_parts();
    let body = axum::body::to_bytes(body, MAX_SUSPENSION).await.unwrap_or_default();
    let scales_to_zero =
        serde_json::from_slice::<Value>(&body).is_ok_and(|change| change == json!({"instances": 0}));
    if scales_to_zero {
        return next.run(Request::from_parts(head, body.into())).await;
    }
    refusal.into_response()
}
