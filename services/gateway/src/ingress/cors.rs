//! Answers CORS preflight requests, and adds the CORS headers to other responses.

use std::sync::Arc;

use http::header::{ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_REQUEST_METHOD, HeaderValue, ORIGIN, VARY};
use http::{HeaderMap, Method, Request, Response, StatusCode};
use serving::body::Body;
use serving::responses::empty;

use super::handler::edit_headers;
use super::labels::Cors;

/// The CORS middlewares that a request has passed, each with the origin that it allows.
#[derive(Default)]
pub(super) struct CorsHeaders(Vec<(Arc<Cors>, Option<HeaderValue>)>);

impl CorsHeaders {
    /// Answers a preflight request, or else notes the middleware for the response.
    pub(super) fn pass<B>(
        &mut self,
        cors: &Arc<Cors>,
        allowed: Option<String>,
        request: &Request<B>,
    ) -> Option<Response<Body>> {
        let allowed = allowed.and_then(|origin| HeaderValue::from_bytes(origin.as_bytes()).ok());
        if cors.preflight.is_empty() || !is_preflight(request) {
            self.0.push((cors.clone(), allowed));
            return None;
        }

        let mut response = empty(StatusCode::OK);
        let headers = response.headers_mut();
        edit_headers(headers, &cors.preflight);
        if let Some(allowed) = allowed {
            headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, allowed);
        }
        Some(response)
    }

    /// Traefik: a response passes the middlewares backwards, even if it is the refusal of a later one.
    pub(super) fn add_to(self, mut response: Response<Body>) -> Response<Body> {
        let headers = response.headers_mut();
        for (cors, allowed) in self.0.into_iter().rev() {
            edit_headers(headers, &cors.response);
            if let Some(allowed) = allowed {
                headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, allowed);
            }
            if cors.varies {
                vary_by_origin(headers);
            }
        }
        response
    }
}

fn is_preflight<B>(request: &Request<B>) -> bool {
    let has = |name| request.headers().get(name).is_some_and(|value| !value.is_empty());
    request.method() == Method::OPTIONS && has(ORIGIN) && has(ACCESS_CONTROL_REQUEST_METHOD)
}

fn vary_by_origin(headers: &mut HeaderMap) {
    let others = headers.get_all(VARY).iter().filter(|value| *value != "Origin");
    let names: Vec<&[u8]> = others.map(HeaderValue::as_bytes).chain([&b"Origin"[..]]).collect();
    if let Ok(joined) = HeaderValue::from_bytes(&names.join(&b',')) {
        headers.insert(VARY, joined);
    }
}
