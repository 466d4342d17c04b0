//! Registries that stall, break off, or postpone requests (threat I12).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use images::{ImageStore, Limits, StoreConfig};

use crate::hostile::{assert_refused, big, serve_changed};
use crate::kit::layout::tiny_image;
use crate::kit::server::{Response, Server, valid_response};
use crate::kit::tars::noise;
use crate::kit::{
    config, endless_stall_limits, eventually, open, pull, pull_error, stall_limits, with_timeout,
};

#[tokio::test]
#[ignore = "needs root"]
async fn stalled_pulls_time_out_without_blocking_others() {
    testkit::require_root();
    let image = big();
    let at_99_percent = image.layers[1].len() * 99 / 100;
    let stalling = serve_changed(&image, move |_, mut a| {
        a.stall_after = Some(at_99_percent);
        a
    });
    let silent = Server::start(|_| {
        let mut a = Response::new(200, "x");
        a.stall_after = Some(0);
        a.length = Some(Some(9));
        a
    });
    let good = serve_changed(&tiny_image("fine"), |_, a| a);
    let stalled = stalling.image("app");
    let quiet = silent.image("app");

    // These stalls never end, so a pull that waits for them times out.
    let place = tempfile::tempdir().unwrap();
    let limits = endless_stall_limits();
    let store = ImageStore::open(StoreConfig { limits, ..config(place.path()) }).await.unwrap();
    let other_pull = async {
        while stalling.count("/blobs/") < 3 || silent.requests().is_empty() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        pull(&store, &good.image("app")).await.unwrap();
    };
    tokio::select! {
        error = pull_error(&store, &stalled) => panic!("{error}"),
        error = pull_error(&store, &quiet) => panic!("{error}"),
        () = with_timeout("a pull beside stalled ones", other_pull) => {}
    }

    let place = tempfile::tempdir().unwrap();
    let limits = Limits { retries: 1, ..stall_limits() };
    let store = ImageStore::open(StoreConfig { limits, ..config(place.path()) }).await.unwrap();
    let both = async { tokio::join!(pull_error(&store, &stalled), pull_error(&store, &quiet)) };
    let (slow, mute) = with_timeout("stalled pulls fail", both).await;
    assert!(slow.contains("stalled") && slow.contains("bytes of sha256"), "{slow}");
    assert!(mute.contains("stalled"), "{mute}");
}

#[tokio::test]
#[ignore = "needs root"]
async fn very_slow_download_counts_as_stalled() {
    testkit::require_root();
    use std::io::{Read as _, Write as _};
    let image = big();
    let layer = image.layers[1].clone();
    // Slow responses in small pieces need a server of their own.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let trickle = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for connection in listener.incoming().flatten() {
            let layer = layer.clone();
            std::thread::spawn(move || {
                let mut connection = connection;
                let _ = connection.read(&mut [0; 4096]);
                let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", layer.len());
                let _ = connection.write_all(head.as_bytes());
                for byte in layer.chunks(1) {
                    if connection.write_all(byte).is_err() {
                        return;
                    }
                    crate::kit::pause(Duration::from_millis(50));
                }
            });
        }
    });
    let server = serve_changed(&image, move |request, _| {
        Response::redirect(format!("http://{trickle}{}", request.path))
    });
    let place = tempfile::tempdir().unwrap();
    let limits = Limits { retries: 0, ..stall_limits() };
    let store = ImageStore::open(StoreConfig { limits, ..config(place.path()) }).await.unwrap();
    let error = with_timeout("the pull fails", pull_error(&store, &server.image("app"))).await;
    assert!(error.contains("fewer than 1024 in 1 s"), "{error}");
}

#[tokio::test]
#[ignore = "needs root"]
async fn resumed_download_is_verified_as_a_whole() {
    testkit::require_root();
    let image = big();
    let half = image.layers[1].len() / 2;
    // A server with range support.
    let ranged = serve_changed(&image, move |request, mut response| match request.range.as_deref() {
        Some(range) => {
            let from: usize = range.trim_start_matches("bytes=").trim_end_matches('-').parse().unwrap();
            let total = response.body.len();
            let part = response.body.split_off(from);
            Response::new(206, part).header("Content-Range", format!("bytes {from}-{}/{total}", total - 1))
        }
        None => {
            response.close_after = Some(half);
            response
        }
    });
    let place = tempfile::tempdir().unwrap();
    let store = open(place.path()).await;
    assert_eq!(pull(&store, &ranged.image("app")).await.unwrap().manifest_digest, image.digest());
    let ranges: Vec<_> = ranged.requests().into_iter().filter_map(|r| r.range).collect();
    assert_eq!(ranges, [format!("bytes={half}-")]);

    // A server without range support, which sends everything again.
    let count = AtomicUsize::new(0);
    let plain = serve_changed(&image, move |_, mut response| {
        if count.fetch_add(1, Ordering::Relaxed) == 0 {
            response.close_after = Some(half);
        }
        response
    });
    let place = tempfile::tempdir().unwrap();
    let store = open(place.path()).await;
    assert_eq!(pull(&store, &plain.image("app")).await.unwrap().manifest_digest, image.digest());

    // A server whose second half belongs to another blob.
    let mixed = serve_changed(&image, move |request, mut response| match request.range.as_deref() {
        Some(_) => {
            let total = response.body.len();
            let part = noise(total - half, 77);
            Response::new(206, part).header("Content-Range", format!("bytes {half}-{}/{total}", total - 1))
        }
        None => {
            response.close_after = Some(half);
            response
        }
    });
    assert_refused(&mixed, "layer sha256:").await;
    // A server that sends another range than requested, and breaks off responses without a range.
    let shifted = serve_changed(&image, move |request, mut response| match request.range.as_deref() {
        Some(_) => Response::new(206, response.body.split_off(1)).header("Content-Range", "bytes 1-2/3"),
        None => {
            response.close_after = Some(half);
            response
        }
    });
    assert_refused(&shifted, "broke after").await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn busy_registries_are_retried() {
    testkit::require_root();
    let (image, count) = (tiny_image("x"), Arc::new(AtomicUsize::new(0)));
    let counter = count.clone();
    let server = Server::start(move |request| match counter.fetch_add(1, Ordering::Relaxed) % 3 {
        0 => Response::new(429, "").header("Retry-After", "0"),
        1 => Response::new(503, ""),
        _ => valid_response(&image, request),
    });
    let place = tempfile::tempdir().unwrap();
    let store = open(place.path()).await;
    pull(&store, &server.image("app")).await.unwrap();
    assert_eq!(count.load(Ordering::Relaxed), 9, "manifest, configuration and layer, three times each");

    let down = Server::start(|_| Response::new(503, ""));
    assert_refused(&down, "returned 503 for the manifest of app:latest").await;
    assert_eq!(down.requests().len(), 4);
    let later = Server::start(|_| Response::new(429, "").header("Retry-After", "3600"));
    assert_refused(&later, "returned 429").await;
    assert_eq!(later.requests().len(), 1);
}

#[tokio::test]
#[ignore = "needs root"]
async fn abandoned_pull_stops_and_cleans_up() {
    testkit::require_root();
    let image = big();
    let limit = image.layers[1].len() - 10;
    let server = serve_changed(&image, move |_, mut a| {
        a.stall_after = Some(limit);
        a
    });
    let place = tempfile::tempdir().unwrap();
    let limits = endless_stall_limits();
    let store = ImageStore::open(StoreConfig { limits, ..config(place.path()) }).await.unwrap();
    let staged = || {
        let sessions = crate::kit::list(&place.path().join("staging"));
        sessions.iter().map(|session| crate::kit::list(session).len()).sum::<usize>()
    };
    let name = server.image("app");
    let mut first = Box::pin(pull(&store, &name));
    while staged() == 0 || server.count("/blobs/") < 3 {
        let step = tokio::time::timeout(Duration::from_millis(20), &mut first).await;
        assert!(step.is_err(), "{step:?}");
    }
    let mut second = Box::pin(pull(&store, &name));
    assert!(tokio::time::timeout(Duration::from_millis(20), &mut second).await.is_err());
    drop(first);
    // The first caller still waits, so the pull continues until part of the stalled layer has arrived.
    while staged() == 0 {
        let step = tokio::time::timeout(Duration::from_millis(20), &mut second).await;
        assert!(step.is_err(), "{step:?}");
    }
    assert_eq!(server.count("/manifests/"), 1, "the second pull joined the first");
    drop(second);
    eventually("the half-made layers are gone", || staged() == 0);
}
