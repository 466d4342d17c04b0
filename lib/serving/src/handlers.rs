//! Types for arguments and results of handlers in addition to those of axum: JSON, and the connection of a request.

use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use http::request::Parts;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::http_server::RequestBodies;
use crate::responses::{ErrorResponse, with_type};
use crate::server::ConnectionHandle;

/// A JSON body. As an argument of a handler it accepts any Content-Type, since many clients send none.
#[derive(Clone, Copy, Debug)]
pub struct Json<T>(pub T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for Json<T> {
    type Rejection = ErrorResponse;

    async fn from_request(request: Request, _: &S) -> Result<Json<T>, ErrorResponse> {
        let bodies = request.extensions().get::<RequestBodies>().cloned().unwrap_or_default();
        let bytes = bodies.0.read(request).await?;
        serde_json::from_slice(&bytes).map(Json).map_err(|why| {
            let json = json!({ "message": "Invalid JSON", "details": why.to_string() });
            ErrorResponse::json(StatusCode::BAD_REQUEST, &json)
        })
    }
}

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        let response = match serde_json::to_vec(&self.0) {
            Ok(json) => with_type(StatusCode::OK, wire::media::JSON, json.into()),
            Err(why) => ErrorResponse::new(StatusCode::INTERNAL_SERVER_ERROR, &why.to_string()).into(),
        };
        response.map(axum::body::Body::new)
    }
}

/// Lets handlers have the connection of a request as an argument.
impl<S: Sync> FromRequestParts<S> for ConnectionHandle {
    type Rejection = ErrorResponse;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<ConnectionHandle, ErrorResponse> {
        let unknown =
            || ErrorResponse::new(StatusCode::INTERNAL_SERVER_ERROR, "Connection information is missing");
        parts.extensions.get::<ConnectionHandle>().cloned().ok_or_else(unknown)
    }
}
