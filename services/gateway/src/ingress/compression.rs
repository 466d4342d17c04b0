//! Compresses the responses of routes with Traefik's `compress` middleware.
//!
//! Nothing is held back: the head is sent at once, and the encoder is flushed after each chunk. So a response of unknown
//! length is compressed however small it turns out, as in Traefik. Levels and windows are small, because the work
//! happens on the threads that serve all routes.

use std::io::{self, Write};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::header::{
    ACCEPT_ENCODING, ACCEPT_RANGES, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE,
    HeaderValue, VARY,
};
use http::{HeaderMap, Method, Request, Response, StatusCode};
use http_body::{Body as _, Frame};
use serving::body::{Body, BodyError};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::labels::{Compression, Encoding};

/// Maximum responses that are compressed at a time, each with less than 1 MiB. Further ones are sent as they are.
const MAX_STREAMS: usize = 512;
/// Bytes after which a response lets other connections use the thread.
const SLICE: usize = 64 << 10;
/// The window of brotli and zstd, as a power of two.
const WINDOW_BITS: u32 = 16;
const GZIP_LEVEL: u32 = 3;
const BROTLI_QUALITY: u32 = 3;
const BROTLI_BUFFER: usize = 4 << 10;
const ZSTD_LEVEL: i32 = 1;

/// The encoding for the response to a request, if that turns out to be suitable.
pub(super) fn negotiate<B>(options: &Compression, request: &Request<B>) -> Option<Encoding> {
    let headers = request.headers();
    if [Method::HEAD, Method::CONNECT].contains(request.method()) || options.excludes(content_type(headers)) {
        return None;
    }
    let lines: Vec<&str> =
        headers.get_all(ACCEPT_ENCODING).iter().map(|line| line.to_str().unwrap_or_default()).collect();
    if lines.is_empty() { options.choose(None) } else { options.choose(Some(&lines.join(","))) }
}

fn content_type(headers: &HeaderMap) -> &str {
    headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Compresses responses, and limits how many.
#[derive(Debug)]
pub(super) struct Compressor {
    streams: Arc<Semaphore>,
}

impl Compressor {
    pub(super) fn new() -> Compressor {
        Compressor { streams: Arc::new(Semaphore::new(MAX_STREAMS)) }
    }

    /// Compresses a response if it is suitable. Traefik: its `ETag` stays as it is.
    pub(super) fn apply(
        &self,
        options: &Compression,
        encoding: Option<Encoding>,
        response: &mut Response<Body>,
    ) {
        if response.status().is_informational() {
            return;
        }

        add_vary(response.headers_mut());
        if let Some(encoding) = encoding
            && is_suitable(options, response)
            && let Ok(permit) = self.streams.clone().try_acquire_owned()
            && let Ok(encoder) = Encoder::new(encoding)
        {
            let headers = response.headers_mut();
            headers.insert(CONTENT_ENCODING, HeaderValue::from_static(encoding.name()));
            headers.remove(CONTENT_LENGTH);
            headers.remove(ACCEPT_RANGES);

            let source = std::mem::replace(response.body_mut(), Body::from(Bytes::new()));
            *response.body_mut() = Body::new(CompressedBody {
                source,
                encoder: Some(encoder),
                input: Bytes::new(),
                bytes_since_yield: 0,
                trailers: None,
                _permit: permit,
            });
        }
    }
}

/// Tells caches that the response depends on `Accept-Encoding`, unless the app has done so.
fn add_vary(headers: &mut HeaderMap) {
    let lists = headers.get_all(VARY).iter().filter_map(|list| list.to_str().ok());
    let is_listed = lists
        .flat_map(|list| list.split(','))
        .any(|name| name.trim().eq_ignore_ascii_case("accept-encoding"));
    if !is_listed {
        headers.append(VARY, HeaderValue::from_static("Accept-Encoding"));
    }
}

fn is_suitable(options: &Compression, response: &Response<Body>) -> bool {
    let headers = response.headers();
    let announced = headers.get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse::<u64>().ok());
    let length = announced.or_else(|| response.body().size_hint().exact());
    let unsuitable = [
        StatusCode::NO_CONTENT,
        StatusCode::RESET_CONTENT,
        StatusCode::PARTIAL_CONTENT,
        StatusCode::NOT_MODIFIED,
    ];
    !unsuitable.contains(&response.status())
        && !response.body().is_end_stream()
        && !headers.contains_key(CONTENT_ENCODING)
        && !headers.contains_key(CONTENT_RANGE)
        && length.is_none_or(|length| length >= options.min_bytes)
        && options.includes(content_type(headers))
}

enum Encoder {
    Gzip(Box<flate2::write::GzEncoder<Vec<u8>>>),
    Brotli(Box<brotli::CompressorWriter<Vec<u8>>>),
    Zstd(Box<zstd::stream::write::Encoder<'static, Vec<u8>>>),
}

impl Encoder {
    fn new(encoding: Encoding) -> io::Result<Encoder> {
        Ok(match encoding {
            Encoding::Gzip => Encoder::Gzip(Box::new(flate2::write::GzEncoder::new(
                Vec::new(),
                flate2::Compression::new(GZIP_LEVEL),
            ))),
            Encoding::Brotli => Encoder::Brotli(Box::new(brotli::CompressorWriter::new(
                Vec::new(),
                BROTLI_BUFFER,
                BROTLI_QUALITY,
                WINDOW_BITS,
            ))),
            Encoding::Zstd => {
                let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), ZSTD_LEVEL)?;
                encoder.window_log(WINDOW_BITS)?;
                Encoder::Zstd(Box::new(encoder))
            }
        })
    }

    /// Returns output from which a client can decode all input so far.
    fn encode(&mut self, input: &[u8]) -> io::Result<Vec<u8>> {
        let writer: &mut dyn Write = match self {
            Encoder::Gzip(encoder) => encoder,
            Encoder::Brotli(encoder) => encoder,
            Encoder::Zstd(encoder) => encoder,
        };
        writer.write_all(input)?;
        writer.flush()?;
        Ok(std::mem::take(match self {
            Encoder::Gzip(encoder) => encoder.get_mut(),
            Encoder::Brotli(encoder) => encoder.get_mut(),
            Encoder::Zstd(encoder) => encoder.get_mut(),
        }))
    }

    /// Returns the output that ends the stream.
    fn finish(self) -> io::Result<Vec<u8>> {
        match self {
            Encoder::Gzip(encoder) => encoder.finish(),
            Encoder::Brotli(encoder) => encoder.finish(),
            Encoder::Zstd(encoder) => encoder.finish(),
        }
    }
}

struct CompressedBody {
    source: Body,
    /// `None` once the source has ended or failed.
    encoder: Option<Encoder>,
    /// The rest of the source's last chunk.
    input: Bytes,
    bytes_since_yield: usize,
    /// The source's trailers, which follow the end of the compressed stream.
    trailers: Option<HeaderMap>,
    _permit: OwnedSemaphorePermit,
}

impl http_body::Body for CompressedBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let body = self.get_mut();
        let frame = |output: io::Result<Vec<u8>>| {
            output.map(|bytes| Frame::data(Bytes::from(bytes))).map_err(BodyError::from)
        };

        while let Some(encoder) = &mut body.encoder {
            if body.bytes_since_yield >= SLICE {
                body.bytes_since_yield = 0;
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }

            if !body.input.is_empty() {
                let slice = body.input.split_to(body.input.len().min(SLICE));
                body.bytes_since_yield += slice.len();
                return Poll::Ready(Some(frame(encoder.encode(&slice))));
            }

            match ready!(Pin::new(&mut body.source).poll_frame(cx)).map(|next| next.map(Frame::into_data)) {
                Some(Ok(Ok(data))) => body.input = data,
                Some(Ok(Err(trailers))) => {
                    body.trailers = trailers.into_trailers().ok();
                    break;
                }
                // The stream gets no end, so that the client notices that it is incomplete.
                Some(Err(error)) => {
                    body.encoder = None;
                    return Poll::Ready(Some(Err(error)));
                }
                None => break,
            }
        }

        Poll::Ready(match body.encoder.take() {
            Some(encoder) => Some(frame(encoder.finish())),
            None => body.trailers.take().map(|trailers| Ok(Frame::trailers(trailers))),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use futures_util::StreamExt as _;
    use http_body_util::{BodyExt as _, StreamBody};

    use super::*;

    const ENCODINGS: [Encoding; 3] = [Encoding::Gzip, Encoding::Brotli, Encoding::Zstd];

    fn decoder(encoding: Encoding, bytes: &[u8]) -> Box<dyn Read + '_> {
        match encoding {
            Encoding::Gzip => Box::new(flate2::read::GzDecoder::new(bytes)),
            Encoding::Brotli => Box::new(brotli::Decompressor::new(bytes, 4096)),
            Encoding::Zstd => Box::new(zstd::stream::read::Decoder::new(bytes).unwrap()),
        }
    }

    fn compressed(encoding: Encoding, body: Body) -> Body {
        let mut response = Response::new(body);
        Compressor::new().apply(&Compression::default(), Some(encoding), &mut response);
        assert_eq!(response.headers()[CONTENT_ENCODING], encoding.name());
        response.into_body()
    }

    fn frames(frames: Vec<io::Result<Frame<Bytes>>>) -> Body {
        Body::new(StreamBody::new(futures_util::stream::iter(frames)))
    }

    #[tokio::test]
    async fn each_chunk_can_be_decoded_before_the_next_exists() {
        for encoding in ENCODINGS {
            let events = futures_util::stream::iter([Bytes::from("data: 1\n\n"), Bytes::from("data: 2\n\n")]);
            let mut body = compressed(encoding, Body::records(events.chain(futures_util::stream::pending())));
            let mut received = Vec::<u8>::new();
            for expected in ["data: 1\n\n", "data: 1\n\ndata: 2\n\n"] {
                received.extend(body.frame().await.unwrap().unwrap().into_data().unwrap());
                let mut decoded = vec![0; expected.len()];
                decoder(encoding, &received).read_exact(&mut decoded).unwrap();
                assert_eq!(decoded, expected.as_bytes(), "{encoding:?}");
            }
        }
    }

    #[tokio::test]
    async fn large_bodies_and_trailers_arrive_whole() {
        let text = (0..50_000).map(|number| number.to_string()).collect::<Vec<_>>().join(" ");
        let trailers = HeaderMap::from_iter([(VARY, HeaderValue::from_static("x"))]);
        for encoding in ENCODINGS {
            let source = frames(vec![
                Ok(Frame::data(Bytes::from(text.clone()))),
                Ok(Frame::trailers(trailers.clone())),
            ]);
            let received = compressed(encoding, source).collect().await.unwrap();
            assert_eq!(received.trailers(), Some(&trailers));
            let received = received.to_bytes();
            let mut decoded = String::new();
            decoder(encoding, &received).read_to_string(&mut decoded).unwrap();
            assert!(decoded == text && received.len() < text.len(), "{encoding:?}");
        }
    }

    #[tokio::test]
    async fn a_broken_body_stays_broken() {
        let source = frames(vec![Ok(Frame::data(Bytes::from("half"))), Err(io::Error::other("reset"))]);
        assert!(compressed(Encoding::Gzip, source).collect().await.is_err());
    }

    #[test]
    fn unsuitable_responses_stay_unchanged() {
        let mut options = Compression::default();
        options.min_bytes = 4;
        let compressor = Compressor::new();
        let is_compressed = |status: u16, name: &str, value: &str, body: &'static str| {
            let response = Response::builder().status(status).header(name, value);
            let mut response = response.body(Body::from(Bytes::from(body))).unwrap();
            compressor.apply(&options, Some(Encoding::Gzip), &mut response);
            assert_eq!(response.headers().get_all(VARY).iter().count(), usize::from(status != 101));
            response.headers().get(CONTENT_ENCODING).is_some_and(|encoding| encoding == "gzip")
        };
        assert!(is_compressed(404, "vary", "Origin, accept-encoding", "four"));
        assert!(!is_compressed(200, "content-type", "text/plain", "abc"));
        assert!(!is_compressed(200, "content-encoding", "br", "four"));
        assert!(!is_compressed(200, "content-type", "application/grpc+proto", "four"));
        for status in [101, 204, 206, 304] {
            assert!(!is_compressed(status, "content-type", "text/plain", "four"), "{status}");
        }
        let _others = compressor.streams.try_acquire_many(u32::try_from(MAX_STREAMS).unwrap()).unwrap();
        assert!(!is_compressed(200, "content-type", "text/plain", "four"));
    }
}
