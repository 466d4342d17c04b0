//! `/images/DIGEST/blobs/BLOB?repository=NAME`: serves the blobs of an image to other agents.
//!
//! The only authentication is a ticket from the master, which opens one image. GET returns a blob, also while it is still
//! being downloaded. POST reports that it arrived damaged, and makes the agent verify its copy.

use http::header::{CONTENT_RANGE, CONTENT_TYPE, RANGE, RETRY_AFTER};
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode};
use images::{Digest, ImageId, Served, TICKET_HEADER};
use serving::responses::{blocking, empty, need_method, required};
use wire::query::Query;

use super::{Api, Body, ErrorResponse, bad_request};

/// `rest` is the path below `/images`.
pub(super) async fn handle(
    api: &Api,
    request: http::request::Parts,
    rest: &[String],
    query: &Query,
) -> Result<Response<Body>, ErrorResponse> {
    let not_found = || ErrorResponse::new(StatusCode::NOT_FOUND, "This agent doesn't have the blob");
    let (digest, blob) = match rest {
        [digest, kind, blob] if kind == "blobs" => (digest, blob),
        _ => return Err(not_found()),
    };
    need_method(&request.method, &[Method::GET, Method::POST])?;

    let repository = required(query.get("repository"), "repository")?.to_owned();
    let image = ImageId { repository, digest: digest.parse::<Digest>().map_err(bad_request)? };
    let blob: Digest = blob.parse::<Digest>().map_err(bad_request)?;

    let ticket = request.headers.get(TICKET_HEADER).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let sharing =
        api.context.image_sharing.as_ref().filter(|sharing| sharing.is_valid_ticket(ticket, &image));
    let Some(store) = sharing.map(|sharing| sharing.store.clone()) else {
        return Err(ErrorResponse::new(
            StatusCode::FORBIDDEN,
            "The request has no valid ticket for this image",
        ));
    };

    if request.method == Method::POST {
        blocking(move || store.recheck_blob(&image, &blob)).await?;
        return Ok(empty(StatusCode::OK));
    }

    let offset =
        range_start(&request.headers).ok_or_else(|| bad_request("Expected a Range such as bytes=1024-"))?;
    match store.serve(image, blob, offset).await {
        Served::Missing => Err(not_found()),
        Served::Waiting => {
            let mut response = empty(StatusCode::SERVICE_UNAVAILABLE);
            // The next request waits here again.
            response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("0"));
            Ok(response)
        }
        Served::Content { size, pieces } => {
            let mut response = Response::new(Body::records(pieces));
            response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
            if offset > 0 {
                *response.status_mut() = StatusCode::PARTIAL_CONTENT;
                let range =
                    HeaderValue::try_from(format!("bytes {offset}-{}/{size}", size.saturating_sub(1)));
                response.headers_mut().extend(range.map(|range| (CONTENT_RANGE, range)));
            }
            Ok(response)
        }
    }
}

/// The offset in `Range: bytes=OFFSET-`, or 0 without the header. None for other ranges.
fn range_start(headers: &HeaderMap) -> Option<u64> {
    let Some(range) = headers.get(RANGE) else { return Some(0) };
    range.to_str().ok()?.strip_prefix("bytes=")?.strip_suffix('-')?.parse().ok()
}
