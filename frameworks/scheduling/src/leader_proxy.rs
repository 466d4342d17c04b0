//! Forwards requests to the leader, as the standby processes of Marathon and Chronos do.

use std::net::IpAddr;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{FromRequest as _, Request};
use axum::response::Response;
use bytes::Bytes;
use coordination::Leader;
use http::header::{HOST, HeaderValue};
use http::{HeaderMap, HeaderName, StatusCode};
use sdk::http::{HttpClient, HttpError, HttpRequest, StreamedBody};
use serving::server::ConnectionHandle;

use crate::ApiError;

/// Header with the addresses of the client and of each proxy.
const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
/// Header with the host that the client used, which the leader compares with the request's origin.
const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
/// Timeout of the leader's response, and of each part of its body.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// Headers that concern a single connection. They are not forwarded, except `content-length` of responses.
const CONNECTION_HEADERS: [&str; 9] = [
    "connection",
    "content-length",
    "expect",
    "host",
    "keep-alive",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

#[derive(Clone, Debug)]
pub(crate) struct LeaderProxy {
    pub client: HttpClient,
    /// The header with each process that has forwarded a request.
    pub via: HeaderName,
}

impl LeaderProxy {
    /// Forwards a request to the leader, and returns its response. Statuses and messages of failures are Marathon's.
    /// Fails if the leader doesn't respond, or if processes forward the request in a loop.
    pub(crate) async fn forward(
        &self,
        own_address: Option<&Leader>,
        leader: &Leader,
        client: &ConnectionHandle,
        request: Request,
    ) -> Result<Response, ApiError> {
        let via = via(own_address);
        if request.headers().get_all(&self.via).iter().any(|passed| *passed == via) {
            return Err(ApiError::new(StatusCode::BAD_GATEWAY, "Detected proxying loop."));
        }

        let (head, body) = with_body(request).await?.into_parts();
        let client_address = security::client_address(&head.extensions, client.peer().ip());
        let request = HttpRequest {
            method: head.method,
            headers: self.forwarded_headers(&head.headers, via.clone(), client_address),
            body,
            timeout: RESPONSE_TIMEOUT,
            ..HttpRequest::get(head.uri.path_and_query().map_or("/", |path| path.as_str()))
        };

        let answer = self.client.forward_streaming(&leader.address, &request).await.map_err(|error| {
            let why = model::error_chain(&error);
            tracing::warn!(leader = %leader.address, why, "failed to proxy a request to the leader");
            refusal(&error)
        })?;
        Ok(self.response(answer, via))
    }

    /// The request's headers for the leader: without those of the connection, with this hop and the client's address added.
    fn forwarded_headers(
        &self,
        received: &HeaderMap,
        via: HeaderValue,
        client: IpAddr,
    ) -> Vec<(HeaderName, HeaderValue)> {
        let is_kept =
            |name: &HeaderName| !CONNECTION_HEADERS.contains(&name.as_str()) && *name != FORWARDED_FOR;
        let kept = received.iter().filter(|(name, _)| is_kept(name));
        let mut headers: Vec<_> = kept.map(|(name, value)| (name.clone(), value.clone())).collect();
        headers.push((self.via.clone(), via));
        let client = client.to_string();
        let earlier_hops = received.get_all(FORWARDED_FOR).iter().filter_map(|value| value.to_str().ok());
        let chain: Vec<&str> = earlier_hops.chain([client.as_str()]).collect();
        headers.extend(HeaderValue::try_from(chain.join(",")).map(|chain| (FORWARDED_FOR, chain)));
        if !received.contains_key(FORWARDED_HOST) {
            headers.extend(received.get(HOST).map(|host| (FORWARDED_HOST, host.clone())));
        }
        headers
    }

    /// The leader's response, which is streamed to the client: it may be large.
    fn response(&self, answer: http::Response<StreamedBody>, via: HeaderValue) -> Response {
        let mut response = answer.map(Body::new);
        let headers = response.headers_mut();
        for name in CONNECTION_HEADERS.iter().filter(|name| **name != "content-length") {
            headers.remove(*name);
        }
        headers.append(self.via.clone(), via);
        response
    }
}

/// The value of the via header. Marathon: the protocol's version, and this process's address.
fn via(own_address: Option<&Leader>) -> HeaderValue {
    let address = own_address.map(|address| address.shown().to_string()).unwrap_or_default();
    HeaderValue::try_from(format!("1.1 {address}")).unwrap_or(HeaderValue::from_static("1.1"))
}

fn refusal(error: &HttpError) -> ApiError {
    match error {
        error if error.is_timeout() => {
            ApiError::new(StatusCode::GATEWAY_TIMEOUT, "Connection to leader timed out.")
        }
        HttpError::Connect { .. } => ApiError::new(StatusCode::BAD_GATEWAY, "Connection to leader refused."),
        _ => ApiError::new(
            StatusCode::BAD_GATEWAY,
            "Failed to successfully establish a connection to the leader.",
        ),
    }
}

/// Reads a request's body. Fails if it is too large or too slow.
pub async fn with_body(request: Request) -> Result<http::Request<Bytes>, ApiError> {
    let (head, body) = request.into_parts();
    let body = Bytes::from_request(Request::from_parts(head.clone(), body), &()).await;
    let body = body.map_err(|bad| ApiError { status: bad.status(), message: bad.body_text() })?;
    Ok(http::Request::from_parts(head, body))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forwarded_headers_identify_client_and_host() {
        let given = [
            ("host", "m2:8080"),
            ("connection", "close"),
            ("content-length", "2"),
            ("authorization", "Basic x"),
            ("x-forwarded-for", "10.0.0.9"),
            ("x-marathon-via", "1.1 m3:8080"),
        ];
        let given: HeaderMap =
            given.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect();
        let proxy = LeaderProxy { client: HttpClient::new(), via: HeaderName::from_static("x-marathon-via") };
        let sent =
            proxy.forwarded_headers(&given, HeaderValue::from_static("1.1 m2:8080"), [10, 0, 0, 5].into());
        let mut sent: Vec<String> =
            sent.iter().map(|(name, value)| format!("{name}: {}", value.to_str().unwrap())).collect();
        sent.sort();
        let expected = [
            "authorization: Basic x",
            "x-forwarded-for: 10.0.0.9,10.0.0.5",
            "x-forwarded-host: m2:8080",
            "x-marathon-via: 1.1 m2:8080",
            "x-marathon-via: 1.1 m3:8080",
        ];
        assert_eq!(sent, expected);
    }
}
