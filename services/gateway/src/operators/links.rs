//! Adds the ticket of a sandboxed page to its absolute links, such as `src="/service/spark/static/webui.js"`. Browsers
//! would request them without a cookie.

use std::mem::take;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::header::{ACCEPT_ENCODING, CONTENT_DISPOSITION, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderMap, Method, Response, StatusCode};
use http_body::Frame;
use serving::body::{Body, BodyError};

use super::sign_in;

/// The attributes with links. Other text stays as it is, since it may be the user's data.
const ATTRIBUTES: [&str; 6] = ["href=\"", "href='", "src=\"", "src='", "action=\"", "action='"];

/// Returns whether a request is for a page, and if so disables compression of the response.
pub(super) fn prepare(request: &mut HeaderMap) -> bool {
    let is_page = sign_in::is_browser(&Method::GET, request);
    if is_page {
        request.remove(ACCEPT_ENCODING);
    }
    is_page
}

/// Puts `prefix` in front of a page's links to paths below `outside`.
pub(super) fn with_prefix(mut response: Response<Body>, prefix: &str, outside: &str) -> Response<Body> {
    let headers = response.headers();
    let is_html = headers.get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"text/html"));
    let is_opaque = headers.contains_key(CONTENT_ENCODING) || headers.contains_key(CONTENT_DISPOSITION);
    if !is_html || is_opaque || response.status() == StatusCode::PARTIAL_CONTENT {
        return response;
    }
    let links = ATTRIBUTES.map(|attribute| Link {
        old: format!("{attribute}{outside}/"),
        new: format!("{attribute}{prefix}{outside}/"),
    });
    response.headers_mut().remove(CONTENT_LENGTH);
    response.map(|body| Body::new(PageBody { body: Some(body), links: links.into(), held: Vec::new() }))
}

struct Link {
    old: String,
    new: String,
}

struct PageBody {
    /// None after its end.
    body: Option<Body>,
    links: Vec<Link>,
    /// The tail of the last chunk, if it may be the start of a link.
    held: Vec<u8>,
}

impl PageBody {
    /// Rewrites the links in a chunk. A tail that may be the start of a link is held back for the next chunk.
    fn replace(&mut self, chunk: &[u8]) -> Bytes {
        let input = [&self.held, chunk].concat();
        let mut rest = input.as_slice();
        let mut output = Vec::with_capacity(input.len());
        while let Some((first, after)) = rest.split_first() {
            if let Some(link) = self.links.iter().find(|link| rest.starts_with(link.old.as_bytes())) {
                output.extend_from_slice(link.new.as_bytes());
                rest = &rest[link.old.len()..];
            } else if self.links.iter().any(|link| link.old.as_bytes().starts_with(rest)) {
                break;
            } else {
                output.push(*first);
                rest = after;
            }
        }
        self.held = rest.to_vec();
        output.into()
    }
}

impl http_body::Body for PageBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let page = self.get_mut();
        let Some(body) = &mut page.body else { return Poll::Ready(None) };
        let part = match ready!(Pin::new(body).poll_frame(cx)).transpose()?.map(Frame::into_data) {
            Some(Ok(part)) => page.replace(&part),
            // Browsers ignore trailers.
            Some(Err(_)) | None => {
                page.body = None;
                take(&mut page.held).into()
            }
        };
        Poll::Ready(Some(Ok(Frame::data(part))))
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;

    use super::*;

    async fn sent(kind: &str, parts: [&'static str; 2]) -> Bytes {
        let body = Body::records(futures_util::stream::iter(parts.map(Bytes::from)));
        let response = Response::builder().header(CONTENT_TYPE, kind).body(body).unwrap();
        with_prefix(response, "/T", "/service/a").into_body().collect().await.unwrap().to_bytes()
    }

    #[tokio::test]
    async fn ticket_is_added_only_to_links_within_the_service() {
        let page =
            r#"<img src='/service/a/i'><a href="/service/ab/" title="/service/a/"><a href="/service/a/"> sr"#;
        let expected = r#"<img src='/T/service/a/i'><a href="/service/ab/" title="/service/a/"><a href="/T/service/a/"> sr"#;
        for at in 0..page.len() {
            assert_eq!(sent("text/html;charset=utf-8", page.split_at(at).into()).await, expected, "{at}");
        }
        assert_eq!(sent("text/plain", [page, ""]).await, page);
    }
}
