//! Rewrites the headers of proxied requests and responses.

use std::cell::Cell;
use std::convert::Infallible;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::LazyLock;

use futures_util::FutureExt as _;
use http::header::{
    CONNECTION, CONTENT_LENGTH, COOKIE, EXPECT, Entry, HOST, HeaderName, HeaderValue, TE, TRANSFER_ENCODING,
    UPGRADE,
};
use http::request::Parts;
use http::uri::{Authority, PathAndQuery};
use http::{Extensions, HeaderMap, Method, Request, Response, Uri, Version};
use http_body::Body;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;

use super::{ClientInfo, Upstream};
use crate::ingress::RouteHeaders;

/// Hop-by-hop headers (RFC 9110, 7.6.1), in addition to those that `Connection` names.
static PER_CONNECTION: [HeaderName; 6] = [
    CONNECTION,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-connection"),
    TE,
    TRANSFER_ENCODING,
    UPGRADE,
];
pub(super) const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const FORWARDED_PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
pub(super) const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");
/// Headers by which proxies describe a client, besides those that begin with `X-Forwarded`.
const CLIENT_HEADERS: [&str; 7] = [
    "forwarded",
    "x-real-ip",
    "x-client-ip",
    "true-client-ip",
    "x-cluster-client-ip",
    "x-url-scheme",
    "front-end-https",
];

/// Removes `Expect`, and returns whether the client waits for `100 Continue` before it sends a body.
pub(super) fn take_expect(head: &mut Parts, body: &impl Body) -> bool {
    let expects = head
        .headers
        .remove(EXPECT)
        .is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"100-continue"));
    expects && head.version == Version::HTTP_11 && !body.is_end_stream()
}

/// Adapts the head of a client's request: path without host, HTTP/1.1, and the client's address in headers.
pub(super) fn prepare_request(head: &mut Parts, body: &impl Body, client: &ClientInfo) {
    // HTTP/2 has the host name in the URI, and may have several cookie headers (RFC 9113, 8.2.3).
    if let Some(authority) = head.uri.authority().cloned() {
        if let Ok(host) = HeaderValue::from_str(without_login(&authority)) {
            head.headers.insert(HOST, host);
        }
        let path = head.uri.path_and_query().cloned();
        head.uri = Uri::from(path.unwrap_or_else(|| PathAndQuery::from_static("/")));
        join_cookies(&mut head.headers);
    }

    head.version = Version::HTTP_11;
    let headers = &mut head.headers;
    remove_per_connection(headers);
    merge_lengths(headers);
    if body.is_end_stream() {
        if matches!(head.method, Method::POST | Method::PUT | Method::PATCH) {
            headers.entry(CONTENT_LENGTH).or_insert(HeaderValue::from_static("0"));
        }
    } else if body.size_hint().exact().is_none() {
        headers.remove(CONTENT_LENGTH);
        headers.insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
    }

    add_client(headers, client);
    if let Some(RouteHeaders(added)) = head.extensions.remove::<RouteHeaders>() {
        headers.extend(added);
    }
}

/// The host and port of an authority, without any `user:password@`.
fn without_login(authority: &Authority) -> &str {
    authority.as_str().rsplit('@').next().unwrap_or_default()
}

fn join_cookies(headers: &mut HeaderMap) {
    let cookies: Vec<&[u8]> = headers.get_all(COOKIE).iter().map(HeaderValue::as_bytes).collect();
    if cookies.len() > 1
        && let Ok(joined) = HeaderValue::from_bytes(&cookies.join(&b"; "[..]))
    {
        headers.insert(COOKIE, joined);
    }
}

fn remove_per_connection(headers: &mut HeaderMap) {
    // Most requests have no such header. Comparing the names that are there is cheaper than looking up each.
    while let Some(name) = headers.keys().find(|name| PER_CONNECTION.contains(name)).cloned() {
        if name == CONNECTION {
            remove_named(headers);
        }
        headers.remove(name);
    }
}

/// Removes the headers that `Connection` names.
fn remove_named(headers: &mut HeaderMap) {
    let values = headers.get_all(CONNECTION).iter().filter_map(|value| value.to_str().ok());
    // The usual value, `keep-alive`, names a header that is removed anyway.
    let names = values.filter(|value| *value != "keep-alive").flat_map(|value| value.split(','));
    let listed_headers: Vec<HeaderName> = names.filter_map(|name| name.trim().parse().ok()).collect();
    // `Host` belongs to the request, whatever this header says.
    for name in listed_headers.iter().filter(|name| **name != HOST) {
        headers.remove(name);
    }
}

/// Whether a header describes the client. CGI makes no difference between `-` and `_`.
fn describes_client(name: &HeaderName) -> bool {
    let name = name.as_str().as_bytes();
    let starts_with = |expected: &str| {
        let is_same =
            |(actual, expected): (&u8, u8)| *actual == expected || (*actual, expected) == (b'_', b'-');
        name.len() >= expected.len() && name.iter().zip(expected.bytes()).all(is_same)
    };
    starts_with("x-forwarded")
        || CLIENT_HEADERS.iter().any(|expected| expected.len() == name.len() && starts_with(expected))
}

/// Adds the `X-Forwarded-*` headers. The request's own values are kept only if it comes from a trusted proxy.
fn add_client(headers: &mut HeaderMap, client: &ClientInfo) {
    if client.proxy.is_some() {
        // Overwrite `X-Real-IP`, since many load balancers pass on the value that the client sent.
        headers.insert(REAL_IP, address_value(client.address));
    } else {
        while let Some(name) = headers.keys().find(|name| describes_client(name)).cloned() {
            headers.remove(name);
        }
    }

    let (scheme, default_port) = if client.is_encrypted { ("https", "443") } else { ("http", "80") };
    headers.insert(FORWARDED_PROTO, HeaderValue::from_static(scheme));
    let host = headers.get(HOST).cloned();
    let port = host.as_ref().and_then(port_of).unwrap_or_else(|| HeaderValue::from_static(default_port));
    headers.entry(FORWARDED_PORT).or_insert(port);
    if let Some(host) = host {
        headers.entry(FORWARDED_HOST).or_insert(host);
    }

    let address = address_value(client.proxy.unwrap_or(client.address));
    match headers.entry(FORWARDED_FOR) {
        Entry::Vacant(entry) => {
            entry.insert(address);
        }
        Entry::Occupied(mut entry) => {
            let earlier = entry.iter().map(HeaderValue::as_bytes);
            let addresses: Vec<&[u8]> = earlier.chain([address.as_bytes()]).collect();
            // Valid values, joined with a comma, are a valid value.
            let joined = HeaderValue::from_bytes(&addresses.join(&b", "[..])).unwrap_or(address);
            entry.insert(joined);
        }
    }
}

fn address_value(address: IpAddr) -> HeaderValue {
    let text = match address.to_canonical() {
        IpAddr::V4(address) => dotted(address),
        IpAddr::V6(address) => address.to_string(),
    };
    HeaderValue::from_bytes(text.as_bytes()).unwrap_or_else(|_| HeaderValue::from_static("unknown"))
}

/// The same as `to_string`, which would be 3 % of a request's instructions.
fn dotted(address: Ipv4Addr) -> String {
    let mut text = String::with_capacity(16);
    for octet in address.octets() {
        for place in [100, 10, 1] {
            if octet >= place || place == 1 {
                text.push(char::from(b'0' + octet / place % 10));
            }
        }
        text.push('.');
    }
    text.pop();
    text
}

/// The port in a `Host` header. An IPv6 address in brackets may have none.
fn port_of(host: &HeaderValue) -> Option<HeaderValue> {
    let (_, port) = host.to_str().ok()?.rsplit_once(':')?;
    let is_port = !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit());
    if is_port { HeaderValue::from_str(port).ok() } else { None }
}

/// Sets the upstream server's own address as the host.
pub(super) fn set_host(headers: &mut HeaderMap, upstream: &Upstream) {
    let address = upstream.address;
    let host = match &upstream.tls {
        Some(name) if name.parse::<IpAddr>().is_err() => format!("{name}:{}", address.port()),
        _ => address.to_string(),
    };
    if let Ok(host) = HeaderValue::try_from(host) {
        headers.insert(HOST, host);
    }
}

/// Adapts the head of an upstream server's response.
pub(super) fn prepare_response<B>(response: &mut Response<B>) {
    *response.version_mut() = Version::default();
    let is_upgrade = super::upgrade::is_accepted(response);
    if is_upgrade {
        return spell_websocket_names(response.extensions_mut());
    }
    let headers = response.headers_mut();
    if headers.contains_key(TRANSFER_ENCODING) {
        headers.remove(CONTENT_LENGTH);
    }
    remove_per_connection(headers);
    merge_lengths(headers);
}

/// Reduces a repeated `Content-Length` to one value (RFC 9110, 8.6), since many peers refuse it. hyper has already refused
/// a body with differing lengths; without a body, they are dropped.
fn merge_lengths(headers: &mut HeaderMap) {
    let values = headers.get_all(CONTENT_LENGTH);
    if values.iter().nth(1).is_none() && !values.iter().any(|value| value.as_bytes().contains(&b',')) {
        return;
    }
    let texts = values.iter().flat_map(|value| value.to_str().unwrap_or_default().split(','));
    let lengths: Vec<Option<u64>> = texts.map(|text| text.trim().parse().ok()).collect();
    if let Some(&Some(length)) = lengths.first()
        && lengths.iter().all(|other| *other == Some(length))
    {
        headers.insert(CONTENT_LENGTH, length.into());
    } else {
        headers.remove(CONTENT_LENGTH);
    }
}

/// Makes the message with these extensions spell `Sec-WebSocket-*` as RFC 6455 does, instead of in title case. Some
/// WebSocket servers and clients compare these names case-sensitively.
pub(super) fn spell_websocket_names(extensions: &mut Extensions) {
    static SPELLING: LazyLock<Extensions> = LazyLock::new(|| {
        spelling_of(
            b"GET / HTTP/1.1\r\nSec-WebSocket-Accept: -\r\nSec-WebSocket-Extensions: -\r\nSec-WebSocket-Key: -\r\n\
              Sec-WebSocket-Protocol: -\r\nSec-WebSocket-Version: -\r\n\r\n",
        )
    });
    extensions.extend(SPELLING.clone());
}

/// The extension in which hyper records the case of a request's header names. Its type is private, so only parsing creates it.
fn spelling_of(head: &'static [u8]) -> Extensions {
    let spelling = Cell::new(Extensions::new());
    let service = service_fn(|request: Request<Incoming>| {
        spelling.set(request.into_parts().0.extensions);
        std::future::pending::<Result<Response<String>, Infallible>>()
    });
    let stream = TokioIo::new(tokio::io::join(head, tokio::io::sink()));
    // The first poll reads the whole head.
    drop(http1::Builder::new().preserve_header_case(true).serve_connection(stream, service).now_or_never());
    spelling.take()
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::pin::Pin;
    use std::task::{Context, Poll};

    use bytes::Bytes;
    use http_body::Frame;
    use http_body_util::{Empty, Full};

    use super::*;

    #[test]
    fn addresses_are_written_in_their_usual_form() {
        for octet in 0..=u8::MAX {
            let address = Ipv4Addr::new(octet, 0, 255, octet);
            assert_eq!(address_value(address.into()), address.to_string());
        }
    }

    /// A body of unknown length.
    struct Stream;

    impl Body for Stream {
        type Data = Bytes;
        type Error = io::Error;

        fn poll_frame(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
            Poll::Pending
        }
    }

    const CLIENT: ClientInfo = ClientInfo {
        address: IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 7)),
        is_encrypted: true,
        proxy: None,
    };

    fn prepared(request: http::request::Builder, body: &impl Body) -> Parts {
        let (mut head, ()) = request.body(()).unwrap().into_parts();
        prepare_request(&mut head, body, &CLIENT);
        head
    }

    fn text<'a>(head: &'a Parts, name: &str) -> &'a str {
        head.headers.get(name).map_or("-", |value| value.to_str().unwrap())
    }

    #[test]
    fn hop_by_hop_headers_are_removed() {
        let request = Request::get("/x?y=1")
            .header("host", "shop.example")
            .header("connection", "close, X-Secret, host")
            .header("x-secret", "a")
            .header("keep-alive", "timeout=5")
            .header("te", "trailers")
            .header("transfer-encoding", "chunked")
            .header("upgrade", "h2c")
            .header("accept", "*/*");
        let head = prepared(request, &Empty::<Bytes>::new());
        let mut names: Vec<&str> = head.headers.keys().map(HeaderName::as_str).collect();
        names.sort_unstable();
        let forwarded = ["x-forwarded-for", "x-forwarded-host", "x-forwarded-port", "x-forwarded-proto"];
        assert_eq!(names, [&["accept", "host"][..], &forwarded[..]].concat());
        assert_eq!((head.uri.to_string().as_str(), text(&head, "host")), ("/x?y=1", "shop.example"));
        assert_eq!(text(&head, "x-forwarded-port"), "443");
    }

    #[test]
    fn http2_requests_are_converted_to_http1() {
        let request = Request::get("https://me@shop.example:8443/x")
            .version(Version::HTTP_2)
            .header("cookie", "a=1")
            .header("cookie", "b=2")
            .header("x-forwarded-for", "198.51.100.1")
            .header("x-forwarded-for", "198.51.100.2")
            .header("x-forwarded-proto", "gopher");
        let head = prepared(request, &Empty::<Bytes>::new());
        assert_eq!((head.uri.to_string().as_str(), head.version), ("/x", Version::HTTP_11));
        assert_eq!(text(&head, "host"), "shop.example:8443");
        assert_eq!(text(&head, "cookie"), "a=1; b=2");
        assert_eq!(text(&head, "x-forwarded-for"), "192.0.2.7");
        assert_eq!(head.headers.get_all("x-forwarded-for").iter().count(), 1);
        assert_eq!((text(&head, "x-forwarded-proto"), text(&head, "x-forwarded-port")), ("https", "8443"));
    }

    #[test]
    fn forwarded_headers_are_kept_only_from_trusted_proxies() {
        let request = || {
            let names = [
                "forwarded",
                "x-real-ip",
                "x_real_ip",
                "x-forwarded-ssl",
                "x-forwarded-host",
                "x-forwarded-for",
            ];
            names.into_iter().fold(Request::get("/").header("host", "a"), |all, name| all.header(name, "b"))
        };
        let head = prepared(request(), &Empty::<Bytes>::new());
        assert!(head.headers.values().all(|value| value != "b"), "{head:?}");
        let (mut head, ()) = request().body(()).unwrap().into_parts();
        let client = ClientInfo { proxy: Some([10, 0, 0, 1].into()), ..CLIENT };
        prepare_request(&mut head, &Empty::<Bytes>::new(), &client);
        let found =
            ["forwarded", "x-real-ip", "x-forwarded-host", "x-forwarded-for"].map(|name| text(&head, name));
        assert_eq!(found, ["b", "192.0.2.7", "b", "b, 10.0.0.1"]);
    }

    #[test]
    fn the_length_of_a_body_is_unambiguous() {
        let head = prepared(Request::post("/").header("content-length", "3"), &Full::new(Bytes::from("abc")));
        assert_eq!((text(&head, "content-length"), text(&head, "transfer-encoding")), ("3", "-"));
        let head = prepared(Request::get("/").header("content-length", "3"), &Stream);
        assert_eq!((text(&head, "content-length"), text(&head, "transfer-encoding")), ("-", "chunked"));
        assert_eq!(text(&prepared(Request::post("/"), &Empty::<Bytes>::new()), "content-length"), "0");
        let mut response = Response::builder()
            .header("transfer-encoding", "chunked")
            .header("content-length", "3")
            .header("connection", "close")
            .header("server", "x")
            .body(())
            .unwrap();
        prepare_response(&mut response);
        assert_eq!(response.headers().keys().collect::<Vec<_>>(), ["server"]);
    }

    #[test]
    fn repeated_lengths_are_merged() {
        for (values, expected) in [
            (&["3", "3"][..], &["3"][..]),
            (&["3, 3", "03"][..], &["3"][..]),
            (&["3"][..], &["3"][..]),
            (&["3", "4"][..], &[][..]),
            (&["3,x"][..], &[][..]),
        ] {
            let request = values
                .iter()
                .fold(Request::post("/"), |request, value| request.header(CONTENT_LENGTH, *value));
            let mut response = Response::new(());
            *response.headers_mut() = request.headers_ref().unwrap().clone();
            prepare_response(&mut response);
            let head = prepared(request, &Full::new(Bytes::from("abc")));
            for headers in [&head.headers, response.headers()] {
                let lengths = headers.get_all(CONTENT_LENGTH).iter().map(|value| value.to_str().unwrap());
                assert_eq!(lengths.collect::<Vec<_>>(), expected, "{values:?}");
            }
        }
    }

    #[test]
    fn host_header_is_set_to_the_upstream_address() {
        let of = |address: &str, tls: Option<&str>| {
            let upstream = Upstream {
                address: address.parse().unwrap(),
                tls: tls.map(str::to_owned),
                load: None,
                options: Default::default(),
                origin: None,
            };
            let mut headers = HeaderMap::new();
            set_host(&mut headers, &upstream);
            headers[HOST].to_str().unwrap().to_owned()
        };
        assert_eq!(of("10.0.0.1:5050", None), "10.0.0.1:5050");
        assert_eq!(of("10.0.0.1:5050", Some("10.0.0.1")), "10.0.0.1:5050");
        assert_eq!(of("[::1]:5050", Some("m1.example")), "m1.example:5050");
    }
}
