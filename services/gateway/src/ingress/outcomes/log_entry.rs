//! A line of the access log. It leaves out everything that may hold a credential: the query, parameters of path segments,
//! user information, and all headers but `Host`.

use std::net::{IpAddr, SocketAddr};

use http::Request;
use http::header::HOST;
use percent_encoding::{CONTROLS, percent_encode};
use serde::Serialize;

/// Maximum lengths of a client's texts, in bytes of the log.
const MAX_METHOD: usize = 32;
const MAX_HOST: usize = 300;
const MAX_PATH: usize = 1000;

#[derive(Debug, Serialize)]
pub(super) struct LogEntry {
    /// When the request arrived.
    time: String,
    client: IpAddr,
    method: String,
    host: String,
    /// As the client has sent it.
    path: String,
    pub(super) status: u16,
    /// Size of the response body.
    pub(super) bytes: u64,
    /// Time until the end of the response body.
    pub(super) duration_ms: f64,
    pub(super) app: Option<String>,
    pub(super) instance: Option<SocketAddr>,
    pub(super) cause: Option<&'static str>,
}

impl LogEntry {
    pub(super) fn new<B>(request: &Request<B>, client: IpAddr) -> LogEntry {
        let header = request.headers().get(HOST).map(|host| host.as_bytes());
        let host =
            header.or_else(|| Some(request.uri().authority()?.as_str().as_bytes())).unwrap_or_default();
        let host = host.rsplit(|byte| *byte == b'@').next().unwrap_or_default();
        // Java's servers put session ids into parameters: `/cart;jsessionid=…`.
        let segments = request.uri().path().split('/').filter_map(|segment| segment.split(';').next());
        LogEntry {
            time: model::time::format_millis(serving::clock::now().wall.micros() / 1000),
            client,
            method: printable(request.method().as_str().as_bytes(), MAX_METHOD),
            host: printable(host, MAX_HOST),
            path: printable(segments.collect::<Vec<_>>().join("/").as_bytes(), MAX_PATH),
            status: 0,
            bytes: 0,
            duration_ms: 0.0,
            app: None,
            instance: None,
            cause: None,
        }
    }
}

/// Percent-encodes everything but printable ASCII, and cuts the result.
fn printable(text: &[u8], max_length: usize) -> String {
    percent_encode(text, CONTROLS).flat_map(str::chars).take(max_length).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(request: http::request::Builder) -> LogEntry {
        LogEntry::new(&request.body(()).unwrap(), [192, 0, 2, 1].into())
    }

    #[test]
    fn credentials_are_left_out() {
        let uri = "https://anna:secret@shop.example/cart;jsessionid=secret/items?token=secret";
        for mut request in [Request::get(uri), Request::get(uri).header(HOST, "anna:secret@shop.example")] {
            for name in ["authorization", "cookie", "referer"] {
                request = request.header(name, "secret");
            }
            let entry = entry(request);
            assert_eq!((entry.host.as_str(), entry.path.as_str()), ("shop.example", "/cart/items"));
            assert!(!serde_json::to_string(&entry).unwrap().contains("secret"));
        }
    }

    #[test]
    fn texts_are_escaped_and_cut() {
        let request = Request::builder().method("M".repeat(100).as_str()).uri("/a".repeat(5000));
        let entry = entry(request.header(HOST, &b"a\t\"\x9b\xff"[..]));
        assert_eq!(entry.host, "a%09\"%9B%FF");
        assert_eq!((entry.method.len(), entry.path.len()), (MAX_METHOD, MAX_PATH));
    }
}
