//! Adapts the authentication of registry clients, such as skopeo and Docker. They send a token as their password, and only
//! after a Basic challenge.

use http::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use security::authenticator::split_login;
use serde_json::json;
use serving::ErrorResponse;
use serving::body::Body;

pub(super) fn use_password_as_token(headers: &mut HeaderMap) {
    let login = headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok()?.strip_prefix("Basic "));
    if let Some((_, token)) = login.and_then(split_login)
        && let Ok(bearer) = HeaderValue::try_from(format!("Bearer {}", token.trim()))
    {
        headers.insert(AUTHORIZATION, bearer);
    }
}

/// A 401 in the registry's format, with a Basic challenge that makes clients send their password.
pub(super) fn challenge() -> Response<Body> {
    let message = "log in with any user name, and the output of `tepui context token` as the password";
    let json = json!({"errors": [{"code": "UNAUTHORIZED", "message": message}]});
    let mut response: Response<Body> = ErrorResponse::json(StatusCode::UNAUTHORIZED, &json).into();
    let headers = response.headers_mut();
    headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Basic realm=\"tepui\""));
    headers.insert("docker-distribution-api-version", HeaderValue::from_static("registry/2.0"));
    response
}
