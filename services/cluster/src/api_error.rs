//! Turns refusals and errors into HTTP responses.

use axum::response::{IntoResponse, Response};
use http::StatusCode;
use serde_json::json;
use serving::ErrorResponse;

use crate::{ClusterError, Reason, Refusal};

#[derive(Debug)]
pub struct ApiError(ErrorResponse);

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        self.0.into_response()
    }
}

impl From<ErrorResponse> for ApiError {
    fn from(response: ErrorResponse) -> ApiError {
        ApiError(response)
    }
}

impl From<Refusal> for ApiError {
    fn from(refusal: Refusal) -> ApiError {
        let status = match refusal.reason {
            Reason::Invalid => StatusCode::BAD_REQUEST,
            Reason::Denied | Reason::NotMember => StatusCode::FORBIDDEN,
            Reason::NotFound => StatusCode::NOT_FOUND,
            Reason::Conflict => StatusCode::CONFLICT,
            Reason::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        };
        ApiError(ErrorResponse::json(status, &json!(refusal)))
    }
}

impl From<ClusterError> for ApiError {
    fn from(error: ClusterError) -> ApiError {
        match error {
            ClusterError::Refused(refusal) => refusal.into(),
            other => {
                ApiError(ErrorResponse::new(StatusCode::INTERNAL_SERVER_ERROR, &model::error_chain(&other)))
            }
        }
    }
}
