//! Temporary failures of registries and token services: every request is retried.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use images::{Digest, ImageStore, LayerEvent, Limits, Progress, PullOptions, StoreConfig};
use plain_text::error_chain;

use crate::hostile::{big, serve_changed};
use crate::kit::layout::{sha256, tiny_image};
use crate::kit::server::{Request, Response, Server, valid_response};
use crate::kit::{config, open, pull, pull_error, short_limits, stall_limits};

/// The fault in the first response.
type TemporaryFault = fn(Response) -> Response;
/// Selects the request that fails.
type RequestFilter = fn(&Request) -> bool;

const TEMPORARY_FAULTS: [(&str, TemporaryFault); 3] = [
    ("cut", |response| Response { close_after: Some(response.body.len() / 6), ..response }),
    ("stalled in the midst", |response| Response { stall_after: Some(response.body.len() / 6), ..response }),
    ("an error", |_| Response::new(503, "")),
];

/// A registry whose first response to a request selected by `is_faulty` is faulty. It requires tokens and also issues
/// them.
fn faulty_server(is_faulty: RequestFilter, fault: TemporaryFault) -> Server {
    let (image, server_address) = (tiny_image("x"), Arc::new(OnceLock::<String>::new()));
    let (address, count) = (server_address.clone(), AtomicUsize::new(0));
    let server = Server::start(move |request| {
        let response = if request.path.starts_with("/token") {
            Response::new(200, r#"{"token":"t0ken"}"#)
        } else if request.authorization.as_deref() == Some("Bearer t0ken") {
            valid_response(&image, request)
        } else {
            let realm = format!(r#"Bearer realm="http://{}/token""#, address.get().unwrap());
            return Response::new(401, "").header("WWW-Authenticate", realm);
        };
        if is_faulty(request) && count.fetch_add(1, Ordering::Relaxed) == 0 {
            fault(response)
        } else {
            response
        }
    });
    server_address.set(server.address.clone()).unwrap();
    server
}

#[tokio::test]
#[ignore = "needs root"]
async fn pull_survives_one_transient_failure() {
    testkit::require_root();
    let parts: [(&str, RequestFilter); 3] = [
        ("/token", |request| request.path.starts_with("/token")),
        ("/manifests/", |request| request.path.contains("/manifests/")),
        ("/blobs/", |request| request.path.contains("/blobs/")),
    ];
    for (part, is_faulty) in parts {
        for (what, fault) in TEMPORARY_FAULTS {
            let server = faulty_server(is_faulty, fault);
            let place = tempfile::tempdir().unwrap();
            let limits = if what.starts_with("stalled") { stall_limits() } else { short_limits() };
            let store = ImageStore::open(StoreConfig { limits, ..config(place.path()) }).await.unwrap();
            pull(&store, &server.image("app"))
                .await
                .unwrap_or_else(|e| panic!("{part} {what}: {}", error_chain(&e)));
            let is_authorized =
                |request: &Request| request.path.contains(part) && request.authorization.is_some();
            let requests = server.requests().iter().filter(|r| is_authorized(r)).count();
            let usual = if part == "/blobs/" { 2 } else { 1 };
            let requests = if part == "/token" { server.count(part) } else { requests };
            assert_eq!(requests, usual + 1, "{part} {what}");
        }
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn repeated_failures_exhaust_a_shared_retry_budget() {
    testkit::require_root();
    // Each fails half of the time: a request and its body share their retries.
    let count = AtomicUsize::new(0);
    let image = tiny_image("x");
    let server = Server::start(move |request| match count.fetch_add(1, Ordering::Relaxed) % 2 {
        0 => Response { close_after: Some(50), ..valid_response(&image, request) },
        _ => Response::new(503, ""),
    });
    let place = tempfile::tempdir().unwrap();
    let store = open(place.path()).await;
    let error = pull_error(&store, &server.image("app")).await;
    assert!(error.contains("returned 503 for the manifest of app:latest"), "{error}");
    assert_eq!(server.requests().len() as u32, short_limits().retries + 1);
}

/// Starts a registry on a port after a few failed connections.
struct StartsRegistry {
    port: u16,
    pauses: Mutex<Vec<(String, Duration)>>,
    started: Mutex<Option<Server>>,
}

impl Progress for StartsRegistry {
    fn layer(&self, _: &Digest, _: LayerEvent) {}

    fn waiting(&self, why: &str, pause: Duration) {
        let mut pauses = self.pauses.lock().unwrap();
        pauses.push((why.to_owned(), pause));
        let waited: Duration = pauses.iter().map(|(_, pause)| *pause).sum();
        let mut started = self.started.lock().unwrap();
        if waited > Duration::from_secs(3) && started.is_none() {
            let image = tiny_image("x");
            let address = format!("127.0.0.1:{}", self.port);
            *started = Some(Server::start_on(&address, move |request| valid_response(&image, request)));
        }
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn pull_survives_a_short_registry_outage() {
    testkit::require_root();
    let place = tempfile::tempdir().unwrap();
    let store = ImageStore::open(StoreConfig { limits: Limits::default(), ..config(place.path()) }).await;
    let store = store.unwrap();
    let starts =
        StartsRegistry { port: testkit::reserve_port(), pauses: Mutex::default(), started: Mutex::default() };
    let starts = Arc::new(starts);
    let name = store.name(&format!("127.0.0.1:{}/app", starts.port)).unwrap();
    store.pull(&name, PullOptions::default(), starts.clone()).await.unwrap();
    let pauses = starts.pauses.lock().unwrap();
    assert!((4..8).contains(&pauses.len()), "{pauses:?}");
    assert!(pauses.iter().all(|(why, _)| why.contains("Connection refused")), "{pauses:?}");
}

#[tokio::test]
#[ignore = "needs root"]
async fn truncated_body_without_content_length_is_resumed() {
    testkit::require_root();
    let image = big();
    let total = image.layers[1].len();
    let ranged = move |request: &Request, mut response: Response, limit: usize| {
        response.length = Some(None);
        let Some(range) = request.range.as_deref() else {
            return Response { close_after: Some(limit), ..response };
        };
        let from: usize = range.trim_start_matches("bytes=").trim_end_matches('-').parse().unwrap();
        let part = response.body.split_off(from);
        let mut response =
            Response::new(206, part).header("Content-Range", format!("bytes {from}-{}/{total}", total - 1));
        response.length = Some(None);
        Response { close_after: Some(limit), ..response }
    };
    let server =
        serve_changed(&image, move |request, response| ranged(request, response, (1 << 20) + 50_000));
    let place = tempfile::tempdir().unwrap();
    let store = open(place.path()).await;
    assert_eq!(pull(&store, &server.image("app")).await.unwrap().manifest_digest, image.digest());
    let ranges: Vec<_> = server.requests().into_iter().filter_map(|r| r.range).collect();
    let ends = (1..).map(|times| times * ((1 << 20) + 50_000)).take_while(|end| *end < total);
    assert_eq!(ranges, ends.map(|end| format!("bytes={end}-")).collect::<Vec<_>>());

    // A server that always breaks off: the received part is saved, and another pull resumes it.
    let healed = Arc::new(AtomicUsize::new(0));
    let is_healed = healed.clone();
    let server = serve_changed(&image, move |request, response| {
        let limit = if is_healed.load(Ordering::Relaxed) == 0 { 50_000 } else { usize::MAX };
        if request.range.is_some() && limit == 50_000 {
            ranged(request, response, 0)
        } else {
            ranged(request, response, limit)
        }
    });
    let place = tempfile::tempdir().unwrap();
    let store = open(place.path()).await;
    let error = pull_error(&store, &server.image("app")).await;
    assert!(error.contains(&format!("sent only 50000 bytes of {}", sha256(&image.layers[1]))), "{error}");
    assert_eq!(server.requests().iter().filter(|r| r.range.is_some()).count(), 3, "as often as it may be");
    healed.store(1, Ordering::Relaxed);
    pull(&store, &server.image("app")).await.unwrap();
    let last = server.requests().into_iter().rev().find_map(|r| r.range);
    assert_eq!(last.as_deref(), Some("bytes=50000-"));
}
