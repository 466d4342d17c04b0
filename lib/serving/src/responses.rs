//! Common responses of all servers, and the last steps before a response is sent: compression, and the shared memory
//! budget of large ones.

use std::sync::Arc;

use axum::response::IntoResponse;
use bytes::Bytes;
use http::header::{ALLOW, CONTENT_ENCODING, CONTENT_TYPE, HeaderValue, VARY, WWW_AUTHENTICATE};
use http::{Method, Response, StatusCode};
use security::AccessError;
use security::access::Denied;
use security::cors::CorsGrant;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use wire::V1Message;
use wire::media::{self, ContentType, NegotiationError};

use crate::body::Body;
use crate::files::FilesError;
use crate::gzip;
use crate::large_body::{self, BudgetPermit, ResponseBudget};
use crate::logging::LevelError;
use crate::routes::NoRoute;
use crate::server::ConnectionHandle;

/// Bodies of this size and more are compressed on a thread for blocking work.
const SLOW_TO_COMPRESS: usize = 64 << 10;

/// An HTTP error response that ends the handling of a request. Boxed, because responses are large and errors rare.
#[derive(Debug)]
pub struct ErrorResponse(Box<Response<Body>>);

impl ErrorResponse {
    /// A response with an error message. [`HttpServer`](crate::HttpServer) sends it as JSON.
    pub fn new(status: StatusCode, message: &str) -> ErrorResponse {
        text(status, message).into()
    }

    /// A response with a JSON body.
    pub fn json(status: StatusCode, json: &serde_json::Value) -> ErrorResponse {
        with_type(status, media::JSON, json.to_string().into()).into()
    }

    pub fn status(&self) -> StatusCode {
        self.0.status()
    }
}

impl From<Response<Body>> for ErrorResponse {
    fn from(response: Response<Body>) -> ErrorResponse {
        ErrorResponse(Box::new(response))
    }
}

impl From<ErrorResponse> for Response<Body> {
    fn from(error: ErrorResponse) -> Response<Body> {
        *error.0
    }
}

impl IntoResponse for ErrorResponse {
    fn into_response(self) -> axum::response::Response {
        self.0.map(axum::body::Body::new)
    }
}

/// 403, or 401 with the accepted authentication schemes in `WWW-Authenticate`.
impl From<AccessError> for ErrorResponse {
    fn from(error: AccessError) -> ErrorResponse {
        match error {
            AccessError::Forbidden(why) => ErrorResponse::new(StatusCode::FORBIDDEN, &why),
            AccessError::Unauthorized(why) => {
                let mut response = text(StatusCode::UNAUTHORIZED, why.message);
                if let Ok(challenges) = HeaderValue::from_bytes(why.challenges.as_bytes()) {
                    response.headers_mut().insert(WWW_AUTHENTICATE, challenges);
                }
                response.into()
            }
        }
    }
}

/// 403 with the reason.
impl From<Denied> for ErrorResponse {
    fn from(denied: Denied) -> ErrorResponse {
        ErrorResponse::new(StatusCode::FORBIDDEN, &denied.to_string())
    }
}

/// Mesos: 404 with an empty body.
impl From<NoRoute> for ErrorResponse {
    fn from(error: NoRoute) -> ErrorResponse {
        match error {
            NoRoute::Malformed => bad_request("The path has invalid percent-encoding"),
            NoRoute::Unknown => empty(StatusCode::NOT_FOUND).into(),
        }
    }
}

/// Errors that have a status.
macro_rules! error_responses {
    ($($error:ty),+) => {
        $(impl From<$error> for ErrorResponse {
            fn from(error: $error) -> ErrorResponse {
                ErrorResponse::new(error.status(), &model::error_chain(&error))
            }
        })+
    };
}

error_responses!(NegotiationError, FilesError, LevelError);

/// 400 with the reason.
pub fn bad_request(why: impl ToString) -> ErrorResponse {
    ErrorResponse::new(StatusCode::BAD_REQUEST, &why.to_string())
}

/// A field that a call must have; 400 without it.
pub fn required<T>(field: Option<T>, name: &str) -> Result<T, ErrorResponse> {
    field.ok_or_else(|| bad_request(format!("Expecting '{name}' to be present")))
}

/// 501 for a call of the type UNKNOWN, with the same text as in Mesos.
pub fn not_implemented() -> ErrorResponse {
    ErrorResponse::new(StatusCode::NOT_IMPLEMENTED, "501 Not Implemented.")
}

/// Does work on a thread for blocking work; 500 if it panics.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ErrorResponse> {
    let failed = |_| ErrorResponse::new(StatusCode::INTERNAL_SERVER_ERROR, "Failed to build the response");
    background::spawn_blocking(work).await.map_err(failed)
}

/// A response without a body.
pub fn empty(status: StatusCode) -> Response<Body> {
    let mut response = Response::new(Bytes::new().into());
    *response.status_mut() = status;
    response
}

/// Adds the CORS headers to a response, if its request came from an allowed origin.
pub fn with_cors(mut response: Response<Body>, grant: Option<CorsGrant>) -> Response<Body> {
    if let Some(grant) = grant {
        grant.add_to(response.headers_mut());
    }
    response
}

/// A response with a content type and body.
pub fn with_type(status: StatusCode, content_type: &'static str, bytes: Bytes) -> Response<Body> {
    let mut response = Response::new(bytes.into());
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// A response with a message of the v1 schema.
pub fn encoded(media: ContentType, message: &impl V1Message) -> Response<Body> {
    with_type(StatusCode::OK, media.content_type(), media::encode_message(media, message))
}

/// A response in plain text.
pub fn text(status: StatusCode, message: &str) -> Response<Body> {
    with_type(status, "text/plain; charset=utf-8", message.to_owned().into())
}

/// Checks that the method is POST.
pub fn need_post(method: &Method) -> Result<(), ErrorResponse> {
    need_method(method, &[Method::POST])
}

/// Checks that the method is one of these. Otherwise the error is 405, with the same text as in Mesos.
pub fn need_method(method: &Method, allowed: &[Method]) -> Result<(), ErrorResponse> {
    if allowed.contains(method) {
        return Ok(());
    }
    let names: Vec<&str> = allowed.iter().map(Method::as_str).collect();
    let quoted = names.join("', '");
    let why = format!("405 Method Not Allowed. Expecting one of {{ '{quoted}' }}, but received '{method}'.");
    let mut response = text(StatusCode::METHOD_NOT_ALLOWED, &why);
    response.headers_mut().extend(HeaderValue::try_from(names.join(", ")).map(|names| (ALLOW, names)));
    Err(response.into())
}

/// Limits how many large responses are built at a time, since each may take large buffers.
#[derive(Clone, Debug)]
pub struct Encoders(Arc<Semaphore>);

/// Permit to build a large response.
#[derive(Clone, Debug)]
pub struct EncodePermit(
    #[allow(dead_code, reason = "it counts as long as it is there")] Arc<OwnedSemaphorePermit>,
);

impl Encoders {
    /// Allows `most` responses at a time.
    pub fn new(most: usize) -> Encoders {
        Encoders(Arc::new(Semaphore::new(most)))
    }

    /// Waits for a permit.
    pub async fn permit(&self) -> EncodePermit {
        EncodePermit(Arc::new(self.0.clone().acquire_owned().await.expect("the semaphore is never closed")))
    }
}

impl EncodePermit {
    /// Keeps the permit until the budget has room for the response. So no more than `most` large responses wait in
    /// memory.
    #[must_use]
    pub fn held_by(self, mut response: Response<Body>) -> Response<Body> {
        response.extensions_mut().insert(self);
        response
    }
}

/// Prepares a response for sending. Mesos: bodies are compressed from 1024 bytes on if the client accepts that, streams
/// never. Large ones are sent in parts, as soon as the budget has room for them.
pub async fn finish(
    response: Response<Body>,
    accepts_gzip: bool,
    budget: &ResponseBudget,
    connection: &ConnectionHandle,
) -> Response<Body> {
    let mut response = if accepts_gzip { compressed(response).await } else { response };
    // The encode permit is held until the budget has room. A cached response already has its share of the budget.
    let encode_permit = response.extensions_mut().remove::<EncodePermit>();
    let cached_permit = response.extensions_mut().remove::<BudgetPermit>();

    let (head, body) = response.into_parts();
    let body = match body {
        Body::Bytes(bytes) if bytes.len() > large_body::SMALL_RESPONSE => {
            let reserved = match cached_permit {
                Some(reserved) => reserved,
                None => budget.reserve(bytes.len()).await,
            };
            let connection = connection.clone();
            Body::Large(budget.send(reserved, bytes, move || {
                tracing::warn!(peer = %connection.peer(), "disconnected an HTTP client that did not read its response");
                connection.force_close();
            }))
        }
        body => body,
    };

    drop(encode_permit);
    Response::from_parts(head, body)
}

/// Compresses a complete body with gzip. Streams, and bodies that are small or already encoded, stay unchanged.
pub(crate) async fn compressed(response: Response<Body>) -> Response<Body> {
    let (mut head, body) = response.into_parts();
    let bytes = match body {
        Body::Bytes(bytes)
            if bytes.len() >= gzip::MIN_SIZE && !head.headers.contains_key(CONTENT_ENCODING) =>
        {
            bytes
        }
        body => return Response::from_parts(head, body),
    };
    let compressed = if bytes.len() < SLOW_TO_COMPRESS {
        Some(gzip::compress(&bytes))
    } else {
        let bytes = bytes.clone();
        background::spawn_blocking(move || gzip::compress(&bytes)).await.ok()
    };
    let Some(compressed) = compressed else { return Response::from_parts(head, bytes.into()) };
    head.headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    head.headers.insert(VARY, HeaderValue::from_static("accept-encoding"));
    Response::from_parts(head, Body::Bytes(compressed.into()))
}
