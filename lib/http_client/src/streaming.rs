//! Requests and responses with streamed bodies. Each has a dedicated connection, which closes with the response.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use coordination::HostPort;
use http::{HeaderMap, Request, StatusCode};
use http_body_util::{BodyExt as _, Either, Full};
use hyper::body::{Body, Frame, Incoming};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::sync::mpsc;

use crate::http::{HttpClient, HttpError, HttpRequest, HttpResponse, broken, read_body};

type RequestBody = Either<Full<Bytes>, Pieces>;

/// A response whose body is streamed. Dropping it closes the connection.
#[derive(Debug)]
pub struct StreamingResponse {
    /// HTTP status.
    pub status: StatusCode,
    /// Response headers.
    pub headers: HeaderMap,
    /// The server that sent it.
    pub from: HostPort,
    path: String,
    body: Incoming,
}

impl StreamingResponse {
    /// The next part of the body; none at the end.
    ///
    /// # Errors
    /// The connection broke.
    pub async fn next(&mut self) -> Result<Option<Bytes>, HttpError> {
        while let Some(frame) = self.body.frame().await {
            let frame = frame.map_err(|error| broken(&self.from, &self.path, error))?;
            if let Ok(data) = frame.into_data() {
                return Ok(Some(data));
            }
        }
        Ok(None)
    }

    /// Reads the rest of the body, up to `limit` bytes.
    ///
    /// # Errors
    /// The connection broke, or the body is longer.
    pub async fn into_whole(self, limit: usize) -> Result<HttpResponse, HttpError> {
        let body = read_body(&self.from, &self.path, self.body, limit).await?;
        Ok(HttpResponse { status: self.status, headers: self.headers, body, from: self.from })
    }
}

/// A streamed request body: one part is in transit at a time.
struct Pieces(mpsc::Receiver<Bytes>);

impl Body for Pieces {
    type Data = Bytes;
    type Error = std::convert::Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        self.0.poll_recv(cx).map(|piece| piece.map(|piece| Ok(Frame::data(piece))))
    }
}

impl HttpClient {
    /// Sends a request, and returns when the head of its response has arrived. The request's timeout and size limit are
    /// ignored, and redirects are not followed.
    ///
    /// # Errors
    /// No connection, or it broke before the response.
    pub async fn open(&self, to: &HostPort, request: &HttpRequest) -> Result<StreamingResponse, HttpError> {
        let built = self.build_request(to, &request.path, request)?.map(Either::Left);
        exchange(self, to, &request.path, built).await
    }

    /// As [`HttpClient::open`], with a request body that is streamed until the sender of `pieces` is dropped. The
    /// response may begin before that.
    pub async fn upload(
        &self,
        to: &HostPort,
        request: &HttpRequest,
        pieces: mpsc::Receiver<Bytes>,
    ) -> Result<StreamingResponse, HttpError> {
        let built = self.build_request(to, &request.path, request)?.map(|_| Either::Right(Pieces(pieces)));
        exchange(self, to, &request.path, built).await
    }
}

/// Opens a connection for one request, whose response may never end. The future is boxed so that hyper's client is
/// compiled here once, and not in each crate that awaits it.
#[inline(never)]
fn exchange<'a>(
    http: &'a HttpClient,
    to: &'a HostPort,
    path: &'a str,
    request: Request<RequestBody>,
) -> Pin<Box<dyn Future<Output = Result<StreamingResponse, HttpError>> + Send + 'a>> {
    Box::pin(connect_and_send(http, to, path, request))
}

async fn connect_and_send(
    http: &HttpClient,
    to: &HostPort,
    path: &str,
    mut request: Request<RequestBody>,
) -> Result<StreamingResponse, HttpError> {
    let stream = http.connector().connect(&to.host, to.port).await;
    let stream =
        stream.map_err(|error| HttpError::Connect { to: to.to_string(), source: Box::new(error) })?;
    let (mut sender, connection) =
        http1::handshake(TokioIo::new(stream)).await.map_err(|error| broken(to, path, error))?;
    // The task ends when the body is dropped. Errors of the connection also appear in the body.
    background::spawn(connection);
    // The request was built with an absolute URI, but the request line must have only the path.
    *request.uri_mut() = http.full_path(to, path).parse().map_err(|error| HttpError::Invalid {
        to: to.to_string(),
        path: path.to_owned(),
        source: http::Error::from(error),
    })?;
    let response = sender.send_request(request).await.map_err(|error| broken(to, path, error))?;
    let (head, body) = response.into_parts();
    let (from, path) = (to.clone(), path.to_owned());
    Ok(StreamingResponse { status: head.status, headers: head.headers, from, path, body })
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::{TcpListener, TcpStream};

    use super::*;

    /// Reads until `text` has arrived.
    fn read_until(stream: &mut TcpStream, text: &str) {
        let mut received = Vec::new();
        while !String::from_utf8_lossy(&received).contains(text) {
            let mut part = [0; 1024];
            let length = stream.read(&mut part).unwrap();
            assert!(length > 0, "{text:?} never came");
            received.extend_from_slice(&part[..length]);
        }
    }

    #[tokio::test]
    async fn a_response_begins_before_the_request_ends() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let to = HostPort { host: "127.0.0.1".to_owned(), port: listener.local_addr().unwrap().port() };
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            read_until(&mut stream, "\r\n\r\n3\r\none\r\n");
            let begin = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\ntwo\r\n";
            stream.write_all(begin.as_bytes()).unwrap();
            read_until(&mut stream, "0\r\n\r\n");
            stream.write_all(b"0\r\n\r\n").unwrap();
        });
        let (pieces, body) = mpsc::channel(1);
        pieces.send(Bytes::from_static(b"one")).await.unwrap();
        let request = HttpRequest::post("/x", "text/plain", Bytes::new());
        let mut response = HttpClient::new().upload(&to, &request, body).await.unwrap();
        assert_eq!(response.status, StatusCode::OK);
        assert_eq!(response.next().await.unwrap().unwrap(), "two");
        drop(pieces);
        assert_eq!(response.next().await.unwrap(), None);
        server.join().unwrap();
    }
}
