//! Recognizes a server of another kind than a command expects, such as a master at the address in `--marathon`.

use coordination::HostPort;
use http::StatusCode;
use http_client::{HttpClient, HttpRequest};

use crate::reads::decoration;

/// A kind of server.
struct Kind {
    /// Its name in messages. In lower case it is the flag with its address.
    name: &'static str,
    article: &'static str,
    /// A path that only this kind serves.
    path: &'static str,
}

const KINDS: [Kind; 4] = [
    Kind { name: "master", article: "a", path: "/master/health" },
    Kind { name: "agent", article: "an", path: "/slave(1)/health" },
    Kind { name: "Marathon", article: "a", path: "/v2/leader" },
    Kind { name: "Chronos", article: "a", path: "/v1/scheduler/info" },
];

/// The cause of a 404 from `address`, if the server there is of another kind than `expected`.
pub(super) async fn wrong_server(http: &HttpClient, address: &HostPort, expected: &str) -> Option<String> {
    if http.gateway().is_some() {
        return None;
    }
    let expected_kind = KINDS.iter().find(|kind| kind.name == expected)?;
    // A server that knows the expected kind's own path is of that kind, so the 404 has another cause.
    if status(http, address, expected_kind).await? != StatusCode::NOT_FOUND {
        return None;
    }
    for kind in KINDS.iter().filter(|kind| kind.name != expected) {
        if status(http, address, kind).await?.is_success() {
            let flag = expected.to_lowercase();
            return Some(format!(
                "{address} is {} {}, not {} {expected}; give the address of the {expected} with --{flag}",
                kind.article, kind.name, expected_kind.article
            ));
        }
    }
    None
}

async fn status(http: &HttpClient, address: &HostPort, kind: &Kind) -> Option<StatusCode> {
    Some(decoration(http.send_request(address, &HttpRequest::get(kind.path)).await)?.status)
}
