//! Routes for files that are embedded in the program, such as a web page with its style sheet.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use axum::Router;
use axum::routing::get;
use bytes::Bytes;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, ETAG, HeaderValue, IF_NONE_MATCH, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderMap, Response, StatusCode};

use crate::files::content_type;

/// Creates routes for files, given as path and content. The content type is derived from the extension; a path without
/// one is an HTML page.
///
/// Browsers revalidate each file, and get 304 if it hasn't changed, so a new version of the program is visible at once.
pub fn static_files<S: Clone + Send + Sync + 'static>(files: &[(&str, &'static [u8])]) -> Router<S> {
    files.iter().fold(Router::new(), |router, (path, content)| {
        let file = StaticFile::new(path, content);
        router.route(path, get(move |headers: HeaderMap| async move { file.response(&headers) }))
    })
}

#[derive(Clone)]
struct StaticFile {
    content: Bytes,
    content_type: HeaderValue,
    etag: HeaderValue,
}

impl StaticFile {
    fn new(path: &str, content: &'static [u8]) -> StaticFile {
        let content_type = match path.rsplit('/').next() {
            Some(name) if name.contains('.') => content_type(name),
            _ => "text/html",
        };
        let is_text = content_type.starts_with("text/") || content_type.ends_with("javascript");
        let charset = if is_text { "; charset=utf-8" } else { "" };
        let mut hasher = DefaultHasher::new();
        content.hash(&mut hasher);
        // A weak tag, since the compressed content has other bytes.
        let etag = format!("W/\"{:016x}\"", hasher.finish());
        let header = |text: String| HeaderValue::try_from(text).expect("a type and a number make headers");
        StaticFile {
            content: Bytes::from_static(content),
            content_type: header(format!("{content_type}{charset}")),
            etag: header(etag),
        }
    }

    fn response(self, request: &HeaderMap) -> Response<axum::body::Body> {
        let is_known = self.is_known_to(request);
        let mut response = Response::new(if is_known { Bytes::new() } else { self.content }.into());
        let headers = response.headers_mut();
        headers.insert(ETAG, self.etag);
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
        if is_known {
            *response.status_mut() = StatusCode::NOT_MODIFIED;
        } else {
            headers.insert(CONTENT_TYPE, self.content_type);
            headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        }
        response
    }

    /// Whether `If-None-Match` lists this file's ETag, in its weak or strong form, or `*` (RFC 9110).
    fn is_known_to(&self, request: &HeaderMap) -> bool {
        let etag = self.etag.as_bytes();
        let listed = request.get_all(IF_NONE_MATCH).iter().filter_map(|value| value.to_str().ok());
        listed.flat_map(|value| value.split(',')).map(str::trim).any(|tag| {
            tag == "*" || tag.as_bytes() == etag || Some(tag.as_bytes()) == etag.strip_prefix(b"W/")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cached_static_file_is_not_sent_again() {
        let file = StaticFile::new("/console.js", b"1");
        assert_eq!(file.content_type, "application/javascript; charset=utf-8");
        assert_eq!(StaticFile::new("/a.b/", b"").content_type, "text/html; charset=utf-8");
        assert_eq!(StaticFile::new("/icon.png", b"").content_type, "image/png");
        assert_ne!(file.etag, StaticFile::new("/console.js", b"2").etag);
        let status_with = |tag: &str| {
            let headers = HeaderMap::from_iter([(IF_NONE_MATCH, tag.parse().unwrap())]);
            file.clone().response(&headers).status().as_u16()
        };
        let etag = file.etag.to_str().unwrap();
        for known in [etag, "*", etag.trim_start_matches("W/"), &format!("\"x\", {etag}")] {
            assert_eq!(status_with(known), 304, "{known}");
        }
        assert_eq!(status_with("\"x\""), 200);
    }
}
