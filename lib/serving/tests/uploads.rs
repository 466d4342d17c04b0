//! Tests that the streams of an HTTP/2 connection don't starve each other, and the bounds on what they leave unread.
#![allow(clippy::unwrap_used)]

use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use h2::SendStream;
use h2::client::{ResponseFuture, SendRequest};
use http::{Request, StatusCode};
use http_body_util::BodyExt as _;
use serving::responses::text;
use serving::server::{Clients, RequestBody, ServerLimits, serve};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

const MIB: usize = 1 << 20;
static ZEROS: [u8; MIB] = [0; MIB];

/// A server that answers with the length of the body. It reads that of `/held` only once it is released.
struct Server {
    address: SocketAddr,
    release: watch::Sender<bool>,
}

impl Server {
    async fn start() -> Server {
        let (release, released) = watch::channel(false);
        let answer = move |request: Request<RequestBody>, _| {
            let mut released = released.clone();
            async move {
                if request.uri().path() == "/held" {
                    released.wait_for(|is_released| *is_released).await.unwrap();
                }

                let mut body = request.into_body();
                let mut length = 0;
                while let Some(frame) = body.frame().await {
                    let Ok(frame) = frame else { return text(StatusCode::BAD_REQUEST, "failed") };
                    length += frame.data_ref().map_or(0, Bytes::len);
                }
                text(StatusCode::OK, &length.to_string())
            }
        };

        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let limits = ServerLimits { clients: Clients::Public, ..ServerLimits::default() };
        tokio::spawn(serve(listener, None, limits, answer, std::future::pending()));
        Server { address, release }
    }

    async fn connect(&self) -> SendRequest<Bytes> {
        let stream = TcpStream::connect(self.address).await.unwrap();
        stream.set_nodelay(true).unwrap();
        let (sender, connection) = h2::client::handshake(stream).await.unwrap();
        tokio::spawn(connection);
        sender
    }
}

async fn open(sender: &SendRequest<Bytes>, path: &str) -> (ResponseFuture, SendStream<Bytes>) {
    let request = Request::post(format!("http://shop.test{path}")).body(()).unwrap();
    sender.clone().ready().await.unwrap().send_request(request, false).unwrap()
}

/// Uploads as fast as the windows allow, and counts what they have let through.
async fn upload(
    sender: &SendRequest<Bytes>,
    path: &str,
    length: usize,
    sent: &Arc<AtomicUsize>,
) -> ResponseFuture {
    let (response, mut stream) = open(sender, path).await;
    let sent = sent.clone();
    tokio::spawn(async move {
        let mut remaining = length;
        while remaining > 0 {
            stream.reserve_capacity(remaining.min(MIB));
            while stream.capacity() == 0 {
                poll_fn(|cx| stream.poll_capacity(cx)).await?.ok()?;
            }

            let chunk = stream.capacity().min(remaining).min(MIB);
            remaining -= chunk;
            sent.fetch_add(chunk, Ordering::Relaxed);
            stream.send_data(Bytes::from_static(&ZEROS[..chunk]), remaining == 0).ok()?;
            tokio::task::yield_now().await;
        }
        Some(())
    });
    response
}

async fn answer(response: ResponseFuture) -> String {
    let read = async { response.await.unwrap().into_body().data().await.unwrap().unwrap() };
    let body = tokio::time::timeout(testkit::timeout_secs(60), read).await.expect("the stream is starved");
    String::from_utf8_lossy(&body).trim().to_owned()
}

/// Makes a round trip, after which the server has seen what was sent before.
async fn assert_passes(sender: &SendRequest<Bytes>, length: usize) {
    assert_eq!(answer(upload(sender, "/", length, &Arc::default()).await).await, length.to_string());
}

#[tokio::test]
async fn a_stream_flows_beside_159_unread_ones_within_the_bound() {
    let server = Server::start().await;
    let sender = server.connect().await;
    let sent = Arc::default();

    let mut held = Vec::new();
    for _ in 0..159 {
        held.push(upload(&sender, "/held", 3 * MIB, &sent).await);
        assert_passes(&sender, 10).await;
    }
    assert_passes(&sender, 20 * MIB).await;

    assert!(sent.load(Ordering::Relaxed) <= 159 * 2 * MIB);
    server.release.send_replace(true);
    for response in held {
        assert_eq!(answer(response).await, (3 * MIB).to_string());
    }
}

#[tokio::test]
async fn uploads_that_begin_at_once_do_not_block_a_later_one() {
    let server = Server::start().await;
    let sender = server.connect().await;
    assert_passes(&sender, 10).await;

    let mut held = Vec::new();
    for _ in 0..100 {
        held.push(upload(&sender, "/held", 3 * MIB, &Arc::default()).await);
    }

    assert_passes(&sender, 20 * MIB).await;
}

#[tokio::test]
async fn unread_frames_of_one_byte_do_not_end_the_connection() {
    let server = Server::start().await;
    let sender = server.connect().await;
    let (response, mut stream) = open(&sender, "/held").await;

    for _ in 0..100_000 {
        stream.send_data(Bytes::from_static(b"x"), false).unwrap();
    }
    stream.send_data(Bytes::new(), true).unwrap();
    assert_passes(&sender, MIB).await;

    server.release.send_replace(true);
    assert_eq!(answer(response).await, "100000");
}

#[tokio::test]
async fn many_connections_hold_a_bounded_amount_together() {
    let server = Server::start().await;

    let mut held = Vec::new();
    for _ in 0..5 {
        let sender = server.connect().await;
        assert_passes(&sender, 10).await;
        for _ in 0..50 {
            let (response, mut stream) = open(&sender, "/held").await;
            stream.send_data(Bytes::from_static(&ZEROS), false).unwrap();
            stream.send_data(Bytes::from_static(&ZEROS), true).unwrap();
            held.push(response);
        }
        // The streams take turns, so a longer one ends after those.
        answer(upload(&sender, "/", 4 * MIB, &Arc::default()).await).await;
    }
    assert_passes(&server.connect().await, 1000).await;

    server.release.send_replace(true);
    let mut complete = 0;
    for response in held {
        complete += usize::from(answer(response).await == (2 * MIB).to_string());
    }
    assert!((150..250).contains(&complete), "{complete} of 250 uploads of 2 MiB were held");
}
