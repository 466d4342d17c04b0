//! Adds a name to the summary of a cluster that has none. dcoscli fails without one.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::Response;
use http::header::{CONTENT_ENCODING, CONTENT_LENGTH};
use http_body::Frame;
use serving::body::{Body, BodyError};

/// Whether a path on the master is that of the summary.
pub(super) fn is_summary(path: &str) -> bool {
    matches!(
        path,
        "/state-summary" | "/master/state-summary" | "/state-summary.json" | "/master/state-summary.json"
    )
}

/// Adds the name, unless the master has sent one.
pub(super) fn with_name(response: Response<Body>, name: &str) -> Response<Body> {
    if !response.status().is_success() || response.headers().contains_key(CONTENT_ENCODING) {
        return response;
    }
    let mut response = response.map(|body| Body::new(NamedBody { body, name: Some(name.to_owned()) }));
    response.headers_mut().remove(CONTENT_LENGTH);
    response
}

struct NamedBody {
    body: Body,
    /// Until the first part has come.
    name: Option<String>,
}

impl http_body::Body for NamedBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let NamedBody { body, name } = self.get_mut();
        Pin::new(body).poll_frame(cx).map_ok(|frame| match name.take() {
            Some(name) => frame.map_data(|data| insert_name(data, &name)),
            None => frame,
        })
    }
}

/// Adds the name to the beginning of a JSON object. Mesos: masters write it among the first fields.
fn insert_name(data: Bytes, name: &str) -> Bytes {
    const KEY: &[u8] = b"\"cluster\":";
    let Some(rest) = data.strip_prefix(b"{") else { return data };
    if rest.windows(KEY.len()).take(1024).any(|window| window == KEY) {
        return data;
    }
    let comma: &[u8] = if rest.trim_ascii_start().starts_with(b"}") { b"" } else { b"," };
    [&b"{"[..], KEY, serde_json::Value::from(name).to_string().as_bytes(), comma, rest].concat().into()
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;

    use super::*;

    async fn named(body: &'static str) -> String {
        let response = Response::new(Body::from(Bytes::from_static(body.as_bytes())));
        let body = with_name(response, "a \"b\"").into_body().collect().await.unwrap();
        String::from_utf8(body.to_bytes().to_vec()).unwrap()
    }

    #[tokio::test]
    async fn cluster_name_is_added_only_if_missing() {
        assert_eq!(named(r#"{"hostname":"m"}"#).await, r#"{"cluster":"a \"b\"","hostname":"m"}"#);
        assert_eq!(named("{}").await, r#"{"cluster":"a \"b\""}"#);
        for other in [r#"{"hostname":"m","cluster":"mine"}"#, "[]", ""] {
            assert_eq!(named(other).await, other);
        }
        assert!(is_summary("/master/state-summary") && !is_summary("/state"));
    }
}
