//! Bodies of responses, and reading bodies of requests within limits.

use std::error::Error;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::{Stream, StreamExt as _};
use http::header::CONTENT_ENCODING;
use http::{Request, StatusCode};
use http_body::{Body as _, Frame, SizeHint};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, LengthLimitError, Limited, StreamBody};
use tokio::sync::{Semaphore, mpsc};

use crate::gzip;
use crate::large_body::LargeBody;
use crate::responses::{ErrorResponse, bad_request};

pub type BodyError = Box<dyn Error + Send + Sync>;

/// Body of a response.
#[derive(Debug)]
pub enum Body {
    /// A complete body. The server compresses it, and sends it in parts if it is large.
    Bytes(Bytes),
    /// A complete body that is sent in parts.
    Large(LargeBody),
    /// The chunks of a file.
    File(mpsc::Receiver<io::Result<Vec<u8>>>),
    /// A stream that is generated while it is sent.
    Stream(UnsyncBoxBody<Bytes, BodyError>),
}

impl Body {
    /// Wraps a body of another type, which is sent unchanged.
    pub fn new<B>(body: B) -> Body
    where
        B: http_body::Body<Data = Bytes> + Send + 'static,
        B::Error: Into<BodyError>,
    {
        Body::Stream(body.map_err(Into::into).boxed_unsync())
    }

    /// A stream of records. Each is generated when the client can receive it, and sent at once.
    pub fn records(records: impl Stream<Item = Bytes> + Send + 'static) -> Body {
        Body::Stream(StreamBody::new(records.map(|record| Ok(Frame::data(record)))).boxed_unsync())
    }
}

impl From<Bytes> for Body {
    fn from(bytes: Bytes) -> Body {
        Body::Bytes(bytes)
    }
}

impl http_body::Body for Body {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        match self.get_mut() {
            Body::Bytes(bytes) if bytes.is_empty() => Poll::Ready(None),
            Body::Bytes(bytes) => Poll::Ready(Some(Ok(Frame::data(std::mem::take(bytes))))),
            Body::Large(large) => Poll::Ready(large.next().map(|part| Ok(Frame::data(part)))),
            Body::File(parts) => parts
                .poll_recv(cx)
                .map(|part| part.map(|part| part.map(|bytes| Frame::data(bytes.into())).map_err(Into::into))),
            Body::Stream(stream) => Pin::new(stream).poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Body::Bytes(bytes) => bytes.is_empty(),
            Body::Large(large) => large.left() == 0,
            Body::File(_) => false,
            Body::Stream(stream) => stream.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Body::Bytes(bytes) => SizeHint::with_exact(bytes.len() as u64),
            Body::Large(large) => SizeHint::with_exact(large.left() as u64),
            Body::File(_) => SizeHint::default(),
            Body::Stream(stream) => stream.size_hint(),
        }
    }
}

/// Request bodies that are larger than this need a permit.
const SMALL_BODY: usize = 64 << 10;
/// Maximum number of larger bodies that are read at a time.
const MAX_LARGE_BODIES: usize = 32;
/// How much of an announced length is allocated at once. A buffer that doubles takes up to three times its content.
const MAX_RESERVED_BYTES: u64 = 4 << 20;
/// Timeout for receiving a body.
const RECEIVE_TIMEOUT: Duration = Duration::from_secs(60);

/// Reads whole request bodies, and limits the memory that they can take together.
#[derive(Debug)]
pub struct BodyReader {
    most: usize,
    permits: Semaphore,
}

impl BodyReader {
    /// A reader of bodies of up to `most` bytes. Larger ones get 413.
    pub fn new(most: usize) -> BodyReader {
        BodyReader { most, permits: Semaphore::new(MAX_LARGE_BODIES) }
    }

    /// Reads the body of a request, which may be compressed. Only a few large ones are read at a time. A client gets a
    /// permit for that only after it has sent 64 KB, whatever length it announces, so that slow clients don't block
    /// others.
    ///
    /// # Errors
    /// 413 when it is too large, 408 when it takes too long, 400 when it ends early or is damaged, 415 when it is
    /// compressed in another way than by gzip.
    pub async fn read<B>(&self, request: Request<B>) -> Result<Bytes, ErrorResponse>
    where
        B: http_body::Body<Data = Bytes> + Unpin,
        B::Error: Into<BodyError>,
    {
        let coding = request.headers().get(CONTENT_ENCODING);
        let coding =
            coding.map(|coding| String::from_utf8_lossy(coding.as_bytes()).trim().to_ascii_lowercase());
        let is_gzip = match coding.as_deref() {
            Some("gzip" | "x-gzip") => true,
            Some(other @ ("br" | "compress" | "deflate" | "zstd")) => {
                let message = format!("Content-Encoding '{other}' is not supported; expecting gzip or none");
                return Err(ErrorResponse::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, &message));
            }
            // Some clients name a character set here. Mesos: every encoding but gzip is ignored.
            _ => false,
        };

        if request.body().size_hint().lower() > self.most as u64 {
            return Err(self.too_large());
        }

        let mut body = Limited::new(request.into_body(), self.most);
        let mut bytes = BytesMut::new();
        if !self.take(&mut body, &mut bytes, SMALL_BODY).await? {
            // The semaphore is never closed.
            let _permit = self.permits.acquire().await.ok();
            bytes.reserve(body.size_hint().lower().min(MAX_RESERVED_BYTES) as usize);
            self.take(&mut body, &mut bytes, usize::MAX).await?;
        }

        if is_gzip { self.unpack(bytes.freeze()).await } else { Ok(bytes.freeze()) }
    }

    /// Decompresses on a blocking thread, since a small body may expand to a large one.
    async fn unpack(&self, compressed: Bytes) -> Result<Bytes, ErrorResponse> {
        let max_bytes = self.most;
        match background::spawn_blocking(move || gzip::decompress(&compressed, max_bytes)).await {
            Ok(Ok(bytes)) => bytes.map(Bytes::from).ok_or_else(|| self.too_large()),
            _ => Err(bad_request("The body is not compressed by gzip, or damaged")),
        }
    }

    fn too_large(&self) -> ErrorResponse {
        let message = format!("The body is larger than {} bytes", self.most);
        ErrorResponse::new(StatusCode::PAYLOAD_TOO_LARGE, &message)
    }

    /// Appends to `bytes` until it has more than `threshold` bytes, or the body ends; returns whether it has ended.
    async fn take(
        &self,
        body: &mut (impl http_body::Body<Data = Bytes, Error = BodyError> + Unpin),
        bytes: &mut BytesMut,
        threshold: usize,
    ) -> Result<bool, ErrorResponse> {
        let reading = async {
            while bytes.len() <= threshold {
                let Some(frame) = body.frame().await else { return Ok(true) };
                if let Ok(data) = frame?.into_data() {
                    bytes.extend_from_slice(&data);
                }
            }
            Ok::<bool, BodyError>(false)
        };
        match tokio::time::timeout(RECEIVE_TIMEOUT, reading).await {
            Ok(Ok(ended)) => Ok(ended),
            Ok(Err(error)) if error.is::<LengthLimitError>() => Err(self.too_large()),
            Ok(Err(_)) => Err(bad_request("The body ended early or is malformed")),
            Err(_) => {
                Err(ErrorResponse::new(StatusCode::REQUEST_TIMEOUT, "The body took too long to arrive"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::Full;

    use super::*;

    async fn read(coding: &str, body: Vec<u8>) -> Result<Bytes, u16> {
        let request = Request::post("/").header(CONTENT_ENCODING, coding).body(Full::new(Bytes::from(body)));
        BodyReader::new(1000).read(request.unwrap()).await.map_err(|error| error.status().as_u16())
    }

    #[tokio::test]
    async fn compressed_bodies_are_unpacked_within_the_limit() {
        let text = b"frameworkId=1".to_vec();
        assert_eq!(read("gzip", gzip::compress(&text)).await.unwrap(), text);
        for other in ["identity", "", "UTF-8"] {
            assert_eq!(read(other, text.clone()).await.unwrap(), text, "{other}");
        }
        assert_eq!(read("GZIP", gzip::compress(&[0; 1000])).await.unwrap().len(), 1000);
        assert_eq!(read("gzip", gzip::compress(&[0; 1001])).await, Err(413));
        assert_eq!(read("gzip", text.clone()).await, Err(400));
        assert_eq!(read("gzip", gzip::compress(&text)[..20].to_vec()).await, Err(400));
        assert_eq!(read("br", text).await, Err(415));
    }
}
