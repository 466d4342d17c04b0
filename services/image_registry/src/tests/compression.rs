//! Uploads whose chunks are compressed in transit.

use std::io::Write as _;

use http::header::{ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_RANGE, LOCATION, RANGE};
use model::cluster_images::{CHUNK_ENCODING, MAX_COMPRESSED_CHUNK_BYTES};

use super::*;

fn compress(text: &str) -> Vec<u8> {
    zstd::bulk::compress(text.as_bytes(), 1).unwrap()
}

/// A frame that doesn't state its size, and asks for a window of 128 MiB.
fn compress_as_stream(text: &str) -> Vec<u8> {
    let mut encoder = zstd::Encoder::new(Vec::new(), 1).unwrap();
    encoder.window_log(27).unwrap();
    encoder.write_all(text.as_bytes()).unwrap();
    encoder.finish().unwrap()
}

fn compressed_request(method: Method, path: &str, body: Vec<u8>) -> HttpRequest {
    HttpRequest { method, body: body.into(), ..HttpRequest::get(path) }
        .header(CONTENT_ENCODING, CHUNK_ENCODING)
}

impl Server {
    async fn exchange(&self, request: HttpRequest) -> HttpResponse {
        Box::pin(HttpClient::new().send_request(&self.address(), &request)).await.unwrap()
    }

    /// Uploads a blob in one request with this body.
    async fn upload_compressed(&self, blob: &str, body: Vec<u8>) -> HttpResponse {
        let path = format!("/v2/shop/web/blobs/uploads/?digest={}", digest(blob));
        self.exchange(compressed_request(Method::POST, &path, body)).await
    }
}

#[tokio::test]
async fn plain_and_compressed_chunks_make_one_blob_with_ranges_of_decoded_bytes() {
    let server = Server::start();
    let parts = ["a", "b", "c"].map(|letter| letter.repeat(1000));
    let blob = parts.concat();
    let begun = server.send(Method::POST, "blobs/uploads/", &parts[0]).await;
    assert_eq!(begun.headers[ACCEPT_ENCODING], CHUNK_ENCODING);
    let location = begun.headers[LOCATION].to_str().unwrap();

    let second =
        compressed_request(Method::PATCH, location, compress(&parts[1])).header(CONTENT_RANGE, "1000-1999");
    assert_eq!(server.exchange(second.clone()).await.headers[RANGE], "0-1999");
    assert_eq!(server.exchange(second).await.status, StatusCode::RANGE_NOT_SATISFIABLE);
    let path = format!("{location}?digest={}", digest(&blob));
    let last = compressed_request(Method::PUT, &path, compress_as_stream(&parts[2]));
    // This is why a client may trust the answer of the server that has begun the upload.
    assert_says(&Server::start().exchange(last.clone()).await, "BLOB_UPLOAD_UNKNOWN");
    assert_eq!(server.exchange(last).await.status, StatusCode::CREATED);
    assert_eq!(fs::read_to_string(server.file(&blob)).unwrap(), blob);
}

#[tokio::test]
async fn truncated_damaged_and_oversized_chunks_leave_nothing() {
    let server = Server::start();
    let largest = "a".repeat(MAX_COMPRESSED_CHUNK_BYTES);
    let whole = compress(&largest);
    let truncated = whole[..whole.len() - 1].to_vec();
    let with_trailer = [&whole[..], &b"trailer"[..]].concat();
    for body in [truncated, with_trailer, b"plain".to_vec()] {
        assert_says(&server.upload_compressed(&largest, body).await, "not valid zstd");
    }
    let too_large = format!("{largest}a");
    let two_frames = [whole.clone(), compress("a")].concat();
    for body in [compress(&too_large), compress_as_stream(&too_large), two_frames] {
        assert_says(&server.upload_compressed(&too_large, body).await, "at most 8388608 bytes");
    }
    let long_body = too_large.clone().into_bytes();
    assert_says(&server.upload_compressed(&too_large, long_body).await, "may have at most");
    assert_eq!(server.registry.quota("/shop").unwrap().used, 0);
    assert_eq!(server.upload_compressed(&largest, whole).await.status, StatusCode::CREATED);
}

#[tokio::test]
async fn quota_counts_the_decoded_bytes() {
    let server = Server::start();
    server.send(Method::POST, QUOTA_PATH, r#"{"path": "/shop", "bytes": 1048576}"#).await;
    let blob = "a".repeat(2 << 20);
    assert_says(&server.upload_compressed(&blob, compress(&blob)).await, "quota of 1MB");
    assert_eq!(server.registry.quota("/shop").unwrap().used, 0);
}
